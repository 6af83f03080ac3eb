//! Handlers of LATENCY: slow events, and histograms of the duration of commands.

use std::sync::Arc;

use super::command::write_help;
use crate::config::Config;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::registry::{self, Command};
use crate::metrics::WorkerStats;
use crate::metrics::histogram::{MergedHistogram, reported_bound_us};
use crate::metrics::latency::LatencySeries;
use crate::resp::ReplyError;

const GRAPH_COLUMNS: usize = 80;
const GRAPH_ROWS: usize = 4;
/// Characters for the three heights that a graph can show within one row of text, lowest first.
const GRAPH_MARKS: [char; 3] = ['_', 'o', '#'];

/// LATENCY LATEST
pub fn latest(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let events = cx.engine().statistics.latency.all();
    cx.reply.array(events.len());
    for (event, series) in &events {
        let (seconds, latency_ms) = series.samples.back().map_or((0, 0), |last| (last.unix_seconds, last.latency_ms));
        cx.reply.array(4);
        cx.reply.bulk_text(event);
        for number in [seconds, latency_ms, series.max_ms] {
            cx.reply.integer(number as i64);
        }
    }
    Ok(())
}

/// LATENCY HISTORY event
pub fn history(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let samples = cx.engine().statistics.latency.series(args[2]).unwrap_or_default().samples;
    cx.reply.array(samples.len());
    for sample in &samples {
        cx.reply.array(2);
        cx.reply.integer(sample.unix_seconds as i64);
        cx.reply.integer(sample.latency_ms as i64);
    }
    Ok(())
}

/// LATENCY RESET [event ...]
pub fn reset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let latency = &cx.engine().statistics.latency;
    let removed: usize = match &args[2..] {
        [] => latency.reset(None),
        events => events.iter().map(|event| latency.reset(Some(event))).sum(),
    };
    cx.reply.integer(removed as i64);
    Ok(())
}

// ---- histograms ---------------------------------------------------------------------------------------------------

/// LATENCY HISTOGRAM [command ...]
pub fn histogram(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let commands: Vec<&'static Command> = match &args[2..] {
        [] => registry::all().iter().collect(),
        names => {
            let found = names.iter().filter_map(|name| cx.lookup.by_full_name(name));
            found.flat_map(|command| std::iter::once(command).chain(command.subcommands())).collect()
        }
    };
    let measured: Vec<(&Command, MergedHistogram)> = commands
        .into_iter()
        .map(|command| (command, summary(&cx.engine().statistics.workers, command)))
        .filter(|(_, summary)| summary.total() > 0)
        .collect();
    cx.reply.map(measured.len());
    for (command, summary) in &measured {
        cx.reply.bulk_text(&command.full_name);
        cx.reply.map(2);
        cx.reply.bulk_text("calls");
        cx.reply.integer(summary.total() as i64);
        cx.reply.bulk_text("histogram_usec");
        let powers = summary.cumulative_counts_us();
        cx.reply.map(powers.len());
        for (power_us, count) in powers {
            cx.reply.integer(reported_bound_us(power_us) as i64);
            cx.reply.integer(count as i64);
        }
    }
    Ok(())
}

/// Returns the histogram of the duration of a command on all workers.
pub fn summary(workers: &[Arc<WorkerStats>], command: &Command) -> MergedHistogram {
    MergedHistogram::merge(workers.iter().filter_map(|worker| worker.commands[command.id.index()].histogram()))
}

// ---- GRAPH and DOCTOR ---------------------------------------------------------------------------------------------

/// LATENCY GRAPH event
pub fn graph(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let event = String::from_utf8_lossy(args[2]);
    let Some(series) = cx.engine().statistics.latency.series(args[2]) else {
        return Err(ReplyError::with_quoted_bytes("ERR No samples available for event '", args[2], "'"));
    };
    let drawing = draw_graph(&event, &series, cx.keyspace.wall_ms / 1000);
    cx.reply.verbatim("txt", &drawing);
    Ok(())
}

