//! Reads all records of one slot from the disk.

use std::sync::Arc;

use super::log_store::LogStore;
use crate::base::key_slot::SlotId;
use crate::log::checkpoint::Pacer;
use crate::log::record::Record;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;

/// The slot logs and the journal of a running server. Checkpoints continue meanwhile, but do not reuse this disk space.
pub(super) struct LogHistory {
    pub version: Arc<TablespaceVersion>,
    pub index: SlotIndex,
}

impl LogHistory {
    /// Returns a history with all records that were appended before the call. Does not change the log.
    pub fn of(log: &LogStore, pacer: &mut dyn Pacer) -> LogHistory {
        LogHistory::of_slots(log, |_| true, pacer)
    }

    /// Like [`LogHistory::of`], but the history is complete only for the wanted slots.
    pub fn of_slots(log: &LogStore, is_wanted: impl Fn(SlotId) -> bool, pacer: &mut dyn Pacer) -> LogHistory {
        // The segments come first. If a checkpoint releases a segment before this, the slot logs have its records.
        let segments = log.journal.unreleased_segments();
        let version = log.tablespace.current();
        let skipped = |slot| if is_wanted(slot) { version.slot_log(slot).last_sequence } else { u64::MAX };
        let index = log.index(&segments, &Vec::from_iter(SlotId::all_in_log().map(skipped)), &mut || pacer.pause());
        LogHistory { version, index }
    }

    /// Returns the slots that have records.
    pub fn slots(&self) -> impl Iterator<Item = SlotId> {
        SlotId::all().filter(|slot| self.version.slot_log(*slot).bytes > 0 || self.index.totals(*slot).records > 0)
    }
}

/// Returns the records in the log of a slot, and then the newer records in the journal. The caller must stop at the
/// first fault. `buffer` gets the content of the slot log.
pub fn read_slot_history<'a>(
    version: &'a TablespaceVersion,
    index: &'a SlotIndex,
    slot: SlotId,
    buffer: &'a mut Vec<u8>,
) -> Result<impl Iterator<Item = Result<Record<'a>, SlotFault>> + use<'a>, SlotFault> {
    let stored = version.read_log(slot, buffer)?.map(|stored| stored.map(|stored| stored.record));
    Ok(stored.chain(journal_records(version, index, slot).map(Ok)))
}

/// Calls `visit` with the records of [`read_slot_history`], until the first error. Needs little memory for a large log.
pub fn visit_slot_history<E: From<SlotFault>>(
    version: &TablespaceVersion,
    index: &SlotIndex,
    slot: SlotId,
    buffer: &mut Vec<u8>,
    mut visit: impl FnMut(Record<'_>) -> Result<(), E>,
) -> Result<(), E> {
    version.visit_log(slot, buffer, |stored| visit(stored.record))?;
    journal_records(version, index, slot).try_for_each(visit)
}

pub(super) fn journal_records<'a>(
    version: &TablespaceVersion,
    index: &'a SlotIndex,
    slot: SlotId,
) -> impl Iterator<Item = Record<'a>> + use<'a> {
    let checkpointed = version.slot_log(slot).last_sequence;
    index.records(slot).filter(move |record| record.header.sequence > checkpointed)
}
