//! The names of the modules that come with Redis 8. Cairn has no modules, but the files of Redis 8 contain these names.

const DIRECTIVE_PREFIXES: [&str; 4] = ["bf-", "cf-", "search-", "ts-"];
const CATEGORIES: &str = "bloom cms cuckoo json search tdigest timeseries topk";
/// What comes before the dot in the name of a command.
const COMMAND_PREFIXES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";
const VECTOR_SET_COMMANDS: &str =
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// Returns true if a directive in lower case can belong to a module.
pub(super) fn is_directive(name: &str) -> bool {
    name.contains('.') || DIRECTIVE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns true for a command of these modules, and for `@` with one of their categories.
pub fn is_acl_name(name: &[u8]) -> bool {
    let has = |list: &str, word: &[u8]| list.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(word));
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_|".contains(byte);
    match (name, name.iter().position(|byte| *byte == b'.')) {
        ([b'@', category @ ..], _) => has(CATEGORIES, category),
        (_, Some(dot)) => has(COMMAND_PREFIXES, &name[..dot]) && name[dot + 1..].iter().all(is_in_name),
        (_, None) => has(VECTOR_SET_COMMANDS, name),
    }
}
