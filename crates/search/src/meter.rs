//! Counts the work of a search, and regularly asks the caller whether the search must stop.

use std::cell::Cell;

use crate::error::QueryError;

/// One unit of work takes a few nanoseconds.
const WORK_PER_CHECK: usize = 1 << 14;

pub struct Meter<'c> {
    must_stop: &'c dyn Fn() -> bool,
    work_left: Cell<usize>,
}

impl<'c> Meter<'c> {
    pub fn new(must_stop: &'c dyn Fn() -> bool) -> Meter<'c> {
        Meter { must_stop, work_left: Cell::new(0) }
    }

    /// Counts work before it is done. Each loop whose length a user controls must call this.
    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), QueryError> {
        match self.work_left.get().checked_sub(work + 1) {
            Some(left) => self.work_left.set(left),
            None if (self.must_stop)() => return Err(QueryError::Stopped),
            None => self.work_left.set(WORK_PER_CHECK),
        }
        Ok(())
    }
}
