//! Tests every case of the table in `journal_recovery.rs`, and flips every bit of a small journal.

use std::sync::Arc;

use super::*;
use crate::fsync::FsyncPolicy;
use crate::journal::{Journal, JournalOptions};
use crate::record::{self, RecordReadResult};
use crate::segment_image::SegmentImage;
use crate::simulated_disk::SimulatedDisk;
use crate::transaction::{SlotChange, TransactionBuffer};

const FILE_BYTES: usize = 64 << 10;

fn slot(number: u16) -> SlotId {
    SlotId::new(number).unwrap()
}

fn disk() -> SimulatedDisk {
    SimulatedDisk::new(1, FILE_BYTES)
}

fn open_with(disk: &SimulatedDisk, heads: &[u64], last_segment: u64) -> Result<RecoveredJournal, JournalRecoveryError> {
    let expected = ExpectedJournal { heads, last_segment, segment_ends: &[] };
    // Only the check sorts the journal in pieces. Both must find the same.
    let limits = PieceLimits { piece_bytes_max: 150, ..PieceLimits::of_process() };
    let checked = recover_journal_with(disk, expected, &|_| 0, RecoveryMode::Check, &limits);
    let opened = recover_journal(disk, expected, &|_| 0, RecoveryMode::Open);
    if let (Ok(checked), Ok(opened)) = (&checked, &opened) {
        assert_eq!((&checked.truncations, &checked.damaged_slots), (&opened.truncations, &opened.damaged_slots));
        assert_eq!((checked.index.len(), &checked.dropped), (opened.index.len(), &opened.dropped));
        assert!(opened.index.slots().all(|slot| checked.index.records(slot).eq(opened.index.records(slot))));
    }
    assert_eq!(checked.is_ok(), opened.is_ok());
    opened
}

fn open(disk: &SimulatedDisk) -> Result<RecoveredJournal, JournalRecoveryError> {
    open_with(disk, &[], 0)
}

fn sequences(recovered: &RecoveredJournal, number: u16) -> Vec<u64> {
    recovered.index.records(slot(number)).map(|record| record.header.sequence).collect()
}

/// Asserts that nothing was truncated, dropped or refused.
fn assert_clean(scan: &RecoveredJournal) {
    assert!(scan.truncations.is_empty() && scan.damaged_slots.is_empty() && scan.damaged_headers.is_empty());
    assert!(scan.dropped.is_empty() && scan.dropped_records == 0);
}

#[test]
fn clean_ends_and_several_lanes() {
    let disk = disk();
    let mut first = SegmentImage::new(1, 0, 0);
    first.add_change(5, 1);
    first.add_change(6, 1);
    first.add_synced();
    first.add_sealed(3);
    first.write_to(&disk);
    let mut second = SegmentImage::new(2, 1, 0);
    second.add_change(5, 2);
    second.add_change(5, 4);
    second.write_to(&disk);
    let mut third = SegmentImage::new(3, 0, 1);
    third.add_change(5, 3);
    third.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_clean(&found);
    assert_eq!((sequences(&found, 5), sequences(&found, 6)), (vec![1, 2, 3, 4], vec![1]));
    assert_eq!(found.segments.iter().map(|segment| segment.number()).collect::<Vec<_>>(), [1, 3, 2]);
    assert_eq!((found.segments[1].previous(), found.segments[1].lane(), found.last_segment), (1, 0, 3));
    // Records that are in the slot log are left out.
    let found = recover_journal(
        &disk,
        ExpectedJournal::default(),
        &|slot| if slot.number() == 5 { 2 } else { 0 },
        RecoveryMode::Open,
    );
    let found = found.unwrap();
    assert_eq!((sequences(&found, 5), sequences(&found, 6)), (vec![3, 4], vec![1]));
}

#[test]
fn a_torn_tail_is_truncated_and_does_not_come_back() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    image.add_synced();
    let torn = image.add_change(5, 2);
    let end = image.bytes.len();
    image.bytes[end - 10] ^= 1;
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    let fault = Some(RecordFault::Checksum(Some(slot(5))));
    // The last three bytes of the record are zeros.
    let bytes = end - torn - image.bytes.iter().rev().take_while(|byte| **byte == 0).count();
    assert_eq!(
        found.truncations,
        [Truncation { lane: 0, segment: 1, offset: torn, fault, dropped_bytes: bytes, dropped_records: 0 }]
    );
    assert_eq!((sequences(&found, 5), found.dropped), (vec![1], vec![]));
    assert!(found.truncations[0].to_string().contains("bad checksum"));
    assert_eq!(disk.after_crash(3).read_file(&segment_file_name(1)).len(), torn);
    assert_clean(&open(&disk).unwrap());
}

