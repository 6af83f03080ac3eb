//! Tests of full syncs: slot copies, the values of `repl-diskless-load`, crashes, slow replicas, large keys, and
//! servers without a writable directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::{follow, sync_counts};
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{Client, DataDirectory, Reply, Server, check, server_binary, wait_until};

/// With this delay for each key, a full sync of [`SLOW_KEYS`] lasts until the test ends it.
const SLOW: &str = "CONFIG SET rdb-key-save-delay 20000 => +OK";
const FAST: &str = "CONFIG SET rdb-key-save-delay 0 => +OK";
const SLOW_KEYS: &str = "DEBUG POPULATE 5000 new => +OK";

fn assert_equal(primary: &mut Client, replica: &mut Client) {
    wait_for_link(replica);
    wait_until_in_sync(primary, replica);
    assert_eq!(replica.run("DEBUG DIGEST"), primary.run("DEBUG DIGEST"));
}

/// Waits until the replica has received some keys.
fn wait_for_transfer(replica: &mut Client) {
    wait_until("the transfer runs", || {
        let info = replica.run("INFO replication");
        let bytes =
            info.text().lines().find_map(|line| line.strip_prefix("master_sync_read_bytes:")?.parse::<u64>().ok());
        bytes > Some(2500)
    });
}

/// Returns a client that asks for a slot copy, and does not read it.
fn stalled_replica(primary: &Server) -> Client {
    let mut stalled = primary.client();
    check(&mut stalled, "REPLCONF capa eof capa cairn-slot-copy => +OK");
    stalled.send_line("PSYNC ? -1");
    wait_until("the copy has begun", || primary.client().run("INFO replication").text().contains("send_bulk"));
    stalled
}

#[test]
fn a_slot_copy_starts_at_once_and_is_the_new_log() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "3600"]);
    let directory = DataDirectory::new();
    let replica = Server::start_on(&directory, &[]);
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, "DEBUG POPULATE 3000 => +OK\nSELECT 3 => +OK\nHSET h f v => :1\nSET t v EX 1000 => +OK");
    follow(&mut reader, &primary);
    assert_equal(&mut writer, &mut reader);
    assert!(replica.log().contains("The slot copy of the primary is loaded: 3002 keys"), "{}", replica.log());
    check(&mut writer, "HSET h g w => :1");
    assert_equal(&mut writer, &mut reader);
    replica.kill_and_restart(&directory, &[]);
}

#[test]
fn a_full_sync_does_not_wait_for_the_work_on_the_log() {
    let (primary, replica) = (Server::start_with(&["--rdb-key-save-delay", "1000000000"]), Server::start());
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, r#"BGREWRITEAOF => contains "rewriting started""#);
    follow(&mut reader, &primary);
    wait_for_link(&mut reader);
    assert!(writer.run("INFO persistence").text().contains("aof_rewrite_in_progress:1"));
}

#[test]
fn a_kill_of_either_side_leaves_the_old_data_set_and_its_position() {
    let first = Server::start();
    check(&mut first.client(), "DEBUG POPULATE 100 old => +OK");
    for mode in ["disabled", "swapdb"] {
        let (directory, options) = (DataDirectory::new(), ["--repl-diskless-load", mode]);
        let (mut second, mut replica) = (Server::start(), Server::start_on(&directory, &options));
        check(&mut second.client(), &format!("{SLOW_KEYS}\n{SLOW}"));
        let mut reader = replica.client();
        follow(&mut reader, &first);
        assert_equal(&mut first.client(), &mut reader);
        let (full_syncs, _) = sync_counts(&mut first.client());

        follow(&mut reader, &second);
        wait_for_transfer(&mut reader);
        replica.kill();
        let port = second.port().to_string();
        let mut replica = Server::spawn_on(&directory, &[&options[..], &["--replicaof", "127.0.0.1", &port]].concat());
        wait_until("the replica listens", || replica.try_client().is_some());
        let mut reader = replica.client();
        wait_for_transfer(&mut reader);
        second.kill();
        wait_until("the full sync has failed", || reader.info("replication", "master_sync_in_progress") == "0");
        check(&mut reader, "DBSIZE => :100");
        assert!(!directory.path("cairn-log.building").exists());
        follow(&mut reader, &first);
        assert_equal(&mut first.client(), &mut reader);
        assert_eq!(sync_counts(&mut first.client()).0, full_syncs, "{mode}");
    }
}

