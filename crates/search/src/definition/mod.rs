//! The definition of an index: which keys it covers, and its fields. Its stored form is its arguments of FT.CREATE.

mod alteration;
mod filter;
mod item;
mod parse;
mod promise;
mod set;
mod shared_map;
mod synonyms;
mod undo;
mod vector;

use std::collections::BTreeSet;

use cairn_json::{Limits, Path};

pub use self::item::{Dictionary, Item, ItemName, NamedDefinition};
pub use self::promise::Promise;
pub use self::set::{Change, Definitions, Version};
pub use self::shared_map::{SharedMap, TextSet};
pub use self::synonyms::Synonyms;
pub use self::vector::{Algorithm, VectorOptions};
use crate::expression::Expression;
use crate::shape::Coordinates;
use crate::text::Language;

/// A set of text fields, with the [`TextOptions::bit`] of each.
pub(crate) type FieldSet = u128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyType {
    #[default]
    Hash,
    Json,
}

/// Places in [`Definition::arguments`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArgumentPlaces {
    /// Where each FT.ALTER begins.
    alterations: Vec<usize>,
    last_field: Option<usize>,
    /// Each SKIPINITIALSCAN that is an option.
    skip_options: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// The arguments of FT.CREATE after the name of the index, and then those of each necessary FT.ALTER.
    pub arguments: Vec<Vec<u8>>,
    pub places: ArgumentPlaces,
    pub key_type: KeyType,
    /// A key must begin with one of them. There is at least one.
    pub prefixes: Vec<Vec<u8>>,
    pub filter: Option<Expression>,
    /// The language and the score of a document that has none of its own.
    pub language: Language,
    pub score: f32,
    /// Names of hash fields, or JSON paths.
    pub language_field: Option<Vec<u8>>,
    pub score_field: Option<Vec<u8>>,
    pub payload_field: Option<Vec<u8>>,
    /// In lower case. `None` stands for the default list.
    pub stop_words: Option<BTreeSet<Vec<u8>>>,
    /// False with NOOFFSETS. Then a phrase matches its words at any positions.
    pub has_positions: bool,
    /// False with NOFIELDS. Then a word counts for all text fields.
    pub tells_fields_apart: bool,
    /// Options such as NOHL, which only save memory or time in Redis. They have no effect here.
    pub hints: BTreeSet<&'static str>,
    /// TEMPORARY: after this time without a query or a new document, the index and its keys are removed.
    pub idle_seconds_max: Option<u64>,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The name of a hash field, or a JSON path.
    pub identifier: Vec<u8>,
    /// The name in queries.
    pub name: Vec<u8>,
    pub kind: FieldKind,
    pub sorting: Sorting,
    /// False with NOINDEX.
    pub is_indexed: bool,
    pub indexes_empty: bool,
    pub indexes_missing: bool,
    /// WITHSUFFIXTRIE. It has no effect, because each dictionary can find suffixes.
    pub has_suffix_hint: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FieldKind {
    Text(TextOptions),
    Tag(TagOptions),
    Numeric,
    Geo,
    Shape(Coordinates),
    Vector(VectorOptions),
}

impl FieldKind {
    pub fn name(&self) -> &'static str {
        match self {
            FieldKind::Text(_) => "TEXT",
            FieldKind::Tag(_) => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Shape(_) => "GEOSHAPE",
            FieldKind::Vector(_) => "VECTOR",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sorting {
    /// Without SORTABLE. The index can still sort by a numeric field.
    None,
    /// By the value in lower case.
    Normalized,
    Unchanged,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TextOptions {
    pub weight: f64,
    pub stems: bool,
    /// PHONETIC: a word also finds the words that sound like it.
    pub has_sounds: bool,
    /// The number of text fields before this one.
    pub(crate) bit: u8,
}

impl TextOptions {
    /// Returns the term frequency that one occurrence of a word adds. As in Redis, this is a whole number.
    pub(crate) fn word_frequency(&self) -> u16 {
        (self.weight as u16).max(1)
    }

    pub(crate) fn stem_frequency(&self) -> u16 {
        ((self.weight / 5.0) as u16).max(1)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagOptions {
    /// `None` makes each value one tag.
    pub separator: Option<u8>,
    pub is_case_sensitive: bool,
}

impl Field {
    pub fn vector_options(&self) -> Option<&VectorOptions> {
        if let FieldKind::Vector(options) = &self.kind { Some(options) } else { None }
    }

    /// Returns true if the field is a JSON path that can select several values.
    pub fn may_select_several(&self, key_type: KeyType) -> bool {
        key_type == KeyType::Json && Path::parse(&self.identifier, &Limits::CLIENT).is_ok_and(|path| !path.is_static())
    }

    /// Returns true if the index can sort by this field without the keys.
    pub fn has_order(&self) -> bool {
        match self.kind {
            FieldKind::Numeric => true,
            FieldKind::Text(_) | FieldKind::Tag(_) => self.sorting != Sorting::None,
            FieldKind::Geo | FieldKind::Shape(_) | FieldKind::Vector(_) => false,
        }
    }
}

impl KeyType {
    pub fn name(self) -> &'static str {
        match self {
            KeyType::Hash => "HASH",
            KeyType::Json => "JSON",
        }
    }
}

impl Definition {
    pub fn is_temporary(&self) -> bool {
        self.idle_seconds_max.is_some()
    }

    /// Returns true with SKIPINITIALSCAN. Then the keys from before the index do not belong to it.
    pub fn skips_old_keys(&self) -> bool {
        !self.places.skip_options.is_empty()
    }

    /// Returns true for a result of [`Definition::for_restored_keys`] that skips old keys.
    pub fn is_for_restored_keys(&self) -> bool {
        self.places.skip_options.len() > 1
    }

    /// Returns the index of a field in `fields`.
    pub fn find_field(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// Returns the name of the hash field with the payload. JSON documents have none.
    pub(crate) fn hash_payload_field(&self) -> Option<&[u8]> {
        self.payload_field.as_deref().filter(|_| self.key_type == KeyType::Hash)
    }

    /// Returns a hash of the keys and fields that the index covers. It does not depend on the form of the arguments.
    pub fn fingerprint(&self) -> u64 {
        let of_fields =
            self.fields.iter().flat_map(|field| [&field.identifier[..], &field.name, field.kind.name().as_bytes()]);
        let of_keys = self.prefixes.iter().map(Vec::as_slice).chain(self.filter.iter().map(Expression::text));
        of_keys
            .chain(of_fields)
            .fold(self.key_type as u64, |hash, text| xxhash_rust::xxh3::xxh3_64_with_seed(text, hash))
    }

    /// The word must be folded. `text::StopWords` also knows the other forms.
    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        const DEFAULT: [&str; 33] = [
            "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no", "not",
            "of", "on", "or", "such", "that", "the", "their", "then", "there", "these", "they", "this", "to", "was",
            "will", "with",
        ];
        match &self.stop_words {
            Some(words) => words.contains(word),
            None => word.len() <= 5 && DEFAULT.iter().any(|known| known.as_bytes() == word),
        }
    }
}
