//! A restore to an earlier time has the functions, indexes and dictionaries of that time.

use std::fs;

use cairn::base::key_slot::SlotId;
use cairn::log::journal_recovery::RecoveryMode;
use cairn::persistence::offline_log::OfflineLog;

use crate::backup::moment;
use crate::data_versions::copy as copy_log;
use crate::search::{SAMPLE, assert_has_sample, fixture};
use crate::search_cluster::wait_for_indexes;
use crate::support::{Node, Server, check, start_cluster_with, wait_until};
use crate::tool::{Directory, cairn};

/// `tests/fixtures/make-index-history` sends the same commands.
const EARLIER: &str = r#"
    FT.CREATE v1 SCHEMA name TEXT
    FT.CREATE other SCHEMA name TEXT
    FT.ALIASADD shop v1
    FT.SYNUPDATE v1 g boy child
    FT.DICTADD names ada bob
"#;
const LATER: &str = r#"
    FT.SYNUPDATE v1 g kid
    FT.DICTADD names eve
    FT.DICTDEL names bob
    FT.ALTER other SCHEMA ADD size NUMERIC
    FT.CREATE v2 SCHEMA name TAG
    FT.ALIASUPDATE shop v2
    FT.DROPINDEX v1
    FT.CREATE v1 SCHEMA size NUMERIC
    FT.DROPINDEX v1
    FT.DICTADD later word
"#;

fn assert_is_earlier(server: &Server) {
    let conversation = r#"
        FT._LIST          => [+other +v1]
        FT.SYNDUMP shop   => ["boy" ["g"] "child" ["g"]]
        FT.DICTDUMP names => ["ada" "bob"]
        FT.DICTDUMP later => []
        FT.ALTER other SCHEMA ADD size NUMERIC => +OK
    "#;
    check(&mut server.client(), conversation);
}

fn restore_to(directory: &Directory, from: &str, moment: &str, into: &str) -> Server {
    cairn(&["restore", &directory.text(from), "--to", moment, "--into", &directory.text(into)]).expect(0, "");
    directory.serve(into, &[])
}

#[test]
fn a_restore_reverses_each_later_change() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-retention", "3600"]);
    let (empty, mut client) = (moment(), server.client());
    check(&mut client, EARLIER);
    let (earlier, address) = (moment(), format!("127.0.0.1:{}", server.port()));
    check(&mut client, LATER);
    let later = moment();
    wait_until("the drop is logged", || server.log().contains("Dropped the index \"v1\"."));
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &earlier]).expect(0, "");
    cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "includes 2 indexes");
    assert_is_earlier(&server);
    drop(server);
    // The history stays, also in a restored directory.
    check(&mut restore_to(&directory, "data", &later, "later").client(), "FT._LIST => [+other +v2]");
    assert_is_earlier(&restore_to(&directory, "later", &earlier, "earlier"));
    check(&mut restore_to(&directory, "earlier", &empty, "empty").client(), "FT._LIST => []\nFT.DICTDUMP names => []");
}

/// `tests/fixtures/make-index-history` has written the files.
#[test]
fn a_stored_history_is_read_and_its_damage_is_reported() {
    let (directory, moment) = (Directory::new(), fs::read_to_string(fixture("index-history-v1/moment")).unwrap());
    copy_log("index-history-v1/cairn-log", &directory);
    assert_is_earlier(&restore_to(&directory, "data", moment.trim(), "earlier"));
    let path = directory.path("data/cairn-log/index-history-0000000000000001");
    let mut bytes = fs::read(&path).unwrap();
    bytes[20] ^= 1;
    fs::write(&path, bytes).unwrap();
    cairn(&["check", &directory.text("data")]).expect(0, "gap: index-history-0000000000000001 is damaged");
    let server = directory.serve("data", &["--log-retention", "2000000000"]);
    check(&mut server.client(), "FT._LIST => [+other +v2]");
    let address = format!("127.0.0.1:{}", server.port());
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", moment.trim()]).expect(1, "has a gap");
    drop(server);
    // The gap stays in a restored directory.
    for (from, moment, into) in [("data", moment.trim(), "first"), ("first", "1000000000", "second")] {
        cairn(&["restore", &directory.text(from), "--to", moment, "--into", &directory.text(into)])
            .expect(1, "The history of the indexes has a gap");
    }
}

