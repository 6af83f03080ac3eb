//! Steps of the system clock change no timeout, and time in suspend counts.

use std::fs;
use std::process::Command;

use crate::backup::{backup, moment, restore};
use crate::replication::wait_for_link;
use crate::support::{DataDirectory, Reply, Server, check, preloaded_library, server_binary, wait_until};
use crate::tool::{Directory, cairn};

const DAY_SECONDS: i64 = 24 * 3600;

/// The clocks of the servers that [`Clocks::start`] starts.
struct Clocks(DataDirectory);

impl Clocks {
    fn new() -> Clocks {
        let directory = DataDirectory::new();
        preloaded_library("clock_steps", &directory);
        Clocks(directory)
    }

    fn start(&self, arguments: &[&str]) -> Server {
        let mut command = Command::new(server_binary());
        command.env("LD_PRELOAD", self.0.path("clock_steps.so"));
        command.envs(["SYSTEM_STEP", "SUSPEND_STEP"].map(|name| (name, self.0.path(name))));
        Server::start_command(command, None, arguments)
    }

    /// Sets the distance of a clock from the real one.
    fn set(&self, name: &str, seconds: i64) {
        std::os::unix::fs::symlink(seconds.to_string(), self.0.path("new")).unwrap();
        fs::rename(self.0.path("new"), self.0.path(name)).unwrap();
    }
}

#[test]
fn a_step_forward_ends_no_timeout() {
    let clocks = Clocks::new();
    let primary = clocks.start(&["--timeout", "3600", "--repl-diskless-sync-delay", "0"]);
    let replica = clocks.start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_for_link(&mut replica.client());
    let [mut client, mut idle, mut blocked, mut waiting, mut paused] = [(); 5].map(|()| primary.client());
    check(&mut idle, "SET expiring v EX 3600");
    blocked.send_line("BLPOP list 3600");
    waiting.send_line("WAIT 2 3600000");
    wait_until("both clients are blocked", || client.info("clients", "blocked_clients") == "2");
    check(&mut client, "CLIENT PAUSE 3600000 WRITE");
    clocks.set("SYSTEM_STEP", DAY_SECONDS);
    check(&mut client, "EXISTS expiring => :0");
    paused.send_line("SET key v");
    // The server checks its clients and replicas once a second.
    paused.expect_no_reply(std::time::Duration::from_millis(1200));
    check(&mut client, "CLIENT UNPAUSE\nRPUSH list element");
    assert_eq!(blocked.reply().items().len(), 2);
    assert!(!waiting.has_received());
    check(&mut idle, "PING => +PONG");
    assert_eq!([client.info("stats", "sync_full"), client.info("stats", "sync_partial_ok")], ["1", "0"]);
    assert_eq!(client.info("replication", "connected_slaves"), "1");
}

#[test]
fn a_step_back_delays_no_timeout_and_no_background_work() {
    let clocks = Clocks::new();
    let primary =
        clocks.start(&["--save", "1 1", "--repl-ping-replica-period", "1", "--repl-diskless-sync-delay", "0"]);
    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_for_link(&mut replica.client());
    let [mut client, mut blocked, mut waiting] = [(); 3].map(|()| primary.client());
    blocked.send_line("BLPOP list 0.5");
    waiting.send_line("WAIT 2 500");
    check(&mut client, "PING\nCLIENT PAUSE 500 WRITE");
    clocks.set("SYSTEM_STEP", -DAY_SECONDS);
    assert_eq!(client.run("SET key v"), Reply::ok());
    assert_eq!(blocked.reply(), Reply::Null);
    assert!(waiting.reply().integer() <= 1);
    wait_until("the save point is reached", || primary.path("dump.rdb").exists());
    let offset = client.info("replication", "master_repl_offset");
    wait_until("the replica gets a PING", || client.info("replication", "master_repl_offset") != offset);
}

#[test]
fn time_in_suspend_counts() {
    let clocks = Clocks::new();
    let server = clocks.start(&["--timeout", "3600"]);
    let mut idle = server.client();
    check(&mut idle, "PING\nPING");
    // The second step also counts if the server noted the last activity after the first one.
    let mut days = 0;
    wait_until("the idle client is closed", || {
        days += 1;
        clocks.set("SUSPEND_STEP", days * DAY_SECONDS);
        idle.is_closed()
    });
}

#[test]
fn a_backup_of_an_earlier_time_ignores_times_in_the_future_and_warns() {
    let (clocks, directory, data) = (Clocks::new(), Directory::new(), DataDirectory::new());
    let (mut server, copy) = (clocks.start(&["--log-retention", "3600"]), Server::start());
    let mut client = server.client();
    check(&mut client, "SET key first");
    let before_jump = moment();
    clocks.set("SYSTEM_STEP", DAY_SECONDS);
    check(&mut client, "SET key second\nSET other second");
    clocks.set("SYSTEM_STEP", 0);
    check(&mut client, "SET key third");
    let before_mistake = moment();
    check(&mut client, "DEL key");
    backup(&directory.text("backup"), &server, &["--at", &before_mistake]).expect(1, "has jumped");
    restore(&directory.text("backup"), &copy, &[]).expect(0, "Restored");
    check(&mut copy.client(), "GET key => \"third\"");
    server.kill();
    let [from, into] = [server.path(""), data.path("new")].map(|path| path.to_str().unwrap().to_owned());
    cairn(&["restore", &from, "--to", &before_jump, "--into", &into]).expect(1, "has jumped");
}

#[test]
fn a_backup_warns_if_later_writes_have_got_earlier_times() {
    let (clocks, directory) = (Clocks::new(), Directory::new());
    let server = clocks.start(&["--log-retention", "3600"]);
    let before = moment();
    clocks.set("SYSTEM_STEP", -600);
    check(&mut server.client(), "SET later 1");
    clocks.set("SYSTEM_STEP", 0);
    check(&mut server.client(), "PING");
    backup(&directory.text("before"), &server, &["--at", &before]).expect(1, "has jumped");
    backup(&directory.text("after"), &server, &["--at", &moment()]).expect(0, "1 key");
}
