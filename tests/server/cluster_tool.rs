//! `cairn cluster`: starts, repairs and shows a cluster on this machine.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::backup::{backup, restore};
use crate::cluster::move_key;
use crate::damage::damage;
use crate::support::{
    Client, DataDirectory, Reply, Server, check, free_port, start_cluster, start_cluster_with, wait_until,
};
use crate::tool::Directory;

pub fn run(arguments: &[&str]) -> Output {
    run_in(Path::new("."), arguments)
}

pub fn run_in(directory: &Path, arguments: &[&str]) -> Output {
    let output =
        Command::new(env!("CARGO_BIN_EXE_cairn")).current_dir(directory).arg("cluster").args(arguments).output();
    output.expect("start the tool")
}

pub fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A cluster that `cairn cluster up` has started. It is stopped when this is dropped.
pub struct LocalCluster {
    directory: DataDirectory,
    port: u16,
}

impl LocalCluster {
    pub fn up(&self, arguments: &[&str]) -> Output {
        let (dir, port) = (self.dir(), self.port.to_string());
        run(&[&["up", "--dir", &dir, "--port", &port], arguments].concat())
    }

    pub fn dir(&self) -> String {
        self.directory.path("cluster").to_str().expect("UTF-8").to_owned()
    }

    fn client(&self, node: u16) -> Client {
        Client::connect(("127.0.0.1", self.port + node)).expect("connect to the node")
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        run(&["down", "--dir", &self.dir()]);
    }
}

