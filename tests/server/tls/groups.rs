//! The ports of a group with TLS.

use super::certificates::Certificates;
use crate::support::{Node, free_port, wait_until};

#[test]
fn a_group_forwards_and_names_its_primary_with_tls() {
    let made = Certificates::new();
    let ports = [(); 3].map(|()| [(); 3].map(|()| free_port()));
    let mut nodes = ports.map(|[node, standalone, sentinel]| {
        let more = format!(
            "--tls-cluster yes --tls-replication yes --standalone-tls-port {standalone} --sentinel-tls-port {sentinel}"
        );
        let own = made.server_arguments("node", node);
        Node::start('c', &own.iter().map(String::as_str).chain(more.split(' ')).collect::<Vec<_>>())
    });
    let shard = ports.map(|[node, ..]| format!("127.0.0.1:{node}")).join(",");
    made.shell(&format!("{} cluster create {shard} {}", env!("CARGO_BIN_EXE_cairn"), made.client_options("node")));
    assert_eq!(made.cli("node", ports[1][1], "MSET a 1 b 2"), "OK");
    assert_ne!(made.cli("", ports[1][1], "GET a"), "1");
    assert_eq!(
        made.cli("node", ports[2][2], "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"),
        format!("127.0.0.1\n{}", ports[0][1])
    );
    wait_until("the replicas have the keys", || nodes.iter().all(|node| node.run("DBSIZE").integer() == 2));
    nodes[0].server.terminate();
    assert_eq!(made.cli("node", ports[2][1], "INCR b"), "3");
}
