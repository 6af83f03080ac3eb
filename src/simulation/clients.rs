//! The requests of clients, and their replies. Each request has its own connection. If this connection ends first, or if
//! the reply is an error, the result is unknown.

use super::network::{Endpoint, MachineId};
use super::server::Server;
use super::writes::{self, REGISTERS, WriteId};
use crate::base::register_history::{self, RegisterRequest};

/// The replies to `SELECT 0` and `PING`, which [`send`] appends to each request.
const LAST_REPLY: &[u8] = b"+OK\r\n+PONG\r\n";

/// Sends command lines on a new connection.
pub fn send(server: &Server, lines: &[String]) -> Endpoint {
    let (endpoint, _) = server.accept();
    let bytes = writes::encode(&[lines, &["SELECT 0".into(), "PING".into()]].concat());
    assert_eq!(endpoint.send(&bytes), bytes.len(), "a request fits into a socket");
    endpoint
}

/// Returns the replies to the lines of [`send`] if they are complete.
pub fn replies(endpoint: &Endpoint) -> Option<Vec<u8>> {
    endpoint.output().strip_suffix(LAST_REPLY).map(<[u8]>::to_vec)
}

pub fn has_error(replies: &[u8]) -> bool {
    replies.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"-"))
}

/// A request that waits for its reply.
pub struct Request {
    pub machine: MachineId,
    pub endpoint: Endpoint,
    /// `None` unless the request is a write with a mark.
    pub write: Option<WriteId>,
    /// The register that the request uses, and the index in its history.
    pub register: Option<(usize, usize)>,
}

#[derive(Default)]
pub struct Clients {
    waiting: Vec<Request>,
    histories: [Vec<RegisterRequest<Option<WriteId>>>; REGISTERS],
    /// Number of calls and replies so far.
    clock: u64,
}

impl Clients {
    /// Adds a call to the history of a register. `written` is `None` for a read. Returns the value for
    /// [`Request::register`].
    pub fn call(&mut self, register: usize, written: Option<WriteId>) -> (usize, usize) {
        self.clock += 1;
        let history = &mut self.histories[register];
        history.push(RegisterRequest { is_write: written.is_some(), value: written, call: self.clock, reply: None });
        (register, history.len() - 1)
    }

    pub fn add(&mut self, request: Request) {
        self.waiting.push(request);
    }

    /// Reads the new replies. Returns the writes that they acknowledge, each with its machine.
    pub fn take_acknowledged(&mut self) -> Vec<(MachineId, WriteId)> {
        let mut acknowledged = Vec::new();
        let has_ended = |request: &mut Request| request.endpoint.has_ended() || replies(&request.endpoint).is_some();
        for request in self.waiting.extract_if(.., has_ended) {
            let replies = replies(&request.endpoint).filter(|replies| !has_error(replies));
            request.endpoint.close();
            let Some(replies) = replies else { continue };
            acknowledged.extend(request.write.map(|write| (request.machine, write)));
            if let Some((register, index)) = request.register {
                let entry = &mut self.histories[register][index];
                self.clock += 1;
                entry.reply = Some(self.clock);
                entry.value = entry.value.or(writes::marks_in(&replies).pop());
            }
        }
        acknowledged
    }

    pub fn waits_for(&self, write: WriteId) -> bool {
        self.waiting.iter().any(|request| request.write == Some(write))
    }

    pub fn waits_on(&self, machine: MachineId) -> bool {
        self.waiting.iter().any(|request| request.machine == machine)
    }

    pub fn assert_all_answered(&self) {
        if let Some(Request { machine, endpoint, .. }) = self.waiting.first() {
            panic!("machine {machine} holds a reply back, after: {}", endpoint.output().escape_ascii());
        }
    }

    pub fn assert_linearizable(&self) {
        self.histories
            .iter()
            .enumerate()
            .for_each(|(key, history)| register_history::assert_linearizable(key, history));
    }
}
