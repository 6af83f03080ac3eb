//! Indexes in a running server: their stored forms, replicas, backups, and queries beside writes. `tests/modules/` has
//! the comparisons that need RediSearch.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use cairn::base::key_slot::SlotId;
use cairn::log::journal_recovery::RecoveryMode;
use cairn::persistence::offline_log::OfflineLog;

use crate::data_versions::copy as copy_log;
use crate::replication::wait_for_link;
use crate::support::{Client, DataDirectory, Protocol, Reply, Server, check, wait_until};
use crate::tool::{Directory, cairn};

/// The data of `tests/fixtures/make-search`.
pub const SAMPLE: &str = r#"
    FT.CREATE products PREFIX 1 p: STOPWORDS 1 der SCHEMA name AS title TEXT WEIGHT 2 price NUMERIC SORTABLE
    FT.ALTER products SCHEMA ADD tags TAG SEPARATOR ;
    FT.ALIASADD shop products
    FT.CREATE users ON JSON FILTER @age>17 SCHEMA $.age AS age NUMERIC $.place AS place GEO
    HSET p:1 name "the red shoes" price 30 tags "a,b;sale"
    HSET p:2 name "a red shoe" price 20
    JSON.SET u:1 $ "{\"age\":30,\"place\":\"-9.1,38.7\"}"
    JSON.SET u:2 $ "{\"age\":7,\"place\":\"-9.1,38.7\"}"
"#;

pub fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

pub fn assert_has_sample(server: &Server) {
    let conversation = r#"
        FT._LIST                                              => [+products +users]
        FT.SEARCH shop "@title:shoe" SORTBY price RETURN 1 price => [:2 "p:2" ["price" "20"] "p:1" ["price" "30"]]
        FT.SEARCH products "the @tags:{sale}" NOCONTENT       => [:1 "p:1"]
        FT.SEARCH users "@place:[-9 38.7 20 km]" NOCONTENT    => [:1 "u:1"]
    "#;
    check(&mut server.client(), conversation);
}

#[test]
fn the_stored_forms_of_definitions_are_read() {
    let snapshot = DataDirectory::new();
    fs::copy(fixture("search-redis-8.8.rdb"), snapshot.path("dump.rdb")).unwrap();
    assert_has_sample(&Server::start_on(&snapshot, &[]));
    let directory = Directory::new();
    copy_log("search-v1/cairn-log", &directory);
    assert_has_sample(&directory.serve("data", &[]));
    fs::create_dir(directory.path("exported")).unwrap();
    let export = ["export", &directory.text("data"), "--rdb", &directory.text("exported/dump.rdb")];
    cairn(&[&export[..], &["--for", "redis7"]].concat()).expect(2, "the index \"products\" needs RediSearch");
    cairn(&[&export[..], &["--for", "redis8"]].concat()).expect(0, "has 4 keys");
    assert_has_sample(&directory.serve("exported", &[]));
}

/// `tests/fixtures/make-search-words` has written the files.
#[test]
fn stored_synonyms_dictionaries_and_versions_are_read() {
    let conversation = r#"
        FT._LIST                    => [+i]
        FT.SEARCH i child NOCONTENT => [:1 "k"]
        FT.DICTDEL names Ada Zoë    => :2
    "#;
    for name in ["search-words-redis-8.8.rdb", "search-cluster-v1/dump.rdb"] {
        let directory = DataDirectory::new();
        fs::copy(fixture(name), directory.path("dump.rdb")).unwrap();
        let mut server = Server::start_on(&directory, &[]);
        check(&mut server.client(), conversation);
        server.kill();
        check(&mut Server::start_on(&directory, &[]).client(), "FT.SEARCH i child NOCONTENT => [:1 \"k\"]");
    }
    let directory = Directory::new();
    copy_log("search-v1/cairn-log", &directory);
    fs::copy(fixture("search-cluster-v1/functions"), directory.path("data/cairn-log/functions")).unwrap();
    check(&mut directory.serve("data", &[]).client(), &format!("HSET k t kid\n{conversation}"));
    let log = OfflineLog::open(&directory.path("data/cairn-log"), RecoveryMode::Check).unwrap();
    let stored = log.catalog(u64::MAX).unwrap().indexes.encode();
    assert!(stored.windows(4).any(|bytes| bytes == b"gone"), "the version of the removed index is kept");
}

