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
//! cursors. One mutex guards the blocks. A reader holds it only to copy a limited number of bytes. The writes of this
//! server do not take it: they wait in the queues of their lanes until a reader merges them (`own_writes.rs`).
//!
//! With a log, the stream is also stored on the disk (`stored.rs`). A merge writes each complete block to the file
//! while it holds the mutex. A cursor before `start` reads from this file.

mod encode;
mod marks;
mod own_writes;
mod reservations;
mod stored;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex, MutexGuard};

pub use self::encode::{ReplicationCommands, SeparateCommands};
pub use self::own_writes::{OpenWrite, StreamLane};
use self::reservations::Reservations;
use super::acks::Acks;
use super::local_sender;
use crate::engine::clients::ClientHandle;
use crate::log::replication::{BlockRing, StreamFile, StreamMark, StreamWriter, WriteQueues};
use crate::store::DbIndex;

/// Maximum number of bytes that a cursor reads at once. It is small, because no memory limit includes the copied bytes.
const READ_BYTES_MAX: usize = 16 << 10;
/// Length of each block except the last.
const BLOCK_BYTES: usize = 64 << 10;
/// A large write frees old blocks each time it has added this many bytes.
const STEP_BYTES: usize = 16 * BLOCK_BYTES;
/// The part of the lists of blocks and marks that counts for `maxmemory`. It is enough for a backlog of the default size.
const COUNTED_LIST_BYTES: usize = 2 << 10;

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

pub struct ReplicationStream {
    /// True if the source is [`ReplicationSource::Effects`].
    accepts_effects: AtomicBool,
    reservations: Reservations,
    lanes: usize,
    /// The queues for a stream that is not stored.
    memory_queues: OnceLock<WriteQueues>,
    /// The same value as `BacklogState::bytes_over_backlog`.
    bytes_over_backlog: Arc<AtomicU64>,
    /// True if `BacklogState::writer` is set.
    is_stored: AtomicBool,
    /// True if `BacklogState::staged_lane` is set.
    has_staged: AtomicBool,
    /// True if a cursor or a thread may wait for the next published write.
    has_waiter: AtomicBool,
    state: Mutex<BacklogState>,
    /// Wakes the threads that wait for an earlier write to be published.
    progress: Condvar,
    pub acks: Acks,
}

#[derive(Default)]
struct BacklogState {
    source: ReplicationSource,
    blocks: VecDeque<Vec<u8>>,
    /// Offset of the first byte that is kept.
    start: u64,
    /// Offset after the last byte in the blocks. Later writes are in the queues.
    end: u64,
    /// See [`ReplicationStream::bytes_over_backlog`].
    bytes_over_backlog: Arc<AtomicU64>,
    backlog_bytes: u64,
    /// A cursor keeps at most this many bytes in memory. `None` means no limit.
    lag_bytes_max: Option<u64>,
    /// Offsets of the last commands in a row that change no data.
    controls: Range<u64>,
    /// The commands that change no data, each with its offset. They wait here until all earlier writes are merged.
    queued_controls: VecDeque<(u64, Vec<u8>)>,
    /// Offsets of the large writes that are in the blocks, but not yet in the log. They are sorted.
    unlogged_starts: Vec<u64>,
    /// The database of the last SELECT in the blocks.
    database: DbIndex,
    /// Sorted by their offsets.
    marks: VecDeque<StreamMark>,
    /// True if the ring is no part of the backlog, because `repl-backlog-disk-size` is 0.
    ignores_ring: bool,
    cursors: Vec<CursorState>,
    last_cursor_id: u64,
    /// Stores the stream. Its commits end at `end` whenever the mutex is free.
    writer: Option<StreamWriter>,
    /// The file that holds the queues. It stays here if an error removes `writer`, because running writes still use it.
    queue_file: Option<Arc<StreamFile>>,
    /// The lane that runs a request of the primary, if the writer has this request already.
    staged_lane: Option<usize>,
}

