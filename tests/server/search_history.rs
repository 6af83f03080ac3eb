//! A restore to an earlier time has the indexes and dictionaries of that time.

use std::fs;

use cairn::base::key_slot::SlotId;
use cairn::log::journal_recovery::RecoveryMode;
use cairn::persistence::offline_log::OfflineLog;

use crate::backup::moment;
use crate::data_versions::copy as copy_log;
use crate::search::{SAMPLE, assert_has_sample, fixture};
use crate::support::{Server, check, start_cluster_with, wait_until};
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
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &earlier]).expect(0, "");
    cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "");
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
    let path = directory.path("data/cairn-log/index-history");
    let mut bytes = fs::read(&path).unwrap();
    bytes[20] ^= 1;
    fs::write(&path, bytes).unwrap();
    cairn(&["check", &directory.text("data")]).expect(1, "index-history");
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

#[test]
fn a_checkpoint_trims_the_history_and_refuses_earlier_times() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-checkpoint-bytes", "1mb"]);
    let (earlier, word) = (moment(), "x".repeat(600_000));
    check(&mut server.client(), &format!("FT.DICTADD d a\nFT.DICTADD d {word}\nFT.DICTDEL d {word}"));
    let path = directory.path("data/cairn-log/index-history");
    wait_until("the history is trimmed", || fs::metadata(&path).unwrap().len() < 1000);
    let later = moment();
    check(&mut server.client(), "FT.DICTADD d b");
    drop(server);
    cairn(&["restore", &directory.text("data"), "--to", &earlier, "--into", &directory.text("earlier")])
        .expect(2, "is too early");
    check(&mut restore_to(&directory, "data", &later, "later").client(), "FT.DICTDUMP d => [\"a\"]");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_cluster_returns_to_its_earlier_indexes() {
    let (nodes, directory) = (start_cluster_with("ccc", 3, &["--log-retention", "3600"]), Directory::new());
    check(&mut nodes[0].server.client(), EARLIER);
    let (earlier, address) = (moment(), nodes[0].address());
    check(&mut nodes[1].server.client(), LATER);
    cairn(&["backup", &directory.text("backup"), "--server", &address, "--at", &earlier]).expect(0, "");
    cairn(&["restore", &directory.text("backup"), "--server", &address, "--replace"]).expect(0, "");
    assert_is_earlier(&nodes[2].server);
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
