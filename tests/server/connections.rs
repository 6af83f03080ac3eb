//! Tests with many connections: 10,000 idle ones, many short ones, and many that send commands at the same time.

pub mod endings;
mod order;
mod reply_batches;
mod statistics;

use std::time::{Duration, Instant};

use crate::support::{Client, Reply, Server, Stopwatch, encode_command, raise_file_limit, wait_until};

#[test]
fn ten_thousand_idle_connections() {
    const COUNT: usize = 10_000;
    raise_file_limit(COUNT as u64 + 500);
    let server = Server::start_with(&["--maxclients", "10100"]);
    let mut client = server.client();
    client.run("SET key value");
    let before = server.resident_bytes();
    let mut idle: Vec<Client> = Vec::with_capacity(COUNT);
    for index in 0..COUNT {
        let mut connection = server.client();
        // Half of the connections send one command, the others none.
        if index % 2 == 0 {
            connection.send(b"PING\r\n");
        }
        idle.push(connection);
    }
    for connection in idle.iter_mut().step_by(2) {
        assert_eq!(connection.read_raw(7), b"+PONG\r\n");
    }
    let expected = (COUNT + 1).to_string();
    wait_until("INFO counts all connections", || client.info("clients", "connected_clients") == expected);
    let each = server.resident_bytes().saturating_sub(before) / COUNT as u64;
    println!("resident memory per idle connection: {each} bytes");
    assert!(each < 24_000, "an idle connection takes {each} bytes");
    // The idle connections do not slow down the client that sends commands.
    let mut watch = Stopwatch::start(&server);
    for _ in 0..2000 {
        assert_eq!(client.run("GET key"), Reply::bulk("value"));
    }
    let mean = watch.elapsed() / 2000;
    assert!(mean < Duration::from_millis(2), "a GET takes {mean:?} beside idle connections");
    assert_eq!(client.run("CLIENT LIST").text().lines().count(), COUNT + 1);
    // The idle connections still work. Then all of them are closed at once.
    for connection in idle.iter_mut().step_by(97) {
        assert_eq!(connection.run("ECHO still-here").text(), "still-here");
    }
    drop(idle);
    wait_until("all other connections are closed", || client.info("clients", "connected_clients") == "1");
}

#[test]
fn short_connections_leave_no_memory_behind() {
    let server = Server::start();
    let mut control = server.client();
    let round = |server: &Server| {
        for index in 0..1000 {
            let mut client = server.client();
            if index % 3 != 0 {
                assert!(client.run("INCR counter").integer() > 0);
            }
        }
    };
    round(&server);
    wait_until("all other connections are closed", || control.info("clients", "connected_clients") == "1");
    let before = server.resident_bytes();
    round(&server);
    round(&server);
    wait_until("all other connections are closed", || control.info("clients", "connected_clients") == "1");
    let grown = server.resident_bytes().saturating_sub(before);
    assert!(grown < 4 << 20, "after 2,000 connections the server uses {grown} bytes more");
    let received: i64 = control.info("stats", "total_connections_received").parse().expect("a number");
    assert!(received > 3000);
}

/// Many connections of all workers send pipelines at the same time. Each gets its own replies, and no increment is
/// lost.
#[test]
fn many_connections_with_pipelines() {
    const CONNECTIONS: usize = 200;
    const ROUNDS: usize = 20;
    let server = Server::start_with(&["--io-threads", "2"]);
    let mut clients: Vec<Client> = (0..CONNECTIONS).map(|_| server.client()).collect();
    for round in 0..ROUNDS {
        for (index, client) in clients.iter_mut().enumerate() {
            let mut requests = Vec::new();
            for command in [
                vec!["SET".to_owned(), format!("own:{index}"), format!("{index}-{round}")],
                vec!["INCR".to_owned(), "shared".to_owned()],
                vec!["APPEND".to_owned(), "log".to_owned(), "x".to_owned()],
                vec!["GET".to_owned(), format!("own:{index}")],
            ] {
                requests.extend(encode_command(&command));
            }
            client.send(&requests);
        }
        for (index, client) in clients.iter_mut().enumerate() {
            assert_eq!(client.reply(), Reply::ok());
            client.reply().integer();
            client.reply().integer();
            assert_eq!(client.reply(), Reply::bulk(&format!("{index}-{round}")));
        }
    }
    let total = (CONNECTIONS * ROUNDS) as i64;
    assert_eq!(clients[0].run("GET shared"), Reply::bulk(&total.to_string()));
    assert_eq!(clients[0].run("STRLEN log"), Reply::Integer(total));
}

