//! Tests that replication continues without a full sync after a restart of either side, and takes one in any doubt.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::{run_seed, sync_counts};
use crate::discarded_writes::assert_discarded;
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Random, Reply, Server, check, encode_command, start_cluster, wait_until};

/// Without this, each full sync waits five seconds.
const NO_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

#[derive(Clone, Copy, Debug)]
enum Stop {
    Terminate,
    Kill,
}

/// A server that can start again on its directory. It has another port then.
struct Node {
    server: Server,
    directory: DataDirectory,
}

impl Node {
    fn start(primary: Option<&Server>) -> Node {
        let directory = DataDirectory::new();
        Node { server: start_on(&directory, primary), directory }
    }

    fn stop(&mut self, stop: Stop) {
        match stop {
            Stop::Kill => self.server.kill(),
            Stop::Terminate => {
                self.server.signal("TERM");
                assert_eq!(self.server.wait_exit(), Some(0));
            }
        }
    }

    fn start_again(&mut self, primary: Option<&Server>) {
        self.server = start_on(&self.directory, primary);
    }
}

fn start_on(directory: &DataDirectory, primary: Option<&Server>) -> Server {
    let port = primary.map(|primary| primary.port().to_string());
    let follows = port.iter().flat_map(|port| ["--replicaof", "127.0.0.1", port]);
    Server::start_on(directory, &follows.chain(NO_DELAY).collect::<Vec<_>>())
}

fn start_pair() -> (Node, Node) {
    let primary = Node::start(None);
    let replica = Node::start(Some(&primary.server));
    write(&primary.server, 3);
    wait_until_equal(&primary.server, &replica.server);
    (primary, replica)
}

fn follow(replica: &Server, primary: &Server) {
    assert!(!replica.client().run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())).is_error());
}

/// Runs changes that give another result if they are repeated or run in another database. Returns false if the server
/// has ended.
fn write_round(client: &mut Client, number: usize) -> bool {
    let lines = format!(
        "SELECT {}\nINCR counter\nMULTI\nRPUSH list {number}\nSELECT {}\nINCR other\nEXEC\nMSET a{number} 1 b 2\nINCR last",
        number % 3,
        number % 2 + 1
    );
    let commands: Vec<_> = lines.lines().map(|line| encode_command(&line.split(' ').collect::<Vec<_>>())).collect();
    client.try_send(&commands.concat()).is_ok() && commands.iter().all(|_| client.try_reply().is_some())
}

fn write(server: &Server, rounds: usize) {
    let mut client = server.client();
    assert!((0..rounds).all(|number| write_round(&mut client, number)));
}

fn wait_until_level(primary: &Server, replica: &Server) {
    wait_for_link(&mut replica.client());
    wait_until_in_sync(&mut primary.client(), &mut replica.client());
}

#[track_caller]
fn wait_until_equal(primary: &Server, replica: &Server) {
    wait_until_level(primary, replica);
    assert_eq!(primary.client().run("DEBUG DIGEST"), replica.client().run("DEBUG DIGEST"));
}

fn full_syncs(primary: &Server) -> u64 {
    sync_counts(&mut primary.client()).0
}

#[test]
fn a_restart_of_either_side_needs_no_full_sync() {
    let (mut primary, mut replica) = start_pair();
    let library = "#!lua name=one\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(primary.server.client().command(&["FUNCTION", "LOAD", library]), Reply::bulk("one"));
    for stop in [Stop::Terminate, Stop::Kill] {
        let before = full_syncs(&primary.server);
        replica.stop(stop);
        // The stream has selected the database of this write before the stop.
        check(&mut primary.server.client(), "SELECT 1\nINCR last");
        replica.start_again(Some(&primary.server));
        wait_until_equal(&primary.server, &replica.server);
        assert_eq!(full_syncs(&primary.server), before, "{stop:?}");

        primary.stop(stop);
        primary.start_again(None);
        write(&primary.server, 3);
        follow(&replica.server, &primary.server);
        wait_until_equal(&primary.server, &replica.server);
        assert_eq!(sync_counts(&mut primary.server.client()), (0, 1), "{stop:?}");
    }
    assert_eq!(replica.server.client().run("FUNCTION DUMP"), primary.server.client().run("FUNCTION DUMP"));
}

