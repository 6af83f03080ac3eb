//! A group grows to several shards, and shrinks back.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use super::rules::keep_together;
use super::start_shards;
use crate::atomic_moves::send_all;
use crate::groups::start_group;
use crate::support::{Client, Node, Protocol, Reply, SetOnDrop, check, start_cluster, wait_until};
use crate::tool::cairn;

const JOB_SCRIPT: &str = "return redis.call('rpush', 'queue:' .. ARGV[1] % 7, redis.call('incr', KEYS[1]))";

/// Each reply must be that of one server.
fn use_all_kinds(mut client: Client, name: usize, is_over: &AtomicBool, rounds: &AtomicI64) {
    for round in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let keys = [0, 1, 2].map(|at| format!("key-{name}-{}", (round + at) % 50));
        let [one, two, three] = &keys;
        check(
            &mut client,
            &format!(
                r#"
                SELECT 0
                INCR count-{name}                                   => :{round}
                MSET {one} {round} {two} {round} {three} {round}    => +OK
                MGET {one} {two} {three}                            => ["{round}" "{round}" "{round}"]
                MULTI
                INCR {one}
                EXEC                                                => [:{next}]
                DEL {one} {two} {three}                             => :3
                SELECT 1
                EVAL "{JOB_SCRIPT}" 1 id-{name} {round}
                BLPOP queue:0 queue:1 queue:2 queue:3 queue:4 queue:5 queue:6 0 => [_ _]
                PUBLISH channel-{name} {round}
                "#,
                next = round + 1
            ),
        );
        rounds.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends pipelines in which some requests wait for earlier ones.
fn use_pipelines(mut client: Client, name: usize, is_over: &AtomicBool) {
    let (keys, padding) = ([0, 1].map(|at| format!("{at}-total-{name}")), "x".repeat(300));
    let lines = format!("INCR {}\r\nINCR {}\r\nPUBLISH none 1\r\nEXISTS {padding}\r\n", keys[0], keys[1]);
    for round in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        client.send(lines.repeat(3).as_bytes());
        for count in 3 * round + 1..=3 * round + 3 {
            assert_eq!([(); 4].map(|()| client.reply().integer()), [count, count, 0, 0]);
        }
    }
    check(&mut client, &format!("DEL {} {} => :2", keys[0], keys[1]));
}

#[test]
fn a_pipeline_runs_once_if_the_second_shard_leaves_meanwhile() {
    let nodes = start_cluster("gg", 2);
    let (mut client, mut other) = (nodes[0].standalone(), nodes[0].standalone());
    check(&mut other, "DBSIZE => :0");
    client.send(format!("INCR a\r\nBLPOP {{a}}jobs 0\r\nSET padding {}\r\n", "x".repeat(200)).as_bytes());
    assert_eq!(client.reply(), Reply::Integer(1));
    cairn(&["cluster", "shrink", &nodes[0].address()]).expect(0, "All nodes of the cluster are listed");
    check(&mut other, "RPUSH {a}jobs one two");
    assert_eq!((client.reply().items().len(), client.reply()), (2, Reply::ok()));
    check(&mut client, "GET a => \"1\"\nLLEN {a}jobs => :1");
}

#[test]
fn an_added_primary_gets_the_rules_and_its_keys_cause_no_events() {
    let (nodes, new) = (
        start_shards("ggg", &["--notify-keyspace-events", "EA"]),
        Node::start('g', &["--notify-keyspace-events", "EA"]),
    );
    let [mut client, mut subscriber, mut cache] = [0, 1, 2].map(|at| nodes[at].standalone());
    cache.hello(Protocol::Resp3);
    check(&mut cache, "CLIENT TRACKING ON\nSELECT 1\nGET a => nil");
    keep_together(&nodes[0], &["--db", "1"]).expect(0, "all keys of database 1");
    assert_eq!(cache.reply().items(), [Reply::bulk("invalidate"), Reply::Null]);
    check(&mut subscriber, "PSUBSCRIBE __keyevent@*");
    send_all(&mut client, (0..300).map(|at| format!("SET key{at} 1")));
    (0..300).for_each(|_| assert_eq!(subscriber.reply().items()[2], Reply::bulk("__keyevent@0__:set")));
    cairn(&["cluster", "add", &new.address(), &nodes[0].address(), "--rebalance"]).expect(0, "slots have moved");
    check(&mut new.standalone(), "SELECT 1\nSET a 1\nRENAME a b");
    assert_eq!(subscriber.reply().items()[2], Reply::bulk("__keyevent@1__:set"));
}

#[test]
fn plain_clients_get_no_error_while_a_group_grows_to_four_shards_and_shrinks_back() {
    let mut nodes = start_group("ggg", &[]);
    nodes.extend(['g'; 3].map(|kind| Node::start(kind, &["--cluster-node-timeout", "3000"])));
    let addresses: Vec<String> = nodes.iter().map(Node::address).collect();
    let group = addresses[..3].join(",");
    let create = ["cluster", "create", &group, &addresses[3], &addresses[4], &addresses[5]];
    check(&mut nodes[1].standalone(), &format!("SELECT 1\nEVAL \"{JOB_SCRIPT}\" 1 id 0\nFLUSHDB"));
    cairn(&create).expect(2, "In database 1, scripts");
    cairn(&["cluster", "add", &addresses[3], &addresses[0], "--rebalance"]).expect(2, "--force");
    keep_together(&nodes[0], &["--db", "1"]).expect(0, "all keys of database 1");
    let (is_over, rounds, mut subscriber) = (AtomicBool::new(false), AtomicI64::new(0), nodes[1].standalone());
    check(&mut subscriber, "SUBSCRIBE channel-2");
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        for (name, node) in nodes[..3].iter().enumerate() {
            let (client, is_over, rounds) = (node.standalone(), &is_over, &rounds);
            scope.spawn(move || use_all_kinds(client, name, is_over, rounds));
            let client = node.standalone();
            scope.spawn(move || use_pipelines(client, name, is_over));
        }
        let wait_for_rounds = || {
            let before = rounds.load(Ordering::Relaxed);
            wait_until("the clients go on", || rounds.load(Ordering::Relaxed) > before + 30);
        };
        wait_for_rounds();
        cairn(&create).expect(0, "6 nodes in 4 shards");
        wait_for_rounds();
        cairn(&["cluster", "shrink", &group]).expect(0, "All nodes of the cluster are listed");
        wait_for_rounds();
    });
    let count: i64 = nodes[2].standalone().run("GET count-2").text().parse().unwrap();
    (1..=count).for_each(|round| assert_eq!(subscriber.reply().items()[2], Reply::bulk(&round.to_string())));
    check(&mut subscriber, "PING => [\"pong\" \"\"]");
    check(&mut nodes[2].standalone(), "MSET a 1 b 2\nRENAME a b\nDBSIZE => :4");
}

#[test]
fn force_adds_a_shard_without_a_rule() {
    let (nodes, new) = (start_group("ggg", &[]), Node::start('g', &[]));
    check(&mut nodes[0].standalone(), &format!("EVAL \"{JOB_SCRIPT}\" 1 id 0"));
    keep_together(&nodes[0], &[]).expect(0, "In database 0");
    cairn(&["cluster", "add", &new.address(), &nodes[0].address(), "--rebalance", "--force"])
        .expect(0, "8192 slots have moved");
    check(&mut new.standalone(), "MGET id => [\"1\"]\nDBSIZE => :2");
}
