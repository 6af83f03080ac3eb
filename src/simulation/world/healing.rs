//! Repairs everything, and checks that the servers make progress.

use std::sync::atomic::Ordering;

use super::roles::Form;
use super::{Durability, World};
use crate::replication::link_to_primary::LinkFault;
use crate::simulation::checks::SyncReasons;
use crate::simulation::server::Server;
use crate::simulation::writes::WriteKind;

/// Healing must succeed within this many attempts of each replica.
const ROUNDS_MAX: usize = 12;
/// Within this time, a delayed request notices that a failover has ended.
const RETRY_MS: u64 = 20;

/// Returns true if the primary has refused this replica, because the replica may have confirmed writes that it lacks.
fn is_refused_as_newer(server: &Server) -> bool {
    matches!(server.engine().link_fault(), Some(LinkFault::Retrying(text)) if text.contains("with older data"))
}

impl World {
    pub fn start_all(&mut self) {
        while let Some(id) = self.ids().find(|id| self.server(*id).is_none()) {
            self.start(id);
        }
    }

    pub(super) fn heal(&mut self) {
        loop {
            let crashes = self.coverage.crashes;
            self.end_pauses();
            let is_connected = (0..ROUNDS_MAX).any(|_| self.try_to_connect_all());
            assert!(is_connected, "a replica never gets a link");
            let version = self.write(self.primary, WriteKind::Single);
            self.deliver_all(|_, _| true);
            // The reply to a flush that removes an index waits for the disk.
            for id in self.ids() {
                if self.clients.waits_on(id) {
                    self.act(id, Server::sync_log);
                }
            }
            if self.coverage.crashes > crashes {
                continue;
            }
            self.clients.assert_all_answered();
            let position = |id| self.server(id).map(|server| server.engine().stream_history().end);
            for id in self.ids() {
                assert_eq!(Some(self.checks.version(id)), version, "machine {id} has other keys than the primary");
                assert_eq!(position(id), position(self.primary), "machine {id} has another position than the primary");
                self.checks.check_remaining_files(id, self.host(id).path());
            }
            let remembers = |server: &Server| server.engine().replication.has_linked_writes.load(Ordering::Relaxed);
            let has_linked_slots =
                self.checks.sync_reasons.has_linked_slots && self.ids().filter_map(|id| self.server(id)).any(remembers);
            self.checks.sync_reasons = SyncReasons { has_linked_slots, ..SyncReasons::default() };
            return;
        }
    }

    fn end_pauses(&mut self) {
        for id in self.ids() {
            self.abort_failover(id);
            if self.server(id).is_some_and(Server::is_paused) {
                self.command(id, "CLIENT UNPAUSE");
            }
        }
        self.pass_time(RETRY_MS);
    }

    /// Returns true if each replica gets the stream of the primary.
    fn try_to_connect_all(&mut self) -> bool {
        self.start_all();
        for id in self.ids() {
            let hops_max = if self.durability == Durability::Default { self.machines.len() } else { 1 };
            if self.chain(id).take(1 + hops_max).all(|other| other != self.primary) {
                self.follow(id, self.primary, Form::Command);
            }
            self.act(id, Server::connect);
        }
        self.deliver_all(|_, _| true);
        if self.ids().any(|id| self.server(id).is_some_and(is_refused_as_newer)) {
            // A primary that has started again cannot know that the operator has chosen it.
            assert_eq!(self.durability, Durability::ReplicaAcks);
            self.command(self.primary, "REPLICAOF NO ONE");
        }
        self.ids().all(|id| self.server(id).is_some_and(|server| id == self.primary || server.has_link()))
    }
}
