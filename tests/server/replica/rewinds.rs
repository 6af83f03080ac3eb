//! Tests that a server whose stream has branched off copies only the slots that have diverged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{run_seed, sync_counts};
use crate::discarded_writes::{OPTIONS, assert_discarded, discarded_files, follow};
use crate::replication::{wait_for_link, wait_until_in_sync, write_commands};
use crate::support::{DataDirectory, Random, Reply, Server, check, start_cluster, wait_until};

#[track_caller]
fn assert_equal(primary: &Server, replica: &Server) {
    let (mut at_primary, mut at_replica) = (primary.client(), replica.client());
    wait_for_link(&mut at_replica);
    wait_until_in_sync(&mut at_primary, &mut at_replica);
    assert_eq!(at_primary.run("DEBUG DIGEST"), at_replica.run("DEBUG DIGEST"), "{}", replica.log());
}

fn full_syncs(primary: &Server) -> u64 {
    sync_counts(&mut primary.client()).0
}

fn is_loading(server: &Server) -> bool {
    server.client().info("persistence", "loading") == "1"
}

fn start_replica(directory: &DataDirectory, primary: &Server, arguments: &[&str]) -> Server {
    let port = primary.port().to_string();
    Server::spawn_on(directory, &[&["--replicaof", "127.0.0.1", &port], OPTIONS, arguments].concat())
}

