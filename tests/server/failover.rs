//! The command FAILOVER, between Cairn and redis-server, while a client writes.

use std::thread;

use crate::replication::wait_for_link;
use crate::support::{Reply, Server, wait_until};

const OPTIONS: &[&str] = &["--repl-diskless-sync-delay", "0"];
const WRITES_MIN: i64 = 100;

/// Makes `successor` the new primary. It must have every acknowledged write, and no full sync is needed.
fn test_failover(primary: &Server, successor: &Server) {
    let (mut old, mut new) = (primary.client(), successor.client());
    assert_eq!(new.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
    wait_for_link(&mut new);
    let acknowledged = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut client = primary.client();
            (0..).take_while(|number| client.run(&format!("SET key{number} value")) == Reply::ok()).count()
        });
        wait_until("the client writes", || matches!(old.run("DBSIZE"), Reply::Integer(count) if count > WRITES_MIN));
        assert_eq!(old.run("FAILOVER"), Reply::ok());
        wait_until("the replica is the primary", || new.info("replication", "role") == "master");
        writer.join().expect("the writer ends")
    });
    assert_eq!(new.run("DBSIZE"), Reply::Integer(acknowledged as i64));
    wait_until("the old primary is a replica", || old.info("replication", "role") == "slave");
    wait_for_link(&mut old);
    assert_eq!(old.info("replication", "master_failover_state"), "no-failover");
    assert_eq!((new.info("stats", "sync_full"), new.info("stats", "sync_partial_ok")), ("0".into(), "1".into()));
    assert_eq!(new.run("SET after failover"), Reply::ok());
    old.wait_for("GET after", &Reply::bulk("failover"));
}

#[test]
fn cairn_hands_over_to_cairn_and_back() {
    let servers = [Server::start_with(OPTIONS), Server::start_with(OPTIONS)];
    test_failover(&servers[0], &servers[1]);
    let (mut first, mut second) = (servers[0].client(), servers[1].client());
    assert_eq!(second.run(&format!("FAILOVER TO 127.0.0.1 {}", servers[0].port())), Reply::ok());
    wait_until("the first server is the primary again", || first.info("replication", "role") == "master");
    wait_for_link(&mut second);
    assert_eq!(first.info("stats", "sync_full"), "1", "only the first sync was complete");
}

#[test]
fn cairn_hands_over_to_redis() {
    test_failover(&Server::start_with(OPTIONS), &Server::start_redis(OPTIONS));
}

#[test]
fn redis_hands_over_to_cairn() {
    test_failover(&Server::start_redis(OPTIONS), &Server::start_with(OPTIONS));
}

#[test]
fn writes_continue_after_a_failover_that_cannot_succeed() {
    let (primary, replica) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let (mut client, mut follower) = (primary.client(), replica.client());
    assert_eq!(follower.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
    wait_for_link(&mut follower);
    replica.signal("STOP");
    assert_eq!(client.run("SET key value"), Reply::ok());
    let state =
        |expected| wait_until(expected, || primary.client().info("replication", "master_failover_state") == expected);
    assert_eq!(client.run("FAILOVER TIMEOUT 100"), Reply::ok());
    state("no-failover");
    assert_eq!(client.run("SET key again"), Reply::ok());
    assert_eq!(client.run("FAILOVER"), Reply::ok());
    state("waiting-for-sync");
    assert_eq!(client.run("FAILOVER ABORT"), Reply::ok());
    assert_eq!(client.run("SET key last"), Reply::ok());
    replica.signal("CONT");
    follower.wait_for("GET key", &Reply::bulk("last"));
}
