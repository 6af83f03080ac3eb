//! Effects of XREADGROUP, XCLAIM and XAUTOCLAIM: the commands that are logged and replicated in their place.
//!
//! The original commands depend on the time and on the existing entries, so a replay could have another result.
//!
//! - A delivered entry becomes XCLAIM with FORCE, which sets the consumer, the delivery time and the delivery count.
//! - A pending entry that was deleted from the stream becomes XACK, because XCLAIM works only for existing entries.

use crate::base::number::DecimalText;
use crate::execution::Cx;
use crate::store::stream::{ConsumerGroup, StreamId, StreamIdText};

/// Maximum number of IDs in one effect.
const IDS_PER_EFFECT_MAX: usize = 500;
/// Maximum bytes that an ID needs in an effect.
const ID_BYTES_MAX: usize = 48;
/// Maximum bytes of an effect without IDs and names.
const EFFECT_BASE_BYTES: usize = 320;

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

impl ConsumerRef<'_> {
    /// Returns the maximum log space in bytes for claiming this number of entries. If `one_each` is true, assumes a
    /// separate logged command for each entry.
    pub fn effect_bytes(&self, entries: usize, one_each: bool) -> usize {
        let effects = if one_each { entries } else { entries / IDS_PER_EFFECT_MAX } + 3;
        let names = self.key.len() + self.group.len() + self.consumer.len();
        entries * ID_BYTES_MAX + effects * (EFFECT_BASE_BYTES + names)
    }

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
        for ids in ids.chunks(IDS_PER_EFFECT_MAX) {
            let ids: Vec<StreamIdText> = ids.iter().map(|id| id.to_text()).collect();
            let mut effect = vec![&b"XACK"[..], self.key, self.group];
            effect.extend(ids.iter().map(StreamIdText::as_bytes));
            cx.keyspace.effect.add(cx.keyspace.db, &effect);
        }
    }

    pub fn add_create_effect(&self, cx: &mut Cx<'_>) {
        let effect = [&b"XGROUP"[..], b"CREATECONSUMER", self.key, self.group, self.consumer];
        cx.keyspace.effect.add_with_key_index(cx.keyspace.db, 2, &effect);
    }

    pub fn add_setid_effect(&self, cx: &mut Cx<'_>, position: GroupPosition) {
        let read = DecimalText::new(position.entries_read.map_or(-1, |read| read as i64));
        let last_id = position.last_id.to_text();
        let effect =
            [&b"XGROUP"[..], b"SETID", self.key, self.group, last_id.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
        cx.keyspace.effect.add_with_key_index(cx.keyspace.db, 2, &effect);
    }
}
