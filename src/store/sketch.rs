//! Stores a sketch in an entry. It always uses the form of a large collection.

#![allow(unsafe_code)]

use cairn_sketch::{Bloom, CountMin, Cuckoo, Sketch, TDigest, TopK};

use super::collection::PrefetchHint;
use super::defrag::DefragCursor;
use super::value_reader::Readers;
use super::{CollectionValue, Entry, EntryRef, LargeCollection, ValueType};
use crate::base::relocator::Relocator;

/// To free this many bytes counts as one item of a collection.
const BYTES_PER_ITEM: usize = 16 << 10;
/// A smaller sketch is usually in the cache of the processor.
const PREFETCH_BYTES_MIN: usize = 256 << 10;
const PREFETCHED_ITEMS_MAX: usize = 16;

/// A sketch with its own type of value.
///
/// # Safety
/// No other sketch and no other [`LargeCollection`] may have the same `TYPE`.
pub unsafe trait TypedSketch: Sketch {
    const TYPE: ValueType;

    /// `arguments` follow the key of a command.
    fn prefetch(&self, _arguments: &[&[u8]]) {}
}

fn prefetch<'a>(bytes: impl Iterator<Item = &'a u8>) {
    bytes.for_each(|byte| super::buckets::prefetch(byte));
}

// SAFETY: no other type has this `ValueType`.
unsafe impl TypedSketch for Bloom {
    const TYPE: ValueType = ValueType::Bloom;

    /// Each bit of an item is on another page of memory. With all items of a batch, the processor would forget the
    /// addresses of the first pages before their use. [`prefetch_ahead`] takes the other items.
    fn prefetch(&self, items: &[&[u8]]) {
        items.iter().take(1).for_each(|item| prefetch(self.bytes_of(item)));
    }
}

/// Call this before a command uses the item at the index `at`.
#[inline]
pub fn prefetch_ahead(filter: &Bloom, items: &[&[u8]], at: usize) {
    if items.len() > 1 && at.is_multiple_of(PREFETCHED_ITEMS_MAX) && filter.memory_bytes() >= PREFETCH_BYTES_MIN {
        items[at + 1..].iter().take(PREFETCHED_ITEMS_MAX).for_each(|item| prefetch(filter.bytes_of(item)));
    }
}

// SAFETY: no other type has this `ValueType`.
unsafe impl TypedSketch for Cuckoo {
    const TYPE: ValueType = ValueType::Cuckoo;

    fn prefetch(&self, items: &[&[u8]]) {
        prefetch(items.iter().take(PREFETCHED_ITEMS_MAX).flat_map(|item| self.bytes_of(item)));
    }
}

// SAFETY: no other type has this `ValueType`.
unsafe impl TypedSketch for CountMin {
    const TYPE: ValueType = ValueType::CountMin;

    fn prefetch(&self, arguments: &[&[u8]]) {
        arguments.iter().step_by(2).take(PREFETCHED_ITEMS_MAX).for_each(|item| prefetch(self.bytes_of(item)));
    }
}

// SAFETY: no other type has this `ValueType`.
unsafe impl TypedSketch for TopK {
    const TYPE: ValueType = ValueType::TopK;
}

// SAFETY: no other type has this `ValueType`.
unsafe impl TypedSketch for TDigest {
    const TYPE: ValueType = ValueType::TDigest;
}

struct StoredSketch<S>(S);

// SAFETY: `TypedSketch` has the same condition.
unsafe impl<S: TypedSketch> LargeCollection for StoredSketch<S> {
    fn static_value_type() -> ValueType {
        S::TYPE
    }

    fn value_type(&self) -> ValueType {
        S::TYPE
    }

    fn len(&self) -> usize {
        self.0.memory_bytes().div_ceil(BYTES_PER_ITEM)
    }

    fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        Box::new(StoredSketch(self.0.clone()))
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        None
    }

    /// Moves nothing. A sketch has few allocations, and they rarely change.
    fn defragment_part(&mut self, _: &mut DefragCursor, _: &mut Relocator) -> bool {
        false
    }

    fn prefetch_step(&self, hint: &mut PrefetchHint<'_>, _: u32) -> bool {
        if self.0.memory_bytes() >= PREFETCH_BYTES_MIN {
            self.0.prefetch(hint.arguments);
        }
        false
    }
}

pub fn sketch_value(sketch: impl TypedSketch) -> CollectionValue {
    CollectionValue::Large(Box::new(StoredSketch(sketch)))
}

pub fn sketch_of<S: TypedSketch>(entry: EntryRef<'_>) -> &S {
    &entry.downcast_large::<StoredSketch<S>>().0
}

pub fn sketch_mut<S: TypedSketch>(entry: &mut Entry) -> &mut S {
    &mut entry.downcast_large_mut::<StoredSketch<S>>().0
}
