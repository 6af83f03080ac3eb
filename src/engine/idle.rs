//! Lets the periodic threads sleep while the server has no work.
//!
//! The background thread decides that the server is idle, and sleeps here. The next command wakes it. Syncs of the log
//! do not depend on this: a new change wakes the fsync thread itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Limits a sleep, because the free disk space and the wall clock can change without notice.
pub const SLEEP_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Idle {
    is_idle: AtomicBool,
    mutex: Mutex<()>,
    ended: Condvar,
}

impl Idle {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::SeqCst)
    }

    /// Wakes the sleeping thread. A worker calls this after it has taken the global lock.
    #[inline]
    pub fn end(&self) {
        if self.is_idle() {
            self.wake();
        }
    }

    #[cold]
    fn wake(&self) {
        let _guard = self.mutex.lock();
        self.is_idle.store(false, Ordering::SeqCst);
        self.ended.notify_one();
    }

    /// Sleeps for `time`, or until [`Idle::end`]. `is_unchanged` must check that no worker has taken the global lock
    /// since the decision to sleep. Then either this check sees a new batch, or the batch sees the flag.
    pub fn sleep(&self, time: Duration, is_unchanged: impl FnOnce() -> bool) {
        let mut guard = self.mutex.lock();
        self.is_idle.store(true, Ordering::SeqCst);
        if is_unchanged() {
            self.ended.wait_for(&mut guard, time.min(SLEEP_MAX));
        }
        self.is_idle.store(false, Ordering::SeqCst);
    }
}
