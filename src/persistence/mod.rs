//! Persistence: opens the log and loads the data set from it, runs checkpoints, reads and writes snapshots, and imports
//! the data of Redis.
//!
//! ```text
//! start:  lock the directory -> read the manifest -> recover the journal -> load all slots -> accept clients
//! later:  one thread runs checkpoints and the tasks of SAVE and BGREWRITEAOF
//!         each snapshot has its own threads, which read the slot logs or the memory
//! ```
//! The server and the offline tool use the same parts.

pub mod catalog;
mod checkpoint_tuning;
pub mod cluster_config;
mod dead_records;
pub mod discarded_file;
mod history_cut;
mod images;
pub mod import;
mod initial_log_writer;
mod live_reader;
mod live_slots;
pub mod live_snapshot;
mod load_progress;
pub mod log_directory;
pub mod log_snapshot;
pub mod log_store;
mod module_commands;
pub mod offline_log;
pub mod pacer;
pub mod replication;
pub mod restore;
pub mod service;
pub mod shared_file;
#[cfg(test)]
pub(crate) mod simulation;
mod slot_history;
pub mod slot_loader;
mod slot_log_totals;
pub mod slot_sender;
pub mod snapshot;
mod snapshot_threads;
mod tiered_loader;
mod tiered_slots;
mod undo_loader;
mod write_activity;

pub use log_store::{LogOptions, LogStore};
pub use service::PersistenceService;

/// Directory of the log in the data directory.
pub const LOG_DIRECTORY: &str = "cairn-log";
