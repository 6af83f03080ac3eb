//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, and the handlers of XCFGSET and XIDMPRECORD.
//!
//! Only a primary decides if a token is a repetition. As in Redis, the effect of XADD has the id `*` for a repeated
//! token, and the new id for a new token. A stream takes its limits from the directives when it first needs them, and an
//! XCFGSET among the effects passes them on.

use super::parse;
use super::write::write_id;
use crate::base::number::DecimalText;
use crate::commands::arguments::parse_integer;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::stream::{COUNT_MAX, ProducerLimits, Producers, Stream, StreamId};
use crate::types::features::Feature;

/// The name of a producer, and its token for one entry.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub producer: &'a [u8],
    pub token: &'a [u8],
}

fn configured_limits(cx: &Cx<'_>) -> ProducerLimits {
    let config = cx.config();
    ProducerLimits { duration_s: config.stream_idmp_duration.into(), records_max: config.stream_idmp_maxsize.into() }
}

fn find_stream<'c>(cx: &'c mut Cx<'_>, key: &[u8]) -> Result<Option<&'c Stream>, ReplyError> {
    Ok(cx.keyspace.collection_for_change(key, ValueType::Stream)?.map(|entry| entry.downcast_large()))
}

fn add_limits_effect(cx: &mut Cx<'_>, key: &[u8], limits: ProducerLimits) {
    let [duration, size] = [limits.duration_s, limits.records_max].map(|limit| DecimalText::new(limit as i64));
    let effect = [b"XCFGSET", key, b"IDMP-DURATION", duration.as_bytes(), b"IDMP-MAXSIZE", size.as_bytes()];
    cx.keyspace.effect.add(cx.keyspace.db, &effect);
}

impl Token<'_> {
    /// Counts a repetition, and replies with the id of the first entry. Returns false if the token is new.
    pub fn reply_if_repeated(self, cx: &mut Cx<'_>, key: &[u8], has_explicit_id: bool) -> Result<bool, ReplyError> {
        cx.engine().check_newer_write(Feature::Redis8Data, cx.session)?;
        let now_ms = cx.keyspace.now_ms();
        let producers = find_stream(cx, key)?.and_then(|stream| stream.producers.as_ref());
        let first_id = producers.and_then(|producers| producers.find(self.producer, self.token, now_ms));
        let is_repeated = if cx.keyspace.is_replay() { !has_explicit_id } else { first_id.is_some() };
        if is_repeated {
            cx.keyspace.edit_stream_state(key, |stream| {
                let Some(producers) = &mut stream.producers else { return (0, ()) };
                producers.duplicates = (producers.duplicates + 1).min(COUNT_MAX);
                (1, ())
            })?;
            write_id(&mut cx.reply, first_id.unwrap_or_default());
        }
        Ok(is_repeated)
    }

    /// Adds the record. `changes` is the number of changes to count. Returns true if the stream had no producers.
    pub fn record(self, cx: &mut Cx<'_>, key: &[u8], id: StreamId, changes: u64) -> Result<bool, ReplyError> {
        let (limits, now_ms) = (configured_limits(cx), cx.keyspace.wall_ms);
        let recorded = cx.keyspace.edit_stream_state(key, |stream| {
            let is_first = stream.producers.is_none();
            let producers = stream.producers.get_or_insert_with(|| Box::new(Producers::new(limits)));
            let old_sweep_ms = producers.next_sweep_ms();
            producers.record(self.producer, self.token, id, now_ms);
            (changes, (is_first, producers.next_sweep_ms().filter(|sweep_ms| Some(*sweep_ms) != old_sweep_ms)))
        })?;
        let (is_first, new_sweep_ms) = recorded.ok_or(ReplyError::NoSuchKey)?;
        if let Some(sweep_ms) = new_sweep_ms {
            cx.keyspace.track_field_expiry(key, sweep_ms);
        }
        cx.engine().on_newer_write(Feature::Redis8Data);
        Ok(is_first)
    }

    /// Adds the effects of [`Token::record`] for a stream that had no producers.
    pub fn add_first_effects(self, cx: &mut Cx<'_>, key: &[u8], id: StreamId) {
        add_limits_effect(cx, key, configured_limits(cx));
        let id = id.to_text();
        cx.keyspace.effect.add(cx.keyspace.db, &[b"XIDMPRECORD", key, self.producer, self.token, id.as_bytes()]);
    }
}

