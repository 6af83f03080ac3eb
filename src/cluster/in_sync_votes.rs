//! A voter either confirms a primary with `replica-acks`, or votes against it. See `in_sync_set`.
//!
//! Such a primary needs confirmations from a majority, both for its permission to serve (`health`) and for each change
//! of its set. A vote for a replica is **open** until the voter knows the result of the election. The voter stores the
//! open vote in nodes.conf, and does not confirm the primary meanwhile. So the old primary serves no reads after an
//! election, even if no node can tell it the result.
//!
//! In a handover, the replica needs the vote of its primary, and only this vote is open. Without this rule, the old and
//! the new primary could each form a majority with half of the other voters.
//!
//! If the primaries vote, a replica can also replace a voter. Three rules make this successor keep the promises of the voter:
//! - A voter **has its seat** while a majority shows that no replica has replaced it. Only then it confirms and votes.
//! - Before each vote, the voter sends a heartbeat with all sets and open votes that it knows.
//! - For one node timeout, the successor does not vote against a silent primary.

use std::fmt;
use std::ops::RangeInclusive;

use super::in_sync_set::SetVersion;
use super::message::{Extensions, Header, HeartbeatKind, cairn_flag};
use super::node::{Node, NodeKey};
use super::node_id::NodeId;
use super::state::ClusterState;
use super::step::LinkId;
use super::voters::Voters;
use crate::types::peer::Product;

/// A vote whose result is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenVote {
    pub candidate: NodeId,
    pub shard_id: NodeId,
    pub epoch: u64,
}

impl OpenVote {
    /// Reads the text that `Display` writes.
    pub(super) fn parse(text: &str) -> Option<OpenVote> {
        let fields: Vec<&str> = text.split(',').collect();
        let [candidate, shard_id, epoch] = fields.as_slice() else { return None };
        let id = |text: &str| NodeId::parse(text.as_bytes());
        Some(OpenVote { candidate: id(candidate)?, shard_id: id(shard_id)?, epoch: epoch.parse().ok()? })
    }
}

impl fmt::Display for OpenVote {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{},{},{}", self.candidate, self.shard_id, self.epoch)
    }
}

/// Part of a pong: the sender has stored this set of the receiver, and has no open vote against the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    pub version: SetVersion,
    /// True if the sender has its seat. If false, the confirmation gives the receiver its seat, but no permission to
    /// serve. So voters that start at the same time do not wait for each other.
    pub has_seat: bool,
}

/// The confirmations that another node has sent to this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Confirmations {
    /// Time of the last ping that the node has confirmed, or 0.
    ping_ms: u64,
    /// Time of the last ping that the node has confirmed while it had its seat, or 0.
    seated_ping_ms: u64,
    /// The newest confirmed set, and the time at which its first confirmation arrived.
    stored: (SetVersion, u64),
}

impl Confirmations {
    /// Returns the period in which the node had both this set and its seat. The period can be empty.
    pub(super) fn span_of(&self, version: SetVersion) -> Option<RangeInclusive<u64>> {
        (self.stored.0 == version).then_some(self.stored.1..=self.seated_ping_ms)
    }
}

impl ClusterState {
    // ---- confirmations ------------------------------------------------------------------------------------------

    pub(super) fn confirmation_for(&self, primary: &Node) -> Option<Confirmation> {
        let set = self.in_sync_set(primary).filter(|set| set.primary == primary.id && !self.has_open_vote(primary))?;
        Some(Confirmation { version: set.version, has_seat: self.has_seat() })
    }

    /// Returns true if this node is a voter that no replica has replaced.
    fn has_seat(&self) -> bool {
        if !self.myself().has_slots() || self.voting.set.sides().all(|side| *side != Voters::Primaries) {
            return self.is_voter(self.myself());
        }
        let until_ms = self.majority_until_ms(|node| self.answered_ms(node, node.confirmations.ping_ms));
        !self.has_open_vote(self.myself()) && self.environment.now_ms < until_ms
    }

    /// Returns the time of the last ping whose answer counts for the permission of this node to serve its slots.
    pub(super) fn permitting_ping_ms(&self, voter: &Node) -> u64 {
        self.answered_ms(voter, voter.confirmations.seated_ping_ms)
    }

    /// Returns `confirmed_ms` if this node needs confirmations from `voter`. Otherwise returns the time of the last
    /// ping that `voter` has answered.
    fn answered_ms(&self, voter: &Node, confirmed_ms: u64) -> u64 {
        if self.needs_acks() && !voter.runs_other_product() { confirmed_ms } else { voter.answered_ping_ms }
    }

    /// Reads the answer to a ping of this node.
    pub(super) fn read_confirmation(&mut self, link: LinkId, sender: NodeKey, confirmation: Option<Confirmation>) {
        let Some(Confirmation { version, has_seat }) = confirmation else { return };
        let now_ms = self.environment.now_ms;
        let Node { confirmations, answered_ping_ms, .. } = self.node_mut(sender);
        confirmations.ping_ms = *answered_ping_ms;
        if has_seat {
            confirmations.seated_ping_ms = *answered_ping_ms;
        }
        if confirmations.stored.0 < version {
            confirmations.stored = (version, now_ms);
            if self.is_voter(self.node(sender)) {
                // The next pong shows if the voter still has its seat after it has stored the set.
                self.send_heartbeat(link, HeartbeatKind::Ping);
            }
        }
        self.count_confirmations();
    }

