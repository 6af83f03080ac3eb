//! Random commands that change keys. They use few keys in few slots, so that each slot changes often.

use crate::base::clock;
use crate::base::random::Rng;
use crate::rdb::RdbValue;
use crate::rdb::payload;
use crate::store::ValueType;
use crate::types::testing::{add_item, change_item, create};

/// A command with its arguments.
pub type RequestWords = Vec<Vec<u8>>;

/// Number of databases.
pub const DATABASES: u64 = 4;
/// Maximum time until a short expiry, in milliseconds.
const SHORT_EXPIRY_MS: u64 = 30;

fn request(words: &[&[u8]]) -> RequestWords {
    words.iter().map(|word| word.to_vec()).collect()
}

pub fn parse_request(line: &str) -> RequestWords {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn one_of<'a>(rng: &mut Rng, words: &[&'a str]) -> &'a str {
    words[rng.below(words.len() as u64) as usize]
}

fn one_in(rng: &mut Rng, count: u64) -> bool {
    rng.below(count) == 0
}

fn key(rng: &mut Rng) -> String {
    match rng.below(5) {
        0 => format!("lone:{}", rng.below(4)),
        _ => format!("{{{}}}:{}", one_of(rng, &["a", "b", "c", "d", "e"]), rng.below(4)),
    }
}

/// Returns another key, often in the same slot as `key`.
fn other_key(rng: &mut Rng, key: &str) -> String {
    match key.rsplit_once(':') {
        Some((tag, _)) if rng.below(2) == 0 && tag.starts_with('{') => format!("{tag}:{}", rng.below(4)),
        _ => self::key(rng),
    }
}

fn value(rng: &mut Rng) -> Vec<u8> {
    let len = match rng.below(40) {
        0..=11 => return rng.below(1000).to_string().into_bytes(),
        12 => return format!("{}.25", rng.below(100)).into_bytes(),
        13..=30 => rng.below(40),
        31..=37 => rng.below(500),
        38 => rng.below(4000),
        // Longer than a small segment.
        _ => 5_000 + rng.below(30_000),
    };
    let first = rng.below(256) as u8;
    (0..len).map(|at| first.wrapping_add((at % 7) as u8)).collect()
}

/// Returns random expiry options of SET and GETEX.
fn expiry(rng: &mut Rng) -> RequestWords {
    let now_ms = clock::unix_ms();
    match rng.below(6) {
        0 => parse_request("EX 1000"),
        1 => parse_request(&format!("EXAT {}", now_ms / 1000 + rng.below(1000))),
        2 | 3 => parse_request(&format!("PX {}", 1 + rng.below(SHORT_EXPIRY_MS))),
        _ => parse_request(&format!("PXAT {}", now_ms - 5 + rng.below(SHORT_EXPIRY_MS))),
    }
}

fn set(rng: &mut Rng) -> RequestWords {
    let mut set = request(&[b"SET", key(rng).as_bytes(), &value(rng)]);
    match rng.below(6) {
        0 | 1 => set.extend(expiry(rng)),
        2 => set.extend(parse_request("KEEPTTL")),
        _ => {}
    }
    if one_in(rng, 5) {
        set.extend(parse_request(one_of(rng, &["NX", "XX"])));
    }
    if one_in(rng, 8) {
        set.extend(parse_request("GET"));
    }
    set
}

fn expire(rng: &mut Rng) -> RequestWords {
    let (key, now_ms) = (key(rng), clock::unix_ms());
    let mut expire = match rng.below(6) {
        0 => parse_request(&format!("EXPIRE {key} {}", rng.below(1000) as i64 - 50)),
        1 => parse_request(&format!("EXPIREAT {key} {}", now_ms / 1000 + rng.below(100))),
        2 | 3 => parse_request(&format!("PEXPIRE {key} {}", rng.below(2 * SHORT_EXPIRY_MS) as i64 - 3)),
        4 => parse_request(&format!("PEXPIREAT {key} {}", now_ms - 5 + rng.below(SHORT_EXPIRY_MS))),
        _ => return parse_request(&format!("PERSIST {key}")),
    };
    if one_in(rng, 3) {
        expire.extend(parse_request(one_of(rng, &["NX", "XX", "GT", "LT"])));
    }
    expire
}

