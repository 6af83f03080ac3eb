//! The tests of clusters, and what they have in common.

mod atomic_moves;
mod epochs;
mod failovers;
mod joining;
mod large_clusters;
mod random_failures;
mod replica_acks;
mod restored_moves;
mod restores;
mod slot_moves;
mod stray_keys;
mod takeovers;
mod valkey;
mod voters;

use super::world::{MachineId, World};
use crate::base::key_slot::SlotId;
use crate::config::Config;
use crate::seeds::{seed_count, selected_seed};

/// Creates a cluster of three primaries and three replicas. Machine 3 is the replica of machine 0.
fn small_cluster(seed: u64, config: &Config) -> World {
    let mut world = World::new(seed, 6, config);
    world.create_cluster(3, 1);
    world
}

fn first_slot() -> SlotId {
    SlotId::new(0).expect("a slot")
}

/// Returns the machine that accepts writes for slot 0 in place of machine 0.
fn successor(world: &World) -> Option<MachineId> {
    world.writer(first_slot()).filter(|id| *id != 0)
}

fn is_replica(world: &World, id: MachineId) -> bool {
    world.read(id, |state| state.myself().is_replica()) == Some(true)
}

/// Returns `quick_count` of the cases of a scenario. `CAIRN_SIM_SEEDS` sets another number, and `CAIRN_SIM_SEED` selects
/// one case by its index. The cases are spread over the whole list.
fn cases<T>(quick_count: usize, all: impl IntoIterator<Item = T>) -> Vec<T> {
    /// A prime number above the number of cases, so that it reaches each index.
    const STRIDE: usize = 1009;
    let all: Vec<T> = all.into_iter().collect();
    let (total, count) = (all.len(), seed_count(quick_count as u64) as usize);
    let is_chosen = |index: usize| match selected_seed() {
        Some(seed) => index == seed as usize % total,
        None => (0..count.min(total)).any(|turn| turn * STRIDE % total == index),
    };
    all.into_iter().enumerate().filter(|(index, _)| is_chosen(*index)).map(|(_, case)| case).collect()
}
