//! Divides a query among the shards, so that each key counts exactly once, also while slots move.
//!
//! The node that coordinates the query gives each shard an [`Assignment`]. The shard answers from one snapshot, for the
//! slots that it served at this moment. It returns the other slots as a [`Remainder`], and the coordinator asks again.
//!
//! A slot is *split* if some of its keys may have left the shard before the snapshot, in a move key by key. Then the
//! remainder also lists the keys that have counted, and the next shard leaves them out.
//!
//! This assumes that no node imports the same slot twice during one query.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::NodeId;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;

/// The parts of a topology that queries need.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The primaries that own slots.
    pub shards: BTreeMap<NodeId, SlotSet>,
    pub myself: NodeId,
    /// This node, or its primary.
    pub primary: NodeId,
    /// The slots of this shard, without those that are held for a handover.
    pub(super) served: SlotSet,
    /// The slots that leave this shard key by key, each with its target.
    pub(super) migrating: BTreeMap<SlotId, NodeId>,
    pub(super) importing: SlotSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub slots: SlotSet,
    /// The slots whose migration source has already answered. A node that is importing them may answer for them.
    pub imported: SlotSet,
    /// The keys that other answers have counted.
    pub counted_keys: BTreeSet<Vec<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remainder {
    /// The slots that need another answer.
    pub slots: SlotSet,
    /// For the split slots that move key by key, the node to ask next.
    pub targets: BTreeMap<SlotId, NodeId>,
    /// The keys in split slots that this answer has counted.
    pub counted_keys: BTreeSet<Vec<u8>>,
}

impl Layout {
    /// Returns true if this shard owns slots, and no other one does.
    pub fn is_alone(&self) -> bool {
        self.shards.keys().eq([&self.primary])
    }

    /// Returns the slots for which this node can answer.
    pub fn answerable(&self, asked: &Assignment) -> SlotSet {
        let mut slots = asked.slots.common(&self.served);
        slots.extend(asked.imported.common(&self.importing).iter());
        slots
    }

    pub fn moves_key_by_key(&self, slot: SlotId) -> bool {
        self.migrating.contains_key(&slot) || self.importing.contains(slot)
    }

    /// Returns the remainder without its keys, and the split slots. `self` is the layout at the time of the snapshot.
    pub fn remainder(&self, now: &Layout, asked: &Assignment) -> (Remainder, SlotSet) {
        let answered = self.answerable(asked);
        let split: SlotSet = self.migrating.keys().copied().filter(|slot| answered.contains(*slot)).collect();
        let target = |slot| Some((slot, *now.migrating.get(&slot)?));
        let slots = asked.slots.without(&answered.without(&split));
        (Remainder { slots, targets: split.iter().filter_map(target).collect(), counted_keys: BTreeSet::new() }, split)
    }
}

/// The state of the coordinator: what is left of a query.
pub struct Coverage(Remainder);

impl Coverage {
    pub fn new(slots: SlotSet) -> Coverage {
        Coverage(Remainder { slots, ..Remainder::default() })
    }

    pub fn is_complete(&self) -> bool {
        self.0.slots.is_empty()
    }

    /// Returns what to ask each node next, or `None` if a slot has no owner. No slot is in two assignments.
    pub fn assignments(&self, layout: &Layout) -> Option<BTreeMap<NodeId, Assignment>> {
        let Remainder { slots, targets, counted_keys } = &self.0;
        let (mut all, mut left) = (BTreeMap::<NodeId, Assignment>::new(), slots.clone());
        for (slot, target) in targets {
            let assignment = all.entry(*target).or_default();
            assignment.slots.insert(*slot);
            assignment.imported.insert(*slot);
            left.remove(*slot);
        }
        for (owner, owned) in &layout.shards {
            if owned.intersects(&left) {
                let assignment = all.entry(*owner).or_default();
                assignment.slots = assignment.slots.union(&owned.common(&left));
                left = left.without(owned);
            }
        }
        all.values_mut().for_each(|assignment| assignment.counted_keys.clone_from(counted_keys));
        left.is_empty().then_some(all)
    }

    pub fn on_answer(&mut self, asked: &Assignment, remainder: Remainder) {
        self.on_failure(asked);
        let left = &mut self.0;
        left.slots = left.slots.without(&asked.slots.without(&remainder.slots));
        left.targets.extend(remainder.targets.into_iter().filter(|(slot, _)| left.slots.contains(*slot)));
        left.counted_keys.extend(remainder.counted_keys);
    }

    /// Forgets the migration targets of these slots, so the next round asks their owners.
    pub fn on_failure(&mut self, asked: &Assignment) {
        self.0.targets.retain(|slot, _| !asked.slots.contains(*slot));
    }
}
