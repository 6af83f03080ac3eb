//! Handlers of XCLAIM and XAUTOCLAIM, which assign pending entries to another consumer.

use super::effects::{ConsumerRef, GroupPosition, TimesChange, times_after_replayed_claim};
use super::parse;
use super::write::{write_entry, write_id};
use crate::base::number::parse_i64;
use crate::engine::messages::notify;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::stream::{
    ClaimOptions, ClaimResult, ConsumerGroup, ConsumerId, ConsumerTimes, Stream, StreamEntries, StreamId,
};
use crate::store::{EntryRef, ValueType};

/// XAUTOCLAIM checks at most `COUNT * ENTRIES_PER_CLAIM` pending entries.
const ENTRIES_PER_CLAIM: usize = 10;
/// Maximum COUNT of XAUTOCLAIM, as in Redis.
const CLAIMS_MAX: i64 = i64::MAX / 16;
const CLAIMS_DEFAULT: usize = 100;

/// Changes by XCLAIM or XAUTOCLAIM. `add_effects` converts these changes to effects.
#[derive(Default)]
struct ClaimEffects {
    times: TimesChange,
    claimed: Vec<(StreamId, u64)>,
    deleted: Vec<StreamId>,
    new_position: Option<GroupPosition>,
    last_id: StreamId,
}

impl ClaimEffects {
    fn change_count(&self) -> u64 {
        let entries = self.claimed.len() + self.deleted.len();
        let count = entries as u64 + u64::from(self.times.creates_consumer()) + u64::from(self.new_position.is_some());
        count.max(u64::from(self.times.is_change()))
    }

    fn add(&mut self, id: StreamId, claimed: ClaimResult) {
        match claimed {
            ClaimResult::Claimed(pending) => self.claimed.push((id, pending.delivery_count)),
            ClaimResult::Deleted => self.deleted.push(id),
            ClaimResult::NotClaimed => {}
        }
    }

    fn add_effects(&self, cx: &mut Cx<'_>, consumer_ref: &ConsumerRef<'_>, time_ms: u64) {
        if self.times.creates_consumer() {
            cx.keyspace.notify(notify::STREAM, "xgroup-createconsumer", consumer_ref.key);
            if self.claimed.is_empty() {
                consumer_ref.add_create_effect(cx);
            }
        }
        if !self.claimed.is_empty() {
            consumer_ref.add_claim_effects(cx, &self.claimed, time_ms, self.last_id);
        } else if let Some(position) = self.new_position {
            consumer_ref.add_setid_effect(cx, position);
        }
        consumer_ref.add_ack_effects(cx, &self.deleted);
        consumer_ref.add_times_effect(cx, self.times, (!self.claimed.is_empty()).then_some(time_ms));
    }
}

/// Returns the consumer that claims the entries. Creates the consumer if it does not exist. Sets its last-seen time to
/// `seen_ms`.
fn claiming_consumer(group: &mut ConsumerGroup, name: &[u8], seen_ms: u64, effects: &mut ClaimEffects) -> ConsumerId {
    effects.times.before = group.consumer_times(name);
    let (consumer, _) = group.find_or_add_consumer(name, seen_ms);
    if let Some(consumer) = group.consumer_mut(consumer) {
        consumer.times.seen_ms = seen_ms;
    }
    consumer
}

fn write_claimed(reply: &mut ReplyWriter<'_>, entries: &StreamEntries, id: StreamId, just_id: bool) {
    match entries.get(id) {
        Some(item) if !just_id => write_entry(reply, &item),
        _ => write_id(reply, id),
    }
}

/// Fails if the key or the group does not exist. `entry` is the stream at `key`.
pub(super) fn check_group(entry: Option<EntryRef<'_>>, key: &[u8], group: &[u8]) -> Result<(), ReplyError> {
    let found = entry.and_then(|entry| entry.downcast_large::<Stream>().group(group));
    found.map(|_| ()).ok_or_else(|| parse::no_group_error(key, group, "'"))
}

fn parse_min_idle(text: &[u8], error: &'static str) -> Result<u64, ReplyError> {
    Ok(u64::try_from(parse_i64(text).ok_or(ReplyError::new(error))?).unwrap_or(0))
}

