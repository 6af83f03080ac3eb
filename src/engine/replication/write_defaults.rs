//! The write defaults for the stream of a primary with Redis. Each handshake shows them.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use crate::config::{Config, write_defaults};
use crate::engine::Engine;

/// `None` if the stream uses the directives of this server. Only the write defaults of this `Config` count.
#[derive(Default)]
pub(super) struct StreamDefaults(ArcSwapOption<Config>);

impl Engine {
    /// Returns the write defaults for the stream that this replica gets, or `None` if its own apply.
    pub fn write_defaults_of_primary(&self) -> Option<Arc<Config>> {
        self.replication.role.write_defaults.0.load_full().filter(|_| self.is_replica())
    }

    /// In `words`, names and values alternate.
    pub(super) fn set_write_defaults_of_primary(&self, words: &[Vec<u8>]) {
        let config = (!words.is_empty()).then(|| Arc::new(write_defaults::replace(&self.config.load(), words)));
        self.replication.role.write_defaults.0.store(config);
    }
}
