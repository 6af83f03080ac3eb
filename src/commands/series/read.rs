//! Reads one series.

use cairn_series::{Direction, Labels, Query, Rows, Sample, Series};

use super::links::{self, Links};
use super::options::{ReadOptions, error};
use super::{MISSING, WRONG_TYPE, wrong_arity};
use crate::base::memory::run_job;
use crate::commands::REPLY_BYTES_MAX;
use crate::commands::arguments::is_word;
use crate::engine::CommandKeyspace;
use crate::engine::search::query_memory::{QUERY_TOO_LARGE, QueryMemory, Role};
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::series::series_of;
use crate::store::{EntryRef, ValueType};

/// A read with a higher [`Series::cost`] takes a copy of the series, and leaves its slot and its worker.
pub(super) const SHORT_COST_MAX: u64 = 8192;
pub(super) const REPLY_TOO_LARGE: ReplyError =
    ReplyError::new("ERR TSDB: the reply is too large. Use a shorter range, COUNT or AGGREGATION");
/// The size of the shortest row in a reply, without its values.
const ROW_BYTES_MIN: usize = 8;
const VALUE_BYTES_MIN: usize = 4;
/// Estimates for the memory of a row in a reply: without its values, and for each value.
const ROW_BYTES: usize = 20;
const VALUE_BYTES: usize = 16;

fn read<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<EntryRef<'k>, ReplyError> {
    cx.keyspace
        .read_collection(key, ValueType::TimeSeries)
        .map_err(|error| error.if_wrong_type(WRONG_TYPE))?
        .ok_or(MISSING)
}

/// Returns a series that [`read`] has found.
fn found<'k>(keyspace: &'k CommandKeyspace<'_>, key: &[u8]) -> &'k Series {
    series_of(keyspace.loaded_entry(key).expect("the slot is still locked"))
}

#[inline]
fn write_row(reply: &mut ReplyWriter<'_>, timestamp: i64, values: &[f64]) {
    reply.array(1 + values.len());
    reply.integer(timestamp);
    values.iter().for_each(|value| reply.measurement(*value));
}

/// Fails if the rows need more than `bytes_max` bytes.
pub(super) fn write_rows(reply: &mut ReplyWriter<'_>, rows: &Rows, bytes_max: usize) -> CommandResult {
    let end_max = reply.len().saturating_add(bytes_max);
    reply.array(rows.len());
    rows.iter().try_for_each(|(timestamp, values)| {
        write_row(reply, i64::try_from(timestamp).unwrap_or(i64::MAX), values);
        if reply.len() > end_max { Err(REPLY_TOO_LARGE) } else { Ok(()) }
    })
}

/// Returns about the memory for this many rows of a query, and for their reply.
pub(super) fn memory_for_rows(count: usize, query: &Query) -> usize {
    count.saturating_mul(size_of::<u64>() + ROW_BYTES + (size_of::<f64>() + VALUE_BYTES) * query.width())
}

/// Stops a query as soon as its rows certainly need more than `bytes_max` bytes.
pub(super) fn limit_rows(query: &mut Query, bytes_max: usize) {
    query.count = query.count.min(bytes_max / (ROW_BYTES_MIN + VALUE_BYTES_MIN * query.width()) + 1);
}

/// `latest` is the open bucket of the rule that writes to the series.
pub(super) fn write_newest(reply: &mut ReplyWriter<'_>, series: &Series, latest: Option<Sample>) {
    match latest.or(series.newest_with_negative()) {
        Some(Sample { timestamp, value }) => write_row(reply, timestamp.cast_signed(), &[value]),
        None => reply.array(0),
    }
}

/// Writes a map in RESP3, and a list of pairs in RESP2.
pub(super) fn write_labels<'l>(
    reply: &mut ReplyWriter<'_>,
    labels: impl Iterator<Item = (&'l [u8], Option<&'l [u8]>)>,
) {
    let (start, mut count) = (reply.len(), 0);
    for (name, value) in labels {
        if reply.protocol == Protocol::Resp2 {
            reply.array(2);
        }
        reply.bulk(name);
        reply.bulk_or_null(value);
        count += 1;
    }
    match reply.protocol {
        Protocol::Resp2 => reply.wrap_in_array(start, count),
        Protocol::Resp3 => reply.wrap_in_map(start, count),
    }
}

pub(super) fn write_all_labels(reply: &mut ReplyWriter<'_>, labels: &Labels) {
    write_labels(reply, labels.iter().map(|(name, value)| (name, Some(value))));
}

/// TS.GET key [LATEST]
pub fn get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }
    read(cx, args[1])?;
    let latest = match args.get(2) {
        Some(word) if is_word(word, "LATEST") => links::latest(cx, args[1])?,
        Some(_) => return Err(error("wrong 3rd argument")),
        None => None,
    };
    write_newest(&mut cx.reply, found(&cx.keyspace, args[1]), latest);
    Ok(())
}

/// TS.RANGE key from to [option ...]
pub fn range(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read_range(cx, args, Direction::Forward)
}

