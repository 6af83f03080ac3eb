//! Clusters with random failures.

use super::small_cluster;
use crate::cluster::ClusterState;
use crate::cluster::admin::FailoverMode;
use crate::config::Config;
use crate::seeds::run_seeds;
use crate::simulation::cluster::checks::sample_slots;
use crate::simulation::cluster::world::{MachineId, World, config};

const SEEDS: u64 = 15;
const FAULTS: usize = 12;
/// After the last failure, all nodes must agree within this time.
const HEALING_MS: u64 = 120_000;
/// The operator repairs the cluster at this interval.
const REPAIR_MS: u64 = 5000;
/// After this time, the operator replaces failed primaries by force.
const FORCE_MS: u64 = 60_000;
const LATENCY_MS_MAX: u64 = 400;
const SOON_MS_MAX: u64 = 8000;
const LAG_MS_MAX: u64 = 4000;
/// About half of the restarts are too quick for a failover.
const RESTART_MS_MAX: u64 = 600;
/// Time that is long enough for a process to stop after SIGTERM.
const STOP_MS: u64 = 14_000;
/// Number of nodes that can lose their disk. If more do, no majority may be left.
const LOST_NODES_MAX: usize = 1;

/// Causes one fault, or ends faults. Returns what has happened, for the log.
fn random_fault(world: &mut World) -> String {
    let count = world.machines.len();
    let id = world.rng.below(count as u64) as MachineId;
    let is_running = world.runs(id);
    match world.rng.below(20) {
        0 | 1 if is_running => world.kill(id),
        2 if is_running => world.cut_power(id),
        3 if is_running && world.lost_nodes.len() < LOST_NODES_MAX => {
            world.lose_disk(id);
            world.start(id);
            return format!("{id} has lost its disk");
        }
        0..=3 if !is_running => world.start(id),
        4 => world.machines[id].is_paused = true,
        5 => (0..count).for_each(|id| world.resume(id)),
        6 => cut_network(world, id),
        7 | 8 => {
            world.repair_network();
            return "the network works".into();
        }
        9 => {
            for _ in 0..count {
                let link = (world.rng.below(count as u64) as MachineId, world.rng.below(count as u64) as MachineId);
                let latency_ms = 1 + world.rng.below(LATENCY_MS_MAX);
                world.network.latencies_ms.insert(link, latency_ms);
            }
            return "links are slow".into();
        }
        10 => {
            world.break_connections(4);
            return "connections break".into();
        }
        11 if is_running && !world.machines[id].is_paused => {
            let result = world.administer(id, |state| state.fail_over(FailoverMode::Default));
            return format!("manual failover of {id}: {result:?}");
        }
        12 if is_running => {
            world.terminate(id);
            return format!("{id} gets SIGTERM");
        }
        13 | 14 if is_running => {
            world.kill(id);
            let down_ms = 1 + world.rng.below(RESTART_MS_MAX);
            world.run(down_ms);
            world.start(id);
            log_fault(world, &format!("{id} was killed, and has started again after {down_ms} ms"));
            return replace_soon(world, id);
        }
        15 => {
            let (lag_ms, kind) = (world.rng.below(LAG_MS_MAX), world.rng.below(4));
            let (is_dropped, is_full) = (kind < 2, kind == 2);
            for other in (id % 2..count).step_by(2) {
                let machine = &mut world.machines[other];
                (machine.lag_ms, machine.drops_replication, machine.has_full_socket) = (lag_ms, is_dropped, false);
                if is_full {
                    world.fill_socket(other);
                }
            }
            log_fault(world, &format!("replicas lag by {lag_ms} ms, packets dropped: {is_dropped}, full: {is_full}"));
            return replace_soon(world, id);
        }
        18 if world.stop_following(id) => {
            log_fault(world, &format!("{id} stops following"));
            return replace_soon(world, id);
        }
        // Without `replica-acks`, a node that was a primary in its snapshot does not learn of later moves.
        19 if world.restorable_state(id).is_some_and(|stored| is_replica_of_same_shard(world, id, &stored)) => {
            world.restore_directory(id);
            world.start(id);
            log_fault(world, &format!("{id} has returned with an older directory"));
            return replace_soon(world, id);
        }
        _ => {
            for _ in 0..4 {
                let slot = sample_slots().nth(world.rng.below(256) as usize).expect("a slot");
                world.begin_move(slot, id);
            }
            return format!("slots move to {id}");
        }
    }
    format!("{id} is changed")
}

