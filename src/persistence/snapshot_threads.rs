//! The threads that write one snapshot together.

use std::io;

use crate::base::memory;

/// A snapshot gets one more thread for this many bytes of data.
const BYTES_PER_THREAD: u64 = 8 << 20;

/// Returns the number of threads that are useful for this much data on this machine.
pub(super) fn count_for(bytes: u64) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (1 + (bytes / BYTES_PER_THREAD) as usize).min(cores)
}

/// Runs `work` on up to `thread_count` threads, including this one. Returns an error if any of them fails. A thread may
/// fail to start, so each call of `work` must continue until nothing is left to do.
pub(super) fn run(thread_count: usize, work: impl Fn() -> Result<(), String> + Sync) -> Result<(), String> {
    std::thread::scope(|scope| {
        let spawn =
            |_| std::thread::Builder::new().name("snapshot".into()).spawn_scoped(scope, || memory::run_job(&work));
        let warn = |error: &io::Error| tracing::warn!("The snapshot continues with fewer threads: {error}");
        let others: Vec<_> = (1..thread_count).flat_map(|number| spawn(number).inspect_err(warn)).collect();
        let own = work();
        let others = others.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err("a thread panicked".into())));
        others.fold(own, Result::and)
    })
}
