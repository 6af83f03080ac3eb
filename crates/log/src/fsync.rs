//! Fsync rounds: make appended changes durable.
//!
//! A round reads where each live segment ends, and syncs the files up to there. One round syncs all lanes, because a
//! change can depend on earlier changes in other lanes.
//!
//! A sync locks the pages that it writes. An append to such a page must wait. So the round first writes back all
//! complete chunks of the files. Only the last chunk of a lane is left for the sync, and appends rarely wait.
//!
//! **Tickets.** Rounds have numbers. `last_started` is the number of the last round that started. A thread that has
//! appended a change reads `last_started`. The change is durable when round `last_started + 1` has succeeded. This
//! number is the ticket of the change. Tickets are correct because of the order of these steps:
//! - The thread stores the new end of its segment, and then reads `last_started`.
//! - The round stores `last_started`, and then reads the ends of the segments.
//!
//! The thread and the round both have a sequentially consistent fence between their two steps. So at least one of them
//! sees what the other has stored: either the ticket is for a later round, or the round sees the new end.
//!
//! In the same way, a round checks at its start whether the journal has failed. After a failure, memory can have
//! changes that are missing in the log. So no round succeeds for a ticket that was taken after the failure. A round
//! that already runs may succeed.
//!
//! **`synced` records.** After a round, each lane that has new changes gets a `synced` record, at most once per
//! `fsync_period_ms`. Recovery uses these records to distinguish a torn tail from damage. All changes that a `synced`
//! record covers are durable. All changes on which they depend are durable, too: earlier changes in the lane, and
//! earlier changes of the same slots in other lanes.
//!
//! To guarantee this, a round reads the ends of all lanes twice. One pass could miss a dependency. For example, the
//! round reads the end of lane 1. Then lane 1 gets change A, and lane 2 gets change B, which depends on A. Then the
//! round reads the end of lane 2. This pass includes B but misses A. The second pass includes A. So the round syncs up
//! to the ends of the second pass, and the `synced` records contain the ends of the first pass.
//!
//! **Errors.** After a failed sync, the system may treat pages as written although they are not on the disk. So the
//! journal fails. The exception is a full disk, which refuses changed pages if the file system copies on write. The next
//! rounds then write all records since the last sync again, and check them. No ticket is durable before that.
//!
//! **Policy.** Every policy runs rounds on request. If there are new changes, `Always` and `EverySecond` also run a
//! round once per `fsync_period_ms`. With `Always`, the server requests a round for every write. Without new changes,
//! the thread sleeps until a lane wakes it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering, fence};
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::journal::RECOVERED_GENERATION;
use super::journal_core::JournalCore;
use super::journal_health::{JournalError, JournalHealth, is_disk_full};
use super::replication::{OLD_POSITION_FILE_NAME, POSITION_FILE_NAME};
use super::segment::{PREALLOCATE_STEP_BYTES, Segment, segment_file_name};
use cairn_base::clock::{self, Ticks};

/// Rounds that take at least this long are counted as delayed.
const DELAYED_ROUND_US: u64 = 1_000_000;
/// Time between two rounds in the state `Unwritten`.
const REPAIR_PERIOD: Duration = Duration::from_millis(100);

/// When changes become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FsyncPolicy {
    /// Before the client gets the reply. The server requests a round for every write.
    Always,
    EverySecond,
    /// When the operating system writes the changes to the disk.
    No,
}

/// Statistics since the journal was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FsyncStats {
    pub rounds: u64,
    /// Number of rounds that took at least one second.
    pub delayed_rounds: u64,
    pub last_round_us: u64,
    pub longest_round_us: u64,
    pub total_us: u64,
}

pub struct FsyncRounds {
    last_started: AtomicU64,
    last_durable: AtomicU64,
    policy: AtomicU8,
    state: Mutex<RoundState>,
    /// Wakes the fsync thread.
    round_requested: Condvar,
    /// Wakes threads that wait for a round.
    round_finished: Condvar,
}

#[derive(Default)]
struct RoundState {
    /// The highest round that was requested.
    last_requested: u64,
    wakers: Vec<(u64, Waker)>,
    stats: FsyncStats,
    /// How far each lane was durable when the fsync thread stopped after `close`.
    lane_ends: Vec<SyncedPosition>,
    /// True if a lane got a new change, or the policy has changed, since the fsync thread last checked the lanes.
    must_check_lanes: bool,
    is_closing: bool,
    is_stopped: bool,
}

