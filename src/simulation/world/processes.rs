//! The steps that end and start the process of a server.

use super::roles::Form;
use super::{Durability, Machine, World};
use crate::config::Config;
use crate::persistence::simulation::host::Crash;
use crate::simulation::network::{HOST, Link, MachineId, port_of};
use crate::simulation::observation::Observation;
use crate::simulation::server::Server;

impl World {
    pub(super) fn stop(&mut self, id: MachineId) {
        self.act(id, Server::shut_down);
        if self.server(id).is_some() {
            // After a stop, even a power failure must lose nothing.
            self.machines[id].host.crash([Crash::Kill, Crash::PowerFailure][self.rng.below(2) as usize]);
            self.end_process(id);
        }
    }

    pub(super) fn plan_crash(&mut self, id: MachineId, crash: Crash, events: u64) {
        if self.durability == Durability::ReplicaAcks && crash == Crash::PowerFailure {
            // At least one other machine must keep its data.
            let is_safe = |other: MachineId| other != id && !self.machines[other].has_lost_data;
            if !self.ids().any(is_safe) {
                return;
            }
            self.ids().for_each(|other| self.host(other).cancel_crash());
        }
        if events == 0 && self.server(id).is_some() {
            self.host(id).crash(crash);
            self.after_crash(id, crash);
        } else {
            self.host(id).plan_crash(crash, events);
        }
    }

    pub(super) fn after_crash(&mut self, id: MachineId, crash: Crash) {
        tracing::info!("Machine {id} crashes: {crash:?}");
        self.coverage.crashes += 1;
        if crash == Crash::PowerFailure {
            self.checks.note_lost_cache(id);
            self.machines[id].has_lost_data = true;
            self.failover_may_lose_writes = true;
            let links = self.links_of(id);
            links.iter().for_each(Link::cut);
            self.end_process(id);
            self.cut(&links);
        } else {
            self.end_process(id);
        }
    }

    /// Ends the process of a host that has crashed. The replicas with healthy links get the bytes on their way.
    fn end_process(&mut self, id: MachineId) {
        let online = std::mem::take(&mut self.machines[id].online_replicas);
        let applies_stream = |server: &Server| server.has_link() && !server.is_paused();
        let is_healthy = |link: &Link| {
            let is_attached = !link.replica_end.has_ended() && self.server(link.replica).is_some_and(applies_stream);
            link.primary == id && online.contains(&link.client_id) && is_attached && !link.primary_end.has_ended()
        };
        let healthy: Vec<Link> = self.links_of(id).into_iter().filter(is_healthy).collect();
        if let Some(server) = self.machines[id].server.take() {
            self.checks.note_end(id, &Observation::of(server.engine()));
            self.coverage.parallel_writes += server.engine().statistics.totals.parallel_writes.get();
        }
        self.host(id).recover();
        for Link { replica, .. } in healthy.into_iter().filter(|_| id == self.primary).collect::<Vec<_>>() {
            self.deliver_all(|link, _| (link.primary, link.replica) == (id, replica));
            if self.server(replica).is_some() {
                self.checks.check_promised(replica, "a replica with a healthy link");
            }
        }
    }

    pub(super) fn start(&mut self, id: MachineId) {
        if self.server(id).is_some() {
            return;
        }
        if id == self.primary && !self.can_be_primary(id) {
            let successor = self.ids().find(|other| self.can_be_primary(*other)).expect("one machine keeps its data");
            self.start(successor);
            self.promote(successor, Form::Command);
            if id == self.primary {
                return;
            }
        }
        if !self.can_be_primary(id) {
            self.machines[id].upstream = Some(self.primary);
        }
        let Machine { host, upstream, .. } = &self.machines[id];
        let replicaof = upstream.map(|upstream| (HOST.to_owned(), port_of(upstream)));
        self.checks.sync_reasons.new_ids += u64::from(upstream.is_none());
        let config = Config { port: port_of(id), replicaof, ..self.config.clone() };
        let server = tracing::info_span!("machine", id).in_scope(|| Server::start(host, config, |_| ()));
        if let Some(crash) = host.last_crash() {
            drop(server);
            return self.after_crash(id, crash);
        }
        self.checks.check_start(id, &Observation::of(server.engine()), host.path());
        self.machines[id].server = Some(server);
        if id == self.primary && std::mem::take(&mut self.machines[id].has_lost_data) {
            self.checks.accept_loss(id);
        }
    }
}
