//! The simulated machines, their clocks, and the order of events.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::bus::{End, Network};
use super::checks::Checks;
use super::clients::{Clients, Content};
use super::links::{Links, SideId};
use super::node::ConfigFile;
use super::operator::SlotMove;
use super::processes::{Directory, Process};
use super::valkey::Valkey;
use crate::base::random::{self, Rng};
use crate::base::{clock, memory, open_files};
use crate::cluster::position::ShardData;
use crate::cluster::{ClusterState, Input, NodeId, SlotSet};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::cluster::actions::Task;
use crate::engine::cluster::role::RoleTask;
use crate::persistence::simulation::host::Host;
use crate::replication::takeover::{Obstacle, Takeover};
use crate::seeds::ScratchDirectory;
pub use crate::simulation::network::MachineId;
use crate::simulation::run_log::RunLog;

pub const TICK_MS: u64 = 100;
pub const PORT: u16 = 7000;
const START_MS: u64 = 1_700_000_000_000;
/// Maximum clock drift of a machine in either direction, in parts per million.
const CLOCK_DRIFT_MAX: i64 = 10_000;
/// The log of more machines would need too much memory.
const LOGGING_MACHINES_MAX: usize = 30;
const OPEN_FILES: u64 = 1 << 16;

pub enum Event {
    Tick(MachineId),
    /// A task of the process has slept long enough.
    Alarm(MachineId),
    Input(MachineId, Input),
    /// A connection of the bus arrives at another machine.
    Arrive {
        from: End,
        to: MachineId,
    },
    /// Packets arrive on a connection to a client port.
    Packets(SideId),
    /// The operator continues to move a slot.
    MoveSlot(Box<SlotMove>),
    /// A client sends a request.
    Request,
}

pub struct Machine {
    /// `None` while the process is down.
    pub process: Option<Process>,
    pub host: Rc<Host>,
    /// The file nodes.conf at the last end of the process.
    pub file: ConfigFile,
    /// The writes at the last end of the process.
    pub content: Content,
    pub config: Config,
    pub ip: String,
    /// The machine that this machine follows, or has followed at the last end of its process.
    pub primary: Option<MachineId>,
    /// A paused process does nothing, but its connections stay open.
    pub is_paused: bool,
    /// Time when the process started. Events of earlier processes are dropped.
    pub started_ms: u64,
    /// Clock drift in parts per million. Positive if the clock is too fast.
    clock_drift: i64,
    pub snapshot: Option<Rc<Directory>>,
    /// Time that the replication stream needs to reach this machine.
    pub lag_ms: u64,
    /// True if the network drops the packets of the replication link of this machine. The cluster bus still works.
    pub drops_replication: bool,
    /// True if the socket from the primary to this machine sends nothing. See [`World::fill_socket`].
    pub has_full_socket: bool,
    /// True from a loss of writes until this machine has caught up with a primary.
    pub has_lost_writes: bool,
    /// True if an operator has forced this replica to become the primary.
    pub may_lose_data: bool,
    /// Set if this machine acts as Valkey.
    pub valkey: Option<Valkey>,
}

pub struct World {
    pub now_ms: u64,
    pub rng: Rng,
    pub machines: Vec<Machine>,
    pub network: Network,
    pub links: Links,
    pub clients: Clients,
    pub checks: Checks,
    /// Limits for the duration of a full sync.
    pub full_sync_ms: Range<u64>,
    /// The events by their time and their number. Each also has the time at which it was made.
    events: BTreeMap<(u64, u64), (u64, Event)>,
    event_count: u64,
    /// The ids of nodes that have lost their disk.
    pub lost_nodes: Vec<NodeId>,
    /// The slots whose keys an operator has moved with MIGRATE.
    pub moved_slots: SlotSet,
    /// True if the nodes trust their stored positions. This shows that the checks notice the loss.
    pub skips_proofs: bool,
    _directory: ScratchDirectory,
    _log: Option<RunLog>,
}

