//! The memory that all indexes use beside their data, as a part of the budget of the server.
//!
//! The *waste* of the indexes and their retired segments have a lease and a gauge. So they evict no keys. The more
//! waste there is, the higher is the [`Pressure`]. Each inversion and each merge has a lease of its own.
//!
//! Writes wait for these jobs, and the jobs free memory. So queries and cursors must not stop them: one job can always
//! get half of the share, even if this overdraws the budget.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use cairn_search::{Held, Pressure, Reserve, WorkBudget};
use parking_lot::{Condvar, Mutex};

use crate::base::budget::{Budget, Lease};
use crate::base::memory::{self, Gauge};

/// The lease and the gauge follow the held bytes in steps of this size.
const STEP_BYTES: u64 = 16 << 10;
/// A smaller job waits only if the budget is full. On the thread of a query, which can be a worker, it never waits.
const SMALL_JOB_BYTES: u64 = 1 << 20;
/// Jobs that run together take at most this part of the budget. Only one job at a time can take more.
const PARALLEL_DIVISOR: u64 = 3;
const WRITER_WAIT: Duration = Duration::from_millis(1);

thread_local! {
    static MAY_WAIT: Cell<bool> = const { Cell::new(false) };
}

/// Runs jobs of an index that may wait for other jobs, even if they are small. Their memory evicts no keys.
pub(super) fn run_in_background<R>(work: impl FnOnce() -> R) -> R {
    let (before, result) = (MAY_WAIT.replace(true), memory::run_job(work));
    MAY_WAIT.set(before);
    result
}

pub(super) struct WorkMemory {
    budget: Arc<Budget>,
    waste_bytes: AtomicI64,
    raw_bytes: AtomicI64,
    retired_bytes: AtomicI64,
    /// The size of the lease in `held`.
    leased_bytes: AtomicI64,
    held: Mutex<(Lease, Gauge)>,
    jobs: Mutex<Jobs>,
    job_ended: Condvar,
    /// A new job holds this lock while it waits for memory. So later jobs cannot overtake it.
    turn: Mutex<()>,
}

/// The jobs that have waited for their turn.
#[derive(Default)]
struct Jobs {
    /// The number of jobs that have memory, and do not wait for more.
    running: usize,
    /// The number of jobs that have memory, and wait for more. New jobs wait for them.
    paused: usize,
    bytes: u64,
}

/// The memory of one job.
struct JobLease<'a> {
    memory: &'a WorkMemory,
    lease: Lease,
    /// Its part of [`Jobs::bytes`]. 0 if it has not waited for its turn.
    counted_bytes: u64,
    is_background: bool,
}

impl WorkMemory {
    pub fn new(budget: &Arc<Budget>) -> Arc<WorkMemory> {
        let (waste_bytes, raw_bytes, retired_bytes, leased_bytes, jobs, job_ended, turn) = Default::default();
        let (held, budget) = (Mutex::new((budget.empty_lease(), Gauge::default())), budget.clone());
        Arc::new(WorkMemory {
            budget,
            waste_bytes,
            raw_bytes,
            retired_bytes,
            leased_bytes,
            held,
            jobs,
            job_ended,
            turn,
        })
    }

    fn held_bytes(&self) -> i64 {
        (self.waste_bytes.load(Ordering::Relaxed) + self.retired_bytes.load(Ordering::Relaxed)).max(0)
    }

    /// Makes the lease and the gauge exact. Bytes beyond three quarters of the share count as data.
    pub fn update_lease(&self) {
        let (lease, gauge) = &mut *self.held.lock();
        let bytes = self.held_bytes();
        self.leased_bytes.store(bytes, Ordering::Relaxed);
        lease.resize((bytes as u64).min(self.budget.share_bytes() / 4 * 3));
        gauge.set(lease.bytes());
    }

    /// Under full pressure, waits until a running job ends, but at most for [`WRITER_WAIT`].
    pub fn wait_for_running_job(&self) {
        let mut jobs = self.jobs.lock();
        if jobs.running > 0 && self.pressure() == Pressure::Full {
            self.job_ended.wait_for(&mut jobs, WRITER_WAIT);
        }
    }

    fn guaranteed_bytes(&self) -> u64 {
        self.budget.share_bytes() / 2
    }
}

impl WorkBudget for WorkMemory {
    fn share_bytes(&self) -> usize {
        self.budget.share_bytes() as usize
    }

    fn job_bytes_max(&self) -> usize {
        self.budget.capacity_bytes().saturating_sub(self.budget.leased_bytes()).max(self.guaranteed_bytes()) as usize
    }

