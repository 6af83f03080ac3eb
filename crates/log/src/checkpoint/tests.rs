//! Tests of checkpoints on the simulated disk.

use super::super::compaction::EffectClass;
use super::super::extents::UNIT_BYTES;
use super::super::record::{EncodedEffect, Record};
use super::super::segment::{SegmentFile, SegmentWriter};
use super::super::simulated_disk::{DiskOperation, SimulatedDisk};
use super::super::storage::Storage;
use super::super::tablespace::tablespace_file_name;
use super::super::test_commands::{self, TestCommands, TestKeys};
use super::*;
use cairn_base::random::Rng;

const FILE_UNITS: u32 = 128;
const FILE_BYTES: usize = FILE_UNITS as usize * UNIT_BYTES as usize;
const SLOTS: [u16; 5] = [0, 1, 700, 9000, 16_383];

fn slot(number: u16) -> SlotId {
    SlotId::new(number).unwrap()
}

/// A log for tests, with the expected state of each slot and the segments that are not released yet.
struct TestLog {
    rng: Rng,
    disk: SimulatedDisk,
    tablespace: Arc<Tablespace>,
    checkpointer: Checkpointer,
    segments: Vec<Arc<Segment>>,
    last_segment: u64,
    model: BTreeMap<SlotId, (TestKeys, u64)>,
    whole_slot_share: u64,
}

/// A journal with the segments that are not released yet.
struct TestJournal(Vec<Arc<Segment>>);

impl JournalSource for TestJournal {
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn journal_bounds(&self, checkpointed: &[Arc<Segment>]) -> JournalBounds {
        let left = self.0.iter().map(|segment| segment.number());
        let checkpointed: Vec<u64> = checkpointed.iter().map(|segment| segment.number()).collect();
        let last_segment = left.clone().max().unwrap_or(0);
        let heads = left.filter(|number| !checkpointed.contains(number)).collect();
        JournalBounds { last_segment, heads, segment_ends: Vec::new() }
    }

    /// Returns a small number, so that a checkpoint publishes several times.
    fn publish_bytes(&self) -> u64 {
        3000
    }
}

/// A pacer that simulates crashes at random steps. It saves the state of the disk after each crash.
struct CrashingPacer<'a>(&'a SimulatedDisk, &'a mut Rng, Vec<SimulatedDisk>);

impl Pacer for CrashingPacer<'_> {
    fn pause(&mut self) {
        if self.1.below(4) == 0 {
            self.2.push(self.0.after_crash(self.1.next_u64()));
        }
    }
}

/// A pacer that allows this number of helpers.
struct HelpedPacer(u64);

impl Pacer for HelpedPacer {
    fn pause(&mut self) {}

    fn helper_count(&self) -> usize {
        self.0 as usize
    }
}

struct FixedKeyCount(Option<u64>);

impl LiveKeyCounter for FixedKeyCount {
    fn live_keys(&self, _slot: SlotId) -> Option<u64> {
        self.0
    }
}

fn new_checkpointer(tablespace: &Arc<Tablespace>, live_keys: Option<u64>) -> Checkpointer {
    let hasher = KeyHasher::from_seed(3, 4);
    Checkpointer::new(
        tablespace.clone(),
        Arc::new(TestCommands),
        || TestCommands,
        Arc::new(FixedKeyCount(live_keys)),
        hasher,
    )
}

fn open(disk: &SimulatedDisk) -> Arc<Tablespace> {
    Arc::new(Tablespace::open_with(Arc::new(disk.clone()), FILE_UNITS).unwrap().tablespace)
}

impl TestLog {
    fn new(seed: u64) -> TestLog {
        let disk = SimulatedDisk::new(seed, FILE_BYTES);
        let tablespace = open(&disk);
        let limits =
            PieceLimits { piece_bytes_max: [usize::MAX, 4096][seed as usize % 2], ..PieceLimits::of_process() };
        TestLog {
            rng: Rng::from_seed(seed),
            checkpointer: new_checkpointer(&tablespace, None).with_piece_limits(limits),
            disk,
            tablespace,
            segments: Vec::new(),
            last_segment: 0,
            model: BTreeMap::new(),
            whole_slot_share: 40,
        }
    }

