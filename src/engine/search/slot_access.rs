//! The ways in which a query or a background job locks the slots that it reads.

use crate::base::key_slot::SlotId;
use crate::engine::command_keyspace::LockedSlots;
use crate::store::indexer::INDEXED_DB;
use crate::store::{DbIndex, DbRef, Keyspace};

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
    /// Calls `read` with the indexed keys of a slot, while the slot is locked.
    pub fn read<R>(&mut self, id: SlotId, read: impl FnOnce(DbRef<'_>) -> R) -> Result<R, SlotBusy> {
        self.read_db(id, INDEXED_DB, read)
    }

    /// Like [`SlotAccess::read`], for any database.
    pub fn read_db<R>(&mut self, id: SlotId, db: DbIndex, read: impl FnOnce(DbRef<'_>) -> R) -> Result<R, SlotBusy> {
        match self {
            SlotAccess::Waiting(keyspace) => {
                let slot = keyspace.lock(id);
                let result = read(slot.db_or_empty(db));
                slot.unlock_fair();
                Ok(result)
            }
            SlotAccess::Until(keyspace, must_stop) => {
                let slot = keyspace.slot(id).try_lock_while(|| !must_stop()).ok_or(SlotBusy)?;
                Ok(read(slot.db_or_empty(db)))
            }
            SlotAccess::Command(slots) => slots.with_slot(id, |slot| Some(read(slot.db_or_empty(db)))).ok_or(SlotBusy),
        }
    }
}
