//! Replaces the data set by a full sync from the primary. [`LoadPlan`] decides what happens to the old data set
//! meanwhile.
//!
//! The old log and its stored position stay on the disk until the new log is complete. See `log_directory.rs`. So after
//! a crash or an error, the server has the old data set with its position, or the new data set.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::{clock, directory, memory};
use crate::engine::Engine;
use crate::log::disk::unnamed_file;
use crate::persistence::import;
use crate::persistence::import::SyncHeader;
use crate::persistence::load_progress::LoadProgressLogger;
use crate::persistence::log_directory::LogDirectory;
use crate::persistence::log_store::{LogOptions, LogStore};
use crate::persistence::replication::new_data_set::NewDataSet;
use crate::persistence::replication::slot_copy_loader;
use crate::persistence::service::{PersistenceService, log_options};
use crate::replication::incoming_sync::{ClientAccess, LoadPlan, ReplicaCondition, SyncError, SyncFormat};
use crate::store::DbIndex;
use crate::store::lazyfree::LAZYFREE_QUEUE;

/// Distance between the fsync rounds of the old log and the first round of the new log. The old log runs until the
/// swap, but never reaches this round. So after the swap, each ticket of the old log counts as durable.
const FSYNC_ROUND_GAP: u64 = 1 << 32;
const FILE_BUFFER_BYTES: usize = 64 << 10;

/// A full sync that the primary has begun to send.
pub struct SyncOffer<'a> {
    /// Role generation of the link. A newer REPLICAOF cancels the full sync.
    pub generation: u64,
    pub replication_id: &'a str,
    /// `None` if the primary does not send the length.
    pub total_bytes: Option<u64>,
}

/// The closed old log, with the state that is needed to open it again.
struct ClosedLog {
    log: Arc<LogStore>,
    sequences: Vec<u64>,
    was_position_stored: bool,
}

impl PersistenceService {
    /// Replaces the data set by the bytes of `source`: an RDB file or a slot copy. Returns the database that is
    /// selected in the replication stream of the primary.
    ///
    /// After an error, the server has its old data set and position. A server without a log has one exception. If the
    /// file of [`LoadPlan::FileFirst`] passes its check and then fails to load, the data set is empty.
    pub fn load_full_sync(&self, offer: &SyncOffer<'_>, source: &mut (dyn Read + Send)) -> Result<DbIndex, SyncError> {
        let (engine, started_ms) = (&self.engine, clock::steady_ms());
        let mut first_bytes = [0; SyncFormat::FIRST_BYTES];
        source.read_exact(&mut first_bytes)?;
        let (format, mut source) = (SyncFormat::of(first_bytes), first_bytes.chain(source));
        let condition = ReplicaCondition {
            is_empty: import::key_count(engine) == 0,
            has_same_id: engine.replication.ids.lock().current() == offer.replication_id,
            can_write_file: directory::is_writable(Path::new(".")),
        };
        // This message and the one at the end have the texts of Redis, because scripts wait for them.
        tracing::info!("MASTER <-> REPLICA sync: Loading DB in memory");
        let loaded = match LoadPlan::select(engine.config.load().repl_diskless_load, format, condition) {
            LoadPlan::FileFirst => {
                let file = self.receive_into_file(format, &mut source)?;
                self.load_in_place(offer.generation, format, file)
            }
            LoadPlan::Beside(access) => self.load_beside(offer, access, format, &mut source),
        };
        engine.end_sync_load();
        let SyncHeader { selected_db, open_slots, imports, .. } = loaded?;
        if engine.replication.role.is_current(offer.generation) {
            engine.administer_cluster(|state| {
                state.read_open_slots_of_full_sync(&open_slots);
                state.read_imports_of_full_sync(imports);
            });
        }
        tracing::info!(
            "The {format} of the primary is loaded: {} keys, {:.3} seconds",
            import::key_count(engine),
            clock::steady_ms().saturating_sub(started_ms) as f64 / 1000.0
        );
        tracing::info!("MASTER <-> REPLICA sync: Finished with success");
        Ok(selected_db)
    }

