//! The state of TLS on one connection after its handshake. The reader and the writer of a socket share it.
//!
//! A write reports bytes as written only after the socket has taken their records, as a write without TLS does. So callers
//! need no flush, and the kernel has each reported byte if the process is killed.

use std::io::{self, BufRead, ErrorKind, Read, Write};

use parking_lot::Mutex;
use rustls::Connection;

use super::certificate::Certificate;
use super::stream::WriteWith;
use super::trust::certificate_fault;

/// Estimated memory of the keys and the input buffer of rustls.
const KEYS_AND_INPUT_BYTES: usize = 8 << 10;

pub(super) struct Session(Mutex<SessionState>);

struct SessionState {
    connection: Connection,
    /// Number of bytes that are encrypted, but that no write has reported yet.
    unreported_bytes: usize,
    /// Estimated part of these bytes that the socket has not taken yet.
    unsent_bytes: usize,
    /// An error that came after some input. The next read returns it.
    read_error: Option<io::Error>,
}

impl Session {
    pub fn new(connection: Connection) -> Session {
        debug_assert!(!connection.is_handshaking());
        Session(Mutex::new(SessionState { connection, unreported_bytes: 0, unsent_bytes: 0, read_error: None }))
    }

    /// Passes up to `limit` decrypted bytes to `take`, and returns their number. 0 means that the peer has closed its side.
    /// Reads until `socket` has no more bytes, so `socket` must not block.
    pub fn read(&self, socket: &mut dyn Read, limit: usize, mut take: impl FnMut(&[u8])) -> io::Result<usize> {
        let (mut state, mut count) = (self.0.lock(), 0);
        while count < limit {
            let error = match state.connection.reader().into_first_chunk() {
                Ok([]) => break,
                Ok(chunk) => {
                    let length = chunk.len().min(limit - count);
                    take(&chunk[..length]);
                    state.connection.reader().consume(length);
                    count += length;
                    continue;
                }
                // Many clients close without an alert. This is safe, because the parsers notice an incomplete message.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
                Err(_) => match state.receive(socket) {
                    Ok(()) => continue,
                    Err(error) => error,
                },
            };
            if count == 0 {
                return Err(error);
            }
            state.read_error = Some(error).filter(|error| error.kind() != ErrorKind::WouldBlock);
            break;
        }
        Ok(count)
    }

    /// Returns true if decrypted bytes, an error or the end of the input wait for the next read.
    pub fn has_input(&self) -> bool {
        let mut state = self.0.lock();
        state.read_error.is_some()
            || !state.connection.reader().into_first_chunk().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Encrypts and sends the first bytes of `bytes`, and returns their number. After an error or a partial write, the next
    /// write must begin with the bytes that were not reported.
    pub fn write(&self, socket: &mut dyn Write, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.0.lock();
        if state.unreported_bytes == 0 {
            state.flush(socket)?;
            state.unreported_bytes = state.connection.writer().write(bytes)?;
            state.unsent_bytes = state.unreported_bytes;
        }
        state.flush(socket)?;
        let count = state.unreported_bytes.min(bytes.len());
        state.unreported_bytes -= count;
        Ok(count)
    }

    /// Sends a short message that the caller does not repeat. If the socket takes only a part, the next write sends the rest.
    pub fn write_once(&self, socket: &mut dyn Write, message: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        assert_eq!(state.unreported_bytes, 0, "the last write is complete");
        state.flush(socket)?;
        state.connection.writer().write_all(message)?;
        state.flush(socket)
    }

    /// Tells the peer that no more bytes follow.
    pub fn close(&self, socket: &mut dyn Write) -> io::Result<()> {
        let mut state = self.0.lock();
        state.connection.send_close_notify();
        state.flush(socket)
    }

    /// Returns the estimated memory, with the records that the socket has not taken yet.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Session>() + KEYS_AND_INPUT_BYTES + self.0.lock().unsent_bytes
    }

    pub fn peer_certificate(&self) -> Option<Certificate> {
        Certificate::parse(self.0.lock().connection.peer_certificates()?.first()?).ok()
    }
}

impl SessionState {
    /// Reads from the socket once, and decrypts the complete records.
    fn receive(&mut self, socket: &mut dyn Read) -> io::Result<()> {
        self.read_error.take().map_or(Ok(()), Err)?;
        self.connection.read_tls(socket)?;
        self.connection.process_new_packets().map(drop).map_err(protocol_error)
    }

    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        let mut count_sent = |sent: &usize| self.unsent_bytes = self.unsent_bytes.saturating_sub(*sent);
        flush(&mut self.connection, &mut WriteWith(|bytes: &[u8]| socket.write(bytes).inspect(&mut count_sent)))
    }
}

pub(super) fn flush(connection: &mut Connection, socket: &mut dyn Write) -> io::Result<()> {
    while connection.wants_write() {
        if connection.write_tls(socket)? == 0 {
            return Err(ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

pub(super) fn protocol_error(error: rustls::Error) -> io::Error {
    let error = match &error {
        rustls::Error::InvalidCertificate(fault) => format!("invalid peer certificate: {}", certificate_fault(fault)),
        other => other.to_string(),
    };
    io::Error::new(ErrorKind::InvalidData, format!("TLS: {error}"))
}
