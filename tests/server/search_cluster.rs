//! Indexes in a cluster: any node answers for all shards, and the definitions reach all nodes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::atomic_moves::{begin_move, wait_for_end};
use crate::support::{
    Client, DataDirectory, Node, Program, Protocol, Reply, SILENT_TIMEOUT, Server, SetOnDrop, check, run_on_owner,
    start_cluster, start_cluster_with, wait_until, wait_within,
};
use crate::tool::{Directory, cairn};

const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC color TAG name TEXT => +OK";
const WORDS: &str = "FT.SYNUPDATE i g item012 dozen => +OK\nFT.DICTADD extra item01x => :1";

fn writes(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|n| format!("HSET d:{n} n {n} color {} name item{n:03}", ["red", "blue", "green"][n % 3]))
}

fn fill(nodes: &[Node], count: usize) {
    let mut clients: Vec<Client> = nodes.iter().map(|node| node.server.client()).collect();
    writes(count).for_each(|line| assert!(clients.iter_mut().any(|client| !client.run(&line).is_error())));
}

pub fn wait_for_indexes(node: &Node, names: &[&str]) {
    wait_until("the node has the definitions", || {
        node.run("FT._LIST").items().iter().map(Reply::text).eq(names.to_vec())
    });
}

#[test]
fn any_node_has_the_replies_of_a_single_server() {
    let (nodes, single) = (start_cluster("cccc", 3), Server::start());
    check(&mut nodes[1].server.client(), &format!("{CREATE}\nFT.ALIASADD a i => +OK\n{WORDS}"));
    check(&mut nodes[2].server.client(), "FT.CREATE i SCHEMA other TAG => contains \"already exists\"");
    check(
        &mut single.client(),
        &format!("{CREATE}\nFT.ALIASADD a i\n{WORDS}\n{}", writes(60).collect::<Vec<_>>().join("\n")),
    );
    fill(&nodes, 60);
    for server in nodes.iter().map(|node| &node.server).chain([&single]) {
        check(&mut server.client(), "ACL SETUSER few on nopass +@all ~d:1* %W~d:2*");
    }
    for (node, protocol, user) in
        [(0, Protocol::Resp2, "default"), (2, Protocol::Resp3, "few"), (3, Protocol::Resp3, "default")]
    {
        let mut clients = [single.client(), nodes[node].server.client()];
        for client in &mut clients {
            client.hello(protocol);
            check(client, &format!("AUTH {user} any => +OK"));
        }
        for line in [
            "FT.SEARCH a @color:{red} SORTBY n DESC LIMIT 3 5 WITHSORTKEYS",
            "FT.SEARCH i * SORTBY name LIMIT 1 4 RETURN 1 n",
            "FT.SEARCH i item01* LIMIT 0 0",
            "FT.SEARCH i @n:[",
            "FT.SEARCH none *",
            "FT.AGGREGATE i * GROUPBY 1 @color REDUCE AVG 1 @n REDUCE TOLIST 1 @name SORTBY 1 @color",
            "FT.AGGREGATE i * LOAD * FILTER @n>11 SORTBY 2 @n DESC LIMIT 2 3",
            "FT.TAGVALS i color",
            "FT.SEARCH i dozen HIGHLIGHT",
            "FT.SPELLCHECK i item01 TERMS INCLUDE extra",
            "FT._LIST",
        ] {
            let [expected, found] = clients.each_mut().map(|client| client.run(line));
            assert_eq!(found, expected, "{line} on node {node}");
        }
    }
    assert_eq!(nodes[3].run("FT.INFO a").field("num_docs"), &Reply::Integer(60));
    // The first shard owns the slot of {bar}.
    let conversation = r#"
        FT.CREATE one PREFIX 1 {bar} SCHEMA n NUMERIC
        HSET {bar}1 n 1
        EVAL "return redis.call('FT.SEARCH', 'one', '*', 'NOCONTENT')" 0 => [:1 "{bar}1"]
        EVAL "return redis.call('FT.SEARCH', 'i', '*')" 0                => contains "needs other shards"
        WAIT 1 0                                                         => :1
        CONFIG RESETSTAT
    "#;
    check(&mut nodes[0].server.client(), conversation);
    nodes[3].server.client().wait_for("DBSIZE", &nodes[0].run("DBSIZE"));
    check(&mut nodes[3].server.client(), "READONLY\nFT.SEARCH one * NOCONTENT => [:1 \"{bar}1\"]");
    assert!(!nodes[0].run("INFO commandstats").text().contains("ft._shard|query"));

    let directory = Directory::new();
    cairn(&["backup", &directory.text("backup"), "--server", &nodes[0].address()]).expect(0, "61 keys");
    check(&mut nodes[2].server.client(), "FT.DROPINDEX a DD => +OK\nDBSIZE => :0\nFT._LIST => [+one]");
    check(&mut nodes[1].server.client(), "DBSIZE => :0");
    cairn(&["restore", &directory.text("backup"), "--server", &nodes[0].address(), "--replace"]).expect(0, "61 keys");
    check(
        &mut nodes[1].server.client(),
        "FT.SEARCH a * LIMIT 0 0 => [:60]\nFT.SEARCH a dozen LIMIT 0 0 => [:1]\nFT.DICTDEL extra item01x => :1",
    );
}

