//! A `flock` that ends when its owner is dropped.
//!
//! Closing the file is not enough. A child that another thread starts has a copy of each descriptor until it runs its
//! program, and the lock would last until all copies are closed.

use std::fs::{File, TryLockError};
use std::io;

#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    pub fn try_exclusive(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock().map(|()| FileLock(file))
    }

    pub fn wait_exclusive(file: File) -> io::Result<FileLock> {
        file.lock().map(|()| FileLock(file))
    }

    pub fn try_shared(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock_shared().map(|()| FileLock(file))
    }

    pub fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // After an error, the lock still ends with the last descriptor.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_prolong_the_lock() {
        let path = std::env::temp_dir().join(format!("cairn-file-lock-{}", std::process::id()));
        let open = || File::create(&path).unwrap();
        for take in [FileLock::try_exclusive, FileLock::try_shared] {
            let lock = take(open()).unwrap();
            let _copy_in_a_child = lock.file().try_clone().unwrap();
            assert!(matches!(FileLock::try_exclusive(open()), Err(TryLockError::WouldBlock)));
            drop(lock);
            FileLock::try_exclusive(open()).unwrap();
        }
        std::fs::remove_file(path).unwrap();
    }
}
