//! What a peer can do. A peer is a replica, a tool, or the server that reads or has written a file.
//!
//! Each [`Feature`] has one row in the table below, and a [`FeatureSet`] holds the features of one peer.
//! `replication/replica_options.rs` uses the rows to find the features of a replica.

use super::kind::with_kind;
use super::{ValueKind, series, sketch, vector_set};
use crate::store::EntryRef;

/// The major and the minor version of a server.
pub type Version = (i64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureKind {
    /// Data or writes. A replica without the feature must not get them.
    Data,
    /// A form of RDB data.
    Format,
    /// A part of the replication protocol. A replica has it if it announces the word of the row.
    Link,
}

/// Says which Redis has a feature. Redis announces no version, so a probe asks for the `command` of the feature. This
/// command must fail without arguments.
#[derive(Clone, Copy, Debug)]
pub enum InRedis {
    Never,
    /// `rdb_version` is the oldest RDB version that only a Redis with the feature can read.
    Since {
        version: Version,
        command: &'static str,
        rdb_version: u16,
    },
    /// A module has the feature. It `lacks` the features of some writes that Cairn has for the same data.
    Module {
        command: &'static str,
        lacks: &'static [Feature],
    },
    /// The feature is in the `lacks` of modules. A peer without these modules never gets such a write.
    LackedByModules,
    /// The feature came with the same version as this other feature.
    With(Feature),
}

pub struct FeatureRow {
    pub kind: FeatureKind,
    /// The name in INFO.
    pub name: &'static str,
    /// What a server without the feature cannot hold, for messages.
    pub description: &'static str,
    /// The servers that have the feature, for messages.
    pub servers: &'static str,
    /// The word with which a replica announces the feature in REPLCONF capa. A Cairn that does not announce it lacks
    /// the feature. So each feature that an earlier release lacks needs a word.
    pub word: Option<&'static str>,
    pub redis: InRedis,
    /// The first version of Valkey with the feature. Its modules do not count, because their writes or formats differ.
    pub valkey: Option<Version>,
    /// The commands that Redis cannot repeat for a key with this feature. They need [`Feature::OwnWrites`].
    own_commands: &'static [&'static [u8]],
}

const fn data(name: &'static str, description: &'static str, servers: &'static str) -> FeatureRow {
    let (kind, redis) = (FeatureKind::Data, InRedis::Never);
    FeatureRow { kind, name, description, servers, word: None, redis, valkey: None, own_commands: &[] }
}

const fn format(redis: InRedis, valkey: Version) -> FeatureRow {
    FeatureRow { kind: FeatureKind::Format, redis, valkey: Some(valkey), ..data("", "", "") }
}

const fn link(word: &'static str) -> FeatureRow {
    FeatureRow { kind: FeatureKind::Link, word: Some(word), ..data("", "", "") }
}

macro_rules! features {
    ($($(#[$comment:meta])* $feature:ident => $row:expr,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[$comment])* $feature,)*
        }

        impl Feature {
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];
            const ROWS: &[FeatureRow] = &[$($row),*];
        }
    };
}

