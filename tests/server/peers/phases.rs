//! Kills the primary or the replica of a pair in each phase of replication, while a client writes. After the restart,
//! both must have the same data. A Cairn that was linked must need no full sync.

use super::{FILL_KEYS, Peer, assert_copy, wait_for_rounds, while_writing, write_rounds};
use crate::support::{Program, Reply, wait_until};

/// With this delay for each key, a phase lasts eight seconds.
const KEY_DELAY_US: usize = 8_000_000 / FILL_KEYS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The replica waits for the first reply of the primary.
    Handshake,
    /// The primary waits for more replicas before it writes a snapshot. A slot copy has no such phase.
    Delay,
    /// The replica receives a full sync.
    Transfer,
    /// The replica loads a full sync.
    Load,
    /// The replica follows the stream.
    Stream,
    /// The replica was away, and gets the missing part of the stream from the backlog.
    CatchUp,
    /// The replica has written as a primary, and receives the slots that have diverged. Only Cairn has this phase.
    Rewind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Primary,
    Replica,
}

fn number(peer: &Peer, field: &str) -> i64 {
    peer.info(field).parse().expect("a number")
}

/// Brings two servers without a link into the phase, and keeps them there.
fn enter(phase: Phase, primary: &Peer, replica: &Peer) {
    let slow_primary = format!("CONFIG SET rdb-key-save-delay {KEY_DELAY_US}");
    let link = || {
        replica.follow(primary);
        replica.wait_for_link();
    };
    match phase {
        Phase::Handshake => {
            primary.server.signal("STOP");
            replica.follow(primary);
            let state = || replica.server.client().run("ROLE").items()[3].clone();
            wait_until("the handshake has begun", || state() == Reply::bulk("handshake"));
        }
        Phase::Delay => {
            primary.check("CONFIG SET repl-diskless-sync-delay 3600");
            replica.follow(primary);
            wait_until("the replica waits for a snapshot", || primary.has_info("state=wait_bgsave"));
        }
        Phase::Transfer => {
            primary.check(&slow_primary);
            replica.follow(primary);
            wait_until("the replica has a part of the data", || {
                replica.has_info("master_sync_in_progress:1") && number(replica, "master_sync_read_bytes") > 0
            });
        }
        Phase::Load => {
            replica.check(&format!("CONFIG SET key-load-delay {KEY_DELAY_US}"));
            replica.follow(primary);
            wait_until("the replica loads", || replica.info("loading") == "1");
        }
        Phase::Stream => {
            link();
            wait_for_rounds(primary, 20);
        }
        Phase::CatchUp => {
            link();
            replica.check("CONFIG SET masterauth wrong\nCLIENT KILL TYPE master => :1");
            // This is more than the socket buffers, and than the backlog that Cairn has in memory.
            let (mut client, value) = (primary.server.client(), "v".repeat(100_000));
            for _ in 0..200 {
                assert_eq!(client.command(&["SET", "large", &value]), Reply::ok());
                client.run("INCR large-writes").integer();
            }
            let end = number(primary, "master_repl_offset");
            replica.check("CLIENT PAUSE 3600000 WRITE\nCONFIG SET masterauth \"\"");
            wait_until("the replica has continued", || primary.info("sync_partial_ok") == "1");
            assert!(number(replica, "slave_repl_offset") < end);
            if replica.program != Program::Cairn {
                // Redis and Valkey forget their position if their link ends during a pause.
                replica.check("CLIENT UNPAUSE");
            }
        }
        Phase::Rewind => {
            link();
            replica.check("REPLICAOF NO ONE");
            (0..FILL_KEYS).for_each(|number| replica.check(&format!("APPEND key{number} diverged")));
            primary.check(&slow_primary);
            replica.follow(primary);
            wait_until("the primary sends the slots", || primary.has_info("state=send_bulk"));
            assert_eq!(primary.full_syncs(), 1);
        }
    }
}

/// Removes the delays of [`enter`] from the server that was not killed.
fn release(survivor: &Peer) {
    survivor.server.signal("CONT");
    survivor.check("CONFIG SET repl-diskless-sync-delay 0 rdb-key-save-delay 0 key-load-delay 0");
    // A server can refuse the command while it loads. Then it has no pause.
    survivor.server.client().run("CLIENT UNPAUSE");
}

fn kill_in_phase(programs: [Program; 2], phase: Phase, side: Side) {
    println!("{programs:?}: kill of the {side:?} in the phase {phase:?}");
    let [mut primary, mut replica] = programs.map(Peer::start);
    primary.fill();
    // Redis and Valkey have no log by default. They start again with this snapshot.
    primary.check("SAVE");
    replica.check("SET stale value");
    let acknowledged = while_writing(primary.server.client(), || {
        enter(phase, &primary, &replica);
        let (victim, survivor) =
            if side == Side::Primary { (&mut primary, &replica) } else { (&mut replica, &primary) };
        victim.server.kill();
        release(survivor);
    });
    let full_syncs = if side == Side::Primary { 0 } else { primary.full_syncs() };
    let victim = if side == Side::Primary { &mut primary } else { &mut replica };
    victim.start_again();
    let is_cairn = victim.program == Program::Cairn;
    if is_cairn {
        assert!(primary.rounds() >= acknowledged, "the primary has all acknowledged writes");
    }
    write_rounds(&primary, 10);
    assert_copy(&primary, &replica);
    if is_cairn && matches!(phase, Phase::Stream | Phase::CatchUp | Phase::Rewind) {
        assert_eq!(primary.full_syncs(), full_syncs);
    }
}

fn kill_in_each_phase(primary: Program, replica: Program) {
    let special = if primary == replica { Phase::Rewind } else { Phase::Delay };
    for phase in [Phase::Handshake, Phase::Transfer, Phase::Load, Phase::Stream, Phase::CatchUp, special] {
        for side in [Side::Primary, Side::Replica] {
            kill_in_phase([primary, replica], phase, side);
        }
    }
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_cairn() {
    kill_in_each_phase(Program::Cairn, Program::Cairn);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_redis() {
    kill_in_each_phase(Program::Cairn, Program::Redis);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_redis8() {
    kill_in_each_phase(Program::Cairn, Program::Redis8);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_valkey() {
    kill_in_each_phase(Program::Cairn, Program::Valkey);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn redis_to_cairn() {
    kill_in_each_phase(Program::Redis, Program::Cairn);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn valkey_to_cairn() {
    kill_in_each_phase(Program::Valkey, Program::Cairn);
}
