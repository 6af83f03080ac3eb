//! The tablespace: the files with all slot logs. [`TablespaceVersion`] is an immutable view of them.
//!
//! ```text
//! checkpoint --SlotLogBatch--> extents written and synced --> manifest replaced --> `current` is a new version
//!                              readers: copy the Arc in `current` --> read the slot logs of this version
//! ```
//! A [`TablespaceVersion`] never changes. A thread that holds a version can read every slot as it was when this version
//! was current. If a newer version no longer uses an extent, the extent is retired. The extent can be used again when
//! nobody holds an older version, and a manifest without the extent is durable.
//!
//! Locks: `current` is locked only to copy or replace the pointer. Readers need no other lock. `writer` is locked as
//! long as a [`SlotLogBatch`] exists, so there is one batch at a time.
//!
//! Faults that are found when the tablespace is opened:
//! - A file in the manifest is missing or has a wrong header. Slots with extents in this file are refused when they are
//!   read. Other slots work.
//! - A file has no extents in the manifest. The file is from an interrupted checkpoint, and is removed.
//!
//! [`SlotLogBatch`]: super::slot_log_batch::SlotLogBatch

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use super::compaction::LiveKeyCounter;
use super::direct_reads::{self, FileRead};
use super::extents::{Extent, FILE_UNITS_MAX, FreeSpace, UNIT_BYTES};
use super::live_size::LiveSizes;
use super::manifest::{self, JournalBounds, Manifest, ManifestError, SlotLog, Summary};
use super::slot_log_reader::{SlotFault, SlotFaultCause};
use super::storage::{Storage, StorageFile};
use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};
use cairn_base::lock_order::{LockRank, OrderedMutex};
use cairn_base::memory::{Gauge, size_class};

const MAGIC: &[u8; 8] = b"CAIRNTBL";
/// Format version of the tablespace files.
const VERSION: u32 = 1;
const HEADER_BYTES: usize = UNIT_BYTES as usize;
const CHECKSUM_OFFSET: usize = 60;
const NAME_PREFIX: &str = "slots-";
/// [`TablespaceVersion::request_logs`] loads at most this many bytes of a log. The rest is read in large parts anyway.
const REQUESTED_BYTES_MAX: u64 = 64 << 10;

/// Returns the name of file `number`. It contains the number as 4 hex digits.
pub fn tablespace_file_name(number: u32) -> String {
    format!("{NAME_PREFIX}{number:04x}")
}

fn parse_file_name(name: &str) -> Option<u32> {
    let digits = name.strip_prefix(NAME_PREFIX)?;
    u32::from_str_radix(digits, 16).ok().filter(|number| tablespace_file_name(*number) == name)
}

/// An open file of the tablespace.
pub(super) struct TablespaceFile {
    pub(super) file: Arc<dyn StorageFile>,
    /// False after [`TablespaceVersion::fit_to_cache`] has stopped the read-ahead of the system.
    has_read_ahead: AtomicBool,
}

/// State of a tablespace file when it was opened.
#[derive(Clone)]
pub(super) enum TablespaceFileState {
    Ready(Arc<TablespaceFile>),
    /// The file cannot be used. Contains the reason.
    Unusable(String),
}

pub(super) type TablespaceFiles = BTreeMap<u32, TablespaceFileState>;

/// The positions of all slot logs at one time.
pub struct TablespaceVersion {
    /// Number of the manifest with this version.
    pub manifest_number: u64,
    pub(super) slot_logs: Box<[Option<Arc<SlotLog>>]>,
    pub(super) files: Arc<TablespaceFiles>,
}

/// Returns the slots that have a log.
pub(super) fn existing_logs(slots: &[Option<Arc<SlotLog>>]) -> impl Iterator<Item = (SlotId, &SlotLog)> + Clone {
    slots.iter().enumerate().filter_map(|(number, log)| Some((SlotId::in_log(number as u16)?, log.as_deref()?)))
}

