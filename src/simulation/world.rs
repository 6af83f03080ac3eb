//! The machines, their links and their operator. The operator decides which machine is the primary, as Sentinel does.
//!
//! Each step can run in each state. A step that does not apply does nothing. With `replica-acks`, a write waits for all
//! other machines, and the operator chooses no machine that has lost data in a power failure.

use std::path::Path;
use std::rc::Rc;

use super::checks::{Checks, SyncReasons};
use super::clients::{self, Clients, Request};
use super::network::{Direction, HOST, Link, MachineId, machine_at, port_of};
use super::server::Server;
use super::versions::Version;
use super::writes::{self, WriteId, WriteKind};
use crate::base::random::Rng;
use crate::config::Config;
use crate::config::choices::ReplDisklessLoad;
use crate::persistence::simulation::host::{Crash, Host};

/// Healing must succeed within this many attempts of each replica.
const HEALING_ROUNDS_MAX: usize = 12;
const DIRECTIONS: [Direction; 2] = [Direction::ToReplica, Direction::ToPrimary];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Default,
    ReplicaAcks,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Write(MachineId, WriteKind),
    /// Reads a register.
    Read(MachineId, usize),
    /// A replica without a link begins an attempt to sync.
    Connect(MachineId),
    /// Delivers some or all bytes in one direction of one link.
    Deliver,
    /// Delivers bytes until none are left.
    DeliverAll,
    /// Breaks one link of this machine.
    Cut(MachineId),
    /// A primary sends PING. A replica sends an acknowledgement.
    Tick(MachineId),
    SyncLog(MachineId),
    Checkpoint(MachineId),
    /// Stops the server. Sometimes the machine then starts again.
    Stop(MachineId),
    /// Crashes after this many events of the machine.
    Crash(MachineId, Crash, u64),
    Start(MachineId),
    /// Makes a machine the primary. The old primary does not learn of it.
    Promote(MachineId),
    /// The primary runs FAILOVER to this replica.
    HandOver(MachineId),
    /// Makes the first machine a replica of the second.
    Follow(MachineId, MachineId),
    /// Repairs everything, and checks that all machines get the same keys.
    Heal,
}

struct Machine {
    host: Rc<Host>,
    server: Option<Server>,
    /// The machine that `replicaof` names.
    upstream: Option<MachineId>,
    /// True from a power failure until the machine has the data set of the primary again.
    has_lost_data: bool,
    /// The client ids of the replicas that were online when the server last waited for input.
    online_replicas: Vec<u64>,
}

/// The number of times that each rare path has run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    pub full_syncs: u64,
    pub rewinds: u64,
    pub crashes: u64,
    pub handovers: u64,
    /// Writes that replicas have applied on several threads. Only processes that have ended count.
    pub parallel_writes: u64,
}

pub struct World {
    rng: Rng,
    config: Config,
    durability: Durability,
    machines: Vec<Machine>,
    links: Vec<Link>,
    primary: MachineId,
    clients: Clients,
    last_write: WriteId,
    pub checks: Checks,
    pub coverage: Coverage,
}

impl World {
    /// Creates machines that do not run yet. Machine 0 is the primary of the others.
    pub fn new(seed: u64, directory: &Path, machine_count: usize, durability: Durability) -> World {
        let mut rng = Rng::from_seed(seed);
        let loads = [ReplDisklessLoad::Disabled, ReplDisklessLoad::OnEmptyDb, ReplDisklessLoad::Swapdb];
        let config = Config {
            databases: writes::DATABASES,
            // Small backlogs fit the disk, and let replicas read the stored stream.
            repl_backlog_size: 16 << 10,
            repl_backlog_disk_size: 2 << 20,
            // With `no`, a full sync is an RDB file.
            repl_diskless_sync: rng.below(4) > 0,
            repl_diskless_load: loads[rng.below(3) as usize],
            replica_acks: if durability == Durability::ReplicaAcks { machine_count as u32 - 1 } else { 0 },
            // No result may depend on the real time.
            replica_acks_timeout: 0,
            ..Config::default()
        };
        let machine = |id: MachineId| Machine {
            host: Host::new(directory.join(id.to_string()), rng.next_u64()),
            server: None,
            upstream: (id > 0).then_some(0),
            has_lost_data: false,
            online_replicas: Vec::new(),
        };
        World {
            machines: (0..machine_count).map(machine).collect(),
            rng,
            config,
            durability,
            links: Vec::new(),
            primary: 0,
            clients: Clients::default(),
            last_write: 0,
            checks: Checks::new(machine_count),
            coverage: Coverage::default(),
        }
    }

