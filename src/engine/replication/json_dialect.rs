//! The [`Dialect`] of the JSON writes of the primary. Only a full sync shows it.
//!
//! A stream with writes of another dialect has another meaning for Cairn's own replicas, and after a restart. So a data
//! set with documents of such a primary counts as inexact: a restart and a promotion lead to full syncs.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use cairn_json::Dialect;

use crate::engine::Engine;
use crate::replication::psync::Exactness;

const DIALECTS: [Dialect; 3] = [Dialect::Redis8, Dialect::Redis7, Dialect::Valkey];

#[derive(Default)]
pub(super) struct PrimaryDialect {
    /// An index into [`DIALECTS`].
    index: AtomicU8,
    /// True if the last full sync, or the stream after it, had documents of another dialect.
    has_documents: AtomicBool,
}

impl Engine {
    pub fn json_dialect_of_primary(&self) -> Dialect {
        DIALECTS[usize::from(self.replication.role.json_dialect.index.load(Ordering::Relaxed))]
    }

    /// Must be called after each full sync, before its stream begins.
    pub fn set_json_dialect_of_primary(&self, dialect: Dialect, has_documents: bool) {
        let (state, index) = (&self.replication.role.json_dialect, DIALECTS.iter().position(|one| *one == dialect));
        state.index.store(index.expect("the list has each dialect") as u8, Ordering::Relaxed);
        state.has_documents.store(has_documents && dialect != Dialect::Redis8, Ordering::Relaxed);
    }

    /// Must be called for each JSON write of the primary, before the log gets it.
    pub fn note_documents_of_primary(&self) {
        let has_documents = &self.replication.role.json_dialect.has_documents;
        if self.json_dialect_of_primary() != Dialect::Redis8 && !has_documents.swap(true, Ordering::Relaxed) {
            self.note_inexact_copy("the JSON writes of the primary have another meaning in Cairn");
        }
    }

    /// Returns the exactness after a full sync that the primary has announced with `announced`.
    pub(super) fn exactness_of_documents(&self, announced: Exactness) -> Exactness {
        let has_documents = self.replication.role.json_dialect.has_documents.load(Ordering::Relaxed);
        if has_documents { Exactness::Inexact } else { announced }
    }

    /// With documents, the new primary has the same dialect, because a Cairn would have demanded a full sync.
    /// Without documents, it can be a Cairn.
    pub(super) fn on_new_primary_without_sync(&self) {
        if !self.replication.role.json_dialect.has_documents.load(Ordering::Relaxed) {
            self.set_json_dialect_of_primary(Dialect::Redis8, false);
        }
    }
}
