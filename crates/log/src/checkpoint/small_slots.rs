//! Decides what a checkpoint does with a slot, and makes the new records of a small slot in memory. Any thread can do
//! this. Only the thread of the checkpoint stores the result.

use std::sync::Arc;

use super::tiered_slots::{self, TieredSlots};
use super::{CheckpointOptions, CheckpointOutcome, CheckpointSlotError, LiveSlots, Pacer, PendingRecords, SlotProblem};
use crate::compaction::{CompactionStats, Compactor, EffectClassifier, HistoryRebuilder, LiveKeyCounter};
use crate::extents::UNIT_BYTES;
use crate::manifest::SlotLog;
use crate::slot_log_batch::{SlotLogBatch, SlotLogChange};
use crate::space::Purpose;
use crate::tablespace::TablespaceVersion;
use cairn_base::hash::KeyHasher;
use cairn_base::key_slot::SlotId;

/// Extra growth that a slot log needs before its next compaction. The log must reach
/// `1.5 * compacted_bytes + COMPACTION_SLACK_BYTES` bytes.
const COMPACTION_SLACK_BYTES: u64 = 4096;
/// Threshold for compaction: at least one third of the records in a slot log must be superseded.
const DEAD_RECORDS_DIVISOR: u64 = 3;

/// What all threads of a checkpoint share.
pub(super) struct SlotRules {
    pub classifier: Arc<dyn EffectClassifier>,
    pub new_rebuilder: Box<dyn Fn() -> Box<dyn HistoryRebuilder> + Send + Sync>,
    pub key_counter: Arc<dyn LiveKeyCounter>,
    pub hasher: KeyHasher,
    /// Source of the bases of large slots. Without it, no slot counts as large.
    pub live_slots: Option<Box<dyn LiveSlots>>,
    /// A slot is large if its records or its keys have more bytes than this.
    pub large_slot_bytes: u64,
    pub tiered_slots: Option<Box<dyn TieredSlots>>,
}

pub(super) enum SlotPlan {
    Append,
    Compact,
    CompactLarge,
}

impl SlotRules {
    /// Returns `None` if the slot needs no images.
    pub fn tiered(&self, slot: SlotId) -> Option<&dyn TieredSlots> {
        self.tiered_slots.as_deref().filter(|_| slot != SlotId::CATALOG)
    }

    pub fn plan(
        &self,
        slot: SlotId,
        log: &SlotLog,
        pending: &PendingRecords<'_>,
        options: &CheckpointOptions<'_>,
        pacer: &mut dyn Pacer,
    ) -> SlotPlan {
        if !self.is_compaction_due(log, pending, options) {
            return SlotPlan::Append;
        } else if slot == SlotId::CATALOG {
            // It has no keys from which a base could be read.
            return SlotPlan::Compact;
        }
        let is_large = self.tiered(slot).is_some()
            || log.bytes + pending.bytes > self.large_slot_bytes
            || self.live_slots.as_ref().is_some_and(|live| live.is_larger_than(slot, self.large_slot_bytes, pacer));
        if is_large { SlotPlan::CompactLarge } else { SlotPlan::Compact }
    }

    pub fn is_compaction_due(
        &self,
        log: &SlotLog,
        pending: &PendingRecords<'_>,
        options: &CheckpointOptions<'_>,
    ) -> bool {
        options.compact_all || pending.count > 0 && self.needs_compaction(pending.slot, log, pending)
    }

    /// Returns true if the slot log has grown enough and has enough superseded records for a compaction.
    fn needs_compaction(&self, slot: SlotId, log: &SlotLog, pending: &PendingRecords<'_>) -> bool {
        if let Some(tiered) = self.tiered(slot) {
            return tiered_slots::is_compaction_due(tiered, slot, log);
        }
        let bytes = log.bytes + pending.bytes;
        if bytes < log.compacted_bytes + log.compacted_bytes / 2 + COMPACTION_SLACK_BYTES {
            return false;
        }
        let records = log.records + pending.count;
        self.key_counter
            .live_keys(slot)
            .is_none_or(|live| records.saturating_sub(live) >= records.div_ceil(DEAD_RECORDS_DIVISOR))
    }
}

/// The working memory of one thread.
pub(super) struct SlotRewriter {
    rebuilder: Box<dyn HistoryRebuilder>,
    pub compactor: Compactor,
    /// Content of the slot log that is being compacted.
    pub read_buffer: Vec<u8>,
}

