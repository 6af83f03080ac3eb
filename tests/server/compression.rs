//! Compression of idle values. `CAIRN_TEST_COMPRESSION=1` runs all other tests with compressed values, too.

use std::fs;
use std::ops::Range;

use cairn::store::ValueType;

use crate::atomic_moves::send_all;
use crate::conformance::{USUAL, assert_in_sync, change, digest, fill, key, wait_for_job};
use crate::discarded_writes::follow;
use crate::support::{Client, DataDirectory, EAGER_COMPRESSION, Random, Reply, Server, check, wait_until};
use crate::tiering::number;

const MAXMEMORY: u64 = 32 << 20;
const LIMITED: &[&str] = &["--maxmemory", "32mb", "--repl-diskless-sync-delay", "0"];
/// The plain values of these keys have twice `MAXMEMORY`.
const KEYS: Range<u64> = 0..60_000;

/// Returns a text of 1 KB that shrinks only with a dictionary. Each `language` has its own 300 words.
fn text(language: u64, key: u64) -> String {
    let mut random = Random::new(key);
    (0..32).map(|_| noise((language << 32) + random.below(300) as u64, 31)).collect::<Vec<_>>().join("-")
}

fn noise(seed: u64, bytes: usize) -> String {
    let mut random = Random::new(seed);
    (0..bytes).map(|_| char::from(b'a' + random.below(26) as u8)).collect()
}

/// A third of the keys are strings, a third hashes, and a third JSON documents.
fn write_line(language: u64, key: u64) -> String {
    match (key % 3, text(language, key)) {
        (0, text) => format!("SET k{key} {text}"),
        (1, text) => format!("HSET k{key} id {key} text {text}"),
        (_, text) => format!("JSON.SET k{key} $ {{\"text\":\"{text}\"}}"),
    }
}

fn write(server: &Server, language: u64, keys: Range<u64>) {
    send_all(&mut server.client(), keys.map(|key| write_line(language, key)));
}

fn assert_reads(client: &mut Client, language: u64, keys: Range<u64>) {
    for keys in Vec::from_iter(keys).chunks(100) {
        for key in keys {
            let (command, rest) = [("GET", ""), ("HGET", " text"), ("JSON.GET", " .text")][*key as usize % 3];
            client.send_line(&format!("{command} k{key}{rest}"));
        }
        keys.iter().for_each(|key| assert!(client.reply().text().trim_matches('"') == text(language, *key), "{key}"));
    }
}

fn assert_has_all(server: &Server, language: u64) {
    let mut client = server.client();
    assert_reads(&mut client, language, KEYS);
    assert!(number(&mut client, "compression_saved_bytes") > MAXMEMORY / 2);
    assert!(number(&mut client, "used_memory_peak") < MAXMEMORY / 3 * 4, "{}", client.run("INFO memory").text());
}

fn is_compressed(client: &mut Client, key: u64) -> bool {
    client.run(&format!("MEMORY USAGE k{key}")).integer() < 800
}

#[test]
fn twice_the_memory_is_written_restarted_replicated_and_imported() {
    let [directory, of_snapshot] = [(); 2].map(|()| DataDirectory::new());
    let server = Server::start_on(&directory, LIMITED);
    write(&server, 1, KEYS);
    assert_has_all(&server, 1);
    let server = server.kill_and_restart(&directory, LIMITED);
    assert_has_all(&server, 1);
    let replica = Server::start_with(LIMITED);
    follow(&replica, &server);
    check(&mut server.client(), "BGSAVE");
    wait_for_job(&server, "rdb_bgsave_in_progress");
    fs::copy(directory.path("dump.rdb"), of_snapshot.path("dump.rdb")).unwrap();
    write(&server, 1, KEYS);
    assert_in_sync(&server, &replica);
    assert_has_all(&replica, 1);
    assert_has_all(&Server::start_on(&of_snapshot, LIMITED), 1);
}

