//! The versions that the server reports.

/// The newest version of Redis whose core commands all work. Clients and exporters enable features by this version.
pub const REDIS_VERSION: &str = "8.8.0";
/// The same for Valkey.
pub const VALKEY_VERSION: &str = "9.1.0";
pub const CAIRN_VERSION: &str = env!("CARGO_PKG_VERSION");
