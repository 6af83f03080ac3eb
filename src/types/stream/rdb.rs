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
//!     [last active time: 8 bytes, all bits set for never]                                     from type 21 on
//!     pending entries: a length, then an id of 16 bytes for each
//!   [released entries: a length, then an id of 16 bytes for each]                             type 27
//! [producers: see `producers`]                                                         from type 26 on
//! ```
//! Ids of 16 bytes are big-endian. Times are little-endian, in Unix milliseconds. The reader checks everything: it
//! returns a valid stream or an error.
//!
//! Redis 7.0 cannot read type 21. So Cairn writes type 19, and puts the active times into the AUX field
//! [`ACTIVE_TIMES`]: 8 bytes for each consumer of each group, in the order above. In a file, this field comes before its
//! key. In a payload, it comes after the value. Redis ignores it in both places. If all active times equal the seen
//! times, the field may be missing. Only a stream with released entries or producers is written as type 27.
//! A stream with the short form of a disputed length is written as type 21.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use super::producers;
use crate::store::CollectionValue;
use crate::store::listpack::disputed;
use crate::store::stream::{
    COUNT_MAX, ConsumerGroup, ConsumerTimes, GroupPart, PendingEntry, Stream, StreamBlock, StreamEntries, StreamId,
};
use crate::types::features::Feature;
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::{RdbError, RdbFault};
use crate::types::rdb::format::opcode;
use crate::types::rdb::primitives::RdbEncoder;
use crate::types::rdb::value::RdbValue;

pub const LISTPACKS: u8 = 15;
/// Type byte of the second stream format, which Cairn writes. It adds the counters `entries_added` and `entries_read`.
pub const LISTPACKS_2: u8 = 19;
/// Type byte of the third stream format. It adds the last active time of each consumer.
pub const LISTPACKS_3: u8 = 21;
/// Type byte of the fourth stream format. It adds idempotent producers.
pub const LISTPACKS_4: u8 = 26;
/// Type byte of the fifth stream format. It adds pending entries that belong to no consumer.
pub const LISTPACKS_5: u8 = 27;

/// Name of the AUX field with the active times of the consumers of a stream.
pub const ACTIVE_TIMES: &[u8] = b"cairn-active-times";

const ID_BYTES: usize = 16;
const UNKNOWN: u64 = u64::MAX;

/// Location of the field [`ACTIVE_TIMES`] for the next value.
#[derive(Default)]
pub enum ActiveTimes {
    #[default]
    Missing,
    /// The reader of a file has found this field before the key.
    Found(Vec<u8>),
    /// The value comes from a DUMP payload. The field may follow the value.
    AfterValue,
}

pub fn read<'a, R: Read>(
    source: &mut ChecksumReader<R>,
    type_byte: u8,
    active_times: ActiveTimes,
) -> Result<RdbValue<'a>, RdbError> {
    let mut entries = read_blocks(source)?;
    let (stated, found) = (source.read_length()?, entries.len());
    if stated != found {
        if matches!(active_times, ActiveTimes::AfterValue) {
            return Err(source.error(RdbFault::Damaged("a wrong number of stream entries")));
        }
        // Redis loads such files.
        tracing::warn!("A stream has {found} entries, but its file says {stated}. The number is corrected.");
    }
    if !entries.is_empty() && entries.first_id().is_zero() {
        return Err(source.error(RdbFault::Damaged("a stream entry with the id 0-0")));
    }
    let last_id = read_id(source)?;
    if Some(last_id) < entries.last_entry_id() {
        return Err(source.error(RdbFault::Damaged("a stream entry after the last id")));
    }
    entries.set_last_id(last_id);
    entries.entries_added = entries.len();
    if type_byte >= LISTPACKS_2 {
        // Skips the stream's first id. It is already known from the entries.
        read_id(source)?;
        entries.max_deleted_id = read_id(source)?;
        let added = read_count(source)?;
        source.has_unportable_part |= added < entries.len();
        entries.entries_added = added.max(entries.len());
    }
    let mut stream = Stream::default();
    stream.entries = entries;
    for _ in 0..source.read_length()? {
        let (name, group) = read_group(source, type_byte, &stream.entries)?;
        if !stream.add_group(&name, group) {
            return Err(source.error(RdbFault::Damaged("a duplicate consumer group")));
        }
    }
    // Stored logs begin a large stream with only its groups. Its entries and counters follow in other commands.
    if stream.entries.entries_added > 0 || !last_id.is_zero() {
        source.has_unportable_part |= !stream.limit_entries_read().is_empty();
    }
    if type_byte >= LISTPACKS_4 {
        stream.producers = producers::read(source)?;
    }
    let field = match active_times {
        ActiveTimes::Missing => None,
        ActiveTimes::Found(field) => Some(field),
        ActiveTimes::AfterValue => read_trailing_field(source),
    };
    if field.is_some_and(|field| !set_active_times(&mut stream, &field)) {
        return Err(source.error(RdbFault::Damaged("a wrong number of active times")));
    }
    Ok(RdbValue::Decoded(CollectionValue::Large(Box::new(stream))))
}

