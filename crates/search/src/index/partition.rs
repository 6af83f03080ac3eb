//! The documents of a group of slots. The caller holds the lock of the partition.

use std::sync::Arc;

use super::documents::{Address, Documents};
use super::keys::{Expiries, KeyRef, Keys};
use super::{Backlog, Statistics};
use crate::budget::WorkBudget;
use crate::row::Row;

pub struct Partition {
    keys: Keys,
    expiries: Expiries,
    pub documents: Documents,
}

impl Partition {
    pub fn new(budget: &Arc<dyn WorkBudget>, count: usize) -> Partition {
        Partition { keys: Keys::default(), expiries: Expiries::default(), documents: Documents::new(budget, count) }
    }

    /// Removes all documents, and returns the old ones. The caller frees them without the lock.
    pub fn clear(&mut self) -> Partition {
        let (keys, expiries) = (std::mem::take(&mut self.keys), std::mem::take(&mut self.expiries));
        Partition { keys, expiries, documents: self.documents.clear() }
    }

    fn find(&self, key: KeyRef<'_>) -> Option<(u64, Address)> {
        self.keys.find(key, |id| {
            Some((id, self.documents.address(id))).filter(|(_, address)| self.documents.key(*address) == key.key)
        })
    }

    pub fn id_of(&self, key: KeyRef<'_>) -> Option<u64> {
        self.find(key).map(|(id, _)| id)
    }

    /// If the key needs a new document, calls `new_id` with the id of the old one.
    pub fn put(
        &mut self,
        key: KeyRef<'_>,
        row: &Row,
        fingerprint: u64,
        new_id: impl FnOnce(Option<u64>) -> u64,
    ) -> Backlog {
        let old = self.find(key);
        if let Some((id, address)) = old {
            if self.documents.fingerprint(address) == fingerprint {
                self.expiries.set(id, row.expiry_ms);
                return Backlog::None;
            }
            self.expiries.set(id, None);
        }
        let id = new_id(old.map(|(id, _)| id));
        self.keys.change(key, old.map(|(id, _)| id), Some(id));
        self.expiries.set(id, row.expiry_ms);
        self.documents.put(old.map(|(_, address)| address), (id, key.slot, key.key), row, fingerprint)
    }

    /// Calls `on_removed` with the id of the document.
    pub fn remove(&mut self, key: KeyRef<'_>, on_removed: impl Fn(u64) -> Backlog) -> Backlog {
        let Some((id, address)) = self.find(key) else { return Backlog::None };
        self.keys.change(key, Some(id), None);
        self.expiries.set(id, None);
        self.documents.remove(address).max(on_removed(id))
    }

    pub fn retain_in_slot(
        &mut self,
        slot: u16,
        mut is_kept: impl FnMut(&[u8]) -> bool,
        on_removed: impl Fn(u64) -> Backlog,
    ) -> Backlog {
        let mut backlog = Backlog::None;
        self.keys.retain_in_slot(slot, |id| {
            let address = self.documents.address(id);
            let is_kept = is_kept(self.documents.key(address));
            if !is_kept {
                self.expiries.set(id, None);
                backlog = backlog.max(self.documents.remove(address)).max(on_removed(id));
            }
            is_kept
        });
        backlog
    }

    pub fn expired_keys(&self, now_ms: u64) -> impl Iterator<Item = &[u8]> {
        self.expiries.ids_before(now_ms).map(|id| self.documents.key(self.documents.address(id)))
    }

    pub fn keys(&self, is_wanted: impl Fn(u16) -> bool) -> impl Iterator<Item = &[u8]> {
        self.keys.ids(is_wanted).map(|id| self.documents.key(self.documents.address(id)))
    }

    pub fn add_statistics(&self, total: &mut Statistics) {
        total.memory_bytes += self.keys.memory_bytes() + self.expiries.memory_bytes();
        total.key_table_bytes += self.keys.memory_bytes();
        self.documents.add_statistics(total);
    }
}
