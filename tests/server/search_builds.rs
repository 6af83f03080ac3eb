//! Many indexes, and builds and removals beside other clients.

use crate::support::{Client, DataDirectory, Reply, Server, check, encode_command, wait_until};

fn run_all(client: &mut Client, lines: impl Iterator<Item = String>) {
    for batch in lines.collect::<Vec<_>>().chunks(500) {
        client.send(
            &batch.iter().flat_map(|line| encode_command(&line.split(' ').collect::<Vec<_>>())).collect::<Vec<_>>(),
        );
        batch.iter().for_each(|line| assert!(!client.reply().is_error(), "{line}"));
    }
}

fn add_products(client: &mut Client, count: usize) {
    run_all(client, (0..count).map(|n| format!("HSET p:{n} name w{} price {n} note n{}", n % 100, n % 10)));
}

fn total(client: &mut Client, index: &str, query: &str) -> i64 {
    client.command(&["FT.SEARCH", index, query, "LIMIT", "0", "0"]).items()[0].integer()
}

#[test]
fn each_tenant_finds_its_own_keys_after_a_build_a_swap_and_a_start() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    run_all(&mut client, (0..4000).map(|n| format!("HSET t{}:{n} name w{n}", n % 40)));
    client.run("MULTI");
    run_all(&mut client, (0..40).map(|tenant| format!("FT.CREATE i{tenant} PREFIX 1 t{tenant}: SCHEMA name TEXT")));
    client.run("FT.CREATE some PREFIX 3 t1 t10: t2: SCHEMA name TEXT");
    client.run("EXEC");
    let assert_totals = |client: &mut Client, each: i64| {
        (0..40).for_each(|tenant| assert_eq!(total(client, &format!("i{tenant}"), "*"), each, "{tenant}"));
        assert_eq!(total(client, "some", "*"), 12 * each);
    };
    assert_totals(&mut client, 100);
    check(&mut client, "SELECT 1 => +OK");
    run_all(&mut client, (0..400).map(|n| format!("HSET t{}:other{n} name w", n % 40)));
    check(&mut client, "SWAPDB 0 1 => +OK\nSELECT 0 => +OK");
    assert_totals(&mut client, 10);
    check(&mut client, "SWAPDB 0 1 => +OK");
    assert_totals(&mut client, 100);
    assert_totals(&mut server.kill_and_restart(&directory, &[]).client(), 100);
}

#[test]
fn queries_after_an_alteration_see_each_write_and_each_new_field() {
    let server = Server::start();
    let mut client = server.client();
    check(&mut client, "FT.CREATE i PREFIX 1 p: SCHEMA name TEXT => +OK");
    add_products(&mut client, 10_000);
    check(&mut client, "FT.ALTER i SCHEMA ADD price NUMERIC => +OK\nHSET p:new name w7 price 3 => :2\nDEL p:7 => :1");
    assert_eq!(total(&mut client, "i", "w7"), 100);
    check(&mut client, "FT.ALTER i SCHEMA ADD note TEXT => +OK\nDEL p:107 => :1");
    assert_eq!(total(&mut client, "i", "@name:w7"), 99);
    assert_eq!(total(&mut client, "i", "n3"), 1000);
    assert_eq!(total(&mut client, "i", "@price:[0 9]"), 10);
    wait_until("the old index is freed", || client.info("memory", "mem_budget_used").parse::<u64>().unwrap() < 200_000);
}

#[test]
fn a_transaction_and_a_script_wait_for_the_build_before_they_begin() {
    let server = Server::start();
    let mut client = server.client();
    add_products(&mut client, 20_000);
    let is_built = |info: &Reply| info.field("percent_indexed").text() == "1";
    check(&mut client, "FT.CREATE a PREFIX 1 p: SCHEMA name TEXT => +OK");
    check(&mut client, "MULTI => +OK\nFT.INFO a => +QUEUED\nFT.SEARCH a w7 LIMIT 0 0 => +QUEUED");
    let replies = client.run("EXEC");
    assert!(is_built(&replies.items()[0]));
    assert_eq!(replies.items()[1].items()[0].integer(), 200);
    check(&mut client, "FT.CREATE b PREFIX 1 p: SCHEMA name TEXT => +OK");
    let script = "local info = redis.call('FT.INFO', ARGV[1]) redis.call('ft.search', ARGV[1], 'w7') return info";
    assert!(is_built(&client.command(&["EVAL", script, "0", "b"])));
    check(&mut client, "FT.ALTER b SCHEMA ADD note TEXT => +OK");
    assert!(is_built(&client.command(&["EVAL", script, "0", "b"])));
}