/// `tests/fixtures/make-search-options` has written the files.
#[test]
fn stored_suggestions_and_shapes_are_read() {
    let conversation = r#"
        FT.SUGGET words he WITHPAYLOADS => ["Hello" "greeting" "help" nil]
        FT.SEARCH i "john @area:[CONTAINS $p]" PARAMS 2 p "POINT(2 1)" DIALECT 2 NOCONTENT => [:1 "k"]
    "#;
    let (snapshot, directory) = (DataDirectory::new(), Directory::new());
    fs::copy(fixture("search-options-redis-8.8.rdb"), snapshot.path("dump.rdb")).unwrap();
    check(&mut Server::start_on(&snapshot, &[]).client(), conversation);
    copy_log("search-options-v1", &directory);
    check(&mut directory.serve("data", &[]).client(), conversation);
}

#[test]
fn a_kill_in_a_transaction_keeps_none_of_its_changes_of_indexes_and_functions() {
    let data = DataDirectory::new();
    // The BUSY error shows that the transaction has reached its script.
    let mut server = Server::start_on(&data, &["--busy-reply-threshold", "10"]);
    let (mut client, mut other) = (server.client(), server.client());
    let load = |name| {
        format!("FUNCTION LOAD \"#!lua name={name}\\nredis.register_function('{name}', function() return 1 end)\"")
    };
    check(&mut client, &format!("{SAMPLE}\n{}\nMULTI\n{}\nFUNCTION DELETE old\nFLUSHALL", load("old"), load("new")));
    check(&mut client, "FT.CREATE new SCHEMA a TAG\nEVAL \"while true do end\" 0");
    client.send_line("EXEC");
    wait_until("the script runs", || matches!(other.run("PING"), Reply::Error(_)));
    server.kill();
    let server = Server::start_on(&data, &[]);
    assert_has_sample(&server);
    check(&mut server.client(), "FCALL old 0 => :1\nFCALL new 0 => contains \"Function not found\"");
}

#[test]
fn a_log_that_is_turned_off_keeps_whole_transactions() {
    let data = DataDirectory::new();
    let transaction = "MULTI\nFLUSHALL\nFT.CREATE i SCHEMA a TAG\nHSET k a x\nEXEC";
    let mut server = Server::start_on(&data, &[]);
    for _ in 0..5 {
        let is_off = AtomicBool::new(false);
        let (mut writer, mut client) = (server.client(), server.client());
        check(&mut writer, transaction);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_off.load(Ordering::Relaxed) {
                    check(&mut writer, transaction);
                }
            });
            let reply = client.run("CONFIG SET appendonly no");
            is_off.store(true, Ordering::Relaxed);
            assert_eq!(reply, Reply::ok());
        });
        server.kill();
        server = Server::start_on(&data, &[]);
        check(&mut server.client(), "FT._LIST => [+i]\nDBSIZE => :1");
    }
}

/// The slot of `p:1` has one record in the fixture.
#[test]
fn the_catalog_of_an_interrupted_commit_counts_if_the_log_has_its_record() {
    for (sequence, indexes) in [("0000000000000001", "[+i]"), ("0000000000000002", "[+products +users]")] {
        let directory = Directory::new();
        copy_log("search-v1/cairn-log", &directory);
        let slot = SlotId::of_key(b"p:1").number();
        let prepared = directory.path(&format!("data/cairn-log/functions-{slot:04x}{sequence}"));
        fs::copy(fixture("search-cluster-v1/functions"), &prepared).unwrap();
        // The fixture has no history of its indexes.
        let moment = crate::backup::moment();
        cairn(&["restore", &directory.text("data"), "--to", &moment, "--into", &directory.text("copy")])
            .expect(1, "has a gap");
        // The first start appends record 2. The second one must not take it for the record of the transaction.
        for name in ["copy", "data", "data"] {
            check(&mut directory.serve(name, &[]).client(), &format!("FT._LIST => {indexes}\nHINCRBY p:1 price 1"));
        }
        assert!(!prepared.exists());
    }
}

