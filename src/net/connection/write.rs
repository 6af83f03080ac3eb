//! Sends replies and messages to the socket, and applies the output buffer limits.

use std::io::{self, IoSlice};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;

use super::output_buffer::MOVED_BYTES_PER_STEP;
use super::{Connection, HeldReplies, ReplicaSender};
use crate::base::clock;
use crate::config::special_values::OutputBufferLimit;
use crate::engine::Worker;
use crate::engine::clients::attachments::{ATTACHED_BYTES_MIN, Attachments};
use crate::engine::clients::session::CloseMode;
use crate::engine::clients::{ClientState, flag};
use crate::execution::Executor;
use crate::net::worker::{self, WorkerShared};

/// Replies are sent when they have this size, even if more requests can run.
pub(super) const SEND_BYTES: usize = 64 * 1024;
/// Maximum number of attachments in one write. The system accepts 1,024 slices.
const STRINGS_PER_WRITE_MAX: usize = 256;
/// Maximum size of the unsent replies of a client that is not authenticated.
const UNAUTHENTICATED_UNSENT_BYTES_MAX: u64 = 1024;

/// Empties the output of a worker. Shrinks the buffer if a large reply to a client or script has enlarged it.
#[inline]
pub(super) fn clear_output(output: &mut Vec<u8>) {
    output.clear();
    output.shrink_to(2 * SEND_BYTES);
}

