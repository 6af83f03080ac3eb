//! Streams: blocks of entries, and consumer groups.
//!
//! ```text
//! blocks: a length, then for each block
//!   id: a string of 16 bytes
//!   entries: a string: a listpack
//! number of entries: a length
//! last id: two lengths
//! [first id, largest deleted id: two lengths each; number of entries ever added: a length]    from type 19 on
//! groups: a length, then for each group
//!   name: a string
//!   last delivered id: two lengths
//!   [number of entries read: a length, all bits set if unknown]                               from type 19 on
//!   pending entries: a length, then for each: id, 16 bytes; delivery time, 8 bytes; delivery count, a length
//!   consumers: a length, then for each consumer
//!     name: a string
//!     last seen time: 8 bytes
//!     [last active time: 8 bytes, all bits set for never]                                     type 21
//!     pending entries: a length, then an id of 16 bytes for each
//! ```
//! Ids of 16 bytes are big-endian. Times are little-endian, in Unix milliseconds. The reader checks everything: it
//! returns a valid stream or an error.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use super::RdbValue;
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::{RdbError, RdbFault};
use crate::rdb::primitives::RdbEncoder;
use crate::store::CollectionValue;
use crate::store::stream::{
    COUNT_MAX, Consumer, ConsumerGroup, PendingEntry, Stream, StreamBlock, StreamEntries, StreamId,
};

pub const LISTPACKS: u8 = 15;
/// Type byte of the second stream format, which Cairn writes. It adds the counters `entries_added` and `entries_read`.
pub const LISTPACKS_2: u8 = 19;
/// Type byte of the third stream format. It adds the last active time of each consumer.
pub const LISTPACKS_3: u8 = 21;

const ID_BYTES: usize = 16;
const UNKNOWN: u64 = u64::MAX;

pub fn read<'a, R: Read>(source: &mut ChecksumReader<R>, type_byte: u8) -> Result<RdbValue<'a>, RdbError> {
    let mut entries = read_blocks(source)?;
    if source.read_length()? != entries.len() {
        return Err(source.error(RdbFault::Damaged("a wrong number of stream entries")));
    }
    if !entries.is_empty() && entries.first_id().is_zero() {
        return Err(source.error(RdbFault::Damaged("a stream entry with the id 0-0")));
    }
    let last_id = read_id(source)?;
    if last_id < entries.last_id {
        return Err(source.error(RdbFault::Damaged("a stream entry after the last id")));
    }
    entries.last_id = last_id;
    entries.entries_added = entries.len();
    if type_byte >= LISTPACKS_2 {
        // Skips the stream's first id. It is already known from the entries.
        read_id(source)?;
        entries.max_deleted_id = read_id(source)?;
        entries.entries_added = read_count(source)?;
    }
    let mut stream = Stream::default();
    stream.entries = entries;
    for _ in 0..source.read_length()? {
        let (name, group) = read_group(source, type_byte, &stream.entries)?;
        if !stream.add_group(&name, group) {
            return Err(source.error(RdbFault::Damaged("a duplicate consumer group")));
        }
    }
    Ok(RdbValue::Decoded(CollectionValue::Large(Box::new(stream))))
}

/// Reads a count and caps it at [`COUNT_MAX`]. Files of Redis can contain larger counts.
fn read_count<R: Read>(source: &mut ChecksumReader<R>) -> Result<u64, RdbError> {
    Ok(source.read_length()?.min(COUNT_MAX))
}

fn read_id<R: Read>(source: &mut ChecksumReader<R>) -> Result<StreamId, RdbError> {
    Ok(StreamId::new(source.read_length()?, source.read_length()?))
}

fn read_blocks<R: Read>(source: &mut ChecksumReader<R>) -> Result<StreamEntries, RdbError> {
    let mut blocks = Vec::new();
    for _ in 0..source.read_length()? {
        let mut id = Vec::new();
        source.read_string(&mut id)?;
        let id: [u8; ID_BYTES] =
            id.try_into().map_err(|_| source.error(RdbFault::Damaged("a stream block with an invalid id")))?;
        let base = StreamId::from_bytes(id);
        let mut bytes = Vec::new();
        source.read_string(&mut bytes)?;
        let block = StreamBlock::from_framed(&bytes, base);
        blocks.push((base, block.ok_or_else(|| source.error(RdbFault::Damaged("an invalid stream block")))?));
    }
    StreamEntries::from_blocks(blocks).ok_or_else(|| source.error(RdbFault::Damaged("overlapping stream blocks")))
}

