//! The connections of the cluster bus: delays and interruptions. As in TCP, messages of one connection
//! keep their order, and messages that cannot arrive wait until the network works again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::world::{Event, MachineId, World};
use crate::cluster::message::{Body, Message};
use crate::cluster::short_heartbeat::ShortHeartbeats;
use crate::cluster::step::{Input, LinkId, PeerAddress};
use crate::cluster::{ClusterState, wire};
use crate::engine::cluster::actions::LinkTask;
use crate::types::peer::Product;

/// An attempt to connect to a machine that does not answer fails after this time.
const CONNECT_TIMEOUT_MS: u64 = 1000;
/// Time until a machine notices that its peer has closed a connection, if the network between them is interrupted.
const CLOSE_TIMEOUT_MS: u64 = 60_000;
const LATENCY_MS: u64 = 2;
/// Time from the repair of the network until the stalled messages of a closed connection arrive.
const RETRANSMISSION_MS: u64 = 1200;
/// Number of machines that use the real wire format. Messages between the other machines are only cloned. Encoding
/// stores the last heartbeats of each connection, which needs too much memory in a large cluster.
pub const ENCODING_MACHINES: usize = 10;

/// One end of a connection: a machine, and the id of the connection in its process.
pub type End = (MachineId, LinkId);

/// The stalled messages of a connection that the sender has closed. The sender's kernel still tries to deliver them.
struct Orphan {
    from: MachineId,
    to: End,
    closed_ms: u64,
    messages: Vec<Message>,
}

#[derive(Default)]
pub struct Network {
    /// The other end of each connection.
    peers: BTreeMap<End, End>,
    next_inbound: u64,
    /// Directions in which nothing arrives.
    pub cut: BTreeSet<(MachineId, MachineId)>,
    /// Directions in which a connection stalls at its first heartbeat. The messages before it arrive.
    pub stalls_heartbeats: BTreeSet<(MachineId, MachineId)>,
    /// Latency from one machine to another, if it is not [`LATENCY_MS`].
    pub latencies_ms: BTreeMap<(MachineId, MachineId), u64>,
    /// Messages that wait until the network works again. The key is the sending end of the connection.
    stalled: BTreeMap<End, Vec<Message>>,
    orphans: Vec<Orphan>,
    /// Time when the last message of a connection arrives. Later messages must not arrive earlier.
    arrivals_ms: BTreeMap<End, u64>,
    heartbeats: BTreeMap<End, ShortHeartbeats>,
    /// Number of bytes that the first [`ENCODING_MACHINES`] have sent.
    pub sent_bytes: u64,
    /// Number of messages that the first [`ENCODING_MACHINES`] have sent.
    pub sent_messages: u64,
    /// If true, all messages except heartbeats arrive twice.
    pub duplicates: bool,
    /// If true, no machine says that it is Cairn. So the others treat it like a node of Redis.
    pub looks_like_redis: bool,
    /// If true, all messages are only cloned. The run is then several times faster.
    pub skips_encoding: bool,
}

impl Network {
    pub(super) fn latency_ms(&self, from: MachineId, to: MachineId) -> u64 {
        self.latencies_ms.get(&(from, to)).copied().unwrap_or(LATENCY_MS)
    }

    /// Returns the message as the receiver decodes it.
    fn transfer(&mut self, from: End, to: End, message: &Message) -> Message {
        if self.skips_encoding || from.0.min(to.0) >= ENCODING_MACHINES {
            return message.clone();
        }
        let mut bytes = self.heartbeats.entry(from).or_default().shorten(&Arc::new(wire::encode(message))).to_vec();
        if from.0 < ENCODING_MACHINES {
            self.sent_bytes += bytes.len() as u64;
            self.sent_messages += 1;
        }
        self.heartbeats.entry(to).or_default().decode(&mut bytes).expect("a valid message")
    }
}

impl World {
    pub fn is_cut(&self, one: MachineId, other: MachineId) -> bool {
        self.network.cut.contains(&(one, other)) || self.network.cut.contains(&(other, one))
    }

