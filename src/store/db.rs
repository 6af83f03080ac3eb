//! The keys of one database inside one slot, with a lower bound of their expiry times. The lock of the slot guards it.

use super::Keyspace;
use super::change_guard::ChangeGuard;
use super::entry::{Entry, EntryRef};
use super::entry_table::{CURSOR_END, EntryPosition, EntryTable};
use super::slot::{DbIndex, NO_EXPIRY_MS, SlotState};
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::base::relocator::Relocator;

pub struct Db {
    pub(super) table: EntryTable,
    /// Lower bound of the expiry times of the keys and hash fields in this table, in Unix milliseconds. The expiry
    /// cycle skips slots in which nothing can have expired.
    earliest_expiry_ms: u64,
    expiring_keys: u32,
    /// The number of the database. This field uses padding bytes, so it does not enlarge the struct.
    pub(super) index: DbIndex,
    /// State of the whole slot. Only valid in database 0. It is stored here because it fits into the padding of this
    /// struct.
    pub(super) slot_state: SlotState,
}

impl Default for Db {
    fn default() -> Db {
        Db {
            table: EntryTable::default(),
            earliest_expiry_ms: NO_EXPIRY_MS,
            expiring_keys: 0,
            index: 0,
            slot_state: SlotState::default(),
        }
    }
}

impl Db {
    pub(super) fn with_index(index: DbIndex) -> Db {
        Db { index, ..Db::default() }
    }

    /// Replaces this database by `new` and returns the old one. Only this function may replace the table, because
    /// `Slot::prefetch_home_bucket` reads the table without the lock.
    pub(super) fn replace(&mut self, new: Db) -> Db {
        Db {
            table: self.table.replace(new.table),
            earliest_expiry_ms: std::mem::replace(&mut self.earliest_expiry_ms, new.earliest_expiry_ms),
            expiring_keys: std::mem::replace(&mut self.expiring_keys, new.expiring_keys),
            index: std::mem::replace(&mut self.index, new.index),
            // The state belongs to the slot, so the returned database gets the default state.
            slot_state: SlotState::default(),
        }
    }

