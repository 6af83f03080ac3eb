//! Lets a test on one thread do the work of another thread in the middle of a function.
//!
//! A thread that is about to take the global lock calls [`allow`]. It holds no slot then, so another thread could run a
//! whole command. Each thread has its own plan.

use std::cell::RefCell;

struct Plan {
    /// Number of calls of [`allow`] that do nothing.
    skipped: u64,
    work: Box<dyn FnOnce()>,
}

thread_local! {
    static PLAN: RefCell<Option<Plan>> = const { RefCell::new(None) };
}

/// Runs `work` once, in the call of [`allow`] that follows `skipped` other calls.
pub(crate) fn plan(skipped: u64, work: impl FnOnce() + 'static) {
    PLAN.set(Some(Plan { skipped, work: Box::new(work) }));
}

pub(crate) fn cancel() {
    PLAN.set(None);
}

pub(crate) fn allow() {
    match PLAN.take() {
        None => {}
        Some(Plan { skipped: 0, work }) => work(),
        Some(Plan { skipped, work }) => PLAN.set(Some(Plan { skipped: skipped - 1, work })),
    }
}
