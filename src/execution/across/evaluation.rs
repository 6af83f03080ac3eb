//! Runs commands that need the values of several shards, on the node of their client. They get a keyspace of their own, with
//! copies of these values. Nobody else sees it. The changed keys, their events and the messages of scripts become steps.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use smallvec::SmallVec;

use crate::base::key_slot::SlotId;
use crate::base::{clock, random};
use crate::engine::clients::session::Evaluating;
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::messages::notify::KeyEvent;
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::engine::propagation::effect::Effect;
use crate::engine::script::{Isolation, Library};
use crate::engine::{CommandKeyspace, Session};
use crate::execution::call::run_handler;
use crate::execution::context::BlockMode;
use crate::execution::registry::Command;
use crate::execution::spec::{DENYOOM, PUBLISHES, READONLY, RUNS_SCRIPT, SCANS_SLOTS, WRITE};
use crate::execution::transactions::run_queued;
use crate::execution::{Cx, Executor, keys, scripts};
use crate::rdb::convert::{from_rdb_value, to_rdb_value};
use crate::rdb::payload::{self, PayloadBuffer};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::encoding_limits::EncodingLimits;
use crate::store::{DbIndex, Entry, Keyspace, StringEncoding, ValueType};

pub const UNDECLARED_KEY: ReplyError = ReplyError::new(
    "ERR Script attempted to access an undeclared key, and its keys are on several shards. Nothing has changed. Declare \
     the key, or use 'cairn cluster keep-together'",
);

/// A key as its shard has sent it.
pub struct Fetched<'f> {
    pub db: DbIndex,
    pub key: &'f [u8],
    /// The expiry or 0, and the payload. The payload is empty if the commands only replace the value.
    pub value: Option<(u64, &'f [u8])>,
    pub value_type: Option<u8>,
}

pub struct Change {
    /// The index among the fetched keys.
    pub key_number: usize,
    pub value: Option<(u64, Vec<u8>)>,
}

pub struct Evaluation {
    /// One for each call.
    pub replies: Vec<u8>,
    pub changes: Vec<Change>,
    pub events: Vec<KeyEvent>,
    /// The commands with which scripts have published, each with the number of its call.
    pub messages: Vec<(usize, Vec<Vec<u8>>)>,
    /// True if a script needs free memory. Then a shard with full memory refuses its part, as a single server would.
    pub needs_memory: bool,
}

pub enum NotEvaluated {
    /// Another script is running.
    Busy,
    /// A script has used this key, which was not fetched.
    Undeclared(DbIndex, Vec<u8>),
    /// Patterns have named these keys, which were not fetched.
    Wanted(BTreeSet<(DbIndex, Vec<u8>)>),
    Failed(ReplyError),
}

impl From<ReplyError> for NotEvaluated {
    fn from(error: ReplyError) -> NotEvaluated {
        NotEvaluated::Failed(error)
    }
}

impl Executor {
    /// Keeps the library of a function for evaluations, on a node that lacks it. `None` means that there is no such function.
    pub fn borrow_library(&self, function: &[u8], code: Option<&[u8]>) -> Result<(), ReplyError> {
        let engine = &self.worker.engine;
        let mut borrowed = engine.cluster.transactions.borrowed_libraries.lock();
        if borrowed.function(function).is_some_and(|known| Some(&known.library.code[..]) != code) {
            borrowed.clear_libraries();
        }
        let interpreter = engine.scripting.interpreter.get().filter(|_| borrowed.function(function).is_none());
        let Some((code, interpreter)) = code.zip(interpreter) else { return Ok(()) };
        let library = Library::load(&**interpreter, code, 0).map_err(ReplyError::Bytes)?;
        borrowed.insert(library.clone()).or_else(|_| {
            // An outdated library has one of its names.
            borrowed.clear_libraries();
            borrowed.insert(library).map_err(|reason| ReplyError::Text(reason.into()))
        })
    }

