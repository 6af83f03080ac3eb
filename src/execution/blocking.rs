//! Commands that block their client until a key has data, such as BLPOP: how a client is blocked, and how it is served.
//!
//! If a handler finds no data, it calls [`Cx::block_on_keys`]. This puts the client into the queue of each of its keys.
//! Later, another command changes such a key and propagates its effect. Then [`serve_blocked_clients`] runs the blocked
//! commands again, in the order of the queue. The blocked commands run under the locks of the command that changed the
//! key, but each blocked command has its own effect.
//!
//! A blocked command may need slots that are not locked. Then [`serve_after_unlock`] serves this client and the clients
//! behind it in the queue, directly after the locks are released. A blocked command can also change keys that other
//! clients are blocked on. So both functions continue until there are no more clients to serve.
//!
//! A client that is blocked on several keys never takes data for which another client has waited longer.

use std::collections::VecDeque;
use std::sync::Arc;

use smallvec::SmallVec;

use super::across::turns;
use super::admission::{Admission, Caller};
use super::call::run_handler;
use super::context::{BlockMode, CommandResult, Cx};
use super::effects;
use super::key_events;
use super::keys::add_slots;
use super::log_space::reserve_for_request;
use super::lookup::CommandLookup;
use super::redirect;
use super::registry::{self, CommandId};
use super::replication::copy_check;
use super::spec::WRITE;
use super::statistics;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::long_double::LongDouble;
use crate::base::number::parse_i64;
use crate::cluster::Topology;
use crate::engine::clients::ClientHandle;
use crate::engine::clients::blocking::{BlockedCall, BlockedClient};
use crate::engine::clients::session::{BlockedOn, ReplyMode};
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::locks::slot_reservations::SlotReservation;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::{CommandKeyspace, OnExpired, Session, Worker};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::blocked_clients::ReadyKey;

const TIMEOUT_OUT_OF_RANGE: ReplyError = ReplyError::new("ERR timeout is out of range");
const NEGATIVE_TIMEOUT: ReplyError = ReplyError::new("ERR timeout is negative");

/// Parses a timeout in seconds, which may have a fraction. Returns the deadline on the clock of `now_ms`. Returns
/// `None` for a timeout of 0, which means no deadline.
pub fn deadline_from_seconds(now_ms: u64, text: &[u8]) -> Result<Option<u64>, ReplyError> {
    let number = LongDouble::parse(text).ok_or(ReplyError::new("ERR timeout is not a float or out of range"))?;
    let timeout_ms = number.seconds_to_ms().ok_or(TIMEOUT_OUT_OF_RANGE)?;
    deadline_after(now_ms, timeout_ms)
}

/// Like [`deadline_from_seconds`], for a timeout in whole milliseconds.
pub fn deadline_from_ms(now_ms: u64, text: &[u8]) -> Result<Option<u64>, ReplyError> {
    let timeout_ms = parse_i64(text).ok_or(ReplyError::new("ERR timeout is not an integer or out of range"))?;
    deadline_after(now_ms, timeout_ms)
}

fn deadline_after(now_ms: u64, timeout_ms: i64) -> Result<Option<u64>, ReplyError> {
    match timeout_ms {
        0 => Ok(None),
        ..0 => Err(NEGATIVE_TIMEOUT),
        _ => (now_ms as i64)
            .checked_add(timeout_ms)
            .map(|deadline_ms| Some(deadline_ms as u64))
            .ok_or(TIMEOUT_OUT_OF_RANGE),
    }
}

/// The keys that a client is blocked on, and the command that runs again when they change.
pub struct BlockRequest<'a> {
    /// The command that runs again when a key has changed. It has the same keys as the current command.
    pub retry_args: &'a [&'a [u8]],
    /// The keys that can have data for the command.
    pub keys: &'a [&'a [u8]],
    /// The command only runs again if a key has this type.
    pub value_type: ValueType,
    /// The command also runs again if a key is deleted or its type changes.
    pub unblock_on_nokey: bool,
    /// A value of `clock::steady_ms`. `None` means no deadline.
    pub deadline_ms: Option<u64>,
}

