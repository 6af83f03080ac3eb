//! Blocking connections for the questions about indexes. Each carries one command at a time, and is then kept for reuse.
//!
//! A query never blocks in a connect, a login or a long write. A pool does these, so the query can give up in time.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::peer;
use crate::base::clock;
use crate::base::number::parse_u64;
use crate::cluster::node::NodeAddress;
use crate::cluster::ports::ClientAddress;
use crate::engine::Engine;
use crate::engine::pool::Pools;
use crate::engine::search::shards::{PendingReply, ShardError, ShardLinks};
use crate::resp::ReplyError;
use crate::tls::BlockingStream;

/// Limit for connecting, for the login, and for each write.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A waiting thread checks this often if it must give up.
const POLL: Duration = Duration::from_millis(20);
/// The socket of an idle link takes a command of this size at once.
const SHORT_COMMAND_BYTES_MAX: usize = 32 << 10;
/// Limit for the threads that connect or write to one node.
const SENDERS_MAX: usize = 16;
const IDLE_MS_MAX: u64 = 30_000;
/// Limit for the first line of a reply.
const LINE_BYTES_MAX: usize = 4096;
/// Errors that depend on the present state of the node.
const TEMPORARY_CODES: [&str; 7] =
    ["LOADING", "BUSY", "CLUSTERDOWN", "READONLY", "MASTERDOWN", "TRYAGAIN", "UNBLOCKED"];
const NO_REPLY: &str = "It has not replied in time";
const LOGIN_CODES: [&str; 3] = ["NOAUTH", "NOPERM", "DENIED"];

struct IdleLink {
    address: NodeAddress,
    socket: BlockingStream,
    since_ms: u64,
}

pub struct PooledLinks {
    engine: Weak<Engine>,
    idle: Mutex<Vec<IdleLink>>,
    /// By IP address and port.
    senders: Pools<(String, u16)>,
}

/// A command on its way to a node.
enum Sending {
    Done(io::Result<BlockingStream>),
    InPool(Receiver<io::Result<BlockingStream>>),
}

impl Sending {
    fn wait(self, must_stop: &dyn Fn() -> bool) -> io::Result<BlockingStream> {
        let receiver = match self {
            Sending::Done(outcome) => return outcome,
            Sending::InPool(receiver) => receiver,
        };
        loop {
            match receiver.recv_timeout(POLL) {
                Ok(outcome) => return outcome,
                Err(RecvTimeoutError::Timeout) if !must_stop() => {}
                Err(_) => return Err(io::Error::new(ErrorKind::TimedOut, "It has not taken the command in time")),
            }
        }
    }
}

impl ShardLinks for PooledLinks {
    fn send<'a>(&'a self, engine: &'a Engine, address: &ClientAddress, command: Vec<u8>) -> PendingReply<'a> {
        let port = address.ports.port(engine.config.load().tls_replication);
        let address = NodeAddress { ip: address.ip.clone(), port, other_port: 0, bus_port: 0 };
        let (reused, command) = (self.take(&address), Arc::new(command));
        let is_reused = reused.is_some();
        let sending = self.begin_sending(reused, &address, &command);
        Box::new(move |must_stop| {
            let receive = |sending: Sending| {
                let mut socket = sending.wait(must_stop)?;
                read_reply(&mut socket, must_stop).map(|reply| (socket, reply))
            };
            let received = match receive(sending) {
                // The node may have closed the connection while it was idle.
                Err(error) if is_reused && error.kind() != ErrorKind::TimedOut => {
                    receive(self.begin_sending(None, &address, &command))
                }
                received => received,
            };
            let (socket, reply) = received.map_err(|error| link_error(&address, &error))?;
            // After an error, the next command logs in again, perhaps with a new password.
            let reply = reply.map_err(|error| reply_error(&address, error))?;
            self.idle.lock().push(IdleLink { address, socket, since_ms: clock::steady_ms() });
            Ok(reply)
        })
    }

    fn close_idle(&self) {
        self.idle.lock().retain(|link| clock::steady_ms() < link.since_ms + IDLE_MS_MAX);
    }
}

impl PooledLinks {
    pub fn new(engine: &Arc<Engine>) -> PooledLinks {
        PooledLinks { engine: Arc::downgrade(engine), idle: Mutex::default(), senders: Pools::new(SENDERS_MAX) }
    }

