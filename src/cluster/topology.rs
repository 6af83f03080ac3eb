//! The cluster as commands of clients see it: who serves each slot. A topology is immutable. After a change, a new one
//! replaces it, so readers hold a lock only to get the `Arc`.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::coverage::Layout;
use super::message::cairn_flag;
use super::moves::MovingSlots;
use super::node::{NodeKey, flag};
use super::node_id::NodeId;
use super::ports::{ClientAddress, ClientPorts};
use super::state::ClusterState;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::slot_set::SlotSet;

/// Index of a node in [`Topology::nodes`].
pub type NodeIndex = u16;
const NO_OWNER: NodeIndex = NodeIndex::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyNode {
    pub id: NodeId,
    pub address: ClientAddress,
    /// The address at which other nodes reach its client port.
    pub peer_address: ClientAddress,
    pub hostname: String,
    pub is_failed: bool,
    pub shard_id: NodeId,
    pub has_standalone_port: bool,
    pub is_replica: bool,
    /// False for Redis, Valkey and Cairn 0.4. `None` before the first heartbeat of the node.
    pub has_shard_sessions: Option<bool>,
}

/// The node that runs the requests of `standalone-port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Primary<'t> {
    Myself,
    Other(&'t TopologyNode),
    /// Some slots have no owner.
    Unknown,
    /// This node is in no cluster yet.
    NoCluster,
    /// There is no single such node: each node sends each request to the shard of its keys. See `net/routing`.
    Routed,
}

/// Who serves a slot, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotOwner {
    Nobody,
    Myself,
    /// This node is a replica of the owner.
    MyPrimary,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    nodes: Vec<TopologyNode>,
    owners: Box<[NodeIndex; SLOT_COUNT]>,
    migrating_to: BTreeMap<SlotId, NodeIndex>,
    importing_from: BTreeMap<SlotId, NodeIndex>,
    /// The nodes with slots, in the order of their first slots.
    primaries: Vec<NodeIndex>,
    is_covered: bool,
    is_routed: bool,
    whole_slots: OnceLock<Box<SlotSet>>,
    myself: NodeIndex,
    my_primary: Option<NodeIndex>,
    /// The slots of atomic moves.
    pub moving: Box<MovingSlots>,
    /// False if the cluster serves no commands with keys.
    pub is_ok: bool,
}

impl Topology {
    pub fn owner(&self, slot: SlotId) -> SlotOwner {
        match self.owners[slot.index()] {
            NO_OWNER => SlotOwner::Nobody,
            owner if owner == self.myself => SlotOwner::Myself,
            owner if Some(owner) == self.my_primary => SlotOwner::MyPrimary,
            _ => SlotOwner::Other,
        }
    }

