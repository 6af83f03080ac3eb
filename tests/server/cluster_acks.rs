//! Tests of a cluster with `replica-acks 1`: no failover loses an acknowledged write, and no read shows an old value.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use crate::support::{
    Client, Node, Random, Reply, run_on_owner, seed_from_environment, start_cluster_with, wait_until,
};

/// With a short node timeout, a paused node is replaced sooner. Without the sync delay, new replicas sync at once.
const ARGUMENTS: [&str; 6] =
    ["--replica-acks", "1", "--cluster-node-timeout", "2000", "--repl-diskless-sync-delay", "0"];
/// With three shards, each shard has two of these keys. The first key is in the first shard.
const KEYS: [&str; 6] = ["bar", "c", "foo", "b", "{c}2", "a"];

fn has_in_sync_replicas(node: &Node, count: usize) -> bool {
    let reply = node.run("CLUSTER INFO");
    !reply.is_error() && reply.text().contains(&format!("cluster_my_in_sync_replicas:{count}\r\n"))
}

fn wait_for_reply(nodes: &[Node], line: &str, expected: &Reply) {
    let mut reply = None;
    wait_until(line, || {
        reply = run_on_owner(nodes, line);
        reply.is_some()
    });
    assert_eq!(reply.as_ref(), Some(expected), "{line}");
}

/// Starts a node again without its log, as after the loss of its last writes.
fn restart_without_data(node: &mut Node) {
    std::fs::remove_dir_all(node.directory.path("cairn-log")).expect("the log");
    node.restart();
}

#[test]
fn only_a_replica_with_all_acknowledged_writes_is_elected() {
    // The nodes 3 and 6 are the replicas of node 0.
    let mut nodes = start_cluster_with("ccccccc", 3, &ARGUMENTS);
    wait_until("both replicas are in sync", || has_in_sync_replicas(&nodes[0], 2));
    nodes[6].server.signal("STOP");
    nodes[0].server.client().wait_for("SET bar 1", &Reply::ok());
    assert!(has_in_sync_replicas(&nodes[0], 1));
    nodes[3].server.kill();
    nodes[0].server.kill();
    nodes[6].server.signal("CONT");
    wait_until("the replica gives up", || nodes[6].server.log().contains("it may lack acknowledged writes"));
    nodes[3].restart();
    wait_for_reply(&nodes, "GET bar", &Reply::bulk("1"));
    assert!(nodes[3].is_primary());
}

#[test]
fn a_primary_without_its_data_hands_over() {
    let mut nodes =
        start_cluster_with("cc", 1, &[&ARGUMENTS[..], &["--cluster-allow-reads-when-down", "yes"]].concat());
    wait_for_reply(&nodes, "SET key 1", &Reply::ok());
    nodes.iter_mut().for_each(|node| node.server.kill());
    restart_without_data(&mut nodes[0]);
    assert!(nodes[0].run("GET key").error().starts_with("CLUSTERDOWN"));
    assert!(nodes[0].run("SYNC").error().starts_with("NOMASTERLINK"));
    nodes[1].restart();
    wait_for_reply(&nodes, "GET key", &Reply::bulk("1"));
    assert!(nodes[1].is_primary());
}