    pub fn primary(&self) -> MachineId {
        self.primary
    }

    pub fn host(&self, id: MachineId) -> &Host {
        &self.machines[id].host
    }

    fn server(&self, id: MachineId) -> Option<&Server> {
        self.machines[id].server.as_ref()
    }

    fn ids(&self) -> std::ops::Range<MachineId> {
        0..self.machines.len()
    }

    pub fn step(&mut self, step: Step) {
        let events: Vec<u64> = self.ids().map(|id| self.host(id).event_count()).collect();
        tracing::info!("---- {step:?}, after the events {events:?}");
        match step {
            Step::Write(id, kind) => drop(self.write(id, kind)),
            Step::Read(id, register) => self.read(id, register),
            Step::Connect(id) => self.act(id, Server::connect),
            Step::Deliver => self.deliver_some(),
            Step::DeliverAll => self.deliver_all(|_, _| true),
            Step::Cut(id) => {
                let links = self.links_of(id);
                if !links.is_empty() {
                    let index = self.rng.below(links.len() as u64) as usize;
                    self.cut(&links[index..=index]);
                }
            }
            Step::Tick(id) => self.act(id, |server| match server.engine().is_replica() {
                true => server.state.acknowledge(),
                false => server.engine().feeds.replication_stream.append_control(&[b"PING"]),
            }),
            Step::SyncLog(id) => self.act(id, Server::sync_log),
            Step::Checkpoint(id) => {
                let compact_all = self.rng.below(2) == 0;
                self.act(id, |server| server.checkpoint(compact_all));
            }
            Step::Stop(id) => self.stop(id),
            Step::Crash(id, crash, events) => self.plan_crash(id, crash, events),
            Step::Start(id) => self.start(id),
            Step::Promote(id) => self.promote(id),
            Step::HandOver(id) => self.hand_over(id),
            Step::Follow(id, upstream) => self.follow(id, upstream),
            Step::Heal => self.heal(),
        }
        self.check_primary();
    }

    /// Runs the checks that need the whole history.
    pub fn finish(&self) {
        if self.durability == Durability::ReplicaAcks {
            self.clients.assert_linearizable();
        }
    }

    fn check_primary(&mut self) {
        if self.server(self.primary).is_none() {
            return;
        }
        self.checks.check_promised(self.primary, "the primary");
        let version = self.checks.version(self.primary);
        for (id, machine) in self.machines.iter_mut().enumerate() {
            machine.has_lost_data &= machine.server.is_none() || self.checks.version(id) != version;
        }
    }

    // ---- running a server -------------------------------------------------------------------------------------------

    /// Calls `action` if the machine runs. Then runs the server until it waits for input.
    fn act(&mut self, id: MachineId, action: impl FnOnce(&Server)) {
        let Some(server) = self.server(id) else { return };
        tracing::info_span!("machine", id).in_scope(|| {
            action(server);
            server.run();
        });
        self.after_run(id);
    }

    fn run(&mut self, id: MachineId) {
        self.act(id, |_| ());
    }