#[test]
fn an_idle_temporary_index_is_removed_with_its_keys() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let replica = Server::start_with(&["--replicaof", &format!("127.0.0.1 {}", primary.port())]);
    wait_for_link(&mut replica.client());
    let conversation = "MULTI\nFT.CREATE short TEMPORARY 1 PREFIX 1 a SCHEMA g TAG\nHSET a g x\nHSET b g x
        FT.CREATE long TEMPORARY 3600 PREFIX 1 b SCHEMA g TAG\nEXEC\nWAIT 1 0 => :1\nFT._EXPIRE long => contains \"still in use\"";
    check(&mut primary.client(), conversation);
    wait_until("the index is gone", || replica.client().run("FT._LIST").items().len() == 1);
    [primary, replica].iter().for_each(|server| check(&mut server.client(), "FT._LIST => [+long]\nKEYS * => [\"b\"]"));
}

#[test]
fn a_timeout_gives_a_part_only_on_request() {
    let server = Server::start();
    let mut client = server.client();
    fill(&mut client, 5000);
    check(&mut client, "FT.CREATE i SCHEMA n NUMERIC color TAG");
    client.hello(Protocol::Resp3);
    let slow_steps = "APPLY upper(@color) AS color ".repeat(500);
    let line = format!("FT.AGGREGATE i * TIMEOUT 1 {slow_steps}GROUPBY 0 REDUCE COUNT 0 AS count");
    check(&mut client, &format!("{line} => contains \"Timeout\"\nCONFIG SET search-on-timeout return"));
    assert_eq!(client.run(&line).field("warning").items()[0].text(), "Timeout limit was reached");
    check(&mut client, &format!("{line} WITHCURSOR => contains \"Timeout\""));
    assert_eq!(client.run("FT.SEARCH i * TIMEOUT 0").field("warning").items(), []);
}

#[test]
fn definitions_survive_a_kill_and_reach_replicas_and_backups() {
    let (data, directory) = (DataDirectory::new(), Directory::new());
    let mut primary = Server::start_on(&data, &["--repl-diskless-sync-delay", "0"]);
    let follow = ["--replicaof", &format!("127.0.0.1 {}", primary.port())];
    let early = Server::start_with(&follow);
    wait_for_link(&mut early.client());
    check(
        &mut primary.client(),
        &format!("FT.CREATE gone SCHEMA a TAG\n{SAMPLE}\nFT.DROPINDEX gone\nSELECT 1\nFLUSHDB\nWAIT 1 0 => :1"),
    );
    assert_has_sample(&early);
    let late = Server::start();
    check(&mut late.client(), &format!("FT.CREATE own SCHEMA a TAG\nREPLICAOF 127.0.0.1 {}", primary.port()));
    wait_for_link(&mut late.client());
    assert_has_sample(&late);

    let (target, address) = (Server::start(), |server: &Server| format!("127.0.0.1:{}", server.port()));
    cairn(&["backup", &directory.text("backup"), "--server", &address(&primary)]).expect(0, "4 keys");
    cairn(&["restore", &directory.text("backup"), "--server", &address(&target)]).expect(0, "Restored 4 keys");
    assert_has_sample(&target);
    primary.kill();
    assert_has_sample(&Server::start_on(&data, &[]));
}

#[test]
fn a_replica_without_indexes_is_protected() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let follow = ["--replicaof", &format!("127.0.0.1 {}", primary.port())];
    let (mut replica, mut client) = (Server::start_redis(&follow), primary.client());
    wait_for_link(&mut replica.client());
    check(&mut client, "SET plain 1\nWAIT 1 0 => :1\nFT.CREATE i SCHEMA a TAG => contains \"cannot hold indexes\"");
    replica.kill();
    client.wait_for("FT.CREATE i SCHEMA a TAG", &Reply::ok());
    let _replica = Server::start_redis(&follow);
    wait_until("the sync is refused", || {
        client.run("INFO replication").text().contains("refused_replica_lacks:search")
    });
}

#[test]
fn expired_keys_and_fields_do_not_count_before_their_removal() {
    let server = Server::start();
    let mut client = server.client();
    let conversation = "DEBUG SET-ACTIVE-EXPIRE 0\nFT.CREATE i SCHEMA g TAG
        HSET a g x\nHSET b g x other 1\nHSET c other 1\nHSET d g x\nFT.SEARCH i * LIMIT 0 0 => [:4]
        PEXPIRE a 5\nHPEXPIRE b 5 FIELDS 1 g\nHPEXPIRE c 5 FIELDS 1 other";
    check(&mut client, conversation);
    wait_until("only two keys count", || client.run("FT.SEARCH i * LIMIT 0 0").items() == [Reply::Integer(2)]);
    check(&mut client, "FT.SEARCH i @g:{x} NOCONTENT => [:1 \"d\"]\nDBSIZE => :4");
}

