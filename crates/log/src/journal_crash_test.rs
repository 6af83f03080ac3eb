//! Tests the journal on a simulated disk, with random appends, transactions, rotations, syncs, releases and disk
//! errors. Each server is ended by a power failure or a kill. The next server continues with the same disk.
//!
//! After each end, the records of each slot must have no gap and must include all durable records. Recovery must find
//! all parts of a transaction or none. Recovery must not report any damage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::fsync::FsyncPolicy;
use super::journal::{Journal, JournalHeads, JournalOptions};
use super::journal_health::{JournalError, JournalState};
use super::journal_recovery::{ExpectedJournal, RecoveredJournal, RecoveryMode, recover_journal};
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::simulated_disk::{DiskOperation, SimulatedDisk};
use super::space::Purpose;
use super::storage::Storage;
use super::transaction::{SlotChange, TransactionBuffer};
use cairn_base::key_slot::SlotId;
use cairn_base::random::Rng;

const SLOTS: usize = 6;
const LANES: usize = 3;
const SEGMENT_BYTES: usize = 8 << 10;

/// Slot and sequence number of each part of a transaction.
type TransactionParts = Vec<(usize, u64)>;

/// Expected state.
#[derive(Default)]
struct TestModel {
    /// Last sequence number of each slot. Each mutex is the lock of a slot.
    last_sequences: [Mutex<u64>; SLOTS],
    /// For each slot, the highest sequence number that is certainly durable.
    durable: Mutex<[u64; SLOTS]>,
    transactions: Mutex<Vec<TransactionParts>>,
    manifest: Mutex<TestManifest>,
}

/// The parts of a manifest that recovery needs.
#[derive(Clone, Default)]
struct TestManifest {
    heads: Vec<u64>,
    last_segment: u64,
    checkpointed: BTreeMap<usize, u64>,
}

fn slot(number: usize) -> SlotId {
    SlotId::new(number as u16).unwrap()
}

impl TestModel {
    fn checkpoint(&self, journal: &Journal, segments: &[Arc<Segment>]) {
        let JournalHeads { numbers, last_segment } = journal.heads(segments);
        let mut manifest = self.manifest.lock();
        for (_, record) in segments.iter().flat_map(|segment| segment.records()) {
            if let Some(slot) = record.header.slot {
                let last = manifest.checkpointed.entry(slot.index()).or_default();
                *last = record.header.sequence.max(*last);
            }
        }
        (manifest.heads, manifest.last_segment) = (numbers, last_segment);
        drop(manifest);
        journal.release(segments);
    }

    /// Appends random changes, as a worker does.
    fn run_worker(&self, journal: &Journal, lane: usize, seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let mut parts = TransactionBuffer::default();
        for _ in 0..rng.below(300) {
            match journal.reserve(lane, 4096, Purpose::Write) {
                Ok(()) => {}
                Err(JournalError::Failed | JournalError::TooLarge) => return,
                Err(JournalError::Full | JournalError::Interrupted) => {
                    thread::sleep(Duration::from_millis(1));
                    continue;
                }
            }
            let longest = if rng.below(20) == 0 { 900 } else { 90 };
            let value = vec![b'v'; rng.below(longest) as usize];
            let arguments: &[&[u8]] = &[b"SET", b"k", &value];
            let change =
                |number, sequence| SlotChange { slot: slot(number), database: 0, sequence, time_ms: 1, arguments };
            let mut touched: Vec<usize> = (0..SLOTS).filter(|_| rng.below(4) == 0).collect();
            if touched.is_empty() || rng.below(3) > 0 {
                touched = vec![rng.below(SLOTS as u64) as usize];
            }
            let mut guards: Vec<_> =
                touched.iter().map(|number| (*number, self.last_sequences[*number].lock())).collect();
            let appended = if let [(number, sequence)] = &guards[..] {
                journal.append(lane, &change(*number, **sequence + 1))
            } else {
                parts.clear();
                guards.iter().for_each(|(number, sequence)| parts.push(&change(*number, **sequence + 1)));
                journal.append_transaction(lane, &parts)
            };
            // Memory would now have a change that the log does not have. So the server ends.
            if appended.is_err() {
                return;
            }
            guards.iter_mut().for_each(|(_, sequence)| **sequence += 1);
            if guards.len() > 1 {
                let transaction = guards.iter().map(|(number, sequence)| (*number, **sequence)).collect();
                self.transactions.lock().push(transaction);
            }
            let last: Vec<(usize, u64)> = guards.iter().map(|(number, sequence)| (*number, **sequence)).collect();
            drop(guards);
            if rng.below(10) == 0 && journal.wait_until_durable(journal.ticket(), Duration::from_secs(10)) == Ok(true) {
                let mut durable = self.durable.lock();
                last.iter().for_each(|(number, sequence)| durable[*number] = durable[*number].max(*sequence));
            }
            if rng.below(40) == 0
                && let Ok(segments) = journal.rotate()
                && rng.below(2) == 0
                && lane == 0
            {
                self.checkpoint(journal, &segments);
            }
        }
    }

