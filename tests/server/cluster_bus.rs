//! Published messages on the cluster bus: their format, their order, and the limits of the queues.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::{Client, Node, Reply, check, start_cluster, start_cluster_with, wait_until};

const KEY_COUNT: i64 = 100;
const MEMORY_LIMIT: [&str; 4] = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"];

fn cluster_count(node: &Node, field: &str) -> u64 {
    let info = node.run("CLUSTER INFO");
    let value = info.text().lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.map_or(0, |value| value.parse().expect("a number"))
}

fn dropped(node: &Node) -> u64 {
    cluster_count(node, "total_cluster_published_messages_dropped")
}

fn received(node: &Node) -> u64 {
    cluster_count(node, "cluster_stats_messages_publish_received")
}

fn fill(node: &Node) -> Client {
    let mut client = node.server.client();
    (0..KEY_COUNT).for_each(|number| assert_eq!(client.run(&format!("SET {{bar}}{number} value")), Reply::ok()));
    client
}

/// Forwards the connections of other nodes to the bus port of a node. Returns the number of bytes that they send.
fn count_bytes_to(node: &Node) -> Arc<AtomicU64> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (own_port, total) = (listener.local_addr().expect("an address").port(), Arc::new(AtomicU64::new(0)));
    let bus_port: u16 = node.run("CONFIG GET cluster-port").items()[1].text().parse().expect("a port");
    let copy = |mut from: TcpStream, mut to: TcpStream, total: Arc<AtomicU64>| {
        std::thread::spawn(move || {
            let mut buffer = [0; 1 << 16];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                total.fetch_add(count as u64, Ordering::Relaxed);
                let Ok(()) = to.write_all(&buffer[..count]) else { break };
            }
        })
    };
    let counted = total.clone();
    // The cluster has one other node.
    std::thread::spawn(move || {
        let (outer, _) = listener.accept().expect("a connection");
        let inner = TcpStream::connect(("127.0.0.1", bus_port)).expect("the bus port");
        copy(inner.try_clone().expect("a socket"), outer.try_clone().expect("a socket"), Arc::default());
        copy(outer, inner, counted);
    });
    assert_eq!(node.run(&format!("CONFIG SET cluster-announce-bus-port {own_port}")), Reply::ok());
    wait_until("the other node uses the new port", || total.load(Ordering::Relaxed) > 0);
    total
}

#[test]
fn cairn_and_valkey_get_light_headers_and_redis_full_ones() {
    const COUNT: u64 = 500;
    let test = |kinds: &str, is_light: bool| {
        let nodes = start_cluster(kinds, 2);
        let total = count_bytes_to(&nodes[1]);
        let (mut publisher, mut subscriber) = (nodes[0].server.client(), nodes[1].server.client());
        let mut bytes_of_burst = |subscriber: &mut Client, count: u64| {
            let before = total.load(Ordering::Relaxed);
            (0..count).for_each(|number| publisher.send_line(&format!("PUBLISH news {number}")));
            for number in 0..count {
                assert_eq!(publisher.reply(), Reply::Integer(0));
                assert_eq!(subscriber.reply().items()[2], Reply::bulk(&number.to_string()), "{kinds}");
            }
            total.load(Ordering::Relaxed) - before
        };
        subscriber.run("SUBSCRIBE news");
        // A new connection begins with full headers.
        wait_until("the header has changed", || (bytes_of_burst(&mut subscriber, 1) < 2000) == is_light);
        let bytes = bytes_of_burst(&mut subscriber, COUNT) / COUNT;
        assert!(if is_light { bytes < 100 } else { bytes > 2256 }, "{kinds}: {bytes} bytes for each message");
        let long = "x".repeat(3 << 20);
        nodes[0].server.client().command(&["PUBLISH", "news", &long]);
        assert!(subscriber.reply().items()[2] == Reply::bulk(&long), "{kinds}");
    };
    std::thread::scope(|scope| {
        for (kinds, is_light) in [("cc", true), ("cv", true), ("vc", true), ("cr", false), ("rc", false)] {
            scope.spawn(move || test(kinds, is_light));
        }
    });
}

#[test]
fn publishers_wait_for_a_slow_node_and_nothing_is_lost() {
    let nodes = start_cluster_with("cc", 2, &MEMORY_LIMIT);
    let (node, slow, mut client) = (&nodes[0], &nodes[1], fill(&nodes[0]));
    let script = "for i = 1, 500 do redis.call('PUBLISH', 'news', ARGV[1]) end return 0";
    let message = "x".repeat(100_000);
    for (round, command, repeats) in
        [(1, &["PUBLISH", "news", &message][..], 500), (2, &["EVAL", script, "0", &message], 1)]
    {
        let mut publisher = node.server.client();
        slow.server.signal("STOP");
        std::thread::scope(|scope| {
            scope.spawn(|| (0..repeats).for_each(|_| assert_eq!(publisher.command(command), Reply::Integer(0))));
            if repeats > 1 {
                wait_until("the publisher waits", || client.info("clients", "blocked_clients") == "1");
                assert_eq!(client.run("SET {bar}0 other"), Reply::ok());
            }
            slow.server.signal("CONT");
        });
        wait_until("all messages have arrived", || received(slow) == 500 * round);
    }
    assert_eq!((client.run("DBSIZE"), dropped(node)), (Reply::Integer(KEY_COUNT), 0));
}

#[test]
fn a_stopped_node_costs_bounded_memory_and_its_missed_messages_are_counted() {
    const COUNT: u64 = 600;
    let nodes = start_cluster_with("ccc", 3, &MEMORY_LIMIT);
    let (node, working, stopped, mut client) = (&nodes[0], &nodes[1], &nodes[2], fill(&nodes[0]));
    stopped.server.signal("STOP");
    let message = "x".repeat(100_000);
    (0..COUNT).for_each(|_| assert_eq!(client.command(&["PUBLISH", "news", &message]), Reply::Integer(0)));
    wait_until("the working node has all messages", || received(working) == COUNT);
    let queued: u64 = client.info("memory", "mem_cluster_links").parse().expect("a number");
    assert!((15 << 20..20 << 20).contains(&queued), "{queued}");
    check(&mut client, &format!("SET {{bar}}0 other => +OK\nDBSIZE => :{KEY_COUNT}"));
    assert!(node.server.log().contains("misses published messages"));
    stopped.server.signal("CONT");
    wait_until("each message has arrived or is counted", || received(stopped) + dropped(node) == COUNT);
    assert!(dropped(node) > 0);
}
