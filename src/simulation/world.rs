//! The machines, their links and their operator. The operator decides which machine is the primary, as Sentinel does.
//!
//! Each step can run in each state. A step that does not apply does nothing. With `replica-acks`, a write waits for all
//! other machines, and the operator chooses no machine that has lost data in a power failure.

mod healing;
mod interruptions;
mod links;
mod processes;
mod requests;
mod roles;

use std::path::Path;
use std::rc::Rc;

pub use self::interruptions::{Interruption, Work};
pub use self::roles::Form;
use super::checks::Checks;
use super::clients::{self, Clients};
use super::network::{Dial, Link, MachineId, machine_at};
use super::observation::Observation;
use super::server::Server;
use super::volatile::{self, LIFETIME_MS_MAX, RequestKind};
use super::writes::{WriteId, WriteKind};
use crate::base::clock;
use crate::base::random::{self, Rng};
use crate::config::Config;
use crate::config::choices::ReplDisklessLoad;
use crate::engine::locks::lock_timeout::RETRY_DELAY_MS;
use crate::engine::persistence_state::restriction;
use crate::persistence::simulation::host::{Crash, Host};

/// The simulated time at the start. It is in the past, so a thread that expired keys by the real clock would fail a check.
const START_MS: u64 = 1_700_000_000_000;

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
    /// A request for volatile keys, to a server with any role.
    Request(MachineId, RequestKind),
    /// Lets this many milliseconds pass on all machines.
    PassTime(u64),
    /// Runs one cycle of active expiry.
    Expire(MachineId),
    /// CLIENT PAUSE WRITE.
    Pause(MachineId),
    Unpause(MachineId),
    /// A command of the operator runs in the middle of other work of the primary.
    Interrupt(Work, Interruption),
    /// The first machine gets REPLICAOF while it syncs with the primary. The second machine is its new primary, and
    /// `None` means NO ONE.
    InterruptReplica(MachineId, Option<MachineId>),
    /// A replica without a link begins an attempt to sync.
    Connect(MachineId),
    /// Delivers some or all bytes in one direction of one link.
    Deliver,
    /// Delivers bytes until none are left.
    DeliverAll,
    /// Breaks one link of this machine.
    Cut(MachineId),
    /// A primary sends PING, or continues its FAILOVER. A replica sends an acknowledgement.
    Tick(MachineId),
    SyncLog(MachineId),
    Checkpoint(MachineId),
    /// Stops the server. Sometimes the machine then loses power.
    Stop(MachineId),
    /// Crashes after this many events of the machine.
    Crash(MachineId, Crash, u64),
    Start(MachineId),
    /// Makes a machine the primary. The old primary does not learn of it.
    Promote(MachineId, Form),
    /// The primary runs all steps of a FAILOVER to this replica.
    HandOver(MachineId),
    /// The primary begins a FAILOVER to this replica. Other steps continue it.
    Failover(MachineId),
    AbortFailover(MachineId),
    /// Makes the first machine a replica of the second.
    Follow(MachineId, MachineId, Form),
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
    /// False if the target of the last FAILOVER must have all acknowledged writes.
    failover_may_lose_writes: bool,
    clients: Clients,
    last_write: WriteId,
    pub checks: Checks,
    pub coverage: Coverage,
}

