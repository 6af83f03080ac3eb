//! Divides a command or a transaction among its shards, and puts their replies together.
//!
//! A command whose keys are on one shard becomes a step there, and no value travels. A command that needs several shards
//! at once is *evaluated* on copies of its keys, together with the earlier commands that use these keys.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::Lessons;
use crate::base::key_slot::SlotId;
use crate::cluster::topology::NodeIndex;
use crate::cluster::transactions::holds::HeldSlots;
use crate::cluster::{NodeId, Topology};
use crate::engine::Worker;
use crate::engine::script::{Isolation, Runnable};
use crate::execution::Refusal;
use crate::execution::across::part::StepKind;
use crate::execution::delays::may_write;
use crate::execution::keys::{self, KeyFlags};
use crate::execution::registry::Command;
use crate::execution::scripts::{self, ScriptRef};
use crate::execution::spec::{DENYOOM, Databases, NAMES_FUNCTION, READONLY, REMOVES, RUNS_SCRIPT, SCANS_SLOTS, WRITE};
use crate::execution::spread::{Across, KeyGroups, Merge, Spread};
use crate::net::routing::merge::{self, Answer};
use crate::net::routing::plan::{NoPlan, node_of_cursor};
use crate::resp::{Protocol, ReplyError, ReplyWriter, raw_reply};
use crate::store::DbIndex;

const OTHER_PRODUCT: ReplyError = ReplyError::new(
    "CROSSSLOT The request needs keys of several shards, and one of them runs Redis, Valkey or an older Cairn",
);

/// The request, or one command of its queue.
pub(super) struct Call<'c> {
    pub db: DbIndex,
    pub command: &'static Command,
    pub args: Vec<&'c [u8]>,
}

pub(super) type Keys<'c> = SmallVec<[(DbIndex, &'c [u8], KeyFlags); 4]>;

impl<'c> Call<'c> {
    /// A derived step needs this name, also after `rename-command`.
    pub fn default_name(&self) -> &'static [u8] {
        self.command.spec.name.as_bytes()
    }

    pub fn keys(&self) -> Keys<'c> {
        keys::of_call(self.command, self.db, &self.args)
    }
}

/// Encoded steps, and the replies of their shard.
#[derive(Default)]
pub(super) struct Steps {
    pub bytes: Vec<u8>,
    reply_count: usize,
    /// Empty until the shard has answered.
    pub replies: Vec<u8>,
}

impl Steps {
    /// Returns the number of the reply.
    pub fn push(&mut self, kind: StepKind, db: DbIndex, words: &[&[u8]]) -> usize {
        kind.write(&mut self.bytes, db, words);
        self.reply_count += usize::from(kind.has_reply());
        self.reply_count.wrapping_sub(1)
    }
}

/// What one shard has to do.
pub(super) struct Share {
    pub node_id: NodeId,
    pub shard_id: NodeId,
    slots: SmallVec<[SlotId; 8]>,
    pub has_all_slots: bool,
    /// The hold must allow writes.
    pub may_write: bool,
    pub writes: bool,
    pub only_removes: bool,
    /// These steps run as soon as the shard has its hold.
    pub looks: Steps,
    /// The results of the evaluation. They run at the offset `puts_at` in `steps`.
    pub puts: Steps,
    pub puts_at: usize,
    pub steps: Steps,
}

impl Share {
    pub fn held_slots(&self) -> HeldSlots {
        if self.has_all_slots || self.slots.is_empty() {
            HeldSlots::All
        } else {
            HeldSlots::of(self.slots.iter().copied())
        }
    }

    pub fn add_write(&mut self, only_removes: bool) {
        (self.may_write, self.writes, self.only_removes) = (true, true, self.only_removes && only_removes);
    }
}

/// The number of a share, and of one of its replies.
#[derive(Clone, Copy)]
pub(super) struct ReplyAt(pub usize, pub usize);

/// Where the reply to a call comes from.
pub(super) enum Source {
    Step(ReplyAt),
    /// Each with the numbers of its keys.
    Merged(Merge, Vec<(ReplyAt, Vec<u32>)>),
    Streams(Vec<ReplyAt>),
    Known(Vec<u8>),
    /// The evaluation or the looks will tell.
    Open,
}

