//! Reads the catalog of the disk formats 1 and 2, and turns it into records. `docs/disk-format.md` describes the files.
//!
//! The first records create the oldest catalog that the history of indexes knows. Each entry of the history then becomes
//! records with its time. So a restore finds the indexes that the old format would have given.
//!
//! One new manifest publishes the records and has the version 3. A crash before it leaves the old directory as it was.
//! After it, the old files have no meaning, and each start removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use cairn_search::{Decoder, Definitions};

use super::load_index;
use crate::base::key_slot::SlotId;
use crate::base::{clock, random};
use crate::engine::catalog::HistoryNotes;
use crate::engine::catalog::effects::CatalogEffects;
use crate::engine::script::flags;
use crate::log::manifest;
use crate::log::slot_log_batch::SlotLogChange;
use crate::log::storage::Storage;
use crate::log::tablespace::Tablespace;
use crate::rdb::libraries;

const FUNCTIONS_NAME: &str = "functions";
const HISTORY_NAME_START: &str = "index-history-";
/// The first disk format that always has the file `functions`.
const FUNCTIONS_SINCE: u32 = 2;
/// The first disk format that has the catalog in the log.
const RECORDS_SINCE: u32 = 3;

/// Returns the last sequence number that the log has for a slot.
pub type LastSequence<'a> = &'a dyn Fn(SlotId) -> u64;

/// The log of the slot [`SlotId::CATALOG`] for an old directory.
#[derive(Default)]
pub struct Migration {
    pub records: Vec<u8>,
    pub last_sequence: u64,
    /// The files of the history that are damaged or cannot be read.
    pub damaged_names: Vec<String>,
}

/// Returns true if the directory has a log whose catalog is in the old files.
pub fn is_needed(storage: &dyn Storage) -> io::Result<bool> {
    Ok(manifest::read_version(storage)? < RECORDS_SINCE)
}

impl Migration {
    /// Reads the old files, and changes nothing.
    pub fn read(storage: &dyn Storage, last_sequence: LastSequence<'_>) -> Result<Migration, String> {
        let names = storage.file_names().map_err(|error| error.to_string())?;
        let (libraries, current) = read_functions(storage, &names, last_sequence)?;
        let History { entries, complete_from_ms, damaged_names } = History::read(storage, &names, &current);
        let reset_count = entries.iter().filter(|entry| entry.cause == Cause::Reset).count() as u64;
        let mut notes = HistoryNotes { reset_count, complete_from_ms, migrated_sequence: 0 };
        if libraries.is_empty() && current.is_empty() && entries.is_empty() && complete_from_ms == 0 {
            return Ok(Migration { damaged_names, ..Migration::default() });
        }
        // One step creates the oldest catalog, and one adds the temporary indexes, which have no history.
        notes.migrated_sequence = entries.len() as u64 + 2;
        let (mut steps, mut indexes, last_sequence) = (Vec::new(), current.clone(), notes.migrated_sequence);
        indexes.remove_temporary();
        let mut effects = CatalogEffects::default();
        effects.change_indexes(&indexes, &current);
        steps.push((entries.last().map_or(0, |entry| entry.time_ms), effects));
        let renewed = current.highest_version().next(clock::unix_ms(), random::below(u64::MAX));
        for entry in entries.iter().rev() {
            let (later_indexes, later_notes) = (indexes.clone(), notes);
            for undo in &entry.undos {
                let name = indexes.undo(undo).expect("the entry was checked");
                // A flush of one shard has removed the item on all shards. So a restore of this shard must overrule them.
                let is_removed = current.version(&name).is_some() && current.item(&name).is_none();
                if let Some(item) = indexes.item(&name).filter(|_| is_removed && entry.cause == Cause::Transaction) {
                    indexes.set(name, renewed, Some(item.clone()));
                }
            }
            notes.reset_count -= u64::from(entry.cause == Cause::Reset);
            let mut effects = CatalogEffects::default();
            effects.change_indexes(&indexes, &later_indexes);
            effects.change_history(notes, later_notes);
            steps.push((entry.time_ms, effects));
        }
        let mut effects = CatalogEffects::default();
        libraries.iter().for_each(|(name, code)| effects.set_library(name, Some(code)));
        effects.change_indexes(&Definitions::default(), &indexes);
        effects.change_history(HistoryNotes::default(), notes);
        steps.push((0, effects));
        let mut records = Vec::new();
        for (sequence, (time_ms, effects)) in (1..).zip(steps.iter().rev()) {
            effects.write_records(sequence, *time_ms, &mut records);
        }
        Ok(Migration { records, last_sequence, damaged_names })
    }

    /// Gives the directory the current format. No other manifest may be written before this one.
    pub fn publish(&self, tablespace: &Tablespace) -> io::Result<()> {
        let mut batch = tablespace.start_batch();
        if self.last_sequence > 0 {
            batch.buffer().extend_from_slice(&self.records);
            let change = SlotLogChange { buffer_start: 0, last_sequence: self.last_sequence, restorable_from_ms: 0 };
            batch.replace(SlotId::CATALOG, change).map_err(io::Error::other)?;
        }
        batch.publish(batch.journal_bounds().clone(), &mut || {})
    }
}

/// Removes the old files from a directory that has the current format.
pub fn remove_old_files(storage: &dyn Storage) -> io::Result<()> {
    let mut names = storage.file_names()?;
    let is_own = |rest: &str| matches!(rest, "" | ".new" | ".pending" | ".pending.new");
    names.retain(|name| {
        name.strip_prefix(FUNCTIONS_NAME).is_some_and(is_own)
            || parse_prepared_name(name).is_some()
            || parse_history_name(name.strip_suffix(".new").unwrap_or(name)).is_some()
    });
    // The process that has renamed the manifest may have ended before the new name was durable.
    names.first().map_or(Ok(()), |_| storage.sync_directory())?;
    names.iter().try_for_each(|name| storage.remove(name))
}

