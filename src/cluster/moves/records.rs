//! The record of a move: what a node must remember about it after a restart, and what its replicas must know to continue
//! it. A primary lists its records in each heartbeat to its replicas. In nodes.conf, a record has this format:
//!
//! ```text
//! name,kind,peer,epoch,first-last[,first-last]...
//! ```

use std::fmt;
use std::sync::Arc;

use super::{ExportPhase, ImportPhase, Keeper, Move, MoveName, Outcome, Phase};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::message::{Header, HeartbeatKind};
use crate::cluster::node::{Node, NodeKey, flag};
use crate::cluster::{ClusterState, NodeId};
use crate::types::peer::Product;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// If the source grants the slots, this node has all of their keys.
    Import,
    /// This shard has granted the slots, and must neither serve nor claim them.
    Export,
    /// This node may have keys in the slots, but must remove them unless it owns their slot.
    Remove,
    /// Only in a heartbeat: the primary imports, but this replica may lack some keys. The replica stores `Remove`, unless
    /// it already has `Import` for this move.
    PartialImport,
}

impl RecordKind {
    /// The index is the number of the kind in a message.
    pub(in crate::cluster) const ALL: [RecordKind; 4] =
        [RecordKind::Import, RecordKind::Export, RecordKind::Remove, RecordKind::PartialImport];

    fn name(self) -> &'static str {
        match self {
            RecordKind::Import => "import",
            RecordKind::Export => "export",
            RecordKind::Remove | RecordKind::PartialImport => "remove",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    pub name: MoveName,
    pub kind: RecordKind,
    pub peer: NodeId,
    pub epoch: u64,
    pub slots: Arc<SlotSet>,
}

impl fmt::Display for MoveRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{},{},{},{}", self.name, self.kind.name(), self.peer, self.epoch)?;
        self.slots.ranges().iter().try_for_each(|(first, last)| write!(out, ",{}-{}", first.number(), last.number()))
    }
}

impl MoveRecord {
    /// Reads the text that `Display` writes.
    pub(in crate::cluster) fn parse(text: &str) -> Option<MoveRecord> {
        let fields: Vec<&str> = text.split(',').collect();
        let [name, kind, peer, epoch, ranges @ ..] = fields.as_slice() else { return None };
        let mut slots = SlotSet::default();
        for range in ranges {
            let (first, last) = range.split_once('-')?;
            slots.extend(SlotId::range(SlotId::new(first.parse().ok()?)?, SlotId::new(last.parse().ok()?)?));
        }
        Some(MoveRecord {
            name: NodeId::parse(name.as_bytes())?,
            kind: RecordKind::ALL.into_iter().find(|known| known.name() == *kind)?,
            peer: NodeId::parse(peer.as_bytes())?,
            epoch: epoch.parse().ok()?,
            slots: Arc::new(slots),
        })
    }
}

impl Move {
    /// Returns `None` if nothing of the move must survive this process.
    pub(super) fn record_kind(&self) -> Option<RecordKind> {
        match self.phase {
            Phase::Export(ExportPhase::Granting | ExportPhase::Granted) => Some(RecordKind::Export),
            Phase::Export(_) | Phase::Import(ImportPhase::Requested) | Phase::Ended => None,
            Phase::Import(_) => Some(RecordKind::Import),
            Phase::Decided | Phase::Removing | Phase::Finishing => Some(RecordKind::Remove),
            Phase::Inherited(kind) => Some(kind),
        }
    }

    pub(super) fn record(&self) -> Option<MoveRecord> {
        let Move { name, peer, epoch, .. } = *self;
        Some(MoveRecord { name, kind: self.record_kind()?, peer, epoch, slots: self.slots.clone() })
    }
}

fn works(node: &Node) -> bool {
    !node.has(flag::SUSPECTED | flag::FAILED) && node.refused_since_ms.is_none()
}

impl ClusterState {
    pub(in crate::cluster) fn move_records(&self) -> impl Iterator<Item = MoveRecord> {
        self.moves.running.iter().filter_map(Move::record)
    }

    /// Adds a record of nodes.conf.
    pub(in crate::cluster) fn load_move_record(&mut self, mut record: MoveRecord) {
        if record.kind == RecordKind::Import && !self.settings.has_log {
            record.kind = RecordKind::Remove;
        }
        self.inherit_record(record);
    }

    pub(super) fn inherit_record(&mut self, MoveRecord { name, kind, peer, epoch, slots }: MoveRecord) {
        let phase = Phase::Inherited(kind);
        let at = self.find_move(name).unwrap_or_else(|| self.add_move(name, peer, slots.clone(), phase));
        let one = &mut self.moves.running[at];
        (one.peer, one.epoch, one.slots) = (peer, epoch, slots);
        if one.phase != phase {
            self.enter(at, phase);
        }
    }

    /// Returns true if this node, or the primary of this replica, imports slots as one piece.
    pub(crate) fn has_atomic_import(&self) -> bool {
        self.moves.running.iter().any(|one| one.record_kind() == Some(RecordKind::Import))
    }

