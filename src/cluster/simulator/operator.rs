//! What operators do: create a cluster, move slots while failures happen, and replace nodes that have lost their disk.

use std::task::Poll;

use super::checks::sample_slots;
use super::world::{Event, MachineId, PORT, World};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::cluster::admin::{AdminResult, FailoverMode};
use crate::cluster::moves::by_key::slot_change::{PendingSlotChange, SlotChange};
use crate::cluster::node::{Node, NodeKey, flag};
use crate::cluster::{ClusterState, NodeId, SlotSet};

/// Maximum time between two steps of a move.
const STEP_MS_MAX: u64 = 300;
/// Time between two polls of a pending CLUSTER SETSLOT.
const POLL_MS: u64 = 5;

/// A slot that moves to another primary, as `redis-cli --cluster reshard` does it.
#[derive(Clone, Copy, Debug)]
pub struct SlotMove {
    slot: SlotId,
    source: MachineId,
    target: MachineId,
    step: MoveStep,
    /// Set while the step waits for its reply.
    pending: Option<PendingSlotChange>,
    started_ms: u64,
    source_id: NodeId,
    target_id: NodeId,
}

#[derive(Clone, Copy, Debug)]
enum MoveStep {
    /// SETSLOT IMPORTING on the target
    Import,
    /// SETSLOT MIGRATING on the source
    Export,
    /// MIGRATE, for all keys
    MoveKeys,
    /// SETSLOT NODE on the target, and then on the source
    TellTarget,
    TellSource,
}

impl World {
    /// Creates a cluster in which each primary has `replicas` replicas. The first machines are the primaries.
    pub fn create_cluster(&mut self, primaries: usize, replicas: usize) {
        let per_primary = SLOT_COUNT.div_ceil(primaries);
        for id in 0..primaries {
            let slots: SlotSet = SlotId::all().skip(id * per_primary).take(per_primary).collect();
            self.administer(id, |state| {
                state.add_slots(&slots);
                state.set_config_epoch(id as u64 + 1).unwrap();
            });
        }
        for id in 1..self.machines.len() {
            let ip = self.machines[id].ip.clone();
            assert!(self.administer(0, |state| state.meet(&ip, PORT, PORT + 10_000)));
        }
        let count = self.machines.len();
        self.run_until(60_000, |world| world.running().all(|(_, state)| known_nodes(state).count() == count));
        for id in primaries..primaries * (replicas + 1) {
            let primary = self.id_of(id % primaries);
            self.administer(id, |state| state.replicate(&primary, false).unwrap());
        }
        self.run_until(60_000, |world| {
            let replica_count = |state: &ClusterState| state.nodes().filter(|(_, node)| node.is_replica()).count();
            world.machines.iter().all(|machine| machine.data.is_synced())
                && world.running().all(|(_, state)| replica_count(state) == primaries * replicas)
                && world.agreed_owners().is_ok()
        });
    }

    pub fn running(&self) -> impl Iterator<Item = (MachineId, &ClusterState)> {
        self.machines.iter().enumerate().filter_map(|(id, machine)| Some((id, machine.state.as_ref()?)))
    }

    pub fn responds(&self, id: MachineId) -> bool {
        self.machines[id].state.is_some() && !self.machines[id].is_paused
    }

    /// Returns the node id of a running machine.
    pub fn id_of(&self, id: MachineId) -> NodeId {
        self.machines[id].state.as_ref().expect("a running process").myself().id
    }

    // ---- moving slots -------------------------------------------------------------------------------------------

    pub fn begin_move(&mut self, slot: SlotId, target: MachineId) {
        if let Some(source) = self.writer(slot).filter(|source| *source != target && self.responds(target)) {
            let first = SlotMove {
                slot,
                source,
                target,
                step: MoveStep::Import,
                pending: None,
                started_ms: self.now_ms,
                source_id: self.id_of(source),
                target_id: self.id_of(target),
            };
            self.schedule(0, Event::MoveSlot(first));
        }
    }

    /// Does the next step of a move. If a step fails, the operator gives up, and the slot stays open.
    pub fn continue_move(&mut self, mut current: SlotMove) {
        let SlotMove { slot, source, target, source_id, target_id, .. } = current;
        let (id, change, next) = match current.step {
            MoveStep::Import => (target, Some(SlotChange::ImportingFrom(source_id)), Some(MoveStep::Export)),
            MoveStep::Export => (source, Some(SlotChange::MigratingTo(target_id)), Some(MoveStep::MoveKeys)),
            MoveStep::MoveKeys => (source, None, Some(MoveStep::TellTarget)),
            MoveStep::TellTarget => (target, Some(SlotChange::OwnedBy(target_id)), Some(MoveStep::TellSource)),
            MoveStep::TellSource => (source, Some(SlotChange::OwnedBy(target_id)), None),
        };
        let machine = &self.machines[id];
        let reply = match change {
            _ if machine.state.is_none() || machine.started_ms > current.started_ms => return,
            // The command runs when the process continues.
            _ if machine.is_paused => Poll::Pending,
            Some(change) => self.poll_set_slot(id, slot, change, &mut current.pending),
            None => Poll::Ready(self.move_keys(slot, source, target)),
        };
        match (reply, next) {
            (Poll::Pending, _) => self.schedule(POLL_MS, Event::MoveSlot(current)),
            (Poll::Ready(Ok(())), Some(step)) => {
                let delay_ms = self.rng.below(STEP_MS_MAX);
                self.schedule(delay_ms, Event::MoveSlot(SlotMove { step, pending: None, ..current }));
            }
            _ => {}
        }
    }

