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
        self.has_name_after(text, |before| is_border(before.last()))
    }

    /// Like [`Field::is_named_in`], for a query. There, a name follows `@`, or `|` in a list of fields.
    pub fn is_named_in_query(&self, query: &[u8]) -> bool {
        self.has_name_after(query, |before| matches!(before.trim_ascii_end().last(), Some(b'@' | b'|')))
    }

    fn has_name_after(&self, text: &[u8], is_start: impl Fn(&[u8]) -> bool) -> bool {
        let unescaped = |text: &[u8]| text.iter().copied().filter(|byte| *byte != b'\\').collect::<Vec<u8>>();
        let (name, text) = (unescaped(&self.name), unescaped(text));
        (0..=text.len())
            .any(|at| text[at..].starts_with(&name) && is_start(&text[..at]) && is_border(text.get(at + name.len())))
    }
}

fn is_border(byte: Option<&u8>) -> bool {
    byte.is_none_or(|byte| !byte.is_ascii_alphanumeric())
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