    /// Returns true if a record says what happens to the keys of this slot.
    pub(in crate::cluster) fn has_move_record(&self, slot: SlotId) -> bool {
        self.moves.running.iter().any(|one| one.record_kind().is_some() && one.slots.contains(slot))
    }

    /// Returns those slots of a primary that it claims. It does not claim the slots that its shard has granted.
    pub(in crate::cluster) fn claimed_slots(&self, node: &Node) -> Arc<SlotSet> {
        let granted = self.moves.running.iter().filter(|one| one.phase.is_export_in_doubt());
        granted.fold(node.slots.clone(), |slots, one| Arc::new(slots.without(&one.slots)))
    }

    /// Returns the slots whose claim is accepted because of a move, and those whose claim is refused because of a move.
    /// For all other slots, the epoch of the owner decides.
    pub(in crate::cluster) fn claims_decided_by_moves(&self, claimant: NodeKey, epoch: u64) -> (SlotSet, SlotSet) {
        let (mut accepted, mut refused) = (SlotSet::default(), SlotSet::default());
        for (at, one) in self.moves.running.iter().enumerate() {
            let peer = self.peer_of(at).map(|peer| self.newest_primary(peer));
            if self.is_in_shard_of(claimant, self.myself) {
                continue;
            } else if one.phase.is_export_in_doubt() {
                let is_later_owner = epoch > one.epoch || peer == Some(claimant);
                let open = one.slots.iter().filter(|slot| !self.is_in_other_shard(*slot));
                (if is_later_owner { &mut accepted } else { &mut refused }).extend(open);
            } else if one.record_kind() == Some(RecordKind::Import)
                && peer.is_some_and(|peer| self.is_in_shard_of(claimant, peer))
            {
                // A node of the source shard may have missed the move.
                refused.extend(one.slots.iter().filter(|slot| self.is_in_my_shard(*slot)));
            }
        }
        (accepted, refused)
    }

    /// Returns the slots that a new primary has inherited with the record of a source. It does not claim them, but they
    /// must pass to it. Otherwise its predecessor would stay a primary with slots, and could be replaced a second time.
    pub(in crate::cluster) fn granted_slots_of_predecessor(&self, sender: NodeKey, listed: &[MoveRecord]) -> SlotSet {
        let is_predecessor = |owner: NodeKey| self.node(sender).is_newer_in_shard_of(self.node(owner));
        let granted = listed.iter().filter(|record| record.kind == RecordKind::Export);
        granted
            .flat_map(|record| record.slots.iter())
            .filter(|slot| self.owner(*slot).is_some_and(is_predecessor))
            .collect()
    }

    // ---- the primary --------------------------------------------------------------------------------------------

    pub(super) fn in_sync_replicas(&self) -> Vec<NodeId> {
        let members = self.in_sync_set(self.myself()).into_iter().flat_map(|set| set.members.iter().copied());
        members.filter(|id| *id != self.myself().id && self.find(id).is_some()).collect()
    }

    pub(super) fn failed_in_sync_replica(&self) -> Option<NodeId> {
        self.in_sync_replicas().into_iter().find(|id| self.find(id).is_some_and(|key| !works(self.node(key))))
    }

    /// Appends the remedy to `problem`, unless the absent node was removed from the cluster.
    pub(super) fn with_advice_for_absent(&self, id: &NodeId, problem: String) -> String {
        let Some(key) = self.find(id) else { return problem };
        let address = &self.node(key).address;
        format!("{problem}. Start it at {}:{}, or remove it from the cluster", address.ip, address.port)
    }

    /// Returns the other nodes of this shard that could replace this primary soon.
    pub(super) fn working_replicas(&self) -> Vec<NodeId> {
        let in_sync = self.in_sync_replicas();
        let is_replica = |key| self.node(key).is_replica() && self.is_in_shard_of(key, self.myself);
        let chosen = self.nodes().filter(|(key, node)| is_replica(*key) && works(node) || in_sync.contains(&node.id));
        chosen.map(|(_, node)| node.id).collect()
    }

    /// Sends the record to those of `replicas` that were not asked to store it yet.
    pub(super) fn add_keepers(&mut self, at: usize, mut replicas: Vec<NodeId>) {
        let keepers = &mut self.moves.running[at].keepers;
        replicas.retain(|id| keepers.iter().all(|keeper| keeper.id != *id));
        keepers.extend(replicas.iter().map(|id| Keeper { id: *id, has_stored: false }));
        if !replicas.is_empty() {
            for link in self.connected_links(|_, node| replicas.contains(&node.id)) {
                self.send_heartbeat(link, HeartbeatKind::Ping);
            }
        }
    }

    /// Also returns true for a replica that keeps no records: Redis or Valkey.
    pub(super) fn has_stored_record(&self, at: usize, replica: &NodeId) -> bool {
        self.moves.running[at].keepers.iter().any(|keeper| keeper.id == *replica && keeper.has_stored)
            || self.find(replica).is_some_and(|key| self.node(key).runs_other_product())
    }

