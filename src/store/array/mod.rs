//! Arrays: strings at any indexes from 0 to [`INDEX_MAX`]. The gaps between the indexes need no memory.
//!
//! The elements are in *leaves*, in the order of their indexes. Each leaf has a *start*: it holds the elements from its
//! start up to the start of the next leaf. The first leaf starts at 0, and is the only one that can be empty.

#![allow(unsafe_code)]

mod leaf;
mod ring;
mod totals;
mod unread;

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::OnceLock;

use self::leaf::Leaf;
use self::totals::Totals;
pub(super) use self::unread::UnreadIndexes;
use super::defrag::{DefragCursor, TreeCursor};
use super::value_reader::Readers;
use super::{LargeCollection, ValueType};
use crate::base::relocator::Relocator;

pub const INDEX_MAX: u64 = u64::MAX - 1;
pub const ALL_INDEXES: RangeInclusive<u64> = 0..=INDEX_MAX;
pub const LEAF_ELEMENTS_MAX: usize = leaf::ELEMENTS_MAX;

/// Estimated memory of a leaf in the tree, with its totals. Assumes that tree nodes are half full, as after appending.
const TREE_ENTRY_BYTES: usize = 2 * size_of::<(u64, LaterLeaf)>() + size_of::<Totals>();

/// A leaf after the first. The first leaf has no totals, so that small arrays stay small.
#[derive(Clone, Debug)]
struct LaterLeaf {
    leaf: Leaf,
    /// Set when the totals of the whole leaf are first needed. A change of the leaf clears them.
    totals: OnceLock<Box<Totals>>,
}

