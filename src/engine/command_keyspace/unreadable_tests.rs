//! Tests of commands, queries and indexes on keys whose values cannot be read.

use crate::execution::testing::TestServer;
use crate::store::stored_entry::UNREADABLE_EXPIRY_MS;

const ERROR: &str = "-IOERR The value of a key cannot be read\r\n";

fn make_unreadable(server: &mut TestServer, key: &str) {
    assert_eq!(server.run(&format!("PEXPIREAT {key} {UNREADABLE_EXPIRY_MS}")), ":1\r\n");
}

#[test]
fn a_command_that_needs_the_value_fails_and_changes_nothing() {
    const OF_ALL_TYPES: &str = "DUMP k, OBJECT ENCODING k, RENAME k x, RENAME k {k}x, COPY k x, MOVE k 1";
    for (creation, commands) in [
        (
            "SET k 1",
            "GET k, MGET x k, INCR k, APPEND k a, SETBIT k 1 1, GETDEL k, SET k 2 GET, LCS k k, DELEX k IFEQ 1",
        ),
        ("HSET k f 1", "HGET k f, HSET k g 2, HDEL k f, HSCAN k 0, HEXPIRE k 9 FIELDS 1 f"),
        ("RPUSH k 1", "LRANGE k 0 -1, LPUSH k 2, BLPOP k 0, LMOVE k x LEFT LEFT, SORT k"),
        ("SADD k 1", "SMEMBERS k, SPOP k, SUNIONSTORE x k, ZUNION 1 k"),
        ("ZADD k 1 a", "ZSCORE k a, ZADD k 2 b, BZPOPMIN k 0, ZRANGESTORE x k 0 -1"),
        ("XADD k 1 f 1", "XLEN k, XADD k 2 f 2, XREAD STREAMS k 0, XGROUP CREATE k g 0"),
        ("JSON.SET k $ [1]", "JSON.GET k, JSON.MGET x k $, JSON.TYPE k, JSON.ARRAPPEND k $ 2, JSON.SET k $[0] 2"),
        ("TS.ADD k 1 1 LABELS a b", "TS.GET k, TS.ADD k 2 2, TS.INCRBY k 1, TS.DEL k 0 9, TS.MGET FILTER a=b"),
        ("BF.ADD k a", "BF.EXISTS k a, BF.MEXISTS k a, BF.ADD k b"),
        ("CF.ADD k a", "CF.EXISTS k a, CF.MEXISTS k a, CF.COUNT k a, CF.DEL k a, CF.COMPACT k"),
        ("VADD k VALUES 2 1 1 a", "VCARD k, VREM k a"),
    ] {
        let mut server = TestServer::new();
        server.run(creation);
        let before = server.run("DUMP k");
        make_unreadable(&mut server, "k");
        server.captured_effects();
        for line in commands.split(", ").chain(OF_ALL_TYPES.split(", ")) {
            assert_eq!(server.run(line), ERROR, "{creation}: {line}");
            assert_eq!(server.effects(), Vec::<String>::new(), "{creation}: {line}");
        }
        server.expect(&[("PERSIST k", ":1\r\n"), ("DBSIZE", ":1\r\n"), ("DUMP k", &before)]);
    }
}

#[test]
fn the_key_can_still_be_listed_replaced_and_removed() {
    let mut server = TestServer::new();
    for key in ["a", "b"] {
        server.run(&format!("HSET {key} f 1"));
        make_unreadable(&mut server, key);
    }
    server.expect(&[
        ("EXISTS a b", ":2\r\n"),
        ("TYPE a", "+hash\r\n"),
        ("PEXPIRETIME a", &format!(":{UNREADABLE_EXPIRY_MS}\r\n")),
        ("DEL b", ":1\r\n"),
        ("KEYS *", "*1\r\n$1\r\na\r\n"),
        ("SET a new", "+OK\r\n"),
        ("GET a", "$3\r\nnew\r\n"),
    ]);
}

#[test]
fn an_index_reports_the_key_as_a_failure() {
    let mut server = TestServer::new();
    let search = "FT.SEARCH i * NOCONTENT";
    server.run("FT.CREATE i SCHEMA t TEXT");
    server.expect(&[("HSET k t red", ":1\r\n"), (search, "*2\r\n:1\r\n$1\r\nk\r\n")]);
    make_unreadable(&mut server, "k");
    server.expect(&[(search, "*1\r\n:0\r\n"), ("FT.GET i k", ERROR)]);
    let info = server.run("FT.INFO i");
    assert!(info.contains("the value of a key cannot be read"), "{info}");
    server.expect(&[("PERSIST k", ":1\r\n"), (search, "*2\r\n:1\r\n$1\r\nk\r\n")]);
}
