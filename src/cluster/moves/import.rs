//! The target of a move.

use std::sync::Arc;

use super::protocol::{Establish, Signal};
use super::{ImportPhase, MoveName, MoveTask, Outcome, Phase};
use crate::base::slot_set::SlotSet;
use crate::cluster::ClusterState;
use crate::cluster::admin::AdminResult;
use crate::cluster::node::{Node, NodeKey};

/// Longest wait for ESTABLISH after a request.
const REQUEST_MS_MAX: u64 = 10_000;
/// Longest wait for the log and the replicas before the handover.
const STORING_MS_MAX: u64 = 60_000;
/// Valkey pauses writes for at least two seconds after its grant. A later claim could lose the writes after the pause.
const VALKEY_CLAIM_MS_MAX: u64 = 1500;

impl ClusterState {
    /// CLUSTER MIGRATION IMPORT: asks the owner of the slots to move them to this node. Returns the id of the move.
    pub fn request_import(&mut self, slots: SlotSet) -> Result<MoveName, String> {
        let owner = slots.iter().next().and_then(|slot| self.owner(slot)).ok_or("The first slot has no owner")?;
        if owner == self.myself {
            return Err("This node is already the owner of the slots".into());
        }
        if slots.iter().any(|slot| self.owner(slot).is_some_and(|other| other != owner)) {
            return Err("The slots belong to different source nodes".into());
        }
        self.check_import(owner, &slots)?;
        self.free_slots_for_move(&slots).map_err(|slot| format!("Slot {} is already moving", slot.number()))?;
        let (id, slots, node) = (MoveName::random(&mut self.rng), Arc::new(slots), self.node(owner));
        let (peer, address) = (node.id, self.replication_address(node));
        let at = self.add_move(id, peer, slots.clone(), Phase::Import(ImportPhase::Requested));
        self.run_task(at, MoveTask::Request { address, slots, target: self.myself().id });
        Ok(id)
    }

    fn check_import(&self, source: NodeKey, slots: &SlotSet) -> AdminResult {
        self.check_may_have_data()?;
        if self.myself().is_replica() {
            return Err("Target node is not a primary".into());
        }
        if self.manual_failover.is_running() {
            return Err("A failover of the target node is running".into());
        }
        if !slots.without(&self.node(source).slots).is_empty() {
            return Err("Target node does not agree about current slot ownership".into());
        }
        if slots.iter().any(|slot| self.importing_from(slot).is_some()) {
            return Err("Slots are being manually imported".into());
        }
        self.require_working_shard()?;
        self.require_replicas_for_acks()
    }

    /// Fails if a node of this shard would miss a move, and could then replace this primary without the keys.
    fn require_working_shard(&self) -> AdminResult {
        let working = self.working_replicas();
        let is_absent = |(key, node): &(NodeKey, &Node)| {
            let is_member = self.is_in_shard_of(*key, self.myself) && self.shard_primary(*key) == self.myself;
            is_member && *key != self.myself && !working.contains(&node.id) && self.is_electable(&node.id)
        };
        match self.nodes().find(is_absent).map(|(_, node)| node.id).or_else(|| self.failed_in_sync_replica()) {
            Some(id) => {
                Err(self
                    .with_advice_for_absent(&id, format!("The node {id} of the target shard is not a working replica")))
            }
            None => Ok(()),
        }
    }

    /// CLUSTER SYNCSLOTS ESTABLISH. The task [`MoveTask::Accept`] sends the reply.
    pub fn begin_import(&mut self, Establish { source, name, slots }: Establish) -> AdminResult {
        let key =
            self.find(&source).filter(|key| *key != self.myself).ok_or("Target node does not know the source node")?;
        self.check_import(key, &slots)?;
        if self.find_move(name).is_some() {
            return Err("A move with this name is running".into());
        }
        let is_request = |at: &usize| {
            let one = &self.moves.running[*at];
            one.phase == Phase::Import(ImportPhase::Requested) && one.peer == source && one.slots == slots
        };
        let at = match (0..self.moves.running.len()).find(is_request) {
            Some(at) if self.moves.running[at].outcome.is_some() => {
                self.enter(at, Phase::Ended);
                return Err("The move was cancelled on the target".into());
            }
            Some(at) => at,
            None => {
                let is_busy = "Slot is already being imported on the target by a different migration";
                self.free_slots_for_move(&slots).map_err(|_| is_busy)?;
                self.add_move(name, source, slots.clone(), Phase::Import(ImportPhase::Requested))
            }
        };
        tracing::info!("The move {name} of {} slots from the node {source} begins.", slots.len());
        let (epoch, one) = (self.node(key).config_epoch, &mut self.moves.running[at]);
        (one.name, one.has_link, one.epoch) = (name, true, epoch);
        self.enter(at, Phase::Import(ImportPhase::Preparing));
        self.changes.commitment = true;
        // An earlier move may have left keys here.
        self.run_task(at, MoveTask::RemoveKeys(slots));
        Ok(())
    }

    pub(super) fn accept_import(&mut self, at: usize) {
        self.enter(at, Phase::Import(ImportPhase::Receiving));
        self.run_task(at, MoveTask::Accept);
    }

    pub(super) fn on_granted_signal(&mut self, at: usize) {
        if self.peer_keeps_records(at) {
            // Only an answer on the bus counts. It has the epoch that this node must exceed.
            self.ask_about_move(at);
        } else {
            self.enter(at, Phase::Import(ImportPhase::Granted));
        }
    }

