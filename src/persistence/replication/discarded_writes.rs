//! Saves the writes that a sync discards: changes of this server that its new primary has never received.
//!
//! This happens to a primary that was replaced, and to a replica that was ahead of the promoted one. The writes are
//! copied to a file in the data directory, as Redis commands, and the server logs a warning. A person must decide what
//! to do with the file, because clients may have changed the same keys on the new primary.
//!
//! | source | when | content |
//! |---|---|---|
//! | the backlog | it has the offset at which both streams branch | exactly the discarded writes, in their order |
//! | the log | otherwise, on a former primary | all changes since it last had a replica, slot by slot |
//!
//! A file from the backlog leaves out the expiries and evictions that `OwnRemovals` still has: no client has sent them.
//!
//! A file gets its name only when it is complete. `replication::loss_file` decides if it replaces the last file. Otherwise
//! an empty file claims a new name just before the rename, because servers without a log can share a directory.

use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};
use std::io;
use std::path::{Path, PathBuf};

use crate::base::key_slot::SlotId;
use crate::base::quoting::push_quoted;
use crate::base::timestamp;
use crate::engine::Engine;
use crate::engine::replication::backlog_commands::BacklogError;
use crate::execution::CommandLookup;
use crate::execution::keys::{KeyRefs, find_keys};
use crate::execution::replication::reach::reach_of;
use crate::log::disk::Disk;
use crate::log::pending_file::{self, PendingFile};
use crate::log::record::RecordHeader;
use crate::log::slot_log_reader::SlotFault;
use crate::persistence::discarded_file::DiscardedFile;
use crate::persistence::import;
use crate::persistence::log_store::LogStore;
use crate::persistence::slot_history::visit_slot_history;
use crate::replication::history::Loss;
use crate::replication::loss_file::{LossFile, SavedWrites};
use crate::replication::stream_parser::Reach;
use crate::store::DbIndex;
use crate::store::Placement;

/// Limit for a file with changes from the log.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Limits for the warning in the server log: the number of example keys, and the bytes shown of each key.
const NAMED_KEYS_MAX: usize = 10;
const KEY_NAME_BYTES_MAX: usize = 100;

enum Output {
    /// No change was found yet.
    Unopened,
    Open(DiscardedFile),
    /// A write has failed. The file keeps what it has.
    Incomplete(DiscardedFile, io::Error),
    /// The file cannot be created.
    Failed(io::Error),
}

/// Where the next change is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    Outside,
    /// The file has no MULTI yet, because the transaction may consist of messages only.
    Begun,
    Written,
}

struct DiscardedWrites<'a> {
    directory: &'a Path,
    /// The name of the file until it is complete.
    temporary: String,
    lookup: CommandLookup,
    output: Output,
    /// The database of the last change.
    db: DbIndex,
    transaction: Transaction,
    count: u64,
    named_keys: BTreeSet<Vec<u8>>,
    /// Sentences for the warning.
    remarks: BTreeSet<String>,
}

fn path_of(directory: &Path, seconds: u64) -> PathBuf {
    directory.join(LossFile::name(seconds))
}

