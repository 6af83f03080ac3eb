//! The file with the changes of indexes and dictionaries. A restore to an earlier time reverses the later ones.
//!
//! ```text
//! file   one payload as for FUNCTION DUMP for each change or transaction, with the oldest first
//! entry  the Unix time in milliseconds, in 8 bytes; an `Undo`, or no bytes to mark a gap
//! ```
//! The server appends to this file before it changes the catalog. So after a crash, the last payload may describe a
//! change that never happened. Its `Undo`s have no effect. Each append ends with a zero byte, at which a reader stops.
//!
//! If a start finds the file damaged or lost, it marks a *gap*: changes before this time may be missing.

use std::io;
use std::sync::Arc;

use cairn_search::{Definitions, Undo};

use super::payload_file::{UNFINISHED, append_payload, payloads, read_all, write_and_rename};
use crate::base::{clock, random};
use crate::log::storage::{Storage, StorageFile};
use crate::rdb::libraries;

pub const FILE_NAME: &str = "index-history";
/// The file is trimmed when it has doubled, and has grown by at least this size.
const TRIM_BYTES_MIN: u64 = 1 << 20;

struct Payload {
    time_ms: u64,
    /// The stored form of each [`Undo`]. An empty one marks a gap.
    undos: Vec<Vec<u8>>,
    /// Offset of the next payload.
    end: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    Intact,
    /// This is normal before the first change.
    Missing,
    Damaged,
}

/// Whether the history has all changes after some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Coverage {
    Complete,
    HasGap,
}

/// The content of the file.
pub struct StoredHistory {
    bytes: Vec<u8>,
    /// The payloads before the first damage.
    payloads: Vec<Payload>,
    pub state: FileState,
}

/// The first payloads of the file, which a trim removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OldChanges {
    pub last_ms: u64,
    bytes: u64,
}

