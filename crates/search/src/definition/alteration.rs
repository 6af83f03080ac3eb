//! Compares a definition with the one before an FT.ALTER.

use super::{Definition, Field, FieldKind, FieldSet};
use crate::query::{Kind, Query};

impl Definition {
    /// Returns true if this is `old` with further fields, and if both cover the same keys.
    pub fn adds_fields_to(&self, old: &Definition) -> bool {
        let is_in_filter = |field: &Field| self.filter.as_ref().is_some_and(|filter| field.is_named_in(filter.text()));
        self.arguments.starts_with(&old.arguments)
            && self.fields.strip_prefix(&old.fields[..]).is_some_and(|added| !added.iter().any(is_in_filter))
    }
}

impl Field {
    /// Returns false if a query, an expression or an option certainly does not refer to this field. It may return true
    /// for a word that only looks like the name.
    pub fn is_named_in(&self, text: &[u8]) -> bool {
        let unescaped = |text: &[u8]| text.iter().copied().filter(|byte| *byte != b'\\').collect::<Vec<u8>>();
        let (name, text) = (unescaped(&self.name), unescaped(text));
        let is_border = |byte: Option<&u8>| byte.is_none_or(|byte| !byte.is_ascii_alphanumeric());
        (0..=text.len()).any(|at| {
            text[at..].starts_with(&name) && is_border(text[..at].last()) && is_border(text.get(at + name.len()))
        })
    }
}

impl Query {
    /// Returns true if a word of the query can match in one of these fields of its definition.
    pub fn searches_text_of(&self, fields: &[Field]) -> bool {
        let wanted = fields.iter().fold(0, |set: FieldSet, field| match &field.kind {
            FieldKind::Text(options) => set | 1 << options.bit,
            _ => set,
        });
        let mut is_found = false;
        self.root.visit(&mut |kind| {
            is_found |= matches!(kind, Kind::Word { fields, .. } | Kind::Words { fields, .. } if fields & wanted != 0);
            !is_found
        });
        is_found
    }
}
