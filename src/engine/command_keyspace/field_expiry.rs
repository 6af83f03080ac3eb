//! Expiry of hash fields.

use smallvec::SmallVec;

use super::{CommandKeyspace, Intent, LOADED};
use crate::engine::messages::notify;
use crate::engine::propagation::effect::hdel_effect_bytes;
use crate::store::entry_table::scan_position;
use crate::store::hash::HashMut;
use crate::store::lazyfree;

impl CommandKeyspace<'_> {
    /// Removes expired fields of a hash. This is a separate change, before the changes of the command. Removes the key
    /// if the hash is empty afterwards. Does nothing if `on_expired` keeps the fields.
    #[cold]
    pub fn expire_fields<N: AsRef<[u8]>>(&mut self, intent: Intent, key: &[u8], names: &[N]) {
        let (location, Some(at)) = self.find_no_touch(Intent::Read, key) else { return };
        if names.is_empty()
            || !self.on_expired.removes(intent)
            || !self.pending_effects.can_delete_expired(hdel_effect_bytes(key, names))
        {
            return;
        }
        let index = self.db;
        let is_empty = self.db_for_item_change(location).update(at, |entry| {
            HashMut::for_removal(entry).remove_all(names);
            entry.view().is_empty_collection()
        });
        let is_empty = is_empty.expect(LOADED);
        if is_empty {
            lazyfree::free_entry(self.db_for_change(location).remove(at));
        }
        // The result only says if clients are blocked on the key. It is ignored, because no command blocks on a hash.
        let _ = self.slots.slot(location.slot).touch_watched_key(index, key);
        self.shared_keyspace.number_unlogged_change(self.slots.slot(location.slot));
        self.stats.expired_fields.add(names.len() as u64);
        let mut effect: SmallVec<[&[u8]; 8]> = SmallVec::from_slice(&[b"HDEL", key]);
        effect.extend(names.iter().map(AsRef::as_ref));
        self.add_own_removal(location.slot, index, &effect);
        self.add_key_change(key, true);
        self.notify_fields("hexpired", key, names);
        if is_empty {
            self.notify(notify::GENERIC, "del", key);
        }
    }

    /// Records a new expiry of a hash field or of the producers of a stream, so that the expiry cycle finds it.
    pub fn track_field_expiry(&mut self, key: &[u8], expiry_ms: u64) {
        let location = self.locate(key);
        self.db_for_item_change(location).update_earliest_expiry(scan_position(location.hash), expiry_ms);
        self.track_expiry(key, expiry_ms);
    }
}
