//! The current configuration of the server: an immutable value that is replaced as a whole.
//!
//! Each change is made on a copy, checked, applied by the server, and then published. If any step fails, the current
//! configuration stays.
//!
//! Locks:
//!
//! - `change_lock` is held during a whole change, including the `apply` hook. So the hook must not change the
//!   configuration.
//! - `current` is locked only to copy or replace the pointer.
//!
//! `generation` needs only relaxed ordering, because it increases under the write lock of `current`. After a thread
//! sees a new generation, `load` returns a configuration that is at least as new.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::directive::{Directive, FILE_ONLY, HIDDEN, MULTI_ARG, NOT_WHILE_LOADING, PROTECTED, ParseState, REAPPLY};
use super::load::ConfigFile;
use super::rewrite::{ReplaceFile, RewriteError, RewriteOptions, rewrite_file};
use super::table::{Config, DIRECTIVES, find_directive};
use crate::base::glob;

/// The configuration of one server.
pub struct LiveConfig {
    current: RwLock<Arc<Config>>,
    generation: AtomicU64,
    change_lock: Mutex<()>,
    changed: Notify,
    file: Option<ConfigFile>,
}

/// Facts about a CONFIG SET request.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConfigSetContext {
    /// The client is on this machine. Matters for protected directives.
    pub is_local: bool,
    /// The data set is being loaded.
    pub is_loading: bool,
}

/// Why CONFIG SET changed nothing. Displays as the text of the error reply without its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigSetError {
    UnknownDirective(String),
    Failed {
        directive: String,
        reason: String,
    },
    /// The directive cannot change while the data set is loaded. The reply must have the code LOADING.
    Loading,
}

impl ConfigSetError {
    fn failed(directive: &str, reason: impl Into<String>) -> ConfigSetError {
        ConfigSetError::Failed { directive: directive.to_string(), reason: reason.into() }
    }
}

impl fmt::Display for ConfigSetError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigSetError::UnknownDirective(name) => {
                write!(out, "Unknown option or number of arguments for CONFIG SET - '{name}'")
            }
            ConfigSetError::Failed { directive, reason } => {
                write!(out, "CONFIG SET failed (possibly related to argument '{directive}') - {reason}")
            }
            ConfigSetError::Loading => write!(out, "Redis is loading the dataset in memory"),
        }
    }
}

impl std::error::Error for ConfigSetError {}

impl LiveConfig {
    pub fn new(config: Config, file: Option<ConfigFile>) -> LiveConfig {
        LiveConfig {
            current: RwLock::new(Arc::new(config)),
            generation: AtomicU64::new(1),
            change_lock: Mutex::new(()),
            changed: Notify::new(),
            file,
        }
    }

    /// Returns the current configuration.
    pub fn load(&self) -> Arc<Config> {
        self.current.read().clone()
    }

