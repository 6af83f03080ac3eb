//! Groups the nodes into shards, as CLUSTER SHARDS shows them.

use std::collections::BTreeMap;

use super::node::{Node, NodeKey, flag};
use super::state::ClusterState;

impl ClusterState {
    /// Returns the nodes of each shard. The current primary of a shard comes first.
    pub fn shards(&self) -> Vec<Vec<NodeKey>> {
        let mut shards: BTreeMap<NodeKey, Vec<NodeKey>> = BTreeMap::new();
        for (key, _) in self.nodes() {
            let primary = self.shard_primary(key);
            let members = shards.entry(primary).or_insert_with(|| vec![primary]);
            members.extend((key != primary).then_some(key));
        }
        shards.into_values().collect()
    }

    /// Returns the current primary of the shard of a node, or the node itself if none is known.
    pub(super) fn shard_primary(&self, key: NodeKey) -> NodeKey {
        // The primary of a replica may have become a replica itself, so follow the chain. Outdated messages can cause a
        // loop in the chain, so limit its length.
        let chain = std::iter::successors(Some(key), |key| self.node(*key).primary);
        let last = chain.take(self.nodes.len()).last().unwrap_or(key);
        let node = self.node(last);
        // Redis 7.0 announces no shard id. So a working primary can have the id of a shard that it has left.
        let may_be_replaced = node.has(flag::FAILED | flag::SUSPECTED) || node.replaced_by.is_some();
        if node.has_slots() || node.is_primary() && !may_be_replaced {
            return last;
        }
        let rank = |other: &Node| (other.has_slots(), other.config_epoch);
        let primaries = self.nodes().filter(|(_, other)| other.is_primary() && other.shard_id == node.shard_id);
        primaries.max_by_key(|(_, other)| rank(other)).map_or(last, |(primary, _)| primary)
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster::{ClusterState, Settings};

    /// Returns the shards of a test cluster. Each tuple describes a node: shard, flags, primary and slots. The id of a
    /// node is its index in `nodes`.
    fn shards(nodes: &[(u8, &str, Option<u8>, &str)]) -> Vec<Vec<u32>> {
        let id = |digit: u8| digit.to_string().repeat(40);
        let line = |(number, (shard, flags, primary, slots)): (u8, &(u8, &str, Option<u8>, &str))| {
            let (own, shard, primary) = (id(number), id(*shard), primary.map_or("-".into(), id));
            format!("{own} 10.0.0.{number}:1@2,,shard-id={shard} {flags} {primary} 0 0 {number} connected {slots}\n")
        };
        let text: String = (0..).zip(nodes).map(line).collect();
        let state = ClusterState::from_config_text(&text, Settings::default(), 1).expect("a valid file");
        let digit = |key| state.node(key).id.as_str()[..1].parse().expect("a digit");
        state.shards().into_iter().map(|members| members.into_iter().map(digit).collect()).collect()
    }

    #[test]
    fn replaced_primaries_and_their_replicas_stay_in_the_shard() {
        let found = shards(&[
            (0, "myself,master", None, "0"),
            (1, "master,fail", None, ""),
            (1, "slave,fail", Some(1), ""),
            (1, "master,fail", None, ""),
            (1, "master", None, "1"),
            (1, "slave", Some(4), ""),
            (1, "slave", Some(5), ""),
        ]);
        assert_eq!(found, [vec![0], vec![4, 1, 2, 3, 5, 6]]);
    }

    #[test]
    fn other_primaries_have_their_own_shards() {
        let found = shards(&[
            (0, "myself,master", None, "0"),
            (0, "master", None, "1"),
            (0, "master", None, ""),
            (3, "master,fail", None, ""),
            (4, "master,fail", None, "2"),
        ]);
        assert_eq!(found, [[0], [1], [2], [3], [4]]);
    }
}
