//! The steps in which a command of the operator runs in the middle of other work, as it can on another thread.

use super::World;
use super::roles::{Form, replicaof};
use crate::base::interruption;
use crate::base::key_slot::SlotId;
use crate::simulation::network::MachineId;
use crate::simulation::server::Server;
use crate::simulation::volatile::{LIFETIME_MS_MAX, RequestKind};
use crate::simulation::writes::WriteKind;

#[derive(Clone, Copy, Debug)]
pub enum Work {
    Expiry,
    Request(RequestKind),
    Write(WriteKind),
}

#[derive(Clone, Copy, Debug)]
pub enum Interruption {
    Pause,
    /// FAILOVER to this machine.
    Failover(MachineId),
    /// REPLICAOF. The operator has promoted this machine just before.
    Replacement(MachineId),
}

impl World {
    /// Returns a command that pauses writes for a short or a long time.
    pub(super) fn plan_pause(&mut self) -> String {
        format!("CLIENT PAUSE {} WRITE", 1 + self.rng.below(4 * LIFETIME_MS_MAX))
    }

    /// Lets the primary do some work, and interrupts it.
    pub(super) fn interrupt(&mut self, work: Work, interruption: Interruption) {
        let id = self.primary;
        let line = match interruption {
            Interruption::Pause => self.plan_pause(),
            Interruption::Failover(target) => self.plan_failover(target),
            Interruption::Replacement(successor) => {
                self.promote(successor, Form::Command);
                if self.primary == id {
                    return;
                }
                replicaof(self.primary)
            }
        };
        // The expiry cycle takes the global lock for each slot. A request for all slots takes it twice.
        let locks = match work {
            Work::Expiry => self.rng.below(SlotId::all().count() as u64),
            Work::Request(_) | Work::Write(_) => 1,
        };
        let Some(server) = self.server(id) else { return };
        server.plan_interruption(locks, line);
        match work {
            Work::Expiry => self.act(id, Server::expire),
            Work::Request(kind) => self.request(id, kind),
            Work::Write(kind) => drop(self.write(id, kind)),
        }
        interruption::cancel();
    }
}
