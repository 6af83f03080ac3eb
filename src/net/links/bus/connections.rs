//! The connections of the cluster bus. All of them run on the thread "cluster-bus". Each connection has a task that
//! reads and a task that writes.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::timeout;

use crate::base::open_files;
use crate::cluster::message::Message;
use crate::cluster::node::NodeAddress;
use crate::cluster::short_heartbeat::ShortHeartbeats;
use crate::cluster::step::PeerAddress;
use crate::cluster::wire::{self, HEADER_BYTES, InvalidMessage, PREFIX_BYTES};
use crate::cluster::{Input, LinkId};
use crate::engine::Engine;
use crate::net::socket::connect_from;

/// Timeout of a connection attempt: half of the node timeout, limited to this range.
const CONNECT_MS: std::ops::RangeInclusive<u64> = 250..=5000;
/// Longest message from a node that is not part of the cluster.
const STRANGER_BYTES_MAX: usize = 1 << 20;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Requests of other threads to the thread "cluster-bus".
#[derive(Debug)]
pub enum LinkTask {
    Connect { link: LinkId, address: NodeAddress, hostname: String },
    Disconnect(LinkId),
    Send { links: Vec<LinkId>, message: Arc<Message> },
}

struct Link {
    output: mpsc::UnboundedSender<Arc<Vec<u8>>>,
    tasks: [AbortHandle; 2],
    heartbeats: ShortHeartbeats,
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
}

impl Links {
    pub fn new(engine: Arc<Engine>) -> Links {
        Links { engine, open: Rc::default(), connecting: Rc::default(), accepted_count: Rc::default() }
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
                let message = Arc::new(wire::encode(&message));
                links.into_iter().for_each(|link| self.send(link, &message));
            }
        }
    }

    fn send(&self, id: LinkId, message: &Arc<Vec<u8>>) {
        let limit = self.engine.config.load().cluster_link_sendbuf_limit as usize;
        let is_full = {
            let (mut open, mut unsent_bytes) = (self.open.borrow_mut(), self.engine.cluster.unsent_bytes.lock());
            let Some((link, unsent)) = open.get_mut(&id).zip(unsent_bytes.get_mut(&id)) else { return };
            let bytes = link.heartbeats.shorten(message);
            *unsent += bytes.len();
            // Ignore errors: if the connection is closed, the task that reads reports this.
            let _ = link.output.send(bytes);
            limit > 0 && *unsent > limit
        };
        if is_full {
            tracing::warn!("A connection of the cluster bus is closed, because cluster-link-sendbuf-limit is reached.");
            self.engine.cluster.links_over_limit.add(1);
            self.close(id, false);
        }
    }

    fn remove(&self, id: LinkId) {
        self.open.borrow_mut().remove(&id);
        self.engine.cluster.unsent_bytes.lock().remove(&id);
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
                Ok((stream, _)) => {
                    self.accepted_count.set(self.accepted_count.get() + 1);
                    self.add(LinkId { number: self.accepted_count.get(), is_inbound: true }, stream);
                }
                Err(error) => {
                    tracing::warn!("Accepting a connection of the cluster bus: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn connect(self, link: LinkId, address: NodeAddress, hostname: String) {
        let half_ms = self.engine.config.load().cluster_node_timeout as u64 / 2;
        let limit = Duration::from_millis(half_ms.clamp(*CONNECT_MS.start(), *CONNECT_MS.end()));
        let connected = timeout(limit, self.open_stream(&address, &hostname)).await;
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
    async fn open_stream(&self, address: &NodeAddress, hostname: &str) -> io::Result<TcpStream> {
        let host = if address.ip.is_empty() { hostname } else { &address.ip };
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for candidate in lookup_host((host, address.bus_port)).await? {
            match self.connect_to(candidate).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<TcpStream> {
        connect_from(&self.engine.config.load().bind_source_addr, address).await
    }

    fn add(&self, id: LinkId, stream: TcpStream) {
        let text = |address: io::Result<SocketAddr>| {
            address.map_or(String::new(), |address| address.ip().to_canonical().to_string())
        };
        let peer = PeerAddress { remote_ip: text(stream.peer_addr()), local_ip: text(stream.local_addr()) };
        // Ignore errors: the connection also works without this option.
        let _ = stream.set_nodelay(true);
        let (reader, writer) = stream.into_split();
        let (output, queue) = mpsc::unbounded_channel();
        let reading = spawn_local(self.clone().read(id, reader, peer)).abort_handle();
        let writing = spawn_local(self.clone().write(id, writer, queue)).abort_handle();
        self.engine.cluster.unsent_bytes.lock().insert(id, 0);
        self.open.borrow_mut().insert(id, Link { output, tasks: [reading, writing], heartbeats: Default::default() });
    }

    async fn read(self, id: LinkId, reader: OwnedReadHalf, peer: PeerAddress) {
        let mut reader = tokio::io::BufReader::with_capacity(2 * HEADER_BYTES, reader);
        let mut buffer = Vec::new();
        while let Ok(message) = self.read_message(id, &mut reader, &mut buffer).await {
            if let Some(message) = message {
                self.engine.step_cluster(Input::Received { link: id, message: Box::new(message), peer: peer.clone() });
            }
        }
        self.close(id, false);
    }

    /// Reads the next message. Returns `None` for a message that must be ignored.
    async fn read_message(
        &self,
        id: LinkId,
        reader: &mut tokio::io::BufReader<OwnedReadHalf>,
        buffer: &mut Vec<u8>,
    ) -> io::Result<Option<Message>> {
        let mut prefix = [0; PREFIX_BYTES];
        reader.read_exact(&mut prefix).await?;
        let invalid = |_: InvalidMessage| io::Error::from(io::ErrorKind::InvalidData);
        let length = wire::message_len(&prefix).map_err(invalid)?;
        if length > STRANGER_BYTES_MAX && self.engine.cluster.read(|state| state.knows_link(id)) != Some(true) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        buffer.clear();
        buffer.shrink_to(STRANGER_BYTES_MAX);
        buffer.extend_from_slice(&prefix);
        // The buffer grows only with the bytes that arrive. So a message with a wrong length does not waste memory.
        let rest = (length - PREFIX_BYTES) as u64;
        if reader.take(rest).read_to_end(buffer).await? as u64 != rest {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut open = self.open.borrow_mut();
        let heartbeats = &mut open.get_mut(&id).ok_or(io::ErrorKind::NotConnected)?.heartbeats;
        match heartbeats.decode(buffer) {
            Ok(message) => Ok(Some(message)),
            Err(InvalidMessage::CloseLink) => Err(io::ErrorKind::InvalidData.into()),
            Err(InvalidMessage::Ignore) => {
                self.engine.cluster.read(|state| state.count_received(wire::type_number(buffer)));
                Ok(None)
            }
        }
    }

    /// Writes the messages of one connection. After an error, the task that reads notices that the connection is
    /// closed.
    async fn write(self, id: LinkId, mut writer: OwnedWriteHalf, mut queue: mpsc::UnboundedReceiver<Arc<Vec<u8>>>) {
        while let Some(bytes) = queue.recv().await {
            if writer.write_all(&bytes).await.is_err() {
                break;
            }
            if let Some(unsent) = self.engine.cluster.unsent_bytes.lock().get_mut(&id) {
                *unsent -= bytes.len();
            }
        }
    }
}
