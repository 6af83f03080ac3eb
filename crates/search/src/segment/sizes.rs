//! The counts and sizes of an index, for FT.INFO. They include removed documents until a merge drops them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::iter::Sum;
use std::ops::Add;

use super::Segment;
use super::packed::Integers;
use super::terms::Terms;
use crate::error::QueryError;
use crate::index::Snapshot;
use crate::meter::Meter;

/// The work to take the next term of several dictionaries, in the unit of [`Meter`].
const WORK_PER_TERM: usize = 16;

/// The figures of some segments. No byte counts in two fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Number of words, stems and sounds. A term counts once in each segment that has it.
    pub terms: usize,
    /// Number of pairs of a document and one of its terms, tags, numbers or places.
    pub records: usize,
    /// Number of stored positions of terms.
    pub positions: usize,
    /// The postings of the terms, without their positions.
    pub posting_bytes: usize,
    pub position_bytes: usize,
    /// The texts of the terms, and the tables to find them.
    pub dictionary_bytes: usize,
    /// The tags with their postings.
    pub tag_bytes: usize,
    /// The columns of NUMERIC and GEO fields.
    pub number_bytes: usize,
    /// The columns of sortable texts and tags, and the shapes.
    pub sortable_bytes: usize,
    pub key_bytes: usize,
    /// The other data of each document, such as its id, its score and its payload.
    pub document_bytes: usize,
    /// The values that are not split into words yet.
    pub raw_bytes: usize,
}

impl Add for Sizes {
    type Output = Sizes;

    fn add(self, other: Sizes) -> Sizes {
        Sizes {
            terms: self.terms + other.terms,
            records: self.records + other.records,
            positions: self.positions + other.positions,
            posting_bytes: self.posting_bytes + other.posting_bytes,
            position_bytes: self.position_bytes + other.position_bytes,
            dictionary_bytes: self.dictionary_bytes + other.dictionary_bytes,
            tag_bytes: self.tag_bytes + other.tag_bytes,
            number_bytes: self.number_bytes + other.number_bytes,
            sortable_bytes: self.sortable_bytes + other.sortable_bytes,
            key_bytes: self.key_bytes + other.key_bytes,
            document_bytes: self.document_bytes + other.document_bytes,
            raw_bytes: self.raw_bytes + other.raw_bytes,
        }
    }
}

impl Sum for Sizes {
    fn sum<I: Iterator<Item = Sizes>>(all: I) -> Sizes {
        all.fold(Sizes::default(), Add::add)
    }
}

impl Segment {
    /// Returns the figures of this segment. The work depends only on the number of fields.
    pub fn sizes(&self) -> Sizes {
        let columns = [&self.ids, &self.slots, &self.scores, &self.sizes].map(Integers::memory_bytes);
        let document_bytes = columns.iter().sum::<usize>() + size_of_val(&*self.fingerprints);
        let mut sizes = Sizes { key_bytes: self.keys.memory_bytes(), document_bytes, ..Sizes::default() };
        let Some(inverted) = self.inverted() else { return Sizes { raw_bytes: self.raw_bytes, ..sizes } };
        let (words, counts) = (&inverted.words, inverted.words.counts());
        (sizes.terms, sizes.records, sizes.positions) = (words.len(), counts.postings, counts.positions);
        sizes.position_bytes = counts.position_bytes;
        sizes.posting_bytes = words.posting_bytes() - counts.position_bytes + size_of_val(&*inverted.field_sets);
        sizes.dictionary_bytes = words.memory_bytes() - words.posting_bytes();
        sizes.document_bytes += inverted.lengths.memory_bytes()
            + inverted.top_frequencies.memory_bytes()
            + inverted.payloads.memory_bytes();
        sizes.key_bytes += inverted.key_order.memory_bytes();
        for field in &inverted.fields {
            sizes.records += field.tags.counts().postings + field.numbers.documents(field.numbers.all_ranks()).len();
            sizes.tag_bytes += field.tags.memory_bytes();
            sizes.number_bytes += field.numbers.memory_bytes();
            sizes.sortable_bytes += field.texts.memory_bytes();
            sizes.document_bytes += field.missing.memory_bytes();
        }
        sizes
    }
}

impl Snapshot {
    /// Returns the sum for all segments. A raw segment has no terms and no records yet.
    pub fn sizes(&self) -> Sizes {
        self.parts.iter().map(|part| part.segment.sizes()).sum()
    }

    /// Returns the number of different words, stems and sounds. It inverts the raw segments, and reads each term.
    pub fn count_terms(&self, must_stop: &dyn Fn() -> bool) -> Result<usize, QueryError> {
        let (meter, mut sources) = (Meter::new(must_stop), Vec::<&Terms>::new());
        for part in &self.parts {
            meter.spend(part.segment.raw_bytes())?;
            let inverted = part.segment.invert(&self.definition, self.text_settings, self.seed, &*self.budget);
            sources.push(&inverted.ok_or(QueryError::DocumentTooLarge)?.words);
        }
        let head = |source: usize, index: usize| {
            (index < sources[source].len()).then(|| Reverse((sources[source].term(index), source, index)))
        };
        let mut heads: BinaryHeap<_> = (0..sources.len()).filter_map(|source| head(source, 0)).collect();
        let (mut count, mut last) = (0, None);
        while let Some(Reverse((term, source, index))) = heads.pop() {
            meter.spend(WORK_PER_TERM)?;
            count += usize::from(last.replace(term) != Some(term));
            heads.extend(head(source, index + 1));
        }
        Ok(count)
    }
}
