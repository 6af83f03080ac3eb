//! Recovery of the journal: finds the segments on the disk, and decides which records are used.
//!
//! A segment is *live* in these cases:
//! - The manifest names it.
//! - A `sealed` record or its own header connects it with a live segment.
//! - Its number is above the highest number in the manifest.
//!
//! All other segments were released. They can still exist, because a crash can undo the removal of a file name.
//!
//! A `synced` record contains a position in a lane: a segment and an offset. All bytes of the lane before this position
//! count as *synced*. All changes on which a synced byte depends were synced, too. If the server was stopped normally,
//! the manifest has such an offset for every segment.
//!
//! | case | what is found | what recovery does |
//! |---|---|---|
//! | clean end | only zeros, or the end of the file | nothing |
//! | torn tail | invalid bytes that were not synced | truncates the segment there |
//! | hole | like a torn tail, but valid records follow | truncates the segment there, and counts the dropped records |
//! | damaged record | invalid bytes that were synced, with valid record headers | refuses the slot. Other slots work |
//! | damaged header | invalid bytes that were synced, without a valid header | fails: any slot can be damaged |
//! | lost end | the records end, but later bytes were synced | fails |
//! | invalid record | a valid checksum, but invalid fields | fails: another version may have written the record |
//! | missing segment | the manifest, a `sealed` record or a header names it | fails |
//! | invalid links | two segments follow the same segment, or follow each other | fails |
//! | foreign file | the file has the name of a segment, but other content | fails |
//! | newer version | a valid header with a newer format version | fails |
//! | damaged segment header | records that are valid for the number in the name | uses them, and reports the header |
//! | unused segment | no records, and nothing names the segment | removes the file |
//! | incomplete transaction | the last parts are missing | truncates the segment before the first part |
//! | gap | a record of a slot is missing, and no later record was synced | drops later records (`sequence_check.rs`) |
//! | damaged slot | a record of a slot is missing, but a later record was synced | refuses the slot |
//!
//! If recovery fails, the server does not start. A hole is not damage, because the disk can write unsynced pages in any
//! order.
//!
//! New records reuse the sequence numbers of dropped records, so a later recovery must never load the dropped ones. For
//! this reason, recovery syncs each truncation. But a truncation cannot remove dropped records between kept records.
//! [`RecoveredJournal::dropped`] lists the slots of such records. The caller must then checkpoint all live segments
//! before it appends anything. If it cannot release the segments, these slots must skip the dropped sequence numbers.
//!
//! If the disk is full, the truncation may fail. The file then still has the dropped records. In this case, too, the
//! caller must move all live segments to the slot logs before it appends anything.
//!
//! The scan of the segments also builds the index, so a large journal is read only once. Only after a gap does recovery
//! read the segments again.
//!
//! [`RecoveryMode::Check`] changes nothing on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;

use super::journal_health::is_disk_full;
use super::manifest::{JournalBounds, SegmentEnd};
use super::record::RecordFault;
use super::segment::{
    self, HeaderReadResult, SEGMENT_HEADER_BYTES, Segment, SegmentHeader, SegmentInfo, UncheckedSegment,
    segment_file_name,
};
use super::segment_scan::{self, SegmentScan};
use super::sequence_check::SequenceCheck;
use super::slot_index::{IndexBuilder, PieceLimits, SlotIndex};
use super::storage::Storage;
use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};

/// Lane number of segments whose lane is unknown.
pub const UNKNOWN_LANE: u32 = u32::MAX;

/// Information about the journal in the manifest. Empty if there is no manifest.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpectedJournal<'a> {
    /// Segments that must exist.
    pub heads: &'a [u64],
    /// Highest segment number when the manifest was written.
    pub last_segment: u64,
    /// Offsets up to which the segments were synced when the server stopped.
    pub segment_ends: &'a [SegmentEnd],
}

