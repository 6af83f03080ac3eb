//! A buffer that grows in pieces, for the writes of a transaction. Its owner can move a full piece out of the memory.

use bytes::Bytes;

/// A piece of this length is full.
const FULL_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Pieces {
    closed: Vec<Bytes>,
    open: Vec<u8>,
}

impl Pieces {
    /// Returns the last piece, to append bytes.
    #[inline]
    pub fn open(&mut self) -> &mut Vec<u8> {
        &mut self.open
    }

    /// Appends a piece without a copy.
    pub fn push(&mut self, piece: Bytes) {
        if !self.open.is_empty() {
            self.closed.push(Bytes::copy_from_slice(&self.open));
            self.open.clear();
        }
        self.closed.push(piece);
    }

    pub fn extend(&mut self, other: &Pieces) {
        other.closed.iter().for_each(|piece| self.push(piece.clone()));
        self.open.extend_from_slice(&other.open);
    }

    /// If the last piece is full, replaces it by the result of `store`, which must have the same bytes.
    #[inline]
    pub fn close_if_full(&mut self, store: impl FnOnce(Vec<u8>) -> Bytes) {
        if self.open.len() >= FULL_BYTES {
            self.closed.push(store(std::mem::take(&mut self.open)));
        }
    }

    /// Returns the pieces in order. The bytes of one append are never split.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.closed.iter().map(|piece| &piece[..]).chain([&self.open[..]])
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.closed.is_empty()
    }

    pub fn clear(&mut self) {
        self.closed.clear();
        self.open.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pieces_keep_the_order_of_the_bytes() {
        let (mut pieces, mut copy, mut expected) = (Pieces::default(), Pieces::default(), Vec::new());
        for number in 0..20u8 {
            let bytes = vec![number; usize::from(number) * 40_000];
            expected.extend_from_slice(&bytes);
            match number % 7 {
                0 => pieces.push(bytes.into()),
                _ => pieces.open().extend_from_slice(&bytes),
            }
            pieces.close_if_full(Bytes::from);
            assert!(pieces.open.len() < FULL_BYTES);
        }
        copy.open().push(99);
        copy.extend(&pieces);
        assert!(pieces.iter().flatten().eq(&expected));
        assert!(copy.iter().flatten().eq([99].iter().chain(&expected)));
    }
}
