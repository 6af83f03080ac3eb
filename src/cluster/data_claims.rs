//! A stored position is only a *claim*, because the directory of a node can be an old copy. So after a start, a node
//! compares its claim with those of the other members of its in-sync set. See `in_sync_set`.
//!
//! | the claim of a node is proven if | reason |
//! |---|---|
//! | it has synced, and has caught up with its primary | the primary has all acknowledged writes |
//! | it has all data of the members that need no proof | each of them has all acknowledged writes |
//! | it has the best claim of N + 1 members, or of all that have a position | with `replica-acks N`, at most N copies are old |
//!
//! Without a proof, a replica does not ask for votes, and a primary serves neither clients nor replicas. A primary that
//! is behind becomes doubtful, and hands over (`own_data`).
//!
//! The file nodes.conf can be as old as the data. So a claim counts only if its sender knew the newest set. A primary
//! without a proof announces no set that could replace a newer one. `forgotten_role` brings back its epoch and slots.

use super::in_sync_set::{InSyncSet, SetVersion};
use super::message::{Extensions, HeartbeatKind, cairn_flag};
use super::node::{Node, NodeKey, flag};
use super::node_id::NodeId;
use super::own_data::OwnData;
use super::state::ClusterState;
use crate::replication::history::{History, StreamPoint};
use crate::replication::takeover::Obstacle;
use crate::types::peer::Product;

/// Without `replica-acks`, a restarted replica waits this many node timeouts for a replica with a better claim.
const BETTER_REPLICA_TIMEOUTS: u64 = 3;
/// A node that waits for other members repeats the same warning after this time.
const ADVICE_PERIOD_MS: u64 = 60_000;

/// What a node tells its shard about its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataClaim {
    /// The node does not know the state of its data yet.
    Pending,
    /// The node has no position that other members can compare with theirs.
    NoPosition,
    /// The node has a stored position, but knows that it may lack writes.
    Outdated,
    Stored(StoredClaim),
    /// The node needs no proof. The history has only its present position.
    Complete(History),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredClaim {
    pub history: History,
    /// The newest set of the shard in nodes.conf at the start. It orders histories that have diverged.
    pub stored_set: SetVersion,
}

/// The last claim of another node.
#[derive(Clone, Debug)]
pub struct ReceivedClaim {
    claim: DataClaim,
    /// The newest set that the node knew, and in which it was a member.
    set: Option<SetVersion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Proven,
    Behind,
    /// More members must answer.
    Undecided,
}

impl DataClaim {
    fn history(&self) -> Option<&History> {
        match self {
            DataClaim::Stored(StoredClaim { history, .. }) | DataClaim::Complete(history) => Some(history),
            DataClaim::Pending | DataClaim::NoPosition | DataClaim::Outdated => None,
        }
    }
}

impl ReceivedClaim {
    pub(super) fn offset(&self) -> Option<u64> {
        self.claim.history().map(|history| history.end.offset)
    }
}

impl StoredClaim {
    /// Returns true if this claim has all data of the best claim. At least one claim of each group passes this test.
    fn is_best_of(&self, others: &[&StoredClaim]) -> bool {
        // Of two equal claims, `max_by_key` returns the last.
        let all = || others.iter().copied().chain([self]);
        let newest = all().filter(|one| !all().any(|other| other.history.is_ahead_of(&one.history)));
        let best = newest.max_by_key(|claim| (claim.stored_set, claim.history.end.offset));
        best.is_some_and(|best| self.history.covers(&best.history))
    }
}

impl ClusterState {
    // ---- the claim of this node ---------------------------------------------------------------------------------

    /// Records the position of the loaded data set. Call this before the first tick.
    pub fn on_position_loaded(&mut self, history: History) {
        let stored_set = self.newest_set(self.myself()).map_or(SetVersion::default(), |set| set.version);
        self.stored_claim = Some(StoredClaim { history, stored_set });
        if self.own_data == OwnData::Unchecked {
            self.own_data = OwnData::Complete;
        }
    }

    /// Records the position after a sync, before the link is up. Returns true if the replica may still lack writes
    /// that it has acknowledged. The caller must then report an obstacle until the replica has caught up.
    pub fn on_position_synced(&mut self, history: History) -> bool {
        let may_lack_writes = !self.has_proven_data();
        if may_lack_writes {
            let stored_set = self.stored_claim.as_ref().map_or(SetVersion::default(), |claim| claim.stored_set);
            self.stored_claim = Some(StoredClaim { history, stored_set });
        }
        may_lack_writes
    }

