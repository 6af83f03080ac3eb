//! A busy worker sends the replies of many clients with one system call, if the system has io_uring.

use cairn::base::send_ring::SendRing;

use super::endings::start_replica;
use crate::support::{Client, DataDirectory, Reply, Server, wait_until};

const CLIENTS: usize = 80;

fn batched_writes(client: &mut Client) -> usize {
    client.info("stats", "io_uring_writes_processed").parse().unwrap()
}

/// Lets the only worker find a request of each client at once.
fn send_together(server: &Server, clients: &mut [Client], request: impl Fn(usize) -> String) {
    let mut sleeper = server.client();
    sleeper.send_line("DEBUG SLEEP 0.02");
    clients.iter_mut().enumerate().for_each(|(number, client)| client.send_line(&request(number)));
    assert_eq!(sleeper.reply(), Reply::ok());
}

#[test]
fn each_client_gets_its_own_reply() {
    for (setting, has_replica) in [("yes", false), ("yes", true), ("no", false)] {
        let server = Server::start_with(&["--io-threads", "1", "--io-uring", setting]);
        let _replica = has_replica.then(|| start_replica(&server));
        let mut clients: Vec<Client> = (0..CLIENTS).map(|_| server.client()).collect();
        let (has_ring, mut round) = (setting == "yes" && SendRing::new().is_ok(), 0);
        wait_until("replies are sent in batches, if there is a ring", || {
            round += 1;
            send_together(&server, &mut clients, |number| format!("INCRBY key{number} {number}"));
            for (number, client) in clients.iter_mut().enumerate() {
                assert_eq!(client.reply(), Reply::Integer((round * number) as i64));
            }
            let count = batched_writes(&mut clients[0]);
            assert!(has_ring || count == 0);
            round >= 3 && (!has_ring || count >= CLIENTS)
        });
    }
}

#[test]
fn a_batch_loses_no_byte_if_sockets_fill_up_or_close() {
    const ROUNDS: usize = 60;
    let directory = DataDirectory::new();
    let path = directory.path("socket");
    // A Unix socket is full after about 200 KB.
    let server = Server::start_on(&directory, &["--io-threads", "1", "--unixsocket", path.to_str().unwrap()]);
    let mut clients: Vec<Client> = (0..12).map(|_| Client::connect_unix(&path).unwrap()).collect();
    let text = |number: usize, round: usize| format!("{number:03}-{round:03}.").repeat(900);
    for round in 0..ROUNDS {
        send_together(&server, &mut clients, |number| {
            format!("EVAL \"return string.rep(ARGV[1], 900)\" 0 {number:03}-{round:03}.")
        });
        if round % 20 == 0 {
            clients.pop();
        }
    }
    for (number, client) in clients.iter_mut().enumerate() {
        (0..ROUNDS).for_each(|round| assert_eq!(client.reply().text(), text(number, round)));
    }
}
