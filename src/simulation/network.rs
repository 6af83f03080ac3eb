//! The network between the servers. A server has one end of a socket pair, and the simulation has the other end. Bytes
//! that a server sends wait in memory until a step delivers them.

use std::cell::RefCell;
use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::rc::Rc;

/// Index of a machine.
pub type MachineId = usize;

const FIRST_PORT: u16 = 7000;
/// The host name of all machines. The simulation never connects to this address.
pub const HOST: &str = "127.0.0.1";

pub fn port_of(machine: MachineId) -> u16 {
    FIRST_PORT + machine as u16
}

pub fn machine_at(port: u16) -> MachineId {
    usize::from(port - FIRST_PORT)
}

/// Why a server connects to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The link of a replica, or the copy for its rewind.
    Stream,
    /// The ack socket of a replica.
    Acknowledgements,
    /// The connection of an atomic move.
    Move,
    /// A question about stray keys.
    Question,
    Command,
}

/// A connection that waits until another server accepts it.
pub struct Dial {
    pub host: String,
    pub port: u16,
    pub purpose: Purpose,
    pub endpoint: Endpoint,
}

/// The simulation's end of a socket. Clones share it.
#[derive(Clone)]
pub struct Endpoint(Rc<RefCell<EndpointState>>);

struct EndpointState {
    socket: UnixStream,
    /// Bytes that the server has sent, and that are not delivered yet.
    output: Vec<u8>,
    /// True if no more bytes follow `output`.
    has_ended: bool,
    /// True while the bytes of the server stay in its socket.
    is_stalled: bool,
}

impl Endpoint {
    /// Returns both ends of a new socket pair. The second end is for the server.
    pub fn new() -> (Endpoint, UnixStream) {
        let (socket, other) = UnixStream::pair().expect("a socket pair");
        socket.set_nonblocking(true).and(other.set_nonblocking(true)).expect("a socket");
        (
            Endpoint(Rc::new(RefCell::new(EndpointState {
                socket,
                output: Vec::new(),
                has_ended: false,
                is_stalled: false,
            }))),
            other,
        )
    }

    /// Moves the bytes that the server has sent to the network.
    pub fn collect(&self) {
        let EndpointState { socket, output, has_ended, is_stalled: false } = &mut *self.0.borrow_mut() else { return };
        *has_ended =
            *has_ended || !socket.read_to_end(output).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    }

    /// Leaves the bytes of the server in its socket, or stops this. Returns true if this is a change.
    pub fn set_stalled(&self, is_stalled: bool) -> bool {
        std::mem::replace(&mut self.0.borrow_mut().is_stalled, is_stalled) != is_stalled
    }

    /// Ignores all further bytes, because the server has ended.
    pub fn end(&self) {
        self.0.borrow_mut().has_ended = true;
    }

    pub fn has_ended(&self) -> bool {
        self.0.borrow().has_ended
    }

    pub fn output(&self) -> Vec<u8> {
        self.0.borrow().output.clone()
    }

    pub fn take_output(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.borrow_mut().output)
    }

    /// Gives bytes to the server. Returns how many it has taken. If it has closed its socket, they are lost.
    pub fn send(&self, bytes: &[u8]) -> usize {
        match self.0.borrow_mut().socket.write(bytes) {
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => bytes.len(),
        }
    }

    /// Closes the socket for the server, and drops the bytes that it has sent.
    pub fn close(&self) {
        let mut state = self.0.borrow_mut();
        // Some systems return an error if the server has closed the socket already.
        let _ = state.socket.shutdown(Shutdown::Both);
        state.output.clear();
        state.has_ended = true;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToReplica,
    ToPrimary,
}

/// A connection that a replica has made to its primary.
#[derive(Clone)]
pub struct Link {
    pub replica: MachineId,
    pub replica_end: Endpoint,
    pub primary: MachineId,
    pub primary_end: Endpoint,
    /// The id of this connection on the primary.
    pub client_id: u64,
}

impl Link {
    /// Returns the end of the sender, the end of the receiver, and the receiver.
    fn ends(&self, direction: Direction) -> (&Endpoint, &Endpoint, MachineId) {
        match direction {
            Direction::ToReplica => (&self.primary_end, &self.replica_end, self.replica),
            Direction::ToPrimary => (&self.replica_end, &self.primary_end, self.primary),
        }
    }

    /// Returns the number of bytes on their way.
    pub fn waiting_bytes(&self, direction: Direction) -> usize {
        self.ends(direction).0.0.borrow().output.len()
    }

    /// Returns true if bytes or the end of the connection are on their way.
    pub fn can_deliver(&self, direction: Direction) -> bool {
        let (from, to, _) = self.ends(direction);
        !to.has_ended() && (self.waiting_bytes(direction) > 0 || from.has_ended())
    }

    /// Delivers at most `bytes_max` bytes. If there are none, delivers the end of the connection. Returns the receiver.
    pub fn deliver(&self, direction: Direction, bytes_max: usize) -> MachineId {
        assert!(self.can_deliver(direction));
        let (from, to, receiver) = self.ends(direction);
        let output = &mut from.0.borrow_mut().output;
        if output.is_empty() {
            to.close();
        } else {
            let count = to.send(&output[..bytes_max.min(output.len())]);
            output.drain(..count);
        }
        receiver
    }

    /// Loses the bytes on their way, and closes the sockets of both servers.
    pub fn cut(&self) {
        self.replica_end.close();
        self.primary_end.close();
    }

    pub fn is_open(&self) -> bool {
        !self.replica_end.has_ended() || !self.primary_end.has_ended()
    }
}
