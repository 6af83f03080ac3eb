//! Consumer groups: how far a group has read, and the entries that its consumers have not acknowledged yet.
//!
//! The group has a tree with the data of all pending entries. Each consumer has a tree with only the ids of its own
//! pending entries. Both trees are ordered by id. Inside a group, a consumer is identified by a number. This keeps
//! pending entries small.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use super::claim_order::{ClaimOrder, ClaimOrderCursor, StoredEntry};
use super::{GroupChange, Place, StreamId};
use crate::base::relocator::Relocator;
use crate::store::defrag::{NestedCursor, TreeCursor};
use crate::store::value_reader::Readers;

/// The number of a consumer in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerId(u32);

const NO_CONSUMER: ConsumerId = ConsumerId(u32::MAX);

/// An entry that was delivered to a consumer and is not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    pub consumer: ConsumerId,
    /// Time of the last delivery, in Unix milliseconds.
    pub delivery_time_ms: u64,
    /// Number of deliveries.
    pub delivery_count: u64,
}

impl PendingEntry {
    /// Returns an entry that belongs to no consumer.
    pub fn released(delivery_count: u64) -> PendingEntry {
        PendingEntry { consumer: NO_CONSUMER, delivery_time_ms: 0, delivery_count }
    }

    pub fn is_released(self) -> bool {
        self.consumer == NO_CONSUMER
    }
}

/// The times of a consumer, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerTimes {
    /// Time of the consumer's last command.
    pub seen_ms: u64,
    /// Time when the consumer last received an entry. `None` if it never did.
    pub active_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Consumer {
    pub name: Box<[u8]>,
    pub times: ConsumerTimes,
    pending: BTreeSet<StreamId>,
}

impl Consumer {
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn pending_ids(&self, ids: impl RangeBounds<StreamId>) -> impl DoubleEndedIterator<Item = StreamId> {
        self.pending.range(ids).copied()
    }
}

#[derive(Clone, Debug, Default)]
pub struct ConsumerGroup {
    pub last_id: StreamId,
    /// Number of entries that were added to the stream up to `last_id`, or `None` if this is unknown.
    pub entries_read: Option<u64>,
    pending: BTreeMap<StreamId, StoredEntry>,
    pub(super) claim_order: ClaimOrder,
    consumers: BTreeMap<ConsumerId, Consumer>,
    consumer_ids: BTreeMap<Box<[u8]>, ConsumerId>,
    next_consumer: u32,
    names_bytes: usize,
    /// The name of the group and the readers of its stream. Exists only during [`ConsumerGroup::change_with_readers`].
    readers: Option<Box<(Box<[u8]>, Readers)>>,
}

/// The progress of defragmentation in each tree of a group.
#[derive(Default)]
pub(super) struct GroupCursor {
    pending: TreeCursor<StreamId>,
    claim_order: ClaimOrderCursor,
    consumers: NestedCursor<ConsumerId, TreeCursor<StreamId>>,
    consumer_ids: TreeCursor<Box<[u8]>>,
}

/// Estimated bytes per pending entry, in the group's tree and the consumer's tree together. Assumes that tree nodes are
/// two thirds full.
const PENDING_BYTES: usize = (size_of::<(StreamId, PendingEntry)>() + size_of::<StreamId>()) * 3 / 2;
/// Estimated memory per consumer, without its name.
const CONSUMER_BYTES: usize = (size_of::<Consumer>() + size_of::<(Box<[u8]>, ConsumerId)>()) * 3 / 2;

impl ConsumerGroup {
    pub fn new(last_id: StreamId, entries_read: Option<u64>) -> ConsumerGroup {
        ConsumerGroup { last_id, entries_read, ..ConsumerGroup::default() }
    }