    pub fn primary(&self) -> Primary<'_> {
        match *self.primaries {
            _ if self.is_routed => Primary::Routed,
            [] if self.nodes.len() == 1 => Primary::NoCluster,
            [owner] if self.is_covered && owner == self.myself => Primary::Myself,
            [owner] if self.is_covered => Primary::Other(&self.nodes[usize::from(owner)]),
            _ => Primary::Unknown,
        }
    }

    pub fn nodes(&self) -> &[TopologyNode] {
        &self.nodes
    }

    pub fn myself(&self) -> NodeIndex {
        self.myself
    }

    /// Returns the nodes with slots, in the order of their first slots.
    pub fn primaries(&self) -> &[NodeIndex] {
        &self.primaries
    }

    /// Returns the node of a shard that has slots, or else one that is no replica, or else any.
    pub fn primary_of_shard(&self, shard_id: NodeId) -> Option<NodeIndex> {
        let is_member = |at: &NodeIndex| self.nodes[usize::from(*at)].shard_id == shard_id;
        let rank = |at: &NodeIndex| (self.nodes[usize::from(*at)].is_replica, self.nodes[usize::from(*at)].is_failed);
        let other = || (0..self.nodes.len() as NodeIndex).filter(is_member).min_by_key(rank);
        self.primaries.iter().copied().find(is_member).or_else(other)
    }

    /// Returns true if each slot has an owner.
    pub fn is_covered(&self) -> bool {
        self.is_covered
    }

    pub fn owns_all_slots(&self) -> bool {
        self.is_covered && self.primaries == [self.myself]
    }

    /// Returns true if all nodes of all shards serve `standalone-port`. So none of them runs Redis or Valkey.
    pub fn has_standalone_port(&self) -> bool {
        let is_serving = |node: &TopologyNode| node.has_standalone_port;
        let has_data = |node: &&TopologyNode| {
            self.primaries.iter().any(|primary| self.nodes[usize::from(*primary)].shard_id == node.shard_id)
        };
        self.nodes.iter().any(is_serving) && self.nodes.iter().filter(has_data).all(is_serving)
    }

    /// Returns true if the shard of this node has another node.
    pub fn has_replica(&self) -> bool {
        let own = &self.nodes[usize::from(self.myself)];
        self.nodes.iter().any(|node| node.shard_id == own.shard_id && node.id != own.id)
    }

    /// Returns this node if it has slots, or else its primary, or else the first node with slots.
    pub fn nearest_primary(&self) -> Option<NodeIndex> {
        let own = self.my_primary.unwrap_or(self.myself);
        self.primaries.contains(&own).then_some(own).or(self.primaries.first().copied())
    }

    #[inline]
    pub fn owner_index(&self, slot: SlotId) -> Option<NodeIndex> {
        Some(self.owners[slot.index()]).filter(|owner| *owner != NO_OWNER)
    }

    pub fn index_of(&self, id: NodeId) -> Option<NodeIndex> {
        self.nodes.iter().position(|node| node.id == id).map(|at| at as NodeIndex)
    }

    /// Returns true if this node owns the slot, and has all its keys.
    pub fn has_whole_slot(&self, slot: SlotId) -> bool {
        self.owners[slot.index()] == self.myself
            && !self.moving.held.contains(slot)
            && !self.migrating_to.contains_key(&slot)
    }

    /// Returns the slots for which this node answers in a request to all shards. It still shows the keys of a held slot,
    /// so they must not count on their new owner, too. Both nodes of an open slot show their part of its keys.
    pub fn counted_slots(&self, includes_open: bool) -> SlotSet {
        let open = self.migrating_to.keys().copied().filter(|_| includes_open);
        let mut slots = self.whole_slots();
        slots.extend(self.moving.held.iter().chain(open).filter(|slot| self.owners[slot.index()] == self.myself));
        slots
    }

    /// Returns true if a slot is leaving this node, or if its keys are moving to this node one by one.
    pub fn has_moving_slot(&self) -> bool {
        !self.migrating_to.is_empty() || !self.importing_from.is_empty() || !self.moving.leaving.is_empty()
    }

    /// Returns the slots for which [`Topology::has_whole_slot`] is true.
    pub fn whole_slots(&self) -> SlotSet {
        self.whole_slots
            .get_or_init(|| Box::new(SlotId::all().filter(|slot| self.has_whole_slot(*slot)).collect()))
            .as_ref()
            .clone()
    }

    /// Returns true if this node or its primary owns the slot.
    pub fn is_in_my_shard(&self, slot: SlotId) -> bool {
        matches!(self.owner(slot), SlotOwner::Myself | SlotOwner::MyPrimary)
    }

    pub fn owner_node(&self, slot: SlotId) -> Option<&TopologyNode> {
        self.nodes.get(usize::from(self.owners[slot.index()]))
    }

    /// Returns the node to which the keys of a slot are moving from this node or from its primary.
    pub fn migrating_to(&self, slot: SlotId) -> Option<&TopologyNode> {
        self.migrating_to.get(&slot).map(|node| &self.nodes[usize::from(*node)])
    }

    pub fn is_importing(&self, slot: SlotId) -> bool {
        self.importing_from.contains_key(&slot)
    }

    pub fn is_replica(&self) -> bool {
        self.my_primary.is_some()
    }

    pub fn node(&self, id: NodeId) -> Option<&TopologyNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the nodes that announce another address to clients than to the other nodes.
    pub fn nodes_with_two_addresses(&self) -> impl Iterator<Item = &TopologyNode> {
        self.nodes.iter().filter(|node| node.address != node.peer_address)
    }

    pub fn layout(&self) -> Layout {
        let id_of = |index: NodeIndex| self.nodes.get(usize::from(index)).map(|node| node.id);
        let (mut shards, mut slots) = (BTreeMap::<NodeId, SlotSet>::new(), SlotId::all());
        for run in self.owners.chunk_by(|one, next| one == next) {
            let of_run = slots.by_ref().take(run.len());
            match id_of(run[0]) {
                Some(owner) => shards.entry(owner).or_default().extend(of_run),
                None => of_run.for_each(drop),
            }
        }
        let myself = id_of(self.myself).expect("a node knows itself");
        let primary = self.my_primary.and_then(id_of).unwrap_or(myself);
        Layout {
            served: shards.get(&primary).map(|slots| slots.without(&self.moving.held)).unwrap_or_default(),
            shards,
            myself,
            primary,
            migrating: self.migrating_to.iter().filter_map(|(slot, node)| Some((*slot, id_of(*node)?))).collect(),
            importing: self.importing_from.keys().copied().collect(),
        }
    }
}

