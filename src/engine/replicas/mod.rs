//! The replicas of this server: their state, the replication stream, and full syncs. `replication::primary` decides
//! what a replica gets next. The connection of the replica sends the data.

mod acks;
pub mod backlog_commands;
pub mod full_sync;
pub mod live_links;
pub mod local_sender;
mod older_replicas;
pub mod replica_feed;
mod replica_list;
pub mod replication_stream;
mod stored_position;
mod sync_pipe;
pub mod unshared_writes;

pub use replica_list::{Replica, Replicas};
