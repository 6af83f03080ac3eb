//! Records which slots each database uses. So a scan of a small database can skip all other slots.
//!
//! Databases whose numbers differ by a multiple of 64 form a *group*. A group shares two sets of slots (4 KB).
//! `occupied_slots.rs` explains when a slot enters and leaves a set.

use std::sync::atomic::{AtomicU64, Ordering};

use super::key_counts::DbCounts;
use super::occupied_slots::OccupiedSlots;
use super::{DbIndex, DbRef, SlotData};
use crate::base::key_slot::SlotId;

const GROUPS_MAX: DbIndex = 64;

/// The slots of one group of databases.
pub struct DbSlots {
    pub with_keys: OccupiedSlots,
    pub with_expiries: OccupiedSlots,
    /// Upper bound of the keys of one database in one slot. RANDOMKEY lowers it, and may miss a concurrent insert.
    pub keys_bound: AtomicU64,
    /// The group has the databases with `index & mask == group`.
    group: DbIndex,
    mask: DbIndex,
}

impl DbSlots {
    /// Returns all groups. Their number is a power of two.
    pub(super) fn groups(database_count: DbIndex) -> Box<[DbSlots]> {
        let count = database_count.min(GROUPS_MAX).next_power_of_two();
        let new = |group| {
            let (with_keys, with_expiries) = (OccupiedSlots::new(), OccupiedSlots::new());
            DbSlots { with_keys, with_expiries, keys_bound: AtomicU64::new(0), group, mask: count - 1 }
        };
        (0..count).map(new).collect()
    }

    /// Records that the counts of a database have changed in a locked slot.
    #[inline]
    pub(super) fn record(&self, id: SlotId, before: DbCounts, after: DbCounts) {
        if before.keys == 0 && after.keys > 0 {
            self.with_keys.insert(id);
        }
        if before.expiring_keys == 0 && after.expiring_keys > 0 {
            self.with_expiries.insert(id);
        }
        if after.keys > self.keys_bound.load(Ordering::Relaxed) {
            self.keys_bound.fetch_max(after.keys.next_power_of_two(), Ordering::Relaxed);
        }
    }

    /// Returns the databases of this group in a slot.
    pub fn dbs_in<'s>(&self, slot: &'s SlotData) -> impl Iterator<Item = DbRef<'s>> {
        slot.dbs().filter(|(index, _)| index & self.mask == self.group).map(|(_, db)| db)
    }

    /// Removes a locked slot from the sets to which it no longer belongs.
    pub fn prune(&self, id: SlotId, slot: &SlotData) {
        if self.dbs_in(slot).all(DbRef::is_empty) {
            self.with_keys.remove(id);
        }
        if self.dbs_in(slot).all(|db| db.expiring_count() == 0) {
            self.with_expiries.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::KeyHasher;
    use crate::store::{Entry, Keyspace, StringEncoding};

    #[test]
    fn a_slot_stays_in_the_sets_while_a_database_of_the_group_needs_it() {
        let (keyspace, id) = (Keyspace::new(100, KeyHasher::from_seed(1, 2)), SlotId::of_key(b"key"));
        let mut slot = keyspace.lock(id);
        for (index, expiry_ms) in [(0, Some(5)), (1, None), (1 + GROUPS_MAX, Some(5))] {
            let entry = Entry::new_string(b"key", b"", expiry_ms, StringEncoding::Auto, 0);
            slot.db_mut(index).insert(keyspace.hasher().hash(b"key"), entry);
        }
        let sets = |index, slot: &SlotData| {
            let db_slots = keyspace.slots_of(index);
            db_slots.prune(id, slot);
            (db_slots.with_keys.contains(id), db_slots.with_expiries.contains(id))
        };
        assert_eq!((sets(1, &slot), sets(2, &slot)), ((true, true), (false, false)));
        slot.swap_dbs(2, 1 + GROUPS_MAX);
        assert_eq!((sets(1 + GROUPS_MAX, &slot), sets(2, &slot)), ((true, false), (true, true)));
        slot.take_db(1);
        assert_eq!((sets(0, &slot), sets(1, &slot)), ((true, true), (false, false)));
    }
}
