//! The file nodes.conf on the disk. `cluster::nodes_file` has its format.
//!
//! | file | purpose |
//! |---|---|
//! | `nodes.conf` | A new file is synced, and then replaces the old file. So a power failure leaves one of them |
//! | `nodes.conf.recent` | The texts that are newer than `nodes.conf`. The last valid text counts |
//! | `nodes.conf.lock` | Only one process may use the files: two nodes with the same id would damage the cluster |
//!
//! Replacing a file takes milliseconds, and each moved slot changes the text several times. So each new text is first
//! appended to `nodes.conf.recent`, and `nodes.conf` follows within a second.
//!
//! `nodes.conf.recent` is a [`RecordFile`] with the content of `nodes.conf` as its salt. So a new `nodes.conf`
//! invalidates the records.

use std::fs::{OpenOptions, TryLockError};
use std::io;
use std::path::Path;

use crate::base::file_lock::FileLock;
use crate::log::disk::Disk;
use crate::log::pending_file::{self, ReplaceError};
use crate::log::record_file::RecordFile;
use crate::log::storage::Storage;

/// Minimum size of `nodes.conf.recent`. With this space, a node can still vote for some time if its disk is full.
const RESERVED_BYTES: usize = 128 << 10;

/// Returns the directory of `nodes.conf`, and the name of this file. `CONFIG SET dir` can change the directory.
type Locate = Box<dyn Fn() -> io::Result<(Box<dyn Storage>, String)> + Send>;

pub struct ClusterConfigFile {
    locate: Locate,
    /// False if `nodes.conf` is missing or empty, or if its name may not be durable.
    has_base: bool,
    recent: RecordFile,
    /// Holds the lock until the process ends.
    _lock: Option<FileLock>,
}

impl ClusterConfigFile {
    /// Locks the file and reads it. Returns an empty text if it does not exist yet.
    pub fn open(path: &Path) -> Result<(ClusterConfigFile, String), String> {
        let failed = |error: io::Error| format!("{}: {error}", path.display());
        let mut lock_path = path.as_os_str().to_owned();
        lock_path.push(".lock");
        let lock = OpenOptions::new().write(true).create(true).truncate(false).open(lock_path).map_err(failed)?;
        let lock = FileLock::try_exclusive(lock).map_err(|error| match error {
            TryLockError::WouldBlock => format!("{} is in use by another node of the cluster", path.display()),
            TryLockError::Error(error) => failed(error),
        })?;
        let path = path.to_owned();
        let locate = move || Disk::containing(&path).map(|(disk, name)| (Box::new(disk) as _, name));
        ClusterConfigFile::read(Box::new(locate), Some(lock)).map_err(failed)
    }

    fn read(locate: Locate, lock: Option<FileLock>) -> io::Result<(ClusterConfigFile, String)> {
        let (storage, name) = locate()?;
        let base = match storage.read(&name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => io::read_to_string(&read?[..])?,
        };
        let (recent, newer) = RecordFile::open(&*storage, &format!("{name}.recent"), &base, RESERVED_BYTES)?;
        let has_base = !base.is_empty();
        Ok((ClusterConfigFile { locate, has_base, recent, _lock: lock }, newer.filter(|_| has_base).unwrap_or(base)))
    }

    /// Stores a new text. It survives the end of the process. If `sync` is true, it also survives a power failure.
    /// Without a durable `nodes.conf`, writes this file instead of a record.
    pub fn append(&mut self, text: &str, sync: bool) -> io::Result<()> {
        if !self.has_base {
            return self.replace(text.to_owned());
        }
        self.recent.append(text)?;
        if sync { self.recent.commit() } else { Ok(()) }
    }

    /// Replaces `nodes.conf` and syncs it. Removes the records.
    pub fn replace(&mut self, text: String) -> io::Result<()> {
        let (storage, name) = (self.locate)()?;
        pending_file::replace(&*storage, &name, |file| file.write_all(text.as_bytes()))
            // If it is unknown which file a power failure leaves, no salt is right for new records.
            .inspect_err(|error| self.has_base &= matches!(error, ReplaceError::NotReplaced(_)))?;
        self.has_base = !text.is_empty();
        self.recent.clear(text)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};

    fn open_on(disk: &SimulatedDisk) -> (ClusterConfigFile, String) {
        let disk = disk.clone();
        ClusterConfigFile::read(Box::new(move || Ok((Box::new(disk.clone()), "nodes.conf".into()))), None).unwrap()
    }

    #[test]
    fn a_failed_sync_hides_no_later_text() {
        for restarts in [false, true] {
            let disk = SimulatedDisk::new(1, 1 << 20);
            disk.write_file("nodes.conf", b"base\n");
            let mut file = open_on(&disk).0;
            file.append("first\n", true).unwrap();
            disk.plan_failure(DiskOperation::Sync, 0, 1, libc::EIO);
            file.append(&"long\n".repeat(10_000), true).unwrap_err();
            if restarts {
                file = open_on(&disk).0;
            }
            // The system may also drop these bytes from its cache.
            disk.open("nodes.conf.recent").unwrap().write_at(&[0; 512], 1024).unwrap();
            file.append("vote\n", true).unwrap();
            assert_eq!(open_on(&disk.after_crash(1)).1, "vote\n", "with a restart: {restarts}");
        }
    }

    #[test]
    fn a_vote_after_a_failed_replacement_survives_a_crash() {
        use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
        for (operation, skip) in [(Create, 0), (Write, 0), (Sync, 0), (Rename, 0), (SyncDirectory, 0), (Write, 1)] {
            let disk = SimulatedDisk::new(1, 1 << 20);
            let mut file = open_on(&disk).0;
            ["base\n", "first\n"].iter().for_each(|text| file.append(text, true).unwrap());
            disk.plan_failure(operation, skip, 1, libc::EIO);
            file.replace("second\n".into()).unwrap_err();
            let texts = || (0..8).map(|seed| open_on(&disk.after_crash(seed)).1);
            assert!(texts().all(|text| text == "first\n" || text == "second\n"), "{operation:?} {skip}");
            file.append("vote\n", true).unwrap();
            assert!(texts().all(|text| text == "vote\n"), "{operation:?} {skip}");
        }
    }

    #[test]
    fn one_process_reads_and_replaces_the_file() {
        let directory = std::env::temp_dir().join(format!("cairn-cluster-config-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("nodes.conf");
        let open = || ClusterConfigFile::open(&path).unwrap();
        let (mut file, text) = open();
        assert_eq!(text, "");
        assert!(ClusterConfigFile::open(&path).err().unwrap().contains("is in use by another node"));
        file.append("one\n", false).unwrap();
        file.append("two\n", true).unwrap();
        drop(file);
        assert_eq!(open().1, "two\n");
        open().0.append("three\n", false).unwrap();
        assert_eq!((open().1, fs::read_to_string(&path).unwrap()), ("three\n".into(), "one\n".into()));
        let recent = directory.join("nodes.conf.recent");
        fs::write(&recent, fs::read_to_string(&recent).unwrap().replace("three", "thrxe")).unwrap();
        assert_eq!(open().1, "two\n", "an incomplete record is ignored");
        open().0.replace("one\n".into()).unwrap();
        assert_eq!(open().1, "one\n");
        open().0.append("four\n", false).unwrap();
        fs::write(&path, "edited\n").unwrap();
        assert_eq!(open().1, "edited\n");
        fs::remove_dir_all(&directory).unwrap();
    }
}
