//! Tests with damaged log files. The server refuses commands for damaged slots and gives the reason. It serves all
//! other slots, and never drops data without a message.
//!
//! The server does not change damaged files. So all data is available again when a test has repaired the damage.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::data_versions::copy as copy_log;
use crate::restart::refused_start;
use crate::support::{
    Client, DataDirectory, Dataset, Reply, Server, StoredString, assert_same, check, read_dataset, wait_until,
};
use crate::tool::{Directory, cairn};

/// With one worker, the journal has one lane, and the last record is in its only open segment.
const ONE_WORKER: [&str; 2] = ["--io-threads", "1"];

/// Returns the slot of a key without a hash tag: CRC16 (XMODEM) modulo 16384.
fn slot_of(key: &str) -> u16 {
    let crc = key.bytes().fold(0u16, |crc, byte| {
        (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| if crc & 0x8000 != 0 { crc << 1 ^ 0x1021 } else { crc << 1 })
    });
    crc % 16_384
}

/// Returns all offsets of the bytes in the file.
fn offsets_of(path: &Path, bytes: &[u8]) -> Vec<u64> {
    let content = fs::read(path).expect("read a file of the log");
    let found = memchr::memmem::find_iter(&content, bytes);
    found.map(|at| at as u64).collect()
}

/// Flips a bit of one byte. A second call restores the byte.
fn flip(path: &Path, at: u64) {
    let file = fs::File::options().read(true).write(true).open(path).expect("open a file of the log");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).expect("read a byte");
    file.write_all_at(&[byte[0] ^ 0x20], at).expect("write a byte");
}

/// Flips a bit in every occurrence of the bytes in the log files whose names start with `prefix`. Returns the changed
/// files and offsets, for [`repair`].
pub fn damage(directory: &DataDirectory, prefix: &str, bytes: &[u8]) -> Vec<(PathBuf, u64)> {
    let files = directory.log_files(prefix);
    let changed = files.iter().flat_map(|path| {
        offsets_of(path, bytes).into_iter().map(|at| (path.clone(), at + bytes.len() as u64 / 2)).collect::<Vec<_>>()
    });
    let changed: Vec<(PathBuf, u64)> = changed.collect();
    assert!(!changed.is_empty(), "the bytes are not in {files:?}");
    changed.iter().for_each(|(path, at)| flip(path, *at));
    changed
}

fn repair(changed: &[(PathBuf, u64)]) {
    changed.iter().for_each(|(path, at)| flip(path, *at));
}

