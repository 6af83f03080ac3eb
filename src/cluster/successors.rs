//! Finds the *successor* of a primary: the node that has replaced it in a failover. Claims to slots do not always show it.

use super::message::Header;
use super::node::{Node, NodeKey};
use super::state::ClusterState;
use super::step::LinkId;
use crate::types::peer::Product;

impl ClusterState {
    /// Returns the other node that has replaced the primary `key`, also after several failovers.
    pub(super) fn successor_of(&self, key: NodeKey) -> Option<NodeKey> {
        let next = |key: &NodeKey| {
            let old = self.node(*key);
            let replaced_by =
                old.replaced_by.filter(|new| !old.has_slots() && self.node(*new).is_newer_in_shard_of(old));
            old.primary.or(replaced_by)
        };
        // The limit ends loops, which outdated messages can cause.
        let last = std::iter::successors(next(&key), next).take(self.nodes.len()).last();
        last.filter(|last| next(last).is_none() && *last != self.myself && self.node(*last).is_primary())
    }

    /// Follows the successor of this node or its primary, and of each target. If a shard only imports its first slot,
    /// no claim to a slot shows its failover.
    pub(super) fn follow_successors(&mut self) {
        if let Some(successor) = self.successor_of(self.my_primary().unwrap_or(self.myself)) {
            tracing::warn!("The shard has the new primary {}. This node becomes its replica.", self.node(successor).id);
            self.follow(successor);
        }
        self.follow_replaced_targets();
    }

    /// Tells a primary without slots that it was replaced.
    pub(super) fn report_successor(&mut self, link: LinkId, sender: NodeKey, header: &Header) {
        if header.product == Product::Cairn
            && header.primary.is_none()
            && let Some(successor) = self.successor_of(sender)
            && header.slots.is_empty()
        {
            self.send_update(link, successor);
        }
    }

    /// Tells a new primary about the slots that its failed predecessor still owns. Perhaps the predecessor announced
    /// its last slot only to this node.
    pub(super) fn report_slots_of_predecessor(&mut self, link: LinkId, successor: NodeKey) {
        let node = self.node(successor);
        if !self.has_failed_owners || !node.runs(Product::Cairn) || !node.is_primary() {
            return;
        }
        let is_predecessor =
            |old: &Node| old.has_slots() && old.is_failed() && old.shard_id == node.shard_id && old.id != node.id;
        self.keys_of(is_predecessor).into_iter().for_each(|key| self.send_update(link, key));
    }
}
