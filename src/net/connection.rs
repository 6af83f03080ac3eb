//! The connection of a client: a task that reads requests, runs them and sends the replies.
//!
//! Each poll reads into a buffer that all connections of the worker share. It runs all complete requests and sends
//! their replies with one write. Both steps can move to a later poll (`deferred_requests.rs`, `deferred_replies.rs`). The
//! connection itself stores only requests and replies that wait. So an idle client needs no buffers of its own.
//!
//! As in Redis, a connection with unsent replies continues to run requests. If there are too many unsent replies, the
//! output buffer limits close the connection.

mod blocked_client;
mod busy_script;
mod deferred_replies;
mod deferred_requests;
mod delay;
mod ending;
mod forwarded;
mod held_replies;
mod link;
mod low_water_mark;
mod output_buffer;
mod read;
mod replication;
mod reply_batch;
mod routed;
mod run;
mod shard_session;
mod standalone;
mod timer;
mod write;

use std::cell::RefCell;
use std::future::Future;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use self::deferred_replies::DeferredReplies;
use self::delay::RequestDelay;
use self::held_replies::HeldReplies;
use self::output_buffer::OutputBuffer;
use self::replication::ack_socket::AckSocket;
use self::replication::catch_up::CatchUp;
use self::replication::replica_sender::ReplicaSender;
use self::standalone::{Place, Standalone};
use self::timer::{Timer, wake_at};
use super::barrier::DelayedInput;
use super::forwarding::IncomingLink;
use super::socket::ClientSocket;
use super::worker::WorkerShared;
use crate::acl::Users;
use crate::acl::user::SharedUser;
use crate::base::budget::ReplyClaim;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::moves::protocol::SyncCommand;
use crate::cluster::topology::SlotOwner;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::session::{BlockedOn, CloseMode, ReplyMode};
use crate::engine::clients::{ClientHandle, ClientKind, ClientState};
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::engine::{Session, Worker};
use crate::execution::dispatch::CLIENT_TIME_SLICE_NS;
use crate::replication::acks::Dependency;
use crate::replication::link_to_primary::LinkEnd;
use crate::resp::ReplyWriter;
use crate::resp::parser::PartialRequest;

/// Minimum size of a large argument. While such an argument is being received, `qbuf` in CLIENT LIST counts only its
/// bytes.
const LARGE_ARGUMENT_BYTES: usize = 32 * 1024;
/// Number of times that one poll reads and runs requests. Then other connections are polled.
const ROUNDS_PER_POLL_MAX: usize = 16;

pub struct Connection {
    socket: ClientSocket,
    session: Session,
    handle: Arc<ClientHandle>,
    worker_shared: Rc<RefCell<WorkerShared>>,
    /// An incomplete request, or requests that must wait.
    input: Vec<u8>,
    /// Minimum length of `input` for the next attempt to parse it.
    needed: usize,
    /// Start of the incomplete argument in `input`, or 0 if it is not known.
    argument_at: usize,
    /// State of the parser for the first request in `input`.
    partial_request: PartialRequest,
    /// True if `input` has new requests, which the next poll runs.
    has_deferred_requests: bool,
    /// True if no request has run since the last read.
    is_new_pipeline: bool,
    /// Replies that the next poll sends. If there are any, `unsent` is empty.
    deferred: Option<DeferredReplies>,
    unsent: OutputBuffer,
    /// The memory of `unsent` and `held`.
    waiting_replies: ReplyClaim,
    /// Output that waits for the replicas or the disk. It follows `unsent`.
    held: Option<HeldReplies>,
    /// What a reply has waited for in vain. Only set while the input of this client has no gap.
    timed_out: Option<Dependency>,
    /// Why requests must wait, or `None` if they can run.
    delay: Option<RequestDelay>,
    /// Set while the messages of other clients must wait for the requests in `input`.
    delayed_input: Option<DelayedInput>,
    /// Wakes the task at the deadline of a blocked command.
    wait_timer: Option<Timer>,
    /// Set while the low-water mark of the socket is raised.
    low_water_timer: Option<Timer>,
    is_waker_set: bool,
    /// If the client is a replica: sends the full sync and the replication stream.
    replica_sender: Option<ReplicaSender>,
    /// Runs between PSYNC and its reply, if the client is a replica of an unknown version.
    replica_probe: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// If the client is the primary, and there are several workers: applies its stream in parallel.
    catch_up: Option<Box<CatchUp>>,
    /// Only used if the client is the primary or a replica.
    ack_socket: AckSocket,
    /// Only used if the client is the primary.
    link_end: LinkEnd,
    /// Set for a client of `standalone-port`.
    standalone: Option<Box<Standalone>>,
    /// Set if the client is another node, which forwards the requests of its clients.
    link: Option<Box<IncomingLink>>,
    /// The other connections of the worker must run next.
    must_yield: bool,
    /// Other threads may write messages to the socket until the next poll.
    is_socket_shared: bool,
}

