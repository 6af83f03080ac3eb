//! `/metrics`: the metrics of redis_exporter, and those of Cairn, whose names begin with `cairn_`.
//!
//! The user needs INFO. If it may not run another command, the metrics of that command are left out.

mod exposition;
mod info;
mod limits;
mod names;

use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use self::exposition::{Exposition, Kind};
use self::info::Info;
use super::replies::{self, CommandHistogram, MOVE_OUTCOMES, entry_number, move_outcome};
use crate::engine::Engine;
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
    if let [OwnedFrame::Array(moves)] = moves {
        add_moves(&mut out, moves);
    }
    Ok(out.finish())
}

fn add_histograms(out: &mut Exposition, reply: &OwnedFrame, info: &Info<'_>) {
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

fn add_spikes(out: &mut Exposition, reply: &OwnedFrame) {
    for spike in Client::items(reply) {
        if let [event, OwnedFrame::Integer(time), OwnedFrame::Integer(ms), ..] = Client::items(spike) {
            let labels = [("event_name", event.as_str().unwrap_or_default())];
            out.add("redis_latency_spike_last", &labels, time);
            out.add("redis_latency_spike_duration_seconds", &labels, *ms as f64 / 1e3);
        }
    }
}

fn add_slow_log(out: &mut Exposition, count: &OwnedFrame, newest: &OwnedFrame) {
    if let Some(count) = Client::integer(count) {
        out.add("redis_slowlog_length", &[], count);
    }
    if let OwnedFrame::Array(entries) = newest {
        let (id, us) = match entries.first().map(Client::items) {
            Some([OwnedFrame::Integer(id), _, OwnedFrame::Integer(us), ..]) => (*id, *us),
            _ => (0, 0),
        };
        out.add("redis_slowlog_last_id", &[], id);
        out.add("redis_last_slow_execution_duration_seconds", &[], us as f64 / 1e6);
    }
}

fn add_moves(out: &mut Exposition, moves: &[OwnedFrame]) {
    for operation in ["export", "import"] {
        let own = moves.iter().filter(|one| Client::entry_text(one, "operation").eq_ignore_ascii_case(operation));
        let outcomes: Vec<&str> = own.map(move_outcome).collect();
        for state in MOVE_OUTCOMES {
            let count = outcomes.iter().filter(|outcome| **outcome == state).count();
            out.add("cairn_slot_migrations", &[("operation", operation), ("state", state)], count);
        }
    }
    let unsent = moves.iter().map(|one| (entry_number(one, "total_keys") - entry_number(one, "sent_keys")).max(0));
    out.add("cairn_slot_migration_unsent_keys", &[], unsent.sum::<i64>());
}
