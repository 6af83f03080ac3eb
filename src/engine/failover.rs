//! FAILOVER: a primary outside of a cluster hands over to one of its replicas.
//!
//! ```text
//! idle -- FAILOVER --> waiting -- a replica has all writes, or the time limit of FORCE is over --> handing over
//!  ^                      |                                                                            |
//!  +-- ABORT, time limit -+------------------- the new primary answers PSYNC --------------------------+
//! ```
//! Writes are delayed until the state is `Idle` again. In the state `HandingOver`, this server is already a replica. It
//! sends `PSYNC ... FAILOVER` to promote the chosen replica. If that replica refuses, this server becomes the primary
//! again.
//!
//! One mutex guards the state. Entering or leaving `HandingOver` also needs the exclusive global lock.

use parking_lot::Mutex;

use super::replica_role::PrimaryAddress;
use super::replicas::ReplicaState;
use super::state::Engine;
use crate::base::clock;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverRequest {
    /// The replica that must take over. `None` for any replica.
    pub target: Option<PrimaryAddress>,
    /// Deadline for a replica to catch up, as a value of [`clock::steady_ms`].
    pub deadline_ms: Option<u64>,
    /// After the time limit, the target takes over even if it does not have all writes.
    pub is_forced: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum FailoverState {
    #[default]
    Idle,
    Waiting(FailoverRequest),
    HandingOver,
}

#[derive(Default)]
pub struct Failover {
    state: Mutex<FailoverState>,
}

impl Failover {
    pub fn is_idle(&self) -> bool {
        *self.state.lock() == FailoverState::Idle
    }

    pub fn is_handing_over(&self) -> bool {
        *self.state.lock() == FailoverState::HandingOver
    }

    /// Returns the word that INFO shows.
    pub fn state_name(&self) -> &'static str {
        match *self.state.lock() {
            FailoverState::Idle => "no-failover",
            FailoverState::Waiting(_) => "waiting-for-sync",
            FailoverState::HandingOver => "failover-in-progress",
        }
    }
}

impl Engine {
    /// Starts a failover. The caller must hold the global lock exclusively, so that no write is running.
    pub fn start_failover(&self, request: FailoverRequest) {
        *self.replication.failover.state.lock() = FailoverState::Waiting(request);
        self.pause.set_failover(Some(u64::MAX));
        self.replication.role.notify_link_thread();
    }

    /// Hands over if a replica has all writes, or if the time limit is over. The caller must not hold the global lock.
    pub fn advance_failover(&self) {
        let waiting = self.replication.failover.state.lock().clone();
        let FailoverState::Waiting(request) = &waiting else { return };
        let is_late = request.deadline_ms.is_some_and(|deadline_ms| clock::steady_ms() >= deadline_ms);
        if !is_late && self.replica_with_all_writes(request).is_none() {
            self.start_full_syncs_now();
            return;
        }
        let _exclusive_guard = self.global_lock.lock_exclusive();
        // FAILOVER ABORT may have run while this thread waited for the lock.
        if *self.replication.failover.state.lock() != waiting {
            return;
        }
        // Check the replicas again under the lock. Commands that began before the pause may have written since the
        // first check.
        let successor = match (self.replica_with_all_writes(request), &request.target) {
            (Some(replica), _) => {
                tracing::info!("Failover target {}:{} is synced, failing over.", replica.host, replica.port);
                replica
            }
            (None, Some(target)) if is_late && request.is_forced => {
                tracing::info!("Failover to {}:{} time out exceeded, failing over.", target.host, target.port);
                target.clone()
            }
            (None, _) if is_late => return self.abort_failover("Replica never caught up before timeout"),
            (None, _) => return,
        };
        *self.replication.failover.state.lock() = FailoverState::HandingOver;
        self.become_replica_of(successor);
    }

    fn replica_with_all_writes(&self, request: &FailoverRequest) -> Option<PrimaryAddress> {
        let end = self.feeds.replication_stream.end();
        let has_all = self.replication.replicas.all().into_iter().filter(|replica| {
            replica.state() == ReplicaState::Online && replica.has_acked() && replica.acked_offset() == end
        });
        let mut addresses = has_all.map(|replica| PrimaryAddress::from(replica.address()));
        addresses.find(|address| request.target.as_ref().is_none_or(|target| target == address))
    }

    /// Ends a failover without a new primary. The caller must hold the global lock exclusively.
    pub fn abort_failover(&self, reason: &str) {
        tracing::warn!("Aborting the failover: {reason}");
        if self.replication.failover.is_handing_over() {
            self.become_primary();
        }
        self.end_failover();
    }

    /// Ends a failover, and the delay of writes.
    pub fn end_failover(&self) {
        *self.replication.failover.state.lock() = FailoverState::Idle;
        self.pause.set_failover(None);
    }
}