/// Returns the configuration of a node with this `cluster-node-timeout`.
pub fn config(node_timeout_ms: u64) -> Config {
    Config {
        port: PORT,
        cluster_enabled: true,
        cluster_node_timeout: node_timeout_ms as i64,
        databases: 1,
        // Small backlogs need little memory, and let replicas read the stored stream.
        repl_backlog_size: 16 << 10,
        repl_backlog_disk_size: 256 << 10,
        replica_acks_timeout: 1000,
        ..Config::default()
    }
}

impl World {
    /// Starts nodes that do not know each other.
    pub fn new(seed: u64, machine_count: usize, config: &Config) -> World {
        let mut world = World::without_processes(seed, machine_count, config);
        (0..machine_count).for_each(|id| world.start(id));
        world
    }

    /// From now on, this thread reads the simulated clock.
    pub fn without_processes(seed: u64, machine_count: usize, config: &Config) -> World {
        open_files::raise_limit(OPEN_FILES);
        random::seed_this_thread(seed);
        let (mut rng, directory) = (Rng::from_seed(seed), ScratchDirectory::new("cluster"));
        let machine = |id: MachineId| Machine {
            process: None,
            host: Host::new(directory.path().join(id.to_string()), rng.next_u64(), 0),
            file: ConfigFile::default(),
            content: Content::new(),
            config: config.clone(),
            // No socket uses these addresses.
            ip: format!("127.1.{}.{}", id / 250, id % 250 + 1),
            primary: None,
            is_paused: false,
            started_ms: START_MS,
            clock_drift: rng.below(2 * CLOCK_DRIFT_MAX as u64 + 1) as i64 - CLOCK_DRIFT_MAX,
            snapshot: None,
            lag_ms: 0,
            drops_replication: false,
            has_full_socket: false,
            has_lost_writes: false,
            may_lose_data: false,
            valkey: None,
        };
        World {
            now_ms: START_MS,
            machines: (0..machine_count).map(machine).collect(),
            rng,
            network: Network::default(),
            links: Links::default(),
            clients: Clients::default(),
            checks: Checks::new(machine_count),
            full_sync_ms: 200..3000,
            events: BTreeMap::new(),
            event_count: 0,
            lost_nodes: Vec::new(),
            moved_slots: SlotSet::default(),
            skips_proofs: false,
            _directory: directory,
            _log: (machine_count <= LOGGING_MACHINES_MAX).then(RunLog::begin),
        }
    }

    // ---- the state of a machine ---------------------------------------------------------------------------------

    pub fn ids(&self) -> Range<MachineId> {
        0..self.machines.len()
    }

    pub fn machine_at(&self, ip: &str) -> Option<MachineId> {
        self.machines.iter().position(|machine| machine.ip == ip)
    }

    /// Returns the time on the clock of a machine. Each process begins with the right time.
    pub fn clock_ms(&self, id: MachineId) -> u64 {
        let machine = &self.machines[id];
        let elapsed_ms = (self.now_ms - machine.started_ms) as i64;
        self.now_ms.saturating_add_signed(elapsed_ms * machine.clock_drift / 1_000_000)
    }

    /// Returns the process of a machine, and gives this thread the clock of this machine.
    pub fn process(&self, id: MachineId) -> Option<&Process> {
        clock::SIMULATED_MS.set(Some(self.clock_ms(id)));
        self.machines[id].process.as_ref()
    }

    pub fn engine(&self, id: MachineId) -> Option<&Engine> {
        self.process(id).map(|process| process.node.engine())
    }

    pub fn runs(&self, id: MachineId) -> bool {
        self.machines[id].process.is_some()
    }

    pub fn responds(&self, id: MachineId) -> bool {
        self.runs(id) && !self.machines[id].is_paused
    }

