//! Writes a file so that the change counts only when it is complete. Each file that Cairn replaces goes through here.
//!
//! A [`PendingFile`] usually has a temporary name. Its commit syncs it, renames it, and syncs the directory. So after a
//! crash, the final name has the old or the new content. A crash can also leave the temporary file.
//!
//! Without a commit, the change is undone when the [`PendingFile`] is dropped. After a failed write or sync, no commit
//! succeeds. This follows the rule for failed syncs in [`super::storage`].

use std::fs;
use std::io::{self, Write};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use super::disk::Disk;
use super::storage::{Storage, StorageFile};
use cairn_base::random;

/// Error of a replacement. The variants state which content is in use.
#[derive(Debug)]
pub enum ReplaceError {
    /// The old content is still in use.
    NotReplaced(io::Error),
    /// After a crash, the file can have the old or the new content.
    InDoubt(io::Error),
}

impl From<ReplaceError> for io::Error {
    fn from(error: ReplaceError) -> io::Error {
        let (ReplaceError::NotReplaced(error) | ReplaceError::InDoubt(error)) = error;
        error
    }
}

/// How to undo the change of a file.
enum Undo {
    Remove,
    Truncate(u64),
    Nothing,
}

/// A file that is being written. Each call of `write` is a system call. `S` owns or borrows the directory.
pub struct PendingFile<S: Deref<Target: Storage> = Box<Disk>> {
    storage: S,
    name: String,
    file: Arc<dyn StorageFile>,
    end: u64,
    has_failed: bool,
    undo: Undo,
}

impl<S: Deref<Target: Storage>> PendingFile<S> {
    /// Creates a file. Empties the file that an earlier attempt has left.
    pub fn create(storage: S, name: &str) -> io::Result<Self> {
        Ok(Self::new(storage.create(name)?, storage, name, Undo::Remove))
    }

    /// Creates a file. Fails with `AlreadyExists` if the name is in use.
    pub fn create_new(storage: S, name: &str) -> io::Result<Self> {
        Ok(Self::new(storage.create_new(name)?, storage, name, Undo::Remove))
    }

    /// Writes after the end of a file, which is created if necessary. A crash before the commit can leave any part of
    /// the new bytes. So this is only for formats that have no place for the checksums of [`super::record_file`].
    pub fn extend(storage: S, name: &str) -> io::Result<Self> {
        let file = storage.open_or_create(name)?;
        let undo = Undo::Truncate(file.len()?);
        Ok(Self::new(file, storage, name, undo))
    }

    fn new(file: Arc<dyn StorageFile>, storage: S, name: &str, undo: Undo) -> Self {
        let end = if let Undo::Truncate(len) = undo { len } else { 0 };
        PendingFile { storage, name: name.to_owned(), file, end, has_failed: false, undo }
    }

    /// Returns the length of the file.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// See [`StorageFile::os_file`].
    pub fn os_file(&self) -> Option<&fs::File> {
        self.file.os_file()
    }

    /// Runs a step, unless an earlier step has failed.
    fn step(&mut self, step: impl FnOnce(&dyn StorageFile) -> io::Result<()>) -> io::Result<()> {
        assert!(!matches!(self.undo, Undo::Nothing), "{} is finished", self.name);
        if self.has_failed {
            return Err(io::Error::other("an earlier write to the file has failed"));
        }
        step(&*self.file).inspect_err(|_| self.has_failed = true)
    }

    /// Begins to write the changed pages to the disk, so that the commit is short.
    pub fn begin_write_back(&mut self) -> io::Result<()> {
        self.step(|file| file.begin_write_back())
    }

    /// Makes the file durable under its current name.
    pub fn commit(&mut self) -> io::Result<()> {
        self.step(|file| file.sync())?;
        self.storage.sync_directory().inspect_err(|_| self.has_failed = true)?;
        self.undo = Undo::Nothing;
        Ok(())
    }

    /// Makes the file durable, and lets it replace the file `name`.
    pub fn commit_as(&mut self, name: &str) -> Result<(), ReplaceError> {
        self.step(|file| file.sync()).map_err(ReplaceError::NotReplaced)?;
        self.commit_unsynced_as(name).and_then(|()| self.storage.sync_directory()).map_err(ReplaceError::InDoubt)
    }

    /// Lets the file replace the file `name` without a sync. After a power failure, the file can have any content.
    pub fn commit_unsynced_as(&mut self, name: &str) -> io::Result<()> {
        self.step(|_| Ok(()))?;
        self.storage.rename(&self.name, name)?;
        self.undo = Undo::Nothing;
        Ok(())
    }

    /// Leaves the file as it is, even if it is incomplete.
    pub fn keep(&mut self) {
        self.undo = Undo::Nothing;
    }
}

impl<S: Deref<Target: Storage>> Write for PendingFile<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let at = self.end;
        self.step(|file| file.write_at(bytes, at))?;
        self.end += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<S: Deref<Target: Storage>> Drop for PendingFile<S> {
    fn drop(&mut self) {
        let undone = match self.undo {
            Undo::Remove => self.storage.remove(&self.name),
            Undo::Truncate(len) => self.file.set_len(len),
            Undo::Nothing => Ok(()),
        };
        if let Some(error) = undone.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!("The incomplete content of {} cannot be removed: {error}", self.name);
        }
    }
}

/// Replaces the file `name` by the bytes that `write` writes. The temporary file is `NAME.new`.
pub fn replace(
    storage: &dyn Storage,
    name: &str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), ReplaceError> {
    written(storage, name, write).map_err(ReplaceError::NotReplaced)?.commit_as(name)
}

/// Like [`replace`], but without syncs. For files that may be damaged or missing after a power failure.
pub fn replace_unsynced(
    storage: &dyn Storage,
    name: &str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    written(storage, name, write)?.commit_unsynced_as(name)
}

fn written<'s>(
    storage: &'s dyn Storage,
    name: &str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<PendingFile<&'s dyn Storage>> {
    let mut file = PendingFile::create(storage, &format!("{name}.new"))?;
    write(&mut file).map(|()| file)
}

/// Replaces a file that people edit. Keeps its permissions. If `path` is a symbolic link, replaces its target.
pub fn replace_user_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf());
    let permissions = fs::metadata(&path).ok().map(|metadata| metadata.permissions());
    let (disk, name) = Disk::containing(&path)?;
    // The content may include a password. So nobody else may open the file before it has its permissions.
    let disk = disk.with_file_mode(if permissions.is_some() { 0o600 } else { 0o644 });
    // Several threads or servers can replace the file at the same time.
    let mut file = PendingFile::create_new(&disk, &format!("{name}.{}.tmp", random::hex_id(4)))?;
    if let Some((file, permissions)) = file.os_file().zip(permissions) {
        file.set_permissions(permissions)?;
    }
    file.write_all(content)?;
    Ok(file.commit_as(&name)?)
}

/// Gives a finished file another name, and makes this name durable.
pub fn rename_finished(storage: &dyn Storage, from: &str, to: &str) -> io::Result<()> {
    storage.rename(from, to)?;
    storage.sync_directory()
}

#[cfg(test)]
mod tests;
