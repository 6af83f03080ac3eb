//! Large clusters: the traffic and the CPU time that a node needs, and failovers.

use super::random_failures::break_and_heal;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::cluster::NodeId;
use crate::config::Config;
use crate::simulation::cluster::bus::ENCODING_MACHINES;
use crate::simulation::cluster::world::{MachineId, PORT, World, config};

const NODE_TIMEOUT_MS: u64 = 15_000;
const NODE_COUNT: usize = 60;
/// Random faults take too long to simulate with more nodes.
const RANDOM_FAULTS_NODES_MAX: usize = 100;
/// A node with a log needs two threads and about 8 MB. So only this many shards, and the last shard, have logs.
const SHARDS_WITH_LOGS: usize = 50;

/// What one primary needs in a second.
struct Load {
    sent_kb: f64,
    sent_messages: f64,
    /// CPU time of the server and of the simulation. Average of all nodes.
    cpu_ms: f64,
}

/// Returns the CPU time of this thread.
fn cpu_ms() -> f64 {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").expect("the CPU time of this thread");
    times.split_whitespace().next().expect("the first field").parse::<f64>().expect("a number") / 1e6
}

/// Returns the number of nodes that CAIRN_SIM_NODES sets.
pub fn node_count(default: usize) -> usize {
    std::env::var("CAIRN_SIM_NODES").map_or(default, |text| text.parse().expect("a number"))
}

/// Starts a cluster from prepared files. The first half of the machines are primaries, each with one replica.
pub fn start_cluster(node_count: usize, looks_like_redis: bool, config: &Config) -> World {
    let mut world = World::without_processes(1, node_count, config);
    let ids: Vec<NodeId> = (0..node_count).map(|_| NodeId::random(&mut world.rng)).collect();
    world.network.looks_like_redis = looks_like_redis;
    let primaries = node_count / 2;
    let describe = |id: MachineId| {
        let (first, end) = (id * SLOT_COUNT / primaries, (id + 1) * SLOT_COUNT / primaries);
        let role = match id < primaries {
            true => format!("master - 0 0 {} connected {first}-{}", id + 1, end - 1),
            false => format!("slave {} 0 0 {} connected", ids[id % primaries], id % primaries + 1),
        };
        (format!("{} {}:{PORT}@{}", ids[id], world.machines[id].ip, PORT + 10_000), role)
    };
    let nodes: Vec<(String, String)> = (0..node_count).map(describe).collect();
    for id in 0..node_count {
        let lines = nodes
            .iter()
            .enumerate()
            .map(|(other, (name, role))| format!("{name} {}{role}\n", if other == id { "myself," } else { "" }));
        world.install_config(id, lines.collect());
        world.machines[id].config.appendonly &= id % primaries < SHARDS_WITH_LOGS || id % primaries == primaries - 1;
    }
    (0..node_count).for_each(|id| world.start(id));
    world.run(world.node_timeout_ms() + 1000);
    world.agreed_owners().unwrap();
    world
}

fn measure(world: &mut World) -> Load {
    (world.network.sent_bytes, world.network.sent_messages) = (0, 0);
    let (cpu_before, seconds) = (cpu_ms(), NODE_TIMEOUT_MS as f64 / 1000.0);
    world.run(NODE_TIMEOUT_MS);
    let of_one_node = |sent: u64| sent as f64 / ENCODING_MACHINES as f64 / seconds;
    Load {
        sent_kb: of_one_node(world.network.sent_bytes) / 1000.0,
        sent_messages: of_one_node(world.network.sent_messages),
        cpu_ms: (cpu_ms() - cpu_before) / world.machines.len() as f64 / seconds,
    }
}

#[test]
fn cairn_nodes_send_each_other_a_quarter_of_what_redis_nodes_get() {
    let [cairn, redis] = [false, true]
        .map(|looks_like_redis| measure(&mut start_cluster(NODE_COUNT, looks_like_redis, &config(NODE_TIMEOUT_MS))));
    assert!(cairn.sent_kb < redis.sent_kb / 4.0, "{} and {} KB", cairn.sent_kb, redis.sent_kb);
}

/// CAIRN_SIM_NODES sets the number of nodes. 1,000 nodes need about 10 GB of memory, and 10,000 open files.
#[test]
#[ignore = "slow: make sim runs it"]
fn a_large_cluster_replaces_a_killed_and_an_isolated_primary() {
    let node_count = node_count(NODE_COUNT);
    let mut world = start_cluster(node_count, false, &config(NODE_TIMEOUT_MS));
    let Load { sent_kb, sent_messages, cpu_ms } = measure(&mut world);
    println!(
        "{node_count} nodes, each second: {sent_messages:.0} messages, {sent_kb:.1} KB, {cpu_ms:.2} ms of CPU time"
    );
    let (first_slot, last_slot) = (SlotId::all().next().unwrap(), SlotId::all().last().unwrap());
    world.kill(0);
    let killed_ms = world.run_until(1000, |world| world.writer(first_slot).is_some());
    let isolated = world.writer(last_slot).expect("a primary");
    world.network.cut.extend((0..node_count).flat_map(|other| [(isolated, other), (other, isolated)]));
    let isolated_ms =
        world.run_until(2 * NODE_TIMEOUT_MS, |world| world.writer(last_slot).is_some_and(|id| id != isolated));
    println!("{node_count} nodes: failovers in {killed_ms} ms (killed) and {isolated_ms} ms (isolated)");
    world.repair_network();
    world.start(0);
    world.run_until(NODE_TIMEOUT_MS, |world| world.agreed_owners().is_ok());
    if node_count <= RANDOM_FAULTS_NODES_MAX {
        break_and_heal(&mut world);
    }
}