/// Position of a cursor.
struct CursorState {
    id: u64,
    offset: u64,
    /// True if the next append must wake the client.
    wake_on_append: bool,
    /// True after the next bytes were found neither in memory nor on the disk.
    is_lost: bool,
    /// True if each worker can send these bytes, because `LiveLinks` has the cursor.
    is_live: bool,
    client: Option<Arc<ClientHandle>>,
}

/// Returns the memory of a list after it has grown to at least `length` items.
fn list_bytes<T>(list: &VecDeque<T>, length: usize) -> usize {
    size_of::<T>() * if length > list.capacity() { 2 * list.capacity() } else { list.capacity() }
}

/// Frees the unused memory of a list that was much longer.
fn shrink_list<T>(list: &mut VecDeque<T>) {
    let capacity = (2 * list.len()).next_power_of_two().max(16);
    if list.capacity() > 2 * capacity {
        list.shrink_to(capacity);
    }
}

impl BacklogState {
    #[inline]
    fn write_to_memory(&mut self, mut bytes: &[u8]) {
        self.end += bytes.len() as u64;
        while !bytes.is_empty() {
            match self.blocks.back_mut().filter(|block| block.len() < BLOCK_BYTES) {
                None => self.add_block(),
                Some(block) => {
                    let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - block.len()));
                    block.extend_from_slice(fitting);
                    bytes = rest;
                }
            }
        }
    }

    #[cold]
    fn add_block(&mut self) {
        // Count the block before it is allocated. Otherwise another worker could evict keys because of it.
        self.count_memory(self.blocks.len() + 1, self.marks.len());
        self.blocks.push_back(Vec::with_capacity(BLOCK_BYTES));
    }

    /// Drops all bytes and continues at an offset. Cursors with another offset become invalid.
    fn restart_at(&mut self, offset: u64) {
        if let Some(writer) = self.writer.take() {
            // Ignore an error: `clear` makes the position invalid before it writes to the files.
            let _ = writer.file().clear();
        }
        self.blocks.clear();
        self.queue_file = None;
        (self.start, self.end, self.controls) = (offset, offset, offset..offset);
        self.marks = VecDeque::from([self.mark_at_end()]);
        self.cursors.retain(|place| place.offset == offset);
    }

    /// Returns the offset after the last command that changes data, if the stream ends at `end`.
    fn written_offset(&self, end: u64) -> u64 {
        if self.controls.end == end { self.controls.start } else { end }
    }

    /// Returns the offset up to which replicas may get the stream: all earlier writes are in the log.
    fn logged_end(&self) -> u64 {
        self.unlogged_starts.first().copied().unwrap_or(self.end)
    }

    /// Updates `bytes_over_backlog` for these numbers of blocks and marks.
    fn count_memory(&self, blocks: usize, marks: usize) {
        let counted_bytes = self.backlog_bytes.next_multiple_of(BLOCK_BYTES as u64);
        let of_blocks = ((blocks * BLOCK_BYTES) as u64).saturating_sub(counted_bytes);
        let of_lists = list_bytes(&self.blocks, blocks) + list_bytes(&self.marks, marks);
        let bytes = of_blocks + of_lists.saturating_sub(COUNTED_LIST_BYTES) as u64;
        if self.bytes_over_backlog.load(Ordering::Relaxed) != bytes {
            self.bytes_over_backlog.store(bytes, Ordering::SeqCst);
        }
    }

    /// Returns the start of the backlog in memory.
    fn backlog_start(&self) -> u64 {
        self.start.max(self.end.saturating_sub(self.backlog_bytes))
    }

    /// Returns the first offset that the backlog or a cursor keeps in memory.
    fn kept_start(&self) -> u64 {
        let in_memory = self.cursors.iter().map(|place| place.offset).filter(|offset| *offset >= self.start);
        let earliest = self.lag_bytes_max.map_or(0, |bytes| self.end.saturating_sub(bytes));
        in_memory.map(|offset| offset.max(earliest)).fold(self.backlog_start(), u64::min)
    }

    /// Returns the first offset for a partial sync. The memory has the stored bytes that the ring does not have yet.
    fn first_offset(&self) -> u64 {
        let stored = self.writer.as_ref().filter(|_| !self.ignores_ring).map(StreamWriter::first_offset);
        stored.unwrap_or(u64::MAX).min(self.kept_start())
    }

    /// Returns true if the next bytes of a cursor are gone. Logs this once.
    fn is_lost(&mut self, at: usize) -> bool {
        let is_lost = self.cursors[at].offset < self.start && self.cursors[at].offset < self.first_offset();
        if is_lost && !std::mem::replace(&mut self.cursors[at].is_lost, true) {
            tracing::warn!(
                "A replica or a move lags by more changes than the free memory and the stored backlog can hold. Give the \
                 server more memory beside maxmemory, or use the log with a larger repl-backlog-disk-size."
            );
        }
        is_lost
    }

    /// Wakes the clients that wait for new bytes.
    fn wake_cursors(&mut self) {
        for place in &mut self.cursors {
            if let Some(client) = &place.client
                && place.wake_on_append
                // The flag stays set meanwhile, because a long command can delay the sender of this thread.
                && !(place.is_live && local_sender::wake())
            {
                place.wake_on_append = false;
                client.wake();
            }
        }
    }

    /// Returns the number of blocks that nothing but a cursor before `offset` can need. The last block and the bytes
    /// that the ring does not have yet must stay in memory.
    fn blocks_before(&self, offset: u64) -> usize {
        let ring_end = self.writer.as_ref().map_or(u64::MAX, |writer| writer.ring_offsets().end);
        let bytes = offset.min(ring_end).saturating_sub(self.start) as usize;
        (bytes / BLOCK_BYTES).min(self.blocks.len().saturating_sub(1))
    }

    /// Frees the blocks that neither the backlog nor a cursor needs.
    fn free_old_blocks(&mut self) {
        if self.start + BLOCK_BYTES as u64 > self.backlog_start() {
            return;
        }
        self.free_blocks(self.blocks_before(self.kept_start()));
    }

    /// Like [`BacklogState::free_old_blocks`], during a write whose commit follows before the mutex is released. The ring
    /// will then have all bytes but those of its last block, which can begin in the block before the last one.
    fn free_blocks_before_commit(&mut self) {
        let count = (self.kept_start() - self.start) as usize / BLOCK_BYTES;
        self.free_blocks(count.min(self.blocks.len().saturating_sub(2)));
    }

    fn free_blocks(&mut self, count: usize) {
        self.blocks.drain(..count);
        self.start += (count * BLOCK_BYTES) as u64;
        shrink_list(&mut self.blocks);
    }
}

