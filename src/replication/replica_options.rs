//! The options that a replica announces to its primary with REPLCONF, before it sends SYNC or PSYNC. These options and
//! the probe show the features of the replica.

use super::primary_start::ReplicaHistory;
use crate::base::number::parse_i64;
use crate::base::slot_set::SlotSet;
use crate::config::write_defaults;
use crate::resp::ReplyError;
use crate::types::features::{Feature, FeatureKind, FeatureSet, InRedis, Version};
use crate::types::peer::Product;

/// Maximum length of the host name or IP address that a replica announces.
const ADDRESS_BYTES_MAX: usize = 255;
/// The first version of Redis that announces [`Feature::RdbChannel`].
const REDIS_8: Version = (8, 0);

/// With this option, a connected replica asks for the results of the writes with [`Feature::JsonPaths`]. It has no reply.
pub const JSON_RESULTS_OPTION: &[u8] = b"json-results";
/// With this option, a replica asks for the write defaults of the stream. The reply has the form of CONFIG GET.
pub const WRITE_DEFAULTS_OPTION: &str = "write-defaults";

/// Content and format of a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncContent {
    /// Whether the full sync has the keys. REPLCONF rdb-filter-only sets this field and `functions`.
    pub keys: bool,
    pub functions: bool,
    /// The data and the formats that the replica can read. The full sync fails if the data set needs other features.
    pub peer: FeatureSet,
    /// If set, the full sync has the keys of this Unix time, from the log. REPLCONF rdb-at sets it.
    pub moment_ms: Option<u64>,
    /// Replaces the version in the format of Redis, so that an older replica refuses the file.
    pub rdb_version: Option<u16>,
}

impl Default for SyncContent {
    fn default() -> SyncContent {
        SyncContent { keys: true, functions: true, peer: FeatureSet::REDIS_FORMAT, moment_ms: None, rdb_version: None }
    }
}

/// The result of asking a Redis for the [`Feature::command`] of each feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Probe {
    #[default]
    NotRun,
    /// The replica knows the commands of these features.
    Found(FeatureSet),
    /// The replica has given no clear answer.
    Failed,
}

/// Options that a replica has sent with REPLCONF.
#[derive(Clone, Debug, Default)]
pub struct ReplicaOptions {
    /// Each Redis sends its port, even if this is 0.
    pub listening_port: Option<u16>,
    /// The address that INFO and ROLE show, if it is not the address of the connection.
    pub address: Option<String>,
    /// The features whose words the replica has sent.
    announced: FeatureSet,
    /// Valkey 8 and later, and Cairn, send their version, in the numbering of Valkey.
    version: Option<Version>,
    pub probe: Probe,
    /// The author of the stream that this server has named in its reply to `capa cairn-json`.
    pub announced_author: Option<Product>,
    /// The reply of this server to [`WRITE_DEFAULTS_OPTION`].
    pub announced_write_defaults: Option<write_defaults::Words>,
    /// The replica wants only the data set, not the stream.
    pub rdb_only: bool,
    /// The content of a full sync, apart from `peer`. See [`ReplicaOptions::content`].
    content: SyncContent,
    /// The replica rewinds, and wants only a slot copy of these slots.
    pub copy_slots: Option<Box<SlotSet>>,
    pub history: Option<ReplicaHistory>,
}