    fn after_run(&mut self, id: MachineId) {
        for (machine, version) in self.clients.take_acknowledged() {
            if machine == self.primary || self.durability == Durability::ReplicaAcks {
                self.checks.promise(version);
            }
        }
        let Machine { host, server: Some(server), online_replicas, .. } = &mut self.machines[id] else { return };
        let report = server.state.link_report.take();
        self.checks.sync_reasons.failed_rewinds += report.failed_rewinds;
        self.coverage.rewinds += report.rewinds;
        self.coverage.full_syncs += u64::from(report.has_loaded_full_sync);
        if let Some(history) = &report.offered_full_sync {
            self.checks.sync_reasons.check_full_sync(id, history);
        }
        if host.last_crash().is_none() {
            self.checks.check_data_set(id, server.engine(), host.path());
        }
        self.checks.sync_reasons.has_short_history |= report.has_loaded_full_sync;
        if let Some(crash) = host.last_crash() {
            self.checks.sync_reasons.has_interrupted_rewind |= report.rewinds > 0;
            return self.after_crash(id, crash);
        }
        let replicas = server.engine().replication.replicas.connected();
        let online = replicas.iter().filter(|replica| replica.progress().is_online());
        *online_replicas = online.map(|replica| replica.client.id).collect();
        for (port, replica_end) in report.new_connections {
            let primary = machine_at(port);
            match self.server(primary).map(Server::accept) {
                Some((primary_end, client_id)) => {
                    self.links.push(Link { replica: id, replica_end, primary, primary_end, client_id });
                }
                None => {
                    replica_end.close();
                    self.run(id);
                }
            }
        }
    }

    /// Runs a command of the operator. It must succeed, unless the machine crashes.
    fn command(&mut self, id: MachineId, line: &str) {
        let Some(endpoint) = self.server(id).map(|server| clients::send(server, &[line.into()])) else { return };
        self.run(id);
        match clients::replies(&endpoint) {
            Some(reply) => assert!(!clients::has_error(&reply), "{line}: {}", String::from_utf8_lossy(&reply)),
            None => assert!(self.server(id).is_none(), "{line}: no reply"),
        }
        endpoint.close();
    }

    // ---- clients ----------------------------------------------------------------------------------------------------

    fn primary_server(&self, id: MachineId) -> Option<&Server> {
        self.server(id).filter(|server| !server.engine().is_replica())
    }

    /// Returns the data set after the write, or `None` if the write has not run.
    fn write(&mut self, id: MachineId, kind: WriteKind) -> Option<Version> {
        self.primary_server(id)?;
        self.last_write += 1;
        let lines = writes::lines(&mut self.rng, kind, self.last_write);
        tracing::info!("{:.150}", lines.join("; "));
        self.checks.sync_reasons.has_changed_whole_database |= kind == WriteKind::WholeDatabase;
        let register = match kind {
            WriteKind::Register(register) => Some(self.clients.call(register, Some(self.last_write))),
            _ => None,
        };
        let server = self.machines[id].server.as_ref()?;
        let endpoint = clients::send(server, &lines);
        server.run();
        let version = self.checks.add_write(id, server.engine(), writes::marks_in(lines.concat().as_bytes()));
        assert!(version.is_some() || self.host(id).last_crash().is_some(), "machine {id} has not run a write");
        self.clients.add(Request { machine: id, endpoint, version, register });
        self.after_run(id);
        version
    }

    fn read(&mut self, id: MachineId, register: usize) {
        let Some(server) = self.primary_server(id) else { return };
        let endpoint = clients::send(server, &[format!("GET {}", writes::register_key(register))]);
        let register = Some(self.clients.call(register, None));
        self.clients.add(Request { machine: id, endpoint, version: None, register });
        self.run(id);
    }

    // ---- the network ------------------------------------------------------------------------------------------------

    fn links_of(&self, id: MachineId) -> Vec<Link> {
        self.links.iter().filter(|link| link.is_open() && (link.replica == id || link.primary == id)).cloned().collect()
    }

    fn deliveries(&mut self) -> Vec<(Link, Direction)> {
        self.links.retain(Link::is_open);
        let all = self.links.iter().flat_map(|link| DIRECTIONS.map(|direction| (link.clone(), direction)));
        all.filter(|(link, direction)| link.can_deliver(*direction)).collect()
    }

