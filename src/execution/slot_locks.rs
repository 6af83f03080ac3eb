//! Locks the slots that a command needs. Handles slots that a long command has locked, and slots that this node does
//! not serve.

use std::sync::atomic::{Ordering, fence};

use smallvec::SmallVec;

use super::across::turns;
use super::context::Cx;
use super::delays::{Access, DelayReason, HANDOVER, SLOTS_BUSY};
use super::dispatch::{BatchRunner, NotRun};
use super::queue;
use super::refusal::Refusal;
use super::registry::Command;
use super::request::Request;
use super::spec::{ALL_SLOTS, KEEPS_KEYS, READONLY, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, Spread, USES_HOLD, WRITE};
use super::{import_checks, keys, redirect, scripts};
use crate::base::key_slot::SlotId;
use crate::engine::locks::global_lock::{ExclusiveGuard, SharedGuard};
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::persistence_state::restriction;
use crate::engine::script::{Isolation, Runnable};
use crate::engine::{Engine, OnExpired};
use crate::resp::{ErrorClass, ReplyError};
use crate::store::DbIndex;

/// Returns true for a command that holds all slots only to look at them, such as KEYS, or INFO after it has found a slot
/// busy.
#[cold]
fn is_scan(command: &Command, args: &[&[u8]]) -> bool {
    command.has(KEEPS_KEYS) || command.has(SCANS_SLOTS) && !command.needs_all_slots(args)
}

