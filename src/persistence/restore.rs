//! Restores the data set of a point in time: writes the records of each slot up to this time to a new log.
//!
//! Each slot is restored up to its first record with a later time (`history_cut`). All records of a transaction have the same time, so
//! a transaction is normally restored completely or not at all.
//!
//! If the clock was set back, the cut can split a transaction. Such a transaction is left out, with all later records
//! of its slots. This check only covers records in the journal, because slot logs do not store transaction boundaries.

use std::path::Path;
use std::sync::Arc;

use super::history_cut::HistoryCut;
use super::log_directory::LogDirectory;
use super::offline_log::OfflineLog;
use crate::base::key_slot::{LOG_SLOT_COUNT, SlotId};
use crate::base::timestamp;
use crate::engine::catalog::effects::CatalogEffects;
use crate::engine::catalog::stored::StoredCatalog;
use crate::log::journal_recovery::RecoveredJournal;
use crate::log::manifest::JournalBounds;
use crate::log::record::{self, Record, RecordHeader, RecordKind};
use crate::log::slot_log_batch::SlotLogChange;
use crate::log::storage::Storage;
use crate::log::tablespace::{Tablespace, TablespaceVersion};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoredIndexes {
    #[default]
    Exact,
    /// Their history from an older disk format has a gap, so they can differ from those of that time.
    AfterGap,
    /// CLUSTER RESET ran after the restored time. The old indexes could replace those of the new cluster.
    LeftOut,
}

/// Size of the restored data set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreStats {
    /// Number of hash slots, and of their records.
    pub slots: u64,
    pub records: u64,
    /// Time of the last record, or 0 if there are none.
    pub last_ms: u64,
    pub indexes: RestoredIndexes,
    /// The reason why the catalog is left out.
    pub catalog_damage: Option<String>,
    /// True if the clock has jumped, so that earlier changes can be missing, or later changes can be included.
    pub is_uncertain: bool,
}

/// Returns the earliest time that can be restored, and the slot that determines it. Returns `None` if every time can be
/// restored.
pub(super) fn earliest_in(version: &TablespaceVersion) -> Option<(u64, SlotId)> {
    version
        .slot_logs()
        .map(|(slot, log)| (log.restorable_from_ms, slot))
        .filter(|(history_ms, _)| *history_ms > 0)
        .max()
}

/// Fails if the slot logs no longer have the data set of this time.
pub(super) fn check_restorable(version: &TablespaceVersion, moment_ms: u64) -> Result<(), String> {
    match earliest_in(version) {
        Some((earliest_ms, slot)) if moment_ms < earliest_ms => Err(format!(
            "{} is too early: what was kept begins at {} (slot {})",
            timestamp::format(moment_ms),
            timestamp::format(earliest_ms),
            slot.number()
        )),
        _ => Ok(()),
    }
}

/// Writes the data set as it was at `moment_ms` to a new log in the directory `into`. The new log also gets the
/// catalog, if it can be read. Calls `step` for each slot. After an error, no new log remains.
pub fn restore(
    offline_log: &OfflineLog,
    moment_ms: u64,
    into: &Path,
    step: &mut dyn FnMut(SlotId),
) -> Result<RestoreStats, String> {
    let recovered = offline_log.journal.as_ref().map_err(ToString::to_string)?;
    check_restorable(&offline_log.version, moment_ms)?;
    let (current, mut slots) = (offline_log.catalog(u64::MAX), Vec::from_iter(offline_log.slots()));
    slots.extend(current.is_ok().then_some(SlotId::CATALOG));
    let (last_sequences, is_uncertain) = last_sequences(offline_log, recovered, &slots, moment_ms)?;
    let (indexes, corrections) = match &current {
        Ok(current) => {
            correct_catalog(offline_log.catalog(last_sequences[SlotId::CATALOG.index()])?, current, moment_ms)
        }
        Err(_) => Default::default(),
    };
    let new = LogDirectory::at(into).create_first()?;
    let stats = write_slots(offline_log, &slots, &last_sequences, &corrections, new.locked.storage.clone(), step)
        .map_err(|error| format!("{}: {error}", into.display()))?;
    new.activate().map(|()| RestoreStats { indexes, catalog_damage: current.err(), is_uncertain, ..stats })
}

