//! State that the lanes and the threads of the journal share: the live segments, the spare files and the counters.
//!
//! **Start.** A new journal has no segments, so that a server can start on a full disk. All lanes get their first
//! segments together, as soon as there is space. Until then, no change can be appended, and the manifest keeps the
//! highest segment number that recovery has found. Recovery treats all segments above this number as live. So recovery
//! also finds the first segments of the lanes.
//!
//! **The reserve file.** The account leaves free space for the work that frees space, but other programs can take it.
//! So the journal also keeps some space in a file, and deletes this file if such work finds the disk full.
//!
//! Locks: a thread that holds the lock of a lane may lock `live_segments` or `spare_files`, but not both at once.
//! `spare_files` stays locked while a file is renamed or removed, so a thread that locks it may have to wait for the
//! disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::fsync::{FsyncPolicy, FsyncRounds};
use super::journal::JournalOptions;
use super::journal_health::{JournalError, JournalHealth, is_disk_full};
use super::lane::PaddedLane;
use super::lane::SEGMENT_OVERHEAD_BYTES;
use super::preallocator::PreallocatorSignal;
use super::segment::{
    PREALLOCATE_STEP_BYTES, Preallocation, SEGMENT_HEADER_BYTES, Segment, SegmentFile, SegmentWriter,
    segment_file_name, spare_file_name,
};
use super::space::{JournalDebt, Purpose, SHORT_RECORD_BYTES, SpaceAccount};
use super::storage::{Storage, StorageFile};
use cairn_base::clock;
use cairn_base::random::Rng;

/// Number in the name of the reserve file. No segment has this number.
const RESERVE_FILE_NUMBER: u64 = 0;

/// State that the lanes and the threads share.
pub struct JournalCore {
    pub storage: Arc<dyn Storage>,
    pub options: JournalOptions,
    pub health: JournalHealth,
    pub lanes: Box<[PaddedLane]>,
    pub generation: AtomicU64,
    pub preallocator: PreallocatorSignal,
    pub fsync_rounds: FsyncRounds,
    pub last_segment: AtomicU64,
    /// Set by the preallocator.
    pub is_growing_fast: AtomicBool,
    pub space: Arc<SpaceAccount>,
    pub live_segments: Mutex<LiveSegments>,
    pub spare_files: Mutex<SpareFiles>,
    /// Held while the reserve file is created.
    pub reserve_creation: Mutex<()>,
}

/// Segments with records that are not in slot logs yet.
#[derive(Default)]
pub struct LiveSegments {
    /// Segments that are not released. Older segments of a lane come first.
    pub segments: Vec<Arc<Segment>>,
    /// Numbers of checkpointed segments that wait for release. The previous segment of their lane must be released
    /// first.
    pub checkpointed: Vec<u64>,
    /// Total length of the released segments, for `Journal::appended_bytes`. It starts below zero (wrapping) by the
    /// length of the recovered segments, so that they do not count as appended.
    pub released_bytes: u64,
    /// Highest segment number from before this journal was created. Manifests store this number until the lanes get
    /// their first segments. From then on, it is `None`.
    pub last_segment_before_start: Option<u64>,
}

/// Files that can be used again.
#[derive(Default)]
pub struct SpareFiles {
    /// Released segments that may still have readers.
    released: Vec<Arc<Segment>>,
    ready: Vec<SegmentFile>,
    /// True if the reserve file exists.
    has_reserve_file: bool,
    /// True if the reserve file has all its space.
    is_reserve_complete: bool,
}

impl JournalCore {
    /// Handles a failed allocation: see [`JournalHealth::handle_error`]. Also ends the sleep of the preallocator,
    /// because only that thread ends the states `Full` and `Interrupted`.
    #[cold]
    pub(super) fn handle_error(&self, doing: &str, error: &io::Error) -> JournalError {
        let refusal = self.health.handle_error(doing, error);
        // The preallocator retries after one second, so the persistence thread has time to see the state `Full`.
        self.preallocator.end_sleep();
        refusal
    }

    /// Enters the state `Failed`, and wakes all that wait for a sync.
    #[cold]
    pub(super) fn fail(&self, why: &str) -> JournalError {
        let refusal = self.health.fail(why);
        self.fsync_rounds.wake_all();
        refusal
    }

    /// Enters the state `Unwritten` after a store into a segment has failed. The next fsync round repairs this.
    #[cold]
    pub(super) fn handle_lost_stores(&self) -> JournalError {
        let refusal = self.health.mark_unwritten("a page of the journal cannot be written");
        self.fsync_rounds.request_round();
        refusal
    }

