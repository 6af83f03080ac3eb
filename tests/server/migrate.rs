//! Tests of MIGRATE to another Cairn and to redis-server. At every moment, clients find a key on one of the two
//! servers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::support::{Client, DataDirectory, Reply, Server, check, free_port, wait_until};

/// Writes a key of every type.
fn fill(client: &mut Client) {
    for line in [
        "SET string words-and-words-and-words-and-words",
        "RPUSH list a b c",
        "SADD set 1 2 3",
        "ZADD zset 1 a 2.5 b",
        "HSET hash f v g w",
        "XADD stream 1-1 f v",
        "SETBIT bits 70000 1",
        "SET expires v PX 100000",
    ] {
        assert!(!client.run(line).is_error(), "{line}");
    }
}

/// The keys that [`fill`] writes.
const ALL: &str = "string list set zset hash stream bits expires";

#[test]
fn keys_of_every_type_can_be_moved_to_cairn_or_redis_and_back() {
    let source = Server::start();
    for target in [Server::start(), Server::start_redis(&[])] {
        let (mut here, mut there) = (source.client(), target.client());
        fill(&mut here);
        let digests = format!("DEBUG DIGEST {ALL}");
        let before = here.run(&digests);
        let (port, back) = (target.port(), source.port());
        check(
            &mut here,
            &format!(
                "MIGRATE 127.0.0.1 {port} \"\" 0 5000 COPY KEYS {ALL} none => +OK
                 DBSIZE => :8
                 MIGRATE 127.0.0.1 {port} string 0 5000 => -ERR Target instance replied with error: BUSYKEY Target key name already exists.
                 EXISTS string => :1
                 MIGRATE 127.0.0.1 {port} \"\" 0 5000 REPLACE KEYS {ALL} none => +OK
                 DBSIZE => :0
                 MIGRATE 127.0.0.1 {port} string 0 5000 => +NOKEY"
            ),
        );
        assert!((1..=100_000).contains(&there.run("PTTL expires").integer()));
        assert_eq!(there.run("DBSIZE").integer(), 8);
        assert_eq!(there.run(&format!("MIGRATE 127.0.0.1 {back} \"\" 0 5000 KEYS {ALL}")), Reply::ok());
        assert_eq!(there.run("DBSIZE").integer(), 0);
        assert_eq!(here.run(&digests), before);
        here.run("FLUSHALL");
    }
}