fn restore(rng: &mut Rng) -> RequestWords {
    let payload = payload::encode(RdbValue::String(&value(rng)), rng.below(2) == 0);
    let ttl = match rng.below(4) {
        0 => 1 + rng.below(SHORT_EXPIRY_MS),
        1 => clock::unix_ms() - 5 + rng.below(SHORT_EXPIRY_MS),
        _ => 0,
    };
    let mut restore = request(&[b"RESTORE", key(rng).as_bytes(), ttl.to_string().as_bytes(), &payload]);
    for option in ["REPLACE", "REPLACE", "ABSTTL", "IDLETIME 9"] {
        if one_in(rng, 2) && !restore.iter().any(|word| word == option.as_bytes()) {
            restore.extend(parse_request(option));
        }
    }
    restore
}

fn bit_field(rng: &mut Rng) -> RequestWords {
    let mut field = parse_request(&format!("BITFIELD {}", key(rng)));
    for _ in 0..1 + rng.below(3) {
        let (kind, at) = (one_of(rng, &["u8", "i5", "u16", "i33"]), rng.below(200));
        field.extend(match rng.below(4) {
            0 => parse_request(&format!("GET {kind} {at}")),
            1 => parse_request(&format!("OVERFLOW {}", one_of(rng, &["WRAP", "SAT", "FAIL"]))),
            2 => parse_request(&format!("SET {kind} {at} {}", rng.below(300))),
            _ => parse_request(&format!("INCRBY {kind} {at} {}", rng.below(100))),
        });
    }
    field
}

fn several_key_command(rng: &mut Rng) -> RequestWords {
    let first = key(rng);
    let second = other_key(rng, &first);
    let mut command = match rng.below(7) {
        0 => parse_request(&format!("RENAME {first} {second}")),
        1 => parse_request(&format!("RENAMENX {first} {second}")),
        2 | 3 => {
            let mut copy = parse_request(&format!("COPY {first} {second}"));
            if one_in(rng, 2) {
                copy.extend(parse_request(&format!("DB {}", rng.below(DATABASES))));
            }
            if one_in(rng, 2) {
                copy.extend(parse_request("REPLACE"));
            }
            return copy;
        }
        4 => parse_request(&format!("BITOP {} {first}", one_of(rng, &["AND", "OR", "XOR", "NOT"]))),
        5 => parse_request(one_of(rng, &["DEL", "UNLINK", "TOUCH", "EXISTS", "MGET"])),
        _ => {
            let mut set = parse_request(one_of(rng, &["MSET", "MSET", "MSETNX"]));
            for _ in 0..1 + rng.below(4) {
                set.extend([key(rng).into_bytes(), value(rng)]);
            }
            return set;
        }
    };
    if command.len() < 3 || command[0] == b"BITOP" {
        for _ in 0..1 + rng.below(3) {
            command.push(other_key(rng, &first).into_bytes());
        }
    }
    command
}

fn one_key_command(rng: &mut Rng) -> RequestWords {
    let (key, value) = (key(rng), value(rng));
    let number = rng.below(2000) as i64 - 1000;
    match rng.below(20) {
        0 => request(&[b"SETNX", key.as_bytes(), &value]),
        1 => request(&[b"SETEX", key.as_bytes(), b"100", &value]),
        2 => request(&[b"PSETEX", key.as_bytes(), (1 + rng.below(SHORT_EXPIRY_MS)).to_string().as_bytes(), &value]),
        3 => request(&[b"GETSET", key.as_bytes(), &value]),
        4 => parse_request(&format!("GETDEL {key}")),
        5 => {
            let mut get = parse_request(&format!("GETEX {key}"));
            get.extend(if one_in(rng, 3) { parse_request("PERSIST") } else { expiry(rng) });
            get
        }
        6..=8 => request(&[b"APPEND", key.as_bytes(), &value]),
        9 => parse_request(&format!("{} {key}", one_of(rng, &["INCR", "DECR"]))),
        10 => parse_request(&format!("{} {key} {number}", one_of(rng, &["INCRBY", "DECRBY"]))),
        11 => parse_request(&format!("INCRBYFLOAT {key} {number}.5")),
        12 | 13 => request(&[b"SETRANGE", key.as_bytes(), rng.below(300).to_string().as_bytes(), &value]),
        14 => parse_request(&format!("SETBIT {key} {} {}", rng.below(4000), rng.below(2))),
        15 => bit_field(rng),
        16 => parse_request(&format!("MOVE {key} {}", rng.below(DATABASES))),
        17 => parse_request(&format!("DEL {key}")),
        _ => parse_request(&format!("{} {key}", one_of(rng, &["GET", "TTL", "TYPE", "STRLEN", "DUMP", "EXPIRETIME"]))),
    }
}

