//! The replica's side of replication: the role of this server, and the state of the link to its primary.
//!
//! ```text
//!                                              +-- the primary continues the stream --+
//!                                              |                                      v
//! REPLICAOF --> Connect --> Connecting --> Handshake --> Sync (full, or rewind) --> Connected
//!                  ^            |              |           |                          |
//!                  +------------+--------------+-----------+ the attempt fails        |
//!                  +------------------------------------------ the link is lost ------+
//! ```
//! Each change of the role begins a new *generation*, with a new link. An attempt of an earlier generation cannot
//! change this link. `replica.rs` has the handshake, and `incoming_sync.rs` has the full sync.
//!
//! After a command of the primary has failed, the link can stay in the state `Connect`: see [`LinkFault::Stopped`].

use std::time::Duration;

use super::link_error::LinkError;
use super::sync_retry::{SyncFault, SyncPause};
use super::takeover::{Gap, Obstacle};
use crate::config::Config;
use crate::config::choices::PropagationError;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryAddress {
    pub host: String,
    pub port: u16,
}

impl From<(String, u16)> for PrimaryAddress {
    fn from((host, port): (String, u16)) -> PrimaryAddress {
        PrimaryAddress { host, port }
    }
}

/// State of the link to the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    /// Waits until the next attempt to connect.
    #[default]
    Connect,
    Connecting,
    Handshake,
    /// Receives or loads data of the primary, in a full sync or a rewind.
    Sync(IncomingSyncProgress),
    /// Receives the replication stream.
    Connected,
}

impl LinkState {
    /// Returns the word that ROLE shows.
    pub fn name(self) -> &'static str {
        match self {
            LinkState::Connect => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Handshake => "handshake",
            LinkState::Sync(_) => "sync",
            LinkState::Connected => "connected",
        }
    }
}

/// Progress of a full sync from the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IncomingSyncProgress {
    /// Size of the data set. `None` if the primary did not send the size. Then a delimiter ends the data set.
    pub total_bytes: Option<u64>,
    pub read_bytes: u64,
    pub last_read_ms: u64,
}

/// Origin of the data set of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShardData {
    /// The data set is empty, incomplete or belongs to another shard.
    #[default]
    Missing,
    /// The data set belongs to this shard, but has no position in the stream of the primary. It comes from an earlier
    /// primary, or this process has loaded it from its disk.
    Earlier,
    /// This process has completed a sync with the primary. The link may be down now.
    Synced,
}

/// How the last connection to the primary has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkEnd {
    /// The replica has run all commands that the primary wrote to the socket. This needs an ack socket.
    Drained,
    /// The replica may have dropped commands, or it has not lost a connection since its last sync.
    #[default]
    Unknown,
}

/// The reason why a replica does not receive the changes of its primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// A command has failed. The replica does not connect again by itself.
    Stopped(String),
    /// The last attempt has failed. The replica tries again.
    Retrying(String),
}

/// Statistics of the link to one primary, for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkStatistics {
    /// Number of attempts to connect.
    pub attempts: u64,
    /// Number of attempts since the last loss of a connection.
    pub recent_attempts: u64,
    /// Time at which the last sync has ended.
    pub up_since_ms: u64,
    /// Duration of all periods without a connection that have ended.
    pub down_ms: u64,
}

/// The status of a replica for INFO, ROLE and the cluster. All times are values of `clock::steady_ms`.
#[derive(Clone, Debug, Default)]
pub struct ReplicaStatus {
    pub primary: PrimaryAddress,
    pub link_state: LinkState,
    /// Time at which the link was lost or the primary was set. Only valid while there is no link.
    pub down_since_ms: u64,
    /// Time at which data last arrived from the primary. 0 before the first link.
    pub last_received_ms: u64,
    /// Bytes of the replication stream that have arrived, but whose commands have not run yet.
    pub unapplied_bytes: u64,
    pub data: ShardData,
    pub link_end: LinkEnd,
    pub statistics: LinkStatistics,
}

/// The link to one primary. `C` is the handle of a connection.
#[derive(Debug)]
pub struct LinkToPrimary<C> {
    primary: PrimaryAddress,
    state: LinkState,
    /// The connection on which the primary sends its stream. `None` unless the state is `Connected`.
    connection: Option<C>,
    down_since_ms: u64,
    /// Time of the last data on the previous connection. A broken connection can stay open for long after this time.
    last_received_ms: u64,
    data: ShardData,
    end: LinkEnd,
    fault: Option<LinkFault>,
    /// The pause after the last failed full sync, with its start. A sync that succeeds removes it.
    pause: Option<(SyncPause, u64)>,
    /// The pause before the last full sync that a write of the primary has caused. A sync does not remove it, because
    /// the next such write may follow at once.
    repair_pause: Option<SyncPause>,
    gap: Gap,
    /// The end of the stream of the primary in the last handshake, or 0 if it is unknown.
    primary_offset: u64,
    /// True if the data set comes from the server at this address.
    has_followed: bool,
    statistics: LinkStatistics,
}

