//! Arrays, which Redis has since version 8.8.
//!
//! ```text
//! number of elements: a length
//! 0, or 1 and the index before the cursor: lengths
//! for each element: its index and a tag, two lengths; the value
//! ```
//! By its tag, a value is a string, an integer or a double. Numbers have 8 bytes. Cairn writes only strings.

use std::io::{self, Read, Write};

use super::features::{Feature, FeatureSet};
use super::kind::visit_parts;
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::{RdbError, RdbFault};
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::RdbValue;
use super::rdb::value::ValueBuffer;
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind};
use crate::base::digest::Digest;
use crate::base::number::format_double;
use crate::store::array::{ALL_INDEXES, Array, INDEX_MAX};
use crate::store::value_reader::{Item, UnreadItems};
use crate::store::{CollectionValue, EntryRef, LargeCollection};

pub const ELEMENTS: u8 = 28;

const STRING: u64 = 0;
const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
const SHORT_STRING: u64 = 3;

/// Redis adds a piece to its digest for each missing element, which can take for ever. So an array with a longer span
/// has another digest here.
const DIGEST_SPAN_MAX: u64 = 1 << 22;

pub(super) struct ArrayHead {
    elements: usize,
    cursor: u64,
}

impl ArrayHead {
    fn of(array: &Array) -> ArrayHead {
        ArrayHead { elements: array.len(), cursor: array.cursor }
    }
}

pub(super) struct ArrayKind;

impl ValueKind for ArrayKind {
    const NAME: &'static str = "array";
    const RDB_FORMATS: &'static [RdbFormat] = &[RdbFormat::Builtin(ELEMENTS)];
    const RDB_START: RdbStart = RdbStart::Head;

    type Head = ArrayHead;

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "sliced-array"
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        Some(Feature::Redis8Data)
    }

    #[inline]
    fn is_empty(entry: EntryRef<'_>) -> bool {
        entry.large_collection().is_empty()
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        let array = entry.downcast_large::<Array>();
        digest.add_number(array.cursor);
        for (index, value) in array.range(ALL_INDEXES) {
            digest.add_number(index);
            digest.add(value);
        }
    }

    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        let array = entry.downcast_large::<Array>();
        digest.add_type(7);
        if array.span() <= DIGEST_SPAN_MAX {
            (0..array.span()).for_each(|index| digest.add(array.get(index).unwrap_or(b"(null)")));
        } else {
            array.range(ALL_INDEXES).for_each(|(index, value)| digest.combine_pair(&index.to_be_bytes(), value));
        }
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        _: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        read(source, &mut buffer.bytes)
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        ELEMENTS
    }

    fn for_each_part(entry: EntryRef<'_>, _: Form, visit: impl FnMut(Part<'_, ArrayHead>)) {
        let array = entry.downcast_large();
        visit_parts(ArrayHead::of(array), [Item::Elements { array, first: 0, last: INDEX_MAX }].into_iter(), visit);
    }

    fn begin_reading(entry: EntryRef<'_>, _: Form) -> (ArrayHead, UnreadItems) {
        (ArrayHead::of(entry.downcast_large()), UnreadItems::elements())
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, ArrayHead>) -> io::Result<()> {
        match part {
            Part::Start(head, _) => {
                encoder.write_length(head.elements as u64)?;
                encoder.write_length(u64::from(head.cursor > 0))?;
                head.cursor.checked_sub(1).map_or(Ok(()), |index| encoder.write_length(index))
            }
            Part::Item(_, Item::Elements { array, first, last }) => {
                array.range(first..=last).try_for_each(|(index, value)| {
                    encoder.write_length(index)?;
                    encoder.write_length(STRING)?;
                    encoder.write_string(value)
                })
            }
            Part::Whole(_) | Part::Item(..) => unreachable!("an array has no such part"),
            Part::End(_) => Ok(()),
        }
    }

    fn rebuild(part: Part<'_, ArrayHead>, out: &mut Rebuild<'_>) {
        match part {
            Part::Item(_, Item::Elements { array, first, last }) => {
                array
                    .range(first..=last)
                    .for_each(|(index, value)| out.add(b"ARMSET", &[index.to_string().as_bytes(), value]));
            }
            Part::Whole(_) | Part::Item(..) => unreachable!("an array has no such part"),
            Part::End(head) if head.cursor > 0 => out.emit(&[b"ARSEEK", out.key, head.cursor.to_string().as_bytes()]),
            Part::Start(..) | Part::End(_) => {}
        }
    }
}

fn read<'a, R: Read>(source: &mut ChecksumReader<R>, value: &mut Vec<u8>) -> Result<RdbValue<'a>, RdbError> {
    let (count, mut array) = (source.read_length()?, Array::default());
    array.cursor = read_cursor(source)?;
    if count == 0 {
        return Err(source.error(RdbFault::Empty));
    }
    for _ in 0..count {
        let index = read_index(source)?;
        match source.read_length()? {
            STRING | SHORT_STRING => source.read_string(value)?,
            INTEGER => *value = i64::from_le_bytes(source.read_array()?).to_string().into_bytes(),
            DOUBLE => *value = double_text(f64::from_le_bytes(source.read_array()?)).into_bytes(),
            _ => return Err(unknown_tag(source)),
        }
        if !array.set(index, value) {
            return Err(source.error(RdbFault::Damaged("a duplicate index of an array")));
        }
    }
    Ok(RdbValue::Decoded(CollectionValue::Large(Box::new(array))))
}

pub fn skip<R: Read>(source: &mut ChecksumReader<R>) -> Result<(), RdbError> {
    let count = source.read_length()?;
    read_cursor(source)?;
    (0..count).try_for_each(|_| match (source.read_length()?, source.read_length()?).1 {
        STRING | SHORT_STRING => source.skip_string(),
        INTEGER | DOUBLE => source.skip_bytes(8),
        _ => Err(unknown_tag(source)),
    })
}

fn unknown_tag<R: Read>(source: &ChecksumReader<R>) -> RdbError {
    source.damaged_before(1, "an unknown tag of an array element")
}

fn read_cursor<R: Read>(source: &mut ChecksumReader<R>) -> Result<u64, RdbError> {
    match source.read_length()? {
        0 => Ok(0),
        1 => Ok(read_index(source)? + 1),
        _ => Err(source.damaged_before(1, "an invalid cursor of an array")),
    }
}

fn read_index<R: Read>(source: &mut ChecksumReader<R>) -> Result<u64, RdbError> {
    let index = source.read_length()?;
    if index <= INDEX_MAX { Ok(index) } else { Err(source.damaged_before(9, "an invalid index of an array")) }
}

/// Redis stores a value as a double only if it has this text.
fn double_text(number: f64) -> String {
    let text = format_double(number);
    if text.contains(['.', 'e']) || !number.is_finite() { text } else { text + ".0" }
}
