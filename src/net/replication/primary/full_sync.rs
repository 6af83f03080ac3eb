//! Receives a full sync from the primary.
//!
//! Threads of `persistence/` read the socket with blocking calls. Another thread sends empty lines, so that the primary
//! keeps the link open while the data set is loaded.

use std::io::{self, ErrorKind, Read};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::ConnectAttempt;
use super::keepalive::Keepalive;
use crate::base::clock;
use crate::net::client::Connection;
use crate::persistence::service::SyncOffer;
use crate::replication::incoming_sync::IncomingSync;
use crate::replication::link_error::LinkError;
use crate::replication::link_to_primary::IncomingSyncProgress;
use crate::replication::psync::Exactness;
use crate::tls::BlockingStream;

/// Time between two checks for a cancellation, while the primary sends nothing.
const CANCEL_POLL: Duration = Duration::from_millis(50);

impl ConnectAttempt<'_> {
    /// Replaces the data set by the full sync that follows on `socket`. Returns the socket, and the bytes of the
    /// replication stream that were read from it already.
    pub(super) async fn receive_full_sync(
        &self,
        mut socket: Connection,
        id: &str,
        offset: u64,
        exactness: Exactness,
    ) -> Result<(BlockingStream, Vec<u8>), LinkError> {
        let incoming = loop {
            if let Some(incoming) = IncomingSync::parse_header(&self.read_line(&mut socket).await?)? {
                break incoming;
            }
        };
        let failed = LinkError::Socket;
        socket.timeout = CANCEL_POLL;
        let (stream, buffered) = socket.take_over_blocking().map_err(failed)?;
        let offer = SyncOffer { generation: self.generation, replication_id: id, total_bytes: incoming.total_bytes };
        let mut source = SyncSource { attempt: self, buffered: &buffered, stream: &stream, incoming, failure: None };
        let keepalive = Keepalive::start(&stream, b"\n".to_vec()).map_err(failed)?;
        let loaded = self.link.service.load_full_sync(&offer, &mut source);
        drop(keepalive);
        let selected_db = loaded.map_err(|error| source.failure.take().unwrap_or(LinkError::Load(error)))?;
        let engine = &self.link.engine;
        engine.replication.role.selected_db.store(selected_db, Ordering::Relaxed);
        if !engine.begin_relay(self.generation, id, offset, exactness) {
            return Err(LinkError::Outdated);
        }
        let first_bytes = source.buffered.to_vec();
        stream.socket.set_nonblocking(true).map_err(failed)?;
        Ok((stream, first_bytes))
    }
}

/// A reader for the bytes of a full sync, including its delimiter if it has one.
struct SyncSource<'a> {
    attempt: &'a ConnectAttempt<'a>,
    /// Bytes that were read together with the handshake.
    buffered: &'a [u8],
    stream: &'a BlockingStream,
    incoming: IncomingSync,
    /// The reason why the link has failed. Such a failure does not mean that the data of the full sync is invalid.
    failure: Option<LinkError>,
}

impl SyncSource<'_> {
    fn read_socket(&mut self, into: &mut [u8]) -> Result<usize, LinkError> {
        let started_ms = clock::steady_ms();
        while Duration::from_millis(clock::steady_ms() - started_ms) < self.attempt.timeout() {
            if !self.attempt.is_current() {
                return Err(LinkError::Outdated);
            }
            if self.attempt.link.service.is_shutting_down() {
                return Err(LinkError::ShuttingDown);
            }
            match self.stream.read(into) {
                Ok(0) => return Err(LinkError::SyncClosed),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                outcome => return outcome.map_err(LinkError::Socket),
            }
        }
        Err(LinkError::SyncTimeout)
    }
}

impl Read for SyncSource<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.incoming.readable_bytes(into.len());
        let into = &mut into[..length];
        let count = if into.is_empty() || !self.buffered.is_empty() {
            self.buffered.read(into)?
        } else {
            self.read_socket(into).map_err(|error| io::Error::other(self.failure.insert(error).to_string()))?
        };
        self.incoming.consume(&into[..count]);
        let IncomingSync { total_bytes, read_bytes, .. } = self.incoming;
        let progress = IncomingSyncProgress { total_bytes, read_bytes, last_read_ms: clock::steady_ms() };
        let engine = &self.attempt.link.engine;
        engine.replication.role.set_sync_progress(self.attempt.generation, progress);
        engine.statistics.totals.sync_input_bytes.add(count as u64);
        Ok(count)
    }
}
