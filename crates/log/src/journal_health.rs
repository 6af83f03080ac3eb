//! The state of the journal: which changes it accepts.
//!
//! | state | cause | accepts | ends |
//! |---|---|---|---|
//! | `Running` | | all changes | |
//! | `Full` | the account or the disk has refused space | removals | when the preallocator succeeds |
//! | `Interrupted` | another error of an allocation | removals | when the preallocator succeeds |
//! | `Unwritten` | a full disk has refused pages with records | nothing | in `Full`, when these records are durable |
//! | `Failed` | a failed sync, or a change that only the memory has | nothing | with a restart |
//!
//! Only this file changes the state. It writes a message to the server's log for every change.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::space::Purpose;
use super::store_faults::StoreFaultDetector;
use cairn_base::clock;

// The states, from the best to the worst.
const RUNNING: u8 = 0;
const FULL: u8 = 1;
const INTERRUPTED: u8 = 2;
const UNWRITTEN: u8 = 3;
const FAILED: u8 = 4;

/// State of the journal, for messages. The texts are the reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalState {
    Running,
    Full,
    Interrupted(String),
    Unwritten,
    Failed(String),
}

impl JournalState {
    /// Returns the reason why the journal accepts no writes, or `None` if it does.
    pub fn stop_reason(self) -> Option<String> {
        match self {
            JournalState::Running => None,
            JournalState::Full | JournalState::Unwritten => Some(JournalError::Full.reason()),
            JournalState::Interrupted(reason) | JournalState::Failed(reason) => Some(reason),
        }
    }
}

/// Reason why a change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalError {
    Full,
    /// An error that can pass, for example too many open files.
    Interrupted,
    Failed,
    /// The change is too large for a record. The journal still accepts other changes.
    TooLarge,
}

impl JournalError {
    /// Returns the reason for clients. For a full disk, the text is the same as in Redis.
    pub fn reason(self) -> String {
        if self == JournalError::Full { "No space left on device".into() } else { self.to_string() }
    }
}

impl fmt::Display for JournalError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            JournalError::Full => "the disk is full",
            JournalError::Interrupted => "a file of the log cannot be created or extended",
            JournalError::Failed => "the log has failed",
            JournalError::TooLarge => "the change is too large for the log",
        })
    }
}

impl std::error::Error for JournalError {}

/// Returns true if the reason for the error is a full disk or a quota.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[derive(Default)]
pub struct JournalHealth {
    state: AtomicU8,
    /// Value of [`clock::steady_ms`] when the state `Running` last ended.
    full_since_ms: AtomicU64,
    /// The reason for the state. Its lock is held for each change of the state.
    reason: Mutex<String>,
    pub(crate) store_faults: StoreFaultDetector,
}

impl JournalHealth {
    #[inline]
    pub fn is_running(&self) -> bool {
        self.state.load(Ordering::Relaxed) == RUNNING
    }

    #[inline]
    pub fn has_failed(&self) -> bool {
        self.state.load(Ordering::Relaxed) == FAILED
    }

    pub fn is_unwritten(&self) -> bool {
        self.state.load(Ordering::Relaxed) == UNWRITTEN
    }

    /// Returns true if a store into a mapped file has raised SIGBUS. A record may then be missing in its file.
    #[inline]
    pub fn has_lost_stores(&self) -> bool {
        self.store_faults.has_faults()
    }

    /// Fails if the state forbids a change with this purpose.
    pub fn check_accepts(&self, purpose: Purpose) -> Result<(), JournalError> {
        match self.state.load(Ordering::Relaxed) {
            RUNNING => Ok(()),
            FULL | INTERRUPTED if purpose != Purpose::Write => Ok(()),
            FULL | UNWRITTEN => Err(JournalError::Full),
            INTERRUPTED => Err(JournalError::Interrupted),
            _ => Err(JournalError::Failed),
        }
    }

    pub fn state(&self) -> JournalState {
        let reason = self.reason.lock();
        match self.state.load(Ordering::Relaxed) {
            RUNNING => JournalState::Running,
            FULL => JournalState::Full,
            INTERRUPTED => JournalState::Interrupted(reason.clone()),
            UNWRITTEN => JournalState::Unwritten,
            _ => JournalState::Failed(reason.clone()),
        }
    }

