//! One node of the cluster, as this node sees it.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use super::data_claims::ReceivedClaim;
use super::in_sync_votes::Confirmations;
use super::message::{Announcement, cairn_flag};
use super::node_id::NodeId;
use super::ports::ClientPorts;
use super::step::LinkId;
use super::voters::{Ballot, VotersVersion};
use crate::base::slot_set::SlotSet;
use crate::types::peer::Product;

/// Bits of [`Node::flags`], as in messages.
pub mod flag {
    pub const PRIMARY: u16 = 1;
    pub const REPLICA: u16 = 2;
    /// This node cannot reach the node with this flag. Other nodes may still reach it.
    pub const SUSPECTED: u16 = 4;
    /// A majority of the voters cannot reach the node.
    pub const FAILED: u16 = 8;
    pub const MYSELF: u16 = 16;
    /// The id of the node is not known yet.
    pub const HANDSHAKE: u16 = 32;
    /// The address of the node is not known.
    pub const NO_ADDRESS: u16 = 64;
    /// Each connection to the node must begin with a MEET, until the node answers.
    pub const MEET: u16 = 128;
    /// If this primary loses its last replica, a replica of another primary may move to it.
    pub const MIGRATE_TO: u16 = 256;
    /// A replica that never tries to become the primary by itself.
    pub const NO_FAILOVER: u16 = 512;
    /// The node understands extensions.
    pub const EXTENSIONS: u16 = 1024;
    /// The node accepts a short header for published messages. Cairn sets this flag only in messages to Valkey, so a
    /// node with this flag is Valkey.
    pub const SHORT_HEADER: u16 = 2048;
    /// Only in the header of a message of Valkey 9.1 or later: the sender has marked its primary as failed.
    pub const PRIMARY_FAILED: u16 = 8192;
}

/// Identifies a node in this process. Unlike the id, the key is known from the beginning and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeKey(pub u32);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAddress {
    pub ip: String,
    /// Port for clients. If the cluster bus uses TLS, this is the TLS port.
    pub port: u16,
    /// The plain port if the bus uses TLS, otherwise the TLS port. 0 if there is none.
    pub other_port: u16,
    pub bus_port: u16,
}

/// Progress of the handshake in the other direction. A node that has answered the handshake of this node may still not
/// know this node, because its own handshake can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Introduction {
    Complete,
    /// If the other node has no connection to this node at `deadline_ms`, the other node gets another MEET.
    Unconfirmed {
        deadline_ms: u64,
    },
    /// The next connection begins with a MEET.
    Repeating,
}

/// Report of a voter that it cannot reach a node.
#[derive(Clone, Copy, Debug)]
pub struct FailureReport {
    pub reporter: NodeKey,
    pub time_ms: u64,
}

/// What a node announces only for clients: `cluster-announce-client-*` and `availability-zone`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientView {
    /// At most one address of each family.
    pub ips: Vec<IpAddr>,
    pub port: Option<u16>,
    pub tls_port: Option<u16>,
    pub zone: Option<String>,
}

/// What a node announces only to Cairn nodes. It is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// `cluster-witness`
    pub is_witness: bool,
    /// True if the disk of the log is nearly full, or the log has failed.
    pub has_little_space: bool,
    /// True if all nodes must route the requests of `standalone-port`. See [`ClusterState::check_routing`].
    ///
    /// [`ClusterState::check_routing`]: super::ClusterState::check_routing
    pub needs_routing: bool,
    pub standalone_ports: ClientPorts,
    pub sentinel_ports: ClientPorts,
    /// See [`SharedValues::digest`](super::shared::SharedValues::digest).
    pub shared_digest: u64,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: NodeId,
    pub flags: u16,
    pub address: NodeAddress,
    pub for_clients: ClientView,
    pub profile: Profile,
    pub hostname: String,
    pub human_name: String,
    /// A primary and its replicas have the same shard id.
    pub shard_id: NodeId,
    /// The primary of a replica. `None` if it is unknown.
    pub primary: Option<NodeKey>,
    /// The replica that has replaced this primary. `None` again when the old primary has become a replica.
    pub replaced_by: Option<NodeKey>,
    pub config_epoch: u64,
    pub slots: Arc<SlotSet>,
    pub slot_count: usize,
    pub created_ms: u64,
    pub introduction: Introduction,
    /// Time of the ping that was not answered yet, or 0.
    pub ping_sent_ms: u64,
    pub pong_received_ms: u64,
    pub data_received_ms: u64,
    /// The times of all pings on the present connection that were not answered yet. The answers arrive in the same
    /// order.
    pub unanswered_pings: VecDeque<u64>,
    /// Time of the last ping that was answered, or 0.
    pub answered_ping_ms: u64,
    /// Time when the node was last marked as failed, or a FAIL message about it was ignored. 0 if neither has happened.
    pub failed_ms: u64,
    /// Set if the flag PRIMARY_FAILED of the node is left from a failure at this time or earlier. See `forced_votes`.
    pub old_failure_ms: Option<u64>,
    /// Time when this server last voted for a replica of the node.
    pub voted_ms: u64,
    /// The epoch and the time of the last vote request of the node.
    pub vote_request: Option<(u64, u64)>,
    /// The voters and the promise that the node has on its disk.
    pub stored_voting: (VotersVersion, Ballot),
    /// Time from which this listed voter has been unable to vote.
    pub absent_since_ms: Option<u64>,
    /// Replication offset in the last message of the node.
    pub offset: u64,
    pub announcement: Announcement,
    /// Time when `announcement` last arrived.
    pub announced_ms: u64,
    /// `None` before the first heartbeat of the node.
    pub product: Option<Product>,
    /// The bits of [`cairn_flag`] in the last heartbeat of the node.
    pub cairn_flags: u8,
    pub confirmations: Confirmations,
    pub data_claim: Option<Box<ReceivedClaim>>,
    /// True if the node has announced `appendonly no`.
    pub has_no_log: bool,
    /// Time from which the node has had slots but no working replica, or 0.
    pub orphaned_since_ms: u64,
    pub failure_reports: Vec<FailureReport>,
    /// The connection that this node has opened. Pings go over it.
    pub link: Option<LinkId>,
    pub link_created_ms: u64,
    /// True if the last attempt to connect used the hostname instead of the IP address.
    pub tries_hostname: bool,
    pub is_connected: bool,
    /// The connection that the other node has opened.
    pub inbound_link: Option<LinkId>,
    pub inbound_created_ms: u64,
    /// Time from which the bus port of the node has refused connections, or another node has answered there. This
    /// happens if its process has ended.
    pub refused_since_ms: Option<u64>,
    /// The last value of `refused_since_ms` before the node had failed, or 0. It stays when the node starts again.
    pub ended_ms: u64,
}

