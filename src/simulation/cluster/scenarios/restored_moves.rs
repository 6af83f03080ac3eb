//! Tests with a node that returns with a directory from an earlier step of a move. The key 0 moves from the shard of
//! machine 0 to that of machine 1. The machines 3 and 4 are their replicas.

use super::atomic_moves::{HEALING_MS, STEPS, assert_settled, begin, cluster, config_of, run_steps, slots};
use super::random_failures::log_fault;
use super::stray_keys::set_slot;
use super::{cases, first_slot};
use crate::cluster::ClusterState;
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::seeds::run_seeds;
use crate::simulation::cluster::world::{MachineId, World};

const VICTIMS: [MachineId; 4] = [0, 1, 3, 4];

/// The stages of a move key by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Closed,
    Importing,
    Migrating,
    Finished,
}

const STAGES: [Stage; 4] = [Stage::Closed, Stage::Importing, Stage::Migrating, Stage::Finished];

fn enter(world: &mut World, stage: Stage) {
    let (source, target) = (world.id_of(0), world.id_of(1));
    match stage {
        Stage::Closed => {}
        Stage::Importing => set_slot(world, 1, SlotChange::ImportingFrom(source)).unwrap(),
        Stage::Migrating => set_slot(world, 0, SlotChange::MigratingTo(target)).unwrap(),
        Stage::Finished => {
            world.call(0, &world.migrate_line(first_slot(), 0, 1)).unwrap();
            [1, 0].into_iter().for_each(|id| set_slot(world, id, SlotChange::OwnedBy(target)).unwrap());
        }
    }
    world.run(2000);
}

/// Returns a cluster in the stage `last`, after `victim` has returned with its directory of the stage `copied`.
fn restored_cluster(replica_acks: u64, victim: MachineId, copied: Stage, last: Stage, down_ms: u64) -> World {
    let mut world = cluster(victim as u64, 1, 0, &config_of(replica_acks));
    for stage in STAGES.into_iter().filter(|stage| *stage <= last) {
        enter(&mut world, stage);
        if stage == copied {
            world.copy_directory(victim);
            world.run(2000);
        }
    }
    world.restore_directory(victim);
    world.run(down_ms);
    world.start(victim);
    world.run(HEALING_MS / 4);
    world
}

/// Returns the machine that serves the shard of machine `shard`.
fn primary_of(world: &World, shard: MachineId) -> (MachineId, ClusterState) {
    world.running().find(|(id, _)| id % 3 == shard && world.accepts_writes(*id)).expect("a primary")
}

#[test]
fn with_replica_acks_a_restore_neither_opens_nor_closes_a_slot() {
    let stages =
        || STAGES.into_iter().flat_map(|one| STAGES.map(|other| (one, other))).filter(|(one, other)| one < other);
    let victims = VICTIMS.into_iter().flat_map(|victim| [0, 30, 150].map(|down_ms| (victim, down_ms)));
    for ((victim, down_ms), (copied, last)) in cases(8, victims.flat_map(|one| stages().map(move |other| (one, other))))
    {
        let world = restored_cluster(1, victim, copied, last, down_ms);
        let marks = [0, 1].map(|shard| {
            let state = primary_of(&world, shard).1;
            (state.migrating_to(first_slot()).is_some(), state.importing_from(first_slot()).is_some())
        });
        let expected = [(last == Stage::Migrating, false), (false, last != Stage::Finished)];
        assert_eq!(marks, expected, "machine {victim} returns from {copied:?} in {last:?} after {down_ms} ms");
    }
}

#[test]
fn a_source_whose_directory_is_older_than_the_end_of_its_move_merges_no_key() {
    let mut world = restored_cluster(0, 0, Stage::Migrating, Stage::Finished, 0);
    let (id, state) = primary_of(&world, 0);
    assert_eq!((state.importing_from(first_slot()), world.value_at(id, 0)), (None, None));
    assert_settled(&mut world);
}

fn restore_in_atomic_move(seed: u64) {
    let mut world = cluster(seed, 1 + seed as usize % 2, 0, &config_of(1));
    let victim = VICTIMS[world.rng.below(VICTIMS.len() as u64) as usize];
    let (before_copy, before_restore) = (world.rng.below(STEPS), world.rng.below(STEPS));
    begin(&mut world, 0, 1, slots(30)).unwrap();
    run_steps(&mut world, before_copy);
    world.copy_directory(victim);
    run_steps(&mut world, before_restore);
    let pause_ms = world.rng.below(2) * 2000;
    world.run(pause_ms);
    log_fault(&world, &format!("{victim} returns from step {before_copy}, {before_restore} steps later"));
    world.restore_directory(victim);
    let down_ms = world.rng.below(200);
    world.run(down_ms);
    world.start(victim);
    // If a node forgets the move, keys can remain outside their owner. A new primary looks for them once per second.
    world.run(3000);
    assert_settled(&mut world);
}

#[test]
fn a_restore_at_any_step_of_an_atomic_move_loses_no_write() {
    run_seeds("restore_in_atomic_move", 8, |seed, _| restore_in_atomic_move(seed));
}
