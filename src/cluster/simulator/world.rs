//! The simulated machines: their processes, disks and clocks, and the order of events.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

use super::clients::Clients;
use super::data::{Data, FULL_SYNC_MS, Link};
use super::directories::Directory;
use super::mover::Mover;
use super::network::{End, Network};
use super::operator::SlotMove;
use super::stop::Stop;
use super::valkey::Valkey;
use super::writes::Writes;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::{MoveEvent, MoveName};
use crate::cluster::node::NodeAddress;
use crate::cluster::position::{ReplicationId, ShardData};
use crate::cluster::step::{Action, Environment, Input, Origin, PrimaryLink};
use crate::cluster::{ClusterState, NodeId, Settings, SlotSet};
use crate::replication::takeover::Takeover;

const TICK_MS: u64 = 100;
pub const PORT: u16 = 7000;
const START_MS: u64 = 1_700_000_000_000;
/// Maximum clock drift of a machine in either direction, in parts per million.
const CLOCK_DRIFT_MAX: i64 = 10_000;

pub type MachineId = usize;

#[derive(Clone, Debug)]
pub enum Event {
    Tick(MachineId),
    Input(MachineId, Input),
    /// A connection arrives at another machine.
    Arrive {
        from: End,
        to: MachineId,
    },
    /// The operator continues to move a slot.
    MoveSlot(SlotMove),
    /// A task of an atomic move has ended.
    Move(MachineId, MoveName, MoveEvent),
    /// The connection of an atomic move delivers its next packets.
    MovePackets(MoveName),
    /// CLUSTER MIGRATESLOTS arrives from a target.
    BeginExport {
        source: MachineId,
        slots: Box<SlotSet>,
        target: NodeId,
    },
    /// A client sends a request.
    Request,
}

pub struct Machine {
    /// `None` while the process is down.
    pub state: Option<ClusterState>,
    /// The file nodes.conf.
    config: String,
    /// The content of nodes.conf that is certainly on the disk.
    pub synced_config: String,
    pub settings: Settings,
    pub ip: String,
    /// A paused process does nothing, but its connections stay open.
    pub is_paused: bool,
    missed_inputs: Vec<Input>,
    /// Time when the process started. Events of earlier processes are dropped.
    pub started_ms: u64,
    /// Clock drift in parts per million. Positive if the clock is too fast.
    pub clock_drift: i64,
    pub data: Data,
    pub snapshot: Option<Box<Directory>>,
    /// Time that the replication stream needs to reach this machine.
    pub lag_ms: u64,
    /// True if the network drops the packets of the replication link of this machine. The cluster bus still works.
    pub drops_replication: bool,
    /// True if the socket from the primary to this machine takes no more bytes.
    pub has_full_socket: bool,
    /// True if this machine receives the stream, but does not run it, as after CLIENT PAUSE.
    pub delays_stream: bool,
    /// Time at which the machine last lost its disk, and became another node.
    pub lost_disk_ms: Option<u64>,
    /// Set after SIGTERM.
    pub stop: Option<Stop>,
    /// Last time at which the other shards could not reach this process.
    pub unreachable_ms: u64,
    /// Last time at which the other shards had been able to reach this process for a while.
    pub reachable_ms: u64,
    /// True if the last vote request of this machine belongs to a manual failover.
    pub is_in_handover: bool,
    /// Slots of which all keys have moved to another node.
    pub moved_slots: BTreeSet<SlotId>,
    /// End of the write pause, on the clock of this machine.
    pub writes_paused_until_ms: u64,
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
    pub writes: Writes,
    pub clients: Clients,
    pub mover: Mover,
    /// Limits for the duration of a full sync.
    pub full_sync_ms: Range<u64>,
    events: BinaryHeap<Reverse<(u64, u64, usize)>>,
    pending: BTreeMap<usize, Event>,
    next_event: usize,
    /// Pairs of machines that claim the same slot. Only these pairs are checked for conflicting writes.
    pub rivals: Vec<(MachineId, MachineId)>,
    /// The votes of each node.
    pub votes: BTreeSet<(NodeId, u64)>,
    /// Slots that got a new owner by CLUSTER SETSLOT, and the time of this.
    pub moves: BTreeMap<SlotId, u64>,
    /// The ids of nodes that have lost their disk.
    pub lost_nodes: Vec<NodeId>,
    /// True after CLUSTER FAILOVER FORCE. It does not wait until the old primary has stopped writes.
    pub has_forced_failover: bool,
    /// True if the nodes trust their stored positions. This shows that the checks notice the loss.
    pub skips_proofs: bool,
}

