//! Tests of MIGRATE to another Cairn and to redis-server. At every moment, clients find a key on one of the two
//! servers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::replication::wait_for_link;
use crate::support::{
    Client, DataDirectory, Reply, Server, check, free_port, start_cluster, start_cluster_with, wait_until,
};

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
fn the_connection_comes_from_bind_source_addr() {
    let (source, target) = (Server::start_with(&["--bind-source-addr", "127.0.0.2"]), FakeTarget::start());
    let mut here = source.client();
    here.run("SET a 1");
    here.send_line(&format!("MIGRATE 127.0.0.1 {} a 0 2000", target.port()));
    assert_eq!(target.accept().get_ref().peer_addr().unwrap().ip().to_string(), "127.0.0.2");
}

#[test]
fn a_key_that_is_named_twice_is_handled_as_in_redis() {
    let target = Server::start();
    let (mut there, port) = (target.client(), target.port());
    let busy = "-ERR Target instance replied with error: BUSYKEY Target key name already exists.";
    for source in [Server::start(), Server::start_redis(&[])] {
        let mut here = source.client();
        for (options, reply, left) in
            [("", busy, 0), ("REPLACE", "+OK", 0), ("COPY", busy, 2), ("COPY REPLACE", "+OK", 2)]
        {
            check(
                &mut here,
                &format!(
                    "MSET a 1 b 2
                     MIGRATE 127.0.0.1 {port} \"\" 0 5000 {options} KEYS a b a => {reply}
                     EXISTS a b => :{left}"
                ),
            );
            check(&mut there, "MGET a b => [\"1\" \"2\"]\nDEL a b => :2");
        }
    }
}

/// A MIGRATE of one key whose RESTORE has no reply yet.
struct Transfer {
    client: Client,
    connection: BufReader<TcpStream>,
}

impl Transfer {
    fn begin(source: &Server, key: &str, options: &str) -> Transfer {
        let (target, mut client) = (FakeTarget::start(), source.client());
        client.send_line(&format!("MIGRATE 127.0.0.1 {} {key} 0 3600000 {options}", target.port()));
        let mut connection = target.accept();
        read_request(&mut connection);
        send(&mut connection, "+OK\r\n");
        assert_eq!(read_request(&mut connection)[1], key.as_bytes());
        Transfer { client, connection }
    }

    /// Accepts the key. MIGRATE must end without a further request to the target.
    fn end(mut self) {
        send(&mut self.connection, "+OK\r\n");
        assert_eq!(self.client.reply(), Reply::ok());
        self.connection.get_ref().set_nonblocking(true).expect("a socket");
        assert!(self.connection.fill_buf().is_err(), "the target got another request");
    }
}

/// Runs the lines on a new connection. The last line must wait. Returns the client, which has not read its reply.
fn send_and_wait(server: &Server, lines: &[&str]) -> Client {
    let (mut client, mut observer) = (server.client(), server.client());
    let before = observer.info("clients", "blocked_clients");
    let (last, first) = lines.split_last().expect("a line");
    first.iter().for_each(|line| assert!(!client.run(line).is_error(), "{line}"));
    client.send_line(last);
    wait_until("the client waits", || {
        assert!(!client.has_received(), "{last} did not wait");
        observer.info("clients", "blocked_clients") != before
    });
    client
}

#[test]
fn all_commands_that_could_change_a_key_in_flight_wait() {
    let source = Server::start();
    let mut here = source.client();
    let library = "#!lua name=l\nredis.register_function('pop', function(_, a) return redis.call('LPOP', a[1]) end)";
    assert_eq!(here.command(&["FUNCTION", "LOAD", library]), Reply::bulk("l"));
    let pop = "EVAL \"return redis.call('LPOP', ARGV[1])\" 0 moving";
    let migrate = "EVAL \"return redis.call('MIGRATE', '127.0.0.1', 0, ARGV[1], 0, 5000).ok\" 0 moving";
    for (lines, expected) in [
        (&["LPOP moving"][..], Reply::Null),
        (&[pop], Reply::Null),
        (&["FCALL pop 0 moving"], Reply::Null),
        (&["MULTI", pop, "EXEC"], Reply::Array(vec![Reply::Null])),
        (&[migrate], Reply::bulk("NOKEY")),
        (&["EVAL \"return redis.call(ARGV[1])\" 0 FLUSHALL"], Reply::ok()),
        (&["FLUSHALL"], Reply::ok()),
        (&["SWAPDB 0 1"], Reply::ok()),
    ] {
        here.run("RPUSH moving a");
        let transfer = Transfer::begin(&source, "moving", "");
        let mut waiting = send_and_wait(&source, lines);
        transfer.end();
        assert_eq!(waiting.reply(), expected, "{lines:?}");
        check(&mut here, "SELECT 1\nDBSIZE => :0\nSELECT 0\nDBSIZE => :0");
    }
    here.run("RPUSH moving a");
    let transfer = Transfer::begin(&source, "moving", "COPY");
    let mut waiting = send_and_wait(&source, &["LPOP moving"]);
    transfer.end();
    assert_eq!(waiting.reply(), Reply::bulk("a"));
}

