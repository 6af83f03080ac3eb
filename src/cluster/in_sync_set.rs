//! The in-sync set of a shard with `replica-acks`: the nodes that have all acknowledged writes. Only these nodes can be
//! elected.
//!
//! ```text
//! primary                                voters                         replicas
//! heartbeat: a new set ----------------> store it in nodes.conf         store it in nodes.conf
//!                      <---------------- pong: confirmation
//! reply, if all members have the write   vote only for a member  <----- a member asks for votes
//! ```
//! | file | task |
//! |---|---|
//! | `in_sync_primary` | the primary changes its set, and decides which replies it may send |
//! | `in_sync_votes` | a voter confirms a primary or votes against it, never both |
//! | `own_data` | a member knows if it has lost writes |
//! | `data_claims` | a member that has started again proves that its directory is no old copy |
//! | `forgotten_role` | a primary with an old copy gets its epoch and its slots back from its replicas |
//!
//! All nodes store the newest set that each primary has announced, because each replica can become a voter. Any node
//! may forward a set. A voter that knows no set of a shard may vote for any replica of this shard. This is safe,
//! because a primary sends no reply before a majority has confirmed its first set.

use std::fmt;

use super::message::{Extensions, cairn_flag};
use super::node::{Node, NodeKey};
use super::node_id::NodeId;
use super::state::ClusterState;
use crate::types::peer::Product;

/// Orders the sets of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetVersion {
    /// The epoch in which the node became the primary. This field does not change if the primary gets a newer epoch.
    pub epoch: u64,
    /// A counter. If the primary has proven its data, it is never below the Unix time in milliseconds. So it also grows
    /// after a start with an old nodes.conf.
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSyncSet {
    /// The node that has announced the set.
    pub primary: NodeId,
    pub shard_id: NodeId,
    pub version: SetVersion,
    /// The primary and its in-sync replicas. Empty if the primary no longer uses `replica-acks`.
    pub members: Vec<NodeId>,
}

impl InSyncSet {
    pub(super) fn replicas(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|id| *id != self.primary)
    }

    /// Reads the text that `Display` writes.
    pub(super) fn parse(text: &str) -> Option<InSyncSet> {
        let fields: Vec<&str> = text.split(',').collect();
        let [primary, shard_id, epoch, number, members @ ..] = fields.as_slice() else { return None };
        let id = |text: &&str| NodeId::parse(text.as_bytes());
        let version = SetVersion { epoch: epoch.parse().ok()?, number: number.parse().ok()? };
        let members = members.iter().map(id).collect::<Option<_>>()?;
        Some(InSyncSet { primary: id(primary)?, shard_id: id(shard_id)?, version, members })
    }
}

impl fmt::Display for InSyncSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{},{},{},{}", self.primary, self.shard_id, self.version.epoch, self.version.number)?;
        self.members.iter().try_for_each(|id| write!(out, ",{id}"))
    }
}

impl ClusterState {
    /// Returns the newest set of the shard of `primary`. An earlier or later primary may have announced this set. The
    /// set can be empty.
    pub(super) fn newest_set(&self, primary: &Node) -> Option<&InSyncSet> {
        // If two primaries both have slots, they belong to different shards, even if their shard ids are still equal.
        let is_rival = |id: &NodeId| {
            *id != primary.id && primary.has_slots() && self.find(id).is_some_and(|key| self.node(key).has_slots())
        };
        let sets = self.in_sync_sets.values().filter(|set| set.shard_id == primary.shard_id && !is_rival(&set.primary));
        sets.max_by_key(|set| set.version)
    }

    /// Returns the primary of `node`. If `node` has no primary, returns `node`.
    fn primary_of<'s>(&'s self, node: &'s Node) -> &'s Node {
        node.primary.map_or(node, |key| self.node(key))
    }

    /// Returns the in-sync set of the shard of `node`, or `None` if this shard does not use `replica-acks`.
    pub(super) fn in_sync_set(&self, node: &Node) -> Option<&InSyncSet> {
        self.newest_set(self.primary_of(node)).filter(|set| !set.members.is_empty())
    }

    /// Returns true if `node` has all acknowledged writes of its shard. Returns `None` without `replica-acks`.
    pub(super) fn is_in_sync(&self, node: &Node) -> Option<bool> {
        let lacks_writes = match node.id == self.myself().id {
            true => !self.can_prove_data(),
            false => node.has_announced(cairn_flag::LACKS_WRITES),
        };
        Some(self.in_sync_set(node)?.members.contains(&node.id) && !lacks_writes)
    }

    /// Returns the number of replicas in the confirmed set. Returns `None` unless this node is a primary with
    /// `replica-acks`.
    pub fn in_sync_replica_count(&self) -> Option<usize> {
        self.needs_acks().then(|| self.acks_period.as_ref().map_or(0, |period| period.confirmed_count()))
    }

    /// Adds the set of this node's shard, the set of the receiver's shard and the confirmation to a heartbeat.
    pub(super) fn add_in_sync_extensions(&self, receiver: &Node, extensions: &mut Extensions) {
        if self.in_sync_sets.is_empty() || !receiver.runs(Product::Cairn) {
            return;
        }
        let sets = [self.myself(), receiver].map(|node| self.newest_set(self.primary_of(node)));
        extensions.in_sync_sets = sets.into_iter().flatten().cloned().collect();
        extensions.in_sync_sets.dedup();
        if self.must_pass_promises_to(receiver) {
            let others = self.in_sync_sets.values().filter(|set| !sets.contains(&Some(set)));
            extensions.in_sync_sets.extend(others.cloned());
            extensions.open_votes.clone_from(&self.open_votes);
        }
        extensions.confirmation = self.confirmation_for(receiver);
    }

    /// Stores the sets of a heartbeat that are newer than the known ones.
    pub(super) fn read_in_sync_sets(&mut self, sender: NodeKey, sets: &[InSyncSet]) {
        for set in sets {
            let is_newer = self.in_sync_sets.get(&set.primary).is_none_or(|known| known.version < set.version);
            if is_newer && self.find(&set.primary).is_some() {
                self.store_set(set.clone());
                if self.newest_set(self.myself()) == Some(set) {
                    // Another node has replaced this primary, or this primary has an old nodes.conf.
                    self.acks_period = None;
                }
            }
        }
        let node = self.node(sender);
        if node.has_slots() && node.runs_other_product() {
            // This primary does not support in-sync sets. So it will never replace the set of the old primary.
            let outdated = self.newest_set(node).filter(|set| set.version.epoch <= node.config_epoch);
            if let Some(primary) = outdated.map(|set| set.primary) {
                self.in_sync_sets.remove(&primary);
                self.changes.config = true;
            }
        }
    }

    /// Stores a set. It is on the disk before the next message is sent.
    pub(super) fn store_set(&mut self, set: InSyncSet) {
        self.open_votes.retain(|vote| vote.shard_id != set.shard_id || vote.epoch > set.version.epoch);
        self.in_sync_sets.insert(set.primary, set);
        self.changes.commitment = true;
    }
}
