//! Does the tasks of atomic moves, with the keys of the module `clients`. It follows `net/links/moves`.
//!
//! The source sends the values of its keys when it drains. A connection keeps the order of its messages, and stalls while
//! the network is cut or the target has paused its writes.

use std::collections::BTreeMap;

use super::world::{Event, MachineId, World};
use super::writes::Value;
use crate::cluster::SlotSet;
use crate::cluster::moves::protocol::{Establish, Signal};
use crate::cluster::moves::stray_keys::{Finding, OwnerReply, StrayTask};
use crate::cluster::moves::{ExportPhase, MoveEvent, MoveName, MoveTask, Phase};
use crate::cluster::node::NodeAddress;

/// Maximum duration of a task, and of the way of a message.
const STEP_MS_MAX: u64 = 30;
const RETRY_MS: u64 = 20;
/// `repl-timeout`
const SILENCE_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug)]
enum Packet {
    Establish(Establish),
    Accepted,
    Signal(Signal),
    Values(Vec<(usize, Value)>),
    Closed,
}

struct Connection {
    /// The source and the target, each with the start time of its process. `None` after this end has closed.
    ends: [(MachineId, Option<u64>); 2],
    /// The packets on their way to the source and to the target.
    queues: [std::collections::VecDeque<Packet>; 2],
    slots: SlotSet,
    worked_ms: u64,
}

#[derive(Default)]
pub struct Mover {
    connections: BTreeMap<MoveName, Connection>,
    /// True if no node answers a question about stray keys.
    pub are_owners_silent: bool,
}

impl World {
    pub fn run_move_task(&mut self, id: MachineId, name: MoveName, phase: Phase, task: MoveTask) {
        match task {
            MoveTask::Export { address, establish } => {
                let target = self.machine_at(&address.ip).expect("the address of a machine");
                let ends =
                    [id, target].map(|id| (id, self.machines[id].state.as_ref().map(|_| self.machines[id].started_ms)));
                let (slots, worked_ms) = ((*establish.slots).clone(), self.now_ms);
                self.mover.connections.insert(name, Connection { ends, queues: Default::default(), slots, worked_ms });
                self.send_packet(id, name, Packet::Establish(establish));
                self.schedule(0, Event::MovePackets(name));
            }
            MoveTask::Drain => {
                let slots = self.mover.connections[&name].slots.clone();
                let values = self.clients.keys_in(&slots).map(|key| (key, self.value_at(id, key))).collect();
                self.send_packet(id, name, Packet::Values(values));
                self.report_later(id, name, MoveEvent::Done(phase));
            }
            MoveTask::Request { address, slots, target } => {
                let source = self.machine_at(&address.ip).filter(|source| self.responds(*source));
                if let Some(source) = source {
                    self.schedule(1, Event::BeginExport { source, slots: Box::new((*slots).clone()), target });
                }
            }
            MoveTask::Accept => self.send_packet(id, name, Packet::Accepted),
            MoveTask::Send(signal) => self.send_packet(id, name, Packet::Signal(signal)),
            MoveTask::Close { .. } => {
                self.send_packet(id, name, Packet::Closed);
                let ends = self.mover.connections.get_mut(&name).into_iter().flat_map(|link| &mut link.ends);
                ends.filter(|(end, _)| *end == id).for_each(|(_, started_ms)| *started_ms = None);
            }
            MoveTask::RemoveKeys(slots) => {
                let topology = self.machines[id].state.as_ref().expect("a running process").topology();
                let is_needed = |slot| topology.moving.importing.contains(slot) && phase == Phase::Removing;
                self.remove_keys(id, &slots.iter().filter(|slot| !is_needed(*slot)).collect());
                self.report_later(id, name, MoveEvent::Done(phase));
            }
            MoveTask::SyncLog => {
                self.machines[id].data.synced_content = self.machines[id].data.content;
                self.report_later(id, name, MoveEvent::Done(phase));
            }
        }
    }

    pub fn run_stray_task(&mut self, id: MachineId, task: StrayTask) {
        match task {
            StrayTask::Ask(questions) => {
                let ask = |(address, slots): (NodeAddress, SlotSet)| {
                    let owner = self.machine_at(&address.ip).filter(|owner| {
                        self.responds(*owner) && !self.is_cut(id, *owner) && !self.mover.are_owners_silent
                    });
                    let slots_with_keys = self.slots_with_keys(id, &slots);
                    let state = owner.filter(|_| !slots_with_keys.is_empty());
                    let state = state.and_then(|owner| self.machines[owner].state.as_ref());
                    let reply = state.map_or(OwnerReply::Silence, |state| OwnerReply::Nodes(state.nodes_text(false)));
                    Finding { slots, slots_with_keys, reply }
                };
                let findings = questions.into_iter().map(ask).collect();
                self.administer(id, |state| state.on_owners_asked(findings));
            }
            StrayTask::Remove { slots, .. } => {
                self.remove_keys(id, &slots);
                self.administer(id, |state| state.on_strays_removed(Some(&slots)));
            }
        }
    }

