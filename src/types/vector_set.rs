//! Vector sets. The crate `cairn-vector` has their form in memory, and the changes that [`LOAD_COMMAND`] takes.
//!
//! Changes name elements by their numbers. So each stored form keeps the order of the elements.

mod rdb;

use std::io::{self, Read, Write};
use std::ops::{Bound, Range};

use cairn_vector::{Changes, CodeParts, Content};

use self::rdb::Head;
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
use crate::store::EntryRef;
use crate::store::value_reader::{Item, Snapshot, UnreadItems};
use crate::store::vector_set::{StoredVectorSet, vector_set_of};

/// The command that applies [`Changes`] to a key. Only Cairn has it.
pub const LOAD_COMMAND: &[u8] = b"VSET._LOAD";
/// A set that uses more memory than this is rebuilt by several commands.
const SINGLE_COMMAND_BYTES_MAX: usize = 128 << 10;
const PART_BYTES: usize = 16 << 10;

/// Returns the nodes of the part that begins with the node `first`.
fn part_from(content: &Content, first: u32) -> Range<u32> {
    let mut bytes = 0;
    let count = (first..content.len() as u32).map(|node| content.element(node)).take_while(|element| {
        let size = element.name().len() + element.attributes().len() + element.code().len() + 8 * content.settings().m;
        bytes += size;
        bytes - size < PART_BYTES
    });
    first..first + count.count() as u32
}

fn item_of(content: &Content, nodes: Range<u32>) -> Item<'_> {
    Item::Vectors { content, first: nodes.start, end: nodes.end }
}

pub(super) struct VectorSetKind;

impl ValueKind for VectorSetKind {
    const NAME: &'static str = "vectorset";
    const RDB_FORMATS: &'static [RdbFormat] = &[RdbFormat::Module(rdb::TYPE_ID)];
    const RDB_START: RdbStart = RdbStart::Head;

    type Head = Head;

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "raw"
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        Some(Feature::VectorSets)
    }

    fn is_empty(entry: EntryRef<'_>) -> bool {
        vector_set_of(entry).is_empty()
    }

    /// Leaves out the links, because a replica finds its own.
    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        let set = vector_set_of(entry);
        let settings = set.settings();
        let inputs = settings.projection.as_ref().map_or(0, |projection| projection.inputs());
        for number in [settings.dimension, settings.coding as usize, settings.m, inputs] {
            digest.add_number(number as u64);
        }
        for element in set.elements_from(Bound::Unbounded) {
            [element.name(), element.attributes(), element.code()].into_iter().for_each(|piece| digest.add(piece));
        }
    }

    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        let (set, mut of_module) = (vector_set_of(entry), RedisDigest::default());
        of_module.combine_sequence([set.len(), set.settings().dimension].map(|number| number.to_string()));
        for element in set.elements_from(Bound::Unbounded) {
            let attributes = Some(element.attributes()).filter(|attributes| !attributes.is_empty());
            of_module
                .combine_sequence([CodeParts::of(element.code()).body, element.name()].into_iter().chain(attributes));
        }
        digest.add_type(5);
        digest.combine_digest(&of_module);
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        _: u8,
        _: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        Ok(RdbValue::Decoded(StoredVectorSet::value(rdb::read(source)?)))
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        module_data::VALUE
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, mut visit: impl FnMut(Part<'_, Head>)) {
        let set = vector_set_of(entry);
        if form == Form::Commands && set.memory_bytes() <= SINGLE_COMMAND_BYTES_MAX {
            return visit(Part::Whole(entry));
        }
        let parts = std::iter::successors(Some(part_from(set, 0)), |last| Some(part_from(set, last.end)));
        visit_parts(Head::of(set), parts.take_while(|nodes| !nodes.is_empty()).map(|nodes| item_of(set, nodes)), visit);
    }

    fn begin_reading(entry: EntryRef<'_>, _: Form) -> (Head, UnreadItems) {
        let set = vector_set_of(entry);
        let content = Some(Gauge::default().measure(|| Content::clone(set)));
        (Head::of(set), UnreadItems::snapshot(SetSnapshot { content, next: 0 }))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, Head>) -> io::Result<()> {
        match part {
            Part::Start(head, _) => head.write(encoder),
            Part::Item(head, Item::Vectors { content, first, end }) => {
                (first..end).try_for_each(|node| head.write_element(encoder, content.element(node)))
            }
            Part::End(_) => encoder.write_length(tag::END),
            Part::Whole(_) | Part::Item(..) => unreachable!("RDB data has the elements as items"),
        }
    }

    fn rebuild(part: Part<'_, Head>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => out.restore(entry),
            Part::Item(_, Item::Vectors { content, first, end }) => {
                let mut changes = Changes::new();
                if first == 0 {
                    changes.create(content.settings());
                }
                (first..end).for_each(|node| changes.rebuild(content, node));
                out.emit(&[LOAD_COMMAND, out.key, changes.bytes()]);
            }
            Part::Item(..) => unreachable!("a vector set has no other items"),
            Part::Start(..) | Part::End(_) => {}
        }
    }
}

struct SetSnapshot {
    /// `None` only while the snapshot is dropped.
    content: Option<Content>,
    /// The first node of the next part.
    next: u32,
}

impl Snapshot for SetSnapshot {
    fn read_next(&mut self, add: &mut dyn FnMut(Item<'_>)) -> bool {
        let content = self.content.as_ref().expect("the snapshot is not dropped");
        let nodes = part_from(content, self.next);
        self.next = nodes.end;
        add(item_of(content, nodes));
        (self.next as usize) < content.len()
    }
}

impl Drop for SetSnapshot {
    /// Frees the old pages outside of the reader's gauge, because they count as the memory of data.
    fn drop(&mut self) {
        Gauge::default().measure(|| self.content = None);
    }
}
