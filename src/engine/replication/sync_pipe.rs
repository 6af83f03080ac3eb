//! A short queue of bytes between the threads that write a full sync and the connection of its only replica.
//!
//! If the queue is full, the writing threads wait. They hold no slot meanwhile, so clients do not wait. The connection
//! never waits: it reads only bytes that are there.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::base::memory::Gauge;

/// The queue is full if it has this many bytes.
const QUEUED_BYTES_MAX: u64 = 2 << 20;

#[derive(Default)]
pub struct SyncPipe {
    queue: Mutex<Queue>,
    has_space: Condvar,
    read_bytes: AtomicU64,
    /// Memory of all pieces. Writers must allocate them in [`Gauge::measure`].
    pub memory: Gauge,
}

#[derive(Default)]
struct Queue {
    pieces: VecDeque<Vec<u8>>,
    /// Bytes of the first piece that are read already.
    first_offset: usize,
    written_bytes: u64,
}

impl SyncPipe {
    /// Returns the number of bytes that the connection has read.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Waits at most `timeout` until the queue is not full. Returns true if it is not full.
    pub fn wait_for_space(&self, timeout: Duration) -> bool {
        let is_full = |queue: &mut Queue| queue.written_bytes - self.read_bytes() >= QUEUED_BYTES_MAX;
        !self.has_space.wait_while_for(&mut self.queue.lock(), is_full, timeout).timed_out()
    }

    /// Appends a piece. Returns the length of all pieces that were ever appended.
    pub fn push(&self, piece: Vec<u8>) -> u64 {
        let mut queue = self.queue.lock();
        queue.written_bytes += piece.len() as u64;
        self.memory.measure(|| queue.pieces.push_back(piece));
        queue.written_bytes
    }

    /// Moves the next `count` bytes to the end of `to`. They must be in the queue.
    pub fn read(&self, to: &mut Vec<u8>, count: usize) {
        let (mut queue, end) = (self.queue.lock(), to.len() + count);
        while to.len() < end {
            let rest = &queue.pieces.front().expect("the bytes are written")[queue.first_offset..];
            let length = rest.len().min(end - to.len());
            to.extend_from_slice(&rest[..length]);
            if length < rest.len() {
                queue.first_offset += length;
            } else {
                queue.first_offset = 0;
                self.memory.measure(|| drop(queue.pieces.pop_front()));
            }
        }
        self.read_bytes.fetch_add(count as u64, Ordering::Relaxed);
        // Wake the writers only when half of the queue is free. Then each of them can add several pieces.
        if queue.written_bytes - self.read_bytes() <= QUEUED_BYTES_MAX / 2 {
            self.has_space.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_pipe_has_space_after_a_read() {
        let (pipe, mut read) = (SyncPipe::default(), Vec::new());
        assert!(pipe.wait_for_space(Duration::ZERO));
        assert_eq!(pipe.push(b"abc".to_vec()), 3);
        pipe.push(vec![b'x'; QUEUED_BYTES_MAX as usize]);
        pipe.read(&mut read, 2);
        assert!(!pipe.wait_for_space(Duration::ZERO));
        pipe.read(&mut read, 3);
        assert_eq!((&read[..], pipe.read_bytes()), (&b"abcxx"[..], 5));
        assert!(pipe.wait_for_space(Duration::ZERO));
    }
}
