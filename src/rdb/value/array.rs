//! Arrays, which Redis has since version 8.8.
//!
//! ```text
//! number of elements: a length
//! 0, or 1 and the index before the cursor: lengths
//! for each element: its index and a tag, two lengths; the value
//! ```
//! By its tag, a value is a string, an integer or a double. Numbers have 8 bytes. Cairn writes only strings.

use std::io::{self, Read, Write};
use std::ops::RangeInclusive;

use super::RdbValue;
use crate::base::number::format_double;
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::{RdbError, RdbFault};
use crate::rdb::primitives::RdbEncoder;
use crate::store::array::{ALL_INDEXES, Array, INDEX_MAX};
use crate::store::{CollectionValue, LargeCollection};

pub const ELEMENTS: u8 = 28;

const STRING: u64 = 0;
const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
const SHORT_STRING: u64 = 3;

pub fn read<'a, R: Read>(source: &mut ChecksumReader<R>, value: &mut Vec<u8>) -> Result<RdbValue<'a>, RdbError> {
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

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, array: &Array) -> io::Result<()> {
    write_start(encoder, array.len(), array.cursor)?;
    write_elements(encoder, array, ALL_INDEXES)
}

pub fn write_start<W: Write>(encoder: &mut RdbEncoder<W>, count: usize, cursor: u64) -> io::Result<()> {
    encoder.write_length(count as u64)?;
    encoder.write_length(u64::from(cursor > 0))?;
    cursor.checked_sub(1).map_or(Ok(()), |index| encoder.write_length(index))
}

pub fn write_elements<W: Write>(
    encoder: &mut RdbEncoder<W>,
    array: &Array,
    indexes: RangeInclusive<u64>,
) -> io::Result<()> {
    array.range(indexes).try_for_each(|(index, value)| {
        encoder.write_length(index)?;
        encoder.write_length(STRING)?;
        encoder.write_string(value)
    })
}
