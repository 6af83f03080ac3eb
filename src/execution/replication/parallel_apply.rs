//! Applies the stream of a replica that lags, with one thread for each worker. `replication/parallel_run.rs` finds the
//! runs and their parts. The *link's worker* is the worker that has the connection to the primary.
//!
//! ```text
//! the link's worker: plan -> lock -> stage the run -> run parts -> wait -> log the run -> relay the run -> unlock
//! other threads:                  +-> run parts, collect their records -+
//! ```
//! The worker holds the global lock exclusively for the whole run. So clients, snapshots, full syncs and a promotion
//! see all of a run or nothing, and the data set always shows a prefix of the stream. The other workers wait meanwhile.
//! So each additional thread can use the core and the counters of one waiting worker.
//!
//! The log gets the records of a run as one transaction. So for a restart after a kill, a run is like a single request.
//!
//! A command that fails does not end its run. So a replica that stops because of this command has the rest of the run,
//! and needs a full sync.

mod part_runner;
mod threads;

use std::sync::Arc;

use self::threads::{ApplyThreads, SharedRun};
use super::{copy_check, relay};
use crate::base::clock;
use crate::base::number::parse_i64;
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::engine::persistence_state::restriction;
use crate::engine::propagation::effect::effect_bytes_for_request;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::{Engine, Session, Worker};
use crate::execution::spec::{
    BEGINS_QUEUE, BLOCKING, FOLLOWS_LINKS, MIGRATES, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, TOUCHES_ARBITRARY_KEYS,
    WRITE,
};
use crate::execution::{CommandLookup, Executor, effects, keys};
use crate::log::space::Purpose;
use crate::log::transaction::TransactionBuffer;
use crate::replication::parallel_run::{KeySlots, ParallelRun, Plan, Planner, RequestKind, RunConditions, StreamState};
use crate::resp::ReplyError;
use crate::store::DbIndex;
use crate::store::Placement;

/// Result of [`ParallelApplier::apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyProgress {
    /// This number of bytes of the input has been applied. If a request has failed, `session.close_mode` can be set.
    Applied(usize),
    /// Nothing has run. The caller must pass this number of bytes to [`Executor::run`] before it tries again. The
    /// number can exceed the length of the input, and the last request in these bytes can be incomplete.
    Serial(usize),
}

/// Applies runs for one link to a primary. Its threads start with the first run, and end when it is dropped.
pub struct ParallelApplier {
    planner: Planner,
    thread_count: usize,
    threads: Option<ApplyThreads>,
}

impl ParallelApplier {
    /// Creates an applier. `thread_count` includes the calling thread. With 1, the caller runs all parts in a fixed
    /// order.
    pub fn new(thread_count: usize) -> ParallelApplier {
        assert!(thread_count > 0, "the caller is one of the threads");
        ParallelApplier { planner: Planner::default(), thread_count, threads: None }
    }

    /// Applies the run at the start of `input`, if there is one. `session` belongs to the primary, and `input` begins
    /// with its next request. The caller holds no lock, and always passes the same executor.
    pub fn apply(&mut self, executor: &mut Executor, session: &mut Session, input: &[u8]) -> ApplyProgress {
        assert!(session.is_from_primary(), "only the stream of a primary has runs");
        let engine = executor.worker.engine.clone();
        executor.worker.refresh();
        if !run_conditions(&executor.worker, session).allow_run() {
            return ApplyProgress::Serial(input.len());
        }
        let state = match session.transaction {
            Some(_) => StreamState::InTransaction,
            None => StreamState::BetweenUnits { database: session.db },
        };
        let lookup = executor.lookup();
        let classify = |args: &[&[u8]], slots: &mut KeySlots| classify(lookup, &engine, args, slots);
        let run = match self.planner.plan(input, state, self.thread_count, classify) {
            Plan::Parallel(run) => run,
            Plan::Serial(bytes) => return ApplyProgress::Serial(bytes),
        };
        let (run_bytes, bytes) = (run.bytes, input[..run.bytes].to_vec());
        let threads = self.threads.get_or_insert_with(|| ApplyThreads::start(executor, session, self.thread_count));
        let mut timeout = LockTimeout::for_global_lock(engine.scripting.busy.busy_flag());
        let Some(exclusive_guard) = engine.global_lock.try_lock_exclusive(|| timeout.keep_waiting()) else {
            return ApplyProgress::Serial(input.len());
        };
        let worker = &mut executor.worker;
        worker.refresh();
        worker.refresh_effect_sink();
        if !run_conditions(worker, session).allow_run() || !reserve_log_space(worker, &run) {
            return ApplyProgress::Serial(input.len());
        }
        let run = Arc::new(SharedRun::new(run, bytes, worker.effect_sink().is_some()));
        threads.begin(&run);
        relay::before_run(worker, &run.bytes, run.plan.database);
        let failures = threads.finish(&run);
        session.select(run.plan.database);
        if !failures.is_empty() {
            // Give up the stored position first. After a kill, it would not fit the log that has this run.
            session.failures = failures;
            copy_check::handle_failures_on_replica(worker, session);
        }
        threads.drain_records(|records| log_run(worker, session, records));
        worker.end_log_reservation();
        relay::after_run(worker, session, &run.bytes);
        engine.statistics.totals.parallel_writes.add(run.plan.writes as u64);
        session.handle.commands_total.add(run.plan.parts.iter().map(|part| part.len() as u64).sum());
        drop(exclusive_guard);
        ApplyProgress::Applied(run_bytes)
    }
}

