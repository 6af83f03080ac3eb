//! The inputs of the cluster state, and the actions that follow from them.

use std::sync::Arc;

use super::current_replicas::Acknowledgements;
use super::full_disk::Disk;
use super::invariants::StepStart;
use super::message::{Body, HeartbeatKind, Message, message_flag};
use super::moves::stray_keys::StrayTask;
use super::moves::{MoveName, MoveTask, Phase};
use super::node::{Node, NodeAddress, NodeKey, flag};
use super::position::{ReplicationId, ShardData};
use super::state::ClusterState;
use crate::base::slot_set::SlotSet;
use crate::replication::takeover::Obstacle;

/// A connection of the cluster bus. Between two nodes there are two connections: each node opens one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    pub number: u64,
    /// True if the other node has opened the connection.
    pub is_inbound: bool,
}

/// What the cluster state must know about this server. Valid for one step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Environment {
    /// Unix time in milliseconds. It must never decrease.
    pub now_ms: u64,
    /// The system clock, which also gives the records of the log their times. It can jump.
    pub unix_ms: u64,
    /// The history to which `offset` belongs.
    pub replication_id: Option<ReplicationId>,
    /// Replication offset: how much of the stream this server has written or received.
    pub offset: u64,
    /// On a replica, the time since a primary last sent something. `u64::MAX` if none has since the start.
    pub replication_age_ms: u64,
    /// On a primary, always [`ShardData::Synced`].
    pub data: ShardData,
    /// True if this replica has no data set of its shard. `data` is also missing if the replica only cannot use it now.
    pub has_lost_data: bool,
    pub primary_link: PrimaryLink,
    /// The most serious reason against a takeover by this server.
    pub obstacle: Option<Obstacle>,
    pub disk: Disk,
    /// True while this primary takes its data from a server outside of the cluster.
    pub follows_source: bool,
    /// True if this node has the subscriptions of a client of `standalone-port`.
    pub has_standalone_subscribers: bool,
}

impl Environment {
    /// Returns the offset that this node announces. Returns 0 if the data does not come from the primary of this node.
    /// With offset 0, no node offers this replica to readers, and other replicas ask for votes first.
    pub(super) fn announced_offset(&self) -> u64 {
        if self.data == ShardData::Synced { self.offset } else { 0 }
    }
}

/// State of the replication link of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrimaryLink {
    /// There is no link, or the replica waits for the start of a full sync.
    #[default]
    Down,
    /// Like `Down`. The primary has ended the last link, and this replica has run all commands that were written to it.
    Drained,
    ReceivingFullSync,
    Up,
}

#[derive(Clone, Debug)]
pub enum Input {
    /// The timer, ten times a second.
    Tick,
    /// A connection that [`Action::Connect`] requested is open.
    Connected(LinkId),
    /// The other side has closed a connection, and all of its messages have arrived. [`Input::Disconnected`] follows.
    EndOfStream(LinkId),
    /// A connection was closed, or could not be opened. `refused` is true if no process listens on the port.
    Disconnected {
        link: LinkId,
        refused: bool,
    },
    Received {
        link: LinkId,
        message: Box<Message>,
        peer: PeerAddress,
    },
    /// [`Action::PauseWrites`] is in force, and no write runs any more.
    WritesPaused,
    /// The progress of the replicas. Needed before each tick, and when a replica has completed a sync.
    Acknowledgements(Acknowledgements),
}

/// The two ends of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAddress {
    pub remote_ip: String,
    pub local_ip: String,
}

/// Where a node comes from when it follows a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The node has data of the shard of this primary. See [`ShardData::Earlier`].
    SameShard,
    /// The node was a primary, and has moved all its keys away. So its next sync discards no write.
    DrainedShard,
    OtherShard,
}

/// What the caller must do after a step. The caller must keep the order of the returned actions.
#[derive(Clone, Debug)]
pub enum Action {
    /// Store the text of nodes.conf. If `sync` is true, it must be on the disk before the next votes are sent.
    SaveConfig {
        sync: bool,
    },
    /// Replace the file nodes.conf itself, and sync it. This takes longer than [`Action::SaveConfig`].
    ReplaceConfigFile,
    /// Publish [`ClusterState::topology`], and apply it to the slots.
    UpdateTopology,
    /// Connect to the bus port of a node. If `address.ip` is empty, look up the hostname.
    Connect {
        link: LinkId,
        address: NodeAddress,
        hostname: String,
    },
    Disconnect(LinkId),
    Send {
        links: Vec<LinkId>,
        message: Arc<Message>,
    },
    /// Another node has taken over these slots of this primary. Remove their keys.
    DropKeys(Box<SlotSet>),
    /// Another node has taken over these moving slots. If keys are left here, they may be the only copy. The
    /// caller must look for keys, and then call [`ClusterState::finish_exports`].
    CheckExports(Box<SlotSet>),
    /// Find or remove keys in the slots of other nodes.
    Strays(StrayTask),
    /// A replica of this node has answered a ping. Wake the clients that wait in CLUSTER SETSLOT.
    ReplicaAnswered,
    /// Become a replica of this primary, or follow it at its new address.
    Follow {
        address: NodeAddress,
        origin: Origin,
    },
    /// Stop being a replica. The data stays.
    BecomePrimary,
    /// Delay writes of clients until this time, for a manual failover.
    PauseWrites {
        until_ms: u64,
    },
    ResumeWrites,
    /// Send CLUSTER FAILOVER FORCE to the replica at this address. This replica ignores a request on the bus.
    ForceFailover(NodeAddress),
    /// Ask the replicas for their offsets, in the replication stream.
    RequestAcks,
    /// End the delay of the full syncs that have not begun.
    StartFullSyncs,
    /// Do a task of an atomic move, which is in this phase.
    Move {
        name: MoveName,
        phase: Phase,
        task: MoveTask,
    },
    /// Deliver a published message to the clients of this server.
    Deliver {
        channel: Vec<u8>,
        message: Vec<u8>,
        is_sharded: bool,
    },
}

