//! A hash table that finds commands by name. The case of letters does not matter. A lookup does not allocate memory.
//!
//! The hash uses the first and the last eight bytes of the name, in lower case. A `HashMap` would need a copy of the
//! whole name in lower case for each lookup. Names with the same hash follow each other in the table (linear probing).
//!
//! A `HashMap` or the crate `phf` needs several times as many instructions.

/// Mask that converts eight ASCII letters to lower case with a bitwise OR. It also changes bytes that are not letters,
/// so `NameEntry::matches` compares names with such bytes in full.
const LOWER_CASE_BITS: u64 = 0x2020_2020_2020_2020;
/// Table positions per name. The table is mostly empty, so most lookups need only one probe.
const POSITIONS_PER_NAME: usize = 4;

/// The part of a name that is hashed and compared first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NameFingerprint {
    first_bytes: u64,
    last_bytes: u64,
    length: usize,
}

impl NameFingerprint {
    #[inline]
    fn of(name: &[u8]) -> NameFingerprint {
        let length = name.len();
        let (first, last) = if let (Some(first), Some(last)) = (name.first_chunk::<8>(), name.last_chunk::<8>()) {
            (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
        } else if let (Some(first), Some(last)) = (name.first_chunk::<4>(), name.last_chunk::<4>()) {
            (u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << 32, 0)
        } else if let [first, .., last] = name {
            // The name has two or three bytes. If it has two, `name[length / 2]` is the last byte.
            (u64::from(*first) | u64::from(name[length / 2]) << 8 | u64::from(*last) << 16, 0)
        } else {
            (name.first().map_or(0, |byte| u64::from(*byte)), 0)
        };
        NameFingerprint { first_bytes: first | LOWER_CASE_BITS, last_bytes: last | LOWER_CASE_BITS, length }
    }

    #[inline]
    fn hash(self) -> usize {
        /// An odd number with random bits: 2^64 divided by the golden ratio.
        const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = (self.first_bytes ^ (self.length as u64) << 56).wrapping_mul(MULTIPLIER);
        let mixed = (mixed.rotate_left(29) ^ self.last_bytes).wrapping_mul(MULTIPLIER);
        // The upper bits of a product depend on all bits of its factors.
        (mixed >> 32) as usize
    }
}

struct NameEntry<T> {
    fingerprint: NameFingerprint,
    /// True if the name has at most 16 bytes, all of them letters. Then the fingerprint contains the whole name, and no
    /// further comparison is needed.
    is_unique: bool,
    value: T,
    name: Box<[u8]>,
}

impl<T> NameEntry<T> {
    fn new(name: &[u8], value: T) -> NameEntry<T> {
        let is_unique = name.len() <= 16 && name.iter().all(u8::is_ascii_alphabetic);
        NameEntry { fingerprint: NameFingerprint::of(name), is_unique, value, name: name.into() }
    }

    #[inline]
    fn matches(&self, fingerprint: NameFingerprint, name: &[u8]) -> bool {
        self.fingerprint == fingerprint && (self.is_unique || self.name.eq_ignore_ascii_case(name))
    }
}

/// Maps names to values. If a name occurs twice, the first one counts.
pub struct NameIndex<T> {
    /// The length is a power of two, and some positions are always empty.
    table: Box<[Option<NameEntry<T>>]>,
}

impl<T: Copy> NameIndex<T> {
    pub fn new(names: &[(&[u8], T)]) -> NameIndex<T> {
        let size = (names.len() * POSITIONS_PER_NAME).next_power_of_two();
        let mut table: Box<[_]> = (0..size).map(|_| None).collect();
        for (name, value) in names {
            let entry = NameEntry::new(name, *value);
            let mut position = entry.fingerprint.hash() % size;
            while table[position].is_some() {
                position = (position + 1) % size;
            }
            table[position] = Some(entry);
        }
        NameIndex { table }
    }

    #[inline(always)]
    pub fn get(&self, name: &[u8]) -> Option<T> {
        let fingerprint = NameFingerprint::of(name);
        let mask = self.table.len() - 1;
        let mut position = fingerprint.hash() & mask;
        while let Some(entry) = &self.table[position] {
            if entry.matches(fingerprint, name) {
                return Some(entry.value);
            }
            position = (position + 1) & mask;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_equal_fingerprints() {
        let names: [&[u8]; 4] = [b"prefix--one-suffix--", b"prefix--two-suffix--", b"a[b", b"a{b"];
        let numbered: Vec<(&[u8], usize)> = names.into_iter().zip(0..).collect();
        let index = NameIndex::new(&numbered);
        for (name, number) in numbered {
            assert_eq!(index.get(name), Some(number));
        }
        assert_eq!(index.get(b"prefix--six-suffix--"), None);
    }

    #[test]
    fn the_first_of_two_equal_names_counts() {
        assert_eq!(NameIndex::new(&[(b"get", 1), (b"GET", 2)]).get(b"get"), Some(1));
        assert_eq!(NameIndex::<u16>::new(&[]).get(b"get"), None);
    }
}
