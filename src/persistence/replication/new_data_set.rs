//! The data set of a full sync, while it is loaded: a keyspace of its own, its catalog, and a new log.
//!
//! Clients cannot see this data set, so the loading threads need no global lock. Dropping the data set frees its memory
//! and removes its files.
//!
//! With tiering, only the log gets the keys. The server loads them from there after the swap.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::slot_copy_loader;
use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;
use crate::log::checkpoint::{JournalSource, NoPacer};
use crate::persistence::catalog;
use crate::persistence::import::{self, SyncHeader};
use crate::persistence::initial_log_writer::{BaseWriter, has_data};
use crate::persistence::live_reader::{KeyEncoder, LiveReader};
use crate::persistence::live_slots::RecordEncoder;
use crate::persistence::log_directory::NewLog;
use crate::persistence::log_store::{JournalStart, LogOptions, LogStore};
use crate::persistence::slot_loader::{clear_slot, scratch_engine};
use crate::replication::incoming_sync::{SyncError, SyncFormat};
use crate::store::{DbIndex, EntryRef, SlotData};

pub(in crate::persistence) struct NewDataSet<'e> {
    server: &'e Arc<Engine>,
    /// A separate engine without workers. It owns the new keyspace and the new catalog.
    content: Arc<Engine>,
    log: Option<Arc<LogStore>>,
    /// The directory of `log`. `None` after this log has become the current log.
    directory: Option<NewLog>,
}

