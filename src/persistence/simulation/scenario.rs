//! Runs several servers for each seed, one after another on the same disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::change_history::{ChangeHistory, ReplayOracle, SlotPositions};
use super::server::{FILE_BYTES, SimulatedServer, engine};
use super::server_run::ServerRun;
use crate::base::random::Rng;
use crate::log::manifest;
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::log::storage::Storage;
use crate::seeds::run_seeds;

/// Number of seeds in a normal test run.
const SEEDS: u64 = 200;

/// How a server ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunEnd {
    Crash,
    Kill,
    Shutdown,
}

/// State at the end of a server.
struct ServerRunResult {
    /// Changes that are durable.
    durable: SlotPositions,
    /// All changes that the log accepted.
    appended: SlotPositions,
    end: RunEnd,
}

struct StartedServer {
    server: SimulatedServer,
    /// True if disk errors were planned for the start.
    has_faults: bool,
    /// True if a power failure was simulated after a failed start.
    has_crashed: bool,
}

/// State of one seed.
struct Scenario {
    rng: Rng,
    disk: SimulatedDisk,
    history: Arc<Mutex<ChangeHistory>>,
    oracle: ReplayOracle,
    directory: PathBuf,
}

impl Scenario {
    /// Starts a server. If the start fails because of a disk error, simulates a kill or a power failure and tries
    /// again.
    fn start(&mut self) -> StartedServer {
        use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
        let mut has_crashed = false;
        loop {
            // A full disk must not prevent the start if there is already a log.
            let is_full = self.rng.below(6) == 0
                && self.disk.file_names().is_ok_and(|names| names.iter().any(|name| name == manifest::FILE_NAME));
            let has_faults = !is_full && self.rng.below(6) == 0;
            if is_full {
                self.disk.set_capacity(0);
            }
            if has_faults {
                let operation = [Create, Rename, Sync, SyncDirectory, Write][self.rng.below(5) as usize];
                self.disk.plan_failure(
                    operation,
                    self.rng.below(8),
                    1,
                    [libc::EIO, libc::ENOSPC][self.rng.below(2) as usize],
                );
            }
            let started = SimulatedServer::start(&self.disk, &self.directory, &self.history, &mut self.rng);
            self.disk.clear_failures();
            self.disk.set_capacity(u64::MAX);
            match started {
                Ok(server) => {
                    server.wait_until_writable(has_faults);
                    return StartedServer { server, has_faults, has_crashed };
                }
                Err(error) => assert!(has_faults, "the start is refused: {error}"),
            }
            let crashes = self.rng.below(2) == 0;
            has_crashed |= crashes;
            self.disk = if crashes { self.disk.after_crash(self.rng.next_u64()) } else { self.disk.after_kill() };
        }
    }

    /// Runs a started server until it ends. The changes in `start_positions` are durable from the start.
    fn run_server(&mut self, started: &StartedServer, start_positions: SlotPositions) -> ServerRunResult {
        let StartedServer { server, has_faults, .. } = started;
        let mut server_run = ServerRun::new(server, &self.disk, &self.history, *has_faults, start_positions);
        server_run.run(&mut self.oracle, &mut self.rng);
        let end = [RunEnd::Crash, RunEnd::Crash, RunEnd::Kill, RunEnd::Shutdown][self.rng.below(4) as usize];
        let appended = self.history.lock().last_appended();
        let mut durable = server_run.durable_positions();
        self.disk.clear_failures();
        if end == RunEnd::Shutdown {
            let closed = server.log.journal.close();
            assert!(closed.is_ok() || server_run.has_planned_faults(), "{:?}", server.log.journal.state());
            if closed.is_ok() {
                durable.clone_from(&appended);
            }
        }
        let images = server_run.images.into_inner();
        self.disk = match end {
            RunEnd::Kill => self.disk.after_kill(),
            RunEnd::Crash | RunEnd::Shutdown => self.disk.after_crash(self.rng.next_u64()),
        };
        for image in images {
            self.check_image(image.disk, &image.durable, &image.appended);
        }
        ServerRunResult { durable, appended, end }
    }

    /// Starts a server on the disk of a simulated crash and checks it. Sometimes simulates another crash directly after
    /// the start.
    fn check_image(&mut self, disk: SimulatedDisk, durable: &SlotPositions, appended: &SlotPositions) {
        let directory = self.directory.join("image");
        fs::create_dir_all(&directory).expect("a directory");
        let server = SimulatedServer::start(&disk, &directory, &self.history, &mut self.rng).expect("a start");
        let found = server.check_recovered(&mut self.oracle, &self.history.lock(), durable, appended);
        if self.rng.below(2) == 0 {
            let disk = disk.after_crash(self.rng.next_u64());
            drop(server);
            let server = SimulatedServer::start(&disk, &directory, &self.history, &mut self.rng).expect("a start");
            server.check_recovered(&mut self.oracle, &self.history.lock(), &found, &found);
        }
    }
}

fn run_seed(seed: u64, directory: &Path) {
    let mut rng = Rng::from_seed(seed);
    let disk = SimulatedDisk::new(rng.next_u64(), FILE_BYTES);
    let oracle = ReplayOracle::new(engine());
    let mut scenario = Scenario { rng, disk, history: Arc::default(), oracle, directory: directory.to_path_buf() };
    let mut started = scenario.start();
    let mut recovered = SlotPositions::new();
    // A few scenarios have many restarts, to detect leftovers that add up.
    let runs = if scenario.rng.below(20) == 0 { 12 } else { 2 + scenario.rng.below(3) };
    for _ in 0..runs {
        let outcome = scenario.run_server(&started, recovered);
        drop(started);
        started = scenario.start();
        // A kill loses nothing, unless a power failure followed before the data was durable.
        let keeps_all = outcome.end == RunEnd::Kill && !started.has_crashed;
        let least = if keeps_all { &outcome.appended } else { &outcome.durable };
        recovered =
            started.server.check_recovered(&mut scenario.oracle, &scenario.history.lock(), least, &outcome.appended);
        scenario.history.lock().truncate(&recovered);
    }
    while started.server.has_failed() {
        drop(started);
        scenario.disk = scenario.disk.after_kill();
        started = scenario.start();
    }
    started.server.check_progress();
}

#[test]
fn no_durable_change_is_lost() {
    run_seeds("simulation", SEEDS, run_seed);
}
