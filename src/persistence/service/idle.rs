//! Lets the thread `persistence` sleep while the server is idle. The background thread wakes it afterwards.

use std::time::Duration;

use super::{PersistenceService, TICK_PERIOD, USAGE_PERIOD_MS};
use crate::base::clock;
use crate::engine::idle::SLEEP_MAX;
use crate::engine::memory::cooling::ImageNeed;
use crate::engine::persistence_state::JobKind;
use crate::persistence::checkpoint_tuning::SILENT_START_BYTES;

/// The ticks continue for this long after a job. They free its disk space, update the status, and retry after an error.
const SETTLE_MS: u64 = 2 * USAGE_PERIOD_MS;
/// Time between two ticks while changed values need a checkpoint.
const IMAGE_TICK_PERIOD: Duration = Duration::from_millis(10);

impl PersistenceService {
    pub(super) fn time_until_tick(&self) -> Duration {
        if ImageNeed::of(&self.engine, &self.engine.config.load()).is_checkpoint_due {
            return IMAGE_TICK_PERIOD;
        } else if !self.engine.idle.is_idle() || self.has_periodic_work() {
            return TICK_PERIOD;
        }
        let save_ms = self.next_save_ms(&self.engine.config.load(), self.unsaved_changes()).unwrap_or(u64::MAX);
        Duration::from_millis(save_ms.saturating_sub(clock::steady_ms())).clamp(TICK_PERIOD, SLEEP_MAX)
    }

    fn has_periodic_work(&self) -> bool {
        let is_saving = self.engine.persistence.is_running(JobKind::Save);
        let has_summary_work = self.log.lock().as_ref().is_some_and(|log| log.has_summary_work());
        let state = self.state.lock();
        let status = &state.log_status;
        let has_long_journal = status.checkpoint_due_bytes > SILENT_START_BYTES;
        let writes_end_ms = if has_long_journal { state.activity.ends_ms() } else { state.activity.heavy_until_ms() };
        let ends_ms = [writes_end_ms, state.saved_ms, state.checkpoint_failed_ms, status.last_checkpoint_ms];
        is_saving
            || has_summary_work
            || state.log_retry_at_ms.is_some()
            || state.waiting_base_ms.is_some()
            || status.stop_reason.is_some()
            || status.write_delay_ms > 0
            || ends_ms.into_iter().any(|end_ms| clock::steady_ms() < end_ms + SETTLE_MS)
    }
}
