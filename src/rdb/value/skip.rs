//! Skips values without building them. This needs no memory, whatever the size of a value.
//!
//! It checks the type and the lengths, but not the content of strings. The files of the types describe their formats.

use std::io::Read;

use super::{STRING, hash, list, set, stream, zset};
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::RdbError;
use crate::rdb::format::RdbDialect;

/// A part of a value.
#[derive(Clone, Copy)]
enum Part {
    String,
    Length,
    Bytes(u64),
    /// A score as text: its length in one byte, and the text. Lengths from 253 on are special scores without a text.
    TextScore,
    /// A count, and then these parts that many times.
    Repeat(&'static [Part]),
}

use Part::{Bytes, Length, Repeat, String, TextScore};

const BLOCKS: Part = Repeat(&[String, String]);
const PENDING: Part = Repeat(&[Bytes(16 + 8), Length]);
const CONSUMERS: Part = Repeat(&[String, Bytes(8), Repeat(&[Bytes(16)])]);
const CONSUMERS_3: Part = Repeat(&[String, Bytes(8 + 8), Repeat(&[Bytes(16)])]);
const GROUPS: Part = Repeat(&[String, Length, Length, PENDING, CONSUMERS]);
const GROUPS_2: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS]);
const GROUPS_3: Part = Repeat(&[String, Length, Length, Length, PENDING, CONSUMERS_3]);

fn parts_of(type_byte: u8, dialect: RdbDialect) -> Option<&'static [Part]> {
    Some(match type_byte {
        STRING | list::ZIPLIST | set::INTSET | set::LISTPACK | zset::ZIPLIST | zset::LISTPACK => &[String],
        hash::ZIPMAP | hash::ZIPLIST | hash::LISTPACK | hash::EXPIRING_LISTPACK_PRE_GA => &[String],
        list::ELEMENTS | list::ZIPLISTS | set::MEMBERS => &[Repeat(&[String])],
        list::NODES => &[Repeat(&[Length, String])],
        zset::TEXT_SCORES => &[Repeat(&[String, TextScore])],
        zset::PAIRS => &[Repeat(&[String, Bytes(8)])],
        hash::PAIRS => &[Repeat(&[String, String])],
        hash::EXPIRING_PRE_GA if dialect == RdbDialect::Valkey => &[Repeat(&[String, String, Bytes(8)])],
        hash::EXPIRING_PRE_GA => &[Repeat(&[Length, String, String])],
        hash::EXPIRING => &[Bytes(8), Repeat(&[Length, String, String])],
        hash::EXPIRING_LISTPACK => &[Bytes(8), String],
        stream::LISTPACKS => &[BLOCKS, Length, Length, Length, GROUPS],
        stream::LISTPACKS_2 => &[BLOCKS, Length, Length, Length, Length, Length, Length, Length, Length, GROUPS_2],
        stream::LISTPACKS_3 => &[BLOCKS, Length, Length, Length, Length, Length, Length, Length, Length, GROUPS_3],
        _ => return None,
    })
}

/// Skips a value. Returns false, and reads nothing, if the type is not supported.
pub fn skip<R: Read>(source: &mut ChecksumReader<R>, type_byte: u8, dialect: RdbDialect) -> Result<bool, RdbError> {
    parts_of(type_byte, dialect).map_or(Ok(false), |parts| skip_parts(source, parts).map(|()| true))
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
        Repeat(parts) => (0..source.read_length()?).try_for_each(|_| skip_parts(source, parts)),
    })
}
