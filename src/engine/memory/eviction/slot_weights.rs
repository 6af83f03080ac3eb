//! Chooses random slots for eviction, so that each key has about the same chance to be sampled.
//!
//! The weights of the slots (`draw.rs`) are the leaves of a tree, and each other node has the sum of its children. So a
//! choice and an update each visit one path. Writers only add a slot to [`Keyspace::resized`]. Eviction updates the
//! weights of these slots before it samples, so it also finds the newest keys.
//!
//! A leaf changes only under the lock of its slot. Readers take no lock. During an update, they may choose an empty slot.

use std::sync::atomic::{AtomicU64, Ordering};

use super::draw::slot_weight;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;
use crate::store::Keyspace;

const CHILDREN: usize = 4;
const LEVELS: u32 = SLOT_COUNT.ilog(CHILDREN);
const FIRST_LEAF: usize = (SLOT_COUNT - 1) / (CHILDREN - 1);

const _: () = assert!(CHILDREN.pow(LEVELS) == SLOT_COUNT);

/// The nodes of the tree, level by level. The lower half of a node has the weight for the policies that evict any key.
/// The upper half has the weight for the volatile policies.
pub struct SharedSlotWeights(Box<[AtomicU64]>);

impl Default for SharedSlotWeights {
    /// Allocates all memory now, because eviction runs when memory is full.
    fn default() -> SharedSlotWeights {
        SharedSlotWeights((0..FIRST_LEAF + SLOT_COUNT).map(|_| AtomicU64::new(0)).collect())
    }
}

impl SharedSlotWeights {
    #[inline]
    fn weight(&self, node: usize, is_volatile: bool) -> u32 {
        (self.0[node].load(Ordering::Relaxed) >> (u32::from(is_volatile) * u32::BITS)) as u32
    }

    /// Returns true if no slot has a key that the policy can evict.
    pub(super) fn is_empty(&self, keyspace: &Keyspace, is_volatile: bool) -> bool {
        // With a volatile policy, new keys without an expiry must not allow further writes.
        let outdated = if is_volatile { &keyspace.resized_with_expiries } else { &keyspace.resized };
        // A slot leaves the set after its update. So the set must be read first.
        outdated.iter().next().is_none() && self.weight(0, is_volatile) == 0
    }

    /// Updates the weights of the slots that have changed. A later call updates the locked slots.
    pub(super) fn update(&self, keyspace: &Keyspace) {
        for id in keyspace.resized.iter() {
            let Some(slot) = keyspace.slot(id).try_lock_while(|| false) else { continue };
            let weights = u64::from(slot_weight(&slot, false)) | u64::from(slot_weight(&slot, true)) << u32::BITS;
            let mut node = FIRST_LEAF + id.index();
            let growth = weights.wrapping_sub(self.0[node].swap(weights, Ordering::Relaxed));
            while node > 0 && growth != 0 {
                node = (node - 1) / CHILDREN;
                self.0[node].fetch_add(growth, Ordering::Relaxed);
            }
            keyspace.resized_with_expiries.remove(id);
            keyspace.resized.remove(id);
        }
    }

    /// Returns random slots. The probability of a slot is proportional to its weight.
    #[inline]
    pub(super) fn random_slots<const N: usize>(&self, is_volatile: bool) -> Option<[SlotId; N]> {
        let total = Some(self.weight(0, is_volatile)).filter(|total| *total > 0)?;
        let mut paths = [(); N].map(|()| (0, random::below(total.into()) as u32));
        // The searches advance together and without branches, so that their cache misses overlap.
        for _ in 0..LEVELS {
            for (node, drawn) in &mut paths {
                let (first_child, mut sum, mut skipped) = (*node * CHILDREN + 1, 0u32, 0);
                *node = first_child;
                for child in first_child..first_child + CHILDREN - 1 {
                    sum = sum.saturating_add(self.weight(child, is_volatile));
                    *node += usize::from(sum <= *drawn);
                    skipped = std::hint::select_unpredictable(sum <= *drawn, sum, skipped);
                }
                *drawn -= skipped;
            }
        }
        Some(paths.map(|(leaf, _)| SlotId::new((leaf - FIRST_LEAF) as u16).expect("each leaf belongs to a slot")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::execution::testing::TestServer;

    #[test]
    fn the_weights_follow_random_changes_at_once() {
        let (mut server, mut rng) = (TestServer::new(), Rng::from_seed(1));
        let engine = server.engine.clone();
        let (keyspace, weights) = (&engine.keyspace, &engine.memory.slot_weights);
        let slots = ["a", "b", "c"].map(|tag| SlotId::of_key(tag.as_bytes()));
        for _ in 0..6000 {
            let key = format!("{{{}}}{}", ["a", "a", "b", "c"][rng.below(4) as usize], rng.below(400));
            server.run(&match rng.below(1000) {
                0 => "SWAPDB 0 1".into(),
                1..10 => format!("SELECT {}", rng.below(2)),
                10..50 => format!("EXPIRE {key} 1000"),
                50..300 => format!("DEL {key}"),
                _ => format!("SET {key} v"),
            });
            weights.update(keyspace);
            for is_volatile in [false, true] {
                let expected = slots.map(|id| slot_weight(&keyspace.lock(id), is_volatile));
                assert_eq!(slots.map(|id| weights.weight(FIRST_LEAF + id.index(), is_volatile)), expected);
                assert_eq!(weights.weight(0, is_volatile), expected.iter().sum::<u32>());
                let chosen = weights.random_slots::<2>(is_volatile).into_iter().flatten();
                chosen.for_each(|id| assert!(slot_weight(&keyspace.lock(id), is_volatile) > 0));
            }
        }
        server.run("FLUSHALL");
        weights.update(keyspace);
        assert!(weights.is_empty(keyspace, false) && weights.is_empty(keyspace, true));
    }
}