impl World {
    pub fn new(seed: u64, machine_count: usize, settings: &Settings) -> World {
        let mut world = World {
            now_ms: START_MS,
            rng: Rng::from_seed(seed),
            machines: Vec::new(),
            network: Network::default(),
            writes: Writes::default(),
            clients: Clients::default(),
            mover: Mover::default(),
            full_sync_ms: FULL_SYNC_MS,
            events: BinaryHeap::new(),
            pending: BTreeMap::new(),
            next_event: 0,
            rivals: Vec::new(),
            votes: BTreeSet::new(),
            moves: BTreeMap::new(),
            lost_nodes: Vec::new(),
            has_forced_failover: false,
            skips_proofs: false,
        };
        for id in 0..machine_count {
            let announced = NodeAddress { ip: String::new(), port: PORT, other_port: 0, bus_port: PORT + 10_000 };
            let clock_drift = world.rng.below(2 * CLOCK_DRIFT_MAX as u64 + 1) as i64 - CLOCK_DRIFT_MAX;
            world.machines.push(Machine {
                state: None,
                config: String::new(),
                synced_config: String::new(),
                settings: Settings { announced, ..settings.clone() },
                ip: format!("10.0.{}.{}", id / 250, id % 250 + 1),
                is_paused: false,
                missed_inputs: Vec::new(),
                started_ms: 0,
                clock_drift,
                data: Data::default(),
                snapshot: None,
                lag_ms: 0,
                drops_replication: false,
                has_full_socket: false,
                delays_stream: false,
                lost_disk_ms: None,
                stop: None,
                unreachable_ms: 0,
                reachable_ms: 0,
                is_in_handover: false,
                moved_slots: BTreeSet::new(),
                writes_paused_until_ms: 0,
                may_lose_data: false,
                valkey: None,
            });
            world.start(id);
        }
        world
    }

    // ---- processes ----------------------------------------------------------------------------------------------

    pub fn start(&mut self, id: MachineId) {
        let seed = self.rng.next_u64();
        let machine = &mut self.machines[id];
        let settings = machine.settings.clone();
        let state = match machine.config.is_empty() {
            true => ClusterState::new(settings, seed),
            false => ClusterState::from_config_text(&machine.config, settings, seed).expect("its own file is valid"),
        };
        let primary = state.my_primary().map(|key| state.node(key).address.ip.clone());
        (machine.state, machine.started_ms, machine.is_paused) = (Some(state), self.now_ms, false);
        (machine.writes_paused_until_ms, machine.unreachable_ms) = (0, self.now_ms);
        let primary = primary.and_then(|ip| self.machine_at(&ip));
        self.load_data(id, primary);
        // Like the server, complete one step before the first message arrives. This step counts the voters.
        let used = self.slots_with_keys(id, &SlotSet::all());
        self.administer(id, |state| state.claim_used_slots(&used));
        self.find_rivals(id);
        let first_ms = self.rng.below(TICK_MS);
        self.schedule(first_ms, Event::Tick(id));
    }

    /// Ends the process at once. Its connections are closed.
    pub fn kill(&mut self, id: MachineId) {
        self.close_replication_links(id);
        (self.machines[id].state, self.machines[id].stop) = (None, None);
        self.machines[id].missed_inputs.clear();
        self.close_all(id);
    }

