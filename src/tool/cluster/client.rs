//! Blocking calls on a connection of `net::client`, for the tool and the page.
//!
//! An address is `host:port`. An IPv6 host has no brackets, because CLUSTER NODES and redis-cli use none.
//!
//! Servers close idle connections (`timeout`). So after a pause, the client tests its connection before it sends a
//! command, and opens a new connection if needed. It repeats AUTH, SELECT, READONLY and ASKING, but no other command.
//! So send a transaction in one call.

mod opening;
mod session;

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

pub(super) use self::opening::accepts_connections;
use self::session::Session;
use super::{Credentials, NodeArguments};
use crate::base::clock;
use crate::net::client::{ClientError, Connection, Fault, block_on};
use crate::resp::{Reply, ReplyLimits, encode_command, write_command};
use crate::tls::Stream;
use crate::tool::error::ToolError;
use crate::tool::local_path::is_url;

pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest replies are those to DUMP, and those with a row for each slot.
const REPLY_LIMITS: ReplyLimits = ReplyLimits::uncut(16 << 30, 10_000_000);
/// A connection is tested after a pause of this length. The shortest `timeout` of a server is one second.
const PAUSE_MS: u64 = 500;

/// Returns an address of the command line without the brackets that an IPv6 host may have.
pub fn parse_address(text: &str) -> Result<String, &'static str> {
    if is_url(text.as_bytes()) {
        return Err("use HOST:PORT, not a URL. --user, --password and --tls give the rest");
    }
    let parts = text.strip_prefix('[').and_then(|rest| rest.split_once("]:"));
    Ok(parts.map_or_else(|| text.to_owned(), |(host, port)| format!("{host}:{port}")))
}

