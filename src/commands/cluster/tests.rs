//! Tests of the CLUSTER commands, and of the commands that select databases, on a node that owns all slots.

use crate::cluster::{ClusterState, Environment, Input, Settings};
use crate::engine::cluster::actions::NoDriver;
use crate::execution::testing::TestServer;

/// The cluster has a second primary without slots. The key "bar" is in slot 5061.
const NODES: &str = "\
    1111111111111111111111111111111111111111 10.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-16383\n\
    2222222222222222222222222222222222222222 10.0.0.2:7000@17000 master - 0 0 2 connected\n\
    vars currentEpoch 2 lastVoteEpoch 0\n";

fn node(databases: u32) -> TestServer {
    let server = TestServer::with_config(|config| {
        config.cluster_enabled = true;
        config.databases = databases;
    });
    let mut state = ClusterState::from_config_text(NODES, Settings::default(), 1).unwrap();
    // A primary starts to serve clients some seconds after its first tick.
    for now_ms in [1, 10_000] {
        state.step(Environment { now_ms, ..Environment::default() }, Input::Tick);
    }
    assert!(state.is_ok());
    server.engine.cluster.start(state, Box::new(NoDriver));
    // Trigger a state change. After `cluster.start`, the node accepts writes only from the first state change on.
    server.engine.administer_cluster(ClusterState::save);
    server
}

#[test]
fn one_database_as_in_redis() {
    node(1).expect(&[
        ("SELECT 0", "+OK\r\n"),
        ("SELECT 1", "-ERR SELECT is not allowed in cluster mode\r\n"),
        ("SELECT x", "-ERR value is not an integer or out of range\r\n"),
        ("MOVE bar 1", "-ERR MOVE is not allowed in cluster mode\r\n"),
        ("COPY bar {bar}2 DB 1", "-ERR DB index is out of range\r\n"),
        ("SWAPDB 0 0", "-ERR SWAPDB is not allowed in cluster mode\r\n"),
    ]);
}

#[test]
fn several_databases() {
    let mut server = node(4);
    server.expect(&[
        ("SET bar 1", "+OK\r\n"),
        ("COPY bar {bar}2 DB 2", ":1\r\n"),
        ("MOVE bar 3", ":1\r\n"),
        ("SELECT 4", "-ERR DB index is out of range\r\n"),
        ("SWAPDB 0 1", "-ERR SWAPDB is not allowed in cluster mode\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 5061", ":0\r\n"),
        ("SELECT 2", "+OK\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 5061", ":1\r\n"),
        ("CLUSTER GETKEYSINSLOT 5061 10", "*1\r\n$6\r\n{bar}2\r\n"),
        ("SELECT 0", "+OK\r\n"),
        ("CLUSTER SLOT-STATS SLOTSRANGE 5061 5061", "*1\r\n*2\r\n:5061\r\n*2\r\n$9\r\nkey-count\r\n:2\r\n"),
        // These commands must see the keys of all databases.
        ("CLUSTER FLUSHSLOTS", "-ERR DB must be empty to perform CLUSTER FLUSHSLOTS.\r\n"),
        ("CLUSTER RESET", "-ERR CLUSTER RESET can't be called with master nodes containing keys\r\n"),
        (
            "CLUSTER SETSLOT 5061 NODE 2222222222222222222222222222222222222222",
            "-ERR Can't assign hashslot 5061 to a different node while I still hold keys for this hash slot.\r\n",
        ),
    ]);
}

#[test]
fn databases_of_a_slot_that_moves() {
    let mut server = node(4);
    let ask = "-ASK 5061 10.0.0.2:7000\r\n";
    let try_again = "-TRYAGAIN Multiple keys request during rehashing of slot\r\n";
    server.expect(&[
        ("SELECT 1", "+OK\r\n"),
        ("SET bar 1", "+OK\r\n"),
        ("CLUSTER SETSLOT 5061 MIGRATING 2222222222222222222222222222222222222222", "+OK\r\n"),
        ("GET bar", "$1\r\n1\r\n"),
        ("MOVE bar 2", try_again),
        ("COPY bar bar DB 2", try_again),
        ("COPY bar bar DB 1", "-ERR source and destination objects are the same\r\n"),
        ("SELECT 0", "+OK\r\n"),
        ("GET bar", ask),
    ]);
}

#[test]
fn keys_of_another_slot_are_counted_in_a_transaction() {
    node(1).expect(&[
        ("MULTI", "+OK\r\n"),
        ("SET bar 1", "+QUEUED\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 5", "+QUEUED\r\n"),
        ("CLUSTER SETSLOT 6 STABLE", "+QUEUED\r\n"),
        ("EXEC", "*3\r\n+OK\r\n:0\r\n+OK\r\n"),
    ]);
}