impl ReplicaOptions {
    /// Stores one option. `option` must be in lower case. After an error, all options are unchanged.
    pub fn set(&mut self, option: &[u8], value: &[u8]) -> Result<(), ReplyError> {
        match option {
            b"listening-port" => self.listening_port = Some(parse_unsigned(value)?),
            b"ip-address" if value.len() > ADDRESS_BYTES_MAX => {
                let text =
                    format!("ERR REPLCONF ip-address provided by replica instance is too long: {} bytes", value.len());
                return Err(ReplyError::Text(text.into()));
            }
            b"ip-address" => self.address = (!value.is_empty()).then(|| String::from_utf8_lossy(value).into_owned()),
            // Cairn does not need the words that no feature has.
            b"capa" => self.announced.0 |= Feature::of_word(value).map_or(0, Feature::bit),
            b"version" => {
                let mut numbers = value.split(|byte| *byte == b'.').map(parse_i64);
                let Some(major) = numbers.next().flatten() else {
                    return Err(ReplyError::with_quoted_bytes("ERR Unrecognized version format: ", value, ""));
                };
                self.version = Some((major, numbers.next().flatten().unwrap_or(0)));
            }
            // The full sync is a slot copy for a rewind. The value has one bit for each slot.
            b"copy-slots" => {
                let bitmap = value.try_into().map_err(|_| ReplyError::new("ERR Invalid set of slots"))?;
                self.copy_slots = Some(Box::new(SlotSet::from_bytes(bitmap)));
                self.rdb_only = true;
            }
            b"history" => self.history = ReplicaHistory::parse(value),
            b"rdb-at" => (self.content.moment_ms, self.rdb_only) = (Some(parse_unsigned(value)?), true),
            // The stream cannot continue the data set of an earlier moment.
            b"rdb-only" => self.rdb_only = parse_unsigned::<u64>(value)? == 1 || self.content.moment_ms.is_some(),
            // Lists the parts of the data set that the full sync must contain. The other parts are left out.
            b"rdb-filter-only" => {
                let mut content = SyncContent { keys: false, functions: false, ..self.content };
                for part in value.split(u8::is_ascii_whitespace).filter(|part| !part.is_empty()) {
                    if !part.eq_ignore_ascii_case(b"functions") {
                        let text = "ERR Unsupported rdb-filter-only option: ";
                        return Err(ReplyError::with_quoted_bytes(text, part, ""));
                    }
                    content.functions = true;
                }
                self.content = content;
            }
            _ => return Err(ReplyError::with_quoted_bytes("ERR Unrecognized REPLCONF option: ", option, "")),
        }
        Ok(())
    }

    /// Returns what the replica can do. After a failed probe, this includes the [`ReplicaOptions::unknown_features`].
    pub fn features(&self) -> FeatureSet {
        FeatureSet::matching(|feature| self.has(feature))
    }

    pub fn has(&self, feature: Feature) -> bool {
        let row = feature.row();
        match (row.kind, self.product()) {
            (FeatureKind::Link, _) => self.announced.has(feature),
            (FeatureKind::Data, _) if !self.runs_stream() => true,
            (FeatureKind::Data, Product::Cairn) => row.word.is_none() || self.announced.has(feature),
            _ if matches!(row.redis, InRedis::LackedByModules) => self.is_in_redis(feature),
            // A Cairn reads RDB files like the Valkey whose version it sends.
            _ if let Some(version) = self.version => row.valkey.is_some_and(|first| first <= version),
            _ => self.is_in_redis(feature),
        }
    }

    fn product(&self) -> Product {
        match self.version {
            _ if self.announced.has(Feature::SlotCopy) => Product::Cairn,
            Some(_) => Product::Valkey,
            None if self.announced.has(Feature::RdbChannel) => Product::Redis8,
            None => Product::Unknown,
        }
    }

    /// Returns false for a tool, and for the second connection of a rewind. These get any data.
    fn runs_stream(&self) -> bool {
        self.announced.has(Feature::Psync2) && !self.rdb_only
    }

    fn is_in_redis(&self, feature: Feature) -> bool {
        let is_redis_8 = self.product() == Product::Redis8;
        match (feature.row().redis, self.probe) {
            (InRedis::Never, _) => false,
            (InRedis::Since { version, .. }, _) if version > REDIS_8 && !is_redis_8 => false,
            (InRedis::Since { .. } | InRedis::Module { .. }, Probe::Found(found)) => found.has(feature),
            (InRedis::With(other), Probe::Found(found)) => found.has(other),
            (InRedis::LackedByModules, Probe::Found(found)) => !found
                .iter()
                .any(|module| matches!(module.row().redis, InRedis::Module { lacks, .. } if lacks.contains(&feature))),
            // No RDB version shows whether a replica has a module.
            (InRedis::Module { .. }, Probe::Failed) => false,
            (InRedis::With(_), Probe::Failed) => is_redis_8,
            (InRedis::Since { .. } | InRedis::LackedByModules, Probe::Failed) | (_, Probe::NotRun) => true,
        }
    }

    /// Returns true if the replica may lack more features than its options show. Redis announces no version.
    pub fn needs_probe(&self) -> bool {
        self.runs_stream()
            && self.listening_port.is_some()
            && !matches!(self.product(), Product::Cairn | Product::Valkey)
    }

    /// Returns the features that the replica may lack, because neither its options nor the probe show them.
    pub fn unknown_features(&self) -> FeatureSet {
        let is_shown = |feature: Feature| match feature.row().redis {
            InRedis::Since { version, .. } => version <= REDIS_8 && self.product() == Product::Redis8,
            _ => false,
        };
        let is_unknown = |feature: &Feature| self.probe == Probe::Failed && self.has(*feature) && !is_shown(*feature);
        FeatureSet::DATA.iter().filter(is_unknown).collect()
    }