impl Connection {
    /// Sends `output` after the unsent replies, and clears it.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, executor: &Executor) {
        if output.is_empty() {
            // A reply that was removed may have enlarged the buffer.
            return clear_output(output);
        }
        self.hold_if_needed(&executor.worker, executor.worker.take_propagated());
        self.send_replies(cx, output, executor);
        clear_output(output);
    }

    /// Sends `output` with the attachments of the session. The caller has called [`Connection::hold_if_needed`].
    #[inline]
    pub(super) fn send_replies(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, executor: &Executor) {
        if self.session.attachments.is_empty() && output.len() <= MOVED_BYTES_PER_STEP {
            return self.send_bytes(cx, output, executor);
        }
        let attachments = std::mem::take(&mut self.session.attachments);
        match &mut self.held {
            Some(held) => held.take_output(output, attachments),
            None => {
                self.count_output(output.len() + attachments.bytes(), &executor.worker);
                self.write_or_take(cx, output, attachments);
            }
        }
    }

    /// Returns true if new output may go straight to the socket.
    #[inline]
    pub(super) fn can_write(&self) -> bool {
        self.deferred.is_none() && self.unsent.len() == 0 && self.held.is_none()
    }

    /// Like [`Connection::write_or_queue`], but keeps no second copy of `output`, and no copy of an attachment.
    pub(super) fn write_or_take(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, attachments: Attachments) {
        if attachments.is_empty() {
            let sent = self.write(cx, output);
            if sent < output.len() {
                self.unsent.take_output(output, attachments, sent);
            }
            return;
        }
        let can_write = self.can_write();
        let sent = if can_write && !self.socket.has_tls() { self.try_write_attached(output, &attachments) } else { 0 };
        if sent < output.len() + attachments.bytes() {
            self.unsent.take_output(output, attachments, sent);
            if can_write {
                self.send_unsent(cx);
            }
        }
    }

    /// Writes once to a socket without TLS, and returns the number of bytes. The next write reports a broken socket.
    fn try_write_attached(&self, output: &[u8], attachments: &Attachments) -> usize {
        let (pairs, rest) = attachments.split(output);
        let parts = pairs.flat_map(|(before, string)| [before, &string[..]]).chain([rest]);
        let slices: Vec<_> = parts.take(2 * STRINGS_PER_WRITE_MAX + 1).map(IoSlice::new).collect();
        // sendmsg is faster than writev, which passes through the checks for files.
        self.socket.output_ref().and_then(|socket| socket.send_vectored(&slices).ok()).unwrap_or(0)
    }

    #[inline]
    pub(super) fn count_output(&self, bytes: usize, worker: &Worker) {
        let (stats, total) = (&worker.stats, &self.handle.output_bytes_total);
        stats.net_output_bytes.add(bytes as u64);
        stats.writes_processed.add(1);
        total.store(total.load(Ordering::Relaxed) + bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn send_bytes(&mut self, cx: &mut Context<'_>, output: &[u8], executor: &Executor) {
        if let Some(held) = &mut self.held {
            return held.bytes.extend_from_slice(output);
        }
        self.count_output(output.len(), &executor.worker);
        self.write_or_queue(cx, output);
    }

    /// Like [`Connection::send_bytes`], but all slow receivers of a large message share its memory.
    pub(super) fn send_long_message(&mut self, cx: &mut Context<'_>, message: &Bytes, executor: &Executor) {
        if self.held.is_some() || message.len() < ATTACHED_BYTES_MIN {
            return self.send_bytes(cx, message, executor);
        }
        self.count_output(message.len(), &executor.worker);
        let sent = self.write(cx, message);
        if sent < message.len() {
            self.unsent.push_shared(message.slice(sent..));
        }
    }

    pub(super) fn write_or_queue(&mut self, cx: &mut Context<'_>, output: &[u8]) {
        let sent = self.write(cx, output);
        if sent < output.len() {
            self.unsent.push(&output[sent..]);
        }
    }

    /// Writes as much as may be sent now. Returns the number of bytes that need no further write.
    #[inline]
    fn write(&mut self, cx: &mut Context<'_>, output: &[u8]) -> usize {
        let mut sent = 0;
        if self.can_write() {
            while sent < output.len() {
                match self.socket.poll_write(cx, &output[sent..]) {
                    Poll::Ready(Ok(count)) if count > 0 => sent += count,
                    Poll::Ready(_) => {
                        self.on_write_error();
                        sent = output.len();
                    }
                    Poll::Pending => break,
                }
            }
        }
        sent
    }

    /// Adds output that the next poll sends.
    pub(super) fn queue_output(&mut self, output: &[u8], worker: &Worker) {
        match &mut self.held {
            Some(held) => held.bytes.extend_from_slice(output),
            None if output.is_empty() => {}
            None => {
                self.count_output(output.len(), worker);
                self.unsent.push(output);
            }
        }
    }

    /// Like [`Connection::queue_output`], without a copy of a large output.
    pub(super) fn queue_owned_output(&mut self, mut output: Vec<u8>, worker: &Worker) {
        match &mut self.held {
            Some(held) => held.take_output(&mut output, Attachments::default()),
            None if output.is_empty() => {}
            None => {
                self.count_output(output.len(), worker);
                self.unsent.push_owned(output);
            }
        }
    }

    /// Takes the memory of the waiting replies from the budget, in place of the worker that has written them.
    #[inline]
    pub(super) fn claim_reply_memory(&mut self, worker: &Worker) {
        let held_bytes = self.held.as_ref().map_or(0, |held| held.bytes.capacity());
        // The output of a replica belongs to the buffers of the replicas.
        let bytes = if self.replica_sender.is_some() { 0 } else { self.unsent.capacity() + held_bytes };
        let bytes = bytes + self.standalone.as_ref().map_or(0, |standalone| standalone.collected_bytes);
        let budget = &worker.engine.memory.budget;
        if bytes > 0 && (self.session.subscriptions().is_some() || self.session.is_monitor) {
            self.waiting_replies.set_within_room(budget, bytes as u64);
        } else {
            self.waiting_replies.set(budget, bytes as u64);
        }
        worker.reply_room.release();
    }

    /// Returns the number of bytes in `unsent` and `held`.
    pub(super) fn pending_bytes(&self) -> usize {
        self.unsent.len() + self.held.as_ref().map_or(0, HeldReplies::len)
    }

    pub(super) fn send_unsent(&mut self, cx: &mut Context<'_>) {
        while self.unsent.len() > 0 {
            let written = self.socket.poll_write(cx, &self.unsent.next_bytes());
            match written {
                Poll::Ready(Ok(count)) if count > 0 => {
                    self.unsent.advance(count);
                    self.reset_idle_time();
                }
                Poll::Ready(_) => self.on_write_error(),
                Poll::Pending => return,
            }
        }
        // Reset the timer of the soft limit, except for a replica: its lag in the replication stream also counts as
        // output.
        self.unsent.over_soft_limit_since_ms =
            self.unsent.over_soft_limit_since_ms.filter(|_| self.replica_sender.is_some());
    }

    /// Like [`Connection::send_unsent`], but does not use the runtime.
    pub(super) fn write_unsent(&mut self) -> io::Result<()> {
        while self.unsent.len() > 0 {
            let written = self.socket.write_now(&self.unsent.next_bytes());
            match written {
                Ok(count) => self.unsent.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Restarts the time for the directive `timeout`. If the client is the primary or the source of a move, only input counts
    /// as activity.
    pub(super) fn reset_idle_time(&self) {
        if !self.session.must_obey() {
            self.handle.last_active_ms.store(clock::steady_ms(), Ordering::Relaxed);
        }
    }

    /// Returns true if the client has too much unsent output. For a replica, this includes its part of the replication
    /// stream.
    pub(super) fn is_over_output_limit(&mut self, shared: &mut WorkerShared) -> bool {
        let bytes = self.pending_bytes() as u64 + self.replica_sender.as_ref().map_or(0, ReplicaSender::lag_bytes);
        if bytes == 0 {
            self.unsent.over_soft_limit_since_ms = None;
            return false;
        }
        let worker = &mut shared.executor.worker;
        worker.refresh();
        let limit = self.output_limit(worker);
        let now_ms = clock::steady_ms();
        let over_soft = limit.soft_bytes > 0 && bytes > limit.soft_bytes;
        let since_ms = match (over_soft, self.unsent.over_soft_limit_since_ms) {
            (false, _) => None,
            (true, since) => Some(since.unwrap_or(now_ms)),
        };
        self.unsent.over_soft_limit_since_ms = since_ms;
        let soft_too_long =
            since_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) > limit.soft_seconds.saturating_mul(1000));
        let over_hard = limit.hard_bytes > 0 && bytes > limit.hard_bytes;
        // A client that is not authenticated gets only short errors. If it does not read them, close it.
        // A forwarded client logs in on the primary.
        let is_unread_error = bytes > UNAUTHENTICATED_UNSENT_BYTES_MAX
            && self.session.needs_auth()
            && !self.handle.has_flag(flag::FORWARDED);
        let over = over_hard || soft_too_long || is_unread_error;
        if over {
            self.log_over_limit(&shared.executor.worker);
        }
        over
    }

    /// If the unsent replies and `output` exceed the hard limit, marks the connection for closing, clears `output` and
    /// returns true. All replies since the last read count, even if the socket could accept some of them now.
    pub(super) fn close_if_over_limit(&mut self, output: &mut Vec<u8>, worker: &Worker) -> bool {
        let hard_bytes = self.output_limit(worker).hard_bytes;
        let over = hard_bytes > 0 && (self.pending_bytes() + self.session.output_len(output)) as u64 > hard_bytes;
        if over {
            self.log_over_limit(worker);
            self.handle.kill();
            self.session.truncate_output(output, 0);
            output.shrink_to(worker::READ_BUFFER_BYTES);
        }
        over
    }

    #[inline]
    pub(super) fn output_limit(&self, worker: &Worker) -> OutputBufferLimit {
        self.handle.kind().output_limit(worker.config())
    }

    fn log_over_limit(&self, worker: &Worker) {
        tracing::warn!(
            "Client id={} addr={} closed for overcoming of output buffer limits.",
            self.handle.id,
            self.handle.peer.address()
        );
        worker.engine.statistics.totals.output_buffer_limit_disconnections.add(1);
    }

    /// Lets other threads write messages to the socket, if the client has subscriptions or tracking, and nothing else
    /// must be sent.
    pub(super) fn share_socket(&mut self) {
        let has_subscriptions = self.session.subscriptions().is_some() || self.session.tracking.is_some();
        let is_free =
            || self.can_write() && self.session.blocked_on.is_none() && self.session.close_mode == CloseMode::KeepOpen;
        // Another node must learn of the progress after each output.
        if has_subscriptions && self.socket.remote().is_none() && is_free() && self.handle.state() == ClientState::Open
        {
            self.handle.share_socket(self.socket.writer());
            self.is_socket_shared = true;
        }
    }

    /// Ends the access of other threads to the socket. Returns false if another thread is writing. That thread wakes
    /// the task afterwards.
    pub(super) fn try_unshare_socket(&mut self) -> bool {
        self.is_socket_shared = self.is_socket_shared && !self.handle.try_unshare_socket();
        !self.is_socket_shared
    }
}
