//! Tests of restarts. A server must have all its data again, no matter how it ended, and with changed directives, too.

use std::fs;
use std::time::{Duration, Instant};

use crate::support::{
    Client, DataDirectory, Dataset, Random, Reply, Server, Stopwatch, assert_same, check, encode_command, escape,
    free_port, read_dataset, run_to_exit, seed_from_environment, wait_until,
};

const DATABASES: usize = 16;
const BATCH: usize = 500;
/// An expiry time in the far future, in Unix milliseconds.
const FAR_MS: i64 = 4_000_000_000_000;

/// Sends commands in pipelines. Panics if one of them fails.
fn send_all(client: &mut Client, commands: impl Iterator<Item = Vec<u8>>) {
    let mut commands = commands.peekable();
    while commands.peek().is_some() {
        let batch: Vec<Vec<u8>> = commands.by_ref().take(BATCH).collect();
        client.send(&batch.concat());
        for command in &batch {
            let reply = client.reply();
            assert!(!reply.is_error(), "{} => {reply:?}", escape(command));
        }
    }
}

/// Writes string keys of all kinds to all databases.
fn fill(client: &mut Client, seed: u64) {
    let mut random = Random::new(seed);
    let mut bytes = |length: usize| -> Vec<u8> { (0..length).map(|_| random.next() as u8).collect() };
    for database in 0..DATABASES {
        assert_eq!(client.command(&["SELECT", &database.to_string()]), Reply::ok());
        let mut commands = vec![
            encode_command(&[b"SET".as_slice(), b"empty", b""]),
            encode_command(&[b"SET".as_slice(), b"", b"under the empty key"]),
            encode_command(&[b"SET".as_slice(), b"negative", b"-9223372036854775808"]),
            encode_command(&[b"SET".as_slice(), b"padded", b"007"]),
            encode_command(&[b"SET".as_slice(), &bytes(40), &bytes(40)]),
            encode_command(&[b"SET".as_slice(), &bytes(5_000), b"under a long key"]),
            encode_command(&[b"SET".as_slice(), b"expires", b"value", b"PXAT", FAR_MS.to_string().as_bytes()]),
            encode_command(&["APPEND", "appended", "in "]),
            encode_command(&["APPEND", "appended", "two parts"]),
            encode_command(&["INCRBY", "counter", "41"]),
            encode_command(&["INCR", "counter"]),
            encode_command(&["SETBIT", "bits", "9000", "1"]),
            encode_command(&["MSET", "{a}one", "1", "{b}two", "2", "{c}three", "3"]),
            encode_command(&["RENAME", "{a}one", "{d}renamed"]),
            encode_command(&["SET", "removed", "value"]),
            encode_command(&["DEL", "removed"]),
        ];
        if database % 5 == 0 {
            commands.push(encode_command(&[b"SET".as_slice(), b"large", &bytes(1 << 20)]));
        }
        for number in 0..100 {
            let key = format!("key:{number}");
            commands.push(encode_command(&[b"SET".as_slice(), key.as_bytes(), &bytes(number * 7)]));
        }
        send_all(client, commands.into_iter());
    }
    assert_eq!(client.run("SWAPDB 2 3"), Reply::ok());
    assert_eq!(client.run("SELECT 7"), Reply::ok());
    assert_eq!(client.run("FLUSHDB"), Reply::ok());
    assert_eq!(client.run("SELECT 0"), Reply::ok());
}

/// Returns the whole data set and the reply to DEBUG DIGEST.
fn read_all(client: &mut Client) -> (Dataset, Reply) {
    (read_dataset(client, 0..DATABASES), client.run("DEBUG DIGEST"))
}

fn assert_restored(what: &str, server: &Server, expected: &(Dataset, Reply)) {
    let found = read_all(&mut server.client());
    assert_same(what, &expected.0, &found.0);
    assert_eq!(found.1, expected.1, "{what}: DEBUG DIGEST");
}

/// Runs BGREWRITEAOF and waits until it ends.
fn rewrite(client: &mut Client) {
    assert!(!client.run("BGREWRITEAOF").is_error());
    wait_until("the rewrite ends", || {
        client.info("persistence", "aof_rewrite_in_progress") == "0"
            && client.info("persistence", "aof_rewrite_scheduled") == "0"
    });
    assert_eq!(client.info("persistence", "aof_last_bgrewrite_status"), "ok");
}

