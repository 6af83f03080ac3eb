//! The queues of the lanes: writes that have their offsets in the stream, but are not in the backlog yet.
//!
//! ```text
//! head                                    tail
//!  | check, start, details, bytes | ...... | a write that is filled, but not published
//! ```
//! One thread at a time uses a lane. It fills a write, and publishes it when the log has it. One thread at a time reads
//! the queues, and releases the writes that the backlog has. Neither thread takes a lock here.
//!
//! A queue is a ring buffer, which is separate from the ring of blocks in `backlog`. A write that begins near the end
//! of the buffer continues in extra space after the buffer. So each write is in one piece.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use memmap2::{MmapMut, MmapRaw};
use xxhash_rust::xxh3::xxh3_64;

use super::OFFSET_MAX;
use crate::storage::Mapping;

const RING_BYTES: usize = 64 << 10;
const WRITE_HEADER_BYTES: usize = 24;
/// Maximum number of stream bytes in one write of a queue.
pub const QUEUED_BYTES_MAX: usize = RING_BYTES / 2 - WRITE_HEADER_BYTES;

// The parts of a queue. The tail and the head have their own cache lines.
const TAIL_AT: usize = 0;
const HEAD_AT: usize = 128;
const RING_AT: usize = 256;
pub(super) const QUEUE_BYTES: usize = RING_AT + RING_BYTES + WRITE_HEADER_BYTES + QUEUED_BYTES_MAX;

const _: () = assert!(QUEUE_BYTES == 98_560 && RING_BYTES.is_power_of_two());

/// The number of bytes that have passed through a queue, modulo 2^32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuePosition(u32);

impl QueuePosition {
    /// Returns the word in the file. Its upper half is the inverted position, which shows damage.
    #[inline]
    fn encode(self) -> u64 {
        u64::from(!self.0) << 32 | u64::from(self.0)
    }

    fn decode(word: u64) -> Option<QueuePosition> {
        Some(QueuePosition(word as u32)).filter(|position| position.encode() == word)
    }

    /// Returns the index of the byte at this position, from the start of its queue.
    #[inline]
    fn place(self) -> usize {
        RING_AT + self.0 as usize % RING_BYTES
    }

    /// Returns the position after a write with `length` bytes of the stream.
    #[inline]
    fn after(self, length: usize) -> QueuePosition {
        QueuePosition(self.0.wrapping_add((WRITE_HEADER_BYTES + length) as u32))
    }

    #[inline]
    fn bytes_since(self, earlier: QueuePosition) -> usize {
        self.0.wrapping_sub(earlier.0) as usize
    }
}

/// The databases of the first and the last command of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Databases {
    pub first: u16,
    pub last: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedWrite<'a> {
    /// The offset of `bytes` in the stream.
    pub start: u64,
    pub databases: Databases,
    pub bytes: &'a [u8],
}

impl<'a> QueuedWrite<'a> {
    pub fn offsets(&self) -> Range<u64> {
        self.start..self.start + self.bytes.len() as u64
    }

    /// Returns the write with this header. Calls `bytes` with the length of the write to get its content.
    #[inline]
    fn decode(header: &[u8], bytes: impl FnOnce(usize) -> Option<&'a [u8]>) -> Option<QueuedWrite<'a>> {
        let words = header.as_chunks().0;
        let (start, details) = (u64::from_le_bytes(words[1]), u64::from_le_bytes(words[2]));
        let databases = Databases { first: (details >> 32) as u16, last: (details >> 48) as u16 };
        Some(QueuedWrite { start, databases, bytes: bytes(details as u32 as usize)? })
    }
}

/// One queue for each lane.
pub struct WriteQueues {
    mapping: Arc<Mapping>,
    at: usize,
    lanes: usize,
    /// True if each write gets a checksum. The next process needs it when it reads the file after a kill.
    has_checksums: bool,
}

impl WriteQueues {
    /// Returns the queues that begin at the byte `at` of a file. All their bytes must have disk space, and no other
    /// code may use them.
    pub(super) fn in_file(mapping: Arc<Mapping>, at: usize, lanes: usize) -> WriteQueues {
        WriteQueues { mapping, at, lanes, has_checksums: true }
    }

    /// Returns queues that belong to no file. Only the pages that a lane has used take memory.
    #[allow(unsafe_code)]
    pub fn in_memory(lanes: usize) -> WriteQueues {
        let memory = MmapRaw::from(MmapMut::map_anon(lanes * QUEUE_BYTES).expect("the queues need address space"));
        // SAFETY: the mapping owns the memory, which is writable and does not move. It needs no populating.
        let mapping = unsafe { Mapping::new(memory.as_mut_ptr(), memory.len(), |_, _, _| Ok(()), Box::new(memory)) };
        WriteQueues { mapping: Arc::new(mapping), at: 0, lanes, has_checksums: false }
    }

    #[allow(unsafe_code)]
    #[inline]
    pub fn lane(&self, lane: usize) -> WriteQueue<'_> {
        assert!(lane < self.lanes);
        let at = self.at + lane * QUEUE_BYTES;
        // SAFETY: the words have disk space or belong to no file. All access to them goes through this function.
        let words = unsafe { self.mapping.words(at, RING_AT / 8) };
        WriteQueue { queues: self, at, tail: &words[TAIL_AT / 8], head: &words[HEAD_AT / 8] }
    }

    /// Empties all queues. No other thread may use them.
    pub(super) fn reset(&self) {
        for queue in (0..self.lanes).map(|lane| self.lane(lane)) {
            [queue.tail, queue.head].iter().for_each(|word| word.store(QueuePosition(0).encode(), Ordering::Release));
        }
    }

