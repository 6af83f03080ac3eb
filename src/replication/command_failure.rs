//! Commands of a primary or of an imported file that failed on this server, and what a replica does about them.
//!
//! ```text
//!              a command fails                      REPLICAOF, or a new primary in a cluster
//! following ---------------------> stopped --------------------------------------------------> following
//!                                     +------------ propagation-error-behavior ignore -------->
//! ```
//! A stopped replica has no link to its primary, and its offset stays before the failed command or its transaction. So
//! it acknowledges only writes that it has. Its clients can still read.
//!
//! If a write can give different data on the primary, the replica does not stop. It takes a full sync instead.

use crate::config::Config;
use crate::config::choices::PropagationError;
use crate::resp::{ErrorClass, ReplyError};

/// A command that failed here, although it succeeded on the primary, or on the server that wrote the imported file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandFailure {
    /// The name of the command and its error, as one line of printable characters.
    pub text: String,
    pub cause: FailureCause,
    /// True if the command, its transaction or its script may have changed keys. Then it must not run again.
    pub may_have_changed: bool,
    /// True for FT.CREATE and the like.
    pub is_about_index: bool,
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
    /// The command is a write that can have another result on the server that ran it first.
    OtherMeaning,
}

impl FailureCause {
    /// Returns the cause of an error. An error about the data is no failure in a script, because the script also got
    /// it on the server that first ran it.
    pub fn of(error: &ReplyError, is_in_script: bool) -> Option<FailureCause> {
        match error.class() {
            Some(ErrorClass::Data) if is_in_script => None,
            Some(ErrorClass::ServerState) => Some(FailureCause::ServerState),
            Some(ErrorClass::MissingDatabase) => Some(FailureCause::MissingDatabase),
            Some(ErrorClass::OtherMeaning) => Some(FailureCause::OtherMeaning),
            Some(ErrorClass::Data | ErrorClass::OutOfMemory) | None => Some(FailureCause::Command),
        }
    }
}

/// The reaction of a replica to a request of its primary that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Close the link, and connect again later.
    Retry,
    /// Close the link, and ask for a full sync after a pause.
    FullSync,
    /// Continue without the failed commands.
    Ignore,
    /// Close the link, and stay stopped.
    Stop,
    /// End the process.
    Exit,
}

/// Returns the reaction to the failures of one request, and the failure that causes it. Returns `None` if there is no
/// failure.
pub fn reaction_to<'f>(failures: &'f [CommandFailure], config: &Config) -> Option<(Reaction, &'f CommandFailure)> {
    if let Some(temporary) = failures.iter().find(|failure| failure.cause == FailureCause::ServerState) {
        return Some((Reaction::Retry, temporary));
    }
    // The later failures of a transaction can result from the first one.
    let first = failures.first()?;
    let reaction = match config.propagation_error_behavior {
        PropagationError::Ignore => Reaction::Ignore,
        PropagationError::Stop if first.cause == FailureCause::OtherMeaning => Reaction::FullSync,
        PropagationError::Panic | PropagationError::PanicOnReplicas if config.replica_read_only => Reaction::Exit,
        PropagationError::Stop | PropagationError::Panic | PropagationError::PanicOnReplicas => Reaction::Stop,
    };
    Some((reaction, first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directive_decides_unless_a_failure_is_temporary() {
        let failures = [FailureCause::Command, FailureCause::ServerState].map(|cause| CommandFailure {
            is_about_index: false,
            text: String::new(),
            cause,
            may_have_changed: false,
        });
        for (propagation_error_behavior, replica_read_only, expected) in [
            (PropagationError::Ignore, true, Reaction::Ignore),
            (PropagationError::Stop, true, Reaction::Stop),
            (PropagationError::Panic, true, Reaction::Exit),
            (PropagationError::PanicOnReplicas, false, Reaction::Stop),
        ] {
            let config = Config { propagation_error_behavior, replica_read_only, ..Config::default() };
            assert_eq!(reaction_to(&[], &config), None);
            assert_eq!(reaction_to(&failures[..1], &config), Some((expected, &failures[0])));
            assert_eq!(reaction_to(&failures, &config), Some((Reaction::Retry, &failures[1])));
        }
    }

    #[test]
    fn a_full_sync_follows_if_the_first_failure_is_another_meaning() {
        let mut failures = [FailureCause::OtherMeaning, FailureCause::Command].map(|cause| CommandFailure {
            is_about_index: false,
            text: String::new(),
            cause,
            may_have_changed: false,
        });
        assert_eq!(reaction_to(&failures, &Config::default()), Some((Reaction::FullSync, &failures[0])));
        failures.reverse();
        assert_eq!(reaction_to(&failures, &Config::default()), Some((Reaction::Stop, &failures[0])));
    }

    #[test]
    fn the_error_shows_the_cause() {
        for (error, is_in_script, cause) in [
            (ReplyError::log_write_error(None), true, Some(FailureCause::ServerState)),
            (ReplyError::WrongType, false, Some(FailureCause::Command)),
            (ReplyError::WrongType, true, None),
            (ReplyError::NO_DATABASE, false, Some(FailureCause::MissingDatabase)),
            (ReplyError::Syntax, true, Some(FailureCause::Command)),
            // A script can choose any text for its error.
            (ReplyError::Bytes(b"BUSY with a job".to_vec()), false, Some(FailureCause::Command)),
        ] {
            assert_eq!(FailureCause::of(&error, is_in_script), cause, "{error:?}");
        }
    }
}
