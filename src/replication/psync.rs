//! SYNC and PSYNC: whether a primary accepts the request, whether the stream continues, and the line of the reply.
//!
//! | request | condition | reply |
//! |---|---|---|
//! | any | see [`PsyncError`] | an error |
//! | PSYNC | the id is valid up to the offset, and the backlog has the rest | `+CONTINUE [id]`, then the stream |
//! | PSYNC | see [`FullSyncReason`] | `+FULLRESYNC id offset [inexact]`, then the data set, then the stream |
//! | SYNC | | the data set, then the stream |

use std::fmt;
use std::ops::RangeInclusive;

use super::history::StreamPoint;
use super::ids::{ReplicationIds, ResumePoint, is_replication_id};
use super::link_error::ReplyFault;
use crate::resp::ReplyError;

/// The last word of `+FULLRESYNC` for [`Exactness::Inexact`].
const INEXACT_WORD: &str = "inexact";
/// Errors in reply to PSYNC that can disappear without a change of the configuration.
const TEMPORARY_ERRORS: [&str; 2] = ["-NOMASTERLINK", "-LOADING"];

/// Whether a data set has exactly the changes of its replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exactness {
    Exact,
    /// The data set has other changes, too. For example, a client has written to the replica that holds it.
    Inexact,
}

/// The command with which a replica has asked for the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncCommand {
    /// The replica gets no offset, and sends no acknowledgements.
    #[default]
    Sync,
    Psync,
}

/// The arguments of SYNC or PSYNC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PsyncRequest {
    pub command: SyncCommand,
    /// The replication id that the replica knows.
    replication_id: Vec<u8>,
    /// The offset up to which the replica has received the stream, if it knows this offset.
    offset: Option<u64>,
}

/// The reason why a replica gets a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullSyncReason {
    /// The replica has named no position.
    Requested,
    UnknownId,
    Diverged,
    NotInBacklog,
    UnknownCommands,
}

impl fmt::Display for FullSyncReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            FullSyncReason::Requested => "it has asked for a full sync",
            FullSyncReason::UnknownId => "its replication id is unknown",
            FullSyncReason::Diverged => "it has changes that this server lacks",
            FullSyncReason::NotInBacklog => "the backlog does not have its offset",
            FullSyncReason::UnknownCommands => "the backlog may have commands that it does not know",
        })
    }
}

impl PsyncRequest {
    /// Creates a PSYNC request. `next_byte` is the number of the first byte that the replica needs, counted from 1.
    pub fn new(replication_id: &[u8], next_byte: i64) -> PsyncRequest {
        let offset = u64::try_from(next_byte).ok().and_then(|next| next.checked_sub(1));
        PsyncRequest { command: SyncCommand::Psync, replication_id: replication_id.to_vec(), offset }
    }

    /// Returns the position of the replica, if the request names one.
    pub fn position(&self) -> Option<StreamPoint> {
        let id = str::from_utf8(&self.replication_id).ok().filter(|id| is_replication_id(id))?;
        Some(StreamPoint { id: id.to_owned(), offset: self.offset? })
    }

    /// Returns the offset at which the stream continues. `backlog` is `None` if the stream is off, and `end` is the end
    /// of the stream.
    pub fn resume_offset(
        &self,
        ids: &ReplicationIds,
        backlog: Option<RangeInclusive<u64>>,
        end: u64,
    ) -> Result<u64, FullSyncReason> {
        if self.command == SyncCommand::Sync || self.replication_id == b"?" {
            return Err(FullSyncReason::Requested);
        }
        let valid_until = ids.end_of(&self.replication_id).ok_or(FullSyncReason::UnknownId)?;
        let is_ahead = self.offset > Some(valid_until.min(end));
        ids.resume_offset(ResumePoint { replication_id: &self.replication_id, offset: self.offset }, backlog)
            .ok_or(if is_ahead { FullSyncReason::Diverged } else { FullSyncReason::NotInBacklog })
    }
}

/// The reason why a server refuses SYNC or PSYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PsyncError {
    InTransaction,
    PrimaryDown,
    /// The dialect of JSON writes or the write defaults have changed during the handshake.
    NewPrimary,
    MayLackWrites,
    OlderThanReplica,
    FailoverInCluster,
    FailoverOnPrimary,
    FailoverWithOtherId,
    FailoverWithObstacle,
}

impl From<PsyncError> for ReplyError {
    fn from(error: PsyncError) -> ReplyError {
        ReplyError::new(match error {
            PsyncError::InTransaction => "ERR Replication cannot begin inside a transaction",
            PsyncError::PrimaryDown => "NOMASTERLINK Can't SYNC while not connected with my master",
            PsyncError::NewPrimary => "NOMASTERLINK Can't SYNC: my primary has changed. Try again",
            PsyncError::MayLackWrites => "NOMASTERLINK Can't SYNC while an in-sync replica may have newer data",
            PsyncError::OlderThanReplica => {
                "NOMASTERLINK Can't SYNC: the primary has started with older data than a replica has. Promote that \
                 replica, or send REPLICAOF NO ONE to the primary to discard the newer writes"
            }
            PsyncError::FailoverWithObstacle => {
                "ERR PSYNC FAILOVER can't be sent to a replica that has stopped following."
            }
            PsyncError::FailoverInCluster => "ERR PSYNC FAILOVER not allowed in cluster mode.",
            PsyncError::FailoverOnPrimary => "ERR PSYNC FAILOVER can't be sent to a master.",
            PsyncError::FailoverWithOtherId => "ERR PSYNC FAILOVER replid must match my replid.",
        })
    }
}

