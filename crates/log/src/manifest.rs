//! The manifest: lists all slot logs, with their position, length and checksum. `docs/disk-format.md` describes its
//! bytes. Only this file reads and writes them.
//!
//! The manifest is always replaced as a whole: [`replace`] writes `manifest.new`, syncs it, renames it to `manifest`,
//! and syncs the directory. So there is always one complete manifest. If a crash interrupts the replacement,
//! `manifest.new` can stay in the directory. The server removes this file when it starts again.
//!
//! [`read`] handles these cases:
//! - There is no manifest and no journal or slot log: the directory is new.
//! - There is no manifest, but a journal or slot log: an error, because their data would be lost.
//! - The manifest has wrong first bytes, a newer version, a wrong checksum or invalid entries: an error.
//! - There is a `manifest.new`: it is ignored. [`remove_temporary`] removes it.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::extents::{EXTENT_UNITS_MAX, Extent, FILE_UNITS_MAX, HEADER_UNITS, UNIT_BYTES};
use super::pending_file::{self, ReplaceError};
use super::record::{NUMBER_MAX, RECORD_HEADER_BYTES as RECORD_BYTES_MIN};
use super::storage::Storage;
use cairn_base::key_slot::{LOG_SLOT_COUNT, SlotId};

pub const FILE_NAME: &str = "manifest";
pub const TEMPORARY_FILE_NAME: &str = "manifest.new";
const MAGIC: &[u8; 8] = b"CAIRNMAN";
/// Version of new manifests, and of the disk format. Version 1 has no segment ends. Before version 3, the catalog has
/// files of its own: the owner of such a directory must give its records to the first new manifest.
const VERSION: u32 = 3;
const OLDEST_VERSION: u32 = 1;
const VERSION_OFFSET: u64 = 8;
const NUMBER_OFFSET: u64 = 16;
const HEADER_BYTES: usize = 40;
const SLOT_BYTES: usize = 48;
/// Set in the slot number of an entry if the entry of its summary follows.
const HAS_SUMMARY: u16 = 1 << 15;
const MARK_BYTES: usize = 24;
const EXTENT_BYTES: usize = 16;
const SEGMENT_END_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;

/// Position and content of the log of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotLog {
    pub extents: Vec<Extent>,
    /// CRC32 of the checksum fields of all records, one after another.
    pub checksum: u32,
    /// Last checkpointed sequence number of the slot, or 0 if there is none. The record itself may have been dropped as
    /// superseded.
    pub last_sequence: u64,
    pub bytes: u64,
    pub records: u64,
    /// Length of the part that the last compaction wrote.
    pub compacted_bytes: u64,
    /// Earliest time to which this log can restore the slot, as Unix time in milliseconds.
    pub restorable_from_ms: u64,
    pub summary: Option<Arc<Summary>>,
}

/// See `summary.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub log: SlotLog,
    /// The end of the records in the slot log that the summary stands for.
    pub covered: LogMark,
}

/// A place between two records of a log. The fields are those that the log would have if it ended there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogMark {
    pub bytes: u64,
    pub records: u64,
    pub checksum: u32,
}

impl LogMark {
    pub(super) fn is_at_or_before(self, other: LogMark) -> bool {
        self.bytes <= other.bytes && self.records <= other.records
    }

    pub(super) fn encode(self) -> [u8; MARK_BYTES] {
        let words = [self.bytes, self.records, self.checksum.into()].map(u64::to_le_bytes);
        words.as_flattened().try_into().expect("a mark has three words")
    }

    pub(super) fn decode(bytes: &[u8; MARK_BYTES]) -> LogMark {
        let word = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        LogMark { bytes: word(0), records: word(1), checksum: word(2) as u32 }
    }
}

impl SlotLog {
    pub fn end(&self) -> LogMark {
        LogMark { bytes: self.bytes, records: self.records, checksum: self.checksum }
    }

    /// Returns the end of the records that the summary stands for.
    pub fn summarized(&self) -> LogMark {
        self.summary.as_ref().map_or_else(LogMark::default, |summary| summary.covered)
    }

    /// Returns the extents of the log and of its summary.
    pub(super) fn all_extents(&self) -> impl Iterator<Item = &Extent> {
        self.extents.iter().chain(self.summary.iter().flat_map(|summary| &summary.log.extents))
    }

