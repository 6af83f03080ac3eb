//! Full syncs: write the data set for replicas, as it is at one offset of the replication stream.
//!
//! All slots must have the state of the same offset. So the global lock is held exclusively while the observer of a
//! live snapshot is added and the current offset is read. Then the slots are read as for a snapshot without a log.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::live_snapshot;
use super::snapshot::SnapshotStats;
use super::snapshot::SnapshotWriter;
use crate::base::clock;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::feeds::FullSyncStart;
use crate::engine::replicas::full_sync::{FullSync, unlinked_file};
use crate::log::checkpoint::Pacer;

/// Replicas are notified after this many new bytes.
const STEP_BYTES: u64 = 256 << 10;

/// The file of a full sync. Tells the connections of the replicas how many bytes of the file they can read.
struct FullSyncFile {
    file: File,
    full_sync: Arc<FullSync>,
    written_bytes: u64,
    reported_bytes: u64,
}

impl FullSyncFile {
    fn report_growth(&mut self) {
        self.full_sync.set_written_bytes(self.written_bytes);
        self.reported_bytes = self.written_bytes;
    }
}

impl Write for FullSyncFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.written_bytes += written as u64;
        if self.written_bytes >= self.reported_bytes + STEP_BYTES {
            self.report_growth();
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Number of the next temporary file. Full syncs with different content can run at the same time.
static NEXT_FILE: AtomicU64 = AtomicU64::new(0);

/// Writes the live data set to the file of a full sync.
pub fn write_data_set(
    engine: &Arc<Engine>,
    full_sync: &Arc<FullSync>,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<SnapshotStats, String> {
    let number = NEXT_FILE.fetch_add(1, Ordering::Relaxed);
    let path = PathBuf::from(format!("temp-full-sync-{}-{number}.rdb", std::process::id()));
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    let file = unlinked_file(&path).map_err(failed)?;
    let file_to_write = file.try_clone().map_err(failed)?;
    let used_memory_bytes = engine.memory.used_bytes.load(Ordering::Relaxed);
    let reader = live_snapshot::new_reader(engine, config, full_sync.content.dialect);
    let FullSyncStart { observer, cursor, libraries, selected_db } = engine.begin_full_sync(reader.clone());
    full_sync.begin(file, cursor);
    let sync_file =
        FullSyncFile { file: file_to_write, full_sync: full_sync.clone(), written_bytes: 0, reported_bytes: 0 };
    let content = full_sync.content;
    let codes = libraries.codes().filter(|_| content.functions);
    let written =
        SnapshotWriter::begin(sync_file, config, content.dialect, used_memory_bytes, codes).and_then(|mut keys| {
            keys.write_selected_db(selected_db)?;
            if !content.keys {
                return Ok(keys);
            }
            let check =
                || if full_sync.is_needed() { Ok(()) } else { Err(io::Error::other("no replica needs it any more")) };
            live_snapshot::write_keys(engine, &reader, &mut keys, pacer, &check)?;
            Ok(keys)
        });
    drop(observer);
    let keys = written.map_err(failed)?;
    let count = keys.key_count;
    let mut sync_file = keys.finish().map_err(failed)?;
    sync_file.report_growth();
    Ok(SnapshotStats { keys: count, bytes: sync_file.written_bytes })
}

/// Runs a full sync and logs the result.
pub fn run_full_sync(engine: &Arc<Engine>, full_sync: &Arc<FullSync>, pacer: &mut dyn Pacer) {
    let (config, started_ms) = (engine.config.load(), clock::unix_ms());
    let outcome = if !engine.slots.has_refused() || !full_sync.content.keys {
        write_data_set(engine, full_sync, &config, pacer)
    } else {
        Err("some slots are refused, so the data set would be incomplete".into())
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
