//! The source of a move.

use std::sync::Arc;

use super::protocol::{Establish, Signal};
use super::{ExportPhase, MoveName, MoveTask, Outcome, Phase};
use crate::base::slot_set::SlotSet;
use crate::cluster::admin::AdminResult;
use crate::cluster::node::{NodeKey, flag};
use crate::cluster::{ClusterState, NodeId};
use crate::types::peer::Product;

/// Longest wait for a replica outside the in-sync set to store the record. A replica that is silent for so long cannot
/// take over before the node timeout. By then it knows the new owner. An in-sync replica has the same time to answer
/// the ping before the grant.
const KEEPER_MS_MAX: u64 = 1200;

impl ClusterState {
    /// CLUSTER MIGRATESLOTS: starts a move for each set of slots and its target, or none after an error.
    pub fn begin_exports(&mut self, exports: &[(SlotSet, NodeId)]) -> AdminResult {
        if self.myself().is_replica() {
            return Err("Slot migration can only be used on primary nodes.".into());
        }
        let (mut all, mut targets) = (SlotSet::default(), Vec::new());
        for (slots, target) in exports {
            self.check_export(slots)?;
            if all.intersects(slots) {
                return Err("Slot ranges in migrations overlap".into());
            }
            all.extend(slots.iter());
            targets.push(self.find_target(target)?);
        }
        self.free_slots_for_move(&all).map_err(|slot| format!("I am already migrating slot {}.", slot.number()))?;
        for ((slots, _), target) in exports.iter().zip(targets) {
            self.begin_export(Arc::new(slots.clone()), target);
        }
        Ok(())
    }

    fn check_export(&self, slots: &SlotSet) -> AdminResult {
        match slots.iter().find(|slot| !self.is_mine(*slot)) {
            Some(slot) if self.owner(slot).is_none() => Err(format!("Slot {} has no node served.", slot.number())),
            Some(_) => Err("Slots are not served by this node.".into()),
            None if slots.iter().any(|slot| self.migrating_to(slot).is_some()) => {
                Err("Slots are being manually migrated".into())
            }
            None => Ok(()),
        }
    }

    fn find_target(&self, id: &NodeId) -> Result<NodeKey, String> {
        let key = self.find_known(id, "Unknown node name:")?;
        match self.node(key) {
            node if node.has(flag::MYSELF) => Err("Target node can not be this node.".into()),
            node if !node.is_primary() => Err("Target node is not a primary".into()),
            _ => Ok(key),
        }
    }

    fn begin_export(&mut self, slots: Arc<SlotSet>, target: NodeKey) {
        debug_assert!(slots.without(&self.myself().slots).is_empty(), "a node exports only its own slots");
        let (name, peer) = (MoveName::random(&mut self.rng), self.node(target).id);
        tracing::info!("The move {name} of {} slots to the node {peer} begins.", slots.len());
        let at = self.add_move(name, peer, slots, Phase::Export(ExportPhase::Announcing));
        self.ask_about_move(at);
    }

    fn connect_if_announced(&mut self, at: usize, target: NodeKey) {
        let (node, one) = (self.node(target), &self.moves.running[at]);
        if node.answered_ping_ms >= one.since_ms {
            let establish = Establish { source: self.myself().id, name: one.name, slots: one.slots.clone() };
            let address = self.replication_address(node);
            self.moves.running[at].has_link = true;
            self.enter(at, Phase::Export(ExportPhase::Connecting));
            self.run_task(at, MoveTask::Export { address, establish });
        } else if self.environment.now_ms > one.since_ms + self.settings.node_timeout_ms {
            self.decide(at, Outcome::Failed("The target does not answer on the cluster bus".into()));
        }
    }

    pub(super) fn on_export_task_done(&mut self, at: usize, phase: ExportPhase) {
        let (next, signal) = match phase {
            ExportPhase::Connecting => (ExportPhase::Snapshotting, None),
            ExportPhase::Snapshotting => (ExportPhase::Replicating, Some(Signal::SnapshotEof)),
            ExportPhase::Pausing => (ExportPhase::Paused, Some(Signal::Paused)),
            _ => unreachable!("{phase:?} has no task"),
        };
        self.enter(at, Phase::Export(next));
        if let Some(signal) = signal {
            self.run_task(at, MoveTask::Send(signal));
        }
    }

    pub(super) fn pause_export(&mut self, at: usize) {
        self.enter(at, Phase::Export(ExportPhase::Pausing));
        self.run_task(at, MoveTask::Drain);
    }

