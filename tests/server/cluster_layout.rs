//! `cairn cluster create` and `cairn cluster shrink`. `make kubernetes-tests` runs them under load and with restarts.

use crate::cluster_tool::{run, text};
use crate::support::{Reply, Server, free_port, wait_until};

fn start_node() -> Server {
    let bus_port = free_port().to_string();
    // A full sync would otherwise wait 5 seconds for more replicas.
    Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--repl-diskless-sync-delay", "0"])
}

fn shard(nodes: &[Server]) -> String {
    nodes.iter().map(|node| format!("127.0.0.1:{}", node.port())).collect::<Vec<_>>().join(",")
}

#[track_caller]
fn succeed(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

#[track_caller]
fn assert_fails(arguments: &[&str], reason: &str) {
    let output = run(arguments);
    assert!(output.status.code() == Some(2) && text(&output).contains(reason), "{}", text(&output));
}

fn key_count(node: &Server) -> Reply {
    node.client().run("DBSIZE")
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_cluster_is_created_grown_and_shrunk_with_all_its_keys() {
    let nodes = [(); 4].map(|()| start_node());
    let [first, second] = [&nodes[..2], &nodes[2..]].map(shard);
    succeed(&["create", &first]);
    let mut client = nodes[0].client();
    (0..200).for_each(|key| assert_eq!(client.run(&format!("SET {key} value")), Reply::ok()));
    let all_keys = key_count(&nodes[0]);
    succeed(&["create", &first, &second]);
    succeed(&["check", &shard(&nodes[..1])]);
    assert_ne!(key_count(&nodes[0]), all_keys);
    let repeated = succeed(&["create", &first, &second]);
    assert_eq!(repeated, "The cluster has 4 nodes in 2 shards, and all 16384 slots are served.\n");
    assert_fails(&["create", &first], "is not listed");
    // Only the replica of the first shard stays.
    succeed(&["shrink", &shard(&nodes[1..2])]);
    assert_eq!(key_count(&nodes[1]), all_keys);
    assert!(nodes.iter().all(|node| node.client().run("CLUSTER NODES").text().lines().count() == 1));
}

#[test]
fn create_refuses_unusable_nodes_and_changes_nothing() {
    let nodes = [start_node(), start_node(), Server::start()];
    let [first, second, single] = [0, 1, 2].map(|at| shard(&nodes[at..=at]));
    assert_fails(&["create", &first, &single], "cluster support disabled");
    assert_fails(&["create", &first, &first], "are the same node");
    assert_fails(&["create", "--timeout", "0", &first, &format!("127.0.0.1:{}", free_port())], "No progress");
    nodes[..2].iter().for_each(|node| assert_eq!(node.client().run("CLUSTER ADDSLOTSRANGE 0 16383"), Reply::ok()));
    assert_fails(&["create", &first, &second], "A new node must be empty");
    assert_eq!(nodes[1].client().run("CONFIG SET requirepass secret"), Reply::ok());
    assert_fails(&["create", &first, &second], "--password");
    assert_eq!(nodes[0].client().run("CLUSTER NODES").text().lines().count(), 1);
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_command_waits_for_an_earlier_command() {
    let nodes = [start_node()];
    let mut earlier = nodes[0].client();
    assert_eq!(earlier.run("CLIENT SETNAME cairn-cluster-layout"), Reply::ok());
    for command in ["create", "shrink"] {
        assert_fails(&[command, "--timeout", "0", &shard(&nodes)], "is running");
    }
    drop(earlier);
    succeed(&["create", &shard(&nodes)]);
    wait_until("the node accepts writes", || nodes[0].client().run("SET key value") == Reply::ok());
}