/// Returns the slot and the sequence number of the record that commits a file `functions-<number>`.
fn parse_prepared_name(name: &str) -> Option<(SlotId, u64)> {
    let digits = name.strip_prefix(FUNCTIONS_NAME)?.strip_prefix('-').filter(|digits| digits.len() == 20)?;
    let (slot, sequence) = digits.split_at_checked(4)?;
    Some((SlotId::new(u16::from_str_radix(slot, 16).ok()?)?, u64::from_str_radix(sequence, 16).ok()?))
}

fn parse_history_name(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(HISTORY_NAME_START).filter(|digits| digits.len() == 16)?, 16).ok()
}

/// Returns the items of each payload up to the first damage, and true if there is no damage.
fn read_payloads(storage: &dyn Storage, name: &str) -> io::Result<(Vec<Vec<Vec<u8>>>, bool)> {
    let bytes = storage.open(name)?.read_all()?;
    let (mut payloads, mut rest) = (Vec::new(), &bytes[..]);
    // A payload that begins with a zero byte was never finished.
    while rest.first().is_some_and(|first| *first != 0) {
        let Ok((items, length)) = libraries::decode_first(rest) else { return Ok((payloads, false)) };
        payloads.push(items);
        rest = &rest[length..];
    }
    Ok((payloads, true))
}

/// Returns the code of each library by its name, and the indexes.
fn read_functions(
    storage: &dyn Storage,
    names: &[String],
    last_sequence: LastSequence<'_>,
) -> Result<(BTreeMap<String, Vec<u8>>, Definitions), String> {
    let is_committed = |name: &&String| parse_prepared_name(name).is_some_and(|(slot, at)| last_sequence(slot) >= at);
    let (mut libraries, mut indexes) = (BTreeMap::new(), Definitions::default());
    let Some(name) = names.iter().find(is_committed).or(names.iter().find(|name| *name == FUNCTIONS_NAME)) else {
        return match manifest::read_version(storage).map_err(|error| error.to_string())? {
            FUNCTIONS_SINCE.. => Err(format!("{FUNCTIONS_NAME}: the file of functions is missing")),
            _ => Ok((libraries, indexes)),
        };
    };
    let (payloads, is_whole) = read_payloads(storage, name).map_err(|error| format!("{name}: {error}"))?;
    let damaged = || format!("{name}: the file of functions is damaged");
    // The first payload was written with the file, so it is always finished.
    if !is_whole || payloads.is_empty() {
        return Err(damaged());
    }
    for item in payloads.into_iter().flatten() {
        if Definitions::is_stored_form(&item) {
            load_index(&mut indexes, &item).map_err(|error| format!("{name}: {error}"))?;
        } else {
            libraries.insert(flags::parse_library_header(&item).map_err(|_| damaged())?.name, item);
        }
    }
    Ok((libraries, indexes))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Command,
    /// A transaction, a script or a flush.
    Transaction,
    Reset,
}

/// One change in the history of indexes. It may never have happened.
struct Entry {
    time_ms: u64,
    /// [`Definitions::content_digest`] before and after the change.
    digests: [u64; 2],
    cause: Cause,
    undos: Vec<Vec<u8>>,
}

impl Entry {
    fn decode(mut items: Vec<Vec<u8>>) -> Option<Entry> {
        let read = |head: &mut Decoder<'_>| Some([head.number()?, head.number()?, head.number()?, head.number()?]);
        let [time_ms, before, after, cause] = Decoder::read_all(items.first()?.strip_prefix(b"#!change 1\n")?, read)?;
        let cause = *[Cause::Command, Cause::Transaction, Cause::Reset].get(usize::try_from(cause).ok()?)?;
        let undos = items.split_off(1);
        let is_valid = undos.iter().all(|undo| Definitions::default().undo(undo).is_some());
        is_valid.then_some(Entry { time_ms, digests: [before, after], cause, undos })
    }
}

struct History {
    entries: Vec<Entry>,
    /// The Unix time of the first entry after the last gap, or 0. A gap comes from trimmed, lost or damaged files.
    complete_from_ms: u64,
    damaged_names: Vec<String>,
}

impl History {
    fn read(storage: &dyn Storage, names: &[String], current: &Definitions) -> History {
        let mut history = History { entries: Vec::new(), complete_from_ms: 0, damaged_names: Vec::new() };
        // The next entry must begin with one of these digests. After damage, there are none.
        let (mut digests, mut next_number) = (vec![Definitions::default().content_digest()], 1);
        let files: BTreeSet<_> = names.iter().filter_map(|name| Some((parse_history_name(name)?, name))).collect();
        for (number, name) in files {
            if number != std::mem::replace(&mut next_number, number.wrapping_add(1)) {
                digests.clear();
            }
            let (payloads, is_whole) = read_payloads(storage, name).unwrap_or_default();
            let expected_count = history.entries.len() + payloads.len();
            for entry in payloads.into_iter().map_while(Entry::decode) {
                if !digests.contains(&entry.digests[0]) {
                    history.complete_from_ms = history.complete_from_ms.max(entry.time_ms);
                }
                digests = entry.digests.to_vec();
                history.entries.push(entry);
            }
            if !is_whole || history.entries.len() < expected_count {
                digests.clear();
                history.damaged_names.push(name.clone());
            }
        }
        if !digests.contains(&current.content_digest()) {
            history.complete_from_ms = history.complete_from_ms.max(clock::unix_ms());
        }
        history
    }
}

#[cfg(test)]
mod tests;