/// TS.REVRANGE key from to [option ...]
pub fn revrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read_range(cx, args, Direction::Reverse)
}

fn read_range(cx: &mut Cx<'_>, args: &[&[u8]], direction: Direction) -> CommandResult {
    read(cx, args[1])?;
    let ReadOptions { mut query, is_latest, .. } = ReadOptions::parse(args, [args[2], args[3]], &args[4..], direction)?;
    let latest = if is_latest { links::latest(cx, args[1])? } else { None };
    let (bytes_max, can_use_pool) = (cx.reply_bytes_max().min(REPLY_BYTES_MAX), cx.can_use_pool());
    let (engine, series) = (cx.engine(), found(&cx.keyspace, args[1]));
    series.check_bucket_count(&query, latest)?;
    limit_rows(&mut query, bytes_max);
    if series.cost(&query, latest) <= SHORT_COST_MAX {
        return write_rows(&mut cx.reply, &series.range(&query, latest)?, bytes_max);
    } else if !can_use_pool {
        let memory = QueryMemory::without_waiting(engine);
        memory.fits(memory_for_rows(series.row_bound(&query, latest), &query)).then_some(()).ok_or(QUERY_TOO_LARGE)?;
        return run_job(|| write_rows(&mut cx.reply, &series.range(&query, latest)?, bytes_max));
    }
    let (series, shared_engine) = (series.clone(), cx.worker.engine.clone());
    cx.reply_from_query(&engine.indexes.queries, args, move |reply, _, is_cancelled| {
        let memory = QueryMemory::new(&shared_engine, Role::Local);
        let bytes = memory_for_rows(series.row_bound(&query, latest), &query);
        while !memory.fits(bytes) {
            memory.wait(is_cancelled)?;
        }
        write_rows(reply, &series.range(&query, latest)?, bytes_max)
    });
    Ok(())
}

/// TS.INFO key [DEBUG]
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }
    let (key, memory_bytes) = (args[1], read(cx, args[1])?.memory_bytes());
    let (links, is_debug) = (Links::lock_valid(cx, key)?, args.get(2).is_some_and(|word| is_word(word, "DEBUG")));
    let (series, reply) = (found(&cx.keyspace, key), &mut cx.reply);
    let (settings, sample_count) = (series.settings(), series.count_with_negative());
    reply.map(if is_debug { 16 } else { 14 });
    reply.named_counts(&[("totalSamples", sample_count as u64), ("memoryUsage", memory_bytes as u64)]);
    for (name, sample) in
        [("firstTimestamp", series.oldest_with_negative()), ("lastTimestamp", series.newest_with_negative())]
    {
        reply.simple(name);
        reply.integer(sample.map_or(0, |it| it.timestamp.cast_signed()));
    }
    let counts = [
        ("retentionTime", settings.retention_ms),
        ("chunkCount", series.chunks().count() as u64),
        ("chunkSize", settings.chunk_bytes.into()),
    ];
    reply.named_counts(&counts);
    ["chunkType", settings.encoding.name(), "duplicatePolicy"].iter().for_each(|word| reply.simple(word));
    match settings.duplicate_policy {
        Some(policy) => reply.simple(policy.name()),
        None => reply.null(),
    }
    reply.simple("labels");
    write_all_labels(reply, &settings.labels);
    reply.simple("sourceKey");
    reply.bulk_or_null(links.source.as_deref());
    reply.simple("rules");
    write_rules(reply, series, &links);
    reply.named_counts(&[("ignoreMaxTimeDiff", settings.ignore.time_ms)]);
    reply.simple("ignoreMaxValDiff");
    reply.double(settings.ignore.value);
    if is_debug {
        reply.simple("keySelfName");
        reply.bulk(key);
        reply.simple("Chunks");
        write_chunks(reply, series);
    }
    Ok(())
}

fn write_rules(reply: &mut ReplyWriter<'_>, series: &Series, links: &Links) {
    let is_map = reply.protocol == Protocol::Resp3;
    (if is_map { ReplyWriter::map } else { ReplyWriter::array })(reply, links.destinations.len());
    let mut is_valid = links.destination_test();
    for rule in series.rules().iter().filter(|rule| is_valid(rule.destination())) {
        if !is_map {
            reply.array(4);
        }
        reply.bulk(rule.destination());
        if is_map {
            reply.array(3);
        }
        reply.unsigned(rule.buckets().duration_ms());
        reply.simple(&rule.aggregator().name().to_ascii_uppercase());
        reply.unsigned(rule.buckets().alignment());
    }
}

fn write_chunks(reply: &mut ReplyWriter<'_>, series: &Series) {
    reply.array(series.chunks().count());
    for chunk in series.chunks() {
        let (count, bytes) = (chunk.sample_count as u64, chunk.byte_count as u64);
        let span = [("startTimestamp", chunk.first_timestamp), ("endTimestamp", chunk.last_timestamp)];
        reply.map(5);
        reply.named_counts(&[span, [("samples", count), ("size", bytes)]].concat());
        reply.simple("bytesPerSample");
        reply.double(bytes as f64 / count.max(1) as f64);
    }
}
