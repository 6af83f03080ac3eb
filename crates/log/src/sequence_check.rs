//! Checks the sequence numbers of all slots after a restart, and decides which records recovery keeps.
//!
//! The journal records of each slot must continue its slot log without a gap. A gap means that the log is damaged, or
//! that a power failure has lost the end of another lane. The `synced` records say which records were durable.
//! Everything that a durable record depends on was durable, too.
//! - If a durable record follows the gap, the log is damaged. The slot is refused and keeps all its records.
//! - Otherwise the lost record was never durable, and recovery drops all records of the slot after the gap. If a
//!   dropped record belongs to a transaction, the other parts are dropped as well, and so are the later records of
//!   their slots. This is repeated until nothing changes.
//!
//! Only records that were not durable can be dropped. So the check needs memory only for these, and only after a gap.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::segment::Segment;
use super::slot_index::{IndexedRecord, RecordPosition, SlotIndex, SortedRecords};
use cairn_base::key_slot::SlotId;

/// A gap before a durable record. The slot of the gap is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceGap {
    pub slot: SlotId,
    /// Sequence number of the missing record.
    pub expected_sequence: u64,
    /// Position of the record after the gap.
    pub position: RecordPosition,
}

/// Result of the check.
#[derive(Default)]
pub struct SequenceCheck {
    pub gaps: Vec<SequenceGap>,
    /// Positions of the dropped records.
    pub dropped: Vec<RecordPosition>,
    /// Highest sequence number of a dropped record, by slot.
    pub last_dropped: BTreeMap<SlotId, u64>,
}

struct Transactions {
    /// For each record of a transaction that was not durable, the index of the transaction in `parts`.
    transaction_of: HashMap<RecordPosition, usize>,
    /// Slot and sequence number of each part, by transaction.
    parts: Vec<Vec<(SlotId, u64)>>,
}

struct GapSearch<'a> {
    segments: &'a [Arc<Segment>],
    index: &'a SlotIndex,
    checkpointed: &'a [u64],
    /// For each segment, the offset before which all bytes were durable.
    durable_ends: &'a [usize],
    /// The records of the index that were not durable.
    unsynced: SortedRecords,
    /// For each slot, the number of records that are dropped. They are its last ones.
    dropped_counts: Vec<usize>,
    refused: Vec<bool>,
    /// For each slot that a gap has refused, the sequence numbers that were expected and found.
    gaps: BTreeMap<SlotId, (u64, u64)>,
    result: SequenceCheck,
    /// Dropped records whose transactions were not checked yet.
    pending: Vec<RecordPosition>,
}

/// Returns the segments that have bytes which were not durable, each with its index.
fn unsynced_segments<'a>(
    segments: &'a [Arc<Segment>],
    durable_ends: &'a [usize],
) -> impl Iterator<Item = (usize, &'a Arc<Segment>)> + Clone {
    segments.iter().enumerate().filter(|(index, segment)| durable_ends[*index] < segment.end())
}

impl SequenceCheck {
    /// Checks all slots. Slots in `refused` keep all their records.
    pub fn run(
        segments: &[Arc<Segment>],
        index: &SlotIndex,
        checkpointed: &[u64],
        durable_ends: &[usize],
        refused: Vec<bool>,
    ) -> SequenceCheck {
        let has_gap =
            |slot: &SlotId| !refused[slot.index()] && !index.totals(*slot).continues(checkpointed[slot.index()]);
        let slots: Vec<SlotId> = SlotId::all_in_log().filter(has_gap).collect();
        if slots.is_empty() {
            return SequenceCheck::default();
        }
        let unsynced = unsynced_segments(segments, durable_ends).flat_map(|(number, segment)| {
            segment.records_in_order(true).filter_map(move |(offset, record)| {
                let (slot, sequence) = (record.header.effect_slot()?, record.header.sequence);
                let is_wanted = offset >= durable_ends[number] && sequence > checkpointed[slot.index()];
                is_wanted.then(|| (slot, IndexedRecord { sequence, position: RecordPosition::new(number, offset) }))
            })
        });
        let mut search = GapSearch {
            segments,
            index,
            checkpointed,
            durable_ends,
            unsynced: SortedRecords::build(unsynced, &mut || ()),
            dropped_counts: vec![0; checkpointed.len()],
            refused,
            gaps: BTreeMap::new(),
            result: SequenceCheck::default(),
            pending: Vec::new(),
        };
        for slot in slots {
            let (mut sequences, mut expected) =
                (index.records(slot).map(|record| record.header.sequence).peekable(), checkpointed[slot.index()] + 1);
            while sequences.next_if_eq(&expected).is_some() {
                expected += 1;
            }
            search.drop_records_from(slot, expected, sequences);
        }
        if !search.pending.is_empty() {
            search.drop_transactions();
        }
        search.locate_gaps();
        search.result
    }

