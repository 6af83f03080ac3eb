//! Tests of the journal on a simulated disk.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;

use super::super::record::RecordKind;
use super::super::segment::segment_file_name;
use super::super::simulated_disk::{DiskOperation, SimulatedDisk};
use super::super::slot_index::SlotIndex;
use super::*;
use cairn_base::clock;
use cairn_base::key_slot::SlotId;

const FILE_BYTES: usize = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

fn wait_until(mut condition: impl FnMut() -> bool) {
    let began = clock::ticks();
    while !condition() {
        assert!(Duration::from_nanos(clock::ticks().nanos_since(began)) < TIMEOUT);
        thread::sleep(Duration::from_millis(1));
    }
}

fn journal(disk: &SimulatedDisk, change: impl FnOnce(&mut JournalOptions)) -> Arc<Journal> {
    let mut options = JournalOptions {
        segment_bytes: 16 << 10,
        preallocate_bytes: 4 << 10,
        fsync_policy: FsyncPolicy::No,
        spare_files_max: 2,
        ..JournalOptions::new(2)
    };
    change(&mut options);
    Journal::create(Arc::new(disk.clone()), options).unwrap()
}

fn slot(number: u16) -> SlotId {
    SlotId::new(number).unwrap()
}

fn append(journal: &Journal, lane: usize, number: u16, sequence: u64) -> Result<(), JournalError> {
    let arguments: &[&[u8]] = &[b"SET", b"key", &[b'v'; 50]];
    journal.append(lane, &SlotChange { slot: slot(number), database: 0, sequence, time_ms: 1, arguments })
}

fn effects(segments: &[Arc<Segment>]) -> Vec<(u16, u64)> {
    let records = segments.iter().flat_map(|segment| segment.records());
    let effects = records.filter(|(_, record)| record.header.kind == RecordKind::Effect);
    effects.map(|(_, record)| (record.header.slot.unwrap().number(), record.header.sequence)).collect()
}

#[test]
fn a_rotation_returns_all_earlier_changes_and_no_others() {
    let disk = SimulatedDisk::new(1, FILE_BYTES);
    let journal = journal(&disk, |_| {});
    assert!(journal.rotate().unwrap().is_empty());
    append(&journal, 0, 5, 1).unwrap();
    append(&journal, 1, 5, 2).unwrap();
    append(&journal, 0, 6, 1).unwrap();
    let first = journal.rotate().unwrap();
    assert_eq!(effects(&first), [(5, 1), (6, 1), (5, 2)]);
    append(&journal, 1, 5, 3).unwrap();
    assert_eq!(effects(&first), [(5, 1), (6, 1), (5, 2)]);
    // Lane 0 has no new changes, so its segment is not sealed.
    let second = journal.rotate().unwrap();
    assert_eq!((second.len(), effects(&second).len()), (3, 4));
    let index = SlotIndex::build(&second, &mut || ());
    let sequences: Vec<_> = index.records(slot(5)).map(|record| record.header.sequence).collect();
    assert_eq!((sequences, index.len()), (vec![1, 2, 3], 4));
    assert_eq!(index.slots().collect::<Vec<_>>(), [slot(5), slot(6)]);
    let (bytes, epoch) = index.raw_records(slot(6)).next().unwrap();
    assert!(matches!(record::read(bytes, epoch), record::RecordReadResult::Valid(_, total) if total == bytes.len()));

    let heads = journal.heads(&[]);
    assert_eq!(heads.numbers.len(), 2);
    let after = journal.heads(&second);
    assert!(after.numbers.len() == 2 && !after.numbers.iter().any(|number| heads.numbers.contains(number)));
    assert!(after.last_segment >= *after.numbers.iter().max().unwrap());
    assert!(journal.unreleased_bytes() > 0);
    // The second segment of the lane cannot be removed before the first.
    let of_lane_1: Vec<_> = second.iter().filter(|segment| segment.lane() == 1).cloned().collect();
    journal.release(&of_lane_1[1..]);
    assert!(disk.file_names().unwrap().contains(&segment_file_name(of_lane_1[1].number())));
    journal.release(&second);
    let names = disk.file_names().unwrap();
    assert!(!second.iter().any(|segment| names.contains(&segment_file_name(segment.number()))), "{names:?}");
    assert_eq!(journal.heads(&[]), JournalHeads { last_segment: journal.heads(&[]).last_segment, ..after });
    assert!(journal.rotate().unwrap().is_empty());
}

