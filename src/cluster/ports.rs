//! Chooses between the two client ports of a node: the one with TLS, and the one without. Messages of the bus do not say which is
//! which. Their first port has TLS if the bus has TLS.

use std::net::IpAddr;

use super::node::{Node, NodeAddress};
use super::state::ClusterState;

/// 0 means that the node has no such port, or that it is not known yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientPorts {
    pub tcp: u16,
    pub tls: u16,
}

impl ClientPorts {
    /// Returns the port of this kind. If there is none, returns the other port.
    pub fn port(self, has_tls: bool) -> u16 {
        if has_tls && self.tls > 0 || self.tcp == 0 { self.tls } else { self.tcp }
    }

    /// Returns both ports in the order of a bus message: [`NodeAddress::port`], then [`NodeAddress::other_port`].
    pub fn for_bus(self, bus_has_tls: bool) -> (u16, u16) {
        if bus_has_tls { (self.tls, self.tcp) } else { (self.tcp, self.tls) }
    }
}

/// The address of a node that clients get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    pub ip: String,
    pub ports: ClientPorts,
}

impl ClusterState {
    pub(super) fn ports_of(&self, node: &Node) -> ClientPorts {
        let NodeAddress { port, other_port, .. } = node.address;
        let (tcp, tls) = if self.settings.bus_has_tls { (other_port, port) } else { (port, other_port) };
        ClientPorts { tcp, tls }
    }

    pub fn client_address(&self, node: &Node) -> ClientAddress {
        let (ports, announced) = (self.ports_of(node), &node.for_clients);
        let ip = announced.ips.iter().find(|ip| ip.is_ipv6() == node.address.ip.contains(':'));
        ClientAddress {
            ip: ip.map_or_else(|| node.address.ip.clone(), IpAddr::to_string),
            ports: ClientPorts {
                tcp: announced.port.unwrap_or(ports.tcp),
                tls: announced.tls_port.unwrap_or(ports.tls),
            },
        }
    }

    /// Returns the address for replication and for atomic moves. Its `port` follows `tls-replication`.
    pub fn replication_address(&self, node: &Node) -> NodeAddress {
        NodeAddress { port: self.ports_of(node).port(self.settings.replication_has_tls), ..node.address.clone() }
    }
}
