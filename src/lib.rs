//! Cairn, an in-memory database and cache that is compatible with Redis.
//!
//! Each module below is a layer. `base` and `log` are crates, so that their tests build quickly.
//! A file imports only its own layer and lower layers; `tests/architecture.rs` checks
//! this and has the order of the layers.
//!
//! These modules are not offered as an interface. They are public only for Cairn's own programs, tests, benchmarks and
//! fuzz targets, and any release may change them. Use Cairn through its protocol, its configuration and the tool `cairn`.

pub use cairn_base as base;
pub use cairn_log as log;

pub mod acl;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod engine;
pub mod execution;
pub mod metrics;
pub mod net;
pub mod persistence;
pub mod rdb;
pub mod replication;
pub mod resp;
pub mod scripting;
#[cfg(test)]
mod seeds;
pub mod server;
#[cfg(test)]
mod simulation;
pub mod store;
pub mod tls;
pub mod tool;
pub mod types;
pub mod web;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: base::memory::CountingAllocator = base::memory::CountingAllocator;