/// Options of XCLAIM after the IDs.
struct XclaimOptions {
    delivery_time_ms: Option<i64>,
    delivery_count: Option<u64>,
    force: bool,
    just_id: bool,
    last_id: StreamId,
    /// The ids become pending even if the stream has no such entries. Only a replay accepts this option.
    without_entry: bool,
}

impl XclaimOptions {
    fn parse(mut rest: &[&[u8]], now_ms: u64, is_replay: bool) -> Result<XclaimOptions, ReplyError> {
        let mut options = XclaimOptions {
            delivery_time_ms: None,
            delivery_count: None,
            force: false,
            just_id: false,
            last_id: StreamId::MIN,
            without_entry: false,
        };
        let number = |text: &[u8], error| parse_i64(text).ok_or(ReplyError::new(error));
        while let [word, more @ ..] = rest {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            rest = match more {
                more if is("FORCE") => {
                    options.force = true;
                    more
                }
                more if is("JUSTID") => {
                    options.just_id = true;
                    more
                }
                more if is_replay && is("WITHOUTENTRY") => {
                    options.without_entry = true;
                    more
                }
                [value, more @ ..] if is("IDLE") => {
                    let idle_ms = number(value, "ERR Invalid IDLE option argument for XCLAIM")?;
                    options.delivery_time_ms = Some((now_ms as i64).wrapping_sub(idle_ms));
                    more
                }
                [value, more @ ..] if is("TIME") => {
                    options.delivery_time_ms = Some(number(value, "ERR Invalid TIME option argument for XCLAIM")?);
                    more
                }
                [value, more @ ..] if is("RETRYCOUNT") => {
                    let count = number(value, "ERR Invalid RETRYCOUNT option argument for XCLAIM")?;
                    options.delivery_count = u64::try_from(count).ok();
                    more
                }
                [value, more @ ..] if is("LASTID") => {
                    options.last_id = parse::id(value)?;
                    more
                }
                _ => return Err(ReplyError::with_quoted_bytes("ERR Unrecognized XCLAIM option '", word, "'")),
            };
        }
        Ok(options)
    }

    /// Returns the delivery time of the claimed entries. Uses the present time if the given time is in the future,
    /// because the clock of the client may be wrong.
    fn delivery_time_ms(&self, now_ms: u64, is_replay: bool) -> u64 {
        let given =
            self.delivery_time_ms.filter(|time_ms| *time_ms != -1).and_then(|time_ms| u64::try_from(time_ms).ok());
        given.filter(|time_ms| *time_ms <= now_ms || is_replay).unwrap_or(now_ms)
    }

    /// Returns the times of the consumer on the server that wrote this effect. Returns `None` if the effect does not
    /// contain these times.
    fn replayed_times(&self, ids: &[StreamId], effects: &ClaimEffects) -> Option<ConsumerTimes> {
        let time_ms = self.delivery_time_ms.and_then(|time_ms| u64::try_from(time_ms).ok())?;
        match ids {
            [StreamId::MIN] => Some(ConsumerTimes { seen_ms: time_ms, active_ms: self.delivery_count }),
            _ if effects.claimed.is_empty() => None,
            _ => Some(times_after_replayed_claim(effects.times.before, time_ms)),
        }
    }
}

/// XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-ms] [RETRYCOUNT count] [FORCE]
/// [JUSTID] [LASTID last-id]
pub fn xclaim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let consumer_ref = ConsumerRef { key: args[1], group: args[2], consumer: args[3] };
    check_group(cx.keyspace.read_collection(args[1], ValueType::Stream)?, args[1], args[2])?;
    let min_idle_ms = parse_min_idle(args[4], "ERR Invalid min-idle-time argument for XCLAIM")?;
    let ids: Vec<StreamId> = args[5..].iter().map_while(|text| parse::id(text).ok()).collect();
    let (now_ms, is_replay) = (cx.keyspace.wall_ms, cx.keyspace.is_replay());
    let options = XclaimOptions::parse(&args[5 + ids.len()..], now_ms, is_replay)?;

    let claim = ClaimOptions {
        now_ms,
        min_idle_ms,
        delivery_time_ms: options.delivery_time_ms(now_ms, is_replay),
        delivery_count: options.delivery_count,
        just_id: options.just_id,
        force: options.force,
    };
    // The effect that sets the times of a consumer must not remove a pending entry 0-0, which RESTORE can create.
    let only_sets_times = is_replay && !options.force && ids == [StreamId::MIN];
    let (begin, reply) = (cx.reply.len(), &mut cx.reply);
    let work = |entries: &StreamEntries, group: &mut ConsumerGroup| {
        let mut effects = ClaimEffects::default();
        if options.last_id > group.last_id {
            group.last_id = options.last_id;
            effects.new_position = Some(GroupPosition::of(group));
        }
        effects.last_id = group.last_id;
        let consumer = claiming_consumer(group, consumer_ref.consumer, claim.now_ms, &mut effects);
        for id in ids.iter().filter(|_| !only_sets_times) {
            let claimed = match options.without_entry {
                true => group.claim_id(*id, consumer, &claim),
                false => group.claim(entries, *id, consumer, &claim),
            };
            effects.add(*id, claimed);
            if let ClaimResult::Claimed(_) = claimed {
                write_claimed(reply, entries, *id, claim.just_id);
            }
        }
        if is_replay && let Some(times) = options.replayed_times(&ids, &effects) {
            group.set_consumer_times(consumer_ref.consumer, times);
        }
        effects.times.after = group.consumer_times(consumer_ref.consumer);
        effects
    };
    let outcomes = cx.keyspace.edit_stream_state(consumer_ref.key, |stream| {
        let outcomes = stream.update_group(consumer_ref.group, work).unwrap_or_default();
        (outcomes.change_count(), outcomes)
    })?;
    let outcomes = outcomes.unwrap_or_default();
    cx.reply.wrap_in_array(begin, outcomes.claimed.len());
    outcomes.add_effects(cx, &consumer_ref, claim.delivery_time_ms);
    Ok(())
}

/// XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]
pub fn xautoclaim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let consumer_ref = ConsumerRef { key: args[1], group: args[2], consumer: args[3] };
    let min_idle_ms = parse_min_idle(args[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let start = parse::start(args[5])?;
    let (mut count_max, mut just_id) = (CLAIMS_DEFAULT, false);
    let mut rest = &args[6..];
    while let [word, more @ ..] = rest {
        rest = match more {
            [count, more @ ..] if word.eq_ignore_ascii_case(b"COUNT") => {
                let count = parse_i64(count).filter(|count| (1..=CLAIMS_MAX).contains(count));
                count_max = count.ok_or(ReplyError::new("ERR COUNT must be > 0"))? as usize;
                more
            }
            more if word.eq_ignore_ascii_case(b"JUSTID") => {
                just_id = true;
                more
            }
            _ => return Err(ReplyError::Syntax),
        };
    }
    check_group(cx.keyspace.read_collection(args[1], ValueType::Stream)?, args[1], args[2])?;

    let now_ms = cx.keyspace.wall_ms;
    let claim =
        ClaimOptions { now_ms, min_idle_ms, delivery_time_ms: now_ms, delivery_count: None, just_id, force: false };
    cx.reply.array(3);
    let (begin, reply) = (cx.reply.len(), &mut cx.reply);
    let work = |entries: &StreamEntries, group: &mut ConsumerGroup| {
        let mut effects = ClaimEffects { last_id: group.last_id, ..ClaimEffects::default() };
        let consumer = claiming_consumer(group, consumer_ref.consumer, now_ms, &mut effects);
        let most = (count_max.saturating_mul(ENTRIES_PER_CLAIM), count_max);
        let next = group.auto_claim(entries, start, most, consumer, &claim, |id, claimed| {
            effects.add(id, claimed);
            if let ClaimResult::Claimed(_) = claimed {
                write_claimed(reply, entries, id, just_id);
            }
        });
        effects.times.after = group.consumer_times(consumer_ref.consumer);
        (next, effects)
    };
    let claimed = cx.keyspace.edit_stream_state(consumer_ref.key, |stream| {
        let (next, outcomes) = stream.update_group(consumer_ref.group, work).unwrap_or_default();
        (outcomes.change_count(), (next, outcomes))
    })?;
    let (next, outcomes) = claimed.unwrap_or_default();
    cx.reply.wrap_in_array(begin, outcomes.claimed.len());
    cx.reply.insert_bulk(begin, next.unwrap_or_default().to_text().as_bytes());
    cx.reply.array(outcomes.deleted.len());
    outcomes.deleted.iter().for_each(|id| write_id(&mut cx.reply, *id));
    outcomes.add_effects(cx, &consumer_ref, now_ms);
    Ok(())
}
