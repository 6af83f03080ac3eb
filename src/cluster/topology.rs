//! The cluster as commands of clients see it: who serves each slot. A topology is immutable. After a change, a new one
//! replaces it, so readers hold a lock only to get the `Arc`.

use std::collections::BTreeMap;

use super::coverage::Layout;
use super::moves::MovingSlots;
use super::node::{NodeKey, flag};
use super::node_id::NodeId;
use super::ports::ClientAddress;
use super::state::ClusterState;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::slot_set::SlotSet;

/// Index of a node in [`Topology::nodes`].
type NodeIndex = u16;
const NO_OWNER: NodeIndex = NodeIndex::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyNode {
    pub id: NodeId,
    pub address: ClientAddress,
    /// The address at which other nodes reach its client port.
    pub peer_address: ClientAddress,
    pub hostname: String,
    pub is_failed: bool,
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
    /// Several shards have slots, or slots are moving to a second shard.
    Several,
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
    /// The owners of the slots, up to the second one. Includes [`NO_OWNER`] if a slot has no owner.
    first_owners: Vec<NodeIndex>,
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
        match *self.first_owners {
            [NO_OWNER] if self.nodes.len() == 1 => Primary::NoCluster,
            _ if self.first_owners.contains(&NO_OWNER) => Primary::Unknown,
            [_] if !self.migrating_to.is_empty() || !self.moving.held.is_empty() => Primary::Several,
            [owner] if owner == self.myself => Primary::Myself,
            [owner] => Primary::Other(&self.nodes[usize::from(owner)]),
            _ => Primary::Several,
        }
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
            }
        };
        Topology {
            nodes: known.iter().map(view).collect(),
            first_owners: owners.chunk_by(|one, next| one == next).map(|run| run[0]).take(2).collect(),
            owners,
            migrating_to: self.key_moves.exports().chain(self.exports_of_primary()).map(indexed).collect(),
            importing_from: self.key_moves.imports().map(indexed).collect(),
            myself: index(self.myself),
            my_primary: self.my_primary().filter(|_| self.myself().has(flag::REPLICA)).map(index),
            moving: Box::new(self.moving_slots()),
            is_ok: self.is_ok,
        }
    }
}
