//! Writes the effects of any number of commands to the log atomically: after a crash, the log has all of them or none.
//!
//! ```text
//! effects --> RecordBuffer --> appended to the slot logs --> one new manifest names the new ends
//! ```
//! The records do not pass through the journal. Until the manifest is replaced, nothing on the disk refers to them. So
//! recovery has nothing to undo. Checkpoints are paused, because they would read changed slots from memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::mem::take;
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

use crate::base::key_slot::SlotId;
use crate::engine::catalog::Catalog;
use crate::engine::{EffectSink, Engine};
use crate::log::checkpoint::{Checkpointer, JournalSource, NoPacer};
use crate::log::journal::Journal;
use crate::log::journal_health::JournalError;
use crate::log::record::{self, Record};
use crate::log::replication::StreamFile;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_batch::{GrowingLog, PausedBatch, SlotLogBatch};
use crate::log::space::Purpose;
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::persistence::log_store::LogStore;
use crate::persistence::slot_loader;

/// The buffered records are written when they have this many bytes. Each slot then needs one system call.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// Records in the format of slot logs.
#[derive(Default)]
struct Records {
    /// The records of each slot, and the sequence number of the last one.
    slots: BTreeMap<SlotId, (Vec<u8>, u64)>,
    bytes: usize,
}

/// The receiver of effects during a change, instead of the journal. The stored replication stream does not count its
/// records.
struct RecordBuffer {
    journal: Arc<Journal>,
    records: Mutex<Records>,
}

/// A running change. It must end with [`AtomicChange::publish`] or [`AtomicChange::undo`].
pub(super) struct AtomicChange<'a> {
    engine: &'a Arc<Engine>,
    log: &'a LogStore,
    buffer: Arc<RecordBuffer>,
    /// The log of each changed slot, and its last sequence number.
    growing_logs: BTreeMap<SlotId, (Box<GrowingLog>, u64)>,
    batch: PausedBatch,
    checkpointer: Option<Checkpointer>,
    old_catalog: Arc<Catalog>,
}

/// Returns true if each slot in memory has exactly the changes of its slot log.
fn matches_slot_logs(engine: &Engine, log: &LogStore) -> bool {
    let version = log.tablespace.current();
    SlotId::all_in_log().all(|slot| version.slot_log(slot).last_sequence == engine.keyspace.lock(slot).sequence())
}

