//! Runs one request that was admitted: locks its slots, runs its handler, and records its statistics.
//!
//! The steps share one [`Cx`]. It is large, and copying it costs more than locking a slot. So the steps are inlined,
//! and only borrow it.

use std::sync::atomic::Ordering;

use super::admission::is_write;
use super::call::run_handler;
use super::context::{BlockMode, Cx};
use super::delays::{Access, SLOTS_BUSY};
use super::dispatch::{BatchRunner, NotRun};
use super::refusal::Refusal;
use super::replication::{copy_check, relay, unacknowledged};
use super::request::Request;
use super::required_slots::RequiredSlots;
use super::slot_locks::reply_busy;
use super::spec::ALLOW_BUSY;
use super::statistics::{self, Traffic};
use super::{blocking, cold_values, effects, index_waits, key_events, log_space, reply_memory};
use crate::base::clock::{self, RawTicks};
use crate::engine::clients::flag;
use crate::engine::command_keyspace::Rerun;
use crate::engine::locks::global_lock::{ExclusiveGuard, SharedGuard};
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::{CommandKeyspace, ExpiryTime, OnExpired, Session};
use crate::resp::ReplyWriter;
use crate::store::blocked_clients::ReadyKey;

/// The output of a client. Messages can come before the reply to the running request.
pub(super) struct Output<'o> {
    pub bytes: &'o mut Vec<u8>,
    pub reply_start: &'o mut usize,
}

impl<'e> BatchRunner<'e> {
    /// Returns the time at which the command ended. If a long command holds a needed slot, changes nothing and returns
    /// [`NotRun::Delayed`].
    #[inline]
    pub(super) fn execute(
        self,
        session: &mut Session,
        request: Request<'_>,
        request_bytes: usize,
        Output { bytes: out, reply_start }: Output<'_>,
        shared_guard: &mut Option<SharedGuard<'e>>,
        started: RawTicks,
    ) -> Result<RawTicks, NotRun> {
        let Request { command, args, .. } = request;
        let (mut exclusive_guard, mut unserved_keys, attached_before) = (None, Vec::new(), session.attachments.bytes());
        let (failed, rerun) = {
            let (worker, engine) = (self.worker, self.engine);
            let mut cx = Cx {
                worker,
                lookup: self.lookup,
                keyspace: CommandKeyspace::new(
                    &engine.keyspace,
                    &worker.stats,
                    session.db,
                    worker.now_ms,
                    worker.access_clock,
                    !session.no_touch,
                    Propagator::for_engine(engine, worker.effect_sink(), worker.index, is_write(session, command)),
                ),
                reply: ReplyWriter::new(out, session.protocol),
                session,
                command,
                in_exec: false,
                script: None,
                block_mode: BlockMode::Allowed,
                bus_delay: None,
            };
            cx.keyspace.notifications.enabled_events = worker.enabled_events();
            self.set_expiry_rules(&mut cx, request);
            let locked = self.lock(&mut cx, request, shared_guard, &mut exclusive_guard)?;
            let failed = self.run_locked(&mut cx, args, locked, reply_start, &mut unserved_keys)?;
            (failed, cx.keyspace.slots.rerun)
        };
        // Relay the command while the global lock is still held. Then a thread with the exclusive lock sees both the
        // change and the relayed command, or neither.
        self.relay_from_primary(session, &[]);
        if exclusive_guard.take().is_some() {
            *shared_guard = self.relock_shared();
        }
        if !unserved_keys.is_empty() {
            match shared_guard {
                Some(_) => blocking::serve_after_unlock(self.worker, self.lookup, unserved_keys),
                None => self.worker.unserved_keys.borrow_mut().add(unserved_keys),
            }
        }
        if let Some(rerun) = rerun {
            return Err(NotRun::Delayed(match rerun {
                Rerun::ReplyMemory => reply_memory::RETRY,
                Rerun::NextStep => index_waits::NEXT_STEP,
                Rerun::Elsewhere => super::delays::DelayReason::Elsewhere,
                Rerun::Held => super::delays::DelayReason::Held,
                Rerun::ColdValues => super::delays::DelayReason::ColdValues,
                Rerun::MissedSlot => {
                    session.reserve_slots(&self.worker.engine).reserve_all_slots();
                    SLOTS_BUSY
                }
            }));
        }
        let (ended, reply_bytes) =
            (clock::raw_ticks(), session.output_len(out).saturating_sub(*reply_start + attached_before));
        let (took_ns, traffic) = (ended.nanos_since(started), Traffic { request_bytes, reply_bytes });
        statistics::record_traffic(self.worker, session, command, args, took_ns, traffic);
        statistics::record_call(self.worker, session, command, args, took_ns, failed);
        Ok(ended)
    }

    #[inline(always)]
    fn set_expiry_rules(self, cx: &mut Cx<'_>, request: Request<'_>) {
        // A write that was admitted just before a pause began must run as usual.
        if self.access_during_pause(cx.session, request) == Some(Access::Reads) {
            cx.keyspace.on_expired = OnExpired::Keep;
        }
        if self.engine.is_replica() || cx.session.must_obey() {
            set_replica_expiry(cx);
        } else if self.worker.config().import_mode {
            set_import_expiry(cx);
        }
    }

