//! JSON documents: the replies of Redis 8.8, stored forms, and replicas without JSON. `conformance.rs` has what holds for
//! all types, and `tests/modules/` the comparisons that need RedisJSON.

use std::fs;
use std::path::{Path, PathBuf};

use crate::conformance::assert_in_sync;
use crate::discarded_writes::{OPTIONS, follow};
use crate::replication::wait_for_link;
use crate::support::{Client, DataDirectory, Protocol, Reply, Server, check, run_to_exit, wait_until};
use crate::tool::{Directory, cairn};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

/// `tests/modules/json_replies.py --record` has written the file. A reply with a random order is left out.
/// `json-corrections.jsonl` has the commands with a wrong result in Redis: the number of the line, the right reply, the
/// right document, and the document of Redis.
#[test]
fn replies_are_those_that_redis_has_given() {
    let server = Server::start();
    let mut clients = [server.client(), server.client()];
    clients[1].hello(Protocol::Resp3);
    check(&mut clients[0], "SET {k}string x");
    let lines = fs::read_to_string(fixture("json-replies.jsonl")).unwrap();
    assert!(lines.lines().count() > 1000);
    let corrections = fs::read_to_string(fixture("json-corrections.jsonl")).unwrap();
    let parse = |line| serde_json::from_str::<(usize, String, String, Option<String>)>(line).unwrap();
    let mut corrections = corrections.lines().map(parse).peekable();
    for (number, line) in (1..).zip(lines.lines()) {
        let (protocol, command, expected): (usize, Vec<String>, Option<String>) = serde_json::from_str(line).unwrap();
        let found = String::from_utf8(clients[protocol - 2].command_bytes(&command)).unwrap();
        if let Some((_, reply, document, of_redis)) = corrections.next_if(|correction| correction.0 == number) {
            let stored = String::from_utf8(clients[0].command_bytes(&["JSON.GET", &command[1]])).unwrap();
            assert_eq!((found, stored), (reply, document), "{line}");
            clients[0].command(&["DEL", &command[1]]);
            of_redis.inspect(|text| drop(clients[0].command(&["JSON.SET", &command[1], "$", text])));
            continue;
        }
        let Some(expected) = expected else { continue };
        let is_invalid_path = [&found, &expected].iter().all(|reply| reply.starts_with("-Error occurred at position"));
        assert!(found == expected || is_invalid_path, "{line}\n{found}");
    }
}