#[test]
fn other_clients_run_while_an_index_goes_with_its_keys() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &[]);
    let (mut client, mut other) = (server.client(), server.client());
    check(&mut client, "FT.CREATE i PREFIX 1 p: SCHEMA name TEXT => +OK\nSET p:text kept => +OK");
    add_products(&mut client, 30_000);
    client.send(&[encode_command(&["FT.DROPINDEX", "i", "DD"]), encode_command(&["DBSIZE"])].concat());
    let mut sizes = std::collections::BTreeSet::new();
    while sizes.first() != Some(&1) {
        sizes.insert(other.run("DBSIZE").integer());
    }
    assert!(sizes.len() > 2, "{sizes:?}");
    assert_eq!((client.reply(), client.reply()), (Reply::ok(), Reply::Integer(1)));
    assert!(client.info("commandstats", "cmdstat_ft.dropindex").starts_with("calls=1,"));
    check(&mut server.kill_and_restart(&directory, &[]).client(), "DBSIZE => :1\nFT._LIST => []");
}

#[test]
fn a_removal_stays_with_its_index_if_the_alias_moves() {
    let server = Server::start();
    let (mut client, mut other) = (server.client(), server.client());
    check(&mut client, "FT.CREATE old PREFIX 1 p: SCHEMA name TEXT => +OK\nFT.ALIASADD shop old => +OK");
    check(&mut client, "FT.CREATE new PREFIX 1 n: SCHEMA name TEXT => +OK\nHSET n:1 name kept => :1");
    add_products(&mut client, 30_000);
    client.send(&encode_command(&["FT.DROPINDEX", "shop", "DD"]));
    while other.run("DBSIZE").integer() > 30_000 {}
    check(&mut other, "FT.ALIASUPDATE shop new => +OK");
    assert_eq!(client.reply(), Reply::ok());
    check(&mut client, "FT._LIST => [+new]\nKEYS * => [\"n:1\"]");
}

#[test]
fn the_figures_of_an_index_follow_its_content() {
    let server = Server::start();
    let mut client = server.client();
    check(
        &mut client,
        "FT.CREATE i SCHEMA name TEXT NOSTEM color TAG SORTABLE v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 => +OK",
    );
    for (key, name) in [("a", "red shoe"), ("b", "red red hat")] {
        client.command(&["HSET", key, "name", name, "color", "red", "v", "abcd"]);
        total(&mut client, "i", "red");
    }
    client.run("FT.AGGREGATE i * WITHCURSOR COUNT 1");
    let info = client.run("FT.INFO i");
    for (name, number) in [("max_doc_id", 2), ("num_terms", 3), ("num_records", 6), ("number_of_uses", 3)] {
        assert_eq!(info.field(name).integer(), number, "{name}");
    }
    assert_eq!(info.field("cursor_stats").field("index_total").integer(), 1);
    let megabytes = |name| info.field(name).text().parse::<f64>().unwrap();
    for name in
        ["inverted_sz_mb", "vector_index_sz_mb", "doc_table_size_mb", "sortable_values_size_mb", "key_table_size_mb"]
    {
        assert!(megabytes(name) > 0.0 && megabytes(name) < megabytes("total_index_memory_sz_mb"), "{name}");
    }
    for (name, value) in [
        ("search_number_of_indexes", "1"),
        ("search_total_num_docs_in_indexes", "2"),
        ("search_fields_tag", "Tag=1,Sortable=1,NoIndex=0"),
        ("search_total_queries_processed", "3"),
    ] {
        assert_eq!([client.info("search", name), client.info("modules", name)], [value, value]);
    }
}
