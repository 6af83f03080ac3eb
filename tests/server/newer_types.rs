//! Data moves between Cairn and the newer peers. Only Redis 8 can hold arrays, idempotent producers and released entries.

use std::fs;

use crate::atomic_moves::{RANGE, begin_move, last_move, move_slots, wait_for_end, write_values_of_all_types};
use crate::differential::redis_8_data_command;
use crate::replication::{Contents, assert_same, contents, wait_for_link, wait_until_in_sync};
use crate::support::{
    Client, DataDirectory, Program, Random, Reply, Server, check, free_port, seed_from_environment, start_cluster,
    wait_until,
};
use crate::tool::{Directory, cairn};

/// Creates values that are written in parts, and each kind of array element that Redis encodes in its own way.
const FILL: &str = "for i = 1, 3000 do
    redis.call('arset', 'large', i * (1 + i % 2), string.rep('x', 60) .. i)
    redis.call('xadd', 'log', 'idmp', 'p' .. i % 7, i, '*', 'field', string.rep('x', 60))
end
redis.call('xgroup', 'create', 'log', 'g', 0)
for i, entry in ipairs(redis.call('xrevrange', 'log', '+', '-', 'count', 900)) do
    redis.call('xnack', 'log', 'g', 'fail', 'ids', 1, entry[1], 'retrycount', i % 3, 'force')
end
redis.call('xadd', 'auto', 'idmpauto', 'p', '*', 'a', 1, 'b', 2)
redis.call('arinsert', 'numbers', '-7', '1.5', '1.0', '-0.0', '0.1', '', '007', '100000000.25', '9223372036854775807')";

fn start(program: Program, directory: &DataDirectory, options: &[&str]) -> Server {
    Server::start_program_on(program, directory, &[&["--repl-diskless-sync-delay", "0"], options].concat())
}

fn follow(program: Program, directory: &DataDirectory, source: &Server) -> Server {
    start(program, directory, &["--replicaof", "127.0.0.1", &source.port().to_string()])
}

/// Returns the value of a key, without the times of deliveries.
fn describe(client: &mut Client, key: &[u8]) -> Vec<Reply> {
    let key = str::from_utf8(key).unwrap();
    let lines = match client.run(&format!("TYPE {key}")).bytes() {
        b"array" => ["ARSCAN _ 0 100000", "ARNEXT _"],
        b"hash" => return describe_hash(client, key),
        b"stream" if key.starts_with("{bar}") => ["XRANGE _ - +", "XPENDING _ group"],
        b"stream" => return describe_newer_stream(client, key),
        _ => ["DEBUG DIGEST-VALUE _", "PEXPIRETIME _"],
    };
    let found = lines.map(|line| client.run(&line.replace('_', key)));
    assert!(!found.iter().any(Reply::is_error), "{found:?}");
    found.to_vec()
}

/// Returns each field with its value and its expiry. Redis and Valkey have different digests for fields that expire.
fn describe_hash(client: &mut Client, key: &str) -> Vec<Reply> {
    let fields = client.command(&["HKEYS", key]);
    let mut names: Vec<&[u8]> = fields.items().iter().map(Reply::bytes).collect();
    names.sort_unstable();
    let count = names.len().to_string();
    let values = [&[&b"HMGET"[..], key.as_bytes()], &names[..]].concat();
    let expiries = [&[&b"HPEXPIRETIME"[..], key.as_bytes(), b"FIELDS", count.as_bytes()], &names[..]].concat();
    let found = vec![client.command(&values), client.command(&expiries)];
    assert!(found.iter().all(|reply| reply.items().len() == names.len()), "{found:?}");
    found
}

/// Changes the stream, because only commands that write show all of it.
fn describe_newer_stream(client: &mut Client, key: &str) -> Vec<Reply> {
    let mut found = vec![client.run(&format!("XRANGE {key} - +"))];
    let claimed = client.run(&format!("XREADGROUP GROUP g reader CLAIM 100000000 STREAMS {key} >"));
    if let Reply::Array(streams) = claimed {
        let entries = streams.iter().flat_map(|stream| stream.items()[1].items());
        found.extend(entries.flat_map(|entry| [0, 3].map(|at| entry.items()[at].clone())));
    }
    for token in ["IDMP p a", "IDMP q b", "IDMP p3 2999", "IDMP p1 1", "IDMPAUTO p"] {
        let length = client.run(&format!("XLEN {key}"));
        let id = client.run(&format!("XADD {key} {token} * b 2 a 1"));
        found.extend((client.run(&format!("XLEN {key}")) == length).then_some(id));
    }
    found
}

