//! What this node knows about the cluster: the nodes, the owners of all slots, the epochs, and the role of this node.
//!
//! Each of the other files of this folder handles one task and changes this state. These rules always hold, and
//! `invariants.rs` has more:
//! - `slots` and the slot sets of the nodes agree.
//! - Every node in `nodes` is in `keys_by_id`.
//! - `current_epoch` is at least as high as each epoch of a node, and never decreases, except in CLUSTER RESET HARD.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::current_replicas::ReplicaProgress;
use super::data_claims::StoredClaim;
use super::election::Election;
use super::in_sync_primary::AcksPeriod;
use super::in_sync_set::InSyncSet;
use super::in_sync_votes::OpenVote;
use super::manual_failover::ManualFailover;
use super::message::{Header, MESSAGE_TYPES, cairn_flag, message_flag};
use super::moves::Moves;
use super::moves::by_key::KeyMoves;
use super::node::{Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::own_data::OwnData;
use super::position::ShardData;
use super::settings::Settings;
use super::slot_history::SlotHistory;
use super::step::{Action, Environment, LinkId};
use super::voter_changes::VoterChange;
use super::voters::Voting;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random::Rng;
use crate::base::slot_set::SlotSet;
use crate::types::peer::Product;

/// What a step has changed. [`ClusterState::finish`] reads it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Changes {
    /// The content of nodes.conf. The next tick writes it.
    pub config: bool,
    /// Something that must survive a power failure, for example a vote. It is written to the disk before the next
    /// messages are sent.
    pub commitment: bool,
    /// True if clients need a new topology.
    pub topology: bool,
    /// Something that can change the health of the cluster. The step then computes the health again.
    pub health: bool,
}

impl Changes {
    /// Returns the flags for a change of nodes or slots. Such a change needs no immediate fsync (`commitment`), because
    /// other nodes also know it.
    pub fn visible() -> Changes {
        Changes { config: true, commitment: false, topology: true, health: true }
    }

    /// Adds the changes of `other`.
    pub fn add(&mut self, other: Changes) {
        self.config |= other.config;
        self.commitment |= other.commitment;
        self.topology |= other.topology;
        self.health |= other.health;
    }
}

/// Number of messages of each type.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageCounts {
    pub sent: [u64; MESSAGE_TYPES],
    pub received: [u64; MESSAGE_TYPES],
}

