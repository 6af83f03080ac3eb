//! Full syncs: write the data set for replicas, as it is at one offset of the replication stream.
//!
//! All slots must have the state of the same offset. So the global lock is held exclusively while the observer of a
//! live snapshot is added and the current offset is read. Then the slots are read as for a snapshot without a log.
//!
//! A backup can ask for the data set of an earlier moment instead. It comes from the log, and no stream follows it.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_search::Definitions;

use super::slot_copy_writer;
use crate::base::clock;
use crate::base::slot_set::SlotSet;
use crate::cluster::transactions::record::TransactionRecord;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::catalog::Catalog;
use crate::engine::propagation::feeds::FullSyncStart;
use crate::engine::replication::full_sync::{FullSync, FullSyncs};
use crate::engine::replication::replication_stream::ReplicationCursor;
use crate::engine::temporary_files;
use crate::log::checkpoint::Pacer;
use crate::persistence::live_reader::LiveReader;
use crate::persistence::slot_history::LogHistory;
use crate::persistence::snapshot::{self, SnapshotStats, SnapshotWriter};
use crate::persistence::{catalog, live_snapshot, log_snapshot, restore};
use crate::rdb::RdbWriteOptions;
use crate::replication::primary::SyncMethod;
use crate::store::DbIndex;
use crate::store::placement::Rules;
use crate::types::features::Feature;

/// Replicas are notified after this many new bytes.
const STEP_BYTES: u64 = 256 << 10;

/// The destination of an RDB file: a temporary file, or the pipe of the full sync.
struct RdbOutput<'s> {
    file: Option<File>,
    full_syncs: &'s FullSyncs,
    full_sync: &'s FullSync,
    written_bytes: u64,
    reported_bytes: u64,
}

impl RdbOutput<'_> {
    /// Tells the connections of the replicas how many bytes they can read.
    fn report_growth(&mut self) {
        self.full_sync.set_written_bytes(self.written_bytes);
        self.reported_bytes = self.written_bytes;
    }
}

impl Write for RdbOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(STEP_BYTES as usize)];
        match &mut self.file {
            Some(file) => file.write_all(bytes).inspect_err(|_| self.full_syncs.on_file_error())?,
            None => self.full_sync.send(self.full_sync.pipe.memory.measure(|| bytes.to_vec()))?,
        }
        self.written_bytes += bytes.len() as u64;
        if self.written_bytes >= self.reported_bytes + STEP_BYTES {
            self.report_growth();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const NAMED_KEY_BYTES_MAX: usize = 200;

fn temporary_file() -> io::Result<File> {
    temporary_files::temporary_file()
        .map_err(|error| io::Error::new(error.kind(), format!("a temporary file: {error}")))
}

/// Sets the start of the full sync, and writes an RDB file for it. `write_keys` adds the keys.
fn write_rdb<'i>(
    engine: &Engine,
    full_sync: &FullSync,
    config: &Config,
    (cursor, catalog_items, selected_db): (ReplicationCursor, impl Iterator<Item = &'i [u8]>, DbIndex),
    write_keys: impl FnOnce(&mut SnapshotWriter<RdbOutput<'_>>) -> io::Result<()>,
) -> io::Result<SnapshotStats> {
    let full_syncs = &engine.replication.replicas.full_syncs;
    let file =
        full_sync.method.has_file().then(temporary_file).transpose().inspect_err(|_| full_syncs.on_file_error())?;
    full_sync.begin(file.as_ref().map(File::try_clone).transpose()?, cursor);
    let (content, used_memory_bytes) = (full_sync.content, engine.memory.used_bytes.load(Ordering::Relaxed));
    let output = RdbOutput { file, full_syncs, full_sync, written_bytes: 0, reported_bytes: 0 };
    let is_about_keys = |item: &[u8]| Definitions::is_stored_form(item) || Rules::is_stored_form(item);
    let codes = catalog_items.filter(|item| if is_about_keys(item) { content.keys } else { content.functions });
    let options = RdbWriteOptions { version: content.rdb_version, ..snapshot::write_options(config, content.peer) };
    let mut keys = SnapshotWriter::begin(output, config, options, used_memory_bytes, codes)?;
    keys.write_selected_db(selected_db)?;
    if content.keys {
        write_keys(&mut keys)?;
    }
    let count = keys.key_count;
    let mut output = keys.finish()?;
    output.report_growth();
    Ok(SnapshotStats { keys: count, bytes: output.written_bytes })
}

fn write_live_rdb(
    engine: &Engine,
    full_sync: &FullSync,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> io::Result<SnapshotStats> {
    // A replica needs the keys of an unfinished import, because the stream continues it. A backup must not have them.
    let unsaved_slots = || if full_sync.has_stream { SlotSet::default() } else { engine.unsaved_slots() };
    let (reader, FullSyncStart { observer, cursor, catalog, selected_db }) = loop {
        let left_out = unsaved_slots();
        let reader = live_snapshot::new_reader(engine, config, full_sync.content.peer, &left_out);
        let start = engine.begin_full_sync(reader.clone());
        if unsaved_slots() == left_out {
            break (reader, start);
        }
    };
    check_catalog(engine, full_sync, &catalog)?;
    write_rdb(engine, full_sync, config, (cursor, items_for(full_sync, &catalog), selected_db), |keys| {
        let _observer = observer;
        live_snapshot::write_keys(engine, &reader, keys, pacer, &|| {
            check_keys(engine, full_sync, &reader)?;
            full_sync.check_needed()
        })
    })
}

/// Only a replica gets the records of transactions.
pub(super) fn items_for<'c>(full_sync: &FullSync, catalog: &'c Catalog) -> impl Iterator<Item = &'c [u8]> + use<'c> {
    let is_replica = full_sync.has_stream && full_sync.content.peer.has(Feature::Transactions);
    catalog.items_for_replica().filter(move |item| is_replica || !TransactionRecord::is_stored_form(item))
}

/// Fails if the reader has found a key that the replicas cannot hold.
pub(super) fn check_keys(engine: &Engine, full_sync: &FullSync, reader: &LiveReader) -> io::Result<()> {
    for feature in full_sync.content.peer.missing().iter() {
        if let Some((db, key)) = reader.newer_keys[feature as usize].get() {
            let key = key[..key.len().min(NAMED_KEY_BYTES_MAX)].escape_ascii();
            return Err(refuse(engine, &format!("the key \"{key}\" in database {db}"), feature));
        }
    }
    Ok(())
}

/// Fails if the replicas cannot load a library or an index.
pub(super) fn check_catalog(engine: &Engine, full_sync: &FullSync, catalog: &Catalog) -> io::Result<()> {
    for item in catalog.indexes.items() {
        let mut needed = [Feature::Search].into_iter().chain(item.needs_redis_8().then_some(Feature::Redis8Commands));
        if let Some(feature) = needed.find(|feature| !full_sync.content.peer.has(*feature)) {
            return Err(refuse(engine, &item.name().to_string(), feature));
        }
    }
    catalog.libraries().try_for_each(|library| match library.code.feature {
        Some(feature) if !full_sync.content.peer.has(feature) => {
            Err(refuse(engine, &format!("the library {}", library.code.name), feature))
        }
        _ => Ok(()),
    })
}

fn refuse(engine: &Engine, subject: &str, feature: Feature) -> io::Error {
    io::Error::other(engine.replication.replicas.older.on_refused_sync(subject, feature))
}

/// Writes the data set that the log had at the Unix time `moment_ms`.
fn write_earlier_rdb(
    engine: &Engine,
    full_sync: &FullSync,
    log: &LogHistory,
    moment_ms: u64,
    pacer: &mut dyn Pacer,
) -> io::Result<SnapshotStats> {
    restore::check_restorable(&log.version, moment_ms).map_err(io::Error::other)?;
    let config = engine.config.load();
    let (catalog, is_uncertain) =
        catalog::read_earlier(&log.version, &log.index, moment_ms).map_err(io::Error::other)?;
    let cursor = engine.change_feeds(|feeds| feeds.start_replication_stream());
    write_rdb(engine, full_sync, &config, (cursor, catalog.items(), 0), |keys| {
        let mut pacer = CancellablePacer { pacer, full_sync };
        if log_snapshot::add_earlier_keys(keys, log, moment_ms, &config, &mut pacer).map_err(io::Error::other)?
            || is_uncertain
        {
            // The tool reads this from INFO after the transfer.
            engine.persistence.clock_jumps.add(moment_ms..=moment_ms);
        }
        Ok(())
    })
}

/// A pacer that also cancels the work if nobody needs the full sync.
struct CancellablePacer<'a> {
    pacer: &'a mut dyn Pacer,
    full_sync: &'a FullSync,
}

impl Pacer for CancellablePacer<'_> {
    fn pause(&mut self) {
        self.pacer.pause();
    }

    fn is_cancelled(&self) -> bool {
        self.full_sync.check_needed().is_err()
    }
}

