//! Runs a query on all shards, and joins their parts. `cluster/coverage.rs` decides whom to ask for which slots.

use std::borrow::Cow;
use std::time::Duration;

use cairn_search::{Definition, Definitions, ItemName};

use super::messages::{IndexSubject, Question, ShardAnswer, Subject};
use super::shard;
use crate::base::clock;
use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::cluster::coverage::{Coverage, Layout, Remainder};
use crate::commands::search::NO_INDEX;
use crate::commands::search::call::{Call, Deadline, FINISH_MS, Runner, TimeLimit, note_build_wait};
use crate::commands::search::matches::Stop;
use crate::commands::search::series::SeriesSubject;
use crate::commands::search::task::{Kind, Task};
use crate::engine::Engine;
use crate::engine::search::query_memory::QUERY_TOO_LARGE_TEXT;
use crate::engine::search::shards::{DAMAGED_MESSAGE, ShardError};
use crate::engine::search::{SlotAccess, exchange};
use crate::execution::Refusal;
use crate::execution::redirect;
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::indexer::INDEXED_DB;

/// The first and the longest pause between rounds. The pause doubles after each failure.
const PAUSE_MS: [u64; 2] = [2, 100];
/// Even without a timeout, a query fails if a shard is unavailable for this time.
const UNAVAILABLE_MS_MAX: u64 = 30_000;
/// If partial results are accepted, this node has this time for its part, even after a long wait in the queue.
const LATE_PART_MS: u64 = FINISH_MS / 4;

/// Returns the other nodes for which a query of an index will wait. Without a known index, these are all shards.
pub(in crate::commands::search) fn needed_nodes(
    engine: &Engine,
    index: Option<&[u8]>,
    reads_replicas: bool,
) -> Vec<NodeId> {
    let (layout, catalog) = (engine.layout().expect("cluster mode is on"), engine.catalog.current());
    let index = index.and_then(|name| catalog.indexes.find(name));
    let slots = index.map_or_else(SlotSet::all, |index| slots_of(engine, &index.definition));
    let own = if reads_replicas && index.is_some() { layout.primary } else { layout.myself };
    layout
        .shards
        .iter()
        .filter(|(node, owned)| **node != own && owned.intersects(&slots))
        .map(|(node, _)| *node)
        .collect()
}

/// Returns the local definitions. If this shard has no slots or lacks `name`, merges those of the other shards.
pub(in crate::commands::search) fn known_definitions<'d>(
    runner: &Runner<'_, '_>,
    own: &'d Definitions,
    name: Option<&[u8]>,
) -> Result<Cow<'d, Definitions>, Stop> {
    definitions_until(runner, own, name, None)
}

/// Like [`known_definitions`], but leaves out the shards that have not answered at the steady time `end_ms`.
fn definitions_until<'d>(
    runner: &Runner<'_, '_>,
    own: &'d Definitions,
    name: Option<&[u8]>,
    end_ms: Option<u64>,
) -> Result<Cow<'d, Definitions>, Stop> {
    let Some(layout) = runner.engine.layout() else { return Ok(Cow::Borrowed(own)) };
    let is_enough = layout.shards.contains_key(&layout.primary) && name.is_none_or(|name| own.find(name).is_some());
    if is_enough || layout.is_alone() || matches!(runner.access, SlotAccess::Command(_)) {
        return Ok(Cow::Borrowed(own));
    }
    runner.require_pool()?;
    let others = layout.shards.keys().copied().filter(|node| *node != layout.myself);
    let must_stop = &|| (runner.is_cancelled)() || end_ms.is_some_and(|end_ms| clock::steady_ms() > end_ms);
    Ok(Cow::Owned(exchange::newest(own, &exchange::fetch(runner.engine, others, own, must_stop))))
}

pub(in crate::commands::search) fn coordinate(
    call: &Call,
    kind: Kind,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), Stop> {
    let (catalog, deadline) = (runner.engine.catalog.current(), Deadline::default());
    // The query can be parsed only with its definition.
    let end_ms = call.arrival.expected_deadline_ms(call.settings.timeout_ms);
    let mut known = definitions_until(runner, &catalog.indexes, Some(args[1]), end_ms)?;
    loop {
        let index = known.find(args[1]).ok_or(NO_INDEX)?.clone();
        let task = Task::parse(kind, args, call.settings, &index)?;
        runner.leave_worker_if(task.reads_dictionaries())?;
        let (limit, allows_part) = (call.time_limit(task.selection()), task.selection().allows_part);
        let version = known.version(&ItemName::Index(index.name.clone())).expect("the index is known");
        let (name, fingerprint) = (index.name.clone(), index.definition.fingerprint());
        let (subject, slots) = (
            Subject::Index(IndexSubject { kind, name, version, fingerprint }),
            slots_of(runner.engine, &index.definition),
        );
        let mut rounds =
            Rounds { call, args, subject, slots, known: &mut known, limit, deadline: &deadline, allows_part };
        match rounds.collect_parts(runner) {
            Err(Stop::Outdated) => {}
            parts => {
                let must_stop = &|| runner.must_stop() || deadline.is_over();
                let answer = task.join(&parts?, &|bytes| runner.memory.fits(bytes), must_stop)?;
                return task.write(answer.after(&deadline), call, runner, &known, &index.name, reply);
            }
        }
    }
}