#[derive(Clone, Debug)]
pub struct ClusterState {
    pub(super) settings: Settings,
    pub(super) environment: Environment,
    pub(super) rng: Rng,
    pub(super) nodes: BTreeMap<NodeKey, Node>,
    pub(super) keys_by_id: BTreeMap<NodeId, NodeKey>,
    pub(super) myself: NodeKey,
    next_key: u32,
    next_link: u64,
    /// The node at the other end of each connection, as far as it is known.
    pub(super) links: BTreeMap<LinkId, NodeKey>,
    /// The owner of each slot.
    pub(super) slots: Vec<Option<NodeKey>>,
    /// Slots whose owner no longer claims them. Any other node may claim them.
    pub(super) unclaimed: SlotSet,
    pub(super) moves: Moves,
    pub(super) key_moves: KeyMoves,
    pub(super) slot_history: SlotHistory,
    /// True if this node has learned its IP address from a connection since it started.
    pub(super) knows_own_address: bool,
    pub(super) current_epoch: u64,
    /// The epoch in which this node voted last.
    pub(super) last_vote_epoch: u64,
    pub(super) is_ok: bool,
    /// Number of primaries with slots.
    pub(super) shard_count: usize,
    pub(super) voting: Voting,
    pub(super) voter_change: VoterChange,
    /// Time for which this primary has been unable to write its log, since its disk had room.
    pub(super) unwritable_ms: u64,
    /// False if no node is suspected. Then gossip need not search for suspected nodes.
    pub(super) has_suspects: bool,
    /// True if a failed primary has slots.
    pub(super) has_failed_owners: bool,
    /// Time at which the health must be computed again, even if nothing else changes.
    pub(super) health_deadline_ms: u64,
    /// The next gossip begins with this node.
    pub(super) gossip_cursor: NodeKey,
    /// Time of the first step.
    pub(super) started_ms: u64,
    /// Time when this node last announced its slots to all nodes. Answers to earlier pings do not permit writes.
    pub(super) claimed_ms: u64,
    /// Time until which no replica can replace this node, according to the last permission to write. New voters that
    /// have not answered yet end that permission, but this time stays valid.
    pub(super) unrivaled_until_ms: u64,
    /// Time when this node last could not reach a majority.
    pub(super) minority_ms: u64,
    /// Time when a replica of this node last replaced it, or 0.
    pub(super) replaced_ms: u64,
    /// Another replica of the same primary, if the current step has found that it is a primary now.
    pub(super) promoted_sibling: Option<NodeKey>,
    pub(super) election: Election,
    pub(super) manual_failover: ManualFailover,
    pub(super) replica_progress: ReplicaProgress,
    /// The last set that each node has announced as a primary with `replica-acks`.
    pub(super) in_sync_sets: BTreeMap<NodeId, InSyncSet>,
    /// At most one vote for each candidate.
    pub(super) open_votes: Vec<OpenVote>,
    pub(super) acks_period: Option<AcksPeriod>,
    pub(super) own_data: OwnData,
    /// True from the return to a forgotten role until the data is complete. See `forgotten_role`.
    pub(super) has_resumed_role: bool,
    /// The position from the start of this node, until it is proven.
    pub(super) stored_claim: Option<StoredClaim>,
    /// The last advice that this node has logged for the operator, and the time at which it may log this text again.
    pub(super) last_advice: Option<(String, u64)>,
    /// Time when this node last replaced its primary, or 0.
    pub(super) promoted_ms: u64,
    /// Removed nodes, each with a Unix time in milliseconds. Before this time, nobody may add the node again.
    pub(super) forgotten: BTreeMap<NodeId, u64>,
    /// True if a saved change is not in nodes.conf itself yet. That file is replaced at most once a second.
    pub(super) has_recent_config: bool,
    pub(super) tick_count: u64,
    /// Received messages of this type are ignored, for tests.
    pub(super) dropped_type: Option<u16>,
    pub(super) message_counts: MessageCounts,
    pub(super) changes: Changes,
    pub(super) actions: Vec<Action>,
}

impl ClusterState {
    /// Creates the state of a new node, which knows only itself.
    pub fn new(settings: Settings, seed: u64) -> ClusterState {
        let mut rng = Rng::from_seed(seed);
        let id = NodeId::random(&mut rng);
        ClusterState::with_id(settings, rng, id)
    }

    pub(super) fn with_id(settings: Settings, rng: Rng, id: NodeId) -> ClusterState {
        let mut state = ClusterState {
            settings,
            environment: Environment::default(),
            rng,
            nodes: BTreeMap::new(),
            keys_by_id: BTreeMap::new(),
            myself: NodeKey(0),
            next_key: 0,
            next_link: 0,
            links: BTreeMap::new(),
            slots: vec![None; SLOT_COUNT],
            unclaimed: SlotSet::default(),
            moves: Moves::default(),
            key_moves: KeyMoves::default(),
            slot_history: SlotHistory::default(),
            knows_own_address: false,
            current_epoch: 0,
            last_vote_epoch: 0,
            is_ok: false,
            shard_count: 0,
            voting: Voting::default(),
            voter_change: VoterChange::default(),
            unwritable_ms: 0,
            has_suspects: false,
            has_failed_owners: false,
            health_deadline_ms: u64::MAX,
            gossip_cursor: NodeKey(0),
            started_ms: 0,
            claimed_ms: 0,
            unrivaled_until_ms: 0,
            minority_ms: 0,
            replaced_ms: 0,
            promoted_sibling: None,
            election: Election::default(),
            manual_failover: ManualFailover::default(),
            replica_progress: ReplicaProgress::default(),
            in_sync_sets: BTreeMap::new(),
            open_votes: Vec::new(),
            acks_period: None,
            own_data: OwnData::Complete,
            has_resumed_role: false,
            stored_claim: None,
            last_advice: None,
            promoted_ms: 0,
            forgotten: BTreeMap::new(),
            has_recent_config: false,
            tick_count: 0,
            dropped_type: None,
            message_counts: MessageCounts::default(),
            changes: Changes::visible(),
            actions: Vec::new(),
        };
        state.myself = state.add_node(Node::new(id, flag::MYSELF | flag::PRIMARY, 0));
        state.apply_settings();
        state
    }