#[test]
fn corrected_writes_give_the_same_documents_on_a_replica_and_after_a_restart() {
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    let mut client = primary.client();
    for command in [
        &["JSON.SET", "k", "$", "\u{feff}{\" a\":1,\"a\":2,\"l\":[[1],[2,3]],\"t\":[\"B7\",\"B\"]}"][..],
        &["JSON.NUMINCRBY", "k", "$[' a']", "10"],
        &["JSON.SET", "k", "$.größe", r#""\ud83d""#],
        &["JSON.DEL", "k", "$.l[*][-2]"],
        &["JSON.DEL", "k", r"$.t[?(@=~'\d')]"],
    ] {
        client.command(command);
    }
    assert_in_sync(&primary, &replica);
    for server in [&primary.kill_and_restart(&directory, OPTIONS), &replica] {
        let expected = "{\" a\":11,\"a\":2,\"l\":[[1],[3]],\"t\":[\"B\"],\"größe\":\"\u{fffd}\"}";
        assert_eq!(server.client().run("JSON.GET k").text(), expected);
    }
}

/// Checks the documents of `tests/fixtures/make-json`.
fn assert_has_fixture(server: &Server) {
    let mut client = server.client();
    let small =
        r#"{"z":[1,-300,18446744073709551615,0.1,null],"a":{"é":"\n","t":true},"halves":[1.5,-2.0],"bytes":[1,2]}"#;
    assert_eq!(client.run("JSON.GET small").text(), small);
    let large = format!(
        r#"{{"list":[{}],"text":"{}"}}"#,
        vec![format!("\"{}\"", "x".repeat(1000)); 140].join(","),
        "y".repeat(20_000)
    );
    assert!(client.run("JSON.GET large").text() == large);
    check(&mut client, "DBSIZE => :3\nJSON.GET counter $.n => \"[8]\"\nPEXPIRETIME small => :4000000000000");
}

#[test]
fn a_snapshot_of_redis_8_is_read() {
    let directory = DataDirectory::new();
    fs::copy(fixture("json-redis-8.8.rdb"), directory.path("dump.rdb")).unwrap();
    assert_has_fixture(&Server::start_on(&directory, &[]));
}

#[test]
fn a_log_with_documents_is_read_and_exported() {
    let directory = Directory::new();
    fs::create_dir_all(directory.path("data/cairn-log")).unwrap();
    for file in fs::read_dir(fixture("json-v1/cairn-log")).unwrap().map(|entry| entry.unwrap()) {
        fs::copy(file.path(), directory.path("data/cairn-log").join(file.file_name())).unwrap();
    }
    assert_has_fixture(&directory.serve("data", &[]));
    fs::create_dir(directory.path("exported")).unwrap();
    let export = ["export", &directory.text("data"), "--rdb", &directory.text("exported/dump.rdb")];
    cairn(&[&export[..], &["--for", "redis7"]].concat()).expect(2, "in database 0 is a JSON document");
    cairn(&[&export[..], &["--for", "redis-stack"]].concat()).expect(0, "has 3 keys");
    assert_has_fixture(&directory.serve("exported", &[]));
}

/// A release without JSON can then open the log.
#[test]
fn a_rewrite_leaves_no_record_of_a_removed_document() {
    let directory = Directory::new();
    let server = directory.serve("data", &[]);
    let mut client = server.client();
    check(&mut client, "SET {j}kept 1\nJSON.SET j $ 1\nJSON.DEL j => :1\nBGREWRITEAOF");
    wait_until("the rewrite has ended", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    drop(server);
    let log = cairn(&["log", &directory.text("data"), "--slot", "3564"]);
    assert!(log.out.contains("kept") && !log.out.contains("JSON"), "{log:?}");
}

#[test]
fn a_damaged_document_in_a_snapshot_is_named() {
    let (directory, mut file) = (DataDirectory::new(), fs::read(fixture("json-redis-8.8.rdb")).unwrap());
    // The key, the id of the type in 9 bytes, and the tag of a string.
    let tag_at = file.windows(8).position(|bytes| bytes == b"\x07counter").unwrap() + 8 + 9;
    file[tag_at] = 2;
    fs::write(directory.path("dump.rdb"), file).unwrap();
    let socket = directory.path("socket");
    let exit = run_to_exit(
        &["--dir", directory.path("").to_str().unwrap(), "--port", "0", "--unixsocket", socket.to_str().unwrap()],
        "",
    );
    assert!(
        exit.output.contains("an invalid JSON document") && exit.output.contains("in key \"counter\""),
        "{}",
        exit.output
    );
}

fn set_large_document(client: &mut Client) {
    let list: Vec<String> = (0..30_000).map(|id| format!(r#"{{"id":{id},"name":"item {id}"}}"#)).collect();
    let document = format!(r#"{{"n":1,"list":[{}]}}"#, list.join(","));
    assert_eq!(client.command(&["JSON.SET", "large", "$", &document]), Reply::ok());
}

/// Compares each reply from the pool with the reply in a transaction, which the worker writes itself.
#[test]
#[ignore = "slow: make slow-tests runs it"]
fn long_reads_have_the_same_replies_from_the_pool() {
    let server = Server::start();
    let mut client = server.client();
    set_large_document(&mut client);
    check(&mut client, "JSON.SET small $ [1]\nSET text x");
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        client.hello(protocol);
        for line in [
            "JSON.GET large",
            "JSON.GET large $.n $.list",
            "JSON.GET large ..missing",
            "JSON.MGET small missing large text large small $",
            "JSON.RESP large .list",
            "JSON.TYPE large $..id",
            "JSON.OBJKEYS large $",
            "JSON.ARRINDEX large $.list 7",
            "JSON.DEBUG MEMORY large $.*",
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let from_pool = client.command_bytes(&words);
            client.run("MULTI");
            client.command(&words);
            assert!(client.command_bytes(&["EXEC"]) == [b"*1\r\n", &from_pool[..]].concat(), "{line}");
        }
    }
    let statistics = client.info("commandstats", "cmdstat_json.get");
    assert!(statistics.starts_with("calls=12,") && statistics.contains("failed_calls=4"), "{statistics}");
    client.send(b"CLIENT REPLY SKIP\r\nJSON.GET large\r\nJSON.GET large $..n\r\nJSON.SET large $.n 2\r\n");
    assert_eq!((client.reply().text(), client.reply()), ("[1]", Reply::ok()));
}

#[test]
fn no_request_runs_after_a_long_reply_over_the_output_limit() {
    let server = Server::start_with(&["--client-output-buffer-limit", "normal 100kb 0 0"]);
    let mut client = server.client();
    set_large_document(&mut client);
    client.send(b"JSON.GET large\r\nSET late 1\r\n");
    assert_eq!(client.read_until_closed(), b"");
    check(&mut server.client(), "EXISTS late => :0");
}

#[test]
fn the_worker_serves_other_clients_during_a_long_read() {
    // One worker has both clients.
    let server = Server::start_with(&["--io-threads", "1"]);
    let (mut reader, mut other) = (server.client(), server.client());
    set_large_document(&mut reader);
    wait_until("the other client sees the read", || {
        reader.send_line("JSON.GET large $..missing $..id");
        let is_reading = other.info("clients", "blocked_clients") == "1";
        assert!(reader.reply().text().ends_with(",29999]}"));
        is_reading
    });
}

#[test]
fn a_replica_without_json_is_protected() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let follow = ["--replicaof", &format!("127.0.0.1 {}", primary.port())];
    let (mut replica, mut client) = (Server::start_redis(&follow), primary.client());
    wait_for_link(&mut replica.client());
    check(&mut client, "SET plain 1\nWAIT 1 0 => :1\nJSON.SET document $ 1 => contains \"cannot hold JSON documents\"");
    replica.kill();
    client.wait_for("JSON.SET document $ 1", &Reply::ok());
    let replica = Server::start_redis(&follow);
    wait_until("the sync is refused", || client.run("INFO replication").text().contains("refused_replica_lacks:json"));
    check(&mut replica.client(), "DBSIZE => :0");
}

#[test]
fn a_document_that_is_too_deep_for_redis_is_named() {
    let (directory, deep) = (Directory::new(), "[".repeat(127) + &"]".repeat(127));
    let mut commands = Vec::new();
    for command in [["JSON.SET", "k", "$", "{\"a\":1}"], ["JSON.MSET", "k", "$.a", &deep]] {
        cairn::resp::write_command(&mut commands, &command);
    }
    fs::create_dir(directory.path("data")).unwrap();
    fs::write(directory.path("data/appendonly.aof"), commands).unwrap();
    // Redis 8 skips the second write, and Redis Stack runs it.
    let (data, socket) = (directory.text("data"), directory.text("socket"));
    let exit =
        run_to_exit(&["--dir", &data, "--port", "0", "--unixsocket", &socket, "--aof-load-json-dialect", "redis8"], "");
    assert!(exit.output.contains("another meaning"), "{}", exit.output);
    let primary =
        directory.serve("data", &["--aof-load-json-dialect", "redis-stack", "--repl-diskless-sync-delay", "0"]);
    let _redis = Server::start_redis(&[
        "--replicaof",
        &format!("127.0.0.1 {}", primary.port()),
        "--rename-command",
        "LSET",
        "JSON.MERGE",
    ]);
    let mut client = primary.client();
    wait_until("the sync is refused", || {
        client.run("INFO replication").text().contains("refused_replica_lacks:deep-values")
    });
    drop(primary);
    cairn(&["export", &data, "--rdb", &directory.text("dump.rdb"), "--for", "redis8"])
        .expect(2, "more than 127 levels");
}

/// The probe finds JSON.MERGE, so this Redis seems to have JSON. It stores each JSON.SET as a field of a hash.
fn redis_replica_of(server: &Server) -> Server {
    let address = format!("127.0.0.1 {}", server.port());
    let renames = ["--rename-command", "LSET", "JSON.MERGE", "--rename-command", "HSET", "JSON.SET"];
    let replica = Server::start_redis(&[&["--replicaof", &address], &renames[..]].concat());
    wait_for_link(&mut replica.client());
    replica
}

/// Sends a write to the primary, and waits until the Redis has it.
fn wait_for_redis(primary: &mut Client, redis: &Server) {
    let count = primary.run("INCR count").integer();
    redis.client().wait_for("GET count", &Reply::bulk(&count.to_string()));
}

fn assert_gets_results(client: &mut Client, redis: &Server) {
    for (line, path, result) in [
        ("JSON.SET k $.list[?(@>1)] 0", "$.list", "[1,0]"),
        ("JSON.SET k $.list[*] [0.1] FPHA FP16", "$.list", "[[0.1],[0.1]]"),
        ("JSON.DEL k map.*", "$.map", "{}"),
        ("JSON.DEL k ['map']..a", "$.['map']", r#"{"b":[]}"#),
        ("JSON.NUMINCRBY k ..a 1", "$", r#"{"list":[1,2],"map":{"a":2,"b":[]}}"#),
        ("JSON.NUMINCRBY k $.list[-1] 1", "$.list[-1]", "3"),
        ("JSON.CLEAR k .list[0]", "$.list[0]", "0"),
        ("JSON.MERGE k $.list[1] {}", "$.list[1]", "{}"),
        ("JSON.SET k $.list[1] {}", "$.list[1]", "{}"),
        ("JSON.ARRPOP k $.list\nJSON.SET k $.list[0] {}", "$.list", "[{}]"),
        ("JSON.ARRAPPEND k $.map.b 1 2", "$.map.b", "[1,2]"),
        ("JSON.MSET other $ 1 k $.map.* 0", "$.map", r#"{"a":0,"b":0}"#),
        ("JSON.MSET k $.map [] k $.map.a 2", "$", r#"{"list":[1,2],"map":[]}"#),
    ] {
        let start = r#"JSON.SET k $ {"list":[1,2],"map":{"a":1,"b":[]}}"#;
        check(client, &format!("DEL k\n{start} => +OK\n{line}"));
        wait_for_redis(client, redis);
        assert_eq!(redis.client().run(&format!("HGET k {path}")).text(), result, "{line}");
    }
}

#[test]
fn a_replica_with_redis_gets_the_result_of_a_write_that_can_differ_there() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    check(&mut client, "JSON.SET k $ [1]\nJSON.SET k $[*] 2 => +OK\nDEL k");
    let redis = redis_replica_of(&primary);
    check(&mut client, "SET plain 1\nWAIT 1 0 => :1\nINFO replication => contains \"path-writes\"");
    assert_gets_results(&mut client, &redis);
    // A write while the link is down needs no full sync.
    check(&mut client, "JSON.SET k $ [1,2]\nCLIENT KILL TYPE replica => :1");
    wait_until("the link is gone", || {
        client.info("replication", "connected_slaves") == "0" || client.info("stats", "sync_partial_ok") == "1"
    });
    check(&mut client, "JSON.SET k $[*] 7 => +OK");
    redis.client().wait_for("HGET k $", &Reply::bulk("[7,7]"));
    assert_eq!(client.info("stats", "sync_full"), "1");
}

#[test]
fn a_redis_that_follows_a_replica_gets_results_too() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]);
    let address = format!("127.0.0.1 {}", primary.port());
    let middle = Server::start_with(&["--repl-diskless-sync-delay", "0", "--replicaof", &address]);
    wait_for_link(&mut middle.client());
    let (redis, mut client) = (redis_replica_of(&middle), primary.client());
    // The request for results goes with the first of these acknowledgements, so it arrives before the second.
    check(&mut client, "SET plain 1\nWAIT 1 0 => :1\nSET plain 2\nWAIT 1 0 => :1");
    assert_gets_results(&mut client, &redis);
    assert_eq!(middle.client().info("stats", "sync_full"), "1");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_full_sync_brings_the_result_of_a_write_with_another_meaning() {
    // This Redis 7 stores a hash, but its stream has JSON.SET, like that of Redis Stack.
    let primary = Server::start_redis(&["--repl-diskless-sync-delay", "0", "--rename-command", "HSET", "JSON.SET"]);
    let (directory, follow) = (DataDirectory::new(), ["--replicaof", &format!("127.0.0.1 {}", primary.port())]);
    let (mut client, replica) = (primary.client(), Server::start_on(&directory, &follow));
    wait_for_link(&mut replica.client());
    client.run(r#"JSON.SET k $ {"a":1}"#);
    replica.client().wait_for("JSON.GET k $.a", &Reply::bulk("[1]"));
    // A write with the same meaning does not make a restart cost a full sync.
    let replica = replica.kill_and_restart(&directory, &follow);
    wait_for_link(&mut replica.client());
    assert_eq!(client.info("stats", "sync_full"), "1");
    client.run("JSON.SET k $[?(@>0)] 2");
    replica.client().wait_for("HGET k $[?(@>0)]", &Reply::bulk("2"));
    assert_eq!(client.info("stats", "sync_full"), "2");
    assert!(replica.log().contains("another meaning"), "{}", replica.log());
}

/// Asks for a full sync like a Cairn that does not announce JSON.
fn older_cairn_replica(primary: &Server) -> Client {
    let mut replica = primary.client();
    check(
        &mut replica,
        "REPLCONF listening-port 1\nREPLCONF capa eof capa psync2 capa cairn-slot-copy\nREPLCONF version 9.0.0",
    );
    replica.send_line("PSYNC ? -1");
    replica
}

#[test]
fn a_cairn_replica_gets_only_the_types_that_it_announces() {
    let primary = Server::start();
    let (mut client, mut replica) = (primary.client(), older_cairn_replica(&primary));
    wait_until("the replica is online", || {
        replica.send_line("REPLCONF ACK 0");
        client.run("INFO replication").text().contains("replicas_lack:json")
    });
    check(&mut client, "ARSET array 0 x => :1\nJSON.SET document $ 1 => contains \"cannot hold JSON documents\"");
    drop(replica);
    client.wait_for("JSON.SET document $ 1", &Reply::ok());
    let _replica = older_cairn_replica(&primary);
    wait_until("the sync is refused", || primary.log().contains("the key \"document\" in database 0 needs"));
    assert_eq!(client.info("replication", "refused_replica_lacks"), "json");
}

#[test]
fn a_sync_is_refused_if_the_dialect_changes_during_the_handshake() {
    let (primary, middle) = (Server::start_redis(&["--repl-diskless-sync-delay", "0"]), Server::start());
    let mut replica = middle.client();
    assert_eq!(replica.run("REPLCONF capa cairn-json").text(), "OK cairn");
    middle.client().run(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    wait_for_link(&mut middle.client());
    check(&mut replica, "PSYNC ? -1 => contains \"Try again\"");
    assert_eq!(replica.run("REPLCONF capa cairn-json").text(), "OK redis7");
}

#[test]
fn clients_find_the_module() {
    let server = Server::start_with(&["--loadmodule", "/opt/redis/rejson.so"]);
    let conversation = r#"
        MODULE LIST                               => [["name" "ReJSON" "ver" :80800 "path" "" "args" []] _ _ _ _]
        INFO modules                              => contains "module:name=ReJSON,ver=80800,"
        COMMAND INFO json.set                     => [["json.set" :-4 [+write +denyoom +module] :1 :1 :1 [+@write +@json] _ _ _]]
        ACL SETUSER reader on nopass ~* +@json -@write
        ACL DRYRUN reader JSON.GET key            => +OK
        ACL DRYRUN reader JSON.SET key $ 1        => contains "no permissions"
        ACL SETUSER one on nopass ~* +json.get|key +@slow
        ACL DRYRUN one JSON.GET key               => +OK
        ACL DRYRUN one JSON.GET other             => contains "no permissions"
        ACL DRYRUN one JSON.DEBUG MEMORY key      => contains "no permissions"
        EVAL "redis.call('json.set', KEYS[1], '$', '[7]') return redis.call('json.get', KEYS[1], '$[0]')" 1 key => "[7]"
        SCAN 0 TYPE rejson-rl COUNT 100000        => [_ ["key"]]
    "#;
    check(&mut server.client(), conversation);
    assert!(!server.log().contains("loadmodule"), "{}", server.log());
    assert_eq!(run_to_exit(&["-", "--check-config"], "user a on +@json -json.del\n").code, Some(0));
}
