//! A slot copy: the content of some slots at one offset of the replication stream, as frames of log records. Cairn
//! nodes send it to each other instead of an RDB file. `docs/disk-format.md` describes the bytes.
//!
//! ```text
//! Magic --CAIRNCPY--> Start --start frame--> Content --end frame--> Complete
//!                                             |   ^
//!                                             +---+  an item of the catalog, or records
//! ```
//! The records of one slot are in the order in which they must run. The records of different slots can be mixed in any
//! way. So several threads can write one copy, and several threads can load it. A slot of the copy without records is
//! empty. The sequence numbers and times in the records have no meaning for the receiver.

use std::fmt;
use std::ops::Range;

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::log::record::{self, Record, RecordFault, RecordReadResult};
use crate::store::DbIndex;

/// The first bytes of a slot copy.
pub const MAGIC: [u8; 8] = *b"CAIRNCPY";
const HEADER_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum FrameKind {
    Start = 1,
    CatalogItem = 2,
    Records = 3,
    End = 4,
}

/// The content of the first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyStart {
    /// Offset at which the replication stream continues after the copy.
    pub offset: u64,
    /// The database that the stream has selected at `offset`.
    pub selected_db: DbIndex,
    /// The slots of the copy, in ascending order.
    pub slots: Vec<SlotId>,
}

/// A frame whose checksums are right.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    Start(CopyStart),
    /// A function library, or the definition of an index.
    CatalogItem(Vec<u8>),
    Records(Records),
    /// The copy is complete, and no frame is missing.
    End,
}

/// Whole records with valid headers. All belong to slots of the copy.
#[derive(Debug, PartialEq, Eq)]
pub struct Records {
    bytes: Vec<u8>,
    runs: Vec<(SlotId, Range<usize>)>,
}

/// The reason why bytes are not a valid slot copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyError {
    Magic,
    Checksum,
    UnknownKind(u8),
    /// A frame comes in the wrong order, or its content has a wrong length.
    InvalidFrame,
    Record(RecordFault),
    /// A record belongs to a slot that the start frame does not name.
    ForeignSlot(SlotId),
    /// The number of frames in the end frame differs from the number of received frames.
    MissingFrames,
}

impl fmt::Display for CopyError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the slot copy is damaged: ")?;
        match self {
            CopyError::Magic => out.write_str("its first bytes are wrong"),
            CopyError::Checksum => out.write_str("a frame has a wrong checksum"),
            CopyError::UnknownKind(kind) => write!(out, "a frame has the unknown kind {kind}"),
            CopyError::InvalidFrame => out.write_str("a frame has a wrong place or length"),
            CopyError::Record(fault) => write!(out, "{fault}"),
            CopyError::ForeignSlot(slot) => write!(out, "slot {} is not a part of it", slot.number()),
            CopyError::MissingFrames => out.write_str("frames are missing"),
        }
    }
}

impl std::error::Error for CopyError {}

/// A frame that is being written.
pub struct FrameBuilder(Vec<u8>);

impl FrameBuilder {
    /// Starts a frame that has space for `content_bytes`.
    pub fn with_capacity(content_bytes: usize) -> FrameBuilder {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + content_bytes);
        bytes.resize(HEADER_BYTES, 0);
        FrameBuilder(bytes)
    }

    /// Returns the length of the content in bytes.
    pub fn content_bytes(&self) -> usize {
        self.0.len() - HEADER_BYTES
    }

    /// Appends whole records of epoch 0.
    pub fn add(&mut self, records: &[u8]) {
        self.0.extend_from_slice(records);
    }

    /// Returns the frame with the records that were added.
    pub fn into_records_frame(self) -> Vec<u8> {
        self.finish(FrameKind::Records)
    }

    fn finish(self, kind: FrameKind) -> Vec<u8> {
        let (length, mut bytes) = (self.content_bytes() as u64, self.0);
        assert!(length < 1 << 56, "the length has seven bytes");
        let content_checksum = crc32fast::hash(&bytes[HEADER_BYTES..]);
        bytes[..8].copy_from_slice(&(length << 8 | kind as u64).to_le_bytes());
        bytes[8..12].copy_from_slice(&content_checksum.to_le_bytes());
        let header_checksum = crc32fast::hash(&bytes[..12]);
        bytes[12..HEADER_BYTES].copy_from_slice(&header_checksum.to_le_bytes());
        bytes
    }
}

