//! Two events after which the logs of a cluster may lack its earlier data: a failover, and the end of a shard.
//! `cairn backup --at` reads their times in CLUSTER INFO. They are stored in nodes.conf.

use super::node::{Node, NodeKey};
use super::state::ClusterState;

/// Both times are in milliseconds, and 0 if the event has never happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotHistory {
    /// When this node last changed from a replica to a primary. Before that, it may have lagged behind its primary.
    pub primary_since_ms: u64,
    /// When any shard last ended, because it had no slots left. Only its logs had the earlier changes of these slots.
    pub shard_removed_ms: u64,
}

impl ClusterState {
    pub fn slot_history(&self) -> SlotHistory {
        self.slot_history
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
            self.slot_history.shard_removed_ms = self.environment.now_ms;
        }
    }
}
