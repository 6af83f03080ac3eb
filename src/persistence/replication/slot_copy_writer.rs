//! Writes a slot copy for one replica. One thread for each worker reads a part of the slots.
//!
//! ```text
//! LiveReader --> frames --+
//! LiveReader --> frames --+--> SyncPipe --> the connection of the replica
//! ```
//! All readers become observers of the keyspace at the same offset of the replication stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_search::Definitions;

use super::full_sync::{check_catalog, check_keys};
use crate::base::memory;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::propagation::feeds::FullSyncStart;
use crate::engine::replication::full_sync::FullSync;
use crate::log::checkpoint::NoPacer;
use crate::persistence::live_reader::{LiveReader, ReaderGroup};
use crate::persistence::live_slots::RecordEncoder;
use crate::persistence::snapshot::SnapshotStats;
use crate::replication::slot_copy::{self, CopyStart, FrameBuilder};
use crate::types::features::Feature;

/// A frame is sent when the next records would make it longer than this.
pub(super) const FRAME_BYTES: usize = 128 << 10;

/// Writes the slots of `full_sync` to its pipe, as they are now.
pub(super) fn write_slot_copy(engine: &Engine, full_sync: &FullSync, config: &Config) -> io::Result<SnapshotStats> {
    let reader_count = engine.statistics.workers.len();
    let slots = full_sync.slots.iter().copied();
    let readers = Arc::new(ReaderGroup::new(&engine.keyspace, slots, reader_count, || {
        Box::new(RecordEncoder::unnumbered(&engine.keyspace))
    }));
    let FullSyncStart { observer, cursor, catalog, selected_db } = engine.begin_full_sync(readers.clone());
    check_catalog(engine, full_sync, &catalog)?;
    let offset = cursor.offset().ok_or_else(|| io::Error::other("the replication stream has restarted"))?;
    full_sync.begin(None, cursor);
    let start = CopyStart { offset, selected_db, slots: full_sync.slots.clone() };
    full_sync.send(full_sync.pipe.memory.measure(|| slot_copy::encode_start(&start)))?;
    let output = FrameOutput {
        full_sync,
        frames: AtomicU64::new(0),
        keys: AtomicU64::new(0),
        key_delay: Duration::from_micros(u64::try_from(config.rdb_key_save_delay).unwrap_or(0)) * reader_count as u32,
    };
    // A replica without indexes cannot read the versions of removed ones.
    let lacks_indexes = !full_sync.content.peer.has(Feature::Search);
    let mut items = super::full_sync::items_for(full_sync, &catalog)
        .filter(|item| !(lacks_indexes && Definitions::is_stored_form(item)));
    items.try_for_each(|code| output.send(|| slot_copy::encode_catalog_item(code)))?;
    let outcome = std::thread::scope(|scope| {
        let spawn = |reader| {
            let output = &output;
            let work = move || memory::run_job(|| output.write_records(engine, reader));
            std::thread::Builder::new().name("full-sync".into()).spawn_scoped(scope, work)
        };
        let threads: Vec<_> = readers.iter().map(spawn).collect();
        let join = |thread: io::Result<std::thread::ScopedJoinHandle<'_, io::Result<()>>>| {
            let outcome = thread.and_then(|thread| thread.join().unwrap_or(Err(io::Error::other("a thread panicked"))));
            outcome.inspect_err(|_| full_sync.cancel())
        };
        threads.into_iter().map(join).fold(Ok(()), Result::and)
    });
    // A thread cancels the others at a key that the replica cannot hold. Their errors must not hide this reason.
    readers.iter().try_for_each(|reader| check_keys(engine, full_sync, reader)).and(outcome)?;
    drop(observer);
    full_sync.send(full_sync.pipe.memory.measure(|| slot_copy::encode_end(output.frames.load(Ordering::Relaxed))))?;
    Ok(SnapshotStats { keys: output.keys.into_inner(), bytes: full_sync.progress().bytes })
}

/// Sends the frames of all threads, and counts them.
struct FrameOutput<'s> {
    full_sync: &'s FullSync,
    frames: AtomicU64,
    keys: AtomicU64,
    /// Pause of a thread after each key, for tests. Set by `rdb-key-save-delay`.
    key_delay: Duration,
}

impl FrameOutput<'_> {
    fn send(&self, encode: impl FnOnce() -> Vec<u8>) -> io::Result<()> {
        self.frames.fetch_add(1, Ordering::Relaxed);
        self.full_sync.send(self.full_sync.pipe.memory.measure(encode))
    }

    fn write_records(&self, engine: &Engine, reader: &LiveReader) -> io::Result<()> {
        let memory = &self.full_sync.pipe.memory;
        let (mut frame, mut key_count) = (None::<FrameBuilder>, 0);
        reader.read(&engine.keyspace, &mut NoPacer, &mut |records, keys| {
            check_keys(engine, self.full_sync, reader)?;
            key_count += keys as u64;
            if let Some(full) = frame.take_if(|frame| frame.content_bytes() + records.len() > FRAME_BYTES) {
                self.send(|| full.into_records_frame())?;
            }
            let new_frame = || FrameBuilder::with_capacity(FRAME_BYTES.max(records.len()));
            memory.measure(|| frame.get_or_insert_with(new_frame).add(records));
            self.delay(keys, &mut frame)
        })?;
        self.keys.fetch_add(key_count, Ordering::Relaxed);
        frame.map_or(Ok(()), |last| self.send(|| last.into_records_frame()))
    }

    /// Sleeps for `key_delay` for each of `keys` keys. Sends the frame first, so that the replica gets it without this
    /// delay.
    fn delay(&self, keys: usize, frame: &mut Option<FrameBuilder>) -> io::Result<()> {
        let Some(frame) = frame.take_if(|_| !self.key_delay.is_zero()) else { return Ok(()) };
        self.send(|| frame.into_records_frame())?;
        (0..keys).try_for_each(|_| self.full_sync.check_needed().map(|()| std::thread::sleep(self.key_delay)))
    }
}
