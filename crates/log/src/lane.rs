//! A lane: the part of the journal that one thread appends to.
//!
//! The lock of the lane protects its state. A thread may take this lock while it holds locks of slots. Threads rarely
//! wait for the lock: only the thread of the lane takes it often, for each append. Other threads take the lock for a
//! rotation, for a `synced` record, and to add the next segment file.
//!
//! An append writes directly to the mapped segment if the new record ends before `fast_path_end`. This limit leaves
//! space for the `sealed` record, and for appends while the preallocator works. If the append needs more space, or if a
//! rotation has started a new generation, the append first calls `make_room`.
//!
//! **Headroom.** If the preallocator keeps up, half of `preallocate_bytes` is always available. The lane then has
//! headroom, and changes up to this length need no reservation. The thread of the lane checks this without the lock,
//! before it changes anything in memory. This is safe: no other thread uses the space, and a rotation fails unless the
//! new segment has as much space.
//!
//! **Large reservations.** A lane asks the account only when it allocates space. So a lane frees
//! the space that a large reservation has not used. Otherwise later changes could fill this space without a check.

use std::io;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::extents::UNIT_BYTES;
use super::journal_core::JournalCore;
use super::record::{self, EFFECT_BYTES_MAX, RecordHeader, RecordKind};
use super::segment::{PREALLOCATE_STEP_BYTES, SEGMENT_HEADER_BYTES, Segment, SegmentFile, SegmentWriter};
use super::space::Purpose;
use cairn_base::clock;
use cairn_base::lock_order::{LockRank, OrderedMutex};

/// Length of a `sealed` record. Every segment keeps space for one.
const SEALED_RECORD_BYTES: usize = 40;
/// Length of a `synced` record.
const SYNCED_RECORD_BYTES: usize = 56;
/// Space in a segment that changes cannot use.
pub const SEGMENT_OVERHEAD_BYTES: usize = SEGMENT_HEADER_BYTES + SEALED_RECORD_BYTES + SYNCED_RECORD_BYTES;

/// A lane on two cache lines of its own, because processors load cache lines in pairs.
#[repr(align(128))]
pub struct PaddedLane(pub OrderedMutex<Lane>, LaneFlags);

/// Facts that the thread of a lane reads without the lock.
#[derive(Default)]
struct LaneFlags {
    has_headroom: AtomicBool,
    /// True after a reservation of more than [`headroom_bytes`], until [`Lane::end_reservation`].
    has_large_reservation: AtomicBool,
}

impl PaddedLane {
    pub fn new(lane: Lane) -> PaddedLane {
        PaddedLane(OrderedMutex::new(LockRank::Lane, lane), LaneFlags::default())
    }

    /// Returns true if [`headroom_bytes`] can be appended without allocating disk space. Only the thread of the lane
    /// may rely on this.
    #[inline]
    pub fn has_headroom(&self) -> bool {
        self.1.has_headroom.load(Ordering::Relaxed)
    }

    /// Returns true if the lane has a large reservation that has not ended.
    #[inline]
    pub fn has_large_reservation(&self) -> bool {
        self.1.has_large_reservation.load(Ordering::Relaxed)
    }
}

/// Returns how many bytes can be appended if the lane has headroom.
#[inline]
pub fn headroom_bytes(core: &JournalCore) -> usize {
    core.options.preallocate_bytes / 2
}

pub struct Lane {
    pub writer: SegmentWriter,
    number: u32,
    /// Appends up to this offset need no further checks.
    fast_path_end: usize,
    generation: u64,
    /// Generation of the latest rotation that must fail. The lane had no space for a new segment, so it wrote a change
    /// of this generation into an older segment.
    failed_generation: u64,
    /// True if the segment has changes.
    has_changes: bool,
    /// True if there are changes that no `synced` record covers.
    pub needs_synced_record: bool,
    /// Bytes that are reserved but not yet appended.
    reserved_bytes: usize,
    /// Number of the segment and offset at which the lane has last checked the account.
    checked_at: (u64, usize),
    /// File for the next segment. It may be preallocated.
    pub next_file: Option<SegmentFile>,
}

