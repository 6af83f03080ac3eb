//! Constants of the RDB file format.
//!
//! ```text
//! "REDIS" and the version in four digits, or "VALKEY" and the version in three digits
//! then any of these, each after its opcode; `primitives` describes lengths and strings:
//!   AUX            name and value: two strings
//!   SELECT_DB      number of the database of the following keys: a length
//!   RESIZE_DB      number of keys in the database, and of those with an expiry: two lengths
//!   SLOT_IMPORT    in Valkey, a migration of slots that has not finished: its name (a string), number of slot ranges,
//!                  first and last slot of each (lengths)
//!   SLOT_INFO      slot, number of keys in the slot, and of those with an expiry: three lengths
//!   SLOT_NUMBER    in Redis Enterprise, the slot of the following keys: a length
//!   HASH_TEMPLATE  in Redis, field names that hashes share; see `hash_templates`
//!   COMMAND        in Valkey, a write that ran during a full sync, as in an append-only file
//!   FUNCTION       code of a function library: a string
//!   MODULE_AUX     id of a module, and its data
//!   a key          [EXPIRY_MS 8 bytes | EXPIRY 4 bytes] [IDLE length | FREQUENCY byte] type byte, key: a string, value
//! END; from version 5 on, a CRC64 of all bytes before it: 8 bytes, or zero if there is no checksum
//! ```
//! Lengths are big-endian. All other numbers are little-endian.

use super::value::RdbValue;
use crate::config::choices::SnapshotDialect;
use crate::types::features::{Feature, FeatureSet};

/// Newest version of Redis's RDB format that Cairn reads.
pub const REDIS_VERSION_MAX: u32 = 15;
/// Oldest and newest version of Valkey's RDB format that Cairn reads.
pub const VALKEY_VERSION_MIN: u32 = 80;
pub const VALKEY_VERSION_MAX: u32 = 81;

/// Names at the start of the files of Redis and Valkey.
pub const FILE_NAMES: [&[u8]; 2] = [b"REDIS", b"VALKEY"];

/// Length of the name and the version at the start of a file.
pub const MAGIC_BYTES: usize = 9;

/// Returns the peer that a value of `rdb-dialect` names, or `None` for `auto`.
pub fn chosen_peer(choice: SnapshotDialect) -> Option<FeatureSet> {
    match choice {
        SnapshotDialect::Auto => None,
        SnapshotDialect::Redis => Some(FeatureSet::REDIS_FORMAT),
        SnapshotDialect::OlderRedis => Some(FeatureSet::REDIS_FORMAT.with(Feature::ShortLengths, false)),
        SnapshotDialect::Valkey => Some(FeatureSet::VALKEY_FORMAT),
        SnapshotDialect::OlderValkey => Some(FeatureSet::VALKEY_FORMAT.with(Feature::ShortLengths, false)),
    }
}

/// Returns the start of a file for this peer: a name and the version.
pub fn magic_for(peer: FeatureSet) -> &'static [u8; MAGIC_BYTES] {
    if peer.has(Feature::ValkeyRdb) { b"VALKEY080" } else { b"REDIS0010" }
}

/// Returns the version that Cairn writes for this peer. Redis 7.0 and Valkey 9.0 can read it.
pub fn version_for(peer: FeatureSet) -> u16 {
    if peer.has(Feature::ValkeyRdb) { 80 } else { 10 }
}

/// Returns the peer that writes this version, or `None` if the version is unknown and `accepts_any` is false.
pub fn peer_of_version(version: u32, accepts_any: bool) -> Option<FeatureSet> {
    let is_known = matches!(version, 0..=REDIS_VERSION_MAX | VALKEY_VERSION_MIN..=VALKEY_VERSION_MAX);
    (is_known || accepts_any).then(|| FeatureSet::REDIS_FORMAT.with(Feature::ValkeyRdb, version >= VALKEY_VERSION_MIN))
}

/// Oldest version with a checksum at the end.
pub const VERSION_WITH_CHECKSUM: u32 = 5;
pub const CHECKSUM_BYTES: usize = 8;

/// Name of an AUX field. It tells a replica which database is selected in the replication stream.
pub const REPL_STREAM_DB: &[u8] = b"repl-stream-db";
/// AUX field in a full sync from Valkey: the slots that are moving to or from the primary.
pub const CLUSTER_SLOT_STATES: &[u8] = b"cluster-slot-states";
/// AUX field in a full sync from Redis: the atomic move that is running on the primary.
pub const CLUSTER_ASM_TASK: &[u8] = b"cluster-asm-task";

/// Opcodes. The other bytes are type bytes of values.
pub mod opcode {
    /// In Redis Enterprise, a hint for the eviction of the next key: a length.
    pub const EVICTION_HINT: u8 = 107;
    pub const SLOT_NUMBER: u8 = 121;
    /// From this byte on, unknown bytes are taken for opcodes, which no key follows.
    pub const FIRST_OF_RANGE: u8 = 224;
    /// In Redis 8.12, the next key must never be evicted.
    pub const NO_EVICTION: u8 = 241;
    pub const HASH_TEMPLATE: u8 = 242;
    pub const COMMAND: u8 = 242;
    pub const SLOT_IMPORT: u8 = 243;
    /// In Redis, data that modules attach to the next key.
    pub const KEY_META: u8 = 243;
    pub const SLOT_INFO: u8 = 244;
    pub const FUNCTION: u8 = 245;
    /// Function libraries in files from release candidates of Redis 7.0.
    pub const FUNCTION_PRE_GA: u8 = 246;
    pub const MODULE_AUX: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQUENCY: u8 = 249;
    pub const AUX: u8 = 250;
    pub const RESIZE_DB: u8 = 251;
    pub const EXPIRY_MS: u8 = 252;
    pub const EXPIRY: u8 = 253;
    pub const SELECT_DB: u8 = 254;
    pub const END: u8 = 255;
}

/// A key with its value and attributes.
#[derive(Debug)]
#[cfg_attr(test, derive(PartialEq))]
pub struct SavedKey<'a> {
    pub key: &'a [u8],
    pub value: RdbValue<'a>,
    /// Expiry time in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// Seconds since the last access. Only in files that were written with an LRU policy.
    pub idle_seconds: Option<u64>,
    /// Access counter. Only in files that were written with an LFU policy.
    pub frequency: Option<u8>,
}

impl<'a> SavedKey<'a> {
    pub fn new(key: &'a [u8], value: RdbValue<'a>, expiry_ms: Option<u64>) -> SavedKey<'a> {
        SavedKey { key, value, expiry_ms, idle_seconds: None, frequency: None }
    }
}