impl Node {
    pub fn new(id: NodeId, flags: u16, now_ms: u64) -> Node {
        Node {
            id,
            flags,
            address: NodeAddress::default(),
            for_clients: ClientView::default(),
            profile: Profile::default(),
            hostname: String::new(),
            human_name: String::new(),
            shard_id: id,
            primary: None,
            replaced_by: None,
            config_epoch: 0,
            slots: Arc::default(),
            slot_count: 0,
            created_ms: now_ms,
            introduction: Introduction::Complete,
            ping_sent_ms: 0,
            pong_received_ms: 0,
            data_received_ms: 0,
            unanswered_pings: VecDeque::new(),
            answered_ping_ms: 0,
            failed_ms: 0,
            old_failure_ms: None,
            voted_ms: 0,
            vote_request: None,
            stored_voting: Default::default(),
            absent_since_ms: None,
            offset: 0,
            announcement: Announcement::default(),
            announced_ms: 0,
            product: None,
            cairn_flags: 0,
            confirmations: Confirmations::default(),
            data_claim: None,
            has_no_log: false,
            orphaned_since_ms: 0,
            failure_reports: Vec::new(),
            link: None,
            link_created_ms: 0,
            tries_hostname: false,
            is_connected: false,
            inbound_link: None,
            inbound_created_ms: 0,
            refused_since_ms: None,
            ended_ms: 0,
        }
    }

    pub fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Sets or clears `flags`. Returns true if this changes anything.
    pub fn set(&mut self, flags: u16, on: bool) -> bool {
        let before = self.flags;
        self.flags = if on { before | flags } else { before & !flags };
        self.flags != before
    }

    pub fn is_primary(&self) -> bool {
        self.has(flag::PRIMARY)
    }

    pub fn is_replica(&self) -> bool {
        self.has(flag::REPLICA)
    }

    pub fn is_failed(&self) -> bool {
        self.has(flag::FAILED)
    }

    pub fn is_suspected(&self) -> bool {
        self.has(flag::SUSPECTED)
    }

    /// Returns true if this node is in the shard of `other` and has a higher epoch.
    pub fn is_newer_in_shard_of(&self, other: &Node) -> bool {
        self.shard_id == other.shard_id && self.config_epoch > other.config_epoch
    }

    /// Returns true if the node works, and is willing and able to replace its primary.
    pub fn is_candidate(&self) -> bool {
        !self.has(flag::FAILED | flag::SUSPECTED | flag::NO_FAILOVER)
            && !self.has_announced(cairn_flag::DECLINES_TAKEOVER)
    }

    /// Returns true if a heartbeat of the node has shown this product.
    pub fn runs(&self, product: Product) -> bool {
        self.product == Some(product)
    }

    pub fn has_announced(&self, cairn_flag: u8) -> bool {
        self.cairn_flags & cairn_flag != 0
    }

    /// Returns true if the node is known to be Redis or Valkey. These have no in-sync sets and no records of moves.
    pub fn runs_other_product(&self) -> bool {
        self.product.is_some_and(|product| product != Product::Cairn)
    }

    /// Returns true if this replica may have no data: its offset is 0, and its program does not report a loss of data.
    pub fn may_be_empty(&self) -> bool {
        self.runs_other_product() && self.offset == 0
    }

    /// Records that the process of the node does not listen at its address.
    pub fn set_refused(&mut self, now_ms: u64) {
        // The last messages of a process can be read after its end. Then only a later refusal shows the end.
        self.refused_since_ms.take_if(|since_ms| *since_ms <= self.data_received_ms);
        let since_ms = *self.refused_since_ms.get_or_insert(now_ms);
        if !self.is_failed() {
            self.ended_ms = since_ms;
        }
    }

    /// Returns the last time at which the node was alive, according to its own messages or to gossip.
    pub fn heard_ms(&self) -> u64 {
        self.pong_received_ms.max(self.data_received_ms)
    }

    pub fn works(&self) -> bool {
        !self.has(flag::FAILED | flag::SUSPECTED)
    }

    /// Returns the zone of the node, or else its IP address. Nodes in one place can fail together.
    pub fn place(&self) -> &str {
        self.for_clients.zone.as_ref().unwrap_or(&self.address.ip)
    }

    /// Returns true if the node is a primary with slots.
    pub fn has_slots(&self) -> bool {
        self.is_primary() && self.slot_count > 0
    }
}
