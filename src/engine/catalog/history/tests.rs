//! Tests of the history on a simulated disk.

use std::sync::Arc;

use cairn_search::{Dictionary, Item};

use super::*;
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};

/// Returns a dictionary with the first `count` words. Four words fill a file.
fn definitions(count: u8) -> Definitions {
    let words = (0..count).map(|number| vec![number; 300_000]).collect();
    let (mut definitions, item) = (Definitions::default(), Item::Dictionary(Dictionary { name: vec![], words }));
    definitions.apply([(item.name(), Some(item).filter(|_| count > 0))]);
    definitions
}

fn open(disk: &SimulatedDisk, count: u8) -> HistoryWriter {
    HistoryWriter::open(&(Arc::new(disk.clone()) as _), &definitions(count)).unwrap()
}

fn add_word(writer: &mut HistoryWriter, number: u8, time_ms: u64) {
    writer
        .append(&Entry::between(&definitions(number - 1), &definitions(number), time_ms, Cause::Command).unwrap())
        .unwrap();
}

/// Returns a history that has added word number `n` at the time `10 * n`. Its first file has five entries.
fn history_of(count: u8) -> (HistoryWriter, SimulatedDisk) {
    let disk = SimulatedDisk::new(1, 4 << 20);
    let mut writer = open(&disk, 0);
    (1..=count).for_each(|number| add_word(&mut writer, number, 10 * u64::from(number)));
    (writer, disk)
}

/// Returns the number of words at a moment, or `None` if the history has a gap after it.
fn restore(disk: &SimulatedDisk, count: u8, moment_ms: u64) -> Option<u64> {
    let (history, current) = (History::read(disk).unwrap(), definitions(count));
    let found = history.undo_after(disk, moment_ms, &current).definitions;
    history.covers(moment_ms, &current).then(|| found.dictionary(b"").map_or(0, |found| found.words.len() as u64))
}

fn assert_restores_from(disk: &SimulatedDisk, count: u8, first_ms: u64) {
    for moment_ms in (0..=10 * u64::from(count)).step_by(5) {
        assert_eq!(restore(disk, count, moment_ms), (moment_ms >= first_ms).then_some(moment_ms / 10), "{moment_ms}");
    }
}

fn file_of(disk: &SimulatedDisk, number: u64) -> String {
    let name = FileInfo { number, end: 0, last_ms: 0 }.name();
    assert!(disk.file_names().unwrap().contains(&name));
    name
}

#[test]
fn a_trim_removes_only_old_files_and_frees_a_full_disk() {
    let (mut writer, disk) = history_of(13);
    assert_restores_from(&disk, 13, 0);
    assert!(writer.old_bytes(50) == 0 && writer.old_bytes(51) > 1 << 20);
    disk.set_capacity(disk.used_bytes());
    writer.trim(90).unwrap();
    assert_eq!((writer.complete_from_ms(), open(&disk, 13).complete_from_ms()), (50, 50));
    assert_restores_from(&disk, 13, 50);
    writer.trim(u64::MAX).unwrap();
    assert!(disk.used_bytes() <= 4096);
    add_word(&mut writer, 14, 140);
    assert_restores_from(&disk, 14, 130);
}

#[test]
fn an_unfinished_entry_is_overwritten() {
    let (writer, disk) = history_of(2);
    disk.open(&file_of(&disk, 1)).unwrap().write_at(&[7; 700_000], writer.history.files[0].end + 1).unwrap();
    add_word(&mut open(&disk, 2), 3, 30);
    assert_restores_from(&disk, 3, 0);
}

#[test]
fn a_failed_sync_before_a_restart_hides_no_later_entry() {
    for failures_at_start in [0, 1] {
        let (writer, disk) = history_of(1);
        // The process ends before it can remove this entry.
        let entry = Entry::between(&definitions(1), &definitions(2), 15, Cause::Command).unwrap();
        let file = disk.open(&file_of(&disk, 1)).unwrap();
        file.write_at(&entry.encode(), writer.history.files[0].end).unwrap();
        disk.plan_failure(DiskOperation::Sync, 0, 1 + failures_at_start, libc::EIO);
        file.sync().unwrap_err();
        add_word(&mut open(&disk, 1), 2, 20);
        // If the start cannot repair the file, the history still covers the time since that entry.
        let crashed = disk.after_crash(1);
        assert_eq!([15, 20].map(|moment_ms| restore(&crashed, 2, moment_ms)), [Some(1), Some(2)]);
        if failures_at_start == 0 {
            assert_restores_from(&crashed, 2, 0);
        }
    }
}

