//! Redis Cluster, without sockets and clocks: nodes, slots, elections and the messages of the cluster bus.
//!
//! ```text
//! message from another node --+                                 +--> messages, connections
//! timer, ten times a second --+--> ClusterState --actions-------+--> the file nodes.conf
//! CLUSTER command ------------+                                 +--> new role, new owners of slots
//! ```
//! [`state::ClusterState`] is what this node knows about the cluster. Each input changes this state and produces
//! actions. `engine/cluster/actions.rs` carries them out, with real connections or in `simulation/cluster`.
//! Client commands read an immutable [`topology::Topology`]. After a change, a new
//! topology replaces it.
//!
//! The protocol is that of Redis 7 and Valkey 9, so nodes of these servers and of Cairn can be in one cluster.

pub mod admin;
pub mod coverage;
pub mod current_replicas;
mod data_claims;
mod election;
mod epochs;
mod failure;
mod forced_votes;
mod forgotten_role;
pub mod full_disk;
mod gossip;
mod handshake;
mod health;
mod heartbeat;
mod identity;
mod in_sync_primary;
pub mod in_sync_set;
pub mod in_sync_votes;
mod invariants;
pub mod manual_failover;
pub mod message;
pub mod moves;
pub mod node;
pub mod node_id;
pub mod nodes_file;
mod own_data;
pub mod ports;
pub mod position;
pub mod published;
mod replica_migration;
pub mod settings;
mod shards;
pub mod shared;
pub mod short_heartbeat;
mod slot_claims;
pub mod slot_history;
pub mod state;
pub mod step;
mod successors;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod topology;
pub mod transactions;
mod voter_changes;
pub mod voters;
pub mod wire;

pub use crate::base::slot_set::SlotSet;
pub use node_id::NodeId;
pub use settings::Settings;
pub use state::ClusterState;
pub use step::{Action, Environment, Input, LinkId};
pub use topology::Topology;
