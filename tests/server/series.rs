//! Time series in a running server. `conformance.rs` covers their storage, and `tests/modules/series_commands.py`
//! compares them with RedisTimeSeries.

use std::{fs, thread};

use crate::atomic_moves::{move_slots, send_all};
use crate::conformance::{assert_in_sync, check_fixtures};
use crate::discarded_writes::{OPTIONS, follow};
use crate::search::fixture;
use crate::support::{
    Client, DataDirectory, Protocol, Random, Reply, Server, check, run_on_owner, seed_from_environment, start_cluster,
};
use crate::tool::{Directory, ToolOutput, cairn};

/// The two keys have different slots.
const LINKED: &str = "TS.CREATE raw\nTS.CREATE sums\nTS.CREATERULE raw sums AGGREGATION sum 10 => +OK";

fn digest(server: &Server) -> Reply {
    server.client().run("DEBUG DIGEST")
}

#[test]
fn a_label_with_the_name_of_an_option_stays_a_label_on_a_replica_and_after_a_restart() {
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    let conversation = r#"
        TS.CREATE a LABELS retention 30 mode IGNORE url /?p=2         => +OK
        TS.MADD a 1 1 a 1000 2                                        => [:1 :1000]
        TS.ALTER a LABELS Retention 7 count 1 filter 2 url /?p=2      => +OK
        TS.ADD a 2000 3 LABELS on_duplicate never                     => :2000
        TS.ADD a 2000 4 LABELS on_duplicate last                      => contains "BLOCK"
        TS.ADD a 2000 4 LABELS x on_duplicate ON_DUPLICATE sum        => :2000
        TS.RANGE a - +                                                => [[:1 +1] [:1000 +2] [:2000 +7]]
        TS.INCRBY b 1 LABELS timestamp utc TIMESTAMP 5 encoding utf8  => :5
        TS.ADD c 1 1 DUPLICATE_POLICY last LABELS url /?p IGNORE 5 5  => :1
        TS.ADD c 2 2                                                  => :1
        TS.MGET WITHLABELS FILTER url=/?p                             => [["c" [["url" "/?p"]] [:1 +1]]]
        TS.MGET WITHLABELS FILTER encoding=utf8                       => [["b" [["timestamp" "utc"] ["encoding" "utf8"]] [:5 +1]]]
        TS.MRANGE - + SELECTED_LABELS count filter count 1 FILTER url=/?p=2 => [["a" [["count" "1"] ["filter" "2"]] [[:1 +1]]]]
    "#;
    check(&mut primary.client(), conversation);
    assert_in_sync(&primary, &replica);
    assert_eq!(digest(&primary.kill_and_restart(&directory, OPTIONS)), digest(&replica));
}

#[test]
fn samples_are_written_and_read() {
    let conversation = r#"
        TS.CREATE a RETENTION 100 LABELS room hall kind heat   => +OK
        TS.MADD a 10 1.5 a 20 2 missing 1 1 a 25 4             => [:10 :20 _ :25]
        TS.ADD a 20 7                                          => contains "BLOCK"
        TS.ADD a 20 7 ON_DUPLICATE SUM                         => :20
        TS.ADD a 30 inf                                        => -ERR TSDB: invalid value
        TS.INCRBY b 3 TIMESTAMP 12 LABELS room attic kind heat => :12
        TS.DECRBY b 1 TIMESTAMP 22                             => :22
        TS.RANGE a - +                                         => [[:10 +1.5] [:20 +9] [:25 +4]]
        TS.REVRANGE a - + COUNT 1 AGGREGATION min,max 10       => [[:20 +4 +9]]
        TS.QUERYINDEX kind=heat room!=hall                     => ["b"]
        TS.MGET SELECTED_LABELS room FILTER room=(attic,roof)  => [["b" [["room" "attic"]] [:22 +2]]]
        TS.MRANGE 20 + 5000 WITHLABELS FILTER room=attic       => [["b" [["room" "attic"] ["kind" "heat"]] [[:22 +2]]]]
        TS.MRANGE - + AGGREGATION max 10 FILTER kind=heat GROUPBY kind REDUCE sum => [["kind=heat" [] [[:10 +4.5] [:20 +11]]]]
        TS.ADD a 115 0                                         => :115
        TS.ADD a 14 0                                          => contains "older than retention"
        TS.DEL a - 20                                          => :2
        TS.RANGE a - +                                         => [[:25 +4] [:115 +0]]
        TS.ALTER a LABELS kind wind                            => +OK
        TS.QUERYINDEX kind=heat                                => ["b"]
        RENAME a c
        COPY c d DB 1
        TS.QUERYINDEX kind=wind                                => ["c"]
        SWAPDB 0 1
        EVAL "return redis.call('TS.QUERYINDEX', 'kind=wind')" 0 => ["d"]
        PEXPIREAT d 1
        TS.QUERYINDEX kind=wind                                => []
        TS._LOAD x HEAD junk                                   => -ERR TSDB: invalid data
    "#;
    check(&mut Server::start().client(), conversation);
}

