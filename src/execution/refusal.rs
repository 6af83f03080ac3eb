//! The reasons why a request is refused before it runs, and their replies.
//!
//! The server decides by the reason, for example if the request can wait instead. The text is made only for the reply.

use crate::resp::{ErrorClass, ReplyError};

#[derive(Debug)]
pub enum Refusal {
    /// The request itself is not allowed, for example because of its arguments or its user.
    Request(ReplyError),

    // The state of this server.
    OutOfMemory,
    /// The log takes no write.
    Log(ReplyError),
    SaveFailed,
    DamagedSlot(ReplyError),
    Loading,
    BusyScript {
        is_function: bool,
    },
    TooFewReplicas,
    ReadOnlyReplica,
    StaleReplica,
    /// This replica is not part of a cluster, and the client can ask the primary at this address instead.
    OnlyOnPrimary(String),

    // The slots of a cluster.
    CrossSlot,
    /// The keys of a request of `standalone-port` are on several shards, or soon will be. Its router then tries a transaction.
    CrossShard,
    /// Some keys of the request have moved to another node, and others have not.
    SplitKeys,
    HandingOver,
    SlotNotServed,
    ClusterDown,
    ClusterDownForWrites,
}

impl Refusal {
    /// Returns true if the refusal concerns cluster slots. EXEC replies with such an error, and not with EXECABORT.
    pub fn is_about_slots(&self) -> bool {
        use Refusal::*;
        matches!(
            self,
            CrossSlot | CrossShard | SplitKeys | HandingOver | SlotNotServed | ClusterDown | ClusterDownForWrites
        )
    }

    /// Returns true if another node may run the request, or this node after a change of the cluster.
    pub fn depends_on_node(&self) -> bool {
        use Refusal::*;
        matches!(
            self,
            Loading
                | ReadOnlyReplica
                | StaleReplica
                | CrossShard
                | SplitKeys
                | SlotNotServed
                | ClusterDown
                | ClusterDownForWrites
        )
    }
}

impl From<Refusal> for ReplyError {
    #[cold]
    fn from(refusal: Refusal) -> ReplyError {
        let (new, state) = (ReplyError::new, |text| ReplyError::of_class(ErrorClass::ServerState, text));
        match refusal {
            Refusal::Request(error) | Refusal::Log(error) | Refusal::DamagedSlot(error) => error,
            Refusal::OutOfMemory => {
                ReplyError::of_class(ErrorClass::OutOfMemory, "OOM command not allowed when used memory > 'maxmemory'.")
            }
            Refusal::SaveFailed => state(
                "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. \
                 Commands that may modify the data set are disabled, because this instance is configured to report \
                 errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check \
                 the Redis logs for details about the RDB error.",
            ),
            Refusal::Loading => state("LOADING Redis is loading the dataset in memory"),
            Refusal::BusyScript { is_function: false } => {
                state("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")
            }
            Refusal::BusyScript { is_function: true } => {
                state("BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.")
            }
            Refusal::TooFewReplicas => new("NOREPLICAS Not enough good replicas to write."),
            Refusal::ReadOnlyReplica => new("READONLY You can't write against a read only replica."),
            Refusal::StaleReplica => {
                new("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")
            }
            Refusal::OnlyOnPrimary(address) => ReplyError::Text(format!("REDIRECT {address}").into()),
            Refusal::CrossSlot => new("CROSSSLOT Keys in request don't hash to the same slot"),
            Refusal::CrossShard => new(
                "CROSSSLOT The request needs keys of several shards. Give them one hash tag, or use 'cairn cluster \
                 keep-together'",
            ),
            Refusal::SplitKeys => new("TRYAGAIN Multiple keys request during rehashing of slot"),
            Refusal::HandingOver => new("TRYAGAIN The slot is being handed over to another node"),
            Refusal::SlotNotServed => new("CLUSTERDOWN Hash slot not served"),
            Refusal::ClusterDown => new("CLUSTERDOWN The cluster is down"),
            Refusal::ClusterDownForWrites => new("CLUSTERDOWN The cluster is down and only accepts read commands"),
        }
    }
}
