//! The connections between the client ports of the nodes, for replication and moves. They carry the real bytes.
//!
//! - Bytes that cannot arrive wait until the network works again. So does the end of a connection.
//! - The bytes that a killed process has written still arrive, unless the power fails, or they belong to a full sync.
//! - The lag of a replica and the duration of a full sync begin after the handshake.

use std::collections::{BTreeMap, VecDeque};

use memchr::memmem;

use super::clients::key_in;
use super::world::{Event, MachineId, World};
use crate::base::key_slot::SlotId;
use crate::simulation::network::{Dial, Endpoint, Purpose};
use crate::simulation::writes;

/// Maximum additional delay on the connection of an atomic move. It lets faults hit each phase.
const MOVE_DELAY_MS_MAX: u64 = 30;
/// Size of a value that fills the socket of a primary.
const FILLER_BYTES: usize = 40 << 10;

/// One side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SideId {
    machine: MachineId,
    number: u64,
    has_dialed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// All bytes have arrived.
    Close,
    /// Some bytes may be lost.
    Reset,
}

enum Packet {
    Open,
    Bytes(Vec<u8>),
    End(Ending),
}

struct Side {
    peer: SideId,
    purpose: Purpose,
    /// `None` until the machine has accepted the connection.
    endpoint: Option<Endpoint>,
    /// The packets on their way to this side, each with the earliest time of its arrival.
    inbox: VecDeque<(u64, Packet)>,
    /// On a replica: the time at which the bytes after the handshake can begin to arrive.
    stream_start_ms: Option<u64>,
}

#[derive(Default)]
pub struct Links {
    /// A side is removed when its server has closed it.
    sides: BTreeMap<SideId, Side>,
    count: u64,
    /// True if no node answers a question about stray keys.
    pub are_owners_silent: bool,
}

impl Links {
    fn of(&self, machine: MachineId) -> Vec<SideId> {
        let first = |machine| SideId { machine, number: 0, has_dialed: false };
        self.sides.range(first(machine)..first(machine + 1)).map(|(id, _)| *id).collect()
    }

    /// Returns the sides on which a replica receives the stream.
    fn streams_to(&self, replica: MachineId) -> impl Iterator<Item = SideId> {
        self.of(replica).into_iter().filter(|id| id.has_dialed && self.sides[id].purpose == Purpose::Stream)
    }
}

/// Returns the end of the line that ends a handshake, and true if a full sync follows this line.
fn find_end_of_handshake(bytes: &[u8]) -> Option<(usize, bool)> {
    let start_of = |word: &str| memmem::find(bytes, word.as_bytes());
    let full_sync = start_of("+FULLRESYNC");
    let start = full_sync.or_else(|| start_of("+CONTINUE"))?;
    Some((start + memchr::memchr(b'\n', &bytes[start..])? + 1, full_sync.is_some()))
}

impl World {
    /// Puts what a running machine has sent on its way: new connections, bytes, and the ends of connections.
    pub(super) fn send_packets(&mut self, id: MachineId) {
        for dial in self.process(id).expect("a running process").node.server.state.dials.take() {
            self.open_link(id, dial);
        }
        for from in self.links.of(id) {
            let Side { peer, endpoint: Some(endpoint), .. } = &self.links.sides[&from] else { continue };
            let (to, bytes, has_ended) = (*peer, endpoint.take_output(), endpoint.has_ended());
            self.send_bytes(to, bytes);
            if has_ended {
                self.links.sides.remove(&from);
                self.send_packet(to, Packet::End(Ending::Close));
            }
        }
    }

    fn open_link(&mut self, id: MachineId, Dial { host, purpose, endpoint, .. }: Dial) {
        let is_silent = purpose == Purpose::Question && self.links.are_owners_silent;
        let Some(machine) = self.machine_at(&host).filter(|_| !is_silent) else {
            endpoint.close();
            self.process(id).expect("a running process").node.server.notice_input();
            return;
        };
        self.links.count += 1;
        let from = SideId { machine: id, number: self.links.count, has_dialed: true };
        let to = SideId { machine, has_dialed: false, ..from };
        for (side, peer, endpoint) in [(from, to, Some(endpoint)), (to, from, None)] {
            self.links
                .sides
                .insert(side, Side { peer, purpose, endpoint, inbox: VecDeque::new(), stream_start_ms: None });
        }
        self.send_packet(to, Packet::Open);
    }