// The file `replication` stores the position of a row as a bit. So add new rows at the end.
features! {
    FieldExpiry => FeatureRow {
        redis: InRedis::Since { version: (7, 4), command: "HPEXPIREAT", rdb_version: 12 },
        valkey: Some((9, 0)),
        ..data("field-expiry", "hash fields that expire", "Cairn, Redis 7.4 or Valkey 9")
    },
    Hsetex => FeatureRow {
        redis: InRedis::Since { version: (8, 0), command: "HSETEX", rdb_version: 13 },
        valkey: Some((9, 0)),
        ..data("hsetex", "the writes of HSETEX", "Cairn, Redis 8 or Valkey 9")
    },
    Redis8Data => FeatureRow {
        redis: InRedis::Since { version: (8, 8), command: "XNACK", rdb_version: 14 },
        ..data("redis8-data", "arrays, idempotent producers or released entries",
            "Cairn, or Redis 8.8 with repl-rdb-channel yes")
    },
    LuaServerName => FeatureRow {
        valkey: Some((8, 0)),
        ..data("lua-server", "libraries that use the Lua name server", "Cairn or Valkey 8")
    },
    Msetex => FeatureRow {
        redis: InRedis::Since { version: (8, 4), command: "MSETEX", rdb_version: 13 },
        valkey: Some((9, 0)),
        ..data("msetex", "the writes of MSETEX or IFEQ", "Cairn, Redis 8.4 or Valkey 9.1")
    },
    Redis8Commands => FeatureRow {
        redis: InRedis::Since { version: (8, 4), command: "DELEX", rdb_version: 13 },
        ..data("redis8-commands", "the writes of newer commands of Redis 8", "Cairn or Redis 8.4")
    },
    Json => FeatureRow {
        word: Some("cairn-json"),
        redis: InRedis::Module { command: "JSON.MERGE", lacks: &[Feature::JsonPaths] },
        ..data("json", "JSON documents", "Cairn 0.4, or Redis with RedisJSON 2.6 or later")
    },
    JsonPaths => FeatureRow {
        redis: InRedis::LackedByModules,
        ..data("path-writes", "JSON writes that have another result in Redis", "Cairn")
    },
    Search => FeatureRow {
        word: Some("cairn-search"),
        redis: InRedis::Module { command: "FT.CREATE", lacks: &[Feature::IndexVersions, Feature::OwnWrites] },
        own_commands: &[b"COPY"],
        ..data("search", "indexes or suggestions", "Cairn 0.4, or Redis with RediSearch 2.10 or later")
    },
    IndexVersions => FeatureRow {
        redis: InRedis::LackedByModules,
        ..data("index-versions", "the versions of indexes in a cluster", "Cairn")
    },
    DeepJson => data("deep-values", "JSON documents with more than 127 levels", "Cairn"),
    VectorSets => FeatureRow {
        word: Some("cairn-vector-sets"),
        redis: InRedis::Module { command: "VADD", lacks: &[Feature::OwnWrites] },
        own_commands: &[b"COPY", vector_set::LOAD_COMMAND],
        ..data("vector-sets", "vector sets", "Cairn 0.4, or Redis 8")
    },
    /// Writes for the values of modules that Redis cannot repeat, such as COPY.
    OwnWrites => FeatureRow {
        redis: InRedis::LackedByModules,
        ..data("own-writes", "writes to the values of modules that Redis cannot repeat", "Cairn")
    },
    Sketches => FeatureRow {
        word: Some("cairn-sketches"),
        redis: InRedis::Module { command: "TDIGEST.ADD", lacks: &[Feature::OwnWrites] },
        own_commands: &[b"COPY", sketch::LOAD_COMMAND.as_bytes()],
        ..data("sketches", "filters or sketches", "Cairn 0.4, or Redis with RedisBloom 2.4 or later")
    },
    TimeSeries => FeatureRow {
        word: Some("cairn-time-series"),
        redis: InRedis::Module { command: "TS.ADD", lacks: &[Feature::OwnWrites] },
        own_commands: &[series::LOAD_COMMAND.as_bytes()],
        ..data("time-series", "time series", "Cairn 0.4, or Redis 8.8 with RedisTimeSeries")
    },
    /// Writes that only Redis 8.10 or Valkey 9.2 sends. A Cairn replica passes them on.
    NewestCommands => data("newest-commands", "the writes of newer commands of Redis 8.10 or Valkey 9.2", "Cairn"),
    /// The RDB format of Valkey. It has its own version numbers, and its own form of hashes whose fields expire.
    ValkeyRdb => format(InRedis::Never, (9, 0)),
    /// The short form of some lengths in streams: see `store/listpack/disputed.rs`.
    ShortLengths => format(InRedis::With(Feature::Redis8Data), (9, 1)),
    /// A data set of unknown size, which ends with a delimiter.
    Delimiter => link("eof"),
    /// A new replication id in the reply to a partial sync. Tools that read the stream do not announce this.
    Psync2 => link("psync2"),
    /// A slot copy instead of an RDB file. Only Cairn announces this.
    SlotCopy => link("cairn-slot-copy"),
    /// Only Redis 8 announces this.
    RdbChannel => link("rdb-channel-repl"),
    Transactions => FeatureRow {
        word: Some("cairn-transactions"),
        ..data("transactions", "transactions across shards", "Cairn 0.5")
    },
}