/// Result of a poll after which the connection must be closed.
enum ConnectionEnd {
    Closed,
}

impl Connection {
    /// `user` is the user that the certificate of the client names.
    pub fn new(
        socket: ClientSocket,
        handle: Arc<ClientHandle>,
        shared: &Rc<RefCell<WorkerShared>>,
        users: &Users,
        user: Option<SharedUser>,
    ) -> Connection {
        let mut session = Session::new(handle.clone(), users);
        let standalone = session.is_standalone().then(|| Standalone::new(user.as_ref()));
        if let Some(user) = user {
            session.log_in(user, users);
        }
        let mut connection = Connection::with_session(socket, session, shared, Vec::new());
        connection.standalone = standalone;
        connection
    }

    /// Creates the connection to the primary. `first_bytes` is the part of the replication stream that was already
    /// read.
    pub fn for_primary(
        socket: ClientSocket,
        handle: Arc<ClientHandle>,
        shared: &Rc<RefCell<WorkerShared>>,
        first_bytes: Vec<u8>,
    ) -> Connection {
        let mut session = Session::trusted(handle);
        session.origin = Origin::primary();
        session.reply_mode = ReplyMode::Off;
        let engine = shared.borrow().executor.worker.engine.clone();
        let selected_db = engine.replication.role.selected_db.load(Ordering::Relaxed);
        session.select_stream_db(selected_db, engine.keyspace.database_count());
        let mut connection = Connection::with_session(socket, session, shared, first_bytes);
        let workers = engine.statistics.workers.len();
        connection.catch_up = (workers > 1).then(|| Box::new(CatchUp::new(workers)));
        connection
    }

    fn with_session(
        socket: ClientSocket,
        session: Session,
        shared: &Rc<RefCell<WorkerShared>>,
        input: Vec<u8>,
    ) -> Connection {
        Connection {
            socket,
            handle: session.handle.clone(),
            session,
            worker_shared: shared.clone(),
            input,
            needed: 0,
            argument_at: 0,
            partial_request: PartialRequest::default(),
            has_deferred_requests: false,
            is_new_pipeline: true,
            deferred: None,
            unsent: OutputBuffer::default(),
            waiting_replies: ReplyClaim::default(),
            held: None,
            timed_out: None,
            delay: None,
            delayed_input: None,
            wait_timer: None,
            low_water_timer: None,
            is_waker_set: false,
            replica_sender: None,
            replica_probe: None,
            catch_up: None,
            ack_socket: AckSocket::None,
            link_end: LinkEnd::Unknown,
            standalone: None,
            link: None,
            must_yield: false,
            is_socket_shared: false,
        }
    }

