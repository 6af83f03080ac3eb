//! Creates the commands that rebuild a key with its value and expiry. They are used for effects that copy a key to
//! another slot, for compacted logs and for imported data sets.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use super::context::Cx;
use super::effects::reserve_log_space;
use crate::base::number::{DecimalText, format_double};
use crate::engine::propagation::effect::EffectCommand;
use crate::rdb::convert::to_rdb_value;
use crate::rdb::payload;
use crate::resp::ReplyError;
use crate::store::array::{ALL_INDEXES, Array};
use crate::store::hash::{HashRef, earliest_field_expiry_ms};
use crate::store::list::ListRef;
use crate::store::listpack::ElementText;
use crate::store::set::LargeSet;
use crate::store::stream::{
    ConsumerGroup, ConsumerTimes, GroupPart, PendingEntry, Stream, StreamEntries, StreamEntry, StreamId, StreamIdText,
};
use crate::store::value_reader::{Item, LargeKey, ValueHead};
use crate::store::zset::ZsetRef;
use crate::store::{CollectionValue, DbIndex, Encoding, EntryRef, ValueType};

/// A large collection is split into commands of about this size.
const CHUNK_BYTES: usize = 16 << 10;
/// A stream that uses more memory than this is split into several commands.
const SINGLE_COMMAND_BYTES_MAX: usize = 64 << 10;
/// Approximate overhead of an item, in bytes.
const ITEM_OVERHEAD_BYTES: usize = 32;

