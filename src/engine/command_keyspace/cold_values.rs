//! Reads the cold values that a command meets while it holds their slots. This is the exception: a request usually waits
//! for its values before it runs. See `execution/cold_values.rs`.

use super::{CommandKeyspace, KeyLocation};
use crate::store::entry_table::EntryPosition;

impl CommandKeyspace<'_> {
    /// Loads the value of an entry if it is cold. After an error it stays cold, so [`crate::store::StoredEntry::load`] fails.
    #[inline(always)]
    pub(super) fn warm(&mut self, location: KeyLocation, at: EntryPosition) {
        if self.shared_keyspace.has_tiers() {
            self.warm_if_cold(location, at);
        }
    }

    #[inline(never)]
    fn warm_if_cold(&mut self, location: KeyLocation, at: EntryPosition) {
        let slot = self.slots.slot(location.slot);
        if let Some(position) = slot.db_or_empty(self.db).entry(at).position().filter(|_| !self.ignores_values) {
            slot.warm(self.db, at);
            self.total_loaded_bytes = self.total_loaded_bytes.saturating_add(position.bytes() as u32);
            self.loaded_bytes = self.loaded_bytes.saturating_add(position.bytes() as u32);
        }
    }

    pub(super) fn warm_key(&mut self, key: &[u8]) {
        let location = self.locate(key);
        if let Some(at) = self.slots.slot(location.slot).db_or_empty(self.db).find(location.hash, key) {
            self.warm(location, at);
        }
    }

    /// Cools the values in the locked slots if many were loaded. So a script or a sort can read more than fits into
    /// memory. The caller must need none of the values that it has looked up.
    #[inline]
    pub fn release_loaded_values(&mut self) {
        let is_much = |bytes| self.shared_keyspace.tiers().is_some_and(|tiers| bytes > tiers.limits.value_bytes_max);
        if self.loaded_bytes > 0 && is_much(self.loaded_bytes as usize) {
            self.loaded_bytes = 0;
            self.slots.touched_slots().into_iter().for_each(|id| self.slots.slot(id).cool_all());
        }
    }
}
