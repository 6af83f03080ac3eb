//! An index of the journal records of several segments, by slot.
//!
//! The index is built in two passes over all records. The first pass counts the records of each slot. The second pass
//! puts their sequence numbers and positions into one array, in which each slot has its own range. The records of a
//! lane are already in order, so sorting a range only merges a few sorted runs. The finished index has eight bytes for
//! each record.
//!
//! A checkpoint builds an index over the segments of a rotation. Recovery builds an index over all live segments,
//! without the records that are already in slot logs and without dropped records.

use std::sync::Arc;

use super::record::{Record, RecordKind};
use super::segment::Segment;
use crate::base::key_slot::{SLOT_COUNT, SlotId};

/// How many records ahead the iterator prefetches.
const PREFETCH_DISTANCE: usize = 8;
const OFFSET_BITS: u32 = 40;
/// Number of records that are read between two pauses.
const RECORDS_PER_STEP: usize = 4096;
/// Number of sorted records that count as one step between pauses. Sorting them takes about as long as reading one
/// record.
const RECORDS_PER_SORT_STEP: usize = 8;

/// Position of a record in the segments of a [`SlotIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordPosition(u64);

impl RecordPosition {
    pub(super) fn new(segment: usize, offset: usize) -> RecordPosition {
        RecordPosition((segment as u64) << OFFSET_BITS | offset as u64)
    }

    /// Returns the index of the segment in the [`SlotIndex`].
    #[inline]
    pub fn segment_index(self) -> usize {
        (self.0 >> OFFSET_BITS) as usize
    }

    #[inline]
    pub fn offset(self) -> usize {
        (self.0 & ((1 << OFFSET_BITS) - 1)) as usize
    }
}

/// The effects in several segments, by slot and sequence number.
pub struct SlotIndex {
    segments: Vec<Arc<Segment>>,
    /// Start of each slot's range in `positions`. An extra last element holds `positions.len()`.
    slot_starts: Vec<u32>,
    positions: Vec<RecordPosition>,
}

/// A record while the index is built.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexedRecord {
    pub sequence: u64,
    pub position: RecordPosition,
}

/// The records of all slots, sorted by slot and sequence number.
pub(super) struct SortedRecords {
    slot_starts: Vec<u32>,
    records: Vec<IndexedRecord>,
}

impl SortedRecords {
    /// Indexes the effects that are not in slot logs yet. `checkpointed` has the last sequence number in the log of
    /// each slot. Calls `pause` about every 100 microseconds.
    pub fn build<'a>(
        segments: impl Iterator<Item = &'a Segment>,
        checkpointed: &[u64],
        pause: &mut dyn FnMut(),
    ) -> SortedRecords {
        let mut steps = 0;
        let mut step = || {
            steps += 1;
            if steps % RECORDS_PER_STEP == 0 {
                pause();
            }
        };
        // The segments can grow meanwhile, so both passes use the same ends.
        let all_records: Vec<_> = segments.map(Segment::records).collect();
        let wanted = |record: &Record<'_>| {
            let slot = record.header.slot.filter(|_| record.header.kind == RecordKind::Effect)?.index();
            (record.header.sequence > checkpointed[slot]).then_some(slot)
        };
        let mut slot_starts = vec![0u32; SLOT_COUNT + 1];
        for (_, record) in all_records.iter().cloned().flatten() {
            step();
            if let Some(slot) = wanted(&record) {
                slot_starts[slot + 1] += 1;
            }
        }
        for slot in 0..SLOT_COUNT {
            slot_starts[slot + 1] += slot_starts[slot];
        }
        let mut records =
            vec![IndexedRecord { sequence: 0, position: RecordPosition(0) }; slot_starts[SLOT_COUNT] as usize];
        let mut next = slot_starts.clone();
        for (segment, segment_records) in all_records.into_iter().enumerate() {
            for (offset, record) in segment_records {
                step();
                if let Some(slot) = wanted(&record) {
                    let position = RecordPosition::new(segment, offset);
                    records[next[slot] as usize] = IndexedRecord { sequence: record.header.sequence, position };
                    next[slot] += 1;
                }
            }
        }
        let mut sorted = SortedRecords { slot_starts, records };
        for slot in 0..SLOT_COUNT {
            let records = sorted.slot_records_mut(slot);
            records.iter().step_by(RECORDS_PER_SORT_STEP).for_each(|_| step());
            if !records.is_sorted_by_key(|entry| entry.sequence) {
                // A stable sort is faster here, because it finds sorted runs.
                records.sort_by_key(|entry| entry.sequence);
            }
        }
        sorted
    }

    pub fn slot_records(&self, slot: usize) -> &[IndexedRecord] {
        &self.records[self.slot_starts[slot] as usize..self.slot_starts[slot + 1] as usize]
    }

    fn slot_records_mut(&mut self, slot: usize) -> &mut [IndexedRecord] {
        &mut self.records[self.slot_starts[slot] as usize..self.slot_starts[slot + 1] as usize]
    }
}

