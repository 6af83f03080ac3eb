//! Handlers of XREAD and XREADGROUP. They read several streams and can wait for new entries.

use super::effects::{ConsumerRef, GroupPosition, TimesChange};
use super::parse;
use super::write::{write_claimed_entry, write_entries, write_entry, write_id};
use crate::base::clock;
use crate::base::number::parse_i64;
use crate::engine::messages::notify;
use crate::execution::blocking::{BlockRequest, deadline_from_ms};
use crate::execution::context::BlockMode;
use crate::execution::keys::{self, KeyRef, KeyRefs};
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::stream::{
    ClaimOptions, ClaimResult, ConsumerGroup, ConsumerId, Stream, StreamEntries, StreamEntry, StreamId,
};

const MEANINGLESS_ID: [&str; 3] = [
    "ERR The ",
    " ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a \
     proper ID, or use the > ID to get new messages. The ",
    " ID would just return an empty result set.",
];

/// Shortest time after which a blocked XREADGROUP CLAIM looks for idle entries again.
const CLAIM_RETRY_MS_MIN: u64 = 100;

/// Option BLOCK.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockTimeout {
    None,
    Until(u64),
    Forever,
}

/// Parsed arguments of a call.
struct XreadRequest<'a> {
    group: Option<(&'a [u8], &'a [u8])>,
    no_ack: bool,
    /// Option CLAIM: the minimum idle time of the pending entries that come before the new ones.
    claim_idle_ms: Option<u64>,
    /// Maximum number of entries for each stream. 0 means no limit.
    count_max: usize,
    block_timeout: BlockTimeout,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

/// Position at which reading a stream starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadStart {
    After(StreamId),
    /// After the last entry that the group has read.
    NewForGroup,
    /// The key got another type while the client was blocked, so nothing is read.
    StreamDeleted,
}

