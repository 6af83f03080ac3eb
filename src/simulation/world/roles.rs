//! The steps that change roles: REPLICAOF and FAILOVER.

use super::{Durability, World};
use crate::simulation::network::{HOST, Link, MachineId, machine_at, port_of};
use crate::simulation::server::Server;
use crate::simulation::volatile::{self, LIFETIME_MS_MAX};

/// How the operator sends REPLICAOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Command,
    /// In a transaction, together with commands for volatile keys.
    Transaction,
}

pub(super) fn replicaof(upstream: MachineId) -> String {
    format!("REPLICAOF {HOST} {}", port_of(upstream))
}

impl World {
    pub(super) fn can_be_primary(&self, id: MachineId) -> bool {
        self.durability == Durability::Default || !self.machines[id].has_lost_data
    }

    /// Returns the machine, then its primary, then the primary of that machine, and so on.
    pub(super) fn chain(&self, id: MachineId) -> impl Iterator<Item = MachineId> {
        std::iter::successors(Some(id), |id| self.machines[*id].upstream).take(self.machines.len())
    }

    /// Stores the role of a server for its next start. Notices if FAILOVER has made it the primary.
    pub(super) fn note_role(&mut self, id: MachineId) {
        let target_of = |server: &Server| server.engine().replication.role.link_target().primary;
        let upstream_of = |server: &Server| target_of(server).map(|primary| machine_at(primary.port));
        let is_handing_over = |server: &&Server| server.engine().replication.failover.is_handing_over();
        let Some(server) = self.server(id).filter(|server| !is_handing_over(server)) else { return };
        let (old, upstream) = (self.primary, upstream_of(server));
        let is_promoted = std::mem::replace(&mut self.machines[id].upstream, upstream).is_some() && upstream.is_none();
        if is_promoted && self.server(old).filter(is_handing_over).and_then(upstream_of) == Some(id) {
            self.coverage.handovers += 1;
            (self.primary, self.machines[old].upstream) = (id, Some(id));
            if self.failover_may_lose_writes && self.durability == Durability::Default {
                self.checks.accept_loss(id);
            }
        }
    }

    pub(super) fn promote(&mut self, id: MachineId, form: Form) {
        if id == self.primary || !self.can_be_primary(id) {
            return;
        }
        self.abort_failover(id);
        if self.primary_server(id).is_some() {
            // Its replicas may have followed another primary since their last acknowledgements.
            self.cut(&self.links_of(id));
        }
        self.checks.sync_reasons.new_ids += 1;
        self.failover_may_lose_writes = true;
        let line = "REPLICAOF NO ONE";
        match form {
            Form::Command => self.command(id, line),
            Form::Transaction => {
                let commands = [volatile::reads(&mut self.rng), vec![line.into()], volatile::reads(&mut self.rng)];
                self.send(id, &volatile::transaction(commands.concat()));
            }
        }
        let Some(server) = self.server(id) else { return };
        assert!(!server.engine().is_replica(), "machine {id} is not promoted");
        self.primary = id;
        if self.durability == Durability::Default {
            self.checks.accept_loss(id);
        }
    }

    pub(super) fn follow(&mut self, id: MachineId, upstream: MachineId, form: Form) {
        // Only direct replicas acknowledge a write.
        let is_allowed = upstream == self.primary || self.durability == Durability::Default;
        if !is_allowed || id == self.primary || self.chain(upstream).any(|other| other == id) {
            return;
        }
        self.abort_failover(id);
        self.machines[id].upstream = Some(upstream);
        // The target of a running FAILOVER may now get the keys of a replica that lags.
        self.failover_may_lose_writes = true;
        match form {
            Form::Command => self.command(id, &replicaof(upstream)),
            Form::Transaction => self.follow_in_transaction(id, upstream),
        }
    }

    fn follow_in_transaction(&mut self, id: MachineId, upstream: MachineId) {
        // A replica refuses a transaction with a write, and a pause delays it.
        let may_write = self.primary_server(id).is_some_and(|server| !server.is_paused());
        let choices = [0; 2].map(|_| self.rng.below(4));
        let [before, after] = choices.map(|choice| match choice {
            0 if may_write => volatile::changes(&mut self.rng),
            0 | 1 => volatile::reads(&mut self.rng),
            _ => Vec::new(),
        });
        let writes_to_replica = may_write && choices[1] == 0;
        self.checks.sync_reasons.has_left_stream |= may_write && !before.is_empty() || writes_to_replica;
        self.checks.stream.written_replica = writes_to_replica.then_some(id);
        self.send(id, &volatile::transaction([before, vec![replicaof(upstream)], after].concat()));
        if self.server(id).is_some_and(|server| server.engine().is_inexact_copy()) {
            // The replica would keep its own write. So the operator forces a full sync.
            self.command(id, "REPLICAOF NO ONE");
            self.command(id, &replicaof(upstream));
        }
        self.checks.stream.written_replica = None;
    }

    /// Returns a FAILOVER command for the primary, with random options. The primary may refuse it.
    pub(super) fn plan_failover(&mut self, target: MachineId) -> String {
        let timeout = format!(" TIMEOUT {}", 1 + self.rng.below(LIFETIME_MS_MAX));
        let forces = self.durability == Durability::Default && self.rng.below(4) == 0;
        let options = match self.rng.below(2) {
            _ if forces => timeout + " FORCE",
            0 => timeout,
            _ => String::new(),
        };
        self.failover_command(target, forces) + &options
    }

    fn failover_command(&mut self, target: MachineId, forces: bool) -> String {
        // The target takes a new id. If the failover is aborted, the old primary takes one, too.
        self.checks.sync_reasons.new_ids += 2;
        let is_running = self.server(self.primary).is_some_and(Server::is_failing_over);
        self.failover_may_lose_writes = forces || is_running && self.failover_may_lose_writes;
        format!("FAILOVER TO {HOST} {}", port_of(target))
    }

    pub(super) fn abort_failover(&mut self, id: MachineId) {
        if self.server(id).is_some_and(Server::is_failing_over) {
            self.command(id, "FAILOVER ABORT");
        }
    }

    /// Runs all steps of a FAILOVER.
    pub(super) fn hand_over(&mut self, target: MachineId) {
        self.deliver_all(|_, _| true);
        let old = self.primary;
        self.abort_failover(old);
        let online = &self.machines[old].online_replicas;
        let is_ready = |link: &Link| (link.primary, link.replica) == (old, target) && online.contains(&link.client_id);
        if !self.links_of(old).iter().any(is_ready) || !self.can_be_primary(target) {
            return;
        }
        let line = self.failover_command(target, false);
        self.command(old, &line);
        self.act(target, |server| server.state.acknowledge());
        self.deliver_all(|_, _| true);
        self.act(old, |server| server.engine().advance_failover());
        self.act(old, Server::connect);
        self.deliver_all(|_, _| true);
        self.abort_failover(old);
    }
}
