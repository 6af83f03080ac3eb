//! Client sockets: TCP or Unix.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::{TcpSocket, TcpStream, UnixStream, tcp, unix};

use crate::engine::mailbox::SocketWriter;

/// The two halves of a socket. Only the connection reads. Other threads can write if the connection allows it. On a link
/// with an ack socket, the halves belong to different sockets.
pub enum ClientSocket {
    Tcp(tcp::OwnedReadHalf, Arc<tcp::OwnedWriteHalf>),
    Unix(unix::OwnedReadHalf, Arc<unix::OwnedWriteHalf>),
}

impl SocketWriter for tcp::OwnedWriteHalf {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        tcp::OwnedWriteHalf::try_write(self, bytes)
    }
}

impl SocketWriter for unix::OwnedWriteHalf {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        unix::OwnedWriteHalf::try_write(self, bytes)
    }
}

/// Connects to a server. `source` is the value of the directive `bind-source-addr`, and may be empty.
pub async fn connect_from(source: &str, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if !source.is_empty() {
        let source: IpAddr = source.parse().map_err(io::Error::other)?;
        socket.bind(SocketAddr::new(source, 0))?;
    }
    socket.connect(address).await
}

/// An accepted socket that is not yet registered with the runtime of its worker.
pub enum AcceptedSocket {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl AcceptedSocket {
    /// Registers the socket with the runtime of the calling thread. The socket must be non-blocking.
    pub fn into_client_socket(self) -> io::Result<ClientSocket> {
        Ok(match self {
            AcceptedSocket::Tcp(stream) => {
                let (input, output) = TcpStream::from_std(stream)?.into_split();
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
            AcceptedSocket::Tcp(stream) => stream.as_raw_fd(),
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
        }
    }

    /// Returns `Ready` if there may be input. Otherwise wakes the task when input arrives.
    pub fn poll_input(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Ignore errors: the next read returns the same error.
        match self {
            ClientSocket::Tcp(input, _) => input.as_ref().poll_read_ready(cx).map(drop),
            ClientSocket::Unix(input, _) => input.as_ref().poll_read_ready(cx).map(drop),
        }
    }

    /// Reads into the free capacity of `buffer`. Returns the number of bytes.
    pub fn poll_read_append(&mut self, cx: &mut Context<'_>, buffer: &mut Vec<u8>) -> Poll<io::Result<usize>> {
        match self {
            ClientSocket::Tcp(input, _) => pin!(input.read_buf(buffer)).poll(cx),
            ClientSocket::Unix(input, _) => pin!(input.read_buf(buffer)).poll(cx),
        }
    }

    #[inline]
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let written = match self {
                ClientSocket::Tcp(_, output) => output.try_write(bytes),
                ClientSocket::Unix(_, output) => output.try_write(bytes),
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
            ClientSocket::Tcp(_, output) => (**output).as_ref().poll_write_ready(cx),
            ClientSocket::Unix(_, output) => (**output).as_ref().poll_write_ready(cx),
        }
    }

    /// Returns the output half, so that other threads can write messages while the connection has nothing to send.
    pub fn writer(&self) -> Arc<dyn SocketWriter> {
        match self {
            ClientSocket::Tcp(_, output) => output.clone(),
            ClientSocket::Unix(_, output) => output.clone(),
        }
    }

    /// Returns the socket of the input, for use without the runtime. It is non-blocking.
    pub fn input_ref(&self) -> SockRef<'_> {
        match self {
            ClientSocket::Tcp(input, _) => SockRef::from(input.as_ref()),
            ClientSocket::Unix(input, _) => SockRef::from(input.as_ref()),
        }
    }

    /// Like [`ClientSocket::input_ref`], for the output.
    pub fn output_ref(&self) -> SockRef<'_> {
        match self {
            ClientSocket::Tcp(_, output) => SockRef::from((**output).as_ref()),
            ClientSocket::Unix(_, output) => SockRef::from((**output).as_ref()),
        }
    }

    /// Takes the TCP socket, so that another worker can use it. Leaves a closed socket in its place.
    pub fn take_tcp(&mut self) -> io::Result<std::net::TcpStream> {
        let (input, output) = UnixStream::pair()?.0.into_split();
        let ClientSocket::Tcp(input, output) = std::mem::replace(self, ClientSocket::Unix(input, Arc::new(output)))
        else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let output = Arc::into_inner(output).ok_or(io::ErrorKind::ResourceBusy)?;
        input.reunite(output).map_err(io::Error::other)?.into_std()
    }

    /// Reads from `socket` from now on. The old socket stays open for the output.
    pub fn replace_input(&mut self, socket: std::net::TcpStream) -> io::Result<()> {
        let ClientSocket::Tcp(input, _) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let (new_input, unused_output) = TcpStream::from_std(socket)?.into_split();
        // A dropped output half closes its direction. Some proxies then close the other direction, too.
        unused_output.forget();
        *input = new_input;
        Ok(())
    }

    /// Writes to `socket` from now on. The old socket stays open for the input.
    pub fn replace_output(&mut self, socket: std::net::TcpStream) -> io::Result<()> {
        let ClientSocket::Tcp(_, output) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let output = Arc::get_mut(output).ok_or(io::ErrorKind::ResourceBusy)?;
        std::mem::replace(output, TcpStream::from_std(socket)?.into_split().1).forget();
        Ok(())
    }
}