#[test]
fn released_files_are_used_again() {
    let disk = SimulatedDisk::new(2, FILE_BYTES);
    let journal = journal(&disk, |options| options.lanes = 1);
    for round in 0..20 {
        for sequence in 0..300 {
            append(&journal, 0, 9, round * 300 + sequence + 1).unwrap();
        }
        let segments = journal.rotate().unwrap();
        let found: Vec<_> = effects(&segments).into_iter().map(|(_, sequence)| sequence).collect();
        assert_eq!(found, (round * 300 + 1..=round * 300 + 300).collect::<Vec<_>>());
        journal.release(&segments);
    }
    assert!(disk.file_names().unwrap().len() < 8, "{:?}", disk.file_names());
    let appended = 20 * 300 * 96;
    assert!(journal.appended_bytes() >= appended && journal.appended_bytes() < appended + 20 * 3 * 400);
    journal.close().unwrap();
}

#[test]
fn a_large_transaction_gets_a_larger_segment() {
    let disk = SimulatedDisk::new(3, FILE_BYTES);
    let journal = journal(&disk, |_| {});
    let mut parts = TransactionBuffer::default();
    let value = vec![b'x'; 10_000];
    for number in 1..4 {
        let arguments: &[&[u8]] = &[b"SET", b"k", &value];
        parts.push(&SlotChange { slot: slot(number), database: 0, sequence: 1, time_ms: 1, arguments });
    }
    append(&journal, 0, 1, 1).unwrap();
    journal.reserve(0, parts.bytes(), Purpose::Write).unwrap();
    journal.append_transaction(0, &parts).unwrap();
    append(&journal, 0, 1, 2).unwrap();
    let segments = journal.rotate().unwrap();
    assert_eq!(effects(&segments), [(1, 1), (1, 1), (2, 1), (3, 1), (1, 2)]);
    assert_eq!(segments[1].previous(), segments[0].number());
    assert_eq!(journal.reserve(0, 5 << 30, Purpose::Write), Err(JournalError::TooLarge));
    assert!(journal.is_running());
}

#[test]
fn a_passing_error_refuses_changes_until_it_ends() {
    use DiskOperation::{Create, Write};
    for (operation, error_number) in
        [(Create, libc::EMFILE), (Create, libc::ENFILE), (Write, libc::EAGAIN), (Write, libc::EIO)]
    {
        let disk = SimulatedDisk::new(4, FILE_BYTES);
        let journal = journal(&disk, |options| options.lanes = 1);
        disk.plan_failure(operation, 0, u64::MAX, error_number);
        let mut sequence = 0;
        while journal.reserve(0, 96, Purpose::Write).is_ok() {
            sequence += 1;
            append(&journal, 0, 1, sequence).unwrap();
            assert!(sequence < 10_000);
        }
        assert!(matches!(journal.state(), JournalState::Interrupted(_)));
        disk.clear_failures();
        wait_until(|| journal.reserve(0, 96, Purpose::Write).is_ok());
        append(&journal, 0, 1, sequence + 1).unwrap();
        assert_eq!(effects(&journal.rotate().unwrap()).len() as u64, sequence + 1);
    }
}

