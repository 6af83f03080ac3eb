//! Tests that a new primary gets a higher epoch than the primary that it replaces. Machine 0 is the first primary.

use super::replica_acks::{cluster_with, cut, heal};
use super::{cases, first_slot, is_replica, successor};
use crate::base::slot_set::SlotSet;
use crate::config::Config;
use crate::simulation::cluster::world::{MachineId, World, config};

fn group(seed: u64, replica_acks: u32) -> World {
    let mut world = cluster_with(seed, 1, 2, &Config { replica_acks, ..config(2000) });
    world.run(3000);
    world
}

/// Cuts off the primary just before it takes the next epoch. So no other node learns of this epoch.
fn hide_new_epoch(world: &mut World) {
    let epoch = world.state(0).current_epoch() + 1;
    world.ids().for_each(|id| world.administer(id, |state| state.learn_epoch(epoch)));
    cut(world, 0, [1, 2]);
    assert!(world.administer(0, |state| state.raise_epoch()));
}

fn wait_for_successor(world: &mut World) -> MachineId {
    world.run_until(20_000, |world| successor(world).is_some());
    successor(world).unwrap()
}

/// Creates a group with `replica-acks`, and cuts off its primary. Returns the group and the new primary.
fn group_after_partition(seed: u64) -> (World, MachineId) {
    let mut world = group(seed, 1);
    cut(&mut world, 0, [1, 2]);
    let successor = wait_for_successor(&mut world);
    (world, successor)
}

fn assert_old_primary_follows(world: &mut World, successor: MachineId) {
    heal(world);
    world.run_until(20_000, |world| is_replica(world, 0) && world.agreed_owners().is_ok());
    world.run(3000);
    assert_eq!(world.writer(first_slot()), Some(successor));
}

#[test]
fn a_late_heartbeat_of_the_old_primary_is_no_collision() {
    for seed in cases(6, 0..40) {
        let (mut world, successor) = group_after_partition(seed);
        let epoch = world.state(successor).my_epoch();
        assert_old_primary_follows(&mut world, successor);
        assert_eq!(world.state(successor).my_epoch(), epoch, "seed {seed}");
    }
}

#[test]
fn the_winner_of_an_election_outranks_an_epoch_that_it_has_not_seen() {
    for (seed, replica_acks) in cases(6, (0..40).zip([0, 1].into_iter().cycle())) {
        let mut world = group(seed, replica_acks);
        hide_new_epoch(&mut world);
        let successor = wait_for_successor(&mut world);
        assert_old_primary_follows(&mut world, successor);
    }
}

#[test]
fn the_confirmed_primary_ends_a_collision_in_its_shard() {
    for seed in cases(6, 0..40) {
        let (mut world, successor) = group_after_partition(seed);
        let epoch = world.state(successor).my_epoch();
        world.administer(0, |state| {
            state.learn_epoch(epoch - 1);
            state.seize_slots(&SlotSet::default());
        });
        assert_eq!(world.state(0).my_epoch(), epoch);
        assert_old_primary_follows(&mut world, successor);
        world.clients.assert_linearizable();
    }
}
