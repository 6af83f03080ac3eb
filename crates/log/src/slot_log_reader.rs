//! Reads the log of one slot and checks it.
//!
//! The log is read into a buffer of the caller, as a whole or in windows. The iterator then checks each record:
//! checksum, slot, sequence number and padding. After the last record it checks the number of records and the checksum
//! of the log. The first fault ends the iteration with a [`SlotFault`], which contains the position.
//!
//! Sequence numbers ascend. They can repeat in the compacted part of the log. There, compaction replaces a group of
//! records with new records. Each new record gets the last sequence number of the group. Outside of this part, only a
//! record of the kind `Image` repeats a number.

use std::fmt;

use super::manifest::{LogMark, SlotLog};
use super::record::{self, RECORD_HEADER_BYTES, Record, RecordKind, RecordReadResult};
use super::tablespace::{TablespaceVersion, tablespace_file_name};
use cairn_base::key_slot::SlotId;

/// Size of the windows of [`TablespaceVersion::visit_log`]. A larger record gets a window of its own.
const WINDOW_BYTES: u64 = if cfg!(test) { 512 } else { 1 << 20 };

/// Why the log of a slot is refused, and where the fault is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotFault {
    pub slot: SlotId,
    /// File and offset of the fault. The offset is 0 if the file cannot be used.
    pub file: String,
    pub offset: u64,
    pub cause: SlotFaultCause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotFaultCause {
    /// The tablespace file is missing, or its header is wrong.
    File(String),
    /// The disk returned an error.
    Io(String),
    Record(record::RecordFault),
    /// There are only zeros where a record must begin.
    NotWritten,
    /// The record is valid, but its padding is not zero.
    Padding,
    /// The record is valid, but it belongs to another slot or to none.
    WrongSlot(Option<SlotId>),
    /// The record is valid, but its sequence number does not follow the previous one.
    WrongOrder {
        previous: u64,
        found: u64,
    },
    /// The sequence number is above the last one in the manifest.
    AboveLastSequence {
        last: u64,
        found: u64,
    },
    /// All records are valid, but their number differs from the manifest.
    WrongCount {
        expected: u64,
        found: u64,
    },
    /// All records are valid, but the checksum of the log differs from the manifest.
    LogChecksum,
}

impl fmt::Display for SlotFaultCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotFaultCause::File(why) => write!(formatter, "{why}"),
            SlotFaultCause::Io(error) => write!(formatter, "cannot be read: {error}"),
            SlotFaultCause::Record(fault) => write!(formatter, "{fault}"),
            SlotFaultCause::NotWritten => write!(formatter, "a record is missing, nothing was written there"),
            SlotFaultCause::Padding => write!(formatter, "the padding of a record is damaged"),
            SlotFaultCause::WrongSlot(Some(slot)) => write!(formatter, "the record belongs to slot {}", slot.number()),
            SlotFaultCause::WrongSlot(None) => write!(formatter, "the record belongs to no slot"),
            SlotFaultCause::WrongOrder { previous, found } => {
                write!(formatter, "record {found} follows record {previous}")
            }
            SlotFaultCause::AboveLastSequence { last, found } => {
                write!(formatter, "record {found} is above {last}, the last one in the manifest")
            }
            SlotFaultCause::WrongCount { expected, found } => {
                write!(formatter, "the log has {found} records instead of {expected}")
            }
            SlotFaultCause::LogChecksum => write!(formatter, "bad checksum of the log"),
        }
    }
}

impl fmt::Display for SlotFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SlotFault { slot, file, offset, cause } = self;
        write!(formatter, "slot {}: {file} at {offset}: {cause}", slot.number())
    }
}

impl std::error::Error for SlotFault {}

/// A valid record of a slot log, and its bytes with header and padding.
#[derive(Clone, Copy, Debug)]
pub struct StoredRecord<'a> {
    pub record: Record<'a>,
    pub raw: &'a [u8],
}

/// Iterator over the records of a slot log. Checks each record.
pub struct SlotLogRecords<'a> {
    bytes: &'a [u8],
    check: LogCheck<'a>,
}

/// State of the check of a log.
struct LogCheck<'a> {
    slot: SlotId,
    log: &'a SlotLog,
    is_summary: bool,
    /// The place at which the check ends.
    end: LogMark,
    /// Offset of the next record in the log.
    offset: usize,
    last_sequence: u64,
    record_count: u64,
    checksum: LogChecksum,
    is_finished: bool,
}

