//! Strings.

use std::io::{self, Read, Write};

use super::features::{Feature, FeatureSet};
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::RdbError;
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::RdbValue;
use super::rdb::value::ValueBuffer;
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind};
use crate::base::digest::Digest;
use crate::base::number::{DecimalText, parse_i64};
use crate::store::value_reader::{Item, UnreadItems};
use crate::store::{EntryRef, StringEncoding};

pub const STRING: u8 = 0;

/// Length of the longest string that OBJECT ENCODING calls `embstr`, in bytes, as in Redis.
const EMBEDDED_BYTES_MAX: usize = 44;
/// A string of at least this length takes the buffer with it.
const LONG_STRING_BYTES_MIN: usize = 4 << 20;

pub(super) struct StringKind;

impl ValueKind for StringKind {
    const NAME: &'static str = "string";
    const RDB_FORMATS: &'static [RdbFormat] = &[RdbFormat::Builtin(STRING)];
    const RDB_START: RdbStart = RdbStart::CompressedLength;

    /// The length in bytes.
    type Head = usize;

    fn encoding_name(entry: EntryRef<'_>) -> &'static str {
        let value = entry.value();
        match entry.stored_encoding() {
            StringEncoding::Auto if value.len() <= 20 && parse_i64(value).is_some() => "int",
            StringEncoding::Auto | StringEncoding::NotInteger if value.len() <= EMBEDDED_BYTES_MAX => "embstr",
            StringEncoding::Auto | StringEncoding::NotInteger | StringEncoding::Raw => "raw",
        }
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        None
    }

    #[inline]
    fn is_empty(_: EntryRef<'_>) -> bool {
        false
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        digest.add(entry.value());
    }

    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(0);
        digest.add(entry.value());
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        _: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        read(source, &mut buffer.bytes)
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        STRING
    }

    fn for_each_part(entry: EntryRef<'_>, _: Form, mut visit: impl FnMut(Part<'_, usize>)) {
        visit(Part::Whole(entry));
    }

    fn begin_reading(entry: EntryRef<'_>, _: Form) -> (usize, UnreadItems) {
        (entry.value().len(), UnreadItems::pages(entry.value().len()))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, usize>) -> io::Result<()> {
        match part {
            Part::Whole(entry) => encoder.write_string(entry.value()),
            Part::Start(bytes, item_bytes) => encoder.begin_string_parts(*bytes as u64, item_bytes),
            Part::Item(_, Item::Page { bytes, .. }) => encoder.write_string_part(bytes),
            Part::Item(..) => unreachable!("a string has no other items"),
            Part::End(_) => Ok(()),
        }
    }

    fn rebuild(part: Part<'_, usize>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => match entry.expiry_ms().map(|expiry_ms| DecimalText::new(expiry_ms as i64)) {
                Some(expiry) => out.emit(&[b"SET", out.key, entry.value(), b"PXAT", expiry.as_bytes()]),
                None => out.emit(&[b"SET", out.key, entry.value()]),
            },
            // The string gets its whole length first. A string that grows would keep spare capacity.
            Part::Start(bytes, _) => {
                out.emit(&[b"SETRANGE", out.key, DecimalText::new(*bytes as i64 - 1).as_bytes(), b"\0"])
            }
            // The string begins as zeros.
            Part::Item(_, Item::Page { bytes, .. }) if bytes.iter().all(|byte| *byte == 0) => {}
            Part::Item(_, Item::Page { offset, bytes }) => {
                out.emit(&[b"SETRANGE", out.key, DecimalText::new(offset as i64).as_bytes(), bytes])
            }
            Part::Item(..) => unreachable!("a string has no other items"),
            Part::End(_) => {}
        }
    }
}

fn read<'a, R: Read>(source: &mut ChecksumReader<R>, bytes: &'a mut Vec<u8>) -> Result<RdbValue<'a>, RdbError> {
    source.read_string(bytes)?;
    if bytes.len() < LONG_STRING_BYTES_MIN {
        return Ok(RdbValue::String(bytes));
    }
    bytes.shrink_to_fit();
    Ok(RdbValue::LongString(std::mem::take(bytes)))
}
