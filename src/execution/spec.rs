//! A row of the command table, and the functions that build it.
//!
//! A [`CommandSpec`] is constant data. `registry` derives further data from it, for example ids and key positions.
//! Flags, categories and argument kinds have the names that COMMAND returns.

use super::context::{CommandResult, Cx, Handler};
use super::keys::{KeyRefs, KeySpec};
pub use super::spread::{Across, Merge, Spread};
use crate::config::modules::{self, Module};
use crate::engine::Worker;
use crate::resp::ReplyError;
use crate::store::Placement;

pub type ReachesOtherSlots = fn(args: &[&[u8]], placement: Placement<'_>) -> bool;
/// Bits of `CommandSpec::flags`.
pub type Flags = u64;
/// Bits of `CommandSpec::categories`.
pub type Categories = u32;

pub const WRITE: Flags = 1 << 0;
pub const READONLY: Flags = 1 << 1;
/// Rejected if memory is above `maxmemory`.
pub const DENYOOM: Flags = 1 << 2;
pub const ADMIN: Flags = 1 << 3;
pub const PUBSUB: Flags = 1 << 4;
pub const NOSCRIPT: Flags = 1 << 5;
pub const BLOCKING: Flags = 1 << 6;
/// Allowed while the data set is being loaded.
pub const LOADING: Flags = 1 << 7;
/// Allowed on a replica without a link to its primary, even if `replica-serve-stale-data` is off.
pub const STALE: Flags = 1 << 8;
pub const SKIP_MONITOR: Flags = 1 << 9;
pub const SKIP_SLOWLOG: Flags = 1 << 10;
/// Treated as if the client had sent ASKING before.
pub const ASKING: Flags = 1 << 11;
pub const FAST: Flags = 1 << 12;
/// Allowed before authentication.
pub const NO_AUTH: Flags = 1 << 13;
/// Not a write, but may be propagated to replicas.
pub const MAY_REPLICATE: Flags = 1 << 14;
/// All key arguments are optional.
pub const NO_MANDATORY_KEYS: Flags = 1 << 15;
/// Only allowed if a directive `enable-*-command` permits it.
pub const PROTECTED: Flags = 1 << 16;
pub const NO_ASYNC_LOADING: Flags = 1 << 17;
pub const NO_MULTI: Flags = 1 << 18;
/// The range in COMMAND INFO (first key, last key, step) does not contain all keys. Set by `registry`, never in a row.
pub const MOVABLE_KEYS: Flags = 1 << 19;
/// Allowed while a script runs for longer than `busy-reply-threshold`.
pub const ALLOW_BUSY: Flags = 1 << 20;
/// May access keys that are not in its arguments, and remove them if they have expired.
pub const TOUCHES_ARBITRARY_KEYS: Flags = 1 << 21;
/// In Redis, the command belongs to a module. It is neither in the category @fast nor in @slow.
pub const MODULE: Flags = 1 << 22;
/// Only in Cairn: needs all slots, so it runs under the exclusive global lock.
pub const ALL_SLOTS: Flags = 1 << 32;
/// Only in Cairn: visits slots one after another, not only the slots of its keys. In a transaction it needs all slots.
pub const SCANS_SLOTS: Flags = 1 << 33;
/// Only in Cairn: runs at once after MULTI and is never queued, for example EXEC, WATCH and RESET.
pub const NEVER_QUEUED: Flags = 1 << 34;
/// Only in Cairn: runs the queued commands, so it needs their slots.
pub const RUNS_QUEUE: Flags = 1 << 35;
/// Only in Cairn: runs a script. The script determines which slots are needed.
pub const RUNS_SCRIPT: Flags = 1 << 36;
/// Only in Cairn: allowed for a RESP2 client that has subscriptions.
pub const ALLOWED_IN_PUBSUB: Flags = 1 << 37;

/// Only in Cairn: the command is ASKING.
pub const ASKS: Flags = 1 << 41;
/// Only in Cairn: the command is MIGRATE. It also needs the serial lock of scripts.
pub const MIGRATES: Flags = 1 << 42;
/// Only in Cairn: may use the keys that a time series names. See `linked_slots.rs`.
pub const FOLLOWS_LINKS: Flags = 1 << 43;
/// Only in Cairn: the command is PUBLISH or SPUBLISH.
pub const PUBLISHES: Flags = 1 << 44;
/// Only in Cairn: changes no key when it holds all slots. So it does not wait for keys that move to another server.
pub const KEEPS_KEYS: Flags = 1 << 45;
/// Only in Cairn: a write that needs much memory for its calculation. Only its result counts for `maxmemory`.
pub const CALCULATES: Flags = 1 << 46;
/// Only in Cairn: the command is MULTI.
pub const BEGINS_QUEUE: Flags = 1 << 47;
/// Only in Cairn: turns replies on, or causes messages. These bytes would damage the stream to a replica.
pub const CAUSES_OUTPUT: Flags = 1 << 48;
/// Only in Cairn: shows the owners of slots. They may be outdated until the cluster bus has started.
pub const SHOWS_OWNERS: Flags = 1 << 49;
/// Only in Cairn: the argument after the subcommand is a slot, which this node must serve.
pub const NAMES_SLOT: Flags = 1 << 50;
/// Only in Cairn: with `PROTECTED`, the directive is `enable-module-command` instead of `enable-debug-command`.
pub const CHANGES_MODULES: Flags = 1 << 51;
/// Only in Cairn: the source of an atomic move may send the command, although it does not write.
pub const ALLOWED_IN_MOVE: Flags = 1 << 52;
/// Only in Cairn: in a replication stream, the command only checks the link.
pub const CHECKS_LINK: Flags = 1 << 53;
/// Only in Cairn: changes each of its keys independently of the others.
pub const PER_KEY: Flags = 1 << 54;
/// Only in Cairn: empties or swaps whole databases.
pub const REPLACES_DATABASES: Flags = 1 << 55;
/// Only in Cairn: the command and its subcommands do not end the choice of CLIENT CACHING.
pub const KEEPS_CACHING: Flags = 1 << 56;
/// Only in Cairn: with `RUNS_SCRIPT`, the first argument is the SHA1 of a script or the name of a function.
pub const NAMES_SHA: Flags = 1 << 57;
pub const NAMES_FUNCTION: Flags = 1 << 58;
/// Only in Cairn: a message for a transaction across shards. It uses the slots that this transaction holds.
pub const USES_HOLD: Flags = 1 << 23;
/// Only in Cairn: in a replication stream, the command changes the records of transactions across shards.
pub const STORES_RECORDS: Flags = 1 << 24;
/// Only in Cairn: the command needs its keys, but not their values. So it reads no cold value.
pub const IGNORES_VALUES: Flags = 1 << 25;
/// Only in Cairn: the command only removes keys. It also runs on a full disk.
pub const REMOVES: Flags = 1 << 63;

/// Only in Cairn: the arguments after the key are ranks. Used to prefetch elements.
pub const BY_RANK: Flags = 1 << 38;
/// Only in Cairn: accesses only the head or only the tail of a list. Used to prefetch elements.
pub const TOUCHES_HEAD: Flags = 1 << 39;
pub const TOUCHES_TAIL: Flags = 1 << 40;

/// The flags that COMMAND INFO shows, in the same order as there.
pub const FLAG_NAMES: &[(Flags, &str)] = &[
    (WRITE, "write"),
    (READONLY, "readonly"),
    (DENYOOM, "denyoom"),
    (MODULE, "module"),
    (ADMIN, "admin"),
    (PUBSUB, "pubsub"),
    (NOSCRIPT, "noscript"),
    (BLOCKING, "blocking"),
    (LOADING, "loading"),
    (STALE, "stale"),
    (SKIP_MONITOR, "skip_monitor"),
    (SKIP_SLOWLOG, "skip_slowlog"),
    (ASKING, "asking"),
    (FAST, "fast"),
    (NO_AUTH, "no_auth"),
    (NO_MANDATORY_KEYS, "no_mandatory_keys"),
    (NO_ASYNC_LOADING, "no_async_loading"),
    (NO_MULTI, "no_multi"),
    (MOVABLE_KEYS, "movablekeys"),
    (ALLOW_BUSY, "allow_busy"),
];

/// ACL categories, for example "@string". A row contains only the categories that its flags do not imply.
pub mod category {
    use super::Categories;

    pub const KEYSPACE: Categories = 1 << 0;
    pub const READ: Categories = 1 << 1;
    pub const WRITE: Categories = 1 << 2;
    pub const SET: Categories = 1 << 3;
    pub const SORTEDSET: Categories = 1 << 4;
    pub const LIST: Categories = 1 << 5;
    pub const HASH: Categories = 1 << 6;
    pub const STRING: Categories = 1 << 7;
    pub const BITMAP: Categories = 1 << 8;
    pub const HYPERLOGLOG: Categories = 1 << 9;
    pub const GEO: Categories = 1 << 10;
    pub const STREAM: Categories = 1 << 11;
    pub const PUBSUB: Categories = 1 << 12;
    pub const ADMIN: Categories = 1 << 13;
    pub const FAST: Categories = 1 << 14;
    pub const SLOW: Categories = 1 << 15;
    pub const BLOCKING: Categories = 1 << 16;
    pub const DANGEROUS: Categories = 1 << 17;
    pub const CONNECTION: Categories = 1 << 18;
    pub const TRANSACTION: Categories = 1 << 19;
    pub const SCRIPTING: Categories = 1 << 20;
    pub const ARRAY: Categories = 1 << 21;
    pub const JSON: Categories = 1 << 22;
    pub const SEARCH: Categories = 1 << 23;
    pub const BLOOM: Categories = 1 << 24;
    pub const CUCKOO: Categories = 1 << 25;
    pub const CMS: Categories = 1 << 26;
    pub const TOPK: Categories = 1 << 27;
    pub const TDIGEST: Categories = 1 << 28;
    pub const TIMESERIES: Categories = 1 << 29;

    /// All categories, in the order of ACL CAT.
    pub const NAMES: &[(Categories, &str)] = &[
        (KEYSPACE, "keyspace"),
        (READ, "read"),
        (WRITE, "write"),
        (SET, "set"),
        (SORTEDSET, "sortedset"),
        (LIST, "list"),
        (HASH, "hash"),
        (STRING, "string"),
        (ARRAY, "array"),
        (BITMAP, "bitmap"),
        (HYPERLOGLOG, "hyperloglog"),
        (GEO, "geo"),
        (STREAM, "stream"),
        (PUBSUB, "pubsub"),
        (ADMIN, "admin"),
        (FAST, "fast"),
        (SLOW, "slow"),
        (BLOCKING, "blocking"),
        (DANGEROUS, "dangerous"),
        (CONNECTION, "connection"),
        (TRANSACTION, "transaction"),
        (SCRIPTING, "scripting"),
        (JSON, "json"),
        (SEARCH, "search"),
        (BLOOM, "bloom"),
        (CUCKOO, "cuckoo"),
        (CMS, "cms"),
        (TOPK, "topk"),
        (TDIGEST, "tdigest"),
        (TIMESERIES, "timeseries"),
    ];

    /// Returns the names of the categories in `bits`, in the order of ACL CAT.
    pub fn names(bits: Categories) -> impl Iterator<Item = &'static str> {
        NAMES.iter().filter(move |(bit, _)| bits & bit != 0).map(|(_, name)| *name)
    }

    /// Finds a category by its name without "@". The case of letters does not matter.
    pub fn by_name(name: &[u8]) -> Option<Categories> {
        let found = NAMES.iter().find(|(_, known)| known.as_bytes().eq_ignore_ascii_case(name));
        found.map(|(bit, _)| *bit)
    }
}

