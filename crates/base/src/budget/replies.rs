//! The part of the budget that large replies use. It lasts until the socket has taken them.
//!
//! Replies may use the free memory plus an *allowance* of 5/4 of the share, minus all leases. Replies above this
//! allowance count for `maxmemory`, as in Redis.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Budget;
use crate::memory;

/// Smallest size of a claim. Smaller replies need none, so they do not change a counter that all workers share.
const CLAIMED_BYTES_MIN: u64 = 64 << 10;
/// A buffer of replies may always have this length.
const ACCEPTED_BYTES_MAX: u64 = 1 << 20;

/// The memory of the replies of one client. Dropping it gives the memory back.
#[derive(Default)]
pub struct ReplyClaim(Option<(Arc<Budget>, u64)>);

/// The limit for the replies that one thread writes.
pub struct ReplyRoom {
    budget: Arc<Budget>,
    claim: RefCell<ReplyClaim>,
    /// During [`ReplyRoom::run_job`], the part of the claim that the job has added.
    job_bytes: Cell<Option<u64>>,
    refused_bytes: Cell<u64>,
}

/// Returns the capacity that a full buffer of replies with this length gets. A large buffer grows only by a quarter.
pub fn with_spare_capacity(bytes: u64) -> u64 {
    bytes.saturating_add(bytes.min(2 << 20).max(bytes / 4))
}

impl Budget {
    fn reply_allowance_bytes(&self) -> u64 {
        self.share_bytes() / 4 * 5
    }

    pub(super) fn reply_bytes(&self) -> u64 {
        self.reply_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory of the replies that [`memory::used_bytes`] includes.
    fn used_reply_bytes(&self) -> u64 {
        self.reply_bytes().saturating_sub(self.job_reply_bytes.load(Ordering::Relaxed))
    }

    /// Returns the memory of replies that does not count for `maxmemory`.
    pub fn uncounted_reply_bytes(&self) -> u64 {
        self.used_reply_bytes().min(with_spare_capacity(self.reply_allowance_bytes()))
    }

    /// Returns the size of the largest reply that fits without other replies and leases.
    pub fn reply_bytes_max(&self) -> u64 {
        let (data_bytes_max, allowance) = (self.data_bytes_max.load(Ordering::Relaxed), self.reply_allowance_bytes());
        let data_bytes = (self.data_bytes)().saturating_sub(self.used_reply_bytes());
        if data_bytes > data_bytes_max.saturating_add(allowance) {
            // The process does not live within `maxmemory`. A replica ignores it, for example.
            return allowance.max(self.process_bytes_max().saturating_sub(data_bytes) / 2);
        }
        allowance.saturating_add(data_bytes_max.saturating_sub(data_bytes))
    }

    /// Returns the size that all replies together may have now.
    fn reply_room_bytes(&self) -> u64 {
        self.reply_bytes_max().saturating_sub(self.leased_bytes()).max(self.share_bytes() / 2)
    }

    /// Returns the bytes by which the output of clients that do not read may still grow. Such *backlogs* leave half of
    /// the room to new replies.
    pub fn free_backlog_bytes(&self) -> u64 {
        (self.reply_room_bytes() / 2).saturating_sub(self.reply_bytes())
    }

    /// Returns true if a new reply of this size fits now.
    pub fn has_room_for_reply(&self, bytes: u64) -> bool {
        self.reply_bytes().saturating_add(bytes) <= self.reply_room_bytes()
    }
}

impl ReplyClaim {
    fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |(_, bytes)| *bytes)
    }

    #[inline]
    pub fn set(&mut self, budget: &Arc<Budget>, bytes: u64) {
        if bytes >= CLAIMED_BYTES_MIN || self.0.is_some() {
            self.change(budget, bytes);
        }
    }

    /// Like [`ReplyClaim::set`], for a backlog that cannot be stopped. The bytes that do not fit count for `maxmemory`.
    pub fn set_within_room(&mut self, budget: &Arc<Budget>, bytes: u64) {
        let is_growing = bytes > self.bytes().max(CLAIMED_BYTES_MIN);
        self.set(budget, if is_growing { bytes.min(self.bytes() + budget.free_backlog_bytes()) } else { bytes });
    }

    #[cold]
    fn change(&mut self, budget: &Arc<Budget>, bytes: u64) {
        if bytes < CLAIMED_BYTES_MIN {
            *self = ReplyClaim::default();
        } else {
            let (_, claimed) = self.0.get_or_insert_with(|| (budget.clone(), 0));
            budget.reply_bytes.fetch_add(bytes.wrapping_sub(std::mem::replace(claimed, bytes)), Ordering::Relaxed);
        }
    }
}

