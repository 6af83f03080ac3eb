//! Client sockets: TCP with or without TLS, Unix, or a channel of another node.

use std::future::Future;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::{UnixStream, tcp, unix};

use super::forwarding::RemoteSocket;
use crate::engine::clients::mailbox::SocketWriter;
use crate::tls::{AsyncStream, BlockingStream, Stream};

/// The two halves of a socket. Only the connection reads. Other threads can write if the connection allows it. On a link
/// with an ack socket, the halves belong to different sockets.
pub enum ClientSocket {
    Tcp(Stream<tcp::OwnedReadHalf>, Arc<Stream<tcp::OwnedWriteHalf>>),
    Unix(unix::OwnedReadHalf, Arc<unix::OwnedWriteHalf>),
    Remote(Arc<RemoteSocket>),
}

impl SocketWriter for Stream<tcp::OwnedWriteHalf> {
    #[inline]
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.write_with(|bytes| self.socket.try_write(bytes), bytes)
    }
}

impl SocketWriter for unix::OwnedWriteHalf {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        unix::OwnedWriteHalf::try_write(self, bytes)
    }
}

/// An accepted socket that is not yet registered with the runtime of its worker.
pub enum AcceptedSocket {
    Tcp(BlockingStream),
    Unix(std::os::unix::net::UnixStream),
}

impl AcceptedSocket {
    /// Registers the socket with the runtime of the calling thread. The socket must be non-blocking.
    pub fn into_client_socket(self) -> io::Result<ClientSocket> {
        Ok(match self {
            AcceptedSocket::Tcp(stream) => {
                let (input, output) = stream.into_async()?.into_split();
                ClientSocket::Tcp(input, Arc::new(output))
            }
            AcceptedSocket::Unix(stream) => {
                let (input, output) = UnixStream::from_std(stream)?.into_split();
                ClientSocket::Unix(input, Arc::new(output))
            }
        })
    }

    pub fn file_descriptor(&self) -> RawFd {
        match self {
            AcceptedSocket::Tcp(stream) => stream.socket.as_raw_fd(),
            AcceptedSocket::Unix(stream) => stream.as_raw_fd(),
        }
    }
}

