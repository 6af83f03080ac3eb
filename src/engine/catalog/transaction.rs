//! Stores the catalog and the keys of a transaction together: after a crash, both have its changes or neither has.
//!
//! The log decides whether a transaction counts. The new catalog waits in its own file until the log has the records:
//!
//! ```text
//! step                                           file of the new catalog      a start after a crash
//! 1. commands change the catalog                 functions.pending            removes it
//! 2. rename; append the records; sync the log    functions-<slot><sequence>   uses it if the log has this record
//! 3. rename                                      functions                    uses it
//! ```
//! The name in step 2 is the first record of the transaction. A transaction without records skips this step.
//!
//! Only step 1 needs disk space. An error in a later step makes the log fail, because the memory already has the changes.

use std::io;
use std::sync::Arc;

use super::file::{self, CatalogFile, FILE_NAME, PENDING_FILE_NAME, Stage};
use super::{Catalog, CatalogStore, removed};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::propagation::effect::EffectSink;
use crate::log::journal_health::JournalError;
use crate::log::record::RecordHeader;
use crate::log::storage::Storage;

/// Returns the last sequence number that the log has for a slot.
pub type LastSequence<'a> = &'a dyn Fn(SlotId) -> u64;

impl CatalogStore {
    /// Makes all changes from now on a part of one transaction, unless one is running. The caller holds all slots, and
    /// must call [`CatalogStore::commit`] or [`CatalogStore::undo`].
    pub fn begin(&self) {
        let mut file = self.file.lock();
        self.before_transaction.lock().get_or_insert_with(|| self.current());
        file.iter_mut().for_each(CatalogFile::begin);
    }

    /// Returns the catalog without the changes of a running transaction. Other shards must not get these changes,
    /// because the transaction can still be undone.
    pub fn committed(&self) -> Arc<Catalog> {
        self.before_transaction.lock().clone().unwrap_or_else(|| self.current())
    }

    pub fn has_uncommitted_changes(&self) -> bool {
        !Arc::ptr_eq(&self.committed(), &self.current())
    }

    /// Drops the changes of the running transaction.
    pub fn undo(&self) {
        let (mut file, mut before) = (self.file.lock(), self.before_transaction.lock());
        *self.current.write() = before.take().expect("a transaction is running");
        file.iter_mut().for_each(CatalogFile::discard);
    }

    /// Ends the running transaction. `append` gives its records to `log`, and `first` is the first of them. If the
    /// catalog has changed, returns only after the catalog and the records are on the disk.
    pub fn commit(
        &self,
        log: &dyn EffectSink,
        first: Option<RecordHeader>,
        append: impl FnOnce() -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let mut file = self.file.lock();
        let outcome = match &mut *file {
            Some(file) if file.stage == Stage::Written => {
                // A restore to an earlier time must bring back the keys and their indexes together.
                let time_ms = first.map_or_else(clock::unix_ms, |first| first.time_ms);
                removed::note(&file.storage, &self.committed().indexes, &self.current().indexes, time_ms);
                file.stage = Stage::Idle;
                store_with_records(&*file.storage, log, first, append).inspect_err(|_| file.set_in_doubt())
            }
            unchanged => {
                unchanged.iter_mut().for_each(CatalogFile::discard);
                append()
            }
        };
        *self.before_transaction.lock() = None;
        outcome
    }
}

/// Runs steps 2 and 3.
fn store_with_records(
    storage: &dyn Storage,
    log: &dyn EffectSink,
    first: Option<RecordHeader>,
    append: impl FnOnce() -> Result<(), JournalError>,
) -> Result<(), JournalError> {
    let rename = |from: &str, to: &str| {
        file::rename(storage, from, to).map_err(|error| {
            log.fail(&format!("renaming {from}: {error}"));
            JournalError::Failed
        })
    };
    // The append runs even after an error, so that replicas get all changes that the memory has.
    let Some(first) = first else { return rename(PENDING_FILE_NAME, FILE_NAME).and(append()) };
    let prepared = prepared_name(first.slot.expect("each change has a slot"), first.sequence);
    rename(PENDING_FILE_NAME, &prepared).and(append())?;
    log.make_durable()?;
    rename(&prepared, FILE_NAME)
}

fn prepared_name(slot: SlotId, sequence: u64) -> String {
    format!("{FILE_NAME}-{:04x}{sequence:016x}", slot.number())
}

