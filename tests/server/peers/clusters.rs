//! Restarts, kills and upgrades the six nodes of a cluster with the default configuration, while clients write. Also
//! tests shards that mix Cairn with Redis 8.8 or Valkey.

use std::process::Command;

use super::full_syncs;
use crate::atomic_moves::{RANGE, read_all_types, stored_keys, write_all_types};
use crate::replication::wait_until_in_sync;
use crate::support::{
    Counters, Load, Node, Program, Reply, SILENT_TIMEOUT, check, start_cluster, start_cluster_with, wait_until,
    wait_within,
};

const SHARDS: usize = 3;
/// Number of the keys that are written before the first restart.
const OLD_KEYS: usize = 2000;

/// Returns the other node of a shard.
fn partner(at: usize) -> usize {
    (at + SHARDS) % (2 * SHARDS)
}

/// Sends a command for each old key to each primary. Returns the replies of the owners, in the order of the keys.
fn run_for_old_keys(nodes: &[Node], line: impl Fn(usize) -> String) -> Vec<Reply> {
    let mut clients: Vec<_> = nodes.iter().filter(|node| node.is_primary()).map(|node| node.server.client()).collect();
    let run = |number| clients.iter_mut().map(|client| client.run(&line(number))).find(|reply| !reply.is_error());
    (0..OLD_KEYS).map(run).map(|reply| reply.expect("a node serves the key")).collect()
}

/// Waits until `cairn cluster check` finds no problem, as docs/cluster.md tells operators.
fn wait_for_health(nodes: &[Node]) {
    let is_healthy = |node: &Node| {
        let output = Command::new(env!("CARGO_BIN_EXE_cairn")).args(["cluster", "check", &node.address()]).output();
        output.expect("start the tool").status.success()
    };
    wait_within(SILENT_TIMEOUT, "the tool finds no problem", || nodes.iter().all(is_healthy));
}

/// Runs `test` on a cluster with load. Then asserts that the old keys exist, and that each replica equals its primary.
fn with_cluster(kinds: &str, load: Load, test: impl FnOnce(&mut [Node], &Counters)) {
    let mut nodes = start_cluster(kinds, SHARDS);
    wait_for_health(&nodes);
    run_for_old_keys(&nodes, |number| format!("SET old{number} {number} EX 86400"));
    Counters::run(load, |counters| {
        counters.wait_for_cluster(&nodes);
        test(&mut nodes, counters);
    });
    for (number, reply) in run_for_old_keys(&nodes, |number| format!("GET old{number}")).iter().enumerate() {
        assert_eq!(*reply, Reply::bulk(&number.to_string()));
    }
    for at in (0..nodes.len()).filter(|at| nodes[*at].is_primary()) {
        let (primary, replica) = (&nodes[at], &nodes[partner(at)]);
        wait_until_in_sync(&mut primary.server.client(), &mut replica.server.client());
        assert_eq!(primary.run("DEBUG DIGEST"), replica.run("DEBUG DIGEST"));
    }
}

/// Starts a node that has ended, after its shard has got writes without it.
fn start_again(nodes: &mut [Node], at: usize, counters: &Counters) {
    counters.wait_for_cluster(nodes);
    nodes[at].restart();
    wait_for_health(nodes);
    counters.wait_for_cluster(nodes);
}

/// Like [`start_again`], and asserts that the node returns as a replica without a full sync.
fn return_without_full_sync(nodes: &mut [Node], at: usize, counters: &Counters) {
    let before = full_syncs(&nodes[partner(at)].server);
    start_again(nodes, at, counters);
    assert!(!nodes[at].is_primary());
    assert_eq!([at, partner(at)].map(|at| full_syncs(&nodes[at].server)), [0, before], "node {at}");
}

/// Stops each node, replicas first, and starts the tested server in its place.
fn restart_all(nodes: &mut [Node], counters: &Counters) {
    let mut order: Vec<usize> = (0..nodes.len()).collect();
    order.sort_by_cached_key(|at| nodes[*at].is_primary());
    for at in order {
        nodes[at].server.terminate();
        nodes[at].program = Program::Cairn;
        return_without_full_sync(nodes, at, counters);
    }
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_rolling_restart_needs_no_full_sync() {
    with_cluster("cccccc", Load::Saturating, restart_all);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_killed_primary_loses_nothing_and_needs_no_full_sync() {
    with_cluster("cccccc", Load::Saturating, |nodes, counters| {
        // The nodes 3 to 5 are primaries when their turn comes.
        for at in 0..nodes.len() {
            counters.begin_burst(|| {
                wait_until_in_sync(&mut nodes[at].server.client(), &mut nodes[partner(at)].server.client());
                wait_until("the replica is current", || {
                    nodes[at].run("CLUSTER INFO").text().contains("cluster_my_current_replicas:1")
                });
            });
            nodes[at].server.kill();
            wait_within(SILENT_TIMEOUT, "the replica takes over", || nodes[partner(at)].is_primary());
            return_without_full_sync(nodes, at, counters);
        }
    });
}

/// Follows the steps in docs/cluster.md. Each old primary hands over to a new replica, and no node loses its position.
#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_cluster_of_the_old_release_is_upgraded_node_by_node() {
    with_cluster("oooooo", Load::Writes, restart_all);
}

/// An old replica follows a new primary, and takes over from it.
#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_replica_of_the_old_release_takes_over() {
    with_cluster("cccooo", Load::Writes, |nodes, counters| {
        nodes[0].server.terminate();
        return_without_full_sync(nodes, 0, counters);
    });
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn a_primary_from_before_its_promotion_hands_over_to_valkey() {
    let mut nodes = start_cluster("vccccc", SHARDS);
    nodes[3].server.terminate();
    let older = nodes[3].directory.copy();
    nodes[3].restart();
    wait_for_health(&nodes);
    check(&mut nodes[3].server.client(), "CLUSTER FAILOVER");
    wait_until("Cairn takes over", || nodes[3].is_primary() && !nodes[0].is_primary());
    wait_for_health(&nodes);
    nodes[3].server.client().wait_for("SET bar 1", &Reply::ok());
    wait_until("Valkey has the key", || nodes[0].run("DBSIZE") == Reply::Integer(1));
    // With this directive, Valkey refuses PING while its link is down.
    check(&mut nodes[0].server.client(), "CONFIG SET replica-serve-stale-data no");
    nodes[3].server.kill();
    nodes[3].directory = older;
    nodes[3].restart();
    wait_within(SILENT_TIMEOUT, "Valkey takes over", || nodes[0].is_primary());
    wait_for_health(&nodes);
    assert_eq!(nodes[0].run("GET bar"), Reply::bulk("1"));
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_replicas_follow_the_moves_of_redis8() {
    let nodes = start_cluster_with("88cc", 2, &["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"]);
    write_all_types(&mut nodes[0].server.client());
    // The digests of Redis 8 and Cairn differ for hash fields that expire.
    wait_until_in_sync(&mut nodes[0].server.client(), &mut nodes[2].server.client());
    let expected = read_all_types(&nodes[2], 0);
    for (source, target) in [(0, 1), (1, 0)] {
        wait_until("the move begins", || !nodes[target].run(&format!("CLUSTER MIGRATION IMPORT {RANGE}")).is_error());
        wait_until("the replica has all values", || read_all_types(&nodes[target + 2], 0) == expected);
        wait_until("the other replica has no keys", || stored_keys(&nodes[source + 2]).is_empty());
    }
    assert!(nodes[..2].iter().all(|node| node.server.client().info("stats", "sync_full") == "1"));
}
