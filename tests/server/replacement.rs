//! Tests of operations that replace the whole data set or the whole log. If the server is killed during such an
//! operation, it must have either the old data or the new data.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{DataDirectory, Reply, Server, check, wait_until};
use crate::tool::cairn;

const OLD_LIBRARY: &str = "#!lua name=old\nredis.register_function('old', function() return 'old' end)";
const NEW_LIBRARY: &str = "#!lua name=new\nredis.register_function('new', function() return 'new' end)";

fn is_log_on(server: &Server) -> bool {
    server.client().info("persistence", "aof_enabled") == "1"
}

/// When the log is turned on again, the server writes a new one. Until it is complete, a restart must load the old log.
#[test]
fn the_old_log_is_valid_until_a_new_one_is_complete() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    check(&mut client, "DEBUG POPULATE 30000 => +OK\nSET is old => +OK");
    for _ in 0..2 {
        check(&mut client, "CONFIG SET appendonly no => +OK");
        wait_until("the log is off", || !is_log_on(&server));
        check(&mut client, "SET is new => +OK\nCONFIG SET appendonly yes => +OK");
        wait_until("the server writes a new log", || {
            directory.path("cairn-log.building").exists() || is_log_on(&server)
        });
        server.kill();
        cairn(&["check", directory.path("").to_str().unwrap()]).expect(0, "damaged slots: ok");
        server = Server::start_on(&directory, &[]);
        client = server.client();
        check(&mut client, "DBSIZE => :30001");
        assert!(!directory.path("cairn-log.building").exists(), "the incomplete log was not removed");
    }
    // A complete new log has all data.
    check(&mut client, "CONFIG SET appendonly no => +OK");
    wait_until("the log is off", || !is_log_on(&server));
    check(&mut client, "SET is complete => +OK\nCONFIG SET appendonly yes => +OK");
    wait_until("the log is on", || is_log_on(&server));
    check(&mut client, "SET later x => +OK");
    server.kill();
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "GET is => \"complete\"\nGET later => \"x\"\nDBSIZE => :30002");
}

#[test]
fn a_replica_that_is_killed_during_a_full_sync_has_its_old_data() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    check(&mut primary.client(), "DEBUG POPULATE 2000 new => +OK");
    assert_eq!(primary.client().command(&["FUNCTION", "LOAD", NEW_LIBRARY]), Reply::bulk("new"));
    let directory = DataDirectory::new();
    // This delay makes the full sync take at least two seconds.
    let mut replica = Server::start_on(&directory, &["--key-load-delay", "1000"]);
    let mut client = replica.client();
    check(&mut client, "DEBUG POPULATE 100 old => +OK");
    assert_eq!(client.command(&["FUNCTION", "LOAD", OLD_LIBRARY]), Reply::bulk("old"));
    let follow = format!("REPLICAOF 127.0.0.1 {}", primary.port());
    assert_eq!(client.run(&follow), Reply::ok());
    wait_until("the replica loads the data", || directory.path("cairn-log.building").exists());
    replica.kill();
    let replica = Server::start_on(&directory, &[]);
    let mut client = replica.client();
    check(
        &mut client,
        "DBSIZE => :100\nEXISTS old:7 => :1\nFCALL old 0 => \"old\"\nFCALL new 0 => -ERR Function not found",
    );

    assert_eq!(client.run(&follow), Reply::ok());
    wait_until("the replica is in sync", || client.info("replication", "master_link_status") == "up");
    check(&mut primary.client(), "SET later x => +OK");
    wait_until("the replica gets later writes", || client.run("GET later") == Reply::bulk("x"));
    let replica = replica.kill_and_restart(&directory, &[]);
    let mut client = replica.client();
    check(&mut client, "DBSIZE => :2001\nFCALL new 0 => \"new\"\nFCALL old 0 => -ERR Function not found");
}

/// If the log directory is deleted while a server runs, and another server creates it again, the first server must not
/// write to the new directory.
#[test]
fn a_server_does_not_write_to_the_new_directory_of_another_server() {
    let directory = DataDirectory::new();
    let first = Server::start_on(&directory, &[]);
    check(&mut first.client(), "SET first x => +OK");
    // Tries again if the server creates a file at the same time.
    wait_until("the directory is removed", || fs::remove_dir_all(directory.path("cairn-log")).is_ok());
    let mut server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "SET k 1 => +OK\nRPUSH l a => :1\nRPUSH l b => :2");
    let mut client = first.client();
    client.run("BGREWRITEAOF");
    wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    client.run("FUNCTION FLUSH");
    drop(first);
    server.kill();
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "DBSIZE => :2\nGET k => \"1\"\nLRANGE l 0 -1 => [\"a\" \"b\"]");
}

#[test]
fn scripts_that_lock_all_slots_write_to_a_log_that_is_just_turned_on() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    for round in 0..8 {
        let mut client = server.client();
        assert_eq!(client.run("CONFIG SET appendonly no"), Reply::ok());
        let is_on = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for writer in 0..3 {
                let (mut client, is_on) = (server.client(), &is_on);
                scope.spawn(move || {
                    for number in (0..5000).take_while(|_| !is_on.load(Ordering::Relaxed)) {
                        client.run(&format!("EVAL \"redis.call('INCR', ARGV[1])\" 0 {round}:{writer}:{number}"));
                    }
                });
            }
            assert_eq!(client.run("CONFIG SET appendonly yes"), Reply::ok());
            wait_until("the log is complete", || client.info("persistence", "aof_enabled") == "1");
            wait_until("the log is in use", || client.info("persistence", "aof_rewrite_in_progress") == "0");
            is_on.store(true, Ordering::Relaxed);
        });
        let key_count = client.run("DBSIZE");
        server.kill();
        server = Server::start_on(&directory, &[]);
        assert_eq!(server.client().run("DBSIZE"), key_count);
    }
}
