//! Stores the catalog and the keys of a transaction together. After a crash, all its changes survive, or none.
//!
//! The log decides whether a transaction is committed. The new catalog stays in a separate file until the log has the
//! records:
//!
//! ```text
//! step                                           file of the new catalog      a start after a crash
//! 1. commands change the catalog                 functions.pending            removes it
//! 2. rename; append the records; sync the log    functions-<slot><sequence>   uses it if the log has this record
//! 3. rename                                      functions                    uses it
//! ```
//! The file of step 2 is the *prepared* file. Its name has the slot and the sequence number of the first record. A
//! transaction without records skips this step.
//!
//! Step 2 first appends an entry to the [history](super::history). The space for the entry and the records is reserved,
//! and the renames need none. An error in step 2 or 3 makes the log fail, because the memory already has the changes.

use std::io;
use std::sync::Arc;

use super::file::{self, FILE_NAME, PENDING_FILE_NAME, Stage};
use super::history::{Cause, Entry};
use super::{Catalog, CatalogStore, Files};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::propagation::effect::EffectSink;
use crate::log::journal_health::JournalError;
use crate::log::record::RecordHeader;
use crate::log::storage::Storage;

/// Returns the last sequence number that the log has for a slot.
pub type LastSequence<'a> = &'a dyn Fn(SlotId) -> u64;

impl CatalogStore {
    /// Begins a transaction. Does nothing if one is running. The caller holds all slots, and must call
    /// [`CatalogStore::commit`] or [`CatalogStore::undo`].
    pub fn begin(&self) {
        let mut files = self.files.lock();
        self.before_transaction.lock().get_or_insert_with(|| {
            files.iter_mut().for_each(|files| files.transaction_cause = Cause::Transaction);
            self.current()
        });
        files.iter_mut().for_each(|files| files.catalog.begin());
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
        let (mut files, mut before) = (self.files.lock(), self.before_transaction.lock());
        *self.current.write() = before.take().expect("a transaction is running");
        files.iter_mut().for_each(|files| files.catalog.discard());
    }

    /// Commits the running transaction. `append` writes its records to `log`. If the catalog has changed, returns only
    /// after the catalog and the records are on the disk. After an error, the log has failed, and the memory keeps the
    /// changes.
    pub fn commit(
        &self,
        log: &dyn EffectSink,
        first_record: Option<RecordHeader>,
        append: impl FnOnce() -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let mut files = self.files.lock();
        let outcome = match &mut *files {
            Some(Files { catalog: file, history, transaction_cause }) if file.stage() == Stage::Written => {
                // Use the time of the records, so that a restore brings back the keys and their indexes together.
                let time_ms = first_record.map_or_else(clock::unix_ms, |first| first.time_ms);
                let (old, new) = (self.committed(), self.current());
                let appended = match Entry::between(&old.indexes, &new.indexes, time_ms, *transaction_cause) {
                    Some(entry) => history.append(&entry),
                    None if *transaction_cause == Cause::Reset => history.append_reset(&new.indexes, time_ms),
                    None => Ok(()),
                };
                if let Err(error) = appended {
                    log.fail(&format!("writing the history of indexes: {error}"));
                }
                let outcome = store_with_records(&*file.storage, log, first_record, append);
                file.end(outcome);
                outcome
            }
            unchanged => {
                unchanged.iter_mut().for_each(|files| files.catalog.discard());
                append()
            }
        };
        *self.before_transaction.lock() = None;
        outcome
    }
}

/// Renames the pending file, appends and syncs the records, and renames the file to `functions`.
fn store_with_records(
    storage: &dyn Storage,
    log: &dyn EffectSink,
    first_record: Option<RecordHeader>,
    append: impl FnOnce() -> Result<(), JournalError>,
) -> Result<(), JournalError> {
    let rename = |from: &str, to: &str| {
        file::rename(storage, from, to).map_err(|error| {
            log.fail(&format!("renaming {from}: {error}"));
            JournalError::Failed
        })
    };
    let prepared = first_record.map(|first| prepared_name(first.slot.expect("each change has a slot"), first.sequence));
    // If the log has failed, it may lack the records. Then the next start must use the old catalog.
    let renamed = if log.has_failed() {
        Err(JournalError::Failed)
    } else {
        rename(PENDING_FILE_NAME, prepared.as_deref().unwrap_or(FILE_NAME))
    };
    // After an error, the failed log takes no records. But replicas must still get all changes that the memory has.
    let appended = append();
    renamed.and(appended)?;
    let Some(prepared) = prepared else { return Ok(()) };
    log.make_durable()?;
    rename(&prepared, FILE_NAME)
}

