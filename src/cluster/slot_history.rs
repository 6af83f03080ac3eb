//! The events that decide if the log of a node has the earlier data of its shard: failovers, the start and the end of a
//! shard, and the entry of this node into it. The log itself is older: the node may have been in another shard or cluster.
//! `cairn backup --at` reads their times in CLUSTER INFO. They are stored in nodes.conf.

use super::NodeId;
use super::node::{Node, NodeKey};
use super::state::ClusterState;

/// All times are Unix times in milliseconds, and 0 if the event has never happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotHistory {
    /// When this node last changed from a replica to a primary. Before that, it may have lagged behind its primary.
    pub primary_since_ms: u64,
    /// When this node last changed from a primary to a replica.
    pub primary_until_ms: u64,
    /// When any shard last ended, because it had no slots left. Only its logs had the earlier changes of these slots.
    pub shard_removed_ms: u64,
    /// When this node entered its current shard. Earlier records in its log belong to another data set.
    pub in_shard_since_ms: u64,
    /// When this node created its current shard, which had no keys before. 0 if it has entered an existing shard.
    pub shard_created_ms: u64,
}

impl ClusterState {
    pub fn slot_history(&self) -> SlotHistory {
        self.slot_history
    }

    /// Makes this node a member of an existing shard.
    pub(super) fn enter_shard(&mut self, shard_id: NodeId) {
        if std::mem::replace(&mut self.node_mut(self.myself).shard_id, shard_id) != shard_id {
            (self.slot_history.in_shard_since_ms, self.slot_history.shard_created_ms) = (self.environment.unix_ms, 0);
        }
    }

    /// Call this when this node becomes the primary of a new, empty shard.
    pub(super) fn note_new_shard(&mut self) {
        let SlotHistory { in_shard_since_ms, shard_created_ms, .. } = &mut self.slot_history;
        (*in_shard_since_ms, *shard_created_ms) = (self.environment.unix_ms, self.environment.unix_ms);
    }

    /// Call this before this node gets a slot or learns of another node. If it has neither yet, it now creates or joins a
    /// cluster. It may have held other data until now, even without CLUSTER RESET.
    pub(super) fn note_use(&mut self) {
        if self.nodes.len() == 1 && self.myself().slot_count == 0 {
            self.note_new_shard();
            self.slot_history.shard_removed_ms = 0;
        }
    }

    /// Call this after the node `old` has lost a slot. `new` is its owner now.
    pub(super) fn note_lost_slot(&mut self, old: NodeKey, new: Option<NodeKey>) {
        let Some(old) = self.nodes.get(&old).filter(|old| old.slot_count == 0) else { return };
        let is_successor = |node: &Node| node.id != old.id && node.is_primary() && node.is_newer_in_shard_of(old);
        let shard_remains = match new {
            Some(new) => self.node(new).shard_id == old.shard_id,
            None => self.nodes.values().any(is_successor),
        };
        if !shard_remains {
            self.slot_history.shard_removed_ms = self.environment.unix_ms;
        }
    }
}
