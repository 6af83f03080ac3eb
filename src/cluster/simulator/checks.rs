//! The rules that must hold after each event, and the state that all machines must reach after the last failure.

use super::world::{MachineId, World};
use crate::base::key_slot::SlotId;
use crate::cluster::message::{Body, Message, message_flag};
use crate::cluster::position::ShardData;
use crate::cluster::{ClusterState, NodeId};

/// A failover before the node timeout may lose the writes of this time.
const EARLY_LOSS_MS_MAX: u64 = 1500;
/// Time in which all nodes hear from a process that they can reach again.
const RECONNECT_MS: u64 = 2000;

/// Returns every 64th slot. Reading all slots would take too long. Operators also move only these slots.
pub fn sample_slots() -> impl Iterator<Item = SlotId> {
    SlotId::all().step_by(64)
}

impl World {
    /// Returns true if a client could write to a slot of this node now.
    pub fn accepts_writes(&self, id: MachineId) -> bool {
        let machine = &self.machines[id];
        machine.stop.is_none() && self.clock_ms(id) >= machine.writes_paused_until_ms && self.accepts_reads(id)
    }

    pub fn accepts_reads(&self, id: MachineId) -> bool {
        let machine = &self.machines[id];
        machine.state.as_ref().is_some_and(|state| {
            !machine.is_paused
                && state.is_ok()
                && state.has_slots_or_imports()
                && self.clock_ms(id) < state.serving_until_ms()
        })
    }

    /// Returns true if a client could write to this slot now. If all keys of a slot have moved, the node redirects
    /// clients to the new one.
    fn accepts_writes_to(&self, id: MachineId, slot: SlotId) -> bool {
        let machine = &self.machines[id];
        let is_served = machine.state.as_ref().is_some_and(|state| {
            state.is_mine(slot)
                && !state.holds_slot(slot)
                && !(state.migrating_to(slot).is_some() && machine.moved_slots.contains(&slot))
        });
        is_served && self.accepts_writes(id)
    }

    pub fn writer(&self, slot: SlotId) -> Option<MachineId> {
        (0..self.machines.len()).find(|id| self.accepts_writes_to(*id, slot))
    }

    /// Updates `rivals` with the machines that claim a slot of machine `id`. Called after each change of its slots.
    pub fn find_rivals(&mut self, id: MachineId) {
        self.rivals.retain(|(one, other)| ![*one, *other].contains(&id));
        let slots_of = |id: MachineId| self.machines[id].state.as_ref().map(|state| &state.myself().slots);
        let Some(mine) = slots_of(id).filter(|slots| !slots.is_empty()) else { return };
        let others = (0..self.machines.len()).filter(|other| *other != id);
        let rivals = others.filter(|other| slots_of(*other).is_some_and(|slots| slots.intersects(mine)));
        let rivals: Vec<_> = rivals.map(|other| (id, other)).collect();
        self.rivals.extend(rivals);
    }

    /// Panics if two nodes accept writes for one slot.
    /// If `changed` is set, only this machine has changed since the last call.
    pub fn check_owners(&self, changed: Option<MachineId>) {
        for (one, other) in self.rivals.iter().copied() {
            let is_unchanged = changed.is_some_and(|id| id != one && id != other);
            if is_unchanged || !self.accepts_writes(one) || !self.accepts_writes(other) {
                continue;
            }
            let may_overlap = self.has_forced_failover
                || self.machines[one].settings.replica_acks == 0
                    && (self.counts_replaced_voter(one, other) || self.counts_replaced_voter(other, one));
            if may_overlap && self.with_older_epoch(one, other).is_some() {
                continue;
            }
            let slot = SlotId::all().find(|slot| {
                self.accepts_writes_to(one, *slot) && self.accepts_writes_to(other, *slot) && !self.is_moving(*slot)
            });
            assert!(slot.is_none(), "{one} and {other} accept writes for {slot:?} at {}", self.now_ms);
        }
    }

    /// Returns the machine with the lower epoch. Returns `None` if the epochs are equal, or a process is down.
    fn with_older_epoch(&self, one: MachineId, other: MachineId) -> Option<MachineId> {
        let epoch = |id: MachineId| self.machines[id].state.as_ref().map(ClusterState::my_epoch);
        let (one_epoch, other_epoch) = (epoch(one)?, epoch(other)?);
        (one_epoch != other_epoch).then_some(if one_epoch < other_epoch { one } else { other })
    }

    /// Returns true if the majority of this machine may include a third primary that was replaced and does not know it.
    /// Then the old and the new primaries can each form a majority.
    fn counts_replaced_voter(&self, id: MachineId, rival: MachineId) -> bool {
        let Some(state) = &self.machines[id].state else { return false };
        let mut replaced = self.rivals.iter().filter_map(|(one, other)| self.with_older_epoch(*one, *other));
        replaced.any(|old| {
            old != id && old != rival && state.find(&self.id_of(old)).is_some_and(|key| state.node(key).is_voter())
        })
    }

    /// Returns true if an operator has just moved the slot. CLUSTER SETSLOT asks no majority. So if the old owner fails
    /// at the same time, its replica may serve the slot until it learns of the new owner.
    fn is_moving(&self, slot: SlotId) -> bool {
        let timeout_ms = self.machines[0].settings.node_timeout_ms;
        self.moves.get(&slot).is_some_and(|moved_ms| self.now_ms - moved_ms < 2 * timeout_ms)
    }

