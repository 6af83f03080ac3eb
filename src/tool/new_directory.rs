//! A directory that a command fills. It must be empty or missing.

use std::path::Path;
use std::{fs, io};

pub(super) struct NewDirectory<'p> {
    path: &'p Path,
    was_missing: bool,
}

impl NewDirectory<'_> {
    pub fn require_empty(path: &Path) -> Result<NewDirectory<'_>, String> {
        match fs::read_dir(path).map(|mut entries| entries.next()) {
            Ok(None) => Ok(NewDirectory { path, was_missing: false }),
            Ok(Some(_)) => Err(format!("{} is not empty", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(NewDirectory { path, was_missing: true }),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    /// Call this after a failure. Removes the directory if it is empty and was missing before.
    pub fn abandon(&self) {
        if self.was_missing {
            let _ = fs::remove_dir(self.path);
        }
    }
}
