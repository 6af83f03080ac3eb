//! Decides where the requests of a client of `standalone-port` run, and moves its session when the primary changes.
//!
//! | this node | a client of this node | a client of another node |
//! |---|---|---|
//! | is the primary | runs here | runs here, and its forwarder learns of the progress |
//! | has all slots, but no permission to serve them | waits | waits |
//! | is not the primary | is forwarded (`forwarded.rs`) | returns to its forwarder, with the requests that have not run |
//! | has several shards in its cluster | is routed (`routed.rs`) | is routed, and returns as soon as it can |
//!
//! The connection closes if the client must learn of a failover: it may miss messages, the result of its write is
//! unknown, or the new primary lacks one of its writes.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use super::forwarded::Forwarded;
use super::{Connection, Timer, wake_at};
use crate::acl::user::SharedUser;
use crate::base::clock;
use crate::base::tcp::{self, PeerStatus};
use crate::engine::clients::blocking::BlockedCall;
use crate::engine::clients::flag;
use crate::engine::clients::session::CloseMode;
use crate::engine::{Engine, Worker};
use crate::execution::{CommandLookup, session_state};
use crate::net::forwarding::{Frame, Opening, Progress, REPORTED_BYTES, SessionStatus};
use crate::net::routing::Router;
use crate::net::worker::WorkerShared;
use crate::resp::parser::PartialRequest;
use crate::resp::write_command;

/// Time for an election. A request waits for a primary for the node timeout plus this time.
const ELECTION_MS: u64 = 5000;
const RETRY_MS: std::ops::RangeInclusive<u64> = 1..=100;
/// A client may close its sending side right after its last request. So a shorter wait runs this request in any case.
const LONG_WAIT_MS: u64 = 200;
/// Limit for a session that returns to its forwarder.
const RETURNED_BYTES_MAX: usize = 1 << 30;
const NO_PRIMARY: &str = "CLUSTERDOWN This node finds no primary that may run the request. Run 'cairn cluster check'";

pub(super) enum Place {
    /// The next request runs on this node.
    Here,
    /// The connection has a new state, and must look at its output again.
    Changed,
}

/// The position in the replication stream after the last write of a client.
#[derive(Default)]
pub(super) struct LastWrite {
    /// Empty if there is no such write.
    pub id: Vec<u8>,
    pub offset: u64,
    /// The value of `id_changes` for which `id` is the id of this node. `None` if the write comes from another node.
    pub id_changes: Option<u64>,
}

impl LastWrite {
    /// Returns true if this node must still check that it has the write.
    pub fn is_foreign(&self) -> bool {
        self.id_changes.is_none() && !self.id.is_empty()
    }

    pub fn of_other_node(id: Vec<u8>, offset: u64) -> LastWrite {
        LastWrite { id, offset, id_changes: None }
    }
}

/// What the forwarder of a client knows.
#[derive(Default)]
pub(super) struct Reported {
    pub read_bytes: u64,
    /// For a shard session, the offset of its last write.
    pub offset: Option<u64>,
    /// The numbers of run and written bytes in the last settled report.
    settled: (u64, u64),
    pub id_changes: Option<u64>,
    state: Vec<u8>,
    /// Keeps its memory between reports.
    next_state: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Standalone {
    /// The state of a client that has not run a request yet. The primary decides if it must log in.
    pub first_state: Option<Vec<u8>>,
    pub last_write: LastWrite,
    /// A blocked command that the next primary must run.
    pub repeated: Vec<u8>,
    pub forwarded: Option<Box<Forwarded>>,
    pub router: Option<Box<Router>>,
    /// The memory of the replies that the router has not delivered yet.
    pub collected_bytes: usize,
    pub reported: Reported,
    waiting_since_ms: Option<u64>,
    pub timer: Option<Timer>,
}

impl Standalone {
    /// `user` is the user that the certificate of the client names.
    pub fn new(user: Option<&SharedUser>) -> Box<Standalone> {
        Box::new(Standalone { first_state: user.is_none().then(Vec::new), ..Standalone::default() })
    }

