//! Tests the whole log on a simulated disk, with random appends, syncs, checkpoints, compactions and disk errors. Each
//! server is ended by a power failure or a kill, often during a checkpoint. The next server continues with the same
//! disk.
//!
//! After each end, the slot log and the journal together must lead to an earlier state of each slot. This state must
//! include all durable changes. Recovery must not report any damage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::checkpoint::{CheckpointOptions, Checkpointer, NoPacer, Pacer};
use super::compaction::LiveKeyCounter;
use super::fsync::FsyncPolicy;
use super::journal::{Journal, JournalOptions};
use super::journal_recovery::{ExpectedJournal, RecoveredJournal, RecoveryMode, recover_journal_with};
use super::record;
use super::simulated_disk::{DiskOperation, SimulatedDisk};
use super::slot_index::PieceLimits;
use super::space::Purpose;
use super::tablespace::Tablespace;
use super::test_commands::{self, TestCommands, TestKeys};
use super::transaction::SlotChange;
use cairn_base::hash::KeyHasher;
use cairn_base::key_slot::SlotId;
use cairn_base::random::Rng;

const LANES: usize = 2;
const FILE_UNITS: u32 = 66;
const FILE_BYTES: usize = FILE_UNITS as usize * 4096;
const SLOTS: [u16; 4] = [0, 77, 8000, 16_383];

/// The state of a slot after each sequence number, and how many of these states were durable.
#[derive(Default)]
struct SlotStates {
    states: Vec<TestKeys>,
    durable: usize,
}

type Model = BTreeMap<SlotId, SlotStates>;

struct FixedKeyCount;

impl LiveKeyCounter for FixedKeyCount {
    fn live_keys(&self, slot: SlotId) -> Option<u64> {
        (slot.number() > 100).then_some(5)
    }
}

/// A pacer that simulates a crash at a random step. It saves the state of the disk after the crash.
struct CrashingPacer<'a> {
    disk: &'a SimulatedDisk,
    rng: Rng,
    one_in: u64,
    crashed_disk: Option<SimulatedDisk>,
}

impl Pacer for CrashingPacer<'_> {
    fn pause(&mut self) {
        if self.crashed_disk.is_none() && self.rng.below(self.one_in) == 0 {
            self.crashed_disk = Some(self.disk.after_crash(self.rng.next_u64()));
        }
    }
}

fn checkpoint(
    journal: &Journal,
    tablespace: &Tablespace,
    checkpointer: &mut Checkpointer,
    rng: &mut Rng,
    pacer: &mut dyn Pacer,
) {
    let Ok(segments) = journal.rotate() else { return };
    let keep_from_ms = if rng.below(3) == 0 { 500 } else { u64::MAX };
    let options = CheckpointOptions { segments: &segments, compact_all: rng.below(3) == 0, keep_from_ms };
    if let Ok(outcome) = checkpointer.run(&options, journal, pacer) {
        assert_eq!(outcome.problems, []);
        assert_eq!(outcome.releasable_segments.len(), segments.len());
        journal.release(&outcome.releasable_segments);
        tablespace.free_unused_space(0, &mut || pacer.pause());
    }
}

/// Returns limits with which some of the journals are sorted in pieces, and others stay in place.
fn small_pieces() -> PieceLimits {
    PieceLimits { piece_bytes_max: 4096, ..PieceLimits::of_process() }
}

/// Recovers the log and compares it with the model. Removes states from the model that the crash has lost. Fails if a
/// lost state was durable.
fn recover(disk: &SimulatedDisk, model: &mut Model, context: &str) -> (Arc<Tablespace>, RecoveredJournal) {
    let opened = Tablespace::open_with(Arc::new(disk.clone()), FILE_UNITS).unwrap();
    let version = opened.tablespace.current();
    let expected = ExpectedJournal::from(&opened.journal_bounds);
    let checkpointed = |slot| version.slot_log(slot).last_sequence;
    let found = recover_journal_with(disk, expected, &checkpointed, RecoveryMode::Open, &small_pieces()).unwrap();
    assert_eq!(found.damaged_slots, [], "{context}");
    let mut buffer = Vec::new();
    for (slot, history) in model {
        let mut state = TestKeys::new();
        for stored in version.read_log(*slot, &mut buffer).unwrap() {
            test_commands::apply(&mut state, stored.unwrap().record);
        }
        let mut sequence = version.slot_log(*slot).last_sequence;
        for record in found.index.records(*slot) {
            sequence += 1;
            assert_eq!(record.header.sequence, sequence, "{context}");
            test_commands::apply(&mut state, record);
        }
        let sequence = sequence as usize;
        assert!(
            sequence >= history.durable,
            "{context}: slot {slot:?} lost {} of {}",
            history.durable - sequence,
            history.durable
        );
        let empty = TestKeys::new();
        let expected = if sequence == 0 { &empty } else { &history.states[sequence - 1] };
        assert_eq!(state, *expected, "{context}: slot {slot:?} at {sequence}");
        history.states.truncate(sequence);
        history.durable = sequence;
    }
    (Arc::new(opened.tablespace), found)
}