#[test]
fn limits_and_permissions_are_kept() {
    let conversation = r#"
        TS.ADD a 0 1 LABELS l 1
        TS.ADD b 0 1 LABELS l 1
        TS.MADD a 4000000 1 b 9000000000000 1
        TS.RANGE b - + AGGREGATION avg 1 EMPTY                 => contains "at most 5000000 buckets"
        TS.MRANGE - + AGGREGATION avg,max 1 EMPTY FILTER l=1   => contains "at most 5000000 buckets"
        TS.RANGE b - + COUNT 2 AGGREGATION sum 1 EMPTY         => [[:0 +1] [:1 +0]]
        TS.MREVRANGE - + COUNT 1 AGGREGATION avg 1 EMPTY FILTER l=1 GROUPBY l REDUCE max => contains "5000000 buckets"
        ACL SETUSER few on nopass +@timeseries ~a
        AUTH few any
        TS.QUERYINDEX l=1                                      => ["a"]
        TS.MGET FILTER l=1                                     => contains "NOPERM"
    "#;
    check(&mut Server::start().client(), conversation);
}

#[test]
fn a_long_range_is_whole() {
    let server = Server::start();
    let mut client = server.client();
    check(&mut client, "TS.CREATE a LABELS l 1");
    send_all(
        &mut client,
        (0..200).map(|line| (0..100).fold("TS.MADD".into(), |it, at| format!("{it} a {} 1", 100 * line + at))),
    );
    assert_eq!(client.run("TS.RANGE a - +").items().len(), 20_000);
    check(&mut client, "TS.MRANGE - + AGGREGATION sum 15000 FILTER l=1 => [[\"a\" [] [[:0 +15000] [:15000 +5000]]]]");
}

#[test]
fn random_arguments_do_no_harm() {
    let words = "a a a b - + * 0 1 7 48 9223372036854775807 -1 nan l l=1 l!= l=(1,2) avg twa,last sum LABELS RETENTION \
        IGNORE ENCODING CHUNK_SIZE ON_DUPLICATE TIMESTAMP AGGREGATION ALIGN EMPTY BUCKETTIMESTAMP COUNT LATEST FILTER \
        FILTER_BY_TS FILTER_BY_VALUE WITHLABELS SELECTED_LABELS GROUPBY REDUCE DEBUG ADD RULE SOURCE UPSERT REMOVE HEAD";
    let starts = "ADD a 5 1,ADD b,MADD a,INCRBY a 1,DEL a,ALTER a,CREATE c,CREATERULE a b,GET b,INFO a,RANGE a - +,\
        REVRANGE b 1 99,MRANGE - +,MRANGE - + FILTER l=1,MREVRANGE 0 9,MGET,QUERYINDEX,_EDIT a,_LOAD b";
    let (words, starts): (Vec<_>, Vec<_>) = (words.split(' ').collect(), starts.split(',').collect());
    let (directory, mut random) = (DataDirectory::new(), Random::new(seed_from_environment("CAIRN_SERIES_SEED")));
    let server = Server::start_on(&directory, OPTIONS);
    let mut client = server.client();
    check(&mut client, "TS.CREATE a LABELS l 1\nTS.CREATE b LABELS l 2\nTS.CREATERULE a b AGGREGATION twa 3");
    for _ in 0..3000 {
        let start = format!("TS.{}", random.pick(&starts));
        client.run(&(0..random.below(6)).fold(start, |line, _| format!("{line} {}", random.pick(&words))));
    }
    let expected = digest(&server);
    assert_eq!(digest(&server.kill_and_restart(&directory, OPTIONS)), expected);
}

