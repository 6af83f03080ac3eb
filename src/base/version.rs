//! The versions that the server reports.

/// The newest version of Redis whose core commands all work. Clients and exporters enable features by this version.
pub const REDIS_VERSION: &str = "8.8.0";
pub const CAIRN_VERSION: &str = env!("CARGO_PKG_VERSION");