/// A key whose value or state is looked at.
pub(super) struct Look {
    pub db: DbIndex,
    pub key: Vec<u8>,
    pub at: ReplyAt,
}

#[derive(Default)]
pub(super) struct Plan {
    pub shares: Vec<Share>,
    /// One for each call.
    pub sources: Vec<Source>,
    /// The looks at values are in the order of their databases and keys.
    pub looks: Vec<Look>,
    /// The share that runs the commands without keys.
    pub home: usize,
    pub needs_memory: bool,
    pub kind: PlanKind,
    /// For each evaluated call, its place in the steps of the home share.
    pub places: Vec<usize>,
    /// The functions that this node lacks.
    pub libraries: Vec<Look>,
    /// The number of the last call that uses all keys and comes before the evaluated calls.
    pub last_whole_call: Option<usize>,
    /// The databases that such calls flush. `None` means all.
    pub flushed: Vec<Option<DbIndex>>,
}

/// What the looks of a plan bring.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PlanKind {
    #[default]
    Values,
    /// The states of the keys of one command.
    States,
    /// The keys for a new rule. The home share has its slot.
    Rule,
}

pub(super) struct Planner<'p> {
    pub worker: &'p Worker,
    pub topology: &'p Topology,
    pub lessons: &'p Lessons,
    /// True if the client caches the keys that this request reads.
    pub tracks_reads: bool,
    pub plan: Plan,
}

