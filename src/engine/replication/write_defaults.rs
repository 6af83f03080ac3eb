//! The write defaults for the stream of a Redis primary. The replica reads them in each handshake.
//!
//! The values belong to the stream, because its backlog has writes of Redis. So the server keeps them after a
//! promotion, stores them with the stream, and tells them to its own replicas. The effects of Cairn do not depend on them.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use cairn_json::Dialect;

use crate::config::Config;
use crate::config::write_defaults::{self, Words};
use crate::engine::Engine;
use crate::replication::replica::{Handshake, HandshakeAction};

/// Only the write defaults of this `Config` count. `None` if the stream uses the directives of this server.
#[derive(Default)]
pub(super) struct StreamDefaults(ArcSwapOption<Config>);

impl StreamDefaults {
    /// Returns the values for the header of the stored stream.
    pub fn to_stored(&self) -> Option<Words> {
        self.0.load().as_deref().map(write_defaults::changed_words)
    }

    /// Takes the values from the header of the stored stream.
    pub fn resume(&self, stored: Option<&[Vec<u8>]>) {
        self.0.store(stored.map(|words| Arc::new(write_defaults::replace(&Config::default(), words))));
    }
}

impl Engine {
    /// Calls `read` with the write defaults for a command of the primary. `own` has the directives of this server.
    pub fn read_write_defaults_of_primary<R>(&self, own: &Config, read: impl FnOnce(&Config) -> R) -> R {
        read(self.replication.role.write_defaults.0.load().as_deref().unwrap_or(own))
    }

    /// Returns the write defaults that a replica of this server must use. The list is empty if the stream needs none.
    pub fn write_defaults_for_replicas(&self) -> Words {
        let own = || (self.json_dialect_of_stream() == Dialect::Redis8).then(|| self.config.load());
        let config = self.replication.role.write_defaults.0.load_full().or_else(own);
        config.as_deref().map(write_defaults::words).unwrap_or_default()
    }

    /// Takes the write defaults of a finished handshake. Returns true if they have changed.
    pub(super) fn adopt_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> bool {
        let defaults = &self.replication.role.write_defaults;
        let old = defaults.to_stored();
        let new = match handshake.write_defaults() {
            // The new writes need no values, but the backlog of this server can still need the known ones.
            Ok([]) if handshake.json_dialect() == Dialect::Cairn => return false,
            Ok([]) => None,
            Ok(words) => Some(Arc::new(write_defaults::replace(&self.config.load(), words))),
            // The stream continues, so the known values are still the best choice.
            Err(_) if old.is_some() && !matches!(sync, HandshakeAction::FullSync { .. }) => return false,
            Err(reply) => {
                tracing::warn!(
                    "New filters and time series get the bf-*, cf-* and ts-* directives of this replica, because the \
                     primary has refused to send its values: {reply}"
                );
                None
            }
        };
        defaults.0.store(new);
        defaults.to_stored() != old
    }

    /// Writes the write defaults into the header of the stored stream.
    pub(super) fn store_write_defaults(&self) {
        // `store_stream` holds this lock while it makes a new header.
        let _ids = self.replication.ids.lock();
        self.feeds.replication_stream.store_write_defaults(self.replication.role.write_defaults.to_stored());
    }
}