/// XIDMPRECORD key producer token id
pub fn xidmprecord(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, token, id) = (args[1], Token { producer: args[2], token: args[3] }, parse::id(args[4])?);
    if token.producer.is_empty() {
        return Err(ReplyError::new("ERR producer ID must be non-empty"));
    } else if token.token.is_empty() {
        return Err(ReplyError::new("ERR idempotent ID must be non-empty"));
    }
    let (now_ms, is_replay) = (cx.keyspace.now_ms(), cx.keyspace.is_replay());
    let stream = find_stream(cx, key)?.ok_or(ReplyError::NoSuchKey)?;
    match stream.producers.as_ref().and_then(|producers| producers.find(token.producer, token.token, now_ms)) {
        // The XADD before this effect may have trimmed its own entry.
        _ if is_replay => {}
        _ if !stream.entries.contains(id) => return Err(ReplyError::new("ERR No such message in stream")),
        Some(known) if known == id => {
            cx.reply.ok();
            return Ok(());
        }
        Some(_) => return Err(ReplyError::new("ERR IID already exists for this producer with a different stream ID")),
        None => {}
    }
    cx.engine().check_newer_write(Feature::Redis8Data, cx.session)?;
    if token.record(cx, key, id, 1)? {
        token.add_first_effects(cx, key, id);
    }
    cx.reply.ok();
    Ok(())
}

/// XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]
pub fn xcfgset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, configured) = (args[1], configured_limits(cx));
    let producers = find_stream(cx, key)?.ok_or(ReplyError::NoSuchKey)?.producers.as_ref();
    let limits = parse_limits(&args[2..], producers.map_or(configured, |producers| producers.limits()))?;
    cx.engine().check_newer_write(Feature::Redis8Data, cx.session)?;
    let is_change = cx.keyspace.edit_stream_state(key, |stream| {
        let is_change = stream.producers.as_mut().is_none_or(|producers| producers.set_limits(limits));
        stream.producers.get_or_insert_with(|| Box::new(Producers::new(limits)));
        (u64::from(is_change), is_change)
    })?;
    if is_change == Some(true) {
        cx.engine().on_newer_write(Feature::Redis8Data);
        add_limits_effect(cx, key, limits);
    }
    cx.reply.ok();
    Ok(())
}

fn parse_limits(options: &[&[u8]], old: ProducerLimits) -> Result<ProducerLimits, ReplyError> {
    let (mut duration_s, mut records_max) = (None, None);
    for option in options.chunks(2) {
        let [word, value] = option else { return Err(ReplyError::Syntax) };
        let name = String::from_utf8_lossy(word).to_ascii_uppercase();
        let (limit, max, unit) = match name.as_str() {
            "IDMP-DURATION" => (&mut duration_s, ProducerLimits::MAX.duration_s, "seconds"),
            "IDMP-MAXSIZE" => (&mut records_max, ProducerLimits::MAX.records_max, "entries"),
            _ => return Err(ReplyError::Syntax),
        };
        if limit.is_some() {
            return Err(ReplyError::Text(format!("ERR {name} specified multiple times").into()));
        }
        *limit = u64::try_from(parse_integer(value)?).ok().filter(|value| (1..=max).contains(value));
        if limit.is_none() {
            return Err(ReplyError::Text(format!("ERR {name} must be between 1 and {max} {unit}").into()));
        }
    }
    if options.is_empty() {
        return Err(ReplyError::new("ERR At least one parameter must be specified"));
    }
    Ok(ProducerLimits {
        duration_s: duration_s.unwrap_or(old.duration_s),
        records_max: records_max.unwrap_or(old.records_max),
    })
}
