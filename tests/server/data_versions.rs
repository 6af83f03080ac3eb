//! Tests with data directories of all format versions. The tool `cairn` finds no fault in them, and the server loads
//! them. The directories in `tests/fixtures` were made with the scripts beside them.

use std::fs;
use std::path::Path;

use cairn::base::key_slot::SLOT_COUNT;
use cairn::cluster::{ClusterState, Settings};
use cairn::log::disk::Disk;
use cairn::log::replication::{StoredStream, StreamMark};
use cairn::replication::resume::{LoadedLog, resume};
use cairn::tool::ToolStatus;
use cairn::tool::check::{CheckMode, check};
use cairn::tool::progress::progress_bar;

use crate::support::{Server, check as check_replies, encode_command};
use crate::tool::{Directory, cairn};

/// Copies the fixture, because the server changes it.
pub fn copy(fixture: &str, directory: &Directory) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(fixture);
    let into = directory.path("data/cairn-log");
    fs::create_dir_all(&into).unwrap();
    for entry in fs::read_dir(&from).unwrap_or_else(|error| panic!("{}: {error}", from.display())) {
        let file = entry.unwrap().path();
        fs::copy(&file, into.join(file.file_name().unwrap())).unwrap();
    }
}

/// The content of the fixtures, as commands and replies.
const VERSION_1: &str = r#"
    DBSIZE => :10
    GET greeting => "hello world"
    STRLEN {long}first => :6000
    GETRANGE {long}first 5998 -1 => "xx"
    STRLEN {long}second => :3000
    GET expiring => "later"
    PEXPIRETIME expiring => :4000000000000
    EXISTS gone => :0
    GET counter => "42"
    EXISTS sealed => :0
    GET moved => "yes"
    MGET one two three four => ["1" "2" "3" "4"]
    SELECT 3
    DBSIZE => :2
    GET greeting => "third"
    GET five => "5"
    PEXPIRETIME five => :4000000000001
    SELECT 15
    DBSIZE => :1
    GETBIT bits 100 => :1
    STRLEN bits => :13
"#;

#[test]
fn the_rules_of_version_1_are_read() {
    let (with_log, with_snapshot) = (Directory::new(), Directory::new());
    copy("rules-v1", &with_log);
    fs::create_dir_all(with_snapshot.path("data")).unwrap();
    let snapshot = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/rules-v1.rdb");
    fs::copy(snapshot, with_snapshot.path("data/dump.rdb")).unwrap();
    for directory in [with_log, with_snapshot] {
        let conversation = r#"
            DBSIZE => :3
            MGET job:1 other => ["one" "two"]
            LRANGE job:list 0 -1 => ["a" "b"]
            SELECT 1
            GET job:1 => "three"
            SWAPDB 1 2 => contains "same rules"
        "#;
        check_replies(&mut directory.serve("data", &[]).client(), conversation);
    }
}

#[test]
fn version_1_is_read() {
    assert_read("data-v1", 9, VERSION_1);
}

/// From this version on, the directory also has functions.
#[test]
fn version_2_is_read() {
    assert_read("data-v2", 9, &format!("{VERSION_1}\nFCALL answer 0 => :42"));
}

/// From this version on, the log has the functions and indexes.
#[test]
fn version_3_is_read() {
    let catalog = r#"
        FCALL answer 0    => :42
        FT._LIST          => [+products]
        FT.SYNDUMP shop   => ["boy" ["young"] "child" ["young"] "kid" ["young"]]
        FT.DICTDUMP names => ["ada" "eve"]
        FT.SEARCH shop "@price:[0 9] kid" => [:0]
    "#;
    assert_read("data-v3", 7, &format!("{catalog}\n{VERSION_1}"));
}

/// The files were synced at a stop, so they count on any machine. The migration adds records for the function.
#[test]
fn version_1_of_the_stored_stream_is_read() {
    let directory = Directory::new();
    ["data-v2/cairn-log", "stream-v1"].into_iter().for_each(|fixture| copy(fixture, &directory));
    let server = directory.serve("data", &[]);
    let mut client = server.client();
    check_replies(&mut client, VERSION_1);
    assert_eq!(client.info("replication", "master_repl_offset"), "70063");
    client.send_line("PSYNC 0f296db7221b011050c4769c0383c8272257b784 1");
    assert_eq!(client.read_raw(11), b"+CONTINUE\r\n");
    assert!(client.read_raw(70_063) == first_commands());
    drop(server);
    assert!(directory.serve("data", &[]).log().contains("The stored replication position is"));
}

