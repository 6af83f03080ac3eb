//! Clusters of several nodes: redirections, slots that move, failovers, and nodes of Redis among those of Cairn.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::replication::wait_for_link;
use crate::support::{
    Node, PROMPT, Reply, SILENT_TIMEOUT, Server, Stopwatch, check, free_port, run_on_owner, start_cluster,
    start_cluster_with, wait_until, wait_within,
};

#[test]
fn commands_go_to_the_owner_of_their_slot() {
    let nodes = start_cluster("ccc", 3);
    // "foo" has slot 12182, "bar" has slot 5061, "hello" has slot 866.
    let (foo, bar) = (nodes[2].server.port(), nodes[0].server.port());
    check(
        &mut nodes[0].server.client(),
        &format!(
            r#"
            SET bar 1                            => +OK
            GET foo                              => -MOVED 12182 127.0.0.1:{foo}
            MGET bar hello                       => -CROSSSLOT Keys in request don't hash to the same slot
            MSET {{bar}}1 a {{bar}}2 b           => +OK
            SORT foo BY {{foo}}*                 => -MOVED 12182 127.0.0.1:{foo}
            RPUSH {{hello}}list 1 2              => :2
            MSET {{hello}}1 9 {{hello}}2 8       => +OK
            SORT {{hello}}list BY {{hello}}* GET # GET {{hello}}* => ["2" "8" "1" "9"]
            SORT {{hello}}list BY {{bar}}*       => contains "may be in different slots"
            SORT {{hello}}list GET *{{hello}}    => contains "may be in different slots"
            EVAL "return redis.call('mget', 'bar', 'hello')" 0 => contains "don't hash to the same slot"
            SELECT 1                             => -ERR SELECT is not allowed in cluster mode
            CLUSTER KEYSLOT foo                  => :12182
            CLUSTER COUNTKEYSINSLOT 5061         => :3
            "#
        ),
    );
    check(
        &mut nodes[0].server.client(),
        &format!(
            r#"
            MULTI                                => +OK
            SET foo 1                            => -MOVED 12182 127.0.0.1:{foo}
            EXEC                                 => -EXECABORT Transaction discarded because of previous errors.
            MULTI                                => +OK
            INCR bar                             => +QUEUED
            EXEC                                 => [:2]
            "#
        ),
    );
    let mut client = nodes[2].server.client();
    assert_eq!(client.run("GET bar").error(), format!("MOVED 5061 127.0.0.1:{bar}"));
    let error = client.run("EVAL \"return redis.call('get', 'bar')\" 0").error();
    assert!(error.contains("Script attempted to access a non local key"), "{error}");
}

#[test]
fn a_slot_moves_with_its_keys() {
    let nodes = start_cluster("cc", 2);
    let (source, target) = (&nodes[0], &nodes[1]);
    source.run("SET {bar}1 a");
    source.run("SET {bar}2 b");
    let mut blocked = source.server.client();
    blocked.send_line("BLPOP {bar}list 0");
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", source.id())), Reply::ok());
    assert_eq!(source.run(&format!("CLUSTER SETSLOT 5061 MIGRATING {}", target.id())), Reply::ok());
    let target_port = target.server.port();
    assert_eq!(source.run(&format!("MIGRATE 127.0.0.1 {target_port} {{bar}}1 0 5000")), Reply::ok());
    // One key has moved, the other has not.
    let ask = format!("ASK 5061 127.0.0.1:{target_port}");
    assert_eq!(source.run("GET {bar}1").error(), ask);
    assert_eq!(source.run("SET {bar}new 1").error(), ask);
    assert_eq!(source.run("GET {bar}2"), Reply::bulk("b"));
    assert!(source.run("MGET {bar}1 {bar}2").error().starts_with("TRYAGAIN"));
    let mut client = target.server.client();
    assert!(client.run("GET {bar}1").error().starts_with("MOVED 5061"));
    assert_eq!((client.run("ASKING"), client.run("GET {bar}1")), (Reply::ok(), Reply::bulk("a")));
    assert!(client.run("GET {bar}1").error().starts_with("MOVED 5061"), "ASKING is only for one command");
    assert_eq!(source.run(&format!("MIGRATE 127.0.0.1 {target_port} {{bar}}2 0 5000")), Reply::ok());
    for node in [target, source] {
        assert_eq!(node.run(&format!("CLUSTER SETSLOT 5061 NODE {}", target.id())), Reply::ok());
    }
    assert_eq!(target.run("GET {bar}2"), Reply::bulk("b"));
    let moved = format!("MOVED 5061 127.0.0.1:{target_port}");
    assert_eq!((source.run("GET {bar}2").error(), blocked.reply().error()), (moved.clone(), moved));
}