#[test]
fn maxclients() {
    let server = Server::start_with(&["--maxclients", "5"]);
    // The start of the server used another connection, which may still be open.
    let mut admitted = vec![server.client()];
    wait_until("there is only one connection", || admitted[0].info("clients", "connected_clients") == "1");
    admitted.extend((0..4).map(|_| server.client()));
    let mut refused = server.client();
    assert_eq!(refused.read_until_closed(), b"-ERR max number of clients reached\r\n");
    assert_eq!(admitted[0].info("stats", "rejected_connections"), "1");
    assert_eq!(admitted[0].run("CONFIG SET maxclients 6"), Reply::ok());
    let mut sixth = server.client();
    assert_eq!(sixth.run("PING").text(), "PONG");
    drop(admitted.pop());
    wait_until("one connection is closed", || admitted[0].info("clients", "connected_clients") == "5");
    assert_eq!(server.client().run("PING").text(), "PONG");
}

#[test]
fn idle_clients_time_out() {
    let server = Server::start_with(&["--timeout", "1"]);
    let (mut idle, mut busy) = (server.client(), server.client());
    let started = Instant::now();
    idle.run("PING");
    wait_until("the idle connection is closed", || {
        busy.run("PING");
        idle.is_closed()
    });
    assert!(started.elapsed() >= Duration::from_millis(900), "closed after {:?}", started.elapsed());
    assert_eq!(busy.run("PING").text(), "PONG");
    // Without the timeout, idle connections stay open.
    assert_eq!(busy.run("CONFIG SET timeout 0"), Reply::ok());
    let mut idle = server.client();
    idle.expect_no_reply(Duration::from_millis(1500));
    assert_eq!(idle.run("PING").text(), "PONG");
}

#[test]
fn the_idle_timeout_does_not_close_subscribers() {
    let server = Server::start_with(&["--timeout", "1"]);
    let (mut subscriber, mut idle, mut client) = (server.client(), server.client(), server.client());
    subscriber.run("SUBSCRIBE news");
    idle.run("PING");
    wait_until("the idle client is closed", || client.info("clients", "connected_clients") != "3");
    assert_eq!(client.run("PUBLISH news text"), Reply::Integer(1));
}

#[test]
fn a_client_that_disconnects_during_wait_is_removed() {
    let server = Server::start();
    let (mut waiting, mut client) = (server.client(), server.client());
    waiting.send_line("WAIT 5 0");
    wait_until("the client waits", || client.info("clients", "blocked_clients") == "1");
    drop(waiting);
    wait_until("the client is removed", || client.info("clients", "connected_clients") == "1");
}

#[test]
fn the_idle_timeout_starts_again_after_a_blocked_command() {
    let server = Server::start_with(&["--timeout", "3"]);
    let mut client = server.client();
    client.run("BLPOP list 3.2");
    // The server checks for idle clients once a second.
    std::thread::sleep(Duration::from_millis(1300));
    assert_eq!(client.run("SET key value"), Reply::ok());
}

#[test]
fn a_monitor_has_the_output_limit_of_normal_clients() {
    let server = Server::start_with(&["--client-output-buffer-limit", "normal 1mb 0 0"]);
    let (mut monitor, mut client) = (server.client(), server.client());
    monitor.run("MONITOR");
    let command = [b"EXISTS".to_vec(), vec![b'x'; 100_000]];
    (0..300).for_each(|_| drop(client.command(&command)));
    wait_until("the monitor is closed", || client.info("clients", "connected_clients") == "1");
}

#[test]
fn the_command_of_a_client_that_disconnects_during_a_pause_does_not_run() {
    let server = Server::start();
    let (mut gone, mut patient, mut client) = (server.client(), server.client(), server.client());
    client.run("CLIENT PAUSE 3600000 WRITE");
    gone.send_line("INCR counter");
    patient.send_line("INCR counter");
    wait_until("the clients wait", || client.info("clients", "blocked_clients") == "2");
    patient.send_line("INCR counter");
    drop(gone);
    wait_until("the client is removed", || client.info("clients", "connected_clients") == "2");
    client.run("CLIENT UNPAUSE");
    assert_eq!((patient.reply(), patient.reply()), (Reply::Integer(1), Reply::Integer(2)));
}
