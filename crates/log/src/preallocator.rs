//! The preallocator: a thread that keeps disk space ready for every lane, so that appends need not allocate any.
//!
//! It fills the segment of each lane with zeros, up to `preallocate_bytes` after the last record. It also prepares the
//! next segment of each lane: a file with a durable name, whose first part is preallocated. A lane wakes the thread
//! when little space is left. If the disk is full or has an error, the thread tries again within a second,
//! and then every 100 milliseconds. When it succeeds, the journal accepts changes again.
//!
//! The thread has more tasks:
//! - It updates the account of the disk space.
//! - It turns released segments that nobody reads any more into spare files.
//! - It removes written pages from the memory of the process, so that a long journal does not count as its memory.
//! - It lets the system read ahead in written pages. The writer loads its pages one by one.
//! - After a heavy load, it splits the unused zeros into single pages, so that the syncs of a light load write little.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::journal_core::JournalCore;
use super::journal_health::{JournalHealth, is_disk_full};
use super::space::Purpose;
use cairn_base::clock;

/// Time after which the thread runs again. If the journal has not grown meanwhile, the thread then sleeps until it is woken.
const CHECK_PERIOD_MS: u64 = 1000;
/// Delay until the thread retries. Used after an error, and while released segments still have readers.
const RETRY_MS: u64 = 100;
/// If the journal grows at least this fast, writing zeros in advance is cheaper than a page fault for each page.
const FAST_BYTES_PER_MS: u64 = 12_000;
/// Minimum time over which the growth is measured.
const GROWTH_PERIOD_MS: u64 = 100;
/// Time without fast growth after which large zeros are split. Only pages that a sync has written can be split.
const SPLIT_DELAY_MS: u64 = 2000;

/// Wakes and stops the preallocator.
#[derive(Default)]
pub struct PreallocatorSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
}

#[derive(Default)]
struct SignalState {
    is_woken: bool,
    is_stopped: bool,
    /// True while the thread waits without a timeout.
    is_sleeping: bool,
}

impl PreallocatorSignal {
    pub fn wake(&self) {
        let mut state = self.state.lock();
        if !state.is_woken {
            state.is_woken = true;
            self.changed.notify_one();
        }
    }

    pub fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_one();
    }

    /// Makes a sleeping thread continue its regular checks. The caller must first change the state of the journal.
    pub(super) fn end_sleep(&self) {
        if self.is_sleeping() {
            self.changed.notify_one();
        }
    }

    pub(super) fn is_sleeping(&self) -> bool {
        self.state.lock().is_sleeping
    }

    /// Waits until `wake` or `stop` is called, or until the journal refuses changes.
    fn sleep(&self, health: &JournalHealth) {
        let mut state = self.state.lock();
        state.is_sleeping = true;
        self.changed.wait_while(&mut state, |state| !state.is_woken && !state.is_stopped && health.is_running());
        state.is_sleeping = false;
    }

    /// Waits until `wake` or `stop` is called, or until the timeout. Returns false after `stop`.
    fn wait(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.is_woken && !state.is_stopped {
            self.changed.wait_for(&mut state, timeout);
        }
        state.is_woken = false;
        !state.is_stopped
    }
}

/// Runs the preallocator thread.
pub fn run(core: &JournalCore) {
    let (mut last_check, mut checked_bytes) = (None, None);
    // Numbers of the sealed segments whose pages were removed since the last regular check.
    let mut released = Vec::new();
    let (mut measured_at, mut measured_bytes) = (clock::ticks(), 0);
    let mut grown_fast_at = measured_at;
    loop {
        let passed_ms = clock::ticks().nanos_since(measured_at) / 1_000_000;
        if passed_ms >= GROWTH_PERIOD_MS {
            let before = std::mem::replace(&mut measured_bytes, core.appended_bytes());
            let is_fast = measured_bytes - before >= passed_ms * FAST_BYTES_PER_MS;
            measured_at = clock::ticks();
            if core.is_growing_fast.swap(is_fast, Ordering::Relaxed) || is_fast {
                grown_fast_at = measured_at;
            }
        }
        let is_light = measured_at.nanos_since(grown_fast_at) >= SPLIT_DELAY_MS * 1_000_000;
        let is_due = last_check.is_none_or(|at| clock::ticks().nanos_since(at) >= CHECK_PERIOD_MS * 1_000_000);
        if is_due {
            last_check = Some(clock::ticks());
            released.clear();
        }
        // Release the memory pages of a segment as soon as it is sealed, because fast writers fill many segments. The
        // periodic check repeats this for all segments, because a checkpoint loads pages again.
        let mut segments = Vec::new();
        core.for_each_live_segment(|segment| {
            if is_due || segment.is_sealed() && !released.contains(&segment.number()) {
                segments.push(Arc::clone(segment));
            }
        });
        for segment in segments {
            segment.release_pages();
            segment.read_ahead();
            if segment.is_sealed() {
                released.push(segment.number());
            } else if is_light {
                segment.split_large_zeros();
            }
        }
        // The free space is updated each time, because a fast writer can fill a small disk within a second.
        core.update_account();
        let has_readers = core.collect_spare_files();
        let mut filled = preallocate_all(core);
        // If the disk is full, deletes the spare files, because the lanes need the space now.
        if filled.as_ref().is_err_and(is_disk_full) && core.delete_spare_files() {
            filled = preallocate_all(core);
        }
        let has_failed = match filled {
            Ok(()) => {
                core.health.resume();
                false
            }
            Err(error) => {
                core.handle_error("preallocating the journal", &error);
                // The disk may stay full for long. The reserve file is then needed most, but it is optional.
                let _ = core.create_reserve_file(Purpose::Removal);
                true
            }
        };
        let appended_bytes = core.appended_bytes();
        let must_retry = has_readers || has_failed;
        if !must_retry && is_due && checked_bytes.replace(appended_bytes) == Some(appended_bytes) {
            core.preallocator.sleep(&core.health);
        }
        let timeout_ms = if must_retry { RETRY_MS } else { CHECK_PERIOD_MS };
        if !core.preallocator.wait(Duration::from_millis(timeout_ms)) {
            return;
        }
    }
}

fn preallocate_all(core: &JournalCore) -> io::Result<()> {
    if !core.has_started() {
        core.start_lanes()?;
    }
    let ahead_bytes = core.options.preallocate_bytes;
    for lane in &core.lanes {
        let (segment, unfilled, is_next_missing) = lane.0.lock().take_preallocation_work(ahead_bytes);
        let current = core.preallocate(segment.segment_file(), segment.end() + ahead_bytes, Purpose::Write);
        segment.release_pages();
        // Dropped now, because the file of a released segment can only be used again when no thread holds the segment.
        drop(segment);
        let next = match unfilled {
            Some(space) => Some(space),
            None if is_next_missing && current.is_ok() => Some(core.prepare_segment_file(0)?),
            None => None,
        };
        let Some(space) = next else {
            current?;
            continue;
        };
        let filled = core.preallocate(&space, ahead_bytes, Purpose::Write);
        let mut lane = lane.0.lock();
        match lane.next_file {
            None => {
                lane.next_file = Some(space);
                lane.update_headroom(core);
            }
            // The lane has already prepared a next file while this thread worked.
            Some(_) => {
                drop(lane);
                core.return_unused_file(space);
            }
        }
        current.and(filled)?;
    }
    core.create_reserve_file(Purpose::Write)?;
    // The lanes may have their space from a time when the disk had more.
    if core.health.is_running() { Ok(()) } else { core.space.claim(Purpose::Write, 0).map(drop) }
}
