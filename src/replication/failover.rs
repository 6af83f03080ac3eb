//! The command FAILOVER: a primary outside of a cluster hands over to one of its replicas.
//!
//! ```text
//! Idle -- FAILOVER --> Waiting -- a replica has all writes, or the time limit of FORCE is over --> HandingOver
//!  ^                      |                                                                            |
//!  +-- ABORT, time limit -+------------------- ABORT, or the new primary answers PSYNC ----------------+
//! ```
//! Writes are delayed until the state is `Idle` again. In the state `HandingOver`, this server is already a replica. It
//! sends `PSYNC ... FAILOVER` to promote the chosen replica. If that replica refuses, this server becomes the primary
//! again.

use super::link_to_primary::PrimaryAddress;
use super::replica_progress::ReplicaProgress;
use crate::resp::ReplyError;

/// The options of FAILOVER.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverRequest {
    /// The replica that must take over. `None` for any replica.
    pub target: Option<PrimaryAddress>,
    /// Deadline for a replica to catch up, as a value of `clock::steady_ms`.
    pub deadline_ms: Option<u64>,
    pub at_deadline: AtDeadline,
}

/// The action if no replica has all writes at the deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AtDeadline {
    #[default]
    Abort,
    /// The target takes over, although it lacks writes.
    Force,
}

/// A replica of this server: the address at which it accepts clients, and its progress.
pub type Candidate = (PrimaryAddress, ReplicaProgress);

/// The reason why FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverError {
    InProgress,
    NotInProgress,
    IsReplica,
    NoReplicas,
    ForceLacksOptions,
    UnknownTarget,
    TargetNotOnline,
}

impl From<FailoverError> for ReplyError {
    fn from(error: FailoverError) -> ReplyError {
        ReplyError::new(match error {
            FailoverError::InProgress => "ERR FAILOVER already in progress.",
            FailoverError::NotInProgress => "ERR No failover in progress.",
            FailoverError::IsReplica => "ERR FAILOVER is not valid when server is a replica.",
            FailoverError::NoReplicas => "ERR FAILOVER requires connected replicas.",
            FailoverError::ForceLacksOptions => {
                "ERR FAILOVER with force option requires both a timeout and target HOST and IP."
            }
            FailoverError::UnknownTarget => "ERR FAILOVER target HOST and PORT is not a replica.",
            FailoverError::TargetNotOnline => "ERR FAILOVER target replica is not online.",
        })
    }
}

/// The next step of a primary in the state `Waiting`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverStep {
    Wait,
    /// Hand over to this replica, which has all writes.
    HandOver(PrimaryAddress),
    /// Hand over to this replica, although it lacks writes.
    Force(PrimaryAddress),
    Abort,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FailoverState {
    #[default]
    Idle,
    Waiting(FailoverRequest),
    HandingOver,
}