#[test]
fn a_hole_that_was_not_synced_is_truncated() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    let hole = image.add_change(5, 2);
    let behind = image.add_change(5, 3);
    image.add_change(6, 1);
    image.bytes[hole..behind].fill(0);
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_eq!(
        (found.truncations.len(), found.truncations[0].offset, found.truncations[0].dropped_records),
        (1, hole, 2)
    );
    assert_eq!((sequences(&found, 5), sequences(&found, 6)), (vec![1], vec![]));
    assert_clean(&open(&disk).unwrap());
}

#[test]
fn damage_in_synced_bytes_refuses_the_slot() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    let damaged = image.add_change(5, 2);
    let also_damaged = image.add_change(7, 1);
    image.add_change(6, 1);
    image.add_synced();
    image.add_change(5, 3);
    image.bytes[damaged + 40] ^= 1;
    image.bytes[also_damaged + 40] ^= 1;
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    let refused: Vec<_> = found.damaged_slots.iter().map(|damage| (damage.slot.number(), damage.offset)).collect();
    assert_eq!(refused, [(5, damaged), (7, also_damaged)]);
    assert!(found.truncations.is_empty() && found.dropped.is_empty());
    assert_eq!(sequences(&found, 6), [1]);
    assert!(
        found.damaged_slots[0].to_string().starts_with("slot 5: journal-0000000000000001 at offset 112: bad checksum")
    );
    // Damage does no harm if the record is already in the slot log.
    let found = recover_journal(&disk, ExpectedJournal::default(), &|_| 2, RecoveryMode::Open).unwrap();
    assert!(found.damaged_slots.is_empty());
    assert_eq!(sequences(&found, 5), [3]);
}

#[test]
fn damage_of_an_unknown_slot_makes_recovery_fail() {
    for offset_in_record in [0, 10, 20, 30] {
        let disk = disk();
        let mut image = SegmentImage::new(1, 0, 0);
        image.add_change(5, 1);
        let damaged = image.add_change(5, 2);
        image.add_change(6, 1);
        image.add_synced();
        image.bytes[damaged + offset_in_record] ^= 1;
        image.write_to(&disk);
        let error = open(&disk).err().unwrap();
        assert!(
            matches!(error, JournalRecoveryError::Damaged { segment: 1, offset, fault: Some(RecordFault::Header) } if offset == damaged)
        );
        assert!(error.to_string().contains("journal-0000000000000001 is damaged at offset 112"), "{error}");
    }
}

#[test]
fn bytes_before_a_synced_record_must_exist() {
    for lost in ["seal", "all", "record"] {
        let disk = disk();
        let mut first = SegmentImage::new(1, 0, 0);
        let record = first.add_change(5, 1);
        let seal = first.add_sealed(2);
        match lost {
            "seal" => first.bytes[seal..].fill(0),
            "all" => first.bytes[record..].fill(0),
            _ => first.bytes[record + 20] ^= 1,
        }
        first.write_to(&disk);
        let mut second = SegmentImage::new(2, 0, 1);
        second.add_change(5, 2);
        second.add_synced();
        second.write_to(&disk);
        assert!(matches!(open(&disk), Err(JournalRecoveryError::Damaged { segment: 1, .. })), "{lost}");
    }
    // A `synced` record in another segment also shows that the end of segment 1 is lost.
    let disk = disk();
    let mut first = SegmentImage::new(1, 0, 0);
    first.add_change(5, 1);
    first.write_to(&disk);
    let mut second = SegmentImage::new(2, 1, 0);
    second.add_synced_for(1, first.bytes.len() + 40);
    second.write_to(&disk);
    assert!(matches!(open(&disk), Err(JournalRecoveryError::Damaged { segment: 1, fault: None, .. })));
}

