//! Writes a slot log piece by piece, for changes that are too large for the buffer of a batch.
//!
//! The bytes go to new extents, or behind the end of the current log. So nothing changes until the batch is published.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::Range;

use super::{SlotLogBatch, SlotLogError, WRITE_BYTES};
use crate::compaction::RawRecord;
use crate::extents::{self, Extent, UNIT_BYTES};
use crate::manifest::{LogMark, SlotLog, Summary};
use crate::record::{self, RECORD_HEADER_BYTES};
use crate::slot_log_reader::{LogChecksum, raw_records};
use crate::space::Purpose;
use crate::tablespace::{Tablespace, TablespaceFileState};
use cairn_base::key_slot::SlotId;

/// A slot log that is being written. It must end with [`SlotLogBatch::commit`] or [`SlotLogBatch::abandon`].
pub struct GrowingLog {
    slot: SlotId,
    /// The log without the bytes in `buffer`. Its record count includes them.
    log: SlotLog,
    checksum: LogChecksum,
    buffer: Vec<u8>,
    /// Number of extents that belong to the current log of the slot. `None` if this log replaces the current one.
    old_extents: Option<usize>,
}

impl GrowingLog {
    /// Returns an empty log that will replace the log of `slot`.
    pub fn replacing(slot: SlotId) -> GrowingLog {
        let (log, checksum) = Default::default();
        GrowingLog { slot, log, checksum, buffer: Vec::new(), old_extents: None }
    }

    pub fn bytes(&self) -> u64 {
        self.log.bytes + self.buffer.len() as u64
    }

    pub fn records(&self) -> u64 {
        self.log.records
    }

    fn new_extents(&self) -> &[Extent] {
        &self.log.extents[self.old_extents.unwrap_or(0)..]
    }

    fn count_record(&mut self, header: &[u8]) {
        self.checksum.add_record(header);
        self.log.records += 1;
    }
}

/// The space that the growing logs of a paused batch use. It stays reserved until the batch continues.
#[derive(Default)]
#[must_use]
pub struct PausedBatch {
    allocated: Vec<Extent>,
    unsynced: BTreeMap<u32, Range<u64>>,
}

impl Tablespace {
    /// Continues a batch after [`SlotLogBatch::pause`]. Dropping the result frees the space of its growing logs.
    pub fn continue_batch(&self, paused: PausedBatch) -> SlotLogBatch<'_> {
        let mut batch = self.start_batch();
        (batch.allocated, batch.unsynced) = (paused.allocated, paused.unsynced);
        batch
    }
}