/// Returns the effects that remove the indexes which must not come back from the `earlier` catalog.
fn correct_catalog(
    earlier: StoredCatalog,
    current: &StoredCatalog,
    moment_ms: u64,
) -> (RestoredIndexes, CatalogEffects) {
    let (mut kept, mut effects) = (earlier.indexes.clone(), CatalogEffects::default());
    kept.remove_temporary();
    let outcome = if earlier.history.reset_count != current.history.reset_count {
        let has_items = std::mem::take(&mut kept).items().next().is_some();
        if has_items { RestoredIndexes::LeftOut } else { RestoredIndexes::Exact }
    } else if moment_ms < current.history.complete_from_ms {
        RestoredIndexes::AfterGap
    } else {
        RestoredIndexes::Exact
    };
    effects.change_indexes(&earlier.indexes, &kept);
    // A restore of the new directory must also know about the reset. Without records, it has no earlier indexes.
    effects.change_history(earlier.history, current.history);
    (outcome, effects)
}

/// Returns for each slot the sequence number of the last record that is restored. Also returns true if a jump of the
/// clock makes one of them uncertain.
fn last_sequences(
    offline_log: &OfflineLog,
    recovered: &RecoveredJournal,
    slots: &[SlotId],
    moment_ms: u64,
) -> Result<(Vec<u64>, bool), String> {
    let (mut ends, mut is_uncertain) = (vec![0; LOG_SLOT_COUNT], false);
    // If the catalog is left out, the keys of its transactions stay.
    ends[SlotId::CATALOG.index()] = u64::MAX;
    let mut buffer = Vec::new();
    for &slot in slots {
        if let Some(damage) = offline_log.slot_damage(slot) {
            return Err(damage);
        }
        let mut cut = HistoryCut::new(moment_ms);
        for record in offline_log.slot_history(slot, &mut buffer).map_err(|fault| fault.to_string())? {
            let header = record.map_err(|fault| fault.to_string())?.header;
            cut.add(header.sequence, header.time_ms);
        }
        is_uncertain |= cut.is_uncertain;
        let (last, is_later) = (cut.last_sequence, cut.kept_count < cut.count);
        let checkpointed = offline_log.version.slot_log(slot).last_sequence;
        ends[slot.index()] = if is_later { last } else { last.max(checkpointed) };
    }
    while drop_partial_transactions(offline_log, recovered, &mut ends) {}
    Ok((ends, is_uncertain))
}

/// Leaves out transactions that would be incomplete. Returns true if there was one.
fn drop_partial_transactions(
    offline_log: &OfflineLog,
    recovered: &RecoveredJournal,
    last_sequences: &mut [u64],
) -> bool {
    let mut changed = false;
    let mut parts: Vec<(SlotId, u64)> = Vec::new();
    for segment in &recovered.segments {
        parts.clear();
        for (_, record) in segment.records_in_order(true) {
            let RecordHeader { kind: RecordKind::Effect, slot: Some(slot), sequence, parts_after, .. } = record.header
            else {
                continue;
            };
            // Skip records that are already in a slot log, because slot logs do not store transaction boundaries.
            if sequence > offline_log.version.slot_log(slot).last_sequence {
                parts.push((slot, sequence));
            }
            if parts_after > 0 {
                continue;
            }
            let is_in = |(slot, sequence): &(SlotId, u64)| *sequence <= last_sequences[slot.index()];
            if parts.iter().any(is_in) && !parts.iter().all(is_in) {
                for (slot, sequence) in &parts {
                    last_sequences[slot.index()] = last_sequences[slot.index()].min(sequence - 1);
                }
                changed = true;
            }
            parts.clear();
        }
    }
    changed
}

fn write_slots(
    offline_log: &OfflineLog,
    slots: &[SlotId],
    last_sequences: &[u64],
    catalog_corrections: &CatalogEffects,
    storage: Arc<dyn Storage>,
    step: &mut dyn FnMut(SlotId),
) -> Result<RestoreStats, String> {
    let tablespace = Tablespace::open(storage).map_err(|error| error.to_string())?.tablespace;
    let mut batch = tablespace.start_batch();
    let mut stats = RestoreStats::default();
    let mut buffer = Vec::new();
    for &slot in slots {
        let (end, has_keys, mut last_ms) = (last_sequences[slot.index()], slot != SlotId::CATALOG, 0);
        has_keys.then(|| step(slot));
        if end == 0 {
            continue;
        }
        let from = batch.buffer().len();
        for record in offline_log.slot_history(slot, &mut buffer).map_err(|fault| fault.to_string())? {
            let record = record.map_err(|fault| fault.to_string())?;
            if record.header.sequence > end {
                break;
            }
            push_record(batch.buffer(), &record);
            stats.records += u64::from(has_keys);
            last_ms = last_ms.max(record.header.time_ms);
        }
        if !has_keys {
            catalog_corrections.write_records(end, last_ms, batch.buffer());
        }
        stats.slots += u64::from(has_keys);
        stats.last_ms = stats.last_ms.max(last_ms);
        let restorable_from_ms = offline_log.version.slot_log(slot).restorable_from_ms;
        batch
            .replace(slot, SlotLogChange { buffer_start: from, last_sequence: end, restorable_from_ms })
            .map_err(|error| error.to_string())?;
        batch.flush_if_full(&mut || ()).map_err(|error| error.to_string())?;
    }
    batch.publish(JournalBounds::default(), &mut || ()).map_err(|error| error.to_string())?;
    Ok(stats)
}