    /// Marks the segments with gaps as damaged, and makes readers skip the dropped records. Nobody else may hold the
    /// segments.
    pub fn mark_segments(&self, segments: &mut [Arc<Segment>]) {
        let mut segments: Vec<_> =
            segments.iter_mut().map(|segment| Arc::get_mut(segment).expect("only recovery has the segment")).collect();
        self.gaps.iter().for_each(|gap| segments[gap.position.segment_index()].mark_damaged());
        let mut dropped = self.dropped.clone();
        dropped.sort_unstable_by_key(|position| (position.segment_index(), position.offset()));
        dropped.into_iter().for_each(|position| segments[position.segment_index()].skip_record(position.offset()));
    }
}

impl GapSearch<'_> {
    /// Drops the records of a slot that follow the record before `expected`. `sequences` begins with their sequence
    /// numbers. If one of them is durable, refuses the slot instead.
    fn drop_records_from(&mut self, slot: SlotId, expected: u64, sequences: impl Iterator<Item = u64>) {
        let (dropped_count, unsynced) = (self.dropped_counts[slot.index()], self.unsynced.slot_records(slot));
        let kept_count = self.index.totals(slot).records as usize - dropped_count;
        let count = kept_count.saturating_sub((expected - self.checkpointed[slot.index()] - 1) as usize);
        if self.refused[slot.index()] || count == 0 {
            return;
        }
        let mut sequences = sequences.take(count).peekable();
        let found = *sequences.peek().expect("the count is above 0");
        let unsynced = &unsynced[..unsynced.len() - dropped_count];
        let records = &unsynced[unsynced.len().saturating_sub(count)..];
        if !records.iter().map(|entry| entry.sequence).eq(sequences) {
            self.refused[slot.index()] = true;
            self.gaps.insert(slot, (expected, found));
            return;
        }
        self.dropped_counts[slot.index()] += count;
        self.result.last_dropped.entry(slot).or_insert(records[count - 1].sequence);
        for entry in records {
            self.result.dropped.push(entry.position);
            self.pending.push(entry.position);
        }
    }

    /// Finds the record after each gap.
    fn locate_gaps(&mut self) {
        let mut located = BTreeMap::new();
        for (index, segment) in self.segments.iter().enumerate().filter(|_| !self.gaps.is_empty()) {
            for (offset, record) in segment.records_in_order(true) {
                if let Some(slot) = record.header.effect_slot()
                    && let Some(&(expected_sequence, found)) = self.gaps.get(&slot)
                    && found == record.header.sequence
                {
                    let position = RecordPosition::new(index, offset);
                    located.insert(slot, SequenceGap { slot, expected_sequence, position });
                }
            }
        }
        assert_eq!(located.len(), self.gaps.len(), "a record follows each gap");
        self.result.gaps = located.into_values().collect();
    }

    fn drop_transactions(&mut self) {
        let Transactions { transaction_of, parts } = self.transactions();
        while let Some(position) = self.pending.pop() {
            let Some(transaction) = transaction_of.get(&position) else { continue };
            for &(slot, sequence) in &parts[*transaction] {
                // Keep the parts that are already in slot logs. This cannot split a transaction: a checkpoint first
                // makes all parts durable, and durable records are never dropped.
                if sequence > self.checkpointed[slot.index()] {
                    self.drop_records_from(slot, sequence, sequence..);
                }
            }
        }
    }

    fn transactions(&self) -> Transactions {
        let mut transaction_of = HashMap::new();
        let mut parts: Vec<Vec<(SlotId, u64)>> = Vec::new();
        for (index, segment) in unsynced_segments(self.segments, self.durable_ends) {
            let mut is_open = false;
            for (offset, record) in segment.records_in_order(true) {
                let Some(slot) = record.header.slot else { continue };
                if record.header.parts_after > 0 && !is_open {
                    parts.push(Vec::new());
                    is_open = true;
                }
                if is_open {
                    if offset >= self.durable_ends[index] {
                        transaction_of.insert(RecordPosition::new(index, offset), parts.len() - 1);
                    }
                    parts.last_mut().expect("pushed above").push((slot, record.header.sequence));
                }
                is_open &= record.header.parts_after > 0;
            }
        }
        Transactions { transaction_of, parts }
    }
}
