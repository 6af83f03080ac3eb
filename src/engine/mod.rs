//! The state that all threads share, and the code that connects the data in memory with clients, the log and replicas:
//! locks, effects, blocked clients, expiry, eviction and notifications.

pub mod background_events;
pub mod blocking;
pub mod bus_outbox;
pub mod client_memory;
pub mod clients;
pub mod cluster;
pub mod command_keyspace;
mod durable_offset;
pub mod effect;
pub mod eviction;
pub mod expiry;
pub mod failover;
pub mod feed_write;
pub mod feeds;
pub mod foreign_keys;
pub mod global_lock;
mod link_attempt;
pub mod lock_timeout;
pub mod mailbox;
pub mod migration;
pub mod notify;
pub mod pause;
pub mod persistence_state;
pub mod pubsub;
pub mod rdb_convert;
pub mod registration_cleanup;
pub mod replica_role;
pub mod replicas;
pub mod script;
pub mod session;
pub mod shutdown;
pub mod slot_change;
pub mod slot_imports;
pub mod slot_reservations;
pub mod slots;
pub mod state;
pub mod statistics;
pub mod tracked_keys;
pub mod tracking;
pub mod worker;

pub use command_keyspace::{CommandKeyspace, Expiry};
pub use effect::EffectSink;
pub use session::Session;
pub use state::Engine;
pub use worker::Worker;
