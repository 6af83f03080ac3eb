//! The databases of one slot, except database 0. The lock of the slot guards them.
//!
//! A small database has only one or two keys in most of its slots. A hash table for them would be larger than the keys.
//! So the few keys of all such databases share one sorted list. A database gets its own table when it has too many keys
//! in the slot. It keeps this table until it is
//! taken. Its keys are either all in the list, or all in its table.

use std::ops::Range;

use super::buckets::{PrefetchRange, Word};
use super::db::Db;
use super::db_access::{DbRef, KeysMut};
use super::db_tables::DbTables;
use super::entry::Entry;
use super::entry_table::{EntryPosition, EntryTable, WordIndex};
use super::hash::is_expiring_hash;
use super::slot::{DbIndex, NO_EXPIRY_MS};
use super::stored_entry::StoredEntry;
use crate::base::hash::KeyHasher;
use crate::base::relocator::Relocator;

/// A longer list takes no more keys. This limits the bytes that a change moves.
const LISTED_KEYS_MAX: usize = 512;

/// A key of a database that has no table in this slot.
pub struct ListedKey {
    pub(super) word: Word,
    /// Little-endian. Bit 0 is [`ListedKey::has_expiry`], and bit 1 is [`ListedKey::is_expiring_hash`]. The other bits
    /// are [`ListedKey::earliest_expiry_ms`].
    expiry: [u8; 6],
    db: DbIndex,
}

const _: () = assert!(size_of::<ListedKey>() == 16);

impl ListedKey {
    /// The stored form of [`NO_EXPIRY_MS`]. As a time, it is after the year 4000.
    const NEVER: u64 = (1 << 46) - 1;

    fn new(db: DbIndex, hash: u64, entry: Entry) -> ListedKey {
        let (earliest_ms, has_expiry) = (entry.view().next_expiry_ms(), entry.view().expiry_ms().is_some());
        let mut key = ListedKey { word: Word::new(hash, entry), expiry: [0; 6], db };
        key.set_expiry(earliest_ms, has_expiry);
        key.set_expiring_hash(is_expiring_hash(key.word.entry().0));
        key
    }

    pub(super) fn has_expiry(&self) -> bool {
        self.expiry[0] & 1 == 1
    }

    pub(super) fn is_expiring_hash(&self) -> bool {
        self.expiry[0] & 2 == 2
    }

    pub(super) fn set_expiring_hash(&mut self, is_expiring: bool) {
        self.expiry[0] = self.expiry[0] & !2 | u8::from(is_expiring) << 1;
    }

    /// Returns a lower bound of the expiry times of the key and its parts, in Unix milliseconds.
    pub(super) fn earliest_expiry_ms(&self) -> u64 {
        let [a, b, c, d, e, f] = self.expiry;
        match u64::from_le_bytes([a, b, c, d, e, f, 0, 0]) >> 2 {
            Self::NEVER => NO_EXPIRY_MS,
            earliest_ms => earliest_ms,
        }
    }

    pub(super) fn set_expiry(&mut self, earliest_ms: u64, has_expiry: bool) {
        let stored = if earliest_ms == NO_EXPIRY_MS { Self::NEVER } else { earliest_ms.min(Self::NEVER - 1) };
        let flags = self.expiry[0] & 2 | u8::from(has_expiry);
        self.expiry.copy_from_slice(&(stored << 2 | u64::from(flags)).to_le_bytes()[..6]);
    }
}

/// The listed keys of all databases of a slot, or only those with an expiry.
#[derive(Clone, Copy)]
pub struct ListedKeys<'a> {
    pub(super) keys: &'a [ListedKey],
    pub(super) only_expiring: bool,
}

impl<'a> ListedKeys<'a> {
    /// With more keys of one database, a table is faster than the list, and needs about as much memory.
    pub const DB_KEYS_MAX: usize = 4;

    #[inline]
    pub fn count(self) -> usize {
        if self.only_expiring { self.keys.iter().filter(|key| key.has_expiry()).count() } else { self.keys.len() }
    }

    /// Returns the keys with these ranks, each with its place in its database.
    pub fn get(self, ranks: Range<usize>) -> impl Iterator<Item = (DbIndex, WordIndex, StoredEntry<'a>)> {
        // Skipping before the filter needs no loop.
        let (early_skip, late_skip) = if self.only_expiring { (0, ranks.start) } else { (ranks.start, 0) };
        let keys = self.keys.iter().enumerate().skip(early_skip);
        let wanted = keys.filter(move |(_, key)| !self.only_expiring || key.has_expiry());
        wanted.skip(late_skip).take(ranks.len()).map(move |(at, key)| {
            let place = self.keys[..at].iter().rev().take_while(|earlier| earlier.db == key.db).count();
            (key.db, WordIndex(place), key.word.entry())
        })
    }
}

#[derive(Default)]
pub(super) struct OtherDbs {
    tables: DbTables,
    /// Sorted by database.
    listed: Box<[ListedKey]>,
}

impl OtherDbs {
    pub fn is_unused(&self) -> bool {
        self.tables.is_empty() && self.listed.is_empty()
    }

    pub fn tables(&self) -> &[Db] {
        &self.tables
    }

    pub fn listed(&self) -> &[ListedKey] {
        &self.listed
    }

