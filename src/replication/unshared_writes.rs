//! Decides since when a server can have writes that no other server has, and how long its log must keep them.
//!
//! ```text
//!             it is promoted, or a replica receives its stream
//! no time  ----------------------------------------------------->  a time, which advances while it has a replica
//!    ^------------------------ it syncs with a primary ---------------+
//! ```
//! All times are Unix times in milliseconds.

/// Maximum age of a replica's last acknowledgement. After this time, the replica counts as lost.
pub const ACK_AGE_MAX_S: u64 = 2;
/// Maximum time to notice that the last replica is lost.
const LOSS_DELAY_MS: u64 = (ACK_AGE_MAX_S + 1) * 1000;
/// Minimum time between two writes to the file `loss-notes` that only store a newer [`ReplicatedTime`].
const SAVE_PERIOD_MS: u64 = 1000;
/// Time for which checkpoints keep all changes, after the last replica is lost or the server starts.
const KEEP_CHANGES_MS: u64 = 60_000;

/// The last time at which another server had all writes of this server.
#[derive(Debug, Default)]
pub struct ReplicatedTime {
    time_ms: Option<u64>,
    /// The time from which [`KEEP_CHANGES_MS`] counts.
    keep_since_ms: u64,
    /// The time in the file, and the end of the stream when the file was written.
    saved: (Option<u64>, u64),
    /// True if the file must be written even if the time is unchanged.
    is_file_outdated: bool,
}

impl ReplicatedTime {
    /// Takes the time that an earlier process has stored. Its replicas count as lost.
    pub fn on_start(&mut self, stored_ms: Option<u64>, now_ms: u64) {
        (self.time_ms, self.keep_since_ms) = (stored_ms, now_ms.saturating_sub(LOSS_DELAY_MS));
    }

    /// Notes that another server has all writes up to now.
    pub fn on_replicated(&mut self, now_ms: u64) {
        (self.time_ms, self.keep_since_ms) = (Some(now_ms), now_ms);
    }

    /// Notes that the primary has all writes of this server, or that they are reported as discarded.
    pub fn on_sync(&mut self) {
        self.time_ms = None;
    }

    /// Notes that the server has a new log, which does not have the file `loss-notes` yet.
    pub fn on_new_log(&mut self) {
        self.saved.0 = None;
    }

    /// Returns the time since which other servers may lack the changes of this server. Returns `None` unless this
    /// server was a primary with replicas, or was promoted.
    pub fn unshared_since_ms(&self) -> Option<u64> {
        self.time_ms.map(|time_ms| time_ms.saturating_sub(LOSS_DELAY_MS))
    }

    /// Returns the time of the oldest change that checkpoints must keep, or `u64::MAX` for none.
    pub fn keep_changes_from_ms(&self, now_ms: u64) -> u64 {
        let lost_ms = now_ms.saturating_sub(self.keep_since_ms);
        self.unshared_since_ms().filter(|_| (LOSS_DELAY_MS..KEEP_CHANGES_MS).contains(&lost_ms)).unwrap_or(u64::MAX)
    }

    /// Returns true if the file of a primary with replicas needs a newer time. An idle primary keeps the old time.
    pub fn is_save_due(&self, now_ms: u64, stream_end: u64) -> bool {
        let (saved_ms, saved_end) = self.saved;
        saved_ms.is_none_or(|saved_ms| now_ms.abs_diff(saved_ms) >= SAVE_PERIOD_MS && saved_end != stream_end)
    }

    /// Notes that the file must be written again: its last write has failed, or its other notes have changed.
    pub fn on_outdated_file(&mut self) {
        self.is_file_outdated = true;
    }

    pub fn is_file_outdated(&self) -> bool {
        self.is_file_outdated
    }

    /// Returns the number that the caller must write to the file: the time, or 0 for none. Returns `None` if the file
    /// already has this number.
    pub fn take_unsaved(&mut self, stream_end: u64) -> Option<u64> {
        (std::mem::take(&mut self.is_file_outdated) || self.time_ms != self.saved.0).then(|| {
            self.saved = (self.time_ms, stream_end);
            self.time_ms.unwrap_or(0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_kept_for_a_while_after_the_loss_of_the_replicas_or_a_start() {
        let mut time = ReplicatedTime::default();
        time.on_replicated(100_000);
        assert_eq!(time.keep_changes_from_ms(100_200), u64::MAX);
        assert_eq!(time.keep_changes_from_ms(104_000), 100_000 - LOSS_DELAY_MS);
        assert_eq!(time.keep_changes_from_ms(100_000 + KEEP_CHANGES_MS), u64::MAX);
        time.on_start(Some(100_000), 900_000);
        assert_eq!(time.keep_changes_from_ms(900_000), 100_000 - LOSS_DELAY_MS);
        time.on_sync();
        assert_eq!(time.keep_changes_from_ms(900_000), u64::MAX);
    }

    #[test]
    fn the_time_is_saved_once_a_second_while_the_stream_grows() {
        let mut time = ReplicatedTime::default();
        assert!(time.take_unsaved(7).is_none() && time.is_save_due(5000, 7));
        time.on_replicated(5000);
        assert_eq!([time.take_unsaved(7), time.take_unsaved(7)], [Some(5000), None]);
        let is_due = [(5999, 8), (6000, 7), (6000, 8)].map(|(now_ms, end)| time.is_save_due(now_ms, end));
        assert_eq!(is_due, [false, false, true]);
        time.on_new_log();
        assert_eq!(time.take_unsaved(7), Some(5000));
        time.on_sync();
        assert_eq!(time.take_unsaved(7), Some(0));
        time.on_outdated_file();
        assert_eq!([time.take_unsaved(7), time.take_unsaved(7)], [Some(0), None]);
    }
}
