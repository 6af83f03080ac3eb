//! Measures durations so that a busy machine does not make them longer.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::{Server, wait_within};

/// Limit for an event that must not wait for a slow timer of the server. The shortest such timer is the longest pause
/// between two elections, which takes 30 seconds.
pub const PROMPT: Duration = Duration::from_secs(20);
/// Ends a wait if the machine is so busy that the stopwatch hardly advances.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// Measures the time without the time in which a server or the calling thread was ready to run, but had no core.
/// Work, sleeps and waits for locks or the disk count in full.
pub struct Stopwatch {
    started: Instant,
    /// The directory of the threads of each server.
    threads: Vec<PathBuf>,
    /// The last known wait of each thread, in nanoseconds. Threads that have ended keep their entries.
    waits_ns: HashMap<PathBuf, u64>,
    waited_at_start: Duration,
}

impl Stopwatch {
    pub fn start(server: &Server) -> Stopwatch {
        Stopwatch::start_all([server])
    }

    pub fn start_all<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Stopwatch {
        let threads = servers.into_iter().map(|server| format!("/proc/{}/task", server.process_id()).into()).collect();
        let mut watch =
            Stopwatch { started: Instant::now(), threads, waits_ns: HashMap::new(), waited_at_start: Duration::ZERO };
        watch.waited_at_start = watch.waited();
        watch.started = Instant::now();
        watch
    }

    pub fn elapsed(&mut self) -> Duration {
        self.started.elapsed().saturating_sub(self.waited().saturating_sub(self.waited_at_start))
    }

    /// Polls until `condition` returns true. Panics with `what` if this takes until `limit` after the start.
    pub fn wait_within(&mut self, limit: Duration, what: &str, mut condition: impl FnMut() -> bool) {
        wait_within(WAIT_MAX, what, || {
            let is_met = condition();
            assert!(self.elapsed() < limit, "not within {limit:?}: {what}");
            is_met
        });
    }

    /// Returns how long all threads have waited for a core. Returns zero if the kernel does not count this.
    fn waited(&mut self) -> Duration {
        let threads = self.threads.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
        for thread in threads.chain([PathBuf::from("/proc/thread-self")]) {
            let statistics = fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
            if let Some(wait_ns) = statistics.split(' ').nth(1).and_then(|field| field.parse().ok()) {
                self.waits_ns.insert(thread, wait_ns);
            }
        }
        Duration::from_nanos(self.waits_ns.values().sum())
    }
}