impl FailoverState {
    /// Returns the word that INFO shows.
    pub fn name(&self) -> &'static str {
        match self {
            FailoverState::Idle => "no-failover",
            FailoverState::Waiting(_) => "waiting-for-sync",
            FailoverState::HandingOver => "failover-in-progress",
        }
    }

    /// Starts to wait for a replica. `candidates` is `None` if this server is a replica.
    pub fn start(&mut self, request: FailoverRequest, candidates: Option<&[Candidate]>) -> Result<(), FailoverError> {
        if *self != FailoverState::Idle {
            return Err(FailoverError::InProgress);
        }
        let candidates = candidates.ok_or(FailoverError::IsReplica)?;
        if candidates.is_empty() {
            return Err(FailoverError::NoReplicas);
        }
        if request.at_deadline == AtDeadline::Force && (request.target.is_none() || request.deadline_ms.is_none()) {
            return Err(FailoverError::ForceLacksOptions);
        }
        if let Some(target) = &request.target {
            let found = candidates.iter().find(|(address, _)| address == target);
            if !found.ok_or(FailoverError::UnknownTarget)?.1.is_online() {
                return Err(FailoverError::TargetNotOnline);
            }
        }
        *self = FailoverState::Waiting(request);
        Ok(())
    }

    /// Returns the next step, or `None` unless the state is `Waiting`. `end` is the end of the stream.
    pub fn next_step(&self, candidates: &[Candidate], end: u64, now_ms: u64) -> Option<FailoverStep> {
        let FailoverState::Waiting(FailoverRequest { target, deadline_ms, at_deadline }) = self else { return None };
        let successor = candidates.iter().find(|(address, progress)| {
            progress.online_offset() == Some(end) && target.as_ref().is_none_or(|target| target == address)
        });
        Some(match (successor, at_deadline) {
            (Some((address, _)), _) => FailoverStep::HandOver(address.clone()),
            _ if deadline_ms.is_none_or(|deadline_ms| now_ms < deadline_ms) => FailoverStep::Wait,
            (None, AtDeadline::Force) => FailoverStep::Force(target.clone().expect("FORCE has a target")),
            (None, AtDeadline::Abort) => FailoverStep::Abort,
        })
    }

    pub fn hand_over(&mut self) {
        assert!(matches!(self, FailoverState::Waiting(_)), "{self:?}");
        *self = FailoverState::HandingOver;
    }

    pub fn end(&mut self) {
        assert_ne!(*self, FailoverState::Idle);
        *self = FailoverState::Idle;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::psync::SyncCommand;

    fn at(port: u16) -> PrimaryAddress {
        PrimaryAddress { host: "host".into(), port }
    }

    /// Returns a replica with the offset 10, one with the offset 20, and one in a full sync.
    fn candidates() -> [Candidate; 3] {
        let online = |offset| ReplicaProgress::partial_sync(offset, 0);
        [(at(1), online(10)), (at(2), online(20)), (at(3), ReplicaProgress::full_sync(SyncCommand::Psync, 0))]
    }

    fn request(port: Option<u16>, at_deadline: AtDeadline) -> FailoverRequest {
        FailoverRequest { target: port.map(at), deadline_ms: Some(100), at_deadline }
    }

    #[test]
    fn a_failover_needs_a_replica_that_is_online() {
        let (mut state, candidates) = (FailoverState::Idle, candidates());
        assert_eq!(state.start(FailoverRequest::default(), None), Err(FailoverError::IsReplica));
        assert_eq!(state.start(FailoverRequest::default(), Some(&[])), Err(FailoverError::NoReplicas));
        for (port, at_deadline, expected) in [
            (None, AtDeadline::Force, Err(FailoverError::ForceLacksOptions)),
            (Some(4), AtDeadline::Abort, Err(FailoverError::UnknownTarget)),
            (Some(3), AtDeadline::Abort, Err(FailoverError::TargetNotOnline)),
            (Some(1), AtDeadline::Force, Ok(())),
            (Some(2), AtDeadline::Abort, Err(FailoverError::InProgress)),
        ] {
            assert_eq!(state.start(request(port, at_deadline), Some(&candidates)), expected);
        }
        state.hand_over();
        assert_eq!((state.name(), state.next_step(&candidates, 10, 0)), ("failover-in-progress", None));
    }

    #[test]
    fn a_replica_takes_over_with_all_writes_or_by_force() {
        for (port, at_deadline, now_ms, expected) in [
            (None, AtDeadline::Abort, 0, FailoverStep::HandOver(at(2))),
            (Some(2), AtDeadline::Abort, 100, FailoverStep::HandOver(at(2))),
            (Some(1), AtDeadline::Force, 99, FailoverStep::Wait),
            (Some(1), AtDeadline::Force, 100, FailoverStep::Force(at(1))),
            (Some(1), AtDeadline::Abort, 100, FailoverStep::Abort),
        ] {
            let state = FailoverState::Waiting(request(port, at_deadline));
            assert_eq!(state.next_step(&candidates(), 20, now_ms), Some(expected));
        }
    }
}
