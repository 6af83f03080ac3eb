//! The servers whose JSON writes can arrive in a replication stream or in an append-only file.
//!
//! Other servers give some writes another meaning than Cairn does. The meaning can depend on the release of their
//! module. Such a write fails here, because a wrong guess would silently change the wrong values.

/// How paths and values are read where the result of Redis is plainly wrong.
///
/// The log and the replication stream always follow the rules of Redis, so each reader gives them the same meaning.
/// [`Path::portable_text`](crate::Path::portable_text) translates the write of a client for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// For the commands of clients.
    Corrected,
    Redis,
}

/// The server that ran a write first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Cairn,
    Redis8,
    /// RedisJSON 2, as in Redis Stack 6 and 7.
    Redis7,
    /// valkey-json.
    Valkey,
    /// Redis 8, RedisJSON 2 or valkey-json. An append-only file does not always show its server.
    Unknown,
}

impl Dialect {
    /// Returns true if each step of a path has the same meaning as in Cairn.
    #[inline]
    pub(crate) fn has_same_paths(self) -> bool {
        matches!(self, Dialect::Cairn | Dialect::Redis8)
    }

    /// Returns true if JSON.DEL removes the key together with the last item of its root.
    pub fn removes_empty_root(self) -> bool {
        matches!(self, Dialect::Cairn | Dialect::Redis8)
    }

    pub(crate) fn can_be_redis_8(self) -> bool {
        matches!(self, Dialect::Redis8 | Dialect::Unknown)
    }

    pub(crate) fn can_be_redis_7(self) -> bool {
        matches!(self, Dialect::Redis7 | Dialect::Unknown)
    }

    pub(crate) fn can_be_valkey(self) -> bool {
        matches!(self, Dialect::Valkey | Dialect::Unknown)
    }
}