impl FsyncRounds {
    /// The first round has the number `last + 1`.
    pub fn new(policy: FsyncPolicy, last: u64) -> FsyncRounds {
        FsyncRounds {
            last_started: AtomicU64::new(last),
            last_durable: AtomicU64::new(last),
            policy: AtomicU8::new(policy as u8),
            state: Mutex::default(),
            round_requested: Condvar::new(),
            round_finished: Condvar::new(),
        }
    }

    pub fn policy(&self) -> FsyncPolicy {
        match self.policy.load(Ordering::Relaxed) {
            0 => FsyncPolicy::Always,
            1 => FsyncPolicy::EverySecond,
            _ => FsyncPolicy::No,
        }
    }

    pub fn set_policy(&self, policy: FsyncPolicy) {
        if self.policy.swap(policy as u8, Ordering::Relaxed) != policy as u8 {
            self.wake_idle_thread();
        }
    }

    /// Makes the fsync thread check the lanes when its period has passed. The caller may hold the lock of a lane.
    #[cold]
    pub fn wake_idle_thread(&self) {
        self.state.lock().must_check_lanes = true;
        self.round_requested.notify_one();
    }

    #[inline]
    pub fn ticket(&self) -> u64 {
        fence(Ordering::SeqCst);
        self.last_started.load(Ordering::Relaxed) + 1
    }

    #[inline]
    pub fn last_durable(&self) -> u64 {
        self.last_durable.load(Ordering::Acquire)
    }

    pub fn request_round(&self) {
        let mut state = self.state.lock();
        state.last_requested = state.last_requested.max(self.ticket());
        self.round_requested.notify_one();
    }

    pub fn register_waker(&self, health: &JournalHealth, ticket: u64, waker: &Waker) {
        let mut state = self.state.lock();
        if self.last_durable() >= ticket || health.has_failed() || state.is_stopped {
            drop(state);
            waker.wake_by_ref();
        } else {
            state.wakers.push((ticket, waker.clone()));
        }
    }

    pub fn wait_until_durable(
        &self,
        health: &JournalHealth,
        ticket: u64,
        timeout: Duration,
    ) -> Result<bool, JournalError> {
        let began = clock::ticks();
        let mut state = self.state.lock();
        state.last_requested = state.last_requested.max(ticket.min(self.ticket()));
        self.round_requested.notify_one();
        while self.last_durable() < ticket {
            let passed = Duration::from_nanos(clock::ticks().nanos_since(began));
            let Some(left) = timeout.checked_sub(passed).filter(|left| !left.is_zero()) else { return Ok(false) };
            if health.has_failed() || state.is_stopped {
                return Err(JournalError::Failed);
            } else if health.is_unwritten() {
                return Err(JournalError::Full);
            }
            self.round_finished.wait_for(&mut state, left);
        }
        Ok(true)
    }

    /// Wakes all tasks and threads that wait for a round. They must check again whether the round has succeeded.
    pub fn wake_all(&self) {
        let wakers = std::mem::take(&mut self.state.lock().wakers);
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
        self.round_finished.notify_all();
    }

    pub fn stats(&self) -> FsyncStats {
        self.state.lock().stats
    }

    /// Returns the final durable position of each lane. The result is empty until the fsync thread has stopped after
    /// `close`. It stays empty if the last round failed.
    pub fn lane_ends(&self) -> Vec<SyncedPosition> {
        self.state.lock().lane_ends.clone()
    }

    /// Asks the fsync thread to make all changes durable and to stop.
    pub fn close(&self) {
        self.state.lock().is_closing = true;
        self.round_requested.notify_one();
    }

    /// Asks the fsync thread to stop without a sync.
    pub fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.round_requested.notify_one();
    }

    /// Publishes that round `round` has succeeded, and wakes the tasks and threads that wait for it.
    fn finish_round(&self, round: u64, took_us: u64) {
        self.last_durable.store(round, Ordering::Release);
        let woken: Vec<_> = {
            let mut state = self.state.lock();
            let stats = &mut state.stats;
            stats.rounds += 1;
            stats.delayed_rounds += u64::from(took_us >= DELAYED_ROUND_US);
            stats.last_round_us = took_us;
            stats.longest_round_us = stats.longest_round_us.max(took_us);
            stats.total_us += took_us;
            state.wakers.extract_if(.., |(ticket, _)| *ticket <= round).collect()
        };
        woken.into_iter().for_each(|(_, waker)| waker.wake());
        self.round_finished.notify_all();
    }
}

