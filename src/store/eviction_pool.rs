//! A pool of the best keys to evict. Each random sample has only a few keys, so the pool keeps the best keys across
//! samples. The result is nearly as good as a search of the whole data set.

use super::entry_table::WordIndex;
use super::slot::DbIndex;
use crate::base::key_slot::SlotId;

const CANDIDATES_MAX: usize = 48;

/// The place of a key, and its eviction score. Keys with a larger score are evicted first. The pool copies no keys, so
/// the evictor must check the entry that it finds in this place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionCandidate {
    pub score: u64,
    pub slot: SlotId,
    pub db: DbIndex,
    pub word: WordIndex,
}

pub struct EvictionPool {
    /// After [`EvictionPool::sort`], the best candidate is last.
    candidates: Vec<EvictionCandidate>,
}

impl Default for EvictionPool {
    /// Allocates all memory now, because eviction runs when memory is full.
    fn default() -> EvictionPool {
        EvictionPool { candidates: Vec::with_capacity(4 * CANDIDATES_MAX) }
    }
}

impl EvictionPool {
    #[inline]
    pub fn add(&mut self, candidate: EvictionCandidate) {
        if self.candidates.len() == self.candidates.capacity() {
            self.sort();
        }
        self.candidates.push(candidate);
    }

    /// Keeps only the best candidates. Must be called between `add` and `pop_best`.
    pub fn sort(&mut self) {
        self.candidates.sort_unstable_by_key(|candidate| candidate.score);
        self.candidates.dedup();
        self.candidates.drain(..self.candidates.len().saturating_sub(CANDIDATES_MAX));
    }

    pub fn pop_best(&mut self) -> Option<EvictionCandidate> {
        self.candidates.pop()
    }

    pub fn is_empty(&self) -> bool {
        self.candidates.is_empty()
    }

    /// Removes all candidates. Needed after a change of the eviction policy, because scores of different policies
    /// cannot be compared.
    pub fn clear(&mut self) {
        self.candidates.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_candidates_leave_first_and_once() {
        let mut pool = EvictionPool::default();
        for score in (0..2000).map(|number| number * 7 % 1000) {
            pool.add(EvictionCandidate { score, slot: SlotId::of_key(b""), db: 0, word: WordIndex::default() });
        }
        pool.sort();
        let scores = std::iter::from_fn(|| pool.pop_best()).map(|candidate| candidate.score);
        assert!(scores.eq((0..1000).rev().take(CANDIDATES_MAX)));
    }
}
