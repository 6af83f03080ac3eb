//! Coordinates a request that needs several shards as one transaction. `cluster/transactions` has the protocol.
//!
//! Such a request is the only one of its client that is on its way. An *attempt* plans it, holds its slots and runs it. If an
//! attempt has no effect, the next one begins with what it has learned.
//!
//! | file | job |
//! |---|---|
//! | `plan.rs` | divides the commands among the shards, and joins their replies |
//! | `choice.rs` | completes the plan with what the shards have sent |
//! | `rule.rs` | the plan for a new rule, whose keys go to one shard |
//! | `attempt.rs` | sends the messages, and reads the answers |
//! | `signals.rs` | waits for data between the attempts of a blocking command |
//! | `takeover.rs` | finishes the transactions of silent coordinators, and removes old records |

mod attempt;
mod choice;
mod plan;
mod rule;
mod signals;
pub mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use self::attempt::Attempt;
use self::plan::{Call, Plan, PlanKind, Planner, Source};
use self::signals::{Signal, Signals};
use super::plan::NoPlan;
use super::{Client, ResultUnknown, Router};
use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::cluster::transactions::PROOF_MS;
use crate::cluster::transactions::coordinator::{Outcome, Then};
use crate::engine::{Engine, Session};
use crate::execution::across::evaluation::{NotEvaluated, UNDECLARED_KEY};
use crate::execution::across::participant::Declined;
use crate::execution::registry::Command;
use crate::execution::spec::{RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use crate::execution::spread::Across;
use crate::execution::{Refusal, acl_check, queue};
use crate::resp::{ReplyError, ReplyWriter, raw_reply};
use crate::store::DbIndex;

/// Other requests wait this long for a hold without a record. The time doubles if that was too short.
const LEASE_MS: std::ops::RangeInclusive<u64> = 400..=60_000;
/// Number of attempts that may find further keys. A script finds one in each, and only in the slots of its declared keys.
const DISCOVERIES_MAX: usize = 32;
/// Time after which a blocked XREADGROUP tries again. Some changes of a consumer group cause no signal.
const GROUP_RETRY_MS: u64 = 250;

/// What earlier attempts have learned.
#[derive(Default)]
struct Lessons {
    /// The keys of open slots that are no longer on the owner of their slot.
    moved: BTreeMap<(DbIndex, Vec<u8>), NodeId>,
    /// A write with keys in several slots must be evaluated, because one of them is leaving its shard.
    keeps_slots_apart: bool,
    /// The keys that scripts or patterns have needed, and the number of attempts that have found them.
    undeclared: BTreeSet<(DbIndex, Vec<u8>)>,
    discoveries: usize,
}

impl Lessons {
    fn node_of_moved(&self, db: DbIndex, key: &[u8]) -> Option<NodeId> {
        (!self.moved.is_empty()).then(|| self.moved.get(&(db, key.to_vec())).copied()).flatten()
    }
}

#[derive(Default)]
enum Stage {
    #[default]
    Ready,
    /// The next attempt begins at the retry time in `Router::stall`.
    Paused,
    Running(Box<Attempt>),
    Waiting(Signals),
}

#[derive(Default)]
pub(super) struct Transaction {
    stage: Stage,
    lessons: Lessons,
    lease_ms: u64,
    /// Set for a command that blocks. The inner `None` means no deadline.
    deadline_ms: Option<Option<u64>>,
    /// The replies to the looks of a [`PlanKind::States`] plan, from the attempt before the first wait for data.
    /// `last_seen` has these replies from the latest attempt.
    first_seen: Vec<Vec<u8>>,
    last_seen: Vec<Vec<u8>>,
    /// The error with which the choice has ended the attempt.
    failure: Option<ReplyError>,
    /// The next attempt knows more, so it needs no pause.
    has_learned: bool,
}

impl Transaction {
    pub fn new() -> Box<Transaction> {
        Box::new(Transaction { lease_ms: *LEASE_MS.start(), ..Transaction::default() })
    }

    /// Returns true if the request may have its effect even if the client is closed now.
    pub fn may_have_effect(&self) -> bool {
        matches!(&self.stage, Stage::Running(attempt) if attempt.coordinator.may_have_effect())
    }

    pub fn is_waiting_for_data(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }

    /// Returns the steady time at which the wait for data needs a look.
    pub fn wake_ms(&self) -> Option<u64> {
        let Stage::Waiting(signals) = &self.stage else { return None };
        self.deadline_ms.flatten().into_iter().chain(signals.retry_ms).min()
    }

    /// Lets the next attempt fetch more keys, or else fails with `error`.
    fn discover(&mut self, keys: Option<BTreeSet<(DbIndex, Vec<u8>)>>, error: ReplyError) {
        self.lessons.discoveries += 1;
        match keys.filter(|_| self.lessons.discoveries <= DISCOVERIES_MAX) {
            Some(keys) => self.lessons.undeclared.extend(keys),
            None => self.failure = Some(error),
        }
        self.has_learned = true;
    }

    pub fn held_bytes(&self) -> usize {
        if let Stage::Running(attempt) = &self.stage { attempt.held_bytes() } else { 0 }
    }
}

/// The request of the client.
#[derive(Clone, Copy)]
pub(super) struct Request<'r> {
    pub command: &'static Command,
    pub args: &'r [&'r [u8]],
}