/// The server was killed, so its last write is only in a queue. Such a position is valid only until the machine
/// reboots, so the test reads the files without a server.
#[test]
fn versions_2_and_3_of_the_stored_stream_are_read() {
    // Only the records of version 2 lack those of the migration.
    [("stream-v2", 5), ("stream-v3", 0)]
        .into_iter()
        .for_each(|(name, uncounted)| assert_stream_is_read(name, uncounted));
}

fn assert_stream_is_read(fixture: &str, uncounted_records: u64) {
    let directory = Directory::new();
    copy(fixture, &directory);
    let disk = Disk::open(&directory.path("data/cairn-log")).unwrap();
    let stored = StoredStream::read(&disk).unwrap().unwrap();
    let mut sequences = vec![0; SLOT_COUNT];
    sequences[0] = stored.header.base_records + 1 + uncounted_records;
    let boot_id = &stored.header.boot_id;
    let stream =
        resume(&stored, LoadedLog { sequences: &sequences, has_refused_slots: false, migrated_sequence: 5, boot_id })
            .unwrap();
    let queued = [encode_command(&["SELECT", "3"]), encode_command(&["SET", "queued", "1"])].concat();
    assert_eq!((stored.end.offset, stream.end(), stream.database), (70_063, 70_063 + queued.len() as u64, 3));
    assert!(stream.last_bytes.ends_with(&queued));
    assert!(stored.bytes(0, stored.end).unwrap() == first_commands());
    assert_eq!(stream.marks, [0, 70_063].map(|offset| StreamMark { offset, database: 0 }));
}

fn first_commands() -> Vec<u8> {
    [encode_command(&["SELECT", "0"]), encode_command(&["PUBLISH", "channel", &"x".repeat(70_000)])].concat()
}

fn assert_read(version: &str, slot_log_records: u64, conversation: &str) {
    cairn::commands::install();
    let directory = Directory::new();
    copy(&format!("{version}/cairn-log"), &directory);
    let report = check(&directory.path("data/cairn-log"), CheckMode::ReadOnly, &progress_bar("Checking", 0)).unwrap();
    assert_eq!(report.status(), ToolStatus::Intact, "{:?}", report.problems);
    assert_eq!((report.slots, report.slot_log_records, report.journal_records), (13, slot_log_records, 10));
    let data = directory.text("data");
    let slots = cairn(&["log", &data, "--key", "four"]);
    slots.expect(0, "db0 1/2 \"SET\" \"four\" \"4\"\n");
    let server = directory.serve("data", &[]);
    check_replies(&mut server.client(), conversation);
    drop(server);
    // The first start has changed the directory. A second one must load the same data.
    let server = directory.serve("data", &[]);
    check_replies(&mut server.client(), conversation);
}

#[test]
fn an_inner_log_is_read_instead_of_the_directory_around_it() {
    let directory = Directory::new();
    copy("data-v1/cairn-log", &directory);
    fs::rename(directory.path("data/cairn-log"), directory.path("inner")).unwrap();
    copy("data-v2/cairn-log", &directory);
    fs::rename(directory.path("inner"), directory.path("data/cairn-log/inner-log")).unwrap();
    fs::write(directory.path("data/cairn-log/manifest"), "The log is in inner-log.\n").unwrap();
    check_replies(&mut directory.serve("data", &[]).client(), VERSION_1);
}

#[test]
fn a_backup_of_format_1_is_restored() {
    let (server, backup) = (Server::start(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-v1"));
    cairn(&["restore", backup, "--server", &format!("127.0.0.1:{}", server.port())]).expect(0, "Restored 2 keys");
    let content = r#"
        GET bar => "one"
        PEXPIRETIME bar => :4000000000000
        LRANGE foo 0 -1 => ["a" "b"]
        FCALL seven 0 => :7
    "#;
    check_replies(&mut server.client(), content);
}

#[test]
fn a_nodes_file_keeps_its_sets_votes_and_times() {
    let text = include_str!("../fixtures/nodes-with-sets.conf");
    let state = ClusterState::from_config_text(text, Settings { has_log: true, ..Settings::default() }, 1).unwrap();
    assert_eq!(state.config_text().lines().last(), text.lines().last());
}

#[test]
fn a_nodes_file_keeps_its_moves() {
    let text = include_str!("../fixtures/nodes-with-moves.conf");
    let state = ClusterState::from_config_text(text, Settings { has_log: true, ..Settings::default() }, 1).unwrap();
    assert_eq!((state.moves().len(), state.config_text().lines().last()), (2, text.lines().last()));
    assert_eq!([state.topology().moving.held.len(), state.topology().moving.importing.len()], [101, 100]);
}
