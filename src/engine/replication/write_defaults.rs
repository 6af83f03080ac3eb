//! The write defaults for the stream of a Redis primary. The replica reads them in each handshake.
//! It keeps them after a promotion, for the replicas that still lack some writes of Redis. The effects of Cairn do not
//! depend on them.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use crate::config::{Config, write_defaults};
use crate::engine::Engine;
use crate::replication::replica::{Handshake, HandshakeAction};

/// `None` if the stream uses the directives of this server. Only the write defaults of this `Config` count.
#[derive(Default)]
pub(super) struct StreamDefaults(ArcSwapOption<Config>);

impl Engine {
    /// Returns the write defaults of the present or last primary, or `None` if this server uses its own directives.
    pub fn write_defaults_of_primary(&self) -> Option<Arc<Config>> {
        self.replication.role.write_defaults.0.load_full()
    }

    /// Stores the write defaults of a finished handshake. Returns true if they have changed.
    pub(super) fn adopt_write_defaults(&self, handshake: &Handshake, sync: &HandshakeAction) -> bool {
        let stored = &self.replication.role.write_defaults.0;
        let new = match handshake.write_defaults() {
            Ok([]) => None,
            Ok(words) => Some(Arc::new(write_defaults::replace(&self.config.load(), words))),
            // The stream continues, so the known values are still the best choice.
            Err(_) if stored.load().is_some() && !matches!(sync, HandshakeAction::FullSync { .. }) => return false,
            Err(reply) => {
                tracing::warn!(
                    "New filters and time series get the bf-*, cf-* and ts-* directives of this replica, because the \
                     primary has refused CONFIG GET: {reply}"
                );
                None
            }
        };
        match (stored.swap(new.clone()), new) {
            (Some(old), Some(new)) => write_defaults::directives().any(|directive| directive.differs(&old, &new)),
            (old, new) => old.is_some() != new.is_some(),
        }
    }
}
