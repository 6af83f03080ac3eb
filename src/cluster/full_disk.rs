//! A primary that cannot write its log hands over to a replica that can.
//!
//! If the disk is full, the replica must have much free space. Otherwise its disk would soon be full, too, and the shard
//! would have one working copy less.

use super::heartbeat::TICK_MS;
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
        let disk = self.environment.disk;
        self.node_mut(self.myself).profile.has_little_space = disk != Disk::Roomy;
        self.unwritable_ms = match disk {
            _ if !self.myself().has_slots() || self.manual_failover.is_running() => 0,
            Disk::Roomy => 0,
            // Each checkpoint may free a little space, which the next writes use up.
            Disk::Scarce => self.unwritable_ms,
            Disk::Full | Disk::Failed => self.unwritable_ms + TICK_MS,
        };
        if self.unwritable_ms >= WAIT_MS
            && let Some(replica) = self.best_candidate(|node| {
                node.has_announced(cairn_flag::GROUPS) && (disk == Disk::Failed || !node.profile.has_little_space)
            })
        {
            tracing::warn!("This primary cannot write its log. It hands over to {}.", self.node(replica).id);
            self.offer_handover(replica);
        }
    }
}