    /// Writes a new segment with these commands and their slots.
    fn write(&mut self, commands: &[(SlotId, Vec<Vec<u8>>)]) {
        self.last_segment += 1;
        // The segment is on a disk of its own, because these tests do not test the journal.
        let disk = SimulatedDisk::new(0, 1 << 18);
        let file = SegmentFile::create(&disk, self.last_segment, 1 << 18).unwrap();
        file.preallocate(1 << 18, crate::segment::Preallocation::Reserve).unwrap();
        let mut writer = SegmentWriter::start_segment(file, 0, 0, 0, 0);
        for (slot, command) in commands {
            let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let (state, sequence) = self.model.entry(*slot).or_default();
            *sequence += 1;
            let header = test_commands::effect_header(*slot, self.rng.below(2) as u16, *sequence, 1000 + *sequence);
            let bytes = test_commands::encode_record(header, &arguments, self.last_segment);
            test_commands::apply(state, record::read_trusted(&bytes).0);
            writer.append(bytes.len(), |into, _| into.copy_from_slice(&bytes));
        }
        self.segments.push(writer.seal());
    }

    fn write_random(&mut self) {
        let count = 20 + self.rng.below(150);
        let share = self.whole_slot_share;
        let commands: Vec<_> = (0..count)
            .map(|_| {
                let slot = slot(SLOTS[self.rng.below(SLOTS.len() as u64) as usize]);
                (slot, test_commands::random_command(&mut self.rng, share))
            })
            .collect();
        self.write(&commands);
    }

    fn checkpoint(
        &mut self,
        compact_all: bool,
        keep_from_ms: u64,
        pacer: &mut dyn Pacer,
    ) -> io::Result<CheckpointOutcome> {
        let segments = self.segments.clone();
        let options = CheckpointOptions { segments: &segments, compact_all, keep_from_ms };
        let outcome = self.checkpointer.run(&options, &TestJournal(segments.clone()), pacer)?;
        self.segments
            .retain(|segment| outcome.releasable_segments.iter().all(|other| other.number() != segment.number()));
        Ok(outcome)
    }

    fn checkpoint_all(&mut self) -> CheckpointOutcome {
        self.checkpoint(false, u64::MAX, &mut NoPacer).unwrap()
    }

    /// Checks that slot logs and journal together have the expected state.
    fn check(&self, version: &TablespaceVersion) {
        check(version, &self.segments, &self.model);
    }
}

fn check(version: &TablespaceVersion, segments: &[Arc<Segment>], model: &BTreeMap<SlotId, (TestKeys, u64)>) {
    let index = SlotIndex::build(segments, &mut || ());
    for (slot, (expected, last)) in model {
        let mut state = TestKeys::new();
        let mut buffer = Vec::new();
        for stored in version.read_log(*slot, &mut buffer).unwrap() {
            test_commands::apply(&mut state, stored.unwrap().record);
        }
        let mut sequence = version.slot_log(*slot).last_sequence;
        for record in index.records(*slot) {
            if record.header.sequence > sequence {
                assert_eq!(record.header.sequence, sequence + 1);
                sequence += 1;
                test_commands::apply(&mut state, record);
            }
        }
        assert_eq!(sequence, *last);
        assert_eq!(state, *expected);
    }
}

#[test]
fn checkpoints_keep_the_state_of_every_slot() {
    for seed in 0..20 {
        let mut test_log = TestLog::new(seed);
        test_log.whole_slot_share = seed % 3 * 40;
        let mut compacted = 0;
        for _ in 0..12 {
            (0..1 + test_log.rng.below(3)).for_each(|_| test_log.write_random());
            let compact_all = test_log.rng.below(5) == 0;
            let keep_from_ms = if test_log.rng.below(3) == 0 { 1000 + test_log.rng.below(300) } else { u64::MAX };
            let outcome = test_log.checkpoint(compact_all, keep_from_ms, &mut HelpedPacer(seed % 4)).unwrap();
            assert_eq!(outcome.problems, []);
            assert!(test_log.segments.is_empty());
            compacted += outcome.compacted_slots;
            test_log.check(&test_log.tablespace.current());
        }
        test_log.check(&open(&test_log.disk.after_crash(seed)).current());
        assert!(compacted > 0);
    }
}