    fn pressure(&self) -> Pressure {
        let bytes = self.waste_bytes.load(Ordering::Relaxed).max(self.raw_bytes.load(Ordering::Relaxed)).max(0);
        match bytes as u64 / (self.budget.share_bytes() / 8) {
            0 => Pressure::None,
            1..3 => Pressure::Low,
            3..5 => Pressure::High,
            5.. => Pressure::Full,
        }
    }

    fn count(&self, kind: Held, change: i64) {
        let sum = match kind {
            Held::Waste => &self.waste_bytes,
            Held::Raw => &self.raw_bytes,
            Held::Retired => &self.retired_bytes,
        };
        sum.fetch_add(change, Ordering::Relaxed);
        if self.held_bytes().abs_diff(self.leased_bytes.load(Ordering::Relaxed)) >= STEP_BYTES {
            self.update_lease();
        }
    }

    fn run_job(&self, job: &mut dyn FnMut(Reserve<'_>)) {
        let (lease, is_background) = (self.budget.empty_lease(), MAY_WAIT.get());
        let mut lease = JobLease { memory: self, lease, counted_bytes: 0, is_background };
        // The result belongs to the index, and not to a query on this thread.
        Gauge::default().measure(|| job(&mut |bytes| lease.grow(bytes as u64)));
    }
}

impl JobLease<'_> {
    /// Waits for other jobs, but never for queries. So the caller may hold slots.
    fn grow(&mut self, bytes: u64) -> bool {
        let memory = self.memory;
        let is_small = bytes <= SMALL_JOB_BYTES;
        if bytes <= self.lease.bytes() || is_small && self.counted_bytes == 0 && self.lease.try_resize(bytes) {
            return true;
        } else if is_small && !self.is_background {
            self.lease.resize(bytes);
            return true;
        }
        let is_new = self.counted_bytes == 0;
        let (_turn, mut jobs) = (is_new.then(|| memory.turn.lock()), memory.jobs.lock());
        // If no other job runs, this job gets its memory before it unlocks `jobs`. Otherwise several paused jobs could
        // grow, and together exceed the budget.
        jobs.running -= usize::from(!is_new);
        jobs.paused += usize::from(!is_new);
        let fits = loop {
            let total_bytes = jobs.bytes - self.counted_bytes + bytes;
            let may_run = jobs.running == 0 || total_bytes <= memory.budget.capacity_bytes() / PARALLEL_DIVISOR;
            let follows_paused_jobs = is_new && jobs.paused > 0;
            if may_run && !follows_paused_jobs && self.lease.try_resize(bytes) {
                break true;
            } else if jobs.running > 0 || follows_paused_jobs {
                memory.job_ended.wait(&mut jobs);
            } else if bytes <= memory.guaranteed_bytes() {
                self.lease.resize(bytes);
                break true;
            } else {
                break false;
            }
        };
        jobs.paused -= usize::from(!is_new);
        jobs.bytes = jobs.bytes - self.counted_bytes + self.lease.bytes();
        self.counted_bytes = self.lease.bytes();
        jobs.running += usize::from(self.counted_bytes > 0);
        fits
    }
}

impl Drop for JobLease<'_> {
    fn drop(&mut self) {
        self.lease.resize(0);
        if self.counted_bytes > 0 {
            let mut jobs = self.memory.jobs.lock();
            jobs.bytes -= self.counted_bytes;
            jobs.running -= 1;
            self.memory.job_ended.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_gets_half_of_the_share_while_other_work_has_all_of_it() {
        let budget = Budget::new(1);
        let (memory, share) = (WorkMemory::new(&budget), budget.share_bytes());
        let _cursor = budget.try_lease(share).unwrap();
        memory.run_job(&mut |reserve| {
            assert!(reserve(share as usize / 4) && reserve(share as usize / 2) && !reserve(share as usize));
            assert_eq!(budget.leased_bytes(), share / 2 * 3);
        });
        assert_eq!((budget.leased_bytes(), memory.jobs.lock().running), (share, 0));
    }

    #[test]
    fn growing_jobs_end_and_stay_within_the_share() {
        let budget = Budget::new(1);
        let (memory, share) = (WorkMemory::new(&budget), budget.share_bytes());
        let job = |reserve: Reserve<'_>| {
            for eighths in 1..=4 {
                assert!(reserve(share as usize / 8 * eighths) && budget.leased_bytes() <= share);
                // This gives the other jobs time to ask for memory.
                std::thread::sleep(Duration::from_micros(100));
            }
        };
        std::thread::scope(|scope| {
            (0..8).for_each(|_| _ = scope.spawn(|| (0..50).for_each(|_| memory.run_job(&mut |reserve| job(reserve)))));
        });
        assert_eq!(budget.leased_bytes(), 0);
    }
}