/// Returns the conditions for a run. No command can change them while the caller holds the global lock exclusively.
fn run_conditions(worker: &Worker, session: &Session) -> RunConditions {
    const RESTRICTIONS: u32 =
        restriction::LOADING | restriction::ASYNC_LOADING | restriction::BUSY_SCRIPT | restriction::SLOTS_RESERVED;
    let engine = &worker.engine;
    let has_names = |kind| engine.pubsub.name_count(kind) > 0;
    RunConditions {
        has_monitors: engine.clients.has_monitors(),
        has_keyspace_events: worker.enabled_events() != 0,
        has_subscribers: has_names(SubscriptionKind::Channel) || has_names(SubscriptionKind::Pattern),
        has_multi_slot_waits: !engine.multi_slot_waits.is_empty(),
        may_delay: engine.persistence.restrictions() & RESTRICTIONS != 0
            || engine.keyspace.has_tiers()
            || engine.pause.current().is_some()
            || engine.slots.has_migration()
            || relay::is_outdated(session),
        may_reject: engine.slots.has_refused()
            || session.lacks_database
            || worker.effect_sink().is_some_and(|sink| !sink.is_running()),
        free_disk_bytes: worker.effect_sink().and_then(|sink| Some(sink.space()?.free_bytes())),
    }
}

/// Returns the kind of a request. For a write, appends the slots of its keys.
#[inline]
fn classify(lookup: &CommandLookup, engine: &Engine, args: &[&[u8]], slots: &mut KeySlots) -> RequestKind {
    let Some(command) = lookup.resolve(args).ok().filter(|command| command.spec.accepts(args.len())) else {
        return RequestKind::Other;
    };
    if !command.has(WRITE) {
        return match command {
            _ if command.has(BEGINS_QUEUE) => RequestKind::Multi,
            _ if command.has(RUNS_QUEUE) => RequestKind::Exec,
            _ if command.selects_database() => parse_i64(args[1])
                .and_then(|number| DbIndex::try_from(number).ok())
                .filter(|number| *number < engine.keyspace.database_count())
                .map_or(RequestKind::Other, RequestKind::Select),
            _ => RequestKind::Other,
        };
    }
    if command.has(BLOCKING | MIGRATES | RUNS_SCRIPT | SCANS_SLOTS | TOUCHES_ARBITRARY_KEYS)
        || command.needs_all_slots(args)
        || engine.keyspace.rules.may_apply()
        || command.has(FOLLOWS_LINKS) && !engine.cluster.keeps_slots_apart()
    {
        return RequestKind::Other;
    }
    let slots_before = slots.len();
    keys::add_slots(Placement::ByName, command, args, slots);
    match slots.len() - slots_before {
        1 => RequestKind::Write,
        2.. if effects::applies_to_each_key(command) => RequestKind::Write,
        // A command such as RENAME or SUNIONSTORE copies data. Its request does not show how much log space it needs.
        _ => RequestKind::Other,
    }
}

/// Reserves log space for the run. Returns false if the log has no space.
fn reserve_log_space(worker: &Worker, run: &ParallelRun) -> bool {
    let bytes = effect_bytes_for_request(run.bytes, run.arguments);
    worker.effect_sink().is_none_or(|sink| sink.reserve(worker.index, bytes, Purpose::Write).is_ok())
}

/// Appends the records of a run to the log. If the log refuses them, adds a failure to the session.
fn log_run(worker: &Worker, session: &mut Session, records: &mut TransactionBuffer) {
    let Some(sink) = worker.effect_sink().filter(|_| !records.is_empty()) else { return };
    let propagator = Propagator::for_engine(&worker.engine, Some(sink), worker.index, true).expect("there is a log");
    // With one time for all records, a point-in-time restore includes the whole run or none of it.
    records.set_time(clock::unix_ms().max(worker.now_ms));
    worker.mark_propagated();
    if propagator.begin_write().log_transaction(sink, records).is_err() {
        let error = ReplyError::log_write_error(sink.stop_reason());
        session.failures.push(part_runner::failure_of_server(&error.text()));
    }
}

#[cfg(test)]
mod tests;
