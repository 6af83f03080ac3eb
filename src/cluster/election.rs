//! A replica replaces its failed primary, if a majority of the voters votes for it.
//!
//! ```text
//!          the primary has failed,
//!          or a manual failover             the delay is over           a majority has voted
//! IDLE -------------------------> SCHEDULED ------------------> ASKING -----------------------> this node is the
//!   ^                                 ^                            |                            primary, with the
//!   |                                 +------ not enough votes ----+                            epoch of the election
//!   +--------- the primary works again ----------------------------+
//! ```
//! Each election has an epoch, and each voter votes once in an epoch. So at most one replica wins an election. The
//! replica with the most data asks first. The other replicas wait, and give up when they learn of the new primary.
//!
//! A ping follows the vote request. Its answer shows that a voter has decided. So a candidate waits for voters with a
//! slow disk, and soon notices if candidates of other shards have taken its votes. These then ask in the order of their ids.
//!
//! A candidate that is a voter gives itself the last vote that it needs. So its primary cannot answer it in between.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::failure::{VOTE_MS, has_ended};
use super::message::{Body, Header, HeartbeatKind, Message, message_flag};
use super::node::{Node, NodeKey, flag};
use super::position::ShardData;
use super::state::ClusterState;
use super::step::{Action, LinkId, PrimaryLink};
use crate::replication::takeover::Takeover;

/// Delay of the vote request for each other replica with more data. A quarter of the node timeout is used instead if
/// that is shorter.
const RANK_DELAY_MS_MAX: u64 = 500;
/// Initial time to wait for enough votes before a new election starts. It doubles after each attempt, up to twice the
/// node timeout.
const RETRY_MS_MIN: u64 = 1000;
/// Minimum time between two votes against the same failed primary. In this time, the winner of the first election
/// announces itself. Otherwise a second replica could win in the next epoch, and both would accept writes for a moment.
const VOTE_INTERVAL_MS: u64 = RETRY_MS_MIN * 9 / 10;
/// Minimum time to wait for voters that have not decided.
const SLOW_VOTE_MS: u64 = 4000;
/// A vote and the pong after it use different connections. The vote may arrive this much later.
const LATE_VOTE_MS: u64 = 20;
/// Time that each earlier candidate of another shard gets for its election.
const TURN_MS: u64 = 150;
/// After this many elections that were lost to other candidates, the usual pauses apply.
const QUICK_RETRIES_MAX: u32 = 20;

#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    /// Time to ask for votes. `None` if there is no election.
    start_ms: Option<u64>,
    /// Number of replicas that have more data than this node.
    rank: u64,
    /// The epoch in which this node has asked for votes.
    epoch: Option<u64>,
    votes: BTreeSet<NodeKey>,
    /// True if the votes must include that of the primary. See `in_sync_votes`.
    needs_primary: bool,
    asked_ms: u64,
    /// Deadline for the votes. Without a majority at this time, the election fails and starts again.
    retry_ms: u64,
    /// Number of failed elections, without the `quick_retries`.
    attempts: u32,
    quick_retries: u32,
    /// True if the log already says that the data is too old.
    has_logged_old_data: bool,
}

impl Election {
    /// Returns true if this node has asked for votes and still waits for them.
    pub fn is_asking(&self) -> bool {
        self.epoch.is_some()
    }

    pub fn is_handover(&self) -> bool {
        self.is_asking() && self.needs_primary
    }

    /// Gives up the votes so far.
    pub fn restart(&mut self) {
        (self.epoch, self.start_ms) = (None, None);
    }
}

