//! Starts and ends the processes of the machines, and changes their files while they are down.

use std::cell::Cell;
use std::rc::Rc;

use super::clients::{Content, TrailWriter};
use super::jobs;
use super::links::Ending;
use super::node::{ConfigFile, Node};
use super::world::{Event, MachineId, TICK_MS, World};
use crate::base::memory;
use crate::cluster::{ClusterState, Input};
use crate::engine::cluster::cluster_settings;
use crate::persistence::simulation::host::{Crash, Image};

/// The steps after SIGTERM.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Preparing,
    Ready,
}

pub struct Process {
    pub node: Node,
    /// The inputs of the bus that have arrived while the process was paused.
    pub missed_inputs: Vec<Input>,
    /// The time of the next [`Event::Alarm`], on the clock of the machine.
    pub alarm_ms: Option<u64>,
    pub writer: Option<TrailWriter>,
    stop: Rc<Cell<Option<Stop>>>,
}

impl Process {
    pub fn is_ready_to_stop(&self) -> bool {
        self.stop.get() == Some(Stop::Ready)
    }
}

/// The files of a machine at one moment.
pub struct Directory {
    nodes_text: String,
    image: Image,
    content: Content,
}

impl World {
    pub fn start(&mut self, id: MachineId) {
        (self.machines[id].started_ms, self.machines[id].is_paused) = (self.now_ms, false);
        assert!(self.process(id).is_none(), "machine {id} runs already");
        let (seed, machine) = (self.rng.next_u64(), &mut self.machines[id]);
        let start = || Node::start(&machine.host, machine.config.clone(), machine.file.clone(), seed);
        let node = tracing::info_span!("machine", id).in_scope(|| memory::run_job(start));
        let primary = node.engine().replication.role.link_target().primary;
        machine.has_lost_writes |= !machine.config.appendonly && !machine.content.is_empty();
        machine.process =
            Some(Process { node, missed_inputs: Vec::new(), alarm_ms: None, writer: None, stop: Rc::default() });
        self.machines[id].primary = primary.and_then(|primary| self.machine_at(&primary.host));
        self.checks.on_start(id, self.now_ms);
        self.act(id, |_| ());
        self.find_rivals(id);
        let first_ms = self.rng.below(TICK_MS);
        self.schedule(first_ms, Event::Tick(id));
    }

    pub fn resume(&mut self, id: MachineId) {
        self.machines[id].is_paused = false;
        let Some(process) = &mut self.machines[id].process else { return };
        for input in std::mem::take(&mut process.missed_inputs) {
            self.schedule(0, Event::Input(id, input));
        }
        self.schedule(0, Event::Alarm(id));
    }

    /// Sends SIGTERM.
    pub fn terminate(&mut self, id: MachineId) {
        self.act(id, |process| {
            let stop = process.stop.clone();
            if stop.replace(Some(Stop::Preparing)).is_none() {
                process.node.server.spawn(async move |server| {
                    jobs::prepare_stop(&server).await;
                    stop.set(Some(Stop::Ready));
                });
            }
        });
    }

    pub fn is_stopping(&self, id: MachineId) -> bool {
        self.process(id).is_some_and(|process| process.stop.get().is_some())
    }

    pub(super) fn finish_stop(&mut self, id: MachineId) {
        let node = &self.process(id).expect("a running process").node;
        node.server.shut_down();
        node.engine().administer_cluster(ClusterState::save);
        self.kill(id);
    }

    /// Ends the process at once. Its kernel sends the bytes that it has, and closes the connections.
    pub fn kill(&mut self, id: MachineId) {
        self.end_process(id, Crash::Kill);
    }

    /// Ends the process. It loses its position, and the changes of nodes.conf that were not synced.
    pub fn cut_power(&mut self, id: MachineId) {
        self.process(id).inspect(|process| process.node.server.sync_log());
        self.end_process(id, Crash::PowerFailure);
    }

    /// Like [`World::cut_power`], but the machine can also lose the writes of some seconds.
    pub fn lose_cache(&mut self, id: MachineId) {
        self.end_process(id, Crash::PowerFailure);
        self.machines[id].has_lost_writes = true;
    }

    fn end_process(&mut self, id: MachineId, crash: Crash) {
        let is_power_failure = crash == Crash::PowerFailure;
        if is_power_failure {
            self.check_synced_config(id);
        }
        self.machines[id].content = self.content(id);
        self.end_links(id, if is_power_failure { Ending::Reset } else { Ending::Close });
        let machine = &mut self.machines[id];
        machine.host.crash(crash);
        if let Some(process) = machine.process.take() {
            // The process writes no file while it is dropped.
            machine.file = process.node.file.lock().clone();
        }
        machine.host.recover();
        if is_power_failure {
            machine.file.text.clone_from(&machine.file.synced_text);
        }
        self.cancel_ticks(id);
        self.close_all(id);
    }

    /// Ends the process, and replaces its nodes.conf.
    pub fn install_config(&mut self, id: MachineId, text: String) {
        if self.runs(id) {
            self.kill(id);
        }
        self.machines[id].file = ConfigFile { synced_text: text.clone(), text };
    }

    /// Ends the process, and removes its files. After its next start, the node has a new id.
    pub fn lose_disk(&mut self, id: MachineId) {
        self.lost_nodes.extend(self.read(id, |state| state.myself().id));
        self.install_config(id, String::new());
        self.machines[id].host.restore(&Image::EMPTY);
        self.machines[id].content.clear();
        self.checks.on_lost_disk(id, self.now_ms);
    }

    /// Takes a snapshot of the volume of a machine. It replaces the previous snapshot.
    pub fn copy_directory(&mut self, id: MachineId) {
        let (content, machine) = (self.content(id), &mut self.machines[id]);
        let running_file = machine.process.as_ref().map(|process| process.node.file.lock().clone());
        let nodes_text = running_file.unwrap_or_else(|| machine.file.clone()).synced_text;
        machine.snapshot = Some(Rc::new(Directory { nodes_text, image: machine.host.image(Crash::Kill), content }));
    }

    /// Ends the process, and replaces its files by the snapshot.
    pub fn restore_directory(&mut self, id: MachineId) {
        let snapshot = self.machines[id].snapshot.clone().expect("a snapshot");
        self.install_config(id, snapshot.nodes_text.clone());
        let machine = &mut self.machines[id];
        machine.host.restore(&snapshot.image);
        (machine.content, machine.has_lost_writes) = (snapshot.content.clone(), true);
    }

    /// Returns the state in the snapshot of a running machine. Returns `None` if the node has voted after the snapshot.
    /// A node that forgets a vote can vote twice, and no other node can prevent this.
    pub fn restorable_state(&self, id: MachineId) -> Option<ClusterState> {
        let stored = self.stored_state(id, &self.machines[id].snapshot.as_ref()?.nodes_text)?;
        let voter = |state: &ClusterState| (state.myself().id, state.last_vote_epoch());
        (self.read(id, voter)? == voter(&stored)).then_some(stored)
    }

    /// Returns the state with which a machine would start from this text of nodes.conf.
    pub(super) fn stored_state(&self, id: MachineId, text: &str) -> Option<ClusterState> {
        ClusterState::from_config_text(text, cluster_settings(&self.machines[id].config), 0).ok()
    }
}
