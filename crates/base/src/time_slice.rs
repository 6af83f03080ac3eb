//! Short time slices for background threads that share heap locks with the workers.
//!
//! A thread that frees a worker's memory takes a lock of that worker's heap. If a low-priority thread loses its core
//! while it holds that lock, the worker waits until the thread runs again: up to 360 ms on a busy machine. Such threads
//! therefore have the same priority as the workers, but ask the kernel for short time slices. They also yield the core
//! themselves, at points where they hold no lock. On an idle machine they continue at once.

use std::io;

use super::clock::{self, Ticks};
use super::process;

/// Length of the time slice that the kernel is asked for. It is longer than [`RUN_NS_MAX`], so that the thread normally
/// yields before its time slice ends.
const SCHED_SLICE_NS: u64 = 300_000;
/// Time after which the thread yields its core. A worker may wait this long for the core.
const RUN_NS_MAX: u64 = 60_000;

/// Asks the kernel for short time slices for the calling thread and the threads that it starts. Kernels before 6.12
/// ignore the request: there a lock holder may lose its core for several slices of normal length.
pub fn use_short_slices() -> io::Result<()> {
    process::set_sched_slice(SCHED_SLICE_NS)
}

/// The time since a thread last yielded its core.
#[derive(Clone, Copy)]
pub struct TimeSlice {
    started: Ticks,
}

impl TimeSlice {
    pub fn start() -> TimeSlice {
        TimeSlice { started: clock::ticks() }
    }

    /// Yields the core if the thread has run for `RUN_NS_MAX`. Call this only while the thread holds no lock.
    #[inline]
    pub fn yield_if_due(&mut self) {
        if clock::ticks().nanos_since(self.started) >= RUN_NS_MAX {
            std::thread::yield_now();
            *self = TimeSlice::start();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_yields_after_its_time_slice() {
        use_short_slices().unwrap();
        let mut time_slice = TimeSlice::start();
        let began = time_slice.started;
        let mut times = 0;
        while clock::ticks().nanos_since(began) < 20 * RUN_NS_MAX {
            let before = time_slice.started;
            time_slice.yield_if_due();
            times += u64::from(time_slice.started != before);
        }
        assert!((1..=20).contains(&times), "{times}");
    }
}