/// The group of a command in the Redis documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandGroup {
    Array,
    Bitmap,
    Cluster,
    Connection,
    Generic,
    Geo,
    Hash,
    HyperLogLog,
    Json,
    List,
    PubSub,
    Scripting,
    Search,
    Server,
    Set,
    Sketch,
    SortedSet,
    Stream,
    String,
    TimeSeries,
    Transactions,
    VectorSet,
}

impl CommandGroup {
    /// Returns the module that has these commands in Redis.
    pub fn module(self) -> Option<&'static Module> {
        match self {
            CommandGroup::Json => Some(&modules::JSON),
            CommandGroup::Search => Some(&modules::SEARCH),
            CommandGroup::Sketch => Some(&modules::SKETCH),
            CommandGroup::TimeSeries => Some(&modules::TIME_SERIES),
            CommandGroup::VectorSet => Some(&modules::VECTOR_SET),
            _ => None,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            CommandGroup::Array => "array",
            CommandGroup::Bitmap => "bitmap",
            CommandGroup::Cluster => "cluster",
            CommandGroup::Connection => "connection",
            CommandGroup::Generic => "generic",
            CommandGroup::Geo => "geo",
            CommandGroup::Hash => "hash",
            CommandGroup::HyperLogLog => "hyperloglog",
            CommandGroup::Json
            | CommandGroup::Search
            | CommandGroup::Sketch
            | CommandGroup::TimeSeries
            | CommandGroup::VectorSet => "module",
            CommandGroup::List => "list",
            CommandGroup::PubSub => "pubsub",
            CommandGroup::Scripting => "scripting",
            CommandGroup::Server => "server",
            CommandGroup::Set => "set",
            CommandGroup::SortedSet => "sorted-set",
            CommandGroup::Stream => "stream",
            CommandGroup::String => "string",
            CommandGroup::Transactions => "transactions",
        }
    }
}