    /// Reads the cluster state of a machine, if its process runs. `read` must not read this machine again.
    pub fn read<R>(&self, id: MachineId, read: impl FnOnce(&ClusterState) -> R) -> Option<R> {
        self.engine(id)?.cluster.read(|state| read(state))
    }

    /// Returns a copy of the cluster state of a running machine.
    pub fn state(&self, id: MachineId) -> ClusterState {
        self.read(id, ClusterState::clone).expect("a running process")
    }

    pub fn running(&self) -> impl Iterator<Item = (MachineId, ClusterState)> {
        self.ids().filter(|id| self.runs(*id)).map(|id| (id, self.state(id)))
    }

    /// Returns the node id of a running machine.
    pub fn id_of(&self, id: MachineId) -> NodeId {
        self.read(id, |state| state.myself().id).expect("a running process")
    }

    /// Returns the end of the replication stream of a running machine.
    pub fn offset(&self, id: MachineId) -> u64 {
        self.engine(id).expect("a running process").feeds.replication_stream.end()
    }

    /// Returns true if a machine runs, and is a primary or has synced with its primary.
    pub fn is_synced(&self, id: MachineId) -> bool {
        let status = self.engine(id).map(|engine| engine.replication.role.status());
        status.is_some_and(|status| status.is_none_or(|status| status.data == ShardData::Synced))
    }

    /// Returns true if a replica has stopped at a command of its primary.
    pub fn has_stopped(&self, id: MachineId) -> bool {
        self.engine(id).is_some_and(|engine| engine.obstacle_to(Takeover::Handover) == Some(Obstacle::FailedCommand))
    }

    // ---- running a machine --------------------------------------------------------------------------------------

    /// Calls `action` if the machine runs. Then runs its process until it waits for input.
    pub fn act<R>(&mut self, id: MachineId, action: impl FnOnce(&mut Process) -> R) -> Option<R> {
        self.process(id)?;
        let _span = tracing::info_span!("machine", id, at_ms = self.now_ms - START_MS).entered();
        // A job frees old data sets itself. No lazyfree thread runs in the tests.
        memory::run_job(|| {
            let result = self.machines[id].process.as_mut().map(action);
            self.settle(id);
            result
        })
    }

    /// Changes the cluster state of a running machine, also while it is paused.
    pub fn administer<R>(&mut self, id: MachineId, command: impl FnOnce(&mut ClusterState) -> R) -> R {
        let result = self.act(id, |process| process.node.enter(|engine| engine.administer_cluster(command)));
        result.flatten().expect("a running process")
    }

    /// Changes directives of a machine, as CONFIG SET and CONFIG REWRITE do.
    pub fn configure(&mut self, id: MachineId, change: impl Fn(&mut Config)) {
        change(&mut self.machines[id].config);
        self.act(id, |process| {
            process.node.enter(|engine| {
                let old = engine.config.load();
                engine.config.update(change);
                engine.apply_replication_config(&old, &engine.config.load());
            });
        });
    }

    fn settle(&mut self, id: MachineId) {
        let mut has_run = false;
        loop {
            let node = &self.process(id).expect("a running process").node;
            if self.skips_proofs {
                node.engine().cluster.read(ClusterState::skip_proof);
            }
            match node.tasks.try_recv() {
                Ok(Task::Link(task)) => self.run_link_task(id, task),
                Ok(Task::Role(task)) => self.run_role_task(id, task),
                Ok(Task::Move(name, job)) => node.start_move_job(name, job),
                Err(_) if !self.machines[id].is_paused && node.server.has_work() => {
                    node.server.run();
                    has_run = true;
                }
                Err(_) => break,
            }
        }
        if has_run {
            self.send_packets(id);
            self.check_position(id);
        }
        let clock_ms = self.clock_ms(id);
        let process = self.machines[id].process.as_mut().expect("a running process");
        // The next tick is early enough for a later alarm.
        let next_ms = process.node.server.next_alarm_ms().filter(|next_ms| *next_ms < clock_ms + TICK_MS);
        if process.is_ready_to_stop() {
            self.finish_stop(id);
        } else if let Some(next_ms) = next_ms.filter(|next_ms| process.alarm_ms.is_none_or(|at_ms| *next_ms < at_ms)) {
            process.alarm_ms = Some(next_ms);
            if !self.machines[id].is_paused {
                self.schedule(next_ms.saturating_sub(clock_ms).max(1), Event::Alarm(id));
            }
        }
        if has_run {
            self.take_replies(id);
        }
    }

