//! A segment: one mapped file of the journal. One lane appends to it until it is sealed.
//!
//! ```text
//!  0  "CAIRNJNL"   8  u32 version   12  u32 lane   16  u64 number   24  u64 number of the previous segment in the lane
//! 32  u64 Unix time in ms           40  zeros      60  u32 CRC32 of bytes 0 to 59             64  records
//!
//! | header | records .................. | zeros ........ | old content of the file, or nothing |
//!                                       ^ end            ^ preallocated_bytes                  ^ capacity
//! ```
//! - Bytes before `end` are records. They never change, and every thread may read them. The writer stores `end` with
//!   Release after each record. Readers load it with Acquire.
//! - Bytes from `end` to `preallocated_bytes` are zeros and have disk space. Only the [`SegmentWriter`] accesses them.
//!   A segment has one writer, which belongs to a lane and is protected by the lock of the lane.
//! - Bytes from `preallocated_bytes` on, and `preallocated_bytes` itself, change only under `preallocation_lock`. Both
//!   the preallocator thread and the writer can preallocate. Without the lock, one of them could write zeros over new
//!   records. Only the writer can lower `preallocated_bytes`.
//! - The name of the file is synced before anything is written to the file. A segment number is never used twice.

#![allow(unsafe_code)]

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::record::{self, NUMBER_MAX, Record};
use super::space::SHORT_RECORD_BYTES;
use super::storage::{Mapping, Storage, StorageFile};

pub const SEGMENT_HEADER_BYTES: usize = 64;
pub const VERSION: u32 = 1;
pub const MAGIC: [u8; 8] = *b"CAIRNJNL";
/// Bytes that one step of preallocation adds to a file.
pub const PREALLOCATE_STEP_BYTES: usize = 256 << 10;
const SMALL_PREALLOCATE_STEP_BYTES: usize = 16 << 10;
const NAME_PREFIX: &str = "journal-";
const SPARE_PREFIX: &str = "spare-";
const CHECKSUM_OFFSET: usize = 60;
/// Distance at which a scan prefetches. The processor alone stops at the end of each page, and only the length of a
/// record tells where the next one begins.
const SCAN_PREFETCH_BYTES: usize = 4096;
/// A reader that moves through a segment loads and releases its pages in steps of this size.
const READ_STEP_BYTES: usize = 2 << 20;

static ZEROS: [u8; PREALLOCATE_STEP_BYTES] = [0; PREALLOCATE_STEP_BYTES];

/// Returns the file name of segment `number`.
pub fn segment_file_name(number: u64) -> String {
    format!("{NAME_PREFIX}{number:016x}")
}

/// Returns the name of the spare file that was segment `number`. Recovery removes spare files.
pub fn spare_file_name(number: u64) -> String {
    format!("{SPARE_PREFIX}{number:016x}")
}

/// Returns the segment number in a file name, or `None` if it is not the name of a segment. Numbers start at 1.
pub fn parse_file_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(NAME_PREFIX)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (segment_file_name(number) == name && (1..=NUMBER_MAX).contains(&number)).then_some(number)
}

pub fn is_spare_file(name: &str) -> bool {
    name.starts_with(SPARE_PREFIX)
}

/// Header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    pub lane: u32,
    pub number: u64,
    /// Number of the previous segment in the lane, or 0 for the first segment since the server started.
    pub previous: u64,
    pub time_ms: u64,
}

/// Result of reading a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderReadResult {
    Valid(SegmentHeader),
    /// Only zeros: the file was not used yet.
    Empty,
    /// The checksum is wrong, but the first eight bytes are right.
    Corrupt,
    /// The first eight bytes are not those of a segment.
    NotSegment,
    /// The header is valid, but this code does not know its version.
    UnknownVersion(u32),
}

impl SegmentHeader {
    pub fn write(&self, into: &mut [u8]) {
        let into = &mut into[..SEGMENT_HEADER_BYTES];
        into.fill(0);
        into[0..8].copy_from_slice(&MAGIC);
        into[8..12].copy_from_slice(&VERSION.to_le_bytes());
        into[12..16].copy_from_slice(&self.lane.to_le_bytes());
        into[16..24].copy_from_slice(&self.number.to_le_bytes());
        into[24..32].copy_from_slice(&self.previous.to_le_bytes());
        into[32..40].copy_from_slice(&self.time_ms.to_le_bytes());
        let sum = crc32fast::hash(&into[..CHECKSUM_OFFSET]);
        into[CHECKSUM_OFFSET..].copy_from_slice(&sum.to_le_bytes());
    }

