//! What all values except strings share.
//!
//! A small collection is packed: the entry contains its bytes. A large collection is an object that the entry owns. The
//! file of each type defines the format of the bytes, the operations, and when a packed collection becomes a large one.

#![allow(unsafe_code)]

use super::defrag::DefragCursor;
use super::entry::Entry;
use super::value_reader::Readers;
use super::{listpack, member};
use crate::base::relocator::Relocator;

/// The type of a value. `types/kind.rs` has a row for each type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ValueType {
    String = 0,
    List = 1,
    Set = 2,
    Zset = 3,
    Hash = 4,
    Stream = 5,
    Array = 6,
    Json = 7,
    Suggestions = 8,
    VectorSet = 9,
    Bloom = 10,
    Cuckoo = 11,
    CountMin = 12,
    TopK = 13,
    TDigest = 14,
    TimeSeries = 15,
}

impl ValueType {
    pub const ALL: [ValueType; 16] = [
        ValueType::String,
        ValueType::List,
        ValueType::Set,
        ValueType::Zset,
        ValueType::Hash,
        ValueType::Stream,
        ValueType::Array,
        ValueType::Json,
        ValueType::Suggestions,
        ValueType::VectorSet,
        ValueType::Bloom,
        ValueType::Cuckoo,
        ValueType::CountMin,
        ValueType::TopK,
        ValueType::TDigest,
        ValueType::TimeSeries,
    ];

    /// Returns true for the types of the crate `cairn-sketch`.
    pub fn is_sketch(self) -> bool {
        matches!(
            self,
            ValueType::Bloom | ValueType::Cuckoo | ValueType::CountMin | ValueType::TopK | ValueType::TDigest
        )
    }
}

/// How a collection is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Encoding {
    /// A listpack inside the entry.
    Packed = 0,
    /// A second packed format inside the entry. For a set, an intset. For a hash, a listpack that includes field
    /// expiries.
    PackedAlternative = 1,
    /// A separate heap object. Each collection type has its own struct for it.
    Large = 2,
}

/// A collection that is too large to be packed.
///
/// # Safety
/// `value_type` and `static_value_type` must return the same [`ValueType`], and no other implementing type may return
/// it. An entry relies on this: it checks only the `ValueType` before it casts its pointer to the concrete type.
pub unsafe trait LargeCollection: Send + RelocateBox + 'static {
    /// Returns the value type that objects of this type store.
    fn static_value_type() -> ValueType
    where
        Self: Sized;

    /// Like `static_value_type`, for an object whose type is not known at compile time.
    fn value_type(&self) -> ValueType;

    /// Returns the number of items.
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes that the collection uses, including the object itself. This function is called often, so it
    /// must not visit all items.
    fn memory_bytes(&self) -> usize;

    fn clone_boxed(&self) -> Box<dyn LargeCollection>;

    /// Is called when the collection gets its key, and when the key is renamed.
    fn set_key(&mut self, _key: &[u8]) {}

    /// Returns the readers that the collection calls before it changes. Returns `None` if its readers keep a snapshot.
    fn readers(&mut self) -> Option<&mut Readers>;

    /// Moves the next part of the collection to fuller pages. A part has at most about a thousand allocations. Returns
    /// false at the end of the collection.
    fn defragment_part(&mut self, cursor: &mut DefragCursor, relocator: &mut Relocator) -> bool;

    /// Prefetches a part of the memory that a command will access. Steps are counted from 0. Each step reads what the
    /// previous steps prefetched, and prefetches the next part. Returns true if another step is needed.
    fn prefetch_step(&self, _hint: &mut PrefetchHint<'_>, _step: u32) -> bool {
        false
    }
}

/// Moves the object of a large collection, without knowing its type.
pub trait RelocateBox {
    fn relocate_box(self: Box<Self>, relocator: &mut Relocator) -> Box<dyn LargeCollection>;
}

impl<T: LargeCollection> RelocateBox for T {
    fn relocate_box(self: Box<T>, relocator: &mut Relocator) -> Box<dyn LargeCollection> {
        relocator.relocate_box::<T>(self)
    }
}

/// The part of a collection that a command accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrefetchTarget {
    /// The items whose names are in the arguments, for example the fields of HGET.
    Items,
    /// The items whose names are in the arguments, and their positions in the sort order.
    ItemsAndRanks,
    /// The items from a given rank on.
    FromRank,
    /// The first items of a list.
    ListHead,
    /// The last items of a list.
    ListTail,
}

/// Describes which part of a large collection a command will access, so that this part can be prefetched.
#[derive(Clone, Copy)]
pub struct PrefetchHint<'a> {
    /// The arguments after the key.
    pub arguments: &'a [&'a [u8]],
    pub target: PrefetchTarget,
    /// The hash of the item, which `hash_of` computes in the first step.
    hash: u64,
}

impl<'a> PrefetchHint<'a> {
    pub const NONE: PrefetchHint<'static> = PrefetchHint::new(&[], PrefetchTarget::Items);

    #[inline]
    pub const fn new(arguments: &'a [&'a [u8]], target: PrefetchTarget) -> PrefetchHint<'a> {
        PrefetchHint { arguments, target, hash: 0 }
    }

    /// Returns the hash of `item`. Step 0 computes the hash, and later steps return the stored hash.
    #[inline]
    pub fn hash_of(&mut self, item: &[u8], step: u32) -> u64 {
        if step == 0 {
            self.hash = member::hash(item);
        }
        self.hash
    }
}

/// A collection without a key.
pub enum CollectionValue {
    Packed(ValueType, Encoding, Vec<u8>),
    Large(Box<dyn LargeCollection>),
}

impl CollectionValue {
    /// Returns an empty collection, stored as a listpack.
    pub fn empty(value_type: ValueType) -> CollectionValue {
        CollectionValue::Packed(value_type, Encoding::Packed, listpack::EMPTY.to_vec())
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            CollectionValue::Packed(value_type, ..) => *value_type,
            CollectionValue::Large(large) => large.value_type(),
        }
    }

    pub fn into_entry(self, key: &[u8], expiry_ms: Option<u64>, lru: u32) -> Entry {
        match self {
            CollectionValue::Packed(value_type, encoding, bytes) => {
                Entry::new_packed(key, value_type, encoding, &bytes, expiry_ms, lru)
            }
            CollectionValue::Large(large) => Entry::new_large(key, large, expiry_ms, lru),
        }
    }
}
