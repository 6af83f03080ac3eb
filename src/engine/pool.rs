//! The *pool*: threads for work that would hold up the other clients of a worker, such as reading a large document.
//!
//! Jobs begin in the order of their arrival. There are at most as many threads as workers. A thread starts when a job
//! needs it, and ends after some seconds without work. So a server without such jobs has no threads for them.
//!
//! A job can have a latest start. If it is still in the queue then, it is *late*, and gets a thread outside of its pool.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Builder, Runtime};

use crate::base::budget::ReplyClaim;
use crate::base::{clock, process};
use crate::resp::ReplyError;

/// Limit for the late jobs of a pool that run at the same time. Most of them only report a timeout.
const LATE_THREADS_MAX: usize = 1024;
/// With more pools, [`Pools`] removes the idle ones.
const KEPT_POOLS_MAX: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

pub struct Pool {
    threads_max: usize,
    /// The pool uses only the `spawn_blocking` threads of this runtime.
    runtime: OnceLock<Runtime>,
    /// Number of jobs that run or wait.
    job_count: Arc<AtomicUsize>,
    late_jobs: OnceLock<Arc<LateJobs>>,
}

/// Counts a job until it has ended or has panicked.
struct CountedJob(Arc<AtomicUsize>);

impl Drop for CountedJob {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pool {
    pub fn new(threads_max: usize) -> Pool {
        let (runtime, job_count, late_jobs) = Default::default();
        Pool { threads_max: threads_max.max(1), runtime, job_count, late_jobs }
    }

    /// Runs `job` on a thread of the pool. A panic ends only this job.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.run_by(None, job);
    }

    /// Like [`Pool::run`]. At the steady time `latest_start_ms`, the job begins even if all threads are busy.
    pub fn run_by(&self, latest_start_ms: Option<u64>, job: impl FnOnce() + Send + 'static) {
        let must_wait = self.job_count.fetch_add(1, Ordering::Relaxed) >= self.threads_max;
        let counted = CountedJob(self.job_count.clone());
        let Some(start_ms) = latest_start_ms.filter(|_| must_wait) else { return self.spawn(counted, job) };
        let new = || LateJobs { pool: Pool::new(LATE_THREADS_MAX), waiting: Mutex::default(), changed: Condvar::new() };
        let late_jobs = self.late_jobs.get_or_init(|| Arc::new(new())).clone();
        let key = late_jobs.add(start_ms, Box::new(job));
        self.spawn(counted, move || late_jobs.take(key).into_iter().for_each(|job| job()));
    }

    fn spawn(&self, counted: CountedJob, job: impl FnOnce() + Send + 'static) {
        let start = || {
            let mut builder = Builder::new_current_thread();
            builder.max_blocking_threads(self.threads_max).thread_name("pool").on_thread_start(process::unpin);
            builder.build().expect("a runtime without I/O needs nothing from the system")
        };
        self.runtime.get_or_init(start).spawn_blocking(move || {
            job();
            drop(counted);
        });
    }
}

/// The waiting jobs of a pool that have a latest start. The thread that takes a job first runs it.
struct LateJobs {
    pool: Pool,
    waiting: Mutex<WaitingJobs>,
    changed: Condvar,
}

#[derive(Default)]
struct WaitingJobs {
    /// The jobs by their latest start, and then by a serial number.
    jobs: BTreeMap<(u64, u64), Job>,
    added_count: u64,
    /// True while [`LateJobs::watch`] runs.
    is_watched: bool,
}

impl LateJobs {
    /// Longest sleep of [`LateJobs::watch`]. So it ends soon after the last job.
    const SLEEP_MS_MAX: u64 = 1000;

    fn add(self: &Arc<LateJobs>, start_ms: u64, job: Job) -> (u64, u64) {
        let mut waiting = self.waiting.lock();
        waiting.added_count += 1;
        let key = (start_ms, waiting.added_count);
        waiting.jobs.insert(key, job);
        if !std::mem::replace(&mut waiting.is_watched, true) {
            let late_jobs = self.clone();
            self.pool.run(move || late_jobs.watch());
        } else if waiting.jobs.keys().next() == Some(&key) {
            self.changed.notify_one();
        }
        key
    }

