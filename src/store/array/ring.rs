//! An array as a ring buffer. The ring has the indexes below the span of the array, and the cursor follows its newest
//! element.

use super::{ALL_INDEXES, Array};

impl Array {
    /// Iterates without end over the indexes of the ring, from the newest to the oldest. The array must not be empty.
    pub fn newest_indexes(&self) -> impl Iterator<Item = u64> {
        indexes_before(self.cursor, self.span())
    }

    /// Writes a value at the cursor of a ring with `size` indexes. Returns its index.
    pub fn push_to_ring(&mut self, size: u64, value: &[u8]) -> u64 {
        let index = self.cursor % size;
        self.set(index, value);
        self.cursor = index + 1;
        index
    }

    /// Prepares the array for [`Array::push_to_ring`]. If the ring shrinks, or grows after it has wrapped around, its
    /// newest elements move to the first indexes. The elements before the newest gap are lost.
    pub fn resize_ring(&mut self, size: u64) {
        let span = self.span();
        let has_wrapped = (1..span).contains(&self.cursor);
        if size == span || size > span && !has_wrapped {
            return;
        }
        let newest = indexes_before(self.cursor % span, span).take(size.min(span) as usize);
        let values: Vec<&[u8]> = newest.map_while(|index| self.get(index)).collect();
        let mut resized = Array::default();
        for value in values.into_iter().rev() {
            resized.push_to_ring(size, value);
        }
        self.before_change(ALL_INDEXES);
        *self = Array { readers: std::mem::take(&mut self.readers), ..resized };
    }
}

/// Counts down from the index before `end`. After 0, continues with the index before `span`.
fn indexes_before(end: u64, span: u64) -> impl Iterator<Item = u64> {
    (0..end).rev().chain((0..span).rev().cycle())
}
