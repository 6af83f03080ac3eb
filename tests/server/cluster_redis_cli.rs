//! `redis-cli --cluster` with nodes of Cairn, and with nodes of Redis or Valkey among them.

use std::process::Command;

use crate::replication::wait_until_in_sync;
use crate::support::{DataDirectory, Node, Reply, SILENT_TIMEOUT, Server, run_on_owner, start_cluster, wait_within};

const KEYS: usize = 500;

/// Runs `redis-cli --cluster`. Returns its output, as an error if it has failed.
fn try_cli(line: &str) -> Result<String, String> {
    let output = Command::new("redis-cli").arg("--cluster").args(line.split(' ')).arg("--cluster-yes").output();
    let output = output.expect("start redis-cli");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn cli(line: &str) -> String {
    try_cli(line).unwrap_or_else(|text| panic!("{line}: {text}"))
}

fn wait_for_agreement(node: &Node) {
    wait_within(SILENT_TIMEOUT, "all nodes agree", || try_cli(&format!("check {}", node.address())).is_ok());
}

fn import_keys(node: &Node) {
    let source = Server::start();
    assert_eq!(source.client().run(&format!("DEBUG POPULATE {KEYS}")), Reply::ok());
    wait_for_agreement(node);
    cli(&format!("import {} --cluster-from 127.0.0.1:{}", node.address(), source.port()));
}

fn expect_all_keys(nodes: &[Node]) {
    for at in 0..KEYS {
        let value = Some(Reply::bulk(&format!("value:{at}")));
        wait_within(SILENT_TIMEOUT, "the key is served", || run_on_owner(nodes, &format!("GET key:{at}")) == value);
    }
}

#[test]
fn import_rebalance_back_up_and_remove() {
    let nodes = start_cluster("cccc", 2);
    let (first, backup) = (nodes[0].address(), DataDirectory::new());
    import_keys(&nodes[0]);
    let keys_before = nodes[0].run("DBSIZE").integer();
    cli(&format!("rebalance {first} --cluster-weight {}=1.06", nodes[0].id()));
    assert!(nodes[0].run("DBSIZE").integer() > keys_before);
    wait_for_agreement(&nodes[0]);
    assert!(cli(&format!("info {first}")).contains(&format!("{KEYS} keys in 2 masters")));
    cli(&format!("backup {first} {}", backup.path("").display()));
    let files = std::fs::read_dir(backup.path("")).expect("the backup").flatten();
    assert_eq!(files.filter(|file| file.path().extension().is_some_and(|extension| extension == "rdb")).count(), 2);
    cli(&format!("del-node {first} {}", nodes[3].id()));
    cli(&format!("set-timeout {first} 12345"));
    assert_eq!(cli(&format!("call {first} CONFIG GET cluster-node-timeout")).matches("\n12345").count(), 3);
    expect_all_keys(&nodes);
}

/// In `kinds`, only the second primary and the replica of the first primary are not Cairn.
fn reshard_both_ways_and_replace_the_other_kind(kinds: &str) {
    let mut nodes = start_cluster(kinds, 3);
    import_keys(&nodes[0]);
    for (source, target, count) in [(&nodes[0], &nodes[1], 200), (&nodes[1], &nodes[0], 150)] {
        let (from, to, keys_before) = (source.id(), target.id(), target.run("DBSIZE").integer());
        cli(&format!("reshard {} --cluster-from {from} --cluster-to {to} --cluster-slots {count}", source.address()));
        assert!(target.run("DBSIZE").integer() > keys_before);
        wait_for_agreement(source);
    }
    for primary in [0, 1] {
        wait_until_in_sync(&mut nodes[primary].server.client(), &mut nodes[primary + 3].server.client());
    }
    for (cairn, other) in [(0, 3), (4, 1)] {
        assert_eq!(nodes[cairn].run("DEBUG DIGEST"), digest_in_cairn(&nodes[other]));
    }
    nodes.remove(1).server.kill();
    wait_within(SILENT_TIMEOUT, "Cairn replaces the killed node", || nodes[3].is_primary());
    expect_all_keys(&nodes);
}

/// Loads the data of a node into Cairn and returns its digest. The programs compute different digests.
fn digest_in_cairn(node: &Node) -> Reply {
    assert_eq!(node.run("SAVE"), Reply::ok());
    let directory = DataDirectory::new();
    std::fs::copy(node.server.path("dump.rdb"), directory.path("dump.rdb")).expect("copy the snapshot");
    Server::start_on(&directory, &[]).client().run("DEBUG DIGEST")
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn slots_move_between_cairn_and_redis() {
    reshard_both_ways_and_replace_the_other_kind("crcrc");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn slots_move_between_cairn_and_valkey() {
    reshard_both_ways_and_replace_the_other_kind("cvcvc");
}
