//! Locks the slots of keys that a command finds in a value: the source and the destinations of a time series.
//!
//! Such a slot is locked out of order, so only one thread at a time may wait for it without a limit.
//!
//! | command with [`FOLLOWS_LINKS`] | if the slot is busy |
//! |---|---|
//! | of a client | changes nothing, and runs again with all slots |
//! | in a transaction or a script, from a primary or from a file | has the serial lock, and waits. For a client, a busy script ends the wait |
//! | RENAME in a transaction or a script without this lock | waits for a second, and then fails |
//!
//! In a cluster without `standalone-port`, a link to another slot has no effect.

use super::context::{CommandResult, Cx};
use super::registry::Command;
use super::required_slots::{RequiredSlots, has_missed_slot, slots_with_serial_lock};
use super::spec::{CommandGroup, FOLLOWS_LINKS};
use crate::base::clock;
use crate::engine::command_keyspace::Rerun;
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::{Engine, Session};
use crate::resp::ReplyError;
use crate::store::{Placement, SlotState};

/// TS.ALTER without options changes nothing. A primary sends it as a marker when a command has written to a slot that
/// is not in its arguments. A rewind cannot undo such a write.
pub const LINKED_WRITE_MARKER: &str = "TS.ALTER";

const WAIT_MS_MAX: u64 = 1000;
const BUSY: ReplyError = ReplyError::new("TRYAGAIN The source or a destination of this time series is busy");

pub(super) const SPLIT_LINK: ReplyError = ReplyError::new(
    "CROSSSLOT With several shards, a time series and its destinations need a common hash tag, or cairn cluster keep-together",
);

impl Command {
    /// Returns true for the commands that often follow links. RENAME rarely does.
    pub fn usually_follows_links(&self) -> bool {
        self.has(FOLLOWS_LINKS) && self.spec.group == CommandGroup::TimeSeries
    }
}

fn cannot_run_again(session: &Session) -> bool {
    session.is_from_primary_or_file() || session.cannot_be_delayed()
}

/// Returns the locks for a request with [`FOLLOWS_LINKS`], unless the slots of its keys are enough.
pub(super) fn for_request(
    engine: &Engine,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
) -> Option<RequiredSlots> {
    if engine.cluster.keeps_slots_apart() {
        None
    } else if cannot_run_again(session) {
        Some(slots_with_serial_lock(engine.keyspace.placement(session.db), command, args))
    } else {
        has_missed_slot(session).then_some(RequiredSlots::All)
    }
}

/// Returns true if a transaction with this command needs the serial lock.
pub(super) fn needs_serial_lock(engine: &Engine, session: &Session, command: &Command) -> bool {
    let is_needed = command.usually_follows_links() || command.has(FOLLOWS_LINKS) && cannot_run_again(session);
    is_needed && !engine.cluster.keeps_slots_apart()
}

impl Engine {
    /// Returns true if a rule can link these keys: they differ, and in a cluster they have the same slot.
    pub fn may_link(&self, placement: Placement<'_>, key: &[u8], other: &[u8]) -> bool {
        key != other && (!self.cluster.keeps_slots_apart() || placement.slot(key) == placement.slot(other))
    }
}

impl Cx<'_> {
    pub fn may_link(&self, key: &[u8], other: &[u8]) -> bool {
        self.engine().may_link(self.keyspace.placement(), key, other)
    }

    /// Fails if a later move could separate the keys of a new link.
    pub fn check_new_link(&self, key: &[u8], other: &[u8]) -> CommandResult {
        let placement = self.keyspace.placement();
        let is_split = (self.sees_one_of_several_shards() || self.session.evaluating.is_some())
            && placement.slot(key) != placement.slot(other);
        if is_split { Err(SPLIT_LINK) } else { Ok(()) }
    }

    /// Locks the slot of a linked key. The command must not have changed anything yet. If this fails, the command must
    /// return the error.
    pub fn lock_linked_key(&mut self, key: &[u8]) -> CommandResult {
        assert!(self.command.has(FOLLOWS_LINKS), "the row of the command has the flag");
        let (engine, id, slots) = (self.engine(), self.keyspace.placement().slot(key), &mut self.keyspace.slots);
        let mut end_ms = None;
        let mut is_early = || clock::steady_ms() < *end_ms.get_or_insert_with(|| clock::steady_ms() + WAIT_MS_MAX);
        let is_locked = if slots.is_locked(id) {
            true
        } else if slots.has_serial_lock() {
            let must_wait = cannot_run_again(self.session);
            slots.lock_extra_slot(id, || must_wait || is_early() || !engine.scripting.busy.is_busy())
        } else if self.in_exec {
            slots.lock_extra_slot(id, is_early)
        } else {
            let mut timeout = LockTimeout::for_slots(engine.scripting.busy.busy_flag());
            slots.lock_extra_slot(id, || timeout.keep_waiting())
        };
        // With all slots or the serial lock, a command has waited for the end of MIGRATE before it began.
        let has_waited = slots.has_all_locked() || slots.has_serial_lock();
        if !is_locked || !has_waited && slots.slot(id).state().has(SlotState::MIGRATING) {
            slots.rerun = (!self.in_exec).then_some(Rerun::MissedSlot);
            return Err(BUSY);
        }
        let is_elsewhere =
            || engine.cluster.topology().is_some_and(|it| !it.is_in_my_shard(id) && !it.is_importing(id));
        if slots.slot(id).state().has(SlotState::NOT_OWNED) && !self.session.must_obey() && is_elsewhere() {
            return Err(SPLIT_LINK);
        }
        if slots.slot(id).state().has(SlotState::REFUSED) { engine.slots.require_intact(id) } else { Ok(()) }
    }
}
