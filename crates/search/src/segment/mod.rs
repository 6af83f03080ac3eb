//! A *segment* holds some documents of an index, numbered from 0 in the order of their ids. It never changes.
//!
//! A new segment has only the raw values of its documents. The first thread that needs its terms and columns builds
//! them. So a write does not split text into words, and a query has only one form to read.

mod columns;
mod invert;
mod key_order;
mod merge;
mod packed;
mod postings;
mod sizes;
mod terms;
mod words;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub use self::columns::{Numbers, Texts};
use self::packed::{Integers, Strings, StringsBuilder, partition_point};
pub use self::packed::{take_varint, write_varint};
pub use self::postings::{PostingRef, Postings, gallop};
pub use self::sizes::Sizes;
pub use self::terms::Terms;
use crate::budget::{Charge, Held, WorkBudget};
use crate::definition::{Definition, FieldSet};
use crate::row::Row;
use crate::text::TextSettings;

/// Memory of a document without its key and values.
const DOCUMENT_BYTES: usize = 16;

/// The buffer for the newest documents of a partition. Closing it makes a raw segment.
#[derive(Default)]
pub struct Tail {
    documents: DocumentsBuilder,
    rows: StringsBuilder,
    /// True if the tail has only one large row.
    pub is_large: bool,
}

impl Tail {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the size of the document. `id` must be higher than all earlier ones.
    pub fn push(&mut self, id: u64, slot: u16, key: &[u8], row: &Row, fingerprint: u64) -> u64 {
        let size = (DOCUMENT_BYTES + key.len() + row.values.len()) as u64;
        self.documents.push(id, slot, key, (row.score, size), fingerprint);
        self.rows.push(&row.values);
        size
    }

    pub fn size(&self, document: u32) -> u64 {
        self.documents.sizes[document as usize]
    }

    pub fn find(&self, id: u64) -> Option<u32> {
        self.documents.ids.binary_search(&id).ok().map(|document| document as u32)
    }

    pub fn key(&self, document: u32) -> &[u8] {
        self.documents.keys.get(document as usize)
    }

    pub fn fingerprint(&self, document: u32) -> u64 {
        self.documents.fingerprints[document as usize]
    }

    pub fn memory_bytes(&self) -> usize {
        let per_document = 3 * size_of::<u64>() + size_of::<u32>() + size_of::<u16>();
        self.rows.memory_bytes() + self.documents.keys.memory_bytes() + self.documents.ids.capacity() * per_document
    }

    pub fn close(self) -> Segment {
        let (raw_bytes, is_large) = (self.rows.memory_bytes(), self.is_large);
        Segment { raw_bytes, is_large, rows: Mutex::new(self.rows), ..Segment::new(self.documents, OnceLock::new()) }
    }
}

#[derive(Default)]
struct DocumentsBuilder {
    ids: Vec<u64>,
    slots: Vec<u16>,
    keys: StringsBuilder,
    scores: Vec<u32>,
    sizes: Vec<u64>,
    fingerprints: Vec<u64>,
}

impl DocumentsBuilder {
    fn push(&mut self, id: u64, slot: u16, key: &[u8], (score, size): (f32, u64), fingerprint: u64) {
        assert!(self.ids.last().is_none_or(|last| *last < id), "ids ascend");
        self.ids.push(id);
        self.slots.push(slot);
        self.keys.push(key);
        self.scores.push(score.to_bits());
        self.sizes.push(size);
        self.fingerprints.push(fingerprint);
    }
}

