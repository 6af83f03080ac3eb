//! Reads and writes files that consist of payloads in the format of FUNCTION DUMP.
//!
//! The first byte of an appended payload stays 0 until all its other bytes are on the disk. So after a crash, a reader
//! can ignore a payload that was not finished. Every other error means that the file is damaged.
//!
//! If the last sync of a payload fails, the payload can still be finished on the disk. So set its first byte to 0 and
//! sync it before you remove or overwrite the other bytes.

use std::io;
use std::sync::Arc;

use crate::log::storage::{Storage, StorageFile};
use crate::rdb::libraries::{self, LibrariesError};

/// First byte of a payload that is not finished.
pub(super) const UNFINISHED: u8 = 0;

/// Writes a payload at `end`, with its first byte last, and waits until it is on the disk. After an error, tries to
/// hide it from readers.
pub(super) fn append_payload(file: &dyn StorageFile, mut payload: Vec<u8>, end: u64) -> io::Result<()> {
    let first = std::mem::replace(&mut payload[0], UNFINISHED);
    write_and_sync(file, &payload, end).inspect_err(|_| _ = file.set_len(end))?;
    write_and_sync(file, &[first], end).inspect_err(|_| _ = mark_unfinished(file, end))
}

/// Sets the first byte of the payload at `start` to 0, and syncs it. Readers then ignore the payload.
pub(super) fn mark_unfinished(file: &dyn StorageFile, start: u64) -> io::Result<()> {
    write_and_sync(file, &[UNFINISHED], start)
}

/// Writes the `bytes` that a file already has, and waits until they are on the disk. If an earlier process has ended
/// after a failed sync, they may be only in the page cache. A power failure would then hide all appended payloads.
pub(super) fn rewrite_in_place(file: &dyn StorageFile, bytes: &[u8]) -> io::Result<()> {
    write_and_sync(file, bytes, 0)
}

fn write_and_sync(file: &dyn StorageFile, bytes: &[u8], at: u64) -> io::Result<()> {
    file.write_at(bytes, at)?;
    file.sync()
}

/// Iterates over the finished payloads, up to the first error. Gives the items and the end of each.
pub(super) fn payloads(bytes: &[u8]) -> impl Iterator<Item = Result<(Vec<Vec<u8>>, usize), LibrariesError>> {
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let start = next.take().filter(|start| bytes.get(*start).is_some_and(|first| *first != UNFINISHED))?;
        let payload = libraries::decode_first(&bytes[start..]).map(|(items, length)| (items, start + length));
        Some(payload.inspect(|(_, end)| next = Some(*end)))
    })
}

/// Writes and syncs a temporary file, and renames it to `name`. Does not sync the directory.
pub(super) fn write_and_rename(storage: &dyn Storage, name: &str, bytes: &[u8]) -> io::Result<Arc<dyn StorageFile>> {
    let new_name = format!("{name}.new");
    let file = storage.create(&new_name)?;
    let written = write_and_sync(&*file, bytes, 0).and_then(|()| storage.rename(&new_name, name));
    // An incomplete file would keep the last free space of a full disk.
    written.map(|()| file).inspect_err(|_| _ = storage.remove(&new_name))
}
