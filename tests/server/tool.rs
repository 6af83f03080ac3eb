//! Tests of the tool `cairn`: while a server runs, after a server was killed, and with damaged files.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cairn::base::key_slot::SlotId;

use crate::support::{Client, Reply, Server, split_line, temporary_directory, wait_until};

/// A temporary directory, which is removed when it is dropped.
pub struct Directory(PathBuf);

impl Directory {
    pub fn new() -> Directory {
        Directory(temporary_directory())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn text(&self, name: &str) -> String {
        self.path(name).to_str().expect("a UTF-8 path").to_owned()
    }

    /// Starts a server whose data is in the subdirectory `name`, and waits until its data is loaded.
    pub fn serve(&self, name: &str, arguments: &[&str]) -> Server {
        fs::create_dir_all(self.path(name)).unwrap();
        let directory = self.text(name);
        let server = Server::start_with(&[&["--dir", &directory, "--appendonly", "yes"], arguments].concat());
        let mut client = server.client();
        wait_until("the data is loaded", || !client.run("DBSIZE").is_error());
        server
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Exit code and output of the tool.
#[derive(Debug)]
pub struct ToolOutput {
    pub code: i32,
    pub out: String,
    pub error: String,
}

impl ToolOutput {
    /// Asserts the exit code, and that the output has this text.
    #[track_caller]
    pub fn expect(&self, code: i32, part: &str) {
        assert!(self.code == code && (self.out.contains(part) || self.error.contains(part)), "{part}: {self:?}");
    }
}

/// Runs the tool.
pub fn cairn(arguments: &[&str]) -> ToolOutput {
    let done = Command::new(env!("CARGO_BIN_EXE_cairn")).args(arguments).output().expect("run the tool");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    ToolOutput { code: done.status.code().expect("an exit status"), out: text(done.stdout), error: text(done.stderr) }
}

/// Returns the commands in the output of `cairn log`: the database, the part of the transaction, and the arguments.
fn commands(output: &ToolOutput) -> Vec<String> {
    let command = |line: &str| {
        let words: Vec<&str> = line.splitn(5, ' ').collect();
        let arguments = split_line(words[4]);
        let arguments: Vec<String> = arguments.iter().map(|argument| argument.escape_ascii().to_string()).collect();
        format!("{} {} {}", words[2], words[3], arguments.join(" "))
    };
    output.out.lines().map(command).collect()
}

fn lines_with<'a>(output: &'a ToolOutput, part: &str) -> Vec<&'a str> {
    output.out.lines().filter(|line| line.contains(part)).collect()
}

/// Returns the content of every file in a directory.
fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    files.map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

fn log_files(directory: &Directory, name: &str, prefix: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = contents(&directory.path(name).join("cairn-log")).into_keys().collect();
    files.retain(|file| file.file_name().unwrap().to_str().unwrap().starts_with(prefix));
    files
}

/// Runs BGREWRITEAOF, which moves all records from the journal to the slot logs.
fn checkpoint(client: &mut Client) {
    client.run("BGREWRITEAOF");
    wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    assert_eq!(client.info("persistence", "aof_last_bgrewrite_status"), "ok");
}

/// Starts a server, writes keys to two databases, and kills the server. The records of the last three writes are still
/// in the journal, all others are in the slot logs.
fn create_data(directory: &Directory, name: &str) {
    let server = directory.serve(name, &[]);
    let mut client = server.client();
    for number in 0..100 {
        client.run(&format!("SET key:{number} value"));
    }
    client.run("SELECT 5");
    client.run("SET other 5 PXAT 4000000000000");
    checkpoint(&mut client);
    client.run("SELECT 0");
    client.run("MSET key:1 a key:2 b key:3 c");
}

#[test]
fn check_finds_torn_tails_and_damage() {
    let directory = Directory::new();
    let server = directory.serve("data", &[]);
    cairn(&["check", &directory.text("data")]).expect(2, "is in use by process");
    drop(server);
    fs::remove_dir_all(directory.path("data")).unwrap();
    create_data(&directory, "data");
    let data = directory.text("data");
    let undamaged = cairn(&["check", &data]);
    undamaged.expect(0, " 0 torn tails, 0 damaged slots: ok\n");
    assert_eq!(undamaged.out.lines().count(), 1, "{undamaged:?}");
    cairn(&["check", &directory.text("data/cairn-log")]).expect(0, "104 records (101 in slot logs, 3 in the journal)");

    // A torn tail: after the last complete record there is a part of another one.
    let journal = log_files(&directory, "data", "journal-");
    let (torn, end) = journal
        .iter()
        .find_map(|file| {
            let bytes = fs::read(file).unwrap();
            let at = bytes.windows(5).position(|window| window == b"key:3")?;
            Some((file, (at + 7).next_multiple_of(8)))
        })
        .unwrap();
    let file = OpenOptions::new().write(true).open(torn).unwrap();
    file.write_all_at(&[7; 20], end as u64).unwrap();
    let before = contents(&directory.path("data/cairn-log"));
    let name = torn.file_name().unwrap().to_str().unwrap();
    cairn(&["check", &data]).expect(1, &format!("torn tail: {name} ends at offset {end}, where "));
    assert!(before == contents(&directory.path("data/cairn-log")), "the check has changed a file");
    cairn(&["check", &data, "--repair"]).expect(0, &format!("truncated: {name} ends at offset {end}, where "));
    assert_eq!(fs::metadata(torn).unwrap().len(), end as u64);
    for (path, bytes) in before.iter().filter(|(path, _)| *path != torn && !path.ends_with("lock")) {
        assert!(fs::read(path).unwrap() == *bytes, "{} was changed", path.display());
    }
    cairn(&["check", &data]).expect(0, "damaged slots: ok");

    // A damaged record in a slot log affects only its slot.
    let tablespace = log_files(&directory, "data", "slots-");
    let bytes = fs::read(&tablespace[0]).unwrap();
    let at = bytes.windows(6).position(|window| window == b"key:50").unwrap();
    let file = OpenOptions::new().write(true).open(&tablespace[0]).unwrap();
    file.write_all_at(b"K", at as u64).unwrap();
    let slot = SlotId::of_key(b"key:50").number();
    let damaged = cairn(&["check", &data]);
    damaged.expect(2, &format!("damage: slot {slot}: slots-0000 at "));
    damaged.expect(2, "1 damaged slots: damaged\n");
    assert_eq!(cairn(&["check", &data, "--repair"]).code, 2);

    // An export fails. With --partial, it exports the other slots and names the missing one.
    let rdb = directory.text("some.rdb");
    cairn(&["export", &data, "--rdb", &rdb]).expect(2, &format!("slot {slot}: "));
    assert!(!directory.path("some.rdb").exists());
    let partial = cairn(&["export", &data, "--rdb", &rdb, "--partial"]);
    partial.expect(1, &format!("missing: slot {slot}: "));
    partial.expect(1, "; 1 slot is missing\n");
    cairn(&["export", &data, "--rdb", &rdb]).expect(2, "already exists");
    cairn(&["import", "--rdb", &rdb, "--into", &directory.text("some")]).expect(0, "has 100 keys");

    // A missing segment.
    fs::remove_file(torn).unwrap();
    cairn(&["check", &data]).expect(2, &format!("damage: the journal cannot be read: {name} is missing"));
    cairn(&["export", &data, "--rdb", &directory.text("other.rdb"), "--partial"]).expect(2, "is missing");
    fs::write(directory.path("data/cairn-log/manifest"), b"nonsense").unwrap();
    cairn(&["check", &data]).expect(2, "the manifest is not a Cairn manifest");
    cairn(&["check", &directory.text("nowhere")]).expect(2, "No such file");
    fs::create_dir(directory.path("empty")).unwrap();
    for command in [&["check"][..], &["log", "--slot", "1"], &["export", "--rdb", "x"]] {
        cairn(&[command, &[&directory.text("empty")]].concat()).expect(2, "there is no log");
    }
    cairn(&["check"]).expect(3, "<DIR>");
    cairn(&["mend"]).expect(3, "unrecognized subcommand");
}

#[test]
fn log_prints_the_changes_of_a_running_server() {
    let directory = Directory::new();
    let server = directory.serve("data", &[]);
    let mut client = server.client();
    client.command(&[&b"SET"[..], b"{a}key", b"with \"quotes\"\r\n\0\xff"]);
    client.run("SET {a}other 1");
    checkpoint(&mut client);
    client.run("INCRBY {a}other 5");
    client.run("APPEND {a}key more");
    client.run("MULTI");
    client.run("DEL {a}key");
    client.run("SET elsewhere 1");
    client.run("SELECT 2");
    client.run("SET {a}key 2 PXAT 4000000000000");
    client.run("EXEC");
    client.run("FLUSHDB");
    let data = directory.text("data");
    let of_key = cairn(&["log", &data, "--key", "{a}key"]);
    let slot_text = SlotId::of_key(b"a").number().to_string();
    let of_slot = cairn(&["log", &data, "--slot", &slot_text]);
    assert_eq!(
        commands(&of_key),
        [
            r#"db0 - SET {a}key with \"quotes\"\r\n\x00\xff"#,
            "db0 - APPEND {a}key more",
            "db0 1/3 DEL {a}key",
            "db2 3/3 SET {a}key 2 PXAT 4000000000000",
            "db2 - FLUSHDB"
        ]
    );
    assert_eq!(commands(&of_slot).len(), 7, "{of_slot:?}");
    assert_eq!(commands(&of_slot)[2], "db0 - INCRBY {a}other 5");
    let numbers: Vec<&str> = of_slot.out.lines().map(|line| line.split(' ').nth(1).unwrap()).collect();
    assert_eq!(numbers, ["1", "2", "3", "4", "5", "6", "7"]);
    // The time in a line can be used as the argument of --from.
    let flush = of_slot.out.lines().last().unwrap();
    let from = flush.split(' ').next().unwrap();
    let late = cairn(&["log", &data, "--slot", &slot_text, "--from", from]);
    assert!(late.code == 0 && late.out.ends_with(&format!("{flush}\n")), "{late:?}");
    let tomorrow = cairn(&["log", &data, "--slot", &slot_text, "--from", "2999-01-01 00:00:00"]);
    assert!(tomorrow.code == 0 && tomorrow.out.is_empty(), "{tomorrow:?}");
    // The output is the same after the server has ended.
    drop(server);
    // The files are compared only now, because a running server renames some of them in the background.
    let before = contents(&directory.path("data/cairn-log"));
    assert_eq!(cairn(&["log", &data, "--slot", &slot_text]).out, of_slot.out);
    assert!(before == contents(&directory.path("data/cairn-log")), "the tool has changed a file");
}

/// A running `cairn log --follow`, which is killed when it is dropped.
struct LogProcess(Child);

impl Drop for LogProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn log_follow_prints_all_changes_during_checkpoints() {
    const CLIENTS: usize = 3;
    const INCREMENTS: usize = 1500;
    let directory = Directory::new();
    let server =
        directory.serve("data", &["--log-checkpoint-bytes", "4096", "--log-retention", "3600", "--io-threads", "2"]);
    server.client().run("SET counter 0");
    let data = directory.text("data");
    let child = Command::new(env!("CARGO_BIN_EXE_cairn"))
        .args(["log", &data, "--key", "counter", "--follow"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("run the tool");
    let mut process = LogProcess(child);
    let out = BufReader::new(process.0.stdout.take().expect("a pipe"));
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                let mut client = server.client();
                let noise = "x".repeat(200);
                for number in 0..INCREMENTS {
                    assert!(!client.run("INCR counter").is_error());
                    client.run(&format!("SET noise:{} {noise}", number % 50));
                }
            });
        }
        let mut lines = out.lines();
        for expected in 1..=CLIENTS * INCREMENTS + 1 {
            let line = lines.next().expect("a line").expect("text");
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(words[1], expected.to_string(), "{line}");
            assert_eq!(words[4], if expected == 1 { "\"SET\"" } else { "\"INCR\"" }, "{line}");
        }
    });
    let mut client = server.client();
    assert_eq!(client.run("GET counter"), Reply::bulk(&(CLIENTS * INCREMENTS).to_string()));
    assert_eq!(client.info("persistence", "aof_last_bgrewrite_status"), "ok");
}

