//! Replaces the data set or the log while the server runs: for DEBUG RELOAD and CONFIG SET appendonly.
//!
//! A new log replaces the current one only when it is complete. See `log_directory.rs`.

use std::sync::Arc;

use super::{PersistenceService, SNAPSHOT_PERCENT, log_options};
use crate::engine::persistence_state::JobKind;
use crate::persistence::log_directory::LogDirectory;
use crate::persistence::log_store::LogStore;
use crate::persistence::pacer::{CpuShare, CpuSharePacer};
use crate::persistence::{catalog, initial_log_writer, slot_loader};

impl PersistenceService {
    /// Runs DEBUG RELOAD and DEBUG LOADAOF: loads the data set again from the log. Without a log, encodes all values as
    /// in a snapshot and decodes them again.
    pub(super) fn reload(&self) {
        self.engine.replication.replicas.full_syncs.cancel_piped();
        let _data_set = self.data_set_lock.lock_exclusive();
        let exclusive = self.engine.global_lock.lock_exclusive();
        let log = self.log.lock().clone();
        let outcome = match &log {
            Some(log) => log.reload(&self.engine, 1).inspect_err(|error| {
                // The data set in memory is now incomplete and differs from the log. Mark the log as failed, so that it
                // rejects further writes.
                log.journal.fail(&format!("loading the log again: {error}"));
            }),
            None => slot_loader::reencode_values(&self.engine),
        };
        drop(exclusive);
        let outcome = outcome.and_then(|()| catalog::reload_libraries(&self.engine));
        if let Err(error) = &outcome {
            tracing::error!("The data set cannot be loaded again: {error}");
        }
        self.engine.persistence.finish_job(JobKind::Reload, outcome);
    }

    /// Runs CONFIG SET appendonly: turns the log on or off.
    pub(super) fn set_log_enabled(&self, on: bool) {
        let (_new_log, _data_set) = (self.new_log_lock.lock(), self.data_set_lock.lock_shared());
        let is_on = self.log.lock().is_some();
        let mut outcome = Ok(());
        match (is_on, on) {
            (true, false) => {
                self.engine.change_feeds(|feeds| feeds.set_log(None));
                if let Some(log) = self.log.lock().take() {
                    // The files stay on the disk, with all changes up to now.
                    let _ = log.close();
                }
                tracing::info!(
                    "The log is off. Its files stay on the disk, and are loaded if the server starts with appendonly on."
                );
            }
            (false, true) => match self.create_log_from_memory() {
                Ok(()) => tracing::info!("The log is on and contains the whole data set."),
                Err(error) => {
                    self.engine.change_feeds(|feeds| feeds.set_log(None));
                    outcome = Err(error);
                }
            },
            _ => {}
        }
        self.finish_log_switch(outcome);
    }

