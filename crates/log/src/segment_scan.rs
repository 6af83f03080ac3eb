//! Scans one segment file, and finds its valid records and its invalid byte ranges. Invalid bytes can be damage, or an
//! incomplete write from a crash (a torn tail). `journal_recovery.rs` decides this, because the answer depends on other
//! segments.

use super::record::{self, RECORD_HEADER_BYTES, RecordFault, RecordHeader, RecordKind, RecordReadResult};
use super::segment::{SEGMENT_HEADER_BYTES, SegmentReader};

/// Every record begins at a multiple of this.
const RECORD_ALIGNMENT: usize = 8;
/// A torn tail ends where this many zeros follow.
const ZERO_RUN_BYTES: usize = 512;

/// Result of a scan.
#[derive(Debug, Default)]
pub struct SegmentScan {
    /// Offset after the last valid record.
    pub end: usize,
    /// Recovery keeps all bytes before this offset, whatever was synced: they are valid records and whole transactions.
    pub intact_end: usize,
    pub record_count: usize,
    /// Ranges before `end` that contain no valid record.
    pub damaged_ranges: Vec<DamagedRange>,
    /// Error from reading a record at `end`. `None` if the bytes there are zeros or the file ends there.
    pub tail_fault: Option<RecordFault>,
    /// Length of the invalid data after `end`. A long run of zeros marks the end of this data.
    pub tail_bytes: usize,
    /// The transaction that is incomplete at `end`: its offset, and how many of its parts were found.
    pub open_transaction: Option<(usize, usize)>,
    /// Content of the `synced` records: segment number and offset.
    pub synced_ends: Vec<(u64, usize)>,
    /// Segment number in the `sealed` record.
    pub next_segment: Option<u64>,
}

/// Bytes that are not a valid record, followed by a valid record.
#[derive(Debug)]
pub struct DamagedRange {
    pub start: usize,
    pub end: usize,
    /// `None` if the range begins with zeros.
    pub fault: Option<RecordFault>,
    /// Offset and header of each damaged record in this range. Filled only if all headers are valid and the records
    /// cover the range exactly. Otherwise empty.
    pub damaged_records: Vec<(usize, RecordHeader)>,
    /// The transaction that was incomplete before this range: its offset, and how many of its parts were found.
    pub open_transaction: Option<(usize, usize)>,
    /// Number of valid records before this range.
    pub records_before: usize,
}

/// A record whose checksum is right, but whose fields are invalid.
#[derive(Debug)]
pub struct InvalidRecord {
    pub offset: usize,
}

/// A transaction whose records are being read.
#[derive(Clone, Copy)]
struct OpenTransaction {
    start: usize,
    parts: usize,
    /// Number of parts that are still missing.
    parts_after: u32,
}

/// Result of [`read_damaged_records`]:
/// - Offset and header of each damaged record.
/// - Offset of the next valid record.
/// - The transaction that is still open at that offset.
type DamagedRecords = (Vec<(usize, RecordHeader)>, usize, Option<OpenTransaction>);

/// Returns the rest of the file from `at`, with the pages of the record that seems to begin there.
#[inline]
fn load_record<'a>(file: &mut SegmentReader<'a>, at: usize) -> &'a [u8] {
    let rest = file.load(at, RECORD_HEADER_BYTES);
    match record::read_header(rest) {
        Some((_, total)) if total <= rest.len() => file.load(at, total),
        _ => rest,
    }
}

