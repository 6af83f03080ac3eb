//! Reads the replies that both the metrics and the page need. An error reply counts as an empty one.

use crate::metrics::histogram::reported_bound_us;
use crate::resp::Reply;

/// Number of latency buckets. The last one ends at about one second.
pub(super) const BUCKET_COUNT: usize = 21;
/// The latency of the page leaves out these commands, which monitoring and replication send.
const BACKGROUND_COMMANDS: [&str; 9] =
    ["auth", "client", "cluster", "config", "hotkeys", "info", "latency", "replconf", "slowlog"];

/// Iterates over the names and values in a reply to INFO.
pub(super) fn info_fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    info.lines().filter_map(|line| line.split_once(':'))
}

/// Returns a value in a text of the form `name=value,name=value`, or an empty text.
pub(super) fn item<'t>(text: &'t str, separator: char, name: &str) -> &'t str {
    text.split(separator).find_map(|item| item.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

pub(super) fn entry_number(map: &Reply, name: &str) -> i64 {
    map.entry(name).and_then(Reply::integer).unwrap_or(0)
}

/// `command` is a full name, such as `client|list`.
pub(super) fn is_background(command: &str) -> bool {
    command.split('|').next().is_some_and(|name| BACKGROUND_COMMANDS.contains(&name))
}

pub(super) fn bucket_bounds_us() -> [u64; BUCKET_COUNT] {
    std::array::from_fn(|power| reported_bound_us(1 << power))
}

pub(super) struct CommandHistogram<'r> {
    pub command: &'r str,
    pub calls: i64,
    /// Number of calls up to each bound.
    pub counts: [i64; BUCKET_COUNT],
}

/// Reads a reply to LATENCY HISTOGRAM. Adds the buckets that the reply leaves out, so that histograms can be summed.
pub(super) fn histograms(reply: &Reply) -> impl Iterator<Item = CommandHistogram<'_>> {
    reply.items().chunks_exact(2).filter_map(|entry| {
        let buckets = entry[1].entry("histogram_usec")?.items();
        let counts = bucket_bounds_us().map(|bound| {
            let last = buckets.chunks_exact(2).rfind(|bucket| bucket[0].integer() <= Some(bound as i64));
            last.and_then(|bucket| bucket[1].integer()).unwrap_or(0)
        });
        Some(CommandHistogram { command: entry[0].as_str()?, calls: entry_number(&entry[1], "calls"), counts })
    })
}

/// Returns the outcome of an entry of CLUSTER GETSLOTMIGRATIONS, or `running`.
pub(super) fn move_outcome(entry: &Reply) -> &'static str {
    let state = entry.entry_text("state");
    MOVE_OUTCOMES.into_iter().find(|outcome| *outcome == state).unwrap_or("running")
}

pub(super) const MOVE_OUTCOMES: [&str; 4] = ["running", "success", "failed", "cancelled"];
