//! Makes one reply to INFO out of those of all nodes.
//!
//! The text is that of the nearest primary. Its figures about keys, memory and commands become sums over all primaries,
//! and its numbers of clients and of transactions across shards become sums over all nodes.

use std::collections::{BTreeMap, HashMap};

use super::merge::Answer;
use crate::base::number::format_bytes;
use crate::resp::{ReplyWriter, raw_reply};

const OF_ALL_NODES: [&str; 9] = [
    "connected_clients",
    "blocked_clients",
    "pubsub_clients",
    "cross_shard_transactions",
    "cross_shard_conflicts",
    "cross_shard_retries",
    "cross_shard_waits",
    "cross_shard_takeovers",
    "cross_shard_undecided",
];
const OF_PRIMARIES: [&str; 16] = [
    "used_memory",
    "used_memory_rss",
    "used_memory_peak",
    "used_memory_overhead",
    "used_memory_startup",
    "used_memory_dataset",
    "maxmemory",
    "total_commands_processed",
    "total_error_replies",
    "instantaneous_ops_per_sec",
    "expired_keys",
    "evicted_keys",
    "keyspace_hits",
    "keyspace_misses",
    "tracking_total_keys",
    "tracking_total_items",
];
const KEYSPACE: &str = "# Keyspace";
/// The headings of sections with lines such as `cmdstat_get:calls=1,usec=2`, each with the start of its lines.
const TABLES: [(&str, &str); 2] = [("# Commandstats", "cmdstat_"), ("# Errorstats", "errorstat_")];

#[derive(Default)]
struct Database {
    keys: u64,
    expires: u64,
    /// The sum of the times to live.
    ttl_ms: u128,
    expiring_hashes: u64,
}

fn lines_of<'a>(answer: &Answer<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let text = raw_reply::text(answer.reply).unwrap_or_default();
    text.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end)
}

fn field(line: &[u8]) -> Option<(&str, &str)> {
    str::from_utf8(line).ok()?.split_once(':')
}

/// Reads a line such as `db0:keys=1,expires=0,avg_ttl=0,subexpiry=0`.
fn database_of(line: &[u8]) -> Option<(u64, [u64; 4])> {
    let (name, value) = field(line).filter(|(_, value)| value.starts_with("keys="))?;
    let numbers: Option<Vec<u64>> = value.split(',').map(|item| item.split_once('=')?.1.parse().ok()).collect();
    Some((name.strip_prefix("db")?.parse().ok()?, numbers?.try_into().ok()?))
}

/// Returns the lines of all primaries that begin with `start`. Lines with the same name become one.
fn add_rows(answers: &[Answer<'_>], start: &str) -> Vec<String> {
    let mut rows = BTreeMap::<&str, Vec<(&str, f64)>>::new();
    let lines = answers.iter().filter(|answer| answer.is_primary).flat_map(lines_of).filter_map(field);
    for (name, columns) in lines.filter(|(name, _)| name.starts_with(start)) {
        let row = rows.entry(name).or_default();
        for (column, value) in columns.split(',').filter_map(|item| item.split_once('=')) {
            let value = value.parse().unwrap_or(0.0);
            match row.iter_mut().find(|(known, _)| *known == column) {
                Some((_, sum)) => *sum = if column.ends_with("_max") { sum.max(value) } else { *sum + value },
                None => row.push((column, value)),
            }
        }
    }
    let write_row = |(name, row): (&str, Vec<(&str, f64)>)| {
        let sum_of = |wanted| row.iter().find(|(column, _)| *column == wanted).map_or(0.0, |(_, sum)| *sum);
        let write_column = |(column, sum): &(&str, f64)| match *column {
            "usec_per_call" => format!("{column}={:.2}", sum_of("usec") / sum_of("calls").max(1.0)),
            _ if sum.fract() > 0.0 => format!("{column}={sum:.2}"),
            _ => format!("{column}={sum}"),
        };
        format!("{name}:{}", row.iter().map(write_column).collect::<Vec<_>>().join(","))
    };
    rows.into_iter().map(write_row).collect()
}

pub(super) fn has_keyspace(answers: &[Answer<'_>]) -> bool {
    lines_of(&answers[0]).any(|line| line == KEYSPACE.as_bytes())
}

/// Leaves out the section Keyspace unless the answers cover each slot once.
pub(super) fn merge(answers: &[Answer<'_>], is_covered: bool, reply: &mut ReplyWriter<'_>) {
    let (mut sums, mut databases) = (HashMap::<&str, u64, foldhash::fast::FixedState>::default(), BTreeMap::new());
    for (answer, line) in answers.iter().flat_map(|answer| lines_of(answer).map(move |line| (answer, line))) {
        let Some((name, value)) = field(line) else { continue };
        if OF_ALL_NODES.contains(&name) || answer.is_primary && OF_PRIMARIES.contains(&name) {
            *sums.entry(name).or_default() += value.parse().unwrap_or(0);
        } else if let Some((db, [keys, expires, ttl_ms, hashes])) = database_of(line).filter(|_| answer.is_primary) {
            let sum: &mut Database = databases.entry(db).or_default();
            (sum.keys, sum.expires, sum.expiring_hashes) =
                (sum.keys + keys, sum.expires + expires, sum.expiring_hashes + hashes);
            sum.ttl_ms += u128::from(ttl_ms) * u128::from(expires);
        }
    }
    let mut text = Vec::new();
    let mut write = |line: &[u8]| text.extend([line, b"\r\n"].into_iter().flatten());
    for line in lines_of(answers.iter().find(|answer| answer.is_primary).unwrap_or(&answers[0])) {
        let name = field(line).map_or("", |(name, _)| name);
        if let Some(sum) = sums.get(name) {
            write(format!("{name}:{sum}").as_bytes());
        } else if let Some(sum) = name.strip_suffix("_human").and_then(|name| sums.get(name)) {
            write(format!("{name}:{}", format_bytes(*sum)).as_bytes());
        } else if line == KEYSPACE.as_bytes() && is_covered {
            write(line);
            for (db, Database { keys, expires, ttl_ms, expiring_hashes }) in &databases {
                let average_ms = ttl_ms / u128::from(*expires).max(1);
                write(
                    format!("db{db}:keys={keys},expires={expires},avg_ttl={average_ms},subexpiry={expiring_hashes}")
                        .as_bytes(),
                );
            }
        } else if let Some((_, start)) = TABLES.iter().find(|(heading, _)| line == heading.as_bytes()) {
            write(line);
            add_rows(answers, start).iter().for_each(|row| write(row.as_bytes()));
        } else if line != KEYSPACE.as_bytes()
            && database_of(line).is_none()
            && !TABLES.iter().any(|(_, start)| name.starts_with(start))
        {
            write(line);
        }
    }
    reply.verbatim("txt", text);
}
