//! A replica of Redis 8 stores new filters and time series with the directives of its primary.
//! `tests/modules/whole_moves.py` tests the same with the real modules.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use super::{OPTIONS, follow};
use crate::replication::wait_for_link;
use crate::support::{DataDirectory, Reply, Server, check, wait_until};

fn encode(line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

fn follow_listener(server: &Server, listener: &TcpListener) {
    server.client().run(&format!("REPLICAOF 127.0.0.1 {}", listener.local_addr().expect("an address").port()));
}

/// Answers a handshake as Redis 8 does, up to PSYNC. Without `directives`, refuses CONFIG GET.
fn answer_handshake(listener: &TcpListener, directives: &str) -> TcpStream {
    answer_handshake_with_info(listener, directives, "-ERR unknown\r\n").0
}

/// Also returns the arguments of PSYNC.
fn answer_handshake_with_info(listener: &TcpListener, directives: &str, info_reply: &str) -> (TcpStream, Vec<String>) {
    let (mut socket, _) = listener.accept().expect("the connection of the replica");
    let mut lines = BufReader::new(socket.try_clone().expect("clone the socket")).lines();
    for line in lines.by_ref() {
        let reply = match line.expect("a line of the handshake").as_str() {
            "PING" => "+PONG\r\n".into(),
            "listening-port" | "psync2" | "rdb-channel" => "+OK\r\n".into(),
            "version" | "history" => "-ERR unknown\r\n".into(),
            "INFO" => info_reply.into(),
            "CONFIG" if directives.is_empty() => "-NOPERM no\r\n".into(),
            "CONFIG" => encode(directives),
            "PSYNC" => break,
            _ => continue,
        };
        socket.write_all(reply.as_bytes()).expect("send a reply");
    }
    (socket, lines.skip(1).step_by(2).take(2).map(|line| line.expect("an argument of PSYNC")).collect())
}

/// Answers a handshake, and sends `snapshot`. Without one, offers a partial sync. Returns the socket for the stream.
fn accept_as_redis_8(listener: &TcpListener, directives: &str, snapshot: Option<&[u8]>) -> TcpStream {
    let mut socket = answer_handshake(listener, directives);
    let offer = match snapshot {
        Some(snapshot) => format!("+FULLRESYNC {} 1\r\n${}\r\n", "a".repeat(40), snapshot.len()),
        None => "+CONTINUE\r\n".into(),
    };
    socket.write_all(&[offer.as_bytes(), snapshot.unwrap_or_default()].concat()).expect("offer a sync");
    socket
}

/// Gives an empty server a full sync from a Redis with `bf-initial-size 9`. Returns the socket for the stream.
fn follow_redis_8(replica: &Server, listener: &TcpListener) -> TcpStream {
    check(&mut replica.client(), "SAVE");
    let snapshot = fs::read(replica.path("dump.rdb")).expect("read the snapshot");
    follow_listener(replica, listener);
    let stream = accept_as_redis_8(listener, "bf-initial-size 9", Some(&snapshot));
    wait_for_link(&mut replica.client());
    stream
}

#[test]
fn the_stream_of_redis_8_uses_the_directives_of_its_source() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let replica = Server::start_with(&[OPTIONS, &["--bf-expansion-factor", "0"]].concat());
    let chained = Server::start_with(OPTIONS);
    let mut client = replica.client();
    check(&mut client, &format!("SAVE\nREPLICAOF 127.0.0.1 {}", listener.local_addr().expect("an address").port()));
    let directives = "bf-initial-size 2 bf-expansion-factor 3 cf-bucket-size 4 ts-duplicate-policy sum \
                      ts-compaction-policy max:1s:0";
    let snapshot = fs::read(replica.path("dump.rdb")).expect("read the snapshot");
    let mut stream = accept_as_redis_8(&listener, directives, Some(&snapshot));
    wait_for_link(&mut client);
    follow(&mut chained.client(), &replica);
    wait_for_link(&mut chained.client());
    let writes = ["BF.MADD bloom a b c", "CF.ADD cuckoo a", "TS.ADD series 1 2", "TS.ADD series 1 3", "SET done 1"];
    stream.write_all(writes.map(encode).concat().as_bytes()).expect("send the stream");
    let conversation = r#"
        BF.INFO bloom CAPACITY  => [:8]
        CF.INFO cuckoo          => [_ _ _ _ _ _ _ _ _ _ _ :4 _ _ _ _]
        TS.GET series           => [:1 +5]
        EXISTS series_MAX_1000  => :1
    "#;
    for server in [&replica, &chained] {
        server.client().wait_for("EXISTS done", &Reply::Integer(1));
        check(&mut server.client(), conversation);
    }
    // The primary has a new value. Later, it refuses CONFIG GET.
    for (key, directives) in [("second", "bf-initial-size 9"), ("third", "")] {
        drop(stream);
        stream = accept_as_redis_8(&listener, directives, None);
        stream.write_all(encode(&format!("BF.ADD {key} a")).as_bytes()).expect("send the stream");
        for server in [&replica, &chained] {
            server.client().wait_for(&format!("EXISTS {key}"), &Reply::Integer(1));
            check(&mut server.client(), &format!("BF.INFO {key} CAPACITY => [:9]"));
        }
    }
    // A replica that lags gets a write of Redis from the backlog of a promoted Cairn.
    let unreachable = TcpListener::bind("127.0.0.1:0").expect("listen");
    follow_listener(&chained, &unreachable);
    stream.write_all(encode("BF.ADD last a").as_bytes()).expect("send the stream");
    client.wait_for("EXISTS last", &Reply::Integer(1));
    check(&mut client, "REPLICAOF NO ONE\nBF.ADD own a");
    let full_syncs = client.info("stats", "sync_full");
    follow(&mut chained.client(), &replica);
    for server in [&replica, &chained] {
        server.client().wait_for("EXISTS own", &Reply::Integer(1));
        check(&mut server.client(), "BF.INFO last CAPACITY => [:9]\nBF.INFO own EXPANSION => [nil]");
    }
    assert_eq!(client.info("stats", "sync_full"), full_syncs);
}

