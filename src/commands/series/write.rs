//! Adds samples.

use std::collections::BTreeSet;

use cairn_series::{Added, DuplicatePolicy, Sample, Series};

use super::copies::{flag_imported_series, is_accepted, note_other_series_result, note_refused_sample, write_error};
use super::define::{create_for_sample, default_policy};
use super::labels::{ON_DUPLICATE, TIMESTAMP, WriteWords};
use super::links::{self, Links};
use super::operation::Operation;
use super::options::{parse_policy, parse_timestamp, parse_value};
use super::{WRONG_TYPE, find, peek, wrong_arity};
use crate::base::double::parse_double;
use crate::base::number::{DecimalText, parse_i64};
use crate::commands::redis_copies::note_key_like_option;
use crate::config::special_values::KeyspaceEvents;
use crate::execution::effects::add_replica_command;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::series::series_mut;
use crate::types::features::Feature;

const NO_SERIES: ReplyError = ReplyError::new("ERR TSDB: the key is not a TSDB key");

fn parse_sample(timestamp: &[u8], value: &[u8], now_ms: u64) -> Result<Sample, ReplyError> {
    let value = parse_value(value).ok_or(ReplyError::new("ERR TSDB: invalid value"))?;
    Ok(Sample { timestamp: parse_timestamp(timestamp, now_ms)?, value })
}

/// Locks the destinations that these keys and timestamps can change.
fn prepare<'k>(cx: &mut Cx<'_>, samples: impl Iterator<Item = (&'k [u8], u64)>) -> CommandResult {
    let mut locked = BTreeSet::new();
    for (key, timestamp) in samples {
        if !locked.contains(key) && peek(cx, key)?.is_some_and(|series| series.may_change_destinations(timestamp)) {
            locked.insert(key);
            Links::lock_valid(cx, key)?;
        }
    }
    Ok(())
}

/// Adds a sample after [`prepare`]. If IGNORE has dropped it, returns the timestamp for the reply.
fn store(cx: &mut Cx<'_>, key: &[u8], sample: Sample, policy: DuplicatePolicy) -> Result<Option<u64>, ReplyError> {
    let outcome = Operation::Add(sample, policy).run(cx, key)?;
    links::apply_results(cx, key, outcome.rules).map(|()| outcome.ignored)
}

#[inline]
fn policy_of(series: &Series, options: WriteWords<'_>) -> Result<Option<DuplicatePolicy>, ReplyError> {
    let given = options.own_argument().map(parse_policy).transpose()?;
    Ok(given.or(series.settings().duplicate_policy))
}

/// TS.ADD key timestamp value [option ...]
pub fn add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, sample) = (args[1], parse_sample(args[2], args[3], cx.keyspace.wall_ms)?);
    let options = WriteWords::new(cx, &args[4..], Some(ON_DUPLICATE));
    let ignored = match add_within_buckets(cx, key, sample, options)? {
        // Usually, the command itself is its effect.
        Attempt::Stored(policy) => {
            note_key_like_option(cx, key, &["ON_DUPLICATE"]);
            if options.mentions_own_option() && options.is_misread_by_redis() {
                let timestamp = DecimalText::new(sample.timestamp as i64);
                let effect = [b"TS.ADD", key, timestamp.as_bytes(), args[3], b"ON_DUPLICATE", policy.name().as_bytes()];
                cx.keyspace.effect.set(cx.keyspace.db, &effect);
            } else if args[2] == b"*" {
                cx.keyspace.effect.replace_argument(2, DecimalText::new(sample.timestamp as i64).as_bytes());
            }
            None
        }
        Attempt::Ignored { newest_timestamp } => Some(newest_timestamp),
        Attempt::Unhandled => add_with_links(cx, args, options, sample)?,
    };
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.add", key);
    cx.reply.unsigned(ignored.unwrap_or(sample.timestamp));
    Ok(())
}

/// The result of [`add_within_buckets`].
enum Attempt {
    Stored(DuplicatePolicy),
    Ignored {
        newest_timestamp: u64,
    },
    /// Nothing has changed, because the key is missing, the sample is refused, or the configuration or another key
    /// matters.
    Unhandled,
}

