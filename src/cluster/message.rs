//! The messages of the cluster bus. `wire` converts them to bytes.

use std::sync::Arc;

use super::data_claims::DataClaim;
use super::in_sync_set::InSyncSet;
use super::in_sync_votes::{Confirmation, OpenVote};
use super::moves::records::MoveRecord;
use super::moves::{Answer, MoveName};
use super::node::{ClientView, NodeAddress, Profile};
use super::node_id::NodeId;
use super::position::ReplicationId;
use super::voters::Voting;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::types::peer::Product;

/// Bits of [`Header::message_flags`].
pub mod message_flag {
    /// The sender has paused writes for a manual failover, so `offset` does not change.
    pub const PAUSED: u8 = 1;
    /// Vote for the sender even if its primary works (manual failover).
    pub const FORCE_VOTE: u8 = 2;
    /// The sender understands extensions.
    pub const EXTENSIONS: u8 = 4;
}

/// Bits of [`Header::cairn_flags`]. Redis and Valkey send none, and ignore them.
pub mod cairn_flag {
    /// Each node sends these bits. Without them, Cairn 0.4 sends it no in-sync sets and no records of moves.
    pub const ALWAYS: u8 = 1 | 32;
    /// The sender still counts votes.
    pub const ASKS_FOR_VOTES: u8 = 2;
    /// The sender cannot win its election without the vote of its primary.
    pub const HANDOVER: u8 = 4;
    /// The sender may have lost writes that it has acknowledged.
    pub const LACKS_WRITES: u8 = 8;
    /// A majority has confirmed the in-sync set of the sender.
    pub const SET_CONFIRMED: u8 = 16;
    /// The sender follows a stored list of voters. See `voters`.
    pub const GROUPS: u8 = 64;
    /// The sender is a replica that cannot take over now.
    pub const DECLINES_TAKEOVER: u8 = 128;
}

/// What a node says about itself in each message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub sender: NodeId,
    /// The highest epoch that the sender knows.
    pub current_epoch: u64,
    /// Epoch of the slots. A replica sends the epoch and the slots of its primary.
    pub config_epoch: u64,
    pub slots: Arc<SlotSet>,
    /// Replication offset.
    pub offset: u64,
    /// The primary of the sender, if it is a replica.
    pub primary: Option<NodeId>,
    /// The ip is empty if the receiver must use the address of the connection.
    pub address: NodeAddress,
    /// Bits of [`node::flag`](super::node::flag).
    pub node_flags: u16,
    pub cluster_is_ok: bool,
    pub message_flags: u8,
    pub product: Product,
    /// Bits of [`cairn_flag`].
    pub cairn_flags: u8,
}

impl Header {
    pub fn has(&self, cairn_flag: u8) -> bool {
        self.cairn_flags & cairn_flag != 0
    }

    pub fn understands_extensions(&self) -> bool {
        self.message_flags & message_flag::EXTENSIONS != 0
    }
}

/// What the sender knows about another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEntry {
    pub id: NodeId,
    /// Unix times in seconds.
    pub ping_sent_s: u32,
    pub pong_received_s: u32,
    pub address: NodeAddress,
    pub flags: u16,
}

/// Optional information of a node about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    pub hostname: Option<String>,
    pub human_name: Option<String>,
    /// Nodes that were removed with CLUSTER FORGET. The number is the time in seconds in which nobody may add the node
    /// again.
    pub forgotten: Vec<(NodeId, u64)>,
    pub shard_id: Option<NodeId>,
    /// Only in heartbeats from a primary to its Cairn replicas.
    pub open_slots: Vec<OpenSlot>,
    /// True if the sender has `appendonly no`. Only in heartbeats to Cairn nodes.
    pub has_no_log: bool,
    /// Only in heartbeats to Cairn nodes.
    pub announcement: Announcement,
    /// True if the sender stops, and the receiver must replace it by a manual failover.
    pub asks_for_takeover: bool,
    /// Only in heartbeats to Cairn nodes, as the next two fields.
    pub in_sync_sets: Vec<InSyncSet>,
    pub confirmation: Option<Confirmation>,
    /// Only in the heartbeat before a vote, and around a change of the voters.
    pub open_votes: Vec<OpenVote>,
    /// Only in heartbeats to Cairn nodes of the same shard.
    pub data_claim: Option<DataClaim>,
    /// Only in heartbeats from a primary to its Cairn replicas, and to the other side of a move. A source that is in
    /// doubt sends its record to all Cairn nodes.
    pub move_records: Vec<MoveRecord>,
    /// Only in the pong after a ping with records.
    pub move_answers: Vec<(MoveName, Answer)>,
    /// Only in heartbeats to Cairn and Valkey.
    pub for_clients: ClientView,
    /// Only in heartbeats to Cairn nodes, as the next field.
    pub profile: Option<Profile>,
    /// `None` if the primaries have always voted.
    pub voting: Option<StoredVoting>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVoting {
    pub voting: Voting,
    /// False if the sender could not write it to its disk.
    pub is_stored: bool,
}

/// What a node says about its data. See `current_replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    /// The history to which [`Header::offset`] belongs. `None` on a replica that has not synced with its primary.
    pub replication_id: Option<ReplicationId>,
    /// The replicas that have all writes of the sender, except those of the last tenths of a second.
    pub current_replicas: Vec<NodeId>,
}

/// A slot whose keys are moving from the sender to `peer`, or from `peer` to the sender if `is_import` is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSlot {
    pub slot: SlotId,
    pub is_import: bool,
    pub peer: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatKind {
    Ping,
    Pong,
    /// Like a ping, but the receiver adds the sender to its cluster.
    Meet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Heartbeat {
        kind: HeartbeatKind,
        gossip: Vec<GossipEntry>,
        extensions: Box<Extensions>,
    },
    /// A majority of the voters cannot reach the node with this id.
    Fail(NodeId),
    /// A message for the subscribers of a channel.
    Publish {
        channel: Vec<u8>,
        message: Vec<u8>,
        is_sharded: bool,
    },
    /// A replica asks for a vote.
    VoteRequest,
    Vote,
    /// Tells the receiver the newest owner of some slots: `node`, with `config_epoch`.
    Update {
        node: NodeId,
        config_epoch: u64,
        slots: Arc<SlotSet>,
    },
    /// A replica asks its primary to pause writes.
    ManualFailoverStart,
    /// A type that Cairn does not use, for example a message of a module.
    Other(u16),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub header: Header,
    pub body: Body,
}

/// Number of message types that are counted in CLUSTER INFO.
pub const MESSAGE_TYPES: usize = 11;

/// The names of the types in CLUSTER INFO. The index is [`Body::type_number`].
pub const TYPE_NAMES: [&str; MESSAGE_TYPES] =
    ["ping", "pong", "meet", "fail", "publish", "auth-req", "auth-ack", "update", "mfstart", "module", "publishshard"];

impl Body {
    /// Returns the number of this type in the message header.
    pub fn type_number(&self) -> u16 {
        match self {
            Body::Heartbeat { kind: HeartbeatKind::Ping, .. } => 0,
            Body::Heartbeat { kind: HeartbeatKind::Pong, .. } => 1,
            Body::Heartbeat { kind: HeartbeatKind::Meet, .. } => 2,
            Body::Fail(_) => 3,
            Body::Publish { is_sharded: false, .. } => 4,
            Body::VoteRequest => 5,
            Body::Vote => 6,
            Body::Update { .. } => 7,
            Body::ManualFailoverStart => 8,
            Body::Publish { is_sharded: true, .. } => 10,
            Body::Other(number) => *number,
        }
    }
}
