//! Runs the requests of clients.
//!
//! ```text
//! batch   -> look up commands, locate keys, prefetch -> lock the global lock (shared)
//! request -> check -> lock slots -> handler -> propagate effects -> unlock -> record statistics
//! ```
//! A batch contains the requests that one client has sent at once. A worker runs the batches of its clients one after
//! another.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::admission::Admission;
use super::blocking;
use super::delays::{DelayReason, NO_PRIMARY, SLOTS_BUSY};
use super::execute::Output;
use super::keys::KeyPositions;
use super::lookup::{CommandLookup, UnknownCommand};
use super::prefetch::Prefetcher;
use super::redirect::{self, Redirect, RedirectKind};
use super::refusal::Refusal;
use super::registry::Command;
use super::replication::copy_check;
use super::replication::relay;
use super::request::{Request, RequestBatch};
use super::spec::{ADMIN, ASKS, RUNS_QUEUE};
use super::{cold_values, spread, statistics};
use crate::base::clock::{self, RawTicks};
use crate::engine::clients::ClientState;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::session::{CloseMode, DependentReply, ReplyMode};
use crate::engine::command_keyspace::KeyLocation;
use crate::engine::locks::global_lock::SharedGuard;
use crate::engine::{Engine, Session, Worker};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::DbIndex;
use crate::store::blocked_clients::ReadyKey;

/// Maximum number of requests in a batch.
pub const BATCH_REQUESTS_MAX: usize = 32;
/// If the replies of a batch are longer than this, they are sent before the next request runs.
pub const OUTPUT_BYTES_PER_RUN: usize = 256 << 10;
/// A client that has used its worker for longer than this must let the other clients run.
pub const CLIENT_TIME_SLICE_NS: u64 = 500_000;

/// Result of running a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchProgress {
    /// Number of requests that are finished.
    pub completed: usize,
    /// Set if the next request of the client must wait.
    pub delay_reason: Option<DelayReason>,
}

/// Runs the commands of the clients of one worker.
pub struct Executor {
    pub worker: Worker,
    lookup: Arc<CommandLookup>,
    /// The requests of the current batch. Stored here to reuse the allocation.
    requests: Vec<ResolvedRequest>,
    /// The keys of requests that other clients will run soon.
    announced_keys: Vec<(DbIndex, KeyLocation)>,
    /// True for the executor that serves other clients while a busy script blocks the thread. The script already holds
    /// the global lock of the worker.
    during_busy_script: bool,
}

/// The parts of a [`Request`] that do not borrow the bytes of the connection.
struct ResolvedRequest {
    command: Result<&'static Command, UnknownCommand>,
    key_location: Option<KeyLocation>,
    /// Size of the request in the protocol.
    bytes: usize,
}

impl ResolvedRequest {
    #[inline]
    fn with_args<'a>(&self, args: &'a [&'a [u8]]) -> Result<Request<'a>, UnknownCommand> {
        self.command.map(|command| Request { command, args, key_location: self.key_location })
    }
}

/// What happens to a request that does not run now. Each check before the handler returns this as its error.
pub(super) enum NotRun {
    /// The request waits, and is then checked again.
    Delayed(DelayReason),
    Redirected(Redirect),
    Refused(Refusal),
}

impl Executor {
    pub fn new(worker: Worker, lookup: Arc<CommandLookup>) -> Executor {
        Executor {
            worker,
            lookup,
            requests: Vec::with_capacity(BATCH_REQUESTS_MAX),
            announced_keys: Vec::new(),
            during_busy_script: false,
        }
    }

    /// Creates an executor for other clients while a busy script blocks the worker. It only runs commands that do not
    /// need the data set.
    pub fn for_busy_script(worker: Worker, lookup: Arc<CommandLookup>) -> Executor {
        Executor { during_busy_script: true, ..Executor::new(worker, lookup) }
    }

    pub fn lookup(&self) -> &CommandLookup {
        &self.lookup
    }

    pub(super) fn shared_lookup(&self) -> Arc<CommandLookup> {
        self.lookup.clone()
    }

    /// Announces a request that will run soon. The next batch prefetches the keys of all such requests together.
    pub fn announce_request(&mut self, db: DbIndex, args: &[&[u8]]) {
        if !args.is_empty()
            && let Ok(command) = self.lookup.resolve(args)
            && let KeyPositions::One(at) = command.key_positions
            && let Some(key) = args.get(usize::from(at))
        {
            self.announced_keys.push((db, KeyLocation::new(&self.worker.engine.keyspace, db, key)));
        }
    }