impl<'a> From<&'a JournalBounds> for ExpectedJournal<'a> {
    fn from(bounds: &'a JournalBounds) -> ExpectedJournal<'a> {
        ExpectedJournal { heads: &bounds.heads, last_segment: bounds.last_segment, segment_ends: &bounds.segment_ends }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryMode {
    /// Prepares the journal for new changes: truncates torn tails, syncs all records that are used, and removes unused
    /// files.
    Open,
    /// Only reads.
    Check,
    /// Truncates torn tails, and changes nothing else.
    Repair,
}

/// The dropped records of one slot. They are still in their segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DroppedRecords {
    pub slot: SlotId,
    /// Sequence number of the last record that is kept.
    pub last_kept: u64,
    /// Highest sequence number of a dropped record.
    pub last_dropped: u64,
}

/// Result of recovery.
pub struct RecoveredJournal {
    /// The live segments for [`super::journal::JournalOptions::recovered_segments`]. Older segments of a lane come
    /// first.
    pub segments: Vec<Arc<Segment>>,
    /// The records of each slot that are not in its slot log. They have no gaps, except in refused slots.
    pub index: SlotIndex,
    /// Highest segment number that was ever used.
    pub last_segment: u64,
    pub truncations: Vec<Truncation>,
    /// Slots that must be refused, with the reason.
    pub damaged_slots: Vec<SlotDamage>,
    /// Segments whose header is damaged, but whose records are valid.
    pub damaged_headers: Vec<u64>,
    /// Number of records dropped because an earlier record of their slot is missing. Includes the other parts of their
    /// transactions, and the later records of those slots.
    pub dropped_records: usize,
    /// The dropped records by slot. If there are any, a checkpoint must run before the first append.
    pub dropped: Vec<DroppedRecords>,
    /// True if the disk had no space to truncate a segment. In this case, a checkpoint must run before the first
    /// append.
    pub awaits_truncation: bool,
    /// Total length of the live segments, in bytes.
    pub bytes: u64,
}

impl RecoveredJournal {
    /// Returns the number of the last valid record of a slot, whose slot log ends at `checkpointed`.
    pub fn last_sequence(&self, slot: SlotId, checkpointed: u64) -> u64 {
        self.index.totals(slot).last_sequence.max(checkpointed)
    }
}

/// A segment that recovery has truncated. In [`RecoveryMode::Check`], a segment that recovery would truncate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    pub lane: u32,
    pub segment: u64,
    pub offset: usize,
    /// Error from reading a record at `offset`. `None` if the bytes there are zeros.
    pub fault: Option<RecordFault>,
    pub dropped_bytes: usize,
    /// Number of valid records that were dropped.
    pub dropped_records: usize,
}

/// Reason why a slot is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotDamage {
    pub slot: SlotId,
    pub segment: u64,
    pub offset: usize,
    pub cause: DamageCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageCause {
    /// The record at this position is damaged.
    CorruptRecord(RecordFault),
    /// Sequence number of a missing record. The [`SlotDamage`] points to the first record after the gap.
    MissingRecord(u64),
}

/// Reason why the journal cannot be opened.
#[derive(Debug)]
pub enum JournalRecoveryError {
    Io {
        name: String,
        error: io::Error,
    },
    /// Synced bytes are damaged, and the slot is unknown.
    Damaged {
        segment: u64,
        offset: usize,
        fault: Option<RecordFault>,
    },
    /// The manifest or another segment names a segment that does not exist.
    MissingSegment {
        segment: u64,
        named_by: Option<u64>,
    },
    NotSegment {
        name: String,
    },
    UnknownVersion {
        name: String,
        version: u32,
    },
}

impl fmt::Display for Truncation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ends at offset {}", segment_file_name(self.segment), self.offset)?;
        match self.fault {
            Some(fault) => write!(formatter, ", where {fault}")?,
            None => write!(formatter, ", where nothing was written")?,
        }
        write!(formatter, ": {} bytes and {} whole records dropped", self.dropped_bytes, self.dropped_records)
    }
}

impl fmt::Display for SlotDamage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (slot, name, offset) = (self.slot.number(), segment_file_name(self.segment), self.offset);
        match self.cause {
            DamageCause::CorruptRecord(fault) => write!(formatter, "slot {slot}: {name} at offset {offset}: {fault}"),
            DamageCause::MissingRecord(sequence) => {
                write!(formatter, "slot {slot}: record {sequence} is missing before {name} at offset {offset}")
            }
        }
    }
}

