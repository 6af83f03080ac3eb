//! Builds the terms and columns of a segment from the raw values of its documents.

use super::columns::{NumberEntry, Numbers, Texts};
use super::packed::{Integers, Strings, StringsBuilder};
use super::postings::Posting;
use super::terms::{Interner, TermsWriter};
use super::words::WordsBuilder;
use super::{FieldData, Inverted, key_order};
use crate::budget::Reserve;
use crate::definition::{Definition, Field, FieldKind, Sorting};
use crate::row::{self, RowReader};
use crate::text::{self, Language, TextSettings};

/// The memory that an inversion needs for each tag, and for each other value.
const TAG_BYTES: usize = 80;
const VALUE_BYTES: usize = 64;
/// The most copies of a tag, or of a value to sort by, that exist together.
const COPIES_MAX: usize = 4;
/// The same for a word, with its stem and its sound.
const WORD_COPIES_MAX: usize = 8;
/// With their parts, Chinese texts have this many times more terms for each byte.
const CHINESE_FACTOR: usize = 5;
/// The words of a shorter text are not measured.
const LONG_TEXT_BYTES: usize = 16 << 10;

#[derive(Clone, Copy)]
pub struct Plan<'a> {
    pub definition: &'a Definition,
    pub settings: TextSettings,
    pub seed: u64,
    /// See [`WorkBudget::share_bytes`](crate::WorkBudget::share_bytes).
    pub share_bytes: usize,
}

/// The bytes that an inversion needs, and has not got.
pub struct Lacks(pub usize);

/// Returns the memory for all but the words, and the size of the texts that have words.
fn estimate(definition: &Definition, rows: &StringsBuilder) -> (usize, usize) {
    let (mut bytes, mut text_bytes, mut longest_word) = (key_order::DOCUMENT_BYTES * rows.len(), 0, 0);
    for document in 0..rows.len() {
        let (language, mut reader) = RowReader::new(rows.get(document));
        let text_factor = if language == Language::CHINESE { CHINESE_FACTOR } else { 1 };
        for field in &definition.fields {
            for value in reader.take_field().into_iter().flatten() {
                let is_copied = field.sorting != Sorting::None || !matches!(field.kind, FieldKind::Text(_));
                bytes += if is_copied { VALUE_BYTES + COPIES_MAX * value.len() } else { 0 };
                match &field.kind {
                    FieldKind::Tag(options) => bytes += TAG_BYTES * text::split_tags(value, options.separator).count(),
                    FieldKind::Text(_) if field.is_indexed => {
                        text_bytes += text_factor * value.len() + 1;
                        if value.len() > LONG_TEXT_BYTES {
                            longest_word = longest_word.max(text::longest_word_bytes(value));
                        }
                    }
                    _ => {}
                }
            }
        }
        let payload = definition.hash_payload_field().and_then(|_| reader.take_field()?.next());
        bytes += VALUE_BYTES + COPIES_MAX * payload.map_or(0, <[u8]>::len);
    }
    (bytes + WORD_COPIES_MAX * longest_word, text_bytes)
}

pub fn invert(plan: Plan<'_>, rows: &StringsBuilder, keys: &Strings, reserve: Reserve<'_>) -> Result<Inverted, Lacks> {
    let Plan { definition, seed, .. } = plan;
    let (other_bytes, text_bytes) = estimate(definition, rows);
    let mut words = WordsBuilder::new(plan, text_bytes, other_bytes, reserve)?;
    let key_order = key_order::sort(keys);
    let mut fields: Vec<_> = definition.fields.iter().map(|field| FieldBuilder::new(field, seed)).collect();
    let mut payloads = TextsBuilder::default();
    for document in 0..rows.len() as u32 {
        let (language, mut reader) = RowReader::new(rows.get(document as usize));
        words.begin_document(language);
        for builder in &mut fields {
            let values = reader.take_field();
            if values.is_none() && builder.field.indexes_missing {
                builder.missing.push(document);
            }
            let values = values.into_iter().flatten();
            builder.add(document, values.clone());
            if let (FieldKind::Text(options), true) = (&builder.field.kind, builder.field.is_indexed) {
                words.add(values, options, builder.field.indexes_empty)?;
            }
        }
        if definition.hash_payload_field().is_some() {
            payloads.push(reader.take_field().and_then(|mut values| values.next()));
        }
    }
    let (total_length, lengths) = (words.lengths.iter().sum(), Integers::new(&words.lengths));
    let (words, field_sets, top_frequencies) = words.finish()?;
    let fields = fields.into_iter().map(|builder| builder.finish(rows.len())).collect();
    Ok(Inverted {
        words,
        field_sets,
        lengths,
        total_length,
        top_frequencies,
        key_order,
        fields,
        payloads: payloads.finish(),
    })
}

