//! The handshakes of both sides.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use tokio::net::TcpStream;

use super::files;
use super::session::{Session, flush, protocol_error};
use super::stream::{AsyncStream, BlockingStream, ReadWith, Stream, WriteWith};

const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts TLS on accepted sockets.
#[derive(Clone)]
pub struct TlsAcceptor(pub(super) Arc<ServerConfig>);

impl TlsAcceptor {
    pub async fn accept(&self, socket: TcpStream) -> io::Result<AsyncStream> {
        let connection = ServerConnection::new(self.0.clone()).map_err(protocol_error)?;
        let stream = tokio::time::timeout(ACCEPT_TIMEOUT, shake_hands(connection.into(), socket)).await??;
        // rustls does not check the certificate of a resumed session again.
        let checked = stream.peer_certificate().map_or(Ok(()), |certificate| certificate.check_time(files::now()));
        checked.map(|()| stream).map_err(|error| protocol_error(error.into()))
    }
}

/// Starts TLS on sockets that this process has connected. The default value starts no TLS.
#[derive(Clone, Default)]
pub struct TlsConnector(pub(super) Option<Arc<ClientConfig>>);

impl TlsConnector {
    /// If `host` is a name, the server gets it. The certificate of the server need not contain it. The caller limits the time.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<AsyncStream> {
        match self.begin(host)? {
            Some(connection) => shake_hands(connection, socket).await,
            None => Ok(Stream::plain(socket)),
        }
    }

    /// Like [`TlsConnector::connect`]. The timeouts of the socket apply.
    pub fn connect_blocking(&self, host: &str, mut socket: std::net::TcpStream) -> io::Result<BlockingStream> {
        let Some(mut connection) = self.begin(host)? else { return Ok(Stream::plain(socket)) };
        while connection.is_handshaking() {
            connection.complete_io(&mut socket).map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => io::Error::new(ErrorKind::TimedOut, "no answer to the TLS handshake"),
                _ => error
                    .downcast()
                    .map_or_else(|error| io::Error::new(error.kind(), format!("TLS: {error}")), protocol_error),
            })?;
        }
        flush(&mut connection, &mut socket)?;
        Ok(Stream::with_session(socket, Session::new(connection)))
    }

    fn begin(&self, host: &str) -> io::Result<Option<Connection>> {
        let Some(config) = &self.0 else { return Ok(None) };
        // No name is sent for an IP address.
        let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| IpAddr::from([0; 4]).into());
        Ok(Some(ClientConnection::new(config.clone(), name).map_err(protocol_error)?.into()))
    }
}

async fn shake_hands(mut connection: Connection, socket: TcpStream) -> io::Result<AsyncStream> {
    let (mut input, mut output) =
        (ReadWith(|into: &mut [u8]| socket.try_read(into)), WriteWith(|bytes: &[u8]| socket.try_write(bytes)));
    loop {
        match flush(&mut connection, &mut output) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                socket.writable().await?;
                continue;
            }
            flushed => flushed?,
        }
        if !connection.is_handshaking() {
            return Ok(Stream::with_session(socket, Session::new(connection)));
        }
        socket.readable().await?;
        match connection.read_tls(&mut input) {
            Ok(0) => {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "the peer has closed the connection in the TLS handshake",
                ));
            }
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        if let Err(error) = connection.process_new_packets() {
            // The alert tells the peer the reason. Ignore errors, because the connection ends anyway.
            if socket.writable().await.is_ok() {
                let _ = flush(&mut connection, &mut output);
            }
            return Err(protocol_error(error));
        }
    }
}
