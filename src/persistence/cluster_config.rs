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
//! A record in `nodes.conf.recent` is a CRC32 in 8 hexadecimal digits, the text, and a zero byte. Another zero byte
//! follows the last record. The CRC32 covers `nodes.conf` and the text, so a new `nodes.conf` invalidates the records.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::directory;
use crate::base::file_lock::FileLock;
use crate::log::disk;
use crate::log::storage::StorageFile;

const CHECKSUM_DIGITS: usize = 8;
/// Minimum size of `nodes.conf.recent`. With this space, a node can still vote for some time if its disk is full.
const RESERVED_BYTES: usize = 128 << 10;

pub struct ClusterConfigFile {
    path: PathBuf,
    /// The content of `nodes.conf`. Empty if this file is missing, or if its name may not be durable.
    base_text: String,
    recent: Arc<dyn StorageFile>,
    /// The valid records in `recent`.
    records: Vec<u8>,
    /// True if a sync of `recent` may have failed, also in an earlier process.
    may_lack_records: bool,
    /// Holds the lock until the process ends.
    _lock: FileLock,
}

fn checksum(base_text: &str, text: &str) -> String {
    format!("{:0CHECKSUM_DIGITS$x}", crc32fast::hash([base_text, text].concat().as_bytes()))
}

/// Returns the text of a record, if the record is valid.
fn record_text<'r>(record: &'r [u8], base_text: &str) -> Option<&'r str> {
    let (stored, text) = std::str::from_utf8(record).ok()?.split_at_checked(CHECKSUM_DIGITS)?;
    (!base_text.is_empty() && stored == checksum(base_text, text)).then_some(text)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

impl ClusterConfigFile {
    /// Locks the file and reads it. Returns an empty text if it does not exist yet.
    pub fn open(path: &Path) -> Result<(ClusterConfigFile, String), String> {
        let failed = |error: io::Error| format!("{}: {error}", path.display());
        let open = |suffix| {
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(with_suffix(path, suffix))
        };
        let lock = FileLock::try_exclusive(open(".lock").map_err(failed)?).map_err(|error| match error {
            TryLockError::WouldBlock => format!("{} is in use by another node of the cluster", path.display()),
            TryLockError::Error(error) => failed(error),
        })?;
        let recent = disk::storage_file(open(".recent").map_err(failed)?);
        ClusterConfigFile::read(path, recent, lock).map_err(failed)
    }

    fn read(path: &Path, recent: Arc<dyn StorageFile>, lock: FileLock) -> io::Result<(ClusterConfigFile, String)> {
        let base_text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };
        let content = recent.read_all()?;
        let (mut text, mut end) = (base_text.clone(), 0);
        for newer in content.split(|byte| *byte == 0).map_while(|record| record_text(record, &base_text)) {
            end += CHECKSUM_DIGITS + newer.len() + 1;
            newer.clone_into(&mut text);
        }
        // Ignore errors: the node must also start on a full disk.
        let _ = recent.write_at(&vec![0; RESERVED_BYTES.saturating_sub(content.len())], content.len() as u64);
        // A synced record is durable only if the name of its file is durable, too.
        directory::sync_name(path)?;
        // The zero byte of the last record can be missing at the end of the file.
        let (path, mut records) = (path.to_owned(), content);
        records.resize(end, 0);
        Ok((ClusterConfigFile { path, base_text, recent, records, may_lack_records: true, _lock: lock }, text))
    }

    /// Stores a new text. It survives the end of the process. If `sync` is true, it also survives a power failure.
    /// Without a durable `nodes.conf`, writes this file instead of a record.
    pub fn append(&mut self, text: &str, sync: bool) -> io::Result<()> {
        if self.base_text.is_empty() {
            return self.replace(text.to_owned());
        }
        // A failed sync can drop records, and no later sync stores them. The gap would hide all later records.
        if self.may_lack_records {
            self.recent.write_at(&self.records, 0)?;
            self.may_lack_records = false;
        }
        let record = format!("{}{text}\0", checksum(&self.base_text, text)).into_bytes();
        self.recent.write_at(&[&record[..], &[0]].concat(), self.records.len() as u64)?;
        self.records.extend(record);
        if sync { self.recent.sync().inspect_err(|_| self.may_lack_records = true) } else { Ok(()) }
    }

    /// Replaces `nodes.conf` and syncs it. Removes the records.
    pub fn replace(&mut self, text: String) -> io::Result<()> {
        let temporary = with_suffix(&self.path, ".new");
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        // Open the directory first. If too many files are open, the old text and its records must stay valid.
        let parent = File::open(directory::parent_of(&self.path))?;
        fs::rename(&temporary, &self.path)?;
        // If the sync fails, a power failure can bring back the old file, for which new records are invalid.
        (self.base_text, self.records) = (String::new(), Vec::new());
        directory::sync(&parent)?;
        self.base_text = text;
        self.recent.write_at(&[0], 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
    use crate::log::storage::Storage;

    #[test]
    fn a_failed_sync_hides_no_later_text() {
        let directory = std::env::temp_dir().join(format!("cairn-cluster-config-sync-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("nodes.conf");
        fs::write(&path, "base\n").unwrap();
        let open = |disk: &SimulatedDisk| {
            let lock = FileLock::try_exclusive(File::create(with_suffix(&path, ".lock")).unwrap()).unwrap();
            ClusterConfigFile::read(&path, disk.open("recent").unwrap(), lock).unwrap()
        };
        for restarts in [false, true] {
            let disk = SimulatedDisk::new(1, 1 << 20);
            disk.write_file("recent", &[]);
            let mut file = open(&disk).0;
            file.append("first\n", true).unwrap();
            disk.plan_failure(DiskOperation::Sync, 0, 1, libc::EIO);
            file.append(&"long\n".repeat(10_000), true).unwrap_err();
            if restarts {
                drop(file);
                file = open(&disk).0;
            }
            // The system may also drop these bytes from its cache.
            file.recent.write_at(&[0; 512], 1024).unwrap();
            file.append("vote\n", true).unwrap();
            drop(file);
            assert_eq!(open(&disk.after_crash(1)).1, "vote\n", "with a restart: {restarts}");
        }
        fs::remove_dir_all(&directory).unwrap();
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
        let (file, _) = open();
        file.recent.write_at(b"x", file.records.len() as u64 - 3).unwrap();
        drop(file);
        assert_eq!(open().1, "two\n", "an incomplete record is ignored");
        open().0.replace("one\n".into()).unwrap();
        assert_eq!(open().1, "one\n");
        open().0.append("four\n", false).unwrap();
        fs::write(&path, "edited\n").unwrap();
        assert_eq!(open().1, "edited\n");
        fs::remove_dir_all(&directory).unwrap();
    }
}
