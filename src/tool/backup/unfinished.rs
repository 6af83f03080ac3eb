//! The directory of a backup while it is written. The temporary file of the manifest is created first, and serves as a lock.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use super::manifest::{self, Manifest};
use crate::base::directory;
use crate::log::pending_file::PendingFile;

const TEMPORARY_NAME: &str = "backup.json.new";

/// If this is dropped before [`UnfinishedBackup::finish`] has succeeded, it removes the files of the backup.
pub(super) struct UnfinishedBackup<'p> {
    directory: &'p Path,
    temporary: PendingFile,
    is_finished: bool,
}

impl UnfinishedBackup<'_> {
    /// Fails if another backup uses the directory.
    pub fn begin(directory: &Path) -> io::Result<UnfinishedBackup<'_>> {
        let in_use = || io::Error::other("another backup uses this directory");
        directory::create(directory)?;
        let temporary = match manifest::create_file(directory, TEMPORARY_NAME) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(in_use()),
            created => created?,
        };
        if directory.join(manifest::FILE_NAME).exists() {
            return Err(in_use());
        }
        Ok(UnfinishedBackup { directory, temporary, is_finished: false })
    }

    /// Writes the manifest. The files of its parts must be durable.
    pub fn finish(mut self, manifest: &Manifest) -> io::Result<()> {
        assert_eq!(manifest.check_slots(), Ok(()));
        self.temporary.write_all(manifest.encode().as_bytes())?;
        self.temporary.commit_as(manifest::FILE_NAME)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for UnfinishedBackup<'_> {
    /// Ignores errors, because a file that is left only uses disk space.
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let names = fs::read_dir(self.directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
        let parts = names.filter(|name| name.to_str().is_some_and(manifest::is_part_name));
        for name in parts.chain([manifest::FILE_NAME.into()]) {
            let _ = fs::remove_file(self.directory.join(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_backup_leaves_the_files_of_the_first() {
        let path = std::env::temp_dir().join(format!("cairn-unfinished-{}", std::process::id()));
        let file_count = || fs::read_dir(&path).unwrap().count();
        let first = UnfinishedBackup::begin(&path).unwrap();
        fs::write(path.join("dump-0.rdb"), "").unwrap();
        assert!(UnfinishedBackup::begin(&path).is_err());
        assert_eq!(file_count(), 2);
        drop(first);
        assert_eq!(file_count(), 0);
        fs::write(path.join(manifest::FILE_NAME), "").unwrap();
        assert!(UnfinishedBackup::begin(&path).is_err());
        assert_eq!(file_count(), 1);
        fs::remove_dir_all(&path).unwrap();
    }
}