    /// Returns the content and the format of the full sync. Replicas with an equal result can share a full sync.
    pub fn content(&self) -> SyncContent {
        SyncContent { peer: self.features().without(FeatureSet::LINK), ..self.content }
    }

    pub fn set_rdb_version(&mut self, version: Option<u16>) {
        self.content.rdb_version = version;
    }

    /// Returns true if the replica can read a slot copy, and wants both the whole data set and the stream.
    pub(super) fn accepts_slot_copy(&self) -> bool {
        self.has(Feature::SlotCopy) && !self.rdb_only && self.content.keys
    }

    /// Returns the options after REPLCONF with these words.
    #[cfg(test)]
    pub(crate) fn of(words: &str) -> ReplicaOptions {
        let (mut options, words) = (ReplicaOptions::default(), words.split_whitespace().collect::<Vec<_>>());
        words.chunks(2).for_each(|pair| options.set(pair[0].as_bytes(), pair[1].as_bytes()).unwrap());
        options
    }
}

/// Parses a number in the value of an option. Fails if the number does not fit into the unsigned type `N`.
pub fn parse_unsigned<N: TryFrom<i64>>(text: &[u8]) -> Result<N, ReplyError> {
    parse_i64(text).and_then(|number| N::try_from(number).ok()).ok_or(ReplyError::NotAnInteger)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_MODULES: &str = "json search deep-values vector-sets sketches time-series newest-commands transactions";

    fn names(features: FeatureSet) -> String {
        features.iter().map(|feature| feature.row().name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_options_and_the_probe_show_the_features() {
        let (not_run, failed) = (Probe::NotRun, Probe::Failed);
        let found = |features: &[Feature]| Probe::Found(features.iter().copied().collect());
        let found_all = Probe::Found(FeatureSet::matching(|feature| feature.command().is_some()));
        let (redis, redis_8) = ("capa psync2", "capa psync2 capa rdb-channel-repl");
        let cairn =
            "capa psync2 capa cairn-slot-copy version 9.0.0 capa cairn-json capa cairn-search capa cairn-sketches";
        let of_redis_7 = "redis8-data lua-server msetex redis8-commands";
        let of_writes = "path-writes index-versions deep-values own-writes newest-commands transactions";
        // The formats are `ValkeyRdb` and `ShortLengths`.
        for (words, probe, missing, formats) in [
            ("capa eof", not_run, String::new(), [false, true]),
            ("capa psync2 rdb-only 1 version 9.0.0", not_run, String::new(), [true, false]),
            (cairn, not_run, "vector-sets time-series transactions".into(), [true, false]),
            ("capa psync2 version 9.1.0", not_run, format!("redis8-data redis8-commands {OF_MODULES}"), [true, true]),
            (
                "capa psync2 version 8.1.0",
                not_run,
                format!("field-expiry hsetex redis8-data msetex redis8-commands {OF_MODULES}"),
                [false, false],
            ),
            (redis, found(&[]), format!("field-expiry hsetex {of_redis_7} {OF_MODULES}"), [false, false]),
            (redis, failed, format!("{of_redis_7} {OF_MODULES}"), [false, false]),
            (redis, found_all, format!("{of_redis_7} {of_writes}"), [false, true]),
            (redis_8, found_all, format!("lua-server {of_writes}"), [false, true]),
            (redis_8, failed, format!("lua-server {OF_MODULES}"), [false, true]),
        ] {
            let features = ReplicaOptions { probe, ..ReplicaOptions::of(words) }.features();
            let found = [Feature::ValkeyRdb, Feature::ShortLengths].map(|format| features.has(format));
            assert_eq!((names(features.missing()), found), (missing, formats), "{words} {probe:?}");
        }
    }

    #[test]
    fn only_a_failed_probe_leaves_features_unknown() {
        let unknown = |words, probe| names(ReplicaOptions { probe, ..ReplicaOptions::of(words) }.unknown_features());
        let of_writes = "path-writes index-versions own-writes";
        assert_eq!(unknown("capa psync2", Probe::Found(FeatureSet::default())), "");
        assert_eq!(unknown("capa psync2", Probe::Failed), format!("field-expiry hsetex {of_writes}"));
        let of_redis_8 = format!("redis8-data msetex redis8-commands {of_writes}");
        assert_eq!(unknown("capa psync2 capa rdb-channel-repl", Probe::Failed), of_redis_8);
    }
}
