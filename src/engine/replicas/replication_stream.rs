//! The replication stream: the commands that replicas receive, as bytes with offsets.
//!
//! The stream is off until the first replica connects. Until then, a change only costs the check of one atomic flag.
//! Commands append their effects while they hold the locks of the changed slots. So the stream contains the changes of
//! each slot in the order in which they were made. A transaction is appended in one piece.
//!
//! A replica relays the stream of its primary byte for byte. So an offset refers to the same byte on all servers. The
//! source of the stream changes only while the global lock is held exclusively.
//!
//! ```text
//! start            start of the backlog        cursors of replicas     end
//!  |---------------|---------------------------|-------|---------------|
//!   kept for the slowest cursor                                         new bytes
//! ```
//!
//! The bytes are in blocks, which all readers share. A block is freed when it is before the backlog and before all
//! cursors. One mutex guards the stream. A reader holds it only to copy a limited number of bytes.
//!
//! With a log, the stream is also stored on the disk (`stored.rs`). An append writes each complete block to the file
//! while it holds the mutex. A cursor before `start` reads from this file.

mod marks;
mod stored;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::acks::Acks;
use crate::base::number::DecimalText;
use crate::engine::clients::ClientHandle;
use crate::log::stream_file::{BlockRing, StreamMark, StreamWriter};
use crate::resp::write_command;
use crate::store::DbIndex;

/// Maximum number of bytes that a cursor reads at once. It is small, because no memory limit includes the copied bytes.
const READ_BYTES_MAX: usize = 16 << 10;
/// Length of each block except the last.
const BLOCK_BYTES: usize = 64 << 10;

/// Commands for the replication stream that are not yet appended. They come from one transaction, one script or one
/// command of a client.
#[derive(Debug, Default)]
pub struct ReplicationCommands {
    encoded: Vec<u8>,
    /// Database and end of each command.
    command_ends: Vec<(DbIndex, usize)>,
}

impl ReplicationCommands {
    pub fn push(&mut self, db: DbIndex, arguments: &[&[u8]]) {
        write_command(&mut self.encoded, arguments);
        self.command_ends.push((db, self.encoded.len()));
    }

    pub fn is_empty(&self) -> bool {
        self.command_ends.is_empty()
    }

    pub fn clear(&mut self) {
        self.encoded.clear();
        self.command_ends.clear();
    }
}

/// The source of the bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReplicationSource {
    /// The stream is off.
    #[default]
    Off,
    /// Effects of the commands that this server runs.
    Effects,
    /// The stream of the primary of this server.
    Primary,
}

#[derive(Default)]
pub struct ReplicationStream {
    /// True if the source is [`ReplicationSource::Effects`].
    accepts_effects: AtomicBool,
    /// True if the stream is on.
    is_enabled: AtomicBool,
    /// Copy of `BacklogState::end`. Can be read without the mutex.
    end: AtomicU64,
    /// True if `BacklogState::writer` is set.
    is_stored: AtomicBool,
    /// True if `BacklogState::staged_lane` is set.
    has_staged: AtomicBool,
    /// True if a cursor waits until a write is in the log.
    is_cursor_held_back: AtomicBool,
    state: Mutex<BacklogState>,
    pub acks: Acks,
}

#[derive(Default)]
struct BacklogState {
    source: ReplicationSource,
    blocks: VecDeque<Vec<u8>>,
    /// Offset of the first byte that is kept.
    start: u64,
    end: u64,
    backlog_bytes: u64,
    /// Offsets of the last commands in a row that change no data.
    controls: Range<u64>,
    /// The database that the stream has selected. If `None`, the next command starts with SELECT.
    selected_db: Option<DbIndex>,
    /// The database of the last SELECT in the stream.
    database: DbIndex,
    /// Sorted by their offsets.
    marks: VecDeque<StreamMark>,
    /// True if the ring is no part of the backlog, because `repl-backlog-disk-size` is 0.
    ignores_ring: bool,
    cursors: Vec<CursorState>,
    last_cursor_id: u64,
    /// An empty buffer, kept to reuse its memory.
    scratch: Vec<u8>,
    /// Stores the stream. Its commits end at `end` whenever the mutex is free.
    writer: Option<StreamWriter>,
    /// The lane that runs a request of the primary, if the writer has this request already.
    staged_lane: Option<usize>,
}

