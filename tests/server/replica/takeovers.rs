//! Tests outside of a cluster: a replica that lacks writes offers itself to nobody, and a primary that returns with an
//! older directory removes no confirmed write from its replicas.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{DataDirectory, Program, Server, check, free_port, wait_until};

/// A server that keeps its port and its directory over restarts.
struct Machine {
    server: Server,
    directory: DataDirectory,
    arguments: Vec<String>,
}

fn start_server(port: u16, directory: &DataDirectory, arguments: &[String]) -> Server {
    let (file, arguments) = (directory.path("cairn.conf"), arguments.iter().map(String::as_str).collect::<Vec<_>>());
    fs::write(&file, "").expect("a configuration file");
    Server::start_at(port, Program::Cairn, directory, &file, &arguments)
}

impl Machine {
    fn start(arguments: &str) -> Machine {
        let (directory, arguments) =
            (DataDirectory::new(), arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        Machine { server: start_server(free_port(), &directory, &arguments), directory, arguments }
    }

    fn start_replica(&self, arguments: &str) -> Machine {
        let replica = Machine::start(&format!("--replicaof 127.0.0.1 {} {arguments}", self.server.port()));
        wait_for_link(&mut replica.server.client());
        replica
    }

    fn restart(&mut self) {
        self.server.kill();
        self.server = start_server(self.server.port(), &self.directory, &self.arguments);
    }

    fn field(&self, name: &str) -> String {
        self.server.client().info("replication", name)
    }

    fn check(&self, lines: &str) {
        check(&mut self.server.client(), lines);
    }

    /// Returns the response of `/readyz`.
    fn readiness(&self) -> String {
        let port = self.server.client().run("CONFIG GET metrics-port").field("metrics-port").text().to_owned();
        let (mut socket, mut response) = (TcpStream::connect(format!("127.0.0.1:{port}")).unwrap(), String::new());
        socket.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut response).unwrap();
        response
    }

    fn wait_for_priority(&self, priority: &str) {
        wait_until("the replica shows its priority", || self.field("slave_priority") == priority);
    }

    fn wait_for_refusal(&self) {
        let mut client = self.server.client();
        wait_until("the primary refuses", || client.run("INFO replication").text().contains("with older data"));
    }
}

#[test]
fn a_stopped_replica_has_priority_0_until_it_has_caught_up() {
    let mut primary = Machine::start("");
    let mut replica = primary.start_replica("--databases 2");
    replica.wait_for_priority("100");
    primary.check("SELECT 5\nSET other 1\nFLUSHDB\nSELECT 0\nSET after 1");
    replica.wait_for_priority("0");
    assert_eq!(replica.field("takeover_obstacle"), "failed-command");
    assert_eq!(replica.server.client().run("CONFIG GET replica-priority").field("replica-priority").text(), "100");
    primary.server.kill();
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    assert_eq!(replica.field("slave_priority"), "0");
    replica.restart();
    assert_eq!(replica.field("slave_priority"), "0");
    primary.restart();
    replica.wait_for_priority("100");
    replica.check("EXISTS after => :1");
}

#[test]
fn a_replica_that_cannot_load_its_full_sync_has_priority_0() {
    let (primary, replica) = (Machine::start(""), Machine::start("--databases 2"));
    primary.check("SELECT 5\nSET other 1");
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    wait_until("the sync has failed", || replica.server.log().contains("it has a database 5"));
    assert_eq!(replica.field("slave_priority"), "0");
}

#[test]
fn with_replica_acks_only_the_primary_can_confirm_a_stored_position() {
    let mut primary = Machine::start("--replica-acks 1");
    let mut replica = primary.start_replica("--replica-acks 1");
    primary.check("SET key 1 => +OK");
    primary.server.kill();
    assert_eq!(replica.field("slave_priority"), "100");
    replica.restart();
    assert_eq!(replica.field("slave_priority"), "0");
    replica.check("CONFIG SET replica-acks 0");
    assert_eq!(replica.field("slave_priority"), "100");
    replica.check("CONFIG SET replica-acks 1");
    primary.restart();
    replica.wait_for_priority("100");
    primary.check("SET key 2 => +OK");
}

/// Returns a primary with an older directory, and its replica, which has the confirmed key `new`.
fn after_restore(keeps_position: bool) -> (Machine, Machine) {
    let mut primary =
        Machine::start(&format!("--replica-acks 1 --replica-acks-timeout 0 --metrics-port {}", free_port()));
    let replica = primary.start_replica("--replica-acks 1");
    primary.check("SET old 1 => +OK");
    primary.server.kill();
    let older = primary.directory.copy();
    primary.restart();
    primary.check("SET new 1 => +OK");
    if !keeps_position {
        fs::remove_file(older.path("cairn-log/replication")).expect("the stored position");
    }
    primary.directory = older;
    primary.restart();
    replica.wait_for_refusal();
    replica.check("EXISTS old new => :2");
    (primary, replica)
}

#[test]
fn a_restored_primary_gets_its_writes_back_from_the_promoted_replica() {
    let (primary, replica) = after_restore(true);
    assert_eq!(primary.field("takeover_obstacle"), "behind-replica");
    let response = primary.readiness();
    assert!(response.contains(" 503 ") && response.contains("older data"), "{response}");
    assert!(primary.server.client().run("SYNC").error().starts_with("NOMASTERLINK"));
    assert_eq!(replica.field("slave_priority"), "100");
    replica.check("REPLICAOF NO ONE");
    primary.check(&format!("REPLICAOF 127.0.0.1 {}", replica.server.port()));
    wait_for_link(&mut primary.server.client());
    wait_until_in_sync(&mut replica.server.client(), &mut primary.server.client());
    primary.check("EXISTS old new => :2");
}

#[test]
fn an_operator_can_keep_the_data_of_a_restored_primary() {
    let (primary, replica) = after_restore(false);
    primary.check("REPLICAOF NO ONE => +OK\nSET later 1 => +OK");
    assert!(primary.readiness().contains(" 200 "));
    replica.check("EXISTS old later => :2\nEXISTS new => :0");
}
