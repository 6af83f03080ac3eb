//! `cairn cluster` makes and changes groups.

use std::process::Command;

use super::{primary_of, start_group};
use crate::cluster_tool::{new_cluster, run, text};
use crate::support::{Client, Node, Reply, check, wait_until};

#[test]
fn up_starts_a_group_that_keeps_its_ports() {
    let cluster = new_cluster(9);
    let first: u16 = cluster.address().rsplit(':').next().unwrap().parse().unwrap();
    let [standalone, sentinel] = [first + 3, first + 6].map(|port| port.to_string());
    let ports = ["--standalone-port", &standalone, "--sentinel-port", &sentinel];
    let output = text(&cluster.up(&[&["--primaries", "1", "--replicas", "2"], &ports[..]].concat()));
    assert!(output.contains(&format!("redis-cli -p {standalone}\n")) && output.contains(&sentinel), "{output}");
    let mut client = Client::connect(("127.0.0.1", first + 4)).unwrap();
    check(&mut client, "SET key 1\nWAIT 2 0 => :2");
    assert!(Command::new("kill").args(["-9", &client.info("server", "process_id")]).status().unwrap().success());
    check(&mut client, "GET key => \"1\"");
    assert!(cluster.up(&[]).status.success());
    check(&mut Client::connect(("127.0.0.1", first + 3)).unwrap(), "INCR key => :2");
}

#[test]
fn create_warns_until_a_witness_lets_the_nodes_elect() {
    let mut nodes = ['g', 'g', 'w'].map(|kind| Node::start(kind, &[]));
    let create =
        |count: usize| text(&run(&["create", &nodes[..count].iter().map(Node::address).collect::<Vec<_>>().join(",")]));
    for output in [create(2), text(&run(&["check", &nodes[0].address()]))] {
        assert!(output.contains("no replica can replace a failed primary"), "{output}");
    }
    let output = create(3);
    assert!(output.contains("3 nodes in 1 shard") && !output.contains("Warning"), "{output}");
    assert!(text(&run(&["status", &nodes[0].address()])).contains("witness"));
    assert!(run(&["rebalance", &nodes[0].address()]).status.success());
    nodes[0].server.kill();
    assert_eq!(primary_of(&mut nodes), 1);
}

#[test]
fn the_tool_refuses_what_would_break_standalone_port() {
    let nodes = ['g', 'g', 'c'].map(|kind| Node::start(kind, &[]));
    let [first, second, plain] = nodes.each_ref().map(Node::address);
    let expect = |arguments: &[&str], part: &str| {
        let output = text(&run(arguments));
        assert!(output.contains(part), "{arguments:?}: {output}");
    };
    let standalone = format!("127.0.0.1:{}", nodes[0].standalone_port);
    expect(&["create", &standalone], "not its standalone-port");
    expect(&["create", &format!("{first},{plain}")], "has no standalone-port");
    expect(&["create", &first], "all 16384 slots are served");
    expect(&["check", &standalone], "name the port of the node instead");
    expect(&["add", &plain, &first], "has no standalone-port");
    expect(&["create", &first, &second, &plain], "has no standalone-port");
}

#[test]
fn voters_are_added_and_removed_while_a_client_writes() {
    let mut nodes = start_group("ggg", &[]);
    let (mut client, mut count) = (nodes[0].standalone(), 0);
    let mut change = |arguments: &[&str]| {
        std::thread::scope(|scope| {
            let tool = scope.spawn(|| run(arguments));
            while !tool.is_finished() {
                count += 1;
                assert_eq!(client.run("INCR count"), Reply::Integer(count));
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
            let output = tool.join().unwrap();
            assert!(output.status.success(), "{}", text(&output));
        });
    };
    for _ in 0..2 {
        nodes.push(Node::start('g', &[]));
        change(&["add", &nodes.last().unwrap().address(), &nodes[0].address()]);
    }
    wait_until("five nodes vote", || nodes[0].voters().len() == 5);
    for (at, voter_count) in [(1, 3), (2, 3), (3, 0), (4, 0)] {
        change(&["remove", &nodes[at].id(), &nodes[0].address()]);
        wait_until("the others vote", || nodes[0].voters().len() == voter_count);
    }
}
