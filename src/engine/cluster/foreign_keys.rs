//! Removes the keys that this primary has in the slots of other shards, and keeps them out of snapshots.

use std::time::Duration;

use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::Topology;
use crate::cluster::topology::SlotOwner;
use crate::engine::memory::expiry;
use crate::engine::messages::background_events::BackgroundEvents;
use crate::engine::messages::notify;
use crate::engine::propagation::effect::del_effect_bytes;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::state::Engine;
use crate::store::entry_table::CURSOR_END;
use crate::store::lazyfree::LAZYFREE_QUEUE;
use crate::store::{DbIndex, SlotGuard, StoredEntry};

/// Replicas need a DEL for each key. So a database with more keys is removed in steps of about this size.
const KEYS_PER_LOCK: usize = 1000;
/// Time between two checks if a pause has ended.
const PAUSE_POLL: Duration = Duration::from_millis(5);

/// Why slots of other shards lose their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignSlots {
    /// Another node has taken them without a move. Only this removal continues while writes are paused.
    Lost,
    /// A move has taken them away or has failed, or their keys are stray.
    Moved,
    /// An atomic import of these slots has not received keys yet.
    BeforeImport,
}

impl ForeignSlots {
    fn contains(self, topology: &Topology, id: SlotId) -> bool {
        let is_needed =
            topology.is_importing(id) || (self != Self::BeforeImport && topology.moving.importing.contains(id));
        topology.owner(id) != SlotOwner::Myself && !is_needed && !topology.is_replica()
    }
}

impl Engine {
    /// Returns the slots that a snapshot file leaves out: an atomic move has not completed their keys, or removes them.
    pub fn unsaved_slots(&self) -> SlotSet {
        self.cluster
            .topology()
            .map(|topology| topology.moving.hidden.without(&topology.moving.stray))
            .unwrap_or_default()
    }

    /// Removes the keys of slots that another node has taken over without a move.
    pub fn drop_lost_keys(&self, slots: &SlotSet) {
        for id in slots.iter() {
            match self.remove_foreign_keys(id, ForeignSlots::Lost) {
                0 => {}
                count => {
                    let number = id.number();
                    tracing::warn!("The slot {number} has moved to another node. Its {count} keys are removed here.");
                }
            }
        }
    }

    /// Removes the keys of a slot in all databases, as long as it is one of `foreign`. Returns their number. Without
    /// cluster mode, each slot counts as foreign.
    pub fn remove_foreign_keys(&self, id: SlotId, foreign: ForeignSlots) -> usize {
        let (mut count, mut cursor, mut events) = (0, 0, BackgroundEvents::new(self, &self.config.load()));
        loop {
            let background = self.background_lock.lock();
            let shared_guard = self.global_lock.lock_shared(self.background_lane());
            if foreign != ForeignSlots::Lost && self.pause.current().is_some() {
                drop((shared_guard, background));
                std::thread::sleep(PAUSE_POLL);
                continue;
            }
            let mut slot = self.keyspace.lock(id);
            let is_foreign = self.cluster.topology().is_none_or(|topology| foreign.contains(&topology, id));
            let Some((index, _)) = slot.dbs().find(|(_, db)| is_foreign && !db.is_empty()) else { return count };
            let keys = self.remove_some_keys(id, &mut slot, index, &mut cursor);
            // Keys that have moved still exist. So they cause invalidations, but no keyspace events.
            let class = if foreign == ForeignSlots::Lost { notify::GENERIC } else { 0 };
            keys.iter().for_each(|key| events.key_changed(class, "del", index, key));
            count += keys.len();
        }
    }

    /// Removes a small database of a slot, or some keys of a large one, which are at `cursor`. Returns these keys.
    fn remove_some_keys(&self, id: SlotId, slot: &mut SlotGuard<'_>, index: DbIndex, cursor: &mut u64) -> Vec<Vec<u8>> {
        let (sink, now_ms) = (self.effect_sink(), clock::unix_ms());
        let propagator = Propagator::for_engine(self, sink.as_deref(), self.background_lane(), true);
        let db = slot.db(index).expect("the database has keys");
        let is_large = db.len() > 2 * KEYS_PER_LOCK && propagator.is_none_or(|propagator| propagator.is_running());
        if !is_large || *cursor >= CURSOR_END {
            *cursor = 0;
        }
        let mut keys = Vec::new();
        while *cursor < CURSOR_END && (!is_large || keys.len() < KEYS_PER_LOCK) {
            let keep = |entry: StoredEntry<'_>| keys.push(entry.key().to_vec());
            *cursor = db.scan(*cursor as u32, self.keyspace.hasher(), keep);
        }
        if is_large {
            let bytes = keys.iter().map(|key| del_effect_bytes(key)).sum();
            if propagator.is_some_and(|propagator| propagator.reserve_removal(bytes).is_err()) {
                // The log has stopped. The next step removes the whole database with one record.
                return Vec::new();
            }
            for key in &keys {
                expiry::delete_key(self, propagator, slot, id, index, key, now_ms);
            }
        } else {
            if self.keyspace.has_observers() {
                self.keyspace.notify_before_change(id, slot);
            }
            let db = slot.take_db(index);
            self.keyspace.number_unlogged_change(slot);
            if let Some(propagator) = propagator {
                propagator.propagate_slot_flush(slot, id, index, now_ms, &keys);
            }
            LAZYFREE_QUEUE.push(Box::new(db));
        }
        keys
    }
}
