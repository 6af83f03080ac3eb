//! Reads and writes values by their type byte.
//!
//! Each supported type of value has a file. Other types are only in [`TYPE_NAMES`]. Errors show the names of these
//! types.

mod array;
mod hash;
pub(super) mod large;
mod list;
mod set;
mod skip;
mod stream;
mod stream_producers;
mod string;
mod zset;

use std::io::{self, Read, Write};

pub(super) use self::skip::skip;
pub(super) use self::stream::{ACTIVE_TIMES, ActiveTimes};
use super::checksum_reader::ChecksumReader;
use super::error::{RdbError, RdbFault};
use super::format::{RdbDialect, opcode};
use super::primitives::RdbEncoder;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::stream::Stream;
use crate::store::{CollectionValue, EntryRef, ValueType};

const STRING: u8 = 0;

/// All type bytes of Redis. A type of value may have several type bytes with different formats.
const TYPE_NAMES: &[(u8, &str)] = &[
    (STRING, "string"),
    (1, "list"),
    (2, "set"),
    (3, "zset-text-scores"),
    (4, "hash"),
    (5, "zset"),
    (6, "module-early"),
    (7, "module"),
    (9, "hash-zipmap"),
    (10, "list-ziplist"),
    (11, "set-intset"),
    (12, "zset-ziplist"),
    (13, "hash-ziplist"),
    (14, "list-quicklist"),
    (15, "stream-listpacks"),
    (16, "hash-listpack"),
    (17, "zset-listpack"),
    (18, "list-quicklist-2"),
    (19, "stream-listpacks-2"),
    (20, "set-listpack"),
    (21, "stream-listpacks-3"),
    (22, "hash-with-expiries-early"),
    (23, "hash-listpack-with-expiries-early"),
    (24, "hash-with-expiries"),
    (25, "hash-listpack-with-expiries"),
    (26, "stream-listpacks-4"),
    (27, "stream-listpacks-5"),
    (array::ELEMENTS, "array"),
];

/// A value to write, or a value that was read.
pub enum RdbValue<'a> {
    /// A string, for reading and writing.
    String(&'a [u8]),
    /// A string of several megabytes that was read. The store can keep its memory.
    LongString(Vec<u8>),
    /// A collection in memory, to be written.
    Stored(EntryRef<'a>),
    /// A collection that was read, in the format of the store.
    Decoded(CollectionValue),
}

impl RdbValue<'_> {
    /// Returns the stream if the value is `Stored` and has the type stream.
    pub(super) fn stored_stream(&self) -> Option<&Stream> {
        let RdbValue::Stored(entry) = self else { return None };
        (entry.value_type() == ValueType::Stream).then(|| entry.downcast_large())
    }

    /// Returns the type byte for writing the value.
    pub(super) fn type_byte(&self, dialect: RdbDialect) -> u8 {
        match self {
            RdbValue::String(_) | RdbValue::LongString(_) => STRING,
            RdbValue::Stored(entry) => entry_type_byte(*entry, dialect),
            RdbValue::Decoded(_) => unreachable!("decoded values are never written"),
        }
    }
}

/// Returns the type byte for writing the value of an entry.
fn entry_type_byte(entry: EntryRef<'_>, dialect: RdbDialect) -> u8 {
    match entry.value_type() {
        ValueType::String => STRING,
        ValueType::List => list::NODES,
        ValueType::Set => set::type_byte(entry),
        ValueType::Zset => zset::type_byte(entry),
        ValueType::Hash => hash::type_byte(entry, dialect),
        ValueType::Stream => stream::type_byte(entry.downcast_large::<Stream>().needs_redis_8()),
        ValueType::Array => array::ELEMENTS,
    }
}

/// Memory for reading values, one after the other.
#[derive(Default)]
pub struct ValueBuffer {
    bytes: Vec<u8>,
    /// Limits that determine the encoding of collections.
    limits: EncodingLimits,
    /// Dialect of the file or payload.
    pub(super) dialect: RdbDialect,
    pub(super) active_times: ActiveTimes,
}

