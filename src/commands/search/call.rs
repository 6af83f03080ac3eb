//! The handlers of queries. A query begins on the worker. If it is not done soon, it begins again in a pool.

use std::cell::Cell;
use std::sync::atomic::Ordering;

use cairn_search::Warnings;

use super::cluster::{coordinate, needed_nodes};
use super::matches::{self, Stop};
use super::readiness::{serving_index, with_definition_of};
use super::scan::{Scan, WORKER_BYTES_MAX};
use super::selection::{Selection, Settings};
use super::task::{Kind, Task};
use super::{NO_INDEX, require_indexed_keys};
use crate::acl::selector::READ;
use crate::base::number::parse_u64;
use crate::base::{clock, glob, memory};
use crate::commands::REPLY_BYTES_MAX;
use crate::config::choices::OnFullMemory;
use crate::engine::Engine;
use crate::engine::pool::{Pool, Queue};
use crate::engine::search::SlotAccess;
use crate::engine::search::cursors::Owner;
use crate::engine::search::query_memory::{QUERY_TOO_LARGE, QueryMemory, Role};
use crate::execution::Refusal;
use crate::execution::acl_check::AllowedKeys;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// Limit for the time of a query on its worker.
pub(super) const WORKER_NANOS_MAX: u64 = 500_000;
/// After its timeout, a query with partial results has this time to finish them.
pub(super) const FINISH_MS: u64 = 1000;

/// FT.SEARCH index query [option ...]
pub fn search(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Search)
}

/// FT.AGGREGATE index query [option | step ...]
pub fn aggregate(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Aggregate)
}

/// FT.HYBRID index SEARCH query [option ...] VSIM @field $vector [option | step ...]
pub fn hybrid(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Hybrid)
}

/// FT.TAGVALS index field
pub fn tag_values(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::TagValues)
}

/// FT.SPELLCHECK index query [DISTANCE distance] [TERMS INCLUDE | EXCLUDE dictionary ...] [DIALECT dialect]
pub fn spell_check(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::SpellCheck)
}

fn query(cx: &mut Cx<'_>, args: &[&[u8]], kind: Kind) -> CommandResult {
    require_indexed_keys(cx)?;
    check_memory(cx, kind)?;
    let call = Call::new(cx, args);
    run_for_index(cx, Some(args[1]), args, move |runner, args, reply| answer(&call, kind, runner, args, reply))
}

/// Applies `search-on-oom`.
pub(super) fn check_memory(cx: &Cx<'_>, kind: Kind) -> CommandResult {
    let may_fail = matches!(kind, Kind::Search | Kind::Aggregate | Kind::Hybrid);
    match may_fail && cx.config().search_on_oom == OnFullMemory::Fail && cx.worker.is_out_of_memory() {
        true => Err(Refusal::OutOfMemory.into()),
        false => Ok(()),
    }
}

/// Writes the reply to a query. `args` is the whole command.
pub(super) fn answer(
    call: &Call,
    kind: Kind,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), Stop> {
    if runner.engine.cluster.is_enabled() {
        return coordinate(call, kind, runner, args, reply);
    }
    let deadline = Deadline::default();
    while !(runner.is_cancelled)() {
        let catalog = runner.engine.catalog.current();
        let index = catalog.indexes.find(args[1]).ok_or(NO_INDEX)?;
        // The catalog changes before the live index does. So use the definition of the live index.
        let live = runner.engine.indexes.find(&index.name).ok_or(NO_INDEX)?;
        let changing = with_definition_of(&live, index);
        let live = serving_index(live, changing.as_ref().unwrap_or(index), (kind, args), call.settings);
        let served = with_definition_of(&live, index);
        let index = served.as_ref().unwrap_or(index);
        let task = Task::parse(kind, args, call.settings, index)?;
        runner.leave_worker_if(task.reads_dictionaries())?;
        match Scan::run(call, runner, &live, task.selection(), &deadline, None, |scan, access| {
            task.answer(scan, access)
        }) {
            Err(Stop::Outdated) => {}
            // The time has ended before the search could begin.
            Err(Stop::Interrupted) if runner.has_accepted_timeout(task.selection(), &deadline) && deadline.cut() => {
                let nothing = task.join(&[], &|_| true, &|| false)?;
                return task.write(nothing.after(&deadline), call, runner, &catalog.indexes, &live.name, reply);
            }
            outcome => {
                return task.write(outcome?.0.after(&deadline), call, runner, &catalog.indexes, &live.name, reply);
            }
        }
    }
    Err(Stop::Interrupted)
}

