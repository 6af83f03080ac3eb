//! The connections for the questions about indexes. Each carries one command at a time, and is then kept for reuse.
//!
//! The thread of a query writes its command and reads the reply. If it would have to wait for a connect, a login or a long
//! write, the runtime of the client continues. So the query asks all shards at the same time.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;

use super::peer;
use crate::base::clock;
use crate::cluster::ports::ClientAddress;
use crate::engine::Engine;
use crate::engine::search::shards::{PendingReply, ShardError, ShardLinks};
use crate::net::client::ClientError::{self, NotSent, ResultUnknown};
use crate::net::client::{self, Connection, Fault};
use crate::resp::reply_parser::ReplyParser;
use crate::resp::{Reply, ReplyError, ReplyLimits};

/// Limit for connecting, for the login, and for each write.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A waiting thread checks this often if it must give up.
const POLL: Duration = Duration::from_millis(20);
const IDLE_MS_MAX: u64 = 30_000;
/// A reply is one text or error. The memory budget of the shard limits its size, too.
const REPLY_LIMITS: ReplyLimits = ReplyLimits::uncut(16 << 30, 1);
/// Errors that depend on the present state of the node.
const TEMPORARY_CODES: [&str; 7] =
    ["LOADING", "BUSY", "CLUSTERDOWN", "READONLY", "MASTERDOWN", "TRYAGAIN", "UNBLOCKED"];
const LOGIN_CODES: [&str; 3] = ["NOAUTH", "NOPERM", "DENIED"];

/// The IP address and the port.
type Address = (String, u16);

struct IdleLink {
    address: Address,
    connection: Connection,
    since_ms: u64,
}

pub struct PooledLinks {
    engine: Weak<Engine>,
    idle: Mutex<Vec<IdleLink>>,
}

impl ShardLinks for PooledLinks {
    fn send<'a>(&'a self, engine: &'a Engine, address: &ClientAddress, command: Vec<u8>) -> PendingReply<'a> {
        let address = (address.ip.clone(), address.ports.port(engine.config.load().tls_replication));
        let (reused, command) = (self.take(&address), Arc::new(command));
        let (is_reused, target) = (reused.is_some(), address.clone());
        let begin = move |link| client::start(send_on(link, self.engine.clone(), target.clone(), command.clone()));
        let sending = begin(reused);
        Box::new(move |must_stop| {
            let received = match receive(sending, must_stop) {
                // The node may have closed the connection while it was idle.
                Err(ResultUnknown(fault)) if is_reused && !fault.is_timeout() => receive(begin(None), must_stop),
                received => received,
            };
            match received.map_err(|error| link_error(&address, error))? {
                (connection, Reply::Text(reply)) => {
                    self.idle.lock().push(IdleLink { address, connection, since_ms: clock::steady_ms() });
                    Ok(reply)
                }
                // After an error, the next command logs in again, perhaps with a new password.
                (_, Reply::Error(text)) => Err(reply_error(&address, ReplyError::Bytes(text))),
                _ => Err(link_error(&address, ResultUnknown(Fault::Invalid))),
            }
        })
    }

    fn close_idle(&self) {
        self.idle.lock().retain(|link| clock::steady_ms() < link.since_ms + IDLE_MS_MAX);
    }
}

impl PooledLinks {
    pub fn new(engine: &Arc<Engine>) -> PooledLinks {
        PooledLinks { engine: Arc::downgrade(engine), idle: Mutex::default() }
    }

    /// Takes the newest link, so that needless ones become idle.
    fn take(&self, address: &Address) -> Option<Connection> {
        let mut links = self.idle.lock();
        links.iter().rposition(|link| link.address == *address).map(|at| links.remove(at).connection)
    }
}

/// Without `link`, opens a new connection.
async fn send_on(
    link: Option<Connection>,
    engine: Weak<Engine>,
    (ip, port): Address,
    command: Arc<Vec<u8>>,
) -> Result<Connection, ClientError> {
    let mut connection = match link {
        Some(connection) => connection,
        None => peer::connect(&*engine.upgrade().ok_or(NotSent(Fault::Closed))?, (&ip, port), TIMEOUT).await?,
    };
    connection.send(&command).await.map(|()| connection)
}

fn receive(
    sending: impl Future<Output = Result<Connection, ClientError>>,
    must_stop: &dyn Fn() -> bool,
) -> Result<(Connection, Reply), ClientError> {
    let mut receiving = pin!(async {
        let mut connection = sending.await?;
        let reply = connection.read_with(&mut ReplyParser::new(REPLY_LIMITS), Duration::MAX).await?;
        Ok((connection, reply))
    });
    client::block_on(async {
        loop {
            match timeout(POLL, &mut receiving).await {
                Ok(received) => return received,
                Err(_) if must_stop() => return Err(ResultUnknown(Fault::Read(ErrorKind::TimedOut.into()))),
                Err(_) => {}
            }
        }
    })
}

fn refusal((ip, port): &Address, reason: &str) -> ShardError {
    let text = format!(
        "ERR indexes need the command FT._SHARD on {ip}:{port}. Each primary must be a Cairn with indexes, and must allow \
         masteruser this command and all keys. {reason}"
    );
    ShardError::Failed(ReplyError::Text(text.into()))
}

fn link_error(address @ (ip, port): &Address, error: ClientError) -> ShardError {
    let reason = match error {
        NotSent(fault) if peer::is_permanent(&fault) => return refusal(address, &peer::explain((ip, *port), &fault)),
        ResultUnknown(Fault::Closed) => "It has closed the connection".into(),
        error => match Fault::from(error) {
            fault @ Fault::Write(_) if fault.is_timeout() => "It has not taken the command in time".into(),
            fault @ Fault::Read(_) if fault.is_timeout() => "It has not replied in time".into(),
            fault => peer::explain((ip, *port), &fault),
        },
    };
    ShardError::Unavailable(format!("{ip}:{port}: {reason}"))
}

fn reply_error(address @ (ip, port): &Address, error: ReplyError) -> ShardError {
    let text = String::from_utf8_lossy(error.bytes());
    if TEMPORARY_CODES.contains(&error.code()) {
        ShardError::Unavailable(format!("{ip}:{port}: {text}"))
    } else if LOGIN_CODES.contains(&error.code()) {
        refusal(address, &format!("It has replied: {text}"))
    } else if text.starts_with("ERR unknown command") {
        refusal(address, "It does not know this command")
    } else {
        ShardError::Failed(error)
    }
}
