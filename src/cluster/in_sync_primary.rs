//! A primary with `replica-acks N` keeps its in-sync set, and decides which replies it may send. See `in_sync_set`.
//!
//! ```text
//!          it keeps up             it has all acknowledged writes      it lags, and N      a majority
//!                                                                      others keep up      confirms this
//! OUTSIDE ------------> JOINING ------------------------------> MEMBER -------------> LEAVING ---------> OUTSIDE
//! ```
//! A reply waits for all joining, member and leaving replicas. So each replica that a majority may elect has the write.
//! The last N replicas never leave the set: no reply is possible without them, and they must stay electable.
//!
//! A new primary takes over the set of the old primary, and the old primary stays a member. So if the new primary fails
//! at once, another member can replace it. A new primary can have writes that were never acknowledged. Therefore it
//! serves no reads before the members have all of its data.

use std::collections::VecDeque;

use super::current_replicas::{AckedLink, LAG_MS_MAX, RETURN_LAG_MS_MAX};
use super::heartbeat::TICK_MS;
use super::in_sync_set::{InSyncSet, SetVersion};
use super::message::HeartbeatKind;
use super::node::Node;
use super::node_id::NodeId;
use super::state::ClusterState;
use super::voters::Voters;

/// Time for which requests wait after an [`AcksPeriod`] begins, or after this node votes for its successor. Later
/// requests get an error.
const WAIT_MS: u64 = 2000;

/// One uninterrupted period in which this process is a primary with `replica-acks`.
#[derive(Clone, Debug, Default)]
pub(super) struct AcksPeriod {
    started_ms: u64,
    /// True if the data of this primary was not proven when the period began. Such a period acknowledges nothing, and
    /// keeps the set as it is. See `data_claims`.
    is_provisional: bool,
    /// End of the replication stream when the period began. `None` until the server reports this offset.
    first_offset: Option<u64>,
    /// Offset up to which replies may be sent. It is never below `first_offset`. `None` while a needed replica has no
    /// link.
    acknowledged_offset: Option<u64>,
    /// The highest value that `acknowledged_offset` has had in this period.
    promised_offset: Option<u64>,
    /// The last set of this period that a majority has confirmed, with the number of its replicas.
    confirmed: Option<(SetVersion, usize)>,
    /// The replicas of the confirmed set and of all later sets.
    electable: Vec<NodeId>,
    joining: Vec<NodeId>,
    /// The offsets that N replicas had at the last ticks, one for each tick. The newest offset is first.
    recent_offsets: VecDeque<u64>,
}

impl AcksPeriod {
    pub fn confirmed_count(&self) -> usize {
        self.confirmed.map_or(0, |(_, count)| count)
    }

    /// Returns the offset that N replicas had `age_ms` ago.
    fn offset_before(&self, age_ms: u64) -> u64 {
        self.recent_offsets.get((age_ms / TICK_MS) as usize).copied().unwrap_or(0)
    }
}

impl ClusterState {
    /// Returns true if this node is a primary that serves keys with `replica-acks`.
    pub(super) fn needs_acks(&self) -> bool {
        self.settings.replica_acks > 0 && self.has_slots_or_imports()
    }

    /// Returns the offset of the replication stream up to which this primary may send replies. Returns `None` on a
    /// replica, without `replica-acks`, and while a needed replica has no link.
    pub fn acknowledged_offset(&self) -> Option<u64> {
        match &self.acks_period {
            Some(period) => period.acknowledged_offset,
            None if self.settings.replica_acks == 0 || self.needs_acks() => None,
            // No replica can replace a primary without slots. So any N replicas are enough.
            None => self.offset_of_enough_replicas(),
        }
    }

    /// Returns the time until which this node may serve reads and writes of its slots.
    pub fn serving_until_ms(&self) -> u64 {
        if self.is_withholding_slots() { 0 } else { self.write_permission_until_ms() }
    }