    fn deliver_some(&mut self) {
        let deliveries = self.deliveries();
        if deliveries.is_empty() {
            return;
        }
        let (link, direction) = &deliveries[self.rng.below(deliveries.len() as u64) as usize];
        let waiting = link.waiting_bytes(*direction);
        let bytes = if self.rng.below(3) == 0 { 1 + self.rng.below(waiting.max(1) as u64) as usize } else { waiting };
        tracing::info!("{bytes} of {waiting} bytes {direction:?}: primary {}, replica {}", link.primary, link.replica);
        self.run(link.deliver(*direction, bytes));
    }

    fn deliver_all(&mut self, is_selected: impl Fn(&Link, Direction) -> bool) {
        // Number of attempts in a row that found a full socket. A rewind reads its second connection before the first.
        let mut refusals = 0;
        for count in 0.. {
            assert!(count < 10_000, "the servers never stop sending");
            let selected = self.deliveries().into_iter().filter(|(link, direction)| is_selected(link, *direction));
            let Some((link, direction)) = selected.cycle().nth(refusals) else { return };
            let waiting = link.waiting_bytes(direction);
            let receiver = link.deliver(direction, usize::MAX);
            refusals = if waiting > 0 && link.waiting_bytes(direction) == waiting { refusals + 1 } else { 0 };
            self.run(receiver);
        }
    }

    fn cut(&mut self, links: &[Link]) {
        links.iter().for_each(Link::cut);
        links.iter().flat_map(|link| [link.replica, link.primary]).for_each(|id| self.run(id));
    }

    // ---- the end and the start of a server --------------------------------------------------------------------------

    fn stop(&mut self, id: MachineId) {
        self.act(id, Server::shut_down);
        if self.server(id).is_some() {
            // After a stop, even a power failure must lose nothing.
            self.machines[id].host.crash([Crash::Kill, Crash::PowerFailure][self.rng.below(2) as usize]);
            self.end_process(id);
        }
    }