impl DiscardedWrites<'_> {
    fn new<'d>(engine: &Engine, directory: &'d Path, has_log: bool) -> DiscardedWrites<'d> {
        // A server with a log overwrites the file that a kill has left. Servers without a log can share a directory.
        let name = if has_log { "temp-discarded".into() } else { format!("temp-discarded-{}", std::process::id()) };
        DiscardedWrites {
            directory,
            temporary: name,
            lookup: CommandLookup::for_stream(&engine.config.load()),
            output: Output::Unopened,
            db: 0,
            transaction: Transaction::Outside,
            count: 0,
            named_keys: BTreeSet::new(),
            remarks: BTreeSet::new(),
        }
    }

    fn read_backlog(&mut self, engine: &Engine, offset: u64) -> Result<(), BacklogError> {
        let mut removals = engine.replication.unshared_writes.own_removals.finder_from(offset);
        let visited = engine.visit_backlog(offset, |command| {
            match reach_of(&self.lookup, Placement::ByName, command.arguments) {
                Reach::Nothing | Reach::Server => {}
                Reach::Multi => self.transaction = Transaction::Begun,
                Reach::Exec => {
                    if std::mem::replace(&mut self.transaction, Transaction::Outside) == Transaction::Written {
                        self.write(&[b"EXEC"]);
                    }
                }
                Reach::Keys { .. } if removals.is_own_removal(command.offset, command.database, command.arguments) => {}
                Reach::Catalog if command.arguments[0].eq_ignore_ascii_case(b"CLUSTER") => {
                    self.remarks.insert(
                        "Take care: the new primary runs the parts of transactions across shards itself".into(),
                    );
                }
                Reach::Catalog if !command.arguments[0].eq_ignore_ascii_case(b"FUNCTION") => {
                    self.add(command.database, command.arguments);
                }
                Reach::Keys { .. } | Reach::Unknown => self.add(command.database, command.arguments),
                Reach::Everything | Reach::Catalog => {
                    self.remarks.insert("Take care: FLUSHALL, FLUSHDB, SWAPDB or FUNCTION is among them".into());
                    self.add(command.database, command.arguments);
                }
            }
        });
        visited.map(drop)
    }

    fn read_log(&mut self, log: &LogStore, since_ms: u64) {
        log.with_history(|version, index| {
            let mut buffer = Vec::new();
            for slot in SlotId::all() {
                let (mut has_changes, mut previous_sequence, log) = (false, 0, version.slot_log(slot));
                let read = visit_slot_history(version, index, slot, &mut buffer, |record| {
                    let RecordHeader { sequence, time_ms, .. } = record.header;
                    has_changes |= time_ms >= since_ms;
                    // If no checkpoint has left out a change, the images of tiering only repeat the changes.
                    let is_repeated = std::mem::replace(&mut previous_sequence, sequence) == sequence;
                    if has_changes && !(is_repeated && log.restorable_from_ms < since_ms) {
                        self.add_record(record.header.database, &record.effect.arguments().collect::<Vec<_>>());
                    }
                    Ok::<(), SlotFault>(())
                });
                if let Err(fault) = read {
                    self.add_gap(fault);
                }
                if has_changes && version.slot_log(slot).restorable_from_ms > since_ms {
                    self.add_gap("a checkpoint has combined some of them, and left out removed keys");
                }
            }
        });
    }

    fn add_record(&mut self, db: DbIndex, arguments: &[&[u8]]) {
        match arguments {
            // In the log, these commands only apply to one slot.
            [b"FLUSHDB" | b"SWAPDB", ..] => self.add_gap("FLUSHALL, FLUSHDB and SWAPDB are left out"),
            _ if matches!(&self.output, Output::Open(file) if file.end() > FILE_BYTES_MAX) => {
                self.add_gap(format_args!("the file ends after {FILE_BYTES_MAX} bytes"))
            }
            _ => self.add(db, arguments),
        }
    }

    fn add_gap(&mut self, reason: impl Display) {
        self.remarks.insert(format!("Changes are missing in the file: {reason}"));
    }

    fn add(&mut self, db: DbIndex, arguments: &[&[u8]]) {
        self.count += 1;
        let mut keys = KeyRefs::new();
        if self.named_keys.len() < NAMED_KEYS_MAX
            && self.lookup.resolve(arguments).is_ok_and(|command| {
                command.spec.accepts(arguments.len()) && find_keys(command, arguments, &mut keys).is_ok()
            })
            && let Some(key) = keys.first().map(|key| arguments[key.index as usize])
        {
            self.named_keys.insert(key[..key.len().min(KEY_NAME_BYTES_MAX)].to_vec());
        }
        self.db = db;
        if self.transaction == Transaction::Begun {
            self.transaction = Transaction::Written;
            self.write(&[b"MULTI"]);
        }
        self.write(arguments);
    }

    fn write(&mut self, arguments: &[&[u8]]) {
        if matches!(self.output, Output::Unopened) {
            let file = Disk::existing(self.directory).and_then(|it| PendingFile::create(Box::new(it), &self.temporary));
            self.output = file.map(DiscardedFile::new).map_or_else(Output::Failed, Output::Open);
        }
        let db = self.db.to_string();
        self.with_file(|file| file.add(&db, arguments));
    }

    /// Runs `work` if the file is open. After an error, the file keeps what it has, and gets nothing more.
    fn with_file(&mut self, work: impl FnOnce(&mut DiscardedFile) -> io::Result<()>) {
        self.output = match std::mem::replace(&mut self.output, Output::Unopened) {
            Output::Open(mut file) => match work(&mut file) {
                Ok(()) => Output::Open(file),
                Err(error) => Output::Incomplete(file, error),
            },
            other => other,
        };
    }

    /// Gives the file its name, and returns its path. `writes` describes its content. An incomplete file never replaces
    /// another file. After an error, the file stays under its temporary name.
    fn publish(
        &mut self,
        engine: &Engine,
        file: DiscardedFile,
        writes: SavedWrites,
        is_complete: bool,
    ) -> io::Result<PathBuf> {
        file.keep();
        let (directory, ids) = (self.directory, engine.replication.ids.lock().clone());
        let seconds = match engine.replication.unshared_writes.last_file() {
            Some(last) if is_complete && last.is_replaced_by(&writes, &ids) => {
                self.remarks.insert("The file replaces the one of an earlier attempt to sync".into());
                last.seconds
            }
            last => {
                let last_path = last.map(|last| path_of(directory, last.seconds));
                self.remarks
                    .extend(last_path.map(|it| format!("Take care: {} can have some of them, too", it.display())));
                let (claim, seconds) = DiscardedFile::create_dated(|| Disk::existing(directory), LossFile::name)?;
                claim.keep();
                seconds
            }
        };
        engine.note_loss_file(LossFile { seconds, writes });
        pending_file::rename_finished(&Disk::existing(directory)?, &self.temporary, &LossFile::name(seconds))?;
        Ok(path_of(directory, seconds))
    }

    /// Makes the file durable. `writes` describes its content. Returns the end of the warning.
    fn finish(mut self, engine: &Engine, writes: SavedWrites) -> String {
        self.with_file(DiscardedFile::commit);
        let (published, failure) = match std::mem::replace(&mut self.output, Output::Unopened) {
            Output::Unopened => (None, None),
            Output::Open(file) => (Some(self.publish(engine, file, writes, true)), None),
            Output::Incomplete(file, error) => (Some(self.publish(engine, file, writes, false)), Some(error)),
            Output::Failed(error) => (None, Some(error)),
        };
        let mut text = String::new();
        for (number, key) in self.named_keys.iter().enumerate() {
            text.push_str(if number == 0 { ", for example of the keys " } else { ", " });
            push_quoted(&mut text, key);
        }
        // Writing to a string cannot fail.
        let _ = match (failure, published) {
            (Some(error), None) => write!(text, ". They cannot be saved to a file: {error}"),
            (None, None) => Ok(()),
            (_, Some(Err(error))) => {
                write!(text, ". {} cannot be renamed: {error}", self.directory.join(&self.temporary).display())
            }
            (Some(error), Some(Ok(path))) => {
                write!(text, ". They cannot be saved to a file: {} is incomplete: {error}", path.display())
            }
            (None, Some(Ok(path))) => write!(
                text,
                ". {} has them as commands. Compare them with the data of the new primary before you repeat them: \
                 redis-cli -h HOST -p PORT --pipe < FILE",
                path.display()
            ),
        };
        self.remarks.iter().fold(text, |text, remark| text + ". " + remark)
    }
}