/// Handles the usual sample with one lookup. The caller gives the log and the replicas its effect.
#[inline(always)]
fn add_within_buckets(
    cx: &mut Cx<'_>,
    key: &[u8],
    sample: Sample,
    options: WriteWords<'_>,
) -> Result<Attempt, ReplyError> {
    let mut may_differ_in_redis = false;
    let edited = cx.keyspace.edit(key, ValueType::TimeSeries, |entry| {
        let series = series_mut(entry);
        let policy = match policy_of(series, options) {
            Ok(Some(policy)) if !series.may_change_destinations(sample.timestamp) => policy,
            _ => return (0, Attempt::Unhandled),
        };
        match series.write_and_trim(key, |series| series.add(sample, policy)) {
            Ok(Added::Stored(results)) => {
                assert!(results.changes.is_empty(), "no rule has left its bucket");
                may_differ_in_redis = results.may_differ_in_redis;
                (1, Attempt::Stored(policy))
            }
            Ok(Added::Ignored { newest_timestamp }) => (0, Attempt::Ignored { newest_timestamp }),
            Err(_) => (0, Attempt::Unhandled),
        }
    });
    let attempt = edited.map_err(|error| error.if_wrong_type(NO_SERIES))?.unwrap_or(Attempt::Unhandled);
    if may_differ_in_redis {
        note_other_series_result(cx, key);
    }
    if let Attempt::Stored(_) = attempt {
        cx.engine().on_newer_write(Feature::TimeSeries);
    }
    Ok(attempt)
}

fn add_with_links(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    options: WriteWords<'_>,
    sample: Sample,
) -> Result<Option<u64>, ReplyError> {
    let key = args[1];
    let policy = if let Some(series) = peek(cx, key)? {
        let policy = policy_of(series, options)?.unwrap_or_else(|| cx.write_defaults(default_policy));
        prepare(cx, [(key, sample.timestamp)].into_iter())?;
        policy
    } else {
        create_for_sample(cx, args, options)?;
        DuplicatePolicy::Block
    };
    let ignored = store(cx, key, sample, policy)?;
    if ignored.is_none() {
        replicate_sample(cx, key, sample.timestamp, args[3], policy);
    }
    Ok(ignored)
}

fn replicate_sample(cx: &mut Cx<'_>, key: &[u8], timestamp: u64, value: &[u8], policy: DuplicatePolicy) {
    note_key_like_option(cx, key, &["ON_DUPLICATE"]);
    let timestamp = DecimalText::new(timestamp as i64);
    add_replica_command(cx, &[b"TS.ADD", key, timestamp.as_bytes(), value, b"ON_DUPLICATE", policy.name().as_bytes()]);
}

/// TS.MADD key timestamp value [key timestamp value ...]
pub fn madd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (triples, []) = args[1..].as_chunks::<3>() else { return Err(wrong_arity(args)) };
    let now_ms = cx.keyspace.wall_ms;
    prepare(cx, triples.iter().filter_map(|[key, time, _]| Some((*key, parse_timestamp(time, now_ms).ok()?))))?;
    cx.reply.array(triples.len());
    let (now, mut command) = (DecimalText::new(now_ms as i64), vec![args[0]]);
    for &[key, timestamp, value] in triples {
        let triple = [key, if timestamp == b"*" { now.as_bytes() } else { timestamp }, value];
        match add_to_existing(cx, triple, &mut command) {
            Ok(timestamp) => cx.reply.unsigned(timestamp),
            Err(error) => {
                note_refused_sample(cx, &error);
                cx.reply.error(&error);
            }
        }
    }
    replicate_samples(cx, &mut command);
    Ok(())
}

/// Sends a TS.MADD unless it is empty, and removes its samples.
fn replicate_samples(cx: &mut Cx<'_>, command: &mut Vec<&[u8]>) {
    if command.len() > 1 {
        add_replica_command(cx, command);
        command.truncate(1);
    }
}

