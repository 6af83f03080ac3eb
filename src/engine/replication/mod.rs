//! Both sides of replication: the role of this server, its replicas, the replication stream, and full syncs. The layer
//! `replication` makes the decisions, and `net/replication/` sends the data.

mod acks;
pub mod backlog_commands;
pub(super) mod durable_offset;
pub mod failover;
pub mod full_sync;
pub(super) mod link_attempt;
pub mod live_links;
pub mod local_sender;
mod older_replicas;
pub mod replica_feed;
mod replica_list;
pub mod replica_role;
pub mod replication_stream;
mod stored_position;
mod stream_author;
mod sync_pipe;
pub(super) mod takeover;
pub mod unshared_writes;
mod write_defaults;

pub use replica_list::{Replica, Replicas};
