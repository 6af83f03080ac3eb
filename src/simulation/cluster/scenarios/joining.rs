//! Tests of nodes that meet, and of the first moments of a new cluster.

use super::{cases, is_replica};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::simulation::cluster::world::{MachineId, PORT, World, config};

const TIMEOUT_MS: u64 = 2000;

fn meet(world: &mut World, id: MachineId, other: MachineId) {
    let ip = world.machines[other].ip.clone();
    assert!(world.administer(id, |state| state.meet(&ip, PORT, PORT + 10_000)));
}

fn knows(world: &World, id: MachineId, other: MachineId) -> bool {
    world.state(id).find(&world.id_of(other)).is_some()
}

#[test]
fn a_fault_during_a_meet_leaves_no_node_with_a_one_sided_member() {
    let (mut joined, seeds) = (0, cases(24, 0..100));
    for seed in seeds.iter().copied() {
        let mut world = World::new(seed, 2, &config(TIMEOUT_MS));
        world.network.latencies_ms.extend([((0, 1), 20), ((1, 0), 20)]);
        world.network.looks_like_redis = seed % 3 == 0;
        meet(&mut world, 0, 1);
        let start_ms = world.rng.below(400);
        world.run(start_ms);
        // The messages of one direction are lost with their connections.
        world.network.cut.insert(if seed % 2 == 0 { (0, 1) } else { (1, 0) });
        let is_short = seed % 4 < 2;
        world.run(if is_short { 100 } else { 2 * TIMEOUT_MS });
        world.network.cut.clear();
        world.break_connections(1);
        world.run(70_000);
        assert_eq!(knows(&world, 0, 1), knows(&world, 1, 0), "seed {seed}");
        assert!(knows(&world, 0, 1) || !is_short, "seed {seed}");
        joined += usize::from(knows(&world, 0, 1) && !is_short);
    }
    assert!(joined >= seeds.len() / 9, "{joined}");
}

#[test]
fn a_node_that_was_reset_is_not_met_again() {
    for (seed, reset) in cases(4, (0..20).zip([0, 1].into_iter().cycle())) {
        let mut world = World::new(seed, 2, &config(TIMEOUT_MS));
        meet(&mut world, 0, 1);
        world.run(500);
        assert!(knows(&world, 0, 1) && knows(&world, 1, 0));
        world.administer(reset, |state| state.reset(false));
        world.run(10 * TIMEOUT_MS);
        assert_eq!(world.state(reset).nodes().count(), 1, "seed {seed}");
    }
}

/// Test suites of clients set up their clusters in this way.
#[test]
fn a_new_cluster_stays_ok_and_accepts_writes() {
    for seed in cases(4, 0..20) {
        let has_replica = seed % 2 == 1;
        let mut world = World::new(seed, 2 + usize::from(has_replica), &config(200));
        let all = world.ids();
        for round in 0..3 {
            for id in all.clone() {
                world.machines[id].may_lose_data = true;
                if !is_replica(&world, id) {
                    world.call(id, "FLUSHALL").unwrap();
                }
                world.call(id, "CLUSTER RESET HARD").unwrap();
            }
            all.clone().skip(1).for_each(|id| meet(&mut world, 0, id));
            world.run_until(5000, |world| all.clone().all(|id| all.clone().all(|other| knows(world, id, other))));
            if has_replica {
                let primary = world.id_of(0);
                world.administer(2, |state| state.replicate(&primary, false)).expect("an empty node");
            }
            let pause_ms = world.rng.below(2000);
            world.run(pause_ms);
            for id in 0..2 {
                let slots = SlotId::all().skip(id * SLOT_COUNT / 2).take(SLOT_COUNT / 2).collect();
                world.administer(id, |state| state.add_slots(&slots));
            }
            let serves = |world: &World| (0..2).all(|id| world.state(id).serves_clients(world.clock_ms(id)));
            world.run_until(10_000, serves);
            for elapsed_ms in (0..1500).step_by(5) {
                assert!(serves(&world), "seed {seed}, round {round}, after {elapsed_ms} ms");
                assert!(elapsed_ms < 150 || (0..2).all(|id| world.accepts_writes(id)), "seed {seed}, round {round}");
                world.run(5);
            }
        }
    }
}

#[test]
fn a_node_without_answers_does_not_report_ok_for_long() {
    let mut world = World::new(1, 3, &config(15_000));
    world.create_cluster(3, 0);
    world.kill(0);
    (world.machines[1].is_paused, world.machines[2].is_paused) = (true, true);
    world.start(0);
    world.run(4000);
    assert!(!world.accepts_writes(0) && !world.state(0).serves_clients(world.clock_ms(0)));
    [1, 2].into_iter().for_each(|id| world.resume(id));
    world.run(200);
    assert!(world.accepts_writes(0) && world.state(0).serves_clients(world.clock_ms(0)));
}

/// Gossip can update `pong_received_ms` in each second. The node must still get direct pings.
#[test]
fn gossip_does_not_replace_all_pings_to_a_node() {
    const NODE_TIMEOUT_MS: u64 = 15_000;
    let mut world = World::new(1, 3, &config(NODE_TIMEOUT_MS));
    world.create_cluster(3, 0);
    let key = world.state(0).find(&world.id_of(1)).expect("a known node");
    for _ in 0..10 {
        let began_ms = world.clock_ms(0);
        for _ in 0..NODE_TIMEOUT_MS / 10 {
            world.administer(0, |state| state.learn_of_pong(key));
            world.run(10);
        }
        assert!(world.state(0).node(key).answered_ping_ms >= began_ms);
    }
}
