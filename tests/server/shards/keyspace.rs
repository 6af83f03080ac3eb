//! Each node shows all keys as one keyspace.

use std::collections::BTreeSet;

use super::{KEYS, scan, start_shards};
use crate::atomic_moves::{begin_move, send_all, wait_for_end};
use crate::support::{Reply, check, encode_command, wait_until};

#[test]
fn each_node_serves_all_keys() {
    for node in &start_shards("ggggw", &[]) {
        check(
            &mut node.standalone(),
            r#"
            FLUSHALL                        => +OK
            RANDOMKEY                       => nil
            INFO server                     => contains "redis_mode:standalone"
            INFO replication                => contains "role:master"
            MSET a 1 b 2 c 3                => +OK
            MGET c none a b c               => ["3" nil "1" "2" "3"]
            EXISTS a b c a none             => :4
            DBSIZE                          => :3
            INFO keyspace                   => contains "db0:keys=3,expires=0"
            KEYS [a]                        => ["a"]
            EVAL "return redis.call('keys', '{b}*')" 1 b => []
            MSETNX a 1 b 2                  => :0
            MULTI
            INCR a
            SELECT 5
            INCR a
            EXEC                            => [:2 +OK :1]
            GET a                           => "1"
            FLUSHDB                         => +OK
            SELECT 0
            EVAL "return redis.call('incr', KEYS[1])" 1 c => :4
            EVAL "return redis.call('get', 'b')" 1 c => contains "keep-together"
            JSON.SET {a}j $ 1
            JSON.SET {b}j $ 2
            JSON.MGET {b}j {a}j $           => ["[2]" "[1]"]
            TS.CREATE {a}t LABELS kind x
            TS.CREATE {b}t LABELS kind x
            TS.MADD {a}t 5 1 {b}t 6 1       => [:5 :6]
            TS.QUERYINDEX kind=x            => [_ _]
            TS.CREATERULE {a}t {b}t AGGREGATION avg 10 => contains "CROSSSLOT"
            DEL a b c none                  => :3
            SET b 1
            WAIT 0 0                        => :0..1
            "#,
        );
    }
}

#[test]
fn a_long_pipeline_keeps_its_order() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, value) = (nodes[0].standalone(), "v".repeat(300_000));
    let round = [KEYS.map(|key| encode_command(&["INCR", key])).concat(), b"PING\r\nMGET a b c\r\n".to_vec()].concat();
    client.send(&round.repeat(3000));
    for count in 1..=3000 {
        KEYS.iter().for_each(|_| assert_eq!(client.reply(), Reply::Integer(count)));
        assert_eq!(client.reply(), Reply::Status(b"PONG".into()));
        assert_eq!(client.reply().items(), vec![Reply::bulk(&count.to_string()); 3]);
    }
    assert_eq!(client.command(&["MSET", "a", &value, "b", &value, "c", &value]), Reply::ok());
    client.send(&[encode_command(&["MGET", "a", "b", "c"]), encode_command(&["GET", "a"])].concat().repeat(30));
    client.shutdown_write();
    for _ in 0..30 {
        assert!(client.reply().items() == vec![Reply::bulk(&value); 3] && client.reply() == Reply::bulk(&value));
    }
    assert_eq!(client.read_until_closed(), b"");
}

#[test]
fn a_scan_finds_all_keys_through_moves_and_a_failover() {
    let mut nodes = start_shards("gggg", &[]);
    let (mut client, mut step) = (nodes[1].standalone(), 0);
    let names = || (0..600).map(|at| format!("{}key{at}", if at % 2 == 0 { "{b}" } else { "" }));
    send_all(&mut client, names().map(|name| format!("SET {name} 1")));
    check(&mut client, "SET b 1\nDEL b");
    check(&mut nodes[0].server.client(), "SET b 1\nDEL b\nWAIT 1 0 => :1");
    let found = scan(&mut client, "COUNT 20", || {
        step += 1;
        if step == 8 {
            nodes[0].server.kill();
        } else if step == 18 {
            assert_eq!(begin_move(&nodes[2], &nodes[1], "11000 15000"), Reply::ok());
            assert_eq!(wait_for_end(&nodes[2]), "success");
        }
    });
    assert!(step > 18);
    assert_eq!(found, names().collect::<BTreeSet<_>>());
    check(&mut client, "DBSIZE => :600");
}

#[test]
fn no_key_counts_twice_during_moves() {
    let nodes = start_shards("ggg", &[]);
    let mut client = nodes[1].standalone();
    send_all(&mut client, (0..3000).map(|at| format!("SET key{at} 1")));
    std::thread::scope(|scope| {
        let moves = scope.spawn(|| {
            for (source, target) in [(0, 2), (2, 0)].repeat(4) {
                assert_eq!(begin_move(&nodes[source], &nodes[target], "1 1000"), Reply::ok());
                assert_eq!(wait_for_end(&nodes[source]), "success");
            }
        });
        while !moves.is_finished() {
            check(&mut client, "DBSIZE => :3000");
            assert_eq!(client.run("KEYS *1").items().len(), 300);
        }
    });
}

