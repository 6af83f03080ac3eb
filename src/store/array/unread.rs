//! The indexes of an array that a [`ValueReader`](crate::store::value_reader::ValueReader) has not read yet.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Array, INDEX_MAX};

/// Ranges that do not overlap: the first index of each, by its last index.
pub struct UnreadIndexes(BTreeMap<u64, u64>);

impl UnreadIndexes {
    pub fn all() -> UnreadIndexes {
        UnreadIndexes([(INDEX_MAX, 0)].into())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Finds the first unread index among `indexes`. Removes and returns the unread range around it, within its leaf.
    pub fn take(&mut self, array: &Array, indexes: RangeInclusive<u64>) -> Option<RangeInclusive<u64>> {
        let (&last, &first) = self.0.range(indexes.start()..).next().filter(|(_, first)| *first <= indexes.end())?;
        let leaf = array.leaf_indexes(first.max(*indexes.start()));
        let (from, to) = (first.max(*leaf.start()), last.min(*leaf.end()));
        self.0.remove(&last);
        self.0.extend((first < from).then(|| (from - 1, first)));
        self.0.extend((to < last).then(|| (last, to + 1)));
        Some(from..=to)
    }
}
