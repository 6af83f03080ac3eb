//! Checkpoints of large slots, which need little memory whatever the size of the slot is.
//!
//! A replay would need memory for the log and for a second copy of the keys. So the new base of a large slot comes
//! from the live data set: its keys as they are at one sequence number. The new log is this base, followed by the
//! records with higher numbers.
//!
//! A base may have to wait, in extents that no manifest names. A later checkpoint then uses it, and a restart discards
//! it. There are two reasons:
//! - The base has changes that are newer than the sealed segments. The logs of other slots lack the other parts of
//!   their transactions, and a snapshot from these logs would show that.
//! - The base replaces all history up to its time, and some of this history must be kept.

use std::io;

use super::{
    CheckpointOptions, CheckpointOutcome, CheckpointSlotError, Checkpointer, PUBLISH_BYTES_MIN, Pacer, PendingRecords,
    SlotProblem,
};
use crate::journal_health::is_disk_full;
use crate::record;
use crate::slot_log_batch::{GrowingLog, SlotLogBatch};
use cairn_base::key_slot::SlotId;

/// Size of the runs of records in which superseded records are dropped.
const RUN_BYTES: usize = 1 << 20;

/// The slots of the live data set.
pub trait LiveSlots: Send + Sync {
    /// Returns true if the keys of a slot use more than `bytes` of memory.
    fn is_larger_than(&self, slot: SlotId, bytes: u64, pacer: &mut dyn Pacer) -> bool;

    /// Passes records to `write` that rebuild the slot as it is now. Each call of `write` gets whole records in slot log
    /// format.
    fn write_base(
        &self,
        slot: SlotId,
        pacer: &mut dyn Pacer,
        write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<BaseMoment>;
}

/// The moment that a base shows.
#[derive(Clone, Copy)]
pub struct BaseMoment {
    /// Sequence number of the last change in the base.
    pub sequence: u64,
    pub time_ms: u64,
}

/// A base that has not replaced the log of its slot yet.
pub(super) struct Base {
    pub log: GrowingLog,
    pub moment: BaseMoment,
}

/// The checkpoint of one slot.
pub(super) struct SlotJob<'j, 't> {
    pub slot: SlotId,
    pub pending: &'j PendingRecords<'j>,
    pub options: &'j CheckpointOptions<'j>,
    pub batch: &'j mut SlotLogBatch<'t>,
    pub outcome: &'j mut CheckpointOutcome,
    pub pacer: &'j mut dyn Pacer,
}

impl SlotJob<'_, '_> {
    /// Converts an error of writing a log of `bytes`. If a large change does not fit on the disk, the checkpoint
    /// continues with the other slots.
    fn write_error(&self, error: io::Error, bytes: u64) -> CheckpointSlotError {
        let old_bytes = self.batch.base_version().slot_log(self.slot).bytes + self.pending.bytes;
        match is_disk_full(&error) && bytes.max(old_bytes) > PUBLISH_BYTES_MIN {
            true => SlotProblem::NoSpace { slot: self.slot, bytes: bytes as usize }.into(),
            false => CheckpointSlotError::Io(error),
        }
    }

    /// Abandons `log` after an error.
    fn fail(&mut self, log: GrowingLog, error: CheckpointSlotError) -> CheckpointSlotError {
        self.batch.abandon(log);
        error
    }
}

impl Checkpointer {
    /// Replaces the log of a large slot by a new base and the later records. Returns false if the base must wait. Then
    /// the log is unchanged.
    pub(super) fn compact_large_slot(&mut self, job: &mut SlotJob<'_, '_>) -> Result<bool, CheckpointSlotError> {
        let base = match self.waiting_bases.remove(&job.slot) {
            Some(base) => {
                job.batch.resume(&base.log);
                base
            }
            None => self.write_base(job)?,
        };
        let is_ahead = base.moment.sequence > job.pending.last_sequence;
        if is_ahead && job.options.segments.is_empty() {
            // The disk is too full for a rotation, so the base must not keep its space.
            job.batch.abandon(base.log);
            return Ok(false);
        }
        if is_ahead || base.moment.time_ms >= job.options.keep_from_ms {
            job.batch.suspend(&base.log);
            self.waiting_bases.insert(job.slot, base);
            return Ok(false);
        }
        let Base { mut log, moment } = base;
        let dropped_until_ms = match self.add_later_records(job, &mut log, moment.sequence) {
            Ok(time_ms) => time_ms,
            Err(error) => return Err(job.fail(log, error)),
        };
        let (bytes, records) = (log.bytes(), log.records());
        let committed = job.batch.commit(log, job.pending.last_sequence, moment.time_ms.max(dropped_until_ms));
        committed.map_err(|error| job.write_error(error, bytes))?;
        let (old, pending_records) = (job.batch.base_version().slot_log(job.slot), job.pending.count);
        job.outcome.count_compaction(old, pending_records, records, bytes);
        Ok(true)
    }

