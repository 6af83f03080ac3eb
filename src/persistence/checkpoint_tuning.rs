//! Decides when a checkpoint starts, how much CPU it uses, and how much writes are delayed. One function computes all
//! of this from the state of the log, so that the decisions fit together.
//!
//! ```text
//! bytes to move to the slot logs:  0 ... start_bytes: a checkpoint starts ... 4 * start_bytes: writes are delayed
//! CPU share of the checkpoint:     12% ............................ more and more ............. 100%
//! ```
//! If the disk has little free space, all of this happens earlier.
//!
//! Checkpoints are most of the CPU time that the log adds to a SET, because they read each record in random order.
//! Larger checkpoints cost less for each record, because more records are superseded. A small constant CPU share delays
//! clients less than a large share for a short time. Even a small checkpoint writes a page in most slot logs, which is
//! up to 64 MiB. So a light load gets no earlier checkpoints than a heavy one.

use super::write_activity::WriteActivity;
use crate::config::Config;
use crate::engine::persistence_state::{LogStatus, SCARCE_BYTES_MIN};
use crate::log::space::SCARCE_BYTES;

/// A checkpoint starts when the journal has this size, in percent of the live data.
const JOURNAL_PERCENT: u64 = 30;
/// After the writes have ended, a checkpoint starts if the journal has this size. Then the log uses little extra space on
/// the disk, and the next start of the server is fast.
pub(super) const SILENT_START_BYTES: u64 = 4 << 20;
/// A checkpoint starts when the journal uses this share of its available space, in percent. The remaining space is
/// needed during the checkpoint: the checkpoint writes the changes again before it frees the journal, and clients
/// continue to write.
const DISK_PERCENT: u64 = 25;
/// Minimum free space that the tablespace keeps while there are many writes. Compaction needs space for new data before
/// it can free the old data.
const KEPT_FREE_BYTES_MIN: u64 = 96 << 20;
/// CPU share of a checkpoint that is on time, in percent. If the checkpoint falls behind, the share first grows slowly,
/// because a steady share gives steady latencies. It is 100% when writes are delayed.
const CPU_PERCENT_MIN: u64 = 12;
/// Writes are delayed when the journal is this many times larger than `start_bytes`.
const THROTTLE_MULTIPLE: u64 = 4;
/// Minimum journal size for delaying writes because a checkpoint is behind. A smaller journal is moved quickly.
const THROTTLE_BYTES_MIN: u64 = 32 << 20;
const WRITE_DELAY_MS_MAX: u64 = 100;

/// Settings for checkpoints, the disk space of the log, and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointTuning {
    /// A checkpoint starts when more journal bytes than this wait to be moved to the slot logs.
    pub start_bytes: u64,
    /// CPU share of a checkpoint, in percent of one CPU.
    pub cpu_percent: u64,
    /// Longest delay of a write command. See `PersistenceState::schedule_write`.
    pub write_delay_ms: u64,
    /// Free space that the tablespace keeps for the next compaction.
    pub kept_free_bytes: u64,
    /// True if the journal keeps released segment files to use them again.
    pub keep_spare_files: bool,
}

/// Returns the number of threads that help a checkpoint. It gets help only if a whole core is too little. On a nearly
/// full disk it gets none, because helpers can delay the reuse of space.
pub(super) fn helper_count(cpu_percent: u64, workers: usize, free_bytes: u64) -> usize {
    if cpu_percent == 100 && workers >= 4 && free_bytes >= SCARCE_BYTES { (workers / 2).min(8) } else { 0 }
}

impl CheckpointTuning {
    /// Computes the settings.
    pub fn of(status: &LogStatus, config: &Config, activity: WriteActivity) -> CheckpointTuning {
        let due_bytes = status.checkpoint_due_bytes;
        let wanted_bytes = (status.live_bytes * JOURNAL_PERCENT / 100).max(config.log_checkpoint_bytes);
        let disk_bytes = due_bytes.saturating_add(status.free_bytes) / 100 * DISK_PERCENT;
        let start_bytes = wanted_bytes.min(disk_bytes.max(SCARCE_BYTES_MIN)).max(1);

        let limit = (start_bytes * THROTTLE_MULTIPLE).max(THROTTLE_BYTES_MIN);
        let behind_ms = due_bytes.saturating_sub(limit) * WRITE_DELAY_MS_MAX / limit;
        // A checkpoint may need as much free space as the size of the journal. With less free space, the journal stops
        // accepting writes. Slow down writes before that point, unless the journal is too small for this to help.
        let missing_bytes = due_bytes.saturating_sub((status.free_bytes / 2).max(SCARCE_BYTES_MIN));
        let scarce_ms = missing_bytes * WRITE_DELAY_MS_MAX / due_bytes.max(1);
        let behind_percent = match missing_bytes {
            0 => (due_bytes.saturating_sub(start_bytes) * 100 / start_bytes).min(1000),
            _ => 1000,
        };
        let is_disk_low = status.free_bytes < SCARCE_BYTES;
        let (is_busy, has_ended) = (activity == WriteActivity::Heavy, activity == WriteActivity::Ended);
        CheckpointTuning {
            start_bytes: if has_ended { start_bytes.min(SILENT_START_BYTES) } else { start_bytes },
            cpu_percent: (CPU_PERCENT_MIN + behind_percent * (360 + behind_percent) / 2000).min(100),
            write_delay_ms: behind_ms.max(scarce_ms).min(WRITE_DELAY_MS_MAX),
            kept_free_bytes: match (is_disk_low, is_busy) {
                (true, _) => 0,
                (false, false) => status.live_bytes / 16,
                (false, true) => (status.live_bytes / 8).max(KEPT_FREE_BYTES_MIN),
            },
            keep_spare_files: is_busy && !is_disk_low,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn tuning(due_bytes: u64, live_bytes: u64, free_bytes: u64) -> CheckpointTuning {
        let status = LogStatus { checkpoint_due_bytes: due_bytes, live_bytes, free_bytes, ..LogStatus::default() };
        CheckpointTuning::of(&status, &Config::default(), WriteActivity::Heavy)
    }

    #[test]
    fn writes_are_only_delayed_during_checkpoints() {
        for due in 0..400 {
            for free in [0, 1, 10, 50, 100, 300, 1000, 100_000] {
                for live in [0, 2, 100, 5000] {
                    let tuned = tuning(due * 8 * MB, live * MB, free * MB);
                    let is_checkpoint_due = due * 8 * MB > tuned.start_bytes;
                    assert!(tuned.write_delay_ms == 0 || is_checkpoint_due, "{due} {free} {live}: {tuned:?}");
                    assert!(tuned.write_delay_ms < 100 || tuned.cpu_percent == 100, "{tuned:?}");
                }
            }
        }
    }

    #[test]
    fn on_a_small_disk_checkpoints_start_before_it_is_full() {
        assert_eq!(tuning(0, 2 * MB, 100_000 * MB).start_bytes, Config::default().log_checkpoint_bytes);
        // The disk has 200 MB. The journal, and the same size again for the checkpoint, must fit.
        assert!(tuning(60 * MB, 2 * MB, 140 * MB).start_bytes <= 50 * MB);
        assert_eq!(tuning(60 * MB, 2 * MB, 140 * MB).write_delay_ms, 0);
        assert!(tuning(120 * MB, 2 * MB, 80 * MB).write_delay_ms > 0);
        // Other files fill the disk. There is little to move to the slot logs, so writes are not delayed.
        assert_eq!(tuning(MB / 2, 500 * MB, 0).write_delay_ms, 0);
        assert_eq!(tuning(0, 500 * MB, 0).kept_free_bytes, 0);
    }
}
