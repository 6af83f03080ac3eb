//! The *catalog*: the part of the data set that belongs to no key. It has the libraries of functions, the definitions
//! of indexes, and the rules that keep keys together. RDB files and full syncs carry it as a list of *items*: one for all
//! rules, and one for each library, index and dictionary. In a cluster, a last item has the versions of the indexes.
//! The records of transactions across shards belong to one shard, so only its replicas get them.
//!
//! A change makes a new catalog, which shares all unchanged parts with the old one. So a running function keeps its
//! library, and a failed change has no effect. The log gets the difference, as [`effects`] of the slot
//! [`SlotId::CATALOG`](crate::base::key_slot::SlotId::CATALOG). Whoever changes the catalog holds the lock of this slot.

pub mod effects;
mod rules;
pub mod stored;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cairn_search::{Definitions, SharedMap};
use parking_lot::{Mutex, RwLock};

use super::script::{Function, Library};
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::record::TransactionRecord;
use crate::store::placement::Rules;

pub type TransactionRecords = SharedMap<TransactionId, Arc<TransactionRecord>>;

/// Function names are unique, ignoring case. A clone shares the contents.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    libraries: SharedMap<Arc<str>, Arc<Library>>,
    functions: SharedMap<Arc<str>, Arc<Function>>,
    pub indexes: Definitions,
    pub rules: Arc<Rules>,
    pub history: HistoryNotes,
    pub transactions: TransactionRecords,
}

/// What only the log knows about the past of its catalog. Replicas and RDB files do not get it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryNotes {
    /// Number of CLUSTER RESETs. A restore must not bring the indexes of one cluster into the next one.
    pub reset_count: u64,
    /// Unix time in milliseconds before which a migrated history of indexes is incomplete, or 0.
    pub complete_from_ms: u64,
    /// The sequence number that the migration has given to the slot. A replication position from before lacks it.
    pub migrated_sequence: u64,
}

impl Catalog {
    pub fn is_empty(&self) -> bool {
        self.items_for_replica().next().is_none() && self.indexes.is_empty() && self.history == HistoryNotes::default()
    }

    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values().map(|library| &**library)
    }

    /// Returns the stored forms: the rules, the code of each library, and then the items of the indexes.
    pub fn items(&self) -> impl Iterator<Item = &[u8]> {
        let codes = self.libraries().map(|library| &library.code.code[..]);
        self.rules.stored_form().into_iter().chain(codes).chain(self.indexes.stored_forms())
    }

    /// Returns [`Catalog::items`], and then the records of transactions.
    pub fn items_for_replica(&self) -> impl Iterator<Item = &[u8]> {
        self.items().chain(self.transactions.values().map(|record| record.stored_form()))
    }

    pub fn clear_libraries(&mut self) {
        (self.libraries, self.functions) = Default::default();
    }

    pub fn library(&self, name: &str) -> Option<&Library> {
        self.libraries.get(name).map(|library| &**library)
    }

    pub fn function(&self, name: &[u8]) -> Option<Arc<Function>> {
        let name = std::str::from_utf8(name).ok()?;
        self.functions.get(name).or_else(|| self.functions.get(&*lowercase(name))).cloned()
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// Adds a library, or replaces the library with the same name. Fails and changes nothing if another library already
    /// uses one of its function names.
    pub fn insert(&mut self, library: Library) -> Result<(), String> {
        let is_taken = |function: &Function| {
            let known = self.functions.get(&*lowercase(&function.name));
            known.is_some_and(|known| known.library.name != library.code.name)
        };
        if let Some(taken) = library.functions.iter().find(|function| is_taken(function)) {
            return Err(format!("ERR Function {} already exists", taken.name));
        }
        self.remove(&library.code.name);
        for function in &library.functions {
            self.functions.insert(lowercase(&function.name).into(), function.clone());
        }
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

#[derive(Default)]
pub struct CatalogStore {
    current: RwLock<Arc<Catalog>>,
    /// While the effects of changes are pending, the catalog from before these changes.
    before_transaction: Mutex<Option<Arc<Catalog>>>,
}

impl CatalogStore {
    pub fn current(&self) -> Arc<Catalog> {
        self.current.read().clone()
    }

    /// Returns the catalog without the changes of a running transaction. Other shards must not get these changes,
    /// because the transaction can still be undone.
    pub fn committed(&self) -> Arc<Catalog> {
        self.before_transaction.lock().clone().unwrap_or_else(|| self.current())
    }

    pub fn function(&self, name: &[u8]) -> Option<Arc<Function>> {
        self.current.read().function(name)
    }

    fn replace(&self, catalog: Arc<Catalog>) {
        // Readers must not wait while the old catalog is freed.
        let _old = std::mem::replace(&mut *self.current.write(), catalog);
    }

    /// Keeps the current catalog until [`CatalogStore::commit`] or [`CatalogStore::undo`]. Does nothing if a transaction
    /// is running.
    pub(in crate::engine) fn begin(&self) {
        self.before_transaction.lock().get_or_insert_with(|| self.current());
    }

    pub(in crate::engine) fn commit(&self) {
        let _old = self.before_transaction.lock().take();
    }
}
