//! Parses the configuration: first the file with its included files, then standard input, then the command line. If a
//! directive occurs several times, the last line counts. Parsing stops at the first invalid line.
//!
//! Loading only reads files. The `dir` directive does not change the working directory here, but later relative
//! `include` paths refer to it.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fmt;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::command_line::CommandLine;
use super::directive::{Directive, FILE_ONLY, MULTI_ARG, ParseState, Support, TextFormat};
use super::line::split_line;
use super::table::{Config, DIRECTIVES, IGNORED_DIRECTIVES, find_directive};
use super::value::{as_text, check_usable};
use super::{include, text};
use crate::base::memory_limit::memory_limit_bytes;
use crate::base::quoting::{ONLY_CR_LINE_ENDS, has_only_cr_line_ends, one_line, split_arguments};
use crate::base::spelling;

/// Maximum nesting of included files. The limit also stops a file that includes itself.
const INCLUDE_DEPTH_MAX: usize = 16;
const UNBALANCED_QUOTES: &str = "Unbalanced quotes in configuration line";

/// The result of [`load`].
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    pub config: Config,
    /// The file that CONFIG REWRITE writes to.
    pub file: Option<ConfigFile>,
    /// Warnings to log as soon as logging has started.
    pub warnings: Vec<String>,
}

/// The configuration file of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigFile {
    /// Absolute path of the file.
    pub path: PathBuf,
    /// Working directory at the start. Relative paths before the first `dir` line refer to it.
    pub start_directory: PathBuf,
}

/// The origin of a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigSource {
    File(PathBuf),
    StandardInput,
    CommandLine,
}

/// Why the server cannot start with this configuration. Displays as the text for standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadError {
    /// Source, line number from 1, and text of the invalid line. `None` if no single line is the cause.
    pub location: Option<(ConfigSource, usize, String)>,
    pub reason: String,
}

impl LoadError {
    /// Creates an error without a line, for example if the log file cannot be opened.
    pub fn general(reason: impl Into<String>) -> LoadError {
        LoadError { location: None, reason: reason.into() }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "\n*** FATAL CONFIG FILE ERROR (Cairn {}) ***", env!("CARGO_PKG_VERSION"))?;
        if let Some((source, number, line)) = &self.location {
            match source {
                ConfigSource::File(path) => {
                    writeln!(out, "Reading the configuration file '{}', at line {number}", path.display())?;
                }
                ConfigSource::StandardInput => writeln!(out, "Reading standard input, at line {number}")?,
                ConfigSource::CommandLine => writeln!(out, "Reading the command line, at directive {number}")?,
            }
            writeln!(out, ">>> '{}'", one_line(line))?;
        }
        write!(out, "{}", one_line(&self.reason))
    }
}

impl std::error::Error for LoadError {}

/// Parses all sources that the command line names.
pub fn load(arguments: &CommandLine, stdin: &mut dyn Read) -> Result<LoadedConfig, LoadError> {
    let directory = std::env::current_dir().map_err(|error| LoadError::general(text::os_error_text(&error)))?;
    let file = arguments
        .file
        .as_ref()
        .map(|file| ConfigFile { path: directory.join(file), start_directory: directory.clone() });
    let mut loader = ConfigLoader::new(directory);
    if let Some(file) = &file {
        loader.read_file(&file.path, 0)?;
    }
    let mut users = std::mem::take(&mut loader.config.user);
    if arguments.from_stdin {
        let mut content = Vec::new();
        let reason = |error| format!("Can't read standard input: {}", text::os_error_text(&error));
        stdin.read_to_end(&mut content).map_err(|error| LoadError::general(reason(error)))?;
        loader.read_text(&ConfigSource::StandardInput, &content, 0)?;
    }
    loader.read_text(&ConfigSource::CommandLine, &arguments.directives, 0)?;
    // CONFIG REWRITE copies the users of the later sources to the file. So these sources override a user of the file.
    users.retain(|user| loader.config.user.iter().all(|later| later.first() != user.first()));
    loader.config.user.splice(0..0, users);
    let (config, warnings) = loader.finish()?;
    Ok(LoadedConfig { config, file, warnings })
}

