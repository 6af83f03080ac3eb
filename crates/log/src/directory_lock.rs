//! Makes sure that only one process uses the directory of a log. The process holds a `flock` on the file `lock` in the
//! directory. The operating system releases the lock when the process ends, even after a crash. The file contains the
//! process id, so that other processes can show it in their error messages.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_base::file_lock::FileLock;

pub const FILE_NAME: &str = "lock";

/// The right to use a directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct DirectoryLock {
    lock: Option<FileLock>,
}

#[derive(Debug)]
pub enum LockError {
    /// Another process uses the directory. Contains its process id, if it could be read.
    InUse(Option<u32>),
    Io(io::Error),
}

impl fmt::Display for LockError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockError::InUse(Some(process)) => write!(formatter, "the log is in use by process {process}"),
            LockError::InUse(None) => write!(formatter, "the log is in use by another process"),
            LockError::Io(error) => write!(formatter, "cannot lock the log: {error}"),
        }
    }
}

impl std::error::Error for LockError {}

impl DirectoryLock {
    /// Locks an existing directory for this process alone.
    pub fn lock_exclusive(directory: &Path) -> Result<DirectoryLock, LockError> {
        let path = directory.join(FILE_NAME);
        // The file is not truncated before it is locked, because it may contain the id of another process.
        let options = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let lock =
            FileLock::try_exclusive(options.map_err(LockError::Io)?).map_err(|error| lock_error(&path, error))?;
        let mut file = lock.file();
        // An error only causes a warning, because the process id is only for error messages. The disk may be full.
        if let Err(error) = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
            tracing::warn!("cannot write the process id to {}: {error}", path.display());
        }
        Ok(DirectoryLock { lock: Some(lock) })
    }

    /// Returns true if the locked file is still the `lock` file of `directory`. If not, another process can lock the
    /// directory.
    pub fn is_at(&self, directory: &Path) -> bool {
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let held = self.lock.as_ref().and_then(|lock| lock.file().metadata().ok()).map(identity);
        held.is_some() && held == fs::metadata(directory.join(FILE_NAME)).ok().map(identity)
    }

    /// Locks a directory for reading. Other readers can then use the directory, but no server can. Changes nothing in
    /// the directory. If no server has ever used the directory, there is no file to lock, and the call succeeds.
    pub fn lock_shared(directory: &Path) -> Result<DirectoryLock, LockError> {
        let path = directory.join(FILE_NAME);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(DirectoryLock { lock: None }),
            Err(error) => return Err(LockError::Io(error)),
        };
        let lock = FileLock::try_shared(file).map_err(|error| lock_error(&path, error))?;
        Ok(DirectoryLock { lock: Some(lock) })
    }
}

fn lock_error(path: &Path, error: TryLockError) -> LockError {
    match error {
        TryLockError::WouldBlock => {
            LockError::InUse(fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok()))
        }
        TryLockError::Error(error) => LockError::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_process_can_lock_a_directory() {
        let directory = std::env::temp_dir().join(format!("cairn-lock-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let lock = DirectoryLock::lock_exclusive(&directory).unwrap();
        for refused in [DirectoryLock::lock_exclusive(&directory), DirectoryLock::lock_shared(&directory)] {
            let expected = format!("the log is in use by process {}", std::process::id());
            assert_eq!(refused.unwrap_err().to_string(), expected);
        }
        assert!(lock.is_at(&directory));
        drop(lock);
        let shared = [DirectoryLock::lock_shared(&directory).unwrap(), DirectoryLock::lock_shared(&directory).unwrap()];
        assert!(DirectoryLock::lock_exclusive(&directory).is_err());
        drop(shared);
        drop(DirectoryLock::lock_exclusive(&directory).unwrap());
        fs::remove_file(directory.join(FILE_NAME)).unwrap();
        drop(DirectoryLock::lock_shared(&directory).unwrap());
        assert!(!directory.join(FILE_NAME).exists());
        fs::remove_dir_all(&directory).unwrap();
        assert!(matches!(DirectoryLock::lock_exclusive(&directory), Err(LockError::Io(_))));
    }
}
