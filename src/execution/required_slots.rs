//! Finds out which slots a command must lock before it runs.

use smallvec::SmallVec;

use super::across::participant;
use super::keys::{self, KeyPositions};
use super::prefetch::Prefetcher;
use super::registry::Command;
use super::request::Request;
use super::scripts::{self, ScriptRef};
use super::spec::{
    ALLOW_BUSY, CommandGroup, FOLLOWS_LINKS, MIGRATES, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, USES_HOLD, WRITE,
};
use super::{linked_slots, queue};
use crate::base::key_slot::SlotId;
use crate::engine::command_keyspace::{KeyLocation, KnownKeys};
use crate::engine::locks::slot_reservations::QueuedLock;
use crate::engine::script::{Isolation, Runnable};
use crate::engine::{Engine, Session, Worker};
use crate::store::{DbIndex, Keyspace, Placement};

/// Maximum number of keys that are prefetched for one request.
const PREFETCH_KEYS_MAX: usize = 1024;

/// The slots that a command needs.
pub(super) enum RequiredSlots {
    None,
    One(KeyLocation),
    /// Only these slots. Also contains the locations of the keys, if they are already computed.
    Several(SmallVec<[SlotId; 16]>, KnownKeys),
    /// These slots and the serial lock, for a script that may lock more slots while it runs, and for MIGRATE.
    Serial(SmallVec<[SlotId; 16]>),
    All,
}

impl RequiredSlots {
    /// Returns the lock of each slot, and the serial lock if it is needed. Returns nothing for `None` and `All`.
    pub fn locks(&self) -> impl Iterator<Item = QueuedLock> + Clone {
        let slots: &[SlotId] = match self {
            RequiredSlots::None | RequiredSlots::All => &[],
            RequiredSlots::One(location) => std::slice::from_ref(&location.slot),
            RequiredSlots::Several(slots, _) | RequiredSlots::Serial(slots) => slots,
        };
        let serial = matches!(self, RequiredSlots::Serial(_)).then_some(QueuedLock::Serial);
        slots.iter().copied().map(QueuedLock::Slot).chain(serial)
    }
}

impl Request<'_> {
    /// Returns the slots that the request needs. If it runs a script, also stores the script in `script`, so that the
    /// handler runs the same one.
    #[inline(always)]
    pub fn slots(self, worker: &Worker, session: &Session, script: &mut Option<Runnable>) -> RequiredSlots {
        let (Request { command, args, key_location }, keyspace) = (self, &worker.engine.keyspace);
        if command.has(FOLLOWS_LINKS)
            && let Some(slots) = linked_slots::for_request(&worker.engine, session, command, args)
        {
            slots
        } else if let Some(location) = key_location {
            // The database or the rules may have changed since the prefetch.
            if keyspace.rules.may_apply() {
                locate_again(keyspace, session.db, self)
            } else {
                RequiredSlots::One(location)
            }
        } else if command.has(RUNS_SCRIPT) {
            *script = scripts::find(worker, command, args);
            slots_of_script(keyspace.placement(session.db), script.as_ref(), command, args)
        } else {
            slots_of_command(worker, session, command, args)
        }
    }
}

#[inline(never)]
fn locate_again(keyspace: &Keyspace, db: DbIndex, request: Request<'_>) -> RequiredSlots {
    match request.command.names_databases() {
        true => slots_of_keys(keyspace.placement(db), request.command, request.args),
        false => RequiredSlots::One(KeyLocation::new(keyspace, db, request.single_key())),
    }
}

/// Returns true if the request has skipped a busy slot. Then it runs again with all slots.
pub(super) fn has_missed_slot(session: &Session) -> bool {
    session.slot_reservation.as_ref().is_some_and(|reservation| reservation.all_slots_ready().is_some())
}

fn slots_of_command(worker: &Worker, session: &Session, command: &Command, args: &[&[u8]]) -> RequiredSlots {
    if command.needs_all_slots(args) || command.has(SCANS_SLOTS) && has_missed_slot(session) {
        let skips_locks = command.has(ALLOW_BUSY) && worker.engine.scripting.busy.is_busy();
        return if skips_locks { RequiredSlots::None } else { RequiredSlots::All };
    }
    if command.has(RUNS_QUEUE | USES_HOLD) {
        return match command.has(USES_HOLD) {
            true => participant::required_slots(&worker.engine, session, args),
            false => slots_of_transaction(worker, session),
        };
    }
    let placement = worker.engine.keyspace.placement(session.db);
    match command.key_positions {
        KeyPositions::None if changes_data_outside_slots(command) => RequiredSlots::All,
        KeyPositions::None => RequiredSlots::None,
        KeyPositions::Range(_) if !command.names_databases() => locate_keys(&worker.engine, session.db, command, args),
        _ if command.has(MIGRATES) => slots_with_serial_lock(placement, command, args),
        _ => slots_of_keys(placement, command, args),
    }
}

