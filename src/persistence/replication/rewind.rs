//! The steps of a rewind that use the data set, the log or the stream. `replication::rewind` has their order.
//!
//! While the slots change, they are at different offsets, so clients get LOADING. The log gets all changes as one
//! [`AtomicChange`]. So the disk always has the old or the new data set:
//!
//! | a kill comes | data set after the start | next sync |
//! |---|---|---|
//! | before the stream is replaced | old | a rewind |
//! | before the change is published | old | full, because the stored stream has counted the new records |
//! | later | new | partial |
//!
//! After an error, the server loads its old data set from the log. A server without a log cannot go back. It skips a
//! command that fails, and needs a full sync afterwards. It removes its keys only if it cannot read the files again.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::atomic_change::AtomicChange;
use crate::base::slot_set::SlotSet;
use crate::base::{clock, memory};
use crate::engine::clients::ClientHandle;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::clients::origin::Origin;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::{Engine, Session, Worker};
use crate::execution::replication::copy_check;
use crate::execution::replication::reach::reach_of;
use crate::execution::{CommandLookup, Executor, RequestBatch};
use crate::log::replication::StreamMark;
use crate::persistence::catalog;
use crate::persistence::log_store::LogStore;
use crate::replication::rewind::{Branch, DivergedSlots, Replay, Rewind, RewindError, RewindPlan, RewindStep};
use crate::replication::slot_copy::{CopyDecoder, Frame, read_run};
use crate::replication::stream_parser::{Reach, StreamCommand, StreamParser};
use crate::store::DbIndex;
use crate::store::lazyfree::LAZYFREE_QUEUE;
use crate::types::peer::Product;

/// Log space for the effect that empties one database of a slot.
const FLUSH_EFFECT_BYTES: usize = 64;
const BUFFER_BYTES: usize = 64 << 10;

/// Temporary files with the data that the primary has sent for a rewind.
#[derive(Default)]
pub struct RewindFiles<F> {
    /// The commands that this server has missed: the stream of the primary from the branch to the offset of the copy.
    pub missed: F,
    pub copy: F,
}

impl<F: Seek> RewindFiles<F> {
    pub(in crate::persistence) fn total_bytes(&mut self) -> io::Result<u64> {
        Ok(self.missed.seek(SeekFrom::End(0))? + self.copy.seek(SeekFrom::End(0))?)
    }
}

fn read_from_start<F: Read + Seek>(file: &mut F) -> io::Result<BufReader<&mut F>> {
    file.rewind()?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
}

