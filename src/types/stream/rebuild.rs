//! The commands that rebuild the groups, entries and counters of a stream.

use crate::base::number::DecimalText;
use crate::store::listpack::ElementText;
use crate::store::stream::{
    ConsumerGroup, ConsumerTimes, GroupPart, PendingEntry, StreamEntries, StreamEntry, StreamId, StreamIdText,
};

/// Emits the commands for parts of a group. The consumers come last, because claims change their times.
pub(super) fn emit_group_parts(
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

pub(super) fn emit_stream_entry(item: StreamEntry<'_>, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let id = item.id.to_text();
    let texts: Vec<ElementText<'_>> = item.pairs().flat_map(|(field, value)| [field.text(), value.text()]).collect();
    let mut command: Vec<&[u8]> = vec![b"XADD", key, id.as_bytes()];
    command.extend(texts.iter().map(|text| &text[..]));
    emit(&command);
}

pub(super) fn emit_stream_counters(entries: &StreamEntries, key: &[u8], emit: &mut impl FnMut(&[&[u8]])) {
    let (last_id, deleted_id) = (entries.last_id.to_text(), entries.max_deleted_id.to_text());
    let added = DecimalText::new(entries.entries_added as i64);
    let mut command = vec![&b"XSETID"[..], key, last_id.as_bytes(), b"ENTRIESADDED", added.as_bytes()];
    command.extend([&b"MAXDELETEDID"[..], deleted_id.as_bytes()]);
    emit(&command);
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
