//! Decides which replicas are current. Only a current replica may replace its primary before the node timeout.
//!
//! ```text
//! primary                                     replica                  other nodes
//! write, REPLCONF GETACK  ------------------>
//!                         <------------------ REPLCONF ACK
//! heartbeat: replication id, current replicas --> may ask for votes --> may vote
//! ```
//! Only a running primary can declare a replica current. So after the primary starts, no replica is current. Before its
//! first write, the primary needs pongs from a majority, and its pings contain the list of current replicas. So in each
//! majority of voters, at least one node has the list from the running process. The primary announces each change of
//! the list at once.
//!
//! The primary sends each write to a current replica before the reply. If the link falls behind or ends, replies wait
//! for the *withdrawal* of the replica: it is announced as not current, and enough nodes have confirmed this. The limit
//! for the lag finds a link that has failed unnoticed. The replica itself asks for votes only after it has run the
//! stream up to a normal close of its link. With an ack socket, it then has each byte that the primary wrote.
//!
//! If the primary is cut off, its announcement does not arrive. Therefore the primary pings its current replicas
//! several times a second. A replica considers itself current only after a recent ping, or if the primary has closed
//! the connection normally. After a normal close, the replica has missed no message. This second case is needed because
//! a large process can take seconds to end after its last ping.
//!
//! Redis and Valkey announce nothing. So their replicas wait for the node timeout. As
//! replicas, they have no ack socket, and are never current.

use std::collections::VecDeque;

use super::message::{Announcement, HeartbeatKind};
use super::node::{Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::position::ShardData;
use super::state::ClusterState;
use super::step::{Action, LinkId};
use crate::types::peer::Product;

/// A replica that leaves a write unacknowledged for this time is no longer current.
pub(super) const LAG_MS_MAX: u64 = 400;
/// A replica becomes current again if its lag is below this time. The difference avoids a change at each tick.
pub(super) const RETURN_LAG_MS_MAX: u64 = 200;
/// Time between two pings of a primary to a current replica.
const PING_MS: u64 = 300;
/// Maximum age of the last announcement when the primary ends. If the announcement is older, the replica does not
/// consider itself current.
const ANNOUNCEMENT_AGE_MS_MAX: u64 = 1000;

/// The replication links of a primary at one moment.
#[derive(Clone, Debug, Default)]
pub struct Acknowledgements {
    /// Offset of the replication stream after the last write.
    pub written_offset: u64,
    /// The links on which a replica has acknowledged an offset. Such a replica has completed its sync.
    pub links: Vec<AckedLink>,
}

#[derive(Clone, Debug)]
pub struct AckedLink {
    /// Only Cairn and Valkey send their node id. The address identifies other replicas.
    pub node_id: Option<NodeId>,
    pub address: (String, u16),
    pub offset: u64,
    /// True if each acknowledged write has reached the replica, or is on its way.
    pub is_proven: bool,
}

impl AckedLink {
    fn belongs_to(&self, replica: &Node) -> bool {
        match self.node_id {
            Some(id) => id == replica.id,
            None => {
                let NodeAddress { ip, port, other_port, .. } = &replica.address;
                self.address.0 == *ip && (self.address.1 == *port || self.address.1 == *other_port && *other_port > 0)
            }
        }
    }
}

/// What a primary knows about the progress of its replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicaProgress {
    links: Vec<AckedLink>,
    /// Recent values of `written_offset`, each with the time at which it was first seen. The oldest is first.
    writes: VecDeque<(u64, u64)>,
    /// The value of `written_offset` at the last request for acknowledgements.
    requested_offset: u64,
    withdrawals: Vec<Withdrawal>,
}

/// A replica that is no longer current, and the time of the pings that have announced this.
#[derive(Clone, Copy, Debug)]
struct Withdrawal {
    replica: NodeId,
    since_ms: u64,
}

impl ReplicaProgress {
    pub fn set_links(&mut self, links: impl Iterator<Item = AckedLink>) {
        self.links.clear();
        self.links.extend(links);
    }

    pub fn written_offset(&self) -> u64 {
        self.writes.back().map_or(0, |(offset, _)| *offset)
    }

    fn add_write(&mut self, offset: u64, now_ms: u64) {
        if self.writes.back().is_none_or(|(last, _)| *last != offset) {
            self.writes.push_back((offset, now_ms));
        }
        while self.writes.get(1).is_some_and(|(_, time_ms)| time_ms + LAG_MS_MAX <= now_ms) {
            self.writes.pop_front();
        }
    }

