//! State that the lanes and the threads of the journal share: the live segments, the spare files and the counters.
//!
//! **Start.** A new journal has no segments, so that a server can start on a full disk. All lanes get their first
//! segments together, as soon as there is space. Until then, no change can be appended, and the manifest keeps the
//! highest segment number that recovery has found. Recovery treats all segments above this number as live. So recovery
//! also finds the first segments of the lanes.
//!
//! **Space for checkpoints.** Only a checkpoint can free the space of the journal, but a checkpoint needs space itself:
//! - A checkpoint starts with a rotation, which needs new segments. So the journal keeps a reserve file, which is
//!   deleted if the disk is full.
//! - A checkpoint writes slot logs before it frees any space. So the journal leaves some free disk space for
//!   checkpoints. Only a rotation may use this space.
//!
//! Without the reserve file and the free space, a journal that has filled the disk would stay full forever.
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
use super::journal_health::{JournalError, JournalHealth};
use super::lane::PaddedLane;
use super::lane::SEGMENT_OVERHEAD_BYTES;
use super::preallocator::PreallocatorSignal;
use super::segment::{
    PREALLOCATE_STEP_BYTES, Preallocation, SEGMENT_HEADER_BYTES, Segment, SegmentFile, SegmentWriter,
    segment_file_name, spare_file_name,
};
use super::storage::Storage;
use cairn_base::clock;

/// Free space that is left to checkpoints, in multiples of `preallocate_bytes`.
pub const CHECKPOINT_SPACE_PARTS: usize = 6;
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
    /// Free space of the disk, without the space that is left to checkpoints.
    pub free_bytes: AtomicU64,
    /// Length of the largest slot log.
    pub largest_slot_bytes: AtomicU64,
    /// Upper limit for the extra disk space that stays free to compact the largest slot log.
    pub largest_slot_bytes_max: u64,
    pub live_segments: Mutex<LiveSegments>,
    pub spare_files: Mutex<SpareFiles>,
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
}

impl JournalCore {
    /// Handles a failed allocation: see [`JournalHealth::handle_error`]. Also ends the sleep of the preallocator,
    /// because only that thread ends the states `Full` and `OutOfFiles`.
    #[cold]
    pub(super) fn handle_error(&self, doing: &str, error: &io::Error) -> JournalError {
        let refusal = self.health.handle_error(doing, error);
        // The preallocator retries after one second, so the persistence thread has time to see the state `Full`.
        self.preallocator.end_sleep();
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
        self.storage.sync_directory()?;
        Ok(file)
    }

    /// Preallocates a segment up to offset `target`. Fails if the disk has too little free space for a checkpoint. A
    /// checkpoint needs space for a copy of all unreleased changes, because it copies them before it releases their
    /// segments.
    pub fn preallocate(&self, file: &SegmentFile, target: usize) -> io::Result<()> {
        if target.min(file.capacity()) > file.preallocated_bytes() {
            self.check_free_space(self.checkpoint_space_bytes() + self.unreleased_bytes() as usize)?;
        }
        file.preallocate(target, self.preallocation(target))
    }

    /// Fails if the lane must allocate space for a change, and the disk cannot also hold its copy for the checkpoint.
    /// Locks the lane, and deletes the spare files if space is short. Does not count the reservations of other lanes.
    pub(super) fn check_space_for_large_change(&self, lane: usize, bytes: usize) -> io::Result<()> {
        let missing_bytes = self.lanes[lane].0.lock().missing_bytes(bytes);
        if missing_bytes == 0 {
            return Ok(());
        }
        let needed = missing_bytes + bytes + self.checkpoint_space_bytes() + self.unreleased_bytes() as usize;
        match self.check_free_space(needed) {
            Err(_) if self.delete_spare_files() => self.check_free_space(needed),
            checked => checked,
        }
    }

    /// Returns how many bytes the journal leaves free for checkpoints: a base amount plus the length of the largest
    /// slot log. The base amount is 24 MiB by default, and 3 MiB on the smallest disks.
    ///
    /// This is enough for one checkpoint step on a full disk. A step writes 1 MiB of records (or one larger slot log),
    /// and a manifest below 1 MiB. After each step, the checkpoint can free space.
    pub fn checkpoint_space_bytes(&self) -> usize {
        let slot_bytes = self.largest_slot_bytes.load(Ordering::Relaxed).min(self.largest_slot_bytes_max);
        CHECKPOINT_SPACE_PARTS * self.options.preallocate_bytes + slot_bytes as usize
    }

    /// Starts the first segment of every lane. After an error, no lane has a segment.
    pub fn start_lanes(&self) -> io::Result<()> {
        let wanted_bytes = SEGMENT_OVERHEAD_BYTES.max(self.options.preallocate_bytes);
        self.check_free_space(self.lanes.len() * wanted_bytes + self.checkpoint_space_bytes())?;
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
        let start = |(number, file)| SegmentWriter::start_segment(file, number, 0, 0, clock::unix_ms());
        let writers: Vec<SegmentWriter> = (0..).zip(files).map(start).collect();
        {
            // Add the first segments of all lanes at once, so a manifest lists all or none.
            let mut live = self.live_segments.lock();
            live.segments.extend(writers.iter().map(|writer| Arc::clone(writer.segment())));
            live.last_segment_before_start = None;
        }
        for (lane, writer) in self.lanes.iter().zip(writers) {
            lane.0.lock().start(self, writer);
        }
        Ok(())
    }

    pub fn has_started(&self) -> bool {
        self.live_segments.lock().last_segment_before_start.is_none()
    }

    /// Creates the reserve file if it does not exist.
    pub fn create_reserve_file(&self) -> io::Result<()> {
        if self.spare_files.lock().has_reserve_file {
            return Ok(());
        }
        // The space that a rotation preallocates for each lane.
        let lane_bytes = (self.options.preallocate_bytes / 2 + SEGMENT_OVERHEAD_BYTES)
            .next_multiple_of(self.preallocation(0).step_bytes())
            .min(self.options.segment_bytes);
        let bytes = self.lanes.len() * lane_bytes;
        self.check_free_space(bytes + self.checkpoint_space_bytes())?;
        let file = self.storage.create(&spare_file_name(RESERVE_FILE_NUMBER))?;
        for from in (0..bytes).step_by(PREALLOCATE_STEP_BYTES) {
            Preallocation::Reserve.fill(&*file, from..bytes.min(from + PREALLOCATE_STEP_BYTES))?;
        }
        self.spare_files.lock().has_reserve_file = true;
        Ok(())
    }

    /// Fails if the disk has less than `bytes` of free space. Callers check this before they write a file, so that they
    /// need not remove an incomplete file.
    fn check_free_space(&self, bytes: usize) -> io::Result<()> {
        if self.storage.free_bytes()? < bytes as u64 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Deletes the reserve file, so that its space can be used. Returns false if there is none.
    pub fn delete_reserve_file(&self) -> bool {
        let has_reserve = std::mem::take(&mut self.spare_files.lock().has_reserve_file);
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

    pub fn set_free_bytes(&self, bytes: u64) {
        self.free_bytes.store(bytes, Ordering::Relaxed);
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
