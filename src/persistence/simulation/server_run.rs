//! Runs one server: clients, background work and disk errors.
//!
//! In a sequential run, one thread does everything. It also runs requests between the steps of a checkpoint. So the
//! content of the slots is known after each batch of requests. In a parallel run, each worker has its own thread.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::change_history::{ChangeHistory, ReplayOracle, SlotPositions, advance_positions, slot_digest};
use super::clients::{DurableProgress, WorkerClients, record_digests};
use super::commands;
use super::server::{SimulatedServer, TIMEOUT, WORKERS};
use crate::base::clock;
use crate::base::digest::Digest;
use crate::base::key_slot::SlotId;
use crate::base::lock_order;
use crate::base::random::Rng;
use crate::engine::memory::cooling::Cooler;
use crate::engine::memory::expiry::ExpiryCycle;
use crate::execution::replay::ScratchKeyspace;
use crate::log::checkpoint::Pacer;
use crate::log::fsync::FsyncPolicy;
use crate::log::journal_health::JournalState;
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::log::tablespace::TablespaceVersion;
use crate::types::digest;

/// The content of the disk after a crash at some moment, and the changes that may be on this disk.
pub struct CrashImage {
    pub disk: SimulatedDisk,
    pub durable: SlotPositions,
    pub appended: SlotPositions,
}

/// State of a running server, shared by all its threads.
pub struct ServerRun<'a> {
    pub server: &'a SimulatedServer,
    pub disk: &'a SimulatedDisk,
    pub history: &'a Arc<Mutex<ChangeHistory>>,
    pub progress: Mutex<DurableProgress>,
    pub images: Mutex<Vec<CrashImage>>,
    /// True if disk errors were planned.
    has_faults: bool,
}

/// State of the background work.
struct BackgroundWork<'l, 'a> {
    server_run: &'l ServerRun<'a>,
    rng: Rng,
    pinned: Vec<Arc<TablespaceVersion>>,
    expiry: ExpiryCycle,
    /// Created when it is needed, because a keyspace needs much memory.
    scratch: Option<ScratchKeyspace>,
    /// Only in sequential runs.
    clients: Option<Vec<WorkerClients>>,
}

impl<'a> ServerRun<'a> {
    pub fn new(
        server: &'a SimulatedServer,
        disk: &'a SimulatedDisk,
        history: &'a Arc<Mutex<ChangeHistory>>,
        has_faults: bool,
        durable: SlotPositions,
    ) -> ServerRun<'a> {
        ServerRun {
            server,
            disk,
            history,
            progress: Mutex::new(DurableProgress { durable, pending: Vec::new() }),
            images: Mutex::default(),
            has_faults,
        }
    }

    /// Runs random work for a while, and checks the result.
    pub fn run(&mut self, oracle: &mut ReplayOracle, rng: &mut Rng) {
        self.plan_faults(rng);
        if rng.below(3) == 0 {
            self.disk.set_sync_delay(Duration::from_micros(rng.below(2000)));
        }
        if rng.below(4) == 0 {
            self.run_parallel(rng);
        } else {
            self.run_sequential(oracle, rng);
        }
        self.disk.set_sync_delay(Duration::ZERO);
        self.server.check_memory(oracle, &self.history.lock());
        let is_failed = self.server.has_failed();
        assert!(!is_failed || self.has_faults, "{:?}", self.server.log.journal.state());
        if is_failed {
            self.check_failed(rng);
        }
    }

    fn plan_faults(&mut self, rng: &mut Rng) {
        use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
        if rng.below(3) == 0 {
            let operation = [Create, Rename, Sync, Sync, SyncDirectory, Write][rng.below(6) as usize];
            let error_number = [libc::EIO, libc::ENOSPC][rng.below(2) as usize];
            self.disk.plan_failure(operation, rng.below(40), 1 + rng.below(3), error_number);
            self.has_faults = true;
        }
    }

    /// Checks that a failed log accepts no changes, and that no new fsync round succeeds.
    fn check_failed(&self, rng: &mut Rng) {
        let journal = &self.server.log.journal;
        let ticket = journal.ticket();
        let appended = self.history.lock().last_appended();
        let mut clients = WorkerClients::new(self.server, 0);
        let set = [b"SET".to_vec(), b"{a}:0".to_vec(), b"lost".to_vec()].to_vec();
        let (replies, _) = clients.run(self.server, rng, &[set]);
        assert!(replies.starts_with(b"-MISCONF "), "{}", String::from_utf8_lossy(&replies));
        assert!(journal.wait_until_durable(ticket, TIMEOUT).is_err() && journal.durable_round() < ticket);
        assert_eq!(self.history.lock().last_appended(), appended);
    }

    /// Returns the last durable change of each slot.
    pub fn durable_positions(&self) -> SlotPositions {
        let mut progress = self.progress.lock();
        progress.finish_round(self.server.log.journal.durable_round());
        progress.durable.clone()
    }

    /// Simulates a crash and stores the disk as the crash leaves it.
    fn take_image(&self, rng: &mut Rng) {
        let durable = self.durable_positions();
        let disk = self.disk.after_crash(rng.next_u64());
        let appended = self.history.lock().last_appended();
        self.images.lock().push(CrashImage { disk, durable, appended });
    }

    fn run_batch(&self, clients: &mut WorkerClients, rng: &mut Rng, is_calm: bool) {
        let lines = commands::batch(rng);
        let (_, ticketed) = clients.run(self.server, rng, &lines);
        let Some((ticket, positions)) = ticketed else { return };
        if is_calm {
            record_digests(self.server, &mut self.history.lock(), &positions);
        }
        self.progress.lock().pending.push((ticket, positions));
        let journal = &self.server.log.journal;
        match rng.below(20) {
            0 => drop(
                journal
                    .wait_until_durable(ticket, TIMEOUT)
                    .inspect(|durable| assert!(durable, "a round takes too long")),
            ),
            1..=4 => journal.request_fsync(),
            _ => {}
        }
    }

    fn run_sequential(&mut self, oracle: &mut ReplayOracle, rng: &mut Rng) {
        let steps = rng.below(160);
        let mut background = BackgroundWork::new(self, rng.next_u64());
        background.clients = Some((0..WORKERS).map(|worker| WorkerClients::new(self.server, worker)).collect());
        for _ in 0..steps {
            match rng.below(100) {
                0..=84 => background.run_batch(),
                85 if !self.has_faults => background.fill_disk(),
                _ => background.run_random_step(oracle),
            }
        }
    }

    fn run_parallel(&mut self, rng: &mut Rng) {
        let server_run = &*self;
        let mut oracle = ReplayOracle::new(super::server::engine());
        thread::scope(|scope| {
            let workers: Vec<_> = (0..WORKERS)
                .map(|worker| {
                    let mut rng = Rng::from_seed(rng.next_u64());
                    scope.spawn(move || {
                        let mut clients = WorkerClients::new(server_run.server, worker);
                        for _ in 0..rng.below(150) {
                            server_run.run_batch(&mut clients, &mut rng, false);
                        }
                    })
                })
                .collect();
            let mut background = BackgroundWork::new(server_run, rng.next_u64());
            while workers.iter().any(|worker| !worker.is_finished()) {
                background.run_random_step(&mut oracle);
                thread::sleep(Duration::from_micros(background.rng.below(500)));
            }
        });
    }
}

