//! The options that a replica announces to its primary with REPLCONF, before it sends SYNC or PSYNC.

use cairn_json::Dialect;

use super::primary_start::ReplicaHistory;
use super::slot_copy;
use crate::base::number::parse_i64;
use crate::base::slot_set::SlotSet;
use crate::config::write_defaults;
use crate::rdb::RdbDialect;
use crate::resp::ReplyError;
use crate::types::features::{Feature, Features};

/// Maximum length of the host name or IP address that a replica announces.
const ADDRESS_BYTES_MAX: usize = 255;

/// A Cairn that has JSON documents announces this capability.
pub const JSON_CAPABILITY: &str = "cairn-json";
/// With this option, a connected replica asks for the results of the writes with [`Feature::JsonPaths`]. It has no reply.
pub const JSON_RESULTS_OPTION: &[u8] = b"json-results";
/// With this option, a replica asks for the write defaults of the stream. The reply has the form of CONFIG GET.
pub const WRITE_DEFAULTS_OPTION: &str = "write-defaults";
/// A Cairn that has indexes announces this capability.
pub const SEARCH_CAPABILITY: &str = "cairn-search";
/// A Cairn that has vector sets announces this capability.
pub const VECTOR_SET_CAPABILITY: &str = "cairn-vector-sets";
/// A Cairn that has filters and sketches announces this capability.
pub const SKETCH_CAPABILITY: &str = "cairn-sketches";
/// A Cairn that has time series announces this capability.
pub const SERIES_CAPABILITY: &str = "cairn-time-series";

/// Content and format of a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncContent {
    /// Whether the full sync has the keys. REPLCONF rdb-filter-only sets this field and `functions`.
    pub keys: bool,
    pub functions: bool,
    /// The RDB format that the replica can read. REPLCONF version or the probe sets it.
    pub dialect: RdbDialect,
    /// If set, the full sync has the keys of this Unix time, from the log. REPLCONF rdb-at sets it.
    pub moment_ms: Option<u64>,
    /// The features that the replica lacks. The full sync fails if the data set needs one of them.
    pub missing: Features,
    /// Replaces the version of the dialect of Redis, so that an older replica refuses the file.
    pub rdb_version: Option<u16>,
}

impl Default for SyncContent {
    fn default() -> SyncContent {
        SyncContent {
            keys: true,
            functions: true,
            dialect: RdbDialect::Redis,
            moment_ms: None,
            missing: Features::default(),
            rdb_version: None,
        }
    }
}

/// Options that a replica has sent with REPLCONF.
#[derive(Clone, Debug, Default)]
pub struct ReplicaOptions {
    pub listening_port: u16,
    /// Each Redis sends `listening-port`, even if its port is 0.
    pub has_sent_port: bool,
    /// The address that INFO and ROLE show, if it is not the address of the connection.
    pub address: Option<String>,
    /// The replica accepts a data set of unknown size, which ends with a delimiter (`capa eof`).
    pub supports_eof: bool,
    /// The replica accepts a new replication id in the reply to a partial sync (`capa psync2`).
    pub supports_psync2: bool,
    /// The replica accepts a slot copy instead of an RDB file.
    pub supports_slot_copy: bool,
    pub supports_json: bool,
    pub supports_search: bool,
    pub supports_vector_sets: bool,
    pub supports_sketches: bool,
    pub supports_series: bool,
    /// The JSON dialect that this server has named in its reply to `capa cairn-json`.
    pub announced_dialect: Option<Dialect>,
    /// The reply of this server to [`WRITE_DEFAULTS_OPTION`].
    pub announced_write_defaults: Option<write_defaults::Words>,
    /// Redis 8 announces `capa rdb-channel-repl`.
    pub is_redis_8: bool,
    /// Valkey 8 and later, and Cairn, announce their version.
    pub has_version: bool,
    /// The replica needs a probe, and has given no clear answer to it.
    pub is_unchecked: bool,
    /// The replica wants only the data set, not the stream.
    pub rdb_only: bool,
    pub rdb_content: SyncContent,
    /// The replica rewinds, and wants only a slot copy of these slots.
    pub copy_slots: Option<Box<SlotSet>>,
    pub history: Option<ReplicaHistory>,
}