fn stopwatch(nodes: &[Node]) -> Stopwatch {
    Stopwatch::start_all(nodes.iter().map(|node| &node.server))
}

/// Kills or stops a primary. Its slots must accept writes again long before the node timeout of 15 seconds.
fn fail_over(nodes: &mut [Node], end: impl FnOnce(&mut Server)) {
    assert_eq!(nodes[0].run("SET bar before"), Reply::ok());
    assert_eq!(nodes[0].run("WAIT 1 5000"), Reply::Integer(1));
    let mut watch = stopwatch(nodes);
    end(&mut nodes[0].server);
    let others = &nodes[1..];
    watch.wait_within(Duration::from_secs(8), "another node serves the slots", || {
        run_on_owner(others, "SET bar after").is_some()
    });
}

#[test]
fn a_replica_replaces_a_killed_primary_at_once() {
    let mut nodes = start_cluster("cccccc", 3);
    fail_over(&mut nodes, Server::kill);
    nodes[0].restart();
    wait_until("the old primary is a replica", || !nodes[0].is_primary());
    let mut client = nodes[0].server.client();
    client.run("READONLY");
    client.wait_for("GET bar", &Reply::bulk("after"));
    let script = b"#!lua\nreturn redis.call('GET', KEYS[1])";
    let reply = client.command(&[b"EVAL", &script[..], b"1", b"bar"].map(Vec::from));
    assert!(reply.error().starts_with("MOVED"), "a script that may write runs on the primary: {reply:?}");
}

#[test]
fn a_primary_hands_over_when_it_is_stopped() {
    let mut nodes = start_cluster("cccc", 2);
    fail_over(&mut nodes, |server| {
        server.signal("TERM");
        assert_eq!(server.wait_exit(), Some(0));
        assert!(server.log().contains("Handing over"), "{}", server.log());
    });
    assert!(nodes[2].is_primary());
}

#[test]
fn the_handover_to_a_redis_replica_comes_from_bind_source_addr() {
    // Redis 7.0 takes only 127.0.0.1 for a local address.
    let mut nodes = start_cluster_with("ccrr", 2, &["--protected-mode", "no"]);
    // The replica notes the address of a refused command.
    assert_eq!(nodes[2].run("ACL SETUSER default -cluster|failover"), Reply::ok());
    wait_until("the primary knows its replica", || {
        nodes[0].run(&format!("CLUSTER REPLICAS {}", nodes[0].id())).items().len() == 1
    });
    assert_eq!(nodes[0].run("CONFIG SET bind-source-addr 127.0.0.2"), Reply::ok());
    nodes[0].server.terminate();
    let refusals = nodes[2].server.client().command_bytes(&["ACL", "LOG"]).escape_ascii().to_string();
    assert!(refusals.contains(" addr=127.0.0.2:"), "{refusals}\n{}", nodes[0].server.log());
}

#[test]
fn a_cluster_that_was_stopped_as_a_whole_starts_again() {
    let mut nodes = start_cluster("ccc", 3);
    for at in 0..100 {
        assert!(run_on_owner(&nodes, &format!("SET key{at} {at}")).is_some());
    }
    nodes.iter_mut().for_each(|node| node.server.kill());
    // All client ports change. The bus ports stay, so the nodes find each other.
    nodes.iter_mut().for_each(Node::restart);
    stopwatch(&nodes).wait_within(PROMPT, "the cluster is ok", || nodes.iter().all(Node::is_ok));
    for at in 0..100 {
        assert_eq!(run_on_owner(&nodes, &format!("GET key{at}")), Some(Reply::bulk(&at.to_string())));
    }
}

#[test]
fn nodes_of_redis_and_cairn_share_a_cluster() {
    // Each primary has a replica of the other kind.
    let mut nodes = start_cluster("crcrcr", 3);
    for at in 0..300 {
        assert!(run_on_owner(&nodes, &format!("SET key{at} value{at}")).is_some());
    }
    for at in 0..3 {
        wait_until("the replica has all keys", || nodes[at].run("DBSIZE") == nodes[at + 3].run("DBSIZE"));
    }
    // Redis replaces Cairn, then Cairn replaces Redis.
    for (primary, replica) in [(0, 3), (1, 4)] {
        assert_eq!(nodes[replica].run("CLUSTER FAILOVER"), Reply::ok());
        wait_until("the replica is the primary", || nodes[replica].is_primary() && !nodes[primary].is_primary());
    }
    wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
    for at in 0..300 {
        assert_eq!(run_on_owner(&nodes, &format!("GET key{at}")), Some(Reply::bulk(&format!("value{at}"))));
    }
    // "foo" is in the last third of the slots, which a Cairn node has. Its replica is a Redis node.
    // Such a replica is never current, so it waits for the node timeout.
    nodes.iter().for_each(|node| assert_eq!(node.run("CONFIG SET cluster-node-timeout 3000"), Reply::ok()));
    nodes[2].server.kill();
    wait_within(SILENT_TIMEOUT, "Redis replaces the killed Cairn node", || {
        run_on_owner(&nodes[3..], "SET foo again").is_some()
    });
}

