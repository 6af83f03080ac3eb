//! The file with the changes of indexes and dictionaries. A restore to an earlier time reverses the later ones.
//!
//! ```text
//! file   one payload as for FUNCTION DUMP for each change or transaction, with the oldest first; a zero byte
//! entry  the Unix time in milliseconds, in 8 bytes; an `Undo`, or nothing if entries are missing here
//! ```
//! A change is appended before the catalog gets it. So a crash can only leave an extra entry, which has no effect.
//! A reader stops at the zero byte, so the rest of an unfinished payload does no harm. A server can start without the file.

use std::io;
use std::sync::Arc;

use cairn_search::{Definitions, Undo};

use super::file::{UNFINISHED, append_payload, payloads, read_file, replace_file, write_and_rename};
use crate::base::{clock, random};
use crate::log::storage::{Storage, StorageFile};
use crate::rdb::libraries;

pub const FILE_NAME: &str = "index-history";
/// The file is trimmed when it has doubled, and has grown by at least this size.
const TRIM_BYTES_MIN: u64 = 1 << 20;

struct Payload {
    time_ms: u64,
    /// The stored form of each [`Undo`].
    undos: Vec<Vec<u8>>,
    /// Offset of the next payload.
    end: usize,
}

/// The content of the file.
pub struct StoredHistory {
    bytes: Vec<u8>,
    /// The payloads before the first damage.
    payloads: Vec<Payload>,
    pub is_damaged: bool,
}

/// Whether the history has all changes after some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Coverage {
    Complete,
    /// The file is damaged, or was damaged earlier.
    HasGap,
}

impl StoredHistory {
    pub fn read(storage: &dyn Storage) -> io::Result<StoredHistory> {
        let bytes = match read_file(storage, FILE_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes.map_err(|error| io::Error::new(error.kind(), format!("{FILE_NAME}: {error}")))?,
        };
        let decode = |(entries, end): (Vec<Vec<u8>>, usize)| {
            let time_ms = u64::from_le_bytes(*entries.first()?.first_chunk()?);
            let undos = entries.iter().map(|entry| entry.get(8..).map(<[u8]>::to_vec)).collect::<Option<_>>()?;
            Some(Payload { time_ms, undos, end })
        };
        let payloads: Vec<Payload> = payloads(&bytes).map_while(|payload| decode(payload.ok()?)).collect();
        let is_damaged = bytes.get(end_of(&payloads)).is_some_and(|first| *first != UNFINISHED);
        Ok(StoredHistory { bytes, payloads, is_damaged })
    }

    /// Splits the payloads before the first one with a later time, like the records of a slot.
    fn split_at(&self, time_ms: u64) -> (&[Payload], &[Payload]) {
        self.payloads.split_at(self.payloads.iter().take_while(|payload| payload.time_ms <= time_ms).count())
    }

    /// Reverses the changes after the Unix time `moment_ms`. See [`Definitions::undo`].
    pub fn undo_after(&self, moment_ms: u64, definitions: &mut Definitions) -> Coverage {
        let stored: Vec<&Vec<u8>> = self.split_at(moment_ms).1.iter().flat_map(|payload| &payload.undos).collect();
        let undos: Vec<Undo> = stored.iter().filter_map(|bytes| Undo::decode(bytes)).collect();
        let has_gap = self.is_damaged || undos.len() < stored.len();
        definitions.undo(undos, clock::unix_ms(), random::below(u64::MAX));
        if has_gap { Coverage::HasGap } else { Coverage::Complete }
    }

    /// Writes the changes up to the Unix time `moment_ms` to the directory of a new log.
    pub fn copy_until(&self, moment_ms: u64, storage: &Arc<dyn Storage>) -> io::Result<()> {
        match end_of(self.split_at(moment_ms).0) {
            0 => Ok(()),
            end => replace_file(storage, FILE_NAME, &self.bytes[..end]),
        }
    }
}

fn end_of(payloads: &[Payload]) -> usize {
    payloads.last().map_or(0, |last| last.end)
}

/// Returns a payload with these entries, and the zero byte after it.
fn encode(time_ms: u64, undos: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let entries: Vec<Vec<u8>> = undos.map(|undo| [&time_ms.to_le_bytes()[..], &undo].concat()).collect();
    let mut bytes = libraries::encode(entries.iter().map(Vec::as_slice), false);
    bytes.push(UNFINISHED);
    bytes
}

/// The history file of a running server. The first change creates it.
pub(super) struct HistoryFile {
    storage: Arc<dyn Storage>,
    end: u64,
    /// The size after the last attempt to trim the file.
    trimmed_end: u64,
}

impl HistoryFile {
    pub fn open(storage: &Arc<dyn Storage>) -> io::Result<HistoryFile> {
        let stored = StoredHistory::read(&**storage)?;
        let mut history =
            HistoryFile { storage: storage.clone(), end: end_of(&stored.payloads) as u64, trimmed_end: 0 };
        if stored.is_damaged {
            tracing::warn!("{FILE_NAME} is damaged. A restore to a time before now can have later indexes.");
            // Replace the damage by an entry that marks the gap. On a full disk, the server must still start.
            let _ = history.append_bytes(encode(clock::unix_ms(), [Vec::new()].into_iter()));
        }
        Ok(history)
    }

