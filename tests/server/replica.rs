//! Tests of Cairn as a replica of redis-server and of another Cairn, while clients write to the primary. They cover
//! broken links, a promotion, a crash, commands that a replica refuses, and a primary that sends invalid data.
//!
//! CAIRN_REPLICATION_SEED sets the seed of the commands. The order between connections still varies.

mod acks;
mod copies;
mod copy_failures;
mod full_syncs;
mod parallel_runs;
mod restarts;
mod rewinds;
mod takeovers;
mod write_defaults;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use crate::replication::{
    assert_same, assert_same_as_redis, contents, describe, describe_replicated, wait_for_link, wait_until_in_sync,
    write_random_commands, write_replicated_commands,
};
use crate::support::{
    Client, DataDirectory, PROMPT, Random, Reply, Server, Stopwatch, check, seed_from_environment, wait_until,
};

const OPTIONS: &[&str] =
    &["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb", "--enable-debug-command", "yes"];
const COMMANDS: usize = 1500;

fn follow(replica: &mut Client, primary: &Server) {
    assert_eq!(replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
}

fn run_seed() -> u64 {
    let seed = seed_from_environment("CAIRN_REPLICATION_SEED");
    println!("CAIRN_REPLICATION_SEED={seed}");
    seed
}

/// Returns the number of full syncs and of partial ones.
fn sync_counts(primary: &mut Client) -> (u64, u64) {
    let mut count = |field| primary.info("stats", field).parse().expect("a count");
    (count("sync_full"), count("sync_partial_ok"))
}

/// Makes the server a replica of redis-server and compares the data. There are writes during the full sync, and while
/// the replica connects again after its link was closed.
fn test_with_redis_primary(replica: &Server) {
    let seed = run_seed();
    let primary = Server::start_redis(&["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb"]);
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut reader, "SET old value");
    write_replicated_commands(&mut writer, &mut Random::new(seed), COMMANDS);
    follow(&mut reader, &primary);
    let mut before = (0, 0);
    for round in 1..=2 {
        thread::scope(|scope| {
            scope.spawn(|| write_replicated_commands(&mut primary.client(), &mut Random::new(seed + round), COMMANDS));
            wait_for_link(&mut reader);
        });
        if round == 1 {
            // There may have been several full syncs, because FLUSHALL makes redis-server abort a running one.
            wait_until_in_sync(&mut writer, &mut reader);
            before = sync_counts(&mut writer);
            assert_eq!(writer.run("CLIENT KILL TYPE replica"), Reply::Integer(1));
        }
    }
    wait_until("the replica has connected again", || sync_counts(&mut writer).1 > before.1);
    wait_until_in_sync(&mut writer, &mut reader);
    assert_eq!(sync_counts(&mut writer).0, before.0);
    assert_eq!(reader.run("EXISTS old"), Reply::Integer(0));
    assert_same_as_redis(&mut reader, &primary, describe_replicated);
    let error = replica.log().lines().find(|line| line.contains("cannot be run")).map(str::to_owned);
    assert_eq!(error, None, "a replicated command failed on the replica");
}

#[test]
fn a_replica_of_redis_has_the_same_data() {
    test_with_redis_primary(&Server::start_with(OPTIONS));
}

#[test]
fn a_replica_of_redis_has_the_same_data_after_a_crash() {
    let directory = DataDirectory::new();
    let mut replica = Server::start_on(&directory, OPTIONS);
    test_with_redis_primary(&replica);
    let mut client = replica.client();
    assert_eq!(client.run("REPLICAOF NO ONE"), Reply::ok());
    let (expected, digest) = (contents(&mut client, describe), client.run("DEBUG DIGEST"));
    replica.kill();
    let restarted = Server::start_on(&directory, OPTIONS);
    assert_same(&contents(&mut restarted.client(), describe), &expected);
    assert_eq!(restarted.client().run("DEBUG DIGEST"), digest, "the log has the data of the replica");
}

