//! Tests with a replica that lags, and therefore applies its stream on several threads.

use std::thread;

use super::sync_counts;
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Reply, Server, check, encode_command, start_cluster_with, wait_until};

/// Runs need several workers, also on a machine with one core.
const WORKERS: [&str; 2] = ["--io-threads", "3"];
/// Number of rounds that fill more than one run, but not the buffers of the link.
const ROUNDS: usize = 400;

fn start_replica(directory: &DataDirectory, primary: &Server, options: &[&str]) -> Server {
    let follows = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
    Server::start_on(directory, &[&follows[..], &WORKERS, options].concat())
}

/// Sends the lines at once. Asserts that no command fails.
fn write(primary: &Server, lines: &str) {
    let commands: Vec<_> = lines.lines().map(|line| encode_command(&line.split(' ').collect::<Vec<_>>())).collect();
    let mut client = primary.client();
    client.send(&commands.concat());
    lines.lines().for_each(|line| assert!(!client.reply().is_error(), "{line}"));
}

/// Returns writes that give another result if they are repeated or change their order.
fn mixed_rounds(count: usize) -> String {
    let round = |number: usize| {
        let (key, database) = (number % 97, number % 3);
        format!(
            "SELECT {database}\nRPUSH list{key} {number}\nHINCRBY hash{key} field 1\nMSET a{key} {number} b{number} 1\n\
             MULTI\nAPPEND text{key} {number}\nSELECT 3\nZINCRBY zset{key} 1 member\nEXEC\nXADD stream{key} * n {number}\n\
             PEXPIRE stream{key} 1000000\n{}",
            if number % 300 == 299 { "SWAPDB 1 2\n" } else { "" }
        )
    };
    (0..count).map(round).collect()
}

/// Lets the replica fall behind by these writes.
fn write_during_pause(primary: &Server, replica: &Server, lines: &str) {
    wait_for_link(&mut replica.client());
    // The primary sends its stream only after the first acknowledgement.
    check(&mut primary.client(), "SET linked 1\nWAIT 1 0 => :1");
    replica.signal("STOP");
    write(primary, lines);
    replica.signal("CONT");
}

#[track_caller]
fn wait_until_equal(primary: &Server, replica: &Server) {
    wait_for_link(&mut replica.client());
    wait_until_in_sync(&mut primary.client(), &mut replica.client());
    assert_eq!(primary.client().run("DEBUG DIGEST"), replica.client().run("DEBUG DIGEST"));
}

fn offset(server: &mut Client) -> u64 {
    server.info("replication", "master_repl_offset").parse().expect("an offset")
}

fn parallel_writes(replica: &mut Client) -> u64 {
    replica.info("stats", "repl_parallel_writes").parse().expect("a count")
}

#[test]
fn a_replica_that_lags_catches_up_in_parallel_and_relays_the_stream() {
    let (primary, directories) = (Server::start(), [DataDirectory::new(), DataDirectory::new()]);
    let replica = start_replica(&directories[0], &primary, &[]);
    wait_for_link(&mut replica.client());
    let last = start_replica(&directories[1], &replica, &[]);
    wait_for_link(&mut last.client());
    write(&primary, &mixed_rounds(20));
    wait_until_equal(&primary, &replica);
    assert_eq!(parallel_writes(&mut replica.client()), 0, "a replica that is level uses one thread");
    wait_until("the replica has applied a run", || {
        write_during_pause(&primary, &replica, &mixed_rounds(ROUNDS));
        wait_until_equal(&primary, &replica);
        parallel_writes(&mut replica.client()) > 0
    });
    wait_until_equal(&primary, &last);
    assert_eq!((sync_counts(&mut primary.client()), sync_counts(&mut replica.client())), ((1, 0), (1, 0)));
}

#[test]
fn a_kill_between_or_during_runs_needs_no_full_sync() {
    let (primary, directory) = (Server::start(), DataDirectory::new());
    // The smallest ring has the least space for a run that is not logged yet.
    let options = ["--repl-backlog-disk-size", "0"];
    let mut replica = start_replica(&directory, &primary, &options);
    write_during_pause(&primary, &replica, &mixed_rounds(2 * ROUNDS));
    // The next run begins soon after this reply.
    let (mut client, end) = (replica.client(), offset(&mut primary.client()));
    wait_until("the replica has applied a run or everything", || {
        parallel_writes(&mut client) > 0 || offset(&mut client) >= end
    });
    replica.kill();
    replica = start_replica(&directory, &primary, &options);
    wait_until_equal(&primary, &replica);
    assert_eq!(sync_counts(&mut primary.client()).0, 1);
}

#[test]
fn readers_see_a_prefix_of_the_stream() {
    const KEYS: usize = 50;
    const WRITES: usize = 100 * KEYS;
    let (primary, directory) = (Server::start(), DataDirectory::new());
    let replica = start_replica(&directory, &primary, &[]);
    let increment = |number: usize| format!("MULTI\nINCR a{0}\nINCR b{0}\nEXEC\n", number % KEYS);
    let lines: String = (0..WRITES).step_by(2).map(|number| increment(number / 2)).collect();
    let read = (0..KEYS).fold("MGET".to_owned(), |line, key| format!("{line} a{key} b{key}"));
    let count = |reply: &Reply| if let Reply::Bulk(_) = reply { reply.text().parse().expect("a count") } else { 0 };
    wait_for_link(&mut replica.client());
    let (mut reader, mut rounds) = (replica.client(), 0);
    wait_until("the replica has applied a run", || {
        rounds += WRITES / 2 / KEYS;
        thread::scope(|scope| {
            scope.spawn(|| write_during_pause(&primary, &replica, &lines));
            wait_until("the replica has all writes", || {
                let counts: Vec<usize> = reader.run(&read).items().iter().map(count).collect();
                let is_whole = counts.chunks(2).all(|pair| pair[0] == pair[1]);
                let is_prefix = counts.iter().rev().is_sorted() && counts[0] - counts[2 * KEYS - 1] <= 1;
                assert!(is_whole && is_prefix, "{counts:?}");
                counts[2 * KEYS - 1] == rounds
            });
        });
        parallel_writes(&mut reader) > 0
    });
}

#[test]
fn a_replica_in_a_cluster_catches_up_in_parallel() {
    let nodes = start_cluster_with("cc", 1, &WORKERS);
    let (primary, replica) = (&nodes[0].server, &nodes[1].server);
    let round =
        |number: usize| format!("INCR {{{0}}}a\nMULTI\nRPUSH {{{0}}}b {number}\nINCR {{{0}}}a\nEXEC\n", number % 97);
    let lines: String = (0..2 * ROUNDS).map(round).collect();
    wait_until("the replica has applied a run", || {
        write_during_pause(primary, replica, &lines);
        wait_until_equal(primary, replica);
        parallel_writes(&mut replica.client()) > 0
    });
}
