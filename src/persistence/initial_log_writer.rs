//! Writes the data set to a new log when the log is turned on while clients are connected.
//!
//! From one moment on, the journal gets all changes. A [`LiveReader`] reads the state of this moment in short steps, and
//! this state becomes the base of each slot log.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::live_reader::LiveReader;
use super::live_slots::RecordEncoder;
use super::log_store::LogStore;
use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::Engine;
use crate::log::checkpoint::{JournalSource, Pacer};
use crate::log::record;
use crate::log::slot_log_batch::GrowingLog;
use crate::log::slot_log_reader::raw_records;
use crate::store::Keyspace;

/// Sends all changes to the empty `log` from now on, and writes the current keys to its slot logs.
pub(super) fn attach_and_fill(engine: &Engine, log: &LogStore, pacer: &mut dyn Pacer) -> io::Result<()> {
    let keyspace = &engine.keyspace;
    let (reader, observer, sequences, time_ms) = engine.change_feeds(|feeds| {
        feeds.set_log(Some(log.journal.clone()));
        let (sequences, time_ms) = (number_bases(keyspace), clock::unix_ms());
        let encoder = RecordEncoder { first_slot: 0, sequences: sequences.clone(), time_ms };
        let reader = Arc::new(LiveReader::new(keyspace, 0..SLOT_COUNT, Box::new(encoder)));
        (reader.clone(), feeds.add_observer(reader), sequences, time_ms)
    });
    // If the journal accepts no changes, clients cannot write. So the work must end.
    let check_journal = || log.stop_reason().map_or(Ok(()), |reason| Err(io::Error::other(reason)));
    let mut batch = log.tablespace.start_batch();
    let mut bases: BTreeMap<SlotId, Box<GrowingLog>> = BTreeMap::new();
    // Keys that clients change are read early, so the slots come in any order. Only the current base has a buffer.
    let mut current = None;
    reader.read(keyspace, pacer, &mut |records, _| {
        check_journal()?;
        for raw in raw_records(records) {
            let slot = record::read_trusted(raw).0.header.slot.expect("an effect has a slot");
            let previous = current.replace(slot).filter(|previous| *previous != slot);
            if let Some(base) = previous.and_then(|previous| bases.get_mut(&previous)) {
                batch.release_buffer(base)?;
            }
            let base = bases.entry(slot).or_insert_with(|| Box::new(GrowingLog::replacing(slot)));
            batch.add_records(base, raw, &mut || ())?;
        }
        Ok(())
    })?;
    drop((observer, reader));
    // An empty slot needs its number, too. Otherwise recovery would report its earlier records as missing.
    for (slot, sequence) in SlotId::all().zip(sequences).filter(|(_, sequence)| *sequence > 0) {
        let base = bases.remove(&slot).map_or_else(|| GrowingLog::replacing(slot), |base| *base);
        batch.commit(base, sequence, time_ms)?;
        pacer.pause();
    }
    batch.publish(log.journal.journal_bounds(&[]), &mut || pacer.pause())?;
    drop(batch);
    log.update_largest_slot();
    check_journal()
}

/// Returns the sequence number for the base of each slot. A slot with keys gets a new number, so it never has 0.
fn number_bases(keyspace: &Keyspace) -> Vec<u64> {
    let number = |id| {
        let mut slot = keyspace.lock(id);
        if slot.dbs().all(|(_, db)| db.is_empty()) { slot.sequence() } else { slot.increment_sequence() }
    };
    SlotId::all().map(number).collect()
}
