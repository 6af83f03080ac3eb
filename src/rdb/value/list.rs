//! Lists, in all formats of RDB files.
//!
//! ```text
//! 1       count; each element as a string
//! 10      a string: a ziplist with all elements
//! 14      count; that number of strings, each a ziplist with some elements
//! 18      count; that number of nodes: 1 and an element as a string, or 2 and a string: a listpack with some elements
//! ```
//! Cairn writes type 18.

use std::io::{self, Read, Write};

use super::{RdbValue, is_empty_packed};
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::{RdbError, RdbFault};
use crate::rdb::primitives::RdbEncoder;
use crate::rdb::ziplist;
use crate::store::EntryRef;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::list::{ListBuilder, ListNode, ListRef, NodeContent};
use crate::store::listpack::Listpack;

pub const ELEMENTS: u8 = 1;
pub const ZIPLIST: u8 = 10;
pub const ZIPLISTS: u8 = 14;
pub const NODES: u8 = 18;

const PLAIN: u64 = 1;
const PACKED: u64 = 2;

const DAMAGED: &str = "an invalid list";

pub fn read<'a, R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    bytes: &mut Vec<u8>,
    limits: &EncodingLimits,
) -> Result<RdbValue<'a>, RdbError> {
    let mut builder = ListBuilder::new(limits);
    let count = if type_byte == ZIPLIST { 1 } else { source.read_length()? };
    for _ in 0..count {
        let kind = match type_byte {
            ELEMENTS => PLAIN,
            NODES => source.read_length()?,
            _ => PACKED,
        };
        source.read_string(bytes)?;
        let whole = match kind {
            PLAIN => {
                builder.push(bytes);
                true
            }
            // Old versions of Redis wrote empty nodes.
            PACKED if type_byte == NODES => is_empty_packed(bytes) || builder.push_listpack(bytes),
            PACKED => match ziplist::elements(bytes) {
                Some(elements) => {
                    elements.iter().for_each(|element| builder.push(&element.text()));
                    true
                }
                None => false,
            },
            _ => false,
        };
        if !whole {
            return Err(source.damaged_before(0, DAMAGED));
        }
    }
    builder.finish().map(RdbValue::Decoded).ok_or_else(|| source.error(RdbFault::Empty))
}

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, entry: EntryRef<'_>) -> io::Result<()> {
    match ListRef::new(entry) {
        ListRef::Packed(list) => {
            encoder.write_length(1)?;
            encoder.write_length(PACKED)?;
            encoder.write_string(&list.framed())
        }
        ListRef::Large(list) => {
            encoder.write_length(list.node_count() as u64)?;
            list.nodes().try_for_each(|node| write_node(encoder, node))
        }
    }
}

pub fn write_node<W: Write>(encoder: &mut RdbEncoder<W>, node: &ListNode) -> io::Result<()> {
    match node.content() {
        NodeContent::Plain(bytes) => {
            encoder.write_length(PLAIN)?;
            encoder.write_string(bytes)
        }
        NodeContent::Packed(bytes) => {
            encoder.write_length(PACKED)?;
            encoder.write_string(&Listpack::new(&bytes).framed())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::list::ListMut;
    use crate::store::{CollectionValue, Entry, ValueType};

    fn elements(entry: &Entry) -> Vec<String> {
        let mut all = Vec::new();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        ListRef::new(entry.view()).range(0, usize::MAX, |element| all.push(text(&element.text())));
        all
    }

    fn read_bytes(type_byte: u8, bytes: &[u8], limits: &EncodingLimits) -> Result<Entry, String> {
        let mut source = ChecksumReader::from_bytes(bytes, 1 << 20);
        match read(&mut source, type_byte, &mut Vec::new(), limits) {
            Ok(RdbValue::Decoded(list)) => Ok(list.into_entry(b"k", None, 0)),
            Ok(_) => unreachable!("a list is made"),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn written_lists_are_read() {
        for (limits, long) in [
            (EncodingLimits::default(), 10),
            (EncodingLimits { list_node_size: 2, list_compress_depth: 1, ..EncodingLimits::default() }, 10_000),
        ] {
            let mut entry = CollectionValue::empty(ValueType::List).into_entry(b"k", None, 0);
            for number in 0..9 {
                let text = [b"element".repeat(20), number.to_string().into_bytes()].concat();
                ListMut::new(&mut entry, &limits).push(crate::store::list::Side::Tail, &[&text, &vec![b'x'; long]]);
            }
            let mut encoder = RdbEncoder::new(Vec::new(), true);
            write(&mut encoder, entry.view()).unwrap();
            let read = read_bytes(NODES, &encoder.out, &limits).unwrap();
            assert_eq!(elements(&read), elements(&entry));
            assert_eq!(read.view().encoding_name(), entry.view().encoding_name());
            for len in 0..encoder.out.len() {
                assert!(read_bytes(NODES, &encoder.out[..len], &limits).is_err());
            }
        }
    }

    #[test]
    fn old_formats() {
        let limits = EncodingLimits::default();
        assert_eq!(elements(&read_bytes(ELEMENTS, b"\x02\x01a\xc0\x05", &limits).unwrap()), ["a", "5"]);
        let ziplist = b"\x10\x00\x00\x00\x0d\x00\x00\x00\x02\x00\x00\x01a\x03\xf6\xff";
        let string = [&[ziplist.len() as u8], &ziplist[..]].concat();
        assert_eq!(elements(&read_bytes(ZIPLIST, &string, &limits).unwrap()), ["a", "5"]);
        let two = [b"\x02", &string[..], &string].concat();
        assert_eq!(elements(&read_bytes(ZIPLISTS, &two, &limits).unwrap()), ["a", "5", "a", "5"]);
    }

    #[test]
    fn invalid_lists_are_refused() {
        let limits = EncodingLimits::default();
        for (type_byte, bytes) in
            [(NODES, &b"\x01\x03\x01a"[..]), (NODES, b"\x01\x02\x07\x07\x00\x00\x00\x01\x00\xff"), (ZIPLIST, b"\x01a")]
        {
            let error = read_bytes(type_byte, bytes, &limits).err().unwrap_or_default();
            assert!(error.contains(DAMAGED), "{bytes:?}: {error}");
        }
    }
}