/// `tests/fixtures/make-index-history` has written the files.
#[test]
fn the_history_survives_the_migration() {
    let (directory, moment) = (Directory::new(), fs::read_to_string(fixture("index-history-v1/moment")).unwrap());
    copy_log("index-history-v1/cairn-log", &directory);
    check(&mut directory.serve("data", &["--log-retention", "2000000000"]).client(), "FT.DROPINDEX other => +OK");
    assert!(!directory.path("data/cairn-log/index-history-0000000000000001").exists());
    assert_is_earlier(&restore_to(&directory, "data", moment.trim(), "earlier"));
}

#[test]
fn a_checkpoint_removes_the_history_after_the_retention() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-retention", "3600"]);
    let (word, mut client) = ("x".repeat(600_000), server.client());
    let load = |number| {
        format!("FUNCTION LOAD REPLACE \"#!lua name=l\\nredis.register_function('f', function() return {number} end)\"")
    };
    check(&mut client, &format!("FT.DICTADD d a\n{}", load(1)));
    let (earlier, address) = (moment(), format!("127.0.0.1:{}", server.port()));
    check(&mut client, &format!("FT.DICTADD d {word}\nFT.DICTDEL d {word}\nFT.DICTADD d b\n{}", load(2)));
    let mut compact = |retention| {
        check(&mut client, &format!("CONFIG SET log-retention {retention}\nBGREWRITEAOF"));
        wait_until("the checkpoint ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    };
    compact(3600);
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &earlier]).expect(0, "");
    compact(0);
    drop(server);
    cairn(&["restore", &directory.text("data"), "--to", &earlier, "--into", &directory.text("earlier")])
        .expect(2, "is too early");
    let log = OfflineLog::open(&directory.path("data/cairn-log"), RecoveryMode::Check).unwrap();
    assert!(log.version.slot_log(SlotId::CATALOG).bytes < 1000);
    drop(log);
    let server = directory.serve("data", &[]);
    check(&mut server.client(), "FT.DICTDUMP d => [\"a\" \"b\"]\nFCALL f 0 => :2");
    let address = format!("127.0.0.1:{}", server.port());
    cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "");
    check(&mut server.client(), "FT.DICTDUMP d => [\"a\"]\nFCALL f 0 => :1");
}