/// Position of a cursor.
struct CursorState {
    id: u64,
    offset: u64,
    /// True if the next append must wake the client.
    wake_on_append: bool,
    client: Option<Arc<ClientHandle>>,
}

impl BacklogState {
    fn write(&mut self, bytes: &[u8]) {
        self.write_to_memory(bytes);
        self.with_writer(|writer| writer.write(bytes));
    }

    fn write_to_memory(&mut self, mut bytes: &[u8]) {
        self.end += bytes.len() as u64;
        while !bytes.is_empty() {
            match self.blocks.back_mut().filter(|block| block.len() < BLOCK_BYTES) {
                None => self.blocks.push_back(Vec::with_capacity(BLOCK_BYTES)),
                Some(block) => {
                    let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - block.len()));
                    block.extend_from_slice(fitting);
                    bytes = rest;
                }
            }
        }
    }

    fn select(&mut self, db: DbIndex) {
        if self.selected_db != Some(db) {
            (self.selected_db, self.database) = (Some(db), db);
            let mut command = Vec::with_capacity(32);
            write_command(&mut command, &[b"SELECT", DecimalText::new(i64::from(db)).as_bytes()]);
            self.write(&command);
        }
    }

    /// Drops all bytes and continues at an offset. Cursors with another offset become invalid.
    fn restart_at(&mut self, offset: u64) {
        if let Some(writer) = self.writer.take() {
            // Ignore an error: `clear` makes the position invalid before it writes to the files.
            let _ = writer.file().clear();
        }
        self.blocks.clear();
        (self.start, self.end, self.controls) = (offset, offset, offset..offset);
        self.marks = VecDeque::from([self.mark_at_end()]);
        self.cursors.retain(|place| place.offset == offset);
    }

    fn written_offset(&self) -> u64 {
        if self.controls.end == self.end { self.controls.start } else { self.end }
    }

    /// Returns the start of the backlog in memory.
    fn backlog_start(&self) -> u64 {
        self.start.max(self.end.saturating_sub(self.backlog_bytes))
    }

    /// Returns the start of the backlog, including its part on the disk.
    fn first_offset(&self) -> u64 {
        let on_disk = self.writer.as_ref().map(StreamWriter::ring_offsets);
        let on_disk = on_disk.filter(|offsets| !offsets.is_empty() && !self.ignores_ring);
        on_disk.map_or(u64::MAX, |offsets| offsets.start).min(self.backlog_start())
    }

    /// Wakes the clients that wait for new bytes.
    fn wake_cursors(&mut self) {
        for place in &mut self.cursors {
            if let Some(client) = &place.client
                && std::mem::take(&mut place.wake_on_append)
            {
                client.wake();
            }
        }
    }

    /// Frees the blocks that neither the backlog nor a cursor needs. Keeps the bytes that the ring does not have yet.
    fn free_old_blocks(&mut self) {
        if self.start + BLOCK_BYTES as u64 > self.backlog_start() {
            return;
        }
        let in_memory = self.cursors.iter().map(|place| place.offset).filter(|offset| *offset >= self.start);
        let ring_end = self.writer.as_ref().map(|writer| writer.ring_offsets().end);
        let needed = in_memory.chain(ring_end).fold(self.backlog_start(), u64::min);
        while self.blocks.len() > 1 && self.start + BLOCK_BYTES as u64 <= needed {
            self.blocks.pop_front();
            self.start += BLOCK_BYTES as u64;
        }
    }
}

/// Information about the stream for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogInfo {
    pub start: u64,
    pub end: u64,
    /// Memory of the blocks.
    pub bytes: u64,
}

impl ReplicationStream {
    /// Returns true if effects must be appended. The value does not change while the caller holds the global lock.
    #[inline]
    pub fn accepts_effects(&self) -> bool {
        self.accepts_effects.load(Ordering::Relaxed)
    }

