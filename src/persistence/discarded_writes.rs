//! Saves the writes that a full sync discards: changes of this server that its new primary has never received.
//!
//! This happens to a primary that was replaced by one of its replicas. `engine::replicas::stream_positions` estimates
//! the time of the first missed change. All changes since that time are copied from the old log to a file in the data
//! directory, as Redis commands. The server also logs a warning. A person must decide what to do with the file, because
//! clients may have changed the same keys on the new primary.
//!
//! The estimated time is a little too early, so the new primary already has some of these changes. A key is left out if
//! the new data set matches its last change: the key has the same value, or it is removed in both.
//!
//! The file has the changes of one slot after the other. The changes of a slot are in their original order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::log_store::LogStore;
use super::slot_history::read_slot_history;
use crate::base::key_slot::SlotId;
use crate::base::quoting::push_quoted;
use crate::base::{clock, directory, timestamp};
use crate::engine::Engine;
use crate::engine::replicas::stream_positions::UnsharedHistory;
use crate::execution::rebuild_commands::emit_rebuild_commands;
use crate::execution::replay::CommandClassifier;
use crate::log::compaction::{EffectClass, EffectClassifier};
use crate::log::record::Record;
use crate::log::segment::Segment;
use crate::log::slot_index::SlotIndex;
use crate::resp::write_command;
use crate::store::DbIndex;

const FILE_BYTES_MAX: u64 = 1 << 30;
/// Limits for the warning in the server log: the number of example keys, and the bytes shown of each key.
const NAMED_KEYS_MAX: usize = 10;
const KEY_NAME_BYTES_MAX: usize = 100;

struct DiscardedWrites {
    path: PathBuf,
    /// `None` until the first change is found.
    file: Option<BufWriter<File>>,
    file_bytes: u64,
    selected_db: Option<DbIndex>,
    count: u64,
    named_keys: BTreeSet<Vec<u8>>,
    /// Reasons why changes are missing in the file.
    gaps: BTreeSet<String>,
}

impl DiscardedWrites {
    /// Adds a change. `key` is the changed key, or `None` if the change can affect several keys.
    fn add(&mut self, record: &Record<'_>, key: Option<&[u8]>) {
        let arguments: Vec<&[u8]> = record.effect.arguments().collect();
        self.count += 1;
        if let [b"FLUSHDB" | b"SWAPDB", ..] = arguments[..] {
            // In the log, these commands only apply to one slot.
            self.gaps.insert("FLUSHALL, FLUSHDB and SWAPDB are left out".into());
            return;
        }
        if let Some(key) = key.filter(|_| self.named_keys.len() < NAMED_KEYS_MAX) {
            self.named_keys.insert(key[..key.len().min(KEY_NAME_BYTES_MAX)].to_vec());
        }
        if self.file_bytes > FILE_BYTES_MAX {
            self.gaps.insert(format!("the file ends after {FILE_BYTES_MAX} bytes"));
        } else if let Err(error) = self.write(record.header.database, &arguments) {
            self.gaps.insert(error.to_string());
        }
    }

    fn write(&mut self, db: DbIndex, arguments: &[&[u8]]) -> io::Result<()> {
        let mut commands = Vec::new();
        if self.selected_db.replace(db) != Some(db) {
            write_command(&mut commands, &["SELECT", &db.to_string()]);
        }
        write_command(&mut commands, arguments);
        self.file_bytes += commands.len() as u64;
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(BufWriter::new(File::create(&self.path)?)),
        };
        file.write_all(&commands)
    }

    /// Makes the file durable.
    fn finish(&mut self) {
        let Some(file) = &mut self.file else { return };
        let synced = file.flush().and_then(|()| file.get_ref().sync_all());
        if let Err(error) = synced.and_then(|()| directory::sync_name(&self.path)) {
            self.gaps.insert(error.to_string());
        }
    }

    fn describe(&self, since_ms: u64) -> String {
        let mut text = format!("{} changes since {} are discarded", self.count, timestamp::format(since_ms));
        for (number, key) in self.named_keys.iter().enumerate() {
            text.push_str(if number == 0 { ", for example of the keys " } else { ", " });
            push_quoted(&mut text, key);
        }
        if self.file.is_some() {
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                ". {} has them as commands. Compare them with the data of the new primary before you repeat them: \
                 redis-cli -h HOST -p PORT --pipe < FILE",
                self.path.display()
            );
        }
        for gap in &self.gaps {
            let _ = write!(text, ". Changes are missing in the file: {gap}");
        }
        text
    }
}

