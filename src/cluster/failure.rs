//! Finds out which nodes have failed.
//!
//! ```text
//!          no answer for the node timeout,                 a majority of the
//!          or its port refuses connections                 voters suspects it
//! WORKING -------------------------------> SUSPECTED ------------------------------> FAILED
//!    ^                                         |                                       |
//!    +------------- it answers ----------------+                                       |
//!    +------------- it answers, and no replica has taken over its slots ---------------+
//! ```
//! A silent node may only be slow, so others must wait for the whole `cluster-node-timeout`. If the process of a node
//! has ended, its port refuses connections, and the connections that it had opened are closed. If both happen and a
//! replica is current, other nodes suspect the node after a short time. The replica can replace it within a second.

use super::heartbeat::HANDSHAKE_MS_MIN;
use super::message::{Body, HeartbeatKind};
use super::node::{FailureReport, Node, NodeKey, flag};
use super::node_id::NodeId;
use super::state::ClusterState;

/// A node is suspected if its port refuses connections for this time.
const REFUSED_MS: u64 = 300;
/// A listed voter pings a primary that has been silent for this time. So it suspects the primary soon after the node
/// timeout.
const WATCH_MS: u64 = 500;
/// Number of node timeouts for which a failure report is valid. After the same time, an answer from a failed primary
/// always clears its FAILED flag.
const TIMEOUTS: u64 = 2;
/// A node that has sent something within this time counts as working.
const RECENT_MS: u64 = 1000;
/// If no new primary appears within this time after a vote, the election has probably failed.
pub(super) const VOTE_MS: u64 = 2000;

impl ClusterState {
    /// Pings silent nodes, and suspects those that do not answer.
    pub(super) fn check_nodes(&mut self) {
        let needs_check = |(key, node): &(NodeKey, &Node)| {
            let may_be_lost = !node.is_connected || node.ping_sent_ms != 0;
            !node.has(flag::MYSELF | flag::HANDSHAKE) && (may_be_lost || self.needs_ping(*key, node))
        };
        let keys: Vec<NodeKey> = self.nodes().filter(needs_check).map(|(key, _)| key).collect();
        keys.into_iter().for_each(|key| self.check_node(key));
    }

    fn needs_ping(&self, key: NodeKey, node: &Node) -> bool {
        let now_ms = self.environment.now_ms;
        let is_quiet = now_ms.saturating_sub(node.heard_ms()) > self.settings.node_timeout_ms / 2;
        // A new node ignores the content of pings until its handshake ends. So ping it again after that time.
        let handshake_end_ms = node.inbound_created_ms + HANDSHAKE_MS_MIN;
        let is_new = handshake_end_ms < now_ms && node.answered_ping_ms <= handshake_end_ms;
        let is_watched = node.has_slots()
            && now_ms.saturating_sub(node.data_received_ms) > WATCH_MS
            && self.voting.set.lists(&self.myself().id);
        let is_due = is_quiet || is_watched || is_new || node.is_failed() || self.must_repeat_announcement(node);
        node.ping_sent_ms == 0 && (is_due || self.has_voted_for(node)) || self.manual_failover.is_for(key)
    }

    fn check_node(&mut self, key: NodeKey) {
        let (now_ms, timeout_ms) = (self.environment.now_ms, self.settings.node_timeout_ms);
        let since = |time_ms: u64| now_ms.saturating_sub(time_ms);
        let node = self.node(key);
        let is_waiting = node.ping_sent_ms != 0;
        // Any data proves that the node is alive.
        let silent_ms = since(node.ping_sent_ms).min(since(node.data_received_ms));
        let link = node.link.filter(|_| node.is_connected);
        // Data on the inbound connection does not prove that the outbound one works.
        let is_overdue = silent_ms > timeout_ms / 2 || since(node.ping_sent_ms) > timeout_ms;
        if link.is_some() && is_waiting && since(node.link_created_ms) > timeout_ms && is_overdue {
            // Perhaps only the connection is broken. The next tick opens another one.
            self.close_link(key);
        } else if let Some(link) = link
            && self.needs_ping(key, node)
        {
            self.send_heartbeat(link, HeartbeatKind::Ping);
            return;
        }
        let node = self.node(key);
        // A node without an address gets no pings, but must still be suspected. Example: the node has lost its disk,
        // and its old address now answers with a new id.
        let is_silent = (is_waiting || node.has(flag::NO_ADDRESS)) && silent_ms > timeout_ms;
        let is_ready = |(_, replica): (NodeKey, &Node)| replica.is_candidate() && self.may_take_over_early(replica);
        if is_silent || has_ended(node, now_ms) && node.is_primary() && self.replicas_of(key).any(is_ready) {
            self.suspect(key);
        }
    }

    /// Returns true if a replica can take over the slots of this node.
    fn has_successor(&self, key: NodeKey) -> bool {
        self.node(key).is_primary() && self.replicas_of(key).any(|(_, node)| node.is_candidate())
    }