#[test]
fn the_data_is_complete_after_every_kind_of_end() {
    let seed = seed_from_environment("CAIRN_RESTART_SEED");
    println!("CAIRN_RESTART_SEED={seed}");
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    fill(&mut server.client(), seed);
    let mut expected = read_all(&mut server.client());
    assert!(expected.0.len() > 1_500, "{} keys", expected.0.len());
    for (number, ending) in ["SHUTDOWN", "kill", "TERM", "SHUTDOWN NOSAVE", "INT", "rewrite", "kill"].iter().enumerate()
    {
        let mut client = server.client();
        match *ending {
            "kill" => server.kill(),
            "rewrite" => {
                rewrite(&mut client);
                assert_restored("after the rewrite", &server, &expected);
                server.kill();
            }
            "TERM" | "INT" => {
                server.signal(ending);
                assert_eq!(server.wait_exit(), Some(0));
            }
            command => {
                client.send_line(command);
                assert_eq!(server.wait_exit(), Some(0));
            }
        }
        server = Server::start_on(&directory, &[]);
        assert_restored(ending, &server, &expected);
        // Every server changes the data, so that the next one cannot pass the test with older data.
        let mut client = server.client();
        client.command(&["SET", &format!("run:{number}"), "value"]);
        client.run("APPEND appended more");
        expected = read_all(&mut client);
    }
}

/// INFO shows that the log is on as soon as the server replies. Monitoring tools may read it at any time.
#[test]
fn info_shows_the_log_from_the_first_reply() {
    let directory = DataDirectory::new();
    for _ in 0..2 {
        let mut server = Server::start_on(&directory, &[]);
        assert_eq!(server.client().info("persistence", "aof_enabled"), "1");
        server.kill();
    }
}

#[test]
fn old_values_and_deleted_keys_do_not_return_after_checkpoints_and_rewrites() {
    let directory = DataDirectory::new();
    let arguments = ["--log-checkpoint-bytes", "1mb"];
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    for round in 0..6 {
        let value = |number: usize| format!("round {round} of key {number} {}", "x".repeat(300));
        send_all(&mut client, (0..3_000).map(|n| encode_command(&["SET", &format!("key:{n}"), &value(n)])));
        send_all(&mut client, (round..3_000).step_by(7).map(|n| encode_command(&["DEL", &format!("key:{n}")])));
        let expected = read_all(&mut client);
        if round % 2 == 1 {
            rewrite(&mut client);
        }
        server.kill();
        server = Server::start_on(&directory, &arguments);
        client = server.client();
        assert_restored(&format!("round {round}"), &server, &expected);
    }
    wait_until("a checkpoint has written the slot logs", || {
        let info = client.run("INFO persistence");
        info.text().contains("\r\nlog_slot_log_bytes:") && !info.text().contains("\r\nlog_slot_log_bytes:0\r\n")
    });
}

#[test]
fn the_live_size_of_the_log_follows_deletions_without_a_checkpoint() {
    let server = Server::start();
    let mut client = server.client();
    send_all(&mut client, (0..100).map(|n| encode_command(&["SET", &format!("key:{n}"), "value"])));
    rewrite(&mut client);
    wait_until("the keys count as live", || client.info("persistence", "log_live_bytes") != "0");
    send_all(&mut client, (0..100).map(|n| encode_command(&["DEL", &format!("key:{n}")])));
    wait_until("nothing is live", || client.info("persistence", "log_live_bytes") == "0");
    assert_ne!(client.info("persistence", "log_slot_log_bytes"), "0");
}

#[test]
fn keys_that_expire_while_the_server_is_down_are_gone() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    check(
        &mut client,
        "SET soon value PX 300 => +OK\nSET kept value => +OK\nSET later value EX 10000 => +OK\nSET also value => +OK\nPEXPIRE also 300 => :1",
    );
    let deadline = Instant::now() + Duration::from_millis(300);
    server.kill();
    // Waits until the keys have expired, while no server runs.
    std::thread::sleep(deadline.saturating_duration_since(Instant::now()));
    let mut server = Server::start_on(&directory, &[]);
    let conversation =
        "GET soon => nil\nGET also => nil\nGET kept => \"value\"\nTTL later => :9900..10000\nTTL kept => :-1";
    check(&mut server.client(), conversation);
    wait_until("the expired keys are not counted", || server.client().run("DBSIZE") == Reply::Integer(2));
    rewrite(&mut server.client());
    server.kill();
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), conversation);
}

