//! Tests of the counters of clients, and of the statistics of commands that do not run directly.

use super::endings::wait_for_clients;
use crate::support::{Client, Reply, Server, check, encode_command, start_cluster_with, wait_until};

fn client_field(control: &mut Client, id: i64, name: &str) -> String {
    let line = control.run(&format!("CLIENT LIST ID {id}")).text().to_owned();
    line.split_whitespace().find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap().to_owned()
}

/// Returns the keys and their bytes that HOTKEYS counts during `work`.
fn hot_keys(control: &mut Client, work: impl FnOnce()) -> String {
    check(control, "HOTKEYS START METRICS 1 NET");
    work();
    check(control, "HOTKEYS STOP");
    let report = control.run("HOTKEYS GET");
    let pairs = report.items()[0].field("by-net-bytes").items().chunks(2);
    pairs.map(|pair| format!("{}={}", pair[0].text(), pair[1].integer())).collect::<Vec<_>>().join(" ")
}

#[test]
fn hot_keys_and_large_replies_count_in_transactions_and_scripts_and_after_a_wait() {
    let server = Server::start_with(&["--commandlog-reply-larger-than", "5000"]);
    let (mut client, mut control, value) = (server.client(), server.client(), "x".repeat(5000));
    client.command(&["SET", "k", &value]);
    // The request has 20 bytes. The reply has 5009 bytes, or 5 without a value.
    assert_eq!(hot_keys(&mut control, || check(&mut client, "MULTI\nGET k\nGET n\nEXEC")), "k=5029 n=25");
    assert_eq!(hot_keys(&mut control, || check(&mut client, "MULTI\nGET k\nDISCARD")), "");
    for script in
        [&["EVAL", "return redis.call('GET', 'k')", "0"][..], &["EVAL", "return redis.call('GET', KEYS[1])", "1", "k"]]
    {
        let expected = format!("k={}", encode_command(script).len() + 5009);
        assert_eq!(hot_keys(&mut control, || drop(client.command(script))), expected);
    }
    let mut producer = server.client();
    let (pop, push) = (["BLPOP", "l", "0"], ["RPUSH", "l", &value]);
    let counted = hot_keys(&mut control, || {
        client.send(&encode_command(&pop));
        wait_for_clients(&mut producer, "blocked_clients", 1);
        producer.command(&push);
        client.reply();
    });
    assert_eq!(counted, format!("l={}", encode_command(&pop).len() + encode_command(&push).len() + 4 + 5020));
    let logged = control.run("COMMANDLOG GET 10 large-reply");
    let names: Vec<&str> = logged.items().iter().map(|entry| entry.items()[3].items()[0].text()).collect();
    assert_eq!(names, ["BLPOP", "EVAL", "EVAL", "GET"]);
}

#[test]
fn a_blocked_command_counts_once_when_its_wait_ends() {
    let server = Server::start_with(&["--slowlog-log-slower-than", "0"]);
    let (mut client, mut control) = (server.client(), server.client());
    let id = client.id();
    let mut sent_bytes = format!(":{id}\r\n").len();
    for (ended, line) in ["RPUSH jobs job".to_owned(), format!("CLIENT UNBLOCK {id}")].iter().enumerate() {
        client.send_line("BLPOP jobs 0");
        wait_for_clients(&mut control, "blocked_clients", 1);
        assert_eq!(client_field(&mut control, id, "tot-cmds"), (1 + ended).to_string());
        check(&mut control, line);
        sent_bytes += client.reply_bytes().1.len();
    }
    assert!(control.info("commandstats", "cmdstat_blpop").starts_with("calls=2,"));
    assert_eq!(client_field(&mut control, id, "tot-net-out"), sent_bytes.to_string());
    let log = control.run("SLOWLOG GET -1");
    assert_eq!(log.items().iter().filter(|entry| entry.items()[3].items()[0].text() == "BLPOP").count(), 2);
}

#[test]
fn a_script_without_declared_keys_counts_for_the_slot_that_it_uses() {
    let nodes = start_cluster_with("c", 1, &["--cluster-slot-stats-enabled", "yes"]);
    let script = ["EVAL", "return redis.call('INCR', 'bar')", "0"];
    assert_eq!(nodes[0].server.client().command(&script), Reply::Integer(1));
    let reply = nodes[0].run("CLUSTER SLOT-STATS SLOTSRANGE 5061 5061");
    let bytes = ["in", "out"].map(|way| reply.items()[0].items()[1].field(&format!("network-bytes-{way}")).integer());
    assert_eq!(bytes, [encode_command(&script).len() as i64, 4]);
}

