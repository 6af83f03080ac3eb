//! CLUSTER commands whose result depends on other nodes or on the connections between them.

use crate::cluster::move_key;
use crate::support::{Node, Reply, check, encode_command, start_cluster, start_cluster_with, wait_until};

#[test]
fn keys_of_all_databases_move() {
    let nodes = start_cluster_with("cc", 2, &["--cluster-databases", "4"]);
    let (source, target) = (&nodes[0], &nodes[1]);
    let target_port = target.server.port();
    check(
        &mut source.server.client(),
        &format!(
            r#"
            # "bar" has slot 5061.
            SET bar zero                                          => +OK
            SELECT 2                                              => +OK
            SET bar two                                           => +OK
            CLUSTER SETSLOT 5061 MIGRATING {}                     => +OK
            "#,
            target.id()
        ),
    );
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", source.id())), Reply::ok());
    for db in [0, 2] {
        let mut client = source.server.client();
        client.run(&format!("SELECT {db}"));
        assert_eq!(client.run("CLUSTER GETKEYSINSLOT 5061 10").items(), [Reply::bulk("bar")]);
        assert_eq!(client.run(&format!("MIGRATE 127.0.0.1 {target_port} bar {db} 5000")), Reply::ok());
        assert_eq!(client.run("GET bar").error(), format!("ASK 5061 127.0.0.1:{target_port}"));
    }
    for node in [target, source] {
        assert_eq!(node.run(&format!("CLUSTER SETSLOT 5061 NODE {}", target.id())), Reply::ok());
    }
    check(
        &mut target.server.client(),
        r#"
        GET bar                                               => "zero"
        SELECT 2                                              => +OK
        GET bar                                               => "two"
        CLUSTER SLOT-STATS SLOTSRANGE 5060 5061               => [[:5061 ["key-count" :2]]]
        CLUSTER SLOT-STATS ORDERBY memory-bytes SAMPLES -1    => -ERR SAMPLES must be a positive number, or 0 for all keys.
        CLUSTER SLOT-STATS ORDERBY memory-bytes SAMPLES x     => -ERR SAMPLES must be a positive number, or 0 for all keys.
        "#,
    );
    let moved = format!("MOVED 5061 127.0.0.1:{target_port}");
    assert_eq!(source.run("CLUSTER FLUSHSLOT 5061").error(), moved);
    assert_eq!(target.run("CLUSTER FLUSHSLOT 5061"), Reply::ok());
}

#[test]
fn a_replica_of_cairn_or_valkey_redirects_readers_of_moved_keys() {
    for kinds in ["ccc", "vcc"] {
        let nodes = start_cluster_with(kinds, 2, &["--repl-diskless-sync-delay", "0"]);
        let (source, target, mut reader) = (&nodes[0], &nodes[1], nodes[2].server.client());
        assert_eq!(source.run("MSET {bar}moved 1 {bar}left 2"), Reply::ok());
        reader.wait_for("DBSIZE", &Reply::Integer(2));
        move_key(source, target, "{bar}moved");
        reader.wait_for("DBSIZE", &Reply::Integer(1));
        let to_primary = format!("MOVED 5061 {}", source.address());
        assert_eq!(reader.run("GET {bar}moved").error(), to_primary);
        assert_eq!(reader.run("READONLY"), Reply::ok());
        assert_eq!(reader.run("GET {bar}moved").error(), format!("ASK 5061 {}", target.address()));
        assert_eq!(reader.run("GET {bar}left"), Reply::bulk("2"));
        assert!(reader.run("MGET {bar}moved {bar}left").error().starts_with("TRYAGAIN"));
        assert_eq!(reader.run("SET {bar}moved 3").error(), to_primary);
        assert_eq!(source.run("CLUSTER SETSLOT 5061 STABLE"), Reply::ok());
        reader.wait_for("EXISTS {bar}moved", &Reply::Integer(0));
    }
}

#[test]
fn a_replica_leaves_without_its_functions() {
    let mut nodes = start_cluster_with("ccc", 1, &["--repl-diskless-sync-delay", "0"]);
    let code = "#!lua name=library\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(nodes[0].server.client().command(&["FUNCTION", "LOAD", code]), Reply::bulk("library"));
    let library_count = |node: &Node| node.run("FUNCTION LIST").items().len();
    for (node, line) in nodes[1..].iter_mut().zip(["CLUSTER RESET", "CLUSTER REPLICATE NO ONE"]) {
        wait_until("the replica has the library", || library_count(node) == 1);
        assert_eq!(node.run(line), Reply::ok());
        assert_eq!(library_count(node), 0, "{line}");
        node.server.kill();
        node.restart();
        assert_eq!(library_count(node), 0, "{line}, and a restart");
    }
}

#[test]
fn replicas_get_a_flushed_slot_and_can_leave() {
    let nodes = start_cluster("crc", 1);
    let (primary, leaving) = (&nodes[0], &nodes[2]);
    for key in ["{bar}1", "{bar}2", "foo"] {
        assert_eq!(primary.run(&format!("SET {key} 1")), Reply::ok());
    }
    assert_eq!(primary.run("CLUSTER FLUSHSLOT 5061"), Reply::ok());
    assert_eq!(primary.run("WAIT 2 5000"), Reply::Integer(2));
    for node in &nodes {
        assert_eq!(node.run("KEYS *").items(), [Reply::bulk("foo")]);
    }
    let moved = format!("MOVED 5061 127.0.0.1:{}", primary.server.port());
    assert_eq!(leaving.run("CLUSTER FLUSHSLOT 5061").error(), moved);

    let shard = leaving.run("CLUSTER MYSHARDID");
    assert_eq!(leaving.run("CLUSTER REPLICATE NO ONE"), Reply::ok());
    assert_eq!((leaving.is_primary(), leaving.run("DBSIZE")), (true, Reply::Integer(0)));
    assert_ne!(leaving.run("CLUSTER MYSHARDID"), shard);
    let id = leaving.id();
    wait_until("the others see a primary without slots", || {
        nodes.iter().all(|node| {
            let text = node.run("CLUSTER NODES").text().to_owned();
            let line = text.lines().find(|line| line.starts_with(&id)).expect("the node is known");
            line.contains("master - ") && line.ends_with("connected")
        })
    });
    assert_eq!(primary.run("GET foo"), Reply::bulk("1"));
}

