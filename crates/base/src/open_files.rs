//! Divides the limit of open files between the server's own needs and its connections.
//!
//! ```text
//! 0                                                                                      limit
//! | permanent files | MIGRATE | `maxclients`: clients, replicas and links of the bus | growth |
//! ```
//! The server reduces `maxclients` until all parts fit. But a part can exceed its size, for example if unknown hosts
//! connect to the bus or the log has very many files. So the server also protects the part "growth". Linux gives each
//! new file the lowest free descriptor. If a new connection gets a descriptor in "growth", all lower descriptors are in
//! use. The server then closes this connection.

use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that are always open: the standard streams, the listeners, the runtimes of the main thread and the bus, the
/// link to the primary, `nodes.conf`, and the directory, lock, spare segments, slot logs and stream files of the log.
const PERMANENT_FILES: u64 = 42;
/// Files of a worker: its runtime, its io_uring, and the watcher of its sockets.
const WORKER_FILES: u64 = 4 + 1 + 1;
/// The current and the next segment of a lane. The journal has a lane for each worker, and one more.
const LANE_FILES: u64 = 2;
/// Files that are open for a while: snapshots, full syncs, manifests, full segments and the server log.
const GROWTH_FILES: u64 = 24;
/// Number of extra files for each lane: two sealed segments, and the files of one lane of a new log.
const LANE_GROWTH_FILES: u64 = 2 + LANE_FILES;
/// Connections that MIGRATE keeps open.
pub const MIGRATE_CONNECTIONS: usize = 64;

/// Number of files in the part "growth". 0 until [`Reserve::protect`] is called.
static PROTECTED_FILES: AtomicU64 = AtomicU64::new(0);

/// The open files that a server needs in addition to `maxclients`.
#[derive(Clone, Copy, Debug)]
pub struct Reserve {
    workers: u64,
}

impl Reserve {
    pub fn for_workers(workers: usize) -> Reserve {
        Reserve { workers: workers as u64 }
    }

    /// Returns the default number of workers if open files are scarce. The workers need at most a third of `limit`.
    pub fn workers_within(limit: u64, cores: usize) -> usize {
        let files_of = |workers| Reserve::for_workers(workers).files() - Reserve::for_workers(0).files();
        (1..=cores).rfind(|workers| files_of(*workers) <= limit / 3).unwrap_or(1)
    }

    /// Returns the number of files.
    pub fn files(self) -> u64 {
        let permanent = PERMANENT_FILES + self.workers * WORKER_FILES + self.lanes() * LANE_FILES;
        permanent + MIGRATE_CONNECTIONS as u64 + self.growth_files()
    }

    /// Returns how many open files a server needs: this reserve, and one for each client.
    pub fn limit_for(self, maxclients: u32) -> u64 {
        u64::from(maxclients) + self.files()
    }

    /// Reserves the descriptors of the part "growth". [`is_protected`] then returns true for these descriptors.
    pub fn protect(self) {
        PROTECTED_FILES.store(self.growth_files(), Ordering::Relaxed);
    }

    fn lanes(self) -> u64 {
        self.workers + 1
    }

    fn growth_files(self) -> u64 {
        GROWTH_FILES + self.lanes() * LANE_GROWTH_FILES
    }
}

/// Returns true if the descriptor of a new connection is in the part "growth". The caller must then close the
/// connection.
pub fn is_protected(connection: RawFd) -> bool {
    // The limit is read each time, because another process can change it.
    getrlimit(Resource::Nofile)
        .current
        .is_some_and(|limit| connection as u64 + PROTECTED_FILES.load(Ordering::Relaxed) >= limit)
}

/// Returns true if the error says that the process or the system has too many open files.
pub fn is_exhausted(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Raises the limit of open files to `wanted`, or as far as the system allows. Returns the limit that is now in force.
pub fn raise_limit(wanted: u64) -> u64 {
    let old = getrlimit(Resource::Nofile);
    let [soft, hard] = [old.current, old.maximum].map(|limit| limit.unwrap_or(u64::MAX));
    if soft >= wanted {
        return soft;
    }
    // Only a privileged process can raise the hard limit.
    let attempts = [(wanted, hard.max(wanted)), (wanted.min(hard), hard)];
    let set = |soft, hard| setrlimit(Resource::Nofile, Rlimit { current: Some(soft), maximum: Some(hard) });
    attempts.into_iter().find(|&(soft, hard)| set(soft, hard).is_ok()).map_or(soft, |(raised, _)| raised)
}
