//! Decides if this node still has the writes that it has acknowledged. See `in_sync_set`.
//!
//! ```text
//!                 it finds its stored position            it gets another shard, or its data set is removed
//! start: UNCHECKED --------------------------> COMPLETE -------------------------------------------------> DOUBTFUL
//!            |                                     ^       a sync, or a failover to this node                |  ^
//!            |                                     +---------------------------------------------------------+  |
//!            +------------ no log, a power failure, damage ------------------------------------------------------+
//! ```
//! A node is **doubtful** if it may have lost acknowledged writes. A doubtful replica does not ask for votes. A
//! doubtful primary with `replica-acks` serves neither clients nor replicas, and hands over to an in-sync replica. If
//! all in-sync replicas are doubtful too, the primary continues with its own data. Without this directive, a primary
//! hands over only if it has forgotten its promotion (`forgotten_role`).
//!
//! A stored position can come from an old copy of the directory. So it also needs the proof of `data_claims`.

use super::message::cairn_flag;
use super::node::{Node, NodeKey};
use super::position::ShardData;
use super::state::ClusterState;
use super::step::{Action, PrimaryLink};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnData {
    /// The server loads its data set.
    Unchecked,
    Complete,
    /// The last tick found no data set. This also happens for a moment while a replica changes its primary.
    Missing,
    Doubtful,
}

impl OwnData {
    pub fn is_complete(self) -> bool {
        matches!(self, OwnData::Complete | OwnData::Missing)
    }
}

impl ClusterState {
    /// Returns true if this node is in a shard with `replica-acks`, and has the writes that it has acknowledged there.
    pub fn keeps_acknowledged_writes(&self) -> bool {
        self.own_data.is_complete() && self.in_sync_set(self.myself()).is_some()
    }

    /// Returns true if this node is a doubtful primary. A sync could remove acknowledged writes from a replica.
    pub(super) fn must_refuse_replicas(&self) -> bool {
        self.needs_acks() && !self.own_data.is_complete() || self.awaits_successor()
    }

    /// Returns true if nodes.conf must say that this node lacks writes. Otherwise the next process could trust the
    /// valid position of an outdated log.
    pub(super) fn must_store_doubt(&self) -> bool {
        let is_doubtful = self.own_data == OwnData::Doubtful || !self.settings.has_log;
        is_doubtful && self.in_sync_set(self.myself()).is_some() || self.awaits_successor()
    }

    /// Returns true if this node tells its primary that it lacks writes. Returns false during a full sync, which may
    /// still bring these writes.
    pub(super) fn announces_lack_of_writes(&self) -> bool {
        !self.own_data.is_complete() && self.environment.primary_link != PrimaryLink::ReceivingFullSync
    }

    pub(super) fn complete_own_data(&mut self) {
        self.set_own_data(OwnData::Complete);
    }

    pub(super) fn set_own_data(&mut self, own_data: OwnData) {
        let is_changed = (self.own_data == OwnData::Doubtful) != (own_data == OwnData::Doubtful);
        self.own_data = own_data;
        self.changes.commitment |= is_changed && (self.has_resumed_role || self.in_sync_set(self.myself()).is_some());
        self.has_resumed_role &= !own_data.is_complete();
    }

    /// Call this after a sync, before the replica acknowledges anything. The primary then relies on this replica.
    /// So the replica must already have stored that its data is complete, in case it is killed.
    pub fn on_synced(&mut self) {
        self.forget_being_current();
        if self.is_synced_replica() {
            self.complete_own_data();
        }
    }

    fn is_synced_replica(&self) -> bool {
        self.my_primary().is_some() && self.environment.data == ShardData::Synced
    }

    /// Called at each tick.
    pub(super) fn check_own_data(&mut self) {
        let is_replica = self.myself().is_replica();
        let next = match self.own_data {
            _ if self.is_synced_replica() => OwnData::Complete,
            OwnData::Complete | OwnData::Missing if !self.environment.has_lost_data => OwnData::Complete,
            OwnData::Complete => OwnData::Missing,
            OwnData::Doubtful if !is_replica && self.may_continue_as_primary() => {
                if self.must_refuse_replicas() {
                    tracing::warn!("No in-sync replica has kept its data. This primary continues with its own.");
                }
                OwnData::Complete
            }
            OwnData::Unchecked | OwnData::Missing | OwnData::Doubtful => OwnData::Doubtful,
        };
        if self.own_data == OwnData::Unchecked
            && next == OwnData::Doubtful
            && self.needs_acks()
            && self.myself().has_slots()
        {
            tracing::warn!(
                "This primary may have lost writes. It serves nothing while an in-sync replica may have them."
            );
        }
        self.set_own_data(next);
        if self.must_refuse_replicas() && !self.manual_failover.is_running() {
            self.offer_slots();
        }
    }

    fn may_continue_as_primary(&self) -> bool {
        let knows_holders = self.settings.replica_acks == 0 || self.acks_period.is_some();
        let is_needed = knows_holders && self.data_holders().next().is_none();
        // Without the permission to write, this node may have been replaced. Then it needs the data of its successor.
        is_needed && self.environment.now_ms < self.write_permission_until_ms()
    }

    /// Returns the replicas that this primary must wait for. They may have writes that it has lost.
    fn data_holders(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        let set = self.own_set().filter(|_| self.settings.replica_acks > 0);
        let members = set.into_iter().flat_map(|set| set.replicas()).filter_map(|id| self.find(&id));
        let in_sync = members.map(|key| (key, self.node(key))).filter(|(_, node)| {
            let has_left = node.shard_id != self.myself().shard_id;
            !has_left && !node.runs_other_product() && !node.has_announced(cairn_flag::LACKS_WRITES)
        });
        in_sync.chain(self.replicas_with_later_writes())
    }

    /// Asks a replica with the lost writes to take over. The choice is random, because a replica may be unable to win.
    fn offer_slots(&mut self) {
        let is_ready = |node: &Node| {
            let is_known = node.product.is_some() && !node.may_be_empty() && node.primary == Some(self.myself);
            is_known && node.is_connected && node.is_candidate() && !self.has_better_successor(node)
        };
        let ready: Vec<NodeKey> = self.data_holders().filter(|(_, node)| is_ready(node)).map(|(key, _)| key).collect();
        if !ready.is_empty() && self.environment.now_ms < self.write_permission_until_ms() {
            let replica = ready[self.rng.below(ready.len() as u64) as usize];
            tracing::warn!("This primary may have lost writes. It hands over to {}.", self.node(replica).id);
            self.offer_handover(replica);
            if self.node(replica).runs_other_product() {
                self.actions.push(Action::ForceFailover(self.replication_address(self.node(replica))));
            }
        }
    }
}
