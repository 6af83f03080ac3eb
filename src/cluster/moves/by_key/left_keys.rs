//! Keeps the keys that are left in an open slot after another shard has claimed it. They may be the only copy. So this
//! node marks the slot as importing, and an operator can move them.
//!
//! This needs a move that was known to be open. If the slot had left before the start of this node, its keys are stray.

use super::KeyMove;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::message::OpenSlot;
use crate::cluster::node::NodeKey;
use crate::cluster::state::{Changes, ClusterState};
use crate::cluster::step::Action;

/// For this time after an import, the source may still claim the slot.
const RECENT_IMPORT_MS: u64 = 60_000;

impl ClusterState {
    /// Returns true if another shard takes a slot that this node has just imported. This happens if the source gets a
    /// new epoch before it learns of the move, for example in a failover. Only this node has the keys.
    pub(in crate::cluster) fn undoes_import(&self, slot: SlotId, claimant: NodeKey) -> bool {
        let is_recent = |time_ms: &u64| self.environment.now_ms < time_ms + RECENT_IMPORT_MS;
        self.is_mine(slot)
            && self.key_moves.imported_ms.get(&slot).is_some_and(is_recent)
            && self.node(claimant).shard_id != self.myself().shard_id
    }

    /// Checks the slots that `target` has claimed. Until the result is known, the replicas treat them as open.
    pub(in crate::cluster) fn check_exports_to(&mut self, target: NodeKey, slots: SlotSet) {
        let peer = self.node(target).id;
        self.key_moves.unchecked_exports.extend(slots.iter().map(|slot| OpenSlot { slot, is_import: false, peer }));
        self.key_moves.running_export_checks += 1;
        self.actions.push(Action::CheckExports(Box::new(slots)));
    }

    /// Treats the moves of nodes.conf as open, if this node still owns their slots when it begins to serve clients.
    /// Called at each tick.
    pub(in crate::cluster) fn confirm_loaded_exports(&mut self) {
        let serves =
            || self.environment.now_ms < self.write_permission_until_ms() && !self.may_lack_writes_of_replicas();
        if self.key_moves.exports().next().is_some() && serves() {
            let open: SlotSet = self.key_moves.exports().map(|(slot, _)| slot).collect();
            self.key_moves.loaded_exports = self.key_moves.loaded_exports.without(&open);
        }
    }

    /// Completes [`Action::CheckExports`] for the `exported` slots. Marks the slots with keys as importing.
    ///
    /// An operator may have removed the owner of such a slot meanwhile. This node must not take the slot then: it would
    /// lose the slot again to the real owner, and remove the keys.
    pub fn finish_exports(&mut self, exported: &SlotSet, slots_with_keys: &SlotSet) {
        self.key_moves.running_export_checks -= 1;
        for slot in slots_with_keys.without(&self.key_moves.loaded_exports).iter() {
            let target = || self.find(&self.key_moves.unchecked_exports.iter().rfind(|open| open.slot == slot)?.peer);
            if let Some(owner) = self.owner(slot).or_else(target) {
                self.mark_as_importing(slot, owner);
            }
        }
        self.key_moves.unchecked_exports.retain(|open| !exported.contains(open.slot));
        self.key_moves.loaded_exports = self.key_moves.loaded_exports.without(exported);
        if !slots_with_keys.is_empty() {
            self.check_for_strays(slots_with_keys);
            self.ping_replicas();
        } else if let Some(owner) = exported.iter().find_map(|slot| self.owner(slot)) {
            self.follow_if_empty(owner);
        }
    }

    /// Keeps the keys that this primary has in a slot of `owner`, so that an operator can move them.
    pub(in crate::cluster) fn mark_as_importing(&mut self, slot: SlotId, owner: NodeKey) {
        if self.myself().is_primary() && owner != self.myself && self.importing_from(slot).is_none() {
            tracing::warn!("A move has left keys of the slot {} here. It is marked as importing.", slot.number());
            self.key_moves.open.insert(slot, KeyMove::importing_from(owner));
            self.changes.add(Changes::visible());
        }
    }
}