/// CAIRN_RESTART_ROUNDS sets the number of kills.
#[test]
fn kills_under_load_need_no_full_sync_in_a_chain() {
    let rounds = std::env::var("CAIRN_RESTART_ROUNDS").map_or(4, |rounds| rounds.parse().unwrap());
    let mut random = Random::new(run_seed());
    let (mut primary, mut middle) = start_pair();
    let last = Node::start(Some(&middle.server));
    wait_until_equal(&primary.server, &last.server);
    for round in 0..rounds {
        let (kills_primary, kills_middle) = [(true, false), (false, true), (true, true)][round % 3];
        let before = [(&primary, kills_primary), (&middle, kills_middle)]
            .map(|(node, is_killed)| if is_killed { 0 } else { full_syncs(&node.server) });
        let (written, wanted) = (AtomicUsize::new(0), 100 + random.below(200));
        thread::scope(|scope| {
            for _ in 0..3 {
                let (mut client, written) = (primary.server.client(), &written);
                scope.spawn(move || {
                    let numbers = std::iter::repeat_with(|| written.fetch_add(1, Ordering::Relaxed));
                    numbers.take_while(|number| *number < wanted + 300).all(|number| write_round(&mut client, number))
                });
            }
            wait_until("the clients have written", || written.load(Ordering::Relaxed) >= wanted);
            for (node, is_killed) in [(&mut primary, kills_primary), (&mut middle, kills_middle)] {
                if is_killed {
                    node.stop(Stop::Kill);
                }
            }
        });
        if kills_primary {
            primary.start_again(None);
        }
        if kills_middle {
            middle.start_again(Some(&primary.server));
            follow(&last.server, &middle.server);
        } else {
            follow(&middle.server, &primary.server);
        }
        wait_until_equal(&primary.server, &middle.server);
        wait_until_equal(&primary.server, &last.server);
        assert_eq!([full_syncs(&primary.server), full_syncs(&middle.server)], before, "round {round}");
    }
}

#[test]
fn a_replica_gets_more_than_the_backlog_in_memory_across_restarts_of_the_primary() {
    let (mut primary, mut replica) = start_pair();
    replica.stop(Stop::Kill);
    let value = "v".repeat(100_001);
    for stop in [Stop::Kill, Stop::Terminate] {
        let mut client = primary.server.client();
        (0..30).for_each(|_| assert!(!client.command(&["APPEND", "large", value.as_str()]).is_error()));
        primary.stop(stop);
        primary.start_again(None);
    }
    let length: u64 = primary.server.client().info("replication", "repl_backlog_histlen").parse().unwrap();
    assert!(length > 6_000_000, "{length}");
    replica.start_again(Some(&primary.server));
    wait_until_equal(&primary.server, &replica.server);
    assert_eq!(sync_counts(&mut primary.server.client()), (0, 1));
}

#[test]
fn the_stored_backlog_can_change_its_size() {
    let (mut primary, mut replica) = start_pair();
    let append = |primary: &Node| primary.server.client().command(&["APPEND", "large", &"v".repeat(2 << 20)]);
    let file_bytes = |primary: &Node| fs::metadata(primary.directory.path("cairn-log/backlog")).unwrap().len();
    check(&mut primary.server.client(), "CONFIG SET repl-backlog-disk-size 1mb");
    append(&primary);
    assert_eq!(file_bytes(&primary), 1 << 20);
    wait_until_equal(&primary.server, &replica.server);
    replica.stop(Stop::Kill);
    check(&mut primary.server.client(), "CONFIG SET repl-backlog-disk-size 256mb");
    append(&primary);
    primary.stop(Stop::Kill);
    primary.start_again(None);
    replica.start_again(Some(&primary.server));
    wait_until_equal(&primary.server, &replica.server);
    assert_eq!(sync_counts(&mut primary.server.client()), (0, 1));
}

