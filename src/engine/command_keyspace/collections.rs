//! Access to collections: checks the type of a key, changes the collection in place, and removes the key if the
//! collection is empty.

use super::{CommandKeyspace, Intent, KeyLocation, LOADED};
use crate::engine::messages::notify;
use crate::resp::ReplyError;
use crate::store::entry_table::EntryPosition;
use crate::store::lazyfree;
use crate::store::stream::Stream;
use crate::store::{CollectionValue, Entry, EntryRef, StoredEntry, ValueType};

/// Loads the value of an entry. Fails if its type is not `value_type`.
#[inline]
fn of_type(entry: StoredEntry<'_>, value_type: ValueType) -> Result<EntryRef<'_>, ReplyError> {
    if entry.has_type(value_type) { Ok(entry.load()?) } else { Err(ReplyError::WrongType) }
}

impl CommandKeyspace<'_> {
    /// Returns the collection of a key for a read command. Counts a hit or a miss, and updates the access time.
    #[inline]
    pub fn read_collection(&mut self, key: &[u8], value_type: ValueType) -> Result<Option<EntryRef<'_>>, ReplyError> {
        self.read(key).map(|entry| of_type(entry, value_type)).transpose()
    }

    /// Returns the collection of a key for a command that will change it.
    #[inline]
    pub fn collection_for_change(
        &mut self,
        key: &[u8],
        value_type: ValueType,
    ) -> Result<Option<EntryRef<'_>>, ReplyError> {
        let (location, at) = self.find(key);
        let Some(at) = at else { return Ok(None) };
        of_type(self.entry(location, at), value_type).map(Some)
    }

    /// Returns the entry of a key that the command has already looked up. Takes `&self`, so that a command can read
    /// several entries at once.
    pub fn found_entry(&self, key: &[u8]) -> Option<StoredEntry<'_>> {
        let location = self.locate(key);
        let db = self.slots.used_slot(location.slot)?.db(self.db)?;
        db.find(location.hash, key).map(|at| db.entry(at)).filter(|entry| !entry.is_expired(self.now_ms()))
    }

    /// Like [`CommandKeyspace::found_entry`], for a key whose value the command has already loaded or written.
    pub fn loaded_entry(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.found_entry(key).map(|entry| entry.load().expect(LOADED))
    }

    /// Lets `change` edit the collection of a key, if the key exists. `change` returns the number of changes and a
    /// result. Removes the key if the collection is empty afterwards.
    #[inline]
    pub fn edit<R>(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        change: impl FnOnce(&mut Entry) -> (u64, R),
    ) -> Result<Option<R>, ReplyError> {
        let (location, at) = self.find(key);
        let Some(at) = at else { return Ok(None) };
        of_type(self.entry(location, at), value_type)?;
        Ok(Some(self.edit_at(location, at, key, change)))
    }

    /// Like [`CommandKeyspace::edit`], but creates a missing key with an empty listpack.
    #[inline]
    pub fn edit_or_create<R>(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        change: impl FnOnce(&mut Entry) -> (u64, R),
    ) -> Result<R, ReplyError> {
        self.edit_or_insert(key, value_type, || CollectionValue::empty(value_type), change)
    }

    /// Like [`CommandKeyspace::edit`], but creates a missing key with the result of `make`.
    #[inline]
    pub fn edit_or_insert<R>(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        make: impl FnOnce() -> CollectionValue,
        change: impl FnOnce(&mut Entry) -> (u64, R),
    ) -> Result<R, ReplyError> {
        let (location, at) = self.find_for(Intent::Write, key);
        let at = match at {
            Some(at) => {
                of_type(self.entry(location, at), value_type)?;
                at
            }
            None => self.insert_collection(location, key, make()),
        };
        Ok(self.edit_at(location, at, key, change))
    }

    /// Replaces the whole collection of a key with `replace`, or creates a missing key with the result of `make`. The key
    /// keeps its expiry.
    #[inline]
    pub fn replace_or_insert(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        make: impl FnOnce() -> CollectionValue,
        replace: impl FnOnce(&mut Entry),
    ) -> Result<(), ReplyError> {
        let (location, at) = self.find_for(Intent::Write, key);
        if let Some(at) = at {
            of_type(self.entry(location, at), value_type)?;
            self.db_for_change(location).update(at, replace)?;
        } else {
            self.insert_collection(location, key, make());
        }
        self.signal_modified_key(location, key);
        Ok(())
    }

    #[inline]
    fn insert_collection(&mut self, location: KeyLocation, key: &[u8], value: CollectionValue) -> EntryPosition {
        let entry = value.into_entry(key, None, self.new_key_lru());
        let at = self.db_for_change(location).insert(location.hash, entry);
        self.notify(notify::NEW, "new", key);
        at
    }

    /// Lets `change` edit the consumer groups or the last ID of a stream. `change` returns the number of changes and a
    /// result. As in Redis, clients that watch or track the key do not see these changes, because the entries of the
    /// stream stay the same.
    pub fn edit_stream_state<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Stream) -> (u64, R),
    ) -> Result<Option<R>, ReplyError> {
        let (location, at) = self.find(key);
        let Some(at) = at else { return Ok(None) };
        of_type(self.entry(location, at), ValueType::Stream)?;
        let (changes, result) =
            self.db_for_item_change(location).update(at, |entry| change(entry.downcast_large_mut::<Stream>()))?;
        if changes > 0 {
            self.record_change(location, key);
            self.count_changes(location, changes);
        }
        Ok(Some(result))
    }

    #[inline]
    fn edit_at<R>(
        &mut self,
        location: KeyLocation,
        at: EntryPosition,
        key: &[u8],
        change: impl FnOnce(&mut Entry) -> (u64, R),
    ) -> R {
        let ((changes, result), is_empty) = self
            .db_for_item_change(location)
            .update(at, |entry| (change(entry), entry.view().is_empty_collection()))
            .expect(LOADED);
        if is_empty {
            lazyfree::free_entry(self.db_for_change(location).remove(at));
        }
        self.removed_empty_key = is_empty;
        if changes > 0 {
            self.signal_modified_key(location, key);
            self.changes += changes - 1;
        } else {
            self.slots.slot(location.slot).note_empty_edit(self.db, key);
        }
        result
    }
}