    fn plan_crash(&mut self, id: MachineId, crash: Crash, events: u64) {
        if self.durability == Durability::ReplicaAcks && crash == Crash::PowerFailure {
            // One machine keeps its data.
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

    fn after_crash(&mut self, id: MachineId, crash: Crash) {
        tracing::info!("Machine {id} crashes: {crash:?}");
        self.coverage.crashes += 1;
        if crash == Crash::PowerFailure {
            self.checks.note_lost_cache(id);
            self.machines[id].has_lost_data = true;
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
        let is_healthy = |link: &Link| {
            let is_attached = !link.replica_end.has_ended() && self.server(link.replica).is_some_and(Server::has_link);
            link.primary == id && online.contains(&link.client_id) && is_attached && !link.primary_end.has_ended()
        };
        let healthy: Vec<Link> = self.links_of(id).into_iter().filter(is_healthy).collect();
        if let Some(server) = self.machines[id].server.take() {
            self.checks.note_end(id, server.engine());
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

    fn start(&mut self, id: MachineId) {
        if self.server(id).is_some() {
            return;
        }
        if id == self.primary && !self.can_be_primary(id) {
            let successor = self.ids().find(|other| self.can_be_primary(*other)).expect("one machine keeps its data");
            self.start(successor);
            self.promote(successor);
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
        let server = tracing::info_span!("machine", id).in_scope(|| Server::start(host, config));
        if let Some(crash) = host.last_crash() {
            drop(server);
            return self.after_crash(id, crash);
        }
        self.checks.check_start(id, server.engine(), host.path());
        self.machines[id].server = Some(server);
        if id == self.primary && std::mem::take(&mut self.machines[id].has_lost_data) {
            self.checks.accept_loss(id);
        }
    }

    // ---- roles ------------------------------------------------------------------------------------------------------

    fn can_be_primary(&self, id: MachineId) -> bool {
        self.durability == Durability::Default || !self.machines[id].has_lost_data
    }

    fn promote(&mut self, id: MachineId) {
        if id == self.primary || !self.can_be_primary(id) {
            return;
        }
        if self.primary_server(id).is_some() {
            // Its replicas may have followed another primary since their last acknowledgements.
            self.cut(&self.links_of(id));
        }
        self.checks.sync_reasons.new_ids += 1;
        self.command(id, "REPLICAOF NO ONE");
        if self.server(id).is_none() {
            return;
        }
        (self.primary, self.machines[id].upstream) = (id, None);
        if self.durability == Durability::Default {
            self.checks.accept_loss(id);
        }
    }

    fn hand_over(&mut self, target: MachineId) {
        let old = self.primary;
        self.deliver_all(|_, _| true);
        let online = &self.machines[old].online_replicas;
        let is_ready = |link: &Link| (link.primary, link.replica) == (old, target) && online.contains(&link.client_id);
        if !self.links_of(old).iter().any(is_ready) || !self.can_be_primary(target) {
            return;
        }
        self.checks.sync_reasons.new_ids += 1;
        self.command(old, &format!("FAILOVER TO {HOST} {}", port_of(target)));
        self.act(target, |server| server.state.acknowledge());
        self.deliver_all(|_, _| true);
        self.act(old, |server| server.engine().advance_failover());
        self.act(old, Server::connect);
        self.deliver_all(|_, _| true);
        if self.primary_server(target).is_some() {
            self.coverage.handovers += 1;
            (self.primary, self.machines[target].upstream, self.machines[old].upstream) = (target, None, Some(target));
        } else if let Some(server) = self.server(old) {
            let is_idle = server.engine().replication.failover.is_idle();
            self.checks.sync_reasons.new_ids += 1;
            self.command(old, if is_idle { "REPLICAOF NO ONE" } else { "FAILOVER ABORT" });
        }
    }

    /// Returns the machine and those from which it gets the stream.
    fn chain(&self, id: MachineId) -> impl Iterator<Item = MachineId> {
        std::iter::successors(Some(id), |id| self.machines[*id].upstream)
    }

    fn follow(&mut self, id: MachineId, upstream: MachineId) {
        // Only direct replicas acknowledge a write.
        let is_allowed = upstream == self.primary || self.durability == Durability::Default;
        if is_allowed && id != self.primary && self.chain(upstream).all(|other| other != id) {
            self.machines[id].upstream = Some(upstream);
            self.command(id, &format!("REPLICAOF {HOST} {}", port_of(upstream)));
        }
    }

    // ---- healing ----------------------------------------------------------------------------------------------------

    pub fn start_all(&mut self) {
        while let Some(id) = self.ids().find(|id| self.server(*id).is_none()) {
            self.start(id);
        }
    }

    fn heal(&mut self) {
        loop {
            let crashes = self.coverage.crashes;
            let is_connected = (0..HEALING_ROUNDS_MAX).any(|_| self.try_to_connect_all());
            assert!(is_connected, "a replica never gets a link");
            let version = self.write(self.primary, WriteKind::Single);
            self.deliver_all(|_, _| true);
            if self.coverage.crashes > crashes {
                continue;
            }
            assert!(self.clients.are_all_answered(self.primary), "the primary holds a reply back after healing");
            let position = |id| self.server(id).map(|server| server.engine().stream_history().end);
            for id in self.ids() {
                assert_eq!(Some(self.checks.version(id)), version, "machine {id} has other keys than the primary");
                assert_eq!(position(id), position(self.primary), "machine {id} has another position than the primary");
            }
            self.checks.sync_reasons = SyncReasons::default();
            return;
        }
    }

    /// Returns true if each replica gets the stream of the primary.
    fn try_to_connect_all(&mut self) -> bool {
        self.start_all();
        for id in self.ids() {
            let hops_max = if self.durability == Durability::Default { self.machines.len() } else { 1 };
            if self.chain(id).take(1 + hops_max).all(|other| other != self.primary) {
                self.follow(id, self.primary);
            }
            self.act(id, Server::connect);
        }
        self.deliver_all(|_, _| true);
        self.ids().all(|id| self.server(id).is_some_and(|server| id == self.primary || server.has_link()))
    }
}
