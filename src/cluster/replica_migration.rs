//! Moves a replica to a primary that has slots but no working replica.
//!
//! The replica comes from the primary with the most replicas. Of these replicas, the replica with the lowest id moves.
//! All nodes apply the same rule, so no vote is needed.

use std::collections::BTreeMap;

use super::node::{NodeKey, flag};
use super::state::ClusterState;

/// A replica moves only if a primary has had no working replica for this time. After a failover, the replicas need some
/// time to report their new primary.
const ORPHANED_MS: u64 = 5000;

impl ClusterState {
    pub(super) fn consider_replica_migration(&mut self) {
        let my_primary = self.my_primary().filter(|_| self.is_ok && self.settings.allow_replica_migration);
        // Time counts only while this node and the other primary work. After an interruption, the wait begins again.
        for node in
            self.nodes.values_mut().filter(|node| my_primary.is_none() || !node.is_primary() || node.is_failed())
        {
            node.orphaned_since_ms = 0;
        }
        let Some(my_primary) = my_primary else { return };
        let now_ms = self.environment.now_ms;
        let mut working_counts = BTreeMap::new();
        for primary in self.nodes.values().filter(|node| node.works()).filter_map(|node| node.primary) {
            *working_counts.entry(primary).or_insert(0) += 1;
        }
        let working = |key: NodeKey| working_counts.get(&key).copied().unwrap_or(0);
        let primaries = self.nodes().filter(|(_, node)| node.is_primary() && !node.is_failed());
        let counts: Vec<(NodeKey, usize)> = primaries.map(|(key, _)| (key, working(key))).collect();
        let most = counts.iter().map(|(_, count)| *count).max().unwrap_or(0);
        let mine = working(my_primary);
        let mut orphan = None;
        for (key, count) in &counts {
            let node = self.node_mut(*key);
            let is_orphaned = *count == 0 && node.slot_count > 0 && node.has(flag::MIGRATE_TO);
            match (is_orphaned, node.orphaned_since_ms) {
                (false, _) => node.orphaned_since_ms = 0,
                (true, 0) => node.orphaned_since_ms = now_ms,
                (true, since_ms) if now_ms - since_ms > ORPHANED_MS => orphan = orphan.or(Some(*key)),
                _ => {}
            }
        }
        let Some(orphan) = orphan.filter(|_| most >= 2 && mine == most && mine > self.settings.migration_barrier)
        else {
            return;
        };
        let richest = counts.iter().filter(|(_, count)| *count == most);
        let candidates = richest.flat_map(|(key, _)| self.replicas_of(*key)).filter(|(_, node)| node.works());
        if candidates.min_by_key(|(_, node)| node.id).is_some_and(|(key, _)| key == self.myself)
            && !self.is_needed_for_acks(my_primary)
        {
            tracing::warn!("The primary {} has no replica. This node becomes one.", self.node(orphan).id);
            self.follow(orphan);
        }
    }

    /// Returns true if `primary` would have too few in-sync replicas for `replica-acks` without this node.
    fn is_needed_for_acks(&self, primary: NodeKey) -> bool {
        let others = self.replicas_of(primary).filter(|(key, node)| *key != self.myself && node.works());
        let count = others.filter(|(_, node)| self.is_in_sync(node) == Some(true)).count();
        self.in_sync_set(self.myself()).is_some() && count < self.settings.replica_acks.max(1)
    }
}