impl<'a> XreadRequest<'a> {
    fn parse(cx: &Cx<'_>, args: &'a [&'a [u8]], is_group_read: bool) -> Result<XreadRequest<'a>, ReplyError> {
        let mut request = XreadRequest {
            group: None,
            no_ack: false,
            claim_idle_ms: None,
            count_max: 0,
            block_timeout: BlockTimeout::None,
            keys: &[],
            ids: &[],
        };
        let mut rest = &args[1..];
        loop {
            let [word, more @ ..] = rest else { return Err(ReplyError::Syntax) };
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            rest = match more {
                [timeout, rest @ ..] if is("BLOCK") => {
                    let deadline_ms = deadline_from_ms(clock::steady_ms(), timeout)?;
                    request.block_timeout = deadline_ms.map_or(BlockTimeout::Forever, BlockTimeout::Until);
                    rest
                }
                [idle, rest @ ..] if is("CLAIM") => {
                    if !is_group_read {
                        return Err(ReplyError::new(
                            "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.",
                        ));
                    }
                    request.claim_idle_ms = Some(parse_claim_idle(idle)?);
                    rest
                }
                [count, rest @ ..] if is("COUNT") => {
                    request.count_max = parse::count(count)?;
                    rest
                }
                [_, ..] if is("STREAMS") => {
                    if more.len() % 2 == 1 {
                        let name = &cx.command.full_name;
                        let ids = if is_group_read { "an ID or '>'" } else { "an ID, '+', or '$'" };
                        let text = format!(
                            "ERR Unbalanced '{name}' list of streams: for each stream key {ids} must be specified."
                        );
                        return Err(ReplyError::Text(text.into()));
                    }
                    (request.keys, request.ids) = more.split_at(more.len() / 2);
                    break;
                }
                [group, consumer, rest @ ..] if is("GROUP") => {
                    if !is_group_read {
                        return Err(ReplyError::new(
                            "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
                        ));
                    }
                    request.group = Some((group, consumer));
                    rest
                }
                rest if is("NOACK") => {
                    if !is_group_read {
                        return Err(ReplyError::new(
                            "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
                        ));
                    }
                    request.no_ack = true;
                    rest
                }
                _ => return Err(ReplyError::Syntax),
            };
        }
        if is_group_read && request.group.is_none() {
            return Err(ReplyError::new("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(request)
    }

    /// Returns the start for each stream. Checks all arguments before a stream is read.
    fn starts(&self, cx: &mut Cx<'_>) -> Result<Vec<ReadStart>, ReplyError> {
        self.keys.iter().zip(self.ids).map(|(key, id)| self.start(cx, key, id)).collect()
    }

    fn start(&self, cx: &mut Cx<'_>, key: &[u8], id: &[u8]) -> Result<ReadStart, ReplyError> {
        let is_retry = cx.block_mode == BlockMode::Retry;
        let entry = match cx.keyspace.read_collection(key, ValueType::Stream) {
            Err(ReplyError::WrongType) if is_retry && self.group.is_none() => return Ok(ReadStart::StreamDeleted),
            entry => entry?,
        };
        let stream = entry.map(|entry| entry.downcast_large::<Stream>());
        if let Some((group, _)) = self.group
            && stream.and_then(|stream| stream.group(group)).is_none()
        {
            return Err(parse::no_group_error(key, group, "' in XREADGROUP with GROUP option"));
        }
        let entries = stream.map(|stream| &stream.entries);
        Ok(match id {
            b"$" | b"+" if self.group.is_some() => {
                let sign = std::str::from_utf8(id).unwrap_or_default();
                return Err(ReplyError::Text(MEANINGLESS_ID.join(sign).into()));
            }
            b"$" => ReadStart::After(entries.map_or(StreamId::MIN, |entries| entries.last_id)),
            b"+" => {
                let before_last = |entries: &StreamEntries| match entries.last_entry_id() {
                    Some(last) => last.previous().unwrap_or_default(),
                    None => entries.last_id,
                };
                ReadStart::After(entries.map_or(StreamId::MIN, before_last))
            }
            b">" if self.group.is_some() => ReadStart::NewForGroup,
            b">" => {
                return Err(ReplyError::new(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> \
                     option.",
                ));
            }
            _ => ReadStart::After(parse::id(id)?),
        })
    }

    fn limit(&self) -> usize {
        if self.count_max == 0 { usize::MAX } else { self.count_max }
    }

    /// Blocks the client, or replies with null if there is no option BLOCK. `claimable_ms` is the Unix time at which
    /// CLAIM can find an entry.
    fn block_or_reply_null(
        &self,
        cx: &mut Cx<'_>,
        args: &[&[u8]],
        starts: &[ReadStart],
        claimable_ms: Option<u64>,
    ) -> CommandResult {
        let deadline_ms = match self.block_timeout {
            BlockTimeout::None => {
                cx.reply.null_array();
                return Ok(());
            }
            BlockTimeout::Until(deadline_ms) => Some(deadline_ms),
            BlockTimeout::Forever => None,
        };
        // Replace `$` and `+` by the current start IDs. The command runs again when the client is unblocked, and by
        // then these symbols would mean later IDs.
        let mut call = args.to_vec();
        let texts: Vec<_> = starts
            .iter()
            .map(|from| match from {
                ReadStart::After(id) => Some(id.to_text()),
                ReadStart::NewForGroup | ReadStart::StreamDeleted => None,
            })
            .collect();
        let first = args.len() - self.ids.len();
        for (argument, text) in call[first..].iter_mut().zip(&texts) {
            if let Some(text) = text.as_ref().filter(|_| matches!(*argument, b"$" | b"+")) {
                *argument = text.as_bytes();
            }
        }
        let unblock_on_nokey = self.group.is_some();
        let retry_in_ms =
            claimable_ms.map(|time_ms| time_ms.saturating_sub(cx.keyspace.wall_ms).max(CLAIM_RETRY_MS_MIN));
        cx.block_on_keys(&BlockRequest {
            retry_args: &call,
            keys: self.keys,
            value_type: ValueType::Stream,
            unblock_on_nokey,
            deadline_ms,
        })?;
        if let Some(delay_ms) = retry_in_ms {
            cx.retry_blocked_after(delay_ms);
        }
        Ok(())
    }
}

fn parse_claim_idle(text: &[u8]) -> Result<u64, ReplyError> {
    let idle_ms = parse_i64(text).ok_or(ReplyError::new("ERR min-idle-time is not an integer or out of range"))?;
    u64::try_from(idle_ms).map_err(|_| ReplyError::new("ERR min-idle-time must be a positive integer"))
}

/// Finds the keys of XREAD and XREADGROUP: the first half of the arguments after STREAMS. Skips the values of other
/// options, because a group can also have the name STREAMS.
pub fn find_xread_keys(args: &[&[u8]], out: &mut KeyRefs) {
    let mut at = 1;
    while let Some(word) = args.get(at) {
        at += match &word.to_ascii_uppercase()[..] {
            b"STREAMS" => {
                let keys = at + 1..at + 1 + (args.len() - at - 1) / 2;
                let flags = keys::RO | keys::ACCESS;
                out.extend(keys.map(|index| KeyRef { index: index as u32, flags }));
                return;
            }
            b"GROUP" => 3,
            b"BLOCK" | b"COUNT" | b"CLAIM" => 2,
            _ => 1,
        };
    }
}

/// XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]
pub fn xread(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let request = XreadRequest::parse(cx, args, false)?;
    let starts = request.starts(cx)?;
    let (begin, mut stream_count) = (cx.reply.len(), 0);
    for ((key, id), from) in request.keys.iter().zip(request.ids).zip(&starts) {
        if cx.reply.must_stop(usize::MAX) {
            break;
        }
        let ReadStart::After(after) = *from else { continue };
        let Some(entry) = cx.keyspace.peek(key) else { continue };
        let entries = &entry.load()?.downcast_large::<Stream>().entries;
        let Some(start) = after.next().filter(|start| entries.last_id >= *start) else { continue };
        // `+` returns only the last entry, so COUNT has no effect.
        let most = if request.count_max == 0 || *id == b"+" { usize::MAX } else { request.count_max };
        let mut items = entries.range(start, StreamId::MAX).take(most).peekable();
        if items.peek().is_some() {
            begin_stream(&mut cx.reply, key);
            write_entries(&mut cx.reply, items);
            stream_count += 1;
        }
    }
    if stream_count == 0 {
        return request.block_or_reply_null(cx, args, &starts, None);
    }
    end_streams(&mut cx.reply, begin, stream_count);
    Ok(())
}

fn begin_stream(reply: &mut ReplyWriter<'_>, key: &[u8]) {
    if reply.protocol == Protocol::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
}

fn end_streams(reply: &mut ReplyWriter<'_>, begin: usize, served: usize) {
    match reply.protocol {
        Protocol::Resp2 => reply.wrap_in_array(begin, served),
        Protocol::Resp3 => reply.wrap_in_map(begin, served),
    }
}

/// Result of reading a stream for a group.
#[derive(Default)]
struct GroupReadResult {
    has_entries: bool,
    times: TimesChange,
    /// Pending entries of the consumer that were returned, each with its number of deliveries.
    claimed: Vec<(StreamId, u64)>,
    /// New position of the group, if it has changed.
    new_position: Option<GroupPosition>,
    /// If CLAIM has found nothing: the earliest Unix time at which it can find an entry.
    claimable_ms: Option<u64>,
}

/// XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK]
/// STREAMS key [key ...] id [id ...]
pub fn xreadgroup(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let request = XreadRequest::parse(cx, args, true)?;
    let Some((group, consumer)) = request.group else { return Err(ReplyError::Syntax) };
    let starts = request.starts(cx)?;
    let (begin, mut stream_count, mut claimable_ms) = (cx.reply.len(), 0, None);
    for (key, from) in request.keys.iter().zip(&starts) {
        if cx.reply.must_stop(usize::MAX) {
            break;
        }
        let consumer_ref = ConsumerRef { key, group, consumer };
        let result = read_for_group(cx, &request, &consumer_ref, *from)?;
        stream_count += usize::from(result.has_entries);
        claimable_ms = claimable_ms.into_iter().chain(result.claimable_ms).min();
        if result.times.creates_consumer() {
            cx.keyspace.notify(notify::STREAM, "xgroup-createconsumer", key);
            if result.claimed.is_empty() {
                consumer_ref.add_create_effect(cx);
            }
        }
        let delivery_time_ms = (!result.claimed.is_empty()).then_some(cx.keyspace.wall_ms);
        if let Some(now_ms) = delivery_time_ms {
            let last_id = result.new_position.map_or(StreamId::MIN, |position| position.last_id);
            consumer_ref.add_claim_effects(cx, &result.claimed, now_ms, last_id);
        }
        if let Some(position) = result.new_position {
            consumer_ref.add_setid_effect(cx, position);
        }
        consumer_ref.add_times_effect(cx, result.times, delivery_time_ms);
    }
    if stream_count == 0 {
        return request.block_or_reply_null(cx, args, &starts, claimable_ms);
    }
    end_streams(&mut cx.reply, begin, stream_count);
    Ok(())
}

/// Reads one stream for a group and writes its entries to the reply.
fn read_for_group(
    cx: &mut Cx<'_>,
    request: &XreadRequest<'_>,
    consumer_ref: &ConsumerRef<'_>,
    from: ReadStart,
) -> Result<GroupReadResult, ReplyError> {
    let (reply, now_ms, is_retry) = (&mut cx.reply, cx.keyspace.wall_ms, cx.block_mode == BlockMode::Retry);
    let work = |entries: &StreamEntries, group: &mut ConsumerGroup| {
        let times = TimesChange { before: group.consumer_times(consumer_ref.consumer), after: None };
        let (consumer, _) = group.find_or_add_consumer(consumer_ref.consumer, now_ms);
        let (begin, before) = (reply.len(), group.last_id);
        begin_stream(reply, consumer_ref.key);
        let list = reply.len();
        let mut result = GroupReadResult { has_entries: true, times, ..GroupReadResult::default() };
        let count = match from {
            ReadStart::NewForGroup => {
                if let Some(idle_ms) = request.claim_idle_ms {
                    let ids = group.idle_entries(entries, now_ms.checked_sub(idle_ms), request.limit());
                    result.claimed = claim_entries(reply, entries, group, consumer, ids, now_ms);
                }
                let emit = |item: &StreamEntry<'_>| match request.claim_idle_ms {
                    Some(_) => write_claimed_entry(reply, item, 0, 0),
                    None => write_entry(reply, item),
                };
                let ids = match request.limit() - result.claimed.len() {
                    0 => Vec::new(),
                    left => group.read_new(entries, consumer, left, request.no_ack, now_ms, emit),
                };
                let count = result.claimed.len() + ids.len();
                result.has_entries = count > 0;
                if group.last_id != before {
                    result.new_position = Some(GroupPosition::of(group));
                }
                if !request.no_ack {
                    result.claimed.extend(ids.into_iter().map(|id| (id, 1)));
                }
                if let Some(idle_ms) = request.claim_idle_ms.filter(|_| count == 0) {
                    // Another consumer can get an entry at any time from now on.
                    result.claimable_ms = Some(group.earliest_delivery_ms(entries).unwrap_or(now_ms) + idle_ms);
                }
                count
            }
            ReadStart::After(after) => {
                let (count, again) =
                    group.read_pending(entries, consumer, after, request.count_max, now_ms, |id, item| match item {
                        Some(item) => write_entry(reply, item),
                        None => {
                            reply.array(2);
                            write_id(reply, id);
                            reply.null_array();
                        }
                    });
                result.claimed = again.into_iter().map(|(id, pending)| (id, pending.delivery_count)).collect();
                count
            }
            ReadStart::StreamDeleted => 0,
        };
        match result.has_entries {
            true => reply.wrap_in_array(list, count),
            false => reply.truncate(begin),
        }
        // Keep `seen_ms` if a blocked client tries again and gets no entries, because it has sent no new command.
        // Otherwise each XADD would log an effect for each waiting consumer.
        if let Some(consumer) = group.consumer_mut(consumer) {
            if result.has_entries || !is_retry {
                consumer.times.seen_ms = now_ms;
            }
            result.times.after = Some(consumer.times);
        }
        result
    };
    let given = cx.keyspace.edit_stream_state(consumer_ref.key, |stream| {
        let given = stream.update_group(consumer_ref.group, work).unwrap_or_default();
        let changes = given.claimed.len() as u64
            + u64::from(given.times.creates_consumer())
            + u64::from(given.new_position.is_some());
        (changes.max(u64::from(given.times.is_change())), given)
    })?;
    given.ok_or(ReplyError::NoSuchKey)
}

/// Gives existing pending entries to a consumer, and writes them to the reply. Returns their numbers of deliveries.
fn claim_entries(
    reply: &mut ReplyWriter<'_>,
    entries: &StreamEntries,
    group: &mut ConsumerGroup,
    consumer: ConsumerId,
    ids: Vec<StreamId>,
    now_ms: u64,
) -> Vec<(StreamId, u64)> {
    let options = ClaimOptions {
        now_ms,
        min_idle_ms: 0,
        delivery_time_ms: now_ms,
        delivery_count: None,
        just_id: false,
        force: false,
    };
    let claim = |id| {
        let (entry, old) = entries.get(id).zip(group.pending(id)).expect("the entry exists and is pending");
        write_claimed_entry(reply, &entry, now_ms - old.delivery_time_ms, old.delivery_count);
        let ClaimResult::Claimed(new) = group.claim_id(id, consumer, &options) else { unreachable!("it is pending") };
        (id, new.delivery_count)
    };
    ids.into_iter().map(claim).collect()
}
