//! The directory of the log, and how a new log replaces it.
//!
//! | directory | meaning |
//! |---|---|
//! | `cairn-log` | the current log, unless `cairn-log.complete` exists |
//! | `cairn-log.building` | a new log that is incomplete. The server removes it when it starts |
//! | `cairn-log.complete` | a new log that is complete and durable. It is the current log. `cairn-log` is old |
//!
//! Every operation that replaces the whole data set writes a new log beside the old one. Renaming `cairn-log.building`
//! to `cairn-log.complete` makes it the current log. So after a crash at any point, the server starts with either the
//! old data set or the new one. After the first rename, the old directory is removed, and `cairn-log.complete` is
//! renamed to `cairn-log`. If a crash prevents this, the server does it when it starts again.
//!
//! Some directories cannot be removed or renamed, such as a mounted volume. Then the three directories are inside
//! `cairn-log`, with the name `inner-log`. Until one of them is current, `cairn-log` itself holds the current log.
//!
//! Each of these directories has a lock file. A process that writes a new log holds the lock of the old one, too.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::LOG_DIRECTORY;
use super::offline_log::{check_replaceable, contains_log};
use crate::base::directory;
use crate::log::directory_lock::{self, DirectoryLock, LockError};
use crate::log::disk::Disk;
use crate::log::manifest;
use crate::log::storage::Storage;

/// Older versions of Cairn wrote imports directly to the log. This file marks such a log as incomplete.
pub const UNFINISHED_FILE_NAME: &str = "moving-in";
/// Name of a log inside a directory that must stay.
const INNER_NAME: &str = "inner-log";
/// The name of each file of a log begins with one of these words, and goes on with a number or one of [`ENDINGS`].
const FILE_NAME_STARTS: [&str; 15] = [
    "backlog",
    "functions",
    "index-history",
    "journal",
    "last-loss-file",
    "lock",
    "loss-notes",
    "manifest",
    "removed-indexes",
    "replicated-at",
    "replication",
    "reported-loss",
    "slots",
    "spare",
    "stream-positions",
];
const ENDINGS: [&str; 6] = ["", ".new", ".old", ".pending", ".pending.new", "-marks"];

/// A directory that is locked by this process.
#[derive(Clone)]
pub struct LockedDirectory {
    /// Only for messages. The directory may have been renamed.
    pub path: PathBuf,
    pub storage: Arc<dyn Storage>,
    pub lock: Arc<DirectoryLock>,
}

impl LockedDirectory {
    /// Locks the directory at `path`, and creates it if necessary. Fails if another process has locked it.
    fn open(path: &Path) -> Result<LockedDirectory, String> {
        /// An attempt only fails if another process replaces the directory meanwhile.
        const ATTEMPTS: usize = 10;
        for _ in 0..ATTEMPTS {
            let disk = Disk::open(path).map_err(|error| with_path(path, error))?;
            let lock = DirectoryLock::lock_exclusive(path).map_err(|error| with_path(path, error))?;
            if disk.is_at(path) && lock.is_at(path) {
                let storage: Arc<dyn Storage> = Arc::new(disk);
                #[cfg(test)]
                let storage = super::simulation::host::disk_at(path).map_or(storage, |disk| Arc::new(disk));
                return Ok(LockedDirectory { path: path.to_path_buf(), storage, lock: Arc::new(lock) });
            }
        }
        Err(with_path(path, "other processes keep replacing it"))
    }
}

/// The path of a log. Finds the directory that is current.
#[derive(Clone, Debug)]
pub struct LogDirectory {
    /// The name that a new log gets in the end.
    path: PathBuf,
    /// The directory that contains `path`, if it is the given directory, which must stay.
    outer: Option<PathBuf>,
}

impl LogDirectory {
    /// Returns the log of the data directory `data`.
    pub fn in_data_directory(data: &Path) -> LogDirectory {
        LogDirectory::at(&data.join(LOG_DIRECTORY))
    }

    /// Returns the log with this path. If the path is a symbolic link, new logs are written beside its target.
    pub fn at(path: &Path) -> LogDirectory {
        let target = fs::read_link(path).ok();
        let target = target.map(|target| path.parent().unwrap_or(Path::new("")).join(target));
        let given = LogDirectory { path: target.unwrap_or_else(|| path.to_path_buf()), outer: None };
        if given.complete_path().exists() || !must_stay(&given.path) {
            return given;
        }
        LogDirectory { path: given.path.join(INNER_NAME), outer: Some(given.path) }
    }

