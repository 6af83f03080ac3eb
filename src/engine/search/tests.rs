//! Tests of builds. The server has no background jobs, so a build advances only if a query or a test does it.

use super::SlotAccess;
use crate::execution::testing::TestServer;

fn is_complete(server: &TestServer, index: &str) -> bool {
    server.engine.indexes.find(index.as_bytes()).unwrap().is_complete()
}

#[test]
fn one_pass_builds_all_indexes() {
    let mut server = TestServer::new();
    (0..3000).for_each(|n| _ = server.run(&format!("HSET t{}:{n} name w", n % 30)));
    (0..30).for_each(|n| _ = server.run(&format!("FT.CREATE i{n} PREFIX 1 t{n}: SCHEMA name TEXT")));
    let engine = server.engine.clone();
    let build_one =
        || while engine.indexes.all()[0].refresh_next(&mut SlotAccess::Waiting(&engine.keyspace)).unwrap() {};
    for documents in [100, 0, 100] {
        build_one();
        assert!(engine.indexes.all().iter().all(|live| live.is_complete() && live.statistics().documents == documents));
        server.run("SWAPDB 0 1");
    }
    server.engine.check_indexes();
}

#[test]
fn only_a_query_that_needs_a_new_field_waits_after_an_alteration() {
    let cases = [
        ("FT.SEARCH i @name:red LIMIT 0 0", ":1", false),
        ("FT.SEARCH i @color:{price} LIMIT 0 0", ":0", false),
        ("FT.TAGVALS i color", "blue", false),
        ("FT.AGGREGATE i * GROUPBY 1 @color", "blue", false),
        ("FT.SEARCH i cheap LIMIT 0 0", ":1", true),
        ("FT.SEARCH i @price:[5] LIMIT 0 0 DIALECT 2", ":1", true),
        ("FT.SEARCH i che* LIMIT 0 0", ":1", true),
        ("FT.SEARCH i @name|note:cheap LIMIT 0 0", ":1", true),
        ("FT.SEARCH i * SORTBY price NOCONTENT", "b", true),
        ("FT.SEARCH i * FILTER price 5 5 LIMIT 0 0", ":1", true),
        ("FT.AGGREGATE i * APPLY @price*2 AS double", "10", true),
    ];
    for (query, part, needs_new_field) in cases {
        let mut server = TestServer::new();
        for line in [
            "FT.CREATE i SCHEMA name TEXT color TAG",
            "HSET a name red",
            "FT.ALTER i SCHEMA ADD price NUMERIC",
            "FT.ALTER i SCHEMA ADD note TEXT",
            "HSET b name red color blue price 5 note cheap",
            "DEL a",
        ] {
            server.run(line);
        }
        let reply = server.run(query);
        assert!(reply.contains(&format!("{part}\r\n")), "{query}: {reply}");
        assert_eq!(is_complete(&server, "i"), needs_new_field, "{query}");
    }
}
