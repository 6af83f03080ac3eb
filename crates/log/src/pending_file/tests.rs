//! Tests of pending files: a crash and an error at each step on the simulated disk, and the properties of real files.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};

use parking_lot::Mutex;

use super::*;
use crate::simulated_disk::{DiskOperation, SimulatedDisk};

const OLD: &[u8] = &[1; 3000];
const NEW: &[u8] = &[2; 5000];
const WRITE_BYTES: usize = 2000;
const CRASHES: u64 = 40;

fn disk_with_old_file() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1, 64 << 10);
    disk.write_file("file", OLD);
    disk
}

fn write_new(file: &mut dyn Write) -> io::Result<()> {
    NEW.chunks(WRITE_BYTES).try_for_each(|bytes| file.write_all(bytes))
}

/// Returns all contents that a kill or a power failure can now leave in the file.
fn contents_after_crashes(disk: &SimulatedDisk) -> BTreeSet<Vec<u8>> {
    let disks = (0..CRASHES).map(|seed| disk.after_crash(seed)).chain([disk.after_kill()]);
    disks.map(|disk| disk.read_file("file")).collect()
}

fn set_of(contents: &[&[u8]]) -> BTreeSet<Vec<u8>> {
    contents.iter().map(|content| content.to_vec()).collect()
}

#[test]
fn a_crash_at_each_step_leaves_the_old_or_the_new_content() {
    let (disk, found) = (disk_with_old_file(), Arc::new(Mutex::new(Vec::new())));
    let (observed, steps) = (disk.clone(), found.clone());
    disk.set_observer(move |_| steps.lock().push(contents_after_crashes(&observed)));
    replace(&disk, "file", write_new).unwrap();
    // The steps are: create, three writes, sync, rename.
    assert_eq!(*found.lock(), [vec![set_of(&[OLD]); 5], vec![set_of(&[OLD, NEW])]].concat());
    assert_eq!(contents_after_crashes(&disk), set_of(&[NEW]));
}

#[test]
fn an_error_at_each_step_says_which_content_counts_and_leaves_no_temporary_file() {
    use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
    for step in [(Create, 0), (Write, 0), (Write, 1), (Write, 2), (Sync, 0), (Rename, 0), (SyncDirectory, 0)] {
        let (disk, (operation, skip)) = (disk_with_old_file(), step);
        disk.plan_failure(operation, skip, 1, libc::EIO);
        let error = replace(&disk, "file", write_new).unwrap_err();
        assert_eq!(matches!(error, ReplaceError::InDoubt(_)), matches!(operation, Rename | SyncDirectory), "{step:?}");
        let expected = if operation == SyncDirectory { set_of(&[OLD, NEW]) } else { set_of(&[OLD]) };
        assert!(contents_after_crashes(&disk) == expected, "{step:?}");
        assert_eq!(disk.file_names().unwrap(), ["file"]);
        replace(&disk, "file", write_new).unwrap();
        assert!(contents_after_crashes(&disk) == set_of(&[NEW]), "{step:?}");
    }
}

#[test]
fn no_commit_succeeds_after_a_failed_write_or_sync() {
    for operation in [DiskOperation::Write, DiskOperation::Sync] {
        let disk = disk_with_old_file();
        disk.plan_failure(operation, 0, 1, libc::EIO);
        let mut file = PendingFile::create(&disk, "temporary").unwrap();
        assert!(file.write_all(NEW).and_then(|()| file.commit()).is_err());
        assert!(file.write_all(NEW).is_err() && file.commit().is_err() && file.commit_unsynced_as("file").is_err());
        assert!(matches!(file.commit_as("file"), Err(ReplaceError::NotReplaced(_))));
        drop(file);
        assert!(disk.file_names().unwrap() == ["file"] && disk.read_file("file") == OLD);
    }
}

#[test]
fn an_extension_keeps_the_old_bytes_and_is_undone_after_an_error() {
    use DiskOperation::{Sync, SyncDirectory, Write};
    for (operation, skip) in [(Write, 0), (Write, 1), (Write, 2), (Sync, 0), (SyncDirectory, 0)] {
        let disk = disk_with_old_file();
        let observed = disk.clone();
        disk.set_observer(move |_| assert!(contents_after_crashes(&observed).iter().all(|it| it.starts_with(OLD))));
        let extend = || {
            let mut file = PendingFile::extend(&disk, "file")?;
            write_new(&mut file).and_then(|()| file.commit())
        };
        disk.plan_failure(operation, skip, 1, libc::EIO);
        assert!(extend().is_err() && disk.read_file("file") == OLD, "{operation:?} {skip}");
        extend().unwrap();
        assert!(contents_after_crashes(&disk) == set_of(&[&[OLD, NEW].concat()]), "{operation:?} {skip}");
    }
}

#[test]
fn a_new_file_takes_no_name_that_is_in_use() {
    let disk = disk_with_old_file();
    assert_eq!(PendingFile::create_new(&disk, "file").err().unwrap().kind(), io::ErrorKind::AlreadyExists);
    let mut file = PendingFile::create_new(&disk, "other").unwrap();
    file.write_all(NEW).and_then(|()| file.commit()).unwrap();
    drop(file);
    rename_finished(&disk, "other", "file").unwrap();
    assert!(contents_after_crashes(&disk) == set_of(&[NEW]));
}

#[test]
fn a_replacement_without_syncs_survives_a_kill() {
    let disk = disk_with_old_file();
    replace_unsynced(&disk, "file", write_new).unwrap();
    assert!(disk.sync_count() == 0 && disk.after_kill().read_file("file") == NEW);
}

#[test]
fn the_file_of_a_user_keeps_its_permissions_its_link_and_any_name() {
    let directory = std::env::temp_dir().join(format!("cairn-pending-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let (path, link) = (directory.join(OsStr::from_bytes(b"a\xff\xc3\xa4\xfe.conf")), directory.join("link"));
    replace_user_file(&path, OLD).unwrap();
    symlink(&path, &link).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
    replace_user_file(&link, NEW).unwrap();
    assert!(link.is_symlink() && fs::read(&path).unwrap() == NEW);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o660);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
    fs::remove_dir_all(&directory).unwrap();
    assert_eq!(replace_user_file(&path, NEW).unwrap_err().kind(), io::ErrorKind::NotFound);
}