fn frame(kind: FrameKind, content: &[u8]) -> Vec<u8> {
    let mut builder = FrameBuilder::with_capacity(content.len());
    builder.add(content);
    builder.finish(kind)
}

/// Returns the first bytes of a copy: [`MAGIC`] and the start frame.
pub fn encode_start(start: &CopyStart) -> Vec<u8> {
    let mut content = [&start.offset.to_le_bytes()[..], &start.selected_db.to_le_bytes()].concat();
    start.slots.iter().copied().collect::<SlotSet>().write_to(&mut content);
    [&MAGIC[..], &frame(FrameKind::Start, &content)].concat()
}

pub fn encode_catalog_item(code: &[u8]) -> Vec<u8> {
    frame(FrameKind::CatalogItem, code)
}

/// Returns the last frame. `content_frames` is the number of frames with items of the catalog and with records.
pub fn encode_end(content_frames: u64) -> Vec<u8> {
    frame(FrameKind::End, &content_frames.to_le_bytes())
}

impl Records {
    /// Returns the records in their order, as runs of records that belong to the same slot.
    pub fn runs(&self) -> impl Iterator<Item = (SlotId, &[u8])> {
        self.runs.iter().map(|(slot, range)| (*slot, &self.bytes[range.clone()]))
    }
}

/// Checks and returns the records of a run, one by one. Ends after an error.
pub fn read_run(mut run: &[u8]) -> impl Iterator<Item = Result<Record<'_>, CopyError>> {
    std::iter::from_fn(move || {
        let bytes = std::mem::take(&mut run);
        match record::read(bytes, 0) {
            RecordReadResult::Valid(record, length) => {
                run = &bytes[length..];
                Some(Ok(record))
            }
            RecordReadResult::Empty if bytes.is_empty() => None,
            RecordReadResult::Empty => Some(Err(CopyError::Record(RecordFault::Invalid))),
            RecordReadResult::Corrupt(fault) => Some(Err(CopyError::Record(fault))),
        }
    })
}

#[derive(Debug, Default)]
enum CopyState {
    #[default]
    Magic,
    Start,
    Content {
        slots: Box<SlotSet>,
        frames: u64,
    },
    Complete,
}

#[derive(Clone, Copy, Debug)]
struct FrameHeader {
    kind: FrameKind,
    content_bytes: u64,
    content_checksum: u32,
}

/// Decoder of one slot copy. In a loop, the caller reads [`CopyDecoder::needed_bytes`] bytes and passes them to
/// [`CopyDecoder::decode`]. So the decoder copies no bytes, and the caller reads nothing after the end of the copy.
#[derive(Debug, Default)]
pub struct CopyDecoder {
    state: CopyState,
    /// The header of the frame whose content comes next.
    header: Option<FrameHeader>,
}

impl CopyDecoder {
    /// Returns the length of the next piece, or `None` if the copy is complete. The sender chooses this length, so the
    /// caller must not reserve much memory for it in advance.
    pub fn needed_bytes(&self) -> Option<u64> {
        match (&self.state, self.header) {
            (CopyState::Complete, _) => None,
            (CopyState::Magic, _) => Some(MAGIC.len() as u64),
            (_, None) => Some(HEADER_BYTES as u64),
            (_, Some(header)) => Some(header.content_bytes),
        }
    }

