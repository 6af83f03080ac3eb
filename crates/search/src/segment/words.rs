//! Builds the dictionary of the words of a segment.
//!
//! A list of occurrences needs about 20 times the memory of its text. So a long list is packed into a *run*, which is
//! a dictionary of its own. At the end, the runs are joined.

use super::FieldSets;
use super::invert::{Lacks, Plan};
use super::packed::{Integers, write_varint};
use super::postings::Posting;
use super::terms::{Interner, Terms, TermsWriter};
use crate::budget::Reserve;
use crate::definition::{Definition, FieldSet, TextOptions};
use crate::text::{self, Language, Role, Stemmer, StopWords, TextSettings};

/// The memory for an occurrence of a new word, until its run is packed.
const OCCURRENCE_BYTES: usize = 128;
/// The most memory for each byte of a text, until its run is packed.
const TEXT_FACTOR: usize = 24;
/// The buffers for a run take this part of the share of the budget, within the limits below.
const RUN_DIVISOR: usize = 4;
const RUN_BYTES_MIN: usize = 64 << 10;
const RUN_BYTES_MAX: usize = 32 << 20;
/// A run also ends if its words take this part of its memory.
const TERMS_DIVISOR: usize = 8;

#[derive(Clone, Copy)]
struct Occurrence {
    term: u32,
    document: u32,
    /// 0 for a symbol, which has no position.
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

pub struct WordsBuilder<'a> {
    definition: &'a Definition,
    stop_words: StopWords<'a>,
    settings: TextSettings,
    terms: Interner,
    facts: Vec<WordFacts>,
    occurrences: Vec<Occurrence>,
    pub lengths: Vec<u64>,
    top_frequencies: Vec<u32>,
    field_sets: FieldSets,
    runs: Vec<Terms>,
    run_bytes_max: usize,
    seed: u64,
    reserve: Reserve<'a>,
    /// The memory that the whole inversion needs so far.
    needed_bytes: usize,
    /// True after `reserve` has failed. Then all words are ignored.
    lacks_memory: bool,
    stemmer: Stemmer,
    /// The position of the last word of the present document.
    position: u32,
    buffer: Vec<u8>,
}

