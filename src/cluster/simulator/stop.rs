//! A process gets SIGTERM. It does the steps of `server::shutdown`.

use super::world::{MachineId, World};
use crate::cluster::ClusterState;
use crate::cluster::manual_failover::Handover;

/// `shutdown-timeout`
const WAIT_MS: u64 = 10_000;
const HANDOVER_MS: u64 = 3000;

/// The steps of a primary that stops. It accepts no writes.
#[derive(Clone, Debug)]
pub enum Stop {
    /// `since_ms` is a time on the clock of the machine.
    WaitingForReplicas {
        since_ms: u64,
    },
    HandingOver {
        handover: Handover,
        deadline_ms: u64,
    },
}

impl World {
    pub fn terminate(&mut self, id: MachineId) {
        let since_ms = self.clock_ms(id);
        self.machines[id].stop.get_or_insert(Stop::WaitingForReplicas { since_ms });
        self.request_acks(id);
    }

    pub fn continue_stop(&mut self, id: MachineId) {
        let machine = &self.machines[id];
        let (Some(stop), Some(state), false) = (&machine.stop, &machine.state, machine.is_paused) else { return };
        match stop {
            Stop::WaitingForReplicas { since_ms } if state.myself().is_primary() => {
                let end = Some(machine.data.written_offset);
                let lags = machine.data.feeds.values().any(|feed| feed.acked_offset < end);
                if (lags || state.is_waiting_for_candidate(*since_ms)) && self.clock_ms(id) < since_ms + WAIT_MS {
                    self.start_full_syncs(id);
                } else if let Some(handover) = self.administer(id, ClusterState::begin_handover) {
                    self.machines[id].stop =
                        Some(Stop::HandingOver { handover, deadline_ms: self.now_ms + HANDOVER_MS });
                } else {
                    self.kill(id);
                }
            }
            Stop::HandingOver { handover, deadline_ms }
                if state.is_handing_over(handover) && self.now_ms < *deadline_ms => {}
            Stop::WaitingForReplicas { .. } | Stop::HandingOver { .. } => self.kill(id),
        }
    }
}
