//! `sentinel-port`. `tests/clients` has the tests with client libraries.

use super::{primary_of, start_group};
use crate::support::{Client, Node, Reply, check, wait_until};

fn sentinel(node: &Node) -> Client {
    Client::connect(("127.0.0.1", node.sentinel_port)).expect("connect to sentinel-port")
}

#[test]
fn the_port_names_the_primary_only_with_a_majority() {
    let mut nodes = start_group("ggg", &["--sentinel-name", "shop", "--sentinel-password", "secret"]);
    let ports = [0, 1, 2].map(|at| nodes[at].standalone_port);
    let [mut client, mut subscriber] = [(); 2].map(|()| sentinel(&nodes[1]));
    check(
        &mut client,
        &format!(
            r#"
            PING                                    => contains "NOAUTH"
            AUTH wrong                              => contains "WRONGPASS"
            AUTH secret                             => +OK
            ROLE                                    => ["sentinel" ["shop"]]
            INFO                                    => contains "redis_mode:sentinel"
            GET key                                 => contains "unknown command"
            SENTINEL GET-MASTER-ADDR-BY-NAME shop   => ["127.0.0.1" "{}"]
            SENTINEL GET-MASTER-ADDR-BY-NAME other  => nil
            SENTINEL MASTER other                   => -ERR No such master with that name
            SENTINEL REPLICAS shop                  => [_ _]
            SENTINEL SENTINELS shop                 => [_ _]
            "#,
            ports[0]
        ),
    );
    check(&mut subscriber, "AUTH secret\nSUBSCRIBE +switch-master");
    nodes[0].server.kill();
    let new = primary_of(&mut nodes);
    assert_eq!(subscriber.reply().items()[2].text(), format!("shop 127.0.0.1 {} 127.0.0.1 {}", ports[0], ports[new]));
    assert_eq!(client.run("SENTINEL MASTERS").items()[0].field("port").text(), ports[new].to_string());
    nodes[2].server.kill();
    wait_until("the node names no primary", || client.run("SENTINEL GET-MASTER-ADDR-BY-NAME shop") == Reply::Null);
    check(&mut client, "SENTINEL MASTERS => []\nSENTINEL CKQUORUM shop => contains \"NOQUORUM\"");
}
