//! Replies that the socket has not accepted yet, in chunks. Each chunk is freed when it is sent, and unsent bytes are
//! never moved.

use std::collections::VecDeque;

/// Sizes of a chunk. The allocator does not round these sizes up, so the counted memory is the memory in use.
const CHUNK_BYTES_MIN: usize = 16 * 1024;
const CHUNK_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub struct OutputBuffer {
    /// In the order of sending. No chunk is empty.
    chunks: VecDeque<Vec<u8>>,
    /// Number of bytes of the first chunk that are already sent.
    sent_in_first: usize,
    /// Number of unsent bytes.
    len: usize,
    /// Allocated bytes of all chunks.
    capacity: usize,
    /// Since when the client exceeds its soft limit, as a value of `clock::steady_ms`.
    pub over_soft_limit_since_ms: Option<u64>,
}

impl OutputBuffer {
    /// Returns the number of unsent bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of allocated bytes that hold no unsent data.
    pub fn free_bytes(&self) -> usize {
        self.capacity - self.len
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
        let free_bytes = self.chunks.back().map_or(0, |last| last.capacity() - last.len());
        let (fitting, rest) = bytes.split_at(free_bytes.min(bytes.len()));
        if let Some(last) = self.chunks.back_mut() {
            last.extend_from_slice(fitting);
        }
        for bytes in rest.chunks(CHUNK_BYTES_MAX) {
            let size = if bytes.len() <= CHUNK_BYTES_MIN { CHUNK_BYTES_MIN } else { CHUNK_BYTES_MAX };
            let mut chunk = Vec::with_capacity(size);
            chunk.extend_from_slice(bytes);
            self.capacity += chunk.capacity();
            self.chunks.push_back(chunk);
        }
    }

    /// Returns the bytes to send next, or an empty slice if there are none.
    pub fn next_chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |first| &first[self.sent_in_first..])
    }

    /// Removes the first `count` bytes of [`OutputBuffer::next_chunk`] after they were sent.
    pub fn advance(&mut self, count: usize) {
        self.sent_in_first += count;
        self.len -= count;
        if self.chunks.front().is_some_and(|first| first.len() == self.sent_in_first) {
            self.capacity -= self.chunks.pop_front().map_or(0, |first| first.capacity());
            self.sent_in_first = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_sent_in_order() {
        let (mut unsent, mut expected, mut sent) = (OutputBuffer::default(), Vec::new(), Vec::new());
        for round in 0..200_usize {
            let bytes: Vec<u8> = (0..round * 9_777 % 200_000).map(|at| (at + round) as u8).collect();
            unsent.push(&bytes);
            expected.extend_from_slice(&bytes);
            let count = unsent.next_chunk().len().min(round * 6_133 % 150_000);
            sent.extend_from_slice(&unsent.next_chunk()[..count]);
            unsent.advance(count);
            assert_eq!(unsent.len(), expected.len() - sent.len());
            let allocated_bytes: usize = unsent.chunks.iter().map(Vec::capacity).sum();
            assert_eq!(unsent.len() + unsent.free_bytes(), allocated_bytes);
        }
        while !unsent.next_chunk().is_empty() {
            sent.extend_from_slice(unsent.next_chunk());
            unsent.advance(unsent.next_chunk().len());
        }
        assert!(sent == expected);
        assert_eq!((unsent.len(), unsent.free_bytes(), unsent.chunks.len()), (0, 0, 0));
    }
}