impl ClientSocket {
    #[inline]
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            ClientSocket::Tcp(input, _) => Pin::new(input).poll_read(cx, buffer),
            ClientSocket::Unix(input, _) => Pin::new(input).poll_read(cx, buffer),
            ClientSocket::Remote(remote) => {
                remote.poll_read(cx, buffer.remaining(), |bytes| buffer.put_slice(bytes)).map(|_| Ok(()))
            }
        }
    }

    pub fn has_tls(&self) -> bool {
        matches!(self, ClientSocket::Tcp(input, _) if input.has_tls())
    }

    /// Returns true if TLS has input, or the end of the input, that the socket does not show.
    pub fn has_buffered_input(&self) -> bool {
        matches!(self, ClientSocket::Tcp(input, _) if input.has_buffered_input())
    }

    pub fn is_plain_tcp(&self) -> bool {
        matches!(self, ClientSocket::Tcp(input, _) if !input.has_tls())
    }

    #[inline]
    pub fn remote(&self) -> Option<&RemoteSocket> {
        if let ClientSocket::Remote(remote) = self { Some(remote) } else { None }
    }

    /// Returns the estimated memory of TLS.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match self {
            ClientSocket::Tcp(_, output) => output.memory_bytes(),
            ClientSocket::Unix(..) | ClientSocket::Remote(_) => 0,
        }
    }

    /// Returns `Ready` if there may be input. Otherwise wakes the task when input arrives.
    pub fn poll_input(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Ignore errors: the next read returns the same error.
        match self {
            ClientSocket::Tcp(input, _) if input.has_buffered_input() => Poll::Ready(()),
            ClientSocket::Tcp(input, _) => input.socket.as_ref().poll_read_ready(cx).map(drop),
            ClientSocket::Unix(input, _) => input.as_ref().poll_read_ready(cx).map(drop),
            ClientSocket::Remote(remote) => remote.poll_read(cx, 0, |_| ()).map(drop),
        }
    }

    /// Reads into the free capacity of `buffer`. Returns the number of bytes.
    pub fn poll_read_append(&mut self, cx: &mut Context<'_>, buffer: &mut Vec<u8>) -> Poll<io::Result<usize>> {
        match self {
            ClientSocket::Tcp(input, _) => pin!(input.read_buf(buffer)).poll(cx),
            ClientSocket::Unix(input, _) => pin!(input.read_buf(buffer)).poll(cx),
            ClientSocket::Remote(remote) => {
                let free_bytes = (buffer.capacity() - buffer.len()).max(1);
                remote.poll_read(cx, free_bytes, |bytes| buffer.extend_from_slice(bytes)).map(Ok)
            }
        }
    }

    #[inline]
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let written = match self {
                ClientSocket::Tcp(_, output) => output.try_write(bytes),
                ClientSocket::Unix(_, output) => output.try_write(bytes),
                ClientSocket::Remote(remote) => remote.try_write(bytes),
            };
            match written {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
            ready!(self.poll_write_ready(cx))?;
        }
    }

    pub fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            ClientSocket::Tcp(_, output) => output.socket.as_ref().poll_write_ready(cx),
            ClientSocket::Unix(_, output) => (**output).as_ref().poll_write_ready(cx),
            ClientSocket::Remote(remote) => remote.poll_write_ready(cx).map(Ok),
        }
    }

    /// Returns the output half, so that other threads can write messages while the connection has nothing to send.
    pub fn writer(&self) -> Arc<dyn SocketWriter> {
        match self {
            ClientSocket::Tcp(_, output) => output.clone(),
            ClientSocket::Unix(_, output) => output.clone(),
            ClientSocket::Remote(remote) => remote.clone(),
        }
    }

    /// Reads without the runtime, and without waiting.
    pub fn read_now(&self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            ClientSocket::Tcp(input, _) => input.read_from(&*SockRef::from(input.socket.as_ref()), into),
            ClientSocket::Unix(input, _) => (&*SockRef::from(input.as_ref())).read(into),
            ClientSocket::Remote(remote) => remote.read_now(into),
        }
    }

    /// Like [`ClientSocket::read_now`], for the output.
    pub fn write_now(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            ClientSocket::Tcp(_, output) => {
                output.write_with(|bytes| (&*SockRef::from(output.socket.as_ref())).write(bytes), bytes)
            }
            ClientSocket::Unix(_, output) => (&*SockRef::from((**output).as_ref())).write(bytes),
            ClientSocket::Remote(remote) => remote.try_write(bytes),
        }
    }

    /// With TLS, or through another node, tells the client that the connection ends.
    pub fn announce_close(&self) {
        match self {
            ClientSocket::Tcp(_, output) => {
                // After an error, the client sees only that the socket closes.
                let _ = output.close_with(|bytes| (&*SockRef::from(output.socket.as_ref())).write(bytes));
            }
            ClientSocket::Unix(..) => {}
            ClientSocket::Remote(remote) => remote.close(),
        }
    }

    pub fn input_fd(&self) -> Option<BorrowedFd<'_>> {
        match self {
            ClientSocket::Tcp(input, _) => Some(input.socket.as_ref().as_fd()),
            ClientSocket::Unix(input, _) => Some(input.as_ref().as_fd()),
            ClientSocket::Remote(_) => None,
        }
    }

    /// Returns the socket of the output, for its options.
    #[inline]
    pub fn output_ref(&self) -> Option<SockRef<'_>> {
        match self {
            ClientSocket::Tcp(_, output) => Some(SockRef::from(output.socket.as_ref())),
            ClientSocket::Unix(_, output) => Some(SockRef::from((**output).as_ref())),
            ClientSocket::Remote(_) => None,
        }
    }

    /// Takes the TCP socket, so that another worker can use it. Leaves a closed socket in its place.
    pub fn take_tcp(&mut self) -> io::Result<BlockingStream> {
        if self.remote().is_some() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let (input, output) = UnixStream::pair()?.0.into_split();
        let ClientSocket::Tcp(input, output) = std::mem::replace(self, ClientSocket::Unix(input, Arc::new(output)))
        else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let output = Arc::into_inner(output).ok_or(io::ErrorKind::ResourceBusy)?;
        AsyncStream::reunite(input, output)?.into_blocking()
    }

    /// Reads from `socket` from now on. The old socket stays open for the output.
    pub fn replace_input(&mut self, socket: BlockingStream) -> io::Result<()> {
        let ClientSocket::Tcp(input, _) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let (new_input, unused_output) = socket.into_async()?.into_split();
        // A dropped output half closes its direction. Some proxies then close the other direction, too.
        unused_output.socket.forget();
        *input = new_input;
        Ok(())
    }

    /// Writes to `socket` from now on. The old socket stays open for the input.
    pub fn replace_output(&mut self, socket: BlockingStream) -> io::Result<()> {
        let ClientSocket::Tcp(_, output) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let output = Arc::get_mut(output).ok_or(io::ErrorKind::ResourceBusy)?;
        std::mem::replace(output, socket.into_async()?.into_split().1).socket.forget();
        Ok(())
    }
}
