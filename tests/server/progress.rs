//! Tests of progress with the default configuration: the server stops when it gets the command, its journal shrinks,
//! and writers are not delayed after restarts.

use crate::support::{Client, DataDirectory, Reply, Server, encode_command, extra_workers, wait_until};

/// Writes `count` keys in one pipeline. The values are different in each round.
fn write_keys(server: &Server, count: usize, round: usize) {
    let mut client = server.client();
    let commands: Vec<Vec<u8>> = (0..count)
        .map(|number| encode_command(&["SET", &format!("key:{number}"), &format!("{round}:{number}")]))
        .collect();
    client.send(&commands.concat());
    (0..count).for_each(|_| assert_eq!(client.reply(), Reply::ok()));
}

#[test]
fn a_server_with_the_default_configuration_stops_and_keeps_its_data() {
    const KEYS: usize = 1000;
    let directory = DataDirectory::new();
    for (round, ending) in ["TERM", "INT", "SHUTDOWN", "TERM", "SHUTDOWN"].into_iter().enumerate() {
        let mut server = Server::start_with_defaults(&directory);
        if round > 0 {
            let expected = Reply::bulk(&format!("{}:7", round - 1));
            assert_eq!(server.client().run("GET key:7"), expected, "after {ending}");
        }
        write_keys(&server, KEYS, round);
        match ending {
            "SHUTDOWN" => server.client().send_line(ending),
            signal => server.signal(signal),
        }
        assert_eq!(server.wait_exit(), Some(0), "{ending}: {}", server.log());
        assert!(server.log().contains("DB saved on disk: 1000 keys"), "{}", server.log());
    }
}

#[test]
fn the_journal_of_the_previous_run_is_checkpointed() {
    const VALUE_BYTES: usize = 1 << 20;
    const WRITES: usize = 48;
    let directory = DataDirectory::new();
    let mut server = Server::start_with_defaults(&directory);
    let mut client = server.client();
    let value = "v".repeat(VALUE_BYTES);
    (0..WRITES).for_each(|_| assert_eq!(client.command(&["SET", "key", &value]), Reply::ok()));
    let journal_bytes =
        |client: &mut Client| -> usize { client.info("persistence", "log_journal_bytes").parse().expect("a number") };
    wait_until("INFO shows the size of the journal", || journal_bytes(&mut client) >= WRITES * VALUE_BYTES);
    server.kill();
    // With this limit, a journal of this size delays writers. A checkpoint must make it smaller.
    let server = Server::start_on(&directory, &["--log-checkpoint-bytes", "1mb"]);
    let mut client = server.client();
    wait_until("a checkpoint has made the journal smaller", || journal_bytes(&mut client) < VALUE_BYTES);
    wait_until("writers are not delayed", || client.info("persistence", "log_write_delay_ms") == "0");
}

/// A script reserves space in the journal for each of its commands. It must release this space after each command.
#[test]
fn a_script_with_many_writes_needs_little_journal_space() {
    const WRITES: i64 = 20_000;
    let directory = DataDirectory::new();
    let server = Server::start_with_defaults(&directory);
    let script =
        format!("for i = 1, {WRITES} do redis.call('RPUSH', KEYS[1], i) end return redis.call('LLEN', KEYS[1])");
    assert_eq!(server.client().command(&["EVAL", &script, "1", "list"]), Reply::Integer(WRITES));
    let segments = directory.log_files("journal-").len();
    // Each worker has a current and a next segment.
    assert!(segments < 20 + 2 * extra_workers() as usize, "{segments} segments");
}

/// After a normal stop, the journal still has the last changes. So `cairn restore` can undo a FLUSHALL.
#[test]
fn a_normal_stop_keeps_the_journal() {
    const KEYS: usize = 50_000;
    let directory = DataDirectory::new();
    let mut server = Server::start_with_defaults(&directory);
    write_keys(&server, KEYS, 0);
    server.signal("TERM");
    assert_eq!(server.wait_exit(), Some(0));
    assert!(server.log().contains("DB saved on disk: 50000 keys"), "{}", server.log());
    let journal_bytes: u64 =
        directory.log_files("journal-").iter().map(|path| path.metadata().expect("a file").len()).sum();
    assert!(journal_bytes > KEYS as u64 * 20, "{journal_bytes} bytes");
}
