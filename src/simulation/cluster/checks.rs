//! The rules that must hold after each event, and the state that all machines must reach after the last failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::world::{MachineId, World};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::message::{Body, Message, message_flag};
use crate::cluster::position::ShardData;
use crate::cluster::{ClusterState, NodeId};
use crate::simulation::observation::Observation;
use crate::simulation::stream_checks::StreamChecks;

/// A failover before the node timeout may lose the writes of this time.
const EARLY_LOSS_MS_MAX: u64 = 1500;
/// Time in which all nodes hear from a process that they can reach again.
const RECONNECT_MS: u64 = 2000;

/// What the checks remember about a machine.
#[derive(Clone, Default)]
struct Record {
    /// Last time at which the other shards could not reach the process.
    unreachable_ms: u64,
    /// Last time at which the other shards had been able to reach the process for a while.
    reachable_ms: u64,
    /// Time at which the machine last lost its disk, and became another node.
    lost_disk_ms: Option<u64>,
    /// Time when a primary last sent something to the process.
    received_ms: Option<u64>,
    /// True if the last vote request of the machine belongs to a manual failover.
    is_in_handover: bool,
    /// The offset at the last check of the keys.
    checked_offset: Option<u64>,
    /// The slots that the machine claimed at the last call of `find_rivals`.
    slots: Arc<SlotSet>,
}

pub struct Checks {
    records: Vec<Record>,
    stream: StreamChecks,
    /// Pairs of machines that claim the same slot. Only these pairs are checked for conflicting writes.
    rivals: Vec<(MachineId, MachineId)>,
    /// The votes of each node.
    pub votes: BTreeSet<(NodeId, u64)>,
    /// Slots that got a new owner by CLUSTER SETSLOT, and the time of this.
    pub moves: BTreeMap<SlotId, u64>,
    /// True after CLUSTER FAILOVER FORCE. It does not wait until the old primary has stopped writes.
    pub has_forced_failover: bool,
}

impl Checks {
    pub fn new(machines: usize) -> Checks {
        Checks {
            records: vec![Record::default(); machines],
            stream: StreamChecks::new(machines),
            rivals: Vec::new(),
            votes: BTreeSet::new(),
            moves: BTreeMap::new(),
            has_forced_failover: false,
        }
    }

    pub(super) fn on_start(&mut self, id: MachineId, now_ms: u64) {
        let record = &mut self.records[id];
        (record.unreachable_ms, record.received_ms, record.checked_offset) = (now_ms, None, None);
    }

    pub(super) fn on_lost_disk(&mut self, id: MachineId, now_ms: u64) {
        self.records[id].lost_disk_ms = Some(now_ms);
    }

    pub(super) fn on_stream(&mut self, replica: MachineId, now_ms: u64) {
        self.records[replica].received_ms = Some(now_ms);
    }
}

/// Returns every 64th slot. Reading all slots would take too long. Operators also move only these slots.
pub fn sample_slots() -> impl Iterator<Item = SlotId> {
    (0..).step_by(64).map_while(SlotId::new)
}

impl World {
    /// Returns true if a client could write to a slot of this node now.
    pub fn accepts_writes(&self, id: MachineId) -> bool {
        self.accepts_reads(id) && self.engine(id).is_some_and(|engine| engine.pause.current().is_none())
    }

    pub fn accepts_reads(&self, id: MachineId) -> bool {
        self.responds(id)
            && self.engine(id).is_some_and(|engine| !engine.is_replica() && engine.cluster.has_permission())
            && self.read(id, |state| state.is_ok() && state.has_slots_or_imports()) == Some(true)
    }

    /// Returns true if a client could write to this slot now. If all keys of a slot have moved, the node redirects
    /// clients to the new one.
    fn accepts_writes_to(&self, id: MachineId, slot: SlotId) -> bool {
        let has_moved = |state: &ClusterState| state.migrating_to(slot).is_some() && self.keys_in(id, slot).is_empty();
        let is_served = |state: &ClusterState| state.is_mine(slot) && !state.holds_slot(slot) && !has_moved(state);
        self.read(id, is_served) == Some(true) && self.accepts_writes(id)
    }

    pub fn writer(&self, slot: SlotId) -> Option<MachineId> {
        self.ids().find(|id| self.accepts_writes_to(*id, slot))
    }

    /// Updates `rivals` with the machines that claim a slot of machine `id`. Called after each change of its topology.
    pub(super) fn find_rivals(&mut self, id: MachineId) {
        let mine = self.read(id, |state| state.myself().slots.clone()).unwrap_or_default();
        let is_primary = self.read(id, |state| state.myself().is_primary()) == Some(true);
        assert!(mine.is_empty() || is_primary, "the replica {id} owns slots");
        let Checks { records, rivals, .. } = &mut self.checks;
        // Most changes of the topology do not change these slots. In a large cluster, the search is slow.
        if records[id].slots == mine {
            return;
        }
        rivals.retain(|(one, other)| ![*one, *other].contains(&id));
        let others = (0..records.len()).filter(|other| *other != id && records[*other].slots.intersects(&mine));
        rivals.extend(others.map(|other| (id, other)));
        records[id].slots = mine;
    }

