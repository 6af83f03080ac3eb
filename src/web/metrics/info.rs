//! Turns the reply to INFO into metrics.

use std::collections::BTreeMap;

use super::exposition::{Exposition, Kind};
use super::names::{metric_name, second_name};
use crate::web::refusals::REFUSAL_CODES;
use crate::web::replies::{info_fields, item};

const INSTANCE_LABELS: [&str; 12] = [
    "cairn_commit",
    "cairn_version",
    "master_replid",
    "maxmemory_policy",
    "os",
    "process_id",
    "redis_build_id",
    "redis_mode",
    "redis_version",
    "role",
    "run_id",
    "tcp_port",
];
/// These labels exist only if INFO has the field.
const OPTIONAL_INSTANCE_LABELS: [&str; 2] = ["valkey_release_stage", "valkey_version"];
/// These codes of `write_error` always have a series, so that a board shows 0 instead of no data.
const WRITE_ERROR_CODES: [&str; 8] =
    ["CLUSTERDOWN", "LOADING", "MISCONF", "NOACKS", "NOREPLICAS", "OOM", "PAUSED", "READONLY"];
/// These fields of a replica have the address of its primary as labels.
const LINK_FIELDS: [&str; 4] =
    ["master_link_status", "master_last_io_seconds_ago", "master_sync_in_progress", "slave_repl_offset"];

pub(super) struct Info<'t>(BTreeMap<&'t str, &'t str>);