impl World {
    /// Creates machines that do not run yet. Machine 0 is the primary of the others. From now on, this thread
    /// reads the simulated clock.
    pub fn new(seed: u64, directory: &Path, machine_count: usize, durability: Durability) -> World {
        let mut rng = Rng::from_seed(seed);
        clock::SIMULATED_MS.set(Some(START_MS));
        random::seed_this_thread(seed);
        let loads = [ReplDisklessLoad::Disabled, ReplDisklessLoad::OnEmptyDb, ReplDisklessLoad::Swapdb];
        let config = Config {
            databases: u32::from(volatile::DATABASE) + 1,
            // Small backlogs fit the disk, and let replicas read the stored stream.
            repl_backlog_size: 16 << 10,
            repl_backlog_disk_size: 2 << 20,
            // With `no`, a full sync is an RDB file.
            repl_diskless_sync: rng.below(4) > 0,
            repl_diskless_load: loads[rng.below(3) as usize],
            replica_acks: if durability == Durability::ReplicaAcks { machine_count as u32 - 1 } else { 0 },
            replica_acks_timeout: rng.below(2) * LIFETIME_MS_MAX,
            ..Config::default()
        };
        let machine = |id: MachineId| Machine {
            host: Host::new(directory.join(id.to_string()), rng.next_u64(), rng.below(2) * rng.below(LIFETIME_MS_MAX)),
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
            failover_may_lose_writes: false,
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

    fn primary_server(&self, id: MachineId) -> Option<&Server> {
        self.server(id).filter(|server| !server.engine().is_replica())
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
            Step::Request(id, kind) => self.request(id, kind),
            Step::PassTime(duration_ms) => self.pass_time(duration_ms),
            Step::Expire(id) => self.act(id, Server::expire),
            Step::Pause(id) => {
                let line = self.plan_pause();
                self.command(id, &line);
            }
            Step::Unpause(id) => self.command(id, "CLIENT UNPAUSE"),
            Step::Interrupt(work, interruption) => self.interrupt(work, interruption),
            Step::InterruptReplica(id, upstream) => self.interrupt_replica(id, upstream),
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
            Step::Tick(id) => self.act(id, Server::tick),
            Step::SyncLog(id) => self.act(id, Server::sync_log),
            Step::Checkpoint(id) => {
                let compact_all = self.rng.below(2) == 0;
                self.act(id, |server| server.checkpoint(compact_all));
            }
            Step::Stop(id) => self.stop(id),
            Step::Crash(id, crash, events) => self.plan_crash(id, crash, events),
            Step::Start(id) => self.start(id),
            Step::Promote(id, form) => self.promote(id, form),
            Step::HandOver(id) => self.hand_over(id),
            Step::Failover(target) => {
                let line = self.plan_failover(target);
                self.send(self.primary, &[line]);
            }
            Step::AbortFailover(id) => self.abort_failover(id),
            Step::Follow(id, upstream, form) => self.follow(id, upstream, form),
            Step::Heal => self.heal(),
        }
        self.await_retry();
        self.check_primary();
    }

    /// Advances the clock if a request waits for its retry with reserved slots. Otherwise later commands would wait too.
    /// For example, RANDOMKEY reserves all slots if it has found only expired keys.
    fn await_retry(&mut self) {
        let has_reservation =
            |server: &Server| server.engine().persistence.restrictions() & restriction::SLOTS_RESERVED != 0;
        if self.ids().any(|id| self.server(id).is_some_and(has_reservation)) {
            self.pass_time(RETRY_DELAY_MS);
        }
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

    fn pass_time(&mut self, duration_ms: u64) {
        clock::SIMULATED_MS.set(Some(clock::steady_ms() + duration_ms));
        self.ids().for_each(|id| self.act(id, Server::notice_time));
    }

    fn after_run(&mut self, id: MachineId) {
        let Some(server) = self.server(id) else { return };
        let (earlier, seen) = (server.state.after_interruption.take(), Observation::of(server.engine()));
        earlier.inspect(|earlier| self.checks.stream.check(id, earlier));
        self.checks.add_write(id, &seen);
        self.take_replies();
        let Machine { host, server: Some(server), online_replicas, .. } = &mut self.machines[id] else { return };
        let (report, dials) = (server.state.link_report.take(), server.state.dials.take());
        self.checks.sync_reasons.failed_rewinds += report.failed_rewinds;
        self.coverage.rewinds += report.rewinds;
        self.coverage.full_syncs += u64::from(report.has_loaded_full_sync);
        if let Some(history) = &report.offered_full_sync {
            self.checks.sync_reasons.check_full_sync(id, history);
        }
        if host.last_crash().is_none() {
            self.checks.check_data_set(id, &seen, host.path());
            server.engine().check_indexes();
        }
        self.checks.sync_reasons.has_short_history |= report.has_loaded_full_sync;
        if let Some(crash) = host.last_crash() {
            self.checks.sync_reasons.has_interrupted_rewind |= report.rewinds > 0;
            self.note_role(id);
            return self.after_crash(id, crash);
        }
        let replicas = server.engine().replication.replicas.connected();
        let online = replicas.iter().filter(|replica| replica.progress().is_online());
        *online_replicas = online.map(|replica| replica.client.id).collect();
        self.note_role(id);
        for Dial { port, endpoint: replica_end, .. } in dials {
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

    /// Creates the index on each server that lacks it. All faults must have ended.
    pub fn create_index(&mut self) {
        let endpoint =
            clients::send(self.server(self.primary).unwrap(), &["FT._CREATEIFNX i SCHEMA id NUMERIC".into()]);
        self.run(self.primary);
        self.step(Step::Heal);
        endpoint.close();
        assert!(self.ids().all(|id| self.server(id).unwrap().engine().indexes.find(b"i").is_some()));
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
}