impl<'a> AtomicChange<'a> {
    /// Begins a change. The server must be in the loading state. After an error, the data set is unchanged.
    pub fn begin(engine: &'a Arc<Engine>, log: &'a LogStore) -> io::Result<AtomicChange<'a>> {
        if !matches_slot_logs(engine, log) {
            log.checkpoint(false, u64::MAX, &mut NoPacer).map_err(io::Error::other)?;
        }
        let checkpointer = log.pause_checkpoints();
        let buffer = Arc::new(RecordBuffer { journal: log.journal.clone(), records: Mutex::default() });
        let has_begun = engine.change_feeds(|feeds| {
            let is_ready = log.journal.is_running() && matches_slot_logs(engine, log);
            is_ready.then(|| feeds.divert_log(Some(buffer.clone()))).is_some()
        });
        if !has_begun {
            log.continue_checkpoints(checkpointer);
            return Err(io::Error::other(log.stop_reason().unwrap_or("a checkpoint has skipped a slot".into())));
        }
        Ok(AtomicChange {
            engine,
            log,
            buffer,
            growing_logs: BTreeMap::new(),
            batch: PausedBatch::default(),
            checkpointer,
            old_catalog: engine.catalog.current(),
        })
    }

    /// Writes the buffered records if they need much memory. After an error, the change must be undone.
    pub fn write_if_due(&mut self) -> io::Result<()> {
        if self.buffer.records.lock().bytes >= BUFFERED_BYTES_MAX {
            self.batch = self.write_records()?.pause();
        }
        Ok(())
    }

    /// Writes all records to the disk, so that `publish` is fast. After an error, the change must be undone.
    pub fn write_all(&mut self) -> io::Result<()> {
        let batch = self.write_records()?;
        batch.write_back_job()()?;
        self.batch = batch.pause();
        Ok(())
    }

    fn write_records(&mut self) -> io::Result<SlotLogBatch<'a>> {
        let mut batch = self.log.tablespace.continue_batch(take(&mut self.batch));
        let records = take(&mut *self.buffer.records.lock());
        for (slot, (bytes, sequence)) in records.slots {
            let (growing, last_sequence) = match self.growing_logs.entry(slot) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    entry.insert((Box::new(batch.continue_log(slot).map_err(io::Error::other)?), 0))
                }
            };
            batch.add_records(growing, &bytes, &mut || {})?;
            batch.release_buffer(growing)?;
            *last_sequence = sequence;
        }
        Ok(batch)
    }

    fn replace_manifest(&mut self) -> io::Result<()> {
        let mut batch = self.write_records()?;
        for (growing, last_sequence) in take(&mut self.growing_logs).into_values() {
            batch.commit(*growing, last_sequence, 0)?;
        }
        batch.publish(self.log.journal.journal_bounds(&[]), &mut || {})
    }

    /// Makes the change durable. After an error, the memory keeps the new data set, the disk has the old or the new
    /// one, and the log has failed.
    pub fn publish(mut self) -> io::Result<()> {
        let published = self.replace_manifest();
        self.end(published)
    }

    /// Loads the old data set again. If that is impossible, the log fails, but the disk keeps the old data set.
    pub fn undo(mut self) -> io::Result<()> {
        let (engine, tablespace) = (self.engine, &self.log.tablespace);
        drop(tablespace.continue_batch(take(&mut self.batch)));
        self.checkpointer.iter_mut().for_each(Checkpointer::abandon_bases);
        SlotId::all().for_each(|slot| slot_loader::clear_slot(engine, slot));
        let (no_journal, threads) = (SlotIndex::build(&[], &mut || ()), engine.statistics.workers.len());
        let loaded = slot_loader::load_slots(engine, tablespace, &no_journal, &|_| None, threads);
        engine.change_feeds(|_| {
            let sequence = tablespace.current().slot_log(SlotId::CATALOG).last_sequence;
            engine.keyspace.lock(SlotId::CATALOG).set_sequence(sequence);
            engine.replace_catalog(self.old_catalog.clone());
            engine.indexes.follow_earlier_catalog();
        });
        self.end(loaded.map_err(io::Error::other))
    }

    /// Sends effects to the journal again.
    fn end(self, outcome: io::Result<()>) -> io::Result<()> {
        let (engine, log) = (self.engine, self.log);
        let outcome = engine.change_feeds(|feeds| {
            feeds.divert_log(Some(log.journal.clone()));
            let is_equal = !engine.slots.has_refused() && matches_slot_logs(engine, log);
            outcome
                .and_then(|()| is_equal.then_some(()).ok_or(io::Error::other("the memory differs from the slot logs")))
                .inspect_err(|error| log.journal.fail(&format!("ending a change of many slots: {error}")))
        });
        log.update_account();
        log.continue_checkpoints(self.checkpointer);
        outcome
    }
}

impl EffectSink for RecordBuffer {
    fn append(&self, lane: usize, change: &SlotChange<'_>) -> Result<(), JournalError> {
        let mut parts = TransactionBuffer::default();
        parts.push(change);
        self.append_transaction(lane, &parts)
    }

    fn append_transaction(&self, _: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        let mut records = self.records.lock();
        records.bytes += parts.bytes();
        for Record { header, effect } in parts.records() {
            let (bytes, last_sequence) = records.slots.entry(header.slot.expect("each change has a slot")).or_default();
            let start = bytes.len();
            bytes.resize(start + record::record_bytes(effect.bytes().len()), 0);
            record::write_encoded(&mut bytes[start..], header, effect, 0);
            *last_sequence = header.sequence;
        }
        Ok(())
    }

    fn reserve(&self, _: usize, bytes: usize, _: Purpose) -> Result<(), JournalError> {
        if bytes > record::EFFECT_BYTES_MAX { Err(JournalError::TooLarge) } else { Ok(()) }
    }

    fn is_running(&self) -> bool {
        self.journal.is_running()
    }

    fn stop_reason(&self) -> Option<String> {
        self.journal.stop_reason()
    }

    fn has_failed(&self) -> bool {
        self.journal.has_failed()
    }

    /// Leaves out the buffered records. Only [`AtomicChange::publish`] stores them.
    fn make_durable(&self) -> Result<(), JournalError> {
        self.journal.make_durable()
    }

    fn ticket(&self) -> u64 {
        self.journal.ticket()
    }

    fn is_durable(&self, ticket: u64) -> bool {
        self.journal.is_durable(ticket)
    }

    fn wake_when_durable(&self, ticket: u64, waker: &Waker) {
        self.journal.wake_when_durable(ticket, waker);
    }

    fn write_file(&self, name: &str, text: &str) -> bool {
        EffectSink::write_file(&*self.journal, name, text)
    }

    fn disk_bytes(&self) -> Option<u64> {
        self.journal.disk_bytes().ok()
    }

    fn open_stream_file(&self) -> io::Result<Arc<StreamFile>> {
        self.journal.open_stream_file()
    }
}
