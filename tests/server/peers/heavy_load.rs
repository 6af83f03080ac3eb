//! A pair of Cairn servers with much load: a long absence of the replica, and kills of a primary at full speed.

use super::{Peer, add_directive, wait_for_copy};
use crate::support::{Counters, Load, Program, Reply, encode_command, wait_until};

fn assert_same_digest(primary: &Peer, replica: &Peer) {
    wait_for_copy(primary, replica);
    assert_eq!(primary.server.client().run("DEBUG DIGEST"), replica.server.client().run("DEBUG DIGEST"));
}

/// The backlog has a limit of bytes, but not of time. So the test sends the writes of this minute without a pause.
#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_replica_can_miss_one_minute_of_20_000_writes_a_second() {
    const WRITES: usize = 60 * 20_000;
    const PIPELINE: usize = 1000;
    // With this value, each command has about 200 bytes, as in docs/sync.md.
    let value = "v".repeat(160);
    let mut primary = Peer::start(Program::Cairn);
    let mut replica = Peer::start_replica(Program::Cairn, &primary);
    wait_for_copy(&primary, &replica);
    replica.server.kill();
    let mut client = primary.server.client();
    for batch in 0..WRITES / PIPELINE {
        // The counter shows if a part of the stream is lost or repeated.
        let set = |number| encode_command(&["SET", &format!("key:{}:{number}", batch % 100), &value]);
        let commands: Vec<_> = (1..PIPELINE).map(set).chain([encode_command(&["INCR", "batches"])]).collect();
        client.send(&commands.concat());
        assert!(client.read_raw(5 * (PIPELINE - 1)).chunks(5).all(|reply| reply == b"+OK\r\n"));
        assert_eq!(client.reply(), Reply::Integer(batch as i64 + 1));
    }
    primary.server.kill();
    primary.start_again();
    replica.start_again();
    for tenth in 1..=10 {
        wait_until("the replica catches up", || {
            let batches = replica.server.client().run("GET batches");
            matches!(batches, Reply::Bulk(_))
                && batches.text().parse::<usize>().unwrap() >= WRITES / PIPELINE * tenth / 10
        });
    }
    assert_same_digest(&primary, &replica);
    assert_eq!((primary.full_syncs(), primary.info("sync_partial_ok")), (0, "1".into()));
}

/// Only a healthy link loses no write. So each kill comes during a burst that fits into the replica's receive buffer.
/// The servers swap their roles after each kill. CAIRN_RESTART_ROUNDS sets the number of kills.
#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_primary_that_is_killed_at_full_speed_has_sent_all_acknowledged_writes() {
    let rounds = std::env::var("CAIRN_RESTART_ROUNDS").map_or(20, |rounds| rounds.parse().unwrap());
    let mut primary = Peer::start(Program::Cairn);
    let mut replica = Peer::start_replica(Program::Cairn, &primary);
    Counters::run(Load::Saturating, |counters| {
        for round in 0..rounds {
            counters.wait_for_writes(&[primary.server.port()], 2000);
            counters.begin_burst(|| {
                wait_for_copy(&primary, &replica);
                if round % 4 >= 2 {
                    // The whole burst waits in the socket of the replica.
                    replica.server.signal("STOP");
                }
            });
            primary.server.kill();
            replica.server.signal("CONT");
            wait_until("the link is down", || replica.has_info("master_link_status:down"));
            replica.check("REPLICAOF NO ONE");
            std::mem::swap(&mut primary, &mut replica);
            counters.wait_for_writes(&[primary.server.port()], 200);
            add_directive(&replica.directory, &format!("replicaof 127.0.0.1 {}", primary.server.port()));
            replica.start_again();
            wait_for_copy(&primary, &replica);
            assert_eq!(primary.full_syncs(), 0);
        }
    });
    assert_same_digest(&primary, &replica);
}
