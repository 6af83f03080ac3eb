//! A connection to a server, for a few commands.
//!
//! An address is `host:port`. An IPv6 host has no brackets, because CLUSTER NODES and redis-cli use none.

use std::convert::Infallible;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::{Credentials, NodeArguments};
use crate::base::open_files;
use crate::resp::write_command;
use crate::tls::{self, BlockingStream};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns an address of the command line without the brackets that an IPv6 host may have.
pub fn parse_address(text: &str) -> Result<String, Infallible> {
    let parts = text.strip_prefix('[').and_then(|rest| rest.split_once("]:"));
    Ok(parts.map_or_else(|| text.to_owned(), |(host, port)| format!("{host}:{port}")))
}

/// Returns the host and the port of an address.
pub fn split_address(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

/// Returns true for the error of a server that is loading its data.
pub fn is_loading(error: &str) -> bool {
    error.contains(": LOADING ")
}

/// Connects to the first IP address of the host that answers.
fn open_stream(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let (host, port) = split_address(address);
    let port: u16 = port.parse().map_err(|_| io::Error::other("the address must be HOST:PORT"))?;
    let mut result = Err(io::Error::other("no such address"));
    for candidate in (host, port).to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&candidate, timeout.min(CONNECT_TIMEOUT)));
    }
    result
}

/// Calls `work` for all items at the same time, each on its own thread. Returns the results in their order.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("the work does not panic")).collect()
    })
}

enum Link {
    Network(BlockingStream),
    /// The server runs in this process.
    InProcess(UnixStream),
}

impl Link {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Link::Network(stream) => stream.read(into),
            Link::InProcess(stream) => stream.read(into),
        }
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Link::Network(stream) => stream.write_all(bytes),
            Link::InProcess(stream) => stream.write_all(bytes),
        }
    }
}

pub struct Client {
    address: String,
    link: Link,
    received: Vec<u8>,
    /// Number of the bytes at the start of `received` that are decoded.
    decoded_bytes: usize,
}

impl Client {
    pub fn connect(address: &str, credentials: &Credentials) -> Result<Client, String> {
        Client::connect_within(address, credentials, REPLY_TIMEOUT)
    }

    /// Like [`Client::connect`], with another time limit for each reply.
    pub fn connect_within(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Client, String> {
        let failed = |error: std::io::Error| format!("{address}: {error}");
        let tls = credentials.connector()?;
        let stream = open_stream(address, timeout).map_err(failed)?;
        if open_files::is_protected(stream.as_raw_fd()) {
            return Err(failed(io::Error::from_raw_os_error(libc::EMFILE)));
        }
        if credentials.forbids_loopback && stream.local_addr().map_err(failed)?.ip().to_canonical().is_loopback() {
            return Err(format!("{address} can be reached only from its own machine"));
        }
        stream.set_read_timeout(Some(timeout)).map_err(failed)?;
        stream.set_write_timeout(Some(timeout)).map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let stream = tls.connect_blocking(split_address(address).0, stream).map_err(failed)?;
        let mut client = Client::new(address, Link::Network(stream));
        match (&credentials.user, &credentials.password) {
            (Some(user), Some(password)) => client.run(&["AUTH", user, password])?,
            (None, Some(password)) => client.run(&["AUTH", password])?,
            (_, None) => return Ok(client),
        };
        Ok(client)
    }

    /// Uses a connection to the server of this process. `address` names the server in errors.
    pub fn in_process(address: &str, stream: UnixStream) -> io::Result<Client> {
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Client::new(address, Link::InProcess(stream)))
    }