    /// Returns the total length of the extents, in bytes.
    pub fn capacity_bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.bytes()).sum()
    }
}

/// Information about the journal in the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalBounds {
    /// Highest segment number assigned before the manifest was written.
    pub last_segment: u64,
    /// First needed segment of each lane. These segments must exist. Recovery follows their `sealed` records to find
    /// the later segments.
    pub heads: Vec<u64>,
    /// Durable end offset of each segment that has records. Written at shutdown.
    pub segment_ends: Vec<SegmentEnd>,
}

/// A segment that must exist and must have valid records up to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentEnd {
    pub segment: u64,
    pub offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub number: u64,
    pub journal: JournalBounds,
    /// In ascending order of slots.
    pub slots: Vec<(SlotId, Arc<SlotLog>)>,
}

#[derive(Debug)]
pub enum ManifestError {
    Io(io::Error),
    /// There is no manifest, but this file of the log exists.
    Missing(String),
    /// The first bytes are not those of a manifest.
    NotManifest,
    /// This code cannot read this version.
    UnknownVersion(u32),
    /// The file is shorter than its entries.
    Truncated,
    Checksum,
    /// The checksum is right, but the content is invalid.
    Invalid(String),
}

impl fmt::Display for ManifestError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ManifestError::Io(error) => write!(formatter, "the manifest cannot be read: {error}"),
            ManifestError::Missing(name) => write!(formatter, "there is no manifest, but there is {name}"),
            ManifestError::NotManifest => write!(formatter, "the manifest is not a Cairn manifest"),
            ManifestError::UnknownVersion(version) => {
                write!(
                    formatter,
                    "the manifest has format version {version}, but only versions up to {VERSION} are supported"
                )
            }
            ManifestError::Truncated => write!(formatter, "the manifest is truncated"),
            ManifestError::Checksum => write!(formatter, "the manifest is damaged: bad checksum"),
            ManifestError::Invalid(what) => {
                write!(formatter, "the manifest has a valid checksum but invalid content: {what}")
            }
        }
    }
}

impl std::error::Error for ManifestError {}

impl From<io::Error> for ManifestError {
    fn from(error: io::Error) -> ManifestError {
        ManifestError::Io(error)
    }
}

/// Reads the current manifest. Returns `None` if the directory is new. Changes nothing.
pub fn read(storage: &dyn Storage) -> Result<Option<Manifest>, ManifestError> {
    let names = storage.file_names()?;
    if names.iter().all(|name| name != FILE_NAME) {
        let beside = names.iter().filter(|name| name.starts_with("journal-") || name.starts_with("slots-")).min();
        return beside.map_or(Ok(None), |name| Err(ManifestError::Missing(name.clone())));
    }
    let file = storage.open(FILE_NAME)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_at(&mut bytes, 0)?;
    decode(&bytes).map(Some)
}

/// Returns the number of the current manifest, without checking the manifest. The number changes with each replacement.
pub fn read_number(storage: &dyn Storage) -> io::Result<u64> {
    let mut number = [0; 8];
    storage.open(FILE_NAME)?.read_at(&mut number, NUMBER_OFFSET)?;
    Ok(u64::from_le_bytes(number))
}

/// Returns the version of the current manifest, without checking the manifest.
pub fn read_version(storage: &dyn Storage) -> io::Result<u32> {
    let mut version = [0; 4];
    storage.open(FILE_NAME)?.read_at(&mut version, VERSION_OFFSET)?;
    Ok(u32::from_le_bytes(version))
}

/// Removes the `manifest.new` of an interrupted replacement.
pub fn remove_temporary(storage: &dyn Storage) -> io::Result<()> {
    let is_there = storage.file_names()?.iter().any(|name| name == TEMPORARY_FILE_NAME);
    if is_there { storage.remove(TEMPORARY_FILE_NAME) } else { Ok(()) }
}

/// Replaces the current manifest by these bytes. Calls `pause` between short steps.
pub fn replace(storage: &dyn Storage, bytes: &[u8], pause: &mut dyn FnMut()) -> Result<(), ReplaceError> {
    const STEP_BYTES: usize = 128 << 10;
    pending_file::replace(storage, FILE_NAME, |file| {
        bytes.chunks(STEP_BYTES).try_for_each(|step| file.write_all(step).map(|()| pause()))
    })
}

