//! TLS on `metrics-port`.

use super::certificates::Certificates;
use crate::support::{Program, free_port, wait_until};

#[test]
fn a_visitor_has_the_rights_of_its_own_certificate_on_all_nodes() {
    let (made, port, bus_ports) = (Certificates::new(), free_port(), [free_port(), free_port()]);
    made.issue("viewer", "ca", "");
    let options = "--cluster-enabled yes --tls-auth-clients-user CN --cluster-port";
    let first = made.start(Program::Cairn, &format!("--metrics-port {port} {options} {}", bus_ports[0]));
    let second = made.start(Program::Cairn, &format!("{options} {}", bus_ports[1]));
    let (mut own, mut other) = (first.server.client(), second.server.client());
    own.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", second.server.port(), bus_ports[1]));
    let id = other.run("CLUSTER MYID").text().to_owned();
    let known = format!("{id} 127.0.0.1:{}@", second.port);
    wait_until("the TLS port is known", || made.cli("node", first.port, "CLUSTER NODES").contains(&known));
    let status = |options: &str, scheme: &str, path: &str| {
        let url = format!("{scheme}://127.0.0.1:{port}/{path}");
        made.shell(&format!("curl -sk -m 60 --noproxy '*' -o /dev/null -w '%{{http_code}}' {options} {url} || true"))
    };
    let viewer = "--cert viewer.crt --key viewer.key";
    let clients = |options: &str| {
        status(&format!(r#"{options} -H X-Cairn-Page:1 -d '{{"node":"{id}"}}'"#), "https", "api/clients")
    };
    assert_eq!(
        [status("", "https", "metrics"), status(viewer, "https", "metrics"), clients(viewer)],
        ["000", "200", "200"]
    );
    // The second node requires a certificate. A visitor without one must not reach it through the first node.
    own.run("CONFIG SET tls-auth-clients optional");
    assert_eq!([status("", "https", "metrics"), clients("")], ["200", "503"]);
    for client in [&mut own, &mut other] {
        client.run("ACL SETUSER node on +@all");
        client.run("ACL SETUSER viewer on >v +info +cluster|nodes");
        client.run("CONFIG SET requirepass p");
    }
    assert_eq!([status("", "https", "metrics"), status(viewer, "https", "metrics")], ["401", "200"]);
    assert_eq!(["", "-u viewer:v", "-u :p"].map(|user| clients(&format!("{viewer} {user}"))), ["401", "403", "200"]);
    assert_eq!(status("-u :p", "http", "metrics"), "200");
    own.run("CONFIG SET port 0");
    assert_eq!([status("-u :p", "http", "metrics"), status("", "http", "healthz")], ["403", "200"]);
}
