//! Handles the claims of other nodes to slots. If two nodes claim a slot, the higher epoch wins.

use super::moves::by_key::KeyMove;
use super::node::NodeKey;
use super::node_id::NodeId;
use super::own_data::OwnData;
use super::position::ShardData;
use super::state::ClusterState;
use super::step::{Action, Origin};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;

impl ClusterState {
    /// Reads the slots that a primary claims with this epoch. If this node or its primary loses its last slot, this
    /// node becomes a replica of the new owner.
    pub(super) fn read_claims(&mut self, claimant: NodeKey, epoch: u64, slots: &SlotSet) {
        if claimant == self.myself {
            return;
        }
        self.complete_inherited_imports(claimant, epoch, slots);
        let my_shard = if self.myself().is_primary() { Some(self.myself) } else { self.my_primary() };
        let (mut taken_from_my_shard, mut claimed, mut lost) = (0, 0, SlotSet::default());
        let (mut exported, targets) = (SlotSet::default(), self.key_moves.exports().collect::<Vec<_>>());
        let (accepted, refused) = self.claims_decided_by_moves(claimant, epoch);
        for slot in SlotId::all() {
            let owner = self.owner(slot);
            if !slots.contains(slot) {
                // The slot keeps its owner until another node claims it. Otherwise clients would get errors meanwhile.
                if owner == Some(claimant) {
                    self.unclaimed.insert(slot);
                }
                continue;
            }
            claimed += 1;
            if owner == Some(claimant) {
                self.unclaimed.remove(slot);
                continue;
            }
            let is_free =
                owner.is_none_or(|owner| self.node(owner).config_epoch < epoch) || self.unclaimed.contains(slot);
            if accepted.contains(slot) || is_free && !refused.contains(slot) {
                // The keys of an importing slot come from its new owner now.
                if let Some(KeyMove::Importing { source, .. }) = self.key_moves.open.get_mut(&slot) {
                    *source = claimant;
                }
                taken_from_my_shard += usize::from(owner.is_some() && owner == my_shard);
                if self.key_moves.end_export(slot) {
                    exported.insert(slot);
                } else if accepted.contains(slot) {
                    // The atomic move removes the keys.
                } else if self.undoes_import(slot, claimant) {
                    // The source still sends clients here with ASK.
                    self.key_moves.open.insert(slot, KeyMove::importing_from(claimant));
                    exported.insert(slot);
                } else if owner == Some(self.myself) {
                    lost.insert(slot);
                }
                self.set_owner(slot, Some(claimant));
            }
        }
        let shard_is_empty = my_shard.is_some_and(|key| self.node(key).slot_count == 0);
        let may_follow = self.settings.allow_replica_migration || claimed == taken_from_my_shard;
        let successor = my_shard.and_then(|key| self.successor_of(key));
        if successor.is_some() {
            // The successor continues these moves. This node follows it in the same step.
            self.key_moves.open.extend(targets.into_iter().map(|(slot, target)| (slot, KeyMove::Migrating { target })));
        }
        // A primary with an import stays a primary. So its replicas must stay, too.
        let is_from_my_shard =
            self.promoted_sibling == Some(claimant) || self.node(claimant).shard_id == self.myself().shard_id;
        let stays_with_primary = self.myself().is_replica() && self.is_primary_importing() && !is_from_my_shard;
        // A node discards its keys when it becomes a replica. So after a move, it first checks that no keys are left.
        let may_have_keys = !exported.is_empty() || self.has_slots_or_imports() || stays_with_primary;
        let may_have_only_copy = successor.is_none() && lost.is_empty() && may_have_keys;
        if taken_from_my_shard > 0 && shard_is_empty && may_follow && !may_have_only_copy {
            // If a failover and a move happened together, this node stays in its shard.
            let primary = successor.unwrap_or(claimant);
            tracing::warn!("All slots have moved. This node becomes a replica of {}.", self.node(primary).id);
            let is_drained = self.myself().is_primary() && successor.is_none() && lost.is_empty();
            self.become_replica(primary, is_drained);
        } else {
            if !lost.is_empty() {
                self.actions.push(Action::DropKeys(Box::new(lost)));
            }
            if !exported.is_empty() {
                self.check_exports_to(claimant, exported);
            }
        }
    }

    /// Makes this primary a replica of `owner` if it has no slots, no imports and no running export checks. Does
    /// nothing if `cluster-allow-replica-migration` is off.
    pub(super) fn follow_if_empty(&mut self, owner: NodeKey) {
        let is_empty = self.myself().is_primary() && !self.has_slots_or_imports();
        if is_empty && self.key_moves.running_export_checks == 0 && self.settings.allow_replica_migration {
            tracing::warn!("The last slot has moved to {}. This node becomes its replica.", self.node(owner).id);
            self.become_replica(owner, true);
        }
    }

    /// Makes this node a replica of `primary`. This node must have no slots.
    pub(super) fn follow(&mut self, primary: NodeKey) {
        self.become_replica(primary, false);
    }

    /// `is_drained` is true if this primary has moved all its keys away.
    fn become_replica(&mut self, primary: NodeKey, is_drained: bool) {
        assert!(!self.myself().has_slots(), "a primary with slots becomes a replica");
        let open_slots = self.open_slots_of_successor(primary);
        if self.myself().is_primary() {
            self.key_moves.open.clear();
            self.replaced_ms = 0;
        }
        let stays_member = self.keeps_acknowledged_writes() && self.node(primary).shard_id == self.myself().shard_id;
        let is_same_shard = stays_member || [self.my_primary(), self.promoted_sibling].contains(&Some(primary));
        if !is_same_shard {
            self.set_own_data(OwnData::Doubtful);
            self.abandon_moves();
            self.key_moves.open_on_primary.clear();
            self.key_moves.exported_by_primary = SlotSet::default();
        }
        self.key_moves.open_on_primary.extend(open_slots);
        if self.my_primary() != Some(primary) {
            // `environment` was computed before this change. This node has no data of its new primary yet.
            let has_data = is_same_shard && self.environment.data != ShardData::Missing;
            self.environment.data = if has_data { ShardData::Earlier } else { ShardData::Missing };
            self.reset_announcement();
        }
        self.set_replica(self.myself, Some(primary));
        self.changes.commitment = true;
        self.reset_manual_failover();
        let address = self.replication_address(self.node(primary));
        let origin = match (is_same_shard, is_drained) {
            (true, _) => Origin::SameShard,
            (false, true) => Origin::DrainedShard,
            (false, false) => Origin::OtherShard,
        };
        self.actions.push(Action::Follow { address, origin });
        // Announce the new role now. Otherwise other nodes would learn only seconds later that the primary has this
        // replica.
        self.broadcast_pong(|_, _| true);
    }

    /// Handles a message about a newer owner of some slots: the node `id`, with `epoch`.
    pub(super) fn on_update(&mut self, id: NodeId, epoch: u64, slots: &SlotSet) {
        let Some(key) = self.find(&id).filter(|key| *key != self.myself) else { return };
        if self.node(key).config_epoch >= epoch {
            return self.complete_inherited_imports(key, epoch, slots);
        }
        self.raise_epoch_of(key, epoch);
        self.set_primary(key);
        self.read_claims(key, epoch, slots);
        self.follow_successors();
    }
}
