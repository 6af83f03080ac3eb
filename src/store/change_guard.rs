//! Records that a panic interrupted a change of the data. The code that handles the panic calls [`take_interrupted`].

use std::cell::Cell;

thread_local! {
    static INTERRUPTED: Cell<bool> = const { Cell::new(false) };
}

/// Detects a panic during a change of the data. Create the guard before the change, and call [`ChangeGuard::complete`]
/// after it. `complete` skips the destructor, so the destructor runs only after a panic.
pub struct ChangeGuard;

impl ChangeGuard {
    #[inline]
    pub fn complete(self) {
        std::mem::forget(self);
    }
}

impl Drop for ChangeGuard {
    #[cold]
    fn drop(&mut self) {
        INTERRUPTED.set(true);
    }
}

/// Returns true if a panic interrupted a change on this thread since the last call of this function.
pub fn take_interrupted() -> bool {
    INTERRUPTED.take()
}