impl ReplicaOptions {
    /// Stores one option. `option` must be in lower case. After an error, all options are unchanged.
    pub fn set(&mut self, option: &[u8], value: &[u8]) -> Result<(), ReplyError> {
        match option {
            b"listening-port" => (self.listening_port, self.has_sent_port) = (parse_unsigned(value)?, true),
            b"ip-address" if value.len() > ADDRESS_BYTES_MAX => {
                let text =
                    format!("ERR REPLCONF ip-address provided by replica instance is too long: {} bytes", value.len());
                return Err(ReplyError::Text(text.into()));
            }
            b"ip-address" => self.address = (!value.is_empty()).then(|| String::from_utf8_lossy(value).into_owned()),
            b"capa" => match value.to_ascii_lowercase().as_slice() {
                b"eof" => self.supports_eof = true,
                b"psync2" => self.supports_psync2 = true,
                b"rdb-channel-repl" => self.is_redis_8 = true,
                word if word == slot_copy::CAPABILITY.as_bytes() => self.supports_slot_copy = true,
                word if word == JSON_CAPABILITY.as_bytes() => self.supports_json = true,
                word if word == SEARCH_CAPABILITY.as_bytes() => self.supports_search = true,
                word if word == VECTOR_SET_CAPABILITY.as_bytes() => self.supports_vector_sets = true,
                word if word == SKETCH_CAPABILITY.as_bytes() => self.supports_sketches = true,
                word if word == SERIES_CAPABILITY.as_bytes() => self.supports_series = true,
                // Cairn does not need other capabilities.
                _ => {}
            },
            // Only Valkey and Cairn send their version, in the numbering of Valkey.
            b"version" => {
                let mut numbers = value.split(|byte| *byte == b'.').map(parse_i64);
                let Some(major) = numbers.next().flatten() else {
                    return Err(ReplyError::with_quoted_bytes("ERR Unrecognized version format: ", value, ""));
                };
                self.has_version = true;
                self.rdb_content.dialect = match (major, numbers.next().flatten().unwrap_or(0)) {
                    (..9, _) => RdbDialect::OlderRedis,
                    (9, 0) => RdbDialect::OlderValkey,
                    _ => RdbDialect::Valkey,
                };
            }
            // The full sync is a slot copy for a rewind. The value has one bit for each slot.
            b"copy-slots" => {
                let bitmap = value.try_into().map_err(|_| ReplyError::new("ERR Invalid set of slots"))?;
                self.copy_slots = Some(Box::new(SlotSet::from_bytes(bitmap)));
                self.rdb_only = true;
            }
            b"history" => self.history = ReplicaHistory::parse(value),
            b"rdb-at" => (self.rdb_content.moment_ms, self.rdb_only) = (Some(parse_unsigned(value)?), true),
            // The stream cannot continue the data set of an earlier moment.
            b"rdb-only" => self.rdb_only = parse_unsigned::<u64>(value)? == 1 || self.rdb_content.moment_ms.is_some(),
            // Lists the parts of the data set that the full sync must contain. The other parts are left out.
            b"rdb-filter-only" => {
                let mut content = SyncContent { keys: false, functions: false, ..self.rdb_content };
                for part in value.split(u8::is_ascii_whitespace).filter(|part| !part.is_empty()) {
                    if !part.eq_ignore_ascii_case(b"functions") {
                        let text = "ERR Unsupported rdb-filter-only option: ";
                        return Err(ReplyError::with_quoted_bytes(text, part, ""));
                    }
                    content.functions = true;
                }
                self.rdb_content = content;
            }
            _ => return Err(ReplyError::with_quoted_bytes("ERR Unrecognized REPLCONF option: ", option, "")),
        }
        self.rdb_content.missing = Feature::ALL.into_iter().filter(|feature| self.shows_lack_of(*feature)).collect();
        Ok(())
    }

