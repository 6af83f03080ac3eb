//! Gives the Rust functions in a Lua state access to the `ScriptHost`, the server interface of the running script.
//!
//! These functions live as long as the Lua state, but a host is borrowed for only one run. [`ScopedHost::scope`] makes
//! the host available during this run. [`ScopedHost::with`] gives exclusive access to it.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ptr::NonNull;

use crate::engine::script::ScriptHost;

type HostPointer = NonNull<dyn ScriptHost>;

#[derive(Default)]
pub struct ScopedHost(Cell<Option<HostPointer>>);

/// Restores the previous host when it is dropped, also after a panic.
struct RestoreHost<'l>(&'l ScopedHost, Option<HostPointer>);

impl Drop for RestoreHost<'_> {
    fn drop(&mut self) {
        self.0.0.set(self.1);
    }
}

impl ScopedHost {
    /// Calls `work`. While `work` runs, `host` is available through [`ScopedHost::with`].
    pub fn scope<R>(&self, host: &mut dyn ScriptHost, work: impl FnOnce() -> R) -> R {
        let pointer: NonNull<dyn ScriptHost + '_> = NonNull::from(host);
        // SAFETY: only the lifetime changes. Only `with` uses the pointer, and `_restore` removes the pointer before
        // the borrow of `host` ends. All script tests that call a command cover this code.
        let pointer = unsafe { std::mem::transmute::<NonNull<dyn ScriptHost + '_>, HostPointer>(pointer) };
        let _restore = RestoreHost(self, self.0.replace(Some(pointer)));
        work()
    }

    /// Calls `work` with the host. Returns `None` if there is no host, or if it is in use.
    pub fn with<R>(&self, work: impl FnOnce(&mut dyn ScriptHost) -> R) -> Option<R> {
        let mut pointer = self.0.take()?;
        let _restore = RestoreHost(self, Some(pointer));
        // SAFETY: the pointer is stored only while `scope` borrows the host exclusively. The cell is empty during
        // `work`, so a nested call cannot create a second reference.
        Some(work(unsafe { pointer.as_mut() }))
    }
}