static EMPTY_LOG: SlotLog = SlotLog {
    extents: Vec::new(),
    checksum: 0,
    last_sequence: 0,
    bytes: 0,
    records: 0,
    compacted_bytes: 0,
    restorable_from_ms: 0,
    summary: None,
};

impl TablespaceVersion {
    fn new(manifest: Manifest, files: Arc<TablespaceFiles>) -> TablespaceVersion {
        let mut slots = vec![None; LOG_SLOT_COUNT].into_boxed_slice();
        for (slot, log) in manifest.slots {
            slots[slot.index()] = Some(log);
        }
        TablespaceVersion { manifest_number: manifest.number, slot_logs: slots, files }
    }

    /// Opens the current version for reading, and changes nothing on the disk. Returns `None` if the directory is new.
    ///
    /// A running server may overwrite the extents of this version. Reading a slot log then fails its checks. The caller
    /// can recognise this case by a changed manifest number.
    pub fn open_read_only(storage: &dyn Storage) -> Result<Option<(TablespaceVersion, JournalBounds)>, ManifestError> {
        let Some(manifest) = manifest::read(storage)? else { return Ok(None) };
        let files = Arc::new(open_files(storage, &manifest));
        let journal = manifest.journal.clone();
        Ok(Some((TablespaceVersion::new(manifest, files), journal)))
    }

    pub fn slot_log(&self, slot: SlotId) -> &SlotLog {
        self.slot_logs[slot.index()].as_deref().unwrap_or(&EMPTY_LOG)
    }

    /// Returns the last sequence number in the log of each slot.
    pub fn last_sequences(&self) -> Vec<u64> {
        SlotId::all_in_log().map(|slot| self.slot_log(slot).last_sequence).collect()
    }

    /// Returns the logs of all slots that a checkpoint has ever written, in ascending order.
    pub fn slot_logs(&self) -> impl Iterator<Item = (SlotId, &SlotLog)> + Clone {
        existing_logs(&self.slot_logs)
    }

    /// Returns the disk space of all files. A file that is unusable or returns an error counts as 0.
    pub fn disk_bytes(&self) -> u64 {
        self.ready_files().map(|open| open.file.disk_bytes().unwrap_or(0)).sum()
    }

    fn ready_files(&self) -> impl Iterator<Item = &TablespaceFile> {
        self.files.values().filter_map(|state| match state {
            TablespaceFileState::Ready(file) => Some(&**file),
            TablespaceFileState::Unusable(_) => None,
        })
    }

