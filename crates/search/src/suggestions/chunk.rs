//! Some suggestions in one buffer, in the order of their keys.
//!
//! ```text
//! entry  the score, in 4 bytes; the text; its folded form, which is empty if it equals the text; the payload
//! ```
//! Each of the three strings begins with its length, as a varint.

use std::ops::Range;

use super::{Suggestion, length_of};
use crate::segment::{take_varint, write_varint};

/// A larger chunk is split, unless it has only one entry.
const BYTES_MAX: usize = 2048;

/// The folded text, and the text itself.
pub type Key<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub folded: &'a [u8],
    pub suggestion: Suggestion<'a>,
}

impl<'a> Entry<'a> {
    pub fn key(&self) -> Key<'a> {
        (self.folded, self.suggestion.text)
    }

    fn encode(self) -> Vec<u8> {
        let Suggestion { text, score, payload } = self.suggestion;
        let mut bytes = score.to_le_bytes().to_vec();
        for string in [text, if self.folded == text { b"" } else { self.folded }, payload] {
            write_varint(&mut bytes, string.len().try_into().expect("an argument is shorter than 4 GB"));
            bytes.extend_from_slice(string);
        }
        bytes
    }
}

#[derive(Clone, Default)]
pub struct Chunk {
    bytes: Vec<u8>,
    /// The highest score or 0, and the number of characters in the shortest text. A search skips chunks by them.
    pub highest_score: f32,
    pub shortest_length: usize,
}

impl Chunk {
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub fn memory_bytes(&self) -> usize {
        2 * size_of::<usize>() + size_of::<Chunk>() + self.bytes.len()
    }

    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Iterates over the entries with their places in the buffer.
    #[inline]
    pub fn entries(&self) -> impl Iterator<Item = (Range<usize>, Entry<'_>)> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let start = self.bytes.len() - rest.len();
            let score = f32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
            let mut take_string = || {
                let length = take_varint(&mut rest) as usize;
                rest.split_off(..length)
            };
            let (text, folded, payload) = (take_string()?, take_string()?, take_string()?);
            let folded = if folded.is_empty() { text } else { folded };
            let entry = Entry { folded, suggestion: Suggestion { text, score, payload } };
            Some((start..self.bytes.len() - rest.len(), entry))
        })
    }

    pub fn first(&self) -> Entry<'_> {
        self.entries().next().expect("no chunk is empty").1
    }

    /// Sets or removes the entry of a key. Returns true if there was one.
    pub fn replace(&mut self, key: Key<'_>, new: Option<Entry<'_>>) -> bool {
        let old = match self.entries().find(|(_, entry)| entry.key() >= key) {
            Some((place, entry)) if entry.key() == key => place,
            Some((place, _)) => place.start..place.start,
            None => self.bytes.len()..self.bytes.len(),
        };
        let encoded = new.map(Entry::encode).unwrap_or_default();
        *self = Chunk::new([&self.bytes[..old.start], &encoded, &self.bytes[old.end..]].concat());
        !old.is_empty()
    }

    /// If the chunk is too large, moves its second half into a new chunk and returns that chunk.
    pub fn split_if_large(&mut self) -> Option<Chunk> {
        let later_starts = self.entries().skip(1).map(|(place, _)| place.start);
        let distance = |start: &usize| start.abs_diff(self.bytes.len() / 2);
        let middle = (self.bytes.len() > BYTES_MAX).then(|| later_starts.min_by_key(distance))??;
        let rest = Chunk::new(self.bytes[middle..].to_vec());
        *self = Chunk::new(self.bytes[..middle].to_vec());
        Some(rest)
    }

    fn new(bytes: Vec<u8>) -> Chunk {
        let chunk = Chunk { bytes, ..Chunk::default() };
        let (highest_score, shortest_length) =
            chunk.entries().fold((0.0, usize::MAX), |(score, length), (_, entry)| {
                (entry.suggestion.score.max(score), length_of(entry.folded).min(length))
            });
        Chunk { highest_score, shortest_length, ..chunk }
    }
}
