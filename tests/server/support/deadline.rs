//! Time limits that do not count the time in which a process waits for a core.

use std::time::{Duration, Instant};

use super::Stopwatch;

/// Time after which a wait starts its stopwatch. Most waits end earlier, and a stopwatch reads many files.
const PLAIN_TIME: Duration = Duration::from_secs(1);
/// Ends a wait if the machine is so busy that the stopwatch counts almost no time.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// A time limit. A [`Stopwatch`] measures the time, for the processes that this thread has started.
pub struct Deadline {
    started: Instant,
    limit: Duration,
    /// The stopwatch, and the time before its start.
    watch: Option<(Stopwatch, Duration)>,
}

impl Deadline {
    pub fn after(limit: Duration) -> Deadline {
        Deadline { started: Instant::now(), limit, watch: None }
    }

    /// Returns how long the caller may block before it asks again. Returns `None` if the deadline has passed.
    pub fn next_wait(&mut self) -> Option<Duration> {
        let mut elapsed = self.started.elapsed();
        if elapsed > PLAIN_TIME && elapsed < WAIT_MAX {
            let (watch, before) = self.watch.get_or_insert_with(|| (Stopwatch::start_children(), elapsed));
            elapsed = *before + watch.elapsed();
        }
        self.limit.checked_sub(elapsed).map(|left| left.min(PLAIN_TIME))
    }

    pub fn has_passed(&mut self) -> bool {
        self.next_wait().is_none()
    }
}

/// Polls until `condition` returns true. Panics with `what` if this takes longer than `limit`.
pub fn wait_within(limit: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let mut deadline = Deadline::after(limit);
    let mut pause = Duration::from_millis(1);
    while !condition() {
        assert!(!deadline.has_passed(), "not within {limit:?}: {what}");
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(20));
    }
}

impl Stopwatch {
    /// Polls until `condition` returns true. Panics with `what` if the stopwatch reaches `limit` first.
    pub fn wait_within(&mut self, limit: Duration, what: &str, mut condition: impl FnMut() -> bool) {
        wait_within(WAIT_MAX, what, || {
            let is_met = condition();
            assert!(self.elapsed() < limit, "not within {limit:?}: {what}");
            is_met
        });
    }
}
