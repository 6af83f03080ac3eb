//! Tests that background jobs leave `used_memory` as it was.

use super::used_bytes;
use crate::replication::wait_for_link;
use crate::support::{Client, DataDirectory, Reply, Server, check, wait_until};

/// Largest allowed change of `used_memory`. Threads and connections keep a few buffers.
const TOLERANCE_BYTES: u64 = 600 << 10;
const OPTIONS: &[&str] = &["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "16kb"];

/// Writes small keys, a large slot, and a capped list whose history is much larger than the list.
fn write_data(client: &mut Client) {
    check(client, "DEBUG POPULATE 3000 key 100 => +OK\nDEBUG POPULATE 200 {tag} 10000 => +OK");
    let value = "v".repeat(2000);
    let push = [&["RPUSH", "recent"][..], &[value.as_str(); 100]].concat();
    for _ in 0..20 {
        client.command(&push);
        check(client, "LTRIM recent -100 -1 => +OK");
    }
}

pub(super) fn wait_for_jobs(client: &mut Client) {
    let fields = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];
    wait_until("the jobs end", || fields.iter().all(|field| client.info("persistence", field) == "0"));
}

/// Waits until `used_memory` has this value again.
fn wait_for_used_bytes(client: &mut Client, expected: u64, after: &str) {
    println!("after {after}: {} bytes, expected {expected}", used_bytes(client));
    wait_until(&format!("used_memory returns after {after}"), || {
        used_bytes(client).abs_diff(expected) < TOLERANCE_BYTES
    });
}

pub(super) fn settled_bytes(client: &mut Client) -> u64 {
    wait_until("all garbage is freed", || client.info("memory", "lazyfree_pending_objects") == "0");
    used_bytes(client)
}

#[test]
fn used_memory_returns_after_each_job() {
    let server = Server::start();
    let mut client = server.client();
    write_data(&mut client);
    let with_log = settled_bytes(&mut client);
    let run = |client: &mut Client, jobs: &[&str], expected: u64| {
        for job in jobs {
            assert!(!client.run(job).is_error(), "{job}");
            wait_for_jobs(client);
            wait_for_used_bytes(client, expected, job);
        }
    };
    run(&mut client, &["SAVE", "BGSAVE", "BGREWRITEAOF", "DEBUG RELOAD"], with_log);
    check(&mut client, "CONFIG SET appendonly no => +OK");
    wait_until("the log is off", || client.info("memory", "mem_background") == "0");
    let without_log = settled_bytes(&mut client);
    run(&mut client, &["SAVE", "BGSAVE", "DEBUG RELOAD"], without_log);
    run(&mut client, &["CONFIG SET appendonly yes", "BGREWRITEAOF"], with_log);
    run(&mut client, &["CONFIG SET appendonly no"], without_log);
    check(&mut client, "FLUSHALL ASYNC => +OK");
    write_data(&mut client);
    wait_for_used_bytes(&mut client, without_log, "lazy freeing");
}

#[test]
fn used_memory_returns_after_full_syncs_and_imports() {
    let (primary, replica) = (Server::start_with(OPTIONS), Server::start_with(OPTIONS));
    let (mut writer, mut reader) = (primary.client(), replica.client());
    write_data(&mut writer);
    let mut first = None;
    // A SET leads to a rewind, and a SWAPDB to a full sync.
    for change in ["SWAPDB 8 9", "SWAPDB 8 9", "SET local 1", "SET local 1"] {
        assert_eq!(reader.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
        wait_for_link(&mut reader);
        check(&mut reader, &format!("REPLICAOF NO ONE => +OK\n{change} => +OK\nSAVE => +OK"));
        let (on_primary, on_replica) =
            *first.get_or_insert_with(|| (settled_bytes(&mut writer), settled_bytes(&mut reader)));
        wait_for_used_bytes(&mut writer, on_primary, "a sync on the primary");
        wait_for_used_bytes(&mut reader, on_replica, "a sync on the replica");
    }
    assert_eq!(writer.info("stats", "sync_full"), "3");

    // A server uses the same memory whether it imports the data or loads it from its log.
    let directory = DataDirectory::new();
    std::fs::copy(replica.path("dump.rdb"), directory.path("dump.rdb")).unwrap();
    let importer = Server::start_on(&directory, OPTIONS);
    let imported = settled_bytes(&mut importer.client());
    let restarted = importer.kill_and_restart(&directory, OPTIONS);
    wait_for_used_bytes(&mut restarted.client(), imported, "an import");
}

#[test]
fn the_table_of_a_large_slot_counts() {
    let server = Server::start();
    let mut client = server.client();
    let before = used_bytes(&mut client);
    check(&mut client, "DEBUG POPULATE 100000 {t} 1 => +OK");
    // Each key needs 32 bytes, and at least 8 bytes in the table.
    assert!(settled_bytes(&mut client) - before > 100_000 * 40);
}
