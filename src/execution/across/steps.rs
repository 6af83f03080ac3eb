//! Runs the steps of a part, like the queue of EXEC. The caller has locked the slots, and propagates the effects.

use std::sync::LazyLock;

use super::part::{Part, Step, StepKind};
use super::{FETCHED_BYTES_MAX, TOO_LARGE};
use crate::base::key_slot::SlotId;
use crate::base::number::parse_u64;
use crate::engine::messages::notify;
use crate::engine::propagation::effect::Effect;
use crate::execution::call::run_handler;
use crate::execution::linked_slots::SPLIT_LINK;
use crate::execution::registry::Command;
use crate::execution::spec::{RUNS_SCRIPT, WRITE};
use crate::execution::transactions::run_queued;
use crate::execution::undo::undo_if_refused;
use crate::execution::{CommandLookup, CommandResult, Cx, effects, statistics};
use crate::rdb::convert::to_rdb_value;
use crate::rdb::payload;
use crate::resp::ReplyError;
use crate::store::entry_table::CURSOR_END;
use crate::store::placement::{Rule, Rules};
use crate::store::series::series_of;
use crate::store::stream::Stream;
use crate::store::{EntryRef, ValueType};

/// [`StepKind::Outline`] copies a value up to this size.
const OUTLINE_BYTES_MAX: usize = 1 << 10;

static DEFAULT_NAMES: LazyLock<CommandLookup> = LazyLock::new(CommandLookup::with_default_names);

