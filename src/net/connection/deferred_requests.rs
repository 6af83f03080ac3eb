//! Lets a busy worker read from all its ready connections before it runs their requests.
//!
//! The worker then prefetches the keys of these clients together, as it does for one pipeline.
//! Nothing waits for a timer or for new input.
//!
//! After one connection has deferred its requests, the following ones do so, too. So requests keep their order.

use std::task::Context;

use super::Connection;
use super::run::{parse_limits, reuse_allocation};
use crate::net::worker::{self, WorkerShared};
use crate::resp::parser::{self, Parsed};

/// A long pipeline gains nothing from waiting, because it has enough keys of its own to prefetch.
const SHORT_INPUT_BYTES_MAX: usize = 512;

impl Connection {
    /// Stores new input for the next poll, if the worker is busy. Returns false if the input must run now.
    #[inline]
    pub(super) fn defer_requests(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared, input: &[u8]) -> bool {
        worker::count_read();
        shared.is_deferring =
            shared.is_deferring || worker::is_busy() && input.len() <= SHORT_INPUT_BYTES_MAX && self.can_defer(cx);
        if !self.defer_with_others(cx, shared) {
            return false;
        }
        // Announce only the first request. The keys of the other requests are prefetched when their batch runs.
        let mut arguments: Vec<&[u8]> = std::mem::take(&mut shared.spare_arguments);
        let limits = parse_limits(&self.session, &shared.executor);
        if let Parsed::Complete { .. } = parser::parse(input, limits, &mut arguments) {
            shared.executor.announce_request(self.session.db, &arguments);
        }
        shared.spare_arguments = reuse_allocation(arguments);
        self.input.extend_from_slice(input);
        true
    }

    /// If the worker defers requests, leaves `input` to the next poll and returns true.
    #[inline]
    pub(super) fn defer_with_others(&mut self, cx: &mut Context<'_>, shared: &WorkerShared) -> bool {
        self.has_deferred_requests = shared.is_deferring && !self.session.must_obey();
        if self.has_deferred_requests {
            cx.waker().wake_by_ref();
        }
        self.has_deferred_requests
    }

    #[inline]
    pub(super) fn run_deferred_requests(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) {
        (self.has_deferred_requests, shared.is_deferring) = (false, false);
        if self.needed > 0 || self.input.len() > worker::READ_BUFFER_BYTES {
            return self.run_buffered_input(cx, shared);
        }
        // This frees the buffer, which an idle client must not keep.
        let input = std::mem::take(&mut self.input);
        self.run_new_input(cx, shared, &input);
    }
}