    /// Stops the read-ahead of the system if the files do not fit into `cache_bytes` of page cache. The bytes after an
    /// extent belong to other slots or to none, so the cache would lose them before they are needed.
    pub fn fit_to_cache(&self, cache_bytes: u64) {
        if self.disk_bytes() > cache_bytes {
            for open in self.ready_files() {
                open.file.stop_read_ahead();
                open.has_read_ahead.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Begins to load the logs of slots that will soon be read, unless the system reads ahead.
    pub fn request_logs(&self, slots: impl Iterator<Item = SlotId>) {
        self.request(slots.map(|slot| (self.slot_log(slot), 0)));
    }

    /// Begins to load the records after the summary of each slot. With `with_summaries`, also loads the summaries.
    pub fn request_tails(&self, slots: impl Iterator<Item = SlotId>, with_summaries: bool) {
        self.request(slots.map(|slot| self.slot_log(slot)).flat_map(|log| {
            let summary = log.summary.as_ref().filter(|_| with_summaries).map(|summary| (&summary.log, 0));
            summary.into_iter().chain([(log, log.summarized().bytes)])
        }));
    }

    /// Begins to load each log from an offset on.
    fn request<'l>(&self, logs: impl Iterator<Item = (&'l SlotLog, u64)>) {
        if self.ready_files().all(|open| open.has_read_ahead.load(Ordering::Relaxed)) {
            return;
        }
        let mut parts = Vec::new();
        for (log, start) in logs.filter(|(log, start)| *start < log.bytes) {
            let end = log.bytes.min(start + REQUESTED_BYTES_MAX).next_multiple_of(UNIT_BYTES);
            parts.extend(pieces(log, start - start % UNIT_BYTES..end).map(|(extent, offset, bytes)| Extent {
                start_units: (offset / UNIT_BYTES) as u32,
                units: (bytes / UNIT_BYTES) as u32,
                ..*extent
            }));
        }
        parts.sort_unstable();
        for adjacent in parts.chunk_by(|one, next| one.file == next.file && one.end_units() == next.start_units) {
            let (first, last) = (adjacent[0], adjacent[adjacent.len() - 1]);
            if let Some(TablespaceFileState::Ready(open)) = self.files.get(&first.file) {
                open.file.request_pages(first.offset_bytes()..last.offset_bytes() + last.bytes());
            }
        }
    }

    /// Returns the allocated bytes of all [`SlotLog`]s.
    pub(super) fn positions_bytes(&self) -> u64 {
        // An `Arc` has two counters.
        let log_bytes = size_class(size_of::<(usize, usize, SlotLog)>());
        let summary_bytes = size_class(size_of::<(usize, usize, Summary)>());
        let of_extents = |log: &SlotLog| size_class(log.extents.capacity() * size_of::<Extent>());
        let bytes = |(_, log): (_, &SlotLog)| {
            log_bytes + of_extents(log) + log.summary.as_ref().map_or(0, |it| summary_bytes + of_extents(&it.log))
        };
        self.slot_logs().map(bytes).sum::<usize>() as u64
    }

    /// Returns the fault if a file with extents of this slot cannot be used. Does not read the log.
    pub fn file_fault(&self, slot: SlotId) -> Option<SlotFault> {
        self.slot_log(slot).extents.iter().find_map(|extent| self.usable_file(slot, *extent).err())
    }

    pub(super) fn usable_file(&self, slot: SlotId, extent: Extent) -> Result<&TablespaceFile, SlotFault> {
        let why = match self.files.get(&extent.file) {
            Some(TablespaceFileState::Ready(file)) => return Ok(file),
            Some(TablespaceFileState::Unusable(why)) => why.clone(),
            None => "missing".to_owned(),
        };
        Err(SlotFault { slot, file: tablespace_file_name(extent.file), offset: 0, cause: SlotFaultCause::File(why) })
    }

    /// Reads the whole log of a slot into `buffer`. This is better than a mapping: it is faster per record, the pages
    /// do not count as memory of the process, and disk errors do not raise signals.
    pub fn read_bytes<'a>(&'a self, slot: SlotId, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], SlotFault> {
        self.read_range(slot, self.slot_log(slot), 0..self.slot_log(slot).bytes, buffer)
    }

    /// Returns parts of slot logs, and bypasses the page cache. Bytes after the end of a log are zeros.
    pub fn read_uncached(&self, ranges: &[(SlotId, Range<u64>)]) -> Vec<Result<Vec<u8>, SlotFault>> {
        let mut buffers = Vec::from_iter(ranges.iter().map(|(_, range)| vec![0; (range.end - range.start) as usize]));
        let (mut reads, mut origins, mut faults) = (Vec::with_capacity(ranges.len()), Vec::new(), Vec::new());
        for (index, ((slot, range), buffer)) in ranges.iter().zip(&mut buffers).enumerate() {
            let (log, mut rest) = (self.slot_log(*slot), &mut buffer[..]);
            for (extent, offset, bytes) in pieces(log, range.start..range.end.min(log.bytes)) {
                let into = rest.split_off_mut(..bytes as usize).expect("the pieces lie within the range");
                let offsets = (offset..).step_by(direct_reads::READ_BYTES_MAX);
                for (into, offset) in into.chunks_mut(direct_reads::READ_BYTES_MAX).zip(offsets) {
                    match self.usable_file(*slot, *extent) {
                        Ok(open) => {
                            reads.push(FileRead { file: &*open.file, offset, into });
                            origins.push((index, extent));
                        }
                        Err(fault) => faults.push((index, fault)),
                    }
                }
            }
        }
        for (read, error) in direct_reads::read_all(&mut reads) {
            let (index, extent) = origins[read];
            faults.push((index, io_fault(ranges[index].0, extent, &error)));
        }
        let mut results = Vec::from_iter(buffers.into_iter().map(Ok));
        faults.into_iter().for_each(|(index, fault)| results[index] = Err(fault));
        results
    }