impl Cx<'_> {
    /// Returns true if the client must not be blocked, for example in a transaction. Then the command replies as after
    /// a timeout.
    pub fn denies_blocking(&self) -> bool {
        self.in_exec || self.block_mode == BlockMode::Denied
    }

    /// Blocks the client of a command that found no data. If the client must not be blocked, replies as after a
    /// timeout.
    pub fn block_on_keys(&mut self, request: &BlockRequest<'_>) -> CommandResult {
        if self.denies_blocking() {
            self.reply.null_array();
            return Ok(());
        }
        if self.block_mode != BlockMode::Allowed {
            self.block_mode = BlockMode::RetryFailed;
            return Ok(());
        }
        let mut slots = SmallVec::new();
        add_slots(self.keyspace.placement(), self.command, request.retry_args, &mut slots);
        slots.sort_unstable();
        slots.dedup();
        let blocked_call = BlockedCall {
            client: self.session.handle.clone(),
            command: self.command.id.0,
            arguments: request.retry_args.iter().map(|argument| argument.to_vec()).collect(),
            keys: request.keys.iter().map(|key| (self.keyspace.locate(key).slot, key.to_vec())).collect(),
            multi_slot_wait: (slots.len() > 1).then(|| self.engine().multi_slot_waits.add()),
            slots: slots.into_iter().collect(),
            value_type: request.value_type,
            unblock_on_nokey: request.unblock_on_nokey,
            deadline_ms: request.deadline_ms,
            db: self.keyspace.db,
            protocol: self.session.protocol,
            no_touch: self.session.no_touch,
            tracks_reads: self.session.tracking.as_ref().is_some_and(|tracking| tracking.tracks_reads()),
            no_reply: matches!(self.session.reply_mode, ReplyMode::Off | ReplyMode::Skip),
            user: self.session.user().cloned(),
            users_generation: self.session.users_generation(),
        };
        let (ticket, keyspace) = (self.engine().next_wait_ticket(), &mut self.keyspace);
        let blocked = BlockedClient::block(blocked_call, ticket, |id, work| work(keyspace.slots.slot(id)));
        self.session.blocked_on = Some(BlockedOn::Keys(blocked));
        Ok(())
    }

    /// Lets the command run again after this time, even if no key changes. Call it after each [`Cx::block_on_keys`].
    pub fn retry_blocked_after(&self, delay_ms: u64) {
        let blocked = self.session.handle.blocked_on_keys.lock().clone();
        if let Some(blocked) = blocked {
            blocked.retry_at(clock::steady_ms().saturating_add(delay_ms));
        }
    }
}

// ---- serving ------------------------------------------------------------------------------------------------------

/// Serves the clients blocked on keys that the current command has changed. If a client needs a slot that is not
/// locked, its key is returned for [`serve_after_unlock`].
#[cold]
pub fn serve_blocked_clients(cx: &mut Cx<'_>) -> Vec<ReadyKey> {
    // Refresh the time: after a long transaction, its new keys may already have expired.
    cx.keyspace.refresh_time();
    let mut unserved_keys = Vec::new();
    let mut ready = VecDeque::from(cx.keyspace.notifications.take_ready_keys());
    while let Some(ready_key) = ready.pop_front() {
        let is_locked = cx.keyspace.slots.is_locked(cx.keyspace.slot_of(ready_key.db, &ready_key.key));
        if !is_locked || serve_key(cx, &ready_key, &mut 0).is_some() {
            unserved_keys.push(ready_key);
        }
        ready.extend(cx.keyspace.notifications.take_ready_keys());
    }
    unserved_keys
}

