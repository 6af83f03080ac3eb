//! Exchanges RDB files, DUMP payloads and append-only files with redis-server, in both directions.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use cairn::rdb::aof::{AofEvent, AofFiles};
use cairn::rdb::{RdbEvent, RdbReadOptions, RdbReader, RdbValue, RdbWriteOptions, RdbWriter, SavedKey};

use crate::support::{Client, Random, Reply, Server, check, escape, temporary_directory, wait_until};
use cairn::types::features::FeatureSet;

const FUTURE_MS: u64 = 4_000_000_000_000;
/// Databases of the samples. The first one has the values under simple keys, the others have them as keys.
const DATABASES: [u64; 3] = [0, 3, 15];

/// Value and expiry in Unix milliseconds, by database number and key.
type DataSet = BTreeMap<(u64, Vec<u8>), (Vec<u8>, Option<u64>)>;

/// Returns string values of every encoding, with lengths around the limits of the encodings.
fn values() -> Vec<Vec<u8>> {
    let mut random = Random::new(42);
    let mut values: Vec<Vec<u8>> = Vec::new();
    for len in [0, 1, 19, 20, 21, 22, 63, 64, 65, 264, 265, 8192, 8200, 16_383, 16_384, 1 << 20] {
        values.push(vec![b'a'; len]);
        values.push((0..len).map(|_| random.next() as u8).collect());
        values.push((0..len).map(|_| random.pick(b"abc ")).collect());
    }
    let edges = [i64::from(i8::MAX), i64::from(i16::MAX), i64::from(i32::MAX), i64::from(u32::MAX), 10_000, 0];
    for edge in edges {
        for number in [edge - 1, edge, edge + 1, -edge - 1, -edge - 2, -edge] {
            values.push(number.to_string().into_bytes());
        }
    }
    let texts = ["00012", "-0", "+1", " 1", "1 ", "1.0", "9223372036854775807", "-9223372036854775808"];
    values.extend(texts.iter().map(|text| text.as_bytes().to_vec()));
    values.extend([b"9223372036854775808".to_vec(), b"\0\r\n\xff\xfe".to_vec(), (0..=255).collect()]);
    values
}

/// Returns the test data: all values under simple keys, and all values as keys. Some keys have an expiry.
fn samples() -> DataSet {
    let mut samples = DataSet::new();
    for (number, value) in values().into_iter().enumerate() {
        let expiry_ms = (number % 3 == 1).then_some(FUTURE_MS + number as u64);
        samples.insert((0, format!("value:{number}").into_bytes()), (value.clone(), expiry_ms));
        let db = DATABASES[1 + number % 2];
        // Uses the value as a key, so that keys have all encodings, too.
        samples.insert((db, value), (number.to_string().into_bytes(), expiry_ms));
    }
    samples
}

fn select(client: &mut Client, db: u64) {
    assert_eq!(client.run(&format!("SELECT {db}")), Reply::ok());
}

fn set_all(client: &mut Client, samples: &DataSet) {
    for ((db, key), (value, expiry_ms)) in samples {
        select(client, *db);
        assert_eq!(client.command(&[b"SET", &key[..], value]), Reply::ok());
        if let Some(expiry_ms) = expiry_ms {
            let expiry = expiry_ms.to_string();
            assert_eq!(client.command(&[b"PEXPIREAT", &key[..], expiry.as_bytes()]), Reply::Integer(1));
        }
    }
}

/// Asserts that a server has exactly these keys.
fn check_all(client: &mut Client, samples: &DataSet) {
    for db in 0..16 {
        select(client, db);
        let count = samples.keys().filter(|(of, _)| *of == db).count();
        assert_eq!(client.run("DBSIZE"), Reply::Integer(count as i64), "database {db}");
    }
    for ((db, key), (value, expiry_ms)) in samples {
        select(client, *db);
        let found = client.command(&[b"GET", &key[..]]);
        assert!(found == Reply::Bulk(value.clone()), "{} has the value {found:?}", escape(key));
        let expiry = client.command(&[b"PEXPIRETIME", &key[..]]);
        assert_eq!(expiry, Reply::Integer(expiry_ms.map_or(-1, |expiry_ms| expiry_ms as i64)));
    }
}