/// Returns the offset after the last record of a segment. The rest of the file is zeros.
fn written_end(path: &Path) -> u64 {
    let content = fs::read(path).expect("read a segment");
    content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

/// Returns the segment with the most records.
fn fullest_segment(directory: &DataDirectory) -> PathBuf {
    directory.log_files("journal-").into_iter().max_by_key(|path| written_end(path)).expect("a segment")
}

fn value_of(number: usize) -> String {
    format!("<the value of key {number}>").repeat(3)
}

/// Writes 200 keys. Their values are unique, so that they can be found in the files.
fn fill(client: &mut Client) {
    for number in 0..200 {
        assert_eq!(client.command(&["SET", &format!("key:{number}"), &value_of(number)]), Reply::ok());
    }
}

/// Runs BGREWRITEAOF, which moves all records from the journal to the slot logs.
fn checkpoint(client: &mut Client) {
    assert!(!client.run("BGREWRITEAOF").is_error());
    wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
}

/// Returns the offset up to which the segment was durable, according to its own records of the kind `Synced`. The
/// effect of such a record has one argument, the number of the segment. Its sequence number is the offset.
fn durable_offset(segment: &Path) -> u64 {
    const HEADER_BYTES: usize = 32;
    let digits = segment.to_str().expect("UTF-8").rsplit('-').next().expect("a number");
    let effect = [b"\x01\x10", digits.as_bytes()].concat();
    let content = fs::read(segment).expect("read a segment");
    let sequence_fields = memchr::memmem::find_iter(&content, &effect).map(|at| at - HEADER_BYTES + 8);
    sequence_fields.map(|at| u64::from_le_bytes(content[at..at + 8].try_into().expect("8 bytes"))).max().unwrap_or(0)
}

/// Waits until all writes so far are on the disk, and until a `Synced` record in the journal says so.
fn sync(directory: &DataDirectory, client: &mut Client) {
    let segment = fullest_segment(directory);
    let end = written_end(&segment);
    wait_until("a Synced record covers all records", || {
        check(client, "SET synced x => +OK\nWAITAOF 1 0 0 => [:1 :0]");
        durable_offset(&segment) >= end
    });
}

/// Asserts that the server refuses commands for the slot of the key, serves all other slots, and reports this in INFO
/// and in its log.
fn assert_refused(server: &Server, key: &str, complete: &Dataset) {
    let mut client = server.client();
    let slot = slot_of(key);
    let start = format!("MISCONF Slot {slot} ");
    for command in [
        format!("GET {key}"),
        format!("SET {key} value"),
        format!("DEL {key}"),
        format!("MGET key:1 {key}"),
        format!("MSET key:1 value {key} value"),
        format!("EXISTS {key}"),
        format!("EXPIRE {key} 100"),
        "FLUSHALL".to_owned(),
        "SWAPDB 0 1".to_owned(),
    ] {
        assert_eq!(client.run("MULTI"), Reply::ok());
        client.run(&command);
        assert!(client.run("EXEC").is_error(), "{command} in a transaction");
        let error = client.run(&command).error();
        assert!(error.starts_with(if command.contains(key) { &start } else { "MISCONF " }), "{command} => {error}");
    }
    assert_nothing_leaves_out(&mut client, key, &start);
    let mut expected = complete.clone();
    expected.retain(|(_, key), _| slot_of(std::str::from_utf8(key).expect("ASCII")) != slot);
    let found: Dataset = expected
        .keys()
        .filter_map(|(database, key)| match client.command(&[b"GET".as_slice(), key]) {
            Reply::Bulk(value) => Some(((*database, key.clone()), StoredString { value, expires_at_ms: None })),
            Reply::Null => None,
            other => panic!("GET => {other:?}"),
        })
        .collect();
    assert_same("slots without damage", &expected, &found);
    check(&mut client, "SET elsewhere value => +OK\nDEL elsewhere => :1");
    assert_eq!(client.info("persistence", "log_refused_slots"), "1");
    assert!(!client.info("persistence", &format!("log_refused_slot_{slot}")).is_empty());
    let log = server.log();
    assert!(log.contains(&slot.to_string()), "the log does not name slot {slot}:\n{log}");
}

/// Asserts that commands fail with the text `start` if they would treat the slot of the key as empty.
fn assert_nothing_leaves_out(client: &mut Client, key: &str, start: &str) {
    assert_eq!(client.run(&format!("RPUSH names {key}")), Reply::Integer(1));
    for command in [
        "KEYS *",
        &format!("KEYS {key}"),
        "SCAN 0",
        "SCAN 16383 COUNT 1",
        "DBSIZE",
        "RANDOMKEY",
        "SORT names BY *",
        "SORT_RO names ALPHA GET *",
    ] {
        assert!(client.run(command).error().starts_with(start), "{command}");
        let script =
            [&["EVAL", "return redis.call(unpack(ARGV))", "0"], &Vec::from_iter(command.split(' '))[..]].concat();
        assert!(client.command(&script).error().contains(start), "{command} in a script");
    }
    for call in ["'FLUSHALL'", "'SWAPDB', 0, 1", &format!("'SORT', '{key}', 'BY', '*'")] {
        assert!(client.command(&["EVAL", &format!("redis.call({call})"), "0"]).error().contains("MISCONF"), "{call}");
    }
    check(client, "KEYS names => [\"names\"]\nKEYS {names}* => []\nDEL names => :1");
    assert!(client.info("persistence", "write_error").starts_with(start));
}

#[test]
fn a_damaged_slot_log_affects_only_its_slot() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    fill(&mut client);
    checkpoint(&mut client);
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    let damaged = damage(&directory, "slots-", value_of(77).as_bytes());
    // The server must still report the damage after another start, and after a rewrite of the other slots.
    for attempt in 0..3 {
        let mut server = Server::start_on(&directory, &[]);
        assert_refused(&server, "key:77", &complete);
        if attempt == 1 {
            checkpoint(&mut server.client());
            assert_refused(&server, "key:77", &complete);
        }
        server.kill();
    }
    // Snapshots fail, because they would not have the refused slot. The server still accepts writes for other slots,
    // and it can be stopped.
    let mut server = Server::start_on(&directory, &["--save", "3600 1"]);
    let mut client = server.client();
    assert!(!client.run("BGSAVE").is_error());
    wait_until("the save fails", || client.info("persistence", "rdb_last_bgsave_status") == "err");
    let reason = format!("ERR slot {} is refused, so its data would be missing in the snapshot", slot_of("key:77"));
    assert_eq!(client.run("SAVE").error(), reason);
    check(&mut client, "SET key:1 other => +OK");
    let mut complete = complete;
    complete.insert((0, b"key:1".to_vec()), StoredString { value: b"other".to_vec(), expires_at_ms: None });
    server.signal("TERM");
    assert_eq!(server.wait_exit(), Some(0), "{}", server.log());
    repair(&damaged);
    let server = Server::start_on(&directory, &[]);
    assert_same("after the repair", &complete, &read_dataset(&mut server.client(), [0]));
    assert_eq!(server.client().info("persistence", "log_refused_slots"), "0");
}