#[test]
fn the_number_of_workers_can_change_between_restarts() {
    const KEYS: usize = 100_000;
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &["--io-threads", "3"]);
    // Uses two connections, so that more than one worker writes to the log.
    std::thread::scope(|scope| {
        for half in 0..2 {
            let mut client = server.client();
            let keys = (half..KEYS).step_by(2);
            scope.spawn(move || {
                send_all(
                    &mut client,
                    keys.map(|n| encode_command(&["SET", &format!("key:{n}"), &format!("value {n}")])),
                );
            });
        }
    });
    let digest = server.client().run("DEBUG DIGEST");
    for threads in ["1", "2", "4"] {
        server.kill();
        server = Server::start_on(&directory, &["--io-threads", threads]);
        let mut client = server.client();
        assert_eq!(client.run("DBSIZE"), Reply::Integer(KEYS as i64));
        assert_eq!(client.run("DEBUG DIGEST"), digest, "--io-threads {threads}");
        assert_eq!(client.run("GET key:99999"), Reply::bulk("value 99999"));
    }
}

#[test]
fn commands_get_the_error_loading_while_the_server_loads() {
    const KEYS: usize = 400_000;
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    send_all(&mut client, (0..KEYS).map(|n| encode_command(&["SET", &format!("key:{n}"), "value"])));
    server.kill();

    let mut server = Server::spawn_on(&directory, &["--io-threads", "1"]);
    // In the first second of a load, requests wait for its end. So this load is stopped for longer.
    wait_until("the port is open", || server.try_client().is_some());
    server.signal("STOP");
    std::thread::sleep(Duration::from_millis(1200));
    server.signal("CONT");
    let mut refused = 0;
    let mut loading = None;
    wait_until("the server has loaded", || {
        let Some(mut client) = server.try_client() else {
            return false;
        };
        match client.run("GET key:1") {
            Reply::Error(text) => {
                assert_eq!(text, b"LOADING Redis is loading the dataset in memory");
                refused += 1;
                let info = client.run("INFO persistence").text().to_owned();
                if info.contains("loading:1\r\n") {
                    loading = Some(info);
                }
                false
            }
            reply => {
                assert_eq!(reply, Reply::bulk("value"));
                true
            }
        }
    });
    assert!(refused > 0, "the server had loaded {KEYS} keys before the first command");
    let info = loading.expect("INFO while the server loaded");
    for field in [
        "loading_start_time",
        "loading_total_bytes",
        "loading_loaded_bytes",
        "loading_loaded_perc",
        "loading_eta_seconds",
    ] {
        assert!(info.contains(&format!("{field}:")), "no {field} in {info}");
    }
    let mut client = server.client();
    assert_eq!(client.run("DBSIZE"), Reply::Integer(KEYS as i64));
    assert_eq!(client.info("persistence", "loading"), "0");
}

/// A second server on the same directory ends with an error, and does not affect the first one.
#[test]
fn only_one_server_can_use_a_directory() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    check(&mut client, "SET key value => +OK");
    let path = directory.path("");
    let (path, port) = (path.to_str().expect("UTF-8"), free_port().to_string());
    let arguments = ["--bind", "127.0.0.1", "--port", &port, "--dir", path, "--appendonly", "yes"];
    let second = run_to_exit(&arguments, "");
    assert_eq!(second.code, Some(1), "{}", second.output);
    let reason = format!("the log is in use by process {}", server.process_id());
    assert!(second.output.contains(&reason), "{}", second.output);
    check(&mut client, "SET key again => +OK\nGET key => \"again\"");
    // The lock is released when the process ends, also after a crash.
    server.kill();
    let server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "GET key => \"again\"");
}

#[test]
fn the_server_does_not_start_with_fewer_databases_than_the_log_has() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    check(&mut server.client(), "SELECT 7 => +OK\nSET key value => +OK");
    for how in ["kill", "rewrite"] {
        if how == "rewrite" {
            rewrite(&mut server.client());
        }
        server.kill();
        let output = refused_start(&directory, &["--databases", "7"]);
        assert!(output.contains("database 7") && output.contains("\"databases\""), "{output}");
        // The failed start has not changed the data.
        server = Server::start_on(&directory, &["--databases", "8"]);
        check(&mut server.client(), "SELECT 7 => +OK\nGET key => \"value\"");
    }
}