fn everything(server: &Server) -> Contents {
    check(&mut server.client(), "REPLICAOF NO ONE => +OK");
    contents(&mut server.client(), describe)
}

/// Copies all types that both programs have by replication, by DUMP and RESTORE, as a snapshot, and as append-only files.
fn move_in_each_way(from: Program, to: Program) {
    let has_valkey = [from, to].contains(&Program::Valkey);
    let mut random = Random::new(seed_from_environment("CAIRN_NEWER_TYPES_SEED"));
    let mut write = |client: &mut Client| match has_valkey {
        true => check(client, "INCR counter"),
        false => (0..600).for_each(|_| drop(client.command(&redis_8_data_command(&mut random)))),
    };
    let directories = [(); 5].map(|()| DataDirectory::new());
    let start = |program, at: usize, options: &[&str]| {
        let own: &[&str] = match program {
            Program::Valkey => &[],
            _ if has_valkey => &["--rdb-dialect", "valkey"],
            _ => &["--stream-idmp-duration", "5000", "--stream-idmp-maxsize", "50"],
        };
        start(program, &directories[at], &[&["--enable-debug-command", "yes"], own, options].concat())
    };
    let mut source = start(from, 0, &["--appendonly", "yes"]);
    let mut client = source.client();
    write_values_of_all_types(&mut client);
    if !has_valkey {
        assert_eq!(client.command(&["EVAL", FILL, "0"]), Reply::Null);
    }
    write(&mut client);
    let replica = start(to, 1, &["--replicaof", &format!("127.0.0.1 {}", source.port())]);
    wait_for_link(&mut replica.client());
    write(&mut client);
    wait_until_in_sync(&mut client, &mut replica.client());
    assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());

    let restored = start(to, 2, &[]);
    for key in client.run("KEYS *").items().iter().map(Reply::bytes) {
        let expiry_ms = client.command(&[b"PEXPIRETIME", key]).integer().max(0).to_string();
        let payload = client.command(&[b"DUMP", key]);
        let restore = [b"RESTORE", key, expiry_ms.as_bytes(), payload.bytes(), b"ABSTTL"];
        assert_eq!(restored.client().command(&restore), Reply::ok(), "{}", key.escape_ascii());
    }
    check(&mut client, "SAVE => +OK");
    fs::copy(source.path("dump.rdb"), directories[3].path("dump.rdb")).unwrap();
    let expected = everything(&start(to, 3, &[]));
    assert!(has_valkey || expected[&(0, b"log".to_vec())].len() == 1 + 2 * (900 + 3000) + 1);
    for copy in [replica, restored] {
        assert_same(&expected, &everything(&copy));
    }
    source.terminate();
    // A snapshot is also the first part of an append-only file.
    fs::rename(directories[0].path("dump.rdb"), directories[4].path("appendonly.aof")).unwrap();
    assert_same(&expected, &everything(&start(to, 4, &["--appendonly", "yes"])));
    // Cairn loads its own log, or the append-only files of the peer.
    assert_same(&expected, &everything(&start(Program::Cairn, 0, &[])));
}

#[test]
fn all_types_move_from_valkey() {
    move_in_each_way(Program::Valkey, Program::Cairn);
}

#[test]
fn all_types_move_to_valkey() {
    move_in_each_way(Program::Cairn, Program::Valkey);
}

#[test]
fn all_types_move_from_redis_8_also_those_that_valkey_lacks() {
    move_in_each_way(Program::Redis8, Program::Cairn);
}

#[test]
fn all_types_move_to_redis_8_also_those_that_valkey_lacks() {
    move_in_each_way(Program::Cairn, Program::Redis8);
}

#[test]
fn an_export_names_the_keys_that_older_servers_cannot_hold() {
    let directory = Directory::new();
    let mut server = directory.serve("data", &[]);
    check(&mut server.client(), "ARSET a 0 x\nXADD s IDMP p t * f v\nXADD plain * f v");
    server.terminate();
    let export =
        || cairn(&["export", &directory.text("data"), "--rdb", &directory.text("dump.rdb"), "--for", "valkey"]);
    export().expect(2, "the key \"a\" in database 0 is an array");
    export().expect(2, "the stream \"s\" in database 0 has idempotent producers");
}

