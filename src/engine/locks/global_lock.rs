//! The global lock: a reader-writer lock. Workers hold it shared while they run a batch of commands. Rare work that
//! needs the whole keyspace holds it exclusively, for example FLUSHALL, SWAPDB or a change of the replication role.
//!
//! ```text
//! shared:     increment own counter -> no exclusive lock? -> run a batch -> increment own counter
//! exclusive:  set `is_exclusive` -> wait until all counters are even -> work -> clear `is_exclusive`
//! ```
//! Each worker has a counter in its own cache line. So a shared lock takes only a few nanoseconds.
//!
//! Before a worker locks exclusively, it releases its shared lock and all slots. So two such workers cannot deadlock.
//!
//! While a thread waits for the exclusive lock, no worker can start a batch. If a long command is running, this would
//! stop all workers until it ends. So the thread gives up after a short time and lets the workers continue. It waits
//! until the batches that ran at that moment have ended. Then it tries again without a time limit.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

use super::lock_timeout::LockTimeout;
use crate::base::lock_order::{self, LockRank};

/// Interval at which a thread checks if running batches have ended.
const BATCHES_POLL: Duration = Duration::from_micros(20);
/// Interval between two checks whether to give up, while waiting for `exclusive_mutex`.
const GIVE_UP_POLL: Duration = Duration::from_millis(1);

/// Number of times that one worker locked and unlocked. The number is odd while the worker holds the lock.
#[derive(Default)]
#[repr(align(128))]
struct WorkerCounter(AtomicU64);

impl WorkerCounter {
    fn is_locked(&self) -> bool {
        self.0.load(Ordering::SeqCst) % 2 == 1
    }
}

/// Snapshot of the running batches: the index and the [`WorkerCounter`] value of each busy worker.
#[derive(Clone)]
pub struct RunningBatches(SmallVec<[(usize, u64); 4]>);

pub struct GlobalLock {
    worker_counters: Box<[WorkerCounter]>,
    is_exclusive: AtomicBool,
    /// Held by the thread that has the exclusive lock or waits for it.
    exclusive_mutex: Mutex<()>,
}

impl GlobalLock {
    pub fn new(workers: usize) -> GlobalLock {
        GlobalLock {
            worker_counters: (0..workers).map(|_| WorkerCounter::default()).collect(),
            is_exclusive: AtomicBool::new(false),
            exclusive_mutex: Mutex::new(()),
        }
    }

