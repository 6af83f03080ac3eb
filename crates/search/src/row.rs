//! A *row* has the values of one key that an index needs. They are checked, but not yet split into words.
//!
//! ```text
//! values  the language, in one byte; for each field of the definition: 0 if it is missing, or 1, its values, and 0
//!         With PAYLOAD_FIELD, the payload of a hash follows like another field
//! value   its length plus 1, as a varint; its bytes. A number or a place has the 8 bytes of a float,
//!         and 2 more for the rest of a large integer.
//!         All vectors of a field have one value, their hash. The row keeps the vectors apart
//! ```

use cairn_json::{Limits, Path, Value, View};
use xxhash_rust::xxh3::xxh3_64;

use crate::definition::{Definition, Field, FieldKind, VectorOptions};
use crate::error::RowError;
use crate::number::Number;
use crate::place;
use crate::segment::{take_varint, write_varint};
use crate::shape::Shape;
use crate::text::{Language, trim};

/// Limit for the values of one key.
const BYTES_MAX: usize = 64 << 20;

/// A reusable buffer for the indexed values of one key. Reading a key replaces the content.
#[derive(Clone, Default)]
pub struct Row {
    pub(crate) values: Vec<u8>,
    /// The numbers of the VECTOR fields that have values, each with its vectors.
    vectors: Vec<(usize, Vec<u8>)>,
    pub(crate) score: f32,
    /// The number of fields of its definition. 0 unless the last reading has succeeded.
    pub(crate) field_count: usize,
    /// The Unix time in milliseconds at which the key, or one of these values, expires. Reading a key resets it, so the
    /// caller must set it afterwards.
    pub expiry_ms: Option<u64>,
}

impl Row {
    /// `get` returns the value of a field of the hash.
    pub fn read_hash<V: AsRef<[u8]>>(
        &mut self,
        definition: &Definition,
        mut get: impl FnMut(&[u8]) -> Option<V>,
    ) -> Result<(), RowError> {
        let language = definition.language_field.as_ref().and_then(|name| Language::parse(trim(get(name)?.as_ref())));
        let score = definition.score_field.as_ref().and_then(|name| Some(Number::parse(get(name)?.as_ref())?.to_f64()));
        self.begin(definition, language, score);
        for (index, field) in definition.fields.iter().enumerate() {
            if let Some(value) = get(&field.identifier).filter(|value| !field.kind.is_blank(value.as_ref())) {
                self.values.push(1);
                self.push_text(index, &field.kind, value.as_ref())?;
            }
            self.values.push(0);
        }
        if let Some(name) = definition.hash_payload_field() {
            if let Some(payload) = get(name) {
                self.values.push(1);
                self.push(definition.fields.len() - 1, payload.as_ref())?;
            }
            self.values.push(0);
        }
        self.field_count = definition.fields.len();
        Ok(())
    }

    pub fn read_json(&mut self, definition: &Definition, root: Value<'_>) -> Result<(), RowError> {
        let select = |path: &[u8]| Path::parse(path, &Limits::CLIENT)?.select(root, &Limits::CLIENT);
        let first = |path: &Option<Vec<u8>>| select(path.as_ref()?).ok()?.first().copied();
        let language = first(&definition.language_field).and_then(|value| Language::parse(value.as_string()?));
        self.begin(
            definition,
            language,
            first(&definition.score_field).and_then(|value| Some(value.as_number()?.to_f64())),
        );
        for (index, field) in definition.fields.iter().enumerate() {
            let mut values = select(&field.identifier).map_err(|error| RowError::Path { field: index, error })?;
            values.retain(|value| !value.as_string().is_some_and(|text| field.kind.is_blank(text)));
            self.values.extend((!values.is_empty()).then_some(1));
            let mut push = |value| self.push_json(index, &field.kind, value);
            match values[..] {
                _ if let FieldKind::Vector(options) = &field.kind => {
                    self.push_vectors(index, vectors_of_values(index, &values, options)?)?;
                }
                [_, _, ..] if let FieldKind::Shape(_) = field.kind => {
                    return Err(RowError::WrongType { field: index, expected: "one string" });
                }
                [only] if let FieldKind::Shape(_) = field.kind => push(only)?,
                [only] if let Some(array) = only.as_array() => array.values().try_for_each(&mut push)?,
                _ => values.into_iter().try_for_each(&mut push)?,
            }
            self.values.push(0);
        }
        self.field_count = definition.fields.len();
        Ok(())
    }

    /// Returns the size of the values, without the vectors.
    pub fn bytes(&self) -> usize {
        self.values.len()
    }

    fn begin(&mut self, definition: &Definition, language: Option<Language>, score: Option<f64>) {
        self.values.clear();
        self.vectors.clear();
        self.values.push(language.unwrap_or(definition.language).0);
        self.score = score.map(|score| score as f32).filter(|score| score.is_finite()).unwrap_or(definition.score);
        (self.field_count, self.expiry_ms) = (0, None);
    }

    fn push(&mut self, field: usize, bytes: &[u8]) -> Result<(), RowError> {
        if self.values.len() + bytes.len() > BYTES_MAX {
            return Err(RowError::TooLarge { field });
        }
        write_varint(&mut self.values, bytes.len() as u32 + 1);
        self.values.extend_from_slice(bytes);
        Ok(())
    }

    /// Returns the vectors of a field, one after the other.
    pub(crate) fn vectors_of(&self, field: usize) -> &[u8] {
        self.vectors.iter().find(|(known, _)| *known == field).map_or(&[], |(_, vectors)| vectors)
    }