    fn set_source(&self, state: &mut BacklogState, source: ReplicationSource) {
        match source {
            ReplicationSource::Effects => self.acks.begin_term(state.end),
            ReplicationSource::Off | ReplicationSource::Primary => self.acks.end_term(),
        }
        state.source = source;
        state.selected_db = None;
        self.update_is_stored(state);
        if source != ReplicationSource::Off && state.blocks.is_empty() {
            // Allocate the first block now. Otherwise the first write would allocate it after its `maxmemory` check,
            // and could exceed the limit.
            state.blocks.push_back(Vec::with_capacity(BLOCK_BYTES));
        }
        self.accepts_effects.store(source == ReplicationSource::Effects, Ordering::Relaxed);
        self.is_enabled.store(source != ReplicationSource::Off, Ordering::Relaxed);
    }

    /// Returns the offset after the last byte.
    pub fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Returns the offset after the last command that changes data. Only [`ReplicationStream::append_control`] appends
    /// other commands.
    pub fn written_offset(&self) -> u64 {
        self.state.lock().written_offset()
    }

    /// Returns the range of offsets for a partial sync, or `None` if the stream is off.
    pub fn backlog_info(&self) -> Option<BacklogInfo> {
        let state = self.state.lock();
        let bytes = (state.blocks.len() * BLOCK_BYTES) as u64;
        (state.source != ReplicationSource::Off).then(|| BacklogInfo {
            start: state.first_offset(),
            end: state.end,
            bytes,
        })
    }

    /// Returns the memory beyond the backlog, which is needed only for slow replicas.
    pub fn bytes_over_backlog(&self) -> u64 {
        // Avoids the lock, because every command calls this function if `maxmemory` is set.
        if !self.is_enabled.load(Ordering::Relaxed) {
            return 0;
        }
        let state = self.state.lock();
        ((state.blocks.len() * BLOCK_BYTES) as u64).saturating_sub(state.backlog_bytes + BLOCK_BYTES as u64)
    }

    pub fn set_backlog_bytes(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.backlog_bytes = bytes;
        state.free_old_blocks();
    }

    /// Turns the stream on if it is off, and returns a cursor at its end. The next effect starts with SELECT. The
    /// caller holds the global lock exclusively.
    pub fn start_with_cursor(self: &Arc<ReplicationStream>, backlog_bytes: u64) -> ReplicationCursor {
        let mut state = self.state.lock();
        state.backlog_bytes = backlog_bytes;
        let end = state.end;
        if state.source == ReplicationSource::Off {
            state.restart_at(end);
            self.set_source(&mut state, ReplicationSource::Effects);
        }
        state.selected_db = None;
        self.add_cursor(&mut state, end, None)
    }

    /// Turns the stream off, drops its bytes and returns true. Returns false instead if a cursor exists or if this
    /// server is a replica. The caller holds the global lock exclusively.
    pub fn turn_off(&self) -> bool {
        let mut state = self.state.lock();
        if !state.cursors.is_empty() || state.source == ReplicationSource::Primary {
            return false;
        }
        let end = state.end;
        state.restart_at(end);
        self.set_source(&mut state, ReplicationSource::Off);
        true
    }

    /// Switches the source to the stream of the primary. If `start` is set, the stream drops its bytes and continues
    /// there. The caller holds the global lock exclusively.
    pub fn begin_relay(&self, start: Option<StreamMark>, backlog_bytes: u64) {
        let mut state = self.state.lock();
        state.backlog_bytes = backlog_bytes;
        if let Some(start) = start.or((state.source == ReplicationSource::Off).then(|| state.mark_at_end())) {
            state.database = start.database;
            state.restart_at(start.offset);
        }
        self.set_source(&mut state, ReplicationSource::Primary);
        self.end.store(state.end, Ordering::Release);
    }

    /// Switches the source back to the effects of this server. The caller holds the global lock exclusively.
    pub fn end_relay(&self) {
        self.unstage();
        self.set_source(&mut self.state.lock(), ReplicationSource::Effects);
    }

