//! Tests of messages to other connections: Pub/Sub and client-side caching. They check the order of messages, the
//! number of writes to sockets, and slow readers.

use std::collections::HashMap;
use std::time::Duration;

use crate::support::{Client, Protocol, Reply, Server, wait_until};

/// Every subscriber gets the messages of a pipeline in order. The server sends them with few writes.
#[test]
fn messages_of_a_pipeline_are_sent_in_order_and_with_few_writes() {
    let rounds = MESSAGES / PIPELINE;
    // The worker of the publisher sends all messages of a batch to a subscriber with one write.
    assert!(count_writes("1") < 2 * rounds * (SUBSCRIBERS + 1));
    // The other worker sends them while the batch still runs. How many writes it needs depends on the machine.
    assert!(count_writes("2") < MESSAGES * SUBSCRIBERS * 3 / 4);
}

const SUBSCRIBERS: usize = 50;
const MESSAGES: usize = 640;
const PIPELINE: usize = 32;

/// Publishes all messages and checks that they arrive in order. Returns the number of writes to sockets.
fn count_writes(threads: &str) -> usize {
    let server = Server::start_with(&["--io-threads", threads]);
    let mut publisher = server.client();
    let mut subscribers: Vec<Client> = (0..SUBSCRIBERS).map(|_| server.client()).collect();
    for subscriber in &mut subscribers {
        subscriber.run("SUBSCRIBE c");
    }
    let writes = |client: &mut Client| client.info("stats", "total_writes_processed").parse::<usize>().unwrap();
    let before = writes(&mut publisher);
    for batch in 0..MESSAGES / PIPELINE {
        let numbers = batch * PIPELINE..(batch + 1) * PIPELINE;
        let lines: String = numbers.clone().map(|number| format!("PUBLISH c {number}\r\n")).collect();
        publisher.send(lines.as_bytes());
        for _ in numbers {
            assert_eq!(publisher.reply(), Reply::Integer(SUBSCRIBERS as i64));
        }
    }
    for subscriber in &mut subscribers {
        for number in 0..MESSAGES {
            let text = number.to_string();
            let expected = format!("*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n${}\r\n{text}\r\n", text.len());
            assert_eq!(subscriber.read_raw(expected.len()), expected.as_bytes());
        }
    }
    writes(&mut publisher) - before
}

