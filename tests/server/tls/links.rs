//! TLS between servers: replication, the bus, moves of slots, and the tool.

use std::process::Command;

use super::certificates::{Certificates, TlsServer};
use crate::cluster_tool::{new_cluster, run, text};
use crate::support::{DataDirectory, Program, Reply, SILENT_TIMEOUT, check, free_port, wait_until, wait_within};
use crate::tool::{Directory, cairn};

const REPLICATION: &str = "--tls-replication yes --repl-diskless-sync-delay 0";

fn wait_for_copy(primary: &TlsServer, replica: &TlsServer) {
    // The digests of values are equal in all programs. The tests change only these keys.
    let keys: String = (0..300).map(|at| format!(" key:{at}")).collect();
    let lines = ["DBSIZE".to_owned(), format!("DEBUG DIGEST-VALUE large last new lost{keys}")];
    let read = |node: &TlsServer| lines.each_ref().map(|line| node.server.client().run(line));
    wait_within(SILENT_TIMEOUT, "the replica has the data", || read(replica) == read(primary));
}

fn follow(replica: &TlsServer, primary: &TlsServer) {
    check(&mut replica.server.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port));
    wait_for_copy(primary, replica);
}

#[test]
fn replication_works_with_redis_and_valkey_in_both_directions() {
    let made = Certificates::new();
    let chain = [Program::Redis, Program::Cairn, Program::Cairn, Program::Valkey]
        .map(|program| made.start(program, REPLICATION));
    check(&mut chain[0].server.client(), "DEBUG POPULATE 20000 key 100");
    chain.windows(2).for_each(|pair| follow(&pair[1], &pair[0]));
    check(&mut chain[0].server.client(), "SETRANGE large 5000000 x\nSET last 1");
    wait_for_copy(&chain[0], &chain[3]);
    assert!(chain[1].server.client().info("replication", "slave0").contains(&format!("port={},", chain[2].port)));
}

#[test]
fn a_slow_replica_gets_the_whole_stream_and_a_former_primary_rewinds() {
    let made = Certificates::new();
    let [first, second] = [0; 2].map(|_| made.start(Program::Cairn, REPLICATION));
    let mut client = first.server.client();
    check(&mut client, "DEBUG POPULATE 1000");
    follow(&second, &first);
    second.server.signal("STOP");
    (0..300).for_each(|at| drop(client.command(&["SET", &format!("key:{at}"), &at.to_string().repeat(30_000)])));
    second.server.signal("CONT");
    wait_for_copy(&first, &second);
    check(&mut second.server.client(), "REPLICAOF NO ONE\nSET new 1");
    check(&mut client, "SET lost 1");
    follow(&first, &second);
    assert_eq!(client.info("stats", "sync_full"), "1");
    assert!(first.server.log().contains("Rewinding"), "{}", first.server.log());
}

#[test]
fn a_replica_refuses_a_primary_of_another_authority() {
    let (made, other) = (Certificates::new(), Certificates::new());
    let (primary, replica) =
        (other.start(Program::Cairn, "--tls-auth-clients no"), made.start(Program::Cairn, REPLICATION));
    check(&mut replica.server.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port));
    wait_until("the reason is logged", || replica.server.log().contains("TLS: invalid peer certificate"));
    assert_eq!(primary.server.client().info("replication", "connected_slaves"), "0");
}

/// Starts a node with both kinds of client ports, and returns it with its bus port.
fn start_node(made: &Certificates, program: Program, directives: &str) -> (TlsServer, u16) {
    let bus_port = free_port();
    let more = format!("--cluster-enabled yes --cluster-port {bus_port} --repl-diskless-sync-delay 0 {directives}");
    (made.start_on(program, &DataDirectory::new(), &more), bus_port)
}