/// Reads a count and caps it at [`COUNT_MAX`]. Files of Redis can contain larger counts.
pub fn read_count<R: Read>(source: &mut ChecksumReader<R>) -> Result<u64, RdbError> {
    Ok(source.read_length()?.min(COUNT_MAX))
}

/// Converts a time of a file. Times before 1970 become 0, because effects cannot contain them.
fn to_time_ms(bytes: [u8; 8]) -> u64 {
    u64::try_from(i64::from_le_bytes(bytes)).unwrap_or(0)
}

/// Converts an active time of a file. A negative time means that the consumer was never active.
fn to_active_ms(bytes: [u8; 8]) -> Option<u64> {
    u64::try_from(i64::from_le_bytes(bytes)).ok()
}

pub fn read_id<R: Read>(source: &mut ChecksumReader<R>) -> Result<StreamId, RdbError> {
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
        source.read_listpack(&mut bytes)?;
        let block = StreamBlock::from_framed(&bytes, base);
        source.has_unportable_part |= block.as_ref().is_some_and(StreamBlock::is_empty);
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
        let delivery_time_ms = to_time_ms(source.read_array()?);
        if pending.insert(id, (delivery_time_ms, read_count(source)?)).is_some() {
            return Err(source.error(RdbFault::Damaged("a duplicate pending entry")));
        }
    }
    for _ in 0..source.read_length()? {
        read_consumer(source, type_byte, &mut group, &mut pending)?;
    }
    if type_byte >= LISTPACKS_5 {
        for _ in 0..source.read_length()? {
            let id = StreamId::from_bytes(source.read_array()?);
            let Some((_, delivery_count)) = pending.remove(&id).filter(|_| !id.is_zero()) else {
                return Err(source.error(RdbFault::Damaged("an invalid released entry")));
            };
            group.set_pending(id, PendingEntry::released(delivery_count));
        }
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
    let seen_time_ms = to_time_ms(source.read_array()?);
    let (consumer, is_new) = group.find_or_add_consumer(&name, seen_time_ms);
    if !is_new {
        return Err(source.error(RdbFault::Damaged("a duplicate consumer")));
    }
    let active_time_ms = match type_byte {
        LISTPACKS_3.. => to_active_ms(source.read_array()?),
        // Older types do not have the last active time. The last seen time replaces it.
        _ => Some(seen_time_ms),
    };
    if let Some(consumer) = group.consumer_mut(consumer) {
        consumer.times.active_ms = active_time_ms;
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

/// Returns the value of the field [`ACTIVE_TIMES`], or `None` if the stream needs no such field.
pub fn active_times(stream: &Stream) -> Option<Vec<u8>> {
    let times = || stream.groups().flat_map(|(_, group)| group.consumers()).map(|consumer| consumer.times);
    let is_needed = times().any(|times| times.active_ms != Some(times.seen_ms));
    is_needed.then(|| times().flat_map(|times| times.active_ms.unwrap_or(UNKNOWN).to_le_bytes()).collect())
}

/// Writes the bytes of the field [`ACTIVE_TIMES`] for the consumers among `parts`.
pub fn write_active_times_part<W: Write>(encoder: &mut RdbEncoder<W>, parts: &[GroupPart<'_>]) -> io::Result<()> {
    for part in parts {
        if let GroupPart::Consumer(consumer) = part {
            encoder.out.write_all(&consumer.times.active_ms.unwrap_or(UNKNOWN).to_le_bytes())?;
        }
    }
    Ok(())
}

/// Sets the active times of the consumers from the field [`ACTIVE_TIMES`]. Returns false if the field does not fit the
/// stream.
fn set_active_times(stream: &mut Stream, field: &[u8]) -> bool {
    let (times, rest) = field.as_chunks::<8>();
    if times.len() != stream.consumer_count() || !rest.is_empty() {
        return false;
    }
    let mut times = times.iter().copied().map(to_active_ms);
    let groups: Vec<Box<[u8]>> = stream.groups().map(|(name, _)| name.into()).collect();
    for name in groups {
        stream.update_group(&name, |_, group| {
            let consumers: Vec<_> = group.consumers().map(|one| (one.name.clone(), one.times.seen_ms)).collect();
            for ((name, seen_ms), active_ms) in consumers.into_iter().zip(&mut times) {
                group.set_consumer_times(&name, ConsumerTimes { seen_ms, active_ms });
            }
        });
    }
    true
}

/// Reads the field [`ACTIVE_TIMES`] after the stream of a payload. Returns `None` if anything else follows the stream.
fn read_trailing_field<R: Read>(source: &mut ChecksumReader<R>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    source.read_byte().ok().filter(|byte| *byte == opcode::AUX)?;
    source.read_string(&mut bytes).ok().filter(|()| bytes == ACTIVE_TIMES)?;
    source.read_string(&mut bytes).ok().map(|()| bytes)
}

pub fn write_block<W: Write>(encoder: &mut RdbEncoder<W>, base: StreamId, block: &StreamBlock) -> io::Result<()> {
    encoder.write_string(&base.to_bytes())?;
    let mut framed = block.framed();
    if !encoder.peer.has(Feature::ShortLengths) {
        disputed::lengthen(&mut framed);
    }
    encoder.write_string(&framed)
}

/// Writes what is between the blocks and the first group.
pub fn write_counters<W: Write>(encoder: &mut RdbEncoder<W>, entries: &StreamEntries, groups: usize) -> io::Result<()> {
    encoder.write_length(entries.len())?;
    for id in [entries.last_id, entries.first_id(), entries.max_deleted_id] {
        write_id(encoder, id)?;
    }
    encoder.write_length(entries.entries_added)?;
    encoder.write_length(groups as u64)
}

pub fn write_id<W: Write>(encoder: &mut RdbEncoder<W>, id: StreamId) -> io::Result<()> {
    encoder.write_length(id.ms)?;
    encoder.write_length(id.seq)
}

/// Writes a part of the group `name`.
pub fn write_group_part<W: Write>(
    encoder: &mut RdbEncoder<W>,
    type_byte: u8,
    entries: &StreamEntries,
    name: &[u8],
    group: &ConsumerGroup,
    part: GroupPart<'_>,
) -> io::Result<()> {
    match part {
        GroupPart::Head => {
            encoder.write_string(name)?;
            write_id(encoder, group.last_id)?;
            encoder.write_length(group.limited_entries_read(entries).unwrap_or(UNKNOWN))?;
            encoder.write_length(group.pending_count() as u64)
        }
        GroupPart::Pending(id, pending) => {
            encoder.out.write_all(&id.to_bytes())?;
            encoder.out.write_all(&pending.delivery_time_ms.to_le_bytes())?;
            encoder.write_length(pending.delivery_count)
        }
        GroupPart::ConsumerCount => encoder.write_length(group.consumer_count() as u64),
        GroupPart::Consumer(consumer) => {
            encoder.write_string(&consumer.name)?;
            encoder.out.write_all(&consumer.times.seen_ms.to_le_bytes())?;
            if type_byte >= LISTPACKS_3 {
                write_active_times_part(encoder, &[part])?;
            }
            encoder.write_length(consumer.pending_count() as u64)
        }
        GroupPart::ReleasedCount if type_byte < LISTPACKS_5 => Ok(()),
        GroupPart::ReleasedCount => encoder.write_length(group.released_count() as u64),
        GroupPart::ConsumerPending(_, id) | GroupPart::Released(_, id) => encoder.out.write_all(&id.to_bytes()),
    }
}