    #[inline(never)]
    fn prefetch_announced_keys(&mut self) {
        let mut prefetcher = Prefetcher::new(&self.worker.engine.keyspace);
        self.announced_keys.drain(..).for_each(|(db, location)| prefetcher.add_location(db, location));
        prefetcher.prefetch_entries();
    }

    /// Runs the requests of a batch in order. Stops early if a request must wait, if the client must be closed, or if
    /// the output is large enough to be sent.
    pub fn run(&mut self, session: &mut Session, batch: &RequestBatch<'_>, out: &mut Vec<u8>) -> BatchProgress {
        if !self.announced_keys.is_empty() {
            self.prefetch_announced_keys();
        }
        self.worker.refresh();
        let mut resolved = std::mem::take(&mut self.requests);
        self.runner(&self.worker).resolve_requests(session, batch, &mut resolved);
        let mut progress = loop {
            match self.runner(&self.worker).run_batch(session, batch, &resolved, out) {
                Some(progress) => break progress,
                None => self.worker.refresh_effect_sink(),
            }
        };
        if session.cold_reads.is_some() {
            self.continue_cold_reads(session, batch, &resolved, &mut progress);
        }
        if !matches!(progress.delay_reason, None | Some(DelayReason::SlotsBusy { .. })) {
            // The client now waits for something else, so it must not delay other clients in the queues for slots.
            session.slot_reservation = None;
        }
        if session.turn.is_some()
            && !matches!(progress.delay_reason, Some(DelayReason::Held | DelayReason::SlotsBusy { .. }))
        {
            session.turn = None;
        }
        if session.close_mode == CloseMode::CloseAfterReply {
            // Other threads must know this before the client has the last reply.
            session.handle.advance_state(ClientState::Closing);
        }
        // A busy script still needs the reservation of this lane.
        if !self.during_busy_script {
            self.worker.end_log_reservation();
        }
        resolved.clear();
        self.requests = resolved;
        self.worker.flush_notifications(session, out);
        progress
    }

    /// Begins the reads that a request has planned, or drops the values that no request will soon need.
    #[inline(never)]
    fn continue_cold_reads(
        &self,
        session: &mut Session,
        batch: &RequestBatch<'_>,
        resolved: &[ResolvedRequest],
        progress: &mut BatchProgress,
    ) {
        match progress.delay_reason {
            Some(DelayReason::ColdValues) => {
                let later = resolved.iter().enumerate().skip(progress.completed + 1);
                let later = later.filter_map(|(index, request)| Some((request.command.ok()?, batch.args(index))));
                progress.delay_reason = Some(cold_values::begin_reads(&self.worker, session, later));
            }
            Some(DelayReason::Blocked | DelayReason::Pause { .. } | DelayReason::Elsewhere) => {
                session.cold_reads = None
            }
            _ if progress.completed == resolved.len() => session.cold_reads = None,
            _ => {}
        }
    }

    /// Runs one request on this node, although its client is routed. Returns false if it must wait.
    pub fn run_for_router(&mut self, session: &mut Session, args: &[&[u8]], out: &mut Vec<u8>) -> bool {
        let is_routed = std::mem::take(&mut session.is_routed);
        let progress =
            self.run(session, &RequestBatch { arguments: args, request_ends: &[args.len()], raw: None }, out);
        session.is_routed = is_routed;
        progress.completed == 1
    }

    /// Serves the clients blocked on these keys. Used if the thread that changed the keys could not do this itself. If
    /// a long command holds a needed slot, or writes are paused, stores the keys in [`Worker::unserved_keys`].
    pub fn serve_blocked_clients(&mut self, keys: Vec<ReadyKey>) {
        let engine = self.worker.engine.clone();
        match self.lock_shared(&engine) {
            Some(_) if engine.pause.current().is_some() || engine.cluster.is_handing_over() => {
                let mut unserved_keys = self.worker.unserved_keys.borrow_mut();
                // Reads continue during the pause, so they must not queue behind these clients.
                unserved_keys.slot_reservation = None;
                unserved_keys.add(keys);
            }
            Some(_shared_guard) => blocking::serve_after_unlock(&self.worker, &self.lookup, keys),
            None => self.worker.unserved_keys.borrow_mut().add(keys),
        }
    }

