//! The files that store the replication stream beside the log: `replication`, `backlog` and `backlog-marks`.
//!
//! `replication` is mapped. It has the end of the stream, the last block of the stream, and an entry and a queue for
//! each lane of the journal. `backlog` is a ring of the complete blocks. `docs/disk-format.md` describes every byte.
//!
//! A write goes first to the stream and then to the log. The entry of its lane records both steps. So after a kill,
//! `replication::resume` can tell which bytes of the stream belong to the data set in the log.
//!
//! One thread at a time uses a [`LaneEntry`], and there is one [`StreamWriter`]. All stores have the ordering `Release`,
//! so a killed process leaves them in their order. The files are synced only when the server stops.

mod header;
mod lane_entry;
mod marks;
mod queue;
mod reader;
mod writer;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use xxhash_rust::xxh3::xxh3_64;

pub use self::header::{NewerWrites, StreamHeader};
pub use self::lane_entry::{LaneEntry, LaneState, LogWrite, StreamWrite, WriteOrigin};
pub use self::marks::StreamMark;
pub use self::queue::{Databases, QUEUED_BYTES_MAX, QueuePosition, QueuedWrite, StoredQueue, WriteQueue, WriteQueues};
pub use self::reader::{StoredStream, StreamFileError};
pub use self::writer::StreamWriter;
use super::storage::{Mapping, Storage, StorageFile};

pub const POSITION_FILE_NAME: &str = "replication";
/// The file `replication` of the earlier process, while a start replaces it.
pub const OLD_POSITION_FILE_NAME: &str = "replication.old";
pub const BACKLOG_FILE_NAME: &str = "backlog";
pub const MARKS_FILE_NAME: &str = "backlog-marks";

/// Size of a block in the files. Its last four bytes are its checksum.
const BLOCK_FILE_BYTES: usize = 64 << 10;
/// Bytes of the stream in a block. Block *n* begins at the offset *n* times this number.
pub const BLOCK_BYTES: u64 = BLOCK_FILE_BYTES as u64 - 4;

/// Offsets are signed numbers in the protocol.
const OFFSET_MAX: u64 = i64::MAX as u64;

// The parts of the file `replication`.
const HEADER_BYTES: usize = 1024;
/// The check of the current end. Two ends follow, each of [`END_WORDS`] words.
const ENDS_AT: usize = HEADER_BYTES;
const END_WORDS: usize = 3;
const LANES_AT: usize = ENDS_AT + LANE_BYTES;
/// Each lane has its own cache lines.
const LANE_BYTES: usize = 128;

const _: () = assert!(ENDS_AT == 1024 && LANES_AT == 1152 && (1 + 2 * END_WORDS) * 8 <= LANE_BYTES);

/// Returns the position of the last block in the file `replication`.
fn tail_at(lanes: usize) -> usize {
    LANES_AT + lanes * LANE_BYTES
}

/// Returns the position of the first queue in the file `replication`.
fn queues_at(lanes: usize) -> usize {
    tail_at(lanes) + BLOCK_FILE_BYTES
}

/// Returns the offset at which the block with `offset` begins.
pub fn block_start(offset: u64) -> u64 {
    offset - offset % BLOCK_BYTES
}

fn has_file(storage: &dyn Storage, name: &str) -> io::Result<bool> {
    Ok(storage.file_names()?.iter().any(|other| other == name))
}

fn extend_checksum(checksum: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
    hasher.update(bytes);
    hasher.finalize()
}

/// Returns a check of up to three words. It is never 0.
#[inline]
fn check_of(words: [u64; 3]) -> u64 {
    xxh3_64(words.map(u64::to_le_bytes).as_flattened()) | 1
}

/// An end of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamEnd {
    pub offset: u64,
    /// The database that the stream has selected here.
    pub database: u16,
    /// Checksum of the last block up to `offset`.
    pub checksum: u32,
}

impl StreamEnd {
    #[inline]
    fn encode(self) -> [u64; END_WORDS] {
        let rest = u64::from(self.database) << 32 | u64::from(self.checksum);
        [self.offset, rest, check_of([self.offset, rest, 0])]
    }

    fn decode(words: [u64; END_WORDS]) -> Option<StreamEnd> {
        let end = StreamEnd { offset: words[0], database: (words[1] >> 32) as u16, checksum: words[1] as u32 };
        (end.encode() == words).then_some(end)
    }
}

/// The complete blocks of the stream.
#[derive(Clone)]
pub struct BlockRing {
    file: Arc<dyn StorageFile>,
    blocks: u64,
    salt: u64,
}

impl BlockRing {
    fn new(file: Arc<dyn StorageFile>, header: &StreamHeader) -> BlockRing {
        BlockRing { file, blocks: u64::from(header.blocks), salt: header.salt }
    }

    /// Returns the checksum of the first bytes of a block. It includes the offset and the salt. So an older block in the
    /// ring is invalid, and so is a block of another stream.
    fn checksum(&self, start: u64, bytes: &[u8]) -> u32 {
        extend_checksum(crc32fast::hash(&(start ^ self.salt).to_le_bytes()), bytes)
    }