#[test]
fn a_full_disk_refuses_changes_until_there_is_space() {
    let disk = SimulatedDisk::new(4, FILE_BYTES);
    let journal = journal(&disk, |options| options.lanes = 1);
    disk.set_capacity(40 << 10);
    let mut sequence = 0;
    while journal.reserve(0, 96, Purpose::Write).is_ok() {
        sequence += 1;
        append(&journal, 0, 1, sequence).unwrap();
        assert!(sequence < 10_000);
    }
    assert_eq!(journal.state(), JournalState::Full);
    // The reserved change was accepted. When there is space again, the journal must return to normal and have all
    // changes.
    disk.set_capacity(u64::MAX);
    wait_until(|| journal.is_running());
    journal.reserve(0, 96, Purpose::Write).unwrap();
    append(&journal, 0, 1, sequence + 1).unwrap();
    assert_eq!(effects(&journal.rotate().unwrap()).len() as u64, sequence + 1);
}

#[test]
fn a_large_change_needs_space_for_its_checkpoint_too() {
    let disk = SimulatedDisk::new(4, FILE_BYTES);
    let journal = journal(&disk, |options| options.lanes = 1);
    wait_until(|| journal.core.preallocator.is_sleeping());
    let free_bytes = 96 << 10;
    disk.set_capacity(disk.total_bytes().unwrap() - disk.free_bytes().unwrap() + free_bytes);
    assert_eq!(journal.reserve(0, 50 << 10, Purpose::Write), Err(JournalError::Full));
    assert_eq!(disk.free_bytes().unwrap(), free_bytes);
    wait_until(|| journal.reserve(0, 20 << 10, Purpose::Write).is_ok());
}

fn used_bytes(disk: &SimulatedDisk) -> u64 {
    disk.total_bytes().unwrap() - disk.free_bytes().unwrap()
}

/// Reserves 3 MB in a new journal. Also returns the used bytes of the disk before the reservation.
fn journal_with_large_reservation() -> (SimulatedDisk, Arc<Journal>, u64) {
    let disk = SimulatedDisk::new(4, 4 << 20);
    let journal = journal(&disk, |options| (options.lanes, options.segment_bytes) = (1, 4 << 20));
    append(&journal, 0, 1, 1).unwrap();
    wait_until(|| journal.core.preallocator.is_sleeping());
    disk.set_capacity(64 << 20);
    let used_before = used_bytes(&disk);
    journal.reserve(0, 3 << 20, Purpose::Write).unwrap();
    (disk, journal, used_before)
}

#[test]
fn an_unused_reservation_frees_its_space() {
    let (disk, journal, used_before) = journal_with_large_reservation();
    assert!(used_bytes(&disk) > used_before + (2 << 20));
    journal.end_reservation(0);
    assert_eq!(used_bytes(&disk), used_before);

    // A rotation no longer needs this space, and the next large change gets a new check.
    disk.set_capacity(used_before + (2 << 20));
    append(&journal, 0, 1, 2).unwrap();
    assert_eq!(effects(&journal.rotate().unwrap()), [(1, 1), (1, 2)]);
    assert_eq!(journal.reserve(0, 3 << 20, Purpose::Write), Err(JournalError::Full));
}

#[test]
fn a_rotation_during_a_large_reservation_leaves_no_unused_space() {
    for (free_bytes, is_rotated) in [(32 << 20, true), (2 << 20, false)] {
        let (disk, journal, used_before) = journal_with_large_reservation();
        disk.set_capacity(used_bytes(&disk) + free_bytes);
        assert_eq!(journal.rotate().is_ok(), is_rotated);
        journal.end_reservation(0);
        assert!(used_bytes(&disk) < used_before + (1 << 20), "{free_bytes} free bytes");
    }
}