    fn new(address: &str, link: Link) -> Client {
        Client { address: address.to_owned(), link, received: Vec::new(), decoded_bytes: 0 }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn host(&self) -> &str {
        split_address(&self.address).0
    }

    /// Returns the IP address and the port of the server.
    pub fn peer(&self) -> Result<SocketAddr, String> {
        let Link::Network(stream) = &self.link else { unreachable!("only the tool asks for the address") };
        stream.socket.peer_addr().map_err(|error| format!("{}: {error}", self.address))
    }

    pub fn to_node(node: &NodeArguments) -> Result<Client, String> {
        Client::connect(&node.node, &node.credentials)
    }

    /// Sends a command and returns its reply. An error reply is an `Err`.
    pub fn run(&mut self, command: &[impl AsRef<[u8]>]) -> Result<OwnedFrame, String> {
        self.send_command(command)?;
        self.read_reply()
    }

    fn send_command(&mut self, command: &[impl AsRef<[u8]>]) -> Result<(), String> {
        let mut bytes = Vec::new();
        write_command(&mut bytes, command);
        self.send(&bytes)
    }

    /// Sends a command whose reply the caller reads from the returned socket.
    pub fn send_last(mut self, command: &[&str]) -> Result<BlockingStream, String> {
        self.send_command(command)?;
        let Link::Network(stream) = self.link else { unreachable!("only the tool reads a socket itself") };
        Ok(stream)
    }

    /// Sends encoded commands.
    pub fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.link.write_all(bytes).map_err(|error| format!("{}: {error}", self.address))
    }

    /// Returns the next reply. An error reply is an `Err`.
    pub fn read_reply(&mut self) -> Result<OwnedFrame, String> {
        match self.read_frame()? {
            OwnedFrame::Error(error) => Err(format!("{}: {error}", self.address)),
            reply => Ok(reply),
        }
    }

    /// Sends the commands together, and returns their replies, also the error replies.
    pub fn run_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Result<Vec<OwnedFrame>, String> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| write_command(&mut bytes, command.as_ref()));
        self.send(&bytes)?;
        commands.iter().map(|_| self.read_frame()).collect()
    }

    fn read_frame(&mut self) -> Result<OwnedFrame, String> {
        let address = &self.address;
        loop {
            let rest = &self.received[self.decoded_bytes..];
            if tls::is_alert(rest) {
                return Err(format!("{address} expects TLS. See the option --tls"));
            }
            if let Some((reply, length)) = decode(rest).map_err(|error| format!("{address}: {error}"))? {
                self.decoded_bytes += length;
                return Ok(reply);
            }
            self.received.drain(..std::mem::take(&mut self.decoded_bytes));
            // Each attempt decodes the reply from its start, so read as much as possible.
            let mut chunk = vec![0; self.received.len().max(16 * 1024)];
            match self.link.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) => return Err(format!("{address}: the connection was closed")),
                Ok(count) => self.received.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(format!("{address} does not answer"));
                }
                Err(error) => return Err(format!("{address}: {error}")),
            }
        }
    }

    /// Like [`Client::run`], for a command that replies with text.
    pub fn text(&mut self, command: &[&str]) -> Result<String, String> {
        match self.run(command)? {
            OwnedFrame::BulkString(bytes) | OwnedFrame::SimpleString(bytes) => {
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            }
            other => Err(format!("{}: unexpected reply {other:?}", self.address)),
        }
    }

    /// Returns the elements of an array. Other replies have none.
    pub fn items(reply: &OwnedFrame) -> &[OwnedFrame] {
        if let OwnedFrame::Array(items) = reply { items } else { &[] }
    }

    pub fn integer(reply: &OwnedFrame) -> Option<i64> {
        if let OwnedFrame::Integer(number) = reply { Some(*number) } else { None }
    }

    /// Returns a value of a map, which is an array of names and values.
    pub fn entry<'r>(map: &'r OwnedFrame, name: &str) -> Option<&'r OwnedFrame> {
        Client::items(map).chunks_exact(2).find(|entry| entry[0].as_str() == Some(name)).map(|entry| &entry[1])
    }

    /// Like [`Client::entry`], for a text. Returns an empty text if there is none.
    pub fn entry_text(map: &OwnedFrame, name: &str) -> String {
        Client::entry(map, name).and_then(Resp2Frame::to_string).unwrap_or_default()
    }

    /// Returns the value of a field in a reply of lines `name:value`, for example of INFO.
    pub fn field(text: &str, name: &str) -> String {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or_default().trim().to_owned()
    }
}
