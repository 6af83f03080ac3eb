//! A primary can return with an old copy of nodes.conf. This copy can lack its promotion, its epoch, and moves of slots.
//! Its replicas still follow it, so the shard has no primary. The node therefore becomes the primary again, only to hand this
//! role to a replica. Until then, it serves neither clients nor replicas. Without `replica-acks`, it can detect only a
//! forgotten promotion.
//!
//! | source | what the node learns |
//! |---|---|
//! | the newest in-sync set of its shard | it has announced this set itself, so no other node has replaced it |
//! | the heartbeat of a replica that follows it | its epoch and its slots |
//!
//! The node must take the epoch and the slots together. With only the epoch, it would take back slots that have moved away.

use super::message::{Header, cairn_flag};
use super::node::{Node, NodeKey, flag};
use super::own_data::OwnData;
use super::state::ClusterState;
use super::step::Action;
use crate::base::slot_set::SlotSet;

/// Returns true if another node has sent no heartbeat yet, but is not suspected. Its role is still unknown.
fn is_unheard(node: &Node) -> bool {
    node.product.is_none() && !node.has(flag::MYSELF | flag::SUSPECTED | flag::FAILED)
}

impl ClusterState {
    /// Returns true if the sender and this node each name the other as their primary, and the directory of this node may be
    /// an old copy. Until the roles are clear, this node keeps its record of the sender's epoch and slots.
    pub(super) fn may_have_forgotten_promotion(&self, sender: NodeKey, header: &Header) -> bool {
        let is_cycle = self.my_primary() == Some(sender) && header.primary == Some(self.myself().id);
        is_cycle && !self.has_proven_data() && (self.settings.replica_acks > 0 || self.has_forgotten_role(header))
    }

    /// Returns true if the heartbeat of a replica shows that nodes.conf is an old copy: it lacks a promotion of this node,
    /// or it may lack a move of slots.
    fn has_forgotten_role(&self, header: &Header) -> bool {
        let myself = self.myself();
        if header.primary != Some(myself.id) || header.config_epoch <= myself.config_epoch || header.slots.is_empty() {
            return false;
        }
        let Some(set) = self.in_sync_set(myself) else {
            let is_replaced =
                |primary: &Node| primary.config_epoch < header.config_epoch && primary.slots.intersects(&header.slots);
            let is_unsynced = self.settings.replica_acks == 0 && !self.has_proven_data();
            return is_unsynced && self.my_primary().is_some_and(|key| is_replaced(self.node(key)));
        };
        let lacks_promotion = set.version.epoch > myself.config_epoch;
        let may_lack_move = myself.is_primary() && !self.has_proven_data();
        set.primary == myself.id && set.version.epoch <= header.config_epoch && (lacks_promotion || may_lack_move)
    }

    /// Returns true if this primary has forgotten its promotion in a shard without `replica-acks`. Its replicas have all
    /// writes since the copy of its directory, so one of them must take over.
    pub(crate) fn awaits_successor(&self) -> bool {
        self.has_resumed_role && self.settings.replica_acks == 0 && self.has_slots_or_imports()
    }

    /// Returns the nodes that may have the writes since the promotion that this primary has forgotten. A replica that has
    /// failed still counts, because it would discard these writes when it returns.
    pub(super) fn replicas_with_later_writes(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        let is_member = |node: &Node| node.shard_id == self.myself().shard_id;
        let may_have_writes = move |node: &Node| {
            let has_gap = node.has_announced(cairn_flag::LACKS_WRITES | cairn_flag::DECLINES_TAKEOVER);
            // At its start, this node says that it is a replica. Valkey and Redis may then follow the primary that it names.
            let is_indirect = node.product.is_some() && node.primary.is_some_and(|key| is_member(self.node(key)));
            (node.primary == Some(self.myself) || is_indirect) && !has_gap || is_member(node) && is_unheard(node)
        };
        let nodes = self.awaits_successor().then(|| self.nodes()).into_iter().flatten();
        nodes.filter(move |(_, node)| may_have_writes(node))
    }

    /// Returns true if this primary waits for a successor, and another working replica may have more data than
    /// `replica`. As in an election, a replica that has synced since its start comes first.
    pub(super) fn has_better_successor(&self, replica: &Node) -> bool {
        let progress = |node: &Node| (node.offset, node.data_claim.as_ref().and_then(|claim| claim.offset()));
        // The first heartbeats of a node have no claim.
        let is_unknown = |node: &Node| node.product.is_none() || self.has_just_started() && progress(node) == (0, None);
        let is_rival = |node: &Node| node.id != replica.id && !node.has(flag::SUSPECTED | flag::FAILED);
        let mut others = self.replicas_with_later_writes().filter(|(_, node)| is_rival(node));
        others.any(|(_, other)| is_unknown(other) || progress(other) > progress(replica))
    }

    /// Returns what an operator can do, if no replica takes over from this primary by itself.
    pub(super) fn advice_for_successor(&self) -> Option<String> {
        let replicas = || self.replicas_with_later_writes().map(|(_, node)| node);
        // Such a replica soon answers or becomes suspected. Then a handover may work without an operator.
        if replicas().any(is_unheard) {
            return None;
        }
        let is_best = |node: &&Node| node.product.is_some() && !node.is_failed() && !self.has_better_successor(node);
        let remedy = match replicas().find(is_best) {
            Some(best) if best.primary != Some(self.myself) => {
                format!("Send CLUSTER REPLICATE {} to the replica {}", self.myself().id, best.id)
            }
            Some(best) if best.may_be_empty() => format!(
                "If the replica {} has data, send CLUSTER FAILOVER FORCE to it. Otherwise use `cairn cluster remove`",
                best.id
            ),
            Some(best) => format!("Send CLUSTER FAILOVER FORCE to the replica {}", best.id),
            None => {
                format!("Start the node {}. If it is lost for good, use `cairn cluster remove`", replicas().next()?.id)
            }
        };
        Some(format!("The shard is down, because the directory of this node is older than its promotion. {remedy}."))
    }

    /// Makes this node a doubtful primary, if the header shows that its directory is an old copy. The caller must store
    /// the sets of the heartbeat first.
    pub(super) fn resume_forgotten_role(&mut self, header: &Header) {
        if !self.has_forgotten_role(header) {
            return;
        }
        tracing::warn!("This node is the primary of its shard, but its directory is older than its epoch.");
        let old = self.my_primary().unwrap_or(self.myself);
        self.release_slots(old);
        self.raise_epoch_of(self.myself, header.config_epoch);
        if old != self.myself {
            self.set_primary(self.myself);
            self.reset_announcement();
            self.actions.push(Action::BecomePrimary);
        }
        self.reset_manual_failover();
        self.set_own_data(OwnData::Doubtful);
        self.has_resumed_role = true;
        // The moves of the old copy may have ended long ago.
        self.key_moves.open.clear();
        self.key_moves.open_on_primary.clear();
        for slot in header.slots.iter() {
            if self.owner(slot).is_none_or(|owner| self.node(owner).config_epoch <= header.config_epoch) {
                self.set_owner(slot, Some(self.myself));
            }
        }
        self.check_for_strays(&SlotSet::all());
        self.changes.commitment = true;
        self.update_health();
        self.confirm_ownership();
    }
}