#[test]
fn a_sealed_segment_that_was_not_synced_may_lose_its_end() {
    let disk = disk();
    let mut first = SegmentImage::new(1, 0, 0);
    first.add_change(5, 1);
    let lost = first.add_change(6, 1);
    first.add_sealed(2);
    first.bytes[lost..].fill(0);
    first.write_to(&disk);
    let mut second = SegmentImage::new(2, 0, 1);
    second.add_change(5, 2);
    second.add_change(6, 2);
    second.add_change(5, 3);
    second.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_eq!((found.truncations.len(), found.truncations[0].offset), (1, lost));
    assert_eq!((sequences(&found, 5), sequences(&found, 6)), (vec![1, 2, 3], vec![]));
    // The dropped record lies between others, so it stays in the file until a checkpoint. Readers skip it.
    assert_eq!(found.dropped, [DroppedRecords { slot: slot(6), last_kept: 0, last_dropped: 2 }]);
    assert_eq!(found.dropped_records, 1);
    assert_eq!(found.segments[1].records().count(), 2);
    assert_eq!(SlotIndex::build(&found.segments, &mut || ()).len(), 3);
}

#[test]
fn missing_segments_make_recovery_fail() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    image.add_sealed(9);
    image.write_to(&disk);
    let error = open(&disk).err().unwrap();
    assert!(matches!(error, JournalRecoveryError::MissingSegment { segment: 9, named_by: Some(1) }));
    assert!(error.to_string().contains("journal-0000000000000009 is missing, but journal-0000000000000001 names it"));
    let error = open_with(&disk, &[4], 9).err().unwrap();
    assert!(matches!(error, JournalRecoveryError::MissingSegment { segment: 4, named_by: None }), "{error}");
    disk.remove(&segment_file_name(1)).unwrap();
    let mut image = SegmentImage::new(9, 0, 1);
    image.add_change(5, 2);
    image.write_to(&disk);
    assert!(matches!(open(&disk), Err(JournalRecoveryError::MissingSegment { segment: 1, named_by: Some(9) })));
    // Segment 1 was released before the manifest was written.
    assert_eq!(open_with(&disk, &[9], 9).unwrap().dropped_records, 1);
}

#[test]
fn foreign_files_and_newer_versions_make_recovery_fail() {
    let disk = disk();
    disk.write_file(
        &segment_file_name(7),
        b"#!/bin/sh\necho nothing to see here, and long enough to be a header, is it not?\n",
    );
    let error = open(&disk).err().unwrap();
    assert_eq!(error.to_string(), "journal-0000000000000007 is not a segment of the journal");
    let mut image = SegmentImage::new(7, 0, 0);
    image.bytes[8] = 2;
    let sum = crc32fast::hash(&image.bytes[..60]).to_le_bytes();
    image.bytes[60..64].copy_from_slice(&sum);
    image.write_to(&disk);
    let error = open(&disk).err().unwrap();
    assert_eq!(
        error.to_string(),
        "journal-0000000000000007 has format version 2, but only versions up to 1 are supported"
    );
}

#[test]
fn an_invalid_record_is_never_dropped() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    let invalid = image.add_change(5, 1);
    // Changes the kind of the record to an unknown kind. The header check and the checksum are corrected.
    image.bytes[invalid + 26] = 9;
    image.bytes[invalid + 27] ^= 9;
    let end = invalid + 32 + record::effect_bytes(&[b"SET", b"key", b"value"]);
    let sum = crc32fast::hash(&image.bytes[invalid + 8..end]) ^ 0x9e37_79b1;
    image.bytes[invalid + 4..invalid + 8].copy_from_slice(&sum.to_le_bytes());
    assert_eq!(record::read(&image.bytes[invalid..], 1), RecordReadResult::Corrupt(RecordFault::Invalid));
    image.write_to(&disk);
    assert!(matches!(open(&disk), Err(JournalRecoveryError::Damaged { fault: Some(RecordFault::Invalid), .. })));
}

#[test]
fn a_damaged_segment_header_is_reported_and_does_no_harm() {
    let disk = disk();
    let mut first = SegmentImage::new(1, 3, 0);
    first.add_change(5, 1);
    first.add_sealed(2);
    first.write_to(&disk);
    let mut second = SegmentImage::new(2, 3, 1);
    second.add_change(5, 2);
    second.bytes[17] ^= 1;
    second.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_eq!((&found.damaged_headers[..], sequences(&found, 5)), (&[2][..], vec![1, 2]));
    assert_eq!((found.segments[1].lane(), found.segments[1].previous()), (3, 1));
}