    /// Returns true if this primary must not serve its slots: its replicas may lack its data or have newer data,
    /// or a replica may have replaced it.
    pub(super) fn is_withholding_slots(&self) -> bool {
        self.needs_acks() && (!self.has_acknowledged() || self.has_open_vote(self.myself())) || self.awaits_successor()
    }

    /// Returns true if the in-sync replicas have all data that this primary had when the period began.
    pub fn has_acknowledged(&self) -> bool {
        self.acks_period.as_ref().is_some_and(|period| period.promised_offset.is_some())
    }

    /// Returns true if [`ClusterState::is_withholding_slots`] will probably end soon.
    pub(super) fn expects_slots(&self, now_ms: u64) -> bool {
        self.acks_period.as_ref().is_some_and(|period| now_ms < period.started_ms.max(self.myself().voted_ms) + WAIT_MS)
    }

    /// Returns false if a majority has confirmed an in-sync set without this node of the shard.
    pub(super) fn is_electable(&self, id: &NodeId) -> bool {
        self.acks_period.as_ref().is_none_or(|period| period.confirmed.is_none() || period.electable.contains(id))
    }

    // ---- the period ---------------------------------------------------------------------------------------------

    /// Begins or ends the period, if the role, the slots or the directive have changed.
    pub(super) fn update_acks_period(&mut self) {
        // A source replaces the stream, so earlier offsets mean nothing afterwards.
        if self.environment.follows_source {
            return self.acks_period = None;
        }
        let has_new_proof =
            self.has_proven_data() && self.acks_period.as_ref().is_some_and(|period| period.is_provisional);
        if !self.needs_acks() || has_new_proof {
            self.acks_period = None;
        }
        let is_turned_off =
            self.settings.replica_acks == 0 && self.has_slots_or_imports() && self.in_sync_set(self.myself()).is_some();
        if is_turned_off || self.acks_period.is_none() && self.needs_acks() {
            let (myself, newest) = (self.myself(), self.newest_set(self.myself()));
            let epoch = match newest {
                Some(set) if set.primary == myself.id => set.version.epoch,
                // Another node has replaced this node. This node will soon become its replica.
                Some(set) if set.version.epoch >= myself.config_epoch => return,
                _ => myself.config_epoch,
            };
            self.begin_acks_period(epoch);
            self.confirm_ownership();
        }
    }

    /// Takes over the set of the shard after a failover. The caller tells the other nodes.
    pub(super) fn inherit_in_sync_set(&mut self) {
        self.complete_own_data();
        self.stored_claim = None;
        let newest = self.newest_set(self.myself());
        if self.needs_acks() || newest.is_some_and(|set| !set.members.is_empty()) {
            self.begin_acks_period(newest.map_or(0, |set| set.version.epoch).max(self.myself().config_epoch));
        }
    }

    /// Announces the newest known set with this node as its primary. Without `replica-acks`, announces an empty set.
    fn begin_acks_period(&mut self, epoch: u64) {
        let id = self.myself().id;
        let known = self.newest_set(self.myself()).into_iter().flat_map(|set| &set.members);
        let replicas: Vec<NodeId> = known.copied().filter(|member| *member != id).collect();
        if self.needs_acks() {
            let (started_ms, is_provisional) = (self.environment.now_ms, !self.has_proven_data());
            self.acks_period = Some(AcksPeriod { started_ms, is_provisional, ..AcksPeriod::default() });
            if !is_provisional || self.in_sync_set(self.myself()).is_none_or(|set| set.primary != id) {
                self.announce_set(epoch, [vec![id], replicas].concat());
            }
        } else {
            self.announce_set(epoch, Vec::new());
        }
    }

