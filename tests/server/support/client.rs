//! A synchronous client. It sends commands and returns decoded replies, or their raw bytes.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use super::conversation::{encode_command, escape, split_line};
use super::reply::Reply;
use super::{Deadline, TIMEOUT, wait_until};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Resp2,
    Resp3,
}

enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

pub struct Client {
    socket: Socket,
    protocol: Protocol,
    received: Vec<u8>,
    /// Bytes at the start of `received` that were already returned.
    consumed: usize,
}

impl Client {
    pub fn connect(address: impl ToSocketAddrs) -> std::io::Result<Client> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Client::new(Socket::Tcp(stream)))
    }

    pub fn connect_unix(path: &Path) -> std::io::Result<Client> {
        Ok(Client::new(Socket::Unix(UnixStream::connect(path)?)))
    }

    fn new(socket: Socket) -> Client {
        Client { socket, protocol: Protocol::Resp2, received: Vec::new(), consumed: 0 }
    }

    /// Sends one command and waits for its reply.
    pub fn command<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> Reply {
        self.send(&encode_command(arguments));
        self.reply()
    }

    /// Sends one command and returns the bytes of its reply.
    pub fn command_bytes<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> Vec<u8> {
        self.send(&encode_command(arguments));
        self.reply_bytes().1
    }

    /// Sends one command and waits for its reply. Returns `None` if the server closes the connection instead.
    pub fn try_command<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> Option<Reply> {
        self.try_send(&encode_command(arguments)).ok()?;
        self.try_reply()
    }

    /// Runs a command line, with quotes as in redis-cli.
    pub fn run(&mut self, line: &str) -> Reply {
        self.command(&split_line(line))
    }

    /// Sends a command line and does not wait for the reply.
    pub fn send_line(&mut self, line: &str) {
        self.send(&encode_command(&split_line(line)));
    }

    /// Switches the protocol with HELLO and returns the reply.
    pub fn hello(&mut self, protocol: Protocol) -> Reply {
        self.send_line(if protocol == Protocol::Resp3 { "HELLO 3" } else { "HELLO 2" });
        self.protocol = protocol;
        self.reply()
    }

    /// Sets the protocol for the next replies, for tests that send HELLO themselves.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.try_send(bytes).unwrap_or_else(|error| panic!("sending {}: {error}", escape(bytes)));
    }

    pub fn try_send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match &mut self.socket {
            Socket::Tcp(stream) => stream.write_all(bytes),
            Socket::Unix(stream) => stream.write_all(bytes),
        }
    }

    /// Returns the next reply or push message.
    pub fn reply(&mut self) -> Reply {
        self.reply_bytes().0
    }

    /// Returns the next reply and its bytes.
    pub fn reply_bytes(&mut self) -> (Reply, Vec<u8>) {
        match self.reply_in_time() {
            Some(found) => found,
            None => panic!("no reply; received: {:?}", escape(&self.received[self.consumed..])),
        }
    }

    /// Returns the next reply, or `None` if the server closes the connection. Panics after [`TIMEOUT`].
    pub fn try_reply(&mut self) -> Option<Reply> {
        let mut deadline = Deadline::after(TIMEOUT);
        loop {
            if let Some((reply, _)) = self.take_reply() {
                return Some(reply);
            }
            match self.receive_before(&mut deadline) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => panic!("no reply, and the connection is still open"),
                ReceiveResult::Closed => return None,
            }
        }
    }

    /// Returns the next reply, or `None` after [`TIMEOUT`]. Panics if the server closes the connection.
    pub fn reply_in_time(&mut self) -> Option<(Reply, Vec<u8>)> {
        let mut deadline = Deadline::after(TIMEOUT);
        std::iter::from_fn(|| deadline.next_wait()).find_map(|wait| self.reply_within(wait))
    }

    /// Like [`Client::reply_in_time`], but waits at most `timeout`, even on a busy machine.
    pub fn reply_within(&mut self, timeout: Duration) -> Option<(Reply, Vec<u8>)> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(found) = self.take_reply() {
                return Some(found);
            }
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => return None,
                ReceiveResult::Closed => {
                    panic!("the server closed the connection; received: {:?}", escape(&self.received[self.consumed..]))
                }
            }
        }
    }

    /// Returns the next reply if all of it has arrived.
    fn take_reply(&mut self) -> Option<(Reply, Vec<u8>)> {
        let waiting = &self.received[self.consumed..];
        let (reply, length) = match self.protocol {
            Protocol::Resp2 => Reply::decode_resp2(waiting)?,
            Protocol::Resp3 => Reply::decode_resp3(waiting)?,
        };
        let bytes = waiting[..length].to_vec();
        self.consumed += length;
        if self.consumed == self.received.len() {
            self.received.clear();
            self.consumed = 0;
        }
        Some((reply, bytes))
    }

    /// Reads until the received bytes end with `end`, and returns them.
    pub fn read_raw_until(&mut self, end: &[u8]) -> Vec<u8> {
        let mut deadline = Deadline::after(TIMEOUT);
        while !self.received[self.consumed..].ends_with(end) {
            match self.receive_before(&mut deadline) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => panic!("only received {:?}", escape(&self.received[self.consumed..])),
                ReceiveResult::Closed => {
                    panic!("closed after {:?}", escape(&self.received[self.consumed..]))
                }
            }
        }
        let bytes = self.received.split_off(self.consumed);
        self.received.clear();
        self.consumed = 0;
        bytes
    }

    /// Waits for exactly `length` raw bytes.
    pub fn read_raw(&mut self, length: usize) -> Vec<u8> {
        let mut deadline = Deadline::after(TIMEOUT);
        while self.received.len() - self.consumed < length {
            match self.receive_before(&mut deadline) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => panic!("only received {:?}", escape(&self.received[self.consumed..])),
                ReceiveResult::Closed => {
                    panic!("closed after {:?}", escape(&self.received[self.consumed..]))
                }
            }
        }
        let bytes = self.received[self.consumed..self.consumed + length].to_vec();
        self.consumed += length;
        bytes
    }

    /// Reads until the server closes the connection, and returns the received bytes. Panics after [`TIMEOUT`].
    pub fn read_until_closed(&mut self) -> Vec<u8> {
        let mut deadline = Deadline::after(TIMEOUT);
        loop {
            match self.receive_before(&mut deadline) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => panic!("still open; received {:?}", escape(&self.received[self.consumed..])),
                ReceiveResult::Closed => return self.received.split_off(self.consumed),
            }
        }
    }

    /// Returns true if there are unread bytes. Does not wait.
    pub fn has_received(&mut self) -> bool {
        let Socket::Tcp(stream) = &self.socket else { panic!("has_received needs a TCP socket") };
        stream.set_nonblocking(true).expect("set_nonblocking");
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false).expect("set_nonblocking");
        self.consumed < self.received.len() || peeked.is_ok_and(|count| count > 0)
    }

    /// Returns true if the server has closed the connection. Discards all bytes that arrived before.
    pub fn is_closed(&mut self) -> bool {
        loop {
            match self.receive(Duration::from_millis(1)) {
                ReceiveResult::Data => {}
                ReceiveResult::TimedOut => return false,
                ReceiveResult::Closed => return true,
            }
        }
    }

    /// Asserts that no reply arrives during this time.
    pub fn expect_no_reply(&mut self, duration: Duration) {
        if let Some((reply, _)) = self.reply_within(duration) {
            panic!("expected no reply, received {reply:?}");
        }
    }

    /// Closes the sending side of the connection. The server still replies to what was sent.
    pub fn shutdown_write(&mut self) {
        let done = match &self.socket {
            Socket::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Socket::Unix(stream) => stream.shutdown(Shutdown::Write),
        };
        done.expect("shutdown");
    }

    /// Sets a timeout for sending, for tests in which the server stops reading.
    pub fn set_send_timeout(&mut self, timeout: Duration) {
        let done = match &self.socket {
            Socket::Tcp(stream) => stream.set_write_timeout(Some(timeout)),
            Socket::Unix(stream) => stream.set_write_timeout(Some(timeout)),
        };
        done.expect("set_write_timeout");
    }

    /// Returns the client id of this connection.
    pub fn id(&mut self) -> i64 {
        self.run("CLIENT ID").integer()
    }

    /// Returns the value of a field of INFO.
    pub fn info(&mut self, section: &str, field: &str) -> String {
        let reply = self.run(&format!("INFO {section}"));
        let found =
            reply.text().lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':').map(str::to_owned));
        found.unwrap_or_else(|| panic!("no {field} in INFO {section}: {reply:?}"))
    }

    /// Repeats the command until it returns the expected reply.
    pub fn wait_for(&mut self, line: &str, expected: &Reply) {
        wait_until(&format!("{line} => {expected:?}"), || self.run(line) == *expected);
    }

    fn receive_before(&mut self, deadline: &mut Deadline) -> ReceiveResult {
        loop {
            let wait = deadline.next_wait();
            match self.receive(wait.unwrap_or_default()) {
                ReceiveResult::TimedOut if wait.is_some() => {}
                result => return result,
            }
        }
    }

    fn receive(&mut self, timeout: Duration) -> ReceiveResult {
        let mut chunk = [0u8; 65536];
        let timeout = Some(timeout.max(Duration::from_millis(1)));
        let outcome = match &mut self.socket {
            Socket::Tcp(stream) => stream.set_read_timeout(timeout).and_then(|()| stream.read(&mut chunk)),
            Socket::Unix(stream) => stream.set_read_timeout(timeout).and_then(|()| stream.read(&mut chunk)),
        };
        match outcome {
            Ok(0) => ReceiveResult::Closed,
            Ok(length) => {
                if self.consumed > 0 && self.consumed * 2 > self.received.len() {
                    self.received.drain(..self.consumed);
                    self.consumed = 0;
                }
                self.received.extend_from_slice(&chunk[..length]);
                ReceiveResult::Data
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                ReceiveResult::TimedOut
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => ReceiveResult::Data,
            Err(_) => ReceiveResult::Closed,
        }
    }
}

enum ReceiveResult {
    Data,
    TimedOut,
    Closed,
}