    /// Replaces the settings after CONFIG SET.
    pub fn set_settings(&mut self, settings: Settings) {
        if self.settings != settings {
            let stored_doubt = self.must_store_doubt();
            let has_new_port = self.settings.replication_has_tls != settings.replication_has_tls;
            self.settings = settings;
            self.changes.commitment |= self.must_store_doubt() != stored_doubt;
            self.apply_settings();
            if let Some(primary) = self.my_primary().filter(|_| has_new_port && self.started_ms > 0) {
                self.set_address(primary, self.node(primary).address.clone());
            }
        }
    }

    fn apply_settings(&mut self) {
        let settings = self.settings.clone();
        let node = self.node_mut(self.myself);
        let known_ip = std::mem::take(&mut node.address.ip);
        node.address = settings.announced;
        if node.address.ip.is_empty() {
            node.address.ip = known_ip;
        }
        (node.hostname, node.human_name) = (settings.hostname, settings.human_name);
        node.for_clients = settings.for_clients;
        node.profile.is_witness = settings.is_witness;
        (node.profile.standalone_ports, node.profile.sentinel_ports) =
            (settings.standalone_ports, settings.sentinel_ports);
        node.set(flag::NO_FAILOVER, settings.no_failover);
        self.changes.add(Changes::visible());
    }

    /// Tells the other nodes which shared values this node has.
    pub fn set_shared_digest(&mut self, digest: u64) {
        self.node_mut(self.myself).profile.shared_digest = digest;
    }

    // ---- nodes --------------------------------------------------------------------------------------------------

    pub fn node(&self, key: NodeKey) -> &Node {
        &self.nodes[&key]
    }

    pub(super) fn node_mut(&mut self, key: NodeKey) -> &mut Node {
        self.nodes.get_mut(&key).expect("the key of a known node")
    }

    pub fn myself(&self) -> &Node {
        self.node(self.myself)
    }

    pub fn my_key(&self) -> NodeKey {
        self.myself
    }

    pub fn nodes(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.nodes.iter().map(|(key, node)| (*key, node))
    }

    /// Returns the keys of the nodes that match `filter`.
    pub(super) fn keys_of(&self, filter: impl Fn(&Node) -> bool) -> Vec<NodeKey> {
        self.nodes().filter(|(_, node)| filter(node)).map(|(key, _)| key).collect()
    }

    pub fn find(&self, id: &NodeId) -> Option<NodeKey> {
        self.keys_by_id.get(id).copied()
    }

    /// Returns the primary of this node, if it is a replica.
    pub fn my_primary(&self) -> Option<NodeKey> {
        self.myself().primary
    }

    pub fn replicas_of(&self, primary: NodeKey) -> impl Iterator<Item = (NodeKey, &Node)> {
        self.nodes().filter(move |(_, node)| node.primary == Some(primary))
    }

    /// Returns false if this node is a replica that has not synced with its primary.
    pub fn is_synced(&self) -> bool {
        self.environment.data == ShardData::Synced
    }

    /// Returns the node that has this address for MIGRATE.
    pub fn node_at(&self, host: &[u8], port: &[u8]) -> Option<&Node> {
        let is_at = |node: &Node| {
            let for_clients = self.client_address(node);
            [(&node.address.ip, self.ports_of(node)), (&for_clients.ip, for_clients.ports)].iter().any(|(ip, ports)| {
                [*ip, &node.hostname].iter().any(|known| known.as_bytes() == host)
                    && ports.port(self.settings.bus_has_tls).to_string().as_bytes() == port
            })
        };
        self.nodes.values().find(|node| is_at(node))
    }

    /// Returns true if the bus runs. Before that, this node knows only what `nodes.conf` says.
    pub fn has_started(&self) -> bool {
        self.started_ms > 0
    }

    pub(super) fn add_node(&mut self, node: Node) -> NodeKey {
        self.note_use();
        let key = NodeKey(self.next_key);
        self.next_key += 1;
        assert_eq!(self.keys_by_id.insert(node.id, key), None, "two nodes have one id");
        self.nodes.insert(key, node);
        self.changes.config = true;
        key
    }

