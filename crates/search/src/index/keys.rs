//! Finds the id of the document of a key. The keys themselves are only in the tail and the segments.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashTable};

#[derive(Clone, Copy)]
pub struct KeyRef<'k> {
    pub slot: u16,
    pub key: &'k [u8],
    pub hash: u32,
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Entry {
    id: u64,
    hash: u32,
}

/// Expands a hash to 64 bits, because `HashTable` also uses the highest bits.
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// One hash table for each slot. So each resize is short, and the keys of a slot can be listed.
#[derive(Default)]
pub struct Keys {
    tables: HashMap<u16, HashTable<Entry>, FixedState>,
    table_bytes: usize,
}

impl Keys {
    /// `check` gets each id that may belong to the key. It returns `None` for another key.
    pub fn find<T>(&self, key: KeyRef<'_>, check: impl Fn(u64) -> Option<T>) -> Option<T> {
        let candidates = self.tables.get(&key.slot)?.iter_hash(spread(key.hash));
        candidates.filter(|entry| entry.hash == key.hash).find_map(|entry| check(entry.id))
    }

    /// Gives the key the id `new` in place of `old`. `None` means that the key has no document.
    pub fn change(&mut self, KeyRef { slot, hash, .. }: KeyRef<'_>, old: Option<u64>, new: Option<u64>) {
        self.change_table(slot, |table| {
            let found =
                old.map(|id| table.find_entry(spread(hash), |entry| entry.id == id).ok().expect("the id exists"));
            match (found, new) {
                (Some(found), Some(id)) => found.into_mut().id = id,
                (Some(found), None) => drop(found.remove()),
                (None, Some(id)) => {
                    _ = table.insert_unique(spread(hash), Entry { id, hash }, |entry| spread(entry.hash));
                }
                (None, None) => {}
            }
        });
    }

    pub fn retain_in_slot(&mut self, slot: u16, mut is_kept: impl FnMut(u64) -> bool) {
        if self.tables.contains_key(&slot) {
            self.change_table(slot, |table| table.retain(|entry| is_kept(entry.id)));
        }
    }

    /// Returns the ids in the wanted slots.
    pub fn ids(&self, is_wanted: impl Fn(u16) -> bool) -> impl Iterator<Item = u64> {
        self.tables.iter().filter(move |(slot, _)| is_wanted(**slot)).flat_map(|(_, table)| table).map(|entry| entry.id)
    }

    fn change_table(&mut self, slot: u16, change: impl FnOnce(&mut HashTable<Entry>)) {
        let table = self.tables.entry(slot).or_default();
        self.table_bytes -= table.allocation_size();
        change(table);
        if table.len() * 8 * size_of::<Entry>() < table.allocation_size() {
            table.shrink_to(table.len() * 2, |entry| spread(entry.hash));
        }
        self.table_bytes += table.allocation_size();
        if table.is_empty() {
            self.tables.remove(&slot);
            if self.tables.is_empty() {
                *self = Keys::default();
            }
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.table_bytes + self.tables.allocation_size()
    }
}

/// The times at which documents, or their fields, expire.
#[derive(Default)]
pub struct Expiries {
    by_id: BTreeMap<u64, u64>,
    by_time: BTreeSet<(u64, u64)>,
}

impl Expiries {
    pub fn set(&mut self, id: u64, expiry_ms: Option<u64>) {
        let old_ms = match expiry_ms {
            Some(expiry_ms) => self.by_id.insert(id, expiry_ms),
            None => self.by_id.remove(&id),
        };
        if old_ms != expiry_ms {
            old_ms.inspect(|old_ms| _ = self.by_time.remove(&(*old_ms, id)));
            self.by_time.extend(expiry_ms.map(|expiry_ms| (expiry_ms, id)));
        }
    }

    pub fn ids_before(&self, now_ms: u64) -> impl Iterator<Item = u64> {
        self.by_time.range(..(now_ms, 0)).map(|(_, id)| *id)
    }

    /// Returns an estimate. It assumes that the nodes of both trees are two thirds full.
    pub fn memory_bytes(&self) -> usize {
        self.by_id.len() * 3 * size_of::<(u64, u64)>()
    }
}
