//! Gives the connection between a replica and its primary its second socket. `replication::ack_socket` has the reason
//! and the messages. The primary then reads from this socket, and the replica writes to it.

use std::io::{self, Write};
use std::sync::atomic::Ordering;

use crate::engine::Engine;
use crate::engine::clients::session::{AckSocketStep, BlockedOn};
use crate::engine::clients::{ClientHandle, flag};
use crate::net::connection::Connection;
use crate::replication::ack_socket::{ACCEPTED_REPLY, switch_command};
use crate::tls::BlockingStream;

#[derive(Debug, Default)]
pub(in crate::net::connection) enum AckSocket {
    #[default]
    None,
    /// Only on a primary: the replica still writes to the first socket.
    Accepted(BlockingStream),
    InUse,
}

impl Connection {
    /// Handles a socket from the mailbox.
    #[cold]
    pub(in crate::net::connection) fn receive_ack_socket(&mut self, mut socket: BlockingStream) {
        if matches!(self.ack_socket, AckSocket::InUse) {
            // The replica repeats its offer if its ack socket is broken. A new link gets a new one.
            self.handle.kill();
        } else if self.is_link_to_primary() {
            self.write_to_ack_socket(socket);
        } else if socket.write_all(ACCEPTED_REPLY).is_ok() {
            self.ack_socket = AckSocket::Accepted(socket);
        }
    }

    /// Makes this replica send its next acknowledgements on `socket`.
    fn write_to_ack_socket(&mut self, socket: BlockingStream) {
        self.unsent.push(&switch_command());
        if self.write_unsent().is_ok() && self.unsent.len() == 0 && self.socket.replace_output(socket).is_ok() {
            self.ack_socket = AckSocket::InUse;
        } else {
            self.on_write_error();
        }
    }

    /// Carries out a REPLCONF about the ack socket. Closes the connection if this fails.
    #[cold]
    pub(in crate::net::connection) fn run_ack_socket_step(&mut self, engine: &Engine) {
        let Some(BlockedOn::AckSocket(step)) = self.session.blocked_on.take() else { return };
        self.handle.set_flag(flag::BLOCKED, false);
        let result = match step {
            AckSocketStep::Offer { link } => self.give_socket_to(&link),
            AckSocketStep::Switch => self.read_from_ack_socket(engine),
        };
        if let Err(error) = result {
            tracing::warn!("The ack socket of {} cannot be used: {error}", self.handle.peer.address());
            self.handle.kill();
        }
    }

    /// Passes the socket to the connection of a replica, which sends the reply. This connection ends.
    fn give_socket_to(&mut self, link: &ClientHandle) -> io::Result<()> {
        if self.pending_bytes() > 0 || !self.input.is_empty() {
            return Err(io::Error::other("it has other commands or replies"));
        }
        let socket = self.socket.take_tcp()?;
        link.send_request(|requests| requests.ack_socket = Some(socket));
        self.handle.kill();
        Ok(())
    }

    fn read_from_ack_socket(&mut self, engine: &Engine) -> io::Result<()> {
        let state = std::mem::replace(&mut self.ack_socket, AckSocket::InUse);
        let (AckSocket::Accepted(socket), Some(replica)) = (state, &self.session.replica) else {
            return Err(io::Error::other("the replica has not offered one"));
        };
        self.socket.replace_input(socket)?;
        replica.has_ack_socket.store(true, Ordering::Relaxed);
        engine.report_acknowledgements();
        Ok(())
    }
}
