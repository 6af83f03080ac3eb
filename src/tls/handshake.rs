//! The handshakes of both sides.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use openssl::ssl::{self, ErrorCode, Ssl, SslContext, SslStream, SslVerifyMode};
use openssl::x509::X509VerifyResult;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::records::{RECORD_BYTES, Records};
use super::session::{Session, library_error, protocol_error};
use super::stream::{AsyncStream, ReadWith, Stream, WriteWith};
use super::{certificate, library};

const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A record with the fatal alert `decode_error`.
const ALERT_FOR_PLAIN_TEXT: [u8; 7] = [21, 3, 3, 0, 2, 2, 50];

/// Starts TLS on accepted sockets.
#[derive(Clone)]
pub struct TlsAcceptor(pub(super) SslContext);

impl TlsAcceptor {
    pub async fn accept(&self, socket: TcpStream) -> io::Result<AsyncStream> {
        tokio::time::timeout(ACCEPT_TIMEOUT, Handshake::of_server(&self.0)?.run(socket)).await?
    }

    /// Runs a handshake with a client in this process. Returns the error of the server.
    pub(super) fn try_client(&self, client: &SslContext) -> io::Result<()> {
        let mut ssl = Ssl::new(client)?;
        ssl.set_verify(SslVerifyMode::NONE);
        let (mut client, mut server) = (Handshake::of_client(ssl)?, Handshake::of_server(&self.0)?);
        let (near, far) = UnixStream::pair()?;
        near.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        loop {
            client.advance(&mut &near, &mut &near)?;
            if server.advance(&mut &far, &mut &far)?.is_none() {
                return Ok(());
            }
        }
    }
}

/// Starts TLS on sockets that this process has connected. The default value starts no TLS.
#[derive(Clone, Default)]
pub struct TlsConnector(pub(super) Option<SslContext>);

impl TlsConnector {
    /// If `host` is a name, the server gets it. The certificate of the server need not contain it. The caller limits the time.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<AsyncStream> {
        let Some(context) = &self.0 else { return Ok(Stream::plain(socket)) };
        let mut ssl = Ssl::new(context)?;
        if let Some(name) = server_name(host) {
            ssl.set_hostname(name)?;
        }
        Handshake::of_client(ssl)?.run(socket).await
    }
}

/// Returns `host` without a final dot if it is a valid DNS name. Some servers refuse other names, such as IP addresses.
fn server_name(host: &str) -> Option<&str> {
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let ends_with_number = name.rsplit('.').next()?.bytes().all(|byte| byte.is_ascii_digit());
    (name.len() <= 253 && name.split('.').all(is_label) && !ends_with_number).then_some(name)
}

/// Returns true if the peer has closed or reset the connection, even if some of its bytes are still unread.
fn has_peer_closed(socket: &TcpStream) -> bool {
    poll(&mut [PollFd::new(socket, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
}

fn closed_by_peer() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the peer has closed the connection in the TLS handshake")
}

struct Handshake {
    ssl: SslStream<Records>,
    has_sent: bool,
}

impl Handshake {
    fn of_server(context: &SslContext) -> io::Result<Handshake> {
        let mut ssl = Ssl::new(context)?;
        ssl.set_accept_state();
        Ok(Handshake { ssl: SslStream::new(ssl, Records::default())?, has_sent: false })
    }

    fn of_client(mut ssl: Ssl) -> io::Result<Handshake> {
        ssl.set_connect_state();
        Ok(Handshake { ssl: SslStream::new(ssl, Records::default())?, has_sent: false })
    }

    async fn run(mut self, socket: TcpStream) -> io::Result<AsyncStream> {
        let (mut input, mut output) =
            (ReadWith(|into: &mut [u8]| socket.try_read(into)), WriteWith(|bytes: &[u8]| socket.try_write(bytes)));
        // The runtime allows no write before it has seen that the socket is ready.
        socket.writable().await?;
        loop {
            // The first answer of a server costs a signature. A client that has closed before it cannot finish.
            if self.ssl.ssl().is_server() && !self.has_sent && has_peer_closed(&socket) {
                return Err(closed_by_peer());
            }
            let Some(interest) = self.advance(&mut input, &mut output)? else { break };
            socket.ready(interest).await?;
        }
        Ok(Stream::with_session(socket, self.finish()?))
    }

    /// Continues until the socket would block, and returns the event to wait for. Returns `None` if the handshake is complete.
    fn advance(&mut self, input: &mut dyn Read, output: &mut dyn Write) -> io::Result<Option<Interest>> {
        let result = self.exchange(input, output);
        self.ssl.get_mut().release_buffers();
        library::clear_errors();
        result
    }

    fn exchange(&mut self, input: &mut dyn Read, output: &mut dyn Write) -> io::Result<Option<Interest>> {
        loop {
            let is_complete = match self.ssl.do_handshake() {
                Ok(()) => true,
                Err(error) if error.code() == ErrorCode::WANT_READ => false,
                Err(error) => return Err(self.refuse(&error, output)),
            };
            let records = self.ssl.get_mut();
            self.has_sent |= records.unsent_bytes() > 0;
            match records.send(output) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Some(Interest::WRITABLE)),
                sent => sent?,
            }
            if is_complete {
                return Ok(None);
            }
            if records.has_unread() {
                continue;
            }
            match records.receive(input, RECORD_BYTES) {
                Ok(0) => return Err(closed_by_peer()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Some(Interest::READABLE)),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
    }

    /// Sends an alert, which tells the peer the reason, and returns the error for this side.
    fn refuse(&mut self, error: &ssl::Error, output: &mut dyn Write) -> io::Error {
        let records = self.ssl.get_mut();
        // Ignore errors, because the connection ends anyway.
        let _ = match !self.has_sent && records.unsent_bytes() == 0 {
            // OpenSSL does not answer plain text. With an alert, the peer can say that this port needs TLS.
            true => output.write_all(&ALERT_FOR_PLAIN_TEXT),
            false => records.send(output),
        };
        match self.ssl.ssl().verify_result() {
            X509VerifyResult::OK => library_error(error),
            fault => protocol_error(format_args!("invalid peer certificate: {fault}")),
        }
    }

    fn finish(self) -> io::Result<Session> {
        let ssl = self.ssl.ssl();
        // OpenSSL does not check the certificate of a resumed session again, and a client can resume again and again.
        if ssl.session_reused() && ssl.peer_certificate().is_some_and(|peer| !certificate::is_current(&peer)) {
            return Err(protocol_error("invalid peer certificate: certificate has expired"));
        }
        Ok(Session::new(self.ssl))
    }
}

#[cfg(test)]
mod tests;
