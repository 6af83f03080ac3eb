//! Tests that background jobs need little memory for a large key or slot, and that their results are complete.

use super::jobs::wait_for_jobs;
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Reply, Server, check, wait_until};

/// Size of each large value. A job that copies one needs more than [`JOB_BYTES_MAX`].
const VALUE_BYTES: usize = 16 << 20;
const ITEM_BYTES: usize = 16 << 10;
const JOB_BYTES_MAX: u64 = 10 << 20;
/// Compression is slow in a debug build, and would make these values small.
const OPTIONS: &[&str] = &["--rdbcompression", "no", "--repl-diskless-sync-delay", "0"];

fn add_item(client: &mut Client, number: usize) {
    let item = format!("{number:ITEM_BYTES$}");
    assert!(!client.command(&["RPUSH", "{t}queue", &item]).is_error());
    check(client, &format!("LTRIM {{t}}queue -{} -1 => +OK", VALUE_BYTES / ITEM_BYTES));
    assert!(
        !client.command(&["HSET", "{t}hash", &(number % (VALUE_BYTES / ITEM_BYTES)).to_string(), &item]).is_error()
    );
}

fn fill(client: &mut Client) {
    (0..VALUE_BYTES / ITEM_BYTES * 3 / 2).for_each(|number| add_item(client, number));
    check(client, &format!("DEBUG POPULATE {} {{t}}key {ITEM_BYTES} => +OK", VALUE_BYTES / ITEM_BYTES));
    // The log of this slot is short, but its replay would not be.
    assert!(!client.run(&format!("SETRANGE bitmap {VALUE_BYTES} end")).is_error());
}

/// Writes to the large values until `is_running` returns false, and checks the memory of background jobs meanwhile.
fn write_during(client: &mut Client, job: &str, mut is_running: impl FnMut(&mut Client) -> bool) {
    let mut number = 0;
    wait_until(job, || {
        add_item(client, number);
        number += 1;
        let bytes: u64 = client.info("memory", "mem_background").parse().unwrap();
        assert!(bytes < JOB_BYTES_MAX, "{job} needs {bytes} bytes");
        !is_running(client)
    });
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn jobs_need_little_memory_for_large_slots() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, OPTIONS);
    let mut client = server.client();
    fill(&mut client);
    for (job, field) in [("BGREWRITEAOF", "aof_rewrite_in_progress"), ("BGSAVE", "rdb_bgsave_in_progress")] {
        assert!(!client.run(job).is_error());
        write_during(&mut client, job, |client| client.info("persistence", field) == "1");
    }
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "ok");
    assert_eq!(client.info("persistence", "aof_last_bgrewrite_status"), "ok");

    let replica = Server::start();
    let mut reader = replica.client();
    assert_eq!(reader.run(&format!("REPLICAOF 127.0.0.1 {}", server.port())), Reply::ok());
    write_during(&mut client, "a full sync", |_| reader.info("replication", "master_link_status") != "up");
    wait_for_link(&mut reader);
    wait_until_in_sync(&mut client, &mut reader);
    let digest = client.run("DEBUG DIGEST");
    assert_eq!(reader.run("DEBUG DIGEST"), digest);
    assert_eq!(server.kill_and_restart(&directory, OPTIONS).client().run("DEBUG DIGEST"), digest);
}

#[test]
fn a_large_slot_is_compacted_when_its_history_is_old_enough() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &["--log-retention", "3600"]);
    let mut client = server.client();
    let value = "v".repeat(100_000);
    let rewrite = |client: &mut Client| {
        (0..60).for_each(|_| assert_eq!(client.command(&["SET", "{t}key", &value]), Reply::ok()));
        client.run("INCR {t}counter");
        assert!(!client.run("BGREWRITEAOF").is_error());
        wait_for_jobs(client);
    };
    let log_bytes = |client: &mut Client| client.info("everything", "log_slot_log_bytes").parse::<u64>().unwrap();
    rewrite(&mut client);
    rewrite(&mut client);
    wait_until("the log has the whole history", || log_bytes(&mut client) > 12_000_000);
    check(&mut client, "INCR {t}counter => :3\nCONFIG SET log-retention 0 => +OK");
    // The base is from the first rewrite. The records after it stay.
    wait_until("the base replaces the older records", || log_bytes(&mut client) < 7_000_000);
    check(&mut server.kill_and_restart(&directory, &[]).client(), "GET {t}counter => \"3\"\nSTRLEN {t}key => :100000");
}

#[test]
fn large_slots_accept_writes_while_the_log_is_turned_on() {
    let directory = DataDirectory::new();
    let server = Server::start_on(&directory, &["--appendonly", "no", "--save", ""]);
    let mut client = server.client();
    fill(&mut client);
    check(&mut client, "DEBUG POPULATE 100 => +OK\nCONFIG SET appendonly yes => +OK");
    let mut round = 0;
    write_during(&mut client, "the log is on", |client| {
        // These changes must not run twice. Their slots come before and after the large slot.
        round += 1;
        client.run("MULTI");
        for key in ["{t}count".into(), format!("new:{}", round % 100)] {
            client.command(&["INCR", &key]);
        }
        client.run(&format!("APPEND key:{} x", round % 100));
        assert!(!client.run("EXEC").is_error());
        client.info("persistence", "aof_enabled") == "0" || client.info("persistence", "aof_rewrite_in_progress") == "1"
    });
    // A slot that is written to the journal as a whole is locked all that time.
    let slot_log_bytes: usize = client.info("everything", "log_slot_log_bytes").parse().unwrap();
    assert!(slot_log_bytes > 3 * VALUE_BYTES, "the slot logs have {slot_log_bytes} bytes");
    add_item(&mut client, 0);
    let digest = client.run("DEBUG DIGEST");
    let server = server.kill_and_restart(&directory, &[]);
    let mut client = server.client();
    assert_eq!(client.run("DEBUG DIGEST"), digest);
    check(&mut client, &format!("GET {{t}}count => \"{round}\""));
}
