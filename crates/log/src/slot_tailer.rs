//! Reads the history of one slot while another process may add to it.
//!
//! Nothing is locked, mapped or changed. All data is read from the files and checked. Each call of
//! [`SlotTailer::read_new`] returns the records that are new since the previous call, in the order of their sequence
//! numbers. A call has these steps:
//! 1. If the manifest has changed, read the new records in the log of the slot.
//! 2. Read the new records in every segment of the journal. Take the records that continue the history without a gap.
//! 3. If the manifest has changed since step 1, start again: a checkpoint may have moved records that were not read
//!    yet.
//!
//! Segments are read one after another, so a call can find record N + 1 but miss record N. The tailer then holds back
//! record N + 1 until it has found record N. If a record is incomplete, the server is still writing it, and the next
//! call reads the record again. All parts of a transaction are read together.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use super::manifest::{self, ManifestError};
use super::record::{self, EncodedEffect, RecordFault, RecordHeader, RecordKind, RecordReadResult};
use super::segment::{self, SEGMENT_HEADER_BYTES};
use super::slot_log_reader::SlotFault;
use super::storage::{Storage, StorageFile};
use super::tablespace::TablespaceVersion;
use cairn_base::key_slot::SlotId;

/// Bytes of a segment that are read at once. Longer records need more.
const READ_STEP_BYTES: usize = 64 << 10;
/// Maximum number of attempts to read a slot log. An attempt fails if the server reuses the space meanwhile.
const READ_ATTEMPTS_MAX: u32 = 20;

/// A record of the slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailedRecord {
    pub header: RecordHeader,
    /// Position in the transaction: `(2, 3)` means part 2 of 3. `None` for a single change. Also `None` for a record
    /// from a slot log, because slot logs do not store this information.
    pub transaction_part: Option<(u32, u32)>,
    effect: Vec<u8>,
}

impl TailedRecord {
    pub fn effect(&self) -> EncodedEffect<'_> {
        EncodedEffect(&self.effect)
    }
}

#[derive(Debug)]
pub enum TailError {
    /// The directory has no log.
    NoLog,
    Manifest(ManifestError),
    Slot(SlotFault),
    Journal {
        name: String,
        error: io::Error,
    },
}

impl fmt::Display for TailError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TailError::NoLog => write!(formatter, "there is no log"),
            TailError::Manifest(error) => write!(formatter, "{error}"),
            TailError::Slot(fault) => write!(formatter, "{fault}"),
            TailError::Journal { name, error } => write!(formatter, "{name}: {error}"),
        }
    }
}

impl std::error::Error for TailError {}

/// How far a segment was read.
struct SegmentProgress {
    offset: u64,
    is_sealed: bool,
    /// Error from reading the records at `offset`. `None` if the bytes there are zeros.
    fault: Option<RecordFault>,
}

pub struct SlotTailer {
    storage: Arc<dyn Storage>,
    slot: SlotId,
    /// Number of the manifest that was read last.
    last_manifest: u64,
    /// Sequence number of the last record that was returned.
    last_sequence: u64,
    segments: BTreeMap<u64, SegmentProgress>,
    /// Records that were read before their predecessor.
    out_of_order: BTreeMap<u64, TailedRecord>,
}

impl SlotTailer {
    pub fn new(storage: Arc<dyn Storage>, slot: SlotId) -> SlotTailer {
        SlotTailer {
            storage,
            slot,
            last_manifest: 0,
            last_sequence: 0,
            segments: BTreeMap::new(),
            out_of_order: BTreeMap::new(),
        }
    }

    /// Returns the records that are new since the last call. The first call returns all records.
    pub fn read_new(&mut self) -> Result<Vec<TailedRecord>, TailError> {
        let mut found = Vec::new();
        loop {
            let number = self.manifest_number()?;
            if number != self.last_manifest {
                self.read_slot_log(&mut found)?;
            }
            self.read_journal()?;
            self.out_of_order = self.out_of_order.split_off(&(self.last_sequence + 1));
            while let Some(next) = self.out_of_order.remove(&(self.last_sequence + 1)) {
                self.last_sequence += 1;
                found.push(next);
            }
            if self.manifest_number()? == self.last_manifest {
                return Ok(found);
            }
        }
    }

