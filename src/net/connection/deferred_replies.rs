//! Lets the other ready connections of the worker run their requests before this one sends its replies.
//!
//! The worker then writes to all these sockets in a row. So a client with several connections wakes up only once, and
//! the code of the kernel stays in the CPU cache. With io_uring, all these writes need one system call (`reply_batch.rs`).
//! Nothing waits for a timer or for new input.
//!
//! Deferred replies come before all other output of the connection. Its next poll sends them first.

use std::os::fd::AsRawFd;
use std::task::Context;

use super::Connection;
use super::reply_batch::BatchedReplies;
use super::write::clear_output;
use crate::engine::Worker;
use crate::engine::clients::attachments::Attachments;
use crate::execution::Executor;
use crate::net::worker;

/// Longer replies are sent at once, because deferred replies need a copy. The limit excludes the attachments.
const DEFERRED_BYTES_MAX: usize = 8 * 1024;
/// Longer attachments are sent at once. While a string waits, a change of its key would copy it.
const DEFERRED_ATTACHMENT_BYTES_MAX: usize = 256 * 1024;

pub(super) enum DeferredReplies {
    Batched(BatchedReplies),
    Separate { bytes: Vec<u8>, attachments: Attachments },
}

impl Connection {
    /// Like [`Connection::send`], for the last replies, after all input has run.
    pub(super) fn send_or_defer(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, executor: &Executor) {
        if !(1..=DEFERRED_BYTES_MAX).contains(&output.len())
            || self.session.attachments.bytes() > DEFERRED_ATTACHMENT_BYTES_MAX
            || !self.can_defer(cx)
        {
            return self.send(cx, output, executor);
        }
        self.hold_if_needed(&executor.worker, executor.worker.take_propagated());
        if self.can_write() {
            self.count_output(self.session.output_len(output), &executor.worker);
            let attachments = std::mem::take(&mut self.session.attachments);
            let batched = self.add_to_batch(output, &attachments, &executor.worker);
            self.deferred = batched.or_else(|| Some(DeferredReplies::Separate { bytes: output.clone(), attachments }));
            cx.waker().wake_by_ref();
        } else {
            self.send_replies(cx, output, executor);
        }
        clear_output(output);
    }

    /// Sends replies that were held. A busy worker adds them to its batch instead.
    pub(super) fn send_released(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut Vec<u8>,
        attachments: Attachments,
        worker: &Worker,
    ) {
        if worker::is_busy() && bytes.len() <= DEFERRED_BYTES_MAX && self.can_write() && self.can_defer(cx) {
            self.deferred = self.add_to_batch(bytes, &attachments, worker);
        }
        match self.deferred {
            Some(_) => cx.waker().wake_by_ref(),
            None => self.write_or_take(cx, bytes, attachments),
        }
    }

    #[inline]
    fn add_to_batch(&self, bytes: &[u8], attachments: &Attachments, worker: &Worker) -> Option<DeferredReplies> {
        if !worker.config().io_uring || !attachments.is_empty() || self.socket.has_tls() {
            return None;
        }
        BatchedReplies::add(self.socket.output_ref()?.as_raw_fd(), bytes).map(DeferredReplies::Batched)
    }

    #[inline]
    pub(super) fn send_deferred(&mut self, cx: &mut Context<'_>, worker: &Worker) {
        match self.deferred.take() {
            None => {}
            Some(DeferredReplies::Batched(replies)) => {
                replies.send_batch(&worker.stats);
                self.write_or_queue(cx, replies.unsent());
            }
            Some(DeferredReplies::Separate { mut bytes, attachments }) => {
                self.write_or_take(cx, &mut bytes, attachments)
            }
        }
    }

    /// Like [`Connection::send_deferred`], but does not use the runtime.
    pub(super) fn write_deferred(&mut self) {
        match self.deferred.take() {
            None => return,
            Some(DeferredReplies::Batched(replies)) => self.unsent.push(replies.unsent()),
            Some(DeferredReplies::Separate { mut bytes, attachments }) => {
                self.unsent.take_output(&mut bytes, attachments, 0);
            }
        }
        // After an error, the next poll gets the same error.
        let _ = self.write_unsent();
    }
}
