//! Commands of a primary or of an imported file that failed on this server, and what a replica does about them.
//!
//! ```text
//!              a command fails                      REPLICAOF, or a new primary in a cluster
//! following ---------------------> stopped --------------------------------------------------> following
//!                                     +------------ propagation-error-behavior ignore -------->
//! ```
//! A stopped replica has no link to its primary, and its offset stays before the failed command or its transaction. So
//! it acknowledges only writes that it has. Its clients can still read.

use super::state::Engine;
use crate::replication::ids::ReplicationIds;

/// A command that succeeded on the source of the data set, but failed here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandFailure {
    /// The name of the command and its error, as one line of printable characters.
    pub text: String,
    pub cause: FailureCause,
    /// True if the command, its transaction or its script may have changed keys. Then it must not run again.
    pub may_have_changed: bool,
}

/// The reason why a command failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The state of this server, for example a full disk. The command can succeed later.
    ServerState,
    /// The command itself, for example an option that this server does not know.
    Command,
    /// The command needs a database that this server does not have.
    MissingDatabase,
}

impl Engine {
    /// Gives the data set a new replication id. Then this server needs a full sync, and so do its replicas.
    pub fn require_full_sync(&self) {
        self.change_replication_ids(|ids| *ids = ReplicationIds::default());
        self.disconnect_replicas();
    }
}
