//! The replica's side of a full sync: where its bytes end, and how it replaces the old data set.
//!
//! ```text
//! FileFirst:  receive and check a file --> remove the old keys --> load the file --> switch the log --> swap
//! Beside:     load from the socket, beside the old keys ---------> freeze ---------> switch the log --> swap
//! ```
//! Until the log is switched, a crash or an error leaves the old data set with its position.

use std::{fmt, io};

use super::link_error::ReplyFault;
use super::slot_copy::{self, CopyError};
use super::sync_retry::SyncFault;
use crate::config::choices::ReplDisklessLoad;

/// Length of the delimiter that ends a full sync.
const DELIMITER_BYTES: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFormat {
    Rdb,
    SlotCopy,
}

impl SyncFormat {
    /// Number of bytes that show the format.
    pub const FIRST_BYTES: usize = slot_copy::MAGIC.len();

    pub fn of(first_bytes: [u8; SyncFormat::FIRST_BYTES]) -> SyncFormat {
        if first_bytes == slot_copy::MAGIC { SyncFormat::SlotCopy } else { SyncFormat::Rdb }
    }
}

impl fmt::Display for SyncFormat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            SyncFormat::Rdb => "snapshot",
            SyncFormat::SlotCopy => "slot copy",
        })
    }
}

/// The way in which a replica loads a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadPlan {
    /// Only one data set is in memory. Clients read the old data set until the file is complete. Then they get LOADING.
    FileFirst,
    /// No temporary file is needed. Both data sets are in memory until the swap.
    Beside(ClientAccess),
}

/// The access that clients have while a full sync is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAccess {
    /// Clients can use all commands of a replica. REPLICAOF cancels the full sync.
    Unchanged,
    /// Clients use the old data set, but cannot change the role. INFO shows `async_loading:1`.
    OldData,
    /// Clients get the error LOADING. INFO shows `loading:1`.
    Refused,
}

/// The state of a replica at the start of a full sync.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaCondition {
    pub is_empty: bool,
    /// True if the old data set has the replication id of the primary. So it is an earlier state of the new one.
    pub has_same_id: bool,
    pub can_write_file: bool,
}

impl LoadPlan {
    pub fn select(directive: ReplDisklessLoad, format: SyncFormat, replica: ReplicaCondition) -> LoadPlan {
        // With a file, the old keys stay until the new data is checked. A file also speeds up the transfer, so Redis
        // can end its child process early.
        let needs_file = !replica.is_empty || format == SyncFormat::Rdb;
        match directive {
            ReplDisklessLoad::Swapdb if replica.has_same_id => LoadPlan::Beside(ClientAccess::OldData),
            ReplDisklessLoad::Swapdb | ReplDisklessLoad::Flushdb => LoadPlan::Beside(ClientAccess::Refused),
            ReplDisklessLoad::OnEmptyDb if replica.is_empty => LoadPlan::Beside(ClientAccess::Refused),
            ReplDisklessLoad::OnEmptyDb | ReplDisklessLoad::Disabled if needs_file && replica.can_write_file => {
                LoadPlan::FileFirst
            }
            ReplDisklessLoad::OnEmptyDb | ReplDisklessLoad::Disabled => LoadPlan::Beside(ClientAccess::Unchanged),
        }
    }
}

/// The reason why a full sync was not loaded.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncError {
    /// There was a newer REPLICAOF.
    Cancelled,
    /// The bytes are damaged, or this server cannot load their data.
    Invalid(String),
    DiskFull(String),
    /// Another error of the disk or the system.
    Io(String),
}

impl SyncError {
    /// Converts the text of a log error. The text shows if the disk is full.
    pub fn from_storage(text: String) -> SyncError {
        let is_full = [libc::ENOSPC, libc::EDQUOT].map(|code| io::Error::from_raw_os_error(code).to_string());
        if is_full.iter().any(|reason| text.contains(reason)) { SyncError::DiskFull(text) } else { SyncError::Io(text) }
    }

    /// Returns the fault that delays the next full sync.
    pub fn fault(&self) -> Option<SyncFault> {
        match self {
            SyncError::Cancelled => None,
            SyncError::DiskFull(_) => Some(SyncFault::DiskFull),
            SyncError::Invalid(_) | SyncError::Io(_) => Some(SyncFault::NotLoaded),
        }
    }
}

impl From<io::Error> for SyncError {
    fn from(error: io::Error) -> SyncError {
        match error.kind() {
            io::ErrorKind::StorageFull => SyncError::DiskFull("No space left on device".into()),
            io::ErrorKind::QuotaExceeded => SyncError::DiskFull(error.to_string()),
            io::ErrorKind::UnexpectedEof => SyncError::Invalid("the full sync ends too early".into()),
            _ => SyncError::Io(error.to_string()),
        }
    }
}

impl From<CopyError> for SyncError {
    fn from(error: CopyError) -> SyncError {
        SyncError::Invalid(error.to_string())
    }
}

impl fmt::Display for SyncError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SyncError::Cancelled => out.write_str("there was a newer REPLICAOF"),
            SyncError::Invalid(text) => out.write_str(text),
            SyncError::DiskFull(text) | SyncError::Io(text) => write!(out, "the full sync cannot be stored: {text}"),
        }
    }
}