#[test]
fn a_damaged_record_of_the_journal_affects_only_its_slot() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &ONE_WORKER);
    let mut client = server.client();
    fill(&mut client);
    sync(&directory, &mut client);
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    let damaged = damage(&directory, "journal-", value_of(123).as_bytes());
    for _ in 0..2 {
        let mut server = Server::start_on(&directory, &ONE_WORKER);
        assert_refused(&server, "key:123", &complete);
        checkpoint(&mut server.client());
        server.kill();
    }
    repair(&damaged);
    let server = Server::start_on(&directory, &ONE_WORKER);
    assert_same("after the repair", &complete, &read_dataset(&mut server.client(), [0]));
}

/// Creates a log with damage in the slot log of `key:77`, in the last record of `key:123`, which is in the journal, and in
/// the only record of the slot of `alone`. Returns the data of the other slots.
fn damage_three_slots(directory: &DataDirectory) -> Dataset {
    let mut server = Server::start_on(directory, &ONE_WORKER);
    let mut client = server.client();
    fill(&mut client);
    checkpoint(&mut client);
    check(
        &mut client,
        "SET key:123 \"the last value\" => +OK\nSET alone \"the last value\" => +OK\nSET key:1 new => +OK",
    );
    sync(directory, &mut client);
    check(&mut client, "DEL synced => :1");
    let mut expected = read_dataset(&mut client, [0]);
    expected.retain(|(_, key), _| ![&b"key:77"[..], b"key:123", b"alone"].contains(&&key[..]));
    server.kill();
    damage(directory, "slots-", value_of(77).as_bytes());
    damage(directory, "journal-", b"the last value");
    expected
}

#[test]
fn the_tool_drops_damaged_slots() {
    let directory = DataDirectory::new();
    let expected = damage_three_slots(&directory);
    let data = directory.path("").to_str().unwrap().to_owned();
    cairn(&["check", &data, "--drop-damaged"]).expect(3, "--repair");
    cairn(&["check", &data, "--repair"]).expect(2, "3 damaged slots: damaged");
    let dropped = cairn(&["check", &data, "--repair", "--drop-damaged"]);
    for key in ["key:77", "key:123", "alone"] {
        dropped.expect(0, &format!("dropped: slot {}: ", slot_of(key)));
    }
    dropped.expect(0, "3 damaged slots (3 dropped): ok");
    cairn(&["check", &data]).expect(0, " 0 damaged slots: ok");

    let mut server = Server::start_on(&directory, &ONE_WORKER);
    let mut client = server.client();
    assert_same("other slots", &expected, &read_dataset(&mut client, [0]));
    check(&mut client, "SET key:77 again => +OK\nSET key:123 again => +OK\nSET alone again => +OK");
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    for _ in 0..2 {
        let mut server = Server::start_on(&directory, &ONE_WORKER);
        assert_same("after a restart", &complete, &read_dataset(&mut server.client(), [0]));
        checkpoint(&mut server.client());
        server.kill();
    }
}

