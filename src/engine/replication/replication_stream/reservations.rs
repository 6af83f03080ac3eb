//! Gives each write its offsets in the stream, with one atomic operation.
//!
//! One atomic 64-bit word holds the end of the last reservation, and the database that is selected there. So the same
//! operation tells a write whether it must begin with SELECT. The word holds only the lower 47 bits of the offset. The
//! upper bits come from the end of the backlog, which is always close to this offset.

use std::sync::atomic::{AtomicU64, Ordering};

use super::encode::select_length;
use crate::log::replication::Databases;
use crate::store::DbIndex;

/// Number of lower bits of the word that hold [`CLOSED`], [`NOT_SELECTED`] or the code of a database.
const CODE_BITS: u32 = 17;
const CODE_MASK: u64 = (1 << CODE_BITS) - 1;
/// The code that forbids reservations, because the stream accepts no writes of this server.
const CLOSED: u64 = 0;
const NOT_SELECTED: u64 = 1;

#[inline]
fn code_of(db: DbIndex) -> u64 {
    u64::from(db) + 2
}

/// The place of one write in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reservation {
    pub start: u64,
    /// Length in bytes, including the SELECT if there is one.
    pub length: usize,
    /// The database that the write must select first.
    pub select: Option<DbIndex>,
}

impl Reservation {
    #[inline]
    pub fn end(self) -> u64 {
        self.start + self.length as u64
    }
}

/// The end of the reserved offsets. All writers change this value, so it has its own cache lines.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Reservations {
    word: AtomicU64,
    /// Copy of `BacklogState::end`.
    backlog_end: AtomicU64,
}

impl Reservations {
    /// Returns the 64-bit offset whose lower 47 bits are in `word`.
    #[inline]
    fn offset_of(&self, word: u64) -> u64 {
        let near = self.backlog_end.load(Ordering::Acquire);
        near.wrapping_add_signed((word & !CODE_MASK).wrapping_sub(near << CODE_BITS) as i64 >> CODE_BITS)
    }

    /// Returns the offset after the last byte that is reserved or in the backlog.
    #[inline]
    pub fn end(&self) -> u64 {
        match self.word.load(Ordering::SeqCst) {
            CLOSED => self.backlog_end.load(Ordering::Acquire),
            word => self.offset_of(word),
        }
    }

    /// Stores the end of the backlog. The caller holds the mutex of the stream.
    #[inline]
    pub fn set_backlog_end(&self, end: u64) {
        self.backlog_end.store(end, Ordering::Release);
    }

    /// Allows reservations from the end of the backlog on, with no database selected. The caller ensures that no
    /// write runs.
    pub fn open(&self, backlog_end: u64) {
        self.set_backlog_end(backlog_end);
        self.word.store(backlog_end << CODE_BITS | NOT_SELECTED, Ordering::SeqCst);
    }

    /// Forbids further reservations. The caller ensures that no write runs.
    pub fn close(&self) {
        self.word.store(CLOSED, Ordering::SeqCst);
    }

    /// Reserves `length` bytes, and a SELECT before them if the stream has not selected their first database.
    #[inline(always)]
    pub fn reserve(&self, length: usize, databases: Databases) -> Reservation {
        let mut word = self.word.load(Ordering::Relaxed);
        loop {
            let (mut length, mut select) = (length, None);
            if word & CODE_MASK != code_of(databases.first) {
                assert_ne!(word, CLOSED, "the stream accepts effects");
                (length, select) = (length + select_length(databases.first), Some(databases.first));
            }
            let next = (word & !CODE_MASK).wrapping_add((length as u64) << CODE_BITS) | code_of(databases.last);
            match self.word.compare_exchange_weak(word, next, Ordering::SeqCst, Ordering::Relaxed) {
                Ok(_) => return Reservation { start: self.offset_of(word), length, select },
                Err(other) => word = other,
            }
        }
    }

    /// Reserves `length` bytes for a command that needs no database.
    pub fn reserve_control(&self, length: usize) -> Reservation {
        let word = self.word.fetch_add((length as u64) << CODE_BITS, Ordering::SeqCst);
        assert_ne!(word, CLOSED, "the stream accepts effects");
        Reservation { start: self.offset_of(word), length, select: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_continue_when_the_word_overflows() {
        for start in [0, (1 << 47) - 30, (5 << 47) - 100, 1 << 62] {
            let (reservations, db) = (Reservations::default(), DbIndex::MAX);
            reservations.open(start);
            let first = reservations.reserve(50, Databases { first: 3, last: db });
            assert_eq!(first, Reservation { start, length: 50 + select_length(3), select: Some(3) });
            let control = reservations.reserve_control(14);
            let second = reservations.reserve(50, Databases { first: db, last: 0 });
            assert_eq!((control.start, second.start, second.select), (first.end(), control.end(), None));
            assert_eq!(reservations.end(), second.end());
        }
    }
}
