//! Limits the time that a command waits for a slot or for the global lock.
//!
//! While a command waits, its worker serves no other client, and the command may hold other locks. Short commands end
//! before the timeout. If the timeout ends, a long command probably holds the lock. Then the waiting command releases
//! all its locks, and its client tries again a little later. `slot_reservations` ensures that clients get the slots in
//! the order in which they started to wait.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::clock::{self, Ticks};

/// Timeout for locking slots. Long enough to wait for a few short commands.
const SLOT_TIMEOUT_NS: u64 = 200_000;
/// Timeout for locking slots in a retry. It is short, because a long command probably still holds the slot, and retries
/// are frequent.
const RETRY_TIMEOUT_NS: u64 = 20_000;
/// Timeout for the exclusive global lock. Long enough to wait for a batch of short commands. It must stay small,
/// because no worker can start a batch during the wait.
const GLOBAL_LOCK_TIMEOUT_NS: u64 = 1_000_000;
/// Delay between a lock timeout and the client's next attempt.
pub const RETRY_DELAY_MS: u64 = 1;

/// The time limit of one wait.
pub struct LockTimeout<'a> {
    /// True while a script runs for longer than `busy-reply-threshold`. Then the wait ends, and the command gets an
    /// error.
    script_busy: &'a AtomicBool,
    timeout_ns: u64,
    started: Option<Ticks>,
}

impl<'a> LockTimeout<'a> {
    #[inline]
    fn new(timeout_ns: u64, script_busy: &'a AtomicBool) -> LockTimeout<'a> {
        LockTimeout { script_busy, timeout_ns, started: None }
    }

    /// Creates the timeout for slots.
    #[inline]
    pub fn for_slots(script_busy: &'a AtomicBool) -> LockTimeout<'a> {
        LockTimeout::new(SLOT_TIMEOUT_NS, script_busy)
    }

    /// Creates the timeout for slots, for a client that has already waited for a long command.
    pub fn for_retry(script_busy: &'a AtomicBool) -> LockTimeout<'a> {
        LockTimeout::new(RETRY_TIMEOUT_NS, script_busy)
    }

    /// Creates the timeout for the exclusive global lock.
    pub fn for_global_lock(script_busy: &'a AtomicBool) -> LockTimeout<'a> {
        LockTimeout::new(GLOBAL_LOCK_TIMEOUT_NS, script_busy)
    }

    /// Creates a timeout that never ends. Only a busy script can end the wait. Used for commands that cannot be tried
    /// again, and for clients that have already waited until the long commands ended.
    pub fn never(script_busy: &'a AtomicBool) -> LockTimeout<'a> {
        LockTimeout::new(u64::MAX, script_busy)
    }

    /// Returns false if the wait must end. Called repeatedly during the wait. The first call starts the clock.
    pub fn keep_waiting(&mut self) -> bool {
        let now = clock::ticks();
        let started = *self.started.get_or_insert(now);
        !self.script_busy.load(Ordering::Relaxed) && now.nanos_since(started) < self.timeout_ns
    }
}
