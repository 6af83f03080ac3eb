//! Starts saves, and records their results.
//!
//! A save reads the memory, and leaves out each write that follows its start. So FLUSHDB, FLUSHALL and SWAPDB must
//! encode the unread keys first. If a save point has started the save, they cancel it instead.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{PersistenceService, SNAPSHOT_PERCENT, run_job};
use crate::base::clock;
use crate::config::Config;
use crate::engine::persistence_state::{JobKind, restriction};
use crate::log::checkpoint::{NoPacer, Pacer};
use crate::persistence::live_snapshot;
use crate::persistence::pacer::{CpuShare, IdleCorePacer};
use crate::persistence::snapshot::SnapshotStats;

impl PersistenceService {
    /// Starts each requested save, until the service stops. This has its own thread, because a checkpoint can occupy
    /// the thread `persistence` for minutes.
    pub(super) fn start_saves(self: &Arc<PersistenceService>) {
        while self.engine.persistence.wait_for_save() {
            self.start_save();
        }
    }

    fn snapshot_path(&self, config: &Config) -> PathBuf {
        // Relative to the working directory, which CONFIG SET dir changes.
        PathBuf::from(config.dbfilename.as_path())
    }

    /// Starts the requested save on a new thread.
    fn start_save(self: &Arc<PersistenceService>) {
        if self.is_shutting_down() {
            return self.finish_save(Err("the server is shutting down".into()), 0);
        }
        if let Err(reason) = self.require_all_slots() {
            return self.finish_save(Err(reason), 0);
        }
        let service = self.clone();
        // Wait for the running batches before reading the change counter. The batch with the SAVE command may have
        // uncounted changes, and the snapshot will contain them.
        self.engine.global_lock.wait_for_batches();
        let changes = self.engine.statistics.worker_total(|stats| stats.dirty.get());
        let work = move || service.write_live_snapshot(|| SnapshotPacer::new(&service));
        self.save_in_background(work, changes);
    }

    fn require_all_slots(&self) -> Result<(), String> {
        self.engine.slots.refused().first().map_or(Ok(()), |(slot, _)| {
            Err(format!("slot {} is refused, so its data would be missing in the snapshot", slot.number()))
        })
    }

    /// Cancels the jobs that can hold `data_set_lock` for a long time. Otherwise a full sync or rewind must wait.
    /// Redis also ends its save before it loads a full sync.
    pub(super) fn cancel_readers_of_memory(&self) {
        self.engine.replication.replicas.full_syncs.cancel_piped();
        if self.is_saving_memory.load(Ordering::Relaxed) && self.engine.persistence.cancel_save() {
            tracing::warn!("The running save is cancelled, because the data of the primary replaces the data set.");
        }
    }

    /// Runs `work` on a new thread. Ends the save job in any case, even if `work` panics.
    pub(super) fn save_in_background(
        self: &Arc<PersistenceService>,
        work: impl FnOnce() -> Result<SnapshotStats, String> + Send + 'static,
        changes: u64,
    ) {
        let service = self.clone();
        if let Err(error) = self.spawn("snapshot", move || service.finish_save(run_job(work), changes)) {
            self.finish_save(Err(format!("cannot start a thread: {error}")), changes);
        }
    }

    fn is_save_cancelled(&self) -> bool {
        self.is_shutting_down() || self.engine.persistence.is_save_cancelled()
    }

    fn write_live_snapshot<P: Pacer + Sync>(&self, new_pacer: impl Fn() -> P + Sync) -> Result<SnapshotStats, String> {
        let _data_set = self.data_set_lock.lock_shared();
        self.require_all_slots()?;
        let config = self.engine.config.load();
        let path = self.snapshot_path(&config);
        self.is_saving_memory.store(true, Ordering::Relaxed);
        let outcome = run_job(|| live_snapshot::write_snapshot(&self.engine, &path, &config, new_pacer));
        self.is_saving_memory.store(false, Ordering::Relaxed);
        outcome
    }

    /// Saves the last snapshot of a shutdown, and waits for it. It also works if the log has failed.
    pub(super) fn save_and_wait(self: &Arc<PersistenceService>) -> Result<(), String> {
        tracing::info!("Saving the final RDB snapshot before exiting.");
        let changes = self.engine.statistics.worker_total(|stats| stats.dirty.get());
        let outcome = self.write_live_snapshot(|| NoPacer);
        // After a failed save, the server may continue. The failure is not recorded, so that writes still work, as in
        // Redis.
        if outcome.is_ok() {
            self.record_save_result(&outcome, changes);
        }
        outcome.map(drop)
    }

    fn finish_save(&self, outcome: Result<SnapshotStats, String>, changes: u64) {
        if outcome.is_ok() || !self.is_save_cancelled() {
            self.record_save_result(&outcome, changes);
        } else {
            tracing::info!("The background save was cancelled.");
        }
        self.engine.persistence.finish_job(JobKind::Save, outcome.map(drop));
    }

    fn record_save_result(&self, outcome: &Result<SnapshotStats, String>, changes: u64) {
        let engine = &self.engine;
        let config = engine.config.load();
        // With a log, writes are safe without snapshots.
        let has_log = self.log.lock().is_some();
        let stops_writes = config.stop_writes_on_bgsave_error && !config.save.is_empty() && !has_log;
        match outcome {
            Ok(stats) => {
                engine.persistence.last_save_seconds.store((clock::unix_ms() / 1000) as i64, Ordering::Relaxed);
                self.state.lock().saved_ms = clock::steady_ms();
                engine.persistence.changes_at_last_save.store(changes, Ordering::Relaxed);
                engine.persistence.set_restriction(restriction::SAVE_FAILED, false);
                tracing::info!("DB saved on disk: {} keys, {} bytes", stats.keys, stats.bytes);
            }
            Err(error) => {
                tracing::error!("Background saving error: {error}");
                self.state.lock().save_failed_ms = clock::steady_ms();
                engine.persistence.set_restriction(restriction::SAVE_FAILED, stops_writes);
            }
        }
    }
}

/// Limits the CPU share of a background save. Cancels the save at a shutdown or BGSAVE CANCEL.
struct SnapshotPacer<'s> {
    service: &'s PersistenceService,
    pacer: IdleCorePacer,
}

impl SnapshotPacer<'_> {
    fn new(service: &PersistenceService) -> SnapshotPacer<'_> {
        SnapshotPacer { service, pacer: IdleCorePacer::new(CpuShare::new(SNAPSHOT_PERCENT)) }
    }
}

impl Pacer for SnapshotPacer<'_> {
    #[inline]
    fn pause(&mut self) {
        self.pacer.pause();
    }

    fn is_cancelled(&self) -> bool {
        self.service.is_save_cancelled()
    }
}
