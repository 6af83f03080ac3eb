//! Joins segments, and leaves out their removed documents.

use std::sync::OnceLock;

use super::columns::{NumberEntry, Numbers, Texts};
use super::packed::Integers;
use super::postings::Posting;
use super::terms::Terms;
use super::{DocumentsBuilder, FieldData, FieldSets, Inverted, Segment, key_order};
use crate::bitmap::Bitmap;

const REMOVED: u32 = u32::MAX;
/// The buffers of a merge for each document, and for each number of the field that it merges.
const DOCUMENT_BYTES: usize = 112;
const NUMBER_BYTES: usize = 48;

struct Source<'a> {
    inverted: &'a Inverted,
    /// The new number of each document.
    new_documents: Vec<u32>,
}

impl Source<'_> {
    #[inline]
    fn renumber(&self, document: u32) -> Option<u32> {
        Some(self.new_documents[document as usize]).filter(|number| *number != REMOVED)
    }

    fn kept(&self) -> impl Iterator<Item = u32> {
        (0..self.new_documents.len() as u32).filter(|document| self.renumber(*document).is_some())
    }
}

impl Segment {
    /// Returns the memory that a merge needs for this segment, with its part of the result. 0 for a raw segment.
    pub fn merge_bytes(&self) -> usize {
        let Some(inverted) = self.inverted() else { return 0 };
        *self.merge_bytes.get_or_init(|| {
            let of_terms = |terms: &Terms| terms.join_bytes() - terms.memory_bytes();
            let of_field = |FieldData { tags, numbers, texts, .. }: &FieldData| {
                let number_count = numbers.documents(numbers.all_ranks()).len();
                of_terms(tags) + number_count * NUMBER_BYTES + texts.memory_bytes()
            };
            let of_fields = inverted.fields.iter().map(of_field).max().unwrap_or(0);
            self.memory_bytes() + self.len() * DOCUMENT_BYTES + of_fields.max(of_terms(&inverted.words))
        })
    }

    /// Each source is an inverted segment with its removed documents. The ids must ascend with the sources.
    pub fn merge(segments: &[(&Segment, &Bitmap)]) -> Segment {
        let mut top_frequencies = Vec::new();
        let (mut documents, mut lengths, mut sources) = (DocumentsBuilder::default(), Vec::new(), Vec::new());
        for (segment, removed) in segments {
            let (inverted, mut new_documents) =
                (segment.inverted().expect("it is inverted"), vec![REMOVED; segment.len()]);
            for old in (0..segment.len() as u32).filter(|old| !removed.contains(*old)) {
                new_documents[old as usize] = lengths.len() as u32;
                lengths.push(inverted.length(old));
                top_frequencies.push(inverted.top_frequency(old));
                let (id, slot, key) = (segment.id(old), segment.slot(old), segment.key(old));
                documents.push(id, slot, key, (segment.score(old), segment.size(old)), segment.fingerprint(old));
            }
            sources.push(Source { inverted, new_documents });
        }
        let segment = Segment::new(documents, OnceLock::new());
        let key_order = key_order::sort(&segment.keys);
        let mut field_sets = FieldSets::default();
        // Only the sets of the remaining postings get a number.
        let mut set_numbers: Vec<_> =
            sources.iter().map(|source| vec![None; source.inverted.field_sets.len()]).collect();
        let words: Vec<&Terms> = sources.iter().map(|source| &source.inverted.words).collect();
        let words = Terms::merge(&words, |source, posting| {
            let (document, old) = (sources[source].renumber(posting.document)?, posting.field_set as usize);
            let field_set = *set_numbers[source][old]
                .get_or_insert_with(|| field_sets.number(sources[source].inverted.field_sets[old]));
            Some(Posting { document, field_set, ..posting })
        });
        let inverted = Inverted {
            words,
            key_order,
            field_sets: field_sets.sets.into(),
            total_length: lengths.iter().sum(),
            fields: (0..sources[0].inverted.fields.len())
                .map(|field| merge_field(&sources, field, lengths.len()))
                .collect(),
            payloads: merge_texts(&sources, |inverted| &inverted.payloads),
            lengths: Integers::new(&lengths),
            top_frequencies: Integers::new(&top_frequencies),
        };
        Segment { inverted: inverted.into(), ..segment }
    }
}

fn merge_field(sources: &[Source<'_>], field: usize, document_count: usize) -> FieldData {
    let (mut tags, mut numbers, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for source in sources {
        let data = &source.inverted.fields[field];
        tags.push(&data.tags);
        let renumber = |entry: NumberEntry| Some(NumberEntry { document: source.renumber(entry.document)?, ..entry });
        numbers.extend(data.numbers.entries().filter_map(renumber));
        missing.extend(data.missing().filter_map(|document| source.renumber(document)));
    }
    FieldData {
        tags: Terms::merge(&tags, |source, posting| {
            Some(Posting { document: sources[source].renumber(posting.document)?, ..posting })
        }),
        numbers: Numbers::new(numbers, document_count),
        texts: merge_texts(sources, |inverted| &inverted.fields[field].texts),
        missing: Integers::new(&missing),
    }
}

fn merge_texts(sources: &[Source<'_>], column: impl Fn(&Inverted) -> &Texts) -> Texts {
    if sources.iter().all(|source| column(source.inverted).values().next().is_none()) {
        return Texts::default();
    }
    let (mut texts, mut choices) = (Vec::new(), Vec::new());
    for source in sources {
        let ranks = source.kept().map(|document| column(source.inverted).rank(document));
        choices.extend(ranks.map(|rank| if rank == 0 { 0 } else { (texts.len() + rank) as u32 }));
        texts.extend(column(source.inverted).values());
    }
    Texts::new(&texts, choices)
}
