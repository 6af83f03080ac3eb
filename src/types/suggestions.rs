//! The suggestions of FT.SUGADD. The crate `cairn-search` has their form in memory.
//!
//! In RDB data, they are a value of the module type `trietype0`:
//!
//! ```text
//! value       a count; suggestions
//! suggestion  its text; its score, as a double; its payload; from version 2 on, an unsigned integer
//! ```
//! The text and the payload end with one more byte. Cairn writes version 1, which each release of RediSearch can read.

use std::io::{self, Read, Write};

use cairn_search::{Suggestion, Suggestions};

use super::features::{Feature, FeatureSet};
use super::kind::visit_parts;
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::RdbError;
use super::rdb::module_data::{self, tag};
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::{RdbValue, ValueBuffer};
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind};
use crate::base::digest::Digest;
use crate::base::memory::Gauge;
use crate::base::number::format_double;
use crate::store::suggestions::{StoredSuggestions, suggestions_of};
use crate::store::value_reader::{Item, Snapshot, UnreadItems};
use crate::store::{CollectionValue, EntryRef};

const WRITTEN_VERSION: u8 = 1;
const VERSION_WITH_COUNTS: u8 = 2;
/// A value that uses more memory than this is rebuilt by one command for each suggestion.
const SINGLE_COMMAND_BYTES_MAX: usize = 16 << 10;

const fn type_id(version: u8) -> u64 {
    module_data::id(b"trietype0", version)
}

fn for_each_field(entry: EntryRef<'_>, mut visit: impl FnMut(&[u8])) {
    suggestions_of(entry).for_each_by_letters(|Suggestion { text, score, payload }| {
        [text, &score.to_le_bytes(), payload].into_iter().for_each(&mut visit);
    });
}

pub(super) struct SuggestionsKind;

impl ValueKind for SuggestionsKind {
    const NAME: &'static str = "trietype0";
    const RDB_FORMATS: &'static [RdbFormat] =
        &[RdbFormat::Module(type_id(WRITTEN_VERSION)), RdbFormat::Module(type_id(VERSION_WITH_COUNTS))];
    const RDB_START: RdbStart = RdbStart::Head;

    /// The number of suggestions.
    type Head = usize;

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "raw"
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        Some(Feature::Search)
    }

    fn is_empty(entry: EntryRef<'_>) -> bool {
        suggestions_of(entry).is_empty()
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        for_each_field(entry, |field| digest.add(field));
    }

    /// Redis gives all values of modules one digest. Here the content counts.
    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(5);
        for_each_field(entry, |field| digest.add(field));
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        version: u8,
        _: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        let damaged = |source: &ChecksumReader<R>| source.damaged_before(0, "invalid suggestions");
        let expect = |source: &mut ChecksumReader<R>, tag: u64| {
            if source.read_length()? == tag { Ok(()) } else { Err(damaged(source)) }
        };
        let (mut all, mut text, mut payload) = (Suggestions::default(), Vec::new(), Vec::new());
        expect(source, tag::UNSIGNED)?;
        for _ in 0..source.read_length()? {
            expect(source, tag::STRING).and_then(|()| source.read_string(&mut text))?;
            let score = f64::from_le_bytes(expect(source, tag::DOUBLE).and_then(|()| source.read_array())?) as f32;
            expect(source, tag::STRING).and_then(|()| source.read_string(&mut payload))?;
            if version == VERSION_WITH_COUNTS {
                expect(source, tag::UNSIGNED).and_then(|()| source.read_length())?;
            }
            if text.pop().and(payload.pop()).is_none()
                || text.is_empty()
                || !Suggestions::is_short(&text)
                || score.is_nan()
            {
                return Err(damaged(source));
            }
            all.insert(Suggestion { text: &text, score, payload: &payload });
        }
        expect(source, tag::END)?;
        Ok(RdbValue::Decoded(CollectionValue::Large(Box::new(StoredSuggestions(all)))))
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        module_data::VALUE
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, mut visit: impl FnMut(Part<'_, usize>)) {
        match suggestions_of(entry) {
            all if form == Form::Commands && (all.is_empty() || all.memory_bytes() <= SINGLE_COMMAND_BYTES_MAX) => {
                visit(Part::Whole(entry));
            }
            all => visit_parts(all.len(), all.iter().map(item_of), visit),
        }
    }

    fn begin_reading(entry: EntryRef<'_>, _: Form) -> (usize, UnreadItems) {
        let all = suggestions_of(entry);
        (
            all.len(),
            UnreadItems::snapshot(SuggestionsSnapshot { all: Gauge::default().measure(|| all.clone()), next: 0 }),
        )
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, usize>) -> io::Result<()> {
        let write_text = |encoder: &mut RdbEncoder<W>, text: &[u8]| {
            encoder.write_length(tag::STRING).and_then(|()| encoder.write_string(&[text, &[0]].concat()))
        };
        match part {
            Part::Start(count, _) => [const { type_id(WRITTEN_VERSION) }, tag::UNSIGNED, *count as u64]
                .into_iter()
                .try_for_each(|number| encoder.write_length(number)),
            Part::Item(_, Item::Suggestion { text, score, payload }) => {
                write_text(encoder, text)?;
                encoder.write_length(tag::DOUBLE)?;
                encoder.out.write_all(&f64::from(score).to_le_bytes())?;
                write_text(encoder, payload)
            }
            Part::End(_) => encoder.write_length(tag::END),
            Part::Whole(_) | Part::Item(..) => unreachable!("RDB data has an item for each suggestion"),
        }
    }

    fn rebuild(part: Part<'_, usize>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => out.restore(entry),
            Part::Item(_, Item::Suggestion { text, score, payload }) => {
                // FT.SUGADD ignores the score 0, so only a sum can give it.
                let first = format_double(if score == 0.0 { 1.0 } else { score.into() });
                let command = [b"FT.SUGADD", out.key, text, first.as_bytes(), b"PAYLOAD", payload];
                out.emit(&command[..if payload.is_empty() { 4 } else { 6 }]);
                if score == 0.0 {
                    out.emit(&[b"FT.SUGADD", out.key, text, b"-1", b"INCR"]);
                }
            }
            Part::Item(..) => unreachable!("the value has no other items"),
            Part::Start(..) | Part::End(_) => {}
        }
    }
}

fn item_of(Suggestion { text, score, payload }: Suggestion<'_>) -> Item<'_> {
    Item::Suggestion { text, score, payload }
}

struct SuggestionsSnapshot {
    all: Suggestions,
    /// The number of the next part.
    next: usize,
}

impl Snapshot for SuggestionsSnapshot {
    fn read_next(&mut self, add: &mut dyn FnMut(Item<'_>)) -> bool {
        self.all.part(self.next).into_iter().flatten().for_each(|suggestion| add(item_of(suggestion)));
        self.next += 1;
        self.all.part(self.next).is_some()
    }
}

impl Drop for SuggestionsSnapshot {
    /// Frees the old chunks outside of the reader's gauge, because they count as the memory of data.
    fn drop(&mut self) {
        Gauge::default().measure(|| self.all = Suggestions::default());
    }
}
