//! An owned sequence of values: the result of the parser, new items, or the content of a chunk.

use std::ops::Range;

use crate::packed::{self, LARGE};
use crate::value::Sequence;
use crate::{Large, Value};

#[derive(Clone, Default)]
pub(crate) struct Values {
    pub bytes: Vec<u8>,
    /// One value for each tag [`LARGE`] in `bytes`, in the same order.
    pub large: Vec<Large>,
}

/// A position between two values of [`Values`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    pub byte: usize,
    pub large: usize,
}

impl Values {
    /// Returns the name and the value of a member.
    pub fn member(name: &[u8], value: Value<'_>) -> Values {
        let mut values = Values::default();
        packed::push_string(&mut values.bytes, name);
        values.push(value);
        values
    }

    pub fn iter(&self) -> Sequence<'_> {
        self.iter_from(Position::default())
    }

    pub fn iter_from(&self, start: Position) -> Sequence<'_> {
        Sequence::new(&self.bytes[start.byte..], &self.large[start.large..], &[])
    }

    #[inline]
    pub fn end(&self) -> Position {
        Position { byte: self.bytes.len(), large: self.large.len() }
    }

    /// Returns the position after `count` more values.
    #[inline]
    pub fn skip(&self, mut at: Position, count: usize) -> Position {
        for _ in 0..count {
            at.large += usize::from(self.bytes[at.byte] == LARGE);
            at.byte += packed::length(&self.bytes[at.byte..]);
        }
        at
    }

    #[inline]
    pub fn push(&mut self, value: Value<'_>) {
        match value {
            Value::Packed(bytes) => self.bytes.extend_from_slice(bytes),
            Value::Large(large) => self.push_large(large.clone()),
        }
    }

    pub fn push_large(&mut self, large: Large) {
        self.bytes.push(LARGE);
        self.large.push(large);
    }

    /// Appends a string as a value. A name must be packed, whatever its length is.
    pub fn push_string(&mut self, string: &[u8]) {
        if packed::HEADER_BYTES + string.len() <= packed::BYTES_MAX {
            packed::push_string(&mut self.bytes, string);
        } else {
            self.push_large(Large::of_string(string));
        }
    }

    pub fn truncate(&mut self, end: Position) {
        self.bytes.truncate(end.byte);
        self.large.truncate(end.large);
    }

    /// Replaces the values in `range`.
    pub fn splice(&mut self, Range { start, end }: Range<Position>, bytes: &[u8], large: &[Large]) {
        resize(&mut self.bytes, start.byte..end.byte, bytes.len());
        self.bytes[start.byte..][..bytes.len()].copy_from_slice(bytes);
        if start.large < end.large || !large.is_empty() {
            self.large.splice(start.large..end.large, large.iter().cloned());
        }
    }

    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.large.shrink_to_fit();
    }

    /// Returns the allocated bytes, including those of the large values.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.large.capacity() * size_of::<Large>() + self.large_bytes()
    }

    pub fn large_bytes(&self) -> usize {
        self.large.iter().map(Large::memory_bytes).sum()
    }
}

/// Gives `range` the length `length`. Keeps little spare capacity, because a document has many such buffers.
#[inline]
pub(crate) fn resize(bytes: &mut Vec<u8>, range: Range<usize>, length: usize) {
    if range.len() == length {
        return;
    }
    let (old_end, new_end) = (bytes.len(), bytes.len() - range.len() + length);
    if new_end > bytes.capacity() {
        bytes.reserve_exact(new_end + new_end / 8 - old_end);
    }
    bytes.resize(new_end.max(old_end), 0);
    bytes.copy_within(range.end..old_end, range.start + length);
    bytes.truncate(new_end);
    if bytes.capacity() > 2 * new_end {
        bytes.shrink_to_fit();
    }
}