/// Calls `visit` for each missed command. Returns the offset and the selected database after the last command.
fn visit_missed(
    engine: &Engine,
    plan: &RewindPlan,
    missed: &mut (impl Read + Seek),
    mut visit: impl FnMut(&StreamCommand<'_>, Reach) -> Result<(), RewindError>,
) -> Result<StreamMark, RewindError> {
    let mut parser = StreamParser::new(plan.branch_mark());
    let (mut reader, lookup) = (read_from_start(missed)?, CommandLookup::for_stream(&engine.config.load()));
    while let count @ 1.. = reader.fill_buf()?.len() {
        parser.feed(reader.buffer(), |command| {
            visit(command, reach_of(&lookup, engine.keyspace.placement(command.database), command.arguments))
        })?;
        reader.consume(count);
    }
    Ok(parser.finish()?)
}

/// Returns true if a transaction is open after a command.
fn is_transaction_open(was_open: bool, reach: &Reach) -> bool {
    *reach == Reach::Multi || was_open && *reach != Reach::Exec
}

/// Calls `visit` for each record of a copy, with its database. Returns the items of its catalog.
fn visit_copy(
    copy: &mut (impl Read + Seek),
    mut visit: impl FnMut(DbIndex, &[&[u8]]) -> Result<(), RewindError>,
) -> Result<Vec<Vec<u8>>, RewindError> {
    let (mut reader, mut decoder, mut items) = (read_from_start(copy)?, CopyDecoder::default(), Vec::new());
    while let Some(bytes) = decoder.needed_bytes() {
        let mut piece = Vec::new();
        if reader.by_ref().take(bytes).read_to_end(&mut piece)? as u64 != bytes {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        match decoder.decode(piece)? {
            Some(Frame::CatalogItem(item)) => items.push(item),
            Some(Frame::Records(records)) => {
                for record in records.runs().flat_map(|(_, run)| read_run(run)) {
                    let record = record?;
                    visit(record.header.database, &record.effect.arguments().collect::<Vec<_>>())?;
                }
            }
            _ => {}
        }
    }
    Ok(items)
}

/// Finds the slots that have diverged since the branch. Returns `None` if this server needs a full sync.
pub fn plan(engine: &Engine, branch: Branch) -> Option<RewindPlan> {
    let extra = engine.replication.rewind.lock().extra_slots()?;
    // Only a full sync repairs refused slots or a failed log.
    if engine.slots.has_refused() || engine.effect_sink().is_some_and(|log| log.has_failed()) {
        return None;
    } else if engine.replication.has_linked_writes.load(Ordering::Relaxed) {
        tracing::info!("A rewind is impossible, because rules of time series link different slots.");
        return None;
    }
    let (lookup, mut diverged, mut added) =
        (CommandLookup::for_stream(&engine.config.load()), DivergedSlots::default(), Ok(()));
    let start = engine.visit_backlog(branch.point.offset, |command| {
        if added.is_ok() {
            added = diverged.add_discarded(&reach_of(
                &lookup,
                engine.keyspace.placement(command.database),
                command.arguments,
            ));
        }
    });
    let start = start.inspect_err(|error| tracing::info!("A rewind is impossible, because {error}.")).ok()?;
    let plan = added.and_then(|()| RewindPlan::new(branch, start.database, diverged, &extra));
    plan.inspect_err(|error| tracing::info!("A rewind is impossible, because {error}.")).ok()
}

/// Does the step [`RewindStep::CutStream`]. `generation` is the role generation of the link.
pub fn cut_stream(engine: &Engine, generation: u64, rewind: &Rewind) -> Result<(), RewindError> {
    assert_eq!(rewind.step(), RewindStep::CutStream);
    let _exclusive_guard = engine.lock_for_generation(generation).ok_or(RewindError::Cancelled)?;
    engine.truncate_stream(rewind.plan().branch_mark(), rewind.history());
    Ok(())
}

/// Does the step [`RewindStep::CheckMissed`].
pub fn check_missed(engine: &Engine, plan: &RewindPlan, missed: &mut (impl Read + Seek)) -> Result<(), RewindError> {
    let (mut diverged, mut is_in_transaction) = (plan.diverged.clone(), false);
    visit_missed(engine, plan, missed, |command, reach| {
        is_in_transaction = is_transaction_open(is_in_transaction, &reach);
        match diverged.add_missed(&reach)? {
            Replay::Run => check_database(engine, command.database),
            Replay::Skip => Ok(()),
        }
    })?;
    if is_in_transaction {
        return Err(RewindError::WrongCopy);
    }
    diverged.check_copied(&plan.copied)
}

/// Does the step [`RewindStep::CheckCopy`].
pub fn check_copy(engine: &Engine, plan: &RewindPlan, copy: &mut (impl Read + Seek)) -> Result<(), RewindError> {
    let lookup = CommandLookup::with_default_names();
    visit_copy(copy, |db, arguments| match reach_of(&lookup, engine.keyspace.placement(db), arguments) {
        Reach::Keys { slots, .. } if slots.iter().all(|slot| plan.copied.contains(*slot)) => check_database(engine, db),
        _ => Err(RewindError::WrongCopy),
    })
    .map(drop)
}

fn check_database(engine: &Engine, db: DbIndex) -> Result<(), RewindError> {
    if db < engine.keyspace.database_count() { Ok(()) } else { Err(RewindError::NoDatabase(db)) }
}

/// Does the step [`RewindStep::ChangeSlots`]. `log` is the log of the engine, and `generation` is the role generation
/// of the link. No other thread may read the whole data set or replace the log meanwhile.
pub fn change_slots<F: Read + Seek>(
    engine: &Arc<Engine>,
    log: Option<&LogStore>,
    generation: u64,
    rewind: &Rewind,
    files: &mut RewindFiles<F>,
) -> Result<(), RewindError> {
    assert_eq!(rewind.step(), RewindStep::ChangeSlots);
    let _background = engine.background_lock.lock();
    if !engine.begin_rewind(generation, files.total_bytes()?) {
        return Err(RewindError::Cancelled);
    }
    let outcome = match log {
        Some(log) => change_with_log(engine, log, rewind, files),
        None => change_without_log(engine, rewind, files),
    };
    engine.persistence.end_loading();
    outcome
}

fn change_with_log<F: Read + Seek>(
    engine: &Arc<Engine>,
    log: &LogStore,
    rewind: &Rewind,
    files: &mut RewindFiles<F>,
) -> Result<(), RewindError> {
    let (mut change, mut has_old_stream) = (AtomicChange::begin(engine, log)?, true);
    let prepared = catch_panic(|| {
        run_commands(engine, rewind.plan(), files, |outcome| outcome.and_then(|()| Ok(change.write_if_due()?)))?;
        change.write_all()?;
        has_old_stream = false;
        replace_stream(engine, rewind, &mut files.missed)
    });
    let (outcome, has_position) = match prepared {
        Ok(()) => {
            let published = change.publish().map_err(RewindError::from);
            let is_published = published.is_ok();
            (published, is_published)
        }
        Err(error) => {
            tracing::warn!("The rewind cannot continue. Loading the old data set again.");
            (Err(error), change.undo().is_ok() && has_old_stream)
        }
    };
    if !has_position {
        give_up_position(engine);
    }
    outcome
}

fn change_without_log<F: Read + Seek>(
    engine: &Arc<Engine>,
    rewind: &Rewind,
    files: &mut RewindFiles<F>,
) -> Result<(), RewindError> {
    let mut first_error = None;
    let note_error = |outcome: Result<(), RewindError>| {
        first_error = first_error.take().or(outcome.err());
        Ok(())
    };
    if let Err(error) = catch_panic(|| run_commands(engine, rewind.plan(), files, note_error)) {
        discard_data_set(engine)?;
        return Err(error);
    }
    let outcome = first_error.map_or_else(|| catch_panic(|| replace_stream(engine, rewind, &mut files.missed)), Err);
    outcome.inspect_err(|_| give_up_position(engine))
}

fn catch_panic(work: impl FnOnce() -> Result<(), RewindError>) -> Result<(), RewindError> {
    catch_unwind(AssertUnwindSafe(|| memory::run_job(work))).unwrap_or(Err(RewindError::Panicked))
}

/// Makes the next sync a full sync. Until then, no election can choose this server.
fn give_up_position(engine: &Engine) {
    engine.feeds.replication_stream.forget_position("a rewind has failed");
    engine.forget_stream();
    engine.forget_old_data_set();
}

/// Removes all keys after an incomplete rewind. The server must be in the loading state, and no other thread may use
/// the background lane. If the log fails, the keys are removed only from memory.
fn discard_data_set(engine: &Engine) -> io::Result<()> {
    tracing::warn!("A rewind has changed only a part of the data set. All keys are removed, and a full sync follows.");
    give_up_position(engine);
    empty_slots(engine, &SlotSet::all())
}

/// Runs the missed commands, and replaces the copied slots and the catalog. `after_command` gets the result of each command, and
/// decides if the work continues.
fn run_commands<F: Read + Seek>(
    engine: &Arc<Engine>,
    plan: &RewindPlan,
    files: &mut RewindFiles<F>,
    mut after_command: impl FnMut(Result<(), RewindError>) -> Result<(), RewindError>,
) -> Result<(), RewindError> {
    let (mut runner, mut diverged) =
        (CommandRunner::new(engine, CommandLookup::for_stream(&engine.config.load())), plan.diverged.clone());
    let loaded_bytes = &engine.persistence.load_progress.loaded_bytes;
    visit_missed(engine, plan, &mut files.missed, |command, reach| {
        loaded_bytes.fetch_add(command.bytes.len() as u64, Ordering::Relaxed);
        match diverged.add_missed(&reach)? {
            Replay::Run => after_command(runner.run(command.database, command.arguments)),
            Replay::Skip => Ok(()),
        }
    })?;
    diverged.check_copied(&plan.copied)?;
    empty_slots(engine, &plan.copied)?;
    let delay = engine.config.load().delay_per_loaded_key();
    runner = CommandRunner::new(engine, CommandLookup::with_default_names());
    let items = visit_copy(&mut files.copy, |db, arguments| {
        std::thread::sleep(delay);
        loaded_bytes.fetch_add(arguments.iter().map(|argument| argument.len() as u64).sum(), Ordering::Relaxed);
        after_command(runner.run(db, arguments))
    })?;
    after_command(catalog::replace_items(engine, &items).map_err(|reason| {
        tracing::warn!("The rewind cannot succeed, because of the functions or indexes: {reason}");
        RewindError::CommandFailed
    }))
}

/// Replaces the discarded commands in the stream by the missed ones.
fn replace_stream(engine: &Engine, rewind: &Rewind, missed: &mut (impl Read + Seek)) -> Result<(), RewindError> {
    let (plan, mut pending, mut is_in_transaction) = (rewind.plan(), Vec::new(), false);
    engine.change_feeds(|_| engine.truncate_stream(plan.branch_mark(), rewind.history()));
    let end = visit_missed(engine, plan, missed, |command, reach| {
        pending.extend_from_slice(command.bytes);
        is_in_transaction = is_transaction_open(is_in_transaction, &reach);
        if !is_in_transaction {
            engine.feeds.replication_stream.relay([&pending[..]], command.database);
            pending.clear();
        }
        Ok(())
    })?;
    assert!(!is_in_transaction, "`check_missed` has refused an open transaction");
    engine.replication.role.selected_db.store(end.database, Ordering::Relaxed);
    Ok(())
}

/// A session that runs commands of the primary, but does not add them to the replication stream.
struct CommandRunner {
    executor: Executor,
    session: Session,
    replies: Vec<u8>,
}

impl CommandRunner {
    fn new(engine: &Arc<Engine>, lookup: CommandLookup) -> CommandRunner {
        let mut worker = Worker::detached(engine.clone(), (*engine.config.load()).clone());
        worker.refresh_effect_sink();
        let mut session = Session::trusted(Arc::new(ClientHandle::placeholder()));
        session.origin = Origin::File { author: Product::Cairn };
        let executor = Executor::new(worker, Arc::new(lookup));
        CommandRunner { executor, session, replies: Vec::new() }
    }

    /// Runs one command in the database `db`, which must exist.
    fn run(&mut self, db: DbIndex, arguments: &[&[u8]]) -> Result<(), RewindError> {
        self.session.select(db);
        self.replies.clear();
        let batch = RequestBatch { arguments, request_ends: &[arguments.len()], raw: None };
        let progress = self.executor.run(&mut self.session, &batch, &mut self.replies);
        match copy_check::take_failures(&mut self.session).pop() {
            Some(failure) => tracing::warn!("The rewind cannot succeed, because {}", failure.text),
            None if progress.completed == 0 => {
                tracing::warn!("The rewind cannot succeed, because a command must wait.")
            }
            None => return Ok(()),
        }
        Err(RewindError::CommandFailed)
    }
}

/// Removes the keys of these slots, and writes this change to the log. If the log fails, removes the keys only from
/// memory, and returns an error. No other thread may use the background lane.
fn empty_slots(engine: &Engine, slots: &SlotSet) -> io::Result<()> {
    let (sink, mut is_logged) = (engine.effect_sink(), true);
    for (number, id) in slots.iter().enumerate() {
        let _shared_guard = engine.global_lock.lock_shared(engine.background_lane());
        let mut slot = engine.keyspace.lock(id);
        if engine.keyspace.has_observers() {
            engine.keyspace.notify_before_change(id, &mut slot);
        }
        // Blocked clients are served when the copy adds their keys.
        slot.watched_keys().for_each(|(db, key)| _ = slot.touch_watched_key(db, key));
        for index in 0..slot.db_index_end().max(1) {
            let db = slot.take_db(index);
            // Always log the first database of the first slot. This extra record makes the old log differ from the new
            // stored position, so a restart cannot combine them.
            if db.is_empty() && (number, index) != (0, 0) {
                continue;
            }
            engine.keyspace.number_unlogged_change(&mut slot);
            if let Some(propagator) = Propagator::for_engine(engine, sink.as_deref(), engine.background_lane(), true) {
                is_logged = is_logged && propagator.reserve_removal(FLUSH_EFFECT_BYTES).is_ok();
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
        Some(sink) => Err(io::Error::other(format!("the log has stopped: {}", sink.stop_reason().unwrap_or_default()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