    fn announce_set(&mut self, epoch: u64, members: Vec<NodeId>) {
        let myself = self.myself();
        let known = self.newest_set(myself).into_iter().chain(self.in_sync_sets.get(&myself.id));
        // The set of a provisional period must not replace a set that an old nodes.conf lacks.
        let is_provisional = self.acks_period.as_ref().is_some_and(|period| period.is_provisional);
        let lowest = if is_provisional { 1 } else { self.environment.now_ms };
        let number = known.map(|set| set.version.number.saturating_add(1)).fold(lowest, u64::max);
        let version = SetVersion { epoch, number };
        let set = InSyncSet { primary: myself.id, shard_id: myself.shard_id, version, members };
        tracing::info!("The in-sync replicas are now {:?}.", set.replicas().collect::<Vec<_>>());
        if let Some(period) = &mut self.acks_period {
            period.electable.retain(|id| !set.members.contains(id));
            period.electable.extend(set.replicas());
        }
        self.store_set(set);
    }

    /// Returns the running period, if it may acknowledge writes and change the set.
    fn proven_period(&self) -> Option<&AcksPeriod> {
        self.acks_period.as_ref().filter(|period| !period.is_provisional && self.has_proven_data())
    }

    /// Returns the set of the running period.
    pub(super) fn own_set(&self) -> Option<&InSyncSet> {
        self.in_sync_sets.get(&self.myself().id).filter(|_| self.acks_period.is_some())
    }

    // ---- acknowledgements ---------------------------------------------------------------------------------------

    /// Handles an acknowledgement between two ticks. This is cheaper than a step. Returns the new value of
    /// [`ClusterState::acknowledged_offset`]. [`ClusterState::has_acknowledged`] must be true.
    pub fn on_frequent_acknowledgement(&mut self, links: impl Iterator<Item = AckedLink>) -> Option<u64> {
        debug_assert!(self.has_acknowledged(), "the first acknowledgement of a period needs a step");
        self.replica_progress.set_links(links);
        self.advance_acknowledged_offset();
        self.acknowledged_offset()
    }

    /// Handles the server's report of the end of its stream. The server sends the first report after it has stopped
    /// following its old primary.
    pub(super) fn read_written_offset(&mut self, written_offset: u64) {
        if let Some(period) = &mut self.acks_period {
            period.first_offset.get_or_insert(written_offset);
            self.advance_acknowledged_offset();
        }
    }

    fn advance_acknowledged_offset(&mut self) {
        let Some(period) = self.proven_period() else { return };
        let lowest = period.electable.iter().chain(&period.joining).map(|id| self.offset_of(id)).min().flatten();
        let is_enough = period.confirmed_count() >= self.settings.replica_acks;
        let offset = lowest.filter(|lowest| is_enough && period.first_offset.is_some_and(|first| *lowest >= first));
        if let Some(period) = &mut self.acks_period {
            (period.acknowledged_offset, period.promised_offset) = (offset, period.promised_offset.max(offset));
        }
    }

    fn offset_of(&self, replica: &NodeId) -> Option<u64> {
        self.acked_offset(self.node(self.find(replica)?))
    }

    /// Returns the highest offset that N replicas have acknowledged.
    fn offset_of_enough_replicas(&self) -> Option<u64> {
        let mut offsets: Vec<u64> = self.replicas_with_offsets().map(|(_, _, offset)| offset).collect();
        offsets.sort_unstable();
        offsets.len().checked_sub(self.settings.replica_acks).and_then(|at| offsets.get(at).copied())
    }

    // ---- changes of the set -------------------------------------------------------------------------------------

    /// Changes the set if needed, and pings the voters that have not confirmed the set. Called at each tick.
    pub(super) fn update_in_sync_set(&mut self) {
        // The set of an earlier step is on the disk now. If this node is the only voter, this confirms the set.
        self.count_confirmations();
        if let (Some(members), Some(set)) = (self.next_members(), self.own_set()) {
            self.announce_set(set.version.epoch, members);
            self.connected_links(|_, _| true)
                .into_iter()
                .for_each(|link| self.send_heartbeat(link, HeartbeatKind::Ping));
        } else if self.proven_period().is_some() && !self.is_set_confirmed() {
            let links = self.connected_links(|_, node| self.is_voter(node) && node.ping_sent_ms == 0);
            links.into_iter().for_each(|link| self.send_heartbeat(link, HeartbeatKind::Ping));
        }
    }

