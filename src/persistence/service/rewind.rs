//! Runs a rewind beside the other work of the service, and opens a log that has the marker file `rewinding`.
//!
//! Earlier versions of Cairn create this file for the duration of a rewind. So a log with this file has an incomplete
//! data set. The server then removes all keys, and needs a full sync.

use std::fs::File;
use std::io;

use super::PersistenceService;
use crate::engine::Engine;
use crate::log::checkpoint::JournalSource;
use crate::log::stream_file::StreamFile;
use crate::persistence::log_directory::LockedDirectory;
use crate::persistence::log_store::LogStore;
use crate::persistence::rewind::{self, RewindFiles};
use crate::replication::rewind::{Branch, Rewind, RewindError, RewindPlan};

const MARKER_FILE_NAME: &str = "rewinding";
/// Free disk space that the log needs for each received byte. Records are longer than short commands, and a compaction
/// copies them.
const SPACE_FACTOR: u64 = 3;

/// Returns true if a rewind has changed only a part of this log. In this case, fails if this server is a primary,
/// because only a full sync repairs the data set.
pub(super) fn is_interrupted(engine: &Engine, directory: &LockedDirectory) -> Result<bool, String> {
    let path = directory.path.join(MARKER_FILE_NAME);
    let names = directory.storage.file_names().map_err(|error| format!("{}: {error}", directory.path.display()))?;
    let has_marker = names.iter().any(|name| name == MARKER_FILE_NAME);
    if has_marker && !engine.is_replica() {
        return Err(format!(
            "The server has ended while it took the changes of a new primary, so its data set is incomplete. Start it \
             with replicaof. To use the incomplete data instead, remove {}.",
            path.display()
        ));
    }
    Ok(has_marker)
}

/// Removes the stored position and all keys, after [`is_interrupted`] has returned true for this log.
pub(super) fn discard_loaded_data(engine: &Engine, log: &LogStore) -> Result<(), String> {
    let storage = &*log.directory.storage;
    StreamFile::remove(storage).map_err(|error| format!("{}: {error}", log.directory.path.display()))?;
    let removed = rewind::discard_data_set(engine)
        .and_then(|()| log.journal.sync())
        .and_then(|()| storage.remove(MARKER_FILE_NAME))
        .and_then(|()| storage.sync_directory());
    if let Err(error) = removed {
        // The marker stays until the full sync replaces the log.
        log.journal.fail(&format!("removing the data of a rewind: {error}"));
    }
    Ok(())
}

impl PersistenceService {
    /// See [`rewind::plan`].
    pub fn plan_rewind(&self, branch: Branch) -> Option<RewindPlan> {
        rewind::plan(&self.engine, branch)
    }

    /// Calls [`rewind::change_slots`] when no other thread reads the whole data set.
    pub fn rewind(&self, generation: u64, rewind: &Rewind, files: &mut RewindFiles<File>) -> Result<(), RewindError> {
        let (engine, bytes) = (&self.engine, files.total_bytes()?);
        // The slot logs must have all earlier changes. Clients can still read while this checkpoint runs.
        let log = self.log.lock().clone();
        let checkpointed = log.map_or(Ok(()), |log| self.checkpointed_version(&log).map(drop));
        let _rewind = self.rewind_lock.lock();
        if self.is_shutting_down() {
            return Err(RewindError::Cancelled);
        }
        checkpointed.map_err(io::Error::other)?;
        engine.replication.replicas.full_syncs.cancel_piped();
        let _data_set = self.data_set_lock.lock_exclusive();
        let log = self.log.lock().clone();
        if let Some(log) = &log
            && log.directory.storage.free_bytes()? < bytes * SPACE_FACTOR
        {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let outcome = rewind::change_slots(engine, log.as_deref(), generation, rewind, files);
        self.state.lock().is_compacted = false;
        outcome
    }
}
