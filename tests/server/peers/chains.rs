//! Stops and kills each server in a chain of three. All must have the same data afterwards. If the server has kept its
//! position, none may need a full sync. Cairn always keeps it, Redis and Valkey only in the snapshot of a stop.

use super::{Peer, assert_copy, wait_for_copy, wait_for_rounds, while_writing, write_rounds};
use crate::support::Program::{self, Cairn, Redis, Redis8, Valkey};
use crate::support::Server;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Terminate,
    Kill,
}

fn restart(chain: &mut [Peer; 3], at: usize, stop: Stop) {
    let program = chain[at].program;
    println!("{stop:?} of server {at}, {program:?}");
    let mut full_syncs = chain.each_ref().map(Peer::full_syncs);
    full_syncs[at] = 0;
    let end = if stop == Stop::Kill { Server::kill } else { Server::terminate };
    // The snapshot of Redis and Valkey has no backlog. So their replicas must have all writes at the stop.
    let needs_quiet = program != Cairn && stop == Stop::Terminate;
    let acknowledged = while_writing(chain[0].server.client(), || {
        wait_for_rounds(&chain[0], 30);
        if !needs_quiet {
            end(&mut chain[at].server);
        }
    });
    if needs_quiet {
        wait_for_copy(&chain[0], &chain[2]);
        end(&mut chain[at].server);
    }
    if at > 0 {
        write_rounds(&chain[0], 30);
    }
    chain[at].start_again();
    let keeps_position = program == Cairn || stop == Stop::Terminate;
    assert!(!keeps_position || chain[0].rounds() >= acknowledged, "the primary has all acknowledged writes");
    write_rounds(&chain[0], 30);
    chain[1..].iter().for_each(|replica| assert_copy(&chain[0], replica));
    if keeps_position {
        assert_eq!(chain.each_ref().map(Peer::full_syncs), full_syncs);
    }
}

fn restart_each_server(programs: [Program; 3]) {
    let first = Peer::start(programs[0]);
    first.fill();
    write_rounds(&first, 10);
    let middle = Peer::start_replica(programs[1], &first);
    let last = Peer::start_replica(programs[2], &middle);
    let mut chain = [first, middle, last];
    for stop in [Stop::Terminate, Stop::Kill] {
        (0..chain.len()).for_each(|at| restart(&mut chain, at, stop));
    }
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_cairn_to_redis8() {
    restart_each_server([Cairn, Cairn, Redis8]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_redis_to_cairn() {
    restart_each_server([Cairn, Redis, Cairn]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn cairn_to_valkey_to_cairn() {
    restart_each_server([Cairn, Valkey, Cairn]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn redis_to_cairn_to_valkey() {
    restart_each_server([Redis, Cairn, Valkey]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn valkey_to_cairn_to_redis() {
    restart_each_server([Valkey, Cairn, Redis]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn redis_to_cairn_to_redis8() {
    restart_each_server([Redis, Cairn, Redis8]);
}
