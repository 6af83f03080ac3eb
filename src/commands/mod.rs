//! The command table and the command handlers.

mod acl;
pub mod arguments;
mod array;
mod bitfield;
mod bitmap;
mod client;
mod client_filter;
mod cluster;
pub mod command;
mod config;
mod connection;
mod debug;
mod debug_data;
mod dump;
mod expire;
mod generic;
mod geo;
mod hash;
mod hash_expiry;
mod hash_options;
mod hash_scan;
#[cfg(test)]
mod hash_tests;
mod hot_keys;
mod hyperloglog;
mod increx;
mod info;
mod info_extras;
mod latency;
mod list;
mod list_move;
#[cfg(test)]
mod list_tests;
mod lolwut;
mod memory;
pub mod migrate;
mod module;
mod object;
mod persistence;
mod pubsub;
mod replication;
mod scan;
mod scan_options;
pub mod script;
mod server;
mod set;
mod slow_log;
mod sort;
mod stream;
mod string;
mod string_options;
#[cfg(test)]
mod string_tests;
mod table;
mod tracking;
mod transactions;
mod valkey_stream;
mod zset;

/// Registers the command table with [`crate::execution`]. Every program must call this first.
pub fn install() {
    crate::execution::registry::install(table::GROUPS);
}
