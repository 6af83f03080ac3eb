//! A replica replaces its working primary, and no write is lost. An operator starts this failover with CLUSTER
//! FAILOVER. A primary also starts it when the primary shuts down.
//!
//! ```text
//! replica                                                   primary
//! CLUSTER FAILOVER, or <----- "take over" ----------------  OFFERING  only if it stops
//! WAITING FOR OFFSET  ------- start of the failover ----->  SYNCING   until the replica has completed a sync
//!                                                           PAUSING   running writes still finish
//!                     <------ ping with its position -----  PAUSED
//! CATCHING UP         <------ replication stream ---------
//! CAN START           the replica has all data: election, without delay
//! ```
//! With FORCE, the replica does not ask the primary first, and writes can be lost. If the failover takes too long, both
//! nodes give up, and the primary accepts writes again. The time of a full sync does not count.

use super::message::{Body, Extensions, Header, HeartbeatKind, cairn_flag, message_flag};
use super::node::{Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::position::{Position, ReplicationId, ShardData};
use super::state::ClusterState;
use super::step::{Action, PrimaryLink};
use crate::types::peer::Product;

/// The primary and the replica give up after this time.
pub const TIMEOUT_MS: u64 = 5000;
/// If the primary does not pause writes within this time, the replica asks again. The first request is lost if the
/// connection to the primary was just being replaced.
const RETRY_MS: u64 = 1000;
/// Time that a stopping primary waits for a connection to a replica that has just restarted.
const RECONNECT_MS: u64 = 300;
/// Maximum pause of writes. It is longer than `TIMEOUT_MS`, so that clients can be redirected to the new primary.
const PAUSE_MS: u64 = 2 * TIMEOUT_MS;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    None,
    /// This node is a replica and waits until the primary has paused writes.
    WaitingForOffset,
    /// This node is a replica and waits until it has all data.
    CatchingUp {
        /// `None` if the primary does not announce its replication id.
        id: Option<ReplicationId>,
        offset: u64,
    },
    CanStart {
        /// The replication id of the primary at its pause. `None` with FORCE, or if the primary announces none.
        id: Option<ReplicationId>,
    },
    /// This node is a primary that stops, or has lost writes. It asks the replica to start a manual failover.
    Offering { replica: NodeKey },
    /// This node is a primary, and the replica wants to replace it. Writes continue until the replica has completed a
    /// sync with this process.
    Syncing { replica: NodeKey },
    /// This node is a primary, and the replica wants to replace it. No new writes start, but some may still run.
    Pausing { replica: NodeKey },
    /// No more writes run, so the replication offset does not change.
    Paused { replica: NodeKey },
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ManualFailover {
    phase: Phase,
    deadline_ms: u64,
    /// Time of the next request to the primary.
    retry_ms: u64,
    /// Offset at which the writes of this primary have paused.
    paused_offset: u64,
}

impl ManualFailover {
    pub fn is_running(&self) -> bool {
        self.phase != Phase::None
    }

    pub fn can_start(&self) -> bool {
        matches!(self.phase, Phase::CanStart { .. })
    }

    /// Returns true if this replica can start, and its primary is Cairn and has agreed.
    pub fn is_agreed(&self) -> bool {
        matches!(self.phase, Phase::CanStart { id: Some(_) })
    }

    /// Returns true if the offset of this primary does not change.
    pub fn is_paused(&self) -> bool {
        matches!(self.phase, Phase::Paused { .. })
    }

    /// Returns the replica for which this primary pauses writes. Only this replica may learn of the pause. Otherwise
    /// a second replica could win the next epoch, and discard the writes of the first.
    pub fn paused_for(&self) -> Option<NodeKey> {
        match self.phase {
            Phase::Pausing { replica } | Phase::Paused { replica } => Some(replica),
            _ => None,
        }
    }

    pub fn pauses_writes(&self) -> bool {
        self.paused_for().is_some()
    }

    pub fn is_offered_to(&self, key: NodeKey) -> bool {
        self.phase == Phase::Offering { replica: key }
    }

    /// Returns true if this primary waits for the replica `key` to do the next step. The replica then gets a ping at
    /// each tick.
    pub fn is_for(&self, key: NodeKey) -> bool {
        self.phase == Phase::Paused { replica: key } || self.is_offered_to(key)
    }
}

impl ClusterState {
    /// Starts a manual failover on a replica. If `is_forced` is true, the primary is not asked to pause writes.
    pub(super) fn begin_manual_failover(&mut self, is_forced: bool) {
        self.reset_manual_failover();
        self.enter_phase(if is_forced { Phase::CanStart { id: None } } else { Phase::WaitingForOffset });
        self.request_pause();
    }

    /// Sets the phase, and starts the time limit again.
    fn enter_phase(&mut self, phase: Phase) {
        self.manual_failover =
            ManualFailover { phase, deadline_ms: self.environment.now_ms + TIMEOUT_MS, ..ManualFailover::default() };
    }

    /// Asks the primary to pause writes, if this is due.
    fn request_pause(&mut self) {
        let now_ms = self.environment.now_ms;
        if self.manual_failover.phase == Phase::WaitingForOffset && now_ms >= self.manual_failover.retry_ms {
            let primary = self.my_primary().map(|key| self.node(key));
            let link = primary.and_then(|node| node.link);
            // Only a primary that announces a replication id waits for the full sync. Other primaries pause writes at
            // once, so their time limit has already started.
            let waits_for_sync = primary.is_some_and(|node| node.announcement.replication_id.is_some());
            if waits_for_sync && self.environment.primary_link == PrimaryLink::ReceivingFullSync {
                self.enter_phase(Phase::WaitingForOffset);
            }
            self.manual_failover.retry_ms = now_ms + RETRY_MS;
            if let Some(link) = link {
                self.send(link, Body::ManualFailoverStart);
            }
        }
    }

    /// Handles the request of a replica that wants to replace this node.
    pub(super) fn on_manual_failover_start(&mut self, sender: NodeKey) {
        if self.node(sender).primary != Some(self.myself) || !self.myself().is_primary() {
            return;
        }
        if self.must_refuse_replicas() && self.needs_acks() {
            // The heartbeat tells the replica that it need not catch up.
            self.broadcast_pong(|key, _| key == sender);
        } else if self.manual_failover.paused_for().is_some_and(|replica| replica != sender) {
            tracing::warn!(
                "The replica {} wants to replace this node, but another replica was first.",
                self.node(sender).id
            );
        } else if self.is_linked(sender) || self.awaits_successor() {
            self.pause_for(sender);
        } else if !self.manual_failover.pauses_writes() {
            tracing::info!("The replica {} wants to replace this node, and needs a sync first.", self.node(sender).id);
            self.enter_phase(Phase::Syncing { replica: sender });
        }
    }

    /// Returns true if the offsets of the replica `key` refer to the replication stream of this process.
    fn is_linked(&self, key: NodeKey) -> bool {
        let node = self.node(key);
        // Redis sends no node id, so its link can have an unknown address. It takes over only at an equal offset.
        let may_be_unknown = !node.runs(Product::Cairn) && !node.runs(Product::Valkey) && self.has_unknown_link();
        self.acked_offset(node).is_some() || may_be_unknown
    }

    fn pause_for(&mut self, replica: NodeKey) {
        tracing::warn!("The replica {} wants to replace this node. Writes are paused.", self.node(replica).id);
        // If writes are already paused, keep them paused. The replica may already rely on the current offset.
        self.enter_phase(Phase::Pausing { replica });
        self.actions.push(Action::PauseWrites { until_ms: self.environment.now_ms + PAUSE_MS });
    }

    /// Called when no write runs any more. Sends the final replication offset to the replica.
    pub(super) fn on_writes_paused(&mut self) {
        let Phase::Pausing { replica } = self.manual_failover.phase else { return };
        self.manual_failover.phase = Phase::Paused { replica };
        self.manual_failover.paused_offset = self.environment.offset;
        if !self.is_successor_ready() {
            self.actions.push(Action::RequestAcks);
        }
        if let Some(link) = self.node(replica).link.filter(|_| self.node(replica).is_connected) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// Returns true if the replica may learn of the pause. With `replica-acks`, it must be in sync, because it needs the
    /// vote of this node. It must also have acknowledged the last writes, so that their clients get replies.
    pub(super) fn is_successor_ready(&self) -> bool {
        let successor = self.manual_failover.paused_for().and_then(|key| self.nodes.get(&key));
        !self.needs_acks()
            || successor.is_some_and(|node| {
                self.is_in_sync(node) == Some(true)
                    && self.acked_offset(node) >= Some(self.manual_failover.paused_offset)
            })
    }

    /// Reads what a heartbeat of the primary says about a manual failover.
    pub(super) fn read_handover(&mut self, header: &Header, extensions: &Extensions) {
        // A new failover would end at once, and the primary would answer its request with the next offer.
        if extensions.asks_for_takeover && !self.manual_failover.is_running() && !self.lacks_vote_of_primary() {
            tracing::warn!("The primary asks this node to take over.");
            self.begin_manual_failover(false);
        }
        let (id, offset) = (extensions.announcement.replication_id, header.offset);
        let has_lost_writes = header.has(cairn_flag::LACKS_WRITES) && header.primary.is_none() && id.is_some();
        let is_paused = header.message_flags & message_flag::PAUSED != 0;
        // Without `replica-acks`, only the pause shows that a primary with lost writes accepts no new ones.
        let may_replace =
            || self.is_in_sync(self.myself()).unwrap_or(is_paused && self.environment.data != ShardData::Missing);
        match self.manual_failover.phase {
            Phase::WaitingForOffset if has_lost_writes && may_replace() => {
                self.manual_failover.phase = Phase::CanStart { id };
            }
            Phase::WaitingForOffset if is_paused => {
                tracing::info!("The primary has paused writes at offset {offset}.");
                self.manual_failover.phase = Phase::CatchingUp { id, offset };
            }
            Phase::CatchingUp { id: Some(paused), .. } | Phase::CanStart { id: Some(paused) } if id != Some(paused) => {
                tracing::warn!("The manual failover ends, because the primary has started again.");
                self.reset_manual_failover();
            }
            _ => {}
        }
    }

    pub(super) fn advance_manual_failover(&mut self) {
        match self.manual_failover.phase {
            Phase::None => return,
            _ if self.environment.now_ms > self.manual_failover.deadline_ms => {
                tracing::warn!("The manual failover has taken too long.");
                if self.manual_failover.is_paused() {
                    // The replica may have won the election, and this node may not know it yet. So ask a majority
                    // before the next write.
                    self.unrivaled_until_ms = self.unrivaled_until_ms.min(self.environment.now_ms);
                    self.confirm_ownership();
                }
                self.reset_manual_failover();
            }
            Phase::CatchingUp { id, offset } if self.has_stream_until(id, offset) => {
                self.manual_failover.phase = Phase::CanStart { id };
            }
            Phase::CanStart { id: Some(_) } if self.lacks_vote_of_primary() => self.reset_manual_failover(),
            Phase::Offering { replica } | Phase::Syncing { replica } if !self.nodes.contains_key(&replica) => {
                self.reset_manual_failover();
            }
            Phase::Syncing { replica } if self.is_linked(replica) => self.pause_for(replica),
            Phase::Syncing { .. } => self.actions.push(Action::StartFullSyncs),
            _ => {}
        }
        self.request_pause();
    }

    /// Returns true if the running election needs the vote of a failed primary. Only a normal election can succeed then.
    fn lacks_vote_of_primary(&self) -> bool {
        self.election.is_handover() && self.my_primary().is_some_and(|key| self.node(key).is_failed())
    }

    /// Returns true if this replica has the stream of its primary up to `offset`.
    fn has_stream_until(&self, id: Option<ReplicationId>, offset: u64) -> bool {
        let here = &self.environment;
        let has_stream = match id.zip(here.replication_id) {
            Some((id, own_id)) => Position { id: own_id, offset: here.offset }.covers(Position { id, offset }),
            // Without an id, only a working link shows that both offsets belong to the same history.
            None => here.primary_link == PrimaryLink::Up && here.offset >= offset,
        };
        has_stream && self.is_synced()
    }

    pub(super) fn reset_manual_failover(&mut self) {
        if self.manual_failover.pauses_writes() {
            self.actions.push(Action::ResumeWrites);
        }
        self.manual_failover = ManualFailover::default();
    }

    // ---- a primary that stops -----------------------------------------------------------------------------------

    /// Returns the working replicas of this node that may replace it.
    fn candidates(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.replicas_of(self.myself).filter(|(_, node)| node.is_connected && node.is_candidate())
    }

    pub fn has_candidate(&self) -> bool {
        self.candidates().next().is_some()
    }

    /// Returns the suitable candidate with the most data, if one has completed a sync with this process.
    pub(super) fn best_candidate(&self, is_suitable: impl Fn(&Node) -> bool) -> Option<NodeKey> {
        let linked = self.candidates().filter(|(key, node)| self.is_linked(*key) && is_suitable(node));
        linked.max_by_key(|(_, node)| (self.acked_offset(node), node.id)).map(|(key, _)| key)
    }

    /// Returns true if a replica could take over, but needs a sync first. `stop_ms` is the time at which this node began
    /// to stop.
    pub fn is_waiting_for_candidate(&self, stop_ms: u64) -> bool {
        let may_connect = self.environment.now_ms < stop_ms + RECONNECT_MS;
        let may_sync =
            |node: &Node| !node.has(flag::NO_FAILOVER) && (may_connect || node.is_connected && node.is_candidate());
        let has_replica = self.replicas_of(self.myself).any(|(_, node)| may_sync(node));
        has_replica && self.has_slots_or_imports() && self.best_candidate(|_| true).is_none()
    }

    /// Chooses the replica that replaces this primary. Returns `None` if no replica can.
    pub fn begin_handover(&mut self) -> Option<Handover> {
        let replica = self.best_candidate(|_| true).filter(|_| self.has_slots_or_imports())?;
        let node = self.node(replica);
        let request = if node.runs(Product::Cairn) { HandoverRequest::Bus } else { HandoverRequest::Command };
        let handover = Handover { replica: node.id, address: self.replication_address(node), request };
        if !self.manual_failover.pauses_writes() {
            self.offer_handover(replica);
        }
        Some(handover)
    }

    pub(super) fn offer_handover(&mut self, replica: NodeKey) {
        self.enter_phase(Phase::Offering { replica });
        self.ping_replicas();
    }

    /// Returns true while this node is still a primary and is connected to the chosen replica. The connection ends if
    /// the replica stops, too.
    pub fn is_handing_over(&self, handover: &Handover) -> bool {
        self.myself().is_primary() && self.find(&handover.replica).is_some_and(|key| self.node(key).is_connected)
    }
}

/// The replica to which a stopping primary hands over.
#[derive(Clone, Debug)]
pub struct Handover {
    replica: NodeId,
    pub address: NodeAddress,
    pub request: HandoverRequest,
}

/// The way in which a replica is asked to take over. "Command" means that the caller sends CLUSTER FAILOVER to the
/// replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverRequest {
    Bus,
    /// The replica is Redis or Valkey.
    Command,
}