/// The settings and permissions that a query gets from its client.
pub(super) struct Call {
    pub settings: Settings,
    pub user_id: Option<u64>,
    /// The patterns of the keys that the user may read. `None` allows all keys.
    pub key_patterns: Option<Vec<Vec<u8>>>,
    pub protocol: Protocol,
    /// True after READONLY.
    pub reads_replicas: bool,
    /// False after CLIENT NO-TOUCH.
    pub touches_keys: bool,
    pub reply_bytes_max: usize,
    pub arrival: Arrival,
}

/// What is known about the time of a query before it is parsed.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    steady_ms: u64,
    /// The number after the last argument TIMEOUT. It is a guess, because a parameter or a field can have this name.
    named_timeout_ms: Option<u64>,
}

impl Arrival {
    pub fn now(args: &[&[u8]]) -> Arrival {
        let value = |pair: &[&[u8]]| pair[0].eq_ignore_ascii_case(b"TIMEOUT").then(|| parse_u64(pair[1]))?;
        let options = args.get(3..).unwrap_or_default();
        Arrival { steady_ms: clock::steady_ms(), named_timeout_ms: options.windows(2).rev().find_map(value) }
    }

    /// Returns the probable deadline. `default_ms` is the value of `search-timeout`.
    pub fn expected_deadline_ms(self, default_ms: u64) -> Option<u64> {
        Some(self.named_timeout_ms.unwrap_or(default_ms))
            .filter(|ms| *ms > 0)
            .map(|ms| self.steady_ms.saturating_add(ms))
    }
}

/// The time limit of a query.
#[derive(Clone, Copy)]
pub(super) enum TimeLimit {
    None,
    /// The option TIMEOUT. All time since the arrival counts.
    Own(u64),
    /// `search-timeout`. The time counts only from the end of the last wait for a build. This includes the waits of
    /// other queries, because they can fill the pool.
    Default(u64),
}

/// Must be called while a query waits for the build of an index, and at the end of this wait.
pub(super) fn note_build_wait(engine: &Engine) {
    engine.indexes.shards.build_wait_ms.fetch_max(clock::steady_ms(), Ordering::Relaxed);
}

impl Call {
    pub fn new(cx: &Cx<'_>, args: &[&[u8]]) -> Call {
        Call {
            settings: Settings::of(cx.config()),
            user_id: cx.session.user().map(|user| user.id),
            key_patterns: AllowedKeys::of_call(cx.session, cx.command, args, READ).map(|keys| keys.patterns(READ)),
            protocol: cx.reply.protocol,
            reads_replicas: cx.session.reads_replicas,
            touches_keys: !cx.session.no_touch,
            reply_bytes_max: cx.reply_bytes_max().min(REPLY_BYTES_MAX),
            arrival: Arrival::now(args),
        }
    }

    pub fn default_time_limit(&self) -> TimeLimit {
        if self.settings.timeout_ms > 0 { TimeLimit::Default(self.settings.timeout_ms) } else { TimeLimit::None }
    }

    pub fn time_limit(&self, selection: &Selection<'_>) -> TimeLimit {
        match selection.timeout_ms {
            None => TimeLimit::None,
            Some(ms) if ms != self.settings.timeout_ms || self.arrival.named_timeout_ms == Some(ms) => {
                TimeLimit::Own(ms)
            }
            Some(ms) => TimeLimit::Default(ms),
        }
    }

    pub fn deadline_ms(&self, engine: &Engine, limit: TimeLimit) -> Option<u64> {
        let build_wait_ms = || engine.indexes.shards.build_wait_ms.load(Ordering::Relaxed);
        match limit {
            TimeLimit::None => None,
            TimeLimit::Own(ms) => Some(self.arrival.steady_ms.saturating_add(ms)),
            TimeLimit::Default(ms) => Some(self.arrival.steady_ms.max(build_wait_ms()).saturating_add(ms)),
        }
    }

    pub fn owner(&self) -> Owner {
        Owner { user_id: self.user_id, key_patterns: self.key_patterns.clone() }
    }

