//! Effects of XREADGROUP, XCLAIM and XAUTOCLAIM: the commands that are logged and replicated in their place.
//!
//! The original commands depend on the time and on the existing entries, so a replay could have another result.
//!
//! - A delivered entry becomes XCLAIM with FORCE, which sets the consumer, the delivery time and the delivery count.
//! - A pending entry that was deleted from the stream becomes XACK, because XCLAIM works only for existing entries.
//! - A replay takes the times of a consumer from the delivery time in such an XCLAIM. If the real times differ, another
//!   XCLAIM sets them: `XCLAIM key group consumer 0 0-0 TIME seen RETRYCOUNT active JUSTID`. No entry has the ID 0-0,
//!   so Redis accepts this command and claims nothing.

use crate::base::number::DecimalText;
use crate::execution::Cx;
use crate::store::stream::{ConsumerGroup, ConsumerTimes, StreamId, StreamIdText};
use crate::types::stream::emit_consumer_times;

/// Maximum number of IDs in one effect.
const IDS_PER_EFFECT_MAX: usize = 500;

/// Names of a consumer, its group and its key.
#[derive(Clone, Copy)]
pub struct ConsumerRef<'a> {
    pub key: &'a [u8],
    pub group: &'a [u8],
    pub consumer: &'a [u8],
}

/// Position up to which a group has read.
#[derive(Clone, Copy)]
pub struct GroupPosition {
    pub last_id: StreamId,
    pub entries_read: Option<u64>,
}

impl GroupPosition {
    pub fn of(group: &ConsumerGroup) -> GroupPosition {
        GroupPosition { last_id: group.last_id, entries_read: group.entries_read }
    }
}

/// The times of a consumer before and after a command. `None` if the consumer does not exist.
#[derive(Clone, Copy, Default)]
pub struct TimesChange {
    pub before: Option<ConsumerTimes>,
    pub after: Option<ConsumerTimes>,
}

impl TimesChange {
    pub fn is_change(self) -> bool {
        self.before != self.after
    }

    pub fn creates_consumer(self) -> bool {
        self.before.is_none() && self.after.is_some()
    }
}

/// Returns the times of a consumer after the replay of an XCLAIM that gave it entries with this delivery time.
pub fn times_after_replayed_claim(before: Option<ConsumerTimes>, delivery_time_ms: u64) -> ConsumerTimes {
    let seen_ms = before.map_or(0, |before| before.seen_ms).max(delivery_time_ms);
    ConsumerTimes { seen_ms, active_ms: Some(seen_ms) }
}

/// Adds effects that consist of `head` and some of the ids.
pub fn add_id_effects(cx: &mut Cx<'_>, head: &[&[u8]], ids: &[StreamId]) {
    for ids in ids.chunks(IDS_PER_EFFECT_MAX) {
        let ids: Vec<StreamIdText> = ids.iter().map(|id| id.to_text()).collect();
        let mut effect = head.to_vec();
        effect.extend(ids.iter().map(StreamIdText::as_bytes));
        cx.keyspace.effect.add(cx.keyspace.db, &effect);
    }
}

impl ConsumerRef<'_> {
    /// Adds the effects that assign entries to the consumer. `claims` has the ID and the number of deliveries of each
    /// entry. `time_ms` is the delivery time of all entries. `last_id` is the LASTID argument of XCLAIM.
    pub fn add_claim_effects(&self, cx: &mut Cx<'_>, claims: &[(StreamId, u64)], time_ms: u64, last_id: StreamId) {
        let (time, last_id) = (DecimalText::new(time_ms as i64), last_id.to_text());
        for chunk in claims.chunk_by(|one, other| one.1 == other.1).flat_map(|alike| alike.chunks(IDS_PER_EFFECT_MAX)) {
            let ids: Vec<StreamIdText> = chunk.iter().map(|(id, _)| id.to_text()).collect();
            let count = DecimalText::new(chunk[0].1 as i64);
            let mut effect = vec![&b"XCLAIM"[..], self.key, self.group, self.consumer, b"0"];
            effect.extend(ids.iter().map(StreamIdText::as_bytes));
            effect.extend([&b"TIME"[..], time.as_bytes(), b"RETRYCOUNT", count.as_bytes()]);
            effect.extend([&b"FORCE"[..], b"JUSTID", b"LASTID", last_id.as_bytes()]);
            cx.keyspace.effect.add(cx.keyspace.db, &effect);
        }
    }

    /// Adds the effects that remove entries from the pending entries of the group.
    pub fn add_ack_effects(&self, cx: &mut Cx<'_>, ids: &[StreamId]) {
        add_id_effects(cx, &[b"XACK", self.key, self.group], ids);
    }

    pub fn add_create_effect(&self, cx: &mut Cx<'_>) {
        let effect = [&b"XGROUP"[..], b"CREATECONSUMER", self.key, self.group, self.consumer];
        cx.keyspace.effect.add_with_key_index(cx.keyspace.db, 2, &effect);
    }

    /// Adds the effect that sets the times of the consumer, unless the other effects already result in these times.
    /// Must be called after the effects of the claims are added. `delivery_time_ms` is the time in those effects, or
    /// `None` if there are none.
    pub fn add_times_effect(&self, cx: &mut Cx<'_>, change: TimesChange, delivery_time_ms: Option<u64>) {
        let replayed = delivery_time_ms.map(|time_ms| times_after_replayed_claim(change.before, time_ms));
        let Some(times) = change.after.filter(|after| Some(*after) != replayed.or(change.before)) else { return };
        emit_consumer_times(self.key, self.group, self.consumer, times, &mut |effect| {
            cx.keyspace.effect.add(cx.keyspace.db, effect);
        });
    }

    pub fn add_setid_effect(&self, cx: &mut Cx<'_>, position: GroupPosition) {
        let read = DecimalText::new(position.entries_read.map_or(-1, |read| read as i64));
        let last_id = position.last_id.to_text();
        let effect =
            [&b"XGROUP"[..], b"SETID", self.key, self.group, last_id.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
        cx.keyspace.effect.add_with_key_index(cx.keyspace.db, 2, &effect);
    }
}
