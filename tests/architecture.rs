//! Checks rules for the source code of the layers:
//! - A layer imports only itself and lower layers.
//! - Only the layer `base` reads the clock and random numbers of the operating system.
//! - Only the files in [`UNSAFE_FILES`] have unsafe code, and a comment says why each block is sound.
//! - Only the files in [`SYNCING_FILES`] rename and sync files.
//! - Every file begins with a head comment, and no file is too long.

use std::fs;
use std::path::{Path, PathBuf};

/// The layers, lowest first. A file may import its own layer and the layers before it.
const RANKS: &[&[&str]] = &[
    &["base"],
    &["config"],
    &["tls"],
    &["metrics"],
    &["resp"],
    &["store"],
    &["log"],
    &["types"],
    &["rdb"],
    &["acl"],
    &["replication"],
    &["cluster"],
    &["engine"],
    &["execution"],
    &["commands"],
    &["persistence"],
    &["scripting"],
    &["net"],
    &["tool"],
    &["web"],
    &["server"],
    &["bin", "simulation"],
];

/// The layers that are crates of their own, in `crates/`.
const LAYER_CRATES: &[&str] = &["base", "log"];

/// Names in code that reads the clock or the random numbers of the operating system.
const TIME_AND_ENTROPY: &[&str] = &[
    "SystemTime",
    "std::time::Instant",
    "time::Instant",
    "Instant::now",
    "clock_gettime",
    "quanta::",
    "rand::",
    "getrandom",
    "/dev/urandom",
    "/dev/random",
    "RandomState",
];

/// Files that may have unsafe code, as prefixes of their paths in src/ or crates/.
const UNSAFE_FILES: &[&str] = &[
    "sketch/src/page.rs",
    "vector/src/kernels/",
    "base/",
    "tls/library.rs",
    "store/",
    "types/json/document.rs",
    "log/direct_reads.rs",
    "log/disk.rs",
    "log/segment.rs",
    "log/simulated_disk.rs",
    "log/slot_index/runs.rs",
    "log/storage.rs",
    "log/store_faults.rs",
    "log/replication.rs",
    "log/replication/queue.rs",
    "log/replication/writer.rs",
    "engine/locks/global_lock.rs",
    "scripting/c_interface.rs",
    "scripting/scoped_host.rs",
    "scripting/stateful.rs",
    "scripting/string_limits.rs",
    "scripting/string_table.rs",
    "server/boot.rs",
    "server/title.rs",
];

/// Calls that rename or sync a file or a directory.
const RENAMES_AND_SYNCS: &[&str] = &[
    ".rename(",
    "::rename",
    "renameat",
    ".sync(",
    "::sync(",
    "sync_all",
    "sync_data",
    "sync_directory",
    "sync_name",
    "::fsync(",
    "fdatasync",
    "syncfs",
];

/// Files that may rename and sync. All others use `log/pending_file.rs` or `log/record_file.rs`.
const SYNCING_FILES: &[&str] = &[
    // The disks, and the two ways to write a file.
    "base/directory.rs",
    "log/disk.rs",
    "log/pending_file.rs",
    "log/record_file.rs",
    // The journal, its replication stream, and the tablespace.
    "log/checkpoint.rs",
    "log/fsync.rs",
    "log/journal_core.rs",
    "log/journal_recovery.rs",
    "log/replication.rs",
    "log/replication/writer.rs",
    "log/segment.rs",
    "log/slot_log_batch.rs",
    "persistence/offline_log.rs",
    // Replaces the whole directory of the log.
    "persistence/log_directory.rs",
    // Measures the time of a sync.
    "tool/doctor/disk.rs",
    // Removes the files of an older disk format when the new manifest is durable.
    "persistence/catalog/migration.rs",
];

const FILE_LINES_MAX: usize = 900;
/// For files in src/bin/.
const MAIN_FILE_LINES_MAX: usize = 60;

struct Source {
    /// Path in src/, with forward slashes. A layer that is a crate counts as a folder of src/.
    path: String,
    lines: Vec<String>,
}

impl Source {
    /// Returns the layer of the file, or `None` for lib.rs.
    fn layer(&self) -> Option<&str> {
        self.path.split_once('/').map(|(layer, _)| layer)
    }

    /// Returns true for a file that is compiled for tests only.
    fn is_test(&self) -> bool {
        ["_test.rs", "_tests.rs", "/tests.rs", "/testing.rs"].iter().any(|end| self.path.ends_with(end))
    }

    /// Returns the lines with their numbers, without comments and without the content of string literals.
    fn code(&self) -> impl Iterator<Item = (usize, String)> + '_ {
        self.lines.iter().enumerate().map(|(index, line)| (index + 1, strip(line)))
    }

    /// Like [`Source::code`], but without the unit tests at the end of the file.
    fn code_before_tests(&self) -> impl Iterator<Item = (usize, String)> + '_ {
        self.code().take_while(|(_, code)| !code.starts_with("mod tests {"))
    }
}

