//! Handlers of HOTKEYS. `engine/statistics/hot_keys.rs` counts the keys.

use super::command::write_help;
use crate::base::key_slot::SLOT_COUNT;
use crate::base::number::parse_i64;
use crate::base::slot_set::SlotSet;
use crate::commands::cluster::parse_slot;
use crate::engine::statistics::hot_keys::{HotKeyOptions, HotKeyReport, StillTracking};
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

const COUNT_DEFAULT: usize = 10;
const IN_PROGRESS: ReplyError = ReplyError::new("ERR hotkey tracking session already in progress");

/// Parses a number from 1 to `max`.
fn parse_up_to(text: &[u8], max: usize, error: &'static str) -> Result<usize, ReplyError> {
    let number = parse_i64(text).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| (1..=max).contains(number)).ok_or(ReplyError::new(error))
}

fn parse_options(cx: &Cx<'_>, options: &[&[u8]]) -> Result<HotKeyOptions, ReplyError> {
    let (count, rest) = match options {
        [word, count, rest @ ..] if word.eq_ignore_ascii_case(b"METRICS") => (count, rest),
        _ => return Err(ReplyError::new("ERR METRICS parameter is required")),
    };
    let (metrics, rest) = rest
        .split_at_checked(parse_up_to(count, 2, "ERR METRICS count must be > 0 and <= 2")?)
        .ok_or(ReplyError::new("ERR METRICS count does not match number of metric types provided"))?;
    let has = |name: &str| match metrics.iter().filter(|metric| metric.eq_ignore_ascii_case(name.as_bytes())).count() {
        count @ (0 | 1) => Ok(count == 1),
        _ => Err(ReplyError::Text(format!("ERR METRICS {name} defined more than once!").into())),
    };
    let (tracks_cpu, tracks_network) = (has("CPU")?, has("NET")?);
    if !tracks_cpu && !tracks_network {
        return Err(ReplyError::new("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut options = HotKeyOptions {
        tracks_cpu,
        tracks_network,
        count: COUNT_DEFAULT,
        duration_ms: None,
        sample_ratio: 1,
        slots: None,
    };
    let mut rest = rest;
    while let [word, value, more @ ..] = rest {
        rest = more;
        match word.to_ascii_uppercase().as_slice() {
            b"COUNT" => options.count = parse_up_to(value, 64, "ERR COUNT must be between 1 and 64")?,
            b"DURATION" => {
                let seconds = parse_up_to(value, 1_000_000, "ERR DURATION must be between 1 and 1000000")?;
                options.duration_ms = Some(seconds as u64 * 1000);
            }
            b"SAMPLE" => {
                options.sample_ratio =
                    parse_up_to(value, i32::MAX as usize, "ERR SAMPLE ratio must be positive")? as u64;
            }
            b"SLOTS" if !cx.is_cluster_mode() => {
                return Err(ReplyError::new("ERR SLOTS parameter cannot be used in non-cluster mode"));
            }
            b"SLOTS" if options.slots.is_some() => {
                return Err(ReplyError::new("ERR SLOTS parameter already specified"));
            }
            b"SLOTS" => {
                let count = parse_up_to(value, SLOT_COUNT, "ERR SLOTS count must be between 1 and 16384")?;
                let (numbers, more) =
                    more.split_at_checked(count).ok_or(ReplyError::new("ERR not enough slot numbers provided"))?;
                let slots = numbers.iter().map(|number| parse_slot(number)).collect::<Result<SlotSet, _>>()?;
                if slots.len() < count {
                    return Err(ReplyError::new("ERR duplicate slot number"));
                }
                (options.slots, rest) = (Some(slots), more);
            }
            _ => return Err(ReplyError::Syntax),
        }
    }
    if rest.is_empty() { Ok(options) } else { Err(ReplyError::Syntax) }
}

/// HOTKEYS START METRICS count [CPU] [NET] [COUNT count] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot ...]
pub fn start(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let statistics = &cx.engine().statistics;
    // As in Redis, this error comes before errors in the options.
    if statistics.hot_keys.status() == Some(true) {
        return Err(IN_PROGRESS);
    }
    let options = parse_options(cx, &args[2..])?;
    statistics.hot_keys.restart(Some(options), statistics.workers.len()).map_err(|StillTracking| IN_PROGRESS)?;
    cx.reply.ok();
    Ok(())
}

/// HOTKEYS STOP
pub fn stop(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    match cx.engine().statistics.hot_keys.stop() {
        true => cx.reply.ok(),
        false => cx.reply.null(),
    }
    Ok(())
}

/// HOTKEYS RESET
pub fn reset(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let error = ReplyError::new("ERR hotkey tracking session in progress, stop tracking first");
    cx.engine().statistics.hot_keys.restart(None, 0).map_err(|StillTracking| error)?;
    cx.reply.ok();
    Ok(())
}

/// HOTKEYS GET
pub fn get(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let Some(report) = cx.engine().statistics.hot_keys.report() else {
        cx.reply.null();
        return Ok(());
    };
    let own_slots = |topology: std::sync::Arc<crate::cluster::Topology>| {
        SlotSet::all().iter().filter(|slot| topology.is_in_my_shard(*slot)).collect()
    };
    let slots = report.options.slots.clone().or_else(|| cx.engine().cluster.topology().map(own_slots));
    write_report(&mut cx.reply, &report, &slots.unwrap_or_else(SlotSet::all));
    Ok(())
}

fn write_report(reply: &mut ReplyWriter<'_>, report: &HotKeyReport, slots: &SlotSet) {
    let HotKeyReport { options, totals, cpu, .. } = report;
    let has_slots = options.slots.is_some();
    let has_samples = has_slots && options.sample_ratio > 1;
    let mut numbers = vec![
        (has_samples, "sampled-commands-selected-slots-us", totals.sampled.nanos / 1000),
        (has_slots, "all-commands-selected-slots-us", totals.in_selected_slots.nanos / 1000),
        (true, "all-commands-all-slots-us", totals.all.nanos / 1000),
        (has_samples, "net-bytes-sampled-commands-selected-slots", totals.sampled.bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", totals.in_selected_slots.bytes),
        (true, "net-bytes-all-commands-all-slots", totals.all.bytes),
        (true, "collection-start-time-unix-ms", report.started_ms),
        (true, "collection-duration-ms", report.duration_ms),
        (options.tracks_cpu, "total-cpu-time-user-ms", cpu.user_us / 1000),
        (options.tracks_cpu, "total-cpu-time-sys-ms", cpu.system_us / 1000),
        (options.tracks_network, "total-net-bytes", totals.sampled.bytes),
    ];
    numbers.retain(|(is_shown, ..)| *is_shown);
    let mut lists = vec![
        (options.tracks_cpu, "by-cpu-time-us", &report.by_nanos, 1000),
        (options.tracks_network, "by-net-bytes", &report.by_bytes, 1),
    ];
    lists.retain(|(is_shown, ..)| *is_shown);
    reply.array(1);
    reply.map(3 + numbers.len() + lists.len());
    for (name, number) in [("tracking-active", report.is_active.into()), ("sample-ratio", options.sample_ratio)] {
        reply.bulk_text(name);
        reply.unsigned(number);
    }
    reply.bulk_text("selected-slots");
    reply.array(slots.ranges().len());
    for (first, last) in slots.ranges() {
        let ends = &[first, last][usize::from(first == last)..];
        reply.array(ends.len());
        ends.iter().for_each(|slot| reply.integer(slot.number().into()));
    }
    for (_, name, number) in numbers {
        reply.bulk_text(name);
        reply.unsigned(number);
    }
    for (_, name, keys, unit) in lists {
        reply.bulk_text(name);
        reply.array(2 * keys.len());
        for (key, amount) in keys {
            reply.bulk(key);
            reply.unsigned(amount.div_ceil(unit));
        }
    }
}

/// HOTKEYS HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "HOTKEYS",
        &[
            "START METRICS <count> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
            "    Begin to count the CPU time or the network bytes of each key.",
            "STOP",
            "    End the counting, and keep the results.",
            "GET",
            "    Return the keys with the highest counts.",
            "RESET",
            "    Forget the results.",
        ],
    );
    Ok(())
}
