//! Lets the simulation read private parts of the cluster state, and bring it into states that are hard to reach.

use super::node::{NodeKey, flag};
use super::step::Action;
use super::{ClusterState, NodeId, SlotSet};

impl ClusterState {
    pub fn last_vote_epoch(&self) -> u64 {
        self.last_vote_epoch
    }

    pub fn is_asking_for_votes(&self) -> bool {
        self.election.is_asking()
    }

    pub fn has_replaced_primary(&self) -> bool {
        self.promoted_ms > 0
    }

    pub fn has_paused_for_failover(&self) -> bool {
        self.manual_failover.is_paused()
    }

    pub fn has_in_sync_set(&self, primary: NodeKey) -> bool {
        self.in_sync_set(self.node(primary)).is_some()
    }

    /// Returns the last advice in the server log.
    pub fn logged_advice(&self) -> Option<&str> {
        self.last_advice.as_ref().map(|(advice, _)| advice.as_str())
    }

    /// Trusts the stored position without a proof.
    pub fn skip_proof(&mut self) {
        self.stored_claim = None;
    }

    pub fn learn_epoch(&mut self, epoch: u64) {
        self.current_epoch = self.current_epoch.max(epoch);
    }

    /// Acts as if gossip had reported a recent answer of a node.
    pub fn learn_of_pong(&mut self, key: NodeKey) {
        self.node_mut(key).pong_received_ms = self.environment.now_ms;
    }

    /// Acts as if this node had just voted against a failed primary.
    pub fn vote_against(&mut self, primary: &NodeId) {
        let now_ms = self.environment.now_ms;
        let node = self.node_mut(self.find(primary).expect("a known node"));
        node.set(flag::FAILED, true);
        (node.failed_ms, node.voted_ms) = (now_ms, now_ms);
        self.update_health();
    }

    /// Acts as if the messages FAIL and UPDATE about a node had arrived.
    pub fn learn_of_failed_owner(&mut self, id: NodeId, epoch: u64, slots: &SlotSet) {
        self.on_fail_message(id);
        self.on_update(id, epoch, slots);
    }

    /// Acts as if an UPDATE had arrived. The caller must call [`ClusterState::finish_exports`].
    pub fn learn_of_owner(&mut self, id: NodeId, epoch: u64, slots: &SlotSet) {
        self.on_update(id, epoch, slots);
        self.actions.retain(|action| !matches!(action, Action::CheckExports(_)));
    }

    /// Takes slots with a new epoch, and announces this.
    pub fn seize_slots(&mut self, slots: &SlotSet) {
        self.add_slots(slots);
        self.take_next_epoch();
        self.broadcast_pong(|_, _| true);
    }

    /// Asks for votes at once, whatever the state of the primary is.
    pub fn force_election(&mut self) {
        self.begin_manual_failover(true);
    }

    /// Becomes a primary without slots, but keeps the shard id.
    pub fn leave_primary_in_same_shard(&mut self) {
        let shard_id = self.myself().shard_id;
        self.replicate_no_one();
        self.node_mut(self.myself).shard_id = shard_id;
    }
}