impl LaterLeaf {
    /// Returns the totals of the elements in `indexes`, which must begin before the leaf. Keeps those of the whole leaf.
    fn totals(&self, indexes: RangeInclusive<u64>) -> Option<Totals> {
        let is_whole = self.leaf.last_index() <= Some(*indexes.end());
        if is_whole && let Some(totals) = self.totals.get() {
            return Some(**totals);
        }
        let totals = Totals::of(self.leaf.values(indexes))?;
        if is_whole {
            self.totals.get_or_init(|| Box::new(totals));
        }
        Some(totals)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Array {
    first: Leaf,
    /// The leaves after the first. The key is the start of the leaf.
    others: BTreeMap<u64, LaterLeaf>,
    count: usize,
    /// Memory that the leaves have allocated.
    leaf_bytes: usize,
    /// The index at which ARINSERT and ARRING continue. Above [`INDEX_MAX`] after an insertion at that index.
    pub cursor: u64,
    pub(super) readers: Readers,
}

// SAFETY: no other type returns `ValueType::Array`.
unsafe impl LargeCollection for Array {
    fn static_value_type() -> ValueType {
        ValueType::Array
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        self.count
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Array>() + self.leaf_bytes + self.others.len() * TREE_ENTRY_BYTES
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        Some(&mut self.readers)
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        let mut copy = self.clone();
        // The copies of the leaves have no spare capacity.
        copy.leaf_bytes = copy.leaves(ALL_INDEXES).map(Leaf::allocated_bytes).sum();
        Box::new(copy)
    }

    fn defragment_part(&mut self, cursor: &mut DefragCursor, relocator: &mut Relocator) -> bool {
        let others = cursor.state::<TreeCursor<u64>>();
        if matches!(others, TreeCursor::Start) {
            self.first.defragment(relocator);
        }
        others.step_with_values(&mut self.others, relocator, |later, relocator| {
            later.leaf.defragment(relocator);
            later.totals = later.totals.take().map(|totals| relocator.relocate_box(totals).into()).unwrap_or_default();
        })
    }
}

impl Array {
    /// Returns the highest index plus one.
    pub fn span(&self) -> u64 {
        let last_leaf = self.others.last_key_value().map_or(&self.first, |(_, later)| &later.leaf);
        last_leaf.last_index().map_or(0, |last| last + 1)
    }

    pub fn get(&self, index: u64) -> Option<&[u8]> {
        self.leaf_of(index).1.get(index)
    }

    /// Iterates over the existing elements with their indexes.
    pub fn range(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        self.leaves(indexes.clone()).flat_map(move |leaf| leaf.range(indexes.clone()))
    }

    /// Iterates over the existing elements.
    #[inline]
    pub fn values(&self, indexes: RangeInclusive<u64>) -> impl Iterator<Item = &[u8]> {
        self.leaves(indexes.clone()).flat_map(move |leaf| leaf.values(indexes.clone()))
    }

    /// Returns the exact totals of the existing elements. Returns `None` if there are none, or if [`Totals::of`] fails.
    pub fn totals(&self, indexes: RangeInclusive<u64>) -> Option<Totals> {
        let first = Totals::of(self.leaf_of(*indexes.start()).1.values(indexes.clone()))?;
        let mut later = self.later_leaves(indexes.clone()).map(|later| later.totals(indexes.clone()));
        later.try_fold(first, |totals, next| Some(totals.merge(next?))).filter(|totals| *totals != Totals::EMPTY)
    }

    /// Returns true if the index had no element before.
    pub fn set(&mut self, index: u64, value: &[u8]) -> bool {
        assert!(index <= INDEX_MAX);
        self.before_change(index..=index);
        loop {
            match self.update_leaf(index, |leaf| leaf.set_or_split(index, value)).1 {
                Ok(is_new) => {
                    self.count += usize::from(is_new);
                    return is_new;
                }
                Err((start, leaf)) => {
                    self.leaf_bytes += leaf.allocated_bytes();
                    self.others.insert(start, LaterLeaf { leaf, totals: OnceLock::new() });
                }
            }
        }
    }

    /// Returns the number of removed elements.
    pub fn remove(&mut self, indexes: RangeInclusive<u64>) -> usize {
        self.before_change(indexes.clone());
        let (mut removed, mut next) = (0, Some(*indexes.end()));
        while let Some(index) = next.filter(|index| index >= indexes.start()) {
            let (start, (count, is_empty)) =
                self.update_leaf(index, |leaf| (leaf.remove(indexes.clone()), leaf.last_index().is_none()));
            if is_empty && let Some(later) = self.others.remove(&start) {
                self.leaf_bytes -= later.leaf.allocated_bytes();
            }
            (removed, next) = (removed + count, start.checked_sub(1));
        }
        self.count -= removed;
        removed
    }

    /// Returns the number of elements in each leaf, and whether their indexes have no gaps.
    pub fn leaf_sizes(&self) -> impl Iterator<Item = (usize, bool)> {
        self.leaves(ALL_INDEXES).map(|leaf| (leaf.len(), leaf.is_dense())).filter(|(count, _)| *count > 0)
    }

    pub fn leaf_count(&self) -> usize {
        self.others.len() + usize::from(self.first.len() > 0)
    }

    /// Returns all indexes that belong to the same leaf as `index`.
    fn leaf_indexes(&self, index: u64) -> RangeInclusive<u64> {
        let next = self.others.range((Bound::Excluded(index), Bound::Unbounded)).next();
        self.leaf_of(index).0..=next.map_or(INDEX_MAX, |(start, _)| start - 1)
    }

    fn leaf_of(&self, index: u64) -> (u64, &Leaf) {
        self.others.range(..=index).next_back().map_or((0, &self.first), |(start, later)| (*start, &later.leaf))
    }

    fn leaves(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = &Leaf> {
        std::iter::once(self.leaf_of(*indexes.start()).1).chain(self.later_leaves(indexes).map(|later| &later.leaf))
    }

    /// Iterates over the leaves in `indexes`, except the leaf of the first index.
    fn later_leaves(&self, indexes: RangeInclusive<u64>) -> impl DoubleEndedIterator<Item = &LaterLeaf> {
        let (first, last) = indexes.into_inner();
        assert!(first <= last);
        self.others.range((Bound::Excluded(first), Bound::Included(last))).map(|(_, later)| later)
    }

    /// Returns the start of the leaf of `index`, and the result of `change`.
    fn update_leaf<R>(&mut self, index: u64, change: impl FnOnce(&mut Leaf) -> R) -> (u64, R) {
        let (start, leaf) = match self.others.range_mut(..=index).next_back() {
            Some((start, later)) => {
                later.totals.take();
                (*start, &mut later.leaf)
            }
            None => (0, &mut self.first),
        };
        let before = leaf.allocated_bytes();
        let result = change(leaf);
        self.leaf_bytes = self.leaf_bytes + leaf.allocated_bytes() - before;
        (start, result)
    }

    #[inline]
    fn before_change(&mut self, indexes: RangeInclusive<u64>) {
        if self.readers.exist() {
            self.readers = std::mem::take(&mut self.readers).before_element_change(self, indexes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn an_array_has_the_same_elements_as_a_map() {
        for seed in 0..12 {
            let (mut rng, mut array, mut model) = (Rng::from_seed(seed), Array::default(), BTreeMap::new());
            let (base, width) = ([0, INDEX_MAX - 5000][seed as usize % 2], [300, 1000, 5001][seed as usize % 3]);
            for step in 0..3000 {
                let (index, other) = (base + rng.below(width), base + rng.below(width));
                let indexes = index..=other.max(index).min(index.saturating_add(rng.below(3) * rng.below(100)));
                if rng.below(20) == 0 {
                    let count = model.extract_if(indexes.clone(), |_, _| true).count();
                    assert_eq!(array.remove(indexes.clone()), count);
                } else {
                    let length = if rng.below(100) == 0 { rng.below(100_000) } else { rng.below(90) };
                    let value = vec![step as u8; length as usize];
                    assert_eq!(array.set(index, &value), model.insert(index, value).is_none());
                }
                assert_eq!(array.get(other), model.get(&other).map(Vec::as_slice));
                let expected = model.range(indexes.clone()).map(|(index, value)| (*index, value.as_slice()));
                assert!(array.values(indexes.clone()).eq(expected.clone().map(|(_, value)| value)), "seed {seed}");
                assert!(array.range(indexes).rev().eq(expected.rev()), "seed {seed}");
                assert_eq!((array.len(), array.span()), (model.len(), model.keys().last().map_or(0, |last| last + 1)));
            }
            assert!(array.range(ALL_INDEXES).eq(model.iter().map(|(index, value)| (*index, value.as_slice()))));
            assert_eq!(array.leaf_bytes, array.leaves(ALL_INDEXES).map(Leaf::allocated_bytes).sum::<usize>());
        }
    }

    #[test]
    fn totals_follow_each_change() {
        let (mut rng, mut array, mut exact_count) = (Rng::from_seed(1), Array::default(), 0);
        for _ in 0..5000 {
            let index = rng.below(800);
            match rng.below(500) {
                0 => _ = array.set(index, b"text"),
                1..20 => _ = array.remove(index..=index + rng.below(50)),
                _ => _ = array.set(index, format!("{}.25", rng.below(2000) as i64 - 1000).as_bytes()),
            }
            let (one, other) = (rng.below(900), rng.below(900));
            let indexes = one.min(other)..=one.max(other);
            let expected = Totals::of(array.values(indexes.clone())).filter(|totals| totals.min <= totals.max);
            assert_eq!(array.totals(indexes), expected);
            exact_count += usize::from(expected.is_some());
        }
        assert!(exact_count > 1000 && array.leaf_count() > 3, "{exact_count}");
    }

    #[test]
    fn leaves_are_full_after_filling_in_either_direction() {
        let (mut upwards, mut downwards) = (Array::default(), Array::default());
        for index in 0..10 * LEAF_ELEMENTS_MAX as u64 {
            upwards.set(index, b"value");
            downwards.set(INDEX_MAX - index, b"value");
        }
        for array in [upwards, downwards] {
            assert!(array.leaf_sizes().eq([(LEAF_ELEMENTS_MAX, true); 10]));
        }
    }
}
