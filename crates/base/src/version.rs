//! The versions that the server reports.

use std::sync::OnceLock;

/// The newest version of Redis whose core commands all work. Clients and exporters enable features by this version.
pub const REDIS_VERSION: &str = "8.8.0";
/// The same for Valkey.
pub const VALKEY_VERSION: &str = "9.1.0";
pub const CAIRN_VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Stores the value that `CAIRN_COMMIT` had during the build. Only `src/bin` reads this variable, so Cargo does not
/// compile the library again after each commit.
pub fn set_commit(commit: Option<&'static str>) {
    commit.filter(|commit| !commit.is_empty()).inspect(|commit| _ = COMMIT.set(commit));
}

/// Returns the commit of the source code, or `unknown`.
pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// Returns the version of Cairn with its commit.
pub fn with_commit() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| format!("{CAIRN_VERSION} (commit {})", commit()))
}