    /// Returns the estimated memory of the group, in bytes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<ConsumerGroup>()
            + self.names_bytes
            + self.consumers.len() * CONSUMER_BYTES
            + self.pending.len() * PENDING_BYTES
            + self.claim_order.memory_bytes()
    }

    /// Moves the next part of the group to fuller pages. Returns false at the end.
    pub(super) fn defragment_part(&mut self, cursor: &mut GroupCursor, relocator: &mut Relocator) -> bool {
        cursor.pending.step(&mut self.pending, relocator).is_some()
            || self.claim_order.defragment_part(&mut cursor.claim_order, relocator)
            || cursor.consumer_ids.step(&mut self.consumer_ids, relocator).is_some()
            || cursor.consumers.step(&mut self.consumers, relocator, |consumer, cursor, relocator| {
                cursor.step(&mut consumer.pending, relocator).is_some()
            })
    }

    /// Calls `work`, and tells `readers` before each part of the group changes. `name` is the name of the group.
    pub(super) fn change_with_readers<R>(
        &mut self,
        name: &[u8],
        readers: Readers,
        work: impl FnOnce(&mut ConsumerGroup) -> R,
    ) -> (R, Readers) {
        self.readers = Some(Box::new((name.into(), readers)));
        self.before_change(Place::Head);
        let result = work(self);
        (result, self.readers.take().expect("only this function takes the readers").1)
    }

    fn before_change(&self, place: Place<&[u8]>) {
        if let Some((name, readers)) = self.readers.as_deref() {
            readers.before_group_change(name, Some(self), GroupChange::Part(place));
        }
    }

    /// Must be called before a pending entry is added, changed or removed. `new_consumer` has the entry afterwards.
    #[cold]
    fn before_pending_change(&self, id: StreamId, new_consumer: Option<ConsumerId>) {
        let old_consumer = self.pending(id).map(|old| old.consumer);
        if old_consumer.or(new_consumer).is_some() {
            self.before_change(Place::Pending(id));
        }
        let new_turn = (new_consumer == Some(NO_CONSUMER)).then(|| self.claim_order.next_turn());
        for turn in self.pending.get(&id).and_then(|old| old.turn()).into_iter().chain(new_turn) {
            self.before_change(Place::ReleasedCount);
            self.before_change(Place::Released(turn));
        }
        if old_consumer != new_consumer {
            for Consumer { name, .. } in old_consumer.into_iter().chain(new_consumer).filter_map(|id| self.consumer(id))
            {
                self.before_change(Place::Consumer(name, None));
                self.before_change(Place::Consumer(name, Some(id)));
            }
        }
    }

    // ---- consumers ----------------------------------------------------------------------------------------------

    /// Iterates over the consumers in the order of their names.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.consumer_ids.values().filter_map(|id| self.consumers.get(id))
    }

    pub(super) fn consumers_in<'a>(
        &'a self,
        names: (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl DoubleEndedIterator<Item = &'a Consumer> {
        self.consumer_ids.range::<[u8], _>(names).filter_map(|(_, id)| self.consumers.get(id))
    }

    pub fn consumer_count(&self) -> usize {
        self.consumer_ids.len()
    }

    pub fn find_consumer(&self, name: &[u8]) -> Option<ConsumerId> {
        self.consumer_ids.get(name).copied()
    }

    pub fn consumer(&self, id: ConsumerId) -> Option<&Consumer> {
        self.consumers.get(&id)
    }

    pub fn consumer_mut(&mut self, id: ConsumerId) -> Option<&mut Consumer> {
        if self.readers.is_some() {
            self.before_change(Place::Consumer(&self.consumer(id)?.name, None));
        }
        self.consumers.get_mut(&id)
    }

    pub fn consumer_name(&self, id: ConsumerId) -> &[u8] {
        self.consumers.get(&id).map_or(&[], |consumer| &consumer.name)
    }

    /// Returns the consumer with this name, and true if it was created by this call.
    pub fn find_or_add_consumer(&mut self, name: &[u8], now_ms: u64) -> (ConsumerId, bool) {
        if let Some(id) = self.find_consumer(name) {
            return (id, false);
        }
        self.before_change(Place::ConsumerCount);
        self.before_change(Place::Consumer(name, None));
        let id = loop {
            let id = ConsumerId(self.next_consumer);
            self.next_consumer = (self.next_consumer + 1) % NO_CONSUMER.0;
            if !self.consumers.contains_key(&id) {
                break id;
            }
        };
        let times = ConsumerTimes { seen_ms: now_ms, active_ms: None };
        let consumer = Consumer { name: name.into(), times, pending: BTreeSet::new() };
        self.consumers.insert(id, consumer);
        self.consumer_ids.insert(name.into(), id);
        self.names_bytes += 2 * name.len();
        (id, true)
    }

    /// Returns the times of the consumer with this name, if it exists.
    pub fn consumer_times(&self, name: &[u8]) -> Option<ConsumerTimes> {
        Some(self.consumer(self.find_consumer(name)?)?.times)
    }

    /// Sets the times of the consumer with this name, if it exists.
    pub fn set_consumer_times(&mut self, name: &[u8], times: ConsumerTimes) {
        if let Some(consumer) = self.find_consumer(name).and_then(|id| self.consumer_mut(id)) {
            consumer.times = times;
        }
    }

    /// Removes a consumer and its pending entries. Returns the number of these entries, or `None` if there is no such
    /// consumer.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        if self.readers.is_some() {
            let consumer = self.consumer(self.find_consumer(name)?)?;
            self.before_change(Place::ConsumerCount);
            self.before_change(Place::Consumer(name, None));
            consumer.pending.iter().for_each(|id| self.before_pending_change(*id, None));
        }
        let consumer = self.consumers.remove(&self.consumer_ids.remove(name)?)?;
        self.names_bytes -= 2 * name.len();
        for id in &consumer.pending {
            self.claim_order.remove(*id, self.pending.remove(id).expect("the group has the entries of its consumers"));
        }
        Some(consumer.pending.len())
    }

    // ---- pending entries ----------------------------------------------------------------------------------------

    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub fn released_count(&self) -> usize {
        self.claim_order.released_count()
    }

    /// Prepares [`ClaimOrder::iter`].
    pub(super) fn index_delivery_times(&mut self) {
        self.claim_order.index_times(&self.pending);
    }

    pub fn pending(&self, id: StreamId) -> Option<PendingEntry> {
        self.pending.get(&id).map(|stored| stored.entry())
    }

    pub fn pending_range(
        &self,
        range: impl RangeBounds<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, PendingEntry)> {
        self.pending.range(range).map(|(id, stored)| (*id, stored.entry()))
    }

    /// Iterates over the pending entries of one consumer.
    pub fn consumer_pending_range(
        &self,
        consumer: ConsumerId,
        range: impl RangeBounds<StreamId>,
    ) -> impl Iterator<Item = (StreamId, PendingEntry)> {
        let of_consumer = self.consumers.get(&consumer).map(|consumer| consumer.pending.range(range));
        of_consumer.into_iter().flatten().filter_map(|id| Some((*id, self.pending(*id)?)))
    }

    /// Sets the data of a pending entry. If another consumer had the entry, the entry is removed from that consumer.
    pub fn set_pending(&mut self, id: StreamId, pending: PendingEntry) {
        if self.readers.is_some() {
            self.before_pending_change(id, Some(pending.consumer));
        }
        let old_consumer = match self.pending.entry(id) {
            Entry::Vacant(place) => {
                place.insert(self.claim_order.add(id, pending));
                None
            }
            Entry::Occupied(mut place) => {
                self.claim_order.remove(id, *place.get());
                Some(place.insert(self.claim_order.add(id, pending)).entry().consumer)
            }
        };
        if old_consumer == Some(pending.consumer) {
            return;
        }
        if let Some(consumer) = old_consumer.and_then(|old_consumer| self.consumers.get_mut(&old_consumer)) {
            consumer.pending.remove(&id);
        }
        if let Some(consumer) = self.consumers.get_mut(&pending.consumer) {
            consumer.pending.insert(id);
        }
    }

    /// Releases an entry, and changes its number of deliveries. Returns false if the entry is not pending.
    pub fn release(&mut self, id: StreamId, new_count: impl FnOnce(u64) -> u64) -> bool {
        if self.readers.is_some() && self.pending.contains_key(&id) {
            self.before_pending_change(id, Some(NO_CONSUMER));
        }
        let Some(stored) = self.pending.get_mut(&id) else { return false };
        let old = stored.entry();
        self.claim_order.remove(id, *stored);
        *stored = self.claim_order.add(id, PendingEntry::released(new_count(old.delivery_count)));
        if let Some(consumer) = self.consumers.get_mut(&old.consumer) {
            consumer.pending.remove(&id);
        }
        true
    }

    /// Removes a pending entry. Returns false if the entry is not pending.
    pub fn remove_pending(&mut self, id: StreamId) -> bool {
        if self.readers.is_some() {
            self.before_pending_change(id, None);
        }
        let Some(stored) = self.pending.remove(&id) else { return false };
        self.claim_order.remove(id, stored);
        if let Some(consumer) = self.consumers.get_mut(&stored.entry().consumer) {
            consumer.pending.remove(&id);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(consumer: ConsumerId, delivery_time_ms: u64) -> PendingEntry {
        PendingEntry { consumer, delivery_time_ms, delivery_count: 1 }
    }

    fn ids_of(group: &ConsumerGroup, name: &str) -> Vec<u64> {
        let consumer = group.find_consumer(name.as_bytes()).unwrap();
        group.consumer_pending_range(consumer, ..).map(|(id, _)| id.ms).collect()
    }

    #[test]
    fn entries_can_be_claimed_and_acknowledged() {
        let mut group = ConsumerGroup::new(StreamId::MIN, None);
        let (bob, is_new) = group.find_or_add_consumer(b"bob", 5);
        assert!(is_new && group.find_or_add_consumer(b"bob", 9) == (bob, false));
        let (alice, _) = group.find_or_add_consumer(b"alice", 6);
        for ms in [3, 1, 2] {
            group.set_pending(StreamId::new(ms, 0), pending(bob, 10));
        }
        assert_eq!(ids_of(&group, "bob"), [1, 2, 3]);
        group.set_pending(StreamId::new(2, 0), pending(alice, 20));
        group.set_pending(StreamId::new(2, 0), pending(alice, 21));
        assert_eq!((ids_of(&group, "bob"), ids_of(&group, "alice")), (vec![1, 3], vec![2]));
        assert!(group.remove_pending(StreamId::new(1, 0)) && !group.remove_pending(StreamId::new(1, 0)));
        assert_eq!(group.pending_range(StreamId::new(2, 0)..).map(|(id, _)| id.ms).collect::<Vec<_>>(), [2, 3]);
        assert_eq!(group.consumers().map(|one| &one.name[..]).collect::<Vec<_>>(), [&b"alice"[..], b"bob"]);
        let with_bob = group.memory_bytes();
        assert_eq!(group.remove_consumer(b"bob"), Some(1));
        assert_eq!(group.remove_consumer(b"bob"), None);
        assert!(group.memory_bytes() < with_bob);
        assert_eq!((group.pending_count(), group.consumer_count()), (1, 1));
    }
}