impl TablespaceVersion {
    /// Reads the log of a slot into `buffer`. Returns an iterator over its records.
    pub fn read_log<'a>(&'a self, slot: SlotId, buffer: &'a mut Vec<u8>) -> Result<SlotLogRecords<'a>, SlotFault> {
        Ok(SlotLogRecords { bytes: self.read_bytes(slot, buffer)?, check: LogCheck::new(slot, self.slot_log(slot)) })
    }

    /// Calls `visit` with each record of the log of a slot, until the first error. `buffer` never holds the whole of a
    /// large log.
    pub fn visit_log<E: From<SlotFault>>(
        &self,
        slot: SlotId,
        buffer: &mut Vec<u8>,
        visit: impl FnMut(StoredRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.visit_checked(LogCheck::new(slot, self.slot_log(slot)), buffer, visit)
    }

    /// Like [`TablespaceVersion::visit_log`], for the records between two marks.
    pub(super) fn visit_between<E: From<SlotFault>>(
        &self,
        slot: SlotId,
        (start, end): (LogMark, LogMark),
        buffer: &mut Vec<u8>,
        visit: impl FnMut(StoredRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (offset, checksum) = (start.bytes as usize, LogChecksum::resume(start.checksum, start.records));
        let whole = LogCheck::new(slot, self.slot_log(slot));
        self.visit_checked(LogCheck { end, offset, record_count: start.records, checksum, ..whole }, buffer, visit)
    }

    /// Like [`TablespaceVersion::visit_log`], for the summary of a slot.
    pub(super) fn visit_summary<E: From<SlotFault>>(
        &self,
        slot: SlotId,
        summary: &SlotLog,
        buffer: &mut Vec<u8>,
        visit: impl FnMut(StoredRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.visit_checked(LogCheck { is_summary: true, ..LogCheck::new(slot, summary) }, buffer, visit)
    }

    fn visit_checked<E: From<SlotFault>>(
        &self,
        mut check: LogCheck<'_>,
        buffer: &mut Vec<u8>,
        mut visit: impl FnMut(StoredRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut wanted_bytes = WINDOW_BYTES;
        loop {
            let start = check.offset as u64;
            let end = check.end.bytes.min(start + wanted_bytes);
            let mut rest = self.read_range(check.slot, check.log, start..end, buffer)?;
            loop {
                // If the header is damaged, the check reports that.
                let record_bytes = record::read_header(rest).map_or(RECORD_HEADER_BYTES, |(_, bytes)| bytes);
                if record_bytes > rest.len() && end < check.end.bytes {
                    wanted_bytes = WINDOW_BYTES.max(record_bytes as u64);
                    break;
                }
                let Some(stored) = check.next(rest).transpose()? else { return Ok(()) };
                rest = &rest[stored.raw.len()..];
                visit(stored)?;
            }
        }
    }
}

impl<'a> SlotLogRecords<'a> {
    /// Returns all bytes of the log. They may be unchecked.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Checks all remaining records and the end of the log.
    pub fn check_all(mut self) -> Result<(), SlotFault> {
        self.try_for_each(|stored| stored.map(drop))
    }
}

impl<'a> LogCheck<'a> {
    fn new(slot: SlotId, log: &'a SlotLog) -> LogCheck<'a> {
        let (offset, last_sequence, record_count, checksum) = Default::default();
        let end = log.end();
        LogCheck {
            slot,
            log,
            is_summary: false,
            end,
            offset,
            last_sequence,
            record_count,
            checksum,
            is_finished: false,
        }
    }

    /// Checks the record at the start of `rest`. If `rest` is empty, checks the end of the log.
    #[inline]
    fn next<'b>(&mut self, rest: &'b [u8]) -> Option<Result<StoredRecord<'b>, SlotFault>> {
        if self.is_finished {
            return None;
        }
        match self.read_next(rest) {
            Ok(stored) => stored.map(Ok),
            Err(cause) => Some(Err(self.fault(cause))),
        }
    }

    fn fault(&mut self, cause: SlotFaultCause) -> SlotFault {
        self.is_finished = true;
        let at = self.offset as u64;
        let mut begin = 0;
        let place = self.log.extents.iter().find_map(|extent| {
            let within = at - begin;
            begin += extent.bytes();
            (within < extent.bytes()).then(|| (tablespace_file_name(extent.file), extent.offset_bytes() + within))
        });
        // The position is after the last extent, or the log has no extents.
        let (file, offset) = place.unwrap_or_else(|| match self.log.extents.last() {
            Some(last) => (tablespace_file_name(last.file), last.offset_bytes() + last.bytes()),
            None => (super::manifest::FILE_NAME.to_owned(), 0),
        });
        SlotFault { slot: self.slot, file, offset, cause }
    }

    fn read_next<'b>(&mut self, rest: &'b [u8]) -> Result<Option<StoredRecord<'b>>, SlotFaultCause> {
        let log = self.log;
        if rest.is_empty() {
            self.is_finished = true;
            if self.record_count != self.end.records {
                return Err(SlotFaultCause::WrongCount { expected: self.end.records, found: self.record_count });
            }
            return if std::mem::take(&mut self.checksum).value() == self.end.checksum {
                Ok(None)
            } else {
                Err(SlotFaultCause::LogChecksum)
            };
        }
        let (record, total) = match record::read(rest, 0) {
            RecordReadResult::Valid(record, total) => (record, total),
            RecordReadResult::Empty => return Err(SlotFaultCause::NotWritten),
            RecordReadResult::Corrupt(fault) => return Err(SlotFaultCause::Record(fault)),
        };
        let header = record.header;
        if header.slot != Some(self.slot) {
            return Err(SlotFaultCause::WrongSlot(header.slot));
        }
        if matches!(header.kind, RecordKind::Keys | RecordKind::Part) && !self.is_summary {
            return Err(SlotFaultCause::Record(record::RecordFault::Invalid));
        }
        let in_base = (self.offset as u64) < log.compacted_bytes;
        let may_repeat = (in_base || header.kind == RecordKind::Image || self.is_summary) && self.last_sequence > 0;
        if header.sequence < self.last_sequence || header.sequence == self.last_sequence && !may_repeat {
            return Err(SlotFaultCause::WrongOrder { previous: self.last_sequence, found: header.sequence });
        }
        if header.sequence > log.last_sequence {
            return Err(SlotFaultCause::AboveLastSequence { last: log.last_sequence, found: header.sequence });
        }
        let raw = &rest[..total];
        if raw[RECORD_HEADER_BYTES + record.effect.bytes().len()..].iter().any(|byte| *byte != 0) {
            return Err(SlotFaultCause::Padding);
        }
        self.checksum.add_record(raw);
        self.last_sequence = header.sequence;
        self.record_count += 1;
        self.offset += total;
        Ok(Some(StoredRecord { record, raw }))
    }
}

impl<'a> Iterator for SlotLogRecords<'a> {
    type Item = Result<StoredRecord<'a>, SlotFault>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.check.next(&self.bytes[self.check.offset..])
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // There is one more item if a fault follows the last record.
        (0, Some(self.check.log.records.saturating_sub(self.check.record_count) as usize + 1))
    }
}

