//! Builds a [`SlotIndex`] from records that arrive in the order of their segments.
//!
//! The builder counts each record. If the journal may be large, it also copies the record into a piece, and writes each
//! full piece as a run. Otherwise a second pass over the segments finds the positions.

use std::io;
use std::sync::Arc;

use super::runs::{RunWriter, Runs};
use super::sorted_records::RECORDS_PER_STEP;
use super::{IndexedRecord, MappedBytes, PieceLimits, RecordPosition, SlotIndex, SlotTotals, SortedRecords};
use crate::record::{self, RecordHeader};
use crate::segment::Segment;
use crate::storage::Storage;
use cairn_base::budget::Lease;
use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};

/// A larger piece would save nothing: its runs are long enough for any disk.
const PIECE_BYTES_MAX: usize = 128 << 20;
/// A record of this size stays in place. Reading it from its segment wastes at most two pages.
const LARGE_RECORD_BYTES: usize = 64 << 10;
/// Memory for each record of a piece beside its bytes, while the piece is sorted.
const ENTRY_BYTES: usize = size_of::<CopiedRecord>() + size_of::<IndexedRecord>();
/// Bytes of records that are read between two pauses.
const STEP_BYTES: usize = 256 << 10;

pub struct IndexBuilder<'a> {
    skipped: &'a [u64],
    totals: Vec<SlotTotals>,
    sources: Vec<Source>,
    /// `None` if all records stay in place.
    sorter: Option<Sorter<'a>>,
    piece_bytes: usize,
    /// True if the segments may have more bytes than a piece.
    is_large: bool,
    lease: Option<Lease>,
}

/// A segment that has given records.
struct Source {
    number: u64,
    /// Offset after the last of these records. The segment can grow meanwhile.
    end: usize,
    /// True for each slot of these records.
    slots: Vec<bool>,
}

/// Sorts records in pieces.
struct Sorter<'a> {
    runs: RunWriter<'a>,
    piece_bytes: usize,
    /// The records of the current piece, with epoch 0.
    piece: Vec<u8>,
    copied: Vec<CopiedRecord>,
    large_records: Vec<(SlotId, IndexedRecord)>,
}

struct CopiedRecord {
    slot: SlotId,
    offset_in_piece: u32,
    original: IndexedRecord,
}

/// Returns the slot of an effect that the index must have.
#[inline]
fn wanted_slot(header: &RecordHeader, skipped: &[u64]) -> Option<SlotId> {
    header.effect_slot().filter(|slot| header.sequence > skipped[slot.index()])
}

impl<'a> IndexBuilder<'a> {
    /// Returns a builder that leaves all records in place. `skipped` is as in [`SlotIndex::build_in_pieces`].
    pub(super) fn in_place(skipped: &'a [u64]) -> IndexBuilder<'a> {
        IndexBuilder {
            skipped,
            totals: vec![SlotTotals::default(); LOG_SLOT_COUNT],
            sources: Vec::new(),
            sorter: None,
            piece_bytes: usize::MAX,
            is_large: false,
            lease: None,
        }
    }

    /// Returns a builder for segments of at most `journal_bytes`. Without `storage`, all records stay in place.
    pub fn new(
        skipped: &'a [u64],
        journal_bytes: usize,
        storage: Option<&'a dyn Storage>,
        limits: &PieceLimits,
    ) -> IndexBuilder<'a> {
        let (piece_bytes, mut lease) = (limits.piece_bytes(), limits.budget.empty_lease());
        let is_large = journal_bytes > piece_bytes;
        let sorter = storage.filter(|_| is_large).map(|storage| {
            let piece_bytes = piece_bytes.min(PIECE_BYTES_MAX);
            // The log cannot wait for other work: a checkpoint that waits delays all writes.
            lease.resize(piece_bytes as u64);
            Sorter {
                runs: RunWriter::new(storage, piece_bytes, limits.clone()),
                piece_bytes,
                piece: Vec::new(),
                copied: Vec::new(),
                large_records: Vec::new(),
            }
        });
        IndexBuilder { sorter, piece_bytes, is_large, lease: Some(lease), ..IndexBuilder::in_place(skipped) }
    }

    /// Returns true if the caller must release the pages that it has read.
    pub fn is_large(&self) -> bool {
        self.is_large
    }

    /// Adds the valid record `raw`, which is at `offset` in segment `number`.
    #[inline]
    pub fn add(&mut self, number: u64, offset: usize, raw: &[u8], pause: &mut dyn FnMut()) {
        let header = record::read_trusted(raw).0.header;
        let Some(slot) = wanted_slot(&header, self.skipped) else { return };
        self.totals[slot.index()].add(header.sequence, raw.len());
        let source = self.sources.iter().rposition(|source| source.number == number).unwrap_or_else(|| {
            self.sources.push(Source { number, end: 0, slots: vec![false; LOG_SLOT_COUNT] });
            self.sources.len() - 1
        });
        self.sources[source].end = offset + raw.len();
        self.sources[source].slots[slot.index()] = true;
        let original = IndexedRecord { sequence: header.sequence, position: RecordPosition::new(source, offset) };
        if let Some(sorter) = &mut self.sorter
            && let Err(error) = sorter.add(slot, original, (raw, number), pause)
        {
            report_failure(&error);
            self.sorter = None;
        }
    }

