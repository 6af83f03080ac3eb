//! `standalone-port` of a cluster with several shards.

mod failures;
mod growth;
mod keyspace;
mod rules;
mod sessions;
mod transactions;
mod transfers;

use std::collections::BTreeSet;

use crate::support::{Client, Node, start_cluster_with, wait_until};

/// A key for each of three shards, in their order.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// The first three nodes are the primaries. See `start_cluster` for `kinds`.
pub fn start_shards(kinds: &str, arguments: &[&str]) -> Vec<Node> {
    let nodes = start_cluster_with(kinds, 3, &[&["--cluster-node-timeout", "3000"], arguments].concat());
    wait_until("the nodes have their shared values", || {
        nodes.iter().all(|node| node.directory.path("nodes.conf.shared").exists())
    });
    nodes
}

/// Returns the keys of a whole scan. Calls `between` after each step.
fn scan(client: &mut Client, options: &str, mut between: impl FnMut()) -> BTreeSet<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), BTreeSet::new());
    loop {
        let reply = client.run(&format!("SCAN {cursor} {options}"));
        keys.extend(reply.items()[1].items().iter().map(|key| key.text().to_owned()));
        cursor = reply.items()[0].text().to_owned();
        if cursor == "0" {
            return keys;
        }
        between();
    }
}