impl StoredHistory {
    pub fn read(storage: &dyn Storage) -> io::Result<StoredHistory> {
        match storage.open(FILE_NAME).and_then(|file| read_all(&*file)) {
            Ok(bytes) => Ok(StoredHistory::decode(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(StoredHistory { bytes: Vec::new(), payloads: Vec::new(), state: FileState::Missing })
            }
            Err(error) => Err(io::Error::new(error.kind(), format!("{FILE_NAME}: {error}"))),
        }
    }

    pub(super) fn decode(bytes: Vec<u8>) -> StoredHistory {
        let decode = |(entries, end): (Vec<Vec<u8>>, usize)| {
            let time_ms = u64::from_le_bytes(*entries.first()?.first_chunk()?);
            let undos = entries.iter().map(|entry| entry.get(8..).map(<[u8]>::to_vec)).collect::<Option<_>>()?;
            Some(Payload { time_ms, undos, end })
        };
        let payloads: Vec<Payload> = payloads(&bytes).map_while(|payload| decode(payload.ok()?)).collect();
        let is_intact = bytes.get(end_of(&payloads)).is_none_or(|first| *first == UNFINISHED);
        StoredHistory { bytes, payloads, state: if is_intact { FileState::Intact } else { FileState::Damaged } }
    }

    /// Returns true if changes are missing at the end of the file. `current` has the definitions of the same directory.
    fn has_unmarked_gap(&self, current: &Definitions) -> bool {
        match self.state {
            FileState::Intact => false,
            FileState::Missing => current.items().any(|item| !item.is_temporary()),
            FileState::Damaged => true,
        }
    }

    /// Splits the payloads before the first one with a later time, like the records of a slot.
    fn split_at(&self, time_ms: u64) -> (&[Payload], &[Payload]) {
        self.payloads.split_at(self.payloads.iter().take_while(|payload| payload.time_ms <= time_ms).count())
    }

    /// Reverses the changes after the Unix time `moment_ms`. See [`Definitions::undo`].
    pub fn undo_after(&self, moment_ms: u64, definitions: &mut Definitions) -> Coverage {
        let stored: Vec<&Vec<u8>> = self.split_at(moment_ms).1.iter().flat_map(|payload| &payload.undos).collect();
        let undos: Vec<Undo> = stored.iter().filter_map(|bytes| Undo::decode(bytes)).collect();
        let has_gap = undos.len() < stored.len() || self.has_unmarked_gap(definitions);
        definitions.undo(undos, clock::unix_ms(), random::below(u64::MAX));
        if has_gap { Coverage::HasGap } else { Coverage::Complete }
    }

    /// Writes a new file with the changes up to the Unix time `moment_ms`. With [`Coverage::HasGap`], marks a gap after
    /// them. Does not sync the directory.
    pub fn write_until(
        &self,
        moment_ms: u64,
        coverage: Coverage,
        storage: &dyn Storage,
    ) -> io::Result<Arc<dyn StorageFile>> {
        let mut bytes = self.bytes[..end_of(self.split_at(moment_ms).0)].to_vec();
        if coverage == Coverage::HasGap {
            bytes.extend(encode(moment_ms.min(clock::unix_ms()), [Vec::new()].into_iter()));
        }
        write_and_rename(storage, FILE_NAME, &bytes)
    }

    /// Returns the changes before the Unix time `keep_from_ms`.
    pub(super) fn old_changes(&self, keep_from_ms: u64) -> Option<OldChanges> {
        let old = self.split_at(keep_from_ms.checked_sub(1)?).0;
        Some(OldChanges { last_ms: old.iter().map(|payload| payload.time_ms).max()?, bytes: end_of(old) as u64 })
    }
}

fn end_of(payloads: &[Payload]) -> usize {
    payloads.last().map_or(0, |last| last.end)
}

fn encode(time_ms: u64, undos: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let entries: Vec<Vec<u8>> = undos.map(|undo| [&time_ms.to_le_bytes()[..], &undo].concat()).collect();
    libraries::encode(entries.iter().map(Vec::as_slice), false)
}

/// The history file of a running server.
pub(super) struct HistoryFile {
    storage: Arc<dyn Storage>,
    /// `None` while the file is missing or damaged. Then the next change writes a new file.
    file: Option<Arc<dyn StorageFile>>,
    end: u64,
    /// The size after the last attempt to trim the file.
    trimmed_end: u64,
    /// The Unix time of the last gap, or 0.
    pub gap_ms: u64,
}

impl HistoryFile {
    /// `current` has the definitions of the same directory.
    pub fn open(storage: &Arc<dyn Storage>, current: &Definitions) -> io::Result<HistoryFile> {
        let stored = StoredHistory::read(&**storage)?;
        let gaps = stored.payloads.iter().filter(|payload| payload.undos.iter().any(Vec::is_empty));
        let mut history = HistoryFile {
            storage: storage.clone(),
            file: (stored.state == FileState::Intact).then(|| storage.open(FILE_NAME)).transpose()?,
            end: end_of(&stored.payloads) as u64,
            trimmed_end: 0,
            gap_ms: gaps.map(|gap| gap.time_ms).max().unwrap_or(0),
        };
        if stored.state == FileState::Damaged {
            tracing::warn!("{FILE_NAME} is damaged. A restore to a time before now can have later indexes.");
        }
        if stored.has_unmarked_gap(current) {
            history.gap_ms = clock::unix_ms();
            // On a full disk, the server must still start. Then the next change marks the gap.
            let _ = history.intact_file();
        }
        Ok(history)
    }

    fn intact_file(&mut self) -> io::Result<Arc<dyn StorageFile>> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let coverage = if self.gap_ms == 0 { Coverage::Complete } else { Coverage::HasGap };
        let file = StoredHistory::read(&*self.storage)?.write_until(u64::MAX, coverage, &*self.storage)?;
        self.storage.sync_directory()?;
        self.end = file.len()?;
        if coverage == Coverage::HasGap {
            self.gap_ms = clock::unix_ms();
        }
        Ok(self.file.insert(file).clone())
    }

    /// Returns the bytes for [`StoredHistory::decode`].
    pub fn read(&self) -> io::Result<Vec<u8>> {
        match &self.file {
            Some(file) => read_all(&**file),
            None => StoredHistory::read(&*self.storage).map(|stored| stored.bytes),
        }
    }

    /// Takes the disk space for the next [`HistoryFile::append`].
    pub fn reserve(&mut self, undos: &[Undo]) -> io::Result<()> {
        if undos.is_empty() {
            return Ok(());
        }
        let (file, bytes) = (self.intact_file()?, encode(0, undos.iter().map(Undo::encode)).len() + 1);
        let old_length = file.len()?;
        file.write_at(&vec![UNFINISHED; bytes], self.end).inspect_err(|_| _ = file.set_len(old_length))
    }

