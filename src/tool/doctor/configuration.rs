//! Checks the directives.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::IpAddr;

use super::{DoctorArguments, Finding};
use crate::acl::Users;
use crate::base::memory_limit::memory_limit_bytes;
use crate::config::choices::MaxmemoryPolicy;
use crate::config::{self, CommandLine, Config, parse_command_line};
use crate::execution::{CommandLookup, acl_check, registry};
use crate::net::listener::{Port, bind_address};
use crate::tls::TlsContext;
use crate::tool::shell::shell_word;

/// Above this share of the memory, `maxmemory` leaves too little for buffers and fragmentation.
const MAXMEMORY_PERCENT_MAX: u64 = 90;

pub(super) fn load(arguments: &DoctorArguments) -> Result<Config, Finding> {
    if let Some(dir) = arguments.dir.as_ref().filter(|dir| !dir.exists()) {
        let what = format!("{} does not exist.", dir.display());
        return Err(Finding::error("directory", what, format!("mkdir -p {}", shell_word(dir))));
    }
    let words: Vec<OsString> = arguments.dir.iter().flat_map(|dir| ["--dir".into(), dir.into()]).collect();
    let line = CommandLine { file: arguments.config.clone(), ..parse_command_line(&words) };
    let loaded = config::load(&line, &mut std::io::empty()).map_err(|error| invalid(&error.to_string(), arguments))?;
    Ok(loaded.config)
}

fn invalid(reason: &str, arguments: &DoctorArguments) -> Finding {
    let remedy = arguments.config.as_ref().map(|file| format!("${{EDITOR:-vi}} {}", shell_word(file)));
    let what = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    Finding::error("configuration", what, remedy.unwrap_or("cairn doctor --dir DIRECTORY".into()))
}

/// Returns a command that sets a directive for the next start. The shell expands `line`.
pub(super) fn set_command(arguments: &DoctorArguments, line: &str) -> String {
    match &arguments.config {
        // The last line of the file may have no line end.
        Some(file) => {
            let sudo = if rustix::fs::access(file, rustix::fs::Access::WRITE_OK).is_ok() { "" } else { "sudo " };
            format!("(echo; echo {line}) | {sudo}tee -a {}", shell_word(file))
        }
        None => format!("cairn-server --{line}"),
    }
}

pub(super) fn check(config: &Config, arguments: &DoctorArguments) -> Vec<Finding> {
    let users = Users::new(registry::count(), config.requirepass.as_bytes());
    let usable = CommandLookup::with_renames(config)
        .map_err(String::from)
        .and_then(|_| TlsContext::load(config))
        .and_then(|_| acl_check::load_users(&users, config));
    if let Err(reason) = usable {
        return vec![invalid(&reason, arguments)];
    }
    let set = |line: &str| set_command(arguments, line);
    let is_open = users.default_user().allows_anonymous();
    let is_cache = config.maxmemory_policy != MaxmemoryPolicy::Noeviction;
    let memory_mb = memory_limit_bytes() >> 20;
    let limit_bytes = config.initial_maxmemory();
    let limit = if limit_bytes == 0 { "not set".into() } else { format!("{} MB", limit_bytes >> 20) };
    vec![
        Finding::new("configuration", "The directives are valid."),
        check_ports(config),
        Finding::new("access", if is_open { "Local clients need no password." } else { "Clients must log in." })
            .warn_if(
                is_open && !config.protected_mode && listens_beyond_loopback(config),
                "Neither do those of other machines.",
                set("requirepass $(openssl rand -hex 24)"),
            ),
        Finding::new("log", if config.appendonly { "The log is on." } else { "The log is off." }).warn_if(
            !config.appendonly && !is_cache,
            "A crash loses all changes since the last snapshot.",
            set("appendonly yes"),
        ),
        Finding::new("memory", format!("The server can have {memory_mb} MB, and maxmemory is {limit}.")).warn_if(
            limit_bytes == 0 || limit_bytes >> 20 > memory_mb * MAXMEMORY_PERCENT_MAX / 100,
            "If the memory runs out, the kernel kills the server.",
            set(&format!("maxmemory {}mb", memory_mb / 4 * 3)),
        ),
    ]
}

fn check_ports(config: &Config) -> Finding {
    let ports = Port::ALL.map(|port| (port.number(config), &config.bind));
    let ports = ports.into_iter().chain([(config.metrics_port, &config.metrics_bind)]);
    let is_used = |port: u16, entry: &str| {
        bind_address(entry.trim_start_matches('-'), port, 1).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    let used = ports.filter(|(port, entries)| *port != 0 && entries.iter().any(|entry| is_used(*port, entry)));
    let used: Vec<String> = used.map(|(port, _)| port.to_string()).collect();
    if used.is_empty() {
        return Finding::new("ports", "No process uses the ports.");
    }
    let filter = used.join(" or sport = :");
    Finding::new("ports", format!("These ports are in use: {}.", used.join(", "))).warn_if(
        true,
        "Unless this server uses them, the start fails.",
        format!("sudo ss -ltnp sport = :{filter}    # names the processes. Stop them, or choose other ports"),
    )
}

fn listens_beyond_loopback(config: &Config) -> bool {
    let addresses = config.bind.iter().chain(config.metrics_bind.iter().filter(|_| config.metrics_port != 0));
    let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    config.any_port() != 0 && !addresses.map(|entry| entry.trim_start_matches('-')).all(is_loopback)
}