impl ClusterState {
    /// Handles an input and returns the actions that follow from it.
    pub fn step(&mut self, environment: Environment, input: Input) -> Vec<Action> {
        self.environment = environment;
        let (start, saves_now) = (self.step_start(), matches!(input, Input::Tick));
        match input {
            Input::Tick => self.tick(),
            Input::Connected(link) => self.on_connected(link),
            Input::EndOfStream(link) => self.on_end_of_stream(link),
            Input::Disconnected { link, refused } => self.on_disconnected(link, refused),
            Input::Received { link, message, peer } => self.on_message(link, *message, &peer),
            Input::WritesPaused => self.on_writes_paused(),
            Input::Acknowledgements(acknowledgements) => self.on_acknowledgements(acknowledgements),
        }
        self.finish(start, saves_now)
    }

    /// Completes a step and returns its actions. Advances failovers, updates the cluster health, and decides if
    /// nodes.conf must be written. If `saves_now` is false, a write without fsync waits for the next tick.
    pub(super) fn finish(&mut self, start: StepStart, saves_now: bool) -> Vec<Action> {
        self.promoted_sibling = None;
        if self.is_changing_voters() || self.changes.topology {
            self.advance_voter_change();
        }
        self.advance_manual_failover();
        self.advance_election();
        self.advance_moves();
        self.update_acks_period();
        if self.changes.health {
            self.update_health();
        }
        let mut actions = std::mem::take(&mut self.actions);
        let changes = std::mem::take(&mut self.changes);
        if changes.topology {
            actions.insert(0, Action::UpdateTopology);
        }
        if changes.commitment || changes.config && saves_now {
            actions.insert(0, Action::SaveConfig { sync: changes.commitment });
            self.has_recent_config = true;
        } else {
            self.changes.config = changes.config;
        }
        self.assert_invariants(start, &actions);
        actions
    }

    fn on_message(&mut self, link: LinkId, message: Message, peer: &PeerAddress) {
        let Message { header, body } = message;
        self.count_received(body.type_number());
        if self.dropped_type == Some(body.type_number()) {
            return;
        }
        let sender = self.find_sender(link, &header.sender);
        if let Some(key) = sender {
            self.node_mut(key).data_received_ms = self.environment.now_ms;
            if !self.node(key).has(flag::HANDSHAKE) {
                self.read_epochs_and_offset(key, &header, &body);
            }
        }
        match (body, sender) {
            (Body::Heartbeat { kind, gossip, extensions }, _) => {
                self.on_heartbeat(link, sender, &header, kind, &gossip, &extensions, peer);
            }
            // Only known nodes may change anything.
            (_, None) => {}
            (Body::Fail(id), Some(_)) => self.on_fail_message(id),
            (Body::Publish { channel, message, is_sharded }, Some(_)) => {
                self.actions.push(Action::Deliver { channel, message, is_sharded });
            }
            (Body::VoteRequest, Some(sender)) => self.on_vote_request(sender, &header),
            (Body::Vote, Some(sender)) => self.on_vote(sender, &header),
            (Body::Update { node, config_epoch, slots }, Some(_)) => self.on_update(node, config_epoch, &slots),
            (Body::ManualFailoverStart, Some(sender)) => self.on_manual_failover_start(sender),
            (Body::Other(_), Some(_)) => {}
        }
    }

    /// Queues a message for one connection.
    pub(super) fn send(&mut self, link: LinkId, body: Body) {
        self.send_to_links(vec![link], body);
    }

    pub(super) fn send_to_links(&mut self, links: Vec<LinkId>, body: Body) {
        if links.is_empty() {
            return;
        }
        self.count_sent(body.type_number(), links.len() as u64);
        let mut header = self.header();
        let is_to_successor = |link| self.links.get(link).copied() == self.manual_failover.paused_for();
        if self.manual_failover.is_paused() && self.is_successor_ready() && links.iter().all(is_to_successor) {
            header.message_flags |= message_flag::PAUSED;
        }
        self.actions.push(Action::Send { links, message: Arc::new(Message { header, body }) });
    }

    /// Queues a message for all nodes that are connected and match `filter`.
    pub(super) fn broadcast(&mut self, body: Body, filter: impl Fn(NodeKey, &Node) -> bool) {
        let links = self.connected_links(filter);
        self.send_to_links(links, body);
    }

    /// Sends a pong to all matching nodes, so that they learn the new state of this node at once.
    pub(super) fn broadcast_pong(&mut self, filter: impl Fn(NodeKey, &Node) -> bool) {
        for link in self.connected_links(filter) {
            self.send_heartbeat(link, HeartbeatKind::Pong);
        }
    }

    pub(super) fn ping_replicas(&mut self) {
        for link in self.connected_links(|_, node| node.primary == Some(self.myself)) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    pub(super) fn connected_links(&self, filter: impl Fn(NodeKey, &Node) -> bool) -> Vec<LinkId> {
        let matching = self.nodes.iter().filter(|(key, node)| {
            node.is_connected && !node.has(flag::MYSELF | flag::HANDSHAKE) && filter(**key, node)
        });
        matching.filter_map(|(_, node)| node.link).collect()
    }
}