/// The version that deprecated a command, and its replacement.
#[derive(Clone, Copy, Debug)]
pub struct Deprecation {
    pub since: &'static str,
    pub replaced_by: &'static str,
}

/// Function that finds the keys of a call. Used if key specs cannot describe the keys or their flags. It must parse the
/// arguments in the same way as the handler. If the arguments are invalid, it leaves `out` empty, and the handler
/// returns the error.
pub type KeyFinder = fn(args: &[&[u8]], out: &mut KeyRefs);

/// Returns true if a call accesses other keys than those in its arguments.
pub type NeedsAllSlots = fn(args: &[&[u8]]) -> bool;

/// Returns true if a call needs an index that is being built.
pub type WaitsForIndex = fn(worker: &Worker, args: &[&[u8]]) -> bool;

/// Returns true if a call is refused, although the flags of its row allow it.
pub type IsRefused = fn(args: &[&[u8]]) -> bool;

/// The databases that a command uses.
#[derive(Clone, Copy)]
pub enum Databases {
    /// The selected database, if the command has keys or its categories say that it uses data.
    OfKeys,
    /// The selected database, although the command has no keys.
    Selected,
    /// The first argument becomes the selected database.
    Selects,
    /// The databases in the first two arguments.
    Swaps,
    /// The selected database, and those in the arguments whose indexes the function returns.
    AlsoNamed(fn(args: &[&[u8]]) -> Vec<usize>),
    All,
}

