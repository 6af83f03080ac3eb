//! Appends the writes of this server to the stream. A write of normal size takes no lock that other writes take.
//!
//! ```text
//! worker:  reserve offsets --> encode into the queue of the lane --> append to the log --> publish
//! reader:  lock the mutex --> merge the published writes into the backlog, up to the first gap
//! ```
//! A gap is a write that has its offsets, but is not published yet. So replicas get only writes that the log has. A
//! worker merges only if its queue is full. If the stream is stored, the queues are in the file `replication`.
//!
//! A write that is too large for a queue waits until the backlog ends at its offset, and goes there directly. Cursors
//! stop before it until the log has it. A write waits only for writes with lower offsets, so there is no deadlock.

use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use smallvec::SmallVec;

use super::encode::{Encode, Output, SELECT_BYTES_MAX};
use super::reservations::Reservation;
use super::{BLOCK_BYTES, BacklogState, ReplicationSource, ReplicationStream, STEP_BYTES};
use crate::log::replication::{
    LaneEntry, QUEUED_BYTES_MAX, QueuePosition, StreamFile, StreamWrite, WriteOrigin, WriteQueue, WriteQueues,
};

/// A merge commits the stored stream after this number of bytes. So each block gets a mark, and one commit never fills
/// the ring on the disk, even if this ring is small.
const COMMIT_BYTES: u64 = BLOCK_BYTES as u64 / 2;

/// The lane of the calling thread. One thread at a time uses a lane, for one write at a time.
#[derive(Clone, Copy)]
pub struct StreamLane<'a> {
    pub index: usize,
    /// `None` if the stream is not stored.
    pub file: Option<&'a StreamFile>,
}

impl<'a> StreamLane<'a> {
    #[inline(always)]
    pub fn entry(self) -> Option<LaneEntry<'a>> {
        self.file.map(|file| file.lane(self.index))
    }
}

/// A write that has its offsets in the stream. Drop this value when the log has the write. Only then can replicas get
/// the write.
#[must_use]
pub struct OpenWrite<'a> {
    stream: &'a ReplicationStream,
    entry: Option<LaneEntry<'a>>,
    place: Place<'a>,
    /// The offset after the write.
    pub end: u64,
}

#[derive(Clone, Copy)]
enum Place<'a> {
    /// The write ends at this position of the queue.
    Queue(WriteQueue<'a>, QueuePosition),
    /// The write begins at this offset of the backlog.
    Backlog(u64),
}

impl Drop for OpenWrite<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        // Publish first, and then close the entry. After a kill, `replication::resume` depends on this order.
        match self.place {
            Place::Queue(queue, end) => {
                queue.publish(end);
                self.entry.inspect(|entry| entry.close());
                if self.stream.has_waiter.load(Ordering::SeqCst) {
                    self.stream.wake_waiters();
                }
            }
            Place::Backlog(start) => {
                self.entry.inspect(|entry| entry.close());
                self.stream.end_large_write(start);
            }
        }
    }
}

/// Appends a write in steps, so that it needs no more memory than the backlog and the cursors may keep.
struct LargeWrite<'a> {
    state: &'a mut BacklogState,
    /// The stored stream has the bytes before this offset.
    stored_end: u64,
}

impl Output for LargeWrite<'_> {
    fn put(&mut self, bytes: &[u8]) {
        for step in bytes.chunks(STEP_BYTES) {
            self.state.write_to_memory(step);
            if self.state.end - self.stored_end >= STEP_BYTES as u64 {
                self.state.write_own(self.stored_end);
                self.stored_end = self.state.end;
                self.state.free_blocks_before_commit();
            }
        }
    }
}

#[inline(always)]
fn encode_reserved(write: &impl Encode, reservation: Reservation, to: &mut impl Output) {
    if let Some(db) = reservation.select {
        to.put_select(db);
    }
    write.encode(to);
}

impl ReplicationStream {
    /// Appends a write. The stream must accept effects. The caller holds the global lock, and the locks of the changed
    /// slots until it drops the result.
    #[inline]
    pub fn append<'a>(&'a self, lane: StreamLane<'a>, write: &impl Encode) -> OpenWrite<'a> {
        let (length, databases) = (write.length(), write.databases());
        if length + SELECT_BYTES_MAX > QUEUED_BYTES_MAX {
            return self.append_large(lane, write, length);
        }
        let queues = match lane.file {
            Some(file) => file.queues(),
            None => self.memory_queues.get_or_init(|| WriteQueues::in_memory(self.lanes)),
        };
        let (queue, entry) = (queues.lane(lane.index), lane.entry());
        if !queue.has_room(length + SELECT_BYTES_MAX) {
            self.make_room(queue, length + SELECT_BYTES_MAX);
        }
        let reservation = self.reservations.reserve(length, databases);
        let filled = queue.fill(reservation.start, reservation.length, databases, |mut bytes| {
            encode_reserved(write, reservation, &mut bytes);
        });
        if let Some(entry) = entry {
            let offsets = reservation.start..reservation.end();
            entry.open(&StreamWrite { offsets, database: databases.last, origin: WriteOrigin::Queued });
        }
        OpenWrite { stream: self, entry, place: Place::Queue(queue, filled), end: reservation.end() }
    }

