//! A cold key in its stored form. The summary of a slot log has these, so that a start need not read the values.
//!
//! ```text
//! 1 byte: the type, the encoding bits and the flag for an expiry | 8 bytes: position | 8 bytes: expiry, or none | key
//! ```

use super::Position;
use super::slot_tier::Usage;
use crate::store::{DbIndex, Entry, EntryRef, SlotGuard, ValueType};

const TYPE_MASK: u8 = 0b1_1111;
const ENCODING_SHIFT: u8 = 5;
const HAS_EXPIRY: u8 = 1 << 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdKey<'a> {
    pub key: &'a [u8],
    pub(in crate::store) value_type: ValueType,
    /// The encoding bits that the entry has while its value is in memory.
    pub(in crate::store) encoding_bits: u8,
    pub(in crate::store) expiry_ms: Option<u64>,
    pub(in crate::store) position: Position,
}

impl<'a> ColdKey<'a> {
    pub fn of(entry: EntryRef<'a>, position: Position) -> ColdKey<'a> {
        let (key, value_type, expiry_ms) = (entry.key(), entry.value_type(), entry.expiry_ms());
        ColdKey { key, value_type, encoding_bits: entry.encoding_bits(), expiry_ms, position }
    }

    pub fn encode(self, out: &mut Vec<u8>) {
        let flag = if self.expiry_ms.is_some() { HAS_EXPIRY } else { 0 };
        out.push(self.value_type as u8 | self.encoding_bits << ENCODING_SHIFT | flag);
        out.extend(self.position.bits().to_le_bytes());
        out.extend(self.expiry_ms.into_iter().flat_map(u64::to_le_bytes));
        out.extend_from_slice(self.key);
    }

    /// Returns `None` if the bytes are invalid.
    pub fn decode(mut bytes: &'a [u8]) -> Option<ColdKey<'a>> {
        let first = *bytes.split_off_first()?;
        let mut word = || Some(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?));
        let position = word().filter(|bits| *bits >> Position::BITS == 0).map(Position::from_bits)?;
        let expiry_ms = if first & HAS_EXPIRY == 0 { None } else { Some(word().filter(|ms| *ms <= i64::MAX as u64)?) };
        let value_type = *ValueType::ALL.get(usize::from(first & TYPE_MASK))?;
        let encoding_bits = (first & !HAS_EXPIRY) >> ENCODING_SHIFT;
        let is_valid = encoding_bits < 3 && super::can_be_cold(value_type);
        is_valid.then_some(ColdKey { key: bytes, value_type, encoding_bits, expiry_ms, position })
    }
}

impl SlotGuard<'_> {
    /// Adds or replaces a key while the slot is loaded. `lru` is its access clock.
    pub fn put_cold(&mut self, index: DbIndex, cold: ColdKey<'_>, lru: u32) {
        let (keyspace, (tiers, id)) = (self.keyspace, self.tiers_and_id().expect("only tiering reads summaries"));
        let (hash, mut db) = (keyspace.hasher().hash(cold.key), self.db_mut(index));
        drop(db.find(hash, cold.key).map(|at| db.remove(at)));
        tiers.slot(id).count(&tiers.usage, index, Usage::default(), Usage::of_cold(cold.key, cold.position));
        db.insert(hash, Entry::new_cold(cold, lru));
        cold.expiry_ms.into_iter().for_each(|expiry_ms| keyspace.update_earliest_expiry(expiry_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn random_bytes_are_refused_or_encode_to_themselves() {
        let (mut rng, mut valid_count) = (Rng::from_seed(1), 0);
        for _ in 0..20_000 {
            let bytes = Vec::from_iter((0..rng.below(24)).map(|_| rng.below(256) as u8));
            if let Some(cold) = ColdKey::decode(&bytes) {
                let (mut encoded, entry) = (Vec::new(), Entry::new_cold(cold, 0));
                cold.encode(&mut encoded);
                assert_eq!((encoded, entry.view().position()), (bytes.clone(), cold.position));
                assert_eq!((entry.view().value_type(), entry.view().expiry_ms()), (cold.value_type, cold.expiry_ms));
                valid_count += 1;
            }
        }
        assert!(valid_count > 100);
    }
}
