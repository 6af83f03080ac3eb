//! The changes that operators make with CLUSTER commands. The errors are the texts of Redis, without "ERR".

use std::net::IpAddr;

use super::node::{Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::state::{Changes, ClusterState};
use super::step::{Action, Environment};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;

/// Result of a CLUSTER command.
pub type AdminResult = Result<(), String>;

/// How a replica replaces its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverMode {
    /// The primary first pauses writes.
    Default,
    /// The replica does not ask the primary, but needs the votes of a majority.
    Force,
    /// The replica needs neither the primary nor votes.
    Takeover,
}

impl ClusterState {
    /// Runs a command of an operator. Returns its result and the actions that follow from it.
    pub fn administer<R>(
        &mut self,
        environment: Environment,
        command: impl FnOnce(&mut ClusterState) -> R,
    ) -> (R, Vec<Action>) {
        self.environment = environment;
        let start = self.step_start();
        let result = command(self);
        (result, self.finish(start, true))
    }

    pub(super) fn find_known(&self, id: &NodeId, unknown: &str) -> Result<NodeKey, String> {
        self.find(id).ok_or_else(|| format!("{unknown} {id}"))
    }

    /// Fails on a witness.
    pub fn check_may_have_data(&self) -> AdminResult {
        if self.settings.is_witness {
            Err("This node has cluster-witness yes, so it takes no data.".into())
        } else {
            Ok(())
        }
    }

    /// CLUSTER MEET. Returns false if the address is invalid.
    pub fn meet(&mut self, ip: &str, port: u16, bus_port: u16) -> bool {
        let Ok(ip) = ip.parse::<IpAddr>() else { return false };
        if port == 0 || bus_port == 0 {
            return false;
        }
        let address = NodeAddress { ip: ip.to_string(), port, other_port: 0, bus_port };
        self.start_handshake(address, flag::MEET);
        true
    }

    /// CLUSTER FORGET
    pub fn forget_node(&mut self, id: &NodeId) -> AdminResult {
        // Tools send this command to all nodes, so gossip may have removed the node already. That is not an error.
        if self.is_forgotten(id) && self.find(id).is_none() {
            return Ok(());
        }
        let key = self.find_known(id, "Unknown node")?;
        if key == self.myself {
            return Err("I tried hard but I can't forget myself...".into());
        }
        if self.my_primary() == Some(key) {
            return Err("Can't forget my master!".into());
        }
        self.check_may_forget(key)?;
        self.forget(key, self.settings.forget_ms);
        Ok(())
    }