impl Request<'_> {
    fn is_exec(self) -> bool {
        self.command.has(RUNS_QUEUE)
    }

    /// Calls `work` with the commands of the request. Meanwhile, the session lacks its queue.
    fn with_calls<R>(self, client: &mut Client<'_>, work: impl FnOnce(&mut Client<'_>, &[Call<'_>]) -> R) -> R {
        let (db, queued) = (client.session.db, client.session.transaction.take());
        let calls: Vec<Call<'_>> = match queued.as_deref().filter(|_| self.is_exec()) {
            Some(queued) => {
                let calls = queue::with_databases(&queued.queue, db, &client.executor.worker.engine.keyspace);
                calls.map(|(db, command, args)| Call { db, command, args }).collect()
            }
            None => vec![Call { db, command: self.command, args: self.args.to_vec() }],
        };
        let result = work(client, &calls);
        client.session.transaction = queued;
        result
    }

    fn write_error(self, engine: &Engine, error: &ReplyError, reply: &mut ReplyWriter<'_>) {
        if !error.is_counted() {
            engine.statistics.count_error(error.code());
        }
        if self.is_exec() { reply.error(&ReplyError::discarded_transaction(error)) } else { reply.error(error) }
    }
}

impl Router {
    /// Goes on with the transaction. Returns true if its reply is now in `output`.
    pub(super) fn coordinate(
        &mut self,
        client: &mut Client<'_>,
        transaction: &mut Transaction,
        request: Request<'_>,
        output: &mut Vec<u8>,
    ) -> Result<bool, ResultUnknown> {
        let reply = &mut ReplyWriter::new(output, client.session.protocol);
        loop {
            transaction.stage = match std::mem::take(&mut transaction.stage) {
                Stage::Paused if !self.is_pause_over() => {
                    transaction.stage = Stage::Paused;
                    return Ok(false);
                }
                Stage::Ready | Stage::Paused => match self.begin_attempt(client, transaction, request, reply) {
                    Poll::Ready(Some(attempt)) => Stage::Running(Box::new(attempt)),
                    Poll::Ready(None) => return Ok(true),
                    Poll::Pending => {
                        self.note_stall();
                        return Ok(false);
                    }
                },
                Stage::Running(mut attempt) => {
                    let Poll::Ready(outcome) = self.run_attempt(client, transaction, request, &mut attempt)? else {
                        transaction.stage = Stage::Running(attempt);
                        return Ok(false);
                    };
                    match self.end_attempt(client, transaction, request, (*attempt, outcome), reply)? {
                        Some(next) => next,
                        None => return Ok(true),
                    }
                }
                Stage::Waiting(mut signals) => match signals.poll() {
                    Poll::Ready(Signal::TryAgain) => Stage::Ready,
                    Poll::Ready(Signal::Ended(bytes)) => {
                        reply.raw(&bytes);
                        return Ok(true);
                    }
                    Poll::Pending if transaction.deadline_ms.flatten().is_some_and(|it| it <= clock::steady_ms()) => {
                        if signals.retry_ms.is_none() {
                            reply.null_array();
                            return Ok(true);
                        }
                        // A signal may be missing, so the last attempt decides.
                        Stage::Ready
                    }
                    Poll::Pending => {
                        transaction.stage = Stage::Waiting(signals);
                        return Ok(false);
                    }
                },
            };
        }
    }

