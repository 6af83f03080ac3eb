//! Keeps the move of a slot intact during a failover. A slot is open while its keys move to another primary.
//!
//! The replica that replaces the source must know about the move. Otherwise it would treat the moved keys as missing,
//! and accept new values for them. So a primary lists its open slots in each heartbeat to a Cairn replica. After a
//! failover, the replica opens these slots, and the other primary continues the move with this replica.
//!
//! Valkey uses the replication stream for the same purpose. So between Valkey and Cairn, the primary sends each
//! CLUSTER SETSLOT in this stream. A full sync from Valkey lists the open slots. A partial sync does not repeat them,
//! so a replica stores them in nodes.conf. Both lists have this format, here with an export and an import:
//!
//! ```text
//! 7>id,8<id,
//! ```

use super::KeyMove;
use super::slot_change::SlotChange;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::message::{Header, OpenSlot};
use crate::cluster::node::NodeKey;
use crate::cluster::node_id::NodeId;
use crate::cluster::state::{Changes, ClusterState};
use crate::cluster::step::Action;
use crate::types::peer::Product;

impl OpenSlot {
    /// Returns true if the primary owns the slot that it imports, or no longer owns the slot that it exports.
    fn has_moved(&self, primary_is_owner: bool) -> bool {
        self.is_import == primary_is_owner
    }

    /// Returns `None` if the text is not a list of open slots.
    pub(in crate::cluster) fn parse_list(text: &str) -> Option<Vec<OpenSlot>> {
        let parse = |item: &str| {
            let (number, id) = item.split_once(['<', '>'])?;
            let slot = SlotId::new(number.parse().ok()?)?;
            Some(OpenSlot { slot, is_import: item.contains('<'), peer: NodeId::parse(id.as_bytes())? })
        };
        text.split_terminator(',').map(parse).collect()
    }

    pub(in crate::cluster) fn list_text(list: &[OpenSlot]) -> String {
        let item =
            |open: &OpenSlot| format!("{}{}{},", open.slot.number(), if open.is_import { '<' } else { '>' }, open.peer);
        list.iter().map(item).collect()
    }
}

impl ClusterState {
    /// Returns the open slots for a heartbeat to `receiver`.
    pub(in crate::cluster) fn open_slots_for(&self, receiver: Option<NodeKey>) -> Vec<OpenSlot> {
        if !receiver
            .map(|key| self.node(key))
            .is_some_and(|node| node.runs(Product::Cairn) && node.primary == Some(self.myself))
        {
            return Vec::new();
        }
        self.own_open_slots().chain(self.key_moves.unchecked_exports.iter().copied()).collect()
    }

    fn own_open_slots(&self) -> impl Iterator<Item = OpenSlot> {
        let open = self.key_moves.open.iter();
        open.map(|(slot, one)| OpenSlot { slot: *slot, is_import: one.is_import(), peer: self.node(one.peer()).id })
    }

    /// Returns the open slots that `primary` has taken over from this node, and does not list in its heartbeats.
    pub(in crate::cluster) fn open_slots_of_successor(&self, primary: NodeKey) -> Vec<OpenSlot> {
        let node = self.node(primary);
        let is_successor = self.myself().is_primary() && node.shard_id == self.myself().shard_id;
        self.own_open_slots().filter(|_| is_successor && !node.runs(Product::Cairn)).collect()
    }

    /// Updates the open slots of the primary from its heartbeat. `listed` is empty unless the primary is Cairn.
    pub(in crate::cluster) fn read_open_slots(&mut self, header: &Header, listed: &[OpenSlot]) {
        let mut open_slots = self.key_moves.open_on_primary.clone();
        for open in open_slots.iter().filter(|open| header.product == Product::Cairn && !open.is_import) {
            if !header.slots.contains(open.slot) {
                self.key_moves.exported_by_primary.insert(open.slot);
            }
        }
        // If keys were left, the primary lists the slot as importing.
        for open in listed {
            self.key_moves.exported_by_primary.remove(open.slot);
        }
        // Redis would never report that a slot is closed.
        let is_redis = header.product != Product::Cairn
            && !self.my_primary().is_some_and(|key| self.node(key).runs(Product::Valkey));
        open_slots.retain(|open| {
            // Only Cairn lists open slots, and only until their move is complete.
            let cannot_be_listed = header.product != Product::Cairn || open.has_moved(header.slots.contains(open.slot));
            let knows_new_owner = open.has_moved(self.owner(open.slot) == self.my_primary());
            cannot_be_listed && !knows_new_owner && !is_redis
        });
        open_slots.extend_from_slice(listed);
        self.set_open_slots_of_primary(open_slots);
    }

