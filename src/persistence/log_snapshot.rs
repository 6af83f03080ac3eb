//! Writes the keys that a log has to a snapshot: for an earlier moment, or for a server that is stopped.
//!
//! The log of each slot is replayed in a scratch keyspace. So this needs memory only for the largest slot. Snapshots of
//! the present come from `live_snapshot.rs`.

use std::io::{self, Write};

use super::history_cut::HistoryCut;
use super::slot_history::{LogHistory, read_slot_history};
use super::snapshot::SnapshotWriter;
use crate::base::key_slot::SlotId;
use crate::config::Config;
use crate::execution::replay::ScratchKeyspace;
use crate::log::checkpoint::Pacer;
use crate::log::record::Record;
use crate::log::slot_log_reader::SlotFault;
use crate::store::{DbIndex, EntryRef};

/// The replay calls the pacer after this many bytes of records.
const STEP_BYTES: usize = 1 << 10;
const CANCELLED: &str = "it was cancelled";

/// Reason why a slot could not be written to the snapshot.
#[derive(Debug)]
pub enum SnapshotSlotError {
    /// The log of the slot cannot be read or replayed. Nothing of the slot was written.
    Damaged(String),
    File(io::Error),
}

impl From<SnapshotSlotError> for String {
    fn from(error: SnapshotSlotError) -> String {
        match error {
            SnapshotSlotError::Damaged(reason) => reason,
            SnapshotSlotError::File(error) => error.to_string(),
        }
    }
}

/// Writes the keys that the log had at the Unix time `moment_ms`. Uses no buffer, because slots can be large.
/// Returns true if a jump of the clock makes the result uncertain.
pub(super) fn add_earlier_keys(
    keys: &mut SnapshotWriter<impl Write>,
    log: &LogHistory,
    moment_ms: u64,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<bool, String> {
    let (mut scratch, mut buffer, mut is_uncertain) = (ScratchKeyspace::new(config), Vec::new(), false);
    for slot in log.slots() {
        if pacer.is_cancelled() {
            return Err(CANCELLED.into());
        }
        let cut = HistoryCut::of_slot(&log.version, &log.index, slot, moment_ms).map_err(|fault| fault.to_string())?;
        is_uncertain |= cut.is_uncertain;
        let history =
            read_slot_history(&log.version, &log.index, slot, &mut buffer).map(|records| records.take(cut.kept_count));
        replay_slot(&mut scratch, slot, history, pacer, |db, entry| keys.add(db, entry))?;
    }
    Ok(is_uncertain)
}

/// Replays the history of a slot, and passes the resulting keys to `write`.
pub fn replay_slot<'a>(
    scratch: &mut ScratchKeyspace,
    slot: SlotId,
    history: Result<impl Iterator<Item = Result<Record<'a>, SlotFault>>, SlotFault>,
    pacer: &mut dyn Pacer,
    mut write: impl FnMut(DbIndex, EntryRef<'_>) -> io::Result<()>,
) -> Result<(), SnapshotSlotError> {
    let damaged = |fault: SlotFault| SnapshotSlotError::Damaged(fault.to_string());
    let (mut failure, mut step_bytes) = (None, STEP_BYTES);
    let mut records = history.map_err(damaged)?.map(|record| {
        if step_bytes >= STEP_BYTES {
            step_bytes = 0;
            pacer.pause();
        }
        record.inspect(|record| step_bytes += record.effect.bytes().len()).map_err(|fault| fault.to_string())
    });
    let replayed = scratch.replay_slot(slot, &mut records, &mut |db, entry| {
        if failure.is_none() {
            failure = write(db, entry).err();
        }
    });
    replayed.map_err(|error| SnapshotSlotError::Damaged(error.to_string()))?;
    failure.map_or(Ok(()), |error| Err(SnapshotSlotError::File(error)))
}
