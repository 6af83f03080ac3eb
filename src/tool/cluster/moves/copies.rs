//! Compares two copies of a key, and saves the copies that a move discards.

use std::fmt::Display;
use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::digest::Digest;
use crate::base::file_lock::FileLock;
use crate::log::disk::Disk;
use crate::log::pending_file::PendingFile;
use crate::persistence::discarded_file::DiscardedFile;
use crate::rdb::RdbReadOptions;
use crate::rdb::aof::{AofEvent, AofReader};
use crate::rdb::convert::from_rdb_value;
use crate::rdb::payload::{self, PayloadBuffer};
use crate::tool::error::ToolError;
use crate::types::digest;

/// Name of a file in the working directory. It has a RESTORE for each discarded copy.
pub const COPIES_FILE: &str = "discarded-copies.aof";
/// The length of the file after the last commit of this process. While it has this length, it needs no new check.
static CHECKED_BYTES: AtomicU64 = AtomicU64::new(0);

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

/// Appends copies to the file. An incomplete command would make all later ones unusable. So copies without a commit
/// are removed when this value is dropped.
pub struct CopiesFile {
    file: DiscardedFile,
    /// This field is dropped last, so the lock also covers the removal.
    lock: FileLock,
}

impl CopiesFile {
    /// Opens the file, and waits until nobody else uses it.
    pub fn open() -> Result<CopiesFile, ToolError> {
        let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(COPIES_FILE);
        let file = file.map_err(failed)?;
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            println!("Waiting for another move, which uses {COPIES_FILE}.");
        }
        let lock = FileLock::wait_exclusive(file).map_err(failed)?;
        let file = Disk::existing(Path::new(".")).and_then(|disk| PendingFile::extend(Box::new(disk), COPIES_FILE));
        let copies = CopiesFile { file: DiscardedFile::new(file.map_err(failed)?), lock };
        if copies.file.end() != CHECKED_BYTES.load(Ordering::Relaxed) {
            check_commands(copies.lock.file())?;
        }
        Ok(copies)
    }

    /// Appends a copy. `expiry_ms` is a Unix time.
    pub fn add(&mut self, db: &str, key: &[u8], payload: &[u8], expiry_ms: Option<u64>) -> Result<(), ToolError> {
        let expiry = expiry_ms.unwrap_or(0).to_string();
        self.file.add(db, &[b"RESTORE", key, expiry.as_bytes(), payload, b"REPLACE", b"ABSTTL"]).map_err(failed)
    }

    /// Waits until the copies are on the disk, and closes the file.
    pub fn commit(mut self) -> Result<(), ToolError> {
        self.file.commit().map_err(failed)?;
        CHECKED_BYTES.store(self.file.end(), Ordering::Relaxed);
        Ok(())
    }
}

/// Fails if a kill or a power failure has left an incomplete command in the file.
fn check_commands(file: &File) -> Result<(), ToolError> {
    let mut reader = AofReader::new(file, RdbReadOptions::without_length_limit()).map_err(failed)?;
    let reason = loop {
        match reader.next() {
            Ok(AofEvent::End) => return Ok(()),
            Ok(AofEvent::Truncated { .. }) => break "its last command is incomplete".to_owned(),
            Ok(_) => {}
            Err(error) => break error.to_string(),
        }
    };
    Err(failed(format!("{reason}. The copies before it are usable. Rename the file first.")))
}

fn failed(error: impl Display) -> ToolError {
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
