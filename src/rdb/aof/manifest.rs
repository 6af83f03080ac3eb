//! The manifest of an append-only directory.
//!
//! ```text
//! file appendonly.aof.1.base.rdb seq 1 type b       the base file: an RDB file or commands; at most one
//! file appendonly.aof.1.incr.aof seq 1 type i       commands after the base file, in ascending order of seq
//! file appendonly.aof.0.incr.aof seq 0 type h       an old file that Redis will delete
//! ```
//! A line has pairs of a name and a value, in any order. Unknown names are ignored, and so are lines that start with
//! `#`. Values may have quotes.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::OsStringExt;

use crate::base::number::parse_u64;
use crate::base::quoting::split_arguments;

/// The files of an append-only directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AofManifest {
    pub base: Option<OsString>,
    /// Names of the files with commands, in the order in which they were written.
    pub increments: Vec<OsString>,
    pub history: Vec<OsString>,
    /// Highest sequence number of all files. Redis gives higher numbers to new files.
    pub last_sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AofManifestError {
    /// Line number from 1, or 0 for an error in the whole manifest.
    pub line: usize,
    pub fault: &'static str,
}

impl fmt::Display for AofManifestError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => out.write_str(self.fault),
            line => write!(out, "line {line}: {}", self.fault),
        }
    }
}

impl std::error::Error for AofManifestError {}

impl AofManifest {
    pub fn parse(text: &[u8]) -> Result<AofManifest, AofManifestError> {
        let mut manifest = AofManifest::default();
        let mut last_increment = None;
        for (index, line) in text.split_inclusive(|byte| *byte == b'\n').enumerate() {
            if !line.starts_with(b"#") {
                let added = manifest.add_line(line, &mut last_increment);
                added.map_err(|fault| AofManifestError { line: index + 1, fault })?;
            }
        }
        if manifest == AofManifest::default() {
            return Err(AofManifestError { line: 0, fault: "the manifest contains no files" });
        }
        Ok(manifest)
    }

    /// Returns the names of all files of the data set, in their order.
    pub fn files(&self) -> impl Iterator<Item = &OsStr> {
        self.base.iter().chain(&self.increments).map(OsString::as_os_str)
    }

    fn add_line(&mut self, line: &[u8], last_increment: &mut Option<u64>) -> Result<(), &'static str> {
        let line = line.strip_suffix(b"\n").ok_or("the line end is missing")?;
        let words = split_arguments(line).ok_or("unbalanced quotes")?;
        let (mut file, mut sequence, mut kind) = (None, None, None);
        let (pairs, []) = words.as_chunks::<2>() else { return Err("a name without a value") };
        for [name, value] in pairs {
            match name.to_ascii_lowercase().as_slice() {
                b"file" => file = Some(value),
                b"seq" => sequence = Some(parse_u64(value).ok_or("invalid sequence number")?),
                b"type" => kind = Some(value.as_slice()),
                _ => {}
            }
        }
        let (Some(file), Some(sequence), Some(kind)) = (file, sequence, kind) else {
            return Err("file, seq or type is missing");
        };
        // The name must not refer to another directory.
        if matches!(&file[..], b"" | b"." | b"..") || file.contains(&b'/') || file.contains(&0) {
            return Err("invalid file name");
        }
        let file = OsString::from_vec(file.clone());
        match kind {
            b"b" if self.base.is_some() => return Err("second base file"),
            b"b" => self.base = Some(file),
            b"i" if last_increment.is_some_and(|last| sequence <= last) => return Err("sequence numbers must ascend"),
            b"i" => {
                *last_increment = Some(sequence);
                self.increments.push(file);
            }
            b"h" => self.history.push(file),
            _ => return Err("the type must be b, i or h"),
        }
        self.last_sequence = self.last_sequence.max(sequence);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_in_order() {
        let text = b"# written by hand\n\
            file a.1.base.rdb seq 1 type b\n\
            type h seq 0 file a.0.incr.aof\n\
            file \"a b\\x2e2\" seq 2 type i colour green\n\
            FILE a.10.incr.aof SEQ 10 TYPE i\r\n";
        let manifest = AofManifest::parse(text).unwrap();
        assert_eq!(manifest.files().collect::<Vec<_>>(), ["a.1.base.rdb", "a b.2", "a.10.incr.aof"]);
        assert_eq!((manifest.history, manifest.last_sequence), (vec!["a.0.incr.aof".into()], 10));
    }

    #[test]
    fn invalid_manifests_are_refused() {
        for (text, error) in [
            ("", "the manifest contains no files"),
            ("# only a comment\n", "the manifest contains no files"),
            ("file a seq 1 type b\n\nfile b seq 1 type i\n", "line 2: file, seq or type is missing"),
            ("file a seq 1 type b", "line 1: the line end is missing"),
            ("file a seq 1 type\n", "line 1: a name without a value"),
            ("file \"a seq 1 type b\n", "line 1: unbalanced quotes"),
            ("file a seq -1 type b\n", "line 1: invalid sequence number"),
            ("file a seq 1 type x\n", "line 1: the type must be b, i or h"),
            ("file ../a seq 1 type b\n", "line 1: invalid file name"),
            ("file \"\" seq 1 type b\n", "line 1: invalid file name"),
            ("file a seq 1 type b\nfile b seq 2 type b\n", "line 2: second base file"),
            ("file a seq 2 type i\nfile b seq 2 type i\n", "line 2: sequence numbers must ascend"),
        ] {
            assert_eq!(AofManifest::parse(text.as_bytes()).unwrap_err().to_string(), error, "{text:?}");
        }
    }
}
