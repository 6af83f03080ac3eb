//! Rules keep keys together.

use super::start_shards;
use crate::atomic_moves::{begin_move, send_all, wait_for_end, write_values_of_all_types};
use crate::backup::{backup, restore};
use crate::groups::{start_group, wait_for_replicas};
use crate::support::{Node, Reply, check, wait_until};
use crate::tool::{Directory, ToolOutput, cairn};

pub(super) fn keep_together(node: &Node, options: &[&str]) -> ToolOutput {
    cairn(&[&["cluster", "keep-together", &node.address()], options].concat())
}

fn digest(node: &Node) -> Reply {
    node.run("DEBUG DIGEST")
}

#[test]
fn a_rule_moves_existing_keys_and_survives_restarts_and_full_syncs() {
    let mut nodes = start_group("ggw", &[]);
    let (mut client, mut worker, mut watcher) = (nodes[0].standalone(), nodes[1].standalone(), nodes[0].standalone());
    write_values_of_all_types(&mut client);
    send_all(&mut client, (0..300).map(|at| format!("SET job:{at} {at} PXAT 4000000000000")));
    worker.send_line("BLPOP job:queue 0");
    check(&mut watcher, "WATCH job:1");
    wait_until("the worker blocks", || client.info("clients", "blocked_clients") == "1");
    let before = digest(&nodes[0]);
    keep_together(&nodes[0], &["--db", "0", "--prefix", "job:"]).expect(0, "begin with \"job:\"");
    keep_together(&nodes[0], &["--db", "0"]).expect(2, "Another rule");
    keep_together(&nodes[1], &["--db", "0", "--prefix", "{bar}"]).expect(0, "Slot ");
    assert_eq!(digest(&nodes[0]), before);
    check(&mut client, "INCR job:1 => :2\nRPUSH job:queue one\nMOVE job:2 1 => :1\nCOPY job:3 job:3 DB 1 => :1");
    check(
        &mut client,
        "RENAME job:4 other\nSWAPDB 0 1 => contains \"same rules\"\nSWAPDB 1 2\nKEYS job:29? => [_ _ _ _ _ _ _ _ _ _]",
    );
    check(&mut watcher, "MULTI\nPING\nEXEC => nil");
    assert_eq!(worker.reply().items()[1], Reply::bulk("one"));
    let slot = nodes[0].run("CLUSTER KEYSLOT job:1").integer();
    assert_eq!(nodes[0].run(&format!("CLUSTER COUNTKEYSINSLOT {slot}")), Reply::Integer(298));
    nodes.insert(2, Node::start('g', &["--cluster-node-timeout", "3000"]));
    cairn(&["cluster", "add", &nodes[2].address(), &nodes[0].address()]).expect(0, "is part of the cluster");
    wait_for_replicas(&nodes[..3]);
    cairn(&["cluster", "check", &nodes[0].address()]).expect(0, "all 16384 slots are served");
    let wanted = digest(&nodes[0]);
    check(&mut nodes[1].server.client(), "DEBUG RELOAD");
    nodes.iter_mut().for_each(|node| node.server.kill());
    nodes.iter_mut().for_each(Node::restart);
    wait_until("the group serves", || nodes.iter().all(Node::is_ok));
    wait_for_replicas(&nodes[..3]);
    for node in &nodes[..3] {
        assert_eq!(digest(node), wanted);
        check(&mut node.server.client(), "READONLY\nGET job:1 => \"2\"\nSELECT 2\nGET job:2 => \"2\"");
    }
    keep_together(&nodes[0], &["--db", "0", "--prefix", "job:", "--remove"]).expect(0, "No rule");
    check(&mut nodes[2].standalone(), "GET job:1 => \"2\"\nPEXPIRETIME job:5 => :4000000000000");
    assert_eq!(nodes[0].run("CLUSTER RULES").items().len(), 1);
}

#[test]
fn the_keys_of_a_rule_stay_together_through_a_move_and_a_restore() {
    let (nodes, directory) = (start_shards("ggg", &[]), Directory::new());
    let mut client = nodes[0].standalone();
    check(&mut client, "MSET a 1 b 2 c 3");
    keep_together(&nodes[0], &["--db", "1"]).expect(0, "all keys of database 1");
    let use_together = |node: &Node| {
        let script = "EVAL \"return redis.call('mget', 'a', 'b')\" 0 => [\"1\" \"2\"]";
        check(
            &mut node.standalone(),
            &format!("SELECT 1\nRENAME a c\nRENAME c a\n{script}\nMULTI\nDBSIZE\nEXEC => [:3]"),
        );
    };
    check(&mut client, "SELECT 1\nMSET a 1 b 2");
    send_all(&mut client, (0..30_000).map(|at| format!("RPUSH large element-{at:040}")));
    nodes.iter().for_each(use_together);
    let slot = nodes[0].run("CLUSTER RULES").items()[0].items()[2].integer();
    let owner = slot as usize * 3 / 16_384;
    assert_eq!(begin_move(&nodes[owner], &nodes[(owner + 1) % 3], &format!("{slot} {slot}")), Reply::ok());
    assert_eq!(wait_for_end(&nodes[owner]), "success");
    nodes.iter().for_each(use_together);
    keep_together(&nodes[0], &["--db", "2", "--prefix", "job:"]).expect(0, "job:");
    check(&mut client, "SELECT 2\nEVAL \"return redis.call('scan', 0, 'match', 'job:*')\" 0 => [\"0\" []]");
    check(&mut client, "MULTI\nKEYS job:1*\nEXEC => [[]]");
    backup(&directory.text("backup"), &nodes[0].server, &[]).expect(0, "6 keys");
    let others = start_shards("ggg", &[]);
    restore(&directory.text("backup"), &others[0].server, &[]).expect(0, "Restored 6 keys");
    others.iter().for_each(use_together);
    check(&mut others[1].standalone(), "MGET a b c => [\"1\" \"2\" \"3\"]\nSELECT 1\nLLEN large => :30000");
    check(&mut others[2].server.client(), "CLUSTER ADDRULE 2 x 0");
    cairn(&["cluster", "check", &others[0].address()]).expect(2, "--db 2 --prefix 'x'");
}

#[test]
fn a_rule_gathers_the_keys_of_several_shards_while_clients_write() {
    let nodes = start_shards("gggg", &[]);
    let mut client = nodes[3].standalone();
    send_all(&mut client, (0..2000).flat_map(|at| [format!("RPUSH job:{at} {at}"), format!("SET other:{at} {at}")]));
    check(&mut client, "EXPIRE job:7 5000 => :1");
    let writer =
        std::thread::spawn(move || (2..1000).for_each(|at| check(&mut client, &format!("RPUSH job:{at} x => :2"))));
    keep_together(&nodes[0], &["--db", "0", "--prefix", "job:"]).expect(0, "job:");
    writer.join().unwrap();
    let slot = nodes[0].run("CLUSTER RULES").items()[0].items()[2].integer();
    assert_eq!(nodes[slot as usize * 3 / 16_384].run(&format!("CLUSTER COUNTKEYSINSLOT {slot}")), Reply::Integer(2000));
    check(
        &mut nodes[1].standalone(),
        "DBSIZE => :4000\nTTL job:7 => :4000..5000\nLRANGE job:999 0 -1 => [\"999\" \"x\"]",
    );
    keep_together(&nodes[0], &["--db", "0"]).expect(2, "overlaps");
    check(&mut nodes[1].standalone(), "DBSIZE => :4000");
}
