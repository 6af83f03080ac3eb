//! Tests with commands that succeed on their source, but fail on a replica or in an import.

use std::fs;
use std::process::Command;

use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Reply, Server, check, encode_command, split_line, wait_until};

/// Options of a server that has neither the command LPUSH nor database 5.
const LIMITED: &[&str] = &["--rename-command", "lpush", "", "--databases", "2"];

struct Pair {
    primary: Server,
    replica: Server,
    at_primary: Client,
    at_replica: Client,
}

impl Pair {
    fn start(replica_options: &[&str]) -> Pair {
        let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
        let replica = Server::start_with(&[LIMITED, replica_options].concat());
        let mut pair = Pair { at_primary: primary.client(), at_replica: replica.client(), primary, replica };
        pair.follow();
        check(&mut pair.at_primary, "SET before 1\nWAIT 1 20000 => :1");
        pair
    }

    fn follow(&mut self) {
        check(&mut self.at_replica, &format!("REPLICAOF 127.0.0.1 {} => +OK", self.primary.port()));
        wait_for_link(&mut self.at_replica);
    }

    /// Runs commands on the primary. Asserts that the replica stops before them, and reports `reason`.
    fn assert_stop(&mut self, commands: &str, reason: &str) {
        check(&mut self.at_primary, &format!("{commands}\nSELECT 0\nSET after 1"));
        let at_replica = &mut self.at_replica;
        wait_until("the replica has stopped", || {
            at_replica.info("replication", "master_link_stopped") == "1"
                && at_replica.info("replication", "master_link_status") == "down"
        });
        let error = at_replica.info("replication", "master_link_error");
        assert!(error.contains(reason), "{error}");
        wait_until("the replica has logged the error", || self.replica.log().contains(&error));
        check(&mut self.at_primary, "WAIT 1 1 => :0");
        check(at_replica, "EXISTS before => :1\nEXISTS after => :0");
    }

    fn ignore_errors(&mut self) {
        check(&mut self.at_replica, "CONFIG SET propagation-error-behavior ignore => +OK");
        wait_for_link(&mut self.at_replica);
        wait_until_in_sync(&mut self.at_primary, &mut self.at_replica);
        assert_eq!(self.at_replica.info("replication", "master_link_stopped"), "0");
    }

    fn full_syncs(&mut self) -> String {
        self.at_primary.info("stats", "sync_full")
    }
}

#[test]
fn a_replica_stops_at_an_unknown_command_until_a_full_sync() {
    let mut pair = Pair::start(&[]);
    pair.assert_stop("LPUSH list a", "LPUSH cannot be run: ERR unknown command");
    assert_eq!(pair.full_syncs(), "1");
    pair.follow();
    check(&mut pair.at_replica, "EXISTS list after => :2");
}

#[test]
fn a_replica_runs_no_part_of_a_transaction_with_an_unknown_command() {
    let mut pair = Pair::start(&[]);
    pair.assert_stop("MULTI\nINCR n\nLPUSH list a\nINCR n\nEXEC", "LPUSH");
    check(&mut pair.at_replica, "EXISTS n => :0");
    pair.ignore_errors();
    check(&mut pair.at_replica, "GET n => \"2\"\nEXISTS after => :1");
    assert_eq!(pair.full_syncs(), "1");
}

#[test]
fn a_transaction_that_ran_in_part_never_runs_again() {
    let mut pair = Pair::start(&["--replica-read-only", "no"]);
    check(&mut pair.at_replica, "SET list text");
    pair.assert_stop("MULTI\nINCR n\nRPUSH list a\nEXEC", "WRONGTYPE");
    pair.ignore_errors();
    check(&mut pair.at_replica, "GET n => \"1\"\nLLEN list => :1");
}

#[test]
fn writes_to_a_missing_database_reach_no_other_database() {
    let mut pair = Pair::start(&[]);
    pair.assert_stop("SELECT 5\nSET other 1\nFLUSHDB", "SELECT cannot be run: ERR DB index is out of range");
    pair.ignore_errors();
    check(&mut pair.at_primary, "MULTI\nSET a 1\nSELECT 5\nSET other 2\nEXEC\nWAIT 1 20000 => :1");
    check(&mut pair.at_primary, "CLIENT KILL TYPE replica\nSET other 3\nMULTI\nSET other 4\nSELECT 0\nSET b 1\nEXEC");
    wait_until_in_sync(&mut pair.at_primary, &mut pair.at_replica);
    check(&mut pair.at_replica, "EXISTS before after a b => :4\nDBSIZE => :4");
}

