//! Scripts and functions that run for longer than `busy-reply-threshold`.
//!
//! Only these scripts are registered here, so short scripts cost nothing. While a script is busy, the bit
//! `restriction::BUSY_SCRIPT` is set, and most commands get an error.
//!
//! ```text
//! NOT_WRITTEN --first write--> WRITTEN  cannot be killed, because its changes would stay
//!      |
//!      +--SCRIPT KILL, FUNCTION KILL--> KILLED  ends soon and can no longer write
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use parking_lot::Mutex;

use crate::base::clock::{self, Ticks};
use crate::engine::persistence_state::{PersistenceState, restriction};

const NOT_WRITTEN: u8 = 0;
const WRITTEN: u8 = 1;
const KILLED: u8 = 2;

/// A script or function that is busy.
pub struct BusyScript {
    /// Name of the function, or SHA-1 of the script.
    pub name: String,
    pub is_function: bool,
    pub command: Vec<Vec<u8>>,
    pub started: Ticks,
    pub client_id: u64,
    state: AtomicU8,
}

impl BusyScript {
    pub fn new(
        name: String,
        is_function: bool,
        command: Vec<Vec<u8>>,
        started: Ticks,
        client_id: u64,
        has_written: bool,
    ) -> BusyScript {
        let state = AtomicU8::new(if has_written { WRITTEN } else { NOT_WRITTEN });
        BusyScript { name, is_function, command, started, client_id, state }
    }

    /// Called before each write. Returns false if the script was killed and must not write.
    pub fn begin_write(&self) -> bool {
        self.state.compare_exchange(NOT_WRITTEN, WRITTEN, Ordering::AcqRel, Ordering::Acquire) != Err(KILLED)
    }

    pub fn is_killed(&self) -> bool {
        self.state.load(Ordering::Acquire) == KILLED
    }

    pub fn duration_ms(&self) -> u64 {
        clock::ticks().nanos_since(self.started) / 1_000_000
    }

    fn kill(&self) -> bool {
        self.state.compare_exchange(NOT_WRITTEN, KILLED, Ordering::AcqRel, Ordering::Acquire) != Err(WRITTEN)
    }
}

/// Why no script was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillError {
    NotBusy,
    HasWritten,
    /// The wrong command was used: SCRIPT KILL ends only scripts, and FUNCTION KILL ends only functions.
    WrongKind,
}

/// Serves the other clients of the worker on which a busy script runs. The script calls this from time to time.
/// Installed by `net/`.
pub type ServeOthersHook = Box<dyn Fn() + Send + Sync>;

#[derive(Default)]
pub struct BusyScripts {
    scripts: Mutex<Vec<Arc<BusyScript>>>,
    /// True if `scripts` is not empty.
    busy_flag: AtomicBool,
    pub serve_others_hook: std::sync::OnceLock<ServeOthersHook>,
}

impl BusyScripts {
    /// Returns the flag that is true while a script is busy. Threads that wait for a lock check it.
    #[inline]
    pub fn busy_flag(&self) -> &AtomicBool {
        &self.busy_flag
    }

    #[inline]
    pub fn is_busy(&self) -> bool {
        self.busy_flag.load(Ordering::Acquire)
    }

    /// Registers a script that has become busy.
    pub fn add(&self, script: Arc<BusyScript>, persistence: &PersistenceState) {
        let mut scripts = self.scripts.lock();
        scripts.push(script);
        self.update_busy_flag(&scripts, persistence);
    }

    /// Removes a busy script that has ended.
    pub fn remove(&self, script: &Arc<BusyScript>, persistence: &PersistenceState) {
        let mut scripts = self.scripts.lock();
        scripts.retain(|other| !Arc::ptr_eq(other, script));
        self.update_busy_flag(&scripts, persistence);
    }

    fn update_busy_flag(&self, scripts: &[Arc<BusyScript>], persistence: &PersistenceState) {
        self.busy_flag.store(!scripts.is_empty(), Ordering::Release);
        persistence.set_restriction(restriction::BUSY_SCRIPT, !scripts.is_empty());
    }

    /// Returns the script that became busy first.
    pub fn oldest(&self) -> Option<Arc<BusyScript>> {
        self.scripts.lock().first().cloned()
    }

    /// If `functions` is true, kills all busy functions, otherwise all busy scripts. Succeeds if at least one of them
    /// was killed.
    pub fn kill(&self, functions: bool) -> Result<(), KillError> {
        let scripts = self.scripts.lock();
        if scripts.is_empty() {
            return Err(KillError::NotBusy);
        }
        let mut result = Err(KillError::WrongKind);
        for script in scripts.iter() {
            let killed = match script.is_function == functions {
                true if script.kill() => Ok(()),
                true => Err(KillError::HasWritten),
                // As in Redis, this error has priority over `WrongKind`.
                false if script.state.load(Ordering::Acquire) == WRITTEN => Err(KillError::HasWritten),
                false => continue,
            };
            if result != Ok(()) {
                result = killed;
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn killing() {
        let (busy_scripts, persistence) = (BusyScripts::default(), PersistenceState::default());
        assert_eq!(busy_scripts.kill(false), Err(KillError::NotBusy));
        let new_script = |is_function, wrote| {
            Arc::new(BusyScript::new("x".into(), is_function, Vec::new(), clock::ticks(), 1, wrote))
        };
        let script = new_script(false, false);
        busy_scripts.add(script.clone(), &persistence);
        assert!(busy_scripts.is_busy() && persistence.restrictions() == restriction::BUSY_SCRIPT);
        assert_eq!(busy_scripts.kill(true), Err(KillError::WrongKind));
        assert_eq!(busy_scripts.kill(false), Ok(()));
        assert!(script.is_killed() && !script.begin_write());
        busy_scripts.remove(&script, &persistence);
        assert!(!busy_scripts.is_busy() && busy_scripts.oldest().is_none());
        let function = new_script(true, false);
        busy_scripts.add(function.clone(), &persistence);
        assert!(function.begin_write() && function.begin_write());
        assert_eq!(busy_scripts.kill(true), Err(KillError::HasWritten));
        assert_eq!(busy_scripts.kill(false), Err(KillError::HasWritten));
    }
}