/// Encodes a manifest. `slots` must be in ascending order. Calls `pause` between short steps.
pub fn encode<'a>(
    number: u64,
    journal: &JournalBounds,
    mut slots: impl Iterator<Item = (SlotId, &'a SlotLog)> + Clone,
    pause: &mut dyn FnMut(),
) -> Vec<u8> {
    const STEP_SLOTS: usize = 1024;
    let (mut count, mut extents, mut summary_bytes) = (0, 0, 0);
    for (_, log) in slots.clone() {
        count += 1;
        extents += log.all_extents().count();
        summary_bytes += log.summary.as_ref().map_or(0, |_| SLOT_BYTES + MARK_BYTES);
    }
    let journal_bytes = 8 * journal.heads.len() + SEGMENT_END_BYTES * journal.segment_ends.len();
    let len = HEADER_BYTES + journal_bytes + SLOT_BYTES * count + summary_bytes + EXTENT_BYTES * extents;
    let mut bytes = Vec::with_capacity(len + CHECKSUM_BYTES);
    let mut hasher = crc32fast::Hasher::new();
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    bytes.extend_from_slice(&(count as u32).to_le_bytes());
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(&journal.last_segment.to_le_bytes());
    bytes.extend_from_slice(&(journal.heads.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&(journal.segment_ends.len() as u32).to_le_bytes());
    debug_assert_eq!(bytes.len(), HEADER_BYTES);
    journal.heads.iter().for_each(|head| bytes.extend_from_slice(&head.to_le_bytes()));
    for end in &journal.segment_ends {
        bytes.extend_from_slice(&end.segment.to_le_bytes());
        bytes.extend_from_slice(&end.offset.to_le_bytes());
    }
    hasher.update(&bytes);
    while bytes.len() < len {
        let from = bytes.len();
        for (slot, log) in slots.by_ref().take(STEP_SLOTS) {
            encode_log(slot.number() | log.summary.as_ref().map_or(0, |_| HAS_SUMMARY), log, &mut bytes);
            if let Some(summary) = &log.summary {
                encode_log(slot.number(), &summary.log, &mut bytes);
                bytes.extend_from_slice(&summary.covered.encode());
            }
        }
        hasher.update(&bytes[from..]);
        pause();
    }
    bytes.extend_from_slice(&hasher.finalize().to_le_bytes());
    debug_assert_eq!(bytes.len(), len + CHECKSUM_BYTES);
    bytes
}

fn encode_log(number: u16, log: &SlotLog, bytes: &mut Vec<u8>) {
    let mut entry = [0; SLOT_BYTES];
    entry[0..2].copy_from_slice(&number.to_le_bytes());
    entry[2..4].copy_from_slice(&(log.extents.len() as u16).to_le_bytes());
    entry[4..8].copy_from_slice(&log.checksum.to_le_bytes());
    entry[8..16].copy_from_slice(&log.last_sequence.to_le_bytes());
    entry[16..24].copy_from_slice(&log.bytes.to_le_bytes());
    entry[24..32].copy_from_slice(&log.records.to_le_bytes());
    entry[32..40].copy_from_slice(&log.compacted_bytes.to_le_bytes());
    entry[40..48].copy_from_slice(&log.restorable_from_ms.to_le_bytes());
    bytes.extend_from_slice(&entry);
    for extent in &log.extents {
        let mut encoded = [0; EXTENT_BYTES];
        encoded[0..4].copy_from_slice(&extent.file.to_le_bytes());
        encoded[4..8].copy_from_slice(&extent.units.to_le_bytes());
        encoded[8..16].copy_from_slice(&extent.offset_bytes().to_le_bytes());
        bytes.extend_from_slice(&encoded);
    }
}

/// Reads fields of fixed length from the start of the bytes.
struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    fn take_bytes<const N: usize>(&mut self) -> Result<&'a [u8; N], ManifestError> {
        let (field, rest) = self.0.split_first_chunk().ok_or(ManifestError::Truncated)?;
        self.0 = rest;
        Ok(field)
    }

    fn u16(&mut self) -> Result<u16, ManifestError> {
        self.take_bytes().map(|field| u16::from_le_bytes(*field))
    }

    fn u32(&mut self) -> Result<u32, ManifestError> {
        self.take_bytes().map(|field| u32::from_le_bytes(*field))
    }

    fn u64(&mut self) -> Result<u64, ManifestError> {
        self.take_bytes().map(|field| u64::from_le_bytes(*field))
    }
}