#[test]
fn blocked_clients_are_served_when_the_migration_has_ended() {
    let source = Server::start();
    let mut here = source.client();
    check(&mut here, "RPUSH moving a => :1\nXGROUP CREATE stream group $ MKSTREAM => +OK");
    let mut mover = send_and_wait(&source, &["BLMOVE feed moving LEFT RIGHT 0"]);
    let mut second = send_and_wait(&source, &["BLMOVE feed other LEFT RIGHT 0"]);
    let transfer = Transfer::begin(&source, "moving", "");
    check(&mut here, "RPUSH feed b c => :2\nLLEN feed => :2");
    transfer.end();
    assert_eq!((mover.reply(), second.reply()), (Reply::bulk("b"), Reply::bulk("c")));
    check(&mut here, "LRANGE moving 0 -1 => [\"b\"]");

    let mut reader = send_and_wait(&source, &["XREADGROUP GROUP group me BLOCK 0 STREAMS stream >"]);
    Transfer::begin(&source, "stream", "").end();
    assert!(reader.reply().error().starts_with("NOGROUP"));
}

/// Makes the server evict all its keys.
fn evict_all(client: &mut Client) {
    check(client, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1 => +OK");
    client.wait_for("DBSIZE", &Reply::Integer(0));
}

#[test]
fn expiry_and_eviction_remove_nothing_from_the_target() {
    let source = Server::start();
    let mut here = source.client();
    // The key must not expire before MIGRATE begins. So both commands are sent together, and the test tries again if
    // the machine is too slow.
    let target = FakeTarget::start();
    let mut migrating = source.client();
    wait_until("MIGRATE has found the key", || {
        migrating.send(format!("SET a 1 PX 50\r\nMIGRATE 127.0.0.1 {} a 0 3600000\r\n", target.port()).as_bytes());
        assert_eq!(migrating.reply(), Reply::ok());
        wait_until("MIGRATE has begun", || here.info("clients", "blocked_clients") == "1" || migrating.has_received());
        !migrating.has_received() || migrating.reply().text() != "NOKEY"
    });
    let mut connection = target.accept();
    read_request(&mut connection);
    send(&mut connection, "+OK\r\n");
    assert_eq!(read_request(&mut connection)[1], b"a");
    here.wait_for("DBSIZE", &Reply::Integer(0));
    Transfer { client: migrating, connection }.end();

    here.run("SET b 1");
    let transfer = Transfer::begin(&source, "b", "");
    evict_all(&mut here);
    transfer.end();
}

#[test]
fn no_client_is_redirected_for_a_key_in_flight() {
    let nodes = start_cluster("cc", 2);
    let (source, target) = (&nodes[0], &nodes[1]);
    let mut here = source.server.client();
    check(&mut here, "SET bar old => +OK");
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 IMPORTING {}", source.id())), Reply::ok());
    assert_eq!(source.run(&format!("CLUSTER SETSLOT 5061 MIGRATING {}", target.id())), Reply::ok());
    let mut early = source.server.client();
    check(&mut early, "MULTI\nDEL bar => +QUEUED\nDBSIZE => +QUEUED");
    let transfer = Transfer::begin(&source.server, "bar", "");
    evict_all(&mut here);
    // This request is checked without a lock, because the memory is full.
    let mut waiting = vec![send_and_wait(&source.server, &["SET bar new"])];
    check(&mut here, "CONFIG SET maxmemory 0 => +OK");
    waiting.push(send_and_wait(&source.server, &["SET bar new"]));
    waiting.push(send_and_wait(&source.server, &["MULTI", "SET bar new"]));
    early.send_line("EXEC");
    wait_until("the transaction waits", || here.info("clients", "blocked_clients") == "5");
    waiting.push(early);
    transfer.end();
    for mut client in waiting {
        assert_eq!(client.reply().error(), format!("ASK 5061 {}", target.address()));
    }

    // The source loses the slot during the transfer.
    check(&mut here, "CLUSTER SETSLOT 5061 STABLE => +OK\nSET bar old => +OK");
    let transfer = Transfer::begin(&source.server, "bar", "");
    assert_eq!(target.run(&format!("CLUSTER SETSLOT 5061 NODE {}", target.id())), Reply::ok());
    here.wait_for("DBSIZE", &Reply::Integer(0));
    let waiting = [&["SET bar new"][..], &["MULTI", "SET bar new"]].map(|lines| send_and_wait(&source.server, lines));
    transfer.end();
    for mut client in waiting {
        assert_eq!(client.reply().error(), format!("MOVED 5061 {}", target.address()));
    }
}

#[test]
fn a_scan_that_finds_a_busy_slot_does_not_wait_for_a_key_in_flight() {
    // The scan needs another worker than the script.
    let source = Server::start_with(&["--io-threads", "2"]);
    check(&mut source.client(), "SET key value");
    let transfer = Transfer::begin(&source, "key", "");
    let (mut script, mut scans) = (source.client(), [source.client(), source.client(), source.client()]);
    script.send_line("EVAL \"redis.call('get', KEYS[1]) for i = 1, 2e7 do end\" 1 other");
    while !script.has_received() {
        scans.iter_mut().for_each(|client| client.send_line("DBSIZE"));
        scans.iter_mut().for_each(|client| assert_eq!(client.reply(), Reply::Integer(1)));
    }
    transfer.end();
}

#[test]
fn a_handover_in_a_cluster_waits_for_the_migration() {
    let mut nodes = start_cluster_with("cc", 1, &["--repl-diskless-sync-delay", "0"]);
    assert_eq!(nodes[0].run("MSET {k}first 1 {k}second 2"), Reply::ok());
    let transfer = Transfer::begin(&nodes[0].server, "{k}first", "");
    assert_eq!(nodes[1].run("CLUSTER FAILOVER"), Reply::ok());
    wait_until("writes are paused", || nodes[0].server.log().contains("Writes are paused"));
    transfer.end();
    wait_until("the replica is the primary", || nodes[1].is_primary() && !nodes[0].is_primary());
    assert_eq!(nodes[1].run("DBSIZE"), Reply::Integer(1));

    wait_for_link(&mut nodes[0].server.client());
    let mut transfer = Transfer::begin(&nodes[1].server, "{k}second", "");
    begin_shutdown(&nodes[1].server);
    send(&mut transfer.connection, "+OK\r\n");
    assert_eq!(nodes[1].server.wait_exit(), Some(0));
    wait_until("the replica is the primary", || nodes[0].is_primary());
    assert_eq!(nodes[0].run("DBSIZE"), Reply::Integer(0));
}

fn begin_shutdown(server: &Server) {
    let mut client = server.client();
    server.signal("TERM");
    wait_until("the shutdown waits", || client.run("INFO server").text().contains("shutdown_in_milliseconds"));
}

#[test]
fn a_shutdown_waits_for_the_migration_until_its_timeout() {
    let directory = DataDirectory::new();
    let mut source = Server::start_on(&directory, &[]);
    source.client().run("MSET a 1 b 2 c 3");
    let transfer = Transfer::begin(&source, "a", "");
    begin_shutdown(&source);
    assert_eq!(source.client().run("SHUTDOWN ABORT"), Reply::ok());
    assert_eq!(source.client().run("SET c 4"), Reply::ok());
    transfer.end();

    let mut transfer = Transfer::begin(&source, "b", "");
    begin_shutdown(&source);
    send(&mut transfer.connection, "+OK\r\n");
    assert_eq!(source.wait_exit(), Some(0));

    let mut source = Server::start_on(&directory, &["--shutdown-timeout", "0"]);
    let _transfer = Transfer::begin(&source, "c", "");
    source.signal("TERM");
    assert_eq!(source.wait_exit(), Some(0));
    check(&mut Server::start_on(&directory, &[]).client(), "KEYS * => [\"c\"]");
}

#[test]
fn failover_and_replicaof_wait_for_the_migration() {
    let (source, replica) = (Server::start(), Server::start());
    let (mut here, mut there) = (source.client(), replica.client());
    check(&mut here, "CONFIG SET repl-diskless-sync-delay 0 => +OK\nMSET a 1 b 2 => +OK");
    there.run(&format!("REPLICAOF 127.0.0.1 {}", source.port()));
    wait_for_link(&mut there);
    for (server, key, line) in
        [(&source, "a", "FAILOVER"), (&replica, "b", &format!("REPLICAOF 127.0.0.1 {}", free_port()))]
    {
        wait_until("the server is the primary", || server.client().info("replication", "role") == "master");
        let transfer = Transfer::begin(server, key, "");
        let mut waiting = send_and_wait(server, &[line]);
        transfer.end();
        assert_eq!(waiting.reply(), Reply::ok());
    }
    check(&mut there, "DBSIZE => :0");
}
