//! A replica takes over early, or in a handover, only if it has the writes of its primary.

use crate::support::{
    Client, Node, Reply, SILENT_TIMEOUT, Server, check, start_cluster, start_cluster_with, wait_until, wait_within,
};

fn wait_for_current_replicas(primary: &Node, count: usize) {
    let field = format!("cluster_my_current_replicas:{count}\r\n");
    wait_until("the primary announces its current replicas", || primary.run("CLUSTER INFO").text().contains(&field));
}

/// Kills the only primary of a cluster, starts it again and writes `value`. The full sync of its replica is delayed.
fn restart_and_write(primary: &mut Node, value: &str) {
    primary.server.kill();
    primary.restart();
    primary.server.client().wait_for(&format!("SET key {value}"), &Reply::ok());
}

#[test]
fn a_restarted_primary_hands_over_all_writes() {
    let mut nodes = start_cluster("cc", 1);
    check(&mut nodes[0].server.client(), "SET key 0\nWAIT 1 0 => :1");
    restart_and_write(&mut nodes[0], "1");
    wait_until("the replica accepts the command", || nodes[1].run("CLUSTER FAILOVER") == Reply::ok());
    wait_until("the replica has taken over", || nodes[1].is_primary() && !nodes[0].is_primary());
    nodes[1].server.client().wait_for("GET key", &Reply::bulk("1"));

    restart_and_write(&mut nodes[1], "2");
    nodes[1].server.signal("TERM");
    assert_eq!(nodes[1].server.wait_exit(), Some(0));
    nodes[0].server.client().wait_for("GET key", &Reply::bulk("2"));
    assert!(nodes[0].is_primary());
}

#[test]
fn a_replica_without_the_last_writes_leaves_the_shard_to_its_restarted_primary() {
    let mut nodes = start_cluster("cccc", 3);
    wait_for_current_replicas(&nodes[0], 1);
    check(&mut nodes[3].server.client(), "CONFIG SET masterauth wrong\nCLIENT KILL TYPE master => :1");
    assert_eq!(nodes[0].run("SET bar 1"), Reply::ok());
    wait_for_current_replicas(&nodes[0], 0);
    nodes[0].server.kill();
    assert_primary_returns(&mut nodes, "1");
}

/// Starts the killed first node again. Asserts that its replica has not replaced it, and that `bar` has this value.
fn assert_primary_returns(nodes: &mut [Node], value: &str) {
    // A current replica would take over in this time.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert!(!nodes[3].is_primary());
    nodes[0].restart();
    nodes[0].server.client().wait_for("GET bar", &Reply::bulk(value));
    assert!(!nodes[3].is_primary());
}

#[test]
fn a_replica_is_no_longer_current_when_the_first_reply_leaves_it_out() {
    let mut nodes = start_cluster("cccc", 3);
    let large = format!("SETRANGE {{bar}}large 0 {}", "x".repeat(1 << 20));
    // The kernel can buffer 32 MB for a stopped replica.
    for (value, commands) in [("closed", vec!["CLIENT KILL TYPE replica"]), ("full", vec![large.as_str(); 40])] {
        wait_for_current_replicas(&nodes[0], 1);
        let mut client = nodes[0].server.client();
        nodes[3].server.signal("STOP");
        commands.iter().for_each(|command| assert!(matches!(client.run(command), Reply::Integer(1..))));
        assert_eq!(client.run(&format!("SET bar {value}")), Reply::ok());
        nodes[0].server.kill();
        nodes[3].server.signal("CONT");
        assert_primary_returns(&mut nodes, value);
    }
}

/// Returns the largest number of bytes that the kernel still has to send on a connection of this server.
fn bytes_in_kernel(server: &Server) -> usize {
    let (table, port) = (std::fs::read_to_string("/proc/net/tcp").unwrap(), format!(":{:04X}", server.port()));
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let queues = rows.filter(|row| row[1].ends_with(&port)).map(|row| usize::from_str_radix(&row[4][..8], 16).unwrap());
    queues.max().unwrap()
}

