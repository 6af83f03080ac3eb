//! A log that no server uses, for checks, restores and exports.
//!
//! While the log is open, no server can start in its directory. In [`RecoveryMode::Check`], other tools can read the
//! log at the same time, and nothing in the directory changes. [`RecoveryMode::Repair`] locks the directory
//! exclusively, truncates torn tails, and allows [`OfflineLog::drop_slots`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::catalog::migration::{self, Migration};
use super::catalog::{self, UNREADABLE};
use super::log_directory::{LogDirectory, UNFINISHED_FILE_NAME};
use super::slot_history;
use crate::base::key_slot::SlotId;
use crate::config::Config;
use crate::engine::catalog::stored::StoredCatalog;
use crate::log::directory_lock::{self, DirectoryLock, LockError};
use crate::log::disk::Disk;
use crate::log::journal_recovery::{
    self, ExpectedJournal, JournalRecoveryError, RecoveredJournal, RecoveryMode, SlotDamage,
};
use crate::log::manifest::{self, ManifestError, SlotLog};
use crate::log::record::{self, Record};
use crate::log::replication::StreamFile;
use crate::log::segment;
use crate::log::slot_index::{PieceLimits, SlotIndex};
use crate::log::slot_log_reader::{SlotFault, raw_records};
use crate::log::storage::Storage;
use crate::log::tablespace::{Tablespace, TablespaceVersion};

pub struct OfflineLog {
    pub version: TablespaceVersion,
    /// The recovered journal. If it cannot be read, the last changes of every slot may be missing.
    pub journal: Result<RecoveredJournal, JournalRecoveryError>,
    /// For a directory of an older disk format, the records that its catalog would get. Otherwise empty.
    migration: Result<Migration, String>,
    /// Used if the journal cannot be read.
    empty_index: SlotIndex,
    disk: Arc<Disk>,
    _lock: DirectoryLock,
}

/// Reason why a log cannot be read at all.
#[derive(Debug)]
pub enum OfflineLogError {
    /// The directory has no log.
    Missing(PathBuf),
    /// The log is from an import that was not completed.
    ImportUnfinished(PathBuf),
    Lock(PathBuf, LockError),
    Manifest(PathBuf, ManifestError),
    Io(PathBuf, io::Error),
}

impl fmt::Display for OfflineLogError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfflineLogError::Missing(path) => write!(formatter, "{}: there is no log", path.display()),
            OfflineLogError::ImportUnfinished(path) => {
                write!(formatter, "{}: the import of a data set is incomplete", path.display())
            }
            OfflineLogError::Lock(path, error) => write!(formatter, "{}: {error}", path.display()),
            OfflineLogError::Manifest(path, error) => write!(formatter, "{}: {error}", path.display()),
            OfflineLogError::Io(path, error) => write!(formatter, "{}: {error}", path.display()),
        }
    }
}

impl std::error::Error for OfflineLogError {}

/// Returns the directory of the log. `directory` can be this directory or the data directory.
pub fn find_log_directory(directory: &Path) -> Result<PathBuf, OfflineLogError> {
    let failed = |error| OfflineLogError::Io(directory.to_path_buf(), error);
    if !fs::metadata(directory).map_err(failed)?.is_dir() {
        return Err(failed(io::ErrorKind::NotADirectory.into()));
    }
    for place in [LogDirectory::in_data_directory(directory), LogDirectory::at(directory)] {
        let path = place.active_path();
        if contains_log(&path).map_err(failed)? || path.join(UNFINISHED_FILE_NAME).exists() {
            return Ok(path);
        }
    }
    Err(OfflineLogError::Missing(directory.to_path_buf()))
}

/// Returns true if the directory has a log. An incomplete import does not count.
pub fn contains_log(path: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let mut found = false;
    for entry in entries {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        if name == UNFINISHED_FILE_NAME {
            return Ok(false);
        }
        found |= name == manifest::FILE_NAME || segment::parse_file_name(&name).is_some() || name.starts_with("slots-");
    }
    Ok(found)
}