/// Reads a manifest and checks all of it.
pub fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
    let mut fields = FieldReader(bytes);
    // The first bytes and the version are checked before the checksum, because other versions may compute the checksum
    // in another way.
    let magic: &[u8; 8] = fields.take_bytes()?;
    if magic != MAGIC {
        return Err(ManifestError::NotManifest);
    }
    let version = fields.u32()?;
    if !(OLDEST_VERSION..=VERSION).contains(&version) {
        return Err(ManifestError::UnknownVersion(version));
    }
    let (body, sum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(ManifestError::Truncated)?;
    if body.len() < HEADER_BYTES {
        return Err(ManifestError::Truncated);
    }
    if crc32fast::hash(body) != u32::from_le_bytes(*sum) {
        return Err(ManifestError::Checksum);
    }
    let mut fields = FieldReader(&body[12..]);
    let slot_count = fields.u32()? as usize;
    let number = fields.u64()?;
    let last_segment = fields.u64()?;
    let head_count = fields.u32()? as usize;
    // Number of segment ends. Always 0 in version 1.
    let end_count = fields.u32()? as usize;
    debug_assert_eq!(body.len() - fields.0.len(), HEADER_BYTES);
    let journal_bytes = head_count.saturating_mul(8).saturating_add(end_count.saturating_mul(SEGMENT_END_BYTES));
    if slot_count > LOG_SLOT_COUNT || journal_bytes > fields.0.len() {
        return Err(ManifestError::Invalid("its counts are too high".to_owned()));
    }
    let heads = (0..head_count).map(|_| fields.u64()).collect::<Result<Vec<u64>, _>>()?;
    let ends = (0..end_count).map(|_| Ok(SegmentEnd { segment: fields.u64()?, offset: fields.u64()? }));
    let ends = ends.collect::<Result<Vec<SegmentEnd>, ManifestError>>()?;
    if last_segment > NUMBER_MAX {
        return Err(ManifestError::Invalid("the highest segment number is too high".to_owned()));
    }
    if heads.iter().any(|head| *head > last_segment) {
        return Err(ManifestError::Invalid("a journal head above the highest segment number".to_owned()));
    }
    if ends.iter().any(|end| end.segment > last_segment) {
        return Err(ManifestError::Invalid("the end of a segment above the highest segment number".to_owned()));
    }
    let mut slots: Vec<(SlotId, Arc<SlotLog>)> = Vec::with_capacity(slot_count);
    for _ in 0..slot_count {
        let (slot, log) = decode_slot(&mut fields)?;
        if slots.last().is_some_and(|(before, _)| *before >= slot) {
            return Err(ManifestError::Invalid(format!("slot {} out of order", slot.number())));
        }
        slots.push((slot, Arc::new(log)));
    }
    if !fields.0.is_empty() {
        return Err(ManifestError::Invalid("bytes after the last entry".to_owned()));
    }
    check_overlaps(&slots)?;
    Ok(Manifest { number, journal: JournalBounds { last_segment, heads, segment_ends: ends }, slots })
}

fn decode_slot(fields: &mut FieldReader<'_>) -> Result<(SlotId, SlotLog), ManifestError> {
    let field = fields.u16()?;
    let number = field & !HAS_SUMMARY;
    let wrong = |what: &str| ManifestError::Invalid(format!("slot {number}: {what}"));
    let slot = SlotId::in_log(number).ok_or_else(|| wrong("no such slot"))?;
    let mut log = decode_log(fields, &wrong)?;
    if field != number {
        let is_same_slot = fields.u16()? == number;
        let summary = Summary { log: decode_log(fields, &wrong)?, covered: LogMark::decode(fields.take_bytes()?) };
        if !is_same_slot || !summary.covered.is_at_or_before(log.end()) {
            return Err(wrong("its summary does not fit its log"));
        }
        log.summary = Some(Arc::new(summary));
    }
    Ok((slot, log))
}