/// Starts a server that must end by itself with exit code 1. Returns its output.
pub fn refused_start(directory: &DataDirectory, arguments: &[&str]) -> String {
    let mut server = Server::spawn_on(directory, arguments);
    let code = server.wait_exit();
    assert_eq!(code, Some(1), "{}", server.log());
    server.log()
}

/// Without a log, the server loads the snapshot at its start.
#[test]
fn a_server_without_a_log_loads_the_snapshot() {
    let seed = seed_from_environment("CAIRN_RESTART_SEED");
    println!("CAIRN_RESTART_SEED={seed}");
    let directory = DataDirectory::new();
    let arguments = ["--appendonly", "no", "--save", ""];
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    fill(&mut client, seed);
    let expected = read_all(&mut client);
    assert_eq!(client.run("SAVE"), Reply::ok());
    client.run("SET unsaved value");
    server.kill();
    assert!(directory.path("dump.rdb").exists());
    assert!(!directory.path("cairn-log").exists(), "there is a log, although it is turned off");
    let mut server = Server::start_on(&directory, &arguments);
    assert_restored("SAVE", &server, &expected);

    // Without save points, SHUTDOWN SAVE still saves a snapshot. SHUTDOWN without an option does not.
    let mut client = server.client();
    client.run("SET saved value");
    let expected = read_all(&mut client);
    client.send_line("SHUTDOWN SAVE");
    assert_eq!(server.wait_exit(), Some(0));
    let mut server = Server::start_on(&directory, &arguments);
    assert_restored("SHUTDOWN SAVE", &server, &expected);
    let mut client = server.client();
    client.run("SET unsaved value");
    client.send_line("SHUTDOWN");
    assert_eq!(server.wait_exit(), Some(0));
    let mut server = Server::start_on(&directory, &arguments);
    assert_restored("SHUTDOWN", &server, &expected);

    // BGSAVE updates LASTSAVE, which is in seconds.
    let mut client = server.client();
    client.run("SET background value");
    let expected = read_all(&mut client);
    let before = client.run("LASTSAVE").integer();
    assert!(before > 0);
    wait_until("LASTSAVE changes", || {
        let reply = client.run("BGSAVE");
        assert!(!reply.is_error() || reply.error().contains("in progress"), "{reply:?}");
        wait_until("the save ends", || client.info("persistence", "rdb_bgsave_in_progress") == "0");
        client.run("LASTSAVE").integer() > before
    });
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "ok");
    server.kill();
    let server = Server::start_on(&directory, &arguments);
    assert_restored("BGSAVE", &server, &expected);
}

#[test]
fn save_points_start_a_save() {
    let directory = DataDirectory::new();
    let arguments = ["--appendonly", "no", "--save", "1 2"];
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    check(&mut client, "SET a 1 => +OK\nSET b 2 => +OK");
    wait_until("a save point is reached", || client.info("persistence", "rdb_changes_since_last_save") == "0");
    server.kill();
    let mut server = Server::start_on(&directory, &arguments);
    check(&mut server.client(), "GET a => \"1\"\nGET b => \"2\"\nSET c 3 => +OK");
    // With save points, the server also saves when it stops, except after SHUTDOWN NOSAVE.
    server.signal("TERM");
    assert_eq!(server.wait_exit(), Some(0));
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    check(&mut client, "GET c => \"3\"\nSET d 4 => +OK");
    client.send_line("SHUTDOWN NOSAVE");
    assert_eq!(server.wait_exit(), Some(0));
    let server = Server::start_on(&directory, &arguments);
    check(&mut server.client(), "GET c => \"3\"\nGET d => nil");
}

/// Service managers may send SIGTERM twice. Only SIGINT as the second signal ends the server before it has saved its
/// data.
#[test]
fn only_a_second_sigint_forces_the_end() {
    let directory = DataDirectory::new();
    // This delay makes the save take a second, so that the second signal comes before its end.
    let arguments = ["--appendonly", "no", "--rdb-key-save-delay", "10000"];
    for (first, second, is_forced) in [("TERM", "TERM", false), ("INT", "TERM", false), ("TERM", "INT", true)] {
        let mut server = Server::start_on(&directory, &arguments);
        let mut client = server.client();
        send_all(
            &mut client,
            (0..100).map(|n| encode_command(&["SET", &format!("key:{n}"), &format!("{first} {second}")])),
        );
        server.signal(first);
        wait_until("the server saves", || server.log().contains("Saving the final RDB snapshot"));
        server.signal(second);
        assert_eq!(server.wait_exit(), Some(i32::from(is_forced)), "{first}, {second}");
        let saved = if is_forced { "INT TERM".to_owned() } else { format!("{first} {second}") };
        let server = Server::start_on(&directory, &arguments);
        assert_eq!(server.client().run("GET key:99"), Reply::bulk(&saved), "{first}, {second}");
    }
}