#[test]
fn flushslot_removes_the_keys_of_one_slot() {
    let mut server = node(2);
    for line in ["SET bar 1", "SET foo 1", "SELECT 1", "SET {bar}2 1"] {
        assert_eq!(server.run(line), "+OK\r\n");
    }
    server.effects();
    server.expect(&[
        ("CLUSTER FLUSHSLOT x", "-ERR Invalid or out of range slot\r\n"),
        ("CLUSTER FLUSHSLOT 16384", "-ERR Invalid or out of range slot\r\n"),
        ("CLUSTER FLUSHSLOT 5061 NOW", "-ERR syntax error\r\n"),
        ("CLUSTER FLUSHSLOT 5061 SYNC", "+OK\r\n"),
    ]);
    assert_eq!(server.effects(), ["begin", "FLUSHDB", "FLUSHDB", "end"]);
    let keys: Vec<_> = server.data_set().into_keys().collect();
    assert_eq!(keys, [(0, b"foo".to_vec())]);
    assert_eq!(server.run("CLUSTER FLUSHSLOT 5061 ASYNC"), "+OK\r\n");
}

#[test]
fn replicate_no_one_needs_both_words() {
    node(1).expect(&[
        ("CLUSTER REPLICATE NO ONE", "+OK\r\n"),
        (
            "CLUSTER REPLICATE NO TWO",
            "-ERR unknown subcommand or wrong number of arguments for 'REPLICATE'. Try CLUSTER HELP.\r\n",
        ),
        ("CLUSTER REPLICATE NO", "-ERR Unknown node NO\r\n"),
    ]);
}

/// Returns the slots in a reply to SLOT-STATS, in the order of the reply.
fn slots_in(reply: &str) -> Vec<u16> {
    let slots = reply.split("*2\r\n:").skip(1).map(|rest| rest.split("\r\n").next().unwrap().parse().unwrap());
    slots.collect()
}

#[test]
fn slot_stats_are_sorted() {
    let mut server = node(1);
    // The keys are in the slots 5061, 12182 and 866.
    for line in ["SET bar 1", "SET {bar}2 1", "SET foo 1", "SET hello 1", "SET {hello}2 1"] {
        assert_eq!(server.run(line), "+OK\r\n");
    }
    let mut order = |options: &str| slots_in(&server.run(&format!("CLUSTER SLOT-STATS ORDERBY key-count {options}")));
    assert_eq!(order("LIMIT 4"), [866, 5061, 12182, 0]);
    assert_eq!(order("desc limit 1"), [866]);
    assert_eq!(order("SLOTSRANGE 5060 5062"), [5061, 5060, 5062]);
    assert_eq!(order("ASC LIMIT 2"), [0, 1]);
    assert_eq!(order("ASC")[16_381..], [12182, 866, 5061]);
    server.run("SETRANGE foo 10000 x");
    let by_memory = server.run("CLUSTER SLOT-STATS ORDERBY memory-bytes LIMIT 1");
    let bytes: u64 = by_memory.rsplit(':').next().unwrap().trim().parse().unwrap();
    assert!(slots_in(&by_memory) == [12182] && (10_000..25_000).contains(&bytes), "{by_memory}");
    let unknown = "-ERR Unrecognized sort metric for ORDERBY.\r\n";
    let limit = "-ERR Limit has to lie in between 1 and 16384 (maximum number of slots).\r\n";
    let repeated = "-ERR Multiple filters of the same type are disallowed.\r\n";
    for (rest, error) in [
        ("SLOTSRANGE 0 16384", "-ERR Invalid or out of range slot\r\n"),
        ("SLOTSRANGE 5 4", "-ERR Start slot number 5 is greater than end slot number 4\r\n"),
        ("ORDERBY nosuch", unknown),
        ("ORDERBY cpu-usec", unknown),
        ("ORDERBY key-count LIMIT 0", limit),
        ("ORDERBY key-count LIMIT x", limit),
        ("ORDERBY key-count LIMIT 16385", limit),
        ("ORDERBY key-count LIMIT", "-ERR syntax error\r\n"),
        ("ORDERBY key-count SLOTSRANGE 1", "-ERR syntax error\r\n"),
        ("ORDERBY key-count SLOTSRANGE 1 16384", "-ERR Invalid or out of range slot\r\n"),
        ("ORDERBY key-count SLOTSRANGE 1 2 SLOTSRANGE 1 2", repeated),
        ("ORDERBY key-count ASC DESC", repeated),
        ("ORDERBY key-count LIMIT 1 LIMIT 2", repeated),
        (
            "SLOTSRANGE 1 2 3",
            "-ERR unknown subcommand or wrong number of arguments for 'SLOT-STATS'. Try CLUSTER HELP.\r\n",
        ),
    ] {
        assert_eq!(server.run(&format!("CLUSTER SLOT-STATS {rest}")), error, "{rest}");
    }
}

#[test]
fn slot_stats_need_cluster_mode() {
    let disabled = "-ERR This instance has cluster support disabled\r\n";
    TestServer::new().expect(&[("CLUSTER SLOT-STATS SLOTSRANGE 0 1", disabled), ("CLUSTER FLUSHSLOT 0", disabled)]);
}