impl fmt::Display for JournalRecoveryError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JournalRecoveryError::Io { name, error } => write!(formatter, "{name}: {error}"),
            JournalRecoveryError::Damaged { segment, offset, fault } => {
                write!(
                    formatter,
                    "{} is damaged at offset {offset}, the slot is unknown: ",
                    segment_file_name(*segment)
                )?;
                match fault {
                    Some(fault) => write!(formatter, "{fault}"),
                    None => write!(formatter, "nothing was written there"),
                }
            }
            JournalRecoveryError::MissingSegment { segment, named_by: None } => {
                write!(formatter, "{} is missing, but the manifest names it", segment_file_name(*segment))
            }
            JournalRecoveryError::MissingSegment { segment, named_by: Some(other) } => {
                write!(
                    formatter,
                    "{} is missing, but {} names it",
                    segment_file_name(*segment),
                    segment_file_name(*other)
                )
            }
            JournalRecoveryError::NotSegment { name } => write!(formatter, "{name} is not a segment of the journal"),
            JournalRecoveryError::UnknownVersion { name, version } => {
                write!(
                    formatter,
                    "{name} has format version {version}, but only versions up to {} are supported",
                    segment::VERSION
                )
            }
        }
    }
}

impl std::error::Error for JournalRecoveryError {}

/// Recovers the journal. `last_checkpointed` returns the last sequence number in the log of a slot.
pub fn recover_journal(
    storage: &dyn Storage,
    expected: ExpectedJournal<'_>,
    last_checkpointed: &dyn Fn(SlotId) -> u64,
    mode: RecoveryMode,
) -> Result<RecoveredJournal, JournalRecoveryError> {
    recover_journal_with(storage, expected, last_checkpointed, mode, &PieceLimits::of_process())
}

/// Like [`recover_journal`], with these limits for the index.
pub fn recover_journal_with(
    storage: &dyn Storage,
    expected: ExpectedJournal<'_>,
    last_checkpointed: &dyn Fn(SlotId) -> u64,
    mode: RecoveryMode,
    limits: &PieceLimits,
) -> Result<RecoveredJournal, JournalRecoveryError> {
    let mut files = JournalFiles::list(storage)?;
    let checkpointed: Vec<u64> = SlotId::all_in_log().map(last_checkpointed).collect();
    let file_bytes = files.files.values().map(|file| file.segment.bytes().len()).sum();
    let mut builder = IndexBuilder::new(&checkpointed, file_bytes, Some(storage), limits);
    files.find_live_segments(expected, &mut builder)?;
    files.check_links()?;
    let durable_by_segment = files.durable_ends();
    let mut decisions =
        RecoveryDecisions { refused_slots: vec![false; LOG_SLOT_COUNT], ..RecoveryDecisions::default() };
    for number in files.in_lane_order() {
        decisions.classify_segment(&files, number, durable_by_segment[&number], &checkpointed)?;
    }
    let last_segment = files.files.keys().copied().max().unwrap_or(0).max(expected.last_segment);
    let unused = files.unused_segments();
    let intact_ends: Vec<usize> =
        files.in_lane_order().iter().map(|number| files.files[number].scanned().intact_end).collect();
    let (mut segments, awaits_truncation) = files.into_segments(&decisions, mode)?;
    if mode == RecoveryMode::Open {
        remove_unused_files(storage, &unused)?;
    }
    for (segment, intact_end) in segments.iter_mut().zip(intact_ends) {
        if intact_end < segment.end() {
            builder.add_segment(segment, intact_end, &mut || ());
        }
        if decisions.damaged_slots.iter().any(|damage| damage.segment == segment.number()) {
            segment.mark_damaged();
        }
    }
    let mut segments: Vec<Arc<Segment>> = segments.into_iter().map(Arc::new).collect();
    let mut index = builder.finish(&segments, &mut || ());

    let durable_ends: Vec<usize> = segments.iter().map(|segment| durable_by_segment[&segment.number()]).collect();
    let sequence_check = SequenceCheck::run(&segments, &index, &checkpointed, &durable_ends, decisions.refused_slots);
    let mut damaged_slots = decisions.damaged_slots;
    damaged_slots.extend(sequence_check.gaps.iter().map(|gap| SlotDamage {
        slot: gap.slot,
        segment: segments[gap.position.segment_index()].number(),
        offset: gap.position.offset(),
        cause: DamageCause::MissingRecord(gap.expected_sequence),
    }));
    if !sequence_check.gaps.is_empty() || !sequence_check.dropped.is_empty() {
        drop(index);
        sequence_check.mark_segments(&mut segments);
        index = SlotIndex::build_in_pieces(&segments, &checkpointed, Some(storage), limits, &mut || ());
    }
    let dropped = sequence_check.last_dropped.iter().map(|(&slot, &last_dropped)| {
        let last_kept = index.totals(slot).last_sequence.max(checkpointed[slot.index()]);
        DroppedRecords { slot, last_kept, last_dropped }
    });
    let dropped = dropped.collect();
    Ok(RecoveredJournal {
        bytes: segments.iter().map(|segment| segment.end() as u64).sum(),
        index,
        segments,
        last_segment,
        truncations: decisions.truncations,
        damaged_slots,
        damaged_headers: decisions.damaged_headers,
        dropped_records: sequence_check.dropped.len(),
        dropped,
        awaits_truncation,
    })
}

