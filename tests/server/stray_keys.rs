//! Keys outside their owner do not return: not after a restart, a failover or another move, and not by the tool.
//!
//! The first of two primaries owns the slot 5061 of the tag {bar}, and the second the slot 12182 of {foo}.

use std::process::Command;

use crate::atomic_moves::{RANGE, begin_move, move_slots, send_all, stored_keys, wait_for_end};
use crate::backup::restore;
use crate::cluster::move_key;
use crate::cluster_tool::{run_in, text};
use crate::support::{
    Client, DataDirectory, Node, Reply, SILENT_TIMEOUT, Server, check, free_port, start_cluster, start_cluster_with,
    wait_until, wait_within,
};

fn has_open_slot(node: &Node) -> bool {
    node.run("CLUSTER NODES").text().contains('[')
}

/// Returns the content of the files in which the node has saved keys.
fn saved_keys(node: &Node) -> Vec<u8> {
    let paths = std::fs::read_dir(node.directory.path("")).unwrap().map(|entry| entry.unwrap().path());
    let saved = paths.filter(|path| path.to_string_lossy().contains("/discarded-keys-"));
    saved.flat_map(|path| std::fs::read(path).unwrap()).collect()
}

/// Gives the second node the key `bar`, in a slot that it imports.
fn add_copy(nodes: &[Node]) {
    let script = format!("CLUSTER SETSLOT 5061 IMPORTING {}\nASKING\nSET bar deleted", nodes[0].id());
    check(&mut nodes[1].server.client(), &script);
}

fn add_stray_key(nodes: &[Node]) {
    add_copy(nodes);
    assert_eq!(nodes[1].run("CLUSTER SETSLOT 5061 STABLE"), Reply::ok());
}

