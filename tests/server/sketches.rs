//! Filters and the other sketches in a running server. `conformance.rs` covers their storage, and
//! `tests/modules/sketch_commands.py` compares them with RedisBloom.

use crate::conformance::check_fixtures;
use crate::discarded_writes::{OPTIONS, follow};
use crate::replication::wait_until_in_sync;
use crate::support::{DataDirectory, Reply, Server, check, start_cluster};

#[test]
fn each_family_answers_its_questions() {
    let conversation = r#"
        BF.MADD seen a b a                        => [:1 :1 :0]
        BF.MEXISTS seen a c                       => [:1 :0]
        BF.INFO seen ITEMS                        => [:2]
        BF.RESERVE seen 0.1 10                    => -ERR item exists
        BF.INSERT one CAPACITY 1 NONSCALING ITEMS a => [:1]
        BF.ADD one b                              => -ERR non scaling filter is full
        CF.INSERT bag ITEMS a a b                 => [:1 :1 :1]
        CF.DEL bag a                              => :1
        CF.COUNT bag a                            => :1
        CF.ADDNX bag b                            => :0
        CF.RESERVE twice 8 EXPANSION 2 EXPANSION 0
        CF.DEBUG twice                            => contains "expansion:2"
        CMS.INITBYPROB hits 0.001 0.01            => +OK
        CMS.INCRBY hits a 5 b 2 a 1               => [:5 :2 :6]
        CMS.INCRBY hits a 1 b x                   => -CMS: Cannot parse number
        PEXPIREAT hits 4000000000000              => :1
        CMS.MERGE hits 1 hits WEIGHTS 3           => +OK
        CMS.QUERY hits a b c                      => [:18 :6 :0]
        PEXPIRETIME hits                          => :4000000000000
        TOPK.RESERVE top 2 50 4 0.9               => +OK
        TOPK.INCRBY top a 3 b 1 c 2               => [nil nil "b"]
        TOPK.INCRBY top a 3 b x                   => contains "increment must be"
        TOPK.LIST top WITHCOUNT                   => ["a" :3 "c" :2]
        TDIGEST.CREATE ms                         => +OK
        TDIGEST.QUANTILE ms 0.5                   => ["nan"]
        TDIGEST.ADD ms 7                          => +OK
        TDIGEST.CDF ms 6 7 8                      => ["0" "0.5" "1"]
        TDIGEST.ADD ms 1 inf                      => contains "finite"
        TDIGEST.ADD ms 1 3 9                      => +OK
        TDIGEST.MERGE both 2 ms ms                => +OK
        TDIGEST.RANK both 0 3 10                  => [:-1 :3 :8]
        TDIGEST.TRIMMED_MEAN both 0.25 0.75       => "5"
        TDIGEST.MERGE both 2 ms                   => contains "wrong number"
        CMS.MERGE hits 0 hits                     => contains "must be positive"
        CF.RESERVE last 100 x EXPANSION           => contains "parse EXPANSION"
        BF.ADD ms a                               => contains "WRONGTYPE"
        BF.EXISTS ms a                            => :0
        SKETCH._LOAD x TopK-TYPE junk             => -ERR received bad data
    "#;
    check(&mut Server::start().client(), conversation);
}

#[test]
fn a_sketch_that_is_too_large_is_refused() {
    let conversation = r#"
        BF.RESERVE a 1e-200 1000000000               => contains "at most 16 GB"
        CMS.INITBYDIM a 4000000000 4000000000        => contains "at most 16 GB"
        TDIGEST.CREATE a COMPRESSION 100001          => contains "at most 100000"
        TOPK.RESERVE a 1000001                       => contains "at most 1000000"
        CONFIG SET maxmemory 100mb                   => +OK
        BF.RESERVE a 0.01 100000000                  => contains "OOM"
        CF.RESERVE a 200000000                       => contains "OOM"
        TOPK.RESERVE a 10 10000000 5 0.9             => contains "OOM"
        EXISTS a                                     => :0
        CONFIG SET maxmemory-policy allkeys-lru      => +OK
        CMS.INITBYDIM a 10000000 5                   => contains "OOM"
        CMS.INITBYDIM a 100000 5                     => +OK
        CONFIG SET maxmemory 24mb                    => +OK
        TOPK.RESERVE b 1000000                       => contains "OOM"
    "#;
    check(&mut Server::start().client(), conversation);
}

#[test]
fn a_directive_can_be_an_argument_of_the_module() {
    let line = ["--loadmodule", "/opt/redisbloom.so", "bf-initial-size", "400", "cf-max-expansions", "1"];
    let conversation = r#"
        BF.ADD bloom a          => :1
        BF.INFO bloom CAPACITY  => [:400]
        CF.ADD cuckoo a         => contains "Maximum expansions"
    "#;
    check(&mut Server::start_with(&line).client(), conversation);
}

#[test]
fn the_dump_of_a_sparse_filter_is_short() {
    let server = Server::start();
    let mut client = server.client();
    check(&mut client, "BF.RESERVE sparse 0.001 2000000\nBF.ADD sparse item");
    let payload = client.command(&["DUMP", "sparse"]);
    assert!(payload.bytes().len() < 100_000, "{} bytes", payload.bytes().len());
    client.command(&[&b"RESTORE"[..], b"copy", b"0", payload.bytes()]);
    check(&mut client, "BF.MEXISTS copy item other => [:1 :0]");
    assert!(client.command(&["DUMP", "copy"]) == payload);
}

