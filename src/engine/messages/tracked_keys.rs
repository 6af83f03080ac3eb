//! The table for client-side caching. For each key, the table has the clients that read the key since its last change.
//!
//! Keys with the same name in different databases are one key here. Each shard has its keys in a vector, so that a
//! random key can be selected, and a map with their positions. The caller may hold the locks of slots. While a shard is
//! locked, no other lock is taken.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::base::key_slot::SlotId;
use crate::base::random;
use crate::base::slot_set::SlotSet;
use crate::store::placement::{Rule, Rules};

const SHARDS: usize = 64;
/// Estimated memory for a key besides its name, and for one client of a key.
const KEY_OVERHEAD_BYTES: usize = 128;
const ITEM_BYTES: usize = 16;
/// A shard keeps space for at least this many keys.
const KEPT_KEYS: usize = 16;

/// Sorted ids of the clients that read a key. Usually there are only a few.
pub type Readers = SmallVec<[u64; 2]>;

type Key = Arc<[u8]>;

#[derive(Default)]
struct Shard {
    positions: HashMap<Key, usize>,
    keys: Vec<(Key, Readers)>,
}

impl Shard {
    fn remove_at(&mut self, position: usize) -> (Key, Readers) {
        let removed = self.keys.swap_remove(position);
        self.positions.remove(&removed.0);
        if let Some((moved, _)) = self.keys.get(position) {
            self.positions.insert(moved.clone(), position);
        }
        if self.keys.capacity() > 4 * self.keys.len().max(KEPT_KEYS) {
            self.keys.shrink_to(2 * self.keys.len());
            self.positions.shrink_to_fit();
        }
        removed
    }
}

fn shard_index(slot: SlotId) -> usize {
    slot.index() % SHARDS
}

pub struct TrackedKeys {
    shards: Box<[Mutex<Shard>]>,
    keys: AtomicUsize,
    /// Number of pairs of a key and a client.
    items: AtomicUsize,
    /// Total length of all keys.
    key_bytes: AtomicUsize,
}

impl Default for TrackedKeys {
    fn default() -> TrackedKeys {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        TrackedKeys { shards, keys: AtomicUsize::new(0), items: AtomicUsize::new(0), key_bytes: AtomicUsize::new(0) }
    }
}

impl TrackedKeys {
    fn shard(&self, key: &[u8]) -> &Mutex<Shard> {
        &self.shards[shard_index(SlotId::of_key(key))]
    }

    pub fn key_count(&self) -> usize {
        self.keys.load(Ordering::Relaxed)
    }

    pub fn item_count(&self) -> usize {
        self.items.load(Ordering::Relaxed)
    }

    /// Returns an estimate of the memory of the table.
    pub fn memory_bytes(&self) -> usize {
        self.key_bytes.load(Ordering::Relaxed) + self.key_count() * KEY_OVERHEAD_BYTES + self.item_count() * ITEM_BYTES
    }

    /// Records that a client read a key.
    pub fn add(&self, key: &[u8], client: u64) {
        let shard = &mut *self.shard(key).lock();
        let position = match shard.positions.get(key) {
            Some(position) => *position,
            None => {
                self.key_bytes.fetch_add(key.len(), Ordering::Relaxed);
                let key: Key = key.into();
                shard.positions.insert(key.clone(), shard.keys.len());
                shard.keys.push((key, Readers::new()));
                self.keys.fetch_add(1, Ordering::Relaxed);
                shard.keys.len() - 1
            }
        };
        let readers = &mut shard.keys[position].1;
        // The ids are sorted, so that the search is fast even if many clients read the key.
        if let Err(at) = readers.binary_search(&client) {
            readers.insert(at, client);
            self.items.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn subtract_counts(&self, key: &[u8], readers: &Readers) {
        self.key_bytes.fetch_sub(key.len(), Ordering::Relaxed);
        self.keys.fetch_sub(1, Ordering::Relaxed);
        self.items.fetch_sub(readers.len(), Ordering::Relaxed);
    }

    /// Removes a key. Returns the clients that read it.
    pub fn remove(&self, key: &[u8]) -> Option<Readers> {
        let shard = &mut *self.shard(key).lock();
        let position = *shard.positions.get(key)?;
        let (_, readers) = shard.remove_at(position);
        self.subtract_counts(key, &readers);
        Some(readers)
    }

    /// Iterates over the keys that can be in these slots. Holds no lock between two steps.
    pub fn keys_of_slots(&self, slots: &SlotSet, rules: &Rules) -> impl Iterator<Item = Arc<[u8]>> {
        let rules: Vec<&Rule> = rules.all().iter().filter(|rule| slots.contains(rule.slot)).collect();
        let shards: BTreeSet<usize> =
            if rules.is_empty() { slots.iter().map(shard_index).collect() } else { (0..SHARDS).collect() };
        shards.into_iter().flat_map(move |index| {
            let shard = self.shards[index].lock();
            let keys = shard.keys.iter().map(|(key, _)| key);
            let has_rule = |key: &Key| rules.iter().any(|rule| key.starts_with(&rule.prefix));
            keys.filter(|key| slots.contains(SlotId::of_key(key)) || has_rule(key)).cloned().collect::<Vec<Key>>()
        })
    }

    /// Removes a random key. Returns the key and the clients that read it.
    pub fn remove_random(&self) -> Option<(Arc<[u8]>, Readers)> {
        let first = random::below(SHARDS as u64) as usize;
        for step in 0..SHARDS {
            let shard = &mut *self.shards[(first + step) % SHARDS].lock();
            if !shard.keys.is_empty() {
                let removed = shard.remove_at(random::below(shard.keys.len() as u64) as usize);
                self.subtract_counts(&removed.0, &removed.1);
                return Some(removed);
            }
        }
        None
    }

    pub fn clear(&self) {
        for shard in &self.shards {
            let taken = std::mem::take(&mut *shard.lock());
            taken.keys.iter().for_each(|(key, readers)| self.subtract_counts(key, readers));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_readers_are_counted() {
        let table = TrackedKeys::default();
        for number in 0..100 {
            table.add(format!("{number}").as_bytes(), number % 3);
            table.add(b"all", number);
            table.add(b"all", number);
        }
        assert_eq!((table.key_count(), table.item_count()), (101, 200));
        assert_eq!(table.remove(b"all").unwrap().len(), 100);
        assert_eq!(table.remove(b"all"), None);
        assert_eq!(table.remove(b"7").unwrap()[..], [1]);
        let mut removed = std::collections::BTreeSet::new();
        for _ in 0..50 {
            assert!(removed.insert(table.remove_random().unwrap().0));
        }
        for number in 0..100 {
            let key = format!("{number}");
            let is_removed = number == 7 || removed.iter().any(|other| other[..] == *key.as_bytes());
            assert_eq!(table.remove(key.as_bytes()).is_none(), is_removed, "{number}");
        }
        table.add(b"x", 1);
        table.clear();
        assert_eq!((table.key_count(), table.item_count()), (0, 0));
        assert!(table.remove_random().is_none());
    }
}