#[test]
fn only_acknowledged_keys_are_deleted_also_in_the_log() {
    let target = Server::start();
    let (mut there, port) = (target.client(), target.port());
    let directory = DataDirectory::new();
    let source = Server::start_on(&directory, &[]);
    let mut here = source.client();
    for key in ["a", "b", "c"] {
        here.run(&format!("SET {key} here"));
    }
    there.run("SELECT 7");
    there.run("SET b there");
    check(
        &mut here,
        &format!(
            "MIGRATE 127.0.0.1 {port} \"\" 7 5000 KEYS a b c => -ERR Target instance replied with error: BUSYKEY Target key name already exists.
             KEYS * => [\"b\"]
             MIGRATE 127.0.0.1 {port} b 99 5000 => -ERR Target instance replied with error: ERR DB index is out of range
             GET b => \"here\""
        ),
    );
    check(&mut there, "MGET a b c => [\"here\" \"there\" \"here\"]\nSELECT 0\nDBSIZE => :0");
    let source = source.kill_and_restart(&directory, &[]);
    check(&mut source.client(), "KEYS * => [\"b\"]");
}

#[test]
fn migrate_in_transactions_and_scripts() {
    let (source, target) = (Server::start(), Server::start());
    let (mut here, mut there, port) = (source.client(), target.client(), target.port());
    here.run("MSET a 1 b 2 c 3");
    check(
        &mut here,
        &format!(
            "MULTI
             MIGRATE 127.0.0.1 {port} a 0 5000
             EXISTS a
             MIGRATE 127.0.0.1 {port} a 0 5000
             EXEC => [+OK :0 +NOKEY]
             EVAL \"return redis.call('migrate', '127.0.0.1', ARGV[1], KEYS[1], 0, 5000)\" 1 b {port} => +OK
             EXISTS a b c => :1
             EVAL \"return redis.pcall('migrate', '127.0.0.1', 1, KEYS[1], 0, 5000)\" 1 c => contains \"IOERR error or timeout writing\"
             EXISTS c => :1"
        ),
    );
    check(&mut there, "MGET a b c => [\"1\" \"2\" nil]");
}

#[test]
fn authentication_at_the_target() {
    let (source, target) = (Server::start(), Server::start_with(&["--requirepass", "secret"]));
    let (mut here, mut there, port) = (source.client(), target.client(), target.port());
    check(&mut there, "AUTH secret => +OK\nACL SETUSER migration on >pass ~* +restore +select => +OK");
    for key in ["a", "b", "c"] {
        here.run(&format!("SET {key} 1"));
    }
    let mut monitor = source.client();
    monitor.run("MONITOR");
    check(
        &mut here,
        &format!(
            "MIGRATE 127.0.0.1 {port} a 1 5000 => contains \"ERR Target instance replied with error: NOAUTH\"
             MIGRATE 127.0.0.1 {port} a 1 5000 AUTH wrong => contains \"ERR Target instance replied with error: WRONGPASS\"
             MIGRATE 127.0.0.1 {port} a 1 5000 AUTH secret => +OK
             MIGRATE 127.0.0.1 {port} b 1 5000 AUTH2 migration pass => +OK
             MIGRATE 127.0.0.1 {port} c 1 5000 => contains \"ERR Target instance replied with error: NOAUTH\"
             MIGRATE 127.0.0.1 {port} c 1 5000 AUTH2 migration => -ERR syntax error
             EXISTS a b c => :1"
        ),
    );
    check(&mut there, "SELECT 1\nEXISTS a b c => :2");
    let shown = String::from_utf8(monitor.read_raw_until(b"\"EXISTS\" \"a\" \"b\" \"c\"\r\n")).expect("text");
    assert!(!shown.contains("secret") && !shown.contains("pass") && !shown.contains("wrong"), "{shown}");
    assert_eq!(shown.matches("(redacted)").count(), 4, "{shown}");
}

#[test]
fn errors_if_the_target_cannot_be_reached() {
    let source = Server::start();
    let mut here = source.client();
    let port = free_port();
    check(
        &mut here,
        &format!(
            "SET a 1
             MIGRATE 127.0.0.1 {port} a 0 500 => -IOERR error or timeout writing to target instance
             MIGRATE 127.0.0.1 nonsense a 0 500 => -IOERR error or timeout writing to target instance
             MIGRATE nosuchhost.invalid {port} a 0 500 => -IOERR error or timeout connecting to the client
             GET a => \"1\"
             INCR a => :2"
        ),
    );
}

/// A target server that the test controls: the test reads the requests and writes the replies.
struct FakeTarget {
    listener: TcpListener,
}

impl FakeTarget {
    fn start() -> FakeTarget {
        FakeTarget { listener: TcpListener::bind("127.0.0.1:0").expect("listen") }
    }

    fn port(&self) -> u16 {
        self.listener.local_addr().expect("an address").port()
    }

    fn accept(&self) -> BufReader<TcpStream> {
        let (stream, _) = self.listener.accept().expect("accept");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        BufReader::new(stream)
    }
}

/// Reads a request and returns its arguments.
fn read_request(stream: &mut BufReader<TcpStream>) -> Vec<Vec<u8>> {
    let number = |stream: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        stream.read_line(&mut line).expect("a line");
        line.trim_start_matches(['*', '$']).trim_end().parse::<usize>().expect("a number")
    };
    let count = number(stream);
    let argument = |_| {
        let mut argument = vec![0; number(stream) + 2];
        stream.read_exact(&mut argument).expect("an argument");
        argument.truncate(argument.len() - 2);
        argument
    };
    (0..count).map(argument).collect()
}

fn send(stream: &mut BufReader<TcpStream>, text: &str) {
    stream.get_mut().write_all(text.as_bytes()).expect("write");
}

#[test]
fn commands_wait_only_for_the_keys_that_are_migrating() {
    let source = Server::start_with(&["--io-threads", "2"]);
    let target = FakeTarget::start();
    let (mut migrating, mut here) = (source.client(), source.client());
    here.run("MSET moving 1 other 1");
    migrating.send_line(&format!("MIGRATE 127.0.0.1 {} moving 0 10000", target.port()));
    let mut connection = target.accept();
    assert_eq!(read_request(&mut connection), [&b"SELECT"[..], b"0"]);
    send(&mut connection, "+OK\r\n");
    assert_eq!(read_request(&mut connection)[..2], [&b"RESTORE"[..], b"moving"]);

    // Commands that use the key wait on both workers, also in transactions and scripts.
    let mut waiting: Vec<Client> = (0..4).map(|_| source.client()).collect();
    let mut transaction = source.client();
    check(&mut transaction, "MULTI\nINCR moving => +QUEUED\nPING => +QUEUED");
    transaction.send_line("EXEC");
    check(&mut here, "INCR other => :2\nKEYS * => _\nEVAL \"return redis.call('get', KEYS[1])\" 1 other => \"2\"");
    waiting[0].send_line("GET moving");
    waiting[1].send_line("MGET other moving");
    waiting[2].send_line("EVAL \"return redis.call('exists', KEYS[1])\" 1 moving");
    waiting[3].send_line("DEL moving");
    wait_until("all of them wait", || here.info("clients", "blocked_clients") == "6");
    send(&mut connection, "+OK\r\n");
    assert_eq!(migrating.reply(), Reply::ok());
    assert_eq!(transaction.reply().items().len(), 2);
    assert_eq!(waiting[1].reply().items().len(), 2);
    for client in [0, 2, 3] {
        assert!(!waiting[client].reply().is_error());
    }
    wait_until("no client waits", || here.info("clients", "blocked_clients") == "0");
}