    /// Returns a cursor at `offset`. The cursor wakes `client` when new bytes arrive. Returns `None` if the stream is
    /// off, or if the backlog does not contain this offset.
    pub fn cursor(self: &Arc<ReplicationStream>, offset: u64, client: &Arc<ClientHandle>) -> Option<ReplicationCursor> {
        let mut state = self.state.lock();
        let kept = state.source != ReplicationSource::Off && (state.first_offset()..=state.end).contains(&offset);
        kept.then(|| self.add_cursor(&mut state, offset, Some(client.clone())))
    }

    fn add_cursor(
        self: &Arc<ReplicationStream>,
        state: &mut BacklogState,
        offset: u64,
        client: Option<Arc<ClientHandle>>,
    ) -> ReplicationCursor {
        state.last_cursor_id += 1;
        let id = state.last_cursor_id;
        state.cursors.push(CursorState { id, offset, wake_on_append: false, client });
        ReplicationCursor { stream: self.clone(), id }
    }

    // ---- appending ----------------------------------------------------------------------------------------------

    fn append_with(&self, write: impl FnOnce(&mut BacklogState)) {
        let mut state = self.state.lock();
        write(&mut state);
        state.add_mark_if_due();
        state.wake_cursors();
        state.free_old_blocks();
        self.update_is_stored(&state);
        self.end.store(state.end, Ordering::Release);
    }

    /// Appends commands without MULTI/EXEC. If `lane` is set, the caller must call [`ReplicationStream::close_write`].
    pub fn append_commands<'c, C: AsRef<[&'c [u8]]>>(
        &self,
        lane: Option<usize>,
        db: DbIndex,
        commands: impl IntoIterator<Item = C>,
    ) {
        self.append_with(|state| {
            state.select(db);
            let mut scratch = std::mem::take(&mut state.scratch);
            for command in commands {
                write_command(&mut scratch, command.as_ref());
                state.write(&scratch);
                scratch.clear();
            }
            scratch.shrink_to(BLOCK_BYTES);
            state.scratch = scratch;
            state.commit_own(lane);
        });
    }

    /// Like [`ReplicationStream::append_commands`], but wraps the commands in MULTI/EXEC if there are several.
    pub fn append(&self, lane: Option<usize>, commands: &ReplicationCommands) {
        let Some((first_db, _)) = commands.command_ends.first() else { return };
        self.append_with(|state| {
            let is_transaction = commands.command_ends.len() > 1;
            state.select(*first_db);
            if is_transaction {
                state.write(b"*1\r\n$5\r\nMULTI\r\n");
            }
            let mut start = 0;
            for (db, end) in &commands.command_ends {
                state.select(*db);
                state.write(&commands.encoded[start..*end]);
                start = *end;
            }
            if is_transaction {
                state.write(b"*1\r\n$4\r\nEXEC\r\n");
            }
            state.commit_own(lane);
        });
    }

    /// Asks all replicas to send their offsets.
    pub fn request_acks(&self) {
        self.append_control(&[b"REPLCONF", b"GETACK", b"*"]);
    }

    /// Appends a command that changes no data. Does nothing if the stream does not accept effects.
    pub fn append_control(&self, arguments: &[&[u8]]) {
        if !self.accepts_effects() {
            return;
        }
        let mut command = Vec::new();
        write_command(&mut command, arguments);
        self.append_with(|state| {
            // The caller need not hold the global lock, so this server may just have become a replica.
            if state.source == ReplicationSource::Effects {
                let start = state.written_offset();
                state.write(&command);
                state.commit_own(None);
                state.controls = start..state.end;
            }
        });
    }
}

/// A position in the stream. All bytes after it are kept until the cursor is dropped.
pub struct ReplicationCursor {
    stream: Arc<ReplicationStream>,
    id: u64,
}

impl ReplicationCursor {
    /// Calls `work` with the state of the stream and the index of this cursor. Returns `None` if the cursor is invalid,
    /// because the stream has restarted at another offset.
    fn with_state<R>(&self, work: impl FnOnce(&mut BacklogState, usize) -> R) -> Option<R> {
        let mut state = self.stream.state.lock();
        let at = state.cursors.iter().position(|place| place.id == self.id)?;
        Some(work(&mut state, at))
    }

