//! A server without a network, and the checks of its data.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cairn_search::{Definition, Item, NamedDefinition};
use parking_lot::Mutex;

use super::change_history::{ChangeHistory, RecordingSink, ReplayOracle, SlotPositions, slot_digest};
use super::commands::DATABASES;
use crate::base::clock;
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::config::choices::ProtectedAction;
use crate::config::{Config, LiveConfig};
use crate::engine::Engine;
use crate::engine::catalog::Catalog;
use crate::engine::persistence_state::LogStatus;
use crate::execution::registry;
use crate::log::checkpoint::NoPacer;
use crate::log::directory_lock::DirectoryLock;
use crate::log::extents::{PUNCH_UNITS_MIN, UNIT_BYTES};
use crate::log::fsync::FsyncPolicy;
use crate::log::journal_health::JournalState;
use crate::log::simulated_disk::SimulatedDisk;
use crate::log::storage::Storage;
use crate::persistence::checkpoint_tuning::CheckpointTuning;
use crate::persistence::log_directory::LockedDirectory;
use crate::persistence::log_store::{LogOptions, LogSizes, LogStore};
use crate::persistence::write_activity::WriteActivity;

pub const WORKERS: usize = 2;
/// Maximum file size of the simulated disk. A transaction with several large writes needs a segment of 1 MB or more.
pub const FILE_BYTES: usize = 4 << 20;
/// Tablespace files have at most this many units.
pub const FILE_UNITS: u32 = 160;
const CHECKPOINT_BYTES: u64 = 4096;
/// Time limit for everything that the tests wait for.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct SimulatedServer {
    pub engine: Arc<Engine>,
    pub log: Arc<LogStore>,
    pub recorder: Arc<RecordingSink>,
}

fn config() -> Config {
    Config {
        databases: DATABASES as u32,
        enable_debug_command: ProtectedAction::Yes,
        log_checkpoint_bytes: CHECKPOINT_BYTES,
        ..Config::default()
    }
}

pub fn engine() -> Arc<Engine> {
    engine_with(config())
}

fn engine_with(config: Config) -> Arc<Engine> {
    let hasher = KeyHasher::from_seed(1, 2);
    Arc::new(Engine::new(LiveConfig::new(config, None), WORKERS, registry::count(), hasher))
}

/// Indexes the hashes and documents of `types/testing.rs`, until a flush removes the indexes. The log lacks them.
fn open_indexes(engine: &Arc<Engine>) {
    let index = |line: &str| {
        let definition = Definition::parse(line.split(' ').map(Vec::from).collect()).unwrap();
        let item = Item::Index(NamedDefinition::new(line.into(), definition.into()));
        (item.name(), Some(item))
    };
    let lines = ["SCHEMA field0 TAG field1 TEXT field2 TAG", "ON JSON SCHEMA $..text TAG $.*.list[*] NUMERIC"];
    let mut catalog = Catalog::clone(&engine.catalog.current());
    catalog.indexes.apply(lines.map(index));
    engine.replace_catalog(Arc::new(catalog));
    engine.run_no_index_jobs();
    engine.open_indexes();
    engine.check_indexes();
}

/// Checks the size limit of the tablespace files. The simulated disk allows larger files for the journal.
fn check_tablespace_lengths(disk: &SimulatedDisk) {
    for name in disk.file_names().unwrap().iter().filter(|name| name.starts_with("slots-")) {
        let length = disk.open(name).and_then(|file| file.len()).unwrap();
        assert!(length <= u64::from(FILE_UNITS) * UNIT_BYTES, "{name} has {length} bytes");
    }
}

fn options(rng: &mut Rng) -> LogOptions {
    let segment_bytes = 4096 << rng.below(4);
    LogOptions {
        lanes: WORKERS + 1,
        last_fsync_round: 0,
        fsync_policy: [FsyncPolicy::Always, FsyncPolicy::EverySecond, FsyncPolicy::No][rng.below(3) as usize],
        loader_threads: 1,
        refuse_truncated: false,
        sizes: LogSizes {
            segment_bytes,
            spare_files_max: rng.below(4) as usize,
            preallocate_bytes: segment_bytes >> rng.below(2),
            file_units_max: FILE_UNITS,
            fsync_period_ms: 1 + rng.below(4),
            large_slot_bytes: [256, 2048, u64::MAX][rng.below(3) as usize],
            piece_bytes_max: [2048, 8192, usize::MAX][rng.below(3) as usize],
        },
    }
}

impl SimulatedServer {
    /// Starts a server with the data on `disk`, and adds indexes. Only the lock file is in `directory`.
    pub fn start(
        disk: &SimulatedDisk,
        directory: &Path,
        history: &Arc<Mutex<ChangeHistory>>,
        rng: &mut Rng,
    ) -> Result<SimulatedServer, String> {
        SimulatedServer::recover(disk, directory, history, rng).inspect(|server| open_indexes(&server.engine))
    }