    fn run_journal(&self, disk: &SimulatedDisk, found: Option<RecoveredJournal>, seed: u64) -> Option<Arc<Journal>> {
        let mut rng = Rng::from_seed(seed);
        let mut options = JournalOptions {
            segment_bytes: SEGMENT_BYTES,
            preallocate_bytes: [1024, SEGMENT_BYTES][rng.below(2) as usize],
            fsync_policy: [FsyncPolicy::Always, FsyncPolicy::EverySecond, FsyncPolicy::No][rng.below(3) as usize],
            spare_files_max: rng.below(4) as usize,
            fsync_period_ms: 1 + rng.below(3),
            ..JournalOptions::new(LANES)
        };
        let mut needs_checkpoint = false;
        if let Some(found) = found {
            options.first_segment = found.last_segment + 1;
            options.recovered_segments = found.segments;
            needs_checkpoint = !found.dropped.is_empty();
        }
        let recovered = options.recovered_segments.clone();
        let journal = Journal::create(Arc::new(disk.clone()), options).ok()?;
        if needs_checkpoint {
            self.checkpoint(&journal, &recovered);
        }
        drop(recovered);
        match rng.below(6) {
            0 => disk.plan_failure(DiskOperation::Sync, rng.below(20), 1, libc::EIO),
            1 => disk.plan_failure(DiskOperation::Write, rng.below(30), 1 + rng.below(9), libc::ENOSPC),
            2 => disk.plan_failure(DiskOperation::Write, rng.below(30), 1, libc::EIO),
            3 => disk.set_capacity(100 << 10),
            _ => {}
        }
        thread::scope(|scope| {
            for lane in 0..LANES {
                let (seed, journal) = (rng.next_u64(), &journal);
                scope.spawn(move || self.run_worker(journal, lane, seed));
            }
        });
        if rng.below(3) == 0 && journal.close().is_ok() {
            let slots = self.last_sequences.each_ref().map(|sequence| *sequence.lock());
            *self.durable.lock() = slots;
        }
        Some(journal)
    }

    /// Recovers the journal and checks the result. Then changes the model to the state that recovery found.
    fn check_recovered(&self, disk: &SimulatedDisk, seed: u64) -> RecoveredJournal {
        let manifest = self.manifest.lock().clone();
        let expected =
            ExpectedJournal { heads: &manifest.heads, last_segment: manifest.last_segment, segment_ends: &[] };
        let checkpointed = |slot: SlotId| manifest.checkpointed.get(&slot.index()).copied().unwrap_or(0);
        let before = recover_journal(disk, expected, &checkpointed, RecoveryMode::Check);
        let before = before.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let found = recover_journal(disk, expected, &checkpointed, RecoveryMode::Open);
        let found = found.unwrap_or_else(|error| panic!("seed {seed}, after a check: {error}"));
        assert_eq!((before.index.len(), &before.truncations), (found.index.len(), &found.truncations), "seed {seed}");
        assert!(found.damaged_slots.is_empty(), "seed {seed}: {:?}", found.damaged_slots);
        let mut last = [0; SLOTS];
        for (number, last) in last.iter_mut().enumerate() {
            *last = checkpointed(slot(number));
            for record in found.index.records(slot(number)) {
                *last += 1;
                assert_eq!(record.header.sequence, *last, "seed {seed}, slot {number}");
            }
            let given = *self.last_sequences[number].lock();
            let durable = self.durable.lock()[number];
            assert!(*last <= given, "seed {seed}, slot {number}: {last} of {given}");
            assert!(*last >= durable, "seed {seed}, slot {number}: {last} found, {durable} was durable");
        }
        let mut transactions = self.transactions.lock();
        transactions.retain(|transaction| {
            let present = transaction.iter().filter(|(number, sequence)| last[*number] >= *sequence).count();
            assert!(present == 0 || present == transaction.len(), "seed {seed}: {present} of {transaction:?}");
            present > 0
        });
        for (number, last) in last.into_iter().enumerate() {
            *self.last_sequences[number].lock() = last;
        }
        found
    }
}

