//! Gossip: each ping and pong contains news about other nodes. In this way, all nodes learn of new nodes and of
//! failures.

use super::message::GossipEntry;
use super::node::{Node, NodeKey, flag};
use super::state::ClusterState;
use crate::types::peer::Product;

/// Minimum number of gossip entries in a heartbeat. Reports of suspected and failed nodes are additional.
const ENTRIES_MIN: usize = 3;
/// A message to a node of Redis or Valkey contains one tenth of all nodes. Then these nodes need to send fewer pings.
const ENTRIES_SHARE: usize = 10;
/// Tolerated clock difference. A timestamp from another node may be this far in the future.
const CLOCK_DIFFERENCE_MS: u64 = 500;

impl ClusterState {
    /// Returns news for a message to `receiver`: about the next few nodes, and about each node with [`needs_report`].
    pub(super) fn gossip_entries(&mut self, receiver: Option<NodeKey>) -> Vec<GossipEntry> {
        let is_candidate = |(key, node): &(&NodeKey, &Node)| {
            Some(**key) != receiver
                && !node.has(flag::MYSELF | flag::HANDSHAKE | flag::NO_ADDRESS)
                && !needs_report(node)
                && (node.is_connected || node.slot_count > 0)
        };
        let is_cairn = receiver.is_some_and(|key| self.node(key).runs(Product::Cairn));
        let count = ENTRIES_MIN.max(if is_cairn { 0 } else { self.nodes.len() / ENTRIES_SHARE });
        let in_turn = self.nodes.range(self.gossip_cursor..).chain(self.nodes.range(..self.gossip_cursor));
        let mut keys: Vec<NodeKey> = in_turn.filter(is_candidate).map(|(key, _)| *key).take(count).collect();
        if !keys.is_empty() {
            // Advance by a random step. With a fixed step, a receiver could always get news about the same nodes.
            self.gossip_cursor = NodeKey(keys[self.rng.below(keys.len() as u64) as usize].0 + 1);
        }
        if self.has_suspects || self.has_failed_owners {
            keys.extend(self.keys_of(needs_report));
        }
        keys.into_iter().map(|key| gossip_entry(self.node(key))).collect()
    }

    /// Reads the news in a message. The caller has checked that `sender` is a known node, because anybody could send
    /// false news.
    pub(super) fn read_gossip(&mut self, sender: NodeKey, gossip: &[GossipEntry]) {
        for entry in gossip {
            match self.find(&entry.id) {
                Some(key) if key == self.myself => {}
                Some(key) => self.read_gossip_about(key, sender, entry),
                None => self.add_gossiped_node(entry),
            }
        }
    }

    fn read_gossip_about(&mut self, key: NodeKey, sender: NodeKey, entry: &GossipEntry) {
        let has_failed = entry.flags & (flag::SUSPECTED | flag::FAILED) != 0;
        if self.is_voter(self.node(sender)) {
            self.read_failure_report(key, sender, has_failed);
        }
        if has_failed {
            return;
        }
        let (latest_ms, pong_ms) =
            (self.environment.now_ms + CLOCK_DIFFERENCE_MS, u64::from(entry.pong_received_s) * 1000);
        let node = self.node_mut(key);
        // The sender has a recent answer of the node, so this node need not ping it.
        if node.ping_sent_ms == 0 && node.failure_reports.is_empty() && pong_ms <= latest_ms {
            node.pong_received_ms = node.pong_received_ms.max(pong_ms);
        }
        // The sender reaches the node at a different address.
        let moved = node.has(flag::SUSPECTED | flag::FAILED)
            && entry.flags & flag::NO_ADDRESS == 0
            && !entry.address.ip.is_empty()
            && node.address != entry.address;
        if moved {
            self.set_address(key, entry.address.clone());
            self.close_link(key);
        }
    }

    fn add_gossiped_node(&mut self, entry: &GossipEntry) {
        let has_address = entry.flags & flag::NO_ADDRESS == 0 && !entry.address.ip.is_empty();
        if !has_address || entry.flags & flag::HANDSHAKE != 0 || self.is_forgotten(&entry.id) {
            return;
        }
        let role = if entry.flags & flag::REPLICA != 0 { flag::REPLICA } else { flag::PRIMARY };
        let mut node = Node::new(entry.id, role | entry.flags & flag::EXTENSIONS, self.environment.now_ms);
        node.address = entry.address.clone();
        self.add_node(node);
    }
}

/// Returns true if each heartbeat must report this node: it is suspected, or it has failed and still has slots.
/// The message FAIL is sent only once. A replica that misses this message learns of the failure only from these reports.
fn needs_report(node: &Node) -> bool {
    (node.is_suspected() || node.is_failed() && node.has_slots()) && !node.has(flag::HANDSHAKE)
}

fn gossip_entry(node: &Node) -> GossipEntry {
    GossipEntry {
        id: node.id,
        ping_sent_s: (node.ping_sent_ms / 1000) as u32,
        pong_received_s: (node.pong_received_ms / 1000) as u32,
        address: node.address.clone(),
        flags: node.flags,
    }
}