#[test]
fn an_interrupted_move_of_redis_cli_hides_no_key() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, mut source) = (nodes[0].standalone(), nodes[2].server.client());
    check(&mut client, "MSET {a}1 1 {a}2 2 {a}3 3 b 4\nSELECT 3\nSET a 5");
    check(&mut nodes[1].server.client(), &format!("CLUSTER SETSLOT 15495 IMPORTING {}", nodes[2].id()));
    let begin = format!("CLUSTER SETSLOT 15495 MIGRATING {}", nodes[1].id());
    check(&mut source, &format!("{begin} => contains \"outside of database 0\""));
    check(&mut client, "DEL a => :1\nSELECT 0");
    check(&mut source, &format!("{begin}\nMIGRATE 127.0.0.1 {} {{a}}1 0 5000", nodes[1].server.port()));
    check(
        &mut client,
        r#"
        MGET {a}1 b {a}2 {a}4 {a}3      => ["1" "4" "2" nil "3"]
        MGET {a}2 {a}1                  => ["2" "1"]
        DBSIZE                          => :4
        DEL {a}2 {a}5                   => :1
        KEYS {a}*                       => [_ _]
        FLUSHDB                         => +OK
        EXISTS {a}1 {a}3                => :0
        "#,
    );
}

#[test]
fn subscribers_get_each_message_and_event_once() {
    let nodes = start_shards("gggg", &["--notify-keyspace-events", "E$"]);
    let mut subscribers: Vec<_> = nodes.iter().map(|node| node.standalone()).collect();
    for subscriber in &mut subscribers {
        check(subscriber, "SUBSCRIBE __keyevent@0__:set\nSUBSCRIBE news\nSSUBSCRIBE a");
    }
    let mut writer = nodes[3].standalone();
    check(
        &mut writer,
        "PUBSUB NUMSUB news => [\"news\" :4]\nPUBSUB SHARDCHANNELS => [\"a\"]\nPUBSUB CHANNELS n* => [\"news\"]",
    );
    for (line, text) in [("PUBLISH news one => :4", "one"), ("SPUBLISH a two => :4", "two")].into_iter().chain([
        ("SET a 1", "a"),
        ("SET b 1", "b"),
        ("SET c 1", "c"),
        ("PUBLISH news end", "end"),
    ]) {
        check(&mut writer, line);
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(subscriber.reply().items()[2], Reply::bulk(text)));
    }
    subscribers.clear();
    wait_until("no subscriber is left", || writer.run("PUBLISH news x") == Reply::Integer(0));
}

#[test]
fn the_messages_of_a_client_keep_their_order_across_shards_and_moves() {
    let nodes = start_shards("gggg", &[]);
    let (mut subscribers, mut writer) = ([0, 3].map(|at| nodes[at].standalone()), nodes[1].standalone());
    subscribers.iter_mut().for_each(|subscriber| check(subscriber, "SUBSCRIBE news"));
    for (round, (source, target)) in [(0, 2), (2, 0)].repeat(3).into_iter().enumerate() {
        let numbers = 300 * round..300 * (round + 1);
        assert_eq!(begin_move(&nodes[source], &nodes[target], "1 5000"), Reply::ok());
        for number in numbers.clone() {
            let lines = match number % 6 {
                0 => format!("MULTI\r\nSET {} 1\r\nPUBLISH news {number}\r\nEXEC\r\n", KEYS[number / 6 % 3]),
                1 => format!("PUBLISH news {number}\r\n"),
                _ => format!("EVAL \"redis.call('publish', 'news', ARGV[1])\" 1 key{number} {number}\r\n"),
            };
            writer.send(lines.as_bytes());
        }
        for (subscriber, number) in (0..2).flat_map(|at| numbers.clone().map(move |number| (at, number))) {
            assert_eq!(subscribers[subscriber].reply().items()[2], Reply::bulk(&number.to_string()));
        }
        (0..450).for_each(|_| assert!(!writer.reply().is_error()));
        assert_eq!(wait_for_end(&nodes[source]), "success");
    }
}

#[test]
fn a_long_local_command_before_a_routed_one_delays_no_message() {
    let nodes = start_shards("ggg", &["--io-threads", "2"]);
    let (mut client, patterns) = (nodes[0].standalone(), "*a*b*z ".repeat(500));
    client.send(format!("CONFIG GET {patterns}\r\nGET a\r\n").as_bytes());
    assert!(!client.reply().is_error() && client.reply() == Reply::Null);
    for _ in 0..4 {
        check(&mut nodes[0].standalone(), "PUBLISH news one => :0");
    }
    let large = encode_command(&["SET", "b", &"x".repeat(4 << 20)]);
    client.send(&[&b"MULTI\r\nPUBLISH news two\r\n"[..], &large, b"EXEC\r\n"].concat());
    assert_eq!([(); 4].map(|()| client.reply())[3].items(), [Reply::Integer(0), Reply::ok()]);
}

#[test]
fn an_index_covers_all_shards() {
    let nodes = start_shards("ggg", &[]);
    check(&mut nodes[0].standalone(), "FT.CREATE all SCHEMA n NUMERIC\nHSET a n 1\nHSET b n 2\nHSET c n 3");
    for node in &nodes {
        check(&mut node.standalone(), r#"FT.SEARCH all * NOCONTENT SORTBY n => [:3 "a" "b" "c"]"#);
    }
}