/// Returns true if machine `id` was a replica in `stored`, in the same shard as now.
fn is_replica_of_same_shard(world: &World, id: MachineId, stored: &ClusterState) -> bool {
    let is_same = |state: &ClusterState| state.myself().shard_id == stored.myself().shard_id;
    stored.myself().is_replica() && world.read(id, is_same) == Some(true)
}

/// Waits some seconds, and then stops, kills or replaces the primary of the shard of machine `id`.
fn replace_soon(world: &mut World, id: MachineId) -> String {
    let pause_ms = world.rng.below(SOON_MS_MAX);
    world.run(pause_ms);
    let primary = world.machines[id].primary.unwrap_or(id);
    let is_replica = |id: &MachineId| world.responds(*id) && world.machines[*id].primary == Some(primary);
    match (world.ids().find(is_replica), world.rng.below(3)) {
        _ if !world.runs(primary) => format!("{primary} is down"),
        (Some(replica), 0) => {
            let result = world.administer(replica, |state| state.fail_over(FailoverMode::Default));
            format!("manual failover of {replica}: {result:?}")
        }
        (_, 1) => {
            world.terminate(primary);
            format!("{primary} gets SIGTERM")
        }
        _ => {
            world.kill(primary);
            format!("{primary} is killed")
        }
    }
}

/// Cuts off some machines, in one direction or in both.
pub fn cut_network(world: &mut World, first: MachineId) {
    let count = world.machines.len();
    let both = world.rng.below(2) == 0;
    let size = 1 + world.rng.below(count as u64 - 1) as usize;
    for inside in 0..size {
        for outside in size..count {
            let (inside, outside) = ((inside + first) % count, (outside + first) % count);
            world.network.cut.insert((inside, outside));
            if both {
                world.network.cut.insert((outside, inside));
            }
        }
    }
}

pub fn log_fault(world: &World, fault: &str) {
    let state = |id: MachineId| match world.runs(id) {
        false => '-',
        _ if world.machines[id].is_paused => 'p',
        _ if world.accepts_writes(id) => 'w',
        _ => '+',
    };
    let states: String = world.ids().map(state).collect();
    tracing::info!("FAULT at {}: {fault}. {states}, cut {}", world.now_ms % 100_000_000, world.network.cut.len());
}

fn run_seed(seed: u64) {
    let (primaries, replicas) = [(3, 1), (3, 2), (5, 1), (3, 0), (4, 1), (1, 2), (2, 2)][seed as usize % 7];
    let timeout_ms = if seed.is_multiple_of(2) { 15_000 } else { 2000 };
    let mut world = World::new(seed, primaries * (replicas + 1), &config(timeout_ms));
    world.create_cluster(primaries, replicas);
    world.network.duplicates = seed.is_multiple_of(3);
    break_and_heal(&mut world);
}

/// Causes random faults and ends them. Then all nodes must agree again.
pub fn break_and_heal(world: &mut World) {
    let timeout_ms = world.node_timeout_ms();
    world.ids().for_each(|id| world.copy_directory(id));
    for _ in 0..FAULTS {
        let fault = random_fault(world);
        log_fault(world, &fault);
        let pause_ms = world.rng.below(timeout_ms * 2);
        world.run(pause_ms);
    }
    world.repair_network();
    world.network.latencies_ms.clear();
    world.ids().for_each(|id| world.resume(id));
    world.run_until(STOP_MS, |world| world.ids().all(|id| !world.is_stopping(id)));
    for id in world.ids() {
        if !world.runs(id) {
            world.start(id);
        }
    }
    log_fault(world, "all faults have ended");
    let healed_ms = world.now_ms;
    while let Err(reason) = world.agreed_owners() {
        let duration_ms = world.now_ms - healed_ms;
        if duration_ms >= HEALING_MS {
            world.running().for_each(|(id, state)| tracing::info!("machine {id}:\n{}", state.config_text()));
        }
        assert!(duration_ms < HEALING_MS, "no agreement after {duration_ms} ms: {reason}");
        world.run(REPAIR_MS);
        world.repair_cluster(duration_ms > FORCE_MS);
    }
}

#[test]
fn random_failures() {
    run_seeds("random_failures", SEEDS, |seed, _| run_seed(seed));
}

#[test]
fn a_seed_repeats_its_run() {
    let run = || {
        let mut world = small_cluster(5, &Config { replica_acks: 1, ..config(2000) });
        world.start_clients();
        world.run(1000);
        world.kill(0);
        world.run(500);
        world.start(0);
        world.break_connections(3);
        world.run(4000);
        let state_of = |id| (world.state(id).nodes_text(false), world.offset(id), world.content(id));
        (world.ids().map(state_of).collect::<Vec<_>>(), world.rng.next_u64())
    };
    assert_eq!(run(), run());
}