    #[inline]
    pub fn table(&self) -> &EntryTable {
        &self.table
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns the number of keys that have an expiry.
    pub fn expiring_count(&self) -> usize {
        self.expiring_keys as usize
    }

    pub fn earliest_expiry_ms(&self) -> u64 {
        self.earliest_expiry_ms
    }

    /// Runs one step of a scan for the entries that expire before `before_ms`. It visits a few hundred entries at most.
    /// It skips the parts of the table without such entries, but may also visit entries that expire later. Returns the
    /// next cursor, or `None` if no part is left. The first cursor is 0.
    ///
    /// `visit` returns the time at which a scan must visit the entry again, or [`NO_EXPIRY_MS`].
    pub fn scan_expiring(
        &mut self,
        cursor: u64,
        before_ms: u64,
        hasher: &KeyHasher,
        mut visit: impl FnMut(EntryRef<'_>) -> u64,
    ) -> Option<u64> {
        if self.earliest_expiry_ms >= before_ms {
            return None;
        }
        let positions = match self.table.fit_expiry_ranges(self.earliest_expiry_ms) {
            Some(ranges) => ranges.next_due(cursor, before_ms).or_else(|| {
                self.earliest_expiry_ms = ranges.earliest_ms();
                None
            })?,
            None => (cursor < CURSOR_END).then_some(0..CURSOR_END)?,
        };
        let (start, mut bound_ms) = (positions.start as u32, NO_EXPIRY_MS);
        self.table.visit_range(start, positions.end, hasher, |entry| bound_ms = bound_ms.min(visit(entry)));
        *self.table.expiry_bound_ms(start).unwrap_or(&mut self.earliest_expiry_ms) = bound_ms;
        Some(positions.end)
    }

    /// See [`EntryTable::defragment_bucket`].
    pub fn defragment_bucket(&mut self, bucket: u32, relocator: &mut Relocator, visit: impl FnMut(EntryRef<'_>)) {
        self.table.defragment_bucket(bucket, relocator, visit);
    }

    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<EntryPosition> {
        self.table.find(hash, key)
    }

    #[inline]
    pub fn entry(&self, at: EntryPosition) -> EntryRef<'_> {
        self.table.entry(at)
    }

    fn update_expiry_stats(&mut self, at: EntryPosition, before: Option<u64>, after: Option<u64>) {
        self.expiring_keys += u32::from(after.is_some());
        self.expiring_keys -= u32::from(before.is_some());
        // The bounds are already low enough for a later time.
        if let Some(after_ms) = after.filter(|after_ms| before.is_none_or(|before_ms| *after_ms < before_ms)) {
            self.update_earliest_expiry(at.scan_position, after_ms);
        }
    }

    /// Lowers the bounds for the key at this position of a scan. Must be called for every new expiry of a hash field.
    #[inline]
    pub fn update_earliest_expiry(&mut self, scan_position: u32, expiry_ms: u64) {
        self.earliest_expiry_ms = self.earliest_expiry_ms.min(expiry_ms);
        if let Some(bound_ms) = self.table.expiry_bound_ms(scan_position) {
            *bound_ms = expiry_ms.min(*bound_ms);
        }
    }

    /// Adds an entry. The table must not contain its key, and must belong to `keyspace`.
    #[inline]
    pub fn insert(&mut self, hash: u64, entry: Entry, keyspace: &Keyspace) -> EntryPosition {
        let change = ChangeGuard;
        if self.is_empty() {
            keyspace.occupied.insert(SlotId::of_key(entry.view().key()));
        }
        let (expiry_ms, part_expiry_ms) = (entry.view().expiry_ms(), entry.view().earliest_part_expiry_ms());
        let at = self.table.insert(hash, entry, keyspace.hasher());
        self.update_expiry_stats(at, None, expiry_ms);
        if let Some(expiry_ms) = part_expiry_ms {
            self.update_earliest_expiry(at.scan_position, expiry_ms);
        }
        change.complete();
        at
    }

    pub fn remove(&mut self, at: EntryPosition, hasher: &KeyHasher) -> Entry {
        let change = ChangeGuard;
        let entry = self.table.remove(at, hasher);
        self.update_expiry_stats(at, entry.view().expiry_ms(), None);
        change.complete();
        entry
    }

    /// Changes the value or the expiry of an entry. `edit` must not change the key.
    #[inline(always)]
    pub fn update<R>(&mut self, at: EntryPosition, edit: impl FnOnce(&mut Entry) -> R) -> R {
        let change = ChangeGuard;
        let (before, after, result) = self.table.update(at, |entry| {
            let before = entry.view().expiry_ms();
            let result = edit(entry);
            (before, entry.view().expiry_ms(), result)
        });
        if before != after {
            self.update_expiry_stats(at, before, after);
        }
        change.complete();
        result
    }

    /// Changes the access clock of an entry, and returns the entry. The entry keeps its address.
    #[inline(always)]
    pub fn update_lru(&mut self, at: EntryPosition, change: impl FnOnce(u32) -> u32) -> EntryRef<'_> {
        self.table.update_lru(at, change)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::random::Rng;
    use crate::store::StringEncoding;

    /// Removes the expired keys. Returns them, and the number of visited entries.
    fn expire(db: &mut Db, hasher: &KeyHasher, now_ms: u64) -> (Vec<Vec<u8>>, usize) {
        let (mut removed, mut visits, mut cursor) = (Vec::new(), 0, Some(0));
        while let Some(from) = cursor {
            let before = removed.len();
            cursor = db.scan_expiring(from, now_ms, hasher, |entry| {
                visits += 1;
                removed.extend(entry.is_expired(now_ms).then(|| entry.key().to_vec()));
                entry.expiry_ms().filter(|expiry_ms| *expiry_ms >= now_ms).unwrap_or(NO_EXPIRY_MS)
            });
            for key in &removed[before..] {
                db.remove(db.find(hasher.hash(key), key).unwrap(), hasher);
            }
        }
        removed.sort();
        (removed, visits)
    }

    fn set(db: &mut Db, keyspace: &Keyspace, key: &[u8], expiry_ms: u64) {
        let hash = keyspace.hasher().hash(key);
        match db.find(hash, key) {
            Some(at) => db.update(at, |entry| entry.set_expiry(Some(expiry_ms))),
            None => {
                _ = db.insert(hash, Entry::new_string(key, b"", Some(expiry_ms), StringEncoding::Auto, 0), keyspace)
            }
        }
    }

    #[test]
    fn a_scan_finds_all_expired_keys_while_the_table_grows_and_shrinks() {
        let keyspace = Keyspace::new(1, KeyHasher::from_seed(1, 2));
        let (mut rng, mut db, mut model) = (Rng::from_seed(1), Db::default(), BTreeMap::new());
        for now_ms in 0..600 {
            for _ in 0..if now_ms % 300 < 30 { 300 } else { 2 } {
                let key = rng.below(8000).to_string().into_bytes();
                let expiry_ms = if rng.below(30) == 0 { now_ms + rng.below(50) } else { now_ms.next_multiple_of(100) };
                set(&mut db, &keyspace, &key, expiry_ms);
                model.insert(key, expiry_ms);
            }
            let expected = model.extract_if(.., |_, expiry_ms| *expiry_ms < now_ms).map(|(key, _)| key);
            assert_eq!(expire(&mut db, keyspace.hasher(), now_ms).0, expected.collect::<Vec<_>>(), "{now_ms}");
        }
    }

    #[test]
    fn one_expired_key_of_a_large_table_causes_few_visits() {
        let (keyspace, mut db) = (Keyspace::new(1, KeyHasher::from_seed(1, 2)), Db::default());
        (0..20_000u64).for_each(|number| set(&mut db, &keyspace, &number.to_le_bytes(), number));
        expire(&mut db, keyspace.hasher(), 1);
        let (removed, visits) = expire(&mut db, keyspace.hasher(), 2);
        assert!(removed.len() == 1 && visits < 200, "{visits}");
        assert_eq!(db.earliest_expiry_ms(), 2);
    }
}
