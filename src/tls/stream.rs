//! A TCP socket, or one of its halves, with or without TLS. Without TLS, each call goes directly to the socket.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, slice};

use openssl::x509::X509;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::certificate;
use super::session::Session;
use crate::config::choices::CertificateUser;

/// If a write fails or is partial, the next write must begin with the same unwritten bytes.
pub struct Stream<S> {
    /// Use it only for options and addresses. Read and write through the stream.
    pub socket: S,
    session: Option<Arc<Session>>,
}

/// A stream that belongs to no runtime. Its calls block unless its socket is non-blocking.
pub type BlockingStream = Stream<TcpStream>;
pub type AsyncStream = Stream<tokio::net::TcpStream>;

impl<S> Stream<S> {
    pub fn plain(socket: S) -> Stream<S> {
        Stream { socket, session: None }
    }

    pub(super) fn with_session(socket: S, session: Session) -> Stream<S> {
        Stream { socket, session: Some(Arc::new(session)) }
    }

    /// Returns a stream with the same session. `socket` must be the same connection.
    pub fn with_socket<T>(&self, socket: T) -> Stream<T> {
        Stream { socket, session: self.session.clone() }
    }

    pub fn has_tls(&self) -> bool {
        self.session.is_some()
    }

    /// Returns true if bytes, an error or the end of the input wait in the session. The socket does not show these.
    pub fn has_buffered_input(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.has_input())
    }

    /// Returns the estimated memory of TLS.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.session.as_ref().map_or(0, |session| session.memory_bytes())
    }

    /// Returns the user names in a field of the certificate of the peer.
    pub fn peer_names(&self, field: CertificateUser) -> Vec<String> {
        let certificate = (field != CertificateUser::Off).then(|| self.peer_certificate()).flatten();
        certificate.map_or(Vec::new(), |peer| certificate::names(&peer, field))
    }

    pub fn has_peer_certificate(&self) -> bool {
        self.peer_certificate().is_some()
    }

    fn peer_certificate(&self) -> Option<X509> {
        self.session.as_ref()?.peer_certificate()
    }

    /// Reads and decrypts. `input` must read from the socket, and must not block.
    pub fn read_from(&self, mut input: impl Read, into: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &self.session else { return input.read(into) };
        let mut into = ReadBuf::new(into);
        session.read(&mut input, &mut into).map(|()| into.filled().len())
    }

    /// Writes with `send`, which writes to the socket.
    #[inline]
    pub fn write_with(&self, mut send: impl FnMut(&[u8]) -> io::Result<usize>, bytes: &[u8]) -> io::Result<usize> {
        match &self.session {
            None => send(bytes),
            Some(session) => session.write(&mut WriteWith(send), bytes),
        }
    }

    /// With TLS, tells the peer that no more bytes follow.
    pub fn close_with(&self, send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        self.session.as_ref().map_or(Ok(()), |session| session.close(&mut WriteWith(send)))
    }
}

impl<S: fmt::Debug> fmt::Debug for Stream<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Stream").field("socket", &self.socket).field("has_tls", &self.has_tls()).finish()
    }
}

pub(super) struct ReadWith<F>(pub F);

impl<F: FnMut(&mut [u8]) -> io::Result<usize>> Read for ReadWith<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0(into)
    }
}

pub(super) struct WriteWith<F>(pub F);

impl<F: FnMut(&[u8]) -> io::Result<usize>> Write for WriteWith<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BlockingStream {
    /// Registers the socket, which must be non-blocking, with the runtime of this thread.
    pub fn into_async(self) -> io::Result<AsyncStream> {
        Ok(Stream { socket: tokio::net::TcpStream::from_std(self.socket)?, session: self.session })
    }

    /// Sends a short message that the caller does not repeat after an error.
    pub fn write_once(&self, message: &[u8]) -> io::Result<()> {
        match &self.session {
            None => (&self.socket).write(message).map(drop),
            Some(session) => session.write_once(&mut &self.socket, message),
        }
    }
}

impl Read for &BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.has_tls() || into.is_empty() {
            return (&self.socket).read(into);
        }
        loop {
            // Wait without the lock of the session, because another thread may write. Then one read does not block.
            let mut may_read = !self.has_buffered_input();
            if may_read {
                self.socket.peek(slice::from_mut(&mut 0))?;
            }
            let read_once = |into: &mut [u8]| match std::mem::take(&mut may_read) {
                true => (&self.socket).read(into),
                false => Err(ErrorKind::WouldBlock.into()),
            };
            match self.read_from(ReadWith(read_once), into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }
}

impl Read for BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        (&*self).read(into)
    }
}

impl Write for &BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_with(|bytes| (&self.socket).write(bytes), bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsyncStream {
    /// The socket of the result is non-blocking.
    pub fn into_blocking(self) -> io::Result<BlockingStream> {
        Ok(Stream { socket: self.socket.into_std()?, session: self.session })
    }

    pub fn into_split(self) -> (Stream<OwnedReadHalf>, Stream<OwnedWriteHalf>) {
        let (input, output) = self.socket.into_split();
        (Stream { socket: input, session: self.session.clone() }, Stream { socket: output, session: self.session })
    }

    pub fn reunite(input: Stream<OwnedReadHalf>, output: Stream<OwnedWriteHalf>) -> io::Result<AsyncStream> {
        Ok(Stream { socket: input.socket.reunite(output.socket).map_err(io::Error::other)?, session: input.session })
    }
}

fn or_would_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    if let Poll::Ready(result) = poll { result } else { Err(ErrorKind::WouldBlock.into()) }
}

fn or_pending<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
        Poll::Pending
    } else {
        Poll::Ready(result)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Stream { socket, session } = self.get_mut();
        let Some(session) = session else { return Pin::new(socket).poll_read(cx, into) };
        let receive = |records: &mut [u8]| {
            let mut records = ReadBuf::new(records);
            or_would_block(Pin::new(&mut *socket).poll_read(cx, &mut records)).map(|()| records.filled().len())
        };
        or_pending(session.read(&mut ReadWith(receive), into))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Stream { socket, session } = self.get_mut();
        let Some(session) = session else { return Pin::new(socket).poll_write(cx, bytes) };
        let send = |records: &[u8]| or_would_block(Pin::new(&mut *socket).poll_write(cx, records));
        or_pending(session.write(&mut WriteWith(send), bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}