    /// Starts CLUSTER SETSLOT, or continues it if `pending` is set.
    fn poll_set_slot(
        &mut self,
        id: MachineId,
        slot: SlotId,
        change: SlotChange,
        pending: &mut Option<PendingSlotChange>,
    ) -> Poll<AdminResult> {
        if let SlotChange::OwnedBy(_) = change {
            self.moves.insert(slot, self.now_ms);
        }
        if pending.is_none() {
            let has_keys = !self.machines[id].moved_slots.contains(&slot);
            *pending = self.administer(id, |state| state.begin_slot_change(slot, change, has_keys))?;
        }
        let Some(pending) = pending else { return Poll::Ready(Ok(())) };
        self.administer(id, |state| state.poll_slot_change(pending))
    }

    fn move_keys(&mut self, slot: SlotId, source: MachineId, target: MachineId) -> AdminResult {
        let is_open = |id: MachineId, is_open: fn(&ClusterState, SlotId) -> Option<NodeKey>| {
            self.machines[id].state.as_ref().is_some_and(|state| is_open(state, slot).is_some())
        };
        let is_moving = is_open(source, ClusterState::migrating_to) && is_open(target, ClusterState::importing_from);
        if !is_moving || !self.accepts_writes(source) || !self.accepts_writes(target) {
            return Err("MIGRATE has failed".into());
        }
        self.machines[source].moved_slots.insert(slot);
        self.machines[target].moved_slots.remove(&slot);
        Ok(())
    }

    // ---- repair -------------------------------------------------------------------------------------------------

    /// Does what an operator does after failures: closes open slots, and replaces nodes that have lost their disk. If
    /// `is_forced` is true, also replaces failed primaries that no replica could replace by itself.
    pub fn repair_cluster(&mut self, is_forced: bool) {
        // Like `redis-cli --cluster fix`, the operator changes no slot while the replica of a lost owner has not taken over.
        let can_fix = !self.lost_nodes.iter().any(|lost| self.is_owner(lost) && self.follower_of(lost).is_some());
        for id in 0..self.machines.len() {
            if can_fix {
                self.close_slots(id);
            }
            self.add_new_node(id);
        }
        if is_forced && can_fix {
            self.add_missing_slots();
        }
        for lost in self.lost_nodes.clone() {
            let follower = self.follower_of(&lost);
            let is_orphaned = is_forced && follower.is_none();
            if is_orphaned || !self.is_owner(&lost) {
                for id in 0..self.machines.len() {
                    // Nodes that have already removed the lost node return an error.
                    let _ = self.administer(id, |state| state.forget_node(&lost));
                }
            } else if let Some(id) = follower.filter(|_| is_forced) {
                self.machines[id].may_lose_data = true;
                self.administer(id, |state| state.fail_over(FailoverMode::Takeover)).expect("a replica");
            }
        }
    }

    /// Returns true if a running node lists slots for the node `id`.
    fn is_owner(&self, id: &NodeId) -> bool {
        self.running().any(|(_, state)| state.find(id).is_some_and(|key| state.node(key).slot_count > 0))
    }

    /// Returns a running replica of the node `primary`.
    fn follower_of(&self, primary: &NodeId) -> Option<MachineId> {
        let is_follower = |state: &ClusterState| state.my_primary().is_some_and(|key| state.node(key).id == *primary);
        self.running().find(|(_, state)| is_follower(state)).map(|(id, _)| id)
    }

    /// Gives the slots that no node claims to a primary, as `redis-cli --cluster fix` does. Their data is lost.
    fn add_missing_slots(&mut self) {
        let (id, _) = self.running().find(|(_, state)| state.myself().is_voter()).expect("a primary with slots");
        let is_claimed = |slot: SlotId| self.running().any(|(_, state)| state.is_mine(slot));
        let missing: SlotSet = SlotId::all().filter(|slot| !is_claimed(*slot)).collect();
        self.administer(id, |state| state.add_slots(&missing));
    }

    fn close_slots(&mut self, id: MachineId) {
        let state = self.machines[id].state.as_ref().expect("a running process");
        let is_open = |slot: &SlotId| state.migrating_to(*slot).or(state.importing_from(*slot)).is_some();
        for slot in sample_slots().filter(is_open).collect::<Vec<_>>() {
            self.administer(id, |state| state.set_slot(slot, SlotChange::Stable, true)).expect("a primary");
        }
    }

    /// Adds a node that knows no others to the cluster. Later, makes it a replica of the primary with the fewest
    /// replicas.
    fn add_new_node(&mut self, id: MachineId) {
        let state = self.machines[id].state.as_ref().expect("a running process");
        let voters = state.nodes().filter(|(_, node)| node.is_voter());
        let poorest = voters.min_by_key(|(key, _)| state.replicas_of(*key).count()).map(|(_, node)| node.id);
        if state.nodes().count() == 1 {
            let member = self.running().max_by_key(|(_, state)| known_nodes(state).count());
            let (member, ip) = (member.expect("a running process").0, self.machines[id].ip.clone());
            self.administer(member, |state| state.meet(&ip, PORT, PORT + 10_000));
        } else if let Some(primary) = poorest.filter(|_| state.myself().is_primary() && !state.myself().is_voter()) {
            self.administer(id, |state| state.replicate(&primary, false)).expect("an empty node");
        }
    }
}

fn known_nodes(state: &ClusterState) -> impl Iterator<Item = (NodeKey, &Node)> {
    state.nodes().filter(|(_, node)| !node.has(flag::HANDSHAKE))
}
