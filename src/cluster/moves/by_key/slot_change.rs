//! CLUSTER SETSLOT: the steps with which an operator moves a slot to another primary.
//!
//! Each step relies on the previous one, so a failover must not undo a step. Therefore the reply waits until the
//! replicas have answered a ping with the new state. After an error reply, the slot may still have changed.
//!
//! ```text
//! IMPORTING, MIGRATING:                               change -> ping -> all replicas answer -> reply
//! NODE on the target:  ping -> all replicas answer -> change -> ping -> all replicas answer -> reply
//! other changes:                                      change --------------------------------> reply
//! ```
//! The target takes the slot with a new epoch. If a replica had replaced the target, this epoch would take back the
//! whole shard. So the target first asks its replicas if it is still their primary.
//!
//! Before a slot moves to a node, that node removes the keys that it still has in the slot: see `stray_keys`.
//!
//! A replica need not answer if it is suspected, or if its port refuses connections.

use std::task::Poll;

use super::KeyMove;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::admin::AdminResult;
use crate::cluster::node::{Node, NodeKey, flag};
use crate::cluster::node_id::NodeId;
use crate::cluster::state::{Changes, ClusterState};

const MAY_BE_REPLACED: &str = "A replica may have replaced this node. Try again later.";

/// The new state of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotChange {
    MigratingTo(NodeId),
    ImportingFrom(NodeId),
    Stable,
    OwnedBy(NodeId),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The change waits until this node has no outdated keys in the slot.
    Clearing(SlotId, SlotChange),
    /// This node takes the imported slot after the answers of the replicas.
    Taking(SlotId),
    /// The reply waits for the answers of the replicas.
    Applied,
}

/// A CLUSTER SETSLOT that waits.
#[derive(Clone, Copy, Debug)]
pub struct PendingSlotChange {
    step: Step,
    /// The current epoch at the time of the ping.
    epoch: u64,
    /// Ends the wait for a replica that sends other messages, but no answer.
    deadline_ms: u64,
}

impl PendingSlotChange {
    /// Returns true if this node has not taken the slot yet. The change can still fail.
    pub fn may_take_slot(&self) -> bool {
        matches!(self.step, Step::Taking(_) | Step::Clearing(_, SlotChange::OwnedBy(_)))
    }
}

fn outdated_keys_error(slot: SlotId) -> String {
    format!("This node still has old keys of hash slot {}. Try again later, or use TRIMSLOTS.", slot.number())
}

impl ClusterState {
    /// Starts CLUSTER SETSLOT. If the result is pending, the caller must pass it to
    /// [`ClusterState::poll_slot_change`].
    pub fn begin_slot_change(
        &mut self,
        slot: SlotId,
        change: SlotChange,
        has_keys: bool,
    ) -> Result<Option<PendingSlotChange>, String> {
        if self.must_clear_slot(slot, change, has_keys) {
            return Ok(Some(self.pending_slot_change(Step::Clearing(slot, change))));
        }
        let has_replicas = self.replicas_of(self.myself).next().is_some();
        if has_replicas && self.completes_import(slot, change) {
            self.ping_replicas();
            return Ok(Some(self.pending_slot_change(Step::Taking(slot))));
        }
        self.set_slot(slot, change, has_keys)?;
        let opens_slot = matches!(change, SlotChange::ImportingFrom(_) | SlotChange::MigratingTo(_));
        Ok((has_replicas && opens_slot).then(|| self.pending_slot_change(Step::Applied)))
    }

    /// Continues CLUSTER SETSLOT. Call this after [`Action::ReplicaAnswered`](crate::cluster::Action::ReplicaAnswered), and
    /// from time to time.
    pub fn poll_slot_change(&mut self, pending: &mut PendingSlotChange) -> Poll<AdminResult> {
        if let Step::Clearing(slot, change) = pending.step {
            if self.has_outdated_keys(slot) {
                let is_late = self.environment.now_ms >= pending.deadline_ms;
                return if is_late { Poll::Ready(Err(outdated_keys_error(slot))) } else { Poll::Pending };
            }
            let Some(next) = self.begin_slot_change(slot, change, false)? else { return Poll::Ready(Ok(())) };
            *pending = next;
        }
        let replicas = || self.replicas_of(self.myself).map(|(_, node)| node);
        let silent = || replicas().filter(|node| !node.is_connected || !node.unanswered_pings.is_empty());
        let may_answer = |node: &Node| !node.has(flag::SUSPECTED | flag::FAILED) && node.refused_since_ms.is_none();
        // During a manual failover, it is not known yet if this node stays the primary.
        let must_wait = silent().any(may_answer) || self.manual_failover.is_running();
        if must_wait && self.environment.now_ms < pending.deadline_ms {
            return Poll::Pending;
        }
        let is_replaced = self.myself().is_replica() || self.was_just_replaced();
        let is_unconfirmed = silent().next().is_some() && self.may_be_replaced();
        if is_replaced || is_unconfirmed || self.manual_failover.is_running() {
            return Poll::Ready(Err(MAY_BE_REPLACED.into()));
        }
        let Step::Taking(slot) = pending.step else { return Poll::Ready(Ok(())) };
        if self.importing_from(slot).is_none() && !self.is_mine(slot) {
            return Poll::Ready(Err(format!("Another client has ended the import of hash slot {}", slot.number())));
        }
        if pending.epoch == self.current_epoch {
            self.set_slot(slot, SlotChange::OwnedBy(self.myself().id), true)?;
            *pending = self.pending_slot_change(Step::Applied);
        } else {
            // A replica may have won an election after its answer.
            pending.epoch = self.current_epoch;
            self.ping_replicas();
        }
        self.poll_slot_change(pending)
    }