/// Draws a column for each sample, oldest first. The age of the sample is written downwards below the column.
fn draw_graph(event: &str, series: &LatencySeries, now_seconds: u64) -> String {
    let latencies = || series.samples.iter().map(|sample| sample.latency_ms);
    let (low, high) = (latencies().min().unwrap_or(0), latencies().max().unwrap_or(0));
    let mut drawing = format!("{event} - high {high} ms, low {low} ms (all time high {} ms)\n", series.max_ms);
    drawing.push_str(&"-".repeat(GRAPH_COLUMNS));
    drawing.push('\n');
    let steps = GRAPH_ROWS * GRAPH_MARKS.len();
    let step_of = |latency_ms: u64| ((latency_ms - low) as usize * steps / (high - low).max(1) as usize).min(steps - 1);
    let columns: Vec<(usize, String)> = series
        .samples
        .iter()
        .map(|sample| (step_of(sample.latency_ms), format_age(now_seconds.saturating_sub(sample.unix_seconds))))
        .collect();
    for (part, columns) in columns.chunks(GRAPH_COLUMNS).enumerate() {
        if part > 0 {
            drawing.push('\n');
        }
        for row in (0..GRAPH_ROWS).rev() {
            let floor = row * GRAPH_MARKS.len();
            drawing.extend(columns.iter().map(|(step, _)| match step.checked_sub(floor) {
                None => ' ',
                Some(above) => *GRAPH_MARKS.get(above).unwrap_or(&'|'),
            }));
            drawing.push('\n');
        }
        drawing.push('\n');
        let longest = columns.iter().map(|(_, label)| label.len()).max().unwrap_or(0);
        for at in 0..longest {
            drawing.extend(columns.iter().map(|(_, label)| label.chars().nth(at).unwrap_or(' ')));
            drawing.push('\n');
        }
    }
    drawing
}

fn format_age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// LATENCY DOCTOR
pub fn doctor(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let report = diagnose(&cx.engine().statistics.latency.all(), cx.config(), cx.keyspace.wall_ms / 1000);
    cx.reply.verbatim("txt", &report);
    Ok(())
}