    /// Writes the data set in memory to a new log, which also gets all changes from now on. If the disk has an older
    /// log, the new one replaces it when it is complete.
    fn create_log_from_memory(&self) -> Result<(), String> {
        let engine = &self.engine;
        if engine.slots.has_refused() {
            return Err(
                "some slots are refused. Their data may still be in the old log, and would be missing in a new one"
                    .into(),
            );
        }
        let directory = LogDirectory::in_data_directory(&self.directory);
        let new = directory.create_new(directory.lock()?)?;
        let log = Arc::new(LogStore::open(&new.locked, engine, &log_options(engine, &engine.config.load()))?);
        let mut pacer = CpuSharePacer::new(CpuShare::new(SNAPSHOT_PERCENT));
        initial_log_writer::attach_and_fill(engine, &log, &mut pacer).map_err(|error| error.to_string())?;
        log.activate(new)?;
        engine.change_feeds(|_| engine.store_position());
        engine.copy_replicated_time();
        *self.log.lock() = Some(log);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::base::clock;
    use crate::base::hash::KeyHasher;
    use crate::base::key_slot::SlotId;
    use crate::config::{Config, LiveConfig};
    use crate::engine::Engine;
    use crate::engine::shutdown::ShutdownKind;
    use crate::execution::registry;
    use crate::log::journal_recovery::RecoveryMode;
    use crate::persistence::offline_log::{self, OfflineLog};
    use crate::persistence::service::SyncOffer;
    use crate::persistence::{import, restore};
    use crate::replication::incoming_sync::SyncError;
    use crate::replication::psync::Exactness;

    fn start_service(directory: &Path, appendonly: bool) -> Arc<PersistenceService> {
        let config = Config { appendonly, ..Config::default() };
        let engine = Engine::new(LiveConfig::new(config, None), 1, registry::count(), KeyHasher::from_entropy());
        PersistenceService::load(&Arc::new(engine), directory).unwrap()
    }

    fn new_directory(name: &str) -> PathBuf {
        let directory = std::env::temp_dir().join(format!("cairn-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir(&directory).unwrap();
        directory
    }

    /// Returns a snapshot in which each letter of `keys` is a key.
    fn snapshot(keys: &str) -> Vec<u8> {
        let mut bytes = b"REDIS0011\xfe\x00".to_vec();
        keys.bytes().for_each(|key| bytes.extend([0, 1, key, 1, b'x']));
        bytes.push(0xff);
        bytes.extend([0; 8]);
        bytes
    }

    fn load(service: &PersistenceService, mut bytes: &[u8]) -> Result<(), SyncError> {
        service
            .load_full_sync(&SyncOffer { generation: 0, replication_id: "", total_bytes: None }, &mut bytes)
            .map(drop)
    }

    fn keys(service: &PersistenceService) -> String {
        let (mut found, keyspace) = (BTreeMap::new(), &service.engine.keyspace);
        for id in SlotId::all() {
            for (index, db) in keyspace.lock(id).dbs() {
                let mut cursor = 0;
                while !db.is_empty() && cursor < crate::store::entry_table::CURSOR_END {
                    cursor = db.scan(cursor as u32, keyspace.hasher(), |entry| {
                        found.insert((index, entry.key().to_vec()), ());
                    });
                }
            }
        }
        found.into_keys().map(|(_, key)| String::from_utf8(key).unwrap()).collect()
    }

    #[test]
    fn after_a_failed_full_sync_the_old_data_set_remains() {
        let directory = new_directory("data-set");
        let service = start_service(&directory, true);
        load(&service, &snapshot("abc")).unwrap();
        assert_eq!(keys(&service), "abc");
        assert!(service.engine.begin_relay(0, &"a".repeat(40), 100, Exactness::Exact));
        let position = |service: &PersistenceService| {
            let (engine, id) = (&service.engine, service.engine.replication.ids.lock().clone());
            (id.end_of("a".repeat(40).as_bytes()).is_some(), engine.feeds.replication_stream.end())
        };
        // The first snapshot fails the check. The second one passes it, but its set has a member twice.
        let duplicates = [&snapshot("de")[..21], b"\x02\x01s\x02\x01m\x01m\xff", &[0; 8]].concat();
        for failing in [&snapshot("defghi")[..30], &duplicates] {
            assert!(load(&service, failing).is_err());
            assert_eq!((keys(&service), position(&service)), ("abc".to_owned(), (true, 100)));
        }
        assert!(service.engine.effect_sink().unwrap().is_running());
        service.shut_down(ShutdownKind::NoSave).unwrap();

        let service = start_service(&directory, true);
        assert_eq!((keys(&service), position(&service)), ("abc".to_owned(), (true, 100)));
        load(&service, &snapshot("jk")).unwrap();
        service.shut_down(ShutdownKind::NoSave).unwrap();
        let service = start_service(&directory, true);
        assert_eq!(keys(&service), "jk");
        service.shut_down(ShutdownKind::NoSave).unwrap();
        std::fs::remove_dir_all(&directory).unwrap();
    }

    /// While a new log is filled, it has only a part of the data set. So no time before its completion can be restored.
    #[test]
    fn a_restore_refuses_times_before_the_log_was_complete() {
        let directory = new_directory("filled-log");
        let service = start_service(&directory, false);
        load(&service, &snapshot("abc")).unwrap();
        let started_ms = clock::unix_ms();
        service.set_log_enabled(true);
        service.shut_down(ShutdownKind::NoSave).unwrap();
        let log = OfflineLog::open(&offline_log::find_log_directory(&directory).unwrap(), RecoveryMode::Check).unwrap();
        let (earliest_ms, _) = restore::earliest_in(&log.version).unwrap();
        assert!(earliest_ms >= started_ms);
        let into = directory.join("restored");
        assert!(restore::restore(&log, earliest_ms - 1, &into, &mut |_| ()).unwrap_err().contains("too early"));
        assert_eq!(restore::restore(&log, earliest_ms, &into, &mut |_| ()).unwrap().records, 3);
        let restored = OfflineLog::open(&into, RecoveryMode::Check).unwrap();
        assert_eq!(restore::earliest_in(&restored.version).unwrap().0, earliest_ms);
        drop(restored);
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn a_new_log_continues_the_sequence_numbers() {
        let directory = new_directory("sequences");
        let service = start_service(&directory, false);
        for letters in ["abc", "bcd"] {
            load(&service, &snapshot(letters)).unwrap();
        }
        let sequences = |service: &PersistenceService| service.engine.keyspace.sequences();
        let without_log = sequences(&service);
        service.set_log_enabled(true);
        let with_log = sequences(&service);
        assert!(without_log.iter().sum::<u64>() >= 6);
        assert!(without_log.iter().zip(&with_log).all(|(before, after)| before <= after));
        service.shut_down(ShutdownKind::NoSave).unwrap();

        let service = start_service(&directory, true);
        assert_eq!((keys(&service), sequences(&service)), ("bcd".to_owned(), with_log));
        // The new changes are first only in the journal. After `rewrite`, they are in slot logs.
        import::flush_all(&service.engine);
        let flushed = sequences(&service);
        service.shut_down(ShutdownKind::NoSave).unwrap();
        let service = start_service(&directory, true);
        assert_eq!((keys(&service), sequences(&service)), (String::new(), flushed.clone()));
        service.rewrite();
        service.shut_down(ShutdownKind::NoSave).unwrap();
        let service = start_service(&directory, true);
        assert!(service.engine.slots.refused().is_empty());
        assert_eq!((keys(&service), sequences(&service)), (String::new(), flushed));
        service.shut_down(ShutdownKind::NoSave).unwrap();
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
