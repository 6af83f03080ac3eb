//! The account of the disk space. The lanes, the checkpoint and temporary files ask it before they take space.
//!
//! Other programs can take space at any time. So each claim reads the free space from the file system, and subtracts
//! the *debt*: the space that the changes in the journal still need. This is mainly their copy in the slot logs, because
//! a checkpoint writes this copy before it releases the journal.
//!
//! Each [`Purpose`] must leave some of the free space. So the work that frees space can run when all other work has
//! stopped. The unit is the *step*, which a lane preallocates: 4 MiB by default, and 512 KiB on the smallest disks.
//!
//! | purpose | must leave |
//! |---|---|
//! | `Temporary` | 64 MiB more than `Write` |
//! | `Write`, `Rest` | the debt, a copy of the largest slot log, and 6 steps |
//! | `Removal` | the debt, a copy of the largest slot log, and 3 steps |
//! | `Growth` | 2 steps |
//! | `Reclaim` | nothing |
//!
//! A small write does not use the account. It takes space that its lane has claimed in advance. If space is scarce,
//! the lane reports such writes after about half a step. The reserve file of the journal covers the bytes in between.
//!
//! A thread that holds the lock of the account takes no other lock.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::extents::UNIT_BYTES;
use super::storage::Storage;

/// Steps that writes leave free. A checkpoint needs them for new segments, a manifest and the logs that it compacts.
pub(crate) const WRITE_FLOOR_STEPS: u64 = 6;
const REMOVAL_FLOOR_STEPS: u64 = 3;
const GROWTH_FLOOR_STEPS: u64 = 2;
/// Space that temporary files leave for new writes.
const TEMPORARY_MARGIN_BYTES: u64 = 64 << 20;
/// Assumed length of records whose number is unknown.
pub(crate) const SHORT_RECORD_BYTES: usize = 64;
/// With less space for writes, the log saves space instead of time.
pub const SCARCE_BYTES: u64 = 256 << 20;

/// Returns the limit for each kind of space that the log keeps for itself: an eighth of the disk, or 128 MiB.
pub(crate) fn kept_bytes_max(disk_bytes: u64) -> u64 {
    (disk_bytes / 8).min(128 << 20)
}

/// What disk space is needed for. If the disk becomes full, the purposes are refused in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A temporary file. Its bytes can also stay in memory.
    Temporary,
    Write,
    /// The rest of a transaction that has begun as a `Write`. It can still use the space that its lane has.
    Rest,
    /// A change that only removes data.
    Removal,
    /// A checkpoint makes a slot log longer.
    Growth,
    /// A rotation, a flush, or a compaction that makes a slot log shorter. Also a change that memory already has.
    Reclaim,
}

/// The space that the live segments still need.
#[derive(Clone, Copy, Default)]
pub(crate) struct JournalDebt {
    /// Length of the records and of the large reservations.
    pub record_bytes: u64,
    /// Number of these records. Each may be the first one of its slot.
    pub record_count: u64,
    /// Preallocated and unsynced bytes for which the file system has reserved no space, because it copies on write.
    pub unbacked_bytes: u64,
}

#[derive(Default)]
struct Totals {
    journal: JournalDebt,
    /// Space of the allocations that are running.
    claimed_bytes: u64,
    /// Length of the temporary files with effects. These files end when the journal gets the effects. So the copy in
    /// the slot logs can use their space.
    effect_file_bytes: u64,
    largest_slot_bytes: u64,
    /// Number of slots without a log. The first record of such a slot takes a whole unit.
    empty_slots: u64,
    /// The free space of the file system when it was last read.
    free_bytes: u64,
}

pub struct SpaceAccount {
    storage: Arc<dyn Storage>,
    step_bytes: u64,
    kept_bytes_max: u64,
    totals: Mutex<Totals>,
    is_scarce: AtomicBool,
}

/// Bytes that count in the account until this value is dropped.
#[must_use]
pub struct Claim {
    account: Arc<SpaceAccount>,
    total: fn(&mut Totals) -> &mut u64,
    bytes: u64,
}

impl Drop for Claim {
    fn drop(&mut self) {
        *(self.total)(&mut self.account.totals.lock()) -= self.bytes;
    }
}

impl SpaceAccount {
    /// Opens the account of the file system of `storage`. `step_bytes` is 0 if there is no log.
    pub fn open(storage: Arc<dyn Storage>, step_bytes: usize) -> io::Result<Arc<SpaceAccount>> {
        let totals = Mutex::new(Totals { free_bytes: storage.free_bytes()?, ..Totals::default() });
        let kept_bytes_max = kept_bytes_max(storage.total_bytes()?);
        Ok(Arc::new(SpaceAccount {
            storage,
            step_bytes: step_bytes as u64,
            kept_bytes_max,
            totals,
            is_scarce: false.into(),
        }))
    }