/// The final save has all acknowledged writes. A running background save is cancelled.
#[test]
fn a_shutdown_saves_at_once_and_all_that_was_acknowledged() {
    const KEYS: usize = 1000;
    for arguments in [&["--appendonly", "no"][..], &[]] {
        let directory = DataDirectory::new();
        let mut server = Server::start_on(&directory, arguments);
        let mut client = server.client();
        send_all(&mut client, (0..KEYS).map(|n| encode_command(&["SET", &format!("key:{n}"), "value"])));
        // This save would take 100 seconds. The final save takes one second.
        check(&mut client, "CONFIG SET rdb-key-save-delay 100000 => +OK");
        assert!(!client.run("BGSAVE").is_error());
        wait_until("the save begins", || {
            let names = fs::read_dir(directory.path("")).expect("the directory");
            names.flatten().any(|entry| entry.file_name().to_string_lossy().starts_with("temp-"))
        });
        check(&mut client, "CONFIG SET rdb-key-save-delay 1000 => +OK");
        let mut writer = server.client();
        let writer = std::thread::spawn(move || {
            // The server closes the connection when it ends.
            let replies = std::iter::from_fn(|| writer.try_command(&["INCR", "counter"]));
            replies.map(|reply| reply.integer()).last().expect("a reply")
        });
        wait_until("the writer writes", || client.run("EXISTS counter") == Reply::Integer(1));
        let mut watch = Stopwatch::start(&server);
        server.signal("TERM");
        watch.wait_within(Duration::from_secs(10), &format!("{arguments:?}: the server ends"), || server.has_ended());
        assert_eq!(server.wait_exit(), Some(0));
        let acknowledged = writer.join().expect("the writer");
        let server = Server::start_on(&directory, arguments);
        let saved = server.client().run("INCR counter").integer() - 1;
        assert!(saved >= acknowledged, "{arguments:?}: {saved} saved, {acknowledged} acknowledged");
        check(&mut server.client(), &format!("DBSIZE => :{}", KEYS + 1));
    }
}

/// The log has all data. So a service manager can stop the server although the snapshot fails.
#[test]
fn a_server_with_a_log_stops_without_its_final_snapshot() {
    let directory = DataDirectory::new();
    for ending in ["TERM", "INT", "SHUTDOWN"] {
        let mut server = Server::start_on(&directory, &[]);
        let mut client = server.client();
        assert_eq!(client.command(&["SET", "key", ending]), Reply::ok());
        // A directory where the file belongs.
        fs::create_dir_all(directory.path("dump.rdb")).expect("create a directory");
        assert!(client.run("SHUTDOWN SAVE").error().contains("Errors trying to SHUTDOWN"));
        match ending {
            "SHUTDOWN" => client.send_line(ending),
            signal => server.signal(signal),
        }
        assert_eq!(server.wait_exit(), Some(0), "{ending}");
        assert!(server.log().contains("The server ends without it, because the log has all changes"), "{ending}");
        let server = Server::start_on(&directory, &[]);
        assert_eq!(server.client().run("GET key"), Reply::bulk(ending));
    }
}

/// As in Redis, all clients get a reply if the server cannot end, and it is too late for SHUTDOWN ABORT once the server
/// saves its data.
#[test]
fn clients_that_send_shutdown_while_another_one_fails_get_errors() {
    // This delay makes each save take half a second.
    let server = Server::start_with(&["--appendonly", "no", "--rdb-key-save-delay", "500000"]);
    check(&mut server.client(), "SET key value => +OK");
    fs::create_dir(server.path("dump.rdb")).expect("a directory where the file belongs");
    server.signal("TERM");
    wait_until("the server saves", || server.log().contains("Saving the final RDB snapshot"));
    check(&mut server.client(), "SHUTDOWN ABORT => -ERR No shutdown in progress.");
    let mut clients = [(); 3].map(|()| server.client());
    clients.iter_mut().for_each(|client| client.send_line("SHUTDOWN"));
    for client in &mut clients {
        assert_eq!(client.reply().error(), "ERR Errors trying to SHUTDOWN. Check logs.");
    }
    check(&mut server.client(), "SHUTDOWN ABORT => -ERR No shutdown in progress.");
}