    fn with_suffix(&self, suffix: &str) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(suffix);
        path.into()
    }

    fn building_path(&self) -> PathBuf {
        self.with_suffix(".building")
    }

    fn complete_path(&self) -> PathBuf {
        self.with_suffix(".complete")
    }

    /// Returns the path of the current log. It need not exist.
    pub fn active_path(&self) -> PathBuf {
        let complete = self.complete_path();
        match &self.outer {
            _ if complete.exists() => complete,
            Some(outer) if !self.path.exists() => outer.clone(),
            _ => self.path.clone(),
        }
    }

    /// Returns true if there is a log, even a damaged one. An empty directory is no log.
    pub fn exists(&self) -> bool {
        contains_log(&self.active_path()).unwrap_or(true)
    }

    /// Fails if a server uses the log. Changes nothing.
    pub fn check_unused(&self) -> Result<(), String> {
        let path = self.active_path();
        match DirectoryLock::lock_shared(&path) {
            Err(error @ LockError::InUse(_)) => Err(with_path(&path, error)),
            // `lock` reports all other errors.
            Ok(_) | Err(LockError::Io(_)) => Ok(()),
        }
    }

    /// Locks the directory of the current log. If a crash has interrupted a replacement of the log, completes or undoes
    /// the replacement. Returns `None` if there is no directory.
    pub fn lock(&self) -> Result<Option<LockedDirectory>, String> {
        loop {
            let path = self.active_path();
            if !path.exists() {
                self.remove_building()?;
                return Ok(None);
            }
            let mut locked = LockedDirectory::open(&path)?;
            if self.active_path() != path {
                continue;
            }
            if path == self.complete_path() {
                tracing::warn!("The server stopped while it replaced the log. The new log is used.");
                match self.remove_old() {
                    Ok(()) => locked.path = self.path.clone(),
                    Err(error) => tracing::warn!("The old log cannot be removed: {error}"),
                }
            }
            self.remove_building()?;
            remove_unfinished(&locked.path)?;
            return Ok(Some(locked));
        }
    }

    /// Like [`LogDirectory::lock`], but creates the directory if there is none.
    pub fn lock_or_create(&self) -> Result<LockedDirectory, String> {
        match self.lock()? {
            Some(locked) => Ok(locked),
            None => LockedDirectory::open(&self.path),
        }
    }

    /// Removes an incomplete log, if there is one.
    fn remove_building(&self) -> Result<(), String> {
        let building = self.building_path();
        if !building.exists() {
            return Ok(());
        }
        // Locked, because another process may still write to it.
        let _lock = LockedDirectory::open(&building)?;
        tracing::warn!("The server stopped while it wrote a new log. This incomplete log is removed.");
        fs::remove_dir_all(&building).map_err(|error| with_path(&building, error))
    }

    /// Removes the old log, and gives its name to the new one.
    fn remove_old(&self) -> Result<(), String> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(with_path(&self.path, error)),
            _ => {}
        }
        if let Some(outer) = &self.outer {
            // An older version stops at this invalid manifest. Otherwise it would start without data.
            let note = || fs::write(outer.join(manifest::FILE_NAME), format!("The log is in {INNER_NAME}.\n"));
            remove_log_files(outer).and_then(|()| note()).map_err(|error| with_path(outer, error))?;
        }
        directory::rename(&self.complete_path(), &self.path).map_err(|error| with_path(&self.path, error))
    }

    /// Starts a new log. `old` is the current directory, if there is one. `old` stays locked until the new log is
    /// activated or dropped.
    pub fn create_new(&self, old: Option<LockedDirectory>) -> Result<NewLog, String> {
        if old.as_ref().is_some_and(|old| !old.lock.is_at(&self.active_path())) {
            return Err(with_path(&self.path, "somebody has removed or replaced the log"));
        }
        if self.complete_path().exists() {
            self.remove_old()?;
        }
        self.remove_building()?;
        let locked = LockedDirectory::open(&self.building_path())?;
        Ok(NewLog { directory: self.clone(), locked, is_active: false, _old_directory: old })
    }

    /// Like [`LogDirectory::create_new`], but fails if a log already exists.
    pub fn create_first(&self) -> Result<NewLog, String> {
        let old = self.lock()?;
        if let Some(old) = &old {
            check_replaceable(&old.path)?;
        }
        self.create_new(old)
    }
}

/// A new log. If it is dropped before [`NewLog::activate`] has succeeded, its directory is removed.
pub struct NewLog {
    directory: LogDirectory,
    pub locked: LockedDirectory,
    is_active: bool,
    _old_directory: Option<LockedDirectory>,
}