#[test]
fn info_and_client_list_count_what_clients_do() {
    let server = Server::start();
    let [mut one, mut other, mut subscriber, mut control] = std::array::from_fn(|_| server.client());
    let id = one.id();
    let requests = b"MULTI\r\nPING\r\nEVAL \"redis.call('PING')\" 0\r\nEXEC\r\nWATCH a b\r\n";
    one.send(requests);
    (0..5).for_each(|_| drop(one.reply()));
    check(&mut other, "WATCH b\nSELECT 1\nWATCH b");
    check(&mut subscriber, "SUBSCRIBE news\nPSUBSCRIBE *");
    check(&mut control, "SET a 1");
    let fields = ["watch", "flags", "tot-cmds", "avg-pipeline-len-sum", "avg-pipeline-len-cnt", "read-events"];
    assert_eq!(fields.map(|name| client_field(&mut control, id, name)), ["2", "d", "7", "6", "2", "2"]);
    assert!(control.info("stats", "avg_pipeline_length").parse::<f64>().unwrap() > 1.0);
    let input_bytes = encode_command(&["CLIENT", "ID"]).len() + requests.len();
    assert_eq!(client_field(&mut control, id, "tot-net-in"), input_bytes.to_string());
    let mut counts =
        || ["watching_clients", "total_watched_keys", "pubsub_clients"].map(|name| control.info("clients", name));
    assert_eq!(counts(), ["2", "3", "1"]);
    check(&mut one, "UNWATCH");
    check(&mut subscriber, "RESET");
    assert_eq!(counts(), ["1", "2", "0"]);
}

#[test]
fn info_counts_the_hashes_with_expiring_fields() {
    let server = Server::start();
    let mut client = server.client();
    let set_long_value = format!("HSET {{h}}2 a {}", "x".repeat(100));
    for db in [0, 1] {
        check(&mut client, &format!("SELECT {db}\nSET other 1"));
        for (line, count) in [
            ("HSET {h}1 a 1 b 2", 0),
            ("HEXPIRE {h}1 1000 FIELDS 2 a b", 1),
            ("COPY {h}1 {h}2", 2),
            (set_long_value.as_str(), 2),
            ("MSET {h}3 1 {h}4 1 {h}5 1 {h}6 1", 2),
            ("HPERSIST {h}2 FIELDS 1 b", 1),
            ("HSETEX {h}7 EX 1000 FIELDS 1 a 1", 2),
            ("RENAME {h}7 moved", 2),
            ("DEBUG RELOAD", 2),
            ("SET moved text", 1),
            ("HDEL {h}1 a", 1),
            ("HDEL {h}1 b", 0),
        ] {
            check(&mut client, line);
            let text = client.info("keyspace", &format!("db{db}"));
            assert!(text.ends_with(&format!(",subexpiry={count}")), "{line}: {text}");
        }
    }
}

#[test]
fn the_count_of_expiring_hashes_survives_the_emptying_of_a_large_table() {
    let server = Server::start();
    let mut client = server.client();
    let for_all = |call: &str| format!("EVAL \"for n = 1, 4000 do redis.call({call}) end\" 0");
    check(&mut client, &for_all("'HSETEX', '{h}' .. n, 'EX', 1000, 'FIELDS', 1, 'a', 1"));
    assert!(client.info("keyspace", "db0").ends_with(",subexpiry=4000"));
    check(&mut client, &for_all("'DEL', '{h}' .. n"));
    check(&mut client, "HSETEX {h}1 EX 1000 FIELDS 1 a 1");
    assert!(client.info("keyspace", "db0").ends_with(",subexpiry=1"));
}

#[test]
fn both_sides_count_the_bytes_of_replication() {
    let servers = [Server::start(), Server::start()];
    let [mut primary, mut replica] = servers.each_ref().map(Server::client);
    let value = "x".repeat(10_000);
    primary.command(&["SET", "in the full sync", &value]);
    replica.run(&format!("REPLICAOF 127.0.0.1 {}", servers[0].port()));
    wait_until("the link is up", || replica.info("replication", "master_link_status") == "up");
    assert_eq!(replica.info("replication", "master_total_sync_attempts"), "1");
    let bytes = |client: &mut Client, way: &str| -> usize {
        client.info("stats", &format!("total_net_repl_{way}_bytes")).parse().unwrap()
    };
    assert!(bytes(&mut primary, "output") > 0 && bytes(&mut replica, "input") > 0);
    check(&mut primary, "CONFIG RESETSTAT");
    check(&mut replica, "CONFIG RESETSTAT");
    primary.command(&["SET", "in the stream", &value]);
    wait_until("both have counted the write", || {
        [bytes(&mut primary, "output"), bytes(&mut replica, "input")].iter().all(|sum| (10_000..11_000).contains(sum))
    });
    assert_eq!([bytes(&mut primary, "input"), bytes(&mut replica, "output")], [0, 0]);
}