/// Each type prefers some keys, so that most of these writes succeed.
fn write_of_any_type(rng: &mut Rng) -> RequestWords {
    let (key, text) = (key(rng), "t".repeat([1, 70, 3000][rng.below(3) as usize]));
    let preferred = key.bytes().filter(u8::is_ascii_alphanumeric).fold(0, |sum, byte| 4 * sum + usize::from(byte));
    let value_type = ValueType::ALL[(preferred + usize::from(one_in(rng, 10))) % ValueType::ALL.len()];
    let row = if one_in(rng, 3) { change_item } else { add_item };
    let creation = create(value_type, &key, text.len()).filter(|_| one_in(rng, 3));
    parse_request(&creation.unwrap_or_else(|| row(value_type, &key, rng.below(6), &text)))
}

/// Uses a few keys that other commands also rename, copy and delete. Rules cross slots, and samples expire.
fn series_command(rng: &mut Rng) -> RequestWords {
    const KEYS: [&str; 4] = ["{a}:0", "{a}:1", "{b}:0", "lone:0"];
    let (key, other, time) = (one_of(rng, &KEYS), one_of(rng, &KEYS), rng.below(100));
    parse_request(&match rng.below(6) {
        0 => format!("TS.CREATERULE {key} {other} AGGREGATION {} 10", one_of(rng, &["sum", "avg", "twa"])),
        1 => format!("TS.DEL {key} {time} {}", time + rng.below(100)),
        2 => format!("TS.MADD {key} {time} 1 {other} {time} 2 {key} {} 3", time + 10),
        _ => format!("TS.ADD {key} {time} 1 RETENTION {} DUPLICATE_POLICY SUM", 30 * rng.below(2)),
    })
}

/// Returns the commands that give a series a rule, and use it.
fn series_batch(rng: &mut Rng) -> Vec<RequestWords> {
    let destination = one_of(rng, &["{a}:1", "{b}:0"]);
    let start = format!(
        "DEL {{a}}:0 {destination};TS.CREATE {{a}}:0 RETENTION 30;TS.CREATE {destination};\
         TS.CREATERULE {{a}}:0 {destination} AGGREGATION sum 10;TS.MADD {{a}}:0 1 1 {{a}}:0 8 2 {{a}}:0 35 4"
    );
    let start = start.split(';').map(parse_request).take(if one_in(rng, 3) { 5 } else { 0 });
    start.chain((0..3).map(|_| series_command(rng))).collect()
}

fn all_keys_command(rng: &mut Rng) -> RequestWords {
    match rng.below(12) {
        0 => parse_request("FLUSHDB"),
        1 => parse_request(one_of(rng, &["FLUSHALL", "FLUSHDB ASYNC", "DEBUG POPULATE 3 lone 40"])),
        2..=4 => parse_request(&format!("SWAPDB {} {}", rng.below(DATABASES), rng.below(DATABASES))),
        5 => parse_request("DBSIZE"),
        6 => parse_request("KEYS *"),
        7 => parse_request("RANDOMKEY"),
        _ => parse_request("SCAN 0 COUNT 100"),
    }
}

/// Returns a random command.
pub fn command(rng: &mut Rng) -> RequestWords {
    match rng.below(100) {
        0..=19 => set(rng),
        20..=39 => write_of_any_type(rng),
        40..=64 => one_key_command(rng),
        65..=80 => several_key_command(rng),
        81..=89 => expire(rng),
        90..=94 => restore(rng),
        95..=97 => parse_request(&format!("SELECT {}", rng.below(DATABASES))),
        _ => all_keys_command(rng),
    }
}

/// Returns what a client sends at once: several commands or a transaction.
pub fn batch(rng: &mut Rng) -> Vec<RequestWords> {
    let count = 1 + rng.below(5);
    let mut lines = if one_in(rng, 12) { series_batch(rng) } else { (0..count).map(|_| command(rng)).collect() };
    if one_in(rng, 4) {
        lines.insert(0, parse_request("MULTI"));
        lines.push(parse_request(if one_in(rng, 10) { "DISCARD" } else { "EXEC" }));
        if one_in(rng, 4) {
            lines.insert(0, parse_request(&format!("WATCH {}", key(rng))));
        }
    }
    lines
}