    /// Tries again to serve the clients that are blocked on the keys in [`Worker::unserved_keys`].
    pub fn retry_unserved_keys(&mut self) {
        let keys = self.worker.unserved_keys.borrow_mut().take();
        self.serve_blocked_clients(keys);
    }

    /// Locks the global lock shared, for work outside of a batch. Returns `None` if a busy script holds it.
    pub fn lock_shared<'e>(&mut self, engine: &'e Engine) -> Option<SharedGuard<'e>> {
        self.worker.refresh();
        loop {
            let guard = engine.global_lock.lock_shared_unless(self.worker.index, engine.scripting.busy.busy_flag())?;
            engine.idle.end();
            if self.worker.is_effect_sink_current() {
                return Some(guard);
            }
            drop(guard);
            self.worker.refresh_effect_sink();
        }
    }

    fn runner<'e>(&'e self, worker: &'e Worker) -> BatchRunner<'e> {
        BatchRunner {
            worker,
            engine: &worker.engine,
            lookup: &self.lookup,
            during_busy_script: self.during_busy_script,
        }
    }
}

/// The parts of the worker that are needed to run a batch.
#[derive(Clone, Copy)]
pub(super) struct BatchRunner<'e> {
    pub worker: &'e Worker,
    pub engine: &'e Engine,
    pub lookup: &'e CommandLookup,
    pub during_busy_script: bool,
}

impl<'e> BatchRunner<'e> {
    /// Runs the requests of a batch. Returns `None` if the log (the effect sink) was replaced. Then the worker must
    /// refresh its effect sink and try again.
    fn run_batch(
        self,
        session: &mut Session,
        batch: &RequestBatch<'_>,
        resolved: &[ResolvedRequest],
        out: &mut Vec<u8>,
    ) -> Option<BatchProgress> {
        let first_byte = session.output_len(out);
        // If a busy script holds the global lock, this is `None`, and most requests get a BUSY error.
        let mut shared_guard = self.lock_shared();
        self.engine.idle.end();
        if shared_guard.is_some() && !self.worker.is_effect_sink_current() {
            return None;
        }
        if !session.is_user_current(&self.engine.users) {
            session.refresh_user(&self.engine.users);
        }
        self.engine.check_write_permission();
        if session.expects_all_slots() && !self.engine.serves_standalone_clients() {
            return Some(BatchProgress { completed: 0, delay_reason: Some(NO_PRIMARY) });
        }
        let (mut started, mut slice_ns) = (clock::raw_ticks(), 0);
        for (index, resolved) in resolved.iter().enumerate() {
            let args = batch.args(index);
            if args.is_empty() {
                if let Some(replica) = &session.replica {
                    replica.update_progress(|progress| progress.on_empty_line(clock::steady_ms()));
                }
                self.relay_from_primary(session, batch.raw_bytes(index));
                continue;
            }
            if let Ok(request) = resolved.with_args(args)
                && let Some(reason) = self.delay_reason(session, request)
            {
                return Some(BatchProgress { completed: index, delay_reason: Some(reason) });
            }
            if let Origin::Primary { relay_buffer } = &mut session.origin {
                relay_buffer.open().extend_from_slice(batch.raw_bytes(index));
            }
            let reply_start = session.output_len(out);
            match self.run_request(session, resolved, args, out, &mut shared_guard, started) {
                Ok(ended) => {
                    let took_ns = ended.nanos_since(started);
                    if self.worker.config().cluster_slot_stats_enabled.counts_requests()
                        && let Ok(command) = resolved.command
                    {
                        let (input_bytes, output_bytes) = (resolved.bytes, session.output_len(out) - reply_start);
                        statistics::record_slot_usage(
                            self.engine,
                            session,
                            command,
                            args,
                            took_ns,
                            input_bytes,
                            output_bytes,
                        );
                    }
                    if let Some(reservation) = session.slot_reservation.take() {
                        reservation.finish(took_ns);
                    }
                    slice_ns += took_ns;
                    started = ended;
                }
                Err(delay_reason) => {
                    if let Origin::Primary { relay_buffer } = &mut session.origin {
                        let relay = relay_buffer.open();
                        relay.truncate(relay.len() - batch.raw_bytes(index).len());
                    }
                    return Some(BatchProgress { completed: index, delay_reason: Some(delay_reason) });
                }
            }
            self.relay_from_primary(session, &[]);
            let sees_new_config = resolved.command.is_ok_and(|command| command.has(ADMIN | RUNS_QUEUE))
                && (self.engine.config.generation() != self.worker.config_generation()
                    || !session.is_user_current(&self.engine.users));
            if session.close_mode != CloseMode::KeepOpen
                || session.blocked_on.is_some()
                || session.output_len(out) - first_byte > OUTPUT_BYTES_PER_RUN
                || sees_new_config
            {
                let reason = session.blocked_on.as_ref().map(|_| DelayReason::Blocked);
                return Some(BatchProgress { completed: index + 1, delay_reason: reason });
            }
            if slice_ns > CLIENT_TIME_SLICE_NS && !self.worker.is_single() {
                return Some(BatchProgress { completed: index + 1, delay_reason: Some(DelayReason::Yield) });
            }
        }
        Some(BatchProgress { completed: resolved.len(), delay_reason: None })
    }

