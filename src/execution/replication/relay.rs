//! Adds the requests of the primary to the replication stream of this replica.
//!
//! A request counts for the offset only after it has run. But the stored stream gets it before. So if the process is
//! killed after the log has the change, the next start also has the bytes of the request.

use std::sync::atomic::Ordering;

use super::copy_check;
use crate::base::number::parse_i64;
use crate::engine::clients::flag;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::session::{CloseMode, QueuedCommand};
use crate::engine::{Engine, Session, Worker, temporary_files};
use crate::execution::queue;
use crate::execution::registry::Command;
use crate::execution::spec::RUNS_QUEUE;
use crate::store::DbIndex;

/// Size to which the buffer for commands of the primary shrinks after use.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// Returns true if the role of this server has changed since the link was made. Then the link is about to close, and no
/// further request of it may run. The result does not change while the caller holds the global lock.
pub(in crate::execution) fn is_outdated(session: &Session) -> bool {
    session.handle.has_flag(flag::FORMER_PRIMARY)
}

/// Stages the request that runs next. For EXEC, this is the whole transaction.
#[inline(never)]
pub(in crate::execution) fn before_request(worker: &Worker, session: &Session, command: &Command) {
    let stream = &worker.engine.feeds.replication_stream;
    let (Origin::Primary { relay_buffer: request }, true) = (&session.origin, stream.is_stored()) else { return };
    let transaction = session.transaction.as_ref().filter(|_| command.has(RUNS_QUEUE));
    let selected = transaction.and_then(|transaction| transaction.queue.iter().rev().find_map(selected_database));
    stream.stage(worker.index, request.iter(), selected.unwrap_or(session.stream_db()));
}

fn selected_database(queued: &QueuedCommand) -> Option<DbIndex> {
    let [_, number] = &queued.arguments[..] else { return None };
    let is_select = queue::command_of(queued).selects_database();
    DbIndex::try_from(parse_i64(number).filter(|_| is_select)?).ok()
}

/// Appends the requests that have run, followed by `bytes`. Appends a transaction only when it is complete. Appends a
/// request that has failed only if this server continues without it.
#[inline(never)]
pub(in crate::execution) fn after_request(worker: &Worker, session: &mut Session, bytes: &[u8]) {
    if is_outdated(session) {
        return;
    }
    if !session.failures.is_empty() {
        copy_check::handle_failures_on_replica(worker, session);
    }
    let (engine, stream_db) = (&worker.engine, session.stream_db());
    let Origin::Primary { relay_buffer: requests } = &mut session.origin else { return };
    requests.open().extend_from_slice(bytes);
    if session.transaction.is_some() || session.close_mode != CloseMode::KeepOpen || requests.is_empty() {
        requests.close_if_full(|piece| temporary_files::store_effects(piece, &engine.memory.budget));
        return engine.feeds.replication_stream.unstage();
    }
    append(engine, requests.iter(), stream_db);
    requests.clear();
    requests.open().shrink_to(BUFFER_BYTES_MAX);
}

/// Like [`before_request`], for a run that several threads apply. `database` is the selected database after the run.
pub(super) fn before_run(worker: &Worker, run: &[u8], database: DbIndex) {
    let stream = &worker.engine.feeds.replication_stream;
    if stream.is_stored() {
        stream.stage(worker.index, [run], database);
    }
}

/// Like [`after_request`], for a run that is applied and logged.
pub(super) fn after_run(worker: &Worker, session: &mut Session, run: &[u8]) {
    if !session.failures.is_empty() {
        copy_check::handle_failures_on_replica(worker, session);
    }
    match session.close_mode {
        CloseMode::KeepOpen => append(&worker.engine, [run], session.stream_db()),
        CloseMode::CloseAfterReply => worker.engine.feeds.replication_stream.unstage(),
    }
}

#[inline]
fn append<'b>(engine: &Engine, requests: impl IntoIterator<Item = &'b [u8]> + Clone, database: DbIndex) {
    engine.feeds.replication_stream.relay(requests, database);
    engine.replication.role.selected_db.store(database, Ordering::Relaxed);
}
