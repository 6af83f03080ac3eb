//! The permission to lock further slots while a script runs.
//!
//! To avoid deadlocks, commands lock their slots in ascending order, or give up after a short wait. After its first
//! write, a script can do neither: it discovers its slots while it runs, and it cannot release them. So one script at a
//! time has the permission to wait for further slots without a time limit. This is safe, because the other commands
//! that hold these slots soon end or give up.
//!
//! A script gets the permission before its first run. If it has used only declared keys so far, later runs request the
//! permission only when they need another slot. Such a request fails if it would deadlock: the current holder waits for
//! a slot of the requesting script.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::base::key_slot::SlotId;

/// Value of `awaited_slot` if there is none.
const NO_SLOT: u32 = u32::MAX;

pub struct LockExtension {
    permission: Mutex<()>,
    /// The slot that the permission holder is waiting for.
    awaited_slot: AtomicU32,
}

/// The permission. Dropping this value releases the permission.
pub type ExtensionGuard<'a> = MutexGuard<'a, ()>;

impl Default for LockExtension {
    fn default() -> LockExtension {
        LockExtension { permission: Mutex::default(), awaited_slot: AtomicU32::new(NO_SLOT) }
    }
}

impl LockExtension {
    /// Gets the permission. Returns `None` if another script keeps the permission for longer than `timeout`.
    pub fn acquire(&self, timeout: Duration) -> Option<ExtensionGuard<'_>> {
        self.permission.try_lock_for(timeout)
    }

    /// Records the slot that the permission holder is waiting for. `None` means that the wait has ended.
    pub fn set_awaited_slot(&self, slot: Option<SlotId>) {
        self.awaited_slot.store(slot.map_or(NO_SLOT, |slot| u32::from(slot.number())), Ordering::Release);
    }

    /// Returns the slot that the permission holder is waiting for.
    pub fn awaited_slot(&self) -> Option<SlotId> {
        u16::try_from(self.awaited_slot.load(Ordering::Acquire)).ok().and_then(SlotId::new)
    }
}
