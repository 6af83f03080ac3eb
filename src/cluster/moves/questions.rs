//! Ends the doubt about a move. A ping lists records, and the pong has an [`Answer`] for each record that the receiver can
//! judge. No answer means that the sender must ask again.
//!
//! Valkey keeps no records and gives no answers. If the connection of the move has ended, its claims decide instead.

use super::records::{MoveRecord, RecordKind};
use super::{ExportPhase, ImportPhase, Move, MoveName, Outcome, Phase};
use crate::cluster::ClusterState;
use crate::cluster::message::{Extensions, Header, HeartbeatKind};
use crate::cluster::node::{NodeKey, flag};
use crate::types::peer::Product;

/// Number of pongs after which a Valkey node has handled all messages of an ended connection. It gets a ping at each tick.
const VALKEY_PONGS: u8 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A replica has the record in its nodes.conf.
    Stored,
    /// The source shard has its record, so the target may claim the slots.
    Granted,
    /// The source knows that the target shard owns the slots.
    Released,
    /// The sender has no record. So the slots stay with the source.
    Refused,
}

impl Answer {
    /// The index is the number of the answer in a message.
    pub(in crate::cluster) const ALL: [Answer; 4] =
        [Answer::Stored, Answer::Granted, Answer::Released, Answer::Refused];
}

impl ClusterState {
    /// Returns false if the other side is Valkey. Before its first message, a node counts as Cairn.
    pub(super) fn peer_keeps_records(&self, at: usize) -> bool {
        self.peer_of(at).is_none_or(|peer| !self.node(peer).runs_other_product())
    }

