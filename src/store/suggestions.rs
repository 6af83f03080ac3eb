//! Stores the suggestions of FT.SUGADD in an entry. They always use the form of a large collection.

#![allow(unsafe_code)]

use cairn_search::Suggestions;

use super::defrag::DefragCursor;
use super::value_reader::Readers;
use super::{EntryRef, LargeCollection, ValueType};
use crate::base::relocator::Relocator;

/// Number of parts that one step of the defragmentation moves.
const PARTS_PER_STEP: usize = 64;

#[derive(Default)]
pub struct StoredSuggestions(pub Suggestions);

// SAFETY: no other type returns `ValueType::Suggestions`.
unsafe impl LargeCollection for StoredSuggestions {
    fn static_value_type() -> ValueType {
        ValueType::Suggestions
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    fn memory_bytes(&self) -> usize {
        size_of::<StoredSuggestions>() + self.0.memory_bytes()
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        Box::new(StoredSuggestions(self.0.clone()))
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        None
    }

    fn defragment_part(&mut self, cursor: &mut DefragCursor, relocator: &mut Relocator) -> bool {
        let next: &mut usize = cursor.state();
        *next += PARTS_PER_STEP;
        self.0.visit_buffers(*next - PARTS_PER_STEP..*next, |buffer| relocator.relocate_vec(buffer))
    }
}

pub fn suggestions_of(entry: EntryRef<'_>) -> &Suggestions {
    &entry.downcast_large::<StoredSuggestions>().0
}
