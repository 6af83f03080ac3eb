//! Compares two copies of a key, and saves the copies that a move discards.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use crate::base::digest::Digest;
use crate::base::directory;
use crate::base::file_lock::FileLock;
use crate::rdb::convert::from_rdb_value;
use crate::rdb::payload::{self, PayloadBuffer};
use crate::resp::write_command;
use crate::tool::error::ToolError;
use crate::types::digest;

/// Name of a file in the working directory. It has a SELECT and a RESTORE for each discarded copy.
pub const COPIES_FILE: &str = "discarded-copies.aof";
/// The last argument of each RESTORE.
const LAST_OPTION: &[u8] = b"ABSTTL";

/// Returns true if two replies of DUMP have the same value. Their bytes also depend on the server, on the encoding, and
/// on the order of a hash table. Of a type that Cairn cannot read, only the bytes are compared.
pub fn have_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || digest_of(one).is_some_and(|digest| Some(digest) == digest_of(other))
}

fn digest_of(payload: &[u8]) -> Option<Digest> {
    let mut buffer = PayloadBuffer::default();
    let value = payload::decode(payload, u64::MAX, &mut buffer).ok()?;
    Some(digest::of_value(from_rdb_value(b"", value, None, 0).view()))
}

/// Appends copies to the file. An incomplete command would make all later ones unusable. So copies that were not synced
/// are removed when this value is dropped.
pub struct CopiesFile {
    file: FileLock,
    synced_bytes: u64,
}

impl CopiesFile {
    /// Opens the file, and waits until nobody else uses it.
    pub fn open() -> Result<CopiesFile, ToolError> {
        let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(COPIES_FILE);
        let file = file.and_then(FileLock::wait_exclusive).map_err(failed)?;
        let synced_bytes = file.file().metadata().map_err(failed)?.len();
        let mut end = vec![0; synced_bytes.min(LAST_OPTION.len() as u64 + 2) as usize];
        let end_at = synced_bytes - end.len() as u64;
        file.file().read_exact_at(&mut end, end_at).map_err(failed)?;
        if synced_bytes > 0 && end.strip_suffix(b"\r\n") != Some(LAST_OPTION) {
            return Err(
                format!("{COPIES_FILE} ends with an incomplete command. Rename the file, and try again.").into()
            );
        }
        Ok(CopiesFile { file, synced_bytes })
    }

    /// Appends a copy. `expiry_ms` is a Unix time.
    pub fn add(&mut self, db: &str, key: &[u8], payload: &[u8], expiry_ms: Option<u64>) -> Result<(), ToolError> {
        let (mut commands, expiry) = (Vec::new(), expiry_ms.unwrap_or(0).to_string());
        write_command(&mut commands, &["SELECT", db]);
        write_command(&mut commands, &[b"RESTORE", key, expiry.as_bytes(), payload, b"REPLACE", LAST_OPTION]);
        self.file.file().write_all(&commands).map_err(failed)
    }

    /// Waits until the copies are on the disk.
    pub fn sync(mut self) -> Result<(), ToolError> {
        let file = self.file.file();
        file.sync_data().and_then(|()| directory::sync_name(COPIES_FILE.as_ref())).map_err(failed)?;
        self.synced_bytes = file.metadata().map_err(failed)?.len();
        Ok(())
    }
}

impl Drop for CopiesFile {
    fn drop(&mut self) {
        // After an error, the next `open` finds an incomplete command.
        let _ = self.file.file().set_len(self.synced_bytes);
    }
}

fn failed(error: io::Error) -> ToolError {
    format!("{COPIES_FILE}: {error}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dump(body: &[u8], version: u8) -> Vec<u8> {
        payload::with_valid_checksum(&[body, &[version], &[0; 9]].concat())
    }

    #[test]
    fn values_are_compared_without_their_order_encoding_and_version() {
        let set = dump(b"\x02\x02\x01a\x01b", 10);
        assert!(have_same_value(&set, &dump(b"\x02\x02\x01b\x01a", 11)));
        assert!(have_same_value(&dump(b"\x00\x0212", 10), &dump(b"\x00\xc0\x0c", 12)));
        assert!(!have_same_value(&set, &dump(b"\x02\x02\x01a\x01c", 10)));
        assert!(!have_same_value(&set, &dump(b"\x01\x02\x01a\x01b", 10)), "a list is no set");
        assert!(!have_same_value(&dump(b"\x07\x00", 10), &dump(b"\x07\x01", 10)), "values of a module");
    }
}