    pub fn evaluate(
        &mut self,
        session: &mut Session,
        fetched: &[Fetched<'_>],
        calls: &[(DbIndex, &'static Command, &[&[u8]])],
    ) -> Result<Evaluation, NotEvaluated> {
        let engine = self.worker.engine.clone();
        let _shared_guard = self.lock_shared(&engine).ok_or(NotEvaluated::Busy)?;
        let spare = engine.cluster.transactions.spare_keyspaces.lock().pop();
        let copy =
            spare.unwrap_or_else(|| Keyspace::new(engine.keyspace.database_count(), engine.keyspace.hasher().clone()));
        copy.rules.store(engine.keyspace.rules.load());
        // This makes the commands note their changed keys.
        copy.set_tracking_active(true);
        let mut slots: SmallVec<[SlotId; 16]> = fetched.iter().map(|it| copy.placement(it.db).slot(it.key)).collect();
        let keys = fetched.iter().map(|it| (it.db, it.key.to_vec())).collect();
        session.evaluating = Some(Box::new(Evaluating { keys, ..Evaluating::default() }));
        let (worker, db, tracking, mut replies) = (&self.worker, session.db, session.tracking.take(), Vec::new());
        let now_ms = clock::unix_ms();
        let mut cx = Cx {
            worker,
            lookup: self.lookup(),
            keyspace: CommandKeyspace::new(&copy, &worker.stats, db, now_ms, copy.access_clock(now_ms), true, None),
            reply: ReplyWriter::new(&mut replies, session.protocol),
            session,
            command: calls[0].1,
            in_exec: true,
            script: None,
            block_mode: BlockMode::Denied,
            bus_delay: None,
        };
        let outcome =
            worker.reply_room.run_job(|| lock(&mut cx, calls, &mut slots).and_then(|()| run(&mut cx, fetched, calls)));
        drop(cx);
        (session.evaluating, session.tracking) = (None, tracking);
        session.select(db);
        slots.iter().for_each(|slot| drop(copy.lock(*slot).take_all_dbs()));
        engine.cluster.transactions.spare_keyspaces.lock().push(copy);
        outcome.map(|evaluation| Evaluation { replies, ..evaluation })
    }
}

fn lock(
    cx: &mut Cx<'_>,
    calls: &[(DbIndex, &'static Command, &[&[u8]])],
    slots: &mut SmallVec<[SlotId; 16]>,
) -> Result<(), NotEvaluated> {
    let scripting = &cx.engine().scripting;
    let is_parallel =
        |command, args| scripts::find(cx.worker, command, args).is_some_and(|it| it.isolation() == Isolation::Parallel);
    let mut timeout = LockTimeout::for_slots(scripting.busy.busy_flag());
    if calls.iter().any(|(_, command, args)| command.has(RUNS_SCRIPT) && !is_parallel(command, args))
        && !cx.keyspace.slots.lock_serial(&scripting.serial_lock, || timeout.keep_waiting())
    {
        return Err(NotEvaluated::Busy);
    }
    cx.keyspace.slots.lock_several(slots, || true).map_err(|_| NotEvaluated::Busy)
}

fn run(
    cx: &mut Cx<'_>,
    fetched: &[Fetched<'_>],
    calls: &[(DbIndex, &'static Command, &[&[u8]])],
) -> Result<Evaluation, NotEvaluated> {
    fetched.iter().try_for_each(|fetched| load(cx, fetched))?;
    cx.keyspace.notifications.take_key_changes();
    let sequence_of =
        |cx: &mut Cx<'_>, it: &Fetched<'_>| cx.keyspace.slots.slot(cx.keyspace.slot_of(it.db, it.key)).sequence();
    let sequences: Vec<u64> = fetched.iter().map(|fetched| sequence_of(cx, fetched)).collect();
    cx.keyspace.notifications.enabled_events = cx.worker.enabled_events();
    cx.session.has_writes_in_exec = calls.iter().any(|(_, command, _)| command.has(WRITE | RUNS_SCRIPT));
    let mut needs_memory = false;
    for (db, command, args) in calls {
        (cx.session.db, cx.keyspace.db, cx.command, cx.keyspace.effect) = (*db, *db, command, Effect::default());
        // The shards count the other commands.
        if command.has(RUNS_SCRIPT) {
            run_queued(cx, args)
        } else {
            _ = run_handler(cx, args)
        }
        let state = cx.session.evaluating.as_mut().expect("the caller has set it");
        state.call_number += 1;
        needs_memory |= state.first_write_needs_memory.take().is_some_and(|needs_memory| {
            needs_memory && !scripts::allows_full_memory(cx.worker, command, args)
                || scripts::declares_need_for_memory(cx.worker, command, args)
        });
    }
    let Evaluating { undeclared, has_failed, messages, wanted, kill_error, .. } =
        *cx.session.evaluating.take().expect("the caller has set it");
    if let Some(error) = kill_error {
        return Err(error.into());
    } else if !wanted.is_empty() {
        return Err(NotEvaluated::Wanted(wanted));
    } else if let Some((db, key)) = undeclared {
        return Err(NotEvaluated::Undeclared(db, key));
    } else if has_failed {
        return Err(UNDECLARED_KEY.into());
    }
    let signalled: BTreeSet<Vec<u8>> =
        cx.keyspace.notifications.take_key_changes().keys.into_iter().map(|it| it.key).collect();
    let (mut events, mut changes) = (cx.keyspace.notifications.take_events(), Vec::new());
    for (key_number, (old, sequence)) in fetched.iter().zip(sequences).enumerate() {
        // The groups of a stream change without a signal.
        let may_have_changed = signalled.contains(old.key) || old.value_type == Some(ValueType::Stream as u8);
        if !may_have_changed || sequence_of(cx, old) == sequence {
            continue;
        }
        cx.keyspace.db = old.db;
        let entry = cx.keyspace.found_entry(old.key).map(|entry| entry.load()).transpose().map_err(ReplyError::from)?;
        let value = entry.map(|entry| (entry.expiry_ms().unwrap_or(0), payload::encode(to_rdb_value(entry), false)));
        let has_same_type = entry.map(|entry| entry.value_type() as u8) == old.value_type;
        let is_outline = old.value.is_some_and(|(_, payload)| payload.is_empty());
        events.retain(|it| !(is_outline && has_same_type && it.name == "type_changed" && it.key == old.key));
        if !(is_outline && entry.is_some_and(|entry| entry.is_string() && entry.value() == PLACEHOLDER.as_bytes())) {
            changes.push(Change { key_number, value });
        }
    }
    Ok(Evaluation { replies: Vec::new(), changes, events, messages, needs_memory })
}

/// The value of a copy whose large value stays on its shard, because the commands can only replace it. It is random, so
/// no real value equals it.
static PLACEHOLDER: LazyLock<String> = LazyLock::new(|| random::hex_id(16));

fn load(cx: &mut Cx<'_>, fetched: &Fetched<'_>) -> Result<(), ReplyError> {
    let Some((expiry_ms, bytes)) = fetched.value else { return Ok(()) };
    let (expiry_ms, access) = (Some(expiry_ms).filter(|time_ms| *time_ms > 0), cx.keyspace.new_key_lru());
    let entry = if bytes.is_empty() {
        Entry::new_string(fetched.key, PLACEHOLDER.as_bytes(), expiry_ms, StringEncoding::Auto, access)
    } else {
        let mut buffer = PayloadBuffer::with_limits(EncodingLimits::from_config(cx.config()));
        let value = payload::decode(bytes, i64::MAX as u64, &mut buffer).map_err(|_| ReplyError::UnreadableValue)?;
        from_rdb_value(fetched.key, value, expiry_ms, access)
    };
    cx.keyspace.db = fetched.db;
    cx.keyspace.put_with_clock(entry);
    Ok(())
}

impl Cx<'_> {
    /// Returns true if the command is evaluated without a key that one of its patterns names. It must treat the key as
    /// missing, and will run again with it.
    pub fn lacks_copy_of(&mut self, key: &[u8]) -> bool {
        let Some(state) = &mut self.session.evaluating else { return false };
        let named = (self.keyspace.db, key.to_vec());
        !state.keys.contains(&named) && {
            state.wanted.insert(named);
            true
        }
    }
}

/// What becomes of a command of a script during an evaluation.
pub(in crate::execution) enum ScriptCall {
    Runs,
    /// It has its reply, and runs with the parts.
    Deferred,
    Refused,
}

#[cold]
pub(in crate::execution) fn check_script_call(cx: &mut Cx<'_>, command: &Command, args: &[&[u8]]) -> ScriptCall {
    let (engine, db) = (cx.engine(), cx.keyspace.db);
    let state = cx.session.evaluating.as_mut().expect("an evaluation is running");
    if command.has(PUBLISHES) {
        state.messages.push((state.call_number, args.iter().map(|argument| argument.to_vec()).collect()));
        let kind =
            if command.spec.keys.is_empty() { SubscriptionKind::Channel } else { SubscriptionKind::ShardChannel };
        cx.reply.integer(engine.pubsub.receiver_count(kind, args[1]) as i64);
        return ScriptCall::Deferred;
    }
    let uses_any_key = command.has(SCANS_SLOTS)
        || command.needs_all_slots(args)
        || !command.has_keys() && command.has(WRITE | READONLY);
    let is_missing = |(db, key, _): &(DbIndex, &[u8], _)| {
        *db < engine.keyspace.database_count() && !state.keys.contains(&(*db, key.to_vec()))
    };
    let missing = keys::of_call(command, db, args).into_iter().find(is_missing);
    if !uses_any_key && missing.is_none() {
        if command.has(WRITE) {
            state.first_write_needs_memory.get_or_insert(command.has(DENYOOM));
        }
        return ScriptCall::Runs;
    } else if !std::mem::replace(&mut state.has_failed, true) {
        state.undeclared = missing.map(|(db, key, _)| (db, key.to_vec()));
    }
    ScriptCall::Refused
}
