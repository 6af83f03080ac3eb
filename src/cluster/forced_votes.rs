//! Decides if a vote request with FORCE_VOTE comes from an operator.
//!
//! Redis and Cairn set this flag only for an operator. Valkey 9.1 also sets it in automatic elections, but only while
//! its messages have [`flag::PRIMARY_FAILED`]. It believes a FAIL message however late it reads it, so the primary may
//! work again by then. Therefore **a request with PRIMARY_FAILED is automatic**, whatever the voter thinks of the primary.
//!
//! Valkey keeps PRIMARY_FAILED after a failover. So a request with it can also come from an operator, but this needs
//! proof that the flag is older than the last failure of the present primary. Without proof, the rules of automatic
//! elections apply. Time alone is no proof, because a replica can be paused or cut off for any time.

use super::message::{GossipEntry, Header, message_flag};
use super::node::{NodeKey, flag};
use super::state::ClusterState;
use crate::types::peer::Product;

/// Time for the FAIL messages of all nodes to reach a replica that answers pings.
const SPREAD_MS: u64 = 1000;

impl ClusterState {
    /// Returns true if an operator has started the election of `replica`. `header` belongs to its vote request.
    pub(super) fn is_manual_request(&self, replica: NodeKey, primary: NodeKey, header: &Header) -> bool {
        let primary = self.node(primary);
        let is_flag_old = !primary.is_failed()
            && self.node(replica).old_failure_ms.is_some_and(|failure_ms| failure_ms >= primary.failed_ms);
        header.message_flags & message_flag::FORCE_VOTE != 0
            && (header.node_flags & flag::PRIMARY_FAILED == 0 || is_flag_old)
    }

    /// Called when `replica` stops following `primary`. Its flag PRIMARY_FAILED can come from a failure of this old
    /// primary, so the time of that failure is recorded.
    pub(super) fn note_left_primary(&mut self, replica: NodeKey, primary: NodeKey) {
        let failed_ms = self.node(primary).failed_ms;
        let node = self.node_mut(replica);
        node.old_failure_ms = node.old_failure_ms.max(node.runs(Product::Valkey).then_some(failed_ms));
    }

    /// Records that the flag PRIMARY_FAILED of `replica` is old, if its gossip says that its primary works. The gossip
    /// says nothing about a FAIL message that the replica has not read yet.
    pub(super) fn read_view_of_primary(&mut self, replica: NodeKey, header: &Header, gossip: &[GossipEntry]) {
        if header.node_flags & flag::PRIMARY_FAILED == 0 {
            // If the flag returns, it means a new failure.
            self.node_mut(replica).old_failure_ms = None;
            return;
        }
        let Some(primary) = self.node(replica).primary.map(|key| self.node(key)) else { return };
        let Some(entry) = gossip.iter().find(|entry| entry.id == primary.id) else { return };
        let works = entry.flags & (flag::SUSPECTED | flag::FAILED) == 0 && !primary.is_failed();
        let node = self.node_mut(replica);
        let read_until_ms = node.answered_ping_ms.saturating_sub(SPREAD_MS);
        node.old_failure_ms = if works { node.old_failure_ms.max(Some(read_until_ms)) } else { None };
    }
}