impl Drop for ReplyClaim {
    fn drop(&mut self) {
        if let Some((budget, bytes)) = &self.0 {
            budget.reply_bytes.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

impl ReplyRoom {
    pub fn new(budget: Arc<Budget>) -> ReplyRoom {
        ReplyRoom { budget, claim: RefCell::default(), job_bytes: Cell::new(None), refused_bytes: Cell::new(0) }
    }

    /// Returns true if the buffer of replies may grow to this length. Its memory is then claimed until
    /// [`ReplyRoom::release`].
    pub fn try_grow_to(&self, bytes: u64) -> bool {
        let (budget, mut claim) = (&self.budget, self.claim.borrow_mut());
        let fits = bytes <= ACCEPTED_BYTES_MAX
            || (budget.reply_bytes() - claim.bytes()).saturating_add(bytes) <= budget.reply_room_bytes();
        if fits {
            let claimed = claim.bytes().max(with_spare_capacity(bytes));
            let before = claim.bytes();
            claim.set(budget, claimed);
            if let Some(job_bytes) = self.job_bytes.get().filter(|_| claim.bytes() > before) {
                budget.job_reply_bytes.fetch_add(claim.bytes() - before, Ordering::Relaxed);
                self.job_bytes.set(Some(job_bytes + claim.bytes() - before));
            }
        } else {
            self.refused_bytes.set(bytes);
        }
        fits
    }

    /// Runs `work`, which may write replies, in [`memory::run_command_job`].
    #[inline]
    pub fn run_job<R>(&self, work: impl FnOnce() -> R) -> R {
        /// Lets the claim cover the replies before the job ends, also after a panic.
        struct JobEnd<'r>(&'r ReplyRoom);
        impl Drop for JobEnd<'_> {
            fn drop(&mut self) {
                if let Some(bytes @ 1..) = self.0.job_bytes.take() {
                    self.0.budget.job_reply_bytes.fetch_sub(bytes, Ordering::Relaxed);
                }
            }
        }
        self.job_bytes.set(self.job_bytes.get().or(Some(0)));
        memory::run_command_job(|| {
            let _end = JobEnd(self);
            work()
        })
    }

    /// Returns the last length that did not fit.
    pub fn refused_bytes(&self) -> u64 {
        self.refused_bytes.get()
    }

    /// Must be called when the buffer is freed, or when a connection has claimed it.
    #[inline]
    pub fn release(&self) {
        self.claim.borrow_mut().set(&self.budget, 0);
    }
}

impl std::fmt::Debug for ReplyRoom {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ReplyRoom").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn replies_and_leases_leave_room_for_each_other() {
        thread_local!(static USED_BYTES: Cell<u64> = const { Cell::new(480 * MB) });
        let budget = Budget::with_data(480 * MB, || USED_BYTES.get());
        let room = ReplyRoom::new(budget.clone());
        assert!(!room.try_grow_to(101 * MB) && room.refused_bytes() == 101 * MB);
        let lease = budget.try_lease(80 * MB).unwrap();
        assert!(budget.has_room_for_reply(40 * MB) && !budget.has_room_for_reply(41 * MB));
        drop(lease);
        assert!(room.try_grow_to(100 * MB));

        let mut waiting = ReplyClaim::default();
        waiting.set(&budget, 100 * MB);
        room.release();
        USED_BYTES.set(580 * MB);
        assert_eq!((budget.uncounted_reply_bytes(), budget.reply_bytes_max()), (100 * MB, 100 * MB));
        assert!(!room.try_grow_to(2 * MB));
        assert!(budget.try_lease(41 * MB).is_none() && budget.try_lease(40 * MB).is_some());
        drop(waiting);
        assert_eq!(budget.uncounted_reply_bytes(), 0);
    }
}