    /// Returns a number that increases with every change and is never 0. Reading it is faster than `load`.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Returns a future that ends at the first change after this call.
    pub fn next_change(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the configuration file that the server was started with.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|file| file.path.as_path())
    }

    /// CONFIG SET: changes all directives in `pairs` or none. Returns the directives that changed.
    ///
    /// Calls `apply` once with the old and the new configuration, before the new one is published. `apply` makes the
    /// server use the new values. If it fails, it must undo its changes and return the name of the directive and the
    /// reason.
    pub fn set(
        &self,
        pairs: &[(&[u8], &[u8])],
        context: ConfigSetContext,
        apply: impl FnOnce(&Config, &Config) -> Result<(), (String, String)>,
    ) -> Result<Vec<&'static Directive>, ConfigSetError> {
        let _changing = self.change_lock.lock();
        let old = self.load();
        let directives = find_settable(&old, pairs, context)?;
        let mut new = Config::clone(&old);
        let mut state = ParseState { from_file: false, has_save_line: false, base_directory: old.dir.clone() };
        for ((directive, spelling), (_, value)) in directives.iter().zip(pairs) {
            assign_value(directive, &mut new, value, &mut state)
                .map_err(|reason| ConfigSetError::failed(spelling, reason))?;
        }
        new.check_bus_protection()
            .map_err(|reason| ConfigSetError::failed("cluster-bus-port-protected-mode", reason))?;
        new.check_tiering().map_err(|reason| ConfigSetError::failed("appendonly", reason))?;
        new.clamp();
        let mut changed: Vec<&'static Directive> = Vec::new();
        for (directive, _) in directives {
            if (directive.has_flag(REAPPLY) || directive.differs(&old, &new)) && !changed.contains(&directive) {
                changed.push(directive);
            }
        }
        apply(&old, &new).map_err(|(directive, reason)| ConfigSetError::failed(&directive, reason))?;
        self.publish(new);
        Ok(changed)
    }

    /// Changes the configuration from within the server, for example for REPLICAOF.
    pub fn update(&self, change: impl FnOnce(&mut Config)) {
        let _changing = self.change_lock.lock();
        let mut new = Config::clone(&self.load());
        change(&mut new);
        self.publish(new);
    }

    /// Calls `work` with the current configuration, which does not change meanwhile.
    pub fn hold<R>(&self, work: impl FnOnce(&Config) -> R) -> R {
        let _changing = self.change_lock.lock();
        work(&self.load())
    }

    /// CONFIG REWRITE: writes the current configuration to its file.
    pub fn rewrite(&self, options: RewriteOptions<'_>, replace: ReplaceFile) -> Result<(), RewriteError> {
        let _changing = self.change_lock.lock();
        let file = self.file.as_ref().ok_or(RewriteError::NoFile)?;
        rewrite_file(file, &self.load(), options, replace)
    }

    fn publish(&self, config: Config) {
        let mut current = self.current.write();
        *current = Arc::new(config);
        self.generation.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_waiters();
    }
}

/// CONFIG GET: returns name and value of each matching directive, without duplicates. A pattern without wildcards also
/// finds hidden directives, by name or alias. The result then keeps the client's spelling.
pub fn get(config: &Config, patterns: &[&[u8]]) -> Vec<(String, Vec<u8>)> {
    let mut found: Vec<(String, Vec<u8>)> = Vec::new();
    let mut add = |name: &str, directive: &Directive| {
        if !found.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
            found.push((name.to_string(), directive.value(config)));
        }
    };
    for pattern in patterns {
        if !glob::has_wildcards(pattern) {
            let name = String::from_utf8_lossy(pattern);
            if let Some((directive, _)) = find_directive(&name).filter(|(directive, _)| !directive.has_flag(FILE_ONLY))
            {
                add(&name, directive);
            }
            continue;
        }
        for directive in DIRECTIVES.iter().filter(|directive| !directive.has_flag(FILE_ONLY | HIDDEN)) {
            for spelling in std::iter::once(&directive.name).chain(directive.aliases) {
                if glob::matches(pattern, spelling.as_bytes(), true) {
                    add(spelling, directive);
                }
            }
        }
    }
    found
}

/// Returns true if the value of the directive must not appear in logs, the slow log and MONITOR.
pub fn is_sensitive(name: &[u8]) -> bool {
    std::str::from_utf8(name)
        .is_ok_and(|name| find_directive(name).is_some_and(|(directive, _)| directive.is_sensitive()))
}

/// Returns true if CONFIG SET cannot change this directive while the data set is being loaded.
pub fn is_read_only_while_loading(name: &[u8]) -> bool {
    find_directive(&String::from_utf8_lossy(name)).is_some_and(|(directive, _)| directive.has_flag(NOT_WHILE_LOADING))
}

type MatchedDirective = (&'static Directive, &'static str);

/// Returns the directives with these names, or the first error.
fn find_settable(
    config: &Config,
    pairs: &[(&[u8], &[u8])],
    context: ConfigSetContext,
) -> Result<Vec<MatchedDirective>, ConfigSetError> {
    let mut directives: Vec<MatchedDirective> = Vec::with_capacity(pairs.len());
    for (name, _) in pairs {
        let name = String::from_utf8_lossy(name);
        let Some((directive, spelling)) = find_directive(&name).filter(|(directive, _)| !directive.has_flag(FILE_ONLY))
        else {
            return Err(ConfigSetError::UnknownDirective(name.into_owned()));
        };
        if !directive.is_mutable() {
            return Err(ConfigSetError::failed(&name, "can't set immutable config"));
        }
        if directive.has_flag(PROTECTED) && !config.enable_protected_configs.allows(context.is_local) {
            return Err(ConfigSetError::failed(&name, "can't set protected config"));
        }
        if directive.has_flag(NOT_WHILE_LOADING) && context.is_loading {
            return Err(ConfigSetError::Loading);
        }
        if directives.iter().any(|(_, known)| *known == spelling) {
            return Err(ConfigSetError::failed(&name, "duplicate parameter"));
        }
        directives.push((directive, spelling));
    }
    Ok(directives)
}