    /// Returns true if the replica would skip a command that it lacks. Tools that read the stream do not announce psync2.
    /// A Cairn with slot copies stops at such a command.
    fn skips_unknown_commands(&self) -> bool {
        self.supports_psync2 && !self.supports_slot_copy && !self.rdb_only
    }

    fn shows_lack_of(&self, feature: Feature) -> bool {
        if self.supports_slot_copy {
            // An older Cairn would stop at the first such write, and could no longer take over.
            let lacks = match feature {
                Feature::Json | Feature::DeepJson => !self.supports_json,
                Feature::Search => !self.supports_search,
                Feature::VectorSets => !self.supports_vector_sets,
                Feature::Sketches => !self.supports_sketches,
                Feature::TimeSeries => !self.supports_series,
                _ => false,
            };
            return lacks && self.supports_psync2 && !self.rdb_only;
        }
        self.skips_unknown_commands()
            && match feature {
                Feature::FieldExpiry | Feature::Hsetex => self.has_version && !self.rdb_content.dialect.is_valkey(),
                Feature::Msetex => !self.is_redis_8 && !self.rdb_content.dialect.is_valkey(),
                Feature::Redis8Data | Feature::Redis8Commands => !self.is_redis_8,
                Feature::LuaServerName => !self.has_version,
                // The module of Valkey gives some writes another meaning.
                Feature::Json => self.has_version,
                // `on_probe` decides these, because they matter only if the replica has the module.
                Feature::JsonPaths | Feature::IndexVersions | Feature::OwnWrites => false,
                // The module of Valkey has other commands and another format.
                Feature::Search => self.has_version,
                Feature::VectorSets | Feature::Sketches | Feature::TimeSeries => self.has_version,
                Feature::DeepJson | Feature::NewestCommands => true,
            }
    }

    /// Returns true if the replica may lack more features than its options show. Redis announces no version.
    pub fn needs_probe(&self) -> bool {
        self.skips_unknown_commands() && !self.has_version && self.has_sent_port
    }

    /// Records the features that the probe has found missing. A Redis that has a module still lacks some of the writes
    /// that Cairn has for it.
    pub fn on_probe(&mut self, missing: Features) {
        self.rdb_content.missing.0 |= missing.0;
        self.choose_redis_dialect(!missing.contains(Feature::Redis8Data));
        for (module, part) in [
            (Feature::Json, Feature::JsonPaths),
            (Feature::Search, Feature::IndexVersions),
            (Feature::Search, Feature::OwnWrites),
            (Feature::VectorSets, Feature::OwnWrites),
            (Feature::Sketches, Feature::OwnWrites),
            (Feature::TimeSeries, Feature::OwnWrites),
        ] {
            if !missing.contains(module) {
                self.rdb_content.missing.0 |= part.bit();
            }
        }
    }

    /// Records that the probe got no clear answer.
    pub fn on_failed_probe(&mut self) {
        self.is_unchecked = true;
        self.choose_redis_dialect(self.is_redis_8);
    }

    fn choose_redis_dialect(&mut self, is_redis_8_8: bool) {
        self.rdb_content.dialect = if is_redis_8_8 { RdbDialect::Redis } else { RdbDialect::OlderRedis };
    }

    /// Returns the features that the replica may lack, because neither its options nor the probe show them.
    pub fn unknown_features(&self) -> Features {
        let is_shown = |feature: Feature| {
            self.rdb_content.missing.contains(feature)
                || self.is_redis_8 && matches!(feature, Feature::FieldExpiry | Feature::Hsetex)
        };
        Feature::ALL.into_iter().filter(|feature| self.is_unchecked && !is_shown(*feature)).collect()
    }

    /// Returns true if the replica can read a slot copy, and wants both the whole data set and the stream.
    pub(super) fn accepts_slot_copy(&self) -> bool {
        self.supports_slot_copy && !self.rdb_only && self.rdb_content.keys
    }
}

/// Parses a number in the value of an option. Fails if the number does not fit into the unsigned type `N`.
pub fn parse_unsigned<N: TryFrom<i64>>(text: &[u8]) -> Result<N, ReplyError> {
    parse_i64(text).and_then(|number| N::try_from(number).ok()).ok_or(ReplyError::NotAnInteger)
}