/// Opens the slot of "bar" on both nodes, and moves one key.
pub fn move_key(source: &Node, target: &Node, key: &str) {
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", source.id())), Reply::ok());
    assert_eq!(source.run(&format!("CLUSTER SETSLOT 5061 MIGRATING {}", target.id())), Reply::ok());
    assert_eq!(source.run(&format!("MIGRATE 127.0.0.1 {} {key} 0 5000", target.server.port())), Reply::ok());
}

#[test]
fn a_blocked_reader_follows_its_stream() {
    let nodes = start_cluster("cc", 2);
    let (mut client, mut blocked) = (nodes[0].server.client(), nodes[0].server.client());
    assert_eq!(client.run("XGROUP CREATE bar group $ MKSTREAM"), Reply::ok());
    blocked.send_line("XREADGROUP GROUP group reader BLOCK 0 STREAMS bar >");
    wait_until("the reader is blocked", || client.info("clients", "blocked_clients") == "1");
    move_key(&nodes[0], &nodes[1], "bar");
    assert_eq!(blocked.reply().error(), format!("ASK 5061 127.0.0.1:{}", nodes[1].server.port()));
}

#[test]
fn a_move_continues_after_failovers_of_both_sides() {
    fail_over_during_move("cccc");
}

#[test]
fn cairn_continues_a_move_of_valkey() {
    fail_over_during_move("vvcc");
}

#[test]
fn valkey_continues_a_move_of_cairn() {
    fail_over_during_move("ccvv");
}

fn fail_over_during_move(kinds: &str) {
    let nodes = start_cluster(kinds, 2);
    assert_eq!(nodes[0].run("MSET {bar}1 a {bar}2 b"), Reply::ok());
    move_key(&nodes[0], &nodes[1], "{bar}1");
    for (replica, key) in [(2, "hello"), (3, "foo")] {
        let mut client = nodes[replica].server.client();
        assert_eq!(client.run("CLUSTER FAILOVER"), Reply::ok());
        // Clients get no other error than MOVED.
        let started = Instant::now();
        while let reply = client.run(&format!("SET {key} 1"))
            && reply.is_error()
        {
            assert!(reply.error().starts_with("MOVED") && started.elapsed() < SILENT_TIMEOUT, "{reply:?}");
        }
        wait_until("the old primary is a replica", || !nodes[replica - 2].is_primary());
    }
    let (source, target) = (&nodes[2], &nodes[3]);
    let ask = format!("ASK 5061 127.0.0.1:{}", target.server.port());
    wait_until("the source knows the new target", || source.run("GET {bar}1").error() == ask);
    assert_eq!(source.run("GET {bar}2"), Reply::bulk("b"));
    let mut client = target.server.client();
    assert_eq!((client.run("ASKING"), client.run("GET {bar}1")), (Reply::ok(), Reply::bulk("a")));
    for node in &nodes[..2] {
        wait_for_link(&mut node.server.client());
    }
    assert_eq!(source.run(&format!("MIGRATE 127.0.0.1 {} {{bar}}2 0 5000", target.server.port())), Reply::ok());
    for node in [target, source] {
        assert_eq!(node.run(&format!("CLUSTER SETSLOT 5061 NODE {}", target.id())), Reply::ok());
    }
    wait_until("no slot is open", || nodes.iter().all(|node| !node.run("CLUSTER NODES").text().contains('[')));
}

#[test]
fn a_replica_does_not_copy_a_new_node_at_the_address_of_its_primary() {
    let mut nodes = start_cluster("cc", 1);
    assert_eq!((nodes[0].run("SET key value"), nodes[0].run("WAIT 1 5000")), (Reply::ok(), Reply::Integer(1)));
    nodes[0].server.kill();
    let stranger = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
    assert_eq!(stranger.client().run(&format!("CONFIG SET port {}", nodes[0].server.port())), Reply::ok());
    wait_until("the replica refuses", || nodes[1].server.log().contains("another node has this address now"));
    assert_eq!(nodes[1].run("DBSIZE"), Reply::Integer(1));
}