impl SlotIndex {
    /// Indexes all effects up to the current ends of the segments. Calls `pause` between short steps.
    pub fn build(segments: &[Arc<Segment>], pause: &mut dyn FnMut()) -> SlotIndex {
        let SortedRecords { slot_starts, records } =
            SortedRecords::build(segments.iter().map(|segment| &**segment), &[0; SLOT_COUNT], pause);
        // `collect` converts `records` in place, which saves a second allocation. The new items are half as large, so
        // `shrink_to_fit` frees the rest.
        let mut positions: Vec<RecordPosition> = records.into_iter().map(|entry| entry.position).collect();
        positions.shrink_to_fit();
        SlotIndex { segments: segments.to_vec(), slot_starts, positions }
    }

    /// Builds an index. `kept` gets the records of a slot, and returns those that the index must contain.
    pub(super) fn from_sorted(
        segments: Vec<Arc<Segment>>,
        sorted: &SortedRecords,
        kept: impl for<'a> Fn(usize, &'a [IndexedRecord]) -> &'a [IndexedRecord],
    ) -> SlotIndex {
        let mut slot_starts = vec![0];
        let mut positions = Vec::with_capacity(sorted.records.len());
        for slot in 0..SLOT_COUNT {
            positions.extend(kept(slot, sorted.slot_records(slot)).iter().map(|entry| entry.position));
            slot_starts.push(positions.len() as u32);
        }
        SlotIndex { segments, slot_starts, positions }
    }

    pub fn segments(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    /// Returns the number of records in all slots.
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Returns the slots that have records, in ascending order.
    pub fn slots(&self) -> impl Iterator<Item = SlotId> + '_ {
        SlotId::all().filter(|slot| !self.positions(*slot).is_empty())
    }

    /// Returns the records of a slot in the order of their sequence numbers. Prefetches the next records.
    pub fn records(&self, slot: SlotId) -> impl Iterator<Item = Record<'_>> + '_ {
        let positions = self.positions(slot);
        positions.iter().take(PREFETCH_DISTANCE).for_each(|position| self.prefetch(*position));
        positions.iter().enumerate().map(move |(at, position)| {
            if let Some(soon) = positions.get(at + PREFETCH_DISTANCE) {
                self.prefetch(*soon);
            }
            self.record(*position)
        })
    }

    /// Returns the positions of the records of a slot, in the order of their sequence numbers.
    #[inline]
    pub fn positions(&self, slot: SlotId) -> &[RecordPosition] {
        &self.positions[self.slot_starts[slot.index()] as usize..self.slot_starts[slot.index() + 1] as usize]
    }

    /// Prefetches the record at `position`.
    #[inline]
    pub fn prefetch(&self, position: RecordPosition) {
        self.segments[position.segment_index()].prefetch(position.offset());
    }

    #[inline]
    pub fn record(&self, position: RecordPosition) -> Record<'_> {
        self.segments[position.segment_index()].record(position.offset())
    }

    /// Returns the bytes of the record, and the number of its segment. That number is the epoch of the record's
    /// checksum: pass it as `from` to [`super::record::change_epoch`].
    #[inline]
    pub fn record_bytes(&self, position: RecordPosition) -> (&[u8], u64) {
        let segment = &self.segments[position.segment_index()];
        (segment.record_bytes(position.offset()), segment.number())
    }
}