impl SlotRewriter {
    pub fn new(rules: &SlotRules) -> SlotRewriter {
        let compactor = Compactor::new(rules.hasher.clone());
        SlotRewriter { rebuilder: (rules.new_rebuilder)(), compactor, read_buffer: Vec::new() }
    }

    pub fn free_buffers(&mut self, rules: &SlotRules) {
        (self.compactor, self.read_buffer) = (Compactor::new(rules.hasher.clone()), Vec::new());
    }

    /// Writes the pending records that are not superseded to `out`.
    pub fn drop_superseded(
        &mut self,
        rules: &SlotRules,
        slot: SlotId,
        pending: &PendingRecords<'_>,
        options: &CheckpointOptions<'_>,
        out: &mut Vec<u8>,
    ) -> NewRecords {
        let stats = self.compactor.drop_superseded(&*rules.classifier, pending.records(), options.keep_from_ms, out);
        NewRecords::new(slot, Placement::Append, pending, stats)
    }

    /// Writes a new log to `out`, which includes the pending records. After an error, `out` is unchanged.
    pub fn compact(
        &mut self,
        rules: &SlotRules,
        version: &TablespaceVersion,
        slot: SlotId,
        pending: &PendingRecords<'_>,
        options: &CheckpointOptions<'_>,
        out: &mut Vec<u8>,
    ) -> Result<NewRecords, SlotProblem> {
        let mut stored = version.read_log(slot, &mut self.read_buffer).map_err(SlotProblem::SlotLog)?;
        let (mut fault, start) = (None, out.len());
        let checked = stored
            .by_ref()
            .map_while(|stored| stored.map(|stored| (stored.raw, 0)).map_err(|found| fault = Some(found)).ok());
        let (records, keep_from_ms) = (checked.chain(pending.records()), options.keep_from_ms);
        self.compactor.copies_short_histories = !options.compact_all;
        let stats = self.compactor.compact(&*rules.classifier, &mut *self.rebuilder, slot, records, keep_from_ms, out);
        if let Some(fault) = fault {
            out.truncate(start);
            return Err(SlotProblem::SlotLog(fault));
        }
        let mut stats = stats.map_err(|error| SlotProblem::Rebuild { slot, error })?;
        stats.restorable_from_ms = stats.restorable_from_ms.max(version.slot_log(slot).restorable_from_ms);
        Ok(NewRecords::new(slot, Placement::Replace, pending, stats))
    }
}

enum Placement {
    Append,
    Replace,
}

/// Describes records that [`SlotRewriter`] has written to a buffer.
pub(super) struct NewRecords {
    slot: SlotId,
    placement: Placement,
    pending_count: u64,
    last_sequence: u64,
    stats: CompactionStats,
}

impl NewRecords {
    fn new(slot: SlotId, placement: Placement, pending: &PendingRecords<'_>, stats: CompactionStats) -> NewRecords {
        let (pending_count, last_sequence) = (pending.count, pending.last_sequence);
        NewRecords { slot, placement, pending_count, last_sequence, stats }
    }

    /// Stores the records, which begin at `buffer_start` in the buffer of the batch.
    pub fn store(
        self,
        buffer_start: usize,
        batch: &mut SlotLogBatch<'_>,
        outcome: &mut CheckpointOutcome,
    ) -> Result<(), CheckpointSlotError> {
        let NewRecords { slot, placement, pending_count, last_sequence, stats } = self;
        let bytes = (batch.buffer().len() - buffer_start) as u64;
        let old_units = batch.base_version().slot_log(slot).bytes.div_ceil(UNIT_BYTES);
        let grows = matches!(placement, Placement::Append) || bytes.div_ceil(UNIT_BYTES) > old_units;
        SlotProblem::check_space(slot, batch, buffer_start, if grows { Purpose::Growth } else { Purpose::Reclaim })?;
        let change = SlotLogChange { buffer_start, last_sequence, restorable_from_ms: stats.restorable_from_ms };
        match placement {
            Placement::Append => {
                batch.append(slot, change)?;
                outcome.count_append(pending_count, stats.records, bytes);
            }
            Placement::Replace => {
                batch.replace(slot, change)?;
                outcome.count_compaction(batch.base_version().slot_log(slot), pending_count, stats.records, bytes);
            }
        }
        Ok(())
    }

    /// Like [`NewRecords::store`], for records in another buffer.
    pub fn store_copy(
        self,
        records: &[u8],
        batch: &mut SlotLogBatch<'_>,
        outcome: &mut CheckpointOutcome,
    ) -> Result<(), CheckpointSlotError> {
        let start = batch.buffer().len();
        batch.buffer().extend_from_slice(records);
        self.store(start, batch, outcome)
    }
}
