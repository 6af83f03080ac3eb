//! Tests of connections that end, and of the limits of each kind of connection.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use socket2::SockRef;

use crate::atomic_moves::move_slots;
use crate::replication::wait_for_link;
use crate::support::{Client, DataDirectory, Program, Reply, Server, check, encode_command, start_cluster, wait_until};

pub fn wait_for_clients(control: &mut Client, field: &str, count: usize) {
    wait_until(&format!("{field} is {count}"), || control.info("clients", field) == count.to_string());
}

/// Calls `end_consumer` and then pushes a job, while the only worker is busy. So the worker sees the job first.
pub fn assert_job_stays(server: &Server, end_consumer: impl FnOnce()) {
    let (mut sleeper, mut producer) = (server.client(), server.client());
    wait_for_clients(&mut producer, "blocked_clients", 1);
    sleeper.send_line("DEBUG SLEEP 0.15");
    std::thread::sleep(Duration::from_millis(20));
    producer.send(b"RPUSH jobs ");
    end_consumer();
    producer.send(b"job\r\n");
    assert_eq!([producer.reply(), sleeper.reply()], [Reply::Integer(1), Reply::ok()]);
    wait_for_clients(&mut producer, "blocked_clients", 0);
    check(&mut producer, r#"LPOP jobs => "job""#);
}

fn connect(server: &Server, requests: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
    socket.write_all(requests).unwrap();
    socket
}

fn reset(socket: TcpStream) {
    SockRef::from(&socket).set_linger(Some(Duration::ZERO)).unwrap();
}

#[test]
fn a_consumer_that_has_ended_takes_no_job() {
    let server = Server::start_with(&["--io-threads", "1"]);
    let close_after_request = |mut socket: TcpStream| socket.write_all(b"QUIT\r\n").unwrap();
    for end in [drop as fn(TcpStream), reset, close_after_request] {
        let consumer = connect(&server, b"BLMOVE jobs taken LEFT LEFT 0\r\n");
        assert_job_stays(&server, || end(consumer));
    }
}

#[test]
fn a_killed_client_takes_no_job_and_no_message() {
    let server = Server::start_with(&["--io-threads", "1"]);
    let (mut consumer, mut subscriber, mut control) = (server.client(), server.client(), server.client());
    consumer.send_line("BLPOP jobs 0");
    subscriber.run("SUBSCRIBE news");
    wait_for_clients(&mut control, "blocked_clients", 1);
    check(&mut control, "MULTI\nCLIENT KILL USER default\nPUBLISH news text\nRPUSH jobs job\nEXEC => [:2 :0 :1]");
    check(&mut control, "LLEN jobs => :1");
    assert!(consumer.read_until_closed().is_empty() && subscriber.read_until_closed().is_empty());
}

#[test]
fn a_job_that_was_taken_before_the_kill_is_sent() {
    let server = Server::start_with(&["--io-threads", "1"]);
    let (mut consumer, mut control) = (server.client(), server.client());
    consumer.send_line("BLMOVE jobs taken LEFT LEFT 0");
    wait_for_clients(&mut control, "blocked_clients", 1);
    control.send(b"RPUSH jobs job\r\nCLIENT KILL USER default\r\n");
    assert_eq!(consumer.read_until_closed(), b"$3\r\njob\r\n");
}

/// Returns a pipeline that needs several reads and writes, and increments `counter` 20 times.
pub fn long_pipeline(control: &mut Client) -> Vec<u8> {
    control.command(&["SET", "page", &"x".repeat(300_000)]);
    control.run("DEL counter");
    let (read, filler) = (encode_command(&["GET", "page"]), encode_command(&["ECHO", &"x".repeat(1000)]));
    [read, filler, encode_command(&["INCR", "counter"])].concat().repeat(20)
}

#[test]
fn a_pipeline_runs_whole_if_its_client_closes_without_reading() {
    for workers in ["1", "2"] {
        let server = Server::start_with(&["--io-threads", workers]);
        let mut control = server.client();
        for end in [drop as fn(TcpStream), reset] {
            end(connect(&server, &long_pipeline(&mut control)));
            control.wait_for("GET counter", &Reply::bulk("20"));
            wait_for_clients(&mut control, "connected_clients", 1);
        }
    }
}

#[test]
fn a_closed_pipeline_does_not_wait_for_replicas_without_end() {
    let server = Server::start_with(&["--replica-acks-timeout", "0"]);
    let replica = start_replica(&server);
    let mut control = server.client();
    let pipeline = long_pipeline(&mut control);
    check(&mut control, "CONFIG SET replica-acks 1");
    replica.signal("STOP");
    drop(connect(&server, &pipeline));
    wait_until("all requests have run", || control.run("INFO commandstats").text().contains("cmdstat_incr:calls=20,"));
    wait_for_clients(&mut control, "connected_clients", 1);
}

pub fn start_replica(primary: &Server) -> Server {
    check(&mut primary.client(), "CONFIG SET repl-diskless-sync-delay 0");
    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_for_link(&mut replica.client());
    replica
}

#[test]
fn the_limits_of_clients_do_not_end_a_move() {
    let nodes = start_cluster("cc", 2);
    let (mut source, mut target) = (nodes[0].server.client(), nodes[1].server.client());
    source.command(&["RPUSH", "{bar}list", &"x".repeat(3 << 20)]);
    check(&mut target, "CONFIG SET maxmemory-clients 1mb client-query-buffer-limit 1mb");
    check(&mut source, "CONFIG SET rdbcompression no");
    move_slots(&nodes[0], &nodes[1]);
    target.wait_for("LLEN {bar}list", &Reply::Integer(1));
    assert_eq!(target.info("stats", "evicted_clients"), "0");
}

#[test]
fn pauses_and_kills_of_users_leave_the_links_of_replication_alone() {
    let primary = Server::start();
    let replica = start_replica(&primary);
    check(&mut replica.client(), "CLIENT KILL USER default TYPE master => :0");
    // WAIT runs before the pause, and the acknowledgement arrives during it.
    let (mut writer, mut control) = (primary.client(), primary.client());
    replica.signal("STOP");
    check(&mut writer, "SET key value");
    writer.send_line("WAIT 1 0");
    wait_for_clients(&mut control, "blocked_clients", 1);
    check(&mut control, "CLIENT PAUSE 3600000 ALL");
    replica.signal("CONT");
    assert_eq!(writer.reply(), Reply::Integer(1));
}

#[test]
fn acl_load_closes_only_clients_that_have_lost_their_user_or_a_channel() {
    let directory = DataDirectory::new();
    let file = directory.path("users.acl");
    let write_users = |text: &str| std::fs::write(&file, text.replace(',', " on nopass ~* +@all\n")).unwrap();
    write_users("user default &*,user gone,user shop &news &sport,");
    let server = Server::start_program_on(Program::Cairn, &directory, &["--aclfile", file.to_str().unwrap()]);
    let log_in = |user: &str, line: &str| {
        let mut client = server.client();
        check(&mut client, &format!("AUTH {user} any\n{line}"));
        client
    };
    let lost = [log_in("gone", "PING"), log_in("shop", "SUBSCRIBE sport"), log_in("default", "PSUBSCRIBE *")];
    let (mut subscriber, mut consumer) = (log_in("shop", "SUBSCRIBE news"), log_in("shop", "PING"));
    let mut loader = log_in("shop", "PING");
    consumer.send_line("BLPOP jobs 0");
    wait_for_clients(&mut loader, "blocked_clients", 1);
    write_users("user default resetchannels,user new,user shop &news,");
    check(
        &mut loader,
        r#"
        ACL LOAD           => +OK
        ACL WHOAMI         => "shop"
        PUBLISH sport text => contains "NOPERM"
        PUBLISH news text  => :1
        RPUSH jobs job     => :1
        "#,
    );
    assert_eq!([subscriber.reply().items()[2].text(), consumer.reply().items()[1].text()], ["text", "job"]);
    lost.into_iter().for_each(|mut client| assert!(client.read_until_closed().is_empty()));
}
