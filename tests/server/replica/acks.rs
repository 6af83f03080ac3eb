//! Tests that replicas get a write before its client gets the reply, and of the directive `replica-acks`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, Reply, Server, Stopwatch, check, encode_command, wait_until};

/// Without this, a full sync with redis-server waits five seconds.
const NO_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

fn follow(replica: Server, primary: &Server) -> Server {
    check(&mut replica.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    wait_for_link(&mut replica.client());
    wait_until_in_sync(&mut primary.client(), &mut replica.client());
    replica
}

/// Returns a primary whose replies wait for one replica without a time limit.
fn start_primary() -> Server {
    Server::start_with(&[&NO_DELAY[..], &["--replica-acks", "1", "--replica-acks-timeout", "0"]].concat())
}

fn send(primary: &Server, lines: &str) -> Client {
    let mut client = primary.client();
    client
        .send(&lines.lines().flat_map(|line| encode_command(&line.split(' ').collect::<Vec<_>>())).collect::<Vec<_>>());
    client
}

fn wait_for_waiting(primary: &Server, count: usize) {
    let mut client = primary.client();
    wait_until("the replies wait", || client.info("replication", "clients_waiting_for_acks") == count.to_string());
}

#[track_caller]
fn assert_unknown(reply: Reply) {
    assert!(reply.error().starts_with("NOACKS The result is unknown"), "{reply:?}");
}

#[test]
fn a_killed_primary_has_sent_all_acknowledged_writes() {
    const WRITERS: usize = 4;
    let replica = Server::start();
    for _ in 0..3 {
        let mut primary = Server::start_with(&NO_DELAY);
        check(&mut replica.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
        wait_for_link(&mut replica.client());
        check(&mut primary.client(), "SET first 1\nWAIT 1 0");
        let total = AtomicUsize::new(0);
        let write = |mut client: Client, writer: usize| {
            let mut acknowledged = 0;
            while let Some(reply) = client.try_command(&["INCR", &writer.to_string()]) {
                acknowledged = reply.integer();
                total.fetch_add(1, Ordering::Relaxed);
            }
            acknowledged
        };
        let acknowledged = thread::scope(|scope| {
            let clients: [Client; WRITERS] = std::array::from_fn(|_| primary.client());
            let writers: Vec<_> =
                (0..).zip(clients).map(|(at, client)| scope.spawn(move || write(client, at))).collect();
            wait_until("the writers run", || total.load(Ordering::Relaxed) > 300);
            primary.kill();
            writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
        });
        let mut client = replica.client();
        wait_until("the link is down", || client.info("replication", "master_link_status") == "down");
        check(&mut client, "REPLICAOF NO ONE");
        for (writer, count) in acknowledged.into_iter().enumerate() {
            assert!(client.run(&format!("INCRBY {writer} 0")).integer() >= count);
        }
    }
}

#[test]
fn a_paused_replica_does_not_stop_writers_and_catches_up() {
    let primary = Server::start_with(&NO_DELAY);
    let replica = follow(Server::start(), &primary);
    replica.signal("STOP");
    let (mut client, value) = (primary.client(), "v".repeat(1 << 20));
    for number in 0..24 {
        assert_eq!(client.command(&["SET", &number.to_string(), &value]), Reply::ok());
    }
    replica.signal("CONT");
    assert_eq!(client.run("WAIT 1 0").integer(), 1);
    assert_eq!(replica.client().run("DBSIZE").integer(), 24);
    assert_eq!(client.info("stats", "sync_full"), "1");
}

#[test]
fn replies_that_show_an_unacknowledged_change_wait() {
    let primary = start_primary();
    let replica = follow(Server::start_redis(&[]), &primary);
    check(&mut primary.client(), "MSET changed old other 1");
    assert_eq!(replica.client().run("GET changed"), Reply::bulk("old"));
    let popper = send(&primary, "BLPOP list 0");
    wait_until("the client is blocked", || primary.client().info("clients", "blocked_clients") == "1");
    replica.signal("STOP");
    let writer = send(&primary, "SET changed new");
    wait_for_waiting(&primary, 1);
    let mut waiting = vec![(writer, Reply::ok())];
    for (line, reply) in [
        ("GET changed", Reply::bulk("new")),
        ("EVAL return(redis.call('get','changed')) 0", Reply::bulk("new")),
        ("KEYS changed", Reply::Array(vec![Reply::bulk("changed")])),
        ("RPUSH list item", Reply::Integer(1)),
    ] {
        waiting.push((send(&primary, line), reply));
    }
    waiting.push((popper, Reply::Array(vec![Reply::bulk("list"), Reply::bulk("item")])));
    wait_for_waiting(&primary, waiting.len());
    assert_eq!(primary.client().run("GET other"), Reply::bulk("1"));
    check(&mut primary.client(), "MULTI\nCONFIG SET maxmemory 0\nEXEC");
    // A client that leaves is forgotten.
    let leaving = send(&primary, "GET changed");
    wait_for_waiting(&primary, waiting.len() + 1);
    drop(leaving);
    wait_for_waiting(&primary, waiting.len());
    assert!(waiting.iter_mut().all(|(client, _)| !client.has_received()));
    replica.signal("CONT");
    for (mut client, reply) in waiting {
        assert_eq!(client.reply(), reply);
    }
}

#[test]
fn a_client_whose_replies_wait_leaves_the_queues_for_slots() {
    let primary = start_primary();
    let (replica, mut other) = (follow(Server::start(), &primary), primary.client());
    check(&mut other, "DEBUG SET-ACTIVE-EXPIRE 0\nGET other");
    replica.signal("STOP");
    let _writer = send(&primary, "SET changed new PX 1");
    wait_for_waiting(&primary, 1);
    thread::sleep(Duration::from_millis(5));
    // During a pause, expired keys are not deleted. RANDOMKEY then finds no live key, and reserves all slots to retry.
    check(&mut other, "CLIENT PAUSE 1000000 WRITE");
    let mut waiting = send(&primary, "GET changed\nRANDOMKEY");
    wait_for_waiting(&primary, 2);
    assert_eq!(other.run("GET other"), Reply::Null);
    replica.signal("CONT");
    assert_eq!([waiting.reply(), waiting.reply()], [Reply::Null, Reply::Null]);
}

#[test]
fn a_timeout_replaces_only_the_replies_that_wait() {
    let primary = start_primary();
    let replica = follow(Server::start(), &primary);
    check(&mut primary.client(), "SET other 1\nCONFIG SET replica-acks 2 replica-acks-timeout 50");
    let mut client = send(&primary, "PING\nINCR count\nGET other\nMULTI\nINCR count\nEXEC\nGET count\nECHO end");
    assert_eq!(client.reply().text(), "PONG");
    assert_unknown(client.reply());
    assert_eq!(
        [client.reply(), client.reply(), client.reply()].map(|reply| reply.text().to_owned()),
        ["1", "OK", "QUEUED"]
    );
    assert_unknown(client.reply());
    assert_unknown(client.reply());
    assert_eq!(client.reply(), Reply::bulk("end"));
    assert_eq!(client.info("errorstats", "errorstat_NOACKS"), "count=3");
    check(&mut client, "CONFIG SET replica-acks-timeout 0");
    let _second = follow(Server::start(), &primary);
    assert_eq!(client.run("INCR count").integer(), 3);
    assert_eq!(replica.client().run("GET count"), Reply::bulk("3"));
}

#[test]
fn a_long_pipeline_waits_only_once() {
    // One timeout for each request would take two minutes.
    const REQUESTS: usize = 400;
    let primary = Server::start_with(&["--replica-acks", "1", "--replica-acks-timeout", "300"]);
    let mut stopwatch = Stopwatch::start(&primary);
    let mut client = send(&primary, &format!("SET key {}\n", "v".repeat(20_000)).repeat(REQUESTS));
    (0..REQUESTS).for_each(|_| assert_unknown(client.reply()));
    assert!(stopwatch.elapsed() < Duration::from_secs(30));
}

#[test]
fn a_wait_ends_with_the_first_replica_with_the_directive_or_with_the_role() {
    let primary = start_primary();
    let mut client = send(&primary, "SET key 1");
    wait_for_waiting(&primary, 1);
    let mut replica = follow(Server::start(), &primary);
    assert_eq!(client.reply(), Reply::ok());
    replica.kill();
    assert_eq!(client.run("GET key"), Reply::bulk("1"));

    client.send_line("SET key 2");
    wait_for_waiting(&primary, 1);
    check(&mut primary.client(), "CONFIG SET replica-acks 0");
    assert_eq!(client.reply(), Reply::ok());

    check(&mut client, "CONFIG SET replica-acks 1");
    client.send_line("SET key 3");
    wait_for_waiting(&primary, 1);
    check(&mut primary.client(), &format!("REPLICAOF 127.0.0.1 {}", replica.port()));
    assert_unknown(client.reply());
    assert_eq!(client.run("GET key"), Reply::bulk("3"), "reads of a replica do not wait");

    check(&mut client, "REPLICAOF NO ONE\nCONFIG SET replica-acks-timeout 10");
    assert_unknown(client.run("GET key"));
}