    /// Sends the commands of the primary to the replicas of this server. A transaction is sent as a whole when it is
    /// complete. A request that has failed is sent only if this server continues without it.
    #[inline]
    pub(super) fn relay_from_primary(self, session: &mut Session, bytes: &[u8]) {
        if session.is_from_primary() {
            relay::after_request(self.worker, session, bytes);
        }
    }

    /// Looks up the commands of the batch and prefetches their keys.
    #[inline]
    fn resolve_requests(self, session: &Session, batch: &RequestBatch<'_>, resolved: &mut Vec<ResolvedRequest>) {
        let mut prefetcher = Prefetcher::new(&self.engine.keyspace);
        for index in 0..batch.request_ends.len() {
            let args = batch.args(index);
            let command = if args.is_empty() { Err(UnknownCommand::Command) } else { self.lookup.resolve(args) };
            let command = command
                .or_else(|unknown| self.lookup.resolve_renamed(args).filter(|_| session.must_obey()).ok_or(unknown));
            let key_location = command.ok().and_then(|command| prefetcher.add_call(session.db, command, args));
            resolved.push(ResolvedRequest { command, key_location, bytes: batch.raw_bytes(index).len() });
        }
        if resolved.len() > 1 {
            prefetcher.prefetch_entries();
        }
    }

    fn run_request(
        self,
        session: &mut Session,
        resolved: &ResolvedRequest,
        args: &[&[u8]],
        out: &mut Vec<u8>,
        shared_guard: &mut Option<SharedGuard<'e>>,
        started: RawTicks,
    ) -> Result<RawTicks, DelayReason> {
        let mut before = out.len();
        let result = match resolved.with_args(args) {
            Err(unknown) => Err(NotRun::Refused(Refusal::Request(unknown.error(args)))),
            Ok(request) => match self.admit(session, request) {
                Err(not_run) => Err(not_run),
                Ok(()) if request.is_for_queue(session) => self.enqueue(session, request, out),
                // During a busy script, such a request gets the error BUSY.
                Ok(())
                    if session.is_routed
                        && !self.during_busy_script
                        && !spread::runs_here(session, request.command) =>
                {
                    Err(NotRun::Delayed(DelayReason::Elsewhere))
                }
                Ok(()) => {
                    let output = Output { bytes: out, reply_start: &mut before };
                    self.execute(session, request, resolved.bytes, output, shared_guard, started)
                }
            },
        };
        let ended = match result {
            Ok(ended) => ended,
            Err(NotRun::Delayed(reason)) => return Err(reason),
            Err(NotRun::Redirected(redirect)) if session.is_shard_session() => {
                session.next_node = Some(Box::new((redirect.node.id, redirect.kind == RedirectKind::Ask)));
                return Err(DelayReason::Elsewhere);
            }
            Err(NotRun::Redirected(redirect)) => {
                let error = redirect.reply(self.engine, &session.handle);
                self.reject_request(session, &resolved.command, args, &error, true, out)
            }
            Err(NotRun::Refused(refusal)) => {
                let is_about_slots = refusal.is_about_slots();
                self.reject_request(session, &resolved.command, args, &refusal.into(), is_about_slots, out)
            }
        };
        if session.is_asking
            && session.transaction.is_none()
            && !resolved.command.is_ok_and(|command| command.has(ASKS))
        {
            session.is_asking = false;
        }
        match session.reply_mode {
            ReplyMode::On => {}
            ReplyMode::SkipNext => {
                session.reply_mode = ReplyMode::Skip;
                session.truncate_output(out, before);
            }
            ReplyMode::Skip => {
                session.reply_mode = ReplyMode::On;
                session.truncate_output(out, before);
            }
            ReplyMode::Off => session.truncate_output(out, before),
        }
        if let Some(dependency) = session.unacknowledged.of_request {
            session.unacknowledged.of_request = None;
            if out.len() > before {
                session.unacknowledged.replies.push(DependentReply { bytes: before..out.len(), dependency });
            }
        }
        if !session.push_messages.is_empty() {
            out.append(&mut session.push_messages);
        }
        // The command may have sent messages to its own client. Write them directly after the reply.
        session.write_messages(out);
        Ok(ended)
    }

