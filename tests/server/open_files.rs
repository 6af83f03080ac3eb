//! The limit of open files: connections leave enough files to the server, and the server recovers from a lack of files.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use crate::support::{Client, DataDirectory, Reply, Server, free_port, raise_file_limit, start_cluster, wait_until};

fn open_file_count(server: &Server) -> usize {
    fs::read_dir(format!("/proc/{}/fd", server.process_id())).expect("the open files").count()
}

/// Sets the soft limit of a running server.
fn set_file_limit(server: &Server, limit: usize) {
    let arguments = [format!("--pid={}", server.process_id()), format!("--nofile={limit}:")];
    assert!(Command::new("prlimit").args(arguments).status().expect("prlimit").success());
}

/// Connects until the server refuses a client.
fn connect_all(server: &Server) -> Vec<Client> {
    let admitted = || {
        let mut client = server.client();
        client.try_command(&["PING"]).is_some_and(|reply| !reply.is_error()).then_some(client)
    };
    std::iter::from_fn(admitted).take(1000).collect()
}

/// Runs BGREWRITEAOF, which needs a new segment for each lane with changes. Returns true if it succeeds.
fn rewrite(client: &mut Client) -> bool {
    assert!(!client.run("BGREWRITEAOF").is_error());
    wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    client.info("persistence", "aof_last_bgrewrite_status") == "ok"
}

#[test]
fn all_allowed_clients_leave_enough_files_for_the_log() {
    raise_file_limit(2000);
    // The reserve must grow with the number of workers.
    let server = Server::start_with_file_limit(704, &["--io-threads", "32"]);
    let mut clients = connect_all(&server);
    let allowed: usize = clients[0].info("clients", "maxclients").parse().unwrap();
    assert!((100..704).contains(&allowed), "{allowed}");
    // The connection that waited for the start may have had one of the places.
    wait_until("all allowed clients are connected", || {
        clients.extend(connect_all(&server));
        clients.len() == allowed
    });
    for _ in 0..2 {
        clients.iter_mut().for_each(|client| assert!(!client.run("INCR counter").is_error()));
        assert!(rewrite(&mut clients[0]));
    }
    assert_eq!(clients[0].run("SAVE"), Reply::ok());
    assert!(!server.log().contains("open files ("), "{}", server.log());
}

#[test]
fn writes_saves_and_connections_work_again_after_a_lack_of_files() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    assert_eq!(client.run("SET before 1"), Reply::ok());
    set_file_limit(&server, 3);
    let mut waiting = server.client();
    waiting.send_line("PING");
    assert!(client.run("SAVE").is_error());
    wait_until("writes are refused", || {
        rewrite(&mut client);
        client.run("INCR meanwhile").is_error()
    });
    assert!(client.run("SET refused 1").error().ends_with("Too many open files"));
    assert_eq!(client.run("GET before"), Reply::bulk("1"));
    assert_eq!(client.run("CONFIG SET timeout 600"), Reply::ok());
    set_file_limit(&server, 1024);
    assert_eq!(waiting.reply().text(), "PONG");
    client.wait_for("SET after 1", &Reply::ok());
    assert_eq!(client.run("SAVE"), Reply::ok());
    assert!(rewrite(&mut client));
    server.kill_and_restart(&directory, &[]);
}

#[test]
fn connections_do_not_get_the_last_files() {
    let bus_port = free_port();
    let server = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus_port.to_string()]);
    let mut client = server.client();
    client.wait_for("CLUSTER ADDSLOTSRANGE 0 16383", &Reply::ok());
    client.wait_for("SET key 1", &Reply::ok());
    // Far fewer files than `maxclients` needs.
    let limit = 3 * open_file_count(&server) + 40;
    set_file_limit(&server, limit);
    raise_file_limit(4 * limit as u64);
    let _strangers: Vec<_> = (0..limit).map(|_| TcpStream::connect(("127.0.0.1", bus_port)).unwrap()).collect();
    assert!(connect_all(&server).len() < limit);
    assert!(rewrite(&mut client));
    assert_eq!(client.run("SET key 2"), Reply::ok());
    assert_eq!(client.run("SAVE"), Reply::ok());
    assert!(!server.log().contains("open files ("), "{}", server.log());
}

#[test]
fn links_of_the_bus_count_as_clients() {
    let nodes = start_cluster("cc", 2);
    let mut client = nodes[0].server.client();
    assert_eq!(client.info("clients", "cluster_connections"), "2");
    assert_eq!(client.run("CONFIG SET maxclients 4"), Reply::ok());
    wait_until("there is only one client", || client.info("clients", "connected_clients") == "1");
    let mut second = nodes[0].server.client();
    assert_eq!(second.run("PING").text(), "PONG");
    let refusal = nodes[0].server.client().read_until_closed();
    assert_eq!(refusal, b"-ERR max number of clients + cluster connections reached\r\n");
    assert_eq!(client.run("CONFIG SET maxclients 100"), Reply::ok());
}

#[test]
fn the_cluster_configuration_is_written_after_a_lack_of_files() {
    let nodes = start_cluster("c", 1);
    let (server, mut client) = (&nodes[0].server, nodes[0].server.client());
    // The server needs a file to accept the connection.
    assert!(!client.run("PING").is_error());
    set_file_limit(server, 3);
    assert_eq!(client.run("CLUSTER DELSLOTS 0"), Reply::ok());
    wait_until("the file cannot be replaced", || server.log().contains("Can't write the cluster configuration"));
    set_file_limit(server, 1024);
    wait_until("the file is replaced", || fs::read_to_string(server.path("nodes.conf")).unwrap().contains(" 1-16383"));
}

#[test]
fn the_time_of_a_promotion_is_stored_after_a_lack_of_files() {
    let server = Server::start_with(&["--replicaof", "127.0.0.1", &crate::support::free_port().to_string()]);
    let (mut client, file) = (server.client(), server.path("cairn-log/loss-notes"));
    assert!(!client.run("PING").is_error());
    set_file_limit(&server, 3);
    assert_eq!(client.run("REPLICAOF NO ONE"), Reply::ok());
    assert!(!file.exists());
    set_file_limit(&server, 1024);
    wait_until("the file has a time", || crate::discarded_writes::loss_notes(&file).replicated_ms > 0);
}
