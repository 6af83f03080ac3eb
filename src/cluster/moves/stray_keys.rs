//! The rule for the keys that a primary has in a slot of another node.
//!
//! | what this node knows | the keys |
//! |---|---|
//! | the slot is importing, or has just left in a move key by key (`by_key`) | stay, and are merged with those of the owner |
//! | an atomic move has a record for the slot (`records`) | are hidden. The move uses them or removes them |
//! | nothing | are *stray* |
//!
//! Stray keys come from an old snapshot, from a primary that this node has replaced, or from a move that an operator has
//! stopped. Clients may have deleted them on the owner since. So they are hidden, and no move of their slot to this
//! node begins. This node asks the owner once if it moves the slot here, because Redis does not tell its replicas that.
//!
//! ```text
//! start, failover, SETSLOT --> stray --+-- the owner migrates the slot to this shard --> importing
//!                                ^     +-- it does not, or refuses the question -------> saved to a file, and removed
//!                                +-----+-- it is silent, or no longer the owner
//! ```

use std::collections::BTreeMap;

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::node::{NodeAddress, NodeKey};
use crate::cluster::{Action, ClusterState, Settings};

/// Time between two questions to an owner that has given no answer.
const QUESTION_PERIOD_MS: u64 = 1000;
/// Time until the next attempt if an answer could not be read, or the keys could not be saved.
const RETRY_PERIOD_MS: u64 = 30_000;
/// After an operator has changed the owner of a slot, its keys do not count as stray keys for this long.
const REPAIR_MS: u64 = 60_000;

/// The I/O for stray keys. One task runs at a time.
#[derive(Clone, Debug)]
pub enum StrayTask {
    /// Look for keys in each set of slots. If there are any, send CLUSTER NODES to the address. Then call
    /// [`ClusterState::on_owners_asked`].
    Ask(Vec<(NodeAddress, SlotSet)>),
    /// Write the keys of `saved` to a file, and remove those of `slots`. Then call [`ClusterState::on_strays_removed`].
    Remove { slots: Box<SlotSet>, saved: Box<SlotSet> },
}

#[derive(Clone, Debug)]
pub enum OwnerReply {
    /// The reply to CLUSTER NODES.
    Nodes(String),
    /// This node may not ask, for example because of its user.
    Refusal,
    Silence,
}

/// The result of [`StrayTask::Ask`] for one owner.
#[derive(Clone, Debug)]
pub struct Finding {
    pub slots: SlotSet,
    pub slots_with_keys: SlotSet,
    pub reply: OwnerReply,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Strays {
    /// The slots that have stray keys, or were not searched yet.
    pub slots: SlotSet,
    /// The slots whose keys were loaded from a snapshot. They need no further file.
    from_snapshot: SlotSet,
    is_task_running: bool,
    next_task_ms: u64,
    /// The slots that an operator is repairing. Their keys are not stray until `repair_end_ms`.
    repaired: SlotSet,
    repair_end_ms: u64,
}

impl ClusterState {
    /// Returns true if keys that this node has in the slot are stray.
    fn is_stray(&self, slot: SlotId) -> bool {
        let Strays { repaired, repair_end_ms, .. } = &self.moves.strays;
        self.myself().is_primary()
            && self.owner(slot).is_some_and(|owner| owner != self.myself)
            && !self.key_moves.may_have_only_copy(slot)
            && !self.has_move_record(slot)
            && !(repaired.contains(slot) && self.environment.now_ms < *repair_end_ms)
    }

    /// Marks those of `slots` in which keys of this node would be stray. A later task looks for the keys.
    pub(in crate::cluster) fn check_for_strays(&mut self, slots: &SlotSet) {
        let found: SlotSet = slots.iter().filter(|slot| self.is_stray(*slot)).collect();
        if !found.is_empty() {
            self.moves.strays.slots.extend(found.iter());
            (self.moves.strays.next_task_ms, self.changes.topology) = (0, true);
        }
    }

    /// Like [`ClusterState::check_for_strays`], for the keys that this node has loaded at its start.
    pub(in crate::cluster) fn check_loaded_keys(&mut self, slots: &SlotSet) {
        self.check_for_strays(slots);
        if !self.settings.has_log {
            self.moves.strays.from_snapshot = self.moves.strays.slots.clone();
        }
    }

    /// Keeps the keys of slots whose owner an operator removes or sets by hand. `redis-cli --cluster fix` does this on
    /// each node with keys, and then opens the slot to merge them.
    pub(in crate::cluster) fn begin_repair(&mut self, slots: &SlotSet) {
        let (strays, now_ms) = (&mut self.moves.strays, self.environment.now_ms);
        if now_ms >= strays.repair_end_ms {
            strays.repaired = SlotSet::default();
        }
        strays.repaired.extend(slots.iter());
        strays.repair_end_ms = now_ms + REPAIR_MS;
    }