    /// Adds the entries of a change at this Unix time, and waits until they are on the disk.
    pub fn append(&mut self, undos: &[Undo], time_ms: u64) -> io::Result<()> {
        if undos.is_empty() {
            return Ok(());
        }
        let (file, mut payload) = (self.intact_file()?, encode(time_ms, undos.iter().map(Undo::encode)));
        let end = self.end + payload.len() as u64;
        // The rest of an unfinished payload can follow.
        payload.push(UNFINISHED);
        append_payload(&*file, payload, self.end)?;
        self.end = end;
        Ok(())
    }

    /// Returns the growth in bytes since the last trim. Returns 0 if no trim is due.
    pub fn untrimmed_bytes(&self) -> u64 {
        let grown = self.end - self.trimmed_end;
        if grown >= TRIM_BYTES_MIN.max(self.trimmed_end) { grown } else { 0 }
    }

    /// If a trim is due, returns the bytes of the file. Even if this trim fails, the next one waits for more growth.
    pub fn begin_trim(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.untrimmed_bytes() == 0 {
            return Ok(None);
        }
        self.trimmed_end = self.end;
        self.read().map(Some)
    }

    /// Removes the old changes. Keeps the space that a running transaction has reserved.
    pub fn trim(&mut self, old: OldChanges) -> io::Result<()> {
        let file = self.intact_file()?;
        let mut kept = vec![0; (file.len()? - old.bytes) as usize];
        file.read_at(&mut kept, old.bytes)?;
        self.file = Some(write_and_rename(&*self.storage, FILE_NAME, &kept)?);
        self.end -= old.bytes;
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
        let mut history = HistoryFile::open(&storage, &definitions(0)).unwrap();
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
        assert_eq!(history_of(10).0.begin_trim().unwrap(), None);
        let (mut history, storage) = history_of(12);
        assert!(history.untrimmed_bytes() > TRIM_BYTES_MIN);
        let old = StoredHistory::decode(history.begin_trim().unwrap().unwrap()).old_changes(10).unwrap();
        assert_eq!(old.last_ms, 9);
        history.trim(old).unwrap();
        add_word(&mut history, 13);
        assert_eq!(history.untrimmed_bytes(), 0);
        assert!(storage.open(FILE_NAME).unwrap().len().unwrap() < 500_000);
        (9..=13).for_each(|moment| assert_eq!(restore(&storage, 13, moment), (moment as usize, Coverage::Complete)));
    }

    #[test]
    fn an_unfinished_change_is_overwritten() {
        let (history, storage) = history_of(2);
        storage.open(FILE_NAME).unwrap().write_at(&[7; 300_000], history.end + 1).unwrap();
        add_word(&mut HistoryFile::open(&storage, &definitions(2)).unwrap(), 3);
        (0..=3).for_each(|moment| assert_eq!(restore(&storage, 3, moment), (moment as usize, Coverage::Complete)));
    }

    #[test]
    fn a_damaged_or_lost_file_leaves_a_gap_even_on_a_full_disk() {
        for (is_lost, capacity) in [(false, u64::MAX), (false, 0), (true, u64::MAX), (true, 0)] {
            let disk = SimulatedDisk::new(1, 4 << 20);
            let storage: Arc<dyn Storage> = Arc::new(disk.clone());
            let mut history = HistoryFile::open(&storage, &definitions(0)).unwrap();
            (1..=3).for_each(|number| add_word(&mut history, number));
            if is_lost {
                storage.remove(FILE_NAME).unwrap();
            } else {
                storage.open(FILE_NAME).unwrap().write_at(&[7], history.end - 100).unwrap();
            }
            assert_eq!(restore(&storage, 3, 2), (3, Coverage::HasGap));
            disk.set_capacity(capacity);
            let mut history = HistoryFile::open(&storage, &definitions(3)).unwrap();
            assert_eq!(restore(&storage, 3, 2), (3, Coverage::HasGap));
            disk.set_capacity(u64::MAX);
            let later_ms = clock::unix_ms() + 60_000;
            history.append(&Undo::between(&definitions(3), &definitions(4)), later_ms).unwrap();
            assert_eq!(restore(&storage, 4, 2), (3, Coverage::HasGap));
            assert_eq!(restore(&storage, 4, later_ms - 1), (3, Coverage::Complete));
            assert!(HistoryFile::open(&storage, &definitions(4)).unwrap().gap_ms > 2);
        }
    }
}