    /// Decodes the next piece. Returns the frame that it completes. After an error, the decoder must be dropped.
    pub fn decode(&mut self, piece: Vec<u8>) -> Result<Option<Frame>, CopyError> {
        assert_eq!(Some(piece.len() as u64), self.needed_bytes(), "the caller reads the bytes that are needed");
        match (&self.state, self.header.take()) {
            (CopyState::Magic, _) if piece == MAGIC => self.state = CopyState::Start,
            (CopyState::Magic, _) => return Err(CopyError::Magic),
            (_, None) => self.header = Some(decode_header(&piece)?),
            (_, Some(header)) if crc32fast::hash(&piece) != header.content_checksum => return Err(CopyError::Checksum),
            (_, Some(header)) => return self.decode_content(header.kind, piece).map(Some),
        }
        Ok(None)
    }

    fn decode_content(&mut self, kind: FrameKind, content: Vec<u8>) -> Result<Frame, CopyError> {
        match (&mut self.state, kind) {
            (CopyState::Start, FrameKind::Start) => {
                let start = decode_start(&content).ok_or(CopyError::InvalidFrame)?;
                self.state = CopyState::Content { slots: Box::new(start.slots.iter().copied().collect()), frames: 0 };
                Ok(Frame::Start(start))
            }
            (CopyState::Content { frames, .. }, FrameKind::CatalogItem) => {
                *frames += 1;
                Ok(Frame::CatalogItem(content))
            }
            (CopyState::Content { frames, slots }, FrameKind::Records) => {
                *frames += 1;
                Ok(Frame::Records(Records { runs: find_runs(&content, slots)?, bytes: content }))
            }
            (CopyState::Content { frames, .. }, FrameKind::End) if content == frames.to_le_bytes() => {
                self.state = CopyState::Complete;
                Ok(Frame::End)
            }
            (CopyState::Content { .. }, FrameKind::End) => Err(CopyError::MissingFrames),
            (CopyState::Content { .. }, FrameKind::Start)
            | (CopyState::Magic | CopyState::Start | CopyState::Complete, _) => Err(CopyError::InvalidFrame),
        }
    }
}

fn decode_header(bytes: &[u8]) -> Result<FrameHeader, CopyError> {
    let header = u128::from_le_bytes(bytes.try_into().expect("the piece has the length of a header"));
    if crc32fast::hash(&bytes[..12]) != (header >> 96) as u32 {
        return Err(CopyError::Checksum);
    }
    let kinds = [FrameKind::Start, FrameKind::CatalogItem, FrameKind::Records, FrameKind::End];
    let kind = kinds.into_iter().find(|kind| *kind as u8 == bytes[0]).ok_or(CopyError::UnknownKind(bytes[0]))?;
    Ok(FrameHeader { kind, content_bytes: header as u64 >> 8, content_checksum: (header >> 64) as u32 })
}

fn decode_start(content: &[u8]) -> Option<CopyStart> {
    let (offset, rest) = content.split_first_chunk()?;
    let (selected_db, bitmap) = rest.split_first_chunk()?;
    let (offset, selected_db) = (u64::from_le_bytes(*offset), DbIndex::from_le_bytes(*selected_db));
    let slots = SlotSet::from_bytes(bitmap.try_into().ok()?).iter().collect();
    Some(CopyStart { offset, selected_db, slots })
}

/// Checks the headers of the records. Returns the runs of records that belong to the same slot.
fn find_runs(bytes: &[u8], slots: &SlotSet) -> Result<Vec<(SlotId, Range<usize>)>, CopyError> {
    let (mut runs, mut at) = (Vec::<(SlotId, Range<usize>)>::new(), 0);
    while at < bytes.len() {
        let (header, length) = record::read_header(&bytes[at..]).ok_or(CopyError::Record(RecordFault::Header))?;
        // Only effects have a slot.
        let slot = header.slot.filter(|_| header.parts_after == 0).ok_or(CopyError::Record(RecordFault::Invalid))?;
        if length > bytes.len() - at {
            return Err(CopyError::Record(RecordFault::Length));
        }
        match runs.last_mut() {
            Some((last, range)) if *last == slot => range.end += length,
            _ if slot != SlotId::CATALOG && slots.contains(slot) => runs.push((slot, at..at + length)),
            _ => return Err(CopyError::ForeignSlot(slot)),
        }
        at += length;
    }
    Ok(runs)
}

#[cfg(test)]
mod tests;