/// The arguments that are channels for which the user needs permission. The first channel follows the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channels {
    First,
    All,
    Patterns,
}

/// One row of the command table. `arity` is the number of arguments, including the names of command and subcommand. A
/// negative arity is a minimum: -2 means two or more.
#[derive(Clone, Copy)]
pub struct CommandSpec {
    /// In lower case. A subcommand has only its own name here, for example "list".
    pub name: &'static str,
    pub group: CommandGroup,
    pub arity: i16,
    pub flags: Flags,
    pub categories: Categories,
    /// See [`CommandSpec::only_denied_by`].
    pub only_denied_by: Categories,
    pub handler: Handler,
    pub since: &'static str,
    pub summary: &'static str,
    /// Time complexity. May be empty.
    pub complexity: &'static str,
    pub keys: &'static [KeySpec],
    pub key_finder: Option<KeyFinder>,
    /// Decides from the arguments if a call needs all slots. Not needed with `ALL_SLOTS`.
    pub needs_all_slots: Option<NeedsAllSlots>,
    /// A transaction with this command does not begin while this function returns true.
    pub waits_for_index: Option<WaitsForIndex>,
    /// A bit of `restriction`, and the calls that are refused while it is set.
    pub refused_calls: Option<(u32, IsRefused)>,
    pub databases: Databases,
    pub channels: Option<Channels>,
    /// `None` if the keys and the flags imply it.
    pub spread: Option<Spread>,
    pub across: Across,
    /// Returns true if the patterns of a call can find keys outside of the slot of its first key.
    pub reaches_other_slots: Option<ReachesOtherSlots>,
    pub tips: &'static [&'static str],
    /// Pairs of a version and what changed in it, oldest first.
    pub history: &'static [(&'static str, &'static str)],
    pub deprecated: Option<Deprecation>,
    /// Internal command, marked as "syscmd" in COMMAND DOCS.
    pub system: bool,
    pub args: &'static [ArgSpec],
    /// Sorted by name.
    pub subcommands: &'static [CommandSpec],
}