#[test]
fn clients_see_what_repl_diskless_load_promises() {
    // Without a backlog, a replica that has missed a large write needs a full sync with the same replication id.
    let primary = Server::start_with(&["--appendonly", "no", "--repl-backlog-size", "16kb"]);
    let replica = Server::start_with(&["--repl-diskless-load", "on-empty-db"]);
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, &format!("{SLOW_KEYS}\nSET version 0 => +OK\n{SLOW}"));
    let finish = |writer: &mut Client, reader: &mut Client| {
        check(writer, &format!("{FAST}\nCLIENT KILL TYPE replica => :1"));
        assert_equal(writer, reader);
    };
    let fall_behind = |writer: &mut Client, reader: &mut Client| {
        check(reader, "CONFIG SET masterauth wrong => +OK");
        check(writer, "CLIENT KILL TYPE replica => :1");
        wait_until("the replica is away", || reader.run("INFO replication").text().contains("Unable to AUTH"));
        check(writer, &format!("{SLOW}\nSET large {}\nINCR version", "x".repeat(200_000)));
        check(reader, "CONFIG SET masterauth \"\" => +OK");
    };
    let state = |reader: &mut Client| ["loading", "async_loading"].map(|field| reader.info("persistence", field));
    follow(&mut reader, &primary);
    wait_for_transfer(&mut reader);
    assert_eq!(state(&mut reader), ["1", "0"]);
    check(&mut reader, "GET version => contains \"LOADING\"");
    finish(&mut writer, &mut reader);

    // Now the replica has keys, so it receives a file.
    fall_behind(&mut writer, &mut reader);
    wait_for_transfer(&mut reader);
    assert_eq!(state(&mut reader), ["0", "0"]);
    check(&mut reader, "GET version => \"0\"");
    finish(&mut writer, &mut reader);

    check(&mut reader, "CONFIG SET repl-diskless-load swapdb => +OK");
    fall_behind(&mut writer, &mut reader);
    wait_for_transfer(&mut reader);
    assert_eq!(state(&mut reader), ["0", "1"]);
    check(&mut reader, "WATCH version => +OK\nGET version => \"1\"\nREPLICAOF NO ONE => contains \"LOADING\"");
    finish(&mut writer, &mut reader);
    assert_eq!(state(&mut reader), ["0", "0"]);
    check(&mut reader, "MULTI => +OK\nGET version");
    assert!(!format!("{:?}", reader.run("EXEC")).contains('2'), "the full sync has changed a watched key");
}

#[test]
fn local_writes_during_a_full_sync_do_not_damage_the_new_log() {
    let (primary, directory) = (Server::start(), DataDirectory::new());
    let replica = Server::start_on(&directory, &["--replica-read-only", "no"]);
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, "DEBUG POPULATE 200 => +OK\nCONFIG SET rdb-key-save-delay 1000 => +OK");
    follow(&mut reader, &primary);
    wait_until("the transfer runs or has ended", || {
        reader.run("INFO replication").text().contains("_read_bytes:") || reader.run("DBSIZE") != Reply::Integer(0)
    });
    wait_until("the link is up", || {
        reader.run("SET key:1 local");
        reader.info("replication", "master_link_status") == "up"
    });
    check(&mut reader, "APPEND key:1 later\nDBSIZE => :200");
    replica.kill_and_restart(&directory, &[]);
}

