//! The locations of the keys of a command. They are computed once, before the slots are locked. Prefetching, locking,
//! the handler and the effects use them.

use std::cell::Cell;

use crate::base::key_slot::SlotId;
use crate::store::{DbIndex, Keyspace};

/// The slot and the hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLocation {
    pub slot: SlotId,
    pub hash: u64,
}

impl KeyLocation {
    #[inline]
    pub fn new(keyspace: &Keyspace, db: DbIndex, key: &[u8]) -> KeyLocation {
        KeyLocation { slot: keyspace.placement(db).slot(key), hash: keyspace.hasher().hash(key) }
    }
}

/// The locations of the keys of one command. A key is identified by the address of its bytes, which does not change
/// while the command runs.
#[derive(Default)]
pub struct KnownKeys {
    /// The key of a command with one key. It is found without a search.
    only: Option<(*const u8, KeyLocation)>,
    keys: Vec<(*const u8, KeyLocation)>,
    /// Index of the key that is probably needed next, because handlers use the keys in the order of the arguments.
    next: Cell<usize>,
}

impl KnownKeys {
    /// Stores the key of a command with one key.
    #[inline]
    pub fn set_only(&mut self, key: &[u8], location: KeyLocation) {
        self.only = Some((key.as_ptr(), location));
    }

    /// Adds a key of a command with several keys.
    pub fn push(&mut self, key: &[u8], location: KeyLocation) {
        // An empty key has no unique address.
        if !key.is_empty() {
            self.keys.push((key.as_ptr(), location));
        }
    }

    /// Returns the cached location of a key. For speed, checks only three entries: the last match, the entry after it,
    /// and the first entry. Returns `None` for all other keys.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<KeyLocation> {
        if let Some((address, location)) = self.only
            && address == key.as_ptr()
            && !key.is_empty()
        {
            return Some(location);
        }
        let next = self.next.get();
        let is_key = |at: &usize| self.keys.get(*at).is_some_and(|(address, _)| *address == key.as_ptr());
        let at = [next, next.wrapping_sub(1), 0].into_iter().find(is_key).filter(|_| !key.is_empty())?;
        self.next.set(at + 1);
        Some(self.keys[at].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_order_and_again_from_the_first() {
        let keys: [&[u8]; 4] = [b"one", b"two", b"", b"three"];
        let mut known = KnownKeys::default();
        let location = |number: u16| KeyLocation { slot: SlotId::new(number).unwrap(), hash: 0 };
        (0..).zip(keys).for_each(|(number, key)| known.push(key, location(number)));
        for _ in 0..2 {
            for (number, key) in (0..).zip(keys) {
                let expected = (!key.is_empty()).then(|| location(number));
                assert_eq!((known.find(key), known.find(key)), (expected, expected));
            }
        }
        assert_eq!(known.find(b"another"), None);
    }
}