impl ClusterState {
    /// Starts or continues the election, if this node is a replica that may replace its primary.
    pub(super) fn advance_election(&mut self) {
        let is_manual = self.manual_failover.can_start();
        let primary = self.my_primary().filter(|key| self.node(*key).slot_count > 0 || self.is_primary_importing());
        let Some(primary) = primary.filter(|key| is_manual || self.node(*key).is_failed()) else {
            self.election = Election::default();
            return;
        };
        let is_forced = is_manual && !self.manual_failover.is_agreed();
        let is_stopped = !is_manual && self.settings.no_failover;
        let has_data = self.environment.data != ShardData::Missing;
        match self.is_in_sync(self.myself()).filter(|_| !is_forced) {
            Some(true) if !is_stopped && has_data && !self.has_obstacle_to(Takeover::InSyncElection) => {}
            Some(_) => return self.withdraw_from_election(),
            None if is_manual && !is_forced && self.has_obstacle_to(Takeover::Handover) => {
                return self.end_overdue_election(primary);
            }
            None if is_stopped || !is_manual && self.data_forbids_election(primary) => {
                return self.end_overdue_election(primary);
            }
            None => {}
        }
        let now_ms = self.environment.now_ms;
        let rank = if is_manual { 0 } else { self.rank(primary) };
        let Some(start_ms) = self.election.start_ms else {
            self.schedule_election(rank);
            return;
        };
        // This node may have learned that another replica has more data.
        if self.election.epoch.is_none() && rank > self.election.rank {
            self.schedule_election(rank);
        } else if self.election.epoch.is_none() {
            // If this node has voted for another replica, that replica is probably about to win.
            let after_vote_ms = if is_manual { 0 } else { self.node(primary).voted_ms + VOTE_MS };
            if now_ms >= after_vote_ms.max(start_ms + TURN_MS * self.earlier_candidate_count()) {
                self.ask_for_votes(primary, is_manual);
            }
        } else if self.has_enough_votes(primary, false) {
            self.replace_primary(primary);
        } else if let Some(epoch) = self.election.epoch.filter(|_| self.wins_with_own_vote(primary, is_manual)) {
            self.last_vote_epoch = epoch;
            self.replace_primary(primary);
        } else {
            self.end_overdue_election(primary);
        }
    }

    fn has_obstacle_to(&self, takeover: Takeover) -> bool {
        self.environment.obstacle.is_some_and(|obstacle| obstacle.forbids(takeover))
    }

    /// Returns the number of candidates of other shards that have just asked for votes, and have a lower id.
    fn earlier_candidate_count(&self) -> u64 {
        let (myself, now_ms) = (self.myself(), self.environment.now_ms);
        let is_earlier = |node: &&Node| {
            let has_asked = node.vote_request.is_some_and(|(_, asked_ms)| now_ms < asked_ms + VOTE_MS);
            has_asked && node.is_replica() && node.id < myself.id && node.primary != myself.primary
        };
        self.nodes.values().filter(is_earlier).count() as u64
    }

    /// Stops waiting for votes if they will not come.
    fn end_overdue_election(&mut self, primary: NodeKey) {
        let Election { epoch: Some(epoch), asked_ms, retry_ms, ref votes, quick_retries, .. } = self.election else {
            return;
        };
        let now_ms = self.environment.now_ms;
        let may_vote = |node: &Node| {
            let has_request = node.works() && node.is_connected && node.link_created_ms <= asked_ms;
            has_request && (node.answered_ping_ms < asked_ms || now_ms < node.pong_received_ms + LATE_VOTE_MS)
        };
        let may_win = self.is_majority(|key, node| key == self.myself || votes.contains(&key) || may_vote(node));
        let has_rival = |node: &Node| node.vote_request.is_some_and(|(other_epoch, _)| other_epoch >= epoch);
        let is_quick = !may_win && quick_retries < QUICK_RETRIES_MAX && self.nodes.values().any(has_rival);
        if !is_quick && now_ms < retry_ms.max(if may_win { asked_ms + SLOW_VOTE_MS } else { 0 }) {
            return;
        }
        tracing::warn!("The election has failed: {} votes.", votes.len());
        *if is_quick { &mut self.election.quick_retries } else { &mut self.election.attempts } += 1;
        self.election.restart();
        let node = self.node(primary);
        if node.is_failed() && node.pong_received_ms > node.failed_ms {
            // The primary has answered during the election.
            self.clear_suspicion(primary);
        }
    }

    fn has_enough_votes(&self, primary: NodeKey, with_own_vote: bool) -> bool {
        let Election { votes, needs_primary, .. } = &self.election;
        (!needs_primary || votes.contains(&primary))
            && self.is_majority(|key, _| votes.contains(&key) || with_own_vote && key == self.myself)
    }

