//! Opens a blocking connection to the client port of another node, as the replication user.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::cluster::node::NodeAddress;
use crate::config::Config;
use crate::engine::Engine;
use crate::replication::primary::timeout_ms;
use crate::replication::replica::auth_words;
use crate::resp::write_command;
use crate::tls::{self, BlockingStream, TlsConnector};

/// Maximum length of a reply.
const LINE_BYTES_MAX: u64 = 4096;

/// Connects, logs in and sends `command`. Fails if the reply is an error. Reads from the returned socket
/// time out after `repl-timeout`.
pub(super) fn connect(engine: &Engine, address: &NodeAddress, command: &[u8]) -> io::Result<BufReader<BlockingStream>> {
    let failed = |error| io::Error::other(format!("Unable to connect to {}:{}: {error}", address.ip, address.port));
    let config = engine.config.load();
    let mut socket =
        BufReader::new(open(&config, &engine.tls.connector(config.tls_replication)?, address).map_err(failed)?);
    if let Some(words) = auth_words(&config.masteruser, &config.masterauth) {
        let mut auth = Vec::new();
        write_command(&mut auth, &words);
        call(&mut socket, &auth)?;
    }
    call(&mut socket, command).map(|()| socket)
}

fn open(config: &Config, connector: &TlsConnector, address: &NodeAddress) -> io::Result<BlockingStream> {
    let parse = |text: &str| text.parse::<IpAddr>().map_err(io::Error::other);
    let (address, timeout) =
        (SocketAddr::new(parse(&address.ip)?, address.port), Duration::from_millis(timeout_ms(config)));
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
    let mut line = Vec::new();
    socket.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    match line.trim_ascii_end() {
        b"+OK" => Ok(()),
        b"" => Err(io::Error::other("The other node has closed the connection")),
        reply if tls::is_alert(reply) => {
            Err(io::Error::other("The other node expects TLS. Set tls-replication to yes"))
        }
        reply => Err(io::Error::other(format!("The other node has replied: {}", String::from_utf8_lossy(reply)))),
    }
}