    /// Returns true if this node has keys in the slot that it must remove before the slot may move here.
    pub(super) fn has_outdated_keys(&self, slot: SlotId) -> bool {
        self.moves.strays.slots.contains(slot) || !self.is_mine(slot) && self.has_move_record(slot)
    }

    /// Starts a [`StrayTask::Ask`] if one is due. Called at the end of each step.
    pub(super) fn advance_strays(&mut self) {
        if self.moves.strays.slots.is_empty() {
            return;
        }
        let no_longer_stray: SlotSet = self.moves.strays.slots.iter().filter(|slot| !self.is_stray(*slot)).collect();
        self.forget_strays(&no_longer_stray);
        let (strays, now_ms) = (&self.moves.strays, self.environment.now_ms);
        if strays.slots.is_empty() || strays.is_task_running || now_ms < strays.next_task_ms || !self.has_started() {
            return;
        }
        let mut by_owner = BTreeMap::<NodeKey, SlotSet>::new();
        for (slot, owner) in strays.slots.iter().filter_map(|slot| Some((slot, self.owner(slot)?))) {
            by_owner.entry(owner).or_default().insert(slot);
        }
        let questions = by_owner.into_iter().map(|(owner, slots)| (self.replication_address(self.node(owner)), slots));
        self.run_stray_task(StrayTask::Ask(questions.collect()));
        self.moves.strays.next_task_ms = now_ms + QUESTION_PERIOD_MS;
    }

    fn run_stray_task(&mut self, task: StrayTask) {
        assert!(!std::mem::replace(&mut self.moves.strays.is_task_running, true), "one task runs at a time");
        self.actions.push(Action::Strays(task));
    }

    fn forget_strays(&mut self, slots: &SlotSet) {
        let strays = &mut self.moves.strays;
        self.changes.topology |= strays.slots.intersects(slots);
        (strays.slots, strays.from_snapshot) = (strays.slots.without(slots), strays.from_snapshot.without(slots));
    }

    /// Completes [`StrayTask::Ask`]. A task that could not run has no findings.
    pub fn on_owners_asked(&mut self, findings: Vec<Finding>) {
        self.moves.strays.is_task_running = false;
        let mut outdated = SlotSet::default();
        for Finding { slots, slots_with_keys, reply } in findings {
            self.forget_strays(&slots.without(&slots_with_keys));
            let slots = slots_with_keys.common(&self.moves.strays.slots);
            match reply {
                // The reply has the format of nodes.conf.
                OwnerReply::Nodes(text) => match ClusterState::from_config_text(&text, Settings::default(), 0) {
                    Ok(view) => outdated.extend(self.read_view_of_owner(&view, &slots).iter()),
                    Err(reason) => {
                        tracing::warn!("Keys of another node stay hidden. Its CLUSTER NODES is invalid: {reason}");
                        self.moves.strays.next_task_ms = self.environment.now_ms + RETRY_PERIOD_MS;
                    }
                },
                OwnerReply::Refusal => {
                    // A move may be open, and the next snapshot would not have these keys.
                    self.moves.strays.from_snapshot = self.moves.strays.from_snapshot.without(&slots);
                    outdated.extend(slots.iter());
                }
                OwnerReply::Silence => {}
            }
        }
        // A primary that was replaced or may have old data must not write. It gets the data of its successor.
        if !outdated.is_empty() && self.speaks_for_shard() && !self.may_lack_writes_of_replicas() {
            let saved = Box::new(outdated.without(&self.moves.strays.from_snapshot));
            self.run_stray_task(StrayTask::Remove { slots: Box::new(outdated), saved });
        }
    }

    /// Returns those of `slots` that the node of `view` owns and does not move to this shard. Marks the slots that it
    /// moves to this shard as importing.
    fn read_view_of_owner(&mut self, view: &ClusterState, slots: &SlotSet) -> SlotSet {
        let Some(owner) = self.find(&view.myself().id) else { return SlotSet::default() };
        let mut outdated = slots.common(&view.myself().slots);
        for (slot, target) in view.key_moves.exports() {
            let is_for_my_shard =
                self.find(&view.node(target).id).is_some_and(|target| self.is_in_shard_of(target, self.myself));
            if is_for_my_shard && outdated.remove(slot) {
                self.mark_as_importing(slot, owner);
                self.ping_replicas();
            }
        }
        outdated
    }

    /// Completes [`StrayTask::Remove`]. `removed` is `None` if the task has failed, and the keys are still there.
    pub fn on_strays_removed(&mut self, removed: Option<&SlotSet>) {
        self.moves.strays.is_task_running = false;
        match removed {
            Some(slots) => self.forget_strays(slots),
            None => self.moves.strays.next_task_ms = self.environment.now_ms + RETRY_PERIOD_MS,
        }
    }
}
