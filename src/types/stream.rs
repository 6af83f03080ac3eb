//! Streams. `stream/rdb.rs` has their formats, and `stream/rebuild.rs` the commands for their parts.

mod producers;
pub(super) mod rdb;
mod rebuild;

use std::io::{self, Read, Write};

pub(crate) use self::rdb::{ACTIVE_TIMES, ActiveTimes};
use self::rdb::{LISTPACKS, LISTPACKS_2, LISTPACKS_3, LISTPACKS_4, LISTPACKS_5};
pub use self::rebuild::emit_consumer_times;
use self::rebuild::{emit_group_parts, emit_stream_counters, emit_stream_entry};
use super::features::{Feature, FeatureSet};
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::RdbError;
use super::rdb::format::opcode;
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::RdbValue;
use super::rdb::value::ValueBuffer;
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, LargeKey, Part, RdbFormat, RdbStart, ValueKind};
use crate::base::digest::Digest;
use crate::store::stream::{Producers, Stream, StreamEntries, StreamId};
use crate::store::value_reader::{Item, StreamOrder, UnreadItems};
use crate::store::{CollectionValue, Entry, EntryRef, ValueType};

/// A stream that uses more memory than this is rebuilt by several commands.
const SINGLE_COMMAND_BYTES_MAX: usize = 64 << 10;

pub(super) struct StreamHead {
    blocks: usize,
    groups: usize,
    consumers: usize,
    /// The ids and counters, without blocks.
    counters: StreamEntries,
    producers: Option<Box<Producers>>,
    type_byte: u8,
}

impl StreamHead {
    fn of(stream: &Stream, form: Form) -> StreamHead {
        StreamHead {
            blocks: stream.entries.block_count(),
            groups: stream.groups().len(),
            consumers: stream.consumer_count(),
            counters: stream.entries.clone_without_blocks(),
            producers: stream.producers.clone(),
            type_byte: type_byte(stream, form),
        }
    }
}

fn type_byte(stream: &Stream, form: Form) -> u8 {
    match form {
        _ if stream.needs_redis_8() => LISTPACKS_5,
        // Redis 7.0 refuses this type. With its own type, it would load the stream and crash later.
        Form::Rdb(peer) if peer.has(Feature::ShortLengths) && stream.entries.has_disputed_length() => LISTPACKS_3,
        Form::Rdb(_) | Form::Commands => LISTPACKS_2,
    }
}

pub(super) struct StreamKind;

impl ValueKind for StreamKind {
    const NAME: &'static str = "stream";
    const RDB_FORMATS: &'static [RdbFormat] =
        &RdbFormat::builtin([LISTPACKS, LISTPACKS_2, LISTPACKS_3, LISTPACKS_4, LISTPACKS_5]);
    const RDB_START: RdbStart = RdbStart::Head;

