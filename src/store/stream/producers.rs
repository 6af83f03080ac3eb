//! Idempotent producers: a stream remembers the newest entries of each producer by their *tokens*. If a producer repeats
//! a token, XADD adds no second entry.
//!
//! A record expires some time after the time in its entry id. No command shows an expired record. So each copy of the
//! stream can remove such records by its own clock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::StreamId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerLimits {
    pub duration_s: u64,
    /// Maximum number of records of one producer.
    pub records_max: u64,
}

impl ProducerLimits {
    pub const DEFAULT: ProducerLimits = ProducerLimits { duration_s: 100, records_max: 100 };
    pub const MAX: ProducerLimits = ProducerLimits { duration_s: 86_400, records_max: 10_000 };

    fn has_expired(self, id: StreamId, now_ms: u64) -> bool {
        id.ms.saturating_add(self.duration_s * 1000) <= now_ms
    }
}

#[derive(Clone, Debug)]
pub struct Producers {
    limits: ProducerLimits,
    /// Number of records that were ever added.
    pub added: u64,
    /// Number of repeated tokens.
    pub duplicates: u64,
    /// A snapshot shares each producer until it changes.
    by_name: BTreeMap<Box<[u8]>, Arc<Producer>>,
    bytes: usize,
    /// Unix time at which the expired records of all producers are removed next.
    sweep_ms: u64,
}

/// The records of one producer. The oldest is first.
#[derive(Clone, Debug, Default)]
pub struct Producer {
    records: VecDeque<(Box<[u8]>, StreamId)>,
    /// The hash of each token. A search in them needs only a few cache lines.
    hashes: VecDeque<u32>,
    token_bytes: usize,
}

impl Producer {
    pub fn records(&self) -> impl ExactSizeIterator<Item = (&[u8], StreamId)> {
        self.records.iter().map(|(token, id)| (&token[..], *id))
    }

    fn memory_bytes(&self, name: &[u8]) -> usize {
        let record_bytes = size_of::<(Box<[u8]>, StreamId)>() + size_of::<u32>();
        2 * size_of::<Producer>() + name.len() + self.token_bytes + self.records.capacity() * record_bytes
    }

    fn position(&self, token: &[u8]) -> Option<usize> {
        let hash = xxh3_64(token) as u32;
        // `contains` compares many hashes at once, and most tokens are new.
        if !self.hashes.contains(&hash) {
            return None;
        }
        self.hashes.iter().zip(&self.records).rposition(|(other, record)| *other == hash && *record.0 == *token)
    }

    fn push(&mut self, token: &[u8], id: StreamId) {
        self.token_bytes += token.len();
        self.hashes.push_back(xxh3_64(token) as u32);
        self.records.push_back((token.into(), id));
    }

    fn remove(&mut self, at: usize) {
        self.hashes.remove(at);
        self.token_bytes -= self.records.remove(at).expect("the record exists").0.len();
    }
}

impl Producers {
    pub fn new(limits: ProducerLimits) -> Producers {
        Producers { limits, added: 0, duplicates: 0, by_name: BTreeMap::new(), bytes: 0, sweep_ms: 0 }
    }

    pub fn limits(&self) -> ProducerLimits {
        self.limits
    }

    /// Removes all records if the limits change. Returns true in this case.
    pub fn set_limits(&mut self, limits: ProducerLimits) -> bool {
        let is_change = limits != self.limits;
        if is_change {
            *self = Producers { added: self.added, duplicates: self.duplicates, ..Producers::new(limits) };
        }
        is_change
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Producers>() + self.bytes
    }