    #[inline]
    pub fn note_write(&mut self, engine: &Engine) {
        let (stream, last) = (&engine.feeds.replication_stream, &mut self.last_write);
        let id_changes = Some(engine.replication.id_changes.load(Ordering::Acquire));
        if last.id_changes != id_changes {
            // Each later replica gets the write in its full sync. The stream of a move ends without a trace.
            if !stream.accepts_effects() || !engine.cluster.topology().is_some_and(|topology| topology.has_replica()) {
                last.offset = 0;
                return;
            }
            (last.id, last.id_changes) = (engine.replication.ids.lock().current().into(), id_changes);
        }
        last.offset = stream.end();
    }

    pub fn repeat_elsewhere(&mut self, call: &BlockedCall) {
        write_command(&mut self.repeated, &call.arguments);
    }

    pub fn has_repeated_command(&self) -> bool {
        !self.repeated.is_empty()
    }

    pub fn end_wait(&mut self) {
        (self.waiting_since_ms, self.timer) = (None, None);
    }

    /// Returns true if a request has waited too long for a primary. Otherwise wakes the task at this time.
    pub fn is_overdue(&mut self, cx: &mut Context<'_>, worker: &Worker) -> bool {
        let now_ms = clock::steady_ms();
        let deadline_ms = self.waiting_since_ms.get_or_insert(now_ms).saturating_add(wait_limit_ms(worker));
        wake_at(&mut self.timer, cx, Some(deadline_ms), now_ms);
        now_ms >= deadline_ms
    }

    /// Returns the time of the next attempt. The pauses grow during a long wait.
    pub fn retry_ms(&mut self) -> u64 {
        let now_ms = clock::steady_ms();
        let waited_ms = now_ms.saturating_sub(*self.waiting_since_ms.get_or_insert(now_ms));
        now_ms + (waited_ms / 4).clamp(*RETRY_MS.start(), *RETRY_MS.end())
    }
}

/// Returns the time for which a request waits for a primary.
pub(super) fn wait_limit_ms(worker: &Worker) -> u64 {
    (worker.config().cluster_node_timeout as u64).saturating_add(ELECTION_MS)
}

impl Connection {
    pub(super) fn standalone(&mut self) -> &mut Standalone {
        self.standalone.as_mut().expect("a client of standalone-port")
    }

    /// Gives the client of another node its session.
    pub(in crate::net) fn continue_session(&mut self, opening: &Opening<'_>, engine: &Engine, lookup: &CommandLookup) {
        let (standalone, (id, offset)) = (self.standalone(), opening.last_write);
        (standalone.first_state, standalone.last_write) = (None, LastWrite::of_other_node(id.to_vec(), offset));
        self.restore_session(opening.state, engine, lookup);
    }

    pub(super) fn restore_session(&mut self, state: &[u8], engine: &Engine, lookup: &CommandLookup) {
        let mut messages = Vec::new();
        match session_state::restore(state, &mut self.session, engine, lookup, &mut messages) {
            Some(()) => self.unsent.push(&messages),
            None => self.session.close_mode = CloseMode::CloseAfterReply,
        }
    }

