//! Functions that write stream entries and IDs to a reply.

use crate::resp::ReplyWriter;
use crate::store::stream::{StreamEntry, StreamId};

pub fn write_id(reply: &mut ReplyWriter<'_>, id: StreamId) {
    reply.bulk(id.to_text().as_bytes());
}

/// Writes an entry: its ID, and an array with its fields and values.
pub fn write_entry(reply: &mut ReplyWriter<'_>, item: &StreamEntry<'_>) {
    reply.array(2);
    write_id_and_fields(reply, item);
}

/// Writes an entry for XREADGROUP CLAIM: also the time since its last delivery, and its number of earlier deliveries.
pub fn write_claimed_entry(reply: &mut ReplyWriter<'_>, item: &StreamEntry<'_>, idle_ms: u64, deliveries: u64) {
    reply.array(4);
    write_id_and_fields(reply, item);
    reply.integer(idle_ms as i64);
    reply.integer(deliveries as i64);
}

#[inline]
fn write_id_and_fields(reply: &mut ReplyWriter<'_>, item: &StreamEntry<'_>) {
    write_id(reply, item.id);
    reply.array(2 * item.field_count);
    for (field, value) in item.pairs() {
        reply.bulk(&field.text());
        reply.bulk(&value.text());
    }
}

/// Writes an array of entries.
pub fn write_entries<'a>(reply: &mut ReplyWriter<'_>, items: impl Iterator<Item = StreamEntry<'a>>) {
    let (start, mut count) = (reply.len(), 0);
    for item in items {
        write_entry(reply, &item);
        count += 1;
    }
    reply.wrap_in_array(start, count);
}