    /// Writes the full sync to a temporary file, and checks it meanwhile. Needs little memory, even for a large key.
    fn receive_into_file(&self, format: SyncFormat, source: &mut dyn Read) -> Result<File, SyncError> {
        let config = self.engine.config.load();
        let mut copier = Copier { source, file: unnamed_file(&self.directory)?, write_error: None };
        let mut reader = BufReader::with_capacity(FILE_BUFFER_BYTES, &mut copier);
        let checked = match format {
            SyncFormat::SlotCopy => slot_copy_loader::check(&mut reader, &config),
            SyncFormat::Rdb => import::check_snapshot(&mut reader, &config).map_err(SyncError::Invalid),
        };
        // Read the end mark, if there is one.
        let checked = checked.and_then(|()| Ok(io::copy(&mut reader, &mut io::sink())?));
        copier.write_error.map_or(checked, |error| Err(error.into()))?;
        tracing::info!("The full sync was received: {} bytes", copier.file.stream_position()?);
        copier.file.rewind()?;
        Ok(copier.file)
    }

    /// Removes the old data set from memory, and then loads the new one from `file`.
    fn load_in_place(&self, generation: u64, format: SyncFormat, file: File) -> Result<SyncHeader, SyncError> {
        let (engine, _new_log) = (&self.engine, self.new_log_lock.lock());
        let total_bytes = file.metadata()?.len();
        let new = self.new_data_set()?;
        self.cancel_readers_of_memory();
        let _data_set = self.data_set_lock.lock_exclusive();
        engine.begin_sync_load(generation, ClientAccess::Refused, total_bytes)?;
        let _progress_logger = LoadProgressLogger::start(engine);
        let closed = self.close_old_log();
        drop(NewDataSet::new(engine).swap_in());
        // Return the freed memory to the system, so that the loading threads can use it. An error only costs memory.
        let _ = memory::purge_allocator();
        let mut source =
            ProgressReader { source: BufReader::with_capacity(FILE_BUFFER_BYTES, file), engine, generation };
        let loaded = new.load(format, &mut source);
        self.switch_or_go_back(new, loaded, closed, true)
    }

    /// Loads the new data set while the old one stays in memory.
    fn load_beside(
        &self,
        offer: &SyncOffer<'_>,
        access: ClientAccess,
        format: SyncFormat,
        source: &mut (dyn Read + Send),
    ) -> Result<SyncHeader, SyncError> {
        let (engine, generation, _new_log) = (&self.engine, offer.generation, self.new_log_lock.lock());
        engine.begin_sync_load(generation, access, offer.total_bytes.unwrap_or(0))?;
        let new = self.new_data_set()?;
        let header = new.load(format, &mut ProgressReader { source, engine, generation })?;
        self.cancel_readers_of_memory();
        let _data_set = self.data_set_lock.lock_exclusive();
        engine.freeze_for_swap(generation)?;
        self.switch_or_go_back(new, Ok(header), self.close_old_log(), false)
    }

