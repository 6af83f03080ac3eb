//! Writes the keys of the slot logs to a snapshot.
//!
//! The writer holds one version of the slot logs. It replays the log of each slot in a scratch keyspace, and writes the
//! resulting keys. So it does not touch the live data, and each of its threads needs memory only for the largest slot.
//! For BGSAVE, or if a slot is large, the server uses `live_snapshot.rs` instead.

use std::io::{self, Write};
use std::path::Path;

use parking_lot::Mutex;

use super::slot_history::{LogHistory, read_slot_history};
use super::snapshot::{SnapshotFile, SnapshotStats, SnapshotWriter, dialect_for, write_options};
use super::snapshot_threads;
use crate::base::key_slot::SlotId;
use crate::config::Config;
use crate::engine::rdb_convert::to_rdb_value;
use crate::engine::script::library::LibrarySet;
use crate::execution::replay::ScratchKeyspace;
use crate::log::checkpoint::Pacer;
use crate::log::record::Record;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;
use crate::rdb::{KeyBuffer, SavedKey};
use crate::store::{DbIndex, EntryRef};

/// Maximum number of snapshot threads. More threads would only wait for the file.
const THREADS_MAX: usize = 8;
/// A thread writes its keys to the file when they have this many bytes.
const FLUSH_BYTES: usize = 64 << 10;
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

/// Writes one version of the slot logs, and these function libraries, to the snapshot file `path`. Each thread calls
/// `new_pacer` with the number of threads.
pub(super) fn write_snapshot<P: Pacer>(
    version: &TablespaceVersion,
    libraries: &LibrarySet,
    path: &Path,
    config: &Config,
    used_memory_bytes: u64,
    new_pacer: impl Fn(usize) -> P + Sync,
) -> Result<SnapshotStats, String> {
    let dialect = dialect_for(path, config);
    let mut file = SnapshotFile::create(path, config, dialect, used_memory_bytes, libraries.codes())
        .map_err(|error| format!("{}: {error}", path.display()))?;
    let log_bytes = version.slot_logs().map(|(_, log)| log.bytes).sum();
    let (writer, thread_count) = (Mutex::new(file.writer()), snapshot_threads::count_for(log_bytes).min(THREADS_MAX));
    let slots = Mutex::new(version.slot_logs().map(|(slot, _)| slot));
    let work = || {
        let (keys, pacer) = (KeyBuffer::new(write_options(config, dialect)), &mut new_pacer(thread_count));
        let next_slots = std::iter::from_fn(|| slots.lock().next());
        // After an error, the other threads find no more slots.
        add_slots(&writer, keys, version, next_slots, config, pacer)
            .inspect_err(|_| slots.lock().by_ref().for_each(drop))
    };
    let written = snapshot_threads::run(thread_count, work);
    file.end(written)
}

/// Does the work of one thread: encodes the keys of `slots` into `keys`, and passes them to `writer`.
fn add_slots(
    writer: &Mutex<&mut SnapshotWriter<impl Write>>,
    mut keys: KeyBuffer,
    version: &TablespaceVersion,
    mut slots: impl Iterator<Item = SlotId>,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<(), String> {
    let (mut scratch, mut buffer) = (ScratchKeyspace::new(config), Vec::new());
    loop {
        let next = slots.next();
        if let Some(slot) = next {
            let history = version.read_log(slot, &mut buffer).map(|records| records.map(|stored| Ok(stored?.record)));
            replay_slot(&mut scratch, slot, history, pacer, |db, entry| {
                keys.push(db, &SavedKey::new(entry.key(), to_rdb_value(entry), entry.expiry_ms()))
            })?;
        }
        if next.is_none() || keys.encoded_bytes() >= FLUSH_BYTES || pacer.is_cancelled() {
            let check = || if pacer.is_cancelled() { Err(io::Error::other(CANCELLED)) } else { Ok(()) };
            keys.flush(|bytes, count| writer.lock().add_encoded(bytes, count, check))
                .map_err(SnapshotSlotError::File)?;
        }
        if next.is_none() {
            return Ok(());
        }
    }
}

/// Writes the keys that the log had at the Unix time `moment_ms`. Uses no buffer, because slots can be large.
pub(super) fn add_earlier_keys(
    keys: &mut SnapshotWriter<impl Write>,
    log: &LogHistory,
    moment_ms: u64,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<(), String> {
    let (mut scratch, mut buffer) = (ScratchKeyspace::new(config), Vec::new());
    for slot in log.slots() {
        if pacer.is_cancelled() {
            return Err(CANCELLED.into());
        }
        let history = read_slot_history(&log.version, &log.index, slot, &mut buffer).map(|records| {
            records.take_while(|record| !record.as_ref().is_ok_and(|record| record.header.time_ms > moment_ms))
        });
        replay_slot(&mut scratch, slot, history, pacer, |db, entry| keys.add(db, entry))?;
    }
    Ok(())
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
