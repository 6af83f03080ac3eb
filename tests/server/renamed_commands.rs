//! Writes whose commands have another name through `rename-command`.

use crate::atomic_moves::move_slots;
use crate::differential::{any_command, newer_command, redis_8_data_command};
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{DataDirectory, Random, Server, check, seed_from_environment, start_cluster_with, wait_until};

fn rename_options(names: &[String]) -> Vec<String> {
    names.iter().flat_map(|name| ["--rename-command".into(), name.clone(), format!("my-{name}")]).collect()
}

#[test]
fn the_log_can_be_read_without_the_renames() {
    let writes = Server::start().client().run("ACL CAT write");
    let mut names: Vec<String> = writes.items().iter().map(|name| name.text().split('|').take(1).collect()).collect();
    names.sort();
    names.dedup();
    let (directory, options) = (DataDirectory::new(), rename_options(&names));
    // Random offsets must not create huge values.
    let options: Vec<&str> = options.iter().map(String::as_str).chain(["--proto-max-bulk-len", "1mb"]).collect();
    let server = Server::start_on(&directory, &options);
    let seed = seed_from_environment("CAIRN_DIFF_SEED");
    println!("CAIRN_DIFF_SEED={seed}");
    let (mut client, mut random) = (server.client(), Random::new(seed));
    for next in [any_command, any_command, newer_command, redis_8_data_command].iter().cycle().take(6000) {
        let mut command = next(&mut random);
        let name = String::from_utf8_lossy(&command[0]).to_lowercase();
        if names.contains(&name) && !["migrate", "pfdebug"].contains(&name.as_str()) {
            command[0] = format!("my-{name}").into_bytes();
            // In a transaction, no command blocks.
            client.run("MULTI");
            client.command(&command);
            client.run("EXEC");
        }
    }
    check(&mut client, "my-mset first 1 second 2\nmy-xadd capped MAXLEN ~ 5 * f v");
    let payload = client.run("DUMP first");
    assert!(!client.command(&[&b"my-restore"[..], b"third", b"9000000", payload.bytes()]).is_error());
    let server = server.kill_and_restart(&directory, &[]);
    check(&mut server.client(), "EXISTS first second third capped => :4");
    assert!(!server.log().contains("cannot be run"), "{}", server.log());
}

#[test]
fn replicas_get_the_new_names() {
    let options = rename_options(&["set", "del", "xadd", "lpop"].map(String::from));
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let directory = DataDirectory::new();
    let primary = Server::start_with(&options);
    let replicas = [Server::start_redis(&options), Server::start_on(&directory, &options)];
    let mut client = primary.client();
    for replica in &replicas {
        check(&mut replica.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
        wait_for_link(&mut replica.client());
    }
    check(&mut client, "my-set a 1\nmy-set b 1\nmy-set c 1 EX 1000\nmy-del a b\nmy-xadd s MAXLEN ~ 5 * f v");
    check(&mut client, "RPUSH l x\nLMOVE l m LEFT LEFT");
    for replica in &replicas {
        wait_until_in_sync(&mut client, &mut replica.client());
        check(&mut replica.client(), "EXISTS c s m => :3\nDBSIZE => :3");
    }
    let [_, replica] = replicas;
    // As in Redis, an expiry reaches the replica as DEL.
    check(&mut client, "PEXPIRE m 50");
    wait_until("the key expires on the replica", || replica.client().run("DBSIZE").integer() == 2);
    assert!(client.run("DEL c").is_error());
    check(&mut replica.kill_and_restart(&directory, &[]).client(), "EXISTS c s => :2");
}

#[test]
fn slots_move_between_nodes_with_renamed_commands() {
    let options = rename_options(&["set", "restore", "hset"].map(String::from));
    let nodes = start_cluster_with("cc", 2, &options.iter().map(String::as_str).collect::<Vec<_>>());
    check(&mut nodes[0].server.client(), "my-set bar 1\nmy-hset {bar}hash f v");
    move_slots(&nodes[0], &nodes[1]);
    check(&mut nodes[1].server.client(), "EXISTS bar {bar}hash => :2");
}