    #[inline]
    fn admit(self, session: &mut Session, request: Request<'_>) -> Result<(), NotRun> {
        session.handle.last_command.store(request.command.id.0, Ordering::Relaxed);
        let admitted = Admission { worker: self.worker }.admit_request(session, request.command, request.args);
        admitted.map_err(|refusal| self.on_refusal(session, request, refusal))
    }

    /// Delays or rejects a request that was not admitted. If another node of the cluster serves the keys, the client is
    /// redirected to that node, whatever the state of this server is.
    #[cold]
    fn on_refusal(self, session: &Session, request: Request<'_>, refusal: Refusal) -> NotRun {
        match refusal {
            Refusal::Request(_) => NotRun::Refused(refusal),
            _ => (self.check_redirect_unlocked(session, request).err())
                .unwrap_or_else(|| self.delay_or_refuse(session, refusal)),
        }
    }

    /// Queues a request for EXEC. Returns the current time.
    fn enqueue(self, session: &mut Session, request: Request<'_>, out: &mut Vec<u8>) -> Result<RawTicks, NotRun> {
        self.check_redirect_unlocked(session, request)?;
        session.enqueue(request.command.id.0, request.args);
        ReplyWriter::new(out, session.protocol).raw(b"+QUEUED\r\n");
        Ok(clock::raw_ticks())
    }

    fn check_redirect_unlocked(self, session: &Session, request: Request<'_>) -> Result<(), NotRun> {
        if !self.engine.cluster.is_enabled() || session.must_obey() {
            return Ok(());
        }
        let Request { command, args, .. } = request;
        redirect::check_unlocked(self.worker, session, command, args).map_err(|unserved| {
            // Without its locks, the request has not waited for MIGRATE. The other node may not have the key yet.
            match redirect::slot_of(self.engine, session, command, args) {
                Some(slot) if self.engine.slots.is_migrating(slot) => {
                    NotRun::Delayed(self.wait_for_migration(session).unwrap_or(SLOTS_BUSY))
                }
                _ => self.on_unserved(session, unserved),
            }
        })
    }

    /// Replies to a request that may not run, and counts the error. Returns the current time. EXEC replies with an
    /// error about slots as it is, and wraps each other error.
    #[cold]
    fn reject_request(
        self,
        session: &mut Session,
        command: &Result<&'static Command, UnknownCommand>,
        args: &[&[u8]],
        error: &ReplyError,
        is_about_slots: bool,
        out: &mut Vec<u8>,
    ) -> RawTicks {
        session.set_transaction_error();
        session.steps = None;
        if let Ok(command) = command {
            self.worker.stats.commands[command.id.index()].rejected_calls.add(1);
            if command.has(RUNS_QUEUE) {
                self.abort_transaction(session);
            }
        }
        let is_abort = command.is_ok_and(|command| command.has(RUNS_QUEUE)) && !is_about_slots;
        self.engine.statistics.count_error(if is_abort { "EXECABORT" } else { error.code() });
        copy_check::note_failure(session, command.ok(), args, error, false);
        let mut reply = ReplyWriter::new(out, session.protocol);
        if is_abort {
            reply.error(&ReplyError::discarded_transaction(error));
        } else if is_http_request(command, args) {
            tracing::warn!(
                "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: commands. \
                 Connection from {} aborted.",
                session.handle.peer.address()
            );
            session.close_mode = CloseMode::CloseAfterReply;
        } else {
            reply.error(error);
        }
        clock::raw_ticks()
    }

    fn abort_transaction(self, session: &mut Session) {
        session.take_transaction();
        session.unwatch(self.engine, |_, _| false);
    }
}

/// Returns true for an HTTP request. A web page can make a browser send commands in the body of such a request. These
/// commands must not run.
#[cold]
fn is_http_request(command: &Result<&'static Command, UnknownCommand>, args: &[&[u8]]) -> bool {
    let word = args.first().copied().unwrap_or_default();
    command.is_err() && (word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:"))
}