#[test]
fn the_headroom_ends_when_a_large_change_uses_it() {
    let disk = SimulatedDisk::new(4, 1 << 20);
    let journal = journal(&disk, |options| (options.lanes, options.segment_bytes) = (1, 1 << 20));
    wait_until(|| journal.core.preallocator.is_sleeping());
    let value = vec![b'v'; journal.core.lanes[0].0.lock().writer.available_bytes() - 150];
    journal.reserve(0, value.len() + 64, Purpose::Write).unwrap();
    disk.set_capacity(disk.total_bytes().unwrap() - disk.free_bytes().unwrap());
    let arguments: &[&[u8]] = &[b"SET", b"key", &value];
    journal.append(0, &SlotChange { slot: slot(1), database: 0, sequence: 1, time_ms: 1, arguments }).unwrap();

    assert_eq!(journal.reserve(0, 200, Purpose::Rest), Err(JournalError::Full));
    disk.set_capacity(1 << 30);
    wait_until(|| journal.reserve(0, 200, Purpose::Write).is_ok());
    append(&journal, 0, 1, 2).unwrap();
}

#[test]
fn a_rotation_allocates_no_space_for_a_refused_change() {
    let disk = SimulatedDisk::new(4, FILE_BYTES);
    let journal = journal(&disk, |options| options.lanes = 1);
    append(&journal, 0, 1, 1).unwrap();
    wait_until(|| journal.core.preallocator.is_sleeping());
    disk.set_capacity(32 << 10);
    assert_eq!(journal.reserve(0, 50 << 10, Purpose::Rest), Err(JournalError::Full));
    assert_eq!(effects(&journal.rotate().unwrap()), [(1, 1)]);
}

#[test]
fn an_idle_journal_accepts_changes_again_after_a_refused_one() {
    for error_number in [libc::ENOSPC, libc::EMFILE] {
        let disk = SimulatedDisk::new(4, FILE_BYTES);
        let journal = journal(&disk, |options| options.lanes = 1);
        wait_until(|| journal.core.preallocator.is_sleeping());
        // The change needs a new file, because it is larger than a segment.
        disk.plan_failure(DiskOperation::Create, 0, 1, error_number);
        assert!(journal.reserve(0, 20 << 10, Purpose::Write).is_err());
        wait_until(|| journal.is_running());
        journal.reserve(0, 20 << 10, Purpose::Write).unwrap();
    }
}

#[test]
fn an_append_that_finds_no_space_fails_the_journal() {
    let disk = SimulatedDisk::new(5, FILE_BYTES);
    let journal = journal(&disk, |options| options.lanes = 1);
    disk.set_capacity(0);
    let mut sequence = 0;
    while append(&journal, 0, 1, sequence + 1).is_ok() {
        sequence += 1;
    }
    assert!(matches!(journal.state(), JournalState::Failed(why) if why.contains("in memory but not in the log")));
    disk.set_capacity(u64::MAX);
    assert_eq!(append(&journal, 0, 1, sequence + 1), Err(JournalError::Failed));
    assert_eq!(journal.close(), Err(JournalError::Failed));
}

#[test]
fn a_rotation_fails_if_a_lane_has_no_space() {
    let disk = SimulatedDisk::new(6, FILE_BYTES);
    let journal = journal(&disk, |options| options.preallocate_bytes = 16 << 10);
    wait_until(|| journal.core.lanes.iter().all(|lane| lane.0.lock().next_file.is_some()));
    disk.plan_failure(DiskOperation::Write, 0, u64::MAX, libc::ENOSPC);
    for sequence in 1..=3 {
        append(&journal, 0, 1, sequence).unwrap();
        if sequence < 3 {
            journal.rotate().unwrap_or_default();
        }
    }
    assert!(journal.rotate().is_err());
    disk.clear_failures();
    wait_until(|| journal.is_running());
    assert_eq!(effects(&journal.rotate().unwrap()), [(1, 1), (1, 2), (1, 3)]);
}