    fn suspect(&mut self, key: NodeKey) {
        let node = self.node_mut(key);
        if node.has(flag::SUSPECTED | flag::FAILED) {
            return;
        }
        node.set(flag::SUSPECTED, true);
        tracing::info!("The node {} does not answer.", node.id);
        (self.changes.config, self.changes.health, self.has_suspects) = (true, true, true);
        // Tell the replicas of the node at once. They count the failure reports too, to start an election.
        let replicas: Vec<_> = self.replicas_of(key).filter(|(_, node)| node.is_connected).collect();
        let links: Vec<_> = replicas.iter().filter_map(|(_, node)| node.link).collect();
        for link in links {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
        self.fail_if_majority_agrees(key);
    }

    pub(super) fn read_failure_report(&mut self, key: NodeKey, reporter: NodeKey, has_failed: bool) {
        let now_ms = self.environment.now_ms;
        let reports = &mut self.node_mut(key).failure_reports;
        reports.retain(|report| report.reporter != reporter);
        if has_failed {
            reports.push(FailureReport { reporter, time_ms: now_ms });
            self.fail_if_majority_agrees(key);
        }
    }

    /// Returns how many other voters cannot reach the node.
    pub fn failure_report_count(&mut self, key: NodeKey) -> usize {
        let oldest_ms = self.environment.now_ms.saturating_sub(self.settings.node_timeout_ms * TIMEOUTS);
        let reports = &mut self.node_mut(key).failure_reports;
        reports.retain(|report| report.time_ms >= oldest_ms);
        reports.len()
    }

    fn fail_if_majority_agrees(&mut self, key: NodeKey) {
        if !self.node(key).is_suspected() {
            return;
        }
        self.failure_report_count(key);
        let reports = &self.node(key).failure_reports;
        let may_be_enough = self.voting.set.has_list() || reports.len() >= self.shard_count / 2;
        if may_be_enough
            && self.is_majority(|voter, _| voter == self.myself || reports.iter().any(|one| one.reporter == voter))
        {
            self.set_failed(key);
            let id = self.node(key).id;
            self.broadcast(Body::Fail(id), |_, _| true);
        }
    }

    fn set_failed(&mut self, key: NodeKey) {
        let now_ms = self.environment.now_ms;
        let node = self.node_mut(key);
        node.set(flag::SUSPECTED, false);
        node.set(flag::FAILED, true);
        node.failed_ms = now_ms;
        tracing::warn!("The node {} has failed.", node.id);
        (self.changes.config, self.changes.health, self.changes.topology) = (true, true, true);
    }

    /// Marks a node as failed, because another node reports a majority. If the node sent data in the last second,
    /// only records the time, because other nodes may believe the message.
    pub(super) fn on_fail_message(&mut self, id: NodeId) {
        let now_ms = self.environment.now_ms;
        // An open connection does not prove that the node works. Its process may have ended, and another node may now
        // have its hostname.
        let works = |node: &Node| {
            node.is_connected && now_ms.saturating_sub(node.data_received_ms) < RECENT_MS && !has_ended(node, now_ms)
        };
        let key = self.find(&id).filter(|key| !self.node(*key).has(flag::FAILED | flag::MYSELF));
        match key {
            Some(key) if works(self.node(key)) => self.node_mut(key).failed_ms = now_ms,
            Some(key) => self.set_failed(key),
            None => {}
        }
    }

    /// Clears the SUSPECTED flag of a node that has answered. Also clears FAILED, unless a failover is probably
    /// running.
    pub(super) fn clear_suspicion(&mut self, key: NodeKey) {
        let undo_ms = self.settings.node_timeout_ms * TIMEOUTS;
        let node = self.node(key);
        let failed_for_ms = self.environment.now_ms.saturating_sub(node.failed_ms);
        // If this node has voted for a replica of the failed primary, or has asked for votes itself, there will
        // probably be a new primary.
        let is_vote_recent = node.voted_ms >= node.failed_ms && self.environment.now_ms < node.voted_ms + VOTE_MS;
        let has_voted = is_vote_recent || self.my_primary() == Some(key) && self.election.is_asking();
        let may_return = !node.has_slots() || failed_for_ms > undo_ms || !has_voted || !self.has_successor(key);
        let cleared = if node.is_failed() && may_return { flag::FAILED | flag::SUSPECTED } else { flag::SUSPECTED };
        let node = self.node_mut(key);
        if node.set(cleared, false) {
            tracing::info!("The node {} answers again.", node.id);
            (self.changes.config, self.changes.health, self.changes.topology) = (true, true, true);
        }
    }
}

/// Returns true if the process of the node has ended. All of these signs are required: its port refuses connections,
/// its connection to this node is closed, and it has sent nothing since the first refusal.
pub(super) fn has_ended(node: &Node, now_ms: u64) -> bool {
    node.refused_since_ms.is_some_and(|since_ms| {
        now_ms.saturating_sub(since_ms) >= REFUSED_MS && node.inbound_link.is_none() && node.data_received_ms < since_ms
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn a_message_that_is_read_after_the_first_refusal_only_delays_the_verdict() {
        let mut node = Node::new(NodeId::random(&mut Rng::from_seed(1)), flag::PRIMARY, 0);
        node.set_refused(1000);
        node.data_received_ms = 1050;
        assert!(!has_ended(&node, 2000));
        [1100, 1200].into_iter().for_each(|now_ms| node.set_refused(now_ms));
        assert_eq!([1099, 1100].map(|ms| has_ended(&node, ms + REFUSED_MS)), [false, true]);
    }
}
