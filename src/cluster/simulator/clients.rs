//! Clients that read and write one key in each shard, and the check that the history of each key is linearizable.
//!
//! A request goes to any machine that would serve it, also to a replaced primary. With `replica-acks`, a write waits for
//! [`ClusterState::acknowledged_offset`](crate::cluster::ClusterState::acknowledged_offset). A read waits only for the
//! writes that this primary has made since its start or promotion. A request without a reply has an unknown result.

use super::world::{Event, MachineId, World};
use super::writes::Value;
use crate::base::key_slot::SlotId;
use crate::base::register_history::{self, RegisterRequest};
use crate::cluster::SlotSet;

/// `replica-acks-timeout`
const TIMEOUT_MS: u64 = 1000;
/// With more keys, each would get too few requests.
const KEYS_MAX: usize = 5;
/// Maximum time between two requests.
const PAUSE_MS_MAX: u64 = 120;

#[derive(Clone, Copy, Debug)]
struct Request {
    key: usize,
    is_write: bool,
    value: Value,
    /// Sequence number of the call. Calls and replies share one counter, which gives their order.
    call: u64,
    reply: Option<u64>,
    time_ms: u64,
}

/// A reply that waits for the replicas.
struct HeldReply {
    request: usize,
    machine: MachineId,
    offset: u64,
}

#[derive(Default)]
pub struct Clients {
    /// The slot of each key.
    slots: Vec<SlotId>,
    requests: Vec<Request>,
    held: Vec<HeldReply>,
    last_number: u64,
}

impl Clients {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn slot_of(&self, key: usize) -> SlotId {
        self.slots[key]
    }

    pub fn keys_in(&self, slots: &SlotSet) -> impl Iterator<Item = usize> + use<> {
        (0..self.slots.len()).filter(|key| slots.contains(self.slots[*key])).collect::<Vec<_>>().into_iter()
    }

    /// Returns true if a write and a read of `key` that were sent after `time_ms` have got their replies.
    pub fn is_served_since(&self, key: usize, time_ms: u64) -> bool {
        let recent = || self.requests.iter().rev().take_while(|request| request.time_ms > time_ms);
        let is_served = |is_write| recent().any(|it| it.key == key && it.is_write == is_write && it.reply.is_some());
        is_served(true) && is_served(false)
    }

    pub fn are_all_served_since(&self, time_ms: u64) -> bool {
        (0..self.slots.len()).all(|key| self.is_served_since(key, time_ms))
    }

    pub fn assert_linearizable(&self) {
        for key in 0..self.slots.len() {
            let requests = self.requests.iter().filter(|request| request.key == key);
            let convert =
                |&Request { is_write, value, call, reply, .. }| RegisterRequest { is_write, value, call, reply };
            register_history::assert_linearizable(key, &requests.map(convert).collect::<Vec<_>>());
        }
    }
}

impl World {
    /// Starts the clients, with a key in the first slot of each primary, up to [`KEYS_MAX`].
    pub fn start_clients(&mut self) {
        let first_slots = self.running().filter_map(|(_, state)| state.myself().slots.iter().next());
        self.clients.slots = first_slots.take(KEYS_MAX).collect();
        self.schedule(0, Event::Request);
    }

    pub fn send_request(&mut self) {
        let pause_ms = self.rng.below(PAUSE_MS_MAX);
        self.schedule(pause_ms, Event::Request);
        // Most faults hit the first shard.
        let key = self.rng.below(2 * self.clients.slots.len() as u64).saturating_sub(self.clients.slots.len() as u64)
            as usize;
        let (slot, is_write) = (self.clients.slots[key], self.rng.below(3) == 0);
        let serves = |id: &MachineId| if is_write { self.accepts_writes(*id) } else { self.accepts_reads(*id) };
        let owners =
            self.running().filter(|(_, state)| state.is_mine(slot) && !state.holds_slot(slot)).map(|(id, _)| id);
        for machine in owners.filter(serves).collect::<Vec<_>>() {
            self.run_request(machine, key, is_write);
        }
    }

    fn run_request(&mut self, machine: MachineId, key: usize, is_write: bool) {
        if is_write {
            self.write(machine, Some(key));
            let data = &mut self.machines[machine].data;
            data.key_offsets.insert(key, data.written_offset);
            self.request_acks(machine);
        }
        let data = &self.machines[machine].data;
        let (value, call) = (self.writes.value_of(data.content, key), self.clients.next_number());
        let mut request = Request { key, is_write, value, call, reply: None, time_ms: self.now_ms };
        match data.key_offsets.get(&key).copied().filter(|_| self.machines[machine].settings.replica_acks > 0) {
            Some(offset) => self.clients.held.push(HeldReply { request: self.clients.requests.len(), machine, offset }),
            None => request.reply = Some(self.clients.next_number()),
        }
        self.clients.requests.push(request);
        self.release_replies(machine);
    }

    pub fn release_replies(&mut self, id: MachineId) {
        if self.clients.held.is_empty() {
            return;
        }
        let acknowledged = self.machines[id].state.as_ref().and_then(|state| state.acknowledged_offset());
        let (number, Clients { held, requests, .. }) = (self.clients.next_number(), &mut self.clients);
        held.retain(|reply| self.now_ms < requests[reply.request].time_ms + TIMEOUT_MS);
        for reply in held.extract_if(.., |reply| reply.machine == id && Some(reply.offset) <= acknowledged) {
            requests[reply.request].reply = Some(number);
        }
    }

    /// Drops the held replies of a machine whose process has ended, or whose role has changed.
    pub fn drop_held_replies(&mut self, id: MachineId) {
        self.clients.held.retain(|reply| reply.machine != id);
    }
}