#[test]
fn a_failed_sync_of_a_finished_entry_damages_no_file() {
    let entry = |count| Entry::between(&definitions(1), &definitions(count), 15, Cause::Command).unwrap();
    for (seed, failures) in (0..8).flat_map(|seed| [(seed, 1), (seed, 2)]) {
        let disk = SimulatedDisk::new(seed, 1 << 20);
        let mut writer = open(&disk, 0);
        add_word(&mut writer, 1, 10);
        let assert_survives_crashes =
            || (0..4).for_each(|crash| assert_eq!(restore(&disk.after_crash(4 * seed + crash), 1, 5), Some(0)));
        disk.plan_failure(DiskOperation::Sync, 1, failures, libc::EIO);
        writer.append(&entry(2)).unwrap_err();
        assert_survives_crashes();
        disk.clear_failures();
        writer.reserve(&entry(3)).unwrap();
        assert_survives_crashes();
    }
}

#[test]
fn a_copy_has_the_entries_up_to_a_moment() {
    let (disk, copy) = (history_of(11).1, SimulatedDisk::new(1, 4 << 20));
    History::read(&disk).unwrap().copy_until(&disk, 75, &copy).unwrap();
    assert_restores_from(&copy, 7, 0);
}

#[test]
fn each_loss_leaves_a_gap() {
    let losses: [fn(&SimulatedDisk, &str) -> io::Result<()>; 4] = [
        |disk, name| disk.remove(name),
        |disk, name| disk.open(name)?.set_len(0),
        |disk, name| disk.open(name)?.write_at(&[0; 16], 0),
        |disk, name| disk.open(name)?.write_at(b"damage", 1000),
    ];
    for lose in losses {
        let (running, disk) = history_of(11);
        lose(&disk, &file_of(&disk, 2)).unwrap();
        let readable_from_ms =
            |moment_ms| running.history.undo_after(&disk, moment_ms, &definitions(11)).readable_from_ms;
        assert_eq!([85, 90].map(readable_from_ms), [90, 0]);
        assert_restores_from(&disk, 11, 90);
        // A start ends a gap after the last entry. On a full disk, the next change does.
        lose(&disk, &file_of(&disk, 3)).unwrap();
        assert_eq!(restore(&disk, 11, u64::MAX), None);
        let (full, later_ms) = (disk.after_kill(), clock::unix_ms() + 600_000);
        assert!(open(&disk, 11).complete_from_ms() > 110);
        assert_eq!([110, later_ms].map(|moment_ms| restore(&disk, 11, moment_ms)), [None, Some(11)]);
        full.set_capacity(0);
        let mut writer = open(&full, 11);
        assert!(writer.complete_from_ms() > 110);
        full.set_capacity(u64::MAX);
        add_word(&mut writer, 12, later_ms);
        assert_eq!([110, later_ms].map(|moment_ms| restore(&full, 12, moment_ms)), [None, Some(12)]);
    }
}

fn with_version(count: u8, unix_ms: u64) -> Definitions {
    let name = ItemName::Dictionary(vec![]);
    let item = definitions(count).item(&name).cloned();
    Definitions::default().with_new_versions(vec![(name, item)], unix_ms, 0)
}

#[test]
fn only_the_state_that_a_flush_has_removed_overrules_other_shards() {
    let (stale, learned, flushed) = (with_version(1, 10), with_version(2, 20), with_version(0, 40));
    let (mut writer, disk) = history_of(0);
    writer.append(&Entry::between(&stale, &learned, 30, Cause::Command).unwrap()).unwrap();
    writer.append(&Entry::between(&learned, &flushed, 40, Cause::Transaction).unwrap()).unwrap();
    for (moment_ms, mut other_shard) in [(25, learned.clone()), (35, flushed.clone())] {
        let mut earlier = writer.history.undo_after(&disk, moment_ms, &flushed);
        earlier.renew_flushed(&flushed);
        other_shard.merge(&earlier.definitions);
        assert_eq!(other_shard.content_digest(), learned.content_digest());
    }
}
