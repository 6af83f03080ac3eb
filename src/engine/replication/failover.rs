//! Carries out the steps of the command FAILOVER. `replication::failover` decides them.
//!
//! One mutex guards the state. Each change of the state also needs the exclusive global lock.

use parking_lot::Mutex;

use crate::base::clock;
use crate::engine::state::Engine;
use crate::replication::failover::{Candidate, FailoverError, FailoverRequest, FailoverState, FailoverStep};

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
        self.state.lock().name()
    }
}

impl Engine {
    /// Starts a failover. The caller must hold the global lock exclusively, so that no write is running.
    pub fn start_failover(&self, request: FailoverRequest) -> Result<(), FailoverError> {
        let candidates = (!self.is_replica()).then(|| self.failover_candidates());
        self.replication.failover.state.lock().start(request, candidates.as_deref())?;
        self.pause.set_failover(Some(u64::MAX));
        self.replication.role.notify_link_thread();
        Ok(())
    }

    /// Hands over if a replica has all writes, or if the time limit is over. The caller must not hold the global lock.
    pub fn advance_failover(&self) {
        match self.next_failover_step() {
            None => return,
            Some(FailoverStep::Wait) => return self.start_full_syncs_now(),
            Some(_) => {}
        }
        let _exclusive_guard = self.global_lock.lock_exclusive();
        // Decide again. FAILOVER ABORT, or a write that began before the pause, may have run meanwhile.
        let successor = match self.next_failover_step() {
            None | Some(FailoverStep::Wait) => return,
            Some(FailoverStep::Abort) => return self.abort_failover("Replica never caught up before timeout"),
            Some(FailoverStep::HandOver(replica)) => {
                tracing::info!("Failover target {}:{} is synced, failing over.", replica.host, replica.port);
                replica
            }
            Some(FailoverStep::Force(replica)) => {
                tracing::info!("Failover to {}:{} time out exceeded, failing over.", replica.host, replica.port);
                replica
            }
        };
        self.replication.failover.state.lock().hand_over();
        self.become_replica_of(successor);
    }

    fn next_failover_step(&self) -> Option<FailoverStep> {
        let (end, candidates) = (self.feeds.replication_stream.end(), self.failover_candidates());
        self.replication.failover.state.lock().next_step(&candidates, end, clock::steady_ms())
    }

    fn failover_candidates(&self) -> Vec<Candidate> {
        self.replication.replicas.all().iter().map(|replica| (replica.address().into(), replica.progress())).collect()
    }

    /// Ends a running failover without a new primary. The caller must hold the global lock exclusively.
    pub fn abort_failover(&self, reason: &str) {
        tracing::warn!("Aborting the failover: {reason}");
        if self.replication.failover.is_handing_over() {
            self.become_primary();
        }
        self.end_failover();
    }

    /// Ends a running failover, and the delay of writes. The caller must hold the global lock exclusively.
    pub(super) fn end_failover(&self) {
        self.replication.failover.state.lock().end();
        self.pause.set_failover(None);
    }
}
