//! The ways in which a query or a background job locks the slots that it reads.

use crate::base::key_slot::SlotId;
use crate::engine::command_keyspace::LockedSlots;
use crate::store::DbIndex;
use crate::store::indexer::INDEXED_DB;
use crate::store::{DbRef, Keyspace, SlotGuard};

const SLOTS_PER_CHECK: u16 = 1024;

pub enum SlotAccess<'a, 'k> {
    /// For a thread of a pool. It waits for each slot, and lets the workers go first.
    Waiting(&'a Keyspace),
    /// For a worker that holds no slot. It gives up when the function returns true.
    Until(&'a Keyspace, &'a dyn Fn() -> bool),
    /// For a command that cannot use the pool. See [`LockedSlots::with_slot`].
    Command(&'a mut LockedSlots<'k>),
}

/// Another thread has held a slot for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotBusy;

impl SlotAccess<'_, '_> {
    pub fn slot_of(&self, db: DbIndex, key: &[u8]) -> SlotId {
        let keyspace = match self {
            SlotAccess::Waiting(keyspace) | SlotAccess::Until(keyspace, _) => *keyspace,
            SlotAccess::Command(slots) => slots.keyspace(),
        };
        keyspace.placement(db).slot(key)
    }

    /// Calls `read` with the indexed keys of a slot, while the slot is locked.
    pub fn read<R>(&mut self, id: SlotId, read: impl FnOnce(DbRef<'_>) -> R) -> Result<R, SlotBusy> {
        self.with_slot(id, |slot| read(slot.db_or_empty(INDEXED_DB)))
    }

    /// Calls `read` with a locked slot. It may change only access clocks.
    pub fn with_slot<R>(&mut self, id: SlotId, read: impl FnOnce(&mut SlotGuard<'_>) -> R) -> Result<R, SlotBusy> {
        match self {
            SlotAccess::Waiting(keyspace) => {
                let mut slot = keyspace.lock(id);
                let result = read(&mut slot);
                slot.unlock_fair();
                Ok(result)
            }
            SlotAccess::Until(keyspace, must_stop) => {
                Ok(read(&mut keyspace.slot(id).try_lock_while(|| !must_stop()).ok_or(SlotBusy)?))
            }
            SlotAccess::Command(slots) => slots.with_slot(id, |slot| Some(read(slot))).ok_or(SlotBusy),
        }
    }

    /// Returns true if the command holds the slots that it reads, so that no other command can change them.
    pub fn holds_slots(&self) -> bool {
        matches!(self, SlotAccess::Command(slots) if slots.has_any_locked())
    }

    /// Waits until each command that has changed a key before this call has unlocked its slot. It blocks no writer.
    pub fn wait_for_writers(&mut self, must_stop: &dyn Fn() -> bool) -> Result<(), SlotBusy> {
        if self.holds_slots() {
            return Ok(());
        }
        SlotId::all().try_for_each(|id| match id.number().is_multiple_of(SLOTS_PER_CHECK) && must_stop() {
            true => Err(SlotBusy),
            false => self.with_slot(id, |_| {}),
        })
    }
}
