//! Sorted sets, in all formats of RDB files.
//!
//! ```text
//! 3       count; each member as a string, and its score as text: a length byte and the characters. The length bytes
//!         253, 254 and 255 mean not a number, infinity and minus infinity
//! 5       count; each member as a string, and its score (8 bytes, little-endian)
//! 12, 17  a string: a ziplist (12) or listpack (17) with member and score of each
//! ```
//! Cairn writes type 5, with the highest score first, and type 17.

use std::io::{self, Read, Write};

use super::{RdbValue, item_count, packed_error};
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::RdbError;
use crate::rdb::primitives::RdbEncoder;
use crate::rdb::ziplist;
use crate::store::encoding_limits::PackedLimits;
use crate::store::listpack::Element;
use crate::store::zset::{ZsetBuilder, ZsetRef, packed};
use crate::store::{CollectionValue, EntryRef};

pub const TEXT_SCORES: u8 = 3;
pub const PAIRS: u8 = 5;
pub const ZIPLIST: u8 = 12;
pub const LISTPACK: u8 = 17;

const DAMAGED: &str = "an invalid sorted set";

pub fn read<'a, R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    bytes: &mut Vec<u8>,
    limits: PackedLimits,
) -> Result<RdbValue<'a>, RdbError> {
    let pairs = match type_byte {
        TEXT_SCORES => read_pairs(source, bytes, limits, read_text_score)?,
        PAIRS => read_pairs(source, bytes, limits, |source| Ok(Some(f64::from_le_bytes(source.read_array()?))))?,
        _ => {
            source.read_string(bytes)?;
            let zset = match type_byte {
                ZIPLIST => ziplist::elements(bytes).and_then(|elements| from_elements(&elements, limits)),
                _ => packed::from_listpack(bytes, limits),
            };
            return zset.map(RdbValue::Decoded).ok_or_else(|| packed_error(source, bytes, DAMAGED));
        }
    };
    pairs.map(RdbValue::Decoded).ok_or_else(|| source.damaged_before(0, DAMAGED))
}

/// Reads members one by one. `read_score` reads the score of a member, or returns `None` if it is invalid.
fn read_pairs<R: Read>(
    source: &mut ChecksumReader<R>,
    member: &mut Vec<u8>,
    limits: PackedLimits,
    read_score: impl Fn(&mut ChecksumReader<R>) -> Result<Option<f64>, RdbError>,
) -> Result<Option<CollectionValue>, RdbError> {
    let mut builder = ZsetBuilder::default();
    for _ in 0..item_count(source)? {
        source.read_string(member)?;
        match read_score(source)?.filter(|score| !score.is_nan()) {
            Some(score) if builder.add_new(score, member) => {}
            _ => return Ok(None),
        }
    }
    Ok(finish_zset(builder, limits))
}

fn read_text_score<R: Read>(source: &mut ChecksumReader<R>) -> Result<Option<f64>, RdbError> {
    let mut text = [0; 255];
    Ok(match source.read_byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        len => {
            for place in &mut text[..usize::from(len)] {
                *place = source.read_byte()?;
            }
            packed::parse_score(Element::Bytes(&text[..usize::from(len)]))
        }
    })
}

fn from_elements(elements: &[Element<'_>], limits: PackedLimits) -> Option<CollectionValue> {
    let mut builder = ZsetBuilder::default();
    for pair in elements.chunks(2) {
        let [member, score] = pair else { return None };
        builder.add_new(packed::parse_score(*score)?, &member.text()).then_some(())?;
    }
    finish_zset(builder, limits)
}

/// Creates the value. Returns `None` if the sorted set is empty, because a key cannot have an empty sorted set.
fn finish_zset(builder: ZsetBuilder, limits: PackedLimits) -> Option<CollectionValue> {
    let sorted = builder.finish();
    (!sorted.is_empty()).then(|| sorted.into_value(limits))
}

/// Returns the type byte for writing the sorted set.
pub fn type_byte(entry: EntryRef<'_>) -> u8 {
    match ZsetRef::new(entry) {
        ZsetRef::Packed(_) => LISTPACK,
        ZsetRef::Large(_) => PAIRS,
    }
}

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, entry: EntryRef<'_>) -> io::Result<()> {
    let zset = ZsetRef::new(entry);
    if let ZsetRef::Packed(list) = zset {
        return encoder.write_string(&list.framed());
    }
    encoder.write_length(zset.len())?;
    zset.range(0..zset.len(), true).try_for_each(|(member, score)| write_member(encoder, &member, score))
}