/// Returns the host and the port of an address.
pub fn split_address(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

/// Calls `work` for all items at the same time, each on its own thread. Returns the results in their order.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("the work does not panic")).collect()
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkState {
    Open,
    /// The server has closed the connection, or has sent invalid bytes.
    Broken,
    /// A reply has not arrived in time. It could still arrive, in the place of a later reply.
    Silent,
}

pub struct Client {
    address: String,
    /// A caller may read the replies to [`Client::send`] itself. Afterwards, it must read all later replies, too.
    pub connection: Connection,
    /// `None` if the server runs in this process.
    credentials: Option<Credentials>,
    state: LinkState,
    /// Number of the sent commands whose replies are not read yet.
    unanswered_count: usize,
    /// Value of `clock::steady_ms` before the last write. The idle time on the server begins later.
    sent_ms: u64,
    session: Session,
    /// The `run_id` that the server must have on a new connection.
    required_run_id: Option<String>,
}

impl Client {
    pub fn connect(address: &str, credentials: &Credentials) -> Result<Client, ToolError> {
        Client::connect_within(address, credentials, REPLY_TIMEOUT)
    }

    /// Like [`Client::connect`], with another time limit for each reply.
    pub fn connect_within(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Client, ToolError> {
        Ok(Client::new(address, opening::open(address, credentials, timeout)?, Some(credentials.clone())))
    }

    /// Uses a connection to the server of this process. `address` names the server in errors.
    pub fn in_process(address: &str, socket: UnixStream) -> Result<Client, ToolError> {
        // A Unix socket reads and writes like a TCP socket. Only its addresses and options differ.
        let stream = Stream::plain(std::net::TcpStream::from(OwnedFd::from(socket)));
        let stream = block_on(async {
            stream.socket.set_nonblocking(true).and_then(|()| stream.into_async()).map_err(ClientError::not_connected)
        });
        let stream = stream.map_err(|error| ToolError::of_fault(address, error))?;
        Ok(Client::new(address, Connection::new(stream, REPLY_TIMEOUT), None))
    }

    fn new(address: &str, connection: Connection, credentials: Option<Credentials>) -> Client {
        Client {
            address: address.to_owned(),
            connection,
            credentials,
            state: LinkState::Open,
            unanswered_count: 0,
            sent_ms: clock::steady_ms(),
            session: Session::default(),
            required_run_id: None,
        }
    }

    /// Makes all later commands fail if the server has restarted meanwhile.
    pub fn require_same_process(&mut self) -> Result<(), ToolError> {
        self.required_run_id = Some(Client::field(&self.text(&["INFO", "server"])?, "run_id"));
        Ok(())
    }

    /// Replaces the connection if it does not work any more.
    fn ensure_connected(&mut self) -> Result<(), ToolError> {
        let has_paused = self.unanswered_count == 0 && clock::steady_ms() >= self.sent_ms + PAUSE_MS;
        if self.is_in_process() || self.state == LinkState::Open && !has_paused {
            return Ok(());
        }
        // HELLO needs no permission, and any reply is enough. It also restarts the idle time.
        if self.state == LinkState::Open
            && let Err(error) = self.exchange(&["HELLO"])
            && self.state == LinkState::Silent
        {
            return Err(error);
        }
        if self.state != LinkState::Open {
            self.reconnect().inspect_err(|_| self.state = LinkState::Broken)?;
        }
        if self.session.is_asking { self.exchange(&["ASKING"]).map(drop) } else { Ok(()) }
    }

    fn reconnect(&mut self) -> Result<(), ToolError> {
        let credentials = self.credentials.as_ref().expect("only a network link is replaced");
        self.connection = opening::open(&self.address, credentials, self.connection.timeout)?;
        (self.unanswered_count, self.state) = (0, LinkState::Open);
        self.session.commands.clone().iter().try_for_each(|command| self.exchange(command).map(drop))?;
        let Some(run_id) = self.required_run_id.clone() else { return Ok(()) };
        let info = self.exchange(&["INFO", "server"])?;
        if Client::field(&String::from_utf8_lossy(info.as_bytes().unwrap_or_default()), "run_id") == run_id {
            Ok(())
        } else {
            Err(format!("{} has restarted", self.address).into())
        }
    }

    /// Like [`Client::run`], but uses the connection as it is.
    fn exchange(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Reply, ToolError> {
        self.write(&encode_command(command), 1)?;
        match self.read_reply()? {
            error @ Reply::Error(_) => Err(ToolError::of_fault(&self.address, Fault::unexpected(&error))),
            reply => Ok(reply),
        }
    }

    /// Returns true if the last command has lost its connection. The next command opens a new one.
    pub fn is_broken(&self) -> bool {
        self.state == LinkState::Broken
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn is_in_process(&self) -> bool {
        self.credentials.is_none()
    }

    pub fn host(&self) -> &str {
        split_address(&self.address).0
    }

    /// Returns the IP address and the port of the server.
    pub fn peer(&self) -> Result<SocketAddr, ToolError> {
        assert!(!self.is_in_process(), "only the tool asks for the address");
        self.connection.stream().socket.peer_addr().map_err(|error| ToolError::connection(&self.address, &error))
    }

    pub fn to_node(node: &NodeArguments) -> Result<Client, ToolError> {
        Client::connect(&node.node, &node.credentials)
    }

    /// Sends a command and returns its reply. An error reply is an `Err`.
    pub fn run(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Reply, ToolError> {
        self.ensure_connected()?;
        let reply = self.exchange(command);
        self.session.note(command, reply.is_ok());
        reply
    }

    /// Sends `count` encoded commands. A SELECT among them does not apply to a new connection.
    pub fn send(&mut self, bytes: &[u8], count: usize) -> Result<(), ToolError> {
        self.ensure_connected()?;
        self.write(bytes, count)
    }

    /// Like [`Client::send`], for commands that are not encoded yet.
    pub fn send_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Result<(), ToolError> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| write_command(&mut bytes, command.as_ref()));
        self.send(&bytes, commands.len())
    }

    fn write(&mut self, bytes: &[u8], count: usize) -> Result<(), ToolError> {
        self.sent_ms = clock::steady_ms();
        self.unanswered_count += count;
        block_on(self.connection.send(bytes)).map_err(|error| self.fail(error))
    }

    /// Returns the replies to all commands of [`Client::send`], also the error replies.
    pub fn read_replies(&mut self) -> Result<Vec<Reply>, ToolError> {
        (0..self.unanswered_count).map(|_| self.read_reply()).collect()
    }

    /// Returns the error for an error reply of this server.
    pub fn refusal(&self, text: String) -> ToolError {
        ToolError::Reply { address: self.address.clone(), text }
    }

    /// Sends the commands together, and returns their replies, also the error replies.
    pub fn run_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Result<Vec<Reply>, ToolError> {
        self.send_all(commands)?;
        let read = |command: &[W]| {
            let reply = self.read_reply()?;
            self.session.note(command, reply.error().is_none());
            Ok(reply)
        };
        commands.iter().map(AsRef::as_ref).map(read).collect()
    }

    fn read_reply(&mut self) -> Result<Reply, ToolError> {
        let reply = block_on(self.connection.read_reply(REPLY_LIMITS)).map_err(|error| self.fail(error))?;
        self.unanswered_count -= 1;
        Ok(reply)
    }

    fn fail(&mut self, error: ClientError) -> ToolError {
        let fault = Fault::from(error);
        let is_silent = fault.is_timeout() && matches!(fault, Fault::Read(_));
        self.state = if is_silent { LinkState::Silent } else { LinkState::Broken };
        ToolError::of_fault(&self.address, fault)
    }

    /// Like [`Client::run`], for a command that replies with text.
    pub fn text(&mut self, command: &[&str]) -> Result<String, ToolError> {
        match self.run(command)? {
            Reply::Text(bytes) | Reply::Status(bytes) => {
                // Invalid UTF-8 is escaped, so that different names in INFO stay different.
                Ok(bytes
                    .utf8_chunks()
                    .map(|part| format!("{}{}", part.valid(), part.invalid().escape_ascii()))
                    .collect())
            }
            other => Err(format!("{}: unexpected reply {other:?}", self.address).into()),
        }
    }

    /// Returns the value of a field in a reply of lines `name:value`, for example of INFO.
    pub fn field(text: &str, name: &str) -> String {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or_default().trim().to_owned()
    }
}
