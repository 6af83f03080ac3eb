//! Decides if this node may serve clients: the slots must be covered, and a majority of the voters must be
//! reachable.
//!
//! A primary that others cannot reach may have been replaced. It must notice this before it accepts further writes,
//! even if its process was paused for some time. So a primary needs a permission to write, which expires by itself:
//! - A voter that answers a ping does not vote against the sender for the node timeout after this ping.
//! - Answers of a majority permit the sender to write for the same time
//!   ([`ClusterState::write_permission_until_ms`]).
//! - Each election needs a majority, too. None of its voters has answered a ping of the old primary within the node
//!   timeout. So the permission of the old primary has expired.
//!
//! This needs all nodes to count the same voters. If the primaries vote, a node that has missed a failover still counts
//! the old primary. With `replica-acks`, `in_sync_votes` closes this gap.

use super::failure::{VOTE_MS, has_ended};
use super::heartbeat::TICK_MS;
use super::message::HeartbeatKind;
use super::node::{Node, NodeKey, flag};
use super::state::{Changes, ClusterState};
use super::voters::Voters;
use crate::base::key_slot::SLOT_COUNT;

/// After a restart, a primary waits for this time before it serves clients. Meanwhile, other nodes can report that it
/// was replaced.
const WRITABLE_DELAY_MS: u64 = 2000;
/// If a primary reaches the majority again, it waits for this time before it accepts writes. The time is the node
/// timeout, limited to this range.
const REJOIN_DELAY_MS: std::ops::RangeInclusive<u64> = 500..=5000;
/// Writes need the answers of a majority of the voters. A request waits for these answers at most this long.
const CONFIRMATION_MS: u64 = 1000;
/// Safety margin for clock drift: the permission to write is shorter than the node timeout by 1/40. This is enough if
/// the local clock is 1 % too slow and the other clocks are 1 % too fast.
const CLOCK_DRIFT_PART: u64 = 40;

impl ClusterState {
    pub(super) fn update_health(&mut self) {
        let now_ms = self.environment.now_ms;
        let owners = self.nodes.values().filter(|node| node.has_slots());
        let (mut shard_count, mut covered) = (0, 0);
        self.health_deadline_ms = u64::MAX;
        for node in owners {
            shard_count += 1;
            // Cairn detects an ended process almost at once, but Redis only after the node timeout. Count the slots of
            // the node as covered until then, so that the cluster does not go down earlier than in Redis.
            let deadline_ms = node.ended_ms + self.settings.node_timeout_ms;
            let has_time = node.is_failed() && node.ended_ms <= node.failed_ms && now_ms < deadline_ms;
            if has_time {
                self.health_deadline_ms = self.health_deadline_ms.min(deadline_ms);
            }
            covered += if node.is_failed() && !has_time { 0 } else { node.slot_count };
        }
        self.shard_count = shard_count;
        self.has_failed_owners = self.nodes.values().any(|node| node.has_slots() && node.is_failed());
        self.has_suspects = self.nodes.values().any(Node::is_suspected);
        let is_primary = self.myself().is_primary();
        let has_waited = self.started_ms > 0 && now_ms.saturating_sub(self.started_ms) >= WRITABLE_DELAY_MS;
        if is_primary && !self.is_ok && !has_waited {
            return;
        }
        let is_covered = !self.settings.require_full_coverage || covered == SLOT_COUNT;
        let has_majority = shard_count > 0 && self.is_majority(|_, node| node.works());
        // If no node has slots, no primary can have been replaced.
        if !has_majority && shard_count > 0 {
            self.minority_ms = now_ms;
        }
        let is_ok = is_covered && has_majority;
        let must_wait = is_ok && is_primary && self.is_rejoining();
        if is_ok != self.is_ok && !must_wait {
            self.is_ok = is_ok;
            self.changes.topology = true;
            tracing::warn!("Cluster state changed: {}", if is_ok { "ok" } else { "fail" });
            // This node can only have been replaced while it was stopped, or while it had no majority.
            if is_ok && is_primary && self.minority_ms >= self.claimed_ms {
                self.confirm_ownership();
            }
        }
    }

