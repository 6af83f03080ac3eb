//! What happens if the peer accepts no more output. See [`ClientState`].
//!
//! A client may send a pipeline, and close without reading the replies. The requests that have arrived still run.

use std::net::Shutdown;

use super::{Connection, OutputBuffer};
use crate::engine::Engine;
use crate::engine::clients::{ClientKind, ClientState, flag};

impl Connection {
    /// Drops the unsent output after a write has failed.
    #[cold]
    pub(super) fn on_write_error(&mut self) {
        match self.handle.kind() {
            ClientKind::Normal | ClientKind::Subscriber | ClientKind::Monitor => self.start_draining(),
            // A primary that has ended may have sent more commands, so its link is read to the end.
            ClientKind::Primary => self.handle.set_flag(flag::ACK_FAILED, true),
            ClientKind::Replica | ClientKind::MoveSource | ClientKind::Forwarder => self.handle.kill(),
        }
        self.unsent = OutputBuffer::default();
    }

    /// Drops all output, because the client has closed while its replies wait for replicas without a time limit.
    #[cold]
    pub(super) fn discard_output(&mut self, engine: &Engine) {
        engine.feeds.replication_stream.acks.remove_client(&self.handle);
        (self.held, self.unsent) = (None, OutputBuffer::default());
        self.start_draining();
    }

    /// Afterwards each write fails. Reads return the bytes that have arrived, and then the end of the input.
    fn start_draining(&mut self) {
        self.handle.advance_state(ClientState::Draining);
        // This fails after a reset, which has the same result.
        let _ = self.socket.output_ref().map(|socket| socket.shutdown(Shutdown::Both));
        self.socket.remote().inspect(|remote| remote.reset());
    }
}
