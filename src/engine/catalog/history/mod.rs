//! The changes of indexes and dictionaries. A restore to an earlier time reverses the later ones.
//!
//! The history is a sequence of numbered files with [entries](entry). So a reader needs memory for only one file,
//! and a trim only removes files.
//!
//! The server appends an entry before it changes the catalog. So after a crash or an error, an entry may describe a
//! change that never happened. Such an entry has no effect.
//!
//! Each entry has digests of the definitions before and after it. If they do not fit the previous entry, there is a
//! *gap*: files were trimmed, lost or damaged. A restore to a time before the last gap can have later definitions.

mod entry;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::io;

use cairn_search::{Definitions, ItemName, Rollback, Undo};

pub(super) use self::entry::{Cause, Entry};
use self::entry::{Digests, FileContent};
pub(super) use self::writer::HistoryWriter;
use super::payload_file::write_and_rename;
use crate::base::{clock, random};
use crate::log::storage::Storage;

pub(super) const NAME_START: &str = "index-history-";

#[derive(Clone, Copy, Debug)]
struct FileInfo {
    number: u64,
    /// The offset after the last valid entry.
    end: u64,
    /// The highest time of its entries.
    last_ms: u64,
}

impl FileInfo {
    fn name(&self) -> String {
        format!("{NAME_START}{:016x}", self.number)
    }

    /// A file that cannot be read counts as damaged.
    fn read(&self, storage: &dyn Storage) -> FileContent {
        match storage.open(&self.name()).and_then(|file| file.read_all()) {
            Ok(bytes) => FileContent::decode(&bytes[..bytes.len().min(self.end as usize)]),
            Err(_) => FileContent { entries: Vec::new(), end: 0, is_damaged: true },
        }
    }
}

/// The list of the history files, and the time of the last gap.
#[derive(Clone, Debug)]
pub struct History {
    files: Vec<FileInfo>,
    /// The digests of the last entry. The next entry must begin with one of them. `None` after damage.
    last_digests: Option<Digests>,
    /// The Unix time of the first entry after the last gap, or 0.
    gap_ms: u64,
    pub damaged_names: Vec<String>,
}

/// The definitions of an earlier time.
pub struct Earlier {
    pub definitions: Definitions,
    /// The names that were first changed by a transaction after this time. In a cluster with several shards, the only
    /// transaction that can change them is a flush.
    flushed: BTreeSet<ItemName>,
    /// True if CLUSTER RESET has run since then.
    pub was_reset: bool,
    /// The Unix time of the newest entry that could not be read, or 0 if all entries could be read.
    pub readable_from_ms: u64,
}

impl Earlier {
    /// Gives new versions to the items that a flush on this node has removed, so that they return on all shards. If
    /// another change came before the flush, this node may have lagged, and must not overrule the other shards.
    pub fn renew_flushed(&mut self, current: &Definitions) {
        let is_removed = |name: &&ItemName| current.version(name).is_some() && current.item(name).is_none();
        let removed = self.flushed.iter().filter(is_removed).filter_map(|name| self.definitions.item(name));
        let changes = removed.map(|item| (item.name(), Some(item.clone()))).collect();
        self.definitions.merge(&current.with_new_versions(changes, clock::unix_ms(), random::below(u64::MAX)));
    }
}

impl History {
    /// Reads and checks all files.
    pub fn read(storage: &dyn Storage) -> io::Result<History> {
        let number_of = |name: &String| {
            let digits = name.strip_prefix(NAME_START).filter(|digits| digits.len() == 16)?;
            u64::from_str_radix(digits, 16).ok()
        };
        let last_digests = Some(Digests::unchanged(&Definitions::default()));
        let mut history = History { files: Vec::new(), last_digests, gap_ms: 0, damaged_names: Vec::new() };
        for number in storage.file_names()?.iter().filter_map(number_of).collect::<BTreeSet<u64>>() {
            let file = FileInfo { number, end: u64::MAX, last_ms: 0 };
            let content = file.read(storage);
            history.add_file(FileInfo { end: content.end, ..file });
            content.entries.iter().for_each(|entry| history.add_entry(entry));
            if content.is_damaged {
                history.last_digests = None;
                history.damaged_names.push(file.name());
            }
        }
        Ok(history)
    }

