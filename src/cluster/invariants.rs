//! The rules that each step of the cluster state must keep. [`ClusterState::finish`] asserts them.
//!
//! No message of another node and no content of nodes.conf can break these rules. Two likely rules are missing for this
//! reason: CLUSTER ADDSLOTS can give slots to a replica, and other nodes can name each other as their primaries.

use super::message::Body;
use super::node::{NodeKey, flag};
use super::node_id::NodeId;
use super::state::ClusterState;
use super::step::Action;
use super::voters::{Ballot, VotersVersion};

/// What this node has promised to the other nodes. It must keep these promises after a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Promises {
    id: NodeId,
    is_primary: bool,
    config_epoch: u64,
    last_vote_epoch: u64,
    voting: (VotersVersion, Ballot),
}

/// The values that a step begins with.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepStart {
    promises: Promises,
    current_epoch: u64,
}

impl ClusterState {
    fn promises(&self) -> Promises {
        let (myself, last_vote_epoch) = (self.myself(), self.last_vote_epoch);
        let (id, voting) = (myself.id, (self.voting.set.version, self.voting.promised));
        Promises { id, is_primary: myself.is_primary(), config_epoch: myself.config_epoch, last_vote_epoch, voting }
    }

    pub(super) fn step_start(&self) -> StepStart {
        StepStart { promises: self.promises(), current_epoch: self.current_epoch }
    }

    /// Panics if the step that has made these actions has broken a rule.
    pub(super) fn assert_invariants(&self, start: StepStart, actions: &[Action]) {
        let (old, new) = (start.promises, self.promises());
        // CLUSTER RESET HARD makes a new node.
        if old.id == new.id {
            assert!(self.current_epoch >= start.current_epoch, "the current epoch has decreased");
            assert!(new.config_epoch >= old.config_epoch, "the epoch of this node has decreased");
            assert!(new.last_vote_epoch >= old.last_vote_epoch, "the epoch of the last vote has decreased");
        }
        assert!(new.config_epoch.max(new.last_vote_epoch) <= self.current_epoch, "the current epoch is too low");
        assert!(new.is_primary || !self.manual_failover.pauses_writes(), "a replica pauses writes for a failover");
        assert!(!new.is_primary || self.my_primary().is_none(), "a primary follows another node");
        assert!(!new.is_primary || !self.election.is_asking(), "a primary asks for votes");
        let is_vote = |action: &Action| matches!(action, Action::Send { message, .. } if message.body == Body::Vote);
        assert!(
            matches!(actions, [Action::SaveConfig { sync: true }, ..]) || old == new && !actions.iter().any(is_vote),
            "a promise is not stored before the messages"
        );
        if cfg!(debug_assertions) && actions.iter().any(|action| matches!(action, Action::UpdateTopology)) {
            self.assert_nodes_agree();
        }
    }

    /// Panics if the tables of nodes and connections disagree. [`ClusterState::set_owner`] checks the table of slots.
    fn assert_nodes_agree(&self) {
        let is_known = |key: &NodeKey| self.nodes.contains_key(key);
        assert_eq!(self.nodes.len(), self.keys_by_id.len());
        assert!(self.links.values().all(is_known), "a connection belongs to a removed node");
        assert!(self.key_moves.open.values().all(|one| is_known(&one.peer())), "a slot is open for a removed node");
        for (key, node) in self.nodes() {
            assert_eq!(self.find(&node.id), Some(key));
            assert_eq!(node.has(flag::MYSELF), key == self.myself);
            assert_eq!(node.slot_count, node.slots.len());
            assert!(node.config_epoch <= self.current_epoch, "the node {} is ahead of the current epoch", node.id);
            assert!(node.primary.iter().chain(&node.replaced_by).all(is_known), "{} names a removed node", node.id);
        }
    }
}