    /// Begins to load the page with the end of a log. Otherwise an append would wait for it.
    pub(super) fn request_last_page(&self, slot: SlotId) {
        let log = self.slot_log(slot);
        for (extent, offset, bytes) in pieces(log, log.bytes - log.bytes % UNIT_BYTES..log.bytes) {
            self.usable_file(slot, *extent)
                .into_iter()
                .for_each(|open| open.file.request_pages(offset..offset + bytes));
        }
    }

    /// Reads a part of the log or the summary of a slot into `buffer`. The range must be within `log`.
    pub(super) fn read_range<'a>(
        &self,
        slot: SlotId,
        log: &SlotLog,
        range: Range<u64>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], SlotFault> {
        if range.is_empty() {
            return Ok(&[]);
        }
        let (used, failed) = (pieces(log, range.clone()), |extent, error| io_fault(slot, extent, &error));
        // Checked before the allocation, so that a wrong length allocates no memory.
        for (extent, offset, bytes) in used.clone() {
            let file = self.usable_file(slot, *extent)?;
            match file.file.len() {
                Ok(len) if len >= offset + bytes => {}
                Ok(_) => return Err(failed(extent, io::ErrorKind::UnexpectedEof.into())),
                Err(error) => return Err(failed(extent, error)),
            }
        }
        buffer.clear();
        buffer.resize((range.end - range.start) as usize, 0);
        let mut at = 0;
        for (extent, offset, bytes) in used {
            let into = &mut buffer[at..at + bytes as usize];
            let file = self.usable_file(slot, *extent)?;
            file.file.read_at(into, offset).map_err(|error| failed(extent, error))?;
            at += bytes as usize;
        }
        Ok(buffer)
    }
}

/// Returns the extents with bytes of a range of a log, each with the offset in its file and the length of these bytes.
fn pieces(log: &SlotLog, range: Range<u64>) -> impl Iterator<Item = (&Extent, u64, u64)> + Clone {
    let pieces = log.extents.iter().scan(0, move |end, extent| {
        let start = std::mem::replace(end, *end + extent.bytes());
        let (from, to) = (range.start.max(start), range.end.min(*end));
        Some((extent, extent.offset_bytes() + from - start, to.saturating_sub(from)))
    });
    pieces.filter(|(_, _, bytes)| *bytes > 0)
}

fn io_fault(slot: SlotId, extent: &Extent, error: &io::Error) -> SlotFault {
    let cause = SlotFaultCause::Io(error.to_string());
    SlotFault { slot, file: tablespace_file_name(extent.file), offset: extent.offset_bytes(), cause }
}

/// Extents that are no longer used, but that older versions may still read.
struct RetiredExtents {
    /// Number of the first manifest without these extents.
    first_manifest_without: u64,
    /// The last version that uses them.
    last_version: Weak<TablespaceVersion>,
    extents: Vec<Extent>,
}