impl Planner<'_> {
    /// `watches` are the slots of the watched keys, each with the node that watches it.
    pub fn plan(mut self, calls: &[Call<'_>], is_exec: bool, watches: &[(SlotId, NodeId)]) -> Result<Plan, NoPlan> {
        let keys: Vec<Keys<'_>> = calls.iter().map(Call::keys).collect();
        let writes = |call: &Call<'_>| may_write(self.worker, call.command, &call.args);
        let first_key =
            calls.iter().zip(&keys).filter(|(_, keys)| !keys.is_empty()).min_by_key(|(call, _)| !writes(call));
        self.plan.needs_memory = calls.iter().any(|call| call.command.has(DENYOOM));
        for (slot, node) in watches.iter().filter(|_| is_exec) {
            let share = self.share_of_node(self.topology.index_of(*node).ok_or(NoPlan::NoOwner)?)?;
            self.plan.shares[share].slots.push(*slot);
        }
        self.plan.home = match first_key.map(|(_, keys)| keys[0]) {
            Some((db, key, _)) => self.share_of_key(db, key)?,
            None if self.plan.shares.is_empty() => {
                self.share_of_node(self.topology.nearest_primary().ok_or(NoPlan::NoOwner)?)?
            }
            None => 0,
        };
        if let Some(call) = calls.first().filter(|call| call.command.spec.across == Across::Rule) {
            return self.plan_rule(call);
        }
        if let ([call], false) = (calls, is_exec)
            && call.command.spec.across != Across::Values
            && self.plan_looks(call, &keys[0])?
        {
            return Ok(self.plan);
        }
        let is_evaluated = self.choose_evaluated(calls, &keys)?;
        let evaluated =
            || calls.iter().zip(&keys).zip(&is_evaluated).filter(|(_, is_evaluated)| **is_evaluated).map(|it| it.0);
        self.plan_fetches(evaluated())?;
        for (number, ((call, keys), is_evaluated)) in calls.iter().zip(&keys).zip(&is_evaluated).enumerate() {
            self.plan.places.extend(is_evaluated.then_some(self.plan.shares[self.plan.home].steps.bytes.len()));
            let source = if *is_evaluated { Source::Open } else { self.plan_steps(call, keys)? };
            self.plan.sources.push(source);
            if self.plan.last_whole_call == Some(number) {
                self.plan.shares.iter_mut().for_each(|share| share.puts_at = share.steps.bytes.len());
            }
        }
        Ok(self.plan)
    }

    pub fn share_of_node(&mut self, node: NodeIndex) -> Result<usize, NoPlan> {
        let (node, shares) = (&self.topology.nodes()[usize::from(node)], &mut self.plan.shares);
        if let Some(known) = shares.iter().position(|share| share.node_id == node.id) {
            return Ok(known);
        } else if node.is_failed || shares.iter().any(|share| share.shard_id == node.shard_id) {
            return Err(NoPlan::NoOwner);
        } else if !node.has_shard_sessions.ok_or(NoPlan::NoOwner)? {
            return Err(NoPlan::Refused(OTHER_PRODUCT));
        }
        shares.push(Share {
            node_id: node.id,
            shard_id: node.shard_id,
            slots: SmallVec::new(),
            has_all_slots: false,
            may_write: false,
            writes: false,
            only_removes: true,
            looks: Steps::default(),
            puts: Steps::default(),
            puts_at: 0,
            steps: Steps::default(),
        });
        Ok(shares.len() - 1)
    }

    /// Also makes the shard hold the slot of the key.
    pub fn share_of_key(&mut self, db: DbIndex, key: &[u8]) -> Result<usize, NoPlan> {
        let slot = self.worker.engine.keyspace.placement(db).slot(key);
        let moved = self.lessons.node_of_moved(db, key).map(|id| self.topology.index_of(id));
        let share = self.share_of_node(moved.unwrap_or(self.topology.owner_index(slot)).ok_or(NoPlan::NoOwner)?)?;
        self.plan.shares[share].slots.push(slot);
        Ok(share)
    }

    /// Returns for each call if it is evaluated.
    fn choose_evaluated(&mut self, calls: &[Call<'_>], keys: &[Keys<'_>]) -> Result<Vec<bool>, NoPlan> {
        let (mut copied, mut is_evaluated) = (BTreeSet::new(), vec![false; calls.len()]);
        for (number, (call, keys)) in calls.iter().zip(keys).enumerate().rev() {
            let (command, placement) = (call.command, self.worker.engine.keyspace.placement(call.db));
            let has_patterns = command.has_keys() && command.needs_all_slots(&call.args);
            is_evaluated[number] = keys.iter().any(|(db, key, _)| copied.contains(&(*db, *key)))
                || command.has(RUNS_SCRIPT) && self.may_use_copied(call, keys, &copied)
                || has_patterns && (!copied.is_empty() || command.reaches_other_slots(&call.args, placement))
                || self.spans(call, keys)?;
            if (is_about_all_keys(command) || !has_patterns && command.needs_all_slots(&call.args))
                && !copied.is_empty()
            {
                self.plan.add_whole_call(number, call).map_err(NoPlan::Refused)?;
                copied.retain(|(db, _)| !self.plan.is_flushed(*db));
            } else if is_evaluated[number] && self.plan.last_whole_call.is_some() {
                // The call with all keys would miss the results of this call.
                return Err(NoPlan::Refused(Refusal::CrossShard.into()));
            } else if is_evaluated[number] {
                copied.extend(keys.iter().map(|(db, key, _)| (*db, *key)));
                copied.extend(self.lessons.undeclared.iter().map(|(db, key)| (*db, &key[..])));
            }
        }
        Ok(is_evaluated)
    }

    /// Returns true if a script can name one of the copied keys without declaring it.
    fn may_use_copied(&self, call: &Call<'_>, keys: &Keys<'_>, copied: &BTreeSet<(DbIndex, &[u8])>) -> bool {
        let slot_of = |db: DbIndex, key: &[u8]| self.worker.engine.keyspace.placement(db).slot(key);
        let script = scripts::find(self.worker, call.command, &call.args);
        script.is_none_or(|script| script.isolation() != Isolation::Parallel)
            && copied.iter().any(|(db, key)| keys.iter().any(|own| slot_of(own.0, own.1) == slot_of(*db, key)))
    }

    /// Returns true if the call needs keys of several shards at once.
    fn spans(&mut self, call: &Call<'_>, keys: &Keys<'_>) -> Result<bool, NoPlan> {
        let is_split = matches!(call.command.spread, Spread::Split(_)) || only_reads_streams(call, keys).is_some();
        if keys.len() < 2 || is_split {
            return Ok(false);
        }
        let (mut places, must_part) = (BTreeSet::new(), self.lessons.keeps_slots_apart && call.command.has(WRITE));
        for (db, key, _) in keys {
            let slot = must_part.then(|| self.worker.engine.keyspace.placement(*db).slot(key));
            places.insert((self.share_of_key(*db, key)?, slot));
        }
        Ok(places.len() > 1)
    }

    fn plan_fetches<'r, 'c: 'r>(
        &mut self,
        calls: impl Iterator<Item = (&'r Call<'c>, &'r Keys<'c>)>,
    ) -> Result<(), NoPlan> {
        let (mut uses, mut has_script) = (BTreeMap::<_, (bool, bool)>::new(), false);
        // A script or a pattern can read a key that another command only replaces.
        let (mut may_read_any, database_count) = (false, self.worker.engine.keyspace.database_count());
        for (call, keys) in calls {
            may_read_any |= call.command.has(RUNS_SCRIPT) || call.command.needs_all_slots(&call.args);
            let writes = may_write(self.worker, call.command, &call.args)
                || call.command.has(RUNS_SCRIPT) && !call.command.has(READONLY);
            has_script |= writes && call.command.has(RUNS_SCRIPT);
            if call.command.has(NAMES_FUNCTION) && self.worker.engine.catalog.function(call.args[1]).is_none() {
                let home = self.plan.home;
                let at = ReplyAt(home, self.plan.shares[home].looks.push(StepKind::Library, call.db, &call.args[1..2]));
                self.plan.libraries.push(Look { db: call.db, key: call.args[1].to_vec(), at });
            }
            for (db, key, flags) in keys.iter().filter(|(db, ..)| *db < database_count) {
                if self.tracks_reads && call.command.has(READONLY | RUNS_SCRIPT) {
                    let share = self.share_of_key(*db, key)?;
                    self.plan.shares[share].looks.push(StepKind::Track, *db, &[key]);
                }
                let (is_read, is_written) = uses.entry((*db, *key)).or_default();
                // SET with GET and similar commands can read a key that they replace.
                *is_read |= flags & keys::OW == 0 || keys.len() == 1;
                *is_written |=
                    writes && (flags & keys::RO == 0 || keys.len() == 1 || call.command.spec.across == Across::Streams);
            }
        }
        for (db, key) in &self.lessons.undeclared {
            let known = uses.entry((*db, &key[..])).or_default();
            *known = (true, known.1 || has_script);
        }
        for ((db, key), (is_read, is_written)) in uses {
            let is_read = (is_read || may_read_any) && !self.plan.is_flushed(db);
            let share = self.look(if is_read { StepKind::Value } else { StepKind::Outline }, db, key)?;
            self.plan.shares[share].may_write |= is_written;
        }
        Ok(())
    }

    /// Returns the number of the share.
    pub fn look(&mut self, kind: StepKind, db: DbIndex, key: &[u8]) -> Result<usize, NoPlan> {
        let share = self.share_of_key(db, key)?;
        let at = ReplyAt(share, self.plan.shares[share].looks.push(kind, db, &[key]));
        self.plan.looks.push(Look { db, key: key.to_vec(), at });
        Ok(share)
    }

    fn plan_steps(&mut self, call: &Call<'_>, keys: &Keys<'_>) -> Result<Source, NoPlan> {
        let (Call { db, command, args }, home) = (call, self.plan.home);
        if let Some(ids) = only_reads_streams(call, keys) {
            let shares = keys.iter().map(|(db, key, _)| self.share_of_key(*db, key)).collect::<Result<Vec<_>, _>>()?;
            return Ok(self.plan.read_streams(call, &shares, ids));
        }
        match (command.spread, KeyGroups::of_call(command, args)) {
            (Spread::Split(merge), Some(groups)) => {
                let mut numbers: SmallVec<[Vec<u32>; 4]> = SmallVec::new();
                for number in 0..groups.count() {
                    let share = self.share_of_key(*db, groups.key(number))?;
                    numbers.resize(numbers.len().max(share + 1), Vec::new());
                    numbers[share].push(number);
                }
                let parts = numbers.into_iter().enumerate().filter(|(_, numbers)| !numbers.is_empty());
                let run = |(share, numbers): (usize, Vec<u32>)| {
                    (self.run(share, call, &groups.call_for(numbers.iter().copied())), numbers)
                };
                Ok(Source::Merged(merge, parts.map(run).collect()))
            }
            // Its arguments are not in pairs, so it only gets its error.
            (Spread::Split(_), None) => Ok(Source::Known(error_reply(&ReplyError::wrong_arity(&command.full_name)))),
            (Spread::Keyspace(merge) | Spread::Shards(merge), _) if self.topology.is_covered() => {
                let shares = self.topology.primaries().iter().map(|node| self.share_of_node(*node));
                let shares = shares.collect::<Result<Vec<_>, _>>()?;
                Ok(Source::Merged(
                    merge,
                    shares.into_iter().map(|share| (self.run(share, call, args), Vec::new())).collect(),
                ))
            }
            (Spread::Keyspace(_) | Spread::Shards(_), _) => Err(NoPlan::NoOwner),
            (Spread::Cursor, _) => {
                let share = self.share_of_node(node_of_cursor(self.topology, args[1]).ok_or(NoPlan::NoOwner)?)?;
                Ok(Source::Step(self.run(share, call, args)))
            }
            _ => {
                let share = keys.iter().try_fold(home, |_, (db, key, _)| self.share_of_key(*db, key))?;
                Ok(Source::Step(self.run(share, call, args)))
            }
        }
    }

    /// Adds a step with these arguments for a call.
    fn run(&mut self, number: usize, call: &Call<'_>, args: &[&[u8]]) -> ReplyAt {
        let (share, command) = (&mut self.plan.shares[number], call.command);
        let script = command.has(RUNS_SCRIPT).then(|| scripts::find(self.worker, command, args)).flatten();
        share.has_all_slots |= command.has(SCANS_SLOTS)
            || command.needs_all_slots(args)
            || !command.has_keys() && command.has(WRITE | READONLY)
            || command.has(RUNS_SCRIPT)
                && script.as_ref().is_none_or(|script| script.isolation() != Isolation::Parallel);
        self.plan.needs_memory |= command.has(RUNS_SCRIPT)
            && !command.has(READONLY)
            && (script.is_none() || scripts::may_write(self.worker, command, args))
            && !scripts::allows_full_memory(self.worker, command, args);
        if !command.may_run_twice() && !command.has(READONLY) {
            share.add_write(command.has(REMOVES));
        }
        let reply = match script {
            // The successor of the primary may lack the script.
            Some(Runnable::Script(script)) if scripts::script_ref(command) == ScriptRef::Sha => {
                let name: &[u8] = if command.has(READONLY) { b"EVAL_RO" } else { b"EVAL" };
                share.steps.push(StepKind::Derived, call.db, &[&[name, &script.body], &args[2..]].concat())
            }
            _ => share.steps.push(StepKind::Run, call.db, args),
        };
        ReplyAt(number, reply)
    }
}