    pub fn appended_bytes(&self) -> u64 {
        let live = self.live_segments.lock();
        live.segments.iter().fold(live.released_bytes, |bytes, segment| bytes.wrapping_add(segment.end() as u64))
    }

    /// Returns the method to preallocate a segment up to offset `target`. The start of a segment gets no large zeros,
    /// because it is prepared in advance, and the load may be light when it is used.
    pub fn preallocation(&self, target: usize) -> Preallocation {
        if self.fsync_rounds.policy() == FsyncPolicy::Always {
            Preallocation::SmallZeros
        } else if target > self.options.preallocate_bytes && self.is_growing_fast.load(Ordering::Relaxed) {
            Preallocation::LargeZeros
        } else {
            Preallocation::Reserve
        }
    }

    /// Returns a file for a new segment. The name of the file is durable. The file may have no preallocated space.
    pub fn prepare_segment_file(&self, wanted_bytes: usize) -> io::Result<SegmentFile> {
        let number = self.last_segment.fetch_add(1, Ordering::Relaxed) + 1;
        let spare = {
            let mut spare_files = self.spare_files.lock();
            let fitting = spare_files.ready.iter().position(|spare| spare.capacity() >= wanted_bytes);
            fitting.map(|at| spare_files.ready.swap_remove(at))
        };
        let file = match spare {
            Some(spare) => spare.reuse(&*self.storage, number)?,
            None => {
                // The capacity is a power of two, so that a growing transaction does not need a new segment for each of
                // its changes.
                let capacity = match wanted_bytes <= self.options.segment_bytes {
                    true => self.options.segment_bytes,
                    false => wanted_bytes.next_power_of_two(),
                };
                SegmentFile::create(&*self.storage, number, capacity).inspect_err(|_| {
                    // Removes an incomplete file. The removal may fail, because the file may not exist.
                    let _ = self.storage.remove(&segment_file_name(number));
                })?
            }
        };
        if let Err(error) = self.storage.sync_directory() {
            if !is_disk_full(&error) {
                self.fail(&format!("syncing the directory: {error}"));
            }
            self.return_unused_file(file);
            return Err(error);
        }
        Ok(file)
    }

    /// Preallocates a segment up to offset `target`, if the account allows it.
    pub fn preallocate(&self, file: &SegmentFile, target: usize, purpose: Purpose) -> io::Result<()> {
        loop {
            let missing_bytes = target.min(file.capacity()).saturating_sub(file.preallocated_bytes());
            if missing_bytes == 0 {
                return Ok(());
            }
            self.update_account();
            let filled = self.space.claim(purpose, missing_bytes as u64).and_then(|_claim| {
                // The debt includes a large reservation before its claim ends.
                file.preallocate(target, self.preallocation(target)).map(|()| self.update_account())
            });
            let frees_space = || self.delete_spare_files() || purpose == Purpose::Reclaim && self.delete_reserve_file();
            if !(filled.as_ref().is_err_and(is_disk_full) && frees_space()) {
                return filled;
            }
        }
    }

    /// Enters the state `Full` if the account has no space for more writes.
    pub fn check_account(&self) {
        self.update_account();
        if let Err(error) = self.space.claim(Purpose::Write, 0) {
            self.handle_error("keeping space for the next checkpoint", &error);
        }
    }

    /// Tells the account how much space the live segments still need.
    pub fn update_account(&self) {
        let (mut debt, usual_bytes) = (JournalDebt::default(), self.options.preallocate_bytes + PREALLOCATE_STEP_BYTES);
        // The lock also orders the updates of several threads.
        let live = self.live_segments.lock();
        for segment in &live.segments {
            let (file, end) = (segment.segment_file(), segment.end());
            let used_end = if segment.is_sealed() { end } else { file.preallocated_bytes() };
            let reserved_end = end.max(used_end.saturating_sub(usual_bytes));
            // This costs a system call, and the usual space of a lane matters only on a nearly full disk.
            if segment.synced_end() < used_end && (reserved_end > end || self.space.is_scarce()) {
                debt.unbacked_bytes += file.unbacked_bytes(used_end as u64);
            }
            debt.record_bytes += (reserved_end - SEGMENT_HEADER_BYTES) as u64;
            debt.record_count += (segment.change_count() + (reserved_end - end) / SHORT_RECORD_BYTES) as u64;
        }
        self.space.update(debt);
    }

