//! The chunks of SCANDUMP and LOADCHUNK. Each chunk comes with a number, its *iterator*.
//!
//! The first chunk is the header, and its iterator is 1. For each other chunk, the iterator is its end offset plus 1.

use crate::stored::locate;
use crate::{Error, Room, Sketch};

/// The slot is locked while a chunk is copied. Redis has chunks of 16 MB, and accepts any size.
const CHUNK_BYTES_MAX: usize = 1 << 20;

pub trait Chunks: Sketch {
    fn header(&self) -> Vec<u8>;

    /// Returns an empty filter with the counts of the header.
    fn from_header(header: &[u8], room: Room<'_>) -> Result<Self, Error>;

    /// Returns the chunk after an iterator, with its own iterator. Returns `None` at the end.
    fn chunk_after(&self, iterator: u64) -> Option<(u64, Vec<u8>)> {
        let Some(offset) = iterator.checked_sub(1) else { return Some((1, self.header())) };
        let (cells, start) = locate(self.cells(), offset.try_into().ok()?)?;
        let count = CHUNK_BYTES_MAX.min(cells.byte_count() - start);
        let mut chunk = Vec::with_capacity(count);
        while chunk.len() < count {
            let page = cells.rest_of_page(start + chunk.len());
            chunk.extend_from_slice(&page[..page.len().min(count - chunk.len())]);
        }
        Some((iterator + count as u64, chunk))
    }

    /// Loads a chunk that is not the header.
    fn load_chunk(&mut self, iterator: u64, chunk: &[u8]) -> Result<(), Error> {
        let offset = iterator.checked_sub(1 + chunk.len() as u64).and_then(|offset| offset.try_into().ok());
        self.load_part(offset.ok_or(Error::Invalid)?, chunk)
    }
}