/// Removes the comment and the content of string literals from a line.
fn strip(line: &str) -> String {
    let mut code = String::new();
    let mut quoted = false;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' if quoted => {
                characters.next();
            }
            '"' => {
                quoted = !quoted;
                code.push('"');
            }
            '/' if !quoted && characters.peek() == Some(&'/') => break,
            _ if !quoted => code.push(character),
            _ => {}
        }
    }
    code
}

/// Returns the files of all layers.
fn sources() -> Vec<Source> {
    let mut sources = sources_in("src");
    for layer in LAYER_CRATES {
        let files = sources_in(&format!("crates/{layer}/src")).into_iter();
        sources.extend(files.map(|source| Source { path: format!("{layer}/{}", source.path), ..source }));
    }
    sources
}

/// Returns the files of the crates that are not layers. Their paths begin in crates/.
fn engine_sources() -> impl Iterator<Item = Source> {
    sources_in("crates").into_iter().filter(|source| !source.layer().is_some_and(|name| LAYER_CRATES.contains(&name)))
}

fn sources_in(folder: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut paths = Vec::new();
    collect(&root, &mut paths);
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let relative = path.strip_prefix(&root).expect("a path in src").to_str().expect("UTF-8").replace('\\', "/");
        Source { path: relative, lines: text.lines().map(str::to_owned).collect() }
    };
    let sources: Vec<Source> = paths.into_iter().map(read).collect();
    assert!(sources.len() > 3, "no sources found in {}", root.display());
    sources
}

fn collect(directory: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display())) {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

fn rank(layer: &str) -> Option<usize> {
    RANKS.iter().position(|layers| layers.contains(&layer))
}

/// Panics with the list of violations if there are any.
fn assert_none(rule: &str, violations: Vec<String>) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

/// Returns the layers that a line names as `crate::layer`, also in a list like `crate::{layer, other::thing}`.
fn imported_layers(code: &str) -> Vec<String> {
    let mut layers = Vec::new();
    for crate_name in ["crate::", "cairn::"] {
        for (at, _) in code.match_indices(crate_name) {
            let is_part_of_word = code[..at]
                .chars()
                .next_back()
                .is_some_and(|character| character.is_alphanumeric() || character == '_' || character == ':');
            if is_part_of_word {
                continue;
            }
            let rest = &code[at + crate_name.len()..];
            let word = |text: &str| {
                text.chars()
                    .take_while(|character| character.is_alphanumeric() || *character == '_')
                    .collect::<String>()
            };
            match rest.strip_prefix('{') {
                Some(list) => {
                    let mut depth = 0;
                    let mut is_item_start = true;
                    for (offset, character) in list.char_indices() {
                        match character {
                            '{' => depth += 1,
                            '}' if depth == 0 => break,
                            '}' => depth -= 1,
                            ',' if depth == 0 => is_item_start = true,
                            ' ' => {}
                            _ if is_item_start && depth == 0 => {
                                layers.push(word(&list[offset..]));
                                is_item_start = false;
                            }
                            _ => {}
                        }
                    }
                }
                None => layers.push(word(rest)),
            }
        }
    }
    layers
}

#[test]
fn every_layer_has_a_rank() {
    let unknown = sources()
        .iter()
        .filter_map(|source| source.layer().filter(|layer| rank(layer).is_none()).map(|_| source.path.clone()))
        .collect();
    assert_none("files in a directory that is not in RANKS", unknown);
}

#[test]
fn layers_import_only_lower_layers() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let Some(own_rank) = source.layer().and_then(rank) else {
            continue;
        };
        // Joins the lines of an import list up to the semicolon.
        let mut statement = String::new();
        let mut first_line = 0;
        // Tests may use the layers above, because most of them need a whole server.
        for (number, code) in source.code_before_tests() {
            if statement.is_empty() {
                first_line = number;
            }
            statement.push_str(&code);
            let is_incomplete = statement.contains("crate::{") && !statement.contains(';');
            if is_incomplete {
                continue;
            }
            for layer in imported_layers(&statement) {
                let is_own = source.layer() == Some(layer.as_str());
                if !is_own && rank(&layer).is_some_and(|other| other >= own_rank) {
                    found.push(format!("src/{}:{first_line} imports {layer}", source.path));
                }
            }
            statement.clear();
        }
    }
    assert_none("imports of a higher layer", found);
}

#[test]
fn only_base_reads_time_and_entropy() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| source.layer() != Some("base")) {
        for (number, code) in source.code() {
            for call in TIME_AND_ENTROPY.iter().filter(|call| code.contains(*call)) {
                // The Instant of tokio is allowed: its timers need it, and tests can control its time.
                if code.contains("tokio::time::Instant") && call.contains("Instant") {
                    continue;
                }
                found.push(format!("src/{}:{number} uses {call}", source.path));
            }
        }
    }
    assert_none("time or random numbers outside base/", found);
}

