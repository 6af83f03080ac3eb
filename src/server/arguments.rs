//! The command line of cairn-server. It has the syntax of redis-server, so that existing start scripts work.

use std::ffi::OsString;

use crate::base::version::{self, CAIRN_VERSION, REDIS_VERSION};
use crate::config::CommandLine;
use crate::config::parse_command_line;

/// What the process must do.
pub enum StartMode {
    Help,
    Version,
    /// Check the configuration and exit.
    CheckConfig(CommandLine),
    Serve(CommandLine),
}

pub const HELP: &str = "\
Usage: cairn-server [CONFIG-FILE] [--DIRECTIVE VALUE ...] [-]
       cairn-server --check-config [CONFIG-FILE] [--DIRECTIVE VALUE ...]
       cairn-server --version | --help

Serves the Redis protocol. The configuration file has the syntax of redis.conf. Directives on the command line override
it. '-' reads more configuration from standard input.

Examples:
       cairn-server
       cairn-server /etc/cairn/cairn.conf --port 7777
       echo 'maxclients 100' | cairn-server -
       cairn-server --check-config config/cache.conf
";

/// Parses the arguments after the program name.
pub fn parse(arguments: &[OsString]) -> StartMode {
    let only = match arguments {
        [only] => only.to_str(),
        _ => None,
    };
    match only {
        Some("-v" | "--version") => return StartMode::Version,
        Some("-h" | "--help") => return StartMode::Help,
        _ => {}
    }
    let is_check = |argument: &OsString| argument == "--check-config";
    if arguments.iter().any(is_check) {
        let rest: Vec<OsString> = arguments.iter().filter(|argument| !is_check(argument)).cloned().collect();
        return StartMode::CheckConfig(parse_command_line(&rest));
    }
    StartMode::Serve(parse_command_line(arguments))
}

/// Returns the text of `--version`. It must start with "Redis server v=", because tools read the version of Redis from
/// it.
pub fn version() -> String {
    format!(
        "Redis server v={REDIS_VERSION} compatible: Cairn {CAIRN_VERSION} bits={} commit={}",
        usize::BITS,
        version::commit()
    )
}
