//! Checks the sequence numbers of all slots after a restart, and decides which records recovery keeps.
//!
//! The journal records of each slot must continue its slot log without a gap. A gap means that the log is damaged, or
//! that a power failure has lost the end of another lane. The `synced` records say which records were durable.
//! Everything that a durable record depends on was durable, too.
//! - If a durable record follows the gap, the log is damaged. The slot is refused and keeps all its records.
//! - Otherwise the lost record was never durable, and recovery drops all records of the slot after the gap. If a
//!   dropped record belongs to a transaction, the other parts are dropped as well, and so are the later records of
//!   their slots. This is repeated until nothing changes.

use std::collections::HashMap;

use super::segment::Segment;
use super::slot_index::{IndexedRecord, RecordPosition, SortedRecords};
use crate::base::key_slot::{SLOT_COUNT, SlotId};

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
pub struct SequenceCheck {
    /// For each slot, the number of records that are kept. The records after them are dropped.
    kept_counts: Vec<u32>,
    pub gaps: Vec<SequenceGap>,
    /// Positions of the dropped records.
    pub dropped: Vec<RecordPosition>,
}

struct Transactions {
    /// For each record that belongs to a transaction, the index of the transaction in `parts`.
    transaction_of: HashMap<RecordPosition, usize>,
    /// Slot and sequence number of each part, by transaction.
    parts: Vec<Vec<(SlotId, u64)>>,
}

struct GapSearch<'a> {
    segments: &'a [Segment],
    sorted: &'a SortedRecords,
    checkpointed: &'a [u64],
    /// For each segment, the offset before which all bytes were durable.
    durable_ends: &'a [usize],
    refused: Vec<bool>,
    result: SequenceCheck,
    /// Dropped records whose transactions were not checked yet.
    pending: Vec<RecordPosition>,
}

impl SequenceCheck {
    /// Checks all slots. Slots in `refused` keep all their records.
    pub fn run(
        segments: &[Segment],
        sorted: &SortedRecords,
        checkpointed: &[u64],
        durable_ends: &[usize],
        refused: Vec<bool>,
    ) -> SequenceCheck {
        let kept = (0..SLOT_COUNT).map(|slot| sorted.slot_records(slot).len() as u32).collect();
        let result = SequenceCheck { kept_counts: kept, gaps: Vec::new(), dropped: Vec::new() };
        let mut search =
            GapSearch { segments, sorted, checkpointed, durable_ends, refused, result, pending: Vec::new() };
        for (slot, last) in checkpointed.iter().enumerate() {
            let expected = last + 1..;
            let mut pairs = sorted.slot_records(slot).iter().zip(expected);
            if let Some(at) = pairs.position(|(entry, expected)| entry.sequence != expected) {
                search.drop_records_from(slot, at);
            }
        }
        if !search.pending.is_empty() {
            search.drop_transactions();
        }
        search.result
    }

    /// Returns the records of a slot that are kept. `records` must contain all records of the slot.
    pub fn kept_records<'a>(&self, slot: usize, records: &'a [IndexedRecord]) -> &'a [IndexedRecord] {
        &records[..self.kept_counts[slot] as usize]
    }
}

impl GapSearch<'_> {
    fn is_durable(&self, position: RecordPosition) -> bool {
        position.offset() < self.durable_ends[position.segment_index()]
    }

    /// Drops the records of a slot from index `at` on. If one of them is durable, refuses the slot instead.
    fn drop_records_from(&mut self, slot: usize, at: usize) {
        let kept = self.result.kept_counts[slot] as usize;
        if self.refused[slot] || at >= kept {
            return;
        }
        let records = &self.sorted.slot_records(slot)[at..kept];
        if records.iter().any(|entry| self.is_durable(entry.position)) {
            self.refused[slot] = true;
            let slot = SlotId::new(slot as u16).expect("below the number of slots");
            let expected = self.checkpointed[slot.index()] + 1 + at as u64;
            self.result.gaps.push(SequenceGap { slot, expected_sequence: expected, position: records[0].position });
            return;
        }
        self.result.kept_counts[slot] = at as u32;
        for entry in records {
            self.result.dropped.push(entry.position);
            self.pending.push(entry.position);
        }
    }

    fn drop_transactions(&mut self) {
        let Transactions { transaction_of, parts } = self.transactions();
        while let Some(position) = self.pending.pop() {
            let Some(transaction) = transaction_of.get(&position) else { continue };
            for (slot, sequence) in &parts[*transaction] {
                let slot = slot.index();
                // Keep the parts that are already in slot logs. This cannot split a transaction: a checkpoint first
                // makes all parts durable, and durable records are never dropped.
                if *sequence > self.checkpointed[slot] {
                    self.drop_records_from(slot, (*sequence - self.checkpointed[slot] - 1) as usize);
                }
            }
        }
    }

    fn transactions(&self) -> Transactions {
        let mut transaction_of = HashMap::new();
        let mut parts: Vec<Vec<(SlotId, u64)>> = Vec::new();
        for (index, segment) in self.segments.iter().enumerate() {
            let mut is_open = false;
            for (offset, record) in segment.records() {
                let Some(slot) = record.header.slot else { continue };
                if record.header.parts_after > 0 && !is_open {
                    parts.push(Vec::new());
                    is_open = true;
                }
                if is_open {
                    transaction_of.insert(RecordPosition::new(index, offset), parts.len() - 1);
                    parts.last_mut().expect("pushed above").push((slot, record.header.sequence));
                }
                is_open &= record.header.parts_after > 0;
            }
        }
        Transactions { transaction_of, parts }
    }
}
