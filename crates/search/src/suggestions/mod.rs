//! The value of FT.SUGADD: texts with scores, for completing what a user has typed.
//!
//! The texts are sorted by their folded form, and divided into chunks. A clone shares the chunks, and a change copies
//! only one of them.

mod chunk;
mod complete;

use std::sync::Arc;

use self::chunk::{Chunk, Entry};
pub use self::complete::Completion;
use crate::text::{folded, lower_letters};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Suggestion<'a> {
    pub text: &'a [u8],
    /// Never NaN.
    pub score: f32,
    /// Empty if there is none.
    pub payload: &'a [u8],
}

#[derive(Clone, Default)]
pub struct Suggestions {
    /// No chunk is empty.
    chunks: Vec<Arc<Chunk>>,
    len: usize,
    chunk_bytes: usize,
}

/// Returns the number of characters of UTF-8 text.
fn length_of(text: &[u8]) -> usize {
    text.iter().filter(|byte| !is_continuation(**byte)).count()
}

/// Returns the folded text. A text of invisible characters stays as it is, because a chunk has no empty keys.
fn key_of(text: &[u8]) -> Vec<u8> {
    Some(folded(text)).filter(|key| !key.is_empty()).unwrap_or_else(|| text.to_vec())
}

fn is_continuation(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}

impl Suggestions {
    /// Redis ignores longer texts.
    pub const CHARACTERS_MAX: usize = 255;

    /// Returns true if a text has at most [`Suggestions::CHARACTERS_MAX`] characters.
    pub fn is_short(text: &[u8]) -> bool {
        text.len() <= 4 * Suggestions::CHARACTERS_MAX && length_of(text) <= Suggestions::CHARACTERS_MAX
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn memory_bytes(&self) -> usize {
        self.chunk_bytes + self.chunks.capacity() * size_of::<Arc<Chunk>>()
    }

    pub fn iter(&self) -> impl Iterator<Item = Suggestion<'_>> {
        (0..).map_while(|index| self.part(index)).flatten()
    }

    /// Visits the suggestions in the order of their letters in lower case. So a digest does not depend on the folding.
    pub fn for_each_by_letters(&self, visit: impl FnMut(Suggestion<'_>)) {
        if self.iter().all(|suggestion| suggestion.text.is_ascii()) {
            return self.iter().for_each(visit);
        }
        let mut all: Vec<_> = self.iter().collect();
        all.sort_by_cached_key(|suggestion| (lower_letters(suggestion.text), suggestion.text));
        all.into_iter().for_each(visit);
    }

    /// Iterates over a few kilobytes of suggestions. Returns `None` after the last part.
    pub fn part(&self, index: usize) -> Option<impl Iterator<Item = Suggestion<'_>>> {
        Some(self.chunks.get(index)?.entries().map(|(_, entry)| entry.suggestion))
    }

    /// Returns the index of the last chunk that begins with an entry for which `is_before` is true, or 0.
    fn last_chunk(&self, is_before: impl Fn(&Entry<'_>) -> bool) -> usize {
        self.chunks.partition_point(|chunk| is_before(&chunk.first())).saturating_sub(1)
    }

    /// Compares the bytes, so two texts with the same folded form are different suggestions.
    pub fn get(&self, text: &[u8]) -> Option<Suggestion<'_>> {
        let key = (&key_of(text)[..], text);
        self.part(self.last_chunk(|first| first.key() <= key))?.find(|suggestion| suggestion.text == text)
    }

    /// Adds a suggestion, or replaces the one with the same text.
    pub fn insert(&mut self, suggestion: Suggestion<'_>) {
        assert!(!suggestion.score.is_nan(), "scores have an order");
        self.replace(suggestion.text, Some(suggestion));
    }

    /// Returns false if the text is missing.
    pub fn remove(&mut self, text: &[u8]) -> bool {
        self.get(text).is_some() && self.replace(text, None)
    }

    /// Returns true if the text was present.
    fn replace(&mut self, text: &[u8], new: Option<Suggestion<'_>>) -> bool {
        let folded = &key_of(text)[..];
        let index = self.last_chunk(|first| first.key() <= (folded, text));
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        } else {
            self.chunk_bytes -= self.chunks[index].memory_bytes();
        }
        let chunk = Arc::make_mut(&mut self.chunks[index]);
        let has_existed = chunk.replace((folded, text), new.map(|suggestion| Entry { folded, suggestion }));
        self.len = self.len + usize::from(new.is_some()) - usize::from(has_existed);
        if chunk.is_empty() {
            self.chunks.remove(index);
            return has_existed;
        }
        let rest = chunk.split_if_large();
        self.chunk_bytes += chunk.memory_bytes();
        if let Some(rest) = rest {
            self.chunk_bytes += rest.memory_bytes();
            self.chunks.insert(index + 1, Arc::new(rest));
        }
        has_existed
    }

    /// Visits the buffers of some parts that no clone shares, so that the caller can move them. Returns false if the
    /// last part is among them.
    pub fn visit_buffers(&mut self, parts: std::ops::Range<usize>, visit: impl FnMut(&mut Vec<u8>)) -> bool {
        let chunks = self.chunks.iter_mut().skip(parts.start).take(parts.len());
        chunks.filter_map(Arc::get_mut).map(Chunk::buffer).for_each(visit);
        parts.end < self.chunks.len()
    }
}
