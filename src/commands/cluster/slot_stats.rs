//! CLUSTER SLOT-STATS: the keys and the memory of each slot, and the CPU time and network traffic of requests for the slot.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use super::{error, parse_slot, require_cluster};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::commands::arguments::ArgumentReader;
use crate::engine::command_keyspace::MEMORY_SAMPLES;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;

/// The names of [`SlotStats::values`].
const METRICS: [&str; 5] = ["key-count", "cpu-usec", "network-bytes-in", "network-bytes-out", "memory-bytes"];
const KEY_COUNT: usize = 0;
const CPU_TIME: usize = 1;
/// This metric reads the keys, so it is computed only for the slots that need it.
const MEMORY_BYTES: usize = 4;

struct SlotStats {
    slot: SlotId,
    values: [u64; METRICS.len()],
}

/// Returns true if the replies have this metric. If `cluster-slot-stats-enabled` is off, they have only the number of
/// keys, and the memory if they are sorted by it.
fn is_shown(cx: &Cx<'_>, metric: usize, order: Option<usize>) -> bool {
    let enabled = cx.config().cluster_slot_stats_enabled;
    match metric {
        KEY_COUNT => true,
        CPU_TIME => enabled.cpu,
        MEMORY_BYTES => enabled.mem || order == Some(MEMORY_BYTES),
        _ => enabled.net,
    }
}

fn add_memory(cx: &mut Cx<'_>, stats: &mut [SlotStats], samples: u64) {
    stats.iter_mut().for_each(|stats| stats.values[MEMORY_BYTES] = cx.keyspace.slot_memory_bytes(stats.slot, samples));
}

fn parse_range(first: &[u8], last: &[u8]) -> Result<RangeInclusive<u16>, ReplyError> {
    let (first, last) = (parse_slot(first)?.number(), parse_slot(last)?.number());
    if first > last {
        return Err(error(format!("Start slot number {first} is greater than end slot number {last}")));
    }
    Ok(first..=last)
}

/// Returns the statistics of `slots`. Skips slots that belong neither to this node nor to its primary. Fails if
/// one of the others is refused.
fn stats_of(cx: &mut Cx<'_>, slots: RangeInclusive<u16>) -> Result<Vec<SlotStats>, ReplyError> {
    let Some(topology) = cx.engine().cluster.topology() else { return Ok(Vec::new()) };
    let owned = slots.filter_map(SlotId::new).filter(|slot| topology.is_in_my_shard(*slot));
    let is_counted = cx.config().cluster_slot_stats_enabled.counts_requests();
    let stats = owned.map(|slot| {
        let mut values = [cx.keyspace.slot_len_in_all_databases(slot) as u64, 0, 0, 0, 0];
        if is_counted {
            let usage = cx.engine().statistics.slots.of(slot);
            values[1..MEMORY_BYTES].copy_from_slice(&[
                usage.run_time_ns.get() / 1000,
                usage.input_bytes.get(),
                usage.output_bytes.get(),
            ]);
        }
        cx.engine().slots.require_intact(slot).map(|()| SlotStats { slot, values })
    });
    stats.collect()
}

/// CLUSTER SLOT-STATS (SLOTSRANGE first last | ORDERBY metric [LIMIT limit] [ASC | DESC] [SLOTSRANGE first last]
/// [SAMPLES count])
pub fn slot_stats(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let mut order = None;
    let mut stats = match args {
        [_, _, word, first, last] if word.eq_ignore_ascii_case(b"slotsrange") => {
            stats_of(cx, parse_range(first, last)?)?
        }
        [_, _, word, metric, options @ ..] if word.eq_ignore_ascii_case(b"orderby") => {
            let named = METRICS.iter().position(|name| metric.eq_ignore_ascii_case(name.as_bytes()));
            order = named.filter(|metric| is_shown(cx, *metric, named));
            ordered_stats(cx, order.ok_or(ReplyError::new("ERR Unrecognized sort metric for ORDERBY."))?, options)?
        }
        _ => return Err(cx.unknown_subcommand(args)),
    };
    let metrics: Vec<usize> = (0..METRICS.len()).filter(|metric| is_shown(cx, *metric, order)).collect();
    if metrics.contains(&MEMORY_BYTES) && order != Some(MEMORY_BYTES) {
        add_memory(cx, &mut stats, MEMORY_SAMPLES);
    }
    cx.reply.array(stats.len());
    for SlotStats { slot, values } in stats {
        cx.reply.array(2);
        cx.reply.integer(i64::from(slot.number()));
        cx.reply.map(metrics.len());
        for metric in &metrics {
            cx.reply.bulk_text(METRICS[*metric]);
            cx.reply.integer(values[*metric] as i64);
        }
    }
    Ok(())
}

/// Returns the statistics in the order that ORDERBY requests. Slots with equal values are in ascending order.
fn ordered_stats(cx: &mut Cx<'_>, metric: usize, options: &[&[u8]]) -> Result<Vec<SlotStats>, ReplyError> {
    const INVALID_LIMIT: ReplyError =
        ReplyError::new("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).");
    const INVALID_SAMPLES: ReplyError = ReplyError::new("ERR SAMPLES must be a positive number, or 0 for all keys.");
    let (mut limit, mut is_ascending, mut slots, mut samples) = (None, None, None, None);
    let mut reader = ArgumentReader::from(options, 0);
    while !reader.is_done() {
        let is_repeated = if reader.accept_option("LIMIT") {
            let number = usize::try_from(reader.next_i64_or(INVALID_LIMIT)).unwrap_or_default();
            if !(1..=SLOT_COUNT).contains(&number) {
                reader.fail(INVALID_LIMIT);
            }
            limit.replace(number).is_some()
        } else if reader.accept_word("ASC") {
            is_ascending.replace(true).is_some()
        } else if reader.accept_word("DESC") {
            is_ascending.replace(false).is_some()
        } else if reader.accept_option_with("SLOTSRANGE", 2) {
            slots.replace(parse_range(reader.next_bytes(), reader.next_bytes())?).is_some()
        } else if reader.accept_option("SAMPLES") {
            let count = u64::try_from(reader.next_i64_or(INVALID_SAMPLES)).map_err(|_| INVALID_SAMPLES)?;
            samples.replace(if count == 0 { u64::MAX } else { count }).is_some()
        } else {
            reader.fail(ReplyError::Syntax);
            false
        };
        if is_repeated {
            reader.fail(ReplyError::new("ERR Multiple filters of the same type are disallowed."));
        }
    }
    reader.finish()?;
    let mut stats = stats_of(cx, slots.unwrap_or(0..=SLOT_COUNT as u16 - 1))?;
    if metric == MEMORY_BYTES {
        add_memory(cx, &mut stats, samples.unwrap_or(MEMORY_SAMPLES));
    }
    match is_ascending {
        Some(true) => stats.sort_by_key(|stats| stats.values[metric]),
        _ => stats.sort_by_key(|stats| Reverse(stats.values[metric])),
    }
    stats.truncate(limit.unwrap_or(SLOT_COUNT));
    Ok(stats)
}
