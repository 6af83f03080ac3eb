//! A batch of changes to slot logs: extends or replaces logs, and publishes them as the next version of the tablespace.
//!
//! ```text
//! append, replace --> publish: write extents --> sync files --> replace manifest --> `current` is the next version
//! ```
//! - If the batch is dropped before `publish`, nothing changes. The same is true if `publish` fails before it renames
//!   the manifest. The allocated extents are then free again.
//! - Records are encoded into one buffer. They are written in the order of their positions in the files. Adjacent
//!   records are written with one call.
//! - `append` writes after the end that the current version has for the log. Readers do not read this space. A failed
//!   batch can leave bytes there, and the next batch overwrites them.
//!
//! If `publish` fails when it renames the manifest or syncs the directory, a crash can leave the old or the new
//! manifest. The next version becomes current anyway, because all its data is durable. The extents of replaced logs
//! stay reserved until a later manifest is durable. So the old manifest stays valid, too.

mod growing_log;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub use self::growing_log::{GrowingLog, PausedBatch};
use super::extents::{self, Extent, UNIT_BYTES};
use super::manifest::{self, JournalBounds, SlotLog};
use super::pending_file::ReplaceError;
use super::slot_log_reader::{LogChecksum, SlotFault, raw_records};
use super::space::{Purpose, SpaceAccount};
use super::tablespace::{
    self, Tablespace, TablespaceFileState, TablespaceFiles, TablespaceVersion, TablespaceWriter, tablespace_file_name,
};
use cairn_base::key_slot::SlotId;
use cairn_base::lock_order::OrderedGuard;

/// When the buffer is at least this long, it is written to the files.
const BUFFER_BYTES: usize = 4 << 20;
/// Maximum length of one write.
const WRITE_BYTES: usize = 64 << 10;
/// Number of slots between two pauses.
const STEP_SLOTS: usize = 1024;
/// Maximum number of extents of one slot log. The manifest stores the number in 16 bits.
const EXTENTS_MAX: usize = u16::MAX as usize;

/// Reason why the log of a slot could not be changed.
#[derive(Debug)]
pub enum SlotLogError {
    /// The log cannot be extended, because one of its files cannot be used. Other slots of the batch are not affected.
    Refused(SlotFault),
    /// The disk failed. The caller must drop the batch.
    Io(io::Error),
}

impl fmt::Display for SlotLogError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotLogError::Refused(fault) => write!(formatter, "{fault}"),
            SlotLogError::Io(error) => write!(formatter, "the slot logs cannot be written: {error}"),
        }
    }
}

impl std::error::Error for SlotLogError {}

impl From<io::Error> for SlotLogError {
    fn from(error: io::Error) -> SlotLogError {
        SlotLogError::Io(error)
    }
}

/// A range of the buffer, and its position in a file.
struct BufferedWrite {
    file: u32,
    offset_bytes: u64,
    range: Range<usize>,
}

/// Changes of slot logs that are published together. Only one batch exists at a time.
pub struct SlotLogBatch<'t> {
    tablespace: &'t Tablespace,
    writer: OrderedGuard<'t, TablespaceWriter>,
    /// The version that the changes are based on.
    base_version: Arc<TablespaceVersion>,
    changes: Vec<(SlotId, SlotLog)>,
    allocated: Vec<Extent>,
    freed: Vec<Extent>,
    buffer: Vec<u8>,
    writes: Vec<BufferedWrite>,
    /// Range of each file that was written since the last sync.
    unsynced: BTreeMap<u32, Range<u64>>,
    /// Bytes added since the last `publish`. Each change is rounded up to a multiple of `UNIT_BYTES`.
    added_bytes: u64,
    /// The account of the disk, if little space is left.
    pub(crate) scarce_space: Option<Arc<SpaceAccount>>,
}