#[test]
fn unused_segments_are_removed() {
    let disk = disk();
    let mut released = SegmentImage::new(2, 0, 1);
    released.add_change(5, 1);
    released.add_sealed(4);
    released.write_to(&disk);
    let mut head = SegmentImage::new(4, 0, 2);
    head.add_change(5, 2);
    head.write_to(&disk);
    // Two prepared segments. The second one reuses the file of another segment.
    disk.write_file(&segment_file_name(5), &[0; 4096]);
    let mut again = SegmentImage::new(3, 0, 0);
    again.add_change(5, 1);
    again.number = 6;
    again.write_to(&disk);
    disk.write_file("spare-0000000000000001", &[1; 100]);
    let checkpointed = |_| 1;
    let expected = ExpectedJournal { heads: &[4], last_segment: 5, segment_ends: &[] };
    assert_clean(&recover_journal(&disk, expected, &checkpointed, RecoveryMode::Check).unwrap());
    assert_eq!(disk.file_names().unwrap().len(), 5);
    let found = recover_journal(&disk, expected, &checkpointed, RecoveryMode::Open).unwrap();
    assert_clean(&found);
    assert_eq!((sequences(&found, 5), found.last_segment), (vec![2], 6));
    assert_eq!(disk.after_crash(1).file_names().unwrap(), [segment_file_name(4)]);
    // A segment that the manifest names stays, even if it is empty.
    disk.write_file(&segment_file_name(4), &[]);
    assert_eq!(recover_journal(&disk, expected, &checkpointed, RecoveryMode::Open).unwrap().segments.len(), 1);
}

#[test]
fn transactions_are_complete_or_absent() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_part(5, 1, 2);
    image.add_part(6, 1, 1);
    image.add_part(7, 1, 0);
    let second = image.add_part(5, 2, 2);
    image.add_part(6, 2, 1);
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_eq!(
        (found.truncations.len(), found.truncations[0].offset, found.truncations[0].dropped_records),
        (1, second, 2)
    );
    assert_eq!([5, 6, 7].map(|number| sequences(&found, number)), [[1], [1], [1]]);

    // The same, but with a damaged last part and another record after it.
    let torn = image.add_part(7, 2, 0);
    image.add_change(8, 1);
    image.bytes[torn + 33] ^= 1;
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    assert_eq!((found.truncations[0].offset, found.truncations[0].dropped_records), (second, 3));
    assert_eq!([5, 6, 7].map(|number| sequences(&found, number)), [[1], [1], [1]]);
    assert!(sequences(&found, 8).is_empty());
}

#[test]
fn records_after_a_gap_are_dropped_with_their_transactions() {
    let disk = disk();
    // Lane 0 has lost record 2 of slot 5, but its segment looks intact.
    let mut first = SegmentImage::new(1, 0, 0);
    first.add_change(5, 1);
    first.add_change(9, 3);
    first.write_to(&disk);
    let mut second = SegmentImage::new(2, 1, 0);
    second.add_change(6, 1);
    second.add_part(5, 3, 1);
    second.add_part(6, 2, 0);
    second.add_part(6, 3, 1);
    second.add_part(7, 1, 0);
    second.add_change(8, 1);
    second.add_change(7, 2);
    second.add_change(9, 1);
    second.write_to(&disk);
    let found = open(&disk).unwrap();
    let kept = [5, 6, 7, 8, 9].map(|number| sequences(&found, number));
    assert_eq!(kept, [vec![1], vec![1], vec![], vec![1], vec![1]]);
    let dropped: Vec<_> =
        found.dropped.iter().map(|records| (records.slot.number(), records.last_kept, records.last_dropped)).collect();
    assert_eq!(dropped, [(5, 1, 3), (6, 1, 3), (7, 0, 2), (9, 1, 3)]);
    assert!(found.damaged_slots.is_empty());
    assert_eq!((found.dropped_records, found.truncations.len()), (6, 0));
    // Before the next checkpoint, every recovery drops the same records.
    assert_eq!(open(&disk).unwrap().dropped_records, 6);
}

