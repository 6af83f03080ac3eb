//! Reads all files of an append-only data set, one after the other.

use std::fmt;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::import_state::{self, ImportState};
use super::manifest::AofManifest;
use super::reader::{AofEvent, AofReader};
use crate::rdb::RdbReadOptions;

/// Reason why an append-only data set cannot be read.
#[derive(Debug)]
pub struct AofError {
    pub file: PathBuf,
    pub text: String,
}

impl AofError {
    fn new(file: &Path, error: impl fmt::Display) -> AofError {
        AofError { file: file.to_owned(), text: error.to_string() }
    }
}

impl fmt::Display for AofError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.file.display(), self.text)
    }
}

impl std::error::Error for AofError {}

pub struct AofFiles {
    files: Vec<PathBuf>,
    /// Index of the current file.
    index: usize,
    reader: Option<AofReader<File>>,
    options: RdbReadOptions,
    /// The last file may have a damaged end of this size.
    pub damaged_bytes_max: u64,
}

impl AofFiles {
    /// Returns the file that Redis opens first: the manifest in `appenddirname`, or the file `appendfilename` if there
    /// is no manifest. `directory` is the value of `dir`.
    pub fn first_file(
        directory: &Path,
        appenddirname: &Path,
        appendfilename: &Path,
    ) -> Result<Option<PathBuf>, AofError> {
        for file in [manifest_path(directory, appenddirname, appendfilename), directory.join(appendfilename)] {
            if exists(&file)? {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    /// Finds the append-only files in `directory`. Returns `None` if there are none, or if Cairn has already imported
    /// them.
    pub fn find(
        directory: &Path,
        appenddirname: &Path,
        appendfilename: &Path,
        options: RdbReadOptions,
    ) -> Result<Option<AofFiles>, AofError> {
        let Some(first) = AofFiles::first_file(directory, appenddirname, appendfilename)? else {
            return Ok(None);
        };
        if import_state::read_state(&first).map_err(|error| AofError::new(&first, error))? == ImportState::Imported {
            Ok(None)
        } else if first == manifest_path(directory, appenddirname, appendfilename) {
            AofFiles::from_manifest(&first, options).map(Some)
        } else {
            Ok(Some(AofFiles::from_files(vec![first], options)))
        }
    }

    /// Returns the data set of a manifest. Its files must be in the directory of the manifest.
    pub fn from_manifest(manifest: &Path, options: RdbReadOptions) -> Result<AofFiles, AofError> {
        let text = fs::read(manifest).map_err(|error| AofError::new(manifest, error))?;
        let named = AofManifest::parse(&text).map_err(|error| AofError::new(manifest, error))?;
        let directory = manifest.parent().unwrap_or(Path::new(""));
        let files: Vec<PathBuf> = named.files().map(|name| directory.join(name)).collect();
        for file in &files {
            if !exists(file)? {
                return Err(AofError::new(
                    file,
                    format!("the file is missing, but {} contains it", manifest.display()),
                ));
            }
        }
        Ok(AofFiles::from_files(files, options))
    }

    /// Returns a data set of these files, in this order.
    pub fn from_files(files: Vec<PathBuf>, options: RdbReadOptions) -> AofFiles {
        AofFiles { files, index: 0, reader: None, options, damaged_bytes_max: 0 }
    }

    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Returns the file of the last event.
    pub fn current_file(&self) -> Option<&Path> {
        self.files.get(self.index).map(PathBuf::as_path)
    }

    /// Returns the next event. Only the last file may be truncated. A truncated earlier file is an error, because the
    /// files after it depend on the missing data.
    #[allow(clippy::should_implement_trait, reason = "an iterator's items cannot borrow from it")]
    pub fn next(&mut self) -> Result<AofEvent<'_>, AofError> {
        if self.reader.as_ref().is_some_and(AofReader::is_done) && self.index + 1 < self.files.len() {
            self.index += 1;
            self.reader = None;
        }
        let Some(file) = self.files.get(self.index) else { return Ok(AofEvent::End) };
        let fail = |error: &dyn fmt::Display| AofError { file: file.clone(), text: error.to_string() };
        let reader = match &mut self.reader {
            Some(reader) => reader,
            unopened => {
                let opened = File::open(file).map_err(|error| fail(&error))?;
                let bytes = opened.metadata().map_err(|error| fail(&error))?.len();
                let mut reader = AofReader::new(opened, self.options).map_err(|error| fail(&error))?;
                if self.damaged_bytes_max > 0 {
                    reader.damage_allowed_from = bytes.saturating_sub(self.damaged_bytes_max);
                }
                unopened.insert(reader)
            }
        };
        let more_follow = self.index + 1 < self.files.len();
        match reader.next().map_err(|error| fail(&error))? {
            AofEvent::End if more_follow => Ok(AofEvent::FileEnd),
            AofEvent::Truncated { bytes, .. } if more_follow => {
                Err(fail(&format!("the file is incomplete and ends at offset {bytes}, but another file follows")))
            }
            event => Ok(event),
        }
    }
}

fn manifest_path(directory: &Path, appenddirname: &Path, appendfilename: &Path) -> PathBuf {
    directory.join(appenddirname).join(import_state::with_suffix(appendfilename, ".manifest"))
}

fn exists(file: &Path) -> Result<bool, AofError> {
    match fs::metadata(file) {
        Ok(found) if found.is_file() => Ok(true),
        Ok(_) => Err(AofError::new(file, "this is not a file")),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(false),
        Err(error) => Err(AofError::new(file, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::{RdbEvent, RdbValue, RdbWriteOptions, RdbWriter, SavedKey};

    /// A temporary directory that is removed when dropped.
    struct TempDirectory(PathBuf);

    impl TempDirectory {
        fn new(name: &str) -> TempDirectory {
            let path = std::env::temp_dir().join(format!("cairn-append-only-{}-{name}", std::process::id()));
            fs::create_dir_all(path.join("sub")).unwrap();
            TempDirectory(path)
        }

        fn events_as_text(&self) -> Vec<String> {
            let mut lines = Vec::new();
            let mut files = match AofFiles::find(&self.0, "sub".as_ref(), "a.aof".as_ref(), RdbReadOptions::default()) {
                Ok(Some(files)) => files,
                Ok(None) => return vec!["nothing".into()],
                Err(error) => return vec![error.to_string().replace(self.0.to_str().unwrap(), "")],
            };
            loop {
                lines.push(match files.next() {
                    Ok(AofEvent::Command(command)) => {
                        String::from_utf8(command.arguments().collect::<Vec<_>>().join(&b' ')).unwrap()
                    }
                    Ok(AofEvent::Snapshot(RdbEvent::End)) => "snapshot".into(),
                    Ok(AofEvent::Snapshot(_)) => continue,
                    Ok(AofEvent::End) => break,
                    Ok(other) => format!("{other:?}"),
                    Err(error) => {
                        lines.push(error.to_string().replace(self.0.to_str().unwrap(), ""));
                        return lines;
                    }
                });
            }
            assert!(
                files.next().unwrap() == AofEvent::End
                    && files.current_file() == files.files().last().map(|file| &**file)
            );
            lines
        }

        fn write_file(&self, name: &str, bytes: impl AsRef<[u8]>) {
            fs::write(self.0.join(name), bytes).unwrap();
        }
    }

    impl Drop for TempDirectory {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }

    #[test]
    fn the_manifest_has_priority_over_a_single_file() {
        let directory = TempDirectory::new("find");
        assert_eq!(directory.events_as_text(), ["nothing"]);
        directory.write_file("a.aof", "*1\r\n$4\r\nPING\r\n*1\r\n");
        assert_eq!(directory.events_as_text(), ["PING", "Truncated { valid_bytes: 14, bytes: 18 }"]);
        directory.write_file("sub/a.aof.manifest", "file x seq 1 type b\nfile y seq 1 type i\nfile z seq 2 type i\n");
        assert_eq!(directory.events_as_text(), ["/sub/x: the file is missing, but /sub/a.aof.manifest contains it"]);
        let mut writer = RdbWriter::new(Vec::new(), RdbWriteOptions::default()).unwrap();
        writer.write_key(&SavedKey::new(b"key", RdbValue::String(b"value"), None)).unwrap();
        directory.write_file("sub/x", writer.finish().unwrap());
        directory.write_file("sub/y", "*1\r\n$3\r\nONE\r\n#note\r\n");
        directory.write_file("sub/z", "*1\r\n$3\r\nTWO\r\n");
        assert_eq!(directory.events_as_text(), ["snapshot", "FileEnd", "ONE", "FileEnd", "TWO"]);
        directory.write_file("sub/z", "*1\r\n$3\r\nTWO\r\n*");
        assert_eq!(directory.events_as_text()[4..], ["TWO", "Truncated { valid_bytes: 13, bytes: 14 }"]);
        directory.write_file("sub/y", "*1\r\n$3\r\nONE\r\n*2\r\n$3");
        assert_eq!(
            directory.events_as_text()[2..],
            ["ONE", "/sub/y: the file is incomplete and ends at offset 19, but another file follows"]
        );
        directory.write_file("sub/y", "oops");
        assert_eq!(directory.events_as_text()[2..], ["/sub/y: an invalid start of a command at offset 0"]);
        directory.write_file("sub/a.aof.manifest", "file x\n");
        assert_eq!(directory.events_as_text(), ["/sub/a.aof.manifest: line 1: file, seq or type is missing"]);
    }
}