/// Parses configuration text that is not in a file. For tests and tools.
pub fn load_text(content: &str) -> Result<Config, LoadError> {
    load(&CommandLine { from_stdin: true, ..CommandLine::default() }, &mut content.as_bytes())
        .map(|loaded| loaded.config)
}

/// Returns the directives that the user has changed but Cairn ignores, each with the reason. The server logs a warning
/// for each.
pub fn directives_without_effect(config: &Config) -> Vec<(&'static Directive, &'static str)> {
    let has_all_modules = config.loadmodule.iter().all(|line| super::modules::of_library(&line[0]).is_some());
    let default = Config::default();
    let reason = |directive: &'static Directive| match directive.support {
        Support::NoEffect(_) if directive.name == "loadmodule" && has_all_modules => None,
        Support::NoEffect(reason) if directive.differs(config, &default) => Some((directive, reason)),
        _ => None,
    };
    DIRECTIVES.iter().filter_map(reason).collect()
}

impl Config {
    pub(super) fn check_bus_protection(&self) -> Result<(), &'static str> {
        if self.cluster_bus_port_protected_mode && self.cluster_enabled && !self.tls_cluster {
            return Err("with cluster-bus-port-protected-mode yes, a cluster node needs tls-cluster yes");
        }
        Ok(())
    }

    pub(super) fn check_tiering(&self) -> Result<(), &'static str> {
        match self.tiering && !self.appendonly {
            true => Err("tiering yes needs appendonly yes, because the log has the cold values"),
            false => Ok(()),
        }
    }

    pub fn has_standalone_port(&self) -> bool {
        self.standalone_port > 0 || self.standalone_tls_port > 0
    }

    /// Returns how long a loader sleeps for each key (`key-load-delay`).
    pub fn delay_per_loaded_key(&self) -> Duration {
        Duration::from_micros(u64::try_from(self.key_load_delay).unwrap_or(0))
    }

    fn check_group_ports(&self) -> Result<(), &'static str> {
        if (self.has_standalone_port() || self.cluster_witness) && !self.cluster_enabled {
            Err("standalone-port, standalone-tls-port and cluster-witness need cluster-enabled yes")
        } else if self.sentinel_port > 0 && self.standalone_port == 0 {
            Err("sentinel-port needs standalone-port")
        } else if self.sentinel_tls_port > 0 && self.standalone_tls_port == 0 {
            Err("sentinel-tls-port needs standalone-tls-port")
        } else {
            Ok(())
        }
    }

    /// Returns the value of `maxmemory` for the start of a server.
    pub fn initial_maxmemory(&self) -> u64 {
        match self.maxmemory {
            0 => self.default_maxmemory(),
            configured => configured,
        }
    }

    fn default_maxmemory(&self) -> u64 {
        match self.maxmemory_default_percent {
            0 if self.tiering => memory_limit_bytes() / 100 * TIERED_MAXMEMORY_PERCENT,
            0 => 0,
            percent => memory_limit_bytes() / 100 * u64::from(percent),
        }
    }

    /// Returns `port`, or `tls-port` if `port` is 0.
    pub fn any_port(&self) -> u16 {
        if self.port > 0 { self.port } else { self.tls_port }
    }

    /// Returns true for a node of a cluster that has only database 0, as in Redis.
    pub fn is_single_database_cluster(&self) -> bool {
        self.cluster_enabled && self.databases == 1
    }

    /// Limits `hz` to its valid range. With tiering, `maxmemory 0` means three quarters of the memory.
    pub(super) fn clamp(&mut self) {
        self.hz = self.hz.clamp(1, 500);
        if self.tiering && self.maxmemory == 0 {
            self.maxmemory = self.defaults().maxmemory;
        }
    }

    /// Returns the values of the directives that have no line. Tiering changes some of them.
    pub(super) fn defaults(&self) -> Config {
        let mut defaults = Config::default();
        if self.tiering {
            defaults.maxmemory = self.default_maxmemory();
            // Each snapshot would read and write all data.
            defaults.save.clear();
            // The backlog must have all writes during a full sync, which takes longer with more data.
            let backlog_bytes = self.maxmemory.saturating_mul(TIERED_BACKLOG_FACTOR);
            defaults.repl_backlog_disk_size = backlog_bytes.clamp(defaults.repl_backlog_disk_size, i64::MAX as u64);
        }
        defaults
    }
}

