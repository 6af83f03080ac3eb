//! The times that tell if the logs of today's nodes have the data set of an earlier moment. `cairn backup --at` reads them
//! in CLUSTER INFO. They are stored in nodes.conf.

use super::node::NodeKey;
use super::state::ClusterState;

/// Both times are in milliseconds, and 0 if the event has never happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotHistory {
    /// When this node last changed from a replica to a primary. Before that, its log may lag behind its shard.
    pub primary_since_ms: u64,
    /// When a shard last lost its last slot to another shard. The earlier changes of its slots are in no other log.
    pub shard_removed_ms: u64,
}

impl ClusterState {
    pub fn slot_history(&self) -> SlotHistory {
        self.history
    }

    /// Call this after a slot has passed from the node `old` to the node `new`.
    pub(super) fn note_new_owner(&mut self, old: NodeKey, new: NodeKey) {
        if self.nodes.get(&old).is_some_and(|old| old.slot_count == 0 && old.shard_id != self.node(new).shard_id) {
            self.history.shard_removed_ms = self.environment.now_ms;
        }
    }
}