#[test]
fn helpers_write_the_same_logs() {
    let logs_after = |helpers| {
        let mut test_log = TestLog::new(7);
        for round in 0..6 {
            let commands: Vec<_> = (0..1500)
                .map(|number| (slot(number % 150 * 7), test_commands::random_command(&mut test_log.rng, 40)))
                .collect();
            test_log.write(&commands);
            let outcome = test_log.checkpoint(round % 3 == 1, u64::MAX, &mut HelpedPacer(helpers)).unwrap();
            assert_eq!((outcome.records, outcome.problems), (1500, vec![]));
        }
        let version = test_log.tablespace.current();
        test_log.check(&version);
        // The places in the files can differ, because a helper can delay the reuse of an extent.
        version.slot_logs().map(|(slot, log)| (slot, SlotLog { extents: vec![], ..log.clone() })).collect::<Vec<_>>()
    };
    logs_after(3).iter().zip(logs_after(0)).for_each(|(helped, alone)| assert_eq!(*helped, alone));
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    let mut crashes = 0;
    for seed in 0..12 {
        let mut test_log = TestLog::new(seed);
        for round in 0..5 {
            test_log.write_random();
            let (disk, segments) = (test_log.disk.clone(), test_log.segments.clone());
            let mut rng = Rng::from_seed(seed * 100 + round);
            let mut pacer = CrashingPacer(&disk, &mut rng, Vec::new());
            test_log.checkpoint(round % 2 == 1, u64::MAX, &mut pacer).unwrap();
            for crashed in pacer.2 {
                crashes += 1;
                let tablespace = open(&crashed);
                check(&tablespace.current(), &segments, &test_log.model);
                let options =
                    CheckpointOptions { segments: &segments, compact_all: rng.below(2) == 0, keep_from_ms: u64::MAX };
                new_checkpointer(&tablespace, None)
                    .run(&options, &TestJournal(segments.clone()), &mut NoPacer)
                    .unwrap();
                check(&tablespace.current(), &[], &test_log.model);
                check(&open(&crashed.after_crash(seed)).current(), &[], &test_log.model);
            }
        }
    }
    assert!(crashes > 50, "{crashes}");
}

#[test]
fn a_checkpoint_can_be_repeated_after_any_failure() {
    use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
    let mut failures = 0;
    for operation in [Create, Rename, Sync, SyncDirectory, Write] {
        for skip in 0..5 {
            let mut test_log = TestLog::new(skip);
            for round in 0..4 {
                test_log.write_random();
                let error = if round % 2 == 0 { libc::EIO } else { libc::ENOSPC };
                test_log.disk.plan_failure(operation, skip, 1, error);
                let outcome = test_log.checkpoint(round == 2, u64::MAX, &mut NoPacer);
                test_log.disk.clear_failures();
                test_log.check(&test_log.tablespace.current());
                test_log.check(&open(&test_log.disk.after_crash(skip)).current());
                if outcome.is_err() {
                    failures += 1;
                    assert!(!test_log.segments.is_empty());
                    if round == 1 {
                        test_log.write_random();
                    }
                    test_log.checkpoint_all();
                    assert!(test_log.segments.is_empty());
                    test_log.check(&open(&test_log.disk.after_crash(skip + 1)).current());
                }
            }
        }
    }
    assert!(failures > 20, "{failures}");
}

#[test]
fn a_gap_stops_only_its_slot_and_keeps_the_segments() {
    let mut test_log = TestLog::new(1);
    let set = |number: u16| (slot(number), vec![b"SET".to_vec(), b"a".to_vec(), b"1".to_vec()]);
    test_log.write(&[set(1), set(2)]);
    test_log.write(&[set(2), set(2)]);
    test_log.write(&[set(1), set(2)]);
    let missing = test_log.segments.remove(1);
    let outcome = test_log.checkpoint_all();
    let gap = SlotProblem::MissingRecord { slot: slot(2), expected: 2, found: 4 };
    assert_eq!(outcome.problems, std::slice::from_ref(&gap));
    assert_eq!(gap.to_string(), "slot 2: record 2 is missing, the next in the journal is 4");
    assert_eq!(test_log.segments.len(), 2);
    let version = test_log.tablespace.current();
    assert_eq!((version.slot_log(slot(1)).last_sequence, version.slot_log(slot(2)).last_sequence), (2, 0));
    test_log.segments.insert(1, missing);
    assert_eq!(test_log.checkpoint_all().problems, []);
    assert!(test_log.segments.is_empty());
    test_log.check(&test_log.tablespace.current());
}

#[test]
fn superseded_records_are_counted_and_left_out() {
    let mut test_log = TestLog::new(1);
    let set = |key: &[u8]| (slot(1), vec![b"SET".to_vec(), key.to_vec(), b"1".to_vec()]);
    test_log.write(&[set(b"a"), set(b"b"), set(b"a"), set(b"a")]);
    // The commands use random databases, so the number of superseded records varies.
    let outcome = test_log.checkpoint_all();
    let left = test_log.tablespace.current().slot_log(slot(1)).records;
    assert_eq!((outcome.records, outcome.superseded), (4, 4 - left));
    assert_eq!(test_log.tablespace.current().slot_log(slot(1)).last_sequence, 4);
}

