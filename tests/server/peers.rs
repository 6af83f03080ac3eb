//! Long tests of replication between real processes: Cairn, its old release, Redis 7.0, Redis 8.8, Valkey 9.1 and
//! Sentinel. They are ignored by default, and `make replication-peers` runs them.
//!
//! This file has what they share: a server that keeps its port, a writer, and the comparison of different programs.

mod chains;
mod clusters;
mod heavy_load;
mod phases;
mod sentinel;

use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::replication::{assert_same, contents, wait_for_link};
use crate::support::{
    Client, DataDirectory, Program, Random, Reply, Server, SetOnDrop, check, encode_command, free_port, split_line,
    wait_until,
};

const CONFIGURATION_FILE: &str = "server.conf";
/// Number of keys that [`Peer::fill`] writes.
const FILL_KEYS: usize = 400;

/// A server that starts again with the same port, directory and configuration file.
struct Peer {
    program: Program,
    server: Server,
    directory: DataDirectory,
}

impl Peer {
    fn start(program: Program) -> Peer {
        let directory = DataDirectory::new();
        // Without this, a full sync with Redis or Valkey waits five seconds.
        add_directive(&directory, "repl-diskless-sync-delay 0");
        if program != Program::Cairn {
            // Redis and Valkey have their backlog only in memory, and read no requests during a short load.
            add_directive(&directory, "repl-backlog-size 64mb\nloading-process-events-interval-bytes 1024");
        }
        let server = Server::start_at(free_port(), program, &directory, &directory.path(CONFIGURATION_FILE), &[]);
        Peer { program, server, directory }
    }

    /// Starts a replica, and waits until it has the data of its primary.
    fn start_replica(program: Program, primary: &Peer) -> Peer {
        let replica = Peer::start(program);
        replica.follow(primary);
        replica.wait_for_link();
        replica
    }

    /// Starts the server again after it has ended.
    fn start_again(&mut self) {
        let file = self.directory.path(CONFIGURATION_FILE);
        self.server = Server::start_at(self.server.port(), self.program, &self.directory, &file, &[]);
    }

    /// Makes the server a replica, also for its next starts.
    fn follow(&self, primary: &Peer) {
        let directive = format!("replicaof 127.0.0.1 {}", primary.server.port());
        add_directive(&self.directory, &directive);
        self.check(&directive);
    }

    fn wait_for_link(&self) {
        wait_for_link(&mut self.server.client());
    }

    fn check(&self, conversation: &str) {
        check(&mut self.server.client(), conversation);
    }

    fn info(&self, field: &str) -> String {
        self.server.client().info("default", field)
    }

    fn has_info(&self, text: &str) -> bool {
        self.server.client().run("INFO").text().contains(text)
    }

    fn full_syncs(&self) -> u64 {
        full_syncs(&self.server)
    }

    /// Writes keys with values that cannot be compressed. Some of them have an expiry.
    fn fill(&self) {
        let (mut client, mut random) = (self.server.client(), Random::new(0));
        for number in 0..FILL_KEYS {
            let value: String = (0..128).map(|_| format!("{:016x}", random.next())).collect();
            let expiry = if number % 4 == 0 { "EX 86400" } else { "" };
            assert_eq!(client.run(&format!("SET key{number} {value} {expiry}")), Reply::ok());
        }
    }

    /// Returns the number of rounds of [`write_round`] that the data set has.
    fn rounds(&self) -> i64 {
        self.server.client().run("GET rounds").text().parse().expect("a number")
    }
}

fn add_directive(directory: &DataDirectory, line: &str) {
    let file = File::options().create(true).append(true).open(directory.path(CONFIGURATION_FILE));
    writeln!(file.expect("open the configuration file"), "{line}").expect("write the configuration file");
}

fn full_syncs(server: &Server) -> u64 {
    server.client().info("stats", "sync_full").parse().expect("a count")
}

/// Changes values of all types. The result differs if a change is lost, repeated, or run in another database. Returns
/// the number of rounds in the data set, or `None` if the server has ended or is a replica.
fn write_round(client: &mut Client, number: usize) -> Option<i64> {
    let (database, member) = (number % 3, number % 7);
    let lines = format!(
        "SELECT {database}\nINCR counter\nMULTI\nRPUSH list {number}\nLTRIM list -50 -1\nHINCRBY hash {member} 1\n\
         SELECT 3\nZINCRBY zset 1 {member}\nEXEC\nSADD set {member}\nSPOP set {}\nXADD stream MAXLEN 20 * field {number}\n\
         SELECT 0\nINCR rounds",
        number % 2
    );
    let commands: Vec<_> = lines.lines().map(|line| encode_command(&split_line(line))).collect();
    client.try_send(&commands.concat()).ok()?;
    let replies: Option<Vec<_>> =
        commands.iter().map(|_| client.try_reply().filter(|reply| !reply.is_error())).collect();
    replies?.last().map(Reply::integer)
}

fn write_rounds(primary: &Peer, count: usize) {
    let mut client = primary.server.client();
    assert!((0..count).all(|number| write_round(&mut client, number).is_some()), "the primary accepts writes");
}

/// Runs `action` while this client writes. Returns the last result of [`write_round`].
fn while_writing(mut client: Client, action: impl FnOnce()) -> i64 {
    let (acknowledged, is_over) = (AtomicI64::new(0), AtomicBool::new(false));
    thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| {
            let numbers = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
            for rounds in numbers.map_while(|number| write_round(&mut client, number)) {
                acknowledged.store(rounds, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(2));
            }
        });
        wait_until("the client writes", || acknowledged.load(Ordering::Relaxed) > 0);
        action();
    });
    acknowledged.into_inner()
}

/// Waits until the primary has run `count` more rounds of [`write_round`].
fn wait_for_rounds(primary: &Peer, count: i64) {
    let wanted = primary.rounds() + count;
    wait_until("the client writes", || primary.rounds() >= wanted);
}

/// Waits until a direct or indirect replica is linked and has all writes so far. Equal offsets are no proof, because
/// the histories can differ.
fn wait_for_copy(primary: &Peer, replica: &Peer) {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let mark = NEXT.fetch_add(1, Ordering::Relaxed).to_string();
    primary.check(&format!("SET mark {mark}"));
    replica.server.client().wait_for("GET mark", &Reply::bulk(&mark));
    replica.wait_for_link();
}

/// Asserts that a replica gets the data set of the primary. No client may write meanwhile.
fn assert_copy(primary: &Peer, replica: &Peer) {
    wait_for_copy(primary, replica);
    assert_same(&contents(&mut primary.server.client(), describe), &contents(&mut replica.server.client(), describe));
}

/// Returns the expiry and the value of a key. Uses only replies that are equal in all programs.
fn describe(client: &mut Client, key: &[u8]) -> Vec<Reply> {
    let key = std::str::from_utf8(key).expect("a readable key");
    let line = match client.run(&format!("TYPE {key}")).bytes() {
        b"string" => format!("GET {key}"),
        b"list" => format!("LRANGE {key} 0 -1"),
        b"hash" => format!("HMGET {key} 0 1 2 3 4 5 6"),
        b"set" => format!("SORT_RO {key}"),
        b"zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        b"stream" => format!("XRANGE {key} - +"),
        other => panic!("{key} has the type {other:?}"),
    };
    let description = vec![client.run(&format!("PEXPIRETIME {key}")), client.run(&line)];
    assert!(!description.iter().any(Reply::is_error), "{line}: {description:?}");
    description
}
