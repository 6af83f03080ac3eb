//! Writes the data set to a new log, as the base of each slot log: for a full sync, and when the log is turned on while
//! clients are connected.
//!
//! If the log is turned on, the journal gets all changes from one moment on. A [`LiveReader`] reads the state of this
//! moment in short steps.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use super::live_reader::LiveReader;
use super::live_slots::RecordEncoder;
use super::log_store::LogStore;
use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::Engine;
use crate::engine::catalog::Catalog;
use crate::engine::catalog::effects::CatalogEffects;
use crate::log::checkpoint::{JournalSource, Pacer};
use crate::log::record;
use crate::log::slot_log_batch::{GrowingLog, SlotLogBatch};
use crate::log::slot_log_reader::raw_records;
use crate::store::Keyspace;

/// The buffers of all bases are written and freed after this many new bytes.
const BUFFERED_BYTES_MAX: usize = 1 << 20;

/// Writer of the bases of an empty log. The slots can come in any order.
pub(super) struct BaseWriter<'l> {
    log: &'l LogStore,
    batch: SlotLogBatch<'l>,
    /// Sequence number for the records of each slot.
    sequences: Vec<u64>,
    time_ms: u64,
    bases: BTreeMap<SlotId, Box<GrowingLog>>,
    buffered_slots: BTreeSet<SlotId>,
    buffered_bytes: usize,
    buffered_bytes_max: usize,
    /// The thread that writes earlier bytes to the disk meanwhile.
    write_back: Option<JoinHandle<io::Result<()>>>,
}