const _: () = assert!(Feature::ALL.len() <= u64::BITS as usize, "a set has one bit for each feature");

impl Feature {
    pub const fn row(self) -> &'static FeatureRow {
        &Feature::ROWS[self as usize]
    }

    /// Returns the feature that a replica announces with this word of REPLCONF capa.
    pub fn of_word(word: &[u8]) -> Option<Feature> {
        let has_word =
            |feature: &Feature| feature.row().word.is_some_and(|own| word.eq_ignore_ascii_case(own.as_bytes()));
        Feature::ALL.iter().copied().find(has_word)
    }

    /// Returns the feature that a server needs to hold this key.
    #[inline]
    pub fn of_entry(entry: EntryRef<'_>) -> Option<Feature> {
        with_kind!(entry.value_type(), Kind => Kind::feature(entry))
    }

    /// Returns the feature that a server needs to run this write unchanged, whatever data it writes. A primary of
    /// Cairn sends older commands instead, but a replica passes on the commands of its primary.
    pub fn of_command(name: &str, args: &[&[u8]]) -> Option<Feature> {
        let is_any = |words: &[&str], arg: &[u8]| words.iter().any(|word| arg.eq_ignore_ascii_case(word.as_bytes()));
        let has_option = |words: &[&str]| args.iter().skip(3).any(|arg| is_any(words, arg));
        // The options of XADD end at the id, which is the first argument with a hyphen that follows no MINID.
        let has_stream_option = || {
            let is_id = |pair: &[&[u8]]| pair[1].contains(&b'-') && !is_any(&["minid", "=", "~"], pair[0]);
            let mut options = args[1..].windows(2).take_while(|pair| !is_id(pair));
            options.any(|pair| is_any(&["keepref", "delref", "acked"], pair[1]))
        };
        match name {
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" => Some(Feature::FieldExpiry),
            "hsetex" | "hgetex" | "hgetdel" => Some(Feature::Hsetex),
            "msetex" | "delifeq" => Some(Feature::Msetex),
            "set" if has_option(&["ifeq"]) => Some(Feature::Msetex),
            "set" if has_option(&["ifne", "ifdeq", "ifdne"]) => Some(Feature::Redis8Commands),
            "lmovem" => Some(Feature::NewestCommands),
            "move" if has_option(&["replace"]) => Some(Feature::NewestCommands),
            "increx" => Some(Feature::Redis8Data),
            "delex" | "xdelex" | "xackdel" => Some(Feature::Redis8Commands),
            "bitop" if !is_any(&["and", "or", "xor", "not"], args[1]) => Some(Feature::Redis8Commands),
            "xadd" | "xtrim" if has_stream_option() => Some(Feature::Redis8Commands),
            _ => None,
        }
    }

    /// Returns true if Redis cannot repeat one of these commands for this key. The names must be in upper case.
    pub fn has_own_command<'a>(entry: EntryRef<'_>, mut names: impl Iterator<Item = &'a [u8]>) -> bool {
        Feature::of_entry(entry).is_some_and(|feature| names.any(|name| feature.row().own_commands.contains(&name)))
    }

    /// Returns the command that the probe of a Redis sends.
    pub fn command(self) -> Option<&'static str> {
        match self.row().redis {
            InRedis::Since { command, .. } | InRedis::Module { command, .. } => Some(command),
            InRedis::Never | InRedis::LackedByModules | InRedis::With(_) => None,
        }
    }

    /// Returns the oldest RDB version that only a Redis with this feature can read.
    pub fn rdb_version(self) -> Option<u16> {
        if let InRedis::Since { rdb_version, .. } = self.row().redis { Some(rdb_version) } else { None }
    }

    #[inline]
    pub const fn bit(self) -> u64 {
        1 << self as u8
    }
}