/// A full sync replaces the data of all slots, so none is refused afterwards.
#[test]
fn a_full_sync_replaces_damaged_slots() {
    let directory = DataDirectory::new();
    damage_three_slots(&directory);
    let (server, other) = (Server::start_on(&directory, &ONE_WORKER), Server::start());
    fill(&mut other.client());
    let complete = read_dataset(&mut other.client(), [0]);
    let mut client = server.client();
    assert_eq!(client.info("persistence", "log_refused_slots"), "3");
    assert_eq!(client.run(&format!("REPLICAOF 127.0.0.1 {}", other.port())), Reply::ok());
    wait_until("the full sync ends", || client.info("replication", "master_link_status") == "up");
    assert_eq!(client.run("REPLICAOF NO ONE"), Reply::ok());
    assert_eq!(client.info("persistence", "log_refused_slots"), "0");
    assert_same("the data of the other server", &complete, &read_dataset(&mut client, [0]));
    let server = server.kill_and_restart(&directory, &ONE_WORKER);
    assert_same("after a restart", &complete, &read_dataset(&mut server.client(), [0]));
}

/// If the header of a durable record is damaged, its slot is unknown. The server cannot refuse just one slot, so it
/// does not start.
#[test]
fn the_server_does_not_start_if_the_slot_of_a_damaged_record_is_unknown() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &ONE_WORKER);
    let mut client = server.client();
    fill(&mut client);
    sync(&directory, &mut client);
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    let segment = fullest_segment(&directory);
    // A record has a header of 32 bytes and then the effect: the number of arguments, and each argument after its
    // length.
    let effect = [b"\x03\x03SET\x07key:123".as_slice(), &[value_of(123).len() as u8]].concat();
    let record = offsets_of(&segment, &effect)[0] - 32;
    let slot_field = record + 22;
    flip(&segment, slot_field);
    let output = refused_start(&directory, &ONE_WORKER);
    assert!(output.contains(segment.file_name().unwrap().to_str().unwrap()), "{output}");
    assert!(output.contains(&record.to_string()), "the offset {record} is not named:\n{output}");
    flip(&segment, slot_field);
    let server = Server::start_on(&directory, &ONE_WORKER);
    assert_same("after the repair", &complete, &read_dataset(&mut server.client(), [0]));
}

#[test]
fn a_torn_tail_is_truncated_and_logged() {
    let arguments = [ONE_WORKER.as_slice(), &["--appendfsync", "no"]].concat();
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    fill(&mut client);
    let complete = read_dataset(&mut client, [0]);
    check(&mut client, "SET last \"the last value, which will be torn\" => +OK");
    server.kill();
    let segment = fullest_segment(&directory);
    let new_length = written_end(&segment) - 9;
    fs::File::options().write(true).open(&segment).unwrap().set_len(new_length).expect("truncate the segment");
    let mut server = Server::start_on(&directory, &arguments);
    assert_same("without the torn record", &complete, &read_dataset(&mut server.client(), [0]));
    let (log, name) = (server.log(), segment.file_name().unwrap().to_str().unwrap());
    assert!(log.contains(name), "the log does not name the truncated segment {name}:\n{log}");
    // New records are appended after the truncated end.
    check(&mut server.client(), "SET last again => +OK\nSET key:0 again => +OK");
    server.kill();
    let server = Server::start_on(&directory, &arguments);
    check(&mut server.client(), "GET last => \"again\"\nGET key:0 => \"again\"\nDBSIZE => :201");
}

#[test]
fn all_parts_of_a_torn_transaction_are_dropped() {
    let arguments = [ONE_WORKER.as_slice(), &["--appendfsync", "no"]].concat();
    for command in ["EXEC", "MSET"] {
        let directory = DataDirectory::new();
        let mut server = Server::start_on(&directory, &arguments);
        let mut client = server.client();
        fill(&mut client);
        let complete = read_dataset(&mut client, [0]);
        let conversation = match command {
            "EXEC" => "MULTI\nSET key:1 new\nDEL key:2\nAPPEND key:3 more\nSET {other}key torn\nEXEC",
            _ => "MSET key:1 new key:2 new key:3 new {other}key torn",
        };
        check(&mut client, conversation);
        server.kill();
        let segment = fullest_segment(&directory);
        let new_length = written_end(&segment) - 2;
        fs::File::options().write(true).open(&segment).unwrap().set_len(new_length).expect("truncate the segment");
        let server = Server::start_on(&directory, &arguments);
        assert_same(command, &complete, &read_dataset(&mut server.client(), [0]));
    }
}