    pub fn may_read(&self, key: &[u8]) -> bool {
        self.key_patterns.as_ref().is_none_or(|all| all.iter().any(|pattern| glob::matches(pattern, key, false)))
    }
}

/// The thread on which a query runs.
pub(super) struct Runner<'a, 'k> {
    pub engine: &'a Engine,
    pub access: SlotAccess<'a, 'k>,
    /// Returns true if the query must leave this thread.
    pub is_cancelled: &'a dyn Fn() -> bool,
    pub memory: &'a QueryMemory<'a>,
}

impl Runner<'_, '_> {
    /// Fails unless the query may keep its memory, and allocate this many further bytes.
    pub fn require_memory(&self, further_bytes: usize) -> Result<(), Stop> {
        if self.memory.fits(further_bytes) { Ok(()) } else { Err(Stop::Interrupted) }
    }

    pub fn must_stop(&self) -> bool {
        (self.is_cancelled)() || !self.memory.fits(0)
    }

    /// Returns true if the time of a query in a pool is over, and its user accepts partial results.
    pub fn has_accepted_timeout(&self, selection: &Selection<'_>, deadline: &Deadline) -> bool {
        selection.allows_part
            && deadline.is_over()
            && matches!(self.access, SlotAccess::Waiting(_))
            && !self.must_stop()
    }

    /// Call this before long work that cannot stop in the middle. Fails on a worker that can hand it to a pool.
    pub fn leave_worker_if(&self, is_long: bool) -> Result<(), Stop> {
        if is_long && matches!(self.access, SlotAccess::Until(..)) { Err(Stop::Interrupted) } else { Ok(()) }
    }

    /// Fails unless this thread may wait for other nodes.
    pub fn require_pool(&self) -> Result<(), Stop> {
        match self.access {
            SlotAccess::Waiting(_) => Ok(()),
            SlotAccess::Until(..) => Err(Stop::Interrupted),
            SlotAccess::Command(_) => Err(NEEDS_OTHER_SHARDS.into()),
        }
    }
}

pub(super) const NEEDS_OTHER_SHARDS: ReplyError =
    ReplyError::new("ERR this command needs other shards, so it cannot run in a transaction or a script");

/// The deadline of a query, and the warnings for its reply.
#[derive(Default)]
pub(super) struct Deadline {
    end_ms: Cell<Option<u64>>,
    is_cut: Cell<bool>,
    has_truncated_pattern: Cell<bool>,
    has_lost_value: Cell<bool>,
}

impl Deadline {
    /// Lets the time count from now. Does nothing if the time already runs.
    pub fn start(&self, timeout_ms: Option<u64>) {
        self.end_at(timeout_ms.map(|timeout_ms| clock::steady_ms().saturating_add(timeout_ms)));
    }

    /// Does nothing if the time already runs.
    pub fn end_at(&self, end_ms: Option<u64>) {
        self.end_ms.update(|old| old.or(end_ms));
    }

    pub fn end_ms(&self) -> Option<u64> {
        self.end_ms.get()
    }

    pub fn reset(&self) {
        self.end_ms.set(None);
    }

    pub fn is_over(&self) -> bool {
        self.end_ms.get().is_some_and(|end_ms| clock::steady_ms() > end_ms)
    }

    /// Notes that the results are partial, and gives the query time to finish them. Returns false at each later call.
    pub fn cut(&self) -> bool {
        let is_first = !self.is_cut.replace(true);
        if is_first {
            self.end_ms.update(|end_ms| end_ms.map(|end_ms| end_ms.max(clock::steady_ms() + FINISH_MS)));
        }
        is_first
    }

    /// Notes that the view of the query has lacked an old value.
    pub fn note_lost_value(&self) {
        self.has_lost_value.set(true);
    }

    pub fn has_lost_value(&self) -> bool {
        self.has_lost_value.get()
    }

    pub fn is_cut(&self) -> bool {
        self.is_cut.get()
    }

    /// Notes that a pattern has more words than `search-max-prefix-expansions`.
    pub fn note_truncated_pattern(&self) {
        self.has_truncated_pattern.set(true);
    }

    pub fn warnings(&self) -> Warnings {
        Warnings { is_timed_out: self.is_cut(), has_truncated_pattern: self.has_truncated_pattern.get() }
    }
}