impl<'l, 'a> BackgroundWork<'l, 'a> {
    fn new(server_run: &'l ServerRun<'a>, seed: u64) -> BackgroundWork<'l, 'a> {
        let (rng, expiry) = (Rng::from_seed(seed), ExpiryCycle::default());
        BackgroundWork { server_run, rng, pinned: Vec::new(), expiry, scratch: None, clients: None }
    }

    fn run_batch(&mut self) {
        let Some(clients) = &mut self.clients else { return };
        let worker = self.rng.below(WORKERS as u64) as usize;
        self.server_run.run_batch(&mut clients[worker], &mut self.rng, true);
    }

    /// Does one random step of background work.
    fn run_random_step(&mut self, oracle: &mut ReplayOracle) {
        let server_run = self.server_run;
        let log = &server_run.server.log;
        match self.rng.below(16) {
            0..=4 => self.checkpoint(),
            5 | 6 => self.expire(),
            7 => log.tablespace.free_unused_space(0, &mut || {}),
            8 => drop(log.journal.rotate().inspect_err(|error| assert!(server_run.has_planned_faults(), "{error}"))),
            9 => server_run.take_image(&mut self.rng),
            10 => self.reload(),
            11 => log.journal.set_fsync_policy(
                [FsyncPolicy::Always, FsyncPolicy::EverySecond, FsyncPolicy::No][self.rng.below(3) as usize],
            ),
            12 | 13 if !self.pinned.is_empty() => self.check_pinned(oracle),
            14 => thread::sleep(Duration::from_micros(self.rng.below(3000))),
            _ => drop(log.usage()),
        }
    }

    fn checkpoint(&mut self) {
        let log = self.server_run.server.log.clone();
        let compact_all = self.rng.below(3) == 0;
        let keep_from_ms = if self.rng.below(4) == 0 { clock::unix_ms() - self.rng.below(50) } else { u64::MAX };
        // A successful checkpoint makes these changes durable.
        let run = self.server_run.progress.lock().all();
        let outcome = log.checkpoint(compact_all, keep_from_ms, self);
        let engine = &self.server_run.server.engine;
        Cooler::default().run(engine, &engine.config.load());
        match outcome {
            Ok(outcome) => {
                assert_eq!(outcome.problems, []);
                advance_positions(&mut self.server_run.progress.lock().durable, &run);
                if self.rng.below(2) == 0 {
                    self.pinned.push(log.tablespace.current());
                }
            }
            Err(error) => assert!(self.server_run.has_planned_faults(), "{error}"),
        }
    }