    fn wins_with_own_vote(&self, primary: NodeKey, is_manual: bool) -> bool {
        self.is_voter(self.myself())
            && Some(self.last_vote_epoch) < self.election.epoch
            && self.has_enough_votes(primary, true)
            && self.check_candidate(self.myself, &self.request_header(is_manual)).is_ok()
    }

    fn request_header(&self, is_manual: bool) -> Header {
        let header = self.header();
        Header { message_flags: header.message_flags | if is_manual { message_flag::FORCE_VOTE } else { 0 }, ..header }
    }

    /// Ends the election in a shard with `replica-acks`. The voters then confirm the primary again.
    fn withdraw_from_election(&mut self) {
        if !self.election.has_logged_old_data && !self.settings.no_failover {
            tracing::warn!("This node cannot replace its primary, because it may lack acknowledged writes.");
        }
        self.election = Election { has_logged_old_data: true, ..Election::default() };
    }

    /// Returns true if this node must not ask for votes now. Its data may belong to another shard, be too old for
    /// `cluster-replica-validity-factor`, or lack writes of a primary that can still return.
    fn data_forbids_election(&mut self, primary: NodeKey) -> bool {
        let settings = &self.settings;
        let allowed_ms =
            settings.replication_ping_ms + settings.node_timeout_ms * (settings.replica_validity_factor + 1);
        let is_too_old = settings.replica_validity_factor > 0 && self.environment.replication_age_ms > allowed_ms;
        let silent_since_ms = self.node(primary).data_received_ms.max(self.started_ms);
        let has_waited = self.started_ms > 0 && self.environment.now_ms > silent_since_ms + settings.node_timeout_ms;
        // A promotion drops the commands that wait on the link. A primary with a log still has them when it returns.
        let may_drop_commands = self.environment.primary_link != PrimaryLink::Drained && !self.node(primary).has_no_log;
        let may_ask = match self.environment.data {
            ShardData::Missing => false,
            ShardData::Earlier => has_waited,
            ShardData::Synced => has_waited || self.may_take_over_early(self.myself()) && !may_drop_commands,
        };
        let takeover = Takeover::Election { accepts_old_data: settings.replica_validity_factor == 0 };
        let is_old = is_too_old || !may_ask || self.has_obstacle_to(takeover) || self.expects_better_claim(primary);
        if is_old && !self.election.has_logged_old_data {
            tracing::warn!("This node cannot replace its primary now, because its data is too old.");
        }
        self.election.has_logged_old_data = is_old;
        is_old
    }

    /// Returns the number of replicas that have more data than this node. If two have the same data, the ids decide.
    fn rank(&self, primary: NodeKey) -> u64 {
        let score = |node: &Node, offset: u64| {
            (self.may_take_over_early(node), offset > 0 && !self.has_old_history(node), offset, node.id)
        };
        let mine = score(self.myself(), self.environment.announced_offset());
        let others = self.replicas_of(primary).filter(|(key, node)| *key != self.myself && node.is_candidate());
        others.filter(|(_, node)| score(node, node.offset) > mine).count() as u64
    }

    fn schedule_election(&mut self, rank: u64) {
        let is_first = self.election.start_ms.is_none() && self.election.asked_ms == 0;
        let rank_delay_ms = RANK_DELAY_MS_MAX.min(self.settings.node_timeout_ms / 4);
        // A retry gets a random delay, so that competing replicas do not ask for votes at the same time again.
        let random_ms = if self.election.attempts == 0 { 0 } else { self.rng.below(rank_delay_ms + 1) };
        let delay_ms = rank * rank_delay_ms + random_ms;
        self.election.rank = rank;
        self.election.start_ms = Some(self.environment.now_ms + delay_ms);
        tracing::info!("This node will ask for votes in {delay_ms} ms. {rank} replicas have more data.");
        if is_first {
            // Sends the replication offset to the other replicas. They need it for their rank.
            let primary = self.my_primary();
            self.broadcast_pong(|_, node| node.primary == primary);
        }
        if delay_ms == 0 {
            self.advance_election();
        }
    }

