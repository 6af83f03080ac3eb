//! Moves pending entries from one consumer to another, for XCLAIM, XAUTOCLAIM and XREADGROUP CLAIM.

use super::{ConsumerGroup, ConsumerId, PendingEntry, StreamEntries, StreamId};

/// The options of XCLAIM and XAUTOCLAIM.
#[derive(Clone, Copy, Debug)]
pub struct ClaimOptions {
    pub now_ms: u64,
    /// Minimum time since the last delivery of an entry, in milliseconds. Entries with a later delivery are not
    /// claimed.
    pub min_idle_ms: u64,
    pub delivery_time_ms: u64,
    /// The new number of deliveries. If `None`, the number increases by one, or stays the same if `just_id` is true.
    pub delivery_count: Option<u64>,
    pub just_id: bool,
    /// The FORCE option: also claims entries that are not pending yet.
    pub force: bool,
}

/// The result of claiming an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimResult {
    Claimed(PendingEntry),
    /// The entry was pending but no longer exists in the stream. It was removed from the pending entries.
    Deleted,
    /// Nothing changed: the entry is not pending, or its last delivery is too recent.
    NotClaimed,
}

impl ConsumerGroup {
    pub fn claim(
        &mut self,
        entries: &StreamEntries,
        id: StreamId,
        consumer: ConsumerId,
        claim: &ClaimOptions,
    ) -> ClaimResult {
        if !entries.contains(id) {
            return if self.remove_pending(id) { ClaimResult::Deleted } else { ClaimResult::NotClaimed };
        }
        self.claim_id(id, consumer, claim)
    }

    /// Like [`ConsumerGroup::claim`], whether the stream has this entry or not.
    pub fn claim_id(&mut self, id: StreamId, consumer: ConsumerId, claim: &ClaimOptions) -> ClaimResult {
        let old = self.pending(id);
        let idle_ms = old
            .filter(|old| !old.is_released())
            .map(|old| (claim.now_ms as i64).wrapping_sub(old.delivery_time_ms as i64));
        let too_recent = claim.min_idle_ms > 0 && idle_ms.is_some_and(|idle_ms| idle_ms < claim.min_idle_ms as i64);
        if too_recent || old.is_none() && !claim.force {
            return ClaimResult::NotClaimed;
        }
        // An entry that becomes pending by `force` starts with one delivery, as in Redis.
        let old_count = old.map_or(1, |old| old.delivery_count);
        let delivery_count = match claim.delivery_count {
            Some(count) => count,
            None if claim.just_id => old_count,
            None => super::increment_count(old_count),
        };
        let pending = PendingEntry { consumer, delivery_time_ms: claim.delivery_time_ms, delivery_count };
        self.set_pending(id, pending);
        if let Some(consumer) = self.consumer_mut(consumer) {
            consumer.times.active_ms = Some(claim.now_ms);
        }
        ClaimResult::Claimed(pending)
    }

    fn idle_ids(&self, delivered_until_ms: Option<u64>) -> impl Iterator<Item = StreamId> {
        self.claim_order.iter().take_while(move |(time_ms, _)| *time_ms <= delivered_until_ms).map(|(_, id)| id)
    }

    /// Returns the existing entries that are released, and then those that were delivered up to the given time.
    pub fn idle_entries(
        &mut self,
        entries: &StreamEntries,
        delivered_until_ms: Option<u64>,
        count_max: usize,
    ) -> Vec<StreamId> {
        self.index_delivery_times();
        self.idle_ids(delivered_until_ms).filter(|id| entries.contains(*id)).take(count_max).collect()
    }

    /// Returns the earliest delivery time of an existing entry that has a consumer.
    pub fn earliest_delivery_ms(&mut self, entries: &StreamEntries) -> Option<u64> {
        self.index_delivery_times();
        self.claim_order.iter().find_map(|(time_ms, id)| time_ms.filter(|_| entries.contains(id)))
    }