fn diagnose(events: &[(&'static str, LatencySeries)], config: &Config, now_seconds: u64) -> String {
    if events.is_empty() {
        return if config.latency_monitor_threshold == 0 {
            "Latency is not being watched. Turn that on with CONFIG SET latency-monitor-threshold <milliseconds>, wait \
             for a slow moment, and ask again.\n"
                .to_owned()
        } else {
            "Nothing slow has happened since the server started, or since LATENCY RESET.\n".to_owned()
        };
    }
    let mut report = "Slow moments by kind of event:\n\n".to_owned();
    let mut advice: Vec<String> = Vec::new();
    for (number, (event, series)) in events.iter().enumerate() {
        let count = series.samples.len().max(1) as u64;
        let average_ms = series.samples.iter().map(|sample| sample.latency_ms).sum::<u64>() / count;
        let deviation_ms =
            series.samples.iter().map(|sample| sample.latency_ms.abs_diff(average_ms)).sum::<u64>() / count;
        let oldest_seconds = series.samples.front().map_or(now_seconds, |sample| sample.unix_seconds);
        let period_seconds = now_seconds.saturating_sub(oldest_seconds).max(1) as f64 / count as f64;
        report.push_str(&format!(
            "{}. {event}: {count} latency spikes (average {average_ms}ms, mean deviation {deviation_ms}ms, period \
             {period_seconds:.2} sec). Worst all time event {}ms.\n",
            number + 1,
            series.max_ms
        ));
        advice.extend(advice_for(event, config));
    }
    if advice.is_empty() {
        report.push_str("\nThere is no simple advice for these.\n");
        return report;
    }
    report.push_str("\nWhat may help:\n\n");
    advice.iter().for_each(|line| report.push_str(&format!("- {line}\n")));
    report
}

fn advice_for(event: &str, config: &Config) -> Vec<String> {
    let threshold_us = config.latency_monitor_threshold.saturating_mul(1000);
    match event {
        "command" => {
            let mut advice = Vec::new();
            if config.slowlog_log_slower_than < 0 || config.slowlog_log_slower_than > threshold_us {
                advice.push(format!(
                    "The slow log does not catch commands this short: CONFIG SET slowlog-log-slower-than {threshold_us}"
                ));
            }
            advice.push("SLOWLOG GET tells which commands were slow; look for large values and many keys.".into());
            advice
        }
        "fast-command" => vec![
            "Commands that do little work took long, so the process did not get the processor: lower the machine's load, \
             look for noisy neighbours, pin the workers with server_cpulist."
                .into(),
        ],
        "expire-cycle" => vec![
            "Many keys expire at the same moment: spread their times to live, or lower active-expire-effort.".into(),
        ],
        _ => Vec::new(),
    }
}

/// LATENCY HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "LATENCY",
        &[
            "DOCTOR",
            "    Explain the recorded latency spikes.",
            "GRAPH <event>",
            "    Draw the latency spikes of an event.",
            "HISTOGRAM [<command> ...]",
            "    Return the duration of these commands, or of all, as cumulative counts by powers of two.",
            "HISTORY <event>",
            "    List the latency spikes of an event.",
            "LATEST",
            "    Return the latest and the longest latency spike of each event.",
            "RESET [<event> ...]",
            "    Delete the latency spikes of these events, or of all.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;
    use crate::metrics::latency::LatencySample;

    #[test]
    fn events() {
        let mut server = TestServer::with_config(|config| config.latency_monitor_threshold = 5);
        server.engine.statistics.latency.record("command", 20, 100);
        server.engine.statistics.latency.record("command", 10, 101);
        server.engine.statistics.latency.record("expire-cycle", 7, 101);
        server.expect(&[
            (
                "LATENCY LATEST",
                "*2\r\n*4\r\n$7\r\ncommand\r\n:101\r\n:10\r\n:20\r\n*4\r\n$12\r\nexpire-cycle\r\n:101\r\n:7\r\n:7\r\n",
            ),
            ("LATENCY HISTORY command", "*2\r\n*2\r\n:100\r\n:20\r\n*2\r\n:101\r\n:10\r\n"),
            ("LATENCY HISTORY none", "*0\r\n"),
            ("LATENCY GRAPH none", "-ERR No samples available for event 'none'\r\n"),
        ]);
        assert!(
            server.run("LATENCY GRAPH command").contains("command - high 20 ms, low 10 ms (all time high 20 ms)\n----")
        );
        let report = server.run("LATENCY DOCTOR");
        assert!(report.contains("1. command: 2 latency spikes (average 15ms, mean deviation 5ms"), "{report}");
        assert!(report.contains("slowlog-log-slower-than 5000") && report.contains("active-expire-effort"), "{report}");
        server.expect(&[
            ("LATENCY RESET none command", ":1\r\n"),
            ("LATENCY RESET", ":1\r\n"),
            ("LATENCY LATEST", "*0\r\n"),
        ]);
        assert!(server.run("LATENCY DOCTOR").contains("Nothing slow"));
        server.run("CONFIG SET latency-monitor-threshold 0");
        assert!(server.run("LATENCY DOCTOR").contains("not being watched"));
        assert!(server.run("LATENCY HELP").starts_with("*15\r\n+LATENCY "));
    }

    #[test]
    fn histograms() {
        let mut server = TestServer::new();
        server.run("SET k v");
        server.run("CONFIG GET hz");
        let reply = server.run("LATENCY HISTOGRAM set nosuch config");
        assert!(
            reply.starts_with("*4\r\n$3\r\nset\r\n*4\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n*2\r\n:"),
            "{reply}"
        );
        assert!(reply.contains("config|get\r\n*4\r\n$5\r\ncalls\r\n:1\r\n"), "{reply}");
        server.run("HELLO 3");
        assert!(server.run("LATENCY HISTOGRAM").contains("$3\r\nset\r\n%2\r\n"));
        assert_eq!(server.run("LATENCY HISTOGRAM get"), "%0\r\n");
    }

    #[test]
    fn drawing() {
        let samples = [(1000, 10), (1030, 50), (1060, 100)];
        let samples = samples.map(|(unix_seconds, latency_ms)| LatencySample { unix_seconds, latency_ms });
        let series = LatencySeries { samples: samples.into(), max_ms: 200 };
        let expected = format!(
            "e - high 100 ms, low 10 ms (all time high 200 ms)\n{}\n  #\n  |\n #|\n_||\n\n130\nm0s\n s \n",
            "-".repeat(GRAPH_COLUMNS)
        );
        assert_eq!(draw_graph("e", &series, 1060), expected);
    }
}
