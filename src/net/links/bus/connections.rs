//! The connections of the cluster bus. All of them run on the thread "cluster-bus". Each connection has a task that
//! reads and a task that writes.
//!
//! All queues are bounded. If a working node is slow, publishers wait. If a node is stalled or suspected, the published
//! messages that do not fit into its queue are dropped. This is logged and counted.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::timeout;

use super::hand_over::force_failover;
use super::link_state::LinkState;
use super::reader::Reader;
use super::send_queue::WRITE_BYTES;
use crate::base::{clock, open_files};
use crate::cluster::message::Message;
use crate::cluster::node::NodeAddress;
use crate::cluster::published::Receiver;
use crate::cluster::step::PeerAddress;
use crate::cluster::{Input, LinkId, wire};
use crate::engine::Engine;
use crate::engine::cluster::actions::LinkTask;
use crate::engine::cluster::bus_outbox::{BACKLOG_BYTES_MAX, Batch};
use crate::net::client::Dialer;
use crate::tls::{AsyncStream, Stream};

/// Timeout of a connection attempt: half of the node timeout, limited to this range.
const CONNECT_MS: std::ops::RangeInclusive<u64> = 250..=5000;
/// A connection is closed if more heartbeats and other control messages wait for it.
const CONTROL_BYTES_MAX: usize = 4 << 20;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const WARNING_INTERVAL_MS: u64 = 10_000;

struct Link {
    state: Rc<RefCell<LinkState>>,
    tasks: [AbortHandle; 2],
}

impl Drop for Link {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Clones share the connections.
#[derive(Clone)]
pub struct Links {
    engine: Arc<Engine>,
    open: Rc<RefCell<HashMap<LinkId, Link>>>,
    /// The tasks that are opening connections.
    connecting: Rc<RefCell<HashMap<LinkId, AbortHandle>>>,
    accepted_count: Rc<Cell<u64>>,
    next_warning_ms: Rc<Cell<u64>>,
    /// The last message of the cluster state. Published messages with a full header repeat its header.
    latest: Rc<RefCell<Option<Arc<Message>>>>,
}

impl Links {
    pub fn new(engine: Arc<Engine>) -> Links {
        Links {
            engine,
            open: Rc::default(),
            connecting: Rc::default(),
            accepted_count: Rc::default(),
            next_warning_ms: Rc::default(),
            latest: Rc::default(),
        }
    }

    pub fn run(&self, task: LinkTask) {
        match task {
            LinkTask::Connect { link, address, hostname } => {
                let attempt = spawn_local(self.clone().connect(link, address, hostname));
                self.connecting.borrow_mut().insert(link, attempt.abort_handle());
            }
            LinkTask::Disconnect(link) => {
                self.remove(link);
                if let Some(attempt) = self.connecting.borrow_mut().remove(&link) {
                    attempt.abort();
                }
            }
            LinkTask::Send { links, message } => {
                let bytes = Arc::new(wire::encode(&message));
                links.into_iter().for_each(|link| self.queue(link, |state| state.push_control(&message, &bytes)));
                self.latest.replace(Some(message));
            }
            LinkTask::SendPublished => self.send_published(),
            LinkTask::ForceFailover(replica) => drop(spawn_local(force_failover(self.engine.clone(), replica))),
        }
    }

    /// Finds stalled connections, and sends the messages of a worker that is too busy to wake this thread.
    pub fn tick(&self) {
        self.open.borrow().values().for_each(|link| link.state.borrow_mut().queue.tick());
        self.send_published();
    }

    /// Moves the batches of the outbox into the queues of their receivers.
    fn send_published(&self) {
        let batches: Vec<Rc<Batch>> = self.engine.take_published().into_iter().map(Rc::new).collect();
        // While publishers wait, the receivers must stay up to date, because one of them may become suspected.
        if !batches.is_empty() || self.engine.is_bus_full() {
            let mut sent = [0, 0];
            for receiver in self.engine.cluster.read(|state| state.receivers()).unwrap_or_default() {
                self.send_batches(receiver, &batches, &mut sent);
            }
            self.engine.cluster.read(|state| {
                state.count_published(false, sent[0]);
                state.count_published(true, sent[1]);
            });
        }
        self.report_backlog();
    }