/// Next task of the fsync thread.
enum FsyncTask {
    Round,
    Close,
    Stop,
}

/// Position up to which a lane is synced: segment number and offset. `synced` records contain it.
pub type SyncedPosition = Option<(u64, usize)>;

/// Runs the fsync thread.
pub fn run(core: &JournalCore) {
    let mut lanes: Vec<SyncedPosition> = vec![None; core.lanes.len()];
    let mut begun = clock::ticks();
    let mut last_marked = begun;
    loop {
        let task = next_task(core, begun);
        if let FsyncTask::Stop = task {
            break;
        }
        begun = clock::ticks();
        match (run_round(core, &mut lanes), &task) {
            (Ok(()), _) => {}
            (Err(JournalError::Full), FsyncTask::Round) => {
                core.fsync_rounds.round_finished.notify_all();
                std::thread::sleep(REPAIR_PERIOD);
                continue;
            }
            (Err(_), _) => {
                core.fail("the disk has no space for the last records");
                break;
            }
        }
        if let FsyncTask::Close = task {
            append_synced_records(core, &lanes);
            if run_round(core, &mut lanes).is_ok() {
                core.fsync_rounds.state.lock().lane_ends = lanes;
            }
            break;
        }
        if begun.nanos_since(last_marked) >= core.options.fsync_period_ms * 1_000_000 {
            last_marked = begun;
            append_synced_records(core, &lanes);
        }
    }
    core.fsync_rounds.state.lock().is_stopped = true;
    core.fsync_rounds.wake_all();
}

fn next_task(core: &JournalCore, begun: Ticks) -> FsyncTask {
    let period_ns = core.options.fsync_period_ms * 1_000_000;
    let rounds = &core.fsync_rounds;
    let mut state = rounds.state.lock();
    loop {
        if state.is_stopped || core.health.has_failed() {
            return FsyncTask::Stop;
        }
        if state.is_closing {
            return FsyncTask::Close;
        }
        if state.last_requested > rounds.last_started.load(Ordering::Relaxed) || core.health.is_unwritten() {
            return FsyncTask::Round;
        }
        let passed_ns = clock::ticks().nanos_since(begun);
        if passed_ns < period_ns {
            rounds.round_requested.wait_for(&mut state, Duration::from_nanos(period_ns - passed_ns));
            continue;
        }
        state.must_check_lanes = false;
        // The locks of lanes must not be taken while `state` is locked.
        drop(state);
        if rounds.policy() != FsyncPolicy::No && core.lanes.iter().any(|lane| lane.0.lock().needs_synced_record) {
            return FsyncTask::Round;
        }
        state = rounds.state.lock();
        let is_requested = state.last_requested > rounds.last_started.load(Ordering::Relaxed);
        if !(state.is_stopped || state.is_closing || state.must_check_lanes || is_requested) {
            rounds.round_requested.wait(&mut state);
        }
    }
}