    /// Panics if a node votes twice in one epoch.
    pub fn check_vote(&mut self, id: MachineId, message: &Message) {
        if message.body == Body::VoteRequest {
            self.machines[id].is_in_handover = message.header.message_flags & message_flag::FORCE_VOTE != 0;
        }
        if message.body == Body::Vote {
            let vote = (message.header.sender, message.header.current_epoch);
            assert!(self.votes.insert(vote), "the node {} has voted twice in epoch {}", vote.0, vote.1);
        }
    }

    /// Panics if a power failure would change the role, the epoch or the last vote of a node, or take a slot from it.
    pub fn check_synced_config(&self, id: MachineId) {
        let machine = &self.machines[id];
        let Some(state) = machine.state.as_ref().filter(|_| !machine.synced_config.is_empty()) else { return };
        let stored = ClusterState::from_config_text(&machine.synced_config, machine.settings.clone(), 0);
        let stored = stored.expect("its own file is valid");
        let promises = |state: &ClusterState| {
            let epoch = state.myself().is_primary().then_some(state.myself().config_epoch);
            (state.my_primary().map(|key| state.node(key).id), epoch, state.last_vote_epoch)
        };
        assert_eq!(promises(&stored), promises(state), "the disk of {id} is out of date");
        assert!(state.myself().slots.iter().all(|slot| stored.is_mine(slot)), "the disk of {id} lacks a slot");
    }

    /// Records if the other shards can reach this machine.
    pub fn note_reachability(&mut self, id: MachineId) {
        let separates =
            |(one, other): (MachineId, MachineId)| one == id && self.machines[other].data.primary != Some(id);
        let is_cut = self.network.cut.iter().any(|(from, to)| separates((*from, *to)) || separates((*to, *from)));
        let machine = &mut self.machines[id];
        if is_cut || machine.is_paused {
            machine.unreachable_ms = self.now_ms;
        } else if self.now_ms > machine.unreachable_ms + RECONNECT_MS {
            machine.reachable_ms = self.now_ms;
        }
    }

    /// Panics if a replica becomes the primary without the data that it must have, and no operator has forced this.
    pub fn check_new_primary(&mut self, id: MachineId) {
        let is_forced = std::mem::take(&mut self.machines[id].may_lose_data);
        let (machine, now_ms) = (&self.machines[id], self.now_ms);
        let Some(old) = machine.data.primary.filter(|_| !is_forced).map(|old| &self.machines[old]) else { return };
        let resumes_role = |state: &ClusterState| state.promoted_ms == 0;
        if machine.data.has_lost_writes && machine.state.as_ref().is_some_and(resumes_role) {
            // The directory is older than a promotion. The node takes its role back without an election.
            return;
        }
        assert!(!machine.data.has_stopped(), "{id} has stopped following, and becomes a primary at {now_ms}");
        assert!(machine.data.shard_data != ShardData::Missing, "{id} becomes a primary without data at {now_ms}");
        if old.lost_disk_ms.is_some() && old.lost_disk_ms >= machine.data.received_ms {
            // The machine has the data of a new node. The writes of the old primary are gone with its disk.
            return;
        }
        if old.settings.replica_acks > 0 {
            // The old primary can have many writes without a reply. The module `clients` checks the others.
            return;
        }
        let lost_ms = self.writes.missing(old.data.content, machine.data.content);
        let Some((newest_ms, oldest_ms)) = lost_ms.first().zip(lost_ms.last()) else { return };
        let is_lossless = machine.is_in_handover && !self.has_forced_failover;
        assert!(!is_lossless, "the handover to {id} loses {} writes at {now_ms}", lost_ms.len());
        let is_early = now_ms < old.reachable_ms + old.settings.node_timeout_ms * 9 / 10;
        let is_current = newest_ms - oldest_ms <= EARLY_LOSS_MS_MAX;
        assert!(
            is_current || !is_early || !old.settings.has_log,
            "{id} takes over before the node timeout and loses {} writes at {now_ms}",
            lost_ms.len()
        );
    }

    /// Returns the owners of all slots, if all processes agree on them and serve clients. Reads only [`sample_slots`].
    pub fn agreed_owners(&self) -> Result<Vec<NodeId>, String> {
        let running =
            || self.machines.iter().enumerate().filter_map(|(id, machine)| Some((id, machine.state.as_ref()?)));
        if let Some((id, _)) = running().find(|(_, state)| !state.is_ok()) {
            return Err(format!("machine {id} is not ok"));
        }
        let mut agreed: Option<Vec<NodeId>> = None;
        for (id, state) in running() {
            let owners: Option<Vec<NodeId>> =
                sample_slots().map(|slot| state.owner(slot).map(|key| state.node(key).id)).collect();
            let owners = owners.ok_or(format!("machine {id}: a slot has no owner"))?;
            if agreed.get_or_insert_with(|| owners.clone()) != &owners {
                return Err(format!("machine {id} has other owners than the machines before it"));
            }
        }
        let agreed = agreed.ok_or("no process is running")?;
        let is_served = |owner: &NodeId| running().any(|(_, state)| state.myself().id == *owner);
        let lost = agreed.iter().find(|owner| !is_served(owner));
        lost.map_or(Ok(agreed.clone()), |lost| Err(format!("the owner {lost:?} does not run")))
    }
}