#[test]
fn a_replica_pauses_after_a_full_sync_that_it_cannot_load() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    check(&mut primary.client(), "SELECT 5\nSET other 1");
    // Without a log, a failed load could not bring back the old data.
    let replica = Server::start_with(&[LIMITED, &["--appendonly", "no"]].concat());
    let mut client = replica.client();
    check(&mut client, &format!("SET own 1\nREPLICAOF 127.0.0.1 {}", primary.port()));
    wait_until("the second pause begins", || client.run("INFO replication").text().contains("within 4 seconds"));
    assert!(client.info("replication", "master_link_error").contains("it has a database 5"));
    assert_eq!(primary.client().info("stats", "sync_full"), "2");
    check(&mut client, "EXISTS own => :1");
}

#[test]
fn a_replica_can_be_configured_to_end() {
    let mut pair = Pair::start(&["--propagation-error-behavior", "panic"]);
    check(&mut pair.at_primary, "LPUSH list a");
    assert_eq!(pair.replica.wait_exit(), Some(1));
    // With its position, the next start would end at the same command.
    let position = std::fs::read(pair.replica.path("cairn-log/replication")).unwrap();
    assert_eq!(position[..1024], [0; 1024]);
}

#[test]
fn a_busy_script_on_a_replica_loses_no_write() {
    let mut pair = Pair::start(&["--busy-reply-threshold", "1", "--io-threads", "2"]);
    // With one of these connections, the script runs on another worker than the link to the primary.
    for (number, mut client) in [pair.replica.client(), pair.replica.client()].into_iter().enumerate() {
        client.command(&["PING"]);
        client.send(&encode_command(&["EVAL_RO", "while true do end", "0"]));
        wait_until("the script is busy", || pair.at_replica.run("GET before").is_error());
        check(&mut pair.at_primary, "INCR n\nWAIT 1 50 => :0");
        check(&mut pair.at_replica, "SCRIPT KILL => +OK");
        assert!(client.reply().is_error());
        check(&mut pair.at_primary, "WAIT 1 20000 => :1");
        pair.at_replica.wait_for("GET n", &Reply::bulk(&(number + 1).to_string()));
    }
}

/// Returns a directory with an append-only file. Each line is a command.
fn with_append_only_file(lines: &str) -> DataDirectory {
    let directory = DataDirectory::new();
    let commands: Vec<u8> = lines.lines().flat_map(|line| encode_command(&split_line(line))).collect();
    fs::write(directory.path("appendonly.aof"), commands).expect("write the file");
    directory
}

/// Parts of append-only files that fail, each with a part of its error.
const FAILING: &[(&str, &str)] = &[
    ("XADD s NEWOPTION * f v", "XADD cannot be run"),
    ("MULTI\nINCR n\nBITOP NEW c a b\nEXEC", "BITOP cannot be run: ERR syntax error"),
    ("MULTI\nINCR n\nNEWCOMMAND a\nEXEC", "NEWCOMMAND cannot be run: ERR unknown command"),
    ("EVAL \"redis.pcall('NEWCOMMAND')\" 0", "unknown command"),
    ("EVAL \"redis.pcall('SET','k','v','NEWOPTION')\" 0", "SET cannot be run"),
];

#[test]
fn a_server_does_not_start_with_a_part_of_an_append_only_file() {
    for (lines, reason) in FAILING {
        let directory = with_append_only_file(lines);
        let mut server = Server::spawn_on(&directory, &[]);
        assert_eq!(server.wait_exit(), Some(1), "{lines}");
        let log = server.log();
        assert!(log.contains(reason) && log.contains("aof-load-skip-errors yes"), "{log}");
    }
}

/// A newer server can have added commands after the snapshot of Redis 7.
#[test]
fn the_user_names_the_server_of_a_json_write_with_two_meanings() {
    let snapshot = b"REDIS0010\xfa\x09redis-ver\x057.2.0\xff\0\0\0\0\0\0\0\0";
    let directory = |start: &[u8]| {
        let directory = with_append_only_file("JSON.SET k $ [1]\nJSON.DEL k $[0]");
        let file = directory.path("appendonly.aof");
        fs::write(&file, [start, &fs::read(&file).unwrap()].concat()).unwrap();
        directory
    };
    for start in [&b""[..], snapshot] {
        let mut server = Server::spawn_on(&directory(start), &[]);
        assert_eq!(server.wait_exit(), Some(1));
        assert!(server.log().contains("aof-load-json-dialect"), "{}", server.log());
    }
    for (dialect, conversation) in [("redis8", "EXISTS k => :0"), ("redis-stack", "JSON.GET k => \"[]\"")] {
        let server = Server::start_on(&directory(snapshot), &["--aof-load-json-dialect", dialect]);
        check(&mut server.client(), conversation);
    }
}

