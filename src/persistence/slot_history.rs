//! Reads all records of one slot from the disk.

use crate::base::key_slot::SlotId;
use crate::log::record::Record;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;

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

fn journal_records<'a>(
    version: &TablespaceVersion,
    index: &'a SlotIndex,
    slot: SlotId,
) -> impl Iterator<Item = Record<'a>> + use<'a> {
    let checkpointed = version.slot_log(slot).last_sequence;
    index.records(slot).filter(move |record| record.header.sequence > checkpointed)
}
