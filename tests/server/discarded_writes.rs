//! Tests of a primary that becomes a replica of the server that has replaced it. The writes that the new primary has
//! not received must be in a file, and the log of the server must name it.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Reply, Server, check, wait_until};

/// Replicas do not wait for others before their full sync.
const OPTIONS: &[&str] = &["--repl-diskless-sync-delay", "0"];
const WARNING: &str = "may not have received the last writes";

fn follow(replica: &mut Client, primary: &Server) {
    assert_eq!(replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as u64
}

/// Waits until the primary has stored that its replica has the current stream.
fn wait_for_position(primary: &Server, client: &mut Client) {
    let offset: u64 = client.info("replication", "master_repl_offset").parse().expect("an offset");
    let written_ms = unix_ms();
    wait_until("the position of the stream is stored", || {
        let text = fs::read_to_string(primary.path("cairn-log/stream-positions")).unwrap_or_default();
        let last = text.trim_end().lines().last().and_then(|line| line.split_once(' '));
        last.is_some_and(|(time_ms, found)| {
            time_ms.parse::<u64>().is_ok_and(|time_ms| time_ms > written_ms)
                && found.parse::<u64>().is_ok_and(|found| found >= offset)
        })
    });
}

fn discarded_files(server: &Server) -> Vec<PathBuf> {
    let entries = fs::read_dir(server.path("")).expect("the data directory");
    let paths = entries.map(|entry| entry.expect("an entry of the data directory").path());
    paths.filter(|path| path.to_string_lossy().contains("discarded-writes-")).collect()
}

/// Makes `successor` a replica of a Cairn server and then promotes it. The old primary gets more writes, is killed if
/// `is_killed` is true, and becomes a replica of its successor.
fn test_failover(successor: &Server, is_killed: bool) {
    let directory = DataDirectory::new();
    let mut old = Server::start_on(&directory, OPTIONS);
    let (mut at_old, mut at_new) = (old.client(), successor.client());
    follow(&mut at_new, &old);
    wait_for_link(&mut at_new);
    check(&mut at_old, "SET received 1");
    check(&mut at_old, "SET removed 1");
    wait_until_in_sync(&mut at_old, &mut at_new);
    wait_for_position(&old, &mut at_old);

    assert_eq!(at_new.run("REPLICAOF NO ONE"), Reply::ok());
    for line in ["SET lost 1", "APPEND lost 2", "SELECT 3", "RPUSH list a b"] {
        assert!(!at_old.run(line).is_error(), "{line}");
    }
    at_old.run("SELECT 0");
    assert_eq!(at_old.run("DEL removed"), Reply::Integer(1));
    check(&mut at_new, "SET later 1");
    if is_killed {
        old.kill();
        old = Server::start_on(&directory, OPTIONS);
        at_old = old.client();
    }
    follow(&mut at_old, successor);
    wait_for_link(&mut at_old);
    assert_eq!(at_old.run("EXISTS received removed later lost"), Reply::Integer(3));

    let files = discarded_files(&old);
    let [file] = &files[..] else { panic!("not one file: {files:?}\n{}", old.log()) };
    let log = old.log();
    let warning = log.lines().find(|line| line.contains(WARNING)).expect("a warning");
    let name = file.file_name().expect("a name").to_string_lossy();
    for part in ["4 changes since", "\"list\", \"lost\", \"removed\"", &name] {
        assert!(warning.contains(part), "{part} is not in: {warning}");
    }
    // The new primary accepts the commands.
    at_new.send(&fs::read(file).expect("the file"));
    wait_until("the discarded writes are repeated", || {
        at_old.run("EXISTS removed") == Reply::Integer(0) && at_old.run("GET lost") == Reply::bulk("12")
    });
    at_old.run("SELECT 3");
    at_old.wait_for("LLEN list", &Reply::Integer(2));
}

#[test]
fn a_running_primary_saves_the_writes_that_it_discards() {
    test_failover(&Server::start_with(OPTIONS), false);
}

#[test]
fn a_killed_primary_saves_the_writes_that_it_discards() {
    test_failover(&Server::start_with(OPTIONS), true);
}

#[test]
fn redis_can_be_the_new_primary() {
    test_failover(&Server::start_redis(OPTIONS), true);
}

/// A full sync without lost writes makes no file: neither on a primary whose replica had everything, nor on a server
/// that was always a replica.
#[test]
fn nothing_is_reported_if_the_new_primary_has_everything() {
    let directories = [(); 2].map(|()| DataDirectory::new());
    let [mut old, mut replica] =
        [&directories[0], &directories[1]].map(|directory| Server::start_on(directory, OPTIONS));
    let new = Server::start_with(OPTIONS);
    let (mut at_old, mut at_new) = (old.client(), new.client());
    for at_replica in [&mut at_new, &mut replica.client()] {
        follow(at_replica, &old);
        wait_for_link(at_replica);
    }
    check(&mut at_old, "SET received 1");
    wait_until_in_sync(&mut at_old, &mut at_new);
    wait_for_position(&old, &mut at_old);
    old.kill();
    replica.kill();
    assert_eq!(at_new.run("REPLICAOF NO ONE"), Reply::ok());
    for directory in &directories {
        let server = Server::start_on(directory, OPTIONS);
        let mut client = server.client();
        // Otherwise the server would need no full sync.
        check(&mut client, "DEBUG CHANGE-REPL-ID");
        follow(&mut client, &new);
        wait_for_link(&mut client);
        assert_eq!(client.run("GET received"), Reply::bulk("1"));
        assert_eq!(discarded_files(&server), Vec::<PathBuf>::new());
        assert!(!server.log().contains(WARNING), "{}", server.log());
    }
    assert_eq!(at_new.info("stats", "sync_full"), "2");
}