/// A chain of three servers. The last one is a replica of the middle one, which is promoted after the first one has
/// ended.
#[test]
fn replicas_of_a_promoted_replica_need_no_full_sync() {
    let seed = run_seed();
    let [mut first, middle, last] = [(); 3].map(|()| Server::start_with(OPTIONS));
    let [mut at_first, mut at_middle, mut at_last] = [&first, &middle, &last].map(Server::client);
    let library = "#!lua name=one\nredis.register_function{function_name='one', flags={'no-writes'}, callback=function() \
                   return 1 end}";
    assert_eq!(at_first.command(&["FUNCTION", "LOAD", library]), Reply::bulk("one"));
    follow(&mut at_middle, &first);
    wait_for_link(&mut at_middle);
    follow(&mut at_last, &middle);
    wait_for_link(&mut at_last);
    write_random_commands(&mut at_first, &mut Random::new(seed), COMMANDS);
    at_first.run("SELECT 5");
    assert_eq!(at_first.run("SET k v"), Reply::ok());
    wait_until_in_sync(&mut at_first, &mut at_middle);
    wait_until_in_sync(&mut at_middle, &mut at_last);
    for at_replica in [&mut at_middle, &mut at_last] {
        assert_same(&contents(&mut at_first, describe), &contents(at_replica, describe));
        assert_eq!(at_replica.run("FCALL one 0"), Reply::Integer(1));
    }
    let id = at_first.info("replication", "master_replid");
    assert_eq!(at_last.info("replication", "master_replid"), id);
    first.kill();
    // `repl-timeout` would end the link, too.
    Stopwatch::start(&middle)
        .wait_within(PROMPT, "the link is down", || at_middle.info("replication", "master_link_status") == "down");
    assert_eq!(at_middle.run("REPLICAOF NO ONE"), Reply::ok());
    assert_eq!(at_middle.info("replication", "master_replid2"), id);
    at_middle.run("SELECT 5");
    assert_eq!(at_middle.run("SET k w"), Reply::ok());
    wait_until("the last server has connected again", || at_middle.info("stats", "sync_partial_ok") == "1");
    assert_eq!(at_middle.run("WAIT 1 0"), Reply::Integer(1));
    at_last.run("SELECT 5");
    assert_eq!(at_last.run("GET k"), Reply::bulk("w"));
    assert_eq!(at_middle.info("stats", "sync_full"), "1");
    assert_eq!(at_last.info("replication", "master_replid"), at_middle.info("replication", "master_replid"));
}

/// After a failover, the other replicas of the old primary connect to the new one. Its backlog still has the commands
/// that they need, so they need no full sync.
#[test]
fn a_promoted_replica_keeps_its_backlog() {
    let [mut first, promoted, other] = [(); 3].map(|()| Server::start_with(OPTIONS));
    let [mut at_first, mut at_promoted, mut at_other] = [&first, &promoted, &other].map(Server::client);
    for at_replica in [&mut at_promoted, &mut at_other] {
        follow(at_replica, &first);
        wait_for_link(at_replica);
    }
    check(&mut at_first, "SET k v");
    assert_eq!(at_first.run("WAIT 2 0"), Reply::Integer(2));
    first.kill();
    assert_eq!(at_promoted.run("REPLICAOF NO ONE"), Reply::ok());
    // The background thread that could free the backlog runs at least once between two expiries.
    for expired in 1..=2 {
        at_promoted.run("SET short v PX 1");
        wait_until("a key expires", || at_promoted.info("stats", "expired_keys") == expired.to_string());
    }
    assert_eq!(at_promoted.info("replication", "repl_backlog_active"), "1");
    assert_ne!(at_promoted.info("replication", "second_repl_offset"), "-1");
    follow(&mut at_other, &promoted);
    wait_for_link(&mut at_other);
    assert_eq!(sync_counts(&mut at_promoted), (0, 1));
    check(&mut at_promoted, "SET k w");
    wait_until_in_sync(&mut at_promoted, &mut at_other);
    assert_eq!(at_other.run("GET k"), Reply::bulk("w"));
}

/// A replica reports to its primary when a write is on its disk, even if there are no further writes.
#[test]
fn waitaof_waits_for_the_disk_of_a_replica() {
    let directories = [(); 2].map(|()| DataDirectory::new());
    let [primary, replica] = [&directories[0], &directories[1]].map(|directory| Server::start_on(directory, OPTIONS));
    let (mut writer, mut at_replica) = (primary.client(), replica.client());
    follow(&mut at_replica, &primary);
    wait_for_link(&mut at_replica);
    for number in 1..=2 {
        assert_eq!(writer.run("INCR k"), Reply::Integer(number));
        assert_eq!(writer.run("WAITAOF 1 1 20000"), Reply::Array(vec![Reply::Integer(1), Reply::Integer(1)]));
    }
}

