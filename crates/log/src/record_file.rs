//! A small file of texts with checksums, to which new texts are appended. A reader ignores a torn tail.
//!
//! A record is a CRC32 in 8 hexadecimal digits, the text, and a zero byte. Another zero byte follows the last record.
//! The CRC32 covers a *salt* and the text, so another salt invalidates all records. The first invalid record ends the
//! file. Old bytes can follow it, because the file never gives up its disk space.
//!
//! A failed sync can leave a gap on the disk, which would hide all later records. This also holds for a sync of an
//! earlier process. So after a failed sync and after a start, the valid records are written again before the next step.
//! This follows the rule for failed syncs in [`super::storage`].

use std::io;
use std::sync::Arc;

use super::storage::{Storage, StorageFile};

const CHECKSUM_DIGITS: usize = 8;
/// A disk writes this many bytes completely or not at all.
const SECTOR_BYTES: usize = 512;

pub struct RecordFile {
    file: Arc<dyn StorageFile>,
    salt: String,
    /// The offset after the last record. `None` if the records must be written again.
    end: Option<u64>,
}

fn checksum(salt: &str, text: &str) -> String {
    format!("{:0CHECKSUM_DIGITS$x}", crc32fast::hash([salt, text].concat().as_bytes()))
}

/// Returns a record, and the zero byte that ends the file. Fails if the text has a zero byte.
pub fn encode(salt: &str, text: &str) -> io::Result<Vec<u8>> {
    if text.contains('\0') {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the text has a zero byte"));
    }
    Ok(format!("{}{text}\0\0", checksum(salt, text)).into_bytes())
}

/// Returns the texts of the valid records in the content of a file.
pub fn decode<'c>(salt: &str, content: &'c [u8]) -> impl Iterator<Item = &'c str> {
    content.split(|byte| *byte == 0).map_while(move |record| {
        let (stored, text) = str::from_utf8(record).ok()?.split_at_checked(CHECKSUM_DIGITS)?;
        (stored == checksum(salt, text)).then_some(text)
    })
}

/// Replaces all records of a file by one short record, without a sync. Creates the file if necessary. The record fits
/// into one sector. So a crash leaves the old or the new record, and an existing file needs no more disk space.
pub fn overwrite(storage: &dyn Storage, name: &str, text: &str) -> io::Result<()> {
    let record = encode("", text)?;
    assert!(record.len() <= SECTOR_BYTES, "the record for {name} has {} bytes", record.len());
    storage.open_or_create(name)?.write_at(&record, 0)
}

impl RecordFile {
    /// Opens or creates a file, and returns it with the text of its last valid record. Tries to extend the file to
    /// `reserved_bytes`, so that appends can succeed on a full disk.
    pub fn open(
        storage: &dyn Storage,
        name: &str,
        salt: &str,
        reserved_bytes: usize,
    ) -> io::Result<(RecordFile, Option<String>)> {
        let file = storage.open_or_create(name)?;
        let content = file.read_all()?;
        // Ignore errors: the file must also open on a full disk.
        let _ = file.write_at(&vec![0; reserved_bytes.saturating_sub(content.len())], content.len() as u64);
        // A synced record is durable only if the name of its file is durable, too.
        storage.sync_directory()?;
        let last = decode(salt, &content).last().map(str::to_owned);
        Ok((RecordFile { file, salt: salt.to_owned(), end: None }, last))
    }

    /// Appends a record. It survives the end of the process. After an error, it may or may not count.
    pub fn append(&mut self, text: &str) -> io::Result<()> {
        let (record, at) = (encode(&self.salt, text)?, self.repaired_end()?);
        self.file.write_at(&record, at)?;
        self.end = Some(at + record.len() as u64 - 1);
        Ok(())
    }

    /// Lets the records survive a power failure.
    pub fn commit(&mut self) -> io::Result<()> {
        self.repaired_end()?;
        self.file.sync().inspect_err(|_| self.end = None)
    }

    /// Removes all records, without a sync. The next records have this salt.
    pub fn clear(&mut self, salt: String) -> io::Result<()> {
        (self.salt, self.end) = (salt, Some(0));
        self.file.write_at(&[0], 0)
    }

    /// Returns the offset after the last record. If the disk may lack records, first writes them again.
    fn repaired_end(&mut self) -> io::Result<u64> {
        if let Some(end) = self.end {
            return Ok(end);
        }
        let mut content = self.file.read_all()?;
        let end: usize = decode(&self.salt, &content).map(|text| CHECKSUM_DIGITS + text.len() + 1).sum();
        // Erase the records after a gap, so that they cannot follow a new record.
        let used_bytes = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        content.truncate(end);
        content.resize(used_bytes.max(end), 0);
        self.file.write_at(&content, 0)?;
        Ok(*self.end.insert(end as u64))
    }
}

#[cfg(test)]
mod tests;