impl Lane {
    /// Returns a lane without a segment.
    pub fn new(number: u32, generation: u64) -> Lane {
        let writer = SegmentWriter::start_segment(SegmentFile::placeholder(), number, 0, generation, clock::unix_ms());
        Lane {
            writer,
            number,
            fast_path_end: 0,
            generation,
            failed_generation: 0,
            has_changes: false,
            needs_synced_record: false,
            reserved_bytes: 0,
            checked_at: (0, 0),
            next_file: None,
        }
    }

    /// Sets the first segment of the lane. It must have no changes.
    pub fn start(&mut self, core: &JournalCore, mut writer: SegmentWriter) {
        writer.set_generation(self.generation);
        self.writer = writer;
        self.update_fast_path(core);
    }

    /// Returns true if the segment has changes. They were all appended after the last rotation.
    pub fn has_changes(&self) -> bool {
        self.has_changes
    }

    /// Appends `count` changes, which have `bytes` bytes together. After an error, nothing was appended.
    #[inline]
    pub fn append(
        &mut self,
        core: &JournalCore,
        count: usize,
        bytes: usize,
        write: impl FnOnce(&mut [u8], u64),
    ) -> io::Result<()> {
        let is_fast = self.fits_fast_path(core, bytes);
        if !is_fast {
            self.make_room(core, bytes, Purpose::Reclaim)?;
        }
        self.writer.count_changes(count);
        self.writer.append(bytes, write);
        if !is_fast {
            // This change may have used the headroom.
            self.update_fast_path(core);
            self.check_account_if_due(core);
        }
        self.has_changes = true;
        if !self.needs_synced_record {
            self.needs_synced_record = true;
            core.fsync_rounds.wake_idle_thread();
        }
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes);
        Ok(())
    }

    /// Checks the account if space is scarce. The preallocator does this too, but it can be late.
    #[cold]
    fn check_account_if_due(&mut self, core: &JournalCore) {
        let (at, (number, offset)) = ((self.writer.segment().number(), self.writer.end()), self.checked_at);
        if at >= (number, offset + headroom_bytes(core)) && core.space.is_scarce() && core.health.is_running() {
            self.checked_at = at;
            core.check_account();
        }
    }

    /// Makes sure that this many bytes can be appended, even after a rotation. After an error, only a reservation
    /// within the headroom stays.
    pub fn reserve(&mut self, core: &JournalCore, bytes: usize, purpose: Purpose) -> io::Result<()> {
        if self.reserved_bytes > headroom_bytes(core) && self.end_in_segment(bytes).is_none() {
            // A growing transaction moves to a new segment, and must not have its space in both.
            self.end_reservation(core);
        }
        let previous = mem::replace(&mut self.reserved_bytes, bytes);
        if bytes > headroom_bytes(core) {
            self.flags(core).has_large_reservation.store(true, Ordering::Relaxed);
        }
        if self.fits_fast_path(core, bytes) {
            return Ok(());
        }
        self.make_room(core, bytes, purpose).inspect_err(|_| self.reserved_bytes = previous)?;
        self.check_account_if_due(core);
        Ok(())
    }

    /// Ends the reservation, and frees all unused space except for the usual `preallocate_bytes`.
    #[cold]
    pub fn end_reservation(&mut self, core: &JournalCore) {
        self.reserved_bytes = 0;
        self.flags(core).has_large_reservation.store(false, Ordering::Relaxed);
        self.writer.shrink(core.options.preallocate_bytes, PREALLOCATE_STEP_BYTES);
        self.update_fast_path(core);
    }

    fn flags<'c>(&self, core: &'c JournalCore) -> &'c LaneFlags {
        &core.lanes[self.number as usize].1
    }

    /// Returns the length of the segment with `bytes` more bytes and its `sealed` record, or `None` if they do not fit.
    fn end_in_segment(&self, bytes: usize) -> Option<usize> {
        let end = self.writer.end() + bytes + SEALED_RECORD_BYTES;
        (end <= self.writer.segment().segment_file().capacity()).then_some(end)
    }

    #[inline]
    fn fits_fast_path(&self, core: &JournalCore, bytes: usize) -> bool {
        // Relaxed is enough: see the head comment of `journal.rs`.
        self.generation == core.generation.load(Ordering::Relaxed) && self.writer.end() + bytes <= self.fast_path_end
    }

    #[cold]
    fn make_room(&mut self, core: &JournalCore, bytes: usize, purpose: Purpose) -> io::Result<()> {
        if bytes > EFFECT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if self.writer.segment().is_placeholder() {
            // All lanes start together: see `JournalCore::start_lanes`.
            return Err(io::ErrorKind::StorageFull.into());
        }
        let generation = core.generation.load(Ordering::Relaxed);
        let mut switched = Ok(());
        if self.generation != generation {
            switched = self.switch_generation(core, bytes, generation, purpose);
            if let Err(error) = &switched {
                core.handle_error("starting a segment", error);
            }
        }
        let file = self.writer.segment().segment_file();
        match self.end_in_segment(bytes) {
            None => switched.and_then(|()| self.start_next_segment(core, bytes, generation, purpose))?,
            Some(end) if end > file.preallocated_bytes() => core.preallocate(file, end, purpose)?,
            Some(_) => {}
        }
        if self.generation != generation {
            self.failed_generation = generation;
        }
        self.update_fast_path(core);
        Ok(())
    }

    /// Updates the flag for [`PaddedLane::has_headroom`]. Normally, checks the preallocated space left in the current
    /// segment. If that segment is fully preallocated, checks the file for the next segment instead.
    pub fn update_headroom(&mut self, core: &JournalCore) {
        self.writer.refresh_preallocated();
        let wanted = headroom_bytes(core) + SEGMENT_OVERHEAD_BYTES;
        let is_preallocated = self.writer.segment().segment_file().preallocated_bytes()
            == self.writer.segment().segment_file().capacity();
        let has_headroom = match &self.next_file {
            Some(next) if is_preallocated => next.preallocated_bytes() >= wanted,
            None if is_preallocated => false,
            _ => self.writer.available_bytes() >= wanted,
        };
        self.flags(core).has_headroom.store(has_headroom, Ordering::Relaxed);
    }

    /// Updates `fast_path_end` after the preallocator has worked. Wakes the preallocator if little space is left.
    fn update_fast_path(&mut self, core: &JournalCore) {
        self.update_headroom(core);
        let filled = self.writer.end() + self.writer.available_bytes();
        if filled == self.writer.segment().segment_file().capacity() {
            self.fast_path_end = filled - SEALED_RECORD_BYTES;
            return;
        }
        let low_water = filled.saturating_sub(core.options.preallocate_bytes / 2);
        self.fast_path_end = low_water.min(filled - SEALED_RECORD_BYTES.min(filled));
        if self.writer.end() >= self.fast_path_end {
            core.preallocator.wake();
        }
    }

    /// Changes the generation of the lane. If the segment has changes, starts a new segment.
    fn switch_generation(
        &mut self,
        core: &JournalCore,
        bytes: usize,
        generation: u64,
        purpose: Purpose,
    ) -> io::Result<()> {
        if self.has_changes {
            return self.start_next_segment(core, bytes, generation, purpose);
        }
        self.writer.set_generation(generation);
        self.generation = generation;
        Ok(())
    }

    /// Returns a file for the next segment with enough preallocated space.
    fn take_next_file(&mut self, core: &JournalCore, bytes: usize, purpose: Purpose) -> io::Result<SegmentFile> {
        let wanted = bytes + SEGMENT_OVERHEAD_BYTES;
        let mut file = match self.next_file.take_if(|next| next.capacity() >= wanted) {
            Some(file) => file,
            None => core.prepare_segment_file(wanted)?,
        };
        match core.preallocate(&file, wanted, purpose) {
            Ok(()) => Ok(file),
            Err(error) => {
                file.shrink(core.options.preallocate_bytes);
                match self.next_file {
                    None => self.next_file = Some(file),
                    Some(_) => core.return_unused_file(file),
                }
                Err(error)
            }
        }
    }

    /// Seals the current segment and starts the next one. After an error, nothing has changed.
    ///
    /// Preallocates space for at least `bytes` bytes. A rotation passes 0: then the space must cover `reserved_bytes`
    /// or [`headroom_bytes`], whichever is larger.
    fn start_next_segment(
        &mut self,
        core: &JournalCore,
        bytes: usize,
        generation: u64,
        purpose: Purpose,
    ) -> io::Result<()> {
        let headroom = self.reserved_bytes.max(headroom_bytes(core));
        let file = match self.take_next_file(core, bytes.max(headroom), purpose) {
            // There is no space for the whole headroom, but space for the change is enough.
            Err(_) if bytes > 0 && bytes < headroom => self.take_next_file(core, bytes, purpose)?,
            taken => taken?,
        };
        let before = self.writer.segment().number();
        let writer = SegmentWriter::start_segment(file, self.number, before, generation, clock::unix_ms());
        let header = control_header(RecordKind::Sealed, writer.segment().number());
        self.writer.refresh_preallocated();
        self.writer
            .append(SEALED_RECORD_BYTES, |into, epoch| record::write(into, header, &[b""], SEALED_EFFECT_BYTES, epoch));
        // The order matters: write the `sealed` record, register the new segment, and only then append changes. So if
        // an fsync round sees the new segment, it also syncs the whole old segment.
        core.add_live_segment(Arc::clone(writer.segment()));
        let mut old_writer = mem::replace(&mut self.writer, writer);
        // The space helps the next user of the file. But on a full disk, the next rotation needs it.
        match core.health.is_running() {
            true => old_writer.shrink(core.options.preallocate_bytes, PREALLOCATE_STEP_BYTES),
            false => old_writer.shrink(0, UNIT_BYTES as usize),
        }
        old_writer.seal();
        self.generation = generation;
        self.has_changes = false;
        self.update_fast_path(core);
        core.preallocator.wake();
        Ok(())
    }

    /// Moves the lane to `generation`, so that all older changes are in sealed segments. Fails if an older segment
    /// already contains a change of `generation`.
    pub fn rotate(&mut self, core: &JournalCore, generation: u64) -> io::Result<()> {
        if self.failed_generation >= generation {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.generation < generation {
            self.switch_generation(core, 0, generation, Purpose::Reclaim)
        } else {
            Ok(())
        }
    }

    /// Appends a `synced` record, which states that the first `synced` bytes of segment `number` are durable. `number`
    /// is the last segment of the lane that was synced.
    pub fn append_synced_record(&mut self, number: u64, synced: usize) {
        self.writer.refresh_preallocated();
        if self.writer.available_bytes() < SYNCED_RECORD_BYTES + SEALED_RECORD_BYTES {
            return;
        }
        self.needs_synced_record = (self.writer.segment().number(), self.writer.end()) != (number, synced);
        let digits = format!("{number:016x}");
        let header = control_header(RecordKind::Synced, synced as u64);
        let arguments = [digits.as_bytes()];
        let effect_bytes = record::effect_bytes(&arguments);
        debug_assert_eq!(record::record_bytes(effect_bytes), SYNCED_RECORD_BYTES);
        self.writer
            .append(SYNCED_RECORD_BYTES, |into, epoch| record::write(into, header, &arguments, effect_bytes, epoch));
    }

    /// Returns the work for the preallocator:
    /// - The current segment.
    /// - The file for the next segment, if it needs more preallocation. The file is taken out of the lane.
    /// - True if the lane now has no `next_file`.
    pub fn take_preallocation_work(&mut self, next_bytes: usize) -> (Arc<Segment>, Option<SegmentFile>, bool) {
        let unfilled = self.next_file.take_if(|next| next.preallocated_bytes() < next_bytes.min(next.capacity()));
        (Arc::clone(self.writer.segment()), unfilled, self.next_file.is_none())
    }
}

const SEALED_EFFECT_BYTES: usize = 2;
const _: () = assert!((record::RECORD_HEADER_BYTES + SEALED_EFFECT_BYTES).next_multiple_of(8) == SEALED_RECORD_BYTES);
const _: () = assert!((record::RECORD_HEADER_BYTES + 2 + 16).next_multiple_of(8) == SYNCED_RECORD_BYTES);

fn control_header(kind: RecordKind, sequence: u64) -> RecordHeader {
    RecordHeader { kind, slot: None, database: 0, sequence, time_ms: clock::unix_ms(), parts_after: 0 }
}
