//! The write defaults for the stream of a Redis primary. The replica reads them in each handshake.
//!
//! The writes of Redis in the backlog still need these values. So the server keeps them after a promotion, stores
//! them with the stream, and sends them to its own replicas.
//! When known values change, the server drops its backlog, because it has only one set of values for its whole stream.
//! The effects of Cairn do not depend on them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwapOption;
use cairn_json::Dialect;

use crate::config::Config;
use crate::config::write_defaults::{self, Words};
use crate::engine::Engine;
use crate::log::replication::StreamMark;
use crate::replication::replica::{Handshake, HandshakeAction};

/// Only the write defaults of each `Config` count. `None` means that they are unknown, so this server uses its own.
#[derive(Default)]
pub(super) struct StreamDefaults {
    current: ArcSwapOption<Config>,
    /// The values for the stream after the running full sync. If this sync fails, the old stream keeps its values.
    after_full_sync: ArcSwapOption<Config>,
}

/// How a handshake has changed the values of the present stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefaultsChange {
    None,
    /// The backlog stays. Its values were unknown, or a rewind needs it.
    KeepsBacklog,
    /// The writes in the backlog need the old values.
    OutdatesBacklog,
}

impl StreamDefaults {
    /// Returns the values for the header of the stored stream.
    pub fn to_stored(&self) -> Option<Words> {
        self.current.load().as_deref().map(write_defaults::changed_words)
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

    /// Takes the write defaults of a finished handshake. The caller must then call [`Engine::apply_defaults_change`].
    pub(super) fn adopt_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> DefaultsChange {
        let defaults = &self.replication.role.write_defaults;
        let (old, is_full_sync) = (defaults.to_stored(), matches!(sync, HandshakeAction::FullSync { .. }));
        let new = match (handshake.write_defaults(), handshake.json_dialect()) {
            (Ok(words), Dialect::Redis8) | (Ok(words @ [_, ..]), _) => {
                Some(Arc::new(write_defaults::replace(&self.config.load(), words)))
            }
            (Ok([]), _) => None,
            // Only the direct replica of Redis keeps old values. The other replicas get the values of their primary.
            (Err(reply), _) if old.is_some() && handshake.is_known_redis(sync) => {
                tracing::warn!(
                    "This replica keeps the last known bf-*, cf-* and ts-* directives of its primary, because the \
                     primary has refused to send them again: {reply}"
                );
                defaults.current.load_full()
            }
            (Err(reply), _) => {
                tracing::warn!(
                    "New filters and time series get the bf-*, cf-* and ts-* directives of this replica, because the \
                     primary has refused to send its values: {reply}"
                );
                None
            }
        };
        let target = if is_full_sync { &defaults.after_full_sync } else { &defaults.current };
        target.store(new);
        match sync {
            _ if defaults.to_stored() == old => DefaultsChange::None,
            HandshakeAction::PartialSync { .. } if old.is_some() => DefaultsChange::OutdatesBacklog,
            _ => DefaultsChange::KeepsBacklog,
        }
    }

    /// Stores changed write defaults with the stream, and makes the replicas of this server read them. `generation` is
    /// the role generation of the link. The caller must not hold the global lock.
    pub(super) fn apply_defaults_change(&self, generation: u64, change: DefaultsChange) {
        if change == DefaultsChange::None {
            return;
        }
        let stream = &self.feeds.replication_stream;
        if change == DefaultsChange::OutdatesBacklog
            && let Some(_exclusive_guard) = self.lock_for_generation(generation)
        {
            tracing::info!("The bf-*, cf-* or ts-* directives have changed. Replicas that lag need a full sync.");
            let database = self.replication.role.selected_db.load(Ordering::Relaxed);
            stream
                .begin_relay(Some(StreamMark { offset: stream.end(), database }), self.config.load().repl_backlog_size);
            self.store_position();
        }
        // `store_stream` holds this lock while it makes a new header.
        let ids = self.replication.ids.lock();
        stream.store_write_defaults(self.replication.role.write_defaults.to_stored());
        drop(ids);
        self.disconnect_replicas();
    }
}