fn prepared_name(slot: SlotId, sequence: u64) -> String {
    format!("{FILE_NAME}-{:04x}{sequence:016x}", slot.number())
}

fn parse_prepared_name(name: &str) -> Option<(SlotId, u64)> {
    let (slot, sequence) = name.strip_prefix(FILE_NAME)?.strip_prefix('-')?.split_at_checked(4)?;
    let slot = SlotId::new(u16::from_str_radix(slot, 16).ok()?)?;
    let sequence = u64::from_str_radix(sequence, 16).ok()?;
    (name == prepared_name(slot, sequence)).then_some((slot, sequence))
}

/// Returns true for a prepared file whose record is in the log.
fn is_committed(name: &str, last_sequence: LastSequence<'_>) -> bool {
    parse_prepared_name(name).is_some_and(|(slot, sequence)| last_sequence(slot) >= sequence)
}

/// Completes or drops a transaction that a crash has interrupted. Needs no disk space.
///
/// Call this before the log gets new records or sequence numbers. A new record can reuse the number of a lost record.
pub fn recover(storage: &dyn Storage, last_sequence: LastSequence<'_>) -> io::Result<()> {
    for name in storage.file_names()? {
        if is_committed(&name, last_sequence) {
            file::rename(storage, &name, FILE_NAME)?;
        } else if parse_prepared_name(&name).is_some() || file::is_leftover(&name) {
            storage.remove(&name)?;
            storage.sync_directory()?;
        }
    }
    Ok(())
}

/// Returns the items that the catalog would have after [`recover`], but changes no file.
pub fn read_recovered(storage: &dyn Storage, last_sequence: LastSequence<'_>) -> Result<Vec<Vec<u8>>, String> {
    let names = storage.file_names().map_err(|error| format!("{FILE_NAME}: {error}"))?;
    match names.iter().find(|name| is_committed(name, last_sequence)) {
        Some(name) => file::read_items(storage, name),
        None => file::read(storage),
    }
}

#[cfg(test)]
mod tests {
    use cairn_search::{Dictionary, Item};

    use super::*;
    use crate::engine::catalog::CatalogError;
    use crate::engine::propagation::effect::MemorySink;
    use crate::log::journal::{Journal, JournalOptions};
    use crate::log::simulated_disk::SimulatedDisk;
    use crate::log::transaction::{SlotChange, TransactionBuffer};

    const STORED_NAMES: [&str; 2] = [FILE_NAME, "index-history-0000000000000001"];

    struct UnusedLog;

    impl MemorySink for UnusedLog {
        fn collect(&self, _: &SlotChange<'_>) {}
        fn collect_transaction(&self, _: &TransactionBuffer) {}
    }

    /// Returns a store whose running transaction has added a dictionary, and its disk.
    fn changed_store() -> (CatalogStore, SimulatedDisk) {
        let (store, disk) = (CatalogStore::default(), SimulatedDisk::new(1, 1 << 20));
        store.set_storage(&(Arc::new(disk.clone()) as _)).unwrap();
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
        assert_eq!(
            (counts(&store, &disk), disk.file_names().unwrap()),
            ([1, 1, 1], STORED_NAMES.map(String::from).into())
        );
    }

    #[test]
    fn an_undo_needs_no_disk_space() {
        let (store, disk) = changed_store();
        disk.set_capacity(0);
        store.undo();
        assert_eq!(
            (counts(&store, &disk), disk.file_names().unwrap()),
            ([0, 0, 0], STORED_NAMES.map(String::from).into())
        );
    }

    #[test]
    fn a_failed_log_commits_no_change() {
        let (store, disk) = changed_store();
        let journal = Journal::create(Arc::new(SimulatedDisk::new(1, 1 << 20)), small_journal()).unwrap();
        journal.fail("test");
        assert_eq!(store.commit(&*journal, None, || Ok(())), Err(JournalError::Failed));
        assert!(matches!(store.update(|_| Ok(())), Err(CatalogError::Write(_))));
        assert_eq!(counts(&store, &disk), [1, 1, 0]);
    }

    fn small_journal() -> JournalOptions {
        JournalOptions { segment_bytes: 4096, preallocate_bytes: 4096, ..JournalOptions::new(1) }
    }

    #[test]
    fn only_the_exact_form_of_a_name_refers_to_a_record() {
        assert_eq!(parse_prepared_name("functions-3fff00000000000000a1"), Some((SlotId::new(0x3fff).unwrap(), 0xa1)));
        for name in ["functions", "functions-", "functions-2027", "functions-00011", "functions-40000000000000000001"] {
            assert_eq!(parse_prepared_name(name), None, "{name}");
        }
    }
}