    /// Queues the batches that are for one node. Adds their messages to `sent`, whose index is `is_sharded`.
    fn send_batches(&self, receiver: Receiver, batches: &[Rc<Batch>], sent: &mut [u64; 2]) {
        let batches = batches.iter().filter(|batch| receiver.is_in_my_shard || !batch.is_sharded);
        let mut dropped: u64 = batches.clone().map(|batch| batch.count).sum();
        // With this directive, a long queue closes its connection instead.
        let may_drop = self.engine.config.load().cluster_link_sendbuf_limit == 0;
        let push = |state: &mut LinkState| {
            state.set_receiver(receiver);
            for batch in batches {
                if !may_drop || state.is_working() || state.queue.bytes() <= BACKLOG_BYTES_MAX {
                    sent[usize::from(batch.is_sharded)] += batch.count;
                    dropped -= batch.count;
                    state.push_batch(batch.clone());
                } else if !std::mem::replace(&mut state.is_dropping, true) {
                    tracing::warn!(
                        "The node {} does not read the cluster bus. It misses published messages.",
                        receiver.id
                    );
                }
            }
        };
        if let Some(link) = receiver.link {
            self.queue(link, push);
        }
        self.engine.cluster.outbox.dropped.add(dropped);
    }

    /// Tells the publishers how long the longest queue of a working node is.
    fn report_backlog(&self) {
        let open = self.open.borrow();
        let working = open.values().map(|link| link.state.borrow()).filter(|state| state.is_working());
        self.engine.set_bus_backlog(working.map(|state| state.queue.bytes()).max().unwrap_or(0));
    }

    /// Lets `push` add messages to the queue of an open connection. Closes the connection if the queue is too long.
    fn queue(&self, id: LinkId, push: impl FnOnce(&mut LinkState)) {
        let Some(state) = self.open.borrow().get(&id).map(|link| link.state.clone()) else { return };
        push(&mut state.borrow_mut());
        let (bytes, control_bytes) = (state.borrow().queue.bytes(), state.borrow().queue.control_bytes());
        self.engine.cluster.unsent_bytes.lock().insert(id, bytes);
        let limit = self.engine.config.load().cluster_link_sendbuf_limit as usize;
        let reason = match limit {
            1.. if bytes > limit => "cluster-link-sendbuf-limit is reached",
            _ if control_bytes > CONTROL_BYTES_MAX => "its peer does not read the heartbeats",
            _ => return,
        };
        tracing::warn!("A connection of the cluster bus is closed, because {reason}.");
        self.engine.cluster.links_over_limit.add(1);
        self.close(id, false);
    }

    fn remove(&self, id: LinkId) {
        let link = self.open.borrow_mut().remove(&id);
        self.engine.cluster.unsent_bytes.lock().remove(&id);
        let dropped = link.map_or(0, |link| link.state.borrow().queue.published_count());
        if dropped > 0 {
            tracing::warn!("A connection of the cluster bus has ended with {dropped} unsent published messages.");
            self.engine.cluster.outbox.dropped.add(dropped);
        }
    }

    /// Closes a connection and reports this to the cluster state.
    fn close(&self, id: LinkId, refused: bool) {
        self.remove(id);
        self.engine.step_cluster(Input::Disconnected { link: id, refused });
    }

