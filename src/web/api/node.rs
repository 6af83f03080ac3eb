//! Requests about one node.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Output, text_field};
use crate::base::clock;
use crate::base::quoting::quote_if_needed;
use crate::resp::Reply;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view;
use crate::tool::error::ToolError;
use crate::web::error::HttpError;
use crate::web::replies::item;
use crate::web::visitor::Visitor;

const SHOWN_BYTES_MAX: usize = 200;
const KEYS_MAX: usize = 20;
const CLIENTS_MAX: usize = 100;
const HOT_KEY_SECONDS: u64 = 3;
/// One request scans keys for about this time. The page continues with the returned cursor.
const SCAN_MS: u64 = 200;

/// Calls `work` with a connection to the node that the input names. An empty id names this server.
pub(super) fn on_node(visitor: &mut Visitor, input: &Value, work: fn(&mut Client, &Value) -> Output) -> Output {
    let id = text_field(input, "node")?;
    if id.is_empty() {
        return work(&mut visitor.client, input);
    }
    match view::read(&mut visitor.client)?.iter().find(|node| node.id == id) {
        Some(node) if node.has("myself") => work(&mut visitor.client, input),
        Some(node) => work(&mut Client::connect(&node.address, &visitor.credentials)?, input),
        None => Err(HttpError::UnknownNode),
    }
}

/// Returns the start of a key or an argument, in the quoting of redis-cli.
fn shown(word: &Reply) -> String {
    let bytes = word.as_bytes().unwrap_or_default();
    let (start, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    format!("{}{}", quote_if_needed(start), if rest.is_empty() { "" } else { "…" })
}

pub(super) fn fail_over(client: &mut Client, _: &Value) -> Output {
    client.run(&["CLUSTER", "FAILOVER"])?;
    Ok(Value::Null)
}

pub(super) fn slow_commands(client: &mut Client, _: &Value) -> Output {
    let reply = client.run(&["SLOWLOG", "GET", "25"])?;
    let rows = reply.items().iter().filter_map(|entry| {
        let [_, Reply::Integer(time), Reply::Integer(us), words, address, ..] = entry.items() else {
            return None;
        };
        let words: Vec<String> = words.items().iter().map(shown).collect();
        Some(json!({ "time": time, "us": us, "command": words.join(" "), "client": shown(address) }))
    });
    Ok(rows.collect())
}

/// Returns the clients with the most memory.
pub(super) fn clients(client: &mut Client, _: &Value) -> Output {
    let text = client.text(&["CLIENT", "LIST"])?;
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_by_cached_key(|line| Reverse(item(line, ' ', "tot-mem").parse().unwrap_or(0u64)));
    let rows = lines.iter().take(CLIENTS_MAX).map(|line| {
        let start = |name| item(line, ' ', name).chars().take(SHOWN_BYTES_MAX).collect::<String>();
        Value::from_iter(["addr", "name", "user", "cmd", "idle", "tot-mem"].map(|name| (name, start(name))))
    });
    Ok(json!({ "count": lines.len(), "rows": rows.collect::<Value>() }))
}

/// Counts the CPU time of each key for some seconds. Fails if somebody else is counting.
pub(super) fn hot_keys(client: &mut Client, _: &Value) -> Output {
    let (count, seconds) = (KEYS_MAX.to_string(), HOT_KEY_SECONDS.to_string());
    client.run(&["HOTKEYS", "START", "METRICS", "1", "CPU", "COUNT", &count, "DURATION", &seconds])?;
    std::thread::sleep(Duration::from_secs(HOT_KEY_SECONDS));
    let reply = client.run(&["HOTKEYS", "GET"])?;
    let keys = reply.items().first().and_then(|report| report.entry("by-cpu-time-us"));
    let pairs = keys.map_or(&[][..], Reply::items).chunks_exact(2);
    Ok(pairs.map(|pair| json!({ "key": shown(&pair[0]), "us": pair[1].integer() })).collect())
}

/// Continues a scan of one database, and returns the largest keys of this step.
pub(super) fn large_keys(client: &mut Client, input: &Value) -> Output {
    let (db, mut cursor) = (text_field(input, "db")?, text_field(input, "cursor")?.to_owned());
    if db != "0" {
        client.run(&["SELECT", db])?;
    }
    if input["isClusterReplica"] == true {
        client.run(&["READONLY"])?;
    }
    let (mut largest, mut measured, deadline_ms) = (Vec::new(), 0, clock::steady_ms() + SCAN_MS);
    loop {
        let reply = client.run(&["SCAN", &cursor, "COUNT", "200"])?;
        let [next, Reply::Array(keys)] = reply.items() else {
            return Err(ToolError::Other(format!("{}: unexpected reply to SCAN", client.address())).into());
        };
        let commands: Vec<[&[u8]; 3]> =
            keys.iter().map(|key| [b"MEMORY".as_slice(), b"USAGE", key.as_bytes().unwrap_or_default()]).collect();
        // A key has no size if it is gone, or if the user may not read it.
        for (size, key) in client.run_all(&commands)?.iter().zip(keys) {
            largest.extend(size.integer().map(|bytes| (Reverse(bytes), shown(key))));
            measured += u64::from(size.integer().is_some());
        }
        largest.sort_unstable();
        largest.truncate(KEYS_MAX);
        cursor = shown(next);
        if cursor == "0" || clock::steady_ms() >= deadline_ms {
            let rows = largest.iter().map(|(Reverse(bytes), key)| json!({ "key": key, "bytes": bytes }));
            return Ok(json!({ "cursor": cursor, "measured": measured, "rows": rows.collect::<Value>() }));
        }
    }
}
