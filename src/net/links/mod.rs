//! Connections to other servers: the primary of this replica, the nodes of the cluster, and the targets of MIGRATE
//! and of atomic moves.
//!
//! A replica of this server connects like a client. So its link is in `net/connection/replica_sender.rs`.

pub mod bus;
pub mod migrate;
mod moves;
pub mod primary;
pub(super) mod replica_probe;