impl<C> LinkToPrimary<C> {
    fn new(primary: PrimaryAddress, now_ms: u64) -> LinkToPrimary<C> {
        LinkToPrimary {
            primary,
            state: LinkState::Connect,
            connection: None,
            down_since_ms: now_ms,
            last_received_ms: 0,
            data: ShardData::Missing,
            end: LinkEnd::Unknown,
            fault: None,
            pause: None,
            repair_pause: None,
            gap: Gap::None,
            primary_offset: 0,
            has_followed: false,
            statistics: LinkStatistics::default(),
        }
    }

    pub fn primary(&self) -> &PrimaryAddress {
        &self.primary
    }

    pub fn connection(&self) -> Option<&C> {
        self.connection.as_ref()
    }

    pub fn fault(&self) -> Option<&LinkFault> {
        self.fault.as_ref()
    }

    pub fn gap(&self) -> Gap {
        self.gap
    }

    pub fn open_gap(&mut self, reason: Obstacle) {
        self.gap.open(reason);
    }

    /// Returns true if the position of this replica comes from the server at this address.
    pub fn has_followed(&self) -> bool {
        self.has_followed && !matches!(self.gap, Gap::Open(Obstacle::NoPosition | Obstacle::FailedCommand))
    }

    /// Records that the start has found the position of the data set.
    pub fn on_position_loaded(&mut self) {
        (self.gap, self.has_followed) = (Gap::Open(Obstacle::StoredPosition), true);
    }