/// Runs `cairn cluster` in a directory, and asserts that it succeeds.
fn tool(directory: &DataDirectory, line: &str) -> String {
    let output = run_in(&directory.path(""), &line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {}", text(&output));
    text(&output)
}

fn has_saved_copy(directory: &DataDirectory) -> bool {
    let bytes = std::fs::read(directory.path("discarded-copies.aof")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).contains("deleted")
}

/// Acts as the source of an atomic move, which sends the key `bar` and then waits.
fn begin_import(source: &Node, target: &Node) -> Client {
    let (mut link, name) = (target.server.client(), "a".repeat(40));
    check(&mut link, &format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {} NAME {name} SLOTSRANGE {RANGE}", source.id()));
    link.send_line("SET bar 1");
    link
}

/// Waits until the replica has keys of an import. It must hide them, and remove them when it takes over.
fn take_over_during_import(replica: &Node) {
    wait_within(SILENT_TIMEOUT, "the replica has hidden keys", || {
        !stored_keys(replica).is_empty() && replica.run("DBSIZE") == Reply::Integer(0)
    });
    assert_eq!(replica.run("CLUSTER FAILOVER TAKEOVER"), Reply::ok());
    wait_until("the keys are removed", || stored_keys(replica).is_empty());
    assert!(!has_open_slot(replica) && saved_keys(replica).is_empty());
}

#[test]
fn a_former_owner_removes_the_keys_of_its_old_snapshot() {
    let mut nodes = start_cluster_with("cc", 2, &["--appendonly", "no"]);
    check(&mut nodes[0].server.client(), "SET bar 1\nSET hello 1\nSAVE");
    move_slots(&nodes[0], &nodes[1]);
    wait_until("the move has left no record", || {
        assert_eq!(nodes[0].run("CLUSTER SAVECONFIG"), Reply::ok());
        !std::fs::read_to_string(nodes[0].server.path("nodes.conf")).unwrap().contains("slotMove")
    });
    nodes[0].server.kill();
    nodes[0].restart();
    wait_until("only the own key is left", || stored_keys(&nodes[0]).starts_with("db0:keys=1,"));
    check(&mut nodes[0].server.client(), r#"KEYS * => ["hello"]"#);
    assert!(!has_open_slot(&nodes[0]) && saved_keys(&nodes[0]).is_empty());
}

#[test]
fn a_target_saves_and_removes_its_old_keys_before_it_opens_a_slot() {
    let nodes = start_cluster("cc", 2);
    let import = format!("CLUSTER SETSLOT 5061 IMPORTING {}", nodes[0].id());
    // The owner answers the question of the target in the first round, and refuses it in the second.
    for (round, rule) in [(1, "+cluster|nodes"), (2, "-cluster|nodes")] {
        assert_eq!(nodes[0].run(&format!("ACL SETUSER default {rule}")), Reply::ok());
        add_stray_key(&nodes);
        check(&mut nodes[1].server.client(), &format!("{import}\nASKING\nGET bar => nil"));
        assert_eq!(String::from_utf8_lossy(&saved_keys(&nodes[1])).matches("deleted").count(), round);
    }
    let mut owner = nodes[0].server.client();
    owner.send(&saved_keys(&nodes[1]));
    assert_eq!(owner.reply(), Reply::ok());
    assert_eq!(nodes[0].run("GET bar"), Reply::bulk("deleted"));
}

#[test]
fn a_replica_of_redis_learns_from_the_source_that_its_keys_have_moved_here() {
    let nodes = start_cluster("crcc", 2);
    assert_eq!(nodes[0].run("MSET {bar}1 a {bar}2 b"), Reply::ok());
    move_key(&nodes[0], &nodes[1], "{bar}1");
    assert_eq!(nodes[3].run("CLUSTER FAILOVER"), Reply::ok());
    wait_until("the successor imports the slot", || has_open_slot(&nodes[3]));
    check(&mut nodes[3].server.client(), "ASKING\nGET {bar}1 => \"a\"");
}

#[test]
fn a_replica_of_valkey_hides_and_removes_an_unfinished_import() {
    for has_full_sync in [false, true] {
        let nodes = start_cluster_with("cvcc", 2, &["--repl-diskless-sync-delay", "0"]);
        let _link = begin_import(&nodes[0], &nodes[1]);
        let mut replica = &nodes[3];
        if has_full_sync {
            wait_until("the key has arrived", || !stored_keys(replica).is_empty());
            replica = &nodes[2];
            assert_eq!(replica.run(&format!("CLUSTER REPLICATE {}", nodes[1].id())), Reply::ok());
        }
        take_over_during_import(replica);
    }
}

#[test]
fn the_files_of_valkey_are_read_without_their_unfinished_import() {
    let nodes = start_cluster_with("cv", 2, &["--appendonly", "yes", "--appendfsync", "always"]);
    assert_eq!(nodes[0].run("SET hello 1"), Reply::ok());
    assert_eq!(begin_move(&nodes[0], &nodes[1], "866 866"), Reply::ok());
    assert_eq!(wait_for_end(&nodes[1]), "success");
    let _link = begin_import(&nodes[0], &nodes[1]);
    wait_until("the snapshot has the imported key", || {
        assert_eq!(nodes[1].run("SAVE"), Reply::ok());
        std::fs::read(nodes[1].server.path("dump.rdb")).unwrap().windows(4).any(|bytes| bytes == b"\x03bar")
    });
    for (name, has_cluster) in [("dump.rdb", "no"), ("dump.rdb", "yes"), ("appendonlydir", "yes")] {
        let (directory, bus_port) = (DataDirectory::new(), free_port().to_string());
        let copied = Command::new("cp").arg("-r").args([nodes[1].server.path(name), directory.path(name)]).status();
        assert!(copied.unwrap().success());
        let server = Server::start_on(&directory, &["--cluster-enabled", has_cluster, "--cluster-port", &bus_port]);
        check(&mut server.client(), r#"KEYS * => ["hello"]"#);
    }
    let target = Server::start();
    restore(nodes[1].server.path("dump.rdb").to_str().unwrap(), &target, &[]).expect(1, "1 key is left out");
    check(&mut target.client(), r#"KEYS * => ["hello"]"#);
}

#[test]
fn a_replica_of_redis_8_removes_an_unfinished_import_as_with_valkey() {
    let nodes = start_cluster_with("88c", 2, &["--repl-diskless-sync-delay", "0"]);
    let mut source = nodes[1].server.client();
    // The delay keeps the move running.
    check(&mut source, "CONFIG SET rdb-key-save-delay 100000 rdbcompression no");
    send_all(&mut source, (0..1000).map(|at| format!("SETRANGE {{foo}}{at} 20000 x")));
    assert!(!nodes[0].run("CLUSTER MIGRATION IMPORT 12182 12182").is_error());
    take_over_during_import(&nodes[2]);
}

#[test]
fn a_snapshot_leaves_out_an_unfinished_import() {
    let nodes = start_cluster("cc", 2);
    let _link = begin_import(&nodes[0], &nodes[1]);
    let mut target = nodes[1].server.client();
    check(&mut target, "SET foo 1");
    wait_until("the key has arrived", || stored_keys(&nodes[1]).starts_with("db0:keys=2,"));
    for command in ["SAVE", "BGSAVE"] {
        assert!(!target.run(command).is_error());
        wait_until("the file is written", || target.info("persistence", "rdb_bgsave_in_progress") == "0");
        let bytes = std::fs::read(nodes[1].server.path("dump.rdb")).unwrap();
        let has_key = |key: &[u8; 4]| bytes.windows(4).any(|part| part == key);
        assert_eq!([b"\x03foo", b"\x03bar"].map(has_key), [true, false], "{command}");
    }
    check(&mut target, "REPLCONF capa eof rdb-only 1 => +OK");
    target.send_line("SYNC");
    let bytes = target.read_until_closed();
    assert_eq!([b"\x03foo", b"\x03bar"].map(|key| bytes.windows(4).any(|part| part == key)), [true, false]);
}

/// The second node is no Cairn, and has a stray key.
fn clear_with_tool(kinds: &str) {
    let nodes = start_cluster(kinds, 2);
    let (first, target) = (nodes[0].address(), nodes[1].id());
    for line in [format!("finish-moves {first}"), format!("reshard {first} --slots 5061 --to {target}")] {
        let directory = DataDirectory::new();
        add_stray_key(&nodes);
        let found = text(&run_in(&directory.path(""), &["check", &first]));
        assert!(found.contains("has 1 key in the slots of other shards"), "{found}");
        tool(&directory, &line);
        assert!(nodes.iter().all(|node| stored_keys(node).is_empty() && !has_open_slot(node)), "{line}");
        assert!(has_saved_copy(&directory), "{line}");
    }
}

#[test]
fn the_tool_names_and_clears_the_stray_keys_of_redis() {
    clear_with_tool("cr");
}

#[test]
fn the_tool_names_and_clears_the_stray_keys_of_valkey_and_redis_8() {
    clear_with_tool("cv");
    clear_with_tool("c8");
}

/// Redis 7 also has this mark after a start from an old snapshot.
#[test]
fn finish_moves_does_not_merge_an_import_of_redis_that_the_owner_does_not_know() {
    let (nodes, directory) = (start_cluster("cr", 2), DataDirectory::new());
    add_copy(&nodes);
    tool(&directory, &format!("finish-moves {}", nodes[0].address()));
    assert!(nodes.iter().all(|node| stored_keys(node).is_empty() && !has_open_slot(node)));
    assert!(has_saved_copy(&directory));
}

#[test]
fn finish_moves_saves_no_copy_that_has_the_same_value() {
    let (nodes, directory) = (start_cluster("rc", 2), DataDirectory::new());
    let import = format!("CLUSTER SETSLOT 5061 IMPORTING {}", nodes[0].id());
    check(&mut nodes[1].server.client(), &format!("{import}\nASKING\nHSET bar b 2 a 1 => :2"));
    let export = format!("CLUSTER SETSLOT 5061 MIGRATING {}", nodes[1].id());
    check(&mut nodes[0].server.client(), &format!("HSET bar a 1 b 2 => :2\n{export}"));
    let output = tool(&directory, &format!("finish-moves {}", nodes[0].address()));
    assert!(!directory.path("discarded-copies.aof").exists(), "{output}");
    check(&mut nodes[1].server.client(), "HLEN bar => :2");
}
