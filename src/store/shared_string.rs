//! A large string that an entry shares with a connection, so that SET and GET need not copy it.
//!
//! The bytes never change while they are shared. An entry that must change its string first gets a buffer of its own.

use std::ops::{Deref, Range};
use std::sync::Arc;

use crate::base::memory::size_class;

/// Length of the shortest argument that a key shares with the input buffer. Copying a shorter string is cheaper.
pub const SHARED_BYTES_MIN: usize = 32 << 10;
/// An entry keeps an input buffer only if the buffer needs at most 1/32 more memory than a copy.
const WASTE_DIVISOR: usize = 32;

#[derive(Clone)]
pub struct SharedString {
    pub(super) buffer: Arc<Vec<u8>>,
    pub(super) range: Range<usize>,
}

impl SharedString {
    /// Shares `part` if it lies in `buffer`, is large, and fills almost the whole buffer.
    pub fn within(buffer: &Arc<Vec<u8>>, part: &[u8]) -> Option<SharedString> {
        let start = part.as_ptr().addr().checked_sub(buffer.as_ptr().addr())?;
        let range = start..start + part.len();
        let fills_buffer = size_class(buffer.capacity()) <= size_class(part.len()) + part.len() / WASTE_DIVISOR;
        (range.end <= buffer.len() && part.len() >= SHARED_BYTES_MIN && fills_buffer)
            .then(|| SharedString { buffer: buffer.clone(), range })
    }

    /// Keeps only a part of the bytes.
    pub fn narrow(&mut self, part: Range<usize>) {
        assert!(part.start <= part.end && part.end <= self.range.len(), "the part must be within the string");
        self.range = self.range.start + part.start..self.range.start + part.end;
    }

    /// Returns the bytes. Reuses the buffer if nothing else can read it.
    pub(super) fn into_vec(self) -> Vec<u8> {
        match Arc::try_unwrap(self.buffer) {
            Ok(mut buffer) => {
                buffer.truncate(self.range.end);
                buffer.drain(..self.range.start);
                buffer
            }
            Err(buffer) => buffer[self.range].to_vec(),
        }
    }
}

impl From<Vec<u8>> for SharedString {
    fn from(bytes: Vec<u8>) -> SharedString {
        SharedString { range: 0..bytes.len(), buffer: Arc::new(bytes) }
    }
}

impl Deref for SharedString {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }
}

impl AsRef<[u8]> for SharedString {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_part_that_fills_its_buffer_is_shared() {
        let (buffer, other) = (Arc::new(vec![7; 100_100]), vec![7; 100_000]);
        assert_eq!(SharedString::within(&buffer, &buffer[50..100_050]).unwrap().range, 50..100_050);
        assert!(SharedString::within(&buffer, &buffer[..90_000]).is_none());
        assert!(SharedString::within(&buffer, &other).is_none());
        let small = Arc::new(vec![7; 100]);
        assert!(SharedString::within(&small, &small).is_none());
    }
}
