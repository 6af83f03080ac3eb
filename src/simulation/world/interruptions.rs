//! The steps in which a command of the operator runs in the middle of other work, as it can on another thread.

use super::roles::{Form, replicaof};
use super::{Durability, World};
use crate::base::key_slot::SlotId;
use crate::simulation::network::MachineId;
use crate::simulation::server::Server;
use crate::simulation::volatile::{LIFETIME_MS_MAX, RequestKind};
use crate::simulation::writes::WriteKind;

/// About the number of times that a server takes the global lock during a sync.
const SYNC_LOCKS: u64 = 12;

#[derive(Clone, Copy, Debug)]
pub enum Work {
    Expiry,
    Request(RequestKind),
    Write(WriteKind),
    /// The replicas connect, and get the stream.
    Sync,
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
            Work::Sync => self.rng.below(SYNC_LOCKS),
        };
        let Some(server) = self.server(id) else { return };
        server.plan_interruption(locks, line);
        match work {
            Work::Expiry => self.act(id, Server::expire),
            Work::Request(kind) => self.request(id, kind),
            Work::Write(kind) => drop(self.write(id, kind)),
            Work::Sync => self.sync_all(),
        }
        self.server(id).inspect(|server| server.cancel_interruption());
    }

    /// Lets a machine sync with the primary, and gives it a new role meanwhile. `None` makes it a second primary.
    pub(super) fn interrupt_replica(&mut self, id: MachineId, upstream: Option<MachineId>) {
        // FAILOVER could make this machine the primary.
        if id == self.primary || self.server(self.primary).is_some_and(Server::is_failing_over) {
            return;
        }
        self.follow(id, self.primary, Form::Command);
        let upstream = upstream.filter(|upstream| *upstream != id && self.durability == Durability::Default);
        self.checks.sync_reasons.new_ids += u64::from(upstream.is_none());
        let (locks, line) = (self.rng.below(SYNC_LOCKS), upstream.map_or("REPLICAOF NO ONE".into(), replicaof));
        let Some(server) = self.server(id) else { return };
        server.plan_interruption(locks, line);
        self.sync_all();
        self.server(id).inspect(|server| server.cancel_interruption());
    }

    fn sync_all(&mut self) {
        self.ids().for_each(|id| self.act(id, Server::connect));
        self.deliver_all(|_, _| true);
    }
}
