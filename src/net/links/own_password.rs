//! Without `masteruser` and `masterauth`, a node logs in to the other nodes of its cluster with its own `requirepass`.
//!
//! The operator has not chosen this password for other servers. So a server gets it only if it asks for a password, and if
//! a node with its address then answers on the bus.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::base::clock;
use crate::engine::Engine;
use crate::resp::write_command;

/// The command that shows whether a server wants a password.
pub(super) const PROBE: &[u8] = b"*1\r\n$4\r\nPING\r\n";
pub(super) const POLL: Duration = Duration::from_millis(2);
/// Limit for the wait for the answer on the bus.
const ANSWER_MS_MAX: u64 = 1000;
const LINE_BYTES_MAX: u64 = 4096;

/// The command AUTH with the password of this node.
pub(super) struct OwnPassword(Vec<u8>);

/// A login that waits for the answer on the bus.
pub(super) struct Login<'a> {
    engine: &'a Engine,
    address: (&'a str, u16),
    command: Vec<u8>,
    /// The time of the ping, by the clock of the bus.
    ping_ms: u64,
    deadline_ms: u64,
}

impl OwnPassword {
    /// Returns `None` if the links of this server do not use its own password.
    pub fn of(engine: &Engine) -> Option<OwnPassword> {
        let config = engine.config.load();
        let has_other_login = !config.masterauth.is_empty() || !config.masteruser.is_empty();
        (engine.cluster.is_enabled() && !has_other_login && !config.requirepass.is_empty()).then(|| {
            let mut command = Vec::new();
            write_command(&mut command, &[b"AUTH", config.requirepass.as_bytes()]);
            OwnPassword(command)
        })
    }

    /// Takes the reply to [`PROBE`]. Returns `None` if the server wants no password.
    pub fn begin_login<'a>(self, engine: &'a Engine, address: (&'a str, u16), reply: &[u8]) -> Option<Login<'a>> {
        let ping = || engine.administer_cluster(|state| state.ping_node_at(address.0, address.1));
        let ping_ms = reply.starts_with(b"-NOAUTH").then(ping)??;
        Some(Login { engine, address, command: self.0, ping_ms, deadline_ms: clock::steady_ms() + ANSWER_MS_MAX })
    }
}

impl Login<'_> {
    /// Returns the command AUTH as soon as the node has answered. Fails if it does not answer in time.
    pub fn poll(&self) -> io::Result<Option<&[u8]>> {
        let (ip, port) = self.address;
        if self.engine.cluster.read(|state| state.has_answered_at(self.ping_ms, ip, port)) == Some(true) {
            Ok(Some(&self.command))
        } else if clock::steady_ms() > self.deadline_ms {
            Err(io::Error::other("It wants a password, but no node with its address answers on the cluster bus"))
        } else {
            Ok(None)
        }
    }
}

/// Logs in on a new connection, if that needs the password of this node. The caller must limit the time.
pub(in crate::net) async fn log_in(
    engine: &Engine,
    address: (&str, u16),
    socket: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    let Some(password) = OwnPassword::of(engine) else { return Ok(()) };
    let Some(login) = password.begin_login(engine, address, &call(socket, PROBE).await?) else { return Ok(()) };
    let command = loop {
        match login.poll()? {
            Some(command) => break command,
            None => tokio::time::sleep(POLL).await,
        }
    };
    match call(socket, command).await?.trim_ascii_end() {
        b"+OK" => Ok(()),
        reply => Err(io::Error::other(format!(
            "It refuses the requirepass of this node, so set masterauth: {}",
            reply.escape_ascii()
        ))),
    }
}

async fn call(socket: &mut (impl AsyncBufRead + AsyncWrite + Unpin), command: &[u8]) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    socket.write_all(command).await?;
    socket.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
    if crate::tls::is_alert(&line) {
        return Err(io::Error::other("It expects TLS. Set tls-replication to yes"));
    }
    Ok(line)
}