#[test]
fn the_connection_is_reused_and_replaced_after_it_was_closed() {
    let source = Server::start();
    let target = FakeTarget::start();
    let mut here = source.client();
    here.run("MSET a 1 b 2 c 3");
    let call = |key: &str| format!("MIGRATE 127.0.0.1 {} {key} 3 2000", target.port());
    here.send_line(&call("a"));
    let mut connection = target.accept();
    read_request(&mut connection);
    send(&mut connection, "+OK\r\n");
    read_request(&mut connection);
    send(&mut connection, "+OK\r\n");
    assert_eq!(here.reply(), Reply::ok());
    assert_eq!(here.info("stats", "migrate_cached_sockets"), "1");
    // The second call uses the same connection and needs no SELECT.
    here.send_line(&call("b"));
    assert_eq!(read_request(&mut connection)[..2], [&b"RESTORE"[..], b"b"]);
    drop(connection);
    let mut connection = target.accept();
    assert_eq!(read_request(&mut connection), [&b"SELECT"[..], b"3"]);
    send(&mut connection, "+OK\r\n");
    read_request(&mut connection);
    // If the new connection is closed, too, the client gets an error.
    drop(connection);
    assert_eq!(here.reply().error(), "IOERR error or timeout reading to target instance");
    assert_eq!(here.run("GET b"), Reply::bulk("2"));
    // After a timeout, the server does not try again.
    here.send_line(&call("c").replace("2000", "100"));
    let mut connection = target.accept();
    assert_eq!(read_request(&mut connection), [&b"SELECT"[..], b"3"]);
    assert_eq!(here.reply().error(), "IOERR error or timeout reading to target instance");
    check(&mut here, "MGET a b c => [nil \"2\" \"3\"]");
    assert_eq!(here.info("stats", "migrate_cached_sockets"), "0");
}

#[test]
fn a_key_that_changes_during_its_migration_is_sent_again() {
    let source = Server::start();
    let target = FakeTarget::start();
    let (mut migrating, mut here, mut blocked) = (source.client(), source.client(), source.client());
    here.run("RPUSH moving a");
    // New commands must wait until the key is migrated. A blocked call that continues can still change it.
    blocked.send_line("BLMOVE feed moving LEFT RIGHT 0");
    wait_until("the client is blocked", || here.info("clients", "blocked_clients") == "1");
    migrating.send_line(&format!("MIGRATE 127.0.0.1 {} moving 0 10000", target.port()));
    let mut connection = target.accept();
    read_request(&mut connection);
    send(&mut connection, "+OK\r\n");
    let first = read_request(&mut connection);
    assert_eq!(first.len(), 4);
    here.run("RPUSH feed b");
    assert_eq!(blocked.reply(), Reply::bulk("b"));
    send(&mut connection, "+OK\r\n");
    let second = read_request(&mut connection);
    assert_eq!((&second[1], &second[4]), (&b"moving".to_vec(), &b"REPLACE".to_vec()));
    assert_ne!(first[3], second[3]);
    here.run("SET other 1");
    send(&mut connection, "+OK\r\n");
    assert_eq!(migrating.reply(), Reply::ok());
    check(&mut here, "EXISTS moving => :0");
}

#[test]
fn a_key_that_is_deleted_during_its_migration_is_removed_from_the_target() {
    let source = Server::start();
    for target in [Server::start(), Server::start_redis(&[])] {
        let (mut migrating, mut here, mut there) = (source.client(), source.client(), target.client());
        let relay = FakeTarget::start();
        here.run("RPUSH moving a");
        migrating.send_line(&format!("MIGRATE 127.0.0.1 {} moving 0 10000", relay.port()));
        let mut connection = relay.accept();
        read_request(&mut connection);
        send(&mut connection, "+OK\r\n");
        let mut forward = |connection: &mut BufReader<TcpStream>| {
            let request = read_request(connection);
            assert_eq!(there.command(&request.iter().map(Vec::as_slice).collect::<Vec<_>>()), Reply::ok());
            there.run("EXISTS moving").integer()
        };
        assert_eq!(forward(&mut connection), 1);
        let script = "return redis.call('MIGRATE', '127.0.0.1', ARGV[1], 'moving', 0, 5000, 'REPLACE')";
        assert!(here.command(&["EVAL", script, "0", &target.port().to_string()]).error().contains("TRYAGAIN"));
        assert_eq!(here.command(&["EVAL", "return redis.call('LPOP', ARGV[1])", "0", "moving"]), Reply::bulk("a"));
        send(&mut connection, "+OK\r\n");
        assert_eq!(forward(&mut connection), 0);
        send(&mut connection, "+OK\r\n");
        assert_eq!(migrating.reply(), Reply::ok());
        check(&mut here, "EXISTS moving => :0");
    }
}