/// Runs one server. Returns the disk that it leaves.
fn run_server(disk: &SimulatedDisk, rng: &mut Rng, model: &mut Model, context: &str) -> SimulatedDisk {
    let (tablespace, found) = recover(disk, model, context);
    let options = JournalOptions {
        segment_bytes: 8 << 10,
        preallocate_bytes: 1024,
        fsync_policy: [FsyncPolicy::EverySecond, FsyncPolicy::No][rng.below(2) as usize],
        spare_files_max: rng.below(3) as usize,
        first_segment: found.last_segment + 1,
        recovered_segments: found.segments,
        ..JournalOptions::new(LANES)
    };
    let hasher = KeyHasher::from_seed(1, 1);
    let mut checkpointer =
        Checkpointer::new(tablespace.clone(), Arc::new(TestCommands), || TestCommands, Arc::new(FixedKeyCount), hasher)
            .with_piece_limits(small_pieces());
    let journal = Journal::create(Arc::new(disk.clone()), options).unwrap();
    if !found.dropped.is_empty() {
        checkpoint(&journal, &tablespace, &mut checkpointer, rng, &mut NoPacer);
    }
    let whole_slot_share = rng.below(2) * 50;
    for _ in 0..5 + rng.below(15) {
        for _ in 0..rng.below(40) {
            let slot = SlotId::new(SLOTS[rng.below(SLOTS.len() as u64) as usize]).unwrap();
            let history = model.entry(slot).or_default();
            let command = test_commands::random_command(rng, whole_slot_share);
            let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let sequence = history.states.len() as u64 + 1;
            let change = SlotChange { slot, database: 0, sequence, time_ms: sequence, arguments: &arguments };
            let lane = rng.below(LANES as u64) as usize;
            if journal.reserve(lane, 4096, Purpose::Write).is_err() || journal.append(lane, &change).is_err() {
                return disk.after_kill();
            }
            let encoded =
                test_commands::encode_record(test_commands::effect_header(slot, 0, sequence, sequence), &arguments, 0);
            let mut state = history.states.last().cloned().unwrap_or_default();
            test_commands::apply(&mut state, record::read_trusted(&encoded).0);
            history.states.push(state);
        }
        if rng.below(4) == 0 && journal.wait_until_durable(journal.ticket(), Duration::from_secs(10)) == Ok(true) {
            model.values_mut().for_each(|history| history.durable = history.states.len());
        }
        if rng.below(12) == 0 {
            let operation = [DiskOperation::Write, DiskOperation::Sync, DiskOperation::Rename][rng.below(3) as usize];
            disk.plan_failure(operation, rng.below(4), 1, [libc::EIO, libc::ENOSPC][rng.below(2) as usize]);
        }
        if rng.below(2) == 0 {
            let mut pacer =
                CrashingPacer { disk, rng: Rng::from_seed(rng.next_u64()), one_in: 100, crashed_disk: None };
            checkpoint(&journal, &tablespace, &mut checkpointer, rng, &mut pacer);
            if let Some(crashed) = pacer.crashed_disk {
                return crashed;
            }
        }
        disk.clear_failures();
    }
    if rng.below(3) == 0 { disk.after_kill() } else { disk.after_crash(rng.next_u64()) }
}

#[test]
fn several_servers_lose_nothing_that_was_durable() {
    let mut checkpointed = 0;
    for seed in 0..25 {
        let mut rng = Rng::from_seed(seed);
        let mut disk = SimulatedDisk::new(seed, FILE_BYTES);
        let mut model = Model::new();
        for run in 0..6 {
            disk = run_server(&disk, &mut rng, &mut model, &format!("seed {seed}, run {run}"));
        }
        let (tablespace, _) = recover(&disk, &mut model, &format!("seed {seed}, the end"));
        checkpointed += tablespace.current().slot_logs().map(|(_, log)| log.last_sequence).sum::<u64>();
    }
    assert!(checkpointed > 1000, "{checkpointed}");
}
