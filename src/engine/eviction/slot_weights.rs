//! Chooses random slots for eviction, so that each key has about the same chance to be sampled.
//!
//! The weights of all slots (`draw.rs`) are added up once a second, so a choice needs only a binary search.

use std::hint::select_unpredictable;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::EvictionRun;
use super::draw::slot_weight;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;

const AGE_MS_MAX: u64 = 1000;
pub(super) const DRAWS_PER_SLOT_MAX: usize = 4;

pub(super) struct SlotWeights {
    /// The slots with a weight, in ascending order.
    slots: Vec<SlotId>,
    /// For each of `slots`, the sum of its weight and all earlier weights.
    sums: Vec<u32>,
    /// Number of hash tables in `slots`.
    table_count: usize,
    is_volatile: bool,
    counted_ms: u64,
}

impl Default for SlotWeights {
    fn default() -> SlotWeights {
        let (slots, sums) = (Vec::with_capacity(SLOT_COUNT), Vec::with_capacity(SLOT_COUNT));
        SlotWeights { slots, sums, table_count: 0, is_volatile: false, counted_ms: 0 }
    }
}

impl SlotWeights {
    pub fn is_outdated(&self, run: &EvictionRun<'_>) -> bool {
        !self.has_policy_of(run) || run.now_ms.abs_diff(self.counted_ms) > AGE_MS_MAX
    }

    pub fn has_policy_of(&self, run: &EvictionRun<'_>) -> bool {
        self.is_volatile == run.is_volatile()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns random slots. The probability of a slot is proportional to its weight.
    #[inline]
    pub fn random_slots<const N: usize>(&self) -> Option<[SlotId; N]> {
        let total = u64::from(*self.sums.last()?);
        let drawn = [(); N].map(|()| random::below(total) as u32);
        // The binary searches advance together, so that their cache misses overlap.
        let (mut firsts, mut len) = ([0; N], self.sums.len());
        while len > 1 {
            let half = len / 2;
            for (first, drawn) in firsts.iter_mut().zip(&drawn) {
                *first = select_unpredictable(self.sums[*first + half - 1] <= *drawn, *first + half, *first);
            }
            len -= half;
        }
        Some(firsts.map(|at| self.slots[at]))
    }

    /// Returns the number of draws from each chosen slot. If a slot has many tables, computing its weight is slow.
    /// Several draws share this cost.
    pub fn draws_per_slot(&self) -> usize {
        (self.table_count / self.slots.len().max(1) / 3).clamp(1, DRAWS_PER_SLOT_MAX)
    }

    fn count(&mut self, run: &EvictionRun<'_>, previous: &SlotWeights) {
        let (keyspace, is_volatile, mut sum) = (&run.engine.keyspace, run.is_volatile(), 0u32);
        self.slots.clear();
        self.sums.clear();
        self.table_count = 0;
        for id in keyspace.occupied.iter() {
            let (weight, table_count) = match keyspace.slot(id).try_lock_while(|| false) {
                Some(slot) => {
                    keyspace.occupied.remove_if_empty(id, &slot);
                    (slot_weight(&slot, is_volatile), slot.tables().count())
                }
                // A locked slot may have keys.
                None => (previous.of_slot(id).unwrap_or(1), 1),
            };
            if weight > 0 {
                sum = sum.saturating_add(weight);
                self.slots.push(id);
                self.sums.push(sum);
                self.table_count += table_count;
            }
        }
        (self.is_volatile, self.counted_ms) = (is_volatile, run.now_ms);
    }

    fn of_slot(&self, id: SlotId) -> Option<u32> {
        let at = self.slots.binary_search(&id).ok()?;
        Some(self.sums[at] - self.sums[..at].last().unwrap_or(&0))
    }
}

/// The weights that all evictors share. One evictor at a time writes new weights into `next`, while the others read
/// `current`. Both buffers are allocated at startup, because eviction runs when memory is full.
#[derive(Default)]
pub struct SharedSlotWeights {
    current: RwLock<SlotWeights>,
    pub(super) next: Mutex<SlotWeights>,
}

impl SharedSlotWeights {
    pub(super) fn current(&self) -> RwLockReadGuard<'_, SlotWeights> {
        self.current.read()
    }

    /// Counts again. If another thread is counting, returns at once, unless `must_count` is true. The wait is short,
    /// because counting never waits for a slot.
    pub(super) fn count(&self, run: &EvictionRun<'_>, must_count: bool) {
        if let Some(mut next) = if must_count { Some(self.next.lock()) } else { self.next.try_lock() } {
            next.count(run, &self.current.read());
            std::mem::swap(&mut *next, &mut *self.current.write());
        }
    }
}
