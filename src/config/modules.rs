//! The names of the modules that come with Redis 8. Cairn loads no modules. It has some of them built in, and the files
//! of Redis 8 contain the names of the others.

/// A module whose commands and data Cairn has.
pub struct Module {
    /// The name and the version in MODULE LIST.
    pub name: &'static str,
    pub version: u32,
    /// The names of its library in Redis and Valkey.
    files: &'static [&'static str],
}

pub const JSON: Module = Module { name: "ReJSON", version: 80800, files: &["rejson.so", "librejson.so", "libjson.so"] };
pub const SEARCH: Module = Module { name: "search", version: 80800, files: &["redisearch.so"] };
pub const VECTOR_SET: Module = Module { name: "vectorset", version: 1, files: &["vset.so"] };
pub const SKETCH: Module = Module { name: "bf", version: 80800, files: &["redisbloom.so"] };
pub const BUILT_IN: &[Module] = &[JSON, SEARCH, VECTOR_SET, SKETCH];

const DIRECTIVE_PREFIXES: [&str; 4] = ["bf-", "cf-", "search-", "ts-"];
const CATEGORIES: &str = "timeseries";
/// What comes before the dot in the name of a command.
const COMMAND_PREFIXES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

/// Returns true if Cairn has the module of this library.
pub(super) fn is_built_in(path: &[u8]) -> bool {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    BUILT_IN.iter().flat_map(|module| module.files).any(|file| file.as_bytes() == name)
}

/// Returns true if a directive in lower case can belong to a module.
pub(super) fn is_directive(name: &str) -> bool {
    name.contains('.') || DIRECTIVE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns true for a name that can be a command of these modules, and for `@` with a category that Cairn lacks.
pub fn is_acl_name(name: &[u8]) -> bool {
    let has = |list: &str, word: &[u8]| list.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(word));
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_|".contains(byte);
    match (name, name.iter().position(|byte| *byte == b'.')) {
        ([b'@', category @ ..], _) => has(CATEGORIES, category),
        (_, Some(dot)) => has(COMMAND_PREFIXES, &name[..dot]) && name[dot + 1..].iter().all(is_in_name),
        (_, None) => false,
    }
}