impl<'a> WordsBuilder<'a> {
    /// Reserves the memory for the first run of `text_bytes`, and `other_bytes` for the caller.
    pub fn new(
        Plan { definition, settings, seed, share_bytes }: Plan<'a>,
        text_bytes: usize,
        other_bytes: usize,
        reserve: Reserve<'a>,
    ) -> Result<WordsBuilder<'a>, Lacks> {
        let run_bytes_max = (share_bytes / RUN_DIVISOR).clamp(RUN_BYTES_MIN, RUN_BYTES_MAX);
        let needed_bytes = other_bytes + run_bytes_max.min(text_bytes * TEXT_FACTOR);
        if !reserve(needed_bytes) {
            return Err(Lacks(needed_bytes));
        }
        Ok(WordsBuilder {
            definition,
            stop_words: StopWords::of(definition),
            settings,
            terms: Interner::new(seed),
            facts: Vec::new(),
            occurrences: Vec::new(),
            lengths: Vec::new(),
            stemmer: Stemmer::new(definition.language),
            position: 0,
            buffer: Vec::new(),
            top_frequencies: Vec::new(),
            field_sets: FieldSets::default(),
            runs: Vec::new(),
            run_bytes_max,
            seed,
            reserve,
            needed_bytes,
            lacks_memory: false,
        })
    }

    pub fn begin_document(&mut self, language: Language) {
        if language != self.stemmer.language() {
            self.stemmer = Stemmer::new(language);
        }
        self.position = 0;
        self.lengths.push(0);
        self.top_frequencies.push(0);
    }

    pub fn add<'v>(
        &mut self,
        values: impl Iterator<Item = &'v [u8]>,
        options: &TextOptions,
        indexes_empty: bool,
    ) -> Result<(), Lacks> {
        let mut buffer = std::mem::take(&mut self.buffer);
        for (index, value) in values.enumerate() {
            if index > 0 {
                self.position = self.position.saturating_add(self.settings.array_position_gap.saturating_sub(1));
            }
            if value.is_empty() && indexes_empty {
                self.add_word(b"", Role::Word, options);
            }
            text::for_each_token(value, self.stemmer.language(), &mut buffer, |it| {
                self.add_word(it.term, it.role, options)
            });
        }
        self.buffer = buffer;
        self.check_memory()
    }

    fn check_memory(&self) -> Result<(), Lacks> {
        // The later runs need memory too. A higher figure saves attempts that would fail again.
        if self.lacks_memory { Err(Lacks(self.needed_bytes / 8 * 9)) } else { Ok(()) }
    }

    fn intern(&mut self, term: &[u8]) -> u32 {
        let number = self.terms.number(term);
        if number as usize == self.facts.len() {
            self.facts.push(WordFacts { is_stop_word: self.stop_words.contains(term), stem: None });
        }
        number
    }

    #[inline]
    fn add_word(&mut self, word: &[u8], role: Role, options: &TextOptions) {
        if self.occurrences.len() * OCCURRENCE_BYTES >= self.run_bytes_max
            || self.terms.term_bytes() * TERMS_DIVISOR >= self.run_bytes_max
        {
            self.end_run();
        }
        if self.lacks_memory {
            return;
        }
        let term = self.intern(word);
        if self.facts[term as usize].is_stop_word {
            return;
        }
        self.position = self.position.saturating_add((role == Role::Word).into());
        let (document, position, bit) = (self.lengths.len() as u32 - 1, self.position, options.bit);
        let occurrence = Occurrence { term, document, position, frequency: options.word_frequency(), bit };
        if role == Role::Part {
            return self.occurrences.push(occurrence);
        }
        self.lengths[document as usize] += u64::from(occurrence.frequency);
        if role == Role::Symbol {
            return self.occurrences.push(Occurrence { position: 0, ..occurrence });
        }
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

    /// Packs the present run, and reserves the memory to keep and to join it.
    #[cold]
    fn end_run(&mut self) {
        let run = self.pack_run();
        self.needed_bytes += run.memory_bytes() + run.join_bytes();
        self.lacks_memory = !(self.reserve)(self.needed_bytes);
        self.runs.push(run);
    }

    /// Also returns the highest frequency in each document.
    pub fn finish(mut self) -> Result<(Terms, Box<[FieldSet]>, Integers), Lacks> {
        let words = if self.runs.is_empty() {
            self.pack_run()
        } else {
            self.end_run();
            self.check_memory()?;
            self.join_runs()
        };
        Ok((words, self.field_sets.sets.into(), Integers::new(&self.top_frequencies)))
    }

    /// A document can have postings for the same term in several runs.
    fn join_runs(&mut self) -> Terms {
        let WordsBuilder { runs, field_sets, top_frequencies, .. } = self;
        let (mut positions, mut ends) = (Vec::new(), Vec::new());
        let same_document = |one: &Posting<'_>, other: &Posting<'_>| one.document == other.document;
        let write = |writer: &mut TermsWriter, term: &[u8], all: &[Posting<'_>]| {
            positions.clear();
            ends.clear();
            for parts in all.chunk_by(same_document) {
                let mut previous = 0;
                for position in parts.iter().flat_map(|part| part.positions()) {
                    write_varint(&mut positions, position - std::mem::replace(&mut previous, position));
                }
                ends.push(positions.len());
            }
            let mut start = 0;
            let posting = |(parts, end): (&[Posting<'_>], &usize)| {
                let set = parts.iter().fold(0, |set, part| set | field_sets.sets[part.field_set as usize]);
                Posting {
                    document: parts[0].document,
                    frequency: parts.iter().fold(0, |sum, part| sum.saturating_add(part.frequency)),
                    field_set: field_sets.number(set),
                    encoded_positions: &positions[std::mem::replace(&mut start, *end)..*end],
                }
            };
            write_term(writer, term, all.chunk_by(same_document).zip(&ends).map(posting), top_frequencies);
        };
        Terms::join(&runs.iter().collect::<Vec<_>>(), |_, posting| Some(posting), write)
    }

    fn pack_run(&mut self) -> Terms {
        let terms = std::mem::replace(&mut self.terms, Interner::new(self.seed));
        let (occurrences, mut writer) = (std::mem::take(&mut self.occurrences), TermsWriter::default());
        self.facts = Vec::new();
        let (mut positions, mut ends) = (Vec::new(), Vec::new());
        let same_document = |one: &Occurrence, other: &Occurrence| one.document == other.document;
        terms.for_each_group(
            &occurrences,
            |occurrence| occurrence.term,
            |term, all| {
                positions.clear();
                ends.clear();
                for of_document in all.chunk_by(same_document) {
                    let mut previous = 0;
                    for Occurrence { position, .. } in
                        of_document.iter().filter(|it| self.definition.has_positions && it.position > 0)
                    {
                        write_varint(&mut positions, position - std::mem::replace(&mut previous, *position));
                    }
                    ends.push(positions.len());
                }
                let mut start = 0;
                let posting = |(of_document, end): (&[Occurrence], &usize)| Posting {
                    document: of_document[0].document,
                    frequency: of_document.iter().fold(0, |sum, one| sum.saturating_add(one.frequency.into())),
                    field_set: self.field_sets.number(of_document.iter().fold(0, |set, one| set | 1 << one.bit)),
                    encoded_positions: &positions[std::mem::replace(&mut start, *end)..*end],
                };
                let postings = all.chunk_by(same_document).zip(&ends).map(posting);
                write_term(&mut writer, term, postings, &mut self.top_frequencies);
            },
        );
        writer.finish()
    }
}

fn write_term<'p>(
    writer: &mut TermsWriter,
    term: &[u8],
    postings: impl Iterator<Item = Posting<'p>>,
    top_frequencies: &mut [u32],
) {
    let postings: smallvec::SmallVec<[_; 8]> = postings.collect();
    for Posting { document, frequency, .. } in &postings {
        top_frequencies[*document as usize] = top_frequencies[*document as usize].max(*frequency);
    }
    writer.push(term, &postings);
}
