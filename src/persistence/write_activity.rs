//! Classifies the recent writes to the log, for the decisions in `checkpoint_tuning.rs`.

/// A change of the activity is noticed after this time.
const PERIOD_MS: u64 = 5000;
/// A light load appends at most this much in a period.
const LIGHT_BYTES_MAX: u64 = 4 << 20;
/// After a checkpoint for `Ended`, a pause counts as `Light` for this long. Otherwise each short burst of writes would cause
/// a checkpoint.
const ENDED_INTERVAL_MS_MIN: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteActivity {
    Heavy,
    Light,
    /// There was no write in the last period, and no recent checkpoint for this reason.
    Ended,
}

/// Watches the total of appended bytes. Its times are values of `clock::steady_ms`.
#[derive(Default)]
pub(super) struct ActivityWatch {
    appended_bytes: u64,
    appended_ms: u64,
    /// The total and the time when the load was last heavy.
    heavy_bytes: u64,
    heavy_ms: u64,
    next_end_ms: u64,
}

impl ActivityWatch {
    pub fn update(&mut self, appended_bytes: u64, now_ms: u64) -> WriteActivity {
        if std::mem::replace(&mut self.appended_bytes, appended_bytes) != appended_bytes {
            self.appended_ms = now_ms;
        }
        // The total of a new log begins at 0.
        if appended_bytes.abs_diff(self.heavy_bytes) > LIGHT_BYTES_MAX {
            (self.heavy_bytes, self.heavy_ms) = (appended_bytes, now_ms);
        }
        if now_ms < self.heavy_until_ms() {
            WriteActivity::Heavy
        } else if now_ms < self.ends_ms().max(self.next_end_ms) {
            WriteActivity::Light
        } else {
            WriteActivity::Ended
        }
    }

    /// Returns the time at which the writes so far no longer count as a heavy load.
    pub fn heavy_until_ms(&self) -> u64 {
        self.heavy_ms + PERIOD_MS
    }

    /// Returns the time at which the writes so far count as ended, unless there was a recent checkpoint for this reason.
    pub fn ends_ms(&self) -> u64 {
        self.appended_ms + PERIOD_MS
    }

    /// Records a checkpoint that has run because the writes had ended.
    pub fn note_final_checkpoint(&mut self, now_ms: u64) {
        self.next_end_ms = now_ms + ENDED_INTERVAL_MS_MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_load_never_counts_as_ended() {
        for bytes_per_second in [300, 13_000, 500_000, 5_000_000] {
            let mut watch = ActivityWatch::default();
            for second in 100..2000 {
                assert_ne!(watch.update(second * bytes_per_second, second * 1000), WriteActivity::Ended);
            }
        }
    }

    #[test]
    fn bursts_with_pauses_end_once_in_ten_minutes() {
        let (mut watch, mut ends) = (ActivityWatch::default(), Vec::new());
        for second in 100..1000 {
            if watch.update(second / 20 * 5_000_000, second * 1000) == WriteActivity::Ended {
                watch.note_final_checkpoint(second * 1000);
                ends.push(second);
            }
        }
        assert_eq!(ends, [105, 705]);
    }
}