#[test]
fn a_stalled_replica_delays_neither_writers_nor_other_replicas() {
    let (primary, replica) = (Server::start(), Server::start());
    let (mut writer, mut reader) = (primary.client(), replica.client());
    check(&mut writer, "DEBUG POPULATE 2000 key 10000 => +OK");
    let _stalled = stalled_replica(&primary);
    follow(&mut reader, &primary);
    check(&mut writer, "EVAL \"for i = 0, 1999 do redis.call('SET', 'key:' .. i, i) end\" 0");
    assert_equal(&mut writer, &mut reader);
    assert_eq!(writer.info("persistence", "rdb_bgsave_in_progress"), "1");

    check(&mut writer, "CLIENT KILL TYPE replica => :2\nDEBUG POPULATE 2000 more 10000 => +OK");
    check(&mut reader, "REPLICAOF NO ONE => +OK");
    check(&mut writer, "CONFIG SET repl-timeout 1 => +OK");
    let _stalled = stalled_replica(&primary);
    wait_until("the primary gives up", || primary.log().contains("has read nothing for repl-timeout"));
}

#[test]
fn large_keys_that_change_are_copied_with_little_memory() {
    const STRING_BYTES: u64 = 48 << 20;
    for diskless_sync in ["yes", "no"] {
        let primary = Server::start_with(&["--appendonly", "no", "--repl-diskless-sync", diskless_sync]);
        // The peak includes the mapped pages of the new journal, which has a lane for each worker.
        let replica = Server::start_with(&["--io-threads", "2"]);
        let (mut writer, mut reader) = (primary.client(), replica.client());
        check(&mut writer, "EVAL \"for i = 1, 30000 do redis.call('ZADD', KEYS[1], i, i) end\" 1 board");
        check(&mut writer, &format!("DEBUG POPULATE 1 text {STRING_BYTES} => +OK"));
        let before_bytes = replica.peak_resident_bytes();
        follow(&mut reader, &primary);
        wait_until("the link is up", || {
            check(&mut writer, "ZINCRBY board 1 7\nSETRANGE text:0 40000000 changed");
            reader.info("replication", "master_link_status") == "up"
        });
        let extra_bytes = (replica.peak_resident_bytes() - before_bytes).saturating_sub(STRING_BYTES);
        assert!(extra_bytes < STRING_BYTES * 3 / 4, "{extra_bytes} bytes with repl-diskless-sync {diskless_sync}");
        wait_until_in_sync(&mut writer, &mut reader);
        for line in ["DEBUG DIGEST-VALUE board", "DIGEST text:0"] {
            assert_eq!(reader.run(line), writer.run(line));
        }
    }
}

/// Starts a server without a log in a directory that it cannot write.
fn start_read_only(directory: &DataDirectory) -> Server {
    let path = directory.path("");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o555)).unwrap();
    let mut command = Command::new(server_binary());
    if fs::write(directory.path("probe"), "").is_ok() {
        // Root can write anywhere, unless it gives up this capability.
        command = Command::new("setpriv");
        command.args(["--bounding-set=-dac_override", "--inh-caps=-dac_override"]).arg(server_binary());
    }
    Server::start_command(command, None, &["--appendonly", "no", "--save", "", "--dir", path.to_str().unwrap()])
}

#[test]
fn a_cache_needs_no_writable_directory() {
    let directory = DataDirectory::new();
    let (primary, replica, redis) = (
        start_read_only(&directory),
        start_read_only(&directory),
        Server::start_redis(&["--repl-diskless-sync-delay", "0"]),
    );
    let (mut writer, mut reader, mut at_redis) = (primary.client(), replica.client(), redis.client());
    assert!(writer.run("SAVE").is_error());
    check(&mut writer, "DEBUG POPULATE 2000 key 10000 => +OK");
    check(&mut reader, "SET old value => +OK");
    // The old values that this copy needs exceed the memory limit of a spool.
    let _stalled = stalled_replica(&primary);
    check(&mut writer, "EVAL \"for i = 0, 1999 do redis.call('SET', 'key:' .. i, i) end\" 0");
    follow(&mut reader, &primary);
    follow(&mut at_redis, &primary);
    assert_equal(&mut writer, &mut reader);
    wait_for_link(&mut at_redis);
    check(&mut at_redis, "GET key:1999 => \"1999\"\nREPLICAOF NO ONE => +OK\nSET from redis => +OK");
    assert!(writer.run("INFO replication").text().contains("send_bulk"), "the stalled copy has failed");
    let other = start_read_only(&directory);
    follow(&mut other.client(), &redis);
    other.client().wait_for("GET from", &Reply::bulk("redis"));
}
