//! Measures durations so that a busy machine does not make them longer.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::Server;

/// Measures the time without the time in which a server or the calling thread was ready to run, but had no core.
/// Work, sleeps and waits for locks or the disk count in full.
pub struct Stopwatch {
    started: Instant,
    threads: PathBuf,
    /// The last known wait of each thread, in nanoseconds. Threads that have ended keep their entries.
    waits_ns: HashMap<PathBuf, u64>,
    waited_at_start: Duration,
}

impl Stopwatch {
    pub fn start(server: &Server) -> Stopwatch {
        let threads = PathBuf::from(format!("/proc/{}/task", server.process_id()));
        let mut watch =
            Stopwatch { started: Instant::now(), threads, waits_ns: HashMap::new(), waited_at_start: Duration::ZERO };
        watch.waited_at_start = watch.waited();
        watch.started = Instant::now();
        watch
    }

    pub fn elapsed(&mut self) -> Duration {
        self.started.elapsed().saturating_sub(self.waited().saturating_sub(self.waited_at_start))
    }

    /// Returns how long all threads have waited for a core. Returns zero if the kernel does not count this.
    fn waited(&mut self) -> Duration {
        let threads = fs::read_dir(&self.threads).into_iter().flatten().flatten().map(|entry| entry.path());
        for thread in threads.chain([PathBuf::from("/proc/thread-self")]) {
            let statistics = fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
            if let Some(wait_ns) = statistics.split(' ').nth(1).and_then(|field| field.parse().ok()) {
                self.waits_ns.insert(thread, wait_ns);
            }
        }
        Duration::from_nanos(self.waits_ns.values().sum())
    }
}
