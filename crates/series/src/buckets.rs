//! The division of time into buckets of equal length.

use std::ops::Range;

use crate::{Error, TIMESTAMP_MAX, check};

/// The bucket with the index 0 contains the timestamp 0. If it would begin earlier, it is shorter than the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buckets {
    duration_ms: u64,
    alignment: u64,
}

impl Buckets {
    /// One bucket begins at the timestamp `alignment`. Fails if the duration is 0, or a number is too high.
    pub fn new(duration_ms: u64, alignment: u64) -> Result<Self, Error> {
        check((1..=TIMESTAMP_MAX).contains(&duration_ms) && alignment <= TIMESTAMP_MAX)?;
        Ok(Self { duration_ms, alignment })
    }

    pub fn duration_ms(self) -> u64 {
        self.duration_ms
    }

    pub fn alignment(self) -> u64 {
        self.alignment
    }

    pub(crate) fn index_of(self, timestamp: u64) -> u64 {
        (timestamp + self.cut_ms()) / self.duration_ms
    }

    /// Returns the timestamps of a bucket. The bucket must begin at or before [`TIMESTAMP_MAX`].
    pub(crate) fn get(self, index: u64) -> Range<u64> {
        match (index * self.duration_ms).checked_sub(self.cut_ms()) {
            Some(start) => start..start + self.duration_ms,
            None => 0..self.duration_ms - self.cut_ms(),
        }
    }

    /// Returns the bucket that contains the timestamp.
    pub fn around(self, timestamp: u64) -> Range<u64> {
        self.get(self.index_of(timestamp))
    }

    /// Returns the time that the first bucket lacks.
    fn cut_ms(self) -> u64 {
        if self.alignment == 0 { 0 } else { self.duration_ms - 1 - (self.alignment - 1) % self.duration_ms }
    }
}