    pub fn input_socket(&self) -> Option<BorrowedFd<'_>> {
        self.socket.input_fd()
    }

    fn is_link_to_primary(&self) -> bool {
        self.handle.kind() == ClientKind::Primary
    }

    /// Reads, runs and sends until the connection has to wait. Returns `Ready` if it must be closed.
    fn advance(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> Poll<ConnectionEnd> {
        if !self.is_waker_set {
            self.handle.set_waker(cx.waker().clone());
            self.is_waker_set = true;
        }
        self.send_deferred(cx, &shared.executor.worker);
        if self.reset_low_water_mark().is_err() {
            return Poll::Ready(ConnectionEnd::Closed);
        }
        if self.link.is_some() {
            return self.serve_link(cx, shared);
        }
        let began = clock::raw_ticks();
        for round in 1.. {
            if self.receive_messages(cx, shared) {
                return Poll::Ready(ConnectionEnd::Closed);
            }
            let is_holding = self.held.is_some() && self.must_hold_replies(cx, &shared.executor);
            if self.deferred.is_some() {
                return Poll::Pending;
            }
            if self.unsent.len() > 0 {
                self.send_unsent(cx);
                self.update_output_info(shared);
            } else if is_holding || self.handle.output_bytes.load(Ordering::Relaxed) > 0 {
                self.update_output_info(shared);
            }
            if self.replica_sender.is_some() && self.send_to_replica(cx, shared) {
                return Poll::Ready(ConnectionEnd::Closed);
            }
            if self.is_over_output_limit(shared) || self.handle.is_killed() {
                return Poll::Ready(ConnectionEnd::Closed);
            }
            if is_holding || self.session.close_mode != CloseMode::KeepOpen {
                // This wait can last as long as a replica or the client wants.
                self.delayed_input = None;
            }
            if is_holding {
                ready!(self.read_ahead_while_holding(cx, shared));
                if self.handle.is_killed() || !self.can_run_input() {
                    return Poll::Ready(ConnectionEnd::Closed);
                }
                self.discard_output(&shared.executor.worker.engine);
            }
            if self.session.close_mode == CloseMode::CloseAfterReply {
                self.handle.advance_state(ClientState::Closing);
                return if self.unsent.len() == 0 { Poll::Ready(ConnectionEnd::Closed) } else { Poll::Pending };
            }
            if self.standalone.is_some() {
                match ready!(self.find_primary(cx, shared)) {
                    Place::Here => {}
                    Place::Changed if round < ROUNDS_PER_POLL_MAX => continue,
                    Place::Changed => break,
                }
            }
            if self.is_delayed(cx, shared) || self.is_blocked(cx, shared) {
                return self.read_ahead(cx, shared);
            }
            if self.held.is_some() {
                // The reply of a blocked command is held.
                continue;
            }
            let read = self.read_and_run(cx, shared);
            if self.deferred.is_some() || self.has_deferred_requests {
                return Poll::Pending;
            }
            if read.is_pending() && self.input.is_empty() {
                self.timed_out = None;
            } else if read.is_pending() && round > 1 {
                // An earlier round has read input. So a silent client does not start the timer again.
                self.raise_low_water_mark(cx);
            }
            match ready!(read) {
                Ok(true) => {}
                end @ (Ok(false) | Err(_)) => {
                    // The client has closed its side. It still gets the replies to its requests.
                    self.session.close_mode = CloseMode::CloseAfterReply;
                    // With one socket, a write can consume the error of a reset. The read then sees a normal close.
                    if end.is_ok() && matches!(self.ack_socket, AckSocket::InUse) {
                        self.link_end = LinkEnd::Drained;
                    }
                }
            }
            if self.handle.is_killed() {
                return Poll::Ready(ConnectionEnd::Closed);
            }
            // If there is only one worker, all commands run in the order of their arrival. So first finish this input.
            // No client can see the keys of an import, so the order of its commands does not matter.
            let must_go_on =
                self.can_run_input() && shared.executor.worker.is_single() && self.session.slot_import().is_none();
            let is_over = std::mem::take(&mut self.must_yield)
                || round >= ROUNDS_PER_POLL_MAX
                // Held replies end each poll after one round. So the other limits would never stop a busy client.
                || self.held.is_some() && self.socket.poll_input(cx).is_ready()
                || clock::raw_ticks().nanos_since(began) > CLIENT_TIME_SLICE_NS;
            if is_over && !must_go_on {
                break;
            }
        }
        // Register for new input before yielding. So the tasks wake in the order in which their input arrives.
        let _ = self.socket.poll_input(cx);
        yield_task(cx);
        Poll::Pending
    }

    /// Returns true if requests or replies may wait for the next poll.
    fn can_defer(&self, cx: &mut Context<'_>) -> bool {
        assert!(self.deferred.is_none(), "earlier output was sent");
        // A task with more input could wake itself again and again, while the runtime checks no other socket.
        self.session.close_mode == CloseMode::KeepOpen
            && !self.session.must_obey()
            && self.socket.remote().is_none()
            && self.socket.poll_input(cx).is_pending()
    }

    /// Sends the messages from the mailbox, and does what other threads requested. Returns true if the connection must
    /// be closed.
    #[inline]
    fn receive_messages(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> bool {
        // If a task has panicked, its messages are still in this buffer.
        if !shared.messages.is_empty() {
            shared.messages.clear();
        }
        let requests = self.handle.receive(&mut shared.messages);
        // A blocked command may have taken data before the kill. Its reply is still sent if it need not wait.
        if requests.kill && requests.reply.is_none() {
            return true;
        }
        self.send_messages(cx, shared);
        if let Some(reply) = requests.reply {
            self.receive_reply(shared, &reply);
            self.handle.receive_messages(&mut shared.messages);
            self.send_messages(cx, shared);
        } else if requests.retry_blocked {
            self.retry_blocked(shared);
        }
        if requests.check_shard_channels {
            self.leave_lost_shard_channels(&shared.executor.worker);
        }
        if let Some(socket) = requests.ack_socket {
            self.receive_ack_socket(socket);
        }
        false
    }

    #[inline]
    fn send_messages(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) {
        if !shared.messages.is_empty() {
            for (copied, long) in shared.messages.parts() {
                if !copied.is_empty() {
                    self.send_bytes(cx, copied, &shared.executor);
                }
                if let Some(long) = long {
                    self.send_long_message(cx, long, &shared.executor);
                }
            }
            shared.messages.clear();
        }
    }

    /// Ends the subscriptions to shard channels that another node serves now, and tells the client.
    fn leave_lost_shard_channels(&mut self, worker: &Worker) {
        let engine = &worker.engine;
        let Some(topology) = engine.cluster.topology() else { return };
        let kind = SubscriptionKind::ShardChannel;
        let is_lost =
            |name: &[u8]| !matches!(topology.owner(SlotId::of_key(name)), SlotOwner::Myself | SlotOwner::MyPrimary);
        let names = self.session.subscriptions().map(|own| own.names(kind).clone()).unwrap_or_default();
        for name in names.iter().filter(|name| is_lost(name)) {
            let count = self.session.update_subscriptions(|own, client| {
                engine.pubsub.unsubscribe(own, client, kind, name);
                own.count(kind)
            });
            let mut text = Vec::new();
            let mut reply = ReplyWriter::new(&mut text, self.session.protocol);
            reply.push(3);
            reply.bulk_text("sunsubscribe");
            reply.bulk(name);
            reply.integer(count as i64);
            self.queue_output(&text, worker);
        }
    }

    /// Updates the values that CLIENT LIST shows.
    fn update_client_info(&mut self, shared: &WorkerShared) {
        let handle = &self.handle;
        handle.last_active_ms.store(clock::steady_ms(), Ordering::Relaxed);
        let is_large = self.needed.saturating_sub(self.argument_at) >= LARGE_ARGUMENT_BYTES;
        let waiting = self.input.len().saturating_sub(if is_large { self.argument_at } else { 0 });
        handle.query_buffer_bytes.store(waiting, Ordering::Relaxed);
        handle.query_buffer_free_bytes.store(self.input.capacity() - self.input.len(), Ordering::Relaxed);
        self.update_output_info(shared);
    }

    /// Updates the values of the output buffer for CLIENT LIST.
    fn update_output_info(&mut self, shared: &WorkerShared) {
        let (unsent, handle) = (&self.unsent, &self.handle);
        // Short held replies are left out. Otherwise each replicated write would change a sum that all workers share.
        let held = self.held.as_ref().filter(|held| held.len() >= write::SEND_BYTES);
        let (held_bytes, held_shared_bytes) = held.map_or((0, 0), |held| (held.len(), held.shared_bytes()));
        handle.output_bytes.store(unsent.len() + held_bytes, Ordering::Relaxed);
        handle.output_shared_bytes.store(unsent.shared_bytes() + held_shared_bytes, Ordering::Relaxed);
        handle.output_free_bytes.store(unsent.free_bytes() + self.socket.memory_bytes(), Ordering::Relaxed);
        self.claim_reply_memory(&shared.executor.worker);
        self.limit_client_memory(shared);
    }

    /// Updates the memory usage of the client. Closes clients if all of them together exceed `maxmemory-clients`.
    fn limit_client_memory(&self, shared: &WorkerShared) {
        let worker = &shared.executor.worker;
        let clients = &worker.engine.clients;
        clients.update_memory_usage(&self.handle);
        clients.evict_over_limit(worker.config(), &worker.engine.statistics.totals);
    }
}

/// The task of a connection. Between polls, the worker can also use the connection, see `connection/busy_script.rs`.
pub struct ConnectionTask(pub Rc<RefCell<Connection>>);

impl Future for ConnectionTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut connection = self.0.borrow_mut();
        if !connection.try_unshare_socket() {
            return Poll::Pending;
        }
        let shared = connection.worker_shared.clone();
        let end = connection.advance(cx, &mut shared.borrow_mut());
        if end.is_pending() {
            connection.leave_slot_queues_if_stalled();
            connection.report_progress();
            connection.share_socket();
        }
        end.map(|ConnectionEnd::Closed| ())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.handle.unshare_socket();
        self.deferred = None;
        let engine = {
            let worker = &self.worker_shared.borrow().executor.worker;
            // A panic can interrupt a transaction before it has sent its invalidations.
            worker.broadcast_invalidations();
            worker.wakes.borrow_mut().wake_all();
            worker.engine.clone()
        };
        if let Some(sender) = self.replica_sender.take() {
            // Free the output before the client leaves the list of replicas. After that, the buffer would count towards
            // `maxmemory` and could cause evictions.
            self.unsent = OutputBuffer::default();
            sender.close(&engine);
        }
        if let Some(BlockedOn::Keys(blocked_client)) = &self.session.blocked_on {
            blocked_client.on_disconnect(&engine);
        }
        if self.is_link_to_primary() {
            engine.detach_link(&self.handle, self.link_end);
        }
        if let Some(import) = self.session.take_import() {
            if let Some(reason) = import.failure() {
                self.unsent.push(&SyncCommand::Failure { name: import.name, reason }.encode());
                // After an error, the source only lacks the reason.
                let _ = self.write_unsent();
            }
            engine.end_slot_import(&import);
        }
        if self.held.as_ref().is_some_and(HeldReplies::waits_for_acks) {
            engine.feeds.replication_stream.acks.remove_client(&self.handle);
        }
        self.session.unwatch(&engine, |_, _| false);
        self.session.stop_notifications(&engine);
        let drops_output = self.handle.is_killed() || self.unsent.len() > 0;
        self.socket.remote().filter(|_| drops_output).inspect(|remote| remote.announce_kill());
        self.socket.announce_close();
    }
}

/// Reschedules the task, but lets the runtime check all sockets for input first. With a normal wake, the task could run
/// dozens of times before other sockets are checked.
fn yield_task(cx: &mut Context<'_>) {
    let ended = std::pin::pin!(tokio::task::yield_now()).poll(cx);
    debug_assert!(ended.is_pending());
}