    /// Returns true if the list has changed.
    fn set_open_slots_of_primary(&mut self, open_slots: Vec<OpenSlot>) -> bool {
        let has_changed = self.key_moves.open_on_primary != open_slots;
        self.changes.topology |= has_changed;
        self.changes.config |= has_changed;
        self.key_moves.open_on_primary = open_slots;
        has_changed
    }

    /// Replaces the open slots of the primary after a full sync. `list` is empty if the full sync had none.
    pub fn read_open_slots_of_full_sync(&mut self, list: &[u8]) {
        if self.my_primary().is_none_or(|key| self.node(key).runs(Product::Cairn)) {
            return;
        }
        let open_slots = str::from_utf8(list).ok().and_then(OpenSlot::parse_list).unwrap_or_else(|| {
            tracing::warn!("The full sync has an invalid list of moving slots. This replica treats no slot as moving.");
            Vec::new()
        });
        self.changes.commitment |= self.set_open_slots_of_primary(open_slots);
    }

    /// Returns the slots that the primary of this replica is moving to another node. With each slot, returns the node
    /// to ask for a missing key: the target of the move, or the primary if this replica does not know the target.
    pub(in crate::cluster) fn exports_of_primary(&self) -> impl Iterator<Item = (SlotId, NodeKey)> {
        self.key_moves.open_on_primary.iter().filter(|open| !open.is_import).filter_map(|open| {
            let primary = self.my_primary()?;
            let target = self.find(&open.peer).map(|peer| self.successor_of(peer).unwrap_or(peer));
            Some((open.slot, target.unwrap_or(primary)))
        })
    }

    pub(in crate::cluster) fn is_primary_importing(&self) -> bool {
        self.key_moves.open_on_primary.iter().any(|open| open.is_import) || self.has_atomic_import()
    }

    /// Returns true if a replica of this node needs CLUSTER SETSLOT in the replication stream.
    pub fn has_valkey_replica(&self) -> bool {
        self.replicas_of(self.myself).any(|(_, node)| node.runs(Product::Valkey))
    }

    /// Reads a CLUSTER SETSLOT from the replication stream. It opens or closes a slot. Owners only change by messages
    /// of the bus, because the stream can lag behind.
    pub fn read_slot_change_of_primary(&mut self, slot: SlotId, change: SlotChange) {
        let Some(primary) = self.my_primary().map(|key| self.node(key)).filter(|node| !node.runs(Product::Cairn))
        else {
            return;
        };
        let primary_id = primary.id;
        // Keep a completed move until the bus confirms the new owner.
        let is_completed =
            |open: &OpenSlot| matches!(change, SlotChange::OwnedBy(owner) if open.has_moved(owner == primary_id));
        let mut open_slots = self.key_moves.open_on_primary.clone();
        open_slots.retain(|open| open.slot != slot || is_completed(open));
        if let SlotChange::ImportingFrom(peer) | SlotChange::MigratingTo(peer) = change {
            let is_import = matches!(change, SlotChange::ImportingFrom(_));
            open_slots.push(OpenSlot { slot, is_import, peer });
        }
        // After a restart, the stream may continue behind this command.
        self.changes.commitment |= self.set_open_slots_of_primary(open_slots);
    }

