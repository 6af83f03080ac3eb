//! Sorts the positions of records by slot and sequence number.
//!
//! Each slot has its own range in one array. The records of a lane are already in order, so sorting a range only merges
//! a few sorted runs.

use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};

const OFFSET_BITS: u32 = 40;
/// Number of records that are read between two pauses.
pub(super) const RECORDS_PER_STEP: usize = 4096;
/// Sorting this many records takes about as long as reading one record.
const SORTED_PER_READ: usize = 8;

/// Position of a record in a list of segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordPosition(u64);

impl RecordPosition {
    pub fn new(segment: usize, offset: usize) -> RecordPosition {
        RecordPosition((segment as u64) << OFFSET_BITS | offset as u64)
    }

    /// Returns the index of the segment in the list.
    #[inline]
    pub fn segment_index(self) -> usize {
        (self.0 >> OFFSET_BITS) as usize
    }

    #[inline]
    pub fn offset(self) -> usize {
        (self.0 & ((1 << OFFSET_BITS) - 1)) as usize
    }
}

#[derive(Clone, Copy, Debug)]
pub struct IndexedRecord {
    pub sequence: u64,
    pub position: RecordPosition,
}

/// The records of all slots, sorted by slot and sequence number.
pub struct SortedRecords {
    /// Start of each slot's range in `records`. An extra last element holds `records.len()`.
    slot_starts: Vec<u32>,
    records: Vec<IndexedRecord>,
}

impl SortedRecords {
    /// Sorts records in two passes over them. Calls `pause` about every 100 microseconds.
    pub fn build(
        records: impl Iterator<Item = (SlotId, IndexedRecord)> + Clone,
        pause: &mut dyn FnMut(),
    ) -> SortedRecords {
        let mut counts = vec![0; LOG_SLOT_COUNT];
        records.clone().for_each(|(slot, _)| counts[slot.index()] += 1);
        SortedRecords::with_counts(counts.into_iter(), records, pause)
    }

    /// Like [`SortedRecords::build`], in one pass. `counts` has the number of records of each slot.
    pub(super) fn with_counts(
        counts: impl Iterator<Item = u32>,
        unsorted: impl Iterator<Item = (SlotId, IndexedRecord)>,
        pause: &mut dyn FnMut(),
    ) -> SortedRecords {
        let mut slot_starts = vec![0];
        counts.for_each(|count| slot_starts.push(slot_starts[slot_starts.len() - 1] + count));
        let empty = IndexedRecord { sequence: 0, position: RecordPosition(0) };
        let (mut records, mut next) = (vec![empty; slot_starts[LOG_SLOT_COUNT] as usize], slot_starts.clone());
        for (number, (slot, record)) in (1..).zip(unsorted) {
            if number % RECORDS_PER_STEP == 0 {
                pause();
            }
            records[next[slot.index()] as usize] = record;
            next[slot.index()] += 1;
        }
        assert_eq!(next[..LOG_SLOT_COUNT], slot_starts[1..], "each record was counted");
        let mut sorted_count = 0;
        for range in slot_starts.windows(2).filter(|range| range[1] - range[0] > 1) {
            let records = &mut records[range[0] as usize..range[1] as usize];
            // A stable sort is faster here, because it finds sorted runs.
            records.sort_by_key(|entry| entry.sequence);
            sorted_count += records.len();
            if sorted_count >= RECORDS_PER_STEP * SORTED_PER_READ {
                sorted_count = 0;
                pause();
            }
        }
        SortedRecords { slot_starts, records }
    }

    pub fn slot_records(&self, slot: SlotId) -> &[IndexedRecord] {
        &self.records[self.slot_starts[slot.index()] as usize..self.slot_starts[slot.index() + 1] as usize]
    }

    /// Returns the start of each slot's range, and the positions of all records.
    pub(super) fn into_positions(self) -> (Vec<u32>, Vec<RecordPosition>) {
        // `collect` converts `records` in place, which saves a second allocation. The new items are half as large, so
        // `shrink_to_fit` frees the rest.
        let mut positions: Vec<RecordPosition> = self.records.into_iter().map(|entry| entry.position).collect();
        positions.shrink_to_fit();
        (self.slot_starts, positions)
    }
}