fn io_error(name: &str, error: io::Error) -> JournalRecoveryError {
    JournalRecoveryError::Io { name: name.to_owned(), error }
}

/// Removes unused segments and all spare files.
fn remove_unused_files(storage: &dyn Storage, unused: &[u64]) -> Result<(), JournalRecoveryError> {
    let names = storage.file_names().map_err(|error| io_error("the log's directory", error))?;
    let spares = names.into_iter().filter(|name| segment::is_spare_file(name));
    for name in unused.iter().map(|number| segment_file_name(*number)).chain(spares) {
        storage.remove(&name).map_err(|error| io_error(&name, error))?;
    }
    storage.sync_directory().map_err(|error| io_error("the log's directory", error))
}

// ---- files -------------------------------------------------------------------------------------------------------

struct ScannedFile {
    segment: UncheckedSegment,
    header: HeaderReadResult,
    /// `None` for segments that are not live.
    scan: Option<SegmentScan>,
    /// True if the manifest or a `sealed` record names this segment.
    is_referenced: bool,
    previous: u64,
    next: u64,
}

impl ScannedFile {
    /// Returns the header if it is valid and has the same segment number as the file name.
    fn matching_header(&self) -> Option<SegmentHeader> {
        match self.header {
            HeaderReadResult::Valid(header) if header.number == self.segment.number() => Some(header),
            _ => None,
        }
    }

    fn scanned(&self) -> &SegmentScan {
        self.scan.as_ref().expect("live segments were scanned")
    }
}

/// All files in the directory that have the name of a segment.
struct JournalFiles {
    files: BTreeMap<u64, ScannedFile>,
    live_segments: BTreeSet<u64>,
    /// For each segment in the manifest, the offset up to which the segment was synced.
    manifest_ends: Vec<(u64, usize)>,
}

impl JournalFiles {
    fn list(storage: &dyn Storage) -> Result<JournalFiles, JournalRecoveryError> {
        let names = storage.file_names().map_err(|error| io_error("the log's directory", error))?;
        let mut files = BTreeMap::new();
        for (name, number) in names.iter().filter_map(|name| Some((name, segment::parse_file_name(name)?))) {
            let found = UncheckedSegment::open(storage, number).map_err(|error| io_error(name, error))?;
            let header = SegmentHeader::read(found.bytes());
            if let HeaderReadResult::UnknownVersion(version) = header {
                return Err(JournalRecoveryError::UnknownVersion { name: name.clone(), version });
            }
            files.insert(
                number,
                ScannedFile { segment: found, header, scan: None, is_referenced: false, previous: 0, next: 0 },
            );
        }
        Ok(JournalFiles { files, live_segments: BTreeSet::new(), manifest_ends: Vec::new() })
    }

