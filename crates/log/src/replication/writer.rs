//! Appends to the stored stream.
//!
//! New bytes go to the last block, in the mapping. A complete block is copied to the ring. The bytes count only after
//! a commit. A commit fills the unused one of the two ends, and then selects it with one store.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{
    BLOCK_BYTES, BLOCK_FILE_BYTES, BlockRing, ENDS_AT, HEADER_BYTES, StreamEnd, StreamFile, StreamHeader, StreamMark,
    StreamWrite, WriteOrigin, block_start, extend_checksum, tail_at,
};

/// The ring needs a second block, because a write that is not committed can complete a block.
const BLOCKS_MIN: u64 = 2;

pub struct StreamWriter {
    file: Arc<StreamFile>,
    header: StreamHeader,
    ring: BlockRing,
    committed: StreamEnd,
    /// The end including the bytes that are not committed.
    next: StreamEnd,
    /// Index of the end in the file that is not selected.
    unused_end: usize,
}

impl StreamWriter {
    /// Returns the number of blocks in a ring of at most this size.
    pub fn blocks_for(bytes: u64) -> u32 {
        (bytes / BLOCK_FILE_BYTES as u64).clamp(BLOCKS_MIN, u64::from(u32::MAX)) as u32
    }

    /// Stores a stream that ends with `bytes`. They begin at `start`, the start of a block. The file must have no valid
    /// position, no other writer, and no running write.
    pub fn start(
        file: Arc<StreamFile>,
        header: StreamHeader,
        start: u64,
        bytes: &[u8],
        database: u16,
    ) -> io::Result<StreamWriter> {
        assert_eq!(start, block_start(start));
        file.lanes().for_each(|lane| lane.reset());
        file.queues.reset();
        let ring = BlockRing::new(file.backlog.clone(), &header);
        let end = StreamEnd { offset: start, database, checksum: ring.checksum(start, &[]) };
        let mut writer = StreamWriter { file, header, ring, committed: end, next: end, unused_end: 0 };
        writer.write(bytes)?;
        writer.commit(database);
        writer.write_header()?;
        Ok(writer)
    }

    pub fn file(&self) -> &Arc<StreamFile> {
        &self.file
    }

    pub fn ring(&self) -> &BlockRing {
        &self.ring
    }

    /// Returns the offsets of the bytes that the ring has.
    pub fn ring_offsets(&self) -> std::ops::Range<u64> {
        let end = block_start(self.committed.offset);
        end.saturating_sub(self.ring.blocks * BLOCK_BYTES).max(self.header.first_offset).min(end)..end
    }

    /// Returns the offset of the first byte that the files have.
    pub fn first_offset(&self) -> u64 {
        self.ring_offsets().start.max(self.header.first_offset)
    }

    /// Stores a mark. It must be at least a block after the last one.
    pub fn add_mark(&self, mark: StreamMark) -> io::Result<()> {
        mark.write(&*self.file.marks, self.header.blocks)
    }

    pub fn replace_marks(&self, marks: &[StreamMark]) -> io::Result<()> {
        StreamMark::write_all(marks, &*self.file.marks, self.header.blocks)
    }

    fn write_header(&self) -> io::Result<()> {
        self.file.file.write_at(&self.header.encode(self.file.lanes)?, 0)
    }

    pub fn set_ids(&mut self, ids: Vec<u8>) -> io::Result<()> {
        self.header.ids = ids;
        self.write_header()
    }

    pub fn set_write_defaults(&mut self, words: Option<Vec<Vec<u8>>>) -> io::Result<()> {
        self.header.write_defaults = words;
        self.write_header()
    }

    pub fn add_features(&mut self, features: u64) -> io::Result<()> {
        self.header.newer_writes = self.header.newer_writes.with(features);
        self.write_header()
    }

    /// Moves the start of the stored stream to `offset`, because the ring no longer has all earlier blocks.
    pub fn forget_before(&mut self, offset: u64) -> io::Result<()> {
        self.header.first_offset = self.header.first_offset.max(offset.min(block_start(self.committed.offset)));
        self.write_header()
    }

    /// Changes the number of blocks in the ring. The ring is empty afterwards, because the blocks have other places.
    pub fn resize(&mut self, blocks: u32) -> io::Result<()> {
        if blocks == self.header.blocks {
            return Ok(());
        }
        (self.header.blocks, self.ring.blocks) = (blocks, u64::from(blocks));
        self.forget_before(self.committed.offset)?;
        self.ring.file.set_len(0)
    }