    fn ask_for_votes(&mut self, primary: NodeKey, is_manual: bool) {
        assert!(!self.election.is_asking(), "one election runs at a time");
        // Skip one epoch, because the primary may have taken it just before it failed. A primary does this when it
        // moves a slot or resolves a collision. The new primary must have a higher epoch.
        self.current_epoch = self.current_epoch.saturating_add(2);
        self.changes.config = true;
        let (epoch, now_ms) = (self.current_epoch, self.environment.now_ms);
        let longest_ms = (self.settings.node_timeout_ms * 2).max(RETRY_MS_MIN);
        let retry_ms = (RETRY_MS_MIN << self.election.attempts.min(16)).min(longest_ms);
        (self.election.epoch, self.election.asked_ms, self.election.retry_ms) =
            (Some(epoch), now_ms, now_ms + retry_ms);
        self.election.votes.clear();
        tracing::warn!("This node asks for votes in epoch {epoch}.");
        let has_set = self.in_sync_set(self.myself()).is_some();
        self.election.needs_primary = has_set && self.manual_failover.is_agreed() && self.node(primary).has_slots();
        if has_set || self.voting.set.version != Default::default() {
            // A voter may have missed that this node has entered the set, or that the voters have changed.
            self.send_to_voters(HeartbeatKind::Pong);
        }
        if !is_manual {
            // A voter only votes if it knows of the failure. So the FAIL message is sent before the vote request.
            let failed = self.node(primary).id;
            self.broadcast(Body::Fail(failed), |_, _| true);
        }
        let links = self.connected_links(|_, _| true);
        self.count_sent(Body::VoteRequest.type_number(), links.len() as u64);
        let message = Arc::new(Message { header: self.request_header(is_manual), body: Body::VoteRequest });
        self.actions.push(Action::Send { links, message });
        self.send_to_voters(HeartbeatKind::Ping);
    }

    fn send_to_voters(&mut self, kind: HeartbeatKind) {
        self.connected_links(|_, node| self.is_voter(node))
            .into_iter()
            .for_each(|link| self.send_heartbeat(link, kind));
    }

    pub(super) fn on_vote(&mut self, sender: NodeKey, header: &Header) {
        let counts = self.is_voter(self.node(sender)) || self.my_primary() == Some(sender);
        if counts && self.election.epoch == Some(header.current_epoch) {
            self.election.votes.insert(sender);
        }
    }

    /// Votes for a replica, unless one of the rules forbids it.
    pub(super) fn on_vote_request(&mut self, sender: NodeKey, header: &Header) {
        self.node_mut(sender).vote_request = Some((header.current_epoch, self.environment.now_ms));
        // A handover can need the vote of the primary, even if this vote does not count for the majority.
        let is_own_handover = self.myself().has_slots() && self.node(sender).primary == Some(self.myself);
        if !self.is_voter(self.myself()) && !is_own_handover {
            return;
        }
        match self.check_vote_request(sender, header) {
            Err(reason) => tracing::warn!("No vote for the node {}: {reason}.", self.node(sender).id),
            Ok(link) => {
                assert!(self.last_vote_epoch < self.current_epoch, "this node votes twice in one epoch");
                self.last_vote_epoch = self.current_epoch;
                if let Some(primary) = self.node(sender).primary {
                    self.node_mut(primary).voted_ms = self.environment.now_ms;
                }
                // The vote must be on the disk before it is sent. Otherwise this node could vote again after a crash.
                self.changes.commitment = true;
                tracing::warn!("Vote for the node {} in epoch {}.", self.node(sender).id, self.current_epoch);
                self.open_vote(link, sender, header);
                self.send(link, Body::Vote);
            }
        }
    }

