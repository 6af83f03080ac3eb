//! Skips values without building them. This needs no memory, whatever the size of a value.
//!
//! This module checks the type and the lengths, but not the content of strings. The module of each type describes its
//! format.

use std::io::Read;

use crate::types::features::{Feature, FeatureSet};
use crate::types::hash_templates::{ID_AND_STRINGS, NAMES_AND_LISTPACK};
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::RdbError;
use crate::types::rdb::value::{ValueBuffer, has_redis_format};
use crate::types::stream::rdb as stream;
use crate::types::string::STRING;
use crate::types::{array, hash, list, set, zset};

/// A part of a value.
#[derive(Clone, Copy)]
enum Part {
    String,
    Length,
    Bytes(u64),
    /// A score as text: its length in one byte, and the text. Lengths from 253 on are special scores without a text.
    TextScore,
    /// A whole array.
    Array,
    /// A count, and then these parts that many times.
    Repeat(&'static [Part]),
    Sequence(&'static [Part]),
}

use Part::{Array, Bytes, Length, Repeat, Sequence, String, TextScore};

const BLOCKS: Part = Repeat(&[String, String]);
const PENDING: Part = Repeat(&[Bytes(16 + 8), Length]);
const CONSUMERS: Part = Repeat(&[String, Bytes(8), Repeat(&[Bytes(16)])]);
const CONSUMERS_3: Part = Repeat(&[String, Bytes(8 + 8), Repeat(&[Bytes(16)])]);
const GROUPS: Part = Repeat(&[String, Length, Length, PENDING, CONSUMERS]);
const GROUPS_2: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS]);
const GROUPS_3: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS_3]);
const GROUPS_5: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS_3, Repeat(&[Bytes(16)])]);
/// The number of entries, three ids, and the number of entries ever added.
const COUNTERS: Part = Sequence(&[Length; 8]);
const PRODUCERS: Part =
    Sequence(&[Length, Length, Repeat(&[String, Repeat(&[String, Length, Length])]), Length, Length]);

fn parts_of(type_byte: u8, peer: FeatureSet) -> Option<&'static [Part]> {
    Some(match type_byte {
        STRING | list::ZIPLIST | set::INTSET | set::LISTPACK | zset::ZIPLIST | zset::LISTPACK => &[String],
        hash::ZIPMAP | hash::ZIPLIST | hash::LISTPACK | hash::EXPIRING_LISTPACK_PRE_GA => &[String],
        list::ELEMENTS | list::ZIPLISTS | set::MEMBERS => &[Repeat(&[String])],
        list::NODES => &[Repeat(&[Length, String])],
        zset::TEXT_SCORES => &[Repeat(&[String, TextScore])],
        zset::PAIRS => &[Repeat(&[String, Bytes(8)])],
        hash::PAIRS => &[Repeat(&[String, String])],
        hash::EXPIRING_PRE_GA if peer.has(Feature::ValkeyRdb) => &[Repeat(&[String, String, Bytes(8)])],
        hash::EXPIRING_PRE_GA => &[Repeat(&[Length, String, String])],
        hash::EXPIRING => &[Bytes(8), Repeat(&[Length, String, String])],
        hash::EXPIRING_LISTPACK => &[Bytes(8), String],
        stream::LISTPACKS => &[BLOCKS, Length, Length, Length, GROUPS],
        stream::LISTPACKS_2 => &[BLOCKS, COUNTERS, GROUPS_2],
        stream::LISTPACKS_3 => &[BLOCKS, COUNTERS, GROUPS_3],
        stream::LISTPACKS_4 => &[BLOCKS, COUNTERS, GROUPS_3, PRODUCERS],
        stream::LISTPACKS_5 => &[BLOCKS, COUNTERS, GROUPS_5, PRODUCERS],
        array::ELEMENTS => &[Array],
        _ => return None,
    })
}

/// Skips a value. Returns false, and reads nothing, if the type is not supported.
pub fn skip<R: Read>(source: &mut ChecksumReader<R>, type_byte: u8, buffer: &ValueBuffer) -> Result<bool, RdbError> {
    match type_byte {
        _ if !has_redis_format(type_byte, buffer.peer) => Ok(false),
        NAMES_AND_LISTPACK..=ID_AND_STRINGS => buffer.hash_templates.skip_hash(source, type_byte).map(|()| true),
        _ => parts_of(type_byte, buffer.peer).map_or(Ok(false), |parts| skip_parts(source, parts).map(|()| true)),
    }
}

fn skip_parts<R: Read>(source: &mut ChecksumReader<R>, parts: &[Part]) -> Result<(), RdbError> {
    parts.iter().try_for_each(|part| match *part {
        String => source.skip_string(),
        Length => source.read_length().map(drop),
        Bytes(count) => source.skip_bytes(count),
        TextScore => match source.read_byte()? {
            length @ ..253 => source.skip_bytes(length.into()),
            253.. => Ok(()),
        },
        Array => array::skip(source),
        Sequence(parts) => skip_parts(source, parts),
        Repeat(parts) => (0..source.read_length()?).try_for_each(|_| skip_parts(source, parts)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::rdb::error::RdbFault;
    use crate::types::rdb::module_data;
    use crate::types::rdb::value::read;

    #[test]
    fn exactly_the_types_that_can_be_read_can_be_skipped() {
        // `module_data` skips the values of modules.
        let type_bytes = (0..=255).filter(|byte| *byte != module_data::VALUE);
        for (type_byte, peer) in
            type_bytes.flat_map(|byte| [(byte, FeatureSet::REDIS_FORMAT), (byte, FeatureSet::VALKEY_FORMAT)])
        {
            let mut buffer = ValueBuffer { peer, ..ValueBuffer::default() };
            let can_be_skipped = skip(&mut ChecksumReader::from_bytes(b"", 0), type_byte, &buffer).is_err();
            let error = read(&mut ChecksumReader::from_bytes(b"", 0), type_byte, b"", 0, &mut buffer);
            let can_be_read = matches!(error, Err(RdbError { fault: RdbFault::Truncated, .. }));
            assert_eq!(can_be_skipped, can_be_read, "{type_byte}");
        }
    }

    #[test]
    fn an_empty_array_is_read_to_its_end() {
        let mut source = ChecksumReader::from_bytes(b"\0\x01\x05", 100);
        let error = read(&mut source, array::ELEMENTS, b"", 0, &mut ValueBuffer::default()).err().unwrap();
        assert!(matches!(error.fault, RdbFault::Empty) && source.offset() == 3);
    }

    #[test]
    fn rare_formats_are_skipped_to_their_end() {
        let field = b"\x01\x05\x01f\x01v";
        let stream = [&[0; 4][..], b"\x01\x01g\0\0\0\x01\x01c", &[0; 9]].concat();
        for (type_byte, bytes) in [
            (zset::TEXT_SCORES, b"\x02\x01a\x031.5\x01b\xfe".to_vec()),
            (hash::EXPIRING_PRE_GA, field.to_vec()),
            (hash::EXPIRING, [&[1, 0, 0, 0, 0, 0, 0, 0], &field[..]].concat()),
            (stream::LISTPACKS, stream),
        ] {
            let [mut reading, mut skipping] = [(); 2].map(|()| ChecksumReader::from_bytes(&bytes, 100));
            read(&mut reading, type_byte, b"", 0, &mut ValueBuffer::default()).unwrap();
            assert!(skip(&mut skipping, type_byte, &ValueBuffer::default()).unwrap());
            assert_eq!([reading.offset(), skipping.offset()], [bytes.len() as u64; 2], "{type_byte}");
        }
    }
}