fn fill(client: &mut Client, count: usize) {
    let script = "for n = 1, ARGV[1] do redis.call('HSET', 'k' .. n, 'n', n, 'color', 'red', 'kept', 'yes') end";
    client.command(&["EVAL", script, "0", &count.to_string()]);
}

/// In a transaction, the worker writes each reply itself.
#[test]
fn a_query_waits_for_a_new_index_and_has_the_same_reply_from_the_pool() {
    let server = Server::start();
    let mut client = server.client();
    fill(&mut client, 5000);
    check(&mut client, "FT.CREATE i SCHEMA n NUMERIC color TAG\nFT.SEARCH i @color:{red} LIMIT 0 0 => [:5000]");
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        client.hello(protocol);
        for field in ["n", "color"] {
            let words = ["FT.SEARCH", "i", "*", "SORTBY", field, "DESC", "WITHSORTKEYS", "LIMIT", "5", "4000"];
            let from_pool = client.command_bytes(&words);
            client.run("MULTI");
            client.command(&words);
            assert!(client.command_bytes(&["EXEC"]) == [b"*1\r\n", &from_pool[..]].concat(), "{field}");
        }
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn under_writes_each_key_counts_once_and_each_hit_matches() {
    let server = Server::start();
    let (mut client, is_done) = (server.client(), AtomicBool::new(false));
    fill(&mut client, 300);
    check(&mut client, "FT.CREATE i SCHEMA n NUMERIC color TAG kept TAG");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut writer = server.client();
            let rounds = (0..1_000_000).take_while(|_| !is_done.load(Ordering::Relaxed));
            rounds.for_each(|round| {
                _ = writer.run(&format!("HSET k{} color {}", round % 99 + 1, ["red", "blue"][round % 2]))
            });
        });
        for round in 0..100 {
            check(
                &mut client,
                &format!("HSET own kept {round}\nFT.SEARCH i @kept:{{{round}}} NOCONTENT => [:1 \"own\"]"),
            );
            check(&mut client, "FT.SEARCH i @kept:{yes} LIMIT 0 0 => [:300]");
            let page = client.run("FT.SEARCH i @color:{red} SORTBY n RETURN 1 color LIMIT 0 150");
            let hits = page.items()[1..].chunks(2);
            assert!(hits.len() == 150 && hits.clone().all(|hit| hit[1].items()[1].text() == "red"), "{page:?}");
        }
        is_done.store(true, Ordering::Relaxed);
        writer.join().unwrap();
    });
}

#[test]
fn the_deprecated_commands_write_and_read_hashes() {
    let conversation = r#"
        FT.CREATE i PREFIX 1 d: SCHEMA t TEXT n NUMERIC
        FT.ADD i d:1 0.5 FIELDS t hello n 1              => +OK
        FT.ADD i d:1 1 FIELDS t again                    => contains "already exists"
        FT.ADD i d:2 1 REPLACE NOCREATE FIELDS n 1       => contains "does not exist"
        FT.SAFEADD i d:1 1 REPLACE PAYLOAD p FIELDS t x  => +OK
        FT.ADD i d:1 1 REPLACE PARTIAL FIELDS n 3        => +OK
        FT.ADD i d:1 1 REPLACE IF @n>5 FIELDS n 4        => +NOADD
        FT.ADD i other 1 FIELDS n 4                      => +OK
        FT.MGET i d:1 other d:2                          => [["t" "x" "n" "3"] nil nil]
        FT.DEL i other                                   => :1
        FT.GET missing d:1                               => contains "Unknown index"
    "#;
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), conversation);
    let stored = r#"HGETALL d:1 => ["t" "x" "__payload" "p" "n" "3" "__score" "1"]"#;
    check(&mut server.kill_and_restart(&directory, &[]).client(), &format!("{stored}\nFT._DROPIFX i\nDBSIZE => :0"));
}
