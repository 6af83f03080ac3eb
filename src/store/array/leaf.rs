//! A leaf of an array: a few elements in the order of their indexes, with all values in one buffer.
//!
//! A leaf with several elements has at most [`VALUE_BYTES_MAX`] bytes. So a long value has its own leaf, and no change
//! moves many bytes.

use std::ops::{Range, RangeInclusive};

use smallvec::SmallVec;

use crate::base::relocator::Relocator;

pub(super) const ELEMENTS_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    first_index: u64,
    /// The index of each element. Empty if the indexes have no gaps.
    indexes: Box<[u64]>,
    /// The offset of each value in `values`.
    offsets: SmallVec<[u16; 8]>,
    values: Vec<u8>,
}

impl Leaf {
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    pub fn is_dense(&self) -> bool {
        self.indexes.is_empty()
    }

    pub fn allocated_bytes(&self) -> usize {
        let offsets = if self.offsets.spilled() { self.offsets.capacity() } else { 0 };
        size_of_val(&*self.indexes) + offsets * size_of::<u16>() + self.values.capacity()
    }

    pub fn defragment(&mut self, relocator: &mut Relocator) {
        relocator.relocate_slice(&mut self.indexes);
        relocator.relocate_vec(&mut self.values);
        if self.offsets.spilled() {
            let mut offsets = std::mem::take(&mut self.offsets).into_vec();
            relocator.relocate_vec(&mut offsets);
            self.offsets = SmallVec::from_vec(offsets);
        }
    }

    pub fn last_index(&self) -> Option<u64> {
        Some(self.index_at(self.len().checked_sub(1)?))
    }

    pub fn get(&self, index: u64) -> Option<&[u8]> {
        self.find(index).ok().map(|at| self.value_at(at))
    }

    pub fn range(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        self.positions(indexes).map(|at| (self.index_at(at), self.value_at(at)))
    }

    /// Like [`Leaf::range`], but faster, and without the indexes.
    #[inline]
    pub fn values(&self, indexes: RangeInclusive<u64>) -> impl Iterator<Item = &[u8]> {
        let positions = self.positions(indexes);
        let (offsets, values) = (&self.offsets[positions.clone()], self.values.as_slice());
        let inner = offsets.windows(2).map(|pair| &values[usize::from(pair[0])..usize::from(pair[1])]);
        inner.chain(positions.last().map(|at| self.value_at(at)))
    }

    /// Sets an element, and returns true if it is new. If the leaf has no room, returns a new leaf with its start
    /// instead. The new leaf follows this one, and the caller must try again.
    pub fn set_or_split(&mut self, index: u64, value: &[u8]) -> Result<bool, (u64, Leaf)> {
        let found = self.find(index);
        let replaced = found.map_or_else(|at| at..at, |at| at..at + 1);
        let others = self.len() - replaced.len();
        let bytes = self.values.len() - self.byte_range(replaced.clone()).len() + value.len();
        if others > 0 && (others == ELEMENTS_MAX || bytes > VALUE_BYTES_MAX) {
            // A split at either end keeps the leaves full if the array is filled in order.
            return Err(self.split_off(match found {
                Err(at) if at == 0 || at == self.len() => at,
                _ => self.len() / 2,
            }));
        }
        let offset = self.splice_values(replaced, value);
        if let Err(at) = found {
            self.insert_index(at, index);
            self.offsets.insert(at, offset);
        }
        Ok(found.is_err())
    }

    /// Returns the number of removed elements.
    pub fn remove(&mut self, indexes: RangeInclusive<u64>) -> usize {
        let removed = self.positions(indexes);
        if !removed.is_empty() {
            self.splice_values(removed.clone(), b"");
            self.remove_indexes(removed.clone());
            self.offsets.drain(removed.clone());
        }
        removed.len()
    }

    #[inline]
    fn index_at(&self, at: usize) -> u64 {
        if self.is_dense() { self.first_index + at as u64 } else { self.indexes[at] }
    }

    #[inline]
    fn value_at(&self, at: usize) -> &[u8] {
        &self.values[self.byte_range(at..at + 1)]
    }

