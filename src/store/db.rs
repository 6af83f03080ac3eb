//! The hash table of one database inside one slot, with a lower bound of its expiry times. The lock of the slot guards
//! it. Other layers access it through `db_access.rs`.

use super::entry::Entry;
use super::entry_table::{CURSOR_END, EntryPosition, EntryTable};
use super::hash::is_expiring_hash;
use super::slot::{DbIndex, NO_EXPIRY_MS, SlotState};
use super::stored_entry::StoredEntry;
use crate::base::hash::KeyHasher;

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

    /// Creates a database from a table whose keys have this bound, and this number of expiries.
    pub(super) fn from_table(index: DbIndex, table: EntryTable, earliest_expiry_ms: u64, expiring_keys: u32) -> Db {
        Db { table, earliest_expiry_ms, expiring_keys, index, slot_state: SlotState::default() }
    }

    /// Replaces this database by `new` and returns the old one. An assignment must not replace the table, because
    /// `SlotRef::prefetch_home_bucket` reads the table without the lock.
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
    pub(super) fn expiring_count(&self) -> usize {
        self.expiring_keys as usize
    }

    pub fn earliest_expiry_ms(&self) -> u64 {
        self.earliest_expiry_ms
    }

    /// See [`super::DbMut::scan_expiring`].
    pub(super) fn scan_expiring(
        &mut self,
        cursor: u64,
        before_ms: u64,
        hasher: &KeyHasher,
        mut visit: impl FnMut(StoredEntry<'_>) -> u64,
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

    pub(super) fn update_expiry_stats(&mut self, at: EntryPosition, before: Option<u64>, after: Option<u64>) {
        self.expiring_keys += u32::from(after.is_some());
        self.expiring_keys -= u32::from(before.is_some());
        // The bounds are already low enough for a later time.
        if let Some(after_ms) = after.filter(|after_ms| before.is_none_or(|before_ms| *after_ms < before_ms)) {
            self.update_earliest_expiry(at.scan_position, after_ms);
        }
    }

    /// Lowers the bounds for the key at this position of a scan.
    #[inline]
    pub(super) fn update_earliest_expiry(&mut self, scan_position: u32, expiry_ms: u64) {
        self.earliest_expiry_ms = self.earliest_expiry_ms.min(expiry_ms);
        if let Some(bound_ms) = self.table.expiry_bound_ms(scan_position) {
            *bound_ms = expiry_ms.min(*bound_ms);
        }
    }

    /// Adds an entry. The table must not contain its key.
    #[inline]
    pub(super) fn insert(&mut self, hash: u64, entry: Entry, hasher: &KeyHasher) -> EntryPosition {
        let (expiry_ms, part_expiry_ms) = (entry.view().expiry_ms(), entry.view().earliest_part_expiry_ms());
        if part_expiry_ms.is_some() && is_expiring_hash(entry.view()) {
            self.table.count_expiring_hash(true);
        }
        let at = self.table.insert(hash, entry, hasher);
        self.update_expiry_stats(at, None, expiry_ms);
        if let Some(expiry_ms) = part_expiry_ms {
            self.update_earliest_expiry(at.scan_position, expiry_ms);
        }
        at
    }

    pub(super) fn remove(&mut self, at: EntryPosition, hasher: &KeyHasher) -> Entry {
        // Count first, because the removal of the last key can reset the table with its count.
        if is_expiring_hash(self.table.entry(at).0) {
            self.table.count_expiring_hash(false);
        }
        let entry = self.table.remove(at, hasher);
        self.update_expiry_stats(at, entry.view().expiry_ms(), None);
        entry
    }
}