/// The features that a peer has, or that some writes need. Each member has its [`Feature::bit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureSet(pub u64);

impl FeatureSet {
    pub const DATA: FeatureSet = FeatureSet::of_kind(FeatureKind::Data);
    pub const LINK: FeatureSet = FeatureSet::of_kind(FeatureKind::Link);
    /// The features of a peer that takes all data, in the format of Redis 8.8. This is assumed if nothing is known.
    pub const REDIS_FORMAT: FeatureSet = FeatureSet::DATA.with(Feature::ShortLengths, true);
    /// The same in the format of Valkey 9.1.
    pub const VALKEY_FORMAT: FeatureSet = FeatureSet::REDIS_FORMAT.with(Feature::ValkeyRdb, true);
    /// The features of this server.
    pub const OWN: FeatureSet = FeatureSet(u64::MAX).with(Feature::RdbChannel, false);

    const fn of_kind(kind: FeatureKind) -> FeatureSet {
        let (mut set, mut at) = (FeatureSet(0), 0);
        while at < Feature::ALL.len() {
            set = set.with(Feature::ALL[at], Feature::ROWS[at].kind as u8 == kind as u8);
            at += 1;
        }
        set
    }

    pub fn matching(mut is_member: impl FnMut(Feature) -> bool) -> FeatureSet {
        Feature::ALL.iter().copied().filter(|feature| is_member(*feature)).collect()
    }

    #[inline]
    pub fn has(self, feature: Feature) -> bool {
        self.0 & feature.bit() != 0
    }

    /// Adds or removes a feature.
    pub const fn with(self, feature: Feature, is_member: bool) -> FeatureSet {
        FeatureSet(if is_member { self.0 | feature.bit() } else { self.0 & !feature.bit() })
    }

    pub fn without(self, other: FeatureSet) -> FeatureSet {
        FeatureSet(self.0 & !other.0)
    }

    /// Returns the data and writes that a peer with these features must not get.
    pub fn missing(self) -> FeatureSet {
        FeatureSet::DATA.without(self)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }
}

impl FromIterator<Feature> for FeatureSet {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> FeatureSet {
        features.into_iter().fold(FeatureSet::default(), |set, feature| set.with(feature, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bits_of_released_features_stay() {
        let names = "field-expiry hsetex redis8-data lua-server msetex redis8-commands json path-writes search \
                     index-versions deep-values vector-sets own-writes sketches time-series newest-commands";
        let found: Vec<_> = (0..16).flat_map(|at| FeatureSet(1 << at).iter()).map(|it| it.row().name).collect();
        assert_eq!(found.join(" "), names);
    }

    #[test]
    fn only_options_make_an_old_command_need_a_feature() {
        for (line, expected) in [
            ("set ifeq ifeq PXAT 1", None),
            ("set k v IFEQ old", Some(Feature::Msetex)),
            ("xadd acked 1-1 state acked", None),
            ("xadd s MINID = 1-0 ACKED 2-0 f v", Some(Feature::Redis8Commands)),
            ("xtrim s MAXLEN = 5 DELREF", Some(Feature::Redis8Commands)),
            ("bitop XOR diff a b", None),
            ("bitop DIFF to a b", Some(Feature::Redis8Commands)),
        ] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(Feature::of_command(str::from_utf8(args[0]).unwrap(), &args), expected, "{line}");
        }
    }
}
