//! Tests of a cluster with `replica-acks 1`: no failover loses an acknowledged write, and no read shows an old value.

use std::thread;
use std::time::{Duration, Instant};

use crate::support::{
    Counters, Load, Network, Node, Random, Reply, run_on_owner, seed_from_environment, start_cluster_in,
    start_cluster_with, wait_until,
};

/// With a short node timeout, a paused node is replaced sooner. Without the sync delay, new replicas sync at once.
const ARGUMENTS: [&str; 6] =
    ["--replica-acks", "1", "--cluster-node-timeout", "2000", "--repl-diskless-sync-delay", "0"];

fn has_in_sync_replicas(node: &Node, count: usize) -> bool {
    let reply = node.run("CLUSTER INFO");
    !reply.is_error() && reply.text().contains(&format!("cluster_my_in_sync_replicas:{count}\r\n"))
}

fn wait_for_reply(nodes: &[Node], line: &str, expected: &Reply) {
    let mut reply = None;
    wait_until(line, || {
        reply = run_on_owner(nodes, line);
        reply.is_some()
    });
    assert_eq!(reply.as_ref(), Some(expected), "{line}");
}

/// Starts a node again without its log, as after the loss of its last writes.
fn restart_without_data(node: &mut Node) {
    std::fs::remove_dir_all(node.directory.path("cairn-log")).expect("the log");
    node.restart();
}

#[test]
fn only_a_replica_with_all_acknowledged_writes_is_elected() {
    // The nodes 3 and 6 are the replicas of node 0.
    let mut nodes = start_cluster_with("ccccccc", 3, &ARGUMENTS);
    wait_until("both replicas are in sync", || has_in_sync_replicas(&nodes[0], 2));
    nodes[6].server.signal("STOP");
    nodes[0].server.client().wait_for("SET bar 1", &Reply::ok());
    assert!(has_in_sync_replicas(&nodes[0], 1));
    nodes[3].server.kill();
    nodes[0].server.kill();
    nodes[6].server.signal("CONT");
    wait_until("the replica gives up", || nodes[6].server.log().contains("it may lack acknowledged writes"));
    nodes[3].restart();
    restart_without_data(&mut nodes[0]);
    wait_for_reply(&nodes, "GET bar", &Reply::bulk("1"));
    assert!(nodes[3].is_primary());
}

/// Returns a shard of two nodes whose processes have ended. The directory of `restored` lacks the last write.
/// `meanwhile` runs between the copy of the directory and this write.
fn after_restore(restored: usize, meanwhile: impl FnOnce(&[Node])) -> Vec<Node> {
    let mut nodes = start_cluster_with("cc", 1, &ARGUMENTS);
    wait_for_reply(&nodes, "SET key 1", &Reply::ok());
    nodes[restored].server.kill();
    let older = nodes[restored].directory.copy();
    nodes[restored].restart();
    wait_for_reply(&nodes, "SET other 1", &Reply::ok());
    meanwhile(&nodes);
    wait_for_reply(&nodes, "SET key 2", &Reply::ok());
    nodes.iter_mut().for_each(|node| node.server.kill());
    nodes[restored].directory = older;
    nodes
}

#[test]
fn a_restored_primary_hands_over() {
    let mut nodes = after_restore(0, |_| ());
    nodes[0].restart();
    assert!(nodes[0].run("SYNC").error().starts_with("NOMASTERLINK"));
    nodes[1].restart();
    wait_for_reply(&nodes, "GET key", &Reply::bulk("2"));
    assert!(nodes[1].is_primary());
}

#[test]
fn a_primary_with_a_directory_from_its_time_as_a_replica_hands_over() {
    let mut nodes = after_restore(1, |nodes| {
        nodes[1].server.client().wait_for("CLUSTER FAILOVER", &Reply::ok());
        wait_until("the replica has taken over", || has_in_sync_replicas(&nodes[1], 1));
    });
    nodes.iter_mut().for_each(Node::restart);
    wait_for_reply(&nodes, "GET key", &Reply::bulk("2"));
    assert!(nodes[0].is_primary());
}

#[test]
fn a_shard_with_a_restored_replica_comes_back() {
    let mut nodes = after_restore(1, |_| ());
    nodes[1].restart();
    assert_eq!(nodes[1].server.client().info("replication", "takeover_obstacle"), "stored-position");
    nodes[0].restart();
    wait_for_reply(&nodes, "GET key", &Reply::bulk("2"));
    assert!(nodes[0].is_primary());
}