    /// Panics if two nodes accept writes for one slot.
    /// If `changed` is set, only this machine has changed since the last call.
    pub(super) fn check_owners(&self, changed: Option<MachineId>) {
        for (one, other) in self.checks.rivals.iter().copied() {
            let is_unchanged = changed.is_some_and(|id| id != one && id != other);
            if is_unchanged || !self.accepts_writes(one) || !self.accepts_writes(other) {
                continue;
            }
            let may_overlap = self.checks.has_forced_failover
                || self.machines[one].config.replica_acks == 0
                    && (self.counts_replaced_voter(one, other) || self.counts_replaced_voter(other, one));
            if may_overlap && self.with_older_epoch(one, other).is_some() {
                continue;
            }
            let [mine, theirs] = [one, other].map(|id| self.read(id, |state| state.myself().slots.clone()).unwrap());
            let slot = mine.common(&theirs).iter().find(|slot| {
                self.accepts_writes_to(one, *slot) && self.accepts_writes_to(other, *slot) && !self.is_moving(*slot)
            });
            assert!(slot.is_none(), "{one} and {other} accept writes for {slot:?} at {}", self.now_ms);
        }
    }

    /// Returns the machine with the lower epoch. Returns `None` if the epochs are equal, or a process is down.
    fn with_older_epoch(&self, one: MachineId, other: MachineId) -> Option<MachineId> {
        let (one_epoch, other_epoch) =
            (self.read(one, ClusterState::my_epoch)?, self.read(other, ClusterState::my_epoch)?);
        (one_epoch != other_epoch).then_some(if one_epoch < other_epoch { one } else { other })
    }

    /// Returns true if the majority of this machine may include a third primary that was replaced and does not know it.
    /// Then the old and the new primaries can each form a majority.
    fn counts_replaced_voter(&self, id: MachineId, rival: MachineId) -> bool {
        let replaced = self.checks.rivals.iter().filter_map(|(one, other)| self.with_older_epoch(*one, *other));
        let counts = |state: &ClusterState, old: &NodeId| {
            state.voter_set().current.ids().is_empty() && state.find(old).is_some_and(|key| state.node(key).has_slots())
        };
        let mut others = replaced.filter(|old| *old != id && *old != rival).map(|old| self.id_of(old));
        others.any(|old| self.read(id, |state| counts(state, &old)) == Some(true))
    }

    /// Returns true if an operator has just moved the slot. CLUSTER SETSLOT asks no majority. So if the old owner fails
    /// at the same time, its replica may serve the slot until it learns of the new owner.
    fn is_moving(&self, slot: SlotId) -> bool {
        self.checks.moves.get(&slot).is_some_and(|moved_ms| self.now_ms - moved_ms < 2 * self.node_timeout_ms())
    }

    pub fn node_timeout_ms(&self) -> u64 {
        self.machines[0].config.cluster_node_timeout as u64
    }

    /// Panics if a running machine has other keys than a machine had at the same position.
    pub(super) fn check_position(&mut self, id: MachineId) {
        let offset = self.offset(id);
        if self.checks.records[id].checked_offset.replace(offset) != Some(offset) {
            let seen = Observation::of_slots(self.engine(id).expect("a running process"), self.clients.used_slots());
            // Only `stop_following` makes a replica leave its stream.
            assert!(!seen.is_inexact || self.machines[id].has_lost_writes, "machine {id} has left its stream");
            if !seen.is_inexact {
                self.checks.stream.check_position(id, &seen);
            }
        }
    }

    /// Panics if a node votes twice in one epoch.
    pub(super) fn check_vote(&mut self, id: MachineId, message: &Message) {
        if message.body == Body::VoteRequest {
            self.checks.records[id].is_in_handover = message.header.message_flags & message_flag::FORCE_VOTE != 0;
        }
        if message.body == Body::Vote {
            let vote = (message.header.sender, message.header.current_epoch);
            assert!(self.checks.votes.insert(vote), "the node {} has voted twice in epoch {}", vote.0, vote.1);
        }
    }

    /// Panics if a power failure would change the role, the epoch or the last vote of a node, or take a slot from it.
    pub(super) fn check_synced_config(&self, id: MachineId) {
        let Some(process) = self.process(id) else { return };
        let stored = self.stored_state(id, &process.node.file.lock().synced_text).expect("its own file is valid");
        let promises = |state: &ClusterState| {
            let epoch = state.myself().is_primary().then_some(state.myself().config_epoch);
            (state.my_primary().map(|key| state.node(key).id), epoch, state.last_vote_epoch())
        };
        let state = self.state(id);
        assert_eq!(promises(&stored), promises(&state), "the disk of {id} is out of date");
        assert!(state.myself().slots.without(&stored.myself().slots).is_empty(), "the disk of {id} lacks a slot");
    }