/// Runs `work` on the worker. If it is interrupted there, runs it again in a pool where it may wait for other shards.
pub(super) fn run_on_worker_or_pool(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    work: impl Fn(&mut Runner<'_, '_>, &[&[u8]], &mut ReplyWriter<'_>) -> Result<(), Stop> + Send + 'static,
) -> CommandResult {
    run_for_index(cx, None, args, work)
}

/// Like [`run_on_worker_or_pool`]. With the name of an index, `work` may wait only for the shards of this index.
pub(super) fn run_for_index(
    cx: &mut Cx<'_>,
    index: Option<&[u8]>,
    args: &[&[u8]],
    work: impl Fn(&mut Runner<'_, '_>, &[&[u8]], &mut ReplyWriter<'_>) -> Result<(), Stop> + Send + 'static,
) -> CommandResult {
    let role = if cx.engine().cluster.is_enabled() { Role::Coordinator } else { Role::Local };
    run(cx, (role, index), args, work)
}

/// Like [`run_on_worker_or_pool`], with the pool of this role.
pub(super) fn run_in_role(
    cx: &mut Cx<'_>,
    role: Role,
    args: &[&[u8]],
    work: impl Fn(&mut Runner<'_, '_>, &[&[u8]], &mut ReplyWriter<'_>) -> Result<(), Stop> + Send + 'static,
) -> CommandResult {
    run(cx, (role, None), args, work)
}

fn run(
    cx: &mut Cx<'_>,
    (role, index): (Role, Option<&[u8]>),
    args: &[&[u8]],
    work: impl Fn(&mut Runner<'_, '_>, &[&[u8]], &mut ReplyWriter<'_>) -> Result<(), Stop> + Send + 'static,
) -> CommandResult {
    let (engine, start) = (cx.engine(), cx.reply.len());
    if !cx.can_use_pool() || cx.keyspace.slots.has_any_locked() {
        matches::index_own_writes(cx);
        let (access, memory) = (SlotAccess::Command(&mut cx.keyspace.slots), &QueryMemory::without_waiting(engine));
        let runner = &mut Runner { engine, access, is_cancelled: &|| false, memory };
        return match memory::run_job(|| work(runner, args, &mut cx.reply)) {
            // After a busy slot, the command runs again with all slots.
            _ if cx.keyspace.slots.rerun.is_some() => Ok(()),
            Err(Stop::Interrupted) if memory.is_short() => Err(QUERY_TOO_LARGE),
            outcome => outcome.map_err(Stop::into_error),
        };
    }
    // Parsing cannot stop in the middle.
    if args.iter().map(|argument| argument.len()).sum::<usize>() <= WORKER_BYTES_MAX {
        let started = clock::raw_ticks();
        let is_late = &|| clock::raw_ticks().nanos_since(started) > WORKER_NANOS_MAX;
        let (access, memory) = (SlotAccess::Until(&engine.keyspace, is_late), &QueryMemory::new(engine, role));
        let runner = &mut Runner { engine, access, is_cancelled: is_late, memory };
        match memory::run_job(|| work(runner, args, &mut cx.reply)) {
            Err(Stop::Interrupted) => cx.reply.truncate(start),
            outcome => return outcome.map_err(Stop::into_error),
        }
    }
    let of_shards = (role == Role::Coordinator)
        .then(|| engine.indexes.shards.queries.get(needed_nodes(engine, index, cx.session.reads_replicas)));
    let pool: &Pool = of_shards.as_deref().unwrap_or(&engine.indexes.queries);
    // A query leaves the queue at its deadline. It then finds out itself whether its time is over.
    let latest_start_ms = Arrival::now(args).expected_deadline_ms(cx.config().search_timeout);
    let engine = cx.worker.engine.clone();
    cx.reply_from_query(Queue { pool, latest_start_ms }, args, move |reply, args, is_cancelled| {
        let (access, memory) = (SlotAccess::Waiting(&engine.keyspace), &QueryMemory::new(&engine, role));
        memory.set_deadline(latest_start_ms);
        let (runner, start) = (&mut Runner { engine: &engine, access, is_cancelled, memory }, reply.len());
        loop {
            match work(runner, args, reply) {
                Err(Stop::Interrupted) if memory.is_short() => reply.truncate_and_free(start),
                outcome => return outcome.map_err(Stop::into_error),
            }
            memory.wait(is_cancelled)?;
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests;
