//! Builds the terms and columns of a segment from the raw values of its documents.

use super::columns::{NumberEntry, Numbers, Texts};
use super::packed::{Integers, StringsBuilder, write_varint};
use super::postings::Posting;
use super::terms::{Interner, Terms, TermsWriter};
use super::{FieldData, FieldSets, Inverted};
use crate::definition::{Definition, Field, FieldKind, FieldSet, Sorting, TextOptions};
use crate::row::{self, RowReader};
use crate::text::{self, Language, Stemmer, TextSettings};

pub fn invert(definition: &Definition, settings: TextSettings, rows: &StringsBuilder, seed: u64) -> Inverted {
    let mut words = WordsBuilder::new(definition, settings, seed);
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
                words.add(values, options, builder.field.indexes_empty);
            }
        }
        if definition.hash_payload_field().is_some() {
            payloads.push(reader.take_field().and_then(|mut values| values.next()));
        }
    }
    let (total_length, lengths) = (words.lengths.iter().sum(), Integers::new(&words.lengths));
    let (words, field_sets, top_frequencies) = words.finish();
    let fields = fields.into_iter().map(|builder| builder.finish(rows.len())).collect();
    Inverted { words, field_sets, lengths, total_length, top_frequencies, fields, payloads: payloads.finish() }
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
                let entry = |(index, value)| NumberEntry { value: row::number(value), document, is_first: index == 0 };
                return self.numbers.extend(values.enumerate().map(entry));
            }
            FieldKind::Shape(_) => return self.texts.push(values.clone().next()),
            FieldKind::Vector(_) => return self.texts.push(values.clone().next().map(|_| &b""[..])),
            FieldKind::Tag(options) if self.field.is_indexed => {
                for tag in values.clone().flat_map(|value| text::split_tags(value, options.separator)) {
                    if !tag.is_empty() || self.field.indexes_empty {
                        let tag = if options.is_case_sensitive { tag } else { text::lower_case(tag, &mut self.buffer) };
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

#[derive(Clone, Copy)]
struct Occurrence {
    term: u32,
    document: u32,
    position: u32,
    frequency: u16,
    /// The bit of the field in a [`FieldSet`].
    bit: u8,
}

/// What is known about a word. So each word is compared with the stop words and stemmed only once.
#[derive(Clone, Copy)]
struct WordFacts {
    is_stop_word: bool,
    /// The number of the stem in this language, if the stem differs from the word.
    stem: Option<(Language, Option<u32>)>,
}

struct WordsBuilder<'a> {
    definition: &'a Definition,
    settings: TextSettings,
    terms: Interner,
    facts: Vec<WordFacts>,
    occurrences: Vec<Occurrence>,
    lengths: Vec<u64>,
    stemmer: Stemmer,
    /// The position of the last word of the present document.
    position: u32,
    buffer: Vec<u8>,
}

impl<'a> WordsBuilder<'a> {
    fn new(definition: &'a Definition, settings: TextSettings, seed: u64) -> WordsBuilder<'a> {
        WordsBuilder {
            definition,
            settings,
            terms: Interner::new(seed),
            facts: Vec::new(),
            occurrences: Vec::new(),
            lengths: Vec::new(),
            stemmer: Stemmer::new(definition.language),
            position: 0,
            buffer: Vec::new(),
        }
    }

    fn begin_document(&mut self, language: Language) {
        if language != self.stemmer.language() {
            self.stemmer = Stemmer::new(language);
        }
        self.position = 0;
        self.lengths.push(0);
    }

    fn add<'v>(&mut self, values: impl Iterator<Item = &'v [u8]>, options: &TextOptions, indexes_empty: bool) {
        let mut buffer = std::mem::take(&mut self.buffer);
        for (index, value) in values.enumerate() {
            if index > 0 {
                self.position = self.position.saturating_add(self.settings.array_position_gap.saturating_sub(1));
            }
            if value.is_empty() && indexes_empty {
                self.add_word(b"", options);
            }
            text::for_each_word(value, self.stemmer.language(), &mut buffer, |word| self.add_word(word, options));
        }
        self.buffer = buffer;
    }

    fn intern(&mut self, term: &[u8]) -> u32 {
        let number = self.terms.number(term);
        if number as usize == self.facts.len() {
            self.facts.push(WordFacts { is_stop_word: self.definition.is_stop_word(term), stem: None });
        }
        number
    }

    #[inline]
    fn add_word(&mut self, word: &[u8], options: &TextOptions) {
        let term = self.intern(word);
        if self.facts[term as usize].is_stop_word {
            return;
        }
        self.position = self.position.saturating_add(1);
        let (document, position, bit) = (self.lengths.len() as u32 - 1, self.position, options.bit);
        let occurrence = Occurrence { term, document, position, frequency: options.word_frequency(), bit };
        self.lengths[document as usize] += u64::from(occurrence.frequency);
        self.occurrences.push(occurrence);
        if let Some(term) = options.stems.then(|| self.stem(term, word)).flatten() {
            self.occurrences.push(Occurrence { term, frequency: options.stem_frequency(), ..occurrence });
        }
        if let Some(sound) = options.has_sounds.then(|| text::indexed_sound(word, self.settings)).flatten() {
            let term = self.intern(&sound);
            self.occurrences.push(Occurrence { term, ..occurrence });
        }
    }

    fn stem(&mut self, term: u32, word: &[u8]) -> Option<u32> {
        let language = self.stemmer.language();
        if let Some((_, stem)) = self.facts[term as usize].stem.filter(|(known, _)| *known == language) {
            return stem;
        }
        let stem = self.stemmer.indexed_stem(word, self.settings).map(|stem| self.intern(&stem));
        self.facts[term as usize].stem = Some((language, stem));
        stem
    }

    /// Also returns the highest frequency in each document.
    fn finish(self) -> (Terms, Box<[FieldSet]>, Integers) {
        let mut top_frequencies = vec![0_u32; self.lengths.len()];
        let (mut writer, mut field_sets) = (TermsWriter::default(), FieldSets::default());
        let (mut positions, mut ends) = (Vec::new(), Vec::new());
        let same_document = |one: &Occurrence, other: &Occurrence| one.document == other.document;
        self.terms.for_each_group(
            &self.occurrences,
            |occurrence| occurrence.term,
            |term, all| {
                positions.clear();
                ends.clear();
                for of_document in all.chunk_by(same_document) {
                    let mut previous = 0;
                    for Occurrence { position, .. } in of_document.iter().filter(|_| self.definition.has_positions) {
                        write_varint(&mut positions, position - std::mem::replace(&mut previous, *position));
                    }
                    ends.push(positions.len());
                }
                let mut start = 0;
                let posting = |(of_document, end): (&[Occurrence], &usize)| Posting {
                    document: of_document[0].document,
                    frequency: of_document.iter().fold(0, |sum, one| sum.saturating_add(one.frequency.into())),
                    field_set: field_sets.number(of_document.iter().fold(0, |set, one| set | 1 << one.bit)),
                    encoded_positions: &positions[std::mem::replace(&mut start, *end)..*end],
                };
                let postings: smallvec::SmallVec<[_; 8]> =
                    all.chunk_by(same_document).zip(&ends).map(posting).collect();
                for Posting { document, frequency, .. } in &postings {
                    top_frequencies[*document as usize] = top_frequencies[*document as usize].max(*frequency);
                }
                writer.push(term, &postings);
            },
        );
        (writer.finish(), field_sets.sets.into(), Integers::new(&top_frequencies))
    }
}