    type Head = StreamHead;

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "stream"
    }

    fn feature(entry: EntryRef<'_>) -> Option<Feature> {
        entry.downcast_large::<Stream>().needs_redis_8().then_some(Feature::Redis8Data)
    }

    #[inline]
    fn is_empty(_: EntryRef<'_>) -> bool {
        false
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        entry.downcast_large::<Stream>().digest(digest);
    }

    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(6);
        for item in entry.downcast_large::<Stream>().entries.range(StreamId::MIN, StreamId::MAX) {
            digest.add(format!("{}.{}", item.id.ms, item.id.seq).as_bytes());
            for (field, value) in item.pairs() {
                digest.add(&field.text());
                digest.add(&value.text());
            }
        }
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        type_byte: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        rdb::read(source, type_byte, std::mem::take(&mut buffer.active_times))
    }

    fn rdb_type(entry: EntryRef<'_>, peer: FeatureSet) -> u8 {
        type_byte(entry.downcast_large(), Form::Rdb(peer))
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, mut visit: impl FnMut(Part<'_, StreamHead>)) {
        let stream = entry.downcast_large::<Stream>();
        // With a disputed length, no payload suits all replicas.
        let fits_one_command =
            entry.memory_bytes() <= SINGLE_COMMAND_BYTES_MAX && !stream.entries.has_disputed_length();
        if form == Form::Commands && fits_one_command {
            return visit(Part::Whole(entry));
        }
        let head = StreamHead::of(stream, form);
        match form {
            Form::Rdb(_) => visit(Part::Start(&head, 0)),
            // The groups come first, because they may refer to entries that no longer exist.
            Form::Commands => visit(Part::Whole(into_entry(stream.clone_without_entries()).view())),
        }
        stream.entries.blocks().for_each(|(id, block)| visit(Part::Item(&head, Item::Block(id, block))));
        if let Form::Rdb(_) = form {
            visit(Part::Item(&head, Item::StreamCounters));
            for (name, group) in stream.groups() {
                group.parts().for_each(|part| visit(Part::Item(&head, Item::Group { name, group, parts: &[part] })));
            }
        }
        visit(Part::End(&head));
    }

    fn begin_reading(entry: EntryRef<'_>, form: Form) -> (StreamHead, UnreadItems) {
        let order = if form == Form::Commands { StreamOrder::GroupsFirst } else { StreamOrder::BlocksFirst };
        (StreamHead::of(entry.downcast_large(), form), UnreadItems::stream(entry.downcast_large(), order))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, StreamHead>) -> io::Result<()> {
        match part {
            Part::Start(head, _) | Part::Item(head, Item::StreamStart) => encoder.write_length(head.blocks as u64),
            Part::Item(_, Item::ActiveTimes(parts)) => rdb::write_active_times_part(encoder, parts),
            Part::Item(_, Item::Block(id, block)) => rdb::write_block(encoder, id, block),
            Part::Item(head, Item::StreamCounters) => rdb::write_counters(encoder, &head.counters, head.groups),
            Part::Item(head, Item::Group { name, group, parts }) => {
                let write =
                    |part: &_| rdb::write_group_part(encoder, head.type_byte, &head.counters, name, group, *part);
                parts.iter().try_for_each(write)
            }
            Part::Whole(_) | Part::Item(..) => unreachable!("a stream has no such part"),
            Part::End(head) if head.type_byte == LISTPACKS_5 => producers::write(encoder, head.producers.as_deref()),
            Part::End(_) => Ok(()),
        }
    }

    fn rebuild(part: Part<'_, StreamHead>, out: &mut Rebuild<'_>) {
        match part {
            Part::Whole(entry) => out.restore(entry),
            Part::Start(head, _) => {
                let mut stream = Stream::default();
                stream.producers.clone_from(&head.producers);
                // This number limits `entries_read` of the groups that follow.
                stream.entries.entries_added = head.counters.entries_added;
                out.restore(into_entry(stream).view());
            }
            Part::Item(_, Item::Group { name, group, parts }) => {
                emit_group_parts(out.key, name, group, parts, &mut |command| out.emit(command))
            }
            Part::Item(_, Item::Block(id, block)) => {
                block.entries(id).for_each(|entry| emit_stream_entry(entry, out.key, &mut |command| out.emit(command)));
            }
            Part::Item(..) => unreachable!("only RDB data has such a part"),
            Part::End(head) => emit_stream_counters(&head.counters, out.key, &mut |command| out.emit(command)),
        }
    }
}

fn into_entry(stream: Stream) -> Entry {
    CollectionValue::Large(Box::new(stream)).into_entry(b"", None, 0)
}

/// Writes the AUX field [`ACTIVE_TIMES`], if the value is a stream that needs it.
pub(crate) fn write_active_times<W: Write>(encoder: &mut RdbEncoder<W>, value: &RdbValue<'_>) -> io::Result<()> {
    let RdbValue::Stored(entry) = value else { return Ok(()) };
    let stream = entry.has_type(ValueType::Stream).then(|| entry.downcast_large());
    let Some(times) = stream.and_then(rdb::active_times) else { return Ok(()) };
    encoder.write_byte(opcode::AUX)?;
    encoder.write_string(ACTIVE_TIMES)?;
    encoder.write_string(&times)
}

/// Writes what comes before the [`Item::ActiveTimes`] of a stream. Returns `None` if the value is no stream.
pub(crate) fn begin_active_times<W: Write>(encoder: &mut RdbEncoder<W>, key: &LargeKey) -> Option<io::Result<()>> {
    let consumers = key.head_as::<StreamHead>()?.consumers;
    let mut write = || {
        encoder.write_byte(opcode::AUX)?;
        encoder.write_string(ACTIVE_TIMES)?;
        encoder.write_length((consumers * size_of::<u64>()) as u64)
    };
    Some(if consumers == 0 { Ok(()) } else { write() })
}
