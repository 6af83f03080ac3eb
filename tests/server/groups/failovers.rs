//! What a client of `standalone-port` sees of a failover.

use super::{primary_of, start_group, wait_for_replicas};
use crate::support::{Protocol, Reply, check, encode_command, wait_until};

#[test]
fn a_session_continues_after_a_kill_and_learns_what_it_has_lost() {
    let mut nodes = start_group("ggg", &[]);
    for at in [1, 2] {
        let [mut client, mut watcher, mut cache, mut subscriber] = [(); 4].map(|()| nodes[at].standalone());
        check(&mut client, "CLIENT SETNAME app\nSELECT 3\nSET key 1");
        check(&mut watcher, "WATCH other");
        cache.hello(Protocol::Resp3);
        check(&mut cache, "CLIENT TRACKING ON\nGET other");
        subscriber.run("SUBSCRIBE news");
        wait_for_replicas(&nodes);
        let old = primary_of(&mut nodes);
        if old == at {
            continue;
        }
        nodes[old].server.kill();
        check(&mut client, "GET key => \"1\"\nINCR key => :2\nCLIENT GETNAME => \"app\"");
        check(&mut watcher, "MULTI\nSET other 1\nEXEC => nil");
        assert_eq!(cache.reply(), Reply::Push(vec![Reply::bulk("invalidate"), Reply::Null]));
        wait_until("the subscriber must subscribe again", || subscriber.is_closed());
        nodes[old].restart();
        check(&mut nodes[old].standalone(), "SELECT 3\nGET key => \"2\"");
    }
}

#[test]
fn a_handover_takes_transactions_and_blocked_commands_along() {
    let mut nodes = start_group("ggg", &[]);
    let [mut transactions, mut workers] = [(); 2].map(|()| [0, 1, 2].map(|at| nodes[at].standalone()));
    transactions.iter_mut().for_each(|client| check(client, "MULTI\nINCR a\nINCR b"));
    workers.iter_mut().for_each(|client| client.send_line("BLPOP jobs 0"));
    wait_until("the workers block", || nodes[0].standalone().info("clients", "blocked_clients") == "3");
    assert_eq!(nodes[1].run("CLUSTER FAILOVER"), Reply::ok());
    wait_until("the replica takes over", || primary_of(&mut nodes) == 1);
    for (count, client) in (1..).zip(&mut transactions) {
        check(client, &format!("EXEC => [:{count} :{count}]\nRPUSH jobs job"));
    }
    workers.iter_mut().for_each(|client| assert_eq!(client.reply().items()[1], Reply::bulk("job")));
}

#[test]
fn a_slow_reader_gets_all_replies_after_a_handover() {
    let mut nodes = start_group("ggg", &[]);
    let (mut client, value) = (nodes[2].standalone(), "v".repeat(1 << 20));
    client.command(&["SET", "large", &value]);
    client.send(&[encode_command(&["GET", "large"]).repeat(40), encode_command(&["INCR", "count"])].concat());
    client.reply();
    assert_eq!(nodes[1].run("CLUSTER FAILOVER"), Reply::ok());
    wait_until("the replica takes over", || primary_of(&mut nodes) == 1);
    std::thread::sleep(std::time::Duration::from_secs(2));
    (1..40).for_each(|_| assert!(client.reply().bytes() == value.as_bytes()));
    assert_eq!(client.reply(), Reply::Integer(1));
}

#[test]
fn a_write_with_an_unknown_result_closes_its_connection() {
    let mut nodes = start_group("ggg", &[]);
    let [mut writer, mut operator] = [(); 2].map(|()| nodes[1].standalone());
    check(&mut operator, "CLIENT PAUSE 60000 WRITE");
    writer.send_line("INCR count");
    wait_until("the write waits", || operator.info("clients", "blocked_clients") == "1");
    nodes[0].server.kill();
    assert_eq!(writer.read_until_closed(), b"");
    check(&mut operator, "GET count => nil");
}

#[test]
fn a_witness_lets_two_nodes_replace_a_paused_primary() {
    let nodes = start_group("ggw", &[]);
    let mut client = nodes[2].standalone();
    check(&mut client, "SET key 1\nWAIT 1 0 => :1");
    nodes[0].server.signal("STOP");
    check(&mut client, "GET key => \"1\"\nINCR key => :2");
    nodes[0].server.signal("CONT");
    check(&mut nodes[0].standalone(), "INCR key => :3");
    assert!(nodes[2].run(&format!("CLUSTER REPLICATE {}", nodes[1].id())).error().contains("cluster-witness"));
}

#[test]
fn the_last_node_refuses_requests_until_an_operator_decides() {
    let mut nodes = start_group("ggg", &["--cluster-node-timeout", "1000"]);
    check(&mut nodes[0].standalone(), "SET key 1\nWAIT 2 0 => :2");
    nodes[2].server.kill();
    nodes[0].server.kill();
    check(&mut nodes[1].standalone(), r#"GET key => contains "CLUSTERDOWN""#);
    assert_eq!(nodes[1].run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    check(&mut nodes[1].standalone(), "INCR key => :2");
}