    /// Reads the header at the start of `bytes`. If they are too short for a header, the result is `Empty`.
    pub fn read(bytes: &[u8]) -> HeaderReadResult {
        let Some(bytes) = bytes.first_chunk::<SEGMENT_HEADER_BYTES>() else { return HeaderReadResult::Empty };
        if bytes.iter().all(|byte| *byte == 0) {
            return HeaderReadResult::Empty;
        }
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let has_magic = bytes[0..8] == MAGIC;
        if crc32fast::hash(&bytes[..CHECKSUM_OFFSET]) != u32_at(CHECKSUM_OFFSET) {
            return if has_magic { HeaderReadResult::Corrupt } else { HeaderReadResult::NotSegment };
        }
        match u32_at(8) {
            _ if !has_magic => HeaderReadResult::NotSegment,
            VERSION => HeaderReadResult::Valid(SegmentHeader {
                lane: u32_at(12),
                number: u64_at(16),
                previous: u64_at(24),
                time_ms: u64_at(32),
            }),
            version => HeaderReadResult::UnknownVersion(version),
        }
    }
}

// ---- space -------------------------------------------------------------------------------------------------------

/// How a file gets its disk space. The page cache treats the pages of one write as a unit. After one new record, a sync
/// writes the whole unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preallocation {
    /// Writes nothing, so the disk gets each byte once. The lane has a page fault for each page.
    Reserve,
    /// Writes zeros in large units, which cause few page faults. For many writes.
    LargeZeros,
    /// Writes zeros in small units. A sync then writes few bytes, and changes no metadata. For frequent syncs.
    SmallZeros,
}

impl Preallocation {
    pub(super) fn step_bytes(self) -> usize {
        if self == Preallocation::SmallZeros { SMALL_PREALLOCATE_STEP_BYTES } else { PREALLOCATE_STEP_BYTES }
    }

    /// Allocates disk space for a range of at most one step. The range then contains zeros. Returns true if the zeros
    /// were written, and false if the space was only reserved.
    pub(super) fn fill(self, file: &dyn StorageFile, range: Range<usize>) -> io::Result<bool> {
        if self == Preallocation::Reserve {
            match file.allocate(range.start as u64..range.end as u64) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
                allocated => return allocated.map(|()| false),
            }
        }
        file.write_at(&ZEROS[..range.len()], range.start as u64).map(|()| true)
    }
}

/// A mapped file with the name of a segment. Knows how far the file is preallocated.
pub struct SegmentFile {
    number: u64,
    /// `None` only for a placeholder.
    file: Option<Arc<dyn StorageFile>>,
    mapping: Mapping,
    preallocated_bytes: AtomicUsize,
    preallocation_lock: Mutex<()>,
    /// True if [`Preallocation::LargeZeros`] has filled a part of the file since the last `split_large_zeros`.
    has_large_zeros: AtomicBool,
}

impl SegmentFile {
    /// Creates a file for segment `number`. The name is not durable yet.
    pub fn create(storage: &dyn Storage, number: u64, capacity: usize) -> io::Result<SegmentFile> {
        let file = storage.create(&segment_file_name(number))?;
        let mapping = file.map(capacity)?;
        mapping.load_singly();
        Ok(SegmentFile {
            number,
            file: Some(file),
            mapping,
            preallocated_bytes: AtomicUsize::new(0),
            preallocation_lock: Mutex::new(()),
            has_large_zeros: AtomicBool::new(false),
        })
    }

    /// Returns the placeholder that a lane has before its first segment. It has no number, no file, and no space for
    /// records.
    pub fn placeholder() -> SegmentFile {
        let mapping = Mapping::anonymous(SEGMENT_HEADER_BYTES);
        SegmentFile {
            number: 0,
            file: None,
            mapping,
            preallocated_bytes: AtomicUsize::new(SEGMENT_HEADER_BYTES),
            preallocation_lock: Mutex::new(()),
            has_large_zeros: AtomicBool::new(false),
        }
    }

