//! Lets a worker skip checks of `maxmemory`. Each check reads the counters of all threads, which other cores change.
//!
//! After a check, the worker may use its share of the free memory. A write relies only on a check in its own batch. So it
//! sees all memory that was allocated before it arrived. A read also relies on a check in the same millisecond.

use crate::base::memory;

#[derive(Clone, Copy, Default)]
pub struct Headroom {
    /// The value of [`memory::thread_bytes`] at which the share is used up.
    thread_bytes_end: i64,
    checked_ms: u64,
    pub is_from_this_batch: bool,
}

impl Headroom {
    pub fn new(free_bytes: u64, workers: usize, now_ms: u64) -> Headroom {
        let share = free_bytes / (2 * workers as u64);
        let thread_bytes_end =
            if share == 0 { i64::MIN } else { memory::thread_bytes().saturating_add_unsigned(share) };
        Headroom { thread_bytes_end, checked_ms: now_ms, is_from_this_batch: true }
    }

    #[inline]
    pub fn allows_write(self) -> bool {
        self.is_from_this_batch && memory::thread_bytes() < self.thread_bytes_end
    }

    #[inline]
    pub fn allows_read(self, now_ms: u64) -> bool {
        self.checked_ms == now_ms && memory::thread_bytes() < self.thread_bytes_end
    }
}
