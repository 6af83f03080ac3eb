//! The replication protocol of both sides, without I/O. The functions return the next step for a given state. `net/`
//! has the sockets, `engine/` has the replication stream and the list of replicas, `persistence/` writes full syncs.

pub mod ack_socket;
pub mod acks;
pub mod command_failure;
pub mod failover;
pub mod history;
pub mod ids;
pub mod incoming_sync;
pub mod link_error;
pub mod link_health;
pub mod link_to_primary;
pub mod loss_file;
pub mod parallel_run;
pub mod primary;
pub mod primary_start;
pub mod psync;
pub mod replica;
pub mod replica_options;
pub mod replica_progress;
pub mod replicaof;
pub mod resume;
pub mod rewind;
pub mod slot_copy;
pub mod stream_parser;
pub mod sync_retry;
pub mod takeover;
pub mod unshared_writes;
