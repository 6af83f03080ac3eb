//! The command REPLICAOF: whether the server accepts it, and how the role changes.

use super::link_to_primary::PrimaryAddress;
use crate::base::number::parse_i64;

/// The state of the server and of the client that REPLICAOF depends on.
#[derive(Clone, Debug, Default)]
pub struct ReplicaofState {
    pub is_in_cluster: bool,
    /// True while the command FAILOVER runs.
    pub is_failing_over: bool,
    pub is_loading: bool,
    /// True if the client is a replica of this server.
    pub is_from_replica: bool,
    /// True if earlier commands of the same transaction have changed data.
    pub has_pending_effects: bool,
    /// The current primary. `None` if this server is a primary.
    pub primary: Option<PrimaryAddress>,
    /// True if this server is a replica that has stopped at a failed command.
    pub is_stopped: bool,
}

/// The reason why REPLICAOF is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaofError {
    InCluster,
    FailingOver,
    Loading,
    FromReplica,
    InvalidPort,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleChange {
    StayPrimary,
    /// The server already follows the requested primary.
    StayReplica,
    Promote,
    Follow {
        primary: PrimaryAddress,
        needs_full_sync: bool,
    },
}

impl ReplicaofState {
    /// Returns the change that `REPLICAOF host port` or `REPLICAOF NO ONE` causes.
    pub fn decide(&self, host: &[u8], port: &[u8]) -> Result<RoleChange, ReplicaofError> {
        if self.is_in_cluster {
            return Err(ReplicaofError::InCluster);
        }
        if self.is_failing_over {
            return Err(ReplicaofError::FailingOver);
        }
        if self.is_loading {
            return Err(ReplicaofError::Loading);
        }
        if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
            return Ok(if self.primary.is_some() { RoleChange::Promote } else { RoleChange::StayPrimary });
        }
        if self.is_from_replica {
            return Err(ReplicaofError::FromReplica);
        }
        let port = parse_i64(port).and_then(|port| u16::try_from(port).ok()).ok_or(ReplicaofError::InvalidPort)?;
        let primary = PrimaryAddress { host: String::from_utf8_lossy(host).into_owned(), port };
        if !self.is_stopped && self.primary.as_ref() == Some(&primary) {
            return Ok(RoleChange::StayReplica);
        }
        // A stopped replica needs a full sync: after a partial sync, it would stop at the same command again. Pending
        // effects need one, too: they never reach the replication stream, so the data set would differ from its
        // position.
        Ok(RoleChange::Follow { primary, needs_full_sync: self.is_stopped || self.has_pending_effects })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_change_depends_on_the_current_role() {
        let at = |port| PrimaryAddress { host: "host".into(), port };
        let follow = |port, needs_full_sync| Ok(RoleChange::Follow { primary: at(port), needs_full_sync });
        let primary = ReplicaofState::default;
        let replica = || ReplicaofState { primary: Some(at(1)), ..primary() };
        for (state, host, port, expected) in [
            (primary(), "NO", "one", Ok(RoleChange::StayPrimary)),
            (primary(), "host", "1", follow(1, false)),
            (primary(), "host", "65536", Err(ReplicaofError::InvalidPort)),
            (ReplicaofState { has_pending_effects: true, ..primary() }, "host", "1", follow(1, true)),
            (ReplicaofState { is_from_replica: true, ..primary() }, "host", "1", Err(ReplicaofError::FromReplica)),
            (replica(), "no", "one", Ok(RoleChange::Promote)),
            (replica(), "host", "1", Ok(RoleChange::StayReplica)),
            (replica(), "host", "2", follow(2, false)),
            (ReplicaofState { is_stopped: true, ..replica() }, "host", "1", follow(1, true)),
            (ReplicaofState { is_in_cluster: true, ..replica() }, "no", "one", Err(ReplicaofError::InCluster)),
            (ReplicaofState { is_failing_over: true, ..replica() }, "no", "one", Err(ReplicaofError::FailingOver)),
            (ReplicaofState { is_loading: true, ..replica() }, "no", "one", Err(ReplicaofError::Loading)),
        ] {
            assert_eq!(state.decide(host.as_bytes(), port.as_bytes()), expected, "{state:?} {host} {port}");
        }
    }
}