/// Returns the parts of all shards for a query of time series.
pub(in crate::commands::search) fn collect_series_parts(
    call: &Call,
    subject: SeriesSubject,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
) -> Result<Vec<Vec<u8>>, Stop> {
    let (subject, slots) = (Subject::Series(subject), SlotSet::all());
    let (known, deadline) = (&mut Cow::Owned(Definitions::default()), &Deadline::default());
    Rounds { call, args, subject, slots, known, limit: call.default_time_limit(), deadline, allows_part: false }
        .collect_parts(runner)
}

/// Returns the slots that can have keys of an index. A prefix with a whole hash tag or with a rule has only one.
fn slots_of(engine: &Engine, definition: &Definition) -> SlotSet {
    let slot_of = |prefix: &Vec<u8>| engine.keyspace.placement(INDEXED_DB).slot_of_prefix(prefix);
    definition.prefixes.iter().map(slot_of).collect::<Option<_>>().unwrap_or_else(SlotSet::all)
}

/// The questions for one version of a definition, or for time series.
struct Rounds<'a, 'd> {
    call: &'a Call,
    args: &'a [&'a [u8]],
    subject: Subject,
    slots: SlotSet,
    known: &'a mut Cow<'d, Definitions>,
    limit: TimeLimit,
    deadline: &'a Deadline,
    allows_part: bool,
}

impl Rounds<'_, '_> {
    /// Asks until each slot has an answer. Fails with [`Stop::Outdated`] if it has learned a newer definition.
    fn collect_parts(&mut self, runner: &mut Runner<'_, '_>) -> Result<Vec<Vec<u8>>, Stop> {
        let (mut coverage, mut parts) = (Coverage::new(self.slots.clone()), Vec::new());
        let (mut pause_ms, mut failing_since_ms, mut has_gap) = (PAUSE_MS[0], None, false);
        while !coverage.is_complete() {
            redirect::check_readable(runner.engine).map_err(ReplyError::from)?;
            let end_ms = self.call.deadline_ms(runner.engine, self.limit);
            // Each shard needs time to finish its partial results.
            self.deadline.end_at(end_ms.map(|ms| ms.saturating_add(if self.allows_part { FINISH_MS } else { 0 })));
            runner.memory.set_deadline(end_ms);
            if self.deadline.is_over() && !self.allows_part {
                return Err(Stop::Interrupted);
            }
            let (mut failure, mut is_building) = (None, false);
            for (node, question, answer) in self.ask(runner, &coverage)? {
                match answer {
                    Ok(ShardAnswer::Part { remainder, bytes, warnings }) => {
                        has_gap |= warnings.is_timed_out;
                        if warnings.has_truncated_pattern {
                            self.deadline.note_truncated_pattern();
                        }
                        coverage.on_answer(&question.assignment, *remainder);
                        parts.push(bytes);
                        continue;
                    }
                    Ok(ShardAnswer::Building) => is_building = true,
                    Ok(ShardAnswer::NotServed) => {
                        let slots = question.assignment.slots.range_text();
                        failure = Some(format!("The node {} does not serve the slots {slots:.100}", node.as_str()));
                    }
                    Ok(ShardAnswer::OtherVersion) => failure = Some(self.sync_definition_with(runner, node)?),
                    Err(ShardError::Unavailable(_)) if self.allows_part && runner.engine.seems_failed(node) => {
                        coverage.on_answer(&question.assignment, Remainder::default());
                        has_gap = true;
                        continue;
                    }
                    Err(ShardError::Unavailable(reason)) => failure = Some(reason),
                    // The coordinators of that node may wait for the memory that this query holds.
                    Err(ShardError::Failed(ReplyError::Bytes(text))) if text == QUERY_TOO_LARGE_TEXT.as_bytes() => {
                        runner.memory.note_shortage();
                        return Err(Stop::Interrupted);
                    }
                    Err(ShardError::Failed(error)) => return Err(error.into()),
                }
                coverage.on_failure(&question.assignment);
            }
            if is_building {
                note_build_wait(runner.engine);
            }
            let (build_counts, is_search_over) =
                (matches!(self.limit, TimeLimit::Own(_)), end_ms.is_some_and(|end_ms| clock::steady_ms() > end_ms));
            let is_over = if is_building { build_counts && is_search_over } else { self.deadline.is_over() };
            if self.allows_part && !coverage.is_complete() && is_over {
                has_gap = true;
                break;
            } else if let Some(reason) = failure {
                runner.require_pool()?;
                let since_ms = *failing_since_ms.get_or_insert_with(clock::steady_ms);
                let left_ms =
                    self.deadline.end_ms().map_or(u64::MAX, |end_ms| end_ms.saturating_sub(clock::steady_ms()));
                std::thread::sleep(Duration::from_millis(pause_ms.min(left_ms.saturating_add(1))));
                pause_ms = (2 * pause_ms).min(PAUSE_MS[1]);
                if self.deadline.is_over() && !self.allows_part || clock::steady_ms() > since_ms + UNAVAILABLE_MS_MAX {
                    return Err(ReplyError::from(ShardError::Unavailable(reason)).into());
                }
            } else if is_building {
                // The next round computes the deadline again.
                self.deadline.reset();
                failing_since_ms = None;
            }
            if (runner.is_cancelled)() || self.deadline.is_over() && !self.allows_part {
                return Err(Stop::Interrupted);
            }
        }
        if has_gap {
            self.deadline.cut();
        }
        Ok(parts)
    }

