//! The primary of a group can follow a server outside of its cluster, the *source*. `cairn cluster move-in` uses this.
//!
//! For the other nodes, it stays the primary, and passes on the stream. It refuses writes, and does not serve
//! `standalone-port`. A failover or a restart ends this.

use crate::config::byte_string::ByteString;
use crate::engine::Engine;
use crate::replication::link_to_primary::PrimaryAddress;

#[derive(Clone)]
pub struct Source {
    pub address: PrimaryAddress,
    pub user: ByteString,
    pub password: Option<ByteString>,
}

impl Engine {
    /// Returns the source that this node follows.
    pub fn source(&self) -> Option<Source> {
        self.cluster.source.lock().clone()
    }

    /// The caller must hold the global lock exclusively.
    pub fn follow_source(&self, source: Source) {
        let address = source.address.clone();
        *self.cluster.source.lock() = Some(source);
        tracing::warn!("This primary takes the data of {}:{}, and refuses writes.", address.host, address.port);
        self.become_replica_of(address);
    }

    /// Called after each change of the role.
    pub(in crate::engine) fn forget_source_unless(&self, primary: Option<&PrimaryAddress>) {
        self.cluster.source.lock().take_if(|source| Some(&source.address) != primary);
    }
}