/// Saves the writes that this server loses if it takes the data of its primary, and logs a warning if there are any.
/// `shared_offset` is the offset at which both streams branch, if it is known. `primary_id` is the replication id in the
/// reply to PSYNC.
pub fn save(engine: &Engine, log: Option<&LogStore>, directory: &Path, shared_offset: Option<u64>, primary_id: &str) {
    let (history, unshared) = (engine.stream_history(), &engine.replication.unshared_writes);
    let (saving, since_ms) = (unshared.saving.lock(), unshared.since_ms());
    engine.name_saved_writes(shared_offset);
    // A server that has never had a stream or a key has nothing to lose.
    let was_primary = since_ms.is_some() && (history.end.offset > 0 || import::key_count(engine) > 0);
    let loss = history.loss(shared_offset, primary_id, was_primary);
    let warn_inexact = |reason: &dyn Display| {
        let details = save_from_log(engine, log, directory, since_ms);
        tracing::warn!("The new primary may not have received the last writes of this server. {reason}. {details}.");
    };
    match loss {
        Loss::Nothing => {}
        _ if unshared.is_reported(loss, &history.end) => {}
        Loss::Unknown => warn_inexact(&"It is not known which, because both have no replication id in common"),
        Loss::From(offset) => {
            let mut found = DiscardedWrites::new(engine, directory, log.is_some());
            match found.read_backlog(engine, offset) {
                Ok(()) if found.count == 0 => {}
                Ok(()) => {
                    let writes = SavedWrites::FromBacklog { start: offset, end: history.end.clone() };
                    let (count, details) = (found.count, found.finish(engine, writes));
                    tracing::warn!(
                        "The new primary has not received the last writes of this server. {count} changes after the \
                         offset {offset} are discarded{details}."
                    );
                }
                Err(error) => {
                    // This removes the incomplete file, whose name the next file needs.
                    drop(found);
                    let bytes = history.end.offset - offset;
                    warn_inexact(&format_args!("It lacks {bytes} bytes of the replication stream, but {error}"));
                }
            }
        }
    }
    if loss != Loss::Nothing {
        engine.note_reported_loss(loss, &history.end);
        engine.end_unshared_writes();
    }
    drop(saving);
    // A promotion can come while the file is written.
    if !engine.is_replica() {
        engine.keep_saved_writes();
    }
}

