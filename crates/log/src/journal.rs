//! The journal: all changes are first appended here. Each lane has its own sequence of segments.
//!
//! ```text
//! worker --lock of the slot--> append --lock of the lane--> segment --rotate, checkpoint, release--> spare file
//! ```
//! The preallocator thread allocates disk space ahead of each lane, and prepares the next segments. The fsync thread
//! makes the records of all lanes durable.
//!
//! The order of the locks is in `base::lock_order`. A thread that holds the lock of a lane may also lock
//! `live_segments`, `spare_files` or the `preallocation_lock` of a segment, but only one of them at a time. A rotation
//! locks the lanes one after another.
//!
//! **Rotation.** [`Journal::rotate`] seals the current segments. All sealed segments together contain the history of
//! every slot up to some change, without gaps. They contain all parts of a transaction or none. No thread has to stop
//! for a rotation.
//!
//! The journal has a number, the `generation`. A rotation first adds 1 to this number. Then the rotation locks each
//! lane, and seals the segment of the lane unless the segment already belongs to the new generation. An append compares
//! the generation of its lane with the generation of the journal, under the lock of the lane. If they differ, the
//! append first starts a new segment. This is correct for these reasons:
//! - The lock of a slot orders the changes of the slot. So an earlier change never reads a higher generation than a
//!   later change. Relaxed loads guarantee this, because all threads see the values of one atomic variable in the same
//!   order. If a change is in a segment of the old generation, the earlier changes of the slot are in such segments,
//!   too.
//! - A change of the old generation is appended before the rotation locks the lane. So the change is in the segment
//!   that the rotation seals.
//! - A transaction reads the generation once, while all its slots are locked. All its parts are in one segment.
//!
//! If a lane cannot start a new segment because the disk is full, the lane continues in the old segment while there is
//! space. The lane remembers the new generation, and the rotation that started this generation fails. The next rotation
//! can succeed.
//!
//! **Space.** The lanes get their disk space from the [`SpaceAccount`]. An append after a successful
//! [`Journal::reserve`] allocates none. If an append must allocate space and the allocation fails, memory has a change
//! that the log does not have. The journal then enters the state `Failed`.
//!
//! **Release.** When all records of a segment are in slot logs, the segment is released: its file loses its name. The
//! segments of a lane are released in their order, so recovery never finds gaps in a lane. The file is used again when
//! nobody reads the segment any more.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::fsync::{self, FsyncPolicy, FsyncRounds, FsyncStats};
use super::journal_core::{JournalCore, LiveSegments};
use super::journal_health::{JournalError, JournalHealth, JournalState, is_disk_full};
use super::lane::{self, Lane, PaddedLane, SEGMENT_OVERHEAD_BYTES};
use super::manifest::SegmentEnd;
use super::preallocator::{self, PreallocatorSignal};
use super::record::{self, EFFECT_BYTES_MAX};
use super::replication::StreamFile;
use super::segment::{PREALLOCATE_STEP_BYTES, SEGMENT_HEADER_BYTES, Segment};
use super::space::{self, Purpose, SpaceAccount, WRITE_FLOOR_STEPS};
use super::storage::Storage;
use super::transaction::{SlotChange, TransactionBuffer};
use cairn_base::lock_order::{LockRank, OrderedMutex};
use cairn_base::open_files;

/// Generation of the segments that recovery found.
pub const RECOVERED_GENERATION: u64 = 0;

/// The size of a segment is a multiple of this usual block size of file systems. Pages of memory may be larger.
const SEGMENT_UNIT_BYTES: usize = 4096;
/// Lower limit for `preallocate_bytes` on small disks. The free space for checkpoints is a multiple of that option, and
/// must not get too small.
const PREALLOCATE_BYTES_MIN: usize = 512 << 10;

/// Options of a new journal.
pub struct JournalOptions {
    /// Number of lanes. Each thread that appends needs its own lane.
    pub lanes: usize,
    /// Size of a segment in bytes. If a transaction needs more space, it gets a larger segment.
    pub segment_bytes: usize,
    /// Number of the first new segment. It must be higher than all numbers that were ever used.
    pub first_segment: u64,
    /// Maximum number of spare files.
    pub spare_files_max: usize,
    /// Space that is preallocated after the end of each lane.
    pub preallocate_bytes: usize,
    pub fsync_policy: FsyncPolicy,
    /// Number of the last fsync round of the previous journal, or 0 if this journal replaces none. The numbering
    /// continues from here, so a wait for an old round succeeds at once.
    pub last_fsync_round: u64,
    /// Interval of the periodic fsync rounds. Also the minimum time between two `synced` records of a lane.
    pub fsync_period_ms: u64,
    /// Segments that recovery found. The first rotation returns them, too.
    pub recovered_segments: Vec<Arc<Segment>>,
    /// If true, the journal accepts no changes before [`Journal::start`] is called. Used if the recovered segments must
    /// be released first.
    pub delay_start: bool,
}

