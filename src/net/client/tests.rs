//! The client against a socket that sends fixed bytes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use super::ClientError::{NotSent, ResultUnknown};
use super::*;
use crate::resp::{Reply, ReplyLimits};

/// Returns a connection, and its other end, which has sent `replies`.
fn connect(replies: &[u8]) -> (Connection, TcpStream) {
    let (listener, timeout) = (TcpListener::bind("127.0.0.1:0").unwrap(), Duration::from_secs(60));
    let (port, dialer) = (listener.local_addr().unwrap().port(), Dialer { timeout, ..Dialer::default() });
    let stream = start(async move { dialer.dial("127.0.0.1", port).await.map_err(ClientError::not_connected) });
    let (mut server, _) = listener.accept().unwrap();
    server.write_all(replies).unwrap();
    (Connection::new(block_on(stream).unwrap(), timeout), server)
}

#[test]
fn an_error_tells_whether_the_command_may_have_run() {
    let (mut connection, _server) = connect(b"-WRONGPASS no\r\n$5\r\nab");
    let login = block_on(connection.log_in(None, b"secret"));
    assert!(matches!(login, Err(NotSent(Fault::Refused(text))) if text == "WRONGPASS no"));
    connection.timeout = Duration::from_millis(10);
    let reply = block_on(connection.call(&["GET", "key"], ReplyLimits::LINE));
    assert!(matches!(reply, Err(ResultUnknown(fault)) if fault.is_timeout()));
}

#[test]
fn a_caller_takes_over_the_bytes_after_the_replies() {
    let (mut connection, mut server) = connect(b":1\r\n\n$EOF:mark\r\nfirst");
    assert_eq!(block_on(connection.read_reply(ReplyLimits::LINE)).unwrap(), Reply::Integer(1));
    assert_eq!([(); 2].map(|()| block_on(connection.read_line()).unwrap()), [&b""[..], b"$EOF:mark"]);
    let ((stream, unused), mut rest) = (connection.take_over_blocking().unwrap(), [0; 12]);
    server.write_all(b" second").unwrap();
    unused.chain(stream).read_exact(&mut rest).unwrap();
    assert_eq!(&rest, b"first second");
}
