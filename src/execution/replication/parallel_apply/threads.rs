//! The threads that run the parts of a run: the link's worker, and one additional thread for each other worker.
//!
//! Each thread takes the next free part until none is left. The link's worker waits only for parts that another thread
//! has taken. So a thread that gets no core in time does not delay the run.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};

use super::part_runner::PartRunner;
use crate::base::process;
use crate::config::text::parse_cpu_list;
use crate::engine::{Session, Worker};
use crate::execution::Executor;
use crate::log::transaction::TransactionBuffer;
use crate::replication::command_failure::CommandFailure;
use crate::replication::parallel_run::{ParallelRun, PlannedRequest};

/// A run that is being applied.
pub struct SharedRun {
    pub plan: ParallelRun,
    pub bytes: Vec<u8>,
    /// True if the server has a log.
    pub is_logged: bool,
    next_part: AtomicUsize,
}

impl SharedRun {
    pub fn new(plan: ParallelRun, bytes: Vec<u8>, is_logged: bool) -> SharedRun {
        SharedRun { plan, bytes, is_logged, next_part: AtomicUsize::new(0) }
    }

    /// Returns a part that no other thread gets.
    fn take_part(&self) -> Option<&[PlannedRequest]> {
        self.plan.parts.get(self.next_part.fetch_add(1, Ordering::Relaxed)).map(Vec::as_slice)
    }
}

type FinishedPart = (Vec<CommandFailure>, TransactionBuffer);

pub struct ApplyThreads {
    /// The runner of the link's worker. It also collects the records of the other threads.
    runner: PartRunner,
    inboxes: Vec<SyncSender<Arc<SharedRun>>>,
    finished_parts: Receiver<FinishedPart>,
}

impl ApplyThreads {
    /// Starts the other threads. If a thread cannot be started, the remaining threads do its work.
    pub fn start(executor: &Executor, link: &Session, thread_count: usize) -> ApplyThreads {
        let (engine, own_index) = (&executor.worker.engine, executor.worker.index);
        let cpus = parse_cpu_list(&executor.worker.config().server_cpulist).unwrap_or_default();
        let (results, finished_parts) = mpsc::channel();
        let mut inboxes = Vec::new();
        for index in (0..engine.statistics.workers.len()).filter(|index| *index != own_index).take(thread_count - 1) {
            let (inbox, runs) = mpsc::sync_channel(1);
            let (engine, lookup, handle) = (engine.clone(), executor.shared_lookup(), link.handle.clone());
            let (results, cpu) = (results.clone(), (!cpus.is_empty()).then(|| cpus[index % cpus.len()]));
            let work = move || {
                // Without this, the thread would inherit the CPU of the link's worker.
                if let Some(Err(error)) = cpu.map(process::pin_to_cpu) {
                    tracing::warn!("The thread apply-{index} cannot be pinned to its CPU: {error}");
                }
                run_parts(PartRunner::new(Worker::new(engine, index), lookup, &handle), &runs, &results);
            };
            match std::thread::Builder::new().name(format!("apply-{index}")).spawn(work) {
                Ok(_) => inboxes.push(inbox),
                Err(error) => tracing::warn!("The thread apply-{index} cannot be started: {error}"),
            }
        }
        let runner = PartRunner::new(Worker::new(engine.clone(), own_index), executor.shared_lookup(), &link.handle);
        ApplyThreads { runner, inboxes, finished_parts }
    }

    /// Wakes the other threads. The caller must hold the global lock exclusively until [`ApplyThreads::finish`]
    /// returns.
    pub fn begin(&self, run: &Arc<SharedRun>) {
        for inbox in self.inboxes.iter().take(run.plan.parts.len() - 1) {
            // If the inbox is full, its thread has not woken for an earlier run yet. That thread skips this run.
            let _ = inbox.try_send(run.clone());
        }
    }

    /// Runs the parts that are still free, and waits for the others. Returns the failures of all parts.
    pub fn finish(&mut self, run: &SharedRun) -> Vec<CommandFailure> {
        let (mut total, mut unfinished) = (Vec::new(), run.plan.parts.len());
        while let Some(part) = run.take_part() {
            total.extend(self.runner.run(run, part));
            unfinished -= 1;
        }
        for _ in 0..unfinished {
            let (result, records) = self.finished_parts.recv().expect("a thread reports each part that it takes");
            self.runner.with_records(|all| all.extend(&records));
            total.extend(result);
        }
        total
    }

    /// Calls `work` with the records of the finished run, and then removes them.
    pub fn drain_records(&self, work: impl FnOnce(&mut TransactionBuffer)) {
        self.runner.with_records(|records| {
            work(records);
            records.clear();
        });
    }
}

fn run_parts(mut runner: PartRunner, runs: &Receiver<Arc<SharedRun>>, results: &Sender<FinishedPart>) {
    for run in runs {
        while let Some(part) = run.take_part() {
            let result = runner.run(&run, part);
            if results.send((result, runner.with_records(std::mem::take))).is_err() {
                return;
            }
        }
    }
}
