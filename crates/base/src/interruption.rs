//! Lets a single-threaded test run other work in the middle of a function, as a second thread could.
//!
//! A thread that is about to take the global lock calls [`allow`]. It holds no slot then, so another thread could run a
//! whole command.

use std::cell::Cell;

pub struct Plan {
    /// Number of calls of [`allow`] that do nothing, before `work` runs.
    pub skipped: u64,
    /// The work that interrupts the function. It runs once.
    pub work: Box<dyn FnOnce()>,
}

thread_local! {
    static PLAN: Cell<Option<Plan>> = const { Cell::new(None) };
}

/// Runs `work`, which `plan` may interrupt. If the plan has not run yet, it is in `plan` again afterwards.
pub fn during(plan: &Cell<Option<Plan>>, work: impl FnOnce()) {
    PLAN.set(plan.take());
    work();
    plan.set(PLAN.take());
}

/// Runs the work of the current [`Plan`] if it is due.
pub fn allow() {
    match PLAN.take() {
        None => {}
        Some(Plan { skipped: 0, work }) => work(),
        Some(Plan { skipped, work }) => PLAN.set(Some(Plan { skipped: skipped - 1, work })),
    }
}
