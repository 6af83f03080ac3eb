//! Stores a vector set in an entry. It always uses the form of a large collection.

#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering};

use cairn_vector::VectorSet;

use super::defrag::DefragCursor;
use super::value_reader::Readers;
use super::{CollectionValue, EntryRef, LargeCollection, ValueType};
use crate::base::relocator::Relocator;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

pub struct StoredVectorSet {
    pub set: VectorSet,
    /// No other set of this process has this number.
    pub id: u64,
}

impl StoredVectorSet {
    fn new(set: VectorSet) -> Box<StoredVectorSet> {
        Box::new(StoredVectorSet { set, id: NEXT_ID.fetch_add(1, Ordering::Relaxed) })
    }

    pub fn value(set: VectorSet) -> CollectionValue {
        CollectionValue::Large(StoredVectorSet::new(set))
    }
}

// SAFETY: no other type returns `ValueType::VectorSet`.
unsafe impl LargeCollection for StoredVectorSet {
    fn static_value_type() -> ValueType {
        ValueType::VectorSet
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        self.set.len()
    }

    fn memory_bytes(&self) -> usize {
        size_of::<StoredVectorSet>() + self.set.memory_bytes()
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        StoredVectorSet::new(self.set.clone())
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        None
    }

    /// Moves nothing. Vectors and links are in large allocations without gaps.
    fn defragment_part(&mut self, _: &mut DefragCursor, _: &mut Relocator) -> bool {
        false
    }
}

pub fn vector_set_of(entry: EntryRef<'_>) -> &VectorSet {
    &entry.downcast_large::<StoredVectorSet>().set
}