/// If the final save fails, the server continues and accepts writes again.
#[test]
fn a_shutdown_that_fails_changes_nothing() {
    let server = Server::start_with(&["--appendonly", "no"]);
    let mut client = server.client();
    check(&mut client, "SET key value => +OK");
    fs::create_dir(server.path("dump.rdb")).expect("a directory where the file belongs");
    assert!(client.run("SHUTDOWN SAVE").error().contains("Errors trying to SHUTDOWN"));
    fs::remove_dir(server.path("dump.rdb")).expect("remove the directory");
    assert_eq!(client.run("SAVE"), Reply::ok());
    check(&mut client, "SET key other => +OK");
}

#[test]
fn a_blocked_waitaof_fails_when_the_log_is_turned_off() {
    let server = Server::start();
    let (mut blocked, mut other) = (server.client(), server.client());
    check(&mut blocked, "SET key value => +OK");
    blocked.send_line("WAITAOF 1 1 0");
    wait_until("the client waits", || other.info("clients", "blocked_clients") == "1");
    check(&mut other, "WAITAOF 1 0 0 => [:1 :0]\nCONFIG SET appendonly no => +OK");
    assert!(blocked.reply().error().ends_with("appendonly is disabled."));
}

/// With every policy, clients get their replies, and WAITAOF returns whether the writes are on the disk.
#[test]
fn writes_and_waitaof_with_every_fsync_policy() {
    for policy in ["always", "everysec", "no"] {
        let directory = DataDirectory::new();
        let mut server = Server::start_on(&directory, &["--appendfsync", policy, "--io-threads", "2"]);
        std::thread::scope(|scope| {
            for connection in 0..8 {
                let mut client = server.client();
                scope.spawn(move || {
                    for number in 0..20 {
                        assert_eq!(client.command(&["SET", &format!("{connection}:{number}"), "value"]), Reply::ok());
                    }
                });
            }
        });
        let mut client = server.client();
        assert_eq!(client.run("DBSIZE"), Reply::Integer(160));
        if policy == "no" {
            // Nothing syncs the log with this policy, so WAITAOF ends after its timeout.
            check(&mut client, "SET key value => +OK\nWAITAOF 0 1 20 => [_ :0]");
        } else {
            check(&mut client, "SET key value => +OK\nWAITAOF 1 0 0 => [:1 :0]");
        }
        check(&mut client, "MULTI => +OK\nSET {a}x 1 => +QUEUED\nSET {b}y 2 => +QUEUED\nEXEC => [+OK +OK]");
        server.kill();
        let server = Server::start_on(&directory, &["--appendfsync", policy]);
        check(&mut server.client(), "DBSIZE => :163\nGET {b}y => \"2\"");
    }
    let server = Server::start_with(&["--appendonly", "no"]);
    check(
        &mut server.client(),
        "WAITAOF 1 0 0 => -ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
    );
}

/// The effects of such a command must not remove the key in between, because it would lose its expiry.
#[test]
fn a_command_from_a_key_with_one_item_to_the_same_key_is_replayed_exactly() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    let cases = [
        (
            "RPUSH # 1",
            "RPOPLPUSH # #|BRPOPLPUSH # # 0|LMOVE # # LEFT LEFT|BLMOVE # # LEFT RIGHT 0|SORT # STORE #|RENAME # #",
        ),
        ("SADD # 1", "SMOVE # # 1|SUNIONSTORE # #|SINTERSTORE # #|SDIFFSTORE # #"),
        ("ZADD # 1 1", "ZUNIONSTORE # 1 #|ZRANGESTORE # # 0 -1"),
        ("PFADD # 1", "PFMERGE # #|BITOP NOT # #"),
    ];
    let mut expected = Vec::new();
    for (create, command) in cases.iter().flat_map(|(create, all)| all.split('|').map(move |one| (create, one))) {
        let key = expected.len().to_string();
        check(&mut client, &format!("{create}\nPEXPIRE # 100000000\n{command}").replace('#', &key));
        expected.push((command, client.command(&["DEBUG", "DIGEST", &key])));
    }
    let server = server.kill_and_restart(&directory, &[]);
    for (key, (command, digest)) in expected.into_iter().enumerate() {
        assert!(!digest.is_error());
        assert_eq!(server.client().run(&format!("DEBUG DIGEST {key}")), digest, "{command}");
    }
}
