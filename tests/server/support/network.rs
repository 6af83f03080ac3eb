//! A network that a test can cut. It exists only in a network namespace of this test, and ends with the test.
//!
//! All hosts are addresses of the loopback device. A cut is a routing rule that sends the packets from one host to
//! another into a device that nobody reads. So the sender gets no error. Packets of 127.0.0.1 always arrive.

use std::process::Command;

/// This variable is set for the process in the namespace.
const INSIDE: &str = "CAIRN_TEST_IN_NAMESPACES";
/// The script that sets up the network. It gives the routing rule for local addresses a lower priority than the rules
/// of the cuts.
const PREPARE: &str = "ip link set lo up
    ip address add 10.77.0.1/24 dev lo
    ip link add lost arp off type veth peer name unread
    ip link set lost up
    ip link set unread up
    ip route add default dev lost table 7
    ip rule add priority 100 table local
    ip rule delete priority 0";

pub struct Network(());

/// A cut of the network. Its packets are lost until this value is dropped.
#[must_use]
pub struct Cut {
    rules: Vec<String>,
}

impl Network {
    /// Starts the calling test again in a new namespace, and calls `test` only there. Panics if the test fails there, or
    /// if the system allows no namespaces.
    pub fn run(test: impl FnOnce(&Network)) {
        if std::env::var_os(INSIDE).is_some() {
            return test(&Network(()));
        }
        let name = std::thread::current().name().filter(|name| *name != "main").map(str::to_owned);
        let status = Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-ec", &format!("{PREPARE}\nexec \"$@\""), "sh"])
            .arg(std::env::current_exe().expect("the path of the tests"))
            .args([&name.expect("the name of the test"), "--exact", "--include-ignored", "--nocapture"])
            .env(INSIDE, "yes")
            .status();
        assert!(status.expect("start unshare").success(), "the test has failed, or it got no network namespace");
    }

    /// Returns the IP address of a host.
    pub fn address(&self, host: usize) -> String {
        format!("10.77.0.{}", host + 2)
    }

    /// Drops the packets from each sender to each receiver.
    pub fn cut(&self, senders: &[usize], receivers: &[usize]) -> Cut {
        let rule = |from, to| format!("priority 10 from {} to {} table 7", self.address(from), self.address(to));
        let rules = senders.iter().flat_map(|from| receivers.iter().map(move |to| rule(*from, *to))).collect();
        let cut = Cut { rules };
        cut.change_rules("add");
        cut
    }
}

impl Cut {
    fn change_rules(&self, action: &str) {
        for rule in &self.rules {
            let status = Command::new("ip").args(["rule", action]).args(rule.split(' ')).status();
            assert!(status.expect("start ip").success(), "ip rule {action} {rule}");
        }
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.change_rules("delete");
        }
    }
}
