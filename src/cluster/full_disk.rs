//! A primary that cannot write its log hands over to a replica that can.
//!
//! If the disk is full, the replica must have much free space. Otherwise its disk would soon be full, too, and the shard
//! would have one working copy less.

use super::message::cairn_flag;
use super::state::ClusterState;

/// A checkpoint gets this time to free space. A handover that has failed is repeated after the same time.
const WAIT_MS: u64 = 3000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disk {
    /// Also the state of a server without a log.
    #[default]
    Roomy,
    /// The log takes writes, but has little space for more.
    Scarce,
    Full,
    /// The log takes no write before the next start.
    Failed,
}

impl ClusterState {
    /// Called at each tick.
    pub(super) fn check_disk(&mut self) {
        let (disk, now_ms) = (self.environment.disk, self.environment.now_ms);
        self.node_mut(self.myself).profile.has_little_space = disk != Disk::Roomy;
        if matches!(disk, Disk::Roomy | Disk::Scarce) || !self.myself().has_slots() || self.manual_failover.is_running()
        {
            self.unwritable_since_ms = None;
        } else if now_ms >= *self.unwritable_since_ms.get_or_insert(now_ms) + WAIT_MS
            && let Some(replica) = self.best_candidate(|node| {
                node.has_announced(cairn_flag::VOTER_LISTS) && (disk == Disk::Failed || !node.profile.has_little_space)
            })
        {
            tracing::warn!("This primary cannot write its log. It hands over to {}.", self.node(replica).id);
            self.offer_handover(replica);
        }
    }
}