#[test]
fn damage_to_the_stored_stream_costs_a_full_sync() {
    let flip = |node: &Node, name: &str, at: usize| {
        let path = node.directory.path(&format!("cairn-log/{name}"));
        let mut bytes = fs::read(&path).unwrap();
        bytes[at] ^= 4;
        fs::write(&path, bytes).unwrap();
    };
    let (primary, mut replica) = start_pair();
    replica.stop(Stop::Kill);
    flip(&replica, "replication", 1024);
    replica.start_again(Some(&primary.server));
    wait_until_equal(&primary.server, &replica.server);
    assert_eq!(full_syncs(&primary.server), 2);
    assert!(replica.server.log().contains("the end of the stored stream is damaged"));

    replica.stop(Stop::Kill);
    assert_eq!(primary.server.client().command(&["SET", "large", &"v".repeat(2 << 20)]), Reply::ok());
    flip(&primary, "backlog", 100_000);
    replica.start_again(Some(&primary.server));
    wait_until("the replica has asked for a full sync", || full_syncs(&primary.server) == 3);
    wait_until_equal(&primary.server, &replica.server);
}

/// The copy has the same replication id, but lacks writes that the replica has.
#[test]
fn a_primary_that_returns_with_older_files_makes_its_replica_rewind() {
    let (mut primary, replica) = start_pair();
    let copy = DataDirectory::new();
    primary.stop(Stop::Terminate);
    fs::create_dir(copy.path("cairn-log")).unwrap();
    for file in primary.directory.log_files("") {
        fs::copy(&file, copy.path("cairn-log").join(file.file_name().unwrap())).unwrap();
    }
    primary.start_again(None);
    follow(&replica.server, &primary.server);
    check(&mut primary.server.client(), "SET key new");
    wait_until_equal(&primary.server, &replica.server);

    let restored = start_on(&copy, None);
    check(&mut restored.client(), "SET key old\nSET more changes");
    follow(&replica.server, &restored);
    wait_until_equal(&restored, &replica.server);
    assert_eq!(sync_counts(&mut restored.client()), (0, 1));
    assert_discarded(&replica.server, "SELECT 0\nSET key new");
}

#[test]
fn a_killed_primary_without_further_writes_follows_its_promoted_replica() {
    let (mut primary, replica) = start_pair();
    // No PING may be on its way.
    check(&mut primary.server.client(), "CONFIG SET repl-ping-replica-period 3600");
    wait_until_level(&primary.server, &replica.server);
    primary.stop(Stop::Kill);
    check(&mut replica.server.client(), "REPLICAOF NO ONE");
    write(&replica.server, 3);
    primary.start_again(None);
    follow(&primary.server, &replica.server);
    wait_until_equal(&replica.server, &primary.server);
    assert_eq!(sync_counts(&mut replica.server.client()), (0, 1));
}

#[test]
fn changes_outside_of_the_stream_lead_to_a_full_sync() {
    let (primary, mut replica) = start_pair();
    check(&mut replica.server.client(), "CONFIG SET replica-read-only no\nSET local value");
    // A full sync for another replica must not store the position again.
    let last = Node::start(Some(&replica.server));
    wait_for_link(&mut last.server.client());
    replica.stop(Stop::Kill);
    replica.start_again(Some(&primary.server));
    wait_until_equal(&primary.server, &replica.server);

    check(&mut replica.server.client(), "REPLICAOF NO ONE");
    let follows = format!("REPLICAOF 127.0.0.1 {}", replica.server.port());
    check(
        &mut primary.server.client(),
        &format!("MULTI\nSET late value => +QUEUED\n{follows} => +QUEUED\nEXEC => [+OK +OK]"),
    );
    wait_until_equal(&replica.server, &primary.server);
    assert_eq!(sync_counts(&mut replica.server.client()), (1, 0));
}

#[test]
fn each_way_to_write_to_a_replica_costs_its_position() {
    let (primary, mut replica) = start_pair();
    for write in [r#"EVAL "return redis.call('SET', KEYS[1], 1)" 1 local"#, "DEBUG POPULATE 1"] {
        check(&mut replica.server.client(), &format!("CONFIG SET replica-read-only no\n{write}"));
        replica.stop(Stop::Kill);
        replica.start_again(Some(&primary.server));
        wait_until_equal(&primary.server, &replica.server);
    }

    // A client that has blocked before a full sync takes an element after it. This is a write to the replica, too.
    let (mut client, mut blocked) = (replica.server.client(), replica.server.client());
    check(&mut client, "CONFIG SET replica-read-only no");
    blocked.send_line("BLPOP queue 0");
    wait_until("the client blocks", || client.info("clients", "blocked_clients") == "1");
    let other = Node::start(None);
    follow(&replica.server, &other.server);
    wait_until_equal(&other.server, &replica.server);
    check(&mut other.server.client(), "RPUSH queue 1 2");
    assert_eq!(blocked.reply().items().len(), 2);
    replica.stop(Stop::Terminate);
    replica.start_again(Some(&other.server));
    wait_until_equal(&other.server, &replica.server);
}