/// Checks that a new log may replace this directory. Fails if the directory contains a log or unrelated files. An
/// incomplete import may be replaced. Subdirectories, such as `lost+found`, do not count, because they stay.
pub fn check_replaceable(path: &Path) -> Result<(), String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    if contains_log(path).map_err(failed)? {
        return Err(format!("{} holds a log already", path.display()));
    }
    if path.join(UNFINISHED_FILE_NAME).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if name != directory_lock::FILE_NAME && !path.join(&name).is_dir() {
            return Err(format!("{} contains {}, which is not part of a log", path.display(), name.display()));
        }
    }
    Ok(())
}

/// Adds the number of the slot at the start of `reason`, unless it is there.
pub fn with_slot_prefix(slot: SlotId, reason: String) -> String {
    let name = format!("slot {}: ", slot.number());
    if slot == SlotId::CATALOG || reason.starts_with(&name) { reason } else { name + &reason }
}

/// Returns a configuration that can read every log: it has the maximum number of databases.
pub fn lenient_config() -> Config {
    Config { databases: u32::from(u16::MAX), ..Config::default() }
}

/// Returns the last sequence number of a slot. If the journal cannot be read, only the slot log counts.
fn last_sequence(
    version: &TablespaceVersion,
    journal: &Result<RecoveredJournal, JournalRecoveryError>,
    slot: SlotId,
) -> u64 {
    let checkpointed = version.slot_log(slot).last_sequence;
    journal.as_ref().map_or(checkpointed, |journal| journal.last_sequence(slot, checkpointed))
}

impl OfflineLog {
    /// Opens the log in the directory `path`.
    pub fn open(path: &Path, mode: RecoveryMode) -> Result<OfflineLog, OfflineLogError> {
        let failed = |error| OfflineLogError::Io(path.to_path_buf(), error);
        let (lock, disk) = match mode {
            RecoveryMode::Check => (DirectoryLock::lock_shared(path), Disk::read_only(path)),
            RecoveryMode::Open | RecoveryMode::Repair => (DirectoryLock::lock_exclusive(path), Disk::open(path)),
        };
        let (lock, disk) =
            (lock.map_err(|error| OfflineLogError::Lock(path.to_path_buf(), error))?, disk.map_err(failed)?);
        if path.join(UNFINISHED_FILE_NAME).exists() {
            return Err(OfflineLogError::ImportUnfinished(path.to_path_buf()));
        }
        let opened = TablespaceVersion::open_read_only(&disk)
            .map_err(|error| OfflineLogError::Manifest(path.to_path_buf(), error))?;
        let (version, bounds) = opened.ok_or_else(|| OfflineLogError::Missing(path.to_path_buf()))?;
        let limits = PieceLimits::of_process();
        version.fit_to_cache(limits.spare_cache_bytes());
        let journal = journal_recovery::recover_journal_with(
            &disk,
            ExpectedJournal::from(&bounds),
            &|slot| version.slot_log(slot).last_sequence,
            mode,
            &limits,
        );
        let empty_index = SlotIndex::build(&[], &mut || ());
        let migration = match migration::is_needed(&disk).map_err(failed)? {
            true => Migration::read(&disk, &|slot| last_sequence(&version, &journal, slot)),
            false => Ok(Migration::default()),
        };
        Ok(OfflineLog { version, journal, migration, empty_index, disk: Arc::new(disk), _lock: lock })
    }

    /// Returns the index of the journal records. It is empty if the journal cannot be read.
    pub fn index(&self) -> &SlotIndex {
        self.journal.as_ref().map_or(&self.empty_index, |recovered| &recovered.index)
    }

