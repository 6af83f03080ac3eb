//! The data and commands that some versions of Redis and Valkey lack.

use std::ops::BitOr;

use crate::store::EntryRef;
use crate::store::hash::earliest_field_expiry_ms;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    FieldExpiry,
    Hsetex,
    Redis8Data,
    LuaServerName,
}

impl Feature {
    pub const ALL: [Feature; 4] = [Feature::FieldExpiry, Feature::Hsetex, Feature::Redis8Data, Feature::LuaServerName];

    /// Returns the feature that a server needs to hold this key.
    #[inline]
    pub fn of_entry(entry: EntryRef<'_>) -> Option<Feature> {
        match entry.needs_redis_8() {
            true => Some(Feature::Redis8Data),
            false => earliest_field_expiry_ms(entry).map(|_| Feature::FieldExpiry),
        }
    }

    /// Returns the feature that a server needs to load this library of functions.
    pub fn of_library(code: &[u8]) -> Option<Feature> {
        memchr::memmem::find(code, b"server.register_function").map(|_| Feature::LuaServerName)
    }

    /// Returns a command that only servers with this feature know. Without arguments, it fails on each server.
    pub fn command(self) -> Option<&'static str> {
        match self {
            Feature::FieldExpiry => Some("HPEXPIREAT"),
            Feature::Hsetex => Some("HSETEX"),
            Feature::Redis8Data => Some("XNACK"),
            Feature::LuaServerName => None,
        }
    }

    /// Returns the name in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Feature::FieldExpiry => "field-expiry",
            Feature::Hsetex => "hsetex",
            Feature::Redis8Data => "redis8-data",
            Feature::LuaServerName => "lua-server",
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            Feature::FieldExpiry => "hash fields that expire",
            Feature::Hsetex => "the expiry times of HSETEX",
            Feature::Redis8Data => "arrays, idempotent producers or released entries",
            Feature::LuaServerName => "libraries that call server.register_function",
        }
    }

    /// Returns the servers that have this feature, for messages.
    pub fn servers(self) -> &'static str {
        match self {
            Feature::FieldExpiry => "Cairn, Redis 7.4 or Valkey 9",
            Feature::Hsetex => "Cairn, Redis 8 or Valkey 9",
            Feature::Redis8Data => "Cairn, or Redis 8.8 with repl-rdb-channel yes",
            Feature::LuaServerName => "Cairn or Valkey 8",
        }
    }

    #[inline]
    pub fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A set of features, with the [`Feature::bit`] of each member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(pub u8);

impl Features {
    #[inline]
    pub fn contains(self, feature: Feature) -> bool {
        self.0 & feature.bit() != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.contains(*feature))
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Features {
        Features(features.into_iter().map(Feature::bit).fold(0, BitOr::bitor))
    }
}
