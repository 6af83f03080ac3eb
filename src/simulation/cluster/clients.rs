//! The clients of the cluster. They send real commands on real connections.
//!
//! | client | what it does |
//! |---|---|
//! | [`World::call`], [`World::send`] | sends any command of a scenario |
//! | the *trail* | appends a mark to a key of each primary, in up to 16 slots, ten times a second. So the marks show which writes a machine has |
//! | the *registers* | read and write one key in each of up to 5 shards. The history of each key must be linearizable |
//!
//! A request for a register goes to each machine that owns its slot, also to a replaced primary. It follows ASK. After
//! an error, or without a reply, its result is unknown.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::world::{Event, MachineId, World};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::register_history::{self, RegisterRequest};
use crate::cluster::SlotSet;
use crate::simulation::clients::{self, has_error};
use crate::simulation::network::Endpoint;
use crate::simulation::writes::{self, WriteId, marks_in};
use crate::store::entry_table::CURSOR_END;

/// Time after which the client of a register gives up.
const TIMEOUT_MS: u64 = 1200;
const CALL_MS_MAX: u64 = 60_000;
/// With more registers, each would get too few requests.
const REGISTERS_MAX: usize = 5;
/// Maximum time between two requests for registers.
const PAUSE_MS_MAX: u64 = 120;
/// In a large cluster, only some shards have a trail. Each check of a machine reads all trails.
const TRAILS_MAX: usize = 16;

/// The marks in the trails of a machine.
pub type Content = BTreeSet<WriteId>;

/// Returns the name of a key in a slot.
pub fn key_in(slot: SlotId, name: &str) -> String {
    static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        let mut tags = vec![0; SLOT_COUNT];
        // These numbers reach all slots.
        (0..110_000).rev().for_each(|tag: u32| tags[SlotId::of_key(tag.to_string().as_bytes()).index()] = tag);
        tags
    });
    let key = format!("{{{}}}{name}", TAGS[slot.index()]);
    assert_eq!(SlotId::of_key(key.as_bytes()), slot);
    key
}

/// Commands on a connection of their own. Dropping this value closes the connection.
pub struct Call(Endpoint);

