//! A connection to a server, for a few commands.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use super::{Credentials, NodeArguments};
use crate::resp::write_command;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Client {
    address: String,
    stream: TcpStream,
    received: Vec<u8>,
}

impl Client {
    pub fn connect(address: &str, credentials: &Credentials) -> Result<Client, String> {
        Client::connect_within(address, credentials, REPLY_TIMEOUT)
    }

    /// Like [`Client::connect`], with another time limit for each reply.
    pub fn connect_within(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Client, String> {
        let failed = |error: std::io::Error| format!("{address}: {error}");
        let resolved =
            address.to_socket_addrs().map_err(failed)?.next().ok_or(format!("{address}: no such address"))?;
        let stream = TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT).map_err(failed)?;
        stream.set_read_timeout(Some(timeout)).map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let mut client = Client { address: address.to_owned(), stream, received: Vec::new() };
        match (&credentials.user, &credentials.password) {
            (Some(user), Some(password)) => client.run(&["AUTH", user, password])?,
            (None, Some(password)) => client.run(&["AUTH", password])?,
            (_, None) => return Ok(client),
        };
        Ok(client)
    }

    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(host, _)| host)
    }

    /// Returns the IP address and the port of the server.
    pub fn peer(&self) -> Result<SocketAddr, String> {
        self.stream.peer_addr().map_err(|error| format!("{}: {error}", self.address))
    }

    pub fn to_node(node: &NodeArguments) -> Result<Client, String> {
        Client::connect(&node.node, &node.credentials)
    }

    /// Sends a command and returns its reply. An error reply is an `Err`.
    pub fn run(&mut self, command: &[impl AsRef<[u8]>]) -> Result<OwnedFrame, String> {
        let address = &self.address;
        let mut bytes = Vec::new();
        write_command(&mut bytes, command);
        self.stream.write_all(&bytes).map_err(|error| format!("{address}: {error}"))?;
        loop {
            if let Some((reply, length)) = decode(&self.received).map_err(|error| format!("{address}: {error}"))? {
                self.received.drain(..length);
                return match reply {
                    OwnedFrame::Error(error) => Err(format!("{address}: {error}")),
                    reply => Ok(reply),
                };
            }
            let mut chunk = [0; 16 * 1024];
            match self.stream.read(&mut chunk) {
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

    /// Returns the value of a field in a reply of lines `name:value`, for example of INFO.
    pub fn field(text: &str, name: &str) -> String {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or_default().trim().to_owned()
    }
}
