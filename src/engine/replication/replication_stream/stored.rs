//! Keeps the stream in the files beside the log, so that it survives a restart. See `log/replication.rs`.
//!
//! An error of these files ends only the storing. The stream in memory continues, and a restart costs a full sync.

use std::io;
use std::sync::atomic::Ordering;

use super::{BLOCK_BYTES, BacklogState, ReplicationSource, ReplicationStream, STEP_BYTES};
use crate::log::replication::{self, BlockRing, StreamMark, StreamWriter, WriteOrigin, block_start};
use crate::replication::resume::ResumedStream;
use crate::store::DbIndex;

impl BacklogState {
    /// Runs `work` if the stream is stored. After an error, the stream is no longer stored.
    #[inline]
    pub(super) fn with_writer(&mut self, work: impl FnOnce(&mut StreamWriter) -> io::Result<()>) {
        if let Some(Err(error)) = self.writer.as_mut().map(work) {
            self.forget_position(&error.to_string());
        }
    }

    #[cold]
    fn forget_position(&mut self, reason: &str) {
        let Some(writer) = self.writer.take() else { return };
        tracing::warn!("The replication stream is no longer stored, so a restart costs a full sync: {reason}");
        // Ignore an error: `clear` makes the position invalid before it writes to the files.
        let _ = writer.file().clear();
    }

    /// Writes the bytes from the offset `start` on to the stored stream, without a commit.
    pub(super) fn write_own(&mut self, start: u64) {
        let (blocks, skipped) = (std::mem::take(&mut self.blocks), (start - self.start) as usize);
        self.with_writer(|writer| {
            let mut from = skipped % BLOCK_BYTES;
            blocks
                .range(skipped / BLOCK_BYTES..)
                .try_for_each(|block| writer.write(&block[std::mem::take(&mut from)..]))
        });
        self.blocks = blocks;
    }

    /// Like [`BacklogState::write_own`], with a commit. If `lane` is set, the bytes since the last commit are one write
    /// that the log does not have yet. The caller must close the entry of this lane when the log has it.
    pub(super) fn commit_own(&mut self, start: u64, lane: Option<usize>) {
        self.write_own(start);
        let database = self.database;
        self.with_writer(|writer| {
            if let Some(lane) = lane {
                writer.open(lane, database, WriteOrigin::Direct);
            }
            writer.commit(database);
            Ok(())
        });
        self.add_mark_if_due();
        self.free_old_blocks();
    }
}

impl ReplicationStream {
    /// Returns true if writes must use the entries of their lanes. It can still be true shortly after an error.
    #[inline]
    pub fn is_stored(&self) -> bool {
        self.is_stored.load(Ordering::Relaxed)
    }

