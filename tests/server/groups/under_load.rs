//! Clients of all `standalone-port`s write and read while nodes are killed, stopped and cut off. No write is lost or runs
//! twice, and no read shows an old value.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::{primary_of, start_group, wait_for_replicas};
use crate::support::{Client, Counters, Load, Network, Node, Reply, SetOnDrop, start_cluster_in, wait_until};

/// Runs `faults` while clients add numbers to a list. Its argument waits until each client has got more replies.
fn check_writes(nodes: &mut [Node], load: Load, faults: impl FnOnce(&mut [Node], &dyn Fn())) {
    let ports: Vec<u16> = nodes.iter().map(|node| node.standalone_port).collect();
    let (next, acknowledged, is_over) = (AtomicUsize::new(0), Mutex::new(BTreeSet::new()), AtomicBool::new(false));
    let push = |port: u16| {
        let mut client = Client::connect(("127.0.0.1", port)).ok()?;
        while !is_over.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed).to_string();
            client.try_command(&["RPUSH", "numbers", &number]).filter(|reply| !reply.is_error())?;
            acknowledged.lock().unwrap().insert(number);
            std::thread::sleep(Duration::from_millis(2));
        }
        Some(())
    };
    Counters::run(load, |counters| {
        std::thread::scope(|scope| {
            let _end = SetOnDrop(&is_over);
            for port in &ports {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) && push(*port).is_none() {
                        std::thread::sleep(Duration::from_millis(10));
                    }
                });
            }
            counters.wait_for_writes(&ports, 10);
            faults(nodes, &|| counters.wait_for_writes(&ports, 10));
        });
    });
    let reply = nodes[0].standalone().run("LRANGE numbers 0 -1");
    let stored: BTreeSet<String> = reply.items().iter().map(|number| number.text().to_owned()).collect();
    assert_eq!(stored.len(), reply.items().len(), "a write has run twice");
    assert_eq!(acknowledged.into_inner().unwrap().difference(&stored).next(), None, "a write is lost");
}

fn wait_for_links(nodes: &[Node]) {
    let has_replicas = |node: &Node| node.run("CLUSTER INFO").text().contains("cluster_my_current_replicas:2");
    wait_until("both replicas can take over", || nodes.iter().all(Node::is_ok) && nodes.iter().any(has_replicas));
}

fn end_primaries(replica_acks: &str, kills: usize, stops: usize) {
    let mut nodes = start_group("ggg", &["--replica-acks", replica_acks]);
    let load = if replica_acks == "0" { Load::WritesAndUnheldReads } else { Load::WritesAndReads };
    check_writes(&mut nodes, load, |nodes, wait_for_writes| {
        for round in 0..kills + stops {
            wait_for_links(nodes);
            let primary = primary_of(nodes);
            if round < kills {
                nodes[primary].server.kill()
            } else {
                nodes[primary].server.terminate()
            }
            wait_for_writes();
            nodes[primary].restart();
        }
    });
    wait_for_replicas(&nodes);
}

#[test]
fn a_few_kills_and_stops_lose_nothing() {
    ["0", "1"].into_iter().for_each(|replica_acks| end_primaries(replica_acks, 2, 1));
}

#[test]
#[ignore = "takes minutes; `make groups` runs it"]
fn many_kills_and_stops_lose_nothing() {
    ["0", "1"].into_iter().for_each(|replica_acks| end_primaries(replica_acks, 100, 20));
}

#[test]
#[ignore = "takes minutes; `make groups` runs it"]
fn partitions_with_replica_acks_lose_nothing() {
    Network::run(|network| {
        let mut nodes = start_cluster_in(network, "ggg", 1, &["--replica-acks", "1", "--cluster-node-timeout", "1500"]);
        check_writes(&mut nodes, Load::WritesAndReads, |nodes, wait_for_writes| {
            for round in 0..50 {
                let has_replicas =
                    |node: &Node| node.run("CLUSTER INFO").text().contains("cluster_my_in_sync_replicas:2");
                wait_until("both replicas are in sync", || {
                    nodes.iter().all(Node::is_ok) && nodes.iter().any(has_replicas)
                });
                let primary = primary_of(nodes);
                let (alone, others) = ([primary], [(primary + 1) % 3, (primary + 2) % 3]);
                let cuts = match round % 5 {
                    0 | 1 => vec![network.cut(&alone, &others), network.cut(&others, &alone)],
                    2 => vec![network.cut(&alone, &others)],
                    3 => vec![network.cut(&others, &alone)],
                    _ => vec![network.cut(&alone, &others[..1]), network.cut(&others[..1], &alone)],
                };
                std::thread::sleep(Duration::from_millis(3000));
                drop(cuts);
                wait_for_writes();
            }
        });
        assert_eq!(nodes[1].standalone().run("PING"), Reply::Status(b"PONG".to_vec()));
    });
}