impl std::error::Error for SyncError {}

/// The bytes of a full sync that the replica is receiving.
#[derive(Debug)]
pub struct IncomingSync {
    /// `None` if a delimiter ends the data set.
    pub total_bytes: Option<u64>,
    delimiter: Vec<u8>,
    pub read_bytes: u64,
    /// The last bytes that were received, at most as many as a delimiter has.
    last_bytes: Vec<u8>,
}

impl IncomingSync {
    /// Parses the line before the data set, without its line end. Returns `None` for an empty line.
    pub fn parse_header(line: &[u8]) -> Result<Option<IncomingSync>, ReplyFault> {
        let incoming = |total_bytes, delimiter: &[u8]| {
            Ok(Some(IncomingSync { total_bytes, delimiter: delimiter.to_vec(), read_bytes: 0, last_bytes: Vec::new() }))
        };
        if line.is_empty() {
            return Ok(None);
        }
        if let Some(delimiter) = line.strip_prefix(b"$EOF:").filter(|delimiter| delimiter.len() == DELIMITER_BYTES) {
            return incoming(None, delimiter);
        }
        let length = line.strip_prefix(b"$").and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        match length {
            Some(length) => incoming(Some(length), b""),
            None => Err(ReplyFault::NoDataSet(String::from_utf8_lossy(line).into_owned())),
        }
    }

    /// Returns how many of the next `wanted` bytes may be read. 0 means that the full sync is complete.
    pub fn readable_bytes(&self, wanted: usize) -> usize {
        match self.total_bytes {
            Some(total_bytes) => (total_bytes - self.read_bytes).min(wanted as u64) as usize,
            // Checking the last bytes is enough: after the delimiter, the primary waits for an acknowledgement.
            None if self.last_bytes == self.delimiter => 0,
            None => wanted,
        }
    }

    /// Counts received bytes. The delimiter counts as a part of the data set.
    pub fn consume(&mut self, bytes: &[u8]) {
        let count = bytes.len();
        assert_eq!(count, self.readable_bytes(count), "the replication stream is not read");
        self.read_bytes += count as u64;
        self.last_bytes.extend_from_slice(&bytes[count.saturating_sub(DELIMITER_BYTES)..count]);
        let surplus = self.last_bytes.len().saturating_sub(DELIMITER_BYTES);
        self.last_bytes.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELIMITER: &str = "0123456789abcdef0123456789abcdef01234567";

    #[test]
    fn a_full_sync_ends_by_its_length_or_with_a_delimiter() {
        assert!(IncomingSync::parse_header(b"").unwrap().is_none());
        for line in [&b"-ERR no"[..], b"$x", b"$EOF:short", b"hello"] {
            assert!(IncomingSync::parse_header(line).is_err());
        }
        let mut with_length = IncomingSync::parse_header(b"$10").unwrap().unwrap();
        for readable_bytes in [5, 0] {
            with_length.consume(b"12345");
            assert_eq!(with_length.readable_bytes(7), readable_bytes);
        }
        let mut with_delimiter = IncomingSync::parse_header(format!("$EOF:{DELIMITER}").as_bytes()).unwrap().unwrap();
        for piece in ["data", &DELIMITER[..20], &DELIMITER[..39], &DELIMITER[39..]] {
            assert_eq!(with_delimiter.readable_bytes(7), 7, "{piece}");
            with_delimiter.consume(piece.as_bytes());
        }
        assert_eq!(with_delimiter.readable_bytes(7), 0);
    }

    #[test]
    fn two_data_sets_are_in_memory_only_with_swapdb_or_without_a_disk() {
        use ReplDisklessLoad::{Disabled, OnEmptyDb, Swapdb};
        let full = ReplicaCondition { is_empty: false, has_same_id: false, can_write_file: true };
        let (empty, related) =
            (ReplicaCondition { is_empty: true, ..full }, ReplicaCondition { has_same_id: true, ..full });
        let read_only = ReplicaCondition { can_write_file: false, ..full };
        for (directive, format, replica, expected) in [
            (Disabled, SyncFormat::SlotCopy, related, LoadPlan::FileFirst),
            (Disabled, SyncFormat::Rdb, empty, LoadPlan::FileFirst),
            (Disabled, SyncFormat::SlotCopy, empty, LoadPlan::Beside(ClientAccess::Unchanged)),
            (Disabled, SyncFormat::Rdb, read_only, LoadPlan::Beside(ClientAccess::Unchanged)),
            (OnEmptyDb, SyncFormat::SlotCopy, full, LoadPlan::FileFirst),
            (OnEmptyDb, SyncFormat::Rdb, empty, LoadPlan::Beside(ClientAccess::Refused)),
            (Swapdb, SyncFormat::Rdb, full, LoadPlan::Beside(ClientAccess::Refused)),
            (Swapdb, SyncFormat::SlotCopy, related, LoadPlan::Beside(ClientAccess::OldData)),
        ] {
            assert_eq!(LoadPlan::select(directive, format, replica), expected, "{directive:?} {format} {replica:?}");
        }
    }
}
