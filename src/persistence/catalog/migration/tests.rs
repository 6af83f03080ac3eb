//! Migrations of the released fixtures on a simulated disk.

use std::fs;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::persistence::catalog::read_earlier;
use crate::persistence::log_store::tests::try_open;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

fn disk_with(name: &str) -> SimulatedDisk {
    let disk = SimulatedDisk::new(1, 1 << 20);
    for entry in fs::read_dir(fixture(name).join("cairn-log")).unwrap().map(Result::unwrap) {
        disk.write_file(entry.file_name().to_str().unwrap(), &fs::read(entry.path()).unwrap());
    }
    disk
}

/// The names of the indexes that a start finds, those at the moment of the fixture `index-history-v1`, and the number
/// of keys.
type State = (String, String, usize);

fn start(disk: &SimulatedDisk) -> Result<State, String> {
    let names = |all: &Definitions| Vec::from_iter(all.iter().map(|it| it.name.escape_ascii().to_string())).join(" ");
    let seconds: f64 = fs::read_to_string(fixture("index-history-v1/moment")).unwrap().trim().parse().unwrap();
    let (engine, log) = try_open(disk)?;
    let mut earlier = String::new();
    log.with_history(|version, index| {
        earlier = names(&read_earlier(version, index, (seconds * 1000.0).round() as u64).unwrap().0.indexes);
    });
    let keys = SlotId::all().map(|slot| engine.keyspace.lock(slot).key_count()).sum();
    Ok((names(&engine.catalog.current().indexes), earlier, keys))
}

fn old_directories() -> Vec<(SimulatedDisk, State)> {
    // The slot of `p:1` has one record.
    let with_prepared = |sequence: u64| {
        let (disk, slot) = (disk_with("search-v1"), SlotId::of_key(b"p:1").number());
        let prepared = fs::read(fixture("search-cluster-v1/functions")).unwrap();
        disk.write_file(&format!("functions-{slot:04x}{sequence:016x}"), &prepared);
        disk.write_file("functions.pending", b"unused");
        disk
    };
    let state = |now: &str, earlier: &str, keys| (now.to_owned(), earlier.to_owned(), keys);
    vec![
        (disk_with("index-history-v1"), state("other v2", "other v1", 0)),
        (with_prepared(1), state("i", "i", 4)),
        (with_prepared(2), state("products users", "products users", 4)),
    ]
}

fn has_old_files(disk: &SimulatedDisk) -> bool {
    disk.file_names().unwrap().iter().any(|name| name.starts_with("functions") || name.starts_with("index-history"))
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    for (disk, expected) in old_directories() {
        let shared = Arc::new(Mutex::new((disk.clone(), Vec::new())));
        let observed = Arc::downgrade(&shared);
        disk.set_observer(move |name| {
            let Some(shared) = observed.upgrade() else { return };
            // The new journal is no part of the migration.
            if !name.starts_with("journal") && !name.starts_with("spare") {
                let (disk, images) = &mut *shared.lock();
                images.extend([disk.after_kill(), disk.after_crash(images.len() as u64)]);
            }
        });
        assert_eq!(start(&disk).unwrap(), expected);
        assert!(!has_old_files(&disk) && !is_needed(&disk).unwrap());
        let images = take(&mut shared.lock().1);
        let old_count = images.iter().filter(|image| is_needed(*image).unwrap()).count();
        assert!(old_count >= 8 && images.len() >= old_count + 4, "{old_count} of {}", images.len());
        for (number, image) in images.iter().enumerate() {
            assert_eq!(start(image).unwrap(), expected, "image {number}");
            assert!(!has_old_files(image), "image {number}");
        }
    }
}

#[test]
fn a_disk_error_at_any_step_loses_nothing() {
    use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
    let mut failure_count = 0;
    for (operation, skip) in
        [Create, Rename, Sync, SyncDirectory, Write].into_iter().flat_map(|it| [(it, 0), (it, 1), (it, 2)])
    {
        let (disk, expected) = old_directories().swap_remove(0);
        disk.plan_failure(operation, skip, 1, libc::EIO);
        failure_count += usize::from(start(&disk).is_err());
        assert_eq!(start(&disk.after_crash(skip)).unwrap(), expected, "{operation:?} {skip}");
    }
    assert!(failure_count >= 5, "{failure_count}");
}

