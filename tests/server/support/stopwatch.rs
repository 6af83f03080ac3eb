//! Measures durations so that a busy machine does not make them longer.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::Server;

/// Limit for an event that must not wait for a slow timer of the server. The shortest such timer is the longest pause
/// between two elections, which takes 30 seconds.
pub const PROMPT: Duration = Duration::from_secs(20);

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
        Stopwatch::start_processes(servers.into_iter().map(Server::process_id))
    }

    /// Like [`Stopwatch::start_all`], for the processes that the calling thread has started.
    pub(super) fn start_children() -> Stopwatch {
        let children = fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
        Stopwatch::start_processes(children.split_whitespace().flat_map(str::parse))
    }

    fn start_processes(ids: impl Iterator<Item = u32>) -> Stopwatch {
        let threads = ids.map(|id| format!("/proc/{id}/task").into()).collect();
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