    fn next_number(&self) -> u64 {
        self.files.last().map_or(1, |last| last.number + 1)
    }

    fn add_file(&mut self, file: FileInfo) {
        // A missing file is always a gap. The digests can still match, for example after a create and a drop.
        if file.number != self.next_number() {
            self.last_digests = None;
        }
        self.files.push(file);
    }

    /// Records an entry of the last file.
    fn add_entry(&mut self, entry: &Entry) {
        if !self.leads_to(entry.digests.before) {
            self.gap_ms = self.gap_ms.max(entry.time_ms);
        }
        self.last_digests = Some(entry.digests);
        let file = self.files.last_mut().expect("an entry has a file");
        file.last_ms = file.last_ms.max(entry.time_ms);
    }

    fn leads_to(&self, digest: u64) -> bool {
        self.last_digests.is_some_and(|digests| digest == digests.before || digest == digests.after)
    }

    /// Returns true if the history has all changes from the Unix time `moment_ms` to the `current` definitions.
    pub fn covers(&self, moment_ms: u64, current: &Definitions) -> bool {
        moment_ms >= self.gap_ms && self.leads_to(current.content_digest())
    }

    /// Splits the files before the first file with an entry after `moment_ms`.
    fn split_at(&self, moment_ms: u64) -> (&[FileInfo], &[FileInfo]) {
        self.files.split_at(self.files.iter().take_while(|file| file.last_ms <= moment_ms).count())
    }

    /// Reverses the first entry after the Unix time `moment_ms`, and all entries that follow it.
    pub fn undo_after(&self, storage: &dyn Storage, moment_ms: u64, current: &Definitions) -> Earlier {
        let (mut rollback, mut flushed, mut readable_from_ms) = (Rollback::new(current), BTreeSet::new(), 0);
        let mut was_reset = false;
        for (index, file) in self.split_at(moment_ms).1.iter().enumerate().rev() {
            let FileContent { entries, end, .. } = file.read(storage);
            if end < file.end {
                readable_from_ms = readable_from_ms.max(file.last_ms);
            }
            let kept_count = if index == 0 { count_until(&entries, moment_ms) } else { 0 };
            for entry in entries[kept_count..].iter().rev() {
                was_reset |= entry.cause == Cause::Reset;
                for stored in &entry.undos {
                    // A later release may have written this undo.
                    let Some(undo) = Undo::decode(stored) else {
                        readable_from_ms = readable_from_ms.max(entry.time_ms);
                        continue;
                    };
                    if entry.cause == Cause::Transaction {
                        flushed.insert(undo.name().clone());
                    } else {
                        flushed.remove(undo.name());
                    }
                    rollback.apply(undo);
                }
            }
        }
        Earlier { definitions: rollback.finish(), flushed, was_reset, readable_from_ms }
    }

    /// Copies the entries that [`History::undo_after`] does not reverse. Does not sync the directory `into`.
    pub fn copy_until(&self, storage: &dyn Storage, moment_ms: u64, into: &dyn Storage) -> io::Result<()> {
        let (earlier, later) = self.split_at(moment_ms);
        for file in earlier.iter().chain(later.first()) {
            let entries = file.read(storage).entries;
            let bytes: Vec<u8> = entries[..count_until(&entries, moment_ms)].iter().flat_map(Entry::encode).collect();
            write_and_rename(into, &file.name(), &bytes)?;
        }
        Ok(())
    }
}

/// Counts the entries before the first one with a later time. A restore cuts the records of a slot in the same way.
fn count_until(entries: &[Entry], moment_ms: u64) -> usize {
    entries.iter().take_while(|entry| entry.time_ms <= moment_ms).count()
}