    /// Returns when the state `Running` ended, as a value of `steady_ms`. Returns `None` in `Running` and `Failed`.
    pub fn full_since_ms(&self) -> Option<u64> {
        (!self.is_running() && !self.has_failed()).then(|| self.full_since_ms.load(Ordering::Relaxed))
    }

    /// Handles a failed allocation of disk space or of a file. Leads to the state `Full` or `Interrupted`. Returns the
    /// error for refused changes. `doing` names the operation in the log message.
    pub fn handle_error(&self, doing: &str, error: &io::Error) -> JournalError {
        let (state, refusal) =
            if is_disk_full(error) { (FULL, JournalError::Full) } else { (INTERRUPTED, JournalError::Interrupted) };
        // Clients get the text of the system without the number, as from Redis.
        let text = error.to_string();
        let reason = text.split_once(" (os error").map_or(&*text, |(reason, _)| reason);
        if self.change(RUNNING..UNWRITTEN, state, reason) {
            tracing::error!("Writes are refused, because {refusal}: {doing}: {error}");
        }
        if self.has_failed() { JournalError::Failed } else { refusal }
    }

    /// Enters the state `Unwritten`, and returns the error for refused changes.
    pub fn mark_unwritten(&self, why: &str) -> JournalError {
        if self.change(RUNNING..UNWRITTEN, UNWRITTEN, why) {
            tracing::error!("Writes are refused, until the disk has taken the last records: {why}");
        }
        if self.has_failed() { JournalError::Failed } else { JournalError::Full }
    }

    /// Ends the state `Unwritten`, because all records are durable.
    pub fn mark_written(&self) {
        if self.change(UNWRITTEN..FAILED, FULL, "") {
            tracing::info!("The disk has taken the last records of the journal.");
        }
    }

    pub fn fail(&self, why: &str) -> JournalError {
        // The first reason is kept, because later errors often follow from it.
        if self.change(RUNNING..FAILED, FAILED, why) {
            tracing::error!("Writes are refused, because the log has failed: {why}");
        }
        JournalError::Failed
    }

    /// Ends the states `Full` and `Interrupted`, because every lane has preallocated space.
    pub fn resume(&self) {
        if self.change(FULL..UNWRITTEN, RUNNING, "") {
            tracing::info!("Writes are accepted again, because the log has its disk space.");
        }
    }

    /// Enters the state `new` if the state is in `from`. Returns true if the state has changed.
    fn change(&self, from: std::ops::Range<u8>, new: u8, why: &str) -> bool {
        let (mut reason, old) = (self.reason.lock(), self.state.load(Ordering::Relaxed));
        if !from.contains(&old) {
            return false;
        } else if old == RUNNING {
            self.full_since_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
        why.clone_into(&mut reason);
        self.state.store(new, Ordering::Relaxed);
        old != new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_states_can_end_except_failed() {
        let (health, error) = (JournalHealth::default(), io::Error::from_raw_os_error);
        for number in [libc::ENOSPC, libc::EDQUOT] {
            assert_eq!(health.handle_error("filling", &error(number)), JournalError::Full);
            assert_eq!(health.check_accepts(Purpose::Write), Err(JournalError::Full));
            assert_eq!((health.check_accepts(Purpose::Removal), health.state()), (Ok(()), JournalState::Full));
            health.resume();
            assert!(health.is_running());
        }
        assert_eq!(health.handle_error("filling", &error(libc::EMFILE)), JournalError::Interrupted);
        assert_eq!(health.state().stop_reason().unwrap(), "Too many open files");

        health.mark_unwritten("syncing");
        health.handle_error("filling", &error(libc::ENOSPC));
        health.resume();
        assert_eq!(health.check_accepts(Purpose::Removal), Err(JournalError::Full));
        health.mark_written();
        assert_eq!(health.state(), JournalState::Full);

        health.fail("first");
        health.fail("another");
        health.resume();
        assert_eq!(health.handle_error("filling", &error(libc::ENOSPC)), JournalError::Failed);
        assert_eq!(health.state(), JournalState::Failed("first".into()));
    }
}