impl Call {
    /// Returns the replies as text, without the last line end. They are an error if one of them is an error, or if the
    /// connection has ended. Returns `None` while the replies are incomplete.
    pub fn result(&self) -> Option<Result<String, String>> {
        let Some(replies) = clients::replies(&self.0) else {
            return self.0.has_ended().then(|| Err("The connection has ended".into()));
        };
        let text = String::from_utf8_lossy(replies.trim_ascii_end()).into_owned();
        Some(if has_error(&replies) { Err(text) } else { Ok(text) })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The connection that writes the trail of a primary.
pub struct TrailWriter {
    connection: Call,
    slot: SlotId,
    is_waiting: bool,
}

struct Request {
    register: usize,
    time_ms: u64,
    history: RegisterRequest<Option<WriteId>>,
}

#[derive(Default)]
pub struct Clients {
    /// The machine and the time of each write. The index is its mark.
    writes: Vec<(MachineId, u64)>,
    /// True if no primary writes its trail.
    pub are_trails_paused: bool,
    trails: BTreeSet<SlotId>,
    /// The slots that may have keys.
    used_slots: BTreeSet<SlotId>,
    /// The slot of each register.
    registers: Vec<SlotId>,
    requests: Vec<Request>,
    /// The requests without a result, by their index.
    waiting: Vec<(usize, MachineId, Call)>,
    /// Number of calls and replies so far. It gives their order.
    clock: u64,
}

impl Clients {
    /// Lets the checks read the keys of this slot. Call this before the slot gets its first key.
    pub fn use_slot(&mut self, slot: SlotId) {
        self.used_slots.insert(slot);
    }

    pub fn used_slots(&self) -> impl Iterator<Item = SlotId> {
        self.used_slots.iter().copied()
    }

    /// Returns the machine to which a write was sent, and the time of this.
    pub fn origin_of(&self, write: WriteId) -> (MachineId, u64) {
        self.writes[write as usize]
    }

    pub fn key_of(&self, register: usize) -> String {
        key_in(self.registers[register], "register")
    }

    fn new_write(&mut self, id: MachineId, now_ms: u64) -> WriteId {
        self.writes.push((id, now_ms));
        self.writes.len() as WriteId - 1
    }

    fn line_of(&self, request: usize) -> String {
        let Request { register, history, .. } = &self.requests[request];
        let key = self.key_of(*register);
        history.value.map_or(format!("GET {key}"), |write| format!("SET {key} <{write}>"))
    }

    /// Returns true if a write and a read of a register that were sent after `time_ms` have got their replies.
    pub fn is_served_since(&self, register: usize, time_ms: u64) -> bool {
        let recent = || self.requests.iter().rev().take_while(|request| request.time_ms > time_ms);
        let answered = || recent().filter(|request| request.register == register && request.history.reply.is_some());
        [true, false].into_iter().all(|is_write| answered().any(|request| request.history.is_write == is_write))
    }

    pub fn are_all_served_since(&self, time_ms: u64) -> bool {
        (0..self.registers.len()).all(|register| self.is_served_since(register, time_ms))
    }

    pub fn assert_linearizable(&self) {
        for register in 0..self.registers.len() {
            let requests = self.requests.iter().filter(|request| request.register == register);
            register_history::assert_linearizable(register, &requests.map(|it| it.history).collect::<Vec<_>>());
        }
    }
}

impl World {
    /// Sends command lines to a running machine. A space ends each word.
    pub fn send(&mut self, id: MachineId, lines: &[String]) -> Call {
        Call(self.act(id, |process| clients::send(&process.node.server, lines)).expect("a running process"))
    }

    /// Sends a command, and lets time pass until it has its result. See [`Call::result`].
    pub fn call(&mut self, id: MachineId, line: &str) -> Result<String, String> {
        let call = self.send(id, &[line.to_owned()]);
        self.run_until(CALL_MS_MAX, |_| call.result().is_some());
        call.result().expect("the call has ended")
    }

    /// Returns the keys that a machine has in a slot, in any role, and the marks in their values.
    pub fn keys_in(&self, id: MachineId, slot: SlotId) -> Vec<(String, Vec<WriteId>)> {
        let (Some(engine), mut keys) = (self.engine(id), Vec::new()) else { return Vec::new() };
        for (_, db) in engine.keyspace.lock(slot).dbs().filter(|(_, db)| !db.is_empty()) {
            let mut cursor = 0;
            while cursor < CURSOR_END {
                cursor = db.scan(cursor as u32, engine.keyspace.hasher(), |entry| {
                    let marks =
                        engine.keyspace.with_value(slot, entry, |it| it.is_string().then(|| marks_in(it.value())));
                    let marks = marks.expect("a readable value").unwrap_or_default();
                    keys.push((String::from_utf8_lossy(entry.key()).into_owned(), marks));
                });
            }
        }
        keys
    }

    fn marks_of(&self, id: MachineId, key: &str) -> Vec<WriteId> {
        let found = self.keys_in(id, SlotId::of_key(key.as_bytes())).into_iter().find(|(name, _)| name == key);
        found.map_or(Vec::new(), |(_, marks)| marks)
    }

    /// Returns those of `slots` in which a running machine has keys.
    pub fn slots_with_keys(&self, id: MachineId, slots: &SlotSet) -> SlotSet {
        let used = self.clients.used_slots().filter(|slot| slots.contains(*slot)).collect();
        self.engine(id).expect("a running process").slots_with_keys(&used)
    }

    // ---- trails -------------------------------------------------------------------------------------------------

    /// Returns the writes that a machine has, or that it had at the last end of its process.
    pub fn content(&self, id: MachineId) -> Content {
        match self.runs(id) {
            true => self.clients.trails.iter().flat_map(|slot| self.marks_of(id, &key_in(*slot, "trail"))).collect(),
            false => self.machines[id].content.clone(),
        }
    }

    /// Returns the slot for the trail of a primary. Operators do not move this slot key by key.
    pub(super) fn trail_slot(&self, id: MachineId) -> Option<SlotId> {
        let known = self.process(id)?.writer.as_ref().map(|writer| writer.slot);
        let find = |slots: &SlotSet| slots.iter().find(|slot| slot.index() % 64 == 63);
        let slot =
            self.read(id, |state| known.filter(|slot| state.is_mine(*slot)).or_else(|| find(&state.myself().slots)))?;
        slot.filter(|slot| self.clients.trails.len() < TRAILS_MAX || self.clients.trails.contains(slot))
    }

    /// Appends a mark to the trail of a machine, if it accepts writes and has answered the previous write.
    pub fn write_trail(&mut self, id: MachineId) {
        let may_write = !self.clients.are_trails_paused && self.accepts_writes(id);
        let Some(slot) = may_write.then(|| self.trail_slot(id)).flatten() else { return };
        self.clients.trails.insert(slot);
        self.clients.use_slot(slot);
        let line = format!("APPEND {} <{}>", key_in(slot, "trail"), self.clients.new_write(id, self.now_ms));
        self.act(id, |process| {
            let server = &process.node.server;
            let connect = || TrailWriter { connection: Call(server.accept().0), slot, is_waiting: false };
            let writer = process.writer.get_or_insert_with(connect);
            writer.slot = slot;
            if !writer.connection.0.take_output().is_empty() || !writer.is_waiting {
                writer.connection.0.send(&writes::encode(&[line]));
                writer.is_waiting = true;
                server.notice_input();
            }
        });
    }

    // ---- registers ----------------------------------------------------------------------------------------------

    /// Starts the requests, with a register in the first slot of each primary, up to [`REGISTERS_MAX`].
    pub fn start_clients(&mut self) {
        let first_slots = self.ids().filter_map(|id| self.read(id, |state| state.myself().slots.iter().next())?);
        self.clients.registers = first_slots.take(REGISTERS_MAX).collect();
        self.clients.used_slots.extend(&self.clients.registers);
        self.schedule(0, Event::Request);
    }

    /// Returns the value of a register on a machine, in any role.
    pub fn value_at(&self, id: MachineId, register: usize) -> Option<WriteId> {
        self.marks_of(id, &self.clients.key_of(register)).pop()
    }

    pub(super) fn send_request(&mut self) {
        let pause_ms = self.rng.below(PAUSE_MS_MAX);
        self.schedule(pause_ms, Event::Request);
        let Clients { waiting, requests, registers, .. } = &mut self.clients;
        waiting.retain(|(request, ..)| self.now_ms < requests[*request].time_ms + TIMEOUT_MS);
        // Most faults hit the first shard.
        let register = self.rng.below(2 * registers.len() as u64).saturating_sub(registers.len() as u64) as usize;
        let (slot, is_write) = (registers[register], self.rng.below(3) == 0);
        for id in self.ids() {
            if self.responds(id) && self.read(id, |state| state.is_mine(slot)) == Some(true) {
                let value = is_write.then(|| self.clients.new_write(id, self.now_ms));
                self.clients.clock += 1;
                let history = RegisterRequest { is_write, value, call: self.clients.clock, reply: None };
                self.clients.requests.push(Request { register, time_ms: self.now_ms, history });
                self.send_to_register(self.clients.requests.len() - 1, id, &[]);
            }
        }
    }

    fn send_to_register(&mut self, request: usize, id: MachineId, first_lines: &[String]) {
        let call = self.send(id, &[first_lines, &[self.clients.line_of(request)]].concat());
        self.clients.waiting.push((request, id, call));
        self.take_replies(id);
    }

    /// Reads the new replies of a machine to the requests for registers.
    pub(super) fn take_replies(&mut self, id: MachineId) {
        let has_ended = |(_, machine, call): &mut (usize, MachineId, Call)| *machine == id && call.result().is_some();
        for (request, _, call) in self.clients.waiting.extract_if(.., has_ended).collect::<Vec<_>>() {
            match call.result().expect("the call has ended") {
                Ok(reply) => {
                    self.clients.clock += 1;
                    let history = &mut self.clients.requests[request].history;
                    history.reply = Some(self.clients.clock);
                    history.value = history.value.or(marks_in(reply.as_bytes()).pop());
                }
                Err(error) => {
                    let target = self.redirected_to(&error).filter(|_| error.starts_with("-ASK"));
                    if let Some(target) = target.filter(|target| self.responds(*target)) {
                        self.send_to_register(request, target, &["ASKING".into()]);
                    }
                }
            }
        }
    }

    /// Returns the machine that an error MOVED or ASK names.
    pub fn redirected_to(&self, error: &str) -> Option<MachineId> {
        self.machine_at(error.rsplit_once(' ')?.1.split_once(':')?.0)
    }
}
