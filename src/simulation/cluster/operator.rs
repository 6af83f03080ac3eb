//! What operators do: create a cluster, move slots while failures happen, and replace nodes that have lost their disk.

use std::collections::VecDeque;

use super::checks::sample_slots;
use super::clients::{Call, key_in};
use super::world::{Event, MachineId, PORT, World};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::cluster::node::{Node, NodeKey, flag};
use crate::cluster::{ClusterState, NodeId, SlotSet};

/// Maximum time between two steps of a move.
const STEP_MS_MAX: u64 = 300;
/// Time between two checks for a reply.
const POLL_MS: u64 = 5;

/// A slot that moves to another primary, as `redis-cli --cluster reshard` does it.
pub struct SlotMove {
    slot: SlotId,
    /// The remaining steps, each with its machine.
    steps: VecDeque<(MachineId, MoveStep)>,
    /// Set while the first step waits for its reply.
    call: Option<Call>,
    started_ms: u64,
}

#[derive(Clone, Copy)]
enum MoveStep {
    Change(SlotChange),
    /// MIGRATE to this machine, for all keys.
    MoveKeys(MachineId),
}

/// Returns the command CLUSTER SETSLOT.
pub fn set_slot_line(slot: SlotId, change: SlotChange) -> String {
    let words = match change {
        SlotChange::ImportingFrom(id) => format!("IMPORTING {id}"),
        SlotChange::MigratingTo(id) => format!("MIGRATING {id}"),
        SlotChange::OwnedBy(id) => format!("NODE {id}"),
        SlotChange::Stable => "STABLE".to_owned(),
    };
    format!("CLUSTER SETSLOT {} {words}", slot.number())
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
        let knows_all = |state: &ClusterState| known_nodes(state).count() == count;
        self.run_until(60_000, |world| world.ids().all(|id| world.read(id, knows_all) == Some(true)));
        for id in primaries..primaries * (replicas + 1) {
            let primary = self.id_of(id % primaries);
            self.administer(id, |state| state.replicate(&primary, false).unwrap());
        }
        self.run_until(60_000, |world| {
            let replica_count = |state: &ClusterState| state.nodes().filter(|(_, node)| node.is_replica()).count();
            world.ids().all(|id| world.is_synced(id) && world.read(id, replica_count) == Some(primaries * replicas))
                && world.agreed_owners().is_ok()
        });
        if primaries < 3 && primaries * (replicas + 1) >= 3 && self.ids().all(|id| self.machines[id].valkey.is_none()) {
            self.run_until(10_000, |world| world.agreed_voters().is_some_and(|voters| voters.len() >= 3));
        }
    }

    // ---- moving slots -------------------------------------------------------------------------------------------

    /// Writes a key to a slot, and begins to move the slot key by key.
    pub fn begin_move(&mut self, slot: SlotId, target: MachineId) {
        let Some(source) = self.writer(slot).filter(|source| *source != target && self.responds(target)) else {
            return;
        };
        self.clients.use_slot(slot);
        self.send(source, &[format!("SET {} value", key_in(slot, "moved"))]);
        let (source_id, target_id) = (self.id_of(source), self.id_of(target));
        let steps = VecDeque::from([
            (target, MoveStep::Change(SlotChange::ImportingFrom(source_id))),
            (source, MoveStep::Change(SlotChange::MigratingTo(target_id))),
            (source, MoveStep::MoveKeys(target)),
            (target, MoveStep::Change(SlotChange::OwnedBy(target_id))),
            (source, MoveStep::Change(SlotChange::OwnedBy(target_id))),
        ]);
        self.schedule(0, Event::MoveSlot(Box::new(SlotMove { slot, steps, call: None, started_ms: self.now_ms })));
    }

    /// Returns the command MIGRATE for all keys that `source` has in a slot.
    pub fn migrate_line(&self, slot: SlotId, source: MachineId, target: MachineId) -> String {
        let mut keys: Vec<String> = self.keys_in(source, slot).into_iter().map(|(key, _)| key).collect();
        // The command needs a key, which need not exist.
        keys.push(key_in(slot, "missing"));
        format!("MIGRATE {} {PORT}  0 1000 REPLACE KEYS {}", self.machines[target].ip, keys.join(" "))
    }

    /// Does the next step of a move. If a step fails, the operator gives up, and the slot stays open.
    pub(super) fn continue_move(&mut self, mut current: Box<SlotMove>) {
        let (slot, Some((id, step))) = (current.slot, current.steps.front().copied()) else { return };
        if !self.runs(id) || self.machines[id].started_ms > current.started_ms {
            return;
        }
        if matches!(step, MoveStep::Change(SlotChange::OwnedBy(_))) {
            self.checks.moves.insert(slot, self.now_ms);
        }
        let call = current.call.take().unwrap_or_else(|| {
            let line = match step {
                MoveStep::Change(change) => set_slot_line(slot, change),
                MoveStep::MoveKeys(target) => self.migrate_line(slot, id, target),
            };
            self.send(id, &[line])
        });
        let delay_ms = match call.result() {
            None => {
                current.call = Some(call);
                POLL_MS
            }
            Some(Ok(_)) => {
                self.moved_slots.extend(matches!(step, MoveStep::MoveKeys(_)).then_some(slot));
                current.steps.pop_front();
                self.rng.below(STEP_MS_MAX)
            }
            Some(Err(error)) => return tracing::info!("The move of {slot:?} ends on machine {id}: {error}"),
        };
        self.schedule(delay_ms, Event::MoveSlot(current));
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
        let (id, _) = self.running().find(|(_, state)| state.myself().has_slots()).expect("a primary with slots");
        let missing = self.running().fold(SlotSet::all(), |missing, (_, state)| missing.without(&state.myself().slots));
        self.administer(id, |state| state.add_slots(&missing));
    }

    fn close_slots(&mut self, id: MachineId) {
        let state = self.state(id);
        let is_open = |slot: &SlotId| state.migrating_to(*slot).or(state.importing_from(*slot)).is_some();
        for slot in sample_slots().filter(is_open).collect::<Vec<_>>() {
            self.administer(id, |state| state.set_slot(slot, SlotChange::Stable, true)).expect("a primary");
        }
    }

    /// Adds a node that knows no others to the cluster. Later, makes it a replica of the primary with the fewest
    /// replicas.
    fn add_new_node(&mut self, id: MachineId) {
        let state = self.state(id);
        let voters = state.nodes().filter(|(_, node)| node.has_slots());
        let poorest = voters.min_by_key(|(key, _)| state.replicas_of(*key).count()).map(|(_, node)| node.id);
        if state.nodes().count() == 1 {
            let member = self.running().max_by_key(|(_, state)| known_nodes(state).count());
            let (member, ip) = (member.expect("a running process").0, self.machines[id].ip.clone());
            self.administer(member, |state| state.meet(&ip, PORT, PORT + 10_000));
        } else if let Some(primary) = poorest.filter(|_| state.myself().is_primary() && !state.myself().has_slots()) {
            self.administer(id, |state| state.replicate(&primary, false)).expect("an empty node");
        }
    }
}

fn known_nodes(state: &ClusterState) -> impl Iterator<Item = (NodeKey, &Node)> {
    state.nodes().filter(|(_, node)| !node.has(flag::HANDSHAKE))
}
