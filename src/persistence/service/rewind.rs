//! Changes the data set, the log and the stream for a rewind. `replication::rewind` describes the steps.
//!
//! While the rewind runs, the slots are at different offsets. So clients get LOADING, and the directory of the log has
//! the marker file `rewinding`. If the rewind fails, or if a start finds this file, the replica removes all keys and
//! needs a full sync.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{PersistenceService, run_job};
use crate::base::clock;
use crate::base::slot_set::SlotSet;
use crate::engine::clients::ClientHandle;
use crate::engine::feeds::Propagator;
use crate::engine::mailbox::PendingWakes;
use crate::engine::{Engine, Session, Worker};
use crate::execution::reach::reach_of;
use crate::execution::{CommandLookup, Executor, RequestBatch, copy_check};
use crate::log::checkpoint::JournalSource;
use crate::log::stream_file::{StreamFile, StreamMark};
use crate::persistence::log_directory::LockedDirectory;
use crate::persistence::log_store::LogStore;
use crate::replication::history::History;
use crate::replication::rewind::{Branch, DivergedSlots, Replay, RewindError, RewindPlan};
use crate::replication::slot_copy::{CopyDecoder, Frame, read_run};
use crate::replication::stream_parser::{Reach, StreamCommand, StreamParser};
use crate::store::DbIndex;
use crate::store::lazyfree::LAZYFREE_QUEUE;

const MARKER_FILE_NAME: &str = "rewinding";
/// Log space for the effect that empties one database of a slot.
const FLUSH_EFFECT_BYTES: usize = 64;
const BUFFER_BYTES: usize = 64 << 10;
/// Free disk space that the log needs for each received byte. Records are longer than short commands, and a checkpoint
/// copies them.
const SPACE_FACTOR: u64 = 3;

/// Temporary files with the data that the primary has sent for a rewind.
pub struct RewindFiles {
    /// The stream from the branch to the offset of the copy.
    pub missed: File,
    pub copy: File,
}

fn read_from_start(mut file: &File) -> io::Result<BufReader<&File>> {
    file.rewind()?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
}