    #[cold]
    fn make_room(&self, queue: WriteQueue<'_>, length: usize) {
        self.merge_until(&mut self.state.lock(), |_| queue.has_room(length));
    }

    #[cold]
    #[inline(never)]
    fn append_large<'a>(&'a self, lane: StreamLane<'a>, write: &impl Encode, length: usize) -> OpenWrite<'a> {
        let mut state = self.state.lock();
        let reservation = self.reservations.reserve(length, write.databases());
        self.merge_until(&mut state, |state| state.end == reservation.start);
        let mut output = LargeWrite { state: &mut state, stored_end: reservation.start };
        encode_reserved(write, reservation, &mut output);
        let stored_end = output.stored_end;
        state.database = write.databases().last;
        state.unlogged_starts.push(reservation.start);
        state.commit_own(stored_end, lane.file.map(|_| lane.index));
        self.end_append(&mut state);
        OpenWrite { stream: self, entry: lane.entry(), place: Place::Backlog(reservation.start), end: state.end }
    }

    #[cold]
    fn end_large_write(&self, start: u64) {
        let mut state = self.state.lock();
        state.unlogged_starts.retain(|other| *other != start);
        state.wake_cursors();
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
        let mut command = Vec::with_capacity(64);
        command.put_command(arguments);
        let mut state = self.state.lock();
        // The caller need not hold the global lock, so this server may just have become a replica.
        if state.source == ReplicationSource::Effects {
            let reservation = self.reservations.reserve_control(command.len());
            state.controls = state.written_offset(reservation.start)..reservation.end();
            state.queued_controls.push_back((reservation.start, command));
            self.merge(&mut state);
        }
    }

    // ---- merging ------------------------------------------------------------------------------------------------

    /// Moves the published writes to the backlog, up to the first gap.
    #[inline]
    pub(super) fn merge(&self, state: &mut BacklogState) {
        if state.source == ReplicationSource::Effects && state.end != self.reservations.end() {
            self.merge_queues(state);
        }
    }

    /// Merges, and sets `has_waiter`. So the next published write wakes the cursors and the waiting threads.
    pub(super) fn merge_and_request_wake(&self, state: &mut BacklogState) {
        // Either the write sees the flag after it is published, or the merge sees the write.
        self.has_waiter.store(true, Ordering::SeqCst);
        self.merge(state);
    }

    /// Merges until `is_done` returns true. Releases the mutex while it waits at a gap.
    fn merge_until(&self, state: &mut MutexGuard<'_, BacklogState>, is_done: impl Fn(&BacklogState) -> bool) {
        self.merge(state);
        while !is_done(state) {
            self.merge_and_request_wake(state);
            if !is_done(state) {
                self.progress.wait(state);
            }
        }
    }

    #[cold]
    fn wake_waiters(&self) {
        if self.has_waiter.swap(false, Ordering::SeqCst) {
            self.state.lock().wake_cursors();
            self.progress.notify_all();
        }
    }

    fn merge_queues(&self, state: &mut BacklogState) {
        let file = state.queue_file.clone();
        let queues = file.as_deref().map(StreamFile::queues).into_iter().chain(self.memory_queues.get());
        let mut readers: SmallVec<[_; 8]> = queues.flat_map(WriteQueues::readers).collect();
        let (start, mut committed) = (state.end, state.end);
        loop {
            let round_start = state.end;
            for reader in &mut readers {
                while let Some(write) = reader.next_at(state.end) {
                    state.write_to_memory(write.bytes);
                    state.database = write.databases.last;
                    if state.end - committed >= COMMIT_BYTES {
                        state.commit_own(committed, None);
                        committed = state.end;
                    }
                }
            }
            let end = state.end;
            if let Some((_, command)) = state.queued_controls.pop_front_if(|(offset, _)| *offset == end) {
                state.write_to_memory(&command);
            }
            if state.end == round_start {
                break;
            }
        }
        if state.end > start {
            state.commit_own(committed, None);
            readers.into_iter().for_each(|reader| reader.release());
            self.end_append(state);
        }
    }
}