#[test]
fn a_link_counts_while_both_keys_name_each_other() {
    let conversation = r#"
        TS.MADD raw 1 1 raw 2 2 raw 11 4
        TS.RANGE sums - +                         => [[:0 +3]]
        TS.RANGE sums - + LATEST                  => [[:0 +3] [:10 +4]]
        RENAME raw source
        RENAME sums totals
        COPY source copy
        TS.ADD copy 50 9
        TS.ADD source 21 1
        TS.RANGE totals - +                       => [[:0 +3] [:10 +4]]
        TS.CREATERULE totals copy AGGREGATION sum 5 => contains "already has a source rule"
        DEL totals
        TS.CREATE totals
        TS.ADD source 31 1
        TS.GET totals LATEST                      => []
        TS.DELETERULE source totals               => contains "does not exist"
        TS.CREATERULE source totals AGGREGATION max 100 => +OK
        TS.ADD source 32 5
        TS.GET totals LATEST                      => [:0 +5]
        COPY totals copy REPLACE
        RENAME copy totals
        TS.GET totals LATEST                      => []
        TS.CREATERULE source totals AGGREGATION max 100 => +OK
        RENAME source totals
        TS.ADD totals 200 1                       => :200
        TS.GET totals LATEST                      => [:200 +1]
    "#;
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    check(&mut primary.client(), &format!("{LINKED}{conversation}"));
    assert_in_sync(&primary, &replica);
    assert_eq!(digest(&primary.kill_and_restart(&directory, OPTIONS)), digest(&replica));
}

#[test]
fn expired_samples_survive_a_copy_and_a_time_without_rules() {
    let conversation = r#"
        TS.ALTER raw RETENTION 50
        TS.MADD raw 1 1 raw 12 4 raw 18 8 raw 66 16
        COPY raw copy                       => :1
        TS.DELETERULE raw sums              => +OK
        DEBUG RELOAD
        TS.CREATERULE raw sums AGGREGATION sum 10
        TS.ADD raw 67 1
        TS.DEL raw 60 +                     => :2
        TS.ADD raw 20 0
        TS.RANGE sums - +                   => [[:0 +1] [:10 +12]]
        TS.ALTER copy RETENTION 0
        TS.RANGE copy - 20                  => [[:1 +1] [:12 +4] [:18 +8]]
    "#;
    let server = Server::start_with(OPTIONS);
    check(&mut server.client(), &format!("{LINKED}\n{conversation}"));
}

#[test]
fn ignore_in_a_destination_drops_buckets_but_no_corrections() {
    let conversation = r#"
        TS.ALTER sums IGNORE 100 5
        TS.MADD raw 1 1 raw 11 2 raw 21 1 raw 31 50 raw 41 1
        TS.RANGE sums - +                   => [[:0 +1] [:30 +50]]
        TS.MADD raw 12 1 raw 32 1
        TS.RANGE sums - +                   => [[:0 +1] [:10 +3] [:30 +51]]
    "#;
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, OPTIONS);
    check(&mut server.client(), &format!("{LINKED}\n{conversation}"));
    assert_eq!(digest(&server), digest(&server.kill_and_restart(&directory, OPTIONS)));
}