    /// Returns a message for each fault that may hide later records: invalid bytes or a missing record. The result is
    /// reliable only if no other process writes to the log.
    pub fn blocking_faults(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (number, progress) in &self.segments {
            if let Some(fault) = progress.fault {
                found.push(format!("{} at offset {}: {fault}", segment::segment_file_name(*number), progress.offset));
            }
        }
        if let Some((next, _)) = self.out_of_order.first_key_value() {
            found.push(format!("record {} is missing, the next one is {next}", self.last_sequence + 1));
        }
        found
    }

    fn manifest_number(&self) -> Result<u64, TailError> {
        manifest::read_number(&*self.storage).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => TailError::NoLog,
            _ => TailError::Manifest(error.into()),
        })
    }

    fn read_slot_log(&mut self, found: &mut Vec<TailedRecord>) -> Result<(), TailError> {
        for attempt in 1.. {
            let opened = TablespaceVersion::open_read_only(&*self.storage).map_err(TailError::Manifest)?;
            let (version, _) = opened.ok_or(TailError::NoLog)?;
            if version.manifest_number < self.last_manifest {
                // The log was replaced by a new one.
                *self = SlotTailer::new(self.storage.clone(), self.slot);
            }
            let checkpointed = version.slot_log(self.slot).last_sequence;
            let mut buffer = Vec::new();
            let read = if checkpointed > self.last_sequence {
                self.records_above_last(&version, &mut buffer)
            } else {
                Ok(Vec::new())
            };
            match read {
                Ok(records) => {
                    found.extend(records);
                    self.last_sequence = self.last_sequence.max(checkpointed);
                    self.last_manifest = version.manifest_number;
                    break;
                }
                Err(_) if attempt < READ_ATTEMPTS_MAX && self.manifest_number()? != version.manifest_number => {}
                Err(fault) => return Err(TailError::Slot(fault)),
            }
        }
        Ok(())
    }

    fn records_above_last(
        &self,
        version: &TablespaceVersion,
        buffer: &mut Vec<u8>,
    ) -> Result<Vec<TailedRecord>, SlotFault> {
        let mut records = Vec::new();
        for stored in version.read_log(self.slot, buffer)? {
            let record = stored?.record;
            if record.header.sequence > self.last_sequence {
                records.push(TailedRecord {
                    header: record.header,
                    transaction_part: None,
                    effect: record.effect.bytes().to_vec(),
                });
            }
        }
        Ok(records)
    }

    fn read_journal(&mut self) -> Result<(), TailError> {
        let failed = |name: &str, error| TailError::Journal { name: name.to_owned(), error };
        let names = self.storage.file_names().map_err(|error| failed("the log's directory", error))?;
        let numbers: Vec<u64> = names.iter().filter_map(|name| segment::parse_file_name(name)).collect();
        self.segments.retain(|number, _| numbers.contains(number));
        for number in numbers {
            let name = segment::segment_file_name(number);
            match self.storage.open(&name) {
                Ok(file) => self.read_segment(number, &*file).map_err(|error| failed(&name, error))?,
                // A checkpoint has moved the records of this segment, and the server has removed the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(failed(&name, error)),
            }
        }
        Ok(())
    }

    fn read_segment(&mut self, number: u64, file: &dyn StorageFile) -> io::Result<()> {
        let begun = SegmentProgress { offset: SEGMENT_HEADER_BYTES as u64, is_sealed: false, fault: None };
        let progress = self.segments.entry(number).or_insert(begun);
        if progress.is_sealed {
            return Ok(());
        }
        progress.fault = None;
        let len = file.len()?;
        let mut window =
            ReadWindow { file, len, bytes: Vec::new(), start: progress.offset, record_start: 0, transaction_start: 0 };
        let mut transaction: Vec<TailedRecord> = Vec::new();
        let mut parts = 0;
        loop {
            let rest = &window.bytes[window.record_start..];
            let reading = record::read(rest, number);
            let is_incomplete = reading == RecordReadResult::Corrupt(RecordFault::Length)
                || reading == RecordReadResult::Empty && rest.len() < record::RECORD_HEADER_BYTES;
            if is_incomplete && window.has_more() {
                if window.read_more()? {
                    continue;
                }
                return Ok(());
            }
            let (record, total) = match reading {
                RecordReadResult::Valid(record, total) => (record, total),
                RecordReadResult::Empty => return Ok(()),
                RecordReadResult::Corrupt(fault) => {
                    // At the start of a segment, the bytes can be old content of the file. This is not a fault.
                    progress.fault = Some(fault).filter(|_| progress.offset > SEGMENT_HEADER_BYTES as u64);
                    return Ok(());
                }
            };
            window.record_start += total;
            let header = record.header;
            match header.kind {
                RecordKind::Effect => {
                    if parts == 0 {
                        parts = header.parts_after.saturating_add(1);
                    }
                    let part = (parts > 1).then(|| (parts.saturating_sub(header.parts_after), parts));
                    if header.slot == Some(self.slot) && header.sequence > self.last_sequence {
                        transaction.push(TailedRecord {
                            header,
                            transaction_part: part,
                            effect: record.effect.bytes().to_vec(),
                        });
                    }
                }
                RecordKind::Sealed => progress.is_sealed = true,
                RecordKind::Synced | RecordKind::Image | RecordKind::Keys | RecordKind::Part => {}
            }
            if header.parts_after == 0 {
                self.out_of_order.extend(transaction.drain(..).map(|seen| (seen.header.sequence, seen)));
                parts = 0;
                window.transaction_start = window.record_start;
                progress.offset = window.start + window.record_start as u64;
            }
            if progress.is_sealed {
                return Ok(());
            }
        }
    }
}