    /// Returns the offset after the writes that were known at `time_ms`.
    fn written_at(&self, time_ms: u64) -> u64 {
        self.writes.iter().rfind(|(_, seen_ms)| *seen_ms <= time_ms).map_or(0, |(offset, _)| *offset)
    }
}

impl ClusterState {
    // ---- the primary --------------------------------------------------------------------------------------------

    pub(super) fn on_acknowledgements(&mut self, Acknowledgements { written_offset, links }: Acknowledgements) {
        if self.myself().is_replica() {
            return;
        }
        let progress = &mut self.replica_progress;
        progress.add_write(written_offset, self.environment.now_ms);
        progress.links = links;
        self.read_written_offset(written_offset);
        let is_needed = self.replicas_with_offsets().any(|(_, _, offset)| offset < written_offset);
        // The request itself advances the offset. So send no request while a manual failover needs a final offset.
        if is_needed
            && self.replica_progress.requested_offset != written_offset
            && !self.manual_failover.pauses_writes()
        {
            self.replica_progress.requested_offset = written_offset;
            self.actions.push(Action::RequestAcks);
        }
        self.update_announcement();
    }

    /// Returns the offset that a replica has acknowledged. Returns `None` unless the replica is linked to this process
    /// and has completed its sync.
    pub(super) fn acked_offset(&self, replica: &Node) -> Option<u64> {
        self.link_of(replica).map(|link| link.offset)
    }

    fn link_of(&self, replica: &Node) -> Option<&AckedLink> {
        // After a restart of the replica, its old link can still be open. The newest link is the last.
        self.replica_progress.links.iter().rfind(|link| link.belongs_to(replica))
    }

    /// Returns true if a link has no node id, and its address matches no known replica.
    pub(super) fn has_unknown_link(&self) -> bool {
        let is_known = |link: &AckedLink| self.replicas_of(self.myself).any(|(_, replica)| link.belongs_to(replica));
        self.replica_progress.links.iter().any(|link| link.node_id.is_none() && !is_known(link))
    }

    /// Returns the replicas of this node that have an acknowledged offset.
    pub(super) fn replicas_with_offsets(&self) -> impl Iterator<Item = (NodeKey, &Node, u64)> {
        self.replicas_of(self.myself).filter_map(|(key, node)| Some((key, node, self.acked_offset(node)?)))
    }

    /// Sends the announcement to all nodes if the current replicas or the replication id have changed. Also sends it if
    /// the offset of this replica is no longer 0, because only then do the other nodes offer it to readers.
    pub(super) fn update_announcement(&mut self) {
        let (now_ms, before) = (self.environment.now_ms, &self.myself().announcement);
        let is_current = |(_, node, offset): &(NodeKey, &Node, u64)| {
            let lag_ms = if before.current_replicas.contains(&node.id) { LAG_MS_MAX } else { RETURN_LAG_MS_MAX };
            *offset >= self.replica_progress.written_at(now_ms.saturating_sub(lag_ms))
                && self.link_of(node).is_some_and(|link| link.is_proven)
        };
        let announcement = Announcement {
            replication_id: self.environment.replication_id.filter(|_| self.environment.data == ShardData::Synced),
            current_replicas: self.replicas_with_offsets().filter(is_current).map(|(_, node, _)| node.id).collect(),
        };
        let offset = self.environment.announced_offset();
        let has_first_offset = self.myself().is_replica() && self.myself().offset == 0 && offset > 0;
        if announcement != *before || has_first_offset {
            let withdrawn = before.current_replicas.iter().filter(|id| !announcement.current_replicas.contains(id));
            let withdrawals = withdrawn.map(|id| Withdrawal { replica: *id, since_ms: now_ms }).collect();
            let myself = self.node_mut(self.myself);
            (myself.announcement, myself.offset) = (announcement, offset);
            self.broadcast_pong(|_, _| true);
            self.begin_withdrawals(withdrawals);
        }
    }