    /// Iterates over the producers by name. Their records include expired ones.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &Producer)> {
        self.by_name.iter().map(|(name, producer)| (&name[..], &**producer))
    }

    /// Returns the number of records for each producer that has any.
    pub fn record_counts(&self, now_ms: u64) -> impl Iterator<Item = usize> {
        let is_current = move |(_, id): &(&[u8], StreamId)| !self.limits.has_expired(*id, now_ms);
        self.iter().map(move |(_, producer)| producer.records().filter(is_current).count()).filter(|count| *count > 0)
    }

    pub fn find(&self, name: &[u8], token: &[u8], now_ms: u64) -> Option<StreamId> {
        let producer = self.by_name.get(name)?;
        Some(producer.records[producer.position(token)?].1).filter(|id| !self.limits.has_expired(*id, now_ms))
    }

    /// Adds a record. It replaces a record with the same token, or the oldest one if the producer has too many.
    pub fn record(&mut self, name: &[u8], token: &[u8], id: StreamId, now_ms: u64) {
        if now_ms >= self.sweep_ms {
            self.sweep(now_ms);
        }
        let shared = match self.by_name.get_mut(name) {
            Some(shared) => shared,
            None => {
                self.bytes += Producer::default().memory_bytes(name);
                self.by_name.entry(name.into()).or_default()
            }
        };
        let before = shared.memory_bytes(name);
        let producer = Arc::make_mut(shared);
        let is_full = producer.records.len() as u64 >= self.limits.records_max;
        if let Some(at) = producer.position(token).or(is_full.then_some(0)) {
            producer.remove(at);
        }
        producer.push(token, id);
        self.bytes = self.bytes + producer.memory_bytes(name) - before;
        self.added = super::increment_count(self.added);
    }

    /// Returns `None` if there are no records.
    pub fn next_sweep_ms(&self) -> Option<u64> {
        (!self.by_name.is_empty()).then_some(self.sweep_ms)
    }

    /// Removes the producers whose records have all expired.
    pub fn sweep(&mut self, now_ms: u64) {
        let limits = self.limits;
        self.by_name
            .retain(|_, producer| producer.records.iter().rev().any(|(_, id)| !limits.has_expired(*id, now_ms)));
        self.bytes = self.iter().map(|(name, producer)| producer.memory_bytes(name)).sum();
        self.sweep_ms = now_ms + limits.duration_s * 1000;
    }
}

/// Returns the token for IDMPAUTO. The order of the fields does not matter. Redis computes the same token, so a producer
/// can repeat an entry after its stream has moved.
pub fn token_of_content(pairs: &[&[u8]]) -> [u8; 16] {
    let (mut sums, mut parities) = ([0u64; 2], [0u64; 2]);
    for [field, value] in pairs.as_chunks().0 {
        let mut hasher = Xxh3Default::new();
        [field, &(field.len() as u64).to_le_bytes()[..], value].into_iter().for_each(|part| hasher.update(part));
        let hash = hasher.digest128();
        for (at, half) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            (sums[at], parities[at]) = (sums[at].wrapping_add(half), parities[at] ^ half);
        }
    }
    let [low, high] = [0, 1].map(|at| u128::from(sums[at] ^ parities[1 - at].rotate_left(1)));
    (high << 64 | low).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_expire_and_make_room_for_newer_ones() {
        let mut producers = Producers::new(ProducerLimits { duration_s: 1, records_max: 2 });
        let id = |ms| StreamId::new(ms, 0);
        for (token, ms) in [(b"a", 10), (b"b", 20), (b"c", 30)] {
            producers.record(b"p", token, id(ms), ms);
        }
        let found = |now_ms| [b"a", b"b", b"c"].map(|token| producers.find(b"p", token, now_ms).map(|id| id.ms));
        assert_eq!([found(1019), found(1020)], [[None, Some(20), Some(30)], [None, None, Some(30)]]);
        assert!(producers.record_counts(1020).eq([1]) && producers.find(b"q", b"c", 30).is_none());
        let bytes = producers.memory_bytes();
        producers.record(b"q", b"a", id(5000), 5000);
        assert!(producers.iter().map(|(name, _)| name).eq([b"q"]) && producers.memory_bytes() < bytes);
    }
}