    pub(super) fn run_link_task(&mut self, id: MachineId, task: LinkTask) {
        match task {
            LinkTask::Connect { link, address, hostname } => self.connect((id, link), &address.ip, &hostname),
            LinkTask::Disconnect(link) => {
                self.keep_orphan((id, link));
                self.close((id, link));
            }
            LinkTask::Send { links, message } => {
                self.check_vote(id, &message);
                self.send_message(id, &links, &message);
            }
            LinkTask::ForceFailover(replica) => {
                self.process(id).expect("a running process").node.force_failover(replica)
            }
            LinkTask::SendPublished => unreachable!("only the driver of the server sends this task"),
        }
    }

    fn connect(&mut self, from: End, ip: &str, hostname: &str) {
        // A hostname contains the number of a machine, which stays the same if the address changes.
        let by_hostname = || hostname.strip_prefix("machine-")?.parse().ok();
        let to = if ip.is_empty() { by_hostname() } else { self.machine_at(ip) };
        let Some(to) = to.filter(|to| !self.is_cut(from.0, *to)) else {
            let failed = Input::Disconnected { link: from.1, refused: false };
            return self.schedule(CONNECT_TIMEOUT_MS, Event::Input(from.0, failed));
        };
        self.schedule(self.network.latency_ms(from.0, to), Event::Arrive { from, to });
    }

    pub(super) fn arrive(&mut self, from: End, to: MachineId) {
        let latency_ms = self.network.latency_ms(to, from.0);
        if !self.runs(to) {
            let refused = Input::Disconnected { link: from.1, refused: true };
            return self.schedule(latency_ms, Event::Input(from.0, refused));
        }
        self.network.next_inbound += 1;
        let end = (to, LinkId { number: self.network.next_inbound, is_inbound: true });
        self.network.peers.insert(from, end);
        self.network.peers.insert(end, from);
        self.schedule(latency_ms, Event::Input(from.0, Input::Connected(from.1)));
    }

    fn keep_orphan(&mut self, end: End) {
        let Some(to) = self.network.peers.get(&end).copied().filter(|to| self.is_cut(end.0, to.0)) else { return };
        let messages = self.network.stalled.remove(&end).unwrap_or_default();
        self.network.orphans.push(Orphan { from: end.0, to, closed_ms: self.now_ms, messages });
    }

    /// Closes a connection at one end. The other end notices this later.
    fn close(&mut self, end: End) {
        let Some(peer) = self.network.peers.remove(&end) else { return };
        self.network.peers.remove(&peer);
        for end in [end, peer] {
            self.network.stalled.remove(&end);
            self.network.arrivals_ms.remove(&end);
            self.network.heartbeats.remove(&end);
        }
        let closed = Input::Disconnected { link: peer.1, refused: false };
        let delay_ms =
            if self.is_cut(end.0, peer.0) { CLOSE_TIMEOUT_MS } else { self.network.latency_ms(end.0, peer.0) };
        if !self.is_cut(end.0, peer.0) {
            self.schedule(delay_ms, Event::Input(peer.0, Input::EndOfStream(peer.1)));
        }
        self.schedule(delay_ms, Event::Input(peer.0, closed));
    }

    /// Closes all connections of a machine.
    pub fn close_all(&mut self, id: MachineId) {
        self.network.orphans.retain(|orphan| orphan.from != id && orphan.to.0 != id);
        let first = (id, LinkId { number: 0, is_inbound: false });
        let ends: Vec<End> =
            self.network.peers.range(first..).map(|(end, _)| *end).take_while(|end| end.0 == id).collect();
        ends.into_iter().for_each(|end| self.close(end));
    }

    /// Ends the connections that other machines still hold to an ended process, as a reset packet of its kernel does.
    pub fn reset_connections_to(&mut self, ended: MachineId) {
        let ip = self.machines[ended].ip.clone();
        let ends_of = |(id, state): (MachineId, ClusterState)| {
            let node = state.nodes().map(|(_, node)| node).find(|node| node.address.ip == ip);
            node.into_iter().flat_map(|node| [node.link, node.inbound_link]).flatten().map(|link| (id, link)).collect()
        };
        let ends: Vec<Vec<End>> = self.running().map(ends_of).collect();
        for (id, link) in ends.concat() {
            self.schedule(0, Event::Input(id, Input::Disconnected { link, refused: false }));
        }
    }

