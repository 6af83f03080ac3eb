//! A group grows to several shards, and shrinks back.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use super::rules::keep_together;
use crate::groups::start_group;
use crate::support::{Client, Node, Reply, SetOnDrop, check, wait_until};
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