    /// Asks the voters and the replicas for a confirmation. Does nothing without a log or with `replica-acks`, because
    /// elections then ignore the list of current replicas.
    fn begin_withdrawals(&mut self, new: Vec<Withdrawal>) {
        if new.is_empty() || !self.settings.has_log || self.settings.replica_acks > 0 {
            return;
        }
        let pending = self.replica_progress.withdrawals.iter().filter(|withdrawal| self.is_pending(withdrawal));
        self.replica_progress.withdrawals = pending.copied().chain(new).collect();
        for link in self.connected_links(|_, node| self.is_voter(node) || node.primary == Some(self.myself)) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// Returns true if a replica that is no longer current might still win an early election. Meanwhile, a reply must wait
    /// if this replica lacks its write.
    pub fn is_withdrawing(&self) -> bool {
        self.replica_progress.withdrawals.iter().any(|withdrawal| self.is_pending(withdrawal))
    }

    /// Returns false if one of these is true:
    /// - The replica knows of the withdrawal, or its process has ended.
    /// - The voters that do not know of it are no majority. Only Cairn nodes count, because others start no early failover.
    /// - The node timeout has passed. Then any replica may take over.
    fn is_pending(&self, &Withdrawal { replica, since_ms }: &Withdrawal) -> bool {
        let has_answered = |node: &Node| {
            node.answered_ping_ms >= since_ms && node.unanswered_pings.front().is_none_or(|sent_ms| *sent_ms > since_ms)
        };
        let is_settled =
            |node: &Node| node.runs(Product::Cairn) && has_answered(node) || node.refused_since_ms.is_some();
        self.environment.now_ms <= since_ms + self.settings.node_timeout_ms
            && !self.find(&replica).is_some_and(|key| is_settled(self.node(key)))
            && self.is_majority(|key, node| key != self.myself && node.runs(Product::Cairn) && !is_settled(node))
    }

    /// Forgets what was true only for the old role of this node.
    pub(super) fn reset_announcement(&mut self) {
        (self.replica_progress, self.acks_period) = (ReplicaProgress::default(), None);
        self.node_mut(self.myself).announcement = Announcement::default();
    }

    /// Returns true if `node` is a current replica of this node, and its next announcement is due.
    pub(super) fn must_repeat_announcement(&self, node: &Node) -> bool {
        self.environment.now_ms >= node.answered_ping_ms + PING_MS
            && node.announcement.replication_id.is_some()
            && self.myself().announcement.current_replicas.contains(&node.id)
    }

    // ---- the replicas and the voters ----------------------------------------------------------------------------

    pub(super) fn read_announcement(&mut self, sender: NodeKey, announcement: &Announcement) {
        let now_ms = self.environment.now_ms;
        let node = self.node_mut(sender);
        node.announcement.clone_from(announcement);
        node.announced_ms = now_ms;
    }

    /// Call this for each new link to the primary. The last announcement was about the previous link.
    pub(super) fn forget_being_current(&mut self) {
        let id = self.myself().id;
        if let Some(primary) = self.my_primary() {
            self.node_mut(primary).announcement.current_replicas.retain(|replica| *replica != id);
        }
    }

    /// Records that the last announcement on this connection is still the latest one of its sender.
    pub(super) fn on_end_of_stream(&mut self, link: LinkId) {
        if let Some(sender) = self.links.get(&link).copied().filter(|_| link.is_inbound) {
            self.node_mut(sender).announced_ms = self.environment.now_ms;
        }
    }

    /// Pings the primary of this node. Returns the current time, which is `since_ms` for
    /// [`ClusterState::has_primary_answered`].
    pub fn ping_primary(&mut self) -> u64 {
        let primary = self.my_primary();
        for link in self.connected_links(|key, _| Some(key) == primary) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
        self.environment.now_ms
    }

    /// Returns true if the primary of this node has this address, and has answered a ping from `since_ms` or later.
    pub fn has_primary_answered(&self, since_ms: u64, ip: &str, port: u16) -> bool {
        self.my_primary().map(|key| self.node(key)).is_some_and(|primary| {
            primary.answered_ping_ms >= since_ms
                && primary.address.ip == ip
                && self.replication_address(primary).port == port
        })
    }

    /// Returns true if `replica` may replace its primary before the node timeout. A replica that is not current must
    /// wait: a failover would lose writes that the primary still has after a restart. If the primary has no log, a
    /// restart loses these writes too, so no replica waits. With `replica-acks`, the in-sync set decides instead.
    pub(super) fn may_take_over_early(&self, replica: &Node) -> bool {
        if let Some(is_in_sync) = self.is_in_sync(replica) {
            return is_in_sync;
        }
        let Some(primary) = replica.primary.map(|key| self.node(key)) else { return false };
        let ended_ms = primary.refused_since_ms.unwrap_or(primary.failed_ms);
        let is_recent = !replica.has(flag::MYSELF) || ended_ms <= primary.announced_ms + ANNOUNCEMENT_AGE_MS_MAX;
        primary.has_no_log || primary.announcement.current_replicas.contains(&replica.id) && is_recent
    }

    /// Returns true if the data of `replica` is known to be from before the last start of its primary. Its offset says
    /// nothing about the writes since then.
    pub(super) fn has_old_history(&self, replica: &Node) -> bool {
        let latest = replica.primary.and_then(|key| self.node(key).announcement.replication_id);
        replica.announcement.replication_id.zip(latest).is_some_and(|(own, latest)| own != latest)
    }
}
