//! The server programs that tests start, and where their binaries are. A test fails if its binary is missing.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::DataDirectory;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The tested server. CAIRN_TEST_SERVER can name another binary.
    Cairn,
    /// The release 0.4.0. CAIRN_OLD_SERVER can name its binary.
    OldCairn,
    /// Redis 7.0 of Debian. CAIRN_DIFF_ORACLE can name another binary.
    Redis,
    /// Redis 8.8.
    Redis8,
    /// Valkey 9.1.
    Valkey,
}

impl Program {
    /// Returns the command that starts the program. Panics if the binary is missing.
    pub(super) fn command(self) -> Command {
        let installed = |path| Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/.work").join(path);
        let (binary, advice) = match self {
            Program::Cairn => return Command::new(server_binary()),
            Program::OldCairn => (
                named_by("CAIRN_OLD_SERVER").unwrap_or_else(|| installed("cairn-server-f71bfc3d")),
                "`make replication-peers` builds it",
            ),
            Program::Redis => (
                named_by("CAIRN_DIFF_ORACLE").unwrap_or_else(|| "/usr/bin/redis-server".into()),
                "install redis-server",
            ),
            Program::Redis8 => (installed("redis8/bin/redis-server"), "`make rust-tests` installs it with micromamba"),
            Program::Valkey => {
                let test = std::thread::current().name().filter(|name| *name != "main").map(str::to_owned);
                let has_name = test.is_none_or(|name| name.contains("valkey"));
                assert!(has_name, "tests/rust.sh needs \"valkey\" in the name of this test");
                let advice = "`make rust-tests` installs it with micromamba, or leaves this test out";
                (installed("valkey/bin/valkey-server"), advice)
            }
        };
        assert!(binary.exists(), "{} is missing; {advice}", binary.display());
        let mut command = Command::new(binary);
        if self == Program::Redis {
            // Redis 7.0.15 with the jemalloc of Debian sometimes damages its memory while it runs stream commands. With
            // the allocator of the C library it does not.
            command.env("LD_PRELOAD", "libc.so.6");
        }
        command
    }
}

/// Returns the path of the tested binary.
pub fn server_binary() -> PathBuf {
    named_by("CAIRN_TEST_SERVER").unwrap_or_else(|| env!("CARGO_BIN_EXE_cairn-server").into())
}

/// Compiles `tests/server/NAME.c` to `NAME.so` in the directory, for LD_PRELOAD. Returns the path of the library.
pub fn preloaded_library(name: &str, directory: &DataDirectory) -> PathBuf {
    let source = format!("{}/tests/server/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = directory.path(&format!("{name}.so"));
    assert!(Command::new("cc").args(["-shared", "-fPIC", &source, "-o"]).arg(&library).status().expect("cc").success());
    library
}

/// Returns the path in an environment variable, unless the variable is missing or empty.
/// Returns the value of CAIRN_TEST_WORKERS, which replaces the default of `io-threads`.
pub(super) fn requested_workers() -> Option<u64> {
    std::env::var("CAIRN_TEST_WORKERS").ok().map(|count| count.parse().expect("CAIRN_TEST_WORKERS is a number"))
}

/// Returns how many workers a server has beyond two. Each needs its own files and buffers.
pub fn extra_workers() -> u64 {
    let cores = || std::thread::available_parallelism().expect("the number of cores").get() as u64;
    requested_workers().unwrap_or_else(cores).saturating_sub(2)
}

fn named_by(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from)
}
