//! The temporary file of a large journal. It consists of *runs*: the pieces, each sorted by slot and sequence number.
//!
//! ```text
//! run: | records with epoch 0 | table: a u32 for each slot with the offset of its first record, and one for the end |
//! ```
//! The file has no name and is never synced, so a crash leaves nothing behind. Readers check each record.
//!
//! A reader that visits the slots in order moves through all runs at once. The read-ahead of the system is too large for
//! so many positions. So it is off, and a reader that enters a *window* of a run requests the next window itself.

#![allow(unsafe_code)]

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::{MappedBytes, PieceLimits, SortedRecords};
use crate::record::{self, RecordReadResult};
use crate::storage::{Mapping, Storage, StorageFile};
use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};

/// Message of the panic if a record is wrong. The journal still has the record, so the next attempt can succeed.
pub(super) const DAMAGE: &str = "the temporary file of the journal is damaged";
const TABLE_BYTES: usize = (LOG_SLOT_COUNT + 1) * size_of::<u32>();
const WRITE_BYTES: usize = 64 << 10;
const WINDOW_BYTES_MIN: usize = 16 << 10;
const WINDOW_BYTES_MAX: usize = 256 << 10;
/// Number of windows of a run that are in the page cache at a time.
const CACHED_WINDOWS: usize = 4;

pub(super) struct RunWriter<'a> {
    storage: &'a dyn Storage,
    piece_bytes: usize,
    limits: PieceLimits,
    /// `None` before the first run.
    file: Option<Arc<dyn StorageFile>>,
    /// The file can have this many bytes that are not on the disk yet. The system cannot take their memory back.
    dirty_bytes_max: u64,
    /// The range of the records of each run.
    runs: Vec<Range<usize>>,
    file_bytes: usize,
}