/// Runs a full sync of the live data set. `pacer` limits only an RDB file: a slot copy runs at full speed.
pub fn run_full_sync(engine: &Arc<Engine>, full_sync: &Arc<FullSync>, pacer: &mut dyn Pacer) {
    let config = engine.config.load();
    write_and_finish(engine, full_sync, || match full_sync.method {
        SyncMethod::SlotCopy => slot_copy_writer::write_slot_copy(engine, full_sync, &config),
        _ => write_live_rdb(engine, full_sync, &config, pacer),
    });
}

/// Runs a full sync of the data set at the Unix time `moment_ms`. `read_log` returns the log with all changes so far.
pub(in crate::persistence) fn run_earlier_full_sync(
    engine: &Engine,
    full_sync: &Arc<FullSync>,
    moment_ms: u64,
    read_log: impl FnOnce(&mut dyn Pacer) -> io::Result<LogHistory>,
    pacer: &mut dyn Pacer,
) {
    write_and_finish(engine, full_sync, || write_earlier_rdb(engine, full_sync, &read_log(pacer)?, moment_ms, pacer));
}

/// Calls `write`, logs its result, and ends the full sync.
fn write_and_finish(engine: &Engine, full_sync: &Arc<FullSync>, write: impl FnOnce() -> io::Result<SnapshotStats>) {
    let started_ms = clock::unix_ms();
    let outcome = if engine.slots.has_refused() && full_sync.content.keys {
        Err(io::Error::other("some slots are refused, so the data set would be incomplete"))
    } else {
        write()
    };
    match &outcome {
        Ok(stats) => tracing::info!(
            "Full sync for replicas: {} keys, {} bytes, {:.3} seconds",
            stats.keys,
            stats.bytes,
            clock::unix_ms().saturating_sub(started_ms) as f64 / 1000.0
        ),
        Err(error) => tracing::warn!("The full sync for replicas failed: {error}"),
    }
    engine.replication.replicas.full_syncs.finish(full_sync, outcome.is_ok());
}