    fn run_role_task(&mut self, id: MachineId, task: RoleTask) {
        match &task {
            RoleTask::ApplyTopology => self.find_rivals(id),
            RoleTask::Follow { address, .. } => self.machines[id].primary = self.machine_at(&address.ip),
            RoleTask::BecomePrimary => {
                self.check_new_primary(id);
                self.machines[id].primary = None;
            }
            _ => {}
        }
        self.process(id).expect("a running process").node.run_role_task(task);
    }

    fn input(&mut self, id: MachineId, input: Input) {
        if self.machines[id].is_paused {
            self.machines[id].process.iter_mut().for_each(|process| process.missed_inputs.push(input.clone()));
        } else {
            self.act_as_valkey(id, &input);
            self.act(id, |process| process.node.enter(|engine| engine.step_cluster(input)));
        }
    }

    fn tick(&mut self, id: MachineId) {
        self.schedule(TICK_MS, Event::Tick(id));
        self.note_reachability(id);
        self.retry_packets(id);
        if self.responds(id) {
            self.write_trail(id);
            self.act(id, |process| process.node.tick());
            let has_caught_up = |engine: &Engine| engine.is_replica() && engine.obstacle_to(ANY_OBSTACLE).is_none();
            self.machines[id].has_lost_writes &= !(self.is_synced(id) && self.engine(id).is_some_and(has_caught_up));
        }
    }

    // ---- time ---------------------------------------------------------------------------------------------------

    pub fn schedule(&mut self, delay_ms: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now_ms + delay_ms, self.event_count), (self.now_ms, event));
    }

    /// Removes the ticks of a process that has ended.
    pub fn cancel_ticks(&mut self, id: MachineId) {
        self.events.retain(|_, (_, event)| !matches!(event, Event::Tick(other) if *other == id));
    }

    /// Runs all events of the next `duration_ms`, and checks the rules after each event.
    pub fn run(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms + duration_ms;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end_ms) {
            let ((at_ms, _), (created_ms, event)) = next.remove_entry();
            self.now_ms = at_ms;
            let changed = match event {
                Event::Tick(id) | Event::Alarm(id) | Event::Input(id, _) => Some(id),
                _ => None,
            };
            match event {
                _ if changed.is_some_and(|id| created_ms < self.machines[id].started_ms) => {}
                Event::Tick(id) => self.tick(id),
                Event::Alarm(id) => _ = self.act(id, |process| process.alarm_ms = None),
                Event::Input(id, input) => self.input(id, input),
                Event::Arrive { from, to } => self.arrive(from, to),
                Event::Packets(side) => self.deliver_packets(side),
                Event::MoveSlot(slot_move) => self.continue_move(slot_move),
                Event::Request => self.send_request(),
            }
            self.check_owners(changed);
        }
        self.now_ms = end_ms;
    }

    /// Runs until the condition holds. Returns the time that this took.
    #[track_caller]
    pub fn run_until(&mut self, limit_ms: u64, condition: impl Fn(&World) -> bool) -> u64 {
        let start_ms = self.now_ms;
        while !condition(self) {
            let has_time = self.now_ms - start_ms < limit_ms;
            assert!(has_time, "not reached in {limit_ms} ms: {:?}", self.agreed_owners().err());
            self.run(10);
        }
        self.now_ms - start_ms
    }
}

/// Each obstacle forbids this kind of takeover.
const ANY_OBSTACLE: Takeover = Takeover::Chosen { needs_acks: true };
