//! Tests of the time that clients wait for other clients. No client may wait long while a slot grows or shrinks by
//! hundreds of thousands of keys. A long command may delay only clients of its own worker and clients that need its
//! slots.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::{Reply, Server, Stopwatch, encode_command};

const KEYS: usize = 300_000;
const BATCH: usize = 100;
/// Longest allowed time of two GETs. The limit is high, because tests run without optimization on busy machines. But
/// rehashing a whole table in one step would take longer.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Runs a command for each key of the slot while another client sends GETs. Returns the longest time of two GETs.
fn longest_wait(command: &(dyn Fn(usize) -> Vec<String> + Sync), server: &Server) -> Duration {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = server.client();
            for start in (0..KEYS).step_by(BATCH) {
                let requests: Vec<u8> =
                    (start..start + BATCH).flat_map(|index| encode_command(&command(index))).collect();
                writer.send(&requests);
                for _ in 0..BATCH {
                    writer.reply();
                }
            }
            done.store(true, Ordering::Relaxed);
        });
        let mut probe = server.client();
        let mut longest = Duration::ZERO;
        while !done.load(Ordering::Relaxed) {
            let mut sent = Stopwatch::start(server);
            // One key is in another slot, the other one in the changing slot.
            assert_eq!(probe.run("GET elsewhere"), Reply::bulk("v"));
            assert_eq!(probe.run("GET {huge}:probe"), Reply::bulk("v"));
            longest = longest.max(sent.elapsed());
        }
        longest
    })
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_growing_slot_does_not_delay_clients() {
    const ATTEMPTS: usize = 3;
    let mut waits = Vec::new();
    // Repeats the test if it fails. Other programs on the machine can cause a single delay, but a fault of the server
    // would cause one every time.
    for _ in 0..ATTEMPTS {
        let server = Server::start_with(&["--io-threads", "2"]);
        let mut client = server.client();
        client.run("MSET elsewhere v {huge}:probe v");
        let growing = longest_wait(&|index| vec!["SET".into(), format!("{{huge}}:{index}"), "value".into()], &server);
        assert_eq!(client.run("DBSIZE"), Reply::Integer(KEYS as i64 + 2));
        let shrinking = longest_wait(&|index| vec!["DEL".into(), format!("{{huge}}:{index}")], &server);
        assert_eq!(client.run("DBSIZE"), Reply::Integer(2));
        println!("longest wait: {growing:?} while growing, {shrinking:?} while shrinking");
        if growing.max(shrinking) < WAIT_MAX {
            return;
        }
        waits.push(growing.max(shrinking));
    }
    panic!("a client waited {waits:?} for a slot that grew or shrank");
}

/// A long command runs while other clients wait for its slot, for several slots including this one, or for all slots. A
/// client of the other worker that needs only another slot must be served before the long command ends.
#[test]
fn a_long_command_delays_only_clients_of_its_slots() {
    const LONG_SCRIPT: &str = "local start = os.clock() while os.clock() - start < tonumber(ARGV[1]) do end
        return redis.call('GET', KEYS[1])";
    for waiting_command in ["SET {locked} 1", "MSET {locked} 1 elsewhere 1", "FLUSHALL", "INFO"] {
        let server = Server::start_with(&["--io-threads", "2", "--busy-reply-threshold", "0"]);
        let mut clients: Vec<_> = (0..9).map(|_| server.client()).collect();
        assert_eq!(clients[0].run("SET {locked} 0"), Reply::ok());
        let (long, others) = clients.split_first_mut().unwrap();
        let (waiting, unaffected) = others.split_at_mut(4);
        // The script runs until the process has used one second of CPU time.
        long.send(&encode_command(&["EVAL", LONG_SCRIPT, "1", "{locked}", "1"]));
        long.expect_no_reply(Duration::from_millis(100));
        // The connections are spread over both workers, so some of them belong to the other worker.
        waiting.iter_mut().for_each(|client| client.send_line(waiting_command));
        std::thread::sleep(Duration::from_millis(100));
        unaffected.iter_mut().for_each(|client| client.send_line("SET elsewhere 2"));
        let poll_interval = Duration::from_millis(20);
        while !unaffected.iter_mut().any(|client| client.reply_within(poll_interval).is_some()) {
            assert_eq!(long.reply_within(Duration::ZERO), None, "{waiting_command} delays all other clients");
        }
        // On a busy machine, one second of CPU time can take long.
        let timeout = Duration::from_secs(60);
        let reply = long.reply_within(timeout).map(|(reply, _)| reply);
        assert_eq!(reply, Some(Reply::bulk("0")), "{waiting_command}");
        for client in waiting {
            assert!(client.reply_within(timeout).is_some(), "{waiting_command}");
        }
    }
}

/// FLUSHALL ASYNC returns quickly even with many keys, and the keys are gone at once.
#[test]
fn flushing_many_keys_is_quick() {
    let server = Server::start();
    let mut client = server.client();
    client.run("DEBUG POPULATE 200000");
    assert_eq!(client.run("DBSIZE"), Reply::Integer(200_000));
    let mut started = Stopwatch::start(&server);
    assert_eq!(client.run("FLUSHALL ASYNC"), Reply::ok());
    assert_eq!(client.run("DBSIZE"), Reply::Integer(0));
    assert!(started.elapsed() < Duration::from_secs(1), "FLUSHALL ASYNC took {:?}", started.elapsed());
    assert_eq!(client.run("EXISTS key:1"), Reply::Integer(0));
}