#[test]
fn nothing_is_compressed_below_the_limit_or_without_the_directive() {
    let server = Server::start_with(&["--maxmemory", "1gb"]);
    let mut client = server.client();
    write(&server, 1, KEYS);
    assert_eq!(number(&mut client, "compressed_keys"), 0);
    check(&mut client, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 32mb");
    wait_until("the data fits", || number(&mut client, "used_memory") < MAXMEMORY + (1 << 20));
    assert_eq!(number(&mut client, "evicted_keys"), 0);
    check(&mut client, "FLUSHALL SYNC\nCONFIG SET compression no");
    write(&server, 1, KEYS);
    assert_eq!(number(&mut client, "compressed_keys") + number(&mut client, "compressed_bytes"), 0);
    assert!(number(&mut client, "evicted_keys") > KEYS.end / 2);
}

#[test]
fn hot_values_stay_plain_and_a_single_read_expands_none() {
    let server = Server::start_with(&[LIMITED, &["--maxmemory-policy", "allkeys-lru"]].concat());
    let mut client = server.client();
    write(&server, 1, KEYS);
    let before = number(&mut client, "compressed_keys");
    assert_reads(&mut client, 1, KEYS);
    assert!(number(&mut client, "compressed_keys") >= before);
    for first in (KEYS.end..KEYS.end + 20_000).step_by(100) {
        send_all(&mut client, (first..first + 100).map(|key| write_line(1, key)));
        (0..2).for_each(|_| assert_reads(&mut client, 1, 0..30));
    }
    assert!((0..30).filter(|key| is_compressed(&mut client, *key)).count() < 5);
    assert!((KEYS.end..KEYS.end + 100).filter(|key| is_compressed(&mut client, *key)).count() > 50);
}

#[test]
fn scripts_and_transactions_read_and_change_more_than_the_memory() {
    let server = Server::start_with(LIMITED);
    let mut client = server.client();
    send_all(&mut client, (0..5000).map(|key| format!("SET k{key} {}", text(1, key).repeat(20))));
    for call in ["'strlen', 'k' .. i", "'strlen', 'k' .. i", "'setrange', 'k' .. i, 0, 'x'"] {
        let script = format!("for i = 0, 4999 do redis.call({call}) end return redis.call('info', 'memory')");
        assert_keeps_limit(&client.run(&format!("EVAL \"{script}\" 0")));
    }
    check(&mut client, "MULTI");
    send_all(&mut client, (0..5000).map(|key| format!("SETRANGE k{key} 1 y")).chain(["INFO memory".into()]));
    assert_keeps_limit(client.run("EXEC").items().last().unwrap());
    (0..5000).for_each(|key| assert_eq!(client.run(&format!("GETRANGE k{key} 0 1")).text(), "xy"));
}

fn assert_keeps_limit(info: &Reply) {
    let used_bytes: u64 = info.text().lines().find_map(|it| it.strip_prefix("used_memory:")).unwrap().parse().unwrap();
    assert!(used_bytes < MAXMEMORY / 3 * 4, "{}", info.text());
}

#[test]
fn a_hash_tag_whose_values_do_not_shrink_does_not_stop_the_others() {
    for _ in 0..4 {
        let (server, mut random) = (Server::start_with(LIMITED), Random::new(1));
        let mut client = server.client();
        for key in 0..2400 {
            let (tag, value) = match key % 8 {
                0 => ("image", Vec::from_iter((0..20_000).map(|_| random.next() as u8))),
                _ => ("text", text(1, key).repeat(20).into_bytes()),
            };
            assert_eq!(client.command(&[b"SET", format!("{{{tag}}}{key}").as_bytes(), &value[..]]), Reply::ok());
        }
    }
}

#[test]
fn no_write_is_refused_while_readers_lock_the_values_that_shrink() {
    let server = Server::start_with(&[LIMITED, &["--io-threads", "2"]].concat());
    let (mut writer, mut reader) = (server.client(), server.client());
    send_all(&mut writer, (0..40_000).map(|key| format!("SET {{t}}{key} {}", text(1, key))));
    let read = Vec::from_iter(["EXISTS".into()].into_iter().chain((0..20_000).map(|key| format!("{{t}}{key}"))));
    std::thread::scope(|scope| {
        let reads = scope.spawn(|| (0..100).for_each(|_| assert_eq!(reader.command(&read), Reply::Integer(20_000))));
        for key in (0..1000).take_while(|_| !reads.is_finished()) {
            assert_eq!(writer.run(&format!("SET w{key} {}", text(1, key))), Reply::ok());
        }
    });
}

#[test]
fn a_full_server_learns_from_overwritten_values() {
    let server = Server::start_with(LIMITED);
    let (mut client, mut random) = (server.client(), Random::new(1));
    let mut set_noise = |key: &u64| {
        let bytes = Vec::from_iter((0..2000).map(|_| random.next() as u8));
        !client.command(&[b"SET", format!("k{key}").as_bytes(), &bytes[..]]).is_error()
    };
    let count = KEYS.take_while(&mut set_noise).count() as u64;
    (0..100).for_each(|key| _ = client.run(&format!("DEL k{key}")));
    for key in 100..count {
        wait_until("there is room", || {
            !client.run(&format!("SET k{key} {}", &text(1, key).repeat(2)[..2000])).is_error()
        });
    }
    for key in count..2 * count {
        wait_until("the values shrink", || !client.run(&format!("SET k{key} {}", text(1, key).repeat(2))).is_error());
    }
}

#[test]
fn a_hash_keeps_the_order_of_its_fields() {
    let server = Server::start_with(EAGER_COMPRESSION);
    let (mut client, mut orders) = (server.client(), Vec::new());
    for count in (10..60).chain([600, 1000]) {
        // The names are random. With similar names, the number of compressed hashes depends too much on the server's seed.
        let name = |field: u64| noise(count << 16 | field, 12);
        let fields = Vec::from_iter((0..count).map(|field| format!("{} {field:070}", name(field)))).join(" ");
        let removed = [0, 1].map(name).join(" ");
        check(&mut client, &format!("MULTI\nHSET k{count} {fields}\nHDEL k{count} {removed}\nHKEYS k{count}"));
        orders.push((count, client.run("EXEC").items()[2].clone()));
    }
    wait_until("most hashes are compressed", || number(&mut client, "compressed_keys") > 25);
    orders.into_iter().for_each(|(count, order)| assert_eq!(client.run(&format!("HKEYS k{count}")), order));
}

#[test]
fn compression_makes_room_for_an_index_and_a_filter() {
    let server = Server::start_with(LIMITED);
    let mut client = server.client();
    write(&server, 1, KEYS);
    check(&mut client, "BF.RESERVE filter 0.01 2000000 => +OK\nFT.CREATE i PREFIX 1 k SCHEMA text TAG SEPARATOR -");
    let expected = Reply::Integer(KEYS.end as i64 / 3);
    wait_until(
        "the index has all hashes",
        || matches!(client.run("FT.SEARCH i * LIMIT 0 0"), Reply::Array(items) if items[0] == expected),
    );
}

#[test]
fn new_data_gets_a_new_dictionary() {
    let server = Server::start_with(&[LIMITED, &["--maxmemory-policy", "allkeys-lru", "--appendonly", "no"]].concat());
    let (mut client, mut next) = (server.client(), KEYS.end);
    write(&server, 1, KEYS);
    wait_until("the new values shrink as much as the old ones", || {
        write(&server, 2, next..next + 2000);
        next += 2000;
        next > 3 * KEYS.end && client.run("DBSIZE").integer() as u64 > KEYS.end
    });
    assert!(server.log().matches("with a new dictionary").count() > 1);
    assert_reads(&mut client, 2, next - 1000..next);
}

#[test]
fn values_that_do_not_shrink_stay_plain_beside_those_that_do() {
    let server = Server::start_with(&["--maxmemory", "48mb"]);
    let (mut client, mut random) = (server.client(), Random::new(1));
    for key in 0..20_000 {
        let bytes = Vec::from_iter((0..1000).map(|_| random.next() as u8));
        assert!(!client.command(&[b"SET", format!("r{key}").as_bytes(), &bytes[..]]).is_error());
        send_all(&mut client, (2 * key..2 * key + 2).map(|key| write_line(1, key)));
    }
    assert!((1..=40_000).contains(&number(&mut client, "compressed_keys")));
    // A random value does shrink if the dictionary contains it. The dictionary has room for parts of about a hundred.
    let sizes = (0..20_000).map(|key| client.run(&format!("MEMORY USAGE r{key}")).integer());
    let shrunk = Vec::from_iter(sizes.filter(|bytes| *bytes <= 1000));
    assert!(shrunk.len() < 200, "{shrunk:?}");
}

#[test]
fn a_write_is_refused_at_once_if_no_value_is_left_that_shrinks() {
    let server = Server::start_with(EAGER_COMPRESSION);
    let mut client = server.client();
    check(&mut client, &format!("SET k {}", "x".repeat(1000)));
    wait_until("the server has a dictionary", || number(&mut client, "compressed_keys") == 1);
    check(&mut client, "CONFIG SET maxmemory 1 => +OK");
    assert!(client.run("SET other 1").error().starts_with("OOM"));
}

#[test]
fn with_tiering_values_are_compressed_before_they_become_cold() {
    let (directory, options) = (DataDirectory::new(), [LIMITED, &["--tiering", "yes"]].concat());
    let server = Server::start_on(&directory, &options);
    let mut client = server.client();
    write(&server, 1, KEYS);
    assert!(number(&mut client, "tiering_cold_keys") < KEYS.end / 10);
    send_all(&mut client, (0..10_000).map(|key| format!("SET noise{key} {}", noise(key, 5000))));
    assert!(number(&mut client, "tiering_cold_keys") > KEYS.end / 10);
    assert_reads(&mut client, 1, KEYS);
    check(&mut client, "CONFIG SET maxmemory-policy allkeys-lru tiering-max-bytes 60mb");
    wait_until("compressed values count with their plain size", || client.run("DBSIZE").integer() < KEYS.end as i64);
    check(&mut client, "CONFIG SET tiering-max-bytes 0\nBGREWRITEAOF");
    wait_for_job(&server, "aof_rewrite_in_progress");
    let expected = digest(&server);
    assert_eq!(digest(&server.kill_and_restart(&directory, &options)), expected);
}

#[test]
fn each_type_comes_back_as_it_was() {
    const SIZES: [(u64, usize); 3] = [USUAL[0], (200, 80), USUAL[1]];
    let [plain, compressed] = [Server::start(), Server::start_with(EAGER_COMPRESSION)];
    follow(&plain, &compressed);
    let mut client = compressed.client();
    fill(&mut client, &SIZES);
    for _ in 0..3 {
        wait_until("values are compressed", || number(&mut client, "compressed_keys") >= 8);
        assert_in_sync(&compressed, &plain);
        for key in ValueType::ALL.into_iter().flat_map(|one| SIZES.map(|size| key(one, size))) {
            for line in ["OBJECT ENCODING", "PEXPIRETIME", "TYPE"].map(|command| format!("{command} {key}")) {
                assert_eq!(client.run(&line), plain.client().run(&line), "{line}");
            }
        }
        change(&compressed, 200, &SIZES);
    }
}

#[test]
fn a_read_and_a_change_under_one_lock_keep_the_change() {
    let server = Server::start_with(EAGER_COMPRESSION);
    let mut client = server.client();
    let cases = [
        ("APPEND k !", "\"zero!\""),
        ("DEL k\nSET k new", "\"new\""),
        ("SWAPDB 0 1", "\"one\""),
        ("SELECT 1\nGET k\nSWAPDB 0 1\nSELECT 0", "\"one\""),
        ("DEL k\nSELECT 1\nGET k\nMOVE k 0\nSELECT 0", "\"one\""),
    ];
    for (commands, expected) in cases {
        check(&mut client, "FLUSHALL\nSELECT 1\nSET k one\nSELECT 0\nSET k zero");
        wait_until("both values are compressed", || number(&mut client, "compressed_keys") == 2);
        check(&mut client, &format!("MULTI\nGET k\n{commands}\nEXEC\nGET k => {expected}"));
    }
}

#[test]
fn indexes_find_compressed_documents() {
    let server = Server::start_with(EAGER_COMPRESSION);
    let mut client = server.client();
    check(&mut client, "HSET d1 t \"red shoes\"\nHSET d2 t \"blue shoes\"\nHSET d3 t \"red hat\"");
    wait_until("the hashes are compressed", || number(&mut client, "compressed_keys") == 3);
    check(&mut client, "FT.CREATE i SCHEMA t TEXT\nEXPIRE d1 10000\nDEL d3");
    check(&mut client, "FT.SEARCH i red => [:1 \"d1\" [\"t\" \"red shoes\"]]");
    check(&mut client, "FT.AGGREGATE i blue LOAD 1 @t => [:1 [\"t\" \"blue shoes\"]]");
}