#[test]
fn the_kernel_of_a_killed_primary_delivers_all_writes() {
    let mut nodes = start_cluster("cc", 1);
    wait_for_current_replicas(&nodes[0], 1);
    let (mut client, piece) = (nodes[0].server.client(), "x".repeat(20_000));
    nodes[1].server.signal("STOP");
    let mut length = Reply::Integer(0);
    while bytes_in_kernel(&nodes[0].server) < 200_000 {
        length = client.command(&["APPEND", "key", &piece]);
        assert!(matches!(length, Reply::Integer(..100_000_000)));
        // WAIT asks for an acknowledgement. The replica sends it after the kill.
        assert_eq!(client.run("WAIT 1 1"), Reply::Integer(0));
    }
    nodes[0].server.kill();
    nodes[1].server.signal("CONT");
    let mut replica = nodes[1].server.client();
    check(&mut replica, "CONFIG SET cluster-allow-reads-when-down yes\nREADONLY");
    replica.wait_for("STRLEN key", &length);
}

#[test]
fn a_replica_is_current_only_with_its_second_connection() {
    let nodes = start_cluster("cc", 1);
    wait_for_current_replicas(&nodes[0], 1);
    let mut client = nodes[0].server.client();
    let count = |client: &mut Client| client.info("clients", "connected_clients");
    wait_until("the second connection is no client", || count(&mut client) == "1");
    // The limit allows two connections of the bus, this client and the first connection.
    check(&mut client, "CONFIG SET maxclients 4\nCLIENT KILL TYPE replica => :1");
    wait_until("the replica warns", || nodes[1].server.log().contains("without a second connection"));
    check(&mut client, "SET key 1\nWAIT 1 0 => :1");
    assert!(client.run("CLUSTER INFO").text().contains("cluster_my_current_replicas:0"));
    check(&mut client, "CONFIG SET maxclients 100");
    wait_for_current_replicas(&nodes[0], 1);
    check(&mut client, "SET key 2\nWAIT 1 0 => :1");

    // A second offer means that the ack socket is broken. So the replica gets a new link.
    let partial_syncs = client.info("stats", "sync_partial_ok");
    nodes[0].server.client().send_line(&format!("REPLCONF ack-socket {}", nodes[1].id()));
    wait_until("the replica connects again", || client.info("stats", "sync_partial_ok") != partial_syncs);
    wait_for_current_replicas(&nodes[0], 1);
}

#[test]
fn a_link_that_began_without_the_permission_for_replconf_is_replaced() {
    let nodes = start_cluster("cc", 1);
    wait_for_current_replicas(&nodes[0], 1);
    let mut client = nodes[0].server.client();
    check(&mut client, "ACL SETUSER default -replconf\nCLIENT KILL TYPE replica => :1");
    wait_until("the replica warns", || nodes[1].server.log().contains("NOPERM"));
    wait_for_current_replicas(&nodes[0], 0);
    check(&mut client, "ACL SETUSER default +replconf");
    wait_for_current_replicas(&nodes[0], 1);
}

#[test]
fn a_paused_replica_runs_the_received_writes_before_it_takes_over() {
    let mut nodes = start_cluster("cccc", 3);
    wait_for_current_replicas(&nodes[0], 1);
    assert_eq!(nodes[3].run("CLIENT PAUSE 1000 WRITE"), Reply::ok());
    assert_eq!(nodes[0].run("SET bar 1"), Reply::ok());
    nodes[0].server.kill();
    wait_within(SILENT_TIMEOUT, "the replica has taken over", || nodes[3].is_primary());
    nodes[3].server.client().wait_for("GET bar", &Reply::bulk("1"));
}