    fn position(&self, start: u64) -> u64 {
        start / BLOCK_BYTES % self.blocks * BLOCK_FILE_BYTES as u64
    }

    /// Returns the block that begins at the offset `start`. Fails if it is damaged or overwritten.
    pub fn read(&self, start: u64) -> io::Result<Vec<u8>> {
        let mut block = vec![0; BLOCK_FILE_BYTES];
        self.file.read_at(&mut block, self.position(start))?;
        let checksum = block.split_off(BLOCK_BYTES as usize);
        if checksum != self.checksum(start, &block).to_le_bytes() {
            return Err(io::Error::other(format!("the block at offset {start} is damaged or overwritten")));
        }
        Ok(block)
    }
}

/// The open files.
pub struct StreamFile {
    file: Arc<dyn StorageFile>,
    mapping: Arc<Mapping>,
    queues: WriteQueues,
    backlog: Arc<dyn StorageFile>,
    marks: Arc<dyn StorageFile>,
    lanes: usize,
}

impl StreamFile {
    /// Creates the file `replication` without a position. Keeps the blocks and the marks in the other files.
    pub fn create(storage: &dyn Storage, lanes: usize) -> io::Result<StreamFile> {
        let bytes = queues_at(lanes) + lanes * queue::QUEUE_BYTES;
        let file = storage.create(POSITION_FILE_NAME)?;
        file.write_at(&vec![0; bytes], 0)?;
        let open = |name| storage.open(name).or_else(|_| storage.create(name));
        let (backlog, marks) = (open(BACKLOG_FILE_NAME)?, open(MARKS_FILE_NAME)?);
        let mapping = Arc::new(file.map(bytes)?);
        let queues = WriteQueues::in_file(mapping.clone(), queues_at(lanes), lanes);
        Ok(StreamFile { mapping, queues, file, backlog, marks, lanes })
    }

    /// Removes the files, if they exist.
    pub fn remove(storage: &dyn Storage) -> io::Result<()> {
        let names = [OLD_POSITION_FILE_NAME, POSITION_FILE_NAME, BACKLOG_FILE_NAME, MARKS_FILE_NAME];
        let is_ours = |name: &&String| names.contains(&name.as_str());
        storage.file_names()?.iter().filter(is_ours).try_for_each(|name| storage.remove(name))
    }

    /// Renames the position file of the earlier process. A start uses that file instead of a new file `replication`
    /// until [`StreamFile::remove_old_position`]. So a kill during the start loses no position.
    pub fn keep_old_position(storage: &dyn Storage) -> io::Result<()> {
        if has_file(storage, OLD_POSITION_FILE_NAME)? {
            return Ok(());
        }
        storage.rename(POSITION_FILE_NAME, OLD_POSITION_FILE_NAME)
    }

    /// Removes the position of the earlier process durably. A power failure must not bring back its mark of a clean
    /// stop.
    pub fn remove_old_position(storage: &dyn Storage) -> io::Result<()> {
        if !has_file(storage, OLD_POSITION_FILE_NAME)? {
            return Ok(());
        }
        storage.remove(OLD_POSITION_FILE_NAME)?;
        storage.sync_directory()
    }

    /// Makes the position invalid, and frees the space of the blocks.
    pub fn clear(&self) -> io::Result<()> {
        // Either change is enough. A disk with errors may accept only one of them.
        self.words(ENDS_AT, 1)[0].store(0, Ordering::Release);
        let cleared = self.file.write_at(&[0; HEADER_BYTES], 0);
        self.backlog.set_len(0).and(self.clear_marks()).and(cleared)
    }

    pub fn clear_marks(&self) -> io::Result<()> {
        self.marks.set_len(0)
    }

    /// Makes the file `replication` durable.
    fn sync_header(&self) -> io::Result<()> {
        self.file.sync()
    }

    #[allow(unsafe_code)]
    #[inline]
    fn words(&self, at: usize, count: usize) -> &[AtomicU64] {
        assert!(at >= HEADER_BYTES && at + count * 8 <= tail_at(self.lanes));
        // SAFETY: `create` has written the whole file. All access to the bytes between the header and the last block
        // goes through this function.
        unsafe { self.mapping.words(at, count) }
    }

    #[inline]
    pub fn lane(&self, lane: usize) -> LaneEntry<'_> {
        LaneEntry::new(self.words(LANES_AT + lane * LANE_BYTES, lane_entry::WORDS))
    }

    fn lanes(&self) -> impl Iterator<Item = LaneEntry<'_>> {
        (0..self.lanes).map(|lane| self.lane(lane))
    }

    #[inline]
    pub fn queues(&self) -> &WriteQueues {
        &self.queues
    }

    #[inline]
    fn store_end(&self, index: usize, end: StreamEnd) -> u64 {
        let encoded = end.encode();
        for (word, value) in self.words(ENDS_AT + (1 + index * END_WORDS) * 8, END_WORDS).iter().zip(encoded) {
            word.store(value, Ordering::Release);
        }
        encoded[END_WORDS - 1]
    }
}