fn is_about_all_keys(command: &Command) -> bool {
    matches!(command.spread, Spread::Keyspace(_) | Spread::Shards(_) | Spread::Cursor) && command.has(WRITE | READONLY)
}

/// Returns the ids of a well-formed read of several streams.
pub(super) fn stream_ids<'c, 'a>(call: &'c Call<'a>, keys: &Keys<'_>) -> Option<&'c [&'a [u8]]> {
    let start = call.args.len().checked_sub(2 * keys.len()).filter(|_| call.command.spec.across == Across::Streams)?;
    (keys.len() > 1 && call.args[start - 1].eq_ignore_ascii_case(b"STREAMS")).then(|| &call.args[start + keys.len()..])
}

/// Returns the ids of an XREAD of several streams, which each shard can run separately. Returns `None` for XREADGROUP,
/// because it could fail on one shard after it has taken entries on another.
fn only_reads_streams<'c, 'a>(call: &'c Call<'a>, keys: &Keys<'_>) -> Option<&'c [&'a [u8]]> {
    stream_ids(call, keys).filter(|_| !call.command.has(WRITE))
}

pub(super) fn error_reply(error: &ReplyError) -> Vec<u8> {
    let mut bytes = Vec::new();
    ReplyWriter::new(&mut bytes, Protocol::Resp2).error(error);
    bytes
}

/// Returns the items of the replies of each share.
pub(super) fn items_of(shares: &[Share], steps: fn(&Share) -> &Steps) -> Vec<Vec<&[u8]>> {
    shares.iter().map(|share| raw_reply::items(&steps(share).replies).collect()).collect()
}

impl Plan {
    /// Notes a call that uses all keys before an evaluated call. Only a read or a well-formed flush can come there.
    fn add_whole_call(&mut self, number: usize, Call { db, command, args }: &Call<'_>) -> Result<(), ReplyError> {
        let is_mode = |word: &&[u8]| word.eq_ignore_ascii_case(b"SYNC") || word.eq_ignore_ascii_case(b"ASYNC");
        let is_flush = command.has(WRITE) && args.len() <= 2 && args[1..].iter().all(is_mode);
        match (command.spread, command.spec.databases) {
            (Spread::Keyspace(_) | Spread::Cursor, _) if command.has(READONLY) => {}
            (Spread::Keyspace(_), Databases::All) if is_flush => self.flushed.push(None),
            (Spread::Keyspace(_), Databases::Selected) if is_flush => self.flushed.push(Some(*db)),
            _ => return Err(Refusal::CrossShard.into()),
        }
        self.last_whole_call.get_or_insert(number);
        Ok(())
    }

    /// Returns true if the evaluated calls find this database empty.
    pub fn is_flushed(&self, db: DbIndex) -> bool {
        self.flushed.iter().any(|flushed| flushed.is_none_or(|flushed| flushed == db))
    }

    /// Adds a step for each stream of a call. `shares` and `ids` have an item for each key.
    pub fn read_streams(&mut self, call: &Call<'_>, shares: &[usize], ids: &[&[u8]]) -> Source {
        let (options, keys) = call.args.split_at(call.args.len() - 2 * ids.len());
        self.shares[self.home].steps.push(StepKind::Count, call.db, &call.args);
        let read = |((number, key), id): ((&usize, &&[u8]), &&[u8])| {
            let share = &mut self.shares[*number];
            if call.command.has(WRITE) {
                share.add_write(false);
            }
            ReplyAt(
                *number,
                share.steps.push(
                    StepKind::Derived,
                    call.db,
                    &[&[call.default_name()], &options[1..], &[*key, *id]].concat(),
                ),
            )
        };
        Source::Streams(shares.iter().zip(keys).zip(ids).map(read).collect())
    }

    /// Writes the replies to all calls. Returns `None` if the replies of a shard are lost.
    pub fn write_replies(&self, reply: &mut ReplyWriter<'_>) -> Option<()> {
        let items = items_of(&self.shares, |share| &share.steps);
        let item = |ReplyAt(share, number): &ReplyAt| items[*share].get(*number).copied();
        for source in &self.sources {
            match source {
                Source::Step(at) => reply.raw(item(at)?),
                Source::Merged(kind, parts) => {
                    let answers =
                        parts.iter().map(|(at, keys)| Some(Answer { reply: item(at)?, keys, is_primary: true }));
                    merge::merge(*kind, &[], &answers.collect::<Option<Vec<_>>>()?, reply);
                }
                Source::Streams(parts) => join_streams(&parts.iter().map(item).collect::<Option<Vec<_>>>()?, reply),
                Source::Known(bytes) => reply.raw(bytes),
                Source::Open => unreachable!("the choice has closed each source"),
            }
        }
        Some(())
    }
}

/// Each reply is null, or has one stream.
fn join_streams(replies: &[&[u8]], reply: &mut ReplyWriter<'_>) {
    let found = || replies.iter().filter(|one| !raw_reply::is_null(one));
    match (found().find(|one| raw_reply::is_error(one)), found().count()) {
        (Some(error), _) => return reply.raw(error),
        (None, 0) => return reply.null_array(),
        (None, count) if reply.protocol == Protocol::Resp3 => reply.map(count),
        (None, count) => reply.array(count),
    }
    found().flat_map(|one| raw_reply::items(one)).for_each(|item| reply.raw(item));
}
