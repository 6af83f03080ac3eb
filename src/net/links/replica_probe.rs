//! Asks a replica which commands it knows, because Redis does not announce its version.
//!
//! The probe sends commands without arguments, which change nothing. Redis reports an unknown command before it asks for
//! a password, so the probe sends none. It connects only to the IP address of the replica's own connection. Behind a
//! tunnel, another server can answer there. So an answer can only add to the features that the replica lacks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::engine::Engine;
use crate::engine::clients::Peer;
use crate::engine::replicas::Replica;
use crate::net::socket::connect_from;
use crate::replication::features::Feature;
use crate::resp::write_command;

const TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: u64 = 4096;

/// Adds the features that the replica lacks to its options. Logs a warning if the replica gives no clear answer.
pub(in crate::net) async fn probe(engine: Arc<Engine>, replica: Arc<Replica>, has_tls: bool) {
    let Peer::Tcp { peer: mut address, .. } = replica.client.peer else { return };
    address.set_ip(address.ip().to_canonical());
    address.set_port(replica.options.lock().listening_port);
    let outcome = timeout(TIMEOUT, ask(&engine, &replica, address, has_tls)).await;
    if let Err(error) = outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        replica.options.lock().is_unchecked = true;
        tracing::warn!(
            "Cannot ask the replica {address} which commands it knows: {error}. If it is older than Redis 8.8, it may \
             drop writes of newer commands. Let this server reach its port: check its bind and protected-mode."
        );
    }
}

async fn ask(engine: &Engine, replica: &Replica, address: SocketAddr, has_tls: bool) -> io::Result<()> {
    let config = engine.config.load();
    let socket = connect_from(&config.bind_source_addr, address).await?;
    let socket = engine.tls.connector(has_tls)?.connect("", socket).await?;
    let mut socket = BufReader::new(socket);
    for (feature, command) in Feature::ALL.into_iter().filter_map(|feature| Some((feature, feature.command()?))) {
        let (mut request, mut reply) = (Vec::new(), Vec::new());
        write_command(&mut request, &[command.as_bytes()]);
        socket.write_all(&request).await?;
        (&mut socket).take(REPLY_BYTES_MAX).read_until(b'\n', &mut reply).await?;
        if reply.starts_with(b"-ERR unknown command") {
            replica.options.lock().rdb_content.missing.0 |= feature.bit();
        } else if !reply.starts_with(b"-ERR wrong number") {
            let code = reply.split(u8::is_ascii_whitespace).next().unwrap_or_default();
            return Err(io::Error::other(format!("it replies \"{}\"", code.escape_ascii())));
        }
    }
    Ok(())
}