/// Returns the timestamp for the reply. `command` is the TS.MADD for the replicas.
fn add_to_existing<'a>(cx: &mut Cx<'_>, triple: [&'a [u8]; 3], command: &mut Vec<&'a [u8]>) -> Result<u64, ReplyError> {
    let (key, sample) = (triple[0], parse_sample(triple[1], triple[2], cx.keyspace.wall_ms)?);
    // A series without a policy uses that of this server. Replicas must then get it with the sample.
    let mut server_policy = None;
    let ignored = match add_within_buckets(cx, key, sample, WriteWords::new(cx, &[], None))? {
        Attempt::Stored(policy) => {
            Operation::Add(sample, policy).log(cx, key);
            None
        }
        Attempt::Ignored { newest_timestamp } => Some(newest_timestamp),
        Attempt::Unhandled => {
            let own_policy = peek(cx, key)?.ok_or(NO_SERIES)?.settings().duplicate_policy;
            let policy = own_policy.unwrap_or_else(|| *server_policy.insert(cx.write_defaults(default_policy)));
            store(cx, key, sample, policy)?
        }
    };
    if ignored.is_none() && cx.keyspace.pending_effects.are_replicated() {
        match server_policy {
            None => command.extend(triple),
            Some(policy) => {
                replicate_samples(cx, command);
                replicate_sample(cx, key, sample.timestamp, triple[2], policy);
            }
        }
    }
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.add", key);
    Ok(ignored.unwrap_or(sample.timestamp))
}

/// TS.INCRBY key amount [TIMESTAMP timestamp] [option ...]
pub fn incrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    increment(cx, args, 1.0, "ts.incrby")
}

/// TS.DECRBY key amount [TIMESTAMP timestamp] [option ...]
pub fn decrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    increment(cx, args, -1.0, "ts.decrby")
}

fn timestamp_of_increment(cx: &mut Cx<'_>, key: &[u8], options: WriteWords<'_>) -> Result<u64, ReplyError> {
    let now_ms = cx.keyspace.wall_ms;
    let text = options.own_argument().map_or(&b"*"[..], Option::unwrap_or_default);
    if text == b"*" && is_accepted(cx) {
        // The time of the increment is unknown. The clock of its server can be ahead of this one.
        flag_imported_series(cx, key);
        return Ok(peek(cx, key)?.and_then(Series::newest).map_or(now_ms, |newest| newest.timestamp.max(now_ms)));
    }
    match parse_i64(text) {
        // A negative timestamp blocks all later increments with normal timestamps. So a client may use one only if the
        // series already has one.
        Some(negative @ ..0)
            if cx.session.must_obey() || peek(cx, key)?.is_some_and(Series::has_negative_timestamps) =>
        {
            Ok(negative.cast_unsigned())
        }
        _ => parse_timestamp(text, now_ms),
    }
}

fn increment(cx: &mut Cx<'_>, args: &[&[u8]], sign: f64, event: &'static str) -> CommandResult {
    let (key, options) = (args[1], WriteWords::new(cx, &args[3..], Some(TIMESTAMP)));
    let exists = cx
        .keyspace
        .collection_for_change(key, ValueType::TimeSeries)
        .map_err(|error| error.if_wrong_type(WRONG_TYPE))?
        .is_some();
    let amount = parse_double(args[2]).ok_or(ReplyError::new("ERR TSDB: invalid increase/decrease value"))?;
    let timestamp = timestamp_of_increment(cx, key, options)?;
    if exists {
        prepare(cx, [(key, timestamp)].into_iter())?;
    } else {
        create_for_sample(cx, args, options)?;
    }
    let sample = find(cx, key)?.incremented(timestamp, sign * amount).map_err(|error| write_error(cx, key, error))?;
    let ignored = store(cx, key, sample, DuplicatePolicy::Last)?;
    if ignored.is_none() {
        note_key_like_option(cx, key, &["TIMESTAMP"]);
        add_replica_command(cx, &[args[0], key, args[2], b"TIMESTAMP", DecimalText::new(timestamp as i64).as_bytes()]);
    }
    cx.keyspace.notify(KeyspaceEvents::MODULE, event, key);
    cx.reply.integer(ignored.unwrap_or(timestamp).cast_signed());
    Ok(())
}