    fn send_bytes(&mut self, to: SideId, mut bytes: Vec<u8>) {
        let is_handshake = |side: &Side| side.purpose == Purpose::Stream && side.stream_start_ms.is_none();
        if to.has_dialed
            && self.links.sides.get(&to).is_some_and(is_handshake)
            && let Some((end, is_full_sync)) = find_end_of_handshake(&bytes)
        {
            self.send_packet(to, Packet::Bytes(bytes.drain(..end).collect()));
            let limits = if is_full_sync { self.full_sync_ms.clone() } else { 0..1 };
            let start_ms = self.now_ms + limits.start + self.rng.below(limits.end - limits.start);
            self.links.sides.entry(to).and_modify(|side| side.stream_start_ms = Some(start_ms));
        }
        if !bytes.is_empty() {
            self.send_packet(to, Packet::Bytes(bytes));
        }
    }

    fn send_packet(&mut self, to: SideId, packet: Packet) {
        let Some(side) = self.links.sides.get_mut(&to) else { return };
        let mut at_ms = self.now_ms + self.network.latency_ms(side.peer.machine, to.machine);
        if let Some(start_ms) = side.stream_start_ms {
            at_ms = at_ms.max(start_ms) + self.machines[to.machine].lag_ms;
        } else if side.purpose == Purpose::Move {
            at_ms += self.rng.below(MOVE_DELAY_MS_MAX);
        }
        side.inbox.push_back((at_ms, packet));
        self.schedule(at_ms - self.now_ms, Event::Packets(to));
    }

    fn is_blocked(&self, to: SideId, side: &Side) -> bool {
        let dialer = &self.machines[if to.has_dialed { to.machine } else { side.peer.machine }];
        let is_replication = matches!(side.purpose, Purpose::Stream | Purpose::Acknowledgements);
        self.network.cut.contains(&(side.peer.machine, to.machine))
            || side.endpoint.is_none() && self.is_cut(side.peer.machine, to.machine)
            || is_replication && dialer.drops_replication
            || side.purpose == Purpose::Stream && to.has_dialed && dialer.has_full_socket
    }

    /// Gives a machine the packets that have arrived on one connection.
    pub(super) fn deliver_packets(&mut self, to: SideId) {
        while self.links.sides.get(&to).is_some_and(|side| !side.inbox.is_empty() && !self.is_blocked(to, side)) {
            let side = self.links.sides.get_mut(&to).expect("the side exists");
            let Some((at_ms, packet)) = side.inbox.pop_front_if(|(at_ms, _)| *at_ms <= self.now_ms) else { return };
            let (peer, is_stream) = (side.peer, side.purpose == Purpose::Stream && to.has_dialed);
            let Some(endpoint) = side.endpoint.clone() else {
                match self.process(to.machine).map(|process| process.node.server.accept_node()) {
                    Some(endpoint) => _ = self.links.sides.entry(to).and_modify(|side| side.endpoint = Some(endpoint)),
                    None => {
                        self.links.sides.remove(&to);
                        self.send_packet(peer, Packet::End(Ending::Reset));
                    }
                }
                continue;
            };
            match &packet {
                Packet::Open => unreachable!("a connection opens once"),
                Packet::Bytes(bytes) => match endpoint.send(bytes) {
                    0 => return side.inbox.push_front((at_ms, packet)),
                    count if count < bytes.len() => {
                        side.inbox.push_front((at_ms, Packet::Bytes(bytes[count..].to_vec())))
                    }
                    _ => {}
                },
                Packet::End(_) => endpoint.close(),
            }
            let link = self.engine(to.machine).and_then(|engine| engine.replication.role.link()).filter(|_| is_stream);
            match (packet, link) {
                // A socket pair has no reset. The replica must not take this end for the end of all bytes.
                (Packet::End(Ending::Reset), Some(link)) => link.kill(),
                (Packet::Bytes(_), Some(_)) => self.checks.on_stream(to.machine, self.now_ms),
                _ => {}
            }
            self.act(to.machine, |process| process.node.server.notice_input());
        }
    }