#[test]
fn a_gap_before_a_synced_record_is_damage() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    let next = image.add_change(5, 3);
    image.add_change(6, 1);
    image.add_change(6, 1);
    image.add_synced();
    image.add_change(5, 4);
    image.write_to(&disk);
    let found = open(&disk).unwrap();
    let broken: Vec<_> = found.damaged_slots.iter().map(|damage| (damage.slot.number(), damage.cause)).collect();
    assert_eq!(broken, [(5, DamageCause::MissingRecord(2)), (6, DamageCause::MissingRecord(2))]);
    assert_eq!(found.damaged_slots[0].offset, next);
    assert!(found.dropped.is_empty());
}

#[test]
fn a_disk_error_makes_recovery_fail() {
    let disk = disk();
    disk.write_file("journal-000000000000000x", b"not ours");
    disk.write_file("journal-1", b"not ours");
    assert_clean(&open(&disk).unwrap());
    let mut image = SegmentImage::new(1, 0, 0);
    image.add_change(5, 1);
    image.write_to(&disk);
    disk.plan_failure(crate::simulated_disk::DiskOperation::Sync, 0, 1, libc::EIO);
    let error = recover_journal(&disk, ExpectedJournal::default(), &|_| 0, RecoveryMode::Open).err().unwrap();
    assert!(matches!(error, JournalRecoveryError::Io { name, .. } if name == segment_file_name(1)));
}

#[test]
fn a_journal_on_a_real_disk_is_recovered() {
    let path = std::env::temp_dir().join(format!("cairn-scan-{}", std::process::id()));
    let disk = Arc::new(crate::disk::Disk::open(&path).unwrap());
    let mut recovered = Vec::new();
    let (mut first_number, mut last) = (1, 0);
    for run in 0..3 {
        let options = JournalOptions {
            segment_bytes: 64 << 10,
            first_segment: first_number,
            recovered_segments: recovered,
            ..JournalOptions::new(2)
        };
        let journal = Journal::create(Arc::clone(&disk) as Arc<dyn Storage>, options).unwrap();
        for sequence in last + 1..=last + 3000 {
            let arguments: &[&[u8]] = &[b"SET", b"key", &[b'v'; 50]];
            let change = SlotChange { slot: slot(5), database: 0, sequence, time_ms: 1, arguments };
            journal.append((sequence % 2) as usize, &change).unwrap();
        }
        if run == 1 {
            journal.close().unwrap();
        }
        drop(journal);
        let found = recover_journal(&*disk, ExpectedJournal::default(), &|_| 0, RecoveryMode::Open).unwrap();
        assert_clean(&found);
        last += 3000;
        assert_eq!(sequences(&found, 5), (1..=last).collect::<Vec<_>>());
        (recovered, first_number) = (found.segments, found.last_segment + 1);
    }
    drop(recovered);
    std::fs::remove_dir_all(&path).unwrap();
}

/// Returns the disk of a server that was stopped normally.
fn closed_journal() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1, 8 << 10);
    let options = JournalOptions {
        segment_bytes: 4096,
        fsync_policy: FsyncPolicy::No,
        preallocate_bytes: 4096,
        ..JournalOptions::new(2)
    };
    let journal = Journal::create(Arc::new(disk.clone()), options).unwrap();
    let mut given = [0u64; 3];
    let mut parts = TransactionBuffer::default();
    for number in 0..12u16 {
        let of = usize::from(number % 3);
        let arguments: &[&[u8]] = &[b"SET", b"key", &[b'v'; 21]];
        given[of] += 1;
        let change = SlotChange { slot: slot(of as u16), database: 0, sequence: given[of], time_ms: 1, arguments };
        if number == 6 {
            journal.rotate().unwrap();
        }
        if number % 4 == 3 {
            parts.clear();
            parts.push(&change);
            let other = (of + 1) % 3;
            given[other] += 1;
            parts.push(&SlotChange { slot: slot(other as u16), sequence: given[other], ..change });
            journal.append_transaction(usize::from(number % 2), &parts).unwrap();
        } else {
            journal.append(usize::from(number % 2), &change).unwrap();
        }
    }
    journal.close().unwrap();
    disk
}