    /// Records if the other shards can reach this machine, and its replicas if they may vote.
    pub(super) fn note_reachability(&mut self, id: MachineId) {
        let may_vote = |other: MachineId| {
            self.machines[other].primary != Some(id)
                || self.read(id, |state| state.voter_set().has_list()) == Some(true)
        };
        let separates = |(one, other): (MachineId, MachineId)| one == id && may_vote(other);
        let is_cut = self.network.cut.iter().any(|(from, to)| separates((*from, *to)) || separates((*to, *from)));
        let record = &mut self.checks.records[id];
        if is_cut || self.machines[id].is_paused {
            record.unreachable_ms = self.now_ms;
        } else if self.now_ms > record.unreachable_ms + RECONNECT_MS {
            record.reachable_ms = self.now_ms;
        }
    }

    /// Panics if a replica becomes the primary without the data that it must have, and no operator has forced this.
    pub(super) fn check_new_primary(&mut self, id: MachineId) {
        let is_forced = std::mem::take(&mut self.machines[id].may_lose_data);
        let (machine, now_ms) = (&self.machines[id], self.now_ms);
        let Some(old) = machine.primary.filter(|_| !is_forced) else { return };
        if machine.has_lost_writes && self.read(id, ClusterState::has_replaced_primary) == Some(false) {
            // The directory is older than a promotion. The node takes its role back without an election.
            return;
        }
        let status = self.engine(id).and_then(|engine| engine.replication.role.status()).expect("a replica");
        assert!(!self.has_stopped(id), "{id} has stopped following, and becomes a primary at {now_ms}");
        assert!(status.data != ShardData::Missing, "{id} becomes a primary without data at {now_ms}");
        let (record, old_record, config) =
            (&self.checks.records[id], &self.checks.records[old], &self.machines[old].config);
        if old_record.lost_disk_ms.is_some() && old_record.lost_disk_ms >= record.received_ms {
            // The machine has the data of a new node. The writes of the old primary are gone with its disk.
            return;
        }
        if config.replica_acks > 0 {
            // The old primary can have many writes without a reply. The registers check the others.
            return;
        }
        let lost = &self.content(old) - &self.content(id);
        let is_lossless = record.is_in_handover && !self.checks.has_forced_failover;
        assert!(lost.is_empty() || !is_lossless, "the handover to {id} loses {} writes at {now_ms}", lost.len());
        // A move can bring older writes of another shard.
        let origins = lost.iter().map(|write| self.clients.origin_of(*write));
        let lost_ms: Vec<u64> = origins.filter(|(machine, _)| *machine == old).map(|(_, time_ms)| time_ms).collect();
        let Some((oldest_ms, newest_ms)) = lost_ms.first().zip(lost_ms.last()) else { return };
        let is_early = now_ms < old_record.reachable_ms + self.node_timeout_ms() * 9 / 10;
        assert!(
            newest_ms - oldest_ms <= EARLY_LOSS_MS_MAX || !is_early || !config.appendonly,
            "{id} takes over before the node timeout and loses {} writes at {now_ms}",
            lost_ms.len()
        );
    }

    /// Returns the listed voters, if all processes agree on them, and no change runs.
    pub fn agreed_voters(&self) -> Option<Vec<NodeId>> {
        let sets: Vec<_> = self.ids().filter_map(|id| self.read(id, |state| state.voter_set().clone())).collect();
        sets.iter().all(|set| *set == sets[0] && set.next.is_none()).then(|| sets[0].current.ids().to_vec())
    }

    /// Returns the owners of all slots, if all processes agree on them and serve clients. Reads only [`sample_slots`].
    pub fn agreed_owners(&self) -> Result<Vec<NodeId>, String> {
        let running = || self.ids().filter(|id| self.runs(*id));
        if let Some(id) = running().find(|id| self.read(*id, ClusterState::is_ok) == Some(false)) {
            return Err(format!("machine {id} is not ok"));
        }
        let mut agreed: Option<Vec<NodeId>> = None;
        for id in running() {
            let owners_of = |state: &ClusterState| -> Option<Vec<NodeId>> {
                sample_slots().map(|slot| state.owner(slot).map(|key| state.node(key).id)).collect()
            };
            let owners = self.read(id, owners_of).flatten().ok_or(format!("machine {id}: a slot has no owner"))?;
            if agreed.get_or_insert_with(|| owners.clone()) != &owners {
                return Err(format!("machine {id} has other owners than the machines before it"));
            }
        }
        let (agreed, ids) = (agreed.ok_or("no process is running")?, running().map(|id| self.id_of(id)));
        let ids: BTreeSet<NodeId> = ids.collect();
        let lost = agreed.iter().find(|owner| !ids.contains(owner));
        lost.map_or(Ok(agreed.clone()), |lost| Err(format!("the owner {lost:?} does not run")))
    }
}