#[test]
fn a_full_disk_keeps_the_old_format() {
    let (disk, expected) = old_directories().swap_remove(0);
    disk.set_capacity(0);
    assert!(start(&disk).unwrap_err().contains("the disk format cannot be changed"));
    assert!(is_needed(&disk).unwrap());
    disk.set_capacity(u64::MAX);
    assert_eq!(start(&disk).unwrap(), expected);
}

#[test]
fn later_libraries_replace_earlier_ones_unless_they_are_unfinished() {
    let code = |name: &str, body: &str| format!("#!lua name={name}\n{body}").into_bytes();
    let payload = |codes: &[Vec<u8>]| libraries::encode(codes.iter().map(Vec::as_slice), false);
    let read = |parts: &[&[u8]]| {
        let disk = disk_with("search-v1");
        disk.write_file(FUNCTIONS_NAME, &parts.concat());
        read_functions(&disk, &[FUNCTIONS_NAME.to_owned()], &|_| 0).map(|(all, _)| Vec::from_iter(all.into_values()))
    };
    let first = [code("one", "1"), code("two", "2")];
    let (whole, added) = (payload(&first), payload(&[code("one", "3")]));
    assert_eq!(read(&[&whole, &added]).unwrap(), [code("one", "3"), code("two", "2")]);
    for length in 1..added.len() {
        assert_eq!(read(&[&whole, &[0], &added[1..=length]]).unwrap(), first);
        assert!(read(&[&whole, &added[..length]]).is_err(), "{length}");
    }
    assert!(read(&[]).is_err());
}

#[test]
fn each_loss_in_the_history_is_a_gap() {
    const NAME: &str = "index-history-0000000000000001";
    let complete_from_ms = |lose: fn(&SimulatedDisk) -> io::Result<()>| {
        let disk = disk_with("index-history-v1");
        lose(&disk).unwrap();
        try_open(&disk).unwrap().0.catalog.current().history.complete_from_ms
    };
    assert_eq!(complete_from_ms(|_| Ok(())), 0);
    assert!(complete_from_ms(|disk| disk.remove(NAME)) > 0);
    assert!(complete_from_ms(|disk| disk.rename(NAME, "index-history-0000000000000002")) > 0);
    assert!(complete_from_ms(|disk| disk.open(NAME)?.write_at(&[0; 16], 0)) > 0);
    assert!(complete_from_ms(|disk| disk.open(NAME)?.write_at(b"damage", 1000)) > 0);
}

#[test]
fn only_the_state_that_a_flush_has_removed_overrules_other_shards() {
    let item = |words: &str| {
        let words = words.split(' ').map(Vec::from).collect();
        cairn_search::Item::Dictionary(cairn_search::Dictionary { name: Vec::new(), words })
    };
    let at = |unix_ms, item| Definitions::default().with_new_versions(vec![(name(), item)], unix_ms, 0);
    fn name() -> cairn_search::ItemName {
        cairn_search::ItemName::Dictionary(Vec::new())
    }
    let (stale, learned, flushed) = (at(10, Some(item("a"))), at(20, Some(item("a b"))), at(40, None));
    let entry = |old: &Definitions, time_ms, cause| {
        let (mut head, mut undo) = (cairn_search::Encoder::default(), cairn_search::Encoder::default());
        [time_ms, 0, 0, cause].into_iter().for_each(|number| head.number(number));
        undo.number(1);
        undo.bytes(b"");
        old.highest_version().encode(&mut undo);
        undo.number(1);
        undo.bytes(&old.item(&name()).unwrap().encode());
        libraries::encode([&[b"#!change 1\n", &head.finish()[..]].concat()[..], &undo.finish()].into_iter(), false)
    };
    let disk = disk_with("index-history-v1");
    disk.write_file(FUNCTIONS_NAME, &libraries::encode(flushed.stored_forms(), false));
    disk.write_file("index-history-0000000000000001", &[entry(&stale, 30, 0), entry(&learned, 40, 1)].concat());
    try_open(&disk).unwrap().1.with_history(|version, index| {
        for (moment_ms, mut other_shard) in [(25, learned.clone()), (35, flushed.clone())] {
            other_shard.merge(&read_earlier(version, index, moment_ms).unwrap().0.indexes);
            assert_eq!(other_shard.content_digest(), learned.content_digest());
        }
    });
}