impl JournalOptions {
    pub fn new(lanes: usize) -> JournalOptions {
        JournalOptions {
            lanes,
            segment_bytes: 64 << 20,
            first_segment: 1,
            spare_files_max: 4,
            preallocate_bytes: 4 << 20,
            fsync_policy: FsyncPolicy::EverySecond,
            last_fsync_round: 0,
            fsync_period_ms: 1000,
            recovered_segments: Vec::new(),
            delay_start: false,
        }
    }

    /// Reduces `preallocate_bytes` on a small file system. So the journal does not keep too much space for itself and
    /// for checkpoints.
    fn fit_to_disk(&mut self, disk_bytes: u64) {
        // Count the reserved disk space in parts of `preallocate_bytes` each. A lane needs 2.5 parts: one for its
        // current segment, one for its next segment, and half a part in the reserve file. Checkpoints need the rest.
        let kept_parts = self.lanes as u64 * 5 / 2 + WRITE_FLOOR_STEPS;
        let affordable = space::kept_bytes_max(disk_bytes) / kept_parts;
        let whole_steps = affordable as usize / PREALLOCATE_STEP_BYTES * PREALLOCATE_STEP_BYTES;
        self.preallocate_bytes = self.preallocate_bytes.min(whole_steps.max(PREALLOCATE_BYTES_MIN));
    }
}

/// Information about the journal for the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalHeads {
    /// Segments that must exist: in each lane, the first segment that is not released.
    pub numbers: Vec<u64>,
    /// Highest segment number so far.
    pub last_segment: u64,
}

pub struct Journal {
    core: Arc<JournalCore>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Allows one rotation at a time.
    rotation_lock: OrderedMutex<()>,
    /// True before the first call of [`Journal::start`].
    awaits_start: AtomicBool,
    /// The files of the replication stream, after their first use.
    stream_file: OnceLock<Arc<StreamFile>>,
}

impl Journal {
    /// Creates a journal that continues after the recovered segments.
    pub fn create(storage: Arc<dyn Storage>, mut options: JournalOptions) -> io::Result<Arc<Journal>> {
        options.segment_bytes = options.segment_bytes.max(SEGMENT_OVERHEAD_BYTES).next_multiple_of(SEGMENT_UNIT_BYTES);
        options.fit_to_disk(storage.total_bytes()?);
        let recovered = std::mem::take(&mut options.recovered_segments);
        let generation = RECOVERED_GENERATION + 1;
        let mut core = JournalCore {
            health: JournalHealth::default(),
            lanes: Box::default(),
            generation: AtomicU64::new(generation),
            preallocator: PreallocatorSignal::default(),
            fsync_rounds: FsyncRounds::new(options.fsync_policy, options.last_fsync_round),
            last_segment: AtomicU64::new(options.first_segment.max(1) - 1),
            is_growing_fast: AtomicBool::new(false),
            space: SpaceAccount::open(storage.clone(), options.preallocate_bytes)?,
            live_segments: Mutex::default(),
            spare_files: Mutex::default(),
            reserve_creation: Mutex::default(),
            storage,
            options,
        };
        let recovered_bytes = recovered.iter().map(|segment| segment.end() as u64).sum::<u64>();
        *core.live_segments.get_mut() = LiveSegments {
            segments: recovered,
            checkpointed: Vec::new(),
            released_bytes: recovered_bytes.wrapping_neg(),
            last_segment_before_start: Some(*core.last_segment.get_mut()),
        };
        core.lanes =
            (0..core.options.lanes as u32).map(|number| PaddedLane::new(Lane::new(number, generation))).collect();
        let delay_start = core.options.delay_start;
        let core = Arc::new(core);
        let journal = Journal {
            threads: Mutex::new(vec![spawn_background(&core, "log-fsync", fsync::run)?]),
            core,
            rotation_lock: OrderedMutex::new(LockRank::JournalRotation, ()),
            awaits_start: AtomicBool::new(true),
            stream_file: OnceLock::new(),
        };
        if !delay_start {
            journal.start()?;
        }
        Ok(Arc::new(journal))
    }

