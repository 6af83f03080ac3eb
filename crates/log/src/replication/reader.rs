//! Reads the stream that an earlier process has stored. The files can have any content.

use std::{array, fmt, io};

use super::header::Layout;
use super::queue::QUEUE_BYTES;
use super::{
    BACKLOG_FILE_NAME, BLOCK_BYTES, BlockRing, END_WORDS, ENDS_AT, HEADER_BYTES, LANE_BYTES, LANES_AT, LaneState,
    MARKS_FILE_NAME, OFFSET_MAX, OLD_POSITION_FILE_NAME, POSITION_FILE_NAME, StoredQueue, StreamEnd, StreamHeader,
    StreamMark, block_start, has_file, queues_at, tail_at,
};
use crate::storage::Storage;

#[derive(Debug)]
pub enum StreamFileError {
    Unreadable(io::Error),
    /// The part with this name is invalid.
    Damaged(&'static str),
}

impl From<io::Error> for StreamFileError {
    fn from(error: io::Error) -> StreamFileError {
        StreamFileError::Unreadable(error)
    }
}

impl fmt::Display for StreamFileError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StreamFileError::Unreadable(error) => write!(out, "the stored stream cannot be read: {error}"),
            StreamFileError::Damaged(part) => write!(out, "{part} of the stored stream is damaged"),
        }
    }
}

pub struct StoredStream {
    pub header: StreamHeader,
    /// The end after the last commit.
    pub end: StreamEnd,
    /// The end that was not selected, if it is valid. It is the end after an open write of the primary.
    pub unused_end: Option<StreamEnd>,
    pub lanes: Vec<LaneState>,
    /// Sorted by their offsets. They can be outside of the stream.
    pub marks: Vec<StreamMark>,
    tail: Vec<u8>,
    queues: Vec<u8>,
    ring: BlockRing,
}

impl StoredStream {
    /// Returns `None` if no position is stored.
    pub fn read(storage: &dyn Storage) -> Result<Option<StoredStream>, StreamFileError> {
        let name = if has_file(storage, OLD_POSITION_FILE_NAME)? { OLD_POSITION_FILE_NAME } else { POSITION_FILE_NAME };
        if !has_file(storage, name)? {
            return Ok(None);
        }
        let file = storage.open(name)?;
        let mut header = [0; HEADER_BYTES];
        file.read_at(&mut header, 0)?;
        if header == [0; HEADER_BYTES] {
            return Ok(None);
        }
        let (header, Layout { lanes: lane_count, queues: queue_count }) =
            StreamHeader::decode(&header).ok_or(StreamFileError::Damaged("the header"))?;
        if file.len()? != (queues_at(lane_count) + queue_count * QUEUE_BYTES) as u64 {
            return Err(StreamFileError::Damaged("the length"));
        }
        let mut bytes = vec![0; tail_at(lane_count) + BLOCK_BYTES as usize];
        file.read_at(&mut bytes, 0)?;
        let tail = bytes.split_off(tail_at(lane_count));
        let mut queues = vec![0; queue_count * QUEUE_BYTES];
        file.read_at(&mut queues, queues_at(lane_count) as u64)?;
        let word = |at: usize, index: usize| u64::from_le_bytes(bytes[at..].as_chunks().0[index]);
        let ends: [[u64; END_WORDS]; 2] =
            array::from_fn(|end| array::from_fn(|index| word(ENDS_AT, 1 + end * END_WORDS + index)));
        let decode = |index: usize| {
            StreamEnd::decode(ends[index]).filter(|end| (header.first_offset..=OFFSET_MAX).contains(&end.offset))
        };
        let is_selected = |index: &usize| ends[*index][END_WORDS - 1] == word(ENDS_AT, 0);
        let selected = (0..2).filter(is_selected).find_map(|index| Some((decode(index)?, decode(1 - index))));
        let (end, unused_end) = selected.ok_or(StreamFileError::Damaged("the end"))?;
        let lane = |lane| LaneState::decode(array::from_fn(|index| word(LANES_AT + lane * LANE_BYTES, index)));
        let lanes = (0..lane_count).map(lane).collect::<Option<_>>().ok_or(StreamFileError::Damaged("a lane"))?;
        let ring = BlockRing::new(storage.open(BACKLOG_FILE_NAME)?, &header);
        // The position is valid without the marks.
        let marks = storage.open(MARKS_FILE_NAME).and_then(|file| StreamMark::read_all(&*file, header.blocks));
        Ok(Some(StoredStream { header, end, unused_end, lanes, marks: marks.unwrap_or_default(), tail, queues, ring }))
    }

    /// Returns the queue of a lane. It is empty if the files have version 1.
    pub fn queue(&self, lane: usize) -> Result<StoredQueue<'_>, StreamFileError> {
        let Some(bytes) = self.queues.as_chunks().0.get(lane) else { return Ok(StoredQueue::default()) };
        StoredQueue::decode(bytes).ok_or(StreamFileError::Damaged("a queue"))
    }

    /// Returns the bytes from `start`, the start of a block, up to `end`.
    pub fn bytes(&self, start: u64, end: StreamEnd) -> Result<Vec<u8>, StreamFileError> {
        let (last_start, mut bytes) = (block_start(end.offset), Vec::new());
        for start in (start..last_start).step_by(BLOCK_BYTES as usize) {
            bytes.extend(self.ring.read(start)?);
        }
        let length = (end.offset - last_start) as usize;
        let is_valid = |block: &Vec<u8>| self.ring.checksum(last_start, &block[..length]) == end.checksum;
        // If a write without a commit has completed the block, the block is in the ring.
        let last =
            Some(self.tail.clone()).filter(is_valid).or_else(|| self.ring.read(last_start).ok().filter(is_valid));
        bytes.extend(&last.ok_or(StreamFileError::Damaged("the last block"))?[..length]);
        Ok(bytes)
    }
}