#[test]
fn the_backlog_keeps_the_directives_of_redis_through_promotions_and_restarts() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let unreachable = TcpListener::bind("127.0.0.1:0").expect("listen");
    let directories = [DataDirectory::new(), DataDirectory::new(), DataDirectory::new()];
    let servers = directories.each_ref().map(|directory| Server::start_on(directory, OPTIONS));
    let (first, lagging) = (&servers[0], &servers[1..]);
    let mut stream = follow_redis_8(first, &listener);
    for server in lagging {
        follow(&mut server.client(), first);
        wait_for_link(&mut server.client());
        follow_listener(server, &unreachable);
    }
    stream.write_all(encode("BF.ADD bloom a").as_bytes()).expect("send the stream");
    first.client().wait_for("EXISTS bloom", &Reply::Integer(1));
    // A full sync that never ends changes nothing.
    drop(stream);
    let mut stream = answer_handshake(&listener, "bf-initial-size 8");
    stream.write_all(format!("+FULLRESYNC {} 1\r\n", "b".repeat(40)).as_bytes()).expect("offer a sync");
    wait_until("the sync runs", || first.client().info("replication", "master_sync_in_progress") == "1");

    // Each server gets the write from the backlog of the one before it.
    let mut primary: Option<Server> = None;
    for (server, directory) in servers.into_iter().zip(&directories) {
        if let Some(primary) = &primary {
            follow(&mut server.client(), primary);
            server.client().wait_for("EXISTS bloom", &Reply::Integer(1));
            assert_eq!(primary.client().info("stats", "sync_full"), "0");
        }
        check(&mut server.client(), "BF.INFO bloom CAPACITY => [:9]\nREPLICAOF NO ONE");
        primary = Some(server.kill_and_restart(directory, OPTIONS));
    }
}

#[test]
fn a_chain_keeps_the_known_directives_while_the_same_primary_refuses_config_get() {
    let (listener, directory) = (TcpListener::bind("127.0.0.1:0").expect("listen"), DataDirectory::new());
    let port = listener.local_addr().expect("an address").port().to_string();
    let options = [OPTIONS, &["--replicaof", "127.0.0.1", &port]].concat();
    let chained = Server::start_with(OPTIONS);
    check(&mut chained.client(), "SAVE");
    let snapshot = fs::read(chained.path("dump.rdb")).expect("read the snapshot");
    let write_and_check = |replica: &Server, directives: &str, snapshot: Option<&[u8]>, key: &str, capacity: u32| {
        let mut stream = accept_as_redis_8(&listener, directives, snapshot);
        wait_for_link(&mut replica.client());
        chained.client().run(&format!("REPLICAOF 127.0.0.1 {}", replica.port()));
        wait_for_link(&mut chained.client());
        stream.write_all(encode(&format!("BF.ADD {key} a")).as_bytes()).expect("send the stream");
        for server in [replica, &chained] {
            server.client().wait_for(&format!("EXISTS {key}"), &Reply::Integer(1));
            check(&mut server.client(), &format!("BF.INFO {key} CAPACITY => [:{capacity}]"));
        }
        stream
    };
    let replica = Server::start_on(&directory, &options);
    write_and_check(&replica, "bf-initial-size 9", Some(&snapshot), "first", 9);
    // The later streams stay open. Otherwise the replica would connect again too early.
    let _stream = write_and_check(&replica, "", Some(&snapshot), "after-full-sync", 9);
    assert!(replica.log().contains("keeps the last known"));
    let replica = replica.kill_and_restart(&directory, &options);
    let _stream = write_and_check(&replica, "", None, "after-restart", 9);
    check(&mut replica.client(), &format!("REPLICAOF NO ONE\nREPLICAOF 127.0.0.1 {port}"));
    let _stream = write_and_check(&replica, "", Some(&snapshot), "after-promotion", 9);
    // The first replica is new, so it knows no values. The second one must agree with it.
    drop(replica);
    write_and_check(&Server::start_with(&options), "", Some(&snapshot), "after-replacement", 100);
}

