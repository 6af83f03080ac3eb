//! Tests of record files on the simulated disk: a crash and an error at each step, and random changes of the bytes.

use parking_lot::Mutex;

use super::*;
use crate::simulated_disk::{DiskOperation, SimulatedDisk};
use cairn_base::random::Rng;

const RESERVED_BYTES: usize = 4096;
const RECORDS: usize = 6;

fn open(disk: &SimulatedDisk) -> io::Result<(RecordFile, Option<String>)> {
    RecordFile::open(disk, "file", "salt", RESERVED_BYTES)
}

/// Returns a text of several sectors.
fn text(number: usize) -> String {
    format!("{number} ").repeat(300 + 100 * number)
}

/// Returns the number of the last valid text, or 0 if there is none.
fn last_number(disk: &SimulatedDisk) -> usize {
    let last = open(disk).unwrap().1;
    last.map_or(0, |last| (1..=RECORDS).find(|number| text(*number) == last).expect("a text that was appended"))
}

/// The numbers of the last texts that must survive a kill and a power failure.
#[derive(Clone, Copy, Default)]
struct Promised {
    appended: usize,
    committed: usize,
}

fn assert_survives(disk: &SimulatedDisk, promised: Promised) {
    assert!(last_number(&disk.after_kill()) >= promised.appended);
    assert!((0..8).all(|seed| last_number(&disk.after_crash(seed)) >= promised.committed));
}

/// Appends the texts, commits every second one, and checks crashes before each step. Returns the number of errors.
fn run(failure: Option<(DiskOperation, u64)>, restarts_after_error: bool) -> usize {
    let (disk, promised) = (SimulatedDisk::new(1, 64 << 10), Arc::new(Mutex::new(Promised::default())));
    let (observed, so_far) = (disk.clone(), promised.clone());
    disk.set_observer(move |_| assert_survives(&observed, *so_far.lock()));
    if let Some((operation, skip)) = failure {
        disk.plan_failure(operation, skip, 1, libc::EIO);
    }
    let mut errors = 0;
    let mut file = open(&disk).inspect_err(|_| errors += 1).or_else(|_| open(&disk)).unwrap().0;
    for number in 1..=RECORDS {
        let mut stored = file.append(&text(number)).map(|()| promised.lock().appended = number);
        if number % 2 == 0 {
            stored = stored.and_then(|()| file.commit()).map(|()| promised.lock().committed = number);
        }
        errors += usize::from(stored.is_err());
        if stored.is_err() && restarts_after_error {
            file = open(&disk).unwrap().0;
        }
    }
    assert_survives(&disk, *promised.lock());
    errors
}

#[test]
fn a_crash_at_each_step_keeps_the_promised_records() {
    assert_eq!(run(None, false), 0);
}

#[test]
fn an_error_at_each_step_hides_no_later_record() {
    use DiskOperation::{Create, Sync, SyncDirectory, Write};
    // The first write only reserves space, and the second one repairs the file.
    assert_eq!(run(Some((Write, 0)), false), 0);
    for (operation, skips) in [(Create, 0..1), (SyncDirectory, 0..1), (Write, 1..8), (Sync, 0..3)] {
        for (skip, restarts) in skips.flat_map(|skip| [(skip, false), (skip, true)]) {
            assert_eq!(run(Some((operation, skip)), restarts), 1, "{operation:?} {skip}");
        }
    }
}

#[test]
fn a_second_commit_writes_what_the_failed_one_has_dropped() {
    let disk = SimulatedDisk::new(1, 64 << 10);
    let mut file = open(&disk).unwrap().0;
    file.append(&text(RECORDS)).unwrap();
    disk.plan_failure(DiskOperation::Sync, 0, 1, libc::EIO);
    assert!(file.commit().is_err() && file.commit().is_ok());
    assert_survives(&disk, Promised { appended: RECORDS, committed: RECORDS });
}

#[test]
fn records_after_a_gap_and_records_with_another_salt_do_not_count() {
    let disk = SimulatedDisk::new(1, 64 << 10);
    let mut file = open(&disk).unwrap().0;
    ["one", "two", "six"].iter().for_each(|text| file.append(text).unwrap());
    disk.open("file").unwrap().write_at(b"x", 20).unwrap();
    let (mut file, last) = open(&disk).unwrap();
    assert_eq!(last.as_deref(), Some("one"));
    file.append("ten").unwrap();
    assert!(disk.read_file("file")[24..].iter().all(|byte| *byte == 0));
    assert_eq!(RecordFile::open(&disk, "file", "other", 0).unwrap().1, None);
    file.clear("salt".into()).unwrap();
    assert_eq!(open(&disk).unwrap().1, None);
    assert_eq!(file.append("a\0").unwrap_err().kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn the_reserved_space_takes_records_on_a_full_disk() {
    let disk = SimulatedDisk::new(1, 64 << 10);
    drop(open(&disk));
    disk.set_capacity(disk.used_bytes());
    let mut file = open(&disk).unwrap().0;
    file.append(&text(1)).and_then(|()| file.commit()).unwrap();
    assert!(file.append(&"x".repeat(RESERVED_BYTES)).is_err());
    file.append(&text(2)).unwrap();
    assert_survives(&disk, Promised { appended: 2, committed: 1 });
}

#[test]
fn a_crash_leaves_the_old_or_the_new_record_of_an_overwrite() {
    let (disk, long) = (SimulatedDisk::new(1, 64 << 10), "x".repeat(SECTOR_BYTES - CHECKSUM_DIGITS - 2));
    disk.write_file("file", &encode("", &long).unwrap());
    overwrite(&disk, "file", "short").unwrap();
    let texts = |disk: SimulatedDisk| decode("", &disk.read_file("file")).collect::<String>();
    assert_eq!(texts(disk.after_kill()), "short");
    assert!((0..20).map(|seed| texts(disk.after_crash(seed))).all(|found| found == "short" || found == long));
}

#[test]
fn a_changed_byte_ends_the_file_before_its_record() {
    // The checksum is the CRC32 of "123456789".
    assert_eq!(encode("1234", "56789").unwrap(), b"cbf4392656789\0\0");
    for seed in 0..500 {
        let mut rng = Rng::from_seed(seed);
        let texts: Vec<String> = (0..1 + rng.below(5)).map(|_| "ä\n".repeat(rng.below(9) as usize)).collect();
        let (mut content, mut ends) = (Vec::new(), Vec::new());
        for text in &texts {
            content.extend(encode("salt", text).unwrap());
            content.pop();
            ends.push(content.len());
        }
        assert!(decode("salt", &content).eq(&texts), "seed {seed}");
        let at = rng.below(content.len() as u64) as usize;
        content[at] ^= 1 + rng.below(255) as u8;
        let intact = ends.iter().take_while(|end| **end <= at).count();
        assert!(decode("salt", &content).eq(&texts[..intact]), "seed {seed}");
    }
}
