//! An operator asks a replica to replace its working primary (CLUSTER FAILOVER). No write is lost.
//!
//! ```text
//! replica                                                   primary
//! CLUSTER FAILOVER
//! WAITING FOR OFFSET  ------- start of the failover ----->  PAUSING   running writes still finish
//!                     <------ ping with its offset -------  PAUSED
//! CATCHING UP         <------ replication stream ---------
//! CAN START           the replica has all data: election, without delay
//! ```
//! With FORCE, the replica does not ask the primary first, and writes can be lost. If the failover takes too long, both
//! nodes give up, and the primary accepts writes again.

use super::message::{Body, Header, HeartbeatKind, message_flag};
use super::node::{NodeKey, flag};
use super::state::ClusterState;
use super::step::Action;

/// The primary and the replica give up after this time.
const TIMEOUT_MS: u64 = 5000;
/// If the primary does not pause writes within this time, the replica asks again. The first request is lost if the
/// connection to the primary was just being replaced.
const RETRY_MS: u64 = 1000;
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
        offset: u64,
    },
    CanStart,
    /// This node is a primary, and the replica wants to replace it. No new writes start, but some may still run.
    Pausing {
        replica: NodeKey,
    },
    /// No more writes run, so the replication offset does not change.
    Paused {
        replica: NodeKey,
    },
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ManualFailover {
    phase: Phase,
    deadline_ms: u64,
    /// Time of the next request to the primary.
    retry_ms: u64,
}

impl ManualFailover {
    pub fn is_running(&self) -> bool {
        self.phase != Phase::None
    }

    pub fn can_start(&self) -> bool {
        self.phase == Phase::CanStart
    }

    /// Returns true if the offset of this primary does not change.
    pub fn is_paused(&self) -> bool {
        matches!(self.phase, Phase::Paused { .. })
    }

    /// Returns true if writes are paused for the replica `key`. The replica then gets a ping at each tick.
    pub fn is_for(&self, key: NodeKey) -> bool {
        self.phase == Phase::Paused { replica: key }
    }
}

impl ClusterState {
    /// Starts a manual failover on a replica. If `is_forced` is true, the primary is not asked to pause writes.
    pub(super) fn begin_manual_failover(&mut self, is_forced: bool) {
        self.reset_manual_failover();
        let phase = if is_forced { Phase::CanStart } else { Phase::WaitingForOffset };
        self.manual_failover = ManualFailover { phase, deadline_ms: self.environment.now_ms + TIMEOUT_MS, retry_ms: 0 };
        self.request_pause();
    }

    /// Asks the primary to pause writes, if this is due.
    fn request_pause(&mut self) {
        let now_ms = self.environment.now_ms;
        if self.manual_failover.phase == Phase::WaitingForOffset && now_ms >= self.manual_failover.retry_ms {
            self.manual_failover.retry_ms = now_ms + RETRY_MS;
            if let Some(link) = self.my_primary().and_then(|key| self.node(key).link) {
                self.send(link, Body::ManualFailoverStart);
            }
        }
    }

    /// Handles the request of a replica that wants to replace this node.
    pub(super) fn on_manual_failover_start(&mut self, sender: NodeKey) {
        if self.node(sender).primary != Some(self.myself) || !self.myself().is_primary() {
            return;
        }
        let now_ms = self.environment.now_ms;
        tracing::warn!("The replica {} wants to replace this node. Writes are paused.", self.node(sender).id);
        // If writes are already paused, keep them paused. The replica may already rely on the current offset.
        let phase = Phase::Pausing { replica: sender };
        self.manual_failover = ManualFailover { phase, deadline_ms: now_ms + TIMEOUT_MS, retry_ms: 0 };
        self.actions.push(Action::PauseWrites { until_ms: now_ms + PAUSE_MS });
    }

    /// Called when no write runs any more. Sends the final replication offset to the replica.
    pub(super) fn on_writes_paused(&mut self) {
        let Phase::Pausing { replica } = self.manual_failover.phase else { return };
        self.manual_failover.phase = Phase::Paused { replica };
        if let Some(link) = self.node(replica).link.filter(|_| self.node(replica).is_connected) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    pub(super) fn read_paused_offset(&mut self, sender: NodeKey, header: &Header) {
        let is_paused = header.message_flags & message_flag::PAUSED != 0;
        if is_paused && self.manual_failover.phase == Phase::WaitingForOffset && self.my_primary() == Some(sender) {
            tracing::info!("The primary has paused writes at offset {}.", header.offset);
            self.manual_failover.phase = Phase::CatchingUp { offset: header.offset };
        }
    }

    pub(super) fn advance_manual_failover(&mut self) {
        if !self.manual_failover.is_running() {
            return;
        }
        if self.environment.now_ms > self.manual_failover.deadline_ms {
            tracing::warn!("The manual failover has taken too long.");
            if self.manual_failover.is_paused() {
                // The replica may have won without this node knowing it. So ask a majority before writing again.
                self.confirm_ownership();
            }
            self.reset_manual_failover();
        } else if let Phase::CatchingUp { offset } = self.manual_failover.phase
            && self.environment.has_shard_data
            && self.environment.offset >= offset
        {
            self.manual_failover.phase = Phase::CanStart;
        }
        self.request_pause();
    }

    pub(super) fn reset_manual_failover(&mut self) {
        if let Phase::Pausing { .. } | Phase::Paused { .. } = self.manual_failover.phase {
            self.actions.push(Action::ResumeWrites);
        }
        self.manual_failover = ManualFailover::default();
    }

    /// Returns the replica that should replace this primary when it stops. This is the replica with the most data.
    pub fn best_replica(&self) -> Option<NodeKey> {
        let works = |node: &super::node::Node| {
            node.is_connected && !node.has(flag::FAILED | flag::SUSPECTED | flag::NO_FAILOVER)
        };
        let replicas = self.replicas_of(self.myself).filter(|(_, node)| works(node));
        replicas.max_by_key(|(_, node)| (node.offset, node.id)).map(|(key, _)| key)
    }
}
