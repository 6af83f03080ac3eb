//! Restarts background work after a panic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Pause between a panic and the restart. It keeps a permanent fault from filling the log.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs `work` until it returns. If `work` panics, runs it again after a pause. The panic hook logs the panic.
pub fn restart_on_panic(mut work: impl FnMut()) {
    while catch_unwind(AssertUnwindSafe(&mut work)).is_err() {
        std::thread::sleep(RESTART_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_restarts_after_a_panic() {
        let mut runs = 0;
        restart_on_panic(|| {
            runs += 1;
            assert!(runs > 1, "the first run panics");
        });
        assert_eq!(runs, 2);
    }
}
