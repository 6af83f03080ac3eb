//! Users, settings, scripts and functions belong to the cluster.

use super::{primary_of, start_group, wait_for_replicas};
use crate::cluster_tool::{run, text};
use crate::support::{Node, Reply, check, wait_until};

const SCRIPT: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

fn has_setting(node: &Node, name: &str, value: &str) -> bool {
    node.run(&format!("CONFIG GET {name}")).field(name).text() == value
}

#[test]
fn changes_reach_nodes_that_are_down_or_join_later() {
    let mut nodes = start_group("ggg", &[]);
    nodes[2].server.kill();
    check(
        &mut nodes[1].standalone(),
        r##"
        ACL SETUSER app on >secret ~app:* +@all  => +OK
        ACL SETUSER old on nopass
        ACL DELUSER old                          => :1
        CONFIG SET maxmemory-policy allkeys-lfu replica-priority 7
        SCRIPT LOAD "return 1"
        FUNCTION LOAD "#!lua name=library\nredis.register_function('two', function() return 2 end)"
        "##,
    );
    nodes[2].restart();
    nodes.push(Node::start('g', &["--maxmemory-policy", "noeviction"]));
    assert!(run(&["add", &nodes[3].address(), &nodes[0].address(), "--replica-of", &nodes[0].id()]).status.success());
    for node in &nodes {
        wait_until("the node has the values", || {
            node.run("ACL USERS").items().len() == 2 && has_setting(node, "maxmemory-policy", "allkeys-lfu")
        });
        node.server.client().wait_for(&format!("SCRIPT EXISTS {SCRIPT}"), &Reply::Array(vec![Reply::Integer(1)]));
    }
    assert!(has_setting(&nodes[0], "replica-priority", "7") && has_setting(&nodes[1], "replica-priority", "100"));
    wait_for_replicas(&nodes);
    nodes[0].server.kill();
    let conversation =
        format!("AUTH app secret\nEVALSHA {SCRIPT} 0 => :1\nFCALL two 0 => :2\nGET other => contains \"NOPERM\"");
    primary_of(&mut nodes);
    nodes[1..].iter().for_each(|node| check(&mut node.standalone(), &conversation));
}

#[test]
fn a_rotated_password_does_not_lock_out_a_node_that_was_down() {
    let mut nodes = start_group("ggg", &[]);
    let mut client = nodes[1].standalone();
    check(&mut client, "CONFIG SET requirepass first");
    nodes[2].server.kill();
    check(&mut client, "CONFIG SET requirepass second\nSET key 1");
    nodes[2].restart();
    let logs_in = |password: &str| nodes[2].server.client().run(&format!("AUTH {password}")) == Reply::ok();
    wait_until("the node has the new password", || logs_in("second") && !logs_in("first"));
    check(&mut nodes[2].standalone(), "GET key => contains \"NOAUTH\"\nAUTH second\nINCR key => :2\nWAIT 2 0 => :2");
}

#[test]
fn only_a_changed_line_of_the_configuration_is_a_new_change() {
    let mut nodes = start_group("ggg", &["--hz", "20", "--timeout", "500"]);
    check(&mut nodes[0].standalone(), "CONFIG SET hz 30");
    nodes[1].server.terminate();
    nodes[1].arguments.extend(["--timeout".into(), "600".into()]);
    nodes[1].restart();
    wait_until("all nodes have the line", || nodes.iter().all(|node| has_setting(node, "timeout", "600")));
    nodes.iter_mut().for_each(|node| node.server.kill());
    nodes[2].restart();
    assert!(has_setting(&nodes[2], "hz", "30") && has_setting(&nodes[2], "timeout", "600"));
}

#[test]
fn a_new_password_in_the_configuration_keeps_the_rights_of_the_default_user() {
    let mut nodes = start_group("ggg", &[]);
    check(&mut nodes[0].standalone(), "ACL SETUSER default -flushall");
    nodes[1].server.terminate();
    nodes[1].arguments.extend(["--requirepass".into(), "secret".into()]);
    nodes[1].restart();
    wait_until("the password arrives", || nodes[0].run("PING").is_error());
    check(&mut nodes[0].standalone(), "AUTH secret\nFLUSHALL => contains \"NOPERM\"");
}

#[test]
fn acl_files_keep_what_the_operator_has_saved_or_loaded() {
    let mut nodes = start_group("ggg", &[]);
    for node in &mut nodes {
        node.server.kill();
        std::fs::write(node.directory.path("users.acl"), "").unwrap();
        node.arguments.extend(["--aclfile".into(), "users.acl".into()]);
    }
    nodes.iter_mut().for_each(Node::restart);
    check(&mut nodes[1].standalone(), "ACL SETUSER app on >first +@all\nACL SAVE");
    let is_saved =
        |node: &Node| std::fs::read_to_string(node.directory.path("users.acl")).unwrap().contains("user app");
    wait_until("each node has saved the user", || nodes.iter().all(is_saved));
    std::fs::write(nodes[2].directory.path("users.acl"), "user app on >second +@all\n").unwrap();
    check(&mut nodes[2].server.client(), "ACL LOAD");
    nodes[2].server.terminate();
    nodes[2].restart();
    nodes.iter().for_each(|node| node.server.client().wait_for("AUTH app second", &Reply::ok()));
}

#[test]
fn concurrent_changes_of_one_user_all_count() {
    let nodes = start_group("ggg", &[]);
    std::thread::scope(|scope| {
        for (at, node) in nodes.iter().enumerate() {
            let mut client = node.standalone();
            scope.spawn(move || (0..10).for_each(|turn| check(&mut client, &format!("ACL SETUSER app >{at}:{turn}"))));
        }
    });
    let count = |node: &Node| node.run("ACL GETUSER app").field("passwords").items().len();
    wait_until("all nodes have all passwords", || nodes.iter().all(|node| count(node) == 30));
}

#[test]
fn a_change_that_closes_connections_spares_the_replies_and_the_nodes() {
    let nodes = start_group("ggg", &[]);
    check(&mut nodes[1].standalone(), "ACL SETUSER app on +acl >secret\nAUTH app secret\nACL DELUSER app => :1");
    check(&mut nodes[1].standalone(), "CLIENT NO-EVICT ON\nCONFIG SET maxmemory-clients 1\nCONFIG SET hz 20 => +OK");
}

#[test]
fn check_names_the_differences_between_nodes() {
    let nodes = start_group("ggg", &[]);
    let found = || text(&run(&["check", &nodes[0].address()]));
    wait_until("the group has no problem", || found().contains("all 16384 slots are served"));
    check(&mut nodes[1].server.client(), "CONFIG SET maxmemory 1gb\nACL SETUSER local on >secret");
    let output = found();
    assert!(
        output.contains("The directive maxmemory differs") && output.contains("The user local differs"),
        "{output}"
    );
    check(&mut nodes[2].standalone(), "CONFIG SET maxmemory 0\nACL DELUSER local");
    wait_until("the nodes are equal again", || found().contains("all 16384 slots are served"));
}
