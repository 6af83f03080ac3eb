//! The documents of one segment that match a part of a query.

use std::borrow::Cow;

use crate::bitmap::Bitmap;
use crate::segment::gallop;

/// If a set has less than `1 / SPARSE_DIVISOR` of the documents of a segment, a list is smaller than a bitmap.
const SPARSE_DIVISOR: usize = 32;
/// With less than `1 / UNSORTED_DIVISOR` of the documents, it is faster to sort a list than to read a bitmap.
const UNSORTED_DIVISOR: usize = 256;

#[derive(Clone)]
pub enum Set {
    /// In ascending order.
    Sparse(Vec<u32>),
    Dense(Bitmap),
}

/// Collects documents in any order, also several times.
pub struct SetBuilder(Set);

impl SetBuilder {
    /// `count_max` is an upper bound for the number of insertions. `size` is the number of documents in the segment.
    pub fn new(count_max: usize, size: usize) -> SetBuilder {
        SetBuilder(if count_max <= size / UNSORTED_DIVISOR {
            Set::Sparse(Vec::with_capacity(count_max))
        } else {
            Set::Dense(Bitmap::empty(size))
        })
    }

    #[inline(always)]
    pub fn insert(&mut self, document: u32) {
        match &mut self.0 {
            Set::Sparse(documents) => documents.push(document),
            Set::Dense(bitmap) => bitmap.insert(document),
        }
    }

    #[inline]
    pub fn extend(&mut self, added: impl Iterator<Item = u32>) {
        match &mut self.0 {
            Set::Sparse(documents) => documents.extend(added),
            Set::Dense(bitmap) => bitmap.extend(added),
        }
    }

    pub fn unite(&mut self, other: &Set) {
        match (&mut self.0, other) {
            (Set::Dense(bitmap), Set::Dense(other)) => bitmap.unite(other),
            _ => other.for_each(|document| self.insert(document)),
        }
    }

    pub fn finish(mut self) -> Set {
        if let Set::Sparse(documents) = &mut self.0 {
            documents.sort_unstable();
            documents.dedup();
        }
        self.0
    }
}

impl Set {
    pub const EMPTY: Set = Set::Sparse(Vec::new());

    pub fn count(&self) -> usize {
        match self {
            Set::Sparse(documents) => documents.len(),
            Set::Dense(bitmap) => bitmap.count(),
        }
    }

    /// Returns an upper bound for the work to visit the documents, in constant time.
    pub fn work(&self) -> usize {
        match self {
            Set::Sparse(documents) => documents.len(),
            Set::Dense(bitmap) => bitmap.memory_bytes() * 8,
        }
    }

    #[inline]
    pub fn contains(&self, document: u32) -> bool {
        match self {
            Set::Sparse(documents) => documents.binary_search(&document).is_ok(),
            Set::Dense(bitmap) => bitmap.contains(document),
        }
    }

    #[inline]
    pub fn for_each(&self, visit: impl FnMut(u32)) {
        match self {
            Set::Sparse(documents) => documents.iter().copied().for_each(visit),
            Set::Dense(bitmap) => bitmap.iter().for_each(visit),
        }
    }

    /// Visits the documents in ascending order, until `goes_on` returns false.
    #[inline]
    pub fn all(&self, goes_on: impl FnMut(u32) -> bool) -> bool {
        match self {
            Set::Sparse(documents) => documents.iter().copied().all(goes_on),
            Set::Dense(bitmap) => bitmap.iter().all(goes_on),
        }
    }

    /// Returns the first `count` documents.
    pub fn first(&self, count: usize) -> Cow<'_, [u32]> {
        match self {
            Set::Sparse(documents) => documents[..count.min(documents.len())].into(),
            Set::Dense(bitmap) => bitmap.iter().take(count).collect(),
        }
    }

    pub fn list(&self) -> Cow<'_, [u32]> {
        let Set::Dense(bitmap) = self else { return self.first(usize::MAX) };
        bitmap.list().into()
    }

    /// Visits the documents in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(u32) -> bool) {
        match self {
            Set::Sparse(documents) => documents.retain(|document| is_kept(*document)),
            Set::Dense(bitmap) => bitmap.retain(is_kept),
        }
    }

    /// `None` stands for all documents.
    pub fn intersect(mut self, other: Option<&Set>) -> Set {
        match (&mut self, other) {
            (_, None) => {}
            (Set::Dense(bitmap), Some(Set::Dense(other))) => bitmap.intersect(other),
            (Set::Dense(_), Some(sparse)) => return sparse.clone().intersect(Some(&self)),
            (Set::Sparse(documents), Some(Set::Sparse(other))) => {
                let mut rest = &other[..];
                documents.retain(|document| {
                    rest = &rest[gallop(0..rest.len(), |at| rest[at] < *document)..];
                    rest.first() == Some(document)
                });
            }
            (Set::Sparse(_), Some(other)) => self.retain(|document| other.contains(document)),
        }
        self
    }

    pub fn subtract_bitmap(&mut self, other: &Bitmap) {
        match self {
            Set::Sparse(_) => self.retain(|document| !other.contains(document)),
            Set::Dense(bitmap) => bitmap.subtract(other),
        }
    }

    pub fn subtract(&mut self, other: &Set) {
        match other {
            Set::Dense(other) => self.subtract_bitmap(other),
            Set::Sparse(documents) if let Set::Dense(bitmap) = self => {
                documents.iter().for_each(|document| bitmap.remove(*document))
            }
            Set::Sparse(_) => self.retain(|document| !other.contains(document)),
        }
    }

    /// Converts a bitmap with few documents to a list. `size` is the number of documents in the segment.
    pub fn compact(self, size: usize) -> Set {
        match &self {
            Set::Dense(bitmap) if bitmap.count() <= size / SPARSE_DIVISOR => Set::Sparse(self.list().into_owned()),
            _ => self,
        }
    }
}