#[test]
fn no_flipped_bit_loses_anything_silently() {
    let whole = closed_journal();
    let found = open(&whole).unwrap();
    assert_clean(&found);
    let names: Vec<String> = whole.file_names().unwrap();
    let numbers: Vec<u64> = found.segments.iter().map(|segment| segment.number()).collect();
    let expected = [0, 1, 2].map(|number| sequences(&found, number));
    assert_eq!(expected.iter().map(Vec::len).sum::<usize>(), 15);
    assert_eq!(numbers.len(), 4);
    let (mut refused_slots, mut refused_starts, mut reported) = (0, 0, 0);
    for name in
        names.iter().filter(|name| segment::parse_file_name(name).is_some_and(|number| numbers.contains(&number)))
    {
        let bytes = whole.read_file(name);
        let used = (bytes.iter().rposition(|byte| *byte != 0).unwrap() + 64).min(bytes.len());
        for at in 0..used {
            let disk = SimulatedDisk::new(1, 8 << 10);
            names.iter().for_each(|name| disk.write_file(name, &whole.read_file(name)));
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            disk.write_file(name, &flipped);
            // The manifest names no segments, as if it was written before the first segment was started.
            let outcome = recover_journal(&disk, ExpectedJournal::default(), &|_| 0, RecoveryMode::Check);
            let Ok(found) = outcome else {
                refused_starts += 1;
                continue;
            };
            for number in 0..3u16 {
                let is_refused = found.damaged_slots.iter().any(|damage| damage.slot == slot(number));
                let is_whole = sequences(&found, number) == expected[usize::from(number)];
                assert!(is_refused || is_whole, "{name} at {at}: slot {number} lost something");
            }
            refused_slots += usize::from(!found.damaged_slots.is_empty());
            reported += usize::from(!found.truncations.is_empty() || !found.damaged_headers.is_empty());
        }
    }
    assert!(
        refused_slots > 300 && refused_starts > 300 && reported > 100,
        "{refused_slots} {refused_starts} {reported}"
    );
}

#[test]
fn invalid_links_make_recovery_fail() {
    // Two segments follow the same one.
    let disk = disk();
    SegmentImage::new(1, 0, 0).write_to(&disk);
    for number in [2, 3] {
        let mut image = SegmentImage::new(number, 0, 1);
        image.add_change(5, number - 1);
        image.write_to(&disk);
    }
    assert!(matches!(open(&disk), Err(JournalRecoveryError::Damaged { segment: 2 | 3, .. })));
    // Two segments follow each other.
    let disk = self::disk();
    for (number, next) in [(1, 2), (2, 1)] {
        let mut image = SegmentImage::new(number, 0, next);
        image.bytes[..SEGMENT_HEADER_BYTES].fill(0);
        image.add_change(5, number);
        image.add_sealed(next);
        image.write_to(&disk);
    }
    assert!(matches!(open(&disk), Err(JournalRecoveryError::Damaged { .. })));
}

#[test]
fn a_segment_truncated_to_zero_can_be_opened_again() {
    let disk = disk();
    let mut image = SegmentImage::new(1, 0, 0);
    image.bytes[..SEGMENT_HEADER_BYTES].fill(7);
    image.add_part(5, 1, 1);
    image.write_to(&disk);
    assert_eq!(open(&disk).unwrap().truncations.len(), 1);
    assert_clean(&open(&disk).unwrap());
}

/// Simulates a crash in a reused file: one sector still has old records, and the next sector has new records. The last
/// old record ends exactly where a new record begins.
#[test]
fn old_content_never_begins_a_transaction() {
    for (open_before, following) in [(0, 1), (0, 3), (2, 1), (2, 2), (2, 0)] {
        let disk = disk();
        let mut image = SegmentImage::new(1, 0, 0);
        let first = image.add_part(4, 1, open_before);
        let stale = image.bytes.len();
        image.number = 7;
        image.add_part(5, 1, following);
        image.number = 1;
        image.add_change(6, 1);
        image.add_part(7, 1, 1);
        image.add_part(8, 1, 0);
        image.write_to(&disk);
        let found = open(&disk).unwrap();
        let offset = if open_before > 0 { first } else { stale };
        assert_eq!((found.truncations.len(), found.truncations[0].offset), (1, offset), "{open_before} {following}");
        assert!(sequences(&found, 6).is_empty());
    }
}