/// The first node gives slots to the second one and takes them back. The third node replaces the first.
fn use_cluster(programs: [Program; 3], bus_has_tls: bool, replication_has_tls: bool) {
    let (made, word) = (Certificates::new(), |is_on| if is_on { "yes" } else { "no" });
    let directives = format!("--tls-cluster {} --tls-replication {}", word(bus_has_tls), word(replication_has_tls));
    let [(first, bus_port), (second, _), (replica, _)] =
        programs.map(|program| start_node(&made, program, &directives));
    let on = |node: &TlsServer, line: &str| node.server.client().run(line);
    let id = |node: &TlsServer| on(node, "CLUSTER MYID").text().to_owned();
    let main_port = |node: &TlsServer| if bus_has_tls { node.port } else { node.server.port() };
    on(&first, "CLUSTER ADDSLOTSRANGE 0 9999");
    on(&second, "CLUSTER ADDSLOTSRANGE 10000 16383");
    for node in [&second, &replica] {
        on(node, &format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", main_port(&first)));
    }
    wait_until("the replica knows its primary", || {
        on(&replica, &format!("CLUSTER REPLICATE {}", id(&first))) == Reply::ok()
    });
    let is_served = |owner: &TlsServer, asked: &TlsServer| {
        let moved = Reply::Error(format!("MOVED 5061 127.0.0.1:{}", owner.server.port()).into());
        on(asked, "GET bar") == moved
            && made.cli("node", asked.port, "GET bar") == format!("MOVED 5061 127.0.0.1:{}", owner.port)
    };
    wait_until("each kind of client gets its port", || {
        is_served(&first, &second) && on(&first, "SET bar 1") == Reply::ok()
    });
    assert!(made.cli("node", second.port, "CLUSTER NODES").contains(&format!(":{}@", first.port)));
    assert!(made.cli("node", second.port, "CLUSTER SLOTS").contains(&format!("\n{}\n", first.port)));
    assert!(made.cli("node", second.port, "CLUSTER SHARDS").contains(&format!(
        "port\n{}\ntls-port\n{}\n",
        first.server.port(),
        first.port
    )));
    wait_until("the replica is current", || on(&first, "CLUSTER INFO").text().contains("my_current_replicas:1"));
    for (source, target) in [(&first, &second), (&second, &first)] {
        let start = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 5061 5061 NODE {}", id(target));
        wait_until("the move begins", || on(source, &start) == Reply::ok());
        wait_until("the slot has moved", || is_served(target, source));
        assert_eq!(on(target, "GET bar").text(), "1");
    }
    on(&second, &format!("CLUSTER SETSLOT 3300 IMPORTING {}", id(&first)));
    on(&first, "SET b 1");
    assert_eq!(on(&first, &format!("MIGRATE 127.0.0.1 {} b 0 10000", main_port(&second))), Reply::ok());
    assert!(on(&replica, &format!("CONFIG SET tls-cluster {}", word(!bus_has_tls))).is_error());
    on(&replica, &format!("CONFIG SET tls-replication {}", word(!replication_has_tls)));
    let port = if replication_has_tls { first.server.port() } else { first.port };
    wait_until("the replica uses the other port", || {
        let text = on(&replica, "INFO replication").text().to_owned();
        text.contains(&format!("master_port:{port}\r\nmaster_link_status:up"))
    });
    assert_eq!(on(&replica, "CLUSTER FAILOVER"), Reply::ok());
    wait_until("the replica has taken over", || is_served(&replica, &second) && is_served(&replica, &first));
    assert_eq!(on(&replica, "GET bar").text(), "1");
}

#[test]
fn a_cluster_with_valkey_moves_slots_and_fails_over() {
    use_cluster([Program::Cairn, Program::Valkey, Program::Cairn], true, true);
}

#[test]
fn the_bus_and_replication_can_differ() {
    use_cluster([Program::Cairn; 3], true, false);
    use_cluster([Program::Cairn; 3], false, true);
}

/// MIGRATE uses the protocol of the bus, and the tool uses the other one.
#[test]
fn finish_moves_works_over_either_port() {
    let made = Certificates::new();
    for bus_has_tls in [false, true] {
        let directives = format!("--timeout 1 --tls-cluster {}", if bus_has_tls { "yes" } else { "no" });
        let [(source, bus_port), (target, _)] = [0; 2].map(|_| start_node(&made, Program::Cairn, &directives));
        let on = |node: &TlsServer, line: &str| node.server.client().run(line);
        let [source_id, target_id] = [&source, &target].map(|node| on(node, "CLUSTER MYID").text().to_owned());
        let ports = [source.server.port(), source.port];
        on(&source, "CLUSTER ADDSLOTSRANGE 0 16383");
        on(&target, &format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", ports[usize::from(bus_has_tls)]));
        wait_until("the slot is open", || {
            on(&source, "SET bar 1") == Reply::ok()
                && on(&target, &format!("CLUSTER SETSLOT 5061 IMPORTING {source_id}")) == Reply::ok()
                && on(&source, &format!("CLUSTER SETSLOT 5061 MIGRATING {target_id}")) == Reply::ok()
        });
        let options = if bus_has_tls { String::new() } else { made.client_options("node") };
        let line = format!("finish-moves 127.0.0.1:{} {options}", ports[usize::from(!bus_has_tls)]);
        let output = run(&line.split_whitespace().collect::<Vec<_>>());
        assert!(output.status.success(), "{}", text(&output));
        assert_eq!(on(&target, "DBSIZE"), Reply::Integer(1));
    }
}

#[test]
fn the_bus_needs_a_certificate_even_if_clients_need_none() {
    let made = Certificates::new();
    let (node, bus_port) = start_node(&made, Program::Cairn, "--tls-cluster yes --tls-auth-clients no");
    assert_eq!(made.cli("", node.port, "PING"), "PONG");
    made.cli("", bus_port, "PING");
    wait_until("the reason is logged", || node.server.log().contains("peer did not return a certificate"));
}

#[test]
fn the_tool_starts_changes_and_backs_up_a_cluster() {
    let (cluster, made) = (new_cluster(2), Certificates::new());
    let output = text(&cluster.up(&["--tls", "--primaries", "2", "--replicas", "0"]));
    let cli = output.lines().find_map(|line| line.strip_prefix("Use it:")).unwrap_or_else(|| panic!("{output}"));
    assert_eq!(made.shell(&format!("{cli} SET foo 1")), "OK\n");
    let (options, address) = (&cli[cli.find("--tls").unwrap()..], cluster.address());
    let tool = |line: &str| {
        let output =
            Command::new(env!("CARGO_BIN_EXE_cairn")).args(line.split(' ')).args(options.split(' ')).output().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output));
    };
    let (id, backup) = (made.shell(&format!("{cli} CLUSTER MYID")), made.path("backup"));
    tool(&format!("cluster reshard {address} --slots 12182 --to {}", id.trim()));
    tool(&format!("backup {backup} --server {address}"));
    made.shell(&format!("{cli} SET foo 2"));
    tool(&format!("restore {backup} --server {address} --replace"));
    assert_eq!(made.shell(&format!("{cli} GET foo")), "1\n");
    assert!(text(&run(&["status", &address])).contains("expects TLS"));
    assert!(text(&run(&["down", "--dir", &cluster.dir()])).contains("2 nodes were stopped"));
    assert!(cluster.up(&[]).status.success());
    assert_eq!(made.shell(&format!("{cli} GET foo")), "1\n");
}

#[test]
fn a_backup_connects_again_after_a_timeout() {
    let (made, directory) = (Certificates::new(), Directory::new());
    // The first connection of the tool is idle while Redis delays the full sync.
    let redis = made.start(Program::Redis, "--timeout 1 --repl-diskless-sync-delay 3");
    let target = made.start(Program::Cairn, "--timeout 1");
    check(&mut redis.server.client(), "SET key value => +OK");
    let (path, options) = (directory.text("backup"), made.client_options("node"));
    for (command, TlsServer { port, .. }) in [("backup", &redis), ("restore", &target)] {
        let line = format!("{command} {path} --server 127.0.0.1:{port} {options}");
        cairn(&line.split(' ').collect::<Vec<_>>()).expect(0, " 1 key ");
    }
    check(&mut target.server.client(), "GET key => \"value\"");
    assert_eq!(redis.server.client().info("stats", "sync_full"), "1");
}