#[test]
fn a_delete_keeps_the_buckets_of_expired_samples() {
    let conversation = r#"
        TS.ALTER raw RETENTION 50
        TS.MADD raw 1 1 raw 11 2 raw 1000 4
        TS.RANGE raw - +                    => [[:1000 +4]]
        TS.DEL raw 1000 1000                => :1
        TS.RANGE raw - +                    => [[:1 +1] [:11 +2]]
        TS.RANGE sums - + LATEST            => [[:0 +1] [:10 +2]]
        TS.MADD raw 12 4 raw 18 8 raw 66 16
        DEBUG RELOAD
        TS.DEL raw 60 +                     => :1
        TS.DEL raw 5 5                      => :0
        TS.MADD raw 17 100 raw 21 1
        TS.RANGE sums - +                   => [[:0 +1] [:10 +114]]
        TS.MADD sums 40 7 raw 60 1
        TS.DEL raw 60 60                    => :1
        TS.RANGE sums 20 +                  => [[:40 +7]]
        TS._EDIT raw UPSERT 55 aaaaaaaa     => +OK
        TS.ADD raw 22 2                     => :22
    "#;
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    check(&mut primary.client(), LINKED);
    assert_in_sync(&primary, &replica);
    check(&mut primary.client(), conversation);
    assert_in_sync(&primary, &replica);
    assert_eq!(digest(&primary.kill_and_restart(&directory, OPTIONS)), digest(&replica));
}

/// Writes to all sources, alone, in transactions and in scripts. So the writers need each other's slots.
fn write_at_random(client: &mut Client, mut random: Random) {
    for _ in 0..150 {
        let mut sample = || format!("s{} {} 1", random.below(8), random.below(200));
        let line = match (sample(), sample(), sample()) {
            (one, other, _) if one.ends_with("0 1") => format!("MULTI\nTS.ADD {one}\nTS.ADD {other}\nEXEC"),
            (one, ..) if one.ends_with("1 1") => {
                format!("EVAL \"return redis.call('TS.ADD', KEYS[1], ARGV[1], 1)\" 1 {one}")
            }
            (one, ..) if one.ends_with("2 1") => format!("TS.DEL {} 150", one.strip_suffix(" 1").unwrap()),
            (one, other, third) => format!("TS.MADD {one} {other} {third}"),
        };
        line.lines().for_each(|line| assert!(!client.run(line).is_error(), "{line}"));
    }
}

#[test]
fn rules_across_slots_are_exact_under_concurrent_writes() {
    let (directory, seed) = (DataDirectory::new(), seed_from_environment("CAIRN_SERIES_SEED"));
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    let mut client = primary.client();
    // Each destination is in the slot of the next source.
    let pairs: Vec<_> = (0..8).map(|number| (format!("s{number}"), format!("{{s{}}}sums", (number + 1) % 8))).collect();
    for (source, sums) in &pairs {
        let rule = format!("TS.CREATERULE {source} {sums} AGGREGATION sum 10 => +OK\nTS.ADD {source} 999 0");
        check(&mut client, &format!("TS.CREATE {source} DUPLICATE_POLICY SUM\nTS.CREATE {sums}\n{rule}"));
    }
    thread::scope(|scope| {
        for (number, mut client) in (0..4).map(|number| (number, primary.client())) {
            scope.spawn(move || write_at_random(&mut client, Random::new(seed ^ number)));
        }
        check(&mut client, "BGREWRITEAOF");
    });
    for (source, sums) in &pairs {
        let expected = client.run(&format!("TS.RANGE {source} 0 900 AGGREGATION sum 10"));
        assert!(!expected.items().is_empty() && client.run(&format!("TS.RANGE {sums} - +")) == expected, "{source}");
    }
    assert_in_sync(&primary, &replica);
    assert_eq!(digest(&primary.kill_and_restart(&directory, OPTIONS)), digest(&replica));
}

/// The replica and the restarted server have the default settings.
#[test]
fn the_directives_take_effect_and_replays_do_not_depend_on_them() {
    let conversation = r#"
        CONFIG SET ts-compaction-policy max:10m:1h;avg:1s:0m:3m ts-duplicate-policy last ts-retention-policy 500
        CONFIG SET ts-ignore-max-time-diff 2 ts-ignore-max-val-diff 0.5
        CONFIG SET ts-compaction-policy max                    => contains "Invalid compaction policy"
        TS.ADD a 1 1 LABELS l 1                                => :1
        TS.ADD a 2 1.25                                        => :1
        TS.ADD a 1 3                                           => :1
        TS.INCRBY a 1 TIMESTAMP 600                            => :600
        TS.RANGE a - +                                         => [[:600 +4]]
        TS.MGET FILTER l=1 aggregation=(MAX,AVG)               => [["a_AVG_1000_3" [] [:0 +3]] ["a_MAX_10" [] [:0 +3]]]
        TS.ADD now * 1
        TS.MADD now * 7
        TS.INCRBY now 1
    "#;
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    check(&mut primary.client(), conversation);
    assert_in_sync(&primary, &replica);
    assert_eq!(digest(&primary.kill_and_restart(&directory, OPTIONS)), digest(&replica));
}