#[test]
fn an_index_that_cairn_lacks_counts_as_data_of_a_module() {
    let lines = "_FT._CREATEIFNX v SCHEMA a SPARSE\n_FT._ALIASADDIFNX a v\n_FT._CREATEIFNX i SCHEMA a TAG
        MULTI\nHSET k a x\n_FT._ALTERIFNX i SCHEMA ADD b SPARSE\nEXEC";
    let mut refusing = Server::spawn_on(&with_append_only_file(lines), &[]);
    assert_eq!(refusing.wait_exit(), Some(1));
    assert!(refusing.log().contains("Invalid field type") && refusing.log().contains("rdb-load-skip-modules"));
    let server = Server::start_on(&with_append_only_file(lines), &["--rdb-load-skip-modules", "yes"]);
    check(&mut server.client(), "FT._LIST => [+i]\nFT.SEARCH i @a:{x} NOCONTENT => [:1 \"k\"]");
}

#[test]
fn an_import_with_too_few_databases_names_the_directive() {
    let bus_port = crate::support::free_port().to_string();
    let cluster = ["--cluster-enabled", "yes", "--cluster-port", &bus_port];
    for (lines, arguments, advice) in [
        ("SELECT 16", &[][..], "only 16: raise \"databases\""),
        ("SET a 1\nMOVE a 16", &[], "only 16: raise \"databases\""),
        ("MULTI\nSWAPDB 0 16\nEXEC", &[], "only 16: raise \"databases\""),
        ("SELECT 1", &cluster, "only 1: raise \"cluster-databases\""),
    ] {
        let mut server = Server::spawn_on(&with_append_only_file(lines), arguments);
        assert_eq!(server.wait_exit(), Some(1), "{lines}");
        let log = server.log();
        assert!(log.contains(advice) && !log.contains("skip-errors"), "{log}");
    }
}

#[test]
fn writes_after_a_skipped_select_reach_no_other_database() {
    let lines = "SET a 1\nSELECT 99\nSET wrong1 1\nFLUSHDB\nMOVE a 1\nEVAL \"redis.call('SET','wrong2',1)\" 0\n\
                 MULTI\nSET wrong3 1\nSELECT 0\nSET b 1\nSELECT 99\nSET wrong4 1\nEXEC\nSET wrong5 1\nSELECT 0\n\
                 EVAL \"redis.pcall('SELECT',99) redis.pcall('SET','wrong6',1)\" 0\nSET c 1";
    let server = Server::start_on(&with_append_only_file(lines), &["--aof-load-skip-errors", "yes"]);
    check(&mut server.client(), "EXISTS a b c => :3\nDBSIZE => :3");
    assert!(server.log().contains("raise \"databases\""), "{}", server.log());
}

#[test]
fn an_import_skips_errors_only_on_request() {
    let lines: Vec<&str> =
        FAILING.iter().map(|(lines, _)| *lines).chain(["SELECT 99\nSET other 1\nSELECT 0\nSET last 1"]).collect();
    let directory = with_append_only_file(&lines.join("\n"));
    let import = |options: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command.arg("import").arg("--aof").arg(directory.path("appendonly.aof"));
        command.arg("--into").arg(directory.path("imported")).args(options).output().expect("run the tool")
    };
    let refused = import(&[]);
    assert!(!refused.status.success() && !directory.path("imported").exists());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--skip-errors"));
    let skipped = import(&["--skip-errors"]);
    assert_eq!(skipped.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&skipped.stdout).contains("5 commands failed"));

    let server = Server::start_on(&directory, &["--aof-load-skip-errors", "yes"]);
    check(&mut server.client(), "GET n => \"2\"\nEXISTS last => :1\nDBSIZE => :2");
    assert_eq!(server.client().info("stats", "unexpected_error_replies"), "7");
}

#[test]
fn limits_for_clients_do_not_apply_to_an_import() {
    let lines = "SETRANGE a 1100000 x\nEVAL \"redis.call('SET','b',1) redis.pcall('LPUSH','b',1)\" 0\nHSET h f v\n\
                 HEXPIRE h 1000 FIELDS 1 f";
    let directory = with_append_only_file(lines);
    let server = Server::start_on(&directory, &["--proto-max-bulk-len", "1mb", "--min-replicas-to-write", "1"]);
    check(&mut server.client(), "EXISTS a b => :2\nHGET h f => \"v\"");
}