impl Tablespace {
    /// Starts a batch. Waits until the previous one is dropped.
    pub fn start_batch(&self) -> SlotLogBatch<'_> {
        let writer = self.writer.lock();
        let base = self.current();
        SlotLogBatch {
            tablespace: self,
            writer,
            base_version: base,
            changes: Vec::new(),
            allocated: Vec::new(),
            freed: Vec::new(),
            buffer: Vec::new(),
            writes: Vec::new(),
            unsynced: BTreeMap::new(),
            added_bytes: 0,
            scarce_space: None,
        }
    }

    /// Writes the log of a slot that has none. Tools use this to fill a new directory. The log is visible after
    /// [`SlotLogBatch::publish`]. `records` must have epoch 0 and be in the order of their sequence numbers.
    pub fn write_new_log(
        batch: &mut SlotLogBatch<'_>,
        slot: SlotId,
        records: &[u8],
        sequence: u64,
    ) -> Result<(), SlotLogError> {
        let from = batch.buffer().len();
        batch.buffer().extend_from_slice(records);
        batch.replace(slot, SlotLogChange { buffer_start: from, last_sequence: sequence, restorable_from_ms: 0 })?;
        batch.flush_if_full(&mut || ())?;
        Ok(())
    }
}

/// A change of one slot log. The records of the change are in the buffer of the batch.
#[derive(Clone, Copy, Debug)]
pub struct SlotLogChange {
    /// Offset in the buffer where the records begin. They extend to the end of the buffer.
    pub buffer_start: usize,
    /// Last sequence number of the slot, even if its record was superseded and left out.
    pub last_sequence: u64,
    pub restorable_from_ms: u64,
}

