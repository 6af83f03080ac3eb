//! Valkey and Cairn together: as nodes of one cluster, and as primary and replica of each other without a cluster. Both
//! servers have their default configuration.
//!
//! CAIRN_REPLICATION_SEED sets the seed of the random commands.

use std::time::Duration;

use crate::replication::{
    assert_same_as_redis, describe_replicated, is_replicated, wait_for_link, wait_until_in_sync, write_commands,
};
use crate::support::{
    Client, DataDirectory, Node, Random, Reply, SILENT_TIMEOUT, Server, check, run_on_owner, seed_from_environment,
    start_cluster, start_cluster_with, wait_until, wait_within,
};

const COMMANDS: usize = 1500;
/// An expiry in the far future, in Unix milliseconds.
const EXPIRY_MS: &str = "4000000000000";

/// Moves a slot with its keys, as redis-cli does.
fn move_slot(slot: i64, source: &Node, target: &Node) {
    let expect_ok = |node: &Node, line: &str| assert_eq!(node.run(line), Reply::ok(), "{line}");
    expect_ok(target, &format!("CLUSTER SETSLOT {slot} IMPORTING {}", source.id()));
    expect_ok(source, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", target.id()));
    for key in source.run(&format!("CLUSTER GETKEYSINSLOT {slot} 100")).items() {
        expect_ok(source, &format!("MIGRATE 127.0.0.1 {} {} 0 5000", target.server.port(), key.text()));
    }
    for node in [target, source] {
        expect_ok(node, &format!("CLUSTER SETSLOT {slot} NODE {}", target.id()));
    }
}

fn wait_for_same_size(nodes: &[Node], primary: usize, replica: usize) {
    wait_until("the replica has all keys", || nodes[primary].run("DBSIZE") == nodes[replica].run("DBSIZE"));
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn slots_move_and_replicas_take_over_in_a_mixed_cluster() {
    // Each primary has a replica of the other kind.
    let mut nodes = start_cluster("cvcvcv", 3);
    for at in 0..300 {
        assert!(run_on_owner(&nodes, &format!("SET key{at} value{at}")).is_some());
    }
    // "bar" has slot 5061, which the first node has.
    for line in ["SET {bar}text a", "RPUSH {bar}list 1 2 x", "HSET {bar}hash with 1 without 2"] {
        assert!(!nodes[0].run(line).is_error(), "{line}");
    }
    nodes[0].run(&format!("HPEXPIREAT {{bar}}hash {EXPIRY_MS} FIELDS 1 with"));
    let has_all_values = |node: &Node| {
        let mut client = node.server.client();
        client.run("READONLY");
        // A replica learns a little later that its primary has the slot.
        client.wait_for("GET {bar}text", &Reply::bulk("a"));
        check(
            &mut client,
            &format!(
                r#"
                LRANGE {{bar}}list 0 -1 => ["1" "2" "x"]
                HPEXPIRETIME {{bar}}hash FIELDS 2 with without => [:{EXPIRY_MS} :-1]
                "#
            ),
        );
    };
    for (source, target) in [(0, 1), (1, 0)] {
        move_slot(5061, &nodes[source], &nodes[target]);
        has_all_values(&nodes[target]);
        wait_for_same_size(&nodes, target, target + 3);
        has_all_values(&nodes[target + 3]);
    }
    // Valkey replaces Cairn, then Cairn replaces Valkey.
    for (primary, replica) in [(0, 3), (1, 4)] {
        wait_for_same_size(&nodes, primary, replica);
        assert_eq!(nodes[replica].run("CLUSTER FAILOVER"), Reply::ok());
        wait_until("the replica is the primary", || nodes[replica].is_primary() && !nodes[primary].is_primary());
    }
    // A primary with Valkey hands over when it is stopped, if the operator wants that.
    wait_until("the replica is linked", || nodes[0].run("INFO replication").text().contains("master_link_status:up"));
    nodes[3].server.client().send_line("SHUTDOWN FAILOVER");
    nodes[3].server.wait_exit();
    wait_until("Cairn replaces Valkey", || nodes[0].is_primary());
    nodes.remove(3);
    for at in 0..300 {
        wait_until("the key is served", || {
            run_on_owner(&nodes, &format!("GET key{at}")) == Some(Reply::bulk(&format!("value{at}")))
        });
    }
    // "foo" is in the last third of the slots, which a Cairn node has. Its replica is a Valkey node.
    // Such a replica is never current, so it waits for the node timeout.
    nodes.iter().for_each(|node| assert_eq!(node.run("CONFIG SET cluster-node-timeout 3000"), Reply::ok()));
    nodes[2].server.kill();
    nodes.remove(2);
    wait_within(SILENT_TIMEOUT, "Valkey replaces the killed Cairn node", || {
        run_on_owner(&nodes, "SET foo again").is_some()
    });
}

/// Waits until published messages reach all nodes. Valkey closes a new link to another node if a published message is
/// the first one on it, and the message is lost.
fn wait_for_links(nodes: &[Node]) {
    for sender in nodes {
        for receiver in nodes {
            let mut subscriber = receiver.server.client();
            subscriber.run("SUBSCRIBE links");
            wait_until("a published message arrives", || {
                sender.run("PUBLISH links ready");
                subscriber.reply_within(Duration::from_secs(1)).is_some()
            });
        }
    }
}

#[test]
fn published_messages_reach_all_kinds_of_nodes() {
    let nodes = start_cluster("cvvc", 2);
    wait_for_links(&nodes);
    let subscribe = |node: &Node, line: &str| {
        let mut client = node.server.client();
        client.run(line);
        client
    };
    let mut subscribers: Vec<Client> = nodes.iter().map(|node| subscribe(node, "SUBSCRIBE news")).collect();
    // "bar" has slot 5061, which the first shard has.
    let shard = [&nodes[0], &nodes[2]];
    let mut shard_subscribers = shard.map(|node| subscribe(node, "SSUBSCRIBE bar"));
    for (at, node) in nodes.iter().enumerate() {
        node.run(&format!("PUBLISH news from-{at}"));
        for subscriber in &mut subscribers {
            assert_eq!(subscriber.reply().items()[2], Reply::bulk(&format!("from-{at}")));
        }
    }
    for (at, node) in shard.iter().enumerate() {
        node.run(&format!("SPUBLISH bar from-{at}"));
        for subscriber in &mut shard_subscribers {
            assert_eq!(subscriber.reply().items()[2], Reply::bulk(&format!("from-{at}")));
        }
    }
}

/// Returns true for numbers that Valkey 9.1 handles differently: it refuses hexadecimal scores, and LSET with the lowest
/// index changes the first element.
fn differs_in_valkey(word: &[u8]) -> bool {
    word.windows(2).any(|pair| pair == b"0x") || word == i64::MIN.to_string().as_bytes()
}

/// Writes values of all types to a primary, makes the other server its replica, and continues to write. Then the two
/// servers must have the same data.
fn test_replication(is_cairn_primary: bool) {
    let arguments = ["--enable-debug-command", "yes"];
    let cairn = &Server::start_with(&arguments);
    let valkey = &Server::start_valkey_on(&DataDirectory::new(), &arguments);
    let seed = seed_from_environment("CAIRN_REPLICATION_SEED");
    println!("CAIRN_REPLICATION_SEED={seed}");
    let (primary, replica) = if is_cairn_primary { (cairn, valkey) } else { (valkey, cairn) };
    let (mut writer, mut reader) = (primary.client(), replica.client());
    let mut write = |round: u64| {
        write_commands(&mut writer, &mut Random::new(seed + round), COMMANDS, |command| {
            is_replicated(command) && !command.iter().any(|word| differs_in_valkey(word))
        });
        for line in [
            format!("ZADD scores{round} 1e9 a 0.1 b -inf c 1200 d 0 e 1.5e300 f"),
            format!("HSET small{round} one 1 two 2"),
            format!("HPEXPIREAT small{round} {EXPIRY_MS} FIELDS 1 one"),
            format!("COPY small{round} copied{round}"),
            format!("HSETEX set-with-expiry{round} PXAT {EXPIRY_MS} FIELDS 2 one 1 two 2"),
            format!("HPERSIST set-with-expiry{round} FIELDS 1 two"),
        ] {
            assert!(!writer.run(&line).is_error(), "{line}");
        }
        let payload = writer.run(&format!("DUMP small{round}")).bytes().to_vec();
        let restored = format!("restored{round}").into_bytes();
        assert_eq!(writer.command(&[b"RESTORE".to_vec(), restored, b"0".to_vec(), payload]), Reply::ok());
        if is_cairn_primary {
            // Like Redis, Cairn accepts a payload of version 0. Valkey refuses it.
            let payload = b"\0\x80\0\0\0\x02hi\0\0\xd0RtL\x8b\xce\xb7\xd2";
            assert_eq!(writer.command(&[&b"RESTORE"[..], b"version-0", b"0", payload, b"REPLACE"]), Reply::ok());
        }
    };
    let check_hashes = |reader: &mut Client, round: u64| {
        for name in ["small", "copied", "restored", "set-with-expiry"] {
            check(reader, &format!("HPEXPIRETIME {name}{round} FIELDS 2 one two => [:{EXPIRY_MS} :-1]"));
        }
    };
    // The replica gets these values with the full sync.
    write(1);
    assert_eq!(reader.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
    wait_for_link(&mut reader);
    check_hashes(&mut reader, 1);
    // It gets these values with the replication stream.
    write(2);
    wait_until_in_sync(&mut primary.client(), &mut reader);
    check_hashes(&mut reader, 2);
    assert_same_as_redis(&mut cairn.client(), valkey, describe_replicated);
    for key in writer.run("KEYS *").items() {
        // The comparison above has updated the cached count of HyperLogLogs, but only in Cairn.
        let value = writer.command(&[&b"GET"[..], key.bytes()].map(Vec::from));
        // For a few scores, Valkey uses more digits than necessary.
        let kind = writer.command(&[&b"TYPE"[..], key.bytes()].map(Vec::from));
        let has_random_scores = kind.bytes() == b"zset" && !key.bytes().starts_with(b"scores");
        if has_random_scores || matches!(value, Reply::Bulk(bytes) if bytes.starts_with(b"HYLL")) {
            continue;
        }
        let command = [b"DEBUG", &b"DIGEST-VALUE"[..], key.bytes()].map(Vec::from);
        assert_eq!(writer.command(&command), reader.command(&command), "{key:?}");
    }
    let failed = replica
        .log()
        .lines()
        .find(|line| line.contains("CRITICAL") || line.contains("cannot be run"))
        .map(str::to_owned);
    assert_eq!(failed, None, "a replicated command failed on the replica");
}

#[test]
fn valkey_replicates_cairn() {
    test_replication(true);
}

#[test]
fn cairn_replicates_valkey() {
    test_replication(false);
}

#[test]
fn a_full_sync_from_valkey_has_the_open_slots() {
    let nodes = start_cluster_with("vcc", 2, &["--repl-diskless-sync-delay", "0"]);
    let (source, target, replica) = (&nodes[0], &nodes[1], &nodes[2]);
    assert_eq!(source.run("MSET {bar}moved 1 {bar}left 2"), Reply::ok());
    crate::cluster::move_key(source, target, "{bar}moved");
    // In another shard, the replica forgets the open slot.
    for primary in [target, source] {
        assert_eq!(replica.run(&format!("CLUSTER REPLICATE {}", primary.id())), Reply::ok());
        wait_until("the replica has synced", || replica.run("KEYS *") == primary.run("KEYS *"));
    }
    let mut reader = replica.server.client();
    wait_for_link(&mut reader);
    assert_eq!(reader.run("READONLY"), Reply::ok());
    assert_eq!(reader.run("GET {bar}moved").error(), format!("ASK 5061 {}", target.address()));
}
