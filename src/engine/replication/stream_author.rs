//! The *author* of the replication stream: the [`Product`] that has run its writes first. Each handshake shows it.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::engine::Engine;
use crate::types::peer::Product;

/// An index into [`Product::ALL`].
#[derive(Default)]
pub(super) struct StreamAuthor(AtomicU8);

impl Engine {
    /// Returns the author of the stream that this server sends. A replica passes on the stream of its primary.
    pub fn stream_author(&self) -> Product {
        let index = self.replication.role.author.0.load(Ordering::Relaxed);
        if self.is_replica() { Product::ALL[usize::from(index)] } else { Product::Cairn }
    }

    pub(super) fn set_author_of_primary(&self, author: Product) {
        self.replication.role.author.0.store(author as u8, Ordering::Relaxed);
    }
}