    /// Returns a reader for each queue that has published writes. A queue must not have two readers.
    pub fn readers(&self) -> impl Iterator<Item = QueueReader<'_>> {
        let reader = |lane| {
            let queue = self.lane(lane);
            let tail = QueuePosition(queue.tail.load(Ordering::SeqCst) as u32);
            QueueReader { queue, next: QueuePosition(queue.head.load(Ordering::Relaxed) as u32), tail }
        };
        (0..self.lanes).map(reader).filter(|reader| reader.next != reader.tail)
    }
}

/// The queue of one lane. Only the thread that has the lane may call the methods.
#[derive(Clone, Copy)]
pub struct WriteQueue<'a> {
    queues: &'a WriteQueues,
    at: usize,
    tail: &'a AtomicU64,
    head: &'a AtomicU64,
}

impl WriteQueue<'_> {
    #[inline]
    fn tail(self) -> QueuePosition {
        QueuePosition(self.tail.load(Ordering::Relaxed) as u32)
    }

    /// Returns true if a write with `length` bytes of the stream fits into the queue now.
    #[inline]
    pub fn has_room(self, length: usize) -> bool {
        let head = QueuePosition(self.head.load(Ordering::Acquire) as u32);
        length <= QUEUED_BYTES_MAX && self.tail().after(length).bytes_since(head) <= RING_BYTES
    }

    /// Puts a write after the tail, and returns the position after it. `encode` must fill in its `length` bytes. The
    /// queue must have room for them.
    #[allow(unsafe_code)]
    #[inline(always)]
    pub fn fill(
        self,
        start: u64,
        length: usize,
        databases: Databases,
        encode: impl FnOnce(&mut [u8]),
    ) -> QueuePosition {
        assert!(length > 0 && self.has_room(length));
        let tail = self.tail();
        let at = self.at + tail.place();
        // SAFETY: the check above keeps the bytes in this queue, and outside of the writes that a reader can use. Only
        // this thread has the lane.
        let write = unsafe { self.queues.mapping.bytes_mut(at..at + WRITE_HEADER_BYTES + length) };
        let details = u64::from(databases.last) << 48 | u64::from(databases.first) << 32 | length as u64;
        write[8..16].copy_from_slice(&start.to_le_bytes());
        write[16..24].copy_from_slice(&details.to_le_bytes());
        encode(&mut write[WRITE_HEADER_BYTES..]);
        if self.queues.has_checksums {
            let check = xxh3_64(&write[8..]);
            write[..8].copy_from_slice(&check.to_le_bytes());
        }
        tail.after(length)
    }

    /// Shows the filled write to readers. `end` is the result of [`WriteQueue::fill`]. The store has the ordering
    /// `SeqCst`, so the caller can then check if a reader waits for it.
    #[inline]
    pub fn publish(self, end: QueuePosition) {
        self.tail.store(end.encode(), Ordering::SeqCst);
    }
}

/// Reads the writes that a queue had published when the reader was made.
pub struct QueueReader<'a> {
    queue: WriteQueue<'a>,
    next: QueuePosition,
    tail: QueuePosition,
}

impl QueueReader<'_> {
    /// Returns the next write, if it begins at the offset `start`.
    #[allow(unsafe_code)]
    #[inline]
    pub fn next_at(&mut self, start: u64) -> Option<QueuedWrite<'_>> {
        if self.next == self.tail {
            return None;
        }
        let (mapping, at) = (&self.queue.queues.mapping, self.queue.at + self.next.place());
        // SAFETY: the bytes belong to a published write. Its lane does not change them before `release`, which ends the
        // borrow of this reader.
        let read = |from: usize, length: usize| unsafe { mapping.bytes(from..from + length) };
        let write =
            QueuedWrite::decode(read(at, WRITE_HEADER_BYTES), |length| Some(read(at + WRITE_HEADER_BYTES, length)));
        write.filter(|write| write.start == start).inspect(|write| self.next = self.next.after(write.bytes.len()))
    }

    /// Gives the space of the writes that were read back to the lane. If the stream is stored, it must have committed
    /// them.
    pub fn release(self) {
        self.queue.head.store(self.next.encode(), Ordering::Release);
    }
}

/// The content of a queue that an earlier process has left.
#[derive(Debug, Default)]
pub struct StoredQueue<'a> {
    pub published: Vec<QueuedWrite<'a>>,
    /// The unpublished write after the tail, if its checksum is valid. It can also be a write that was released long
    /// ago.
    pub filled: Option<QueuedWrite<'a>>,
}

impl<'a> StoredQueue<'a> {
    /// Returns `None` if a position or a published write is invalid.
    pub(super) fn decode(queue: &'a [u8; QUEUE_BYTES]) -> Option<StoredQueue<'a>> {
        let word = |at: usize| u64::from_le_bytes(queue[at..].as_chunks().0[0]);
        let write_at = |position: QueuePosition| {
            let at = position.place();
            let bytes = |length: usize| {
                let checked = queue[at + 8..].get(..WRITE_HEADER_BYTES - 8 + length.min(QUEUED_BYTES_MAX))?;
                (length <= QUEUED_BYTES_MAX && xxh3_64(checked) == word(at)).then(|| &checked[WRITE_HEADER_BYTES - 8..])
            };
            QueuedWrite::decode(&queue[at..], bytes).filter(|write| write.start <= OFFSET_MAX)
        };
        let (mut next, tail) = (QueuePosition::decode(word(HEAD_AT))?, QueuePosition::decode(word(TAIL_AT))?);
        let mut published = Vec::new();
        while (1..=RING_BYTES).contains(&tail.bytes_since(next)) {
            let write = write_at(next)?;
            next = next.after(write.bytes.len());
            published.push(write);
        }
        (next == tail).then(|| StoredQueue { published, filled: write_at(tail) })
    }
}
