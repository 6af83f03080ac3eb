//! Clusters with one or two shards, whose voters are a list of nodes.

use super::random_failures::log_fault;
use super::replica_acks::{
    assert_all_served, assert_first_key_refused, cluster_with, cut, heal, may_lose_writes, random_fault,
    run_until_next_fault, start_all,
};
use super::{cases, first_slot, successor};
use crate::cluster::admin::FailoverMode;
use crate::config::Config;
use crate::seeds::run_seeds;
use crate::simulation::cluster::checks::sample_slots;
use crate::simulation::cluster::world::{MachineId, World, config};

const SEEDS: u64 = 4;
const ROUNDS: usize = 5;
const HEALING_MS: u64 = 60_000;
/// After this time, a voter that does not work is replaced.
const ABSENT_MS: u64 = 31_000;

fn group(seed: u64, timeout_ms: u64) -> World {
    let mut world = World::new(seed, 3, &config(timeout_ms));
    world.create_cluster(1, 2);
    world.run(3000);
    world
}

fn failover_ms(world: &mut World) -> u64 {
    world.run_until(60_000, |world| successor(world).is_some())
}

/// Returns true if all voters run.
fn has_working_voters(world: &World) -> bool {
    let is_running = |voter| world.ids().any(|id| world.runs(id) && world.id_of(id) == voter);
    world.agreed_voters().is_some_and(|voters| voters.into_iter().all(is_running))
}

#[test]
fn a_group_replaces_its_primary_in_time() {
    type Fault = fn(&mut World);
    let faults: [(Fault, u64); 4] = [
        (|world| world.kill(0), 600),
        (|world| world.terminate(0), 600),
        (|world| world.machines[0].is_paused = true, 4500),
        (|world| cut(world, 0, [1, 2]), 4500),
    ];
    for (seed, (fault, limit_ms)) in cases(8, (0..40).zip(faults.into_iter().cycle())) {
        let mut world = group(seed, 3000);
        let voters = world.agreed_voters();
        fault(&mut world);
        let took_ms = failover_ms(&mut world);
        assert!(took_ms <= limit_ms, "seed {seed}: {took_ms} ms");
        heal(&mut world);
        world.run_until(20_000, |world| world.agreed_owners().is_ok() && world.agreed_voters() == voters);
    }
}

#[test]
fn one_node_of_three_needs_an_operator() {
    for (survivor, lost) in [(0, [1, 2]), (1, [2, 0])] {
        let mut world = group(1, 2000);
        lost.into_iter().for_each(|id| world.kill(id));
        world.run(2000);
        assert_first_key_refused(&mut world, ABSENT_MS);
        world.machines[survivor].may_lose_data = true;
        world.administer(survivor, |state| state.fail_over(FailoverMode::Takeover)).unwrap();
        world.run_until(5000, |world| world.accepts_writes(survivor));
        start_all(&mut world);
        world.run_until(20_000, |world| world.agreed_voters().is_some_and(|voters| voters.len() == 3));
        assert_eq!(world.writer(first_slot()), Some(survivor));
    }
}

#[test]
fn a_witness_votes() {
    let mut world = World::without_processes(1, 3, &config(2000));
    world.machines[2].config.cluster_witness = true;
    start_all(&mut world);
    world.create_cluster(1, 1);
    world.run_until(10_000, |world| world.agreed_voters().is_some_and(|voters| voters.len() == 3));
    world.run(3000);
    world.kill(0);
    assert!(failover_ms(&mut world) < 600);
}

#[test]
fn a_spare_node_replaces_an_absent_voter() {
    let mut world = cluster_with(1, 1, 3, &Config { replica_acks: 1, ..config(2000) });
    let voters = world.agreed_voters().unwrap();
    let absent = (1..4).find(|id| voters.contains(&world.id_of(*id))).unwrap();
    world.kill(absent);
    world.run_until(ABSENT_MS + 2000, has_working_voters);
    world.run(3000);
    world.kill(0);
    assert_all_served(&mut world, 5000);
}

#[test]
fn the_primaries_vote_from_three_shards_on() {
    let mut world = World::new(1, 5, &config(2000));
    world.create_cluster(1, 2);
    let move_slot = |world: &mut World, at: usize, target: MachineId| {
        let slot = sample_slots().nth(at).unwrap();
        world.begin_move(slot, target);
        world.run_until(10_000, |world| world.writer(slot) == Some(target) && world.agreed_owners().is_ok());
    };
    (3..5).for_each(|id| move_slot(&mut world, id, id));
    world.run_until(5000, |world| world.agreed_voters() == Some(Vec::new()));
    move_slot(&mut world, 4, 0);
    world.run_until(5000, |world| world.agreed_voters().is_some_and(|voters| !voters.is_empty()));
}

/// Replaces a node by an empty one. The operator adds it and removes the old id during the next faults.
fn replace_node(world: &mut World, shards: usize) -> bool {
    let id = world.rng.below(world.machines.len() as u64) as MachineId;
    let is_possible = has_working_voters(world) && world.runs(id) && may_lose_writes(world, id, shards);
    if is_possible && shards == 1 {
        world.lose_disk(id);
        world.machines[id].has_lost_writes = true;
        world.start(id);
        log_fault(world, &format!("{id} is a new node"));
    }
    is_possible && shards == 1
}

fn run_seed(seed: u64) {
    let (shards, replicas) = [(1, 3), (1, 2), (1, 4), (2, 1), (1, 5), (2, 2)][seed as usize % 6];
    let config = Config { replica_acks: 1, cluster_allow_replica_migration: false, ..config(2000) };
    let mut world = cluster_with(seed, shards, replicas, &config);
    world.network.duplicates = seed.is_multiple_of(5);
    for _ in 0..ROUNDS {
        world.ids().for_each(|id| world.copy_directory(id));
        let is_replaced = world.rng.below(3) > 0 && replace_node(&mut world, shards);
        if !is_replaced {
            // The next faults come just before a spare node replaces this voter, or during this change.
            let (id, pause_ms) = (world.rng.below(world.machines.len() as u64) as MachineId, world.rng.below(2000));
            world.machines[id].is_paused = true;
            log_fault(&world, &format!("{id} is absent"));
            world.run(ABSENT_MS + pause_ms);
        }
        for _ in 0..=world.rng.below(8) {
            if is_replaced && world.ids().all(|id| world.runs(id)) {
                world.repair_cluster(false);
                let pause_ms = world.rng.below(300);
                world.run(pause_ms);
            }
            let fault = random_fault(&mut world, shards);
            log_fault(&world, &fault);
            run_until_next_fault(&mut world);
        }
        heal(&mut world);
        let (end_ms, count) = (world.now_ms + HEALING_MS, world.machines.len());
        let is_whole = |world: &World| {
            let in_sync = world.ids().filter_map(|id| world.read(id, |state| state.in_sync_replica_count())?);
            in_sync.eq(vec![replicas; shards])
                && has_working_voters(world)
                && world.ids().all(|id| world.read(id, |state| state.nodes().count()) == Some(count))
        };
        while !is_whole(&world) {
            assert!(world.now_ms < end_ms, "the cluster does not heal:\n{}", world.state(0).config_text());
            world.repair_cluster(false);
            world.run(1000);
        }
        assert_all_served(&mut world, HEALING_MS);
    }
}

#[test]
fn keys_are_linearizable_while_the_voters_change() {
    run_seeds("voters", SEEDS, |seed, _| run_seed(seed));
}