    /// Opens the slots that were open on the old primary. This node must already own the slots of the old primary.
    pub(in crate::cluster) fn inherit_open_slots(&mut self) {
        self.key_moves.loaded_exports = SlotSet::default();
        for OpenSlot { slot, is_import, peer } in std::mem::take(&mut self.key_moves.open_on_primary) {
            let Some(peer) = self
                .find(&peer)
                .map(|peer| self.successor_of(peer).unwrap_or(peer))
                .filter(|peer| *peer != self.myself)
            else {
                continue;
            };
            match (is_import, self.is_mine(slot)) {
                (true, false) => {
                    self.key_moves.open.insert(slot, KeyMove::Importing { source: peer, is_inherited: true });
                }
                (false, true) => {
                    self.key_moves.open.insert(slot, KeyMove::Migrating { target: peer });
                }
                // The target has taken the slot, but the old primary may have had keys left.
                (false, false) if self.is_synced() && !self.key_moves.exported_by_primary.contains(slot) => {
                    self.check_exports_to(peer, [slot].into_iter().collect());
                }
                (false, false) | (true, true) => {}
            }
        }
    }

    /// Handles the keys that this new primary has in slots of other shards. If the old primary had moved them, this
    /// node has only missed their deletion. The keys of other slots may be stray.
    pub(in crate::cluster) fn check_inherited_keys(&mut self) {
        self.actions.push(Action::DropKeys(Box::new(std::mem::take(&mut self.key_moves.exported_by_primary))));
        self.check_for_strays(&SlotSet::all());
    }

    /// Takes the importing slots that the replaced primary of this shard claims. That node had completed their move
    /// just before it failed. Clients have written to this node since, so only this node has the current keys.
    pub(in crate::cluster) fn complete_inherited_imports(&mut self, claimant: NodeKey, epoch: u64, claimed: &SlotSet) {
        // Only the successor may do this. With a new epoch, the replaced primary would take back the whole shard.
        let myself = self.myself();
        if myself.shard_id != self.node(claimant).shard_id || myself.config_epoch <= epoch {
            return;
        }
        // The claim could also be from the time before the slot left this shard. Then the old primary was not importing
        // the slot, and its epoch is not higher than that of the source.
        let is_complete = |(slot, one): &(&SlotId, &KeyMove)| {
            let KeyMove::Importing { source, is_inherited } = **one else { return false };
            claimed.contains(**slot) && source != claimant && (is_inherited || self.node(source).config_epoch < epoch)
        };
        let mut complete: SlotSet = self.key_moves.open.iter().filter(is_complete).map(|(slot, _)| *slot).collect();
        // A replica of Redis does not know the imports of its primary. It has only their keys.
        let is_newer = |owner: NodeKey| owner != claimant && self.node(owner).config_epoch < epoch;
        let stray = self.moves.strays.slots.common(claimed);
        complete.extend(stray.iter().filter(|slot| self.owner(*slot).is_some_and(is_newer)));
        if !complete.is_empty() {
            self.add_slots(&complete);
            self.key_moves.imported_ms.extend(complete.iter().map(|slot| (slot, self.environment.now_ms)));
            self.take_next_epoch();
            self.broadcast_pong(|_, _| true);
        }
    }

    /// Updates the targets of all moves after a failover.
    pub(in crate::cluster) fn follow_replaced_targets(&mut self) {
        let replace = |(slot, old)| Some((slot, KeyMove::Migrating { target: self.successor_of(old)? }));
        let replaced: Vec<_> = self.key_moves.exports().filter_map(replace).collect();
        if !replaced.is_empty() {
            self.key_moves.open.extend(replaced);
            self.changes.add(Changes::visible());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn lists_are_read_back_equal_and_damaged_lists_are_refused() {
        let mut rng = Rng::from_seed(1);
        for length in 0..50 {
            let open = |_| OpenSlot {
                slot: SlotId::new(rng.below(16_384) as _).unwrap(),
                is_import: rng.below(2) == 0,
                peer: NodeId::random(&mut rng),
            };
            let list: Vec<OpenSlot> = (0..length).map(open).collect();
            assert_eq!(OpenSlot::parse_list(&OpenSlot::list_text(&list)), Some(list));
        }
        for text in [",", "7", "7>", ">ID,", "16384>ID,", "7=ID,", "7><ID,", "7>ID,,", "7>IDa,"] {
            assert_eq!(OpenSlot::parse_list(&text.replace("ID", &"a".repeat(40))), None, "{text}");
        }
    }
}
