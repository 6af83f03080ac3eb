//! The memory that scripts may use. It follows the memory limit of the process.
//!
//! Two limits apply. First, the allocator of each Lua state limits its growth to the value of [`room_bytes`] at the
//! start of the run. Second, all running scripts together must stay within that value. They add their growth to one
//! total from time to time, and before each large string. The large reply of a command counts for this total, too.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::base::memory_limit::memory_limit_bytes;

/// A script may always use the memory limit of the process divided by this number. So small scripts work on a full
/// server.
const ROOM_MIN_DIVISOR: u64 = 16;
/// Growth up to this size is not reported. So small scripts write to no shared memory, and never fail because of others.
const UNREPORTED_BYTES: usize = 4 << 20;

/// Memory limit of the process, in bytes. It is read at the first use of Lua and after each large run. A large run can
/// reduce the free address space.
static PROCESS_LIMIT_BYTES: LazyLock<AtomicU64> = LazyLock::new(|| memory_limit_bytes().into());
/// Sum of `Growth::reported_bytes` and `Growth::reply_bytes` of all threads.
static TOTAL_GROWTH_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Returns by how much Lua states may grow: half of the memory that the process has left.
#[inline]
pub fn room_bytes(used_memory_bytes: u64) -> usize {
    let limit = PROCESS_LIMIT_BYTES.load(Ordering::Relaxed);
    (limit.saturating_sub(used_memory_bytes) / 2).max(limit / ROOM_MIN_DIVISOR) as usize
}

/// The growth of the Lua state that runs a script on this thread.
#[derive(Default)]
pub struct Growth {
    run: Cell<Option<RunStart>>,
    reported_bytes: Cell<usize>,
    /// The reported memory of the reply that a command of the script is building.
    reply_bytes: Cell<usize>,
    is_large: Cell<bool>,
}

/// The memory before a run.
#[derive(Clone, Copy)]
struct RunStart {
    state_bytes: usize,
    used_memory_bytes: u64,
}

/// Removes the growth of a run from the total when it is dropped.
pub struct GrowthGuard<'g>(&'g Growth);

impl Growth {
    #[inline]
    pub fn begin_run(&self, state_bytes: usize, used_memory_bytes: u64) -> GrowthGuard<'_> {
        self.run.set(Some(RunStart { state_bytes, used_memory_bytes }));
        GrowthGuard(self)
    }

    /// Returns true if the shared budget allows the state to grow to `state_bytes`. The new size then counts for the
    /// other running scripts, too.
    pub fn try_grow_to(&self, state_bytes: usize) -> bool {
        let Some(start) = self.run.get() else { return true };
        self.try_report(start, &self.reported_bytes, state_bytes.saturating_sub(start.state_bytes + UNREPORTED_BYTES))
    }

    /// Returns true if the reply of the running command may use `bytes`. These bytes count for the total until
    /// [`Growth::release_reply`].
    pub fn try_hold_reply(&self, bytes: usize) -> bool {
        let Some(start) = self.run.get() else { return true };
        self.try_report(start, &self.reply_bytes, bytes.saturating_sub(UNREPORTED_BYTES).max(self.reply_bytes.get()))
    }

    #[inline]
    pub fn release_reply(&self) {
        if self.reply_bytes.get() > 0 {
            TOTAL_GROWTH_BYTES.fetch_sub(self.reply_bytes.take(), Ordering::Relaxed);
        }
    }

    /// Sets `reported` to `new`, and adds the difference to the total. If the total would grow above [`room_bytes`],
    /// changes neither and returns false.
    fn try_report(&self, start: RunStart, reported: &Cell<usize>, new: usize) -> bool {
        let old = reported.get();
        if new == old {
            return true;
        }
        self.is_large.set(true);
        let room = room_bytes(start.used_memory_bytes);
        let replace =
            |total: usize| Some((total - old).saturating_add(new)).filter(|total| new < old || *total <= room);
        let fits = TOTAL_GROWTH_BYTES.try_update(Ordering::Relaxed, Ordering::Relaxed, replace).is_ok();
        if fits {
            reported.set(new);
        }
        fits
    }

    #[cold]
    fn end_large_run(&self) {
        self.release_reply();
        PROCESS_LIMIT_BYTES.store(memory_limit_bytes(), Ordering::Relaxed);
        TOTAL_GROWTH_BYTES.fetch_sub(self.reported_bytes.take(), Ordering::Relaxed);
    }
}

impl Drop for GrowthGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.run.set(None);
        if self.0.is_large.take() {
            self.0.end_large_run();
        }
    }
}
