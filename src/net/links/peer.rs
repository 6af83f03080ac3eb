//! Connects to the client port of another node, and logs in as the replication user.
//!
//! If the cluster has shared values, a node logs in with its own key. So it needs no password that may have changed.
//!
//! Without `masteruser` and `masterauth`, a node logs in to the other nodes of its cluster with its own `requirepass`.
//! The operator has not chosen this password for other servers. So a server gets it only if it asks for a password, and if
//! a node with its address then answers on the bus.

use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::engine::cluster::shared::NODE_USER;
use crate::net::client::{ClientError, Connection, Fault, block_on};
use crate::replication::primary::timeout_ms;
use crate::resp::{Reply, ReplyLimits};

/// Limit for the wait for the answer on the bus.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const ANSWER_POLL: Duration = Duration::from_millis(2);
/// Limits for the reply to CLUSTER NODES.
const NODES_LIMITS: ReplyLimits = ReplyLimits::uncut(16 << 20, 1);
const NODES_TIMEOUT: Duration = Duration::from_secs(2);

/// The host and the port.
type Address<'a> = (&'a str, u16);

/// Connects, and logs in if that needs the password of this node. The caller sends `masterauth`.
pub(in crate::net) async fn open(
    engine: &Engine,
    to: Address<'_>,
    timeout: Duration,
) -> Result<Connection, ClientError> {
    let config = engine.config.load();
    let mut connection = Connection::open(engine, to, config.tls_replication, timeout).await?;
    if let Some(password) = engine.node_password()
        && is_node(engine, to).await
        && engine.cluster.read(|state| state.has_shared_values_at(to.0, to.1)) == Some(true)
    {
        match connection.log_in(Some(NODE_USER), password.as_bytes()).await {
            Err(ClientError::NotSent(Fault::Refused(_))) => {}
            outcome => return outcome.map(|()| connection),
        }
    }
    let has_other_login = !config.masterauth.is_empty() || !config.masteruser.is_empty();
    let expects_password = !config.requirepass.is_empty() || !engine.users.default_user().allows_anonymous();
    if !engine.cluster.is_enabled() || has_other_login || !expects_password {
        return Ok(connection);
    }
    let reply =
        connection.call(&["PING"], ReplyLimits::LINE).await.map_err(|error| ClientError::NotSent(error.into()))?;
    if reply.error().is_some_and(|text| text.starts_with("NOAUTH")) {
        if config.requirepass.is_empty() {
            return Err(ClientError::not_connected(io::Error::other("It wants a password, so set masterauth")));
        } else if !is_node(engine, to).await {
            let reason = "It wants a password, but no node with its address answers on the cluster bus";
            return Err(ClientError::not_connected(io::Error::other(reason)));
        }
        connection.log_in(None, config.requirepass.as_bytes()).await?;
    }
    Ok(connection)
}

/// Returns true if a node with this address answers on the bus now.
async fn is_node(engine: &Engine, (host, port): Address<'_>) -> bool {
    let Some(ping_ms) = engine.administer_cluster(|state| state.ping_node_at(host, port)) else { return false };
    let answer = async {
        while engine.cluster.read(|state| state.has_answered_at(ping_ms, host, port)) != Some(true) {
            sleep(ANSWER_POLL).await;
        }
    };
    timeout(ANSWER_TIME, answer).await.is_ok()
}

/// Returns the text for a fault of [`open`].
pub(in crate::net) fn explain_opening(fault: &Fault) -> String {
    let Fault::Refused(text) = fault else { return fault.to_string() };
    format!("It refuses the requirepass of this node, so set masterauth: -{}", text.as_bytes().escape_ascii())
}

/// Logs in with `masteruser` and `masterauth`, if the password is set.
pub(super) async fn send_masterauth(engine: &Engine, connection: &mut Connection) -> Result<(), ClientError> {
    let config = engine.config.load();
    let user = Some(config.masteruser.as_bytes()).filter(|user| !user.is_empty());
    if config.masterauth.is_empty() { Ok(()) } else { connection.log_in(user, config.masterauth.as_bytes()).await }
}

pub(in crate::net) async fn connect(
    engine: &Engine,
    to: Address<'_>,
    timeout: Duration,
) -> Result<Connection, ClientError> {
    let mut connection = open(engine, to, timeout).await?;
    send_masterauth(engine, &mut connection).await.map(|()| connection)
}

/// Connects and sends the command that begins a move. Blocks this thread. The timeout is `repl-timeout`.
pub(super) fn begin_move(engine: &Engine, address: &NodeAddress, command: &[u8]) -> io::Result<Connection> {
    let (to, timeout) = ((address.ip.as_str(), address.port), Duration::from_millis(timeout_ms(&engine.config.load())));
    let begun = block_on(async {
        let mut connection = connect(engine, to, timeout).await?;
        connection.send(command).await?;
        // A target that ends a move before its reply sends the reason as a command. The caller reads that.
        if connection.peek().await?.starts_with(b"*") {
            return Ok(connection);
        }
        match connection.read_reply(ReplyLimits::LINE).await? {
            Reply::Status(text) if text == b"OK" => Ok(connection),
            reply => Err(Fault::unexpected(&reply)),
        }
    });
    begun.map_err(|fault| io::Error::other(explain(to, &fault)))
}

/// Returns the reply of a node to CLUSTER NODES. Blocks this thread.
pub(super) fn read_nodes(engine: &Engine, to: Address<'_>) -> Result<String, Fault> {
    block_on(async {
        match connect(engine, to, NODES_TIMEOUT).await?.call(&["CLUSTER", "NODES"], NODES_LIMITS).await? {
            Reply::Text(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            reply => Err(Fault::unexpected(&reply)),
        }
    })
}

/// Returns true if another attempt would not help.
pub(in crate::net) fn is_permanent(fault: &Fault) -> bool {
    match fault {
        Fault::Connect(_) | Fault::Write(_) | Fault::Read(_) | Fault::Closed => false,
        Fault::ExpectsTls | Fault::ExpectsHttp | Fault::Invalid | Fault::TooLarge => true,
        Fault::Refused(text) => !["LOADING", "BUSY", "ERR max number"].iter().any(|start| text.starts_with(start)),
    }
}

pub(in crate::net) fn explain((host, port): Address<'_>, fault: &Fault) -> String {
    match fault {
        Fault::Connect(error) => format!("Unable to connect to {host}:{port}: {error}"),
        Fault::Closed => "The other node has closed the connection".into(),
        Fault::ExpectsTls => "The other node expects TLS. Set tls-replication to yes".into(),
        Fault::Refused(text) => format!("The other node has replied: -{text}"),
        other => other.to_string(),
    }
}