#[test]
fn a_primary_without_a_log_that_restarts_at_once_does_not_empty_its_replica() {
    let mut nodes = start_cluster_with("cccc", 3, &["--appendonly", "no"]);
    assert_eq!((nodes[0].run("SET bar value"), nodes[0].run("WAIT 1 5000")), (Reply::ok(), Reply::Integer(1)));
    nodes[0].server.kill();
    nodes[0].restart();
    stopwatch(&nodes)
        .wait_within(PROMPT, "the key is served", || run_on_owner(&nodes, "GET bar") == Some(Reply::bulk("value")));
}

#[test]
fn a_primary_with_an_endless_script_is_replaced() {
    let nodes = start_cluster_with("cccc", 3, &["--cluster-node-timeout", "3000", "--busy-reply-threshold", "100"]);
    let mut client = nodes[0].server.client();
    client.send_line("EVAL \"while true do end\" 1 bar");
    wait_within(SILENT_TIMEOUT, "the replica has taken over", || nodes[3].is_primary());
    assert_eq!(nodes[0].run("SCRIPT KILL"), Reply::ok());
    assert!(client.reply().is_error());
    wait_until("the old primary is a replica", || !nodes[0].is_primary());
}

#[test]
fn keys_survive_if_the_target_claims_their_slot_too_early() {
    claim_slot_early_and_fix(&start_cluster("cc", 2));
}

#[test]
fn keys_of_the_last_slot_survive_if_the_target_claims_it_too_early() {
    let nodes = start_cluster("cc", 2);
    for node in &nodes {
        assert_eq!(node.run("CLUSTER DELSLOTSRANGE 0 5060 5062 8191"), Reply::ok());
    }
    assert_eq!(nodes[1].run("CLUSTER ADDSLOTSRANGE 0 5060 5062 8191"), Reply::ok());
    wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
    claim_slot_early_and_fix(&nodes);
}

fn claim_slot_early_and_fix(nodes: &[Node]) {
    assert_eq!(nodes[0].run("MSET {bar}1 a {bar}2 b"), Reply::ok());
    move_key(&nodes[0], &nodes[1], "{bar}1");
    assert_eq!(nodes[1].run(&format!("CLUSTER SETSLOT 5061 NODE {}", nodes[1].id())), Reply::ok());
    wait_until("the slot stays open", || nodes[0].run("CLUSTER NODES").text().contains("[5061-<-"));
    let address = format!("127.0.0.1:{}", nodes[0].server.port());
    let fixed = Command::new("redis-cli").args(["--cluster", "fix", &address]).output().expect("redis-cli");
    assert!(fixed.status.success(), "{}", String::from_utf8_lossy(&fixed.stdout));
    wait_until("one node has both keys", || run_on_owner(nodes, "EXISTS {bar}1 {bar}2") == Some(Reply::Integer(2)));
}