    /// Returns the records for a heartbeat to a replica of this node.
    pub(super) fn records_for_replica(&self, replica: &Node) -> Vec<MoveRecord> {
        let record = |one: &Move| {
            let is_keeper = one.keepers.iter().any(|keeper| keeper.id == replica.id);
            let record = one.record()?;
            let is_partial = record.kind == RecordKind::Import && !is_keeper;
            Some(if is_partial { MoveRecord { kind: RecordKind::PartialImport, ..record } } else { record })
        };
        self.moves.running.iter().filter_map(record).collect()
    }

    /// Continues a move after a start or a failover.
    pub(super) fn take_over_record(&mut self, at: usize, kind: RecordKind) {
        self.moves.running[at].keepers.clear();
        match kind {
            RecordKind::Import => self.enter(at, Phase::Import(ImportPhase::Ready)),
            RecordKind::Export => self.begin_granting(at),
            RecordKind::Remove | RecordKind::PartialImport => self.enter(at, Phase::Decided),
        }
    }

    // ---- the replicas -------------------------------------------------------------------------------------------

    /// Ends the part of this node in a move, because it has become a replica. It keeps the record.
    pub(super) fn hand_move_to_primary(&mut self, at: usize) {
        let (one, has_left) = (&self.moves.running[at], self.are_slots_in_other_shards(at));
        let phase = one.record_kind().map_or(Phase::Ended, Phase::Inherited);
        if one.outcome.is_none() {
            let failure = Outcome::Failed("This node is no longer the primary of its shard".into());
            self.set_outcome(at, if one.phase.is_export_in_doubt() && has_left { Outcome::Success } else { failure });
        }
        self.enter(at, phase);
    }

    pub(in crate::cluster) fn hand_moves_to_primary(&mut self) {
        for at in 0..self.moves.running.len() {
            if !matches!(self.moves.running[at].phase, Phase::Inherited(_) | Phase::Ended) {
                self.hand_move_to_primary(at);
            }
        }
    }

    /// Forgets all records, because this node gives up the data of its shard.
    pub(in crate::cluster) fn abandon_moves(&mut self) {
        self.hand_moves_to_primary();
        for at in 0..self.moves.running.len() {
            self.enter(at, Phase::Ended);
        }
        self.archive_ended_moves();
    }

    /// Replaces the records of this replica by those that its primary lists.
    pub(in crate::cluster) fn read_records_of_primary(&mut self, header: &Header, listed: &[MoveRecord]) {
        if self.moves.running.is_empty() && listed.is_empty() {
            return;
        }
        if header.product != Product::Cairn {
            // Such a primary does not continue the imports of its predecessor. See `peer_imports` for its own.
            return self.end_inherited_imports(|record| record.peer != header.sender);
        }
        let before: Vec<MoveRecord> = self.move_records().collect();
        let had = |name, kind| before.iter().any(|old| (old.name, old.kind) == (name, kind));
        // The primary may have learned of the new owner before this node. Until then, a promotion must not take the slots.
        let is_leaving = |record: &MoveRecord| {
            !header.slots.intersects(&record.slots) && record.slots.iter().any(|slot| self.is_in_my_shard(slot))
        };
        let convert = |record: &MoveRecord| {
            let kind = match record.kind {
                RecordKind::PartialImport if had(record.name, RecordKind::Import) => RecordKind::Import,
                RecordKind::Remove if is_leaving(record) => RecordKind::Export,
                RecordKind::PartialImport => RecordKind::Remove,
                kind => kind,
            };
            MoveRecord { kind, ..record.clone() }
        };
        let is_unlisted = |old: &&MoveRecord| listed.iter().all(|record| record.name != old.name);
        let kept = before.iter().filter(is_unlisted).filter(|old| old.kind == RecordKind::Export && is_leaving(old));
        let records: Vec<MoveRecord> = listed.iter().map(convert).chain(kept.cloned()).collect();
        for at in 0..self.moves.running.len() {
            if records.iter().all(|record| record.name != self.moves.running[at].name) {
                self.enter(at, Phase::Ended);
            }
        }
        for record in records.into_iter().filter(|record| !before.contains(record)) {
            // The primary relies on the answer that follows.
            self.changes.commitment |= record.kind != RecordKind::Remove && !had(record.name, record.kind);
            (self.changes.config, self.changes.topology) = (true, true);
            self.inherit_record(record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn records_are_read_back_equal_and_damaged_records_are_refused() {
        let mut rng = Rng::from_seed(1);
        for count in 0..60 {
            let record = MoveRecord {
                name: NodeId::random(&mut rng),
                kind: RecordKind::ALL[count % 3],
                peer: NodeId::random(&mut rng),
                epoch: rng.next_u64(),
                slots: Arc::new((0..count * count).filter_map(|_| SlotId::new(rng.below(16_384) as u16)).collect()),
            };
            assert_eq!(MoveRecord::parse(&record.to_string()), Some(record));
        }
        for text in ["", "ID,import,ID", "ID,other,ID,1", "ID,import,x,1", "ID,import,ID,1,7", "ID,import,ID,1,0-16384"]
        {
            assert_eq!(MoveRecord::parse(&text.replace("ID", &"a".repeat(40))), None, "{text}");
        }
    }
}
