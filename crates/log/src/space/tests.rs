//! Tests of a whole log on a simulated disk that becomes full.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use super::*;
use crate::checkpoint::{CheckpointOptions, CheckpointOutcome, Checkpointer, JournalSource, NoPacer};
use crate::fsync::FsyncPolicy;
use crate::journal::{Journal, JournalOptions};
use crate::journal_health::{JournalError, JournalState};
use crate::journal_recovery::{ExpectedJournal, RecoveryMode, recover_journal};
use crate::segment::spare_file_name;
use crate::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::tablespace::Tablespace;
use crate::test_commands::{self, TestCommands, TestKeys};
use crate::transaction::SlotChange;
use cairn_base::clock;
use cairn_base::hash::KeyHasher;
use cairn_base::key_slot::SlotId;

const DISK_BYTES: u64 = 20 << 20;
const FILE_UNITS: u32 = 2048;
const LANES: usize = 3;
/// The step of a server on a small disk.
const STEP_BYTES: usize = 512 << 10;

fn new_disk(copies_on_write: bool) -> SimulatedDisk {
    let disk = SimulatedDisk::new(1, (u64::from(FILE_UNITS) * UNIT_BYTES) as usize);
    disk.set_capacity(DISK_BYTES);
    if copies_on_write {
        disk.copy_on_write();
    }
    disk
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let began = clock::ticks();
    while !condition() {
        assert!(clock::ticks().nanos_since(began) < 60_000_000_000, "the condition stays false");
        thread::sleep(Duration::from_millis(1));
    }
}

/// A log in which key number *n* is in slot *n*.
struct TestLog {
    disk: SimulatedDisk,
    journal: Arc<Journal>,
    tablespace: Arc<Tablespace>,
    checkpointer: Checkpointer,
    sequences: BTreeMap<u16, u64>,
    /// The keys that the log had at its start.
    loaded: TestKeys,
}

impl TestLog {
    fn open(disk: SimulatedDisk) -> TestLog {
        let opened = Tablespace::open_with(Arc::new(disk.clone()), FILE_UNITS).unwrap();
        let (version, expected) = (opened.tablespace.current(), ExpectedJournal::from(&opened.journal_bounds));
        let stored = |slot| version.slot_log(slot).last_sequence;
        let found = recover_journal(&disk, expected, &stored, RecoveryMode::Open).unwrap();
        let (mut sequences, mut loaded, mut buffer) = (BTreeMap::new(), TestKeys::new(), Vec::new());
        for slot in SlotId::all().filter(|slot| found.last_sequence(*slot, stored(*slot)) > 0) {
            sequences.insert(slot.number(), found.last_sequence(slot, stored(slot)));
            let records = version.read_log(slot, &mut buffer).unwrap().map(|stored| stored.unwrap().record);
            records.chain(found.index.records(slot)).for_each(|record| test_commands::apply(&mut loaded, record));
        }
        let options = JournalOptions {
            segment_bytes: 4 * STEP_BYTES,
            preallocate_bytes: STEP_BYTES,
            fsync_policy: FsyncPolicy::No,
            first_segment: found.last_segment + 1,
            recovered_segments: found.segments,
            spare_files_max: 0,
            ..JournalOptions::new(LANES)
        };
        let journal = Journal::create(Arc::new(disk.clone()), options).unwrap();
        let (tablespace, commands) = (Arc::new(opened.tablespace), Arc::new(TestCommands));
        let hasher = KeyHasher::from_seed(1, 1);
        let checkpointer = Checkpointer::new(tablespace.clone(), commands.clone(), || TestCommands, commands, hasher);
        let log = TestLog { disk, journal, tablespace, checkpointer, sequences, loaded };
        log.report_slot_logs();
        log.journal.restore_reserve_file();
        let reserve_bytes = || log.disk.open(&spare_file_name(0)).and_then(|file| file.disk_bytes()).unwrap_or(0);
        wait_until(|| !log.journal.is_running() || reserve_bytes() >= (LANES * STEP_BYTES) as u64);
        log
    }

    fn report_slot_logs(&self) {
        let version = self.tablespace.current();
        self.journal.space().set_slot_logs(SlotId::all().map(|slot| version.slot_log(slot).bytes));
    }

    /// Kills the log. Other programs take the free space before the start if `stays_full` is true.
    fn restart(self, stays_full: bool) -> TestLog {
        let disk = self.disk.after_kill();
        disk.set_capacity(if stays_full { disk.used_bytes() } else { DISK_BYTES });
        TestLog::open(disk)
    }