impl CommandSpec {
    pub const fn new(
        group: CommandGroup,
        name: &'static str,
        arity: i16,
        flags: Flags,
        categories: Categories,
        handler: Handler,
    ) -> Self {
        CommandSpec {
            name,
            group,
            arity,
            flags,
            categories,
            only_denied_by: 0,
            handler,
            since: "",
            summary: "",
            complexity: "",
            keys: &[],
            key_finder: None,
            needs_all_slots: None,
            waits_for_index: None,
            refused_calls: None,
            databases: Databases::OfKeys,
            channels: None,
            spread: None,
            across: Across::Values,
            reaches_other_slots: None,
            tips: &[],
            history: &[],
            deprecated: None,
            system: false,
            args: &[],
            subcommands: &[],
        }
    }

    /// Creates a command that only has subcommands, for example CONFIG.
    pub const fn container(group: CommandGroup, name: &'static str) -> Self {
        CommandSpec::new(group, name, -2, 0, 0, unknown_subcommand)
    }

    /// Sets the version in which the command was added, the summary and the complexity.
    pub const fn doc(self, since: &'static str, summary: &'static str, complexity: &'static str) -> Self {
        CommandSpec { since, summary, complexity, ..self }
    }

    /// Takes the command out of these categories, because Redis does not have it there. So a rule such as `+@write` does
    /// not allow the command. But `-@write` denies it, because a user without that category must not write.
    pub const fn only_denied_by(self, only_denied_by: Categories) -> Self {
        CommandSpec { only_denied_by, ..self }
    }

    pub const fn keys(self, keys: &'static [KeySpec]) -> Self {
        CommandSpec { keys, ..self }
    }

    pub const fn find_keys_with(self, key_finder: KeyFinder) -> Self {
        CommandSpec { key_finder: Some(key_finder), ..self }
    }

    pub const fn needs_all_slots_if(self, needs_all_slots: NeedsAllSlots) -> Self {
        CommandSpec { needs_all_slots: Some(needs_all_slots), ..self }
    }

    pub const fn waits_for_index_if(self, waits: WaitsForIndex) -> Self {
        CommandSpec { waits_for_index: Some(waits), ..self }
    }

    pub const fn refused_if(self, restriction: u32, is_refused: IsRefused) -> Self {
        CommandSpec { refused_calls: Some((restriction, is_refused)), ..self }
    }

    pub const fn databases(self, databases: Databases) -> Self {
        CommandSpec { databases, ..self }
    }

    pub const fn channels(self, channels: Channels) -> Self {
        CommandSpec { channels: Some(channels), ..self }
    }

    pub const fn spread(self, spread: Spread) -> Self {
        CommandSpec { spread: Some(spread), ..self }
    }

    pub const fn across(self, across: Across) -> Self {
        CommandSpec { across, ..self }
    }

    pub const fn reaches_other_slots_if(self, reaches: ReachesOtherSlots) -> Self {
        CommandSpec { reaches_other_slots: Some(reaches), ..self }
    }

    pub const fn tips(self, tips: &'static [&'static str]) -> Self {
        CommandSpec { tips, ..self }
    }

    pub const fn history(self, history: &'static [(&'static str, &'static str)]) -> Self {
        CommandSpec { history, ..self }
    }

    pub const fn deprecated(self, since: &'static str, replaced_by: &'static str) -> Self {
        CommandSpec { deprecated: Some(Deprecation { since, replaced_by }), ..self }
    }

    pub const fn system(self) -> Self {
        CommandSpec { system: true, ..self }
    }

    pub const fn args(self, args: &'static [ArgSpec]) -> Self {
        CommandSpec { args, ..self }
    }

    pub const fn subcommands(self, subcommands: &'static [CommandSpec]) -> Self {
        CommandSpec { subcommands, ..self }
    }

    /// Returns true if a call may have `count` arguments, including the names.
    pub const fn accepts(&self, count: usize) -> bool {
        if self.arity >= 0 { count == self.arity as usize } else { count >= self.arity.unsigned_abs() as usize }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgKind {
    String,
    Integer,
    Double,
    Key,
    Pattern,
    UnixTime,
    /// Only a token, without a value.
    PureToken,
    /// Exactly one of the nested arguments.
    OneOf,
    /// All of the nested arguments.
    Block,
}

impl ArgKind {
    pub const fn name(self) -> &'static str {
        match self {
            ArgKind::String => "string",
            ArgKind::Integer => "integer",
            ArgKind::Double => "double",
            ArgKind::Key => "key",
            ArgKind::Pattern => "pattern",
            ArgKind::UnixTime => "unix-time",
            ArgKind::PureToken => "pure-token",
            ArgKind::OneOf => "oneof",
            ArgKind::Block => "block",
        }
    }
}