impl ValueBuffer {
    pub fn with_limits(limits: EncodingLimits) -> ValueBuffer {
        ValueBuffer { limits, ..ValueBuffer::default() }
    }
}

/// Returns the name of a type byte, or `None` if Redis does not have this type.
pub(super) fn type_name(type_byte: u8) -> Option<&'static str> {
    TYPE_NAMES.iter().find(|(byte, _)| *byte == type_byte).map(|(_, name)| *name)
}

/// Returns true for the formats of hashes whose fields have expiry times.
pub(super) fn is_expiring_hash(type_byte: u8) -> bool {
    (hash::EXPIRING_PRE_GA..=hash::EXPIRING_LISTPACK).contains(&type_byte)
}

/// Reads a value. `key` and `offset` (of the type byte) are only for errors.
pub(super) fn read<'a, R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    key: &[u8],
    offset: u64,
    buffer: &'a mut ValueBuffer,
) -> Result<RdbValue<'a>, RdbError> {
    let active_times = std::mem::take(&mut buffer.active_times);
    match type_byte {
        STRING => string::read(source, &mut buffer.bytes),
        list::ELEMENTS | list::ZIPLIST | list::ZIPLISTS | list::NODES => {
            list::read(source, type_byte, &mut buffer.bytes, &buffer.limits)
        }
        set::MEMBERS | set::INTSET | set::LISTPACK => set::read(source, type_byte, &buffer.limits, &mut buffer.bytes),
        zset::TEXT_SCORES | zset::PAIRS | zset::ZIPLIST | zset::LISTPACK => {
            zset::read(source, type_byte, &mut buffer.bytes, buffer.limits.zset)
        }
        hash::PAIRS
        | hash::ZIPMAP
        | hash::ZIPLIST
        | hash::LISTPACK
        | hash::EXPIRING_PRE_GA..=hash::EXPIRING_LISTPACK => {
            hash::read(source, type_byte, buffer.dialect, &mut buffer.bytes, buffer.limits.hash)
        }
        stream::LISTPACKS | stream::LISTPACKS_2 | stream::LISTPACKS_3 | stream::LISTPACKS_4 | stream::LISTPACKS_5 => {
            stream::read(source, type_byte, active_times)
        }
        array::ELEMENTS => array::read(source, &mut buffer.bytes),
        _ => {
            let key = key.to_vec();
            let fault = match type_name(type_byte) {
                Some(name) => RdbFault::UnsupportedType { name, key },
                None => RdbFault::UnknownType { type_byte, key },
            };
            Err(RdbError { offset, fault })
        }
    }
}

/// An empty ziplist, listpack and zipmap.
const EMPTY_PACKED: [&[u8]; 3] = [b"\x0b\0\0\0\x0a\0\0\0\0\0\xff", b"\x07\0\0\0\0\0\xff", b"\0\xff"];

fn is_empty_packed(bytes: &[u8]) -> bool {
    EMPTY_PACKED.contains(&bytes)
}

/// Returns the error for `bytes` that could not be decoded. The error is `Empty` for an empty ziplist, listpack or
/// zipmap, and `Damaged` otherwise.
fn packed_error<R: Read>(source: &ChecksumReader<R>, bytes: &[u8], damaged: &'static str) -> RdbError {
    if is_empty_packed(bytes) { source.error(RdbFault::Empty) } else { source.damaged_before(0, damaged) }
}

/// Reads the number of items. Fails with [`RdbFault::Empty`] if it is zero.
fn item_count<R: Read>(source: &mut ChecksumReader<R>) -> Result<u64, RdbError> {
    match source.read_length()? {
        0 => Err(source.error(RdbFault::Empty)),
        count => Ok(count),
    }
}

