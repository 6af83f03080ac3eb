//! The phases of an atomic move. The module `moves` shows their order.

use super::records::RecordKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Export(ExportPhase),
    Import(ImportPhase),
    /// The owners of the slots are decided. The removal of keys must not change the final offset of a manual failover.
    /// So it begins after such a failover.
    Decided,
    /// This node removes the keys of the slots that it does not own.
    Removing,
    /// The record stays until the log and the replicas have the removal.
    Finishing,
    /// The record of the primary of this replica, or one that this node has read at its start.
    Inherited(RecordKind),
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExportPhase {
    /// The target must first answer a ping. It then knows the slots and the epoch of this node.
    Announcing,
    Connecting,
    Snapshotting,
    Replicating,
    Pausing,
    Paused,
    Asked,
    Granting,
    Granted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportPhase {
    /// This node has asked the source to begin.
    Requested,
    Preparing,
    Receiving,
    Storing,
    WaitingForPause,
    StoringRest,
    Ready,
    Granted,
    Claimed,
}

impl Phase {
    /// Returns true if this node can end the move without the other side.
    pub(super) fn may_give_up(self) -> bool {
        matches!(self, Phase::Export(phase) if phase < ExportPhase::Granting)
            || matches!(self, Phase::Import(phase) if phase < ImportPhase::Ready)
    }

    pub(super) fn is_export_in_doubt(self) -> bool {
        matches!(
            self,
            Phase::Export(ExportPhase::Granting | ExportPhase::Granted) | Phase::Inherited(RecordKind::Export)
        )
    }

    pub(super) fn is_import_in_doubt(self) -> bool {
        matches!(self, Phase::Import(ImportPhase::Ready | ImportPhase::Granted))
    }

    /// Returns true if the owners of the slots are decided. A new move of these slots may then replace this one.
    pub(super) fn is_decided(self) -> bool {
        matches!(
            self,
            Phase::Import(ImportPhase::Claimed) | Phase::Decided | Phase::Removing | Phase::Finishing | Phase::Ended
        )
    }

    /// Returns true if this node must not serve the slots, although it still owns them.
    pub(super) fn holds_slots(self) -> bool {
        matches!(self, Phase::Export(phase) if phase >= ExportPhase::Pausing) || self.is_export_in_doubt()
    }

    /// Returns true if commands that can use any slot must wait.
    pub(super) fn is_handover(self) -> bool {
        self.holds_slots() || self == Phase::Import(ImportPhase::StoringRest) || self.is_import_in_doubt()
    }

    pub(super) fn waits_for_copies(self) -> bool {
        matches!(self, Phase::Import(ImportPhase::Storing | ImportPhase::StoringRest) | Phase::Finishing)
    }

    /// Returns true if this node waits for an answer of the other shard.
    pub(super) fn has_question(self) -> bool {
        matches!(self, Phase::Export(ExportPhase::Granted) | Phase::Import(ImportPhase::Ready | ImportPhase::Claimed))
    }
}
