//! Three Sentinels watch a primary with two replicas, all of them Cairn. No failover may need a full sync.

use std::fs;
use std::time::Duration;

use super::{Peer, assert_copy, wait_for_rounds, while_writing, write_rounds};
use crate::discarded_writes::discarded_files;
use crate::support::{DataDirectory, Program, Reply, Server, free_port, wait_within};

/// A Sentinel asks for INFO every 10 seconds. After a delay on a busy machine, it does nothing for 30 seconds.
const SENTINEL_TIMEOUT: Duration = Duration::from_secs(120);

fn start_sentinel(program: Program, primary: &Peer) -> Server {
    let directory = DataDirectory::new();
    let file = directory.path("sentinel.conf");
    let text = format!(
        "sentinel monitor shard 127.0.0.1 {} 2\nsentinel down-after-milliseconds shard 3000\n\
         sentinel failover-timeout shard 15000\n",
        primary.server.port()
    );
    fs::write(&file, text).expect("write the configuration");
    Server::start_at(free_port(), program, &directory, &file, &["--sentinel"])
}

/// Waits until all Sentinels know each other, and all servers follow the primary that they name. Returns its index.
fn wait_for_agreement(sentinels: &[Server], servers: &[Peer]) -> usize {
    let mut primary = None;
    wait_within(SENTINEL_TIMEOUT, "the Sentinels agree with the servers", || {
        primary = servers.iter().position(is_primary);
        primary.is_some_and(|at| sentinels.iter().all(|sentinel| sees_whole_shard(sentinel, &servers[at])))
    });
    primary.expect("a primary")
}

fn is_primary(peer: &Peer) -> bool {
    // A Sentinel closes the connections of clients when it changes a role.
    peer.server.client().try_command(&["ROLE"]).is_some_and(|role| role.items()[0] == Reply::bulk("master"))
}

fn sees_whole_shard(sentinel: &Server, primary: &Peer) -> bool {
    let (mut client, port) = (sentinel.client(), primary.server.port().to_string());
    let has =
        |item: &Reply, fields: [(&str, &str); 3]| fields.iter().all(|(name, text)| item.field(name).text() == *text);
    let is_linked =
        |replica: &Reply| has(replica, [("flags", "slave"), ("master-port", &port), ("master-link-status", "ok")]);
    let (shard, replicas) = (client.run("SENTINEL MASTER shard"), client.run("SENTINEL REPLICAS shard"));
    has(&shard, [("flags", "master"), ("port", &port), ("num-other-sentinels", "2")])
        && replicas.items().iter().filter(|replica| is_linked(replica)).count() == 2
}

/// Waits until all Sentinels name another primary than this port.
fn wait_for_failover(sentinels: &[Server], old_port: u16) {
    let port = |sentinel: &Server| sentinel.client().run("SENTINEL MASTER shard").field("port").text().to_owned();
    wait_within(SENTINEL_TIMEOUT, "the Sentinels name a new primary", || {
        sentinels.iter().all(|sentinel| port(sentinel) != old_port.to_string())
    });
}

/// Asserts that all servers have the data of the primary, and that they have sent these numbers of full syncs.
fn assert_healed(servers: &[Peer; 3], primary: usize, full_syncs: [u64; 3]) {
    write_rounds(&servers[primary], 10);
    (0..servers.len()).filter(|at| *at != primary).for_each(|at| assert_copy(&servers[primary], &servers[at]));
    assert_eq!(servers.each_ref().map(Peer::full_syncs), full_syncs);
}

fn fail_over_twice(program: Program) {
    let first = Peer::start(Program::Cairn);
    first.fill();
    let [second, third] = [(); 2].map(|()| Peer::start_replica(Program::Cairn, &first));
    let mut servers = [first, second, third];
    let sentinels = [(); 3].map(|()| start_sentinel(program, &servers[0]));
    assert_eq!(wait_for_agreement(&sentinels, &servers), 0);

    // The killed primary returns as a primary, and accepts a write before the Sentinels make it a replica.
    let acknowledged = while_writing(servers[0].server.client(), || {
        wait_for_rounds(&servers[0], 100);
        servers[0].server.kill();
    });
    wait_for_failover(&sentinels, servers[0].server.port());
    servers[0].start_again();
    servers[0].check("SET lost value");
    let promoted = wait_for_agreement(&sentinels, &servers);
    assert_ne!(promoted, 0);
    assert!(servers[promoted].rounds() >= acknowledged, "the new primary has all acknowledged writes");
    assert_healed(&servers, promoted, [0; 3]);
    servers[0].check("GET lost => nil");
    assert_eq!(discarded_files(&servers[0].server).len(), 1);

    // In a forced failover, the old primary keeps running and accepts writes.
    while_writing(servers[promoted].server.client(), || {
        assert_eq!(sentinels[0].client().run("SENTINEL FAILOVER shard"), Reply::ok());
        wait_for_failover(&sentinels, servers[promoted].server.port());
    });
    let primary = wait_for_agreement(&sentinels, &servers);
    assert_ne!(primary, promoted);
    assert_healed(&servers, primary, [0; 3]);

    // The Sentinels have stored the roles with CONFIG REWRITE.
    servers[promoted].server.kill();
    servers[promoted].start_again();
    assert_eq!(servers[promoted].info("master_port"), servers[primary].server.port().to_string());
    assert_healed(&servers, primary, [0; 3]);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn sentinels_of_redis_replace_a_primary() {
    fail_over_twice(Program::Redis);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn sentinels_of_redis8_replace_a_primary() {
    fail_over_twice(Program::Redis8);
}

#[test]
#[ignore = "`make replication-peers` runs it"]
fn sentinels_of_valkey_replace_a_primary() {
    fail_over_twice(Program::Valkey);
}