/// Calls `emit` with each command that is needed to rebuild the entry under the name `key`. The commands replace an
/// existing key. The last command sets the expiry. Otherwise the key could expire midway, and later commands would create
/// a part of it again.
pub fn emit_rebuild_commands(entry: EntryRef<'_>, key: &[u8], mut emit: impl FnMut(&[&[u8]])) {
    match entry.value_type() {
        ValueType::String => match entry.expiry_ms() {
            Some(expiry_ms) => {
                emit(&[b"SET", key, entry.value(), b"PXAT", DecimalText::new(expiry_ms as i64).as_bytes()]);
            }
            None => emit(&[b"SET", key, entry.value()]),
        },
        ValueType::Stream if entry.memory_bytes() > SINGLE_COMMAND_BYTES_MAX => {
            emit_large_stream(entry, key, &mut emit)
        }
        ValueType::List | ValueType::Set | ValueType::Zset | ValueType::Hash | ValueType::Array
            if entry.collection_encoding() == Encoding::Large =>
        {
            emit_collection(entry, key, &mut emit);
        }
        // Avoid RESTORE: Redis and Valkey encode field expiry times differently, and a replica can be either server.
        ValueType::Hash if earliest_field_expiry_ms(entry).is_some() => emit_collection(entry, key, &mut emit),
        _ => {
            let expiry = DecimalText::new(entry.expiry_ms().unwrap_or(0) as i64);
            let payload = payload::encode(to_rdb_value(entry), true);
            emit(&[b"RESTORE", key, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"]);
        }
    }
}

/// Emits commands of the form `command key item ...`, each with about [`CHUNK_BYTES`]. `for_each_item` gets a callback,
/// and must call it once per item with the arguments of that item.
fn emit_in_chunks<'e>(
    key: &[u8],
    command: &[u8],
    emit: &mut impl FnMut(&[&[u8]]),
    for_each_item: impl FnOnce(&mut dyn FnMut(&[Cow<'e, [u8]>])),
) {
    let (mut items, mut bytes) = (Vec::new(), 0);
    let mut emit_chunk = |items: &mut Vec<Cow<'e, [u8]>>| {
        let piece: Vec<&[u8]> = [command, key].into_iter().chain(items.iter().map(AsRef::as_ref)).collect();
        emit(&piece);
        items.clear();
    };
    for_each_item(&mut |item| {
        bytes += item.iter().map(|argument| argument.len()).sum::<usize>() + ITEM_OVERHEAD_BYTES;
        items.extend_from_slice(item);
        if bytes >= CHUNK_BYTES {
            emit_chunk(&mut items);
            bytes = 0;
        }
    });
    if !items.is_empty() {
        emit_chunk(&mut items);
    }
}

/// Emits the commands for a large list, set or sorted set, for an array, or for a hash with the expiry times of its fields.
fn emit_collection(entry: EntryRef<'_>, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    emit(&[b"DEL", key]);
    match entry.value_type() {
        ValueType::List => emit_in_chunks(key, b"RPUSH", emit, |push| {
            ListRef::new(entry).range(0, usize::MAX, |element| push(&[element.to_vec().into()]));
        }),
        ValueType::Set => emit_in_chunks(key, b"SADD", emit, |push| {
            entry.downcast_large::<LargeSet>().iter().for_each(|member| push(&[member.into()]));
        }),
        ValueType::Zset => emit_in_chunks(key, b"ZADD", emit, |push| {
            let members = || ZsetRef::new(entry).iter();
            let zset = members().filter(|(_, score)| !is_negative_zero(*score));
            let zset = zset.chain(members().filter(|(_, score)| is_negative_zero(*score)));
            zset.for_each(|(member, score)| push(&[format_double(score).into_bytes().into(), member.into()]));
        }),
        ValueType::Hash => {
            let hash = HashRef::new(entry);
            emit_in_chunks(key, b"HSET", emit, |push| {
                hash.for_each(|field| push(&[field.name.text().into(), field.value.text().into()]));
            });
            if hash.may_have_expiries() {
                hash.for_each(|field| emit_field_expiry(key, &field.name.text(), field.expiry_ms, emit));
            }
        }
        ValueType::Array => {
            let array = entry.downcast_large::<Array>();
            emit_elements(key, array, ALL_INDEXES, emit);
            emit_cursor(key, array.cursor, emit);
        }
        ValueType::String | ValueType::Stream => unreachable!("it is no collection of items"),
    }
    emit_expiry(key, entry.expiry_ms(), emit);
}

fn emit_elements(key: &[u8], array: &Array, indexes: RangeInclusive<u64>, emit: &mut impl FnMut(&[&[u8]])) {
    emit_in_chunks(key, b"ARMSET", emit, |push| {
        array.range(indexes).for_each(|(index, value)| push(&[index.to_string().into_bytes().into(), value.into()]));
    });
}

fn emit_cursor(key: &[u8], cursor: u64, emit: &mut impl FnMut(&[&[u8]])) {
    if cursor > 0 {
        emit(&[b"ARSEEK", key, cursor.to_string().as_bytes()]);
    }
}

/// Members with the score -0 are emitted last, because a sorted set drops the sign while it is still small.
fn is_negative_zero(score: f64) -> bool {
    score == 0.0 && score.is_sign_negative()
}

fn emit_expiry(key: &[u8], expiry_ms: Option<u64>, emit: &mut impl FnMut(&[&[u8]])) {
    if let Some(expiry_ms) = expiry_ms {
        emit(&[b"PEXPIREAT", key, DecimalText::new(expiry_ms as i64).as_bytes()]);
    }
}

fn emit_field_expiry(key: &[u8], field: &[u8], expiry_ms: Option<u64>, emit: &mut impl FnMut(&[&[u8]])) {
    if let Some(expiry_ms) = expiry_ms {
        emit(&[b"HPEXPIREAT", key, DecimalText::new(expiry_ms as i64).as_bytes(), b"FIELDS", b"1", field]);
    }
}

/// Like [`emit_rebuild_commands`] for a string, but each command has at most `part_bytes` of the value.
pub fn emit_string_in_parts(entry: EntryRef<'_>, key: &[u8], part_bytes: usize, mut emit: impl FnMut(&[&[u8]])) {
    emit(&[b"SET", key, b""]);
    // The last part comes first, so that the string gets its whole length at once.
    for (number, part) in entry.value().chunks(part_bytes).enumerate().rev() {
        emit(&[b"SETRANGE", key, DecimalText::new((number * part_bytes) as i64).as_bytes(), part]);
    }
    emit_expiry(key, entry.expiry_ms(), &mut emit);
}

/// Emits the first commands for a key that is rebuilt in parts. [`emit_items`] and [`emit_end`] follow.
pub fn emit_start(LargeKey { key, head, .. }: &LargeKey, emit: &mut impl FnMut(&[&[u8]])) {
    emit(&[b"DEL", key]);
    match head {
        // The string gets its whole length first. A string that grows would keep spare capacity.
        ValueHead::String { bytes } => emit(&[b"SETRANGE", key, DecimalText::new(*bytes as i64 - 1).as_bytes(), b"\0"]),
        ValueHead::Stream { producers, .. } => {
            let mut stream = Stream::default();
            stream.producers.clone_from(producers);
            emit_stream_groups(&stream, key, emit);
        }
        ValueHead::List { .. }
        | ValueHead::Set { .. }
        | ValueHead::Zset { .. }
        | ValueHead::Hash { .. }
        | ValueHead::Array { .. } => {}
    }
}

/// Emits the commands that add these items, which all belong to `key`. The groups of a stream must come before its
/// blocks.
pub fn emit_items(key: &[u8], items: &[Item<'_>], emit: &mut impl FnMut(&[&[u8]])) {
    let (mut command, mut arguments) = (None::<&[u8]>, Vec::<Cow<'_, [u8]>>::new());
    let is_last = |item: &&Item<'_>| matches!(item, Item::ScoredMember(_, score) if is_negative_zero(*score));
    for item in items.iter().filter(|item| !is_last(item)).chain(items.iter().filter(is_last)) {
        match *item {
            // The string begins as zeros.
            Item::Page { bytes, .. } if bytes.iter().all(|byte| *byte == 0) => {}
            Item::Page { offset, bytes } => {
                emit(&[b"SETRANGE", key, DecimalText::new(offset as i64).as_bytes(), bytes])
            }
            Item::Elements { array, first, last } => emit_elements(key, array, first..=last, emit),
            Item::Block(id, block) => block.entries(id).for_each(|entry| emit_stream_entry(entry, key, emit)),
            Item::Group { name, group, parts } => emit_group_parts(key, name, group, parts, emit),
            Item::ActiveTimes(_) | Item::StreamStart | Item::StreamCounters => unreachable!("only RDB files have them"),
            Item::Node(node) => emit_in_chunks(key, b"RPUSH", emit, |push| {
                node.content().visit(0, |element| {
                    push(&[element.text().to_vec().into()]);
                    true
                });
            }),
            Item::Member(member) => {
                command = Some(b"SADD");
                arguments.push(member.into());
            }
            Item::ScoredMember(member, score) => {
                command = Some(b"ZADD");
                arguments.extend([format_double(score).into_bytes().into(), member.into()]);
            }
            Item::Field(field) => {
                command = Some(b"HSET");
                arguments.extend([field.name.into(), field.value.into()]);
            }
        }
    }
    if let Some(command) = command {
        emit(&[command, key].into_iter().chain(arguments.iter().map(AsRef::as_ref)).collect::<Vec<_>>());
    }
    for item in items {
        if let Item::Field(field) = item {
            emit_field_expiry(key, field.name, field.expiry_ms, emit);
        }
    }
}

pub fn emit_end(LargeKey { key, head, expiry_ms, .. }: &LargeKey, emit: &mut impl FnMut(&[&[u8]])) {
    match head {
        ValueHead::Stream { counters, .. } => emit_stream_counters(counters, key, emit),
        ValueHead::Array { cursor, .. } => emit_cursor(key, *cursor, emit),
        _ => {}
    }
    emit_expiry(key, *expiry_ms, emit);
}

/// Emits the commands for a large stream: its consumer groups, then each entry, then the last id and the data about
/// deleted entries.
fn emit_large_stream(entry: EntryRef<'_>, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let stream = entry.downcast_large::<Stream>();
    emit_stream_groups(stream, key, emit);
    stream.entries.range(StreamId::MIN, StreamId::MAX).for_each(|item| emit_stream_entry(item, key, emit));
    emit_stream_counters(&stream.entries, key, emit);
    emit_expiry(key, entry.expiry_ms(), emit);
}

/// The groups are restored first, because they may refer to entries that no longer exist.
fn emit_stream_groups(stream: &Stream, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let groups = CollectionValue::Large(Box::new(stream.clone_without_entries())).into_entry(b"", None, 0);
    let payload = payload::encode(to_rdb_value(groups.view()), true);
    emit(&[b"RESTORE", key, b"0", &payload, b"REPLACE", b"ABSTTL"]);
}

/// Emits the commands for parts of a group. The consumers come last, because claims change their times.
fn emit_group_parts(
    key: &[u8],
    name: &[u8],
    group: &ConsumerGroup,
    parts: &[GroupPart<'_>],
    emit: &mut impl FnMut(&[&[u8]]),
) {
    if let Some(GroupPart::Head) = parts.first() {
        let read = DecimalText::new(group.entries_read.map_or(-1, |read| read as i64));
        emit(&[b"XGROUP", b"CREATE", key, name, group.last_id.to_text().as_bytes(), b"ENTRIESREAD", read.as_bytes()]);
    }
    let pending = parts.iter().filter_map(|part| match *part {
        GroupPart::Pending(id, pending) if !pending.is_released() => Some((id, pending)),
        _ => None,
    });
    emit_pending_entries(key, name, group, &pending.collect::<Vec<_>>(), emit);
    for part in parts {
        if let GroupPart::Consumer(consumer) = part {
            // This command also creates the consumer.
            emit_consumer_times(key, name, &consumer.name, consumer.times, emit);
        }
    }
    let released = parts.iter().filter_map(|part| match *part {
        GroupPart::Released(_, id) => Some((id, group.pending(id)?.delivery_count)),
        _ => None,
    });
    emit_released_entries(key, name, &released.collect::<Vec<_>>(), emit);
}

/// Like [`emit_pending_entries`]. `entries` has the id and the number of deliveries of each, in their order.
fn emit_released_entries(key: &[u8], group: &[u8], entries: &[(StreamId, u64)], emit: &mut impl FnMut(&[&[u8]])) {
    let mut ids: Vec<StreamId> = entries.iter().map(|(id, _)| *id).collect();
    ids.sort_unstable();
    ids.iter().for_each(|id| emit_placeholder(key, *id, emit));
    for alike in entries.chunk_by(|one, other| one.1 == other.1) {
        let ids: Vec<StreamIdText> = alike.iter().map(|(id, _)| id.to_text()).collect();
        let (deliveries, count) = (DecimalText::new(alike[0].1 as i64), DecimalText::new(ids.len() as i64));
        let mut command = vec![&b"XNACK"[..], key, group, b"FAIL", b"IDS", count.as_bytes()];
        command.extend(ids.iter().map(StreamIdText::as_bytes));
        command.extend([&b"RETRYCOUNT"[..], deliveries.as_bytes(), b"FORCE"]);
        emit(&command);
    }
    if !entries.is_empty() {
        emit_placeholder_removal(key, emit);
    }
}

fn emit_placeholder(key: &[u8], id: StreamId, emit: &mut impl FnMut(&[&[u8]])) {
    emit(&[b"XADD", key, id.to_text().as_bytes(), b"", b""]);
}

fn emit_placeholder_removal(key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    emit(&[b"XTRIM", key, b"MAXLEN", b"0"]);
    emit(&[b"XSETID", key, b"0-0"]);
}

/// Emits the commands that add pending entries to a stream that has no entries yet. XCLAIM works only for existing
/// entries, and the real ones may be deleted. So the stream gets placeholders, and is empty again afterwards.
fn emit_pending_entries(
    key: &[u8],
    group_name: &[u8],
    group: &ConsumerGroup,
    entries: &[(StreamId, PendingEntry)],
    emit: &mut impl FnMut(&[&[u8]]),
) {
    // No entry can have the id 0-0, but RESTORE can make this id pending.
    for (id, _) in entries.iter().filter(|(id, _)| !id.is_zero()) {
        emit_placeholder(key, *id, emit);
    }
    // Consumers take turns, so the entries that can share a command often do not follow each other.
    let mut sorted = entries.to_vec();
    sorted.sort_by_key(|(_, pending)| (pending.consumer, pending.delivery_time_ms, pending.delivery_count));
    for alike in sorted.chunk_by(|one, other| one.1 == other.1) {
        let ids: Vec<StreamIdText> = alike.iter().map(|(id, _)| id.to_text()).collect();
        let PendingEntry { consumer, delivery_time_ms, delivery_count } = alike[0].1;
        let (time, count) = (DecimalText::new(delivery_time_ms as i64), DecimalText::new(delivery_count as i64));
        let mut command = vec![&b"XCLAIM"[..], key, group_name, group.consumer_name(consumer), b"0"];
        command.extend(ids.iter().map(StreamIdText::as_bytes));
        command.extend([&b"TIME"[..], time.as_bytes(), b"RETRYCOUNT", count.as_bytes(), b"FORCE", b"JUSTID"]);
        command.extend(alike[0].0.is_zero().then_some(&b"WITHOUTENTRY"[..]));
        emit(&command);
    }
    if !entries.is_empty() {
        emit_placeholder_removal(key, emit);
    }
}

/// Emits the command that sets the times of a consumer in a replay. See `commands/stream/effects.rs`.
pub fn emit_consumer_times(
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
    times: ConsumerTimes,
    emit: &mut impl FnMut(&[&[u8]]),
) {
    let seen = DecimalText::new(times.seen_ms as i64);
    let active = DecimalText::new(times.active_ms.map_or(-1, |time_ms| time_ms as i64));
    let (seen, active) = (seen.as_bytes(), active.as_bytes());
    emit(&[b"XCLAIM", key, group, consumer, b"0", b"0-0", b"TIME", seen, b"RETRYCOUNT", active, b"JUSTID"]);
}

fn emit_stream_entry(item: StreamEntry<'_>, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let id = item.id.to_text();
    let texts: Vec<ElementText<'_>> = item.pairs().flat_map(|(field, value)| [field.text(), value.text()]).collect();
    let mut command: Vec<&[u8]> = vec![b"XADD", key, id.as_bytes()];
    command.extend(texts.iter().map(|text| &text[..]));
    emit(&command);
}

fn emit_stream_counters(entries: &StreamEntries, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let (last_id, deleted_id) = (entries.last_id.to_text(), entries.max_deleted_id.to_text());
    let added = DecimalText::new(entries.entries_added as i64);
    let mut command = vec![&b"XSETID"[..], key, last_id.as_bytes(), b"ENTRIESADDED", added.as_bytes()];
    command.extend([&b"MAXDELETEDID"[..], deleted_id.as_bytes()]);
    emit(&command);
}

/// Returns the commands that rebuild an entry under the name `key` in database `db`. They are propagated when a value
/// is copied or moved to another slot.
pub fn rebuild_effect(entry: EntryRef<'_>, db: DbIndex, key: &[u8]) -> Vec<EffectCommand> {
    let mut commands = Vec::new();
    emit_rebuild_commands(entry, key, |command| commands.push(EffectCommand::new(db, command)));
    commands
}

/// Like [`rebuild_effect`], for an entry that the running command will store. Reserves log space, so it must be called
/// before the command changes anything. Returns no commands if neither a log nor a replica needs effects.
pub fn prepare_rebuild_effect(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    entry: EntryRef<'_>,
    db: DbIndex,
    key: &[u8],
) -> Result<Vec<EffectCommand>, ReplyError> {
    if !cx.keyspace.pending_effects.are_needed() {
        return Ok(Vec::new());
    }
    let commands = rebuild_effect(entry, db, key);
    reserve_log_space(cx, args, commands.iter().map(EffectCommand::log_bytes).sum())?;
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;

    #[test]
    fn consumers_that_take_turns_need_one_claim_each() {
        let mut group = ConsumerGroup::default();
        let consumers = [b"a", b"b"].map(|name| group.find_or_add_consumer(name, 1).0);
        let pending =
            |ms| PendingEntry { consumer: consumers[ms as usize % 2], delivery_time_ms: 7, delivery_count: 1 };
        let entries: Vec<_> = (1..=5).map(|ms| (StreamId::new(ms, 0), pending(ms))).collect();
        let mut commands = Vec::new();
        emit_pending_entries(b"s", b"g", &group, &entries, &mut |command| {
            commands.push(String::from_utf8(command.join(&b' ')).unwrap());
        });
        commands.retain(|command| command.starts_with("XCLAIM"));
        let expected = ["a 0 2-0 4-0", "b 0 1-0 3-0 5-0"];
        assert_eq!(commands, expected.map(|claim| format!("XCLAIM s g {claim} TIME 7 RETRYCOUNT 1 FORCE JUSTID")));
    }

    #[test]
    fn a_rebuilt_large_sorted_set_keeps_the_score_negative_zero() {
        let (mut source, mut copy) = (TestServer::new(), TestServer::new());
        for score in 1..=500 {
            source.run(&format!("ZADD a {score} m{score}"));
        }
        source.run("ZADD a -0 zero");
        source.captured_effects();
        source.run("COPY a b");
        for effect in source.effects() {
            copy.run(&effect);
        }
        copy.expect(&[("ZCARD b", ":501\r\n"), ("ZSCORE b zero", "$2\r\n-0\r\n")]);
    }
}