    pub(super) fn advance_import(&mut self, at: usize, phase: ImportPhase) {
        let waited_ms = self.environment.now_ms.saturating_sub(self.moves.running[at].since_ms);
        match phase {
            ImportPhase::Requested if waited_ms > REQUEST_MS_MAX => {
                self.fail_import(at, "The source has not begun the move")
            }
            ImportPhase::Requested => {}
            ImportPhase::Ready | ImportPhase::Granted => self.advance_import_in_doubt(at, phase),
            ImportPhase::Claimed => {
                let is_done = self.peer_of(at).is_none_or(|peer| self.is_in_shard_of(peer, self.myself));
                if is_done || self.moves.running[at].slots.is_empty() || self.newest_primary(self.myself) != self.myself
                {
                    self.enter(at, Phase::Ended);
                }
            }
            ImportPhase::Storing if waited_ms > STORING_MS_MAX => {
                self.fail_import(at, "The log or a replica of the target has not received the keys in time");
            }
            _ => self.advance_running_import(at, phase),
        }
    }

    fn fail_import(&mut self, at: usize, reason: &str) {
        self.decide(at, Outcome::Failed(reason.into()));
    }

    fn advance_running_import(&mut self, at: usize, phase: ImportPhase) {
        let working = self.working_replicas();
        self.add_keepers(at, working.clone());
        let one = &self.moves.running[at];
        if self.peer_of(at).is_none_or(|peer| !one.slots.without(&self.node(peer).slots).is_empty()) {
            return self.fail_import(at, "Slots are no longer owned by source node");
        }
        // After a failover, a replica with the record would claim the slots. So it must have all of their keys.
        if let Some(keeper) = one.keepers.iter().find(|keeper| !working.contains(&keeper.id)) {
            let problem = format!("The replica {} of the target has failed", keeper.id);
            return self.fail_import(at, &self.with_advice_for_absent(&keeper.id, problem));
        }
        if let Err(reason) = self.require_working_shard() {
            return self.fail_import(at, &reason);
        }
        let has_copy = |id| self.has_stored_record(at, id) && self.has_acked(id, one.offset);
        if !one.is_synced || !working.iter().all(has_copy) {
            return;
        }
        let (next, signal) = match phase {
            ImportPhase::Storing if self.speaks_for_shard() => (ImportPhase::WaitingForPause, Signal::RequestPause),
            ImportPhase::StoringRest => (ImportPhase::Ready, Signal::RequestFailover),
            _ => return,
        };
        self.enter(at, Phase::Import(next));
        self.run_task(at, MoveTask::Send(signal));
    }

    fn advance_import_in_doubt(&mut self, at: usize, phase: ImportPhase) {
        let offset = self.moves.running[at].offset;
        let complete = self.working_replicas().into_iter().filter(|id| self.has_acked(id, offset));
        self.add_keepers(at, complete.chain(self.in_sync_replicas()).collect());
        let (one, peer) = (&self.moves.running[at], self.peer_of(at));
        let is_third_shard = |owner: NodeKey| {
            let is_party = [peer, Some(self.myself)].into_iter().flatten().any(|key| self.is_in_shard_of(owner, key));
            !is_party && self.node(owner).config_epoch > one.epoch
        };
        let is_claimed = one.slots.iter().any(|slot| self.is_in_my_shard(slot));
        let has_expired = self.has_valkey_grant_expired(at);
        if is_claimed || (phase == ImportPhase::Granted && !has_expired) {
            // A predecessor that has claimed the slots stays a primary, and stores nothing, until this node claims them.
            let is_owner = |id| self.find(id).is_some_and(|key| self.node(key).slots.intersects(&one.slots));
            let replicas = self.in_sync_replicas();
            let has_keepers = replicas.iter().all(|id| self.has_stored_record(at, id) || is_owner(id));
            if has_keepers && self.speaks_for_shard() {
                let slots = one.slots.iter().filter(|slot| !self.owner(*slot).is_some_and(is_third_shard)).collect();
                self.claim_slots(at, &slots);
            }
        } else if has_expired {
            self.fail_import(at, "The handover has taken too long");
        } else if one.slots.iter().filter_map(|slot| self.owner(slot)).any(is_third_shard) {
            self.fail_import(at, "Slots are no longer owned by source node");
        } else if peer.is_none() {
            // The keys may be the only copy. An operator who has removed the source decides about its slots.
            self.set_outcome(at, Outcome::Failed("The source was removed from the cluster".into()));
            self.enter(at, Phase::Ended);
        }
    }

    fn has_valkey_grant_expired(&self, at: usize) -> bool {
        let one = &self.moves.running[at];
        let is_over = |began_ms| self.environment.now_ms > began_ms + VALKEY_CLAIM_MS_MAX;
        one.has_link && !self.peer_keeps_records(at) && one.handover_began_ms.is_some_and(is_over)
    }

    fn claim_slots(&mut self, at: usize, slots: &SlotSet) {
        assert!(!self.myself().is_replica(), "a replica claims slots");
        assert!(self.moves.running[at].phase.is_import_in_doubt(), "a target claims slots before it has all keys");
        self.add_slots(slots);
        self.bump_epoch();
        self.set_outcome(at, Outcome::Success);
        self.enter(at, Phase::Import(ImportPhase::Claimed));
        self.broadcast_pong(|_, _| true);
        self.ask_about_move(at);
    }
}