/// Saves all changes since a Unix time in milliseconds. Returns the end of the warning.
fn save_from_log(engine: &Engine, log: Option<&LogStore>, directory: &Path, since_ms: Option<u64>) -> String {
    let Some(since_ms) = since_ms else {
        return "They are not saved here. The old primary saves them if it returns".into();
    };
    let Some(log) = log else { return "They are discarded, and cannot be saved, because appendonly is off".into() };
    let (mut found, since) = (DiscardedWrites::new(engine, directory, true), timestamp::format(since_ms));
    found.read_log(log, since_ms);
    if found.count > 0 {
        found.remarks.insert("The new primary may already have some of them".into());
    }
    let (count, records) = (found.count, engine.keyspace.sequences().iter().sum());
    format!(
        "Another server had its writes until about {since}. The log has {count} changes since then{}",
        found.finish(engine, SavedWrites::FromLog { since_ms, records })
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;

    /// Otherwise the next attempt would only cut the stream, although the operator has asked for a full sync.
    #[test]
    fn a_server_without_a_loss_counts_as_a_former_primary_until_its_full_sync_succeeds() {
        let mut server = TestServer::new();
        for line in ["REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE", "REPLICAOF 127.0.0.1 1"] {
            server.expect(&[(line, "+OK\r\n")]);
        }
        let (engine, unshared) = (&server.engine, &server.engine.replication.unshared_writes);
        save(engine, None, Path::new("unused"), Some(0), "other");
        assert!(unshared.since_ms().is_some());
        engine.forget_old_data_set();
        assert_eq!(unshared.since_ms(), None);
    }
}