#[test]
fn the_arguments_of_a_module_set_its_directives() {
    let line =
        ["--loadmodule", "/opt/redistimeseries.so", "OTHER", "retention_policy", "77", "DUPLICATE_POLICY", "sum"];
    let conversation = "TS.ADD a 99 1\nTS.ADD a 99 2\nTS.GET a => [:99 +3]\nTS.ADD a 1 1 => contains \"retention\"";
    check(&mut Server::start_with(&line).client(), conversation);
}

#[test]
fn a_replaced_primary_loses_the_buckets_of_its_discarded_writes() {
    let (old, new) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    check(&mut old.client(), &format!("{LINKED}\nTS.ADD raw 1 1"));
    follow(&new, &old);
    assert_in_sync(&old, &new);
    check(&mut new.client(), "REPLICAOF NO ONE");
    check(&mut old.client(), "TS.ADD raw 11 1\nTS.GET sums => [:0 +1]");
    follow(&old, &new);
    assert_in_sync(&new, &old);
    check(&mut old.client(), "TS.GET sums => []");
}

#[test]
fn a_rule_survives_a_backup() {
    let (source, target, directory) = (Server::start(), Server::start(), Directory::new());
    check(&mut source.client(), &format!("{LINKED}\nTS.ADD raw 1 5"));
    let [from, to] = [&source, &target].map(|server| format!("127.0.0.1:{}", server.port()));
    cairn(&["backup", &directory.text("backup"), "--server", &from]).expect(0, "2 keys");
    cairn(&["restore", &directory.text("backup"), "--server", &to]).expect(0, "Restored");
    check(&mut target.client(), "TS.ADD raw 11 1\nTS.GET sums => [:0 +5]");
}

#[test]
fn any_node_answers_for_all_shards_and_rules_move_with_their_slot() {
    let (nodes, single) = (start_cluster("ccc", 2), Server::start());
    let rule = [
        "TS.CREATE {bar}s LABELS all 1 g 0",
        "TS.CREATE {bar}d LABELS all 1",
        "TS.CREATERULE {bar}s {bar}d AGGREGATION sum 10",
    ];
    let samples = (0..40).map(|n| format!("TS.ADD k{} {n} {n}.5 LABELS all 1 g {}", n % 13, n % 3));
    for line in rule.map(String::from).into_iter().chain(samples).chain(["TS.ADD {bar}s 1 5".into()]) {
        assert_eq!(run_on_owner(&nodes, &line), Some(single.client().run(&line)));
    }
    let compare = |node: usize, protocol| {
        let mut clients = [single.client(), nodes[node].server.client()];
        clients.iter_mut().for_each(|client| _ = client.hello(protocol));
        for line in [
            "TS.QUERYINDEX all=1",
            "TS.MGET LATEST WITHLABELS FILTER all=1",
            "TS.MREVRANGE - + COUNT 2 SELECTED_LABELS g FILTER all=1 g!=1",
            "TS.MRANGE - + WITHLABELS AGGREGATION avg 20 FILTER all=1 GROUPBY g REDUCE max",
            "TS.MRANGE - + FILTER all",
        ] {
            let [expected, found] = clients.each_mut().map(|client| client.run(line));
            assert_eq!(found, expected, "{line} on node {node}");
        }
    };
    compare(0, Protocol::Resp2);
    move_slots(&nodes[0], &nodes[1]);
    compare(2, Protocol::Resp3);
    let conversation = r#"
        TS.ADD {bar}s 11 1
        TS.GET {bar}d                                  => [:0 +5]
        TS.CREATERULE {bar}s foo AGGREGATION sum 1     => contains "CROSSSLOT"
        CONFIG SET ts-compaction-policy max:1s:0m
        TS.ADD foo 1 1                                 => contains "needs a hash tag"
        TS.ADD {foo} 1 1                               => :1
        EXISTS {foo}_MAX_1000                          => :1
    "#;
    check(&mut nodes[1].server.client(), conversation);
}