    /// Called before each request. No output is held or deferred.
    #[inline]
    pub(super) fn find_primary(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> Poll<Place> {
        if self.session.is_routed {
            return self.route(cx, shared);
        } else if self.session.is_shard_session() {
            return self.check_shard_session(&shared.executor.worker.engine);
        }
        if let Some(since_ms) = self.standalone().waiting_since_ms
            && self.standalone().forwarded.as_ref().is_none_or(|forwarded| !forwarded.is_connected())
            && self.has_given_up(since_ms)
        {
            return self.close_for_failover("it has stopped waiting for a primary");
        }
        let (is_served, standalone) = (shared.executor.worker.engine.serves_standalone_clients(), self.standalone());
        if standalone.forwarded.is_some() {
            return self.forward(cx, shared);
        }
        if !is_served || standalone.last_write.is_foreign() || !standalone.repeated.is_empty() {
            return self.follow_primary(cx, shared, is_served);
        }
        standalone.first_state = None;
        standalone.end_wait();
        self.report_progress();
        Poll::Ready(Place::Here)
    }

    /// Returns true if the client has closed its connection during a long wait. It may have sent its request to another
    /// server since, so a late run could overwrite newer data.
    #[cold]
    pub(super) fn has_given_up(&self, waiting_since_ms: u64) -> bool {
        let is_closed = || match self.socket.remote() {
            Some(remote) => remote.has_input_ended(),
            None => tcp::peer_status(self.handle.file_descriptor) == PeerStatus::Closed,
        };
        clock::steady_ms() > waiting_since_ms + LONG_WAIT_MS && is_closed()
    }

    #[cold]
    fn follow_primary(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared, is_served: bool) -> Poll<Place> {
        shared.executor.worker.refresh();
        let worker = &shared.executor.worker;
        if self.session.blocked_on.is_some() {
            return Poll::Ready(Place::Here);
        }
        if worker.engine.cluster.is_routed() {
            return self.begin_routing(&worker.engine);
        } else if !worker.engine.cluster.has_all_slots() || !self.standalone().repeated.is_empty() {
            return self.leave(&worker.engine);
        } else if is_served {
            return self.check_last_write(&worker.engine);
        }
        (self.delay, self.delayed_input) = (None, None);
        self.handle.set_flag(flag::BLOCKED, false);
        if self.has_request(cx) {
            let standalone = self.standalone();
            if standalone.is_overdue(cx, worker) {
                return self.refuse(NO_PRIMARY, worker);
            }
            let retry_ms = standalone.retry_ms();
            wake_at(&mut standalone.timer, cx, Some(retry_ms), clock::steady_ms());
        }
        Poll::Pending
    }

    /// Closes the connection if this node lacks the last write of its client.
    pub(super) fn check_last_write(&mut self, engine: &Engine) -> Poll<Place> {
        let LastWrite { id, offset, .. } = std::mem::take(&mut self.standalone().last_write);
        if engine.stream_history().end_of(&String::from_utf8_lossy(&id)) < Some(offset) {
            return self.close_for_failover("the new primary lacks one of its writes");
        }
        Poll::Ready(Place::Changed)
    }

    /// Lets the next request begin again, after a blocked command that another node must run.
    pub(super) fn restart_input(&mut self) {
        let repeated = std::mem::take(&mut self.standalone().repeated);
        self.input.splice(..0, repeated);
        (self.needed, self.argument_at, self.partial_request) = (0, 0, PartialRequest::default());
        (self.delay, self.delayed_input, self.has_deferred_requests) = (None, None, false);
        (self.session.slot_reservation, self.session.steps, self.session.reply_wait) = (None, None, None);
        self.session.turn = None;
        self.handle.set_flag(flag::BLOCKED, false);
    }

    pub(super) fn has_request(&self, cx: &mut Context<'_>) -> bool {
        !self.input.is_empty() || self.socket.poll_input(cx).is_ready()
    }

    pub(super) fn refuse_without_primary(&mut self, worker: &Worker) -> Poll<Place> {
        self.refuse(NO_PRIMARY, worker)
    }

    /// Answers the next request with an error, and closes the connection. So no later part of its pipeline runs alone.
    pub(super) fn refuse(&mut self, error: &str, worker: &Worker) -> Poll<Place> {
        // With unread input, the close would reset the connection, and the client could miss the error.
        let _ = self.socket.read_now(&mut [0; 16 << 10]);
        self.queue_output(format!("-{error}\r\n").as_bytes(), worker);
        self.session.close_mode = CloseMode::CloseAfterReply;
        Poll::Ready(Place::Changed)
    }

    pub(super) fn close_for_failover(&mut self, reason: &str) -> Poll<Place> {
        tracing::debug!("Closing the client {}, because {reason}.", self.handle.peer.address());
        self.session.close_mode = CloseMode::CloseAfterReply;
        Poll::Ready(Place::Changed)
    }

    /// Ends the session on this node.
    pub(super) fn leave(&mut self, engine: &Engine) -> Poll<Place> {
        if !session_state::is_portable(&self.session) {
            return self.close_for_failover("it would miss messages of the new primary");
        }
        if self.socket.remote().is_some() && self.unsent.len() > 0 {
            return Poll::Pending;
        }
        let state = self.standalone().first_state.take().unwrap_or_else(|| {
            let mut state = Vec::new();
            session_state::capture(&self.session, &mut state);
            state
        });
        session_state::release(&mut self.session, engine);
        self.restart_input();
        let Some(remote) = self.socket.remote() else {
            self.handle.set_flag(flag::FORWARDED, true);
            self.standalone().forwarded = Some(Box::new(Forwarded::new(state)));
            return Poll::Ready(Place::Changed);
        };
        if let Some(standalone) =
            self.standalone.as_ref().filter(|_| state.len() + self.input.len() < RETURNED_BYTES_MAX)
        {
            let (read_bytes, LastWrite { id, offset, .. }) = (remote.totals().0, &standalone.last_write);
            let (status, last_write, unrun) = (SessionStatus::Left, (&id[..], *offset), &self.input[..]);
            let progress = Progress { read_bytes, run_bytes: read_bytes, status, last_write, state: &state, unrun };
            remote.send(&Frame::Progress(progress));
        }
        self.session.close_mode = CloseMode::CloseAfterReply;
        Poll::Ready(Place::Changed)
    }

    /// If this is the client of another node, tells this node which input has run.
    #[inline]
    pub(super) fn report_progress(&mut self) {
        if self.socket.remote().is_some() {
            if self.session.is_shard_session() { self.report_to_router() } else { self.send_progress() }
        }
    }

    fn send_progress(&mut self) {
        let is_settled = self.can_write()
            && !self.session.is_routed
            && self.session.blocked_on.is_none()
            && self.session.transaction.is_none()
            && self.session.close_mode == CloseMode::KeepOpen
            && session_state::is_portable(&self.session);
        let (Some(remote), Some(standalone)) = (self.socket.remote(), &mut self.standalone) else { return };
        let Standalone { reported, last_write, repeated, .. } = &mut **standalone;
        let (read_bytes, written_bytes) = remote.totals();
        // A session that leaves has put a blocked command before its input.
        let run_bytes = read_bytes.saturating_sub(self.input.len() as u64);
        let is_settled = is_settled && repeated.is_empty();
        let has_news = is_settled && reported.settled != (run_bytes, written_bytes);
        if !has_news && read_bytes < reported.read_bytes + REPORTED_BYTES as u64 {
            return;
        }
        reported.read_bytes = read_bytes;
        reported.next_state.clear();
        if is_settled {
            reported.settled = (run_bytes, written_bytes);
            session_state::capture(&self.session, &mut reported.next_state);
        }
        let has_new_state = is_settled && reported.next_state != reported.state;
        if has_new_state {
            std::mem::swap(&mut reported.state, &mut reported.next_state);
        }
        let has_new_id = std::mem::replace(&mut reported.id_changes, last_write.id_changes) != last_write.id_changes;
        remote.send(&Frame::Progress(Progress {
            read_bytes,
            run_bytes,
            status: if is_settled { SessionStatus::Settled } else { SessionStatus::Busy },
            last_write: (if has_new_id { &last_write.id } else { &[] }, last_write.offset),
            state: if has_new_state { &reported.state } else { &[] },
            unrun: &[],
        }));
    }
}