#[test]
fn a_primary_that_stops_first_sends_a_delayed_full_sync() {
    // Without the log, only the replica can keep the data. It would get its full sync only after an hour.
    let mut primary = Server::start_with(&["--appendonly", "no", "--repl-diskless-sync-delay", "3600"]);
    // Only an RDB file is delayed, so the replica is redis-server.
    let (mut client, replica) =
        (primary.client(), Server::start_redis(&["--replicaof", "127.0.0.1", &primary.port().to_string()]));
    assert_eq!(client.run("SET key value"), Reply::ok());
    wait_until("the replica waits for its full sync", || client.info("replication", "connected_slaves") == "1");
    primary.signal("TERM");
    assert_eq!(primary.wait_exit(), Some(0));
    assert_eq!(replica.client().run("GET key"), Reply::bulk("value"));
}

#[test]
fn a_replication_user_needs_only_the_rights_that_redis_asks_for() {
    let user = ["--user", "replica", "on", ">secret", "+psync", "+replconf", "+ping"];
    let arguments = [&user[..], &["--masteruser", "replica", "--masterauth", "secret"]].concat();
    let mut nodes = start_cluster_with("cc", 1, &arguments);
    assert_eq!(nodes[0].run("SET key value"), Reply::ok());
    nodes[0].server.signal("TERM");
    assert_eq!(nodes[0].server.wait_exit(), Some(0));
    nodes[1].server.client().wait_for("GET key", &Reply::bulk("value"));

    // The old primary returns as a replica. Then another server takes the address of its primary.
    nodes[0].restart();
    wait_for_current_replicas(&nodes[1], 1);
    nodes[1].server.kill();
    let stranger = Server::start_with(&[&user[..], &["--repl-diskless-sync-delay", "0"]].concat());
    assert_eq!(stranger.client().run(&format!("CONFIG SET port {}", nodes[1].server.port())), Reply::ok());
    wait_until("the replica refuses", || nodes[0].server.log().contains("another server may have this address now"));
    assert_eq!(nodes[0].run("DBSIZE"), Reply::Integer(1));
}

#[test]
fn a_restarted_replica_replaces_a_lost_primary_if_the_validity_factor_is_0() {
    let arguments = ["--cluster-replica-validity-factor", "0", "--cluster-node-timeout", "2000"];
    let mut nodes = start_cluster_with("cccc", 3, &arguments);
    check(&mut nodes[0].server.client(), "SET bar 1\nWAIT 1 0 => :1");
    nodes[3].server.kill();
    nodes[0].server.kill();
    nodes[3].restart();
    wait_within(SILENT_TIMEOUT, "the replica serves the key", || nodes[3].run("GET bar") == Reply::bulk("1"));
}

#[test]
fn a_replica_without_the_data_of_its_shard_is_not_offered_to_readers() {
    let nodes = start_cluster("ccc", 2);
    check(&mut nodes[0].server.client(), "SET bar 1\nWAIT 1 0 => :1");
    assert_eq!(nodes[1].run("SET foo 1"), Reply::ok());
    let id = Reply::bulk(&nodes[2].id());
    let offer_count = || {
        let offers = |node: &&Node| {
            let slots = node.run("CLUSTER SLOTS");
            slots.items().iter().flat_map(|range| &range.items()[3..]).any(|replica| replica.items()[2] == id)
        };
        nodes.iter().filter(offers).count()
    };
    wait_until("all nodes offer the replica", || offer_count() == 3);
    let mut reader = nodes[2].server.client();
    check(&mut reader, &format!("CONFIG SET masterauth wrong\nREADONLY\nCLUSTER REPLICATE {}", nodes[1].id()));
    wait_until("no node offers the replica", || offer_count() == 0);
    let port = nodes[1].server.port().to_string();
    wait_until("the replica follows its new primary", || reader.info("replication", "master_port") == port);
    assert_eq!(reader.run("GET foo").error(), format!("MOVED 12182 {}", nodes[1].address()));
    assert_eq!(reader.command(&["CONFIG", "SET", "masterauth", ""]), Reply::ok());
    reader.wait_for("GET foo", &Reply::bulk("1"));
}