#[test]
fn a_rule_loses_no_bucket_while_its_keys_move_one_by_one() {
    let nodes = start_cluster("cccc", 2);
    let (source, target) = (nodes[0].id(), nodes[1].id());
    let [mut at_source, mut at_target] = [0, 1].map(|at| nodes[at].server.client());
    let migrate = |key: &str| format!("MIGRATE 127.0.0.1 {} {key} 0 20000 => +OK", nodes[1].server.port());
    check(
        &mut at_source,
        &format!("{}\nTS.ADD {{bar}}raw 1 1", LINKED.replace("raw", "{bar}raw").replace("sums", "{bar}sums")),
    );
    check(&mut at_source, "TS.ALTER {bar}sums LABELS kind sums");
    check(&mut at_target, &format!("CLUSTER SETSLOT 5061 IMPORTING {source} => +OK"));
    check(&mut at_source, &format!("CLUSTER SETSLOT 5061 MIGRATING {target} => +OK\n{}", migrate("{bar}sums")));
    check(&mut at_source, "TS.ADD {bar}raw 2 1 => :2\nTS.ADD {bar}raw 11 1 => contains \"TRYAGAIN\"");
    let script =
        r#"EVAL "return redis.call('TS.ADD', KEYS[1], 11, 1)" 1 {bar}raw => contains "ERR The keys of a rule""#;
    check(&mut at_source, &format!("{script}\nTS.MGET LATEST FILTER kind=sums => contains \"TRYAGAIN\""));
    check(&mut at_target, "ASKING\nTS.GET {bar}sums LATEST => contains \"TRYAGAIN\"");
    for node in &nodes {
        let mut client = node.server.client();
        client.run("READONLY");
        // A replica can lag.
        client.wait_for("TS.QUERYINDEX kind=sums", &Reply::Array(vec![Reply::Bulk(b"{bar}sums".to_vec())]));
    }
    check(&mut at_source, &migrate("{bar}raw"));
    check(&mut at_target, "ASKING\nTS.ADD {bar}raw 11 1 => :11\nASKING\nTS.GET {bar}sums => [:0 +2]");
}

/// `tests/fixtures/make-series` has written the files.
#[test]
fn stored_series_are_read() {
    let conversation = r#"
        TS.RANGE raw - + AGGREGATION count,sum 10000  => [[:0 +2000 +999750]]
        TS.RANGE plain - +                            => [[:5 +NaN] [:7 +-0.25]]
        TS.QUERYINDEX room=hall                       => ["raw"]
        TS.ADD raw 3000 0
        TS.RANGE highs - +                            => [[:0 +499.5] [:1000 +999.5] [:2000 +250]]
        TS.ALTER short RETENTION 0
        TS.RANGE short - +                            => [[:1 +1] [:2 +2] [:99 +4]]
    "#;
    check_fixtures("series", conversation);
}

/// Redis accepts a negative timestamp in an increment. `tests/fixtures/make-series-negative` has written the files.
#[test]
fn samples_of_redis_with_negative_timestamps_are_kept() {
    let conversation = r#"
        TS.INCRBY sums 1 TIMESTAMP -1 => contains "nonnegative"
        TS.RANGE raw - +              => [[:1 +1] [:2 +2] [:3 +4]]
        TS.GET raw                    => [:-1 +102]
        TS.INCRBY raw 1               => contains "equal to or higher"
        TS.ADD raw 10 0
        TS.RANGE sums - +             => [[:0 +7]]
        TS.ALTER raw RETENTION 1000
        TS.ADD raw 11 0               => contains "older than retention"
        TS.DECRBY new 1 TIMESTAMP -4  => :-4
        DEBUG RELOAD                  => +OK
        TS.MGET FILTER room=hall      => [["new" [] [:-4 +-42]]]
        TS.INFO new                   => [_ :42 _ _ _ :-99 _ :-4 _ _ _ _ _ _ _ _ _ _ _ _ _ _ _ _ _ _ _ _]
    "#;
    check_fixtures("series-negative", conversation);
    let commands = DataDirectory::new();
    fs::copy(fixture("series-negative-redis-8.8.aof"), commands.path("appendonly.aof")).unwrap();
    check(&mut Server::start_on(&commands, &[]).kill_and_restart(&commands, &[]).client(), conversation);
}