impl NewLog {
    /// Replaces the current log. The caller must have synced all files. After an error, the old log is still current
    /// and the new one is removed.
    pub fn activate(mut self) -> Result<(), String> {
        let directory = &self.directory;
        let (building, complete) = (directory.building_path(), directory.complete_path());
        let failed = |error| with_path(&building, error);
        self.locked.storage.sync_directory().map_err(failed)?;
        if let Err(error) = directory::rename(&building, &complete) {
            // It is not known which of the two names is on the disk. Both logs are complete, so either is correct.
            let _ = fs::rename(&complete, &building);
            return Err(failed(error));
        }
        self.is_active = true;
        if let Err(error) = directory.remove_old() {
            tracing::warn!("The old log cannot be removed. The next start tries it again: {error}");
        }
        Ok(())
    }
}

impl Drop for NewLog {
    fn drop(&mut self) {
        let building = self.directory.building_path();
        if !self.is_active
            && let Err(error) = fs::remove_dir_all(&building)
        {
            tracing::warn!("An incomplete log cannot be removed: {}", with_path(&building, error));
        }
    }
}

/// Returns true if a new log must not replace this directory. A log has no subdirectories, so these are either inner
/// logs or belong to somebody else, as `lost+found` does.
fn must_stay(path: &Path) -> bool {
    let Ok(entries) = fs::read_dir(path) else { return false };
    let (parent, device) = (path.join(".."), |path: &Path| fs::metadata(path).ok().map(|found| found.dev()));
    entries.flatten().any(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        || device(path) != device(&parent)
        || directory::is_mount_point(path)
        || !directory::is_writable(&parent)
}

/// Removes the files of a log from a directory that stays. Keeps all other files.
fn remove_log_files(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_log_file) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn is_log_file(name: &str) -> bool {
    let is_number = |text: &str| text.len() >= 4 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_numbered = |end: &str| end.strip_suffix(".new").unwrap_or(end).strip_prefix('-').is_some_and(is_number);
    let is_ending = |end: &str| ENDINGS.contains(&end) || is_numbered(end);
    FILE_NAME_STARTS.iter().any(|start| name.strip_prefix(start).is_some_and(is_ending))
}

/// Removes the files of an incomplete import that an older version of Cairn has written directly to the log.
fn remove_unfinished(path: &Path) -> Result<(), String> {
    let marker_file = path.join(UNFINISHED_FILE_NAME);
    if !marker_file.exists() {
        return Ok(());
    }
    tracing::warn!("{}: the server stopped during an import. The import starts again.", path.display());
    let remove = || {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name();
            if name != directory_lock::FILE_NAME && name != UNFINISHED_FILE_NAME && !entry.file_type()?.is_dir() {
                fs::remove_file(entry.path())?;
            }
        }
        directory::sync_name(&marker_file)?;
        // Removed last, because it marks the other files as incomplete.
        fs::remove_file(&marker_file)?;
        directory::sync_name(&marker_file)
    };
    remove().map_err(|error| with_path(path, error))
}