    /// Locks shared. Waits while another thread has the exclusive lock.
    #[inline]
    pub fn lock_shared(&self, worker: usize) -> SharedGuard<'_> {
        #[cfg(test)]
        crate::base::interruption::allow();
        lock_order::check(LockRank::GlobalLock, 0);
        let counter = &self.worker_counters[worker].0;
        // Shared and exclusive locking both use `SeqCst`. So either a thread that locks exclusively sees this counter,
        // or this thread sees `is_exclusive`.
        let locked_value = counter.fetch_add(1, Ordering::SeqCst) + 1;
        if !self.is_exclusive.load(Ordering::SeqCst) {
            return SharedGuard { counter, locked_value, _held: lock_order::mark_held(LockRank::GlobalLock, 0) };
        }
        counter.store(locked_value + 1, Ordering::SeqCst);
        self.lock_shared_with_mutex(counter, self.exclusive_mutex.lock())
    }

    /// Takes the shared lock. The caller holds `exclusive_mutex`, so no other thread can take the exclusive lock first.
    #[cold]
    fn lock_shared_with_mutex<'a>(
        &'a self,
        counter: &'a AtomicU64,
        _mutex_guard: MutexGuard<'a, ()>,
    ) -> SharedGuard<'a> {
        let locked_value = counter.fetch_add(1, Ordering::SeqCst) + 1;
        SharedGuard { counter, locked_value, _held: lock_order::mark_held(LockRank::GlobalLock, 0) }
    }

    /// Like [`GlobalLock::lock_shared`], but returns `None` if `give_up` is set while another thread has the exclusive
    /// lock.
    #[inline]
    pub fn lock_shared_unless(&self, worker: usize, give_up: &AtomicBool) -> Option<SharedGuard<'_>> {
        #[cfg(test)]
        crate::base::interruption::allow();
        lock_order::check(LockRank::GlobalLock, 0);
        let counter = &self.worker_counters[worker].0;
        let locked_value = counter.fetch_add(1, Ordering::SeqCst) + 1;
        if !self.is_exclusive.load(Ordering::SeqCst) {
            return Some(SharedGuard { counter, locked_value, _held: lock_order::mark_held(LockRank::GlobalLock, 0) });
        }
        counter.store(locked_value + 1, Ordering::SeqCst);
        let mutex_guard = self.wait_for_mutex(|| !give_up.load(Ordering::Relaxed))?;
        Some(self.lock_shared_with_mutex(counter, mutex_guard))
    }

    /// Waits until no thread has the exclusive lock. Then returns the guard of `exclusive_mutex`. Returns `None` if
    /// `keep_waiting` returns false.
    #[cold]
    fn wait_for_mutex(&self, mut keep_waiting: impl FnMut() -> bool) -> Option<MutexGuard<'_, ()>> {
        loop {
            if let Some(mutex_guard) = self.exclusive_mutex.try_lock_for(GIVE_UP_POLL) {
                return Some(mutex_guard);
            }
            if !keep_waiting() {
                return None;
            }
        }
    }

    /// Locks exclusively: prevents new batches, and waits until the running batches have ended. If `keep_waiting`
    /// returns false, returns `None` and lets all workers continue. The caller must not hold a [`SharedGuard`] or a
    /// slot.
    pub fn try_lock_exclusive(&self, mut keep_waiting: impl FnMut() -> bool) -> Option<ExclusiveGuard<'_>> {
        #[cfg(test)]
        crate::base::interruption::allow();
        lock_order::check(LockRank::GlobalLock, lock_order::EXCLUSIVE);
        let mutex_guard = self.wait_for_mutex(&mut keep_waiting)?;
        self.is_exclusive.store(true, Ordering::SeqCst);
        let held = lock_order::mark_held(LockRank::GlobalLock, lock_order::EXCLUSIVE);
        let exclusive = ExclusiveGuard { lock: self, _mutex_guard: mutex_guard, _held: held };
        for counter in &self.worker_counters {
            while counter.is_locked() {
                if !keep_waiting() {
                    return None;
                }
                std::thread::yield_now();
            }
        }
        Some(exclusive)
    }

    /// Returns true if a thread has the exclusive lock or waits for it.
    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive.load(Ordering::SeqCst)
    }

    /// Returns the batches that run now.
    pub fn running_batches(&self) -> RunningBatches {
        let counters =
            self.worker_counters.iter().enumerate().map(|(at, counter)| (at, counter.0.load(Ordering::SeqCst)));
        RunningBatches(counters.filter(|(_, taken)| taken % 2 == 1).collect())
    }

    /// Returns a number that grows with each batch of the first `workers` workers. Returns `None` while one of them runs
    /// a batch, or a thread has the exclusive lock.
    pub fn batch_count(&self, workers: usize) -> Option<u64> {
        let counts = self.worker_counters[..workers].iter().map(|counter| counter.0.load(Ordering::SeqCst));
        counts.map(|count| (count % 2 == 0).then_some(count / 2)).sum::<Option<u64>>().filter(|_| !self.is_exclusive())
    }

    /// Returns true if all these batches have ended.
    pub fn are_finished(&self, batches: &RunningBatches) -> bool {
        batches.0.iter().all(|(at, taken)| self.worker_counters[*at].0.load(Ordering::SeqCst) != *taken)
    }

    /// Waits until all current batches, and a current exclusive lock, have ended. New batches can start during this
    /// time.
    pub fn wait_for_batches(&self) {
        lock_order::check(LockRank::GlobalLock, 0);
        self.wait_until_finished(&self.running_batches());
        drop(self.exclusive_mutex.lock());
    }

    fn wait_until_finished(&self, batches: &RunningBatches) {
        while !self.are_finished(batches) {
            std::thread::sleep(BATCHES_POLL);
        }
    }

    /// Locks exclusively and waits as long as needed. For threads that do not run commands of a client. The caller must
    /// not hold a [`SharedGuard`] or a slot.
    pub fn lock_exclusive(&self) -> ExclusiveGuard<'_> {
        let busy = AtomicBool::new(false);
        let mut timeout = LockTimeout::for_global_lock(&busy);
        loop {
            if let Some(exclusive) = self.try_lock_exclusive(|| timeout.keep_waiting()) {
                return exclusive;
            }
            self.wait_until_finished(&self.running_batches());
            timeout = LockTimeout::never(&busy);
        }
    }
}