/// Returns true for a write without keys, such as FUNCTION LOAD. Such a command must lock all slots. Then replicas get
/// it in the correct order, and no function changes after a transaction has chosen its locks.
fn changes_data_outside_slots(command: &Command) -> bool {
    command.key_positions == KeyPositions::None && command.has(WRITE)
}

/// Returns the slots that a script needs, as far as they are known before it runs.
fn slots_of_script(
    placement: Placement<'_>,
    script: Option<&Runnable>,
    command: &Command,
    args: &[&[u8]],
) -> RequiredSlots {
    match script.map(Runnable::isolation) {
        Some(Isolation::Parallel) => slots_of_keys(placement, command, args),
        Some(Isolation::Exclusive) => RequiredSlots::All,
        // The script is unknown. Only EVAL contains the code, so the other commands fail and run nothing.
        None if scripts::script_ref(command) != ScriptRef::Body => slots_of_keys(placement, command, args),
        Some(Isolation::Serial | Isolation::Stateful) | None => slots_with_serial_lock(placement, command, args),
    }
}

pub(super) fn slots_with_serial_lock(placement: Placement<'_>, command: &Command, args: &[&[u8]]) -> RequiredSlots {
    let mut slots = SmallVec::new();
    keys::add_slots(placement, command, args, &mut slots);
    RequiredSlots::Serial(slots)
}

/// Returns the slots of the keys in the arguments.
fn slots_of_keys(placement: Placement<'_>, command: &Command, args: &[&[u8]]) -> RequiredSlots {
    let mut slots = SmallVec::new();
    keys::add_slots(placement, command, args, &mut slots);
    if slots.is_empty() { RequiredSlots::None } else { RequiredSlots::Several(slots, KnownKeys::default()) }
}

/// Returns the slots of a command with several keys and the locations of the keys. Prefetches their entries.
fn locate_keys(engine: &Engine, db: DbIndex, command: &Command, args: &[&[u8]]) -> RequiredSlots {
    let mut prefetcher = Prefetcher::new(&engine.keyspace);
    let (mut slots, mut keys) = (SmallVec::new(), KnownKeys::default());
    for (number, at) in command.key_positions.indexes(args.len()).enumerate() {
        let is_prefetched = number < PREFETCH_KEYS_MAX;
        let location = if is_prefetched {
            prefetcher.add_key(db, args[at])
        } else {
            KeyLocation::new(&engine.keyspace, db, args[at])
        };
        slots.push(location.slot);
        keys.push(args[at], location);
    }
    if command.spec.group == CommandGroup::TimeSeries {
        prefetcher.add_collections();
    }
    prefetcher.prefetch_entries();
    if slots.is_empty() { RequiredSlots::None } else { RequiredSlots::Several(slots, keys) }
}

/// Returns the slots of the queued commands and of the watched keys. Returns all slots if a queued command may use
/// other keys than those in its arguments.
fn slots_of_transaction(worker: &Worker, session: &Session) -> RequiredSlots {
    let keyspace = &worker.engine.keyspace;
    let mut slots: SmallVec<[SlotId; 16]> =
        session.watched_keys().iter().map(|watched| keyspace.placement(watched.db).slot(&watched.key)).collect();
    let mut needs_serial_lock = false;
    for (db, command, args) in queue::requests_with_databases(session, keyspace) {
        if command.has(SCANS_SLOTS) || command.needs_all_slots(&args) || changes_data_outside_slots(command) {
            return RequiredSlots::All;
        }
        if command.has(RUNS_SCRIPT) {
            match scripts::find(worker, command, &args).as_ref().map(Runnable::isolation) {
                Some(Isolation::Parallel) => {}
                // An unknown script may be loaded before the transaction reaches this command.
                Some(Isolation::Serial | Isolation::Stateful) | None => needs_serial_lock = true,
                Some(Isolation::Exclusive) => return RequiredSlots::All,
            }
        }
        needs_serial_lock |= linked_slots::needs_serial_lock(&worker.engine, session, command);
        keys::add_slots(keyspace.placement(db), command, &args, &mut slots);
        // SELECT can fail, for example because the rights of the user have changed.
        if command.selects_database() && keyspace.rules.may_apply() && session.is_restricted() {
            return RequiredSlots::All;
        }
    }
    match slots.is_empty() {
        _ if needs_serial_lock => RequiredSlots::Serial(slots),
        true => RequiredSlots::None,
        false => RequiredSlots::Several(slots, KnownKeys::default()),
    }
}