/// Calls `visit` for each missed command. Returns the offset and the selected database after the last command.
fn visit_missed(
    plan: &RewindPlan,
    missed: &File,
    mut visit: impl FnMut(&StreamCommand<'_>, Reach) -> Result<(), RewindError>,
) -> Result<StreamMark, RewindError> {
    let mut parser = StreamParser::new(StreamMark { offset: plan.branch.point.offset, database: plan.database });
    let (mut reader, lookup) = (read_from_start(missed)?, CommandLookup::with_default_names());
    while let count @ 1.. = reader.fill_buf()?.len() {
        parser.feed(reader.buffer(), |command| visit(command, reach_of(&lookup, command.arguments)))?;
        reader.consume(count);
    }
    Ok(parser.finish()?)
}

/// Returns true if a transaction is open after a command.
fn is_transaction_open(was_open: bool, reach: &Reach) -> bool {
    *reach == Reach::Multi || was_open && *reach != Reach::Exec
}

/// Calls `visit` for each record of a copy, with its database.
fn visit_copy(
    copy: &File,
    mut visit: impl FnMut(DbIndex, &[&[u8]]) -> Result<(), RewindError>,
) -> Result<(), RewindError> {
    let (mut reader, mut decoder) = (read_from_start(copy)?, CopyDecoder::default());
    while let Some(bytes) = decoder.needed_bytes() {
        let mut piece = Vec::new();
        if reader.by_ref().take(bytes).read_to_end(&mut piece)? as u64 != bytes {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        // The functions have not diverged, so the libraries of the copy are not needed.
        let Some(Frame::Records(records)) = decoder.decode(piece)? else { continue };
        for record in records.runs().flat_map(|(_, run)| read_run(run)) {
            let record = record?;
            visit(record.header.database, &record.effect.arguments().collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

/// A session that runs commands of the primary, but does not add them to the replication stream.
struct CommandRunner {
    executor: Executor,
    session: Session,
    replies: Vec<u8>,
}

impl CommandRunner {
    fn new(engine: &Arc<Engine>) -> CommandRunner {
        let mut worker = Worker::detached(engine.clone(), (*engine.config.load()).clone());
        worker.refresh_effect_sink();
        let mut session = Session::trusted(Arc::new(ClientHandle::placeholder()));
        (session.is_loading_file, session.waits_for_locks) = (true, true);
        let executor = Executor::new(worker, Arc::new(CommandLookup::with_default_names()));
        CommandRunner { executor, session, replies: Vec::new() }
    }

    /// Runs one command in the database `db`, which must exist.
    fn run(&mut self, db: DbIndex, arguments: &[&[u8]]) -> Result<(), RewindError> {
        self.session.select(db);
        self.replies.clear();
        let batch = RequestBatch { arguments, request_ends: &[arguments.len()], raw: None };
        let progress = self.executor.run(&mut self.session, &batch, &mut self.replies);
        match copy_check::take_failures(&mut self.session).pop() {
            Some(failure) => Err(RewindError::Server(failure.text)),
            None if progress.completed == 0 => Err(RewindError::Server("a command cannot run now".into())),
            None => Ok(()),
        }
    }
}

/// Removes the keys of these slots, and writes this change to the log. If the log fails, removes the keys only from
/// memory, and returns an error. No other thread may use the background lane.
fn empty_slots(engine: &Engine, slots: &SlotSet) -> Result<(), RewindError> {
    let (sink, mut is_logged) = (engine.effect_sink(), true);
    for id in slots.iter() {
        let _shared_guard = engine.global_lock.lock_shared(engine.background_lane());
        let mut slot = engine.keyspace.lock(id);
        if engine.keyspace.has_observers() {
            engine.keyspace.notify_before_change(id, &mut slot);
        }
        // Blocked clients are served when the copy adds their keys.
        slot.watched_keys().for_each(|(db, key)| _ = slot.touch_watched_key(db, key));
        for index in 0..slot.db_index_end() {
            let db = slot.take_db(index);
            if db.is_empty() {
                continue;
            }
            engine.keyspace.number_unlogged_change(&mut slot);
            if let Some(propagator) = Propagator::for_engine(engine, sink.as_deref(), engine.background_lane(), true) {
                is_logged = is_logged && propagator.reserve(FLUSH_EFFECT_BYTES).is_ok();
                if is_logged {
                    propagator.propagate_slot_flush(&mut slot, id, index, clock::unix_ms(), &[]);
                }
            }
            LAZYFREE_QUEUE.push(Box::new(db));
        }
    }
    if engine.keyspace.is_tracking_active() {
        engine.tracking.invalidate_all(&engine.clients, &mut PendingWakes::for_background());
    }
    match sink.filter(|sink| !is_logged || !sink.is_running()) {
        Some(sink) => {
            Err(RewindError::Server(format!("the log has stopped: {}", sink.stop_reason().unwrap_or_default())))
        }
        None => Ok(()),
    }
}

/// Makes the log durable, and then removes the file that marks it as incomplete.
fn remove_marker(log: &LogStore) -> Result<(), RewindError> {
    log.journal.sync().map_err(|_| RewindError::Server(log.stop_reason().unwrap_or_default()))?;
    log.directory.storage.remove(MARKER_FILE_NAME)?;
    Ok(log.directory.storage.sync_directory()?)
}

/// Returns true if a rewind has changed only a part of this log. In this case, fails if this server is a primary,
/// because only a full sync repairs the data set.
pub(super) fn is_interrupted(engine: &Engine, directory: &LockedDirectory) -> Result<bool, String> {
    let path = directory.path.join(MARKER_FILE_NAME);
    let names = directory.storage.file_names().map_err(|error| format!("{}: {error}", directory.path.display()))?;
    let has_marker = names.iter().any(|name| name == MARKER_FILE_NAME);
    if has_marker && !engine.is_replica() {
        return Err(format!(
            "The server has ended while it took the changes of a new primary, so its data set is incomplete. Start it \
             with replicaof. To use the incomplete data instead, remove {}.",
            path.display()
        ));
    }
    Ok(has_marker)
}

/// Removes all keys after a rewind that has not ended. The server must be in the loading state, and nobody else may use
/// the background lane.
fn discard_data_set(engine: &Engine, log: Option<&LogStore>) {
    tracing::warn!("A rewind has changed only a part of the data set. All keys are removed, and a full sync follows.");
    engine.forget_stream();
    if let Err(error) = empty_slots(engine, &SlotSet::all()).and_then(|()| log.map_or(Ok(()), remove_marker)) {
        // The marker stays until the full sync replaces the log.
        log.inspect(|log| log.journal.fail(&format!("removing the data of a rewind: {error}")));
    }
}

/// Removes the stored position and all keys, after [`is_interrupted`] has returned true for this log.
pub(super) fn discard_loaded_data(engine: &Engine, log: &LogStore) -> Result<(), String> {
    StreamFile::remove(&*log.directory.storage)
        .map_err(|error| format!("{}: {error}", log.directory.path.display()))?;
    discard_data_set(engine, Some(log));
    Ok(())
}

impl PersistenceService {
    /// Finds the slots that have diverged since the branch. Returns `None` if this server needs a full sync.
    pub fn plan_rewind(&self, branch: Branch) -> Option<RewindPlan> {
        let engine = &self.engine;
        let extra = engine.replication.rewind.lock().extra_slots()?;
        // Only a full sync repairs refused slots or a failed log.
        if engine.slots.has_refused() || engine.effect_sink().is_some_and(|log| log.has_failed()) {
            return None;
        }
        let (lookup, mut diverged, mut added) = (CommandLookup::with_default_names(), DivergedSlots::default(), Ok(()));
        let start = engine.visit_backlog(branch.point.offset, |command| {
            if added.is_ok() {
                added = diverged.add_discarded(&reach_of(&lookup, command.arguments));
            }
        });
        let plan = added
            .and(start.map_err(|error| RewindError::Server(error.to_string())))
            .and_then(|start| RewindPlan::new(branch, start.database, diverged, &extra));
        plan.inspect_err(|error| tracing::info!("A rewind is impossible, because {error}.")).ok()
    }

    /// Checks that the missed commands can run. Also checks that the plan copies all slots that are diverged after
    /// these commands.
    pub fn check_missed(&self, plan: &RewindPlan, missed: &File) -> Result<(), RewindError> {
        let (mut diverged, mut is_in_transaction) = (plan.diverged.clone(), false);
        visit_missed(plan, missed, |command, reach| {
            is_in_transaction = is_transaction_open(is_in_transaction, &reach);
            match diverged.add_missed(&reach)? {
                Replay::Run => self.check_database(command.database),
                Replay::Skip => Ok(()),
            }
        })?;
        if is_in_transaction {
            return Err(RewindError::WrongCopy);
        }
        diverged.check_copied(&plan.copied)
    }

    fn check_database(&self, db: DbIndex) -> Result<(), RewindError> {
        let exists = db < self.engine.keyspace.database_count();
        if exists { Ok(()) } else { Err(RewindError::Server(format!("this server has no database {db}"))) }
    }

    /// Makes this server a copy of its primary at the end of `history`. [`PersistenceService::check_missed`] must have
    /// accepted the files. Calls `before_change` after it has checked the copy. The rewind can still fail after this
    /// call. After an error, the data set is unchanged or empty.
    pub fn rewind(
        &self,
        generation: u64,
        plan: &RewindPlan,
        files: &RewindFiles,
        history: &History,
        before_change: impl FnOnce(),
    ) -> Result<(), RewindError> {
        let (engine, bytes) = (&self.engine, files.missed.metadata()?.len() + files.copy.metadata()?.len());
        let lookup = CommandLookup::with_default_names();
        visit_copy(&files.copy, |db, arguments| match reach_of(&lookup, arguments) {
            Reach::Keys { slots, .. } if slots.iter().all(|slot| plan.copied.contains(*slot)) => {
                self.check_database(db)
            }
            _ => Err(RewindError::WrongCopy),
        })?;
        let _rewind = self.rewind_lock.lock();
        if self.is_shutting_down.load(Ordering::Relaxed) {
            return Err(RewindError::Link("the server shuts down".into()));
        }
        before_change();
        engine.replication.replicas.full_syncs.cancel_piped();
        let (_data_set, _background) = (self.data_set_lock.lock_exclusive(), engine.background_lock.lock());
        let log = self.log.lock().clone();
        if let Some(log) = &log
            && log.directory.storage.free_bytes()? < bytes * SPACE_FACTOR
        {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        if !engine.begin_rewind(generation, bytes) {
            return Err(RewindError::Link("there was a newer REPLICAOF".into()));
        }
        let change = || {
            if let Some(log) = &log {
                log.directory.storage.create(MARKER_FILE_NAME)?.sync()?;
                log.directory.storage.sync_directory()?;
            }
            self.change_slots(plan, files)?;
            self.replace_stream(plan, &files.missed, history)?;
            log.as_deref().map_or(Ok(()), remove_marker)
        };
        let outcome = run_job(|| Ok(change())).unwrap_or_else(|panic| Err(RewindError::Server(panic)));
        if outcome.is_err() {
            discard_data_set(engine, log.as_deref());
        }
        engine.persistence.end_loading();
        outcome
    }

    fn change_slots(&self, plan: &RewindPlan, files: &RewindFiles) -> Result<(), RewindError> {
        let (mut runner, mut diverged) = (CommandRunner::new(&self.engine), plan.diverged.clone());
        let loaded_bytes = &self.engine.persistence.load_progress.loaded_bytes;
        visit_missed(plan, &files.missed, |command, reach| {
            loaded_bytes.fetch_add(command.bytes.len() as u64, Ordering::Relaxed);
            match diverged.add_missed(&reach)? {
                Replay::Run => runner.run(command.database, command.arguments),
                Replay::Skip => Ok(()),
            }
        })?;
        diverged.check_copied(&plan.copied)?;
        empty_slots(&self.engine, &plan.copied)?;
        let delay = Duration::from_micros(u64::try_from(self.engine.config.load().key_load_delay).unwrap_or(0));
        visit_copy(&files.copy, |db, arguments| {
            std::thread::sleep(delay);
            loaded_bytes.fetch_add(arguments.iter().map(|argument| argument.len() as u64).sum(), Ordering::Relaxed);
            runner.run(db, arguments)
        })
    }

    /// Replaces the discarded commands in the stream by the missed ones.
    fn replace_stream(&self, plan: &RewindPlan, missed: &File, history: &History) -> Result<(), RewindError> {
        let (engine, mut pending, mut is_in_transaction) = (&self.engine, Vec::new(), false);
        let start = StreamMark { offset: plan.branch.point.offset, database: plan.database };
        engine.change_feeds(|_| engine.truncate_stream(start, history));
        let end = visit_missed(plan, missed, |command, reach| {
            pending.extend_from_slice(command.bytes);
            is_in_transaction = is_transaction_open(is_in_transaction, &reach);
            if !is_in_transaction {
                engine.feeds.replication_stream.relay(&pending, command.database);
                pending.clear();
            }
            Ok(())
        })?;
        assert!(!is_in_transaction, "`check_missed` has refused an open transaction");
        engine.replication.role.selected_db.store(end.database, Ordering::Relaxed);
        Ok(())
    }
}