/// Shared access. A worker holds it while it runs a batch.
pub struct SharedGuard<'a> {
    counter: &'a AtomicU64,
    locked_value: u64,
    _held: lock_order::HeldLock,
}

impl Drop for SharedGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.counter.store(self.locked_value + 1, Ordering::Release);
    }
}

/// Exclusive access. No worker runs commands while this exists.
pub struct ExclusiveGuard<'a> {
    lock: &'a GlobalLock,
    _mutex_guard: MutexGuard<'a, ()>,
    _held: lock_order::HeldLock,
}

impl Drop for ExclusiveGuard<'_> {
    fn drop(&mut self) {
        self.lock.is_exclusive.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exclusive_lock_keeps_workers_out() {
        let lock = GlobalLock::new(3);
        let (mut shared, rounds) = (0u64, 2_000);
        let cell = SharedCell(&mut shared);
        std::thread::scope(|scope| {
            for worker in 0..3 {
                let (lock, cell) = (&lock, &cell);
                scope.spawn(move || {
                    for _ in 0..rounds {
                        let shared_guard = lock.lock_shared(worker);
                        assert_eq!(cell.read() % 2, 0);
                        drop(shared_guard);
                        if worker == 0 {
                            let _exclusive_guard = lock.lock_exclusive();
                            cell.bump();
                            cell.bump();
                        }
                    }
                });
            }
        });
        assert_eq!(shared, 2 * rounds);
    }

    #[test]
    fn workers_continue_while_a_long_command_blocks_the_exclusive_lock() {
        let lock = GlobalLock::new(2);
        let long_batch = lock_order::simulate_other_thread(|| lock.lock_shared(0));
        assert!(lock.try_lock_exclusive(|| false).is_none());
        drop(lock.lock_shared(1));
        std::thread::scope(|scope| {
            let exclusive_thread = scope.spawn(|| drop(lock.lock_exclusive()));
            // Each call waits at most for one short attempt of the other thread.
            for _ in 0..20 {
                drop(lock.lock_shared(1));
                std::thread::sleep(Duration::from_millis(1));
            }
            assert!(!exclusive_thread.is_finished());
            drop(long_batch);
            exclusive_thread.join().unwrap();
        });
    }

    /// A number that is always incremented twice under the exclusive lock. If a reader sees an odd number, the lock has
    /// failed.
    struct SharedCell(*mut u64);

    #[allow(unsafe_code)]
    // SAFETY: the global lock makes the accesses exclusive. That is what the test checks.
    unsafe impl Sync for SharedCell {}

    #[allow(unsafe_code)]
    impl SharedCell {
        fn read(&self) -> u64 {
            // SAFETY: the pointee outlives the scope of the test's threads.
            unsafe { self.0.read_volatile() }
        }

        fn bump(&self) {
            // SAFETY: as in `read`.
            unsafe { self.0.write_volatile(self.0.read_volatile() + 1) }
        }
    }
}