#[test]
fn a_primary_without_its_data_hands_over() {
    let mut nodes =
        start_cluster_with("cc", 1, &[&ARGUMENTS[..], &["--cluster-allow-reads-when-down", "yes"]].concat());
    wait_for_reply(&nodes, "SET key 1", &Reply::ok());
    nodes.iter_mut().for_each(|node| node.server.kill());
    restart_without_data(&mut nodes[0]);
    assert!(nodes[0].run("GET key").error().starts_with("CLUSTERDOWN"));
    assert!(nodes[0].run("SYNC").error().starts_with("NOMASTERLINK"));
    nodes[1].restart();
    wait_for_reply(&nodes, "GET key", &Reply::bulk("1"));
    assert!(nodes[1].is_primary());
}

#[test]
fn a_successor_without_writes_returns_without_a_full_sync() {
    let mut nodes = start_cluster_with("cccc", 3, &["--cluster-node-timeout", "2000"]);
    nodes[0].server.client().wait_for("SET bar 1", &Reply::ok());
    assert_eq!(nodes[0].run("WAIT 1 0").integer(), 1);
    nodes[0].server.kill();
    assert_eq!(nodes[3].run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    wait_until("the replica has taken over", || nodes[3].run("GET bar") == Reply::bulk("1"));
    nodes[3].server.kill();
    nodes[0].restart();
    wait_until("the old primary knows its successor", || !nodes[0].is_primary());
    assert_eq!(nodes[0].run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    nodes[0].server.client().wait_for("SET bar 2", &Reply::ok());
    nodes[3].restart();
    nodes[0].server.client().wait_for("WAIT 1 100", &Reply::Integer(1));
    assert_eq!(nodes[0].server.client().info("stats", "sync_full"), "0");
    assert_eq!(nodes[0].run("DEBUG DIGEST"), nodes[3].run("DEBUG DIGEST"));
}

/// The nodes of one shard. Node N belongs to the shard N % 3. The first shard has two replicas, the others one.
struct Shard {
    primary: usize,
    replicas: Vec<usize>,
}

impl Shard {
    /// Picks a shard, and waits until all its replicas are in sync.
    fn pick(nodes: &[Node], random: &mut Random) -> Shard {
        let members: Vec<usize> = (random.pick(&[0, 0, 1, 2])..nodes.len()).step_by(3).collect();
        let is_whole = |at: &usize| has_in_sync_replicas(&nodes[*at], members.len() - 1);
        let mut found = None;
        wait_until("the shard is whole", || {
            found = members.iter().copied().find(is_whole);
            found.is_some()
        });
        let primary = found.expect("a primary");
        Shard { primary, replicas: members.into_iter().filter(|at| *at != primary).collect() }
    }

    fn pick_victim(&self, random: &mut Random) -> usize {
        if random.chance(75) { self.primary } else { random.pick(&self.replicas) }
    }
}

fn pause(nodes: &[Node], random: &mut Random) -> String {
    let victim = Shard::pick(nodes, random).pick_victim(random);
    nodes[victim].server.signal("STOP");
    thread::sleep(Duration::from_millis(random.between(1000, 5000) as u64));
    nodes[victim].server.signal("CONT");
    format!("node {victim} was paused")
}

fn kill(nodes: &mut [Node], random: &mut Random) -> String {
    let shard = Shard::pick(nodes, random);
    let (victim, replica, kind) = (shard.pick_victim(random), random.pick(&shard.replicas), random.below(5));
    if kind == 0 && victim == shard.primary {
        // The replica misses the last writes. With two replicas, it leaves the set.
        nodes[replica].server.kill();
        thread::sleep(Duration::from_millis(random.between(0, 1000) as u64));
    }
    nodes[victim].server.kill();
    if kind == 0 && victim == shard.primary {
        nodes[replica].restart();
    }
    thread::sleep(Duration::from_millis(random.between(0, 1000) as u64));
    if kind == 1 {
        restart_without_data(&mut nodes[victim])
    } else {
        nodes[victim].restart()
    }
    format!("node {victim} was killed, in the way {kind}")
}

#[derive(Clone, Copy, Debug)]
enum Partition {
    /// The primary is cut off from all other nodes.
    Primary,
    /// The primary and one of its replicas are cut off together. So the primary still gets confirmations.
    PrimaryWithReplica,
    /// The primary gets the packets of all nodes, but they get none of its packets.
    MutePrimary,
    /// Only the primary and its replicas cannot reach each other.
    InsideShard,
    /// One replica is cut off from all other nodes.
    Replica,
}

/// Cuts the network until the nodes have noticed it, and for a random time after this. Clients reach both sides.
fn partition(network: &Network, kind: Partition, nodes: &[Node], random: &mut Random, counters: &Counters) -> String {
    let Shard { primary, replicas } = Shard::pick(nodes, random);
    let side = match kind {
        Partition::Primary | Partition::MutePrimary | Partition::InsideShard => vec![primary],
        Partition::PrimaryWithReplica => vec![primary, random.pick(&replicas)],
        Partition::Replica => vec![random.pick(&replicas)],
    };
    let others = match kind {
        Partition::InsideShard => replicas.clone(),
        _ => (0..nodes.len()).filter(|at| !side.contains(at)).collect(),
    };
    let mut cuts = vec![network.cut(&side, &others)];
    if !matches!(kind, Partition::MutePrimary) {
        cuts.push(network.cut(&others, &side));
    }
    // The normal clients are stuck on the old primary. So send extra requests to each node of the shard.
    let probe = || replicas.iter().chain([&primary]).for_each(|at| counters.probe(nodes[*at].server.port()));
    let id = nodes[side[0]].id();
    wait_until("the other side notices the partition", || {
        probe();
        let view = nodes[others[0]].run("CLUSTER NODES");
        !view.is_error() && view.text().lines().any(|line| line.starts_with(&id) && line.contains("fail"))
    });
    let end = Instant::now() + Duration::from_millis(random.between(0, 5000) as u64);
    while Instant::now() < end {
        probe();
        thread::sleep(Duration::from_millis(20));
    }
    format!("the nodes {side:?} were cut off from {others:?}, in the way {kind:?}")
}

/// Causes 10 faults with `fault`, which gets their number, and 50 kills between them. CAIRN_RESTART_ROUNDS sets another
/// number of kills.
fn cause_faults(mut nodes: Vec<Node>, fault: impl Fn(usize, &[Node], &mut Random, &Counters) -> String) {
    const FAULTS: usize = 10;
    let kills = std::env::var("CAIRN_RESTART_ROUNDS").map_or(50, |rounds| rounds.parse().unwrap());
    let seed = seed_from_environment("CAIRN_TEST_SEED");
    println!("CAIRN_TEST_SEED={seed}");
    let mut random = Random::new(seed);
    Counters::run(Load::WritesAndReads, |counters| {
        counters.wait_for_cluster(&nodes);
        for number in 0..FAULTS {
            for _ in kills * number / FAULTS..kills * (number + 1) / FAULTS {
                println!("{}", kill(&mut nodes, &mut random));
                counters.wait_for_cluster(&nodes);
            }
            println!("{number}: {}", fault(number, &nodes, &mut random, counters));
            counters.wait_for_cluster(&nodes);
        }
    });
}

#[test]
#[ignore = "takes minutes; `make cluster-acks` runs it"]
fn kills_and_pauses_under_load_lose_nothing() {
    cause_faults(start_cluster_with("ccccccc", 3, &ARGUMENTS), |_, nodes, random, _| pause(nodes, random));
}

#[test]
#[ignore = "takes minutes; `make cluster-acks` runs it"]
fn kills_and_partitions_under_load_lose_nothing() {
    use Partition::{InsideShard, MutePrimary, Primary, PrimaryWithReplica, Replica};
    const KINDS: [Partition; 5] = [Primary, PrimaryWithReplica, MutePrimary, InsideShard, Replica];
    Network::run(|network| {
        // `Shard` needs each node to stay in its shard.
        let arguments = [&ARGUMENTS[..], &["--cluster-allow-replica-migration", "no"]].concat();
        cause_faults(start_cluster_in(network, "ccccccc", 3, &arguments), |number, nodes, random, counters| {
            partition(network, KINDS[number % KINDS.len()], nodes, random, counters)
        });
    });
}
