//! Tests that what one client causes reaches another client in the same order.

use super::endings::wait_for_clients;
use crate::support::{Client, Protocol, Reply, Server, check, wait_until};

/// Returns the last text of each of the next replies and messages.
fn receive(client: &mut Client, count: usize) -> String {
    fn last_text(reply: &Reply) -> &str {
        match reply {
            Reply::Array(items) | Reply::Push(items) => last_text(items.last().unwrap()),
            Reply::Map(pairs) => last_text(&pairs.last().unwrap().1),
            other => other.text(),
        }
    }
    (0..count).map(|_| last_text(&client.reply()).to_owned()).collect::<Vec<_>>().join(" ")
}

fn tracking_client(server: &Server, options: &str) -> Client {
    let mut client = server.client();
    client.hello(Protocol::Resp3);
    check(&mut client, &format!("CLIENT TRACKING ON {options}"));
    client
}

#[test]
fn messages_and_jobs_arrive_in_the_order_of_their_causes() {
    let server = Server::start_with(&["--notify-keyspace-events", "K$"]);
    let mut control = server.client();
    let script = "EVAL \"redis.call('SET','p1',1) redis.call('PUBLISH','news','one') redis.call('SET','p2',1) \
                  redis.call('RPUSH','jobs','job')\" 0\r\n";
    let commands = "SET p1 1\r\nPUBLISH news one\r\nSET p2 1\r\nRPUSH jobs job\r\n";
    for options in ["", "BCAST PREFIX p"] {
        let mut consumer = tracking_client(&server, options);
        check(&mut consumer, "SUBSCRIBE news\nSUBSCRIBE __keyspace@0__:p2");
        for requests in [commands, &format!("MULTI\r\n{commands}EXEC\r\n"), script] {
            check(&mut consumer, "MGET p1 p2");
            consumer.send_line("BLPOP jobs 0");
            wait_for_clients(&mut control, "blocked_clients", 1);
            let mut producer = server.client();
            producer.send(format!("{requests}PUBLISH news two\r\n").as_bytes());
            assert_eq!(receive(&mut consumer, 6), "p1 one p2 set job two", "{options}: {requests}");
        }
    }
}

#[test]
fn the_changes_of_a_blocked_command_follow_its_reply() {
    let server = Server::start();
    let (mut consumer, mut producer) = (tracking_client(&server, ""), server.client());
    check(&mut consumer, "LLEN taken\nGET price");
    consumer.send_line("BLMOVE jobs taken LEFT LEFT 0");
    wait_for_clients(&mut producer, "blocked_clients", 1);
    producer.send(b"SET price 1\r\nRPUSH jobs job\r\n");
    assert_eq!(receive(&mut consumer, 3), "price job taken");
}

#[test]
fn a_read_that_was_blocked_is_tracked() {
    let server = Server::start();
    let (mut reader, mut writer) = (tracking_client(&server, ""), server.client());
    reader.send_line("XREAD BLOCK 0 STREAMS events 0");
    wait_for_clients(&mut writer, "blocked_clients", 1);
    check(&mut writer, "XADD events * field first\nXADD events * field second");
    assert_eq!(receive(&mut reader, 3), "events first events");
}

#[test]
fn a_read_sees_a_write_only_after_the_invalidations_of_earlier_writes() {
    let server = Server::start_with(&["--io-threads", "2"]);
    let (mut producer, mut consumer) = (server.client(), tracking_client(&server, "BCAST PREFIX p"));
    producer.send(b"SET price 1\r\nRPUSH jobs job\r\nDEBUG SLEEP 0.1\r\n");
    let mut first = Reply::Null;
    wait_until("the consumer gets something", || {
        first = consumer.run("LPOP jobs");
        first != Reply::Null
    });
    assert!(matches!(first, Reply::Push(_)), "{first:?}");
}