    /// Starts to accept changes. Only the first call has an effect. If the disk is full, the call succeeds. After
    /// each error, the journal tries again in the background.
    pub fn start(&self) -> io::Result<()> {
        if !self.awaits_start.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let started = self.core.start_lanes().or_else(|error| {
            self.core.handle_error("starting the journal", &error);
            if is_disk_full(&error) || open_files::is_exhausted(&error) { Ok(()) } else { Err(error) }
        });
        self.threads.lock().push(spawn_background(&self.core, "log-prealloc", preallocator::run)?);
        started
    }

    /// Returns true before the first call of [`Journal::start`].
    pub fn awaits_start(&self) -> bool {
        self.awaits_start.load(Ordering::Relaxed)
    }

    // ---- appending -----------------------------------------------------------------------------------------------

    /// Appends a change. The caller holds the lock of the slot. After a [`Journal::reserve`] for enough bytes, this
    /// only fails in the states `Failed` and `Unwritten`. In the second state, the journal stores the change later.
    #[inline]
    pub fn append(&self, lane: usize, change: &SlotChange<'_>) -> Result<(), JournalError> {
        let effect_bytes = record::effect_bytes(change.arguments);
        self.append_records(lane, 1, record::record_bytes(effect_bytes), |into, epoch| {
            record::write(into, change.header(0), change.arguments, effect_bytes, epoch);
        })
    }

    /// Appends the changes of one transaction. After a crash, recovery finds all of these changes or none. The caller
    /// holds the locks of all their slots.
    pub fn append_transaction(&self, lane: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        self.append_records(lane, parts.len(), parts.bytes(), |into, epoch| parts.write(into, epoch))
    }

    #[inline]
    fn append_records(
        &self,
        lane: usize,
        count: usize,
        bytes: usize,
        write: impl FnOnce(&mut [u8], u64),
    ) -> Result<(), JournalError> {
        let core = &*self.core;
        if core.health.has_failed() {
            return Err(JournalError::Failed);
        }
        let appended = core.lanes[lane].0.lock().append(core, count, bytes, write);
        appended.map_err(|error| core.fail(&format!("a change is in memory but not in the log: {error}")))?;
        if core.health.has_lost_stores() { Err(core.handle_lost_stores()) } else { Ok(()) }
    }

    /// Makes sure that records of `bytes` bytes can be appended to this lane without allocating disk space. Replaces
    /// the previous reservation of the lane. The call is very fast if the change is small and the preallocator has
    /// enough space ready.
    ///
    /// A record needs `record::record_bytes(record::effect_bytes(arguments))` bytes. Fails if `bytes` is more than a
    /// record can have, or if the state of the journal or the account refuses the purpose.
    #[inline]
    pub fn reserve(&self, lane: usize, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        let core = &*self.core;
        if core.health.is_running() && core.lanes[lane].has_headroom() && bytes <= lane::headroom_bytes(core) {
            return Ok(());
        }
        self.reserve_with_lock(lane, bytes, purpose)
    }

    #[cold]
    fn reserve_with_lock(&self, lane: usize, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        let core = &*self.core;
        core.health.check_accepts(purpose)?;
        if bytes > EFFECT_BYTES_MAX {
            return Err(JournalError::TooLarge);
        }
        let reserved = core.lanes[lane].0.lock().reserve(core, bytes, purpose);
        reserved.map_err(|error| core.handle_error("reserving space in the journal", &error))
    }

    /// Ends the reservation of this lane, and frees the disk space that it has not used. The thread of the lane calls
    /// this between changes. The call is very fast if the reservations were small.
    #[inline]
    pub fn end_reservation(&self, lane: usize) {
        let lane = &self.core.lanes[lane];
        if lane.has_large_reservation() {
            lane.0.lock().end_reservation(&self.core);
        }
    }

    // ---- segments ------------------------------------------------------------------------------------------------

    /// Seals the current segments, and returns all sealed segments that still wait for release. For each slot, their
    /// records continue the already released records without a gap. If the disk is full, the call fails and nothing is
    /// lost.
    pub fn rotate(&self) -> io::Result<Vec<Arc<Segment>>> {
        let _rotation = self.rotation_lock.lock();
        match self.try_rotate() {
            Err(error) if is_disk_full(&error) && self.core.delete_reserve_file() => self.try_rotate(),
            outcome => outcome,
        }
    }

