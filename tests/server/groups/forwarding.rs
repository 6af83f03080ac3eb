//! Each node serves `standalone-port` as one Redis primary.

use std::time::Duration;

use super::start_group;
use crate::support::{Node, Protocol, Reply, check, encode_command, run_to_exit, wait_until};

#[test]
fn each_node_is_the_same_single_primary() {
    for node in &start_group("ggw", &[]) {
        check(
            &mut node.standalone(),
            r#"
            FLUSHALL
            INFO server                     => contains "redis_mode:standalone"
            INFO replication                => contains "role:master\r\nconnected_slaves:0"
            INFO cluster                    => contains "cluster_enabled:0"
            ROLE                            => ["master" _ []]
            CLUSTER NODES                   => -ERR This instance has cluster support disabled
            MSET a 1 b 2                    => +OK
            RENAME a c                      => +OK
            MULTI
            INCR b
            INCR c
            EXEC                            => [:3 :2]
            EVAL "return redis.call('mget', 'b', 'c')" 0 => ["3" "2"]
            SELECT 15                       => +OK
            SET d 4
            SWAPDB 15 1                     => +OK
            SELECT 1
            GET d                           => "4"
            SELECT 16                       => -ERR DB index is out of range
            WAIT 1 0                        => :1
            "#,
        );
    }
}

#[test]
fn clients_of_different_nodes_wake_each_other() {
    let nodes = start_group("ggg", &["--notify-keyspace-events", "KA"]);
    let [mut writer, mut worker, mut subscriber, mut cache] = [0, 1, 2, 1].map(|at| nodes[at].standalone());
    worker.send_line("BLPOP first second 0");
    subscriber.run("SUBSCRIBE __keyspace@0__:second");
    cache.hello(Protocol::Resp3);
    check(&mut cache, "CLIENT TRACKING ON\nGET page => nil");
    wait_until("the worker blocks", || writer.info("clients", "blocked_clients") == "1");
    check(&mut writer, "RPUSH second job\nSET page new");
    assert_eq!(worker.reply().items(), [Reply::bulk("second"), Reply::bulk("job")]);
    assert_eq!(subscriber.reply().items()[2], Reply::bulk("rpush"));
    assert_eq!(cache.reply().items()[1].items(), [Reply::bulk("page")]);
    let (id, mut operator) = (worker.id(), nodes[2].standalone());
    assert_eq!(operator.run(&format!("CLIENT KILL ID {id}")), Reply::Integer(1));
    wait_until("the connection closes", || worker.is_closed());
    check(&mut operator, "CLIENT KILL TYPE normal => :2\nPING => +PONG");
}

#[test]
fn a_client_that_does_not_read_delays_no_other_client() {
    let nodes = start_group("ggg", &["--io-threads", "1"]);
    let (mut other, value) = (nodes[1].standalone(), "v".repeat(3 << 20));
    check(&mut other, "CONFIG SET requirepass secret");
    let mut slow = nodes[1].standalone();
    check(&mut slow, "AUTH secret");
    assert_eq!(slow.command(&["SET", "large", &value]), Reply::ok());
    slow.send(&encode_command(&["GET", "large"]).repeat(20));
    other.send(&encode_command(&["INCR", "count"]).repeat(20_000));
    (1..=20_000).for_each(|count| assert_eq!(other.reply(), Reply::Integer(count)));
    slow.shutdown_write();
    (0..20).for_each(|_| assert!(slow.reply().bytes() == value.as_bytes()));
    assert_eq!(slow.read_until_closed(), b"");
}

#[test]
fn a_client_that_has_left_takes_no_job() {
    let nodes = start_group("ggg", &[]);
    let (mut worker, mut writer) = (nodes[1].standalone(), nodes[2].standalone());
    worker.send_line("BLPOP jobs 0");
    wait_until("the worker blocks", || writer.info("clients", "blocked_clients") == "1");
    drop(worker);
    wait_until("the primary notices", || writer.info("clients", "blocked_clients") == "0");
    check(&mut writer, "RPUSH jobs one\nLLEN jobs => :1");
}

#[test]
fn a_killed_client_is_closed_although_it_does_not_read() {
    let nodes = start_group("ggg", &[]);
    let (mut slow, mut operator) = (nodes[1].standalone(), nodes[0].standalone());
    let id = slow.id();
    check(&mut slow, "SETRANGE large 3000000 v");
    slow.send(&encode_command(&["GET", "large"]).repeat(20));
    wait_until("the replies have begun", || slow.has_received());
    check(&mut operator, &format!("CLIENT KILL ID {id} => :1"));
    wait_until("its node has closed it", || {
        !nodes[1].run("CLIENT LIST").text().contains(&format!(":{} ", nodes[1].standalone_port))
    });
}

#[test]
fn a_request_is_dropped_if_its_client_leaves_while_it_waits_for_a_primary() {
    let nodes = start_group("ggg", &["--cluster-node-timeout", "15000"]);
    for node in &nodes {
        check(&mut node.server.client(), "CLUSTER DELSLOTS 0");
    }
    for node in &nodes {
        let mut client = node.standalone();
        client.send_line("SET key late");
        client.expect_no_reply(Duration::from_millis(300));
    }
    check(&mut nodes[0].server.client(), "CLUSTER ADDSLOTS 0");
    nodes.iter().for_each(|node| check(&mut node.standalone(), "GET key => nil"));
}

#[test]
fn a_busy_script_can_be_killed_through_another_node() {
    let nodes =
        start_group("ggg", &["--busy-reply-threshold", "50", "--cluster-node-timeout", "15000", "--io-threads", "1"]);
    let (mut runner, mut operator) = (nodes[1].standalone(), nodes[2].standalone());
    check(&mut operator, "PING");
    runner.send_line("EVAL \"while true do end\" 0");
    runner.expect_no_reply(Duration::from_millis(100));
    operator.wait_for("SCRIPT KILL", &Reply::ok());
    assert!(runner.reply().error().contains("killed"));
}

#[test]
fn without_a_cluster_the_port_says_why() {
    check(&mut Node::start('g', &[]).standalone(), r#"GET key => contains "cairn cluster create""#);
    let exit = run_to_exit(&["--standalone-port", "7000", "--check-config"], "");
    assert!(exit.code != Some(0) && exit.output.contains("cluster-enabled"), "{}", exit.output);
}
