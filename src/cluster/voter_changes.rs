//! Adds, removes and replaces voters. One primary, the *leader*, does this by itself when nodes come and go.
//!
//! ```text
//! a new ballot --> the known voters, with this ballot --> the old and the next voters --> the next voters
//! ```
//! After each step, the leader waits until a majority has stored the step and knows no higher ballot. So a second leader
//! finds each change that the first leader may have completed, and continues it.
//!
//! The next voters must keep the promises of the old voters:
//! - A heartbeat with newer voters also has the current epoch, all in-sync sets and all open votes.
//! - An old voter may have permitted a primary to write. So for one node timeout after a change, nobody votes against a
//!   silent primary.

use super::admin::AdminResult;
use super::message::{HeartbeatKind, StoredVoting, cairn_flag};
use super::node::{Node, NodeKey, flag};
use super::state::{Changes, ClusterState};
use super::voters::{Ballot, LISTED_MAX, LISTED_MIN, SHARDS_MIN, VoterSet, Voters, VotersVersion};

/// Time after which a voter that does not work is replaced, unless three node timeouts are longer.
const ABSENT_MS_MIN: u64 = 30_000;
/// Pause of a leader after another leader has ended its attempt.
const RETRY_MS: u64 = 500;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VoterChange {
    /// The running attempt of this node.
    ballot: Option<Ballot>,
    retry_ms: u64,
    /// Time at which this node has learned of its present voters, or 0.
    pub learned_ms: u64,
}

impl ClusterState {
    /// Reads what a heartbeat says about the voters. The caller must first read its in-sync sets and open votes.
    pub(super) fn read_voting(&mut self, sender: NodeKey, received: Option<&StoredVoting>) {
        let node = self.node_mut(sender);
        let Some(StoredVoting { voting, is_stored }) = received else { return node.stored_voting = Default::default() };
        if *is_stored {
            node.stored_voting = (voting.set.version, voting.promised);
        }
        if voting.promised > self.voting.promised {
            self.voting.promised = voting.promised;
            self.changes.commitment = true;
        }
        if voting.set.version > self.voting.set.version {
            self.set_voters(voting.set.clone());
        }
    }

    /// Returns true if a heartbeat to this node must have all in-sync sets and open votes.
    pub(super) fn must_pass_promises_to(&self, receiver: &Node) -> bool {
        self.voting.set.next.is_some() || receiver.stored_voting.0 != self.voting.set.version
    }

    fn set_voters(&mut self, set: VoterSet) {
        if set.current != self.voting.set.current {
            tracing::info!("The voters are now: {}.", set.current);
        }
        self.voting.set = set;
        self.voter_change.learned_ms = self.environment.now_ms;
        self.election.restart();
        self.changes.add(Changes { commitment: true, ..Changes::visible() });
        // A primary needs recent answers of the new voters for its next write.
        if self.myself().has_slots() {
            self.ping_nodes(|_, _| true);
        }
    }

    /// Called at each tick.
    pub(super) fn check_voters(&mut self) {
        let now_ms = self.environment.now_ms;
        for key in self.voting.set.current.ids().iter().filter_map(|id| self.find(id)).collect::<Vec<_>>() {
            let is_absent = !self.can_vote(self.node(key));
            let node = self.node_mut(key);
            node.absent_since_ms = is_absent.then(|| node.absent_since_ms.unwrap_or(now_ms));
        }
        if self.voter_change.ballot.is_some() {
            self.ping_nodes(|_, node| node.ping_sent_ms == 0);
        }
        self.advance_voter_change();
    }

    pub(super) fn is_changing_voters(&self) -> bool {
        self.voter_change.ballot.is_some()
    }

    /// Returns true for the working primary with the lowest id.
    pub fn is_leader(&self) -> bool {
        let is_before = |node: &Node| node.has_slots() && node.works() && node.id < self.myself().id;
        self.myself().has_slots() && !self.nodes.values().any(is_before)
    }

    pub(super) fn advance_voter_change(&mut self) {
        if self.voter_change.ballot.is_some_and(|ballot| ballot != self.voting.promised) || !self.is_leader() {
            return self.end_voter_change();
        }
        if self.voter_change.ballot.is_none() {
            let is_needed = self.voting.set.next.is_some() || self.next_voters().is_some();
            if !is_needed || self.environment.now_ms < self.voter_change.retry_ms {
                return;
            }
            self.voter_change.ballot = Some(self.promise_next_ballot());
            self.ping_nodes(|_, _| true);
        }
        while let Some(ballot) = self.voter_change.ballot.filter(|ballot| self.is_step_stored(*ballot)) {
            let VoterSet { version, current, next } = self.voting.set.clone();
            let (current, next) = match next {
                _ if version.ballot != ballot => (current, next),
                Some(next) => (next, None),
                None => match self.next_voters() {
                    Some(next) => (current, Some(next)),
                    None => return self.voter_change.ballot = None,
                },
            };
            let version = VotersVersion { ballot, step: version.step.saturating_add(1) };
            self.set_voters(VoterSet { version, current, next });
        }
    }

    pub(super) fn end_voter_change(&mut self) {
        if self.voter_change.ballot.take().is_some() {
            self.voter_change.retry_ms = self.environment.now_ms + RETRY_MS;
        }
    }

