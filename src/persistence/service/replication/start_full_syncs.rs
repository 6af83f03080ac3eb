//! Starts the full syncs for replicas. This has its own thread, because a checkpoint or a new log can occupy the thread
//! `persistence` for minutes.

use std::io;
use std::sync::Arc;

use crate::engine::replication::full_sync::FullSync;
use crate::log::checkpoint::Pacer;
use crate::persistence::pacer::{CpuShare, CpuSharePacer};
use crate::persistence::replication::full_sync::{run_earlier_full_sync, run_full_sync};
use crate::persistence::service::{PersistenceService, run_job};
use crate::persistence::slot_history::LogHistory;

/// CPU share of a full sync with an RDB file, in percent. It is higher than that of a snapshot, because replicas wait
/// for the full sync, and because the old values of changed keys fill a temporary file meanwhile.
const FULL_SYNC_PERCENT: u64 = 50;

impl PersistenceService {
    /// Starts each full sync on a new thread when it is due. Returns when the service stops.
    pub(in crate::persistence::service) fn start_full_syncs(self: &Arc<PersistenceService>) {
        let full_syncs = &self.engine.replication.replicas.full_syncs;
        while let Some(full_sync) = full_syncs.wait_for_due(|| self.engine.persistence.is_stopping()) {
            let (service, to_write) = (self.clone(), full_sync.clone());
            if let Err(error) = self.spawn("full-sync", move || service.write_full_sync(&to_write)) {
                tracing::warn!("Cannot start a thread for a full sync: {error}");
                full_syncs.finish(&full_sync, false);
            }
        }
    }

    /// Returns the log with the changes of all commands that began before this call.
    fn read_history(&self, pacer: &mut dyn Pacer) -> io::Result<LogHistory> {
        // During a rewind, the log has changes that may be undone.
        let _data_set = self.data_set_lock.lock_shared();
        let log = self.log.lock().clone().ok_or_else(|| io::Error::other("the log is off"))?;
        self.engine.global_lock.wait_for_batches();
        Ok(LogHistory::of(&log, pacer))
    }

    fn write_full_sync(&self, full_sync: &Arc<FullSync>) {
        let mut pacer = CpuSharePacer::new(CpuShare::new(FULL_SYNC_PERCENT));
        let work = || {
            if let Some(moment_ms) = full_sync.content.moment_ms {
                let read_log = |pacer: &mut dyn Pacer| self.read_history(pacer);
                run_earlier_full_sync(&self.engine, full_sync, moment_ms, read_log, &mut pacer);
            } else {
                let _data_set = self.data_set_lock.lock_shared();
                run_full_sync(&self.engine, full_sync, &mut pacer);
            }
            Ok(())
        };
        if run_job(work).is_err() {
            self.engine.replication.replicas.full_syncs.finish(full_sync, false);
        }
    }
}
