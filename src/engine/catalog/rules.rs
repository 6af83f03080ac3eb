//! Replaces the catalog, and lets the keyspace, the clients and the holds follow it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Catalog;
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;

impl Engine {
    /// The caller must give the difference to the log. If the rules differ, it must also move the keys, and no other
    /// command may run.
    pub fn replace_catalog(&self, catalog: Arc<Catalog>) {
        if catalog.rules != self.keyspace.rules.load() {
            self.keyspace.rules.store(catalog.rules.clone());
            self.release_key_registrations();
        }
        let old = self.catalog.current();
        self.catalog.replace(catalog.clone());
        self.cluster.holds.follow_records(&old.transactions, &catalog.transactions);
    }

    /// Drops the changes that the running transaction has made to the catalog.
    pub fn undo_catalog(&self) {
        let mut before = self.catalog.before_transaction.lock();
        self.replace_catalog(before.take().expect("a transaction is running"));
    }

    /// Clients wait in the old slots of their keys. So blocked commands begin again, each WATCH fails, and tracking
    /// clients empty their caches.
    fn release_key_registrations(&self) {
        if self.keyspace.is_tracking_active() {
            self.tracking.invalidate_all(&self.clients, &mut PendingWakes::for_background());
        }
        for client in self.clients.all() {
            client.watched.lock().flag.iter().for_each(|flag| flag.store(true, Ordering::Relaxed));
            let blocked = client.blocked_on_keys.lock().clone();
            blocked.inspect(|blocked| _ = blocked.cancel_for_redirect());
        }
    }
}
