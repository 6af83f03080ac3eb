//! Asks a replica which commands it knows, because Redis does not announce its version.
//!
//! The probe sends commands without arguments, which change nothing. Redis reports an unknown command before it asks for
//! a password, so the probe sends none. It connects only to the IP address of the replica's own connection. Behind a
//! tunnel, another server can answer there, often this one. So the probe accepts only the answers of a Redis.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::engine::Engine;
use crate::engine::clients::Peer;
use crate::engine::replication::Replica;
use crate::net::client::Connection;
use crate::replication::replica_options::Probe;
use crate::resp::ReplyLimits;
use crate::types::features::FeatureSet;

const TIMEOUT: Duration = Duration::from_secs(2);
/// A command that Cairn and Valkey have, but Redis lacks.
const VALKEY_COMMAND: &str = "DELIFEQ";

/// Stores the result of the probe in the options of the replica. Logs a warning if it gives no clear answer.
pub(in crate::net) async fn probe(engine: Arc<Engine>, replica: Arc<Replica>, has_tls: bool) {
    let outcome = timeout(TIMEOUT, find_features(&engine, &replica, has_tls)).await;
    match outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(found) => replica.options.lock().probe = Probe::Found(found),
        Err(error) => {
            replica.options.lock().probe = Probe::Failed;
            let (host, port) = replica.address();
            tracing::warn!(
                "Cannot ask the replica {host}:{port} which commands it knows: {error}. After a write of newer data, it \
                 needs a full sync, which an older Redis cannot load. Writes for the types of modules and for indexes \
                 are refused. Let this server reach its port: check its bind and protected-mode."
            );
        }
    }
}

async fn find_features(engine: &Engine, replica: &Replica, has_tls: bool) -> io::Result<FeatureSet> {
    let Peer::Tcp { peer, .. } = replica.client.peer else { return Err(io::Error::other("it has no IP address")) };
    let (ip, port) = (peer.ip().to_canonical().to_string(), replica.address().1);
    let mut socket = Connection::open(engine, (&ip, port), has_tls, TIMEOUT).await?;
    if has_command(&mut socket, VALKEY_COMMAND).await? {
        return Err(io::Error::other("the server on this port is not Redis"));
    }
    let mut found = FeatureSet::default();
    for (feature, command) in FeatureSet::DATA.iter().filter_map(|feature| Some((feature, feature.command()?))) {
        found = found.with(feature, has_command(&mut socket, command).await?);
    }
    Ok(found)
}

/// Returns true for an error that Redis gives only after it has found the command.
fn shows_known_command(code: &str) -> bool {
    ["NOAUTH", "NOPERM", "READONLY", "MASTERDOWN", "LOADING"].contains(&code)
}

async fn has_command(socket: &mut Connection, command: &str) -> io::Result<bool> {
    let reply = socket.call(&[command], ReplyLimits::LINE).await?;
    let text = reply.error().ok_or_else(|| io::Error::other("it accepts a command without arguments"))?;
    let code = text.split(' ').next().unwrap_or_default();
    // Redis does not check the number of arguments for RedisJSON 2. So the reply can be a later error, such as NOAUTH
    // or READONLY.
    let exists = text.starts_with("ERR wrong number") || command != VALKEY_COMMAND && shows_known_command(code);
    if exists || text.starts_with("ERR unknown command") {
        return Ok(exists);
    }
    Err(io::Error::other(format!("it replies \"-{}\"", code.escape_debug())))
}