/// State that is only needed to change the tablespace.
pub(super) struct TablespaceWriter {
    pub(super) free_space: FreeSpace,
    retired_extents: VecDeque<RetiredExtents>,
    /// Number of the last manifest that is certainly durable.
    durable_manifest: u64,
    /// All files, including new ones that are in no version yet.
    pub(super) files: Arc<TablespaceFiles>,
    pub(super) next_file: u32,
    /// Files whose header and name are not durable yet.
    pub(super) new_files: Vec<u32>,
    pub(super) journal_bounds: JournalBounds,
    /// Memory for the positions of the slot logs. It grows during checkpoints, and that must not evict keys.
    pub(super) positions_memory: Gauge,
}

/// The slot logs in a directory.
pub struct Tablespace {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) current: RwLock<Arc<TablespaceVersion>>,
    pub(super) writer: OrderedMutex<TablespaceWriter>,
    live_sizes: LiveSizes,
}

/// Result of [`Tablespace::open`].
pub struct OpenedTablespace {
    pub tablespace: Tablespace,
    pub journal_bounds: JournalBounds,
    /// True if the directory had no log before.
    pub is_new: bool,
}

/// Disk usage of the tablespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TablespaceUsage {
    /// Number of slots whose log is not empty.
    pub slots: u64,
    pub records: u64,
    /// Total length of all slot logs.
    pub log_bytes: u64,
    /// Length of the parts that compaction wrote.
    pub compacted_bytes: u64,
    /// Estimated length of all logs after compaction.
    pub live_bytes: u64,
    /// Total length of all extents of slot logs.
    pub extent_bytes: u64,
    /// Length of the retired extents, which cannot be used again yet.
    pub retired_bytes: u64,
    /// Disk space of all files.
    pub disk_bytes: u64,
    pub files: u64,
    /// Number of files that cannot be used.
    pub unusable_files: u64,
}

impl TablespaceUsage {
    /// Returns the share of superseded bytes in all logs, in percent.
    pub fn dead_percent(&self) -> u64 {
        (self.log_bytes - self.live_bytes) * 100 / self.log_bytes.max(1)
    }
}

impl Tablespace {
    /// Opens the slot logs of a directory. If the directory is new, writes the first manifest before it creates any
    /// other file.
    pub fn open(storage: Arc<dyn Storage>) -> Result<OpenedTablespace, ManifestError> {
        Tablespace::open_with(storage, FILE_UNITS_MAX)
    }

    /// Like [`Tablespace::open`], but new files have at most `file_units` units.
    pub fn open_with(storage: Arc<dyn Storage>, file_units: u32) -> Result<OpenedTablespace, ManifestError> {
        let found = manifest::read(&*storage)?;
        manifest::remove_temporary(&*storage)?;
        let is_new = found.is_none();
        let manifest = match found {
            Some(manifest) => manifest,
            None => create_first_manifest(&*storage)?,
        };
        let files = open_files(&*storage, &manifest);
        let mut next_file = files.last_key_value().map_or(0, |(last, _)| last + 1);
        for number in storage.file_names()?.iter().filter_map(|name| parse_file_name(name)) {
            if !files.contains_key(&number) {
                storage.remove(&tablespace_file_name(number))?;
            }
            next_file = next_file.max(number + 1);
        }
        let mut space = FreeSpace::new(file_units);
        for (number, state) in &files {
            if let TablespaceFileState::Ready(file) = state {
                let written_units = file.file.len()?.div_ceil(UNIT_BYTES).min(u64::from(FILE_UNITS_MAX)) as u32;
                space.add_file(*number, written_units);
            }
        }
        for extent in manifest.slots.iter().flat_map(|(_, log)| log.all_extents()) {
            if let Some(TablespaceFileState::Ready(_)) = files.get(&extent.file) {
                space.mark_used(*extent);
            }
        }
        let (number, journal_bounds) = (manifest.number, manifest.journal.clone());
        let files = Arc::new(files);
        let version = TablespaceVersion::new(manifest, files.clone());
        let mut positions_memory = Gauge::default();
        positions_memory.set(version.positions_bytes());
        let writer = TablespaceWriter {
            free_space: space,
            retired_extents: VecDeque::new(),
            durable_manifest: number,
            files,
            next_file,
            new_files: Vec::new(),
            journal_bounds: journal_bounds.clone(),
            positions_memory,
        };
        let writer = OrderedMutex::new(LockRank::TablespaceWriter, writer);
        let tablespace =
            Tablespace { storage, current: RwLock::new(Arc::new(version)), writer, live_sizes: LiveSizes::default() };
        Ok(OpenedTablespace { tablespace, journal_bounds, is_new })
    }

