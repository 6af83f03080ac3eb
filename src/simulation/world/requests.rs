//! The steps in which a client sends a request.

use super::{Durability, World};
use crate::simulation::clients::{self, Request};
use crate::simulation::network::MachineId;
use crate::simulation::versions::Version;
use crate::simulation::volatile::{self, RequestKind};
use crate::simulation::writes::{self, WriteKind};

impl World {
    /// Sends a write to a primary, unless an earlier write waits there for the end of a pause. Returns the data set
    /// after the write, or `None` if the write has not run yet.
    pub(super) fn write(&mut self, id: MachineId, kind: WriteKind) -> Option<Version> {
        self.primary_server(id).filter(|_| self.checks.pending_write(id).is_none())?;
        if kind == WriteKind::AllDatabases && self.durability == Durability::ReplicaAcks {
            // The check for linearizability cannot handle the removal of a register.
            return self.write(id, WriteKind::WholeDatabase);
        }
        self.last_write += 1;
        let (write, lines) = (self.last_write, writes::lines(&mut self.rng, kind, self.last_write));
        tracing::info!("{:.150}", lines.join("; "));
        self.checks.sync_reasons.has_changed_whole_database |=
            matches!(kind, WriteKind::WholeDatabase | WriteKind::AllDatabases);
        self.checks.sync_reasons.has_linked_slots |= kind == WriteKind::RuleAcrossSlots;
        let register = match kind {
            WriteKind::Register(register) => Some(self.clients.call(register, Some(write))),
            _ => None,
        };
        self.checks.begin_write(id, writes::marks_in(lines.concat().as_bytes()));
        let endpoint = clients::send(self.server(id)?, &lines);
        self.clients.add(Request { machine: id, endpoint, write: Some(write), register });
        self.run(id);
        let version = self.checks.version_after(write);
        let must_have_run = self.primary_server(id).is_some_and(|server| !server.is_paused());
        assert!(version.is_some() || !must_have_run, "machine {id} has not run a write");
        version
    }

    pub(super) fn read(&mut self, id: MachineId, register: usize) {
        let Some(server) = self.primary_server(id) else { return };
        let endpoint = clients::send(server, &[format!("GET {}", writes::register_key(register))]);
        let register = Some(self.clients.call(register, None));
        self.clients.add(Request { machine: id, endpoint, write: None, register });
        self.run(id);
    }

    /// Sends a request for volatile keys to a server with any role.
    pub(super) fn request(&mut self, id: MachineId, kind: RequestKind) {
        let lines = volatile::lines(&mut self.rng, kind);
        self.checks.sync_reasons.has_changed_whole_database |= kind == RequestKind::Flush;
        match kind {
            // A blocked client may never get a reply.
            RequestKind::Wait => self.act(id, |server| {
                tracing::info!("{}", lines.join("; "));
                clients::send(server, &lines);
            }),
            RequestKind::Change | RequestKind::Read | RequestKind::ReadAll | RequestKind::Flush => {
                self.send(id, &lines)
            }
        }
    }

    /// Sends command lines that must get a reply before healing ends. The reply can be an error.
    pub(super) fn send(&mut self, id: MachineId, lines: &[String]) {
        let Some(server) = self.server(id) else { return };
        tracing::info!("{}", lines.join("; "));
        let endpoint = clients::send(server, lines);
        self.clients.add(Request { machine: id, endpoint, write: None, register: None });
        self.run(id);
    }

    /// Reads the new replies of all servers.
    pub(super) fn take_replies(&mut self) {
        for (machine, write) in self.clients.take_acknowledged() {
            if machine == self.primary || self.durability == Durability::ReplicaAcks {
                self.checks.promise(write);
            }
        }
        for id in self.ids() {
            if self.checks.pending_write(id).is_some_and(|write| !self.clients.waits_for(write)) {
                self.checks.cancel_write(id);
            }
        }
    }
}