    /// Like [`SimulatedServer::start`], but leaves the catalog as it is, and opens no index.
    pub fn recover(
        disk: &SimulatedDisk,
        directory: &Path,
        history: &Arc<Mutex<ChangeHistory>>,
        rng: &mut Rng,
    ) -> Result<SimulatedServer, String> {
        check_tablespace_lengths(disk);
        // Each start can turn tiering on or off. The data never reaches `maxmemory`.
        let tiering = rng.below(2) == 0;
        let engine =
            engine_with(Config { tiering, tiering_eager: tiering, maxmemory: u64::from(tiering) << 36, ..config() });
        let lock = DirectoryLock::lock_exclusive(directory).map_err(|error| error.to_string())?;
        let storage = Arc::new(disk.clone());
        let locked = LockedDirectory { path: directory.to_path_buf(), storage, lock: Arc::new(lock) };
        let options = options(rng);
        let log = Arc::new(LogStore::open(&locked, &engine, &options)?);
        engine.feeds.undo_source.get_or_init(|| Arc::downgrade(&log) as _);
        let recorder = Arc::new(RecordingSink::new(log.journal.clone(), history.clone(), options.lanes));
        engine.change_feeds(|feeds| feeds.set_log(Some(recorder.clone())));
        engine.persistence.end_loading();
        Ok(SimulatedServer { engine, log, recorder })
    }

    /// Returns true if a disk error has made the log fail. A failed log accepts no changes until a restart.
    pub fn has_failed(&self) -> bool {
        matches!(self.log.journal.state(), JournalState::Failed(_))
    }

    /// Runs checkpoints, like the persistence thread, until the log accepts changes. The disk must have no more faults.
    /// `had_faults` means that disk errors were planned for the start. Then a failed log also ends the wait.
    pub fn wait_until_writable(&self, had_faults: bool) {
        let began = clock::ticks();
        while !self.log.journal.is_running() || self.log.journal.awaits_start() {
            if had_faults && self.has_failed() {
                return;
            }
            let state = self.log.journal.state();
            let passed = Duration::from_nanos(clock::ticks().nanos_since(began));
            assert!(!self.has_failed() && passed < TIMEOUT, "writes are not taken: {state:?}");
            if self.log.journal.awaits_start() {
                self.checkpoint(false);
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    fn checkpoint(&self, compact_all: bool) {
        let outcome = self.log.checkpoint(compact_all, u64::MAX, &mut NoPacer).expect("nothing is wrong with the disk");
        assert_eq!(outcome.problems, []);
    }

    /// Returns the bytes that the next checkpoint can move, and the tuning that the server would use.
    fn tuning(&self) -> (u64, CheckpointTuning) {
        let report = LogStatus {
            checkpoint_due_bytes: self.log.checkpoint_due_bytes(),
            free_bytes: self.log.journal.space().free_bytes(),
            live_bytes: self.log.usage().live_bytes,
            ..LogStatus::default()
        };
        (report.checkpoint_due_bytes, CheckpointTuning::of(&report, &self.engine.config.load(), WriteActivity::Ended))
    }

    /// Checks that the journal gets small again when there are no faults and no writes. Then writes must have no delay,
    /// and unused disk space must be free.
    pub fn check_progress(&self) {
        let mut checkpoints = 0;
        while let (due_bytes, pressure) = self.tuning()
            && due_bytes > pressure.start_bytes
        {
            assert!(checkpoints < 3, "{due_bytes} bytes are due after {checkpoints} checkpoints");
            self.checkpoint(false);
            checkpoints += 1;
        }
        let (journal, (_, pressure)) = (&self.log.journal, self.tuning());
        assert!(journal.unreleased_bytes() <= pressure.start_bytes, "{} of {pressure:?}", journal.unreleased_bytes());
        assert_eq!(pressure.write_delay_ms, 0);
        self.checkpoint(true);
        self.log.tablespace.free_unused_space(0, &mut || {});
        let space = self.log.usage();
        assert_eq!(space.retired_bytes, 0, "{space:?}");
        // Besides the extents, the files use space for headers, and for gaps that are too short for hole punching.
        let gaps_max = space.extent_bytes / UNIT_BYTES + space.files;
        let gap_bytes_max = u64::from(PUNCH_UNITS_MIN - 1) * UNIT_BYTES;
        let bytes_max = space.extent_bytes + space.files * UNIT_BYTES + gaps_max * gap_bytes_max;
        assert!(space.disk_bytes <= bytes_max, "{space:?}");
    }

    /// Checks the recovered data: each slot must have at least the changes in `durable`, at most those in `appended`,
    /// and the right keys. Returns the last change of each slot.
    pub fn check_recovered(
        &self,
        oracle: &mut ReplayOracle,
        history: &ChangeHistory,
        durable: &SlotPositions,
        appended: &SlotPositions,
    ) -> SlotPositions {
        assert_eq!(self.engine.slots.refused(), [], "nothing is damaged");
        let mut found = SlotPositions::new();
        for slot in SlotId::all_in_log() {
            let sequence = self.engine.keyspace.lock(slot).sequence();
            let (least, most) = (durable.get(&slot).copied().unwrap_or(0), appended.get(&slot).copied().unwrap_or(0));
            let number = slot.number();
            assert!(sequence >= least, "slot {number}: {sequence} found, {least} was durable");
            assert!(sequence <= most, "slot {number}: {sequence} found, {most} were given");
            if sequence > 0 {
                found.insert(slot, sequence);
                let expected = oracle.digest(history, slot, sequence);
                let recovered = slot_digest(&self.engine, slot);
                assert_eq!(recovered, expected, "slot {number} at {sequence}:\n{}", history.describe(slot));
            }
        }
        history.check_transactions(&found);
        found
    }

    /// Checks that the keys in memory are the result of all recorded changes, and that the indexes match them.
    pub fn check_memory(&self, oracle: &mut ReplayOracle, history: &ChangeHistory) {
        self.engine.check_indexes();
        for slot in history.slots() {
            let expected = oracle.digest(history, slot, history.len(slot));
            assert_eq!(
                slot_digest(&self.engine, slot),
                expected,
                "slot {}:\n{}",
                slot.number(),
                history.describe(slot)
            );
        }
    }
}