    /// Creates an empty data set. It has a log if the server has one. The caller holds `new_log_lock`.
    fn new_data_set(&self) -> Result<NewDataSet<'_>, SyncError> {
        let mut new = NewDataSet::new(&self.engine);
        let Some(old) = self.log.lock().clone() else { return Ok(new) };
        let last_fsync_round = old.journal.ticket() + FSYNC_ROUND_GAP;
        let options = LogOptions { last_fsync_round, ..log_options(&self.engine, &self.engine.config.load()) };
        let directory = LogDirectory::in_data_directory(&self.directory).create_new(Some(old.directory.clone()));
        directory.and_then(|directory| new.add_log(directory, &options)).map_err(SyncError::from_storage)?;
        Ok(new)
    }

    /// Closes the log, if there is one. The server must be in the loading state, so that clients change nothing.
    fn close_old_log(&self) -> Option<ClosedLog> {
        let (engine, log) = (&self.engine, self.log.lock().clone()?);
        let (sequences, was_position_stored) = engine.change_feeds(|feeds| {
            let was_position_stored = engine.feeds.replication_stream.is_stored();
            feeds.set_log(None);
            (engine.keyspace.sequences(), was_position_stored)
        });
        log.stop_checkpoints();
        if let Err(error) = log.close() {
            tracing::warn!("The old log, which will be replaced, has failed: {error}");
        }
        Some(ClosedLog { log, sequences, was_position_stored })
    }

    /// If `loaded` is `Ok`, makes `new` the data set of the server. After an error, loads the old log again.
    /// `is_old_removed` is true if the old data set is no longer in memory.
    fn switch_or_go_back(
        &self,
        mut new: NewDataSet<'_>,
        loaded: Result<SyncHeader, SyncError>,
        closed: Option<ClosedLog>,
        is_old_removed: bool,
    ) -> Result<SyncHeader, SyncError> {
        let outcome = loaded.and_then(|header| new.activate_log().map(|()| header));
        let has_old_data = match &outcome {
            Ok(_) => {
                let has_tiers = self.engine.keyspace.has_tiers();
                if has_tiers {
                    self.engine.refuse_clients_for_sync();
                }
                let (log, old_keys) = new.swap_in();
                if let Some(log) = log.as_ref().filter(|_| has_tiers) {
                    drop(old_keys);
                    log.load_new_slots();
                } else {
                    LAZYFREE_QUEUE.push(Box::new(old_keys));
                }
                *self.log.lock() = log;
                false
            }
            Err(error) => {
                drop(new);
                closed.map_or(!is_old_removed, |closed| {
                    tracing::error!("The new data set cannot be loaded. Loading the old one again: {error}");
                    self.reopen(&closed)
                })
            }
        };
        if !has_old_data {
            self.engine.forget_old_data_set();
        }
        outcome
    }

    /// Opens the old log again and loads its data. Returns true if the data set is exactly as it was.
    fn reopen(&self, old: &ClosedLog) -> bool {
        let engine = &self.engine;
        engine.refuse_clients_for_sync();
        drop(NewDataSet::new(engine).swap_in());
        let options =
            LogOptions { last_fsync_round: old.log.journal.ticket(), ..log_options(engine, &engine.config.load()) };
        match LogStore::open(&old.log.directory, engine, &options) {
            Ok(log) => {
                let is_exact = !engine.slots.has_refused() && engine.keyspace.sequences() == old.sequences;
                engine.change_feeds(|feeds| {
                    feeds.set_log(Some(log.journal.clone()));
                    engine.open_indexes();
                    if old.was_position_stored {
                        engine.store_position();
                    }
                });
                *self.log.lock() = Some(Arc::new(log));
                is_exact
            }
            Err(reason) => {
                // Neither log works. Attach the old journal in the failed state, so that all writes are rejected.
                old.log.journal.fail(&format!("loading the log again: {reason}"));
                engine.change_feeds(|feeds| feeds.set_log(Some(old.log.journal.clone())));
                false
            }
        }
    }
}

/// A reader that writes all its bytes to a file.
struct Copier<'s> {
    source: &'s mut dyn Read,
    file: File,
    write_error: Option<io::Error>,
}

impl Read for Copier<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(into)?;
        self.file.write_all(&into[..count]).map_err(|error| self.write_error.insert(error).kind())?;
        Ok(count)
    }
}

/// A reader that counts the loaded bytes for INFO. It fails after a newer REPLICAOF.
struct ProgressReader<'e, R> {
    source: R,
    engine: &'e Engine,
    generation: u64,
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.engine.replication.role.is_current(self.generation) {
            return Err(io::Error::other(SyncError::Cancelled));
        }
        let count = self.source.read(into)?;
        self.engine.persistence.load_progress.loaded_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}