/// A crash cannot remove records that were durable. If they are missing, the disk has lost data.
#[test]
fn the_server_does_not_start_if_durable_records_are_missing() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &ONE_WORKER);
    let mut client = server.client();
    fill(&mut client);
    sync(&directory, &mut client);
    server.kill();
    let segment = fullest_segment(&directory);
    let end = written_end(&segment);
    let start = offsets_of(&segment, value_of(150).as_bytes())[0];
    let file = fs::File::options().write(true).open(&segment).unwrap();
    // Overwrites records, but not the `Synced` record after them. This is what a lost page looks like.
    file.write_all_at(&vec![0; 3000], start).expect("write zeros");
    assert!(start + 3000 < end, "the Synced record was overwritten, too");
    let output = refused_start(&directory, &ONE_WORKER);
    assert!(output.contains(segment.file_name().unwrap().to_str().unwrap()), "{output}");
}

/// After a normal stop, the manifest has the length of every segment. So a missing part cannot be mistaken for a torn
/// tail.
#[test]
fn the_server_does_not_start_if_data_of_a_normal_stop_is_missing() {
    let directory = DataDirectory::new();
    let arguments = [&ONE_WORKER[..], &["--appendfsync", "always"]].concat();
    let mut server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    fill(&mut client);
    let code = "#!lua name=kept\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(client.command(&["FUNCTION", "LOAD", code]), Reply::bulk("kept"));
    let complete = read_dataset(&mut client, [0]);
    server.signal("TERM");
    assert_eq!(server.wait_exit(), Some(0));

    let segment = fullest_segment(&directory);
    let half = written_end(&segment) / 2;
    for (path, kept) in [(&segment, half), (&segment, 0)] {
        let content = fs::read(path).unwrap();
        fs::write(path, &content[..kept as usize]).unwrap();
        let output = refused_start(&directory, &arguments);
        assert!(output.contains(path.file_name().unwrap().to_str().unwrap()), "{output}");
        fs::write(path, content).unwrap();
    }
    let moved = directory.path("moved");
    fs::rename(&segment, &moved).unwrap();
    let output = refused_start(&directory, &arguments);
    assert!(output.contains(segment.file_name().unwrap().to_str().unwrap()), "{output}");
    cairn(&["check", directory.path("").to_str().unwrap()]).expect(2, "is missing");
    fs::rename(&moved, &segment).unwrap();
    cairn(&["check", directory.path("").to_str().unwrap()]).expect(0, "damaged slots: ok");
    let server = Server::start_on(&directory, &arguments);
    let mut client = server.client();
    assert_same("with all files", &complete, &read_dataset(&mut client, [0]));
    check(&mut client, "FCALL answer 0 => :42");
}

/// The catalog is damaged in a directory of the current disk format, and in two of format 2.
#[test]
fn the_server_does_not_start_without_its_functions_until_they_are_dropped() {
    for kept_bytes in [None, Some(0), Some(10)] {
        let directory = Directory::new();
        let (data, log) = (directory.text("data"), directory.path("data/cairn-log"));
        copy_log(if kept_bytes.is_some() { "data-v2/cairn-log" } else { "data-v3/cairn-log" }, &directory);
        match kept_bytes {
            None => {
                let bytes = fs::read(log.join("slots-0000")).unwrap();
                let places = memchr::memmem::find_iter(&bytes, b"register_function");
                places.for_each(|at| flip(&log.join("slots-0000"), at as u64));
            }
            Some(0) => fs::remove_file(log.join("functions")).unwrap(),
            Some(kept) => fs::write(log.join("functions"), &fs::read(log.join("functions")).unwrap()[..kept]).unwrap(),
        }
        let problem = "the functions and indexes cannot be read";
        let output = refused_start(&DataDirectory::new(), &["--dir", &data]);
        assert!(output.contains(problem), "{output}");
        cairn(&["check", &data]).expect(2, problem);
        cairn(&["restore", &data, "--to", "2999-01-01", "--into", &directory.text("copy")]).expect(1, problem);
        cairn(&["check", &data, "--repair", "--drop-damaged"]).expect(0, "dropped: the functions and indexes");
        for name in ["copy", "data"] {
            check(&mut directory.serve(name, &[]).client(), "DBSIZE => :10\nFUNCTION LIST => []\nFT._LIST => []");
        }
    }
}

