//! Tests that clients see the same data in each copy of a data set: on a replica, in a snapshot, and after a restart.
//! They compare replies, with all times and counters.
//!
//! CAIRN_COPIES_SEED sets the seed of the commands.

use std::fs;

use crate::differential::{any_command, newer_command, redis_8_data_command};
use crate::replication::{Contents, assert_same, contents, wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Random, Reply, Server, check, seed_from_environment, wait_until};

/// The random commands have offsets that would create huge strings. A full sync should start at once.
const OPTIONS: &[&str] = &["--proto-max-bulk-len", "1mb", "--repl-diskless-sync-delay", "0"];
const COMMANDS: usize = 1200;

/// Commands that [`any_command`] lacks or rarely gets right. Each `|` separates alternatives for one word.
const TEMPLATES: &[&str] = &[
    "XADD jobs|{t}jobs * field value",
    "XADD jobs|{t}jobs MAXLEN ~|= 0|3|30 * field value",
    "XGROUP CREATE jobs|{t}jobs g|h 0|$ MKSTREAM",
    "XGROUP CREATECONSUMER|DELCONSUMER jobs|{t}jobs g|h amy|bob|joe",
    "XREADGROUP GROUP g|h amy|bob|joe COUNT 1|5 STREAMS jobs {t}jobs >|0 >|0",
    "XREADGROUP GROUP g|h amy|bob|joe NOACK STREAMS jobs|{t}jobs >",
    "XREADGROUP GROUP g|h amy|bob|joe BLOCK 1 STREAMS jobs|{t}jobs >",
    "XAUTOCLAIM jobs|{t}jobs g|h amy|bob|joe 0|100000 0 COUNT 2",
    "XADD small 1|2|3|4|5|6 field value",
    "XDEL small 1|2|3|4|5|6",
    "XTRIM small MAXLEN|MINID 0|2|4",
    "XSETID small 0|1|3|5|7 MAXDELETEDID|ENTRIESADDED 0|1|5|9223372036854775807",
    "XGROUP CREATE|SETID small g 0|2|$ ENTRIESREAD -1|0|9223372036854775807",
    "XREADGROUP GROUP g amy|bob COUNT 1 STREAMS small >|0",
    "XCLAIM small g amy|bob 0 0|1|2|3|4|5|6 IDLE|TIME|RETRYCOUNT 0|5000|9223372036854775807 FORCE|JUSTID",
    "COPY|RENAME jobs|small jobs2|{t}jobs2|{small}2",
    "HSET fields|{t}fields a|b|c|d 1|text",
    "HEXPIRE|HPEXPIRE fields|{t}fields 0|100000000 FIELDS 2 a|b c|d",
    "HPEXPIREAT fields|{t}fields 1|4000000000000|281474976710655 FIELDS 1 a|b|c|d",
    "HPERSIST|HGETDEL fields|{t}fields FIELDS 1 a|b|c|d",
    "HGETEX fields|{t}fields EX|PX 100000000 FIELDS 1 a|b|c|d",
    "HSETEX fields|{t}fields EX|PX 100000000 FIELDS 1 a|b|c|d 2",
    "HINCRBY|HINCRBYFLOAT fields|{t}fields a|b|c|d 1",
    "COPY|RENAME fields|{t}fields fields2|{t}fields2",
    "PEXPIREAT fields2|jobs2|visitors 4000000000000|9223372036854775807",
    "PFADD visitors a|b|c|d|e|f|g|h 1|2|3|4|5|6|7|8",
    "PFCOUNT visitors",
    "ZADD scores|{t}scores -0|0|inf|-inf|5e-324|1.7976931348623157e308|9007199254740993 a|b|c|d|e|f",
    "ZREMRANGEBYLEX scores|{t}scores [b|[d [c|[e",
    "FUNCTION DELETE one|two",
];

fn random_command(random: &mut Random) -> Vec<Vec<u8>> {
    let words: Vec<String> = match random.below(100) {
        0 => {
            let (name, number) = (random.pick(&["one", "two"]), random.below(100));
            let code = format!("#!lua name={name}\nredis.register_function('{name}', function() return {number} end)");
            vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), code]
        }
        1..40 => {
            let template = random.pick(TEMPLATES);
            template.split(' ').map(|word| random.pick(&word.split('|').collect::<Vec<_>>()).to_owned()).collect()
        }
        40..55 => return newer_command(random),
        55..70 => return redis_8_data_command(random),
        _ => return any_command(random),
    };
    words.into_iter().map(String::into_bytes).collect()
}

fn write_random_commands(server: &Server, random: &mut Random) {
    let mut client = server.client();
    for _ in 0..COMMANDS {
        client.command(&random_command(random));
    }
}

fn sorted(mut items: Vec<Reply>) -> Reply {
    items.sort_by_cached_key(|item| format!("{item:?}"));
    Reply::Array(items)
}

