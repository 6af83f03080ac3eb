//! The file nodes.conf on the disk. `cluster::nodes_file` has its format.
//!
//! | file | purpose |
//! |---|---|
//! | `nodes.conf` | A new file is synced, and then replaces the old file. So a power failure leaves one of them |
//! | `nodes.conf.recent` | A newer text that must only survive the end of the process. It is overwritten in place |
//! | `nodes.conf.lock` | Only one process may use the files: two nodes with the same id would damage the cluster |
//!
//! Replacing a file takes milliseconds, and each moved slot changes the text several times. So these changes first go
//! to `nodes.conf.recent`. That file has a CRC32 in 8 hexadecimal digits, the new text, and a zero byte. The CRC32
//! covers the content of `nodes.conf` and then the new text. So `nodes.conf.recent` is ignored if it is incomplete, or
//! if `nodes.conf` has changed.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

const CHECKSUM_DIGITS: usize = 8;

pub struct ClusterConfigFile {
    path: PathBuf,
    /// The content of `nodes.conf`. Locked while a file is written.
    synced_text: Mutex<String>,
    recent: File,
    /// Holds the lock until the process ends.
    _lock: File,
}

fn checksum(synced_text: &str, text: &str) -> String {
    format!("{:0CHECKSUM_DIGITS$x}", crc32fast::hash([synced_text, text].concat().as_bytes()))
}

/// Extracts the text from the bytes of `nodes.conf.recent`. Returns `None` if the checksum is invalid.
fn recent_text<'c>(content: &'c [u8], synced_text: &str) -> Option<&'c str> {
    let content = std::str::from_utf8(content.split(|byte| *byte == 0).next()?).ok()?;
    let (stored, text) = content.split_at_checked(CHECKSUM_DIGITS)?;
    (!synced_text.is_empty() && stored == checksum(synced_text, text)).then_some(text)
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
        let lock = open(".lock").map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => format!("{} is in use by another node of the cluster", path.display()),
            TryLockError::Error(error) => failed(error),
        })?;
        let synced_text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };
        let (mut recent, mut content) = (open(".recent").map_err(failed)?, Vec::new());
        recent.read_to_end(&mut content).map_err(failed)?;
        let text = recent_text(&content, &synced_text).unwrap_or(&synced_text).to_owned();
        Ok((
            ClusterConfigFile { path: path.to_owned(), synced_text: Mutex::new(synced_text), recent, _lock: lock },
            text,
        ))
    }

    /// Stores a new text. Calls `text` while no other thread writes, so a newer text is never replaced by an older one.
    /// If `sync` is true, the text is in `nodes.conf` and on the disk when this returns.
    pub fn write(&self, text: impl FnOnce() -> String, sync: bool) -> io::Result<()> {
        let mut synced_text = self.synced_text.lock();
        let text = text();
        if !sync {
            return self.recent.write_all_at(format!("{}{text}\0", checksum(&synced_text, &text)).as_bytes(), 0);
        }
        let temporary = with_suffix(&self.path, ".new");
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        *synced_text = text;
        self.recent.write_all_at(&[0], 0)?;
        let directory = self.path.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_process_reads_and_replaces_the_file() {
        let directory = std::env::temp_dir().join(format!("cairn-cluster-config-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("nodes.conf");
        let (file, text) = ClusterConfigFile::open(&path).unwrap();
        assert_eq!(text, "");
        assert!(ClusterConfigFile::open(&path).err().unwrap().contains("is in use by another node"));
        file.write(|| "one\n".into(), false).unwrap();
        file.write(|| "two\n".into(), true).unwrap();
        drop(file);
        assert_eq!(ClusterConfigFile::open(&path).unwrap().1, "two\n");
        let text_after = |writes: &[(&str, bool)]| {
            let (file, _) = ClusterConfigFile::open(&path).unwrap();
            writes.iter().for_each(|(text, sync)| file.write(|| (*text).into(), *sync).unwrap());
            drop(file);
            ClusterConfigFile::open(&path).unwrap().1
        };
        assert_eq!(text_after(&[("three\n", false), ("two\n", true)]), "two\n");
        assert_eq!(text_after(&[("a long text\n", false), ("four\n", false)]), "four\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "two\n", "only a synced text replaces the file");
        fs::write(&path, "edited\n").unwrap();
        assert_eq!(text_after(&[]), "edited\n");
        fs::remove_dir_all(&directory).unwrap();
    }
}
