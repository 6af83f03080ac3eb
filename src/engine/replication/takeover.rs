//! Collects the facts for `replication::takeover` and `replication::primary_start`: may this server take over, and may
//! a replica take its data?

use std::sync::atomic::Ordering;

use crate::engine::clients::session::Session;
use crate::engine::state::Engine;
use crate::replication::primary_start::{PrimaryStart, ReplicaData};
use crate::replication::psync::{PsyncError, PsyncRequest};
use crate::replication::takeover::{Obstacle, Takeover};

impl Engine {
    /// Returns the most serious reason why this server should not be a primary.
    pub(in crate::engine) fn takeover_obstacle(&self) -> Option<Obstacle> {
        let offset = self.feeds.replication_stream.end();
        match self.replication.role.with_link(|link| link.gap().obstacle(offset)) {
            _ if self.persistence.is_loading() => Some(Obstacle::Loading),
            Some(_) if self.effect_sink().is_some_and(|log| !log.is_running()) => Some(Obstacle::LogStopped),
            Some(obstacle) => obstacle,
            None => self.is_behind_replica().then_some(Obstacle::BehindReplica),
        }
    }

    /// Returns the reason why this server must not take over in this way.
    pub fn obstacle_to(&self, takeover: Takeover) -> Option<Obstacle> {
        self.takeover_obstacle().filter(|obstacle| obstacle.forbids(takeover))
    }

    /// Returns the reason why Sentinel or a load balancer must not choose this server.
    pub fn obstacle_to_choice(&self) -> Option<Obstacle> {
        self.obstacle_to(Takeover::Chosen { needs_acks: self.config.load().replica_acks > 0 })
    }

    /// Returns the priority for INFO. Sentinel never promotes a replica with priority 0.
    pub fn announced_priority(&self) -> u32 {
        if self.obstacle_to_choice().is_some() { 0 } else { self.config.load().replica_priority }
    }

    /// Returns true if this primary has found a replica with writes that it lacks.
    fn is_behind_replica(&self) -> bool {
        self.checks_replicas() && *self.replication.role.primary_start.lock() == PrimaryStart::Behind
    }

    /// Returns true if this primary must check that its replicas have no newer data.
    fn checks_replicas(&self) -> bool {
        let config = self.config.load();
        // A snapshot has no position. So each planned restart without a log would look like a loss.
        let is_from_snapshot =
            !config.appendonly && self.persistence.load_progress.loaded_keys.load(Ordering::Relaxed) > 0;
        config.replica_acks > 0 && !config.cluster_enabled && !is_from_snapshot && !self.is_replica()
    }

    /// Returns true if enough replicas have acknowledged the data set of this primary.
    fn is_confirmed_primary(&self) -> bool {
        self.feeds.replication_stream.acks.is_acknowledged(0)
    }

    /// Fails if the sync that `session` requests could remove confirmed writes from a replica.
    pub fn check_replica_data(&self, session: &Session, request: &PsyncRequest) -> Result<(), PsyncError> {
        if !self.checks_replicas() {
            self.replication.role.primary_start.lock().accept_loss();
            return Ok(());
        }
        let sent = session.replica.as_ref().and_then(|replica| replica.options.lock().history.clone());
        let data = sent.map(ReplicaData::Cairn).or_else(|| request.position().map(ReplicaData::Position));
        let (own, is_confirmed) = (self.stream_history(), self.is_confirmed_primary());
        let mut start = self.replication.role.primary_start.lock();
        let was_behind = *start == PrimaryStart::Behind;
        let outcome = start.check_sync(&own, data.unwrap_or(ReplicaData::Unknown), is_confirmed);
        let is_newly_behind = !was_behind && *start == PrimaryStart::Behind;
        drop(start);
        if is_newly_behind {
            tracing::error!(
                "The replica {} has writes that this primary lacks, so no replica may sync. To keep these writes, \
                 promote the replica with the most data. To discard them, send REPLICAOF NO ONE to this primary.",
                session.handle.peer.address()
            );
            self.disconnect_replicas();
        }
        outcome
    }

    /// Lets the replicas take the data set of this primary, even if they have newer writes.
    pub fn trust_own_data(&self) {
        *self.replication.role.primary_start.lock() = PrimaryStart::Trusted;
    }

    /// Returns the gap that this primary has if it becomes a replica now.
    pub(super) fn gap_as_replica(&self) -> Option<Obstacle> {
        let is_unconfirmed = self.checks_replicas() && !self.is_confirmed_primary();
        match *self.replication.role.primary_start.lock() {
            // A server with this directive is a primary only while it starts.
            _ if self.config.load().replicaof.is_some() => Some(Obstacle::NoPosition),
            PrimaryStart::Behind => Some(Obstacle::MissedWrites),
            PrimaryStart::Unchecked(_) if is_unconfirmed => Some(Obstacle::StoredPosition),
            PrimaryStart::Unchecked(_) | PrimaryStart::Trusted => None,
        }
    }
}