    pub fn offset(&self) -> Option<u64> {
        self.with_state(|state, at| state.cursors[at].offset)
    }

    /// Returns another cursor at the same offset, for a client.
    pub fn clone_for(&self, client: &Arc<ClientHandle>) -> Option<ReplicationCursor> {
        self.with_state(|state, at| self.stream.add_cursor(state, state.cursors[at].offset, Some(client.clone())))
    }

    /// Returns the number of bytes in memory that are not yet read.
    pub fn lag(&self) -> u64 {
        self.with_state(|state, at| state.end - state.cursors[at].offset.max(state.start)).unwrap_or(0)
    }

    /// Appends some of the next bytes to `to`. Returns the number of these bytes. If it is 0, the client is woken when
    /// new bytes arrive. Returns `None` if the cursor is invalid.
    pub fn read(&self, to: &mut Vec<u8>) -> Option<usize> {
        match self.with_state(|state, at| self.read_memory(state, at, to))?? {
            CursorRead::Copied(count) => Some(count),
            CursorRead::OnDisk { ring, offset, limit } => {
                let count = self.stream.read_ring(&ring, offset, limit, to)?;
                self.with_state(|state, at| state.cursors[at].offset += count as u64).map(|()| count)
            }
        }
    }

    /// Returns `None` if the next bytes are neither in memory nor on the disk.
    fn read_memory(&self, state: &mut BacklogState, at: usize, to: &mut Vec<u8>) -> Option<CursorRead> {
        let (offset, mut limit) = (state.cursors[at].offset, state.logged_end());
        if limit <= offset && limit < state.end {
            // Either the write sees the flag when it ends, or the second check sees that the write has ended.
            self.stream.is_cursor_held_back.store(true, Ordering::SeqCst);
            limit = state.logged_end();
        }
        state.cursors[at].wake_on_append = limit <= offset;
        if limit <= offset {
            return Some(CursorRead::Copied(0));
        }
        let Some(into) = offset.checked_sub(state.start).map(|into| into as usize) else {
            return Some(CursorRead::OnDisk { ring: state.writer.as_ref()?.ring().clone(), offset, limit });
        };
        let bytes = &state.blocks[into / BLOCK_BYTES][into % BLOCK_BYTES..];
        let count = bytes.len().min(READ_BYTES_MAX).min((limit - offset) as usize);
        to.extend_from_slice(&bytes[..count]);
        state.cursors[at].offset += count as u64;
        Some(CursorRead::Copied(count))
    }
}

enum CursorRead {
    /// This many bytes were copied from memory.
    Copied(usize),
    /// The bytes at `offset` are in the ring. The cursor may read up to `limit`.
    OnDisk { ring: BlockRing, offset: u64, limit: u64 },
}

