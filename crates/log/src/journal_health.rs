//! The state of the journal: whether it accepts changes.
//!
//! ```text
//!             no space, or no free file
//!   Running --------------------------> Full, OutOfFiles
//!      |    <--------------------------  |
//!      |       preallocation succeeds    |
//!      |                                 |
//!      +-------- any other error --------+-----> Failed
//! ```
//! - In the states `Full` and `OutOfFiles`, changes are refused, but nothing is lost.
//! - In the state `Failed`, memory may have changes that the log does not have, or it is unknown what is on the disk.
//!   Changes are refused until the server is restarted.
//!
//! Only this file changes the state. It writes a message to the server's log for every change.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::store_faults::StoreFaultDetector;
use cairn_base::{clock, open_files};

const RUNNING: u8 = 0;
const FULL: u8 = 1;
const OUT_OF_FILES: u8 = 2;
const FAILED: u8 = 3;

/// State of the journal, for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalState {
    Running,
    /// The disk is full.
    Full,
    /// The process or the system has too many open files.
    OutOfFiles,
    /// Contains the reason.
    Failed(String),
}

impl JournalState {
    /// Returns the reason why the journal accepts no changes, or `None` if it does.
    pub fn stop_reason(self) -> Option<String> {
        match self {
            JournalState::Running => None,
            JournalState::Full => Some(JournalError::Full.reason()),
            JournalState::OutOfFiles => Some(JournalError::OutOfFiles.reason()),
            JournalState::Failed(reason) => Some(reason),
        }
    }
}

/// Reason why a change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalError {
    Full,
    OutOfFiles,
    Failed,
    /// The change is too large for a record. The journal still accepts other changes.
    TooLarge,
}

impl JournalError {
    /// Returns the reason for clients. For errors of the system, the text is the same as in Redis.
    pub fn reason(self) -> String {
        match self {
            JournalError::Full => "No space left on device".into(),
            JournalError::OutOfFiles => "Too many open files".into(),
            JournalError::Failed | JournalError::TooLarge => self.to_string(),
        }
    }
}

impl fmt::Display for JournalError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            JournalError::Full => "the disk is full",
            JournalError::OutOfFiles => "too many files are open",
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
    reason: Mutex<String>,
    store_faults: StoreFaultDetector,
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

    /// Fails if a write to a memory-mapped segment has raised SIGBUS. The record may then be missing in the file.
    #[inline]
    pub fn check_stores(&self) -> io::Result<()> {
        self.store_faults.check()
    }

    pub fn check_writable(&self) -> Result<(), JournalError> {
        match self.state.load(Ordering::Relaxed) {
            RUNNING => Ok(()),
            FULL => Err(JournalError::Full),
            OUT_OF_FILES => Err(JournalError::OutOfFiles),
            _ => Err(JournalError::Failed),
        }
    }

    pub fn state(&self) -> JournalState {
        let reason = self.reason.lock();
        match self.state.load(Ordering::Relaxed) {
            RUNNING => JournalState::Running,
            FULL => JournalState::Full,
            OUT_OF_FILES => JournalState::OutOfFiles,
            _ => JournalState::Failed(reason.clone()),
        }
    }

    /// Returns when the journal became full, as a value of `steady_ms`. A lack of open files counts as full. Returns
    /// `None` in the states `Running` and `Failed`.
    pub fn full_since_ms(&self) -> Option<u64> {
        let is_full = matches!(self.state.load(Ordering::Relaxed), FULL | OUT_OF_FILES);
        is_full.then(|| self.full_since_ms.load(Ordering::Relaxed))
    }

    /// Handles a failed allocation of disk space or of a file. Leads to the state `Full` or `OutOfFiles`, and after any
    /// other error to `Failed`. Returns the error for refused changes. `doing` names the operation in the log message.
    pub fn handle_error(&self, doing: &str, error: &io::Error) -> JournalError {
        let (state, refusal) = if is_disk_full(error) {
            (FULL, JournalError::Full)
        } else if open_files::is_exhausted(error) {
            (OUT_OF_FILES, JournalError::OutOfFiles)
        } else {
            return self.fail(&format!("{doing}: {error}"));
        };
        if self.is_running() {
            self.full_since_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
        match self.change_unless_failed(state) {
            None => return JournalError::Failed,
            Some(old) if old != state => tracing::error!("Writes are refused, because {refusal}: {doing}: {error}"),
            Some(_) => {}
        }
        refusal
    }

    /// Returns the old state, or `None` if the journal has failed.
    fn change_unless_failed(&self, new: u8) -> Option<u8> {
        self.state.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |old| (old != FAILED).then_some(new)).ok()
    }

    pub fn fail(&self, why: &str) -> JournalError {
        let mut reason = self.reason.lock();
        // The first reason is kept, because later errors often follow from it.
        if self.state.load(Ordering::Relaxed) != FAILED {
            why.clone_into(&mut reason);
            self.state.store(FAILED, Ordering::Relaxed);
            tracing::error!("Writes are refused, because the log has failed: {why}");
        }
        JournalError::Failed
    }

    /// Ends the states `Full` and `OutOfFiles`, because every lane has preallocated space.
    pub fn clear_full(&self) {
        match self.change_unless_failed(RUNNING) {
            Some(FULL) => tracing::info!("Writes are accepted again, because the disk has space."),
            Some(OUT_OF_FILES) => tracing::info!("Writes are accepted again, because files can be opened."),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_full_can_end_and_failed_cannot() {
        let health = JournalHealth::default();
        let full = io::Error::from_raw_os_error(libc::ENOSPC);
        assert_eq!(health.handle_error("filling", &full), JournalError::Full);
        assert_eq!((health.check_writable(), health.state()), (Err(JournalError::Full), JournalState::Full));
        health.clear_full();
        assert!(health.is_running());
        let quota = io::Error::from_raw_os_error(libc::EDQUOT);
        assert_eq!(health.handle_error("filling", &quota), JournalError::Full);
        assert_eq!(health.handle_error("filling", &io::Error::from_raw_os_error(libc::EIO)), JournalError::Failed);
        health.fail("another");
        health.clear_full();
        assert_eq!(health.handle_error("filling", &full), JournalError::Failed);
        assert!(
            health.has_failed() && matches!(health.state(), JournalState::Failed(why) if why.starts_with("filling: "))
        );
    }
}