    /// Finds and scans the live segments, and links them.
    fn find_live_segments(
        &mut self,
        expected: ExpectedJournal<'_>,
        builder: &mut IndexBuilder<'_>,
    ) -> Result<(), JournalRecoveryError> {
        let mut pending: Vec<u64> = Vec::new();
        for named in expected.heads.iter().copied().chain(expected.segment_ends.iter().map(|end| end.segment)) {
            let missing = JournalRecoveryError::MissingSegment { segment: named, named_by: None };
            self.files.get_mut(&named).ok_or(missing)?.is_referenced = true;
            pending.push(named);
        }
        self.manifest_ends = expected.segment_ends.iter().map(|end| (end.segment, end.offset as usize)).collect();
        pending.extend(self.files.keys().filter(|number| **number > expected.last_segment));
        while let Some(number) = pending.pop() {
            if !self.live_segments.insert(number) {
                continue;
            }
            let next = self.scan_file(number, builder)?;
            if let Some(next) = next {
                let missing = JournalRecoveryError::MissingSegment { segment: next, named_by: Some(number) };
                self.files.get_mut(&next).ok_or(missing)?.is_referenced = true;
                self.link(number, next);
                pending.push(next);
            }
            // A segment above `last_segment` cannot have been released yet. So it must exist.
            let previous = self.files[&number].matching_header().map_or(0, |header| header.previous);
            if previous > expected.last_segment && !self.files.contains_key(&previous) {
                return Err(JournalRecoveryError::MissingSegment { segment: previous, named_by: Some(number) });
            }
            let followers = self
                .files
                .iter()
                .filter(|(_, file)| file.matching_header().is_some_and(|header| header.previous == number));
            let followers: Vec<u64> = followers.map(|(follower, _)| *follower).collect();
            for follower in followers {
                self.link(number, follower);
                pending.push(follower);
            }
        }
        // Also scan the remaining files that lack a valid header. Most likely, they were released before their header
        // was synced, but they may contain needed records. No `synced` record covers these files. The check of sequence
        // numbers later decides which records are used.
        let without_header = self
            .files
            .iter()
            .filter(|(number, file)| !self.live_segments.contains(number) && file.matching_header().is_none());
        for number in without_header.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.live_segments.insert(number);
            self.scan_file(number, builder)?;
        }
        // Drop empty segments that are unreferenced. They were only prepared for later use.
        let files = &self.files;
        self.live_segments.retain(|number| {
            let file = &files[number];
            file.is_referenced || file.next != 0 || file.scanned().end > SEGMENT_HEADER_BYTES
        });
        Ok(())
    }

    /// Checks that each live segment belongs to one lane and has one position there.
    fn check_links(&self) -> Result<(), JournalRecoveryError> {
        let ordered = self.in_lane_order();
        let unlinked = self.live_segments.iter().find(|number| !ordered.contains(number));
        unlinked.map_or(Ok(()), |number| {
            Err(JournalRecoveryError::Damaged { segment: *number, offset: 0, fault: Some(RecordFault::Invalid) })
        })
    }

    fn link(&mut self, previous: u64, next: u64) {
        if let Some(file) = self.files.get_mut(&previous) {
            file.next = next;
        }
        if let Some(file) = self.files.get_mut(&next) {
            file.previous = previous;
        }
    }

    /// Scans a segment. Returns the number of the next segment in the lane, if this one is sealed.
    fn scan_file(&mut self, number: u64, builder: &mut IndexBuilder<'_>) -> Result<Option<u64>, JournalRecoveryError> {
        let file = self.files.get_mut(&number).expect("listed");
        let mut reader = file.segment.reader(builder.is_large());
        let scan =
            segment_scan::scan_segment(&mut reader, number, |offset, raw| builder.add(number, offset, raw, &mut || ()));
        reader.finish().map_err(|error| io_error(&segment_file_name(number), error))?;
        let scan = scan.map_err(|invalid| JournalRecoveryError::Damaged {
            segment: number,
            offset: invalid.offset,
            fault: Some(RecordFault::Invalid),
        })?;
        if file.header == HeaderReadResult::NotSegment && scan.end == SEGMENT_HEADER_BYTES {
            return Err(JournalRecoveryError::NotSegment { name: segment_file_name(number) });
        }
        let next = scan.next_segment;
        file.scan = Some(scan);
        Ok(next)
    }

    /// Returns for each live segment the offset before which all bytes were synced.
    fn durable_ends(&self) -> BTreeMap<u64, usize> {
        let mut durable_ends: BTreeMap<u64, usize> = self.live_segments.iter().map(|number| (*number, 0)).collect();
        let synced_ends: Vec<(u64, usize)> = self
            .live_segments
            .iter()
            .flat_map(|number| self.files[number].scanned().synced_ends.iter().copied())
            .collect();
        for (number, offset) in synced_ends.into_iter().chain(self.manifest_ends.iter().copied()) {
            if let Some(known) = durable_ends.get_mut(&number) {
                *known = offset.max(*known);
            }
            let mut before = self.files.get(&number).map_or(0, |file| file.previous);
            while let Some(known) = durable_ends.get_mut(&before).filter(|known| **known < usize::MAX) {
                *known = usize::MAX;
                before = self.files[&before].previous;
            }
        }
        durable_ends
    }

    /// Returns the live segments. Older segments of a lane come first.
    fn in_lane_order(&self) -> Vec<u64> {
        let mut ordered = Vec::new();
        for first in
            self.live_segments.iter().filter(|number| !self.live_segments.contains(&self.files[number].previous))
        {
            let mut number = *first;
            while self.live_segments.contains(&number) && !ordered.contains(&number) {
                ordered.push(number);
                number = self.files[&number].next;
            }
        }
        ordered
    }

    fn unused_segments(&self) -> Vec<u64> {
        self.files.keys().copied().filter(|number| !self.live_segments.contains(number)).collect()
    }

    fn lane(&self, number: u64) -> u32 {
        let mut number = number;
        while let Some(file) = self.files.get(&number) {
            match file.matching_header() {
                Some(header) => return header.lane,
                None => number = file.previous,
            }
        }
        UNKNOWN_LANE
    }

    /// Returns the live segments. Truncates and syncs them first, if `mode` allows it. The returned flag is true if
    /// this step failed on a full disk: some file systems need space even to shorten a file.
    fn into_segments(
        mut self,
        decisions: &RecoveryDecisions,
        mode: RecoveryMode,
    ) -> Result<(Vec<Segment>, bool), JournalRecoveryError> {
        let (mut segments, mut awaits_truncation) = (Vec::new(), false);
        let durable_ends = self.durable_ends();
        let ordered: Vec<(u64, u32)> =
            self.in_lane_order().into_iter().map(|number| (number, self.lane(number))).collect();
        for (number, lane) in ordered {
            let file = self.files.get_mut(&number).expect("live");
            let end = decisions.ends[&number];
            let is_open = mode == RecoveryMode::Open;
            let mut is_synced = false;
            let is_truncated = decisions.truncations.iter().any(|truncation| truncation.segment == number);
            if is_open || mode == RecoveryMode::Repair && is_truncated {
                // If no record is left and the header is damaged, a later recovery could not recognise the file as a
                // segment. So the file is truncated to zero bytes.
                let is_unknown = end == SEGMENT_HEADER_BYTES && file.header == HeaderReadResult::NotSegment;
                // The truncation also frees the preallocated space after `end`. Nothing will be appended to this file.
                let truncated = file.segment.truncate(if is_truncated && is_unknown { 0 } else { end });
                // The file can be shorter than a header. Then there is nothing to write.
                let not_durable =
                    durable_ends[&number].min(end).min(file.segment.bytes().len())..end.min(file.segment.bytes().len());
                let durable = truncated.and_then(|()| file.segment.rewrite_and_sync(not_durable));
                match durable {
                    Ok(()) => is_synced = is_open,
                    Err(error) if is_open && is_disk_full(&error) => awaits_truncation = true,
                    Err(error) => return Err(io_error(&segment_file_name(number), error)),
                }
            }
            let previous = file.previous;
            let skipped = file
                .scanned()
                .damaged_ranges
                .iter()
                .map(|gap| gap.start..gap.end)
                .filter(|gap| gap.end <= end)
                .collect();
            let found = self.files.remove(&number).expect("live").segment;
            segments.push(found.into_segment(SegmentInfo { lane, previous, end, skipped, is_synced }));
        }
        Ok((segments, awaits_truncation))
    }
}