/// Stops the node, and replaces its log by the state of a moment.
fn restore_node(node: &mut Node, moment: &str) {
    let (log, restored) = (node.directory.path("cairn-log"), node.directory.path("restored"));
    node.server.kill();
    cairn(&["restore", log.to_str().unwrap(), "--to", moment, "--into", restored.to_str().unwrap()]).expect(0, "");
    fs::remove_dir_all(&log).unwrap();
    fs::rename(restored.join("cairn-log"), log).unwrap();
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_cluster_returns_to_its_earlier_indexes_although_a_node_was_down() {
    for is_stopped in [false, true] {
        let (mut nodes, directory) = (start_cluster_with("ccc", 3, &["--log-retention", "3600"]), Directory::new());
        check(
            &mut nodes[0].server.client(),
            "FT.CREATE stale SCHEMA a TAG\nFT.ALIASADD shop stale\nFT.DICTADD names x",
        );
        nodes[0].server.kill();
        check(&mut nodes[1].server.client(), &format!("FT.DROPINDEX stale\nFT.DICTDEL names x\n{EARLIER}"));
        let earlier = moment();
        nodes[0].restart();
        wait_for_indexes(&nodes[0], &["other", "v1"]);
        check(&mut nodes[1].server.client(), LATER);
        if is_stopped {
            nodes.iter_mut().for_each(|node| node.server.kill());
            nodes.iter_mut().for_each(|node| restore_node(node, &earlier));
            nodes.iter_mut().for_each(Node::restart);
        } else {
            wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
            let address = nodes[1].address();
            cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &earlier]).expect(0, "");
            cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "");
        }
        nodes.iter().for_each(|node| wait_for_indexes(node, &["other", "v1"]));
        wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
        assert_is_earlier(&nodes[0].server);
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_single_restored_node_changes_no_indexes() {
    let mut nodes = start_cluster_with("ccc", 3, &["--log-retention", "3600"]);
    check(&mut nodes[0].server.client(), "FT.CREATE dropped SCHEMA a TAG\nFT.CREATE flushed SCHEMA a TAG");
    let earlier = moment();
    check(&mut nodes[0].server.client(), "FT.DROPINDEX dropped\nFLUSHALL\nFT.CREATE later SCHEMA a TAG");
    restore_node(&mut nodes[0], &earlier);
    nodes[0].restart();
    nodes.iter().for_each(|node| wait_for_indexes(node, &["flushed", "later"]));
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn only_a_backup_has_the_indexes_of_an_earlier_cluster() {
    for reset in [
        "CLUSTER RESET HARD",
        "MULTI\nFLUSHALL\nCLUSTER RESET HARD\nEXEC",
        "FLUSHALL\nMULTI\nFUNCTION FLUSH\nCLUSTER RESET HARD\nEXEC",
    ] {
        let (mut nodes, directory) = (start_cluster_with("c", 1, &["--log-retention", "3600"]), Directory::new());
        check(&mut nodes[0].server.client(), EARLIER);
        let (earlier, log) = (moment(), nodes[0].directory.path("cairn-log"));
        check(&mut nodes[0].server.client(), &format!("{reset}\nCLUSTER ADDSLOTSRANGE 0 16383"));
        nodes[0].server.kill();
        cairn(&["restore", log.to_str().unwrap(), "--to", &earlier, "--into", &directory.text("copy")])
            .expect(1, "CLUSTER RESET ran after this time");
        check(&mut directory.serve("copy", &[]).client(), "FT._LIST => []");
        nodes[0].restart();
        cairn(&["backup", &directory.text("backup"), "--server", &nodes[0].address(), "--at", &earlier, "--verify"])
            .expect(1, "includes 2 indexes");
    }
}

#[test]
fn a_restore_brings_back_the_indexes_that_were_removed_later() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-retention", "3600"]);
    let mut client = server.client();
    check(&mut client, &format!("FT.CREATE gone SCHEMA a TAG\nFT.DROPINDEX gone\n{SAMPLE}"));
    let (moment, address) = (moment(), format!("127.0.0.1:{}", server.port()));
    check(&mut client, "FLUSHALL\nFT._LIST => []\nFT.CREATE later TEMPORARY 3600 SCHEMA a TAG");
    check(&mut client, "FT.CREATE products SCHEMA other TAG");
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &moment]).expect(0, "4 keys");
    cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "Restored 4 keys");
    assert_has_sample(&server);
    check(&mut client, "FT.DROPINDEX users\nFT.CREATE later TEMPORARY 3600 SCHEMA a TAG => +OK");
    drop(server);
    cairn(&["restore", &directory.text("data"), "--to", &moment, "--into", &directory.text("earlier")]).expect(0, "");
    assert_has_sample(&directory.serve("earlier", &[]));
}

#[test]
fn a_restore_to_the_last_millisecond_before_a_flush_has_the_indexes() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-retention", "3600"]);
    check(&mut server.client(), &format!("{SAMPLE}\nMULTI\nFLUSHALL\nDEBUG SLEEP 0.02\nEXEC"));
    drop(server);
    let log = OfflineLog::open(&directory.path("data/cairn-log"), RecoveryMode::Check).unwrap();
    let mut buffer = Vec::new();
    let flush = log.slot_history(SlotId::of_key(b"p:1"), &mut buffer).unwrap().last().unwrap().unwrap();
    let restore = |name: &str, moment_ms: u64| {
        let moment = format!("{}.{:03}", moment_ms / 1000, moment_ms % 1000);
        cairn(&["restore", &directory.text("data"), "--to", &moment, "--into", &directory.text(name)]).expect(0, "");
        directory.serve(name, &[])
    };
    assert_has_sample(&restore("before", flush.header.time_ms - 1));
    check(&mut restore("after", flush.header.time_ms).client(), "FT._LIST => []\nDBSIZE => :0");
}
