//! Clusters with one shard: their elections, `standalone-port`, `sentinel-port`, their shared values, and the way in.

mod failovers;
mod forwarding;
mod move_in;
mod sentinel;
mod shared_values;
mod tool;
mod under_load;

use crate::support::{Node, start_cluster_with, wait_until};

/// Node 0 is the primary. See `start_cluster` for `kinds`.
pub fn start_group(kinds: &str, arguments: &[&str]) -> Vec<Node> {
    let nodes = start_cluster_with(kinds, 1, &[&["--cluster-node-timeout", "3000"], arguments].concat());
    wait_until("the nodes have their shared values", || {
        nodes.iter().all(|node| node.directory.path("nodes.conf.shared").exists())
    });
    nodes
}

/// Waits until a running node has all slots, and returns its index.
fn primary_of(nodes: &mut [Node]) -> usize {
    let mut found = None;
    wait_until("a node is the primary", || {
        let has_slots = |node: &Node| {
            node.run("CLUSTER NODES").text().lines().any(|line| line.contains("myself") && line.ends_with("0-16383"))
        };
        found = nodes.iter_mut().position(|node| !node.server.has_ended() && node.is_ok() && has_slots(node));
        found.is_some()
    });
    found.unwrap()
}

/// Waits until all nodes with data have the writes of the primary.
pub fn wait_for_replicas(nodes: &[Node]) {
    let position = |node: &Node| {
        ["master_replid", "master_repl_offset"].map(|name| node.server.client().info("replication", name))
    };
    wait_until("the replicas have all writes", || {
        let is_linked = |node: &Node| !node.run("INFO replication").text().contains("master_link_status:down");
        nodes.iter().all(|node| node.is_ok() && is_linked(node) && position(node) == position(&nodes[0]))
    });
}
