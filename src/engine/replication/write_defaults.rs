//! The write defaults for the stream of a Redis primary. The replica reads them in each handshake.
//!
//! A Cairn always tells its replicas the values that it has used for the writes in its backlog. So it keeps them after a
//! promotion. They are not stored on the disk. Instead, a server gives up its stored backlog when a write of Redis needs
//! other values than its own directives. The effects of Cairn do not depend on write defaults.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use cairn_json::Dialect;

use crate::config::{Config, write_defaults};
use crate::engine::Engine;
use crate::replication::replica::{Handshake, HandshakeAction};

/// `None` if the stream uses the directives of this server.
#[derive(Default)]
pub(super) struct StreamDefaults(ArcSwapOption<AdoptedDefaults>);

struct AdoptedDefaults {
    /// Only its write defaults count.
    config: Arc<Config>,
    /// True if they differed from the directives of this server at the handshake.
    differ_from_own: bool,
}

impl Engine {
    /// Returns the write defaults of the present or last primary, or else those of this server.
    pub fn write_defaults_of_stream(&self) -> Arc<Config> {
        let adopted = self.replication.role.write_defaults.0.load();
        adopted.as_ref().map_or_else(|| self.config.load(), |adopted| adopted.config.clone())
    }

    /// Returns the write defaults for a command of the primary, or `None` if the directives of this server apply. Call
    /// this before the log gets the effect of the command.
    pub fn use_write_defaults_of_primary(&self) -> Option<Arc<Config>> {
        let guard = self.replication.role.write_defaults.0.load();
        let adopted = guard.as_ref()?;
        if adopted.differ_from_own && self.json_dialect_of_stream() != Dialect::Cairn {
            self.feeds.replication_stream.forget_position("the primary has other bf-*, cf-* or ts-* directives");
        }
        Some(adopted.config.clone())
    }

    /// Stores the write defaults of a finished handshake. Returns true if they have changed.
    pub(super) fn adopt_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> bool {
        let (stored, own) = (&self.replication.role.write_defaults.0, self.config.load());
        let old = self.write_defaults_of_stream();
        let new = match handshake.write_defaults() {
            Ok([]) => None,
            Ok(words) => Some(Arc::new(write_defaults::replace(&own, words))),
            // The stream continues, so the known values are still the best choice.
            Err(_) if stored.load().is_some() && !matches!(sync, HandshakeAction::FullSync { .. }) => return false,
            Err(reply) => {
                tracing::warn!(
                    "New filters and time series get the bf-*, cf-* and ts-* directives of this replica, because the \
                     primary does not tell its own: {reply}"
                );
                None
            }
        };
        let has_changed = write_defaults::differ(&old, new.as_ref().unwrap_or(&own));
        let adopt =
            |config: Arc<Config>| AdoptedDefaults { differ_from_own: write_defaults::differ(&config, &own), config };
        stored.store(new.map(adopt).map(Arc::new));
        has_changed
    }
}
