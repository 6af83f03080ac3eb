//! Checks on the bus that an address belongs to a node now. After a node has ended, any server can get its address.

use super::ClusterState;
use super::message::HeartbeatKind;
use super::node::{Node, flag};

impl ClusterState {
    fn has_client_port_at(&self, node: &Node, ip: &str, port: u16) -> bool {
        !node.has(flag::HANDSHAKE | flag::NO_ADDRESS)
            && node.address.ip == ip
            && self.replication_address(node).port == port
    }

    /// Pings the nodes with this client port. Returns the current time, for [`ClusterState::has_answered_at`].
    pub fn ping_node_at(&mut self, ip: &str, port: u16) -> u64 {
        for link in self.connected_links(|_, node| self.has_client_port_at(node, ip, port)) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
        self.environment.now_ms
    }

    /// Returns true if the node with this client port has shared values, and so may know the key of this node.
    pub fn has_shared_values_at(&self, ip: &str, port: u16) -> bool {
        self.nodes.values().any(|node| self.has_client_port_at(node, ip, port) && node.profile.shared_digest != 0)
    }

    /// Returns true if this node has the client port, or a node that has answered a ping from `since_ms` or later.
    pub fn has_answered_at(&self, since_ms: u64, ip: &str, port: u16) -> bool {
        self.nodes().any(|(_, node)| {
            self.has_client_port_at(node, ip, port) && (node.has(flag::MYSELF) || node.answered_ping_ms >= since_ms)
        })
    }
}