impl SlotLogBatch<'_> {
    /// Unlocks the tablespace, and keeps the growing logs. No other batch may change their slots meanwhile.
    pub fn pause(mut self) -> PausedBatch {
        assert!(self.changes.is_empty() && self.buffer.is_empty(), "the batch has only growing logs");
        PausedBatch { allocated: take(&mut self.allocated), unsynced: take(&mut self.unsynced) }
    }

    /// Returns a log that continues the current log of `slot`.
    pub fn continue_log(&self, slot: SlotId) -> Result<GrowingLog, SlotLogError> {
        self.continue_after(slot, self.base_version.slot_log(slot).clone())
    }

    /// Returns a log that continues the summary of `slot`. It must end with [`SlotLogBatch::commit_summary`].
    pub(crate) fn continue_summary(&self, slot: SlotId) -> Result<GrowingLog, SlotLogError> {
        let summary = self.base_version.slot_log(slot).summary.as_ref();
        self.continue_after(slot, summary.map_or_else(SlotLog::default, |summary| summary.log.clone()))
    }

    fn continue_after(&self, slot: SlotId, log: SlotLog) -> Result<GrowingLog, SlotLogError> {
        if let Some(tail) = log.extents.last() {
            self.base_version.usable_file(slot, *tail).map_err(SlotLogError::Refused)?;
        }
        let (checksum, old_extents) = (LogChecksum::resume(log.checksum, log.records), Some(log.extents.len()));
        Ok(GrowingLog { slot, log, checksum, buffer: Vec::new(), old_extents })
    }

    /// Adds whole records in slot log format.
    pub fn add_records(&mut self, to: &mut GrowingLog, records: &[u8], pause: &mut dyn FnMut()) -> io::Result<()> {
        raw_records(records).for_each(|raw| to.count_record(raw));
        self.add_bytes(to, records, pause)
    }

    /// Adds whole records in slot log format, with this sequence number and time instead of their own.
    pub fn add_renumbered(
        &mut self,
        to: &mut GrowingLog,
        records: &[u8],
        sequence: u64,
        time_ms: u64,
    ) -> io::Result<()> {
        let mut at = to.buffer.len();
        to.buffer.extend_from_slice(records);
        while at < to.buffer.len() {
            let length = record::renumber(&mut to.buffer[at..], sequence, time_ms);
            to.checksum.add_record(&to.buffer[at..at + length]);
            to.log.records += 1;
            at += length;
        }
        if to.buffer.len() >= WRITE_BYTES { self.write_buffer(to) } else { Ok(()) }
    }

    /// Returns a function that writes the bytes of this batch to the disk, so that `publish` needs less time. Another
    /// thread can run it. After its error, the caller must drop the batch.
    pub fn write_back_job(&self) -> impl FnOnce() -> io::Result<()> + Send + use<> {
        let (files, unsynced) = (self.writer.files.clone(), self.unsynced.clone());
        move || {
            unsynced.into_iter().try_for_each(|(number, range)| match files.get(&number) {
                Some(TablespaceFileState::Ready(open)) => open.file.write_back(range),
                _ => Ok(()),
            })
        }
    }

    /// Adds a record of the journal. Needs no memory for a copy of the record.
    pub fn add_journal_record(
        &mut self,
        to: &mut GrowingLog,
        (raw, _): RawRecord<'_>,
        pause: &mut dyn FnMut(),
    ) -> io::Result<()> {
        let header = record::slot_log_header(raw);
        to.count_record(&header);
        self.add_bytes(to, &header, pause)?;
        self.add_bytes(to, &raw[RECORD_HEADER_BYTES..], pause)
    }

    fn add_bytes(&mut self, to: &mut GrowingLog, bytes: &[u8], pause: &mut dyn FnMut()) -> io::Result<()> {
        for piece in bytes.chunks(WRITE_BYTES) {
            to.buffer.extend_from_slice(piece);
            if to.buffer.len() >= WRITE_BYTES {
                self.write_buffer(to)?;
                pause();
            }
        }
        Ok(())
    }

    /// Writes the buffer of `growing` and frees it. More records can follow.
    pub fn release_buffer(&mut self, growing: &mut GrowingLog) -> io::Result<()> {
        self.write_buffer(growing)?;
        growing.buffer = Vec::new();
        Ok(())
    }

    fn write_buffer(&mut self, growing: &mut GrowingLog) -> io::Result<()> {
        let GrowingLog { log, buffer, old_extents, .. } = growing;
        if buffer.is_empty() {
            return Ok(());
        }
        let purpose = if old_extents.is_some() { Purpose::Growth } else { Purpose::Reclaim };
        if !self.has_space_for(buffer.len() as u64, purpose)? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let (start, end, capacity) = (log.bytes, log.bytes + buffer.len() as u64, log.capacity_bytes());
        for units in extents::extents_for_growth(capacity / UNIT_BYTES, end.saturating_sub(capacity)) {
            log.extents.push(self.allocate(units)?);
        }
        SlotLogBatch::check_extents(log)?;
        // Before a write to a part of a page, the system would read this page.
        let (padded_end, mut extent_start) = (end.next_multiple_of(UNIT_BYTES), 0);
        buffer.resize((padded_end - start) as usize, 0);
        for extent in &log.extents {
            let (from, to) = (start.max(extent_start), padded_end.min(extent_start + extent.bytes()));
            if from < to {
                let Some(TablespaceFileState::Ready(open)) = self.writer.files.get(&extent.file) else {
                    return Err(io::ErrorKind::NotFound.into());
                };
                let offset = extent.offset_bytes() + from - extent_start;
                open.file.write_at(&buffer[(from - start) as usize..(to - start) as usize], offset)?;
                let dirty = self.unsynced.entry(extent.file).or_insert(offset..offset);
                *dirty = dirty.start.min(offset)..dirty.end.max(offset + to - from);
            }
            extent_start += extent.bytes();
        }
        self.added_bytes += end - start;
        log.bytes = end;
        buffer.clear();
        Ok(())
    }

    /// Makes `growing` the log of its slot in the next version. After an error, the log is abandoned.
    pub fn commit(&mut self, mut growing: GrowingLog, last_sequence: u64, restorable_from_ms: u64) -> io::Result<()> {
        if let Err(error) = self.write_buffer(&mut growing) {
            self.abandon(growing);
            return Err(error);
        }
        let GrowingLog { slot, mut log, checksum, old_extents, .. } = growing;
        let before = self.base_version.slot_log(slot);
        log.checksum = checksum.value();
        log.last_sequence = last_sequence;
        log.restorable_from_ms = before.restorable_from_ms.max(restorable_from_ms);
        if old_extents.is_none() {
            log.compacted_bytes = log.bytes;
            self.freed.extend(before.all_extents());
        }
        self.changes.push((slot, log));
        Ok(())
    }

    /// Like [`SlotLogBatch::commit`], for a summary of the records before `covered`.
    pub(crate) fn commit_summary(&mut self, growing: GrowingLog, covered: LogMark) -> io::Result<()> {
        let before = self.base_version.slot_log(growing.slot).clone();
        self.commit(growing, before.last_sequence, 0)?;
        let (_, log) = self.changes.last_mut().expect("the commit has added a change");
        let summary = Summary { log: std::mem::replace(log, before), covered };
        log.summary = Some(summary.into());
        Ok(())
    }

    /// Returns the space of `growing` to the file system. The slot keeps its log.
    pub fn abandon(&mut self, growing: GrowingLog) {
        self.suspend(&growing);
        growing.new_extents().iter().for_each(|extent| self.writer.free_space.release(*extent));
        self.writer.punch_holes(0, &mut || ());
    }

    /// Keeps the extents of `growing` reserved after this batch, so that a later batch can resume the log. The log is
    /// valid only if this batch is published.
    pub fn suspend(&mut self, growing: &GrowingLog) {
        self.allocated.retain(|extent| !growing.new_extents().contains(extent));
    }

    /// Continues a log that was suspended.
    pub fn resume(&mut self, growing: &GrowingLog) {
        self.allocated.extend_from_slice(growing.new_extents());
    }
}
