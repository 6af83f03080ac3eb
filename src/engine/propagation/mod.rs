//! Effects, and their way to the log and the replicas.

pub mod effect;
pub mod feed_write;
pub mod feeds;
pub mod undo_source;
