//! Slow clients and failing nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{KEYS, start_shards};
use crate::support::{Client, Protocol, Reply, SetOnDrop, check, encode_command, wait_until};

#[test]
fn a_client_that_does_not_read_takes_little_memory_and_delays_nobody() {
    let nodes = start_shards("ggg", &["--io-threads", "1"]);
    let (mut slow, mut other) = (nodes[0].standalone(), nodes[0].standalone());
    check(&mut slow, "SETRANGE a 999999 v => :1000000");
    let before = nodes[0].server.resident_bytes();
    slow.send(&encode_command(&["GET", "a"]).repeat(300));
    other.send(&encode_command(&["INCR", "{a}count"]).repeat(20_000));
    (1..=20_000).for_each(|count| assert_eq!(other.reply(), Reply::Integer(count)));
    assert!(nodes[0].server.resident_bytes() < before + (100 << 20));
    (0..300).for_each(|_| assert_eq!(slow.reply().bytes().len(), 1_000_000));
}

#[test]
fn a_paused_shard_delays_only_its_own_requests() {
    let nodes = start_shards("ggg", &["--io-threads", "1", "--cluster-node-timeout", "30000"]);
    let (mut waiting, mut other) = (nodes[0].standalone(), nodes[0].standalone());
    check(&mut waiting, "MSET a 1 b 1 c 1");
    nodes[2].server.signal("STOP");
    waiting.send(b"INCR a\r\nINCR b\r\n");
    (2..100).for_each(|count| assert_eq!(other.run("INCR c"), Reply::Integer(count)));
    waiting.expect_no_reply(Duration::from_millis(50));
    nodes[2].server.signal("CONT");
    assert_eq!([waiting.reply(), waiting.reply()], [Reply::Integer(2), Reply::Integer(2)]);
}

/// Sends numbered jobs in pipelines until the end. Returns the numbers that have got a reply.
fn push_jobs(port: u16, key: &str, is_over: &AtomicBool) -> Vec<usize> {
    let (mut next, mut acknowledged) = (0, Vec::new());
    while !is_over.load(Ordering::Relaxed) {
        let mut client = Client::connect(("127.0.0.1", port)).unwrap();
        'connection: while !is_over.load(Ordering::Relaxed) {
            let numbers = next..next + 8;
            next = numbers.end;
            let bytes = numbers.clone().flat_map(|number| encode_command(&["RPUSH", key, &number.to_string()]));
            let _ = client.try_send(&bytes.collect::<Vec<_>>());
            for number in numbers {
                match client.try_reply() {
                    Some(Reply::Integer(_)) => acknowledged.push(number),
                    Some(error) => assert!(error.error().starts_with("NO"), "{error:?}"),
                    None => break 'connection,
                }
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    acknowledged
}

#[test]
fn no_write_is_lost_or_runs_twice_when_primaries_stop_or_die() {
    let mut nodes = start_shards("ggggggggg", &["--replica-acks", "1"]);
    let (is_over, port, mut reader) = (AtomicBool::new(false), nodes[8].standalone_port, nodes[8].standalone());
    let acknowledged = std::thread::scope(|scope| {
        let end = SetOnDrop(&is_over);
        let writers = KEYS.map(|key| {
            let is_over = &is_over;
            scope.spawn(move || push_jobs(port, key, is_over))
        });
        for step in 0..3 {
            for key in KEYS {
                let before = reader.run(&format!("LLEN {key}")).integer();
                wait_until("the shard gets writes", || reader.run(&format!("LLEN {key}")).integer() > before + 100);
            }
            match step {
                0 => nodes[0].server.kill(),
                1 => nodes[1].server.terminate(),
                _ => {}
            }
        }
        drop(end);
        writers.map(|writer| writer.join().unwrap())
    });
    for (key, acknowledged) in KEYS.iter().zip(acknowledged) {
        let reply = reader.run(&format!("LRANGE {key} 0 -1"));
        let stored: Vec<usize> = reply.items().iter().map(|item| item.text().parse().unwrap()).collect();
        assert!(stored.is_sorted_by(|one, next| one < next), "{key} has a job twice, or in another order");
        assert!(acknowledged.iter().all(|number| stored.binary_search(number).is_ok()), "{key} has lost a job");
    }
}

#[test]
fn a_primary_that_stops_closes_no_connection_of_another_node() {
    let mut nodes = start_shards("gggg", &[]);
    let (mut client, is_over) = (nodes[1].standalone(), AtomicBool::new(false));
    check(&mut client, "SET b 0\nWAIT 1 0 => :1");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let counts = (1..).take_while(|_| !is_over.load(Ordering::Relaxed));
            counts.for_each(|count| assert_eq!(client.run("INCR b"), Reply::Integer(count)));
        });
        let _end = SetOnDrop(&is_over);
        nodes[0].server.terminate();
    });
    assert!(nodes[3].is_primary());
}

#[test]
fn clients_learn_what_a_failover_has_lost() {
    let mut nodes = start_shards("gggg", &[]);
    let [mut watcher, mut cache, mut worker, mut writer] = [1, 1, 2, 2].map(|at| nodes[at].standalone());
    check(&mut watcher, "WATCH b");
    cache.hello(Protocol::Resp3);
    check(&mut cache, "CLIENT TRACKING ON\nGET b => nil");
    worker.send_line("BLPOP {b}jobs 0");
    wait_until("the worker blocks", || writer.info("clients", "blocked_clients") == "1");
    nodes[0].server.kill();
    assert_eq!(cache.reply().items(), [Reply::bulk("invalidate"), Reply::Null]);
    check(&mut watcher, "MULTI\nINCR b\nEXEC => nil\nINCR b => :1");
    wait_until("the worker learns that its result is unknown", || worker.is_closed());
}