    /// Adds the records of a segment from offset `start` on.
    pub fn add_segment(&mut self, segment: &Segment, start: usize, pause: &mut dyn FnMut()) {
        let (mut count, mut paused_at) = (0, start);
        for (offset, _) in segment.records_in_order(self.is_large).skip_while(|(offset, _)| *offset < start) {
            self.add(segment.number(), offset, segment.record_bytes(offset), pause);
            count += 1;
            if count >= RECORDS_PER_STEP || self.sorter.is_some() && offset - paused_at >= STEP_BYTES {
                (count, paused_at) = (0, offset);
                pause();
            }
        }
    }

    pub(super) fn add_all(mut self, segments: &[Arc<Segment>], pause: &mut dyn FnMut()) -> SlotIndex {
        // The page cache most likely has the newest segments. Reading the others first would push them out.
        segments.iter().rev().for_each(|segment| self.add_segment(segment, 0, pause));
        self.finish(segments, pause)
    }

    /// Returns the index. `segments` must have all segments whose records were added.
    pub fn finish(self, segments: &[Arc<Segment>], pause: &mut dyn FnMut()) -> SlotIndex {
        let IndexBuilder { skipped, totals, sources, sorter, piece_bytes, mut lease, .. } = self;
        let find = |source: &Source| segments.iter().find(|segment| segment.number() == source.number).cloned();
        let segments: Vec<_> = sources.iter().map(|source| find(source).expect("the segment is in the list")).collect();
        let is_large = sources.iter().map(|source| source.end).sum::<usize>() > piece_bytes;
        let sorted = sorter.and_then(|sorter| sorter.finish(pause).inspect_err(report_failure).ok());
        let (in_place, runs) = sorted.unwrap_or_else(|| {
            let count: u64 = totals.iter().map(|totals| totals.records).sum();
            lease.iter_mut().for_each(|lease| lease.resize(count * size_of::<IndexedRecord>() as u64));
            let records = segments.iter().zip(&sources).enumerate().flat_map(|(index, (segment, source))| {
                let records = segment.records_in_order(is_large).take_while(|(offset, _)| *offset < source.end);
                records.filter_map(move |(offset, record)| {
                    let (sequence, position) = (record.header.sequence, RecordPosition::new(index, offset));
                    Some((wanted_slot(&record.header, skipped)?, IndexedRecord { sequence, position }))
                })
            });
            (SortedRecords::with_counts(totals.iter().map(|totals| totals.records as u32), records, pause), None)
        });
        let (slot_starts, positions) = in_place.into_positions();
        let kept_bytes = size_of_val(&positions[..]) + runs.as_ref().map_or(0, Runs::mapped_bytes_max);
        lease.iter_mut().for_each(|lease| lease.resize(kept_bytes as u64));
        SlotIndex {
            segments: segments.into_iter().zip(sources.into_iter().map(|source| source.slots)).collect(),
            totals,
            slot_starts,
            positions,
            runs,
            mapped: is_large.then(|| MappedBytes::new(piece_bytes)),
            _lease: lease,
        }
    }
}

fn report_failure(error: &io::Error) {
    tracing::warn!("The journal is read more slowly, because it cannot be sorted in a temporary file: {error}");
}

impl Sorter<'_> {
    #[inline]
    fn add(
        &mut self,
        slot: SlotId,
        original: IndexedRecord,
        (raw, epoch): (&[u8], u64),
        pause: &mut dyn FnMut(),
    ) -> io::Result<()> {
        if raw.len() >= LARGE_RECORD_BYTES {
            self.large_records.push((slot, original));
            return Ok(());
        }
        if self.piece.len() + raw.len() + self.copied.len() * ENTRY_BYTES > self.piece_bytes {
            self.write_piece(pause)?;
        }
        let start = self.piece.len();
        // A vector that doubles would exceed the lease.
        self.piece.reserve_exact(self.piece_bytes.saturating_sub(start));
        self.piece.extend_from_slice(raw);
        record::change_epoch(&mut self.piece[start..], epoch, 0);
        self.copied.push(CopiedRecord { slot, offset_in_piece: start as u32, original });
        Ok(())
    }

    fn write_piece(&mut self, pause: &mut dyn FnMut()) -> io::Result<()> {
        let in_piece = self.copied.iter().map(|copied| {
            let position = RecordPosition::new(0, copied.offset_in_piece as usize);
            (copied.slot, IndexedRecord { position, ..copied.original })
        });
        self.runs.write(&self.piece, &SortedRecords::build(in_piece, pause), pause)?;
        self.piece.clear();
        self.copied.clear();
        Ok(())
    }

    /// Returns the records that stay in place, and the runs.
    fn finish(mut self, pause: &mut dyn FnMut()) -> io::Result<(SortedRecords, Option<Runs>)> {
        if !self.runs.is_empty() {
            self.write_piece(pause)?;
        }
        // If one piece has held all records, they need no file.
        let copied = self.copied.iter().map(|copied| (copied.slot, copied.original));
        let in_place = SortedRecords::build(self.large_records.iter().copied().chain(copied), pause);
        Ok((in_place, self.runs.finish()?))
    }
}