/// The checksum of a slot log: the CRC32 of the checksum fields of all records.
pub struct LogChecksum {
    hasher: crc32fast::Hasher,
    /// Checksum fields that are not in `hasher` yet. One call for many short fields is faster.
    pending: [u8; LogChecksum::PENDING_BYTES],
    len: usize,
}

impl Default for LogChecksum {
    fn default() -> LogChecksum {
        LogChecksum::resume(0, 0)
    }
}

impl LogChecksum {
    const PENDING_BYTES: usize = 256;

    /// Continues the checksum of a log with `records` records.
    pub fn resume(checksum: u32, records: u64) -> LogChecksum {
        let hasher = crc32fast::Hasher::new_with_initial_len(checksum, records * 4);
        LogChecksum { hasher, pending: [0; LogChecksum::PENDING_BYTES], len: 0 }
    }

    /// Adds the record with these bytes. Its epoch must be 0.
    #[inline]
    pub fn add_record(&mut self, raw: &[u8]) {
        if self.len == LogChecksum::PENDING_BYTES {
            self.hasher.update(&self.pending);
            self.len = 0;
        }
        self.pending[self.len..self.len + 4].copy_from_slice(&raw[4..8]);
        self.len += 4;
    }

    pub fn value(mut self) -> u32 {
        self.hasher.update(&self.pending[..self.len]);
        self.hasher.finalize()
    }
}

/// Returns the bytes of each record. `bytes` must contain only valid records, one after another.
pub fn raw_records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, _) = bytes.split_first_chunk()?;
        debug_assert!(bytes.len() >= RECORD_HEADER_BYTES);
        let (raw, rest) = bytes.split_at_checked(record::record_bytes(u32::from_le_bytes(*len) as usize))?;
        bytes = rest;
        Some(raw)
    })
}