    /// Removes the bytes after `end`, and stores this position for a log with `records` records. Returns the bytes of
    /// the new last block. After an error, the writer must not be used any more.
    pub fn truncate(&mut self, end: StreamMark, ids: Vec<u8>, records: u64) -> io::Result<Vec<u8>> {
        let (start, first_offset) = (block_start(end.offset), self.first_offset());
        if end.offset < first_offset {
            return Err(io::Error::other("the files begin after the offset of a rewind"));
        }
        let is_last = start == block_start(self.committed.offset);
        let mut bytes = if is_last { StreamWriter::tail(&self.file).to_vec() } else { self.ring.read(start)? };
        bytes.truncate((end.offset - start) as usize);
        // Without a header, the files have no position. `start` writes the header last.
        self.file.file.write_at(&[0; HEADER_BYTES], 0)?;
        let header =
            StreamHeader { first_offset, base_records: records, synced_records: None, ids, ..self.header.clone() };
        *self = StreamWriter::start(self.file.clone(), header, start, &bytes, end.database)?;
        Ok(bytes.split_off(first_offset.saturating_sub(start) as usize))
    }

    /// Makes the position durable. The log must be durable. After a later record, the position is not durable again.
    pub fn sync(&mut self) -> io::Result<()> {
        self.file.backlog.sync()?;
        self.file.marks.sync()?;
        self.file.sync_header()?;
        let records = self.file.lanes().map(|lane| lane.records()).sum::<u64>();
        self.header.synced_records = Some(self.header.base_records + records);
        self.write_header()?;
        self.file.sync_header()
    }

    #[allow(unsafe_code, clippy::mut_from_ref)]
    #[inline]
    fn tail(file: &StreamFile) -> &mut [u8] {
        let at = tail_at(file.lanes);
        // SAFETY: `StreamFile::create` has written the whole file. Only the one writer uses the last block, in methods
        // that borrow it mutably, and each of them calls this function once.
        unsafe { file.mapping.bytes_mut(at..at + BLOCK_FILE_BYTES) }
    }

    /// Appends bytes without a commit. After an error, the writer must not be used any more.
    #[inline]
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let tail = StreamWriter::tail(&self.file);
        while !bytes.is_empty() {
            let next = &mut self.next;
            let used = (next.offset % BLOCK_BYTES) as usize;
            let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES as usize - used));
            tail[used..used + fitting.len()].copy_from_slice(fitting);
            next.checksum = extend_checksum(next.checksum, fitting);
            next.offset += fitting.len() as u64;
            if used + fitting.len() == BLOCK_BYTES as usize {
                tail[BLOCK_BYTES as usize..].copy_from_slice(&next.checksum.to_le_bytes());
                self.ring.file.write_at(tail, self.ring.position(next.offset - BLOCK_BYTES))?;
                next.checksum = self.ring.checksum(next.offset, &[]);
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Opens a write of a lane. It has the bytes since the last commit. `database` is selected after them.
    #[inline]
    pub fn open(&mut self, lane: usize, database: u16, origin: WriteOrigin) {
        debug_assert_ne!(origin, WriteOrigin::Queued, "the bytes of this write are not in a queue");
        if origin == WriteOrigin::Primary {
            self.file.store_end(self.unused_end, StreamEnd { database, ..self.next });
        }
        self.file.lane(lane).open(&StreamWrite { offsets: self.committed.offset..self.next.offset, database, origin });
    }

    #[inline]
    pub fn commit(&mut self, database: u16) {
        self.next.database = database;
        let check = self.file.store_end(self.unused_end, self.next);
        self.file.words(ENDS_AT, 1)[0].store(check, Ordering::Release);
        (self.committed, self.unused_end) = (self.next, 1 - self.unused_end);
    }

    /// Returns the number of bytes since the last commit.
    pub fn uncommitted_bytes(&self) -> u64 {
        self.next.offset - self.committed.offset
    }

    /// Removes the bytes since the last commit.
    pub fn roll_back(&mut self) -> io::Result<()> {
        let start = block_start(self.committed.offset);
        if start != block_start(self.next.offset) {
            StreamWriter::tail(&self.file)[..BLOCK_BYTES as usize].copy_from_slice(&self.ring.read(start)?);
        }
        self.next = self.committed;
        Ok(())
    }
}