    /// Renames a spare file to segment `number`. The name is not durable yet. The caller must make it durable before
    /// anything is written.
    pub fn reuse(self, storage: &dyn Storage, number: u64) -> io::Result<SegmentFile> {
        storage.rename(&spare_file_name(self.number), &segment_file_name(number))?;
        self.mapping.load_singly();
        Ok(SegmentFile {
            number,
            preallocated_bytes: AtomicUsize::new(0),
            has_large_zeros: AtomicBool::new(false),
            ..self
        })
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn capacity(&self) -> usize {
        self.mapping.len()
    }

    pub fn preallocated_bytes(&self) -> usize {
        self.preallocated_bytes.load(Ordering::Acquire)
    }

    /// Returns how many of the first `bytes` have no space in the file system yet.
    pub fn unbacked_bytes(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.file.as_ref().and_then(|file| file.disk_bytes().ok()).unwrap_or(bytes))
    }

    /// Removes the pages of the mapping from the memory of the process. Their content stays.
    pub fn release_pages(&self) {
        self.mapping.release_pages(0..self.capacity());
    }

    /// Fills the file with zeros, at least up to `target` or the end of the file. After an error, the space that was
    /// already preallocated stays preallocated.
    pub fn preallocate(&self, target: usize, method: Preallocation) -> io::Result<()> {
        let target = target.min(self.capacity());
        let Some(file) = &self.file else { return Ok(()) };
        while self.preallocated_bytes() < target {
            // Locked for each step, so that a writer that needs space waits for one step only.
            let _preallocation = self.preallocation_lock.lock();
            let from = self.preallocated_bytes();
            let to = (from + 1).next_multiple_of(method.step_bytes()).min(self.capacity());
            if from < target {
                if method.fill(&**file, from..to)? {
                    self.mapping.populate_for_write(from..to)?;
                }
                self.has_large_zeros.fetch_or(method == Preallocation::LargeZeros, Ordering::Relaxed);
                self.preallocated_bytes.store(to, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Frees preallocated space, but keeps at least `kept_bytes`. The file has no writer, because the caller owns it.
    pub fn shrink(&mut self, kept_bytes: usize) {
        self.truncate(kept_bytes.next_multiple_of(PREALLOCATE_STEP_BYTES));
    }

    /// Truncates the file if it is longer than `len`. No writer may use the space after the new end.
    fn truncate(&self, len: usize) {
        let _preallocation = self.preallocation_lock.lock();
        let Some(file) = self.file.as_ref().filter(|_| len < self.preallocated_bytes()) else { return };
        self.preallocated_bytes.store(len, Ordering::Release);
        if let Err(error) = file.set_len(len as u64) {
            tracing::warn!("Unused space of the log cannot be freed: {}: {error}", segment_file_name(self.number));
        }
    }
}

// ---- segment -----------------------------------------------------------------------------------------------------

/// A segment with a header. The writer of its lane, the fsync thread and readers share it.
pub struct Segment {
    lane: u32,
    previous: u64,
    segment_file: SegmentFile,
    end: AtomicUsize,
    /// Number of appended changes. For a recovered segment, an estimate that assumes short records.
    change_count: AtomicUsize,
    /// All bytes before this offset are durable.
    synced_end: AtomicUsize,
    sealed: AtomicBool,
    /// Generation of all changes in this segment. The head comment of `journal.rs` explains generations.
    generation: AtomicU64,
    /// Ranges of a recovered segment that readers skip, in ascending order: dropped records and damaged bytes.
    skipped_ranges: Vec<Range<usize>>,
    /// True if recovery has refused a slot because of damage in this segment. Checkpoints must not release the segment.
    is_damaged: bool,
}

impl Segment {
    pub fn number(&self) -> u64 {
        self.segment_file.number
    }

    pub(crate) fn change_count(&self) -> usize {
        self.change_count.load(Ordering::Relaxed)
    }

    pub fn lane(&self) -> u32 {
        self.lane
    }

    /// Returns the number of the previous segment in the lane, or 0 for the first segment since the server started.
    pub fn previous(&self) -> u64 {
        self.previous
    }

    /// Returns the offset where the records end now.
    pub fn end(&self) -> usize {
        self.end.load(Ordering::Acquire)
    }

    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub(super) fn mark_damaged(&mut self) {
        self.is_damaged = true;
    }

    /// Returns true if nothing more will be appended.
    pub fn is_sealed(&self) -> bool {
        self.sealed.load(Ordering::Acquire)
    }

    /// Returns the records of all kinds up to the current end, in the order in which they were appended. Each comes
    /// with its offset.
    pub fn records(&self) -> SegmentRecords<'_> {
        SegmentRecords { bytes: self.bytes(0..self.end()), offset: SEGMENT_HEADER_BYTES, skipped: &self.skipped_ranges }
    }

    /// Like [`Segment::records`], for one pass from the start to the end. The system reads ahead. If `releases` is true,
    /// the pages that the pass has left do not count as memory of the process.
    pub fn records_in_order(&self, releases: bool) -> impl Iterator<Item = (usize, Record<'_>)> + Clone {
        self.read_ahead();
        let (mut released, end) = (0, self.end());
        self.records().inspect(move |(offset, record)| {
            let is_last = || offset + record::record_bytes(record.effect.bytes().len()) >= end;
            if releases && (*offset >= released + READ_STEP_BYTES || is_last()) {
                self.segment_file.mapping.release_pages(std::mem::replace(&mut released, *offset)..*offset);
            }
        })
    }

    /// Asks the system to load exactly the pages of `range`.
    pub(super) fn request_pages(&self, range: Range<usize>) {
        self.storage_file().inspect(|file| file.request_pages(range.start as u64..range.end as u64));
    }

    /// Returns the record at `offset`, which must come from [`Segment::records`].
    #[inline]
    pub fn record(&self, offset: usize) -> Record<'_> {
        record::read_trusted(self.bytes(offset..self.end())).0
    }

    /// Returns the bytes of the record at `offset`: header, effect and padding. The epoch of the checksum is the number
    /// of this segment.
    #[inline]
    pub fn record_bytes(&self, offset: usize) -> &[u8] {
        let bytes = self.bytes(offset..self.end());
        &bytes[..record::read_trusted(bytes).1]
    }

    /// Returns a range of bytes before `end`.
    #[inline]
    fn bytes(&self, range: Range<usize>) -> &[u8] {
        assert!(range.end <= self.end(), "{range:?} of a segment that ends at {}", self.end());
        // SAFETY: the writer writes bytes before it publishes them with `end`, and never stores to them again. It
        // continues after the end. The bytes lie within the file, because it was preallocated that far.
        unsafe { self.segment_file.mapping.bytes(range) }
    }

    pub(super) fn segment_file(&self) -> &SegmentFile {
        &self.segment_file
    }

    /// Returns the file, or `None` for a placeholder.
    pub(super) fn storage_file(&self) -> Option<&dyn StorageFile> {
        self.segment_file.file.as_deref()
    }

    /// Returns true if this is the placeholder of a lane without a segment.
    pub(super) fn is_placeholder(&self) -> bool {
        self.segment_file.file.is_none()
    }

    pub(super) fn synced_end(&self) -> usize {
        self.synced_end.load(Ordering::Acquire)
    }

    pub(super) fn set_synced_end(&self, offset: usize) {
        self.synced_end.fetch_max(offset, Ordering::AcqRel);
    }

    /// Writes the bytes after the last sync to the file again, because a full disk has refused them. The writer must
    /// not append meanwhile. Returns false if the system has dropped some of these bytes from its cache.
    pub(super) fn write_again(&self) -> io::Result<bool> {
        let (start, end) = (self.synced_end(), self.end());
        // A recovered file can be shorter than a header.
        let has_bytes = start < end && end <= self.segment_file.preallocated_bytes();
        let Some(file) = self.storage_file().filter(|_| has_bytes) else { return Ok(true) };
        for at in (start..end).step_by(PREALLOCATE_STEP_BYTES) {
            // The source of a write must not be the page that it changes.
            let copy = self.bytes(at..end.min(at + PREALLOCATE_STEP_BYTES)).to_vec();
            file.write_at(&copy, at as u64)?;
        }
        // SAFETY: the file now has the same bytes as the mapping, which is its own.
        unsafe { file.map_again(&self.segment_file.mapping)? };
        self.segment_file.mapping.populate(start..end)?;
        let mut at = start.max(SEGMENT_HEADER_BYTES);
        while at < end {
            let skipped = self.skipped_ranges.iter().find(|skipped| skipped.start == at);
            at = match (skipped, record::read(self.bytes(at..end), self.number())) {
                (Some(skipped), _) => skipped.end,
                (None, record::RecordReadResult::Valid(_, bytes)) => at + bytes,
                (None, _) => return Ok(false),
            };
        }
        Ok(start > 0 || matches!(SegmentHeader::read(self.bytes(0..end)), HeaderReadResult::Valid(_)))
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Makes readers skip the record at `offset`.
    pub(super) fn skip_record(&mut self, offset: usize) {
        let range = offset..offset + self.record_bytes(offset).len();
        let at = self.skipped_ranges.partition_point(|skipped| skipped.start < offset);
        self.skipped_ranges.insert(at, range);
    }

    /// Returns the file of a segment that nobody reads any more.
    pub(super) fn into_segment_file(self) -> SegmentFile {
        self.segment_file
    }

    /// Returns the pages that the writer does not need any more.
    fn finished_pages(&self) -> Range<usize> {
        if self.is_sealed() {
            return 0..self.segment_file.capacity();
        }
        let end = self.end();
        0..end - end % PREALLOCATE_STEP_BYTES
    }

    /// Removes the completely written pages from the memory of the process. Readers load them again when necessary.
    pub(super) fn release_pages(&self) {
        self.segment_file.mapping.release_pages(self.finished_pages());
    }

    /// Lets the system read ahead in the completely written pages.
    pub(super) fn read_ahead(&self) {
        self.segment_file.mapping.read_ahead(self.finished_pages());
    }

    /// Splits the unused units of [`Preallocation::LargeZeros`] into single pages. The writer may append meanwhile.
    pub(super) fn split_large_zeros(&self) {
        let SegmentFile { file: Some(file), mapping, has_large_zeros, .. } = &self.segment_file else { return };
        let unused = self.end().next_multiple_of(PREALLOCATE_STEP_BYTES)..self.segment_file.preallocated_bytes();
        if has_large_zeros.swap(false, Ordering::Relaxed) && !unused.is_empty() {
            mapping.release_pages(unused.clone());
            file.split_cached_pages(unused.start as u64..unused.end as u64);
        }
    }

    /// Prefetches the record at `offset`.
    #[inline]
    pub(super) fn prefetch(&self, offset: usize) {
        prefetch_record(self.segment_file.mapping.address_of(offset));
    }
}

/// Prefetches the cache line at `address` and the next one.
#[inline]
fn prefetch_record(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is only a hint. It reads nothing, and no address makes it fail.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
        _mm_prefetch::<_MM_HINT_T0>(address.wrapping_add(64).cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Iterator over the records of a segment.
#[derive(Clone)]
pub struct SegmentRecords<'a> {
    bytes: &'a [u8],
    offset: usize,
    skipped: &'a [Range<usize>],
}

impl<'a> Iterator for SegmentRecords<'a> {
    type Item = (usize, Record<'a>);

    #[inline]
    fn next(&mut self) -> Option<(usize, Record<'a>)> {
        while let [skip, rest @ ..] = self.skipped
            && skip.start == self.offset
        {
            self.offset = skip.end;
            self.skipped = rest;
        }
        if self.offset >= self.bytes.len() {
            return None;
        }
        let offset = self.offset;
        prefetch_record(self.bytes.as_ptr().wrapping_add(offset + SCAN_PREFETCH_BYTES));
        let (record, total) = record::read_trusted(&self.bytes[offset..]);
        self.offset += total;
        Some((offset, record))
    }
}

// ---- recovery ----------------------------------------------------------------------------------------------------

/// A segment that recovery found on the disk. Only recovery uses the file.
pub(super) struct UncheckedSegment {
    number: u64,
    file: Arc<dyn StorageFile>,
    mapping: Mapping,
    len: usize,
}

/// Results of recovery for one segment.
pub(super) struct SegmentInfo {
    pub lane: u32,
    pub previous: u64,
    pub end: usize,
    pub skipped: Vec<Range<usize>>,
    /// True if the whole segment is durable.
    pub is_synced: bool,
}

impl UncheckedSegment {
    pub fn open(storage: &dyn Storage, number: u64) -> io::Result<UncheckedSegment> {
        let file = storage.open(&segment_file_name(number))?;
        let len = file.len()? as usize;
        // The mapping can be longer than the file. Only bytes within the file are accessed.
        let mapping = file.map(len.max(SEGMENT_HEADER_BYTES))?;
        mapping.populate(0..SEGMENT_HEADER_BYTES.min(len))?;
        Ok(UncheckedSegment { number, file, mapping, len })
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns a reader for one pass over the file. `releases` is as in [`Segment::records_in_order`].
    pub fn reader(&self, releases: bool) -> SegmentReader<'_> {
        SegmentReader { bytes: self.bytes(), mapping: &self.mapping, loaded: 0..0, releases, error: None }
    }

    /// Returns all bytes of the file.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the range lies within the file. Only `truncate` shortens the file, and needs `&mut self`. Nobody else
        // has the file.
        unsafe { self.mapping.bytes(0..self.len) }
    }

    /// Truncates the file. The new length is durable after the next sync.
    pub fn truncate(&mut self, len: usize) -> io::Result<()> {
        if len < self.len {
            self.file.set_len(len as u64)?;
            self.len = len;
        }
        Ok(())
    }

    /// Makes the bytes of `range` durable, even if an earlier sync of them failed. After a failed sync, the operating
    /// system can treat pages as written although they are not on the disk. So this function writes the bytes again.
    pub fn rewrite_and_sync(&self, range: Range<usize>) -> io::Result<()> {
        let mut buffer = Vec::new();
        for at in range.clone().step_by(PREALLOCATE_STEP_BYTES) {
            buffer.resize(PREALLOCATE_STEP_BYTES.min(range.end - at), 0);
            self.file.read_at(&mut buffer, at as u64)?;
            self.file.write_at(&buffer, at as u64)?;
        }
        self.file.sync()
    }

    pub fn into_segment(self, info: SegmentInfo) -> Segment {
        assert!(info.end <= self.len.max(SEGMENT_HEADER_BYTES), "the records end after the end of the file");
        Segment {
            lane: info.lane,
            previous: info.previous,
            end: AtomicUsize::new(info.end),
            change_count: AtomicUsize::new(info.end / SHORT_RECORD_BYTES),
            synced_end: AtomicUsize::new(if info.is_synced { info.end } else { 0 }),
            sealed: AtomicBool::new(true),
            generation: AtomicU64::new(0),
            skipped_ranges: info.skipped,
            is_damaged: false,
            segment_file: SegmentFile {
                number: self.number,
                file: Some(self.file),
                mapping: self.mapping,
                preallocated_bytes: AtomicUsize::new(self.len),
                preallocation_lock: Mutex::new(()),
                has_large_zeros: AtomicBool::new(false),
            },
        }
    }
}

/// Loads the pages of an [`UncheckedSegment`] before they are read. A direct access to a page that the disk cannot read
/// would kill the process.
pub(super) struct SegmentReader<'a> {
    /// The bytes of the file. Empty after an error.
    bytes: &'a [u8],
    mapping: &'a Mapping,
    /// The range whose pages are loaded and not released.
    loaded: Range<usize>,
    releases: bool,
    error: Option<io::Error>,
}

impl<'a> SegmentReader<'a> {
    /// Returns the length of the file, or 0 after an error.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the rest of the file from offset `at`. At least its first `count` bytes are loaded.
    #[inline]
    pub fn load(&mut self, at: usize, count: usize) -> &'a [u8] {
        if self.loaded.end < self.bytes.len().min(at + count) {
            self.load_more(at, count);
        }
        self.bytes.get(at..).unwrap_or_default()
    }

    #[cold]
    fn load_more(&mut self, at: usize, count: usize) {
        let end = (at + count).next_multiple_of(READ_STEP_BYTES).min(self.bytes.len());
        if let Err(error) = self.mapping.populate(self.loaded.end..end) {
            (self.bytes, self.error) = (&[], Some(error));
        }
        let start = at.clamp(self.loaded.start, self.loaded.end);
        if self.releases {
            self.mapping.release_pages(self.loaded.start..start);
        }
        self.loaded = start..end;
    }

    /// Fails if the disk could not read a page. The file has then seemed to end early.
    pub fn finish(self) -> io::Result<()> {
        if self.releases {
            self.mapping.release_pages(0..self.mapping.len());
        }
        self.error.map_or(Ok(()), Err)
    }
}

// ---- writer ------------------------------------------------------------------------------------------------------

/// Appends records to a segment. Each segment has one writer.
pub struct SegmentWriter {
    segment: Arc<Segment>,
    end: usize,
    /// The value of `preallocated_bytes` that this writer has read last.
    preallocated_end: usize,
}

impl SegmentWriter {
    /// Writes the header of a new segment. The name of the file must be durable, and the space of the header
    /// preallocated.
    pub fn start_segment(file: SegmentFile, lane: u32, previous: u64, generation: u64, time_ms: u64) -> SegmentWriter {
        assert!(file.preallocated_bytes() >= SEGMENT_HEADER_BYTES, "the header needs preallocated space");
        let header = SegmentHeader { lane, number: file.number, previous, time_ms };
        // SAFETY: the check above makes sure that the range is preallocated. Only this function has the file.
        header.write(unsafe { file.mapping.bytes_mut(0..SEGMENT_HEADER_BYTES) });
        let segment = Arc::new(Segment {
            lane,
            previous,
            segment_file: file,
            end: AtomicUsize::new(SEGMENT_HEADER_BYTES),
            change_count: AtomicUsize::new(0),
            synced_end: AtomicUsize::new(0),
            sealed: AtomicBool::new(false),
            generation: AtomicU64::new(generation),
            skipped_ranges: Vec::new(),
            is_damaged: false,
        });
        let preallocated_end = segment.segment_file.preallocated_bytes();
        SegmentWriter { segment, end: SEGMENT_HEADER_BYTES, preallocated_end }
    }

    pub fn segment(&self) -> &Arc<Segment> {
        &self.segment
    }

    pub fn end(&self) -> usize {
        self.end
    }

    /// Returns how many bytes can be appended, as far as this writer knows.
    #[inline]
    pub fn available_bytes(&self) -> usize {
        self.preallocated_end - self.end
    }

    /// Reads again how far the file is preallocated.
    pub fn refresh_preallocated(&mut self) {
        self.preallocated_end = self.segment.segment_file.preallocated_bytes();
    }

    /// Frees the preallocated space after the records, in whole units. Keeps at least `kept_bytes`.
    pub fn shrink(&mut self, kept_bytes: usize, unit_bytes: usize) {
        self.segment.segment_file.truncate((self.end + kept_bytes).next_multiple_of(unit_bytes));
        self.refresh_preallocated();
    }

    /// Appends `bytes` bytes. Calls `write` with a buffer of this size and the epoch for the checksum. `write` must
    /// fill the buffer. After that, readers can see the bytes.
    ///
    /// # Panics
    /// If less space is available.
    #[inline]
    pub fn append(&mut self, bytes: usize, write: impl FnOnce(&mut [u8], u64)) {
        assert!(bytes <= self.available_bytes(), "an append needs preallocated space");
        let end = self.end + bytes;
        // SAFETY: the check above makes sure that the range is preallocated, so nobody writes zeros there. It lies
        // after the published end, so nobody reads it. There is one writer, and it is borrowed mutably here.
        write(unsafe { self.segment.segment_file.mapping.bytes_mut(self.end..end) }, self.segment.segment_file.number);
        self.end = end;
        self.segment.end.store(end, Ordering::Release);
    }

    #[inline]
    pub(crate) fn count_changes(&mut self, count: usize) {
        self.segment.change_count.store(self.segment.change_count() + count, Ordering::Relaxed);
    }

    /// Marks the segment as complete. Nothing can be appended afterwards.
    pub fn seal(self) -> Arc<Segment> {
        self.segment.sealed.store(true, Ordering::Release);
        self.segment
    }

    /// Changes the generation of a segment that has no changes yet.
    pub fn set_generation(&mut self, generation: u64) {
        self.segment.generation.store(generation, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::super::simulated_disk::SimulatedDisk;
    use super::*;

    #[test]
    fn the_header_matches_the_format_document() {
        let header = SegmentHeader { lane: 3, number: 0x1234, previous: 0x1200, time_ms: 77 };
        let mut bytes = [0xee; SEGMENT_HEADER_BYTES];
        header.write(&mut bytes);
        assert_eq!(&bytes[..20], b"CAIRNJNL\x01\0\0\0\x03\0\0\0\x34\x12\0\0");
        assert_eq!(bytes[24..40], [0, 0x12, 0, 0, 0, 0, 0, 0, 77, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(bytes[40..60], [0; 20]);
        assert_eq!(bytes[60..], crc32fast::hash(&bytes[..60]).to_le_bytes());
        assert_eq!(SegmentHeader::read(&bytes), HeaderReadResult::Valid(header));
        for at in 0..SEGMENT_HEADER_BYTES {
            let mut flipped = bytes;
            flipped[at] ^= 1;
            let expected = if at < 8 { HeaderReadResult::NotSegment } else { HeaderReadResult::Corrupt };
            assert_eq!(SegmentHeader::read(&flipped), expected);
        }
        assert_eq!(SegmentHeader::read(&[0; 64]), HeaderReadResult::Empty);
        assert_eq!(SegmentHeader::read(&[1; 63]), HeaderReadResult::Empty);
    }

    #[test]
    fn only_exact_names_are_accepted() {
        assert_eq!(parse_file_name("journal-00000000000000ff"), Some(255));
        assert_eq!(parse_file_name(&segment_file_name(0)), None);
        assert_eq!(parse_file_name(&segment_file_name(u64::MAX)), None);
        for name in ["journal-ff", "journal-00000000000000FF", "journal-00000000000000fg", "slots-0001", "journal-"] {
            assert_eq!(parse_file_name(name), None, "{name}");
        }
        assert!(is_spare_file(&spare_file_name(9)) && parse_file_name(&spare_file_name(9)).is_none());
    }

    #[test]
    fn a_writer_gets_zeros_even_in_a_reused_file() {
        let disk = SimulatedDisk::new(1, 1 << 20);
        let mut file = SegmentFile::create(&disk, 1, 600 << 10).unwrap();
        for number in 1..3 {
            assert_eq!(file.number(), number);
            file.preallocate(1, Preallocation::Reserve).unwrap();
            assert_eq!(file.preallocated_bytes(), PREALLOCATE_STEP_BYTES);
            file.preallocate(usize::MAX, Preallocation::LargeZeros).unwrap();
            assert_eq!(file.preallocated_bytes(), 600 << 10);
            let mut writer = SegmentWriter::start_segment(file, 0, 0, 1, 5);
            let segment = Arc::clone(writer.segment());
            let header = record::RecordHeader {
                kind: record::RecordKind::Sealed,
                slot: None,
                database: 0,
                sequence: 8,
                time_ms: 1,
                parts_after: 0,
            };
            while writer.available_bytes() >= 40 {
                writer.append(40, |into, epoch| {
                    assert!(into.iter().all(|byte| *byte == 0) && epoch == number);
                    record::write(into, header, &[b""], 2, epoch);
                });
            }
            assert_eq!(segment.end(), writer.end());
            assert_eq!(segment.records().count(), ((600 << 10) - SEGMENT_HEADER_BYTES) / 40);
            assert_eq!(segment.record(SEGMENT_HEADER_BYTES + 40).header, header);
            drop(segment);
            let released = Arc::try_unwrap(writer.seal()).ok().unwrap();
            disk.rename(&segment_file_name(number), &spare_file_name(number)).unwrap();
            file = released.into_segment_file().reuse(&disk, number + 1).unwrap();
            assert_eq!(disk.file_names().unwrap(), [segment_file_name(number + 1)]);
        }
    }
}