    /// Asks the other nodes, and meanwhile computes the part of this node.
    fn ask(&self, runner: &mut Runner<'_, '_>, coverage: &Coverage) -> Result<Vec<Answered>, Stop> {
        let (engine, layout) = (runner.engine, runner.engine.layout().expect("cluster mode is on"));
        let mut assignments = coverage.assignments(&layout).ok_or(ReplyError::from(Refusal::SlotNotServed))?;
        // A replica does not know which slots its primary imports.
        let has_imports = assignments.get(&layout.primary).is_some_and(|asked| !asked.imported.is_empty());
        let reads_own_copy = self.call.reads_replicas && !has_imports && !redirect::lacks_shard_data(engine);
        let own = assignments.remove(&if reads_own_copy { layout.primary } else { layout.myself });
        if !assignments.is_empty() {
            runner.require_pool()?;
        }
        let question = |assignment| Question { subject: self.subject.clone(), assignment };
        let send = |(node, assignment)| {
            let question = question(assignment);
            let wait = engine.ask_shard(node, &[&[&b"QUERY"[..], &question.encode(self.call)], self.args].concat());
            (node, question, wait)
        };
        let (pending, mut answers): (Vec<_>, _) = (assignments.into_iter().map(send).collect(), Vec::new());
        if let Some(question) = own.map(question) {
            let answer = self.own_answer(runner, &question)?;
            answers.push((layout.myself, question, answer));
        }
        for (node, question, wait) in pending {
            let is_replaced = |now: &Layout| layout.shards.contains_key(&node) && !now.shards.contains_key(&node);
            let must_stop = || {
                runner.must_stop()
                    || self.deadline.is_over()
                    || engine.seems_failed(node)
                    || redirect::check_readable(engine).is_err()
                    || engine.layout().is_some_and(|now| is_replaced(&now))
            };
            let decode = |reply: Vec<u8>| ShardAnswer::decode(&reply).ok_or(ShardError::Failed(DAMAGED_MESSAGE));
            let reply = wait(&must_stop);
            runner.require_memory(reply.as_ref().map_or(0, Vec::len))?;
            answers.push((node, question, reply.and_then(decode)));
        }
        Ok(answers)
    }

    fn own_answer(
        &self,
        runner: &mut Runner<'_, '_>,
        question: &Question,
    ) -> Result<Result<ShardAnswer, ShardError>, Stop> {
        if !self.allows_part {
            return shard::answer(self.call, question, runner, self.args, self.deadline).map(Ok);
        }
        let deadline = Deadline::default();
        if let TimeLimit::Own(timeout_ms) | TimeLimit::Default(timeout_ms) = self.limit {
            let earliest_ms = clock::steady_ms() + timeout_ms.min(LATE_PART_MS);
            deadline.end_at(self.call.deadline_ms(runner.engine, self.limit).max(Some(earliest_ms)));
        }
        match shard::answer(self.call, question, runner, self.args, &deadline) {
            Err(Stop::Interrupted) if deadline.is_over() && !runner.must_stop() => {
                Ok(Err(ShardError::Unavailable("This node has not found its part in time".into())))
            }
            outcome => outcome.map(Ok),
        }
    }

    /// Called if a node has another version of the definition. Fails with [`Stop::Outdated`] if a newer one exists.
    /// Otherwise updates the node, and returns a reason for the next round.
    fn sync_definition_with(&mut self, runner: &Runner<'_, '_>, node: NodeId) -> Result<String, Stop> {
        let Subject::Index(index) = &self.subject else { return Err(DAMAGED_MESSAGE.into()) };
        let (engine, name) = (runner.engine, &ItemName::Index(index.name.clone()));
        let version = self.known.version(name);
        self.known.to_mut().merge(&engine.catalog.current().indexes);
        if self.known.version(name) != version {
            return Err(Stop::Outdated);
        }
        runner.require_pool()?;
        let deadline = self.deadline;
        let must_stop = &|| (runner.is_cancelled)() || deadline.is_over();
        let reports = exchange::fetch(engine, [node], self.known, must_stop);
        *self.known = Cow::Owned(exchange::newest(self.known, &reports));
        if self.known.version(name) != version {
            return Err(Stop::Outdated);
        }
        match exchange::update_until(engine, &reports, self.known, must_stop).remove(&node) {
            Some(Err(ShardError::Failed(error))) => Err(error.into()),
            _ => Ok(format!("The node {} has an older definition of the index", node.as_str())),
        }
    }
}

type Answered = (NodeId, Question, Result<ShardAnswer, ShardError>);
