//! The values of a field in ascending order. The *rank* of a value is its index in this order, plus 1.
//!
//! Each document has the rank of its first value, or 0 if it has none. So filters and sorting compare small integers.

use std::ops::{Bound, Range};

use super::packed::{Integers, Strings, StringsBuilder, partition_point};
use crate::number::Number;

/// A value of a document.
#[derive(Clone, Copy)]
pub struct NumberEntry {
    /// The [`Number::parts`]. As separate fields, they need less memory.
    pub float: f64,
    pub rest: i16,
    pub document: u32,
    pub is_first: bool,
}

impl NumberEntry {
    #[inline(always)]
    fn value(&self) -> Number {
        Number::of_parts(self.float, self.rest)
    }
}

#[derive(Default)]
pub struct Numbers {
    /// The [`Number::parts`] of each value. `rests` is empty if all are 0.
    values: Box<[f64]>,
    rests: Box<[i16]>,
    /// For each value, the end of its documents in `documents`.
    ends: Integers,
    /// Document numbers, sorted by their value, and then by the document number.
    documents: Integers,
    ranks: Integers,
    has_arrays: bool,
}

impl Numbers {
    /// Entries with the same value must have ascending documents, and the first value of a document comes first.
    /// No value may be NaN.
    pub fn new(mut entries: Vec<NumberEntry>, document_count: usize) -> Numbers {
        if entries.is_empty() {
            return Numbers::default();
        }
        let has_rests = entries.iter().any(|entry| entry.rest != 0);
        if has_rests {
            entries.sort_by_key(|entry| entry.rest);
        }
        entries.sort_by(|one, other| one.float.partial_cmp(&other.float).expect("no value is NaN"));
        entries.dedup_by(|later, earlier| (later.value(), later.document) == (earlier.value(), earlier.document));
        let (mut values, mut ends, mut ranks) = (Vec::new(), Vec::new(), vec![0_u32; document_count]);
        let mut rests = Vec::new();
        for equal in entries.chunk_by(|one, other| one.value() == other.value()) {
            values.push(equal[0].float);
            rests.extend(has_rests.then_some(equal[0].rest));
            ends.push(ends.last().unwrap_or(&0) + equal.len() as u64);
            equal
                .iter()
                .filter(|entry| entry.is_first)
                .for_each(|entry| ranks[entry.document as usize] = values.len() as u32);
        }
        Numbers {
            values: values.into(),
            rests: rests.into(),
            ends: Integers::new(&ends),
            documents: Integers::new(&entries.iter().map(|entry| entry.document).collect::<Vec<_>>()),
            ranks: Integers::new(&ranks),
            has_arrays: entries.iter().any(|entry| !entry.is_first),
        }
    }

    /// Returns true if a document has several values.
    pub fn has_arrays(&self) -> bool {
        self.has_arrays
    }

    #[inline(always)]
    pub fn rank(&self, document: u32) -> usize {
        if self.values.is_empty() { 0 } else { self.ranks.get(document as usize) as usize }
    }

    #[inline]
    pub fn value(&self, rank: usize) -> Option<Number> {
        Some(self.at(rank.checked_sub(1)?))
    }

    #[inline(always)]
    fn at(&self, index: usize) -> Number {
        Number::of_parts(self.values[index], self.rests.get(index).copied().unwrap_or(0))
    }

    pub fn all_ranks(&self) -> Range<usize> {
        1..self.values.len() + 1
    }

    /// Returns the ranks of the values between the bounds.
    pub fn ranks_between(&self, low: Bound<Number>, high: Bound<Number>) -> Range<usize> {
        let start = partition_point(0..self.values.len(), |index| match low {
            Bound::Included(low) => self.at(index) < low,
            Bound::Excluded(low) => self.at(index) <= low,
            Bound::Unbounded => false,
        });
        let end = partition_point(start..self.values.len(), |index| match high {
            Bound::Included(high) => self.at(index) <= high,
            Bound::Excluded(high) => self.at(index) < high,
            Bound::Unbounded => true,
        });
        start + 1..end + 1
    }

    /// Iterates over the documents of these ranks, in the order of the values. A document can occur several times.
    #[inline]
    pub fn documents(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = u32> + ExactSizeIterator {
        let start_of = |rank: usize| rank.checked_sub(2).map_or(0, |before| self.ends.get(before) as usize);
        (start_of(ranks.start)..start_of(ranks.end)).map(|index| self.documents.get(index) as u32)
    }

    /// Iterates over all values, in their order.
    pub fn entries(&self) -> impl Iterator<Item = NumberEntry> {
        self.all_ranks().flat_map(move |rank| {
            let (float, rest) = self.at(rank - 1).parts();
            let entry = move |document| NumberEntry {
                float,
                rest,
                document,
                is_first: !self.has_arrays || self.rank(document) == rank,
            };
            self.documents(rank..rank + 1).map(entry)
        })
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.values)
            + size_of_val(&*self.rests)
            + self.ends.memory_bytes()
            + self.documents.memory_bytes()
            + self.ranks.memory_bytes()
    }
}

/// The values of a sortable field of text or tags.
#[derive(Default)]
pub struct Texts {
    values: Strings,
    ranks: Integers,
}

impl Texts {
    /// `choices` has one element for each document: its index into `values` plus 1, or 0 if it has no value. `values`
    /// can have duplicates and unused elements.
    pub fn new(values: &[&[u8]], mut choices: Vec<u32>) -> Texts {
        let mut ranks = vec![0_u32; values.len() + 1];
        choices.iter().for_each(|choice| ranks[*choice as usize] = u32::from(*choice > 0));
        let mut used: Vec<usize> = (0..values.len()).filter(|index| ranks[index + 1] > 0).collect();
        if used.is_empty() {
            return Texts::default();
        }
        used.sort_by_key(|index| values[*index]);
        let mut sorted = StringsBuilder::default();
        for equal in used.chunk_by(|one, other| values[*one] == values[*other]) {
            sorted.push(values[equal[0]]);
            equal.iter().for_each(|index| ranks[index + 1] = sorted.len() as u32);
        }
        choices.iter_mut().for_each(|choice| *choice = ranks[*choice as usize]);
        Texts { values: sorted.finish(), ranks: Integers::new(&choices) }
    }

    #[inline(always)]
    pub fn rank(&self, document: u32) -> usize {
        if self.values.len() == 0 { 0 } else { self.ranks.get(document as usize) as usize }
    }

    #[inline]
    pub fn value(&self, rank: usize) -> Option<&[u8]> {
        Some(self.values.get(rank.checked_sub(1)?))
    }

    pub fn values(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        (0..self.values.len()).map(|index| self.values.get(index))
    }

    pub fn memory_bytes(&self) -> usize {
        self.values.memory_bytes() + self.ranks.memory_bytes()
    }
}