    fn expire(&mut self) {
        self.expiry.run(&self.server_run.server.engine, 1_000_000);
        let changed = self.server_run.server.recorder.take_changed(WORKERS);
        if !changed.is_empty() {
            if self.clients.is_some() {
                record_digests(self.server_run.server, &mut self.server_run.history.lock(), &changed);
            }
            let ticket = self.server_run.server.log.journal.ticket();
            self.server_run.progress.lock().pending.push((ticket, changed));
        }
    }

    /// Checks that loading the log again leads to the same keys as in memory.
    fn reload(&mut self) {
        let SimulatedServer { engine, log, .. } = self.server_run.server;
        let exclusive = engine.global_lock.lock_exclusive();
        if !self.server_run.history.lock().has_refused() {
            let slots = self.server_run.history.lock().slots();
            let all = || -> Vec<(SlotId, Digest, u64)> {
                let one = |slot: &SlotId| (*slot, slot_digest(engine, *slot), engine.keyspace.lock(*slot).sequence());
                slots.iter().map(one).collect()
            };
            let before = all();
            match log.reload(engine, 1) {
                Ok(()) => assert_eq!(all(), before),
                Err(error) => assert!(self.server_run.has_planned_faults(), "{error}"),
            }
        }
        drop(exclusive);
    }

    /// Checks that a pinned tablespace version is unchanged, and that its slots can be restored to a random time.
    fn check_pinned(&mut self, oracle: &mut ReplayOracle) {
        let version = self.pinned.swap_remove(self.rng.below(self.pinned.len() as u64) as usize);
        let history = self.server_run.history.lock();
        let scratch =
            self.scratch.get_or_insert_with(|| ScratchKeyspace::new(&self.server_run.server.engine.config.load()));
        let mut positions = SlotPositions::new();
        for (slot, log) in version.slot_logs() {
            positions.insert(slot, log.last_sequence);
            if slot == SlotId::CATALOG {
                continue;
            }
            let whole = digest_at(&version, slot, u64::MAX, scratch);
            let (number, expected) = (slot.number(), oracle.digest(&history, slot, log.last_sequence));
            assert_eq!(whole, expected, "slot {number} at {}\n{}", log.last_sequence, history.describe(slot));
            let (moment_ms, last) = history.random_moment(slot, &mut self.rng);
            if moment_ms >= log.restorable_from_ms {
                let then = digest_at(&version, slot, moment_ms, scratch);
                let expected = oracle.digest(&history, slot, last.min(log.last_sequence));
                assert_eq!(then, expected, "slot {number} at the moment {moment_ms}\n{}", history.describe(slot));
            }
        }
        history.check_transactions(&positions);
    }

    /// Fills the disk for a while. Then checks that the log accepts changes again.
    fn fill_disk(&mut self) {
        let server_run = self.server_run;
        let journal = &server_run.server.log.journal;
        server_run.disk.set_capacity(server_run.disk.used_bytes() + self.rng.below(100 << 10));
        for _ in 0..self.rng.below(60) {
            self.run_batch();
            if self.rng.below(20) == 0 {
                let _ = server_run.server.log.checkpoint(false, u64::MAX, self);
            }
        }
        server_run.disk.set_capacity(u64::MAX);
        let began = clock::ticks();
        while !journal.is_running() {
            let state = journal.state();
            let passed = Duration::from_nanos(clock::ticks().nanos_since(began));
            assert!(state == JournalState::Full && passed < TIMEOUT, "a full disk is for ever: {state:?}");
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Returns the digest of a slot in this version, up to the first record later than `moment_ms`.
fn digest_at(version: &TablespaceVersion, slot: SlotId, moment_ms: u64, scratch: &mut ScratchKeyspace) -> Digest {
    let mut buffer = Vec::new();
    let stored =
        version.read_log(slot, &mut buffer).expect("a valid log").map(|stored| stored.expect("a valid record"));
    let mut records =
        stored.map(|stored| stored.record).take_while(|record| record.header.time_ms <= moment_ms).map(Ok);
    let mut whole = Digest::default();
    let replayed = scratch.replay_slot(slot, &mut records, &mut |db, entry| whole.combine(digest::of_entry(db, entry)));
    replayed.expect("a valid history");
    whole
}

impl ServerRun<'_> {
    /// Returns true if disk errors can be the reason for a failure.
    pub fn has_planned_faults(&self) -> bool {
        self.has_faults
    }
}

impl Pacer for BackgroundWork<'_, '_> {
    fn pause(&mut self) {
        match self.rng.below(40) {
            0..=3 => lock_order::simulate_other_thread(|| self.run_batch()),
            4 if self.rng.below(3) == 0 => self.server_run.take_image(&mut self.rng),
            _ => {}
        }
    }
}