fn run_seed(seed: u64) -> (usize, usize) {
    let mut rng = Rng::from_seed(seed);
    let model = TestModel::default();
    let mut disk = SimulatedDisk::new(seed, 32 << 10);
    let mut found = None;
    let mut counts = (0, 0);
    for _ in 0..3 {
        let journal = model.run_journal(&disk, found.take(), rng.next_u64());
        let is_kill = rng.below(4) == 0;
        let failed = journal.as_ref().is_some_and(|journal| matches!(journal.state(), JournalState::Failed(_)));
        // The threads of the journal still run, as in a real power failure.
        disk = if is_kill { disk.after_kill() } else { disk.after_crash(rng.next_u64()) };
        drop(journal);
        let recovered = model.check_recovered(&disk, seed);
        if is_kill && !failed {
            // A kill loses no data. Recovery may report a truncation from an earlier crash again, but with 0 dropped
            // bytes.
            let lost: usize = recovered
                .truncations
                .iter()
                .map(|truncation| truncation.dropped_bytes + truncation.dropped_records)
                .sum();
            assert_eq!((lost, recovered.dropped_records), (0, 0), "seed {seed}: {:?}", recovered.truncations);
        }
        counts.0 += recovered.truncations.len();
        counts.1 += recovered.dropped_records;
        found = Some(recovered);
    }
    // Recovery must remove all unused files.
    let names = disk.file_names().unwrap();
    assert!(!names.iter().any(|name| name.starts_with("spare-")), "{names:?}");
    counts
}

#[test]
fn no_crash_loses_durable_records() {
    let first = std::env::var("CAIRN_SEED").ok().and_then(|seed| seed.parse().ok());
    if let Some(seed) = first {
        run_seed(seed);
        return;
    }
    // The runs mostly wait, so several of them run in parallel.
    const THREADS: u64 = 16;
    const SEEDS: u64 = 400;
    let (mut truncations, mut dropped) = (0, 0);
    thread::scope(|scope| {
        let runs = |from| (from..SEEDS).step_by(THREADS as usize).map(run_seed).collect::<Vec<_>>();
        let threads: Vec<_> = (0..THREADS).map(|from| scope.spawn(move || runs(from))).collect();
        for (run_truncations, run_dropped) in threads.into_iter().flat_map(|thread| thread.join().expect("a run")) {
            truncations += run_truncations;
            dropped += run_dropped;
        }
    });
    assert!(truncations > 100 && dropped > 10, "{truncations} truncations, {dropped} records dropped");
}

/// When a file is used again, a crash can leave old records in every sector that was not synced. Old records can even
/// be in front of new ones.
#[test]
fn old_content_of_a_file_is_not_reported_as_damage() {
    let mut stale_fronts = 0;
    for seed in 0..180 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimulatedDisk::new(seed, 16 << 10);
        let options = JournalOptions {
            segment_bytes: 4096,
            preallocate_bytes: 1024,
            fsync_policy: FsyncPolicy::No,
            spare_files_max: 4,
            ..JournalOptions::new(1)
        };
        let journal = Journal::create(Arc::new(disk.clone()), options).unwrap();
        let mut sequence = 0;
        let mut append = || {
            for _ in 0..12 {
                let mut parts = TransactionBuffer::default();
                for _ in 0..1 + rng.below(4) {
                    sequence += 1;
                    let arguments: &[&[u8]] = &[b"SET", b"k", &[b'v'; 60][..rng.below(60) as usize]];
                    parts.push(&SlotChange { slot: slot(0), database: 0, sequence, time_ms: 1, arguments });
                }
                journal.append_transaction(0, &parts).unwrap();
            }
            sequence
        };
        let (mut heads, mut checkpointed) = (journal.heads(&[]), 0);
        for _ in 0..8 {
            checkpointed = append();
            assert_eq!(journal.wait_until_durable(journal.ticket(), Duration::from_secs(60)), Ok(true), "seed {seed}");
            let segments = journal.rotate().unwrap();
            heads = journal.heads(&segments);
            journal.release(&segments);
        }
        let given = append();
        let expected = ExpectedJournal { heads: &heads.numbers, last_segment: heads.last_segment, segment_ends: &[] };
        for crash in 0..20 {
            let found = recover_journal(&disk.after_crash(crash), expected, &|_| checkpointed, RecoveryMode::Open);
            let found = found.unwrap_or_else(|error| panic!("seed {seed}, crash {crash}: {error}"));
            assert!(found.damaged_slots.is_empty(), "seed {seed}, crash {crash}: {:?}", found.damaged_slots);
            let kept = found.index.records(slot(0)).count() as u64;
            assert!(checkpointed + kept <= given, "seed {seed}, crash {crash}: {kept} records");
            stale_fronts += found
                .truncations
                .iter()
                .filter(|truncation| truncation.offset == SEGMENT_HEADER_BYTES && truncation.fault.is_some())
                .count();
        }
    }
    assert!(stale_fronts > 50, "{stale_fronts}");
}