    fn promise_next_ballot(&mut self) -> Ballot {
        let number = self.voting.promised.number.saturating_add(1);
        self.voting.promised = Ballot { number, leader: Some(self.myself().id) };
        self.changes.commitment = true;
        self.voting.promised
    }

    fn is_step_stored(&self, ballot: Ballot) -> bool {
        let version = self.voting.set.version;
        self.is_majority(|key, node| {
            let (stored, promised) = node.stored_voting;
            // Primaries of another product know no ballots. They never use other voters.
            key == self.myself
                || promised == ballot && (version.ballot != ballot || stored == version)
                || !self.follows_lists(node) && node.product.is_some() && node.works()
        })
    }

    fn ping_nodes(&mut self, filter: impl Fn(NodeKey, &Node) -> bool) {
        self.connected_links(filter).into_iter().for_each(|link| self.send_heartbeat(link, HeartbeatKind::Ping));
    }

    // ---- the choice of the voters -------------------------------------------------------------------------------

    fn follows_lists(&self, node: &Node) -> bool {
        node.has(flag::MYSELF) || node.has_announced(cairn_flag::GROUPS)
    }

    pub fn is_reachable(&self, node: &Node) -> bool {
        node.has(flag::MYSELF) || node.works() && node.is_connected && node.product.is_some()
    }

    /// A primary without slots does not count, because it is about to join a shard or to leave the cluster.
    fn can_vote(&self, node: &Node) -> bool {
        self.is_reachable(node) && (node.has_slots() || node.is_replica() || node.profile.is_witness)
    }

    /// Returns the voters that the cluster should have, if they differ from the current voters and have a majority.
    fn next_voters(&self) -> Option<Voters> {
        let wanted = self.is_ok.then(|| self.wanted_voters()).filter(|wanted| *wanted != self.voting.set.current)?;
        self.is_majority_of(&wanted, |_, node| self.is_reachable(node)).then_some(wanted)
    }

    fn wanted_voters(&self) -> Voters {
        let current = &self.voting.set.current;
        let nodes = || self.nodes.values().filter(|node| !node.has(flag::HANDSHAKE));
        // A node without a heartbeat may be of any product.
        let may_be_other = |node: &Node| node.product.is_some() || *current == Voters::Primaries && !node.is_failed();
        if self.shard_count >= SHARDS_MIN || nodes().any(|node| !self.follows_lists(node) && may_be_other(node)) {
            return Voters::Primaries;
        }
        let is_listed = |node: &Node| current.ids().contains(&node.id);
        let absent_ms = ABSENT_MS_MIN.max(self.settings.node_timeout_ms.saturating_mul(3));
        let is_gone = |node: &Node| {
            let has_left = |since_ms: u64| self.environment.now_ms.saturating_sub(since_ms) > absent_ms;
            !self.can_vote(node) && (node.has(flag::NO_ADDRESS) || node.absent_since_ms.is_some_and(has_left))
        };
        let mut candidates: Vec<&Node> = nodes().filter(|node| is_listed(node) || self.can_vote(node)).collect();
        let size = match candidates.iter().filter(|node| !is_gone(node)).count() {
            LISTED_MAX.. => LISTED_MAX,
            _ if candidates.len() < LISTED_MIN => return Voters::Primaries,
            _ => LISTED_MIN,
        };
        let mut chosen: Vec<&Node> = Vec::new();
        while chosen.len() < size {
            let rank = |node: &Node| {
                let neighbors = chosen.iter().filter(|other| other.place() == node.place()).count();
                let standing = (is_gone(node), !node.profile.is_witness, !is_listed(node), !self.can_vote(node));
                (standing, neighbors, !node.has_slots(), node.id)
            };
            let best = (0..candidates.len()).min_by_key(|at| rank(candidates[*at])).expect("there are enough nodes");
            chosen.push(candidates.swap_remove(best));
        }
        chosen.sort_unstable_by_key(|node| node.id);
        Voters::Listed(chosen.iter().map(|node| node.id).collect())
    }

    // ---- operators ----------------------------------------------------------------------------------------------

    /// Fails if the known nodes would be no majority without this node.
    pub(super) fn check_may_forget(&self, forgotten: NodeKey) -> AdminResult {
        let mut lists = self.voting.set.sides().filter(|side| !side.ids().is_empty());
        let is_needed = self.voting.set.lists(&self.node(forgotten).id)
            && !lists.all(|side| self.is_majority_of(side, |key, _| key != forgotten));
        if is_needed {
            return Err(
                "Without this node, too few voters are left. Try again when the other voters work. If they are \
                        lost, send CLUSTER FAILOVER TAKEOVER first."
                    .into(),
            );
        }
        Ok(())
    }

    /// Lets the primaries vote, if the listed voters have no majority. Returns true in this case. The operator must
    /// know that the other voters do not run.
    pub(super) fn give_up_lost_voters(&mut self) -> bool {
        let is_lost = self.voting.set.has_list() && !self.is_majority(|_, node| self.is_reachable(node));
        if is_lost {
            tracing::warn!("Most voters do not answer. An operator has told this node to continue without them.");
            let version = VotersVersion { ballot: self.promise_next_ballot(), step: 0 };
            self.set_voters(VoterSet { version, current: Voters::Primaries, next: None });
        }
        is_lost
    }
}
