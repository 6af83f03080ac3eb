//! The progress of one replica, as its primary sees it: the state, the acknowledged offsets and their time.
//!
//! ```text
//! full sync --> WaitBgsave --> SendBulk --> Online <-- partial sync
//! ```
//! The state only advances, and the offsets only increase. A new connection of the same server is a new replica. All
//! times are values of `clock::steady_ms`.

use super::primary::has_timed_out;
use super::psync::SyncCommand;
use crate::config::Config;
use crate::config::special_values::OutputBufferLimit;

/// State of a replica, as INFO shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// Waits for the data set of its full sync.
    #[default]
    WaitBgsave,
    /// Receives the data set.
    SendBulk,
    /// Receives the replication stream.
    Online,
}

impl ReplicaState {
    /// Returns the word that INFO shows.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::WaitBgsave => "wait_bgsave",
            ReplicaState::SendBulk => "send_bulk",
            ReplicaState::Online => "online",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaProgress {
    state: ReplicaState,
    command: SyncCommand,
    /// `None` before the first acknowledgement.
    acked_offset: Option<u64>,
    /// Offset up to which the replica has the stream on its disk.
    durable_offset: u64,
    /// Time of the last acknowledgement, empty line or change of state.
    last_change_ms: u64,
}

impl ReplicaProgress {
    pub fn full_sync(command: SyncCommand, now_ms: u64) -> ReplicaProgress {
        ReplicaProgress { command, last_change_ms: now_ms, ..ReplicaProgress::default() }
    }

    /// Returns the progress of a replica that continues at `offset`. Its request counts as an acknowledgement.
    pub fn partial_sync(offset: u64, now_ms: u64) -> ReplicaProgress {
        let start = ReplicaProgress::full_sync(SyncCommand::Psync, now_ms);
        ReplicaProgress { state: ReplicaState::Online, acked_offset: Some(offset), ..start }
    }

    pub fn advance(&mut self, state: ReplicaState, now_ms: u64) {
        assert!(state >= self.state, "{:?} --> {state:?}", self.state);
        if state > self.state {
            (self.state, self.last_change_ms) = (state, now_ms);
        }
    }

    pub fn on_ack(&mut self, offset: u64, durable_offset: Option<u64>, now_ms: u64) {
        self.acked_offset = self.acked_offset.max(Some(offset));
        self.durable_offset = self.durable_offset.max(durable_offset.unwrap_or(0));
        self.last_change_ms = now_ms;
    }

    /// Delays the timeout. A replica sends empty lines while it loads a full sync.
    pub fn on_empty_line(&mut self, now_ms: u64) {
        self.last_change_ms = now_ms;
    }

    pub fn state(self) -> ReplicaState {
        self.state
    }

    pub fn is_online(self) -> bool {
        self.state == ReplicaState::Online
    }

    /// Returns the highest acknowledged offset, or `None` before the first acknowledgement.
    pub fn acked_offset(self) -> Option<u64> {
        self.acked_offset
    }

    /// Like [`ReplicaProgress::acked_offset`], but returns `None` until the replica is online.
    pub fn online_offset(self) -> Option<u64> {
        self.acked_offset.filter(|_| self.is_online())
    }

    /// Returns true if the replica counts for a WAIT at this offset.
    pub fn has_offset(self, offset: u64) -> bool {
        self.is_online() && self.acked_offset.unwrap_or(0) >= offset
    }

    /// Returns true if the replica counts for a WAITAOF at this offset.
    pub fn has_durable_offset(self, offset: u64) -> bool {
        self.is_online() && self.durable_offset >= offset && offset > 0
    }

    /// Returns true if the replica sends acknowledgements, but has not sent one for `offset` yet. This includes a
    /// replica that waits for its full sync.
    pub fn lacks(self, offset: u64) -> bool {
        self.command == SyncCommand::Psync && self.acked_offset < Some(offset)
    }

    /// Returns true if the replica will probably acknowledge `offset` soon. This needs an acknowledgement or a
    /// change of state within the last `silence_ms`.
    pub fn is_catching_up(self, offset: u64, now_ms: u64, silence_ms: u64) -> bool {
        self.must_send_acks() && !self.has_offset(offset) && self.idle_ms(now_ms) < silence_ms
    }

    /// Returns the lag that INFO shows: the whole seconds since the last acknowledgement.
    pub fn lag_s(self, now_ms: u64) -> u64 {
        if self.is_online() { self.idle_ms(now_ms) / 1000 } else { 0 }
    }

    /// Returns true if the replica counts for `min-replicas-to-write`.
    pub fn is_good(self, now_ms: u64, lag_max_s: u64) -> bool {
        self.is_online() && self.lag_s(now_ms) <= lag_max_s
    }

    /// Returns true if the primary must close the link, because no acknowledgement has arrived for `repl-timeout`.
    pub fn has_timed_out(self, now_ms: u64, config: &Config) -> bool {
        self.must_send_acks() && has_timed_out(self.idle_ms(now_ms), config)
    }

    fn must_send_acks(self) -> bool {
        self.is_online() && self.command == SyncCommand::Psync
    }

    fn idle_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_change_ms)
    }
}

/// Returns the output limits of a replica, raised to at least the backlog size. A lower limit would be useless: the
/// replica would reconnect and continue with the same lag.
pub fn output_limit(limit: OutputBufferLimit, config: &Config) -> OutputBufferLimit {
    let at_least = |bytes: u64| if bytes == 0 { 0 } else { bytes.max(config.repl_backlog_size) };
    OutputBufferLimit { hard_bytes: at_least(limit.hard_bytes), soft_bytes: at_least(limit.soft_bytes), ..limit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_count_when_the_replica_is_online() {
        let mut progress = ReplicaProgress::full_sync(SyncCommand::Psync, 0);
        assert!(progress.lacks(0) && !progress.has_offset(0) && !progress.is_good(0, 10));
        progress.advance(ReplicaState::SendBulk, 0);
        progress.on_ack(50, None, 0);
        assert!(!progress.lacks(50) && progress.online_offset().is_none() && progress.lag_s(9000) == 0);
        progress.advance(ReplicaState::Online, 1000);
        progress.on_ack(40, Some(20), 6000);
        assert_eq!([50, 51].map(|offset| progress.has_offset(offset)), [true, false]);
        assert_eq!([0, 20, 21].map(|offset| progress.has_durable_offset(offset)), [false, true, false]);
        assert_eq!([16_999, 17_000].map(|now_ms| progress.is_good(now_ms, 10)), [true, false]);
        assert_eq!([6999, 7000].map(|now_ms| progress.is_catching_up(51, now_ms, 1000)), [true, false]);
    }

    #[test]
    fn only_a_replica_that_must_send_acknowledgements_times_out() {
        let config = Config::default();
        let mut progress = ReplicaProgress::partial_sync(7, 1000);
        progress.advance(ReplicaState::Online, 50_000);
        assert_eq!([61_000, 61_001].map(|now_ms| progress.has_timed_out(now_ms, &config)), [false, true]);
        let mut with_sync = ReplicaProgress::full_sync(SyncCommand::Sync, 0);
        with_sync.advance(ReplicaState::Online, 0);
        assert!(!with_sync.has_timed_out(99_000, &config) && !with_sync.lacks(1));
        assert!(!ReplicaProgress::full_sync(SyncCommand::Psync, 0).has_timed_out(99_000, &config));
    }
}
