//! VECTOR fields in a running server. `crates/search/tests/vectors.rs` compares them with a scan.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::atomic_moves::{move_slots, send_all};
use crate::support::{
    Client, DataDirectory, Protocol, Random, Reply, Server, SetOnDrop, check, run_on_owner, seed_from_environment,
    start_cluster, wait_until,
};
use crate::tool::{Directory, cairn};

/// With INT8, each letter of a word is one number of a vector.
const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT n NUMERIC v VECTOR HNSW 8 TYPE INT8 DIM 8 DISTANCE_METRIC L2 EF_CONSTRUCTION 40";

fn word(random: &mut Random) -> String {
    (0..8).map(|_| char::from(random.between(97, 122) as u8)).collect()
}

fn writes(count: usize, random: &mut Random) -> Vec<String> {
    (0..count).map(|n| format!("HSET d:{n} n {n} t {} v {}", ["red", "blue", "green"][n % 3], word(random))).collect()
}

fn new_random() -> Random {
    Random::new(seed_from_environment("CAIRN_VECTOR_SEED"))
}

fn wait_for_graph(client: &mut Client) {
    wait_until("the graph is complete", || {
        let info = client.run("FT.INFO i");
        ["indexing", "graph_backlog"].iter().all(|name| info.field(name) == &Reply::Integer(0))
    });
}