    fn pending_slot_change(&self, step: Step) -> PendingSlotChange {
        PendingSlotChange {
            step,
            epoch: self.current_epoch,
            deadline_ms: self.environment.now_ms + 2 * self.settings.node_timeout_ms,
        }
    }

    /// Returns true if the change brings the slot to this node, which has outdated keys in it. Starts their removal.
    fn must_clear_slot(&mut self, slot: SlotId, change: SlotChange, has_keys: bool) -> bool {
        let slots: SlotSet = [slot].into_iter().collect();
        let brings_slot = match change {
            SlotChange::ImportingFrom(source) => self.find_primary(&source, "").is_ok(),
            SlotChange::OwnedBy(owner) => owner == self.myself().id,
            SlotChange::MigratingTo(_) | SlotChange::Stable => false,
        };
        if !has_keys || !brings_slot || self.undecided_slot(&slots).is_some() {
            return false;
        }
        self.check_for_strays(&slots);
        self.has_outdated_keys(slot)
    }

    fn completes_import(&self, slot: SlotId, change: SlotChange) -> bool {
        change == SlotChange::OwnedBy(self.myself().id) && self.importing_from(slot).is_some()
    }

    /// Changes a slot without waiting for the replicas. `has_keys` is true if this server has keys in the slot.
    pub fn set_slot(&mut self, slot: SlotId, change: SlotChange, has_keys: bool) -> AdminResult {
        if self.myself().is_replica() {
            return Err("Please use SETSLOT only with masters.".into());
        }
        if matches!(change, SlotChange::ImportingFrom(_)) || change == SlotChange::OwnedBy(self.myself().id) {
            self.check_may_have_data()?;
        }
        // The replicas ignore the open slots of such a primary.
        if self.may_lack_writes_of_replicas() && self.myself().has_slots() {
            return Err("This node may have older data than its replicas. Try again later.".into());
        }
        if self.must_clear_slot(slot, change, has_keys) {
            return Err(outdated_keys_error(slot));
        }
        let is_moving = |slot: SlotId| format!("Hash slot {} is part of an atomic slot migration", slot.number());
        if matches!(change, SlotChange::ImportingFrom(_) | SlotChange::MigratingTo(_)) {
            self.free_slots_for_move(&[slot].into_iter().collect()).map_err(is_moving)?;
        } else if change != SlotChange::Stable && self.undecided_slot(&[slot].into_iter().collect()).is_some() {
            return Err(is_moving(slot));
        }
        match change {
            SlotChange::MigratingTo(id) => {
                if !self.is_mine(slot) {
                    return Err(format!("I'm not the owner of hash slot {}", slot.number()));
                }
                let target = self.find_primary(&id, "I don't know about node")?;
                // A replica may have replaced the target since the previous step.
                let target = self.successor_of(target).unwrap_or(target);
                self.key_moves.open.insert(slot, KeyMove::Migrating { target });
                // The target must know the epoch of this node, because it needs a higher epoch to keep the slot.
                self.broadcast_pong(|key, _| key == target);
            }
            SlotChange::ImportingFrom(id) => {
                if self.is_mine(slot) {
                    return Err(format!("I'm already the owner of hash slot {}", slot.number()));
                }
                let source = self.find_primary(&id, "I don't know about node")?;
                // A move that has begun must be able to continue.
                if self.importing_from(slot).is_none() {
                    self.require_replicas_for_acks()?;
                }
                self.key_moves.open.insert(slot, KeyMove::importing_from(source));
            }
            SlotChange::Stable => {
                self.key_moves.open.remove(&slot);
            }
            SlotChange::OwnedBy(id) => {
                let owner = self.find_primary(&id, "Unknown node")?;
                if self.is_mine(slot) && owner != self.myself && has_keys {
                    return Err(format!(
                        "Can't assign hashslot {} to a different node while I still hold keys for this hash slot.",
                        slot.number()
                    ));
                }
                if self.completes_import(slot, change) && self.may_be_replaced() {
                    return Err(MAY_BE_REPLACED.into());
                }
                self.give_slot(slot, owner, has_keys);
            }
        }
        self.key_moves.clear_inherited(slot);
        self.ping_replicas();
        self.changes.add(Changes::visible());
        Ok(())
    }

    fn find_primary(&self, id: &NodeId, unknown: &str) -> Result<NodeKey, String> {
        let key = self.find_known(id, unknown)?;
        if self.node(key).is_replica() { Err("Target node is not a master".into()) } else { Ok(key) }
    }

    fn give_slot(&mut self, slot: SlotId, owner: NodeKey, has_keys: bool) {
        let was_mine = self.is_mine(slot);
        if !has_keys {
            self.key_moves.end_export(slot);
        } else if self.owner(slot).is_none() {
            self.begin_repair(&[slot].into_iter().collect());
        }
        self.set_owner(slot, Some(owner));
        if was_mine {
            self.follow_if_empty(owner);
        }
        // Sync nodes.conf if this node gains the slot. Otherwise no node would claim the slot after a power failure.
        self.changes.commitment |= owner == self.myself && !was_mine;
        if owner == self.myself && self.key_moves.end_import(slot) {
            self.key_moves.imported_ms.insert(slot, self.environment.now_ms);
            // The other nodes accept the new owner only if it has a higher epoch.
            self.bump_epoch();
            self.broadcast_pong(|_, _| true);
        }
    }
}