    /// Returns the catalog as it was at this sequence number, or the reason why it cannot be read.
    pub fn catalog(&self, sequence: u64) -> Result<StoredCatalog, String> {
        let read = || {
            self.migration.as_ref()?;
            self.slot_damage(SlotId::CATALOG).map_or(Ok(()), Err)?;
            let mut buffer = Vec::new();
            catalog::replay_until(self.slot_history(SlotId::CATALOG, &mut buffer), sequence)
        };
        read().map_err(|reason: String| format!("{UNREADABLE}: {reason}"))
    }

    /// Returns the damaged files of a history of indexes in an older disk format.
    pub fn damaged_history_names(&self) -> &[String] {
        self.migration.as_ref().map_or(&[], |migration| &migration.damaged_names)
    }

    /// Returns all hash slots that have records, even if these are damaged, in ascending order.
    pub fn slots(&self) -> BTreeSet<SlotId> {
        let damaged = self.journal_damages().map(|damage| damage.slot);
        let slots = self.version.slot_logs().map(|(slot, _)| slot).chain(self.index().slots()).chain(damaged);
        slots.filter(|slot| *slot != SlotId::CATALOG).collect()
    }

    fn journal_damages(&self) -> impl Iterator<Item = &SlotDamage> {
        self.journal.iter().flat_map(|recovered| &recovered.damaged_slots)
    }

    /// Returns the damage of a slot, as far as it is known without reading the slot log.
    pub fn slot_damage(&self, slot: SlotId) -> Option<String> {
        let journal_damage = self.journal_damages().find(|damage| damage.slot == slot);
        journal_damage.map(ToString::to_string).or_else(|| self.version.file_fault(slot).map(|fault| fault.to_string()))
    }

    /// Returns the records of a slot. The caller must stop at the first fault.
    pub fn slot_history<'a>(
        &'a self,
        slot: SlotId,
        buffer: &'a mut Vec<u8>,
    ) -> Result<impl Iterator<Item = Result<Record<'a>, SlotFault>> + use<'a>, SlotFault> {
        let migrated = self.migration.iter().filter(move |_| slot == SlotId::CATALOG);
        let migrated = migrated.flat_map(|migration| raw_records(&migration.records));
        let stored = slot_history::read_slot_history(&self.version, self.index(), slot, buffer)?;
        Ok(migrated.map(|raw| Ok(record::read_trusted(raw).0)).chain(stored))
    }

    /// Removes all data of these slots on the disk. Then a server serves them again, without keys. The log must be open
    /// with [`RecoveryMode::Repair`], and its journal must be readable. A directory of an older disk format gets the
    /// current one, without a catalog that cannot be read.
    pub fn drop_slots(&self, slots: impl Iterator<Item = SlotId>) -> Result<(), ManifestError> {
        let disk = &*self.disk;
        if migration::is_needed(disk)? {
            let tablespace = Tablespace::open(self.disk.clone())?.tablespace;
            self.migration.as_ref().unwrap_or(&Migration::default()).publish(&tablespace)?;
        }
        let Some(manifest) = manifest::read(disk)? else { return Ok(()) };
        // Without these slots, the data set has no position in the replication stream.
        StreamFile::remove(disk)?;
        disk.sync_directory()?;
        let mut logs: BTreeMap<SlotId, Arc<SlotLog>> = manifest.slots.into_iter().collect();
        for slot in slots {
            // The journal still has records of the slot. Set `last_sequence` high enough that recovery ignores them
            // all. Damaged records are missing in the index and may be the newest, so add their count.
            let damaged_records = self.journal_damages().filter(|damage| damage.slot == slot).count() as u64;
            let last_sequence = last_sequence(&self.version, &self.journal, slot) + damaged_records;
            logs.insert(slot, Arc::new(SlotLog { last_sequence, ..SlotLog::default() }));
        }
        let logs = logs.iter().map(|(slot, log)| (*slot, &**log));
        let bytes = manifest::encode(manifest.number + 1, &manifest.journal, logs, &mut || ());
        manifest::replace(disk, &bytes, &mut || ()).map_err(|error| std::io::Error::from(error).into())
    }
}