#[test]
fn a_script_on_a_writable_replica_treats_expiries_like_other_writes() {
    let (primary, replica) = start_pair();
    let (mut at_primary, mut client) = (primary.server.client(), replica.server.client());
    check(&mut at_primary, "DEBUG SET-ACTIVE-EXPIRE 0\nSET expired 10 PX 1");
    wait_until_level(&primary.server, &replica.server);
    wait_until("the key has expired", || client.run("GET expired") == Reply::Null);
    let key_count = client.run("DBSIZE");
    check(
        &mut client,
        r#"CONFIG SET replica-read-only no
        EVAL "return redis.call('INCR', KEYS[1])" 1 expired => :1
        TTL expired => :-1
        EVAL "return redis.call('SET', KEYS[1], 1, 'PX', 1)" 1 local => +OK"#,
    );
    wait_until("the replica has deleted the key of the script", || client.run("DBSIZE") == key_count);
}

#[test]
fn a_copy_of_a_changed_replica_is_no_copy_of_the_primary() {
    let (primary, middle) = start_pair();
    check(&mut middle.server.client(), "CONFIG SET replica-read-only no\nSET local value");
    let last = Node::start(Some(&middle.server));
    wait_until_level(&primary.server, &last.server);
    check(&mut last.server.client(), "REPLICAOF NO ONE");
    follow(&primary.server, &last.server);
    wait_until_equal(&last.server, &primary.server);
}

/// The promotion waits for the global lock, and the next requests of the old primary wait behind it.
#[test]
fn a_promoted_replica_runs_no_more_requests_of_its_old_primary() {
    let (primary, middle) = start_pair();
    let last = Node::start(Some(&middle.server));
    let burst = encode_command(&["INCR", "counter"]).repeat(3000);
    for _ in 0..3 {
        follow(&middle.server, &primary.server);
        wait_until_equal(&primary.server, &middle.server);
        wait_until_equal(&primary.server, &last.server);
        let (mut writer, mut promoter) = (primary.server.client(), middle.server.client());
        writer.send(&burst);
        (0..1000).for_each(|_| drop(writer.reply()));
        check(&mut promoter, "REPLICAOF NO ONE");
        (1000..3000).for_each(|_| drop(writer.reply()));
        wait_until_equal(&middle.server, &last.server);
    }
}

fn restart_beside_peer(start_peer: impl Fn(&DataDirectory, &[&str]) -> Server) {
    let directories = [DataDirectory::new(), DataDirectory::new()];
    let first = start_peer(&directories[0], &NO_DELAY);
    let mut middle = Node::start(Some(&first));
    let last = start_peer(&directories[1], &[]);
    wait_for_link(&mut middle.server.client());
    follow(&last, &middle.server);
    let assert_equal = |one: &Server, other: &Server| {
        wait_until_level(one, other);
        for db in 0..3 {
            let [one, other] = [one, other].map(|server| {
                let mut client = server.client();
                [client.run(&format!("SELECT {db}")), client.run("MGET counter other last")]
            });
            assert_eq!(one, other, "database {db}");
        }
    };
    write(&first, 3);
    assert_equal(&first, &last);
    middle.stop(Stop::Kill);
    write(&first, 3);
    middle.start_again(Some(&first));
    wait_for_link(&mut middle.server.client());
    follow(&last, &middle.server);
    assert_equal(&first, &last);
    assert_eq!([full_syncs(&first), full_syncs(&middle.server)], [1, 0]);

    // Now Cairn is the primary.
    middle.stop(Stop::Kill);
    middle.start_again(None);
    write(&middle.server, 3);
    follow(&last, &middle.server);
    assert_equal(&middle.server, &last);
    assert_eq!(full_syncs(&middle.server), 0);
}