/// An argument in the documentation of a command (COMMAND DOCS).
#[derive(Clone, Copy, Debug)]
pub struct ArgSpec {
    pub name: &'static str,
    pub kind: ArgKind,
    /// Shown instead of the name.
    pub display: Option<&'static str>,
    /// Index of the key spec that finds this key.
    pub key_spec: Option<u8>,
    /// Keyword before the value, for example "EX".
    pub token: Option<&'static str>,
    pub since: Option<&'static str>,
    pub deprecated_since: Option<&'static str>,
    pub optional: bool,
    pub multiple: bool,
    /// True if the token is repeated before each value.
    pub multiple_token: bool,
    pub args: &'static [ArgSpec],
}

const fn arg(name: &'static str, kind: ArgKind) -> ArgSpec {
    ArgSpec {
        name,
        kind,
        display: None,
        key_spec: None,
        token: None,
        since: None,
        deprecated_since: None,
        optional: false,
        multiple: false,
        multiple_token: false,
        args: &[],
    }
}

/// Creates a key argument. `key_spec` is the index of the key spec that finds it.
pub const fn key(name: &'static str, key_spec: u8) -> ArgSpec {
    ArgSpec { key_spec: Some(key_spec), ..arg(name, ArgKind::Key) }
}

pub const fn string(name: &'static str) -> ArgSpec {
    arg(name, ArgKind::String)
}

pub const fn integer(name: &'static str) -> ArgSpec {
    arg(name, ArgKind::Integer)
}

pub const fn double(name: &'static str) -> ArgSpec {
    arg(name, ArgKind::Double)
}

pub const fn pattern(name: &'static str) -> ArgSpec {
    arg(name, ArgKind::Pattern)
}

pub const fn unix_time(name: &'static str) -> ArgSpec {
    arg(name, ArgKind::UnixTime)
}

/// Creates a token without a value.
pub const fn word(name: &'static str, token: &'static str) -> ArgSpec {
    arg(name, ArgKind::PureToken).token(token)
}

pub const fn one_of(name: &'static str, args: &'static [ArgSpec]) -> ArgSpec {
    ArgSpec { args, ..arg(name, ArgKind::OneOf) }
}

pub const fn block(name: &'static str, args: &'static [ArgSpec]) -> ArgSpec {
    ArgSpec { args, ..arg(name, ArgKind::Block) }
}

impl ArgSpec {
    pub const fn token(self, token: &'static str) -> Self {
        ArgSpec { token: Some(token), ..self }
    }

    pub const fn display(self, display: &'static str) -> Self {
        ArgSpec { display: Some(display), ..self }
    }

    pub const fn since(self, since: &'static str) -> Self {
        ArgSpec { since: Some(since), ..self }
    }

    pub const fn deprecated(self, since: &'static str) -> Self {
        ArgSpec { deprecated_since: Some(since), ..self }
    }

    pub const fn optional(self) -> Self {
        ArgSpec { optional: true, ..self }
    }

    pub const fn multiple(self) -> Self {
        ArgSpec { multiple: true, ..self }
    }

    /// Allows several values, each with the token before it.
    pub const fn multiple_token(self) -> Self {
        ArgSpec { multiple: true, multiple_token: true, ..self }
    }
}

/// Handler of a command that only has subcommands. Requests do not get here, because the lookup or the arity check
/// rejects them.
fn unknown_subcommand(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match cx.lookup.resolve(args) {
        Err(unknown) => Err(unknown.error(args)),
        Ok(command) => Err(ReplyError::wrong_arity(&command.full_name)),
    }
}
