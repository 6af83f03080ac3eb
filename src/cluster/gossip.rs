//! Gossip: each ping and pong contains news about other nodes. In this way, all nodes learn of new nodes and of
//! failures.

use super::message::GossipEntry;
use super::node::{Node, NodeKey, flag};
use super::state::ClusterState;

/// Number of random nodes in a message, which also contains all suspected nodes.
const ENTRIES_MIN: usize = 3;
/// A message to a node of Redis or Valkey contains one tenth of all nodes. Then these nodes need to send fewer pings.
const ENTRIES_SHARE: usize = 10;
/// A time of another node may be this far in the future, because clocks differ.
const CLOCK_DIFFERENCE_MS: u64 = 500;

impl ClusterState {
    /// Returns news for a message to `receiver`: random nodes, and all suspected ones.
    pub(super) fn gossip_entries(&mut self, receiver: Option<NodeKey>) -> Vec<GossipEntry> {
        let is_candidate = |key: NodeKey, node: &Node| {
            key != self.myself
                && Some(key) != receiver
                && !node.has(flag::HANDSHAKE | flag::NO_ADDRESS)
                && (node.is_connected || node.slot_count > 0)
        };
        let (mut suspected, mut others) = (Vec::new(), Vec::new());
        for (key, node) in self.nodes() {
            if node.is_suspected() && !node.has(flag::HANDSHAKE) {
                suspected.push(key);
            } else if is_candidate(key, node) {
                others.push(key);
            }
        }
        let is_cairn = receiver.is_some_and(|key| self.node(key).is_cairn);
        let share = if is_cairn { 0 } else { self.nodes.len() / ENTRIES_SHARE };
        let count = share.max(ENTRIES_MIN).min(others.len());
        for at in 0..count {
            let other = at + self.rng.below((others.len() - at) as u64) as usize;
            others.swap(at, other);
        }
        others.truncate(count);
        others.iter().chain(&suspected).map(|key| gossip_entry(self.node(*key))).collect()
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
        if self.node(sender).is_voter() {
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
        let mut node = Node::new(entry.id, role, self.environment.now_ms);
        node.address = entry.address.clone();
        self.add_node(node);
    }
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