fn with_path(path: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a new data directory and its log.
    fn data_directory(name: &str) -> (PathBuf, LogDirectory) {
        let data = std::env::temp_dir().join(format!("cairn-log-directory-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&data);
        fs::create_dir_all(&data).unwrap();
        let directory = LogDirectory::in_data_directory(&data);
        (data, directory)
    }

    fn write(new: &NewLog, text: &str) {
        new.locked.storage.create("text").unwrap().write_at(text.as_bytes(), 0).unwrap();
    }

    fn text(directory: &LogDirectory) -> String {
        fs::read_to_string(directory.active_path().join("text")).unwrap()
    }

    fn names(path: &Path) -> Vec<String> {
        let entries = fs::read_dir(path).unwrap();
        let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_new_log_replaces_the_old_one_or_leaves_it() {
        let (data, directory) = data_directory("replace");
        assert!(directory.lock().unwrap().is_none());
        let new = directory.create_new(None).unwrap();
        write(&new, "one");
        new.activate().unwrap();
        assert_eq!((text(&directory), names(&data)), ("one".to_owned(), vec!["cairn-log".to_owned()]));

        let old = directory.lock().unwrap();
        assert!(directory.lock().err().unwrap().contains("in use"));
        let dropped = directory.create_new(old).unwrap();
        write(&dropped, "two");
        assert!(directory.lock().err().unwrap().contains("in use"));
        drop(dropped);
        assert_eq!((text(&directory), names(&data)), ("one".to_owned(), vec!["cairn-log".to_owned()]));

        let new = directory.create_new(directory.lock().unwrap()).unwrap();
        write(&new, "three");
        let locked = new.locked.clone();
        new.activate().unwrap();
        // The directory stays locked under its new name, and new files are created there.
        assert!(directory.lock().err().unwrap().contains("in use"));
        locked.storage.create("later").unwrap();
        assert!(data.join("cairn-log/later").exists());
        assert_eq!((text(&directory), names(&data)), ("three".to_owned(), vec!["cairn-log".to_owned()]));
        fs::remove_dir_all(&data).unwrap();
    }

    /// Simulates crashes with an incomplete new log, with a complete one, and with an old log that is partly removed.
    #[test]
    fn a_crash_at_any_step_leaves_the_old_log_or_the_new_one() {
        let (data, directory) = data_directory("crash");
        let new = directory.create_new(None).unwrap();
        write(&new, "old");
        new.activate().unwrap();
        fs::create_dir(data.join("cairn-log.building")).unwrap();
        fs::write(data.join("cairn-log.building/text"), "half").unwrap();
        assert_eq!(text(&directory), "old");
        drop(directory.lock().unwrap().unwrap());
        assert_eq!((text(&directory), names(&data)), ("old".to_owned(), vec!["cairn-log".to_owned()]));

        for old_files in [&["text", "lock"][..], &["lock"], &[]] {
            fs::create_dir(data.join("cairn-log.complete")).unwrap();
            fs::write(data.join("cairn-log.complete/text"), "new").unwrap();
            names(&data.join("cairn-log")).iter().filter(|name| !old_files.contains(&&name[..])).for_each(|name| {
                fs::remove_file(data.join("cairn-log").join(name)).unwrap();
            });
            assert_eq!(text(&directory), "new");
            drop(directory.lock().unwrap().unwrap());
            assert_eq!((text(&directory), names(&data)), ("new".to_owned(), vec!["cairn-log".to_owned()]));
        }
        fs::remove_dir_all(&data).unwrap();
    }

    #[test]
    fn a_directory_that_must_stay_gets_its_new_logs_inside() {
        let (data, _) = data_directory("inner");
        let (outer, directory) = (data.join(LOG_DIRECTORY), || LogDirectory::in_data_directory(&data));
        fs::create_dir_all(outer.join("lost+found")).unwrap();
        assert!(!directory().exists());
        drop(directory().create_first().unwrap());
        for name in ["manifest", "journal-000000000000000a", "backlog-marks", "journal-notes", "text"] {
            fs::write(outer.join(name), "outer").unwrap();
        }
        // A crash leaves an incomplete log, and later a complete one.
        fs::create_dir(outer.join("inner-log.building")).unwrap();
        assert_eq!((directory().lock().unwrap().unwrap().path, directory().exists()), (outer.clone(), true));
        fs::create_dir(outer.join("inner-log.complete")).unwrap();
        fs::write(outer.join("inner-log.complete/text"), "first").unwrap();
        assert_eq!(text(&directory()), "first");
        let old = directory().lock().unwrap();
        assert_eq!(text(&directory()), "first");
        let new = directory().create_new(old).unwrap();
        write(&new, "second");
        assert!(directory().lock().err().unwrap().contains("in use"));
        new.activate().unwrap();
        assert_eq!((text(&directory()), names(&data)), ("second".to_owned(), vec!["cairn-log".to_owned()]));
        assert_eq!(names(&outer), ["inner-log", "journal-notes", "lost+found", "manifest", "text"]);
        assert!(fs::read_to_string(outer.join("manifest")).unwrap().contains("inner-log"));
        fs::remove_dir_all(&data).unwrap();
    }

    #[test]
    fn each_file_of_the_disk_format_counts_as_a_file_of_the_log() {
        let section = include_str!("../../docs/disk-format.md").split_once("\n## Files\n\n").unwrap().1;
        let cells = section.lines().map_while(|row| row.split('|').nth(1));
        let names = Vec::from_iter(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
        assert!(names.len() > 10, "{names:?}");
        names.iter().for_each(|name| assert!(is_log_file(&name.replace("<number>", "00a0")), "{name}"));
    }

    #[test]
    fn a_log_behind_a_symbolic_link_is_replaced_there() {
        let (data, _) = data_directory("link");
        fs::create_dir(data.join("disk")).unwrap();
        fs::create_dir(data.join("disk/log")).unwrap();
        std::os::unix::fs::symlink("disk/log", data.join(LOG_DIRECTORY)).unwrap();
        let directory = LogDirectory::in_data_directory(&data);
        let new = directory.create_new(directory.lock().unwrap()).unwrap();
        write(&new, "new");
        new.activate().unwrap();
        assert_eq!((text(&directory), names(&data.join("disk"))), ("new".to_owned(), vec!["log".to_owned()]));
        assert_eq!(fs::read_to_string(data.join("cairn-log/text")).unwrap(), "new");
        fs::remove_dir_all(&data).unwrap();
    }
}