    /// Returns the current version. Its extents are not reused while the caller holds it.
    pub fn current(&self) -> Arc<TablespaceVersion> {
        self.current.read().clone()
    }

    /// Returns the disk usage. Without a `key_counter`, all records count as live.
    ///
    /// This takes milliseconds. It calls `pause` before each slot, while it holds no lock.
    pub fn usage(&self, key_counter: Option<&dyn LiveKeyCounter>, pause: &mut dyn FnMut()) -> TablespaceUsage {
        let version = self.current();
        let mut space = TablespaceUsage::default();
        for (slot, log) in version.slot_logs() {
            pause();
            space.slots += u64::from(log.bytes > 0);
            space.records += log.records;
            space.log_bytes += log.bytes;
            space.compacted_bytes += log.compacted_bytes;
            space.extent_bytes += log.all_extents().map(|extent| extent.bytes()).sum::<u64>();
            space.live_bytes += key_counter.map_or(log.bytes, |counter| self.live_sizes.estimate(slot, log, counter));
        }
        for state in version.files.values() {
            space.files += 1;
            space.unusable_files += u64::from(matches!(state, TablespaceFileState::Unusable(_)));
        }
        space.disk_bytes = version.disk_bytes();
        // If a batch holds this lock, `retired_bytes` stays 0. The batch may wait for the disk, and INFO must not wait
        // for the batch.
        if let Some(writer) = self.writer.try_lock() {
            space.retired_bytes =
                writer.retired_extents.iter().flat_map(|retired| &retired.extents).map(|extent| extent.bytes()).sum();
        }
        space
    }

    /// Frees the extents of replaced logs if they have no readers. Then returns free space to the file system. Keeps
    /// `kept_bytes` allocated for the next compaction, because writes to allocated space are much cheaper.
    ///
    /// Runs periodically, and after each checkpoint has released its journal segments. Calls `pause` between short
    /// steps.
    pub fn free_unused_space(&self, kept_bytes: u64, pause: &mut dyn FnMut()) {
        let mut writer = self.writer.lock();
        writer.free_retired(pause);
        writer.punch_holes(kept_bytes / UNIT_BYTES, pause);
    }
}

impl TablespaceWriter {
    /// Queues `extents` to be freed later. `retired` is the last version that uses them. `number` is the first manifest
    /// without them.
    pub(super) fn retire_extents(&mut self, number: u64, retired: &Arc<TablespaceVersion>, extents: Vec<Extent>) {
        // Add an entry even if `extents` is empty. A reader of this version may need extents that are retired later.
        // The queue is freed in order, so this entry protects those extents.
        self.retired_extents.push_back(RetiredExtents {
            first_manifest_without: number,
            last_version: Arc::downgrade(retired),
            extents,
        });
    }

    pub(super) fn set_durable_manifest(&mut self, number: u64) {
        self.durable_manifest = number;
    }

    /// Frees the retired extents that nobody reads any more.
    pub(super) fn free_retired(&mut self, pause: &mut dyn FnMut()) {
        const STEP_EXTENTS: usize = 256;
        // Oldest first, because an old version can use extents that later versions have retired.
        while let Some(retired) = self.retired_extents.pop_front_if(|retired| {
            retired.first_manifest_without <= self.durable_manifest && retired.last_version.strong_count() == 0
        }) {
            for step in retired.extents.chunks(STEP_EXTENTS) {
                step.iter().for_each(|extent| self.free_space.release(*extent));
                pause();
            }
        }
    }

