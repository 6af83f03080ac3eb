//! The part of the configuration that decides how a node behaves in the cluster, and what it tells others about itself.

use super::node::{ClientView, NodeAddress};
use super::ports::ClientPorts;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `cluster-node-timeout`
    pub node_timeout_ms: u64,
    /// `cluster-blacklist-ttl`: the time in which nobody may add a removed node again.
    pub forget_ms: u64,
    /// `cluster-replica-validity-factor`
    pub replica_validity_factor: u64,
    /// `repl-ping-replica-period`, in milliseconds
    pub replication_ping_ms: u64,
    /// `cluster-migration-barrier`
    pub migration_barrier: usize,
    /// `cluster-allow-replica-migration`
    pub allow_replica_migration: bool,
    /// `cluster-require-full-coverage`
    pub require_full_coverage: bool,
    /// `cluster-replica-no-failover`
    pub no_failover: bool,
    /// `appendonly`
    pub has_log: bool,
    /// `replica-acks`
    pub replica_acks: usize,
    /// `tls-cluster`
    pub bus_has_tls: bool,
    /// `tls-replication`
    pub replication_has_tls: bool,
    /// The address that other nodes and clients get. Its `ip` is empty if `cluster-announce-ip` is not set: then others
    /// use the address from which this node connects.
    pub announced: NodeAddress,
    /// `cluster-announce-hostname`
    pub hostname: String,
    /// `cluster-announce-human-nodename`
    pub human_name: String,
    pub for_clients: ClientView,
    /// `cluster-witness`
    pub is_witness: bool,
    pub standalone_ports: ClientPorts,
    pub sentinel_ports: ClientPorts,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            node_timeout_ms: 15_000,
            forget_ms: 60_000,
            replica_validity_factor: 10,
            replication_ping_ms: 10_000,
            migration_barrier: 1,
            allow_replica_migration: true,
            require_full_coverage: true,
            no_failover: false,
            has_log: true,
            replica_acks: 0,
            bus_has_tls: false,
            replication_has_tls: false,
            announced: NodeAddress::default(),
            hostname: String::new(),
            human_name: String::new(),
            for_clients: ClientView::default(),
            is_witness: false,
            standalone_ports: ClientPorts::default(),
            sentinel_ports: ClientPorts::default(),
        }
    }
}