    /// Returns true if this node has all writes that it has acknowledged, and needs no other member to show this.
    pub(super) fn has_proven_data(&self) -> bool {
        self.own_data.is_complete() && self.stored_claim.is_none()
    }

    /// Like [`ClusterState::has_proven_data`], but also accepts the present claims of the other members as a proof.
    pub(super) fn can_prove_data(&self) -> bool {
        self.own_data.is_complete() && self.verdict() == Verdict::Proven
    }

    /// Returns true if this primary may have less data than its in-sync replicas.
    pub fn may_lack_writes_of_replicas(&self) -> bool {
        self.must_refuse_replicas() || self.needs_acks() && self.stored_claim.is_some()
    }

    /// Returns true if another node lacks writes, or has not proven its data for `replica-acks` since its start. Its open
    /// slots and moves may then be outdated, too.
    pub(super) fn may_have_old_directory(&self, key: NodeKey) -> bool {
        let node = self.node(key);
        let claim = node.data_claim.as_ref().map(|received| &received.claim);
        let is_unproven = matches!(claim, Some(DataClaim::Pending | DataClaim::Outdated | DataClaim::Stored(_)));
        self.in_sync_set(node).is_some() && is_unproven || node.has_announced(cairn_flag::LACKS_WRITES)
    }

    /// Returns true if no node should wait for this replica, or offer it a handover.
    pub(super) fn declines_takeover(&self) -> bool {
        let is_doubtful = |key| self.node(key).has_announced(cairn_flag::LACKS_WRITES);
        let is_unproven = || self.stored_claim.is_some() && self.is_in_sync(self.myself()) == Some(false);
        self.environment.obstacle.is_some_and(Obstacle::needs_operator)
            || self.my_primary().is_some_and(is_doubtful) && is_unproven()
    }

