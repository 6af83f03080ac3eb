//! The *catalog*: the part of the data set that belongs to no slot. It has the libraries of functions, and the
//! definitions of indexes. Files and full syncs carry it as a list of *items*, one for each library, index and dictionary.
//! In a cluster, a last item has the versions of the indexes.
//!
//! A change replaces the whole catalog. So a running function keeps its library, and a failed change has no effect. If
//! there is a log, a file next to the log stores the catalog, see [`CatalogFile`]. Other files have the
//! [`history`] of the indexes.

pub mod file;
pub mod history;
mod payload_file;
pub mod transaction;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use cairn_search::Definitions;
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::file::{CatalogFile, Stage};
use self::history::{Cause, Entry, HistoryWriter};
use super::script::{Function, Library};
use crate::base::clock;
use crate::log::storage::Storage;

/// The start of the error reply if the file cannot be written.
pub const WRITE_ERROR: &str = "MISCONF Errors writing to the file of functions and indexes: ";

/// The libraries and the definitions of indexes. Function names are unique, ignoring case. A clone shares the contents.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    libraries: BTreeMap<Arc<str>, Arc<Library>>,
    functions: BTreeMap<Arc<str>, Arc<Function>>,
    pub indexes: Definitions,
}

impl Catalog {
    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values().map(|library| &**library)
    }

    /// Returns the stored forms: the code of each library, and then the items of the indexes.
    pub fn items(&self) -> impl Iterator<Item = &[u8]> {
        let codes = self.libraries().map(|library| &library.code.code[..]);
        codes.chain(self.indexes.stored_forms())
    }

    /// Returns a hash of all items. It is never 0.
    pub fn digest(&self) -> u64 {
        self.items().fold(0, |digest, item| xxh3_64_with_seed(item, digest)) | 1
    }

    pub fn clear_libraries(&mut self) {
        (self.libraries, self.functions) = Default::default();
    }

    pub fn library(&self, name: &str) -> Option<&Library> {
        self.libraries.get(name).map(|library| &**library)
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// Fails if another library already uses one of the function names of `library`.
    pub fn check(&self, library: &Library) -> Result<(), String> {
        let is_taken = |function: &Function| {
            let known = self.functions.get(&*lowercase(&function.name));
            known.is_some_and(|known| known.library.name != library.code.name)
        };
        match library.functions.iter().find(|function| is_taken(function)) {
            Some(taken) => Err(format!("ERR Function {} already exists", taken.name)),
            None => Ok(()),
        }
    }

    /// Adds a library, or replaces the library with the same name. If there is an error, the catalog does not change.
    pub fn insert(&mut self, library: Library) -> Result<(), String> {
        self.check(&library)?;
        self.remove(&library.code.name);
        self.functions
            .extend(library.functions.iter().map(|function| (lowercase(&function.name).into(), function.clone())));
        self.libraries.insert(library.code.name.as_str().into(), Arc::new(library));
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> bool {
        let removed = self.libraries.remove(name);
        for function in removed.iter().flat_map(|library| &library.functions) {
            self.functions.remove(&*lowercase(&function.name));
        }
        removed.is_some()
    }
}

fn lowercase(name: &str) -> String {
    name.to_ascii_lowercase()
}

/// Reason why the catalog has not changed. Its text is the error reply.
#[derive(Debug)]
pub enum CatalogError {
    /// The change is not possible, for example because a name is in use.
    Invalid(String),
    Write(io::Error),
}

impl fmt::Display for CatalogError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CatalogError::Invalid(reply) => formatter.write_str(reply),
            CatalogError::Write(error) => write!(formatter, "{WRITE_ERROR}{error}"),
        }
    }
}

struct Files {
    catalog: CatalogFile,
    history: HistoryWriter,
    /// The cause for the entry of the running transaction.
    transaction_cause: Cause,
}

#[derive(Default)]
pub struct CatalogStore {
    current: RwLock<Arc<Catalog>>,
    /// Locked during each change of the catalog.
    files: Mutex<Option<Files>>,
    /// While a transaction runs, the catalog that it began with.
    before_transaction: Mutex<Option<Arc<Catalog>>>,
    /// INFO reads this without waiting for the files.
    history_from_ms: AtomicU64,
}

impl CatalogStore {
    pub fn current(&self) -> Arc<Catalog> {
        self.current.read().clone()
    }

    /// Returns the current functions, and the indexes of the Unix time `moment_ms`. If this time is before
    /// [`CatalogStore::history_from_ms`], the indexes can include later changes.
    pub fn for_moment(&self, moment_ms: u64) -> io::Result<Catalog> {
        let (mut catalog, storage, history) = {
            let files = self.files.lock();
            let writer = &files.as_ref().ok_or_else(|| io::Error::other("the log is off"))?.history;
            ((*self.committed()).clone(), writer.storage.clone(), writer.history.clone())
        };
        let earlier = history.undo_after(&*storage, moment_ms, &catalog.indexes);
        self.history_from_ms.fetch_max(earlier.readable_from_ms, Ordering::Relaxed);
        catalog.indexes = earlier.definitions;
        Ok(catalog)
    }

