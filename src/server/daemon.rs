//! Daemon mode, the pid file and messages to the service manager.

use std::ffi::{OsStr, OsString};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use super::starting_daemon::StartingDaemon;
use crate::base::process;
use crate::config::Config;
use crate::config::choices::Supervised;

/// Used by a daemon if the directive `pidfile` is empty.
const DEFAULT_PID_FILE: &str = "/var/run/redis.pid";
/// Longest wait for a service manager that reads no messages.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// The service manager that has started this process.
enum ServiceManager {
    /// Contains the address of its socket.
    Systemd(OsString),
    Upstart,
}

impl ServiceManager {
    /// Returns the manager that `supervised` names, if the environment shows that it has started this process.
    fn find(config: &Config) -> Option<ServiceManager> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let systemd = variable("NOTIFY_SOCKET").map(ServiceManager::Systemd);
        let upstart = variable("UPSTART_JOB").map(|_| ServiceManager::Upstart);
        match config.supervised {
            Supervised::No => None,
            Supervised::Systemd => systemd,
            Supervised::Upstart => upstart,
            Supervised::Auto => systemd.or(upstart),
        }
    }
}

/// Makes the process a daemon, if `daemonize` is `yes` and there is no service manager. Call this before any thread
/// starts.
pub fn daemonize_if_configured(config: &Config) -> io::Result<Option<StartingDaemon>> {
    (config.daemonize && ServiceManager::find(config).is_none()).then(StartingDaemon::fork).transpose()
}

/// The pid file. Dropping the value removes the file, unless it names another process by then.
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the pid file, if the process is a daemon or `pidfile` is set. If this fails, logs the error and returns
    /// `None`.
    pub fn write(config: &Config) -> Option<PidFile> {
        let path = PidFile::path(config)?;
        match fs::write(&path, format!("{}\n", std::process::id())) {
            Ok(()) => Some(PidFile(path)),
            Err(error) => {
                tracing::debug!("Failed to write PID file {}: {error}", path.display());
                None
            }
        }
    }

    /// Like [`PidFile::write`], but returns `None` if the file names another running process.
    pub fn write_if_unused(config: &Config) -> Option<PidFile> {
        let is_used =
            read_pid(&PidFile::path(config)?).is_some_and(|id| id != std::process::id() && process::exists(id));
        if is_used { None } else { PidFile::write(config) }
    }

    /// Returns an absolute path, because CONFIG SET dir changes the working directory.
    fn path(config: &Config) -> Option<PathBuf> {
        match (config.pidfile.is_empty(), config.daemonize) {
            (false, _) => std::path::absolute(&config.pidfile).ok(),
            (true, true) => Some(PathBuf::from(DEFAULT_PID_FILE)),
            (true, false) => None,
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if read_pid(&self.0) == Some(std::process::id()) {
            // Ignore errors: the next start replaces the file.
            let _ = fs::remove_file(&self.0);
        }
    }
}

fn read_pid(path: &Path) -> Option<u32> {
    // A device or a pipe could block the read.
    path.is_file().then(|| fs::read_to_string(path).ok()?.trim().parse().ok())?
}

/// Reports the state of the server to systemd, if systemd has started the server.
pub fn notify_supervisor(config: &Config, state: &str) {
    if let Some(ServiceManager::Systemd(address)) = ServiceManager::find(config)
        && let Err(error) = send_to_systemd(&address, state)
    {
        tracing::warn!("systemd supervision error: {error}");
    }
}

/// `address` is a path, or `@` and a name in the abstract namespace.
fn send_to_systemd(address: &OsStr, state: &str) -> io::Result<()> {
    let address = match address.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(address)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}