/// Information about the stream for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogInfo {
    pub start: u64,
    pub end: u64,
    /// Memory of the blocks.
    pub bytes: u64,
    /// The part of `bytes` that only cursors keep.
    pub cursor_bytes: u64,
}

impl Default for ReplicationStream {
    /// Returns a stream with one lane.
    fn default() -> ReplicationStream {
        ReplicationStream::new(1)
    }
}

impl ReplicationStream {
    /// Returns a stream that is off. `lanes` is the number of threads that can write at the same time.
    pub fn new(lanes: usize) -> ReplicationStream {
        let state = BacklogState::default();
        ReplicationStream {
            accepts_effects: AtomicBool::new(false),
            reservations: Reservations::default(),
            lanes,
            memory_queues: OnceLock::new(),
            bytes_over_backlog: state.bytes_over_backlog.clone(),
            is_stored: AtomicBool::new(false),
            has_staged: AtomicBool::new(false),
            has_waiter: AtomicBool::new(false),
            state: Mutex::new(state),
            progress: Condvar::new(),
            acks: Acks::new(lanes),
        }
    }

    /// Locks the mutex, and merges the published writes. If the caller holds the global lock exclusively, no write is
    /// left in a queue.
    fn lock_merged(&self) -> MutexGuard<'_, BacklogState> {
        let mut state = self.state.lock();
        self.merge(&mut state);
        state
    }

    /// Updates the values that threads read without the mutex. Call it after each change of the blocks or the writer.
    fn publish(&self, state: &BacklogState) {
        self.reservations.set_backlog_end(state.end);
        // Store these values only if they change: each store removes their cache line from all workers.
        if state.writer.is_none() && self.is_stored() {
            self.is_stored.store(false, Ordering::Relaxed);
        }
        state.count_memory(state.blocks.len(), state.marks.len());
    }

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
        debug_assert!(state.queued_controls.is_empty() && state.unlogged_starts.is_empty(), "no write runs");
        state.source = source;
        if source != ReplicationSource::Off && state.blocks.is_empty() {
            // Allocate the first block now. Otherwise the first write would allocate it after its `maxmemory` check,
            // and could exceed the limit.
            state.add_block();
        }
        match source {
            ReplicationSource::Effects => self.reservations.open(state.end),
            ReplicationSource::Off | ReplicationSource::Primary => self.reservations.close(),
        }
        self.publish(state);
        self.accepts_effects.store(source == ReplicationSource::Effects, Ordering::Relaxed);
    }

    /// Returns the offset after the last byte. It includes the writes that are still running or in a queue.
    #[inline]
    pub fn end(&self) -> u64 {
        self.reservations.end()
    }

    /// Returns the offset after the last command that changes data. Only [`ReplicationStream::append_control`] appends
    /// other commands.
    pub fn written_offset(&self) -> u64 {
        let state = self.state.lock();
        state.written_offset(self.end())
    }

    /// Moves the writes that wait in the queues to the backlog, which may allocate blocks.
    pub fn merge_writes(&self) {
        drop(self.lock_merged());
    }

    /// Returns the range of offsets for a partial sync, or `None` if the stream is off.
    pub fn backlog_info(&self) -> Option<BacklogInfo> {
        let state = self.lock_merged();
        let bytes = (state.blocks.len() * BLOCK_BYTES) as u64;
        (state.source != ReplicationSource::Off).then(|| BacklogInfo {
            start: state.first_offset(),
            end: state.end,
            bytes,
            cursor_bytes: (state.blocks_before(state.backlog_start()) * BLOCK_BYTES) as u64,
        })
    }

    /// Returns the memory that does not count for `maxmemory`: the extra blocks, and the growth of the lists of
    /// blocks and marks. Only the size of the backlog counts, rounded up to whole blocks. So an extra block evicts no keys.
    #[inline]
    pub fn bytes_over_backlog(&self) -> u64 {
        self.bytes_over_backlog.load(Ordering::Relaxed)
    }

    pub fn set_backlog_bytes(&self, bytes: u64) {
        let mut state = self.lock_merged();
        state.backlog_bytes = bytes;
        state.free_old_blocks();
        self.publish(&state);
    }

    /// Limits the memory that cursors keep. A cursor that lags more reads the stored stream. If that lacks its bytes, the
    /// cursor is invalid.
    pub fn limit_lag(&self, bytes: u64) {
        self.state.lock().lag_bytes_max = Some(bytes);
    }

    /// Turns the stream on if it is off, and returns a cursor at its end. The next effect starts with SELECT. The
    /// caller holds the global lock exclusively.
    pub fn start_with_cursor(self: &Arc<ReplicationStream>, backlog_bytes: u64) -> ReplicationCursor {
        let mut state = self.lock_merged();
        state.backlog_bytes = backlog_bytes;
        let end = state.end;
        match state.source {
            ReplicationSource::Off => {
                state.restart_at(end);
                self.set_source(&mut state, ReplicationSource::Effects);
            }
            ReplicationSource::Effects => {
                assert_eq!(end, self.end(), "no write runs");
                self.reservations.open(end);
            }
            ReplicationSource::Primary => {}
        }
        self.add_cursor(&mut state, end, None)
    }

    /// Turns the stream off, drops its bytes and returns true. Returns false instead if a cursor exists or if this
    /// server is a replica. The caller holds the global lock exclusively.
    pub fn turn_off(&self) -> bool {
        let mut state = self.lock_merged();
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
        let mut state = self.lock_merged();
        state.backlog_bytes = backlog_bytes;
        if let Some(start) = start.or((state.source == ReplicationSource::Off).then(|| state.mark_at_end())) {
            state.database = start.database;
            state.restart_at(start.offset);
        }
        self.set_source(&mut state, ReplicationSource::Primary);
    }

    /// Switches the source back to the effects of this server. The caller holds the global lock exclusively.
    pub fn end_relay(&self) {
        self.unstage();
        self.set_source(&mut self.lock_merged(), ReplicationSource::Effects);
    }

    /// Returns a cursor at `offset`. The cursor wakes `client` when new bytes arrive. Returns `None` if the stream is
    /// off, or if the backlog does not contain this offset.
    pub fn cursor(self: &Arc<ReplicationStream>, offset: u64, client: &Arc<ClientHandle>) -> Option<ReplicationCursor> {
        let mut state = self.lock_merged();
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
        state.cursors.push(CursorState { id, offset, wake_on_append: false, is_lost: false, is_live: false, client });
        ReplicationCursor { stream: self.clone(), id }
    }

    /// Tells the readers and the waiting threads that the blocks have new bytes.
    fn end_append(&self, state: &mut BacklogState) {
        state.wake_cursors();
        self.publish(state);
        self.progress.notify_all();
    }
}