/// Returns the counters of slot 5061: run time, received and sent bytes.
fn usage(node: &Node) -> [i64; 3] {
    let reply = node.run("CLUSTER SLOT-STATS SLOTSRANGE 5061 5061");
    let stats = &reply.items()[0].items()[1];
    ["cpu-usec", "network-bytes-in", "network-bytes-out"].map(|name| stats.field(name).integer())
}

#[test]
fn slot_stats_count_time_and_bytes() {
    let nodes = start_cluster("c", 1);
    let node = &nodes[0];
    assert_eq!(node.run("SET bar value"), Reply::ok());
    assert_eq!(node.run("CONFIG SET cluster-slot-stats-enabled yes"), Reply::ok());
    assert_eq!(usage(node), [0; 3], "nothing was counted before");
    let mut client = node.server.client();
    client.run("SET bar value");
    assert_eq!(usage(node)[1..], [33, 5]);
    client.send(b"GET bar\r\n");
    assert_eq!((client.reply(), &usage(node)[1..]), (Reply::bulk("value"), &[33 + 9, 5 + 11][..]));
    client.run("INFO");

    client.run("CONFIG RESETSTAT");
    assert_eq!(usage(node), [0; 3]);
    for line in ["MULTI", "SET bar value"] {
        client.run(line);
    }
    assert_eq!(usage(node)[0], 0, "the time of a transaction counts when it runs");
    client.run("EXEC");
    assert_eq!(usage(node)[1], 15 + 33 + 14);

    client.run("CONFIG RESETSTAT");
    let mut blocked = node.server.client();
    blocked.send_line("BLPOP {bar}list 0");
    wait_until("the client is blocked", || node.run("INFO clients").text().contains("blocked_clients:1"));
    client.run("RPUSH {bar}list x");
    assert_eq!(blocked.reply().items().len(), 2);
    // ":1" for RPUSH, and the array for BLPOP.
    assert_eq!(usage(node)[2], 4 + 26);

    client.run("CONFIG RESETSTAT");
    client.run("EVAL \"for i = 1, 20000 do redis.call('get', KEYS[1]) end\" 1 bar");
    assert!(usage(node)[0] > 0);
    let ordered = node.run("CLUSTER SLOT-STATS ORDERBY cpu-usec LIMIT 1");
    assert_eq!(ordered.items()[0].items()[0], Reply::Integer(5061));
}

/// Returns the unsent bytes on the connection to the other node.
fn unsent_bytes(node: &Node) -> i64 {
    let links = node.run("CLUSTER LINKS");
    let outbound = links.items().iter().find(|link| link.field("direction").text() == "to");
    outbound.map_or(0, |link| link.field("send-buffer-used").integer())
}

#[test]
fn a_link_with_a_large_buffer_is_closed() {
    let nodes = start_cluster("cc", 2);
    let (node, stopped) = (&nodes[0], &nodes[1]);
    let message = "x".repeat(1 << 20);
    let mut client = node.server.client();
    let mut publish = || assert_eq!(client.command(&["PUBLISH", "channel", &message]), Reply::Integer(0));
    let closed = |count: u32| {
        let field = format!("total_cluster_links_buffer_limit_exceeded:{count}\r\n");
        node.run("CLUSTER INFO").text().contains(&field)
    };
    stopped.server.signal("STOP");
    // The buffers of the operating system must be full first.
    wait_until("messages wait on the connection", || {
        publish();
        unsent_bytes(node) > 4 << 20
    });
    assert!(closed(0), "there is no limit by default");
    assert_eq!(node.run("CONFIG SET cluster-link-sendbuf-limit 2mb"), Reply::ok());
    publish();
    wait_until("the connection is closed", || closed(1));
    assert!(unsent_bytes(node) <= 2 << 20);
    stopped.server.signal("CONT");
    wait_until("the nodes are connected again", || nodes.iter().all(Node::is_ok) && unsent_bytes(node) == 0);
}

#[test]
fn no_heartbeat_comes_between_the_commands_of_a_transaction() {
    // With this timeout, the owner of slot 1 sends a heartbeat during the pause.
    let nodes = start_cluster_with("cc", 2, &["--cluster-node-timeout", "1000"]);
    let mut client = nodes[1].server.client();
    check(
        &mut client,
        r#"MULTI
        CLUSTER DELSLOTS 1
        PUBLISH channel message
        EVAL "return redis.call('PUBLISH', 'channel', 'message')" 0
        DEBUG SLEEP 0.8
        CLUSTER ADDSLOTS 1
        EXEC => [+OK :0 :0 +OK +OK]"#,
    );
}

#[test]
fn a_transaction_can_change_the_cluster_and_fill_the_bus() {
    let nodes = start_cluster("cc", 2);
    let (mut client, message) = (nodes[0].server.client(), "m".repeat(1 << 20));
    check(&mut client, "MULTI\nCLUSTER SAVECONFIG");
    for _ in 0..48 {
        client.send(&encode_command(&["PUBLISH", "channel", &message]));
        assert!(!client.reply().is_error());
    }
    assert_eq!(client.run("EXEC").items().len(), 49);
}
