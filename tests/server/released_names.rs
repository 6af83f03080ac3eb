//! A program that was written against a release keeps working: every name that a release had still exists.
//!
//! `tests/fixtures/released-names` has a file for each release, with a line `KIND NAME` for each name that it added.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::support::{Client, DataDirectory, Reply, Server, run_to_exit, start_cluster, wait_until};
use crate::tool::cairn;

const KINDS: [&str; 9] = ["directive", "section", "info", "cluster-info", "command", "debug", "tool", "server", "make"];

fn released(kind: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released-names")).unwrap() {
        for line in fs::read_to_string(file.unwrap().path()).unwrap().lines().filter(|line| !line.starts_with('#')) {
            let (found, name) = line.split_once(' ').filter(|(found, _)| KINDS.contains(found)).expect(line);
            names.extend((found == kind).then(|| name.to_owned()));
        }
    }
    assert!(!names.is_empty(), "{kind}");
    names
}

#[track_caller]
fn assert_all_exist(kind: &str, mut exists: impl FnMut(&str) -> bool) {
    let missing: Vec<String> = released(kind).into_iter().filter(|name| !exists(name)).collect();
    assert!(missing.is_empty(), "{kind}: {missing:?} are missing");
}

fn field_names(reply: &Reply) -> Vec<String> {
    reply.text().lines().filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect()
}

#[test]
fn directives_exist() {
    let server = Server::start();
    let mut client = server.client();
    assert_all_exist("directive", |name| match client.command(&["CONFIG", "GET", name]).items() {
        // An unset `replicaof` has no line.
        [_, _] if ["replicaof", "slaveof"].contains(&name) => cairn::config::load_text(&format!("{name} a 1")).is_ok(),
        [_, value] => cairn::config::load_text(&format!("{name} \"{}\"", value.text())).is_ok(),
        // These directives exist only in files.
        _ => ["/dev/null", "a b"].iter().any(|value| cairn::config::load_text(&format!("{name} {value}")).is_ok()),
    });
}

#[test]
fn log_settle_bytes_is_an_alias() {
    let values = |server: &Server| server.client().run("CONFIG GET log-settle-b* log-checkpoint-bytes");
    let both = |bytes| Reply::Array(["log-settle-bytes", bytes, "log-checkpoint-bytes", bytes].map(Reply::bulk).into());
    assert_eq!(values(&Server::start_with(&["--log-settle-bytes", "2mb"])), both("2097152"));
    let server = Server::start_with_file("log-settle-bytes 1mb\n", &[]);
    assert_eq!(values(&server), both("1048576"));
    assert_eq!(server.client().run("CONFIG SET log-settle-bytes 8kb"), Reply::ok());
    assert_eq!(values(&server), both("8192"));
    assert_eq!(server.client().run("CONFIG REWRITE"), Reply::ok());
    let file = fs::read_to_string(server.path("test.conf")).unwrap();
    assert!(file.starts_with("log-checkpoint-bytes 8kb\n") && !file.contains("settle"), "{file}");
}

#[test]
fn old_names_of_info_fields_have_the_values_of_the_new_names() {
    let server = Server::start_with(&["--log-checkpoint-bytes", "4096"]);
    let mut client = server.client();
    wait_until("a checkpoint has moved a change", || {
        client.command(&["SET", "k", &"v".repeat(5000)]);
        ["log_settle_passes", "log_settled_bytes"].iter().all(|name| client.info("persistence", name) != "0")
    });
    let info = client.run("INFO persistence");
    let value = |name| info.text().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name);
    assert_eq!([value("log_stopped"), value("log_settle_error")], ["no", "none"]);
    for (old, new) in [
        ("log_settle_passes", "log_checkpoints"),
        ("log_settled_bytes", "log_slot_log_bytes"),
        ("log_writer_delay_ms", "log_write_delay_ms"),
    ] {
        assert_eq!(value(old), value(new), "{old}");
    }
}

/// Some fields exist only in some states. The test brings servers into each of these states.
#[test]
fn info_fields_exist() {
    let mut seen = BTreeSet::new();
    let mut collect_with = |client: &mut Client, field: &str| {
        wait_until(field, || {
            seen.extend(field_names(&client.run("INFO everything debug")));
            seen.contains(field)
        });
    };
    let directory = DataDirectory::new();
    let primary = Server::start_on(&directory, &["--unixsocket", "socket", "--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    assert_all_exist("section", |name| client.command(&["INFO", name]).text().starts_with('#'));
    for line in ["SET k v", "NOSUCH", "DEBUG POPULATE 1000", "SAVE", "CONFIG SET min-replicas-to-write 1"] {
        client.run(line);
    }

    // The delays keep the load and the full sync running until the servers end.
    let copy = DataDirectory::new();
    fs::copy(directory.path("dump.rdb"), copy.path("dump.rdb")).unwrap();
    let mut loading = Server::spawn_on(&copy, &["--key-load-delay", "100000"]);
    wait_until("the server listens", || loading.try_client().is_some());
    collect_with(&mut loading.client(), "loading_start_time");
    assert_eq!(client.run("CONFIG SET rdb-key-save-delay 100000"), Reply::ok());
    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    collect_with(&mut replica.client(), "master_sync_total_bytes");
    collect_with(&mut client, "slave0");

    // A shutdown waits for a replica that lacks a write.
    let stopping = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let paused = Server::start_with(&["--replicaof", "127.0.0.1", &stopping.port().to_string()]);
    let mut client = stopping.client();
    wait_until("the replica is online", || client.run("INFO replication").text().contains("state=online"));
    collect_with(&mut paused.client(), "master_link_up_since_seconds");
    paused.signal("STOP");
    assert_eq!(client.run("SET k v"), Reply::ok());
    stopping.signal("TERM");
    collect_with(&mut client, "shutdown_in_milliseconds");
    assert_all_exist("info", |name| seen.contains(name));
}

#[test]
fn commands_and_cluster_fields_exist() {
    let nodes = start_cluster("c", 1);
    let mut client = nodes[0].server.client();
    assert_all_exist("command", |name| client.command(&["COMMAND", "INFO", name]).items()[0] != Reply::Null);
    let fields = field_names(&client.run("CLUSTER INFO"));
    assert_all_exist("cluster-info", |name| fields.iter().any(|field| field == name));
    assert_all_exist("debug", |call| {
        let reply = client.run(&format!("DEBUG {call}"));
        !reply.is_error() || !reply.error().contains("unknown subcommand")
    });
}

#[test]
fn flags_and_make_targets_exist() {
    assert_all_exist("server", |flag| run_to_exit(&[flag], "").code == Some(0));
    assert_all_exist("tool", |call| {
        // With `--help`, the tool runs nothing. A flag that needs a value is known if the tool asks for the value.
        let output = cairn(&call.split(' ').chain(["--help"]).collect::<Vec<_>>());
        output.code == 0 || output.error.contains("a value is required")
    });
    let makefile = include_str!("../../Makefile");
    assert_all_exist("make", |target| makefile.contains(&format!("\n{target}:")));
}