    /// Returns true if this node could not reach a majority a short time ago.
    pub(super) fn is_rejoining(&self) -> bool {
        let delay_ms = self.settings.node_timeout_ms.clamp(*REJOIN_DELAY_MS.start(), *REJOIN_DELAY_MS.end());
        self.minority_ms > 0 && self.environment.now_ms < self.minority_ms + delay_ms
    }

    /// Sends a ping with the slots of this node to all nodes. This node accepts writes after a majority has answered.
    /// If a node knows a newer owner of a slot, it reports the owner before it answers the ping.
    pub(super) fn confirm_ownership(&mut self) {
        self.claimed_ms = self.environment.now_ms;
        self.connected_links(|_, _| true).into_iter().for_each(|link| self.send_heartbeat(link, HeartbeatKind::Ping));
    }

    /// Returns true if this node has just announced its slots. It will probably get the permission to write very soon.
    pub(super) fn is_confirming_ownership(&self) -> bool {
        self.is_ok && self.environment.now_ms < self.claimed_ms + CONFIRMATION_MS
    }

    /// Returns true if this node accepts requests, and false if it refuses them because the cluster is down. An
    /// accepted request may wait a moment for the permission to write. This is `cluster_state` in CLUSTER INFO.
    pub fn serves_clients(&self, now_ms: u64) -> bool {
        if self.is_withholding_slots() {
            return self.is_ok && self.expects_slots(now_ms);
        }
        let expects_permission = now_ms < self.claimed_ms.max(self.unrivaled_until_ms) + CONFIRMATION_MS;
        self.is_ok && (expects_permission || now_ms < self.write_permission_until_ms())
    }

    /// Returns true if `primary` may still have a permission to write, based on a pong from this node. Pongs from
    /// before a restart are unknown, so the start of this node counts as a pong.
    pub(super) fn may_accept_writes(&self, primary: NodeKey) -> bool {
        let (node, now_ms) = (self.node(primary), self.environment.now_ms);
        let started_ms = if self.started_ms > 0 { self.started_ms } else { now_ms };
        // The predecessor of this node may have sent a confirmation.
        let promoted_ms = if self.in_sync_set(node).is_some() { self.promoted_ms } else { 0 };
        let answered_ms = node.data_received_ms.max(started_ms).max(promoted_ms).max(self.voter_change.learned_ms);
        now_ms.saturating_sub(answered_ms) <= self.settings.node_timeout_ms && !has_ended(node, now_ms)
    }

    /// Returns the time at which this node's permission to write expires, unless new pongs extend it. Before this time,
    /// a majority cannot declare this node failed for being silent.
    pub fn write_permission_until_ms(&self) -> u64 {
        if self.has_slots_or_imports() { self.confirmed_until_ms() } else { u64::MAX }
    }

    /// Returns true if a replica has replaced this primary within the node timeout. This node may still own a slot
    /// that it has just imported. It must not get a higher epoch before the successor takes that slot.
    pub(super) fn was_just_replaced(&self) -> bool {
        self.replaced_ms > 0 && self.environment.now_ms < self.replaced_ms + self.settings.node_timeout_ms
    }

    /// Returns true if a replica may have replaced this node.
    pub(super) fn may_be_replaced(&self) -> bool {
        let now_ms = self.environment.now_ms;
        // A node also confirms its slots after a restart or a partition. A replica may have replaced it by then.
        let is_safe_meanwhile = self.is_confirming_ownership() && now_ms < self.unrivaled_until_ms;
        let is_unconfirmed = self.write_permission_until_ms() <= now_ms && !is_safe_meanwhile;
        // After CLUSTER FAILOVER FORCE, a replica can win while the permission of this node is still valid.
        let has_voted_for_replica =
            self.myself().voted_ms > self.claimed_ms && now_ms < self.myself().voted_ms + VOTE_MS;
        (is_unconfirmed || has_voted_for_replica || self.was_just_replaced()) && !self.is_alone_in_shard()
    }

