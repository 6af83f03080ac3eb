//! Lets the other ready connections of the worker run their requests before this one sends its replies.
//!
//! The worker then writes to all these sockets in a row. So a client with several connections wakes up only once, and
//! the code of the kernel stays in the CPU cache. Nothing waits for a timer or for new input.
//!
//! Deferred replies come before all other output of the connection. Its next poll sends them first.

use std::task::Context;

use super::Connection;
use super::write::clear_output;
use crate::engine::session::CloseMode;
use crate::execution::Executor;

/// Longer replies are sent at once, because deferred replies need a copy.
const DEFERRED_BYTES_MAX: usize = 8 * 1024;

impl Connection {
    /// Like [`Connection::send`], for the last replies, after all input has run.
    pub(super) fn send_or_defer(&mut self, cx: &mut Context<'_>, output: &mut Vec<u8>, executor: &Executor) {
        if !(1..=DEFERRED_BYTES_MAX).contains(&output.len()) || !self.can_defer(cx) {
            return self.send(cx, output, executor);
        }
        self.delay_until_safe(&executor.worker);
        if self.can_write() {
            self.count_output(output.len(), executor);
            self.deferred = output.clone();
            cx.waker().wake_by_ref();
        } else {
            self.send_bytes(cx, output, executor);
        }
        clear_output(output);
    }

    fn can_defer(&self, cx: &mut Context<'_>) -> bool {
        assert!(self.deferred.is_empty() && self.session.attachment.is_none(), "earlier output was sent");
        // A task with more input could wake itself again and again, while the runtime checks no other socket.
        self.session.close_mode == CloseMode::KeepOpen
            && !self.session.must_obey()
            && self.socket.poll_input(cx).is_pending()
    }

    #[inline]
    pub(super) fn send_deferred(&mut self, cx: &mut Context<'_>) {
        if !self.deferred.is_empty() {
            let replies = std::mem::take(&mut self.deferred);
            self.write_or_queue(cx, &replies);
        }
    }

    /// Like [`Connection::send_deferred`], but does not use the runtime.
    pub(super) fn write_deferred(&mut self) {
        if !self.deferred.is_empty() {
            self.unsent.push(&std::mem::take(&mut self.deferred));
            // After an error, the next poll closes the connection.
            let _ = self.write_unsent();
        }
    }
}