pub(super) fn command_of(lookup: &CommandLookup, step: &Step<'_>) -> Result<Option<&'static Command>, ReplyError> {
    if !step.kind.has_command() {
        return Ok(None);
    }
    let lookup = if step.kind == StepKind::Derived { &DEFAULT_NAMES } else { lookup };
    let command = lookup.resolve(&step.words).map_err(|unknown| unknown.error(&step.words))?;
    let is_valid = command.spec.accepts(step.words.len());
    is_valid.then_some(Some(command)).ok_or_else(|| ReplyError::wrong_arity(&command.full_name))
}

/// Replies with an array. After an error, nothing has changed.
pub(super) fn run_steps(cx: &mut Cx<'_>, part: &Part<'_>) -> CommandResult {
    let before = (cx.command, cx.session.db, cx.reply.protocol, cx.keyspace.changes, cx.session.accepts_attachments);
    let may_write = |step| command_of(cx.lookup, step).is_ok_and(|it| it.is_some_and(|it| it.has(WRITE | RUNS_SCRIPT)));
    cx.session.has_writes_in_exec = part.steps.iter().any(may_write) || cx.session.hold.is_none();
    (cx.in_exec, cx.reply.protocol, cx.session.accepts_attachments) = (true, part.protocol, false);
    cx.reply.array(part.steps.iter().filter(|step| step.kind.has_reply()).count());
    let mut fetched_bytes = 0;
    cx.session.runs_part = true;
    let outcome = part.steps.iter().try_for_each(|step| {
        (cx.session.db, cx.keyspace.db, cx.keyspace.effect) = (step.db, step.db, Effect::default());
        let had_refusal = cx.keyspace.pending_effects.refusal().is_some();
        run_step(cx, step, &mut fetched_bytes)?;
        let refusal = if had_refusal { None } else { undo_if_refused(cx) };
        refusal.map_or(Ok(()), |refusal| Err(effects::log_stopped_error(cx, refusal)))
    });
    cx.worker.broadcast_invalidations();
    cx.session.runs_part = false;
    (cx.in_exec, cx.bus_delay, cx.session.blocked_on, cx.keyspace.effect) = (false, None, None, Effect::default());
    (cx.command, cx.keyspace.db, cx.reply.protocol, cx.keyspace.changes, cx.session.accepts_attachments) = before;
    cx.session.select(cx.keyspace.db);
    outcome
}

fn run_step(cx: &mut Cx<'_>, step: &Step<'_>, fetched_bytes: &mut usize) -> CommandResult {
    let words = &step.words[..];
    match command_of(cx.lookup, step) {
        Ok(command) => cx.command = command.unwrap_or(cx.command),
        // Only the successor of a primary can have other names for its commands.
        Err(error) => {
            if step.kind.has_reply() {
                cx.reply.error(&error);
            }
            return Ok(());
        }
    }
    match step.kind {
        StepKind::Run => run_queued(cx, words),
        StepKind::Derived => _ = run_handler(cx, words),
        StepKind::Count => statistics::record_call(cx.worker, cx.session, cx.command, words, 0, false),
        StepKind::Put => put(cx, words),
        StepKind::Event if cx.engine().may_have_event_subscribers() => {
            let (name, wakes) = (String::from_utf8_lossy(words[1]), &mut cx.worker.wakes.borrow_mut());
            notify::publish(cx.engine(), cx.worker.enabled_events(), step.db, &name, words[0], &words[2..], wakes);
        }
        StepKind::Event => {}
        StepKind::Publish => {
            let start = cx.reply.len();
            run_handler(cx, words);
            cx.reply.truncate(start);
        }
        StepKind::Track => cx.engine().tracking.track_read(cx.session.handle.id, words[0]),
        StepKind::Library => {
            let function = cx.engine().catalog.function(words[0]);
            cx.reply.bulk_or_null(function.as_ref().map(|function| &function.library.code[..]));
        }
        StepKind::State => {
            let state = key_state(cx, words[0])?;
            cx.reply.bulk(&state);
        }
        StepKind::Value | StepKind::Outline => return fetch(cx, step.kind, words[0], fetched_bytes),
        StepKind::Matching => return fetch_matching(cx, words[0], words[1], fetched_bytes),
    }
    Ok(())
}

fn put(cx: &mut Cx<'_>, words: &[&[u8]]) {
    let args: &[&[u8]] = match *words {
        [key, expiry, payload] => &[b"RESTORE", key, expiry, payload, b"REPLACE", b"ABSTTL"],
        _ => &[b"UNLINK", words[0]],
    };
    cx.command = DEFAULT_NAMES.resolve(args).expect("a command of the table");
    cx.keyspace.expire_if_needed(cx.keyspace.db, words[0]);
    let (start, events) = (cx.reply.len(), std::mem::take(&mut cx.keyspace.notifications.enabled_events));
    cx.session.stores_result = true;
    let has_failed = run_handler(cx, args);
    cx.session.stores_result = false;
    if has_failed && cx.keyspace.pending_effects.refusal().is_none() {
        let reason = cx.reply.bytes_after(start).trim_ascii_end().escape_ascii();
        tracing::error!("A transaction across shards cannot store the key \"{}\": {reason}", words[0].escape_ascii());
    }
    cx.reply.truncate(start);
    cx.keyspace.notifications.enabled_events = events;
}

/// Returns the bytes of a [`KeyState`](super::part::KeyState).
pub(super) fn key_state(cx: &mut Cx<'_>, key: &[u8]) -> Result<Vec<u8>, ReplyError> {
    let Some(entry) = cx.keyspace.peek(key) else { return Ok(Vec::new()) };
    let mut state = vec![entry.value_type() as u8];
    if entry.value_type() == ValueType::Stream {
        state.extend_from_slice(entry.load()?.downcast_large::<Stream>().entries.last_id.to_text().as_bytes());
    }
    Ok(state)
}

fn fetch(cx: &mut Cx<'_>, kind: StepKind, key: &[u8], fetched_bytes: &mut usize) -> CommandResult {
    let state = key_state(cx, key)?;
    let found =
        if kind == StepKind::Value && !state.is_empty() { cx.keyspace.read(key) } else { cx.keyspace.peek(key) };
    let Some(entry) = found.map(|entry| entry.load()).transpose()? else {
        cx.reply.null();
        return Ok(());
    };
    let bytes = entry.memory_bytes();
    let is_left_out = kind == StepKind::Outline && bytes > OUTLINE_BYTES_MAX;
    *fetched_bytes += if is_left_out { 0 } else { bytes };
    if *fetched_bytes > FETCHED_BYTES_MAX {
        return Err(TOO_LARGE);
    } else if has_links(entry) {
        return Err(SPLIT_LINK);
    }
    cx.reply.array(3);
    cx.reply.unsigned(entry.expiry_ms().unwrap_or(0));
    cx.reply.bulk(&if is_left_out { Vec::new() } else { payload::encode(to_rdb_value(entry), false) });
    cx.reply.bulk(&state);
    Ok(())
}

fn fetch_matching(cx: &mut Cx<'_>, prefix: &[u8], slot: &[u8], fetched_bytes: &mut usize) -> CommandResult {
    let (keyspace, db, mut keys) = (&cx.engine().keyspace, cx.keyspace.db, Vec::new());
    let slot = parse_u64(slot).and_then(|number| SlotId::new(number.try_into().ok()?)).ok_or(ReplyError::Syntax)?;
    let rules = [keyspace.rules.load().all(), &[Rule { db, prefix: prefix.to_vec(), slot }]].concat();
    let topology = cx.engine().cluster.topology().filter(|topology| topology.has_standalone_port());
    let Some(topology) = topology.filter(|_| Rules::new(rules).is_some()) else {
        return Err(ReplyError::new("ERR The rule overlaps another one, or a node with data has no standalone-port"));
    };
    // The keys of the shard with the slot stay there.
    for id in keyspace
        .slots_of(db)
        .with_keys
        .iter()
        .filter(|id| topology.has_whole_slot(*id) && !topology.has_whole_slot(slot))
    {
        let (table, mut cursor) = (cx.keyspace.slots.slot(id).db_or_empty(db), 0);
        while cursor < CURSOR_END {
            cursor = table.scan(cursor as u32, keyspace.hasher(), |entry| {
                keys.extend(entry.key().starts_with(prefix).then(|| entry.key().to_vec()));
            });
        }
    }
    cx.reply.array(2 * keys.len());
    keys.iter().try_for_each(|key| {
        cx.reply.bulk(key);
        fetch(cx, StepKind::Value, key, fetched_bytes)
    })
}

/// A copy of such a time series would lack its source and its destinations.
fn has_links(entry: EntryRef<'_>) -> bool {
    let series = entry.has_type(ValueType::TimeSeries).then(|| series_of(entry));
    series.is_some_and(|series| series.source().is_some() || !series.rules().is_empty())
}
