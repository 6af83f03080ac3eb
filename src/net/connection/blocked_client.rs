//! Connections of blocked clients. The last command of such a client waits for keys, replicas, the disk, the pool or a
//! background job. When the wait ends, the client gets the reply, and its next request can run.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use super::delay::RequestDelay;
use super::{Connection, ConnectionEnd, HeldReplies, wake_at};
use crate::base::clock;
use crate::config::choices::AppendFsync;
use crate::engine::Worker;
use crate::engine::clients::blocking::UnblockReason;
use crate::engine::clients::flag;
use crate::engine::clients::session::{BlockedOn, CloseMode, DependentReply, ReplyMode, SAVE_STARTED};
use crate::engine::cluster::safe_wait::SafeWait;
use crate::engine::cluster::slot_change::SlotChangeWait;
use crate::engine::pool::PoolCall;
use crate::execution::Refusal;
use crate::execution::registry;
use crate::execution::spec::{SCANS_SLOTS, WRITE};
use crate::execution::{redirect, statistics};
use crate::net::worker::WorkerShared;
use crate::replication::acks::Dependency;
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::blocked_clients::ReadyKey;

/// Space that is reserved for the input of a blocked client.
const READ_AHEAD_BYTES: usize = 1024;

const UNBLOCKED_ERROR: ReplyError = ReplyError::new("UNBLOCKED client unblocked via CLIENT UNBLOCK");
const ROLE_CHANGED_ERROR: ReplyError =
    ReplyError::new("UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)");

/// Returns true if the command writes. Such a command can change data before it waits, as a large flush does.
fn is_write(command: u16) -> bool {
    registry::all()[usize::from(command)].has(WRITE)
}

