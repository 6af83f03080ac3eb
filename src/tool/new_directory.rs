//! The directories that commands fill. Such a directory must be empty or missing.

use std::path::Path;
use std::{fs, io};

/// Returns whether the directory exists. Returns an error if it is not empty.
pub(super) fn exists_empty(directory: &Path) -> Result<bool, String> {
    match fs::read_dir(directory) {
        Ok(mut entries) => match entries.next() {
            None => Ok(true),
            Some(_) => Err(format!("{} is not empty", directory.display())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(format!("{}: {error}", directory.display())),
    }
}
