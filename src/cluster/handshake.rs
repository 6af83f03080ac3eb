//! Adds nodes to the cluster, follows changes of their addresses, and removes forgotten nodes.
//!
//! ```text
//! CLUSTER MEET ip port     this node                    the other node
//!   node with a random id, HANDSHAKE  ----- MEET ---->  node with a random id, HANDSHAKE
//!   gets its real id                  <---- PONG -----
//!                                     <---- PING -----  connects in the other direction
//!                                     ----- PONG ---->  gets its real id
//! ```
//! One handshake can fail while the other succeeds. So node A repeats its MEET until node B sends a second message on
//! the connection that B has opened. B sends this message only after its handshake is complete. Afterwards, A sends no
//! more MEET. So A does not bring B back into the cluster after a reset of B.
//!
//! Nodes tell each other about further nodes by gossip, so one MEET is enough for a new node.

use super::heartbeat::HANDSHAKE_MS_MIN;
use super::message::{Extensions, Header, HeartbeatKind};
use super::node::{Introduction, Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::state::ClusterState;
use super::step::{Action, LinkId, Origin, PeerAddress};

/// Upper limit for a ban received from another node. During the ban, a forgotten node cannot be added again.
const FORGET_SECONDS_MAX: u64 = 3600;

impl ClusterState {
    /// Returns the node that has sent a message.
    pub(super) fn find_sender(&mut self, link: LinkId, id: &NodeId) -> Option<NodeKey> {
        // The id is different if another node now has the address.
        let is_sender = |key: &&NodeKey| !self.node(**key).has(flag::HANDSHAKE) && self.node(**key).id == *id;
        if let Some(key) = self.links.get(&link).filter(is_sender).copied() {
            if link.is_inbound && self.node(key).introduction != Introduction::Complete {
                self.complete_introduction(key);
            }
            return Some(key);
        }
        let key = self.find(id).filter(|key| *key != self.myself)?;
        if link.is_inbound {
            // The first message of this connection says who has opened it.
            let now_ms = self.environment.now_ms;
            let node = self.node_mut(key);
            node.inbound_created_ms = now_ms;
            if let Some(old) = node.inbound_link.replace(link) {
                self.links.remove(&old);
            }
            self.links.insert(link, key);
        }
        Some(key)
    }

    /// Returns the time limit of a handshake.
    pub(super) fn handshake_ms(&self) -> u64 {
        self.settings.node_timeout_ms.max(HANDSHAKE_MS_MIN)
    }

    /// Repeats the MEET for each node whose handshake with this node has failed. Closes the connection first, because
    /// Redis and Valkey expect a MEET on a new connection.
    pub(super) fn repeat_meets(&mut self) {
        let now_ms = self.environment.now_ms;
        let is_due = |node: &Node| {
            matches!(node.introduction, Introduction::Unconfirmed { deadline_ms } if deadline_ms <= now_ms)
                && node.inbound_link.is_none()
        };
        for key in self.keys_of(is_due) {
            self.node_mut(key).introduction = Introduction::Repeating;
            self.close_link(key);
        }
    }

    /// Records that a node has answered a handshake or a repeated MEET.
    fn await_introduction(&mut self, key: NodeKey) {
        let deadline_ms = self.environment.now_ms + self.handshake_ms();
        self.node_mut(key).introduction = Introduction::Unconfirmed { deadline_ms };
    }

    /// Records that the node `key` knows this node. Sends two pings on the connection that this node has opened. They
    /// prove to `key` that this node knows `key`, too.
    fn complete_introduction(&mut self, key: NodeKey) {
        let node = self.node_mut(key);
        node.introduction = Introduction::Complete;
        if let Some(link) = node.link.filter(|_| node.is_connected) {
            (0..2).for_each(|_| self.send_heartbeat(link, HeartbeatKind::Ping));
        }
    }

    /// Starts a handshake with the node at this address, if there is none yet.
    pub(super) fn start_handshake(&mut self, address: NodeAddress, flags: u16) {
        let same = |node: &&Node| {
            let known = &node.address;
            node.has(flag::HANDSHAKE)
                && (&known.ip, known.port, known.bus_port) == (&address.ip, address.port, address.bus_port)
        };
        if self.nodes.values().find(same).is_some() {
            return;
        }
        let mut id = self.myself().id;
        while self.find(&id).is_some() {
            id = NodeId::random(&mut self.rng);
        }
        let mut node = Node::new(id, flags | flag::HANDSHAKE, self.environment.now_ms);
        node.address = address;
        self.add_node(node);
    }

    /// Answers a MEET: connects to the sender to learn its real id.
    pub(super) fn accept_meet(&mut self, header: &Header, peer: &PeerAddress) {
        self.start_handshake(announced_address(header, peer), 0);
    }

    /// Sets the IP address of this node to the local address of the connection. This happens for each MEET, and for the
    /// first ping after a start, because the address may have changed.
    pub(super) fn learn_own_address(&mut self, kind: HeartbeatKind, peer: &PeerAddress) {
        let is_announced = !self.settings.announced.ip.is_empty();
        let is_first = !std::mem::replace(&mut self.knows_own_address, true);
        let is_known = self.myself().address.ip == peer.local_ip;
        if is_announced || is_known || kind != HeartbeatKind::Meet && !is_first {
            return;
        }
        tracing::info!("The IP address of this node is {}.", peer.local_ip);
        self.node_mut(self.myself).address.ip = peer.local_ip.clone();
        (self.changes.config, self.changes.topology) = (true, true);
    }

    /// Checks who answers on a connection that this node has opened. Returns `None` if the message must not be read.
    pub(super) fn identify_node(
        &mut self,
        link: LinkId,
        sender: Option<NodeKey>,
        header: &Header,
        peer: &PeerAddress,
    ) -> Option<NodeKey> {
        let key = self.links.get(&link).copied()?;
        let node = self.node(key);
        if node.has(flag::HANDSHAKE) {
            if header.sender == self.myself().id {
                // The address belongs to this node itself.
                self.remove_node(key);
                return None;
            }
            if let Some(known) = sender {
                self.update_address(known, header, peer);
                self.remove_node(key);
                return None;
            }
            self.rename_node(key, header.sender);
            let node = self.node_mut(key);
            node.set(flag::HANDSHAKE | flag::MEET, false);
            node.set(header.node_flags & (flag::PRIMARY | flag::REPLICA), true);
            tracing::info!("The node {} has joined.", header.sender);
            self.await_introduction(key);
            self.send_heartbeat(link, HeartbeatKind::Ping);
        } else if node.id != header.sender {
            // Another node now has this address. Example: the process has started again with an empty directory.
            let now_ms = self.environment.now_ms;
            let node = self.node_mut(key);
            if !node.tries_hostname {
                node.set_refused(now_ms);
            }
            node.set(flag::NO_ADDRESS, true);
            node.address.ip.clear();
            if node.hostname.is_empty() {
                node.address = NodeAddress::default();
            }
            self.close_link(key);
            (self.changes.config, self.changes.topology) = (true, true);
            return None;
        } else if node.has(flag::NO_ADDRESS) || node.address.ip.is_empty() {
            // The node was found by its hostname.
            self.set_address(key, announced_address(header, peer));
        }
        if self.node(key).introduction == Introduction::Repeating {
            self.await_introduction(key);
        }
        Some(key)
    }

    /// Updates the address of a node to the address that its ping announces.
    pub(super) fn update_address(&mut self, key: NodeKey, header: &Header, peer: &PeerAddress) {
        let address = announced_address(header, peer);
        let node = self.node(key);
        if node.address == (NodeAddress { other_port: node.address.other_port, ..address.clone() }) {
            return;
        }
        tracing::info!("The node {} has the new address {}:{}.", node.id, address.ip, address.port);
        self.set_address(key, address);
        self.close_link(key);
    }

    /// CLUSTER MEET names only one client port. So any heartbeat sets the other one.
    pub(super) fn update_other_port(&mut self, key: NodeKey, header: &Header) {
        let (address, other_port) = (&self.node(key).address, header.address.other_port);
        if address.other_port != other_port && address.port == header.address.port {
            self.set_address(key, NodeAddress { other_port, ..address.clone() });
        }
    }

    /// Sets the address of a node. If the node is the primary of this node, replication continues at the new address.
    pub(super) fn set_address(&mut self, key: NodeKey, address: NodeAddress) {
        let node = self.node_mut(key);
        node.address = address;
        node.set(flag::NO_ADDRESS, false);
        if self.my_primary() == Some(key) {
            let address = self.replication_address(self.node(key));
            self.actions.push(Action::Follow { address, origin: Origin::SameShard });
        }
        (self.changes.config, self.changes.topology) = (true, true);
    }

    // ---- forgotten nodes ----------------------------------------------------------------------------------------

    pub(super) fn is_forgotten(&self, id: &NodeId) -> bool {
        self.forgotten.contains_key(id)
    }

    pub(super) fn forget_expired(&mut self) {
        let now_ms = self.environment.now_ms;
        self.forgotten.retain(|_, until_ms| *until_ms > now_ms);
    }

    /// Removes the nodes that were removed on another node with CLUSTER FORGET.
    pub(super) fn forget_as_told(&mut self, extensions: &Extensions) {
        for (id, seconds) in &extensions.forgotten {
            let key = self.find(id).filter(|key| *key != self.myself && Some(*key) != self.my_primary());
            // Keep a node that is both known and on the forgotten list: an operator has added it again.
            if let Some(key) = key.filter(|_| *seconds > 0 && !self.is_forgotten(id)) {
                self.forget(key, (*seconds).min(FORGET_SECONDS_MAX) * 1000);
            }
        }
    }

    pub(super) fn forget(&mut self, key: NodeKey, duration_ms: u64) {
        let id = self.node(key).id;
        tracing::info!("The node {id} was removed from the cluster.");
        self.forgotten.insert(id, self.environment.now_ms.saturating_add(duration_ms));
        self.remove_node(key);
    }
}

/// Returns the address of the sender. If the header announces no IP address, uses the IP address of the connection.
fn announced_address(header: &Header, peer: &PeerAddress) -> NodeAddress {
    let ip = if header.address.ip.is_empty() { &peer.remote_ip } else { &header.address.ip };
    NodeAddress { ip: ip.clone(), ..header.address.clone() }
}