impl SlotLogBatch<'_> {
    /// Returns the version that the changes are based on.
    pub fn base_version(&self) -> &Arc<TablespaceVersion> {
        &self.base_version
    }

    /// Returns the information about the journal in the current manifest.
    pub fn journal_bounds(&self) -> &JournalBounds {
        &self.writer.journal_bounds
    }

    /// Returns the buffer. Callers append encoded records to it.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Returns true if a log was changed since the last `publish`.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns how many bytes of disk space the changes since the last `publish` need.
    pub fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    /// Returns true if the disk has space for the buffer and for `more_bytes`. If necessary, first returns unused space
    /// to the file system.
    pub(crate) fn has_space_for(&mut self, more_bytes: u64, purpose: Purpose) -> io::Result<bool> {
        let bytes = self.buffer.len() as u64 + more_bytes;
        let has_space = || match &self.scarce_space {
            Some(account) => Ok(account.claim(purpose, bytes).is_ok()),
            None => self.tablespace.storage.free_bytes().map(|free_bytes| free_bytes >= bytes),
        };
        if has_space()? {
            return Ok(true);
        }
        self.writer.punch_holes(0, &mut || ());
        has_space()
    }

    /// Appends records to the log of a slot. Each slot can be changed once before the next `publish`.
    pub fn append(&mut self, slot: SlotId, change: SlotLogChange) -> Result<(), SlotLogError> {
        let before = self.base_version.slot_log(slot);
        let mut log = before.clone();
        let len = (self.buffer.len() - change.buffer_start) as u64;
        let capacity = log.capacity_bytes();
        let room = (capacity - log.bytes).min(len);
        if room > 0
            && let Some(tail) = log.extents.last()
            && let Err(fault) = self.base_version.usable_file(slot, *tail)
        {
            self.buffer.truncate(change.buffer_start);
            return Err(SlotLogError::Refused(fault));
        }
        let first_new = log.extents.len();
        for units in extents::extents_for_growth(capacity / UNIT_BYTES, len - room) {
            log.extents.push(self.allocate(units)?);
        }
        SlotLogBatch::check_extents(&log)?;
        let at = log.bytes;
        self.schedule_writes(&mut log, at, first_new, change);
        log.restorable_from_ms = log.restorable_from_ms.max(change.restorable_from_ms);
        self.changes.push((slot, log));
        Ok(())
    }

    /// Replaces the log of a slot.
    pub fn replace(&mut self, slot: SlotId, change: SlotLogChange) -> Result<(), SlotLogError> {
        let mut log = SlotLog { restorable_from_ms: change.restorable_from_ms, ..SlotLog::default() };
        for units in extents::extents_for_size((self.buffer.len() - change.buffer_start) as u64) {
            log.extents.push(self.allocate(units)?);
        }
        SlotLogBatch::check_extents(&log)?;
        self.schedule_writes(&mut log, 0, 0, change);
        log.compacted_bytes = log.bytes;
        self.freed.extend(self.base_version.slot_log(slot).all_extents());
        self.changes.push((slot, log));
        Ok(())
    }

    /// Queues the file writes for the records of `change`, and updates `log`. `at` is the offset in the slot log where
    /// the records go. `first_new` is the index of the first newly allocated extent.
    fn schedule_writes(&mut self, log: &mut SlotLog, at: u64, first_new: usize, change: SlotLogChange) {
        let records = &self.buffer[change.buffer_start..];
        let len = records.len() as u64;
        let mut checksum = LogChecksum::resume(log.checksum, log.records);
        for raw in raw_records(records) {
            checksum.add_record(raw);
            log.records += 1;
        }
        log.checksum = checksum.value();
        log.last_sequence = change.last_sequence;
        log.bytes += len;
        self.added_bytes += len.next_multiple_of(UNIT_BYTES);
        let mut begin = 0;
        for (index, extent) in log.extents.iter().enumerate() {
            let end = begin + extent.bytes();
            let (from, to) = (at.max(begin), (at + len).min(end));
            if from < to {
                let range = change.buffer_start + (from - at) as usize..change.buffer_start + (to - at) as usize;
                self.writes.push(BufferedWrite {
                    file: extent.file,
                    offset_bytes: extent.offset_bytes() + from - begin,
                    range,
                });
                // The last write is padded to the end of the unit, so that writes to adjacent extents can be joined.
                if index >= first_new && to == at + len {
                    let padding = (to - begin).next_multiple_of(UNIT_BYTES) - (to - begin);
                    self.buffer.resize(self.buffer.len() + padding as usize, 0);
                    if let Some(write) = self.writes.last_mut() {
                        write.range.end += padding as usize;
                    }
                }
            }
            begin = end;
        }
    }

    fn check_extents(log: &SlotLog) -> io::Result<()> {
        if log.extents.len() <= EXTENTS_MAX { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn allocate(&mut self, units: u32) -> io::Result<Extent> {
        let extent = match self.writer.free_space.allocate(units) {
            Some(extent) => extent,
            None => {
                self.add_file()?;
                self.writer.free_space.allocate(units).ok_or(io::ErrorKind::StorageFull)?
            }
        };
        self.allocated.push(extent);
        Ok(extent)
    }

    fn add_file(&mut self) -> io::Result<()> {
        let number = self.writer.next_file;
        let file = self.tablespace.storage.create(&tablespace_file_name(number))?;
        self.writer.next_file += 1;
        self.writer.free_space.add_file(number, 0);
        let mut files = TablespaceFiles::clone(&self.writer.files);
        files.insert(number, tablespace::usable_file_state(file));
        self.writer.files = Arc::new(files);
        self.writer.new_files.push(number);
        Ok(())
    }

    /// Writes the buffer to the files if it is long enough. Calls `pause` between short steps.
    pub fn flush_if_full(&mut self, pause: &mut dyn FnMut()) -> io::Result<()> {
        if self.buffer.len() < BUFFER_BYTES { Ok(()) } else { self.flush(pause) }
    }

    fn flush(&mut self, pause: &mut dyn FnMut()) -> io::Result<()> {
        let SlotLogBatch { writes, buffer, writer, unsynced, .. } = self;
        let files = &writer.files;
        writes.sort_unstable_by_key(|write| (write.file, write.offset_bytes));
        let mut writes = writes.drain(..).peekable();
        while let Some(BufferedWrite { file, offset_bytes, mut range }) = writes.next() {
            while let Some(next) = writes.next_if(|next| {
                next.file == file
                    && next.offset_bytes == offset_bytes + range.len() as u64
                    && next.range.start == range.end
            }) {
                range.end = next.range.end;
            }
            let Some(TablespaceFileState::Ready(open)) = files.get(&file) else {
                return Err(io::ErrorKind::NotFound.into());
            };
            let end = offset_bytes + range.len() as u64;
            let dirty = unsynced.entry(file).or_insert(offset_bytes..end);
            *dirty = dirty.start.min(offset_bytes)..dirty.end.max(end);
            for (index, step) in buffer[range].chunks(WRITE_BYTES).enumerate() {
                open.file.write_at(step, offset_bytes + (index * WRITE_BYTES) as u64)?;
                pause();
            }
        }
        buffer.clear();
        buffer.shrink_to(2 * BUFFER_BYTES);
        Ok(())
    }

    /// Syncs the new bytes and the new files.
    fn sync(&mut self) -> io::Result<()> {
        let new_files = std::mem::take(&mut self.writer.new_files);
        let files = self.writer.files.clone();
        let sync = |unsynced: &mut BTreeMap<u32, Range<u64>>| {
            for number in &new_files {
                if let Some(TablespaceFileState::Ready(open)) = files.get(number) {
                    open.file.write_at(&tablespace::file_header(*number), 0)?;
                    unsynced.entry(*number).or_insert(0..UNIT_BYTES);
                }
            }
            for (number, range) in unsynced {
                if let Some(TablespaceFileState::Ready(open)) = files.get(number) {
                    open.file.write_back(range.clone())?;
                    open.file.sync()?;
                }
            }
            if new_files.is_empty() { Ok(()) } else { self.tablespace.storage.sync_directory() }
        };
        let outcome = sync(&mut self.unsynced);
        if outcome.is_err() {
            // The headers and names of these files must be synced before a manifest names them.
            self.writer.new_files = new_files;
        }
        self.unsynced.clear();
        outcome
    }

    /// Makes all changes durable and visible. Calls `pause` between short steps. Afterwards the batch can be used
    /// again. After an error, the caller must drop the batch.
    pub fn publish(&mut self, journal: JournalBounds, pause: &mut dyn FnMut()) -> io::Result<()> {
        self.flush(pause)?;
        self.sync()?;
        let number = self.base_version.manifest_number + 1;
        let mut slots = Vec::with_capacity(self.base_version.slot_logs.len());
        for step in self.base_version.slot_logs.chunks(STEP_SLOTS) {
            slots.extend_from_slice(step);
            pause();
        }
        for step in self.changes.chunks_mut(STEP_SLOTS) {
            for (slot, log) in step {
                slots[slot.index()] = Some(Arc::new(std::mem::take(log)));
            }
            pause();
        }
        let bytes = manifest::encode(number, &journal, tablespace::existing_logs(&slots), pause);
        let replaced = manifest::replace(&*self.tablespace.storage, &bytes, pause);
        if let Err(ReplaceError::NotReplaced(error)) = replaced {
            return Err(error);
        }
        let retired = {
            let slots = slots.into_boxed_slice();
            let next = Arc::new(TablespaceVersion {
                manifest_number: number,
                slot_logs: slots,
                files: self.writer.files.clone(),
            });
            *self.tablespace.current.write() = next.clone();
            std::mem::replace(&mut self.base_version, next)
        };
        self.writer.journal_bounds = journal;
        self.writer.positions_memory.set(self.base_version.positions_bytes());
        self.changes.clear();
        self.allocated.clear();
        self.added_bytes = 0;
        self.writer.retire_extents(number, &retired, std::mem::take(&mut self.freed));
        if let Ok(retired) = Arc::try_unwrap(retired) {
            let mut slots = retired.slot_logs.into_vec();
            while !slots.is_empty() {
                slots.truncate(slots.len() - STEP_SLOTS.min(slots.len()));
                pause();
            }
        }
        match replaced {
            Err(error) => Err(error.into()),
            Ok(()) => {
                self.writer.set_durable_manifest(number);
                self.writer.free_retired(pause);
                Ok(())
            }
        }
    }
}

impl Drop for SlotLogBatch<'_> {
    /// Discards all changes since the last `publish`.
    fn drop(&mut self) {
        if self.allocated.is_empty() {
            return;
        }
        for extent in std::mem::take(&mut self.allocated) {
            self.writer.free_space.release(extent);
        }
        // The space returns to the file system at once, because the batch may have failed on a full disk.
        self.writer.punch_holes(0, &mut || ());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::manifest::{FILE_NAME, TEMPORARY_FILE_NAME};
    use super::super::simulated_disk::{DiskOperation, SimulatedDisk};
    use super::super::slot_log_reader::SlotFaultCause;
    use super::super::storage::Storage;
    use super::super::test_commands;
    use super::*;
    use cairn_base::random::Rng;

    const FILE_UNITS: u32 = 80;
    const FILE_BYTES: usize = FILE_UNITS as usize * UNIT_BYTES as usize;

    fn slot(number: u64) -> SlotId {
        SlotId::new(number as u16).unwrap()
    }

    fn disk(seed: u64) -> SimulatedDisk {
        SimulatedDisk::new(seed, FILE_BYTES)
    }

    fn open(disk: &SimulatedDisk) -> Tablespace {
        Tablespace::open_with(Arc::new(disk.clone()), FILE_UNITS).unwrap().tablespace
    }

    /// Content and last sequence number of each slot log.
    type Model = BTreeMap<SlotId, (Vec<u8>, u64)>;

    fn slot_logs(version: &TablespaceVersion) -> Model {
        let read = |(slot, log): (SlotId, &SlotLog)| {
            let mut buffer = Vec::new();
            let records = version.read_log(slot, &mut buffer).unwrap();
            let bytes = records.bytes().to_vec();
            records.check_all().unwrap();
            (slot, (bytes, log.last_sequence))
        };
        version.slot_logs().map(read).collect()
    }

    fn random_records(rng: &mut Rng, slot: SlotId, sequence: &mut u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..1 + rng.below(6) {
            *sequence += 1 + rng.below(2);
            let value = vec![b'v'; rng.below(3000) as usize];
            bytes.extend(test_commands::encode_record(
                test_commands::effect_header(slot, 0, *sequence, 1000),
                &[b"SET", b"k", &value],
                0,
            ));
        }
        bytes
    }

    /// Makes the same random changes in the batch and in the model.
    fn random_changes(rng: &mut Rng, batch: &mut SlotLogBatch<'_>, model: &mut Model) -> Result<(), SlotLogError> {
        for number in (0..6u64).filter(|_| rng.below(2) == 0).collect::<Vec<_>>() {
            let slot = slot(number * 3000);
            let (bytes, sequence) = model.entry(slot).or_default();
            let replaces = rng.below(3) == 0 || bytes.len() > 40_000;
            let run = random_records(rng, slot, sequence);
            let from = batch.buffer().len();
            batch.buffer().extend_from_slice(&run);
            let change = SlotLogChange { buffer_start: from, last_sequence: *sequence, restorable_from_ms: 0 };
            if replaces {
                *bytes = run;
                batch.replace(slot, change)?;
            } else {
                bytes.extend(run);
                batch.append(slot, change)?;
            }
        }
        Ok(())
    }

    #[test]
    fn a_version_does_not_change_while_somebody_holds_it() {
        for seed in 0..4 {
            let mut rng = Rng::from_seed(seed);
            let disk = disk(seed);
            let mut tablespace = open(&disk);
            let mut model = Model::new();
            let mut held: Vec<(Arc<TablespaceVersion>, Model)> = Vec::new();
            for round in 0..60 {
                let mut batch = tablespace.start_batch();
                random_changes(&mut rng, &mut batch, &mut model).unwrap();
                let bounds = JournalBounds { last_segment: round, heads: vec![round], ..JournalBounds::default() };
                batch.publish(bounds, &mut || ()).unwrap();
                drop(batch);
                assert_eq!(slot_logs(&tablespace.current()), model, "seed {seed}");
                held.push((tablespace.current(), model.clone()));
                if held.len() > 5 {
                    held.swap_remove(rng.below(6) as usize);
                }
                for (version, model) in &held {
                    assert_eq!(slot_logs(version), *model, "seed {seed}, round {round}");
                }
                if rng.below(10) == 0 {
                    held.clear();
                    let opened = Tablespace::open_with(Arc::new(disk.after_crash(seed)), FILE_UNITS).unwrap();
                    assert_eq!(
                        opened.journal_bounds,
                        JournalBounds { last_segment: round, heads: vec![round], ..JournalBounds::default() }
                    );
                    assert_eq!(slot_logs(&opened.tablespace.current()), model, "seed {seed}");
                    tablespace = open(&disk);
                }
            }
        }
    }

    #[test]
    fn superseded_logs_return_their_space() {
        let disk = disk(1);
        let tablespace = open(&disk);
        let run = |sequence| {
            test_commands::encode_record(
                test_commands::effect_header(slot(1), 0, sequence, 1),
                &[b"SET", b"k", &[7; 200_000]],
                0,
            )
        };
        let write = |sequence: u64| {
            let mut batch = tablespace.start_batch();
            let from = batch.buffer().len();
            batch.buffer().extend(run(sequence));
            batch
                .replace(slot(1), SlotLogChange { buffer_start: from, last_sequence: sequence, restorable_from_ms: 0 })
                .unwrap();
            batch.publish(JournalBounds::default(), &mut || ()).unwrap();
        };
        write(1);
        let held = tablespace.current();
        write(2);
        let mut pauses = 0;
        let space = tablespace.usage(None, &mut || pauses += 1);
        assert_eq!((space.slots, space.records, space.files, pauses), (1, 1, 2, 1));
        assert!(space.retired_bytes >= 200_000 && space.disk_bytes > 400_000, "{space:?}");
        drop(held);
        tablespace.free_unused_space(0, &mut || ());
        let space = tablespace.usage(None, &mut || {});
        assert!(space.retired_bytes == 0 && space.disk_bytes < 220_000, "{space:?}");
        (3..40).for_each(write);
        tablespace.free_unused_space(0, &mut || ());
        let space = tablespace.usage(None, &mut || {});
        assert!(space.disk_bytes < 220_000 && space.files == 2, "{space:?}");
        assert_eq!(space.dead_percent(), 0);
    }

    #[test]
    fn a_crash_at_any_step_leaves_the_old_or_the_new_version() {
        let mut found = [0; 2];
        for seed in 0..8 {
            let mut rng = Rng::from_seed(seed);
            let disk = disk(seed);
            let tablespace = open(&disk);
            let mut model = Model::new();
            for round in 0..8 {
                let before = model.clone();
                let mut crashed = Vec::new();
                let mut batch = tablespace.start_batch();
                random_changes(&mut rng, &mut batch, &mut model).unwrap();
                batch
                    .publish(JournalBounds::default(), &mut || crashed.push(disk.after_crash(seed + 1000 * round)))
                    .unwrap();
                for crashed in crashed {
                    let after = slot_logs(&open(&crashed).current());
                    assert!(after == before || after == model, "seed {seed}, round {round}");
                    found[usize::from(after == model)] += 1;
                    assert!(!crashed.file_names().unwrap().contains(&TEMPORARY_FILE_NAME.to_owned()));
                }
            }
        }
        assert!(found[0] > 30 && found[1] > 30, "{found:?}");
    }

    /// Lets every kind of operation fail once, after 0 to 5 successful ones. Nothing is lost, and the next attempt
    /// succeeds.
    #[test]
    fn a_failure_of_any_operation_loses_nothing() {
        use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
        let mut failures = 0;
        for operation in [Create, Rename, Sync, SyncDirectory, Write] {
            for skip in 0..6 {
                for seed in 0..3 {
                    let mut rng = Rng::from_seed(seed);
                    let disk = disk(seed);
                    let tablespace = open(&disk);
                    let mut model = Model::new();
                    for round in 0..6 {
                        let before = model.clone();
                        let attempt = |model: &mut Model, rng: &mut Rng| {
                            let mut batch = tablespace.start_batch();
                            random_changes(rng, &mut batch, model)?;
                            batch.publish(JournalBounds::default(), &mut || ()).map_err(SlotLogError::Io)
                        };
                        if round == 3 {
                            let error = if skip % 2 == 0 { libc::EIO } else { libc::ENOSPC };
                            disk.plan_failure(operation, skip, 1, error);
                        }
                        let outcome = attempt(&mut model, &mut rng);
                        disk.clear_failures();
                        let crashed = slot_logs(&open(&disk.after_crash(seed)).current());
                        let now = slot_logs(&tablespace.current());
                        if outcome.is_ok() {
                            assert_eq!((&now, &crashed), (&model, &model));
                            continue;
                        }
                        failures += 1;
                        // A crash can leave the old or the new manifest. So the next batch must not overwrite extents
                        // that one of these manifests uses.
                        tablespace.free_unused_space(0, &mut || ());
                        {
                            let mut batch = tablespace.start_batch();
                            random_changes(&mut Rng::from_seed(seed), &mut batch, &mut Model::new()).unwrap();
                            batch.flush(&mut || ()).unwrap();
                        }
                        let later = slot_logs(&open(&disk.after_crash(seed)).current());
                        assert!(later == before || later == model, "{operation:?} {skip}, seed {seed}");
                        assert!(crashed == before || crashed == model, "{operation:?} {skip}, seed {seed}");
                        assert!(now == before || now == model, "{operation:?} {skip}, seed {seed}");
                        model = now;
                        attempt(&mut model, &mut rng).unwrap();
                        assert_eq!(slot_logs(&tablespace.current()), model);
                        assert_eq!(
                            slot_logs(&open(&disk.after_crash(seed)).current()),
                            model,
                            "{operation:?} {skip}, seed {seed}"
                        );
                    }
                }
            }
        }
        assert!(failures > 20, "{failures}");
    }

    #[test]
    fn a_batch_that_fails_on_a_full_disk_returns_its_space() {
        let disk = disk(3);
        let tablespace = open(&disk);
        let write = |bytes: usize| {
            let mut batch = tablespace.start_batch();
            let run = test_commands::encode_record(
                test_commands::effect_header(slot(1), 0, 1, 1),
                &[b"SET", b"k", &vec![7; bytes]],
                0,
            );
            Tablespace::write_new_log(&mut batch, slot(1), &run, 1)?;
            batch.publish(JournalBounds::default(), &mut || ()).map_err(SlotLogError::Io)
        };
        disk.set_capacity(150_000);
        for _ in 0..3 {
            assert!(matches!(write(200_000), Err(SlotLogError::Io(_))));
            write(60_000).unwrap();
        }
    }

    #[test]
    fn every_flipped_bit_of_files_and_logs_is_found() {
        let disk = disk(5);
        let tablespace = open(&disk);
        let mut rng = Rng::from_seed(5);
        let mut model = Model::new();
        for _ in 0..3 {
            let mut batch = tablespace.start_batch();
            random_changes(&mut rng, &mut batch, &mut model).unwrap();
            batch.publish(JournalBounds::default(), &mut || ()).unwrap();
        }
        let version = tablespace.current();
        let name = tablespace_file_name(0);
        let bytes = disk.read_file(&name);
        let mut flips: Vec<usize> = (0..100).chain((100..UNIT_BYTES as usize).step_by(7)).collect();
        let mut owner = BTreeMap::new();
        for (slot, log) in version.slot_logs() {
            let mut begin = 0;
            for extent in log.extents.iter().filter(|extent| extent.file == 0) {
                let used = extent.bytes().min(log.bytes - begin);
                let range = extent.offset_bytes() as usize..(extent.offset_bytes() + used) as usize;
                owner.extend(range.clone().map(|at| (at, slot)));
                // Flips every byte at the start of an extent, and some of the later bytes.
                flips.extend(range.clone().filter(|at| at - range.start < 120 || at % 397 == 0));
                begin += used;
            }
        }
        for at in flips {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            disk.write_file(&name, &flipped);
            let version = open(&disk).current();
            let mut faults = Vec::new();
            for (slot, _) in version.slot_logs() {
                let mut buffer = Vec::new();
                faults.extend(version.read_log(slot, &mut buffer).and_then(|records| records.check_all()).err());
            }
            match owner.get(&at) {
                Some(slot) => {
                    assert!(faults.len() == 1 && faults[0].slot == *slot, "{at}: {faults:?}");
                    let fault = &faults[0];
                    assert!(fault.file == name && fault.offset <= at as u64, "{at}: {fault}");
                    assert!(
                        matches!(
                            fault.cause,
                            SlotFaultCause::Record(_) | SlotFaultCause::NotWritten | SlotFaultCause::Padding
                        ),
                        "{at}: {fault}"
                    );
                }
                // The byte is in the header of the file, which all slots need.
                None => {
                    assert!(at < UNIT_BYTES as usize && !faults.is_empty(), "{at}");
                    assert!(
                        faults.iter().all(|fault| matches!(fault.cause, SlotFaultCause::File(_))),
                        "{at}: {faults:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_log_with_other_valid_records_is_refused() {
        let disk = disk(6);
        let tablespace = open(&disk);
        let record = |slot, sequence, value: &[u8]| {
            test_commands::encode_record(test_commands::effect_header(slot, 0, sequence, 1), &[value], 0)
        };
        let one = slot(1);
        let mut batch = tablespace.start_batch();
        let run = [record(one, 3, b"a"), record(one, 5, b"b"), record(one, 7, b"c")].concat();
        batch.buffer().extend_from_slice(&run);
        batch.append(one, SlotLogChange { buffer_start: 0, last_sequence: 8, restorable_from_ms: 0 }).unwrap();
        batch.publish(JournalBounds::default(), &mut || ()).unwrap();
        let refused = |records: [Vec<u8>; 3]| {
            let mut bytes = disk.read_file(&tablespace_file_name(0));
            bytes[4096..4096 + run.len()].copy_from_slice(&records.concat());
            disk.write_file(&tablespace_file_name(0), &bytes);
            let version = open(&disk).current();
            let mut buffer = Vec::new();
            version.read_log(one, &mut buffer).and_then(|records| records.check_all()).unwrap_err()
        };
        let (first, second, third) = (record(one, 3, b"a"), record(one, 5, b"b"), record(one, 7, b"c"));
        let fault = refused([first.clone(), second.clone(), record(one, 5, b"c")]);
        assert_eq!(fault.cause, SlotFaultCause::WrongOrder { previous: 5, found: 5 });
        assert_eq!((fault.file.as_str(), fault.offset), ("slots-0000", 4096 + 80));
        assert_eq!(fault.to_string(), "slot 1: slots-0000 at 4176: record 5 follows record 5");
        let fault = refused([first.clone(), second.clone(), record(one, 9, b"c")]);
        assert_eq!(fault.cause, SlotFaultCause::AboveLastSequence { last: 8, found: 9 });
        let fault = refused([first.clone(), second.clone(), record(slot(2), 7, b"c")]);
        assert_eq!(fault.cause, SlotFaultCause::WrongSlot(Some(slot(2))));
        let fault = refused([first.clone(), second.clone(), record(one, 7, b"d")]);
        assert_eq!(fault.cause, SlotFaultCause::LogChecksum);
        let long = record(one, 7, &[b'c'; 41]);
        let fault = refused([long, Vec::new(), third]);
        assert_eq!(fault.cause, SlotFaultCause::WrongOrder { previous: 7, found: 7 });
        let fault = refused([record(one, 3, &[b'c'; 41]), second, Vec::new()]);
        assert_eq!(fault.cause, SlotFaultCause::WrongCount { expected: 3, found: 2 });
    }

    #[test]
    fn only_slots_of_a_missing_file_are_refused() {
        let disk = disk(7);
        let tablespace = open(&disk);
        let mut batch = tablespace.start_batch();
        for number in [1, 2, 3] {
            let run = test_commands::encode_record(
                test_commands::effect_header(slot(number), 0, 1, 1),
                &[b"SET", b"k", &[7; 130_000]],
                0,
            );
            Tablespace::write_new_log(&mut batch, slot(number), &run, 1).unwrap();
        }
        batch.publish(JournalBounds::default(), &mut || ()).unwrap();
        drop(batch);
        assert!(tablespace.current().slot_log(slot(3)).extents.iter().any(|extent| extent.file == 1));
        disk.remove("slots-0001").unwrap();
        let before = disk.file_names().unwrap();
        let (opened, _) = TablespaceVersion::open_read_only(&disk).unwrap().unwrap();
        assert!(opened.file_fault(slot(3)).is_some() && opened.file_fault(slot(1)).is_none());
        assert_eq!(disk.file_names().unwrap(), before);
        let tablespace = open(&disk);
        let version = tablespace.current();
        let mut buffer = Vec::new();
        version.read_log(slot(1), &mut buffer).unwrap().check_all().unwrap();
        let fault = version.file_fault(slot(3)).unwrap();
        assert_eq!(fault.to_string(), "slot 3: slots-0001 at 0: the file is missing");
        assert!(version.read_log(slot(3), &mut buffer).is_err());
        assert!(version.file_fault(slot(1)).is_none());
        // The manifest still contains the refused slot. The number of its file is not used again.
        let mut batch = tablespace.start_batch();
        let run = test_commands::encode_record(
            test_commands::effect_header(slot(9), 0, 1, 1),
            &[b"SET", b"k", &[7; 200_000]],
            0,
        );
        Tablespace::write_new_log(&mut batch, slot(9), &run, 1).unwrap();
        batch.publish(JournalBounds::default(), &mut || ()).unwrap();
        drop(batch);
        let version = open(&disk).current();
        assert!(version.file_fault(slot(3)).is_some() && version.file_fault(slot(9)).is_none());
    }

    #[test]
    fn files_without_a_manifest_are_not_overwritten() {
        let disk = disk(8);
        drop(open(&disk));
        disk.remove(FILE_NAME).unwrap();
        assert!(Tablespace::open(Arc::new(disk.clone())).unwrap_or_else(|error| panic!("{error}")).is_new);
        disk.remove(FILE_NAME).unwrap();
        disk.create("journal-0000000000000001").unwrap();
        let error = Tablespace::open(Arc::new(disk.clone())).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), Some("there is no manifest, but there is journal-0000000000000001"));
        disk.write_file(FILE_NAME, b"something else");
        let error = Tablespace::open(Arc::new(disk.clone())).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), Some("the manifest is not a Cairn manifest"));
    }

    #[test]
    fn files_that_no_manifest_names_are_removed() {
        let disk = disk(9);
        drop(open(&disk));
        for name in ["slots-0000", TEMPORARY_FILE_NAME] {
            disk.create(name).unwrap().write_at(b"torn", 0).unwrap();
        }
        drop(open(&disk));
        assert_eq!(disk.file_names().unwrap(), [FILE_NAME]);
    }
}
