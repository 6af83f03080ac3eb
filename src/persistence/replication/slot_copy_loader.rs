//! Loads a slot copy into an empty keyspace and into a new log, while it arrives.
//!
//! ```text
//!                      +--> one thread for each worker: runs the records of its slots
//! receiving thread ----+
//!                      +--> the caller's thread: writes the same records to the slot logs
//! ```
//! The threads share each frame. Their queues are short, so the slowest thread sets the speed.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Scope, ScopedJoinHandle};

use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::config::Config;
use crate::engine::Engine;
use crate::execution::replay::Replayer;
use crate::persistence::import::{SyncHeader, database_index};
use crate::persistence::initial_log_writer::BaseWriter;
use crate::persistence::replication::slot_copy_writer::FRAME_BYTES;
use crate::replication::incoming_sync::SyncError;
use crate::replication::slot_copy::{CopyDecoder, Frame, Records, read_run};

/// Maximum number of frames that can wait for one thread.
const QUEUED_FRAMES_MAX: usize = 32;
/// The waiting frames of all threads take at most this part of the share of the budget.
const SHARE_DIVISOR: u64 = 8;
/// Maximum number of bytes that are allocated for a frame before they have arrived.
const READ_STEP_BYTES: u64 = 1 << 20;

/// Passes each frame of a slot copy to `visit`. Reads no byte after the copy.
pub fn read_frames(
    source: &mut dyn Read,
    mut visit: impl FnMut(Frame) -> Result<(), SyncError>,
) -> Result<(), SyncError> {
    let mut decoder = CopyDecoder::default();
    while let Some(needed_bytes) = decoder.needed_bytes() {
        let mut piece = Vec::new();
        while (piece.len() as u64) < needed_bytes {
            let start = piece.len();
            piece.resize(start + (needed_bytes - start as u64).min(READ_STEP_BYTES) as usize, 0);
            source.read_exact(&mut piece[start..])?;
        }
        decoder.decode(piece)?.map_or(Ok(()), &mut visit)?;
    }
    Ok(())
}

/// Reads a copy of all slots, and passes its records to `visit`. Returns the selected database and the catalog.
fn read_whole_copy(
    source: &mut dyn Read,
    mut visit: impl FnMut(Records) -> Result<(), SyncError>,
) -> Result<SyncHeader, SyncError> {
    let mut header = SyncHeader::default();
    read_frames(source, |frame| {
        match frame {
            Frame::Start(start) if start.slots.len() == SLOT_COUNT => header.selected_db = start.selected_db,
            Frame::Start(_) => return Err(SyncError::Invalid("the slot copy of a full sync lacks slots".into())),
            Frame::CatalogItem(code) => header.catalog_items.push(code),
            Frame::Records(records) => visit(records)?,
            Frame::End => {}
        }
        Ok(())
    })?;
    Ok(header)
}

/// Reads a slot copy to its end, and checks that it is intact and that the server has its databases. Changes nothing.
pub(in crate::persistence) fn check(source: &mut dyn Read, config: &Config) -> Result<(), SyncError> {
    read_whole_copy(source, |records| check_records(&records, config)).map(drop)
}

fn check_records(records: &Records, config: &Config) -> Result<(), SyncError> {
    for record in records.runs().flat_map(|(_, run)| read_run(run)) {
        database_index(record?.header.database.into(), config).map_err(SyncError::Invalid)?;
    }
    Ok(())
}

/// Writes a slot copy to `bases`, and runs none of its records.
pub(in crate::persistence) fn store(
    source: &mut dyn Read,
    config: &Config,
    bases: &mut BaseWriter<'_>,
) -> Result<SyncHeader, SyncError> {
    read_whole_copy(source, |records| {
        check_records(&records, config)?;
        Ok(records.runs().try_for_each(|(slot, run)| bases.add_run(slot, run))?)
    })
}

