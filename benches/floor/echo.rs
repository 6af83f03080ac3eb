//! `cairn-echo`: a server that only does the system calls of a request. No server that uses epoll can need less CPU time.
//!
//! It answers each read with a value of 64 bytes, and PING with PONG. So it works only without pipelines. It ignores all
//! arguments except `--port`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

const LISTENER: Token = Token(usize::MAX);
const VALUE: &[u8] = b"$64\r\n0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\r\n";

/// Returns false if the connection has ended.
fn answer(stream: &mut TcpStream, buffer: &mut [u8]) -> bool {
    match stream.read(buffer) {
        Ok(0) => false,
        Ok(len) => stream.write_all(if buffer[..len].ends_with(b"PING\r\n") { b"+PONG\r\n" } else { VALUE }).is_ok(),
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}

fn main() -> io::Result<()> {
    let port = std::env::args().skip_while(|word| word != "--port").nth(1).and_then(|port| port.parse().ok());
    let port: u16 = port.ok_or_else(|| io::Error::other("usage: cairn-echo --port PORT"))?;
    let (mut poll, mut listener) = (Poll::new()?, TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?);
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let (mut events, mut buffer) = (Events::with_capacity(1024), [0; 4096]);
    let mut streams: Vec<Option<TcpStream>> = Vec::new();
    loop {
        poll.poll(&mut events, None)?;
        for token in events.iter().map(mio::event::Event::token) {
            if token != LISTENER {
                streams[token.0].take_if(|stream| !answer(stream, &mut buffer));
                continue;
            }
            while let Ok((mut stream, _)) = listener.accept() {
                stream.set_nodelay(true)?;
                poll.registry().register(&mut stream, Token(streams.len()), Interest::READABLE)?;
                streams.push(Some(stream));
            }
        }
    }
}