/// The state of a server that gets SYNC or PSYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceState {
    Primary,
    /// A primary of a cluster whose in-sync replicas may have newer data.
    PrimaryInDoubt,
    Replica,
    ReplicaWithoutLink,
}

impl SourceState {
    /// Checks that this server may send its data set and its stream.
    pub fn check_sync(self) -> Result<(), PsyncError> {
        match self {
            SourceState::Primary | SourceState::Replica => Ok(()),
            SourceState::PrimaryInDoubt => Err(PsyncError::MayLackWrites),
            SourceState::ReplicaWithoutLink => Err(PsyncError::PrimaryDown),
        }
    }

    /// Checks that PSYNC with the option FAILOVER may promote this server, which is not in a cluster.
    pub fn check_promotion(self, request: &PsyncRequest, ids: &ReplicationIds) -> Result<(), PsyncError> {
        match self {
            SourceState::Primary | SourceState::PrimaryInDoubt => Err(PsyncError::FailoverOnPrimary),
            _ if request.replication_id != ids.current().as_bytes() => Err(PsyncError::FailoverWithOtherId),
            SourceState::Replica | SourceState::ReplicaWithoutLink => Ok(()),
        }
    }
}

/// The reply of a primary that accepts PSYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PsyncReply<'a> {
    /// Only a replica with the capability `psync2` gets the id.
    Continue { replication_id: Option<&'a str> },
    /// Only a replica that can read slot copies gets the word `inexact`.
    FullSync { replication_id: &'a str, offset: u64, exactness: Exactness },
}

impl PsyncReply<'_> {
    /// Returns the line with its line end.
    pub fn encode(self) -> Vec<u8> {
        let line = match self {
            PsyncReply::Continue { replication_id: None } => "+CONTINUE\r\n".to_owned(),
            PsyncReply::Continue { replication_id: Some(id) } => format!("+CONTINUE {id}\r\n"),
            PsyncReply::FullSync { replication_id: id, offset, exactness } => match exactness {
                Exactness::Exact => format!("+FULLRESYNC {id} {offset}\r\n"),
                Exactness::Inexact => format!("+FULLRESYNC {id} {offset} {INEXACT_WORD}\r\n"),
            },
        };
        line.into_bytes()
    }

    /// Parses a line without its line end.
    pub fn parse(line: &str) -> Result<PsyncReply<'_>, ReplyFault> {
        let mut words = line.split(' ');
        match (words.next(), words.next(), words.next()) {
            (Some("+FULLRESYNC"), Some(replication_id), Some(offset)) => {
                let offset = offset.parse().ok().filter(|_| is_replication_id(replication_id));
                let offset = offset.ok_or_else(|| ReplyFault::InvalidFullSync(line.to_owned()))?;
                let exactness = if words.next() == Some(INEXACT_WORD) { Exactness::Inexact } else { Exactness::Exact };
                Ok(PsyncReply::FullSync { replication_id, offset, exactness })
            }
            (Some("+CONTINUE"), id, None) => {
                Ok(PsyncReply::Continue { replication_id: id.filter(|id| is_replication_id(id)) })
            }
            _ if TEMPORARY_ERRORS.iter().any(|error| line.starts_with(error)) => {
                Err(ReplyFault::NotReady(line.to_owned()))
            }
            _ => Err(ReplyFault::Psync(line.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_sync_has_a_reason() {
        let mut ids = ReplicationIds::of_primary("old");
        ids.follow("new", 15);
        for (id, next_byte, expected) in [
            ("old", 16, Ok(15)),
            ("new", 21, Ok(20)),
            ("?", -1, Err(FullSyncReason::Requested)),
            ("other", 16, Err(FullSyncReason::UnknownId)),
            ("old", 17, Err(FullSyncReason::Diverged)),
            ("new", 22, Err(FullSyncReason::Diverged)),
            ("new", 10, Err(FullSyncReason::NotInBacklog)),
            ("new", 0, Err(FullSyncReason::NotInBacklog)),
        ] {
            let request = PsyncRequest::new(id.as_bytes(), next_byte);
            assert_eq!(request.resume_offset(&ids, Some(10..=20), 20), expected, "{id} {next_byte}");
        }
        assert_eq!(PsyncRequest::default().resume_offset(&ids, Some(0..=20), 20), Err(FullSyncReason::Requested));
    }

    #[test]
    fn only_a_replica_with_the_same_id_is_promoted() {
        let ids = ReplicationIds::of_primary("abc");
        let check = |state: SourceState, id: &[u8]| state.check_promotion(&PsyncRequest::new(id, 1), &ids);
        assert_eq!(check(SourceState::ReplicaWithoutLink, b"abc"), Ok(()));
        assert_eq!(check(SourceState::Replica, b"def"), Err(PsyncError::FailoverWithOtherId));
        assert_eq!(check(SourceState::Primary, b"abc"), Err(PsyncError::FailoverOnPrimary));
    }

    #[test]
    fn a_replica_reads_each_reply_of_a_primary() {
        let replication_id = &"a".repeat(40)[..];
        for reply in [
            PsyncReply::Continue { replication_id: None },
            PsyncReply::Continue { replication_id: Some(replication_id) },
            PsyncReply::FullSync { replication_id, offset: 0, exactness: Exactness::Exact },
            PsyncReply::FullSync { replication_id, offset: u64::MAX, exactness: Exactness::Inexact },
        ] {
            let line = String::from_utf8(reply.encode()).unwrap();
            assert_eq!(PsyncReply::parse(line.strip_suffix("\r\n").unwrap()), Ok(reply));
        }
        assert_eq!(PsyncReply::parse("-LOADING wait"), Err(ReplyFault::NotReady("-LOADING wait".into())));
    }
}