/// Returns a primary on `directory`, and its promoted replica. `shared` runs before the promotion.
fn start_branches(directory: &DataDirectory, shared: &str) -> (Server, Server) {
    let (old, new) = (Server::start_on(directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&new, &old);
    check(&mut old.client(), shared);
    assert_equal(&old, &new);
    check(&mut new.client(), "REPLICAOF NO ONE");
    (old, new)
}

/// Returns the replication ids of a server, and all bytes of its stream.
fn whole_stream(server: &Server) -> (Reply, Vec<u8>) {
    let mut client = server.client();
    let (id, end) = (client.info("replication", "master_replid"), client.info("replication", "master_repl_offset"));
    let history = client.run("REPLCONF history ?");
    client.send_line(&format!("PSYNC {id} 1"));
    assert_eq!(client.read_raw(11), b"+CONTINUE\r\n");
    (history, client.read_raw(end.parse().unwrap()))
}

#[test]
fn the_old_primary_ends_with_the_stream_of_the_new_primary() {
    let (directory, large) = (DataDirectory::new(), format!("APPEND large {}", "v".repeat(700_000)));
    let collections = "for i = 1, 2000 do for _, line in ipairs({{'SADD', 'set', i}, {'RPUSH', 'list', i}, \
                       {'ZADD', 'zset', i, i}, {'HSET', 'hash', i, i}, {'XADD', 'stream', i .. '-1', 'f', string.rep('v', 50)}}) \
                       do redis.call(line[1], '{large}' .. line[2], unpack(line, 3)) end end";
    let group = "XGROUP CREATE {large}stream group 0\nXREADGROUP GROUP group reader COUNT 5 STREAMS {large}stream >";
    let shared = format!("EVAL \"{collections}\" 0\n{group}\nSELECT 1\nMSET a 1 b 1 c 1 d 1\n{large}");
    let (mut old, new) = start_branches(&directory, &shared);
    // A PING between the reads of the two streams would make them differ.
    check(&mut new.client(), "CONFIG SET repl-ping-replica-period 3600");
    // After these large writes, the old primary has the branch point only in the backlog on its disk.
    let lost = format!("SELECT 1\nINCR a\nRENAME b moved\n{large}\n{large}\nSELECT 4\nSET added 1");
    check(&mut old.client(), &lost);
    check(
        &mut new.client(),
        "SELECT 1\nINCR c\nMULTI\nDECR a\nINCR c\nEXEC\nMSET a 7 d 7\nSWAPDB 1 2\nSELECT 2\nINCR b",
    );
    let mut watcher = old.client();
    check(&mut watcher, "SELECT 4\nWATCH added");
    follow(&old, &new);
    assert_equal(&new, &old);
    check(&mut watcher, "MULTI\nEXEC => nil");
    assert_discarded(&old, &lost);
    assert!(old.log().contains("Slots to copy: 5"), "{}", old.log());
    assert!(whole_stream(&old) == whole_stream(&new));

    old.kill();
    check(&mut new.client(), "SELECT 2\nINCR c");
    old = start_replica(&directory, &new, &[]);
    assert!(old.wait_ready_or_exit());
    assert_equal(&new, &old);
    assert!(whole_stream(&old) == whole_stream(&new));
    assert_eq!(full_syncs(&new), 0);
}

#[test]
fn random_commands_on_both_sides_need_no_full_sync() {
    let mut random = Random::new(run_seed());
    let mut write = |server: &Server, count| {
        let is_global = |name: &[u8]| [&b"FLUSH"[..], b"SWAPDB", b"FUNCTION"].iter().any(|word| name.starts_with(word));
        write_commands(&mut server.client(), &mut random, count, |command| {
            !is_global(&command[0].to_ascii_uppercase())
        });
    };
    let [old, new, ahead, last] = [(); 4].map(|()| Server::start_with(OPTIONS));
    for (replica, primary) in [(&new, &old), (&ahead, &old), (&last, &ahead)] {
        follow(replica, primary);
    }
    // Expiry would add commands at any time.
    [&old, &new].into_iter().for_each(|server| check(&mut server.client(), "DEBUG SET-ACTIVE-EXPIRE 0"));
    write(&old, 300);
    assert_equal(&old, &new);
    check(&mut new.client(), "REPLICAOF NO ONE");
    write(&old, 20);
    check(&mut old.client(), "INCR lost");
    assert_equal(&old, &last);
    write(&new, 100);
    follow(&ahead, &new);
    follow(&old, &new);
    for replica in [&old, &ahead, &last] {
        assert_equal(&new, replica);
        assert_eq!(discarded_files(replica).len(), 1);
    }
    assert_eq!([full_syncs(&new), full_syncs(&ahead)], [0, 1]);
}

#[test]
fn a_command_that_reads_a_diverged_slot_widens_the_copy() {
    let directory = DataDirectory::new();
    let (old, new) = start_branches(&directory, "MSET a 1 b 1 c 1");
    check(&mut old.client(), "INCR a");
    check(&mut new.client(), "COPY b c REPLACE\nRENAME a b\nINCR b");
    follow(&old, &new);
    assert_equal(&new, &old);
    assert_discarded(&old, "SELECT 0\nINCR a");
    assert!(old.log().contains("Slots to copy: 2"), "{}", old.log());
    assert_eq!(full_syncs(&new), 0);
}

#[test]
fn changes_in_unknown_slots_need_a_full_sync() {
    let directory = DataDirectory::new();
    let (old, new) = start_branches(&directory, "MSET a 1 b 1");
    check(&mut old.client(), "FLUSHALL");
    follow(&old, &new);
    assert_equal(&new, &old);
    assert_discarded(&old, "SELECT 0\nFLUSHALL");
    assert_eq!(full_syncs(&new), 1);

    check(&mut old.client(), "CONFIG SET replica-read-only no\nSET local 1\nREPLICAOF NO ONE\nINCR a");
    follow(&old, &new);
    assert_equal(&new, &old);
    assert_eq!(full_syncs(&new), 2);
}

#[test]
fn a_rewind_replaces_the_functions_and_indexes() {
    for discarded in ["INCR a", "FT.DICTADD discarded word"] {
        let directory = DataDirectory::new();
        let (mut old, new) = start_branches(&directory, "MSET a 1 b 1\nFT.CREATE dropped SCHEMA t TAG\nHSET h t x");
        check(&mut old.client(), discarded);
        let library = "#!lua name=one\nredis.register_function('answer', function() return 42 end)";
        assert_eq!(new.client().command(&["FUNCTION", "LOAD", library]), Reply::bulk("one"));
        check(&mut new.client(), "FT.DROPINDEX dropped\nFT.CREATE missed SCHEMA t TAG");
        follow(&old, &new);
        assert_equal(&new, &old);
        assert_discarded(&old, &format!("SELECT 0\n{discarded}"));
        assert_eq!(full_syncs(&new), 0);
        for _ in 0..2 {
            assert_eq!(old.client().run("FUNCTION DUMP"), new.client().run("FUNCTION DUMP"));
            let indexes = "FT._LIST => [+missed]\nFT.SEARCH missed * LIMIT 0 0 => [:1]\nFT.DICTDUMP discarded => []";
            check(&mut old.client(), indexes);
            old.kill();
            old = Server::start_on(&directory, &[]);
        }
    }
}

#[test]
fn a_rewind_cancels_a_background_save() {
    let (old, new) = start_branches(&DataDirectory::new(), "DEBUG POPULATE 1000");
    // The save would take 100 seconds.
    check(&mut old.client(), "INCR a\nCONFIG SET rdb-key-save-delay 100000\nBGSAVE");
    follow(&old, &new);
    assert_equal(&new, &old);
    assert!(full_syncs(&new) == 0 && old.log().contains("save is cancelled") && !old.path("dump.rdb").exists());
}

#[test]
fn a_stop_waits_for_a_rewind() {
    let directory = DataDirectory::new();
    let (mut old, new) = start_branches(&directory, "MSET {a}1 1 {a}2 1 b 1");
    check(&mut old.client(), "INCR {a}1\nCONFIG SET key-load-delay 300000 save \"\"");
    check(&mut old.client(), &format!("REPLICAOF 127.0.0.1 {}", new.port()));
    wait_until("the rewind has begun", || is_loading(&old) || old.log().contains("The rewind is complete"));
    old.signal("TERM");
    assert_eq!(old.wait_exit(), Some(0));
    let old = Server::start_on(&directory, OPTIONS);
    assert_eq!(old.client().run("DEBUG DIGEST"), new.client().run("DEBUG DIGEST"));
}

#[test]
fn a_promoted_replica_that_differs_from_its_stream_gives_a_full_sync() {
    let evict = "CONFIG SET replica-ignore-maxmemory no maxmemory-policy allkeys-random maxmemory 1";
    for change in ["CONFIG SET replica-read-only no\nDEL b", evict] {
        let (old, new) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
        follow(&new, &old);
        check(&mut old.client(), "MSET a 1 b 1");
        assert_equal(&old, &new);
        check(&mut new.client(), change);
        new.client().wait_for("EXISTS b", &Reply::Integer(0));
        check(&mut new.client(), "CONFIG SET maxmemory 0\nREPLICAOF NO ONE");
        check(&mut old.client(), "INCR a");
        follow(&old, &new);
        assert_equal(&new, &old);
    }
}

#[test]
fn a_kill_during_a_rewind_leaves_the_old_data_set_and_its_position() {
    let directory = DataDirectory::new();
    let (mut old, new) = start_branches(&directory, "MSET {a}1 1 {a}2 1 b 1");
    check(&mut old.client(), "INCR {a}1\nCONFIG SET key-load-delay 60000000");
    check(&mut new.client(), "INCR b");
    let old_digest = old.client().run("DEBUG DIGEST");
    check(&mut old.client(), &format!("REPLICAOF 127.0.0.1 {}", new.port()));
    wait_until("the rewind has run a command", || {
        is_loading(&old) && old.client().info("persistence", "loading_loaded_bytes") != "0"
    });
    check(&mut old.client(), "GET b => contains \"LOADING\"\nREPLICAOF NO ONE => contains \"LOADING\"");
    assert_discarded(&old, "SELECT 0\nINCR {a}1");
    let replconf_calls = || new.client().info("commandstats", "cmdstat_replconf");
    let earlier_calls = replconf_calls();
    wait_until("the rewind keeps its link alive", || replconf_calls() != earlier_calls);

    old.kill();
    old = Server::start_on(&directory, OPTIONS);
    assert_eq!(old.client().run("DEBUG DIGEST"), old_digest);
    follow(&old, &new);
    assert_equal(&new, &old);
    assert_eq!((discarded_files(&old).len(), full_syncs(&new)), (1, 0));
}

#[test]
fn attempts_that_a_kill_ends_leave_one_file_of_discarded_writes() {
    let directory = DataDirectory::new();
    let (mut old, new) = start_branches(&directory, "SET a 1");
    check(&mut old.client(), "INCR a");
    for next_write in ["PING", "INCRBY a 2"] {
        check(&mut old.client(), &format!("CONFIG SET key-load-delay 60000000\nREPLICAOF 127.0.0.1 {}", new.port()));
        wait_until("the rewind has begun", || is_loading(&old));
        assert_discarded(&old, "SELECT 0\nINCR a");
        old.kill();
        // This is the state after a kill that comes just after the file of discarded writes has got its name.
        let file = directory.path("cairn-log/loss-notes");
        let mut notes = crate::discarded_writes::loss_notes(&file);
        assert!(notes.reported.take().is_some());
        std::fs::write(file, cairn::log::record_file::encode("", &notes.encode()).unwrap()).unwrap();
        old = Server::start_on(&directory, OPTIONS);
        check(&mut old.client(), next_write);
    }
    follow(&old, &new);
    assert_discarded(&old, "SELECT 0\nINCR a\nINCRBY a 2");

    check(&mut old.client(), "REPLICAOF NO ONE\nINCR a");
    follow(&old, &new);
    assert_eq!(discarded_files(&old).len(), 2, "another loss has another file");
}

#[test]
fn the_old_primary_of_a_shard_rewinds_while_clients_write() {
    let mut nodes = start_cluster("cc", 1);
    check(&mut nodes[0].server.client(), "MSET {a}1 1 {a}2 1\nSET b 1\nWAIT 1 0 => :1");
    check(&mut nodes[1].server.client(), "CONFIG SET masterauth wrong\nCLIENT KILL TYPE master => :1");
    check(&mut nodes[0].server.client(), "INCR {a}1\nDEL {a}2");
    nodes[0].server.kill();
    check(&mut nodes[1].server.client(), "CLUSTER FAILOVER TAKEOVER");
    let (mut writer, is_done) = (nodes[1].server.client(), AtomicBool::new(false));
    writer.wait_for("SET c 1", &Reply::ok());
    thread::scope(|scope| {
        let rounds = (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed));
        scope.spawn(move || rounds.for_each(|_| check(&mut writer, "INCR {a}1\nINCR b")));
        nodes[0].restart();
        wait_until("the old primary is a replica", || nodes[0].run("INFO").text().contains("master_link_status:up"));
        is_done.store(true, Ordering::Relaxed);
    });
    assert_equal(&nodes[1].server, &nodes[0].server);
    assert_discarded(&nodes[0].server, "SELECT 0\nINCR {a}1\nDEL {a}2");
    assert_eq!(full_syncs(&nodes[1].server), 0);
}

#[test]
fn messages_alone_need_no_full_sync_from_valkey() {
    let directory = DataDirectory::new();
    let (old, new) = (Server::start_with(OPTIONS), Server::start_valkey_on(&directory, OPTIONS));
    follow(&new, &old);
    check(&mut old.client(), "SET a 1\nWAIT 1 0 => :1");
    check(&mut new.client(), "REPLICAOF NO ONE\nINCR a");
    check(&mut old.client(), "PUBLISH channel text");
    follow(&old, &new);
    check(&mut old.client(), "GET a => \"2\"");
    assert_eq!((sync_counts(&mut new.client()), discarded_files(&old).len()), ((0, 1), 0));
}
