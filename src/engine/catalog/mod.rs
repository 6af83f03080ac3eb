//! The *catalog*: the part of the data set that belongs to no slot. It has the libraries of functions, and the
//! definitions of indexes. Files and full syncs carry it as a list of *items*, one for each library, index and dictionary.
//! In a cluster, a last item has the versions of the indexes.
//!
//! A change replaces the whole catalog. So a running function keeps its library, and a failed change has no effect. If
//! there is a log, a file next to the log stores the catalog, see [`CatalogFile`].

pub mod file;
pub mod removed;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cairn_search::Definitions;
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::file::{CatalogFile, UndoFile};
use super::script::{Function, Library};
use crate::log::storage::Storage;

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

/// A copy of the catalog from before the running transaction. While it exists, [`CatalogStore::committed`] returns it.
pub struct OldCatalog {
    catalog: Arc<Catalog>,
    file: Option<UndoFile>,
}

#[derive(Default)]
pub struct CatalogStore {
    current: RwLock<Arc<Catalog>>,
    /// Locked during each change of the catalog.
    file: Mutex<Option<CatalogFile>>,
    /// The catalog before the running transaction. Empty after the [`OldCatalog`] is dropped.
    before_transaction: Mutex<Weak<Catalog>>,
}

impl CatalogStore {
    pub fn current(&self) -> Arc<Catalog> {
        self.current.read().clone()
    }

    /// Keeps a copy of the catalog for [`CatalogStore::restore`]. Fails if the disk has no space for the copy.
    pub fn keep_for_undo(&self) -> Result<OldCatalog, String> {
        let catalog = Arc::new((*self.current()).clone());
        let file = self.file.lock().as_ref().map(|file| file.write_undo_file(&catalog)).transpose()?;
        *self.before_transaction.lock() = Arc::downgrade(&catalog);
        Ok(OldCatalog { catalog, file })
    }

    /// Returns the catalog without the changes of a running transaction. Other shards must not get these changes,
    /// because the transaction can still be undone.
    pub fn committed(&self) -> Catalog {
        let before = self.before_transaction.lock();
        (*before.upgrade().unwrap_or_else(|| self.current())).clone()
    }

    /// Restores the old catalog. If this fails, the changes of the transaction stay.
    pub fn restore(&self, old: &OldCatalog) -> Result<(), String> {
        let mut file = self.file.lock();
        file.as_mut().zip(old.file.as_ref()).map_or(Ok(()), |(file, copy)| file.restore(copy))?;
        *self.current.write() = Arc::new((*old.catalog).clone());
        Ok(())
    }

    /// Returns the catalog for a restore to the Unix time `moment_ms`.
    pub fn for_moment(&self, moment_ms: u64) -> Catalog {
        let file = self.file.lock();
        let mut catalog = (*self.current()).clone();
        file.iter().for_each(|file| removed::prepare_restore(&*file.storage, moment_ms, &mut catalog.indexes));
        catalog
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
    /// returns only after the library is on the disk.
    pub fn insert(&self, library: Library, replaces: bool) -> Result<(), String> {
        let mut file = self.file.lock();
        {
            let set = self.current.read();
            if !replaces && set.library(&library.code.name).is_some() {
                return Err(format!("ERR Library '{}' already exists", library.code.name));
            }
            set.check(&library)?;
            if let Some(file) = &mut *file {
                file.add(&library.code.code, &set)?;
            }
        }
        Arc::make_mut(&mut self.current.write()).insert(library)
    }

    /// Changes the catalog. If `change` returns an error, it must not have changed anything. If there is a
    /// file, the change becomes visible only when it is on the disk.
    pub fn update<R>(&self, change: impl FnOnce(&mut Catalog) -> Result<R, String>) -> Result<R, String> {
        let mut file = self.file.lock();
        let Some(file) = &mut *file else {
            return change(Arc::make_mut(&mut self.current.write()));
        };
        let mut set = (*self.current()).clone();
        let result = change(&mut set)?;
        if let Err(error) = removed::note(&file.storage, &self.current().indexes, &set.indexes) {
            tracing::warn!("A restore to an earlier time will lack the removed indexes: {error}");
        }
        file.replace(&set)?;
        *self.current.write() = Arc::new(set);
        Ok(result)
    }

    /// Replaces the catalog and its file by those of `other`, which is empty afterwards.
    pub fn take_from(&self, other: &CatalogStore) {
        let mut file = self.file.lock();
        *file = other.file.lock().take();
        *self.current.write() = std::mem::take(&mut *other.current.write());
    }

    /// Stores the catalog in the directory of a log from now on. `None` means that it is not stored.
    pub fn set_storage(&self, storage: Option<&Arc<dyn Storage>>) -> Result<(), String> {
        let mut file = self.file.lock();
        *file = storage.map(|storage| CatalogFile::create(storage, &self.current())).transpose()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cairn_search::{Dictionary, Item};

    use super::*;
    use crate::log::simulated_disk::SimulatedDisk;

    /// Returns a store with a file and one dictionary, its disk, and its state before the dictionary.
    fn changed_store() -> (CatalogStore, SimulatedDisk, OldCatalog) {
        let (store, disk) = (CatalogStore::default(), SimulatedDisk::new(1, 1 << 20));
        store.set_storage(Some(&(Arc::new(disk.clone()) as _))).unwrap();
        let old = store.keep_for_undo().unwrap();
        let item = Item::Dictionary(Dictionary { name: b"name".into(), words: [b"word".into()].into() });
        let add = |catalog: &mut Catalog| {
            catalog.indexes.apply([(item.name(), Some(item))]);
            Ok(())
        };
        store.update(add).unwrap();
        (store, disk, old)
    }

    #[test]
    fn a_change_is_committed_when_it_can_no_longer_be_undone() {
        let (store, disk, old) = changed_store();
        assert_eq!((store.current().items().count(), store.committed().items().count()), (1, 0));
        drop(old);
        assert_eq!(store.committed().items().count(), 1);
        assert_eq!(disk.file_names().unwrap(), [file::FILE_NAME]);
    }

    #[test]
    fn an_undo_needs_no_disk_space() {
        let (store, disk, old) = changed_store();
        disk.set_capacity(0);
        store.restore(&old).unwrap();
        drop(old);
        assert_eq!((store.committed().items().count(), file::read(&disk.after_crash(1)).unwrap().len()), (0, 0));
    }
}