    pub async fn accept(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) if open_files::is_protected(stream.as_raw_fd()) => {
                    tracing::debug!("A connection of the cluster bus is closed, because too many files are open.");
                }
                Ok((stream, peer)) if self.engine.config.load().tls_cluster => {
                    spawn_local(self.clone().add_after_handshake(stream, peer));
                }
                Ok((stream, _)) => self.add_inbound(Stream::plain(stream)),
                Err(error) => {
                    tracing::warn!("Accepting a connection of the cluster bus: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn add_after_handshake(self, socket: TcpStream, peer: SocketAddr) {
        let _ = socket.set_nodelay(true);
        let handshake = async { self.engine.tls.bus_acceptor()?.accept(socket).await };
        match handshake.await {
            Ok(stream) => self.add_inbound(stream),
            Err(error) => self.log_handshake_error(&peer.to_string(), &error),
        }
    }

    /// Nodes connect again ten times a second. So this warns only from time to time.
    fn log_handshake_error(&self, peer: &str, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData && clock::steady_ms() >= self.next_warning_ms.get() {
            self.next_warning_ms.set(clock::steady_ms() + WARNING_INTERVAL_MS);
            tracing::warn!("A connection of the cluster bus with {peer} has failed: {error}");
        }
    }

    fn add_inbound(&self, stream: AsyncStream) {
        self.accepted_count.set(self.accepted_count.get() + 1);
        self.add(LinkId { number: self.accepted_count.get(), is_inbound: true }, stream);
    }

    async fn connect(self, link: LinkId, address: NodeAddress, hostname: String) {
        let half_ms = self.engine.config.load().cluster_node_timeout as u64 / 2;
        let limit = Duration::from_millis(half_ms.clamp(*CONNECT_MS.start(), *CONNECT_MS.end()));
        let connected = timeout(limit, self.open_stream(&address, &hostname, limit)).await;
        self.connecting.borrow_mut().remove(&link);
        match connected {
            Ok(Ok(stream)) => {
                self.add(link, stream);
                self.engine.step_cluster(Input::Connected(link));
            }
            Ok(Err(error)) => self.close(link, error.kind() == io::ErrorKind::ConnectionRefused),
            Err(_) => self.close(link, false),
        }
    }

    /// Connects to the address of a node. Without an address, looks up its hostname.
    async fn open_stream(&self, address: &NodeAddress, hostname: &str, limit: Duration) -> io::Result<AsyncStream> {
        let host = if address.ip.is_empty() { hostname } else { &address.ip };
        let dialer = Dialer::of_server(&self.engine, self.engine.config.load().tls_cluster, limit)?;
        let stream = dialer.dial(host, address.bus_port).await;
        stream.inspect_err(|error| self.log_handshake_error(&format!("{host}:{}", address.bus_port), error))
    }

    fn add(&self, id: LinkId, stream: AsyncStream) {
        let text = |address: io::Result<SocketAddr>| {
            address.map_or(String::new(), |address| address.ip().to_canonical().to_string())
        };
        let peer =
            PeerAddress { remote_ip: text(stream.socket.peer_addr()), local_ip: text(stream.socket.local_addr()) };
        // Ignore errors: the connection also works without these options. With the second one, the kernel queues only a
        // few unsent bytes, so heartbeats can pass a backlog of published messages.
        let _ = stream.socket.set_nodelay(true);
        let _ = SockRef::from(&stream.socket).set_tcp_notsent_lowat(2 * WRITE_BYTES as u32);
        let (input, output) = stream.into_split();
        let state = Rc::<RefCell<LinkState>>::default();
        let reader = Reader { engine: self.engine.clone(), id, state: state.clone(), peer, sender: None };
        let links = self.clone();
        let reading = spawn_local(async move {
            if reader.run(input).await.is_ok() {
                links.engine.step_cluster(Input::EndOfStream(id));
            }
            links.close(id, false);
        });
        let writing = spawn_local(self.clone().write(id, output, state.clone()));
        self.engine.cluster.unsent_bytes.lock().insert(id, 0);
        self.open.borrow_mut().insert(id, Link { state, tasks: [reading.abort_handle(), writing.abort_handle()] });
    }

    /// Writes the messages of one connection. After an error, the task that reads notices that the connection is
    /// closed.
    async fn write(
        self,
        id: LinkId,
        mut socket: Stream<OwnedWriteHalf>,
        state: Rc<RefCell<LinkState>>,
    ) -> io::Result<()> {
        loop {
            let output = poll_fn(|cx| {
                state.borrow_mut().poll_output(cx, self.latest.borrow().as_ref().map(|latest| &latest.header))
            });
            let output = output.await;
            for mut rest in output.parts() {
                while !rest.is_empty() {
                    let count = socket.write(rest).await?;
                    rest = &rest[count..];
                    state.borrow_mut().queue.on_written(count);
                }
            }
            if let Some(unsent) = self.engine.cluster.unsent_bytes.lock().get_mut(&id) {
                *unsent = state.borrow().queue.bytes();
            }
            if self.engine.is_bus_full() {
                self.report_backlog();
            }
        }
    }
}