    /// Claims space for an allocation. Drop the result when the file has the space. If the account refuses, the error
    /// is `StorageFull`. `Write`, `Rest` and `Removal` claim twice `bytes`: for the journal and for the slot logs.
    pub fn claim(self: &Arc<Self>, purpose: Purpose, bytes: u64) -> io::Result<Claim> {
        self.add_claim(purpose, bytes, |totals| &mut totals.claimed_bytes)
    }

    /// Claims space for a temporary file with effects that the journal will get. Drop the result with the file.
    pub fn claim_effect_file(self: &Arc<Self>, bytes: u64) -> io::Result<Claim> {
        self.add_claim(Purpose::Temporary, bytes, |totals| &mut totals.effect_file_bytes)
    }

    fn add_claim(
        self: &Arc<Self>,
        purpose: Purpose,
        bytes: u64,
        total: fn(&mut Totals) -> &mut u64,
    ) -> io::Result<Claim> {
        // Records need their space twice: in the journal, and in the slot logs.
        let copy_bytes = if matches!(purpose, Purpose::Write | Purpose::Rest | Purpose::Removal) { bytes } else { 0 };
        // Read under the lock. Otherwise an allocation could end in between, and be missing in both numbers.
        let mut totals = self.totals.lock();
        totals.free_bytes = self.storage.free_bytes()?;
        if totals.free_bytes < bytes + self.floor_bytes(&totals, purpose, copy_bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        *total(&mut totals) += bytes + copy_bytes;
        Ok(Claim { account: self.clone(), total, bytes: bytes + copy_bytes })
    }

    /// Returns the free space that a claim must leave, if it adds `copy_bytes` to the debt.
    fn floor_bytes(&self, totals: &Totals, purpose: Purpose, copy_bytes: u64) -> u64 {
        let copy_bytes = totals.journal.record_bytes + copy_bytes;
        let debt = |copy_bytes: u64| copy_bytes + totals.claimed_bytes + self.overhead_bytes(totals);
        let journal_debt = debt(copy_bytes.saturating_sub(totals.effect_file_bytes));
        match purpose {
            Purpose::Temporary => debt(copy_bytes) + WRITE_FLOOR_STEPS * self.step_bytes + TEMPORARY_MARGIN_BYTES,
            Purpose::Write | Purpose::Rest => journal_debt + WRITE_FLOOR_STEPS * self.step_bytes,
            Purpose::Removal => journal_debt + REMOVAL_FLOOR_STEPS * self.step_bytes,
            Purpose::Growth => GROWTH_FLOOR_STEPS * self.step_bytes,
            Purpose::Reclaim => 0,
        }
    }

    /// Returns the space that a checkpoint needs beside the copy of the records.
    fn overhead_bytes(&self, totals: &Totals) -> u64 {
        let new_logs = totals.empty_slots.min(totals.journal.record_count);
        totals.journal.unbacked_bytes
            + (new_logs * UNIT_BYTES).min(self.kept_bytes_max)
            + totals.largest_slot_bytes.min(self.kept_bytes_max)
    }

    /// Returns the space for the journal and its copy, as of the last claim or update.
    pub fn free_bytes(&self) -> u64 {
        let totals = self.totals.lock();
        totals.free_bytes.saturating_sub(self.overhead_bytes(&totals) + WRITE_FLOOR_STEPS * self.step_bytes)
    }

    /// Returns true if little space was left for writes at the last update. Takes no lock.
    pub fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::Relaxed)
    }

    /// Sets the debt of the journal, and reads the free space.
    pub(crate) fn update(&self, journal: JournalDebt) {
        let mut totals = self.totals.lock();
        (totals.journal, totals.free_bytes) = (journal, self.storage.free_bytes().unwrap_or(totals.free_bytes));
        let is_scarce = totals.free_bytes < self.floor_bytes(&totals, Purpose::Write, 0) + SCARCE_BYTES;
        self.is_scarce.store(is_scarce, Ordering::Relaxed);
    }

    /// Tells the account the lengths of the slot logs, one for each slot.
    pub fn set_slot_logs(&self, lengths: impl Iterator<Item = u64>) {
        let sums = lengths.fold((0, 0), |(largest, empty), bytes| (bytes.max(largest), empty + u64::from(bytes == 0)));
        let totals = &mut *self.totals.lock();
        (totals.largest_slot_bytes, totals.empty_slots) = sums;
    }
}

#[cfg(test)]
mod tests;