    /// Returns true if no replica has replaced this node. Unlike [`ClusterState::may_be_replaced`], this also needs
    /// the answers of a majority directly after a start or a failover.
    pub(super) fn is_certainly_current(&self) -> bool {
        let is_confirmed = self.write_permission_until_ms() > self.environment.now_ms;
        self.is_alone_in_shard() || is_confirmed && !self.may_be_replaced() && self.myself().replaced_by.is_none()
    }

    fn is_alone_in_shard(&self) -> bool {
        self.nodes.values().all(|node| node.has(flag::MYSELF) || node.shard_id != self.myself().shard_id)
    }

    /// Returns the time until which the last answers of a majority are valid.
    fn confirmed_until_ms(&self) -> u64 {
        self.majority_until_ms(|node| self.permitting_ping_ms(node))
    }

    /// Like [`ClusterState::confirmed_until_ms`]. `answered_ms` returns the time of the last ping that counts.
    pub(super) fn majority_until_ms(&self, answered_ms: impl Fn(&Node) -> u64) -> u64 {
        self.voting.set.sides().map(|side| self.majority_of_until_ms(side, &answered_ms)).min().unwrap_or(0)
    }

    fn majority_of_until_ms(&self, voters: &Voters, answered_ms: impl Fn(&Node) -> u64) -> u64 {
        let others = self.nodes.iter().filter(|(key, node)| **key != self.myself && voters.contains(node));
        let mut answered_ms: Vec<u64> =
            others.map(|(_, node)| answered_ms(node)).filter(|ping_ms| *ping_ms >= self.claimed_ms.max(1)).collect();
        // A voter is part of the majority itself.
        let needed = self.majority_of(voters) - usize::from(voters.contains(self.myself()));
        if needed == 0 {
            return u64::MAX;
        }
        let Some(surplus) = answered_ms.len().checked_sub(needed) else { return 0 };
        let (_, oldest_needed_ms, _) = answered_ms.select_nth_unstable(surplus);
        let timeout_ms = self.settings.node_timeout_ms;
        *oldest_needed_ms + timeout_ms - timeout_ms / CLOCK_DRIFT_PART
    }

    /// Returns true if the short wait for a new permission to write is over. During this wait, writes continue as soon
    /// as a majority answers. There is such a wait in two cases: only the voters have changed, or this node has no
    /// replica.
    fn has_waited_for_permission(&self) -> bool {
        let extra_ms = if self.is_alone_in_shard() { CONFIRMATION_MS } else { 0 };
        self.environment.now_ms >= self.unrivaled_until_ms + extra_ms
    }

    /// Pings some voters before the permission to write ends. The normal pings are not enough: they skip nodes that
    /// are alive according to gossip.
    pub(super) fn renew_write_permission(&mut self) {
        let (now_ms, timeout_ms) = (self.environment.now_ms, self.settings.node_timeout_ms);
        let permitted_until_ms = self.write_permission_until_ms();
        if permitted_until_ms > now_ms {
            self.unrivaled_until_ms = permitted_until_ms.min(now_ms + timeout_ms.min(CONFIRMATION_MS));
        } else if permitted_until_ms > 0 && self.is_ok && self.has_waited_for_permission() {
            // Another node may have taken over the slots. `minority_ms` starts a delay in which this node can learn of
            // that.
            self.minority_ms = now_ms;
            self.is_ok = false;
            self.changes.add(Changes::visible());
        }
        // A primary without slots also pings the voters. It needs their answers as soon as it gets its first slot.
        if self.myself().is_replica() || self.confirmed_until_ms() > now_ms + timeout_ms / 2 + TICK_MS {
            return;
        }
        // Skip voters with a recent answer. Otherwise a node without a majority would ping them at each tick.
        let recent_ms = self.claimed_ms.max(now_ms.saturating_sub(self.settings.node_timeout_ms / 4));
        let needs_ping =
            |node: &Node| self.is_voter(node) && node.ping_sent_ms == 0 && self.permitting_ping_ms(node) < recent_ms;
        let links = self.connected_links(|_, node| needs_ping(node));
        let count = if self.voting.set.has_list() { links.len() } else { self.majority_of(&Voters::Primaries) };
        for link in links.into_iter().take(count) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }
}
