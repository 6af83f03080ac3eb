//! The lock of scripts that are not [`Isolation::Parallel`](super::Isolation::Parallel). One of them runs at a time,
//! beside all other commands.
//!
//! Such a script finds its slots while it runs. It cannot release a slot or start again, because it may already have
//! written. So it waits for each further slot without a time limit. This wait always ends:
//!
//! - A call takes this lock before its first slot. So a call that waits for this lock holds no slot.
//! - Parallel scripts and other commands lock all their slots before they run. If they wait too long for a slot, they
//!   release the others.
//!
//! MIGRATE also takes this lock when it begins; see `engine/cluster/migration.rs`.

use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
pub struct SerialLock(Mutex<()>);

pub type SerialGuard<'a> = MutexGuard<'a, ()>;

impl SerialLock {
    pub fn is_locked(&self) -> bool {
        self.0.is_locked()
    }

    /// Takes the lock. Returns `None` if another script holds it and `keep_waiting` returns false.
    pub fn try_lock_while(&self, mut keep_waiting: impl FnMut() -> bool) -> Option<SerialGuard<'_>> {
        loop {
            match self.0.try_lock() {
                None if keep_waiting() => std::thread::yield_now(),
                guard => return guard,
            }
        }
    }
}
