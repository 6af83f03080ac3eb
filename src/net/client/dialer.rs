//! Opens sockets to other servers, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpSocket, TcpStream, lookup_host};

use super::within;
use crate::engine::Engine;
use crate::tls::{AsyncStream, TlsConnector};

#[derive(Default)]
pub struct Dialer {
    pub tls: TlsConnector,
    /// The local IP address. Empty means that the system chooses it.
    pub source: String,
    pub keepalive_seconds: u32,
    /// `None` leaves the limit to the resolver of the system.
    pub lookup_timeout: Option<Duration>,
    /// Applies to each IP address of a host, and to the TLS handshake.
    pub timeout: Duration,
}

impl Dialer {
    /// Returns a dialer that follows the directives of this server. `timeout` applies to each step.
    pub fn of_server(engine: &Engine, has_tls: bool, timeout: Duration) -> io::Result<Dialer> {
        let (config, tls) = (engine.config.load(), engine.tls.connector(has_tls)?);
        let (source, keepalive_seconds) = (config.bind_source_addr.clone(), config.tcp_keepalive);
        Ok(Dialer { tls, source, keepalive_seconds, lookup_timeout: Some(timeout), timeout })
    }

    pub async fn dial(&self, host: &str, port: u16) -> io::Result<AsyncStream> {
        self.start_tls(host, self.open_socket(host, port).await?).await
    }

    /// Connects to the first IP address of the host that answers.
    pub async fn open_socket(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let (mut last, limit) = (io::Error::other("no such address"), self.lookup_timeout.unwrap_or(Duration::MAX));
        for address in within(limit, "the name lookup timed out", lookup_host((host, port))).await?? {
            match within(self.timeout, "connection timed out", self.connect_to(address)).await.flatten() {
                Ok(socket) => return Ok(socket),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if !self.source.is_empty() {
            socket.bind(SocketAddr::new(self.source.parse().map_err(io::Error::other)?, 0))?;
        }
        set_socket_options(&SockRef::from(&socket), self.keepalive_seconds);
        socket.connect(address).await
    }

    /// Without TLS, only wraps the socket.
    pub async fn start_tls(&self, host: &str, socket: TcpStream) -> io::Result<AsyncStream> {
        let stream = within(self.timeout, "no answer to the TLS handshake", self.tls.connect(host, socket)).await?;
        stream.map_err(|error| match error.raw_os_error() {
            Some(_) => io::Error::new(error.kind(), format!("TLS: {error}")),
            None => error,
        })
    }
}

/// Sets the options that opened and accepted sockets share. `keepalive_seconds` is the value of `tcp-keepalive`.
pub fn set_socket_options(socket: &SockRef<'_>, keepalive_seconds: u32) {
    // Ignore errors: the connection also works without these options.
    let _ = socket.set_tcp_nodelay(true);
    if keepalive_seconds > 0 {
        let [idle, interval] = [1, 3].map(|parts| Duration::from_secs((keepalive_seconds / parts).max(1).into()));
        let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3));
    }
}