/// Appends a record in the form that slot logs need.
fn push_record(records: &mut Vec<u8>, record: &Record<'_>) {
    let from = records.len();
    records.resize(from + record::record_bytes(record.effect.bytes().len()), 0);
    let header = RecordHeader { parts_after: 0, ..record.header };
    record::write_encoded(&mut records[from..], header, record.effect, 0);
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;
    use crate::log::checkpoint::JournalSource;
    use crate::log::disk::Disk;
    use crate::log::journal::{Journal, JournalOptions};
    use crate::log::journal_recovery::RecoveryMode;
    use crate::log::transaction::{SlotChange as Appended, TransactionBuffer};

    fn slot(number: u16) -> SlotId {
        SlotId::new(number).unwrap()
    }

    fn change(number: u16, sequence: u64, time_ms: u64) -> Appended<'static> {
        Appended { slot: slot(number), database: 0, sequence, time_ms, arguments: &[b"FLUSHDB"] }
    }

    fn directory(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("cairn-restore-{}-{name}", std::process::id()))
    }

    fn sequences(offline_log: &OfflineLog, number: u16) -> Vec<u64> {
        let mut buffer = Vec::new();
        let history = offline_log.slot_history(slot(number), &mut buffer).unwrap();
        history.map(|record| record.unwrap().header.sequence).collect()
    }

    #[test]
    fn a_transaction_is_not_split_if_the_clock_was_set_back() {
        let (from, into) = (directory("from"), directory("into"));
        let storage: Arc<dyn Storage> = Arc::new(Disk::open(&from).unwrap());
        let tablespace = Tablespace::open(storage.clone()).unwrap().tablespace;
        let journal =
            Journal::create(storage, JournalOptions { segment_bytes: 1 << 20, ..JournalOptions::new(1) }).unwrap();
        tablespace.start_batch().publish(journal.journal_bounds(&[]), &mut || ()).unwrap();
        let mut parts = TransactionBuffer::default();
        // The clock is set back after the record of slot 2.
        for single in [change(1, 1, 100), change(2, 1, 900), change(4, 1, 100)] {
            journal.append(0, &single).unwrap();
        }
        for transaction in [[change(1, 2, 500), change(2, 2, 500)], [change(1, 3, 510), change(3, 1, 510)]] {
            parts.clear();
            transaction.iter().for_each(|part| parts.push(part));
            journal.append_transaction(0, &parts).unwrap();
        }
        journal.append(0, &change(4, 2, 600)).unwrap();
        journal.close().unwrap();
        drop(journal);

        let offline_log = OfflineLog::open(&from, RecoveryMode::Check).unwrap();
        let mut steps = 0;
        let stats = restore(&offline_log, 550, &into, &mut |_| steps += 1).unwrap();
        assert_eq!(stats, RestoreStats { slots: 2, records: 2, last_ms: 100, ..RestoreStats::default() });
        assert_eq!(steps, 4);
        let made = OfflineLog::open(&into, RecoveryMode::Check).unwrap();
        assert_eq!([1, 2, 3, 4].map(|number| sequences(&made, number)), [vec![1], vec![], vec![], vec![1]]);
        assert!(restore(&offline_log, 550, &into, &mut |_| ()).unwrap_err().contains("in use"));
        drop(made);
        assert!(restore(&offline_log, 550, &into, &mut |_| ()).unwrap_err().contains("holds a log already"));
        assert_eq!(sequences(&OfflineLog::open(&into, RecoveryMode::Check).unwrap(), 1), [1]);
        fs::remove_dir_all(&into).unwrap();
        let all = restore(&offline_log, 900, &into, &mut |_| ()).unwrap();
        assert_eq!(all, RestoreStats { slots: 4, records: 8, last_ms: 900, ..RestoreStats::default() });
        [from, into].iter().for_each(|path| fs::remove_dir_all(path).unwrap());
    }
}