/// Returns all keys of a file, and its auxiliary fields.
fn read_file(path: &Path) -> (DataSet, BTreeMap<String, String>) {
    let mut reader = RdbReader::new(File::open(path).unwrap(), RdbReadOptions::default()).unwrap();
    let (mut db, mut expected_count) = (0, 0);
    let (mut keys, mut aux) = (DataSet::new(), BTreeMap::new());
    loop {
        match reader.next().unwrap_or_else(|error| panic!("{error}")) {
            RdbEvent::Aux { name, value } => {
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                aux.insert(text(name), text(value));
            }
            RdbEvent::SelectDb(selected) => db = selected,
            RdbEvent::ResizeDb { keys, .. } => expected_count += keys,
            RdbEvent::SlotInfo { .. }
            | RdbEvent::SlotImport { .. }
            | RdbEvent::CatalogItem(_)
            | RdbEvent::EmptyKey(_) => {}
            RdbEvent::Key(saved) => {
                let RdbValue::String(value) = saved.value else { panic!("not a string") };
                keys.insert((db, saved.key.to_vec()), (value.to_vec(), saved.expiry_ms));
            }
            RdbEvent::SkippedKey(_) | RdbEvent::ModuleData { .. } => panic!("the reader skips no values"),
            RdbEvent::HashTemplate | RdbEvent::Command(_) => panic!("only Redis 8.10 and Valkey 9.2 write this"),
            RdbEvent::End => break,
        }
    }
    assert_eq!(expected_count, keys.len() as u64);
    (keys, aux)
}

fn write_file(path: &Path, samples: &DataSet, options: RdbWriteOptions) {
    let mut writer = RdbWriter::new(BufWriter::new(File::create(path).unwrap()), options).unwrap();
    writer.write_header(1_700_000_000, 1_000_000, false).unwrap();
    for db in DATABASES {
        let of_db = || samples.iter().filter(move |((of, _), _)| *of == db);
        let expiring = of_db().filter(|(_, (_, expiry_ms))| expiry_ms.is_some()).count();
        writer.select_db(db).unwrap();
        writer.resize_db(of_db().count() as u64, expiring as u64).unwrap();
        for ((_, key), (value, expiry_ms)) in of_db() {
            writer.write_key(&SavedKey::new(key, RdbValue::String(value), *expiry_ms)).unwrap();
        }
    }
    let bytes = writer.bytes_written();
    writer.finish().unwrap();
    assert_eq!(fs::metadata(path).unwrap().len(), bytes + 9);
}