    /// Starts the first segment of every lane. After an error, no lane has a segment. If the disk is full, the lanes
    /// get only a little space, for removals.
    pub fn start_lanes(&self) -> io::Result<()> {
        let mut wanted_bytes = SEGMENT_OVERHEAD_BYTES.max(self.options.preallocate_bytes);
        self.update_account();
        if let Err(error) = self.space.claim(Purpose::Write, (self.lanes.len() * wanted_bytes / 2) as u64) {
            self.handle_error("starting the journal", &error);
            wanted_bytes = wanted_bytes.min(PREALLOCATE_STEP_BYTES);
        }
        // The first manifest needs space, too.
        drop(self.space.claim(Purpose::Growth, (self.lanes.len() * wanted_bytes) as u64)?);
        let mut files = Vec::new();
        for _ in &self.lanes {
            let prepared = self.prepare_segment_file(0).and_then(|file| {
                let filled = file.preallocate(wanted_bytes, self.preallocation(wanted_bytes));
                files.push(file);
                filled
            });
            if prepared.is_err() {
                files.into_iter().for_each(|file| self.return_unused_file(file));
                return prepared;
            }
        }
        // Add the first segments of all lanes at once, so a manifest lists all or none. The lock also covers the
        // headers, so that a repair sees each segment with a lost store.
        let mut live = self.live_segments.lock();
        let start = |(number, file)| SegmentWriter::start_segment(file, number, 0, 0, clock::unix_ms());
        let writers: Vec<SegmentWriter> = (0..).zip(files).map(start).collect();
        live.segments.extend(writers.iter().map(|writer| Arc::clone(writer.segment())));
        live.last_segment_before_start = None;
        drop(live);
        for (lane, writer) in self.lanes.iter().zip(writers) {
            lane.0.lock().start(self, writer);
        }
        Ok(())
    }

    pub fn has_started(&self) -> bool {
        self.live_segments.lock().last_segment_before_start.is_none()
    }

    /// Creates the reserve file, unless it is complete. For `Reclaim`, the file gets as much of its space as is free.
    pub fn create_reserve_file(&self, purpose: Purpose) -> io::Result<()> {
        // Two threads would empty each other's file.
        let _creation = self.reserve_creation.lock();
        if self.spare_files.lock().is_reserve_complete {
            return Ok(());
        }
        // The space that a rotation preallocates for each lane.
        let lane_bytes = (self.options.preallocate_bytes / 2 + SEGMENT_OVERHEAD_BYTES)
            .next_multiple_of(self.preallocation(0).step_bytes())
            .min(self.options.segment_bytes);
        let bytes = self.lanes.len() * lane_bytes;
        // The file needs no copy, and a change claims twice its size.
        let _claim = self.space.claim(purpose, if purpose == Purpose::Reclaim { 0 } else { bytes as u64 / 2 })?;
        let filled = fill_reserve_file(&*self.storage.create(&spare_file_name(RESERVE_FILE_NUMBER))?, bytes);
        let mut spare_files = self.spare_files.lock();
        (spare_files.has_reserve_file, spare_files.is_reserve_complete) = (true, filled.is_ok());
        filled
    }

    /// Deletes the reserve file, so that its space can be used. Returns false if there is none.
    pub fn delete_reserve_file(&self) -> bool {
        let mut spare_files = self.spare_files.lock();
        spare_files.is_reserve_complete = false;
        let has_reserve = std::mem::take(&mut spare_files.has_reserve_file);
        has_reserve && self.storage.remove(&spare_file_name(RESERVE_FILE_NUMBER)).is_ok()
    }

    /// Keeps an unused segment file as a spare file, or removes it.
    pub fn return_unused_file(&self, file: SegmentFile) {
        let mut spare_files = self.spare_files.lock();
        let is_wanted = spare_files.ready.len() < self.options.spare_files_max;
        if is_wanted && self.storage.rename(&segment_file_name(file.number()), &spare_file_name(file.number())).is_ok()
        {
            spare_files.ready.push(file);
        } else if !is_wanted {
            // If the removal fails, recovery removes the file, because the file has no records.
            let _ = self.storage.remove(&segment_file_name(file.number()));
        }
    }

    pub fn add_live_segment(&self, segment: Arc<Segment>) {
        self.live_segments.lock().segments.push(segment);
    }

    /// Calls `each` for every segment that is not released. Older segments of a lane come first.
    pub fn for_each_live_segment(&self, each: impl FnMut(&Arc<Segment>)) {
        self.live_segments.lock().segments.iter().for_each(each);
    }