    fn own_claim(&self) -> DataClaim {
        let environment = &self.environment;
        let id = environment.replication_id.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned());
        match (self.own_data, self.stored_claim.clone(), id) {
            _ if environment.obstacle == Some(Obstacle::FailedCommand) => DataClaim::NoPosition,
            (OwnData::Doubtful, Some(_), _) if !environment.has_lost_data => DataClaim::Outdated,
            (OwnData::Doubtful, ..) | (.., None) => DataClaim::NoPosition,
            (OwnData::Unchecked | OwnData::Missing, ..) => DataClaim::Pending,
            _ if environment.has_lost_data => DataClaim::Pending,
            (OwnData::Complete, Some(mut claim), Some(id)) => {
                // A replica keeps its id, and its offset grows while it catches up. A primary has a new id. No replica
                // has got the writes with that id, so the stored offset stays.
                if claim.history.end.id == id {
                    claim.history.end.offset = environment.offset;
                }
                DataClaim::Stored(claim)
            }
            (OwnData::Complete, None, Some(id)) => DataClaim::Complete(History {
                earlier: Vec::new(),
                end: StreamPoint { id, offset: environment.offset },
            }),
        }
    }

    /// Ends the claim of this node if it is proven, and asks the other members for theirs. Called at each tick.
    pub(super) fn check_data_claim(&mut self) {
        if self.myself().is_replica() {
            if self.is_synced() && self.environment.obstacle.is_none() {
                self.stored_claim = None;
            }
        } else if !self.needs_acks() {
            self.stored_claim = None;
        } else if self.stored_claim.is_some() && self.own_data.is_complete() && self.knows_newest_set() {
            match self.verdict() {
                Verdict::Proven => self.stored_claim = None,
                Verdict::Behind => {
                    tracing::warn!("This primary has started with older data than an in-sync replica has.");
                    self.set_own_data(OwnData::Doubtful);
                }
                Verdict::Undecided => {}
            }
        }
        let needs_claims = self.stored_claim.is_some() || self.must_refuse_replicas();
        if let Some(set) = self.in_sync_set(self.myself()).filter(|_| needs_claims) {
            let links = self.connected_links(|_, node| node.ping_sent_ms == 0 && set.members.contains(&node.id));
            links.into_iter().for_each(|link| self.send_heartbeat(link, HeartbeatKind::Ping));
        }
        let now_ms = self.environment.now_ms;
        if let Some(advice) = self.advice()
            && self.last_advice.as_ref().is_none_or(|(last, repeat_ms)| *last != advice || now_ms >= *repeat_ms)
        {
            tracing::warn!("{advice}");
            self.last_advice = Some((advice, now_ms + ADVICE_PERIOD_MS));
        }
    }

    /// Returns what an operator can do, if the shard is down because this node may lack acknowledged writes.
    pub(crate) fn advice(&self) -> Option<String> {
        if self.has_just_started() {
            return None;
        }
        let Some(set) = self.in_sync_set(self.myself()) else {
            return self.advice_for_successor().filter(|_| !self.manual_failover.is_running());
        };
        let primary = self.my_primary().map(|key| self.node(key));
        let is_waiting = match primary {
            Some(primary) => primary.is_failed() && self.stored_claim.is_some() && !self.can_prove_data(),
            None => self.may_lack_writes_of_replicas(),
        };
        if !is_waiting {
            return None;
        }
        let members = set.members.iter().filter_map(|id| self.find(id)).filter(|key| *key != self.myself);
        let (running, absent): (Vec<&Node>, Vec<&Node>) =
            members.map(|key| self.node(key)).partition(|node| !node.has(flag::FAILED | flag::SUSPECTED));
        let has_data = |node: &&Node| self.claim_of(&node.id, set).history().is_some();
        let nodes_with_data: Vec<&Node> = running.into_iter().filter(has_data).collect();
        let absent: Vec<&str> = absent.iter().map(|node| node.id.as_str()).collect();
        let remedy = match nodes_with_data.first() {
            _ if nodes_with_data.iter().any(|node| node.is_candidate()) => return None,
            Some(node) if node.has(flag::NO_FAILOVER) => format!(
                "The node {} may have them, but has cluster-replica-no-failover. Send it CLUSTER FAILOVER{}",
                node.id,
                if primary.is_some() { " FORCE" } else { "" }
            ),
            _ if absent.is_empty() => return None,
            _ if primary.is_some() => format!(
                "Start the nodes {}. If they are lost for good, send CLUSTER FAILOVER FORCE to the replica with the \
                 highest offset",
                absent.join(", ")
            ),
            _ => {
                format!("Start the nodes {}. If they are lost for good, use `cairn cluster remove`", absent.join(", "))
            }
        };
        Some(format!("The shard is down, because this node may lack acknowledged writes. {remedy}."))
    }

    /// Returns true if a majority has answered this primary. The answers have the newest set of its shard.
    fn knows_newest_set(&self) -> bool {
        self.acks_period.is_some() && self.environment.now_ms < self.write_permission_until_ms()
    }

    // ---- the comparison -----------------------------------------------------------------------------------------

    /// Compares the claim of this node with those of the other members. See the table at the top of this file.
    fn verdict(&self) -> Verdict {
        if self.stored_claim.is_none() {
            return Verdict::Proven;
        }
        let (DataClaim::Stored(own), Some(set)) = (self.own_claim(), self.in_sync_set(self.myself())) else {
            return Verdict::Undecided;
        };
        let others = set.members.iter().filter(|id| **id != self.myself().id);
        let (mut complete, mut stored, mut outdated_count, mut pending) = (Vec::new(), Vec::new(), 0, Vec::new());
        for id in others {
            match self.claim_of(id, set) {
                DataClaim::Complete(history) => complete.push(history),
                DataClaim::Stored(claim) => stored.push(claim),
                DataClaim::Outdated => outdated_count += 1,
                DataClaim::Pending => pending.push(*id),
                DataClaim::NoPosition => {}
            }
        }
        if !complete.is_empty() {
            let has_all = complete.iter().all(|history| own.history.covers(history));
            return if has_all { Verdict::Proven } else { Verdict::Behind };
        }
        // A node of the shard that has sent nothing yet may know a newer set.
        let is_awaited = |(_, node): (NodeKey, &Node)| {
            let is_unheard = node.shard_id == set.shard_id && node.product.is_none() && !node.has(flag::MYSELF);
            (is_unheard || pending.contains(&node.id)) && !node.is_failed() && node.refused_since_ms.is_none()
        };
        let has_enough = pending.is_empty() || stored.len() + outdated_count >= self.settings.replica_acks.max(1);
        if !own.is_best_of(&stored) {
            Verdict::Behind
        } else if !has_enough || self.has_just_started() && self.nodes().any(is_awaited) {
            Verdict::Undecided
        } else {
            Verdict::Proven
        }
    }

    /// Returns true until one node timeout has passed since the start of this node.
    pub(super) fn has_just_started(&self) -> bool {
        !self.has_started() || self.environment.now_ms < self.started_ms + self.settings.node_timeout_ms
    }

    /// Returns what a member has claimed since it knows `set`.
    fn claim_of(&self, member: &NodeId, set: &InSyncSet) -> &DataClaim {
        let Some(node) = self.find(member).map(|key| self.node(key)) else {
            // An old nodes.conf can lack a member. Gossip then brings this member, unless it was removed.
            let may_appear = self.has_just_started() && !self.forgotten.contains_key(member);
            return if may_appear { &DataClaim::Pending } else { &DataClaim::NoPosition };
        };
        let has_left = node.product.is_some() && node.shard_id != set.shard_id;
        match node.data_claim.as_deref() {
            Some(received) if received.set == Some(set.version) => &received.claim,
            _ if has_left || node.runs_other_product() => &DataClaim::NoPosition,
            _ => &DataClaim::Pending,
        }
    }

    /// Returns true if this replica should let another replica with more data take over first. This applies only
    /// without `replica-acks`, and only if this replica has not synced since its start.
    pub(super) fn expects_better_claim(&self, primary: NodeKey) -> bool {
        let silent_since_ms = self.node(primary).data_received_ms.max(self.started_ms);
        let has_time =
            self.environment.now_ms < silent_since_ms + BETTER_REPLICA_TIMEOUTS * self.settings.node_timeout_ms;
        if self.has_proven_data() || !has_time {
            return false;
        }
        let own = self.own_claim();
        let is_better = |other: &History| own.history().is_none_or(|own| other.is_ahead_of(own));
        let candidates = self.replicas_of(primary).filter(|(_, node)| node.is_connected && node.is_candidate());
        candidates.filter_map(|(_, node)| node.data_claim.as_ref()?.claim.history()).any(is_better)
    }

    // ---- heartbeats ---------------------------------------------------------------------------------------------

    /// Returns the claim for a heartbeat that carries `sets`. Returns `None` if the receiver does not need the claim.
    pub(super) fn claim_for(&self, receiver: &Node, sets: &[InSyncSet]) -> Option<DataClaim> {
        let is_wanted = self.in_sync_set(self.myself()).is_some() || !self.is_synced();
        let is_in_shard = receiver.runs(Product::Cairn) && receiver.shard_id == self.myself().shard_id;
        (is_wanted && is_in_shard || self.shares_set_with(receiver, sets)).then(|| self.own_claim())
    }

    fn shares_set_with(&self, other: &Node, sets: &[InSyncSet]) -> bool {
        sets.iter().any(|set| set.members.contains(&other.id) && set.members.contains(&self.myself().id))
    }

    /// Stores the claim in a heartbeat of `sender`. It replaces the previous claim of that node.
    pub(super) fn read_data_claim(&mut self, sender: NodeKey, extensions: &Extensions) {
        let (node, sets) = (self.node(sender), &extensions.in_sync_sets);
        let set = sets.iter().filter(|set| set.members.contains(&node.id)).map(|set| set.version).max();
        let claim = extensions.data_claim.clone().map(|claim| Box::new(ReceivedClaim { claim, set }));
        self.node_mut(sender).data_claim = claim;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(points: &[(char, u64)], number: u64) -> StoredClaim {
        let point = |(letter, offset): &(char, u64)| StreamPoint { id: letter.to_string(), offset: *offset };
        let mut earlier: Vec<_> = points.iter().map(point).collect();
        let history = History { end: earlier.pop().unwrap(), earlier };
        StoredClaim { history, stored_set: SetVersion { epoch: 1, number } }
    }

    #[test]
    fn the_best_claim_has_the_latest_history() {
        for (better, worse) in [
            (claim(&[('a', 200)], 1), claim(&[('a', 100)], 2)),
            (claim(&[('a', 100), ('b', 150)], 1), claim(&[('a', 100)], 1)),
            // The old primary has writes that a failover has discarded.
            (claim(&[('a', 100), ('b', 150)], 2), claim(&[('a', 900)], 1)),
            // The offsets have begun again.
            (claim(&[('b', 10)], 2), claim(&[('a', 900)], 1)),
        ] {
            assert!(better.is_best_of(&[&worse]) && !worse.is_best_of(&[&better]), "{better:?} {worse:?}");
        }
        let (one, same) = (claim(&[('a', 100)], 1), claim(&[('a', 100), ('b', 100)], 2));
        assert!(one.is_best_of(&[&same]) && same.is_best_of(&[&one]));
    }
}