#[test]
fn a_successor_without_writes_returns_without_a_full_sync() {
    let mut nodes = start_cluster_with("cccc", 3, &["--cluster-node-timeout", "2000"]);
    nodes[0].server.client().wait_for("SET bar 1", &Reply::ok());
    assert_eq!(nodes[0].run("WAIT 1 0").integer(), 1);
    nodes[0].server.kill();
    assert_eq!(nodes[3].run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    wait_until("the replica has taken over", || nodes[3].run("GET bar") == Reply::bulk("1"));
    nodes[3].server.kill();
    nodes[0].restart();
    wait_until("the old primary knows its successor", || !nodes[0].is_primary());
    assert_eq!(nodes[0].run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    nodes[0].server.client().wait_for("SET bar 2", &Reply::ok());
    nodes[3].restart();
    nodes[0].server.client().wait_for("WAIT 1 100", &Reply::Integer(1));
    assert_eq!(nodes[0].server.client().info("stats", "sync_full"), "0");
    assert_eq!(nodes[0].run("DEBUG DIGEST"), nodes[3].run("DEBUG DIGEST"));
}

/// Clients that increment counters and read them.
#[derive(Default)]
struct Load {
    ports: Mutex<Vec<u16>>,
    /// The highest value of each key that a client has got.
    seen: [AtomicI64; KEYS.len()],
    is_over: AtomicBool,
}

impl Load {
    /// Sends requests for one key until the load is over. Returns the number of replies with a value.
    fn run(&self, key: usize, command: &str, mut random: Random) -> usize {
        let mut count = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            let port = random.pick(&self.ports.lock().unwrap());
            let Ok(mut client) = Client::connect(("127.0.0.1", port)) else { continue };
            while !self.is_over.load(Ordering::Relaxed) {
                let seen = self.seen[key].load(Ordering::SeqCst);
                let Some(reply) = client.try_command(&[command, KEYS[key]]).filter(|reply| !reply.is_error()) else {
                    break;
                };
                let before = if command == "INCR" { reply.integer() - 1 } else { reply.text().parse().unwrap() };
                assert!(before >= seen, "{command} {} on port {port} finds {before} after {seen}", KEYS[key]);
                self.seen[key].fetch_max(before + i64::from(command == "INCR"), Ordering::SeqCst);
                count += 1;
                thread::sleep(Duration::from_millis(2));
            }
            thread::sleep(Duration::from_millis(10));
        }
        count
    }

    /// Tells the clients the ports, and waits until each key has got more writes.
    fn wait_for_writes(&self, nodes: &[Node]) {
        *self.ports.lock().unwrap() = nodes.iter().map(|node| node.server.port()).collect();
        for seen in &self.seen {
            let before = seen.load(Ordering::SeqCst);
            wait_until("each key gets writes", || seen.load(Ordering::SeqCst) > before + 10);
        }
    }
}

/// Ends the load, also after a panic.
struct LoadGuard<'l>(&'l Load);

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// Breaks and repairs one shard. Node N belongs to the shard N % 3. The first shard has two replicas, the others one.
fn cause_fault(nodes: &mut [Node], random: &mut Random, is_pause: bool) -> String {
    let shard: Vec<usize> = (random.pick(&[0, 0, 1, 2])..nodes.len()).step_by(3).collect();
    let is_whole = |at: &usize| has_in_sync_replicas(&nodes[*at], shard.len() - 1);
    let mut found = None;
    wait_until("the shard is whole", || {
        found = shard.iter().copied().find(is_whole);
        found.is_some()
    });
    let primary = found.expect("a primary");
    let replica = random.pick(&shard.iter().copied().filter(|at| *at != primary).collect::<Vec<_>>());
    let victim = if random.chance(75) { primary } else { replica };
    if is_pause {
        nodes[victim].server.signal("STOP");
        thread::sleep(Duration::from_millis(random.between(1000, 5000) as u64));
        nodes[victim].server.signal("CONT");
        return format!("node {victim} was paused");
    }
    let kind = random.below(5);
    if kind == 0 && victim == primary {
        // The replica misses the last writes. With two replicas, it leaves the set.
        nodes[replica].server.kill();
        thread::sleep(Duration::from_millis(random.between(0, 1000) as u64));
    }
    nodes[victim].server.kill();
    if kind == 0 && victim == primary {
        nodes[replica].restart();
    }
    thread::sleep(Duration::from_millis(random.between(0, 1000) as u64));
    if kind == 1 {
        restart_without_data(&mut nodes[victim])
    } else {
        nodes[victim].restart()
    }
    format!("node {victim} was killed, in the way {kind}")
}

#[test]
#[ignore = "takes minutes; `make cluster-acks` runs it"]
fn kills_and_pauses_under_load_lose_nothing() {
    const KILLS: usize = 50;
    const PAUSES: usize = 10;
    let mut random = Random::new(seed_from_environment("CAIRN_TEST_SEED"));
    let mut nodes = start_cluster_with("ccccccc", 3, &ARGUMENTS);
    KEYS.iter().for_each(|key| wait_for_reply(&nodes, &format!("SET {key} 0"), &Reply::ok()));
    let load = Load { ports: Mutex::new(vec![nodes[0].server.port()]), ..Load::default() };
    let replies: usize = thread::scope(|scope| {
        let (load, guard) = (&load, LoadGuard(&load));
        let requests = (0..KEYS.len()).flat_map(|key| [(key, "INCR"), (key, "GET")]);
        let spawn = |(key, command)| {
            let random = Random::new(random.next());
            scope.spawn(move || load.run(key, command, random))
        };
        let clients: Vec<_> = requests.map(spawn).collect();
        load.wait_for_writes(&nodes);
        for round in 0..KILLS + PAUSES {
            println!("{round}: {}", cause_fault(&mut nodes, &mut random, round % (KILLS / PAUSES + 1) == 1));
            load.wait_for_writes(&nodes);
            assert!(!clients.iter().any(|client| client.is_finished()), "a client has found an old value");
        }
        drop(guard);
        clients.into_iter().map(|client| client.join().expect("no old value")).sum()
    });
    println!("{replies} replies had no old value.");
}