impl<'e> NewDataSet<'e> {
    /// Creates an empty data set without a log.
    pub fn new(server: &'e Arc<Engine>) -> NewDataSet<'e> {
        NewDataSet { server, content: scratch_engine(server), log: None, directory: None }
    }

    /// Opens an empty log in `directory`. Its journal takes no disk space before the data is loaded.
    pub fn add_log(&mut self, directory: NewLog, options: &LogOptions) -> Result<(), String> {
        self.log = Some(Arc::new(LogStore::open_with(&directory.locked, self.server, options, JournalStart::Later)?));
        self.directory = Some(directory);
        Ok(())
    }

    /// Loads a full sync, and makes the log durable.
    pub fn load(&self, format: SyncFormat, source: &mut (dyn Read + Send)) -> Result<SyncHeader, SyncError> {
        let next_sequences = || self.server.keyspace.sequences().iter().map(|sequence| sequence + 1).collect();
        let new_bases = || self.log.as_ref().map(|log| BaseWriter::new(log, next_sequences(), clock::unix_ms()));
        let (header, mut bases) = match format {
            SyncFormat::SlotCopy => {
                let (thread_count, mut bases) = (self.server.statistics.workers.len(), new_bases());
                let header = match bases.as_mut().filter(|_| self.server.keyspace.has_tiers()) {
                    Some(bases) => slot_copy_loader::store(source, &self.server.config.load(), bases)?,
                    None => slot_copy_loader::load(source, &self.content, thread_count, bases.as_mut())?,
                };
                (header, bases)
            }
            SyncFormat::Rdb => self.load_snapshot(source, new_bases)?,
        };
        // Read the end mark, if there is one.
        std::io::copy(source, &mut std::io::sink())?;
        let catalog = catalog::compile_all(self.server, &header.catalog_items).map_err(SyncError::Invalid)?;
        bases.as_mut().map_or(Ok(()), |bases| bases.add_catalog(&catalog))?;
        self.content.replace_catalog(Arc::new(catalog));
        bases.map_or(Ok(()), |bases| bases.publish(&self.sequences_after_swap(), &mut NoPacer))?;
        self.log.as_ref().map_or(Ok(()), |log| log.start_journal())?;
        Ok(header)
    }

    /// Calls `new_bases` as late as possible, because the commands in a snapshot cannot run while its lock is held.
    fn load_snapshot<'l>(
        &self,
        source: &mut dyn Read,
        new_bases: impl Fn() -> Option<BaseWriter<'l>>,
    ) -> Result<(SyncHeader, Option<BaseWriter<'l>>), SyncError> {
        let has_tiers = self.server.keyspace.has_tiers() && self.log.is_some();
        let encoder = RecordEncoder::unnumbered(&self.server.keyspace);
        let (mut bases, mut image, mut write_error) = (None, Vec::new(), None);
        let mut store_image = |slot: SlotId, db: DbIndex, entry: EntryRef<'_>| {
            if !encoder.needs_whole(entry) {
                return Ok(false);
            }
            image.clear();
            encoder.image(slot, db, entry, &mut image);
            let bases = bases.get_or_insert_with(|| new_bases().expect("tiering needs the log"));
            bases.add_run(slot, &image).map(|()| true).map_err(|error| write_error.insert(error).to_string())
        };
        let header = import::load_snapshot(source, &self.content, has_tiers.then_some(&mut store_image));
        let header = header.map_err(|reason| write_error.map_or(SyncError::Invalid(reason), SyncError::from))?;
        let (keyspace, mut bases) = (&self.content.keyspace, bases.or_else(new_bases));
        let reader = LiveReader::new(keyspace, 0..SLOT_COUNT, Box::new(encoder));
        bases.as_mut().map_or(Ok(()), |bases| bases.add_keys(&reader, keyspace, &mut NoPacer, &|| Ok(())))?;
        drop(reader);
        if has_tiers {
            SlotId::all().for_each(|slot| clear_slot(&self.content, slot));
        }
        Ok((header, bases))
    }

    /// Returns the sequence number of each slot after the swap. The number increases if the slot has old or new data.
    fn sequences_after_swap(&self) -> Vec<u64> {
        let number = |id| {
            let is_only_in_log = self.log.is_some() && self.server.keyspace.has_tiers() && id != SlotId::CATALOG;
            let is_changed = is_only_in_log || has_data(&self.content, id) || has_data(self.server, id);
            self.server.keyspace.lock(id).sequence() + u64::from(is_changed)
        };
        SlotId::all_in_log().map(number).collect()
    }

    /// Makes the new log the current log on the disk. The data set of the server must not change any more. After an
    /// error, the old log is still the current log.
    pub fn activate_log(&mut self) -> Result<(), SyncError> {
        let Some(log) = &self.log else { return Ok(()) };
        // A writable replica may have changed its old data set while the new one was loaded.
        log.raise_sequences(&self.sequences_after_swap()).and_then(|()| log.journal.sync())?;
        self.directory.take().map_or(Ok(()), NewLog::activate).map_err(SyncError::from_storage)
    }

    /// Gives the keys, the catalog and the log to the server. Clients see this as one atomic change. The caller must
    /// call `activate_log` first. Returns the new log, and an engine that owns the old keys.
    pub fn swap_in(mut self) -> (Option<Arc<LogStore>>, Arc<Engine>) {
        assert!(self.directory.is_none(), "the disk has the new data set first");
        let (server, log) = (self.server, self.log.take());
        server.change_feeds(|feeds| {
            for (id, sequence) in SlotId::all_in_log().zip(self.sequences_after_swap()) {
                if id != SlotId::CATALOG {
                    self.swap_keys(id);
                }
                server.keyspace.lock(id).set_sequence(sequence);
            }
            server.slots.accept_all(&server.keyspace);
            server.replace_catalog(self.content.catalog.current());
            server.open_indexes();
            server.replication.has_linked_writes.store(false, Ordering::Relaxed);
            feeds.set_log(log.as_ref().map(|log| log.journal.clone() as _));
            if server.keyspace.is_tracking_active() {
                let mut wakes = PendingWakes::for_background();
                server.tracking.invalidate_all(&server.clients, &mut wakes);
                wakes.wake_all();
            }
        });
        (log, self.content.clone())
    }

    fn swap_keys(&self, id: SlotId) {
        let keyspace = &self.server.keyspace;
        let (mut old, mut new) = (keyspace.lock(id), self.content.keyspace.lock(id));
        for (index, key) in old.watched_keys() {
            let has_key = |slot: &SlotData| slot.db(index).and_then(|db| db.find(keyspace.hasher().hash(key), key));
            if has_key(&old).or(has_key(&new)).is_some() {
                // Ignore the result: blocked clients are served only after the next change of the key.
                let _ = old.touch_watched_key(index, key);
            }
        }
        let indexes: BTreeSet<DbIndex> = old.dbs().chain(new.dbs()).map(|(index, _)| index).collect();
        for index in indexes {
            let (old_db, new_db) = (old.take_db(index), new.take_db(index));
            old.put_db(index, new_db);
            keyspace.update_earliest_expiry(old.db_or_empty(index).earliest_expiry_ms());
            new.put_db(index, old_db);
        }
    }
}

impl Drop for NewDataSet<'_> {
    fn drop(&mut self) {
        // The threads of the log must stop before its directory is removed.
        if let Some(log) = self.log.take() {
            let _ = log.close();
        }
    }
}