/// Scans segment `number`. Calls `keep` with the offset and the bytes of each record before `intact_end`.
pub(super) fn scan_segment(
    file: &mut SegmentReader<'_>,
    number: u64,
    mut keep: impl FnMut(usize, &[u8]),
) -> Result<SegmentScan, InvalidRecord> {
    let mut scan =
        SegmentScan { end: SEGMENT_HEADER_BYTES, intact_end: SEGMENT_HEADER_BYTES, ..SegmentScan::default() };
    let mut open: Option<OpenTransaction> = None;
    let mut at = SEGMENT_HEADER_BYTES;
    while at < file.len() {
        let fault = match record::read(load_record(file, at), number) {
            RecordReadResult::Valid(whole, total) => {
                let header = whole.header;
                open = track_transaction(open, at, &header)?;
                scan.record_count += 1;
                at += total;
                scan.end = at;
                while open.is_none() && scan.damaged_ranges.is_empty() && scan.intact_end < at {
                    let rest = file.load(scan.intact_end, 0);
                    let length = record::read_trusted(rest).1;
                    keep(scan.intact_end, &rest[..length]);
                    scan.intact_end += length;
                }
                match header.kind {
                    RecordKind::Effect => {}
                    RecordKind::Synced => {
                        let digits = whole.effect.arguments().next().and_then(|text| std::str::from_utf8(text).ok());
                        let segment = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
                        let invalid = InvalidRecord { offset: at - total };
                        scan.synced_ends.push((segment.ok_or(invalid)?, header.sequence as usize));
                    }
                    RecordKind::Sealed => {
                        scan.next_segment = Some(header.sequence);
                        return Ok(scan);
                    }
                    RecordKind::Image | RecordKind::Keys | RecordKind::Part => {
                        return Err(InvalidRecord { offset: at - total });
                    }
                }
                continue;
            }
            RecordReadResult::Corrupt(RecordFault::Invalid) => return Err(InvalidRecord { offset: at }),
            RecordReadResult::Corrupt(fault) => Some(fault),
            RecordReadResult::Empty => None,
        };
        let open_before = open.map(|open| (open.start, open.parts));
        let (damaged, to, open_behind) = match read_damaged_records(file, at, number, open) {
            Some((records, to, open)) => (records, Some(to), open),
            None => (Vec::new(), find_valid_record(file, at + RECORD_ALIGNMENT, number), None),
        };
        let Some(to) = to else {
            scan.tail_fault = fault;
            scan.tail_bytes = bytes_before_zeros(file.load(at, 0));
            break;
        };
        let records_before = scan.record_count;
        scan.damaged_ranges.push(DamagedRange {
            start: at,
            end: to,
            fault,
            damaged_records: damaged,
            open_transaction: open_before,
            records_before,
        });
        open = open_behind;
        at = to;
    }
    scan.open_transaction = open.map(|open| (open.start, open.parts));
    Ok(scan)
}

/// Returns the transaction that is open after the record at offset `at`. Fails if `open` is a transaction and the
/// record is not its next part.
fn track_transaction(
    open: Option<OpenTransaction>,
    at: usize,
    header: &RecordHeader,
) -> Result<Option<OpenTransaction>, InvalidRecord> {
    match open {
        Some(open)
            if header.parts_after.checked_add(1) == Some(open.parts_after) && header.kind == RecordKind::Effect =>
        {
            Ok((header.parts_after > 0).then_some(OpenTransaction {
                parts: open.parts + 1,
                parts_after: header.parts_after,
                ..open
            }))
        }
        Some(_) => Err(InvalidRecord { offset: at }),
        None => Ok((header.parts_after > 0).then_some(OpenTransaction {
            start: at,
            parts: 1,
            parts_after: header.parts_after,
        })),
    }
}

/// Reads damaged records with valid headers, from `at` up to the next valid record. Returns `None` if the headers are
/// not reliable.
///
/// A reused file can contain old records, which look like damaged records. To detect them, the function checks that
/// each record continues the open transaction. This includes the final valid record. Old records often fail this check.
fn read_damaged_records(
    file: &mut SegmentReader<'_>,
    mut at: usize,
    number: u64,
    mut open: Option<OpenTransaction>,
) -> Option<DamagedRecords> {
    let mut records = Vec::new();
    loop {
        let rest = load_record(file, at);
        match record::read(rest, number) {
            RecordReadResult::Corrupt(RecordFault::Checksum(_)) => {
                let (header, total) = record::read_header(rest)?;
                open = track_transaction(open, at, &header).ok()?;
                records.push((at, header));
                at += total;
            }
            RecordReadResult::Valid(whole, _) => {
                track_transaction(open, at, &whole.header).ok()?;
                return Some((records, at, open));
            }
            _ => return None,
        }
    }
}

/// Returns the offset of the first valid record of this segment at or after `from`.
fn find_valid_record(file: &mut SegmentReader<'_>, from: usize, number: u64) -> Option<usize> {
    let mut at = from;
    while at + RECORD_HEADER_BYTES <= file.len() {
        // An effect is never empty, so the first four bytes of a record are never zeros.
        let rest = file.load(at, RECORD_HEADER_BYTES);
        let is_candidate =
            !rest.starts_with(&[0; 4]) && record::read_header(rest).is_some_and(|(_, total)| total <= rest.len());
        if is_candidate && matches!(record::read(load_record(file, at), number), RecordReadResult::Valid(..)) {
            return Some(at);
        }
        at += RECORD_ALIGNMENT;
    }
    None
}

/// Returns the length of `bytes` up to the last byte before a long run of zeros.
fn bytes_before_zeros(bytes: &[u8]) -> usize {
    let mut end = 0;
    for (chunk, at) in bytes.chunks(ZERO_RUN_BYTES).zip((0..).step_by(ZERO_RUN_BYTES)) {
        match chunk.iter().rposition(|byte| *byte != 0) {
            Some(last) => end = at + last + 1,
            None => break,
        }
    }
    end
}