    /// Removes another node, with its slots and connections.
    pub(super) fn remove_node(&mut self, key: NodeKey) {
        assert_ne!(key, self.myself, "a node removes itself");
        self.replace_peer_of_moves(key);
        self.release_slots(key);
        self.key_moves.open.retain(|_, one| one.peer() != key);
        self.close_link(key);
        if let Some(inbound) = self.node(key).inbound_link {
            self.links.remove(&inbound);
        }
        let Some(node) = self.nodes.remove(&key) else { return };
        self.keys_by_id.remove(&node.id);
        self.in_sync_sets.remove(&node.id);
        self.open_votes.retain(|vote| vote.candidate != node.id);
        for other in self.nodes.values_mut() {
            other.failure_reports.retain(|report| report.reporter != key);
            other.replaced_by.take_if(|successor| *successor == key);
            if other.primary == Some(key) {
                other.primary = None;
            }
        }
        self.changes.add(Changes::visible());
    }

    /// Changes the id of a node: after a handshake to the real id, and in CLUSTER RESET HARD.
    pub(super) fn rename_node(&mut self, key: NodeKey, id: NodeId) {
        let old = std::mem::replace(&mut self.node_mut(key).id, id);
        if self.node(key).shard_id == old {
            self.node_mut(key).shard_id = id;
        }
        self.keys_by_id.remove(&old);
        assert_eq!(self.keys_by_id.insert(id, key), None, "two nodes have one id");
        self.changes.config = true;
        self.changes.topology = true;
    }