/// Loads a slot copy into the keyspace of `engine`, which nobody else uses, and into `bases`.
pub(in crate::persistence) fn load(
    source: &mut (dyn Read + Send),
    engine: &Arc<Engine>,
    thread_count: usize,
    bases: Option<&mut BaseWriter<'_>>,
) -> Result<SyncHeader, SyncError> {
    let loader = Loader { engine, thread_count, has_failed: AtomicBool::new(false) };
    let loader = &loader;
    let queue_bytes = (engine.memory.budget.share_bytes() / SHARE_DIVISOR) as usize / (thread_count + 1);
    let queued_frames = (queue_bytes / FRAME_BYTES).clamp(1, QUEUED_FRAMES_MAX);
    std::thread::scope(|scope| {
        let (mut queues, mut threads) = (Vec::new(), Vec::new());
        for index in 0..thread_count {
            let (queue, frames) = sync_channel(queued_frames);
            queues.push(queue);
            threads.push(loader.spawn(scope, move || loader.run_records(index, frames))?);
        }
        let (log_queue, log_frames) = sync_channel(queued_frames);
        let log_queue = bases.is_some().then_some(log_queue);
        let receiver = loader.spawn(scope, move || loader.receive(source, &queues, log_queue))?;
        let written = bases.map_or(Ok(()), |bases| {
            let mut write = |records: Arc<Records>| records.runs().try_for_each(|(slot, run)| bases.add_run(slot, run));
            log_frames.into_iter().try_for_each(&mut write)
        });
        // A failure of another thread also makes the receiving thread fail. So prefer the error of the other thread.
        threads.into_iter().map(join).fold(written.map_err(SyncError::from), Result::and).and(join(receiver))
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T, SyncError>>) -> Result<T, SyncError> {
    thread.join().unwrap_or_else(|_| Err(SyncError::Invalid("a thread panicked".into())))
}

/// The state that the threads share.
struct Loader<'e> {
    engine: &'e Arc<Engine>,
    thread_count: usize,
    has_failed: AtomicBool,
}

impl Loader<'_> {
    fn spawn<'s, T: Send + 's>(
        &'s self,
        scope: &'s Scope<'s, '_>,
        work: impl FnOnce() -> Result<T, SyncError> + Send + 's,
    ) -> io::Result<ScopedJoinHandle<'s, Result<T, SyncError>>> {
        let work = || work().inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed));
        std::thread::Builder::new().name("sync-load".into()).spawn_scoped(scope, work)
    }

    fn thread_of(&self, slot: SlotId) -> usize {
        slot.index() % self.thread_count
    }

    fn receive(
        &self,
        source: &mut dyn Read,
        queues: &[SyncSender<Arc<Records>>],
        log_queue: Option<SyncSender<Arc<Records>>>,
    ) -> Result<SyncHeader, SyncError> {
        read_whole_copy(source, |records| {
            let (records, mut has_work) = (Arc::new(records), vec![false; self.thread_count]);
            records.runs().for_each(|(slot, _)| has_work[self.thread_of(slot)] = true);
            let receivers = queues.iter().zip(has_work).filter_map(|(queue, has_work)| has_work.then_some(queue));
            let sent = receivers.chain(&log_queue).try_for_each(|queue| queue.send(records.clone()));
            sent.map_err(|_| SyncError::Cancelled)
        })
    }

    fn run_records(&self, index: usize, frames: Receiver<Arc<Records>>) -> Result<(), SyncError> {
        let (mut replayer, config) = (Replayer::new(self.engine.clone()), self.engine.config.load());
        let delay = config.delay_per_loaded_key() * self.thread_count as u32;
        for records in frames {
            let now_ms = clock::unix_ms();
            let runs = records.runs().filter(|(slot, _)| self.thread_of(*slot) == index);
            for record in runs.flat_map(|(_, run)| read_run(run)) {
                if self.has_failed.load(Ordering::Relaxed) {
                    return Ok(());
                }
                let mut record = record?;
                // The time of the record becomes the access time of the key.
                record.header.time_ms = now_ms;
                database_index(record.header.database.into(), &config).map_err(SyncError::Invalid)?;
                replayer.replay_record(&record).map_err(|error| SyncError::Invalid(error.to_string()))?;
                if !delay.is_zero() {
                    std::thread::sleep(delay);
                }
            }
        }
        Ok(())
    }
}
