//! Full syncs: write the data set for replicas, as it is at one offset of the replication stream.
//!
//! All slots must have the state of the same offset. So the global lock is held exclusively while the observer of a
//! live snapshot is added and the current offset is read. Then the slots are read as for a snapshot without a log.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::snapshot::SnapshotStats;
use super::snapshot::SnapshotWriter;
use super::{live_snapshot, slot_copy_writer};
use crate::base::clock;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::feeds::FullSyncStart;
use crate::engine::replicas::full_sync::{FullSync, unlinked_file};
use crate::log::checkpoint::Pacer;
use crate::replication::primary::SyncMethod;

/// Replicas are notified after this many new bytes.
const STEP_BYTES: u64 = 256 << 10;

/// The destination of an RDB file: a temporary file, or the pipe of the full sync.
struct RdbOutput<'s> {
    file: Option<File>,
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
            Some(file) => file.write_all(bytes)?,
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

/// Number of the next temporary file. Full syncs with different content can run at the same time.
static NEXT_FILE: AtomicU64 = AtomicU64::new(0);

fn temporary_file() -> io::Result<File> {
    let name = format!("temp-full-sync-{}-{}.rdb", std::process::id(), NEXT_FILE.fetch_add(1, Ordering::Relaxed));
    unlinked_file(Path::new(&name)).map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
}

/// Writes the live data set as an RDB file.
fn write_rdb(
    engine: &Engine,
    full_sync: &FullSync,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> io::Result<SnapshotStats> {
    let file = full_sync.method.has_file().then(temporary_file).transpose()?;
    let file_to_read = file.as_ref().map(File::try_clone).transpose()?;
    let used_memory_bytes = engine.memory.used_bytes.load(Ordering::Relaxed);
    let reader = live_snapshot::new_reader(engine, config, full_sync.content.dialect);
    let FullSyncStart { observer, cursor, libraries, selected_db } = engine.begin_full_sync(reader.clone());
    full_sync.begin(file_to_read, cursor);
    let sync_file = RdbOutput { file, full_sync, written_bytes: 0, reported_bytes: 0 };
    let content = full_sync.content;
    let codes = libraries.codes().filter(|_| content.functions);
    let written =
        SnapshotWriter::begin(sync_file, config, content.dialect, used_memory_bytes, codes).and_then(|mut keys| {
            keys.write_selected_db(selected_db)?;
            if !content.keys {
                return Ok(keys);
            }
            live_snapshot::write_keys(engine, &reader, &mut keys, pacer, &|| full_sync.check_needed())?;
            Ok(keys)
        });
    drop(observer);
    let keys = written?;
    let count = keys.key_count;
    let mut sync_file = keys.finish()?;
    sync_file.report_growth();
    Ok(SnapshotStats { keys: count, bytes: sync_file.written_bytes })
}

/// Runs a full sync and logs the result. `pacer` limits only an RDB file: a slot copy runs at full speed.
pub fn run_full_sync(engine: &Arc<Engine>, full_sync: &Arc<FullSync>, pacer: &mut dyn Pacer) {
    let (config, started_ms) = (engine.config.load(), clock::unix_ms());
    let outcome = if engine.slots.has_refused() && full_sync.content.keys {
        Err(io::Error::other("some slots are refused, so the data set would be incomplete"))
    } else if full_sync.method == SyncMethod::SlotCopy {
        slot_copy_writer::write_slot_copy(engine, full_sync, &config)
    } else {
        write_rdb(engine, full_sync, &config, pacer)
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