/// Returns true if the code itself renames or syncs a file. Some other functions have similar names.
fn renames_or_syncs(code: &str) -> bool {
    let others = ["journal.sync(", "::rename_finished", "generic::rename", "self.rename(", "self.sync", "fn sync"];
    let code = others.iter().fold(code.to_owned(), |code, other| code.replace(other, ""));
    RENAMES_AND_SYNCS.iter().any(|call| code.contains(call))
}

#[test]
fn only_listed_files_rename_and_sync() {
    let (mut found, mut unused) = (Vec::new(), SYNCING_FILES.to_vec());
    for source in sources().iter().filter(|source| !source.is_test()) {
        for (number, _) in source.code_before_tests().filter(|(_, code)| renames_or_syncs(code)) {
            unused.retain(|path| *path != source.path);
            if !SYNCING_FILES.contains(&source.path.as_str()) {
                found.push(format!("{}:{number}", source.path));
            }
        }
    }
    assert_none("renames and syncs outside SYNCING_FILES", found);
    assert_none("files that SYNCING_FILES no longer needs", unused.into_iter().map(str::to_owned).collect());
}

#[test]
fn unsafe_code_is_only_in_listed_files_and_has_safety_comments() {
    let mut found = Vec::new();
    for source in sources().into_iter().chain(engine_sources()) {
        let allowed = UNSAFE_FILES.iter().any(|prefix| source.path.starts_with(prefix));
        for (number, code) in source.code() {
            let words: Vec<&str> =
                code.split(|character: char| !character.is_alphanumeric() && character != '_').collect();
            if !words.contains(&"unsafe") {
                continue;
            }
            if !allowed {
                found.push(format!("{}:{number} is not in a file of UNSAFE_FILES", source.path));
            }
            if !has_safety_comment(&source.lines, number) {
                found.push(format!("{}:{number} has no // SAFETY: comment before it", source.path));
            }
        }
    }
    assert_none("unsafe code", found);
}

/// Returns true if there is a `SAFETY:` comment on this line, or directly before the statement that the line is part
/// of. An unsafe function needs a section `# Safety` instead.
fn has_safety_comment(lines: &[String], number: usize) -> bool {
    const DISTANCE_LINES_MAX: usize = 16;
    let mut comment_seen = false;
    for line in lines[..number].iter().rev().take(DISTANCE_LINES_MAX) {
        let text = line.trim();
        if text.contains("SAFETY:") || text.contains("# Safety") {
            return true;
        }
        let comment = text.starts_with("//") || text.starts_with("#[");
        // Code before the comment belongs to another statement.
        if comment_seen && !comment {
            return false;
        }
        comment_seen |= comment;
        // The statement may begin some lines before the unsafe code. The search stops at an empty line and at the end
        // of the previous statement.
        let is_start = std::ptr::eq(line, &lines[number - 1]);
        if !is_start && !comment && (text.is_empty() || text.ends_with(';') || text == "}") {
            return false;
        }
    }
    false
}

#[test]
fn files_have_head_comments() {
    let has_none = |source: &Source| !source.lines.first().is_some_and(|line| line.starts_with("//!"));
    assert_none(
        "files without a head comment",
        sources().iter().filter(|source| has_none(source)).map(|source| source.path.clone()).collect(),
    );
}

#[test]
fn files_are_not_too_long() {
    let mut found = Vec::new();
    for source in sources() {
        let limit = if source.layer() == Some("bin") { MAIN_FILE_LINES_MAX } else { FILE_LINES_MAX };
        if source.lines.len() > limit {
            found.push(format!("src/{} has {} lines, the limit is {limit}", source.path, source.lines.len()));
        }
    }
    assert_none("files that are too long", found);
}

/// Checks the functions that the tests above use.
#[test]
fn helpers_find_imports_and_safety_comments() {
    assert_eq!(imported_layers("use crate::net::listen;"), ["net"]);
    assert_eq!(imported_layers("use crate::{base::clock, store::{slot, table}, resp};"), ["base", "store", "resp"]);
    assert_eq!(imported_layers("let x = crate::engine::run(mycrate::thing());"), ["engine"]);
    assert_eq!(strip("let x = \"// no comment \\\" unsafe\"; // unsafe"), "let x = \"\"; ");
    assert!(["fs::rename(a, b)", "self.file.sync()", ".map(File::sync_all)"].into_iter().all(renames_or_syncs));
    assert!(!["use std::sync::Arc;", "log.journal.sync()", "self.sync_all()"].into_iter().any(renames_or_syncs));
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    assert!(has_safety_comment(&lines("// SAFETY: checked.\nunsafe { go() }"), 2));
    assert!(has_safety_comment(&lines("// SAFETY: checked\n// before.\nlet x =\n    unsafe { go() };"), 4));
    assert!(has_safety_comment(&lines("/// # Safety\n/// The caller owns it.\npub unsafe fn go() {}"), 3));
    assert!(!has_safety_comment(&lines("// SAFETY: checked.\nunsafe { go() };\nunsafe { go() }"), 3));
    assert!(!has_safety_comment(&lines("let x = 1;\nunsafe { go() }"), 2));
}
