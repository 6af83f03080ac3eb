//! Finds the best suggestions that begin with a prefix. The scores are those of Redis.

use std::collections::BTreeSet;

use super::chunk::Entry;
use super::{Suggestion, Suggestions, is_continuation, key_of, length_of};
use crate::error::QueryError;
use crate::meter::Meter;
use crate::search::Best;

/// The score of a text that equals the prefix.
const EXACT_SCORE: f32 = i32::MAX as f32;
/// The work to find a chunk or to read it, in the unit of [`Meter`].
const CHUNK_WORK: usize = 512;

#[derive(Clone, Copy)]
pub struct Completion<'a> {
    pub prefix: &'a [u8],
    /// FUZZY: one character of the prefix can be wrong, missing or extra.
    pub is_fuzzy: bool,
    /// The number of results. It must not be 0.
    pub count: usize,
}

/// Returns the length in bytes of the first character.
fn first_character(text: &[u8]) -> Option<usize> {
    Some(1 + text.split_first()?.1.iter().take_while(|byte| is_continuation(**byte)).count())
}

impl Suggestions {
    /// Returns the best suggestions first, each with its score for this prefix. Compares the folded texts.
    pub fn complete(
        &self,
        Completion { prefix, is_fuzzy, count }: Completion<'_>,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Vec<Suggestion<'_>>, QueryError> {
        let (meter, typed) = (Meter::new(must_stop), &key_of(prefix)[..]);
        // As in Redis, the length of the prefix is in bytes, but the length of a text is in characters.
        let typed_length = typed.len();
        let by_length = |score: f32, extra: usize| (f64::from(score) / (1.0 + extra as f64).sqrt()) as f32;
        let score_of = |Entry { folded, suggestion }: Entry<'_>| {
            let score = match folded.strip_prefix(typed) {
                Some([]) => EXACT_SCORE,
                Some(_) => suggestion.score,
                None => (f64::from(suggestion.score) * (-2_f64).exp()) as f32,
            };
            by_length(score, length_of(folded).abs_diff(typed_length))
        };
        let mut best = Best::new(count, |one: &Suggestion<'_>, other: &Suggestion<'_>| {
            other.score.total_cmp(&one.score).then(one.text.cmp(other.text))
        });
        for start in if is_fuzzy { self.starts_near(typed, &meter)? } else { vec![typed.to_vec()] } {
            let first = self.last_chunk(|first| first.folded < &start[..]);
            let last = self.last_chunk(|first| first.folded < &start[..] || first.folded.starts_with(&start));
            meter.spend(CHUNK_WORK + 4 * (last - first))?;
            for chunk in self.chunks.iter().take(last + 1).skip(first) {
                // If all texts of a chunk are longer than the prefix, none has the exact score.
                let extra = chunk.shortest_length.checked_sub(typed_length).filter(|extra| *extra > 0);
                let limit = extra.map(|extra| by_length(chunk.highest_score, extra));
                if best.bound().zip(limit).is_some_and(|(bound, limit)| limit < bound.score) {
                    continue;
                }
                meter.spend(CHUNK_WORK)?;
                for (_, entry) in chunk.entries().filter(|(_, entry)| entry.folded.starts_with(&start)) {
                    best.offer(Suggestion { score: score_of(entry), ..entry.suggestion });
                }
            }
        }
        Ok(best.finish())
    }

    /// Returns the starts of the texts that begin with `typed` after at most one edit. None begins with another one.
    fn starts_near(&self, typed: &[u8], meter: &Meter<'_>) -> Result<Vec<Vec<u8>>, QueryError> {
        let (mut starts, mut at) = (BTreeSet::new(), 0);
        while let Some(length) = first_character(&typed[at..]) {
            let (before, after) = (&typed[..at], &typed[at + length..]);
            starts.insert([before, after].concat());
            // Visit each different character that follows `before` in a text. The next lookup begins at `from`.
            let mut from = [before, &[0]].concat();
            while let Some(rest) = self.first_from(&from).and_then(|next| next.strip_prefix(before)) {
                meter.spend(CHUNK_WORK)?;
                let character = &rest[..first_character(rest).expect("the text is longer than its start")];
                starts.extend([after, &typed[at..]].map(|end| [before, character, end].concat()));
                from = [before, character].concat();
                while from.pop_if(|byte| *byte == u8::MAX).is_some() {}
                let Some(last) = from.last_mut() else { break };
                *last += 1;
            }
            at += length;
        }
        starts.insert(typed.to_vec());
        let mut starts = Vec::from_iter(starts);
        starts.dedup_by(|later, earlier| later.starts_with(earlier));
        Ok(starts)
    }

    /// Returns the first folded text that does not sort before `from`.
    fn first_from(&self, from: &[u8]) -> Option<&[u8]> {
        let chunks = self.chunks.iter().skip(self.last_chunk(|first| first.folded < from));
        chunks.flat_map(|chunk| chunk.entries()).map(|(_, entry)| entry.folded).find(|text| *text >= from)
    }
}
