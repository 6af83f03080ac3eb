//! Appends to the history of a running server, and trims it.

use std::io;
use std::sync::Arc;

use cairn_search::Definitions;

use super::{Cause, Digests, Entry, FileContent, FileInfo, History};
use crate::base::clock;
use crate::engine::catalog::payload_file::{
    UNFINISHED, append_payload, mark_unfinished, rewrite_in_place, write_and_rename,
};
use crate::log::storage::{Storage, StorageFile};

/// A file of at least this size gets no more entries.
const FULL_BYTES: u64 = 1 << 20;

pub struct HistoryWriter {
    pub storage: Arc<dyn Storage>,
    pub history: History,
    /// The last file. `None` if the next entry needs a new file.
    file: Option<Arc<dyn StorageFile>>,
    /// True if the last append has failed. Its entry can still be finished on the disk.
    may_have_failed_entry: bool,
}

impl HistoryWriter {
    /// Reads the history, and records a gap if it does not end at the `current` definitions.
    pub fn open(storage: &Arc<dyn Storage>, current: &Definitions) -> io::Result<HistoryWriter> {
        let history = History::read(&**storage)?;
        for name in &history.damaged_names {
            tracing::warn!("{name} is damaged. A restore to a time before the damage can have later indexes.");
        }
        let last = history.files.last().filter(|last| last.end < FULL_BYTES && history.last_digests.is_some());
        let warn = |error: &io::Error| tracing::warn!("The history of the indexes continues in a new file: {error}");
        let file = last.and_then(|last| open_for_append(&**storage, last).inspect_err(warn).ok());
        let mut writer = HistoryWriter { storage: storage.clone(), history, file, may_have_failed_entry: false };
        let mark = Entry::mark(clock::unix_ms(), Digests::unchanged(current));
        if !writer.history.leads_to(mark.digests.before) {
            writer.history.gap_ms = writer.history.gap_ms.max(mark.time_ms);
            // On a full disk, the server must still start. Then the next change shows where the gap ends.
            let _ = writer.append(&mark);
        }
        Ok(writer)
    }

    /// Returns the Unix time at which the complete part of the history begins. Returns 0 if there is no gap.
    pub fn complete_from_ms(&self) -> u64 {
        self.history.gap_ms
    }

    /// Begins a file with a mark that repeats the time and the digests of the last entry. So after a trim of the
    /// earlier files, the history still covers the time since this entry.
    fn begin_file(&mut self) -> io::Result<Arc<dyn StorageFile>> {
        let last = self.history.files.last().zip(self.history.last_digests);
        let mark = last.map(|(file, digests)| Entry::mark(file.last_ms, digests));
        let bytes = mark.as_ref().map_or_else(Vec::new, Entry::encode);
        let info = FileInfo { number: self.history.next_number(), end: bytes.len() as u64, last_ms: 0 };
        let file = write_and_rename(&*self.storage, &info.name(), &bytes)?;
        self.storage.sync_directory()?;
        self.history.add_file(info);
        mark.inspect(|mark| self.history.add_entry(mark));
        Ok(self.file.insert(file).clone())
    }

    /// Returns the file and the offset for the next entry.
    fn place(&mut self) -> io::Result<(Arc<dyn StorageFile>, u64)> {
        let file = self.file.clone().map_or_else(|| self.begin_file(), Ok)?;
        let end = self.history.files.last().expect("there is a file").end;
        if self.may_have_failed_entry {
            mark_unfinished(&*file, end)?;
            self.may_have_failed_entry = false;
        }
        Ok((file, end))
    }

    /// Reserves disk space, so that [`HistoryWriter::append`] of this entry needs none.
    pub fn reserve(&mut self, entry: &Entry) -> io::Result<()> {
        let (file, end) = self.place()?;
        let old_length = file.len()?;
        file.write_at(&vec![UNFINISHED; entry.encode().len() + 1], end).inspect_err(|_| _ = file.set_len(old_length))
    }

    /// Adds an entry, and waits until it is on the disk.
    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let ((file, start), mut payload) = (self.place()?, entry.encode());
        let end = start + payload.len() as u64;
        // A reader stops at this byte. The rest of an unfinished entry can follow it.
        payload.push(UNFINISHED);
        append_payload(&*file, payload, start).inspect_err(|_| self.may_have_failed_entry = true)?;
        self.history.files.last_mut().expect("there is a file").end = end;
        self.history.add_entry(entry);
        if end >= FULL_BYTES {
            self.file = None;
        }
        Ok(())
    }

    /// Records a CLUSTER RESET. Does nothing if there have never been indexes.
    pub fn append_reset(&mut self, current: &Definitions, time_ms: u64) -> io::Result<()> {
        if self.history.files.is_empty() {
            return Ok(());
        }
        self.append(&Entry { cause: Cause::Reset, ..Entry::mark(time_ms, Digests::unchanged(current)) })
    }

    /// Returns the files whose entries are all older than the Unix time `keep_from_ms`. Leaves out the last file.
    fn old_files(&self, keep_from_ms: u64) -> &[FileInfo] {
        let closed = self.history.files.split_last().map_or(&[][..], |(_, closed)| closed);
        &closed[..closed.iter().take_while(|file| file.last_ms < keep_from_ms).count()]
    }

    /// Returns the size of the [old files](HistoryWriter::old_files).
    pub fn old_bytes(&self, keep_from_ms: u64) -> u64 {
        self.old_files(keep_from_ms).iter().map(|file| file.end).sum()
    }

    /// Removes the full files whose entries are all older than the Unix time `keep_from_ms`.
    pub fn trim(&mut self, keep_from_ms: u64) -> io::Result<()> {
        self.remove_old_files(keep_from_ms)?;
        // The last file can only be removed after a new file exists. Creating it needs disk space.
        if self.file.is_none() && !self.history.files.is_empty() {
            self.begin_file()?;
        }
        self.remove_old_files(keep_from_ms)
    }

    fn remove_old_files(&mut self, keep_from_ms: u64) -> io::Result<()> {
        let count = self.old_files(keep_from_ms).len();
        // After an error, the remaining files stay on the disk. The next start finds them again.
        self.history.files.drain(..count).try_for_each(|file| {
            self.history.gap_ms = self.history.gap_ms.max(file.last_ms);
            self.storage.remove(&file.name())
        })
    }
}

/// Opens a file so that entries can follow its last one.
fn open_for_append(storage: &dyn Storage, info: &FileInfo) -> io::Result<Arc<dyn StorageFile>> {
    let file = storage.open(&info.name())?;
    let bytes = file.read_all()?;
    if FileContent::decode(&bytes).end != info.end {
        return Err(io::Error::other(format!("{} has changed", info.name())));
    }
    rewrite_in_place(&*file, &bytes).map(|()| file)
}