#[test]
fn a_valkey_replica_is_refused_while_it_cannot_hold_the_data() {
    let directories = [(); 3].map(|()| DataDirectory::new());
    let primary = start(Program::Cairn, &directories[0], &[]);
    let middle = follow(Program::Cairn, &directories[1], &primary);
    let replica = follow(Program::Valkey, &directories[2], &middle);
    let (mut client, mut reader) = (primary.client(), replica.client());
    let reason = "Can't SYNC: the key \"new\" in database 0";
    for write in ["ARSET new 0 x", "XADD new IDMP p t * f v"] {
        wait_for_link(&mut reader);
        let before = replica.log().matches(reason).count();
        check(&mut client, &format!("MULTI\nINCR plain\n{write}\nEXEC"));
        wait_until("the replica logs the refusal", || replica.log().matches(reason).count() > before);
        assert_ne!(reader.run("GET plain"), client.run("GET plain"));
        check(&mut client, "DEL new");
        let expected = client.run("GET plain");
        wait_until("the replica has the transaction", || reader.run("GET plain") == expected);
    }
}

#[test]
fn clients_cannot_write_what_a_valkey_replica_cannot_hold() {
    let directories = [DataDirectory::new(), DataDirectory::new()];
    let primary = start(Program::Cairn, &directories[0], &[]);
    let mut client = primary.client();
    check(&mut client, "ARSET new 0 x\nXADD s 1-1 f v\nXGROUP CREATE s g 0");
    let payload = client.run("DUMP new");
    check(&mut client, "DEL new");
    let replica = start(Program::Valkey, &directories[1], &["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_until("the replica follows", || client.run("WAIT 1 100") == Reply::Integer(1));
    let writes = [
        "ARSET new 0 x",
        "ARRING new 3 x",
        "XADD new IDMP p t * f v",
        "XCFGSET s IDMP-MAXSIZE 5",
        "XIDMPRECORD s p t 1-1",
        "XNACK s g FAIL IDS 1 1-1 FORCE",
    ];
    let restored = client.command(&[&b"RESTORE"[..], b"new", b"0", payload.bytes()]);
    let expected = format!("the replica 127.0.0.1:{} cannot hold", replica.port());
    for reply in writes.map(|write| client.run(write)).into_iter().chain([restored]) {
        assert!(reply.is_error() && format!("{reply:?}").contains(&expected), "{reply:?}");
    }
    check(&mut client, "EXISTS new => :0\nSET plain 1");
    wait_until_in_sync(&mut client, &mut replica.client());
    assert!(!primary.log().contains("Closed the link"));
}

#[test]
fn a_redis_7_replica_drops_no_write() {
    const LIBRARY: &str = "#!lua name=new\nserver.register_function('f', function() end)";
    let directories = [DataDirectory::new(), DataDirectory::new()];
    let primary = start(Program::Cairn, &directories[0], &[]);
    let mut client = primary.client();
    check(&mut client, "HSETEX new EX 1000 FIELDS 1 f v\nHSET hash f v\nSAVE");
    let payload = client.run("DUMP new");
    assert!(!client.command(&["FUNCTION", "LOAD", LIBRARY]).is_error());
    let replica = start(Program::Redis, &directories[1], &[]);
    let mut reader = replica.client();
    // The primary does not know this password.
    check(&mut reader, &format!("CONFIG SET requirepass secret\nREPLICAOF 127.0.0.1 {}", primary.port()));
    for (reason, feature, removal) in
        [("the library new", "lua-server", "FUNCTION FLUSH"), ("the key \"new\"", "field-expiry", "DEL new")]
    {
        wait_until("the replica logs the refusal", || replica.log().contains(&format!("Can't SYNC: {reason}")));
        assert!(client.run("INFO replication").text().contains(&format!("refused_replica_lacks:{feature}")));
        check(&mut client, removal);
    }
    wait_until("the replica follows", || client.run("WAIT 1 100") == Reply::Integer(1));
    assert!(!client.run("INFO replication").text().contains("refused_replica_lacks"));
    let writes = ["HEXPIRE hash 100 FIELDS 1 f", "HGETEX hash EX 100 FIELDS 1 f", "HSETEX new EX 100 FIELDS 1 f v"];
    let others = [
        client.command(&[&b"RESTORE"[..], b"new", b"0", payload.bytes()]),
        client.command(&["FUNCTION", "LOAD", LIBRARY]),
    ];
    for reply in writes.map(|write| client.run(write)).into_iter().chain(others) {
        assert!(reply.is_error() && format!("{reply:?}").contains("cannot hold"), "{reply:?}");
    }
    let (file, address) = (primary.path("dump.rdb"), format!("127.0.0.1:{}", primary.port()));
    cairn(&["restore", file.to_str().unwrap(), "--server", &address, "--replace"]).expect(2, "a replica of");
    check(&mut client, "HSETEX hash FIELDS 1 g w => :1\nHEXPIRE hash 0 FIELDS 1 f");
    wait_until_in_sync(&mut client, &mut reader);
    assert_eq!(reader.run("HGETALL hash"), client.run("HGETALL hash"));
}

#[test]
fn an_unchecked_replica_drops_no_newer_write_of_redis_8_or_valkey() {
    let directories = [(); 3].map(|()| DataDirectory::new());
    let primary = start(Program::Cairn, &directories[0], &[]);
    let (mut client, port) = (primary.client(), primary.port().to_string());
    // The probe finds the primary itself, as behind a tunnel.
    let options = ["--replicaof", "127.0.0.1", &port, "--replica-announce-port", &port];
    let old = start(Program::Redis, &directories[1], &options);
    let new = start(Program::Redis8, &directories[2], &options);
    wait_until("both replicas follow", || client.run("WAIT 2 100") == Reply::Integer(2));
    assert_eq!(client.info("replication", "unchecked_replicas"), "2");

    check(&mut client, "HSET hash f v\nMULTI\nINCR plain\nHEXPIRE hash 1000 FIELDS 1 f\nEXEC");
    wait_until("Redis 7 refuses the full sync", || old.log().contains("Can't handle RDB format version 12"));
    assert_eq!(old.client().info("replication", "master_link_status"), "down");
    drop(old);
    wait_until("Redis 7 has left", || client.info("replication", "connected_slaves") == "1");

    let mut reader = new.client();
    for count in 1..=2 {
        check(&mut client, &format!("ARSET array {count} x => :1"));
        wait_until("Redis 8 has the element", || reader.run("ARCOUNT array") == Reply::Integer(count));
    }
    check(&mut reader, "GET plain => \"1\"");
    assert_eq!(new.log().matches("Finished with success").count(), 2, "only the first array needs a full sync");
}

#[test]
fn a_restarted_server_knows_that_redis_7_cannot_run_its_backlog() {
    let directories = [DataDirectory::new(), DataDirectory::new()];
    let mut primary = Server::start_on(&directories[0], &[]);
    let replica = follow(Program::Redis, &directories[1], &primary);
    let mut reader = replica.client();
    wait_for_link(&mut reader);
    for (write, full_syncs) in [("HSETEX hash EX 1000 FIELDS 1 f v", "1"), ("HSET hash f v", "0")] {
        let mut client = primary.client();
        check(&mut reader, &format!("REPLICAOF 127.0.0.1 {}", free_port()));
        wait_until("the replica has left", || client.info("replication", "connected_slaves") == "0");
        check(&mut client, &format!("MULTI\nINCR plain\n{write}\nEXEC\nDEL hash => :1\nBGREWRITEAOF"));
        wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
        primary = primary.kill_and_restart(&directories[0], &[]);
        client = primary.client();
        check(&mut reader, &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
        wait_until_in_sync(&mut client, &mut reader);
        assert_eq!(reader.run("GET plain"), client.run("GET plain"));
        assert_eq!(client.info("stats", "sync_full"), full_syncs, "{write}");
    }
}

#[test]
fn newer_commands_of_redis_8_reach_redis_7_and_valkey_behind_cairn() {
    let directories = [(); 4].map(|()| DataDirectory::new());
    let primary = start(Program::Redis8, &directories[0], &[]);
    let middle = follow(Program::Cairn, &directories[1], &primary);
    wait_for_link(&mut middle.client());
    let replicas =
        [follow(Program::Redis, &directories[2], &middle), follow(Program::Valkey, &directories[3], &middle)];
    let (mut client, mut readers) = (primary.client(), replicas.each_ref().map(Server::client));
    for write in ["SET k v\nXADD s 1-1 f v", "HINCRBYFLOAT h f 1.5", "SET k w IFEQ v", "XDELEX s IDS 1 1-1"] {
        check(&mut client, &format!("MULTI\nINCR plain\n{write}\nEXEC"));
        let expected = client.run("GET plain");
        wait_until(write, || readers.iter_mut().all(|reader| reader.run("GET plain") == expected));
    }
}

#[test]
fn a_move_fails_at_once_if_a_valkey_replica_of_the_target_cannot_hold_the_data() {
    let nodes = start_cluster("cccv", 2);
    let (mut source, mut target) = (nodes[0].server.client(), nodes[1].server.client());
    wait_until("the replica is online", || target.run("INFO replication").text().contains("older_replicas:1"));
    for write in ["ARSET bar 0 x", "XADD bar IDMP p t * f v"] {
        check(&mut source, write);
        assert_eq!(begin_move(&nodes[0], &nodes[1], RANGE), Reply::ok());
        assert_eq!(wait_for_end(&nodes[0]), "failed");
        let (reason, expected) = (last_move(&nodes[0], "message"), format!("{} cannot hold", nodes[3].address()));
        assert!(reason.contains(&expected), "{reason}");
        assert_eq!(wait_for_end(&nodes[1]), "failed");
        check(&mut source, "DEL bar => :1");
    }
    assert!(!nodes[1].server.log().contains("Closed the link"));
    check(&mut source, "SET bar 7");
    move_slots(&nodes[0], &nodes[1]);
    check(&mut target, "GET bar => \"7\"");
}

#[test]
fn a_restore_into_valkey_changes_nothing_if_valkey_cannot_hold_the_data() {
    let directories = [DataDirectory::new(), DataDirectory::new()];
    let (source, valkey) = (start(Program::Cairn, &directories[0], &[]), start(Program::Valkey, &directories[1], &[]));
    check(&mut source.client(), "ARSET array 0 x\nSAVE\nDEL array");
    let assert_refused = |target: &Server| {
        check(&mut target.client(), "SET key 7");
        let (file, address) = (source.path("dump.rdb"), format!("127.0.0.1:{}", target.port()));
        cairn(&["restore", file.to_str().unwrap(), "--server", &address, "--replace"])
            .expect(2, "cannot hold the key \"array\"");
        check(&mut target.client(), "GET key => \"7\"");
    };
    assert_refused(&valkey);
    check(&mut valkey.client(), &format!("REPLICAOF 127.0.0.1 {}", source.port()));
    wait_until("the replica is online", || source.client().run("INFO replication").text().contains("older_replicas:1"));
    assert_refused(&source);
}

#[test]
fn a_quiet_stream_frees_its_expired_producers() {
    let server = Server::start();
    let mut client = server.client();
    let fill = "for i = 1, 500 do redis.call('xadd', 's', 'idmp', i, 't', 'maxlen', 1, '*', 'f', 'v') end";
    check(&mut client, "XADD s * f v\nXCFGSET s IDMP-DURATION 1");
    assert_eq!(client.command(&["EVAL", fill, "0"]), client.run("GET missing"));
    wait_until("the records are freed", || client.run("MEMORY USAGE s").integer() < 10_000);
}

#[test]
fn a_blocked_reader_claims_entries_that_become_idle_or_are_released() {
    let server = Server::start();
    let (mut client, mut reader) = (server.client(), server.client());
    check(&mut client, "XADD s 1 f v\nXGROUP CREATE s g 0\nXREADGROUP GROUP g amy STREAMS s >");
    let claimed = |reply: Reply| reply.items()[0].items()[1].items()[0].items().to_vec();
    let entry = claimed(reader.run("XREADGROUP GROUP g bob CLAIM 300 BLOCK 0 STREAMS s >"));
    assert!(entry[0].text() == "1-0" && entry[2].integer() >= 300 && entry[3].integer() == 1, "{entry:?}");
    reader.send_line("XREADGROUP GROUP g joe CLAIM 100000000 BLOCK 0 STREAMS s >");
    wait_until("the reader is blocked", || client.info("clients", "blocked_clients") == "1");
    check(&mut client, "XNACK s g FAIL IDS 1 1 => :1");
    assert_eq!(claimed(reader.reply())[3].integer(), 2);
}
