//! Lets the other ready connections of the worker run their requests before this one sends its replies.
//!
//! The worker then writes to all these sockets in a row. So a client with several connections wakes up only once, and
//! the code of the kernel stays in the CPU cache. Nothing waits for a timer or for new input.
//!
//! Deferred replies come before all other output of the connection. Its next poll sends them first.

use std::task::Context;

use super::Connection;
use super::write::clear_output;
use crate::engine::session::Attachment;
use crate::execution::Executor;

/// Longer replies are sent at once, because deferred replies need a copy. The limit excludes the attachment.
const DEFERRED_BYTES_MAX: usize = 8 * 1024;
/// A longer attachment is sent at once. While it waits, a change of its key would copy the whole string.
const DEFERRED_ATTACHMENT_BYTES_MAX: usize = 256 * 1024;

pub(super) struct DeferredReplies {
    bytes: Vec<u8>,
    attachment: Option<Attachment>,
}

impl Connection {
    /// Like [`Connection::send`], for the last replies, after all input has run.
    pub(super) fn send_or_defer(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, executor: &Executor) {
        let attached_bytes = self.session.output_len(output) - output.len();
        if !(1..=DEFERRED_BYTES_MAX).contains(&output.len())
            || attached_bytes > DEFERRED_ATTACHMENT_BYTES_MAX
            || !self.can_defer(cx)
        {
            return self.send(cx, output, executor);
        }
        self.delay_until_safe(&executor.worker);
        if self.can_write() {
            self.count_output(self.session.output_len(output), &executor.worker);
            self.deferred = Some(DeferredReplies { bytes: output.clone(), attachment: self.session.attachment.take() });
            cx.waker().wake_by_ref();
        } else {
            self.send_with_attachment(cx, output, executor);
        }
        clear_output(output);
    }

    #[inline]
    pub(super) fn send_deferred(&mut self, cx: &mut Context<'_>) {
        let Some(DeferredReplies { bytes, attachment }) = self.deferred.take() else { return };
        match attachment {
            None => self.write_or_queue(cx, &bytes),
            Some(attachment) => self.write_or_queue_attached(cx, &bytes, &attachment),
        }
    }

    /// Like [`Connection::send_deferred`], but does not use the runtime.
    pub(super) fn write_deferred(&mut self) {
        let Some(DeferredReplies { bytes, attachment }) = self.deferred.take() else { return };
        match attachment {
            None => self.unsent.push(&bytes),
            Some(attachment) => attachment.parts(&bytes).into_iter().for_each(|part| self.unsent.push(part)),
        }
        // After an error, the next poll gets the same error.
        let _ = self.write_unsent();
    }
}