/// Returns whether the log has the record that a file of step 2 names. Returns `None` for all other files.
fn has_record(name: &str, last_sequence: LastSequence<'_>) -> Option<bool> {
    let (slot, sequence) = name.strip_prefix(FILE_NAME)?.strip_prefix('-')?.split_at_checked(4)?;
    let slot = SlotId::new(u16::from_str_radix(slot, 16).ok()?)?;
    let sequence = u64::from_str_radix(sequence, 16).ok()?;
    (name == prepared_name(slot, sequence)).then(|| last_sequence(slot) >= sequence)
}

/// Completes or drops a transaction that a crash has interrupted. Needs no disk space. Must run before the sequence
/// numbers of the log change, because a new record could get the number of a lost one.
pub fn recover(storage: &dyn Storage, last_sequence: LastSequence<'_>) -> io::Result<()> {
    for name in storage.file_names()? {
        match has_record(&name, last_sequence) {
            Some(true) => file::rename(storage, &name, FILE_NAME)?,
            Some(false) => storage.remove(&name).and_then(|()| storage.sync_directory())?,
            None if name.starts_with(PENDING_FILE_NAME) => storage.remove(&name)?,
            None => {}
        }
    }
    Ok(())
}

/// Returns the items that the catalog would have after [`recover`], but changes no file.
pub fn read_recovered(storage: &dyn Storage, last_sequence: LastSequence<'_>) -> Result<Vec<Vec<u8>>, String> {
    let names = storage.file_names().map_err(|error| format!("{FILE_NAME}: {error}"))?;
    match names.iter().find(|name| has_record(name, last_sequence) == Some(true)) {
        Some(name) => file::read_items(storage, name),
        None => file::read(storage),
    }
}

#[cfg(test)]
mod tests {
    use cairn_search::{Dictionary, Item};

    use super::*;
    use crate::engine::propagation::effect::MemorySink;
    use crate::log::simulated_disk::SimulatedDisk;
    use crate::log::transaction::{SlotChange, TransactionBuffer};

    struct UnusedLog;

    impl MemorySink for UnusedLog {
        fn collect(&self, _: &SlotChange<'_>) {}
        fn collect_transaction(&self, _: &TransactionBuffer) {}
    }

    /// Returns a store whose running transaction has added a dictionary, and its disk.
    fn changed_store() -> (CatalogStore, SimulatedDisk) {
        let (store, disk) = (CatalogStore::default(), SimulatedDisk::new(1, 1 << 20));
        store.set_storage(Some(&(Arc::new(disk.clone()) as _))).unwrap();
        store.begin();
        let item = Item::Dictionary(Dictionary { name: b"name".into(), words: [b"word".into()].into() });
        let add = |catalog: &mut Catalog| {
            catalog.indexes.apply([(item.name(), Some(item))]);
            Ok(())
        };
        store.update(add).unwrap();
        (store, disk)
    }

    /// Returns the number of items that are current, committed, and on the disk.
    fn counts(store: &CatalogStore, disk: &SimulatedDisk) -> [usize; 3] {
        let stored = file::read(&disk.after_crash(1)).unwrap();
        [store.current().items().count(), store.committed().items().count(), stored.len()]
    }

    #[test]
    fn a_change_counts_after_its_commit_which_needs_no_disk_space() {
        let (store, disk) = changed_store();
        assert_eq!(counts(&store, &disk), [1, 0, 0]);
        disk.set_capacity(0);
        store.commit(&UnusedLog, None, || Ok(())).unwrap();
        assert_eq!((counts(&store, &disk), disk.file_names().unwrap()), ([1, 1, 1], vec![FILE_NAME.into()]));
    }

    #[test]
    fn an_undo_needs_no_disk_space() {
        let (store, disk) = changed_store();
        disk.set_capacity(0);
        store.undo();
        assert_eq!((counts(&store, &disk), disk.file_names().unwrap()), ([0, 0, 0], vec![FILE_NAME.into()]));
    }

    #[test]
    fn only_the_exact_form_of_a_name_refers_to_a_record() {
        let has = |name| has_record(name, &|slot| u64::from(slot.number()));
        assert_eq!(has("functions-3fff0000000000003fff"), Some(true));
        assert_eq!(has("functions-3fff0000000000004000"), Some(false));
        for name in ["functions", "functions-", "functions-2027", "functions-00011", "functions-40000000000000000001"] {
            assert_eq!(has(name), None, "{name}");
        }
    }
}