#[test]
fn a_restart_between_two_redis_servers_needs_no_full_sync() {
    restart_beside_peer(Server::start_redis_on);
}

#[test]
fn a_restart_between_two_valkey_servers_needs_no_full_sync() {
    restart_beside_peer(Server::start_valkey_on);
}

#[test]
fn a_rolling_restart_of_a_shard_needs_no_full_sync() {
    let mut nodes = start_cluster("cccc", 3);
    let replica = 3;
    let port = nodes[replica].server.client().info("replication", "master_port");
    let primary = nodes.iter().position(|node| node.server.port().to_string() == port).unwrap();
    let mut keys = (0..).map(|number| format!("INCR key{number}"));
    let line = keys.find(|line| !nodes[primary].run(line).is_error()).unwrap();
    for (stopped, other) in [(replica, primary), (primary, replica)] {
        wait_until_equal(&nodes[primary].server, &nodes[replica].server);
        let before = full_syncs(&nodes[other].server);
        nodes[stopped].server.signal("TERM");
        assert_eq!(nodes[stopped].server.wait_exit(), Some(0));
        wait_until("the other node accepts writes", || !nodes[other].run(&line).is_error());
        nodes[stopped].restart();
        wait_until("the node is a replica", || !nodes[stopped].is_primary());
        wait_until_equal(&nodes[other].server, &nodes[stopped].server);
        assert_eq!(full_syncs(&nodes[other].server), before);
    }

    // A replica that has removed its keys must get them again.
    let (primary, replica) = (&nodes[replica], &nodes[primary]);
    check(&mut replica.server.client(), &format!("CLUSTER REPLICATE NO ONE\nCLUSTER REPLICATE {}", primary.id()));
    wait_until("the node is a replica", || !replica.is_primary());
    wait_until_equal(&primary.server, &replica.server);
}

#[test]
fn a_new_log_of_a_primary_knows_the_selected_database() {
    let (mut primary, replica) = start_pair();
    let mut client = primary.server.client();
    check(&mut client, "SELECT 1\nSET a 1\nCONFIG SET appendonly no\nCONFIG SET appendonly yes");
    wait_until("the log is on", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    check(&mut client, "CONFIG SET appendonly no\nSET b 2");
    wait_until_level(&primary.server, &replica.server);
    primary.stop(Stop::Kill);
    check(&mut replica.server.client(), "REPLICAOF NO ONE");
    primary.start_again(Some(&replica.server));
    wait_until_equal(&replica.server, &primary.server);
}

#[test]
fn files_of_another_time_cost_a_full_sync() {
    let (mut primary, mut replica) = start_pair();
    let file = |node: &Node, name: &str| node.directory.path(&format!("cairn-log/{name}"));
    let old_position = fs::read(file(&replica, "replication")).unwrap();
    let library = "#!lua name=one\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(primary.server.client().command(&["FUNCTION", "LOAD", library]), Reply::bulk("one"));
    wait_until_level(&primary.server, &replica.server);
    replica.stop(Stop::Kill);
    fs::write(file(&replica, "replication"), old_position).unwrap();
    replica.start_again(Some(&primary.server));
    assert!(replica.server.log().contains("the log and the stored stream have different changes"));
    wait_until_level(&primary.server, &replica.server);
    assert_eq!(replica.server.client().run("FUNCTION LIST").items().len(), 1);

    // Without its position, the primary begins at the offset 0 again. So both backlogs have the same offsets.
    let mut old_backlog = None;
    for letter in ["a", "b"] {
        primary.stop(Stop::Kill);
        fs::remove_file(file(&primary, "replication")).unwrap();
        primary.start_again(None);
        follow(&replica.server, &primary.server);
        wait_until_level(&primary.server, &replica.server);
        check(&mut replica.server.client(), "CONFIG SET masterauth wrong\nCLIENT KILL TYPE master");
        assert_eq!(primary.server.client().command(&["SET", "large", &letter.repeat(2 << 20)]), Reply::ok());
        let backlog = old_backlog.get_or_insert_with(|| fs::read(file(&primary, "backlog")).unwrap());
        fs::write(file(&primary, "backlog"), backlog).unwrap();
        check(&mut replica.server.client(), "CONFIG SET masterauth \"\"");
        wait_until_equal(&primary.server, &replica.server);
    }
}