    /// Returns true if the pause before the next retry is over. If it is not over, marks the router as stalled.
    fn is_pause_over(&mut self) -> bool {
        let is_over = self.stall.is_none_or(|stall| stall.retry_ms <= clock::steady_ms());
        if !is_over {
            self.note_stall();
        }
        is_over
    }

    /// Returns `None` if the request has its reply.
    fn begin_attempt(
        &mut self,
        client: &mut Client<'_>,
        transaction: &mut Transaction,
        request: Request<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Poll<Option<Attempt>> {
        self.read_idle_routes(client);
        self.follow_topology(client);
        if request.is_exec() && client.session.has_lost_watch {
            reply.null_array();
            return Poll::Ready(None);
        }
        let planned = request.with_calls(client, |client, calls| {
            if let ([call], false, None) = (calls, request.is_exec(), transaction.deadline_ms) {
                transaction.deadline_ms = choice::deadline_of(call).ok().flatten();
            }
            calls.iter().try_for_each(|call| check_script_rights(client.session, call)).map_err(NoPlan::Refused)?;
            let (worker, topology, lessons) = (&client.executor.worker, &*self.topology, &transaction.lessons);
            let tracks_reads = client.session.tracking.as_ref().is_some_and(|tracking| tracking.tracks_reads());
            let planner = Planner { worker, topology, lessons, tracks_reads, plan: Plan::default() };
            planner.plan(calls, request.is_exec(), &self.watches)
        });
        let plan = match planned {
            Ok(plan) => plan,
            Err(NoPlan::Refused(error)) => {
                request.write_error(&client.executor.worker.engine, &error, reply);
                return Poll::Ready(None);
            }
            Err(NoPlan::NoOwner | NoPlan::SeveralShards) => return Poll::Pending,
        };
        let mut are_ready = true;
        for share in &plan.shares {
            let node = self.topology.index_of(share.node_id).expect("the plan has this topology");
            are_ready &= self.route_to(client, node).is_ready();
        }
        if are_ready {
            Poll::Ready(Some(Attempt::new(plan, request.is_exec(), transaction.lease_ms)))
        } else {
            Poll::Pending
        }
    }

    fn run_attempt(
        &mut self,
        client: &mut Client<'_>,
        transaction: &mut Transaction,
        request: Request<'_>,
        attempt: &mut Attempt,
    ) -> Result<Poll<Outcome>, ResultUnknown> {
        self.collect_answers(attempt)?;
        while let Some(round) = attempt.round.take() {
            if round.then == Then::AnswersAgain {
                if !self.is_pause_over() {
                    attempt.round = Some(round);
                    break;
                }
                self.read_idle_routes(client);
                self.follow_topology(client);
                self.note_stall();
                self.is_stalled = false;
            }
            self.send_round(client, attempt, &round);
            match round.then {
                Then::Answers | Then::AnswersAgain => {}
                Then::End(outcome) => return Ok(Poll::Ready(outcome)),
                Then::Choice => {
                    let began_ms = clock::steady_ms();
                    let is_chosen = choose(client, transaction, request, &mut attempt.plan);
                    // If the evaluation was too slow for this lease, the next attempt has enough time.
                    let needed_ms = (clock::steady_ms() - began_ms).min(*LEASE_MS.end());
                    (transaction.lease_ms, attempt.time_ms) = (transaction.lease_ms.max(needed_ms), clock::unix_ms());
                    let (order, shares) = (&attempt.order, &attempt.plan.shares);
                    attempt.round = Some(match is_chosen && !(request.is_exec() && client.session.has_lost_watch) {
                        true => attempt.coordinator.write(|number| shares[order[number]].writes),
                        false => attempt.coordinator.cancel(),
                    });
                }
            }
        }
        Ok(Poll::Pending)
    }

    /// Returns `None` if the request has its reply.
    fn end_attempt(
        &mut self,
        client: &mut Client<'_>,
        transaction: &mut Transaction,
        request: Request<'_>,
        (attempt, outcome): (Attempt, Outcome),
        reply: &mut ReplyWriter<'_>,
    ) -> Result<Option<Stage>, ResultUnknown> {
        let engine = &client.executor.worker.engine;
        engine.statistics.totals.cross_shard_conflicts.add(attempt.has_waited.into());
        match outcome {
            Outcome::Ran | Outcome::Committed => {
                self.finish_attempt(client, transaction, request, (attempt, outcome), reply)
            }
            Outcome::NoRecord if clock::steady_ms() > attempt.prepared_ms + PROOF_MS => Err(ResultUnknown),
            Outcome::NoRecord | Outcome::NotRun => {
                let next = learn(engine, transaction, request, attempt.declined, reply);
                if matches!(next, Some(Stage::Paused)) {
                    self.note_stall();
                }
                Ok(next)
            }
            Outcome::Unknown => match attempt.declined.last() {
                Some(Declined::Error(error)) => {
                    reply.error(error);
                    Ok(None)
                }
                _ => Err(ResultUnknown),
            },
        }
    }

    /// Writes the reply of an attempt that has run, unless its command must wait for data.
    fn finish_attempt(
        &mut self,
        client: &mut Client<'_>,
        transaction: &mut Transaction,
        request: Request<'_>,
        (Attempt { id, plan, .. }, outcome): (Attempt, Outcome),
        reply: &mut ReplyWriter<'_>,
    ) -> Result<Option<Stage>, ResultUnknown> {
        let (engine, start) = (client.executor.worker.engine.clone(), reply.len());
        if outcome == Outcome::Committed {
            let mut finished = engine.cluster.transactions.finished.lock();
            plan.shares.iter().filter(|it| it.writes).for_each(|it| finished.entry(it.shard_id).or_default().push(id));
            engine.cluster.holds.needs_care.notify_one();
        }
        if request.is_exec() {
            reply.array(plan.sources.len());
        }
        if plan.write_replies(reply).is_none() {
            reply.truncate(start);
            return Err(ResultUnknown);
        }
        request.with_calls(client, |client, calls| {
            count(&engine, calls);
            let Some(deadline_ms) = transaction.deadline_ms.filter(|_| raw_reply::is_null(reply.bytes_after(start)))
            else {
                return Ok(None);
            };
            let now_ms = clock::steady_ms();
            reply.truncate(start);
            if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms) {
                reply.null_array();
                return Ok(None);
            }
            (self.stall, self.is_stalled) = (None, false);
            transaction.lessons.moved.clear();
            if transaction.first_seen.is_empty() {
                transaction.first_seen = transaction.last_seen.clone();
            }
            let requests = plan.signal_requests(&calls[0], &transaction.last_seen).into_iter();
            let is_for_group = request.command.spec.across == Across::Streams && request.command.has(WRITE);
            let requests = requests.map(|(share, request)| (plan.shares[share].node_id, request));
            Ok(Some(Stage::Waiting(self.ask_for_signals(
                client,
                requests,
                is_for_group.then_some(now_ms + GROUP_RETRY_MS),
            ))))
        })
    }
}

