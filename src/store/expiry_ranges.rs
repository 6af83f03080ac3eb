//! Lower bounds of the expiry times inside a large table, so that one expired key causes no scan of all keys.
//!
//! The positions of a scan are divided into equal ranges, and each range has a bound. A key keeps its position when
//! the table is resized, so the bounds stay valid. Writers lower the bounds, and scans raise them.

use std::ops::Range;

use super::slot::NO_EXPIRY_MS;

/// Tables with fewer entries have no ranges.
const TABLE_ENTRIES_MIN: usize = 256;
/// A new range has at most this many entries on average. If the average exceeds twice this, all ranges are replaced.
pub const RANGE_ENTRIES: usize = 64;

/// One Unix time in milliseconds for each range. Their number is 0 or a power of two.
#[derive(Default)]
pub(super) struct ExpiryRanges(Box<[u64]>);

impl ExpiryRanges {
    pub fn are_needed(entries: usize) -> bool {
        entries >= TABLE_ENTRIES_MIN
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Changes the number of ranges if it is far from right for this many entries. New ranges get `bound_ms`.
    pub fn fit(&mut self, entries: usize, bound_ms: u64) {
        let count = entries.div_ceil(RANGE_ENTRIES).next_power_of_two();
        if !(count / 2..=count * 2).contains(&self.0.len()) {
            self.0 = vec![bound_ms; count].into();
        }
    }

    #[inline]
    fn index_of(&self, position: u64) -> usize {
        ((position * self.0.len() as u64) >> u32::BITS) as usize
    }

    #[inline]
    pub fn bound_ms(&mut self, position: u32) -> Option<&mut u64> {
        self.0.get_mut(self.index_of(position.into()))
    }

    /// Returns the first range whose bound is below `before_ms`. The search begins with the range of `position`.
    pub fn next_due(&self, position: u64, before_ms: u64) -> Option<Range<u64>> {
        let first = self.index_of(position);
        let index = (first + self.0[first..].iter().position(|bound_ms| *bound_ms < before_ms)?) as u64;
        let width = (1 << u32::BITS) / self.0.len() as u64;
        Some(index * width..(index + 1) * width)
    }

    pub fn earliest_ms(&self) -> u64 {
        self.0.iter().copied().min().unwrap_or(NO_EXPIRY_MS)
    }
}