#[test]
fn a_missing_tablespace_file_affects_only_its_slots() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    fill(&mut client);
    checkpoint(&mut client);
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    let files = directory.log_files("slots-");
    let other_directory = directory.path("moved");
    fs::create_dir(&other_directory).unwrap();
    let moved = |path: &PathBuf| other_directory.join(path.file_name().unwrap());
    files.iter().for_each(|path| fs::rename(path, moved(path)).expect("move a file away"));
    let mut server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    let mut slots: Vec<u16> = (0..200).map(|number| slot_of(&format!("key:{number}"))).collect();
    slots.sort_unstable();
    slots.dedup();
    assert_eq!(client.info("persistence", "log_refused_slots"), slots.len().to_string());
    for number in 0..200 {
        let error = client.run(&format!("GET key:{number}")).error();
        assert!(error.starts_with("MISCONF Slot "), "{error}");
    }
    let in_other_slot =
        (0..).map(|number| format!("other:{number}")).find(|key| !slots.contains(&slot_of(key))).unwrap();
    assert_eq!(client.command(&["SET", &in_other_slot, "value"]), Reply::ok());
    let name = files[0].file_name().unwrap().to_str().unwrap();
    assert!(server.log().contains(name), "the log does not name {name}:\n{}", server.log());
    server.kill();
    files.iter().for_each(|path| fs::rename(moved(path), path).expect("move a file back"));
    let server = Server::start_on(&directory, &[]);
    let mut client = server.client();
    assert_eq!(client.command(&["GET", &in_other_slot]), Reply::bulk("value"));
    client.command(&["DEL", &in_other_slot]);
    assert_same("with all files", &complete, &read_dataset(&mut client, [0]));
}

/// Changes the format version in a file, and updates the checksum.
fn set_version(path: &Path, version: u32) {
    let mut content = fs::read(path).expect("read a file of the log");
    content[8..12].copy_from_slice(&version.to_le_bytes());
    let sum_at = if path.ends_with("manifest") { content.len() - 4 } else { 60 };
    let sum = crc32fast::hash(&content[..sum_at]);
    content[sum_at..sum_at + 4].copy_from_slice(&sum.to_le_bytes());
    fs::write(path, content).expect("write a file of the log");
}

#[test]
fn the_server_does_not_start_with_unknown_files_or_versions() {
    let directory = DataDirectory::new();
    let mut server = Server::start_on(&directory, &ONE_WORKER);
    let mut client = server.client();
    fill(&mut client);
    checkpoint(&mut client);
    check(&mut client, "SET after-checkpoint value => +OK");
    sync(&directory, &mut client);
    let complete = read_dataset(&mut client, [0]);
    server.kill();
    let manifest = directory.path("cairn-log/manifest");
    let segment = fullest_segment(&directory);
    let refused = |path: &Path, words: &[&str]| {
        let output = refused_start(&directory, &ONE_WORKER);
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(output.contains(name), "{name} is not named:\n{output}");
        for word in words {
            assert!(output.contains(word), "'{word}' is missing in the message about {name}:\n{output}");
        }
    };
    for path in [&manifest, &segment] {
        let content = fs::read(path).unwrap();
        set_version(path, 4);
        refused(path, &["version", "4"]);
        fs::write(path, b"This is another file and not a part of the log. ".repeat(90)).unwrap();
        refused(path, &[]);
        fs::write(path, content).unwrap();
    }
    // A damaged manifest, then a missing one.
    let middle = fs::metadata(&manifest).unwrap().len() / 2;
    flip(&manifest, middle);
    refused(&manifest, &[]);
    flip(&manifest, middle);
    let moved = directory.path("moved");
    fs::rename(&manifest, &moved).unwrap();
    refused(&manifest, &[]);
    fs::rename(&moved, &manifest).unwrap();
    // A missing segment, which the manifest or another segment names.
    fs::rename(&segment, &moved).unwrap();
    refused(&segment, &[]);
    fs::rename(&moved, &segment).unwrap();

    let server = Server::start_on(&directory, &ONE_WORKER);
    assert_same("with all files repaired", &complete, &read_dataset(&mut server.client(), [0]));
}
