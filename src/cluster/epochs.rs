//! An epoch is the version number of a cluster configuration. If two nodes claim a slot, the higher epoch wins.

use super::message::{Body, Header};
use super::node::NodeKey;
use super::state::ClusterState;

impl ClusterState {
    /// Gives this node a new epoch without asking others. If two nodes do this at the same time, they get the same
    /// epoch. [`ClusterState::resolve_epoch_collision`] resolves this later. Returns false if this node already has the
    /// highest epoch.
    pub(super) fn bump_epoch(&mut self) -> bool {
        let highest = self.nodes.values().map(|node| node.config_epoch).max().unwrap_or(0).max(self.current_epoch);
        let mine = self.myself().config_epoch;
        if mine != 0 && mine == highest {
            return false;
        }
        self.take_next_epoch();
        true
    }

    /// Gives a node an epoch that is at least as high as its present epoch. The current epoch follows.
    pub(super) fn raise_epoch_of(&mut self, key: NodeKey, epoch: u64) {
        let before = std::mem::replace(&mut self.node_mut(key).config_epoch, epoch);
        assert!(before <= epoch, "the epoch of a node decreases from {before} to {epoch}");
        self.current_epoch = self.current_epoch.max(epoch);
        self.changes.commitment = true;
    }

    pub(super) fn take_next_epoch(&mut self) {
        let epoch = self.current_epoch.saturating_add(1);
        self.raise_epoch_of(self.myself, epoch);
        tracing::info!("This node has the new configuration epoch {epoch}.");
    }

    /// If two primaries have the same epoch, the primary with the lower id takes a new epoch. A replaced primary
    /// must not do this, because it would take back its slots.
    ///
    /// With `replica-acks`, the voters confirm only one primary in each shard. If both primaries are in the same shard,
    /// the confirmed primary takes the new epoch, even if it has the higher id.
    pub(super) fn resolve_epoch_collision(&mut self, sender: NodeKey, header: &Header) {
        let (myself, other) = (self.myself(), self.node(sender));
        // A late heartbeat can make a replica look like a primary. The stored epoch of a replica is the epoch of its
        // primary, so the two would seem to collide.
        let is_late = header.config_epoch < other.config_epoch;
        let collides = myself.is_primary() && other.is_primary() && myself.config_epoch == other.config_epoch;
        let is_my_turn = myself.id < other.id || self.needs_acks() && myself.shard_id == other.shard_id;
        if collides && !is_late && is_my_turn && self.is_certainly_current() {
            self.take_next_epoch();
        }
    }

    /// Takes the configuration epoch of the sender only from a heartbeat, because only then are its slots read, too.
    /// Otherwise this node would know the new epoch but not the slots, and would ignore each UPDATE about the sender.
    pub(super) fn read_epochs_and_offset(&mut self, sender: NodeKey, header: &Header, body: &Body) {
        if header.current_epoch > self.current_epoch {
            self.current_epoch = header.current_epoch;
        }
        let has_epoch = matches!(body, Body::Heartbeat { .. }) && !self.may_have_forgotten_promotion(sender, header);
        let node = self.node_mut(sender);
        node.offset = header.offset;
        if header.config_epoch > node.config_epoch && has_epoch {
            self.raise_epoch_of(sender, header.config_epoch);
        }
    }
}