pub struct Segment {
    ids: Integers,
    slots: Integers,
    keys: Strings,
    /// The score of each document, as the bits of an `f32`.
    scores: Integers,
    /// The *size* of a document estimates its share of the memory.
    sizes: Integers,
    pub total_size: u64,
    /// Hashes of the rows. They show if a write has changed an indexed value.
    fingerprints: Box<[u64]>,
    /// The values of [`Row`]s. Empty once `inverted` exists.
    rows: Mutex<StringsBuilder>,
    raw_bytes: usize,
    /// True if the segment was made for one large row.
    pub is_large: bool,
    /// The memory that the last inversion has not got, or 0.
    lacking_bytes: AtomicUsize,
    inverted: OnceLock<Inverted>,
    merge_bytes: OnceLock<usize>,
    /// It is the last field, so that it ends after the memory was freed.
    retired: OnceLock<Charge>,
}

/// The terms and columns of a segment.
pub struct Inverted {
    /// The words of all text fields. Stems and sounds begin with a mark, see `text/language.rs`.
    pub words: Terms,
    /// The different sets of text fields in which a document has a word.
    pub field_sets: Box<[FieldSet]>,
    /// For each document, the sum of the frequencies of its words.
    lengths: Integers,
    pub total_length: u64,
    /// For each document, the highest frequency of a term.
    top_frequencies: Integers,
    /// The documents in the order of their keys.
    key_order: Integers,
    /// In the order of the definition.
    pub fields: Box<[FieldData]>,
    pub payloads: Texts,
}

impl Inverted {
    #[inline]
    pub fn length(&self, document: u32) -> u64 {
        self.lengths.get(document as usize)
    }

    /// Returns the document at this place in the order of the keys.
    #[inline]
    pub fn by_key(&self, place: usize) -> u32 {
        self.key_order.get(place) as u32
    }

    pub fn length_min(&self) -> u64 {
        self.lengths.smallest()
    }

    pub fn top_frequency(&self, document: u32) -> u64 {
        self.top_frequencies.get(document as usize)
    }
}

#[derive(Default)]
pub struct FieldData {
    pub tags: Terms,
    /// Numbers, or places as in `place.rs`.
    pub numbers: Numbers,
    /// The values to sort by, or shapes as in `shape.rs`. For a VECTOR field, an empty text if it has a vector.
    pub texts: Texts,
    /// With INDEXMISSING, the documents that lack the field.
    missing: Integers,
}

impl FieldData {
    pub fn missing(&self) -> impl ExactSizeIterator<Item = u32> {
        self.missing.iter().map(|document| document as u32)
    }
}

impl Segment {
    fn new(documents: DocumentsBuilder, inverted: OnceLock<Inverted>) -> Segment {
        Segment {
            ids: Integers::new(&documents.ids),
            slots: Integers::new(&documents.slots),
            keys: documents.keys.finish(),
            scores: Integers::new(&documents.scores),
            sizes: Integers::new(&documents.sizes),
            total_size: documents.sizes.iter().sum(),
            fingerprints: documents.fingerprints.into(),
            rows: Mutex::default(),
            raw_bytes: 0,
            is_large: false,
            lacking_bytes: AtomicUsize::new(0),
            inverted,
            merge_bytes: OnceLock::new(),
            retired: OnceLock::new(),
        }
    }

    /// Returns the number of documents, including removed ones.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    #[inline]
    pub fn id(&self, document: u32) -> u64 {
        self.ids.get(document as usize)
    }

    pub fn find(&self, id: u64) -> Option<u32> {
        let document = partition_point(0..self.len(), |document| self.ids.get(document) < id);
        (document < self.len() && self.ids.get(document) == id).then_some(document as u32)
    }

    #[inline]
    pub fn slot(&self, document: u32) -> u16 {
        self.slots.get(document as usize) as u16
    }

    #[inline]
    pub fn key(&self, document: u32) -> &[u8] {
        self.keys.get(document as usize)
    }

    #[inline]
    pub fn score(&self, document: u32) -> f32 {
        f32::from_bits(self.scores.get(document as usize) as u32)
    }

    /// Returns true if all documents have the same score, and it is above 0.
    pub fn has_one_positive_score(&self) -> bool {
        self.scores.are_equal() && self.score(0) > 0.0
    }

