//! Notifies clients about keys that were removed in the background, because they expired or were evicted.

use super::notify;
use super::tracking::BroadcastKeys;
use crate::config::Config;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::state::Engine;
use crate::store::DbIndex;

/// Sends keyspace events and invalidation messages. Dropping this value wakes the clients that got messages.
pub struct BackgroundEvents<'a> {
    engine: &'a Engine,
    enabled_events: u32,
    wakes: PendingWakes,
    broadcast_keys: BroadcastKeys,
}

impl<'a> BackgroundEvents<'a> {
    pub fn new(engine: &'a Engine, config: &Config) -> BackgroundEvents<'a> {
        let enabled_events = notify::enabled_events(config.notify_keyspace_events);
        BackgroundEvents {
            engine,
            enabled_events,
            wakes: PendingWakes::for_background(),
            broadcast_keys: BroadcastKeys::default(),
        }
    }

    /// Notifies clients that a key was changed or removed. The caller must hold the lock of the key's slot.
    #[inline]
    pub fn key_changed(&mut self, class: u32, event: &str, db: DbIndex, key: &[u8]) {
        self.fields_changed(class, event, db, key, &[] as &[&[u8]]);
    }

    /// Like [`BackgroundEvents::key_changed`], for some fields of a hash.
    #[inline]
    pub fn fields_changed(&mut self, class: u32, event: &str, db: DbIndex, key: &[u8], fields: &[impl AsRef<[u8]>]) {
        let engine = self.engine;
        if engine.keyspace.is_tracking_active() {
            let (changed, wakes) = (&mut self.broadcast_keys, &mut self.wakes);
            engine.tracking.invalidate(&engine.clients, key, 0, true, changed, wakes);
        }
        if self.enabled_events & class != 0 && engine.may_have_event_subscribers() {
            engine.tracking.broadcast(&mut self.broadcast_keys, &mut self.wakes, &engine.clients, &engine.users);
            notify::publish(engine, self.enabled_events, db, event, key, fields, &mut self.wakes);
        }
    }
}

impl Drop for BackgroundEvents<'_> {
    fn drop(&mut self) {
        self.engine.tracking.broadcast(
            &mut self.broadcast_keys,
            &mut self.wakes,
            &self.engine.clients,
            &self.engine.users,
        );
    }
}