    fn try_rotate(&self) -> io::Result<Vec<Arc<Segment>>> {
        let core = &*self.core;
        let generation = core.generation.fetch_add(1, Ordering::Relaxed) + 1;
        for lane in &core.lanes {
            let rotated = lane.0.lock().rotate(core, generation);
            rotated.inspect_err(|error| {
                core.handle_error("sealing the segments of the journal", error);
            })?;
        }
        let mut segments = Vec::new();
        core.for_each_live_segment(|segment| {
            if segment.is_sealed() && segment.generation() < generation {
                segments.push(Arc::clone(segment));
            }
        });
        Ok(segments)
    }

    /// Returns true if there are changes that were appended after the last [`Journal::rotate`].
    pub fn has_new_changes(&self) -> bool {
        self.core.lanes.iter().any(|lane| lane.0.lock().has_changes())
    }

    /// Releases segments whose records are all in slot logs. Before the call, a manifest without these segments must be
    /// durable.
    pub fn release(&self, segments: &[Arc<Segment>]) {
        let releasable = self.core.live_segments.lock().take_releasable(segments);
        releasable.into_iter().for_each(|segment| self.core.recycle_segment(segment));
        self.core.update_account();
        self.core.preallocator.wake();
    }

    /// Returns all segments that are not released. Changes can still be appended to some of them.
    pub fn unreleased_segments(&self) -> Vec<Arc<Segment>> {
        let mut segments = Vec::new();
        self.core.for_each_live_segment(|segment| segments.push(Arc::clone(segment)));
        segments
    }

    /// Returns how many bytes of these segments are not released yet.
    pub fn unreleased_bytes_of(&self, segments: &[Arc<Segment>]) -> u64 {
        let mut bytes = 0;
        self.core.for_each_live_segment(|live| {
            if segments.iter().any(|segment| Arc::ptr_eq(segment, live)) {
                bytes += (live.end() - SEGMENT_HEADER_BYTES) as u64;
            }
        });
        bytes
    }

    /// Removes all spare files. Useful when the journal will not need new segments soon.
    pub fn delete_spare_files(&self) {
        self.core.delete_spare_files();
    }

    /// Takes the space of the reserve file back on a full disk, before other programs take it. Recovery or a
    /// checkpoint may have removed the file.
    pub fn restore_reserve_file(&self) {
        if !self.is_running() {
            // After an error, the file has the space that was free.
            let _ = self.core.create_reserve_file(Purpose::Reclaim);
        }
    }

    /// Deletes the reserve file, so that a rotation or a checkpoint can use its space. Returns false if there is none.
    pub fn delete_reserve_file(&self) -> bool {
        self.core.delete_reserve_file()
    }

    /// Returns the information for the next manifest. `checkpointed` are the segments that will be released when the
    /// manifest is durable.
    pub fn heads(&self, checkpointed: &[Arc<Segment>]) -> JournalHeads {
        let live = self.core.live_segments.lock();
        let last_segment =
            live.last_segment_before_start.unwrap_or_else(|| self.core.last_segment.load(Ordering::Relaxed));
        JournalHeads { numbers: live.heads(checkpointed), last_segment }
    }

    /// Returns the durable end offset of each segment that has records. The server stores the offsets in its last
    /// manifest at shutdown. The dependencies of all records before these offsets are durable, too.
    ///
    /// Must be called after [`Journal::close`]. If the last sync failed, the result is empty.
    pub fn segment_ends(&self) -> Vec<SegmentEnd> {
        let (lanes, mut ends) = (self.core.fsync_rounds.lane_ends(), Vec::new());
        if lanes.is_empty() {
            return ends;
        }
        self.core.for_each_live_segment(|segment| {
            let reached = lanes.get(segment.lane() as usize).copied().flatten();
            let offset = match reached.filter(|_| segment.generation() != RECOVERED_GENERATION) {
                Some((number, offset)) if number == segment.number() => offset,
                // This segment was started after the last round.
                Some((number, _)) if number < segment.number() => 0,
                _ => segment.synced_end(),
            };
            if offset > SEGMENT_HEADER_BYTES {
                ends.push(SegmentEnd { segment: segment.number(), offset: offset as u64 });
            }
        });
        ends
    }

    /// Returns the length of all segments that are not released, without headers.
    pub fn unreleased_bytes(&self) -> u64 {
        self.core.unreleased_bytes()
    }

    /// Returns how many bytes were appended since the start, including headers of segments.
    pub fn appended_bytes(&self) -> u64 {
        self.core.appended_bytes()
    }

    /// Updates the account in the background, and removes written pages from the memory of the process.
    pub fn check_disk(&self) {
        self.core.preallocator.wake();
    }

    /// Updates the account now.
    pub(crate) fn update_account(&self) {
        self.core.update_account();
    }