#[test]
fn a_restored_sketch_must_fit_into_the_memory() {
    let server = Server::start();
    let mut client = server.client();
    for create in ["CMS.INITBYDIM large 1300000 5", "TOPK.RESERVE large 1000000"] {
        check(&mut client, &format!("FLUSHALL\n{create} => +OK"));
        let payload = client.command(&["DUMP", "large"]);
        check(&mut client, "DEL large\nCONFIG SET maxmemory 24mb maxmemory-policy allkeys-lru => +OK");
        // The server refuses after the first fields. The footer has RDB version 12, which allows the checksum 0.
        let start = [&payload.bytes()[..40], &[12], &[0; 9]].concat();
        let mut restore = [&b"RESTORE"[..], b"large", b"0", &start];
        assert!(
            matches!(client.command(&restore), Reply::Error(text) if text.starts_with(b"OOM the filter")),
            "{create}"
        );
        check(&mut client, "EXISTS large => :0\nCONFIG SET maxmemory 1gb");
        restore[3] = payload.bytes();
        assert_eq!(client.command(&restore), Reply::ok());
    }
}

#[test]
fn a_growth_factor_of_0_acts_like_nonscaling_but_not_in_a_replay() {
    let (directory, fixed) = (DataDirectory::new(), ["--bf-expansion-factor", "0"]);
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "BF.INSERT old CAPACITY 2 EXPANSION 3 ITEMS a b c d => [:1 :1 :1 :1]");
    drop(server);
    let conversation = r#"
        BF.MEXISTS old a b c d               => [:1 :1 :1 :1]
        BF.RESERVE new 0.01 10 EXPANSION 3   => contains "cannot expand"
        BF.INSERT new EXPANSION 3 ITEMS a    => [:1]
        BF.INFO new EXPANSION                => [nil]
    "#;
    check(&mut Server::start_on(&directory, &fixed).client(), conversation);
}

/// The replica and the restarted server have the default settings, and no memory limit.
#[test]
fn replicas_and_replays_depend_on_neither_settings_nor_memory() {
    let directory = DataDirectory::new();
    let (primary, replica) = (Server::start_on(&directory, OPTIONS), Server::start_with(OPTIONS));
    follow(&replica, &primary);
    let numbers = |count: u32| (0..count).map(|number| format!(" {}", number * 7 % 100)).collect::<String>();
    let conversation = format!(
        r#"
        CONFIG SET bf-error-rate 0.0001 bf-initial-size 3 bf-expansion-factor 5 cf-bucket-size 1 cf-initial-size 2
        CONFIG SET cf-max-iterations 1 cf-expansion-factor 0 maxmemory 100mb
        BF.MADD b a b c d e
        CF.INSERT c ITEMS a b c d e
        BF.RESERVE growing 1e-300 20 EXPANSION 32768
        BF.MADD growing {}
        BF.CARD growing => :20
        CONFIG SET cf-max-expansions 99 cf-expansion-factor 1
        CF.INSERT long ITEMS {}
        CF.ADD long b => :1
        TOPK.RESERVE t 3 2 2 0.9
        TOPK.ADD t {}
        TDIGEST.CREATE d COMPRESSION 5
        TDIGEST.ADD d {}
        TDIGEST.QUANTILE d 0.5
        TDIGEST.ADD d 1 2 3
        TDIGEST.MERGE other 1 d
        CMS.INITBYDIM m 50000 2
        CMS.INITBYDIM sum 50000 2
        CMS.INCRBY m a 1
        CMS.MERGE sum 2 m m
        DEL m
        "#,
        numbers(30),
        "a ".repeat(70),
        numbers(500),
        numbers(90)
    );
    check(&mut primary.client(), &conversation);
    wait_until_in_sync(&mut primary.client(), &mut replica.client());
    let digest = primary.client().run("DEBUG DIGEST");
    assert_eq!(replica.client().run("DEBUG DIGEST"), digest);
    assert_eq!(replica.client().info("replication", "master_link_status"), "up");
    assert_eq!(primary.kill_and_restart(&directory, OPTIONS).client().run("DEBUG DIGEST"), digest);
}

#[test]
fn a_merge_in_a_cluster_needs_one_slot() {
    let nodes = start_cluster("c", 1);
    let conversation = r#"
        CMS.INITBYDIM {a}1 9 2      => +OK
        CMS.INITBYDIM b 9 2         => +OK
        CMS.MERGE b 1 {a}1          => contains "CROSSSLOT"
        TDIGEST.CREATE {a}2         => +OK
        TDIGEST.MERGE {a}3 1 {a}2   => +OK
    "#;
    check(&mut nodes[0].server.client(), conversation);
}

/// `tests/fixtures/make-sketches` has written the files.
#[test]
fn stored_sketches_are_read() {
    let conversation = r#"
        BF.MEXISTS bloom a e later no     => [:1 :1 :1 :0]
        BF.INFO bloom FILTERS             => [:2]
        BF.MEXISTS large a no             => [:1 :0]
        CF.MEXISTS cuckoo a b g           => [:0 :1 :1]
        CMS.QUERY counts a b              => [:6 :2]
        TOPK.LIST top WITHCOUNT           => ["a" :5 "later" :4]
        TDIGEST.QUANTILE digest 0 0.5 1   => ["1" "3" "9"]
    "#;
    check_fixtures("sketches", conversation);
}
