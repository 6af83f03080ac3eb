//! Connections to other servers: the nodes of the cluster, and the targets of MIGRATE and of atomic moves.

pub mod bus;
pub mod migrate;
mod moves;
pub(super) mod peer;
mod shard_links;
pub(super) mod shared_values;
