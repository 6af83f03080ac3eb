//! A pool of the best keys to evict, as in Redis. Each random sample has only a few keys, so the pool keeps the best
//! keys across samples. The result is nearly as good as a search of the whole data set.

use super::slot::DbIndex;
use crate::base::key_slot::SlotId;

const CANDIDATES_MAX: usize = 16;

/// A key and its eviction score. Keys with a larger score are evicted first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionCandidate {
    pub score: u64,
    pub slot: SlotId,
    pub db: DbIndex,
    pub hash: u64,
    pub key: Vec<u8>,
}

#[derive(Default)]
pub struct EvictionPool {
    /// Candidates sorted by score, the best one last.
    candidates: Vec<EvictionCandidate>,
}

impl EvictionPool {
    /// Returns true if the pool would keep a key with this score.
    pub fn accepts(&self, score: u64) -> bool {
        self.candidates.len() < CANDIDATES_MAX || score > self.candidates[0].score
    }

    /// Adds a candidate. A full pool drops the worst candidate, which can be the new one. If the key is in the pool
    /// already, its score is replaced.
    pub fn add(&mut self, candidate: EvictionCandidate) {
        let same = |known: &EvictionCandidate| {
            known.hash == candidate.hash && known.db == candidate.db && known.key == candidate.key
        };
        if let Some(at) = self.candidates.iter().position(same) {
            self.candidates.remove(at);
        }
        if !self.accepts(candidate.score) {
            return;
        }
        if self.candidates.len() == CANDIDATES_MAX {
            self.candidates.remove(0);
        }
        let at = self.candidates.partition_point(|known| known.score < candidate.score);
        self.candidates.insert(at, candidate);
    }

    /// Removes and returns the best candidate.
    pub fn pop_best(&mut self) -> Option<EvictionCandidate> {
        self.candidates.pop()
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

    fn candidate(key: u32, score: u64) -> EvictionCandidate {
        let key = key.to_string().into_bytes();
        EvictionCandidate { score, slot: SlotId::of_key(&key), db: 0, hash: u64::from(key[0]), key }
    }

    #[test]
    fn best_candidates_are_kept() {
        let mut pool = EvictionPool::default();
        for number in 0..100 {
            pool.add(candidate(number, u64::from(number * 37 % 100)));
        }
        pool.add(candidate(0, 99));
        pool.add(candidate(0, 98));
        assert!(!pool.accepts(83) && pool.accepts(90));
        let scores: Vec<u64> = std::iter::from_fn(|| pool.pop_best()).map(|best| best.score).collect();
        assert_eq!(scores, [99, 98, 98, 97, 96, 95, 94, 93, 92, 91, 90, 89, 88, 87, 86, 85]);
        assert!(pool.accepts(0));
    }
}