    pub fn space(&self) -> &Arc<SpaceAccount> {
        &self.core.space
    }

    // ---- health --------------------------------------------------------------------------------------------------

    #[inline]
    pub fn is_running(&self) -> bool {
        self.core.health.is_running()
    }

    pub fn state(&self) -> JournalState {
        self.core.health.state()
    }

    /// Returns when the disk became full, as a value of `steady_ms`. Returns `None` if the disk is not full.
    pub fn full_since_ms(&self) -> Option<u64> {
        self.core.health.full_since_ms()
    }

    /// Changes the state of the journal to `Failed`. Called if memory and the log do not have the same changes.
    pub fn fail(&self, why: &str) {
        self.core.fail(why);
    }

    // ---- durability ----------------------------------------------------------------------------------------------

    pub fn fsync_policy(&self) -> FsyncPolicy {
        self.core.fsync_rounds.policy()
    }

    pub fn set_fsync_policy(&self, policy: FsyncPolicy) {
        self.core.fsync_rounds.set_policy(policy);
    }

    /// Returns the number of the next fsync round. When that round succeeds, all earlier appends of this thread are
    /// durable.
    #[inline]
    pub fn ticket(&self) -> u64 {
        self.core.fsync_rounds.ticket()
    }

    /// Returns the number of the last successful round. All earlier rounds were successful, too.
    #[inline]
    pub fn durable_round(&self) -> u64 {
        self.core.fsync_rounds.last_durable()
    }

    /// Requests a round that starts after this call.
    pub fn request_fsync(&self) {
        self.core.fsync_rounds.request_round();
    }

    /// Wakes the task when round `ticket` has succeeded, or when the journal has failed. Does not request a round. The
    /// task must check [`Journal::durable_round`] and [`Journal::state`], because it can be woken too early.
    pub fn register_waker(&self, ticket: u64, waker: &Waker) {
        self.core.fsync_rounds.register_waker(&self.core.health, ticket, waker);
    }

    /// Requests a round and blocks until round `ticket` has succeeded. Returns false after `timeout`.
    pub fn wait_until_durable(&self, ticket: u64, timeout: Duration) -> Result<bool, JournalError> {
        self.core.fsync_rounds.wait_until_durable(&self.core.health, ticket, timeout)
    }

    pub fn fsync_stats(&self) -> FsyncStats {
        self.core.fsync_rounds.stats()
    }

    /// Calls [`super::record_file::overwrite`] for a file in the directory of the log.
    pub fn write_file(&self, name: &str, text: &str) -> io::Result<()> {
        super::record_file::overwrite(&*self.core.storage, name, text)
    }

    /// Returns the size of the file system in bytes.
    pub fn disk_bytes(&self) -> io::Result<u64> {
        self.core.storage.total_bytes()
    }

    #[inline]
    pub fn stream_file(&self) -> Option<&StreamFile> {
        self.stream_file.get().map(Arc::as_ref)
    }

    /// Returns the files of the replication stream. The first call creates them. One thread at a time may call this.
    pub fn open_stream_file(&self) -> io::Result<Arc<StreamFile>> {
        if let Some(file) = self.stream_file.get() {
            return Ok(file.clone());
        }
        let file = Arc::new(StreamFile::create(&*self.core.storage, self.core.lanes.len())?);
        Ok(self.stream_file.get_or_init(|| file).clone())
    }

    /// Makes everything durable and stops the threads. The caller must not append any more.
    pub fn close(&self) -> Result<(), JournalError> {
        self.core.fsync_rounds.close();
        self.core.preallocator.stop();
        self.join_threads();
        if self.core.health.has_failed() { Err(JournalError::Failed) } else { Ok(()) }
    }

    fn join_threads(&self) {
        for thread in std::mem::take(&mut *self.threads.lock()) {
            // If the thread has panicked, the journal has already failed.
            let _ = thread.join();
        }
    }
}

impl Drop for Journal {
    /// Stops the threads without a sync.
    fn drop(&mut self) {
        self.core.fsync_rounds.stop();
        self.core.preallocator.stop();
        self.join_threads();
    }
}

/// Starts a thread of the journal. If the thread panics, the journal fails.
fn spawn_background(core: &Arc<JournalCore>, name: &str, work: fn(&JournalCore)) -> std::io::Result<JoinHandle<()>> {
    let core = Arc::clone(core);
    thread::Builder::new().name(name.into()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| work(&core))).is_err() {
            core.fail("a thread of the journal has panicked");
        }
    })
}

#[cfg(test)]
mod tests;