    fn open_or_create(&self) -> io::Result<Arc<dyn StorageFile>> {
        match self.storage.open(FILE_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = self.storage.create(FILE_NAME)?;
                self.storage.sync_directory().map(|()| file)
            }
            opened => opened,
        }
    }

    /// Takes the disk space for the next [`HistoryFile::append`].
    pub fn reserve(&self, undos: &[Undo]) -> io::Result<()> {
        if undos.is_empty() {
            return Ok(());
        }
        let (file, bytes) = (self.open_or_create()?, encode(0, undos.iter().map(Undo::encode)).len());
        file.write_at(&vec![UNFINISHED; bytes], self.end).inspect_err(|_| _ = file.set_len(self.end))
    }

    /// Adds the entries of a change at this Unix time, and waits until they are on the disk.
    pub fn append(&mut self, undos: &[Undo], time_ms: u64) -> io::Result<()> {
        if undos.is_empty() { Ok(()) } else { self.append_bytes(encode(time_ms, undos.iter().map(Undo::encode))) }
    }

    fn append_bytes(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let end = self.end + bytes.len() as u64 - 1;
        append_payload(&*self.open_or_create()?, bytes, self.end)?;
        self.end = end;
        Ok(())
    }

    /// Returns by how many bytes the file has grown since it was trimmed, or 0 if this is too little for another trim.
    pub fn untrimmed_bytes(&self) -> u64 {
        let grown = self.end - self.trimmed_end;
        if grown >= TRIM_BYTES_MIN.max(self.trimmed_end) { grown } else { 0 }
    }

    /// Begins a trim, if one is due. Returns the time of the last change that is older than `keep_from_ms`.
    pub fn begin_trim(&mut self, keep_from_ms: u64) -> io::Result<Option<u64>> {
        if self.untrimmed_bytes() == 0 {
            return Ok(None);
        }
        self.trimmed_end = self.end;
        let stored = StoredHistory::read(&*self.storage)?;
        Ok(stored.split_at(keep_from_ms.saturating_sub(1)).0.iter().map(|payload| payload.time_ms).max())
    }

    /// Removes the changes up to this Unix time. Keeps the space that a running transaction has reserved.
    pub fn trim(&mut self, until_ms: u64) -> io::Result<()> {
        let stored = StoredHistory::read(&*self.storage)?;
        let start = end_of(stored.split_at(until_ms).0).min(self.end as usize);
        write_and_rename(&*self.storage, FILE_NAME, &stored.bytes[start..])?;
        self.end -= start as u64;
        self.trimmed_end = self.end;
        self.storage.sync_directory()
    }
}

#[cfg(test)]
mod tests {
    use cairn_search::{Dictionary, Item};

    use super::*;
    use crate::log::simulated_disk::SimulatedDisk;

    /// Returns a dictionary with the first `count` words. Each has 100 KB.
    fn definitions(count: u8) -> Definitions {
        let words = (0..count).map(|number| vec![number; 100_000]).collect();
        let (mut definitions, item) = (Definitions::default(), Item::Dictionary(Dictionary { name: vec![], words }));
        definitions.apply([(item.name(), Some(item).filter(|_| count > 0))]);
        definitions
    }

    /// Returns a history that has added word number `n` at the time `n`.
    fn history_of(count: u8) -> (HistoryFile, Arc<dyn Storage>) {
        let storage: Arc<dyn Storage> = Arc::new(SimulatedDisk::new(1, 4 << 20));
        let mut history = HistoryFile::open(&storage).unwrap();
        (1..=count).for_each(|number| add_word(&mut history, number));
        (history, storage)
    }

    fn add_word(history: &mut HistoryFile, number: u8) {
        history.append(&Undo::between(&definitions(number - 1), &definitions(number)), number.into()).unwrap();
    }

    /// Returns the number of words at a moment.
    fn restore(storage: &Arc<dyn Storage>, count: u8, moment_ms: u64) -> (usize, Coverage) {
        let mut found = definitions(count);
        let coverage = StoredHistory::read(&**storage).unwrap().undo_after(moment_ms, &mut found);
        (found.dictionary(b"").map_or(0, |dictionary| dictionary.words.len()), coverage)
    }

    #[test]
    fn a_trim_removes_only_the_changes_before_the_retention() {
        assert_eq!(history_of(10).0.begin_trim(u64::MAX).unwrap(), None);
        let (mut history, storage) = history_of(12);
        assert!(history.untrimmed_bytes() > TRIM_BYTES_MIN);
        assert_eq!(history.begin_trim(10).unwrap(), Some(9));
        history.trim(9).unwrap();
        add_word(&mut history, 13);
        assert_eq!(history.untrimmed_bytes(), 0);
        assert!(storage.open(FILE_NAME).unwrap().len().unwrap() < 500_000);
        (9..=13).for_each(|moment| assert_eq!(restore(&storage, 13, moment), (moment as usize, Coverage::Complete)));
    }

    #[test]
    fn an_unfinished_change_is_overwritten() {
        let (history, storage) = history_of(2);
        storage.open(FILE_NAME).unwrap().write_at(&[7; 300_000], history.end + 1).unwrap();
        add_word(&mut HistoryFile::open(&storage).unwrap(), 3);
        (0..=3).for_each(|moment| assert_eq!(restore(&storage, 3, moment), (moment as usize, Coverage::Complete)));
    }

    #[test]
    fn damage_is_remembered_as_a_gap() {
        let (history, storage) = history_of(3);
        storage.open(FILE_NAME).unwrap().write_at(&[7], history.end - 100).unwrap();
        assert_eq!(restore(&storage, 3, 2), (3, Coverage::HasGap));
        HistoryFile::open(&storage).unwrap();
        assert!(!StoredHistory::read(&*storage).unwrap().is_damaged);
        assert_eq!(restore(&storage, 3, 2), (3, Coverage::HasGap));
        assert_eq!(restore(&storage, 3, clock::unix_ms()), (3, Coverage::Complete));
    }
}
