//! Makes the names of files and directories durable.
//!
//! A name is part of its directory. After a power failure, a synced file can be missing unless its directory was
//! synced, too. The same holds for a new directory and its parent.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Access;

/// Returns the directory that contains `path`.
pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns true if this process may create files in the directory. Does not wait for the disk.
pub fn is_writable(directory: &Path) -> bool {
    rustix::fs::access(directory, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// Returns true if a file system or a bind mount is mounted at this directory.
pub fn is_mount_point(directory: &Path) -> bool {
    // No rename of "." succeeds. But Linux first checks if both names are in the same mount.
    fs::rename(directory.join("."), directory.join("../."))
        .is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
}

/// Syncs an open directory. Succeeds on file systems that cannot sync directories, such as SMB shares.
pub fn sync(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        outcome => outcome,
    }
}

/// Makes the name `path` durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    sync(&File::open(parent_of(path))?)
}

/// Renames a file within its directory, and makes the new name durable. If the process has too many open files, fails
/// before the rename.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let directory = File::open(parent_of(to))?;
    fs::rename(from, to)?;
    sync(&directory)
}

/// Returns true if both paths name the same file.
pub fn is_same_file(one: &Path, other: &Path) -> io::Result<bool> {
    let identity = |path: &Path| path.metadata().map(|found| (found.dev(), found.ino()));
    Ok(identity(one)? == identity(other)?)
}

/// Gives a file a second name, and makes this name durable. Fails with `AlreadyExists` if another file has the name.
pub fn hard_link(file: &Path, link: &Path) -> io::Result<()> {
    match fs::hard_link(file, link) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !is_same_file(file, link)? => Err(error),
        _ => sync_name(link),
    }
}

/// Creates a directory and its missing parents, and makes their names durable.
pub fn create(path: &Path) -> io::Result<()> {
    create_with(path, &mut sync_name)
}

fn create_with(path: &Path, sync_name: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let missing: Vec<&Path> =
        path.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists()).collect();
    if missing.is_empty() && path.is_dir() {
        // Sync the name, because an earlier process may have ended before its sync. Ignore a missing permission: if an
        // administrator has created the directory, this process may be unable to open the parent.
        return sync_name(path).or_else(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => Ok(()),
            _ => Err(error),
        });
    }
    fs::create_dir_all(path)?;
    missing.into_iter().rev().try_for_each(sync_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_each_new_directory_is_synced() {
        let root = std::env::temp_dir().join(format!("cairn-directory-{}", std::process::id()));
        let (middle, inner) = (root.join("a"), root.join("a/b"));
        let synced_by_create = |path: &Path| {
            let mut synced = Vec::new();
            let mut record = |name: &Path| sync_name(name).map(|()| synced.push(name.to_owned()));
            create_with(path, &mut record).map(|()| synced)
        };
        assert_eq!(synced_by_create(&inner).unwrap(), [root.clone(), middle, inner.clone()]);
        assert_eq!(synced_by_create(&inner).unwrap(), [inner]);
        fs::write(root.join("file"), "text").unwrap();
        assert!(synced_by_create(&root.join("file")).is_err());
        rename(&root.join("file"), &root.join("renamed")).unwrap();
        assert_eq!(fs::read(root.join("renamed")).unwrap(), b"text");
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_file_system_that_cannot_sync_directories_is_no_error() {
        assert!(File::open("/proc").unwrap().sync_all().is_err());
        sync_name(Path::new("/proc/version")).unwrap();
        assert_eq!(parent_of(Path::new("dump.rdb")), Path::new("."));
    }
}
