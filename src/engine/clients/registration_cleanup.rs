//! Removes the registrations of clients from slots. A client is registered under each key that it watches (WATCH), and
//! under each key on which it is blocked.
//!
//! Removing a registration needs the lock of the slot. If the slot is busy, the client queues the registration here,
//! and the background thread removes it later. The delay is harmless: clients that have stopped waiting are skipped,
//! and nobody reads an old WATCH flag.

use parking_lot::Mutex;

use crate::base::key_slot::SlotId;
use crate::store::{DbIndex, Keyspace, SlotData, WatchFlag};

/// A registration of a client under a key.
pub enum KeyRegistration {
    Watched { slot: SlotId, db: DbIndex, key: Vec<u8>, flag: WatchFlag },
    Blocked { slot: SlotId, db: DbIndex, key: Vec<u8>, ticket: u64 },
}

impl KeyRegistration {
    fn slot(&self) -> SlotId {
        let (KeyRegistration::Watched { slot, .. } | KeyRegistration::Blocked { slot, .. }) = self;
        *slot
    }

    fn remove_from(&self, slot: &mut SlotData) {
        match self {
            KeyRegistration::Watched { db, key, flag, .. } => slot.unwatch(*db, key, flag),
            KeyRegistration::Blocked { db, key, ticket, .. } => slot.remove_blocked_client(*db, key, *ticket),
        }
    }

    /// Removes the registration if the slot is free. Returns false if another thread holds the lock of the slot.
    fn try_remove(&self, keyspace: &Keyspace) -> bool {
        let slot = keyspace.slot(self.slot()).try_lock_while(|| false);
        slot.map(|mut slot| self.remove_from(&mut slot)).is_some()
    }
}

#[derive(Default)]
pub struct RegistrationCleanup(Mutex<Vec<KeyRegistration>>);

impl RegistrationCleanup {
    /// Removes a registration now if its slot is free, otherwise later. Returns false if it is removed later. The
    /// caller must not hold the lock of the slot.
    pub fn remove_or_defer(&self, keyspace: &Keyspace, registration: KeyRegistration) -> bool {
        let removed = registration.try_remove(keyspace);
        if !removed {
            self.0.lock().push(registration);
        }
        removed
    }

    /// Tries again to remove the registrations whose slots were not free.
    pub fn remove_deferred(&self, keyspace: &Keyspace) {
        let mut deferred = std::mem::take(&mut *self.0.lock());
        deferred.retain(|leftover| !leftover.try_remove(keyspace));
        self.0.lock().append(&mut deferred);
    }
}
