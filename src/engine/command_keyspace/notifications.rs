//! Collects what a command must report to other clients when the command is done: keyspace events for subscribers,
//! changed keys for clients that cache them, and changed keys on which clients are blocked.

use crate::engine::messages::notify::KeyEvent;
use crate::store::DbIndex;
use crate::store::blocked_clients::ReadyKey;

/// A changed key.
#[derive(Debug)]
pub struct KeyChange {
    pub key: Vec<u8>,
    /// True if the key was removed because it had expired.
    pub is_expired: bool,
}

/// Changed keys, for clients that cache them. Recorded only if any client tracks keys.
#[derive(Debug, Default)]
pub struct KeyChanges {
    pub keys: Vec<KeyChange>,
    /// True if whole databases were emptied.
    pub is_flushed: bool,
}

#[derive(Default)]
pub struct Notifications {
    /// The keyspace events that are recorded, as bits of [`notify`](crate::engine::messages::notify).
    pub enabled_events: u32,
    /// Allocated for the first notification, because most commands have none.
    collected: Option<Box<CollectedNotifications>>,
}

#[derive(Default)]
struct CollectedNotifications {
    events: Vec<KeyEvent>,
    key_changes: KeyChanges,
    /// Changed keys that have blocked clients, in the order of the changes.
    ready_keys: Vec<ReadyKey>,
}

impl Notifications {
    fn collected(&mut self) -> &mut CollectedNotifications {
        self.collected.get_or_insert_default()
    }

    #[cold]
    pub(in crate::engine) fn add_event(&mut self, event: KeyEvent) {
        self.collected().events.push(event);
    }

    #[cold]
    pub(super) fn add_key_change(&mut self, key: &[u8], is_expired: bool) {
        self.collected().key_changes.keys.push(KeyChange { key: key.to_vec(), is_expired });
    }

    pub(super) fn add_flush(&mut self) {
        self.collected().key_changes.is_flushed = true;
    }

    /// Returns true if there are events or changed keys to publish.
    #[inline(always)]
    pub fn has_events_or_changes(&self) -> bool {
        self.collected.as_ref().is_some_and(|collected| {
            !collected.events.is_empty() || !collected.key_changes.keys.is_empty() || collected.key_changes.is_flushed
        })
    }

    pub fn take_events(&mut self) -> Vec<KeyEvent> {
        self.collected.as_mut().map(|collected| std::mem::take(&mut collected.events)).unwrap_or_default()
    }

    pub fn take_key_changes(&mut self) -> KeyChanges {
        self.collected.as_mut().map(|collected| std::mem::take(&mut collected.key_changes)).unwrap_or_default()
    }

    // ---- keys with blocked clients ------------------------------------------------------------------------------

    /// Records a changed key on which clients are blocked.
    #[cold]
    pub fn signal_key_as_ready(&mut self, db: DbIndex, key: &[u8]) {
        let ready = &mut self.collected().ready_keys;
        if ready.last().is_none_or(|last| last.db != db || *last.key != *key) {
            ready.push(ReadyKey { db, key: key.into() });
        }
    }

    #[inline]
    pub fn has_ready_keys(&self) -> bool {
        self.collected.as_ref().is_some_and(|collected| !collected.ready_keys.is_empty())
    }

    /// Returns the changed keys that have blocked clients, and removes them from the list.
    pub fn take_ready_keys(&mut self) -> Vec<ReadyKey> {
        self.collected.as_mut().map(|collected| std::mem::take(&mut collected.ready_keys)).unwrap_or_default()
    }
}