#[test]
fn each_replica_uses_its_own_directives_if_a_new_primary_refuses_config_get() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let (replica, chained) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let stream = follow_redis_8(&replica, &listener);
    follow(&mut chained.client(), &replica);
    wait_for_link(&mut chained.client());
    drop(stream);
    let mut stream = answer_handshake(&listener, "");
    stream.write_all(format!("+CONTINUE {}\r\n{}", "b".repeat(40), encode("SET done 1")).as_bytes()).expect("send");
    for server in [&replica, &chained] {
        server.client().wait_for("EXISTS done", &Reply::Integer(1));
        check(&mut server.client(), "CONFIG SET bf-initial-size 7");
    }
    stream.write_all(encode("BF.ADD bloom a").as_bytes()).expect("send the stream");
    for server in [&replica, &chained] {
        server.client().wait_for("EXISTS bloom", &Reply::Integer(1));
        check(&mut server.client(), "BF.INFO bloom CAPACITY => [:7]");
    }
}

#[test]
fn replicas_that_were_away_agree_with_a_replica_that_has_forgotten_the_directives() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let unreachable = TcpListener::bind("127.0.0.1:0").expect("listen");
    let [replica, early, late] = [(); 3].map(|()| Server::start_with(OPTIONS));
    let mut stream = follow_redis_8(&replica, &listener);
    for server in [&early, &late] {
        follow(&mut server.client(), &replica);
        wait_for_link(&mut server.client());
    }
    follow_listener(&early, &unreachable);
    stream.write_all(encode("BF.ADD old a").as_bytes()).expect("send the stream");
    late.client().wait_for("EXISTS old", &Reply::Integer(1));
    follow_listener(&late, &unreachable);
    drop(stream);
    let mut stream = answer_handshake(&listener, "");
    stream.write_all(format!("+CONTINUE {}\r\n{}", "b".repeat(40), encode("BF.ADD new a")).as_bytes()).expect("send");
    replica.client().wait_for("EXISTS new", &Reply::Integer(1));
    check(&mut replica.client(), "REPLICAOF NO ONE");
    for server in [&early, &late] {
        follow(&mut server.client(), &replica);
        server.client().wait_for("EXISTS new", &Reply::Integer(1));
        check(&mut server.client(), "BF.INFO old CAPACITY => [:9]\nBF.INFO new CAPACITY => [:100]");
    }
    assert_eq!(replica.client().info("stats", "sync_partial_ok"), "1");
}

#[test]
fn a_full_sync_replaces_the_rewind_if_redis_restarts_with_other_directives() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let replica = Server::start_with(OPTIONS);
    let mut stream = follow_redis_8(&replica, &listener);
    stream.write_all(encode("PING").as_bytes()).expect("send the stream");
    wait_until("the PING has arrived", || replica.client().info("replication", "master_repl_offset") == "15");
    drop(stream);
    // Redis has saved its snapshot before the PING.
    let (new_id, old_id) = ("b".repeat(40), "a".repeat(40));
    let info = format!(
        "master_replid:{new_id}\r\nmaster_replid2:{old_id}\r\nmaster_repl_offset:1\r\nsecond_repl_offset:2\r\n"
    );
    let (_stream, position) =
        answer_handshake_with_info(&listener, "bf-initial-size 8", &format!("${}\r\n{info}\r\n", info.len()));
    // Redis does not have this offset of the old id, so it answers with a full sync.
    assert_eq!(position, [old_id, "16".into()]);
    wait_until("the rewind is refused", || replica.log().contains("A rewind is impossible, because the bf-*"));
}

#[test]
fn psync_is_refused_if_the_directives_change_during_the_handshake() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let replica = Server::start_with(OPTIONS);
    let stream = follow_redis_8(&replica, &listener);
    let mut chained = replica.client();
    check(&mut chained, "REPLCONF listening-port 1\nREPLCONF write-defaults ?");
    drop(stream);
    let mut stream = accept_as_redis_8(&listener, "bf-initial-size 8", None);
    stream.write_all(encode("SET done 1").as_bytes()).expect("send the stream");
    replica.client().wait_for("EXISTS done", &Reply::Integer(1));
    check(&mut chained, "PSYNC ? -1 => -NOMASTERLINK Can't SYNC: my primary has changed. Try again");
}