    /// Returns the bytes of records in segments that are not released.
    pub fn unreleased_bytes(&self) -> u64 {
        let mut bytes = 0;
        self.for_each_live_segment(|segment| bytes += (segment.end() - SEGMENT_HEADER_BYTES) as u64);
        bytes
    }

    /// Turns released segments without readers into spare files. Returns true if some released segments still have
    /// readers.
    pub fn collect_spare_files(&self) -> bool {
        let mut spare_files = self.spare_files.lock();
        for segment in std::mem::take(&mut spare_files.released) {
            match Arc::try_unwrap(segment) {
                Ok(segment) => {
                    let file = segment.into_segment_file();
                    file.release_pages();
                    spare_files.ready.push(file);
                }
                Err(segment) => spare_files.released.push(segment),
            }
        }
        !spare_files.released.is_empty()
    }

    /// Removes the spare files. Returns false if there are none.
    pub fn delete_spare_files(&self) -> bool {
        let ready = std::mem::take(&mut self.spare_files.lock().ready);
        for file in &ready {
            // If the removal fails, recovery removes the file.
            let _ = self.storage.remove(&spare_file_name(file.number()));
        }
        !ready.is_empty()
    }

    /// Renames the file of a released segment to a spare file, for reuse. Deletes the file instead if there are enough
    /// spare files, or if its size differs from `segment_bytes`.
    pub fn recycle_segment(&self, segment: Arc<Segment>) {
        let number = segment.number();
        let mut spare_files = self.spare_files.lock();
        let is_wanted = spare_files.released.len() + spare_files.ready.len() < self.options.spare_files_max
            && segment.segment_file().capacity() == self.options.segment_bytes;
        let outcome = if is_wanted {
            self.storage.rename(&segment_file_name(number), &spare_file_name(number))
        } else {
            self.storage.remove(&segment_file_name(number))
        };
        match outcome {
            Ok(()) if is_wanted => spare_files.released.push(segment),
            Ok(()) => {}
            // Recovery removes the file: all its records are in slot logs, and no manifest names it.
            Err(error) => {
                tracing::warn!("An unused segment of the log cannot be removed: {}: {error}", segment_file_name(number))
            }
        }
    }
}

fn fill_reserve_file(file: &dyn StorageFile, bytes: usize) -> io::Result<()> {
    let steps =
        || (0..bytes).step_by(PREALLOCATE_STEP_BYTES).map(|from| from..bytes.min(from + PREALLOCATE_STEP_BYTES));
    steps().try_for_each(|step| Preallocation::Reserve.fill(file, step).map(drop))?;
    if file.disk_bytes()? >= bytes as u64 {
        return Ok(());
    }
    // A file system that copies on write gives space only to bytes that it cannot compress.
    let mut rng = Rng::from_seed(0);
    steps().try_for_each(|step| {
        let noise: Vec<u8> =
            std::iter::repeat_with(|| rng.next_u64().to_le_bytes()).flatten().take(step.len()).collect();
        file.write_at(&noise, step.start as u64)
    })
}

impl LiveSegments {
    /// Marks the sealed `segments` as checkpointed. Then removes and returns the checkpointed segments at the start of
    /// each lane. So a segment is never released before an older segment of its lane.
    pub fn take_releasable(&mut self, segments: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
        self.checkpointed.extend(segments.iter().filter(|segment| segment.is_sealed()).map(|segment| segment.number()));
        let mut releasable = Vec::new();
        loop {
            let is_free = |segment: &Arc<Segment>| {
                self.checkpointed.contains(&segment.number())
                    && !self.segments.iter().any(|other| other.number() == segment.previous())
            };
            let Some(at) = self.segments.iter().position(is_free) else { return releasable };
            let segment = self.segments.remove(at);
            self.checkpointed.retain(|number| *number != segment.number());
            self.released_bytes = self.released_bytes.wrapping_add(segment.end() as u64);
            releasable.push(segment);
        }
    }

    /// Returns the number of the first segment in each lane that still needs a checkpoint. The segments in
    /// `checkpointed` count as done.
    pub fn heads(&self, checkpointed: &[Arc<Segment>]) -> Vec<u64> {
        let is_there = |number: u64| {
            self.segments.iter().any(|other| other.number() == number)
                && !self.checkpointed.contains(&number)
                && !checkpointed.iter().any(|other| other.number() == number)
        };
        let heads = self.segments.iter().filter(|segment| is_there(segment.number()) && !is_there(segment.previous()));
        heads.map(|segment| segment.number()).collect()
    }
}
