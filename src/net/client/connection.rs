//! A connection to a server. It belongs to the runtime that has opened it.
//!
//! Sending and reading are separate steps, so a caller can send many commands before it reads their replies.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::ClientError::{self, NotSent, ResultUnknown};
use super::{Dialer, Fault, within};
use crate::engine::Engine;
use crate::resp::reply_parser::{ParseError, ReplyParser};
use crate::resp::{Reply, ReplyLimits, encode_command};
use crate::tls::{self, AsyncStream, BlockingStream};

const BUFFER_BYTES: usize = 16 << 10;

pub struct Connection {
    stream: BufReader<AsyncStream>,
    /// Longest time without progress while the connection sends or reads.
    pub timeout: Duration,
}

impl Connection {
    pub fn new(stream: AsyncStream, timeout: Duration) -> Connection {
        Connection { stream: BufReader::with_capacity(BUFFER_BYTES, stream), timeout }
    }

    /// Connects with [`Dialer::of_server`].
    pub async fn open(
        engine: &Engine,
        (host, port): (&str, u16),
        has_tls: bool,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let dialer = Dialer::of_server(engine, has_tls, timeout).map_err(ClientError::not_connected)?;
        Ok(Connection::new(dialer.dial(host, port).await.map_err(ClientError::not_connected)?, timeout))
    }

    /// Sends AUTH. Without `user`, logs in as the default user.
    pub async fn log_in(&mut self, user: Option<&[u8]>, password: &[u8]) -> Result<(), ClientError> {
        let words: Vec<&[u8]> = [Some(&b"AUTH"[..]), user, Some(password)].into_iter().flatten().collect();
        match self.call(&words, ReplyLimits::LINE).await.map_err(|error| NotSent(error.into()))? {
            Reply::Status(_) => Ok(()),
            reply => Err(NotSent(Fault::unexpected(&reply))),
        }
    }

    /// Sends a command and returns its reply, which may be an error reply.
    pub async fn call(&mut self, words: &[impl AsRef<[u8]>], limits: ReplyLimits) -> Result<Reply, ClientError> {
        self.send(&encode_command(words)).await?;
        self.read_reply(limits).await
    }

    /// Sends encoded commands.
    pub async fn send(&mut self, mut bytes: &[u8]) -> Result<(), ClientError> {
        while !bytes.is_empty() {
            let written = within(self.timeout, "the server takes no more bytes", self.stream.write(bytes)).await;
            bytes = &bytes[written.flatten().map_err(|error| ResultUnknown(Fault::Write(error)))?..];
        }
        Ok(())
    }

    pub async fn read_reply(&mut self, limits: ReplyLimits) -> Result<Reply, ClientError> {
        self.read_with(&mut ReplyParser::new(limits), self.timeout).await
    }

    /// Reads a reply with another timeout. If this fails or is cancelled, `parser` has the part that has arrived.
    pub async fn read_with(&mut self, parser: &mut ReplyParser, timeout: Duration) -> Result<Reply, ClientError> {
        loop {
            let mut rest = self.stream.buffer();
            let parsed = parser.parse(&mut rest).map_err(|error| match error {
                ParseError::TooLarge => Fault::TooLarge,
                ParseError::Invalid if tls::is_alert(rest) => Fault::ExpectsTls,
                ParseError::Invalid if rest.starts_with(b"HTTP/") => Fault::ExpectsHttp,
                ParseError::Invalid => Fault::Invalid,
            });
            self.stream.consume(self.stream.buffer().len() - rest.len());
            match parsed.map_err(ResultUnknown)? {
                Some(reply) => return Ok(reply),
                None => self.fill_buffer(timeout).await?,
            };
        }
    }

    /// Returns a line without its end. Replication needs this, because it has lines that are no replies.
    pub async fn read_line(&mut self) -> Result<Vec<u8>, ClientError> {
        let mut line = Vec::new();
        while line.pop_if(|last| *last == b'\n').is_none() {
            let bytes = self.peek().await?;
            let count = memchr::memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1);
            line.extend_from_slice(&bytes[..count]);
            self.consume(count);
            if tls::is_alert(&line) {
                return Err(ResultUnknown(Fault::ExpectsTls));
            } else if line.len() as u64 > ReplyLimits::LINE.bytes {
                return Err(ResultUnknown(Fault::TooLarge));
            }
        }
        line.pop_if(|last| *last == b'\r');
        Ok(line)
    }

    /// Returns at least one of the next bytes. They stay until [`Connection::consume`].
    pub async fn peek(&mut self) -> Result<&[u8], ClientError> {
        self.fill_buffer(self.timeout).await
    }

    pub fn consume(&mut self, count: usize) {
        self.stream.consume(count);
    }

    async fn fill_buffer(&mut self, timeout: Duration) -> Result<&[u8], ClientError> {
        match within(timeout, "the server does not answer", self.stream.fill_buf()).await.flatten() {
            Ok([]) => Err(ResultUnknown(Fault::Closed)),
            filled => filled.map_err(|error| ResultUnknown(Fault::Read(error))),
        }
    }

    /// Use the stream only for options and addresses.
    pub fn stream(&self) -> &AsyncStream {
        self.stream.get_ref()
    }

    /// Returns the socket, and the bytes that were read from it but are not used yet. The socket is non-blocking, and
    /// belongs to no runtime.
    pub fn take_over(self) -> io::Result<(BlockingStream, Vec<u8>)> {
        let unused = self.stream.buffer().to_vec();
        Ok((self.stream.into_inner().into_blocking()?, unused))
    }

    /// Like [`Connection::take_over`], but reads and writes block for up to the timeout of this connection.
    pub fn take_over_blocking(self) -> io::Result<(BlockingStream, Vec<u8>)> {
        let (timeout, (stream, unused)) = (Some(self.timeout), self.take_over()?);
        let socket = &stream.socket;
        socket.set_nonblocking(false).and(socket.set_read_timeout(timeout)).and(socket.set_write_timeout(timeout))?;
        Ok((stream, unused))
    }
}
