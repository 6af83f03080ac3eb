//! Runs a rewind beside the other work of the service.

use std::fs::File;
use std::io;

use crate::persistence::replication::rewind::{self, RewindFiles};
use crate::persistence::service::PersistenceService;
use crate::replication::rewind::{Branch, Rewind, RewindError, RewindPlan};

/// Free disk space that the log needs for each received byte. Records are longer than short commands, and a compaction
/// copies them.
const SPACE_FACTOR: u64 = 3;

impl PersistenceService {
    /// See [`rewind::plan`].
    pub fn plan_rewind(&self, branch: Branch) -> Option<RewindPlan> {
        rewind::plan(&self.engine, branch)
    }

    /// Calls [`rewind::change_slots`] when no other thread reads the whole data set.
    pub fn rewind(&self, generation: u64, rewind: &Rewind, files: &mut RewindFiles<File>) -> Result<(), RewindError> {
        let (engine, bytes) = (&self.engine, files.total_bytes()?);
        // The changed slots stay in memory until the end. A full sync does not need that.
        if engine.keyspace.has_tiers() && bytes > engine.memory.budget.share_bytes() {
            return Err(io::Error::from(io::ErrorKind::OutOfMemory).into());
        }
        // The slot logs must have all earlier changes. Clients can still read while this checkpoint runs.
        let log = self.log.lock().clone();
        let checkpointed = log.map_or(Ok(()), |log| self.checkpoint_quickly(&log));
        let _rewind = self.rewind_lock.lock();
        if self.is_shutting_down() {
            return Err(RewindError::Cancelled);
        }
        checkpointed.map_err(io::Error::other)?;
        self.cancel_readers_of_memory();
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
