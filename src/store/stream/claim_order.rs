//! The order in which XREADGROUP CLAIM takes pending entries: first the released ones, then those that are idle for the
//! longest time. XNACK *releases* an entry: it stays pending, but belongs to no consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use super::{PendingEntry, StreamId};
use crate::base::relocator::Relocator;
use crate::store::defrag::TreeCursor;

/// Estimated bytes of an id in one tree. Assumes that tree nodes are two thirds full.
const ID_BYTES: usize = size_of::<(u64, StreamId)>() * 3 / 2;

/// A pending entry as its group stores it. A released entry has no delivery time, so that field holds its turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredEntry(PendingEntry);

impl StoredEntry {
    pub fn entry(self) -> PendingEntry {
        if self.0.is_released() { PendingEntry::released(self.0.delivery_count) } else { self.0 }
    }

    pub fn turn(self) -> Option<u64> {
        self.0.is_released().then_some(self.0.delivery_time_ms)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct ClaimOrder {
    /// The released entries by their *turns*. Each release gets a higher turn.
    released: BTreeMap<u64, StreamId>,
    next_turn: u64,
    /// The other entries with their delivery times. Most groups never use CLAIM, so its first use builds this.
    by_time: Option<BTreeSet<(u64, StreamId)>>,
}

#[derive(Default)]
pub(super) struct ClaimOrderCursor {
    released: TreeCursor<u64>,
    by_time: TreeCursor<(u64, StreamId)>,
}

impl ClaimOrder {
    /// Moves the next nodes to fuller pages. Returns false at the end.
    pub fn defragment_part(&mut self, cursor: &mut ClaimOrderCursor, relocator: &mut Relocator) -> bool {
        cursor.released.step(&mut self.released, relocator).is_some()
            || self.by_time.as_mut().is_some_and(|by_time| cursor.by_time.step(by_time, relocator).is_some())
    }

    pub fn memory_bytes(&self) -> usize {
        (self.released.len() + self.by_time.as_ref().map_or(0, BTreeSet::len)) * ID_BYTES
    }

    pub fn released_count(&self) -> usize {
        self.released.len()
    }

    pub fn released(&self, turns: impl RangeBounds<u64>) -> impl DoubleEndedIterator<Item = (u64, StreamId)> {
        self.released.range(turns).map(|(turn, id)| (*turn, *id))
    }

    pub fn next_turn(&self) -> u64 {
        self.next_turn
    }

    /// `pending` has all pending entries of the group.
    pub fn index_times(&mut self, pending: &BTreeMap<StreamId, StoredEntry>) {
        let owned = pending.iter().filter(|(_, stored)| stored.turn().is_none());
        self.by_time.get_or_insert_with(|| owned.map(|(id, stored)| (stored.0.delivery_time_ms, *id)).collect());
    }

    /// Iterates over all ids, each with its delivery time unless it is released. Needs [`ClaimOrder::index_times`].
    pub fn iter(&self) -> impl Iterator<Item = (Option<u64>, StreamId)> {
        let owned = self.by_time.as_ref().expect("the times are indexed").iter();
        self.released.values().map(|id| (None, *id)).chain(owned.map(|(time_ms, id)| (Some(*time_ms), *id)))
    }

    /// Must be called for each pending entry that is removed or replaced.
    #[inline]
    pub fn remove(&mut self, id: StreamId, old: StoredEntry) {
        if let Some(turn) = old.turn() {
            self.released.remove(&turn).expect("a released entry has a turn");
        } else if let Some(by_time) = &mut self.by_time {
            by_time.remove(&(old.0.delivery_time_ms, id));
        }
    }

    /// Adds an id that is not in the order. Returns what the group must store.
    #[inline]
    pub fn add(&mut self, id: StreamId, mut new: PendingEntry) -> StoredEntry {
        if new.is_released() {
            new.delivery_time_ms = self.next_turn;
            self.released.insert(self.next_turn, id);
            self.next_turn += 1;
        } else if let Some(by_time) = &mut self.by_time {
            by_time.insert((new.delivery_time_ms, id));
        }
        StoredEntry(new)
    }
}