impl<'e> BatchRunner<'e> {
    /// Locks the global lock shared. Returns `None` if a busy script holds it.
    #[inline]
    pub fn lock_shared(self) -> Option<SharedGuard<'e>> {
        if self.during_busy_script {
            return None;
        }
        self.engine.global_lock.lock_shared_unless(self.worker.index, self.engine.scripting.busy.busy_flag())
    }

    /// Like [`BatchRunner::lock_shared`], in the middle of a batch. Also returns `None` if the log was replaced while
    /// this worker did not hold the lock. Then the remaining requests of the batch start again, and their effects go to
    /// the new log.
    pub fn relock_shared(self) -> Option<SharedGuard<'e>> {
        self.lock_shared().filter(|_| self.worker.is_effect_sink_current())
    }

    /// Locks several slots. If a long command holds one of them, puts the client into the queues of all these slots and
    /// returns false.
    pub fn lock_slots(
        self,
        cx: &mut Cx<'_>,
        mut slots: SmallVec<[SlotId; 16]>,
        lock_timeout: &mut LockTimeout<'e>,
    ) -> bool {
        let busy = self.engine.scripting.busy.busy_flag();
        loop {
            if cx.session.cannot_be_delayed() {
                // A thread that holds slots must not wait for others without a limit. After the timeout, all slots are
                // unlocked and the loop tries again.
                *lock_timeout = LockTimeout::for_slots(busy);
            }
            match cx.keyspace.slots.lock_several(&mut slots, || lock_timeout.keep_waiting()) {
                Ok(()) => return true,
                Err(_) if cx.session.cannot_be_delayed() && !busy.load(Ordering::Relaxed) => {}
                Err(slot) => {
                    cx.session.reserve_slots(&self.worker.engine).reserve_slots(slot, &slots);
                    return false;
                }
            }
        }
    }

    /// Takes the serial lock and then the slots. If a long command holds one of these, puts the client into the queue
    /// and returns false. A new script is compiled first, because it may need no serial lock.
    #[inline(never)]
    pub fn lock_serial(
        self,
        cx: &mut Cx<'e>,
        args: &[&[u8]],
        slots: SmallVec<[SlotId; 16]>,
        lock_timeout: &mut LockTimeout<'e>,
    ) -> bool {
        if cx.script.is_none() && cx.command.has(RUNS_SCRIPT) {
            // If the script does not compile, the handler tries again and returns the error.
            cx.script = scripts::compile_script(cx, args[1]).ok().map(Runnable::Script);
        }
        let is_parallel = cx.script.as_ref().is_some_and(|script| script.isolation() == Isolation::Parallel);
        if !is_parallel
            && !cx.keyspace.slots.lock_serial(&self.engine.scripting.serial_lock, || lock_timeout.keep_waiting())
        {
            cx.session.reserve_slots(&self.worker.engine).reserve_serial_lock();
            return false;
        }
        self.lock_slots(cx, slots, lock_timeout)
    }

    /// Locks the global lock exclusively, so that the command can use all slots. Returns false if long commands prevent
    /// this.
    #[cold]
    pub fn lock_all_slots(
        self,
        cx: &mut Cx<'_>,
        request: Request<'_>,
        shared_guard: &mut Option<SharedGuard<'e>>,
        exclusive_guard: &mut Option<ExclusiveGuard<'e>>,
    ) -> bool {
        let engine = self.engine;
        let conditions = || {
            let feeds = (engine.effect_sink_generation(), engine.feeds.replication_stream.accepts_effects());
            (engine.is_replica(), feeds)
        };
        let admitted_conditions = conditions();
        *shared_guard = None;
        let (global_lock, busy) = (&self.engine.global_lock, self.engine.scripting.busy.busy_flag());
        let mut lock_timeout =
            match cx.session.slot_reservation.as_ref().and_then(|reservation| reservation.all_slots_ready()) {
                _ if cx.session.cannot_be_delayed() => LockTimeout::never(busy),
                None => LockTimeout::for_global_lock(busy),
                Some(false) => return false,
                // The long commands have ended. While this thread waits for the lock, no new batch can start. So this
                // thread only waits for the batches that are running now.
                Some(true) => LockTimeout::never(busy),
            };
        *exclusive_guard = global_lock.try_lock_exclusive(|| lock_timeout.keep_waiting());
        // A pause may have begun while this command held no global lock. That pause did not wait for this command.
        let paused_access = self.access_during_pause(cx.session, request);
        if paused_access == Some(Access::Reads) {
            cx.keyspace.on_expired = OnExpired::Keep;
        }
        let is_outdated = conditions() != admitted_conditions || paused_access == Some(Access::MayWrite);
        if is_outdated && !cx.session.cannot_be_delayed() {
            // The role or the receivers of effects have changed since the admission, or a pause has begun. The request
            // must start again.
            *exclusive_guard = None;
        } else if exclusive_guard.is_some() {
            cx.keyspace.slots.lock_all();
        } else {
            cx.session.reserve_slots(&self.worker.engine).reserve_all_slots();
        }
        exclusive_guard.is_some()
    }

    // ---- slots that are not served -------------------------------------------------------------------------------

    /// Checks that this node serves the slots that the command has locked. The states of these slots cannot change
    /// before the command ends.
    #[inline]
    pub fn check_slots(self, cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<(), NotRun> {
        let slots = &cx.keyspace.slots;
        let unserved_slot = slots.unserved_slot();
        // This wait comes before any redirection: the other node may not have the key yet.
        let may_use_any_slot = slots.has_all_locked() && !is_scan(cx.command, args) || slots.has_serial_lock();
        if (may_use_any_slot || unserved_slot.is_some() && slots.has_migrating_slot())
            && let Some(reason) = self.wait_for_migration(cx.session)
        {
            return Err(NotRun::Delayed(reason));
        }
        if self.engine.cluster.is_enabled() {
            // A handover waits for prepared transactions.
            if may_use_any_slot
                && !cx.command.has(USES_HOLD)
                && !cx.session.must_obey()
                && !cx.session.cannot_be_delayed()
                && self.engine.cluster.is_handing_over()
            {
                return Err(NotRun::Delayed(HANDOVER));
            }
            if may_use_any_slot {
                // A transaction that gets its hold after this point sees the serial lock.
                fence(Ordering::SeqCst);
            }
            // This wait also comes before any redirection: a transaction can still create the key here.
            if self.engine.cluster.holds.has_transactions() {
                if turns::must_wait(cx, args, may_use_any_slot) {
                    return Err(NotRun::Delayed(DelayReason::Held));
                } else if cx.command.has(READONLY) && !cx.command.has(USES_HOLD) {
                    // A transaction that reads the same key may still need it, at an earlier time.
                    cx.keyspace.on_expired = OnExpired::Keep;
                }
            }
            self.check_cluster(cx, args)?;
        }
        match unserved_slot {
            Some(slot) => Err(self.reject_refused(slot)),
            None if cx.keyspace.slots.has_all_locked() => self.check_all_slots(cx, args),
            None => Ok(()),
        }
    }

    /// Checks that this node of the cluster may run the request.
    #[inline]
    fn check_cluster(self, cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<(), NotRun> {
        if let Some(import) = cx.session.slot_import() {
            return import_checks::check_command(cx, import).map_err(|error| NotRun::Refused(Refusal::Request(error)));
        }
        let is_restricted =
            self.engine.persistence.restrictions() & (restriction::CLUSTER_DOWN | restriction::IS_REPLICA) != 0;
        let has_keys = !cx.command.spec.keys.is_empty() || cx.command.has(RUNS_QUEUE);
        let has_state = !is_restricted && !self.engine.cluster.is_topology_new();
        if cx.session.must_obey() || has_state && (!has_keys || cx.keyspace.slots.has_one_owned_slot()) {
            return Ok(());
        }
        let is_split = matches!(cx.command.spread, Spread::Split(_)) && cx.session.is_standalone();
        if has_state && is_split && cx.keyspace.slots.has_several_owned_slots() {
            return Ok(());
        } else if has_keys {
            self.check_redirect(cx, args)?;
        }
        // A promoted replica owns its slots before it is a primary. In this time, a write in a script would fail, and
        // a write to a writable replica would not be replicated.
        let needs_role = has_keys || cx.command.has(WRITE);
        if needs_role && self.engine.is_becoming_primary() { Err(NotRun::Delayed(SLOTS_BUSY)) } else { Ok(()) }
    }

    #[cold]
    fn check_redirect(self, cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<(), NotRun> {
        let (session, keyspace) = (&*cx.session, &mut cx.keyspace);
        let exists = |db, key: &[u8]| keyspace.value_type(db, key).is_some();
        redirect::check(self.worker, session, cx.command, args, exists)
            .map(drop)
            .map_err(|unserved| self.on_unserved(session, unserved))
    }

    #[cold]
    fn reject_refused(self, slot: SlotId) -> NotRun {
        let error = self.engine.slots.require_intact(slot).err();
        NotRun::Refused(Refusal::DamagedSlot(error.unwrap_or(ReplyError::server_state("MISCONF".into()))))
    }

    /// Like [`BatchRunner::check_slots`], for a command or a transaction that has locked all slots.
    #[cold]
    fn check_all_slots(self, cx: &Cx<'_>, args: &[&[u8]]) -> Result<(), NotRun> {
        if !self.engine.slots.has_refused() {
            return Ok(());
        }
        check_refused_slots(self.engine, cx.keyspace.db, cx.command, args)
            .and_then(|()| {
                queue::requests_with_databases(cx.session, &self.engine.keyspace)
                    .try_for_each(|(db, command, args)| check_refused_slots(self.engine, db, command, &args))
            })
            .map_err(|error| NotRun::Refused(Refusal::DamagedSlot(error)))
    }
}

/// Rejects a command that names a key in a refused (damaged) slot. If any slot is refused, also rejects commands that
/// change all slots, such as FLUSHALL. The caller has locked all slots.
pub(super) fn check_refused_slots(
    engine: &Engine,
    db: DbIndex,
    command: &Command,
    args: &[&[u8]],
) -> Result<(), ReplyError> {
    if !engine.slots.has_refused() {
        return Ok(());
    }
    if command.has(ALL_SLOTS) && command.has(WRITE) {
        return Err(ReplyError::of_class(
            ErrorClass::ServerState,
            "MISCONF Some slots are refused; flushing or swapping databases would lose them. INFO persistence lists \
             them.",
        ));
    }
    let mut slots = SmallVec::new();
    keys::add_slots(engine.keyspace.placement(db), command, args, &mut slots);
    slots.iter().try_for_each(|slot| engine.slots.require_intact(*slot))
}

/// Replies that a script is busy. Returns true, because the command has failed.
#[cold]
pub fn reply_busy(cx: &mut Cx<'_>) -> bool {
    let error = ReplyError::from(scripts::busy_refusal(cx.engine()));
    cx.reply.error(&error);
    super::replication::copy_check::note_failure(cx.session, Some(cx.command), &[], &error, false);
    cx.engine().statistics.count_error(error.code());
    true
}