#[test]
fn commands_on_a_replica() {
    let [primary, replica] = [(); 2].map(|()| Server::start_with(OPTIONS));
    let (mut at_primary, mut client) = (primary.client(), replica.client());
    check(
        &mut client,
        r#"
        REPLICAOF NO ONE => +OK
        REPLICAOF host 70000 => -ERR Invalid master port
        REPLICAOF host x => -ERR Invalid master port
        SET own 1
        REPLICAOF 127.0.0.1 1 => +OK
        REPLICAOF 127.0.0.1 1
        CONFIG GET replicaof => ["replicaof" "127.0.0.1 1"]
        SET k v => -READONLY You can't write against a read only replica.
        EVAL "return redis.call('SET',KEYS[1],1)" 1 k => contains "READONLY You can't write"
        GET own => "1"
        WAIT 1 0 => contains "cannot be used with replica instances"
        WAITAOF 0 1 0 => contains "cannot be used with replica instances"
        FAILOVER => -ERR FAILOVER is not valid when server is a replica.
        PSYNC ? -1 => -NOMASTERLINK Can't SYNC while not connected with my master
        CONFIG SET replica-serve-stale-data no
        GET own => -MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.
        PING => -MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.
        MULTI => +OK
        "#,
    );
    // When a server becomes a replica, its blocked clients get an error, because they cannot write on a replica.
    let second = Server::start_with(OPTIONS);
    let mut blocked = ["BLPOP queue 0", "WAIT 5 0", "WAITAOF 0 5 0"].map(|line| {
        let mut client = second.client();
        client.send_line(line);
        client
    });
    let mut other = second.client();
    wait_until("the clients are blocked", || other.info("clients", "blocked_clients") == "3");
    follow(&mut other, &primary);
    for client in &mut blocked {
        assert!(client.reply().error().starts_with("UNBLOCKED force unblock "), "the client gets an error");
        wait_until("the connection is closed", || client.is_closed());
    }

    let mut client = replica.client();
    follow(&mut client, &primary);
    wait_for_link(&mut client);
    assert_eq!(client.run("GET own"), Reply::Null);
    assert_eq!(client.run("ROLE").items()[0], Reply::bulk("slave"));
    let listed = client.run("CLIENT LIST TYPE master");
    assert!(String::from_utf8_lossy(listed.bytes()).contains(" flags=M "), "{listed:?}");

    // A replica keeps an expired key until the primary deletes it, but clients of the replica cannot read it.
    check(&mut at_primary, "DEBUG SET-ACTIVE-EXPIRE 0");
    check(&mut at_primary, "SET short v PX 1");
    // The primary has two replicas now.
    assert_eq!(at_primary.run("WAIT 2 0"), Reply::Integer(2));
    wait_until("the key has expired", || client.run("GET short") == Reply::Null);
    assert_eq!(client.run("DBSIZE"), Reply::Integer(1));
    assert_eq!(at_primary.run("GET short"), Reply::Null);
    wait_until("the replica has deleted the key", || client.run("DBSIZE") == Reply::Integer(0));

    // A writable replica deletes expired keys itself if its own clients wrote them.
    check(&mut client, "CONFIG SET replica-read-only no");
    check(&mut client, "SET mine v PX 1");
    wait_until("the replica has deleted its own key", || client.run("DBSIZE") == Reply::Integer(0));
}

/// Accepts a connection of a replica, replies to its handshake, and then sends `payload`.
fn fake_primary(listener: &TcpListener, payload: &[u8]) {
    let (socket, _) = listener.accept().expect("the connection of the replica");
    let mut writer = socket.try_clone().expect("clone the socket");
    let mut reader = BufReader::new(socket);
    let mut line = String::new();
    loop {
        line.clear();
        if reader.read_line(&mut line).is_ok_and(|count| count == 0) {
            return;
        }
        match line.trim_end() {
            "PING" => writer.write_all(b"+PONG\r\n").expect("send a reply"),
            "REPLCONF" => writer.write_all(b"+OK\r\n").expect("send a reply"),
            "PSYNC" => break,
            _ => {}
        }
    }
    // Ignores errors, because the replica may close the connection at any time.
    let _ = write!(writer, "+FULLRESYNC {} 1\r\n", "a".repeat(40));
    let _ = writer.write_all(payload);
    let _ = writer.flush();
    line.clear();
    while reader.read_line(&mut line).is_ok_and(|count| count > 0) {}
}

