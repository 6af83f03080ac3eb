//! The [`Dialect`] of the JSON writes in the stream of the primary. Each handshake shows it.

use std::sync::atomic::{AtomicU8, Ordering};

use cairn_json::Dialect;

use crate::engine::Engine;

/// An index into [`Dialect::ALL`].
#[derive(Default)]
pub(super) struct StreamDialect(AtomicU8);

impl Engine {
    /// Returns the dialect of the stream that this server sends. A replica passes on the stream of its primary.
    pub fn json_dialect_of_stream(&self) -> Dialect {
        let index = self.replication.role.json_dialect.0.load(Ordering::Relaxed);
        if self.is_replica() { Dialect::ALL[usize::from(index)] } else { Dialect::Cairn }
    }

    pub(super) fn set_json_dialect_of_primary(&self, dialect: Dialect) {
        self.replication.role.json_dialect.0.store(dialect as u8, Ordering::Relaxed);
    }
}