    fn write_base(&self, job: &mut SlotJob<'_, '_>) -> Result<Base, CheckpointSlotError> {
        let live = self.rules.live_slots.as_ref().expect("only a checkpointer with live slots has large slots");
        let (slot, mut log, mut has_write_failed) = (job.slot, GrowingLog::replacing(job.slot), false);
        let written = live.write_base(slot, job.pacer, &mut |records| {
            job.batch.add_records(&mut log, records, &mut || ()).inspect_err(|_| has_write_failed = true)
        });
        let error = match written {
            Ok(moment) if moment.sequence >= job.pending.last_sequence => return Ok(Base { log, moment }),
            Ok(_) => SlotProblem::Rebuild { slot, error: "its keys in memory are older than its log".into() }.into(),
            Err(error) if has_write_failed || job.pacer.is_cancelled() => job.write_error(error, log.bytes()),
            Err(error) => SlotProblem::Rebuild { slot, error: error.to_string() }.into(),
        };
        Err(job.fail(log, error))
    }

    /// Adds the records after `sequence` to a base. Returns the time of the last record that was dropped, or 0.
    fn add_later_records(
        &mut self,
        job: &mut SlotJob<'_, '_>,
        log: &mut GrowingLog,
        sequence: u64,
    ) -> Result<u64, CheckpointSlotError> {
        let version = job.batch.base_version().clone();
        if version.slot_log(job.slot).last_sequence > sequence {
            version.visit_log(job.slot, &mut self.rewriter.read_buffer, |stored| {
                job.pacer.pause();
                if stored.record.header.sequence <= sequence {
                    return Ok(());
                }
                job.batch.add_records(log, stored.raw, &mut || ()).map_err(|error| job.write_error(error, log.bytes()))
            })?;
        }
        self.add_pending_records(job, log, sequence).map_err(|error| job.write_error(error, log.bytes()))
    }

    /// Appends the pending records of a slot to its log.
    pub(super) fn append_to_large_slot(&mut self, job: &mut SlotJob<'_, '_>) -> Result<(), CheckpointSlotError> {
        let mut log = job.batch.continue_log(job.slot)?;
        let (bytes_before, records_before) = (log.bytes(), log.records());
        let dropped_until_ms = match self.add_pending_records(job, &mut log, 0) {
            Ok(time_ms) => time_ms,
            Err(error) => return Err(job.fail(log, job.write_error(error, job.pending.bytes))),
        };
        let (bytes, records) = (log.bytes() - bytes_before, log.records() - records_before);
        let committed = job.batch.commit(log, job.pending.last_sequence, dropped_until_ms);
        committed.map_err(|error| job.write_error(error, bytes))?;
        job.outcome.count_append(job.pending.count, records, bytes);
        Ok(())
    }

    /// Adds the pending records after `sequence` to `log`. Returns the time of the last record that was dropped, or 0.
    fn add_pending_records(
        &mut self,
        job: &mut SlotJob<'_, '_>,
        log: &mut GrowingLog,
        sequence: u64,
    ) -> io::Result<u64> {
        let SlotJob { pending, options, batch, pacer, .. } = job;
        let mut rest =
            pending.records().skip_while(|(raw, _)| record::read_trusted(raw).0.header.sequence <= sequence).peekable();
        let (mut run, mut kept, mut dropped_until_ms) = (Vec::new(), Vec::new(), 0);
        while let Some(first) = rest.next() {
            if pacer.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let mut bytes = first.0.len();
            run.clear();
            run.push(first);
            while let Some(next) = rest.next_if(|(raw, _)| bytes + raw.len() <= RUN_BYTES) {
                bytes += next.0.len();
                run.push(next);
            }
            if run.len() == 1 {
                batch.add_journal_record(log, first, &mut || pacer.pause())?;
            } else {
                kept.clear();
                let stats = self.rewriter.compactor.drop_superseded(
                    &*self.rules.classifier,
                    run.iter().copied(),
                    options.keep_from_ms,
                    &mut kept,
                );
                dropped_until_ms = dropped_until_ms.max(stats.restorable_from_ms);
                batch.add_records(log, &kept, &mut || pacer.pause())?;
            }
            pacer.pause();
        }
        Ok(dropped_until_ms)
    }
}