/// With tiering, the default of `repl-backlog-disk-size` is this many times `maxmemory`.
const TIERED_BACKLOG_FACTOR: u64 = 4;
/// Tiering needs a `maxmemory`. Its default is this part of the memory.
const TIERED_MAXMEMORY_PERCENT: u64 = 75;

pub(super) struct ConfigLoader {
    /// The values of the lines that were read so far.
    pub(super) config: Config,
    /// The included files, in the order in which they were read.
    pub(super) included_files: Vec<PathBuf>,
    /// Names of the users that included files define.
    pub(super) included_users: HashSet<Vec<u8>>,
    parse_state: ParseState,
    /// Error for the first directive of the form `module.option`. It is reported only if there is no `loadmodule` line.
    module_directive: Option<LoadError>,
    /// Names of the directives that were set so far. As in Redis, an argument of `loadmodule` does not replace them.
    given_names: HashSet<String>,
    /// Warnings about the settings of modules that Cairn ignores.
    warnings: Vec<String>,
}

impl ConfigLoader {
    fn new(directory: PathBuf) -> ConfigLoader {
        let config = Config { dir: directory.clone(), ..Config::default() };
        let parse_state = ParseState { from_file: true, has_save_line: false, base_directory: directory };
        ConfigLoader {
            config,
            included_files: Vec::new(),
            included_users: HashSet::new(),
            parse_state,
            module_directive: None,
            given_names: HashSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Reads `content` and its included files, as a start would read them from `file`.
    pub(super) fn read_as(file: &ConfigFile, content: &[u8]) -> Result<ConfigLoader, LoadError> {
        let mut loader = ConfigLoader::new(file.start_directory.clone());
        loader.read_text(&ConfigSource::File(file.path.clone()), content, 0)?;
        loader.apply_defaults();
        Ok(loader)
    }

    fn read_file(&mut self, path: &Path, depth: usize) -> Result<(), LoadError> {
        let content = std::fs::read(path).map_err(|error| {
            let reason = text::os_error_text(&error);
            LoadError::general(format!("Fatal error, can't open config file '{}': {reason}", path.display()))
        })?;
        self.read_text(&ConfigSource::File(path.to_path_buf()), &content, depth)
    }

    fn read_text(&mut self, source: &ConfigSource, content: &[u8], depth: usize) -> Result<(), LoadError> {
        if has_only_cr_line_ends(content) {
            let location = Some((source.clone(), 1, String::new()));
            return Err(LoadError { location, reason: ONLY_CR_LINE_ENDS.to_owned() });
        }
        for (index, line) in content.split(|byte| *byte == b'\n').enumerate() {
            let line = line.trim_ascii();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let fault = |reason: String| LoadError {
                location: Some((source.clone(), index + 1, String::from_utf8_lossy(line).into_owned())),
                reason,
            };
            let words = split_line(line).ok_or_else(|| fault(UNBALANCED_QUOTES.to_string()))?;
            let Some((name, arguments)) = words.split_first() else {
                continue;
            };
            let name = as_text(name).map_err(fault)?.to_ascii_lowercase();
            if name == "include" && arguments.len() == 1 {
                self.include(&arguments[0], depth).map_err(|error| match error {
                    IncludeError::Line(reason) => fault(reason),
                    IncludeError::File(error) => error,
                })?;
            } else if super::modules::is_directive(&name) && find_directive(&name).is_none() {
                if arguments.is_empty() {
                    return Err(fault("Module config specified without value".to_string()));
                }
                self.module_directive.get_or_insert_with(|| {
                    fault(
                        "Module Configuration detected without loadmodule directive or no ApplyConfig call: aborting"
                            .to_string(),
                    )
                });
                self.warnings
                    .push(format!("The directive {name} has no effect. Cairn does not have this setting of a module."));
            } else {
                self.apply_directive(&name, arguments).map_err(fault)?;
                if name == "user" && depth > 0 {
                    self.included_users.extend(arguments.first().cloned());
                } else if name == "loadmodule" {
                    // A value that only the module accepts must not prevent the start.
                    for (name, value) in super::modules::directives_of(arguments) {
                        if !self.given_names.contains(name)
                            && let Err(reason) = self.apply_directive(name, &[value])
                        {
                            self.warnings.push(format!("The argument of loadmodule for {name} is ignored: {reason}"));
                        }
                    }
                }
                self.given_names.insert(name);
            }
        }
        Ok(())
    }

    fn include(&mut self, name: &[u8], depth: usize) -> Result<(), IncludeError> {
        if depth >= INCLUDE_DEPTH_MAX {
            return Err(IncludeError::Line(format!("include files are nested deeper than {INCLUDE_DEPTH_MAX} levels")));
        }
        for path in include::expand(Path::new(OsStr::from_bytes(name)), &self.parse_state.base_directory) {
            self.read_file(&path, depth + 1).map_err(IncludeError::File)?;
            self.included_files.push(path);
        }
        self.config.include.push(vec![name.to_vec()]);
        Ok(())
    }

    fn apply_directive(&mut self, name: &str, arguments: &[Vec<u8>]) -> Result<(), String> {
        let mut arguments: Vec<&[u8]> = arguments.iter().map(Vec::as_slice).collect();
        let Some((directive, _)) = find_directive(name) else {
            let is_ignored = IGNORED_DIRECTIVES.contains(&name) && arguments.len() == 1;
            return match name {
                _ if is_ignored => Ok(()),
                "sentinel" if !arguments.is_empty() => Err("sentinel directive while not in sentinel mode".to_string()),
                _ => {
                    let meant = spelling::nearest(name, DIRECTIVES.iter().map(|directive| directive.name));
                    let question = meant.map_or(String::new(), |meant| format!(". Did you mean '{meant}'?"));
                    Err(format!("Bad directive or wrong number of arguments{question}"))
                }
            };
        };
        if !directive.has_flag(MULTI_ARG) && !directive.has_flag(FILE_ONLY) && arguments.len() != 1 {
            return Err("wrong number of arguments".to_string());
        }
        // On the command line, several arguments may be quoted as one.
        let inner;
        if directive.has_flag(MULTI_ARG)
            && let [only] = arguments[..]
            && !only.is_empty()
        {
            inner = split_arguments(only).ok_or(UNBALANCED_QUOTES)?;
            arguments = inner.iter().map(Vec::as_slice).collect();
        }
        directive.assign(&mut self.config, &arguments, &mut self.parse_state)
    }

    /// Checks rules that concern several lines, and returns the configuration with warnings.
    pub(super) fn finish(mut self) -> Result<(Config, Vec<String>), LoadError> {
        if let Some(fault) = self.module_directive.take()
            && self.config.loadmodule.is_empty()
        {
            return Err(fault);
        }
        let mut warnings = std::mem::take(&mut self.warnings);
        if self.config.cluster_enabled && self.config.replicaof.is_some() {
            return Err(LoadError::general("replicaof directive not allowed in cluster mode"));
        }
        self.config.check_group_ports().map_err(LoadError::general)?;
        if self.config.has_standalone_port() && self.config.cluster_databases == 1 {
            self.config.cluster_databases = self.config.databases;
        }
        if self.config.cluster_enabled && self.config.databases != self.config.cluster_databases {
            warnings.push(format!(
                "WARNING: Changing databases number from {} to {} since we are in cluster mode",
                self.config.databases, self.config.cluster_databases
            ));
            self.config.databases = self.config.cluster_databases;
        }
        if self.config.cluster_enabled {
            check_usable(TextFormat::NodeAddress, &self.config.cluster_announce_ip)
                .map_err(|reason| LoadError::general(format!("cluster-announce-ip: {reason}")))?;
            // The node works without this name.
            if let Err(reason) =
                check_usable(TextFormat::NodeName, &self.config.cluster_announce_human_nodename.to_string())
            {
                warnings.push(format!("WARNING: cluster-announce-human-nodename is ignored. {reason}"));
                self.config.cluster_announce_human_nodename = "".into();
            }
        }
        self.config.check_bus_protection().map_err(LoadError::general)?;
        self.config.check_tiering().map_err(LoadError::general)?;
        self.apply_defaults();
        Ok((self.config, warnings))
    }

    /// Sets the defaults that depend on other directives.
    fn apply_defaults(&mut self) {
        self.config.clamp();
        let defaults = self.config.defaults();
        if !self.parse_state.has_save_line {
            self.config.save = defaults.save;
        }
        if !self.given_names.contains("repl-backlog-disk-size") {
            self.config.repl_backlog_disk_size = defaults.repl_backlog_disk_size;
        }
    }
}

enum IncludeError {
    Line(String),
    File(LoadError),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::choices::LogLevel;
    use crate::config::special_values::{MemoryOrPercent, OutputBufferLimit};
    use crate::config::test_directory::TestDirectory;

    fn reason(content: &str) -> String {
        load_text(content).unwrap_err().reason
    }

    #[test]
    fn typed_fields() {
        let config = load_text(
            "# comment\n\n  PORT 7000\r\nbind 127.0.0.1 -::1\nLogLevel WARNING\nmaxmemory 1gb\nunixsocketperm 700\n\
             client-output-buffer-limit slave 1mb 2k 3\nmaxmemory-clients 5%\nslave-read-only no\n\
             replicaof 10.0.0.1 6379\nlua-time-limit 7\nrequirepass \"a\\x00b\"\nlist-max-ziplist-entries 3\n",
        )
        .unwrap();
        assert_eq!(config.port, 7000);
        assert_eq!(config.bind, ["127.0.0.1", "-::1"]);
        assert_eq!(config.loglevel, LogLevel::Warning);
        assert_eq!(config.maxmemory, 1 << 30);
        assert_eq!(config.unixsocketperm, 0o700);
        let replica = OutputBufferLimit { hard_bytes: 1 << 20, soft_bytes: 2000, soft_seconds: 3 };
        assert_eq!(config.client_output_buffer_limit.replica, replica);
        assert_eq!(config.maxmemory_clients, MemoryOrPercent::Percent(5));
        assert!(!config.replica_read_only);
        assert_eq!(config.replicaof, Some(("10.0.0.1".to_string(), 6379)));
        assert_eq!(config.busy_reply_threshold, 7);
        assert_eq!(config.requirepass.as_bytes(), b"a\0b");
    }

    #[test]
    fn save_lines_are_added() {
        let save = |content: &str| load_text(content).unwrap().save;
        assert_eq!(save(""), [(3600, 1), (300, 100), (60, 10000)]);
        assert_eq!(save("save 1 2\nsave 3 4"), [(1, 2), (3, 4)]);
        assert_eq!(save("save \"1 2 3 4\""), [(1, 2), (3, 4)]);
        assert_eq!(save("save \"\""), []);
        assert_eq!(save("save 1 2\nsave \"\"\nsave 5 6"), [(5, 6)]);
    }

    #[test]
    fn invalid_lines_have_a_reason() {
        assert_eq!(reason("nosuch 1"), "Bad directive or wrong number of arguments");
        assert!(reason("maxmemroy 1").ends_with("arguments. Did you mean 'maxmemory'?"));
        assert!(reason("append_only yes").ends_with("arguments. Did you mean 'appendonly'?"));
        assert_eq!(reason("port"), "wrong number of arguments");
        assert_eq!(reason("port 1 2"), "wrong number of arguments");
        assert_eq!(reason("port 70000"), "argument must be between 0 and 65535 inclusive");
        assert_eq!(reason("port abc"), "argument couldn't be parsed into an integer");
        assert_eq!(reason("port \"1"), "Unbalanced quotes in configuration line");
        assert_eq!(reason("maxmemory 1x"), "argument must be a memory value");
        assert_eq!(reason("unixsocketperm 9"), "argument couldn't be parsed as an octal number");
        assert_eq!(reason("unixsocketperm 1000"), "argument must be between 0 and 777 inclusive");
        assert_eq!(reason("appendonly maybe"), "argument must be 'yes' or 'no'");
        assert_eq!(reason("appendfsync never"), "argument(s) must be one of the following: everysec, always, no");
        assert_eq!(reason("save 1"), "Invalid save parameters");
        assert_eq!(reason("save 0 1"), "Invalid save parameters");
        assert_eq!(reason("replicaof host"), "wrong number of arguments");
        assert_eq!(reason("replicaof host 70000"), "Invalid master port");
        assert_eq!(reason("dir /no/such/directory"), "No such file or directory");
        assert_eq!(reason("dir /dev/null"), "Not a directory");
        assert_eq!(reason("dbfilename a/b"), "dbfilename can't be a path, just a filename");
        assert_eq!(reason("appendfilename \"\""), "appendfilename can't be empty");
        assert_eq!(reason("appenddirname a/b"), "appenddirname can't be a path, just a dirname");
        assert_eq!(reason("rename-command one"), "Bad directive or wrong number of arguments");
        assert_eq!(reason("proc-title-template {nope}"), "template format is invalid or contains unknown variables");
        assert_eq!(reason("server_cpulist x"), "argument must be a list of CPUs such as 0-3 or 0,2");
        assert_eq!(
            reason("shutdown-on-sigint \"save nosave\""),
            "shutdown options SAVE and NOSAVE can't be used simultaneously"
        );
        assert_eq!(
            reason("client-output-buffer-limit normal 1"),
            "Wrong number of arguments in buffer limit configuration."
        );
        assert_eq!(
            reason("client-output-buffer-limit master 1 1 1"),
            "Invalid client class specified in buffer limit configuration."
        );
        assert_eq!(reason("notify-keyspace-events q"), "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.");
        assert_eq!(reason("sentinel monitor x"), "sentinel directive while not in sentinel mode");
        assert!(reason("mod.x 1").starts_with("Module Configuration detected"));
        assert!(load_text("mod.x 1\nsearch-other 4\nloadmodule /x.so").is_ok());
    }

    #[test]
    fn an_unknown_directive_of_a_module_gives_a_warning() {
        let text = "loadmodule /redisearch.so\nsearch-other 1\nsearch-timeout 5";
        let loaded = load(&CommandLine { from_stdin: true, ..CommandLine::default() }, &mut text.as_bytes()).unwrap();
        assert!(matches!(&loaded.warnings[..], [only] if only.contains("search-other has no effect")));
    }

    #[test]
    fn an_invalid_argument_of_a_module_gives_a_warning() {
        let text = "loadmodule /redisearch.so MAXSEARCHRESULTS -1 MINPREFIX 0";
        let loaded = load(&CommandLine { from_stdin: true, ..CommandLine::default() }, &mut text.as_bytes()).unwrap();
        assert!(matches!(&loaded.warnings[..], [only] if only.contains("search-min-prefix is ignored")));
        assert_eq!(loaded.config.search_max_search_results, crate::config::modules::NO_LIMIT);
    }

    #[test]
    fn a_directive_wins_over_an_argument_of_its_module() {
        let (directive, module) = ("bf-initial-size 7", "loadmodule /redisbloom.so INITIAL_SIZE 9");
        for text in [format!("{directive}\n{module}"), format!("{module}\n{directive}")] {
            assert_eq!(load_text(&text).unwrap().bf_initial_size, 7);
        }
    }

    #[test]
    fn errors_without_a_line() {
        let error = load_text("cluster-enabled yes\nreplicaof a 1").unwrap_err();
        assert_eq!(error.location, None);
        assert_eq!(error.reason, "replicaof directive not allowed in cluster mode");
        assert_eq!(load_text("cluster-enabled yes").unwrap().databases, 1);
        assert_eq!(load_text("cluster-enabled yes\ncluster-databases 4").unwrap().databases, 4);
        assert_eq!(load_text("cluster-databases 4").unwrap().databases, 16);
        assert_eq!(load_text("hz 0").unwrap().hz, 1);
        assert_eq!(load_text("hz 9999").unwrap().hz, 500);
    }

    #[test]
    fn a_cluster_node_announces_only_what_other_nodes_can_read() {
        let lines = "cluster-announce-human-nodename \"my node\"\ncluster-announce-ip ${POD_IP}\n";
        assert_eq!(load_text(lines).unwrap().cluster_announce_human_nodename, "my node".into());
        assert_eq!(
            reason(&format!("{lines}cluster-enabled yes")),
            "cluster-announce-ip: argument must be an IP address or a host name of at most 45 characters"
        );
        let config = load_text(&format!("{lines}cluster-enabled yes\ncluster-announce-ip fe80::1%eth0")).unwrap();
        assert_eq!(config.cluster_announce_human_nodename, "".into());
    }

    #[test]
    fn the_error_names_source_line_and_reason() {
        let error = load_text("port 1\n  port x ").unwrap_err().to_string();
        let expected = format!(
            "\n*** FATAL CONFIG FILE ERROR (Cairn {}) ***\nReading standard input, at line 2\n>>> 'port x'\n\
             argument couldn't be parsed into an integer",
            env!("CARGO_PKG_VERSION")
        );
        assert_eq!(error, expected);
    }

    #[test]
    fn files_include_files() {
        let directory = TestDirectory::new("include");
        directory.write("conf.d/b.conf", "port 2\n");
        directory.write("conf.d/a.conf", "port 1\nhz 20\n");
        directory.write("conf.d/.hidden.conf", "nosuch\n");
        directory.write("bad.conf", "\nport x\n");
        let main = directory.write(
            "main.conf",
            &format!("include {0}/conf.d/*.conf\ninclude {0}/none-*.conf\n", directory.path().display()),
        );
        let read =
            |file: &Path| load(&CommandLine { file: Some(file.into()), ..CommandLine::default() }, &mut &b""[..]);
        let loaded = read(&main).unwrap();
        assert_eq!((loaded.config.port, loaded.config.hz), (2, 20));
        assert_eq!(loaded.file.as_ref().map(|file| &file.path), Some(&main));

        let bad = directory.write("outer.conf", &format!("dir {}\ninclude bad.conf", directory.path().display()));
        let (source, line, _) = read(&bad).unwrap_err().location.unwrap();
        assert_eq!((source, line), (ConfigSource::File(directory.path().join("bad.conf")), 2));

        let looping = directory.write("loop.conf", "");
        directory.write("loop.conf", &format!("include {}", looping.display()));
        assert_eq!(read(&looping).unwrap_err().reason, "include files are nested deeper than 16 levels");

        let missing = directory.write("missing.conf", "include /no/such/file");
        assert_eq!(
            read(&missing).unwrap_err().reason,
            "Fatal error, can't open config file '/no/such/file': No such file or directory"
        );
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let arguments = crate::config::parse_command_line(&["-".into(), "--port".into(), "3".into()]);
        let loaded = load(&arguments, &mut &b"port 1\nhz 30"[..]).unwrap();
        assert_eq!((loaded.config.port, loaded.config.hz), (3, 30));
        let arguments = crate::config::parse_command_line(&["--port".into(), "x".into()]);
        let (source, line, content) = load(&arguments, &mut &b""[..]).unwrap_err().location.unwrap();
        assert_eq!((source, line, content.as_str()), (ConfigSource::CommandLine, 1, "port \"x\""));
    }

    #[test]
    fn directives_without_effect_are_reported_if_set() {
        let names = |content: &str| -> Vec<&str> {
            directives_without_effect(&load_text(content).unwrap())
                .iter()
                .map(|(directive, _)| directive.name)
                .collect()
        };
        assert_eq!(names("port 1"), Vec::<&str>::new());
        assert_eq!(names("port 1\naof-disable-auto-gc yes"), ["aof-disable-auto-gc"]);
    }
}
