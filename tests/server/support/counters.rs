//! Clients that increment counters while a test breaks their servers. No reply may show a lower value than a reply that
//! arrived before its request was sent. So the clients notice each lost write and each old value.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use super::{Client, Node, Random, Reply, encode_command, wait_until};

/// With three shards, each shard has two of these keys.
const KEYS: [&str; 6] = ["bar", "c", "foo", "b", "{c}2", "a"];
/// Number of increments in a pipeline of [`Load::Saturating`].
const PIPELINE: usize = 50;
/// Number of the other keys that [`Load::Saturating`] writes.
const FILLER_KEYS: usize = 50_000;
/// Maximum number of increments of each counter in a burst. They add 1.5 MB to the replication stream, which fits into
/// the receive buffer of a replica.
const BURST: i64 = 2000;
/// Maximum number of increments of each counter between two waits of the test. Without a limit, a slow restart would
/// cause a long log, and so a slower restart.
const WRITES_MAX: i64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Each counter has a writer, which pauses after each request.
    Writes,
    /// Each counter also has a reader.
    WritesAndReads,
    /// The same without `replica-acks`. A read must show each acknowledged write. But it can also show a write that has no
    /// reply yet, and that a kill then undoes. So later replies are not compared with reads.
    WritesAndUnheldReads,
    /// The writers send pipelines without a pause. They also write to other keys, in all slots.
    Saturating,
}

#[derive(Default)]
pub struct Counters {
    /// After an error, a client connects to a random one of these ports.
    ports: Mutex<Vec<u16>>,
    /// The highest value of each key that a client has got.
    seen: [AtomicI64; KEYS.len()],
    /// The clients of a key send nothing while it has this value or a higher one.
    limits: [AtomicI64; KEYS.len()],
    /// The first reply with an old value.
    old_value: OnceLock<String>,
    is_over: AtomicBool,
    has_unheld_reads: bool,
}

/// Sets a flag when it is dropped, also after a panic. This ends the threads that poll the flag.
pub struct SetOnDrop<'f>(pub &'f AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Counters {
    /// Runs the clients until `test` returns. They begin with the first [`Counters::wait_for_writes`].
    pub fn run(load: Load, test: impl FnOnce(&Counters)) {
        let counters = &Counters { has_unheld_reads: load == Load::WritesAndUnheldReads, ..Counters::default() };
        let commands: &[&str] = if matches!(load, Load::WritesAndReads | Load::WritesAndUnheldReads) {
            &["INCR", "GET"]
        } else {
            &["INCR"]
        };
        thread::scope(|scope| {
            let _end = SetOnDrop(&counters.is_over);
            for key in 0..KEYS.len() {
                for command in commands {
                    scope.spawn(move || counters.run_client(load, key, command));
                }
            }
            test(counters);
        });
        assert_eq!(counters.old_value.get(), None);
        println!("The counters have reached {:?}, and no reply had an old value.", counters.seen);
    }

    /// Tells the clients the ports, and waits until each counter has got `count` more writes. Panics if a client has
    /// found an old value. The clients then continue for at most [`WRITES_MAX`] writes.
    pub fn wait_for_writes(&self, ports: &[u16], count: i64) {
        *self.ports.lock().unwrap() = ports.to_vec();
        self.allow_and_wait(count + WRITES_MAX, count);
    }

    /// Like [`Counters::wait_for_writes`], for a few writes to a cluster.
    pub fn wait_for_cluster(&self, nodes: &[Node]) {
        self.wait_for_writes(&nodes.iter().map(|node| node.server.port()).collect::<Vec<_>>(), 10);
    }

    /// Pauses the clients while `prepare` lets the replicas catch up. Then allows a *burst* of [`BURST`] increments,
    /// and returns while it runs. So the links are healthy even if the replicas get no core.
    pub fn begin_burst(&self, prepare: impl FnOnce()) {
        self.limits.iter().for_each(|limit| limit.store(0, Ordering::SeqCst));
        prepare();
        self.allow_and_wait(BURST, BURST / 10);
    }

    /// Allows `allowed` more writes to each counter, and waits for `count` of them.
    fn allow_and_wait(&self, allowed: i64, count: i64) {
        let before = self.seen.each_ref().map(|seen| seen.load(Ordering::SeqCst));
        self.limits.iter().zip(before).for_each(|(limit, seen)| limit.store(seen + allowed, Ordering::SeqCst));
        wait_until("each key gets writes", || {
            assert_eq!(self.old_value.get(), None);
            self.seen.iter().zip(before).all(|(seen, before)| seen.load(Ordering::SeqCst) > before + count)
        });
    }

    /// Reads and increments each counter on one server. Gives up each request whose reply does not come soon.
    pub fn probe(&self, port: u16) {
        for (key, command) in (0..KEYS.len()).flat_map(|key| [(key, "GET"), (key, "INCR")]) {
            let mut client = Client::connect(("127.0.0.1", port)).expect("connect to the server");
            let seen = self.seen[key].load(Ordering::SeqCst);
            client.send(&encode_command(&[command, KEYS[key]]));
            if let Some((reply, _)) = client.reply_within(Duration::from_millis(100)) {
                self.check(port, key, command, seen, &reply);
            }
        }
    }

    fn run_client(&self, load: Load, key: usize, command: &str) {
        let mut random = Random::new(key as u64);
        while !self.is_over.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(10));
            let ports = self.ports.lock().unwrap().clone();
            if !ports.is_empty() {
                self.use_server(random.pick(&ports), load, key, command, &mut random);
            }
        }
    }

    /// Sends requests to one server until a request fails or the load is over.
    fn use_server(&self, port: u16, load: Load, key: usize, command: &str, random: &mut Random) -> Option<()> {
        let mut client = Client::connect(("127.0.0.1", port)).ok()?;
        let (request, value) = (encode_command(&[command, KEYS[key]]), "v".repeat(64));
        while !self.is_over.load(Ordering::Relaxed) {
            let seen = self.seen[key].load(Ordering::SeqCst);
            if seen >= self.limits[key].load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(1));
            } else if load == Load::Saturating {
                let mut filler = || encode_command(&["SET", &format!("filler:{}", random.below(FILLER_KEYS)), &value]);
                let pipeline: Vec<_> = (0..PIPELINE).flat_map(|_| [filler(), request.clone()]).collect();
                client.try_send(&pipeline.concat()).ok()?;
                for _ in 0..PIPELINE {
                    // In a cluster, the key of the SET can belong to another node.
                    client.try_reply()?;
                    self.check(port, key, command, seen, &client.try_reply()?)?;
                }
            } else {
                client.try_send(&request).ok()?;
                self.check(port, key, command, seen, &client.try_reply()?)?;
                thread::sleep(Duration::from_millis(2));
            }
        }
        Some(())
    }

    /// Notes a reply. `seen` is the highest value from before the request. Returns `None` if the reply is an error.
    fn check(&self, port: u16, key: usize, command: &str, seen: i64, reply: &Reply) -> Option<()> {
        let (before, after) = match reply {
            Reply::Error(_) => return None,
            Reply::Null => (0, 0),
            Reply::Integer(value) => (value - 1, *value),
            reply => reply.text().parse().map(|value| (value, value)).expect("a number"),
        };
        if before < seen {
            self.old_value
                .get_or_init(|| format!("{command} {} on port {port} finds {before} after {seen}", KEYS[key]));
        }
        if command == "INCR" || !self.has_unheld_reads {
            self.seen[key].fetch_max(after, Ordering::SeqCst);
        }
        Some(())
    }
}