    pub(super) fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId { number: self.next_link, is_inbound: false }
    }

    /// Closes the connection that this node has opened to the node `key`. The next tick opens another one.
    pub(super) fn close_link(&mut self, key: NodeKey) {
        let node = self.node_mut(key);
        node.is_connected = false;
        if let Some(link) = node.link.take() {
            self.links.remove(&link);
            self.actions.push(Action::Disconnect(link));
        }
    }

    // ---- slots --------------------------------------------------------------------------------------------------

    pub fn owner(&self, slot: SlotId) -> Option<NodeKey> {
        self.slots[slot.index()]
    }

    pub fn is_mine(&self, slot: SlotId) -> bool {
        self.owner(slot) == Some(self.myself)
    }

    /// Returns true if this node is a primary that serves keys. A new primary does so before it owns its first slot.
    pub fn has_slots_or_imports(&self) -> bool {
        self.myself().has_slots()
            || self.myself().is_primary() && (self.key_moves.imports().next().is_some() || self.has_atomic_import())
    }

    /// Sets the owner of a slot. `None` means that the slot has no owner.
    pub(super) fn set_owner(&mut self, slot: SlotId, owner: Option<NodeKey>) {
        let before = std::mem::replace(&mut self.slots[slot.index()], owner);
        if before == owner {
            return;
        }
        if let Some(node) = before.map(|key| self.node_mut(key)) {
            assert!(Arc::make_mut(&mut node.slots).remove(slot), "the old owner lacks {slot:?}");
            node.slot_count -= 1;
        }
        if let Some(key) = owner {
            // After its first slot, a node may receive replicas of other primaries.
            let attracts_replicas = self.node(key).slot_count == 0 && self.nodes.values().any(Node::is_replica);
            let node = self.node_mut(key);
            assert!(Arc::make_mut(&mut node.slots).insert(slot), "{slot:?} has two owners");
            node.slot_count += 1;
            node.set(flag::MIGRATE_TO, node.has(flag::MIGRATE_TO) || attracts_replicas);
        }
        if owner == Some(self.myself) {
            self.key_moves.clear_inherited(slot);
        }
        if let Some(old) = before {
            self.note_lost_slot(old, owner);
        }
        self.unclaimed.remove(slot);
        self.changes.add(Changes::visible());
    }

    pub(super) fn release_slots(&mut self, key: NodeKey) {
        let slots = self.node(key).slots.clone();
        slots.iter().for_each(|slot| self.set_owner(slot, None));
    }

    // ---- roles --------------------------------------------------------------------------------------------------

    /// Makes a node a replica of `primary`. `None` is a primary that this node does not know.
    pub(super) fn set_replica(&mut self, key: NodeKey, primary: Option<NodeKey>) {
        if key == self.myself && self.myself().is_primary() {
            self.slot_history.primary_until_ms = self.environment.unix_ms;
        }
        let node = self.node_mut(key);
        node.set(flag::PRIMARY | flag::MIGRATE_TO, false);
        node.set(flag::REPLICA, true);
        node.replaced_by = None;
        let before = std::mem::replace(&mut node.primary, primary);
        if let Some(primary) = primary {
            let shard_id = self.node(primary).shard_id;
            self.node_mut(primary).set(flag::MIGRATE_TO, true);
            if key == self.myself {
                self.enter_shard(shard_id);
            } else {
                self.node_mut(key).shard_id = shard_id;
            }
        }
        self.on_replica_left(key, before);
        self.changes.add(Changes::visible());
    }

    /// Makes a node a primary. Its slots do not change.
    pub(super) fn set_primary(&mut self, key: NodeKey) {
        if self.node(key).is_primary() {
            return;
        }
        let is_other = key != self.myself;
        if !is_other {
            self.slot_history.primary_since_ms = self.environment.unix_ms;
        }
        let node = self.node_mut(key);
        node.set(flag::REPLICA, false);
        node.set(flag::PRIMARY, true);
        let before = node.primary.take();
        // A replica also becomes a primary by CLUSTER RESET, but then it gets no higher epoch.
        if let Some(old) = before.filter(|old| self.node(key).is_newer_in_shard_of(self.node(*old))) {
            self.node_mut(old).replaced_by = Some(key);
            if old == self.myself {
                self.replaced_ms = self.environment.now_ms;
            }
        }
        if before.is_some() && before == self.my_primary() {
            self.promoted_sibling = Some(key);
        }
        if before.is_some() && is_other {
            self.node_mut(key).set(flag::MIGRATE_TO, true);
        }
        self.on_replica_left(key, before);
        self.changes.add(Changes::visible());
    }

    fn on_replica_left(&mut self, replica: NodeKey, primary: Option<NodeKey>) {
        let has_left = |key: &NodeKey| self.nodes.contains_key(key) && self.node(replica).primary != Some(*key);
        let Some(key) = primary.filter(has_left) else { return };
        self.note_left_primary(replica, key);
        if self.replicas_of(key).next().is_none() {
            self.node_mut(key).set(flag::MIGRATE_TO, false);
        }
    }

    // ---- messages -----------------------------------------------------------------------------------------------

    pub(super) fn count_sent(&mut self, number: u16, count: u64) {
        if let Some(counter) = self.message_counts.sent.get_mut(usize::from(number)) {
            *counter += count;
        }
    }

    /// Counts a received message. Invalid ones are counted, too.
    pub fn count_received(&mut self, number: u16) {
        if let Some(counter) = self.message_counts.received.get_mut(usize::from(number)) {
            *counter += 1;
        }
    }

    /// Returns the header of the next message.
    pub(super) fn header(&self) -> Header {
        let myself = self.myself();
        let primary = myself.primary.and_then(|key| self.nodes.get(&key));
        let slots_of = if myself.is_replica() { primary.unwrap_or(myself) } else { myself };
        Header {
            sender: myself.id,
            current_epoch: self.current_epoch,
            config_epoch: slots_of.config_epoch,
            slots: self.claimed_slots(slots_of),
            offset: self.environment.announced_offset(),
            primary: primary.filter(|_| myself.is_replica()).map(|node| node.id),
            address: NodeAddress { ip: self.settings.announced.ip.clone(), ..myself.address.clone() },
            node_flags: myself.flags,
            cluster_is_ok: self.is_ok,
            message_flags: message_flag::EXTENSIONS,
            product: Product::Cairn,
            cairn_flags: self.cairn_flags(),
        }
    }

    fn cairn_flags(&self) -> u8 {
        let flags = [
            (cairn_flag::ASKS_FOR_VOTES, self.election.is_asking()),
            (cairn_flag::HANDOVER, self.election.is_handover()),
            (cairn_flag::LACKS_WRITES, self.announces_lack_of_writes()),
            (cairn_flag::DECLINES_TAKEOVER, self.declines_takeover()),
            (cairn_flag::SET_CONFIRMED, self.is_set_confirmed()),
        ];
        let fixed = cairn_flag::ALWAYS | cairn_flag::GROUPS;
        flags.iter().filter(|(_, is_set)| *is_set).fold(fixed, |flags, (bit, _)| flags | bit)
    }
}