fn decode_log(fields: &mut FieldReader<'_>, wrong: &dyn Fn(&str) -> ManifestError) -> Result<SlotLog, ManifestError> {
    let extent_count = usize::from(fields.u16()?);
    let checksum = fields.u32()?;
    let last_sequence = fields.u64()?;
    let (bytes, records) = (fields.u64()?, fields.u64()?);
    let (compacted_bytes, restorable_from_ms) = (fields.u64()?, fields.u64()?);
    let mut extents = Vec::with_capacity(extent_count);
    for _ in 0..extent_count {
        let (file, units, offset_bytes) = (fields.u32()?, fields.u32()?, fields.u64()?);
        let start_units = offset_bytes / UNIT_BYTES;
        let end_units = start_units.saturating_add(u64::from(units));
        let in_bounds = offset_bytes.is_multiple_of(UNIT_BYTES)
            && start_units >= u64::from(HEADER_UNITS)
            && end_units <= u64::from(FILE_UNITS_MAX)
            && (1..=EXTENT_UNITS_MAX).contains(&units);
        if !in_bounds {
            return Err(wrong("an extent is out of bounds"));
        }
        extents.push(Extent { file, start_units: start_units as u32, units });
    }
    let log = SlotLog {
        extents,
        checksum,
        last_sequence,
        bytes,
        records,
        compacted_bytes,
        restorable_from_ms,
        summary: None,
    };
    if log.bytes > log.capacity_bytes() {
        return Err(wrong("its extents are shorter than its log"));
    }
    if log.last_sequence > NUMBER_MAX {
        return Err(wrong("its sequence number is too high"));
    }
    if log.compacted_bytes > log.bytes || log.records > log.bytes / RECORD_BYTES_MIN as u64 {
        return Err(wrong("its lengths contradict each other"));
    }
    Ok(log)
}

