//! A directory that a command fills. It must be empty or missing. A new volume counts as empty, also as its
//! `cairn-log`.

use std::path::Path;
use std::{fs, io};

use super::error::ToolError;
use crate::log::directory_lock;
use crate::persistence::LOG_DIRECTORY;

pub(super) struct NewDirectory<'p> {
    path: &'p Path,
    was_missing: bool,
}

impl NewDirectory<'_> {
    pub fn require_empty(path: &Path) -> Result<NewDirectory<'_>, ToolError> {
        match is_empty(path) {
            Ok(true) => Ok(NewDirectory { path, was_missing: false }),
            Ok(false) => Err(format!("{} is not empty. Name a new or an empty directory", path.display()).into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(NewDirectory { path, was_missing: true }),
            Err(error) => Err(ToolError::file(path, error)),
        }
    }

    /// Call this after a failure. Removes the directory if it is empty and was missing before.
    pub fn abandon(&self) {
        if self.was_missing {
            let _ = fs::remove_dir(self.path);
        }
    }
}

fn is_empty(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        // After a failed command, a mounted log directory can still contain the lock file.
        let is_ignored = name == "lost+found" || name == directory_lock::FILE_NAME && path.ends_with(LOG_DIRECTORY);
        if !is_ignored && (name != LOG_DIRECTORY || !is_empty(&path.join(name))?) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_empty_after_a_failed_attempt() {
        let data = std::env::temp_dir().join(format!("cairn-new-directory-{}", std::process::id()));
        fs::create_dir_all(data.join("cairn-log/lost+found")).unwrap();
        for (file, expected) in [("cairn-log/lock", true), ("lock", false)] {
            fs::write(data.join(file), "").unwrap();
            assert_eq!(is_empty(&data).unwrap(), expected, "{file}");
        }
        fs::remove_dir_all(&data).unwrap();
    }
}
