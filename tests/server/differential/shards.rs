//! Random commands through each node of three shards, while slots move.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::{Pair, QueuedCommands, SHARED_OPTIONS, any_command, are_equivalent, format_command, rounds};
use crate::atomic_moves::{begin_move, wait_for_end};
use crate::shards::start_shards;
use crate::support::{
    DataDirectory, Node, Program, Protocol, Random, Reply, Server, SetOnDrop, check, seed_from_environment, wait_until,
};

/// These differ with several shards, show which node runs them, or show an encoding, which a move can change.
const LEFT_OUT: [&str; 5] = ["SCAN", "CLIENT", "OBJECT", "DUMP", "RANDOMKEY"];

/// Moves two ranges from shard to shard. A flush makes a move fail.
fn move_slots(nodes: &[Node], count: &AtomicUsize, is_over: &AtomicBool) {
    let mut ranges = [("1000 5000", 0), ("12000 16000", 2)];
    while !is_over.load(Ordering::Relaxed) {
        for (range, owner) in &mut ranges {
            let (source, target) = (&nodes[*owner], &nodes[(*owner + 1) % 3]);
            if begin_move(source, target, range) == Reply::ok() && wait_for_end(source) == "success" {
                *owner = (*owner + 1) % 3;
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Returns false if the shards have refused the command. Then the oracle does not run it either. Returns `None` if the
/// oracle has crashed.
fn compare(pair: &mut Pair, command: &[Vec<u8>], has_watched: bool) -> Option<bool> {
    let tested = pair.tested.try_command(command).unwrap_or_else(|| panic!("{} has no reply", format_command(command)));
    let is_exec = command[0].eq_ignore_ascii_case(b"EXEC");
    let is_about = |word: &str| {
        is_exec && pair.queued.to_string().to_uppercase().contains(word)
            || command[0].eq_ignore_ascii_case(word.as_bytes())
    };
    let has_error = |text: &str| tested.is_error() && tested.error().contains(text);
    // In a transaction, no command may use all keys before one that needs several shards.
    let is_refused = has_error("CROSSSLOT") && ["KEYS", "DBSIZE", "FLUSH", "SWAPDB"].into_iter().any(is_about)
        || ["same rules", "change its connection"].into_iter().any(has_error);
    // A move of a watched key aborts the transaction.
    if is_refused || is_exec && has_watched && tested == Reply::Null {
        if is_exec {
            pair.queued.update(&[b"DISCARD".to_vec()], &pair.oracle.run("DISCARD"));
        }
        return Some(false);
    }
    let oracle = pair.oracle.try_command(command)?;
    let is_same = tested == oracle || are_equivalent(command, &tested, &oracle, &pair.queued);
    let is_unordered = command[0].to_ascii_uppercase().starts_with(b"GEO") && !tested.is_error() && !oracle.is_error();
    assert!(
        is_same || is_unordered,
        "{}: {tested:?}, not {oracle:?}; queued: {}",
        format_command(command),
        pair.queued
    );
    pair.queued.update(command, &oracle);
    Some(true)
}

#[test]
fn random_commands_have_the_replies_of_one_server_while_slots_move_needs_valkey() {
    let seed = seed_from_environment("CAIRN_DIFF_SEED");
    println!("CAIRN_DIFF_SEED={seed}");
    let (nodes, directory, mut random) =
        (start_shards("gggg", SHARED_OPTIONS), DataDirectory::new(), Random::new(seed));
    let start_oracle = || Server::start_program_on(Program::Redis8, &directory, SHARED_OPTIONS);
    let mut oracle = start_oracle();
    crate::tool::cairn(&["cluster", "keep-together", &nodes[0].address(), "--db", "1"]).expect(0, "all keys");
    crate::tool::cairn(&["cluster", "keep-together", &nodes[0].address(), "--db", "0", "--prefix", "list"])
        .expect(0, "list");
    let (move_count, is_over, mut compared) = (AtomicUsize::new(0), AtomicBool::new(false), 0);
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| move_slots(&nodes, &move_count, &is_over));
        'rounds: for round in 0..rounds(24) {
            let protocol = random.pick(&[Protocol::Resp2, Protocol::Resp3]);
            let (tested, queued) = (nodes[round % nodes.len()].standalone(), QueuedCommands::default());
            let (mut pair, mut has_watched) = (Pair { tested, oracle: oracle.client(), queued, protocol }, false);
            for client in [&mut pair.tested, &mut pair.oracle] {
                client.hello(protocol);
                check(client, &format!("FLUSHALL\nSELECT {}", round / nodes.len() % 2));
            }
            let moves_before = move_count.load(Ordering::Relaxed);
            for _ in 0..400 {
                let command = any_command(&mut random);
                has_watched |= command[0].eq_ignore_ascii_case(b"WATCH");
                if !LEFT_OUT.iter().any(|name| command[0].eq_ignore_ascii_case(name.as_bytes())) {
                    // Some commands crash the oracle. That is not an error of the tested server.
                    let Some(is_compared) = compare(&mut pair, &command, has_watched) else {
                        oracle = start_oracle();
                        continue 'rounds;
                    };
                    compared += usize::from(is_compared);
                }
            }
            compare(&mut pair, &[b"DISCARD".to_vec()], false).expect("DISCARD crashes no oracle");
            wait_until("slots have moved", || move_count.load(Ordering::Relaxed) > moves_before);
            // Cairn and the oracle can choose other encodings after a move.
            assert_eq!(pair.compare_data(Program::Valkey), None);
        }
    });
    assert!(compared > rounds(24) * 300, "{compared} commands were compared");
}
