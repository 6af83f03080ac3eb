//! The connection that runs the requests of a routed client on one shard. See `net/routing`.
//!
//! It ends at the first request that needs another node. So its router knows that all later requests have not run either.

use std::task::Poll;

use super::standalone::{LastWrite, Place, Standalone};
use super::{Connection, RequestDelay};
use crate::engine::Engine;
use crate::engine::clients::session::CloseMode;
use crate::net::forwarding::{Frame, Progress, REPORTED_BYTES, SessionStatus};
use crate::net::routing::Hint;

impl Connection {
    /// Called before each request. No output is held or deferred.
    #[inline]
    pub(super) fn check_shard_session(&mut self, engine: &Engine) -> Poll<Place> {
        let is_refused = match self.delay {
            Some(RequestDelay::Leaving) => true,
            // The pause of a shutdown goes on after the handover.
            Some(RequestDelay::Pause { .. }) => engine.cluster.topology().is_some_and(|topology| topology.is_replica()),
            _ => false,
        };
        let standalone = self.standalone();
        let is_foreign = standalone.last_write.is_foreign();
        if is_refused || !standalone.repeated.is_empty() || is_foreign && engine.persistence.is_loading() {
            self.return_to_router(engine)
        } else if is_foreign {
            self.check_last_write(engine)
        } else {
            Poll::Ready(Place::Here)
        }
    }

    #[cold]
    fn return_to_router(&mut self, engine: &Engine) -> Poll<Place> {
        if self.unsent.len() > 0 {
            return Poll::Pending;
        }
        self.report_to_router();
        let hint = match self.session.next_node.take().map(|next| *next) {
            Some((id, is_asking)) => Hint::Node { id, is_asking },
            None if engine.cluster.topology().is_some_and(|topology| topology.has_moving_slot()) => Hint::MovingSlot,
            None => Hint::None,
        };
        self.send_to_router(SessionStatus::Left, &hint.encode());
        self.session.close_mode = CloseMode::CloseAfterReply;
        Poll::Ready(Place::Changed)
    }

    /// Reports a new write or message, and gives the router room for more requests.
    #[inline]
    pub(super) fn report_to_router(&mut self) {
        let (Some(remote), Some(standalone)) = (self.socket.remote(), &self.standalone) else { return };
        let Standalone { reported, last_write, .. } = &**standalone;
        let has_news = reported.offset != Some(last_write.offset)
            || remote.totals().0 >= reported.read_bytes + REPORTED_BYTES as u64;
        let has_published = std::mem::take(&mut self.session.has_unreported_message);
        if (has_news || has_published) && self.session.close_mode == CloseMode::KeepOpen {
            self.send_to_router(if has_published { SessionStatus::Published } else { SessionStatus::Busy }, &[]);
        }
    }

    fn send_to_router(&mut self, status: SessionStatus, state: &[u8]) {
        let (Some(remote), Some(standalone)) = (self.socket.remote(), &mut self.standalone) else { return };
        let Standalone { reported, last_write: LastWrite { id, offset, id_changes }, repeated, .. } = &mut **standalone;
        let has_new_id =
            std::mem::replace(&mut reported.id_changes, *id_changes) != *id_changes || id_changes.is_none();
        (reported.read_bytes, reported.offset) = (remote.totals().0, Some(*offset));
        let (read_bytes, last_write) = (reported.read_bytes, (if has_new_id { &id[..] } else { &[] }, *offset));
        let unrun = if status == SessionStatus::Left { &repeated[..] } else { &[] };
        remote.send(&Frame::Progress(Progress { read_bytes, run_bytes: 0, status, last_write, state, unrun }));
    }
}