fn assert_recall(client: &mut Client, random: &mut Random) {
    let mut hits = 0;
    for vector in (0..30).map(|_| word(random)) {
        let [exact, found] = ["HYBRID_POLICY ADHOC_BF", "EF_RUNTIME 30"].map(|option| {
            client.run(&format!(r#"FT.SEARCH i "*=>[KNN 10 @v $v {option}]" PARAMS 2 v {vector} DIALECT 2 NOCONTENT"#))
        });
        hits += found.items()[1..].iter().filter(|key| exact.items().contains(key)).count();
    }
    assert!(hits > 280, "{hits} of 300");
}

#[test]
fn distances_are_fields_of_the_hits() {
    let conversation = r#"
        FT.CREATE i SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2 INDEXMISSING => +OK
        HSET a t "red shoe" n 1 v aa
        HSET b t "red red hat" n 2 v ac
        HSET c t blue n 3 v dd
        HSET long t red n 4 v abc
        HSET none t red n 5
        FT.SEARCH i "*=>[KNN 1 @v $q]" PARAMS 2 q de DIALECT 2 => [:1 "c" ["__v_score" "1" "t" "blue" "n" "3" "v" "dd"]]
        FT.SEARCH i "red=>[KNN 9 @v $q AS d]" PARAMS 2 q de DIALECT 2 SORTBY d RETURN 2 n d => [:2 "b" ["d" "13" "n" "2"] "a" ["d" "25" "n" "1"]]
        FT.SEARCH i "*=>[KNN 2 @v $q]" PARAMS 2 q de DIALECT 2 SORTBY n NOCONTENT LIMIT 0 1 => [:2 "b"]
        FT.SEARCH i "@v:[VECTOR_RANGE 13 $q] | ismissing(@v)" PARAMS 2 q de DIALECT 2 SORTBY n NOCONTENT => [:3 "b" "c" "none"]
        FT.AGGREGATE i "*=>[KNN 2 @v $q AS d]" PARAMS 2 q de DIALECT 2 GROUPBY 0 REDUCE SUM 1 @d AS s => [:1 ["s" "14"]]
        FT.SEARCH i "*=>[KNN 1 @v $q]" PARAMS 2 q abc DIALECT 2 => contains "blob size (3) does not match index's expected size (2)"
        FT.SEARCH i "*=>[KNN 1 @n $q]" PARAMS 2 q ab DIALECT 2  => contains "VECTOR"
        FT.SEARCH i "*=>[KNN 1 @v $q EF_RUNTIME 1000001]" PARAMS 2 q ab DIALECT 2 => contains "1000000"
        FT.CREATE e SCHEMA v VECTOR FLAT 6 TYPE UINT8 DIM 65537 DISTANCE_METRIC L2 => contains "DIM"
        FT.CREATE j ON JSON SCHEMA $.m[*] AS m VECTOR HNSW 6 TYPE FLOAT16 DIM 2 DISTANCE_METRIC IP => +OK
        JSON.SET j1 $ "{\"m\":[[1,2],[5,5]]}"
        JSON.SET j2 $ "{\"m\":[[2,2]]}"
        FT.SEARCH j "*=>[KNN 2 @m $q AS d]" PARAMS 2 q "\x00\x3c\x00\x00" DIALECT 2 RETURN 1 d => [:2 "j1" ["d" "-4"] "j2" ["d" "-1"]]
    "#;
    let server = Server::start();
    let mut client = server.client();
    check(&mut client, conversation);
    assert_eq!(client.run("FT.INFO i").field("hash_indexing_failures"), &Reply::Integer(1));
    let mut results = |options: &str| {
        let reply = client.run(&format!("FT.HYBRID i SEARCH red {options} PARAMS 2 q de"));
        let rows = reply
            .field("results")
            .items()
            .iter()
            .map(|row| row.items().iter().map(Reply::text).collect::<Vec<_>>().join(" "));
        rows.collect::<Vec<_>>().join(", ")
    };
    assert_eq!(
        results("VSIM @v $q KNN 2 K 2 COMBINE RRF 4 CONSTANT 0 WINDOW 2 LIMIT 0 3 SORTBY 2 @__key ASC"),
        "__key b __score 1, __key c __score 1, __key none __score 1"
    );
    assert_eq!(
        results(
            "VSIM @v $q RANGE 2 RADIUS 20 FILTER \"@n:[3 9]\" YIELD_SCORE_AS v COMBINE LINEAR 4 ALPHA 0 BETA 1 LOAD 1 @n LIMIT 0 1"
        ),
        "v 0.5 n 3"
    );
}

#[test]
fn vectors_without_a_direction_come_last_and_do_no_harm() {
    let conversation = r#"
        FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT16 DIM 1 DISTANCE_METRIC COSINE
        HSET zero v "\x00\x00"
        HSET nan v "\x00\x7e"
        HSET infinite v "\x00\x7c"
        HSET one v "\x00\x3c"
        FT.SEARCH i "*=>[KNN 1 @v $q AS d]" PARAMS 2 q "\x00\x40" DIALECT 2 RETURN 1 d  => [:1 "one" ["d" "0"]]
        FT.SEARCH i "*=>[KNN 9 @v $q AS d]" PARAMS 2 q "\x00\x40" DIALECT 2 NOCONTENT SORTBY d => [:4 "one" "infinite" "nan" "zero"]
        FT.SEARCH i "*=>[KNN 2 @v $q]" PARAMS 2 q "\x00\x00" DIALECT 2 LIMIT 0 0        => [:2]
        FT.SEARCH i "@v:[VECTOR_RANGE 2 $q]" PARAMS 2 q "\x00\x40" DIALECT 2 NOCONTENT  => [:1 "one"]
    "#;
    check(&mut Server::start().client(), conversation);
}

#[test]
fn a_query_has_all_its_results_while_keys_are_deleted() {
    let (server, mut random) = (Server::start(), new_random());
    let (mut client, lines, is_done) = (server.client(), writes(60, &mut random), AtomicBool::new(false));
    check(&mut client, CREATE);
    send_all(&mut client, lines.iter().cloned());
    std::thread::scope(|scope| {
        let (_stop, mut writer) = (SetOnDrop(&is_done), server.client());
        let (lines, is_done) = (&lines, &is_done);
        scope.spawn(move || {
            for number in (0..30).cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                check(&mut writer, &format!("DEL d:{number}\n{}", lines[number]));
            }
        });
        for vector in (0..150).map(|_| format!("PARAMS 2 v {} DIALECT 2", word(&mut random))) {
            let rows = client.run(&format!(r#"FT.AGGREGATE i "*=>[KNN 5 @v $v]" LOAD 1 t {vector}"#));
            let hits = client.run(&format!(r#"FT.SEARCH i "*=>[KNN 5 @v $v]" NOCONTENT {vector}"#));
            assert_eq!([rows.items().len(), hits.items().len()], [6, 6]);
        }
    });
}

#[test]
fn a_query_has_all_its_results_while_its_hits_are_deleted_all_the_time() {
    let (server, mut random) = (Server::start(), new_random());
    let (mut client, lines, is_done) = (server.client(), writes(1200, &mut random), AtomicBool::new(false));
    check(&mut client, CREATE);
    send_all(&mut client, lines.iter().cloned());
    std::thread::scope(|scope| {
        let (_stop, mut writer) = (SetOnDrop(&is_done), server.client());
        let (lines, is_done) = (&lines, &is_done);
        scope.spawn(move || {
            // At any time, 100 keys are missing.
            for number in (0..1200).cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                check(&mut writer, &format!("DEL d:{}\n{}", (number + 100) % 1200, lines[number]));
            }
        });
        for vector in (0..10).map(|_| format!("PARAMS 2 v {} DIALECT 2 TIMEOUT 0", word(&mut random))) {
            let rows = client.run(&format!(r#"FT.AGGREGATE i "*=>[KNN 500 @v $v]" LOAD 1 t {vector}"#));
            let hits = client.run(&format!(r#"FT.SEARCH i "*=>[KNN 500 @v $v]" NOCONTENT LIMIT 0 500 {vector}"#));
            assert_eq!([rows.items().len(), hits.items().len()], [501, 501]);
        }
    });
}

#[test]
fn a_hybrid_query_tests_a_changed_key_against_its_filter() {
    let (server, is_done) = (Server::start(), AtomicBool::new(false));
    let mut client = server.client();
    check(&mut client, "FT.CREATE i SCHEMA t TAG v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2");
    check(&mut client, "HSET near t wanted v a\nHSET far t wanted v z");
    std::thread::scope(|scope| {
        let (_stop, mut writer, is_done) = (SetOnDrop(&is_done), server.client(), &is_done);
        scope.spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                check(&mut writer, "HSET near t other\nHSET near t wanted");
            }
        });
        for _ in 0..1000 {
            let reply =
                client.run("FT.HYBRID i SEARCH @t:{no} VSIM @v $v KNN 2 K 1 FILTER @t:{wanted} LOAD 1 @t PARAMS 2 v a");
            assert!(format!("{reply:?}").contains("wanted"), "{reply:?}");
        }
    });
}

#[test]
fn a_restart_takes_the_saved_graph_and_survives_a_damaged_one() {
    let (directory, mut random) = (DataDirectory::new(), new_random());
    let mut server = Server::start_with_defaults(&directory);
    check(&mut server.client(), CREATE);
    send_all(&mut server.client(), writes(1500, &mut random).into_iter());
    let stop = |server: &mut Server| {
        wait_for_graph(&mut server.client());
        server.terminate();
        assert_eq!(server.wait_exit(), Some(0));
        let path = fs::read_dir(directory.path("cairn-graphs")).unwrap().next().unwrap().unwrap().path();
        (fs::metadata(&path).unwrap().modified().unwrap(), path)
    };
    let (time, path) = stop(&mut server);
    // A graph is written only if it has changed.
    server = Server::start_with_defaults(&directory);
    assert_recall(&mut server.client(), &mut random);
    assert_eq!(stop(&mut server).0, time);

    server = Server::start_with_defaults(&directory);
    send_all(&mut server.client(), writes(300, &mut random).into_iter());
    check(&mut server.client(), "FT.ALTER i SCHEMA ADD other TAG => +OK\nDEL d:1000 d:1001\nHSET d:new v aaaaaaaa");
    server.kill();
    // A server can remove a damaged file while its new graph is still small.
    let saved = fs::read(&path).unwrap();
    for is_damaged in [false, true] {
        server = Server::start_with_defaults(&directory);
        wait_for_graph(&mut server.client());
        assert_recall(&mut server.client(), &mut random);
        check(
            &mut server.client(),
            r#"FT.SEARCH i "*=>[KNN 1 @v $v]" PARAMS 2 v aaaaaaaa DIALECT 2 NOCONTENT => [:1 "d:new"]"#,
        );
        assert_eq!(server.log().contains("is damaged"), is_damaged);
        server.kill();
        fs::write(&path, &saved[1..]).unwrap();
    }
    server = Server::start_with_defaults(&directory);
    check(&mut server.client(), "FT.DROPINDEX i => +OK");
    server.terminate();
    assert_eq!((server.wait_exit(), path.exists()), (Some(0), false));
}

/// `tests/fixtures/make-vector-fields` has written the files.
#[test]
fn the_stored_forms_of_vector_fields_are_read() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    for name in ["vector-fields-redis-8.8.rdb", "vector-fields-stack-7.rdb", "vector-fields-v1.rdb"] {
        let directory = Directory::new();
        ["data", "exported"].iter().for_each(|name| fs::create_dir(directory.path(name)).unwrap());
        fs::copy(fixtures.join(name), directory.path("data/dump.rdb")).unwrap();
        let server = directory.serve("data", &[]);
        let attributes = server.client().run("FT.INFO i").field("attributes").clone();
        let options = |at: usize| {
            ["algorithm", "data_type", "distance_metric"].map(|name| attributes.items()[at].field(name).text())
        };
        assert_eq!([options(0), options(1)], [["FLAT", "FLOAT64", "IP"], ["HNSW", "FLOAT16", "L2"]], "{name}");
        assert_eq!(attributes.items()[1].field("M"), &Reply::Integer(7));
        check(
            &mut server.client(),
            r#"FT.SEARCH i "*=>[KNN 1 @b $q]" PARAMS 2 q 2222 DIALECT 2 NOCONTENT => [:1 "k2"]"#,
        );
        drop(server);
        cairn(&["export", &directory.text("data"), "--rdb", &directory.text("exported/dump.rdb"), "--for", "redis8"])
            .expect(0, "has 2 keys");
        assert_eq!(directory.serve("exported", &[]).client().run("FT.INFO i").field("attributes"), &attributes);
    }
}

#[test]
fn any_node_finds_the_nearest_of_all_shards() {
    let (nodes, single, mut random) = (start_cluster("ccc", 3), Server::start(), new_random());
    [&single, &nodes[0].server].iter().for_each(|server| check(&mut server.client(), CREATE));
    for line in writes(90, &mut Random::new(1)) {
        assert_eq!(run_on_owner(&nodes, &line), Some(single.client().run(&line)));
    }
    let mut clients = [single.client(), nodes[1].server.client()];
    clients.iter_mut().for_each(|client| _ = client.hello(Protocol::Resp3));
    for round in 0..2 {
        for line in [
            r#"FT.SEARCH i "*=>[KNN 7 @v $v EF_RUNTIME 99 AS d]" SORTBY d LIMIT 2 3 RETURN 2 n d DIALECT 2"#,
            r#"FT.SEARCH i "red=>[KNN 7 @v $v]" SORTBY n DESC LIMIT 1 3 DIALECT 2"#,
            r#"FT.SEARCH i "*=>[KNN 7 @v $v EF_RUNTIME 99]" LIMIT 0 0 DIALECT 2"#,
            r#"FT.SEARCH i "@v:[VECTOR_RANGE 600 $v]=>{$EPSILON: 9}" SORTBY n NOCONTENT DIALECT 2"#,
            r#"FT.AGGREGATE i "*=>[KNN 20 @v $v EF_RUNTIME 99 AS d]" GROUPBY 1 @t REDUCE MAX 1 @d SORTBY 1 @t DIALECT 2"#,
            r#"FT.HYBRID i SEARCH "@n:[1 2]" VSIM @v $v KNN 4 K 5 EF_RUNTIME 99 COMBINE LINEAR 4 ALPHA 0 BETA 1 LIMIT 0 5"#,
        ] {
            let [expected, found] = clients.each_mut().map(|client| client.run(&format!("{line} PARAMS 2 v mnmnmnmn")));
            for name in ["results", "total_results"] {
                assert_eq!(found.field(name), expected.field(name), "{line} in round {round}");
            }
        }
        assert_recall(&mut nodes[2].server.client(), &mut random);
        if round == 0 {
            move_slots(&nodes[0], &nodes[2]);
        }
    }
}
