//! Runs requests, from the arguments to the reply: looks up the command, checks it, locks its slots, runs its handler
//! and propagates its effects. Transactions, scripts, blocked clients and the replay of a log use the same code.
//!
//! The handlers and the command table are in `commands/`, the layer above. It passes the table to
//! [`registry::install`].

pub mod acl_check;
pub mod across;
pub mod admission;
pub mod blocking;
pub mod call;
pub mod client_info;
mod cold_values;
pub mod context;
mod database_check;
pub mod delays;
pub mod dispatch;
#[cfg(test)]
mod dispatch_tests;
pub mod effects;
mod execute;
pub mod import_checks;
mod index_waits;
pub mod key_events;
pub mod keys;
pub mod linked_slots;
mod log_space;
pub mod lookup;
pub mod message_rights;
mod name_index;
pub mod panic_guard;
mod pool_replies;
pub mod prefetch;
pub mod queue;
pub mod rebuild_commands;
pub mod redirect;
mod refusal;
pub mod registry;
pub mod replay;
pub mod replication;
mod reply_memory;
mod request;
pub mod required_slots;
pub mod scripts;
pub mod session_state;
pub(crate) mod shared_replies;
pub mod slot_filter;
mod slot_locks;
pub mod spec;
pub mod spread;
pub mod statistics;
#[cfg(any(test, feature = "fuzzing"))]
pub mod testing;
pub mod transactions;
mod undo;
mod unlocked;

pub use context::{CommandResult, Cx, Handler};
pub use dispatch::Executor;
pub use lookup::CommandLookup;
pub use refusal::Refusal;
pub use request::RequestBatch;
