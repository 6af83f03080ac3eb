//! The side of the forwarder: the links of one worker to other nodes. Only this worker uses them.
//!
//! A link takes requests only while its node is the primary, and answers pings. Other requests wait in their
//! connections. So they certainly have not run if the link is lost.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, sleep};

use super::READ_BYTES;
use super::frame::{Frame, Progress, SessionStatus};
use crate::base::clock;
use crate::cluster::NodeId;
use crate::cluster::topology::{Primary, TopologyNode};
use crate::engine::Engine;
use crate::net::client::Fault;
use crate::net::links::peer;
use crate::net::socket::{AcceptedSocket, ClientSocket};
use crate::resp::{Reply, ReplyLimits};

const PING_PERIOD: Duration = Duration::from_millis(100);
/// A link takes no requests if a ping has no answer for this time.
const SILENT_MS: u64 = 150;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelEnd {
    /// The primary has closed the connection of the client.
    Closed,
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
    pub end: Option<ChannelEnd>,
}

impl Received {
    fn read_progress(&mut self, progress: Progress<'_>) {
        (self.read_bytes, self.run_bytes) = (progress.read_bytes, progress.run_bytes);
        self.is_busy = progress.status == SessionStatus::Busy;
        let (id, offset) = self.last_write.get_or_insert_default();
        *offset = progress.last_write.1;
        for (new, known) in [(progress.last_write.0, id), (progress.state, &mut self.state)] {
            if !new.is_empty() {
                new.clone_into(known);
            }
        }
        if progress.status == SessionStatus::Left {
            (self.unrun, self.end) = (progress.unrun.to_vec(), Some(ChannelEnd::Left));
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

    fn set_takes_requests(&mut self, takes_requests: bool) {
        if !std::mem::replace(&mut self.takes_requests, takes_requests) && takes_requests {
            self.inboxes.values().for_each(|inbox| inbox.waker.wake_by_ref());
        }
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
                received.end = Some(ChannelEnd::Closed);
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
pub struct OutgoingLinks(BTreeMap<NodeId, Weak<RefCell<Link>>>);

impl OutgoingLinks {
    /// Returns a new channel to a node. `waker` is woken by each frame, and when the link begins to take requests.
    pub fn channel(&mut self, engine: &Arc<Engine>, node: NodeId, waker: &Waker) -> Channel {
        self.0.retain(|_, link| link.upgrade().is_some_and(|link| !link.borrow().has_ended));
        let link = self.0.get(&node).and_then(Weak::upgrade).unwrap_or_else(|| {
            let link = Rc::default();
            self.0.insert(node, Rc::downgrade(&link));
            tokio::task::spawn_local(LinkTask { engine: engine.clone(), node, link: link.clone() }.run());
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
    async fn run(self) {
        let connected = tokio::select! {
            transfer = self.connect() => transfer,
            () = self.wait_for_other_primary() => None,
        };
        let Some(mut transfer) = connected else { return };
        let (mut ticks, mut used_ms, mut primary_ms) = (interval(PING_PERIOD), clock::steady_ms(), clock::steady_ms());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let change = self.engine.cluster.topology_changed.notified();
            let (Some(topology), now_ms) = (self.engine.cluster.topology(), clock::steady_ms()) else { return };
            let is_primary = matches!(topology.primary(), Primary::Other(node) if node.id == self.node);
            let is_silent = transfer.pinged_ms.is_some_and(|pinged_ms| now_ms > pinged_ms + SILENT_MS);
            let is_used = !self.link.borrow().inboxes.is_empty();
            if is_primary {
                primary_ms = now_ms;
            }
            if is_used {
                used_ms = now_ms;
            }
            let is_down = !topology.is_ok || topology.node(self.node).is_none_or(|node| node.is_failed);
            let dead_ms = DEAD_MS_MIN.max((self.engine.config.load().cluster_node_timeout as u64).saturating_mul(2));
            let is_dead = transfer.pinged_ms.is_some_and(|pinged_ms| now_ms.saturating_sub(pinged_ms) > dead_ms);
            let return_ms = if is_silent { RETURN_MS } else { SLOW_RETURN_MS };
            let is_over = !is_primary && (!is_used || now_ms > primary_ms + return_ms) || now_ms > used_ms + IDLE_MS;
            if is_silent && is_down || is_dead || is_over {
                return;
            }
            self.link.borrow_mut().set_takes_requests(is_primary && !is_silent);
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

    fn primary(&self) -> Option<TopologyNode> {
        match self.engine.cluster.topology()?.primary() {
            Primary::Other(node) if node.id == self.node => Some(node.clone()),
            _ => None,
        }
    }

    async fn wait_for_other_primary(&self) {
        loop {
            let change = self.engine.cluster.topology_changed.notified();
            if self.primary().is_none() {
                return;
            }
            change.await;
        }
    }

    /// Tries to connect while a client waits.
    async fn connect(&self) -> Option<Transfer> {
        let mut is_logged = false;
        loop {
            let node = self.primary().filter(|_| !self.link.borrow().inboxes.is_empty())?;
            let port = node.peer_address.ports.port(self.engine.config.load().tls_replication);
            match self.open((&node.peer_address.ip, port)).await {
                Ok(transfer) => return Some(transfer),
                Err(fault) if peer::is_permanent(&fault) && !std::mem::replace(&mut is_logged, true) => {
                    let reason = peer::explain((&node.peer_address.ip, port), &fault);
                    tracing::warn!("Requests cannot be forwarded to the primary {}. {reason}", node.id);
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
            let mut rest = &input[..];
            loop {
                match Frame::read(&mut rest) {
                    Ok(Some((_, Frame::Ping))) => {}
                    Ok(Some((id, frame))) => link.receive(id, frame),
                    Ok(None) => break,
                    Err(_) => return Poll::Ready(false),
                }
            }
            input.drain(..input.len() - rest.len());
            if input.is_empty() {
                input.shrink_to(8 * READ_BYTES);
            }
            if is_silent {
                return Poll::Ready(true);
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