/// Returns a cluster that can use `nodes` free ports in a row. No other test uses these ports or the bus ports above
/// them.
pub fn new_cluster(nodes: u16) -> LocalCluster {
    const FIRST: u32 = 13_000;
    const COUNT: u32 = 7_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = (FIRST + (std::process::id() * 61 + step * 10) % (COUNT - 10)) as u16;
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (port..port + nodes).all(|port| is_free(port) && is_free(port + 10_000)) {
            return LocalCluster { directory: DataDirectory::new(), port };
        }
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn up_starts_a_cluster_and_later_only_its_missing_nodes() {
    let cluster = new_cluster(6);
    let started = cluster.up(&[]);
    assert!(started.status.success(), "{}", text(&started));
    let printed = text(&started);
    let hint = printed.lines().find_map(|line| line.strip_prefix("Show the nodes:")).expect("a hint");
    let shown = Command::new("/bin/sh").args(["-c", hint]).env("PATH", cluster.dir()).output().expect("a shell");
    assert!(shown.status.success() && text(&shown).contains(&cluster.address()), "{hint}: {}", text(&shown));
    // All nodes accept commands at once.
    for node in 0..6 {
        let reply = cluster.client(node).run("SET key value");
        assert!(!reply.is_error() || reply.error().starts_with("MOVED"), "{reply:?}");
    }
    assert_eq!(run(&["check", &cluster.address()]).status.code(), Some(0));
    let process_id = |node| cluster.client(node).info("server", "process_id");
    let before: Vec<String> = (0..6).map(process_id).collect();
    assert!(Command::new("kill").args(["-9", &before[2]]).status().expect("kill").success());
    wait_until("the node has ended", || Client::connect(("127.0.0.1", cluster.port + 2)).is_err());
    let repaired = cluster.up(&[]);
    assert!(repaired.status.success(), "{}", text(&repaired));
    let after: Vec<String> = (0..6).map(process_id).collect();
    assert!((0..6).all(|node| (before[node] == after[node]) == (node != 2)), "{before:?} {after:?}");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn up_and_down_name_the_members_outside_their_directory() {
    let expect = |output: Output, code: i32, part: &str| {
        assert!(output.status.code() == Some(code) && text(&output).contains(part), "{part}: {}", text(&output));
    };
    let cluster = new_cluster(1);
    expect(cluster.up(&["--primaries", "1", "--replicas", "0"]), 0, "is running: 1 node on");
    let added = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
    let (address, id) = (format!("127.0.0.1:{}", added.port()), added.client().run("CLUSTER MYID").text().to_owned());
    expect(run(&["add", &address, &cluster.address()]), 0, "is part of the cluster");
    expect(run(&["reshard", &cluster.address(), "--slots", "5", "--to", &id]), 0, "1 slot has moved.");
    expect(cluster.up(&[]), 0, &format!("{address} is also a member"));
    expect(run(&["down", "--dir", &cluster.dir()]), 0, &format!("{address} keeps running"));
    drop(added);
    // One of two primaries is no majority, so the local node never accepts commands.
    expect(cluster.up(&[]), 2, "Until then, 1 slot is not served.");
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn up_and_add_recognise_a_node_that_was_removed_while_it_was_down() {
    let cluster = new_cluster(2);
    assert!(cluster.up(&["--primaries", "1"]).status.success());
    let id = cluster.client(1).run("CLUSTER MYID").text().to_owned();
    assert_eq!(cluster.client(1).try_command(&["SHUTDOWN", "NOW"]), None);
    wait_until("the node has ended", || Client::connect(("127.0.0.1", cluster.port + 1)).is_err());
    assert_eq!(cluster.client(0).run(&format!("CLUSTER FORGET {id}")), Reply::ok());
    let printed = text(&cluster.up(&[]));
    assert!(printed.contains("CLUSTER RESET HARD") && printed.contains("is running: 1 node"), "{printed}");
    let add = || text(&run(&["add", &format!("127.0.0.1:{}", cluster.port + 1), &cluster.address()]));
    assert!(add().contains("CLUSTER RESET HARD"));
    assert_eq!(cluster.client(1).run("CLUSTER RESET HARD"), Reply::ok());
    assert!(add().contains("is part of the cluster"));
    assert!(add().contains("Name the new node first"));
}

#[test]
fn status_asks_only_for_the_password_if_it_is_missing() {
    let server = Server::start_with(&["--requirepass", "secret"]);
    let refused = text(&run(&["status", &format!("127.0.0.1:{}", server.port())]));
    assert!(refused.contains("--password") && !refused.contains("working node"), "{refused}");
}

#[test]
fn up_keeps_replica_acks_for_its_nodes() {
    let cluster = new_cluster(2);
    let refused = cluster.up(&["--replica-acks", "2"]);
    assert!(text(&refused).contains("needs at least --replicas 2") && !Path::new(&cluster.dir()).exists());
    let up = |arguments: &[&str], expected: &str| {
        let started = cluster.up(arguments);
        assert!(started.status.success(), "{}", text(&started));
        for node in 0..2 {
            assert_eq!(cluster.client(node).run("CONFIG GET replica-acks").items()[1], Reply::bulk(expected));
        }
    };
    up(&["--primaries", "1", "--replica-acks", "1"], "1");
    let restart_replica = |expected| {
        assert_eq!(cluster.client(1).try_command(&["SHUTDOWN", "NOW"]), None);
        wait_until("the node has ended", || Client::connect(("127.0.0.1", cluster.port + 1)).is_err());
        up(&[], expected);
    };
    restart_replica("1");
    up(&["--replica-acks", "0"], "0");
    restart_replica("0");
}

#[test]
fn a_primary_without_replicas_gets_no_slots_with_replica_acks() {
    let nodes = start_cluster("c", 1);
    let bus_port = free_port().to_string();
    let new = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--replica-acks", "1"]);
    let added = run(&["add", &format!("127.0.0.1:{}", new.port()), &nodes[0].address()]);
    assert!(text(&added).contains("it needs replicas first"), "{}", text(&added));
    let import = format!("CLUSTER SETSLOT 0 IMPORTING {}", nodes[0].id());
    check(&mut new.client(), &format!("{import} => contains \"Add a replica before you move slots to it\""));
    // A move that has begun can continue.
    check(&mut new.client(), &format!("CONFIG SET replica-acks 0\n{import}\nCONFIG SET replica-acks 1\n{import}"));
}

#[test]
fn an_interrupted_up_is_completed_by_the_next_one() {
    let cluster = new_cluster(4);
    let is_running = |node: u16| Client::connect(("127.0.0.1", cluster.port + node)).is_ok();
    let interrupt_up = |signal: &str, has_begun: &dyn Fn() -> bool| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command.args(["cluster", "up", "--dir", &cluster.dir(), "--port", &cluster.port.to_string()]);
        let mut up = command.args(["--primaries", "2"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        wait_until("the tool has begun", has_begun);
        assert!(Command::new("kill").args([signal, &up.id().to_string()]).status().expect("kill").success());
        assert!(!up.wait().expect("the end of the tool").success());
    };
    interrupt_up("-INT", &|| is_running(0));
    wait_until("the tool has stopped its nodes", || !(0..4).any(is_running));
    interrupt_up("-KILL", &|| is_running(3) && cluster.client(3).run("CLUSTER NODES").text().lines().count() > 1);
    // The plan of the first attempt counts, not the new arguments.
    let completed = cluster.up(&[]);
    assert!(completed.status.success(), "{}", text(&completed));
    let checked = run(&["check", &cluster.address()]);
    assert!(text(&checked).contains("has 4 nodes, and all 16384 slots are served"), "{}", text(&checked));
    assert!(text(&cluster.up(&[])).contains("already has a cluster"));
}

#[test]
fn all_subcommands_work_with_ipv6() {
    let start = |()| {
        let bus_port = free_port().to_string();
        Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--bind", "127.0.0.1", "::1"])
    };
    let servers = [(); 3].map(start);
    let mut clients = servers.each_ref().map(Server::client);
    let ids = clients.each_mut().map(|client| client.run("CLUSTER MYID").text().to_owned());
    let plain = servers.each_ref().map(|server| format!("::1:{}", server.port()));
    let bracketed = servers.each_ref().map(|server| format!("[::1]:{}", server.port()));
    let succeed = |arguments: &[&str]| {
        let output = run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text(&output));
        text(&output)
    };
    assert_eq!(clients[0].run("CLUSTER ADDSLOTSRANGE 0 16383"), Reply::ok());
    clients[0].wait_for("SET bar 1", &Reply::ok());
    // This node does not know its own host yet.
    assert!(succeed(&["status", &bracketed[0]]).contains(&format!("\n{} ", plain[0])));
    succeed(&["add", &bracketed[1], &plain[0]]);
    succeed(&["add", &plain[2], &bracketed[0], "--replica-of", &ids[0]]);
    let table = succeed(&["status", &bracketed[1]]);
    assert!(plain.iter().all(|address| table.split_whitespace().any(|word| word == address)), "{table}");
    check(&mut clients[1], &format!("CLUSTER SETSLOT 5061 IMPORTING {} => +OK", ids[0]));
    check(&mut clients[0], &format!("CLUSTER SETSLOT 5061 MIGRATING {} => +OK", ids[1]));
    let remedy = format!("cairn cluster finish-moves {}\n", plain[0]);
    assert!(text(&run(&["check", &bracketed[0]])).contains(&remedy));
    succeed(&["finish-moves", &bracketed[0]]);
    assert_eq!(clients[0].run("GET bar").error(), format!("MOVED 5061 {}", plain[1]));
    assert_eq!(clients[1].run("GET bar"), Reply::bulk("1"));
    assert!(succeed(&["remove", &ids[2], &bracketed[0]]).starts_with(&format!("{} is no longer", plain[2])));
}

#[test]
fn a_port_in_use_leaves_nothing_behind() {
    let cluster = new_cluster(3);
    let listener = TcpListener::bind(("127.0.0.1", cluster.port + 2)).expect("a free port");
    // Another program: it closes the first connection, and then ends.
    let program = std::thread::spawn(move || listener.accept().is_ok());
    let refused = cluster.up(&["--replicas", "0"]);
    let mention = format!("another program uses the port {}", cluster.port + 2);
    assert!(!refused.status.success() && text(&refused).contains(&mention), "{}", text(&refused));
    assert!(!Path::new(&cluster.dir()).exists());
    assert!(program.join().expect("the other program"));
    let started = cluster.up(&["--replicas", "0"]);
    assert!(started.status.success(), "{}", text(&started));
}

#[test]
fn a_cluster_of_one_node_is_shown() {
    let cluster = new_cluster(1);
    let started = cluster.up(&["--primaries", "1", "--replicas", "0"]);
    assert!(started.status.success(), "{}", text(&started));
    let status = run(&["status", &cluster.address()]);
    assert!(text(&status).contains(&cluster.address()) && text(&status).contains("primary"), "{}", text(&status));
    let problem = format!("{} has no replica", cluster.address());
    assert!(text(&run(&["check", &cluster.address()])).contains(&problem));
}

#[test]
fn a_failed_node_with_slots_is_not_removed() {
    let cluster = new_cluster(3);
    let started = cluster.up(&["--replicas", "0"]);
    assert!(started.status.success(), "{}", text(&started));
    for node in 0..3 {
        cluster.client(node).run("CONFIG SET cluster-node-timeout 1000");
    }
    let id = cluster.client(2).run("CLUSTER MYID").text().to_owned();
    let process_id = cluster.client(2).info("server", "process_id");
    assert!(Command::new("kill").args(["-9", &process_id]).status().expect("kill").success());
    wait_until("the node has failed", || cluster.client(0).run("CLUSTER NODES").text().contains("master,fail "));
    let refused = run(&["remove", &id, &cluster.address()]);
    assert!(text(&refused).contains("only they have the data"), "{}", text(&refused));
    assert!(!text(&run(&["check", &cluster.address()])).contains("cluster fix"));
}

#[test]
fn nodes_are_added_and_removed() {
    let cluster = new_cluster(3);
    let started = cluster.up(&["--replicas", "0"]);
    assert!(started.status.success(), "{}", text(&started));
    // Two new nodes: a primary without slots, and its replica.
    let servers =
        [(); 2].map(|()| Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]));
    let ids = servers.each_ref().map(|server| server.client().run("CLUSTER MYID").text().to_owned());
    let addresses = servers.each_ref().map(|server| format!("127.0.0.1:{}", server.port()));
    let seed = cluster.address();
    let refused = run(&["add", &addresses[0], &seed, "--replica-of", "nobody"]);
    assert!(text(&refused).contains("not the id of a working primary"), "{}", text(&refused));
    assert_eq!(servers[0].client().run("CLUSTER ADDSLOTS 5"), Reply::ok());
    let refused = run(&["add", &addresses[0], &seed]);
    assert!(text(&refused).contains("is not empty"), "{}", text(&refused));
    assert_eq!(servers[0].client().run("CLUSTER DELSLOTS 5"), Reply::ok());
    for arguments in
        [vec!["add", &addresses[0], &seed], vec!["add", &addresses[1], &seed, "--replica-of", &ids[0][..12]]]
    {
        let added = run(&arguments);
        assert!(added.status.success(), "{}", text(&added));
    }
    let refused = run(&["remove", &ids[0], &seed]);
    assert!(text(&refused).contains("is a replica of this node"), "{}", text(&refused));
    for id in [&ids[1][..12], &ids[0]] {
        let removed = run(&["remove", id, &seed]);
        assert!(removed.status.success(), "{}", text(&removed));
    }
    for node in 0..3 {
        wait_until("all nodes have forgotten them", || {
            cluster.client(node).run("CLUSTER NODES").text().lines().count() == 3
        });
        assert_eq!(cluster.client(node).run(&format!("CLUSTER FORGET {}", ids[0])), Reply::ok());
    }
    let added_again = run(&["add", &addresses[0], &seed]);
    assert!(added_again.status.success(), "{}", text(&added_again));
}

#[test]
fn an_acl_user_adds_a_node_to_a_redis_cluster_with_functions() {
    let nodes = start_cluster("r", 1);
    let new = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
    let mut clients = [nodes[0].server.client(), new.client()];
    let code = "#!lua name=library\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(clients[0].command(&["FUNCTION", "LOAD", code]), Reply::bulk("library"));
    for client in &mut clients {
        for line in ["ACL SETUSER admin on >secret +@all", "AUTH admin secret", "ACL SETUSER default off"] {
            assert_eq!(client.run(line), Reply::ok());
        }
    }
    let address = format!("127.0.0.1:{}", new.port());
    let added = run(&["add", &address, &nodes[0].address(), "--user", "admin", "--password", "secret"]);
    assert!(added.status.success(), "{}", text(&added));
    assert_eq!(clients[1].run("FCALL answer 0"), Reply::Integer(42));
}

#[test]
fn finish_moves_saves_no_copy_behind_an_incomplete_one() {
    let nodes = start_cluster("cc", 2);
    let (mut source, mut target) = (nodes[0].server.client(), nodes[1].server.client());
    let value: String = (0..5000).map(|number| number.to_string()).collect();
    check(&mut source, "SET bar source");
    check(&mut target, &format!("CLUSTER SETSLOT 5061 IMPORTING {}\nASKING\nSET bar {value}", nodes[0].id()));
    check(&mut source, &format!("CLUSTER SETSLOT 5061 MIGRATING {}", nodes[1].id()));
    let (directory, address) = (DataDirectory::new(), nodes[0].address());
    let file = directory.path("discarded-copies.aof");
    let finish = |setup: &str| {
        let script = format!("{setup}; exec \"$0\" cluster finish-moves {address}");
        let mut shell = Command::new("sh");
        shell.current_dir(directory.path("")).args(["-c", &script, env!("CARGO_BIN_EXE_cairn")]).output().unwrap()
    };
    // At the limit, the signal ends the tool. If the tool ignores the signal, its write fails.
    assert!(!finish("ulimit -c 0; ulimit -f 1").status.success());
    assert!(text(&finish("true")).contains("its last command is incomplete"));
    std::fs::write(&file, b"\0\0\0\0*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n").unwrap();
    assert!(text(&finish("true")).contains("Rename the file"), "a power failure can leave a gap");
    std::fs::remove_file(&file).unwrap();
    assert!(text(&finish("trap '' XFSZ; ulimit -f 1")).contains("File too large"));
    let finished = finish("true");
    assert!(finished.status.success(), "{}", text(&finished));
    target.send(&std::fs::read(file).unwrap());
    assert_eq!(
        [target.reply(), target.reply(), target.run("GET bar")],
        [Reply::ok(), Reply::ok(), Reply::bulk(&value)]
    );
}

#[test]
fn finish_moves_keeps_the_values_that_clients_see() {
    for (has_target_claimed, expected, saved) in [(false, "source", "target"), (true, "target", "source")] {
        let nodes = start_cluster_with("cc", 2, &["--cluster-databases", "2"]);
        let (mut source, mut target) = (nodes[0].server.client(), nodes[1].server.client());
        check(&mut source, "SET bar source EX 9000\nSELECT 1\nSET bar other");
        check(
            &mut target,
            &format!("CLUSTER SETSLOT 5061 IMPORTING {}\nASKING\nSET bar target EX 9000", nodes[0].id()),
        );
        check(&mut source, &format!("CLUSTER SETSLOT 5061 MIGRATING {}", nodes[1].id()));
        if has_target_claimed {
            check(&mut target, &format!("CLUSTER SETSLOT 5061 NODE {}", nodes[1].id()));
            wait_until("the slot stays open", || source.run("CLUSTER NODES").text().contains("[5061-<-"));
        }
        assert!(text(&run(&["check", &nodes[0].address()])).contains("cairn cluster finish-moves"));
        let directory = DataDirectory::new();
        let finished = run_in(&directory.path(""), &["finish-moves", &nodes[0].address()]);
        assert!(finished.status.success(), "{}", text(&finished));
        check(&mut target, &format!("GET bar => \"{expected}\"\nSELECT 1\nGET bar => \"other\""));
        assert!(!source.run("INFO keyspace").text().contains("keys="));
        assert!(nodes.iter().all(|node| !node.run("CLUSTER NODES").text().contains('[')));
        target.send(&std::fs::read(directory.path("discarded-copies.aof")).expect("the saved copy"));
        assert_eq!(
            [target.reply(), target.reply(), target.run("GET bar")],
            [Reply::ok(), Reply::ok(), Reply::bulk(saved)]
        );
        assert!((8000..=9001).contains(&target.run("TTL bar").integer()));
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_damaged_slot_is_reported_and_does_not_move() {
    let mut nodes = start_cluster("cc", 2);
    check(&mut nodes[0].server.client(), "SET bar \"a unique value\"\nSET hello 1");
    nodes[0].server.signal("TERM");
    nodes[0].server.wait_exit();
    damage(&nodes[0].directory, "journal-", b"a unique value");
    nodes[0].restart();
    wait_until("the cluster works", || nodes.iter().all(|node| node.is_ok()));
    let (directory, empty) = (Directory::new(), Server::start());
    backup(&directory.text("backup"), &nodes[1].server, &[]).expect(2, "has damaged slots");
    backup(&directory.text("empty"), &empty, &[]).expect(0, "is intact");
    restore(&directory.text("empty"), &nodes[1].server, &["--replace"]).expect(2, ".md.\nNothing was written.");
    for line in ["CLUSTER GETKEYSINSLOT 5061 10", &format!("CLUSTER SETSLOT 5061 MIGRATING {}", nodes[1].id())] {
        assert!(nodes[0].run(line).error().starts_with("MISCONF"), "{line}");
    }
    assert!(text(&run(&["check", &nodes[0].address()])).contains("has damaged slots"));
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn finish_moves_works_after_a_failover_of_the_peer_of_redis() {
    for (kinds, replica, target) in [("crcc", 2, 1), ("rccc", 3, 3)] {
        let nodes = start_cluster(kinds, 2);
        assert_eq!(nodes[0].run("MSET {bar}1 a {bar}2 b"), Reply::ok());
        move_key(&nodes[0], &nodes[1], "{bar}1");
        assert_eq!(nodes[replica].run("CLUSTER FAILOVER"), Reply::ok());
        let follows = format!("slave {}", nodes[replica].id());
        wait_until("all know the failover", || {
            nodes.iter().all(|node| node.run("CLUSTER NODES").text().contains(&follows))
        });
        let finished = run(&["finish-moves", &nodes[0].address()]);
        assert!(finished.status.success(), "{}", text(&finished));
        assert_eq!(nodes[target].run("EXISTS {bar}1 {bar}2"), Reply::Integer(2));
    }
}

#[test]
fn up_reports_a_low_limit_of_open_files() {
    let cluster = new_cluster(1);
    let up = |limit: u32| {
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={limit}")).arg(env!("CARGO_BIN_EXE_cairn"));
        command.args(["cluster", "up", "--dir", &cluster.dir(), "--port", &cluster.port.to_string()]);
        command.args(["--primaries", "1", "--replicas", "0"]).output().expect("start the tool")
    };
    let refused = up(64);
    assert!(!refused.status.success() && !Path::new(&cluster.dir()).exists());
    assert!(text(&refused).contains("the limit of 64 open files is too low"), "{}", text(&refused));
    let started = up(256);
    assert!(started.status.success(), "{}", text(&started));
    let maxclients = cluster.client(0).info("clients", "maxclients");
    assert!(text(&started).contains(&format!("maxclients of each node to {maxclients}.")), "{}", text(&started));
}

#[test]
fn status_and_check_print_json() {
    let mut nodes = start_cluster("ccc", 1);
    let address = nodes[0].address();
    let read = |command| {
        let output = run(&[command, &address, "--json"]);
        (output.status.code(), serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap())
    };
    nodes[0].run("SET a 1");
    wait_until("there is no problem", || {
        read("check") == (Some(0), serde_json::json!({ "node_count": 3, "problems": [] }))
    });
    let (_, status) = read("status");
    assert!(
        status["state"] == "ok" && status["nodes"][0]["keys"] == 1 && status["nodes"][1]["role"] == "replica",
        "{status}"
    );
    nodes[1..].iter_mut().for_each(|node| node.server.kill());
    let (code, findings) = read("check");
    assert!(code == Some(2) && findings["problems"][0]["remedy"].is_string(), "{findings}");
    assert!(read("status").1["nodes"][1]["error"].is_string());
}

#[test]
fn down_uses_the_password_of_the_environment() {
    let cluster = new_cluster(1);
    assert!(cluster.up(&["--primaries", "1", "--replicas", "0"]).status.success());
    cluster.client(0).run("CONFIG SET requirepass secret");
    let mut down = Command::new(env!("CARGO_BIN_EXE_cairn"));
    let output =
        down.args(["cluster", "down", "--dir", &cluster.dir()]).env("REDISCLI_AUTH", "secret").output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
}