/// A position in the stream. The bytes after it are kept until the cursor is dropped, up to
/// [`ReplicationStream::limit_lag`].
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

    /// If `is_live` is true, the worker that appends bytes also sends them. Otherwise it wakes the client of the cursor.
    pub(super) fn set_live(&self, is_live: bool) {
        self.with_state(|state, at| state.cursors[at].is_live = is_live);
    }

    /// Returns another cursor at the same offset, for a client.
    pub fn clone_for(&self, client: &Arc<ClientHandle>) -> Option<ReplicationCursor> {
        self.with_state(|state, at| self.stream.add_cursor(state, state.cursors[at].offset, Some(client.clone())))
    }

    /// Returns the number of bytes in memory that are not yet read, including those in the queues. If these bytes are lost,
    /// the result exceeds each limit. So a full sync that cannot succeed ends early.
    pub fn lag(&self) -> u64 {
        let lag = |state: &mut BacklogState, at: usize| match state.is_lost(at) {
            true => u64::MAX / 2,
            false => self.stream.end() - state.cursors[at].offset.max(state.start),
        };
        self.with_state(lag).unwrap_or(0)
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
        let offset = state.cursors[at].offset;
        if state.logged_end() <= offset {
            // The merge wakes the other cursors.
            state.cursors[at].wake_on_append = false;
            self.stream.merge_and_request_wake(state);
        }
        let limit = state.logged_end();
        state.cursors[at].wake_on_append = limit <= offset;
        if limit <= offset {
            return Some(CursorRead::Copied(0));
        }
        let Some(into) = offset.checked_sub(state.start).map(|into| into as usize) else {
            if state.is_lost(at) {
                return None;
            }
            return Some(CursorRead::OnDisk { ring: state.writer.as_ref()?.ring().clone(), offset, limit });
        };
        let bytes = &state.blocks[into / BLOCK_BYTES][into % BLOCK_BYTES..];
        let count = bytes.len().min(READ_BYTES_MAX).min((limit - offset) as usize);
        to.extend_from_slice(&bytes[..count]);
        state.cursors[at].offset += count as u64;
        if (into + count).is_multiple_of(BLOCK_BYTES) {
            state.free_old_blocks();
            self.stream.publish(state);
        }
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
        self.stream.publish(&state);
    }
}

#[cfg(test)]
mod tests;
