//! The state of TLS on one connection after its handshake. The reader and the writer of a socket share it.
//!
//! A write reports bytes as written only after the socket has taken their records, as a write without TLS does. So callers
//! need no flush, and the kernel has each reported byte if the process is killed.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::mem;

use openssl::ssl::{self, ErrorCode, SslStream};
use openssl::x509::X509;
use parking_lot::Mutex;
use tokio::io::ReadBuf;

use super::library;
use super::records::{BATCH_BYTES, RECORD_BYTES, Records};

/// Estimated memory that OpenSSL needs for an idle connection.
const LIBRARY_BYTES: usize = 12 << 10;
/// OpenSSL answers some records with an alert, which waits for the next write. This limits the memory of such alerts.
const UNSENT_BYTES_MAX: usize = 2 * BATCH_BYTES;

pub(super) struct Session(Mutex<SessionState>);

struct SessionState {
    ssl: SslStream<Records>,
    /// Number of bytes that are encrypted, but that no write has reported yet.
    unreported_bytes: usize,
    input: Input,
}

enum Input {
    Open,
    /// The next read that has no bytes returns this error. Then the input is closed.
    Failed(io::Error),
    Closed,
}

impl Session {
    pub fn new(ssl: SslStream<Records>) -> Session {
        debug_assert!(ssl.ssl().is_init_finished());
        Session(Mutex::new(SessionState { ssl, unreported_bytes: 0, input: Input::Open }))
    }

    /// Appends decrypted bytes to `into`. Appends nothing if the peer has closed its side. Reads until `into` is full or
    /// `socket` has no more bytes, so `socket` must not block.
    pub fn read(&self, socket: &mut dyn Read, into: &mut ReadBuf<'_>) -> io::Result<()> {
        let (mut state, room) = (self.0.lock(), into.remaining());
        while into.remaining() > 0 && matches!(state.input, Input::Open) {
            if state.has_unread() {
                state.input = state.decrypt(into);
                continue;
            }
            match state.ssl.get_mut().receive(socket, into.remaining()) {
                // Many clients close without an alert. This is safe, because the parsers notice an incomplete message.
                Ok(0) => state.input = Input::Closed,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => state.input = Input::Failed(error),
            }
        }
        state.ssl.get_mut().release_buffers();
        match state.input {
            _ if into.remaining() < room || room == 0 => Ok(()),
            Input::Open => Err(ErrorKind::WouldBlock.into()),
            Input::Failed(_) | Input::Closed => match mem::replace(&mut state.input, Input::Closed) {
                Input::Failed(error) => Err(error),
                Input::Open | Input::Closed => Ok(()),
            },
        }
    }

    /// Returns true if bytes, an error or the end of the input wait for the next read.
    pub fn has_input(&self) -> bool {
        let state = self.0.lock();
        !matches!(state.input, Input::Open) || state.has_unread()
    }

    /// Encrypts and sends the first bytes of `bytes`, and returns their number. After an error or a partial write, the next
    /// write must begin with the bytes that were not reported.
    pub fn write(&self, socket: &mut dyn Write, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.0.lock();
        if state.unreported_bytes == 0 {
            state.flush(socket)?;
            state.unreported_bytes = state.encrypt(&bytes[..bytes.len().min(BATCH_BYTES)])?;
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
        state.encrypt(message)?;
        state.flush(socket)
    }

    /// Tells the peer that no more bytes follow.
    pub fn close(&self, socket: &mut dyn Write) -> io::Result<()> {
        let mut state = self.0.lock();
        // This fails after an error of the protocol. Then the alert for that error is sent.
        let _ = state.ssl.shutdown();
        state.flush(socket)
    }

    /// Returns the estimated memory, with the records that the socket has not taken yet.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Session>() + LIBRARY_BYTES + self.0.lock().ssl.get_ref().memory_bytes()
    }

    pub fn peer_certificate(&self) -> Option<X509> {
        self.0.lock().ssl.ssl().peer_certificate()
    }
}

impl SessionState {
    /// Returns true if OpenSSL may have bytes for a read. It never reads past the end of a record.
    fn has_unread(&self) -> bool {
        self.ssl.get_ref().has_unread() || self.ssl.ssl().pending() > 0
    }

    /// Decrypts at most one record, and returns the new state of the input.
    fn decrypt(&mut self, into: &mut ReadBuf<'_>) -> Input {
        match self.ssl.ssl_read(into.initialize_unfilled_to(into.remaining().min(RECORD_BYTES))) {
            Ok(count) => into.advance(count),
            Err(error) if error.code() == ErrorCode::WANT_READ => {}
            Err(error) if error.code() == ErrorCode::ZERO_RETURN => return Input::Closed,
            Err(error) => return Input::Failed(library_error(&error)),
        }
        match self.ssl.get_ref().unsent_bytes() > UNSENT_BYTES_MAX {
            true => Input::Failed(protocol_error("the peer has caused too many alerts")),
            false => Input::Open,
        }
    }

    /// Encrypts all bytes, and returns their number.
    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.ssl.ssl_write(bytes).map_err(|error| library_error(&error))
    }

    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        self.ssl.get_mut().send(socket)
    }
}

pub(super) fn protocol_error(reason: impl Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("TLS: {reason}"))
}

pub(super) fn library_error(error: &ssl::Error) -> io::Error {
    match error.ssl_error() {
        Some(errors) => protocol_error(library::reason(errors)),
        None => protocol_error(error),
    }
}