    pub fn slots_with_keys(&self, id: MachineId, slots: &SlotSet) -> SlotSet {
        let keys = self.clients.keys_in(slots).filter(|key| self.value_at(id, *key).is_some());
        keys.map(|key| self.clients.slot_of(key)).collect()
    }

    /// Removes the keys of those slots that this primary does not own.
    pub fn remove_keys(&mut self, id: MachineId, slots: &SlotSet) {
        let Some(state) = self.machines[id].state.as_ref().filter(|state| state.myself().is_primary()) else { return };
        for key in self.clients.keys_in(&slots.without(&state.myself().slots)).collect::<Vec<_>>() {
            self.copy_value(id, key, None);
        }
    }

    fn report_later(&mut self, id: MachineId, name: MoveName, event: MoveEvent) {
        let delay_ms = 1 + self.rng.below(STEP_MS_MAX);
        self.schedule(delay_ms, Event::Move(id, name, event));
    }

    pub fn report_move_event(&mut self, id: MachineId, name: MoveName, event: MoveEvent) {
        if self.responds(id) {
            self.administer(id, |state| state.on_move_event(name, event));
        } else if self.machines[id].state.is_some() {
            self.schedule(RETRY_MS, Event::Move(id, name, event));
        }
    }

    fn send_packet(&mut self, from: MachineId, name: MoveName, packet: Packet) {
        if let Some(link) = self.mover.connections.get_mut(&name) {
            link.queues[usize::from(link.ends[0].0 == from)].push_back(packet);
        }
    }

    fn is_end_open(&self, (id, started_ms): (MachineId, Option<u64>)) -> bool {
        self.machines[id].state.is_some() && started_ms == Some(self.machines[id].started_ms)
    }

    /// Delivers at most one packet in each direction, and repeats this until both ends have closed.
    pub fn deliver_move_packets(&mut self, name: MoveName) {
        let ends = self.mover.connections[&name].ends;
        let works = !self.is_cut(ends[0].0, ends[1].0) && ends.iter().all(|(id, _)| !self.machines[*id].is_paused);
        for side in [1, 0] {
            let ends = self.mover.connections[&name].ends;
            let (id, is_other_open) = (ends[side].0, self.is_end_open(ends[1 - side]));
            if !self.is_end_open(ends[side]) || !self.responds(id) {
                continue;
            }
            let is_paused = side == 1 && self.clock_ms(id) < self.machines[id].writes_paused_until_ms;
            let is_stalled = is_paused || self.is_cut(id, ends[1 - side].0);
            let link = self.mover.connections.get_mut(&name).expect("it exists while an end is open");
            link.worked_ms = if works { self.now_ms } else { link.worked_ms };
            let packet = match is_stalled {
                _ if self.now_ms > link.worked_ms + SILENCE_MS_MAX => Some(Packet::Closed),
                true => None,
                false => link.queues[side].pop_front().or((!is_other_open).then_some(Packet::Closed)),
            };
            if let Some(packet) = packet {
                self.receive_packet(id, side, name, packet);
            }
        }
        if self.mover.connections[&name].ends.into_iter().any(|end| self.is_end_open(end)) {
            let delay_ms = 1 + self.rng.below(STEP_MS_MAX);
            self.schedule(delay_ms, Event::MovePackets(name));
        } else {
            self.mover.connections.remove(&name);
        }
    }

    fn receive_packet(&mut self, id: MachineId, side: usize, name: MoveName, packet: Packet) {
        let close = |world: &mut World| world.mover.connections.get_mut(&name).expect("it is open").ends[side].1 = None;
        match packet {
            Packet::Establish(establish) => {
                if self.administer(id, |state| state.begin_import(establish)).is_err() {
                    close(self);
                }
            }
            Packet::Accepted => {
                self.report_move_event(id, name, MoveEvent::Done(Phase::Export(ExportPhase::Connecting)));
                self.report_later(id, name, MoveEvent::Done(Phase::Export(ExportPhase::Snapshotting)));
            }
            Packet::Signal(signal) => self.report_move_event(id, name, MoveEvent::Received(signal)),
            Packet::Values(values) => values.into_iter().for_each(|(key, value)| self.copy_value(id, key, value)),
            Packet::Closed => {
                close(self);
                self.report_move_event(id, name, MoveEvent::Broken("closed".into()));
            }
        }
    }
}
