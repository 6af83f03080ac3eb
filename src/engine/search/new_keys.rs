//! The keys that were written after the creation of an index with SKIPINITIALSCAN. Only these keys may be deleted with
//! the index.
//!
//! No file and no full sync has this knowledge. After a load or a move, a slot is *mixed*: its old keys and its new keys
//! look the same. Then the index has all keys of the slot, as in Redis after a load, so that no query misses a new key.
//! But a key counts as new only after its next write.
//!
//! The caller must hold the lock of the slot that it names.

use std::collections::HashSet;

use dashmap::DashMap;
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::key_slot::SlotId;
use crate::base::random;
use crate::base::slot_set::SlotSet;
use crate::cluster::Topology;

pub(super) struct NewKeys {
    /// A hash of each new key that exists.
    hashes: DashMap<SlotId, HashSet<u64>>,
    seed: u64,
    mixed: RwLock<SlotSet>,
    /// The slots that this shard had at first. In other slots, a write can be a part of a move, even if the topology says
    /// that the move has ended: a replica can get the topology before the writes.
    first_slots: SlotSet,
}

impl NewKeys {
    pub fn new(mixed: SlotSet, topology: Option<&Topology>) -> NewKeys {
        let mut first_slots = SlotSet::default();
        SlotId::all().filter(|id| is_settled(topology, *id)).for_each(|id| _ = first_slots.insert(id));
        NewKeys { hashes: DashMap::new(), seed: random::below(u64::MAX), mixed: RwLock::new(mixed), first_slots }
    }

    pub fn contains(&self, id: SlotId, key: &[u8]) -> bool {
        self.hashes.get(&id).is_some_and(|hashes| hashes.contains(&self.hash(key)))
    }

    /// Returns false if the key is known to be old.
    pub fn may_contain(&self, id: SlotId, key: &[u8]) -> bool {
        self.contains(id, key) || self.mixed.read().contains(id)
    }

    /// Returns true if no slot is mixed.
    pub fn knows_all(&self) -> bool {
        self.mixed.read().is_empty()
    }

    pub fn on_write(&self, id: SlotId, key: &[u8], topology: Option<&Topology>) {
        if self.first_slots.contains(id) && is_settled(topology, id) {
            self.hashes.entry(id).or_default().insert(self.hash(key));
        } else if !self.may_contain(id, key) {
            self.mixed.write().insert(id);
        }
    }

    pub fn on_removal(&self, id: SlotId, key: &[u8]) {
        self.hashes.remove_if_mut(&id, |_, hashes| hashes.remove(&self.hash(key)) && hashes.is_empty());
    }

    /// Must be called if any key of the slot may have been replaced.
    pub fn on_replaced_slot(&self, id: SlotId) {
        self.hashes.remove(&id);
        self.mixed.write().insert(id);
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }
}

/// Returns true if the slot belongs to this shard, and no move can copy keys into it.
fn is_settled(topology: Option<&Topology>, id: SlotId) -> bool {
    topology.is_none_or(|topology| {
        topology.is_in_my_shard(id) && topology.migrating_to(id).is_none() && !topology.moving.hidden.contains(id)
    })
}