/// The shards check the rights for the other commands. They may have changed since the command was queued.
fn check_script_rights(session: &Session, Call { db, command, args }: &Call<'_>) -> Result<(), ReplyError> {
    let user = session.user().filter(|_| session.is_restricted() && command.has(RUNS_SCRIPT));
    user.map_or(Ok(()), |user| acl_check::check(user, command, args, *db).map_err(|denial| denial.error(user, command)))
}

/// Completes the plan. Returns false if the attempt cannot go on.
fn choose(client: &mut Client<'_>, transaction: &mut Transaction, request: Request<'_>, plan: &mut Plan) -> bool {
    if !plan.sources.iter().any(|source| matches!(source, Source::Open)) {
        return true;
    }
    request.with_calls(client, |client, calls| {
        if plan.kind == PlanKind::Rule {
            transaction.failure = plan.move_keys(&calls[0]).err();
            return transaction.failure.is_none();
        } else if plan.kind == PlanKind::States {
            let Some(seen) = plan.seen() else { return false };
            plan.choose_steps(&calls[0], &seen, &transaction.first_seen);
            transaction.last_seen = seen;
            return true;
        }
        match plan.evaluate(client, calls) {
            Ok(()) => return true,
            Err(NotEvaluated::Busy) => {}
            Err(NotEvaluated::Failed(error)) => transaction.failure = Some(error),
            Err(NotEvaluated::Wanted(keys)) => transaction.discover(Some(keys), Refusal::CrossShard.into()),
            Err(NotEvaluated::Undeclared(db, key)) => {
                let slot_of = |db, key: &[u8]| client.executor.worker.engine.keyspace.placement(db).slot(key);
                let is_near = plan.looks.iter().any(|look| slot_of(look.db, &look.key) == slot_of(db, &key));
                transaction.discover(is_near.then_some([(db, key)].into()), UNDECLARED_KEY);
            }
        }
        false
    })
}

