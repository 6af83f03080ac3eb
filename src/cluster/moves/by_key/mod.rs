//! Moves key by key, with CLUSTER SETSLOT and MIGRATE. A slot is *open* during such a move.
//!
//! ```text
//! source:  owner --- SETSLOT MIGRATING --> Migrating --- SETSLOT NODE --> closed, not the owner
//! target:  other --- SETSLOT IMPORTING --> Importing --- SETSLOT NODE --> closed, the owner
//! ```
//! `slot_change` has these steps. `failover` lets a replica continue the move. `left_keys` keeps the keys that have not moved.

mod failover;
mod left_keys;
pub mod slot_change;

use std::collections::BTreeMap;

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::ClusterState;
use crate::cluster::message::OpenSlot;
use crate::cluster::node::NodeKey;

/// The state of an open slot on a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum KeyMove {
    Migrating {
        target: NodeKey,
    },
    Importing {
        source: NodeKey,
        /// True if this node has taken over the import in a failover, and no operator has changed it since.
        is_inherited: bool,
    },
}

impl KeyMove {
    pub fn importing_from(source: NodeKey) -> KeyMove {
        KeyMove::Importing { source, is_inherited: false }
    }

    pub fn is_import(self) -> bool {
        matches!(self, KeyMove::Importing { .. })
    }

    pub fn peer(self) -> NodeKey {
        match self {
            KeyMove::Migrating { target: peer } | KeyMove::Importing { source: peer, .. } => peer,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(in crate::cluster) struct KeyMoves {
    pub open: BTreeMap<SlotId, KeyMove>,
    /// The time at which this node completed the import of each slot.
    pub imported_ms: BTreeMap<SlotId, u64>,
    /// Number of `Action::CheckExports` that the caller has not finished yet.
    pub running_export_checks: usize,
    /// The moves for which such a check is running. Replicas must still treat their slots as open.
    pub unchecked_exports: Vec<OpenSlot>,
    /// The slots that were migrating in nodes.conf, and that this node has not served since its start. The file can be
    /// an old copy, so these moves may have ended long ago.
    pub loaded_exports: SlotSet,
    /// On a replica, the open slots of its primary.
    pub open_on_primary: Vec<OpenSlot>,
    /// On a replica, the slots of which its primary has moved all keys to another shard.
    pub exported_by_primary: SlotSet,
}

impl KeyMoves {
    /// Returns the slots whose keys leave this node, each with its target.
    pub fn exports(&self) -> impl Iterator<Item = (SlotId, NodeKey)> {
        self.open.iter().filter(|(_, one)| !one.is_import()).map(|(slot, one)| (*slot, one.peer()))
    }

    /// Returns the slots whose keys come to this node, each with its source.
    pub fn imports(&self) -> impl Iterator<Item = (SlotId, NodeKey)> {
        self.open.iter().filter(|(_, one)| one.is_import()).map(|(slot, one)| (*slot, one.peer()))
    }

    /// Returns true if a move has brought keys of the slot to this node, or may have left some here.
    pub fn may_have_only_copy(&self, slot: SlotId) -> bool {
        self.open.contains_key(&slot) || self.unchecked_exports.iter().any(|open| open.slot == slot)
    }

    /// Closes the slot if it is migrating. Returns true if it was.
    pub fn end_export(&mut self, slot: SlotId) -> bool {
        self.open.get(&slot).is_some_and(|one| !one.is_import()) && self.open.remove(&slot).is_some()
    }

    /// Closes the slot if it is importing. Returns true if it was.
    pub fn end_import(&mut self, slot: SlotId) -> bool {
        self.open.get(&slot).is_some_and(|one| one.is_import()) && self.open.remove(&slot).is_some()
    }

    /// Makes the import of the slot, if there is one, count as not inherited.
    pub fn clear_inherited(&mut self, slot: SlotId) {
        if let Some(KeyMove::Importing { is_inherited, .. }) = self.open.get_mut(&slot) {
            *is_inherited = false;
        }
    }
}

impl ClusterState {
    pub fn migrating_to(&self, slot: SlotId) -> Option<NodeKey> {
        self.key_moves.open.get(&slot).filter(|one| !one.is_import()).map(|one| one.peer())
    }

    pub fn importing_from(&self, slot: SlotId) -> Option<NodeKey> {
        self.key_moves.open.get(&slot).filter(|one| one.is_import()).map(|one| one.peer())
    }
}