    /// Ends the process, and loses its position and the changes of nodes.conf that were not synced.
    pub fn cut_power(&mut self, id: MachineId) {
        self.check_synced_config(id);
        self.drop_chunks_in_kernel(id);
        self.kill(id);
        self.machines[id].config = self.machines[id].synced_config.clone();
        self.machines[id].data.has_lost_position = true;
    }

    /// Ends the process, and replaces its nodes.conf.
    pub fn install_config(&mut self, id: MachineId, config: String) {
        self.kill(id);
        (self.machines[id].config, self.machines[id].synced_config) = (config.clone(), config);
    }

    /// Ends the process, and removes its files. After its next start, the node has a new id.
    pub fn lose_disk(&mut self, id: MachineId) {
        if let Some(state) = &self.machines[id].state {
            self.lost_nodes.push(state.myself().id);
        }
        self.kill(id);
        let machine = &mut self.machines[id];
        (machine.config, machine.synced_config) = (String::new(), String::new());
        (machine.data, machine.moved_slots) = (Data::default(), BTreeSet::new());
        machine.lost_disk_ms = Some(self.now_ms);
    }

    pub fn resume(&mut self, id: MachineId) {
        self.machines[id].is_paused = false;
        for input in std::mem::take(&mut self.machines[id].missed_inputs) {
            self.schedule(0, Event::Input(id, input));
        }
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

    fn environment(&self, id: MachineId) -> Environment {
        let data = &self.machines[id].data;
        let obstacle = data.gap.obstacle(data.offset);
        let is_unusable = obstacle.is_some_and(|obstacle| obstacle.forbids(Takeover::Handover));
        Environment {
            now_ms: self.clock_ms(id),
            unix_ms: self.clock_ms(id),
            replication_id: ReplicationId::parse(data.ids.current().as_bytes()),
            offset: data.offset,
            replication_age_ms: data.received_ms.map_or(u64::MAX, |received_ms| self.now_ms - received_ms),
            data: if is_unusable { ShardData::Missing } else { data.shard_data },
            obstacle,
            has_lost_data: data.shard_data == ShardData::Missing,
            primary_link: match data.link {
                Link::Down { .. } | Link::WaitingForFullSync if data.is_drained => PrimaryLink::Drained,
                Link::Down { .. } | Link::WaitingForFullSync => PrimaryLink::Down,
                Link::ReceivingFullSync => PrimaryLink::ReceivingFullSync,
                Link::Up { .. } => PrimaryLink::Up,
            },
        }
    }

    /// Runs a command of an operator. The process must run.
    pub fn administer<R>(&mut self, id: MachineId, command: impl FnOnce(&mut ClusterState) -> R) -> R {
        let environment = self.environment(id);
        let state = self.machines[id].state.as_mut().expect("a running process");
        let (result, actions) = state.administer(environment, command);
        self.run_actions(id, actions);
        result
    }

    fn input(&mut self, id: MachineId, input: Input) {
        if self.machines[id].is_paused {
            self.machines[id].missed_inputs.push(input);
            return;
        }
        self.act_as_valkey(id, &input);
        let environment = self.environment(id);
        let _span = tracing::info_span!("machine", id, at_ms = self.now_ms - START_MS).entered();
        if let Some(state) = &mut self.machines[id].state {
            let actions = state.step(environment, input);
            self.run_actions(id, actions);
            self.release_replies(id);
        }
    }

    fn run_actions(&mut self, id: MachineId, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::SaveConfig { sync } => {
                    let machine = &mut self.machines[id];
                    machine.config = machine.state.as_ref().map_or(String::new(), ClusterState::config_text);
                    if sync {
                        machine.synced_config = machine.config.clone();
                    }
                }
                Action::ReplaceConfigFile => self.run_actions(id, vec![Action::SaveConfig { sync: true }]),
                Action::UpdateTopology => self.find_rivals(id),
                Action::DropKeys(slots) => self.remove_keys(id, &slots),
                Action::Move { name, phase, task } => self.run_move_task(id, name, phase, task),
                Action::Strays(task) => self.run_stray_task(id, task),
                Action::ReplicaAnswered | Action::Deliver { .. } => {}
                Action::CheckExports(slots) => {
                    let slots_with_keys = self.slots_with_keys(id, &slots);
                    self.administer(id, |state| state.finish_exports(&slots, &slots_with_keys));
                }
                Action::Connect { link, address, hostname } => self.connect((id, link), &address.ip, &hostname),
                Action::Disconnect(link) => self.close((id, link)),
                Action::Send { links, message } => {
                    self.check_vote(id, &message);
                    self.send(id, &links, &message);
                }
                Action::Follow { address, origin } => {
                    let primary = self.machine_at(&address.ip);
                    self.follow(id, primary, origin == Origin::SameShard);
                }
                Action::BecomePrimary => {
                    self.check_new_primary(id);
                    self.become_primary(id);
                }
                Action::PauseWrites { until_ms } => {
                    self.machines[id].writes_paused_until_ms = until_ms;
                    self.schedule(1, Event::Input(id, Input::WritesPaused));
                }
                Action::ForceFailover(address) => {
                    let can_answer = |replica: &MachineId| {
                        let machine = &self.machines[*replica];
                        machine.state.is_some() && !machine.is_paused && !self.is_cut(id, *replica)
                    };
                    if let Some(replica) = self.machine_at(&address.ip).filter(can_answer) {
                        // After a refusal, the primary asks again.
                        let _ = self.administer(replica, |state| state.fail_over(FailoverMode::Force));
                    }
                }
                Action::RequestAcks => self.request_acks(id),
                Action::StartFullSyncs => self.start_full_syncs(id),
                Action::ResumeWrites => self.machines[id].writes_paused_until_ms = 0,
            }
        }
    }

    // ---- time ---------------------------------------------------------------------------------------------------

    pub fn schedule(&mut self, delay_ms: u64, event: Event) {
        let number = self.next_event;
        self.next_event += 1;
        self.pending.insert(number, event);
        self.events.push(Reverse((self.now_ms + delay_ms, self.now_ms, number)));
    }

    /// Runs all events of the next `duration_ms`, and checks the rules after each event.
    pub fn run(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms + duration_ms;
        while let Some(Reverse((at_ms, created_ms, number))) =
            self.events.peek().copied().filter(|next| next.0.0 <= end_ms)
        {
            self.events.pop();
            self.now_ms = at_ms;
            let event = self.pending.remove(&number).expect("each event runs once");
            let changed = match event {
                Event::Tick(id) | Event::Input(id, _) => Some(id),
                _ => None,
            };
            match event {
                Event::Tick(id) => {
                    // Ignore the ticks of an earlier process. A new process has its own ticks.
                    if created_ms >= self.machines[id].started_ms && self.machines[id].state.is_some() {
                        self.replicate(id);
                        if let Some(acknowledgements) = self.acknowledgements(id) {
                            self.input(id, Input::Acknowledgements(acknowledgements));
                        }
                        self.input(id, Input::Tick);
                        self.note_reachability(id);
                        self.continue_stop(id);
                        self.schedule(TICK_MS, Event::Tick(id));
                    }
                }
                Event::Input(id, input) if created_ms >= self.machines[id].started_ms => self.input(id, input),
                Event::Input(..) => {}
                Event::Arrive { from, to } => self.arrive(from, to),
                Event::MoveSlot(step) => self.continue_move(step),
                Event::Move(id, name, event) if created_ms >= self.machines[id].started_ms => {
                    self.report_move_event(id, name, event);
                }
                Event::MovePackets(name) => self.deliver_move_packets(name),
                Event::BeginExport { source, slots, target } if self.responds(source) => {
                    // After an error, the request of the target expires.
                    let _ = self.administer(source, |state| state.begin_exports(&[(*slots, target)]));
                }
                Event::Move(..) | Event::BeginExport { .. } => {}
                Event::Request => self.send_request(),
            }
            self.check_owners(changed);
        }
        self.now_ms = end_ms;
    }

    /// Runs until the condition holds. Returns the time that this took.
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
