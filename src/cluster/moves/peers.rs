//! Finds the nodes that take part in an atomic move. They change with each failover.

use super::{ImportPhase, Phase};
use crate::base::key_slot::SlotId;
use crate::cluster::ClusterState;
use crate::cluster::admin::AdminResult;
use crate::cluster::node::NodeKey;
use crate::cluster::node_id::NodeId;

impl ClusterState {
    /// Returns the newest primary in the shard of a node. That primary may not claim any slot yet.
    pub(super) fn newest_primary(&self, key: NodeKey) -> NodeKey {
        let chain = std::iter::successors(Some(key), |key| self.node(*key).primary);
        let last = chain.take(self.nodes.len()).last().unwrap_or(key);
        let newer = self.nodes().filter(|(_, node)| node.is_primary() && node.is_newer_in_shard_of(self.node(last)));
        newer.max_by_key(|(_, node)| node.config_epoch).map_or(last, |(key, _)| key)
    }

    /// Returns true if this node may make a decision for its shard, and take a new epoch for it.
    pub(super) fn speaks_for_shard(&self) -> bool {
        self.myself().is_primary()
            && self.is_certainly_current()
            && !self.manual_failover.is_running()
            && self.newest_primary(self.myself) == self.myself
    }

    pub(super) fn is_in_shard_of(&self, one: NodeKey, other: NodeKey) -> bool {
        self.node(one).shard_id == self.node(other).shard_id
    }

    pub(super) fn is_in_my_shard(&self, slot: SlotId) -> bool {
        self.owner(slot).is_some_and(|owner| self.is_in_shard_of(owner, self.myself))
    }

    pub(super) fn is_in_other_shard(&self, slot: SlotId) -> bool {
        self.owner(slot).is_some() && !self.is_in_my_shard(slot)
    }

    /// Returns `None` if the peer was removed from the cluster.
    pub(super) fn peer_of(&self, at: usize) -> Option<NodeKey> {
        self.find(&self.moves.running[at].peer)
    }

    /// Lets a move that is in doubt continue with the successor of its peer.
    pub(super) fn follow_peer(&mut self, at: usize) {
        let newest = self.peer_of(at).map(|peer| self.node(self.newest_primary(peer)).id);
        let one = &mut self.moves.running[at];
        let has_questions =
            one.phase.is_export_in_doubt() || matches!(one.phase, Phase::Import(now) if now >= ImportPhase::Ready);
        if let Some(newest) = newest.filter(|newest| has_questions && *newest != one.peer) {
            (one.peer, one.pong_count, self.changes.config) = (newest, 0, true);
            self.close_move_link(at, None);
        }
    }

    /// Call this before a node is removed. Its moves that are in doubt continue with another node of its shard.
    pub(in crate::cluster) fn replace_peer_of_moves(&mut self, removed: NodeKey) {
        let others = self.nodes().filter(|(key, _)| *key != removed && self.is_in_shard_of(*key, removed));
        let Some(other) = others.max_by_key(|(_, node)| node.config_epoch).map(|(_, node)| node.id) else { return };
        let id = self.node(removed).id;
        for one in self.moves.running.iter_mut().filter(|one| one.peer == id && !one.phase.may_give_up()) {
            one.peer = other;
        }
    }

    /// Fails if this node has fewer replicas than `replica-acks`. Then it could not serve the keys that move to it.
    pub(super) fn require_replicas_for_acks(&self) -> AdminResult {
        let (found, needed) = (self.replicas_of(self.myself).count(), self.settings.replica_acks);
        if found >= needed {
            return Ok(());
        }
        Err(format!(
            "This node has {found} replicas, but replica-acks is {needed}. Add a replica before you move slots to it."
        ))
    }

    pub(super) fn has_acked(&self, replica: &NodeId, offset: u64) -> bool {
        self.find(replica).is_some_and(|key| self.acked_offset(self.node(key)) >= Some(offset))
    }
}