impl Drop for ReplicationCursor {
    fn drop(&mut self) {
        let mut state = self.stream.state.lock();
        state.cursors.retain(|place| place.id != self.id);
        state.free_old_blocks();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> Arc<ClientHandle> {
        Arc::new(ClientHandle::placeholder())
    }

    fn append(stream: &ReplicationStream, db: DbIndex, arguments: &[&[u8]]) {
        stream.append_commands(None, db, [arguments]);
    }

    fn read_all(cursor: &ReplicationCursor) -> Vec<u8> {
        let mut bytes = Vec::new();
        while cursor.read(&mut bytes).is_some_and(|count| count > 0) {}
        bytes
    }

    fn words(bytes: &[u8]) -> String {
        let text = String::from_utf8_lossy(bytes);
        let words = text.split("\r\n").filter(|line| !line.is_empty() && !line.starts_with(['*', '$']));
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn databases_are_selected_and_transactions_framed() {
        let stream = Arc::new(ReplicationStream::default());
        let cursor = stream.start_with_cursor(1000);
        append(&stream, 0, &[b"SET", b"a", b"1"]);
        append(&stream, 0, &[b"DEL", b"a"]);
        let mut commands = ReplicationCommands::default();
        commands.push(3, &[b"SET", b"b", b"2"]);
        commands.push(0, &[b"SET", b"c", b""]);
        stream.append(None, &commands);
        commands.clear();
        commands.push(0, &[b"DEL", b"c"]);
        stream.append(None, &commands);
        stream.append_control(&[b"PING"]);
        let bytes = read_all(&cursor);
        assert_eq!(words(&bytes), "SELECT 0 SET a 1 DEL a SELECT 3 MULTI SET b 2 SELECT 0 SET c EXEC DEL c PING");
        assert!(bytes.starts_with(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"));
        assert_eq!((cursor.lag(), stream.end()), (0, bytes.len() as u64));
        assert_eq!(stream.written_offset(), stream.end() - b"*1\r\n$4\r\nPING\r\n".len() as u64);
        drop(stream.start_with_cursor(1000));
        append(&stream, 0, &[b"DEL", b"d"]);
        assert_eq!(words(&read_all(&cursor)), "SELECT 0 DEL d", "a copy begins with no database selected");
    }

    #[test]
    fn what_a_cursor_needs_is_kept_and_no_more_than_the_backlog_beyond() {
        let stream = Arc::new(ReplicationStream::default());
        let backlog_bytes = 3 * BLOCK_BYTES as u64;
        let slow = stream.start_with_cursor(backlog_bytes);
        let value = vec![b'v'; 10_000];
        for _ in 0..100 {
            append(&stream, 0, &[b"SET", b"k", &value]);
        }
        let extent = stream.backlog_info().unwrap();
        assert_eq!((extent.start, extent.end), (stream.end() - backlog_bytes, stream.end()));
        assert_eq!(read_all(&slow.clone_for(&client()).unwrap()).len() as u64, stream.end(), "the slow one keeps it");
        assert_eq!(read_all(&slow).len() as u64, stream.end());
        drop(slow);
        assert!(stream.cursor(0, &client()).is_none());
        assert!(stream.cursor(stream.end() + 1, &client()).is_none());
        let back = stream.cursor(extent.start, &client()).unwrap();
        assert_eq!(read_all(&back).len() as u64, backlog_bytes);
        assert!(stream.backlog_info().unwrap().bytes <= backlog_bytes + 2 * BLOCK_BYTES as u64);
        drop(back);
        let end = stream.end();
        assert!(stream.turn_off());
        assert_eq!((stream.backlog_info(), stream.end()), (None, end), "offsets never go back");
        assert_eq!(stream.start_with_cursor(1).offset(), Some(end));
    }

    #[test]
    fn a_primary_s_bytes_are_relayed_as_they_are() {
        let stream = Arc::new(ReplicationStream::default());
        stream.begin_relay(Some(StreamMark { offset: 500, database: 0 }), 1000);
        assert!(!stream.accepts_effects(), "no effects are appended");
        stream.append_control(&[b"PING"]);
        let cursor = stream.start_with_cursor(1000);
        assert_eq!((cursor.offset(), stream.end()), (Some(500), 500));
        stream.relay(b"*1\r\n$4\r\nPING\r\n", 0);
        assert_eq!(read_all(&cursor), b"*1\r\n$4\r\nPING\r\n");
        let extent = stream.backlog_info().unwrap();
        assert_eq!((extent.start, extent.end), (500, 514));
        stream.begin_relay(None, 1000);
        assert!(stream.cursor(500, &client()).is_some(), "it goes on where it was");
        assert!(!stream.turn_off());
        stream.end_relay();
        append(&stream, 3, &[b"DEL", b"a"]);
        assert_eq!(words(&read_all(&cursor)), "SELECT 3 DEL a");
        let (end, mut bytes) = (stream.end(), Vec::new());
        stream.begin_relay(Some(StreamMark { offset: 7, database: 0 }), 1000);
        assert_eq!((stream.end(), cursor.offset(), cursor.lag(), cursor.read(&mut bytes)), (7, None, 0, None));
        assert!(stream.cursor(end, &client()).is_none() && cursor.clone_for(&client()).is_none());
    }
}