    fn change(&mut self, key: u16, value_bytes: Option<usize>) -> Result<(), JournalError> {
        let (name, value, lane) = (key.to_string(), vec![b'v'; value_bytes.unwrap_or(0)], usize::from(key) % LANES);
        let (arguments, purpose): (&[&[u8]], _) = match value_bytes {
            Some(_) => (&[b"SET", name.as_bytes(), &value], Purpose::Write),
            None => (&[b"DEL", name.as_bytes()], Purpose::Removal),
        };
        self.journal.reserve(lane, value.len() + 64, purpose)?;
        let sequence = self.sequences.entry(key).or_default();
        *sequence += 1;
        let slot = SlotId::new(key).unwrap();
        self.journal
            .append(lane, &SlotChange { slot, database: 0, sequence: *sequence, time_ms: 1, arguments })
            .unwrap();
        self.journal.end_reservation(lane);
        Ok(())
    }

    fn checkpoint(&mut self, compact_all: bool) -> io::Result<CheckpointOutcome> {
        let segments = self.journal.rotate()?;
        let options = CheckpointOptions { segments: &segments, compact_all, keep_from_ms: u64::MAX };
        let mut outcome = self.checkpointer.run(&options, &*self.journal, &mut NoPacer)?;
        if outcome.has_space_problem() && self.journal.delete_reserve_file() {
            outcome = self.checkpointer.run(&options, &*self.journal, &mut NoPacer)?;
        }
        self.journal.release(&outcome.releasable_segments);
        self.tablespace.free_unused_space(0, &mut || {});
        self.report_slot_logs();
        Ok(outcome)
    }

    /// Writes new keys and runs checkpoints, until these free little space. Returns the number of keys. The journal
    /// refuses writes, and has the last keys.
    fn fill(&mut self, value_bytes: usize) -> u16 {
        let (mut keys, mut is_last_round) = (0, false);
        loop {
            while self.change(keys, Some(value_bytes)).is_ok() {
                keys += 1;
            }
            if is_last_round {
                return keys;
            }
            assert_eq!(self.checkpoint(false).expect("all that was admitted fits").problems, []);
            wait_until(|| {
                is_last_round = self.journal.space().claim(Purpose::Write, 3 * STEP_BYTES as u64).is_err();
                is_last_round || self.journal.is_running()
            });
        }
    }

    /// Removes the keys, and checks that writes work again after a checkpoint.
    fn remove_and_write(&mut self, keys: std::ops::Range<u16>) {
        let used_before = self.disk.used_bytes();
        keys.for_each(|key| self.change(key, None).expect("a removal always works"));
        self.journal.delete_reserve_file();
        // The first checkpoint may free the space that the last keys need.
        self.checkpoint(true).unwrap();
        assert_eq!(self.checkpoint(true).unwrap().problems, []);
        assert!(self.disk.used_bytes() < used_before);
        wait_until(|| self.change(0, Some(10)).is_ok());
    }
}

#[test]
fn removals_free_a_disk_that_the_data_has_filled() {
    for (copies_on_write, value_bytes) in [(false, 50_000), (false, 700_000), (true, 50_000)] {
        for restarts in [0, 2] {
            println!("copies on write: {copies_on_write}, values of {value_bytes} bytes, {restarts} restarts");
            let mut log = TestLog::open(new_disk(copies_on_write));
            let keys = log.fill(value_bytes);
            assert!(u64::from(keys) * value_bytes as u64 > DISK_BYTES / 4, "{keys} keys of {value_bytes} bytes");
            for _ in 0..restarts {
                log = log.restart(false);
                assert_eq!(log.loaded.len(), usize::from(keys));
            }
            log.remove_and_write(0..keys / 2);
            assert_eq!(log.restart(false).loaded.len(), usize::from(keys - keys / 2 + 1));
        }
    }
}

#[test]
fn removals_free_a_disk_that_other_programs_have_filled() {
    for restarts in [0, 2] {
        let mut log = TestLog::open(new_disk(false));
        let keys = log.fill(50_000);
        log.disk.set_capacity(log.disk.used_bytes());
        for _ in 0..restarts {
            log = log.restart(true);
        }
        log.remove_and_write(0..keys * 3 / 4);
    }
}

