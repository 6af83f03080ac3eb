//! JSON documents. The crate `cairn-json` has their form in memory and all operations.
//!
//! In RDB data, a document is a value of the module type `ReJSON-RL` with one string:
//!
//! ```text
//! version 2  JSON text; then an unsigned integer, and two strings if it is not 0
//! version 3  JSON text
//! version 4  CBOR, from Redis 8.8 on
//! ```
//! Cairn writes version 3, which RedisJSON 2 and later, and valkey-json, can read.

mod document;

use std::io::{self, Read, Write};

use cairn_json::{Large, Limits, Parsed, Parts, Value, text, text_of_cbor};

pub use self::document::{EntryDocument, new_document, root_of};
use super::features::{Feature, FeatureSet};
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

const TEXT_WITH_TRAILER: u8 = 2;
const TEXT: u8 = 3;
const CBOR: u8 = 4;
/// A document that uses more memory than this is rebuilt by several commands.
const SINGLE_COMMAND_BYTES_MAX: usize = 128 << 10;

const fn type_id(version: u8) -> u64 {
    module_data::id(b"ReJSON-RL", version)
}

pub(super) struct JsonKind;

impl ValueKind for JsonKind {
    const NAME: &'static str = "ReJSON-RL";
    const RDB_FORMATS: &'static [RdbFormat] = &[
        RdbFormat::Module(type_id(TEXT_WITH_TRAILER)),
        RdbFormat::Module(type_id(TEXT)),
        RdbFormat::Module(type_id(CBOR)),
    ];
    const RDB_START: RdbStart = RdbStart::Length;

    type Head = ();

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "raw"
    }

    fn feature(entry: EntryRef<'_>) -> Option<Feature> {
        Some(if root_of(entry).is_deeper_than(Limits::CLIENT.depth) { Feature::DeepJson } else { Feature::Json })
    }

    fn is_empty(_: EntryRef<'_>) -> bool {
        false
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        digest.add(&text::of(root_of(entry)));
    }

    /// Redis gives all documents one digest. Here the content counts, so different documents get different digests.
    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(5);
        digest.add(&text::of(root_of(entry)));
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        version: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        let damaged = |source: &ChecksumReader<R>| source.damaged_before(0, "an invalid JSON document");
        if source.read_length()? != tag::STRING {
            return Err(damaged(source));
        }
        source.read_string(&mut buffer.bytes)?;
        if version == CBOR {
            buffer.bytes = text_of_cbor(&buffer.bytes).ok_or_else(|| damaged(source))?;
        }
        let parsed = Parsed::new(&buffer.bytes, &Limits::ACCEPTED).map_err(|_| damaged(source))?;
        if version == TEXT_WITH_TRAILER {
            module_data::skip_items(source)?;
        } else if source.read_length()? != tag::END {
            return Err(damaged(source));
        }
        Ok(RdbValue::Decoded(new_document(parsed.value())))
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        module_data::VALUE
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, mut visit: impl FnMut(Part<'_, ()>)) {
        match root_of(entry) {
            Value::Large(root) if form == Form::Commands && root.memory_bytes() > SINGLE_COMMAND_BYTES_MAX => {
                visit(Part::Start(&(), 0));
                let mut parts = Parts::new(root);
                while parts.next_commands(&mut |name, arguments| visit(Part::Item(&(), Item::Command(name, arguments))))
                {
                }
                visit(Part::End(&()));
            }
            // In RDB data, the length of the text comes first.
            Value::Large(_) | Value::Packed(_) => visit(Part::Whole(entry)),
        }
    }

    fn begin_reading(entry: EntryRef<'_>, form: Form) -> ((), UnreadItems) {
        let Value::Large(root) = root_of(entry) else { unreachable!("a packed document is read in one step") };
        ((), UnreadItems::snapshot(JsonSnapshot { parts: Parts::new(root), form, root: Some(root.clone()) }))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, ()>) -> io::Result<()> {
        let begin = |encoder: &mut RdbEncoder<W>| {
            encoder.write_length(const { type_id(TEXT) })?;
            encoder.write_length(tag::STRING)
        };
        match part {
            Part::Whole(entry) => {
                begin(encoder)?;
                encoder.write_string(&text::of(root_of(entry)))?;
                encoder.write_length(tag::END)
            }
            Part::Start((), text_bytes) => begin(encoder).and_then(|()| encoder.write_length(text_bytes)),
            Part::Item((), Item::Bytes(text)) => encoder.out.write_all(text),
            Part::Item(..) => unreachable!("a document has no other items"),
            Part::End(()) => encoder.write_length(tag::END),
        }
    }

    fn rebuild(part: Part<'_, ()>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => out.restore(entry),
            Part::Item((), Item::Command(name, arguments)) => {
                out.emit(&[&[name.as_bytes(), out.key], arguments].concat())
            }
            Part::Item(..) => unreachable!("a document has no other items"),
            Part::Start(..) | Part::End(()) => {}
        }
    }
}

struct JsonSnapshot {
    parts: Parts,
    form: Form,
    /// Keeps all old chunks until the snapshot is dropped.
    root: Option<Large>,
}

impl Snapshot for JsonSnapshot {
    fn read_next(&mut self, add: &mut dyn FnMut(Item<'_>)) -> bool {
        if self.form == Form::Commands {
            return self.parts.next_commands(&mut |name, arguments| add(Item::Command(name, arguments)));
        }
        let mut text = Vec::new();
        let has_more = self.parts.next_text(&mut text);
        add(Item::Bytes(&text));
        has_more
    }
}

impl Drop for JsonSnapshot {
    /// Frees the old chunks outside of the reader's gauge, because they count as the memory of data.
    fn drop(&mut self) {
        self.parts.stop();
        Gauge::default().measure(|| self.root = None);
    }
}