/// The part of a segment that is in memory.
struct ReadWindow<'a> {
    file: &'a dyn StorageFile,
    len: u64,
    bytes: Vec<u8>,
    /// Offset in the file of the first byte.
    start: u64,
    /// Offsets in `bytes`: the next record, and the transaction that it belongs to.
    record_start: usize,
    transaction_start: usize,
}

impl ReadWindow<'_> {
    fn has_more(&self) -> bool {
        self.start + (self.bytes.len() as u64) < self.len
    }

    /// Drops the bytes that are no longer needed, and reads more. Returns false if the file was truncated meanwhile.
    fn read_more(&mut self) -> io::Result<bool> {
        self.bytes.drain(..self.transaction_start);
        self.start += self.transaction_start as u64;
        self.record_start -= self.transaction_start;
        self.transaction_start = 0;
        let from = self.bytes.len();
        let place = self.start + from as u64;
        let more = (self.len - place).min(from.max(READ_STEP_BYTES) as u64);
        self.bytes.resize(from + more as usize, 0);
        match self.file.read_at(&mut self.bytes[from..], place) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::simulated_disk::SimulatedDisk;
    use super::super::slot_log_batch::SlotLogChange;
    use super::super::tablespace::Tablespace;
    use super::super::{segment, test_commands};
    use super::*;

    fn slot() -> SlotId {
        SlotId::new(7).unwrap()
    }

    fn record(sequence: u64, parts_after: u32, value: &[u8], epoch: u64) -> Vec<u8> {
        let header = RecordHeader { parts_after, ..test_commands::effect_header(slot(), 3, sequence, 1000 + sequence) };
        test_commands::encode_record(header, &[b"SET", b"k", value], epoch)
    }

    /// A segment file. Records are appended to it as a server does.
    struct TestSegment {
        file: Arc<dyn StorageFile>,
        number: u64,
        end: u64,
    }

    impl TestSegment {
        fn new(disk: &SimulatedDisk, number: u64) -> TestSegment {
            let file = disk.create(&segment::segment_file_name(number)).unwrap();
            file.write_at(&[0; 4096], 0).unwrap();
            TestSegment { file, number, end: SEGMENT_HEADER_BYTES as u64 }
        }

        fn write(&mut self, sequence: u64, parts_after: u32, value: &[u8]) {
            let bytes = record(sequence, parts_after, value, self.number);
            self.file.write_at(&bytes, self.end).unwrap();
            self.end += bytes.len() as u64;
        }
    }

    fn sequences(found: &[TailedRecord]) -> Vec<u64> {
        found.iter().map(|seen| seen.header.sequence).collect()
    }

    #[test]
    fn every_record_is_returned_once_and_in_order() {
        let disk = SimulatedDisk::new(1, 64 << 20);
        let storage: Arc<dyn Storage> = Arc::new(disk.clone());
        let mut tailer = SlotTailer::new(storage.clone(), slot());
        assert!(matches!(tailer.read_new(), Err(TailError::NoLog)));
        let tablespace = Tablespace::open(storage).unwrap().tablespace;
        let (mut one, mut two) = (TestSegment::new(&disk, 1), TestSegment::new(&disk, 2));
        assert!(tailer.read_new().unwrap().is_empty());

        // The record is longer than what is read at once.
        one.write(1, 0, &vec![b'x'; 3 * READ_STEP_BYTES]);
        one.write(2, 0, b"2");
        let found = tailer.read_new().unwrap();
        assert_eq!(sequences(&found), [1, 2]);
        assert_eq!(found[0].effect().arguments().nth(2).unwrap().len(), 3 * READ_STEP_BYTES);
        assert_eq!((found[1].header.database, found[1].header.time_ms, found[1].transaction_part), (3, 1002, None));

        // The record comes before its predecessor, which is in the other lane.
        two.write(4, 0, b"4");
        assert!(tailer.read_new().unwrap().is_empty());
        assert_eq!(tailer.blocking_faults(), ["record 3 is missing, the next one is 4"]);
        one.write(3, 0, b"3");
        assert_eq!(sequences(&tailer.read_new().unwrap()), [3, 4]);

        // The parts of a transaction are returned together. An incomplete record is ignored.
        two.write(5, 1, b"5");
        assert!(tailer.read_new().unwrap().is_empty());
        let whole = record(6, 0, b"6", 2);
        two.file.write_at(&whole[..36], two.end).unwrap();
        assert!(tailer.read_new().unwrap().is_empty());
        assert!(tailer.blocking_faults()[0].starts_with("journal-0000000000000002 at offset "));
        two.write(6, 0, b"6");
        let found = tailer.read_new().unwrap();
        assert_eq!(sequences(&found), [5, 6]);
        assert_eq!([found[0].transaction_part, found[1].transaction_part], [Some((1, 2)), Some((2, 2))]);
        assert!(tailer.blocking_faults().is_empty());

        // A checkpoint moves the records before they are read. Records 6 and 7 were already returned, 8 and 10 are
        // superseded.
        one.write(7, 0, b"7");
        assert_eq!(sequences(&tailer.read_new().unwrap()), [7]);
        let mut batch = tablespace.start_batch();
        let from = batch.buffer().len();
        for sequence in [6, 7, 9] {
            let bytes = record(sequence, 0, b"moved", 0);
            batch.buffer().extend_from_slice(&bytes);
        }
        batch.append(slot(), SlotLogChange { buffer_start: from, last_sequence: 10, restorable_from_ms: 0 }).unwrap();
        batch.publish(Default::default(), &mut || ()).unwrap();
        for number in [1, 2] {
            disk.remove(&segment::segment_file_name(number)).unwrap();
        }
        let mut three = TestSegment::new(&disk, 3);
        three.write(11, 0, b"11");
        assert_eq!(sequences(&tailer.read_new().unwrap()), [9, 11]);
        assert!(tailer.read_new().unwrap().is_empty() && tailer.blocking_faults().is_empty());
    }
}