    /// Without a socket, opens a new link. The pool drops the command if the caller has dropped it before.
    fn begin_sending(&self, socket: Option<BlockingStream>, address: &NodeAddress, command: &Arc<Vec<u8>>) -> Sending {
        let socket = match socket {
            Some(mut socket) if command.len() <= SHORT_COMMAND_BYTES_MAX => {
                return Sending::Done(socket.write_all(command).map(|()| socket));
            }
            other => other,
        };
        let (engine, address, command) = (self.engine.clone(), address.clone(), Arc::downgrade(command));
        let (sender, receiver) = sync_channel(1);
        self.senders.get((address.ip.clone(), address.port)).run(move || {
            let Some(engine) = engine.upgrade().filter(|_| command.strong_count() > 0) else { return };
            let socket = socket.map_or_else(|| open_link(&engine, &address), Ok);
            if let Some(command) = command.upgrade() {
                let _ = sender.send(socket.and_then(|mut socket| socket.write_all(&command).map(|()| socket)));
            }
        });
        Sending::InPool(receiver)
    }

    /// Takes the newest link, so that needless ones become idle.
    fn take(&self, address: &NodeAddress) -> Option<BlockingStream> {
        let mut links = self.idle.lock();
        links.iter().rposition(|link| link.address == *address).map(|at| links.remove(at).socket)
    }
}

fn open_link(engine: &Engine, address: &NodeAddress) -> io::Result<BlockingStream> {
    let socket = peer::log_in(engine, address, TIMEOUT)?.into_inner();
    socket.socket.set_read_timeout(Some(POLL))?;
    socket.socket.set_write_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// Reads a string or an error.
fn read_reply(socket: &mut BlockingStream, must_stop: &dyn Fn() -> bool) -> io::Result<Result<Vec<u8>, ReplyError>> {
    let (mut input, mut buffer) = (Vec::new(), [0; 16 << 10]);
    loop {
        match socket.read(&mut buffer) {
            Ok(0) => return Err(io::Error::other("It has closed the connection")),
            Ok(_) if input.len() > buffer.len() && must_stop() => {
                return Err(io::Error::other("Its reply was cut off"));
            }
            Ok(length) => input.extend_from_slice(&buffer[..length]),
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Err(error),
            Err(_) if must_stop() => return Err(io::Error::new(ErrorKind::TimedOut, NO_REPLY)),
            Err(_) => continue,
        }
        let Some(end) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
            if input.len() < LINE_BYTES_MAX {
                continue;
            }
            return Err(io::Error::other("Its reply is invalid"));
        };
        let line = input[..end].trim_ascii_end();
        if let Some(error) = line.strip_prefix(b"-") {
            return Ok(Err(ReplyError::Bytes(error.to_vec())));
        }
        let length =
            line.strip_prefix(b"$").and_then(parse_u64).ok_or_else(|| io::Error::other("Its reply is invalid"))?;
        if (input.len() - end - 1) as u64 >= length.saturating_add(2) {
            input.drain(..=end);
            input.truncate(length as usize);
            return Ok(Ok(input));
        }
    }
}

fn refusal(NodeAddress { ip, port, .. }: &NodeAddress, reason: &str) -> ShardError {
    let text = format!(
        "ERR indexes need the command FT._SHARD on {ip}:{port}. Each primary must be a Cairn with indexes, and must allow \
         masteruser this command and all keys. {reason}"
    );
    ShardError::Failed(ReplyError::Text(text.into()))
}

fn link_error(address: &NodeAddress, error: &io::Error) -> ShardError {
    match error.kind() {
        ErrorKind::PermissionDenied => refusal(address, &error.to_string()),
        // The login has timed out.
        ErrorKind::WouldBlock => ShardError::Unavailable(format!("{}:{}: {NO_REPLY}", address.ip, address.port)),
        _ => ShardError::Unavailable(format!("{}:{}: {error}", address.ip, address.port)),
    }
}

fn reply_error(address: &NodeAddress, error: ReplyError) -> ShardError {
    let text = String::from_utf8_lossy(error.bytes());
    if TEMPORARY_CODES.contains(&error.code()) {
        ShardError::Unavailable(format!("{}:{}: {text}", address.ip, address.port))
    } else if LOGIN_CODES.contains(&error.code()) {
        refusal(address, &format!("It has replied: {text}"))
    } else if text.starts_with("ERR unknown command") {
        refusal(address, "It does not know this command")
    } else {
        ShardError::Failed(error)
    }
}
