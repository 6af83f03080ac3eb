//! A document in an entry. A packed root follows the number of its type. A large root is a large collection.

#![allow(unsafe_code)]

use std::ops::Range;

use cairn_json::{Document, Large, Value};

use crate::base::relocator::Relocator;
use crate::store::defrag::DefragCursor;
use crate::store::value_reader::Readers;
use crate::store::{CollectionValue, Encoding, Entry, EntryRef, LargeCollection, ValueType};

const PREFIX: &[u8] = &[ValueType::Json as u8];
/// Number of chunks that one step of the defragmentation moves. Each has a few kilobytes.
const CHUNKS_PER_STEP: usize = 64;

struct LargeDocument(Large);

// SAFETY: no other type returns `ValueType::Json`.
unsafe impl LargeCollection for LargeDocument {
    fn static_value_type() -> ValueType {
        ValueType::Json
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        Value::Large(&self.0).as_container().map_or(1, |container| container.len())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<LargeDocument>() + self.0.memory_bytes()
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        Box::new(LargeDocument(self.0.clone()))
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        None
    }

    fn defragment_part(&mut self, cursor: &mut DefragCursor, relocator: &mut Relocator) -> bool {
        self.0.visit_buffers(cursor.state(), CHUNKS_PER_STEP, &mut |buffer| relocator.relocate_vec(buffer))
    }
}

/// Returns the root of a document.
#[inline]
pub fn root_of(entry: EntryRef<'_>) -> Value<'_> {
    if entry.is_large() {
        Value::Large(&entry.downcast_large::<LargeDocument>().0)
    } else {
        Value::Packed(&entry.value()[PREFIX.len()..])
    }
}

pub fn new_document(root: Value<'_>) -> CollectionValue {
    match root {
        Value::Packed(bytes) => CollectionValue::Packed(ValueType::Json, Encoding::Packed, [PREFIX, bytes].concat()),
        Value::Large(large) => CollectionValue::Large(Box::new(LargeDocument(large.clone()))),
    }
}

/// The document of an entry, for changes.
pub struct EntryDocument<'a>(pub &'a mut Entry);

impl Document for EntryDocument<'_> {
    fn root(&self) -> Value<'_> {
        root_of(self.0.view())
    }

    fn set_root(&mut self, value: Value<'_>) {
        match (value, self.root()) {
            (Value::Large(large), _) => self.0.convert_to_large(Box::new(LargeDocument(large.clone()))),
            // A buffer of the same entry keeps its capacity, so a much shorter document gets a new one.
            (Value::Packed(bytes), Value::Packed(old)) if bytes.len() >= old.len() - old.len() / 8 => {
                self.resize(0..old.len(), bytes.len()).copy_from_slice(bytes);
            }
            (Value::Packed(bytes), _) => self.0.set_packed(Encoding::Packed, &[PREFIX, bytes].concat()),
        }
    }

    fn large_mut(&mut self) -> Option<&mut Large> {
        self.0.view().is_large().then(|| &mut self.0.downcast_large_mut::<LargeDocument>().0)
    }

    fn resize(&mut self, range: Range<usize>, length: usize) -> &mut [u8] {
        let bytes = match range.len() == length {
            true => self.0.packed_mut(),
            false => self.0.resize_packed_range(PREFIX.len() + range.start..PREFIX.len() + range.end, length),
        };
        &mut bytes[PREFIX.len()..]
    }
}