/// Runs one round. Sets `lanes` to the positions for the next `synced` records.
fn run_round(core: &JournalCore, lanes: &mut [SyncedPosition]) -> Result<(), JournalError> {
    let began = clock::ticks();
    let rounds = &core.fsync_rounds;
    let number = rounds.last_started.load(Ordering::Relaxed) + 1;
    rounds.last_started.store(number, Ordering::Relaxed);
    fence(Ordering::SeqCst);
    if core.health.has_failed() {
        return Err(JournalError::Failed);
    }
    let is_repair = core.health.is_unwritten();
    if is_repair {
        core.health.store_faults.repair(|| write_again(core))?;
    }
    let mut reached = vec![None; lanes.len()];
    core.for_each_live_segment(|segment| {
        if segment.generation() != RECOVERED_GENERATION {
            reached[segment.lane() as usize] = Some((segment.number(), segment.end()));
        }
    });
    let mut dirty: Vec<(Arc<Segment>, usize)> = Vec::new();
    core.for_each_live_segment(|segment| {
        let end = segment.end();
        if segment.synced_end() < end {
            dirty.push((Arc::clone(segment), end));
        }
    });
    for (segment, end) in &dirty {
        let range = chunk_start(segment.synced_end())..chunk_start(*end);
        if let Some(file) = segment.storage_file().filter(|_| !range.is_empty()) {
            file.write_back(range).map_err(|error| report_sync_error(core, segment, &error))?;
        }
    }
    for (segment, end) in &dirty {
        let synced = segment.storage_file().map_or(Ok(()), |file| file.sync());
        synced.map_err(|error| report_sync_error(core, segment, &error))?;
        if core.health.has_lost_stores() {
            return Err(core.handle_lost_stores());
        }
        segment.set_synced_end(*end);
    }
    if is_repair {
        core.health.mark_written();
        core.preallocator.wake();
    }
    lanes.copy_from_slice(&reached);
    rounds.finish_round(number, clock::ticks().nanos_since(began) / 1000);
    Ok(())
}

/// Writes all records again that no sync has made durable.
fn write_again(core: &JournalCore) -> Result<(), JournalError> {
    core.delete_spare_files();
    core.delete_reserve_file();
    if core.health.has_lost_stores() {
        // The lost store may belong to the position in the replication stream. A restart must not trust that file.
        for name in [OLD_POSITION_FILE_NAME, POSITION_FILE_NAME] {
            if core.storage.remove(name).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
                return Err(JournalError::Full);
            }
        }
    }
    for (number, lane) in core.lanes.iter().enumerate() {
        let (_lane, mut segments) = (lane.0.lock(), Vec::new());
        // Recovered segments can have any lane.
        let is_of_lane = |segment: &Segment| segment.lane() as usize % core.lanes.len() == number;
        core.for_each_live_segment(|segment| segments.extend(is_of_lane(segment).then(|| segment.clone())));
        for segment in segments {
            if !segment.write_again().map_err(|_| JournalError::Full)? {
                return Err(core.fail(&format!("{} has lost records", segment_file_name(segment.number()))));
            }
        }
    }
    Ok(())
}

fn report_sync_error(core: &JournalCore, segment: &Segment, error: &io::Error) -> JournalError {
    let why = format!("syncing {}: {error}", segment_file_name(segment.number()));
    if is_disk_full(error) { core.health.mark_unwritten(&why) } else { core.health.fail(&why) }
}

fn chunk_start(offset: usize) -> u64 {
    (offset - offset % PREALLOCATE_STEP_BYTES) as u64
}

fn append_synced_records(core: &JournalCore, lanes: &[SyncedPosition]) {
    for (lane, synced) in core.lanes.iter().zip(lanes) {
        let mut lane = lane.0.lock();
        if let (true, Some((number, offset))) = (lane.needs_synced_record, *synced) {
            lane.append_synced_record(number, offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::JournalOptions;
    use super::super::preallocator::PreallocatorSignal;
    use super::super::simulated_disk::SimulatedDisk;
    use super::*;

    #[test]
    fn no_round_begins_after_a_failure() {
        let core = JournalCore {
            is_growing_fast: false.into(),
            storage: Arc::new(SimulatedDisk::new(1, 4096)),
            options: JournalOptions::new(0),
            health: JournalHealth::default(),
            lanes: Box::default(),
            generation: AtomicU64::new(RECOVERED_GENERATION + 1),
            preallocator: PreallocatorSignal::default(),
            fsync_rounds: FsyncRounds::new(FsyncPolicy::Always, 0),
            last_segment: AtomicU64::new(0),
            space: crate::space::SpaceAccount::open(Arc::new(SimulatedDisk::new(1, 4096)), 0).unwrap(),
            live_segments: Mutex::default(),
            spare_files: Mutex::default(),
            reserve_creation: Mutex::default(),
        };
        assert_eq!((run_round(&core, &mut []), core.fsync_rounds.last_durable()), (Ok(()), 1));
        core.health.fail("test");
        let ticket = core.fsync_rounds.ticket();
        assert_eq!(run_round(&core, &mut []), Err(JournalError::Failed));
        assert!(core.fsync_rounds.last_durable() < ticket);
    }
}