/// Serves the clients blocked on one key, in queue order. `after` is the ticket (queue position) of the last handled
/// client, and is updated. If a client needs a slot that is not locked, stops and returns all slots of that client.
/// If a locked slot is migrating, the clients are served when the migration has ended.
fn serve_key(cx: &mut Cx<'_>, ready_key: &ReadyKey, after: &mut u64) -> Option<SmallVec<[SlotId; 4]>> {
    if cx.keyspace.slots.has_migrating_slot() {
        cx.engine().slots.serve_after_migration(ready_key);
        return None;
    }
    loop {
        let mut seen = *after;
        let blocked = next_client(cx, ready_key, &mut seen)?;
        // The command could take data for which another client has waited longer. That client must be served first.
        let mut first = blocked.clone();
        while holds_slots_of(cx, &first)
            && let Some(earlier) = earlier_client(cx, &first)
        {
            first = earlier;
        }
        if !holds_slots_of(cx, &first) {
            return Some(first.call.slots.clone());
        }
        if first.ticket() != blocked.ticket() {
            retry_call(cx, &first);
            if !first.is_waiting() {
                continue;
            }
        }
        *after = seen;
        retry_call(cx, &blocked);
    }
}

fn holds_slots_of(cx: &Cx<'_>, blocked: &BlockedClient) -> bool {
    blocked.call.slots.iter().all(|slot| cx.keyspace.slots.is_locked(*slot))
}

/// Returns a client that has waited longer than `blocked` and competes for the same data. All slots of `blocked` must
/// be locked.
fn earlier_client(cx: &mut Cx<'_>, blocked: &BlockedClient) -> Option<Arc<BlockedClient>> {
    let call = &blocked.call;
    if !matches!(call.value_type, ValueType::List | ValueType::Zset) {
        // Reading a stream takes no data from other clients.
        return None;
    }
    // After a change of the rules, a client has stopped waiting, and its keys can have other slots.
    call.keys.iter().filter(|_| blocked.is_waiting()).find_map(|(id, key)| {
        cx.keyspace.value_type(call.db, key).filter(|kind| *kind == call.value_type)?;
        let blocked_clients = cx.keyspace.slots.slot(*id).blocked_clients()?;
        let mut after = 0;
        loop {
            let queued =
                blocked_clients.next_client(call.db, key, after).filter(|queued| queued.ticket < blocked.ticket())?;
            after = queued.ticket;
            let earlier = BlockedClient::from_handle(&queued.client);
            if let Some(earlier) =
                earlier.filter(|earlier| earlier.call.value_type == call.value_type && earlier.is_waiting())
            {
                return Some(earlier);
            }
        }
    })
}

/// Serves the clients that are blocked on these keys. The caller must hold the global lock shared, and no slot. If a
/// long command or a transaction holds a needed slot, stores the key in [`Worker::unserved_keys`].
pub fn serve_after_unlock(worker: &Worker, lookup: &CommandLookup, keys: Vec<ReadyKey>) {
    let mut keys = VecDeque::from(keys);
    while let Some(ready_key) = keys.pop_front() {
        let key_slot = worker.engine.keyspace.placement(ready_key.db).slot(&ready_key.key);
        let (mut slots, mut after) = (SmallVec::from_slice(&[key_slot]), 0);
        loop {
            let before = after;
            let served = with_locked_slots(worker, lookup, &mut slots, |cx| {
                let is_held = turns::must_serve_later(worker, &cx.keyspace.slots);
                (!is_held).then(|| (serve_key(cx, &ready_key, &mut after), serve_blocked_clients(cx)))
            });
            let (needed, ready) = match served {
                Ok(Some(served)) => served,
                Ok(None) => break worker.unserved_keys.borrow_mut().add([ready_key]),
                Err(slot) => {
                    let mut unserved_keys = worker.unserved_keys.borrow_mut();
                    let reservation = unserved_keys.slot_reservation.get_or_insert_with(|| {
                        SlotReservation::new(&worker.engine, &Arc::new(ClientHandle::placeholder()))
                    });
                    reservation.reserve_slots(slot, &slots);
                    unserved_keys.add([ready_key]);
                    break;
                }
            };
            keys.extend(ready);
            let Some(needed) = needed else { break };
            if after != before {
                slots = SmallVec::from_slice(&[key_slot]);
            }
            slots.extend(needed);
        }
    }
}

