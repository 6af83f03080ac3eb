//! The names of the modules that come with Redis 8. Cairn loads no modules. It has these built in.

/// A module whose commands and data Cairn has.
pub struct Module {
    /// The name and the version in MODULE LIST.
    pub name: &'static str,
    pub version: u32,
    /// The names of its library in Redis and Valkey.
    files: &'static [&'static str],
    /// The arguments of `loadmodule` that older versions have instead of directives, each with its directive. FT.CONFIG
    /// uses the same names.
    pub arguments: &'static [(&'static str, &'static str)],
}

/// The highest value of a limit of the search module. It means that there is no limit.
pub const NO_LIMIT: usize = i64::MAX as usize;

/// The options of the search module that show [`NO_LIMIT`] as `unlimited`. They accept this word, and -1.
pub const RESULT_LIMITS: [&str; 2] = ["search-max-search-results", "search-max-aggregate-results"];

pub const JSON: Module =
    Module { name: "ReJSON", version: 80800, files: &["rejson.so", "librejson.so", "libjson.so"], arguments: &[] };
pub const SEARCH: Module = Module {
    name: "search",
    version: 80800,
    files: &["redisearch.so"],
    arguments: &[
        ("DEFAULT_DIALECT", "search-default-dialect"),
        ("MAXSEARCHRESULTS", "search-max-search-results"),
        ("MAXAGGREGATERESULTS", "search-max-aggregate-results"),
        ("ON_TIMEOUT", "search-on-timeout"),
        ("TIMEOUT", "search-timeout"),
        ("ON_OOM", "search-on-oom"),
        ("DEFAULT_SCORER", "search-default-scorer"),
        ("BM25STD_TANH_FACTOR", "search-bm25std-tanh-factor"),
        ("CURSOR_MAX_IDLE", "search-cursor-max-idle"),
        ("INDEX_CURSOR_LIMIT", "search-index-cursor-limit"),
        ("MINPREFIX", "search-min-prefix"),
        ("MAXEXPANSIONS", "search-max-prefix-expansions"),
        ("MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"),
        ("MINSTEMLEN", "search-min-stem-len"),
        ("MIN_PHONETIC_TERM_LEN", "search-min-phonetic-term-len"),
        ("MULTI_TEXT_SLOP", "search-multi-text-slop"),
        ("WORKERS", "search-workers"),
        ("MIN_OPERATION_WORKERS", "search-min-operation-workers"),
        ("FORK_GC_CLEAN_THRESHOLD", "search-fork-gc-clean-threshold"),
        ("FORK_GC_RETRY_INTERVAL", "search-fork-gc-retry-interval"),
        ("FORK_GC_RUN_INTERVAL", "search-fork-gc-run-interval"),
        ("UNION_ITERATOR_HEAP", "search-union-iterator-heap"),
        ("VSS_MAX_RESIZE", "search-vss-max-resize"),
    ],
};
pub const VECTOR_SET: Module = Module { name: "vectorset", version: 1, files: &["vset.so"], arguments: &[] };
pub const SKETCH: Module = Module {
    name: "bf",
    version: 80800,
    files: &["redisbloom.so"],
    arguments: &[
        ("CF_MAX_EXPANSIONS", "cf-max-expansions"),
        ("ERROR_RATE", "bf-error-rate"),
        ("INITIAL_SIZE", "bf-initial-size"),
    ],
};
pub const TIME_SERIES: Module = Module {
    name: "timeseries",
    version: 80800,
    files: &["redistimeseries.so"],
    arguments: &[
        ("CHUNK_SIZE_BYTES", "ts-chunk-size-bytes"),
        ("CHUNK_TYPE", "ts-encoding"),
        ("COMPACTION_POLICY", "ts-compaction-policy"),
        ("DUPLICATE_POLICY", "ts-duplicate-policy"),
        ("ENCODING", "ts-encoding"),
        ("IGNORE_MAX_TIME_DIFF", "ts-ignore-max-time-diff"),
        ("IGNORE_MAX_VAL_DIFF", "ts-ignore-max-val-diff"),
        ("RETENTION_POLICY", "ts-retention-policy"),
    ],
};
pub const BUILT_IN: &[Module] = &[JSON, SEARCH, VECTOR_SET, SKETCH, TIME_SERIES];

const DIRECTIVE_PREFIXES: [&str; 4] = ["bf-", "cf-", "search-", "ts-"];
/// What comes before the dot in the name of a command.
const COMMAND_PREFIXES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

/// Returns the module of a library, if Cairn has it.
pub(super) fn of_library(path: &[u8]) -> Option<&'static Module> {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    BUILT_IN.iter().find(|module| module.files.iter().any(|file| file.as_bytes() == name))
}

/// Returns the directives and values that the arguments of a `loadmodule` line stand for.
pub(super) fn directives_of(line: &[Vec<u8>]) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let known = line.first().and_then(|path| of_library(path)).map_or(&[][..], |module| module.arguments);
    line.windows(2).filter_map(move |pair| {
        let old_name = known.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(&pair[0]));
        // RedisBloom also accepts the names of its directives.
        let directive = str::from_utf8(&pair[0]).ok().filter(|name| name.starts_with("bf-") || name.starts_with("cf-"));
        let directive = old_name.map(|it| it.1).or(directive)?;
        Some((directive, value_of_argument(directive, &pair[1])))
    })
}

/// Returns the value of a directive for an argument of `loadmodule` or FT.CONFIG SET.
pub fn value_of_argument(directive: &str, argument: &[u8]) -> Vec<u8> {
    match argument {
        b"-1" | b"unlimited" if RESULT_LIMITS.contains(&directive) => NO_LIMIT.to_string().into_bytes(),
        _ => argument.to_vec(),
    }
}

/// Returns true if a directive in lower case can belong to a module.
pub(super) fn is_directive(name: &str) -> bool {
    name.contains('.') || DIRECTIVE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns true for a name that can be a command of these modules. Their other versions have other commands.
pub fn is_acl_name(name: &[u8]) -> bool {
    let is_prefix = |word: &[u8]| COMMAND_PREFIXES.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(word));
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_|".contains(byte);
    let dot = name.iter().position(|byte| *byte == b'.');
    dot.is_some_and(|dot| is_prefix(&name[..dot]) && name[dot + 1..].iter().all(is_in_name))
}