/// A temporary directory for files that a server loads at its start.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Directory {
        Directory(temporary_directory())
    }

    fn text(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

const OPTIONS: [RdbWriteOptions; 3] = [
    RdbWriteOptions { compression: true, checksum: true, peer: FeatureSet::REDIS_FORMAT, version: None },
    RdbWriteOptions { compression: false, checksum: true, peer: FeatureSet::REDIS_FORMAT, version: None },
    RdbWriteOptions { compression: true, checksum: false, peer: FeatureSet::REDIS_FORMAT, version: None },
];

#[test]
fn cairn_reads_snapshots_of_redis() {
    for options in OPTIONS {
        let arguments = ["--rdbcompression", yes_no(options.compression), "--rdbchecksum", yes_no(options.checksum)];
        let redis = Server::start_redis(&arguments);
        let mut client = redis.client();
        let mut samples = samples();
        set_all(&mut client, &samples);
        // Redis also saves expired keys that are not deleted yet.
        client.run("DEBUG SET-ACTIVE-EXPIRE 0");
        select(&mut client, 0);
        check(&mut client, "MULTI\nSET past v PX 1\nPEXPIRETIME past");
        let past_ms = client.run("EXEC").items()[1].integer() as u64;
        samples.insert((0, b"past".to_vec()), (b"v".to_vec(), Some(past_ms)));
        std::thread::sleep(std::time::Duration::from_millis(3));
        assert_eq!(client.run("SAVE"), Reply::ok());
        let (keys, aux) = read_file(&redis.path("dump.rdb"));
        assert!(keys == samples, "{options:?}");
        assert_eq!(aux["redis-bits"], "64");
    }
}

#[test]
fn idle_times_and_frequencies_are_read() {
    for (policy, idle, frequency) in [("allkeys-lru", Some(777), None), ("allkeys-lfu", None, Some(99))] {
        let redis = Server::start_redis(&["--maxmemory", "1gb", "--maxmemory-policy", policy]);
        let mut client = redis.client();
        client.run("SET key value");
        let payload = client.run("DUMP key").bytes().to_vec();
        let option: &[&[u8]] = if idle.is_some() { &[b"IDLETIME", b"777"] } else { &[b"FREQ", b"99"] };
        assert_eq!(
            client.command(&[&[&b"RESTORE"[..], b"key", b"0", &payload, b"REPLACE"], option].concat()),
            Reply::ok()
        );
        client.run("SAVE");
        let mut reader =
            RdbReader::new(File::open(redis.path("dump.rdb")).unwrap(), RdbReadOptions::default()).unwrap();
        let found = loop {
            if let RdbEvent::Key(saved) = reader.next().unwrap() {
                break (saved.idle_seconds, saved.frequency);
            }
        };
        assert_eq!(found.1, frequency);
        assert!(found.0 == idle || found.0 == idle.map(|seconds| seconds + 1), "{found:?}");
    }
}

#[test]
fn the_error_for_an_unsupported_value_names_type_key_and_offset() {
    let redis = Server::start_redis(&[]);
    redis.client().run("SADD some:key member");
    redis.client().run("SAVE");
    let mut file = fs::read(redis.path("dump.rdb")).unwrap();
    let name = file.windows(9).position(|bytes| bytes == b"\x08some:key").expect("the key");
    // Changes the type of the value to 6, which only early modules have used.
    file[name - 1] = 6;
    let mut reader = RdbReader::new(&file[..], RdbReadOptions::default()).unwrap();
    let error = loop {
        match reader.next() {
            Ok(RdbEvent::Key(_) | RdbEvent::End) => panic!("the value was read without an error"),
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    let text = error.to_string();
    assert!(text.contains("value type 'module-early' of key \"some:key\" at offset "), "{text}");
    assert_eq!(error.offset as usize, name - 1);
}

#[test]
fn redis_loads_snapshots_of_cairn() {
    for options in OPTIONS {
        let (directory, samples) = (Directory::new(), samples());
        // Redis does not load expired keys.
        let mut written = samples.clone();
        written.insert((0, b"past".to_vec()), (b"v".to_vec(), Some(1_000)));
        write_file(&directory.0.join("ours.rdb"), &written, options);
        let redis = Server::start_redis(&["--dir", directory.text(), "--dbfilename", "ours.rdb"]);
        let mut client = redis.client();
        client.wait_for("PING", &Reply::Status(b"PONG".to_vec()));
        check_all(&mut client, &samples);
        let loaded = client.run("DEBUG DIGEST");
        client.run("FLUSHALL");
        set_all(&mut client, &samples);
        assert_eq!(client.run("DEBUG DIGEST"), loaded);
        // Redis saves the same keys again.
        client.run("SAVE");
        let (again, _) = read_file(&directory.0.join("ours.rdb"));
        assert!(again == samples);
    }
}

#[test]
fn payloads_of_strings_can_be_exchanged() {
    for compression in [true, false] {
        let arguments = ["--rdbcompression", yes_no(compression)];
        let servers = [Server::start_with(&arguments), Server::start_redis(&arguments)];
        let [mut ours, mut theirs] = [servers[0].client(), servers[1].client()];
        for value in values() {
            for client in [&mut ours, &mut theirs] {
                assert_eq!(client.command(&[b"SET", b"key", &value[..]]), Reply::ok());
            }
            let dumped = ours.run("DUMP key").bytes().to_vec();
            let expected = theirs.run("DUMP key").bytes().to_vec();
            // Payloads without compression must be equal. Compressed payloads may differ.
            if !compression || value.len() <= 20 {
                assert_eq!(escape(&dumped), escape(&expected), "{}", escape(&value[..value.len().min(50)]));
            } else {
                assert!(dumped.len() <= value.len() + 16);
                // The payload must not be much larger than that of Redis.
                assert!(dumped.len() <= expected.len() * 5 / 4 + 16, "{} and {}", dumped.len(), expected.len());
            }
            for (client, payload) in [(&mut theirs, &dumped), (&mut ours, &expected)] {
                assert_eq!(client.command(&[&b"RESTORE"[..], b"copy", b"0", payload, b"REPLACE"]), Reply::ok());
                assert!(client.run("GET copy") == Reply::Bulk(value.clone()));
            }
            assert_eq!(ours.run("OBJECT ENCODING copy"), theirs.run("OBJECT ENCODING copy"));
        }
        assert_eq!(ours.run("DUMP none"), Reply::Null);
    }
}

#[test]
fn payloads_of_every_type_can_be_exchanged() {
    let (server, redis) = (Server::start(), Server::start_redis(&[]));
    let (mut ours, mut theirs) = (server.client(), redis.client());
    for (command, read_command) in [
        ("RPUSH key a 1 b", "LRANGE key 0 -1"),
        ("SADD key 1 2 3", "SMEMBERS key"),
        ("SADD key member", "SMEMBERS key"),
        ("ZADD key 1 a 2.5 b", "ZRANGE key 0 -1 WITHSCORES"),
        ("HSET key field value", "HGETALL key"),
        ("XADD key 1-1 field value", "XRANGE key - +"),
        ("PFADD key a b c", "PFCOUNT key"),
    ] {
        theirs.run("DEL key");
        theirs.run(command);
        let expected = theirs.run(read_command);
        let payload = theirs.run("DUMP key").bytes().to_vec();
        assert_eq!(ours.command(&[&b"RESTORE"[..], b"key", b"0", &payload, b"REPLACE"]), Reply::ok(), "{command}");
        assert_eq!(ours.run(read_command), expected, "{command}");
        let payload = ours.run("DUMP key").bytes().to_vec();
        assert_eq!(theirs.command(&[&b"RESTORE"[..], b"key", b"0", &payload, b"REPLACE"]), Reply::ok(), "{command}");
        assert_eq!(theirs.run(read_command), expected, "{command}");
    }
}

/// Reads append-only files. Returns the data set after all commands, and notes about transactions, the ends of files
/// and a truncated end. Supports only the commands of the test below.
fn replay(directory: &Path) -> (DataSet, Vec<String>) {
    let (mut data, mut db, mut notes) = (DataSet::new(), 0, Vec::new());
    let files =
        AofFiles::find(directory, "appendonlydir".as_ref(), "appendonly.aof".as_ref(), RdbReadOptions::default());
    let mut files = files.unwrap_or_else(|error| panic!("{error}")).expect("append-only files");
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).unwrap().parse::<u64>().unwrap();
    loop {
        match files.next().unwrap_or_else(|error| panic!("{error}")) {
            AofEvent::Snapshot(RdbEvent::SelectDb(selected)) => db = selected,
            AofEvent::Snapshot(RdbEvent::Key(saved)) => {
                let RdbValue::String(value) = saved.value else { panic!("not a string") };
                data.insert((db, saved.key.to_vec()), (value.to_vec(), saved.expiry_ms));
            }
            AofEvent::Snapshot(_) => {}
            AofEvent::Command(command) => {
                let arguments: Vec<&[u8]> = command.arguments().collect();
                match (arguments[0].to_ascii_uppercase().as_slice(), &arguments[1..]) {
                    (b"SELECT", [selected]) => db = number(selected),
                    (b"SET", [key, value]) => drop(data.insert((db, key.to_vec()), (value.to_vec(), None))),
                    (b"PEXPIREAT", [key, expiry_ms]) => {
                        data.get_mut(&(db, key.to_vec())).unwrap().1 = Some(number(expiry_ms));
                    }
                    (b"DEL", [key]) => drop(data.remove(&(db, key.to_vec()))),
                    (b"MULTI" | b"EXEC", []) => notes.push(escape(arguments[0])),
                    _ => panic!("{:?}", arguments.iter().map(|part| escape(part)).collect::<Vec<_>>()),
                }
            }
            AofEvent::Time(seconds) => assert!(seconds > 1_700_000_000),
            AofEvent::Truncated { valid_bytes, bytes } => notes.push(format!("truncated {}", bytes - valid_bytes)),
            AofEvent::FileEnd => notes.push("next file".into()),
            AofEvent::End => return (data, notes),
        }
    }
}

#[test]
fn cairn_reads_append_only_files_of_redis() {
    for preamble in [true, false] {
        let directory = Directory::new();
        let redis = Server::start_redis(&[
            "--dir",
            directory.text(),
            "--appendonly",
            "yes",
            // With the default, Redis may delay writes to the file while it waits for the disk.
            "--appendfsync",
            "no",
            "--aof-timestamp-enabled",
            "yes",
            "--aof-use-rdb-preamble",
            yes_no(preamble),
        ]);
        let mut client = redis.client();
        let mut samples = samples();
        set_all(&mut client, &samples);
        let (found, notes) = replay(&directory.0);
        assert!(found == samples && notes == ["next file"], "{notes:?}");

        client.run("BGREWRITEAOF");
        wait_until("the append-only file is rewritten", || {
            client.info("persistence", "aof_rewrite_in_progress") == "0"
                && client.info("persistence", "aof_rewrite_scheduled") == "0"
        });
        select(&mut client, 0);
        for line in ["MULTI", "SET value:0 new", "SET value:1 new", "EXEC", "DEL value:2"] {
            client.run(line);
        }
        samples.insert((0, b"value:0".to_vec()), (b"new".to_vec(), None));
        samples.insert((0, b"value:1".to_vec()), (b"new".to_vec(), None));
        samples.remove(&(0, b"value:2".to_vec()));
        let (found, notes) = replay(&directory.0);
        assert!(found == samples && notes == ["next file", "MULTI", "EXEC"], "{notes:?}");

        // Cuts the file in the middle of EXEC, as a crash could do. The whole transaction must be ignored.
        drop(redis);
        let mut files = fs::read_dir(directory.0.join("appendonlydir")).unwrap().map(|file| file.unwrap().path());
        let increment = files.find(|path| path.to_str().unwrap().ends_with(".2.incr.aof")).unwrap();
        let bytes = fs::read(&increment).unwrap();
        let exec = bytes.windows(4).position(|word| word == b"EXEC").unwrap();
        fs::write(&increment, &bytes[..exec + 2]).unwrap();
        let (_, notes) = replay(&directory.0);
        assert_eq!(notes[..2], ["next file", "MULTI"]);
        assert!(notes[2].starts_with("truncated "), "{notes:?}");
    }
}

/// The data is large enough for a second snapshot thread. SAVE reads the log. BGSAVE reads each hash from memory in parts.
#[test]
fn redis_loads_a_snapshot_of_several_threads() {
    let server = Server::start();
    let mut client = server.client();
    let fill = "for i = 1, 2000 do
        local value = string.rep(i .. ARGV[1], 200)
        redis.call('set', i, value, 'pxat', 4e12 + i)
        redis.call('hset', 'hash' .. i % 8, i, value)
    end";
    for db in [0, 3, 15] {
        select(&mut client, db);
        assert!(!client.command(&["EVAL", fill, "0", &db.to_string()]).is_error());
    }
    let read_all = |client: &mut Client| {
        let read = "local found = {}
            for i = 1, 2000 do
                found[i] = redis.sha1hex(redis.call('get', i) .. redis.call('pexpiretime', i) .. redis.call('hget', 'hash' .. i % 8, i))
            end
            return found";
        [0, 3, 15].map(|db| {
            select(client, db);
            client.command(&["EVAL", read, "0"]).items().to_vec()
        })
    };
    let expected = read_all(&mut client);
    for command in ["SAVE", "BGSAVE"] {
        assert!(!client.run(command).is_error());
        wait_until("the snapshot is written", || client.info("persistence", "rdb_bgsave_in_progress") == "0");
        let redis = Server::start_redis(&["--dir", server.path("").to_str().unwrap()]);
        redis.client().wait_for("DBSIZE", &Reply::Integer(2008));
        for db in 0..16 {
            let [own, loaded] = [&mut client, &mut redis.client()].map(|one| {
                select(one, db);
                one.run("DBSIZE")
            });
            assert_eq!(loaded, own, "{command}: database {db}");
        }
        assert!(read_all(&mut redis.client()) == expected, "{command}");
        fs::remove_file(server.path("dump.rdb")).unwrap();
    }
}

#[test]
fn a_background_save_has_no_write_that_follows_its_reply() {
    for appendonly in ["yes", "no"] {
        let server = Server::start_with(&["--appendonly", appendonly]);
        let mut client = server.client();
        // The rewrite occupies the thread of the checkpoints for 100 seconds. A save would sleep after each key, too.
        check(&mut client, "CONFIG SET rdb-key-save-delay 100000000 => +OK\nBGREWRITEAOF => contains \"started\"");
        wait_until("the rewrite runs", || client.info("persistence", "aof_rewrite_in_progress") == "1");
        check(&mut client, "BGSAVE => contains \"started\"\nSET later 1 => +OK");
        wait_until("the snapshot is written", || client.info("persistence", "rdb_bgsave_in_progress") == "0");
        assert!(!fs::read(server.path("dump.rdb")).unwrap().windows(5).any(|bytes| bytes == b"later"));

        check(&mut client, "CONFIG SET rdb-key-save-delay 0 => +OK\nSETRANGE large 5000000 x => :5000001");
        client.send(b"BGSAVE\r\nFLUSHDB\r\n");
        assert_eq!(client.reply(), Reply::Status(b"Background saving started".to_vec()));
        assert_eq!(client.reply(), Reply::ok());
        wait_until("the snapshot is written", || client.info("persistence", "rdb_bgsave_in_progress") == "0");
        let redis = Server::start_redis(&["--dir", server.path("").to_str().unwrap()]);
        redis.client().wait_for("DBSIZE", &Reply::Integer(2));
    }
}

#[test]
fn a_flush_cancels_the_save_of_a_save_point_and_the_next_save_ends() {
    let server = Server::start();
    let mut client = server.client();
    // On a busy machine, a save can end before the flush arrives.
    wait_until("a flush has cancelled a save", || {
        check(&mut client, "CONFIG SET save \"\"\nDEBUG POPULATE 200000\nSET key value\nCONFIG SET save \"1 1\"");
        let saves = client.info("persistence", "rdb_saves");
        wait_until("a save has begun", || {
            client.info("persistence", "rdb_bgsave_in_progress") == "1"
                || client.info("persistence", "rdb_saves") != saves
        });
        check(&mut client, "FLUSHDB => +OK\nSET later value");
        wait_until("a save has ended", || client.info("persistence", "rdb_changes_since_last_save") == "0");
        server.log().contains("The background save was cancelled")
    });
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "ok");
}

#[test]
fn without_a_log_flushall_during_a_save_replies_after_a_snapshot_without_keys() {
    let server = Server::start_with(&["--appendonly", "no"]);
    let mut client = server.client();
    check(&mut client, "DEBUG POPULATE 200000\nBGSAVE\nFLUSHALL ASYNC => +OK");
    assert_eq!(client.info("persistence", "rdb_saves"), "2");
    check(&mut client, "DEBUG RELOAD NOSAVE => +OK\nDBSIZE => :0");
}