#[test]
fn a_failed_sync_fails_the_journal() {
    let disk = SimulatedDisk::new(7, FILE_BYTES);
    let journal = journal(&disk, |options| options.fsync_policy = FsyncPolicy::Always);
    append(&journal, 0, 1, 1).unwrap();
    assert_eq!(journal.wait_until_durable(journal.ticket(), TIMEOUT), Ok(true));
    disk.plan_failure(DiskOperation::Sync, 0, 1, libc::EIO);
    append(&journal, 0, 1, 2).unwrap();
    assert_eq!(journal.wait_until_durable(journal.ticket(), TIMEOUT), Err(JournalError::Failed));
    assert_eq!(append(&journal, 0, 1, 3), Err(JournalError::Failed));
    assert_eq!(journal.reserve(0, 8, Purpose::Write), Err(JournalError::Failed));
    assert_eq!(journal.close(), Err(JournalError::Failed));
}

/// A waker that counts how often it is called.
struct WakeCounter(AtomicUsize);

impl std::task::Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn one_round_serves_all_waiting_tasks() {
    let disk = SimulatedDisk::new(8, FILE_BYTES);
    let journal = journal(&disk, |options| options.fsync_policy = FsyncPolicy::Always);
    disk.set_sync_delay(Duration::from_millis(30));
    append(&journal, 0, 1, 1).unwrap();
    let (first, began) = (journal.ticket(), clock::ticks());
    journal.request_fsync();
    let count = Arc::new(WakeCounter(AtomicUsize::new(0)));
    for sequence in 2..50 {
        append(&journal, 1, 1, sequence).unwrap();
        journal.register_waker(journal.ticket(), &Waker::from(Arc::clone(&count)));
        journal.request_fsync();
    }
    // On a busy machine, the appends can take longer than a round.
    let rounds_max = 3 + clock::ticks().nanos_since(began) / 30_000_000;
    wait_until(|| count.0.load(Ordering::SeqCst) == 48);
    assert!(journal.fsync_stats().rounds <= rounds_max, "{:?}", journal.fsync_stats());
    journal.register_waker(first, &Waker::from(Arc::clone(&count)));
    assert_eq!(count.0.load(Ordering::SeqCst), 49);
    assert_eq!(journal.wait_until_durable(journal.ticket(), TIMEOUT), Ok(true));
    // There are no new changes, so nothing is synced.
    let syncs = disk.sync_count();
    assert_eq!(journal.wait_until_durable(journal.ticket(), TIMEOUT), Ok(true));
    assert_eq!(disk.sync_count(), syncs);
}

#[test]
fn rotations_during_appends_return_prefixes() {
    const SLOTS: usize = 8;
    let disk = SimulatedDisk::new(9, FILE_BYTES);
    let journal = journal(&disk, |options| options.spare_files_max = 8);
    let sequences: Vec<Mutex<u64>> = (0..SLOTS).map(|_| Mutex::new(0)).collect();
    let is_done = std::sync::atomic::AtomicBool::new(false);
    let mut seen: HashMap<u16, u64> = HashMap::new();
    thread::scope(|scope| {
        for lane in 0..2 {
            let (journal, sequences, is_done) = (&journal, &sequences, &is_done);
            scope.spawn(move || {
                let mut rng = cairn_base::random::Rng::from_seed(lane as u64);
                while !is_done.load(Ordering::Relaxed) {
                    let number = rng.below(SLOTS as u64) as usize;
                    let mut sequence = sequences[number].lock();
                    *sequence += 1;
                    append(journal, lane, number as u16, *sequence).unwrap();
                }
            });
        }
        for _ in 0..200 {
            let segments = journal.rotate().unwrap();
            let index = SlotIndex::build(&segments, &mut || ());
            for slot in index.slots() {
                for record in index.records(slot) {
                    let last = seen.entry(slot.number()).or_default();
                    assert_eq!(record.header.sequence, *last + 1, "slot {}", slot.number());
                    *last += 1;
                }
            }
            drop(index);
            journal.release(&segments);
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert!(seen.values().sum::<u64>() > 200);
}