    fn take(&self, key: (u64, u64)) -> Option<Job> {
        self.waiting.lock().jobs.remove(&key)
    }

    /// Starts each job when it is late. Returns if no job waits.
    fn watch(&self) {
        let mut waiting = self.waiting.lock();
        while let Some(first) = waiting.jobs.first_entry() {
            match first.key().0.saturating_sub(clock::steady_ms()).min(LateJobs::SLEEP_MS_MAX) {
                0 => self.pool.run(first.remove()),
                left_ms => _ = self.changed.wait_for(&mut waiting, Duration::from_millis(left_ms)),
            }
        }
        waiting.is_watched = false;
    }
}

/// A separate pool for each value of `K`. So a job never waits for the jobs of another value.
pub struct Pools<K> {
    threads_max: usize,
    all: Mutex<BTreeMap<K, Arc<Pool>>>,
}

impl<K: Ord> Pools<K> {
    /// `threads_max` applies to each pool.
    pub fn new(threads_max: usize) -> Pools<K> {
        Pools { threads_max, all: Mutex::default() }
    }

    pub fn get(&self, key: K) -> Arc<Pool> {
        let mut all = self.all.lock();
        if all.len() >= KEPT_POOLS_MAX && !all.contains_key(&key) {
            all.retain(|_, pool| Arc::strong_count(pool) > 1 || pool.job_count.load(Ordering::Relaxed) > 0);
        }
        all.entry(key).or_insert_with(|| Arc::new(Pool::new(self.threads_max))).clone()
    }
}

/// The arguments of [`Pool::run_by`].
pub struct Queue<'p> {
    pub pool: &'p Pool,
    pub latest_start_ms: Option<u64>,
}

impl<'p> From<&'p Pool> for Queue<'p> {
    fn from(pool: &'p Pool) -> Queue<'p> {
        Queue { pool, latest_start_ms: None }
    }
}

impl Drop for Pool {
    /// Does not wait for the threads, because a job can drop the engine.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A command whose reply the pool writes. Its client is blocked meanwhile.
pub struct PoolCall {
    /// Id of the command in the command table.
    pub command: u16,
    pub arguments: Vec<Vec<u8>>,
    /// True if the client has switched off the reply.
    pub no_reply: bool,
    /// `None` until the job has ended.
    pub outcome: Mutex<Option<PoolOutcome>>,
}

pub struct PoolOutcome {
    pub reply: Result<Vec<u8>, ReplyError>,
    /// Claims the memory of the reply until the connection has it.
    pub _claim: ReplyClaim,
    /// Run time of the job.
    pub nanos: u64,
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn only_a_late_job_passes_a_busy_thread() {
        let (pool, (release, released), (report, reports)) = (Pool::new(1), channel::<()>(), channel());
        pool.run(move || _ = released.recv());
        for (name, start_ms) in [("patient", None), ("early", Some(u64::MAX)), ("late", Some(clock::steady_ms() + 5))] {
            let report = report.clone();
            pool.run_by(start_ms, move || report.send(name).unwrap());
        }
        assert_eq!(reports.recv(), Ok("late"));
        drop((release, report));
        assert_eq!(reports.iter().collect::<Vec<_>>(), ["patient", "early"]);
    }

    #[test]
    fn a_busy_pool_delays_no_other_key_and_is_kept() {
        let (pools, (release, released), (report, reports)) = (Pools::new(1), channel::<()>(), channel());
        pools.get(0).run(move || _ = released.recv());
        pools.get(1).run(move || report.send(()).unwrap());
        assert_eq!(reports.recv(), Ok(()));
        (2..200).for_each(|key| drop(pools.get(key)));
        assert!(pools.all.lock().len() <= KEPT_POOLS_MAX && pools.all.lock().contains_key(&0));
        drop(release);
    }
}
