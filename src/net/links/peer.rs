//! Opens a blocking connection to the client port of another node, as the replication user.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::own_password::{self, OwnPassword};
use crate::base::number::parse_u64;
use crate::cluster::node::NodeAddress;
use crate::config::Config;
use crate::engine::Engine;
use crate::replication::primary::timeout_ms;
use crate::replication::replica::auth_words;
use crate::resp::write_command;
use crate::tls::{self, BlockingStream, TlsConnector};

/// Maximum length of a reply.
const LINE_BYTES_MAX: u64 = 4096;
/// Limits for the reply to CLUSTER NODES.
const NODES_BYTES_MAX: u64 = 16 << 20;
const NODES_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects, logs in and sends `command`. Fails if the reply is an error. Reads from the returned socket
/// time out after `repl-timeout`.
pub(super) fn connect(engine: &Engine, address: &NodeAddress, command: &[u8]) -> io::Result<BufReader<BlockingStream>> {
    let mut socket = log_in(engine, address, Duration::from_millis(timeout_ms(&engine.config.load())))?;
    call(&mut socket, command).map(|()| socket)
}

/// Returns the reply of a node to CLUSTER NODES. The error is `PermissionDenied` if another attempt would not help.
pub(super) fn read_nodes(engine: &Engine, address: &NodeAddress) -> io::Result<String> {
    let (mut socket, mut command) = (log_in(engine, address, NODES_TIMEOUT)?, Vec::new());
    write_command(&mut command, &["CLUSTER", "NODES"]);
    socket.get_mut().write_all(&command)?;
    let line = read_line(&mut socket)?;
    let length = line.strip_prefix(b"$").and_then(parse_u64).filter(|length| *length <= NODES_BYTES_MAX);
    let mut text = vec![0; length.ok_or_else(|| unexpected_reply(&line))? as usize];
    socket.read_exact(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

pub(super) fn log_in(
    engine: &Engine,
    address: &NodeAddress,
    timeout: Duration,
) -> io::Result<BufReader<BlockingStream>> {
    let failed = |error| io::Error::other(format!("Unable to connect to {}:{}: {error}", address.ip, address.port));
    let config = engine.config.load();
    let connector = engine.tls.connector(config.tls_replication)?;
    let mut socket = BufReader::new(open(&config, &connector, address, timeout).map_err(failed)?);
    if let Some(words) = auth_words(&config.masteruser, &config.masterauth) {
        let mut auth = Vec::new();
        write_command(&mut auth, &words);
        call(&mut socket, &auth)?;
    } else if let Some(password) = OwnPassword::of(engine) {
        log_in_with(password, engine, address, &mut socket)?;
    }
    Ok(socket)
}

fn log_in_with(
    password: OwnPassword,
    engine: &Engine,
    address: &NodeAddress,
    socket: &mut BufReader<BlockingStream>,
) -> io::Result<()> {
    socket.get_mut().write_all(own_password::PROBE)?;
    let reply = read_line(socket)?;
    if reply.is_empty() || tls::is_alert(&reply) {
        return Err(unexpected_reply(&reply));
    }
    let Some(login) = password.begin_login(engine, (&address.ip, address.port), &reply) else { return Ok(()) };
    loop {
        match login.poll()? {
            Some(command) => return call(socket, command),
            None => std::thread::sleep(own_password::POLL),
        }
    }
}

fn open(
    config: &Config,
    connector: &TlsConnector,
    address: &NodeAddress,
    timeout: Duration,
) -> io::Result<BlockingStream> {
    let parse = |text: &str| text.parse::<IpAddr>().map_err(io::Error::other);
    let address = SocketAddr::new(parse(&address.ip)?, address.port);
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if !config.bind_source_addr.is_empty() {
        socket.bind(&SocketAddr::new(parse(&config.bind_source_addr)?, 0).into())?;
    }
    socket.connect_timeout(&address.into(), timeout)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_read_timeout(Some(timeout))?;
    connector.connect_blocking("", socket.into())
}

fn call(socket: &mut BufReader<BlockingStream>, command: &[u8]) -> io::Result<()> {
    socket.get_mut().write_all(command)?;
    if socket.fill_buf()?.starts_with(b"*") {
        // A target that ends a move before its reply sends the reason as a command. The caller reads that.
        return Ok(());
    }
    let line = read_line(socket)?;
    if line == b"+OK" { Ok(()) } else { Err(unexpected_reply(&line)) }
}

fn read_line(socket: &mut BufReader<BlockingStream>) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    socket.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(line.trim_ascii_end().to_vec())
}

fn unexpected_reply(line: &[u8]) -> io::Error {
    if line.is_empty() {
        return io::Error::other("The other node has closed the connection");
    }
    if tls::is_alert(line) {
        return io::Error::new(ErrorKind::PermissionDenied, "The other node expects TLS. Set tls-replication to yes");
    }
    let is_temporary = ["-LOADING", "-BUSY", "-ERR max number"].iter().any(|start| line.starts_with(start.as_bytes()));
    let kind = if is_temporary { ErrorKind::ResourceBusy } else { ErrorKind::PermissionDenied };
    io::Error::new(kind, format!("The other node has replied: {}", String::from_utf8_lossy(line)))
}