/// Runs `work` while these slots are locked. If a long command holds one of them, returns this slot as the error.
pub fn with_locked_slots<R>(
    worker: &Worker,
    lookup: &CommandLookup,
    slots: &mut SmallVec<[SlotId; 16]>,
    work: impl FnOnce(&mut Cx<'_>) -> R,
) -> Result<R, SlotId> {
    let propagator = Propagator::for_engine(&worker.engine, worker.effect_sink(), worker.index, true);
    let now_ms = clock::unix_ms();
    let access_clock = worker.engine.keyspace.access_clock(now_ms);
    let mut keyspace =
        CommandKeyspace::new(&worker.engine.keyspace, &worker.stats, 0, now_ms, access_clock, true, propagator);
    keyspace.notifications.enabled_events = worker.enabled_events();
    keyspace.on_expired = OnExpired::for_role(worker.engine.is_replica(), worker.config().import_mode);
    let mut lock_timeout = LockTimeout::for_slots(worker.engine.scripting.busy.busy_flag());
    keyspace.slots.lock_several(slots, || lock_timeout.keep_waiting())?;
    let handle = Arc::new(ClientHandle::placeholder());
    let mut out = Vec::new();
    let mut cx = Cx {
        worker,
        lookup,
        session: &mut Session::trusted(handle),
        keyspace,
        reply: ReplyWriter::new(&mut out, Protocol::Resp2),
        command: registry::by_id(CommandId(0)),
        in_exec: false,
        script: None,
        block_mode: BlockMode::Denied,
        bus_delay: None,
    };
    let result = work(&mut cx);
    key_events::publish_events(&mut cx);
    Ok(result)
}

/// Returns the next blocked client whose command must run again. The search starts after the ticket (queue position)
/// `after`, and updates it.
fn next_client(cx: &mut Cx<'_>, ready_key: &ReadyKey, after: &mut u64) -> Option<Arc<BlockedClient>> {
    if cx.keyspace.expire_if_needed(ready_key.db, &ready_key.key) {
        // If this fails, the log has stopped and the later writes fail as well. So the error can be ignored here.
        let _ = cx.keyspace.propagate();
    }
    let kind = cx.keyspace.value_type(ready_key.db, &ready_key.key);
    let id = cx.keyspace.slot_of(ready_key.db, &ready_key.key);
    let blocked_clients = cx.keyspace.slots.slot(id).blocked_clients()?;
    if kind.is_none() && !blocked_clients.has_nokey_clients(ready_key.db, &ready_key.key) {
        return None;
    }
    loop {
        let queued = blocked_clients.next_client(ready_key.db, &ready_key.key, *after)?;
        *after = queued.ticket;
        if let Some(blocked) = BlockedClient::from_handle(&queued.client)
            && (queued.unblock_on_nokey || kind == Some(blocked.call.value_type))
        {
            return Some(blocked);
        }
    }
}

/// Runs the command of a blocked client again. If there is still no data, the client stays blocked. Otherwise it gets
/// the reply. All slots of the client must be locked.
fn retry_call(cx: &mut Cx<'_>, blocked: &Arc<BlockedClient>) {
    if !blocked.start_serving(clock::steady_ms()) {
        return;
    }
    let call = &blocked.call;
    let mut session = Session::trusted(call.client.clone());
    session.db = call.db;
    session.protocol = call.protocol;
    session.no_touch = call.no_touch;
    session.tracking = call.tracks_reads.then(Box::default);
    let before = (cx.command, cx.reply.protocol, cx.block_mode, cx.keyspace.db);
    std::mem::swap(cx.session, &mut session);
    cx.command = registry::by_id(CommandId(call.command));
    cx.reply.protocol = call.protocol;
    cx.block_mode = BlockMode::Retry;
    cx.keyspace.switch_client(call.db, !call.no_touch);

    let args: SmallVec<[&[u8]; 8]> = call.arguments.iter().map(Vec::as_slice).collect();
    let (start, started) = (cx.reply.len(), clock::ticks());
    let admission = Admission { worker: cx.worker };
    let admitted = admission.admit(Caller::BlockedClient(call), cx.session, cx.command, &args);
    let admitted = admitted.and_then(|()| check_migration(cx, call, &args));
    let stats = &cx.worker.stats.commands[cx.command.id.index()];
    if let Err(error) = &admitted {
        cx.engine().statistics.count_error(error.code());
        stats.rejected_calls.add(1);
        cx.reply.error(error);
    } else if let Err(refusal) = reserve_for_request(cx, cx.command, &args) {
        let error = effects::log_stopped_error(cx, refusal);
        cx.engine().statistics.count_error(error.code());
        stats.failed_calls.add(1);
        cx.reply.error(&error);
    } else {
        if cx.command.has(WRITE) {
            copy_check::begin_local_write(cx);
        }
        stats.failed_calls.add(u64::from(run_handler(cx, &args)));
    }
    let (reply, took_ns) = (cx.reply.split_off(start), clock::ticks().nanos_since(started));
    if cx.block_mode == BlockMode::RetryFailed {
        blocked.add_run_time(took_ns);
        blocked.resume_waiting(clock::steady_ms());
    } else {
        if admitted.is_ok() {
            statistics::record_unblocked(cx.worker, cx.session, blocked, took_ns, reply.len());
        }
        // The client may get its invalidations on another connection. That connection must not wait for the batch.
        cx.worker.wakes.borrow_mut().wake_all();
        let keyspace = &mut cx.keyspace;
        blocked.reply(reply, |id, work| work(keyspace.slots.slot(id)));
    }

    (cx.command, cx.reply.protocol, cx.block_mode, cx.keyspace.db) = before;
    std::mem::swap(cx.session, &mut session);
}

/// Returns a redirection if keys of a blocked command have moved to another node of the cluster.
fn check_migration(cx: &mut Cx<'_>, call: &BlockedCall, args: &[&[u8]]) -> Result<(), ReplyError> {
    let slot = call.slots[0];
    let may_have_left = |topology: Arc<Topology>| {
        let is_here = topology.is_in_my_shard(slot) || topology.is_importing(slot);
        !is_here || topology.migrating_to(slot).is_some() || topology.moving.overdue.contains(slot)
    };
    if !cx.engine().cluster.topology().is_some_and(may_have_left) {
        return Ok(());
    }
    let exists = |db, key: &[u8]| cx.keyspace.value_type(db, key).is_some();
    let checked = redirect::check(cx.worker, cx.session, cx.command, args, exists);
    checked.map(drop).map_err(|unserved| unserved.into_reply(cx.engine(), &cx.session.handle))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts() {
        let text = |error: ReplyError| error.text().into_owned();
        for (written, expected) in [
            ("0", Ok(None)),
            ("0.0000001", Ok(Some(1001))),
            ("1.5", Ok(Some(2500))),
            ("0x10", Ok(Some(17_000))),
            ("-1", Err("ERR timeout is negative")),
            ("-0.001", Ok(None)),
            ("-0.0011", Err("ERR timeout is negative")),
            ("x", Err("ERR timeout is not a float or out of range")),
            ("inf", Err("ERR timeout is out of range")),
            ("9223372036854775", Err("ERR timeout is out of range")),
            ("1e30", Err("ERR timeout is out of range")),
        ] {
            assert_eq!(
                deadline_from_seconds(1000, written.as_bytes()).map_err(text),
                expected.map_err(str::to_owned),
                "{written}"
            );
        }
        assert_eq!(deadline_from_ms(1000, b"5").map_err(text), Ok(Some(1005)));
        assert_eq!(
            deadline_from_ms(1000, b"1.5").map_err(text).unwrap_err(),
            "ERR timeout is not an integer or out of range"
        );
    }
}