    /// Returns the status. If a connection exists, the caller must update `last_received_ms` and `unapplied_bytes`.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            primary: self.primary.clone(),
            link_state: self.state,
            down_since_ms: self.down_since_ms,
            last_received_ms: self.last_received_ms,
            unapplied_bytes: 0,
            data: self.data,
            link_end: self.end,
            statistics: self.statistics,
        }
    }

    fn enter(&mut self, state: LinkState) {
        assert_eq!(state == LinkState::Connected, self.connection.is_some(), "{:?} --> {state:?}", self.state);
        self.state = state;
    }

    /// Returns the pause that must be over before the next attempt, and the time since it began.
    pub fn pause(&self, now_ms: u64) -> Option<(SyncPause, Duration)> {
        self.pause.map(|(pause, since_ms)| (pause, Duration::from_millis(now_ms.saturating_sub(since_ms))))
    }

    /// Returns true if a failed command forbids the next attempt.
    pub fn must_stay_down(&self, config: &Config) -> bool {
        matches!(self.fault, Some(LinkFault::Stopped(_)))
            && config.propagation_error_behavior != PropagationError::Ignore
    }

    pub fn begin_attempt(&mut self) {
        if let Some((pause, _)) = &mut self.pause {
            pause.end();
        }
        self.statistics.attempts += 1;
        self.statistics.recent_attempts += 1;
        self.enter(LinkState::Connecting);
    }

    /// `offset` is the end of the stream of this replica.
    pub fn begin_handshake(&mut self, offset: u64) {
        assert_eq!(self.state, LinkState::Connecting);
        self.gap.settle(offset);
        self.enter(LinkState::Handshake);
    }

    /// Records the end of the stream of the primary, or 0 if the primary has not told it.
    pub fn end_handshake(&mut self, primary_offset: u64) {
        self.primary_offset = primary_offset;
    }

    /// Begins a full sync or a rewind, or stores its progress.
    pub fn on_sync_progress(&mut self, progress: IncomingSyncProgress) {
        assert!(matches!(self.state, LinkState::Handshake | LinkState::Sync(_)), "{:?}", self.state);
        self.enter(LinkState::Sync(progress));
    }

    /// Ends an attempt that has failed. Returns the text for the server log. `free_bytes` is the free disk space.
    pub fn on_failure(&mut self, error: &LinkError, now_ms: u64, free_bytes: u64) -> String {
        let mut text = error.to_string();
        if let Some(fault) = error.sync_fault() {
            let pause = SyncPause::after(fault, self.pause.map(|(previous, _)| previous), free_bytes);
            text += &format!(". The next full sync starts within {} seconds.", pause.length.as_secs());
            self.pause = Some((pause, now_ms));
            self.gap.open(Obstacle::MissedWrites);
        }
        self.fault = Some(LinkFault::Retrying(text.clone()));
        self.enter(LinkState::Connect);
        text
    }

    /// Ends an attempt that has succeeded. The data set is now at a position in the stream of the primary.
    pub fn on_synced(&mut self, connection: C, now_ms: u64) {
        assert!(self.connection.replace(connection).is_none(), "a replica has one link");
        (self.data, self.end, self.fault, self.pause) = (ShardData::Synced, LinkEnd::Unknown, None, None);
        self.gap.on_synced(self.primary_offset);
        self.has_followed = true;
        self.statistics.up_since_ms = now_ms;
        self.statistics.down_ms += now_ms.saturating_sub(self.down_since_ms);
        self.enter(LinkState::Connected);
    }

    /// Stores the reason why this replica closes its connection.
    pub fn on_fault(&mut self, fault: LinkFault) {
        self.gap.open(match fault {
            LinkFault::Stopped(_) => Obstacle::FailedCommand,
            LinkFault::Retrying(_) => Obstacle::MissedWrites,
        });
        self.fault = Some(fault);
    }

    /// Starts the pause before a full sync that a write of the primary has caused.
    pub fn pause_before_repair(&mut self, now_ms: u64) {
        // Free disk space does not end this pause.
        let pause = SyncPause::after(SyncFault::NotLoaded, self.repair_pause, u64::MAX);
        (self.pause, self.repair_pause) = (Some((pause, now_ms)), Some(pause));
    }

    pub fn on_lost(&mut self, end: LinkEnd, last_received_ms: u64, now_ms: u64) {
        assert!(self.connection.take().is_some(), "only a connection can be lost");
        (self.end, self.last_received_ms, self.down_since_ms) = (end, last_received_ms, now_ms);
        self.statistics.recent_attempts = 0;
        self.enter(LinkState::Connect);
    }

    /// Records that the new primary is in the same shard as the old primary. `before` is the status before the change.
    pub fn keep_earlier_data(&mut self, before: &ReplicaStatus) {
        // A partial sync with the new primary may be complete already.
        if self.data != ShardData::Synced {
            self.data = if before.data == ShardData::Missing { ShardData::Missing } else { ShardData::Earlier };
            self.last_received_ms = before.last_received_ms;
        }
    }

    /// Records that the data set on the disk belongs to the shard of this replica.
    pub fn keep_loaded_data(&mut self) {
        self.data = ShardData::Earlier;
    }

    /// Records that the data set is removed, or is incomplete for a while.
    pub fn on_data_lost(&mut self) {
        self.data = ShardData::Missing;
        self.gap.open(Obstacle::NoPosition);
    }
}

/// The role of this server. It is a replica if it has a link, and a primary otherwise.
#[derive(Debug)]
pub struct Role<C> {
    generation: u64,
    link: Option<LinkToPrimary<C>>,
}

impl<C> Default for Role<C> {
    fn default() -> Role<C> {
        Role { generation: 0, link: None }
    }
}

impl<C> Role<C> {
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn link(&self) -> Option<&LinkToPrimary<C>> {
        self.link.as_ref()
    }

    pub fn link_mut(&mut self) -> Option<&mut LinkToPrimary<C>> {
        self.link.as_mut()
    }

    /// Returns the link, unless the role has changed after `generation`.
    pub fn link_of(&mut self, generation: u64) -> Option<&mut LinkToPrimary<C>> {
        self.link.as_mut().filter(|_| self.generation == generation)
    }

    /// Follows a new primary, or none. Returns the connection to the previous primary, which the caller must close.
    pub fn change(&mut self, primary: Option<PrimaryAddress>, now_ms: u64) -> Option<C> {
        self.generation += 1;
        let gap = self.link.as_ref().map_or(Gap::None, |link| link.gap);
        let link = primary.map(|primary| LinkToPrimary { gap, ..LinkToPrimary::new(primary, now_ms) });
        std::mem::replace(&mut self.link, link)?.connection
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::incoming_sync::SyncError;

    fn link() -> LinkToPrimary<&'static str> {
        LinkToPrimary::new(PrimaryAddress::default(), 10)
    }