    // ---- votes --------------------------------------------------------------------------------------------------

    /// Checks the rules of `replica-acks` for a vote. `is_manual` is true for a handover and for FORCE.
    pub(super) fn check_in_sync_vote(
        &self,
        sender: NodeKey,
        header: &Header,
        is_manual: bool,
    ) -> Result<(), &'static str> {
        let candidate = self.node(sender);
        let Some(is_in_sync) = self.is_in_sync(candidate) else { return Ok(()) };
        let is_own_handover = header.has(cairn_flag::HANDOVER) && candidate.primary == Some(self.myself);
        if is_manual && !is_own_handover {
            return Ok(());
        }
        if !is_in_sync {
            return Err("it may lack acknowledged writes");
        }
        if !is_own_handover {
            return self.has_seat().then_some(()).ok_or("this node may have been replaced itself");
        }
        let has_other_successor = self.open_votes_against(self.myself()).any(|vote| vote.candidate != candidate.id);
        if has_other_successor || self.write_permission_until_ms() <= self.environment.now_ms {
            return Err("another replica may have replaced this node");
        }
        let is_ready = self.manual_failover.paused_for() == Some(sender) || !self.own_data.is_complete();
        is_ready.then_some(()).ok_or("this node has not paused its writes")
    }

    /// Records a vote before it is sent on `link`. First sends the voters, all sets and all open votes, because the
    /// candidate needs them.
    pub(super) fn open_vote(&mut self, link: LinkId, sender: NodeKey, header: &Header) {
        let candidate = self.node(sender);
        let has_news = !self.in_sync_sets.is_empty() || self.voting.set.version != Default::default();
        if has_news && candidate.runs(Product::Cairn) {
            let extensions = Extensions {
                in_sync_sets: self.in_sync_sets.values().cloned().collect(),
                open_votes: self.open_votes.clone(),
                ..self.extensions(Some(sender))
            };
            self.send_heartbeat_of(link, HeartbeatKind::Ping, extensions);
        }
        let candidate = self.node(sender);
        let is_decisive = !header.has(cairn_flag::HANDOVER) || candidate.primary == Some(self.myself);
        if let Some(set) = self.in_sync_set(candidate).filter(|_| is_decisive) {
            self.store_open_vote(OpenVote {
                candidate: candidate.id,
                shard_id: set.shard_id,
                epoch: self.current_epoch,
            });
        }
    }

    /// Stores the open votes of a voter that votes for this node.
    pub(super) fn read_open_votes(&mut self, votes: &[OpenVote]) {
        for vote in votes {
            if self.find(&vote.candidate).is_some_and(|key| key != self.myself) {
                self.store_open_vote(*vote);
            }
        }
    }

    fn store_open_vote(&mut self, vote: OpenVote) {
        if !self.open_votes.iter().any(|known| known.candidate == vote.candidate && known.epoch >= vote.epoch) {
            self.open_votes.retain(|known| known.candidate != vote.candidate);
            self.open_votes.push(vote);
            self.changes.commitment = true;
        }
    }

    fn open_votes_against(&self, primary: &Node) -> impl Iterator<Item = &OpenVote> {
        self.open_votes.iter().filter(|vote| {
            let epoch = || self.in_sync_sets.get(&primary.id).map_or(0, |set| set.version.epoch);
            vote.shard_id == primary.shard_id && vote.epoch > epoch()
        })
    }

    pub(super) fn has_open_vote(&self, primary: &Node) -> bool {
        self.open_votes_against(primary).next().is_some()
    }

    /// Returns true if this node waits for the result of an election of `node`.
    pub(super) fn has_voted_for(&self, node: &Node) -> bool {
        self.open_votes.iter().any(|vote| vote.candidate == node.id)
    }

    /// Closes each open vote whose result this heartbeat shows. The caller must store the sets of the heartbeat first.
    pub(super) fn close_votes(&mut self, header: &Header, extensions: &Extensions, is_answer: bool) {
        // The candidate no longer asks for votes. If it has won, its answer also contains a newer set.
        let has_ended = |vote: &OpenVote| {
            let is_later = is_answer && header.current_epoch >= vote.epoch;
            vote.candidate == header.sender && is_later && !header.has(cairn_flag::ASKS_FOR_VOTES)
        };
        // A majority without open votes has confirmed a set without the candidate. So the candidate cannot win.
        let confirmed = self
            .in_sync_sets
            .get(&header.sender)
            .filter(|set| header.has(cairn_flag::SET_CONFIRMED) && extensions.in_sync_sets.first() == Some(set));
        let has_lost = |vote: &OpenVote| {
            confirmed.is_some_and(|set| set.shard_id == vote.shard_id && !set.members.contains(&vote.candidate))
        };
        let count = self.open_votes.len();
        self.open_votes.retain(|vote| !has_ended(vote) && !has_lost(vote));
        self.changes.config |= self.open_votes.len() != count;
    }
}
