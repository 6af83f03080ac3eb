//! The labels of a series.

use std::sync::Arc;

use crate::bytes::{put_text, take_text};
use crate::{ARC_BYTES, Error, check};

/// Pairs of a name and a value, in their given order. As in Redis, a name can occur more than once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    /// Names and values in turn, each after its length.
    packed: Arc<[u8]>,
}

impl Labels {
    /// Fails if a name or a value is empty, or if a value contains a comma or a parenthesis.
    pub fn new<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Result<Self, Error> {
        let labels = Self::unchecked(pairs);
        let is_value = |value: &[u8]| !value.is_empty() && !value.iter().any(|byte| b"(),".contains(byte));
        check(labels.iter().all(|(name, value)| !name.is_empty() && is_value(value)))?;
        Ok(labels)
    }

    pub(crate) fn unchecked<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let mut packed = Vec::new();
        pairs.into_iter().flat_map(|(name, value)| [name, value]).for_each(|text| put_text(&mut packed, text));
        if packed.is_empty() { Self::default() } else { Self { packed: packed.into() } }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.packed[..];
        std::iter::from_fn(move || take_text(&mut rest).ok().zip(take_text(&mut rest).ok()))
    }

    /// Returns the first value of the name.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter().find(|label| label.0 == name).map(|label| label.1)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        if self.packed.is_empty() { 0 } else { ARC_BYTES + self.packed.len() }
    }
}