    /// Pings the nodes from which a move needs an answer.
    pub(super) fn ask_about_move(&mut self, at: usize) {
        let one = &self.moves.running[at];
        if !matches!(one.phase, Phase::Export(_) | Phase::Import(_)) {
            return;
        }
        let awaited = self.awaited_replicas(at);
        let is_asked = |id| {
            id == one.peer && (one.phase.has_question() || one.phase == Phase::Export(ExportPhase::Announcing))
                || awaited.contains(&id)
                || one.keepers.iter().any(|keeper| keeper.id == id) && !self.has_stored_record(at, &id)
        };
        // Several pings may be under way, because the first ones can be older than the question.
        for link in self.connected_links(|_, node| is_asked(node.id) && node.unanswered_pings.len() < 3) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// Returns the records for a heartbeat to `receiver`.
    pub(in crate::cluster) fn move_records_for(&self, receiver: NodeKey) -> Vec<MoveRecord> {
        let node = self.node(receiver);
        if self.moves.running.is_empty() || self.myself().is_replica() || !node.runs(Product::Cairn) {
            return Vec::new();
        }
        // A node of this shard may have become a replica of this node before this node learns of it.
        if self.is_in_shard_of(receiver, self.myself) || node.primary == Some(self.myself) {
            return self.records_for_replica(node);
        }
        // All nodes need the records of a source. See `ClusterState::granted_slots_of_predecessor`.
        let is_needed = |one: &&Move| one.peer == node.id && one.phase.has_question() || one.phase.is_export_in_doubt();
        self.moves.running.iter().filter(is_needed).filter_map(Move::record).collect()
    }

    /// Returns the answers for the records in a ping of `sender`. The ping must be read already.
    pub(in crate::cluster) fn answer_records(
        &self,
        sender: NodeKey,
        records: &[MoveRecord],
    ) -> Vec<(MoveName, Answer)> {
        records.iter().filter_map(|record| Some((record.name, self.answer_record(sender, record)?))).collect()
    }

    fn answer_record(&self, sender: NodeKey, record: &MoveRecord) -> Option<Answer> {
        let own = self.find_move(record.name).map(|at| self.moves.running[at].phase);
        if self.my_primary() == Some(sender) {
            return (own == Some(Phase::Inherited(record.kind))).then_some(Answer::Stored);
        }
        // After an answer to a new primary, an answer to its predecessor could contradict it.
        if self.myself().is_replica()
            || record.peer != self.myself().id
            || self.is_in_shard_of(sender, self.myself)
            || self.newest_primary(sender) != sender
        {
            return None;
        }
        let is_with_sender = |slot| self.owner(slot).is_none_or(|owner| self.is_in_shard_of(owner, sender));
        match (
            record.kind,
            own.filter(|phase| matches!(phase, Phase::Export(_) | Phase::Import(_) | Phase::Inherited(_))),
        ) {
            (RecordKind::Import, Some(Phase::Export(ExportPhase::Granted))) => Some(Answer::Granted),
            (RecordKind::Import, None) if self.claimed_slots(self.myself()).intersects(&record.slots) => {
                self.speaks_for_shard().then_some(Answer::Refused)
            }
            (RecordKind::Import, None) => {
                let is_released = record.slots.iter().any(|slot| self.owner(slot).is_some() && is_with_sender(slot));
                is_released.then_some(Answer::Released)
            }
            (RecordKind::Export, None) => {
                // A third shard may have taken some of the slots.
                let is_unclaimed = !self.myself().slots.intersects(&record.slots);
                let is_refused = is_unclaimed && record.slots.iter().any(is_with_sender);
                (is_refused && self.speaks_for_shard()).then_some(Answer::Refused)
            }
            _ => None,
        }
    }

    /// Reads a pong that answers a ping of this node.
    pub(in crate::cluster) fn read_move_answers(&mut self, sender: NodeKey, header: &Header, extensions: &Extensions) {
        let id = self.node(sender).id;
        for at in 0..self.moves.running.len() {
            self.follow_peer(at);
            let one = &mut self.moves.running[at];
            let answer = extensions.move_answers.iter().find(|(name, _)| *name == one.name).map(|(_, answer)| *answer);
            if let Some(keeper) = one.keepers.iter_mut().find(|keeper| keeper.id == id) {
                keeper.has_stored |= answer == Some(Answer::Stored);
            }
            if one.peer != id || !one.phase.has_question() || header.primary.is_some() {
                continue;
            }
            let is_claimed = header.slots.intersects(&one.slots);
            let answer = if header.product == Product::Cairn { answer } else { self.valkey_answer(at, is_claimed) };
            match (self.moves.running[at].phase, answer) {
                (Phase::Export(_), Some(Answer::Refused)) => {
                    self.take_slots_back(at, "The target has given up the move")
                }
                (Phase::Import(ImportPhase::Ready), Some(Answer::Granted | Answer::Released)) => {
                    self.enter(at, Phase::Import(ImportPhase::Granted));
                }
                // If this shard has claimed the slots, the answer comes from a node that has missed the move.
                (Phase::Import(ImportPhase::Ready), Some(Answer::Refused)) if self.are_slots_in_other_shards(at) => {
                    self.decide(at, Outcome::Failed("The source has given up the move".into()));
                }
                (Phase::Import(ImportPhase::Claimed), _) => {
                    self.defend_claim(at, sender, is_claimed, !is_claimed && answer != Some(Answer::Granted));
                }
                _ => {}
            }
        }
    }

    /// Returns the answer that the claims of a Valkey node mean. `is_claimed` is true if it claims slots of the move.
    fn valkey_answer(&mut self, at: usize, is_claimed: bool) -> Option<Answer> {
        let one = &mut self.moves.running[at];
        one.pong_count = if one.has_link { 0 } else { one.pong_count.saturating_add(1) };
        let since_ms = one.since_ms;
        match (one.is_import, is_claimed) {
            _ if one.pong_count < VALKEY_PONGS => None,
            (true, true) | (false, false) => Some(Answer::Refused),
            // The source may have given the slots to a third shard instead.
            (true, false) => self.have_other_primaries_answered(since_ms).then_some(Answer::Released),
            (false, true) => None,
        }
    }

    /// Leaves out failed primaries without slots, because they may never return.
    fn have_other_primaries_answered(&self, since_ms: u64) -> bool {
        self.nodes()
            .filter(|(key, node)| node.is_primary() && !self.is_in_shard_of(*key, self.myself))
            .all(|(_, node)| node.answered_ping_ms >= since_ms || (node.has(flag::FAILED) && node.slots.is_empty()))
    }

    /// Keeps the epoch of this node above that of the source, until the source has accepted the claim.
    fn defend_claim(&mut self, at: usize, source: NodeKey, is_contested: bool, is_accepted: bool) {
        if (is_contested || is_accepted) && self.node(source).config_epoch >= self.myself().config_epoch {
            if !self.speaks_for_shard() {
                return;
            }
            self.take_next_epoch();
            self.broadcast_pong(|_, _| true);
        }
        if is_accepted {
            self.enter(at, Phase::Ended);
            self.ping_replicas();
        }
    }
}