    /// Delivers the packets from and to a machine that could not arrive earlier.
    pub(super) fn retry_packets(&mut self, id: MachineId) {
        self.update_full_sockets(id);
        for side in self.links.of(id) {
            let peer = self.links.sides.get(&side).map(|side| side.peer);
            [Some(side), peer].into_iter().flatten().for_each(|side| self.deliver_packets(side));
        }
    }

    /// Ends the connections of a process that is about to end.
    pub(super) fn end_links(&mut self, id: MachineId, ending: Ending) {
        for from in self.links.of(id) {
            let Side { peer, endpoint: Some(endpoint), .. } = &self.links.sides[&from] else { continue };
            endpoint.set_stalled(false);
            endpoint.collect();
            let (to, bytes) = (*peer, endpoint.take_output());
            self.links.sides.remove(&from);
            self.send_bytes(to, bytes);
            let Some(side) = self.links.sides.get_mut(&to) else { continue };
            let is_in_full_sync = side.stream_start_ms.take_if(|start_ms| *start_ms > self.now_ms).is_some();
            if ending == Ending::Reset || is_in_full_sync {
                side.inbox.retain(|(_, packet)| matches!(packet, Packet::Open));
            }
            self.send_packet(to, Packet::End(ending));
        }
    }

    // ---- faults -------------------------------------------------------------------------------------------------

    /// Stops reading the sockets on which a primary sends its stream to replicas with `has_full_socket`.
    fn update_full_sockets(&mut self, primary: MachineId) {
        for id in self.links.of(primary).into_iter().filter(|id| !id.has_dialed) {
            let side = &self.links.sides[&id];
            let is_full = side.purpose == Purpose::Stream && self.machines[side.peer.machine].has_full_socket;
            if side.endpoint.as_ref().is_some_and(|endpoint| endpoint.set_stalled(is_full)) {
                self.process(primary).expect("a running process").node.server.notice_input();
            }
        }
    }

    /// Makes the socket from the primary to a replica full, until `has_full_socket` is false again. The bytes that then
    /// wait in the primary are lost if it is killed.
    pub fn fill_socket(&mut self, replica: MachineId) {
        self.machines[replica].has_full_socket = true;
        let Some(primary) = self.machines[replica].primary else { return };
        self.update_full_sockets(primary);
        if let Some(slot) = self.trail_slot(primary).filter(|_| self.accepts_writes(primary)) {
            self.send(primary, &[format!("SET {} {}", key_in(slot, "filler"), "x".repeat(FILLER_BYTES))]);
        }
    }

    /// Loses the stream on its way to a replica.
    pub fn reset_stream(&mut self, replica: MachineId) {
        for id in self.links.streams_to(replica).collect::<Vec<_>>() {
            let side = self.links.sides.get_mut(&id).expect("the side exists");
            side.inbox = [(self.now_ms, Packet::End(Ending::Reset))].into();
            self.deliver_packets(id);
        }
    }

    /// Lets a transaction of the primary change a key of a replica, and then fail. The replica connects again only after
    /// a start, or to a new primary. Returns false, and does nothing, unless the replica waits for its next command.
    pub fn stop_following(&mut self, replica: MachineId) -> bool {
        let link = self
            .engine(replica)
            .and_then(|engine| engine.replication.role.status().zip(engine.replication.role.link()));
        let is_ready = self.responds(replica) && link.is_some_and(|(status, _)| status.unapplied_bytes == 0);
        let Some(id) = self.links.streams_to(replica).last().filter(|_| is_ready) else { return false };
        let slot = SlotId::new(1).expect("a slot");
        self.clients.use_slot(slot);
        let key = key_in(slot, "text");
        let lines = ["MULTI".to_owned(), format!("SET {key} text"), format!("INCR {key}"), "EXEC".to_owned()];
        self.links.sides[&id].endpoint.as_ref().expect("the replica has dialed").send(&writes::encode(&lines));
        self.act(replica, |process| process.node.server.notice_input());
        assert!(self.has_stopped(replica), "machine {replica} ignores a failed command");
        self.machines[replica].has_lost_writes = true;
        true
    }
}
