//! Tests of connections with TLS that end.

use std::io::Write;
use std::net::TcpStream;

use openssl::ssl::{SslConnector, SslMethod, SslStream, SslVerifyMode};

use super::certificates::{Certificates, TlsServer};
use crate::connections::endings::{assert_job_stays, long_pipeline, wait_for_clients};
use crate::support::{Program, Reply};

/// Returns a connection that the server has accepted.
fn connect(port: u16) -> SslStream<TcpStream> {
    let mut connector = SslConnector::builder(SslMethod::tls_client()).unwrap();
    connector.set_verify(SslVerifyMode::NONE);
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_nodelay(true).unwrap();
    let mut stream = connector.build().connect("node", socket).unwrap();
    stream.write_all(b"PING\r\n").unwrap();
    assert_eq!(stream.ssl_read(&mut [0; 16]).unwrap(), b"+PONG\r\n".len());
    stream
}

#[test]
fn a_client_that_closes_takes_no_job_but_its_pipeline_runs() {
    let made = Certificates::new();
    let TlsServer { server, port } = made.start(Program::Cairn, "--io-threads 1 --tls-auth-clients no");
    for keeps_socket in [true, false] {
        let (mut consumer, mut kept) = (connect(port), None);
        consumer.write_all(b"BLPOP jobs 0\r\n").unwrap();
        assert_job_stays(&server, || {
            consumer.shutdown().unwrap();
            kept = keeps_socket.then_some(consumer);
        });
        drop(kept);
    }
    let mut control = server.client();
    connect(port).write_all(&long_pipeline(&mut control)).unwrap();
    control.wait_for("GET counter", &Reply::bulk("20"));
    wait_for_clients(&mut control, "connected_clients", 1);
}

#[test]
fn a_consumer_with_unread_input_still_gets_its_job() {
    let made = Certificates::new();
    let TlsServer { server, port } = made.start(Program::Cairn, "--io-threads 1 --tls-auth-clients no");
    let (mut consumer, mut producer) = (connect(port), server.client());
    consumer.write_all(b"BLMOVE jobs taken LEFT LEFT 0\r\n").unwrap();
    wait_for_clients(&mut producer, "blocked_clients", 1);
    producer.send(b"DEBUG SLEEP 0.2\r\nRPUSH jobs job\r\n");
    consumer.write_all(b"INCR done\r\n").unwrap();
    let mut control = server.client();
    control.wait_for("GET done", &Reply::bulk("1"));
    assert_eq!(control.run("LLEN taken"), Reply::Integer(1));
}