/// Collects at most one text for each document.
#[derive(Default)]
struct TextsBuilder {
    texts: StringsBuilder,
    choices: Vec<u32>,
}

impl TextsBuilder {
    fn push(&mut self, text: Option<&[u8]>) {
        text.inspect(|text| self.texts.push(text));
        self.choices.push(if text.is_some() { self.texts.len() as u32 } else { 0 });
    }

    fn finish(self) -> Texts {
        Texts::new(&(0..self.texts.len()).map(|index| self.texts.get(index)).collect::<Vec<_>>(), self.choices)
    }
}

struct FieldBuilder<'a> {
    field: &'a Field,
    tags: Interner,
    /// The number of a tag, and a document.
    tag_uses: Vec<(u32, u32)>,
    numbers: Vec<NumberEntry>,
    texts: TextsBuilder,
    missing: Vec<u32>,
    buffer: Vec<u8>,
}

impl<'a> FieldBuilder<'a> {
    fn new(field: &'a Field, seed: u64) -> FieldBuilder<'a> {
        FieldBuilder {
            field,
            tags: Interner::new(seed),
            tag_uses: Vec::new(),
            numbers: Vec::new(),
            texts: TextsBuilder::default(),
            missing: Vec::new(),
            buffer: Vec::new(),
        }
    }

    fn add<'v>(&mut self, document: u32, values: impl Iterator<Item = &'v [u8]> + Clone) {
        match &self.field.kind {
            FieldKind::Numeric | FieldKind::Geo => {
                let entry = |(index, value)| {
                    let (float, rest) = row::number_parts(value);
                    NumberEntry { float, rest, document, is_first: index == 0 }
                };
                return self.numbers.extend(values.enumerate().map(entry));
            }
            FieldKind::Shape(_) => return self.texts.push(values.clone().next()),
            FieldKind::Vector(_) => return self.texts.push(values.clone().next().map(|_| &b""[..])),
            FieldKind::Tag(options) if self.field.is_indexed => {
                for tag in values.clone().flat_map(|value| text::split_tags(value, options.separator)) {
                    if !tag.is_empty() || self.field.indexes_empty {
                        let tag = text::tag_form(tag, options.is_case_sensitive, &mut self.buffer);
                        self.tag_uses.push((self.tags.number(tag), document));
                    }
                }
            }
            FieldKind::Tag(_) | FieldKind::Text(_) => {}
        }
        match (self.field.sorting, values.clone().next()) {
            (Sorting::None, _) => {}
            (Sorting::Normalized, Some(first)) => self.texts.push(Some(text::lower_case(first, &mut self.buffer))),
            (_, first) => self.texts.push(first),
        }
    }

    fn finish(self, document_count: usize) -> FieldData {
        let (mut tags, mut postings) = (TermsWriter::default(), Vec::new());
        self.tags.for_each_group(
            &self.tag_uses,
            |(tag, _)| *tag,
            |tag, uses| {
                postings.clear();
                postings.extend(uses.iter().map(|&(_, document)| Posting {
                    document,
                    frequency: 1,
                    field_set: 0,
                    encoded_positions: &[],
                }));
                postings.dedup_by_key(|posting| posting.document);
                tags.push(tag, &postings);
            },
        );
        FieldData {
            tags: tags.finish(),
            numbers: Numbers::new(self.numbers, document_count),
            texts: self.texts.finish(),
            missing: Integers::new(&self.missing),
        }
    }
}