    #[test]
    fn a_link_passes_through_its_states() {
        let mut link = link();
        link.begin_attempt();
        assert_eq!(link.on_failure(&LinkError::ConnectTimeout, 20, 0), "Timeout connecting");
        assert_eq!((link.state, link.status().down_since_ms, link.pause(20)), (LinkState::Connect, 10, None));
        link.begin_attempt();
        link.begin_handshake(0);
        link.on_sync_progress(IncomingSyncProgress::default());
        assert_eq!((link.state.name(), link.data, link.fault().is_some()), ("sync", ShardData::Missing, true));
        link.on_synced("socket", 25);
        assert_eq!((link.state, link.data, link.fault()), (LinkState::Connected, ShardData::Synced, None));
        link.on_lost(LinkEnd::Drained, 30, 40);
        let ReplicaStatus { link_state, last_received_ms, down_since_ms, data, .. } = link.status();
        assert_eq!(
            (link_state, last_received_ms, down_since_ms, data),
            (LinkState::Connect, 30, 40, ShardData::Synced)
        );
        assert_eq!(link.status().link_end, LinkEnd::Drained);
        link.begin_attempt();
        link.on_synced("socket", 47);
        assert_eq!(link.status().link_end, LinkEnd::Unknown);
        assert_eq!(link.statistics, LinkStatistics { attempts: 3, recent_attempts: 1, up_since_ms: 47, down_ms: 22 });
    }

    #[test]
    fn pauses_grow_until_a_sync_succeeds() {
        let mut link = link();
        let fail = |link: &mut LinkToPrimary<_>, error| {
            link.begin_attempt();
            link.on_failure(&error, 1000, 0);
            let (pause, elapsed) = link.pause(1500).unwrap();
            (!pause.is_over(elapsed, 0)).then_some(pause.length.as_secs())
        };
        let invalid = || LinkError::Load(SyncError::Invalid("damaged".into()));
        assert_eq!(
            [invalid(), LinkError::Closed, invalid()].map(|error| fail(&mut link, error)),
            [Some(2), None, Some(4)]
        );
        link.on_synced("socket", 25);
        link.on_lost(LinkEnd::Unknown, 0, 0);
        assert_eq!(fail(&mut link, invalid()), Some(2));
    }

    #[test]
    fn pauses_before_repairs_grow_although_each_sync_succeeds() {
        let mut link = link();
        let lengths = [(); 3].map(|()| {
            link.begin_attempt();
            link.on_synced("socket", 25);
            link.pause_before_repair(30);
            link.on_lost(LinkEnd::Unknown, 30, 30);
            let (pause, elapsed) = link.pause(40).unwrap();
            assert!(!pause.is_over(elapsed, 1 << 40));
            pause.length.as_secs()
        });
        assert_eq!(lengths, [2, 4, 8]);
    }

    #[test]
    fn a_failed_command_keeps_the_link_down_unless_errors_are_ignored() {
        let config = |propagation_error_behavior| Config { propagation_error_behavior, ..Config::default() };
        let mut link = link();
        link.on_fault(LinkFault::Retrying(String::new()));
        assert!(!link.must_stay_down(&config(PropagationError::Stop)));
        link.on_fault(LinkFault::Stopped(String::new()));
        assert!(link.must_stay_down(&config(PropagationError::Stop)));
        assert!(!link.must_stay_down(&config(PropagationError::Ignore)));
    }

    #[test]
    fn a_stopped_replica_lacks_writes_until_it_has_caught_up_with_any_primary() {
        let mut role = Role::default();
        role.change(Some(PrimaryAddress::default()), 0);
        role.link_mut().unwrap().on_fault(LinkFault::Stopped(String::new()));
        role.change(Some(PrimaryAddress::default()), 0);
        let link = role.link_mut().unwrap();
        link.begin_attempt();
        link.on_failure(&LinkError::ConnectTimeout, 0, 0);
        assert_eq!(link.gap().obstacle(50), Some(Obstacle::FailedCommand));
        link.end_handshake(100);
        link.on_synced("socket", 25);
        assert_eq!([99, 100].map(|offset| link.gap().obstacle(offset)), [Some(Obstacle::MissedWrites), None]);
    }

    #[test]
    fn a_new_role_ends_the_link() {
        let mut role = Role::default();
        assert_eq!(role.change(Some(PrimaryAddress::default()), 0), None);
        let generation = role.generation();
        role.link_of(generation).unwrap().on_synced("socket", 25);
        assert_eq!(role.change(Some(PrimaryAddress::default()), 0), Some("socket"));
        assert!(role.link_of(generation).is_none() && role.link().unwrap().data == ShardData::Missing);
        assert!(role.change(None, 0).is_none() && role.link().is_none());
    }

    #[test]
    #[should_panic(expected = "Connected --> Connecting")]
    fn no_attempt_begins_while_the_link_is_up() {
        let mut link = link();
        link.on_synced("socket", 25);
        link.begin_attempt();
    }
}
