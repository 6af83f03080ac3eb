//! Marks: the offsets from which this server can parse its own backlog.
//!
//! A reader must know where a command begins, and which database is selected there. A mark has both. The stream adds
//! about one mark for each block. If the stream is stored on the disk, the marks are stored too.

use std::sync::Arc;

use super::{BacklogState, ReplicationCursor, ReplicationSource, ReplicationStream, shrink_list};
use crate::log::replication::{BLOCK_BYTES, StreamMark};

impl BacklogState {
    pub(super) fn mark_at_end(&self) -> StreamMark {
        StreamMark { offset: self.end, database: self.database }
    }

    /// Adds a mark if the last mark is at least one block old. The stream must end with a complete command or
    /// transaction.
    #[inline]
    pub(super) fn add_mark_if_due(&mut self) {
        if self.marks.back().is_none_or(|last| self.end >= last.offset + BLOCK_BYTES) {
            self.add_mark();
        }
    }

    #[cold]
    fn add_mark(&mut self) {
        let (mark, first_offset) = (self.mark_at_end(), self.first_offset());
        self.marks.drain(..self.marks.partition_point(|mark| mark.offset < first_offset));
        shrink_list(&mut self.marks);
        // Count the list before it grows, as in `add_block`.
        self.count_memory(self.blocks.len(), self.marks.len() + 1);
        self.marks.push_back(mark);
        self.with_writer(|writer| writer.add_mark(mark));
    }

    /// Replaces the marks in the file by those in memory.
    pub(super) fn store_marks(&mut self) {
        let Some(first_offset) = self.writer.as_ref().map(|writer| writer.first_offset()) else { return };
        if self.marks.back().is_none_or(|last| last.offset < first_offset) {
            self.marks.push_back(self.mark_at_end());
        }
        let marks: Vec<_> = self.marks.iter().copied().filter(|mark| mark.offset >= first_offset).collect();
        self.with_writer(|writer| writer.replace_marks(&marks));
    }
}

impl ReplicationStream {
    /// Returns the last mark that is not after `offset`, and a cursor at this mark. Returns `None` if the backlog has
    /// no such mark.
    pub fn cursor_at_mark(self: &Arc<ReplicationStream>, offset: u64) -> Option<(StreamMark, ReplicationCursor)> {
        let mut state = self.lock_merged();
        let mark = *state.marks.iter().rfind(|mark| mark.offset <= offset)?;
        let is_kept = state.source != ReplicationSource::Off && mark.offset >= state.first_offset();
        is_kept.then(|| (mark, self.add_cursor(&mut state, mark.offset, None)))
    }
}