    /// CLUSTER REPLICATE. `has_keys` is true if this server has data.
    pub fn replicate(&mut self, id: &NodeId, has_keys: bool) -> AdminResult {
        self.check_may_have_data()?;
        let key = self.find_known(id, "Unknown node")?;
        if key == self.myself {
            return Err("Can't replicate myself".into());
        }
        if self.node(key).is_replica() {
            return Err("I can only replicate a master, not a replica.".into());
        }
        if self.myself().is_primary() && (self.myself().slot_count > 0 || has_keys) {
            return Err("To set a master the node must be empty and without assigned slots.".into());
        }
        self.follow(key);
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE. A replica becomes a primary without slots, in a shard of its own.
    pub fn replicate_no_one(&mut self) {
        if self.myself().is_replica() {
            self.leave_primary();
            self.leave_shard();
        }
    }

    fn leave_shard(&mut self) {
        self.abandon_moves();
        self.key_moves.open_on_primary.clear();
        self.node_mut(self.myself).shard_id = NodeId::random(&mut self.rng);
        self.note_new_shard();
        self.changes.commitment = true;
    }

    fn leave_primary(&mut self) {
        self.reset_manual_failover();
        self.set_primary(self.myself);
        self.complete_own_data();
        self.actions.push(Action::BecomePrimary);
    }

    /// CLUSTER FAILOVER
    pub fn fail_over(&mut self, mode: FailoverMode) -> AdminResult {
        if mode == FailoverMode::Takeover && self.myself().has_slots() && self.give_up_lost_voters() {
            return Ok(());
        }
        if self.myself().is_primary() {
            return Err("You should send CLUSTER FAILOVER to a replica".into());
        }
        let primary = self.my_primary().ok_or("I'm a replica but my master is unknown to me")?;
        let node = self.node(primary);
        if mode == FailoverMode::Default && (node.is_failed() || !node.is_connected) {
            return Err("Master is down or failed, please use CLUSTER FAILOVER FORCE".into());
        }
        if mode == FailoverMode::Takeover {
            self.give_up_lost_voters();
            // After a restart, a replica has the epoch of its primary, which may be the highest.
            self.take_next_epoch();
            self.replace_primary(primary);
        } else {
            self.begin_manual_failover(mode == FailoverMode::Force);
        }
        Ok(())
    }

    // ---- slots --------------------------------------------------------------------------------------------------

    /// CLUSTER ADDSLOTS. All slots must be free.
    pub fn add_slots(&mut self, slots: &SlotSet) {
        self.note_use();
        self.changes.commitment = true;
        for slot in slots.iter() {
            self.key_moves.end_import(slot);
            self.set_owner(slot, Some(self.myself));
        }
    }

    /// CLUSTER DELSLOTS
    pub fn remove_slots(&mut self, slots: &SlotSet) {
        self.changes.commitment = true;
        self.begin_repair(slots);
        for slot in slots.iter() {
            self.key_moves.open.remove(&slot);
            self.set_owner(slot, None);
        }
    }

    /// Updates the slot states after a start. `slots` are the slots with keys. A primary takes such a slot if it has no
    /// owner. `moves::stray_keys` decides about the keys in the slots of other nodes.
    pub fn claim_used_slots(&mut self, slots: &SlotSet) {
        if self.myself().is_replica() {
            return;
        }
        for slot in slots.iter() {
            if self.owner(slot).is_none() && self.importing_from(slot).is_none() && !self.has_move_record(slot) {
                tracing::warn!(
                    "There are keys for the slot {}, which has no owner. This node takes it.",
                    slot.number()
                );
                self.set_owner(slot, Some(self.myself));
            }
        }
        self.check_loaded_keys(slots);
    }

    /// CLUSTER SAVECONFIG
    pub fn save(&mut self) {
        self.has_recent_config = false;
        self.actions.push(Action::ReplaceConfigFile);
    }

    /// Called if nodes.conf could not be written. The next attempt follows within a second.
    pub fn on_save_failed(&mut self) {
        self.has_recent_config = true;
        // The leader counts its own disk for each step.
        self.end_voter_change();
    }

    // ---- epochs -------------------------------------------------------------------------------------------------

    /// CLUSTER BUMPEPOCH. Returns false if this node already has the highest epoch.
    pub fn raise_epoch(&mut self) -> bool {
        self.bump_epoch()
    }

    /// CLUSTER SET-CONFIG-EPOCH, for nodes that are not in a cluster yet.
    pub fn set_config_epoch(&mut self, epoch: u64) -> AdminResult {
        if self.nodes.len() > 1 {
            return Err("The user can assign a config epoch only when the node does not know any other node.".into());
        }
        if self.myself().config_epoch != 0 {
            return Err("Node config epoch is already non-zero".into());
        }
        self.raise_epoch_of(self.myself, epoch);
        Ok(())
    }

    /// CLUSTER RESET. Leaves the cluster. If `is_hard` is true, this node also gets a new id, and its epochs become 0.
    pub fn reset(&mut self, is_hard: bool) {
        if self.myself().is_replica() {
            self.leave_primary();
        }
        self.reset_manual_failover();
        self.key_moves.open.clear();
        self.release_slots(self.myself);
        let others: Vec<NodeKey> = self.keys_of(|node| !node.has(flag::MYSELF));
        others.into_iter().for_each(|key| self.remove_node(key));
        SlotId::all().for_each(|slot| self.set_owner(slot, None));
        self.slot_history.shard_removed_ms = 0;
        self.forgotten.clear();
        self.in_sync_sets.clear();
        // A voter that forgets its promises must return as a new node.
        let was_listed = self.voting.set.lists(&self.myself().id);
        (self.voting, self.voter_change) = Default::default();
        self.leave_shard();
        if is_hard || was_listed {
            (self.current_epoch, self.last_vote_epoch) = (0, 0);
            self.node_mut(self.myself).config_epoch = 0;
            let id = NodeId::random(&mut self.rng);
            self.rename_node(self.myself, id);
        }
        self.changes.add(Changes::visible());
    }

    // ---- tests --------------------------------------------------------------------------------------------------

    /// Ignores received messages of this type (DEBUG DROP-CLUSTER-PACKET-FILTER).
    pub fn drop_received(&mut self, number: Option<u16>) {
        self.dropped_type = number;
    }

    /// Closes the connections to a node, from it, or both (DEBUG CLUSTERLINK). Returns false if the node is unknown.
    pub fn close_links(&mut self, id: &[u8], to: bool, from: bool) -> bool {
        let Some(key) = NodeId::parse(id).and_then(|id| self.find(&id)) else { return false };
        if to {
            self.close_link(key);
        }
        if let Some(inbound) = self.node_mut(key).inbound_link.take_if(|_| from) {
            self.links.remove(&inbound);
            self.actions.push(Action::Disconnect(inbound));
        }
        true
    }

    // ---- reading ------------------------------------------------------------------------------------------------

    /// Returns the epoch of the slots that this node has or replicates.
    pub fn my_epoch(&self) -> u64 {
        self.epoch_of(self.myself())
    }

    pub(super) fn epoch_of(&self, node: &Node) -> u64 {
        node.primary.filter(|_| node.is_replica()).map_or(node.config_epoch, |primary| self.node(primary).config_epoch)
    }

    pub fn current_epoch(&self) -> u64 {
        self.current_epoch
    }

    pub fn is_ok(&self) -> bool {
        self.is_ok
    }

    pub fn shard_count(&self) -> usize {
        self.shard_count
    }

    pub fn message_counts(&self) -> &super::state::MessageCounts {
        &self.message_counts
    }
}