    /// Updates the joining replicas. Returns the members of the next set, or `None` if they stay the same.
    fn next_members(&mut self) -> Option<Vec<NodeId>> {
        self.acks_period.as_mut()?.joining.clear();
        // A replica lags only if it is behind N other replicas. So if all links are slow, the set stays the same.
        let offset = self.offset_of_enough_replicas()?.min(self.replica_progress.written_offset());
        self.proven_period()?;
        let period = self.acks_period.as_mut()?;
        period.recent_offsets.truncate((LAG_MS_MAX / TICK_MS) as usize);
        period.recent_offsets.push_front(offset);
        let (period, set) = (self.acks_period.as_ref()?, self.own_set()?);
        let promised = Some(period.promised_offset.unwrap_or(period.first_offset?));
        let keeps_up = |id: &NodeId, lag_ms| self.offset_of(id) >= Some(period.offset_before(lag_ms));
        let outside = self.replicas_of(self.myself).map(|(_, node)| node.id).filter(|id| !set.members.contains(id));
        let (entering, joining): (Vec<NodeId>, _) =
            outside.filter(|id| keeps_up(id, RETURN_LAG_MS_MAX)).partition(|id| self.offset_of(id) >= promised);
        let mut replicas: Vec<NodeId> = set.replicas().filter(|id| keeps_up(id, LAG_MS_MAX)).collect();
        if replicas.len() + entering.len() < self.settings.replica_acks {
            replicas = set.replicas().collect();
        }
        let members = [vec![set.primary], replicas, entering].concat();
        let is_changed = members != set.members;
        self.acks_period.as_mut()?.joining = joining;
        is_changed.then_some(members)
    }

    pub(super) fn is_set_confirmed(&self) -> bool {
        let confirmed = self.acks_period.as_ref().and_then(|period| period.confirmed);
        confirmed.zip(self.own_set()).is_some_and(|((version, _), set)| version == set.version)
    }

    /// Marks the set as confirmed if a majority has confirmed it. Replies then stop waiting for the leaving replicas.
    pub(super) fn count_confirmations(&mut self) {
        let is_due = self.proven_period().is_some() && !self.is_set_confirmed() && !self.has_open_vote(self.myself());
        let Some(set) = self.own_set().filter(|_| is_due) else { return };
        if !self.voting.set.sides().all(|side| self.is_confirmed_by(side, set)) {
            return;
        }
        let (version, replicas) = (set.version, set.replicas().collect::<Vec<_>>());
        if let Some(period) = &mut self.acks_period {
            (period.confirmed, period.electable) = (Some((version, replicas.len())), replicas);
        }
        self.advance_acknowledged_offset();
    }

    fn is_confirmed_by(&self, side: &Voters, set: &InSyncSet) -> bool {
        let is_asked = |node: &&Node| side.contains(node) && node.id != set.primary && !node.runs_other_product();
        let voters: Vec<&Node> = self.nodes.values().filter(is_asked).collect();
        let majority = self.majority_of(side) - usize::from(side.contains(self.myself()));
        // At one moment, a majority of the voters must have had both the set and their seats. If a replica replaces
        // such a voter later, this replica gets the set during its election.
        let spans: Vec<_> = voters.iter().filter_map(|node| node.confirmations.span_of(set.version)).collect();
        let needed = if *side == Voters::Primaries { majority.min(voters.len()) } else { majority };
        let is_majority_at = |time_ms: &u64| spans.iter().filter(|span| span.contains(time_ms)).count() >= needed;
        let is_confirmed = needed == 0 || spans.iter().any(|span| is_majority_at(span.start()));
        if is_confirmed && needed < majority && self.shard_count > 0 {
            tracing::warn!("Most primaries do not know replica-acks. They may elect a replica that lacks writes.");
        }
        is_confirmed
    }
}