/// Returns all that a client can read of a key, except how its value is encoded.
fn visible(client: &mut Client, key: &[u8]) -> Vec<Reply> {
    let mut run = |before: &str, after: &[&[u8]]| {
        let words: Vec<&[u8]> = before.split(' ').map(str::as_bytes).chain([key]).chain(after.to_vec()).collect();
        client.command(&words)
    };
    let value_type = run("TYPE", &[]);
    let value = match value_type.bytes() {
        b"string" => run("GET", &[]),
        b"list" => run("LRANGE", &[b"0", b"-1"]),
        b"set" => sorted(run("SMEMBERS", &[]).items().to_vec()),
        b"zset" => {
            // As in Redis, only the encoding for large sorted sets has a negative zero.
            let without_sign = |item: &Reply| if *item == Reply::bulk("-0") { Reply::bulk("0") } else { item.clone() };
            let pairs = run("ZRANGE", &[b"0", b"-1", b"WITHSCORES"]);
            Reply::Array(pairs.items().chunks(2).flat_map(|pair| [pair[0].clone(), without_sign(&pair[1])]).collect())
        }
        b"hash" => {
            let pairs = run("HGETALL", &[]);
            let with_expiry = |pair: &[Reply]| {
                Reply::Array([pair, &[run("HPEXPIRETIME", &[b"FIELDS", b"1", pair[0].bytes()])]].concat())
            };
            sorted(pairs.items().chunks(2).map(with_expiry).collect())
        }
        b"stream" => {
            let fields = run("XINFO STREAM", &[b"FULL", b"COUNT", b"0"]);
            let fields = fields.items().chunks(2).filter(|pair| !pair[0].bytes().starts_with(b"radix-tree"));
            Reply::Array(fields.flatten().cloned().collect())
        }
        b"array" => Reply::Array(vec![run("ARSCAN", &[b"0", b"1000000"]), run("ARNEXT", &[])]),
        other => panic!("unknown type {other:?}"),
    };
    vec![value_type, value, run("PEXPIRETIME", &[])]
}

/// Returns the keys of all databases. The function libraries are a key of a further database.
fn everything(server: &Server) -> Contents {
    let mut client = server.client();
    let mut found = contents(&mut client, visible);
    let libraries = sorted(client.run("FUNCTION LIST WITHCODE").items().to_vec());
    found.insert((usize::MAX, b"functions".to_vec()), vec![libraries]);
    found
}

fn assert_copy(what: &str, expected: &Contents, copy: &Server) {
    println!("comparing {what}");
    assert_same(expected, &everything(copy));
}

fn start_replica(primary: &Server) -> Server {
    let replica = Server::start_with(&["--replicaof", &format!("127.0.0.1 {}", primary.port())]);
    wait_for_link(&mut replica.client());
    replica
}

/// Saves a snapshot, and returns a directory with only this snapshot.
fn copy_snapshot(server: &Server) -> DataDirectory {
    check(&mut server.client(), "SAVE => +OK");
    let directory = DataDirectory::new();
    fs::copy(server.path("dump.rdb"), directory.path("dump.rdb")).expect("copy the snapshot");
    directory
}

fn compact(server: &Server) {
    let mut client = server.client();
    assert!(!client.run("BGREWRITEAOF").is_error());
    wait_until("the log is compacted", || {
        ["aof_rewrite_scheduled", "aof_rewrite_in_progress"]
            .iter()
            .all(|field| client.info("persistence", field) == "0")
    });
}

#[test]
fn all_copies_give_the_same_replies() {
    let seed = seed_from_environment("CAIRN_COPIES_SEED");
    println!("CAIRN_COPIES_SEED={seed}");
    let (mut random, directory) = (Random::new(seed), DataDirectory::new());
    let mut primary = Server::start_on(&directory, OPTIONS);
    write_random_commands(&primary, &mut random);
    let replica = start_replica(&primary);
    assert_copy("a replica after its full sync", &everything(&primary), &replica);

    compact(&primary);
    write_random_commands(&primary, &mut random);
    wait_until_in_sync(&mut primary.client(), &mut replica.client());
    let expected = everything(&primary);
    assert_copy("a replica after the replication stream", &expected, &replica);
    let (of_primary, of_replica) = (copy_snapshot(&primary), copy_snapshot(&replica));
    assert_copy("a snapshot", &expected, &Server::start_on(&of_primary, &[]));
    assert_copy("a snapshot of the replica", &expected, &Server::start_on(&of_replica, &["--appendonly", "no"]));
    drop(replica);
    // DEBUG DIGEST can differ after the restart, because it contains the sign of the score -0.
    primary.kill();
    let mut primary = Server::start_on(&directory, OPTIONS);
    assert_copy("a restart after a kill", &expected, &primary);

    write_random_commands(&primary, &mut random);
    let expected = everything(&primary);
    compact(&primary);
    primary.signal("TERM");
    assert_eq!(primary.wait_exit(), Some(0));
    assert_copy("a restart after a compaction", &expected, &Server::start_on(&directory, &[]));
}