    /// Returns the Unix time at which the complete part of the history begins. Returns 0 if there is no gap.
    pub fn history_from_ms(&self) -> u64 {
        self.history_from_ms.load(Ordering::Relaxed)
    }

    /// Records a CLUSTER RESET in the history. Then a restored directory does not get the indexes of the old cluster.
    pub fn note_reset(&self) {
        let Some(files) = &mut *self.files.lock() else { return };
        match files.catalog.stage() {
            Stage::Written => files.transaction_cause = Cause::Reset,
            Stage::CommitFailed => {}
            Stage::Idle | Stage::Begun => {
                if let Err(error) = files.history.append_reset(&self.current().indexes, clock::unix_ms()) {
                    tracing::warn!("The history of the indexes lacks this CLUSTER RESET: {error}");
                }
            }
        }
    }

    /// See [`HistoryWriter::old_bytes`].
    pub fn old_history_bytes(&self, keep_from_ms: u64) -> u64 {
        self.files.lock().as_ref().map_or(0, |files| files.history.old_bytes(keep_from_ms))
    }

    /// See [`HistoryWriter::trim`].
    pub fn trim_history(&self, keep_from_ms: u64) -> io::Result<()> {
        let Some(Files { history, .. }) = &mut *self.files.lock() else { return Ok(()) };
        let outcome = history.trim(keep_from_ms);
        self.history_from_ms.fetch_max(history.complete_from_ms(), Ordering::Relaxed);
        outcome
    }

    pub fn function(&self, name: &[u8]) -> Option<Arc<Function>> {
        let name = std::str::from_utf8(name).ok()?;
        let set = self.current.read();
        match set.functions.get(name) {
            Some(found) => Some(found.clone()),
            None => set.functions.get(&*lowercase(name)).cloned(),
        }
    }

    /// Adds a library. Fails if a library with the same name exists and `replaces` is false. If there is a file,
    /// returns only after the library is in this file, or in the pending file of a transaction.
    pub fn insert(&self, library: Library, replaces: bool) -> Result<(), CatalogError> {
        let mut files = self.files.lock();
        {
            let set = self.current.read();
            if !replaces && set.library(&library.code.name).is_some() {
                return Err(CatalogError::Invalid(format!("ERR Library '{}' already exists", library.code.name)));
            }
            set.check(&library).map_err(CatalogError::Invalid)?;
            if let Some(files) = &mut *files {
                files.catalog.add(&library.code.code, &set).map_err(CatalogError::Write)?;
            }
        }
        Arc::make_mut(&mut self.current.write()).insert(library).map_err(CatalogError::Invalid)
    }

    /// Changes the catalog. If `change` returns an error, it must not have changed anything. If there is a
    /// file, the change becomes visible only when it is in this file, or in the pending file of a transaction.
    pub fn update<R>(&self, change: impl FnOnce(&mut Catalog) -> Result<R, String>) -> Result<R, CatalogError> {
        let mut files = self.files.lock();
        let Some(Files { catalog: file, history, .. }) = &mut *files else {
            return change(Arc::make_mut(&mut self.current.write())).map_err(CatalogError::Invalid);
        };
        let mut set = (*self.current()).clone();
        let result = change(&mut set).map_err(CatalogError::Invalid)?;
        let entry = Entry::between(&self.committed().indexes, &set.indexes, clock::unix_ms(), Cause::Command);
        if let Some(entry) = entry.filter(|_| file.stage() != Stage::CommitFailed) {
            // The commit of a transaction appends the entry, because only then the time of its records is known.
            let is_in_transaction = self.before_transaction.lock().is_some();
            let stored = if is_in_transaction { history.reserve(&entry) } else { history.append(&entry) };
            stored.map_err(CatalogError::Write)?;
        }
        file.replace(set.items(), &self.current()).map_err(CatalogError::Write)?;
        *self.current.write() = Arc::new(set);
        Ok(result)
    }

    /// Replaces the catalog and its files by those of `other`, which is empty afterwards.
    pub fn take_from(&self, other: &CatalogStore) {
        let mut files = self.files.lock();
        *files = other.files.lock().take();
        self.history_from_ms.store(other.history_from_ms(), Ordering::Relaxed);
        *self.current.write() = std::mem::take(&mut *other.current.write());
    }

    /// Stores the catalog in the directory of a log from now on.
    pub fn set_storage(&self, storage: &Arc<dyn Storage>) -> Result<(), CatalogError> {
        let mut files = self.files.lock();
        let current = self.current();
        let history = HistoryWriter::open(storage, &current.indexes).map_err(CatalogError::Write)?;
        let catalog = CatalogFile::create(storage, &current).map_err(CatalogError::Write)?;
        self.history_from_ms.store(history.complete_from_ms(), Ordering::Relaxed);
        *files = Some(Files { catalog, history, transaction_cause: Cause::Transaction });
        Ok(())
    }

    pub(in crate::engine) fn stop_storing(&self) {
        *self.files.lock() = None;
    }
}