pub(super) fn assign_value(
    directive: &'static Directive,
    config: &mut Config,
    value: &[u8],
    state: &mut ParseState,
) -> Result<(), String> {
    let arguments: Vec<&[u8]> = match value {
        value if !directive.has_flag(MULTI_ARG) => vec![value],
        b"" => Vec::new(),
        value => value.split(|byte| *byte == b' ').collect(),
    };
    directive.assign(config, &arguments, state)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default_config() -> LiveConfig {
        LiveConfig::new(Config::default(), None)
    }

    fn set(live: &LiveConfig, pairs: &[(&str, &str)]) -> Result<Vec<&'static str>, String> {
        let pairs: Vec<(&[u8], &[u8])> =
            pairs.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let changed = live.set(&pairs, ConfigSetContext::default(), |_, _| Ok(()));
        changed
            .map(|directives| directives.iter().map(|directive| directive.name).collect())
            .map_err(|error| error.to_string())
    }

    fn shown(live: &LiveConfig, patterns: &[&str]) -> Vec<(String, String)> {
        let patterns: Vec<&[u8]> = patterns.iter().map(|pattern| pattern.as_bytes()).collect();
        get(&live.load(), &patterns)
            .into_iter()
            .map(|(name, value)| (name, String::from_utf8(value).unwrap()))
            .collect()
    }

    #[test]
    fn get_accepts_patterns_names_and_aliases() {
        let live = default_config();
        let names: Vec<String> =
            shown(&live, &["slave-prio*", "maxmemory-po*", "nosuch"]).into_iter().map(|pair| pair.0).collect();
        assert_eq!(names, ["slave-priority", "maxmemory-policy"]);
        let pairs = shown(&live, &["PoRt", "port", "p?rt"]);
        assert_eq!(pairs, [("PoRt".to_string(), "6379".to_string())]);
        assert_eq!(shown(&live, &["use-exit-on-panic"]).len(), 1);
        assert_eq!(shown(&live, &["use-exit-on-pani*"]).len(), 0);
        assert_eq!(shown(&live, &["user", "include"]).len(), 0);
    }

    #[test]
    fn get_formats_values_like_redis() {
        let live = default_config();
        let value = |name: &str| shown(&live, &[name])[0].1.clone();
        assert_eq!(value("save"), "3600 1 300 100 60 10000");
        assert_eq!(
            value("client-output-buffer-limit"),
            "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"
        );
        assert_eq!(value("latency-tracking-info-percentiles"), "50 99 99.9");
        assert_eq!(value("bind"), "* -::*");
        assert_eq!(value("shutdown-on-sigterm"), "default");
        assert_eq!(value("oom-score-adj-values"), "0 200 800");
    }

    #[test]
    fn a_change_replaces_the_configuration() {
        let live = default_config();
        let before = live.load();
        let generation = live.generation();
        let changed = set(&live, &[("maxmemory", "10mb"), ("HZ", "900"), ("timeout", "0")]).unwrap();
        assert_eq!(changed, ["maxmemory", "hz"]);
        assert_ne!(live.generation(), generation);
        assert_eq!((live.load().maxmemory, live.load().hz), (10 << 20, 500));
        assert_eq!(before.maxmemory, 0);
    }

    #[test]
    fn one_invalid_value_changes_nothing() {
        let live = default_config();
        let error = set(&live, &[("maxmemory", "1mb"), ("maxmemory-clients", "200%")]).unwrap_err();
        assert_eq!(
            error,
            "CONFIG SET failed (possibly related to argument 'maxmemory-clients') - percentage argument must be less \
             or equal to 100"
        );
        assert_eq!(live.load().maxmemory, 0);
        assert_eq!(live.generation(), 1);
    }

    #[test]
    fn set_errors() {
        let live = default_config();
        let error = |pairs: &[(&str, &str)]| set(&live, pairs).unwrap_err();
        let failed =
            |name: &str, reason: &str| format!("CONFIG SET failed (possibly related to argument '{name}') - {reason}");
        assert_eq!(error(&[("nosuch", "1")]), "Unknown option or number of arguments for CONFIG SET - 'nosuch'");
        assert_eq!(error(&[("user", "x")]), "Unknown option or number of arguments for CONFIG SET - 'user'");
        assert_eq!(error(&[("Daemonize", "yes")]), failed("Daemonize", "can't set immutable config"));
        assert_eq!(error(&[("dir", "/")]), failed("dir", "can't set protected config"));
        assert_eq!(error(&[("hz", "1"), ("hz", "2")]), failed("hz", "duplicate parameter"));
        assert_eq!(error(&[("TIMEOUT", "x")]), failed("timeout", "argument couldn't be parsed into an integer"));
        assert_eq!(error(&[("slave-read-only", "x")]), failed("slave-read-only", "argument must be 'yes' or 'no'"));
        // A name and its alias count as two parameters. The last value is used.
        assert!(set(&live, &[("slave-read-only", "no"), ("replica-read-only", "yes")]).is_ok());
    }

    #[test]
    fn multi_argument_values() {
        let live = default_config();
        set(&live, &[("save", "10 20 30 40"), ("bind", ""), ("shutdown-on-sigint", "nosave now")]).unwrap();
        let config = live.load();
        assert_eq!(config.save, [(10, 20), (30, 40)]);
        assert!(config.bind.is_empty());
        assert!(config.shutdown_on_sigint.nosave && config.shutdown_on_sigint.now);
        set(&live, &[("save", "")]).unwrap();
        assert!(live.load().save.is_empty());
        assert!(set(&live, &[("save", "1  2")]).is_err());
        assert!(set(&live, &[("shutdown-on-sigint", "")]).is_err());
        set(&live, &[("client-output-buffer-limit", "pubsub 1mb 2mb 3")]).unwrap();
        assert_eq!(live.load().client_output_buffer_limit.pubsub.hard_bytes, 1 << 20);
        assert_eq!(live.load().client_output_buffer_limit.replica.hard_bytes, 256 << 20);
    }

    #[test]
    fn the_server_can_reject_a_change() {
        let live = default_config();
        let result = live.set(&[(b"port", b"1")], ConfigSetContext::default(), |old, new| {
            assert_eq!((old.port, new.port), (6379, 1));
            Err(("port".to_string(), "Unable to listen on this port. Check server logs.".to_string()))
        });
        assert_eq!(
            result.unwrap_err().to_string(),
            "CONFIG SET failed (possibly related to argument 'port') - Unable to listen on this port. Check server logs."
        );
        assert_eq!((live.load().port, live.generation()), (6379, 1));
    }

    #[test]
    fn protected_directives_need_permission() {
        let config =
            Config { enable_protected_configs: crate::config::choices::ProtectedAction::Local, ..Config::default() };
        let live = LiveConfig::new(config, None);
        let local = ConfigSetContext { is_local: true, ..ConfigSetContext::default() };
        let pair: [(&[u8], &[u8]); 1] = [(b"dbfilename", b"x.rdb")];
        assert!(live.set(&pair, ConfigSetContext::default(), |_, _| Ok(())).is_err());
        assert!(live.set(&pair, local, |_, _| Ok(())).is_ok());
        let loading = ConfigSetContext { is_loading: true, ..ConfigSetContext::default() };
        let result = live.set(&[(b"appendonly", b"yes")], loading, |_, _| Ok(()));
        assert_eq!(result, Err(ConfigSetError::Loading));
    }

    #[test]
    fn sensitive_directives() {
        assert!(is_sensitive(b"RequirePass"));
        assert!(!is_sensitive(b"port"));
        assert!(!is_sensitive(b"\xff"));
    }

    #[test]
    fn the_server_can_change_the_configuration() {
        let live = default_config();
        live.update(|config| config.timeout = 5);
        assert_eq!((live.load().timeout, live.generation()), (5, 2));
    }
}