#[test]
fn setslot_waits_for_a_silent_replica_but_not_for_an_ended_one() {
    let mut nodes = start_cluster("cccc", 2);
    let mut target = nodes[1].server.client();
    nodes[3].server.signal("STOP");
    target.send_line(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", nodes[0].id()));
    target.expect_no_reply(Duration::from_secs(3));
    assert_eq!(nodes[1].run("SET foo 1"), Reply::ok());
    nodes[3].server.signal("CONT");
    assert_eq!(target.reply(), Reply::ok());
    nodes[3].server.kill();
    let mut started = Stopwatch::start(&nodes[1].server);
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 NODE {}", nodes[1].id())), Reply::ok());
    assert!(started.elapsed() < Duration::from_secs(3));
}

#[test]
fn a_target_that_was_replaced_by_force_takes_no_slot() {
    let nodes = start_cluster("ccccc", 3);
    assert_eq!(nodes[0].run("SET bar 1"), Reply::ok());
    move_key(&nodes[0], &nodes[1], "bar");
    let (mut target, id) = (nodes[1].server.client(), nodes[1].id());
    nodes[1].server.signal("STOP");
    assert_eq!(nodes[4].run("CLUSTER FAILOVER FORCE"), Reply::ok());
    wait_until("the replica accepts writes", || nodes[4].run("SET c new") == Reply::ok());
    target.send_line(&format!("CLUSTER SETSLOT 5061 NODE {id}"));
    nodes[1].server.signal("CONT");
    assert!(target.reply().is_error());
    wait_until("the old target is a replica", || !nodes[1].is_primary());
    assert_eq!(nodes[4].run("GET c"), Reply::bulk("new"));
}

#[test]
fn a_target_keeps_the_keys_if_the_source_claims_their_slot_again() {
    let nodes = start_cluster("cc", 2);
    assert_eq!(nodes[0].run("SET bar 1"), Reply::ok());
    move_key(&nodes[0], &nodes[1], "bar");
    assert_eq!(nodes[1].run(&format!("CLUSTER SETSLOT 5061 NODE {}", nodes[1].id())), Reply::ok());
    wait_until("the slot has moved", || nodes[0].run("GET bar").error().starts_with("MOVED"));
    assert_eq!(nodes[0].run(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", nodes[1].id())), Reply::ok());
    assert_eq!(nodes[0].run(&format!("CLUSTER SETSLOT 5061 NODE {}", nodes[0].id())), Reply::ok());
    wait_until("the slot is open again", || nodes[1].run("CLUSTER NODES").text().contains("[5061-<-"));
    assert_eq!(nodes[1].run("DBSIZE"), Reply::Integer(1));
}

#[test]
fn the_successor_of_a_source_removes_keys_whose_deletion_it_has_missed() {
    let mut nodes = start_cluster("ccc", 2);
    check(&mut nodes[0].server.client(), "SET bar 1\nSET hello 1\nWAIT 1 5000 => :1");
    check(&mut nodes[2].server.client(), "CONFIG SET masterauth wrong\nCLIENT KILL TYPE master => :1");
    let replica_knows_open_slot = || {
        assert_eq!(nodes[2].run("CLUSTER SAVECONFIG"), Reply::ok());
        std::fs::read_to_string(nodes[2].server.path("nodes.conf")).unwrap().contains("5061>")
    };
    move_key(&nodes[0], &nodes[1], "bar");
    wait_until("the replica knows the move", replica_knows_open_slot);
    for node in [&nodes[1], &nodes[0]] {
        assert_eq!(node.run(&format!("CLUSTER SETSLOT 5061 NODE {}", nodes[1].id())), Reply::ok());
    }
    // The source first checks in the background that no keys are left. The next step then tells the replica.
    wait_until("the replica knows the new owner", || {
        assert_eq!(nodes[0].run(&format!("CLUSTER SETSLOT 0 MIGRATING {}", nodes[1].id())), Reply::ok());
        nodes[2].run("GET bar").error().ends_with(&nodes[1].address()) && !replica_knows_open_slot()
    });
    nodes[0].server.kill();
    let mut successor = nodes[2].server.client();
    check(&mut successor, "DBSIZE => :2\nCLUSTER FAILOVER TAKEOVER");
    successor.wait_for("KEYS *", &Reply::Array(vec![Reply::bulk("hello")]));
}

#[test]
fn a_script_waits_until_a_promoted_replica_has_its_new_role() {
    let nodes = start_cluster("cc", 1);
    check(&mut nodes[0].server.client(), "SET bar 1\nWAIT 1 0 => :1");
    let mut successor = nodes[1].server.client();
    // The role cannot change within a batch of requests.
    successor.send(b"CLUSTER FAILOVER TAKEOVER\r\nEVAL \"return redis.call('INCR', KEYS[1])\" 1 bar\r\n");
    assert_eq!([successor.reply(), successor.reply()], [Reply::ok(), Reply::Integer(2)]);
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_replica_replaces_a_successor_to_which_it_was_never_linked() {
    // The nodes 3 and 6 are the replicas of node 0.
    let mut nodes = start_cluster("ccccccc", 3);
    check(&mut nodes[0].server.client(), "SET bar 1\nWAIT 2 5000 => :2");
    for replica in [0, 6] {
        assert_eq!(nodes[replica].run("CONFIG SET masterauth wrong"), Reply::ok());
    }
    assert_eq!(nodes[3].run("CLUSTER FAILOVER"), Reply::ok());
    let mut survivor = nodes[6].server.client();
    let port = nodes[3].server.port().to_string();
    wait_until("the replica follows the successor", || survivor.info("replication", "master_port") == port);
    // Its offset says nothing about the writes of the successor, so it must not take over while that node works.
    assert_eq!(survivor.run("CLUSTER FAILOVER"), Reply::ok());
    wait_until("the failover has ended", || nodes[6].server.log().contains("has taken too long"));
    nodes[0].server.kill();
    nodes[3].server.kill();
    wait_within(SILENT_TIMEOUT, "the last replica has taken over", || survivor.run("GET bar") == Reply::bulk("1"));
}