#[test]
fn a_replica_keeps_its_data_if_the_primary_sends_invalid_data() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let port = listener.local_addr().expect("an address").port();
    let source = Server::start_with(OPTIONS);
    let mut client = source.client();
    check(&mut client, "SET k v");
    assert_eq!(client.run("SAVE"), Reply::ok());
    let snapshot = fs::read(source.path("dump.rdb")).expect("read the snapshot");
    let mut damaged = snapshot.clone();
    let at = damaged.len() - 1;
    damaged[at] ^= 1;
    let with_length = |bytes: &[u8]| [format!("${}\r\n", bytes.len()).into_bytes(), bytes.to_vec()].concat();

    let replica = Server::start_with(OPTIONS);
    let mut reader = replica.client();
    check(&mut reader, "SET own 1");
    assert_eq!(reader.run(&format!("REPLICAOF 127.0.0.1 {port}")), Reply::ok());
    let invalid = [
        b"hello\r\n".to_vec(),
        with_length(b"REDIS0011"),
        with_length(&damaged),
        with_length(b""),
        b"-ERR no\r\n".to_vec(),
    ];
    for payload in invalid {
        let result = thread::scope(|scope| {
            let primary = scope.spawn(|| fake_primary(&listener, &payload));
            primary.join()
        });
        result.expect("the connection ends");
        assert_eq!(reader.run("GET own"), Reply::bulk("1"), "the replica keeps its old data");
    }
    // Sends a valid snapshot, two valid commands and an invalid one. The replica keeps the data before the invalid
    // command.
    let stream =
        [with_length(&snapshot), b"*1\r\n$4\r\nPING\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n*1\r\n$x\r\n".to_vec()]
            .concat();
    fake_primary(&listener, &stream);
    assert_eq!(reader.run("KEYS *").items().len(), 2);
    wait_until("the replica has logged the error", || replica.log().contains("replication stream cannot be read"));
    assert_eq!(reader.run("MGET k a"), Reply::Array(vec![Reply::bulk("v"), Reply::bulk("b")]));
    assert_eq!(reader.run("REPLICAOF NO ONE"), Reply::ok());
    assert_eq!(reader.run("SET own 2"), Reply::ok());
}

#[test]
fn a_full_sync_during_a_pause_removes_the_old_keys() {
    let (primary, replica) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let mut reader = replica.client();
    check(&mut reader, "SET old value\nCLIENT PAUSE 3600000 WRITE");
    follow(&mut reader, &primary);
    wait_for_link(&mut reader);
    assert_eq!(reader.run("DBSIZE"), Reply::Integer(0));
}

#[test]
fn scans_of_a_replica_remove_no_expired_keys() {
    let (primary, replica) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let (mut writer, mut reader) = (primary.client(), replica.client());
    follow(&mut reader, &primary);
    wait_for_link(&mut reader);
    check(&mut writer, "DEBUG SET-ACTIVE-EXPIRE 0\nSET key value PX 50");
    wait_until_in_sync(&mut writer, &mut reader);
    reader.wait_for("EXISTS key", &Reply::Integer(0));
    check(&mut reader, "RANDOMKEY\nSCAN 0 COUNT 100000\nDBSIZE => :1");
}

#[test]
fn a_replica_loads_the_expired_keys_of_its_snapshot() {
    for appendonly in ["no", "yes"] {
        let directory = DataDirectory::new();
        let server = Server::start_on(&directory, &["--appendonly", "no", "--import-mode", "yes"]);
        check(&mut server.client(), "CLIENT IMPORT-SOURCE ON\nSET key value PXAT 1000\nSAVE");
        let silent_primary = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = silent_primary.local_addr().unwrap().port().to_string();
        let replica =
            server.kill_and_restart(&directory, &["--appendonly", appendonly, "--replicaof", "127.0.0.1", &port]);
        check(&mut replica.client(), "EXISTS key => :0\nDBSIZE => :1");
    }
}

#[test]
fn rename_and_copy_send_no_values_to_replicas() {
    let (primary, replica) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, "SETRANGE one 99999 x");
    follow(&mut reader, &primary);
    wait_for_link(&mut reader);
    check(&mut writer, "RENAME one two\nCOPY two three");
    wait_until_in_sync(&mut writer, &mut reader);
    check(&mut reader, "EXISTS one two => :1\nSTRLEN three => :100000");
    assert!(writer.info("replication", "master_repl_offset").parse::<u64>().expect("a number") < 1000);
}