    /// Stores the stream from now on, if it is on. `start` gets its end. The caller holds the global lock exclusively.
    pub fn store(&self, start: impl FnOnce(StreamMark) -> io::Result<StreamWriter>) -> io::Result<()> {
        let mut state = self.lock_merged();
        assert!(state.writer.is_none(), "a file has one writer");
        if state.source != ReplicationSource::Off {
            let writer = start(state.mark_at_end())?;
            (state.queue_file, state.writer) = (Some(writer.file().clone()), Some(writer));
            state.store_marks();
            self.is_stored.store(state.writer.is_some(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Continues the stream of an earlier process. The caller holds the global lock exclusively.
    pub fn resume(&self, stream: &ResumedStream, backlog_bytes: u64) {
        let mut state = self.lock_merged();
        let start = stream.start.max(stream.first_offset);
        state.backlog_bytes = backlog_bytes;
        state.restart_at(start);
        state.write_to_memory(&stream.last_bytes[(start - stream.start) as usize..]);
        // Add no mark before the stream is stored again: this would remove the marks of the bytes in the ring.
        (state.database, state.marks) = (stream.database, stream.marks.iter().copied().collect());
        let is_replica = state.source == ReplicationSource::Primary;
        self.set_source(&mut state, if is_replica { ReplicationSource::Primary } else { ReplicationSource::Effects });
    }

    /// Removes the bytes after `end`. All cursors become invalid. `ids` and `records` are those of the data set at `end`.
    /// The caller holds the global lock exclusively.
    pub fn truncate(&self, end: StreamMark, ids: Vec<u8>, records: u64) {
        self.unstage();
        let mut state = self.state.lock();
        assert!(state.source == ReplicationSource::Primary && end.offset <= state.end, "only a replica rewinds");
        let mut last_block = Vec::new();
        state.with_writer(|writer| writer.truncate(end, ids, records).map(|bytes| last_block = bytes));
        // The ring no longer has the last block, so the memory must have all of it.
        let start = end.offset - last_block.len() as u64;
        if start < state.start {
            state.blocks.clear();
            (state.start, state.end) = (start, start);
            state.write_to_memory(&last_block);
        } else {
            let kept = (end.offset - state.start) as usize;
            state.blocks.truncate(kept / BLOCK_BYTES + 1);
            state.blocks.get_mut(kept / BLOCK_BYTES).into_iter().for_each(|last| last.truncate(kept % BLOCK_BYTES));
        }
        (state.end, state.database, state.controls) = (end.offset, end.database, end.offset..end.offset);
        state.cursors.clear();
        state.marks.retain(|mark| mark.offset <= end.offset);
        state.store_marks();
        self.publish(&state);
    }

    /// Ends the storing. The files keep the position of their log. The caller holds the global lock exclusively.
    pub fn stop_storing(&self) {
        self.unstage();
        self.change(|state| (state.writer, state.queue_file) = (None, None));
    }

    /// Ends the storing, and removes the position and the blocks from the files.
    pub fn forget_position(&self, reason: &str) {
        if self.is_stored() {
            self.change(|state| state.forget_position(reason));
        }
    }

    /// Frees the disk space of the ring, and gives up the position. Does nothing if the ring has no blocks. For example,
    /// the disk can be full for a moment after a full sync, until the old log is removed.
    pub fn free_ring_for_log(&self) {
        self.change(|state| {
            if state.writer.as_ref().is_some_and(|writer| !writer.ring_offsets().is_empty()) {
                state.forget_position("the log needs its disk space");
            }
        });
    }

    pub fn store_ids(&self, ids: Vec<u8>) {
        self.change(|state| state.with_writer(|writer| writer.set_ids(ids)));
    }

    pub fn store_write_defaults(&self, words: Option<Vec<Vec<u8>>>) {
        self.change(|state| state.with_writer(|writer| writer.set_write_defaults(words)));
    }

    /// Adds these features to the header of the stored stream. See [`replication::NewerWrites`].
    #[cold]
    pub fn store_features(&self, features: u64) {
        self.change(|state| state.with_writer(|writer| writer.add_features(features)));
    }

    /// Sets the size of the ring. If `is_backlog` is false, no reader gets bytes from the ring.
    pub fn resize_ring(&self, blocks: u32, is_backlog: bool) {
        self.change(|state| {
            state.ignores_ring = !is_backlog;
            state.with_writer(|writer| writer.resize(blocks));
            state.store_marks();
        });
    }

    /// Makes the position durable. The log must be closed.
    pub fn sync_position(&self) {
        self.change(|state| state.with_writer(StreamWriter::sync));
    }

    fn change(&self, change: impl FnOnce(&mut BacklogState)) {
        let mut state = self.lock_merged();
        change(&mut state);
        self.publish(&state);
    }

    /// Stores a request of the primary before it runs on `lane`. `database` is selected after it. The caller must then
    /// call [`ReplicationStream::relay`] with the same bytes, or [`ReplicationStream::unstage`].
    pub fn stage<'b>(&self, lane: usize, pieces: impl IntoIterator<Item = &'b [u8]>, database: DbIndex) {
        self.unstage();
        let mut state = self.state.lock();
        state.with_writer(|writer| {
            pieces.into_iter().try_for_each(|piece| writer.write(piece))?;
            writer.open(lane, database, WriteOrigin::Primary);
            Ok(())
        });
        state.staged_lane = Some(lane);
        self.has_staged.store(true, Ordering::Relaxed);
    }

    /// Removes the staged request, if there is one.
    #[inline]
    pub fn unstage(&self) {
        if self.has_staged.load(Ordering::Relaxed) {
            self.change(|state| {
                self.close_staged(state);
                state.with_writer(StreamWriter::roll_back);
            });
        }
    }

    fn close_staged(&self, state: &mut BacklogState) {
        self.has_staged.store(false, Ordering::Relaxed);
        if let (Some(lane), Some(writer)) = (state.staged_lane.take(), &state.writer) {
            writer.file().lane(lane).close();
        }
    }

    /// Appends bytes of the primary. They must end with a complete command or transaction. `database` is selected after
    /// them.
    pub fn relay<'b>(&self, pieces: impl IntoIterator<Item = &'b [u8]> + Clone, database: DbIndex) {
        let mut state = self.state.lock();
        debug_assert_ne!(state.source, ReplicationSource::Effects, "the stream has one source");
        let start = state.end;
        for step in pieces.clone().into_iter().flat_map(|piece| piece.chunks(STEP_BYTES)) {
            if state.end - start >= STEP_BYTES as u64 {
                state.free_blocks_before_commit();
            }
            state.write_to_memory(step);
        }
        state.database = database;
        let length = state.end - start;
        state.with_writer(|writer| {
            if writer.uncommitted_bytes() != length {
                writer.roll_back()?;
                pieces.into_iter().try_for_each(|piece| writer.write(piece))?;
            }
            writer.commit(database);
            Ok(())
        });
        self.close_staged(&mut state);
        state.add_mark_if_due();
        state.free_old_blocks();
        self.end_append(&mut state);
    }

    /// Appends the bytes from `offset` to the end of its block to `to`, but none after `limit`. Returns their number,
    /// or `None` if the ring has lost the block. The caller does not hold the mutex, because the disk can be slow.
    pub(super) fn read_ring(&self, ring: &BlockRing, offset: u64, limit: u64, to: &mut Vec<u8>) -> Option<usize> {
        let start = block_start(offset);
        match ring.read(start) {
            Ok(block) => {
                let bytes = &block[(offset - start) as usize..(limit - start).min(replication::BLOCK_BYTES) as usize];
                to.extend_from_slice(bytes);
                Some(bytes.len())
            }
            Err(error) => {
                tracing::warn!("A replica needs a full sync, because the stored stream cannot be read: {error}");
                self.change(|state| state.with_writer(|writer| writer.forget_before(start + replication::BLOCK_BYTES)));
                None
            }
        }
    }
}
