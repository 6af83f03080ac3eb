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

use super::features::{Feature, FeatureSet};
use super::kind::visit_parts;
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::{RdbError, RdbFault};
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::ValueBuffer;
use super::rdb::value::{RdbValue, is_empty_packed};
use super::rdb::ziplist;
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind};
use crate::base::digest::Digest;
use crate::store::EntryRef;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::list::{LargeList, ListBuilder, ListNode, ListRef, NodeContent};
use crate::store::listpack::Listpack;
use crate::store::value_reader::{Item, UnreadItems};

pub const ELEMENTS: u8 = 1;
pub const ZIPLIST: u8 = 10;
pub const ZIPLISTS: u8 = 14;
pub const NODES: u8 = 18;

const PLAIN: u64 = 1;
const PACKED: u64 = 2;

const DAMAGED: &str = "an invalid list";

pub(super) struct ListKind;

impl ValueKind for ListKind {
    const NAME: &'static str = "list";
    const RDB_FORMATS: &'static [RdbFormat] = &RdbFormat::builtin([ELEMENTS, ZIPLIST, ZIPLISTS, NODES]);
    const RDB_START: RdbStart = RdbStart::Head;

    /// The number of nodes.
    type Head = usize;

    fn encoding_name(entry: EntryRef<'_>) -> &'static str {
        if entry.is_large() { "quicklist" } else { "listpack" }
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        None
    }

    #[inline]
    fn is_empty(entry: EntryRef<'_>) -> bool {
        if entry.is_large() { entry.large_collection().is_empty() } else { Listpack::new(entry.value()).is_empty() }
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        ListRef::new(entry).range(0, usize::MAX, |element| digest.add(&element.text()));
    }

    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(1);
        ListRef::new(entry).range(0, usize::MAX, |element| digest.add(&element.text()));
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        type_byte: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        read(source, type_byte, &mut buffer.bytes, &buffer.limits)
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        NODES
    }

    fn for_each_part(entry: EntryRef<'_>, _: Form, mut visit: impl FnMut(Part<'_, usize>)) {
        match ListRef::new(entry) {
            ListRef::Packed(_) => visit(Part::Whole(entry)),
            ListRef::Large(list) => visit_parts(list.node_count(), list.nodes().map(Item::Node), visit),
        }
    }

    fn begin_reading(entry: EntryRef<'_>, _: Form) -> (usize, UnreadItems) {
        let nodes = entry.downcast_large::<LargeList>().node_count();
        (nodes, UnreadItems::nodes(nodes))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, usize>) -> io::Result<()> {
        match part {
            Part::Whole(entry) => {
                encoder.write_length(1)?;
                encoder.write_length(PACKED)?;
                encoder.write_string(&Listpack::new(entry.value()).framed())
            }
            Part::Start(nodes, _) => encoder.write_length(*nodes as u64),
            Part::Item(_, Item::Node(node)) => write_node(encoder, node),
            Part::Item(..) => unreachable!("a list has no other items"),
            Part::End(_) => Ok(()),
        }
    }

    fn rebuild(part: Part<'_, usize>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => out.restore(entry),
            Part::Item(_, Item::Node(node)) => {
                node.content().visit(0, |element| {
                    out.add(b"RPUSH", &[&element.text()]);
                    true
                });
            }
            Part::Item(..) => unreachable!("a list has no other items"),
            Part::Start(..) | Part::End(_) => {}
        }
    }
}

fn read<'a, R: Read>(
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
        if (type_byte, kind) == (NODES, PACKED) { source.read_listpack(bytes) } else { source.read_string(bytes) }?;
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

fn write_node<W: Write>(encoder: &mut RdbEncoder<W>, node: &ListNode) -> io::Result<()> {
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
    use crate::types::rdb::value;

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
            value::write(&mut encoder, &RdbValue::Stored(entry.view())).unwrap();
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