impl ClusterState {
    /// Called at each tick. Nodes with several shards keep their subscribers, and get messages through the bus. A
    /// subscriber cannot move to the primary without a gap. So all nodes go on routing after the second shard has left,
    /// until the other nodes have no subscribers.
    pub(super) fn check_routing(&mut self) {
        let myself = self.myself();
        let keeps_subscribers = self.environment.has_standalone_subscribers && !myself.has_slots();
        let needs_routing = myself.profile.standalone_ports != ClientPorts::default()
            && (self.has_several_shards() || keeps_subscribers && self.is_routing_needed());
        let needed = std::mem::replace(&mut self.node_mut(self.myself).profile.needs_routing, needs_routing);
        self.changes.topology |= needed != needs_routing;
    }

    fn has_several_shards(&self) -> bool {
        self.nodes().filter(|(_, node)| node.has_slots()).nth(1).is_some()
    }

    fn is_routing_needed(&self) -> bool {
        self.nodes().any(|(_, node)| node.profile.needs_routing && !node.is_failed())
    }

    pub fn topology(&self) -> Topology {
        let known: Vec<NodeKey> = self.nodes.keys().copied().collect();
        let index = |key: NodeKey| known.binary_search(&key).map_or(NO_OWNER, |at| at as NodeIndex);
        let mut owners = Box::new([NO_OWNER; SLOT_COUNT]);
        // Most slots have the same owner as the slot before them.
        let mut last = (None, NO_OWNER);
        for (owner, key) in owners.iter_mut().zip(&self.slots) {
            if *key != last.0 {
                last = (*key, key.map_or(NO_OWNER, index));
            }
            *owner = last.1;
        }
        let indexed = |(slot, key)| (slot, index(key));
        let view = |key: &NodeKey| {
            let node = self.node(*key);
            TopologyNode {
                id: node.id,
                address: self.client_address(node),
                peer_address: ClientAddress { ip: node.address.ip.clone(), ports: self.ports_of(node) },
                hostname: node.hostname.clone(),
                is_failed: node.is_failed(),
                shard_id: node.shard_id,
                has_standalone_port: node.profile.standalone_ports != ClientPorts::default(),
                is_replica: node.is_replica(),
                has_shard_sessions: match *key == self.myself {
                    true => Some(true),
                    false => node.product.map(|_| node.has_announced(cairn_flag::GROUPS)),
                },
            }
        };
        let (mut primaries, mut is_covered) = (Vec::new(), true);
        for owner in owners.chunk_by(|one, next| one == next).map(|run| run[0]) {
            is_covered &= owner != NO_OWNER;
            if owner != NO_OWNER && !primaries.contains(&owner) {
                primaries.push(owner);
            }
        }
        let migrating_to: BTreeMap<_, _> =
            self.key_moves.exports().chain(self.exports_of_primary()).map(indexed).collect();
        let moving = Box::new(self.moving_slots());
        let is_growing = !migrating_to.is_empty() || !moving.leaving.is_empty();
        Topology {
            nodes: known.iter().map(view).collect(),
            is_routed: primaries.len() > 1 || is_growing || self.is_routing_needed(),
            primaries,
            is_covered,
            whole_slots: OnceLock::new(),
            owners,
            migrating_to,
            importing_from: self.key_moves.imports().map(indexed).collect(),
            myself: index(self.myself),
            my_primary: self.my_primary().filter(|_| self.myself().has(flag::REPLICA)).map(index),
            moving,
            is_ok: self.is_ok,
        }
    }
}