    /// Locks the slots of the request. Returns false if a busy script prevents this.
    #[inline(always)]
    fn lock<'c>(
        self,
        cx: &mut Cx<'c>,
        request: Request<'_>,
        shared_guard: &mut Option<SharedGuard<'e>>,
        exclusive_guard: &mut Option<ExclusiveGuard<'e>>,
    ) -> Result<bool, NotRun>
    where
        'e: 'c,
    {
        let (busy, command) = (self.engine.scripting.busy.busy_flag(), request.command);
        let mut lock_timeout = match &cx.session.slot_reservation {
            None if cx.session.cannot_be_delayed() => LockTimeout::never(busy),
            None => LockTimeout::for_slots(busy),
            Some(_) => LockTimeout::for_retry(busy),
        };
        cx.keyspace.slots.waits_for_locks = cx.session.cannot_be_delayed();
        // Most commands need the global lock. Commands with `ALLOW_BUSY` run without it if a busy script holds it.
        if shared_guard.is_none() && !command.has(ALLOW_BUSY) {
            *shared_guard = self.relock_shared();
        }
        let locked = match request.slots(self.worker, cx.session, &mut cx.script) {
            RequiredSlots::None => shared_guard.is_some() || command.has(ALLOW_BUSY),
            _ if shared_guard.is_none() => false,
            RequiredSlots::One(location) => {
                cx.keyspace.known_keys.set_only(request.single_key(), location);
                cx.keyspace.slots.lock_one(location.slot, || lock_timeout.keep_waiting())
            }
            RequiredSlots::Several(slots, keys) => {
                cx.keyspace.known_keys = keys;
                self.lock_slots(cx, slots, &mut lock_timeout)
            }
            RequiredSlots::Serial(slots) => self.lock_serial(cx, request.args, slots, &mut lock_timeout),
            RequiredSlots::All => self.lock_all_slots(cx, request, shared_guard, exclusive_guard),
        };
        if !locked && (!busy.load(Ordering::Acquire) || command.has(ALLOW_BUSY)) {
            if request.key_location.is_some() && shared_guard.is_some() {
                let slot = cx.keyspace.locate(request.single_key()).slot;
                cx.session.reserve_slots(&self.worker.engine).reserve_slots(slot, &[slot]);
            }
            return Err(NotRun::Delayed(SLOTS_BUSY));
        }
        Ok(locked)
    }

    /// Checks the slots and runs the handler. Replies BUSY instead if the slots are not `locked`. Returns true if the
    /// reply is an error.
    #[inline(always)]
    fn run_locked(
        self,
        cx: &mut Cx<'_>,
        args: &[&[u8]],
        locked: bool,
        reply_start: &mut usize,
        unserved_keys: &mut Vec<ReadyKey>,
    ) -> Result<bool, NotRun> {
        let needs_acks = self.worker.config().replica_acks > 0 && locked;
        let ack_term = if needs_acks { unacknowledged::term_of(cx) } else { None };
        if locked && let Err(not_run) = self.check_slots(cx, args) {
            if let Some(term) = ack_term.filter(|_| unacknowledged::shows_missing_key(&not_run)) {
                unacknowledged::note_dependency(cx, term);
            }
            return Err(not_run);
        }
        if self.engine.keyspace.has_tiers() && locked {
            cold_values::load_for_request(cx, args)?;
        }
        if locked
            && cx.keyspace.pending_effects.propagator().is_some_and(|propagator| propagator.may_write)
            && let Err(error) = log_space::reserve_for_request(cx, cx.command, args)
        {
            return Err(self.delay_or_refuse(cx.session, Refusal::Log(effects::log_stopped_error(cx, error))));
        }
        if cx.session.is_from_primary() {
            if relay::is_outdated(cx.session) {
                return Err(NotRun::Delayed(SLOTS_BUSY));
            }
            relay::before_request(self.worker, cx.session, cx.command);
        }
        // The command sees all changes from before the lock. So their messages must come before its reply.
        if cx.session.handle.has_messages() {
            cx.session.write_new_messages(&mut cx.reply);
            *reply_start = cx.reply.len();
        }
        let failed = if locked { run_handler(cx, args) } else { reply_busy(cx) };
        if cx.keyspace.notifications.has_ready_keys() {
            *unserved_keys = blocking::serve_blocked_clients(cx);
            key_events::publish_events(cx);
        }
        if cx.keyspace.slots.rerun.is_some() {
            cx.reply.truncate(*reply_start);
            cx.session.attachments.truncate(*reply_start);
        } else if let Some(term) = ack_term {
            unacknowledged::note_dependency(cx, term);
        }
        Ok(failed)
    }
}

/// Sets how a command treats expired keys on a replica, where the primary decides when keys expire. Commands of the
/// primary ignore expiry times. Reads hide expired keys but do not remove them. Writes of clients on a writable replica
/// remove the expired keys that they access.
#[cold]
fn set_replica_expiry(cx: &mut Cx<'_>) {
    if cx.session.must_obey() {
        cx.keyspace.expiry_time = ExpiryTime::Replay;
    } else if cx.config().replica_read_only || !is_write(cx.session, cx.command) {
        cx.keyspace.on_expired = OnExpired::Keep;
    } else {
        copy_check::begin_local_write(cx);
    }
}

/// Sets how a command treats expired keys with `import-mode`.
#[cold]
fn set_import_expiry(cx: &mut Cx<'_>) {
    cx.keyspace.on_expired = OnExpired::RemoveIfWritten;
    if cx.session.handle.has_flag(flag::IMPORT_SOURCE) {
        cx.keyspace.expiry_time = ExpiryTime::Import;
    }
}