    #[inline]
    fn byte_range(&self, positions: Range<usize>) -> Range<usize> {
        let offset = |at| self.offsets.get(at).map_or(self.values.len(), |offset: &u16| usize::from(*offset));
        offset(positions.start)..offset(positions.end)
    }

    /// Returns the position of an index. The error is the position at which the index would be inserted.
    fn find(&self, index: u64) -> Result<usize, usize> {
        match index.checked_sub(self.first_index) {
            _ if !self.is_dense() => self.indexes.binary_search(&index),
            Some(at) if at < self.len() as u64 => Ok(at as usize),
            Some(_) => Err(self.len()),
            None => Err(0),
        }
    }

    fn positions(&self, indexes: RangeInclusive<u64>) -> Range<usize> {
        self.find(*indexes.start()).unwrap_or_else(|at| at)..self.find(*indexes.end()).map_or_else(|at| at, |at| at + 1)
    }

    /// Replaces the values at some positions by one value, and corrects the later offsets. Returns its offset.
    fn splice_values(&mut self, positions: Range<usize>, value: &[u8]) -> u16 {
        let (old, length) = (self.byte_range(positions.clone()), self.values.len());
        let (end, new_length) = (old.start + value.len(), length - old.len() + value.len());
        if end != old.end {
            if new_length > self.values.capacity() {
                self.values.reserve_exact(new_length - length + length.min(VALUE_BYTES_MAX) / 2);
            }
            self.values.resize(new_length.max(length), 0);
            self.values.copy_within(old.end..length, end);
            self.values.truncate(new_length);
            let shift = end.wrapping_sub(old.end) as u16;
            self.offsets[positions.end..].iter_mut().for_each(|offset| *offset = offset.wrapping_add(shift));
            if new_length < self.values.capacity() / 4 {
                self.values.shrink_to_fit();
            }
        }
        self.values[old.start..end].copy_from_slice(value);
        old.start as u16
    }

    /// Must be called before `offsets` gets the new element.
    fn insert_index(&mut self, at: usize, index: u64) {
        match self.last_index() {
            None => self.first_index = index,
            Some(_) if self.is_dense() && index + 1 == self.first_index => self.first_index = index,
            Some(last) if self.is_dense() && index == last + 1 => {}
            Some(_) => self.edit_indexes(|indexes| indexes.insert(at, index)),
        }
    }

    /// Must be called before `offsets` loses the elements.
    fn remove_indexes(&mut self, positions: Range<usize>) {
        match self.is_dense() {
            true if positions.end == self.len() => {}
            true if positions.start == 0 => self.first_index += positions.end as u64,
            _ => self.edit_indexes(|indexes| drop(indexes.drain(positions))),
        }
    }

    fn edit_indexes(&mut self, edit: impl FnOnce(&mut Vec<u64>)) {
        let mut indexes = match self.is_dense() {
            true => (self.first_index..).take(self.len()).collect(),
            false => std::mem::take(&mut self.indexes).into_vec(),
        };
        indexes.reserve_exact(1);
        edit(&mut indexes);
        self.first_index = indexes.first().copied().unwrap_or(0);
        if indexes.last().is_some_and(|last| last - self.first_index >= indexes.len() as u64) {
            self.indexes = indexes.into();
        }
    }

    /// Moves the elements from the position `at` on to a new leaf. Returns that leaf with its start.
    fn split_off(&mut self, at: usize) -> (u64, Leaf) {
        let start = if at == 0 { self.first_index } else { self.index_at(at - 1) + 1 };
        let mut moved = Leaf::default();
        if at == 0 {
            std::mem::swap(self, &mut moved);
        }
        for (index, value) in self.range(start..=u64::MAX) {
            moved.set_or_split(index, value).expect("a part of a leaf fits into a leaf");
        }
        self.remove(start..=u64::MAX);
        for leaf in [self, &mut moved] {
            leaf.offsets.shrink_to_fit();
            leaf.values.shrink_to_fit();
        }
        (start, moved)
    }
}