    fn check_vote_request(&self, sender: NodeKey, header: &Header) -> Result<LinkId, &'static str> {
        let node = self.node(sender);
        if header.current_epoch < self.current_epoch {
            return Err("its epoch is old");
        }
        if self.last_vote_epoch == self.current_epoch {
            return Err("this node has already voted in this epoch");
        }
        let own_rank = (self.environment.announced_offset(), self.myself().id);
        if self.election.epoch == Some(header.current_epoch) && own_rank > (header.offset, node.id) {
            return Err("this node needs its vote for its own election");
        }
        self.check_candidate(sender, header)?;
        node.link.filter(|_| node.is_connected).or(node.inbound_link).ok_or("there is no connection to it")
    }

    /// Checks that a replica may replace its primary. `header` belongs to its vote request.
    fn check_candidate(&self, sender: NodeKey, header: &Header) -> Result<(), &'static str> {
        let node = self.node(sender);
        let primary = node.primary.filter(|_| node.is_replica()).ok_or("it is no replica of a known primary")?;
        // Not even an operator can replace a primary that is unreachable but may still accept writes.
        let is_lost = self.node(primary).has(flag::FAILED | flag::SUSPECTED);
        let is_forced =
            self.is_manual_request(sender, primary, header) && !(is_lost && self.may_accept_writes(primary));
        if !is_forced && (!self.node(primary).is_failed() || self.may_accept_writes(primary)) {
            return Err("its primary works");
        }
        if is_lost && self.environment.now_ms < self.node(primary).voted_ms + VOTE_INTERVAL_MS {
            return Err("this node has just voted for a replica of the same primary");
        }
        // The connections return one by one. A failover would discard the writes of a primary that returns next.
        if !is_forced && self.is_rejoining() && !has_ended(self.node(primary), self.environment.now_ms) {
            return Err("the network has just returned, so its primary may answer soon");
        }
        self.check_in_sync_vote(sender, header, is_forced)?;
        if !is_forced && self.may_return(primary) && !self.may_take_over_early(node) {
            return Err("it lacks data of its primary, which may start again within the node timeout");
        }
        let is_outdated = self.has_old_history(node) && self.in_sync_set(node).is_none();
        if !is_forced && is_outdated && self.expects_better_candidate(primary) {
            return Err("another replica has the writes since the last start of its primary");
        }
        let has_newer_owner = |owner: NodeKey| self.node(owner).config_epoch > header.config_epoch;
        if header.slots.iter().any(|slot| self.owner(slot).is_some_and(has_newer_owner)) {
            return Err("it does not know the newest owner of its slots");
        }
        // Valkey asks for votes even if it follows a former primary. If it won, it would drop the keys of its shard.
        // Redis 7.0 announces no shard id, so its replica can have a different one.
        let shard_ids = [node.shard_id, self.node(primary).shard_id];
        let serves_shard =
            |(key, other): (NodeKey, &Node)| key != primary && other.has_slots() && shard_ids.contains(&other.shard_id);
        if header.slots.is_empty() && self.nodes().any(serves_shard) {
            return Err("another node than its primary has the slots of its shard");
        }
        Ok(())
    }

    /// Returns true if the node timeout has not passed yet since `primary` became unreachable.
    fn may_return(&self, primary: NodeKey) -> bool {
        let node = self.node(primary);
        self.environment.now_ms <= node.data_received_ms.max(node.ping_sent_ms) + self.settings.node_timeout_ms
    }

    /// Returns true if a working replica has synced since the last start of `primary`, and still has time for its
    /// election.
    fn expects_better_candidate(&self, primary: NodeKey) -> bool {
        let node = self.node(primary);
        let is_better = |replica: &Node| {
            replica.is_candidate() && replica.announcement.replication_id == node.announcement.replication_id
        };
        self.environment.now_ms <= node.failed_ms + self.settings.node_timeout_ms
            && self.replicas_of(primary).any(|(_, replica)| is_better(replica))
    }

    /// Makes this node the primary. It gets the slots of the old primary.
    pub(super) fn replace_primary(&mut self, primary: NodeKey) {
        assert_eq!(self.my_primary(), Some(primary), "a replica replaces only its own primary");
        if let Some(epoch) = self.election.epoch {
            self.raise_epoch_of(self.myself, epoch.max(self.myself().config_epoch));
        }
        tracing::warn!("This node replaces the primary {}.", self.node(primary).id);
        self.set_primary(self.myself);
        self.reset_announcement();
        self.actions.push(Action::BecomePrimary);
        let slots = self.node(primary).slots.clone();
        slots.iter().for_each(|slot| self.set_owner(slot, Some(self.myself)));
        self.inherit_open_slots();
        self.check_inherited_keys();
        self.inherit_in_sync_set();
        self.promoted_ms = self.environment.now_ms;
        self.election = Election::default();
        self.reset_manual_failover();
        self.changes.commitment = true;
        self.update_health();
        self.confirm_ownership();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::settings::Settings;
    use crate::cluster::step::{Environment, Input, PeerAddress};
    use crate::types::peer::Product;

    const VOTER: &str = "1111111111111111111111111111111111111111";
    const PRIMARY: &str = "2222222222222222222222222222222222222222";
    const REPLICA: &str = "3333333333333333333333333333333333333333";

    /// Returns the state of the node `id` in a cluster of two primaries. One of them has failed, and has a replica.
    fn state_of(id: &str) -> ClusterState {
        let file = format!(
            "{VOTER} 10.0.0.1:7000@17000 master - 0 0 3 connected 0-8191\n\
             {PRIMARY} 10.0.0.2:7000@17000 master,fail - 0 0 4 connected 8192-16383\n\
             {REPLICA} 10.0.0.3:7000@17000 slave {PRIMARY} 0 0 4 connected\n"
        );
        let line = file.find(id).expect("the id of a node");
        let flags = line + file[line..].find("000 ").expect("the end of the address") + 4;
        let text = format!("{}myself,{}", &file[..flags], &file[flags..]);
        ClusterState::from_config_text(&text, Settings::default(), 1).expect("a valid file")
    }

    /// Sends a message of the node `id` to `voter`. Returns true if the voter answers with a vote.
    fn gets_vote(voter: &mut ClusterState, id: &str, body: Body, now_ms: u64) -> bool {
        let mut header = state_of(id).header();
        header.message_flags |= message_flag::FORCE_VOTE;
        if voter.node(voter.find(&header.sender).unwrap()).runs(Product::Valkey) {
            header.node_flags |= flag::PRIMARY_FAILED;
        }
        header.current_epoch = voter.current_epoch + 1;
        let link = LinkId { number: now_ms, is_inbound: true };
        let message = Box::new(Message { header, body });
        let input = Input::Received { link, message, peer: PeerAddress::default() };
        let actions = voter.step(Environment { now_ms, ..Environment::default() }, input);
        actions.iter().any(|action| matches!(action, Action::Send { message, .. } if message.body == Body::Vote))
    }

    #[test]
    fn a_second_vote_against_a_primary_waits_for_the_winner_of_the_first() {
        let mut voter = state_of(VOTER);
        voter.step(Environment { now_ms: 1, ..Environment::default() }, Input::Tick);
        let votes = [0, 5, RETRY_MS_MIN].map(|ms| gets_vote(&mut voter, REPLICA, Body::VoteRequest, 60_000 + ms));
        assert_eq!(votes, [true, false, true]);
    }

    #[test]
    fn a_valkey_replica_gets_an_early_vote_only_if_it_is_current() {
        for is_current in [false, true] {
            let mut voter = state_of(VOTER);
            voter.step(Environment { now_ms: 1, ..Environment::default() }, Input::Tick);
            let (primary, replica) = (state_of(PRIMARY).myself().id, state_of(REPLICA).myself().id);
            voter.node_mut(voter.find(&replica).unwrap()).product = Some(Product::Valkey);
            let node = voter.node_mut(voter.find(&primary).unwrap());
            (node.data_received_ms, node.refused_since_ms) = (59_000, Some(59_500));
            node.announcement.current_replicas.extend(is_current.then_some(replica));
            assert_eq!(gets_vote(&mut voter, REPLICA, Body::VoteRequest, 60_000), is_current);
        }
    }

    #[test]
    fn no_vote_replaces_a_lost_primary_that_may_accept_writes() {
        let mut voter = state_of(VOTER);
        let timeout_ms = Settings::default().node_timeout_ms;
        voter.step(Environment { now_ms: timeout_ms * 2, ..Environment::default() }, Input::Tick);
        gets_vote(&mut voter, PRIMARY, Body::ManualFailoverStart, timeout_ms * 2);
        assert!(!gets_vote(&mut voter, REPLICA, Body::VoteRequest, timeout_ms * 3));
        assert!(gets_vote(&mut voter, REPLICA, Body::VoteRequest, timeout_ms * 3 + 1));
    }
}