/// Handles an attempt without effect. Returns `None` if the request has its reply.
fn learn(
    engine: &Engine,
    transaction: &mut Transaction,
    request: Request<'_>,
    declined: Vec<Declined>,
    reply: &mut ReplyWriter<'_>,
) -> Option<Stage> {
    let lessons = &mut transaction.lessons;
    for declined in declined {
        match declined {
            Declined::WatchChanged => {
                reply.null_array();
                return None;
            }
            Declined::Error(error) => transaction.failure = Some(error),
            Declined::Expired => transaction.lease_ms = (2 * transaction.lease_ms).min(*LEASE_MS.end()),
            Declined::Apart => transaction.has_learned |= !std::mem::replace(&mut lessons.keeps_slots_apart, true),
            Declined::Moved(keys) => {
                lessons.moved.extend(keys.into_iter().map(|(node, db, key)| ((db, key), node)));
                transaction.has_learned = true;
            }
            Declined::Retry | Declined::Busy => {}
        }
    }
    if let Some(error) = transaction.failure.take() {
        request.write_error(engine, &error, reply);
        return None;
    }
    engine.statistics.totals.cross_shard_retries.add(1);
    if std::mem::take(&mut transaction.has_learned) {
        return Some(Stage::Ready);
    }
    lessons.moved.clear();
    Some(Stage::Paused)
}

/// Counts a transaction. One in sixteen also counts for the prefix that its keys have in common.
fn count(engine: &Engine, calls: &[Call<'_>]) {
    let total = &engine.statistics.totals.cross_shard_transactions;
    total.add(1);
    if total.get() > 16 && random::below(16) > 0 {
        return;
    }
    let mut keys = calls.iter().flat_map(Call::keys).map(|(db, key, _)| (db, key));
    let common = keys.next().and_then(|first| {
        keys.try_fold(first, |(db, common), (other_db, key)| {
            (db == other_db)
                .then(|| (db, &common[..common.iter().zip(key).take_while(|(one, other)| one == other).count()]))
        })
    });
    let weight = if total.get() > 16 { 16 } else { 1 };
    common.into_iter().for_each(|(db, common)| engine.cluster.transactions.count_prefix(db, common, weight));
}