pub fn write_member<W: Write>(encoder: &mut RdbEncoder<W>, member: &[u8], score: f64) -> io::Result<()> {
    encoder.write_string(member)?;
    encoder.out.write_all(&score.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::encoding_limits::EncodingLimits;
    use crate::store::listpack::{Listpack, edit};
    use crate::store::zset::{ZaddOptions, ZsetMut};
    use crate::store::{Entry, ValueType};

    fn decoded(type_byte: u8, body: &[u8]) -> Result<Entry, String> {
        let mut source = ChecksumReader::from_bytes(body, 1 << 20);
        match read(&mut source, type_byte, &mut Vec::new(), EncodingLimits::default().zset) {
            Ok(RdbValue::Decoded(zset)) => Ok(zset.into_entry(b"key", None, 0)),
            Ok(_) => panic!("not a collection"),
            Err(error) => Err(error.to_string()),
        }
    }

    fn items(entry: &Entry) -> Vec<(String, f64)> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        ZsetRef::new(entry.view()).iter().map(|(member, score)| (text(&member), score)).collect()
    }

    fn string(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = RdbEncoder::new(Vec::new(), false);
        encoder.write_string(bytes).unwrap();
        encoder.out
    }

    fn packed<const N: usize>(elements: [Element<'_>; N]) -> Vec<u8> {
        Listpack::new(&edit::pack(elements)).framed()
    }

    #[test]
    fn all_formats_are_read() {
        let expected = vec![("b".to_owned(), f64::NEG_INFINITY), ("a".into(), 1.5), ("c".into(), f64::INFINITY)];
        let text = b"\x03\x01a\x031.5\x01b\xff\x01c\xfe";
        assert_eq!(items(&decoded(TEXT_SCORES, text).unwrap()), expected);
        let mut pairs = b"\x03".to_vec();
        for (member, score) in &expected {
            pairs.extend_from_slice(&string(member.as_bytes()));
            pairs.extend_from_slice(&score.to_le_bytes());
        }
        assert_eq!(items(&decoded(PAIRS, &pairs).unwrap()), expected);
        let unordered = packed([b"a", &b"1.5"[..], b"c", b"inf", b"b", b"-inf"].map(Element::from_text));
        let read = decoded(LISTPACK, &string(&unordered)).unwrap();
        assert_eq!((items(&read), read.view().encoding_name()), (expected.clone(), "listpack"));
        let ziplist = b"\x18\0\0\0\x12\0\0\0\x04\0\x00\x01a\x03\xf2\x02\x01b\x03\x032.5\xff";
        assert_eq!(items(&decoded(ZIPLIST, &string(ziplist)).unwrap()), [("a".into(), 1.0), ("b".into(), 2.5)]);
    }

    #[test]
    fn written_zsets_are_read() {
        for count in [1, 128, 129, 2000] {
            let mut entry = CollectionValue::empty(ValueType::Zset).into_entry(b"key", None, 0);
            for number in 0..count {
                let score = f64::from(number % 50) / 8.0;
                ZsetMut::new(&mut entry, EncodingLimits::default().zset).add(
                    score,
                    format!("{number}").as_bytes(),
                    ZaddOptions::default(),
                );
            }
            let mut encoder = RdbEncoder::new(Vec::new(), true);
            write(&mut encoder, entry.view()).unwrap();
            let read = decoded(type_byte(entry.view()), &encoder.out).unwrap();
            assert_eq!((items(&read), read.view().encoding_name()), (items(&entry), entry.view().encoding_name()));
        }
    }

    #[test]
    fn invalid_zsets_are_refused() {
        let duplicate = packed([b"a", &b"1"[..], b"a", b"2"].map(Element::from_text));
        let odd = packed([&b"a"[..]].map(Element::from_text));
        let invalid_score = packed([b"a", &b"x"[..]].map(Element::from_text));
        let empty = packed([]);
        for list in [&duplicate[..], &odd, &invalid_score, &empty, b"", b"\x07"] {
            assert!(decoded(LISTPACK, &string(list)).is_err(), "{list:?}");
        }
        for (type_byte, body) in [
            (TEXT_SCORES, &b"\x01\x01a\xfd"[..]),
            (TEXT_SCORES, b"\x01\x01a\x01x"),
            (TEXT_SCORES, b"\x00"),
            (PAIRS, b"\x01\x01a\0\0\0\0\0\0\xf8\x7f"),
            (PAIRS, b"\x02\x01a\0\0\0\0\0\0\0\0\x01a\0\0\0\0\0\0\0\0"),
            (PAIRS, b"\x01\x01a\0"),
            (ZIPLIST, b"\x03abc"),
        ] {
            assert!(decoded(type_byte, body).is_err(), "{type_byte} {body:?}");
        }
        let whole = packed([b"a", &b"1"[..], b"bcd", b"2.5"].map(Element::from_text));
        for at in 0..whole.len() {
            for value in 0..=255 {
                let mut damaged = whole.clone();
                damaged[at] = value;
                if let Ok(entry) = decoded(LISTPACK, &string(&damaged)) {
                    items(&entry);
                }
            }
        }
    }
}