#[test]
fn a_checkpoint_whose_space_was_taken_still_compacts_the_last_slots() {
    let mut log = TestLog::open(new_disk(false));
    (100..170).for_each(|key| log.change(key, Some(50_000)).unwrap());
    log.checkpoint(false).unwrap();
    (0..50).for_each(|key| log.change(key, Some(50_000)).unwrap());
    (100..170).for_each(|key| log.change(key, None).unwrap());
    log.journal.rotate().unwrap();
    log.disk.set_capacity(log.disk.used_bytes());
    log.journal.delete_reserve_file();
    assert!(log.checkpoint(true).unwrap().has_space_problem());
    assert_eq!(log.checkpoint(true).unwrap().problems, []);
    assert_eq!(log.restart(false).loaded.len(), 50);
}

#[test]
fn each_record_counts_as_at_most_one_new_slot_log() {
    let mut log = TestLog::open(new_disk(false));
    (0..10).for_each(|key| log.change(key, Some(50_000)).unwrap());
    let space = log.journal.space();
    log.journal.update_account();
    let totals = space.totals.lock();
    assert!(totals.journal.record_bytes > 500_000);
    assert_eq!(space.overhead_bytes(&totals), 10 * UNIT_BYTES);
}

#[test]
fn the_large_reservations_of_all_lanes_count_together() {
    for copies_on_write in [false, true] {
        let log = TestLog::open(new_disk(copies_on_write));
        let bytes = DISK_BYTES as usize / 5;
        log.journal.reserve(0, bytes, Purpose::Write).unwrap();
        assert_eq!(log.journal.reserve(1, bytes, Purpose::Write), Err(JournalError::Full));
        log.journal.end_reservation(0);
        wait_until(|| log.journal.reserve(1, bytes, Purpose::Write).is_ok());
    }
}

#[test]
fn a_sync_on_a_full_disk_that_copies_on_write_is_repeated() {
    let mut log = TestLog::open(new_disk(true));
    (0..30).for_each(|key| log.change(key, Some(50_000)).unwrap());
    log.disk.set_capacity(0);
    let ticket = log.journal.ticket();
    assert_eq!(log.journal.sync().unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!((log.journal.state(), log.change(0, None)), (JournalState::Unwritten, Err(JournalError::Full)));
    assert!(log.journal.durable_round() < ticket);

    log.disk.set_capacity(DISK_BYTES);
    wait_until(|| log.journal.is_running() && log.journal.durable_round() >= ticket);
    for seed in 0..10 {
        assert_eq!(TestLog::open(log.disk.after_crash(seed)).loaded.len(), 30);
    }
    log.change(30, Some(10)).unwrap();
}

#[test]
fn a_write_error_in_a_checkpoint_or_the_journal_passes() {
    for error_number in [libc::EAGAIN, libc::EIO] {
        let mut log = TestLog::open(new_disk(false));
        log.disk.plan_failure(DiskOperation::Write, 0, u64::MAX, error_number);
        let keys = (0..).find(|key| log.change(*key, Some(50_000)).is_err()).unwrap();
        assert!(log.checkpoint(false).is_err());
        log.disk.clear_failures();
        wait_until(|| log.change(keys, Some(50_000)).is_ok());
        assert_eq!(log.checkpoint(false).unwrap().problems, []);
        assert_eq!(log.restart(false).loaded.len(), usize::from(keys + 1));
    }
}

#[test]
fn on_a_small_disk_a_checkpoint_of_many_slots_needs_few_writes() {
    let (disk, writes) = (new_disk(false), Arc::new(Mutex::new(0)));
    let counter = writes.clone();
    disk.set_observer(move |name| *counter.lock() += u64::from(name.starts_with("slots-")));
    let mut log = TestLog::open(disk);
    for _ in 0..3 {
        (0..100).for_each(|key| log.change(key, Some(500)).unwrap());
        *writes.lock() = 0;
        log.checkpoint(false).unwrap();
        assert!(*writes.lock() < 25, "{} writes", writes.lock());
    }
}

#[test]
fn temporary_files_leave_the_debt_and_files_of_effects_pay_for_their_copy() {
    const MB: u64 = 1 << 20;
    let disk = new_disk(false);
    let account = SpaceAccount::open(Arc::new(disk.clone()), 0).unwrap();
    account.update(JournalDebt { record_bytes: 100 * MB, ..JournalDebt::default() });
    disk.set_capacity(240 * MB);
    assert!(account.claim(Purpose::Temporary, 80 * MB).is_err());
    let file = account.claim_effect_file(70 * MB).unwrap();
    disk.set_capacity(170 * MB);
    assert!(account.claim(Purpose::Write, 70 * MB).is_ok() && account.claim(Purpose::Write, 71 * MB).is_err());
    drop(file);
    assert!(account.claim(Purpose::Write, 36 * MB).is_err());
}