// ---- decisions ---------------------------------------------------------------------------------------------------

/// The decisions about all segments.
#[derive(Default)]
struct RecoveryDecisions {
    ends: BTreeMap<u64, usize>,
    truncations: Vec<Truncation>,
    damaged_slots: Vec<SlotDamage>,
    refused_slots: Vec<bool>,
    damaged_headers: Vec<u64>,
}

impl RecoveryDecisions {
    fn classify_segment(
        &mut self,
        files: &JournalFiles,
        number: u64,
        durable_end: usize,
        checkpointed: &[u64],
    ) -> Result<(), JournalRecoveryError> {
        let file = &files.files[&number];
        let scan = file.scanned();
        if file.matching_header().is_none() && scan.end > SEGMENT_HEADER_BYTES {
            self.damaged_headers.push(number);
        }
        let lane = files.lane(number);
        for range in &scan.damaged_ranges {
            if range.start >= durable_end {
                let (offset, parts) = range.open_transaction.unwrap_or((range.start, 0));
                let records = scan.record_count - range.records_before + parts;
                let bytes = scan.end + scan.tail_bytes - offset;
                self.truncations.push(Truncation {
                    lane,
                    segment: number,
                    offset,
                    fault: range.fault,
                    dropped_bytes: bytes,
                    dropped_records: records,
                });
                self.ends.insert(number, offset);
                return Ok(());
            }
            self.refuse_slots(number, range, checkpointed)?;
        }
        let is_complete = durable_end <= scan.end || (durable_end == usize::MAX && scan.next_segment.is_some());
        if !is_complete {
            return Err(JournalRecoveryError::Damaged { segment: number, offset: scan.end, fault: scan.tail_fault });
        }
        // The next segment exists, but this segment has no `sealed` record. So the end of this segment never reached
        // the disk.
        let is_unsealed = scan.next_segment.is_none() && files.live_segments.contains(&file.next);
        let (offset, parts) = scan.open_transaction.unwrap_or((scan.end, 0));
        if scan.open_transaction.is_some() || scan.tail_fault.is_some() || is_unsealed {
            let bytes = scan.end + scan.tail_bytes - offset;
            self.truncations.push(Truncation {
                lane,
                segment: number,
                offset,
                fault: scan.tail_fault,
                dropped_bytes: bytes,
                dropped_records: parts,
            });
        }
        self.ends.insert(number, offset);
        Ok(())
    }

    /// Refuses the slots of the damaged records in `range`. Fails if the slot of a damaged record is unknown.
    fn refuse_slots(
        &mut self,
        segment: u64,
        range: &segment_scan::DamagedRange,
        checkpointed: &[u64],
    ) -> Result<(), JournalRecoveryError> {
        let unknown = |offset| JournalRecoveryError::Damaged { segment, offset, fault: range.fault };
        if range.damaged_records.is_empty() {
            return Err(unknown(range.start));
        }
        for (offset, header) in &range.damaged_records {
            let slot = header.effect_slot().ok_or(unknown(*offset))?;
            // Records that are already in the slot log are not needed, so their damage does no harm.
            if header.sequence > checkpointed[slot.index()] {
                self.refused_slots[slot.index()] = true;
                let fault = DamageCause::CorruptRecord(RecordFault::Checksum(Some(slot)));
                self.damaged_slots.push(SlotDamage { slot, segment, offset: *offset, cause: fault });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "journal_recovery_test.rs"]
mod tests;