    #[inline]
    pub fn array_ranges(&self) -> [PrefetchRange; 2] {
        [PrefetchRange::of(self.tables()), PrefetchRange::of(self.listed())]
    }

    fn listed_range(&self, index: DbIndex) -> Range<usize> {
        let start = self.listed.partition_point(|key| key.db < index);
        start..start + self.listed[start..].iter().take_while(|key| key.db == index).count()
    }

    pub fn get(&self, index: DbIndex) -> DbRef<'_> {
        match self.tables.place_of(index) {
            Ok(at) => DbRef::Table(&self.tables[at]),
            Err(_) => DbRef::Listed(&self.listed[self.listed_range(index)]),
        }
    }

    pub fn get_mut(&mut self, index: DbIndex) -> KeysMut<'_> {
        match self.tables.place_of(index) {
            Ok(at) => KeysMut::Table(&mut self.tables[at]),
            Err(_) => {
                let range = self.listed_range(index);
                KeysMut::Listed(&mut self.listed[range])
            }
        }
    }

    /// Iterates over the databases that have a table or keys, sorted by number.
    pub fn iter(&self) -> impl Iterator<Item = (DbIndex, DbRef<'_>)> {
        let mut tables = self.tables.iter().peekable();
        let mut lists = self.listed.chunk_by(|one, other| one.db == other.db).peekable();
        std::iter::from_fn(move || match tables.next_if(|db| lists.peek().is_none_or(|keys| db.index < keys[0].db)) {
            Some(db) => Some((db.index, DbRef::Table(db))),
            None => lists.next().map(|keys| (keys[0].db, DbRef::Listed(keys))),
        })
    }

    /// Changes the length of the list, which keeps no spare memory.
    fn edit_list<R>(&mut self, edit: impl FnOnce(&mut Vec<ListedKey>) -> R) -> R {
        let mut keys = std::mem::take(&mut self.listed).into_vec();
        let result = edit(&mut keys);
        self.listed = keys.into();
        result
    }

    fn has_room_in_list(&self, db_keys: usize) -> bool {
        db_keys <= ListedKeys::DB_KEYS_MAX && self.listed.len() < LISTED_KEYS_MAX
    }

    fn add_to_list(&mut self, index: DbIndex, hash: u64, entry: Entry) -> EntryPosition {
        let (range, key) = (self.listed_range(index), ListedKey::new(index, hash, entry));
        self.edit_list(|keys| {
            keys.reserve_exact(1);
            keys.insert(range.end, key);
        });
        EntryPosition::new(range.len(), hash)
    }

    /// Adds an entry. The database must not contain its key.
    pub fn insert(&mut self, index: DbIndex, hash: u64, entry: Entry, hasher: &KeyHasher) -> EntryPosition {
        let at = match self.tables.place_of(index) {
            Ok(at) => at,
            Err(_) if self.has_room_in_list(self.listed_range(index).len() + 1) => {
                return self.add_to_list(index, hash, entry);
            }
            Err(at) => {
                let db = self.take(index);
                self.tables.insert(at, db);
                at
            }
        };
        self.tables[at].insert(hash, entry, hasher)
    }

    pub fn remove(&mut self, index: DbIndex, at: EntryPosition, hasher: &KeyHasher) -> Entry {
        if let Ok(table) = self.tables.place_of(index) {
            return self.tables[table].remove(at, hasher);
        }
        let place = self.listed_range(index).nth(at.index).expect("the position is valid");
        self.edit_list(|keys| keys.remove(place)).word.take()
    }

    /// Removes a database, and returns it as a table.
    pub fn take(&mut self, index: DbIndex) -> Db {
        if let Ok(at) = self.tables.place_of(index) {
            return self.tables.remove(at);
        }
        let range = self.listed_range(index);
        if range.is_empty() {
            return Db::with_index(index);
        }
        let listed = DbRef::Listed(&self.listed[range.clone()]);
        let (earliest_expiry_ms, expiring_keys) = (listed.earliest_expiry_ms(), listed.expiring_count() as u32);
        let expiring_hashes = listed.expiring_hash_count();
        let mut table = self
            .edit_list(|keys| EntryTable::of_few(keys.drain(range).map(|mut key| (key.word.tag(), key.word.take()))));
        (0..expiring_hashes).for_each(|_| table.count_expiring_hash(true));
        Db::from_table(index, table, earliest_expiry_ms, expiring_keys)
    }

    /// Adds a database, which must have neither a table nor keys here.
    pub fn put(&mut self, db: Db, hasher: &KeyHasher) {
        let index = db.index;
        let at = self.tables.place_of(index).expect_err("the database was taken");
        assert!(self.listed_range(index).is_empty(), "the database was taken");
        if db.table.bucket_count() == 1 && self.has_room_in_list(db.len()) {
            db.table.drain(|entry| _ = self.add_to_list(index, hasher.hash(entry.view().key()), entry));
        } else {
            self.tables.insert(at, db);
        }
    }

    /// Moves the list to a fuller page. Only the call for the first database of the list does this.
    pub fn defragment_list(&mut self, index: DbIndex, relocator: &mut Relocator) {
        if self.listed.first().is_some_and(|key| key.db == index) {
            relocator.relocate_slice(&mut self.listed);
        }
    }
}