/// Runs `cairn import` for an append-only file with these commands. The result is in the subdirectory `data`.
fn import(directory: &Directory, lines: &str, options: &[&str]) -> ToolOutput {
    let mut commands = Vec::new();
    lines.split(',').for_each(|line| cairn::resp::write_command(&mut commands, &Vec::from_iter(line.split(' '))));
    fs::write(directory.path("file"), commands).unwrap();
    cairn(&[&["import", "--aof", &directory.text("file"), "--into", &directory.text("data")], options].concat())
}

/// Redis can lack samples that Cairn has, and so accept a write that Cairn would refuse.
#[test]
fn an_import_fails_if_a_write_of_redis_does_not_fit_the_samples() {
    let start = "TS.CREATE a RETENTION 15,TS.CREATE b,TS.CREATERULE a b AGGREGATION sum 10,TS.ADD a 200 nan";
    let writes = ["TS.ADD a 1 1", "TS.MADD a 200 4", "TS.INCRBY a 1 TIMESTAMP 190", "TS.DECRBY a 1", "TS.DEL a 1 200"];
    let directory = Directory::new();
    for write in writes {
        let output = import(&directory, &format!("{start},{write}"), &[]);
        output.expect(2, "For the key \"a\"");
        output.expect(2, "(command 5 of the import). Send BGREWRITEAOF");
    }
    import(&directory, &format!("{start},{}", writes.join(",")), &["--skip-errors"]).expect(1, "5 commands failed");
    check(&mut directory.serve("data", &[]).client(), "TS.RANGE a - + => [[:200 +NaN]]");
}

#[test]
fn an_import_names_the_keys_that_can_differ_from_redis() {
    let lines = "TS.ADD a 1 1 RETENTION 100,TS.ADD a 200 2,TS.ALTER a RETENTION 0,TS.INCRBY b 1 TIMESTAMP 5,\
        SELECT 3,TS.ADD c 9000000000000000 1,TS.CREATE d,TS.CREATERULE c d AGGREGATION sum 10,\
        TS.INCRBY c 1,TS.INCRBY c 1 TIMESTAMP *";
    let directory = Directory::new();
    let output = import(&directory, lines, &[]);
    for part in ["\"a\" in database 0 can differ", "\"c\" in database 3", "\"d\" in database 3", "3 keys can differ"] {
        output.expect(1, part);
    }
    // The clock of Redis can be ahead of that of Cairn.
    check(&mut directory.serve("data", &[]).client(), "SELECT 3\nTS.RANGE c - + => [[:9000000000000000 +3]]");
}

#[test]
fn an_import_uses_the_defaults_in_the_configuration_of_redis() {
    let directory = Directory::new();
    let config = "ts-compaction-policy max:1s:0\nts-duplicate-policy sum\nbf-initial-size 5000";
    fs::write(directory.path("redis.conf"), config).unwrap();
    let lines = "TS.ADD a 1 1,TS.ADD a 1 2,TS.ADD a 2000 0,BF.ADD b x";
    import(&directory, lines, &["--config", &directory.text("redis.conf")]).expect(0, "has 3 keys");
    check(&mut directory.serve("data", &[]).client(), "TS.GET a_MAX_1000 => [:0 +3]\nBF.INFO b CAPACITY => [:5000]");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_replica_with_other_samples_takes_a_full_sync() {
    let (primary, replica) = (Server::start(), Server::start_with(&["--replica-read-only", "no"]));
    check(&mut primary.client(), "TS.ADD a 1 1");
    follow(&replica, &primary);
    check(&mut replica.client(), "TS.ADD a 9 1");
    check(&mut primary.client(), "TS.INCRBY a 1 TIMESTAMP 5");
    replica.client().wait_for("TS.RANGE a - +", &primary.client().run("TS.RANGE a - +"));
}
