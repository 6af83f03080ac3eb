//! `cairn cluster move-in`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::{primary_of, start_group, wait_for_replicas};
use crate::cluster_tool::{run, text};
use crate::support::{
    Client, DataDirectory, Node, Program, Reply, SILENT_TIMEOUT, Server, SetOnDrop, check, free_port, wait_within,
};

/// Runs `work` while a client increments a counter at the port that `find_port` returns. Returns the last value.
fn count_during(find_port: impl Fn(u16) -> u16 + Sync, work: impl FnOnce()) -> i64 {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (mut count, mut port, started) = (0, 0, Instant::now());
            while started.elapsed() < SILENT_TIMEOUT * 3 {
                port = find_port(port);
                let mut client = Client::connect(("127.0.0.1", port)).unwrap();
                while let Some(Reply::Integer(value)) = client.try_command(&["INCR", "count"]) {
                    count += 1;
                    assert_eq!(value, count);
                    if is_over.load(Ordering::Relaxed) {
                        return count;
                    }
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
            panic!("no server accepts writes");
        });
        let end = SetOnDrop(&is_over);
        work();
        drop(end);
        writer.join().unwrap()
    })
}

fn move_in(arguments: &[&str]) -> String {
    text(&run(&[&["move-in"], arguments].concat()))
}

fn move_server(program: Program, replica_acks: &str) {
    let source = Server::start_program_on(program, &DataDirectory::new(), &["--repl-diskless-sync-delay", "0"]);
    check(
        &mut source.client(),
        "CONFIG SET replica-read-only no\nSELECT 5\nMSET a 1 b 2\nACL SETUSER app on >secret ~* +@all",
    );
    let mut nodes = start_group("ggg", &["--replica-acks", replica_acks]);
    let (from, to) = (format!("127.0.0.1:{}", source.port()), nodes[1].address());
    // The stream of the group is longer than that of the source.
    assert_eq!(nodes[0].standalone().command(&["SET", "old", &"v".repeat(1 << 20)]), Reply::ok());
    assert!(move_in(&[&from, &to]).contains("the group has 1 key"));
    let count = count_during(
        |last| if last == 0 { source.port() } else { nodes[2].standalone_port },
        || {
            assert!(move_in(&[&from, &to, "--replace", "--copy-only"]).contains("The group follows the source"));
            for _ in 0..2 {
                let output = move_in(&[&from, &to]);
                assert!(output.contains("The group has all writes"), "{output}");
            }
        },
    );
    source.client().wait_for("GET count", &Reply::bulk(&count.to_string()));
    let mut subscriber = source.client();
    subscriber.run("SUBSCRIBE news");
    check(&mut nodes[1].standalone(), "PUBLISH news moved");
    assert_eq!(subscriber.reply().items()[2], Reply::bulk("moved"));
    wait_for_replicas(&nodes);
    nodes[0].server.kill();
    let primary = primary_of(&mut nodes);
    let conversation =
        format!("AUTH app secret\nINCR count => :{}\nEXISTS old => :0\nSELECT 5\nMGET a b => [\"1\" \"2\"]", count + 1);
    check(&mut nodes[primary].standalone(), &conversation);
}

#[test]
fn a_running_redis_moves_in() {
    move_server(Program::Redis, "0");
}

#[test]
fn a_running_cairn_moves_into_a_group_with_replica_acks() {
    move_server(Program::Cairn, "1");
}

#[test]
fn redis_8_and_valkey_move_in() {
    [Program::Redis8, Program::Valkey].into_iter().for_each(|program| move_server(program, "0"));
}

#[test]
fn the_sentinels_of_the_source_send_their_clients_to_the_group() {
    let source = Server::start_redis(&["--repl-diskless-sync-delay", "0"]);
    let replica = Server::start_redis(&["--replicaof", "127.0.0.1", &source.port().to_string()]);
    let sentinels = [(); 3].map(|()| {
        let directory = DataDirectory::new();
        let lines = format!("sentinel monitor shop 127.0.0.1 {} 2\n", source.port());
        std::fs::write(directory.path("sentinel.conf"), lines).unwrap();
        Server::start_at(free_port(), Program::Redis, &directory, &directory.path("sentinel.conf"), &["--sentinel"])
    });
    let field =
        |at: usize, name: &str| sentinels[at].client().run("SENTINEL MASTER shop").field(name).text().to_owned();
    wait_within(SILENT_TIMEOUT, "the Sentinels know each other", || {
        (0..3).all(|at| field(at, "num-other-sentinels") == "2")
    });
    let (nodes, mut subscriber) = (start_group("ggg", &[]), sentinels[2].client());
    subscriber.run("SUBSCRIBE +switch-master");
    let count = count_during(
        |_| field(0, "port").parse().unwrap(),
        || {
            let output = move_in(&[&format!("127.0.0.1:{}", source.port()), &nodes[0].address()]);
            assert!(output.contains("The Sentinels name this address"), "{output}");
        },
    );
    assert!(subscriber.reply().items()[2].text().ends_with(&nodes[0].standalone_port.to_string()));
    assert!((0..3).all(|at| field(at, "port") == nodes[0].standalone_port.to_string() && field(at, "quorum") != "2"));
    check(&mut nodes[1].standalone(), &format!("INCR count => :{}", count + 1));
    replica.client().wait_for("GET count", &Reply::bulk(&(count + 1).to_string()));
}

#[test]
fn the_copy_goes_on_after_a_failover_and_after_a_restart() {
    let (source, mut nodes) = (Server::start_with(&[]), start_group("ggg", &[]));
    let (from, mut count) = (format!("127.0.0.1:{}", source.port()), 0);
    let mut expect_copy = |nodes: &mut [Node]| {
        count += 1;
        check(&mut source.client(), "INCR count");
        let primary = primary_of(nodes);
        nodes[primary].server.client().wait_for("GET count", &Reply::bulk(&count.to_string()));
        check(
            &mut nodes[primary].server.client(),
            "SET key 1 => -READONLY You can't write against a read only replica.",
        );
    };
    assert!(move_in(&[&from, &nodes[0].address(), "--copy-only"]).contains("The group follows the source"));
    nodes[0].server.kill();
    expect_copy(&mut nodes);
    nodes[1..].iter_mut().for_each(|node| node.server.kill());
    nodes.iter_mut().for_each(Node::restart);
    expect_copy(&mut nodes);
    wait_for_replicas(&nodes);
    let output = move_in(&[&from, &nodes[0].address()]);
    assert!(output.contains("The group has all writes"), "{output}");
    let primary = primary_of(&mut nodes);
    nodes[primary].server.kill();
    check(&mut nodes[(primary + 1) % 3].standalone(), "INCR count => :3");
}

#[test]
fn a_source_that_does_not_fit_changes_nothing() {
    let (source, nodes) = (Server::start_with(&["--databases", "32"]), start_group("ggg", &[]));
    check(&mut source.client(), "SELECT 20\nSET key 1");
    let output = move_in(&[&format!("127.0.0.1:{}", source.port()), &nodes[0].address()]);
    assert!(output.contains("the source uses database 20, but cluster-databases is 16"), "{output}");
    [source.client(), nodes[1].standalone()].iter_mut().for_each(|client| check(client, "SET key 2"));
}