impl<'l> BaseWriter<'l> {
    pub fn new(log: &'l LogStore, sequences: Vec<u64>, time_ms: u64) -> BaseWriter<'l> {
        let (batch, (bases, buffered_slots, buffered_bytes)) = (log.tablespace.start_batch(), Default::default());
        // With tiering, the keys of an RDB file come here in the order of the file. Each slot needs its own write.
        let share_bytes = log.engine.keyspace.tiers().map_or(0, |_| log.engine.memory.budget.share_bytes() / 4);
        let buffered_bytes_max = BUFFERED_BYTES_MAX.max(share_bytes as usize);
        BaseWriter {
            log,
            batch,
            sequences,
            time_ms,
            bases,
            buffered_slots,
            buffered_bytes,
            buffered_bytes_max,
            write_back: None,
        }
    }

    /// Adds records of one slot.
    pub fn add_run(&mut self, slot: SlotId, records: &[u8]) -> io::Result<()> {
        let base = self.bases.entry(slot).or_insert_with(|| Box::new(GrowingLog::replacing(slot)));
        self.batch.add_renumbered(base, records, self.sequences[slot.index()], self.time_ms)?;
        self.buffered_slots.insert(slot);
        self.buffered_bytes += records.len();
        if self.buffered_bytes < self.buffered_bytes_max { Ok(()) } else { self.write_buffers() }
    }

    pub fn add_catalog(&mut self, catalog: &Catalog) -> io::Result<()> {
        let mut records = Vec::new();
        CatalogEffects::creating(catalog).write_records(0, 0, &mut records);
        if records.is_empty() { Ok(()) } else { self.add_run(SlotId::CATALOG, &records) }
    }

    /// Adds all keys of a reader that has a [`RecordEncoder`]. Stops at an error of `check`.
    pub fn add_keys(
        &mut self,
        reader: &LiveReader,
        keyspace: &Keyspace,
        pacer: &mut dyn Pacer,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let slot_of = |raw: &[u8]| record::read_trusted(raw).0.header.slot.expect("an effect has a slot");
        reader.read(keyspace, pacer, &mut |mut records, _| {
            check()?;
            while !records.is_empty() {
                let slot = slot_of(records);
                let length = raw_records(records).take_while(|raw| slot_of(raw) == slot).map(<[u8]>::len).sum();
                self.add_run(slot, &records[..length])?;
                records = &records[length..];
            }
            Ok(())
        })
    }

    fn write_buffers(&mut self) -> io::Result<()> {
        self.buffered_bytes = 0;
        for slot in std::mem::take(&mut self.buffered_slots) {
            self.batch.release_buffer(self.bases.get_mut(&slot).expect("the slot has records"))?;
        }
        if self.write_back.as_ref().is_none_or(JoinHandle::is_finished) {
            self.end_write_back()?;
            // Without the thread, `publish` writes these bytes.
            self.write_back =
                std::thread::Builder::new().name("write-back".into()).spawn(self.batch.write_back_job()).ok();
        }
        Ok(())
    }

    fn end_write_back(&mut self) -> io::Result<()> {
        self.write_back
            .take()
            .map_or(Ok(()), |thread| thread.join().unwrap_or(Err(io::Error::other("a thread panicked"))))
    }

    /// Makes the bases durable. `sequences` has the last number of each slot, which is at least that of its records.
    pub fn publish(mut self, sequences: &[u64], pacer: &mut dyn Pacer) -> io::Result<()> {
        let now_ms = clock::unix_ms().max(self.time_ms);
        // An empty slot needs its number, too. Otherwise recovery would report its earlier records as missing.
        for (slot, &sequence) in SlotId::all_in_log().zip(sequences) {
            let base = self.bases.remove(&slot);
            assert!(base.is_none() || (1..=sequence).contains(&self.sequences[slot.index()]), "numbers ascend");
            // The time in the first slot makes a restore refuse earlier times, even if the data set is empty.
            if sequence > 0 || slot.index() == 0 {
                self.batch.commit(base.map_or_else(|| GrowingLog::replacing(slot), |base| *base), sequence, now_ms)?;
                pacer.pause();
            }
        }
        self.end_write_back()?;
        self.batch.publish(self.log.journal.journal_bounds(&[]), &mut || pacer.pause())?;
        let BaseWriter { log, batch, .. } = self;
        drop(batch);
        log.update_account();
        Ok(())
    }
}

/// Sends all changes to the empty `log` from now on, and writes the current data set to its slot logs.
pub(super) fn attach_and_fill(engine: &Engine, log: &LogStore, pacer: &mut dyn Pacer) -> io::Result<()> {
    let keyspace = &engine.keyspace;
    let reader = Arc::new(LiveReader::new(keyspace, 0..SLOT_COUNT, Box::new(RecordEncoder::unnumbered(keyspace))));
    let (observer, sequences, catalog, time_ms) = engine.change_feeds(|feeds| {
        feeds.set_log(Some(log.journal.clone()));
        (feeds.add_observer(reader.clone()), number_bases(engine), engine.catalog.current(), clock::unix_ms())
    });
    // If the journal accepts no changes, clients cannot write. So the work must end.
    let check_journal = || log.stop_reason().map_or(Ok(()), |reason| Err(io::Error::other(reason)));
    let mut bases = BaseWriter::new(log, sequences.clone(), time_ms);
    bases.add_catalog(&catalog)?;
    bases.add_keys(&reader, keyspace, pacer, &check_journal)?;
    drop((observer, reader));
    bases.publish(&sequences, pacer)?;
    check_journal()
}

/// Returns true if a slot has keys, or if it is the slot of a catalog that is not empty.
pub(super) fn has_data(engine: &Engine, id: SlotId) -> bool {
    if id == SlotId::CATALOG {
        return !engine.catalog.current().is_empty();
    }
    engine.keyspace.lock(id).dbs().any(|(_, db)| !db.is_empty())
}

/// Returns the sequence number for the base of each slot. A slot with data gets a new number, so it never has 0.
fn number_bases(engine: &Engine) -> Vec<u64> {
    let number = |id| {
        let (has_data, mut slot) = (has_data(engine, id), engine.keyspace.lock(id));
        if has_data { slot.increment_sequence() } else { slot.sequence() }
    };
    SlotId::all_in_log().map(number).collect()
}