    /// Closes each connection with a probability of 1 / `share`. Both ends notice this.
    pub fn break_connections(&mut self, share: u64) {
        let ends: Vec<End> = self.network.peers.keys().copied().filter(|end| !end.1.is_inbound).collect();
        for end in ends {
            if self.rng.below(share) == 0 {
                self.close(end);
                let broken = Input::Disconnected { link: end.1, refused: false };
                self.schedule(0, Event::Input(end.0, broken));
            }
        }
    }

    fn send_message(&mut self, from: MachineId, links: &[LinkId], message: &Message) {
        let mut message = message.clone();
        message.header.product = if self.network.looks_like_redis { Product::Unknown } else { Product::Cairn };
        if let Some(valkey) = &self.machines[from].valkey {
            valkey.rewrite(&mut message);
        }
        if message.header.product != Product::Cairn {
            message.header.cairn_flags = 0;
        }
        let is_heartbeat = matches!(message.body, Body::Heartbeat { .. });
        let is_repeated = self.network.duplicates && !is_heartbeat;
        for link in links.iter().chain(if is_repeated { links } else { &[] }) {
            let end = (from, *link);
            let Some(to) = self.network.peers.get(&end).copied() else { continue };
            let message = self.network.transfer(end, to, &message);
            let stalls = is_heartbeat && self.network.stalls_heartbeats.contains(&(from, to.0));
            if stalls || self.network.cut.contains(&(from, to.0)) || self.network.stalled.contains_key(&end) {
                self.network.stalled.entry(end).or_default().push(message);
            } else {
                self.deliver(end, to, message);
            }
        }
    }

    fn arrival(&self, from: MachineId, to: End, message: Message) -> Event {
        let peer = PeerAddress { remote_ip: self.machines[from].ip.clone(), local_ip: self.machines[to.0].ip.clone() };
        Event::Input(to.0, Input::Received { link: to.1, message: Box::new(message), peer })
    }

    fn deliver(&mut self, from: End, to: End, message: Message) {
        let latency_ms = self.network.latency_ms(from.0, to.0);
        let random_ms = self.rng.below(latency_ms + 1);
        let earliest_ms = self.network.arrivals_ms.get(&from).copied().unwrap_or(0);
        let at_ms = (self.now_ms + latency_ms + random_ms).max(earliest_ms);
        self.network.arrivals_ms.insert(from, at_ms);
        self.schedule(at_ms - self.now_ms, self.arrival(from.0, to, message));
    }

    /// Delivers the messages, and then closes the connection. Does nothing if the receiver reaches its timeout first.
    fn deliver_orphan(&mut self, Orphan { from, to, closed_ms, messages }: Orphan) {
        if self.now_ms + RETRANSMISSION_MS >= closed_ms + CLOSE_TIMEOUT_MS {
            return;
        }
        for message in messages {
            self.schedule(RETRANSMISSION_MS, self.arrival(from, to, message));
        }
        for input in [Input::EndOfStream(to.1), Input::Disconnected { link: to.1, refused: false }] {
            self.schedule(RETRANSMISSION_MS, Event::Input(to.0, input));
        }
    }

    /// Ends all interruptions. The messages that were stalled arrive now.
    pub fn repair_network(&mut self) {
        self.network.cut.clear();
        self.network.stalls_heartbeats.clear();
        for machine in &mut self.machines {
            (machine.lag_ms, machine.drops_replication, machine.has_full_socket) = (0, false, false);
        }
        for (from, messages) in std::mem::take(&mut self.network.stalled) {
            if let Some(to) = self.network.peers.get(&from).copied() {
                messages.into_iter().for_each(|message| self.deliver(from, to, message));
            }
        }
        std::mem::take(&mut self.network.orphans).into_iter().for_each(|orphan| self.deliver_orphan(orphan));
    }
}
