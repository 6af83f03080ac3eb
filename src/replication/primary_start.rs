//! A server that starts as a primary may have an old copy of its directory. With `replica-acks`, a sync must not remove
//! confirmed writes from its replicas. So the primary checks the history of each replica before it answers PSYNC.
//!
//! ```text
//!                     a replica has newer writes, before the first confirmation
//! start: UNCHECKED ---------------------------------------------------------------> BEHIND: it refuses all replicas
//!            |                                                                        |
//!            +---> TRUSTED <---- REPLICAOF, a new replication id, replica-acks 0 -----+
//! ```
//! After a confirmation, both servers may have confirmed writes. Then the primary refuses only that replica.
//!
//! A promoted server is trusted, because the writes that its replicas discard were never confirmed. In a cluster, the
//! nodes compare their data on the bus instead (`cluster/data_claims.rs`).

use std::fmt;

use super::history::{History, StreamPoint};
use super::psync::PsyncError;

const FOLLOWED_PREFIX: &str = "FOLLOWED ";

/// The value that a Cairn replica sends with `REPLCONF history`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaHistory {
    pub history: History,
    /// True if the replica has got this history from the server at the same address. False after a REPLICAOF.
    pub has_followed: bool,
}

impl ReplicaHistory {
    /// Reads the text that `Display` writes.
    pub fn parse(text: &[u8]) -> Option<ReplicaHistory> {
        let rest = text.strip_prefix(FOLLOWED_PREFIX.as_bytes());
        Some(ReplicaHistory { history: History::parse(rest.unwrap_or(text))?, has_followed: rest.is_some() })
    }
}

impl fmt::Display for ReplicaHistory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", if self.has_followed { FOLLOWED_PREFIX } else { "" }, self.history)
    }
}

/// What a primary knows about the data of a replica that asks for a sync.
#[derive(Clone, Debug)]
pub enum ReplicaData {
    Cairn(ReplicaHistory),
    /// Redis and Valkey send only the arguments of PSYNC.
    Position(StreamPoint),
    Unknown,
}

/// The state of the check. See the diagram at the top of this file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimaryStart {
    /// The value is the stored position, without the writes that no replica has got.
    Unchecked(Option<StreamPoint>),
    Behind,
    Trusted,
}

impl Default for PrimaryStart {
    fn default() -> PrimaryStart {
        PrimaryStart::Unchecked(None)
    }
}

impl PrimaryStart {
    /// Records that a replica syncs without a check, so that it may discard its newer writes.
    pub fn accept_loss(&mut self) {
        if *self == PrimaryStart::Behind {
            *self = PrimaryStart::Trusted;
        }
    }

    /// Fails if a sync could remove confirmed writes from a replica. `own` is the history of this primary.
    /// `is_confirmed` is true if enough replicas have acknowledged its data since the start.
    pub fn check_sync(&mut self, own: &History, replica: ReplicaData, is_confirmed: bool) -> Result<(), PsyncError> {
        let start = match self {
            PrimaryStart::Unchecked(start) => start.as_ref(),
            PrimaryStart::Behind => return Err(PsyncError::OlderThanReplica),
            PrimaryStart::Trusted => return Ok(()),
        };
        let ReplicaHistory { history, has_followed } = match replica {
            ReplicaData::Cairn(replica) => replica,
            ReplicaData::Position(end) => {
                // An unknown id can be one that this primary has made after the copy of its directory.
                let is_later = !is_confirmed && start.is_some_and(|start| end.offset > start.offset);
                let history = History { earlier: Vec::new(), end };
                ReplicaHistory { has_followed: is_later && own.branch_point(&history).is_none(), history }
            }
            ReplicaData::Unknown => return Ok(()),
        };
        // Only this server has added bytes under the id of its stored position.
        let has_later_bytes = start.is_some_and(|start| history.end_of(&start.id) > Some(start.offset));
        if history.end.offset == 0 || own.covers(&history) || !has_followed && !has_later_bytes {
            return Ok(());
        }
        if !is_confirmed {
            *self = PrimaryStart::Behind;
        }
        Err(PsyncError::OlderThanReplica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn point(letter: char, offset: u64) -> StreamPoint {
        StreamPoint { id: letter.to_string().repeat(40), offset }
    }

    fn history(points: &[(char, u64)]) -> History {
        let mut earlier: Vec<_> = points.iter().map(|(letter, offset)| point(*letter, *offset)).collect();
        History { end: earlier.pop().unwrap(), earlier }
    }

    fn cairn(points: &[(char, u64)], has_followed: bool) -> ReplicaData {
        ReplicaData::Cairn(ReplicaHistory { history: history(points), has_followed })
    }

    #[test]
    fn a_replica_with_later_writes_of_this_primary_is_refused() {
        let own = history(&[('a', 100), ('c', 300)]);
        for (replica, is_refused) in [
            (cairn(&[('a', 100)], true), false),
            (cairn(&[('a', 100), ('c', 200)], true), false),
            (cairn(&[('a', 101)], false), true),
            // The copy of the directory is older than a restart, or than a full sync after it.
            (cairn(&[('a', 100), ('b', 150)], true), true),
            (cairn(&[('b', 50)], true), true),
            // An operator has sent REPLICAOF to a server with other data.
            (cairn(&[('a', 100), ('b', 150)], false), false),
            (cairn(&[('b', 500)], false), false),
            (ReplicaData::Position(point('a', 100)), false),
            (ReplicaData::Position(point('a', 101)), true),
            (ReplicaData::Position(point('b', 150)), true),
            (ReplicaData::Position(point('b', 0)), false),
            (ReplicaData::Unknown, false),
        ] {
            let mut start = PrimaryStart::Unchecked(Some(point('a', 100)));
            assert_eq!(start.check_sync(&own, replica.clone(), false).is_err(), is_refused, "{replica:?}");
            assert_eq!(start.check_sync(&own, ReplicaData::Unknown, false).is_err(), is_refused, "{replica:?}");
            assert_eq!(PrimaryStart::Trusted.check_sync(&own, replica, false), Ok(()));
        }
    }

    #[test]
    fn a_confirmed_primary_refuses_only_the_replica_that_is_ahead() {
        let (mut start, own) = (PrimaryStart::default(), history(&[('c', 300)]));
        assert!(start.check_sync(&own, cairn(&[('a', 10)], true), true).is_err());
        assert_eq!(start.check_sync(&own, cairn(&[('c', 10)], true), true), Ok(()));
    }

    #[test]
    fn a_changed_history_is_refused_or_written_back() {
        for seed in 0..1000 {
            let valid = ReplicaHistory { history: history(&[('a', 7), ('b', seed)]), has_followed: seed % 2 == 0 };
            let (mut rng, mut bytes) = (Rng::from_seed(seed), valid.to_string().into_bytes());
            assert_eq!(ReplicaHistory::parse(&bytes), Some(valid), "seed {seed}");
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
            if let Some(read) = ReplicaHistory::parse(&bytes) {
                assert_eq!(ReplicaHistory::parse(read.to_string().as_bytes()), Some(read), "seed {seed}");
            }
        }
    }
}