/// Creates a stream with three consumers. One was never active, and one was seen after it was active.
fn add_consumers(client: &mut Client) {
    check(
        client,
        "XADD s 1 f v\nXGROUP CREATE s g 0\nXREADGROUP GROUP g amy STREAMS s >\nXGROUP CREATECONSUMER s g joe",
    );
    wait_until("some time has passed", || client.run("XINFO CONSUMERS s g").items()[0].field("idle").integer() > 0);
    check(client, "XREADGROUP GROUP g amy STREAMS s >\nXCLAIM s g bob 0 1 IDLE 5000");
}

#[test]
fn redis_accepts_the_times_of_consumers() {
    let server = Server::start_with(OPTIONS);
    let replica = Server::start_redis(&["--replicaof", &format!("127.0.0.1 {}", server.port())]);
    let (mut client, mut at_replica) = (server.client(), replica.client());
    wait_for_link(&mut at_replica);
    add_consumers(&mut client);
    wait_until_in_sync(&mut client, &mut at_replica);
    assert_eq!(at_replica.info("stats", "unexpected_error_replies"), "0");
    assert_eq!(at_replica.run("XPENDING s g"), client.run("XPENDING s g"));

    let payload = client.run("DUMP s");
    let restore = [b"RESTORE", &b"copy"[..], b"0", payload.bytes()];
    assert_eq!(client.command(&restore), Reply::ok());
    assert_eq!(visible(&mut client, b"copy"), visible(&mut client, b"s"));
    let directory = copy_snapshot(&server);
    let redis = Server::start_redis_on(&directory, &[]);
    let mut at_redis = redis.client();
    check(&mut at_redis, "DEL copy => :1");
    assert_eq!(at_redis.command(&restore), Reply::ok());
    for key in ["s", "copy"] {
        assert_eq!(at_redis.command(&["XINFO", "CONSUMERS", key, "g"]).items().len(), 3);
    }
}

/// The last id of the stream falls below the id of a deleted entry. The sorted set has another encoding in the snapshot.
#[test]
fn unusual_values_are_equal_in_a_snapshot() {
    let server = Server::start();
    let mut client = server.client();
    check(
        &mut client,
        "XADD s 1 f v\nXADD s 2 f v\nXADD s 5 g w\nXDEL s 1 5\nXSETID s 5 MAXDELETEDID 1\nXSETID s 3\nCOPY s t\nXADD s 4 f v
         CONFIG SET zset-max-listpack-entries 0
         ZADD z 3 a 0 b 2 c 1 d 0 e 3 f 1 g 2 h 0 i 1 j\nCOPY z y\nZREMRANGEBYLEX z [c [h\nZREMRANGEBYLEX y [a [e
         CONFIG SET zset-max-listpack-entries 128",
    );
    assert_copy("a snapshot", &everything(&server), &Server::start_on(&copy_snapshot(&server), &[]));
}

/// The log gets several commands for a large value that is copied to another slot.
#[test]
fn large_values_are_equal_in_a_snapshot() {
    let server = Server::start();
    let mut client = server.client();
    add_consumers(&mut client);
    let fill = "for i = 2, 700 do local text = string.rep('x', 100) .. i redis.call('XADD', 's', i, 'f', text) \
                redis.call('HSETEX', 'h', 'PX', 100000000 + i, 'FIELDS', 1, i, text) redis.call('ZADD', 'z', i, i) end";
    assert_eq!(client.command(&["EVAL", fill, "3", "s", "h", "z"]), Reply::Null);
    check(&mut client, "XREADGROUP GROUP g bob COUNT 9 STREAMS s >\nXDEL s 3 700\nCOPY s s2\nCOPY h h2");
    check(&mut client, "COPY z z2");
    assert_copy("a snapshot", &everything(&server), &Server::start_on(&copy_snapshot(&server), &[]));
}

#[test]
fn pfcount_on_a_replica_changes_no_bytes() {
    let primary = Server::start_with(OPTIONS);
    check(&mut primary.client(), "PFADD visitors a b c");
    let replica = start_replica(&primary);
    check(&mut replica.client(), "PFCOUNT visitors => :3");
    assert_copy("a replica", &everything(&primary), &replica);
}

#[test]
fn a_lower_limit_for_strings_loses_no_copy() {
    let (directory, primary) = (DataDirectory::new(), Server::start_with(&OPTIONS[2..]));
    let replica = Server::start_on(&directory, OPTIONS);
    let (mut client, mut at_replica) = (primary.client(), replica.client());
    check(&mut at_replica, &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    wait_for_link(&mut at_replica);
    check(&mut client, "SETRANGE a 1100000 x\nAPPEND a y\nSETBIT b 9000000 1\nBITFIELD c SET u8 9000000 1");
    let payload = client.run("DUMP a");
    let restore = [b"RESTORE", &b"d"[..], b"0", payload.bytes(), b"REPLACE"];
    assert_eq!(client.command(&restore), Reply::ok());
    assert_eq!(client.run("WAIT 1 20000"), Reply::Integer(1));
    let restarted = replica.kill_and_restart(&directory, OPTIONS);
    assert_eq!(restarted.client().command(&restore), Reply::ok());
    assert!(everything(&primary) == everything(&restarted));
}
