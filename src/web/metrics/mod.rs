//! `/metrics`: the metrics of redis_exporter, and those of Cairn, whose names begin with `cairn_`.
//!
//! The user needs INFO. If it may not run another command, the metrics of that command are left out.

mod exposition;
mod info;
mod limits;
mod names;

use self::exposition::{Exposition, Kind};
use self::info::Info;
use super::replies::{self, CommandHistogram, MOVE_OUTCOMES, entry_number, move_outcome};
use crate::engine::Engine;
use crate::resp::Reply;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the metrics that follow from a reply to INFO alone.
pub fn of_info(text: &str) -> String {
    let mut out = Exposition::default();
    Info::parse(text).add_to(&mut out);
    out.finish()
}

pub(super) fn scrape(client: &mut Client, engine: &Engine) -> Result<String, ToolError> {
    let text = client.text(&["INFO", "all"])?;
    let (info, mut out) = (Info::parse(&text), Exposition::default());
    info.add_to(&mut out);
    limits::add_to(&mut out, engine, &info);
    let mut commands: Vec<&[&str]> =
        vec![&["LATENCY", "HISTOGRAM"], &["LATENCY", "LATEST"], &["SLOWLOG", "LEN"], &["SLOWLOG", "GET", "1"]];
    if info.number("cluster_enabled") > 0.0 {
        commands.push(&["CLUSTER", "GETSLOTMIGRATIONS"]);
    }
    let [histograms, spikes, slow_count, slow, moves @ ..] = &client.run_all(&commands)?[..] else {
        unreachable!("each command has a reply")
    };
    add_histograms(&mut out, histograms, &info);
    add_spikes(&mut out, spikes);
    add_slow_log(&mut out, slow_count, slow);
    if let [Reply::Array(moves)] = moves {
        add_moves(&mut out, moves);
    }
    Ok(out.finish())
}

fn add_histograms(out: &mut Exposition, reply: &Reply, info: &Info<'_>) {
    const NAME: &str = "redis_commands_latencies_usec";
    let bounds = replies::bucket_bounds_us().map(|bound| bound.to_string());
    for CommandHistogram { command, calls, counts } in replies::histograms(reply) {
        for (bound, count) in bounds.iter().map(String::as_str).zip(counts).chain([("+Inf", calls)]) {
            out.add_part(Kind::Histogram, NAME, "_bucket", &[("cmd", command), ("le", bound)], count);
        }
        out.add_part(Kind::Histogram, NAME, "_sum", &[("cmd", command)], info.of_command(command, "usec"));
        out.add_part(Kind::Histogram, NAME, "_count", &[("cmd", command)], calls);
    }
}

fn add_spikes(out: &mut Exposition, reply: &Reply) {
    for spike in reply.items() {
        if let [event, Reply::Integer(time), Reply::Integer(ms), ..] = spike.items() {
            let labels = [("event_name", event.as_str().unwrap_or_default())];
            out.add("redis_latency_spike_last", &labels, time);
            out.add("redis_latency_spike_duration_seconds", &labels, *ms as f64 / 1e3);
        }
    }
}

fn add_slow_log(out: &mut Exposition, count: &Reply, newest: &Reply) {
    if let Some(count) = count.integer() {
        out.add("redis_slowlog_length", &[], count);
    }
    if let Reply::Array(entries) = newest {
        let (id, us) = match entries.first().map(Reply::items) {
            Some([Reply::Integer(id), _, Reply::Integer(us), ..]) => (*id, *us),
            _ => (0, 0),
        };
        out.add("redis_slowlog_last_id", &[], id);
        out.add("redis_last_slow_execution_duration_seconds", &[], us as f64 / 1e6);
    }
}

fn add_moves(out: &mut Exposition, moves: &[Reply]) {
    for operation in ["export", "import"] {
        let own = moves.iter().filter(|one| one.entry_text("operation").eq_ignore_ascii_case(operation));
        let outcomes: Vec<&str> = own.map(move_outcome).collect();
        for state in MOVE_OUTCOMES {
            let count = outcomes.iter().filter(|outcome| **outcome == state).count();
            out.add("cairn_slot_migrations", &[("operation", operation), ("state", state)], count);
        }
    }
    let unsent = moves.iter().map(|one| (entry_number(one, "total_keys") - entry_number(one, "sent_keys")).max(0));
    out.add("cairn_slot_migration_unsent_keys", &[], unsent.sum::<i64>());
}