#[test]
fn a_slow_subscriber_is_disconnected() {
    let server = Server::start_with(&["--client-output-buffer-limit", "pubsub", "4mb", "0", "0"]);
    let (mut publisher, mut quick, mut slow) = (server.client(), server.client(), server.client());
    quick.run("SUBSCRIBE c");
    slow.run("PSUBSCRIBE c*");
    let message = "x".repeat(1 << 20);
    let mut is_disconnected = false;
    for _ in 0..60 {
        let receivers = publisher.command(&["PUBLISH", "c", &message]).integer();
        let frame = quick.read_raw(message.len() + 36);
        assert!(frame.starts_with(b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1048576\r\nxx") && frame.ends_with(b"xx\r\n"));
        is_disconnected |= receivers == 1;
    }
    assert!(is_disconnected, "the slow subscriber is still connected");
    assert_eq!(publisher.info("stats", "client_output_buffer_limit_disconnections"), "1");
    assert_eq!(publisher.info("stats", "pubsub_patterns"), "0");
    drop(quick);
    wait_until("the channel has no subscribers", || publisher.info("stats", "pubsub_channels") == "0");
}

/// A client caches keys while another client changes them. The client must get a message for every change of a cached
/// key. So at the end, its cache must be equal to the data of the server.
#[test]
fn a_client_cache_is_up_to_date_after_all_messages() {
    const KEYS: usize = 4;
    let server = Server::start_with(&["--io-threads", "2"]);
    let (mut reader, mut writer) = (server.client(), server.client());
    reader.hello(Protocol::Resp3);
    reader.run("CLIENT TRACKING ON");
    let writing = std::thread::spawn(move || {
        for number in 0..3000 {
            writer.run(&format!("INCR k{}", number % KEYS));
        }
        writer
    });
    let mut cache: HashMap<Vec<u8>, Reply> = HashMap::new();
    // Updates the cache with a reply or message. Returns true for the reply to the GET of `key`, or to PING without a
    // key.
    let mut update_cache = |key: Option<&str>, reply: Reply| match (reply, key) {
        (Reply::Push(parts), _) => {
            let [_, Reply::Array(keys)] = &parts[..] else { panic!("{parts:?}") };
            keys.iter().for_each(|key| drop(cache.remove(key.text().as_bytes())));
            false
        }
        (value, Some(key)) => {
            cache.insert(key.into(), value);
            true
        }
        (pong, None) => pong == Reply::Status(b"PONG".to_vec()),
    };
    let mut message_count = 0;
    for number in 0.. {
        // Reads once more after the last write.
        let is_last = writing.is_finished();
        let key = format!("k{}", number % KEYS);
        reader.send_line(&format!("GET {key}"));
        while !update_cache(Some(&key), reader.reply()) {
            message_count += 1;
        }
        if is_last {
            break;
        }
    }
    let mut writer = writing.join().unwrap();
    reader.send_line("PING");
    while !update_cache(None, reader.reply()) {}
    assert!(message_count > 0 && !cache.is_empty());
    for (key, value) in cache {
        assert_eq!(writer.command(&[b"GET", &key[..]]), value);
    }
}

/// If a command causes a message for its own client, the message comes directly after the reply to this command.
#[test]
fn messages_for_the_own_client_follow_the_reply() {
    let server = Server::start();
    let mut client = server.client();
    client.hello(Protocol::Resp3);
    let lines = [
        ("SUBSCRIBE c", ">3 $9 subscribe $1 c :1"),
        ("PUBLISH c m", ":1 >3 $7 message $1 c $1 m"),
        ("MULTI", "+OK"),
        ("PUBLISH c n", "+QUEUED"),
        ("GET k", "+QUEUED"),
        ("EXEC", "*2 :1 _ >3 $7 message $1 c $1 n"),
        ("CLIENT TRACKING ON", "+OK"),
        ("GET k", "_"),
        ("SET k 1", "+OK >2 $10 invalidate *1 $1 k"),
        ("FLUSHALL", "+OK >2 $10 invalidate _"),
        ("PING", "+PONG"),
    ];
    let (requests, replies): (Vec<_>, Vec<_>) = lines.into_iter().unzip();
    client.send((requests.join("\r\n") + "\r\n").as_bytes());
    let replies = replies.join(" ").replace(' ', "\r\n") + "\r\n";
    assert_eq!(String::from_utf8(client.read_raw(replies.len())).unwrap(), replies);
    for _ in 0..100 {
        client.run("GET k");
        client.run("SET k 1");
        assert!(client.has_received(), "the message did not come together with the reply");
        assert!(matches!(client.reply(), Reply::Push(_)));
    }
}

/// The server sends messages to other clients before it sends the reply to the command that caused them. So they have
/// arrived when the client gets the reply.
#[test]
fn messages_to_other_clients_arrive_before_the_reply() {
    const ROUNDS: usize = 200;
    let server = Server::start_with(&["--io-threads", "1"]);
    let (mut reader, mut writer) = (server.client(), server.client());
    reader.hello(Protocol::Resp3);
    reader.run("CLIENT TRACKING ON");
    let mut late = 0;
    for number in 0..ROUNDS {
        writer.run("SET k v");
        assert_eq!(reader.run("GET k"), Reply::bulk("v"));
        writer.run(if number % 2 == 0 { "FLUSHALL" } else { "DEL k" });
        late += usize::from(!reader.has_received());
        assert!(matches!(reader.reply(), Reply::Push(_)));
    }
    // The operating system may deliver some of them later.
    assert!(late < ROUNDS / 20, "{late} of {ROUNDS} were late");
}

/// With one worker, commands of two connections run in the order in which they were sent, even if the worker was busy.
#[test]
fn one_worker_keeps_the_order_of_all_connections() {
    let server = Server::start_with(&["--io-threads", "1", "--enable-debug-command", "yes"]);
    let (mut subscriber, mut publisher) = (server.client(), server.client());
    // The order holds only for connections that the worker has already accepted.
    for client in [&mut subscriber, &mut publisher] {
        assert_eq!(client.run("ECHO accepted"), Reply::bulk("accepted"));
    }
    for round in 0..5 {
        subscriber.send_line("DEBUG SLEEP 0.03");
        // Waits until the worker runs this command. The next ones must arrive while it is busy.
        std::thread::sleep(Duration::from_millis(10));
        subscriber.send_line(&format!("SUBSCRIBE c{round}"));
        publisher.send_line(&format!("PUBLISH c{round} m"));
        assert_eq!(publisher.reply(), Reply::Integer(1));
        assert_eq!(subscriber.reply(), Reply::ok());
        subscriber.reply();
        subscriber.reply();
        subscriber.run("UNSUBSCRIBE");
    }
}