    pub fn fingerprint(&self, document: u32) -> u64 {
        self.fingerprints[document as usize]
    }

    pub fn size(&self, document: u32) -> u64 {
        self.sizes.get(document as usize)
    }

    /// Returns `None` if the segment has only raw values.
    pub fn inverted(&self) -> Option<&Inverted> {
        self.inverted.get()
    }

    /// Builds the terms and columns if they are missing, or waits for the thread that builds them. Returns `None` if
    /// the budget lacks the memory.
    pub fn invert(
        &self,
        definition: &Definition,
        settings: TextSettings,
        seed: u64,
        budget: &dyn WorkBudget,
    ) -> Option<&Inverted> {
        if let Some(inverted) = self.inverted() {
            return Some(inverted);
        }
        // After a panic, the next thread still has the rows.
        let mut rows = self.rows.lock();
        if self.inverted().is_none() {
            budget.run_job(&mut |reserve| {
                let earlier_bytes = self.lacking_bytes();
                let mut reserve = |bytes: usize| reserve(bytes.max(earlier_bytes));
                let plan = invert::Plan { definition, settings, seed, share_bytes: budget.share_bytes() };
                match invert::invert(plan, &rows, &self.keys, &mut reserve) {
                    Ok(inverted) => {
                        self.inverted.get_or_init(|| inverted);
                        self.lacking_bytes.store(0, Ordering::Relaxed);
                        *rows = StringsBuilder::default();
                    }
                    Err(invert::Lacks(bytes)) => _ = self.lacking_bytes.fetch_max(bytes, Ordering::Relaxed),
                }
            });
        }
        self.inverted()
    }

    /// Returns the memory that the last inversion has not got, or 0.
    pub fn lacking_bytes(&self) -> usize {
        self.lacking_bytes.load(Ordering::Relaxed)
    }

    /// Counts the segment as [`Held::Retired`] until it is freed.
    pub fn retire(&self, budget: &Arc<dyn WorkBudget>) {
        let mut charge = Charge::new(budget, Held::Retired);
        charge.set(self.memory_bytes());
        self.retired.get_or_init(|| charge);
    }

    /// Returns the memory of the raw values, or 0 if the segment is inverted.
    pub fn raw_bytes(&self) -> usize {
        if self.inverted().is_some() { 0 } else { self.raw_bytes }
    }

    pub fn memory_bytes(&self) -> usize {
        let of_field = |field: &FieldData| {
            let FieldData { tags, numbers, texts, missing } = field;
            size_of_val(field)
                + tags.memory_bytes()
                + numbers.memory_bytes()
                + texts.memory_bytes()
                + missing.memory_bytes()
        };
        let of_values = self.inverted().map_or(self.raw_bytes, |inverted| {
            let of_words = inverted.words.memory_bytes() + size_of_val(&*inverted.field_sets);
            of_words
                + inverted.lengths.memory_bytes()
                + inverted.key_order.memory_bytes()
                + inverted.payloads.memory_bytes()
                + inverted.top_frequencies.memory_bytes()
                + inverted.fields.iter().map(of_field).sum::<usize>()
        });
        let of_columns: usize =
            [&self.ids, &self.slots, &self.scores, &self.sizes].map(Integers::memory_bytes).iter().sum();
        size_of::<Segment>() + of_values + of_columns + self.keys.memory_bytes() + size_of_val(&*self.fingerprints)
    }
}

/// Gives each different set of text fields a number, from 0 on.
#[derive(Default)]
struct FieldSets {
    sets: Vec<FieldSet>,
    numbers: std::collections::BTreeMap<FieldSet, u32>,
}

impl FieldSets {
    fn number(&mut self, set: FieldSet) -> u32 {
        *self.numbers.entry(set).or_insert_with(|| {
            self.sets.push(set);
            self.sets.len() as u32 - 1
        })
    }
}