    pub(super) fn advance_export(&mut self, at: usize, phase: ExportPhase) {
        let one = &self.moves.running[at];
        let is_peer_lost = self.peer_of(at).is_none_or(|peer| self.newest_primary(peer) != peer);
        match phase {
            ExportPhase::Granting | ExportPhase::Granted if self.are_slots_in_other_shards(at) => {
                self.complete_export(at)
            }
            ExportPhase::Granting | ExportPhase::Granted if self.peer_of(at).is_none_or(|peer| peer == self.myself) => {
                self.take_slots_back(at, "The target has left its shard");
            }
            ExportPhase::Granting if self.is_export_stored(at) => {
                self.enter(at, Phase::Export(ExportPhase::Granted));
                if self.moves.running[at].has_link {
                    self.run_task(at, MoveTask::Send(Signal::FailoverGranted));
                }
            }
            ExportPhase::Granting | ExportPhase::Granted => {}
            _ if !one.slots.without(&self.myself().slots).is_empty() => {
                self.decide(at, Outcome::Failed("Slots are no longer owned by myself".into()));
            }
            _ if is_peer_lost => self.decide(at, Outcome::Failed("The target is no longer a primary".into())),
            _ if let Some(id) = self.absent_in_sync_replica(at) => {
                let problem = format!("The source needs its replica {id} for replica-acks, but has no answer");
                self.decide(at, Outcome::Failed(self.with_advice_for_absent(&id, problem)));
            }
            ExportPhase::Announcing => self.connect_if_announced(at, self.peer_of(at).expect("the peer is not lost")),
            ExportPhase::Asked if self.speaks_for_shard() && self.awaited_replicas(at).is_empty() => {
                self.moves.running[at].epoch = self.myself().config_epoch;
                self.begin_granting(at);
            }
            _ => {}
        }
    }

    /// The grant needs each in-sync replica, and cannot be given up once it has begun. So each must first answer a new
    /// ping. Returns those that have not.
    pub(super) fn awaited_replicas(&self, at: usize) -> Vec<NodeId> {
        let one = &self.moves.running[at];
        let is_awaited = |id: &NodeId| self.find(id).is_some_and(|key| self.node(key).answered_ping_ms < one.since_ms);
        match one.phase {
            Phase::Export(ExportPhase::Asked) => self.in_sync_replicas().into_iter().filter(is_awaited).collect(),
            _ => Vec::new(),
        }
    }

    fn absent_in_sync_replica(&self, at: usize) -> Option<NodeId> {
        let is_late = self.environment.now_ms > self.moves.running[at].since_ms + KEEPER_MS_MAX;
        let silent = is_late.then(|| self.awaited_replicas(at).pop()).flatten();
        self.failed_in_sync_replica().or(silent)
    }

    pub(super) fn begin_granting(&mut self, at: usize) {
        self.enter(at, Phase::Export(ExportPhase::Granting));
        self.changes.commitment = true;
        self.add_keepers(at, self.working_replicas());
        let peer = self.peer_of(at);
        // A Valkey target must know the epoch of this node before it takes a higher one.
        self.broadcast_pong(|key, node| Some(key) == peer && !node.runs(Product::Cairn));
    }

    /// Returns true if each working replica has stored the record. After [`KEEPER_MS_MAX`], only the in-sync replicas count.
    fn is_export_stored(&self, at: usize) -> bool {
        let one = &self.moves.running[at];
        let is_late = self.environment.now_ms > one.since_ms + KEEPER_MS_MAX;
        let needed = if is_late { self.in_sync_replicas() } else { self.working_replicas() };
        needed.iter().all(|id| self.has_stored_record(at, id))
    }

    /// Returns true if other shards own all slots of the move.
    pub(super) fn are_slots_in_other_shards(&self, at: usize) -> bool {
        self.moves.running[at].slots.iter().all(|slot| self.is_in_other_shard(slot))
    }

    fn complete_export(&mut self, at: usize) {
        self.decide(at, Outcome::Success);
        self.ping_replicas();
    }

    /// Ends an export that is in doubt, because the target shard will never claim the slots.
    pub(super) fn take_slots_back(&mut self, at: usize, reason: &str) {
        if !self.speaks_for_shard() {
            return;
        }
        let slots = self.moves.running[at].slots.clone();
        let kept: SlotSet = slots.iter().filter(|slot| !self.is_in_other_shard(*slot)).collect();
        self.add_slots(&kept);
        // A replaced target may have claimed the slots just before it failed. That claim must lose.
        self.take_next_epoch();
        self.set_outcome(at, Outcome::Failed(reason.into()));
        self.enter(at, if kept == *slots { Phase::Ended } else { Phase::Decided });
        self.broadcast_pong(|_, _| true);
    }
}
