//! An idle server sleeps, and still does its timed work.

use std::fs;
use std::time::Duration;

use crate::support::{Server, check, wait_until};

/// Returns how often the threads of the server have gone to sleep.
fn sleep_count(server: &Server) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.process_id())).unwrap().flatten();
    let statuses = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
    let count = |line: &str| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<u64>().ok();
    statuses.filter_map(|status| status.lines().find_map(count)).sum()
}

fn wait_until_asleep(server: &Server) {
    wait_until("no thread wakes for a second", || {
        let before = sleep_count(server);
        std::thread::sleep(Duration::from_secs(1));
        sleep_count(server) == before
    });
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn an_idle_server_sleeps_until_work_is_due() {
    let server = Server::start_with(&["--save", "9 1", "--timeout", "10", "--notify-keyspace-events", "Ex"]);
    let (mut client, mut subscriber) = (server.client(), server.client());
    subscriber.run("SUBSCRIBE __keyevent@0__:expired");
    check(&mut client, "SET key value EX 11 => +OK");
    wait_until_asleep(&server);
    wait_until("the save point has passed", || server.path("dump.rdb").exists());
    assert_eq!(client.read_until_closed(), b"");
    assert!(subscriber.reply_bytes().1.ends_with(b"key\r\n"));

    // A command must end the next sleep, which could last longer than the test waits for this event.
    wait_until_asleep(&server);
    check(&mut server.client(), "SET next value PX 1 => +OK");
    assert!(subscriber.reply_bytes().1.ends_with(b"next\r\n"));
}
