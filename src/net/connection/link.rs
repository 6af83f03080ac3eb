//! The connection of another node that forwards the requests of its clients. See `net/forwarding`.

use std::task::{Context, Poll};

use super::write::clear_output;
use super::{Connection, ConnectionEnd, wake_at};
use crate::base::clock;
use crate::engine::clients::session::BlockedOn;
use crate::engine::clients::{ClientKind, flag};
use crate::execution::Executor;
use crate::net::forwarding::{IncomingLink, READ_BYTES};
use crate::net::worker::WorkerShared;

/// A silent link ends after the node timeout, but not before this time. Its blocked clients then take no more data.
const SILENT_MS_MIN: u64 = 2000;

impl Connection {
    /// Answers CLUSTER FORWARD.
    pub(super) fn begin_link(&mut self) {
        self.session.blocked_on = None;
        self.handle.set_flag(flag::BLOCKED, false);
        self.handle.become_link(ClientKind::Forwarder);
        self.unsent.push(b"+OK\r\n");
        self.link = Some(Box::new(IncomingLink::new()));
    }

    pub(super) fn serve_link(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> Poll<ConnectionEnd> {
        let Some(mut link) = self.link.take() else { return Poll::Ready(ConnectionEnd::Closed) };
        shared.output.clear();
        link.take_output(&mut shared.output, Some(cx.waker()));
        self.send_unsent(cx);
        self.write_or_queue(cx, &shared.output);
        clear_output(&mut shared.output);
        let worker = &shared.executor.worker;
        self.input.reserve(READ_BYTES);
        let read = self.socket.poll_read_append(cx, &mut self.input);
        let deadline_ms = link.heard_ms + SILENT_MS_MIN.max(worker.config().cluster_node_timeout as u64);
        let is_open = match read {
            Poll::Ready(Ok(1..)) => link.receive(&mut self.input, worker).is_ok(),
            Poll::Ready(_) => false,
            Poll::Pending => clock::steady_ms() < deadline_ms || self.has_unread_input(&mut link, shared),
        };
        if !is_open || self.handle.receive(&mut shared.messages).kill {
            return Poll::Ready(ConnectionEnd::Closed);
        }
        if self.input.is_empty() {
            // The buffer counts for `maxmemory`, so it is large only while input arrives.
            self.input.shrink_to(if read.is_pending() { READ_BYTES } else { 8 * READ_BYTES });
        }
        self.link = Some(link);
        match read {
            // The clients run before the next poll, which sends their replies.
            Poll::Ready(_) => cx.waker().wake_by_ref(),
            Poll::Pending => wake_at(&mut self.wait_timer, cx, Some(deadline_ms), clock::steady_ms()),
        }
        Poll::Pending
    }

    /// Reads without the runtime, which has not checked the socket during a long command.
    fn has_unread_input(&mut self, link: &mut IncomingLink, shared: &WorkerShared) -> bool {
        self.read_frames_now(link, &shared.executor) == Some(true)
    }

    /// Returns whether there was input. Returns `None` if the link must be closed.
    fn read_frames_now(&mut self, link: &mut IncomingLink, executor: &Executor) -> Option<bool> {
        let mut buffer = [0; 16 << 10];
        let Ok(count @ 1..) = self.socket.read_now(&mut buffer) else { return Some(false) };
        self.input.extend_from_slice(&buffer[..count]);
        link.receive(&mut self.input, &executor.worker).ok().map(|()| true)
    }

    /// Like [`Connection::serve_during_script`]. Returns false if this connection is no link.
    pub(super) fn serve_link_during_script(&mut self, executor: &Executor) -> bool {
        if matches!(self.session.blocked_on, Some(BlockedOn::Forwarding)) {
            self.begin_link();
        }
        let Some(mut link) = self.link.take() else { return false };
        let mut output = Vec::new();
        link.take_output(&mut output, None);
        self.unsent.push(&output);
        if self.write_unsent().is_err() || self.read_frames_now(&mut link, executor).is_none() {
            self.handle.kill();
        }
        self.link = Some(link);
        self.handle.wake();
        true
    }
}