impl<'a> RunWriter<'a> {
    pub fn new(storage: &'a dyn Storage, piece_bytes: usize, limits: PieceLimits) -> RunWriter<'a> {
        RunWriter { storage, piece_bytes, limits, file: None, dirty_bytes_max: 0, runs: Vec::new(), file_bytes: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Writes the records of `piece` as a run. The positions of `sorted` are offsets in `piece`.
    pub fn write(&mut self, piece: &[u8], sorted: &SortedRecords, pause: &mut dyn FnMut()) -> io::Result<()> {
        // A checkpoint writes its first slot logs before it discards a part of the runs.
        if self.storage.free_bytes()? < (piece.len() + TABLE_BYTES + self.piece_bytes) as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = match &self.file {
            Some(file) => file,
            None => {
                self.dirty_bytes_max = self.limits.spare_cache_bytes();
                self.file.insert(self.storage.create_temporary()?)
            }
        };
        let (start, mut written) = (self.file_bytes, 0);
        let (mut buffer, mut table) = (Vec::new(), Vec::with_capacity(TABLE_BYTES));
        for slot in SlotId::all_in_log() {
            table.extend_from_slice(&((written + buffer.len()) as u32).to_le_bytes());
            for entry in sorted.slot_records(slot) {
                let raw = &piece[entry.position.offset()..];
                buffer.extend_from_slice(&raw[..record::read_trusted(raw).1]);
                if buffer.len() >= WRITE_BYTES {
                    file.write_at(&buffer, (start + written) as u64)?;
                    written += buffer.len();
                    buffer.clear();
                    pause();
                }
            }
        }
        table.extend_from_slice(&(piece.len() as u32).to_le_bytes());
        buffer.extend_from_slice(&table);
        file.write_at(&buffer, (start + written) as u64)?;
        self.runs.push(start..start + piece.len());
        self.file_bytes += piece.len() + TABLE_BYTES;
        if self.file_bytes as u64 > self.dirty_bytes_max { file.begin_write_back() } else { Ok(()) }
    }

    /// Returns `None` if there are no runs.
    pub fn finish(self) -> io::Result<Option<Runs>> {
        let Some(file) = self.file else { return Ok(None) };
        let mapping = file.map(self.file_bytes)?;
        mapping.load_singly();
        let window_bytes = (self.piece_bytes / CACHED_WINDOWS / self.runs.len()).next_power_of_two();
        let runs = Runs {
            file,
            mapping,
            window_bytes: window_bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX),
            mapped: MappedBytes::new(self.piece_bytes),
            is_space_short: self.storage.free_bytes()? < 3 * self.file_bytes as u64,
            runs: self.runs,
        };
        runs.runs.iter().for_each(|run| runs.request(run.start..run.start + 2 * runs.window_bytes));
        Ok(Some(runs))
    }
}

pub(super) struct Runs {
    file: Arc<dyn StorageFile>,
    mapping: Mapping,
    /// The range of the records of each run.
    runs: Vec<Range<usize>>,
    /// A power of two.
    window_bytes: usize,
    mapped: MappedBytes,
    /// True if the disk may be too small for the runs, their copy in the slot logs, and the new records of the journal.
    is_space_short: bool,
}

impl Runs {
    /// Returns the bytes that readers map before their pages are released.
    pub fn mapped_bytes_max(&self) -> usize {
        self.mapped.bytes_max
    }

    fn bytes(&self, range: Range<usize>) -> &[u8] {
        // SAFETY: the mapping has the length of the file, which has no name and no writer. `discard_before` changes only
        // records that nobody reads any more.
        unsafe { self.mapping.bytes(range) }
    }

    /// Returns the offset in the file of the first record that `run` has for this slot or a higher one.
    fn slot_start(&self, run: &Range<usize>, slot: usize) -> usize {
        let at = run.end + slot * size_of::<u32>();
        run.start + u32::from_le_bytes(self.bytes(at..at + size_of::<u32>()).try_into().expect("four bytes")) as usize
    }

    fn request(&self, range: Range<usize>) {
        self.file.request_pages(range.start as u64..range.end as u64);
    }

    /// Returns the records of a slot in the order of their sequence numbers.
    pub fn records(&self, slot: SlotId) -> MergedRecords<'_> {
        let ranges =
            self.runs.iter().map(|run| self.slot_start(run, slot.index())..self.slot_start(run, slot.index() + 1));
        MergedRecords { runs: self, cursors: ranges.filter_map(|range| self.cursor(range)).collect() }
    }

    fn cursor(&self, range: Range<usize>) -> Option<Reverse<Cursor>> {
        let (at, end) = (range.start, range.end);
        let sequence = (at < end).then(|| record::read_header(self.bytes(range)).expect(DAMAGE).0.sequence)?;
        Some(Reverse(Cursor { sequence, at, end }))
    }

    /// Notes that a reader passes `range`.
    #[inline]
    fn pass(&self, range: Range<usize>) {
        let window_start = |offset: usize| offset & !(self.window_bytes - 1);
        let (left, entered) = (window_start(range.start), window_start(range.end));
        if entered > left {
            self.request(left + self.window_bytes..entered + 2 * self.window_bytes);
            if self.mapped.add(entered - left) {
                self.mapping.release_pages(0..self.mapping.len());
            }
        }
    }

    pub fn discard_before(&self, slot: SlotId) {
        for run in self.runs.iter().filter(|_| self.is_space_short) {
            // After an error, the space returns when the file is closed.
            let _ = self.file.punch_hole(run.start as u64..self.slot_start(run, slot.index()) as u64);
        }
    }
}

/// The records that one run still has for a slot.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cursor {
    /// Sequence number of the record at `at`.
    sequence: u64,
    at: usize,
    end: usize,
}

/// Iterator over the bytes of the records of one slot.
pub(super) struct MergedRecords<'a> {
    runs: &'a Runs,
    cursors: BinaryHeap<Reverse<Cursor>>,
}

impl MergedRecords<'_> {
    #[inline]
    pub fn next_sequence(&self) -> Option<u64> {
        self.cursors.peek().map(|Reverse(cursor)| cursor.sequence)
    }
}

impl<'a> Iterator for MergedRecords<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let mut first = self.cursors.peek_mut()?;
        let Reverse(Cursor { at, end, .. }) = *first;
        let bytes = self.runs.bytes(at..end);
        let length = record::read_header(bytes).expect(DAMAGE).1;
        self.runs.pass(at..at + length);
        assert!(matches!(record::read(bytes, 0), RecordReadResult::Valid(..)), "{DAMAGE}");
        match self.runs.cursor(at + length..end) {
            Some(next) => *first = next,
            None => drop(PeekMut::pop(first)),
        }
        Some(&bytes[..length])
    }
}
