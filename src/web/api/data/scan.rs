//! One step of the key browser: scans all primaries at the same time, for a short time.
//!
//! The server keeps no state. The page sends back the cursor of each node whose scan has not ended.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use super::byte_string;
use super::exchange::{Expected, Replies, exchange, reply_to_json};
use crate::base::clock;
use crate::base::quoting::escape;
use crate::net::client::Fault;
use crate::resp::Reply;
use crate::tool::cluster::client::{Client, in_parallel};
use crate::tool::cluster::view::{self, NodeView};
use crate::tool::error::ToolError;
use crate::web::api::{Output, text_field};
use crate::web::error::HttpError;
use crate::web::visitor::Visitor;

/// A step ends when the nodes together have found this number of keys.
const WANTED_KEYS: usize = 100;
/// A step also ends after this time.
const STEP_MS: u64 = 150;
/// The highest COUNT of SCAN, which limits the delay for other clients.
const COUNT_MAX: usize = 1000;
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The commands for the type, the time to live and the memory of a key.
const FACTS: [&[&[u8]]; 3] = [&[b"TYPE"], &[b"PTTL"], &[b"MEMORY", b"USAGE"]];

/// Why the scan of one node has failed.
enum ScanError {
    Command(ToolError),
    /// The address of the node, and the reason why its reply is incomplete.
    Incomplete(String, Fault),
}

impl fmt::Display for ScanError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScanError::Command(error) => error.fmt(formatter),
            ScanError::Incomplete(address, Fault::TooLarge) => {
                write!(formatter, "{address} has keys with too long names")
            }
            ScanError::Incomplete(address, _) => write!(formatter, "{address} does not answer"),
        }
    }
}

impl From<ToolError> for ScanError {
    fn from(error: ToolError) -> ScanError {
        ScanError::Command(error)
    }
}

struct Search<'i> {
    db: &'i str,
    pattern: Vec<u8>,
    /// Empty for all types.
    type_name: &'i str,
    /// Number of keys after which the step of a node ends.
    share: usize,
}

struct Step {
    keys: Vec<Value>,
    cursor: String,
    /// About the number of keys that SCAN has compared with the pattern.
    visited: usize,
}

pub(in crate::web::api) fn scan(visitor: &mut Visitor, input: &Value) -> Output {
    let pattern = byte_string::from_json(&input["pattern"]);
    let pattern = pattern.ok_or_else(|| HttpError::bad_request("The field pattern must be a byte string."))?;
    let is_cluster = visitor.engine.config.load().cluster_enabled;
    let nodes = if is_cluster { view::read(&mut visitor.client)? } else { Vec::new() };
    let owners: Vec<&NodeView> = nodes.iter().filter(|node| node.slot_count() > 0).collect();
    // The id of a server without a cluster is empty.
    let starts: Vec<(&str, &str)> = match input["cursors"].as_object() {
        Some(cursors) => cursors.iter().filter_map(|(id, cursor)| Some((id.as_str(), cursor.as_str()?))).collect(),
        None if is_cluster => owners.iter().map(|node| (node.id.as_str(), "0")).collect(),
        None => vec![("", "0")],
    };
    let (starts, lost): (Vec<_>, Vec<_>) = starts
        .into_iter()
        .partition(|(id, _)| if is_cluster { owners.iter().any(|node| node.id == *id) } else { id.is_empty() });
    let share = WANTED_KEYS.div_ceil(starts.len().max(1));
    let search = Search { db: text_field(input, "db")?, pattern, type_name: text_field(input, "type")?, share };
    let (own, credentials) = (Mutex::new(&mut visitor.client), &visitor.credentials);
    let steps = in_parallel(&starts, |(id, cursor)| match owners.iter().find(|node| node.id == *id) {
        Some(node) if !node.has("myself") => {
            search.step(&mut Client::connect_within(&node.address, credentials, NODE_TIMEOUT)?, cursor)
        }
        _ => search.step(&mut own.lock(), cursor),
    });
    let (mut keys, mut cursors, mut visited) = (Vec::new(), Map::new(), 0);
    let mut errors = Vec::from_iter(lost.first().map(|_| "A shard has a new primary. Search again.".to_owned()));
    for ((id, _), step) in starts.iter().zip(steps) {
        match step {
            Ok(step) => {
                keys.extend(step.keys);
                visited += step.visited;
                cursors.extend((step.cursor != "0").then(|| ((*id).to_owned(), step.cursor.into())));
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    Ok(json!({ "keys": keys, "cursors": cursors, "visited": visited, "errors": errors }))
}

impl Search<'_> {
    fn step(&self, client: &mut Client, cursor: &str) -> Result<Step, ScanError> {
        if self.db != "0" {
            client.run(&["SELECT", self.db])?;
        }
        let (mut names, mut cursor, mut visited) = (Vec::new(), cursor.to_owned(), 0);
        let (mut count, deadline_ms) = (self.share, clock::steady_ms() + STEP_MS);
        loop {
            cursor = self.scan_once(client, &cursor, count, &mut names)?;
            visited += count;
            if cursor == "0" || names.len() >= self.share || clock::steady_ms() >= deadline_ms {
                return Ok(Step { keys: describe(client, &names)?, cursor, visited });
            }
            count = (2 * count).min(COUNT_MAX);
        }
    }

    /// Adds the found keys to `names`, and returns the next cursor.
    fn scan_once(
        &self,
        client: &mut Client,
        cursor: &str,
        count: usize,
        names: &mut Vec<Reply>,
    ) -> Result<String, ScanError> {
        let count = count.to_string();
        let mut words: Vec<&[u8]> =
            vec![b"SCAN", cursor.as_bytes(), b"MATCH", &self.pattern, b"COUNT", count.as_bytes()];
        if !self.type_name.is_empty() {
            words.extend([b"TYPE", self.type_name.as_bytes()]);
        }
        let parts = match run_whole(client, &[words])?.pop() {
            Some(Reply::Error(text)) => return Err(client.refusal(escape(&text, &[]).into_owned()).into()),
            Some(Reply::Array(items)) => <[Reply; 2]>::try_from(items).ok(),
            _ => None,
        };
        let Some([Reply::Text(next), Reply::Array(items)]) = parts else {
            return Err(ScanError::Incomplete(client.address().into(), Fault::Invalid));
        };
        names.extend(items);
        Ok(String::from_utf8_lossy(&next).into_owned())
    }
}

/// Returns each name with the replies to [`FACTS`]. A name that is cut has none.
fn describe(client: &mut Client, names: &[Reply]) -> Result<Vec<Value>, ScanError> {
    let whole_names = names.iter().filter_map(Reply::as_bytes);
    let commands: Vec<_> = whole_names.flat_map(|name| FACTS.map(|words| [words, &[name]].concat())).collect();
    let replies = run_whole(client, &commands)?;
    let mut facts = replies.chunks(FACTS.len());
    let describe_one = |name: &Reply| {
        let own = name.as_bytes().and_then(|_| facts.next()).unwrap_or_default();
        json!({ "name": reply_to_json(name), "facts": own.iter().map(reply_to_json).collect::<Value>() })
    };
    Ok(names.iter().map(describe_one).collect())
}

fn run_whole(client: &mut Client, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, ScanError> {
    match exchange(client, commands, Expected::OneForEach)? {
        Replies { items, stop: None } => Ok(items),
        Replies { stop: Some(stop), .. } => Err(ScanError::Incomplete(client.address().into(), stop)),
    }
}
