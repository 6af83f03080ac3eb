//! The write defaults for the stream of a Redis primary. The replica reads them in each handshake.
//!
//! The writes of Redis in the backlog still need these values. So the server keeps them after a promotion, stores
//! them with the stream, and sends them to its own replicas.
//! The effects of Cairn need no such values.
//!
//! The whole stream has one set of values. If known values change, replicas can no longer run the writes in the backlog.
//! So the server drops its backlog in a partial sync, and asks for a full sync instead of a rewind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwapOption;

use crate::config::Config;
use crate::config::write_defaults::{self, Words};
use crate::engine::Engine;
use crate::log::replication::StreamMark;
use crate::replication::replica::{Handshake, HandshakeAction};
use crate::types::peer::Product;

/// Only the write defaults of each `Config` count. `None` means that they are unknown, so this server uses its own.
#[derive(Default)]
pub(super) struct StreamDefaults {
    current: ArcSwapOption<Config>,
    /// The values for the stream after the running full sync. If this sync fails, the old stream keeps its values.
    after_full_sync: ArcSwapOption<Config>,
}

fn stored_form(defaults: Option<&Config>) -> Option<Words> {
    defaults.map(write_defaults::changed_words)
}

impl StreamDefaults {
    /// Returns the values for the header of the stored stream.
    pub fn to_stored(&self) -> Option<Words> {
        stored_form(self.current.load().as_deref())
    }

    /// Takes the values from the header of the stored stream.
    pub fn resume(&self, stored: Option<&[Vec<u8>]>) {
        self.current.store(stored.map(|words| Arc::new(write_defaults::replace(&Config::default(), words))));
    }

    /// Takes the values of the handshake that has begun the full sync.
    pub fn end_full_sync(&self) {
        self.current.store(self.after_full_sync.swap(None));
    }
}

impl Engine {
    /// Calls `read` with the write defaults for a command of the primary. `own` has the directives of this server.
    pub fn read_write_defaults_of_primary<R>(&self, own: &Config, read: impl FnOnce(&Config) -> R) -> R {
        read(self.replication.role.write_defaults.current.load().as_deref().unwrap_or(own))
    }

    /// Returns the write defaults that a replica of this server must use. The list is empty if they are unknown.
    pub fn write_defaults_of_stream(&self) -> Words {
        self.replication.role.write_defaults.current.load().as_deref().map(write_defaults::words).unwrap_or_default()
    }

    /// Returns the write defaults for the stream after `sync`.
    fn next_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> Option<Arc<Config>> {
        match (handshake.write_defaults(), handshake.author()) {
            (Ok(words), Product::Redis8) | (Ok(words @ [_, ..]), _) => {
                Some(Arc::new(write_defaults::replace(&self.config.load(), words)))
            }
            // Only the direct replica of Redis keeps old values. The other replicas get the values of their primary.
            (Err(_), _) if handshake.is_known_redis(sync) => self.replication.role.write_defaults.current.load_full(),
            _ => None,
        }
    }

    /// Returns true if the present stream has known write defaults, and `sync` would change them.
    pub(super) fn replaces_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> bool {
        let old = self.replication.role.write_defaults.to_stored();
        old.is_some() && old != stored_form(self.next_write_defaults(handshake, sync).as_deref())
    }

    /// Takes the write defaults of a finished handshake. `generation` is the role generation of the link. The caller
    /// must not hold the global lock.
    pub(super) fn adopt_write_defaults(&self, generation: u64, handshake: &Handshake, sync: &HandshakeAction) {
        let (role, new) = (&self.replication.role, self.next_write_defaults(handshake, sync));
        match (handshake.write_defaults(), &new) {
            (Ok(_), _) => {}
            (Err(reply), Some(_)) => tracing::warn!(
                "This replica keeps the last known bf-*, cf-* and ts-* directives of its primary, because the primary \
                 has refused to send them again: {reply}"
            ),
            (Err(reply), None) => tracing::warn!(
                "New filters and time series get the bf-*, cf-* and ts-* directives of this replica, because the \
                 primary has refused to send its values: {reply}"
            ),
        }
        if matches!(sync, HandshakeAction::FullSync { .. }) {
            role.with_link_of(generation, |_| role.write_defaults.after_full_sync.store(new));
        } else if stored_form(new.as_deref()) != role.write_defaults.to_stored() {
            self.change_write_defaults(generation, new);
        }
    }

    /// Changes the write defaults of the present stream, and disconnects the replicas. If the old values were known, also
    /// drops the backlog. Does nothing if there was a newer REPLICAOF.
    fn change_write_defaults(&self, generation: u64, new: Option<Arc<Config>>) {
        let Some(_exclusive_guard) = self.lock_for_generation(generation) else { return };
        let (role, stream) = (&self.replication.role, &self.feeds.replication_stream);
        let change = if new.is_some() { "have changed" } else { "are no longer known" };
        if role.write_defaults.current.swap(new).is_some() {
            tracing::info!("The bf-*, cf-* or ts-* directives {change}. Replicas that lag need a full sync.");
            let start = StreamMark { offset: stream.end(), database: role.selected_db.load(Ordering::Relaxed) };
            stream.begin_relay(Some(start), self.config.load().repl_backlog_size);
            self.store_position();
        } else {
            // `store_stream` holds this lock while it makes a new header.
            let _ids = self.replication.ids.lock();
            stream.store_write_defaults(role.write_defaults.to_stored());
        }
        // The replicas of this server read the new values when they connect again.
        self.disconnect_replicas();
    }
}