/// Writes the AUX field [`ACTIVE_TIMES`], if the stream needs it.
pub(super) fn write_active_times<W: Write>(encoder: &mut RdbEncoder<W>, stream: &Stream) -> io::Result<()> {
    let Some(times) = stream::active_times(stream) else { return Ok(()) };
    encoder.write_byte(opcode::AUX)?;
    encoder.write_string(ACTIVE_TIMES)?;
    encoder.write_string(&times)
}

/// Writes a value without its type byte.
pub(super) fn write<W: Write>(encoder: &mut RdbEncoder<W>, value: &RdbValue<'_>) -> io::Result<()> {
    match value {
        RdbValue::String(bytes) => string::write(encoder, bytes),
        RdbValue::LongString(bytes) => string::write(encoder, bytes),
        RdbValue::Stored(entry) => match entry.value_type() {
            ValueType::String => string::write(encoder, entry.value()),
            ValueType::List => list::write(encoder, *entry),
            ValueType::Set => set::write(encoder, *entry),
            ValueType::Zset => zset::write(encoder, *entry),
            ValueType::Hash => hash::write(encoder, *entry),
            ValueType::Stream => stream::write(encoder, entry.downcast_large()),
            ValueType::Array => array::write(encoder, entry.downcast_large()),
        },
        RdbValue::Decoded(_) => unreachable!("decoded values are never written"),
    }
}

/// Returns the size of a value in a file, without its type byte.
pub fn encoded_bytes(value: &RdbValue<'_>, compressing: bool) -> u64 {
    let mut encoder = RdbEncoder::new(ByteCounter(0), compressing);
    write(&mut encoder, value).expect("counting does not fail");
    encoder.out.0
}

/// Counts the bytes that are written to it.
struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compares only strings.
#[cfg(test)]
impl PartialEq for RdbValue<'_> {
    fn eq(&self, other: &RdbValue<'_>) -> bool {
        matches!((self, other), (RdbValue::String(one), RdbValue::String(other)) if one == other)
    }
}

impl std::fmt::Debug for RdbValue<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RdbValue::String(bytes) => write!(formatter, "{bytes:?}"),
            RdbValue::LongString(bytes) => write!(formatter, "{bytes:?}"),
            RdbValue::Stored(entry) => formatter.write_str(entry.value_type().name()),
            RdbValue::Decoded(collection) => formatter.write_str(collection.value_type().name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_types_are_refused_with_their_name() {
        for type_byte in 0..=255 {
            let bytes = b"\x01x";
            let mut source = ChecksumReader::from_bytes(bytes, 100);
            let mut buffer = ValueBuffer::default();
            let read = read(&mut source, type_byte, b"k\n", 7, &mut buffer).map_err(|error| error.to_string());
            match (type_byte, type_name(type_byte)) {
                (STRING, _) => assert_eq!(read, Ok(RdbValue::String(b"x"))),
                (6 | 7, Some(name)) => {
                    let error = format!("RDB: value type '{name}' of key \"k\\n\" at offset 7 is not supported yet");
                    assert_eq!(read, Err(error));
                }
                // The tests of each type check which bytes are valid.
                (_, Some(_)) => assert!(read.is_err() || !matches!(read, Ok(RdbValue::String(_)))),
                (byte, None) => {
                    assert_eq!(read, Err(format!("RDB: unknown value type {byte} of key \"k\\n\" at offset 7")));
                }
            }
        }
    }

    #[test]
    fn encoded_sizes() {
        for (text, bytes) in [("-128", 2), ("128", 3), ("2147483647", 5), ("2147483648", 11), ("x", 2), ("01", 3)] {
            assert_eq!(encoded_bytes(&RdbValue::String(text.as_bytes()), true), bytes, "{text}");
        }
        assert_eq!(encoded_bytes(&RdbValue::String(&[b'a'; 1000]), false), 1002);
        assert!(encoded_bytes(&RdbValue::String(&[b'a'; 1000]), true) < 40);
    }
}