#[test]
fn compaction_waits_until_enough_records_are_superseded() {
    let value = vec![b'v'; 900];
    let set = |key: u64| (slot(1), vec![b"SET".to_vec(), key.to_string().into_bytes(), value.clone()]);
    for (alive, expected) in [(Some(20), 0), (Some(13), 1), (None, 1)] {
        let mut test_log = TestLog::new(1);
        test_log.checkpointer = new_checkpointer(&test_log.tablespace, alive);
        test_log.write(&(0..4).map(set).collect::<Vec<_>>());
        assert_eq!(test_log.checkpoint_all().compacted_slots, 0);
        test_log.write(&(4..20).map(set).collect::<Vec<_>>());
        assert_eq!(test_log.checkpoint_all().compacted_slots, expected, "{alive:?}");
        let log = test_log.tablespace.current().slot_log(slot(1)).clone();
        assert_eq!(log.compacted_bytes, if expected == 1 { log.bytes } else { 0 });
        test_log.check(&test_log.tablespace.current());
    }
}

/// The checkpoint does not repair the damaged slot log, but the journal can be released.
#[test]
fn a_damaged_log_is_extended_and_reported() {
    let mut test_log = TestLog::new(1);
    let set = |key: u8| (slot(1), vec![b"SET".to_vec(), vec![key], vec![b'v'; 100]]);
    test_log.write(&[set(1)]);
    test_log.checkpoint_all();
    let mut bytes = test_log.disk.read_file(&tablespace_file_name(0));
    bytes[4096 + 50] ^= 1;
    test_log.disk.write_file(&tablespace_file_name(0), &bytes);
    test_log.tablespace = open(&test_log.disk);
    test_log.checkpointer = new_checkpointer(&test_log.tablespace, None);
    test_log.write(&[set(2)]);
    let outcome = test_log.checkpoint(true, u64::MAX, &mut NoPacer).unwrap();
    assert!(
        matches!(&outcome.problems[..], [SlotProblem::SlotLog(fault)] if fault.slot == slot(1)),
        "{:?}",
        outcome.problems
    );
    assert_eq!((outcome.appended_slots, test_log.segments.len()), (1, 0));
    let version = test_log.tablespace.current();
    assert_eq!((version.slot_log(slot(1)).records, version.slot_log(slot(1)).last_sequence), (2, 2));
    assert!(version.read_log(slot(1), &mut Vec::new()).unwrap().check_all().is_err());
}

/// Commands that cannot be replayed.
struct UnknownCommands;

impl EffectClassifier for UnknownCommands {
    fn classify<'a>(&self, _: EncodedEffect<'a>) -> EffectClass<'a> {
        EffectClass::WholeSlot
    }
}

impl HistoryRebuilder for UnknownCommands {
    fn rebuild(
        &mut self,
        _: SlotId,
        _: &mut dyn Iterator<Item = Record<'_>>,
        _: &mut dyn FnMut(u16, &[&[u8]]),
    ) -> Result<(), String> {
        Err("no such command".to_owned())
    }
}

#[test]
fn records_that_cannot_be_replayed_are_appended_and_reported() {
    let mut test_log = TestLog::new(1);
    let hasher = KeyHasher::from_seed(3, 4);
    let alive = Arc::new(FixedKeyCount(None));
    test_log.checkpointer =
        Checkpointer::new(test_log.tablespace.clone(), Arc::new(UnknownCommands), || UnknownCommands, alive, hasher);
    test_log.write(&[(slot(5), vec![b"SET".to_vec(), b"a".to_vec(), b"1".to_vec()])]);
    for helpers in [2, 0] {
        let outcome = test_log.checkpoint(true, u64::MAX, &mut HelpedPacer(helpers)).unwrap();
        assert_eq!(outcome.problems[0].to_string(), "slot 5: its log cannot be compacted: no such command");
        assert!(test_log.segments.is_empty());
        test_log.check(&test_log.tablespace.current());
    }
}

#[test]
fn slots_of_a_missing_file_keep_their_segments() {
    let mut test_log = TestLog::new(1);
    let set = |number: u16| (slot(number), vec![b"SET".to_vec(), b"a".to_vec(), b"1".to_vec()]);
    test_log.write(&[set(1)]);
    test_log.checkpoint_all();
    test_log.disk.remove(&tablespace_file_name(0)).unwrap();
    test_log.tablespace = open(&test_log.disk);
    test_log.checkpointer = new_checkpointer(&test_log.tablespace, None);
    test_log.write(&[set(1), set(2)]);
    test_log.write(&[set(2)]);
    let outcome = test_log.checkpoint_all();
    assert!(matches!(outcome.problems[..], [SlotProblem::SlotLog(_)]));
    assert_eq!(test_log.segments.len(), 1);
    assert_eq!(test_log.tablespace.current().slot_log(slot(2)).last_sequence, 2);
}