fn parse_number(text: &str) -> Option<f64> {
    match text {
        "ok" | "up" => Some(1.0),
        "err" | "down" | "fail" => Some(0.0),
        _ => text.parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

fn item_number(text: &str, name: &str) -> f64 {
    parse_number(item(text, ',', name)).unwrap_or(0.0)
}

/// Returns true for a name such as `db0`.
fn is_numbered(field: &str, prefix: &str) -> bool {
    field.strip_prefix(prefix).is_some_and(|number| number.parse::<u32>().is_ok())
}

impl<'t> Info<'t> {
    pub fn parse(text: &'t str) -> Info<'t> {
        let mut fields: BTreeMap<&str, &str> = info_fields(text).collect();
        // INFO leaves out an empty database. Boards should show 0 keys instead of no data.
        fields.entry("db0").or_default();
        Info(fields)
    }

    pub fn has(&self, field: &str) -> bool {
        self.0.contains_key(field)
    }

    fn text(&self, field: &str) -> &'t str {
        self.0.get(field).copied().unwrap_or_default()
    }

    pub fn number(&self, field: &str) -> f64 {
        parse_number(self.text(field)).unwrap_or(0.0)
    }

    /// Returns an item of the statistics of a command, such as `calls`.
    pub fn of_command(&self, command: &str, name: &str) -> f64 {
        item_number(self.text(&format!("cmdstat_{command}")), name)
    }

    pub fn add_to(&self, out: &mut Exposition) {
        let link = ["master_host", "master_port"].map(|name| (name, self.text(name)));
        for (&field, &value) in &self.0 {
            if let Some(command) = field.strip_prefix("cmdstat_") {
                add_command(out, command, value);
            } else if let Some(command) = field.strip_prefix("latency_percentiles_usec_") {
                self.add_percentiles(out, command, value);
            } else if let Some(code) = field.strip_prefix("errorstat_") {
                out.add("redis_errors_total", &[("err", code)], item_number(value, "count"));
            } else if is_numbered(field, "db") {
                out.add("redis_db_keys", &[("db", field)], item_number(value, "keys"));
                out.add("redis_db_keys_expiring", &[("db", field)], item_number(value, "expires"));
                // redis_exporter always uses this name for the fourth item of the line.
                out.add("redis_db_keys_cached", &[("db", field)], item_number(value, "subexpiry"));
                out.add("redis_db_avg_ttl_seconds", &[("db", field)], item_number(value, "avg_ttl") / 1e3);
            } else if is_numbered(field, "search_index") {
                add_index(out, value);
            } else if is_numbered(field, "cross_shard_prefix") {
                let labels = ["db", "prefix"].map(|name| (name, item(value, ',', name)));
                out.add("cairn_cross_shard_prefix_transactions_total", &labels, item_number(value, "transactions"));
            } else if is_numbered(field, "slave") {
                self.add_replica(out, value);
            } else if let Some((number, name)) = parse_number(value).zip(metric_name(field)) {
                out.add(&name, if LINK_FIELDS.contains(&field) { &link } else { &[] }, number);
                if let Some(name) = second_name(field) {
                    out.add(&format!("redis_{name}"), &[], number);
                }
            }
        }
        // Prometheus sees no increase in a series that begins with the first errors.
        for code in REFUSAL_CODES.into_iter().filter(|code| !self.has(&format!("errorstat_{code}"))) {
            out.add("redis_errors_total", &[("err", code)], 0);
        }
        if self.text("role") == "slave" {
            out.add("redis_slave_info", &[link[0], link[1], ("read_only", self.text("slave_read_only"))], 1);
        }
        if let Some(error) = self.0.get("log_checkpoint_error") {
            out.add("cairn_log_checkpoint_status", &[], u8::from(*error == "none"));
        }
        if let Some(error) = self.0.get("write_error") {
            add_write_error(out, error);
        }
        let started_s = self.number("server_time_usec") / 1e6 - self.number("uptime_in_seconds");
        out.add("redis_start_time_seconds", &[], started_s.floor());
        out.add("redis_config_maxmemory", &[], self.number("maxmemory"));
        let labels =
            INSTANCE_LABELS.into_iter().chain(OPTIONAL_INSTANCE_LABELS.into_iter().filter(|name| self.has(name)));
        out.add("redis_instance_info", &Vec::from_iter(labels.map(|name| (name, self.text(name)))), 1);
        out.add("redis_up", &[], 1);
    }

    fn add_percentiles(&self, out: &mut Exposition, command: &str, text: &str) {
        const NAME: &str = "redis_latency_percentiles_usec";
        for (percent, us) in text.split(',').filter_map(|item| item.strip_prefix('p')?.split_once('=')) {
            let labels = [("cmd", command), ("quantile", percent)];
            out.add_part(Kind::Summary, NAME, "", &labels, parse_number(us).unwrap_or(0.0));
        }
        for (suffix, name) in [("_sum", "usec"), ("_count", "calls")] {
            out.add_part(Kind::Summary, NAME, suffix, &[("cmd", command)], self.of_command(command, name));
        }
    }

    fn add_replica(&self, out: &mut Exposition, text: &str) {
        let labels = [("slave_ip", "ip"), ("slave_port", "port"), ("slave_state", "state")];
        let (labels, offset) =
            (labels.map(|(label, name)| (label, item(text, ',', name))), item_number(text, "offset"));
        out.add("redis_connected_slave_lag_seconds", &labels, item_number(text, "lag"));
        out.add("redis_connected_slave_offset_bytes", &labels, offset);
        out.add("cairn_replica_lag_bytes", &labels, (self.number("master_repl_offset") - offset).max(0.0));
    }
}

fn add_index(out: &mut Exposition, text: &str) {
    let labels = [("index", item(text, ',', "name"))];
    for (metric, name, divisor) in [
        ("cairn_index_documents", "documents", 1.0),
        ("cairn_index_memory_bytes", "memory", 1.0),
        ("cairn_index_failures_total", "failures", 1.0),
        ("cairn_index_progress_ratio", "progress", 1.0),
        ("cairn_index_out_of_memory", "out_of_memory", 1.0),
        ("cairn_index_queries_total", "queries", 1.0),
        ("cairn_index_query_seconds_total", "query_usec", 1e6),
    ] {
        out.add(metric, &labels, item_number(text, name) / divisor);
    }
}

fn add_write_error(out: &mut Exposition, error: &str) {
    let current = error.split(' ').next().filter(|code| *code != "none");
    out.add("cairn_writes_accepted", &[], u8::from(current.is_none()));
    for code in WRITE_ERROR_CODES.into_iter().chain(current.filter(|code| !WRITE_ERROR_CODES.contains(code))) {
        out.add("cairn_writes_refused", &[("reason", code)], u8::from(current == Some(code)));
    }
}

fn add_command(out: &mut Exposition, command: &str, text: &str) {
    let labels = [("cmd", command)];
    out.add("redis_commands_total", &labels, item_number(text, "calls"));
    out.add("redis_commands_duration_seconds_total", &labels, item_number(text, "usec") / 1e6);
    out.add("redis_commands_rejected_calls_total", &labels, item_number(text, "rejected_calls"));
    out.add("redis_commands_failed_calls_total", &labels, item_number(text, "failed_calls"));
}
