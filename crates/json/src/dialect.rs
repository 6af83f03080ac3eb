//! The servers whose JSON writes can arrive in a replication stream or in an append-only file.
//!
//! Other servers give some paths another meaning than Redis 8 does. The meaning can depend on the release of their
//! module. A write with such a path fails here, because a wrong guess would silently change the wrong values.

/// The server that ran a write first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Redis 8, and Cairn.
    #[default]
    Redis8,
    /// RedisJSON 2, as in Redis Stack 6 and 7.
    Redis7,
    /// valkey-json.
    Valkey,
    /// Any of the three. An append-only file does not always show its server.
    Unknown,
}

impl Dialect {
    pub const ALL: [Dialect; 4] = [Dialect::Redis8, Dialect::Redis7, Dialect::Valkey, Dialect::Unknown];

    pub fn name(self) -> &'static str {
        match self {
            Dialect::Redis8 => "redis8",
            Dialect::Redis7 => "redis7",
            Dialect::Valkey => "valkey",
            Dialect::Unknown => "unknown",
        }
    }

    pub(crate) fn can_be_valkey(self) -> bool {
        matches!(self, Dialect::Valkey | Dialect::Unknown)
    }
}