#[test]
fn restore_creates_the_state_of_a_point_in_time() {
    let directory = Directory::new();
    let server = directory.serve("data", &["--log-retention", "3600"]);
    let mut client = server.client();
    let mut times: Vec<(String, i64)> = Vec::new();
    for round in 0..4 {
        // Changes keys of 20 slots in one transaction.
        let pairs: Vec<String> = (0..20).map(|key| format!("key:{key} {round}")).collect();
        client.run(&format!("MSET {}", pairs.join(" ")));
        client.run("INCR counter");
        if round == 1 {
            checkpoint(&mut client);
        }
        let time = client.run("TIME");
        let Reply::Array(parts) = &time else { panic!("{time:?}") };
        let micros: u64 = parts[1].text().parse().unwrap();
        times.push((format!("{}.{:03}", parts[0].text(), micros / 1000), round));
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    client.run("FLUSHALL");
    let data = directory.text("data");
    cairn(&["restore", &data, "--to", "1", "--into", &directory.text("x")]).expect(2, "is in use");
    drop(server);
    let before = contents(&directory.path("data/cairn-log"));
    for (time, round) in &times {
        let name = format!("at-{round}");
        cairn(&["restore", &data, "--to", time, "--into", &directory.text(&name)]).expect(0, "21 slots");
        cairn(&["check", &directory.text(&name)]).expect(0, "damaged slots: ok");
        let server = directory.serve(&name, &[]);
        let mut client = server.client();
        let keys: Vec<String> = (0..20).map(|key| format!("key:{key}")).collect();
        let values = client.run(&format!("MGET {}", keys.join(" ")));
        assert_eq!(values, Reply::Array(vec![Reply::bulk(&round.to_string()); 20]), "{time}");
        assert_eq!(client.run("GET counter"), Reply::bulk(&(round + 1).to_string()));
        assert_eq!(client.run("INCR counter"), Reply::Integer(round + 2));
        assert_eq!(client.run("DBSIZE"), Reply::Integer(21));
    }
    // A time after the last change, and an existing empty directory.
    fs::create_dir(directory.path("end")).unwrap();
    cairn(&["restore", &data, "--to", "2999-01-01", "--into", &directory.text("end")]).expect(0, "has the state of");
    let server = directory.serve("end", &[]);
    assert_eq!(server.client().run("DBSIZE"), Reply::Integer(0));
    cairn(&["restore", &data, "--to", "2999-01-01", "--into", &directory.text("end")]).expect(2, "is not empty");
    assert!(before == contents(&directory.path("data/cairn-log")), "the restore has changed the original log");
}

#[test]
fn restore_names_the_earliest_possible_time() {
    let directory = Directory::new();
    {
        let server = directory.serve("data", &[]);
        let mut client = server.client();
        for number in 0..5 {
            client.run(&format!("SET key {number}"));
        }
        checkpoint(&mut client);
        client.run("SET key last");
    }
    let data = directory.text("data");
    let refused = cairn(&["restore", &data, "--to", "1700000000", "--into", &directory.text("early")]);
    refused.expect(2, "is too early: what was kept begins at ");
    assert!(!directory.path("early").exists());
    let earliest = refused.error.split("begins at ").nth(1).unwrap().split(' ').next().unwrap();
    cairn(&["restore", &data, "--to", earliest, "--into", &directory.text("first")]).expect(0, "1 slot,");
    let server = directory.serve("first", &[]);
    assert_eq!(server.client().run("GET key"), Reply::bulk("4"));
}

#[test]
fn import_from_redis_and_export_to_redis() {
    let directory = Directory::new();
    // Creates append-only files with a base file and an increment, and a snapshot.
    let redis = Server::start_redis(&["--appendonly", "yes", "--save", ""]);
    let mut client = redis.client();
    for number in 0..500 {
        client.run(&format!("SET key:{number} {number}"));
    }
    client.run("SELECT 9");
    client.run("SET later 1 PXAT 4000000000000");
    wait_until("the rewrite starts", || !client.run("BGREWRITEAOF").is_error());
    wait_until("the rewrite ends", || client.info("persistence", "aof_rewrite_in_progress") == "0");
    client.run("MULTI");
    client.run("APPEND later 2");
    client.run("DEL later:none");
    client.run("EXEC");
    client.run("SAVE");
    let aof = redis.path("appendonlydir").to_str().unwrap().to_owned();
    let rdb = redis.path("dump.rdb").to_str().unwrap().to_owned();
    for (from, name) in [(["--aof", &aof], "of-aof"), (["--rdb", &rdb], "of-rdb")] {
        let into = directory.text(name);
        cairn(&[&["import", "--into", &into], &from[..]].concat()).expect(0, "has 501 keys");
        cairn(&["check", &into]).expect(0, "500 slots, ");
        cairn(&[&["import", "--into", &into], &from[..]].concat()).expect(2, "holds a log already");
        cairn(&["check", &into]).expect(0, "500 slots, ");
        let server = directory.serve(name, &[]);
        let mut client = server.client();
        assert_eq!(client.run("DBSIZE"), Reply::Integer(500));
        client.run("SELECT 9");
        assert_eq!(client.run("GET later"), Reply::bulk("12"));
        assert_eq!(client.run("PEXPIRETIME later"), Reply::Integer(4_000_000_000_000));
        drop(server);
        // Exports the data and loads it with redis-server.
        let out = directory.path(&format!("redis-{name}"));
        fs::create_dir(&out).unwrap();
        let file = out.join("dump.rdb").to_str().unwrap().to_owned();
        cairn(&["export", &into, "--rdb", &file]).expect(0, "has 501 keys");
        let redis = Server::start_redis(&["--dir", out.to_str().unwrap()]);
        let mut client = redis.client();
        assert_eq!(client.run("GET key:499"), Reply::bulk("499"));
        assert_eq!(client.run("DBSIZE"), Reply::Integer(500));
        client.run("SELECT 9");
        assert_eq!(client.run("GET later"), Reply::bulk("12"));
    }
    // If the import fails, it leaves no files behind.
    fs::write(directory.path("bad.rdb"), b"REDIS0011 and nonsense").unwrap();
    let bad = directory.text("bad.rdb");
    cairn(&["import", "--rdb", &bad, "--into", &directory.text("bad")]).expect(2, "bad.rdb: RDB: ");
    assert!(!directory.path("bad").exists());
    cairn(&["import", "--rdb", &directory.text("none.rdb"), "--into", &directory.text("bad")]).expect(2, "none.rdb");
    cairn(&["import", "--aof", &directory.text("of-aof"), "--into", &directory.text("bad")]).expect(2, "no manifest");
    assert!(!directory.path("bad").exists());
    fs::create_dir_all(directory.path("bad/cairn-log")).unwrap();
    fs::write(directory.path("bad/cairn-log/notes"), b"mine").unwrap();
    cairn(&["import", "--rdb", &rdb, "--into", &directory.text("bad")]).expect(2, "contains notes, which is not part");
    assert_eq!(fs::read(directory.path("bad/cairn-log/notes")).unwrap(), b"mine");
    // A message tells that the append-only file ends within a command.
    fs::write(directory.path("single.aof"), b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n*3\r\n$3\r\nSE").unwrap();
    let single = directory.text("single.aof");
    let torn = cairn(&["import", "--aof", &single, "--into", &directory.text("torn")]);
    torn.expect(1, "has 1 key.");
    torn.expect(1, "ends within a command");
    // The import accepts databases above 15, and tells which directive the server needs.
    fs::write(
        directory.path("high.aof"),
        b"*2\r\n$6\r\nSELECT\r\n$2\r\n40\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n",
    )
    .unwrap();
    let high = cairn(&["import", "--aof", &directory.text("high.aof"), "--into", &directory.text("high")]);
    high.expect(0, "needs \"databases 41\"");
}

#[test]
fn the_log_of_an_unfinished_import_is_not_used() {
    let directory = Directory::new();
    create_data(&directory, "data");
    File::create(directory.path("data/cairn-log/moving-in")).unwrap();
    let data = directory.text("data");
    cairn(&["check", &data]).expect(2, "is incomplete");
    cairn(&["export", &data, "--rdb", &directory.text("x.rdb")]).expect(2, "is incomplete");
    cairn(&["restore", &data, "--to", "2999-01-01", "--into", &directory.text("x")]).expect(2, "is incomplete");
    let lines = cairn(&["log", &data, "--key", "key:1"]);
    assert_eq!(lines_with(&lines, "key:1").len(), lines.out.lines().count());
}

/// The server writes a new log to `cairn-log.complete`, removes the old one, and then renames the new one. After a
/// crash in between, the tool and the server must use the new log.
#[test]
fn a_complete_new_log_is_found_before_it_is_renamed() {
    let directory = Directory::new();
    create_data(&directory, "data");
    fs::rename(directory.path("data/cairn-log"), directory.path("data/cairn-log.complete")).unwrap();
    fs::create_dir(directory.path("data/cairn-log")).unwrap();
    fs::write(directory.path("data/cairn-log/slots-0000"), b"old").unwrap();
    for path in ["data", "data/cairn-log"] {
        cairn(&["check", &directory.text(path)]).expect(0, "104 records (101 in slot logs, 3 in the journal)");
    }
    let server = directory.serve("data", &[]);
    assert_eq!(server.client().run("GET key:1"), Reply::bulk("a"));
    assert!(!directory.path("data/cairn-log.complete").exists());
}