    /// Returns the disk space of free extents to the file system, except `kept_units`.
    pub(super) fn punch_holes(&mut self, kept_units: u64, pause: &mut dyn FnMut()) {
        const STEP_UNITS: u32 = 64;
        for unpunched in self.free_space.take_unpunched(kept_units) {
            let Some(TablespaceFileState::Ready(file)) = self.files.get(&unpunched.file) else { continue };
            for start_units in (unpunched.start_units..unpunched.end_units()).step_by(STEP_UNITS as usize) {
                let units = STEP_UNITS.min(unpunched.end_units() - start_units);
                let step = Extent { start_units, units, ..unpunched };
                // After an error the space is still free for new logs.
                if file.file.punch_hole(step.offset_bytes()..step.offset_bytes() + step.bytes()).is_err() {
                    self.free_space.return_unpunched(step);
                }
                pause();
            }
        }
    }
}

/// Writes the first manifest of a new directory.
fn create_first_manifest(storage: &dyn Storage) -> Result<Manifest, ManifestError> {
    let manifest = Manifest { number: 1, journal: JournalBounds::default(), slots: Vec::new() };
    let bytes = manifest::encode(manifest.number, &manifest.journal, std::iter::empty(), &mut || ());
    match manifest::replace(storage, &bytes, &mut || ()) {
        Ok(()) => Ok(manifest),
        Err(error) => Err(io::Error::from(error).into()),
    }
}

pub(super) fn usable_file_state(file: Arc<dyn StorageFile>) -> TablespaceFileState {
    TablespaceFileState::Ready(Arc::new(TablespaceFile { file, has_read_ahead: AtomicBool::new(true) }))
}

/// Returns the header of file `number`.
pub(super) fn file_header(number: u32) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[0..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[12..16].copy_from_slice(&number.to_le_bytes());
    let sum = crc32fast::hash(&header[..CHECKSUM_OFFSET]);
    header[CHECKSUM_OFFSET..CHECKSUM_OFFSET + 4].copy_from_slice(&sum.to_le_bytes());
    header
}

/// Opens the files that the manifest names.
fn open_files(storage: &dyn Storage, manifest: &Manifest) -> TablespaceFiles {
    let extents = manifest.slots.iter().flat_map(|(_, log)| log.all_extents());
    let named: BTreeSet<u32> = extents.map(|extent| extent.file).collect();
    named.into_iter().map(|number| (number, open_file(storage, number))).collect()
}

fn open_file(storage: &dyn Storage, number: u32) -> TablespaceFileState {
    let file = match storage.open(&tablespace_file_name(number)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return TablespaceFileState::Unusable("the file is missing".to_owned());
        }
        Err(error) => return TablespaceFileState::Unusable(format!("cannot be opened: {error}")),
    };
    let mut found = [0; HEADER_BYTES];
    if let Err(error) = file.read_at(&mut found, 0) {
        return TablespaceFileState::Unusable(format!("its header cannot be read: {error}"));
    }
    let version = u32::from_le_bytes([found[8], found[9], found[10], found[11]]);
    let whole = crc32fast::hash(&found[..CHECKSUM_OFFSET]).to_le_bytes() == found[CHECKSUM_OFFSET..CHECKSUM_OFFSET + 4];
    if found == file_header(number) {
        TablespaceFileState::Ready(Arc::new(TablespaceFile { file, has_read_ahead: AtomicBool::new(true) }))
    } else if whole && found[..8] == *MAGIC && version != VERSION {
        TablespaceFileState::Unusable(format!(
            "has format version {version}, but only versions up to {VERSION} are supported"
        ))
    } else {
        TablespaceFileState::Unusable("its header is damaged".to_owned())
    }
}