    fn push_vectors(&mut self, field: usize, vectors: Vec<u8>) -> Result<(), RowError> {
        if !vectors.is_empty() {
            self.push(field, &xxh3_64(&vectors).to_le_bytes())?;
            self.vectors.push((field, vectors));
        }
        let bytes: usize = self.vectors.iter().map(|(_, vectors)| vectors.len()).sum();
        if bytes > BYTES_MAX { Err(RowError::TooLarge { field }) } else { Ok(()) }
    }

    fn push_text(&mut self, field: usize, kind: &FieldKind, text: &[u8]) -> Result<(), RowError> {
        let number = match kind {
            FieldKind::Text(_) | FieldKind::Tag(_) => return self.push(field, text),
            FieldKind::Shape(coordinates) => {
                let shape = Shape::parse(text, *coordinates)
                    .ok_or_else(|| RowError::InvalidShape { field, value: text.into() })?;
                return self.push(field, &shape.stored_form());
            }
            FieldKind::Vector(options) => {
                let (found, expected) = (text.len(), options.settings().vector_bytes());
                return if found == expected {
                    self.push_vectors(field, text.to_vec())
                } else {
                    Err(RowError::VectorSize { field, found, expected })
                };
            }
            FieldKind::Numeric => {
                Number::parse(text).ok_or_else(|| RowError::InvalidNumber { field, value: text.into() })
            }
            FieldKind::Geo => place::parse_code(text)
                .map(Number::from)
                .ok_or_else(|| RowError::InvalidPlace { field, value: text.into() }),
        };
        self.push_number(field, number?)
    }

    fn push_number(&mut self, field: usize, number: Number) -> Result<(), RowError> {
        let ((float, rest), mut bytes) = (number.parts(), [0; 10]);
        bytes[..8].copy_from_slice(&float.to_le_bytes());
        bytes[8..].copy_from_slice(&rest.to_le_bytes());
        self.push(field, &bytes[..if rest == 0 { 8 } else { 10 }])
    }

    fn push_json(&mut self, field: usize, kind: &FieldKind, value: Value<'_>) -> Result<(), RowError> {
        match (kind, value.view()) {
            (_, View::Null) => Ok(()),
            (_, View::String(text)) if kind.is_blank(text) => Ok(()),
            (FieldKind::Numeric, View::Number(number)) => self.push_number(field, Number::of_json(number)),
            (FieldKind::Numeric, _) => Err(RowError::WrongType { field, expected: "a number" }),
            (FieldKind::Tag(_), View::Bool(flag)) => self.push(field, if flag { b"true" } else { b"false" }),
            (_, View::String(text)) => self.push_text(field, kind, text),
            _ => Err(RowError::WrongType { field, expected: "a string" }),
        }
    }
}

impl FieldKind {
    /// Returns true for a number, a place or a shape that has only white space. It counts as missing.
    pub fn is_blank(&self, text: &[u8]) -> bool {
        matches!(self, FieldKind::Numeric | FieldKind::Geo | FieldKind::Shape(_)) && trim(text).is_empty()
    }
}

/// Returns the vectors of a field of a JSON document, one after the other.
pub(crate) fn json_vectors(root: Value<'_>, field: &Field, options: &VectorOptions) -> Result<Vec<u8>, RowError> {
    let values = Path::parse(&field.identifier, &Limits::CLIENT).and_then(|path| path.select(root, &Limits::CLIENT));
    vectors_of_values(0, &values.map_err(|error| RowError::Path { field: 0, error })?, options)
}

/// Each value must be null, or an array of numbers.
fn vectors_of_values(field: usize, values: &[Value<'_>], options: &VectorOptions) -> Result<Vec<u8>, RowError> {
    let (mut vectors, needs_integers) =
        (Vec::with_capacity(options.settings().vector_bytes()), options.numbers.bytes() == 1);
    let wrong_type = RowError::WrongType {
        field,
        expected: if needs_integers { "an array of integers" } else { "an array of numbers" },
    };
    for value in values.iter().filter(|value| !matches!(value.view(), View::Null)) {
        let array = value.as_array().ok_or_else(|| wrong_type.clone())?;
        if array.len() != options.dimension {
            return Err(RowError::VectorSize { field, found: array.len(), expected: options.dimension });
        } else if vectors.len() > BYTES_MAX {
            return Err(RowError::TooLarge { field });
        }
        for item in array.values() {
            let number =
                item.as_number().filter(|number| !needs_integers || !matches!(number, cairn_json::Number::Float(_)));
            options.numbers.write(number.ok_or_else(|| wrong_type.clone())?.to_f64(), &mut vectors);
        }
    }
    Ok(vectors)
}

/// Reads the fields of a row, one after the other.
pub(crate) struct RowReader<'a>(&'a [u8]);

impl<'a> RowReader<'a> {
    pub fn new(values: &'a [u8]) -> (Language, RowReader<'a>) {
        (Language(values[0]), RowReader(&values[1..]))
    }

    /// Returns the values of the next field, or `None` if it is missing.
    pub fn take_field(&mut self) -> Option<impl Iterator<Item = &'a [u8]> + Clone + use<'a>> {
        let take_value = |bytes: &mut &'a [u8]| {
            let length = take_varint(bytes).checked_sub(1)?;
            bytes.split_off(..length as usize)
        };
        let mut start = (take_varint(&mut self.0) == 1).then_some(self.0)?;
        while take_value(&mut self.0).is_some() {}
        Some(std::iter::from_fn(move || take_value(&mut start)).fuse())
    }
}

/// Decodes the [`Number::parts`] of a number or a place.
pub(crate) fn number_parts(value: &[u8]) -> (f64, i16) {
    let (float, rest) = value.split_first_chunk().expect("a float has 8 bytes");
    (f64::from_le_bytes(*float), rest.try_into().map_or(0, i16::from_le_bytes))
}
