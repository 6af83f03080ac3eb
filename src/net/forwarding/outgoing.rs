//! The side of the forwarder: the links of one worker to other nodes. Only this worker uses them.
//!
//! A link takes requests only while its node answers pings. Other requests wait in their connections. So they certainly
//! have not run if the link is lost. The link of a worker to its own node needs no socket.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, sleep};

use super::frame::{Frame, InvalidFrame, Progress, SessionStatus};
use super::{IncomingLink, READ_BYTES};
use crate::base::clock;
use crate::cluster::topology::{Primary, TopologyNode};
use crate::cluster::{NodeId, Topology};
use crate::engine::Engine;
use crate::net::client::Fault;
use crate::net::links::peer;
use crate::net::socket::{AcceptedSocket, ClientSocket};
use crate::net::worker::with_executor;
use crate::resp::{Reply, ReplyLimits};

const PING_PERIOD: Duration = Duration::from_millis(100);
/// A link takes no requests if a ping has no answer for this time.
const SILENT_MS: u64 = 150;
/// After this time without an answer, a request for all nodes leaves the node out.
const UNRESPONSIVE_MS: u64 = 1000;
/// Time that a replaced primary gets to return the requests that it has not run, if it is silent.
const RETURN_MS: u64 = 1000;
/// The same if it answers. It must first send the earlier replies, and a client can be slow.
const SLOW_RETURN_MS: u64 = 60_000;
/// A silent link ends after two node timeouts, but not before this time. A firewall may have dropped only this link.
const DEAD_MS_MIN: u64 = 4000;
/// A link without channels ends after this time.
const IDLE_MS: u64 = 10_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Number of reads after which the connections of the worker run.
const READS_PER_POLL_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkPurpose {
    /// All requests of the clients. The link takes them only while its node is the primary.
    Forwarding,
    /// Shard sessions.
    Routing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelEnd {
    /// The primary has closed the connection of the client.
    Closed,
    /// See [`SessionStatus::Killed`].
    Killed,
    /// See [`SessionStatus::Left`].
    Left,
    /// The requests that were sent may have run.
    Lost,
}

/// What the primary has sent on a channel.
#[derive(Default)]
pub struct Received {
    /// Output that the connection has not taken yet.
    pub output: Vec<u8>,
    pub read_bytes: u64,
    pub run_bytes: u64,
    /// True unless the last frame was a settled [`Progress`].
    pub is_busy: bool,
    /// The id and the state are empty if the primary has not changed them.
    pub last_write: Option<(Vec<u8>, u64)>,
    pub state: Vec<u8>,
    pub unrun: Vec<u8>,
    pub has_published: bool,
    pub end: Option<ChannelEnd>,
}

impl Received {
    fn read_progress(&mut self, progress: Progress<'_>) {
        (self.read_bytes, self.run_bytes) = (progress.read_bytes, progress.run_bytes);
        self.is_busy = progress.status == SessionStatus::Busy;
        self.has_published |= progress.status == SessionStatus::Published;
        let (id, offset) = self.last_write.get_or_insert_default();
        *offset = progress.last_write.1;
        for (new, known) in [(progress.last_write.0, id), (progress.state, &mut self.state)] {
            if !new.is_empty() {
                new.clone_into(known);
            }
        }
        if progress.status == SessionStatus::Left {
            (self.unrun, self.end) = (progress.unrun.to_vec(), Some(ChannelEnd::Left));
        } else if progress.status == SessionStatus::Killed {
            self.end = Some(ChannelEnd::Killed);
        }
    }
}

struct Inbox {
    received: RefCell<Received>,
    waker: Waker,
}

#[derive(Default)]
struct Link {
    takes_requests: bool,
    is_unresponsive: bool,
    has_ended: bool,
    output: Vec<u8>,
    /// Wakes the task of the link.
    waker: Option<Waker>,
    inboxes: HashMap<u64, Rc<Inbox>, foldhash::fast::FixedState>,
    last_id: u64,
}

impl Link {
    fn push(&mut self, channel: u64, frame: &Frame<'_>) {
        if !self.has_ended {
            frame.write(channel, &mut self.output);
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    fn set_state(&mut self, takes_requests: bool, is_unresponsive: bool) {
        if takes_requests && !self.takes_requests || is_unresponsive && !self.is_unresponsive {
            self.inboxes.values().for_each(|inbox| inbox.waker.wake_by_ref());
        }
        (self.takes_requests, self.is_unresponsive) = (takes_requests, is_unresponsive);
    }

    /// Handles the complete frames in `input`, and removes them.
    fn receive_all(&self, input: &mut Vec<u8>) -> Result<(), InvalidFrame> {
        let mut rest = &input[..];
        while let Some((id, frame)) = Frame::read(&mut rest)? {
            if frame != Frame::Ping {
                self.receive(id, frame);
            }
        }
        input.drain(..input.len() - rest.len());
        if input.is_empty() {
            input.shrink_to(8 * READ_BYTES);
        }
        Ok(())
    }

    fn receive(&self, id: u64, frame: Frame<'_>) {
        let Some(inbox) = self.inboxes.get(&id) else { return };
        let mut received = inbox.received.borrow_mut();
        match frame {
            _ if received.end.is_some() => {}
            Frame::Data(bytes) => {
                received.output.extend_from_slice(bytes);
                received.is_busy = true;
            }
            Frame::Progress(progress) => received.read_progress(progress),
            Frame::Close | Frame::Open(_) | Frame::EndOfInput | Frame::Credit(_) | Frame::Ping => {
                received.end.get_or_insert(ChannelEnd::Closed);
            }
        }
        inbox.waker.wake_by_ref();
    }

    fn end(&mut self) {
        (self.takes_requests, self.has_ended, self.output) = (false, true, Vec::new());
        for inbox in self.inboxes.values() {
            inbox.received.borrow_mut().end.get_or_insert(ChannelEnd::Lost);
            inbox.waker.wake_by_ref();
        }
    }
}

/// The channel of one client. Dropping this value closes the channel.
pub struct Channel {
    link: Rc<RefCell<Link>>,
    inbox: Rc<Inbox>,
    id: u64,
    is_open: bool,
}

impl Channel {
    pub fn takes_requests(&self) -> bool {
        self.link.borrow().takes_requests
    }

    pub fn is_unresponsive(&self) -> bool {
        self.link.borrow().is_unresponsive
    }

    /// Returns true after the first frame, which must be [`Frame::Open`].
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    pub fn send(&mut self, frame: &Frame<'_>) {
        assert!(self.is_open != matches!(frame, Frame::Open(_)), "a channel is opened once");
        self.is_open = true;
        self.link.borrow_mut().push(self.id, frame);
    }

    pub fn received(&self) -> RefMut<'_, Received> {
        self.inbox.received.borrow_mut()
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        if self.is_open {
            self.send(&Frame::Close);
        }
        self.link.borrow_mut().inboxes.remove(&self.id);
    }
}

#[derive(Default)]
pub struct OutgoingLinks(BTreeMap<(NodeId, LinkPurpose), Weak<RefCell<Link>>>);

impl OutgoingLinks {
    /// Returns a new channel to a node. `waker` is woken by each frame, and when the link begins to take requests.
    pub fn channel(&mut self, engine: &Arc<Engine>, node: NodeId, purpose: LinkPurpose, waker: &Waker) -> Channel {
        let is_running = |link: &Rc<RefCell<Link>>| !link.borrow().has_ended;
        let link = self.0.get(&(node, purpose)).and_then(Weak::upgrade).filter(is_running).unwrap_or_else(|| {
            self.0.retain(|_, link| link.strong_count() > 0);
            let is_local = engine.cluster.topology().is_some_and(|it| it.index_of(node) == Some(it.myself()));
            let link = Rc::new(RefCell::new(Link { takes_requests: is_local, ..Link::default() }));
            self.0.insert((node, purpose), Rc::downgrade(&link));
            let task = LinkTask { engine: engine.clone(), node, purpose, link: link.clone() };
            match is_local {
                true => tokio::task::spawn_local(task.run_local()),
                false => tokio::task::spawn_local(task.run()),
            };
            link
        });
        let inbox = Rc::new(Inbox { received: RefCell::default(), waker: waker.clone() });
        let mut state = link.borrow_mut();
        state.last_id += 1;
        let id = state.last_id;
        state.inboxes.insert(id, inbox.clone());
        drop(state);
        Channel { link, inbox, id, is_open: false }
    }
}

struct LinkTask {
    engine: Arc<Engine>,
    node: NodeId,
    purpose: LinkPurpose,
    link: Rc<RefCell<Link>>,
}

impl Drop for LinkTask {
    fn drop(&mut self) {
        self.link.borrow_mut().end();
    }
}

/// The socket of a link with its buffers.
struct Transfer {
    socket: ClientSocket,
    input: Vec<u8>,
    sent_bytes: usize,
    /// The time of the oldest ping since the last input.
    pinged_ms: Option<u64>,
}

impl LinkTask {
    /// Passes the frames to and from the other side of the link, which is in the same thread.
    async fn run_local(self) {
        let (mut incoming, mut frames) = (IncomingLink::new(), Vec::new());
        poll_fn(|cx| {
            let mut link = self.link.borrow_mut();
            link.waker.get_or_insert_with(|| cx.waker().clone());
            with_executor(|executor| incoming.receive(&mut link.output, &executor.worker));
            link.output.shrink_to(4 * READ_BYTES);
            incoming.take_output(&mut frames, Some(cx.waker()));
            link.receive_all(&mut frames).expect("this server has written the frames");
            Poll::Pending
        })
        .await
    }

    async fn run(self) {
        let connected = tokio::select! {
            transfer = self.connect() => transfer,
            () = self.wait_while_wanted() => None,
        };
        let Some(mut transfer) = connected else { return };
        let (mut ticks, mut used_ms, mut wanted_ms) = (interval(PING_PERIOD), clock::steady_ms(), clock::steady_ms());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let change = self.engine.cluster.topology_changed.notified();
            let (Some(topology), now_ms) = (self.engine.cluster.topology(), clock::steady_ms()) else { return };
            let is_wanted = self.wanted_node(&topology).is_some();
            let silent_ms = transfer.pinged_ms.map_or(0, |pinged_ms| now_ms.saturating_sub(pinged_ms));
            let is_silent = silent_ms > SILENT_MS;
            let is_used = !self.link.borrow().inboxes.is_empty();
            if is_wanted {
                wanted_ms = now_ms;
            }
            if is_used {
                used_ms = now_ms;
            }
            let is_down = !topology.is_ok && self.purpose == LinkPurpose::Forwarding
                || topology.node(self.node).is_none_or(|node| node.is_failed);
            let dead_ms = DEAD_MS_MIN.max((self.engine.config.load().cluster_node_timeout as u64).saturating_mul(2));
            let return_ms = if is_silent { RETURN_MS } else { SLOW_RETURN_MS };
            let is_over = !is_wanted && (!is_used || now_ms > wanted_ms + return_ms) || now_ms > used_ms + IDLE_MS;
            if is_silent && is_down || silent_ms > dead_ms || is_over {
                return;
            }
            self.link.borrow_mut().set_state(is_wanted && !is_silent, silent_ms > UNRESPONSIVE_MS);
            tokio::select! {
                biased;
                is_open = poll_fn(|cx| self.poll_transfer(cx, &mut transfer, is_silent)) => if !is_open { return },
                () = change => {}
                _ = ticks.tick() => {
                    transfer.pinged_ms.get_or_insert(clock::steady_ms());
                    self.link.borrow_mut().push(0, &Frame::Ping);
                }
            }
        }
    }

    /// Returns the node of the link, while clients need it.
    fn wanted_node<'t>(&self, topology: &'t Topology) -> Option<&'t TopologyNode> {
        match (self.purpose, topology.primary()) {
            // A forwarded subscriber stays where it is, and this node routes its requests.
            (LinkPurpose::Routing, _) | (_, Primary::Routed) => topology.node(self.node),
            (_, Primary::Other(node)) if node.id == self.node => Some(node),
            _ => None,
        }
    }

    async fn wait_while_wanted(&self) {
        let started_ms = clock::steady_ms();
        while self.engine.cluster.topology().is_some_and(|topology| self.wanted_node(&topology).is_some()) {
            self.link.borrow_mut().set_state(false, clock::steady_ms() > started_ms + UNRESPONSIVE_MS);
            tokio::select! {
                () = self.engine.cluster.topology_changed.notified() => {}
                () = sleep(PING_PERIOD) => {}
            }
        }
    }

    /// Tries to connect while a client waits.
    async fn connect(&self) -> Option<Transfer> {
        let mut is_logged = false;
        loop {
            let topology = self.engine.cluster.topology().filter(|_| !self.link.borrow().inboxes.is_empty())?;
            let node = self.wanted_node(&topology)?;
            let port = node.peer_address.ports.port(self.engine.config.load().tls_replication);
            match self.open((&node.peer_address.ip, port)).await {
                Ok(transfer) => return Some(transfer),
                Err(fault) if peer::is_permanent(&fault) && !std::mem::replace(&mut is_logged, true) => {
                    let reason = peer::explain((&node.peer_address.ip, port), &fault);
                    tracing::warn!("Requests cannot be forwarded to the node {}. {reason}", node.id);
                }
                Err(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn open(&self, to: (&str, u16)) -> Result<Transfer, Fault> {
        let mut connection = peer::connect(&self.engine, to, CONNECT_TIMEOUT).await?;
        match connection.call(&["CLUSTER", "FORWARD", self.node.as_str()], ReplyLimits::LINE).await? {
            Reply::Status(_) => {}
            reply => return Err(Fault::unexpected(&reply)),
        }
        let (stream, input) = connection.take_over().map_err(Fault::Read)?;
        let socket = AcceptedSocket::Tcp(stream).into_client_socket().map_err(Fault::Read)?;
        Ok(Transfer { socket, input, sent_bytes: 0, pinged_ms: None })
    }

    /// Sends and receives frames. Returns false when the link has broken, and true when a silent link has input.
    fn poll_transfer(&self, cx: &mut Context<'_>, transfer: &mut Transfer, is_silent: bool) -> Poll<bool> {
        let Transfer { socket, input, sent_bytes, pinged_ms } = transfer;
        let mut link = self.link.borrow_mut();
        link.waker.get_or_insert_with(|| cx.waker().clone());
        while *sent_bytes < link.output.len() {
            match socket.poll_write(cx, &link.output[*sent_bytes..]) {
                Poll::Ready(Ok(count)) => *sent_bytes += count,
                // The replies that have arrived still count. The read then finds the end.
                Poll::Ready(Err(_)) => (*sent_bytes, link.takes_requests) = (link.output.len(), false),
                Poll::Pending => break,
            }
        }
        if *sent_bytes >= link.output.len() / 2 {
            link.output.drain(..std::mem::take(sent_bytes));
            if link.output.is_empty() {
                link.output.shrink_to(4 * READ_BYTES);
            }
        }
        for _ in 0..READS_PER_POLL_MAX {
            input.reserve(READ_BYTES);
            if !matches!(ready!(socket.poll_read_append(cx, input)), Ok(1..)) {
                return Poll::Ready(false);
            }
            *pinged_ms = None;
            if link.receive_all(input).is_err() {
                return Poll::Ready(false);
            }
            if is_silent {
                return Poll::Ready(true);
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
