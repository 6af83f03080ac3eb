//! The servers whose JSON writes can arrive in a replication stream or in an append-only file.
//!
//! Other servers give some paths another meaning than Redis 8 does, and it can depend on the release of their module.
//! Such a write fails here, because a wrong guess would change the wrong values in silence.

/// The server that has first run a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Redis 8, and Cairn.
    #[default]
    Redis8,
    /// RedisJSON 2, as in Redis Stack 6 and 7.
    Redis7,
    /// valkey-json.
    Valkey,
}

impl Dialect {
    /// Returns true if JSON.DEL removes the key together with the last item of the root.
    pub fn removes_empty_root(self) -> bool {
        self == Dialect::Redis8
    }
}