/// Returns the key if an effect changes only one.
fn changed_key(class: EffectClass<'_>) -> Option<&[u8]> {
    match class {
        EffectClass::Replaces(key) | EffectClass::Removes(key) | EffectClass::Changes(key) => Some(key),
        EffectClass::WholeSlot => None,
    }
}

/// Returns true if the data set has the result of this change.
fn has_result(engine: &Engine, slot: SlotId, record: &Record<'_>, class: EffectClass<'_>) -> bool {
    let Some(key) = changed_key(class) else { return false };
    let (hash, slot) = (engine.keyspace.hasher().hash(key), engine.keyspace.lock(slot));
    let found = slot.db(record.header.database).and_then(|db| Some(db.entry(db.find(hash, key)?)));
    match (class, found) {
        (EffectClass::Removes(_), None) => true,
        (EffectClass::Replaces(_), Some(entry)) if entry.is_string() => {
            let mut is_same = false;
            emit_rebuild_commands(entry, key, |command| {
                is_same = command[1..].iter().copied().eq(record.effect.arguments().skip(1));
            });
            is_same
        }
        _ => false,
    }
}

/// Saves the changes that the new primary may not have, and logs a warning if there are any. The engine has the data
/// set of the new primary. `segments` is the journal of `log`, which is closed. Calls `step` for each slot, and stops
/// if it returns an error.
pub fn save(
    engine: &Engine,
    log: &LogStore,
    segments: &[Arc<Segment>],
    history: &UnsharedHistory,
    directory: &Path,
    step: &mut dyn FnMut() -> Result<(), String>,
) -> Result<(), String> {
    let mut found = DiscardedWrites {
        path: directory.join(format!("discarded-writes-{}.aof", clock::unix_ms() / 1000)),
        file: None,
        file_bytes: 0,
        selected_db: None,
        count: 0,
        named_keys: BTreeSet::new(),
        gaps: BTreeSet::new(),
    };
    let (version, index) = (log.tablespace.current(), SlotIndex::build(segments, &mut || ()));
    let classifier = CommandClassifier::default();
    let mut buffer = Vec::new();
    for slot in SlotId::all() {
        step()?;
        let mut changes = Vec::new();
        let read = read_slot_history(&version, &index, slot, &mut buffer).and_then(|records| {
            for record in records {
                let record = record?;
                if !changes.is_empty() || record.header.time_ms >= history.since_ms {
                    changes.push((record, classifier.classify(record.effect)));
                }
            }
            Ok(())
        });
        if let Err(fault) = read {
            found.gaps.insert(fault.to_string());
        }
        // If the new data set has the result of the last change of a key, all changes of the key are left out.
        let mut has_results = BTreeMap::new();
        for (record, class) in changes.iter().rev() {
            let key = (record.header.database, changed_key(*class));
            has_results.entry(key).or_insert_with(|| has_result(engine, slot, record, *class));
        }
        changes.retain(|(record, class)| !has_results[&(record.header.database, changed_key(*class))]);
        changes.iter().for_each(|(record, class)| found.add(record, changed_key(*class)));
        if !changes.is_empty() && version.slot_log(slot).restorable_from_ms > history.since_ms {
            found.gaps.insert("a checkpoint has combined some of them, and left out removed keys".into());
        }
    }
    found.finish();
    if history.since_ms == u64::MAX {
        warn(history, "Later changes are discarded. They are not saved, because this was more than a minute ago");
    } else if found.count > 0 || !found.gaps.is_empty() {
        warn(history, &found.describe(history.since_ms));
    } else if !history.is_complete {
        warn(history, "The log has no later changes");
    }
    Ok(())
}

/// Logs a warning if writes may be discarded while the log is off. Without a log, these writes cannot be saved to a
/// file.
pub fn warn_without_log(history: &UnsharedHistory) {
    if history.stream_bytes > 0 || !history.is_complete {
        warn(history, "They are discarded, and cannot be shown, because appendonly is off");
    }
}

fn warn(history: &UnsharedHistory, details: &str) {
    let replicated_until = match history.is_complete {
        true => String::new(),
        false => format!(" A replica last received writes at {}.", timestamp::format(history.replicated_until_ms)),
    };
    tracing::warn!(
        "The new primary may not have received the last writes of this server.{replicated_until} {details}."
    );
}