fn check_overlaps(slots: &[(SlotId, Arc<SlotLog>)]) -> Result<(), ManifestError> {
    let mut extents: Vec<(Extent, SlotId)> = Vec::new();
    for (slot, log) in slots {
        extents.extend(log.all_extents().map(|extent| (*extent, *slot)));
    }
    extents.sort_unstable();
    for pair in extents.windows(2) {
        let ([(before, one), (behind, other)], true) = (pair, pair.len() == 2) else { continue };
        if before.file == behind.file && before.end_units() > behind.start_units {
            let slots = format!("slots {} and {} share an extent", one.number(), other.number());
            return Err(ManifestError::Invalid(slots));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> SlotId {
        SlotId::new(number).unwrap()
    }

    fn example() -> Manifest {
        let extent = |file, start_units, units| Extent { file, start_units, units };
        let first = SlotLog {
            extents: vec![extent(0, 1, 1), extent(2, 0x1_0000, 4)],
            checksum: 0x0403_0201,
            last_sequence: 0x1111,
            bytes: 5000,
            records: 40,
            compacted_bytes: 4000,
            restorable_from_ms: 1_795_000_000_123,
            summary: None,
        };
        let second = SlotLog { last_sequence: 9, ..SlotLog::default() };
        let journal = JournalBounds {
            last_segment: 12,
            heads: vec![11, 12],
            segment_ends: vec![SegmentEnd { segment: 12, offset: 0x0102 }],
        };
        Manifest { number: 77, journal, slots: vec![(slot(5), Arc::new(first)), (slot(16_383), Arc::new(second))] }
    }

    fn encoded(manifest: &Manifest) -> Vec<u8> {
        let slots = manifest.slots.iter().map(|(slot, log)| (*slot, &**log));
        encode(manifest.number, &manifest.journal, slots, &mut || ())
    }

    /// Changes an encoded manifest and corrects its checksum.
    fn with_valid_checksum(change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = encoded(&example());
        bytes.truncate(bytes.len() - CHECKSUM_BYTES);
        change(&mut bytes);
        let sum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        bytes
    }

    #[test]
    fn bytes_match_the_format_document() {
        let bytes = encoded(&example());
        assert_eq!(&bytes[0..8], b"CAIRNMAN");
        assert_eq!(bytes[8..16], [3, 0, 0, 0, 2, 0, 0, 0]);
        assert_eq!(bytes[16..24], 77u64.to_le_bytes());
        assert_eq!(bytes[24..32], 12u64.to_le_bytes());
        assert_eq!(bytes[32..40], [2, 0, 0, 0, 1, 0, 0, 0]);
        assert_eq!(bytes[40..48], 11u64.to_le_bytes());
        assert_eq!(bytes[48..56], 12u64.to_le_bytes());
        assert_eq!(bytes[56..64], 12u64.to_le_bytes());
        assert_eq!(bytes[64..72], 0x0102u64.to_le_bytes());
        let entry = &bytes[72..];
        assert_eq!(entry[0..8], [5, 0, 2, 0, 1, 2, 3, 4]);
        assert_eq!(entry[8..16], 0x1111u64.to_le_bytes());
        assert_eq!(entry[16..24], 5000u64.to_le_bytes());
        assert_eq!(entry[24..32], 40u64.to_le_bytes());
        assert_eq!(entry[32..40], 4000u64.to_le_bytes());
        assert_eq!(entry[40..48], 1_795_000_000_123u64.to_le_bytes());
        assert_eq!(entry[48..56], [0, 0, 0, 0, 1, 0, 0, 0]);
        assert_eq!(entry[56..64], 4096u64.to_le_bytes());
        assert_eq!(entry[64..72], [2, 0, 0, 0, 4, 0, 0, 0]);
        assert_eq!(entry[72..80], 0x1000_0000u64.to_le_bytes());
        assert_eq!(entry[80..84], [0xff, 0x3f, 0, 0]);
        assert_eq!(entry.len(), 80 + 48 + 4);
        assert_eq!(entry[128..], crc32fast::hash(&bytes[..bytes.len() - 4]).to_le_bytes());
        assert_eq!(decode(&bytes).unwrap(), example());
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_refused() {
        let bytes = encoded(&example());
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let error = decode(&flipped).unwrap_err();
            match bit / 8 {
                0..8 => assert!(matches!(error, ManifestError::NotManifest), "{error}"),
                // Two flips give an older version.
                8..12 if bit > 65 => assert!(matches!(error, ManifestError::UnknownVersion(_)), "{error}"),
                _ => assert!(matches!(error, ManifestError::Checksum), "{error}"),
            }
        }
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len]).is_err(), "{len}");
        }
        let newer = ManifestError::UnknownVersion(4).to_string();
        assert_eq!(newer, "the manifest has format version 4, but only versions up to 3 are supported");
    }

    #[test]
    fn invalid_manifests_with_a_valid_checksum_are_refused() {
        let entry = 72;
        let cases: [(&str, Vec<u8>); 12] = [
            ("its counts", with_valid_checksum(|bytes| bytes[13] = 0xff)),
            ("its counts", with_valid_checksum(|bytes| bytes[33] = 0xff)),
            ("its counts", with_valid_checksum(|bytes| bytes[37] = 0xff)),
            ("a journal head above", with_valid_checksum(|bytes| bytes[40] = 13)),
            ("the end of a segment above", with_valid_checksum(|bytes| bytes[56] = 13)),
            (
                "slot 16383 out of order",
                with_valid_checksum(|bytes| bytes[entry..entry + 2].copy_from_slice(&[0xff, 0x3f])),
            ),
            ("no such slot", with_valid_checksum(|bytes| bytes[entry..entry + 2].copy_from_slice(&[1, 0x40]))),
            ("out of bounds", with_valid_checksum(|bytes| bytes[entry + 56] = 1)),
            ("out of bounds", with_valid_checksum(|bytes| bytes[entry + 57] = 0)),
            ("out of bounds", with_valid_checksum(|bytes| bytes[entry + 52] = 0)),
            ("shorter than its log", with_valid_checksum(|bytes| bytes[entry + 18] = 1)),
            ("contradict", with_valid_checksum(|bytes| bytes[entry + 25] = 1)),
        ];
        for (expected, bytes) in cases {
            let error = decode(&bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error} for {expected}");
        }
        let overlapping = with_valid_checksum(|bytes| {
            bytes[entry + 64..entry + 68].fill(0);
            bytes[entry + 72..entry + 80].copy_from_slice(&4096u64.to_le_bytes());
        });
        assert!(decode(&overlapping).unwrap_err().to_string().contains("share an extent"));
        let longer = with_valid_checksum(|bytes| bytes.extend([0; 8]));
        assert!(decode(&longer).unwrap_err().to_string().contains("after the last entry"));
        assert!(matches!(decode(&with_valid_checksum(|bytes| bytes.truncate(100))), Err(ManifestError::Truncated)));
    }
}