#[test]
fn an_index_goes_only_with_the_flush_of_all_shards() {
    let mut nodes = start_cluster("cccc", 3);
    let flush = |node: &Node| check(&mut node.server.client(), "FLUSHALL => +OK");
    let assert_count = |node: &Node, count: i64| {
        check(&mut node.server.client(), &format!("READONLY\nFT.SEARCH i * LIMIT 0 0 => [:{count}]"));
    };
    check(&mut nodes[1].server.client(), &format!("{CREATE}\n{WORDS}"));
    // The other shards are empty, but not flushed.
    flush(&nodes[1]);
    fill(&nodes, 30);
    let left = 30 - nodes[0].run("DBSIZE").integer();
    check(&mut nodes[0].server.client(), "FLUSHDB => +OK\nHSET d:{bar} n 1\nWAIT 1 0 => :1");
    nodes.iter().for_each(|node| assert_count(node, left + 1));

    // Now each shard has had a flush, but two have documents again.
    let left = left - nodes[2].run("DBSIZE").integer();
    flush(&nodes[2]);
    nodes.iter().for_each(|node| assert_count(node, left + 1));
    check(&mut nodes[2].server.client(), r#"FT.DICTDUMP extra => ["item01x"]"#);

    nodes[2].server.kill();
    nodes[2].restart();
    wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
    nodes[0].server.client().wait_for("FT.SEARCH i * LIMIT 0 0", &Reply::Array(vec![Reply::Integer(left + 1)]));
    nodes[..2].iter().for_each(flush);
    check(&mut nodes[2].server.client(), "FT._LIST => []\nFT.DICTDUMP extra => []");
    wait_for_indexes(&nodes[3], &[]);

    for _ in 0..3 {
        check(&mut nodes[2].server.client(), CREATE);
        fill(&nodes, 30);
        let mut clients: Vec<Client> = nodes[..3].iter().map(|node| node.server.client()).collect();
        clients.iter_mut().for_each(|client| client.send_line("FLUSHALL"));
        clients.iter_mut().for_each(|client| assert_eq!(client.reply(), Reply::ok()));
    }
    // The earlier flushes do not count for a new index.
    check(&mut nodes[2].server.client(), CREATE);
    nodes[..2].iter().for_each(flush);
    assert_count(&nodes[0], 0);
    check(&mut nodes[2].server.client(), "MULTI\nFLUSHALL\nEXEC => [+OK]");
    nodes.iter().for_each(|node| wait_for_indexes(node, &[]));
}

#[test]
fn a_flush_of_the_only_shard_removes_the_indexes() {
    let nodes = start_cluster("cc", 1);
    check(
        &mut nodes[0].server.client(),
        &format!("{CREATE}\nHSET d:1 n 1\nMULTI\nFLUSHALL\nFT._LIST\nEXEC => [+OK []]"),
    );
    check(&mut nodes[0].server.client(), "SET later 1\nWAIT 1 0 => :1");
    check(&mut nodes[1].server.client(), "DBSIZE => :1\nFT._LIST => []");
}

#[test]
fn queries_that_wait_for_a_frozen_shard_delay_no_other_query() {
    // The frozen node must not count as failed during the test.
    let nodes = start_cluster_with("ccc", 3, &["--cluster-node-timeout", "600000"]);
    let mut client = nodes[0].server.client();
    // The second shard owns the slot of {c}, and the first that of {bar}.
    check(&mut client, &format!("{CREATE}\nFT.CREATE near PREFIX 1 {{c}} SCHEMA n NUMERIC => +OK"));
    check(&mut nodes[1].server.client(), "HSET {c}1 n 1\nHSET d:{c} n 1");
    check(&mut client, "HSET d:{bar}1 n 1\nHSET d:{bar}2 n 2");
    let cursor = client.run("FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 2").items()[1].integer();
    nodes[2].server.signal("STOP");
    let mut waiting: Vec<Client> = (0..200).map(|_| nodes[0].server.client()).collect();
    waiting.iter_mut().for_each(|client| client.send_line("FT.SEARCH i * LIMIT 0 0 TIMEOUT 0"));
    wait_until("all queries wait", || client.info("clients", "blocked_clients") == "200");
    let conversation = format!(
        r#"
        FT.SEARCH near * NOCONTENT TIMEOUT 0  => [:1 "{{c}}1"]
        FT.CURSOR READ i {cursor}             => [[:0 ["n" "2"]] :0]
        CONFIG SET search-timeout 20
        "#
    );
    check(&mut client, &conversation);
    for line in ["FT.SEARCH i * TIMEOUT 30", "FT.AGGREGATE i *", "FT.SEARCH unknown * TIMEOUT 30", "TS.MGET FILTER a=b"]
    {
        assert!(client.run(line).is_error(), "{line}");
    }
    check(&mut client, "CONFIG SET search-on-timeout return\nFT.SEARCH i * LIMIT 0 0 TIMEOUT 500 => [:3]");
    assert!(!waiting.iter_mut().any(Client::has_received));
    nodes[2].server.signal("CONT");
    waiting.iter_mut().for_each(|client| assert_eq!(client.reply(), Reply::Array(vec![Reply::Integer(3)])));
}

#[test]
fn a_hybrid_query_has_a_cursor_for_each_list() {
    let (nodes, single) = (start_cluster("cc", 2), Server::start());
    let create = "FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2 => +OK";
    [&single, &nodes[0].server].iter().for_each(|server| check(&mut server.client(), create));
    for letter in 'a'..='o' {
        let line = format!("HSET {letter} t {} v {letter}", if letter > 'c' { "red" } else { "blue" });
        assert_eq!(run_on_owner(&nodes, &line), Some(single.client().run(&line)));
    }
    for (server, protocol) in
        [(&single, Protocol::Resp2), (&single, Protocol::Resp3), (&nodes[1].server, Protocol::Resp2)]
    {
        let mut client = server.client();
        client.hello(protocol);
        let mut keys = |text: &str, steps: &str| {
            let reply = client.run(&format!(
                "FT.HYBRID i SEARCH {text} VSIM @v $v KNN 2 K 3 {steps} PARAMS 2 v a WITHCURSOR COUNT 5"
            ));
            assert!(reply.field("warnings").items().is_empty());
            ["SEARCH", "VSIM"].map(|list| {
                let (mut id, mut pages) = (reply.field(list).integer(), Vec::new());
                while id != 0 {
                    let read = client.run(&format!("FT.CURSOR READ i {id}"));
                    let rows: Vec<&Reply> = match protocol {
                        Protocol::Resp2 => read.items()[0].items()[1..].iter().collect(),
                        Protocol::Resp3 => read.items()[0]
                            .field("results")
                            .items()
                            .iter()
                            .map(|row| row.field("extra_attributes"))
                            .collect(),
                    };
                    pages.push(rows.iter().map(|row| row.field("__key").text()).collect::<String>());
                    id = read.items()[1].integer();
                }
                pages
            })
        };
        let [text, vector] = keys("red", "");
        assert_eq!((text.iter().map(String::len).collect(), vector), (vec![5, 5, 2], vec!["abc".to_owned()]));
        assert_eq!(keys("red", "SORTBY 2 @__key DESC"), [vec!["onmlk", "jihgf", "ed"], vec!["cba"]]);
        assert_eq!(keys("red", "SORTBY 2 @__key ASC LIMIT 1 2"), [["ef"], ["bc"]]);
        assert_eq!(keys("green", "LOAD 2 @__key @t"), [[""], ["abc"]]);
    }
    // If only one cursor is allowed, none stays.
    let conversation = r#"
        CONFIG SET search-index-cursor-limit 1
        FT.HYBRID i SEARCH red VSIM @v $v PARAMS 2 v a WITHCURSOR => contains "at most 1 cursors"
    "#;
    check(&mut single.client(), conversation);
    assert!(single.client().run("FT.AGGREGATE i * WITHCURSOR COUNT 1").items()[1].integer() > 0);
}

fn logged_in(node: &Node) -> Client {
    let mut client = node.server.client();
    check(&mut client, "AUTH secret => +OK");
    client
}

#[test]
fn nodes_with_only_requirepass_log_in_to_each_other() {
    let mut nodes = start_cluster("ccc", 2);
    let (target, port) = (nodes[1].id(), nodes[0].server.port());
    // A node without a password gets none.
    check(&mut nodes[0].server.client(), &format!("CONFIG SET requirepass secret\n{CREATE}"));
    assert!(!nodes[1].run("INFO commandstats").text().contains("cmdstat_auth"));
    nodes[1..].iter().for_each(|node| check(&mut node.server.client(), "CONFIG SET requirepass secret"));
    nodes.iter().for_each(|node| check(&mut logged_in(node), "CLIENT KILL TYPE normal\nCLIENT KILL TYPE replica"));
    let conversation = "HSET d:{bar} n 1\nWAIT 1 0 => :1\nFT.SEARCH i * LIMIT 0 0 => [:1]\nTS.QUERYINDEX a=b => []";
    check(&mut logged_in(&nodes[0]), &format!("{conversation}\nFT.DICTADD d word => :1"));
    check(&mut logged_in(&nodes[0]), &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 5061 5061 NODE {target} => +OK"));
    logged_in(&nodes[1]).wait_for("EXISTS d:{bar}", &Reply::Integer(1));

    // Another server gets the address of the first primary. Its replica and the other shard try to reach it.
    check(&mut logged_in(&nodes[2]), "CONFIG SET cluster-replica-no-failover yes");
    nodes[0].server.kill();
    let directory = DataDirectory::new();
    std::fs::write(directory.path("empty.conf"), "").unwrap();
    let stranger = Server::start_at(port, Program::Cairn, &directory, &directory.path("empty.conf"), &[]);
    let mut observer = stranger.client();
    check(&mut observer, "CONFIG SET requirepass other");
    assert!(logged_in(&nodes[1]).run("FT.SEARCH i * TIMEOUT 1500").is_error());
    wait_until("the stranger has asked for a password", || {
        observer.run("INFO errorstats").text().contains("errorstat_NOAUTH")
    });
    assert!(!observer.run("INFO commandstats").text().contains("cmdstat_auth"));
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_node_that_was_away_gets_the_changes() {
    // Snapshots alone must keep the versions of the definitions.
    let mut nodes = start_cluster_with("ccc", 3, &["--appendonly", "no"]);
    check(&mut nodes[0].server.client(), "FT.CREATE gone SCHEMA a TAG => +OK");
    fill(&nodes, 30);
    check(&mut nodes[2].server.client(), "SAVE");
    nodes[2].server.kill();
    check(&mut nodes[0].server.client(), &format!("FT.DROPINDEX gone => +OK\n{CREATE}"));
    check(&mut nodes[1].server.client(), "FT.SEARCH i * TIMEOUT 50 => contains \"CLUSTERDOWN\"\nSAVE");
    let mut client = nodes[1].server.client();
    client.hello(Protocol::Resp3);
    check(&mut client, "CONFIG SET search-on-timeout return");
    let (part, count) =
        (client.run("FT.SEARCH i * TIMEOUT 2000"), nodes[0].run("DBSIZE").integer() + nodes[1].run("DBSIZE").integer());
    assert_eq!((part.field("total_results").integer(), part.field("warning").items().len()), (count, 1));
    nodes[1].server.kill();
    check(&mut nodes[0].server.client(), "FT.CREATE minority SCHEMA a TAG => contains \"CLUSTERDOWN\"\nSAVE");
    nodes[0].server.kill();
    nodes.iter_mut().for_each(Node::restart);
    nodes.iter().for_each(|node| wait_for_indexes(node, &["i"]));
    nodes[2].server.client().wait_for("FT.SEARCH i * LIMIT 0 0", &Reply::Array(vec![Reply::Integer(30)]));
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn changes_on_several_nodes_at_once_are_all_kept() {
    let nodes = start_cluster("ccc", 3);
    fill(&nodes, 10);
    check(&mut nodes[0].server.client(), "FT.CREATE short TEMPORARY 1 PREFIX 1 d: SCHEMA n NUMERIC => +OK");
    std::thread::scope(|scope| {
        for (number, mut client) in nodes.iter().map(|node| node.server.client()).enumerate() {
            scope.spawn(move || {
                (0..10).for_each(|word| check(&mut client, &format!("FT.DICTADD d {number}-{word} => :1")))
            });
        }
    });
    nodes.iter().for_each(|node| assert_eq!(node.run("FT.DICTDUMP d").items().len(), 30));
    // Each node also tries to remove the temporary index.
    nodes.iter().for_each(|node| wait_for_indexes(node, &[]));
    nodes.iter().for_each(|node| assert_eq!(node.run("DBSIZE"), Reply::Integer(0)));
}

#[test]
fn nodes_log_in_to_each_other() {
    let nodes = start_cluster_with("cc", 2, &["--masteruser", "peer", "--masterauth", "secret"]);
    let mut client = nodes[0].server.client();
    for (rules, error) in [("off", "WRONGPASS"), ("on >secret ~*", "NOPERM"), ("+ft._shard resetkeys ~d:*", "NOPERM")] {
        nodes.iter().for_each(|node| assert_eq!(node.run(&format!("ACL SETUSER peer {rules}")), Reply::ok()));
        check(&mut client, &format!("FT.CREATE i SCHEMA a TAG => contains \"{error}\""));
    }
    nodes.iter().for_each(|node| assert_eq!(node.run("ACL SETUSER peer ~*"), Reply::ok()));
    check(&mut client, "FT.CREATE i SCHEMA a TAG => +OK\nFT.SEARCH i * => [:0]\nFT.DROPINDEX i DD => +OK");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_primary_without_indexes_prevents_a_new_one() {
    let nodes = start_cluster("ccr", 3);
    check(&mut nodes[0].server.client(), "FT.CREATE i SCHEMA a TAG => contains \"does not know\"\nFT._LIST => []");
}

/// Moves a slot key by key.
pub fn migrate(nodes: &[Node], slot: i64, [source, target]: [&Node; 2]) {
    assert_eq!(target.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", source.id())), Reply::ok());
    assert_eq!(source.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", target.id())), Reply::ok());
    for key in source.run(&format!("CLUSTER GETKEYSINSLOT {slot} 1000")).items() {
        let line = format!("MIGRATE 127.0.0.1 {} {} 0 20000", target.server.port(), key.text());
        assert_eq!(source.run(&line), Reply::ok());
    }
    for node in [target, source].into_iter().chain(nodes.iter().filter(|node| node.is_primary())) {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {}", target.id()));
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn each_count_is_exact_or_an_error_under_writes_moves_and_kills() {
    const COUNT: usize = 900;
    let mut nodes = start_cluster_with("cccccc", 3, &["--cluster-node-timeout", "3000"]);
    check(&mut nodes[0].server.client(), CREATE);
    fill(&nodes, COUNT - 200);
    (0..200).for_each(|n| _ = run_on_owner(&nodes, &format!("HSET d:{{bar}}{n} n {n} color red")).unwrap());
    let series = (0..COUNT).map(|n| format!("TS.CREATE {}{n} LABELS all 1", if n < 200 { "{bar}" } else { "s" }));
    series.for_each(|line| _ = run_on_owner(&nodes, &line).unwrap());
    nodes[..3].iter().for_each(|node| check(&mut node.server.client(), "WAIT 1 0 => :1"));
    let (is_done, exact_count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let ask = |mut client: Client, lines: &[&str]| {
        for (round, line) in lines.iter().cycle().enumerate().take_while(|_| !is_done.load(Ordering::Relaxed)) {
            client.run(&format!("HSET d:{} name other{round}", round % 500));
            let reply = client.run(line);
            if !reply.is_error() && line.starts_with("TS.") {
                assert_eq!(reply.items().len(), COUNT, "{line}");
            } else if !reply.is_error() {
                assert_eq!(reply.items()[0], Reply::Integer(COUNT as i64), "{line}");
                let is_whole = reply.items().len() == 1 || reply.items().len() == COUNT + 1;
                assert!(is_whole, "{line}: {} items", reply.items().len());
                exact_count.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    let wait_for_answers = || {
        let before = exact_count.load(Ordering::Relaxed);
        wait_within(SILENT_TIMEOUT, "queries succeed", || exact_count.load(Ordering::Relaxed) > before + 4);
    };
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&is_done);
        let clients = [nodes[1].server.client(), nodes[5].server.client()];
        let lines: [&[&str]; 2] = [
            &["FT.SEARCH i * LIMIT 0 0", "TS.MGET FILTER all=1"],
            &["FT.AGGREGATE i * LOAD 1 color", "FT.SEARCH i * NOCONTENT LIMIT 0 1000"],
        ];
        clients.into_iter().zip(lines).for_each(|(client, lines)| _ = scope.spawn(move || ask(client, lines)));
        for _ in 0..3 {
            migrate(&nodes, 5061, [&nodes[0], &nodes[1]]);
            wait_for_answers();
            migrate(&nodes, 5061, [&nodes[1], &nodes[0]]);
            wait_for_answers();
            for [source, target] in [[0, 2], [2, 0]] {
                assert_eq!(begin_move(&nodes[source], &nodes[target], "3000 5100"), Reply::ok());
                assert_eq!(wait_for_end(&nodes[source]), "success");
                wait_for_answers();
            }
        }
        check(&mut nodes[0].server.client(), "SET {bar}mark 1\nWAIT 1 0 => :1");
        nodes[0].server.kill();
        wait_within(SILENT_TIMEOUT, "the replica takes over", || nodes[3].is_primary());
        wait_for_answers();
        nodes[0].restart();
        wait_for_answers();
    });
}