    /// Claims pending entries from `start` on, for XAUTOCLAIM. Calls `emit` for each entry that it claims or finds
    /// deleted. Stops after `count_max` calls of `emit`, or after checking `tries_max` entries. Returns the id at which
    /// to continue, or `None` at the end.
    pub fn auto_claim(
        &mut self,
        entries: &StreamEntries,
        start: StreamId,
        (tries_max, count_max): (usize, usize),
        consumer: ConsumerId,
        claim: &ClaimOptions,
        mut emit: impl FnMut(StreamId, ClaimResult),
    ) -> Option<StreamId> {
        /// Number of ids that are read in one step.
        const CHUNK: usize = 64;
        let (mut start, mut tries, mut count) = (start, tries_max, count_max);
        loop {
            let chunk: Vec<StreamId> = self.pending_range(start..).take(CHUNK).map(|(id, _)| id).collect();
            for id in &chunk {
                if tries == 0 || count == 0 {
                    return Some(*id);
                }
                tries -= 1;
                let claimed = self.claim(entries, *id, consumer, claim);
                if claimed != ClaimResult::NotClaimed {
                    count -= 1;
                    emit(*id, claimed);
                }
            }
            start = chunk.last().filter(|_| chunk.len() == CHUNK)?.next()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::stream::StreamBlockLimits;

    const CLAIM: ClaimOptions = ClaimOptions {
        now_ms: 100,
        min_idle_ms: 0,
        delivery_time_ms: 100,
        delivery_count: None,
        just_id: false,
        force: false,
    };

    fn id(ms: u64) -> StreamId {
        StreamId::new(ms, 0)
    }

    /// Creates a group in which Bob received the first `delivered` of `count` entries at time 10.
    fn sample(count: u64, delivered: usize) -> (StreamEntries, ConsumerGroup, ConsumerId) {
        let mut entries = StreamEntries::default();
        for ms in 1..=count {
            entries.append(id(ms), &[b"f", b"v"], StreamBlockLimits { bytes_max: 0, entries_max: 3 }).unwrap();
        }
        let mut group = ConsumerGroup::new(StreamId::MIN, None);
        let (bob, _) = group.find_or_add_consumer(b"bob", 1);
        group.read_new(&entries, bob, delivered, false, 10, |_| ());
        let (alice, _) = group.find_or_add_consumer(b"alice", 1);
        (entries, group, alice)
    }

    #[test]
    fn claims_depend_on_the_options() {
        let (mut entries, mut group, alice) = sample(5, 3);
        let claimed = |delivery_time_ms, delivery_count| {
            ClaimResult::Claimed(PendingEntry { consumer: alice, delivery_time_ms, delivery_count })
        };
        let mut claim = |ms, claim: ClaimOptions| group.claim(&entries, id(ms), alice, &claim);
        assert_eq!(claim(1, ClaimOptions { min_idle_ms: 91, ..CLAIM }), ClaimResult::NotClaimed);
        assert_eq!(claim(1, ClaimOptions { min_idle_ms: 90, ..CLAIM }), claimed(100, 2));
        assert_eq!(claim(2, ClaimOptions { just_id: true, delivery_time_ms: 50, ..CLAIM }), claimed(50, 1));
        assert_eq!(claim(2, ClaimOptions { delivery_count: Some(9), ..CLAIM }), claimed(100, 9));
        assert_eq!(claim(4, CLAIM), ClaimResult::NotClaimed);
        assert_eq!(claim(9, ClaimOptions { force: true, ..CLAIM }), ClaimResult::NotClaimed);
        assert_eq!(claim(4, ClaimOptions { force: true, just_id: true, min_idle_ms: 500, ..CLAIM }), claimed(100, 1));
        entries.delete(id(3));
        assert_eq!(group.claim(&entries, id(3), alice, &CLAIM), ClaimResult::Deleted);
        assert_eq!(group.claim(&entries, id(3), alice, &CLAIM), ClaimResult::NotClaimed);
        assert_eq!(group.pending_count(), 3);
        assert_eq!(group.consumer(alice).unwrap().pending_count(), 3);
    }

    #[test]
    fn auto_claim_continues_where_it_stopped() {
        let (mut entries, mut group, alice) = sample(200, 200);
        entries.delete(id(2));
        let mut auto_claim = |start, tries, count| {
            let mut found = Vec::new();
            let next = group.auto_claim(&entries, id(start), (tries, count), alice, &CLAIM, |id, claimed| {
                found.push((id.ms, claimed == ClaimResult::Deleted));
            });
            (next.map(|id| id.ms), found)
        };
        assert_eq!(auto_claim(0, 100, 3), (Some(4), vec![(1, false), (2, true), (3, false)]));
        assert_eq!(auto_claim(4, 100, 100).0, Some(104));
        assert_eq!(auto_claim(4, 5, 100).0, Some(9));
        let (next, found) = auto_claim(150, 1000, 1000);
        assert_eq!((next, found.len()), (None, 51));
    }
}
