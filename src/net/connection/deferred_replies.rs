//! Lets the other ready connections of the worker run their requests before this one sends its replies.
//!
//! The worker then writes to all these sockets in a row. So a client with several connections wakes up only once, and
//! the code of the kernel stays in the CPU cache. Nothing waits for a timer or for new input.
//!
//! Deferred replies come before all other output of the connection. Its next poll sends them first.

use std::task::Context;

use super::Connection;
use super::write::clear_output;
use crate::engine::attachments::Attachments;
use crate::execution::Executor;

/// Longer replies are sent at once, because deferred replies need a copy. The limit excludes the attachments.
const DEFERRED_BYTES_MAX: usize = 8 * 1024;
/// Longer attachments are sent at once. While a string waits, a change of its key would copy it.
const DEFERRED_ATTACHMENT_BYTES_MAX: usize = 256 * 1024;

pub(super) struct DeferredReplies {
    bytes: Vec<u8>,
    attachments: Attachments,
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
        self.delay_until_safe(&executor.worker);
        if self.can_write() {
            self.count_output(self.session.output_len(output), &executor.worker);
            let attachments = std::mem::take(&mut self.session.attachments);
            self.deferred = Some(DeferredReplies { bytes: output.clone(), attachments });
            cx.waker().wake_by_ref();
        } else {
            self.send_replies(cx, output, executor);
        }
        clear_output(output);
    }

    #[inline]
    pub(super) fn send_deferred(&mut self, cx: &mut Context<'_>) {
        let Some(DeferredReplies { mut bytes, attachments }) = self.deferred.take() else { return };
        if attachments.is_empty() {
            self.write_or_queue(cx, &bytes)
        } else {
            self.write_or_take(cx, &mut bytes, attachments)
        }
    }

    /// Like [`Connection::send_deferred`], but does not use the runtime.
    pub(super) fn write_deferred(&mut self) {
        let Some(DeferredReplies { mut bytes, attachments }) = self.deferred.take() else { return };
        self.unsent.take_output(&mut bytes, attachments, 0);
        // After an error, the next poll gets the same error.
        let _ = self.write_unsent();
    }
}