impl Connection {
    /// Returns true if the client is still blocked. If the wait has ended, writes the reply and returns false.
    pub(super) fn is_blocked(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> bool {
        let waiting = match &mut self.session.blocked_on {
            None => return false,
            Some(BlockedOn::Psync(_)) => return self.handle_psync(cx, shared).is_pending(),
            Some(BlockedOn::AckSocket(_)) => {
                self.run_ack_socket_step(&shared.executor.worker.engine);
                return false;
            }
            Some(BlockedOn::Forwarding) => {
                self.begin_link();
                cx.waker().wake_by_ref();
                return true;
            }
            Some(BlockedOn::Pool(call)) => {
                let call = call.clone();
                return self.waits_for_pool(cx, shared, &call);
            }
            Some(waiting) => waiting,
        };
        shared.executor.worker.refresh();
        let (worker, now_ms) = (&shared.executor.worker, clock::steady_ms());
        let mut text = Vec::new();
        let mut reply = ReplyWriter::new(&mut text, self.session.protocol);
        let unblock_reason = self.handle.wait_state.unblock_reason();
        let mut is_role_changed = unblock_reason == Some(UnblockReason::RoleChanged);
        match *waiting {
            _ if matches!(unblock_reason, Some(UnblockReason::UnblockCommand | UnblockReason::RoleChanged)) => {
                let error = if unblock_reason == Some(UnblockReason::RoleChanged) {
                    ROLE_CHANGED_ERROR
                } else {
                    UNBLOCKED_ERROR
                };
                reply_unblock_error(worker, self.handle.last_command.load(Ordering::Relaxed), error, &mut reply);
            }
            BlockedOn::Migrate { .. } => return true,
            // Handled above.
            BlockedOn::Psync(_) | BlockedOn::AckSocket(_) | BlockedOn::Pool(_) | BlockedOn::Forwarding => return false,
            BlockedOn::Shared(ref wait) => match wait.poll(&worker.engine, now_ms) {
                Poll::Pending => {
                    wake_at(&mut self.wait_timer, cx, Some(now_ms + 1), now_ms);
                    return true;
                }
                Poll::Ready(Ok(bytes)) => reply.raw(bytes),
                Poll::Ready(Err(error)) => reply.error(&error),
            },
            BlockedOn::Hold if self.session.hold.as_ref().is_some_and(|hold| hold.is_waiting()) => return true,
            BlockedOn::Hold => reply.ok(),
            BlockedOn::Safe(ref mut wait) => match wait.poll(worker, &self.handle, cx.waker()) {
                Poll::Pending => {
                    wake_at(&mut self.wait_timer, cx, Some(now_ms + SafeWait::POLL_MS), now_ms);
                    return true;
                }
                Poll::Ready(true) => reply.raw(&wait.reply),
                Poll::Ready(false) => reply.simple("UNKNOWN"),
            },
            BlockedOn::Replicas { replica_count, offset, deadline_ms } => {
                let replicas = &worker.engine.replication.replicas;
                replicas.wake_on_next_ack(&self.handle);
                let found = replicas.count_with_offset(offset);
                let over = unblock_reason.is_some() || found >= replica_count;
                if !over && deadline_ms.is_none_or(|deadline_ms| now_ms < deadline_ms) {
                    wake_at(&mut self.wait_timer, cx, deadline_ms, now_ms);
                    return true;
                }
                reply.integer(found as i64);
            }
            BlockedOn::SlotChange(ref mut wait) => {
                worker.engine.replication.replicas.wake_on_next_ack(&self.handle);
                match wait.poll(&worker.engine) {
                    Poll::Pending if wait.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms) => {
                        reply.error(&Refusal::TooFewReplicas.into());
                    }
                    Poll::Pending => {
                        wake_at(&mut self.wait_timer, cx, Some(now_ms + SlotChangeWait::POLL_MS), now_ms);
                        return true;
                    }
                    Poll::Ready(Ok(())) => reply.ok(),
                    Poll::Ready(Err(reason)) => reply.error(&ReplyError::Text(format!("ERR {reason}").into())),
                }
            }
            BlockedOn::Shutdown(ref failure) => {
                if !failure.load(Ordering::Acquire) {
                    return true;
                }
                reply.error(&ReplyError::new("ERR Errors trying to SHUTDOWN. Check logs."));
            }
            BlockedOn::Job(ref outcome) => match &*outcome.lock() {
                None => return true,
                Some(Ok(())) => reply.ok(),
                Some(Err(reason)) => reply.error(&ReplyError::Text(format!("ERR {reason}").into())),
            },
            BlockedOn::SaveStart => {
                if worker.engine.persistence.is_save_starting() {
                    wake_at(&mut self.wait_timer, cx, Some(now_ms + 1), now_ms);
                    return true;
                }
                reply.simple(SAVE_STARTED);
            }
            BlockedOn::Fsync { ticket, is_local, replica_count, offset, deadline_ms } => {
                worker.engine.replication.replicas.wake_on_next_ack(&self.handle);
                let found = worker.engine.replication.replicas.count_with_durable_offset(offset);
                let durable = worker.effect_sink().is_some_and(|sink| sink.is_durable(ticket));
                let over = unblock_reason.is_some() || deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms);
                if is_local && let Some(error) = fsync_error(worker, ticket) {
                    reply_unblock_error(worker, self.handle.last_command.load(Ordering::Relaxed), error, &mut reply);
                } else if !over && (is_local && !durable || found < replica_count) {
                    if let Some(sink) = worker.effect_sink().filter(|_| is_local && !durable) {
                        sink.wake_when_durable(ticket, cx.waker());
                    }
                    wake_at(&mut self.wait_timer, cx, deadline_ms, now_ms);
                    return true;
                } else {
                    reply.array(2);
                    reply.integer(i64::from(durable));
                    reply.integer(found as i64);
                }
            }
            BlockedOn::Keys(ref blocked_client) => {
                let Some(reason) = blocked_client.poll(now_ms, &worker.engine) else {
                    wake_at(&mut self.wait_timer, cx, blocked_client.call.deadline_ms, now_ms);
                    wake_at(&mut self.wait_timer, cx, blocked_client.poll_retry(now_ms), now_ms);
                    return true;
                };
                let has_new_primary = matches!(reason, UnblockReason::RoleChanged | UnblockReason::Redirected);
                let standalone = self.standalone.as_mut().filter(|_| has_new_primary);
                is_role_changed |= reason == UnblockReason::RoleChanged && standalone.is_none();
                match reason {
                    _ if let Some(standalone) = standalone => standalone.repeat_elsewhere(&blocked_client.call),
                    _ if blocked_client.call.no_reply => {}
                    UnblockReason::TimedOut => reply.null_array(),
                    UnblockReason::UnblockCommand => {
                        reply_unblock_error(worker, blocked_client.call.command, UNBLOCKED_ERROR, &mut reply)
                    }
                    UnblockReason::RoleChanged => {
                        reply_unblock_error(worker, blocked_client.call.command, ROLE_CHANGED_ERROR, &mut reply)
                    }
                    UnblockReason::Redirected => {
                        let error = redirect::unblock_error(&worker.engine, &self.handle, &blocked_client.call);
                        reply_unblock_error(worker, blocked_client.call.command, error, &mut reply);
                    }
                }
            }
        }
        if is_role_changed {
            self.session.close_mode = CloseMode::CloseAfterReply;
        }
        if self.session.reply_mode == ReplyMode::Off {
            text.clear();
        }
        if let Some(BlockedOn::Keys(blocked_client)) = &self.session.blocked_on {
            statistics::record_unblocked(worker, &self.session, blocked_client, 0, text.len());
        }
        let is_job = matches!(self.session.blocked_on, Some(BlockedOn::Job(_)));
        let has_changed = is_job && is_write(self.handle.last_command.load(Ordering::Relaxed))
            || matches!(self.session.blocked_on, Some(BlockedOn::Safe(_)))
                && worker.config().appendfsync == AppendFsync::Always;
        self.unblock(worker, &text, has_changed);
        // Poll the task again to send the reply.
        cx.waker().wake_by_ref();
        self.standalone.as_ref().is_some_and(|standalone| standalone.has_repeated_command())
    }

    /// Like [`Connection::is_blocked`], for a command that the pool answers.
    fn waits_for_pool(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared, call: &PoolCall) -> bool {
        let Some(outcome) = call.outcome.lock().take() else { return true };
        shared.executor.worker.refresh();
        let worker = &shared.executor.worker;
        let mut reply = outcome.reply.unwrap_or_else(|error| {
            let mut text = Vec::new();
            reply_unblock_error(worker, call.command, error, &mut ReplyWriter::new(&mut text, self.session.protocol));
            text
        });
        if call.no_reply {
            reply.clear();
        }
        // A query reads its keys in the pool, so its reply can depend on any write up to now.
        if registry::all()[usize::from(call.command)].has(SCANS_SLOTS) {
            self.depend_on_all_writes(worker);
        }
        statistics::record_pool_call(worker, &self.session, call, outcome.nanos, reply.len());
        let is_closing = self.close_if_over_limit(&mut reply, worker);
        self.end_wait(worker, reply.len(), is_write(call.command));
        self.queue_owned_output(reply, worker);
        self.claim_reply_memory(worker);
        cx.waker().wake_by_ref();
        // Without its reply, no further request may run. The next poll closes the connection.
        is_closing
    }

    /// Ends the wait of the client with a reply from another thread.
    pub(super) fn receive_reply(&mut self, shared: &WorkerShared, reply: &[u8]) {
        let no_reply = match &self.session.blocked_on {
            Some(BlockedOn::Keys(blocked_client)) => blocked_client.call.no_reply,
            Some(BlockedOn::Migrate { no_reply }) => *no_reply,
            _ => return,
        };
        let worker = &shared.executor.worker;
        // The changes of the command are already in the log and in the replication stream.
        self.depend_on_all_writes(worker);
        self.unblock(worker, if no_reply { &[] } else { reply }, true);
    }

    /// With `replica-acks`, lets the reply to the blocked command wait for all writes up to now.
    fn depend_on_all_writes(&mut self, worker: &Worker) {
        let stream = &worker.engine.feeds.replication_stream;
        let dependency = &mut self.session.unacknowledged.of_blocked;
        if dependency.is_some() || worker.config().replica_acks > 0 && !worker.engine.is_replica() {
            let now = stream.acks.dependency_on(stream.written_offset());
            *dependency = Some(match *dependency {
                Some(before) if before.term != now.term => Dependency { offset: u64::MAX, ..before },
                _ => now,
            });
        }
    }

    /// Tries again to serve the clients that wait for the same keys as this client.
    pub(super) fn retry_blocked(&self, shared: &mut WorkerShared) {
        let Some(BlockedOn::Keys(blocked_client)) = &self.session.blocked_on else { return };
        let db = blocked_client.call.db;
        let keys = blocked_client.call.keys.iter().map(|(_, key)| ReadyKey { db, key: key[..].into() }).collect();
        shared.executor.serve_blocked_clients(keys);
    }

    /// Ends the wait of the client and adds the reply to the output. Then the next request can run.
    fn unblock(&mut self, worker: &Worker, reply: &[u8], has_changed: bool) {
        self.end_wait(worker, reply.len(), has_changed);
        self.queue_output(reply, worker);
    }

    /// Ends the wait of the client. The caller must then add a reply of `reply_bytes` bytes to the output.
    fn end_wait(&mut self, worker: &Worker, reply_bytes: usize, has_changed: bool) {
        self.session.blocked_on = None;
        self.handle.wait_state.end();
        self.wait_timer = None;
        self.reset_idle_time();
        self.handle.set_flag(flag::BLOCKED, false);
        let unacknowledged = &mut self.session.unacknowledged;
        if let Some(dependency) = unacknowledged.of_blocked.take().filter(|_| reply_bytes > 0) {
            unacknowledged.replies.push(DependentReply { bytes: 0..reply_bytes, dependency });
        }
        self.hold_if_needed(worker, has_changed);
    }

    /// Reads input into `input` during a long wait, to notice when the client disconnects.
    pub(super) fn read_ahead(&mut self, cx: &mut Context<'_>, shared: &WorkerShared) -> Poll<ConnectionEnd> {
        let is_blocked = matches!(
            self.session.blocked_on,
            Some(
                BlockedOn::Keys(_)
                    | BlockedOn::Replicas { .. }
                    | BlockedOn::Fsync { .. }
                    | BlockedOn::SlotChange(_)
                    | BlockedOn::Hold
            )
        );
        // The commands of a primary must run even if it disconnects.
        let is_paused = matches!(self.delay, Some(RequestDelay::Pause { .. })) && !self.session.must_obey();
        if matches!(self.delay, Some(RequestDelay::UnreadReplies)) {
            // A client may read its replies only after it has sent its whole pipeline, and closed its side.
            ready!(self.read_until_closed(cx, shared));
            return if self.handle.is_killed() { Poll::Ready(ConnectionEnd::Closed) } else { Poll::Pending };
        }
        if !is_blocked && !is_paused {
            return Poll::Pending;
        }
        ready!(self.socket.poll_input(cx));
        self.set_reading(true);
        let end = self.read_until_closed(cx, shared);
        self.set_reading(end.is_ready());
        end.map(|()| ConnectionEnd::Closed)
    }

    pub(super) fn set_reading(&self, is_reading: bool) {
        if let Some(BlockedOn::Keys(blocked_client)) = &self.session.blocked_on {
            blocked_client.set_reading(is_reading);
        }
    }

    /// Like [`Connection::read_ahead`], while replies are held. A client that has only closed its sending side still
    /// gets its replies. So only a wait without a time limit looks for the end of the input. Returns `Ready` at this end.
    pub(super) fn read_ahead_while_holding(&mut self, cx: &mut Context<'_>, shared: &WorkerShared) -> Poll<()> {
        if self.held.as_ref().is_some_and(HeldReplies::may_wait_forever) {
            self.read_until_closed(cx, shared)
        } else {
            Poll::Pending
        }
    }

    /// Returns `Ready` at the end of the input, or if the connection was killed.
    fn read_until_closed(&mut self, cx: &mut Context<'_>, shared: &WorkerShared) -> Poll<()> {
        loop {
            self.input.reserve(READ_AHEAD_BYTES);
            match ready!(self.socket.poll_read_append(cx, &mut self.input)) {
                Ok(count) if count > 0 => self.count_input(&shared.executor.worker, count),
                _ => return Poll::Ready(()),
            }
            self.check_query_buffer(shared);
            if self.handle.is_killed() {
                return Poll::Ready(());
            }
        }
    }
}

/// Writes the error that ends a wait, and counts it in the statistics.
fn reply_unblock_error(worker: &Worker, command: u16, error: ReplyError, reply: &mut ReplyWriter<'_>) {
    worker.engine.statistics.count_error(error.code());
    worker.stats.commands[usize::from(command)].failed_calls.add(1);
    reply.error(&error);
}

/// Returns the error of WAITAOF if the log is off, or if the log failed before it synced the client's writes.
fn fsync_error(worker: &Worker, ticket: u64) -> Option<ReplyError> {
    let Some(sink) = worker.engine.effect_sink() else { return Some(ReplyError::WAITAOF_WITHOUT_LOG) };
    (sink.has_failed() && !sink.is_durable(ticket)).then(|| ReplyError::log_write_error(sink.stop_reason()))
}