fn read_group<R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    entries: &StreamEntries,
) -> Result<(Vec<u8>, ConsumerGroup), RdbError> {
    let mut name = Vec::new();
    source.read_string(&mut name)?;
    let last_id = read_id(source)?;
    let entries_read = match type_byte {
        LISTPACKS_2.. => Some(source.read_length()?).filter(|read| i64::try_from(*read).is_ok()),
        _ => entries.entries_added_up_to(last_id),
    };
    let mut group = ConsumerGroup::new(last_id, entries_read);
    let mut pending = BTreeMap::new();
    for _ in 0..source.read_length()? {
        let id = StreamId::from_bytes(source.read_array()?);
        let delivery_time_ms = u64::from_le_bytes(source.read_array()?);
        if pending.insert(id, (delivery_time_ms, read_count(source)?)).is_some() {
            return Err(source.error(RdbFault::Damaged("a duplicate pending entry")));
        }
    }
    for _ in 0..source.read_length()? {
        read_consumer(source, type_byte, &mut group, &mut pending)?;
    }
    if !pending.is_empty() {
        return Err(source.error(RdbFault::Damaged("a pending entry without a consumer")));
    }
    Ok((name, group))
}

fn read_consumer<R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    group: &mut ConsumerGroup,
    group_pending: &mut BTreeMap<StreamId, (u64, u64)>,
) -> Result<(), RdbError> {
    let mut name = Vec::new();
    source.read_string(&mut name)?;
    let seen_time_ms = u64::from_le_bytes(source.read_array()?);
    let (consumer, is_new) = group.find_or_add_consumer(&name, seen_time_ms);
    if !is_new {
        return Err(source.error(RdbFault::Damaged("a duplicate consumer")));
    }
    let active_time_ms = match type_byte {
        LISTPACKS_3 => Some(u64::from_le_bytes(source.read_array()?)).filter(|time_ms| *time_ms != UNKNOWN),
        // Older types do not have the last active time. The last seen time replaces it.
        _ => Some(seen_time_ms),
    };
    if let Some(consumer) = group.consumer_mut(consumer) {
        consumer.active_time_ms = active_time_ms;
    }
    for _ in 0..source.read_length()? {
        let id = StreamId::from_bytes(source.read_array()?);
        let Some((delivery_time_ms, delivery_count)) = group_pending.remove(&id) else {
            return Err(source.error(RdbFault::Damaged("a pending entry of a consumer that its group does not have")));
        };
        group.set_pending(id, PendingEntry { consumer, delivery_time_ms, delivery_count });
    }
    Ok(())
}

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, stream: &Stream) -> io::Result<()> {
    let entries = &stream.entries;
    encoder.write_length(entries.block_count() as u64)?;
    for (base, block) in entries.blocks() {
        encoder.write_string(&base.to_bytes())?;
        encoder.write_string(&block.framed())?;
    }
    encoder.write_length(entries.len())?;
    for id in [entries.last_id, entries.first_id(), entries.max_deleted_id] {
        write_id(encoder, id)?;
    }
    encoder.write_length(entries.entries_added)?;
    encoder.write_length(stream.groups().len() as u64)?;
    stream.groups().try_for_each(|(name, group)| write_group(encoder, name, group))
}

fn write_id<W: Write>(encoder: &mut RdbEncoder<W>, id: StreamId) -> io::Result<()> {
    encoder.write_length(id.ms)?;
    encoder.write_length(id.seq)
}

fn write_group<W: Write>(encoder: &mut RdbEncoder<W>, name: &[u8], group: &ConsumerGroup) -> io::Result<()> {
    encoder.write_string(name)?;
    write_id(encoder, group.last_id)?;
    encoder.write_length(group.entries_read.unwrap_or(UNKNOWN))?;
    encoder.write_length(group.pending_count() as u64)?;
    for (id, pending) in group.pending_range(..) {
        encoder.out.write_all(&id.to_bytes())?;
        encoder.out.write_all(&pending.delivery_time_ms.to_le_bytes())?;
        encoder.write_length(pending.delivery_count)?;
    }
    encoder.write_length(group.consumer_count() as u64)?;
    group.consumers().try_for_each(|consumer| write_consumer(encoder, group, consumer))
}

fn write_consumer<W: Write>(encoder: &mut RdbEncoder<W>, group: &ConsumerGroup, consumer: &Consumer) -> io::Result<()> {
    encoder.write_string(&consumer.name)?;
    encoder.out.write_all(&consumer.seen_time_ms.to_le_bytes())?;
    encoder.write_length(consumer.pending_count() as u64)?;
    let id = group.find_consumer(&consumer.name);
    let mut pending = id.into_iter().flat_map(|id| group.consumer_pending_range(id, ..));
    pending.try_for_each(|(id, _)| encoder.out.write_all(&id.to_bytes()))
}
