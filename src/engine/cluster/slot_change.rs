//! A client that waits in CLUSTER SETSLOT. Its connection owns the wait and polls it.
//!
//! First it waits a limited time until the replicas acknowledge the replication stream, which contains the moved keys.
//! After that, the replicas must answer on the bus: see [`crate::cluster::moves::by_key::slot_change`].

use std::task::Poll;

use crate::base::clock;
use crate::cluster::admin::AdminResult;
use crate::cluster::moves::by_key::slot_change::PendingSlotChange;
use crate::engine::state::Engine;

/// Longest wait for acknowledgements. A slow replica slows a move down, but does not stop it. A replica that has been
/// silent for this time is ignored.
const ACK_TIMEOUT_MS: u64 = 2000;

pub struct SlotChangeWait {
    pending: PendingSlotChange,
    /// The offset that the replicas must acknowledge.
    offset: u64,
    /// A value of [`clock::steady_ms`].
    ack_deadline_ms: u64,
    /// The end of the option TIMEOUT, on the same clock.
    pub deadline_ms: Option<u64>,
}

impl SlotChangeWait {
    /// Time between two polls if no replica answers.
    pub const POLL_MS: u64 = 100;

    /// Starts the wait. The caller must hold the global lock.
    pub fn begin(engine: &Engine, pending: PendingSlotChange, deadline_ms: Option<u64>) -> SlotChangeWait {
        let offset = engine.feeds.replication_stream.end();
        engine.feeds.replication_stream.request_acks();
        SlotChangeWait { pending, offset, ack_deadline_ms: clock::steady_ms() + ACK_TIMEOUT_MS, deadline_ms }
    }

    pub fn poll(&mut self, engine: &Engine) -> Poll<AdminResult> {
        let (replicas, now_ms) = (&engine.replication.replicas, clock::steady_ms());
        let lagging = replicas.count_if(|progress| progress.is_catching_up(self.offset, now_ms, ACK_TIMEOUT_MS));
        if lagging > 0 && now_ms < self.ack_deadline_ms {
            return Poll::Pending;
        }
        engine.administer_cluster(|state| state.poll_slot_change(&mut self.pending)).unwrap_or(Poll::Ready(Ok(())))
    }
}
