//! Handlers of XACK and XPENDING.

use super::parse;
use super::write::write_id;
use crate::commands::arguments::parse_integer;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::stream::{ConsumerGroup, Stream, StreamEntries, StreamId};

/// XACK key group id [id ...]
pub fn xack(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name) = (args[1], args[2]);
    let entry = cx.keyspace.read_collection(key, ValueType::Stream)?;
    if entry.and_then(|entry| entry.downcast_large::<Stream>().group(name)).is_none() {
        cx.reply.integer(0);
        return Ok(());
    }
    // Parses all IDs first, so that a wrong ID changes nothing.
    let ids = parse::ids(&args[3..])?;
    let count = cx.keyspace.edit_stream_state(key, |stream| {
        let acknowledge = |_: &StreamEntries, group: &mut ConsumerGroup| {
            ids.iter().filter(|id| group.remove_pending(**id)).count() as u64
        };
        let count = stream.update_group(name, acknowledge).unwrap_or(0);
        (count, count)
    })?;
    cx.reply.integer(count.unwrap_or(0) as i64);
    Ok(())
}

/// Parsed arguments of XPENDING: which pending entries it lists.
struct PendingFilter<'a> {
    min_idle_ms: i64,
    start: StreamId,
    end: StreamId,
    count_max: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> PendingFilter<'a> {
    /// Returns `None` if the call asks only for a summary.
    fn parse(args: &'a [&'a [u8]]) -> Result<Option<PendingFilter<'a>>, ReplyError> {
        let (min_idle_ms, rest) = match &args[3..] {
            [] => return Ok(None),
            [_, _, _, ..] if args.len() > 9 => return Err(ReplyError::Syntax),
            [word, idle, rest @ ..] if args.len() >= 6 && word.eq_ignore_ascii_case(b"IDLE") => {
                (parse_integer(idle)?, rest)
            }
            rest => (0, rest),
        };
        let [start, end, count, rest @ ..] = rest else { return Err(ReplyError::Syntax) };
        let count_max = parse::count(count)?;
        let (start, end) = (parse::start(start)?, parse::end(end)?);
        Ok(Some(PendingFilter { min_idle_ms, start, end, count_max, consumer: rest.first().copied() }))
    }

    fn reply_matches(&self, reply: &mut ReplyWriter<'_>, group: &ConsumerGroup, now_ms: u64) {
        let begin = reply.len();
        let consumer = self.consumer.map(|name| group.find_consumer(name));
        let mut count = 0;
        let mut write = |(id, pending): (StreamId, crate::store::stream::PendingEntry)| {
            let idle_ms = (now_ms as i64).wrapping_sub(pending.delivery_time_ms as i64);
            if self.min_idle_ms != 0 && idle_ms < self.min_idle_ms && !pending.is_released() {
                return true;
            }
            reply.array(4);
            write_id(reply, id);
            reply.bulk(group.consumer_name(pending.consumer));
            reply.integer(if pending.is_released() { -1 } else { idle_ms.max(0) });
            reply.integer(pending.delivery_count as i64);
            count += 1;
            count < self.count_max
        };
        if self.count_max > 0 && self.start <= self.end {
            match consumer {
                None => {
                    group.pending_range(self.start..=self.end).all(&mut write);
                }
                Some(Some(consumer)) => {
                    group.consumer_pending_range(consumer, self.start..=self.end).all(&mut write);
                }
                Some(None) => {}
            }
        }
        reply.wrap_in_array(begin, count);
    }
}

/// XPENDING key group [[IDLE min-idle-time] start end count [consumer]]
pub fn xpending(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = PendingFilter::parse(args)?;
    let (key, name, now_ms) = (args[1], args[2], cx.keyspace.wall_ms);
    let entry = cx.keyspace.read_collection(key, ValueType::Stream)?;
    let group = entry.and_then(|entry| entry.downcast_large::<Stream>().group(name));
    let group = group.ok_or_else(|| parse::no_group_error(key, name, "'"))?;
    match filter {
        Some(wanted) => wanted.reply_matches(&mut cx.reply, group, now_ms),
        None => write_summary(&mut cx.reply, group),
    }
    Ok(())
}

/// Writes the number of pending entries, their first and last ID, and the number of pending entries of each consumer.
fn write_summary(reply: &mut ReplyWriter<'_>, group: &ConsumerGroup) {
    reply.array(4);
    reply.integer(group.pending_count() as i64);
    let mut pending = group.pending_range(..).map(|(id, _)| id);
    let Some(first) = pending.next() else {
        reply.null();
        reply.null();
        return reply.null_array();
    };
    write_id(reply, first);
    write_id(reply, pending.next_back().unwrap_or(first));
    let begin = reply.len();
    let mut count = 0;
    for consumer in group.consumers().filter(|consumer| consumer.pending_count() > 0) {
        reply.array(2);
        reply.bulk(&consumer.name);
        reply.bulk_integer(consumer.pending_count() as i64);
        count += 1;
    }
    reply.wrap_in_array(begin, count);
}
